package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/dynamic"
	kubernetesclient "k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/teamview"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/policy"
)

// agentKubernetesCmd is `tidemark agent kubernetes`, which applies the server's recommendations to the workloads of a cluster.
type agentKubernetesCmd struct {
	Workload          string            `default:"{tenant}/{name}" placeholder:"NAMESPACE/NAME" help:"StatefulSet or Deployment of a service, if it is not the one that the source reports. {tenant} and {name} are the parts of the service's name."`
	Container         string            `placeholder:"NAME" help:"Container to resize in pods that have several and no annotation kubectl.kubernetes.io/default-container, unless the source reports one."`
	ForceConflicts    bool              `help:"Also change sizes and replicas that Helm, an operator or another tool manages, which can break its next release. For one object, use the annotation tidemark.dev/hand-over."`
	Operator          []string          `placeholder:"NAME|FILE" help:"Resize the pods of an operator through its custom resource: altinity-clickhouse, argo-rollouts, cloudnative-pg, percona-mongodb, strimzi, tidb, zalando-postgres, or a YAML file that describes another kind."`
	LargestNode       nodeSize          `placeholder:"CPU,MEMORY" help:"Allocatable CPU and memory of the largest node that a cluster autoscaler can add, such as 16,60Gi. By default the present nodes count as the largest, unless Karpenter has made them."`
	DryRun            bool              `help:"Only log changes, after the API server has validated them."`
	Kubeconfig        string            `type:"path" placeholder:"FILE" help:"Kubeconfig file. By default the same as kubectl's, or the pod's service account."`
	Context           string            `placeholder:"NAME" help:"Context in the kubeconfig."`
	Namespace         []string          `short:"n" placeholder:"NAME" help:"Only workloads in these namespaces. By default those that the recommendations name."`
	NamespaceSelector namespaceSelector `placeholder:"LABELS" help:"Only workloads in namespaces with matching labels: sizing=tidemark, 'kubernetes.io/metadata.name notin (kube-system)'. A changed label takes effect without a restart. With --namespace, a namespace has to meet both."`
	ClusterName       string            `placeholder:"NAME" help:"Name of this cluster, as its source reports it. Services of other clusters are ignored."`
	AdmissionListen   string            `placeholder:"HOST:PORT" help:"Address to listen on for the admission webhook, which gives new pods their size. Off by default."`
	AdmissionConfig   string            `default:"tidemark-agent" placeholder:"NAME" help:"MutatingWebhookConfiguration that calls the webhook. The agent fills in its caBundle."`
	AdmissionCert     string            `type:"path" and:"admission-tls" placeholder:"FILE" help:"Certificate of the webhook, reloaded when it changes. With it, the agent needs no access to --admission-config."`
	AdmissionKey      string            `type:"path" and:"admission-tls" placeholder:"FILE" help:"Private key of that certificate."`
	AgentLease        string            `placeholder:"NAMESPACE/NAME" help:"Lease by which several replicas elect the one that acts. All serve the webhook, with the same --admission-cert. Off by default."`
	AgentAddress      string            `placeholder:"IP:PORT" help:"With --agent-lease, the address at which the other replicas reach this one's webhook."`
	agentFlags
}

// namespaceSelector is the value of --namespace-selector.
type namespaceSelector struct{ selector labels.Selector }

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *namespaceSelector) UnmarshalText(text []byte) error {
	selector, err := labels.Parse(string(text))
	if err != nil {
		return fmt.Errorf("%.80q is not a label selector: write one as for kubectl, such as sizing=tidemark: %w", text, err)
	}
	if selector.Empty() { // An unset variable in a script must not select the whole cluster.
		return errors.New("the selector is empty: write one such as sizing=tidemark, or leave the flag out to allow all namespaces")
	}
	n.selector = selector
	return nil
}

// nodeSize is the value of --largest-node.
type nodeSize struct{ size *tidemarkv1.Size }

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *nodeSize) UnmarshalText(text []byte) error {
	cpu, memory, _ := strings.Cut(string(text), ",")
	millis, cpuErr := policy.ParseCPU(strings.TrimSpace(cpu))
	bytes, memoryErr := policy.ParseMemory(strings.TrimSpace(memory))
	if cpuErr != nil || memoryErr != nil || millis == 0 || bytes == 0 {
		return errors.Join(fmt.Errorf("%.40q is not the size of a node: write its CPU and its memory, such as 16,60Gi", text), cpuErr, memoryErr)
	}
	n.size = &tidemarkv1.Size{CpuMillis: int32(millis), MemoryBytes: bytes}
	return nil
}

// Help is shown after the flags.
func (*agentKubernetesCmd) Help() string {
	return `Pods are resized in place, one at a time. Where that is not possible, the pod template is changed if the policy allows
restarts. The size is noted on the workload, and new pods get it from the admission webhook, or seconds after they start. The
annotation tidemark.dev/opt-out excludes a workload. See examples/kubernetes for manifests with the permissions that the agent needs.`
}

