package prometheus_test

import (
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

func TestEachContainerIsAService(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(
		database("orders", func(w *workload) {
			w.Kind, w.Replicas, w.CPU, w.MemoryLimit, w.SideCar = "Deployment", 2, 8.05, gib, true
		}),
		database("users"),
		database("logs", func(w *workload) { w.Kind, w.Cluster, w.MemoryLimit = "DaemonSet", "without-limits", 0 }),
		database("unnamed"),
		database("import", func(w *workload) { w.Kind = "Job" }),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.ClusterName = "eu" })
	s.awaitServices("shop/orders", "shop/orders:istio-proxy", "shop/orders:shipper", "shop/users", "shop/logs")
	sizes := s.sizes()
	orders := sizes["shop/orders"]
	require.Equal(t, size.Size{CPUMillis: 8050, MemoryBytes: 128 * mib, Replicas: 2}, orders.Size)
	require.Equal(t, size.Limits{Known: true, MemoryBytes: gib}, orders.Limits)
	require.Equal(t, map[string]string{
		"kind": "deployment", "tier": "gold", labelname.AnnotationsMissing: "kube_namespace_annotations", labelname.Releases: "rev0",
	}, orders.Labels)
	require.Equal(t, "Deployment shop/orders in cluster eu", model.DescribeWorkload(orders.Workload))
	require.Equal(t, "db", orders.Workload.GetContainer())
	require.Equal(t, size.Limits{Known: true}, sizes["shop/orders:istio-proxy"].Limits)
	require.Equal(t, size.Size{MemoryBytes: 16 * gib, Replicas: 2}, sizes["shop/orders:shipper"].Size)
	require.False(t, sizes["shop/logs"].Limits.Known)
	require.Less(t, s.history("shop/orders").Changes[0].Time, time.Now().Add(-50*time.Minute), "it had the size all the time")
	require.Contains(t, s.log.String(), "StatefulSet shop/unnamed")
}

func TestSizesFollowTheClusterAndTheAgent(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	cluster := prometheustest.NewCluster(database("orders", func(w *workload) { w.Kind, w.SideCar = "Deployment", true }), database("users"))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{})
	s := newSite(t)
	s.start(prom.URL)
	s.awaitServices("shop/orders", "shop/orders:istio-proxy", "shop/orders:shipper", "shop/users")

	reported := s.sizes()["shop/users"]
	reported.Size.MemoryBytes, reported.Limits.MemoryBytes, reported.Time = gib, gib, time.Time{}
	require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{reported}))
	cluster.Change(0, func(w *workload) { w.Revision, w.Started, w.Memory, w.SideCar = 1, time.Now(), 96*mib, false })
	s.awaitServices("shop/orders", "shop/users")
	require.EqualValues(t, 96*mib, s.sizes()["shop/orders"].Size.MemoryBytes)
	require.Equal(t, reported.Size, s.sizes()["shop/users"].Size, "an agent knows before Prometheus does")

	cluster.Change(1, func(w *workload) { w.Started, w.Memory, w.MemoryLimit = time.Now(), 100*mib, 0 })
	eventually(t, "a new pod of the same name", func() bool {
		stored := s.sizes()["shop/users"]
		return stored.Size.MemoryBytes == 100*mib && stored.Limits == size.Limits{Known: true}
	})
}

func TestOnlyDeletedWorkloadsAreDeleted(t *testing.T) {
	t.Parallel()
	bothWays(t, func(t *testing.T, s *site) {
		const deleted, stopped, sharded, remote, meanwhile = 0, 1, 2, 3, 4
		cluster := prometheustest.NewCluster(database("deleted"), database("stopped"), database("sharded"),
			database("remote", func(w *workload) { w.Cluster = "us" }), database("meanwhile"), database("stays"))
		prom := prometheustest.Start(t, cluster, prometheustest.Config{})
		require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{{Name: "shop/vm", Size: size.Size{Replicas: 1}}}))
		stop := s.start(prom.URL)
		s.awaitServices("shop/deleted", "shop/stopped", "shop/sharded", "shop/remote", "shop/meanwhile", "shop/stays", "shop/vm")

		cluster.Change(sharded, func(w *workload) { w.Undescribed = true })
		cluster.Change(remote, func(w *workload) { w.Undescribed, w.Down = true, true })
		cluster.Change(deleted, func(w *workload) { w.Deleted = time.Now() })
		cluster.Change(stopped, func(w *workload) { w.Replicas = 0 })
		s.awaitServices("shop/stopped", "shop/sharded", "shop/remote", "shop/meanwhile", "shop/stays", "shop/vm")

		stop()
		cluster.Change(meanwhile, func(w *workload) { w.Deleted = time.Now() })
		prom.AwaitScrape()
		s.start(prom.URL)
		s.awaitServices("shop/stopped", "shop/sharded", "shop/remote", "shop/stays", "shop/vm")
		require.True(t, s.sizes()["shop/stopped"].Asleep)

		cluster.Change(stopped, func(w *workload) { w.Deleted = time.Now() })
		s.awaitServices("shop/sharded", "shop/remote", "shop/stays", "shop/vm")
	})
}

