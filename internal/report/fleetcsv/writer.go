// Package fleetcsv writes services as CSV for spreadsheets. A service is one container of a workload, and its row has its current and
// recommended size.
package fleetcsv

import (
	"cmp"
	"encoding/csv"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// ContentType is the media type of what a Writer writes.
const ContentType = "text/csv; charset=utf-8"

// byteOrderMark tells Excel that the file is UTF-8.
const byteOrderMark = "\ufeff"

// Writer writes a row for each service. Errors are returned by Flush.
type Writer struct {
	csv        *csv.Writer
	currency   string
	pastPeriod time.Duration
}

// NewWriter begins a file with its headings. If currency is not empty, there is a column for the monthly savings. If pastPeriod is not 0,
// there are columns for what the recommendations would have saved in that period.
func NewWriter(out io.Writer, currency string, pastPeriod time.Duration) *Writer {
	w := &Writer{csv: csv.NewWriter(out), currency: currency, pastPeriod: pastPeriod}
	headings, _ := w.row(nil)
	headings[0] = byteOrderMark + headings[0]
	_ = w.csv.Write(headings)
	return w
}

// Write adds the row of a service.
func (w *Writer) Write(service *tidemarkv1.ServiceSummary) {
	_, cells := w.row(service)
	_ = w.csv.Write(cells)
}

// Flush writes what is buffered, and returns the first error of any write.
func (w *Writer) Flush() error {
	w.csv.Flush()
	return w.csv.Error()
}

// row returns the headings together with the cells, so that the two cannot get out of step. s may be nil if only the headings are needed.
func (w *Writer) row(s *tidemarkv1.ServiceSummary) (headings, cells []string) {
	add := func(heading, cell string) { headings, cells = append(headings, heading), append(cells, cell) }
	r := model.ForSavings(s.GetRecommendation()) // without the CPU that is only added for a surge of load
	freed := savings.TotalsOf(r).Freed()
	add("service", text(r.GetService()))
	add("tenant", text(savings.Tenant(r.GetService())))
	add("container", text(r.GetWorkload().GetContainer()))
	add("cpu_request_cores", amount(r.GetCurrent().GetCpuMillis(), 1000))
	add("cpu_peak_cores", amount(s.GetPeak().GetCpuMillis(), 1000))
	add("cpu_recommended_cores", amount(r.GetRecommended().GetCpuMillis(), 1000))
	add("memory_request_gib", amount(r.GetCurrent().GetMemoryBytes(), 1<<30))
	add("memory_peak_gib", amount(s.GetPeak().GetMemoryBytes(), 1<<30))
	add("memory_recommended_gib", amount(r.GetRecommended().GetMemoryBytes(), 1<<30))
	add("replicas", amount(r.GetCurrent().GetReplicas(), 1))
	add("replicas_recommended", amount(r.GetRecommended().GetReplicas(), 1))
	add("savings_cores", number(freed.Cores()))
	add("savings_gib", number(freed.GiB()))
	if w.currency != "" {
		add("savings_"+strings.ToLower(w.currency)+"_per_month", number(s.GetMonthlySavings()))
	}
	if past := s.GetPast(); w.pastPeriod > 0 {
		add("past_period_hours", number(w.pastPeriod.Hours()))
		add("past_saved_cores", number(past.GetSaved().GetCpuCores()))
		add("past_saved_gib", number(past.GetSaved().GetMemoryGib()))
		add("past_added_cores", number(past.GetAdded().GetCpuCores()))
		add("past_added_gib", number(past.GetAdded().GetMemoryGib()))
		add("past_changes", number(float64(past.GetChanges())))
		add("past_mean_delay_hours", number(past.GetDelay().AsDuration().Hours()/float64(max(1, past.GetChanges()))))
	}
	var codes, labels []string
	for _, why := range r.GetReasons() {
		// Leave out the reason that no agent is there to apply the size, so that the file is the same with and without one.
		if why.GetCode() != reason.NoAgent && !slices.Contains(codes, why.GetCode()) {
			codes = append(codes, why.GetCode())
		}
	}
	for name, value := range r.GetLabels() {
		labels = append(labels, name+"="+value)
	}
	slices.Sort(labels)
	add("state", r.GetSummary().GetState())
	add("attention", strings.TrimSuffix(strings.TrimPrefix(s.GetAttention().String(), "ATTENTION_"), "UNSPECIFIED"))
	add("reasons", text(strings.Join(codes, " ")))
	add("policy", text(r.GetPolicy()))
	add("labels", text(strings.Join(labels, ",")))
	// New columns go at the end, because scripts may select columns by their position.
	add("cpu_limit_cores", amount(r.GetCurrentLimits().GetCpuMillis(), 1000))
	add("cpu_limit_recommended_cores", amount(r.GetRecommendedLimits().GetCpuMillis(), 1000))
	add("memory_limit_gib", amount(r.GetCurrentLimits().GetMemoryBytes(), 1<<30))
	add("memory_limit_recommended_gib", amount(r.GetRecommendedLimits().GetMemoryBytes(), 1<<30))
	add("cpu_provisional_cores", amount(r.GetProvisional().GetCpuMillis(), 1000))
	add("memory_provisional_gib", amount(r.GetProvisional().GetMemoryBytes(), 1<<30))
	add("risks", strings.Join(model.RisksOfSize(s), ", "))
	add("mean_replicas", number(cmp.Or(r.GetMeanReplicas(), float64(r.GetCurrent().GetReplicas()))))
	return headings, cells
}

// amount leaves the cell empty for 0, which means unknown.
func amount[N int32 | int64](n N, unit float64) string {
	if n == 0 {
		return ""
	}
	return number(float64(n) / unit)
}

func number(value float64) string {
	rounded := math.Round(value*1e6) / 1e6
	if rounded == 0 {
		return "0" // not -0
	}
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}

const month = `jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|may|june?|july?|aug(ust)?|sep(t|tember)?|oct(ober)?|nov(ember)?|dec(ember)?`

var (
	// convertible matches what a spreadsheet may take for something other than text.
	convertible = regexp.MustCompile(`(?i)^(` +
		`[^\pL\pN_]` + // =A1, -1, @SUM, $5, #N/A, also after white space
		`|(true|false)\s*$` +
		`|((` + month + `)\PL*)?\pN(\PL|[etz]|[ap]m?|` + month + `)*$)`) // 007, 1e5, 3/4, 10:30am, dec-25
	// laterFormula matches where a formula would begin in a spreadsheet that splits cells at semicolons, as in much of Europe.
	laterFormula = regexp.MustCompile(`;([\s"]*[=+@-])`)
	// control matches what splits a cell or a row in some programs, and what a terminal obeys.
	control = regexp.MustCompile(`[\p{Cc}\x{2028}-\x{202e}\x{2066}-\x{2069}]`)
)

// text returns a cell that stays text in a spreadsheet. Quotes do not achieve that, but a leading apostrophe does.
func text(cell string) string {
	cell = laterFormula.ReplaceAllString(control.ReplaceAllString(cell, " "), ";'$1")
	if convertible.MatchString(cell) {
		return "'" + cell
	}
	return cell
}
