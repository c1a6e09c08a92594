package prometheus_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

func withSeries(series map[string]float64) func(*workload) {
	return func(w *workload) { w.Series = series }
}

func TestFactsAboutPodsBecomeLabels(t *testing.T) {
	t.Parallel()
	deployment := func(w *workload) { w.Kind = "Deployment" }
	role := func(memory float64) func(*workload) {
		return func(w *workload) { w.Operator, w.Memory, w.MemoryLimit = "graph", memory, memory }
	}
	cluster := prometheustest.NewCluster(
		database("image", deployment, withSeries(map[string]float64{`kube_pod_container_info{container="db",image_spec="pingcap/tidb:v8.5.2",image="sha256:1f"}`: 1})),
		database("stated", withSeries(map[string]float64{`kube_statefulset_annotations{statefulset="stated",annotation_tidemark_dev_memory_setting="50%"}`: 1})),
		database("pod", withSeries(map[string]float64{`kube_pod_annotations{annotation_tidemark_dev_memory_setting="none"}`: 1})),
		database("team", withSeries(map[string]float64{
			`kube_statefulset_annotations{statefulset="team",annotation_tidemark_dev_min_memory="2Gi"}`:          1,
			`kube_pod_annotations{annotation_tidemark_dev_profile="lean",annotation_tidemark_dev_opt_out="yes"}`: 1,
			`kube_namespace_annotations{annotation_tidemark_dev_mode="up-only"}`:                                 1,
		})),
		database("annotated", withSeries(map[string]float64{`kube_statefulset_annotations{statefulset="annotated",annotation_tidemark_dev_opt_out="yes"}`: 1})),
		database("labeled", withSeries(map[string]float64{`kube_statefulset_labels{statefulset="labeled",label_tidemark_dev_opt_out="true"}`: 1})),
		database("held", withSeries(map[string]float64{
			`kube_statefulset_annotations{statefulset="held",annotation_tidemark_dev_hold_until="2030-01-01",annotation_tidemark_io_min_cpu="2"}`: 1,
		})),
		database("pinned", func(w *workload) { w.CPULimit, w.Without = 1, []string{"container_cpu_cfs_throttled_periods_total"} },
			withSeries(map[string]float64{`kube_pod_info{node="a",priority_class="system-node-critical"}`: 1, `kubelet_cpu_manager_pinning_requests_total{node="a"}`: 2})),
		database("shared", func(w *workload) { w.CPULimit = 1 }, withSeries(map[string]float64{`kube_pod_info{node="b",priority_class="spare"}`: 1})),
		database("init", withSeries(map[string]float64{
			`kube_pod_init_container_info{container="restore"}`: 1, `kube_pod_init_container_resource_requests{container="restore",resource="cpu"}`: 1,
			`kube_pod_init_container_resource_requests{container="restore",resource="memory"}`: 100 * mib,
		})),
		database("migrating", withSeries(map[string]float64{
			`kube_pod_init_container_info{container="migrate"}`:                                             1,
			`kube_pod_init_container_resource_requests{container="migrate",resource="memory"}`:              128 * mib,
			`kube_pod_init_container_resource_limits{container="migrate",resource="memory"}`:                128 * mib,
			`kube_pod_init_container_status_last_terminated_reason{container="migrate",reason="OOMKilled"}`: 1,
			`kube_pod_init_container_status_last_terminated_timestamp{container="migrate"}`:                 float64(time.Now().Add(-time.Minute).Unix()),
		})),
		database("boosted", withSeries(map[string]float64{
			`kube_pod_annotations{annotation_boost_tidemark_dev_kept_until="2030-01-01T00:00:00Z",` +
				`annotation_boost_tidemark_dev_db="{\"request\":250,\"boostedRequest\":1000}"}`: 1,
		})),
		database("pooled", withSeries(map[string]float64{`kube_pod_info{node="c"}`: 1, `kube_node_labels{node="c",label_karpenter_sh_nodepool="a"}`: 1})),
		database("protected", withSeries(map[string]float64{`kube_pod_info{node="c"}`: 1, `kube_pod_annotations{annotation_karpenter_sh_do_not_disrupt="true"}`: 1})),
		database("unneeded", withSeries(map[string]float64{`kube_pod_info{node="d"}`: 1, `kube_node_spec_taint{node="d",key="DeletionCandidateOfClusterAutoscaler"}`: 1})),
		database("beside", func(w *workload) { w.CPULimit = 1 }, withSeries(map[string]float64{`kube_pod_status_qos_class{qos_class="Burstable"}`: 1})),
		database("guaranteed", func(w *workload) { w.CPULimit = 1 }, withSeries(map[string]float64{`kube_pod_status_qos_class{qos_class="Burstable"}`: 0})),
		database("large", withSeries(map[string]float64{`kube_pod_info{node="e"}`: 1, `kube_node_status_allocatable{node="e",resource="memory"}`: 256 * mib})),
		database("small", withSeries(map[string]float64{`kube_pod_info{node="f"}`: 1, `kube_node_status_allocatable{node="f",resource="memory"}`: 64 * gib})),
		database("neighbour", deployment, withSeries(map[string]float64{`kube_pod_info{node="f"}`: 1})),
		database("apart", deployment, withSeries(map[string]float64{`kube_pod_info{node="g"}`: 1})),
		database("owned", deployment, withSeries(map[string]float64{`kube_deployment_owner{deployment="owned",owner_name="shop"}`: 1})),
		database("swapping", withSeries(map[string]float64{`container_memory_swap{container="db"}`: 40 * mib})),
		database("web", deployment), database("web-primary", deployment),
		database("graph-data", role(16*gib)), database("graph-arbiter", role(gib)),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 30 * time.Minute })
	s.awaitRounds("shop/swapping")
	s.awaitKills("shop/migrating", 1)
	sizes := s.sizes()
	for _, want := range [][3]string{
		{"pooled", labelname.EvictableBy, labelname.Karpenter},
		{"unneeded", labelname.EvictableBy, labelname.ClusterAutoscaler},
		{"protected", labelname.EvictableBy, ""},
		{"shared", labelname.EvictableBy, ""},
		{"beside", labelname.Burstable, "true"},
		{"guaranteed", labelname.Burstable, ""},
		{"small", labelname.LargeOnNodeUntil, ""},
		{"small", labelname.BesideDataUntil, ""},
		{"apart", labelname.BesideDataUntil, ""},
		{"owned", labelname.SlowMemoryResize, labelname.ResizeByOperator},
		{"web", labelname.SlowMemoryResize, ""},
		{"image", labelname.Engine, "TiDB"},
		{"team", "tidemark.dev/workload.min-memory", "2Gi"},
		{"team", "tidemark.dev/pod.profile", "lean"},
		{"team", "tidemark.dev/pod.opt-out", "true"},
		{"team", labelname.AnnotationsMissing, ""},
		{"annotated", "tidemark.dev/workload.opt-out", "true"},
		{"labeled", "tidemark.dev/opt-out", "true"},
		{"web", "tidemark.dev/namespace.mode", "up-only"},
		{"web", "tidemark.dev/workload.min-memory", ""},
		{"web", labelname.AnnotationsMissing, "kube_deployment_annotations"},
		{"graph", labelname.AnnotationsMissing, "kube_pod_annotations"},
		{"held", "tidemark.dev/workload.hold-until", "2030-01-01"},
		{"held", "tidemark.dev/workload.tidemark.io/min-cpu", "2"},
		{"stated", labelname.MemorySetting, "50%"},
		{"pod", labelname.MemorySetting, "none"},
		{"pinned", labelname.SlowCPUResize, labelname.PinnedCores},
		{"pinned", labelname.CPUDataMissing, ""},
		{"shared", labelname.Priority, labelname.UnknownPriority},
		{"pinned", labelname.Priority, ""},
		{"shared", labelname.SlowCPUResize, ""},
		{"init", labelname.InitFollows, "restore"},
		{"init", labelname.InitReservesMemory, "restore=104857600"},
		{"web", labelname.CopiedTo, "web-primary"},
		{"web-primary", labelname.CopiedTo, ""},
		{"web", labelname.PressureDataMissing, ""},
	} {
		assert.Equal(t, want[2], sizes["shop/"+want[0]].Labels[want[1]], want)
	}
	assert.NotEmpty(t, sizes["shop/neighbour"].Labels[labelname.BesideDataUntil])
	assert.NotEmpty(t, sizes["shop/large"].Labels[labelname.LargeOnNodeUntil])
	assert.EqualValues(t, 250, sizes["shop/boosted"].Size.CPUMillis, "a boost that the kubelet keeps is no size")
	slot := s.history("shop/swapping").Usage[1]
	assert.Equal(t, [2]int64{104 * mib, 0}, [2]int64{slot.MemoryBytes, slot.CacheBytes})

	graph := s.evaluate("shop/graph")
	assert.True(t, model.HasReason(graph, "PODS_DIFFER"), graph)
	assert.Contains(t, s.problems(), "the pod graph-data-0 of the Cluster graph has 16Gi, and graph-arbiter-0 has 1Gi")
}

