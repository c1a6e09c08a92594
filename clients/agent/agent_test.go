package agent_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	applied  = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
	refused  = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
	failed   = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED
	deferred = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server recommends what a test says.
type server struct {
	tidemarkv1.UnimplementedRecommendationServiceServer
	events chan *tidemarkv1.WatchRecommendationsResponse
	away   atomic.Bool
	latest sync.Map // of recommendations, or of the errors of GetRecommendation, by service

	mu      sync.Mutex
	reports []*tidemarkv1.ReportScalingRequest
	err     error // of ReportScaling
}

func (s *server) WatchRecommendations(_ *tidemarkv1.WatchRecommendationsRequest, stream tidemarkv1.RecommendationService_WatchRecommendationsServer) error {
	for !s.away.Load() {
		select {
		case event := <-s.events:
			if err := stream.Send(event); err != nil {
				return err
			}
		case <-time.After(10 * time.Second):
			if err := stream.Send(&tidemarkv1.WatchRecommendationsResponse{
				Event: &tidemarkv1.WatchRecommendationsResponse_Synced{Synced: &tidemarkv1.Synced{}},
			}); err != nil {
				return err
			}
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
	return status.Error(codes.Unavailable, "away")
}

func (s *server) ReportScaling(_ context.Context, r *tidemarkv1.ReportScalingRequest) (*tidemarkv1.ReportScalingResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return nil, s.err
	}
	s.reports = append(s.reports, r)
	return &tidemarkv1.ReportScalingResponse{}, nil
}

func (s *server) GetRecommendation(_ context.Context, r *tidemarkv1.GetRecommendationRequest) (*tidemarkv1.GetRecommendationResponse, error) {
	latest, _ := s.latest.Load(r.GetService())
	if err, ok := latest.(error); ok {
		return nil, err
	}
	return &tidemarkv1.GetRecommendationResponse{Recommendation: latest.(*tidemarkv1.Recommendation)}, nil
}

func (s *server) outcomes() (outcomes []tidemarkv1.ScalingOutcome) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, report := range s.reports {
		outcomes = append(outcomes, report.GetOutcome())
	}
	return outcomes
}

func (s *server) recommend(r *tidemarkv1.Recommendation) {
	s.latest.Store(r.GetService(), r)
	s.events <- &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Recommendation{Recommendation: r}}
	synctest.Wait()
}

func (s *server) remove(service string) {
	s.events <- &tidemarkv1.WatchRecommendationsResponse{Event: &tidemarkv1.WatchRecommendationsResponse_Removed{Removed: service}}
	synctest.Wait()
}

// advice recommends to change the CPU of a service.
func advice(service string, revision int64, from, to int32) *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Service: service, Revision: revision,
		Current: &tidemarkv1.Size{CpuMillis: from, MemoryBytes: 1 << 30, Replicas: 2},
		Target:  &tidemarkv1.Size{CpuMillis: to, MemoryBytes: 1 << 30, Replicas: 2},
	}
}

// recorder is an actuator that notes its attempts and answers as a test says.
type recorder struct {
	mu       sync.Mutex
	attempts []attempt
	answer   func(r *tidemarkv1.Recommendation) error
}

type attempt struct {
	service  string
	revision int64
	after    time.Duration // since the test began
}

var began = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // when the time of synctest begins

func (r *recorder) Apply(_ context.Context, recommendation *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	r.mu.Lock()
	r.attempts = append(r.attempts, attempt{recommendation.GetService(), recommendation.GetRevision(), time.Since(began)})
	r.mu.Unlock()
	if r.answer == nil {
		return nil, nil
	}
	return nil, r.answer(recommendation)
}

func (r *recorder) taken() []attempt {
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	attempts := r.attempts
	r.attempts = nil
	return attempts
}

func (r *recorder) services() (services []string) {
	for _, attempt := range r.taken() {
		services = append(services, attempt.service)
	}
	return services
}

