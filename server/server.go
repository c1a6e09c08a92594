package server

import (
	"cmp"
	"context"
	"log/slog"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/coverage"
	"github.com/tidemark-project/tidemark/server/internal/gateway"
	"github.com/tidemark-project/tidemark/server/internal/history"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/leader"
	"github.com/tidemark-project/tidemark/server/internal/overrideapi"
	"github.com/tidemark-project/tidemark/server/internal/overview"
	"github.com/tidemark-project/tidemark/server/internal/pools"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/server/tokens"
	"github.com/tidemark-project/tidemark/storage"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// stopGrace is how long calls and evaluations may go on when the server stops.
const stopGrace = 10 * time.Second

// Server answers calls. If it is the leader, it also evaluates services, which means that it computes their recommendations.
type Server struct {
	config   Config
	tables   Tables
	database database     // tables again if they are in ClickHouse, and else nil
	shared   sharedTables // tables again if other processes may write to them, and else nil
	log      *slog.Logger
	registry *prometheus.Registry

	queue         *queue.Queue // the services that wait for an evaluation
	state         *state.State // the latest recommendation of each service
	worker        *worker.Worker
	agents        *coverage.Agents // which services have an agent to apply changes; nil with Config.WithoutAgents
	policies      atomic.Pointer[policy.Set]
	policyFile    atomic.Pointer[[]byte] // the content of the policy file; nil without --policy
	written, held *policy.Set            // the file's policies, and a copy that stops all changes; only followFiles sets them
	callers       *tokens.Callers        // nil if everybody may call
	tls           *tlsFiles              // nil without TLS
	elector       *leader.Elector        // nil if there is one server only
	fence         *fence                 // finds out whether this leader was replaced; nil without an elector
	local         *bufconn.Listener      // for DialLocal
	health        *health.Server
	calls         *api.Recommendations
	ingest        *ingest.Service      // nil if the tables take no samples
	history       *history.Service     // nil without a database
	overview      *overview.Service    // nil likewise
	pools         *pools.Service       // nil likewise
	overrides     *overrideapi.Service // sizes that people have frozen or set; nil if the tables cannot store them
	components    ingest.Components    // the latest report of each source and agent
	ready         atomic.Bool          // the state is loaded
	start         time.Time
	ledSince      time.Time    // when the state was loaded, and every service enqueued
	problems      problems     // what the status shows
	damage        damage       // broken parts of ClickHouse's tables
	replica       replicaBlock // whether a ClickHouse replica lags
	burst         burst        // frees memory after large batches
	rivals        rivals       // other servers on the same tables

	externalURL *url.URL     // nil without --external-url
	consoleURL  atomic.Value // string
}

// database has the methods that only the tables of [storage.Open] have. A server on other tables lacks the features that need them.
type database interface {
	history.Tables
	overview.Tables
	pools.Tables
	Recycle(map[string]*storage.History)
	Backdated(ctx context.Context, since time.Time) (services []string, next time.Time, err error)
	NoticeRestore(context.Context) (time.Time, error)
	Lag() error
	OnLag(notify func())
	CheckOptional(context.Context) (missing, forbidden []string, err error)
	Skipped(context.Context) ([]string, error)
	CompleteRescues(context.Context, []*tidemarkv1.Recommendation) error
}

var _ database = (*clickhouse.DB)(nil)

// New checks the settings and puts the parts together. Nothing runs yet.
func New(config Config, tables Tables, log *slog.Logger) (*Server, error) {
	config.Lease = cmp.Or(config.Lease, "tidemark/tidemark")
	if err := config.validate(); err != nil {
		return nil, err
	}
	s := &Server{
		config: config, tables: tables, log: log, registry: prometheus.NewRegistry(), start: time.Now(),
		state: state.New(tables.SaveRecommendations), health: health.NewServer(), local: bufconn.Listen(1 << 20),
		problems: problems{texts: map[string]string{}, warnings: map[string]string{}},
	}
	s.health.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING) // until it has loaded the state
	if err := s.loadPolicies(); err != nil {
		return nil, err
	}
	var err error
	if config.ExternalURL != "" {
		if s.externalURL, err = gateway.ParseExternalURL(config.ExternalURL); err != nil {
			return nil, err
		}
	}
	if config.Tokens != "" {
		if s.callers, err = tokens.Load(config.Tokens); err != nil {
			return nil, err
		}
	}
	if s.tls, err = loadTLSFiles(&s.config); err != nil {
		return nil, err
	}
	s.shared, _ = tables.(sharedTables)
	if config.LeaderElect {
		if s.elector, err = leader.NewElector(config.Kubeconfig, config.Lease, config.Advertise); err != nil {
			return nil, err
		}
		s.fence = &fence{leader.NewFence(s.elector, s.shared, config.Lease)}
		s.state.Fence = s.fence
	}
	s.queue = queue.New(config.retries()) // after all checks, as it starts a goroutine
	s.worker = &worker.Worker{
		Queue: s.queue, State: s.state, Read: tables.Histories, Policies: s.policies.Load, Metrics: worker.NewMetrics(s.registry), Log: log,
		BatchSize: int(config.BatchSize), IsSoleLeader: s.isSoleLeader,
	}
	// From here on, each feature is switched on only if the tables have the methods that it needs.
	s.worker.MemoryPeaks, _ = tables.(evaluation.MemoryPeaks)
	s.calls = &api.Recommendations{
		Queue: s.queue, State: s.state, Worker: s.worker, History: tables, SaveSizes: tables.SaveSizes, Log: log,
	}
	if !config.WithoutAgents {
		s.agents = coverage.New(s.state)
		s.calls.AddAgent, s.worker.WhyUnserved, s.worker.Agents = s.agents.Add, s.agents.WhyUnserved, s.agents
	}
	if tables, ok := tables.(ingest.Tables); ok {
		s.ingest = ingest.New(tables, s.worker, &s.components)
		s.worker.Refusal, s.worker.IsUnconfirmed = s.ingest.Refusal, s.ingest.IsUnconfirmed
		s.calls.SaveReport, s.calls.SaveGroup = s.ingest.SaveReport, s.ingest.SaveGroup
	}
	if tables, ok := tables.(overrideapi.Tables); ok {
		s.overrides = overrideapi.New(tables, s.worker, &s.components)
		s.calls.ListOverrides = s.overrides.ListOverrides
	}
	if tables, ok := tables.(database); ok {
		s.database = tables
		s.worker.Recycle = func(histories map[string]*storage.History) {
			tables.Recycle(histories)
			s.burst.noteBatch(len(histories))
		}
		s.history = history.New(tables, s.state, s.policies.Load)
		s.history.ListOverrides, s.history.Overrides = s.calls.ListOverrides, s.worker.Overrides
		s.overview = overview.New(tables, s.state, s.policies.Load)
		s.history.AddAgentFacts, s.overview.AddAgentFacts = s.worker.AddAgentFacts, s.worker.AddAgentFacts
		s.pools = pools.New(tables, s.state, config.prices(), config.currency())
		s.calls.ListPools = s.pools.ListPools
	}
	s.registerMetrics()
	return s, nil
}

// leaseHeld reports whether this server is sure to be the only leader.
func (s *Server) leaseHeld() bool {
	return s.elector == nil || time.Now().Before(s.elector.HeldUntil())
}
