package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

// This file has `tidemark backup` and `tidemark restore`. They are for `tidemark up`, which runs the server and an embedded ClickHouse in
// one process, and keeps ClickHouse's files in a data directory.
//
// A restore has two steps. It first stages the backup, which unpacks and verifies it beside the present data. It then activates the staged
// data: at once if the data directory is not in use, and otherwise at the next start of `tidemark up`.

type backupCmd struct {
	File string `arg:"" help:"File to write, such as backup.tar.gz, or - for standard output."`
	targetFlags
}

// Help implements kong.HelpProvider.
func (*backupCmd) Help() string {
	return `Run it on the machine or in the pod of "tidemark up", which keeps working meanwhile. If that is stopped, give --data.`
}

// Run writes a backup.
func (c *backupCmd) Run(ctx context.Context, command *kong.Context, stdout io.Writer, notes notes, logger *slog.Logger) error {
	if c.File == "-" {
		if isTerminal(stdout) {
			return errors.New("standard output is a terminal: redirect it to a file, and run kubectl exec without -t")
		}
		// The backup is written from a temporary snapshot of the tables. If the reader of the pipe goes away, SIGPIPE would end the process
		// before it has deleted that snapshot.
		signal.Ignore(syscall.SIGPIPE)
	} else if info, err := os.Lstat(c.File); c.File == "" || (err == nil && !info.Mode().IsRegular()) {
		return fmt.Errorf("%q is not a regular file: name one, or - for standard output", c.File)
	} else if _, err := os.Stat(filepath.Dir(c.File)); err != nil {
		return fmt.Errorf("cannot write %s: %w", c.File, err)
	}
	return c.withTables(ctx, command, logger, func(db *clickhouse.DB) error {
		snapshot, err := datadir.NewSnapshot(ctx, db, version)
		if err != nil {
			return err
		}
		defer snapshot.Close()
		for _, table := range snapshot.Omitted {
			notes.printf("Warning: the backup lacks the rows of %s, which is detached or has an unsupported engine or disk.", table)
		}
		if c.File == "-" {
			err = snapshot.Write(ctx, stdout)
		} else {
			err = snapshot.WriteFile(ctx, c.File)
		}
		if err == nil {
			notes.printf("Backed up %s KiB of data.", phrase.Number((snapshot.Manifest.Bytes+1023)>>10))
		}
		return err
	})
}

type restoreCmd struct {
	File    string `arg:"" optional:"" help:"File from tidemark backup, or - for standard input."`
	Data    string `default:"tidemark-data" type:"path" placeholder:"DIR" help:"Data directory of tidemark up, running or stopped."`
	Replace bool   `env:"-" help:"Replace existing data. It is kept in DIR/replaced-TIME."`
	Cancel  bool   `env:"-" xor:"action" help:"Delete the restore that is staged for the next start."`
	Prune   bool   `env:"-" xor:"action" help:"Delete the data that earlier restores have replaced."`
}

// Help implements kong.HelpProvider.
func (*restoreCmd) Help() string {
	return `The whole file is verified before anything changes. If "tidemark up" is running, the restore takes effect at its next start.`
}

// Run restores a backup, or cleans up after one.
func (c *restoreCmd) Run(ctx context.Context, stdout io.Writer) error {
	dir := datadir.Dir(c.Data)
	hasFile, cleansUp := c.File != "", c.Cancel || c.Prune
	switch {
	case hasFile == cleansUp: // both or neither
		return errors.New("give one of: a backup file, - for standard input, --cancel or --prune")
	case c.Cancel:
		if err := dir.Cancel(); err != nil {
			return err
		}
		printLine(stdout, "The restore is cancelled.")
		return nil
	case c.Prune:
		deleted, err := dir.Prune()
		for _, replaced := range deleted {
			printLine(stdout, "Deleted %s.", replaced)
		}
		return err
	}
	created, err := c.stage(ctx, dir)
	if err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}
	claim, err := dir.Claim() // Locks the directory, which fails while `tidemark up` runs.
	switch {
	case errors.Is(err, datadir.ErrInUse):
		printLine(stdout, "The backup of %s is staged, as %s is in use. Restart `tidemark up` to switch to it.", created, dir)
	case err != nil:
		return err
	default:
		defer claim.Release()
		replaced, err := claim.Activate()
		if err != nil {
			return err
		}
		printLine(stdout, "Restored the backup of %s to %s.", created, dir)
		if replaced != "" {
			printLine(stdout, "The old data stays in %s until `tidemark restore --prune`.", replaced)
		}
	}
	return nil
}

// stage unpacks and verifies the backup beside the present data, and returns the time at which the backup was made.
func (c *restoreCmd) stage(ctx context.Context, dir datadir.Dir) (created string, err error) {
	file := os.Stdin
	if c.File != "-" {
		if file, err = os.Open(c.File); err != nil {
			return "", err
		}
		defer file.Close()
	}
	if isTerminal(file) {
		return "", errors.New("standard input is a terminal: redirect a backup to it, and run kubectl exec with -i but without -t")
	}
	in := interruptible(ctx, file)
	defer in.Close()
	backup, err := datadir.ReadBackup(in)
	if err != nil {
		return "", err
	}
	if dir.HasData() && !c.Replace {
		return "", fmt.Errorf("%s already has data: add --replace, which moves it aside, or choose another --data", dir)
	}
	return backup.Manifest.Created.Format(time.RFC3339), dir.Stage(backup)
}

// claimData locks the data directory for `tidemark up`, and activates a restore if one is staged.
func claimData(ctx context.Context, dir datadir.Dir, logger *slog.Logger) (*datadir.Claim, error) {
	claim, err := dir.Claim()
	if err != nil {
		return nil, fmt.Errorf("--data: %w", err)
	}
	replaced, err := claim.Activate()
	if err != nil {
		claim.Release()
		return nil, err
	}
	if replaced != "" {
		logger.WarnContext(ctx, "restored a backup; the old data stays until `tidemark restore --prune`", "old", replaced)
	}
	return claim, nil
}
