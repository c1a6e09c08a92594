package scan

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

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

// Report is what the table and the page show. Its fields are exported for the template.
type Report struct {
	Source, Date string
	Currency     string // empty without prices
	Warnings     []string
	Rows         []*serviceRow // those at risk first, and then by the size of their change
	Namespaces   []*serviceSum
	All          *serviceSum
	Advice       []adviceRow // the most valuable first
	Notes        []objectionNote
	Summary      []string
	Bill         Pools
}

// serviceRow is a service with its best estimate.
type serviceRow struct {
	*tidemarkv1.ServiceSummary
	serviceSum
	Namespace             string
	Risks                 []string
	Objections            []*tidemarkv1.Reason // what keeps it from the size that its usage asks for, or makes that doubtful
	CPU, Memory, Replicas cell
	CPULimit, MemoryLimit cell
	showsMean             bool // Replicas has the mean of the last week
}

// serviceSum adds up services. Estimated has the provisional sizes in place of the recommended ones.
type serviceSum struct {
	Name              string
	Services, AtRisk  int
	Totals, Estimated savings.Totals
	prices            savings.Prices
}

// adviceRow is one piece of advice for a service.
type adviceRow struct {
	Service, Sentence string
	Row               int // of the service
	Freed             savings.Amount
	Money             string // for a month
}

// objectionNote explains an objection by its first service.
type objectionNote struct {
	Name     string
	Services int
	Example  string
}

// Report returns the report on the services, with the estimate of the bill.
func (r *Result) Report(ctx context.Context) *Report {
	bill, err := r.Pools(ctx)
	if err != nil { // The sizes may have taken minutes, and are of use without the nodes.
		bill = Pools{&tidemarkv1.ListPoolsResponse{Notes: []string{fmt.Sprintf("There is no estimate of the bill: %s.", err)}}}
	}
	return newReport(r, bill)
}

func newReport(result *Result, bill Pools) *Report {
	prices := result.query.Prices
	r := &Report{
		Source: result.input.name, Date: recommender.Date(time.Now()), Currency: result.Currency, Warnings: result.input.warnings,
		All: &serviceSum{Name: "all", prices: prices}, Bill: bill,
	}
	namespaces := map[string]*serviceSum{}
	for _, service := range result.Services {
		row := newServiceRow(service, prices)
		name := row.Namespace
		if namespaces[name] == nil {
			namespaces[name] = &serviceSum{Name: name, prices: prices}
		}
		namespaces[name].add(row)
		r.All.add(row)
		r.Rows = append(r.Rows, row)
	}
	slices.SortStableFunc(r.Rows, func(a, b *serviceRow) int { return cmp.Or(b.AtRisk-a.AtRisk, cmp.Compare(b.change(), a.change())) })
	r.Namespaces = slices.SortedFunc(maps.Values(namespaces), func(a, b *serviceSum) int {
		return cmp.Or(cmp.Compare(b.Worth(), a.Worth()), cmp.Compare(a.Name, b.Name))
	})
	r.addAdvice()
	r.addNotes()
	r.summarize()
	return r
}

