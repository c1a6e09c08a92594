package report

import (
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/text/printable"
)

// Columns is the width of the terminal that a report fits into.
const Columns = 120

// Table has rows to print in aligned columns. Unlike text/tabwriter it also aligns rows that are added after a flush.
type Table struct {
	widths []int
	rows   [][]string
}

// Add appends a row, and escapes its cells.
func (t *Table) Add(cells ...string) {
	t.widths = append(t.widths, make([]int, max(0, len(cells)-len(t.widths)))...)
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = printable.Text(cell)
		t.widths[i] = max(t.widths[i], utf8.RuneCountInString(row[i]))
	}
	t.rows = append(t.rows, row)
}

// Len returns the number of rows since the last flush.
func (t *Table) Len() int { return len(t.rows) }

// String returns a line for each row.
func (t *Table) String() string {
	var text strings.Builder
	for _, row := range t.rows {
		line := ""
		for i, cell := range row {
			line += fmt.Sprintf("%-*s  ", t.widths[i], cell)
		}
		text.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return text.String()
}

// Flush prints the rows, and removes them.
func (t *Table) Flush(out io.Writer) error {
	_, err := io.WriteString(out, t.String())
	t.rows = t.rows[:0]
	return err
}

// FormatParagraphs escapes and wraps each paragraph, and indents its further lines.
func FormatParagraphs(paragraphs []string, columns int) (text string) {
	for _, paragraph := range paragraphs {
		text += strings.Join(Wrap(strings.Fields(printable.Text(paragraph)), " ", columns-2), "\n  ") + "\n"
	}
	return text
}

// Wrap joins words into lines of at most the given width, unless one word is longer. A line that is continued ends in the separator without
// its spaces, such as "," for ", ".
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
