package server_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/export/manifest" //nolint:depguard // The test shows that a surge never reaches Git.
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// addThrottled adds a service whose request of 1 core fits its usage, and that has just been throttled at its limit.
func addThrottled(t *testing.T, s *servertest.Server, service string, limit int64, labels map[string]string) {
	t.Helper()
	require.NoError(t, s.SaveSizes(t.Context(), []model.Service{{
		Name: service, Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}, Limits: size.Limits{Known: true, CPUMillis: limit}, Labels: labels,
	}}))
	s.SetUsage(service, 850, 800<<20)
	require.False(t, model.HasChange(s.Evaluate(t, service)))
	s.Surge(service, recommender.IncidentThrottled, limit)
	_, err := recommendations(s).Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: service, Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL, Surge: true})
	require.NoError(t, err)
}

func complaints(t *testing.T, s *servertest.Server) string {
	t.Helper()
	status, err := tidemarkv1.NewQueueServiceClient(s.Conn).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(t, err)
	return fmt.Sprint(status.GetProblems(), status.GetWarnings())
}

func TestSurgeOfAFleetTouchesNeitherBrakeNorAlarmNorReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const services = 30 // three times the brake's budget
		config := server.Config{Brake: 0.05}
		s := servertest.StartOn(t, servertest.NewTables(), config)
		for i := range int64(services) {
			addThrottled(t, s, fmt.Sprint("prod/", i), 1000+i%2*1000, nil) // With the higher limit, only that moves.
		}
		changing := func() []*tidemarkv1.Recommendation {
			time.Sleep(15 * time.Second)
			page, err := recommendations(s).ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{Filter: &tidemarkv1.Filter{MinChangePercent: 10}})
			require.NoError(t, err)
			saved, err := recommendations(s).GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})
			require.NoError(t, err)
			require.InDelta(t, services, saved.GetTotal().GetCurrent().GetCpuCores(), 1e-9)
			require.InDelta(t, services, saved.GetTotal().GetRecommended().GetCpuCores(), 1e-9)
			require.Zero(t, saved.GetTotal().GetPast().GetChanges())
			require.NotRegexp(t, "prod/|got a target with more", complaints(t, s))
			return page.GetRecommendations()
		}
		applyAll := func(cause string) {
			all := changing()
			require.Len(t, all, services, cause)
			for _, entry := range manifest.NewEntries(all) {
				require.Zero(t, entry.Change())
			}
			for _, r := range all {
				require.Equal(t, cause, model.Adjustment(r, size.CPU).GetCause())
				_, err := recommendations(s).ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
					Service: r.GetService(), Revision: r.GetRevision(), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED,
				})
				require.NoError(t, err)
			}
			require.Empty(t, changing())
		}
		applyAll("CPU_AT_LIMIT")
		for range 7 {
			time.Sleep(recommender.SlotLength)
			for i := range services {
				s.SetUsage(fmt.Sprint("prod/", i), 850, 800<<20)
			}
		}
		applyAll("CPU_GIVEN_BACK")

		s.Stop(t)
		s = servertest.StartOn(t, s.Tables, config)
		for i := range 10 {
			service := fmt.Sprint("prod/idle-", i)
			s.AddService(t, service, nil)
			require.True(t, model.ScalesDown(s.Evaluate(t, service)), "the whole budget is left")
		}
	})
}

func TestShortageOfCPUNeedsAttentionUnlessItIsAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		held := map[string]string{"tidemark.dev/hold-until": "2099-01-01"}
		addThrottled(t, s, "prod/held", 1000, held)
		addThrottled(t, s, "prod/held-limit", 2000, held)
		addThrottled(t, s, "prod/hpa", 1000, map[string]string{labelname.Autoscaler: "web", labelname.AutoscaledBy: "cpu"})
		addThrottled(t, s, "prod/quota", 1000, nil)
		needAttention := func() (names []string) {
			time.Sleep(time.Second)
			found, err := tidemarkv1.NewFleetServiceClient(s.Conn).SearchServices(t.Context(), &tidemarkv1.SearchServicesRequest{})
			require.NoError(t, err)
			for _, one := range found.GetServices() {
				if one.GetAttention() != tidemarkv1.Attention_ATTENTION_UNSPECIFIED {
					names = append(names, one.GetRecommendation().GetService())
				}
			}
			return names
		}
		require.ElementsMatch(t, []string{"prod/held", "prod/held-limit", "prod/hpa"}, needAttention())
		require.Regexp(t, "prod/hpa: its raise is held: [^/]*the autoscaler", complaints(t, s))
		require.Regexp(t, `2 services lack CPU or memory, .* such as prod/held, prod/held-limit: [^/]*on hold until 2099`, complaints(t, s))

		time.Sleep(11 * time.Minute)
		s.Surge("prod/held", recommender.IncidentThrottled, 1000)
		s.Surge("prod/quota", recommender.IncidentThrottled, 1000)
		s.Evaluate(t, "prod/held")
		revision := s.Evaluate(t, "prod/quota").GetRevision()
		require.Contains(t, needAttention(), "prod/quota")
		_, err := recommendations(s).ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
			Service: "prod/quota", Revision: revision, Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, Constraint: "ResourceQuota team",
		})
		require.NoError(t, err)
		require.Regexp(t, "prod/held: short of CPU: [^/]*on hold until 2099.*prod/quota: short of CPU: [^/]*ResourceQuota team", complaints(t, s))
	})
}

func TestFailingEvaluationsWithdrawTheLastingTargetToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := servertest.Start(t)
		addThrottled(t, s, "prod/db", 4000, nil)
		s.SetUsage("prod/db", 1500, 800<<20)
		require.True(t, model.HasChange(model.Lasting(s.Evaluate(t, "prod/db"))))
		s.Fail(errors.New("unreadable"))
		_, err := recommendations(s).Enqueue(t.Context(), &tidemarkv1.EnqueueRequest{Service: "prod/db"})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		response, err := recommendations(s).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
		require.NoError(t, err)
		require.NotNil(t, response.GetRecommendation().GetLastingCpu())
		require.False(t, model.HasChange(model.Lasting(response.GetRecommendation())))
	})
}
