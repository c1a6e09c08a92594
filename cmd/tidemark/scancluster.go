package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/alecthomas/kong"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/kube/promservice"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/policy"
	"github.com/tidemark-project/tidemark/internal/source/prometheus"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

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

// prometheusInput returns the input for a scan of Prometheus. Without a URL, it looks for one in the cluster.
func (f *scanFlags) prometheusInput(ctx context.Context, needsLabels bool, notes notes) (*scanInput, error) {
	for _, namespace := range f.Namespace {
		if len(validation.IsDNS1123Label(namespace)) > 0 {
			return nil, fmt.Errorf("--namespace: %.80q is not the name of a namespace: write one such as prod, without wildcards", namespace)
		}
	}
	source, err := f.newSource(f.ClusterName, notes.stderr, scanLogger(notes))
	if err != nil {
		return nil, err
	}
	source.Namespaces, source.Monitor, source.NeedsNoLabels = f.Namespace, monitor.New("source prometheus"), !needsLabels
	input := &scanInput{readNodes: source.ReadNodes}
	if f.URL != nil {
		input.name = publicURL(f.URL)
		source.API, err = prometheus.NewAPI(f.URL, f.HTTPConfig)
	} else {
		input.name, err = f.connectThroughCluster(ctx, source, notes)
	}
	if err != nil {
		return nil, err
	}
	input.fill = func(ctx context.Context, db *clickhouse.DB) error {
		source.Tables = db
		err := source.ReadOnce(ctx)
		state := source.Monitor.State()
		input.warnings = slices.Concat(shortHistory(source), state.GetProblems(), state.GetWarnings())
		if err != nil || f.Policy != "" {
			return err
		}
		return input.warnOfIgnoredSettings(ctx, db)
	}
	return input, nil
}

// shortHistory returns a warning if Prometheus has less history than the source has asked for.
func shortHistory(source *prometheus.Prometheus) []string {
	const day = 24 * time.Hour
	length, wanted := time.Since(source.HistoryStart()), max(source.Recall-day, source.Backfill)
	if source.HistoryStart().IsZero() || length > wanted-day {
		return nil
	}
	has, cost := fmt.Sprintf("%.0f days", length.Hours()/24), "an OOM kill before that is unknown, and the memory that it has led to may be taken back"
	if length < 36*time.Hour {
		has = fmt.Sprintf("%.0f h", length.Hours())
	}
	if length < 3*day {
		cost = "that is too little to scale memory down, so every service counts as new"
	}
	return []string{fmt.Sprintf("Prometheus has %s of history: %s. Keep 90 days in Prometheus, or run a server, which remembers as long", has, cost)}
}

// chooseCluster drops a URL from the environment or a config file if the command line names a cluster.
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

func scanLogger(notes notes) *slog.Logger {
	return slog.New(slog.NewTextHandler(notes.stderr, &slog.HandlerOptions{Level: slog.LevelError}))
}

// connectThroughCluster lets the source read a Service through the API server, and returns its name.
func (f *scanFlags) connectThroughCluster(ctx context.Context, source *prometheus.Prometheus, notes notes) (string, error) {
	if f.HTTPConfig != "" {
		return "", errors.New("--prometheus-http-config needs --prometheus-url, as the API server takes its login from the kubeconfig")
	}
	config, err := loadKubeconfig(f.Kubeconfig, f.Context)
	if err != nil {
		return "", fmt.Errorf("--prometheus-url is missing, and there is no cluster to look for Prometheus in: %w", err)
	}
	config.WarningHandler = rest.NoWarnings{}
	service, err := promservice.Find(ctx, config, f.Service)
	if err != nil {
		return "", fmt.Errorf("%w\nChoose a Service with --prometheus-service NAMESPACE/NAME, or give an address with --prometheus-url", err)
	}
	notes.printf("Reading the Service %s through the API server.", service)
	address, transport, err := service.Connect(config)
	if err != nil {
		return "", err
	}
	policies, err := policy.Load(f.Policy, "")
	if err != nil {
		return "", err
	}
	source.Metadata = listMetadata(ctx, config, f.Namespace, policies, notes)
	source.API, err = prometheus.NewAPIWithTransport(address, transport)
	return service.String(), err
}

// namespaceOf returns the namespace of a service's workload, or else its tenant.
func namespaceOf(r *tidemarkv1.Recommendation) string {
	return cmp.Or(r.GetWorkload().GetNamespace(), model.Tenant(r.GetService()))
}

func (f *scanFlags) isInNamespace(r *tidemarkv1.Recommendation) bool {
	return len(f.Namespace) == 0 || slices.Contains(f.Namespace, namespaceOf(r))
}
