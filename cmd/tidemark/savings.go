package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	prommodel "github.com/prometheus/common/model"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// savingsCmd is `tidemark savings`, which prints one of two reports on services (containers of workloads):
//
//   - By default, it compares their present requests with their peak usage and their recommended sizes (savingsColumns).
//   - With --for, it looks at the past (pastColumns, printPast). FREED is how much more than recommended a service had on average, and
//     ADDED how much it lacked. SOONER is how long its changes were made after they had been recommended.
//
// Both reports are printed by print, except as CSV, which needs other calls to the server (printCSV).
type savingsCmd struct {
	filterFlags
	groupByFlag
	For    prommodel.Duration `placeholder:"DURATION" help:"Look back this far, from 1d to 90d, and show which requests would have been freed or added by applying every recommendation at once."`
	Limit  int32              `default:"20" help:"Maximum number of services to show. CSV has all of them unless this is given."`
	Output string             `short:"o" default:"table" enum:"table,wide,json,yaml,csv" help:"Output format: table, wide, json, yaml or csv."`
	clientFlags
}

// Run prints the services with the largest differences, and then the sums of all requests. If no filter is set, it also prints the estimate
// for each node pool.
func (c *savingsCmd) Run(ctx context.Context, command *kong.Context, stdout io.Writer, notes notes) error {
	if c.Limit < 0 {
		return fmt.Errorf("--limit %d is negative: write how many services to show", c.Limit)
	}
	if err := c.checkGroupBy(c.Output); err != nil {
		return err
	}
	if c.GroupBy != "" && c.For > 0 {
		return errors.New("--group-by cannot be combined with --for: leave one out")
	}
	request := &tidemarkv1.GetSavingsRequest{PageSize: c.Limit}
	columns := savingsColumns
	if c.For > 0 {
		if days := time.Duration(c.For).Hours() / 24; days < 1 || days > 90 {
			return fmt.Errorf("--for %s is out of range: write a duration from 1d to 90d", c.For)
		}
		request.Period = durationpb.New(time.Duration(c.For))
		columns = pastColumns
	}
	return c.withClient(ctx, func(client *tidemark.Client) error {
		if err := c.checkNumericNamespace(ctx, client); err != nil {
			return err
		}
		filter := c.reportFilter()
		if c.Output == "csv" {
			return c.printCSV(ctx, client, filter, c.csvLimit(command), stdout, notes)
		}
		request.Filter = filter
		// The costs of node pools are only shown for all services together. Services share nodes, so a subset of them has no cost of its
		// own.
		request.WithPools = proto.Equal(filter, &tidemarkv1.Filter{AllContainers: c.AllContainers})
		return c.print(ctx, client, request, newPrinter(stdout, outputFlags{c.Output}, columns, wideSavingsColumns), stdout)
	})
}

// print prints every format but CSV. As text, the report has these parts:
//
//  1. A paragraph with the main result (report.Lead).
//  2. The table of the services with the largest differences.
//  3. The breakdown, which sums all requests by namespace or by --group-by. With --for, the totals of the past take its place.
//  4. The estimated cost of each node pool (printBill).
//
// The breakdown comes from SearchServices, which is called only for that. Everything else comes from GetSavings.
func (c *savingsCmd) print(
	ctx context.Context, client *tidemark.Client, request *tidemarkv1.GetSavingsRequest, rows *printer[*tidemarkv1.ServiceSavings], stdout io.Writer,
) error {
	request.Filter.NodePools = true // A DaemonSet that is sized per node pool has a service for each pool.
	found, err := client.SearchServices(ctx, &tidemarkv1.SearchServicesRequest{Filter: request.GetFilter(), PageSize: 1, WithBreakdown: true, GroupBy: c.GroupBy})
	if err != nil {
		return err
	}
	if rows.isEncoded() && c.GroupBy != "" {
		return printEncoded(stdout, c.Output, found.GetBreakdown())
	}
	response, err := client.GetSavings(ctx, request)
	if err != nil {
		return err
	}
	if rows.isEncoded() {
		return printEncoded(stdout, c.Output, response)
	}
	if response.GetTotal().GetServices() == 0 {
		printLine(stdout, "%s", c.noMatch())
		return nil
	}
	fmt.Fprintln(stdout, report.FormatParagraphs([]string{report.Lead(found.GetBreakdown(), response.GetPools())}, report.Columns))
	if err := rows.printAll(response.GetServices()); err != nil {
		return err
	}
	out := bufio.NewWriter(stdout)
	if more := int(response.GetTotal().GetServices()) - len(response.GetServices()); more > 0 {
		fmt.Fprintf(out, "and %s more\n", phrase.Number(more))
	}
	// A provisional size is an estimate that is not applied, such as for a service that is too new to be scaled down.
	if response.GetTotal().GetProvisional() != nil && c.For == 0 {
		fmt.Fprint(out, report.FormatParagraphs([]string{report.UnfreedProvisionalNote}, report.Columns))
	}
	fmt.Fprintln(out)
	if c.For > 0 {
		printPast(out, response)
	} else {
		fmt.Fprint(out, report.Breakdown{Breakdown: found.GetBreakdown(), GroupBy: c.GroupBy}.Format(report.Columns, "run tidemark explain"))
	}
	printBill(out, response.GetPools())
	return out.Flush()
}

