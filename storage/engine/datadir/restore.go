package datadir

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// A restore has two steps, because the embedded ClickHouse (the engine) may be running. Stage unpacks and verifies the backup next to the
// engine's directory. Claim.Activate swaps the directories once the engine is not in use.

// spareBytes is how much has to stay free after unpacking, because the engine may be writing to the same disk.
const spareBytes = 64 << 20

// newestEngine is the version of ClickHouse (major and minor) that this build comes with. That version may be unable to read the files of a
// later version. The tests of backups fail if the engine is upgraded and this value is not.
var newestEngine = []int{26, 5}

// databaseDir matches the directory in which ClickHouse keeps the definitions of a database's tables. It is named after a UUID.
var databaseDir = regexp.MustCompile(`store/[0-9a-f]{3}/[0-9a-f-]{36}$`)

// Backup is a backup whose manifest has been read.
type Backup struct {
	Manifest Manifest
	stream   io.Reader // the decompressed input, from which archive reads
	archive  *tar.Reader
}

// ReadBackup reads the manifest, and checks that this build can restore what follows.
func ReadBackup(in io.Reader) (*Backup, error) {
	const foreign = "not a backup of Tidemark, or a damaged one"
	stream, err := gzip.NewReader(in)
	if errors.Is(err, io.EOF) {
		return nil, errors.New("the backup is empty (kubectl exec needs -i to pass on standard input)")
	} else if err != nil {
		return nil, fmt.Errorf("%s: %w", foreign, err)
	}
	b := &Backup{stream: stream, archive: tar.NewReader(stream)}
	header, err := b.archive.Next()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", foreign, err)
	}
	m, engine := &b.Manifest, make([]int, 2)
	err = json.NewDecoder(io.LimitReader(b.archive, 1<<20)).Decode(m)
	_, _ = fmt.Sscanf(m.Engine, "%d.%d", &engine[0], &engine[1])
	// Check the versions before err. A newer manifest may not decode completely, and "newer" is then the more useful message.
	if m.Format > format || m.Schema > clickhouse.SchemaVersion() || slices.Compare(engine, newestEngine) > 0 {
		return nil, fmt.Errorf("the backup is newer than this build (format %d, schema %d, ClickHouse %.40s): restore it with Tidemark %.60s or later",
			m.Format, m.Schema, m.Engine, m.Tidemark)
	}
	if err != nil || header.Name != manifestName || m.Format < 1 || m.Entries < 1 || m.Bytes < 1 {
		return nil, fmt.Errorf("%s: it does not begin with a valid %s", foreign, manifestName)
	}
	return b, nil
}

// Stage unpacks and verifies a backup beside the data, which may be in use. It replaces one that was staged before.
func (d Dir) Stage(b *Backup) error {
	if err := errors.Join(d.CheckOwner(), d.checkMovable()); err != nil {
		return err
	}
	unlock, err := d.lockRestore()
	if err != nil {
		return err
	}
	defer unlock()
	const blockSize = 4096 // Each file can take up to one block more than its size.
	if err := checkSpace(string(d), b.Manifest.Bytes+int64(b.Manifest.Entries)*blockSize+spareBytes); err != nil {
		return err
	}
	unpacked := filepath.Join(d.partial(), "new")
	if err := b.unpack(unpacked); err != nil {
		// A failure of the disk or an interruption is not the fault of the backup.
		if errors.As(err, new(*fs.PathError)) || errors.Is(err, context.Canceled) {
			return err
		}
		return fmt.Errorf("the backup is truncated or damaged: %w", err)
	}
	if err := recordRestore(unpacked); err != nil {
		return err
	}
	if err := syncTree(unpacked); err != nil {
		return err
	}
	if err := d.unstage(); err != nil {
		return err
	}
	return rename(unpacked, d.staged())
}

