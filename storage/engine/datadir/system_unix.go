//go:build linux || darwin

package datadir

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// lock locks a file or directory until the result is closed, or returns ErrInUse. On a file system without locks it locks nothing.
func lock(path string) (*os.File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		file.Close()
		return nil, fmt.Errorf("%s is %w", path, ErrInUse)
	}
	return file, nil
}

// awaitLock locks a file until it is closed. Unlike lock, it waits instead of failing, because another process holds the lock for a moment
// whenever it calls isLocked.
func awaitLock(file *os.File) {
	for errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_EX), syscall.EINTR) {
		continue
	}
}

// isLocked reports whether somebody holds the lock of awaitLock. It finds out by trying to take a shared lock. The caller has to close the
// file soon, which releases that lock.
func isLocked(file *os.File) bool {
	return errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// CheckOwner keeps root from creating files that the owner of the data could not open. It checks the directory of the embedded ClickHouse
// (d.Engine), or the data directory if that does not exist yet.
func (d Dir) CheckOwner() error {
	for _, path := range []string{d.Engine(), string(d)} {
		var stat syscall.Stat_t
		if syscall.Stat(path, &stat) != nil {
			continue
		}
		if os.Geteuid() == 0 && stat.Uid != 0 {
			return fmt.Errorf("%s belongs to user %d, who could not open files that root creates: run this command as that user", path, stat.Uid)
		}
		break
	}
	return nil
}

// checkMovable fails if the directory of the embedded ClickHouse is a mount point or a symbolic link. A restore replaces that directory by
// renaming it, which cannot move a mount point, and would replace a link instead of its target.
func (d Dir) checkMovable() error {
	var parent, engine syscall.Stat_t
	exists := syscall.Stat(string(d), &parent) == nil && syscall.Lstat(d.Engine(), &engine) == nil
	if exists && (engine.Dev != parent.Dev || engine.Mode&syscall.S_IFMT != syscall.S_IFDIR) {
		return fmt.Errorf("%s is a mount point or a link, which a restore cannot replace: restore into another --data", d.Engine())
	}
	return nil
}

// checkSpace fails if the file system of a path is known to have fewer bytes free than needed. Some file systems report no size.
func checkSpace(path string, needed int64) error {
	var disk syscall.Statfs_t
	known := syscall.Statfs(path, &disk) == nil && disk.Blocks > 0
	if free := disk.Bavail * uint64(disk.Bsize); known && free < uint64(needed) {
		return fmt.Errorf("the restore needs %d MiB, but the disk of %s has %d MiB free", needed>>20, path, free>>20)
	}
	return nil
}
