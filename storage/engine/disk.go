//go:build linux || darwin

package engine

import (
	"fmt"
	"syscall"
)

// CheckDisk returns an error if the file system of a directory is so full that writes are about to fail: less than 5 % is free, or fewer
// than 1000 inodes. The 5 % count as at least 8 MiB and at most 512 MiB.
func CheckDisk(directory string) error {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(directory, &disk); err != nil {
		return fmt.Errorf("cannot check the free space of %s: %w", directory, err)
	}
	free, total := disk.Bavail*blockSize(&disk), disk.Blocks*blockSize(&disk)
	needed := min(max(total/20, 8<<20), 512<<20)
	// Some file systems report a size of 0, or 0 inodes in all. That does not mean that they are full.
	switch {
	case total > 0 && free < needed:
		return fmt.Errorf("the disk of %s is full (less than %d MiB free): free up space or enlarge it", directory, needed>>20)
	case disk.Files > 0 && disk.Ffree < 1000:
		return fmt.Errorf("the disk of %s is full (fewer than 1000 inodes free): delete files or enlarge it", directory)
	}
	return nil
}

// CheckDiskReserve returns an error if the file system of a directory is filling up: less than 40 % and less than 20 GiB are free. The
// threshold is that high because ClickHouse keeps merging its data files into larger ones, and needs room for the new file before it
// deletes the old ones.
func CheckDiskReserve(directory string) error {
	var disk syscall.Statfs_t
	_ = syscall.Statfs(directory, &disk) // CheckDisk reports an error, and a disk of no size needs no reserve.
	free, total := disk.Bavail*blockSize(&disk), disk.Blocks*blockSize(&disk)
	if reserve := min(total/5*2, 20<<30); free < reserve {
		return fmt.Errorf("the disk of %s is filling up (less than %d MiB free): enlarge it, or shorten the retention with `tidemark schema apply`",
			directory, reserve>>20)
	}
	return nil
}