// recordRestore writes the present time into the unpacked files of an engine. The time is stored as the definition of an SQL function,
// because no row can be inserted without a running engine. From it, Tidemark's server learns that the stored requests and replicas of
// services may be outdated. The file replaces the time of an earlier restore, which the backup may contain.
func recordRestore(engine string) error {
	functions := filepath.Join(engine, functionsDir)
	if err := os.MkdirAll(functions, 0o700); err != nil {
		return err
	}
	file := filepath.Join(functions, "function_"+clickhouse.RestoreFunction+".sql")
	return os.WriteFile(file, []byte(clickhouse.DefineRestoreFunction(time.Now())), 0o600)
}

// Cancel deletes a staged restore, and the files that a killed restore has left.
func (d Dir) Cancel() error {
	if _, err := os.Stat(d.path("restore")); err != nil {
		return fmt.Errorf("no restore is staged in %s", d)
	}
	unlock, err := d.lockRestore()
	if err != nil {
		return err
	}
	defer unlock()
	return d.unstage()
}

// unstage moves a staged restore away in one step: deleting it in place could leave half of it staged.
func (d Dir) unstage() error {
	if !d.HasStaged() {
		return nil
	}
	// An activation was interrupted after it had moved the old data away. Without the staged restore, the engine would start empty.
	if !d.HasData() {
		return fmt.Errorf("a restore into %s was interrupted: start `tidemark up` to complete it", d)
	}
	return rename(d.staged(), filepath.Join(d.partial(), "old"))
}

// lockRestore keeps other restores from running, and creates the empty scratch directory d.partial(). unlock deletes that directory.
func (d Dir) lockRestore() (unlock func(), err error) {
	if err := os.MkdirAll(d.path("restore"), 0o700); err != nil {
		return nil, err
	}
	held, err := lock(d.path("restore"))
	if err != nil {
		return nil, fmt.Errorf("is another restore running? %w", err)
	}
	if err := errors.Join(os.RemoveAll(d.partial()), os.Mkdir(d.partial(), 0o700)); err != nil {
		held.Close()
		return nil, err
	}
	return func() {
		_ = os.RemoveAll(d.partial())
		_ = os.Remove(d.path("restore")) // unless something is staged
		held.Close()
	}, nil
}

func (b *Backup) unpack(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	errMismatch := errors.New("its files differ from its manifest")
	// Count down from the manifest's totals. The free space was checked against those, so the archive must not unpack to more.
	entries, bytes := b.Manifest.Entries, b.Manifest.Bytes
	for {
		header, err := b.archive.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		entries, bytes = entries-1, bytes-max(header.Size, 0)
		if entries < 0 || bytes < 0 {
			return errMismatch
		}
		if err := unpackEntry(root, header, b.archive); err != nil {
			return err
		}
	}
	if entries != 0 || bytes != 0 {
		return errMismatch
	}
	_, err = io.Copy(io.Discard, b.stream) // gzip verifies its checksum at the end
	return err
}

// unpackEntry creates one entry below root. The archive is not trusted. The only kind of link that it may have is metadata/DATABASE, which
// leads to the directory of a database.
func unpackEntry(root *os.Root, header *tar.Header, content io.Reader) error {
	name, ok := strings.CutPrefix(path.Clean(header.Name), entryPrefix)
	if !ok {
		return fmt.Errorf("unexpected entry %.200q", header.Name)
	}
	if err := root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	database := databaseDir.FindString(header.Linkname)
	switch {
	case header.Typeflag == tar.TypeDir:
		return root.MkdirAll(name, 0o700)
	case header.Typeflag == tar.TypeSymlink && path.Dir(name) == "metadata" && database != "":
		return root.Symlink("../"+database, name)
	case header.Typeflag != tar.TypeReg:
		return fmt.Errorf("unexpected entry %.200q", header.Name)
	}
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	// The wrapper hides File.ReadFrom from io.Copy. That method would report a damaged backup as a failed write.
	_, err = io.Copy(struct{ io.Writer }{file}, content)
	return errors.Join(err, file.Close())
}

// syncTree flushes many files at a time, so that they share the commits of the file system's journal.
func syncTree(dir string) error {
	var group errgroup.Group
	group.SetLimit(32)
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type() != fs.ModeSymlink {
			group.Go(func() error { return syncPath(path) })
		}
		return err
	})
	return errors.Join(err, group.Wait())
}
