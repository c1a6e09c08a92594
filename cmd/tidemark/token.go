package main

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/server/tokens"
)

// tokenCmd is `tidemark token`, which creates a bearer token without asking the server. The caller gets the secret. The server gets a line
// for its tokens file, by which it recognizes the token and knows what the caller may do.
type tokenCmd struct {
	Name string      `arg:"" help:"Name of the caller in the server's log, without spaces."`
	Role tokens.Role `arg:"" enum:"viewer,source,agent,operator" help:"What the caller may do: ${enum}."`

	Tenant            []string `sep:"none" placeholder:"NAME,..." help:"Restrict the token to the services of these tenants. A tenant is the part of a service's name before the first slash."`
	WorkloadNamespace []string `sep:"none" placeholder:"NAME,..." help:"Namespaces in which a source with --tenant may report workloads, or * for any. By default the names of the tenants."`
	WorkloadCluster   []string `sep:"none" placeholder:"NAME,..." help:"Clusters in which it may report workloads, or * for any. By default any, but with --workload-namespace '*' those that the tenants are named after."`
	WriteSecret       string   `type:"path" placeholder:"FILE" help:"Write the token to this new file, for the caller's --token-file, instead of printing it."`
	AppendLine        string   `type:"path" placeholder:"FILE" help:"Append the token's line to this file, for the server's --tokens, instead of printing it."`
}

// Help describes the roles.
func (*tokenCmd) Help() string {
	return `Roles:

  viewer    reads and watches, and may run evaluate and explain
  source    also writes sizes and usage, queues evaluations and runs schedules
  agent     what a viewer may, and reports the changes that it applied
  operator  all of these, hold, pin, undo, release, delete and discard

Example:

  tidemark token ann viewer --write-secret ann.token --append-line tokens`
}

// Run prints or writes a new token, and the line by which a server accepts it.
func (c *tokenCmd) Run(stdout io.Writer) error {
	token := rand.Text()
	line, err := tokens.Grant{
		Name: c.Name, Role: c.Role, Tenants: splitNames(c.Tenant), Namespaces: splitNames(c.WorkloadNamespace), Clusters: splitNames(c.WorkloadCluster),
	}.Line(token)
	if err != nil {
		return err
	}
	forCaller := fmt.Sprintf("Token for %s, to be kept secret:\n  %s\n", c.Name, token)
	forServer := "Line for the file that the server reads with --tokens:\n  " + line
	if c.WriteSecret != "" {
		if c.WriteSecret == c.AppendLine {
			return errors.New("--write-secret and --append-line need different files: one is for the caller, the other for the server")
		}
		if err := writeSecret(c.WriteSecret, token); err != nil {
			return fmt.Errorf("--write-secret: %w", err)
		}
		forCaller = "Wrote the token. Give the caller --token-file " + c.WriteSecret
	}
	if c.AppendLine != "" {
		if err := appendLine(c.AppendLine, line); err != nil {
			if c.WriteSecret != "" {
				_ = os.Remove(c.WriteSecret) // so that the command can be repeated
			}
			return fmt.Errorf("--append-line: %w", err)
		}
		forServer = "Appended its line. Give the server --tokens " + c.AppendLine
	}
	_, err = fmt.Fprintf(stdout, "%s\n%s\n", forCaller, forServer)
	return err
}

// splitNames splits lists at commas. The flag parser would drop empty names, so that --tenant "$UNSET" would grant all tenants. splitNames
// keeps them.
func splitNames(lists []string) (names []string) {
	for _, list := range lists {
		for name := range strings.SplitSeq(list, ",") {
			names = append(names, strings.TrimSpace(name))
		}
	}
	return names
}

func writeSecret(path, token string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, token)
	return errors.Join(err, file.Close())
}

// appendLine appends a line to the server's tokens file. It refuses if the server could not read the result, because the file would be too
// large or is not UTF-8 text.
func appendLine(path, line string) error {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	content, err := io.ReadAll(io.NewSectionReader(file, 0, textfile.MaxBytes))
	switch {
	case err != nil:
		return err
	case len(content)+len(line) >= textfile.MaxBytes:
		return fmt.Errorf("%s would exceed the limit of %d MiB", path, textfile.MaxBytes>>20)
	case bytes.IndexByte(content, 0) >= 0:
		return fmt.Errorf("%s looks like UTF-16 or binary data: save it as UTF-8", path)
	case len(content) > 0 && !bytes.HasSuffix(content, []byte("\n")):
		line = "\n" + line
	}
	_, err = fmt.Fprintln(file, line)
	return errors.Join(err, file.Close())
}
