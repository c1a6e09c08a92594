package prometheus_test

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

func TestUsageHasNoGapsAfterOutagesAndRestarts(t *testing.T) {
	testenv.Concurrent(t)
	t.Parallel()
	cluster := prometheustest.NewCluster(database("orders", func(w *workload) {
		w.Kind, w.Replicas, w.SideCar, w.NoCache, w.At = "Deployment", 2, true, false, nil
	}))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 17 * time.Hour, Twice: true})
	bothWays(t, func(t *testing.T, s *site) {
		var away atomic.Bool
		var longQueries atomic.Int64
		interrupt := sync.OnceFunc(func() {
			away.Store(true)
			time.AfterFunc(2*time.Second, func() { away.Store(false) })
		})
		address := proxy(t, prom.URL, func(response http.ResponseWriter, query url.Values) bool {
			start, _ := strconv.ParseFloat(query.Get("start"), 64)
			end, _ := strconv.ParseFloat(query.Get("end"), 64)
			isLong := end-start > 5*3600
			if isLong {
				interrupt()
			}
			switch {
			case away.Load():
				panic(http.ErrAbortHandler)
			case isLong:
				longQueries.Add(1)
			case query.Has("start") && start == end: // VictoriaMetrics answers like this if the newest scrape is older than the step
				_, _ = response.Write([]byte(`{"status": "success", "data": {"resultType": "matrix", "result": []}}`))
				return true
			}
			return false
		})
		twelveHours := func(p *prometheus.Prometheus) { p.Backfill = 12 * time.Hour }
		stop := s.start(address, twelveHours)
		s.awaitServices("shop/orders", "shop/orders:istio-proxy", "shop/orders:shipper")
		require.NotZero(t, longQueries.Load(), "an outage does not make queries smaller")
		usage := s.history("shop/orders").Usage
		require.InDelta(t, 12*6, len(usage), 2, "the history comes before the size")
		for _, slot := range usage[:70] {
			require.InDelta(t, 500, slot.CPUMillis, 5)
			require.InDelta(t, 1000, slot.CPUTotalMillis, 10)
			require.EqualValues(t, 2, slot.MemoryReplicas)
			require.EqualValues(t, 64*mib, slot.MemoryBytes, "neither page cache, nor sidecars, nor duplicate series count")
		}
		require.EqualValues(t, 10*gib, s.history("shop/orders:istio-proxy").Usage[0].MemoryBytes)

		away.Store(true)
		from := time.Now()
		time.Sleep(6 * time.Second)
		away.Store(false)
		until := time.Now()
		since := func(t time.Time) int { return len(s.samples("shop/orders", model.MetricMemory, t)) }
		eventually(t, "the end of the outage", func() bool { return since(until) > 0 })
		stop()
		require.GreaterOrEqual(t, since(from)-since(until), 3*2, "moments and replicas")

		s.evaluate("shop/orders")
		s.evaluate("shop/orders:istio-proxy")
		longQueries.Store(0)
		stored := s.sizes()["shop/orders"].Time
		s.start(address, twelveHours)
		s.awaitRounds("shop/orders")
		require.Zero(t, longQueries.Load(), "a restart reads no history again")
		require.Equal(t, stored, s.sizes()["shop/orders"].Time, "sizes are written when they change")
	})
}

func TestHistoryIsReadFromPrometheusThatAnswersLittleAtOnce(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	cluster := prometheustest.NewCluster(database("users", func(w *workload) { w.Replicas, w.At = 30, nil }))
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: 14 * time.Hour, Flags: []string{"--query.max-samples=20000"}})
	s := newSite(t)
	s.start(prom.URL, func(p *prometheus.Prometheus) { p.Interval, p.Backfill = 30*time.Second, 12*time.Hour })
	s.awaitServices("shop/users")
	require.Contains(t, s.log.String(), "too many samples")
	require.InDelta(t, 12*6, len(s.history("shop/users").Usage), 2)
}

