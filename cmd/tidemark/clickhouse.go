package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
	"github.com/tidemark-project/tidemark/storage/engine"
)

// clickhouseCmd is `tidemark clickhouse`, which runs ClickHouse as a library inside this process and serves its native protocol. The
// commands up, sql and backup use this type too, to run their embedded ClickHouse.
type clickhouseCmd struct {
	Listen       string `default:"localhost:9000" help:"Address to listen on for ClickHouse's native protocol."`
	Data         string `type:"path" placeholder:"DIR" help:"Directory for the data. Without it, all data is lost at exit."`
	User         string `name:"clickhouse-user" default:"default" help:"Name of the only user."`
	Password     string `name:"clickhouse-password" placeholder:"SECRET" help:"Password of that user. Safer in the environment or a file."`
	PasswordFile string `name:"clickhouse-password-file" type:"path" placeholder:"FILE" help:"File that contains the password, read for each new connection."`
	Insecure     bool   `help:"Allow listening beyond loopback without a password."`
}

// Help implements kong.HelpProvider.
func (c *clickhouseCmd) Help() string {
	return `This is the ClickHouse of "tidemark up" on its own. Its library is downloaded if it is missing; CHDB_LIB_PATH selects another copy.`
}

// Run serves until ctx ends.
func (c *clickhouseCmd) Run(ctx context.Context, stdout io.Writer, logger *slog.Logger) error {
	if err := c.check("--listen"); err != nil {
		return err
	}
	return c.serve(ctx, "--listen", logger, func(ctx context.Context, address string) error {
		fmt.Fprintf(stdout, "ClickHouse listens on %s\n", address)
		<-ctx.Done()
		return nil
	})
}

// check validates the settings without opening anything. flag is the name of the flag for c.Listen, for error messages.
func (c *clickhouseCmd) check(flag string) error {
	if isPipe(c.PasswordFile) {
		return fmt.Errorf("--clickhouse-password-file: %s is a pipe, but is read for each connection: use a file", c.PasswordFile)
	}
	password, err := c.password()
	if err != nil {
		return err
	}
	address, err := net.ResolveTCPAddr("tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("%s: %w", flag, err)
	}
	if !address.IP.IsLoopback() && password == "" && !c.Insecure {
		return fmt.Errorf("%s %q lets other machines read and change all data: set --clickhouse-password-file, or --insecure if the network is trusted",
			flag, c.Listen)
	}
	return nil
}

// password returns the password from the file or from the flag. An empty file is an error, because everybody could otherwise log in while
// the file is being rewritten.
func (c *clickhouseCmd) password() (string, error) {
	if c.PasswordFile == "" {
		return c.Password, nil
	}
	content, err := textfile.Read(c.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("--clickhouse-password-file: %w", err)
	}
	password := strings.TrimRight(string(content), "\r\n")
	if password == "" {
		return "", fmt.Errorf("--clickhouse-password-file: %s is empty", c.PasswordFile)
	}
	return password, nil
}

// serve runs the embedded ClickHouse, calls use with its address, and stops it when use returns. The context of use also ends when the
// listener fails. flag is the name of the flag for c.Listen, for error messages.
func (c *clickhouseCmd) serve(ctx context.Context, flag string, logger *slog.Logger, use func(ctx context.Context, address string) error) error {
	// The package engine is the embedded ClickHouse. Install downloads its library if that is missing.
	if err := engine.Install(ctx, logger); err != nil {
		return err
	}
	limitHeap(heapShareBesideEngine) // ClickHouse shares the container's memory, so Go's heap gets less of it.
	embedded, err := engine.Open(engine.Config{Directory: c.Data, User: c.User, Password: c.password})
	if err != nil {
		return err
	}
	// A sandbox limits what SQL statements can reach on this machine. It is incomplete if the kernel lacks a feature.
	if err := embedded.Unconfined(); err != nil {
		logger.WarnContext(ctx, "the embedded ClickHouse is not fully confined: protect it with a password", "cause", err)
	}
	listener, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return errors.Join(fmt.Errorf("%s: %w", flag, err), embedded.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	served := make(chan error, 1)
	go func() {
		defer cancel()
		served <- embedded.Serve(listener)
	}()
	err = use(ctx, listener.Addr().String())
	return errors.Join(err, embedded.Close(), <-served)
}
