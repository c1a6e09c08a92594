// Package kubernetes is a source that reads a cluster directly: sizes and OOM kills from the API server, and usage from the
// kubelets. It writes to the server's IngestService, and needs neither Prometheus nor access to ClickHouse.
package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"text/template"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	clientset "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/ingest"
)

// Config says what a source reads and where it writes. Cluster, Server and Logger are required.
type Config struct {
	Cluster     *rest.Config
	ClusterName string
	Namespaces  []string // default: all
	ServiceName string   // a Go template that names each workload for Tidemark; default: {{.Namespace}}/{{.Name}}

	// An engine is the program in a container, such as PostgreSQL or a JVM. Its setting is the memory that it is configured to use.
	EngineFiles   []string // descriptions of engines beside the built-in ones; see docs/reference/formats.md
	OperatorFiles []string // the same for operators, whose custom resources may have annotations for Tidemark

	ScrapeInterval      time.Duration            // default: 15 seconds
	SkipConfigMaps      bool                     // settings of engines are not read from ConfigMaps
	SkipUsage           bool                     // another source writes usage; kubelets are still read for shortages
	KubeletAddressTypes []corev1.NodeAddressType // by preference; default: InternalIP, ExternalIP, Hostname
	KubeletCAFile       string                   // default: the CA of the API server
	KubeletInsecureTLS  bool

	// SaveNodes, if set, gets the nodes with their pods every five minutes, unless the source sees only some Namespaces.
	SaveNodes func(context.Context, *tidemarkv1.WriteNodesRequest) error
	PoolLabel string // the label of nodes that names their pool; default: that of Karpenter, EKS, GKE or AKS

	Server  tidemarkv1.IngestServiceClient
	Monitor *monitor.Monitor // shows the source's status and metrics; create it with the result of Identity
	Logger  *slog.Logger
}

// Identity returns the source's names and kind, for monitor.For. The names have a fingerprint of the cluster's CA, because the address of
// the API server is the same inside most clusters. PublicName is the same for all sources of a cluster. Name also lists the watched
// namespaces, or has a fingerprint of a long list.
func (c *Config) Identity() (*tidemarkv1.Component, error) {
	const longestList = 100
	cluster := rest.CopyConfig(c.Cluster)
	if err := rest.LoadTLSFiles(cluster); err != nil {
		return nil, fmt.Errorf("read the certificates of the cluster: %w", err)
	}
	name := strings.TrimSpace("source kubernetes "+c.ClusterName) + " " + fingerprint(cmp.Or(string(cluster.CAData), cluster.Host))
	identity := &tidemarkv1.Component{Name: name, PublicName: name, Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_SOURCE}
	if list := strings.Join(c.scopes(), ","); len(list) > longestList {
		identity.Name = model.NameInNamespaces(name, "namespaces "+fingerprint(list))
	} else if list != "" {
		identity.Name = model.NameInNamespaces(name, list)
	}
	return identity, nil
}

func fingerprint(text string) string {
	return fmt.Sprintf("%.4x", sha256.Sum256([]byte(strings.TrimSpace(text))))
}

// scopes returns the namespaces to start informers for.
func (c *Config) scopes() []string {
	if len(c.Namespaces) == 0 || slices.Contains(c.Namespaces, corev1.NamespaceAll) {
		return []string{corev1.NamespaceAll}
	}
	return slices.Compact(slices.Sorted(slices.Values(c.Namespaces)))
}

// source is a running source. Informers and scrapes change its state, and loops send that to the server. Signals about CPU, other signals
// (events such as OOM kills), sizes and usage each have their own loop, so that an OOM kill never waits for bulk data.
//
// A service is what Tidemark sizes: one container of a workload, with all its replicas. A service set holds the services of one workload.
type source struct {
	Config

	name         string
	publicName   string // the same for all sources of this cluster
	client       ingest.Client
	serviceName  *template.Template
	engines      engines.Set
	operators    []*operatorWatch
	started      time.Time
	metrics      metrics
	signaled     chan struct{} // wakes the loop that sends signals
	scrapeWanted chan struct{} // wakes the loop that scrapes kubelets

	configMapReader *configMapReader
	api             *clientset.Clientset

	mu             sync.Mutex                        // guards everything below, and is never held during a network call
	informers      map[string][]*informer            // by namespace, or under "" for all namespaces
	cluster        *cluster                          // the objects of all informers
	needs          *replicaNeeds                     // the fewest replicas that budgets and zones allow; nil until budgets are listed
	sets           map[string]*serviceSet            // by the name of the main service
	names          map[kube.Ref]naming               // the service set of each workload
	stale          map[string]bool                   // service sets to compute again
	daemonSets     map[string]bool                   // the service sets that belong to DaemonSets
	unsent         map[string]*tidemarkv1.Allocation // the queue of sizes, by service
	unsentSettings map[string]model.Setting          // by service
	repeated       time.Time                         // when all sizes were last queued
	signals        []*signal
	cpuSignals     []sample
	usage          []sample
}

