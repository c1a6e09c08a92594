package scan

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/text/printable"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/sources/prometheus"
	"github.com/tidemark-project/tidemark/sources/prometheus/promservice"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// FromPrometheus returns the input for a scan of a Prometheus. source is the importer that copies its history into the scan's temporary
// database. name says in the report which Prometheus that is.
func FromPrometheus(name string, source *prometheus.Prometheus) *Input {
	source.Monitor = monitor.New("source prometheus") // collects the importer's problems and warnings
	input := &Input{name: name, readNodes: source.ReadNodes}
	input.fill = func(ctx context.Context, db *clickhouse.DB) error {
		source.Tables = db
		err := source.ReadOnce(ctx)
		state := source.Monitor.State()
		input.warnings = slices.Concat(input.warnings, shortHistory(source), state.GetProblems(), state.GetWarnings())
		return err
	}
	return input
}

// FromCluster is like FromPrometheus, but first connects the source to a Prometheus in a cluster, through the API server. name is the
// Prometheus' Service as NAMESPACE/NAME, which a port and a path may follow. If it is empty, FromCluster looks for the Service.
//
// It also reads the labels and annotations that Prometheus lacks from the API server. Those of pods are read only if the policies let teams
// make settings there.
func FromCluster(ctx context.Context, cluster *rest.Config, name string, policies *policy.Set, source *prometheus.Prometheus, stderr io.Writer) (*Input, error) {
	config := rest.CopyConfig(cluster)
	config.WarningHandler = rest.NoWarnings{}
	service, err := promservice.Find(ctx, config, name)
	if err != nil {
		return nil, fmt.Errorf("%w\nChoose a Service with --prometheus-service NAMESPACE/NAME, or give an address with --prometheus-url", err)
	}
	printable.Line(stderr, "Reading the Service %s through the API server.", service)
	address, transport, err := service.Connect(config)
	if err != nil {
		return nil, err
	}
	var warnings []string
	source.Metadata, warnings = listMetadata(ctx, config, source.Namespaces, policies)
	source.API, err = prometheus.NewAPIWithTransport(address, transport)
	if err != nil {
		return nil, err
	}
	input := FromPrometheus(service.String(), source)
	input.warnings = warnings
	return input, nil
}

// shortHistory returns a warning if Prometheus has less history than the source has asked for. The source asks for Backfill of usage, and
// for Recall of sizes and OOM kills. A history that is short by only a day or two gets no warning.
func shortHistory(source *prometheus.Prometheus) []string {
	const day = 24 * time.Hour
	length, wanted := time.Since(source.HistoryStart()), max(source.Recall-day, source.Backfill)
	if source.HistoryStart().IsZero() || length > wanted-day {
		return nil
	}
	duration := fmt.Sprintf("%.0f days", length.Hours()/24)
	consequence := "an OOM kill before that is unknown, and the memory that it has led to may be taken back"
	if length < 36*time.Hour {
		duration = fmt.Sprintf("%.0f h", length.Hours())
	}
	if length < 3*day {
		consequence = "that is too little to scale memory down, so every service counts as new"
	}
	return []string{fmt.Sprintf("Prometheus has %s of history: %s. Keep 90 days in Prometheus, or run a server, which remembers as long",
		duration, consequence)}
}
