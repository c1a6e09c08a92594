package prometheus_test

import (
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

func TestServicesKnowTheirAutoscaler(t *testing.T) {
	t.Parallel()
	const info, target = "kube_horizontalpodautoscaler_info", "kube_horizontalpodautoscaler_spec_target_metric"
	type metrics = map[string]string
	onCPU := metrics{"cpu": "utilization"}
	tests := []struct {
		name, autoscaler string
		metrics          metrics
		without          string
		want             [4]string // autoscaler, by what, what holds CPU, and whether it follows Tidemark
	}{
		{"cpu", "a", onCPU, "", [4]string{"a", "cpu"}},
		{"both", "a", metrics{"cpu": "utilization", "memory": "utilization"}, "", [4]string{"a", "cpu,memory"}},
		{"absolute", "a", metrics{"cpu": "average", "queue": "value"}, "", [4]string{"a"}},
		{"keda", "a", metrics{"cpu": "utilization", "s1-tidemark-replicas": "average"}, "", [4]string{"a", "cpu", "", "true"}},
		{"no-metrics", "a", onCPU, target, [4]string{"a", "cpu,memory"}},
		{"named", "named-hpa", onCPU, info, [4]string{"named-hpa", "cpu"}},
		{"unmatched", "a", onCPU, info, [4]string{2: info}},
	}
	var workloads []workload
	for _, test := range tests {
		workloads = append(workloads, database("web", func(w *workload) {
			w.Namespace, w.Name, w.Kind, w.SideCar, w.Without = test.name, test.name, "Deployment", true, []string{test.without}
			w.Autoscaler = &prometheustest.Autoscaler{Name: test.autoscaler, Metrics: test.metrics}
		}))
	}
	cluster := prometheustest.NewCluster(workloads...)
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{}).URL)
	await := func(name string, want [4]string) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			for _, container := range []string{"", ":shipper"} {
				labels := s.sizes()[name+"/"+name+container].Labels
				assert.NotEmpty(t, labels)
				assert.Equal(t, want, [4]string{
					labels[labelname.Autoscaler], labels[labelname.AutoscaledBy], labels[labelname.CPUDataMissing], labels[labelname.AutoscalerFollows],
				}, name)
			}
		}, patience, tick)
	}
	for _, test := range tests {
		await(test.name, test.want)
	}
	for service, targets := range map[string]string{
		"cpu/cpu": "cpu-percent=50", "both/both": "cpu-percent=50,memory-percent=50", "absolute/absolute": "cpu=50000,other", "no-metrics/no-metrics": "",
	} {
		labels := s.sizes()[service].Labels
		assert.Equal(t, []string{targets, "2", "20"}, []string{labels[labelname.AutoscalerTargets], labels[labelname.AutoscalerMin], labels[labelname.AutoscalerMax]}, service)
	}
	eventually(t, "warnings", func() bool {
		warnings := strings.Join(s.warnings(), "\n")
		return strings.Contains(warnings, info) && strings.Contains(warnings, target)
	})
	for i := range tests {
		cluster.Change(i, func(w *workload) { w.Autoscaler = nil })
	}
	for _, test := range tests {
		await(test.name, [4]string{test.want[0], test.want[1], "", test.want[3]})
		eventually(t, "the autoscaler has gone", func() bool {
			return test.want[0] == "" || s.sizes()[test.name+"/"+test.name].Labels[labelname.AutoscalerGoneUntil] != ""
		})
	}
}

func TestSourceSuppliesWhatAReplayNeeds(t *testing.T) {
	t.Parallel()
	scaled := func(name string, a prometheustest.Autoscaler) workload {
		return database(name, func(w *workload) {
			w.Kind, w.SideCar, w.NoCache, w.InactiveCache, w.Autoscaler = "Deployment", true, false, 8<<30, &a
			a.Name = "keda-hpa-" + name
		})
	}
	onCPU := map[string]string{"cpu": "utilization"}
	cluster := prometheustest.NewCluster(
		scaled("own", prometheustest.Autoscaler{Metrics: onCPU, Container: "db", DesiredHealthy: 1}),
		scaled("pod", prometheustest.Autoscaler{Metrics: onCPU, Container: "kube-state-metrics"}),
		scaled("memory", prometheustest.Autoscaler{Metrics: map[string]string{"memory": "utilization"}}),
	)
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{History: time.Hour}).URL, func(p *prometheus.Prometheus) { p.Backfill = time.Hour })
	cache := func(service string) int64 {
		if usage := s.history(service).Usage; len(usage) > 0 {
			return usage[0].CacheBytes
		}
		return 0
	}
	eventually(t, "the page cache", func() bool { return cache("shop/memory") > 0 && cache("shop/pod") > 0 })
	require.InDelta(t, 8<<30, cache("shop/pod")-cache("shop/memory"), mib, "an autoscaler does not read the inactive page cache")
	for service, want := range map[string][3]string{
		"shop/own": {"own-cpu-percent=50", "2", "own"}, "shop/own:shipper": {"other", "2", "own"}, "shop/pod:shipper": {"cpu-percent=50", "1", "pod"},
	} {
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			labels := s.sizes()[service].Labels
			assert.Equal(t, want, [3]string{labels[labelname.AutoscalerTargets], labels[labelname.AutoscalerNeeds], labels[labelname.AutoscalerOwner]}, service)
		}, patience, tick)
	}
}

func TestKillArrivesWhileTheAutoscalersCannotBeRead(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(database("web", func(w *workload) {
		w.Autoscaler = &prometheustest.Autoscaler{Name: "a", Metrics: map[string]string{"cpu": "utilization"}}
	}))
	var fails atomic.Bool
	s := newSite(t)
	s.start(proxy(t, prometheustest.Start(t, cluster, prometheustest.Config{}).URL, func(response http.ResponseWriter, query url.Values) bool {
		if !fails.Load() || !strings.Contains(query.Get("query"), "kube_horizontalpodautoscaler_spec_min_replicas") {
			return false
		}
		response.WriteHeader(http.StatusServiceUnavailable)
		return true
	}))
	label := func(name string) string { return s.sizes()["shop/web"].Labels[name] }
	eventually(t, "the autoscaler", func() bool { return label(labelname.Autoscaler) == "a" })

	fails.Store(true)
	eventually(t, "the hold", func() bool { return label(labelname.MemoryDataMissing) != "" })
	cluster.Change(0, oomKill(time.Now()))
	eventually(t, "the kill", func() bool { return len(s.history("shop/web").Signals) > 0 })
	require.Equal(t, "a", label(labelname.Autoscaler))
	eventually(t, "the warning", func() bool { return strings.Contains(strings.Join(s.warnings(), "\n"), "nothing is scaled down") })

	fails.Store(false)
	eventually(t, "the end of the hold", func() bool { return label(labelname.MemoryDataMissing) == "" })
}
