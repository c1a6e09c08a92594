// Package datadir manages the data directory of `tidemark up`: who uses it, its backups and its restores. The engine is the embedded
// ClickHouse, which keeps its files there.
//
//	clickhouse/               the engine's directory, which is all that SQL can reach
//	clickhouse-address        where the running engine listens
//	clickhouse-password       the engine's password, if none was given; locked while the engine accepts it
//	restore/partial/          a backup that is being unpacked
//	restore/staged/           a verified backup, which replaces clickhouse/ once that is not in use
//	replaced-TIME/clickhouse/ what a restore has replaced
//
// This package is not part of Tidemark's stable API, and may change in any release.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// ErrInUse says that another process holds a lock.
var ErrInUse = errors.New("in use by another process")

// Dir is the path of a data directory.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// Engine returns the directory of the embedded ClickHouse.
func (d Dir) Engine() string { return d.path("clickhouse") }

func (d Dir) staged() string      { return d.path("restore/staged") }
func (d Dir) partial() string     { return d.path("restore/partial") }
func (d Dir) addressFile() string { return d.path("clickhouse-address") }

// HasData reports whether the engine's directory has anything in it. A directory that cannot be read counts as having data, so that it is
// never treated as empty and replaced.
func (d Dir) HasData() bool {
	entries, err := os.ReadDir(d.Engine())
	return len(entries) > 0 || (err != nil && !errors.Is(err, fs.ErrNotExist))
}

// HasStaged reports whether a restore waits for the next start.
func (d Dir) HasStaged() bool {
	_, err := os.Stat(d.staged())
	return err == nil
}

// Address returns where the process that uses the directory serves ClickHouse, or "" if it has not said so.
func (d Dir) Address() string {
	address, _ := os.ReadFile(d.addressFile())
	return string(address)
}

// Claim is the exclusive use of a data directory. It ends with the process at the latest.
type Claim struct {
	dir      Dir
	lock     *os.File
	password *os.File // locked; nil unless Password has been called
}

// Claim creates the directory if necessary and locks it, or returns ErrInUse. It completes a restore that was killed after it had moved
// the old data away.
func (d Dir) Claim() (*Claim, error) {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return nil, err
	}
	held, err := lock(string(d))
	if err != nil {
		return nil, err
	}
	c := &Claim{dir: d, lock: held}
	_ = os.Remove(d.addressFile()) // A process that has crashed may have left it.
	// The command `tidemark clickhouse` runs an engine without claiming the directory. A running engine locks its file "status", so test
	// that lock too.
	status, err := lock(filepath.Join(d.Engine(), "status"))
	if errors.Is(err, ErrInUse) {
		c.Release()
		return nil, fmt.Errorf("%s is %w", d, ErrInUse)
	} else if err == nil {
		status.Close()
	}
	if !d.HasData() {
		if _, err := c.Activate(); err != nil {
			c.Release()
			return nil, err
		}
	}
	// A backup that was killed leaves its snapshot behind, which takes disk space. A running backup locks the engine's directory, so remove
	// snapshots only if that lock is free.
	if backups, err := lock(d.Engine()); err == nil {
		removeSnapshots(d.Engine())
		backups.Close()
	}
	return c, nil
}

// Announce records the engine's address. Other commands read it with Dir.Address. An error is ignored, because they can also be given
// --clickhouse-addr.
func (c *Claim) Announce(address string) {
	_ = os.WriteFile(c.dir.addressFile(), []byte(address), 0o600)
}

// Release ends the claim.
func (c *Claim) Release() {
	c.WithdrawPassword()
	_ = os.Remove(c.dir.addressFile())
	c.lock.Close()
}

// Activate replaces the engine's data with a staged restore, if there is one. It returns the directory to which it has moved the old data,
// if there was any.
func (c *Claim) Activate() (replaced Dir, err error) {
	d := c.dir
	if !d.HasStaged() {
		return "", nil
	}
	if d.HasData() {
		replaced = Dir(d.path("replaced-" + time.Now().UTC().Format(replacedTime)))
		if err := os.Mkdir(string(replaced), 0o700); err != nil {
			return "", err
		}
		if err := rename(d.Engine(), replaced.Engine()); err != nil {
			_ = os.Remove(string(replaced))
			return "", fmt.Errorf("cannot move the old data aside (`tidemark restore --cancel` drops the restore): %w", err)
		}
	}
	_ = os.Remove(d.Engine()) // An empty directory may be in the way of the rename.
	err = rename(d.staged(), d.Engine())
	_ = os.Remove(d.path("restore")) // This removes it only if it is empty.
	return replaced, err
}

const replacedTime = "20060102T150405.000Z"

// Prune deletes the data that restores have replaced, and returns where it was.
func (d Dir) Prune() (deleted []Dir, err error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if _, err := time.Parse("replaced-"+replacedTime, entry.Name()); err != nil {
			continue
		}
		replaced := Dir(d.path(entry.Name()))
		claim, err := replaced.Claim() // It is a data directory itself, on which somebody may be running an engine.
		if err != nil {
			return deleted, err
		}
		err = os.RemoveAll(string(replaced))
		claim.Release()
		if err != nil {
			return deleted, err
		}
		deleted = append(deleted, replaced)
	}
	return deleted, nil
}

// rename is os.Rename that survives a power failure.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(syncPath(filepath.Dir(to)), syncPath(filepath.Dir(from)))
}

func syncPath(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	return file.Sync()
}
