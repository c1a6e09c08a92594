package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/policy"
	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

// scanCmd prints a report from the history in a Prometheus or in files.
type scanCmd struct {
	Services []string `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*', each with its sidecars. By default all services."`
	Selector string   `short:"l" env:"-" config:"-" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	Explain  bool     `env:"-" config:"-" help:"Show how each size was computed, in place of the report."`
	Pools    bool     `env:"-" config:"-" help:"Show only the node pools. With -o json, they take the place of the services."`
	scanFlags
	MinChange percent `placeholder:"PERCENT" help:"Only services whose CPU, memory or replicas should change by at least this much, such as 20%."`
	Output    string  `short:"o" default:"table" enum:"table,wide,json,csv,html" help:"Output format: table, wide (with peaks), html (one page with charts), json or csv."`

	Usage []string `type:"existingfile" env:"-" config:"-" placeholder:"FILE" group:"Files" help:"CSV file with recorded usage to read in place of Prometheus, as for backtest."`
	Sizes []string `name:"services" type:"existingfile" env:"-" config:"-" placeholder:"FILE" group:"Files" help:"CSV file with the requests of the recorded services, as for backtest."`

	CPUPrice    float64 `name:"cpu-price" group:"Prices" placeholder:"AMOUNT" help:"Price of one core for a month. Nodes have OpenCost's prices, if Prometheus has those."`
	MemoryPrice float64 `group:"Prices" placeholder:"AMOUNT" help:"Price of one GiB of memory for a month."`
	Currency    string  `default:"USD" group:"Prices" placeholder:"CODE" help:"Currency of the prices."`
}

// Help implements kong.HelpProvider.
func (*scanCmd) Help() string {
	return `It reads 8 days of usage and 90 days of OOM kills, sizes every container as the server would, and prints those at risk first.
Then it estimates what each node pool would cost with those sizes.
Without --prometheus-url, it finds the Prometheus of the cluster in your kubeconfig. It opens no port, changes nothing and keeps no
data. The first run downloads the embedded ClickHouse. For patches, see the command export.`
}

// Run scans, and prints the services in the order of their priority.
func (c *scanCmd) Run(ctx context.Context, command *kong.Context, stdout io.Writer, notes notes) error {
	if err := c.check(command); err != nil {
		return err
	}
	input, err := c.input(ctx, notes)
	if err != nil {
		return err
	}
	config := server.Config{Policy: c.Policy, CPUPrice: c.CPUPrice, MemoryPrice: c.MemoryPrice, Currency: c.Currency}
	return input.scan(ctx, config, notes, func(client *tidemark.Client) error {
		services, currency, err := c.search(ctx, client)
		if err != nil {
			return err
		}
		if c.Explain {
			return c.explain(ctx, client, services, stdout)
		}
		if c.Pools {
			return c.printOnlyPools(ctx, input, services, stdout)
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
		}
		report := newScanReport(input, services, savings.Prices{Core: c.CPUPrice, GiB: c.MemoryPrice}, currency)
		report.Bill, err = c.estimatePools(ctx, input, services)
		if err != nil { // The sizes may have taken minutes, and are of use without the nodes.
			report.Bill.Notes = []string{fmt.Sprintf("There is no estimate of the bill: %s.", err)}
		}
		if c.Output == "html" {
			return report.printPage(ctx, stdout, client)
		}
		return report.print(stdout, c.layout())
	})
}

func (c *scanCmd) layout() layout {
	if c.Output == "wide" {
		return wideLayout
	}
	return narrowLayout
}

// check finds mistakes before the scan, which may take minutes.
func (c *scanCmd) check(command *kong.Context) error {
	if _, err := labels.Parse(c.Selector); err != nil {
		return fmt.Errorf("--selector: %w", err)
	}
	given := slices.DeleteFunc([]string{"prometheus-url", "prometheus-service", "usage"}, func(flag string) bool { return !isTyped(command, flag) })
	switch {
	case len(given) > 1:
		return fmt.Errorf("--%s cannot be combined with --%s: a scan reads only one of them", given[0], given[1])
	case len(c.Sizes) > 0 && len(c.Usage) == 0:
		return errors.New("--services is a file that goes with --usage: to choose services, name them without a flag")
	case c.Explain && (c.Output == "csv" || c.Output == "html"):
		return fmt.Errorf("--explain cannot be combined with -o %s: leave one out, or choose json", c.Output)
	case c.Pools && (c.Output == "csv" || c.Output == "html"):
		return fmt.Errorf("--pools cannot be combined with -o %s: leave one out, or choose json", c.Output)
	case c.Pools && c.Explain:
		return errors.New("--pools cannot be combined with --explain: leave one out")
	case c.Pools && len(c.Usage) > 0:
		return errors.New("--pools cannot be combined with --usage: only Prometheus has the nodes")
	}
	return c.chooseCluster(command)
}

func (c *scanCmd) input(ctx context.Context, notes notes) (*scanInput, error) {
	if len(c.Usage) > 0 {
		return c.fileInput(ctx)
	}
	policies, err := policy.Load(c.Policy, "")
	if err != nil {
		return nil, err
	}
	if len(c.Namespace) == 0 && c.ServiceName == defaultServiceName {
		c.Namespace = namespacesOf(c.Services)
	}
	return c.prometheusInput(ctx, c.Selector != "" || len(policies.LabelNames()) > 0, notes)
}

// namespacesOf returns the namespaces that hold all services of the patterns, or nil if that may be any. Reading only those is cheaper.
func namespacesOf(patterns []string) (namespaces []string) {
	for _, pattern := range patterns {
		namespace, _, ok := strings.Cut(pattern, "/")
		if !ok || len(validation.IsDNS1123Label(namespace)) > 0 {
			return nil
		}
		namespaces = append(namespaces, namespace)
	}
	return namespaces
}

// search returns the selected services, without their temporary CPU.
func (c *scanCmd) search(ctx context.Context, client *tidemark.Client) (services []*tidemarkv1.ServiceSummary, currency string, err error) {
	filter := &tidemarkv1.Filter{Services: c.Services, LabelSelector: c.Selector, AllContainers: true, MinRecommendedChangePercent: float64(c.MinChange)}
	for page, err := range fleetcsv.Pages(ctx, client, &tidemarkv1.SearchServicesRequest{Order: tidemarkv1.ServiceOrder_SERVICE_ORDER_PRIORITY, Filter: filter}) {
		if err != nil {
			return nil, "", err
		}
		for _, service := range page.GetServices() {
			if service.Recommendation = model.ForSavings(service.GetRecommendation()); c.isInNamespace(service.GetRecommendation()) {
				services = append(services, service)
			}
		}
		currency = page.GetCurrency()
	}
	if len(services) == 0 && c.MinChange == 0 && (len(c.Services) > 0 || c.Selector != "") {
		return nil, "", errors.New("no services match: their names are NAMESPACE/WORKLOAD by default, and a scan without arguments lists them")
	}
	return services, currency, nil
}

func (c *scanCmd) explain(ctx context.Context, client *tidemark.Client, services []*tidemarkv1.ServiceSummary, stdout io.Writer) error {
	for _, service := range services {
		response, err := client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: service.GetRecommendation().GetService(), Preview: true})
		if err != nil {
			return err
		}
		if c.Output == "json" {
			err = printEncoded(stdout, c.Output, response)
		} else {
			err = printExplanation(stdout, response)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
