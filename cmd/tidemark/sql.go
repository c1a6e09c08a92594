package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"regexp"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file has `tidemark sql`, which runs statements on Tidemark's tables in ClickHouse and prints their results as a table, as CSV or as
// JSON.

const maxScriptBytes = 32 << 20

type sqlCmd struct {
	Query  string `arg:"" optional:"" help:"Statements, separated by semicolons. Without it, or with -, they are read from standard input."`
	Output string `short:"o" default:"table" enum:"table,csv,json" help:"Output format: table, csv or json (one object per line)."`
	targetFlags
}

// Help implements kong.HelpProvider.
func (*sqlCmd) Help() string {
	return `Try: tidemark sql 'SHOW TABLES'. docs/reference/tables.md describes the tables and has examples.`
}

// Run runs the statements in order, up to the first that fails.
func (c *sqlCmd) Run(ctx context.Context, command *kong.Context, stdout io.Writer, logger *slog.Logger) error {
	script, err := c.script(ctx)
	if err != nil {
		return err
	}
	statements, err := clickhouse.SplitScript(script)
	if err != nil {
		return err
	}
	return c.withTables(ctx, command, logger, func(db *clickhouse.DB) error {
		session, err := db.NewSession()
		if err != nil {
			return err
		}
		defer session.Close()
		for _, statement := range statements {
			out, encoding := newResultPrinter(stdout, c.Output)
			err := session.Run(ctx, statement, encoding, out)
			if err != nil && len(statements) > 1 {
				err = fmt.Errorf("the statement in line %d: %w", statement.Line, err)
			}
			if err := cmp.Or(err, out.flush()); err != nil {
				return err
			}
		}
		return nil
	})
}

func (c *sqlCmd) script(ctx context.Context) (string, error) {
	if c.Query != "" && c.Query != "-" {
		return c.Query, nil
	}
	if c.Query == "" && isTerminal(os.Stdin) {
		return "", errors.New("give a statement as the argument or on standard input, such as: tidemark sql 'SHOW TABLES'")
	}
	in := interruptible(ctx, os.Stdin)
	defer in.Close()
	script, err := io.ReadAll(io.LimitReader(in, maxScriptBytes+1))
	if len(script) > maxScriptBytes {
		return "", fmt.Errorf("standard input has more than %d MiB: split it", maxScriptBytes>>20)
	}
	return string(script), err
}

// interruptible returns a reader that fails when the context ends, also while it waits for input.
func interruptible(ctx context.Context, in io.Reader) io.ReadCloser {
	r, w := io.Pipe()
	stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	go func() {
		defer stop()
		_, err := io.Copy(w, in)
		w.CloseWithError(err)
	}()
	return r
}

// resultPrinter prints the result of one statement. The session calls Begin with the columns, and then Row for each row, in which nil
// stands for NULL.
type resultPrinter interface {
	clickhouse.ResultWriter
	flush() error
}

// newResultPrinter returns the printer for a format, and the encoding in which it expects values: as JSON or as plain text.
func newResultPrinter(out io.Writer, format string) (resultPrinter, clickhouse.Encoding) {
	switch format {
	case "json":
		return &jsonResult{out: bufio.NewWriter(out)}, clickhouse.AsJSON
	case "csv":
		return &csvResult{out: csv.NewWriter(out)}, clickhouse.AsText
	default:
		return &tableResult{out: out}, clickhouse.AsText
	}
}

func valueOr(value *string, null string) string {
	if value == nil {
		return null
	}
	return *value
}

type tableResult struct {
	out   io.Writer
	table report.Table
	cells []string
	isDDL bool // the result is that of SHOW CREATE, whose line breaks are printed and not escaped
}

func (r *tableResult) Begin(columns []clickhouse.Column) error {
	for _, column := range columns {
		r.cells = append(r.cells, column.Name)
	}
	r.isDDL = len(columns) == 1 && columns[0].Name == "statement"
	r.table.Add(r.cells...)
	return nil
}

func (r *tableResult) Row(values []*string) error {
	for i, value := range values {
		r.cells[i] = valueOr(value, "NULL")
	}
	if r.isDDL {
		for line := range strings.SplitSeq(r.cells[0], "\n") {
			r.table.Add(line)
		}
	} else {
		r.table.Add(r.cells...)
	}
	// Rows are collected so that their columns can be aligned. A long result is printed in parts, so that it is not all kept in memory.
	if r.table.Len() < 1000 {
		return nil
	}
	return r.flush()
}

func (r *tableResult) flush() error { return r.table.Flush(r.out) }

// numberType matches ClickHouse's numeric types, also inside wrappers such as Nullable(UInt8).
var numberType = regexp.MustCompile(`^(?:Nullable\(|LowCardinality\(|SimpleAggregateFunction\(\w+, )*(?:U?Int|B?Float|Decimal)`)

// formula matches the places in a cell at which a spreadsheet would begin a formula, also if it splits cells at semicolons.
var formula = regexp.MustCompile(`(^|;)([\pZ"]*[=+@-])`)

// csvText escapes a cell, so that a spreadsheet does not run it as a formula. It adds an apostrophe only where a formula would begin.
// Dates, arrays and the like stay as they are, because programs read them.
func csvText(cell string) string { return formula.ReplaceAllString(printable.Text(cell), "$1'$2") }

type csvResult struct {
	out      *csv.Writer
	isNumber []bool // so that a minus sign is not taken for a formula
	cells    []string
}

func (r *csvResult) Begin(columns []clickhouse.Column) error {
	for _, column := range columns {
		r.isNumber = append(r.isNumber, numberType.MatchString(column.Type))
		r.cells = append(r.cells, csvText(column.Name))
	}
	return r.out.Write(r.cells)
}

func (r *csvResult) Row(values []*string) error {
	for i, value := range values {
		r.cells[i] = valueOr(value, "")
		if !r.isNumber[i] {
			r.cells[i] = csvText(r.cells[i])
		}
	}
	return r.out.Write(r.cells)
}

func (r *csvResult) flush() error {
	r.out.Flush()
	return r.out.Error()
}

type jsonResult struct {
	out  *bufio.Writer
	keys []string // the name of each column as JSON, with its colon
}

func (r *jsonResult) Begin(columns []clickhouse.Column) error {
	for _, column := range columns {
		key, err := json.Marshal(column.Name)
		if err != nil {
			return err
		}
		r.keys = append(r.keys, string(key)+":")
	}
	return nil
}

func (r *jsonResult) Row(values []*string) error {
	line := append(r.out.AvailableBuffer(), '{')
	for i, value := range values {
		if i > 0 {
			line = append(line, ',')
		}
		line = printable.AppendJSON(line, r.keys[i]+valueOr(value, "null"))
	}
	_, err := r.out.Write(append(line, "}\n"...))
	return err
}

func (r *jsonResult) flush() error { return r.out.Flush() }
