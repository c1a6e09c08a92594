//go:build !linux

package chdbserver

import (
	"fmt"
	"os"
)

// engine is only there on Linux.
type engine struct{}

// Library returns an error, as the engine runs only on Linux.
func Library() (string, error) { return "", fmt.Errorf("%w: it runs only on Linux", ErrNoLibrary) }

// CheckDisk has nothing to check without an engine.
func CheckDisk(string) error { return nil }

func openEngine(string, Config) (*engine, error) { return nil, ErrNoLibrary }

func (*engine) close() {}

func (*engine) unconfined() error { return nil }

func (*engine) session() (*session, error) { return nil, ErrNoLibrary }

type session struct{}

func (*session) close() {}

func (*session) query(string, string) (string, error) { return "", ErrNoLibrary }

func (*session) run(string, func(part)) error { return ErrNoLibrary }

func enlarge(*os.File) {}
