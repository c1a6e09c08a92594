// Package csvfile reads CSV files as people, spreadsheets and dashboards save them. It refuses what is ambiguous, and its
// memory does not grow with the file.
package csvfile

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding"
	"golang.org/x/text/transform"

	"github.com/tidemark-project/tidemark/internal/input/textfile"
)

const (
	maxRecordBytes = 4 << 20

	// A gzip file may expand to maxGzipRatio times its size, which is far above the 10 to 1 of recorded usage. Up to smallGzipSize bytes of
	// text, any ratio is accepted.
	maxGzipRatio  = 100
	smallGzipSize = 2 << 20
)

// ErrLongRecord says that too much was read since [File.BeginRecord].
var ErrLongRecord = fmt.Errorf("longer than the limit of %d MiB", maxRecordBytes>>20)

var errNotUTF8 = errors.New(`the line is not UTF-8: save it as UTF-8, which Excel calls "CSV UTF-8"`)

// File is a text file or pipe, decompressed and converted to UTF-8. It must be UTF-8, or UTF-16 with a byte-order mark. Other encodings are
// refused, because names with wrongly decoded letters would silently fail to match.
type File struct {
	Path string
	Head []byte // the first maxRecordBytes of the text, for finding the header; Read returns them too

	file        *os.File
	text        io.Reader
	crOnly      bool // lines end with a carriage return alone, which Read turns into a line feed
	recordBytes int  // read since BeginRecord
	linesRead   int
}

// Open opens a file that is plain or gzipped.
func Open(path string) (*File, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	f := &File{Path: path, file: file}
	if err := f.readHead(); err != nil {
		file.Close()
		if errors.Is(err, errNotUTF8) {
			return nil, fmt.Errorf("%s:%d: %w", path, 1+bytes.Count(f.Head, []byte("\n")), err)
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return f, nil
}

// readHead sets up decompression and decoding, fills Head, and finds out how lines end.
func (f *File) readHead() error {
	content, err := decompress(f.file)
	if err != nil {
		return err
	}
	content = transform.NewReader(textfile.Decode(content), encoding.UTF8Validator)
	f.Head, err = io.ReadAll(io.LimitReader(content, maxRecordBytes))
	// This is the signature of ZIP, which .xlsx files use. It is checked before err, which would only say that the bytes are not UTF-8.
	if bytes.HasPrefix(f.Head, []byte("PK\x03\x04")) {
		return errors.New("this is a spreadsheet or a ZIP archive: save the table as CSV")
	}
	firstLine, _, _ := bytes.Cut(f.Head, []byte("\n"))
	f.crOnly = bytes.ContainsRune(bytes.TrimSpace(firstLine), '\r')
	f.fixLineEnds(f.Head)
	f.text = io.MultiReader(bytes.NewReader(f.Head), content)
	return explainEncoding(err)
}

func explainEncoding(err error) error {
	if errors.Is(err, encoding.ErrInvalidUTF8) {
		return errNotUTF8
	}
	return err
}

func (f *File) fixLineEnds(text []byte) {
	if f.crOnly {
		copy(text, bytes.ReplaceAll(text, []byte("\r"), []byte("\n")))
	}
}

// BeginRecord must be called before each row or value. Parsers keep a whole record in memory, so Read limits its length.
func (f *File) BeginRecord() { f.recordBytes = 0 }

// Read implements io.Reader.
func (f *File) Read(p []byte) (int, error) {
	if f.recordBytes > maxRecordBytes {
		return 0, ErrLongRecord
	}
	n, err := f.text.Read(p)
	f.recordBytes += n
	f.fixLineEnds(p[:n])
	f.linesRead += bytes.Count(p[:n], []byte("\n"))
	return n, explainEncoding(err)
}

// Close closes the file.
func (f *File) Close() error { return f.file.Close() }

// decompress returns the content of a file, and unpacks it if it begins with the signature of gzip.
func decompress(file io.Reader) (io.Reader, error) {
	buffered := bufio.NewReaderSize(file, 64<<10)
	if magic, _ := buffered.Peek(2); string(magic) != "\x1f\x8b" {
		return buffered, nil
	}
	compressed := &countingReader{reader: buffered}
	text, err := gzip.NewReader(compressed)
	if err != nil {
		return nil, err
	}
	return &gzipReader{compressed: compressed, text: &countingReader{reader: text}}, nil
}

type countingReader struct {
	reader io.Reader
	bytes  int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.reader.Read(p)
	c.bytes += int64(n)
	return n, err
}

// gzipReader refuses decompression bombs.
type gzipReader struct{ compressed, text *countingReader }

func (g *gzipReader) Read(p []byte) (int, error) {
	if g.text.bytes > max(smallGzipSize, maxGzipRatio*g.compressed.bytes) {
		return 0, fmt.Errorf("the file expands beyond the limit of %d times its size: if that is right, gunzip it first", maxGzipRatio)
	}
	n, err := g.text.Read(p)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("the gzip file is truncated")
	}
	return n, err
}
