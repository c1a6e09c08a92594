package server

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/storage"
)

// Config says how a server runs. Its fields are flags of the command line. In Go, Listen is required, and an empty HTTPListen disables the
// console. Any other field that is zero takes its default. A service is what Tidemark sizes, such as a container of a Deployment. A signal
// is an event that needs a quick answer, such as an OOM kill.
type Config struct {
	Listen      string           `default:"localhost:8433" placeholder:"HOST:PORT" help:"Address to listen on for gRPC."`
	HTTPListen  string           `name:"http-listen" default:"localhost:8434" placeholder:"HOST:PORT" help:"Address to listen on for the console, the HTTP API, /metrics, /healthz and /readyz. Empty to disable."`
	ExternalURL string           `name:"external-url" placeholder:"URL" help:"URL of the console behind a reverse proxy, such as https://ops.example.com/tidemark. Its path becomes the path prefix."`
	Policy      string           `type:"path" placeholder:"FILE" help:"Policy file, reloaded when it changes."`
	DefaultMode recommender.Mode `default:"enforce" enum:"enforce,up-only,observe-only,off" placeholder:"MODE" help:"Mode of the services for which the policy file gives none: ${enum}."`
	HoldFile    string           `type:"path" placeholder:"PATH" help:"Stop all changes while this file exists. Unlike tidemark hold, that needs no ClickHouse."`
	Brake       Share            `default:"5%" help:"Maximum share of services that may scale down within an hour, or off. At least 10 services always may."`

	Workers     Count         `default:"2" group:"Evaluations" placeholder:"N" help:"Number of batches to evaluate at a time, up to 64. One more worker is reserved for signals and manual requests."`
	BatchSize   Count         `default:"500" group:"Evaluations" placeholder:"N" help:"Maximum number of services to read and evaluate together, up to 500."`
	MaxAttempts Count         `default:"5" group:"Evaluations" placeholder:"N" help:"Failures in a row after which a service is FAILED until its next trigger. An outage of ClickHouse does not count."`
	MinBackoff  time.Duration `default:"1s" group:"Evaluations" placeholder:"DURATION" help:"Delay before the first retry of a service. It doubles with each failure."`
	MaxBackoff  time.Duration `default:"5m" group:"Evaluations" placeholder:"DURATION" help:"Longest delay before a retry."`

	Tokens       string `type:"path" group:"Security" placeholder:"FILE" help:"File with a line from tidemark token for each caller, reloaded when it changes."`
	TLSCert      string `type:"path" group:"Security" placeholder:"FILE" help:"Server certificate, reloaded when it changes."`
	TLSKey       string `type:"path" group:"Security" placeholder:"FILE" help:"Private key of the server certificate."`
	TLSClientCA  string `type:"path" group:"Security" placeholder:"FILE" help:"Require client certificates signed by a CA in this file, reloaded when it changes."`
	Insecure     bool   `group:"Security" help:"Allow everybody who can reach the gRPC port to call the server."`
	HTTPInsecure bool   `name:"http-insecure" group:"Security" help:"Serve the console and the HTTP API beyond loopback without --tokens."`

	CPUPrice    float64 `name:"cpu-price" group:"Prices" placeholder:"AMOUNT" help:"Price of one core for a month, to show what nodes cost and what requests are worth."`
	MemoryPrice float64 `group:"Prices" placeholder:"AMOUNT" help:"Price of one GiB of memory for a month."`
	Currency    string  `default:"USD" group:"Prices" placeholder:"CODE" help:"Currency of the prices."`

	LeaderElect bool   `group:"Several servers" help:"Elect a leader with a Kubernetes Lease. The other servers forward calls to it."`
	Lease       string `default:"tidemark/tidemark" group:"Several servers" placeholder:"NAMESPACE/NAME" help:"Namespace and name of the Lease."`
	Advertise   string `group:"Several servers" placeholder:"HOST:PORT" help:"Address at which other servers reach this one, such as $(POD_IP):8433."`
	Kubeconfig  string `type:"path" group:"Several servers" placeholder:"FILE" help:"Kubeconfig file. By default the pod's service account."`

	InsecureToken bool `group:"Several servers" help:"Forward the callers' tokens to the leader without TLS, as where a service mesh encrypts all traffic."`

	Listener     net.Listener        `kong:"-"` // in place of Listen, for tests
	HTTPListener net.Listener        `kong:"-"` // in place of HTTPListen, for tests
	Version      string              `kong:"-"`
	Metrics      prometheus.Gatherer `kong:"-"` // served beside the server's own; optional

	// WithoutAgents says that the server only serves a report or a test. No agent is then expected to apply recommendations, so no service
	// is marked as lacking one (the reason NO_AGENT).
	WithoutAgents bool `kong:"-"`
}

// Tables is what the server reads and writes. [storage.Open] returns the implementation on ClickHouse. Any other implementation must be
// safe for concurrent use, and its errors must wrap [storage.ErrUnavailable] during an outage. With only these methods, the server has no
// IngestService, HistoryService or OverrideService.
type Tables interface {
	// Histories returns the sizes, signals and the last recommender.Window of usage of the services, and leaves unknown ones out.
	Histories(ctx context.Context, services []string, now time.Time) (map[string]*storage.History, error)
	// Services returns the newest size of each service, deletions included, if it was stored after since. It may return more.
	Services(ctx context.Context, since time.Time) ([]storage.Service, error)
	// SaveSizes stores new sizes and deletions.
	SaveSizes(ctx context.Context, services []storage.Service) error
	// Recommendations yields the record with the highest revision of each service, including the deletions of the last day.
	Recommendations(ctx context.Context, yield func(storage.Record)) error
	// SaveRecommendations stores all changes or none.
	SaveRecommendations(ctx context.Context, changes []storage.Change) error
	// LoweredSince returns the services for which a scale-down was published since the given time, and when that first happened.
	LoweredSince(ctx context.Context, since time.Time) (map[string]time.Time, error)
	// Signals returns the services that have a signal which was stored within the lookback.
	Signals(ctx context.Context, lookback time.Duration) ([]storage.Arrival, error)
	// Health tells how fresh the usage is.
	Health(ctx context.Context) (storage.Health, error)
	api.History  // peak usage and past recommendations
	api.RunTable // the runs of scheduled evaluations
}