func TestOnlyMemoryThatRisesNearItsLimitNowIsASignal(t *testing.T) {
	t.Parallel()
	begin := time.Now()
	using := func(name string, used func(seconds float64) float64) workload {
		return database(name, func(w *workload) {
			w.At = func(w *workload, t time.Time) { w.UsedMemory = used(t.Sub(begin).Seconds()) * mib }
		})
	}
	rising := func(seconds float64) float64 { return max(64, 117+seconds/20) }
	// Half of their working set is not anonymous memory. Without these series, all of that half may be page cache.
	cache, unknown := using("cache", rising), using("unknown", rising)
	cache.Without, unknown.OldKubelet = []string{"container_memory_total_active_file_bytes"}, true
	cluster := prometheustest.NewCluster(
		using("rising", rising), cache, unknown,
		using("full", func(float64) float64 { return 125 }),
		using("roomy", func(seconds float64) float64 { return max(64, 90+seconds/20) }),
		using("earlier", func(seconds float64) float64 { return min(125, max(64, 130+seconds/20)) }),
	)
	prom := prometheustest.Start(t, cluster, prometheustest.Config{History: time.Hour})
	s := newSite(t)
	s.start(prom.URL)
	signals := func(name string) []float64 {
		return s.samples("shop/"+name, model.MetricMemoryNearLimit, time.Time{})
	}
	s.awaitServices("shop/rising", "shop/full", "shop/roomy", "shop/earlier", "shop/cache", "shop/unknown")
	eventually(t, "a signal", func() bool { return len(signals("rising")) > 0 && len(s.history("shop/rising").NearLimit) > 0 })
	require.EqualValues(t, 128*mib, int64(signals("rising")[0]))
	require.GreaterOrEqual(t, s.evaluate("shop/rising").GetTargetLimits().GetMemoryBytes(), int64(160*mib))
	for _, name := range []string{"full", "roomy", "earlier", "cache", "unknown"} {
		require.Empty(t, signals(name), name)
	}
}

// Each pod starts an hour ago, and uses 1.8 cores more in its first two minutes. Later its memory is high for two minutes.
func TestHistoryHasPeaksAndStarts(t *testing.T) {
	t.Parallel()
	started := time.Now().Truncate(recommender.SlotLength).Add(-70*time.Minute + 10*time.Second)
	starting := func(w *workload, now time.Time) {
		w.Started, w.UsedCPU, w.ExtraCPUSeconds = started, 0.01, 1.8*min(now.Sub(started).Seconds(), 120)
		if now.Before(started) {
			w.Replicas = 0
		}
		if now.Sub(started) > 52*time.Minute {
			w.Restarts = 1
		}
		if age := now.Sub(started); age > 12*time.Minute && age < 14*time.Minute {
			w.UsedMemory = 100 * mib
		}
	}
	for name, test := range map[string]struct {
		scrape  time.Duration
		without []string
		ingest  bool
		cpu     int64
	}{
		"all series":         {scrape: 30 * time.Second, cpu: 1810},
		"through the server": {scrape: 30 * time.Second, ingest: true, cpu: 1810},
		"no rss":             {scrape: 15 * time.Second, without: []string{"container_memory_rss"}, cpu: 1810},
		"no cache":           {scrape: time.Minute, without: []string{"container_memory_total_active_file_bytes"}, cpu: 1810},
		"rare scrape":        {scrape: 5 * time.Minute, cpu: 730},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := prometheustest.NewCluster(database("java", func(w *workload) { w.At, w.MeasureEvery, w.Without = starting, test.scrape, test.without }))
			s := newSite(t)
			s.ingest = test.ingest
			// What rare scrapes see of the start depends on when they come, so the history begins with a slot.
			history := time.Since(started.Truncate(recommender.SlotLength)) + 2*recommender.SlotLength
			s.start(prometheustest.Start(t, cluster, prometheustest.Config{History: history}).URL)
			s.awaitServices("shop/java")
			usage := s.history("shop/java").Usage
			require.InEpsilon(t, test.cpu, usage[0].CPUPeakMillis, 0.1)
			require.InDelta(t, 10, usage[3].CPUPeakMillis, 2)
			require.Equal(t, []bool{true, true, false, true}, []bool{usage[0].Starting, usage[2].Starting, usage[4].Starting, usage[5].Starting})
			if test.without != nil {
				require.EqualValues(t, 100*mib, usage[1].MemoryBytes+usage[1].CacheBytes)
			}
		})
	}
}

