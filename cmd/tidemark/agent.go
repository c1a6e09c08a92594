package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/httpconfig"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has `tidemark agent`, the flags that all agents share, and the agents webhook and exec. An agent watches the server's
// recommendations and applies them. There is one recommendation for each service, which is one container of a workload. The library kong
// builds the commands and flags from the struct tags.

// agentCmd groups the agents, which apply recommendations.
type agentCmd struct {
	Webhook    agentWebhookCmd    `cmd:"" help:"Post each recommendation to a URL."`
	Exec       agentExecCmd       `cmd:"" help:"Run a program for each recommendation."`
	Kubernetes agentKubernetesCmd `cmd:"" help:"Resize workloads and the custom resources of operators, and keep groups."`
	VPA        agentVPACmd        `cmd:"" name:"vpa" help:"Be the recommender of VerticalPodAutoscalers."`
	KEDA       agentKEDACmd       `cmd:"" name:"keda" help:"Be an external scaler of KEDA."`
}

// agentFlags are the flags of all agents.
type agentFlags struct {
	Service             []string `placeholder:"SERVICE" help:"Only these services or patterns such as 'prod/*'."`
	Selector            string   `short:"l" placeholder:"LABELS" help:"Only services with matching labels: tier=gold, 'tier in (gold, silver)', '!retired'."`
	Name                string   `help:"Name of the agent in its reports. By default the host name."`
	MaxChangesPerMinute int      `default:"60" help:"Maximum number of services to start changing per minute, scale-ups first. Scale-ups for OOM kills count separately, and failed attempts not at all. Temporary CPU has 50 times the limit. 0 for no limit."`
	StopFile            string   `type:"path" placeholder:"PATH" help:"Pause while this file exists. SIGHUP also pauses, until the next SIGHUP."`
	clientFlags
	monitorFlags
}

// run applies recommendations until ctx ends. configure completes the configuration for one kind of agent, above all with its Actuator,
// which makes the changes. A monitor meanwhile reports the agent's problems to the server, and serves its metrics and probes.
func (f *agentFlags) run(ctx context.Context, kind string, logger *slog.Logger, configure func(*agent.Config) error) error {
	if f.Name == "" {
		f.Name, _ = os.Hostname()
	}
	return f.withClient(ctx, func(client *tidemark.Client) error {
		identity := &tidemarkv1.Component{Name: "agent " + kind + " " + f.Name, Kind: tidemarkv1.ComponentKind_COMPONENT_KIND_AGENT}
		return f.withMonitor(ctx, identity, monitor.ToServer(client), logger, func(m *monitor.Monitor) error {
			config := agent.Config{
				Client: client, Name: f.Name, Logger: logger, Monitor: m, CheckRole: true,
				Filter:              &tidemarkv1.Filter{Services: f.Service, LabelSelector: f.Selector},
				MaxChangesPerMinute: cmp.Or(f.MaxChangesPerMinute, agent.NoLimit), StopFile: f.StopFile,
			}
			if err := configure(&config); err != nil {
				return err
			}
			running := agent.New(config)
			stop := pauseOnHangup(running)
			defer stop()
			return running.Run(ctx)
		})
	})
}

