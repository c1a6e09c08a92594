package clickhouse_test

import (
	"cmp"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
)

// minutes returns a sample for each of the values, a minute apart.
func minutes(start time.Time, replica, metric string, values ...float64) []model.Sample {
	samples := make([]model.Sample, len(values))
	for i, value := range values {
		samples[i] = model.Sample{Replica: replica, Metric: metric, Time: start.Add(time.Duration(i) * time.Minute), Value: value}
	}
	return samples
}

// Every case is a service of its own. All come in one insert, so none may harm another.
func TestUsageOfOddSamples(t *testing.T) {
	testenv.Slow(t)
	const cpu, memory, throttled = model.MetricCPU, model.MetricMemory, model.MetricThrottled
	now := time.Now()
	slot := now.Add(-5 * time.Hour).Truncate(recommender.SlotLength)
	steady := slices.Repeat([]float64{2}, 10)
	busy := slices.Concat(minutes(slot, "0", cpu, steady...), minutes(slot, "0", memory, 3e9))
	busySlot := recommender.Slot{
		Start: slot.Unix(), CPUReplicas: 1, CPUMillis: 2000, CPUTotalMillis: 2000, CPUPeakMillis: 2000, MemoryReplicas: 1, MemoryBytes: 3e9,
	}
	with := func(change func(*recommender.Slot)) []recommender.Slot {
		changed := busySlot
		change(&changed)
		return []recommender.Slot{changed}
	}
	cases := []struct {
		name string
		more []model.Sample // besides those of a busy replica
		want []recommender.Slot
	}{
		{"nothing odd", nil, with(func(*recommender.Slot) {})},
		{
			"a second series of the replica, such as that of a pause container",
			slices.Concat(minutes(slot, "0", cpu, make([]float64, 10)...), minutes(slot, "0", memory, 1e6)), with(func(*recommender.Slot) {}),
		},
		{"a counter that seemed to reset", minutes(slot, "0", cpu, 16667), with(func(*recommender.Slot) {})},
		{"one minute that is too high", minutes(slot, "0", cpu, 9000), with(func(s *recommender.Slot) { s.CPUPeakMillis = 9_000_000 })},
		{
			"no numbers", slices.Concat(
				minutes(slot, "0", cpu, math.NaN(), math.Inf(1), math.Inf(-1), -5),
				minutes(slot, "0", memory, math.NaN(), math.Inf(1), math.Inf(-1), -5, 1e300),
				minutes(slot, "1", memory, math.NaN()), minutes(slot, "2", cpu, math.NaN()),
				minutes(slot, "0", throttled, math.NaN(), -1), minutes(slot, "0", model.MetricMemoryKill, math.NaN(), math.Inf(1), -1),
			), with(func(*recommender.Slot) {}),
		},
		{"memory of another replica is unknown", minutes(slot, "1", cpu, steady...), with(func(s *recommender.Slot) {
			s.CPUReplicas, s.CPUTotalMillis = 2, 4000
		})},
		{"a replica that has just started is busy with itself", minutes(slot, "1", cpu, 8, 8), with(func(s *recommender.Slot) {
			s.CPUReplicas, s.CPUTotalMillis, s.CPUPeakMillis = 2, 3600, 8000
		})},
		{"repeated rows", slices.Concat(busy, minutes(slot, "0", throttled, 5, 7), minutes(slot, "0", throttled, 5, 7)), with(func(s *recommender.Slot) {
			s.ThrottledSeconds, s.ThrottlingKnown = 12, true
		})},
		{"years from now and long ago", []model.Sample{
			{Replica: "0", Metric: cpu, Time: time.Date(2099, 1, 1, 0, 0, 0, 0, time.UTC), Value: 1},
			{Replica: "0", Metric: cpu, Time: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), Value: 1},
			{Replica: "0", Metric: cpu, Time: time.Date(1901, 1, 1, 0, 0, 0, 0, time.UTC), Value: 1},
			{Replica: "0", Metric: cpu, Time: time.Date(1975, 1, 1, 0, 0, 0, 0, time.UTC), Value: 1},
		}, []recommender.Slot{busySlot, {Start: now.Truncate(recommender.SlotLength).Unix(), CPUReplicas: 1, CPUMillis: 1000, CPUTotalMillis: 1000, CPUPeakMillis: 1000}}},
	}

	db := newTables(t)
	samples := []model.Sample{{Service: "prod/caf\xe9", Replica: "\xff", Metric: cpu, Time: now, Value: 1}}
	for _, test := range cases {
		for _, sample := range slices.Concat(busy, test.more) {
			sample.Service = test.name
			samples = append(samples, sample)
		}
	}
	require.NoError(t, db.SaveSamples(t.Context(), samples))
	db.refresh(t)
	for _, test := range cases {
		usage := db.usage(t, test.name, time.Now())
		if len(usage) == 2 && len(test.want) == 2 { // the insert may have taken until the next slot
			usage[1].Start = test.want[1].Start
		}
		require.Equal(t, test.want, usage, test.name)
	}
}

