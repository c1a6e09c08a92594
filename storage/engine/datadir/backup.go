package datadir

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// A backup is taken while ClickHouse goes on writing, so it has two steps. NewSnapshot fixes what goes into the archive, as a list of
// entries. Snapshot.Write then copies those entries, which may take long. Each kind of file is kept stable between the two in its own way:
//
//   - Most tables keep their rows in parts, which are directories of files that never change but may be deleted. Such a table is frozen:
//     ClickHouse hard-links its current parts below shadow/NAME, and the entries refer to the links (addTable).
//   - Some tables have no parts, but files that only grow (appendOnly). The entry notes the present length, and only that much is copied.
//   - Small files that may be replaced, such as the definitions of tables, are read into the entry at once (add).
//
// The rows of any other table are left out, and the table is listed in Snapshot.Omitted.

// This file writes a backup of the embedded ClickHouse (the engine) while it runs. A backup is a gzipped tar archive with a manifest,
// followed by the files of the engine's directory. Every later release of Tidemark has to be able to restore it.
const (
	format       = 1 // the version of the archive's layout
	manifestName = "tidemark-backup.json"
	entryPrefix  = "clickhouse/"

	snapshotPrefix = "tidemark_backup_"
	freezeCounter  = "shadow/increment.txt" // the engine counts its snapshots here
	functionsDir   = "user_defined"         // the engine keeps the definitions of SQL functions here
)

// Manifest is the first entry of a backup.
type Manifest struct {
	Format   int       `json:"format"`
	Created  time.Time `json:"created"`
	Tidemark string    `json:"tidemark"` // the version of Tidemark
	Engine   string    `json:"engine"`   // the version of ClickHouse
	Schema   int       `json:"schema"`   // the version of the tables
	Entries  int       `json:"entries"`  // the number of entries after the manifest
	Bytes    int64     `json:"bytes"`    // their total size
}

// Snapshot is the engine's data at one time. It holds hard links to the parts, so parts that ClickHouse deletes keep taking disk space
// until the snapshot is closed.
type Snapshot struct {
	Manifest Manifest
	Omitted  []string // the tables whose rows it lacks

	root    *os.Root // the engine's directory
	lock    *os.File // keeps a second backup from running
	entries []entry
}

// entry is a file, directory or link of the archive.
type entry struct {
	header  tar.Header
	source  string // its path within the engine's directory
	content []byte // set for a small file that the engine may replace or delete before the archive is written
}

// NewSnapshot freezes all tables of an embedded engine on this machine. version is that of Tidemark.
func NewSnapshot(ctx context.Context, db *clickhouse.DB, version string) (*Snapshot, error) {
	engine, err := db.Embedded(ctx)
	if errors.Is(err, clickhouse.ErrNotEmbedded) {
		return nil, fmt.Errorf("%w: back it up with its own BACKUP statement", err)
	} else if err != nil {
		return nil, err
	}
	s := &Snapshot{Manifest: Manifest{
		Format: format, Created: time.Now().UTC().Truncate(time.Second), Tidemark: version, Engine: engine.Version, Schema: engine.SchemaVersion,
	}}
	if s.root, err = os.OpenRoot(engine.Directory); err != nil {
		return nil, fmt.Errorf("%w: run the backup where `tidemark up` runs, and as its user", err)
	}
	if s.lock, err = lock(engine.Directory); err != nil {
		s.root.Close()
		return nil, fmt.Errorf("is another backup running? %w", err)
	}
	for range 3 { // An attempt fails if a table is created, altered or dropped meanwhile.
		if err = s.take(ctx, db); err == nil {
			return s, nil
		}
	}
	s.Close()
	return nil, err
}

// Close deletes the snapshot.
func (s *Snapshot) Close() {
	removeSnapshots(s.root.Name())
	s.root.Close()
	s.lock.Close()
}