// groupByFlag chooses the groups of a report.
type groupByFlag struct {
	GroupBy string `placeholder:"LABEL" help:"Sum the requests by the values of a label, such as team, in place of namespaces. With -o json, only the sums are printed."`
}

func (f *groupByFlag) checkGroupBy(output string) error {
	const longestLabel = 317 // in Kubernetes, with its prefix
	switch {
	case len(f.GroupBy) > longestLabel, strings.ContainsAny(f.GroupBy, "=,"):
		return fmt.Errorf("--group-by: %.80q is not the name of a label: write one such as team", f.GroupBy)
	case f.GroupBy != "" && output == "csv":
		return errors.New("--group-by cannot be combined with -o csv, which has the labels of each service: leave one out, or choose json")
	default:
		return nil
	}
}

// checkNumericNamespace fails for "-n 5" unless there is such a namespace. People also know -n as a number of rows, as in head, and an
// empty report would tell them that nothing can be saved.
func (c *savingsCmd) checkNumericNamespace(ctx context.Context, client *tidemark.Client) error {
	if c.Namespace == "" || strings.Trim(c.Namespace, "0123456789") != "" {
		return nil
	}
	page, err := client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{
		Filter: &tidemarkv1.Filter{Services: []string{c.Namespace + "/*"}}, PageSize: 1,
	})
	if err == nil && len(page.GetRecommendations()) == 0 {
		return fmt.Errorf("-n is short for --namespace, and the namespace %s has no services: for a number of rows, write --limit %[1]s", c.Namespace)
	}
	return err
}

// printBill prints the estimate for each node pool, and what has really happened to the nodes. The pools may be nil.
func printBill(stdout io.Writer, pools *tidemarkv1.ListPoolsResponse) {
	for _, part := range []string{
		report.FormatPools(pools, report.Columns),
		report.FormatParagraphs(pools.GetTrends(), report.Columns),
		report.FormatParagraphs(pools.GetNotes(), report.Columns),
	} {
		if part != "" {
			fmt.Fprint(stdout, "\n", part)
		}
	}
}

// csvLimit returns the maximum number of rows in CSV. The default of --limit does not apply there, but only a value that the user has
// given.
func (c *savingsCmd) csvLimit(command *kong.Context) int {
	given := slices.ContainsFunc(command.Path, func(p *kong.Path) bool { return p.Flag != nil && p.Flag.Name == "limit" })
	if c.Limit > 0 && (given || os.Getenv("TIDEMARK_LIMIT") != "") {
		return int(c.Limit)
	}
	return math.MaxInt
}

// printCSV prints the same services as the table, in the same order. GetSavings returns only one page, so printCSV reads all pages of a
// search, and sorts the services itself.
//
// The server averages past savings over the time that a page covers, which is shorter for a page of only new services. To make the rows
// comparable, printCSV converts all averages to the longest time of any page. If that is 8 days, 4 cores on a page that covers 2 days
// become 1 core.
func (c *savingsCmd) printCSV(
	ctx context.Context, client tidemarkv1.FleetServiceClient, filter *tidemarkv1.Filter, limit int, stdout io.Writer, notes notes,
) error {
	type row struct {
		savings.Sized // the current and the recommended size, by which savings.Largest sorts
		service       *tidemarkv1.ServiceSummary
		covered       time.Duration // the time over which the past savings on the row's page are averaged
	}
	var (
		rows     []row
		currency string
		covered  time.Duration // the longest such time of all pages; at least 1, as it is a divisor
	)
	// Without --for, the period is the 8 days of usage on which recommendations are based.
	request := &tidemarkv1.SearchServicesRequest{Filter: filter, Period: durationpb.New(cmp.Or(time.Duration(c.For), recommender.Window))}
	for page, err := range fleetcsv.Pages(ctx, client, request) {
		if err != nil {
			return err
		}
		currency, covered = page.GetCurrency(), max(covered, page.GetPastPeriod().AsDuration(), 1)
		for _, service := range page.GetServices() {
			rows = append(rows, row{service.GetRecommendation(), service, page.GetPastPeriod().AsDuration()})
		}
	}
	if len(rows) == 0 {
		notes.printf("%s", c.noMatch())
	} else if len(rows) > limit {
		notes.printf("--limit leaves out %s of %s services.", phrase.Number(len(rows)-limit), phrase.Number(len(rows)))
	}
	writer := fleetcsv.NewWriter(stdout, currency, min(covered, time.Duration(c.For)))
	for _, r := range savings.Largest(rows, limit) {
		// Convert the averages to the longest time.
		if past := r.service.GetPast(); past != nil {
			share := float64(r.covered) / float64(covered)
			past.Saved, past.Added = scaleResources(past.GetSaved(), share), scaleResources(past.GetAdded(), share)
		}
		writer.Write(r.service)
	}
	return writer.Flush()
}

