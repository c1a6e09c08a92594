package agent_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/agent"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

type edit = func(*tidemarkv1.Recommendation)

// revised returns the next revision of a recommendation, with some edits.
func revised(r *tidemarkv1.Recommendation, edits ...edit) *tidemarkv1.Recommendation {
	next := proto.CloneOf(r)
	next.Revision, next.Reasons = r.GetRevision()+1, nil
	for _, edit := range edits {
		edit(next)
	}
	return next
}

// slowActuator takes 12 seconds for each change.
func slowActuator() *recorder {
	return &recorder{answer: func(*tidemarkv1.Recommendation) error {
		time.Sleep(12 * time.Second)
		return nil
	}}
}

func (s *server) lastReport() *tidemarkv1.ReportScalingRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reports[len(s.reports)-1]
}

// evaluated says when a revision was evaluated, and when the server stored a report about the first one, since the test began.
func evaluated(after time.Duration, outcome tidemarkv1.ScalingOutcome, storedAfter time.Duration) edit {
	return func(r *tidemarkv1.Recommendation) {
		r.EvaluateTime = timestamppb.New(began.Add(after))
		r.ScalingReport = &tidemarkv1.ScalingReport{Revision: 1, Outcome: outcome, ReportTime: timestamppb.New(began.Add(storedAfter))}
	}
}

func TestAnAppliedTargetCountsForEveryRevisionThatHasIt(t *testing.T) {
	const during, after = time.Second, 15 * time.Second
	onlyReasons := func(*tidemarkv1.Recommendation) {}
	autoscaled := func(r *tidemarkv1.Recommendation) { r.Current.Replicas, r.Target.Replicas = 5, 5 }
	halfway := func(r *tidemarkv1.Recommendation) { r.Current.CpuMillis = 1500 }
	for name, test := range map[string]struct {
		arrives time.Duration
		edit    edit
		runs    int
	}{
		"other reasons during the change":      {during, onlyReasons, 1},
		"other reasons after it":               {after, onlyReasons, 1},
		"an autoscaler during it":              {during, autoscaled, 1},
		"an autoscaler after it":               {after, autoscaled, 1},
		"a source sees it halfway":             {during, halfway, 1},
		"evaluated just before the report":     {after, evaluated(11*time.Second, applied, 12*time.Second), 1},
		"evaluated after a report of progress": {after, evaluated(11*time.Second, deferred, 5*time.Second), 1},

		"other CPU":                        {during, func(r *tidemarkv1.Recommendation) { r.Target.CpuMillis = 3000 }, 2},
		"other memory":                     {after, func(r *tidemarkv1.Recommendation) { r.Target.MemoryBytes *= 2 }, 2},
		"replicas too":                     {during, func(r *tidemarkv1.Recommendation) { r.Target.Replicas = 3 }, 2},
		"other limits":                     {during, func(r *tidemarkv1.Recommendation) { r.TargetLimits = &tidemarkv1.Limits{CpuMillis: 4000} }, 2},
		"a group too":                      {during, func(r *tidemarkv1.Recommendation) { r.Groups = []*tidemarkv1.Group{{Name: "a", Target: r.GetTarget()}} }, 2},
		"a workload that was created anew": {after, func(r *tidemarkv1.Recommendation) { r.Workload = &tidemarkv1.Workload{Uid: "b"} }, 2},

		"somebody sets another size": {after, halfway, 2},
		"somebody changes it back": {after, func(r *tidemarkv1.Recommendation) {
			r.LastChange = &tidemarkv1.LastChange{ChangeTime: timestamppb.Now()}
		}, 2},
		"evaluated after the report":  {after, evaluated(13*time.Second, applied, 12*time.Second), 2},
		"the report is in the future": {after, evaluated(13*time.Second, applied, time.Hour), 2},
	} {
		t.Run(name, func(t *testing.T) {
			actuator := slowActuator()
			run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
				first := advice("prod/a", 1, 1000, 2000)
				first.Reasons = []*tidemarkv1.Reason{{Code: "NO_AGENT"}}
				s.recommend(first)
				time.Sleep(test.arrives)
				second := revised(first, test.edit)
				s.recommend(second)
				time.Sleep(time.Minute)
				require.Len(t, actuator.taken(), test.runs)

				// The server shows this report to an agent that restarts, and records its size.
				report := s.lastReport()
				require.Equal(t, applied, report.GetOutcome())
				require.EqualValues(t, 2, report.GetRevision())
				require.True(t, proto.Equal(second.GetTarget(), report.GetSize()), "%v", report)
			})
		})
	}
}

