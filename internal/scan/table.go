package scan

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Layout says how a report is printed in a terminal.
type Layout struct {
	columns  int
	hasPeaks bool
}

// The narrow layout fits into a terminal. The wide one has the peaks too, and wraps no line.
var (
	Narrow = Layout{columns: report.Columns}
	Wide   = Layout{columns: math.MaxInt32, hasPeaks: true}
)

// PrintTable prints the report for a terminal.
func (r *Report) PrintTable(out io.Writer, l Layout) error {
	var text strings.Builder
	if len(r.Rows) > 0 {
		text.WriteString(report.FormatParagraphs([]string{r.Lead}, l.columns) + "\n")
		r.printServices(&text, l)
	}
	text.WriteString(report.FormatParagraphs(r.Summary, l.columns))
	for _, note := range r.Notes {
		text.WriteString(report.FormatParagraphs([]string{fmt.Sprintf("%s (%s), such as %s", note.Name, phrase.Number(note.Services), note.Example)}, l.columns))
	}
	if len(r.Rows) > 0 {
		text.WriteString("\n" + r.Breakdown.Format(l.columns, "repeat this command with --explain"))
		r.printAdvice(&text, l)
	}
	if bill := r.Bill.format(l); bill != "" {
		text.WriteString("\n" + bill)
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// printServices prints a row for each service, which is one container of a workload. The columns of numbers are as wide as they need to be,
// and the name and the notes share the rest. A name that does not fit gets a line of its own, and notes go on in the next line.
func (r *Report) printServices(out io.Writer, l Layout) {
	type line struct {
		name         string
		cells, notes []string
	}
	// choose takes the ten cells in the order of the headings below. It drops the two peaks in the narrow layout, and the money without
	// prices.
	choose := func(cells ...string) (chosen []string) {
		for i, isShown := range []bool{true, true, true, l.hasPeaks, true, true, true, l.hasPeaks, true, r.Currency != ""} {
			if isShown {
				chosen = append(chosen, cells[i])
			}
		}
		return chosen
	}
	lines := []line{{"SERVICE", choose("CPU", "LIMIT", "USED", "PEAK", "MEMORY", "LIMIT", "USED", "PEAK", "PODS", "FREES"), []string{"NOTES"}}}
	for _, row := range r.Rows {
		peak := model.SizeFromAPI(row.GetPeak())
		lines = append(lines, line{row.Name, choose(
			row.CPU.String(), unlessSame(row.CPULimit, row.CPU), row.UsedCPU, report.FormatAmount(size.CPU, peak.CPUMillis),
			row.Memory.String(), unlessSame(row.MemoryLimit, row.Memory), row.UsedMemory, report.FormatAmount(size.Memory, peak.MemoryBytes),
			row.Replicas.String(), row.Money,
		), slices.Concat(row.Risks, row.ObjectionNames())})
	}
	widths, nameWidth, noteWidth := make([]int, len(lines[0].cells)), 0, 0
	for _, line := range lines {
		nameWidth = max(nameWidth, utf8.RuneCountInString(line.name))
		for i, cell := range line.cells {
			widths[i] = max(widths[i], utf8.RuneCountInString(cell))
		}
		for _, note := range line.notes {
			noteWidth = max(noteWidth, len(note+","))
		}
	}
	// rest is the width that remains for the name and the notes. Two spaces follow the name and each cell.
	rest := l.columns - 2
	for _, width := range widths {
		rest -= width + 2
	}
	nameWidth = max(min(nameWidth, rest-noteWidth), len("SERVICE"))
	for _, line := range lines {
		if utf8.RuneCountInString(line.name) > nameWidth {
			fmt.Fprintln(out, line.name)
			line.name = ""
		}
		text := fmt.Sprintf("%-*s  ", nameWidth, line.name)
		for i, cell := range line.cells {
			text += fmt.Sprintf("%-*s  ", widths[i], cell)
		}
		text += strings.Join(report.Wrap(line.notes, ", ", rest-nameWidth), "\n"+strings.Repeat(" ", utf8.RuneCountInString(text)))
		fmt.Fprintln(out, strings.TrimRight(text, " "))
	}
	fmt.Fprintln(out)
}

// unlessSame returns the text of a limit's cell, or "=request" if it would only repeat the change of the request.
func unlessSame(limit, request cell) string {
	if limit == request && limit.changes() {
		return "=request"
	}
	return limit.String()
}

func (r *Report) printAdvice(out io.Writer, l Layout) {
	if len(r.Advice) > 0 {
		fmt.Fprintln(out)
	}
	for _, advice := range r.Advice {
		text := "Advice for " + advice.Service
		if r.Currency != "" {
			text += fmt.Sprintf(", worth %s %s a month", advice.Money, r.Currency)
		}
		fmt.Fprintln(out, strings.Join(report.Wrap(strings.Fields(text+": "+advice.Sentence), " ", l.columns-2), "\n  "))
	}
}
