package gitops

import (
	"bytes"
	"crypto"
	_ "crypto/sha1" // These are the two hashes of Git.
	_ "crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"path/filepath"
	"slices"
	"strings"
)

// This file reads Git's index, which lists the tracked files, in the versions 2 to 4 that gitformat-index(5) describes. The export does not
// run git for that, because git may not be installed, and refuses a work tree that belongs to another user.

const (
	// maxPathBytes is the length of the longest path, as on Linux.
	maxPathBytes = 4096
	// maxAllPathsBytes bounds the paths of a repository together. In version 4, a few bytes of the index can stand for a long path.
	maxAllPathsBytes = 128 << 20
)

var (
	errTruncated    = errors.New("it ends too early")
	errTooManyPaths = fmt.Errorf("its paths have more than %d MiB together", maxAllPathsBytes>>20)
)

// index is one file of Git's index.
type index struct {
	entries []indexEntry

	// With core.splitIndex, an index has only its differences from a second file, the shared index. The two bitmaps say which entries of
	// the shared index are deleted or replaced, by their position.
	sharedHash        []byte // nil unless it is split
	deleted, replaced []byte
}

type indexEntry struct {
	path        string // empty if the entry replaces one of a shared index
	isSubmodule bool
	// skipsWorkTree says that Git does not check the path out, as in a sparse checkout. A file that is there has come from elsewhere.
	skipsWorkTree bool
}

// readIndex returns the entries of the index in a Git directory. There are none before the first git add.
func readIndex(directory string, hash crypto.Hash) ([]indexEntry, error) {
	name := filepath.Join(directory, "index")
	content, err := readGitFile(name)
	if content == nil {
		return nil, err
	}
	entries, err := entriesOf(content, hash, func(shared string) ([]byte, error) { return readGitFile(filepath.Join(directory, shared)) })
	if err != nil {
		return nil, fmt.Errorf("Git's index %s is damaged or unsupported: %w; use a fresh clone, or delete it and run git reset", name, err)
	}
	return entries, nil
}