// controller is a recorder that also is an agent.Controller.
type controller struct{ *recorder }

func (c controller) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	size, err := c.Apply(ctx, r)
	return size, nil, err
}

func (controller) Run(ctx context.Context, _ func() agent.Pause) error {
	<-ctx.Done()
	return ctx.Err()
}

func (controller) Observe(string, *tidemarkv1.Recommendation) bool { return true }

func TestATargetIsAppliedAgainOnceTheServerHasSeenItAndLostIt(t *testing.T) {
	for _, seenAfter := range []time.Duration{time.Second, time.Minute} {
		plain, controlled := slowActuator(), slowActuator()
		for recorded, actuator := range map[*recorder]agent.Actuator{plain: plain, controlled: controller{controlled}} {
			run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
				s.recommend(advice("prod/a", 1, 1000, 2000))
				time.Sleep(seenAfter)
				s.recommend(advice("prod/a", 2, 2000, 2000))
				time.Sleep(time.Minute)
				s.recommend(advice("prod/a", 3, 1000, 2000))
				time.Sleep(time.Minute)
				require.Len(t, recorded.taken(), 2, "%T, seen after %v", actuator, seenAfter)
			})
		}
	}
}

func TestATargetIsAppliedAgainWhenTheActuatorFindsAnotherSize(t *testing.T) {
	actuator := &observer{}
	run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 2000))
		actuator.set(&tidemarkv1.Size{CpuMillis: 1000})
		s.recommend(advice("prod/a", 2, 1000, 2000))
		require.Len(t, actuator.taken(), 1)
		s.recommend(advice("prod/a", 3, 1000, 2000))
		require.Len(t, actuator.taken(), 1)
	})
}

// Relays have a service rechecked whenever their autoscaler's object changes.
func TestARecheckRepeatsNoAppliedChange(t *testing.T) {
	actuator := controller{&recorder{}}
	run(t, actuator, nil, func(t *testing.T, s *server, a *agent.Agent) {
		r := advice("prod/a", 1, 1000, 2000)
		s.recommend(r)
		a.Recheck("prod/a", func(string) *tidemarkv1.Recommendation { return r })
		require.Len(t, actuator.taken(), 1)
		require.Len(t, s.outcomes(), 1)
	})
}

// stepper is an actuator that adds 500 millicores at a time.
type stepper struct{ *recorder }

func (s stepper) Apply(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	_, err := s.recorder.Apply(ctx, r)
	return &tidemarkv1.Size{CpuMillis: r.GetCurrent().GetCpuMillis() + 500}, err
}

func TestAStepCountsOnlyForRevisionsThatStartWhereItDid(t *testing.T) {
	for current, runs := range map[int32]int{1000: 1, 1500: 2} {
		actuator := stepper{slowActuator()}
		run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
			s.recommend(advice("prod/a", 1, 1000, 2000))
			s.recommend(advice("prod/a", 2, current, 2000))
			time.Sleep(time.Minute)
			require.Len(t, actuator.taken(), runs)
		})
	}
}

func TestAnAppliedSurgeIsNotRepeatedWhileTheRestWaits(t *testing.T) {
	for _, arrives := range []time.Duration{time.Second, time.Minute} {
		surges := make(chan struct{}, 10)
		actuator := &recorder{answer: func(r *tidemarkv1.Recommendation) error {
			if r.GetTarget().GetMemoryBytes() != r.GetCurrent().GetMemoryBytes() {
				return &agent.Error{Err: errors.New("later"), Outcome: deferred, RetryAfter: time.Hour}
			}
			surges <- struct{}{}
			time.Sleep(12 * time.Second)
			return nil
		}}
		run(t, actuator, nil, func(t *testing.T, s *server, _ *agent.Agent) {
			r := temporary("prod/a", 1000, 2000)
			r.Target.MemoryBytes *= 2
			s.recommend(r)
			time.Sleep(arrives)
			s.recommend(revised(r))
			time.Sleep(time.Minute)
			require.Len(t, surges, 1)
		})
	}
}

func TestADryRunReportsNoLaterRevisionEither(t *testing.T) {
	actuator := &recorder{}
	run(t, actuator, func(c *agent.Config) { c.DryRun = true }, func(t *testing.T, s *server, _ *agent.Agent) {
		s.recommend(advice("prod/a", 1, 1000, 2000))
		s.recommend(advice("prod/a", 2, 1000, 2000))
		require.Len(t, actuator.taken(), 1)
		require.Empty(t, s.outcomes())
	})
}
