package ingest_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// daemonSet returns prod/db as a DaemonSet with some replicas and a label.
func daemonSet(service string, replicas int32, label, value string) *tidemarkv1.Allocation {
	a := database("eu", 128, 128)
	a.Service, a.Size.Replicas, a.Workload.Kind, a.Labels = service, replicas, "DaemonSet", map[string]string{label: value}
	return a
}

// split gives prod/db the pools a and b.
func (s stack) split() {
	s.write(daemonSet("prod/db", 3, labelname.NodePools, "a,b"), daemonSet("prod/db@a", 1, labelname.NodePool, "a"), daemonSet("prod/db@b", 2, labelname.NodePool, "b"))
	for _, service := range []string{"prod/db", "prod/db@a", "prod/db@b"} {
		s.evaluate(service)
	}
}

func TestPoolKeepsTheKillsFromBeforeTheSplit(t *testing.T) {
	s := start(t)
	s.write(daemonSet("prod/db", 3, "tier", "gold"))
	s.kill(128)
	before := s.evaluate("prod/db").GetRecommendedLimits().GetMemoryBytes()
	require.Greater(t, before, int64(128*mib))
	s.split()
	require.Equal(t, before, s.evaluate("prod/db@a").GetRecommendedLimits().GetMemoryBytes())
}

func TestSplitDaemonSetCountsOnce(t *testing.T) {
	s := start(t)
	s.split()
	for _, filter := range []*tidemarkv1.Filter{nil, {Services: []string{"prod/db"}}} {
		savings, err := s.Client.GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{Filter: filter})
		require.NoError(t, err)
		require.InDelta(t, 0.3, savings.GetTotal().GetCurrent().GetCpuCores(), 0.001)
	}
	tenants, err := s.Client.ListTenants(t.Context(), &tidemarkv1.ListTenantsRequest{})
	require.NoError(t, err)
	require.InDelta(t, 0.3, tenants.GetFleet().GetRequested().GetCpuCores(), 0.001)
}

func TestEitherThePoolsOrTheWholeHaveATarget(t *testing.T) {
	for name, test := range map[string]struct {
		filter        *tidemarkv1.Filter
		sent          []string
		sized, unused string
	}{
		"an agent with one template": {&tidemarkv1.Filter{AllContainers: true}, []string{"prod/db"}, "prod/db", "prod/db@a"},
		"an agent with pools": {
			&tidemarkv1.Filter{Services: []string{"prod/db"}, NodePools: true}, []string{"prod/db", "prod/db@a", "prod/db@b"}, "prod/db@a", "prod/db",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t)
			s.write(daemonSet("prod/db", 3, "tier", "gold"))
			s.kill(128)
			s.split()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stream, err := s.Client.WatchRecommendations(ctx, &tidemarkv1.WatchRecommendationsRequest{Filter: test.filter})
			require.NoError(t, err)
			var sent []string
			for {
				event, err := stream.Recv()
				require.NoError(t, err)
				if event.GetSynced() != nil {
					break
				}
				if r := event.GetRecommendation(); r != nil {
					sent = append(sent, r.GetService())
				}
			}
			require.ElementsMatch(t, test.sent, sent)
			require.True(t, model.HasChange(s.evaluate(test.sized)))
			unused := s.evaluate(test.unused)
			require.False(t, model.HasChange(unused))
			require.Equal(t, reason.SizedElsewhere, unused.GetSummary().GetCode())
			exported, _ := model.ManifestSize(unused)
			require.Greater(t, exported.MemoryBytes, int64(128*mib))
		})
	}
}
