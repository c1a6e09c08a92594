package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/tidemark-project/tidemark/bench/internal/markdown"
)

// measure is a column of the tables. Less is better in each.
type measure struct {
	name, key, format string // the key is that in the JSON
	factor            float64
	of                func(*row) *float64 // nil if the resource was not recorded
	ofService         func(*service) (value, weight float64)
}

var measures = []measure{
	{"Idle CPU", "cpu_slack", "%.1f %%", 100, func(r *row) *float64 { return r.CPUSlack }, func(s *service) (float64, float64) { return weighted(s.CPUSlack, 1) }},
	{
		"Idle memory", "mem_slack", "%.1f %%", 100, func(r *row) *float64 { return r.MemorySlack },
		func(s *service) (float64, float64) { return weighted(s.MemorySlack, 1) },
	},
	{
		"Short CPU minutes a day", "cpu_under_min_per_day", "%.1f", 1, func(r *row) *float64 { return r.CPUShortMinutes },
		func(s *service) (float64, float64) { return weighted(s.CPUShortMinutes, s.Days) },
	},
	{
		"OOM kills in 1,000 days", "oom_per_1000_days", "%.1f", 1, func(r *row) *float64 { return r.Kills },
		func(s *service) (float64, float64) { return 1000 * float64(s.Kills) / s.Days, s.Days },
	},
	{"Resizes a day", "resizes_per_day", "%.2f", 1, func(r *row) *float64 { return &r.Resizes }, func(s *service) (float64, float64) { return s.Resizes, s.Days }},
	{
		"Minutes a day above the memory request", "mem_under_min_per_day", "%.1f", 1, func(r *row) *float64 { return r.MemoryShortMinutes },
		func(s *service) (float64, float64) { return weighted(s.MemoryShortMinutes, s.Days) },
	},
	{"Idle memory limit", "mem_limit_slack", "%.1f %%", 100, func(r *row) *float64 { return r.MemoryLimitSlack }, nil},
}

// appliesTo reports whether a row has a value that is worth showing.
func (m measure) appliesTo(r *row) bool {
	if r.Recommender == equalTimeKind && strings.HasPrefix(m.key, "cpu_") {
		return false // That setting was chosen for memory alone, so its CPU says nothing about VPA.
	}
	return m.of(r) != nil
}

// text returns the value of a row, or "" if it has none.
func (m measure) text(r *row) string {
	if !m.appliesTo(r) {
		return ""
	}
	return fmt.Sprintf(m.format, m.factor**m.of(r))
}

// printProfilesHeader begins the Markdown table of docs/reference/evidence.md, to which printProfiles adds.
func printProfilesHeader(to io.Writer) {
	names := []string{"Recording", "Sized by"}
	for _, m := range measures {
		names = append(names, m.name)
	}
	markdown.Header(to, names...)
}

// printProfiles prints the peers and our profiles. A figure is bold if it is worse than that of VPA's defaults, and italic if it cannot
// be told apart from that.
func printProfiles(to io.Writer, rows []*row) {
	recording := "`" + rows[0].Source + "`"
	for _, r := range rows {
		if !r.Ours && !slices.Contains(peers(rows), r) {
			continue
		}
		cells := []string{recording, r.title()}
		for _, m := range measures {
			text := m.text(r)
			difference, isCompared := r.Differences[vpaKind][m.key]
			switch {
			case isCompared && difference.includesZero():
				text = "*" + text + "*"
			case isCompared && difference[0] > 0:
				text = "**" + text + "**"
			}
			cells = append(cells, text)
		}
		markdown.Row(to, cells...)
		recording = ""
	}
}

// title returns the name of a peer or of one of our profiles in the manual.
func (r *row) title() string {
	switch r.Recommender {
	case vpaKind:
		return "VPA"
	case inPlaceKind:
		return "VPA in place"
	case equalTimeKind:
		return fmt.Sprintf("VPA at equal time (%.2f, × %.2f)", r.Params["percentile"], r.Params["margin"])
	}
	profile, pod, hasPod := strings.Cut(r.Name, ", ")
	if hasPod {
		return "`" + profile + "`, " + pod
	}
	return "`" + profile + "`"
}

// printRatios prints a Markdown table that compares the CPU of our default with that of VPA's defaults, for each recording.
func printRatios(to io.Writer, results [][]*row) {
	fmt.Fprintln(to)
	markdown.Header(to, "Recording", "Short CPU minutes, `balanced` ÷ VPA", "Idle CPU, `balanced` ÷ VPA")
	for _, rows := range results {
		ours, theirs := rowOf(rows, balanced), rowOf(rows, vpaKind)
		if ours.CPUSlack != nil {
			markdown.Row(to, "`"+ours.Source+"`", ratio(*ours.CPUShortMinutes, *theirs.CPUShortMinutes), ratio(*ours.CPUSlack, *theirs.CPUSlack))
		}
	}
}

// ratio returns the quotient, or both numbers if there is none.
func ratio(ours, theirs float64) string {
	if theirs == 0 {
		return fmt.Sprintf("%.1f ÷ 0", ours)
	}
	return fmt.Sprintf("%.2f", ours/theirs)
}

// printDifferences prints by how much each profile differs from each peer.
func printDifferences(to io.Writer, rows []*row) {
	fmt.Fprintf(to, "\n%s: 95 %% intervals of the difference, over %d services and %.0f service-days; ? marks one that includes zero\n",
		rows[0].Source, rows[0].Services, rows[0].ServiceDays)
	out := newTable(to)
	defer out.Flush()
	for _, peer := range peers(rows) {
		for _, r := range rows {
			if !r.Ours {
				continue
			}
			fmt.Fprint(out, r.Name, " - ", peer.Recommender)
			for _, m := range measures {
				fmt.Fprint(out, "\t")
				if difference, ok := r.Differences[peer.Recommender][m.key]; ok {
					fmt.Fprintf(out, "%+.1f to %+.1f", m.factor*difference[0], m.factor*difference[1])
					if difference.includesZero() {
						fmt.Fprint(out, " ?")
					}
				}
			}
			fmt.Fprintln(out)
		}
	}
}

// printOthers prints VPA's other settings and the baselines.
func printOthers(to io.Writer, rows []*row) {
	fmt.Fprintf(to, "\n%s: other settings of VPA, and baselines\n", rows[0].Source)
	out := newTable(to)
	defer out.Flush()
	for _, r := range rows {
		if r.Ours || slices.Contains(peers(rows), r) {
			continue
		}
		fmt.Fprint(out, r.Name)
		for _, m := range measures {
			fmt.Fprint(out, "\t", m.text(r))
		}
		fmt.Fprintln(out)
	}
}

func newTable(to io.Writer) *tabwriter.Writer {
	out := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	for _, m := range measures {
		fmt.Fprint(out, "\t", m.name)
	}
	fmt.Fprintln(out)
	return out
}
