package main

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"

	"github.com/tidemark-project/tidemark/server/auth"
)

// tokenCmd makes a token.
type tokenCmd struct {
	Name string    `arg:"" help:"Name of the caller in the server's log."`
	Role auth.Role `arg:"" enum:"viewer,source,agent,operator" help:"What the caller may do: ${enum}."`
}

// Run prints a new token, and the line that makes a server know it.
func (c *tokenCmd) Run(stdout io.Writer) error {
	token := rand.Text()
	_, err := fmt.Fprintf(stdout, "Token for %s, to be kept secret:\n  %s\n\nLine for the file that the server reads with --tokens:\n  %s %s %x\n",
		c.Name, token, c.Name, c.Role, sha256.Sum256([]byte(token)))
	return err
}
