package scan

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file decides what the report of a scan says: a row for each service (one container of a workload), advice, notes and a summary.
// table.go and page.go print it.
//
// A row can have three kinds of remarks:
//   - A risk says that the service has had a shortage such as an OOM kill, lacks a request, or uses more memory than it requests.
//   - An objection is a reason that keeps the service from the size that its usage alone calls for, such as its page cache. The notes below
//     the table count the services with each objection.
//   - Advice is what the owner could change to free more, such as a smaller heap.
//
// Two kinds of new size are marked in the table. A provisional size is an estimate for a service that cannot be scaled down yet. A withheld
// size should not be applied, because the policy forbids it or the data are in doubt.

const policyNote = "To try a setting of the policy, write it under `defaults:` in a YAML file, and scan with `--policy FILE`."

// Report is what the table and the page show. Its fields are exported for the template.
type Report struct {
	Source, Date string
	Lead         string // the sentence that it begins with
	Currency     string // empty without prices
	Warnings     []string
	Rows         []*serviceRow // those at risk first, and then by the size of their change
	AtRisk       int           // how many services are at risk
	Breakdown    report.Breakdown
	Advice       []adviceRow // the most valuable first
	Notes        []objectionNote
	Summary      []string
	Bill         Pools

	prices savings.Prices
	tables historyReader
}

// serviceRow is a service with its best estimate.
type serviceRow struct {
	*tidemarkv1.ServiceSummary
	Name, Group           string
	Risks                 []string
	Objections            []*tidemarkv1.Reason // what keeps it from the size that its usage asks for, or makes that doubtful
	CPU, Memory, Replicas cell
	CPULimit, MemoryLimit cell
	UsedCPU, UsedMemory   string
	Freed                 savings.Amount
	Money                 string // what Freed is worth in a month

	change    float64 // the price of the change, for sorting; a raise counts as much as a scale-down
	showsMean bool    // Replicas has the mean of the last week
}

// adviceRow is one piece of advice for a service.
type adviceRow struct {
	Service, Sentence string
	Row               int // the index of the service in Report.Rows
	Freed             savings.Amount
	Money             string // for a month
}

// objectionNote counts the services with one kind of objection, and quotes the message of the first as an example.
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
	r := &Report{
		Source: result.input.name, Date: recommender.Date(time.Now()), Currency: result.Currency, Warnings: result.input.warnings,
		Lead: report.Lead(result.Breakdown, bill.ListPoolsResponse), Bill: bill, prices: result.query.Prices, tables: result.input.tables,
		Breakdown: report.Breakdown{Breakdown: result.Breakdown, GroupBy: result.query.GroupBy, PolicyNote: policyNote},
	}
	groupOf := savings.Grouping(result.query.GroupBy)
	for _, service := range result.Services {
		row, sized := newServiceRow(service, r.prices), service.GetRecommendation()
		row.Group = printable.Text(report.GroupName(groupOf(report.Namespace(sized), labels.Set(sized.GetLabels()).Lookup)))
		r.Rows, r.AtRisk = append(r.Rows, row), r.AtRisk+row.atRisk()
	}
	slices.SortStableFunc(r.Rows, func(a, b *serviceRow) int { return cmp.Or(b.atRisk()-a.atRisk(), cmp.Compare(b.change, a.change)) })
	r.addAdvice()
	r.addNotes()
	r.summarize()
	return r
}

func newServiceRow(service *tidemarkv1.ServiceSummary, prices savings.Prices) *serviceRow {
	r, used := service.GetRecommendation(), model.SizeFromAPI(service.GetUsed())
	row := &serviceRow{
		ServiceSummary: service, Name: printable.Text(r.GetService()), Risks: model.RisksOfSize(service),
		UsedCPU: report.FormatAmount(size.CPU, used.CPUMillis), UsedMemory: report.FormatAmount(size.Memory, used.MemoryBytes),
		Freed: savings.TotalsOf(r).Freed(), change: prices.Weight(savings.EstimatedTotals(r).Changed()),
	}
	row.Money = savings.FormatTotal(prices.Cost(row.Freed))
	for _, why := range r.GetReasons() {
		isKnown := slices.ContainsFunc(row.Objections, func(other *tidemarkv1.Reason) bool { return other.GetCode() == why.GetCode() })
		// List each code once, and not if it is already listed as a risk.
		if isObjection(why.GetCode()) && !slices.Contains(row.Risks, reason.Risk(why.GetCode())) && !isKnown {
			row.Objections = append(row.Objections, why)
		}
	}
	row.CPU, row.CPULimit = requestCell(r, size.CPU), limitCell(r, size.CPU)
	row.Memory, row.MemoryLimit = requestCell(r, size.Memory), limitCell(r, size.Memory)
	row.Replicas = requestCell(r, size.Replicas)
	if mean := r.GetMeanReplicas(); mean > 0 && !row.Replicas.changes() {
		// A job may run a small fraction of the time. Show two significant digits of a mean below 1, with at most three decimals.
		decimals := min(max(1, 1-int(math.Floor(math.Log10(mean)))), 3)
		row.Replicas, row.showsMean = cell{from: fmt.Sprintf("ø%.*f", decimals, mean)}, true
	}
	return row
}

// isObjection reports whether a reason is worth a note. It is not if it only says that the size follows the usage, or when a change may be
// made.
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

// atRisk returns 1 if the service is at risk, and otherwise 0.
func (r *serviceRow) atRisk() int { return min(len(r.Risks), 1) }

func (r *Report) addAdvice() {
	prices := r.prices
	for i, row := range r.Rows {
		for _, advice := range row.GetRecommendation().GetAdvice() {
			freed := savings.FreedBy(advice)
			r.Advice = append(r.Advice, adviceRow{row.Name, printable.Text(advice.GetSentence()), i, freed, savings.FormatTotal(prices.Cost(freed))})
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

// summarize counts the services, and says what the marks in the table mean.
func (r *Report) summarize() {
	var toResize, withheld int
	var hasMean, hasProvisional, hasUnknown, lacksRequest bool
	for _, row := range r.Rows {
		sized := row.GetRecommendation()
		if current, estimate := savings.Estimate(sized); current != estimate && len(row.Risks) == 0 {
			toResize++
		}
		if len(sized.GetWithheld()) > 0 {
			withheld++
		}
		hasMean, hasUnknown = hasMean || row.showsMean, hasUnknown || model.HasReason(sized, reason.SizeUnknown)
		lacksRequest = lacksRequest || model.HasReason(sized, reason.NoRequest)
		// The two totals differ if the service has a provisional size.
		hasProvisional = hasProvisional || savings.EstimatedTotals(sized) != savings.TotalsOf(sized)
	}
	say := func(format string, args ...any) { r.Summary = append(r.Summary, fmt.Sprintf(format, args...)) }
	say("Services: %s in all, %s at risk, and %s more to resize.", phrase.Number(len(r.Rows)), phrase.Number(r.AtRisk), phrase.Number(toResize))
	if hasProvisional {
		say("%s", report.UnfreedProvisionalNote)
	}
	if withheld > 0 {
		say("The policy or doubtful data forbid the sizes in parentheses, of %s of the services. Export leaves them out, and the sums count only their raises.",
			phrase.Number(withheld))
	}
	if lacksRequest {
		say("A container without a request gets one only if you add it, or if its policy has set_missing_requests: true.")
	}
	if hasUnknown {
		say("Requests that are unknown count as 0, so the sums understate what the services have now.")
	}
	if hasMean {
		say("Replicas with ø come and go, so the sums count their mean of the last week.")
	}
}