// run calls a test in a bubble in which an agent follows a server, and returns that when the agent has stopped.
func run(t *testing.T, actuator agent.Actuator, change func(*agent.Config), test func(t *testing.T, s *server, a *agent.Agent)) (s *server) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s = &server{events: make(chan *tidemarkv1.WatchRecommendationsResponse)}
		listener := bufconn.Listen(1 << 20)
		rpc := grpc.NewServer()
		tidemarkv1.RegisterRecommendationServiceServer(rpc, s)
		go func() { _ = rpc.Serve(listener) }()
		client, err := tidemark.NewClient("passthrough:server", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
		require.NoError(t, err)

		// At the default rate a second change waits for a second, so a test that nothing is applied again would pass for the wrong reason.
		config := agent.Config{Client: client, Actuator: actuator, Name: "test", MaxChangesPerMinute: agent.NoLimit, Logger: slog.New(slog.DiscardHandler)}
		if change != nil {
			change(&config)
		}
		running := agent.New(config)
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- running.Run(ctx) }()
		synctest.Wait()
		test(t, s, running)
		stop()
		require.ErrorIs(t, <-done, context.Canceled)
		require.NoError(t, client.Close())
		rpc.Stop()
	})
	return s
}

func TestOnlyTargetsThatDifferAreApplied(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		observed := advice("prod/observed", 1, 1000, 1000)
		observed.Recommended = &tidemarkv1.Size{CpuMillis: 4000, MemoryBytes: 8 << 30, Replicas: 5}
		s.recommend(observed)
		done := advice("prod/done", 2, 1000, 2000)
		done.ScalingReport = &tidemarkv1.ScalingReport{Revision: 2, Outcome: applied}
		s.recommend(done)
		unknown := advice("prod/unknown", 3, 1000, 0)
		s.recommend(unknown)
		time.Sleep(time.Hour)
		require.Empty(t, actuator.taken())

		changed := advice("prod/changed", 4, 1000, 2000)
		changed.ScalingReport = &tidemarkv1.ScalingReport{Revision: 3, Outcome: applied}
		s.recommend(changed)
		require.Equal(t, []string{"prod/changed"}, actuator.services())
		require.Equal(t, []tidemarkv1.ScalingOutcome{applied}, s.outcomes())
		require.Equal(t, "test", s.reports[0].GetAgent())
		require.True(t, proto.Equal(changed.GetTarget(), s.reports[0].GetSize()))
	})
}

func TestLogGivesTheReasonThatAsksForTheChange(t *testing.T) {
	var log strings.Builder
	withLog := func(c *agent.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) }
	run(t, &recorder{}, withLog, func(_ *testing.T, s *server, _ *agent.Agent) {
		r := advice("prod/db", 1, 1000, 2000)
		r.Reasons = []*tidemarkv1.Reason{{Code: "SETTING_UNKNOWN", Message: "memory stays"}, {Code: "CPU_THROTTLED", Message: "it is throttled"}}
		r.Adjustments = []*tidemarkv1.Adjustment{{Cause: "CPU_THROTTLED"}}
		s.recommend(r)
	})
	require.Contains(t, log.String(), `reason="it is throttled"`)
}

func TestAttemptsAreRepeatedWhileTheRecommendationIsCurrent(t *testing.T) {
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error { return errors.New("quota") }}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 2000))
		time.Sleep(10 * time.Minute)
		attempts := actuator.taken()
		require.InDelta(t, 15, len(attempts), 1, "after 1, 2, 4 … seconds, then every minute")
		require.Equal(t, []tidemarkv1.ScalingOutcome{failed}, s.outcomes(), "the same failure is reported once")

		s.recommend(advice("prod/a", 2, 1000, 3000))
		require.EqualValues(t, 2, actuator.taken()[0].revision, "at once")
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 2, actuator.taken()[0].revision, "and soon again")

		s.recommend(advice("prod/a", 3, 1000, 1000))
		time.Sleep(time.Hour)
		require.Empty(t, actuator.taken(), "there is nothing to do any more")

		s.recommend(advice("prod/a", 4, 1000, 2000))
		s.remove("prod/a")
		actuator.taken()
		time.Sleep(time.Hour)
		require.Empty(t, actuator.taken(), "it is gone")
	})
}

