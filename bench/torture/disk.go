package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

var errNoDisk = errors.New("power losses need Linux, root, mkfs.ext4 and a loop device")

// disk is an ext4 image on a loop device. The image has only what the file system has written out of its page cache.
type disk struct {
	image, mountPoint string
}

func newDisk(directory string) (*disk, error) {
	d := &disk{image: filepath.Join(directory, "disk.img"), mountPoint: filepath.Join(directory, "disk")}
	if err := os.Mkdir(d.mountPoint, 0o700); err != nil {
		return nil, err
	}
	err := execute("mkfs.ext4", "-q", "-b", "4096", "-i", "4096", "-E", "lazy_itable_init=0,lazy_journal_init=0", d.image, "1G")
	if err == nil {
		err = d.mount()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoDisk, err)
	}
	return d, nil
}

// mount chooses the worst case: the names of files reach the disk within a second, and their contents much later.
func (d *disk) mount() error {
	return execute("mount", "-o", "loop,commit=1,noauto_da_alloc", d.image, d.mountPoint)
}

func (d *disk) unmount() error { return execute("umount", d.mountPoint) }

// dropCache replaces the file system by what its image has now. Nothing may be using it.
func (d *disk) dropCache() error {
	copied := d.image + ".copy"
	for {
		before, err := os.Stat(d.image)
		if err != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond) // longer than a tick of the clock for file times
		if err := execute("cp", "--sparse=always", d.image, copied); err != nil {
			return err
		}
		after, err := os.Stat(d.image)
		if err != nil {
			return err
		}
		if after.ModTime().Equal(before.ModTime()) { // otherwise the copy is a mix that no disk ever had
			break
		}
	}
	if err := d.unmount(); err != nil {
		return err
	}
	if err := os.Rename(copied, d.image); err != nil {
		return err
	}
	return d.mount()
}

func execute(program string, args ...string) error {
	if output, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, output)
	}
	return nil
}
