package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/phrase"
	"github.com/tidemark-project/tidemark/internal/printable"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// scanReport is what the table and the page show. Its fields are exported for the template.
type scanReport struct {
	Source, Date string
	Currency     string // empty without prices
	Warnings     []string
	Rows         []*scanRow // those at risk first, and then by the size of their change
	Namespaces   []*scanSum
	All          *scanSum
	Notes        []scanNote
	Summary      []string
	Bill         scanPools
}

// scanRow is a service with its best estimate.
type scanRow struct {
	*tidemarkv1.ServiceSummary
	scanSum
	Namespace             string
	Risks                 []string
	Objections            []*tidemarkv1.Reason // what keeps it from the size that its usage asks for, or makes that doubtful
	CPU, Memory, Replicas string
	CPULimit, MemoryLimit string
}

// scanSum adds up services. Estimated has the provisional sizes in place of the recommended ones.
type scanSum struct {
	Name              string
	Services, AtRisk  int
	Totals, Estimated savings.Totals
	prices            savings.Prices
}

// scanNote explains an objection by its first service.
type scanNote struct {
	Name     string
	Services int
	Example  string
}

func newScanReport(input *scanInput, services []*tidemarkv1.ServiceSummary, prices savings.Prices, currency string) *scanReport {
	report := &scanReport{
		Source: input.name, Date: recommender.Date(time.Now()), Currency: currency, Warnings: input.warnings, All: &scanSum{Name: "all", prices: prices},
	}
	namespaces := map[string]*scanSum{}
	for _, service := range services {
		row := newScanRow(service, prices)
		name := row.Namespace
		if namespaces[name] == nil {
			namespaces[name] = &scanSum{Name: name, prices: prices}
		}
		namespaces[name].add(row)
		report.All.add(row)
		report.Rows = append(report.Rows, row)
	}
	slices.SortStableFunc(report.Rows, func(a, b *scanRow) int { return cmp.Or(b.AtRisk-a.AtRisk, cmp.Compare(b.change(), a.change())) })
	report.Namespaces = slices.SortedFunc(maps.Values(namespaces), func(a, b *scanSum) int {
		return cmp.Or(cmp.Compare(b.Worth(), a.Worth()), cmp.Compare(a.Name, b.Name))
	})
	report.addNotes()
	report.summarize()
	return report
}

func newScanRow(service *tidemarkv1.ServiceSummary, prices savings.Prices) *scanRow {
	r := service.GetRecommendation()
	row := &scanRow{ServiceSummary: service, Namespace: orDash(printable.Text(namespaceOf(r))), Risks: model.RisksOfSize(service)}
	row.scanSum = scanSum{
		Name: printable.Text(r.GetService()), Services: 1, AtRisk: min(len(row.Risks), 1),
		Totals: savings.TotalsOf(r), Estimated: savings.EstimatedTotals(r), prices: prices,
	}
	for _, why := range r.GetReasons() {
		isKnown := slices.ContainsFunc(row.Objections, func(other *tidemarkv1.Reason) bool { return other.GetCode() == why.GetCode() })
		if isObjection(why.GetCode()) && !slices.Contains(row.Risks, reason.Risk(why.GetCode())) && !isKnown {
			row.Objections = append(row.Objections, why)
		}
	}
	row.CPU, row.CPULimit = formatRequestAndLimit(r, size.CPU)
	row.Memory, row.MemoryLimit = formatRequestAndLimit(r, size.Memory)
	row.Replicas, _ = formatRequestAndLimit(r, size.Replicas)
	if mean := r.GetMeanReplicas(); mean > 0 && !strings.Contains(row.Replicas, "→") {
		row.Replicas = fmt.Sprintf("ø%.*f", min(max(1, 1-int(math.Floor(math.Log10(mean)))), 3), mean)
	}
	return row
}

