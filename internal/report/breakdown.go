package report

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file prints the breakdown of a report, which divides all requests into three parts: what is used, what the recommended sizes would
// free, and what stays idle. The package savings computes it. A service is one container of a workload, and a group is the services of one
// namespace, or those with one value of a label.

// Lead returns the sentence that a report begins with. It is about the nodes if those are known, and otherwise about the requests.
func Lead(b *tidemarkv1.Breakdown, pools *tidemarkv1.ListPoolsResponse) string {
	if len(pools.GetPools()) > 0 && len(pools.GetSummary()) > 0 {
		return pools.GetSummary()[0]
	}
	return b.GetSentence()
}

// Grid has the cells of a table, for a terminal or a page. The first cell of a row is its name.
type Grid struct {
	Headings []string
	Rows     [][]string
}

// String returns the table for a terminal.
func (g Grid) String() string {
	var table Table
	headings := make([]string, len(g.Headings))
	for i, heading := range g.Headings {
		headings[i] = strings.ToUpper(heading)
	}
	table.Add(headings...)
	for _, row := range g.Rows {
		table.Add(row...)
	}
	return table.String()
}

// Breakdown has the tables that say what becomes of the requests.
type Breakdown struct {
	*tidemarkv1.Breakdown
	GroupBy string // the label of the groups; empty for namespaces
	// PolicyNote is an optional paragraph after the table of causes. That table suggests settings for the policy, and the note tells a
	// reader who has no policy file yet where to write them.
	PolicyNote string
}

func (b Breakdown) amountHeadings(first string) []string {
	if b.GetCurrency() == "" {
		return []string{first, "Cores", "GiB"}
	}
	return []string{first, "Cores", "GiB", "Worth"}
}

func (b Breakdown) amountCells(first string, a *tidemarkv1.PricedResources) []string {
	cells := []string{first, savings.FormatTotal(a.GetCpuCores()), savings.FormatTotal(a.GetMemoryGib()), savings.FormatTotal(a.GetMonthlyWorth())}
	return cells[:len(b.amountHeadings(first))]
}

// Totals returns the requests, and the three parts that add up to them.
func (b Breakdown) Totals() Grid {
	total := b.GetTotal()
	name := "All " + phrase.Number(total.GetServices()) + " services"
	if total.GetServices() == 1 {
		name = "1 service"
	}
	return Grid{b.amountHeadings(name), [][]string{
		b.amountCells("requested", total.GetRequested()),
		b.amountCells("used on average", total.GetUsed()),
		b.amountCells("freed by the sizes", total.GetFreed()),
		b.amountCells("idle and not freed", total.GetNotFreed()),
	}}
}

// DescribeWorth says how the worth of requests differs from the bill. It returns "" without prices.
func (b Breakdown) DescribeWorth() string {
	if b.GetCurrency() == "" {
		return ""
	}
	return "Worth is the price of requests in " + b.GetCurrency() + " a month. The bill falls by whole nodes, so by more or less than is freed."
}

// NotFreed returns a row for each cause that keeps requests idle, such as a page cache. Format adds the service that each cause affects
// most, and the next step that it suggests.
func (b Breakdown) NotFreed() Grid {
	grid := Grid{Headings: append(b.amountHeadings("Not freed for"), "Services")}
	for _, c := range b.GetCauses() {
		grid.Rows = append(grid.Rows, append(b.amountCells(c.GetTitle(), c.GetIdle()), phrase.Number(c.GetServices())))
	}
	return grid
}

// ByGroup returns a row for each group. The amounts are money if there are prices, and otherwise cores and GiB.
func (b Breakdown) ByGroup() Grid {
	cell := func(a *tidemarkv1.PricedResources) string {
		if b.GetCurrency() != "" {
			return savings.FormatTotal(a.GetMonthlyWorth())
		}
		return savings.FormatTotal(a.GetCpuCores()) + " / " + savings.FormatTotal(a.GetMemoryGib())
	}
	requested := "Requests' worth"
	if b.GetCurrency() == "" {
		requested = "Cores / GiB"
	}
	grid := Grid{Headings: []string{cmp.Or(b.GroupBy, "Namespace"), "Services", requested, "Used", "Freed", "Not freed"}}
	for _, g := range b.GetGroups() {
		grid.Rows = append(grid.Rows, []string{
			GroupName(g.GetName()), phrase.Number(g.GetServices()), cell(g.GetRequested()), cell(g.GetUsed()), cell(g.GetFreed()), cell(g.GetNotFreed()),
		})
	}
	return grid
}

// GroupName returns the name of a group as tables print it.
func GroupName(name string) string { return cmp.Or(name, "(none)") }

// HasGroups reports whether the table of groups says more than the totals, or was asked for.
func (b Breakdown) HasGroups() bool { return len(b.GetGroups()) > 1 || b.GroupBy != "" }

// Format returns all tables for a terminal that is columns wide. explainCommand completes the hint "To see why a service has its size,
// ...", and is followed there by the name of a service.
func (b Breakdown) Format(columns int, explainCommand string) string {
	var text strings.Builder
	text.WriteString(b.Totals().String())
	if worth := b.DescribeWorth(); worth != "" {
		text.WriteString(FormatParagraphs([]string{worth}, columns))
	}
	if causes := b.GetCauses(); len(causes) > 0 {
		grid := b.NotFreed()
		grid.Headings = append(grid.Headings, "Largest")
		for i, c := range causes {
			grid.Rows[i] = append(grid.Rows[i], c.GetLargestService())
		}
		// The next step of each cause is too long for a cell, so it goes below the row. lines[0] has the headings.
		lines := strings.SplitAfter(grid.String(), "\n")
		text.WriteString("\n" + lines[0])
		for i, c := range causes {
			text.WriteString(lines[i+1] + "  " + FormatParagraphs([]string{c.GetNextStep()}, columns-2))
		}
		text.WriteString(FormatParagraphs([]string{fmt.Sprintf("To see why a service has its size, %s %s", explainCommand, causes[0].GetLargestService())}, columns))
		if b.PolicyNote != "" {
			text.WriteString(FormatParagraphs([]string{b.PolicyNote}, columns))
		}
	}
	if b.HasGroups() {
		text.WriteString("\n" + b.ByGroup().String())
	}
	return text.String()
}