// Validate is called by kong.
func (c *agentKubernetesCmd) Validate() error {
	if strings.Count(c.Workload, "/") != 1 {
		return fmt.Errorf("--workload: write a namespace and a name, such as {tenant}/{name}-db, not %q", c.Workload)
	}
	_, err := c.parseLease()
	return cmp.Or(checkNamespaces(c.Namespace), err)
}

// parseLease returns the Lease by which the agent's replicas elect a leader, or nil for an agent with a single replica.
//
// The flags are not named like the server's --lease and --advertise, because those may be set in a config file or an environment that the
// agent and the server share.
func (c *agentKubernetesCmd) parseLease() (*kubernetes.Lease, error) {
	if c.AgentLease == "" {
		if c.AgentAddress != "" {
			return nil, errors.New("--agent-address needs --agent-lease")
		}
		return nil, nil
	}
	namespace, name, _ := strings.Cut(c.AgentLease, "/")
	if len(validation.IsDNS1123Label(namespace)) > 0 || len(validation.IsDNS1123Subdomain(name)) > 0 {
		return nil, fmt.Errorf("--agent-lease: write a namespace and a name, such as tidemark/tidemark-agent, not %.80q", c.AgentLease)
	}
	host, port, _ := net.SplitHostPort(c.AgentAddress) // After an error, both are empty.
	address, err := netip.ParseAddrPort(net.JoinHostPort(host, port))
	if err != nil || address.Addr().IsUnspecified() {
		return nil, fmt.Errorf("--agent-address: write the pod's own IP address and the webhook's port, such as 10.0.0.7:8443, not %.80q", c.AgentAddress)
	}
	if c.AdmissionListen == "" || c.AdmissionCert == "" {
		return nil, errors.New("--agent-lease needs --admission-listen, and an --admission-cert that all replicas share")
	}
	return &kubernetes.Lease{Namespace: namespace, Name: name, Address: address.String()}, nil
}

// Run resizes until it is stopped.
func (c *agentKubernetesCmd) Run(ctx context.Context, logger *slog.Logger) error {
	collectSooner(agentGCPercent) // Lower GOGC, as the heap is mostly a cache of the cluster.
	cluster, err := loadKubeconfig(c.Kubeconfig, c.Context)
	if err != nil {
		return err
	}
	cluster.QPS = -1 // no rate limit in the client, as the API server has its own
	cluster.UserAgent = "tidemark-agent/" + version
	client, err := kubernetesclient.NewForConfig(cluster)
	if err != nil {
		return err
	}
	objects, err := dynamic.NewForConfig(cluster)
	if err != nil {
		return err
	}
	actuator := &kubernetes.Actuator{
		Client: client, Dynamic: objects, Workload: c.Workload, Container: c.Container, ForceConflicts: c.ForceConflicts, DryRun: c.DryRun, Logger: logger,
		LargestNode: c.LargestNode.size,
	}
	if actuator.Operators, err = kubernetes.NewOperators(objects, c.Operator...); err != nil {
		return fmt.Errorf("--operator: %w", err)
	}
	options := kubernetes.Options{
		Namespaces: c.Namespace, NamespaceSelector: c.NamespaceSelector.selector, Cluster: c.ClusterName,
		AdmissionConfig: c.AdmissionConfig, AdmissionCert: c.AdmissionCert, AdmissionKey: c.AdmissionKey,
	}
	if options.Lease, err = c.parseLease(); err != nil {
		return err
	}
	// With a Lease, a replica is a standby until it is elected, and reports no status that would replace the leader's. A dry run takes no
	// part in the election, and serves no webhook, which would change pods.
	c.startsAsStandby = options.Lease != nil && !c.DryRun
	if c.AdmissionListen != "" && !c.DryRun {
		options.Admission, err = net.Listen("tcp", c.AdmissionListen)
		if err != nil {
			return fmt.Errorf("--admission-listen: %w", err)
		}
		defer options.Admission.Close()
	}
	kind := strings.TrimSpace("kubernetes " + c.ClusterName) // part of the agent's name in `tidemark status`
	stopReporter := func() {}
	defer func() { stopReporter() }()
	return c.run(ctx, kind, logger, func(config *agent.Config) error {
		// This agent applies every kind of recommendation: also for groups (additional replicas with a size of their own), for sidecars
		// (AllContainers), and for the pods of a DaemonSet in one node pool (NodePools).
		options.Monitor, config.Groups = config.Monitor, true
		controller := kubernetes.NewController(actuator, options)
		config.Actuator, config.DryRun, config.Filter.AllContainers = controller, c.DryRun, true
		config.Filter.NodePools = true
		if c.DryRun {
			return nil
		}
		// The reporter writes Kubernetes Events that warn teams of wrong settings and of blocked urgent scale-ups. Only the leader writes
		// them, and only in the namespaces that it serves.
		reporter := &teamview.Reporter{
			Server: config.Client, Cluster: cluster, ClusterName: c.ClusterName, Namespaces: c.Namespace,
			Covers:  func(namespace string) bool { return controller.IsActing() && controller.Covers(namespace) },
			Monitor: config.Monitor, Logger: logger,
		}
		stopReporter = reporter.Start(ctx)
		return nil
	})
}