// isObjection reports whether a reason says more than that the size follows the usage.
func isObjection(code string) bool {
	ordinary := []string{
		reason.NeedsMoreCPU, reason.NeedsLessCPU, reason.NeedsMoreMemory, reason.NeedsLessMemory, reason.NeedsMoreReplicas, reason.NeedsLessReplicas,
		reason.CPUUsed, reason.MemoryUsed, reason.FollowsLoad, reason.Asleep, reason.NoRequest,
	}
	return !slices.Contains(ordinary, code) && !reason.OnlyDelays(code)
}

// objectionName returns the code of a reason as words: "page cache".
func objectionName(why *tidemarkv1.Reason) string {
	return strings.ReplaceAll(strings.ToLower(why.GetCode()), "_", " ")
}

// formatRequestAndLimit returns two cells such as "4→2". A provisional amount has a tilde, and one that is withheld parentheses.
func formatRequestAndLimit(r *tidemarkv1.Recommendation, resource size.Resource) (request, limit string) {
	cell := func(from, to string) string {
		switch {
		case to == from || to == "-":
			return from
		case slices.Contains(r.GetWithheld(), model.ResourceKey(resource)):
			return from + "→(" + to + ")"
		default:
			return from + "→" + to
		}
	}
	current, recommended := savings.Sizes(r)
	_, estimate := savings.Estimate(r)
	has := report.FormatAmount(resource, current.Get(resource))
	if has == "-" && r.GetCurrentLimits() != nil && resource != size.Replicas {
		has = "none"
	}
	request = cell(has, report.FormatAmount(resource, recommended.Get(resource)))
	if estimate.Get(resource) != recommended.Get(resource) {
		request = has + "→~" + report.FormatAmount(resource, estimate.Get(resource))
	}
	return request, cell(report.FormatLimit(resource, r.GetCurrentLimits()), report.FormatLimit(resource, r.GetRecommendedLimits()))
}

// ObjectionNames returns the objections in a word or two each.
func (r *scanRow) ObjectionNames() (names []string) {
	for _, why := range r.Objections {
		names = append(names, objectionName(why))
	}
	return names
}

func (s *scanSum) add(row *scanRow) {
	s.Services, s.AtRisk = s.Services+1, s.AtRisk+row.AtRisk
	s.Totals, s.Estimated = s.Totals.Plus(row.Totals), s.Estimated.Plus(row.Estimated)
}

// change weighs what would be added and what would be taken alike.
func (s *scanSum) change() float64 { return s.prices.Weight(s.Estimated.Changed()) }

// Worth orders sums by what they would free, also without prices.
func (s *scanSum) Worth() float64 { return s.prices.Weight(s.Estimated.Freed()) }

// Cores returns the requests of all replicas, now and as estimated: "24.00→7.20".
func (s *scanSum) Cores() string { return s.format(savings.Amount.Cores) }

// GiB is like Cores, for memory.
func (s *scanSum) GiB() string { return s.format(savings.Amount.GiB) }

func (s *scanSum) format(amount func(savings.Amount) float64) string {
	estimate := amount(s.Estimated.Recommended)
	return formatTotal(amount(s.Totals.Current)) + "→" + mark(estimate, amount(s.Totals.Recommended)) + formatTotal(estimate)
}

// Money returns what the freed requests are worth in a month.
func (s *scanSum) Money() string {
	money := s.prices.Cost(s.Estimated.Freed())
	tilde := mark(money, s.prices.Cost(s.Totals.Freed()))
	if money < 0 {
		return tilde + "-" + formatTotal(-money)
	}
	return tilde + formatTotal(money)
}

// mark returns a tilde if provisional sizes make a figure differ from the one for the recommended sizes.
func mark(estimated, recommended float64) string {
	if estimated != recommended {
		return "~"
	}
	return ""
}

func (r *scanReport) addNotes() {
	for _, row := range r.Rows {
		for _, why := range row.Objections {
			i := slices.IndexFunc(r.Notes, func(note scanNote) bool { return note.Name == objectionName(why) })
			if i < 0 {
				i, r.Notes = len(r.Notes), append(r.Notes, scanNote{Name: objectionName(why), Example: row.Name + ": " + printable.Text(why.GetMessage())})
			}
			r.Notes[i].Services++
		}
	}
}

