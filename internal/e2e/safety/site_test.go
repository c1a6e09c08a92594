package safety

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

const (
	gib    = 1 << 30
	places = 10 // of the brake, in a small fleet

	running, onHold = "hold: false\n", "hold: true\n"
)

var (
	large = size.Size{CPUMillis: 8000, MemoryBytes: 32 * gib, Replicas: 1}
	quiet = slog.New(slog.DiscardHandler)
)

func names(count int) (services []string) {
	for i := range count {
		services = append(services, fmt.Sprintf("prod/db-%03d", i))
	}
	return services
}

// site is a server and an agent, each of which can be stopped and started.
type site struct {
	*tidemark.Client
	t                     *testing.T
	tables                server.Tables
	config                server.Config
	listener              atomic.Pointer[bufconn.Listener]
	stopServer, stopAgent func()
}

func newSite(t *testing.T, tables server.Tables) *site {
	s := &site{t: t, tables: tables, stopServer: func() {}, stopAgent: func() {}}
	s.config = server.Config{Listen: "localhost:0", Brake: 0.05, Policy: filepath.Join(t.TempDir(), "policy.yaml")}
	s.setPolicy(running)
	conn, err := grpc.NewClient("passthrough:///tidemark", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Second, Multiplier: 1, MaxDelay: time.Second}, MinConnectTimeout: time.Minute}),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return s.listener.Load().DialContext(ctx) }))
	require.NoError(t, err)
	s.Client = tidemark.FromConn(conn)
	t.Cleanup(func() {
		s.stopAgent()
		s.stopServer()
		_ = conn.Close()
	})
	return s
}

func (s *site) setPolicy(text string) {
	require.NoError(s.t, os.WriteFile(s.config.Policy+".new", []byte(text), 0o600))
	require.NoError(s.t, os.Rename(s.config.Policy+".new", s.config.Policy))
}

func background(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	done.Go(func() { run(ctx) })
	return func() {
		cancel()
		done.Wait()
	}
}

// startServer replaces the server. It does not wait until the new one is ready.
func (s *site) startServer() {
	s.stopServer()
	s.listener.Store(bufconn.Listen(1 << 16))
	s.config.Listener = s.listener.Load()
	made, err := server.New(s.config, s.tables, quiet)
	require.NoError(s.t, err)
	s.stopServer = background(func(ctx context.Context) { assert.NoError(s.t, made.Run(ctx)) })
}

type actuator func(*tidemarkv1.Recommendation) error

func (a actuator) Apply(_ context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	return nil, a(r)
}

func (s *site) startAgent(perMinute int, apply actuator) {
	s.stopAgent()
	made := agent.New(agent.Config{Client: s.Client, Actuator: apply, Name: "test", MaxChangesPerMinute: cmp.Or(perMinute, agent.NoLimit), Logger: quiet})
	s.stopAgent = background(func(ctx context.Context) {
		err := made.Run(ctx)
		assert.Error(s.t, ctx.Err(), "the agent ended: %v", err)
	})
}

func (s *site) await(what string, condition func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !condition(); time.Sleep(50 * time.Millisecond) {
		require.True(s.t, time.Now().Before(deadline), "waiting for %s", what)
	}
}

// list waits until every service has been evaluated.
func (s *site) list() (all []*tidemarkv1.Recommendation) {
	s.t.Helper()
	s.await("recommendations", func() bool {
		response, err := s.ListRecommendations(s.t.Context(), &tidemarkv1.ListRecommendationsRequest{})
		all = response.GetRecommendations()
		return err == nil && !slices.ContainsFunc(all, func(r *tidemarkv1.Recommendation) bool { return r.GetRevision() == 0 })
	})
	return all
}

func (s *site) scalingDown() (services []string) {
	s.t.Helper()
	for _, r := range s.list() {
		if current(r).Exceeds(target(r)) {
			services = append(services, r.GetService())
		}
	}
	return services
}

func (s *site) evaluate(service string) *tidemarkv1.Recommendation {
	s.t.Helper()
	s.list()
	response, err := s.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(s.t, err)
	return response.GetRecommendation()
}

func (s *site) awaitStatus(text string) {
	s.t.Helper()
	s.await("the status to say "+text, func() bool {
		status, _ := s.GetStatus(s.t.Context(), &tidemarkv1.GetStatusRequest{})
		return strings.Contains(fmt.Sprint(status.GetProblems(), status.GetWarnings()), text)
	})
}

// watch returns a function that counts the services which a watcher would change now.
func (s *site) watch() (changing func() int) {
	var mu sync.Mutex
	services := map[string]bool{}
	s.t.Cleanup(background(func(ctx context.Context) {
		for event, err := range s.Watch(ctx, nil) {
			if err != nil {
				assert.Error(s.t, ctx.Err(), "the watch ended: %v", err)
				return
			}
			mu.Lock()
			r := event.Recommendation
			delete(services, r.GetService())
			if current(r) != target(r) {
				services[r.GetService()] = true
			}
			mu.Unlock()
		}
	}))
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(services)
	}
}

func current(r *tidemarkv1.Recommendation) size.Size { return model.SizeFromAPI(r.GetCurrent()) }
func target(r *tidemarkv1.Recommendation) size.Size  { return model.SizeFromAPI(r.GetTarget()) }

func codes(r *tidemarkv1.Recommendation) (all []string) {
	for _, reason := range r.GetReasons() {
		all = append(all, reason.GetCode())
	}
	return all
}
