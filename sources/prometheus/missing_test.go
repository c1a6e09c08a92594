package prometheus_test

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestMissingSeriesIsNamedAndHoldsWhatHasNoFallback(t *testing.T) {
	t.Parallel()
	const (
		reason, timestamp = "kube_pod_container_status_last_terminated_reason", "kube_pod_container_status_last_terminated_timestamp"
		restarts          = "kube_pod_container_status_restarts_total"
	)
	killed := oomKill(time.Now().Add(-48 * time.Hour))
	deployment := func(w *workload) { w.Kind = "Deployment" }
	cronJob := func(w *workload) { w.Kind = "CronJob" }
	tests := map[string]struct {
		without     []string // the first is named
		change      func(*workload)
		cpu, memory bool // is held
	}{
		"cpu":         {without: []string{"container_cpu_usage_seconds_total"}, cpu: true},
		"working-set": {without: []string{"container_memory_working_set_bytes"}, memory: true},
		"rss":         {without: []string{"container_memory_rss"}},
		"cache":       {without: []string{"container_memory_total_active_file_bytes"}},
		"oom-events":  {without: []string{"container_oom_events_total"}},
		"throttled":   {without: []string{"container_cpu_cfs_throttled_periods_total"}, cpu: true},
		"periods":     {without: []string{"container_cpu_cfs_periods_total"}, cpu: true},
		"limits":      {without: []string{"kube_pod_container_resource_limits"}, cpu: true},
		"requests":    {without: []string{"kube_pod_container_resource_requests"}, cpu: true, memory: true},
		"timestamp":   {without: []string{timestamp}, change: killed},
		"reason":      {without: []string{reason, timestamp}, change: killed, memory: true},
		"restarts":    {without: []string{restarts, timestamp}, change: killed, memory: true},
		"created":     {without: []string{"kube_pod_created"}},
		"set-owner":   {without: []string{"kube_replicaset_owner"}, change: deployment},
		"replicas":    {without: []string{"kube_deployment_spec_replicas"}, change: deployment},
		"labels":      {without: []string{"kube_statefulset_labels"}},
		"job-owner":   {without: []string{"kube_job_owner"}, change: cronJob},
		"cron-job":    {without: []string{"kube_cronjob_info"}, change: cronJob},
		"phase":       {without: []string{"kube_pod_status_phase"}, change: cronJob, memory: true},
		"failure": {
			without: []string{"kube_pod_container_status_terminated_reason"}, memory: true,
			change: func(w *workload) { w.Kind, w.Finished = "CronJob", "OOMKilled" },
		},
	}
	// A status has at most 20 warnings, so the cases are spread over two sources.
	var halves [2][]workload
	for name, test := range tests {
		w := database(name, func(w *workload) { w.Cluster, w.CPULimit, w.Without = name, 2, test.without })
		if test.change != nil {
			test.change(&w)
		}
		slices.Reverse(halves[:])
		halves[0] = append(halves[0], w)
	}
	s := newSite(t)
	var clusters []*prometheustest.Cluster
	for _, half := range halves {
		clusters = append(clusters, prometheustest.NewCluster(half...))
		s.start(prometheustest.Start(t, clusters[len(clusters)-1], prometheustest.Config{}).URL)
	}
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		sizes, warnings := s.sizes(), s.warnings()
		assert.Len(t, sizes, len(tests))
		for name, test := range tests {
			series, labels := test.without[0], sizes["shop/"+name].Labels
			assert.Equal(t, test.cpu, labels[labelname.CPUDataMissing] == series, name)
			assert.Equal(t, test.memory, labels[labelname.MemoryDataMissing] == series, name)
			assert.True(t, slices.ContainsFunc(warnings, func(w string) bool { return strings.Contains(w, series+" for shop/") }), name)
		}
	}, patience, tick)
	require.Empty(t, s.problems())
	require.False(t, s.sizes()["shop/limits"].Limits.Known)

	for i, half := range halves {
		for j := range half {
			clusters[i].Change(j, func(w *workload) { w.Without = nil })
		}
	}
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		assert.Empty(t, s.warnings())
		for name, service := range s.sizes() {
			assert.Empty(t, service.Labels[labelname.CPUDataMissing]+service.Labels[labelname.MemoryDataMissing], name)
		}
	}, patience, tick)
}

// No container has a limit or has restarted, and there is no autoscaler and no job.
func TestQuietClusterLacksNothingAndNeedsOnlyExactNames(t *testing.T) {
	t.Parallel()
	prom := prometheustest.Start(t, prometheustest.NewCluster(database("web", func(w *workload) {
		w.Kind, w.MemoryLimit, w.Without = "Deployment", 0, []string{"kube_pod_container_status_restarts_total"}
	})), prometheustest.Config{History: time.Hour})
	s := newSite(t)
	s.start(proxy(t, prom.URL, func(_ http.ResponseWriter, query url.Values) bool {
		assert.NotContains(t, query.Get("query"), "__name__")
		return false
	}))
	s.awaitServices("shop/web")
	s.awaitRounds("shop/web")
	require.Equal(t, map[string]string{
		"kind": "deployment", "tier": "gold", labelname.AnnotationsMissing: "kube_namespace_annotations", labelname.Releases: "rev0",
	}, s.sizes()["shop/web"].Labels)
	require.Empty(t, s.warnings())
	require.Empty(t, s.problems())
}

