//go:build !linux && !darwin

package engine

import (
	"context"
	"fmt"
	"log/slog"
	"os"
)

// The engine, which is ClickHouse as a shared library, exists only for Linux and macOS. These stubs let the package compile on other
// systems, where opening a server fails with errUnsupported.

var errUnsupported = fmt.Errorf("%w: it runs only on Linux and macOS: %s", ErrNoLibrary, useOwnServer)

type engine struct{}

// Library returns an error, as there is no engine for this system.
func Library() (string, error) { return "", errUnsupported }

// Install returns the same error.
func Install(context.Context, *slog.Logger) error { return errUnsupported }

// CheckDisk has nothing to check without an engine.
func CheckDisk(string) error { return nil }

// CheckDiskReserve has nothing to check either.
func CheckDiskReserve(string) error { return nil }

func openEngine(string, Config) (*engine, error) { return nil, ErrNoLibrary }

func (*engine) close() {}

func (*engine) unconfined() error { return nil }

func (*engine) session() (*session, error) { return nil, ErrNoLibrary }

type session struct{}

func (*session) close() {}

func (*session) query(string, string) (string, error) { return "", ErrNoLibrary }

func (*session) run(string, func(part)) error { return ErrNoLibrary }

func enlarge(*os.File) {}
