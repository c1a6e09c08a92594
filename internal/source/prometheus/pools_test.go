package prometheus_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/source/prometheus"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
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