// removeSnapshots deletes all snapshots in the engine's directory, including those left by a backup that was killed. The caller must hold
// the lock of that directory.
func removeSnapshots(engine string) {
	names, _ := fs.Glob(os.DirFS(engine), "shadow/"+snapshotPrefix+"*")
	for _, name := range names {
		_ = os.RemoveAll(filepath.Join(engine, name))
	}
	// A full disk or a power loss leaves the counter without a number, and the engine then refuses every snapshot. It creates a
	// missing counter again.
	counter := filepath.Join(engine, freezeCounter)
	if content, err := os.ReadFile(counter); err == nil && !bytes.ContainsAny(content, "0123456789") {
		_ = os.Remove(counter)
	}
}

// take freezes the tables and lists the entries of the archive. It fails if the tables have changed meanwhile, because their definitions
// might then not match their data.
func (s *Snapshot) take(ctx context.Context, db *clickhouse.DB) error {
	removeSnapshots(s.root.Name())
	s.entries, s.Manifest.Entries, s.Manifest.Bytes = nil, 0, 0
	tables, err := db.StoredTables(ctx)
	if err != nil {
		return err
	}
	if s.Omitted, err = db.DetachedTables(ctx); err != nil {
		return err
	}
	name := snapshotPrefix + rand.Text()
	for _, table := range tables {
		if err := s.addTable(ctx, db, table, name); err != nil {
			return fmt.Errorf("table %s.%s: %w", table.Database, table.Name, err)
		}
	}
	if err := errors.Join(s.addTree("", "metadata"), s.addTree("", functionsDir)); err != nil {
		return err
	}
	after, err := db.StoredTables(ctx)
	if err == nil && !slices.Equal(tables, after) {
		return errors.New("tables are being created, altered or dropped: try again later")
	}
	return err
}

// appendOnly are the table engines (kinds of tables) that have no parts and cannot be frozen. Their files only grow, so it is enough to
// note the present lengths.
var appendOnly = []string{"Log", "TinyLog", "StripeLog", "Set", "Join"}

// addTable adds the files of a table, and freezes its parts under the snapshot's name. A table that cannot be copied consistently, or is
// stored elsewhere, is listed in Omitted.
func (s *Snapshot) addTable(ctx context.Context, db *clickhouse.DB, table clickhouse.StoredTable, name string) error {
	if table.Directory == "" {
		return nil
	}
	dir := path.Clean(strings.TrimPrefix(table.Directory, s.root.Name()))
	onDefaultDisk := strings.HasPrefix(dir, "store/") || strings.HasPrefix(dir, "data/")
	canBeCopied := table.HasParts() || slices.Contains(appendOnly, table.Engine)
	if !onDefaultDisk || !canBeCopied {
		s.Omitted = append(s.Omitted, table.Database+"."+table.Name)
		return nil
	}
	files, err := fs.ReadDir(s.root.FS(), dir)
	if err != nil {
		return err
	}
	// When a Log table is opened, it cuts its files to the lengths in sizes.json. Read that file first, so that it names no more data than
	// the backup has of the others.
	if i := slices.IndexFunc(files, func(f fs.DirEntry) bool { return f.Name() == "sizes.json" }); i > 0 {
		files[0], files[i] = files[i], files[0]
	}
	// Freezing covers only the parts. The files next to them have the format version and the mutations (changes of rows), which may be
	// unfinished.
	for _, file := range files {
		if file.Type().IsRegular() && !strings.HasPrefix(file.Name(), "tmp_") {
			if err := s.add("", path.Join(dir, file.Name())); err != nil {
				return err
			}
		}
	}
	if !table.HasParts() {
		return nil
	}
	// Make sure that the server really uses this directory. It might run on another machine, and the directory here might be only a copy.
	// The frozen files cannot prove it, because an empty table has none. But each freeze raises the engine's counter, so that file has to
	// change.
	before, _ := s.root.ReadFile(freezeCounter)
	if err := db.Freeze(ctx, table, name); err != nil {
		return err
	}
	if after, _ := s.root.ReadFile(freezeCounter); slices.Equal(before, after) {
		return fmt.Errorf("the server does not use %s on this machine: run the backup where `tidemark up` runs", s.root.Name())
	}
	return s.addTree("shadow/"+name+"/", dir)
}

