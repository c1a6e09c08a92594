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
	name, key, format string // the key is that in the JSON
	factor            float64
	of                func(*row) *float64 // nil if the resource was not recorded
	ofService         func(*service) (value, weight float64)
}

var measures = []measure{
	{"idle CPU", "cpu_slack", "%.1f%%", 100, func(r *row) *float64 { return r.CPUSlack }, func(s *service) (float64, float64) { return weighted(s.CPUSlack, 1) }},
	{
		"idle memory", "mem_slack", "%.1f%%", 100, func(r *row) *float64 { return r.MemorySlack },
		func(s *service) (float64, float64) { return weighted(s.MemorySlack, 1) },
	},
	{
		"short CPU minutes", "cpu_under_min_per_day", "%.1f", 1, func(r *row) *float64 { return r.CPUShortMinutes },
		func(s *service) (float64, float64) { return weighted(s.CPUShortMinutes, s.Days) },
	},
	{
		"OOM kills", "oom_per_1000_days", "%.1f", 1, func(r *row) *float64 { return r.Kills },
		func(s *service) (float64, float64) { return 1000 * float64(s.Kills) / s.Days, s.Days },
	},
	{"resizes", "resizes_per_day", "%.2f", 1, func(r *row) *float64 { return &r.Resizes }, func(s *service) (float64, float64) { return s.Resizes, s.Days }},
	{"idle memory limit", "mem_limit_slack", "%.1f%%", 100, func(r *row) *float64 { return r.MemoryLimitSlack }, nil},
	{
		"minutes above the memory request", "mem_under_min_per_day", "%.1f", 1, func(r *row) *float64 { return r.MemoryShortMinutes },
		func(s *service) (float64, float64) { return weighted(s.MemoryShortMinutes, s.Days) },
	},
}

// printProfiles prints the two rows of VPA with which a recording begins, and each profile with what it does worse than the first.
func printProfiles(to io.Writer, rows []*row) {
	defaults := rows[0]
	fmt.Fprintf(to, "\n%s: %d services, %.0f service-days; minutes and resizes a day, OOM kills in 1,000 days\n",
		defaults.Source, defaults.Services, defaults.ServiceDays)
	out := newTable(to, "WORSE THAN VPA IN")
	defer out.Flush()
	printRow(out, "VPA's defaults", defaults, "")
	printRow(out, rows[1].Name, rows[1], "")
	for _, r := range rows[2:] {
		if r.Ours {
			printRow(out, r.Name, r, cmp.Or(strings.Join(losses(r, defaults), ", "), "nothing"))
		}
	}
}

// printDifferences prints by how much each profile differs from VPA.
func printDifferences(to io.Writer, rows []*row) {
	fmt.Fprintf(to, "\n%s: 95 %% intervals of the difference; ? marks one that includes zero\n", rows[0].Source)
	out := newTable(to, "")
	defer out.Flush()
	for _, other := range []string{vpaKind, inPlaceKind} {
		for _, r := range rows {
			if !r.Ours {
				continue
			}
			fmt.Fprint(out, r.Name, " - ", other)
			for _, m := range measures {
				text := "-"
				if difference, ok := r.Differences[other][m.key]; ok {
					text = fmt.Sprintf("%+.1f to %+.1f", m.factor*difference[0], m.factor*difference[1])
					if difference.includesZero() {
						text += " ?"
					}
				}
				fmt.Fprint(out, "\t", text)
			}
			fmt.Fprintln(out, "\t")
		}
	}
}

// losses names the measures in which a contender is worse than another.
func losses(r, other *row) (names []string) {
	for _, m := range measures {
		if m.ofService != nil && m.of(r) != nil && *m.of(r) > *m.of(other) {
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
	for _, r := range rows[2:] {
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
