//go:build !portable

package chdbserver

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// createConfig returns the engine's configuration as a sealed file in memory, where SQL cannot change it.
func createConfig(config Config) (*os.File, error) {
	fd, err := unix.MemfdCreate("config.xml", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), fmt.Sprint("/dev/fd/", fd))
	err = writeConfig(file, config)
	if err == nil {
		_, err = unix.FcntlInt(file.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_GROW|unix.F_SEAL_SHRINK)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// enlarge makes a pipe hold a megabyte, so that its ends seldom wait for each other.
func enlarge(pipe *os.File) {
	_, _ = unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, 1<<20)
}

func blockSize(disk *syscall.Statfs_t) uint64 { return uint64(disk.Frsize) }
