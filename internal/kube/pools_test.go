package kube_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestDaemonSetIsSplitOnlyWhileItsPoolsMatter(t *testing.T) {
	now := time.Now()
	in := func(pools ...string) (nodes []map[string]string) {
		for i, pool := range pools {
			nodes = append(nodes, map[string]string{"karpenter.sh/nodepool": pool, "host": fmt.Sprint(i)})
		}
		return nodes
	}
	many := make([]string, 5000)
	for i := range many {
		many[i] = fmt.Sprint(i)
	}
	alone := func(since time.Duration) map[string]string {
		return map[string]string{labelname.NodePools: "a", labelname.OnePoolSince: now.Add(-since).Format(time.RFC3339)}
	}
	both := map[string]string{labelname.NodePools: "a,b"}
	for name, test := range map[string]struct {
		nodes    []map[string]string
		missing  int
		previous map[string]string
		label    string
		pools    []string
	}{
		"one pool":                    {nodes: in("a", "a")},
		"no pools":                    {nodes: in("", "")},
		"two pools":                   {nodes: in("b", "a", "b"), pools: []string{"a", "b"}},
		"a node without a pool":       {nodes: in("a", ""), pools: []string{"a", "other"}},
		"a label":                     {nodes: in("a", "a"), label: "host", pools: []string{"0", "1"}},
		"too many pools":              {nodes: in(many...), previous: both},
		"too many values, two pools":  {nodes: in(append(make([]string, 5000), "a")...), label: "host", pools: []string{"a", "other"}},
		"the only pod is replaced":    {nodes: in("a"), missing: 1, previous: both, pools: []string{"a", "b"}},
		"a pool has just gone":        {nodes: in("a"), previous: both, pools: []string{"a"}},
		"it has been gone for a day":  {nodes: in("a"), previous: alone(24 * time.Hour), pools: []string{"a"}},
		"its usage no longer counts":  {nodes: in("a"), previous: alone(recommender.Window + time.Hour)},
		"the policy's label has gone": {nodes: in("a", "a"), previous: map[string]string{labelname.NodePools: "0,1", labelname.NodeLabel: "host"}},
	} {
		placement := kube.Placement{Nodes: test.nodes, Desired: int32(len(test.nodes) + test.missing)}
		require.Equal(t, test.pools, placement.Split(kube.SplitOf(test.previous), now, test.label).Pools, name)
	}
}