// Share is a part of a whole, written as "5%" or "off".
type Share float64

// BrakeOff is the value of Config.Brake that lets any number of services scale down at once.
const BrakeOff Share = -1

const defaultBrake Share = 0.05

// brakeShare returns the share of the fleet that may scale down within an hour, or 0 if there is no limit.
func (c *Config) brakeShare() float64 {
	if c.Brake == BrakeOff {
		return 0
	}
	return float64(cmp.Or(c.Brake, defaultBrake))
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Share) UnmarshalText(text []byte) error {
	if string(text) == "off" {
		*s = BrakeOff
		return nil
	}
	percent, ok := strings.CutSuffix(string(text), "%")
	value, err := strconv.ParseFloat(percent, 64)
	if !ok || err != nil || math.IsNaN(value) || value <= 0 || value > 100 {
		return fmt.Errorf("%q is not a percentage above 0 and up to 100: write one such as 5%%, or off", text)
	}
	*s = Share(value / 100)
	return nil
}

// Count is a number of things. On the command line it is at least 1.
type Count int

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Count) UnmarshalText(text []byte) error {
	value, err := strconv.Atoi(string(text))
	if err != nil || value < 1 {
		return fmt.Errorf("%.40q is not a count: write a whole number of at least 1", text)
	}
	*c = Count(value)
	return nil
}

const defaultWorkers, maxWorkers = 2, 64

func (c *Config) retries() queue.Retries {
	defaults := queue.DefaultRetries
	return queue.Retries{
		MaxAttempts: cmp.Or(int(c.MaxAttempts), defaults.MaxAttempts),
		MinBackoff:  cmp.Or(c.MinBackoff, defaults.MinBackoff), MaxBackoff: cmp.Or(c.MaxBackoff, defaults.MaxBackoff),
	}
}

func (c *Config) validateEvaluations() error {
	switch retries := c.retries(); {
	case c.Workers < 0 || c.Workers > maxWorkers:
		return fmt.Errorf("--workers %d is out of range: write a number from 1 to %d", c.Workers, maxWorkers)
	case c.BatchSize < 0 || c.BatchSize > evaluation.MaxBatchSize:
		return fmt.Errorf("--batch-size %d is out of range: write a number from 1 to %d", c.BatchSize, evaluation.MaxBatchSize)
	case c.Brake != BrakeOff && !(c.Brake >= 0 && c.Brake <= 1): // This form also refuses NaN.
		return fmt.Errorf("the Brake %v is out of range: write a share up to 1, such as 0.05, or server.BrakeOff", c.Brake)
	case retries.MaxAttempts < 0:
		return fmt.Errorf("--max-attempts %d is negative: write 1 for no retries", retries.MaxAttempts)
	case retries.MinBackoff < 0:
		return fmt.Errorf("--min-backoff %s is negative: write a duration such as 1s", retries.MinBackoff)
	case retries.MinBackoff > retries.MaxBackoff:
		return fmt.Errorf("--min-backoff %s is longer than --max-backoff %s: change one of them", retries.MinBackoff, retries.MaxBackoff)
	}
	return nil
}

var defaultModes = []recommender.Mode{"", recommender.ModeEnforce, recommender.ModeUpOnly, recommender.ModeObserveOnly, recommender.ModeOff}

// validate finds settings that contradict each other.
func (c *Config) validate() error {
	if err := cmp.Or(c.validatePrices(), c.validateEvaluations()); err != nil {
		return err
	}
	host, _, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	advertised, _, _ := net.SplitHostPort(c.Advertise)
	forwardsTokens := c.LeaderElect && c.Tokens != "" && !secretfile.IsLoopback(advertised)
	listensOnNetwork := !secretfile.IsLoopback(host) && c.Listener == nil
	switch {
	case listensOnNetwork && c.Tokens == "" && !c.Insecure:
		return fmt.Errorf("--listen %s would accept unauthenticated calls from other machines: give --tokens, or --insecure if the network is trusted", c.Listen)
	case !slices.Contains(defaultModes, c.DefaultMode):
		return fmt.Errorf("--default-mode %.40q is unknown: write enforce, up-only, observe-only or off", c.DefaultMode)
	case (c.TLSCert == "") != (c.TLSKey == ""):
		return fmt.Errorf("--tls-cert and --tls-key must be given together")
	case c.TLSClientCA != "" && c.TLSCert == "":
		return fmt.Errorf("--tls-client-ca needs --tls-cert")
	case c.LeaderElect && c.Advertise == "":
		return fmt.Errorf("--leader-elect needs --advertise, the address at which other servers reach this one")
	case forwardsTokens && c.TLSCert == "" && !c.InsecureToken:
		return fmt.Errorf("--leader-elect would forward the callers' tokens to the leader in clear text: " +
			"give --tls-cert and --tls-key, or --insecure-token if the network is trusted")
	}
	return nil
}
