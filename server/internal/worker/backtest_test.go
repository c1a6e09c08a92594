package worker_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// noisy returns a service with a daily load, bursts and memory spikes. Its last sample but one is from the given end.
func noisy(name string, random *rand.Rand, end time.Time, length, step time.Duration) *backtest.Service {
	service := &backtest.Service{Name: name, Provisioned: size.Size{CPUMillis: 8000, MemoryBytes: 16 << 30, Replicas: 1}}
	if random.IntN(2) == 0 {
		service.Limits = size.Limits{Known: true, CPUMillis: 8000, MemoryBytes: 16 << 30}
	}
	phase := 2 * math.Pi * random.Float64()
	for at := end.Add(-length); !at.After(end.Add(step)); at = at.Add(step) {
		load := 1.5 + math.Sin(phase+2*math.Pi*end.Sub(at).Hours()/24) + random.Float64()/2
		burst := 1.0
		if random.Float64() < step.Hours()/50 {
			burst += 2 * random.Float64()
		}
		service.Samples = append(service.Samples, backtest.Sample{
			Time: at.Unix(), Seconds: int64(step.Seconds()), CPUKnown: true, MemoryKnown: true,
			CPUMillis: 1000 * math.Round(64*load*burst) / 64, MemoryBytes: math.Round((2 + load) * burst * (1 << 29)), // exact in binary
		})
		// A replay takes longer samples for the means of minutes that vary. The server sees only minutes, so here they are steady.
		if last := len(service.Samples) - 1; step > time.Minute && last > 0 && !at.Equal(at.Truncate(recommender.SlotLength)) {
			service.Samples[last].CPUMillis = service.Samples[last-1].CPUMillis
		}
	}
	return service
}

// store writes the samples, sizes and signals of a replay up to the given time, as a source and an agent would have.
func store(t *testing.T, db *clickhouse.DB, track backtest.Track, shortages []recommender.Incident, until time.Time) {
	var samples []model.Sample
	for _, s := range shortages {
		samples = append(samples, model.Sample{Service: track.Service, Replica: "a", Metric: model.MetricOf(s.Kind), Time: s.Time, Value: float64(s.CPUMillis) / 1000})
	}
	for _, point := range track.Points[:len(track.Points)-1] {
		add := func(metric string, at int64, value float64) {
			samples = append(samples, model.Sample{Service: track.Service, Replica: "a", Metric: metric, Time: time.Unix(at, 0), Value: value})
		}
		used, throttled := point.Sample.CPUMillis, 0.0
		if limit := float64(point.Limits.CPUMillis); limit > 0 && used > limit {
			used, throttled = limit, float64(point.Sample.Seconds)
		}
		add(model.MetricCPU, point.Sample.Time, used/1000)
		add(model.MetricThrottled, point.Sample.Time, throttled)
		add(model.MetricMemory, point.Sample.Time, point.Sample.MemoryBytes)
		if limit := float64(point.Size.MemoryBytes); point.Sample.MemoryBytes > limit {
			add(model.MetricMemoryKill, point.Sample.Time-1, limit)
		}
	}
	var sizes []model.Service
	for _, change := range track.Changes {
		if !change.Time.After(until) {
			sizes = append(sizes, model.Service{Name: track.Service, Size: change.Size, Limits: change.Limits, Time: change.Time})
		}
	}
	require.NoError(t, db.SaveSamples(t.Context(), samples))
	require.NoError(t, db.SaveSizes(t.Context(), sizes))
}

func TestBacktestAndServerGiveTheSameSizesForTheSameSamples(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Migrated(t)
	db := address.Connect(t)
	policies, err := policy.Parse("policy.yaml", []byte(`policies:
  - {name: lean, services: "lean/*", rule: lean}
  - {name: live, services: "live/*", rule: live}
  - {name: stable, services: "stable/*", rule: stable}
  - {name: short, services: "short/*", rule: {two_window: {memory_window: 3h}}}
  - {name: long, services: "long/*", rule: {usage: {memory_window: 10d}}}`), "")
	require.NoError(t, err)
	policyOf := func(s *backtest.Service) *recommender.Policy { return policies.ForMain(s.Name, "", nil) }

	const day = 24 * time.Hour
	now, random := time.Now().Truncate(recommender.SlotLength), rand.New(rand.NewPCG(1, 1))
	wanted, needed := map[string]size.Size{}, map[string]size.Size{}
	for _, tenant := range []string{"balanced", "lean", "live", "stable", "short", "long"} {
		for i, times := range []struct{ length, step time.Duration }{{day, 30 * time.Second}, {3 * day, 2 * time.Minute}, {11 * day, 5 * time.Minute}} {
			service := noisy(fmt.Sprint(tenant, "/", i), random, now, times.length, times.step)
			var shortages []recommender.Incident
			track := backtest.Play(service, func(h *recommender.History) size.Size {
				h.HasInPlaceAgent = false // A replay assumes such an agent, but this server has none.
				decision := recommender.Decide(policyOf(service), h)
				if h.Now.Equal(now) {
					needed[service.Name], shortages = decision.Need, h.Incidents
				}
				return decision.Target
			})
			wanted[service.Name] = track.Points[len(track.Points)-1].Wanted
			store(t, db, track, shortages, now)
		}
	}
	for _, view := range []string{"service_usage_view", "service_usage_late_view"} {
		require.NoError(t, address.Open(t).Exec(t.Context(), "SYSTEM REFRESH VIEW "+view))
		require.NoError(t, address.Open(t).Exec(t.Context(), "SYSTEM WAIT VIEW "+view))
	}

	w := worker.Worker{
		State: state.New(db.SaveRecommendations), Policies: func() *policy.Set { return policies }, MemoryPeaks: db,
		Read: func(ctx context.Context, services []string, _ time.Time) (map[string]*model.History, error) {
			histories, err := db.Histories(ctx, services, now)
			// This replay keeps no targets, so none are stored. The server must not conclude from that that a person has made the raises.
			for _, h := range histories {
				for i := range h.Changes {
					h.Changes[i].TargetsKnown = false
				}
			}
			return histories, err
		},
	}
	for service, want := range wanted {
		explained, err := w.Explain(t.Context(), service)
		require.NoError(t, err)
		r := explained.GetRecommendation()
		require.Equal(t, []size.Size{needed[service], want}, []size.Size{model.SizeFromAPI(r.GetNeed()), model.SizeFromAPI(r.GetTarget())}, "%v", r)
	}
}
