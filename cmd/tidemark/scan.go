package main

import (
	"context"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/labelname"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

// scanCmd prints a report from the history in a Prometheus.
type scanCmd struct {
	scanFlags
	MinChange percent `placeholder:"PERCENT" help:"Only services whose CPU, memory or replicas should change by at least this much, such as 20%."`
	Output    string  `short:"o" default:"table" enum:"table,json,csv,html" help:"Output format: table, html (one page), or json or csv with all services."`

	CPUPrice    float64 `name:"cpu-price" group:"Prices" placeholder:"AMOUNT" help:"Price of one core for a month, to show savings."`
	MemoryPrice float64 `group:"Prices" placeholder:"AMOUNT" help:"Price of one GiB of memory for a month."`
	Currency    string  `default:"USD" group:"Prices" placeholder:"CODE" help:"Currency of the prices."`
}

// Help implements kong.HelpProvider.
func (*scanCmd) Help() string {
	return `It reads 8 days of history, sizes every container as the server would, and prints those at risk first. It opens no port,
changes nothing and keeps no data. The first run downloads the embedded ClickHouse. For patches, see the command export.`
}

// Run scans, and prints the services in the order of their priority.
func (c *scanCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	var (
		services []*tidemarkv1.ServiceSummary
		currency string
	)
	request := &tidemarkv1.SearchServicesRequest{
		Order: tidemarkv1.ServiceOrder_SERVICE_ORDER_PRIORITY, Filter: &tidemarkv1.Filter{MinRecommendedChangePercent: float64(c.MinChange)},
	}
	err := c.scan(ctx, server.Config{CPUPrice: c.CPUPrice, MemoryPrice: c.MemoryPrice, Currency: c.Currency}, notes, func(client *tidemark.Client) error {
		for page, err := range fleetcsv.Pages(ctx, client, request) {
			if err != nil {
				return err
			}
			services, currency = append(services, page.GetServices()...), page.GetCurrency()
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, service := range services {
		service.Recommendation = model.ForSavings(service.GetRecommendation())
	}
	switch c.Output {
	case "json":
		for _, service := range services {
			if err := printEncoded(stdout, c.Output, service); err != nil {
				return err
			}
		}
		return nil
	case "csv":
		writer := fleetcsv.NewWriter(stdout, currency, 0)
		for _, service := range services {
			writer.Write(service)
		}
		return writer.Flush()
	case "html":
		return newScanReport(publicURL(c.URL), services, currency).printPage(stdout)
	default:
		return newScanReport(publicURL(c.URL), services, currency).print(stdout)
	}
}

//go:embed scan.html
var scanPage string

// scanReport is what the table and the page show. Its fields are exported for the template.
type scanReport struct {
	Source, Date string
	Titles       []string
	Rows         []scanRow
	Summary      []string
}

type scanRow struct {
	Service, Risk string
	Cells         []string
	Reasons       []string
}

// newScanReport has a row for each service that is at risk or should change. Those at risk come first.
func newScanReport(source string, services []*tidemarkv1.ServiceSummary, currency string) *scanReport {
	report := &scanReport{Source: source, Date: recommender.Date(time.Now())}
	report.Titles = []string{"CPU", "PEAK CPU", "MEMORY", "PEAK MEMORY", "LIMITS", "REPLICAS", "TOTAL CHANGE"}
	var atRisk, others []scanRow
	for _, service := range services {
		r := service.GetRecommendation()
		row := scanRow{Service: printable(r.GetService()), Risk: risksOf(service), Cells: []string{
			formatEstimate(r, size.CPU), formatAmount(size.CPU, sizeOf(service.GetPeak()).CPUMillis),
			formatEstimate(r, size.Memory), formatAmount(size.Memory, sizeOf(service.GetPeak()).MemoryBytes),
			formatLimitChanges(r.GetCurrentLimits(), r.GetRecommendedLimits()), formatEstimate(r, size.Replicas), formatTotalChange(r),
		}}
		for _, why := range r.GetReasons() {
			row.Reasons = append(row.Reasons, printable(why.GetMessage()))
		}
		if current, estimate := savings.Estimate(r); row.Risk != "" {
			atRisk = append(atRisk, row)
		} else if current != estimate {
			others = append(others, row)
		}
	}
	report.Rows = append(atRisk, others...)
	report.Summary = append([]string{fmt.Sprintf("Services: %s in all, %s at risk, and %s more to resize.",
		grouped(len(services)), grouped(len(atRisk)), grouped(len(others)))}, summarize(services, currency)...)
	return report
}

// risksOf says how a service suffers. An OOM kill of the last 8 days counts also if its memory has been raised since.
func risksOf(service *tidemarkv1.ServiceSummary) string {
	risks := model.Risks(service.GetRecommendation())
	if service.GetOutOfMemoryTime() != nil && len(risks) == 0 {
		risks = []string{reason.Risk(reason.KilledForMemory)}
	}
	return strings.Join(risks, ", ")
}

// summarize says what the recommendations save, and why some services are left as they are.
func summarize(services []*tidemarkv1.ServiceSummary, currency string) (sentences []string) {
	var (
		requested, recommended savings.Amount
		money                  float64
		provisional, withheld  int
		unknown                int
		all                    []*tidemarkv1.Recommendation
	)
	for _, service := range services {
		r := service.GetRecommendation()
		all = append(all, r)
		current, better := savings.Sizes(r)
		requested, recommended = requested.Plus(savings.Total(current)), recommended.Plus(savings.Total(better))
		money += service.GetMonthlySavings()
		switch {
		case r.GetProvisional() != nil:
			provisional++
		case len(r.GetWithheld()) > 0:
			withheld++
		case slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool {
			return why.GetCode() == reason.MissingData || why.GetCode() == reason.NoData
		}):
			unknown++
		}
	}
	sentences = append(sentences, fmt.Sprintf("All requests would go from %s to %s cores, and from %s to %s GiB.",
		formatTotal(requested.Cores()), formatTotal(recommended.Cores()), formatTotal(requested.GiB()), formatTotal(recommended.GiB())))
	if currency != "" && money >= 0 {
		sentences = append(sentences, fmt.Sprintf("That saves %s %s a month.", formatTotal(money), currency))
	} else if currency != "" {
		sentences = append(sentences, fmt.Sprintf("That costs %s %s more a month.", formatTotal(-money), currency))
	}
	if provisional > 0 {
		sentences = append(sentences, provisionalNote+" They are not in these sums.")
	}
	if note := describeUnknownSettings(all); note != "" {
		sentences = append(sentences, note)
	}
	if withheld > 0 {
		sentences = append(sentences, fmt.Sprintf("The policy or doubtful data forbid a change of %s of them, which export leaves out.", grouped(withheld)))
	}
	if unknown > 0 {
		sentences = append(sentences, fmt.Sprintf("For %s of them, data are missing to scale down; -o json has the reasons.", grouped(unknown)))
	}
	return sentences
}

// describeUnknownSettings says how much memory unknown settings keep, and what would free it. It returns "" if they keep none.
func describeUnknownSettings(all []*tidemarkv1.Recommendation) string {
	var (
		services []string
		kept     savings.Amount
	)
	for _, r := range all {
		if model.HasReason(r, reason.SettingUnknown) && r.GetProvisional() != nil {
			services, kept = append(services, r.GetService()), kept.Plus(savings.Saved(savings.Estimate(r)))
		}
	}
	if len(services) == 0 {
		return ""
	}
	return fmt.Sprintf("The memory setting of %s is unknown, which keeps up to %s GiB. State it with the annotation %s, or with "+
		"memory_setting in a policy: none, an amount such as 2Gi, or a share such as 50%%.", nameSome(services), formatTotal(kept.GiB()), labelname.MemorySetting)
}

func (r *scanReport) print(out io.Writer) error {
	var rows table
	if len(r.Rows) > 0 {
		rows.add(append([]string{"SERVICE", "RISK"}, r.Titles...)...)
		for _, row := range r.Rows {
			rows.add(append([]string{row.Service, orDash(row.Risk)}, row.Cells...)...)
		}
		rows.add()
	}
	if err := rows.flush(out); err != nil {
		return err
	}
	_, err := fmt.Fprintln(out, strings.Join(r.Summary, "\n"))
	return err
}

func (r *scanReport) printPage(out io.Writer) error {
	return template.Must(template.New("").Parse(scanPage)).Execute(out, r)
}
