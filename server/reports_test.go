package server_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

const (
	outcomeApplied  = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
	outcomeDeferred = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED
	outcomeRefused  = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
)

// reportOn sends an agent's report without a size, and returns the recommendation that the server then has.
func reportOn(t *testing.T, s *servertest.Server, r *tidemarkv1.Recommendation, outcome tidemarkv1.ScalingOutcome, message string) *tidemarkv1.Recommendation {
	t.Helper()
	request := &tidemarkv1.ReportScalingRequest{Service: r.GetService(), Revision: r.GetRevision(), Outcome: outcome, Message: message}
	_, err := recommendations(s).ReportScaling(t.Context(), request)
	require.NoError(t, err)
	return s.Evaluate(t, r.GetService())
}

func listedProblems(t *testing.T, s *servertest.Server) string {
	t.Helper()
	status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(t, err)
	return fmt.Sprint(status.GetProblems())
}

func TestServiceIsNotAppliedWhileAPodIsKilledBelowItsSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const service = "prod/orders"
		s := servertest.Start(t)
		s.AddService(t, service, nil)
		s.Kill(service)
		time.Sleep(time.Second)
		rescued := model.SizeFromAPI(reportOn(t, s, s.Evaluate(t, service), outcomeApplied, "").GetCurrent())

		s.SetSize(service, rescued, map[string]string{labelname.UndersizedPod: "orders-1"})
		require.Equal(t, outcomeDeferred, s.Evaluate(t, service).GetScalingReport().GetOutcome())
		s.Stop(t)
		s = servertest.StartOn(t, s.Tables, server.Config{})
		require.Contains(t, listedProblems(t, s), "prod/orders: a replica is smaller than its service: the pod orders-1")
		require.Equal(t, outcomeDeferred, reportOn(t, s, s.Evaluate(t, service), outcomeApplied, "").GetScalingReport().GetOutcome())

		s.SetSize(service, rescued, map[string]string{labelname.UndersizedUntil: time.Now().Format(time.RFC3339)})
		require.Equal(t, outcomeApplied, s.Evaluate(t, service).GetScalingReport().GetOutcome())
		require.NotContains(t, listedProblems(t, s), service)
	})
}

func TestServiceIsNotAppliedInACrashLoopAtItsSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const service = "prod/orders"
		s := startWithPolicy(t, "defaults: {mode: up-only, max: {memory: 9Gi}}")
		s.AddService(t, service, nil)
		for range 3 {
			s.Kill(service)
			time.Sleep(time.Minute)
		}
		raised := reportOn(t, s, s.Evaluate(t, service), outcomeApplied, "")
		require.Equal(t, outcomeApplied, raised.GetScalingReport().GetOutcome(), "the raise may be enough")
		s.Kill(service)
		require.Equal(t, outcomeDeferred, s.Evaluate(t, service).GetScalingReport().GetOutcome())
	})
}

func TestServiceIsNamedWhileItsAgentSaysThatItLacksPods(t *testing.T) {
	const service, words = "prod/orders", "a policy forbids new pods"
	for name, test := range map[string]struct {
		outcome                  tidemarkv1.ScalingOutcome
		isAboutChange, neverEnds bool
	}{
		"deferred":                        {outcome: outcomeDeferred},
		"refused":                         {outcome: outcomeRefused},
		"for a revision that was applied": {outcome: outcomeDeferred, isAboutChange: true},
		"by an agent that is gone":        {outcome: outcomeDeferred, neverEnds: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := startWithPolicy(t, "{}")
			s.AddService(t, service, nil)
			change := s.Evaluate(t, service)
			require.True(t, model.ScalesDown(change))
			reportOn(t, s, change, outcomeDeferred, "under way")
			require.NotContains(t, listedProblems(t, s), service, name)
			afterChange := reportOn(t, s, change, outcomeApplied, "")
			subject := afterChange
			if test.isAboutChange {
				subject = change
			}

			time.Sleep(time.Minute)
			reportOn(t, s, subject, test.outcome, words)
			s.SetSize(service, model.SizeFromAPI(afterChange.GetCurrent()), map[string]string{"release": "2"})
			require.Equal(t, test.outcome, s.Evaluate(t, service).GetScalingReport().GetOutcome(), name)
			require.Contains(t, listedProblems(t, s), words, name)
			preview, err := recommendations(s).Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service, Preview: true})
			require.NoError(t, err)
			require.Contains(t, fmt.Sprint(preview.GetSteps()), words, name)

			if test.neverEnds {
				time.Sleep(61 * time.Minute)
				s.SetSize(service, model.SizeFromAPI(afterChange.GetCurrent()), nil)
				s.Evaluate(t, service)
			} else {
				over := reportOn(t, s, subject, outcomeApplied, "")
				require.Equal(t, afterChange.GetBrakeEndTime().AsTime(), over.GetBrakeEndTime().AsTime(), name)
				require.Equal(t, model.SizeFromAPI(afterChange.GetCurrent()), model.SizeFromAPI(over.GetCurrent()), name)
			}
			require.NotContains(t, listedProblems(t, s), words, name)
		})
	}
}
