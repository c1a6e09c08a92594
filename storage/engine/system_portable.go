//go:build darwin || (linux && portable)

// This file replaces system_linux.go and sandbox_linux.go on macOS. "go test -tags portable" tests it on Linux.

package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// The engine is ClickHouse as a library in this process. On Linux, the sandbox keeps its SQL from reaching other files and hosts.

// createConfig writes the engine's configuration to its directory. The engine rereads the file while it runs, so the file is locked to keep
// a second process from overwriting it. Unlike on Linux, it cannot be an anonymous file in /dev/fd, because its readers share one offset on
// macOS.
func createConfig(config Config) (*os.File, error) {
	file, err := os.OpenFile(filepath.Join(config.Directory, "engine.xml"), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		err = fmt.Errorf("lock %s (does another process use it?): %w", config.Directory, err)
	} else {
		err = errors.Join(file.Truncate(0), writeConfig(file, config))
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// enlarge does nothing, as only Linux can resize a pipe.
func enlarge(*os.File) {}

// preferQueries would lower the priority of the engine's background threads. It does nothing, because only on Linux does a thread have a
// name and a priority of its own.
func preferQueries() (stop func()) { return func() {} }

func blockSize(disk *syscall.Statfs_t) uint64 { return uint64(disk.Bsize) }

// sandbox gives the engine threads of its own, but does not confine them: macOS can only confine a whole process.
type sandbox struct {
	missing error       // says what SQL can reach for lack of confinement
	idle    chan func() // unbuffered; each thread without a task waits on it
}

func newSandbox(Config) (*sandbox, error) {
	missing := errors.New("there is no sandbox on macOS, so SQL can reach this user's files and other hosts")
	return &sandbox{missing: missing, idle: make(chan func())}, nil
}

// do calls a function on one of the threads, which it starts if none is idle.
func (s *sandbox) do(call func() error) error {
	done := make(chan error, 1)
	task := func() { done <- call() }
	select {
	case s.idle <- task:
	default:
		go func() {
			runtime.LockOSThread()
			task()
			s.work() // Wait for later tasks for ever: the process crashes if a thread ends after it has called the library.
		}()
	}
	return <-done
}

func (*sandbox) close() {}
