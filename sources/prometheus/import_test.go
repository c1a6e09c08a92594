package prometheus_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/prometheus"
)

const (
	drawnHistory  = 4*24*time.Hour + 12*time.Hour
	drawnBackfill = 3*24*time.Hour + 6*time.Hour // Memory may fall after three days. What lies before is recalled.
)

// drawWorkload draws a workload with a history that ends some minutes before a time.
func drawWorkload(t *rapid.T, kind string, end time.Time) workload {
	memories := rapid.SampledFrom([]float64{512 * mib, gib, 2 * gib, 4 * gib})
	w := database("", func(w *workload) {
		w.Kind, w.Replicas, w.CPU, w.MeasureEvery, w.DescribeEvery = kind, 2, 2, 5*time.Minute, 5*time.Minute
		w.UsedCPU, w.UsedMemory = float64(rapid.IntRange(1, 12).Draw(t, "CPU"))/10, float64(rapid.IntRange(100, 400).Draw(t, "memory"))*mib
		resize(memories.Draw(t, "size"))(w)
	})
	if kind == "Deployment" && rapid.Bool().Draw(t, "HPA") {
		w.Autoscaler = &prometheustest.Autoscaler{Name: "hpa", Metrics: map[string]string{"cpu": "utilization"}}
	}
	minutes := rapid.OneOf(rapid.IntRange(6, 60), rapid.Map(rapid.IntRange(1, int(drawnHistory.Hours())-1), func(hours int) int { return 61 * hours }))
	ages := rapid.SliceOfNDistinct(minutes, 4, 10, func(age int) int { return age / 12 }).Draw(t, "minutes ago")
	slices.Sort(ages)
	var history events
	for _, age := range slices.Backward(ages) {
		if kind == "CronJob" { // The end of a run counts only some minutes later, which could be between the scan and the server's start.
			age += 40
		}
		at := end.Add(-time.Duration(age) * time.Minute)
		replacePods := func(w *workload) {
			w.Revision, w.Started, w.Killed, w.Restarts, w.ExtraCPUSeconds = age, at, time.Time{}, 0, 0
		}
		happening := rapid.SampledFrom([]string{"scale", "rollout", "resize", "resize in place", "kill", "sleep"}).Draw(t, "event")
		if kind == "CronJob" || happening == "rollout" || happening == "resize" {
			history = append(history, event{at, replacePods})
		}
		switch happening {
		case "resize", "resize in place":
			history = append(history, event{at, resize(memories.Draw(t, "size"))})
		case "kill":
			restartCounter := func(w *workload) { w.ExtraCPUSeconds = -w.UsedCPU * at.Sub(w.Started).Seconds() }
			history = append(history, event{at, oomKill(at)}, event{at, restartCounter})
		case "scale", "sleep":
			replicas := 0
			if happening == "scale" || kind == "CronJob" {
				replicas = rapid.IntRange(1, 4).Draw(t, "replicas")
			}
			history = append(history, event{at, func(w *workload) { w.Replicas = replicas }})
		}
		if kind == "CronJob" {
			history = append(history, event{at, func(w *workload) { w.Finished = "" }})
			if length := rapid.IntRange(6, 90).Draw(t, "minutes of the run"); age-length > 40 {
				history = append(history, event{at.Add(time.Duration(length) * time.Minute), func(w *workload) { w.Finished = "Completed" }})
			}
		}
	}
	if kind == "CronJob" {
		w.Finished = "Completed"
	}
	slices.SortStableFunc(history, func(a, b event) int { return a.time.Compare(b.time) })
	w.At = history.apply
	return w
}

// reportAsKubernetesSource writes the present sizes of some services as the Kubernetes source does.
func (s *site) reportAsKubernetesSource(services map[string]model.Service) {
	const source = "source kubernetes"
	_, err := s.Client.ReportComponent(s.t.Context(), &tidemarkv1.ReportComponentRequest{Component: &tidemarkv1.Component{Name: source}})
	assert.NoError(s.t, err) //nolint:testifylint // It may run in the proxy's goroutine.
	request := &tidemarkv1.WriteSizesRequest{}
	for _, service := range services {
		service.Source, service.Time, service.Workload = source, time.Time{}, proto.CloneOf(service.Workload)
		service.Workload.Uid = service.Name
		request.Allocations = append(request.Allocations, model.ServiceToAPI(service))
	}
	_, err = s.Client.WriteSizes(s.t.Context(), request)
	assert.NoError(s.t, err)
}

// verdict is what a site knows and says of a service, without the times.
type verdict struct {
	Recommendation string
	Reasons, Sizes []string
	Kills          int
}

func (s *site) verdict(service string) verdict {
	r, history := s.evaluate(service), s.history(service)
	v := verdict{Recommendation: fmt.Sprint(r.GetState(), r.GetRecommended(), r.GetTarget(), r.GetTargetLimits()), Kills: len(history.Signals)}
	for _, why := range r.GetReasons() {
		v.Reasons = append(v.Reasons, why.GetCode())
	}
	for _, change := range history.Changes {
		v.Sizes = append(v.Sizes, fmt.Sprint(change.Size, change.Limits))
	}
	return v
}

