package scan

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/phrase"
	"github.com/tidemark-project/tidemark/internal/report"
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
		r.printServices(&text, l)
		r.printNamespaces(&text)
		r.printAdvice(&text, l)
	}
	for _, note := range r.Notes {
		words := strings.Fields(fmt.Sprintf("%s (%s), such as %s", note.Name, phrase.Number(note.Services), note.Example))
		text.WriteString(strings.Join(report.Wrap(words, " ", l.columns-2), "\n  ") + "\n")
	}
	if len(r.Notes) > 0 {
		text.WriteString("\n")
	}
	for _, paragraph := range r.Summary {
		text.WriteString(strings.Join(report.Wrap(strings.Fields(paragraph), " ", l.columns), "\n") + "\n")
	}
	if len(r.Bill.Pools) > 0 {
		text.WriteString("\n")
	}
	if _, err := io.WriteString(out, text.String()); err != nil {
		return err
	}
	return r.Bill.Print(out, l)
}

// printServices prints a row for each service. A name that does not fit gets a line of its own, and notes go on in the next line.
func (r *Report) printServices(out io.Writer, l Layout) {
	type line struct {
		name         string
		cells, notes []string
	}
	choose := func(cells ...string) (chosen []string) {
		for i, isShown := range []bool{true, true, l.hasPeaks, true, true, l.hasPeaks, true, r.Currency != ""} {
			if isShown {
				chosen = append(chosen, cells[i])
			}
		}
		return chosen
	}
	lines := []line{{"SERVICE", choose("CPU", "LIMIT", "PEAK", "MEMORY", "LIMIT", "PEAK", "PODS", "WORTH"), []string{"NOTES"}}}
	for _, row := range r.Rows {
		peak := model.SizeFromAPI(row.GetPeak())
		lines = append(lines, line{row.Name, choose(
			row.CPU.String(), unlessSame(row.CPULimit, row.CPU), report.FormatAmount(size.CPU, peak.CPUMillis),
			row.Memory.String(), unlessSame(row.MemoryLimit, row.Memory), report.FormatAmount(size.Memory, peak.MemoryBytes), row.Replicas.String(), row.Money(),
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

// unlessSame shortens the cell of a limit that is the request, and changes with it.
func unlessSame(limit, request cell) string {
	if limit == request && limit.changes() {
		return "=request"
	}
	return limit.String()
}

func (r *Report) printNamespaces(out io.Writer) {
	if len(r.Namespaces) < 2 {
		return
	}
	var rows report.Table
	add := func(money string, cells ...string) {
		if r.Currency != "" {
			cells = append(cells, money)
		}
		rows.Add(cells...)
	}
	add("WORTH", "NAMESPACE", "SERVICES", "AT RISK", "CORES", "GIB")
	for _, sum := range r.Namespaces {
		add(sum.Money(), sum.Name, phrase.Number(sum.Services), phrase.Number(sum.AtRisk), sum.Cores(), sum.GiB())
	}
	fmt.Fprintln(out, &rows)
}

func (r *Report) printAdvice(out io.Writer, l Layout) {
	for _, advice := range r.Advice {
		text := "Advice for " + advice.Service
		if r.Currency != "" {
			text += fmt.Sprintf(", worth %s %s a month", advice.Money, r.Currency)
		}
		fmt.Fprintln(out, strings.Join(report.Wrap(strings.Fields(text+": "+advice.Sentence), " ", l.columns-2), "\n  "))
	}
	if len(r.Advice) > 0 {
		fmt.Fprintln(out)
	}
}
