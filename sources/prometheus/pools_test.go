package prometheus_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

func TestServerGetsThePools(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(database("db", func(w *workload) { w.Replicas, w.Nodes = 2, []string{"a", "b"} }))
	for _, name := range []string{"a", "b", "empty"} {
		cluster.AddNode(prometheustest.Node{Name: name, Pool: "general", CPU: 16, Memory: 64 * gib})
	}
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL, func(p *prometheus.Prometheus) {
		p.SaveNodes = func(ctx context.Context, nodes *tidemarkv1.WriteNodesRequest) error {
			return s.DB.SaveNodes(ctx, nodes, time.Now())
		}
	})
	var pools []*tidemarkv1.Pool
	eventually(t, "the server has a pool", func() bool {
		response, _ := s.Client.ListPools(t.Context(), &tidemarkv1.ListPoolsRequest{})
		pools = response.GetPools()
		return len(pools) == 1
	})
	require.Equal(t, "general", pools[0].GetName())
	require.EqualValues(t, 3, pools[0].GetNodes())
	require.EqualValues(t, 2, pools[0].GetPacked().GetNodes())
}

func TestDaemonSetHasAServiceForEachNodePool(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(database("logs", func(w *workload) {
		w.Kind, w.Replicas, w.Nodes, w.UsedCPUOn = "DaemonSet", 3, []string{"a", "b", "c"}, map[string]float64{"c": 0.1}
	}))
	for name, pool := range map[string]string{"a": "busy", "b": "busy", "c": "quiet"} {
		cluster.AddNode(prometheustest.Node{Name: name, Pool: pool, CPU: 16, Memory: 64 * gib})
	}
	s := newSite(t)
	s.ingest = true
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL)
	s.awaitServices("shop/logs", "shop/logs@busy", "shop/logs@quiet")
	require.EqualValues(t, 2, s.sizes()["shop/logs@busy"].Size.Replicas)
	s.awaitHighestRate("shop/logs@quiet", model.MetricCPU, 0.1, 0.2)
	eventually(t, "the whole has the usage of the busy pool", func() bool {
		return slices.ContainsFunc(s.samples("shop/logs", model.MetricCPU, time.Time{}), func(cores float64) bool { return cores > 0.2 })
	})

	cluster.Change(0, func(w *workload) { w.Replicas = 2 })
	s.awaitServices("shop/logs", "shop/logs@busy")

	cluster.Change(0, func(w *workload) { w.Killed, w.Restarts = time.Now(), 1 })
	s.awaitKills("shop/logs@busy", 1)
	s.awaitKills("shop/logs", 1)
	require.Len(t, s.kills("shop/logs"), len(s.kills("shop/logs@busy")))
	require.Empty(t, s.kills("shop/logs@quiet"))
}
