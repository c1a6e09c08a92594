package tidemark_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

type (
	request  = tidemarkv1.WatchRecommendationsRequest
	coverage = tidemarkv1.Coverage
)

type coveredSite struct {
	*servertest.Server
	t      *testing.T
	client *tidemark.Client
}

func startCovered(t *testing.T, tables *servertest.Tables) coveredSite {
	s := servertest.StartOn(t, tables, server.Config{Brake: 0.05})
	client, err := tidemark.NewClient(s.Target, s.Dial...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return coveredSite{s, t, client}
}

// add adds a service in the cluster eu that has too much CPU.
func (s coveredSite) add(namespace, name string) {
	service := namespace + "/" + name
	require.NoError(s.t, s.SaveSizes(s.t.Context(), []model.Service{{
		Name: service, Size: size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 1},
		Limits: size.Limits{Known: true}, Workload: &tidemarkv1.Workload{Cluster: "eu", Namespace: namespace, Kind: "Deployment", Name: name},
	}}))
	s.SetUsage(service, 500, 7<<30)
	s.Evaluate(s.t, service)
}

func (s coveredSite) watch(r *request, covers func() *coverage) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	go func() {
		for event, err := range s.client.WatchCovering(ctx, r, covers) {
			if ctx.Err() == nil {
				assert.NoError(s.t, err)
			}
			assert.NoError(s.t, event.Interrupted)
		}
	}()
	return cancel
}

func (s coveredSite) get(service string) *tidemarkv1.Recommendation {
	response, err := s.client.GetRecommendation(s.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
	require.NoError(s.t, err)
	return response.GetRecommendation()
}

func whyUnserved(r *tidemarkv1.Recommendation) string {
	for _, why := range r.GetReasons() {
		if why.GetCode() == reason.NoAgent {
			return why.GetMessage()
		}
	}
	return ""
}

func TestChangeThatNoWatchCoversSaysSoAndKeepsItsTarget(t *testing.T) {
	const none = "no agent serves its namespace"
	for name, test := range map[string]struct {
		request *request
		why     string
	}{
		"no coverage":       {&request{}, ""},
		"large changes":     {&request{Filter: &tidemarkv1.Filter{MinChangePercent: 10}}, ""},
		"its namespace":     {&request{Coverage: &coverage{Cluster: "eu", Namespaces: []string{"shop", "lab"}}}, ""},
		"another namespace": {&request{Coverage: &coverage{Namespaces: []string{"lab"}}}, none},
		"another cluster":   {&request{Coverage: &coverage{Cluster: "us", AllNamespaces: true}}, none},
		"a dry run":         {&request{Coverage: &coverage{}}, none},
		"an observer":       {&request{OnlyObserves: true}, none},
		"other labels":      {&request{Filter: &tidemarkv1.Filter{LabelSelector: "tier=gold"}}, "no agent serves it"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startCovered(t, servertest.NewTables())
				s.add("shop", "db")
				s.watch(test.request, nil)
				time.Sleep(70 * time.Second)
				require.Equal(t, test.why, whyUnserved(s.get("shop/db")))
				require.True(t, model.ScalesDown(s.get("shop/db")))
				preview, err := s.client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: "shop/db", Preview: true})
				require.NoError(t, err)
				require.Equal(t, test.why, whyUnserved(preview.GetRecommendation()))
			})
		})
	}
}

func TestReasonFollowsTheAgentButNoRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startCovered(t, servertest.NewTables())
		s.add("shop", "db")
		s.add("lab", "db")
		var selected atomic.Pointer[coverage]
		selected.Store(&coverage{})
		stop := s.watch(&request{}, selected.Load)
		time.Sleep(70 * time.Second)
		require.NotEmpty(t, whyUnserved(s.get("shop/db")))
		selected.Store(&coverage{Namespaces: []string{"shop"}})
		time.Sleep(5 * time.Second)
		require.Empty(t, whyUnserved(s.get("shop/db")))

		revisions := func() [2]int64 { return [2]int64{s.get("shop/db").GetRevision(), s.get("lab/db").GetRevision()} }
		before := revisions()
		stop()
		time.Sleep(90 * time.Second)
		s.Stop(t)
		s = startCovered(t, s.Tables)
		time.Sleep(40 * time.Second)
		stop = s.watch(&request{}, selected.Load)
		time.Sleep(time.Minute)
		require.Equal(t, before, revisions())

		stop()
		time.Sleep(130 * time.Second)
		require.NotEmpty(t, whyUnserved(s.get("shop/db")))
	})
}

func TestServicesWithoutAnAgentGiveWayInTheBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startCovered(t, servertest.NewTables())
		s.watch(&request{Coverage: &coverage{Namespaces: []string{"shop"}}}, nil)
		const count = 15
		lowered := func() (services int) {
			for i := range count {
				if model.ScalesDown(s.get(fmt.Sprint("lab/db-", i))) {
					services++
				}
			}
			return services
		}
		for i := range count {
			s.add("lab", fmt.Sprint("db-", i))
		}
		time.Sleep(2 * time.Minute)
		require.Equal(t, 10, lowered(), "a program that polls gets the whole budget")

		s.add("shop", "db")
		time.Sleep(6 * time.Minute)
		require.True(t, model.ScalesDown(s.get("shop/db")))
		require.Equal(t, 9, lowered())
	})
}

func TestRefusalOfAnAgentThatPollsStaysVisible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startCovered(t, servertest.NewTables())
		s.add("shop", "db")
		s.SetUsage("shop/db", 3900, 7<<30) // A refused scale-down would be withdrawn.
		_, err := s.client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
			Service: "shop/db", Revision: s.Evaluate(t, "shop/db").GetRevision(), Agent: "poller",
			Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, Message: "the quota is used up",
		})
		require.NoError(t, err)
		time.Sleep(70 * time.Second)
		require.Contains(t, s.get("shop/db").GetSummary().GetSentence(), "the quota is used up")
	})
}