func TestLoadIsTheCPUSecondsOfAllReplicasDividedByTheTime(t *testing.T) {
	testenv.Slow(t)
	slot := time.Now().Add(-5 * time.Hour).Truncate(recommender.SlotLength)
	// ran returns the samples of a replica from one second of the slot to another.
	ran := func(replica string, from, to, step int, cores float64) (samples []model.Sample) {
		for second := from; second < to; second += step {
			samples = append(samples, model.Sample{Replica: replica, Metric: model.MetricCPU, Time: slot.Add(time.Duration(second) * time.Second), Value: cores})
		}
		return samples
	}
	steady := ran("steady", 0, 600, 30, 0.4)
	cases := map[string]struct {
		replicas [][]model.Sample
		want     int64
	}{
		"a rollout":                     {[][]model.Sample{steady, ran("old", 0, 180, 30, 0.4), ran("new", 180, 600, 30, 0.4)}, 800},
		"a rollout with rare samples":   {[][]model.Sample{ran("old", 0, 360, 120, 0.8), ran("new", 360, 600, 120, 0.8)}, 800},
		"an HPA adds pods":              {[][]model.Sample{steady, ran("1", 300, 600, 30, 0.4), ran("2", 480, 600, 30, 0.5)}, 700},
		"one of two runs ends":          {[][]model.Sample{steady, ran("run", 0, 120, 30, 1)}, 600},
		"a restart":                     {[][]model.Sample{steady, ran("1", 0, 240, 30, 0.4), ran("1", 270, 600, 30, 0.4)}, 800},
		"a burst of two minutes":        {[][]model.Sample{ran("0", 0, 480, 30, 0.3), ran("0", 480, 600, 30, 1)}, 440},
		"a burst of an idle replica":    {[][]model.Sample{ran("0", 0, 540, 60, 0), ran("0", 540, 600, 60, 8)}, 800},
		"a burst of a large replica":    {[][]model.Sample{ran("0", 0, 540, 60, 10), ran("0", 540, 600, 60, 60)}, 15_000},
		"samples at different times":    {[][]model.Sample{ran("0", 10, 600, 300, 0.4), ran("1", 290, 600, 300, 0.4)}, 800},
		"one sample of each":            {[][]model.Sample{ran("0", 10, 11, 1, 0.4), ran("1", 290, 291, 1, 0.4)}, 800},
		"the writer stops":              {[][]model.Sample{ran("0", 0, 180, 30, 0.4), ran("1", 20, 120, 30, 0.4)}, 800},
		"an impossible sample":          {[][]model.Sample{steady, ran("steady", 100, 160, 30, 900)}, 400},
		"nothing but an impossible one": {[][]model.Sample{steady, ran("new", 570, 600, 30, 900)}, 400},
	}
	db := newTables(t)
	var samples []model.Sample
	for name, test := range cases {
		for _, sample := range slices.Concat(test.replicas...) {
			sample.Service = name
			samples = append(samples, sample)
		}
	}
	require.NoError(t, db.SaveSamples(t.Context(), samples))
	db.refresh(t)
	for name, test := range cases {
		assert.Equal(t, test.want, db.usage(t, name, time.Now())[0].CPUTotalMillis, name)
	}
}

