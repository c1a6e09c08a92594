package plan_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestStatedLargestNodeLetsAnAutoscalerAddOne(t *testing.T) {
	for largest, want := range map[int64]int64{0: 1024, 8 << 30: 2048} {
		db := newService(t, onNodes(1500, 1500, 1500))
		db.agent.LargestNode = pods.SizeFromAPI(&tidemarkv1.Size{CpuMillis: 4000, MemoryBytes: largest}, nil)
		raise(db)
		db.run(time.Minute)
		require.Equal(t, want, memoryOf(db.template()), db.last.Reason)
	}
}

func TestUnknownUpdateStrategyCountsAsAllAtOnce(t *testing.T) {
	for _, test := range []struct {
		strategy   appsv1.StatefulSetUpdateStrategyType
		disruption tidemarkv1.Disruption
		template   int64
		reason     string
	}{
		{"RollingUpdate", rolling, 512, ""},
		{"Recreate", rolling, 1024, "all of them at once"},
		{"BlueGreen", rolling, 1024, "all of them at once"},
		{"Recreate", restart, 512, ""},
	} {
		db := newService(t, func(c *setup) { c.strategy = test.strategy })
		db.recommend(500, 512, test.disruption).NeedsRestart = true
		db.run(time.Minute)
		require.Equal(t, test.template, memoryOf(db.template()), test.strategy)
		require.Contains(t, db.last.Reason, test.reason)
	}
}
