package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/clients/relay/keda"
	"github.com/tidemark-project/tidemark/clients/relay/vpa"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
)

// This file has `tidemark agent vpa` and `tidemark agent keda`. These agents are relays: they change no workload themselves, but pass the
// server's recommendations on to another autoscaler.

// relayFlags are the flags that both relays have.
type relayFlags struct {
	Kubeconfig  string   `type:"path" placeholder:"FILE" help:"Kubeconfig file. By default the same as kubectl's, or the pod's service account."`
	Context     string   `placeholder:"NAME" help:"Context in the kubeconfig."`
	Namespace   []string `short:"n" placeholder:"NAME" help:"Only workloads in these namespaces. By default all."`
	ClusterName string   `placeholder:"NAME" help:"Name of this cluster, if its source reports one. Services of other clusters are ignored."`
	agentFlags
}

// runRelay runs an agent until ctx ends. build creates the relay, and stores it in the agent's configuration as the Actuator, which is what
// the agent calls to apply a recommendation.
func (f *relayFlags) runRelay(ctx context.Context, kind string, logger *slog.Logger, build func(relay.Config, *agent.Config) error) error {
	if err := checkNamespaces(f.Namespace); err != nil {
		return err
	}
	cluster, err := loadKubeconfig(f.Kubeconfig, f.Context)
	if err != nil {
		return err
	}
	cluster.QPS = -1 // no rate limit in the client, as the API server has its own
	cluster.UserAgent = "tidemark-" + kind + "/" + version
	return f.run(ctx, strings.TrimSpace(kind+" "+f.ClusterName), logger, func(config *agent.Config) error {
		return build(relay.Config{
			Cluster: cluster, ClusterName: f.ClusterName, Namespaces: f.Namespace, Monitor: config.Monitor, Logger: logger,
		}, config)
	})
}

// agentVPACmd is a recommender for the Vertical Pod Autoscaler.
type agentVPACmd struct {
	relayFlags
}

// Help is shown after the flags.
func (*agentVPACmd) Help() string {
	return `The agent writes the status of each VerticalPodAutoscaler that names the recommender "tidemark", and VPA changes the pods:

  kubectl patch vpa orders --type merge -p '{"spec":{"recommenders":[{"name":"tidemark"}]}}'

It needs to list and watch verticalpodautoscalers and pods, and to patch verticalpodautoscalers/status.`
}

// Run writes statuses until it is stopped.
func (c *agentVPACmd) Run(ctx context.Context, logger *slog.Logger) error {
	return c.runRelay(ctx, "vpa", logger, func(common relay.Config, config *agent.Config) (err error) {
		config.Filter.AllContainers = true // VPA resizes sidecars too.
		config.Actuator, err = vpa.New(common)
		return err
	})
}

// agentKEDACmd is an external scaler for KEDA.
type agentKEDACmd struct {
	ScalerListen   string `default:"localhost:8441" placeholder:"HOST:PORT" help:"Address to listen on for KEDA. Beyond loopback it needs --scaler-client-ca or --insecure."`
	ScalerCert     string `type:"path" and:"scaler-tls" placeholder:"FILE" help:"Certificate of the scaler, reloaded when it changes."`
	ScalerKey      string `type:"path" and:"scaler-tls" placeholder:"FILE" help:"Private key of that certificate."`
	ScalerClientCA string `name:"scaler-client-ca" type:"path" placeholder:"FILE" help:"Require client certificates signed by a CA in this file, reloaded when it changes."`
	Insecure       bool   `help:"Allow everybody who can reach the scaler's port to call it."`
	relayFlags
}

// Help is shown after the flags.
func (*agentKEDACmd) Help() string {
	return `A ScaledObject with a trigger of the type external or external-push, whose scalerAddress is this agent, gets the number of
replicas that its Deployment or StatefulSet should have. Set the tolerance of its autoscaler to 0, or small changes are ignored.

The agent needs to list and watch horizontalpodautoscalers, deployments and statefulsets.`
}

// Validate is called by kong.
func (c *agentKEDACmd) Validate() error {
	host, _, err := net.SplitHostPort(c.ScalerListen)
	isLocal := secretfile.IsLoopback(host)
	switch {
	case err != nil:
		return fmt.Errorf("--scaler-listen: %w", err)
	case c.ScalerClientCA != "" && c.ScalerCert == "":
		return errors.New("--scaler-client-ca needs --scaler-cert and --scaler-key")
	case !isLocal && c.ScalerClientCA == "" && !c.Insecure:
		return fmt.Errorf("--scaler-listen %s would accept unauthenticated calls from other machines: "+
			"give --scaler-cert, --scaler-key and --scaler-client-ca, or --insecure if the network is trusted", c.ScalerListen)
	default:
		return nil
	}
}

// Run answers KEDA until it is stopped.
func (c *agentKEDACmd) Run(ctx context.Context, logger *slog.Logger) error {
	listener, err := net.Listen("tcp", c.ScalerListen)
	if err != nil {
		return fmt.Errorf("--scaler-listen: %w", err)
	}
	defer listener.Close()
	return c.runRelay(ctx, "keda", logger, func(common relay.Config, config *agent.Config) (err error) {
		credentials := insecure.NewCredentials()
		if c.ScalerCert != "" {
			credentials, err = keda.TLSFiles{Cert: c.ScalerCert, Key: c.ScalerKey, ClientCA: c.ScalerClientCA}.Credentials(common.Monitor)
			if err != nil {
				return err
			}
		}
		config.Actuator, err = keda.New(keda.Config{Config: common, Listener: listener, Credentials: credentials})
		return err
	})
}
