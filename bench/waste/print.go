package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/bench/internal/markdown"
)

// print prints the two tables of docs/reference/evidence.md, and then the results of single fleets.
func (r *report) print(out io.Writer) {
	fmt.Fprintf(out, "Demand is %s. Waste is for one fleet and a month, at 20 a core and 3 a GiB.\n\n", r.Demand)
	if r.AllButDatabases.Used > 0 {
		printContenders(out, r.AllButDatabases)
	}
	markdown.Header(out, slices.Concat([]string{"Class"}, columns)...)
	for _, class := range r.Classes {
		markdown.Row(out, slices.Concat([]string{capitalized(class.Name)}, class.cells())...)
	}
	for _, total := range []*row{r.AllButDatabases, r.Elsewhere} {
		if total.Used > 0 {
			markdown.Row(out, slices.Concat([]string{"**" + capitalized(total.Name) + "**"}, total.cells())...)
		}
	}
	fmt.Fprintln(out)
	markdown.Header(out, slices.Concat([]string{"Fleet, without databases"}, columns)...)
	for _, fleet := range r.Fleets {
		markdown.Row(out, slices.Concat([]string{fleet.Name}, fleet.cells())...)
	}
	r.printShortest(out)
}

func printContenders(out io.Writer, total *row) {
	markdown.Header(out, "All but databases, sized by", "Waste removed", "Requests ÷ before", "Requests ÷ usage",
		"Short CPU minutes a day", "Minutes a day above the memory request", "OOM kills in all fleets")
	for i, o := range total.outcomes() {
		markdown.Row(out, outcomeNames[i], fmt.Sprintf("%.0f %%", 100*o.Removed),
			fmt.Sprintf("%.2f", o.Requests/total.Untouched.Requests), fmt.Sprintf("%.2f", o.Requests/total.Used),
			fmt.Sprintf("%.1f", o.ShortMinutes), fmt.Sprintf("%.1f", o.AboveMemoryRequest), fmt.Sprint(o.Kills))
	}
	fmt.Fprintln(out)
}

// printShortest names the containers that the defaults have left short of CPU for longest, which the mean of a class hides.
func (r *report) printShortest(out io.Writer) {
	fmt.Fprint(out, "\nThe most short CPU minutes a day under Tidemark's defaults:\n")
	sorted := slices.SortedStableFunc(slices.Values(r.Containers), func(a, b *row) int {
		return cmp.Compare(b.Defaults.ShortMinutes, a.Defaults.ShortMinutes)
	})
	for _, c := range sorted[:min(5, len(sorted))] {
		fmt.Fprintf(out, "- %s of seed %d: %.1f, and under VPA %.1f\n", c.Name, c.Seed, c.Defaults.ShortMinutes, c.VPA.ShortMinutes)
	}
}

func (r *report) printContainers(out io.Writer) {
	markdown.Header(out, slices.Concat([]string{"Seed", "Container"}, columns, []string{"CPU kept by", "Memory kept by"})...)
	for _, c := range r.Containers {
		markdown.Row(out, slices.Concat([]string{fmt.Sprint(c.Seed), c.Name}, c.cells(), []string{c.CPUReason, c.MemoryReason})...)
	}
	fmt.Fprintln(out)
}

// columns are the names of the cells of a row.
var columns = []string{
	"Waste", "Removed: Tidemark/VPA", "With advice/the same edits/all edits",
	"Short CPU minutes a day: owners/Tidemark/VPA", "With advice/the same edits/all edits", "OOM kills: owners/Tidemark/VPA",
}

func (r *row) cells() []string {
	return []string{
		fmt.Sprintf("%.0f", r.Waste),
		fmt.Sprintf("%.0f/%.0f %%", 100*r.Defaults.Removed, 100*r.VPA.Removed),
		fmt.Sprintf("%.0f/%.0f/%.0f %%", 100*r.Advised.Removed, 100*r.VPASameEdits.Removed, 100*r.VPAAllEdits.Removed),
		fmt.Sprintf("%.1f/%.1f/%.1f", r.Untouched.ShortMinutes, r.Defaults.ShortMinutes, r.VPA.ShortMinutes),
		fmt.Sprintf("%.1f/%.1f/%.1f", r.Advised.ShortMinutes, r.VPASameEdits.ShortMinutes, r.VPAAllEdits.ShortMinutes),
		fmt.Sprintf("%d/%d/%d", r.Untouched.Kills, r.Defaults.Kills, r.VPA.Kills),
	}
}

func capitalized(name string) string { return strings.ToUpper(name[:1]) + name[1:] }
