package prometheus_test

import (
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/prometheus"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestCachesThrashingAndCrashesAreReported(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	begin := time.Now().Truncate(time.Second)
	full := func(reads, bytes float64) func(*workload) {
		return func(w *workload) {
			w.NoCache, w.Memory, w.MemoryLimit, w.Reads, w.ReadBytes = false, (3<<10+64)*mib, (3<<10+64)*mib, reads, bytes
		}
	}
	ending := func(reason string) func(*workload) {
		return func(w *workload) {
			w.ExitReason = reason
			w.At = events{{begin.Add(-50 * time.Minute), oomKill(begin.Add(-50 * time.Minute))}, {begin.Add(-5 * time.Minute), oomKill(begin.Add(-5 * time.Minute))}}.apply
		}
	}
	without := func(series string) func(*workload) { return func(w *workload) { w.Without = []string{series} } }
	with := func(series string) func(*workload) {
		return func(w *workload) { w.Kind, w.Series = "Deployment", map[string]float64{series: 1} }
	}
	cluster := prometheustest.NewCluster(
		database("thrashing", full(500, 9000)), database("scanning", full(500, 120_000)),
		database("broker", full(0, 0), without("container_memory_total_active_file_bytes")),
		database("crashing", ending("Error")), database("rebooted", ending("Unknown")),
		database("undated", ending("Error"), without("kube_pod_container_status_last_terminated_timestamp")),
		database("claim", with(`kube_pod_spec_volumes_persistentvolumeclaims_info{volume="data"}`)),
		database("operated", func(w *workload) {
			w.Kind, w.Series = "Cluster", map[string]float64{`kube_pod_container_resource_requests{container="postgres",resource="memory",unit="byte"}`: 64 << 30}
		}),
		database("restoring", with(`kube_pod_init_container_status_last_terminated_reason{container="restore",reason="OOMKilled"}`)),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = time.Hour })
	eventually(t, "thrashing", func() bool { return len(s.history("shop/thrashing").Incidents) > 0 })
	thrashing := s.history("shop/thrashing").Incidents[0]
	require.EqualValues(t, (3<<10+64)*mib, thrashing.MemoryBytes)
	require.InEpsilon(t, 1000, thrashing.ReadsPerCPUSecond, 0.2)

	for service, crashes := range map[string]int{"scanning": 0, "crashing": 2, "undated": 2, "rebooted": 0} {
		require.Len(t, s.history("shop/"+service).Incidents, crashes, service)
		require.Empty(t, s.history("shop/"+service).Signals, service)
	}
	for service, resident := range map[string]int64{"scanning": 64 * mib, "broker": 32 * mib} { // half is shared memory
		slot := s.history("shop/" + service).Usage[1]
		require.Equal(t, resident, slot.MemoryBytes, service)
		require.EqualValues(t, (3<<10+64)*mib, slot.MemoryBytes+slot.CacheBytes, service)
	}
	require.LessOrEqual(t, len(s.samples("shop/scanning", model.MetricPageCache, time.Time{})), 2, "a cache that stays the same costs a row an hour")
	require.NotEmpty(t, s.sizes()["shop/broker"].Labels[labelname.SharedDataMissing])
	require.Equal(t, "true", s.sizes()["shop/claim"].Labels[labelname.Stateful])
	require.Equal(t, "true", s.sizes()["shop/operated"].Labels[labelname.SettingInRequest])
	require.Empty(t, s.sizes()["shop/restoring"].Labels[labelname.Stateful])
	s.evaluate("shop/restoring")
	require.Contains(t, s.problems(), `shop/restoring: a pod cannot start: the init container "restore" was OOM-killed`)
}