// pauseOnHangup pauses the agent at a SIGHUP and resumes it at the next one. Under nohup the signal stays ignored.
func pauseOnHangup(running *agent.Agent) (stop func()) {
	if signal.Ignored(syscall.SIGHUP) {
		return func() {}
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		for range hangups {
			running.TogglePause()
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
	}
}

// agentWebhookCmd posts recommendations.
type agentWebhookCmd struct {
	URL           string        `arg:"" name:"url" help:"URL to post to."`
	Header        []string      `sep:"none" placeholder:"NAME:VALUE" help:"HTTP header to add to each request."`
	SecretFile    []string      `type:"path" placeholder:"FILE" help:"Sign requests with the secret in this file. May be repeated while a secret is being replaced."`
	HTTPConfig    string        `name:"webhook-http-config" type:"path" placeholder:"FILE" help:"HTTP client settings as for promtool: tls_config, authorization, oauth2, proxy_url and so on."`
	Timeout       time.Duration `default:"10s" help:"Timeout of each request."`
	AllContainers bool          `help:"Also apply the recommendations of sidecars (tenant/name:container)."`
	TemporaryCPU  bool          `name:"temporary-cpu" help:"Also apply the temporary CPU of Kubernetes workloads. That must restart nothing."`
	agentFlags
}

// Help is shown after the flags.
func (*agentWebhookCmd) Help() string {
	return `Recommendations that change a size are posted as JSON; "target" is the size to apply. Leave replicas alone when they are those
of "current", as another autoscaler may have changed them. Each of any "groups" has a "target" of its own. Answer 2xx once it has been applied, 409 with
Retry-After while that is in progress, and 409 without it or 422 to refuse it for good. After any other answer, or none, it is
posted again until a newer recommendation replaces it. The header Idempotency-Key is the same for every attempt. With a secret,
requests are signed with HMAC-SHA256 in the header Tidemark-Signature.`
}

// Run posts until it is stopped.
func (c *agentWebhookCmd) Run(ctx context.Context, logger *slog.Logger) error {
	webhook := &agent.Webhook{URL: c.URL, Header: http.Header{}, SecretFiles: c.SecretFile, Timeout: c.Timeout, TemporaryCPU: c.TemporaryCPU}
	for _, header := range c.Header {
		name, value, found := strings.Cut(header, ":")
		if !found {
			return fmt.Errorf("--header: %q has no colon: write \"Name: value\"", header)
		}
		webhook.Header.Add(strings.TrimSpace(name), strings.TrimSpace(value))
	}
	if c.HTTPConfig != "" {
		client, err := httpconfig.NewClient(c.HTTPConfig)
		if err != nil {
			return fmt.Errorf("--webhook-http-config: %w", err)
		}
		defer client.CloseIdleConnections()
		webhook.Transport = client.Transport
	}
	if err := webhook.Check(); err != nil {
		return err
	}
	return c.run(ctx, "webhook", logger, func(config *agent.Config) error {
		config.Actuator, config.Filter.AllContainers = webhook, c.AllContainers
		config.Groups = true // The receiver also applies groups, which are additional replicas with a size of their own.
		return nil
	})
}

// agentExecCmd runs a program.
type agentExecCmd struct {
	Program       []string      `arg:"" help:"The program and its arguments, after --."`
	Timeout       time.Duration `default:"30s" help:"Timeout of each run."`
	AllContainers bool          `help:"Also apply the recommendations of sidecars (tenant/name:container)."`
	TemporaryCPU  bool          `name:"temporary-cpu" help:"Also apply the temporary CPU of Kubernetes workloads. That must restart nothing."`
	agentFlags
}

// Help is shown after the flags.
func (*agentExecCmd) Help() string {
	return `The program gets the recommendation as a line of JSON on standard input. The size to apply is also in the environment
variables TIDEMARK_TARGET_SERVICE, TIDEMARK_TARGET_CPU_MILLIS, TIDEMARK_TARGET_MEMORY_BYTES and TIDEMARK_TARGET_REPLICAS. Resources
without a variable are not changed. Where they are known, limits are in TIDEMARK_TARGET_CPU_LIMIT_MILLIS and _MEMORY_LIMIT_BYTES,
and the workload is in TIDEMARK_TARGET_CLUSTER, _NAMESPACE, _KIND, _WORKLOAD, _CONTAINER and _UID. If the policy has groups,
TIDEMARK_TARGET_GROUPS has the replicas of each, as in "small=3 large=0". While a part of the CPU is temporary,
TIDEMARK_TARGET_LASTING_CPU_MILLIS and _LASTING_CPU_LIMIT_MILLIS have what belongs in templates.

It exits with 0 when the service has that size, with 75 to be run again later, and with 77 to refuse the recommendation for
good. After any other status it is run again until a newer recommendation replaces this one. Its standard error is reported.

  tidemark agent exec --service 'prod/*' -- ./resize.sh --fast`
}

// Run runs the program again and again until it is stopped.
func (c *agentExecCmd) Run(ctx context.Context, logger *slog.Logger) error {
	program := &agent.Exec{Command: c.Program, Timeout: c.Timeout, TemporaryCPU: c.TemporaryCPU}
	if err := program.Check(); err != nil {
		return err
	}
	return c.run(ctx, "exec", logger, func(config *agent.Config) error {
		config.Actuator, config.Filter.AllContainers = program, c.AllContainers
		config.Groups = true // The program also applies groups, which are additional replicas with a size of their own.
		return nil
	})
}