func TestUpgradeKeepsServicesAndFillsInTheRest(t *testing.T) {
	t.Parallel()
	deleted := func(w *workload) { w.Deleted = time.Now().Add(-50 * time.Minute) }
	cluster := prometheustest.NewCluster(database("orders", func(w *workload) { w.SideCar = true }), database("old", deleted), database("preview", deleted))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 2 * time.Hour})
	s := newSite(t)
	had := size.Size{CPUMillis: 1000, MemoryBytes: 128 * mib, Replicas: 1}
	require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{{Name: "shop/orders", Size: had}, {Name: "shop/old", Size: had}}))
	require.NoError(t, s.DB.SaveUsage(t.Context(), map[string][]recommender.Slot{"shop/orders": recentUsage(14 * time.Hour)}))
	s.start(prom.URL)
	s.awaitServices("shop/orders", "shop/orders:istio-proxy", "shop/orders:shipper")
	require.Equal(t, "db", s.sizes()["shop/orders"].Workload.GetContainer())
	require.True(t, s.sizes()["shop/orders"].Limits.Known)
	eventually(t, "the sidecar's history", func() bool { return len(s.history("shop/orders:istio-proxy").Usage) >= 11 })
}

func recentUsage(span time.Duration) []recommender.Slot {
	var slots []recommender.Slot
	for start := time.Now().Add(-span).Truncate(recommender.SlotLength); start.Before(time.Now()); start = start.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{Start: start.Unix(), CPUMillis: 500, CPUReplicas: 1, MemoryBytes: 64 * mib, MemoryReplicas: 1})
	}
	return slots
}

func TestWorkloadsWithOneNameAreHeldUntilTheyAreRenamed(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(
		database("search"), database("search", func(w *workload) { w.Kind = "Deployment" }),
		database("api", func(w *workload) { w.Cluster = "dev" }), database("api", func(w *workload) { w.Cluster = "prod" }),
		database("moved"), database("moved", func(w *workload) {
			w.Kind, w.UsedMemory, w.Deleted = "Deployment", 100*mib, time.Now().Add(-30*time.Minute)
		}),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 2 * time.Hour})
	bothWays(t, func(t *testing.T, s *site) {
		stop := s.start(prom.URL)
		s.awaitServices("shop/search", "shop/api", "shop/moved")
		require.Equal(t, "Deployment shop/search and StatefulSet shop/search", s.sizes()["shop/search"].Conflict)
		require.Empty(t, s.evaluate("shop/search").GetDataTime())
		require.Empty(t, s.evaluate("shop/api").GetDataTime())
		eventually(t, "the status", func() bool {
			return strings.Contains(s.problems(), "shop/api in cluster dev and StatefulSet shop/api in cluster prod")
		})
		require.Empty(t, s.sizes()["shop/moved"].Conflict)
		require.EqualValues(t, 64*mib, s.history("shop/moved").Usage[1].MemoryBytes)

		stop()
		require.Equal(t, 1, strings.Count(s.log.String(), "no history is imported"))
		s.start(prom.URL, func(p *prometheus.Prometheus) {
			p.ServiceName = template.Must(kube.ParseServiceName(`{{.Cluster}}{{.Namespace}}/{{.Name}}{{if eq .Name "search"}}-{{.Kind}}{{end}}`))
			p.Monitor = monitor.New("source prometheus renamed")
		})
		s.awaitServices("shop/search-deployment", "shop/search-statefulset", "devshop/api", "prodshop/api", "shop/moved")
		eventually(t, "history under the new name", func() bool { return len(s.history("prodshop/api").Usage) >= 11 })
	})
}