func TestWhatAnErrorSays(t *testing.T) {
	for name, test := range map[string]struct {
		err  error
		want []time.Duration // of the attempts within an hour
	}{
		"refused":           {&agent.Error{Err: errors.New("no"), Outcome: refused}, []time.Duration{0}},
		"refused for now":   {&agent.Error{Err: errors.New("no"), Outcome: refused, RetryAfter: 25 * time.Minute}, []time.Duration{0, 25 * time.Minute, 50 * time.Minute}},
		"deferred":          {&agent.Error{Err: errors.New("no"), Outcome: deferred, RetryAfter: 40 * time.Minute}, []time.Duration{0, 40 * time.Minute}},
		"failed with delay": {fmt.Errorf("post: %w", &agent.Error{Err: errors.New("no"), RetryAfter: 50 * time.Minute}), []time.Duration{0, 50 * time.Minute}},
	} {
		t.Run(name, func(t *testing.T) {
			actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error { return test.err }}
			run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
				s.recommend(advice("prod/a", 1, 1000, 2000))
				time.Sleep(time.Hour)
				attempts := actuator.taken()
				var after []time.Duration
				for _, attempt := range attempts {
					after = append(after, attempt.after-attempts[0].after)
				}
				require.Equal(t, test.want, after)
			})
		})
	}
}

// Otherwise a stalled scale-down would stop counting against the brake.
func TestDeferredChangeIsReportedAgainEveryTwentyMinutes(t *testing.T) {
	actuator := &recorder{answer: func(*tidemarkv1.Recommendation) error {
		return &agent.Error{Err: errors.New("1 of 3 pods"), Outcome: deferred, RetryAfter: 10 * time.Second}
	}}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 2000, 1000))
		var want []tidemarkv1.ScalingOutcome
		for range 3 {
			want = append(want, deferred)
			time.Sleep(time.Minute)
			require.Equal(t, want, s.outcomes())
			time.Sleep(19 * time.Minute)
			require.Equal(t, want, s.outcomes(), "and not sooner")
		}
	})
}

func TestFirstAttemptsDoNotWaitForRepeats(t *testing.T) {
	actuator := &recorder{answer: func(r *tidemarkv1.Recommendation) error {
		if r.GetService() == "prod/new" {
			return nil
		}
		time.Sleep(30 * time.Second)
		return errors.New("timeout")
	}}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		for i := range 100 {
			s.recommend(advice(fmt.Sprintf("prod/%d", i), int64(i+1), 1000, 2000))
		}
		time.Sleep(time.Hour)
		actuator.taken()
		s.recommend(advice("prod/new", 1000, 1000, 2000))
		require.Equal(t, []string{"prod/new"}, actuator.services())
	})
}

func TestReportsWaitForTheServer(t *testing.T) {
	setError := func(s *server, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.err = err
	}
	starting := status.Error(codes.Unavailable, "starting")
	stopped := run(t, &recorder{}, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		setError(s, starting)
		s.recommend(advice("prod/a", 1, 1000, 2000))
		s.recommend(advice("prod/b", 2, 1000, 2000))
		time.Sleep(time.Hour)
		setError(s, nil)
		time.Sleep(2 * time.Minute)
		require.Equal(t, []tidemarkv1.ScalingOutcome{applied, applied}, s.outcomes())

		setError(s, starting)
		s.recommend(advice("prod/c", 3, 1000, 2000))
		time.Sleep(time.Hour)
		setError(s, nil)
	})
	require.Len(t, stopped.outcomes(), 3, "the last ones are sent when the agent stops")
}

func TestDryRunReportsNothing(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.DryRun = true }, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 2000))
		require.Len(t, actuator.taken(), 1)
		time.Sleep(time.Minute)
		require.Empty(t, s.outcomes())
	})
}