// RAPID_SEED chooses the histories.
func TestNewServerRecommendsWhatAScanDoes(t *testing.T) {
	prometheustest.Require(t)
	t.Parallel()
	end, seed := time.Now(), rapidSeed(t)
	var workloads []workload
	for i, kind := range []string{"Deployment", "Deployment", "Deployment", "Deployment", "Deployment", "StatefulSet", "CronJob", "CronJob"} {
		w := rapid.Custom(func(t *rapid.T) workload { return drawWorkload(t, kind, end) }).Example(100*seed + i)
		w.Namespace, w.Name = fmt.Sprint("team", i), strings.ToLower(kind)
		workloads = append(workloads, w)
	}
	prom := prometheustest.Start(t, prometheustest.NewCluster(workloads...), prometheustest.Config{History: drawnHistory})
	prom.AwaitScrape()
	begin := end.Add(-drawnBackfill).Truncate(10 * time.Minute)
	sameHistory := func(p *prometheus.Prometheus) {
		p.Backfill, p.Recall, p.Interval = time.Since(begin)-time.Minute, 7*24*time.Hour, 5*time.Second
	}
	newServer := func(t *testing.T) *site {
		t.Helper()
		return &site{Stack: stacktest.Start(t, server.Config{WithoutAgents: true}), t: t}
	}

	// A scan and a server can be compared only within one slot, as the first usage after a recent change alters the answer.
	thisSlot := func() time.Time { return time.Now().Truncate(recommender.SlotLength) }
	runScan := func() (*site, time.Time) {
		const firstSamples = 30 * time.Second
		scan := newServer(t)
		time.Sleep(time.Until(thisSlot().Add(firstSamples)))
		slot, source := thisSlot(), newSource(t, prom.URL, &scan.log)
		source.Tables = scan.DB
		sameHistory(source)
		require.NoError(t, source.ReadOnce(t.Context()))
		require.NoError(t, scan.DB.RefreshUsage(t.Context()))
		return scan, slot
	}
	scan, scannedSlot := runScan()
	services := scan.sizes()
	require.NotEmpty(t, services)

	const never, before, meanwhile = "", "before", "meanwhile"
	for name, test := range map[string]struct {
		kubernetesReports string
		ingest, isLong    bool
	}{
		"Prometheus":                           {kubernetesReports: never, ingest: true, isLong: true},
		"both":                                 {kubernetesReports: before},
		"both, through the server":             {kubernetesReports: before, ingest: true, isLong: true},
		"both at one time":                     {kubernetesReports: meanwhile, isLong: true},
		"both at one time, through the server": {kubernetesReports: meanwhile, ingest: true},
	} {
		t.Run(name, func(t *testing.T) {
			if test.isLong {
				testenv.Long(t)
			}
			serve := func() *site {
				s := newServer(t)
				s.ingest = test.ingest
				report := sync.OnceFunc(func() { s.reportAsKubernetesSource(services) })
				if test.kubernetesReports == before {
					report()
				}
				// The usage comes last, so that only the end of the import can have it evaluated.
				hasSizes := make(chan struct{})
				address := proxy(t, prom.URL, func(_ http.ResponseWriter, query url.Values) bool {
					if test.kubernetesReports == before && isUsageQuery(query) {
						select {
						case <-hasSizes:
						case <-t.Context().Done():
						}
					}
					if test.kubernetesReports == meanwhile && isHalfway(query, end) {
						report()
					}
					return false
				})
				stop := s.start(address, sameHistory)
				for service := range services {
					first := scan.history(service).Changes[0].Time
					require.EventuallyWithT(t, func(t *assert.CollectT) {
						changes := s.history(service).Changes
						require.NotEmpty(t, changes)
						assert.WithinDuration(t, first, changes[0].Time, time.Second, "%s: %s", service, s.log.String())
					}, patience, time.Second)
				}
				close(hasSizes)
				for service := range services {
					usage := scan.history(service).Usage
					eventually(t, "an evaluation of "+service+" with its usage", func() bool {
						r, _ := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
						return len(usage) == 0 || r.GetRecommendation().GetDataTime().AsTime().Unix() > usage[len(usage)-1].Start-3600
					})
				}
				awaitSamples(s, services)
				stop()
				return s
			}
			s := serve()
			for !scannedSlot.Equal(thisSlot()) {
				scan, scannedSlot = runScan()
				s = serve()
			}
			require.NoError(t, s.DB.RefreshUsage(t.Context()))
			assert.ElementsMatch(t, slices.Collect(maps.Keys(services)), slices.Collect(maps.Keys(s.sizes())))
			for service, stored := range s.sizes() {
				assert.Equal(t, scan.verdict(service), s.verdict(service), service)
				assert.Equal(t, test.kubernetesReports != never, stored.Source == "source kubernetes", service)
			}
		})
	}
}

func isUsageQuery(query url.Values) bool {
	return query.Get("step") == "600" && strings.Contains(query.Get("query"), "container_memory_rss")
}

// isHalfway reports whether a query reads the sizes of the last two days, but not those of the present.
func isHalfway(query url.Values, end time.Time) bool {
	seconds, err := strconv.ParseFloat(query.Get("time"), 64)
	age := end.Sub(time.Unix(int64(seconds), 0))
	return err == nil && age > time.Hour && age < 48*time.Hour && strings.Contains(query.Get("query"), "kube_pod_container_status_last_terminated_timestamp")
}

// awaitSamples waits until the source has read the present usage.
func awaitSamples(s *site, services map[string]model.Service) {
	now := time.Now()
	hasSamples := func(service string) bool { return len(s.samples(service, model.MetricMemory, now)) > 0 }
	eventually(s.t, "samples", func() bool { return slices.ContainsFunc(slices.Collect(maps.Keys(services)), hasSamples) })
}

func rapidSeed(t *testing.T) int {
	t.Helper()
	seed, err := strconv.Atoi(cmp.Or(os.Getenv("RAPID_SEED"), "1"))
	require.NoError(t, err)
	seed = cmp.Or(seed, rand.IntN(1_000_000))
	t.Log("RAPID_SEED is", seed)
	return seed
}
