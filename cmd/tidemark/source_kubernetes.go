package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/teamview"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/kubernetes"
)

// This file has `tidemark source kubernetes`, which reads sizes, OOM kills and usage from a cluster and sends them to the server. The
// command `tidemark up`, which runs the server and this source in one process, shares its flags.

// kubeconfigHelp is the text for ${kubeconfig_help} in the tags of flags.
const kubeconfigHelp = "Kubeconfig file. By default the same as kubectl's, or the pod's service account."

// engineHelp is the text for ${engine_help}. An engine is the program in a container, such as PostgreSQL or a JVM.
const engineHelp = "File that describes a database or runtime beside the built-in ones. Can be repeated."

// kubernetesFlags say what is read of a cluster, and how its kubelets are reached.
type kubernetesFlags struct {
	Context        string        `placeholder:"NAME" group:"Kubernetes" help:"Context in the kubeconfig."`
	Namespace      []string      `short:"n" placeholder:"NAME" group:"Kubernetes" help:"Namespace to watch. Can be repeated. By default all."`
	ClusterName    string        `placeholder:"NAME" group:"Kubernetes" help:"Name of the cluster, if one server has several. Give its agent the same."`
	ScrapeInterval time.Duration `default:"15s" group:"Kubernetes" help:"How often to scrape each kubelet."`
	Operator       []string      `placeholder:"FILE" group:"Kubernetes" help:"Description of an operator that is not built in, so that labels and annotations on its custom resources count."`
	SkipConfigMaps bool          `group:"Kubernetes" help:"Read no ConfigMaps. Memory settings in them are then unknown, which keeps the memory limits of those databases."`

	KubeletAddressTypes []corev1.NodeAddressType `default:"InternalIP,ExternalIP,Hostname" enum:"InternalIP,ExternalIP,Hostname,InternalDNS,ExternalDNS" placeholder:"TYPE" group:"Kubernetes" help:"Types of node address to reach kubelets at, by preference."`

	KubeletCA          string `name:"kubelet-ca" type:"existingfile" xor:"kubelet-tls" placeholder:"FILE" group:"Kubernetes" help:"CA certificates to verify kubelets with. By default the API server's."`
	KubeletInsecureTLS bool   `name:"kubelet-insecure-tls" xor:"kubelet-tls" group:"Kubernetes" help:"Do not verify the certificates of kubelets."`
}

// poolFlags say how the pool of a node is recognized.
type poolFlags struct {
	PoolLabel string `placeholder:"LABEL" help:"Label of nodes that names their pool. Those of Karpenter, EKS, GKE and AKS are known."`
}

func (f *poolFlags) checkPoolLabel() error {
	if f.PoolLabel != "" && len(content.IsLabelKey(f.PoolLabel)) > 0 {
		return fmt.Errorf("--pool-label: %.80q is not the name of a label: write one such as example.com/pool", f.PoolLabel)
	}
	return nil
}

// nodeWriter returns a function that sends nodes to the server, for the field SaveNodes of a source.
func nodeWriter(client *tidemark.Client) func(context.Context, *tidemarkv1.WriteNodesRequest) error {
	return func(ctx context.Context, nodes *tidemarkv1.WriteNodesRequest) error {
		_, err := client.WriteNodes(ctx, nodes)
		return err
	}
}

// sourceKubernetesCmd reads a cluster directly.
type sourceKubernetesCmd struct {
	ServiceName string   `default:"{{.Namespace}}/{{.Name}}" placeholder:"TEMPLATE" help:"Template for service names, which may also use .Cluster, .Kind, .APIGroup and .Labels.NAME."`
	Engine      []string `type:"existingfile" placeholder:"FILE" help:"${engine_help}"`
	SkipUsage   bool     `help:"Write sizes and signals only, because source prometheus writes the usage."`
	Kubeconfig  string   `type:"path" placeholder:"FILE" group:"Kubernetes" help:"${kubeconfig_help}"`
	kubernetesFlags
	poolFlags
	sizingsFlags
	monitorFlags
	clientFlags
}

// Help implements kong.HelpProvider.
func (*sourceKubernetesCmd) Help() string {
	return `It watches pods and their owners, and scrapes /metrics/cadvisor of the kubelets, so it must be able to reach the nodes. It needs
neither Prometheus nor access to ClickHouse. See examples/kubernetes for manifests with the permissions that it needs.`
}

// Run works until it is stopped.
func (c *sourceKubernetesCmd) Run(ctx context.Context, logger *slog.Logger) error {
	config, err := c.load(logger)
	if err != nil {
		return err
	}
	return c.run(ctx, config)
}

// load reads the files that the flags name, and validates all settings. It connects to nothing.
func (c *sourceKubernetesCmd) load(logger *slog.Logger) (*kubernetes.Config, error) {
	if c.ScrapeInterval < time.Second || c.ScrapeInterval > 2*time.Minute {
		return nil, fmt.Errorf("--scrape-interval: %s is not between 1s and 2m", c.ScrapeInterval)
	}
	if err := cmp.Or(checkNamespaces(c.Namespace), c.checkSizingsWriter(), c.checkPoolLabel()); err != nil {
		return nil, err
	}
	cluster, err := loadKubeconfig(c.Kubeconfig, c.Context)
	if err != nil {
		return nil, err
	}
	cluster.UserAgent = "tidemark-source/" + version
	config := &kubernetes.Config{
		Cluster: cluster, ClusterName: c.ClusterName, Namespaces: c.Namespace, ServiceName: c.ServiceName, EngineFiles: c.Engine,
		ScrapeInterval: c.ScrapeInterval, SkipUsage: c.SkipUsage, SkipConfigMaps: c.SkipConfigMaps, KubeletAddressTypes: c.KubeletAddressTypes,
		KubeletCAFile: c.KubeletCA, KubeletInsecureTLS: c.KubeletInsecureTLS, PoolLabel: c.PoolLabel, OperatorFiles: c.Operator, Logger: logger,
	}
	return config, config.Validate()
}

func (c *sourceKubernetesCmd) run(ctx context.Context, config *kubernetes.Config) error {
	identity, err := config.Identity() // how `tidemark status` lists this source
	if err != nil {
		return err
	}
	return c.withClient(ctx, func(client *tidemark.Client) error {
		return c.withMonitor(ctx, identity, monitor.ToServer(client), config.Logger, func(m *monitor.Monitor) error {
			config.Logger.InfoContext(ctx, "source is running", "source", "kubernetes", "server", c.Server, "cluster", config.Cluster.Host)
			config.Server, config.SaveNodes, config.Monitor = client, nodeWriter(client), m
			// The server has no access to the cluster, so this process also writes what teams see there: Events, and with --sizings-writer
			// a Sizing, the custom resource with the recommendation for a workload.
			reporter := &teamview.Reporter{
				Server: client, Cluster: config.Cluster, ClusterName: config.ClusterName, Namespaces: config.Namespaces,
				Writer: c.SizingsWriter, Monitor: m, Logger: config.Logger,
			}
			stop := reporter.Start(ctx)
			defer stop()
			return kubernetes.Run(ctx, *config)
		})
	})
}
