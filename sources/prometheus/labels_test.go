package prometheus_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestLabelIsRemovedOnlyIfPrometheusWouldShowIt(t *testing.T) {
	t.Parallel()
	const hold, day, cause = "tidemark.dev/hold-until", "2999-01-01", "not-in-kube-state-metrics-allowlist"
	type labels = map[string]string
	hidden := func(w *workload) { w.NoLabels = true }
	cluster := prometheustest.NewCluster(
		database("gap", hidden), database("new", hidden),
		database("partial", func(w *workload) { w.Kind = "Deployment" }),
		database("empty", func(w *workload) { w.Cluster, w.Labels = "old", labels{} }),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(policy, []byte("policies: [{name: db, labels: {app.kubernetes.io/name: db}, mode: observe-only}]"), 0o600))
	s := &site{Stack: stacktest.Start(t, server.Config{Policy: policy}), t: t, ingest: true}
	for _, name := range []string{"shop/gap", "shop/partial", "shop/empty"} {
		require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{{
			Name: name, Size: size.Size{CPUMillis: 1000, MemoryBytes: 128 * mib, Replicas: 1}, Labels: labels{hold: day},
		}}))
	}
	await := func(service string, want labels) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			stored := s.sizes()[service].Labels
			delete(stored, "kind")
			delete(stored, labelname.AnnotationsMissing)
			delete(stored, labelname.Releases)
			assert.Equal(t, want, stored)
		}, patience, tick)
	}
	s.start(prom.URL)
	await("shop/new", labels{model.LabelsMissing: cause})
	await("shop/gap", labels{model.LabelsMissing: cause, hold: day})
	await("shop/empty", labels{model.LabelsMissing: cause, hold: day})
	await("shop/partial", labels{model.LabelsMissing: cause, hold: day, "tier": "gold"})
	require.Contains(t, s.evaluate("shop/gap").String(), "HOLD_UNTIL")

	cluster.Change(0, func(w *workload) { w.NoLabels, w.Labels = false, labels{"tidemark_dev_hold_until": day} })
	await("shop/gap", labels{hold: day})
	cluster.Change(0, func(w *workload) { w.Labels = labels{"app_kubernetes_io_name": "db"} })
	await("shop/gap", labels{"app_kubernetes_io_name": "db"})
	require.Equal(t, "db", s.evaluate("shop/gap").GetPolicy())
}

func TestStatefulSetThatKubernetesDoesNotHaveIsACustomResource(t *testing.T) {
	t.Parallel()
	foreign := database("foreign", func(w *workload) { w.NoLabels, w.Without = true, []string{"kube_statefulset_replicas"} })
	prom := prometheustest.Start(t, prometheustest.NewCluster(database("db"), foreign), prometheustest.Config{})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/db", "shop/foreign")
	assert.Equal(t, model.LabelsOfCustomResource, s.sizes()["shop/foreign"].Labels[model.LabelsMissing])
	assert.Empty(t, s.sizes()["shop/db"].Labels[model.LabelsMissing])
}
