package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/alecthomas/kong"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/report/fleetcsv"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	"github.com/tidemark-project/tidemark/internal/scan"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

// scanCmd is `tidemark scan`, which prints a report without an installation. It reads the history in a Prometheus or in files once, and
// runs a temporary server inside this process to compute the recommendations. The report has a row for each service, which is one container
// of a workload.
type scanCmd struct {
	Services []string `arg:"" optional:"" name:"service" help:"Services or patterns such as 'prod/*', each with its sidecars. By default all services."`
	Selector string   `short:"l" env:"-" config:"-" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	Explain  bool     `env:"-" config:"-" help:"Show how each size was computed, in place of the report."`
	Pools    bool     `env:"-" config:"-" help:"Show only the node pools. With -o json, they take the place of the services."`
	groupByFlag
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
Then it says what is idle and not freed, and estimates what each node pool would cost with those sizes.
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
	query := scan.Query{
		Services: c.Services, Selector: c.Selector, Namespaces: c.Namespace, MinChangePercent: float64(c.MinChange), GroupBy: c.GroupBy,
		Prices: savings.Prices{Core: c.CPUPrice, GiB: c.MemoryPrice}, Currency: c.Currency,
	}
	return runScan(ctx, input, config, notes, func(client *tidemark.Client) error {
		result, err := input.Search(ctx, client, query)
		if err != nil {
			return err
		}
		return c.print(ctx, client, result, stdout)
	})
}

// runScan loads the input into a temporary server, calls use with a client of that server, and makes the error readable.
func runScan(ctx context.Context, input *scan.Input, config server.Config, notes notes, use func(*tidemark.Client) error) error {
	// These flags connect to nothing. They only give the temporary server a name in error messages.
	local := clientFlags{Server: "the scan"}
	return local.explain(ctx, input.Run(ctx, config, notes.stderr, use))
}

func (c *scanCmd) print(ctx context.Context, client *tidemark.Client, result *scan.Result, stdout io.Writer) error {
	switch {
	case c.Explain:
		return c.explain(ctx, client, result.Services, stdout)
	case c.Pools:
		pools, err := result.Pools(ctx)
		if err != nil {
			return err
		}
		if c.Output == "json" {
			return printEncoded(stdout, c.Output, pools.ListPoolsResponse)
		}
		return pools.Print(stdout, c.layout())
	case c.Output == "json" && c.GroupBy != "":
		return printEncoded(stdout, c.Output, result.Breakdown)
	case c.Output == "json":
		for _, service := range result.Services {
			if err := printEncoded(stdout, c.Output, service); err != nil {
				return err
			}
		}
		return nil
	case c.Output == "csv":
		writer := fleetcsv.NewWriter(stdout, result.Currency, 0)
		for _, service := range result.Services {
			writer.Write(service)
		}
		return writer.Flush()
	case c.Output == "html":
		return result.Report(ctx).PrintPage(ctx, stdout)
	default:
		return result.Report(ctx).PrintTable(stdout, c.layout())
	}
}

func (c *scanCmd) layout() scan.Layout {
	if c.Output == "wide" {
		return scan.Wide
	}
	return scan.Narrow
}

// check finds mistakes before the scan, which may take minutes.
func (c *scanCmd) check(command *kong.Context) error {
	if _, err := labels.Parse(c.Selector); err != nil {
		return fmt.Errorf("--selector: %w", err)
	}
	if err := c.checkGroupBy(c.Output); err != nil {
		return err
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
	case c.Pools && c.GroupBy != "":
		return errors.New("--pools cannot be combined with --group-by: groups share their nodes")
	case c.Pools && c.Explain:
		return errors.New("--pools cannot be combined with --explain: leave one out")
	case c.Pools && len(c.Usage) > 0:
		return errors.New("--pools cannot be combined with --usage: only Prometheus has the nodes")
	}
	return c.chooseCluster(command)
}

// input returns what the scan reads: the files of --usage, or else a Prometheus.
func (c *scanCmd) input(ctx context.Context, notes notes) (*scan.Input, error) {
	policies, err := policy.Load(c.Policy, "")
	if err != nil {
		return nil, err
	}
	if len(c.Usage) > 0 {
		return scan.FromFiles(c.Usage, c.Sizes, c.Namespace, policies)
	}
	// By default a service is named namespace/name. A pattern such as 'prod/*' then tells the namespace, and reading only that is cheaper.
	if len(c.Namespace) == 0 && c.ServiceName == defaultServiceName {
		c.Namespace = scan.NamespacesOf(c.Services)
	}
	needsLabels := c.Selector != "" || c.GroupBy != "" || len(policies.LabelNames()) > 0
	return c.prometheusInput(ctx, needsLabels, notes)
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

// scanFlags say which Prometheus a scan reads, and how it sizes.
type scanFlags struct {
	Namespace []string `short:"n" placeholder:"NAME" help:"Only these namespaces. By default all."`
	Policy    string   `type:"path" placeholder:"FILE" group:"Prometheus" help:"Policy file for a scan. By default the built-in policy."`
	prometheusFlags
	Service     string `name:"prometheus-service" env:"-" config:"-" placeholder:"NAMESPACE/NAME" group:"Prometheus" help:"Service to read through the Kubernetes API server. A port and a path may follow: NAMESPACE/NAME:9090/prefix."`
	Kubeconfig  string `type:"path" placeholder:"FILE" group:"Prometheus" help:"Kubeconfig file. By default the same as kubectl's, or the pod's service account."`
	Context     string `placeholder:"NAME" group:"Prometheus" help:"Context in the kubeconfig."`
	ClusterName string `placeholder:"NAME" group:"Prometheus" help:"Name of the cluster, for series without the label cluster."`
}

// chooseCluster handles a command line that names a cluster in which to find Prometheus. A --prometheus-url (f.URL) from the environment or
// a config file is then dropped, and one that is typed on the command line too is an error.
func (f *scanFlags) chooseCluster(command *kong.Context) error {
	for _, flag := range []string{"prometheus-service", "kubeconfig", "context"} {
		if isTyped(command, flag) && isTyped(command, "prometheus-url") {
			return fmt.Errorf("--prometheus-url cannot be combined with --%s: a scan reads only one Prometheus", flag)
		} else if isTyped(command, flag) {
			f.URL = nil
		}
	}
	return nil
}

// prometheusInput returns the input for a scan of Prometheus. Without a URL, it looks for a Prometheus in the cluster. With needsLabels,
// the scan warns if Prometheus has no labels of workloads.
func (f *scanFlags) prometheusInput(ctx context.Context, needsLabels bool, notes notes) (*scan.Input, error) {
	for _, namespace := range f.Namespace {
		if len(validation.IsDNS1123Label(namespace)) > 0 {
			return nil, fmt.Errorf("--namespace: %.80q is not the name of a namespace: write one such as prod, without wildcards", namespace)
		}
	}
	source, err := f.newSource(f.ClusterName, notes.stderr, scan.NewLogger(notes.stderr))
	if err != nil {
		return nil, err
	}
	policies, err := policy.Load(f.Policy, "")
	if err != nil {
		return nil, err
	}
	source.Namespaces, source.NeedsNoLabels = f.Namespace, !needsLabels
	// A policy can size a DaemonSet separately for each value of a node label. The reader of Prometheus normally asks the server for that
	// label, but here it gets the answer from the policy file.
	source.FindNodeLabels = func(_ context.Context, daemonSets []*tidemarkv1.Allocation) (map[string]string, error) {
		return evaluation.NodeLabels(policies, daemonSets), nil
	}
	if f.URL != nil {
		if source.API, err = prometheus.NewAPI(f.URL, f.HTTPConfig); err != nil {
			return nil, err
		}
		return scan.FromPrometheus(publicURL(f.URL), source), nil
	}
	if f.HTTPConfig != "" {
		return nil, errors.New("--prometheus-http-config needs --prometheus-url, as the API server takes its login from the kubeconfig")
	}
	config, err := loadKubeconfig(f.Kubeconfig, f.Context)
	if err != nil {
		return nil, fmt.Errorf("--prometheus-url is missing, and there is no cluster to look for Prometheus in: %w", err)
	}
	return scan.FromCluster(ctx, config, f.Service, policies, source, notes.stderr)
}