// addTree adds the directory base+dir with everything in it, if it exists. base is the directory of a snapshot, or "" for the live files.
// The archive has the names without base, so that frozen parts are restored to their table's directory.
func (s *Snapshot) addTree(base, dir string) error {
	if _, err := s.root.Lstat(base + dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return fs.WalkDir(s.root.FS(), base+dir, func(source string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return s.add(base, strings.TrimPrefix(source, base))
	})
}

// add adds the file base+name to the list of entries, under the name without base.
func (s *Snapshot) add(base, name string) error {
	e := entry{source: base + name, header: tar.Header{Name: entryPrefix + name, Mode: 0o700}}
	info, err := s.root.Lstat(e.source)
	if err != nil {
		return err
	}
	e.header.ModTime = info.ModTime().Truncate(time.Second)
	switch {
	case info.IsDir():
		e.header.Typeflag = tar.TypeDir
	case info.Mode().IsRegular():
		e.header.Typeflag, e.header.Mode, e.header.Size = tar.TypeReg, 0o600, info.Size()
		// Definitions and other small live files can change before the archive is written, so read them now.
		if base == "" && slices.Contains([]string{".sql", ".txt", ".json"}, path.Ext(name)) {
			e.content, err = s.root.ReadFile(e.source)
			e.header.Size = int64(len(e.content))
		}
	default: // The only expected link is metadata/DATABASE, which leads to the directory with the definitions of its tables.
		target, _ := s.root.Readlink(e.source)
		dir := databaseDir.FindString(path.Clean(target))
		if dir == "" || path.Dir(name) != "metadata" {
			return fmt.Errorf("unexpected file %s in %s", e.source, s.root.Name())
		}
		e.header.Typeflag, e.header.Linkname = tar.TypeSymlink, "../"+dir
		err = s.addTree("", dir)
	}
	s.entries = append(s.entries, e)
	s.Manifest.Entries++
	s.Manifest.Bytes += e.header.Size
	return err
}

// Write writes the backup. After an error the output lacks gzip's trailer, so it cannot pass for a whole one.
func (s *Snapshot) Write(ctx context.Context, out io.Writer) error {
	buffered := bufio.NewWriterSize(contextWriter{ctx, out}, 256<<10)
	compressed, err := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the parts are compressed already
	if err != nil {
		return err
	}
	compressed.ModTime = s.Manifest.Created
	manifest, err := json.Marshal(s.Manifest)
	if err != nil {
		return err
	}
	manifest = append(manifest, '\n')
	archive := tar.NewWriter(compressed)
	header := tar.Header{Name: manifestName, Mode: 0o600, Size: int64(len(manifest)), ModTime: s.Manifest.Created}
	if err := s.writeEntry(archive, entry{header: header, content: manifest}); err != nil {
		return err
	}
	for _, e := range s.entries {
		if err := s.writeEntry(archive, e); err != nil {
			return err
		}
	}
	if err := archive.Close(); err != nil {
		return err
	}
	if err := compressed.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

func (s *Snapshot) writeEntry(archive *tar.Writer, e entry) error {
	if err := archive.WriteHeader(&e.header); err != nil || e.header.Size == 0 {
		return err
	}
	if e.content != nil {
		_, err := archive.Write(e.content)
		return err
	}
	file, err := s.root.Open(e.source)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err = io.CopyN(archive, file, e.header.Size); errors.Is(err, io.EOF) {
		return fmt.Errorf("%s was truncated during the backup: try again", file.Name())
	}
	return err
}

// WriteFile writes the backup with mode 0600. The file gets its name, and replaces an older one, only when it is complete.
func (s *Snapshot) WriteFile(ctx context.Context, name string) error {
	file, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*.partial")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	if err := s.Write(ctx, file); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	return rename(file.Name(), name)
}

// contextWriter fails once its context has ended, so that a backup can be interrupted.
type contextWriter struct {
	ctx context.Context
	out io.Writer
}

func (w contextWriter) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	return w.out.Write(p)
}
