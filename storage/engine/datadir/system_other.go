//go:build !linux && !darwin

package datadir

import (
	"errors"
	"os"
)

// These stubs let the package compile on systems for which there is no embedded ClickHouse.

var errPlatform = errors.New("the embedded ClickHouse runs only on Linux and macOS")

// CheckOwner fails, as there are no data directories on this platform.
func (Dir) CheckOwner() error { return errPlatform }

func (Dir) checkMovable() error      { return errPlatform }
func lock(string) (*os.File, error)  { return nil, errPlatform }
func awaitLock(*os.File)             {}
func isLocked(*os.File) bool         { return false }
func checkSpace(string, int64) error { return errPlatform }