func TestTwoSourcesDoNotShareAService(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	prod := prometheustest.Start(t, prometheustest.NewCluster(database("api"), database("prod")), prometheustest.Config{})
	bothWays(t, func(t *testing.T, s *site) {
		cluster := prometheustest.NewCluster(database("api", func(w *workload) { w.Memory, w.UsedMemory = 32*mib, 16*mib }), database("dev"))
		dev := prometheustest.Start(t, cluster, prometheustest.Config{})
		s.start(prod.URL)
		s.awaitServices("shop/api", "shop/prod")
		s.start(dev.URL)
		s.awaitServices("shop/api", "shop/prod", "shop/dev")
		s.awaitRounds("shop/dev")
		require.Contains(t, s.sizes()["shop/api"].Conflict, dev.URL.Host)
		require.NotContains(t, s.samples("shop/api", model.MetricMemory, time.Time{}), float64(16*mib))

		cluster.Change(0, func(w *workload) { w.Replicas = 0 })
		eventually(t, "the end of the conflict", func() bool { return s.sizes()["shop/api"].Conflict == "" })
		require.Len(t, s.history("shop/api").Changes, 1)
	})
}

func TestKubernetesSourceOwnsSizesAndKills(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	killed := time.Now().Add(-time.Minute)
	kill := func(w *workload) { w.At = events{{killed, oomKill(killed)}}.apply }
	cluster := prometheustest.NewCluster(database("watched", kill, func(w *workload) { w.SideCar = true }), database("orphaned", kill))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 2 * time.Hour})
	bothWays(t, func(t *testing.T, s *site) {
		_, err := s.Client.ReportComponent(t.Context(), &tidemarkv1.ReportComponentRequest{Component: &tidemarkv1.Component{Name: "source kubernetes watched"}})
		require.NoError(t, err)
		for name, container := range map[string]string{"watched": "istio-proxy", "orphaned": "db"} {
			require.NoError(t, s.DB.SaveSizes(t.Context(), []model.Service{{
				Name: "shop/" + name, Size: size.Size{CPUMillis: 1000, MemoryBytes: 128 * mib, Replicas: 1}, Source: "source kubernetes " + name,
				Time:     killed.Add(-time.Minute),
				Workload: &tidemarkv1.Workload{Namespace: "shop", Kind: "StatefulSet", Name: name, Container: container, Uid: name},
			}}))
			require.NoError(t, s.DB.SaveUsage(t.Context(), map[string][]recommender.Slot{"shop/" + name: recentUsage(5 * time.Minute)}))
			s.evaluate("shop/" + name)
		}
		s.start(prom.URL)
		eventually(t, "the kill that nobody else reports", func() bool { return len(s.kills("shop/orphaned")) == 1 })
		eventually(t, "history", func() bool { return len(s.history("shop/watched").Usage) >= 11 })
		require.EqualValues(t, 10*gib, s.history("shop/watched").Usage[1].MemoryBytes, "the stored main container stays")
		require.Empty(t, s.kills("shop/watched:db"))
		s.awaitServices("shop/watched", "shop/orphaned")
		require.Equal(t, "source kubernetes watched", s.sizes()["shop/watched"].Source)
	})
}

func TestImportedResizeInPlaceHasItsOwnTime(t *testing.T) {
	t.Parallel()
	resized := time.Now().Add(-100 * time.Minute)
	changes := map[string]func(*workload){
		"memory": func(w *workload) { w.Memory, w.MemoryLimit = 2*w.Memory, 2*w.MemoryLimit },
		"limit":  func(w *workload) { w.MemoryLimit *= 2 },
		"cpu":    func(w *workload) { w.CPU *= 2 },
	}
	var workloads []workload
	for name, change := range changes {
		workloads = append(workloads, database(name, func(w *workload) {
			w.Started, w.MeasureEvery, w.DescribeEvery = time.Now().Add(-24*time.Hour), 5*time.Minute, time.Minute
			w.At = func(w *workload, now time.Time) {
				if now.After(resized) {
					change(w)
				}
			}
		}))
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: 11 * time.Hour})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 10 * time.Hour })
	s.awaitServices("shop/cpu", "shop/limit", "shop/memory")
	for name := range changes {
		eventually(t, "the resize", func() bool { return len(s.history("shop/"+name).Changes) > 1 })
		require.WithinDuration(t, resized, s.history("shop/" + name).Changes[1].Time, 3*time.Minute, name)
	}
}