// entriesOf returns the entries of an index. If that is split, it reads the shared index by its name.
func entriesOf(content []byte, hash crypto.Hash, read func(name string) ([]byte, error)) ([]indexEntry, error) {
	own, err := parseIndex(content, hash)
	if err != nil {
		return nil, err
	}
	entries := own.entries
	if !isZero(own.sharedHash) {
		name := fmt.Sprintf("sharedindex.%x", own.sharedHash)
		if content, err = read(name); err != nil {
			return nil, err
		}
		if content == nil {
			return nil, fmt.Errorf("its part %s is missing", name)
		}
		shared, err := parseIndex(content, hash)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if entries, err = own.mergeInto(shared.entries); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(entries, func(e indexEntry) bool { return !isValidPath(e.path) }) {
		return nil, errors.New("it has an invalid path")
	}
	return entries, nil
}

// isValidPath reports whether a path is relative and clean. In a sparse index, that of a directory ends with a slash.
func isValidPath(name string) bool {
	enclosed := "/" + strings.TrimSuffix(name, "/") + "/"
	return !strings.Contains(enclosed, "//") && !strings.Contains(enclosed, "/./") && !strings.Contains(enclosed, "/../")
}

func isZero(hash []byte) bool { return len(bytes.TrimLeft(hash, "\x00")) == 0 }

// parseIndex parses one file of the index. Its errors quote nothing from the file, because they may end up in a pull request.
func parseIndex(content []byte, hash crypto.Hash) (*index, error) {
	const headerBytes = 12
	end := len(content) - hash.Size()
	if end < headerBytes {
		return nil, errTruncated
	}
	version, count := binary.BigEndian.Uint32(content[4:]), binary.BigEndian.Uint32(content[8:])
	if !bytes.HasPrefix(content, []byte("DIRC")) || version < 2 || version > 4 {
		return nil, errors.New("it does not begin like an index of the versions 2 to 4")
	}
	sum := hash.New()
	sum.Write(content[:end])
	if stored := content[end:]; !isZero(stored) && !bytes.Equal(stored, sum.Sum(nil)) { // With index.skipHash, Git stores zeros.
		return nil, errors.New("its checksum is wrong")
	}

	r, parsed := &indexReader{rest: content[headerBytes:end], hashBytes: hash.Size()}, &index{}
	previous, pathBytes := "", 0
	for range count {
		entry := r.entry(version, previous)
		if r.err != nil {
			return nil, r.err
		}
		previous, pathBytes = entry.path, pathBytes+len(entry.path)
		if pathBytes > maxAllPathsBytes {
			return nil, errTooManyPaths
		}
		parsed.entries = append(parsed.entries, entry)
	}
	for len(r.rest) > 0 && r.err == nil {
		r.extension(parsed)
	}
	return parsed, r.err
}

// mergeInto returns the entries of a shared index with the differences of a split one.
func (x *index) mergeInto(shared []indexEntry) (merged []indexEntry, err error) {
	isDeleted, err := expandBitmap(x.deleted, len(shared))
	if err != nil {
		return nil, err
	}
	isReplaced, err := expandBitmap(x.replaced, len(shared))
	if err != nil {
		return nil, err
	}
	// The first entries of the split index are the replacements, in order and without a path. The rest are new entries.
	own := x.entries
	for i, entry := range shared {
		if isReplaced[i] {
			if len(own) == 0 {
				return nil, errors.New("it replaces more entries than it has")
			}
			entry.isSubmodule, entry.skipsWorkTree, own = own[0].isSubmodule, own[0].skipsWorkTree, own[1:]
		}
		if !isDeleted[i] {
			merged = append(merged, entry)
		}
	}
	return append(merged, own...), nil
}

// expandBitmap decompresses a bitmap in Git's format EWAH into length booleans.
//
// The bitmap is a series of 64-bit words. A marker word says that a run of words is filled with the same bit: its bit 0 is that bit, and
// its next 32 bits are the length of the run. Its top 31 bits count the uncompressed words that follow, before the next marker.
func expandBitmap(words []byte, length int) ([]bool, error) {
	errTooLong := errors.New("it names an entry that its shared index does not have")
	r, isSet := &indexReader{rest: words}, make([]bool, length)
	for at, end := uint64(0), uint64(length); len(r.rest) > 0 && r.err == nil; {
		marker := r.number(8)
		afterRun := at + 64*uint64(uint32(marker>>1))
		if marker&1 == 1 {
			if afterRun > end {
				return nil, errTooLong
			}
			for i := at; i < afterRun; i++ {
				isSet[i] = true
			}
		}
		at = afterRun
		for count := marker >> 33; count > 0 && r.err == nil; count, at = count-1, at+64 {
			for word := r.number(8); word != 0; word &= word - 1 {
				i := at + uint64(bits.TrailingZeros64(word))
				if i >= end {
					return nil, errTooLong
				}
				isSet[i] = true
			}
		}
	}
	return isSet, r.err
}

// indexReader reads the parts of an index one after the other. After an error, it returns zero values.
type indexReader struct {
	rest      []byte
	hashBytes int
	err       error // the first
}

func (r *indexReader) fail(err error) {
	if r.err == nil {
		r.rest, r.err = nil, err
	}
}

func (r *indexReader) take(count int) (taken []byte) {
	if count < 0 || count > len(r.rest) {
		r.fail(errTruncated)
		return nil
	}
	taken, r.rest = r.rest[:count], r.rest[count:]
	return taken
}

// number reads a big-endian number of some bytes.
func (r *indexReader) number(size int) (n uint64) {
	for _, b := range r.take(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

// entry reads one entry. previous is the path of the entry before it, because version 4 stores only how a path differs from that.
func (r *indexReader) entry(version uint32, previous string) (e indexEntry) {
	const (
		submoduleMode             = 0o160000
		hasMoreFlags, skipsFlag   = 0x4000, 0x4000 // in the first 16 bits of flags, and in the second
		beforeMode, betweenFields = 24, 12         // the times, the device and the inode; the owner and the size
	)
	start := len(r.rest)
	r.take(beforeMode)
	e.isSubmodule = r.number(4) == submoduleMode
	r.take(betweenFields + r.hashBytes)
	if r.number(2)&hasMoreFlags != 0 {
		e.skipsWorkTree = r.number(2)&skipsFlag != 0
	}
	prefix := ""
	if version == 4 {
		prefix = r.prefixOf(previous)
	}
	suffix := r.take(bytes.IndexByte(r.rest, 0))
	if len(prefix)+len(suffix) > maxPathBytes {
		r.fail(fmt.Errorf("it has a path of more than %d bytes", maxPathBytes))
		return e
	}
	e.path = prefix + string(suffix)
	// The path ends with a zero byte. Before version 4, zeros also pad the entry to a multiple of 8 bytes.
	if version == 4 {
		r.take(1)
	} else {
		r.take(8 - (start-len(r.rest))%8)
	}
	return e
}

// prefixOf reads how many bytes to drop from the end of the previous path, and returns what remains. The number is one of Git's varints:
// each byte has 7 bits of it, the top bit says that another byte follows, and 1 is added before each further byte.
func (r *indexReader) prefixOf(previous string) string {
	for dropped := 0; ; dropped++ {
		digit := int(r.number(1))
		dropped = dropped<<7 | digit&0x7f
		if dropped > len(previous) {
			r.fail(errors.New("it has an invalid path"))
			return ""
		}
		if digit < 0x80 {
			return previous[:len(previous)-dropped]
		}
	}
}

// extension reads an extension into an index. One whose name begins with a capital is only a cache, and can be skipped. "link" marks a
// split index.
func (r *indexReader) extension(into *index) {
	name := string(r.take(4))
	data := &indexReader{rest: r.take(int(r.number(4)))}
	switch {
	case r.err != nil:
	case name == "link":
		into.sharedHash = data.take(r.hashBytes)
		if len(data.rest) > 0 {
			into.deleted = data.bitmap()
			into.replaced = data.bitmap()
		}
		r.err = data.err
	case name == "sdir": // The directories of a sparse index are entries that skip the work tree.
	case name[0] < 'A' || name[0] > 'Z':
		r.fail(errors.New("it needs an extension that the export does not know"))
	}
}

// bitmap returns the words of a bitmap, without the number of its bits and the position of its last marker.
func (r *indexReader) bitmap() []byte {
	r.take(4)
	words := r.take(8 * int(r.number(4)))
	r.take(4)
	return words
}
