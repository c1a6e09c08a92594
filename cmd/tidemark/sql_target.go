package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"syscall"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

// This file connects commands to the database, ClickHouse. That is either a separate server, or is embedded in `tidemark up`, the command
// that runs all of Tidemark in one process. Below, "up" means that command, and "engine" the embedded ClickHouse. up keeps the engine's
// files in a data directory (--data). While it runs, it locks that directory, and leaves the engine's address and password there.
//
// A command has one of two sets of flags:
//
//   - clickhouseFlags only connect to a ClickHouse that is running. They use the directory just to find the address and the password.
//   - targetFlags, for sql and backup, can also start an engine of their own on the directory of a stopped up.
//
// kong is the library that parses the command line.

// defaultData is the default of --data in up.
const defaultData = "tidemark-data"

// clickhouseFlags are those of a command that connects to a running ClickHouse, which may be that of up.
type clickhouseFlags struct {
	Data string `type:"path" placeholder:"DIR" help:"Data directory of a running tidemark up, to find the address and the password of its ClickHouse."`
	clickhouse.Config
}

// AfterApply is called by kong. It makes connections look for the password that up keeps in its data directory. If the command line has
// --data and no --clickhouse-addr, the address is taken from that directory too.
func (f *clickhouseFlags) AfterApply(command *kong.Context) error {
	dir := datadir.Dir(cmp.Or(f.Data, defaultData))
	f.FindPassword = dir.PasswordFor
	if !isTyped(command, "data") || isTyped(command, "clickhouse-addr") {
		return nil
	}
	address := dir.Address()
	if address == "" {
		return fmt.Errorf("--data: no `tidemark up` is running on %s, or it belongs to another user: start it, or give --clickhouse-addr", dir)
	}
	f.Addr, f.TLS, f.CA = []string{address}, false, ""
	return nil
}

// targetFlags say where the tables are. Unlike clickhouseFlags, they also work while up is stopped. They have the same meaning as for up,
// so that one config file or environment serves both.
type targetFlags struct {
	Data             string `type:"path" placeholder:"DIR" help:"Data directory of tidemark up, running or stopped."`
	ClickHouseListen string `name:"clickhouse-listen" default:"localhost:9000" placeholder:"HOST:PORT" help:"Address of the embedded ClickHouse, used without --data and --clickhouse-addr."`
	clickhouse.Config
}

// BeforeReset is called by kong. It removes the default of --clickhouse-addr, so that withTables can tell whether an address was given.
func (*targetFlags) BeforeReset(command *kong.Context) error { return new(upCmd).BeforeReset(command) }

// isTyped reports whether a flag is on the command line, as opposed to the environment or a config file.
func isTyped(command *kong.Context, name string) bool {
	return slices.ContainsFunc(command.Path, func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == name && !p.Resolved })
}

// withTables connects to the tables and calls use. There are three cases:
//
//  1. There is no data directory, or an address takes precedence over it. It connects to --clickhouse-addr, or else to --clickhouse-listen.
//  2. A running up has locked the directory. It connects to the engine of that process (withRunning).
//  3. Nobody has locked the directory. It runs an engine there, on a free port and with a random password, until use returns.
func (f *targetFlags) withTables(ctx context.Context, command *kong.Context, logger *slog.Logger, use func(*clickhouse.DB) error) error {
	f.FindPassword = datadir.Dir(cmp.Or(f.Data, defaultData)).PasswordFor
	hasAddress := len(f.Addr) > 0 || isTyped(command, "clickhouse-listen")
	if len(f.Addr) == 0 {
		f.Addr = []string{f.ClickHouseListen}
	}
	// An address wins over a --data from the environment or a config file, but not over one on the command line.
	prefersAddress := hasAddress && !isTyped(command, "data")
	if f.Data == "" || prefersAddress {
		err := withDB(f.Config, use)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("%w: name the directory of `tidemark up` with --data, or a server with --clickhouse-addr", err)
		}
		return err
	}
	dir := datadir.Dir(f.Data)
	// Staged data is a backup that `tidemark restore` has unpacked, and that takes effect at the next start of up.
	if !dir.HasData() && !dir.HasStaged() {
		return fmt.Errorf("--data: %s is not a data directory of `tidemark up`: there is nothing in %s", dir, dir.Engine())
	}
	if dir.HasData() && dir.HasStaged() {
		logger.WarnContext(ctx, "a staged restore replaces this data at the next start of `tidemark up`")
	}
	claim, err := dir.Claim() // Locks the directory.
	if errors.Is(err, datadir.ErrInUse) {
		return f.withRunning(ctx, dir, use)
	} else if err != nil {
		return err
	}
	defer claim.Release()
	// Root must not create files that the owner of the data could not open.
	if err := dir.CheckOwner(); err != nil {
		return err
	}
	engine := clickhouseCmd{Listen: "127.0.0.1:0", Data: dir.Engine(), User: "default", Password: rand.Text()}
	return engine.serve(ctx, "--data", logger, func(_ context.Context, address string) error {
		return withDB(clickhouse.Config{Addr: []string{address}, Database: f.Database, User: engine.User, Password: engine.Password}, use)
	})
}

// withRunning connects to the engine that has a data directory open. It fails if another ClickHouse answers at that address.
func (f *targetFlags) withRunning(ctx context.Context, dir datadir.Dir, use func(*clickhouse.DB) error) error {
	config := f.Config
	config.Addr, config.TLS, config.CA = []string{cmp.Or(dir.Address(), f.Addr[0])}, false, ""
	return withDB(config, func(db *clickhouse.DB) error {
		engine, err := db.Embedded(ctx)
		isNoEngine := errors.Is(err, clickhouse.ErrNotEmbedded) || errors.Is(err, syscall.ECONNREFUSED)
		isOtherEngine := err == nil && !isSameFile(engine.Directory, dir.Engine())
		if isNoEngine || isOtherEngine {
			return fmt.Errorf("%s is in use by a process that does not answer at %s: wait for it, or give its address with --clickhouse-addr", dir, config.Addr[0])
		} else if err != nil {
			return err
		}
		return use(db)
	})
}

func withDB(config clickhouse.Config, use func(*clickhouse.DB) error) error {
	db, err := clickhouse.Open(config)
	if err != nil {
		return err
	}
	defer db.Close()
	return use(db)
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