// Both pods use one core until about their first scrape, and then nothing. One of them is an hour old by then, as after an outage.
func TestHistoryHasTheCPUBeforeAFirstScrape(t *testing.T) {
	t.Parallel()
	const scrape = 5 * time.Minute
	seen := time.Now().Truncate(recommender.SlotLength).Add(-time.Hour)
	appears := func(age time.Duration) func(*workload) {
		return func(w *workload) {
			w.MeasureEvery, w.UsedCPU, w.Started, w.ExtraCPUSeconds = scrape, 0, seen.Add(-age), max(scrape, age).Seconds()
			w.At = func(w *workload, now time.Time) {
				if now.Before(seen) {
					w.Replicas = 0
				}
			}
		}
	}
	steady := database("steady", func(w *workload) { w.MeasureEvery = scrape })
	cluster := prometheustest.NewCluster(steady, database("new", appears(0)), database("old", appears(time.Hour)))
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{History: 3 * time.Hour}).URL)
	s.awaitServices("shop/new", "shop/old", "shop/steady")
	for _, service := range []string{"shop/new", "shop/old"} {
		var peak int64
		for _, slot := range s.history(service).Usage {
			peak = max(peak, slot.CPUPeakMillis)
		}
		require.InDelta(t, 1000, peak, 100, service)
	}
}

// In each case, something happens three minutes into the same slot. A replica uses 0.4 cores while it runs.
func TestLoadIsTheCPUSecondsOfAllPodsDividedByTheSlot(t *testing.T) {
	t.Parallel()
	slot := time.Now().Truncate(recommender.SlotLength).Add(-time.Hour)
	event := slot.Add(3*time.Minute + 15*time.Second)
	cases := map[string]struct {
		kind   string
		after  func(*workload)
		millis int64
	}{
		"steady":  {"Deployment", func(*workload) {}, 800},
		"rollout": {"Deployment", func(w *workload) { w.Revision, w.Started = 1, event }, 800},
		"hpa":     {"Deployment", func(w *workload) { w.Replicas, w.PodStarted = 4, map[int]time.Time{2: event, 3: event} }, 1340},
		"restart": {"Deployment", func(w *workload) {
			w.Restarts, w.ContainerID, w.PodStarted = 1, "second", map[int]time.Time{0: event, 1: event}
		}, 800},
		"reset": {"Deployment", func(w *workload) { w.Restarts, w.PodStarted = 1, map[int]time.Time{0: event, 1: event} }, 800},
		"run":   {"CronJob", func(w *workload) { w.Finished = "Completed" }, 260},
	}
	var workloads []workload
	var services []string
	for name, test := range cases {
		services = append(services, "shop/"+name)
		workloads = append(workloads, database(name, func(w *workload) {
			w.Kind, w.Replicas, w.UsedCPU, w.ContainerID, w.Started = test.kind, 2, 0.4, "first", slot.Add(-2*time.Hour)
			if test.kind == "CronJob" {
				w.Started = slot.Add(-15 * time.Minute)
			}
			w.At = func(w *workload, now time.Time) {
				if now.Before(w.Started) {
					w.Replicas = 0
				} else if now.After(event) {
					test.after(w)
				}
			}
		}))
	}
	s := newSite(t)
	s.start(prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: 2 * time.Hour}).URL)
	s.awaitServices(services...)
	for name, test := range cases {
		got := s.history("shop/" + name).Since(slot)[0]
		assert.InEpsilon(t, test.millis, got.CPUTotalMillis, 0.05, name)
		assert.InEpsilon(t, 400, got.CPUPeakMillis, 0.05, name)
	}
}

// runs gives a workload a new pod for some time in each period. The first begins two minutes into a slot.
func runs(kind string, every, length time.Duration) func(*workload) {
	return func(w *workload) {
		w.Kind, w.UsedCPU = kind, 1
		w.At = func(w *workload, now time.Time) {
			w.Started = now.Add(-2 * time.Minute).Truncate(every).Add(2 * time.Minute)
			w.Revision = int(w.Started.Unix() / 60)
			switch {
			case now.Sub(w.Started) < length:
			case kind == "CronJob":
				w.Finished = "Completed"
			default:
				w.Replicas = 0
			}
		}
	}
}

func TestBriefRunsCountWhileTheyRanAndAreNamedIfBarelySampled(t *testing.T) {
	t.Parallel()
	cluster := prometheustest.NewCluster(
		database("worker", runs("Deployment", 30*time.Minute, 5*time.Minute)), database("export", runs("CronJob", 30*time.Minute, 5*time.Minute)),
		database("frequent", runs("CronJob", 5*time.Minute, 40*time.Second)), database("hourly", runs("CronJob", time.Hour, 40*time.Second)),
	)
	s := newSite(t)
	s.start(prometheustest.Start(t, cluster, prometheustest.Config{History: 3 * time.Hour, Interval: 30 * time.Second}).URL)
	s.awaitServices("shop/worker", "shop/export", "shop/frequent", "shop/hourly")
	for _, service := range []string{"shop/worker", "shop/export"} {
		require.InDelta(t, 1000, s.history(service).Usage[1].CPUMillis, 20, service)
		require.Empty(t, s.sizes()[service].Labels[labelname.BriefRuns], service)
	}
	for _, service := range []string{"shop/frequent", "shop/hourly"} {
		eventually(t, service, func() bool { return s.sizes()[service].Labels[labelname.BriefRuns] == "true" })
	}
}