func TestPressureThatIsAlwaysZeroIsMissing(t *testing.T) {
	t.Parallel()
	prom := prometheustest.Start(t, prometheustest.NewCluster(database("db", func(w *workload) { w.NoPSI = true })), prometheustest.Config{History: 30 * time.Minute})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 10 * time.Minute })
	eventually(t, "the label", func() bool { return s.sizes()["shop/db"].Labels[labelname.PressureDataMissing] != "" })
	eventually(t, "the remedy", func() bool { return strings.Contains(strings.Join(s.warnings(), "\n"), "psi=1") })
}

func TestWhatTheUsageLacksIsReportedForTheServicesOfAnotherSource(t *testing.T) {
	t.Parallel()
	lacking := func(series string) func(*workload) {
		return func(w *workload) { w.CPULimit, w.Without = 1, []string{series} }
	}
	want := map[string][]recommender.IncidentKind{"shared": {recommender.IncidentSharedUnknown}, "throttled": {recommender.IncidentThrottlingUnknown}, "whole": nil}
	prom := prometheustest.Start(t, prometheustest.NewCluster(database("shared", lacking("container_memory_total_active_file_bytes")),
		database("throttled", lacking("container_cpu_cfs_throttled_periods_total")), database("whole", lacking(""))), prometheustest.Config{History: time.Hour})
	bothWays(t, func(t *testing.T, s *site) {
		_, err := s.Client.ReportComponent(t.Context(), &tidemarkv1.ReportComponentRequest{Component: &tidemarkv1.Component{Name: "source kubernetes"}})
		require.NoError(t, err)
		for name := range want {
			require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{{
				Name: "shop/" + name, Size: size.Size{CPUMillis: 1000, MemoryBytes: 128 * mib, Replicas: 1}, Source: "source kubernetes",
				Workload: &tidemarkv1.Workload{Namespace: "shop", Kind: "StatefulSet", Name: name, Container: "db", Uid: name},
			}}))
		}
		s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 30 * time.Minute })
		s.awaitRounds("shop/whole")
		for name, kinds := range want {
			var got []recommender.IncidentKind
			for _, trouble := range s.history("shop/" + name).Incidents {
				got = append(got, trouble.Kind)
			}
			assert.Equal(t, kinds, slices.Compact(got), name)
		}
	})
}

func TestHistoryBelongsToTheNameAcrossWorkloads(t *testing.T) {
	t.Parallel()
	release := func(name string, from, to time.Duration) workload {
		begin, end := time.Now().Add(-from), time.Now().Add(-to)
		return database(name, func(w *workload) {
			w.Kind, w.Started, w.MeasureEvery, w.DescribeEvery = "Deployment", begin, time.Minute, time.Minute
			w.At = func(w *workload, now time.Time) {
				if now.Before(begin) || now.After(end) {
					w.Replicas = 0
				}
			}
		})
	}
	cluster := prometheustest.NewCluster(release("web-1", 9*time.Hour, 4*time.Hour), release("web-2", 4*time.Hour, 2*time.Hour), release("web-3", 2*time.Hour, -time.Hour))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 7 * time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) {
		p.Backfill = 6 * time.Hour
		p.ServiceName, _ = kube.ParseServiceName("shop/{{.Labels.tier}}")
	})
	s.awaitServices("shop/gold")
	require.InDelta(t, 36, len(s.history("shop/gold").Usage), 2)
	require.Equal(t, "web-3", s.sizes()["shop/gold"].Workload.GetName())
}