func scaleResources(r *tidemarkv1.Resources, factor float64) *tidemarkv1.Resources {
	return &tidemarkv1.Resources{CpuCores: factor * r.GetCpuCores(), MemoryGib: factor * r.GetMemoryGib()}
}

var savingsColumns = []column[*tidemarkv1.ServiceSavings]{
	{"SERVICE", (*tidemarkv1.ServiceSavings).GetService},
	{"CPU", savingsChange(size.CPU)},
	{"PEAK CPU", savingsPeak(size.CPU)},
	{"MEMORY", savingsChange(size.Memory)},
	{"PEAK MEMORY", savingsPeak(size.Memory)},
	{"REPLICAS", savingsChange(size.Replicas)},
	{"TOTAL CHANGE", func(s *tidemarkv1.ServiceSavings) string { return formatTotalChange(s) }},
}

var wideSavingsColumns = []column[*tidemarkv1.ServiceSavings]{
	{"LIMITS", func(s *tidemarkv1.ServiceSavings) string {
		return formatLimitChanges(s.GetCurrentLimits(), s.GetRecommendedLimits())
	}},
	{"STATE", func(s *tidemarkv1.ServiceSavings) string { return orDash(s.GetShownState()) }},
	{"POLICY", func(s *tidemarkv1.ServiceSavings) string { return orDash(s.GetPolicy()) }},
}

var pastColumns = []column[*tidemarkv1.ServiceSavings]{
	{"SERVICE", (*tidemarkv1.ServiceSavings).GetService},
	{"FREED", func(s *tidemarkv1.ServiceSavings) string { return formatResources(s.GetPast().GetSaved()) }},
	{"ADDED", func(s *tidemarkv1.ServiceSavings) string { return formatResources(s.GetPast().GetAdded()) }},
	{"SOONER", func(s *tidemarkv1.ServiceSavings) string { return sooner(s.GetPast()) }},
}

// savingsChange shows what a service has of a resource, and what it should have if that differs: "4→2".
func savingsChange(resource size.Resource) func(*tidemarkv1.ServiceSavings) string {
	return func(s *tidemarkv1.ServiceSavings) string { return formatEstimate(s, resource) }
}

func savingsPeak(resource size.Resource) func(*tidemarkv1.ServiceSavings) string {
	return func(s *tidemarkv1.ServiceSavings) string {
		return report.FormatAmount(resource, model.SizeFromAPI(s.GetPeak()).Get(resource))
	}
}

func formatResources(r *tidemarkv1.Resources) string {
	if r.GetCpuCores() == 0 && r.GetMemoryGib() == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f cores, %.1f GiB", r.GetCpuCores(), r.GetMemoryGib())
}

// sooner formats the average time from the recommendation of a change until it was made.
func sooner(past *tidemarkv1.PastSavings) string {
	if past.GetChanges() == 0 {
		return "-"
	}
	// Delay is the sum over all changes, which may not fit in a time.Duration. So it is divided while it is still in seconds.
	average := time.Duration(past.GetDelay().GetSeconds()/int64(past.GetChanges())) * time.Second
	return prommodel.Duration(average.Round(time.Minute)).String()
}

func printPast(stdout io.Writer, response *tidemarkv1.GetSavingsResponse) {
	period := "In less than a minute of history"
	if length := response.GetPastPeriod().AsDuration(); length >= time.Minute {
		period = "Over the last " + prommodel.Duration(length.Round(time.Minute)).String()
	}
	past := response.GetTotal().GetPast()
	fmt.Fprintf(stdout, "%s, services had on average %.1f cores and %.1f GiB more than recommended, and lacked %.1f cores and %.1f GiB.\n",
		period, past.GetSaved().GetCpuCores(), past.GetSaved().GetMemoryGib(), past.GetAdded().GetCpuCores(), past.GetAdded().GetMemoryGib())
	if past.GetChanges() > 0 {
		fmt.Fprintf(stdout, "Changes made: %s, on average %s after they had been recommended.\n", phrase.Number(int64(past.GetChanges())), sooner(past))
	}
}
