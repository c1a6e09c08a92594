package prometheus_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// Each stack watches a cluster of its own. The played kubelets set none of the labels that stacks remove.
func TestDefaultSeriesOfMonitoringStacksGiveSafeSizesAndRemedies(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var stacks []struct {
		Name  string   `json:"name"`
		Drops []string `json:"drops"`
	}
	text, err := os.ReadFile("testdata/stacks.yaml")
	require.NoError(t, err)
	require.NoError(t, yaml.Unmarshal(text, &stacks))
	killed := time.Now().Add(-5 * time.Hour)
	var workloads []workload
	for _, stack := range stacks {
		inStack := func(w *workload) {
			w.Cluster, w.Namespace, w.Without, w.MeasureEvery, w.DescribeEvery = stack.Name, stack.Name, stack.Drops, 4*time.Minute, 4*time.Minute
			w.CPU, w.Memory, w.MemoryLimit, w.UsedMemory = 2, 4*gib, 4*gib, 600*mib
		}
		workloads = append(workloads,
			database("web", inStack, func(w *workload) { w.Kind = "Deployment" }),
			database("killed", inStack, func(w *workload) { w.Kind, w.At = "Deployment", events{{killed, oomKill(killed)}}.apply }),
			database("db", inStack, func(w *workload) { w.NoCache = false }),
		)
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: 76 * time.Hour})
	s := newSite(t)
	source := newSource(t, prom.URL, &s.log)
	source.Tables, source.Backfill, source.Interval = s.DB, 76*time.Hour, 30*time.Second
	require.NoError(t, source.ReadOnce(t.Context()))

	for _, stack := range stacks {
		if slices.Contains(stack.Drops, "kube_pod_owner") {
			require.NotContains(t, s.sizes(), stack.Name+"/web")
			continue
		}
		web := s.evaluate(stack.Name + "/web").GetRecommended()
		assert.EqualValues(t, 540, web.GetCpuMillis(), stack.Name)
		assert.InDelta(t, 800*mib, web.GetMemoryBytes(), 200*mib, stack.Name)
		assert.True(t, model.HasReason(s.evaluate(stack.Name+"/killed"), reason.KilledForMemory), stack.Name)
		db := s.evaluate(stack.Name + "/db")
		assert.GreaterOrEqual(t, db.GetRecommended().GetMemoryBytes(), int64(4*gib), stack.Name)
		assert.False(t, db.GetProvisional() != nil && db.GetProvisional().GetMemoryBytes() < 3*gib, "the estimate for %s leaves out the page cache", stack.Name)
	}
	warnings := source.Monitor.State().GetWarnings()
	for _, series := range []string{"container_pressure_", "container_memory_total_active_file_bytes", "container_fs_reads_total", "kube_pod_created"} {
		i := slices.IndexFunc(warnings, func(warning string) bool { return strings.HasPrefix(warning, "Prometheus has no "+series) })
		require.GreaterOrEqual(t, i, 0, "%s in %q", series, warnings)
		require.Contains(t, warnings[i], "sources.md#monitoring-stacks")
	}
}