func TestEnginesReportTheirSettingsAndRefusals(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	bothWays(t, func(t *testing.T, s *site) {
		const setting, refusals = `redis_memory_max_bytes{container="exporter"}`, `redis_errors_total{container="exporter",err="OOM"}`
		first := time.Now().Add(-5 * time.Minute)
		redis := func(name string, before, after float64) workload {
			return database(name, func(w *workload) {
				w.At = func(w *workload, now time.Time) {
					w.Series = map[string]float64{setting: 100 * mib, `redis_evicted_keys_total{container="exporter"}`: float64(now.Unix())}
					if count := map[bool]float64{true: before, false: after}[now.Before(first)]; count > 0 { // it is absent until then
						w.Series[refusals] = count
					}
				}
			})
		}
		cluster := prometheustest.NewCluster(redis("first", 0, 7), redis("again", 7, 9), redis("old", 7, 7), redis("cache", 0, 0),
			database("cnpg", func(w *workload) {
				w.Series = map[string]float64{`cnpg_pg_settings_setting{container="db",name="shared_buffers"}`: 4096}
			}),
			database("java", func(w *workload) {
				w.Series = map[string]float64{`jvm_memory_max_bytes{container="db",area="heap",id="Eden"}`: -1, `jvm_memory_max_bytes{container="db",area="heap",id="Old"}`: 64 * mib}
				w.ExitReason, w.ExitCode, w.At = "Error", 3, events{{first, oomKill(first)}}.apply
			}))
		prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 30 * time.Minute})
		s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 10 * time.Minute })
		s.awaitRounds("shop/cache")
		for service, want := range map[string]struct {
			setting  int64
			refusals int
		}{"first": {100, 1}, "again": {100, 1}, "old": {100, 0}, "cache": {100, 0}, "cnpg": {32, 0}, "java": {64, 1}} {
			h := s.history("shop/" + service)
			require.Len(t, h.Settings, 1, service)
			require.Equal(t, want.setting*mib, h.Settings[0].Bytes, service)
			require.Len(t, h.Signals, want.refusals, service)
		}
		require.EqualValues(t, 192*mib, s.evaluate("shop/first").GetTarget().GetMemoryBytes(), "one raise finds out")
	})
}

func TestMemoryBesideASettingIsReported(t *testing.T) {
	t.Parallel()
	bothWays(t, func(t *testing.T, s *site) {
		engine := func(name string, series map[string]float64) workload { // Half of the memory of each is private.
			return database(name, func(w *workload) { w.UsedMemory, w.Series = 100*mib, series })
		}
		const buffers, pool = `pg_settings_shared_buffers_bytes{container="exporter"}`, `mysql_global_variables_innodb_buffer_pool_size{container="exporter"}`
		const heap, committed = `jvm_memory_max_bytes{container="db",area="heap",id="Old"}`, `jvm_memory_committed_bytes{container="db",area="heap",id="Old"}`
		earlier := engine("earlier", map[string]float64{buffers: 64 * mib})
		earlier.At = events{{time.Now().Add(-15 * time.Minute), func(w *workload) { w.UsedMemory = 20 * mib }}}.apply
		cluster := prometheustest.NewCluster(
			engine("postgres", map[string]float64{buffers: 64 * mib}), earlier,
			engine("mysql", map[string]float64{pool: 64 * mib, `mysql_global_status_innodb_buffer_pool_bytes_data{container="exporter"}`: 10 * mib}),
			engine("mysql-unknown", map[string]float64{pool: 64 * mib}),
			engine("off-heap", map[string]float64{heap: 64 * mib, committed: 20 * mib}),
			engine("untouched-heap", map[string]float64{heap: 64 * mib, committed: 64 * mib}),
		)
		prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 30 * time.Minute})
		s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 30 * time.Minute })
		s.awaitRounds("shop/postgres")
		for service, want := range map[string]int64{"postgres": 50, "earlier": 50, "mysql": 40, "mysql-unknown": 0, "off-heap": 30, "untouched-heap": 0} {
			settings := s.history("shop/" + service).Settings
			require.Len(t, settings, 1, service)
			require.Equal(t, want*mib, settings[0].BesideBytes, service)
			require.Equal(t, strings.HasSuffix(service, "heap"), settings[0].Heap, service)
		}
	})
}

func TestClustersAreToldApartByAnyLabel(t *testing.T) {
	t.Parallel()
	in := func(cluster string) workload {
		return database("api", func(w *workload) { w.Cluster, w.ClusterLabel = cluster, "k8s_cluster" })
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(in("dev"), in("prod")), prometheustest.Config{History: 30 * time.Minute})
	s := newSite(t)
	stop := s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 10 * time.Minute })
	eventually(t, "a problem", func() bool { return strings.Contains(s.problems(), "pass --cluster-label=k8s_cluster") })
	s.awaitServices("shop/api")
	require.NotEmpty(t, s.sizes()["shop/api"].Labels[labelname.MemoryDataMissing])
	stop()

	s = newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) {
		p.Backfill, p.ClusterLabel = 10*time.Minute, "k8s_cluster"
		p.ServiceName, _ = kube.ParseServiceName("{{.Cluster}}/{{.Name}}")
	})
	s.awaitServices("dev/api", "prod/api")
	s.awaitRounds("prod/api")
	require.NotContains(t, s.problems(), "cluster")
}

