package csvfile

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
)

const (
	separators   = ",;\t|"
	maxTitleRows = 50
)

// Table reads the rows below a header. Like bufio.Scanner, it stops at the first error and keeps it for Err.
type Table struct {
	Header []string

	file *File
	csv  *csv.Reader
	row  []string
	err  error

	timeLayout  int  // the index in timeLayouts that parsed the last date, and is tried first
	decimalMark byte // '.' or ','; 0 until a number has shown which the file uses
	// ambiguous is the error for the first number such as 1,234, whose comma may mark decimals or thousands. Such a number is read
	// as a decimal. The error is reported after the last row, unless another number has shown that the file uses decimal commas.
	ambiguous error
}

// Table finds the header: the first row that has a column of this name, with any separator. Rows above it, such as the title of a report,
// are skipped. After an error, nothing has been read and another name may be tried.
func (f *File) Table(column string) (*Table, error) {
	lines := f.Head
	if len(lines) == maxRecordBytes { // Head is only the start of the file, so drop its last line, which is incomplete.
		lines = lines[:bytes.LastIndexByte(lines, '\n')+1]
	}
	for _, separator := range separators {
		head := newReader(bytes.NewReader(lines), separator)
		for titles := range maxTitleRows + 1 {
			row, err := head.Read()
			if err == nil && slices.ContainsFunc(row, func(name string) bool { return SameName(name, column) }) {
				return f.newTable(separator, titles), nil
			}
		}
	}
	return nil, fmt.Errorf("%s: %s", f.Path, f.explainNoHeader(column))
}

func (f *File) newTable(separator rune, titles int) *Table {
	t := &Table{file: f, csv: newReader(f, separator)}
	for range titles {
		_, _ = t.csv.Read() // a title need not be valid CSV
	}
	if t.read() {
		t.Header = slices.Clone(t.row)
	}
	return t
}

func newReader(text io.Reader, separator rune) *csv.Reader {
	reader := csv.NewReader(text)
	reader.Comma, reader.FieldsPerRecord, reader.ReuseRecord = separator, -1, true
	reader.TrimLeadingSpace = separator != '\t' // With tabs as separators, trimming would drop empty fields.
	return reader
}

// explainNoHeader returns the most likely reason why no row has a column of this name.
func (f *File) explainNoHeader(column string) string {
	first, _, _ := bytes.Cut(bytes.TrimSpace(f.Head), []byte("\n"))
	switch {
	case len(f.Head) == maxRecordBytes && len(first) == len(bytes.TrimSpace(f.Head)): // All of Head is a single line.
		return "the first row is " + ErrLongRecord.Error()
	case len(first) == 0:
		return "the file is empty"
	case bytes.Contains(f.Head, []byte{0}):
		return "this is binary data, or UTF-16 without a byte-order mark: save it as CSV in UTF-8"
	default:
		return fmt.Sprintf("there is no column %s: begin the file with a row of column names, separated by commas, semicolons or tabs, not with %.80q", column, first)
	}
}

// SameName reports whether two column names differ only in case and in how their words are joined: cpu_cores, "CPU (cores)".
func SameName(a, b string) bool { return strings.Map(foldName, a) == strings.Map(foldName, b) }

func foldName(r rune) rune {
	if unicode.Is(unicode.Zs, r) || strings.ContainsRune("_-()[]\r\n\uFEFF", r) {
		return -1
	}
	return unicode.ToLower(r)
}

// Column returns the index of a column that may have any of several names, or -1. It tries the names in their order.
func (t *Table) Column(names ...string) int {
	for _, name := range names {
		matches := func(have string) bool { return SameName(have, name) }
		i := slices.IndexFunc(t.Header, matches)
		if i < 0 {
			continue
		}
		if slices.ContainsFunc(t.Header[i+1:], matches) {
			t.failf(": two columns are named %s: remove one", name)
		}
		return i
	}
	return -1
}

// Require is like Column, but fails if there is none.
func (t *Table) Require(names ...string) int {
	i := t.Column(names...)
	if i < 0 {
		t.failf(": there is no column %s in the header %.200q: rename or add it", names[0], strings.Join(t.Header, ","))
	}
	return i
}

// Next moves to the next row. It skips empty rows, and the header where concatenated files repeat it.
func (t *Table) Next() bool {
	for t.read() {
		if isEmpty(t.row) || slices.Equal(t.row, t.Header) {
			continue
		}
		// A row may be longer or shorter than the header only by empty fields, as trailing separators make them.
		shared := min(len(t.row), len(t.Header))
		if !isEmpty(t.row[shared:]) || !isEmpty(t.Header[shared:]) {
			t.failf(":%d: wrong number of fields in %.80q: it has %d, the header %d; quote values that contain %q",
				t.Line(), strings.Join(t.row, string(t.csv.Comma)), len(t.row), len(t.Header), t.csv.Comma)
		}
		return t.err == nil
	}
	if t.err == nil && t.decimalMark != ',' { // The file has ended without showing that commas mark decimals.
		t.err = t.ambiguous
	}
	return false
}

func isEmpty(fields []string) bool {
	return !slices.ContainsFunc(fields, func(field string) bool { return field != "" })
}

// read reads the next record into t.row. It returns false at the end of the file and after an error.
func (t *Table) read() bool {
	if t.err != nil {
		return false
	}
	previous := t.Line()
	t.file.BeginRecord()
	row, err := t.csv.Read()
	t.row = row
	if err == nil {
		for i, field := range row {
			row[i] = strings.TrimSpace(field)
		}
		return true
	}
	if parseErr, ok := errors.AsType[*csv.ParseError](err); ok {
		t.failf(":%d: %w: close each quote, and double those inside a quoted value", parseErr.StartLine, parseErr.Err)
	} else if errors.Is(err, ErrLongRecord) {
		t.failf(":%d: the row is %w: look for an open quote or missing line ends", previous+1, err)
	} else if errors.Is(err, errNotUTF8) {
		t.failf(":%d: %w", t.file.linesRead+1, err)
	} else if !errors.Is(err, io.EOF) {
		t.failf(": %w", err)
	}
	return false
}

// Line returns the number of the line on which the row begins.
func (t *Table) Line() int {
	if len(t.row) == 0 {
		return 0
	}
	line, _ := t.csv.FieldPos(0)
	return line
}

// Offset returns how many bytes of text have been read.
func (t *Table) Offset() int64 { return t.csv.InputOffset() }

// Text returns a field without the spaces around it. It is empty for the column -1.
func (t *Table) Text(column int) string {
	if column < 0 || column >= len(t.row) {
		return ""
	}
	return t.row[column]
}

// Fail says that a field of the row is wrong, and what would be right.
func (t *Table) Fail(column int, remedy string) {
	if t.err == nil {
		t.err = t.fieldError(column, remedy)
	}
}

func (t *Table) fieldError(column int, remedy string) error {
	line, position := t.csv.FieldPos(column)
	return fmt.Errorf("%s:%d:%d: %.80s: %.40q is wrong: %s", t.file.Path, line, position, t.Header[column], t.Text(column), remedy)
}

// failf keeps the first error. The message is appended to the file's path, so the format begins with ": " or ":LINE: ".
func (t *Table) failf(format string, args ...any) {
	if t.err == nil {
		t.err = fmt.Errorf("%s%w", t.file.Path, fmt.Errorf(format, args...))
	}
}

// Err returns the first error. Numbers can be trusted only if it is nil after the last row.
func (t *Table) Err() error { return t.err }