func TestRestartOfUnknownCauseHoldsMemoryAfterItsPodIsGone(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	const reason = "kube_pod_container_status_last_terminated_reason"
	killed, replaced := time.Now().Add(-100*time.Minute), time.Now().Add(-80*time.Minute)
	prom := prometheustest.Start(t, prometheustest.NewCluster(database("quiet"), database("web", func(w *workload) {
		w.Kind, w.Without = "Deployment", []string{reason, "kube_pod_container_status_last_terminated_timestamp"}
		w.At = events{{killed, oomKill(killed)}, {replaced, func(w *workload) { w.Revision, w.Started, w.Restarts = 1, replaced, 0 }}}.apply
	})), prometheustest.Config{History: 2 * time.Hour})
	s := newSite(t)
	for range 2 {
		stop := s.start(prom.URL)
		s.awaitServices("shop/quiet", "shop/web")
		s.awaitRounds("shop/web")
		stop()
		require.Equal(t, reason, s.sizes()["shop/web"].Labels[labelname.MemoryDataMissing])
		require.Empty(t, s.sizes()["shop/quiet"].Labels[labelname.MemoryDataMissing])
	}
}

func TestRestartOfAllContainersHoldsMemory(t *testing.T) {
	t.Parallel()
	restarted := time.Now().Add(-100 * time.Minute)
	restartAll := func(w *workload) {
		w.Restarts, w.ExitReason, w.Killed = 1, kube.RestartingAll, time.Time{}.Add(time.Second)
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(
		database("hidden", func(w *workload) { w.At = events{{restarted, restartAll}}.apply }),
		database("seen", func(w *workload) {
			w.At = events{{restarted, oomKill(restarted)}, {restarted.Add(time.Minute), restartAll}}.apply
		}),
	), prometheustest.Config{History: 3 * time.Hour})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/hidden", "shop/seen")
	s.awaitKills("shop/seen", 1)
	require.Contains(t, s.evaluate("shop/hidden").String(), "may have been an OOM kill")
}

func TestSeriesOfVolumesAndSwapHoldMemoryWhereThoseExist(t *testing.T) {
	t.Parallel()
	const claims, swap = "kube_pod_spec_volumes_persistentvolumeclaims_info", "container_memory_swap"
	tests := map[string]struct {
		kind    string
		series  []string
		missing string
	}{
		"claim":         {"Deployment", []string{"kube_persistentvolumeclaim_info"}, claims},
		"mounted":       {"Deployment", []string{"kubelet_volume_stats_capacity_bytes"}, claims},
		"known-claim":   {"Deployment", []string{"kube_persistentvolumeclaim_info", claims}, ""},
		"stateful":      {"StatefulSet", []string{"kube_persistentvolumeclaim_info"}, ""},
		"nothing":       {"Deployment", nil, ""},
		"node-exporter": {"Deployment", []string{"node_memory_SwapTotal_bytes"}, swap},
		"cadvisor":      {"Deployment", []string{"machine_swap_bytes"}, swap},
		"known-swap":    {"Deployment", []string{"machine_swap_bytes", swap + `{container="db"}`}, ""},
	}
	var workloads []workload
	for name, test := range tests {
		workloads = append(workloads, database(name, func(w *workload) {
			w.Cluster, w.Kind, w.Nodes, w.Series = name, test.kind, []string{"a"}, map[string]float64{}
			for _, series := range test.series {
				w.Series[series] = gib
			}
		}))
	}
	s := newSite(t)
	s.start(prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{}).URL)
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		sizes := s.sizes()
		assert.Len(t, sizes, len(tests))
		for name, test := range tests {
			assert.Equal(t, test.missing, sizes["shop/"+name].Labels[labelname.MemoryDataMissing], name)
		}
	}, patience, tick)
}

func TestWorkloadThatIsCreatedAgainBetweenTwoScrapesIsLabeled(t *testing.T) {
	t.Parallel()
	again := time.Now().Add(-100 * time.Minute).Truncate(time.Second)
	created := func(name string, at time.Time) func(*workload) {
		return func(w *workload) {
			w.Series = map[string]float64{`kube_statefulset_created{statefulset="` + name + `"}`: float64(at.Unix())}
		}
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(
		database("old", created("old", again.Add(-time.Hour))),
		database("new", created("new", again.Add(-time.Hour)), func(w *workload) { w.At = events{{again, created("new", again)}}.apply }),
	), prometheustest.Config{History: 3 * time.Hour})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/old", "shop/new")
	s.awaitRounds("shop/new")
	require.Equal(t, again.UTC().Format(time.RFC3339), s.sizes()["shop/new"].Labels[labelname.Recreated])
	require.Empty(t, s.sizes()["shop/old"].Labels[labelname.Recreated])
}
