package sources_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/sources"
	"github.com/tidemark-project/tidemark/sources/cron"
	"github.com/tidemark-project/tidemark/sources/external"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// harness is a server and what its source has asked for.
type harness struct {
	*servertest.Server
	monitor *monitor.Monitor
	client  tidemarkv1.RecommendationServiceClient

	mu     sync.Mutex // guards the connection and all below
	asked  []*tidemarkv1.EnqueueRequest
	advice int
	log    strings.Builder
}

func newHarness(t *testing.T, services int) *harness {
	t.Helper()
	h := &harness{Server: servertest.Start(t), monitor: monitor.New("source")}
	h.client = tidemarkv1.NewRecommendationServiceClient(h)
	for i := range services {
		h.AddService(t, fmt.Sprintf("prod/db-%d", i), nil)
	}
	return h
}

// Invoke makes the harness a connection to whatever server there is.
func (h *harness) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	h.mu.Lock()
	conn := h.Conn
	h.mu.Unlock()
	err := conn.Invoke(ctx, method, request, response, options...)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch request := request.(type) {
	case *tidemarkv1.BatchEnqueueRequest:
		h.asked = append(h.asked, request.GetRequests()...)
	case *tidemarkv1.EvaluateRequest:
		if !request.GetPreview() {
			h.asked = append(h.asked, &tidemarkv1.EnqueueRequest{Service: request.GetService(), Trigger: request.GetTrigger()})
		}
	}
	return nil
}

func (h *harness) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errors.New("no source has a use for streams")
}

// takeAsked returns how often each service was asked for since the last call.
func (h *harness) takeAsked() map[string]int {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts := map[string]int{}
	for _, request := range h.asked {
		counts[request.GetService()]++
	}
	h.asked = nil
	return counts
}

func (h *harness) get(t *testing.T, service string) *tidemarkv1.Recommendation {
	t.Helper()
	response, err := h.client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
	require.NoError(t, err)
	return response.GetRecommendation()
}

// SaveAdvice is the part of ClickHouse that the source external needs.
func (h *harness) SaveAdvice(_ context.Context, advice []model.Advice) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.advice += len(advice)
	return nil
}

// takeAdvice returns how much advice was saved since the last call.
func (h *harness) takeAdvice() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	advice := h.advice
	h.advice = 0
	return advice
}

func (h *harness) logger() *slog.Logger { return slog.New(slog.NewTextHandler(h, nil)) }

// Write takes in the log.
func (h *harness) Write(line []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.log.Write(line)
}

// logged returns how often the log has a text.
func (h *harness) logged(text string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Count(h.log.String(), text)
}

// restart starts another server on the same tables.
func (h *harness) restart(t *testing.T) {
	t.Helper()
	started := servertest.StartOn(t, h.Tables, server.Config{WithoutAgents: true})
	h.mu.Lock()
	defer h.mu.Unlock()
	h.Conn = started.Conn
}

// run runs a source until the returned function is called, which checks that it stops at once.
func run(t *testing.T, source interface{ Run(ctx context.Context) }) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		source.Run(ctx)
	}()
	return func() {
		cancel()
		began := time.Now()
		<-done
		require.Less(t, time.Since(began), time.Second)
	}
}

func wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func TestCronAsksForEveryServiceOncePerPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 100)
		cron := func() *sources.Cron {
			return &sources.Cron{Server: h.client, Logger: h.logger()}
		}
		wait(10 * time.Minute)
		stop := run(t, cron())
		wait(time.Second)
		require.Len(t, h.takeAsked(), 100, "all of them were due")

		counts := map[string]int{}
		for minute := range 30 {
			end := time.Now().Add(time.Minute)
			if minute%7 == 3 { // a source that starts again leaves nothing out and repeats nothing
				stop()
				wait(11 * time.Second) // Until their batch, the last services still look due.
				stop = run(t, cron())
			}
			wait(time.Until(end))
			asked := h.takeAsked()
			require.Less(t, len(asked), 25, "the load is even")
			for service := range asked {
				counts[service]++
			}
		}
		require.Len(t, counts, 100)
		for service, count := range counts {
			require.Equal(t, 3, count, service)
		}
		stop()
	})
}

func TestSignalIsAnsweredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 3)
		defer run(t, &sources.ClickHouse{Server: h.client, Tables: h.Tables, Logger: h.logger()})()
		wait(time.Minute)
		require.Empty(t, h.takeAsked())

		h.Kill("prod/db-1")
		wait(2 * time.Second)
		r := h.get(t, "prod/db-1")
		require.Equal(t, []tidemarkv1.Trigger{tidemarkv1.Trigger_TRIGGER_SIGNAL}, r.GetTriggers())
		require.Greater(t, r.GetTarget().GetMemoryBytes(), r.GetCurrent().GetMemoryBytes())

		wait(10 * time.Minute)
		require.Equal(t, r.GetEvaluateTime().AsTime(), h.get(t, "prod/db-1").GetEvaluateTime().AsTime())
		require.Equal(t, []string{"prod/db-1"}, keys(h.takeAsked()))
	})
}

func TestObserveOnlyChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 2)
		stop := run(t, &sources.ClickHouse{Server: h.client, Tables: h.Tables, Interval: 2 * time.Second, ObserveOnly: true, Logger: h.logger()})
		wait(time.Minute)
		before := h.get(t, "prod/db-0")
		h.Kill("prod/db-0")
		wait(10 * time.Minute)
		stop()
		require.Equal(t, before.String(), h.get(t, "prod/db-0").String())
		require.Empty(t, h.takeAsked())
		require.Equal(t, 1, h.logged("service=prod/db-0"))
		require.Equal(t, 1, h.logged("at the next sweep"))
	})
}

func TestSlowAdviceHarmsNobodyElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 50)
		replicas := int64(3)
		ask := func(ctx context.Context, service string) (recommender.Advice, error) {
			switch service {
			case "prod/db-7":
				return recommender.Advice{}, errors.New("no")
			case "prod/db-8":
				wait := time.NewTimer(5 * time.Second)
				defer wait.Stop()
				select {
				case <-wait.C:
				case <-ctx.Done():
				}
				return recommender.Advice{}, errors.New("slow")
			}
			return recommender.Advice{Time: time.Now(), Size: size.Size{Replicas: replicas}}, nil
		}
		source := &external.External{Server: h.client, Tables: h, Ask: ask, Interval: time.Minute, Logger: h.logger()}
		stop := run(t, source)
		wait(2 * time.Second)
		require.Equal(t, 48, h.takeAdvice())
		require.Len(t, h.takeAsked(), 48, "new advice is followed at once")

		wait(3 * time.Minute)
		require.GreaterOrEqual(t, h.takeAdvice(), 2*48)
		require.Empty(t, h.takeAsked(), "the same advice changes nothing")
		stop()
	})
}

// TestOutages holds for every source: it starts before its server, is interrupted by any outage, and goes on afterwards.
func TestOutages(t *testing.T) {
	schedules := filepath.Join(t.TempDir(), "schedules.yaml")
	require.NoError(t, os.WriteFile(schedules, []byte("schedules: [{name: sweep, every: 1m}]"), 0o600))
	for name, newSource := range map[string]func(*harness) interface{ Run(context.Context) }{
		"cron": func(h *harness) interface{ Run(context.Context) } {
			return &sources.Cron{Server: h.client, Period: time.Minute, Logger: h.logger(), Monitor: h.monitor}
		},
		"schedules": func(h *harness) interface{ Run(context.Context) } {
			client := struct {
				tidemarkv1.RecommendationServiceClient
				tidemarkv1.RunServiceClient
			}{h.client, tidemarkv1.NewRunServiceClient(h)}
			return &cron.Schedules{Server: client, File: schedules, Logger: h.logger(), Monitor: h.monitor}
		},
		"clickhouse": func(h *harness) interface{ Run(context.Context) } {
			return &sources.ClickHouse{Server: h.client, Tables: h.Tables, Interval: 2 * time.Second, Logger: h.logger(), Monitor: h.monitor}
		},
		"external": func(h *harness) interface{ Run(context.Context) } {
			advice := int64(0)
			ask := func(context.Context, string) (recommender.Advice, error) {
				advice++
				return recommender.Advice{Size: size.Size{Replicas: advice}}, nil
			}
			return &external.External{Server: h.client, Tables: h, Ask: ask, Interval: time.Minute, Logger: h.logger(), Monitor: h.monitor}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHarness(t, 1)
				h.Stop(t)
				h.Kill("prod/db-0")
				stop := run(t, newSource(h))
				wait(5 * time.Second)
				require.Empty(t, h.monitor.State().GetProblems(), "the server may still be starting")
				wait(3 * time.Minute)
				require.Len(t, h.monitor.State().GetProblems(), 1)
				require.HTTPError(t, h.monitor.Handler().ServeHTTP, "GET", "/readyz", nil)
				wait(10 * time.Minute)
				require.Empty(t, h.takeAsked())
				require.Equal(t, 1, h.logged("interrupted"))

				h.restart(t)
				h.Kill("prod/db-0")
				wait(time.Minute + 10*time.Second)
				require.NotEmpty(t, h.takeAsked())
				require.NotZero(t, h.logged("working again"))
				require.Empty(t, h.monitor.State().GetProblems())
				require.HTTPSuccess(t, h.monitor.Handler().ServeHTTP, "GET", "/readyz", nil)
				require.Regexp(t, `poll_failures_total\S+ [1-9]`, assert.HTTPBody(h.monitor.Handler().ServeHTTP, "GET", "/metrics", nil))
				stop()
			})
		})
	}
}

func keys(counts map[string]int) []string {
	names := make([]string, 0, len(counts))
	for name := range counts {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// serverAhead is a server whose clock was a day ahead when it last evaluated its services.
type serverAhead struct {
	tidemarkv1.RecommendationServiceClient
}

func (s serverAhead) ListRecommendations(
	ctx context.Context, request *tidemarkv1.ListRecommendationsRequest, options ...grpc.CallOption,
) (*tidemarkv1.ListRecommendationsResponse, error) {
	response, err := s.RecommendationServiceClient.ListRecommendations(ctx, request, options...)
	for _, r := range response.GetRecommendations() {
		r.EvaluateTime = timestamppb.New(time.Now().AddDate(0, 0, 1))
	}
	return response, err
}

func TestCronDoesNotWaitForAnEvaluationThatIsDatedInTheFuture(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, 5)
		defer run(t, &sources.Cron{Server: serverAhead{h.client}, Logger: h.logger()})()
		for range 3 {
			wait(10 * time.Minute)
			asked := h.takeAsked()
			require.Len(t, asked, 5)
			for service, times := range asked {
				require.LessOrEqual(t, times, 3, service)
			}
		}
	})
}