func newServiceRow(service *tidemarkv1.ServiceSummary, prices savings.Prices) *serviceRow {
	r := service.GetRecommendation()
	row := &serviceRow{ServiceSummary: service, Namespace: cmp.Or(printable.Text(report.Namespace(r)), "-"), Risks: model.RisksOfSize(service)}
	row.serviceSum = serviceSum{
		Name: printable.Text(r.GetService()), Services: 1, AtRisk: min(len(row.Risks), 1),
		Totals: savings.TotalsOf(r), Estimated: savings.EstimatedTotals(r), prices: prices,
	}
	for _, why := range r.GetReasons() {
		isKnown := slices.ContainsFunc(row.Objections, func(other *tidemarkv1.Reason) bool { return other.GetCode() == why.GetCode() })
		if isObjection(why.GetCode()) && !slices.Contains(row.Risks, reason.Risk(why.GetCode())) && !isKnown {
			row.Objections = append(row.Objections, why)
		}
	}
	row.CPU, row.CPULimit = requestCell(r, size.CPU), limitCell(r, size.CPU)
	row.Memory, row.MemoryLimit = requestCell(r, size.Memory), limitCell(r, size.Memory)
	row.Replicas = requestCell(r, size.Replicas)
	if mean := r.GetMeanReplicas(); mean > 0 && !row.Replicas.changes() {
		decimals := min(max(1, 1-int(math.Floor(math.Log10(mean)))), 3)
		row.Replicas, row.showsMean = cell{from: fmt.Sprintf("ø%.*f", decimals, mean)}, true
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

// ObjectionNames returns the objections in a word or two each.
func (r *serviceRow) ObjectionNames() (names []string) {
	for _, why := range r.Objections {
		names = append(names, objectionName(why))
	}
	return names
}

func (s *serviceSum) add(row *serviceRow) {
	s.Services, s.AtRisk = s.Services+1, s.AtRisk+row.AtRisk
	s.Totals, s.Estimated = s.Totals.Plus(row.Totals), s.Estimated.Plus(row.Estimated)
}

// change weighs what would be added and what would be taken alike.
func (s *serviceSum) change() float64 { return s.prices.Weight(s.Estimated.Changed()) }

// Worth orders sums by what they would free, also without prices.
func (s *serviceSum) Worth() float64 { return s.prices.Weight(s.Estimated.Freed()) }

// Cores returns the requests of all replicas, now and as estimated: "24.00→7.20".
func (s *serviceSum) Cores() string { return s.format(savings.Amount.Cores) }

// GiB is like Cores, for memory.
func (s *serviceSum) GiB() string { return s.format(savings.Amount.GiB) }

func (s *serviceSum) format(amount func(savings.Amount) float64) string {
	estimate := amount(s.Estimated.Recommended)
	return report.FormatTotal(amount(s.Totals.Current)) + "→" + mark(estimate, amount(s.Totals.Recommended)) + report.FormatTotal(estimate)
}

// Money returns what the freed requests are worth in a month.
func (s *serviceSum) Money() string {
	money := s.prices.Cost(s.Estimated.Freed())
	tilde := mark(money, s.prices.Cost(s.Totals.Freed()))
	if money < 0 {
		return tilde + "-" + report.FormatTotal(-money)
	}
	return tilde + report.FormatTotal(money)
}

// mark returns a tilde if provisional sizes make a figure differ from the one for the recommended sizes.
func mark(estimated, recommended float64) string {
	if estimated != recommended {
		return "~"
	}
	return ""
}

func (r *Report) addAdvice() {
	prices := r.All.prices
	for i, row := range r.Rows {
		for _, advice := range row.GetRecommendation().GetAdvice() {
			freed := savings.FreedBy(advice)
			r.Advice = append(r.Advice, adviceRow{row.Name, printable.Text(advice.GetSentence()), i, freed, report.FormatTotal(prices.Cost(freed))})
		}
	}
	slices.SortStableFunc(r.Advice, func(a, b adviceRow) int { return cmp.Compare(prices.Weight(b.Freed), prices.Weight(a.Freed)) })
}

func (r *Report) addNotes() {
	for _, row := range r.Rows {
		for _, why := range row.Objections {
			i := slices.IndexFunc(r.Notes, func(note objectionNote) bool { return note.Name == objectionName(why) })
			if i < 0 {
				i, r.Notes = len(r.Notes), append(r.Notes, objectionNote{Name: objectionName(why), Example: row.Name + ": " + printable.Text(why.GetMessage())})
			}
			r.Notes[i].Services++
		}
	}
}

// summarize says what the recommendations free, and what the marks in the table mean.
func (r *Report) summarize() {
	var all []*tidemarkv1.Recommendation
	var toResize, withheld int
	hasMean := false
	for _, row := range r.Rows {
		all, hasMean = append(all, row.GetRecommendation()), hasMean || row.showsMean
		if current, estimate := savings.Estimate(row.GetRecommendation()); current != estimate && row.AtRisk == 0 {
			toResize++
		}
		if len(row.GetRecommendation().GetWithheld()) > 0 {
			withheld++
		}
	}
	say := func(format string, args ...any) { r.Summary = append(r.Summary, fmt.Sprintf(format, args...)) }
	sum, estimate := r.All.Totals, r.All.Estimated
	say("Services: %s in all, %s at risk, and %s more to resize.", phrase.Number(r.All.Services), phrase.Number(r.All.AtRisk), phrase.Number(toResize))
	say("All requests would go from %s to %s cores, and from %s to %s GiB.%s", report.FormatTotal(sum.Current.Cores()), report.FormatTotal(sum.Recommended.Cores()),
		report.FormatTotal(sum.Current.GiB()), report.FormatTotal(sum.Recommended.GiB()), r.describeMoney(sum.Freed()))
	if sum.Reserved != (savings.Amount{}) {
		say("%s", report.DescribeReserved(sum.Reserved.ToAPI()))
	}
	if estimate != sum {
		say("%s With them, requests would go to %s cores and %s GiB.%s", report.ProvisionalNote,
			report.FormatTotal(estimate.Recommended.Cores()), report.FormatTotal(estimate.Recommended.GiB()), r.describeMoney(estimate.Freed()))
	}
	if len(r.Advice) > 0 {
		var freed savings.Amount
		for _, advice := range r.Advice {
			freed = freed.Plus(advice.Freed)
		}
		say("Following the advice would take another %s cores and %s GiB off that.%s", report.FormatTotal(freed.Cores()), report.FormatTotal(freed.GiB()), r.describeMoney(freed))
	}
	if note := report.DescribeUnknownSettings(all); note != "" {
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
func (r *Report) describeMoney(freed savings.Amount) string {
	switch money := r.All.prices.Cost(freed); {
	case r.Currency == "":
		return ""
	case money >= 0:
		return fmt.Sprintf(" That frees requests worth %s %s a month.", report.FormatTotal(money), r.Currency)
	default:
		return fmt.Sprintf(" That adds requests worth %s %s a month.", report.FormatTotal(-money), r.Currency)
	}
}
