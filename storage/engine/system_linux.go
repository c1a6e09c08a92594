//go:build !portable

package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"
)

// This file has the Linux-specific support for the engine, which is ClickHouse as a library in this process.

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

// enlarge makes a pipe hold a megabyte, so that its reader and its writer seldom wait for each other.
func enlarge(pipe *os.File) {
	_, _ = unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, 1<<20)
}

// preferQueries lowers the priority of the engine's threads that merge data files in the background, because a large merge takes a core for
// minutes. It looks for such threads every ten seconds, because the engine starts them when it needs them. The engine's own setting for
// this needs CAP_SYS_NICE. The threads that refresh materialized views keep their priority. Those views compute the usage of services,
// which would otherwise fall behind whenever Tidemark's queries keep all cores busy.
func preferQueries() (stop func()) {
	const nice = 5 // added to the process's nice value, which gives a thread a third of the CPU time of the others
	ctx, stop := context.WithCancel(context.Background())
	go wait.UntilWithContext(ctx, func(context.Context) {
		priority, err := unix.Getpriority(unix.PRIO_PROCESS, os.Getpid()) // returns 20 minus the nice value
		threads, _ := os.ReadDir("/proc/self/task")
		for _, thread := range threads {
			name, _ := os.ReadFile("/proc/self/task/" + thread.Name() + "/comm")
			if id, _ := strconv.Atoi(thread.Name()); err == nil && string(name) == "MergeMutate\n" {
				_ = unix.Setpriority(unix.PRIO_PROCESS, id, 20-priority+nice) // This fails if the thread has ended meanwhile.
			}
		}
	}, 10*time.Second)
	return stop
}

// blockSize returns the unit of the block counts in disk, which on Linux is Frsize and not Bsize.
func blockSize(disk *syscall.Statfs_t) uint64 { return uint64(disk.Frsize) }