// Validate returns the error that Run would return for a bad configuration. It connects to nothing, and needs no Server.
func (c *Config) Validate() error {
	config := *c
	config.Monitor = nil // Run registers the metrics.
	s, err := newSource(config)
	if err != nil {
		return err
	}
	_, err = s.newKubeletClient()
	return err
}

// Run reads the cluster until the context ends. It fails only for a bad configuration; outages and missing rights are reported
// to the monitor and retried.
func Run(ctx context.Context, config Config) error {
	s, err := newSource(config)
	if err != nil {
		return err
	}
	kubelets, err := s.newKubeletClient()
	if err != nil {
		return err
	}
	nodes, err := s.newInformers()
	if err != nil {
		return err
	}
	if err := s.newOperatorInformers(); err != nil {
		return err
	}

	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { nodes.Run(ctx) })
	for _, informers := range s.informers {
		for _, informer := range informers {
			running.Go(func() { informer.run(ctx) })
		}
	}
	running.Go(func() { s.readConfigMaps(ctx) })
	running.Go(func() { s.scrapeKubelets(ctx, kubelets) })
	if s.reportsNodes() {
		running.Go(func() { s.reportNodes(ctx, nodes) })
	}
	s.send(ctx)
	return nil
}

func newSource(config Config) (*source, error) {
	config.Cluster = rest.CopyConfig(config.Cluster)
	config.Cluster.Wrap(httpguard.Kubernetes)
	config.ScrapeInterval = cmp.Or(config.ScrapeInterval, 15*time.Second)
	if len(config.KubeletAddressTypes) == 0 {
		config.KubeletAddressTypes = []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP, corev1.NodeHostName}
	}
	identity, err := config.Identity()
	if err != nil {
		return nil, err
	}
	serviceName, err := kube.ParseServiceName(cmp.Or(config.ServiceName, "{{.Namespace}}/{{.Name}}"))
	if err != nil {
		return nil, fmt.Errorf("--service-name: %w", err)
	}
	described, err := engines.Load(config.EngineFiles)
	if err != nil {
		return nil, err
	}
	operators, err := newOperatorWatches(config.OperatorFiles)
	if err != nil {
		return nil, err
	}
	return &source{
		Config: config, name: identity.GetName(), publicName: identity.GetPublicName(), client: ingest.Client{Server: config.Server}, serviceName: serviceName,
		started: time.Now(), metrics: newMetrics(config.Monitor), engines: described, operators: operators, unsentSettings: map[string]model.Setting{},
		signaled: make(chan struct{}, 1), scrapeWanted: make(chan struct{}, 1),
		informers: map[string][]*informer{}, cluster: newCluster(), sets: map[string]*serviceSet{},
		names: map[kube.Ref]naming{}, stale: map[string]bool{}, daemonSets: map[string]bool{}, unsent: map[string]*tidemarkv1.Allocation{},
	}, nil
}

type metrics struct {
	pods, failingKubelets prometheus.Gauge
	samples               *prometheus.CounterVec
	dropped               prometheus.Counter
	scrapeSeconds         prometheus.Histogram
}

func newMetrics(m *monitor.Monitor) metrics {
	const prefix = "tidemark_source_kubernetes_"
	factory := m.Metrics()
	samples := factory.NewCounterVec(
		prometheus.CounterOpts{Name: prefix + "samples_total", Help: "Samples that the server has received."}, []string{"metric"})
	samples.WithLabelValues(model.MetricMemoryKill) // Export a 0 from the start, or PromQL's increase() would miss the first OOM kill.
	return metrics{
		pods:            factory.NewGauge(prometheus.GaugeOpts{Name: prefix + "pods", Help: "Pods that belong to a workload."}),
		failingKubelets: factory.NewGauge(prometheus.GaugeOpts{Name: prefix + "failing_kubelets", Help: "Kubelets that cannot be scraped."}),
		samples:         samples,
		dropped: factory.NewCounter(
			prometheus.CounterOpts{Name: prefix + "dropped_samples_total", Help: "Samples that were rejected or did not fit the buffer."}),
		scrapeSeconds: factory.NewHistogram(
			prometheus.HistogramOpts{Name: prefix + "scrape_duration_seconds", Help: "Duration of scrapes of kubelets."}),
	}
}