// observer is an actuator that knows what services have.
type observer struct {
	recorder
	size *tidemarkv1.Size
}

func (o *observer) Size(context.Context, string) (*tidemarkv1.Size, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.size, nil
}

func (o *observer) set(size *tidemarkv1.Size) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.size = size
}

func TestTheServerHearsOfSizesThatOthersHaveChanged(t *testing.T) {
	actuator := &observer{}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 1000))
		time.Sleep(time.Minute) // it is looked at every five minutes
		require.Empty(t, s.outcomes(), "its size is not known")
		actuator.set(&tidemarkv1.Size{CpuMillis: 1000, Replicas: 2})
		time.Sleep(time.Hour)
		require.Empty(t, s.outcomes(), "it is the same")
		actuator.set(&tidemarkv1.Size{CpuMillis: 500, Replicas: 2})
		time.Sleep(5 * time.Minute)
		require.Equal(t, []tidemarkv1.ScalingOutcome{deferred}, s.outcomes())
		require.EqualValues(t, 500, s.reports[0].GetSize().GetCpuMillis())
		require.Empty(t, actuator.taken(), "nothing is changed")

		s.recommend(advice("prod/a", 2, 500, 1000))
		time.Sleep(time.Hour)
		require.Equal(t, []tidemarkv1.ScalingOutcome{deferred, applied}, s.outcomes())
	})
}

// world is an actuator that remembers what services have, and fails as often as it succeeds.
type world struct {
	t     *testing.T
	mu    sync.Mutex
	sizes map[string]*tidemarkv1.Recommendation
	busy  map[string]bool
}

func (w *world) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	w.mu.Lock()
	if w.busy[r.GetService()] {
		w.t.Errorf("%s is changed twice at once", r.GetService())
	}
	if w.sizes[r.GetService()].GetRevision() > r.GetRevision() {
		w.t.Errorf("%s gets an older size after a newer one", r.GetService())
	}
	w.busy[r.GetService()] = true
	w.mu.Unlock()
	select {
	case <-time.After(rand.N(5 * time.Second)):
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.busy[r.GetService()] = false
	switch rand.IntN(4) {
	case 0:
		return nil, errors.New("failed")
	case 1:
		return nil, &agent.Error{Err: errors.New("wait"), Outcome: deferred, RetryAfter: rand.N(10 * time.Second)}
	default:
		w.sizes[r.GetService()] = r
		return nil, nil
	}
}

// However recommendations, failures and pauses mix, every service ends with its newest target.
func TestEveryServiceEndsWithItsTarget(t *testing.T) {
	for round := range 20 {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			w := &world{t: t, sizes: map[string]*tidemarkv1.Recommendation{}, busy: map[string]bool{}}
			limit := func(c *agent.Config) { c.MaxChangesPerMinute = []int{agent.NoLimit, 2, 60}[rand.IntN(3)] }
			run(t, w, limit, func(t *testing.T, s *server, a *agent.Agent) {
				newest := map[string]*tidemarkv1.Recommendation{}
				for revision := range int64(200) {
					service := fmt.Sprintf("prod/%d", rand.IntN(20))
					newest[service] = advice(service, revision+1, 1000, 1100+rand.Int32N(1000))
					if rand.IntN(4) == 0 {
						newest[service].Target = newest[service].Current
					}
					s.recommend(newest[service])
					time.Sleep(rand.N(time.Second))
					if rand.IntN(20) == 0 {
						a.TogglePause()
						time.Sleep(rand.N(5 * time.Second))
						a.TogglePause()
					}
				}
				time.Sleep(time.Hour)
				w.mu.Lock()
				defer w.mu.Unlock()
				for service, want := range newest {
					isApplied := proto.Equal(want.GetTarget(), w.sizes[service].GetTarget()) // perhaps with an earlier revision
					require.Equal(t, want.Target != want.Current, isApplied, "%s: got %v, want %v", service, w.sizes[service], want)
				}
			})
		})
	}
}