func TestPeakOfAnEarlierPodWithTheSameNameIsKept(t *testing.T) {
	t.Parallel()
	replaced := time.Now().Add(-time.Hour)
	cluster := prometheustest.NewCluster(database("db", func(w *workload) {
		w.Container, w.UID, w.UsedMemory, w.MemoryLimit = "postgresql", "first", 100*mib, 0
		w.At = events{{replaced, func(w *workload) { w.Container, w.UID, w.UsedMemory, w.Started = "db", "second", 64*mib, replaced }}}.apply
	}))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 3 * time.Hour})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/db")
	usage := s.history("shop/db").Usage
	require.EqualValues(t, 100*mib, usage[1].MemoryBytes)
	require.EqualValues(t, 64*mib, usage[len(usage)-1].MemoryBytes)
}

func TestReleasesOfADeploymentConfigAreOneServiceAndSpansWidenAgain(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	released := time.Now().Add(-3 * time.Hour)
	cluster := prometheustest.NewCluster(database("web", func(w *workload) {
		w.Kind, w.At = "DeploymentConfig", events{{released, func(w *workload) { w.Revision, w.Started = 1, released }}}.apply
		w.MeasureEvery, w.DescribeEvery = 2*time.Minute, 2*time.Minute
	}))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 74 * time.Hour})
	var mu sync.Mutex
	var spans []time.Duration
	address := proxy(t, prom.URL, func(response http.ResponseWriter, query url.Values) bool {
		if !query.Has("start") || !strings.Contains(query.Get("query"), "container_memory_swap") { // one range query of each round
			return false
		}
		start, _ := time.ParseDuration(query.Get("start") + "s")
		end, _ := time.ParseDuration(query.Get("end") + "s")
		mu.Lock()
		defer mu.Unlock()
		spans = append(spans, end-start+recommender.SlotLength)
		if len(spans) == 1 {
			response.WriteHeader(http.StatusUnprocessableEntity)
			_, _ = response.Write([]byte(`{"status": "error", "errorType": "execution", "error": "too many samples"}`))
		}
		return len(spans) == 1
	})
	s := newSite(t)
	s.start(address, func(p *prometheus.Prometheus) { p.Backfill = 73 * time.Hour })
	s.awaitServices("shop/web")
	require.InDelta(t, 73*6, len(s.history("shop/web").Usage), 3)
	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, []time.Duration{24 * time.Hour, 12 * time.Hour, 12 * time.Hour, 12 * time.Hour, 12 * time.Hour, 24 * time.Hour}, spans[:6])
}

func TestMissingOptionalTablesBlockNothingAndSettingsAreSentLater(t *testing.T) {
	t.Parallel()
	bothWays(t, func(t *testing.T, s *site) {
		sql := s.ClickHouse.Open(t)
		for _, table := range clickhouse.Tables {
			if table.IsOptional() {
				require.NoError(t, sql.Exec(t.Context(), "RENAME TABLE "+table.Name+" TO away_"+table.Name))
			}
		}
		other := model.Service{Name: "shop/other", Source: "source kubernetes", Size: size.Size{MemoryBytes: gib, Replicas: 1}}
		require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{other}))
		exited := time.Now().Add(-5 * time.Minute)
		cluster := prometheustest.NewCluster(
			database("redis", func(w *workload) {
				w.At = func(w *workload, now time.Time) {
					w.Series = map[string]float64{
						`redis_memory_max_bytes{container="exporter"}`:                 100 * mib,
						`redis_errors_total{container="exporter",err="OOM"}`:           float64(now.Unix()),
						`container_pressure_cpu_waiting_seconds_total{container="db"}`: float64(now.Unix()) / 2,
					}
				}
			}),
			database("killed", func(w *workload) { w.At = events{{exited, oomKill(exited)}}.apply }))
		prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 30 * time.Minute})
		s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 20 * time.Minute })
		s.awaitKills("shop/killed", 1)
		s.awaitServices("shop/redis", "shop/killed", "shop/other")
		eventually(t, "refusals", func() bool { return len(s.history("shop/redis").Signals) > 0 })
		eventually(t, "CPU pressure", func() bool { return len(s.samples("shop/redis", model.MetricCPUPressure, time.Time{})) > 0 })

		require.NoError(t, sql.Exec(t.Context(), "RENAME TABLE away_service_settings TO service_settings"))
		eventually(t, "the setting", func() bool { return len(s.history("shop/redis").Settings) > 0 })
	})
}