// summarize says what the recommendations free, and what the marks in the table mean.
func (r *scanReport) summarize() {
	var all []*tidemarkv1.Recommendation
	var toResize, withheld int
	hasMean := false
	for _, row := range r.Rows {
		all, hasMean = append(all, row.GetRecommendation()), hasMean || strings.HasPrefix(row.Replicas, "ø")
		if current, estimate := savings.Estimate(row.GetRecommendation()); current != estimate && row.AtRisk == 0 {
			toResize++
		}
		if strings.Contains(row.CPU+row.CPULimit+row.Memory+row.MemoryLimit+row.Replicas, "(") {
			withheld++
		}
	}
	say := func(format string, args ...any) { r.Summary = append(r.Summary, fmt.Sprintf(format, args...)) }
	sum, estimate := r.All.Totals, r.All.Estimated
	say("Services: %s in all, %s at risk, and %s more to resize.", phrase.Number(r.All.Services), phrase.Number(r.All.AtRisk), phrase.Number(toResize))
	say("All requests would go from %s to %s cores, and from %s to %s GiB.%s", formatTotal(sum.Current.Cores()), formatTotal(sum.Recommended.Cores()),
		formatTotal(sum.Current.GiB()), formatTotal(sum.Recommended.GiB()), r.describeMoney(sum.Freed()))
	if sum.Reserved != (savings.Amount{}) {
		say("%s", describeReserved(sum.Reserved.ToAPI()))
	}
	if estimate != sum {
		say("%s With them, requests would go to %s cores and %s GiB.%s", report.ProvisionalNote,
			formatTotal(estimate.Recommended.Cores()), formatTotal(estimate.Recommended.GiB()), r.describeMoney(estimate.Freed()))
	}
	if note := describeUnknownSettings(all); note != "" {
		say("%s", note)
	}
	if withheld > 0 {
		say("The policy or doubtful data forbid the sizes in parentheses, of %s of the services. The sums include them, and export leaves them out.", phrase.Number(withheld))
	}
	if slices.ContainsFunc(all, func(r *tidemarkv1.Recommendation) bool { return model.HasReason(r, reason.SizeUnknown) }) {
		say("Requests that are unknown count as 0, so the sums understate what the services have now.")
	}
	if hasMean {
		say("Replicas with ø come and go, so the sums count their mean of the last week.")
	}
}

// describeMoney does not speak of a saving, because the bill falls only when a node goes.
func (r *scanReport) describeMoney(freed savings.Amount) string {
	switch money := r.All.prices.Cost(freed); {
	case r.Currency == "":
		return ""
	case money >= 0:
		return fmt.Sprintf(" That frees requests worth %s %s a month.", formatTotal(money), r.Currency)
	default:
		return fmt.Sprintf(" That adds requests worth %s %s a month.", formatTotal(-money), r.Currency)
	}
}

// describeUnknownSettings says how much memory unknown settings keep, and what would free it. It returns "" if they keep none.
func describeUnknownSettings(all []*tidemarkv1.Recommendation) string {
	var (
		services []string
		kept     savings.Amount
	)
	for _, r := range all {
		if model.HasReason(r, reason.SettingUnknown) && r.GetProvisional() != nil {
			services, kept = append(services, r.GetService()), kept.Plus(savings.EstimatedTotals(r).Saved())
		}
	}
	if len(services) == 0 {
		return ""
	}
	return fmt.Sprintf("The memory setting of %s is unknown, which keeps up to %s GiB. State it with the annotation %s, or with "+
		"memory_setting in a policy: none, an amount such as 2Gi, or a share such as 50%%.", phrase.List(services, 3), formatTotal(kept.GiB()), labelname.MemorySetting)
}
