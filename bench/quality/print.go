package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// measure is a column of the tables. Less is better in each.
type measure struct {
	name, format string
	factor       float64
	of           func(*row) *float64 // nil if the resource was not recorded
}

var measures = []measure{
	{"idle CPU", "%.1f%%", 100, func(r *row) *float64 { return r.CPUSlack }},
	{"idle memory", "%.1f%%", 100, func(r *row) *float64 { return r.MemorySlack }},
	{"short CPU minutes", "%.1f", 1, func(r *row) *float64 { return r.CPUShortMinutes }},
	{"OOM kills", "%.1f", 1, func(r *row) *float64 { return r.Kills }},
	{"resizes", "%.2f", 1, func(r *row) *float64 { return &r.Resizes }},
}

// printProfiles prints VPA's defaults, which are the first row of a recording, and each profile with what it does worse.
func printProfiles(to io.Writer, rows []*row) {
	defaults := rows[0]
	fmt.Fprintf(to, "\n%s: %d services, %.0f service-days; minutes and resizes a day, OOM kills in 1,000 days\n",
		defaults.Source, defaults.Services, defaults.ServiceDays)
	out := newTable(to, "WORSE THAN VPA IN")
	defer out.Flush()
	printRow(out, "VPA's defaults", defaults, "")
	for _, r := range rows {
		if r.Ours {
			printRow(out, r.Name, r, cmp.Or(strings.Join(losses(r, defaults), ", "), "nothing"))
		}
	}
}

// losses names the measures in which a contender is worse than another.
func losses(r, other *row) (names []string) {
	for _, m := range measures {
		if m.of(r) != nil && *m.of(r) > *m.of(other) {
			names = append(names, m.name)
		}
	}
	return names
}

// printOthers prints VPA's other settings and the baselines.
func printOthers(to io.Writer, rows []*row) {
	fmt.Fprintf(to, "\n%s: other settings of VPA, and baselines\n", rows[0].Source)
	out := newTable(to, "")
	defer out.Flush()
	for _, r := range rows[1:] {
		if !r.Ours {
			printRow(out, r.Name, r, "")
		}
	}
}

func newTable(to io.Writer, lastColumn string) *tabwriter.Writer {
	out := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	for _, m := range measures {
		fmt.Fprint(out, "\t", strings.ToUpper(m.name))
	}
	fmt.Fprintln(out, "\t"+lastColumn)
	return out
}

func printRow(out io.Writer, name string, r *row, lastColumn string) {
	fmt.Fprint(out, name)
	for _, m := range measures {
		text := "-"
		if value := m.of(r); value != nil {
			text = fmt.Sprintf(m.format, m.factor**value)
		}
		fmt.Fprint(out, "\t", text)
	}
	fmt.Fprintln(out, "\t"+lastColumn)
}
