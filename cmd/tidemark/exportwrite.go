package main

import (
	"fmt"
	"io"
	"os"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/report/manifest"
)

// checkWriteFlags finds mistakes before a scan, which may take minutes.
func (c *exportCmd) checkWriteFlags(command *kong.Context) error {
	if !isTyped(command, "write") {
		return nil
	}
	for _, flag := range []string{"format", "no-namespace"} {
		if isTyped(command, flag) {
			return fmt.Errorf("--%s cannot be combined with --write, which prints no patches", flag)
		}
	}
	if _, err := os.Stat(c.Write); err != nil {
		return fmt.Errorf("--write: %w", err)
	}
	return nil
}

// write changes the files of the chosen services, and prints the changes with their reasons.
func (c *exportCmd) write(all, chosen []manifest.Entry, operators []*operator.Kind, stdout io.Writer, notes notes) error {
	repository, err := manifest.ReadRepository(c.Write)
	if err != nil {
		return fmt.Errorf("--write: %w", err)
	}
	placement, err := manifest.Placer{Operators: operators, AllAmounts: c.All}.Place(repository, all, chosen)
	for _, note := range placement.Notes {
		notes.printf("%s", note)
	}
	if err != nil {
		return err
	}
	if placement.Found == 0 {
		return fmt.Errorf("no file in %s has any of the services: choose another directory, or mark their resources", c.Write)
	}
	if !c.Check {
		if err := repository.Save(); err != nil {
			return err
		}
	}
	var changed []manifest.Entry
	for _, change := range placement.Changed {
		changed = append(changed, change.Entry)
		for _, line := range append([]string{change.Summary}, change.Explanation()...) {
			printLine(stdout, "%s", line)
		}
	}
	noteDeepCuts(changed, notes)
	switch {
	case c.Check && len(changed) > 0:
		return fmt.Errorf("the files of %s of the services would change", grouped(len(changed)))
	case c.Check && placement.LeftOut > 0:
		return fmt.Errorf("a change is due for %s of the services, which were left out", grouped(placement.LeftOut))
	case len(changed) == 0:
		notes.printf("No file has been changed.")
	}
	return nil
}
