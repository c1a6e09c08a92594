package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/text/printable"
)

// This file prints the results, hints and errors of all commands. Results are messages of the API, printed as a table, as JSON or as YAML.

// outputFlags choose how results are printed.
type outputFlags struct {
	Output string `short:"o" default:"table" enum:"table,wide,json,yaml" help:"Output format: table, wide, json (one object per line) or yaml."`
}

// column is one column of a table of messages.
type column[M proto.Message] struct {
	title string
	cell  func(M) string
}

// printer prints messages in the form that the user has chosen.
type printer[M proto.Message] struct {
	out     io.Writer
	format  string
	columns []column[M]
	titled  bool // the row of titles has been added
	table   report.Table
}

// newPrinter returns a printer for the format in flags. With -o wide, a table has the columns in wide after the others.
func newPrinter[M proto.Message](out io.Writer, flags outputFlags, columns, wide []column[M]) *printer[M] {
	if flags.Output == "wide" {
		columns = slices.Concat(columns, wide)
	}
	return &printer[M]{out: out, format: flags.Output, columns: columns}
}

// addTitles begins the table, also if no row follows. It does nothing the second time.
func (p *printer[M]) addTitles() {
	if p.titled || p.isEncoded() {
		return
	}
	p.titled = true
	titles := make([]string, len(p.columns))
	for i, column := range p.columns {
		titles[i] = column.title
	}
	p.table.Add(titles...)
}

func (p *printer[M]) isEncoded() bool { return p.format == "json" || p.format == "yaml" }

func (p *printer[M]) isEmptyTable() bool { return !p.titled && !p.isEncoded() }

// print prints a message. A table may keep it until flush.
func (p *printer[M]) print(message M) error {
	if p.isEncoded() {
		return printEncoded(p.out, p.format, message)
	}
	p.addTitles()
	cells := make([]string, len(p.columns))
	for i, column := range p.columns {
		cells[i] = column.cell(message)
	}
	p.table.Add(cells...)
	// Rows are collected so that their columns can be aligned. A long table is printed in parts, so that it is not all kept in memory.
	if p.table.Len() < 1000 {
		return nil
	}
	return p.flush()
}

// printAll prints a whole table, which has its titles also without a row.
func (p *printer[M]) printAll(messages []M) error {
	p.addTitles()
	for _, message := range messages {
		if err := p.print(message); err != nil {
			return err
		}
	}
	return p.flush()
}

// flush prints the rest of the table.
func (p *printer[M]) flush() error { return p.table.Flush(p.out) }

// printEncoded prints a message as a line of JSON or as a YAML document.
func printEncoded(out io.Writer, format string, message proto.Message) error {
	encoded, err := protojson.Marshal(message)
	if err != nil {
		return err
	}
	if format == "yaml" {
		document, err := printable.YAML(encoded)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(out, "---\n%s", document)
		return err
	}
	var line bytes.Buffer
	if err := json.Compact(&line, encoded); err != nil { // protojson varies its spaces
		return err
	}
	_, err = fmt.Fprintln(printable.JSONWriter{Out: out}, line.String())
	return err
}

// printLine prints one line, with its control characters escaped. Names, labels and messages come from outside, and could otherwise send
// commands to the terminal. So all text for people goes through printLine, fail or a table, and JSON through a printable.JSONWriter.
func printLine(out io.Writer, format string, args ...any) { printable.Line(out, format, args...) }

// fail prints the error of a command, escaped, and returns the exit status. Further lines are indented, so that none of them can be
// mistaken for a separate message.
func fail(out io.Writer, err error) int {
	prefix := "tidemark: "
	for line := range strings.SplitSeq(err.Error(), "\n") {
		printLine(out, "%s%s", prefix, line)
		prefix = "  "
	}
	return 1
}

// enumName returns an enum's value without the prefix that all its values have: "HELD". One that is not set is a dash.
func enumName(value fmt.Stringer, prefix string) string {
	name := strings.TrimPrefix(value.String(), prefix)
	if name == "UNSPECIFIED" {
		return "-"
	}
	return name
}

// age says how long ago something was, as kubectl does: "12s", "3h20m".
func age(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return duration.HumanDuration(max(0, time.Since(t.AsTime()))) // the server's clock may be ahead
}

// newProgressBar returns a bar that is shown if standard error is a terminal. A total of -1 means unknown.
func newProgressBar(total int) *progressbar.ProgressBar {
	return progressbar.NewOptions(total, progressbar.OptionSetWriter(os.Stderr), progressbar.OptionSetVisibility(isTerminal(os.Stderr)),
		progressbar.OptionSetDescription("services"), progressbar.OptionShowCount(), progressbar.OptionClearOnFinish())
}

// isTerminal reports whether out is a terminal.
func isTerminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// notes prints hints for people on standard error, so that they stay out of a command's result.
type notes struct{ stderr io.Writer }

// ProvideNotes is called by kong, the parser of the command line, for each command whose Run method has a parameter of the type notes.
func (*cli) ProvideNotes(command *kong.Context) notes { return notes{command.Stderr} }

func (n notes) printf(format string, args ...any) { printLine(n.stderr, format, args...) }