func TestServicesOfAnyNameAreReadByTheIndex(t *testing.T) {
	testenv.Slow(t)
	tables := newTables(t)
	require.NoError(t, tables.sql.Exec(t.Context(), `INSERT INTO service_usage (service, slot, cpu_replicas, cpu_millis)
		SELECT concat('a/', toString(number)), toStartOfTenMinutes(now()), 1, 5 FROM numbers(50000)`))
	names := []string{`a/1\n`, `a/2\`, `a/3', 'a/4`, "a/5?", "a/café"}
	usage := map[string][]recommender.Slot{}
	for i, name := range names {
		usage[name] = []recommender.Slot{{Start: time.Now().Truncate(recommender.SlotLength).Unix(), CPUReplicas: 1, CPUMillis: int64(100 + i)}}
	}
	require.NoError(t, tables.SaveUsage(t.Context(), usage))

	db := openAt(t, tables.address.Database, "clickhouse://default@"+tables.address.Addr+"?max_rows_to_read=20000")
	histories, err := db.Histories(t.Context(), append(names, "a/6\na/7"), time.Now())
	require.NoError(t, err)
	require.Len(t, histories, len(usage))
	for name, slots := range usage {
		require.Equal(t, slots, histories[name].Usage, name)
	}
}

func TestBackfillOfAnyLength(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	now := time.Now().Truncate(recommender.SlotLength).Add(-time.Minute) // at the start of a slot, the window touches nine days
	var samples []model.Sample
	for day := range 120 {
		samples = append(samples, model.Sample{Service: "a/b", Metric: model.MetricCPU, Time: now.AddDate(0, 0, -day), Value: 1})
	}
	require.NoError(t, db.SaveSamples(t.Context(), samples))
	db.refresh(t)
	require.Len(t, db.usage(t, "a/b", now), 8, "one a day")
	require.NotEmpty(t, db.usage(t, "a/b", now.AddDate(0, 0, -80)), "for backtests")
}

// However samples come, late, repeated or in parts, usage is what anybody would compute from all of them.
func TestUsageEqualsANaiveComputation(t *testing.T) {
	testenv.Slow(t)
	db := newTables(t)
	now := time.Now()
	seed, _ := strconv.Atoi(os.Getenv("RAPID_SEED"))
	seed = cmp.Or(seed, rand.Int())
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	first := now.Add(-time.Hour).Truncate(recommender.SlotLength)
	sample := rapid.Custom(func(t *rapid.T) model.Sample {
		metric := rapid.SampledFrom([]string{
			model.MetricCPU, model.MetricCPU, model.MetricThrottled, model.MetricMemory, model.MetricMemoryQueryPeak, "other",
		}).Draw(t, "metric")
		value := rapid.SampledFrom([]float64{math.NaN(), -1, 1e18, 0, 0.25, 1, 3.5, 7, 100}).Draw(t, "value")
		return model.Sample{
			Replica: strconv.Itoa(rapid.IntRange(0, 3).Draw(t, "replica")), Metric: metric, Value: value,
			Time: first.Add(time.Duration(rapid.IntRange(0, 80).Draw(t, "time")) * 15 * time.Second),
		}
	})
	history := rapid.SliceOfN(sample, 1, 100)
	all := map[string][]model.Sample{}
	var parts [3][]model.Sample
	for i := range 500 {
		service := "a/" + strconv.Itoa(i)
		all[service] = history.Example(seed + i)
		for j := range all[service] {
			sample := &all[service][j]
			sample.Service = service
			part := &parts[random.IntN(3)]
			*part = append(*part, *sample)
		}
	}
	for _, part := range parts {
		require.NoError(t, db.SaveSamples(t.Context(), part))
		db.refresh(t)
	}
	histories, err := db.Histories(t.Context(), slices.Collect(maps.Keys(all)), now)
	require.NoError(t, err)
	for service, samples := range all {
		var usage []recommender.Slot
		if h := histories[service]; h != nil {
			usage = h.Usage
		}
		want := naiveUsage(samples)
		for i := range min(len(want), len(usage)) { // The order of the additions decides how half a millicore is rounded.
			require.InDelta(t, want[i].CPUTotalMillis, usage[i].CPUTotalMillis, 1, "%s: %v", service, samples)
			want[i].CPUTotalMillis = usage[i].CPUTotalMillis
		}
		require.Equal(t, want, usage, "%s: %v", service, samples)
	}
}

func naiveUsage(samples []model.Sample) []recommender.Slot {
	type key struct {
		start   int64
		replica string
	}
	type replica struct{ cores, throttled map[int64]float64 }
	replicas, slots := map[key]replica{}, map[int64]*recommender.Slot{}
	memory := map[key]int64{}
	for _, s := range samples {
		k := key{s.Time.Truncate(recommender.SlotLength).Unix(), s.Replica}
		if s.Metric == "other" {
			continue
		}
		if slots[k.start] == nil {
			slots[k.start] = &recommender.Slot{Start: k.start}
		}
		if replicas[k].cores == nil {
			replicas[k] = replica{map[int64]float64{}, map[int64]float64{}}
		}
		switch minute := s.Time.Unix() / 60; {
		case !(s.Value >= 0 && s.Value < 1e15):
		case s.Metric == model.MetricCPU:
			replicas[k].cores[minute] = max(replicas[k].cores[minute], s.Value)
		case s.Metric == model.MetricThrottled:
			slots[k.start].ThrottlingKnown = true
			replicas[k].throttled[s.Time.Unix()] = max(replicas[k].throttled[s.Time.Unix()], s.Value)
		default:
			memory[k] = max(memory[k], int64(s.Value))
		}
	}
	longest, measured := map[int64]int{}, map[int64][]map[int64]float64{}
	for k, r := range replicas {
		longest[k.start] = max(longest[k.start], len(r.cores))
		if len(r.cores) > 0 {
			measured[k.start] = append(measured[k.start], r.cores)
		}
	}
	for k, r := range replicas {
		slot := slots[k.start]
		throttled := 0.0
		for _, seconds := range r.throttled {
			throttled += seconds
		}
		slot.ThrottledSeconds = max(slot.ThrottledSeconds, int32(throttled))
		if memory[k] > 0 {
			slot.MemoryReplicas++
			slot.MemoryBytes = max(slot.MemoryBytes, memory[k])
		}
		if len(r.cores) == 0 {
			continue
		}
		var values []float64
		for _, cores := range r.cores {
			values = append(values, cores)
		}
		slices.Sort(values)
		millis := int64(math.Ceil(1000 * values[len(values)/2]))
		slot.CPUReplicas++
		slot.CPUPeakMillis = max(slot.CPUPeakMillis, int64(math.Ceil(1000*slices.Max(values))))
		if 2*len(values) >= longest[k.start] {
			slot.CPUMillis = max(slot.CPUMillis, millis)
		}
	}
	throttled := false // in any slot: then somebody reports it
	for _, slot := range slots {
		throttled = throttled || slot.ThrottledSeconds > 0
	}
	for _, slot := range slots {
		slot.ThrottlingKnown = slot.ThrottlingKnown || throttled
		slot.CPUTotalMillis = naiveLoad(measured[slot.Start], slot.CPUMillis)
	}
	var usage []recommender.Slot
	for _, slot := range slots {
		usage = append(usage, *slot)
	}
	slices.SortFunc(usage, func(a, b recommender.Slot) int { return cmp.Compare(a.Start, b.Start) })
	return usage
}

// naiveLoad takes the cores of each replica by minute, and the median of the busiest one.
func naiveLoad(replicas []map[int64]float64, busiestMillis int64) int64 {
	begin, end, spans, gaps := math.Inf(1), 0.0, 0.0, 0.0
	bounds := func(cores map[int64]float64) (first, last float64) {
		minutes := slices.Sorted(maps.Keys(cores))
		return float64(minutes[0]), float64(minutes[len(minutes)-1])
	}
	for _, cores := range replicas {
		first, last := bounds(cores)
		begin, end, spans, gaps = min(begin, first), max(end, last), spans+last-first, gaps+float64(len(cores)-1)
	}
	step, load := 10.0, 0.0
	if gaps > 0 {
		step = spans / gaps
	}
	for _, cores := range replicas {
		var sum, count, absent float64
		for _, value := range cores {
			if 1000*value <= float64(max(16_000, 10*busiestMillis)) {
				sum, count = sum+1000*value, count+1
			}
		}
		first, last := bounds(cores)
		for _, minutes := range []float64{first - begin, end - last} {
			if minutes > step {
				absent += minutes
			}
		}
		load += sum / max(count, 1) * (1 - absent/min(end-begin+step, 10))
	}
	return int64(math.Round(load))
}