func TestRareScrapesLeaveNoGaps(t *testing.T) {
	t.Parallel()
	for name, every := range map[string]struct {
		cadvisor, state time.Duration
		rare            string // names of series
	}{
		"both":     {5 * time.Minute, 5 * time.Minute, ".+"},
		"cAdvisor": {11 * time.Minute, 30 * time.Second, "container_.+"},
		"state":    {30 * time.Second, 11 * time.Minute, "kube_.+"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			begin := time.Now()
			killed := begin.Add(-40 * time.Minute)
			cluster := prometheustest.NewCluster(database("web", func(w *workload) {
				w.Kind, w.Replicas, w.MeasureEvery, w.DescribeEvery, w.At = "Deployment", 2, every.cadvisor, every.state, events{{killed, oomKill(killed)}}.apply
			}))
			// What is rare has only the scrapes of the history, of which the last is older than the lookback.
			prom := prometheustest.Start(t, cluster, prometheustest.Config{
				History: 3*time.Hour + 2*time.Minute, Relabel: "{source_labels: [__name__], regex: " + every.rare + ", action: drop}",
				Flags: []string{"--query.lookback-delta=1m"},
			})
			s := newSite(t)
			s.start(prom.URL, func(p *prometheus.Prometheus) { p.Backfill = 2*time.Hour + recommender.SlotLength })
			s.awaitKills("shop/web", 1)
			eventually(t, "samples", func() bool { return len(s.samples("shop/web", model.MetricCPU, time.Now().Add(-time.Minute))) > 0 })
			s.awaitHighestRate("shop/web", model.MetricCPU, 0.5, 0.02)
			history := s.history("shop/web")
			require.Len(t, history.Changes, 1)
			// The prepared history covers only a part of the slot in which the test began.
			whole := slices.DeleteFunc(history.Usage, func(slot recommender.Slot) bool {
				return slot.Start >= begin.Truncate(recommender.SlotLength).Unix()
			})
			require.GreaterOrEqual(t, len(whole), 12)
			require.Equal(t, begin.Truncate(recommender.SlotLength).Add(-12*recommender.SlotLength).Unix(), whole[len(whole)-12].Start)
			for _, slot := range whole {
				require.InDelta(t, 500, slot.CPUMillis, 5)
				require.Equal(t, [2]int32{2, 2}, [2]int32{slot.CPUReplicas, slot.MemoryReplicas})
			}
			eventually(t, "a warning", func() bool { return strings.Contains(strings.Join(s.warnings(), "\n"), "as rarely as") })
			require.Empty(t, s.problems())
		})
	}
}

// serverAhead says that each service has usage until tomorrow, as after a clock was ahead.
type serverAhead struct{ prometheus.Server }

func (s serverAhead) ListRecommendations(
	ctx context.Context, request *tidemarkv1.ListRecommendationsRequest, options ...grpc.CallOption,
) (*tidemarkv1.ListRecommendationsResponse, error) {
	response, err := s.Server.ListRecommendations(ctx, request, options...)
	for _, r := range response.GetRecommendations() {
		r.DataTime = timestamppb.New(time.Now().AddDate(0, 0, 1))
	}
	return response, err
}

func TestReadingGoesOnAfterTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	prom := prometheustest.Start(t, prometheustest.NewCluster(database("orders")), prometheustest.Config{History: time.Hour})
	s := newSite(t)
	s.ingest = true
	var source *prometheus.Prometheus
	s.start(prom.URL, func(p *prometheus.Prometheus) { source, p.Server, p.Backfill = p, serverAhead{p.Server}, time.Hour })
	s.awaitServices("shop/orders")

	source.PretendClockWasSetBack(24 * time.Hour)
	eventually(t, "a new beginning", func() bool { return strings.Contains(s.log.String(), "the clock has been set back") })
	source.PretendClockWasSetBack(0)
	s.awaitRounds("shop/orders")
}
