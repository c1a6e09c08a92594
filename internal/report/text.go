package report

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/printable"
)

// Columns is the width of the terminal that a report fits into.
const Columns = 120

// PrintTable escapes and aligns the cells of the rows, and prints an empty line after them.
func PrintTable(out io.Writer, rows [][]string) error {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = printable.Text(cell)
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	fmt.Fprintln(table)
	return table.Flush()
}

// PrintParagraphs escapes and wraps each paragraph, and indents its further lines.
func PrintParagraphs(out io.Writer, paragraphs []string, columns int) error {
	for _, paragraph := range paragraphs {
		lines := Wrap(strings.Fields(printable.Text(paragraph)), " ", columns-2)
		if _, err := fmt.Fprintln(out, strings.Join(lines, "\n  ")); err != nil {
			return err
		}
	}
	return nil
}

// Wrap joins words into lines of at most the given width, unless one word is longer.
func Wrap(words []string, separator string, width int) (lines []string) {
	end := strings.TrimRight(separator, " ")
	for _, word := range words {
		last := len(lines) - 1
		if last >= 0 && utf8.RuneCountInString(lines[last]+separator+word+end) <= width {
			lines[last] += separator + word
			continue
		}
		if last >= 0 {
			lines[last] += end
		}
		lines = append(lines, word)
	}
	return lines
}
