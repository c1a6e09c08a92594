package recommender_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func percent(n int64) recommender.AutoscalerTargets { return recommender.AutoscalerTargets{Percent: n} }

func onCPU(target, least, most int64) recommender.Autoscaler {
	return recommender.Autoscaler{Name: "web", ByCPU: true, CPU: percent(target), MinReplicas: least, MaxReplicas: most, NeededReplicas: 1}
}

func onMemory(target, least, most int64) recommender.Autoscaler {
	return recommender.Autoscaler{Name: "web", ByMemory: true, Memory: percent(target), MinReplicas: least, MaxReplicas: most}
}

// web is a service under an autoscaler, which a model of the controller scales slot by slot.
type web struct {
	recommender.History

	policy  *recommender.Policy
	sidecar *recommender.History // nil without one

	load          func(time.Time) float64 // of all replicas
	idle          float64                 // of each
	spike         float64                 // the busiest minute of each slot, as a multiple of its load
	memory        int64
	cache         int64
	sidecarUses   float64                 // of each replica
	sidecarShares func(time.Time) float64 // of all, on top of that
	otherWants    int64                   // replicas, by a metric that Tidemark cannot see
}

func newWeb(tb testing.TB, a recommender.Autoscaler, request int64, load func(time.Time) float64) *web {
	tb.Helper()
	w := &web{policy: shipped(tb, "balanced"), load: load, sidecarShares: flat(0), spike: 1, memory: gib / 4}
	w.Now, w.Autoscaler, w.Pods.Known, w.Limits.Known = noon.Add(-8*day), a, true, true
	w.change(size.Size{CPUMillis: request, MemoryBytes: 4 * gib, Replicas: a.MinReplicas}, recommender.OriginOwner)
	return w
}

func flat(millis float64) func(time.Time) float64 { return func(time.Time) float64 { return millis } }

func wave(trough, peak float64) func(time.Time) float64 {
	return func(at time.Time) float64 {
		return trough + (peak-trough)*(1-math.Cos(2*math.Pi*float64(at.Unix()%86400)/86400))/2
	}
}

func (w *web) withSidecar(request int64, uses float64) {
	w.sidecar = &recommender.History{Autoscaler: w.Autoscaler, Current: size.Size{CPUMillis: request, MemoryBytes: gib / 8}}
	w.Containers, w.sidecarUses = []*recommender.History{w.sidecar}, uses
}

func (w *web) change(to size.Size, origin recommender.Origin) {
	if to != w.Current {
		w.Current, w.Changes = to, append(w.Changes, recommender.Change{Time: w.Now, Size: to, Limits: w.Limits, Origin: origin})
	}
}

// scale does what the controller does until the replicas stay as they are.
func (w *web) scale() {
	a, has := w.Autoscaler, w.Current
	for range 20 {
		n := float64(has.Replicas)
		used, requested := w.idle+w.load(w.Now)/n, float64(has.CPUMillis)
		if w.sidecar != nil && a.CPU.OwnPercent == 0 {
			used, requested = used+w.sidecarUses+w.sidecarShares(w.Now)/n, requested+float64(w.sidecar.Current.CPUMillis)
		}
		wanted := max(a.MinReplicas, w.otherWants)
		for _, ratio := range []float64{
			100 * used / requested / float64(a.CPU.Percent+a.CPU.OwnPercent), used / float64(a.CPU.Value),
			100 * float64(w.memory+w.cache) / float64(has.MemoryBytes) / float64(a.Memory.Percent),
		} {
			if math.Abs(ratio-1) <= 0.1 {
				ratio = 1
			}
			if !math.IsInf(ratio, 1) {
				wanted = max(wanted, int64(math.Ceil(ratio*n)))
			}
		}
		has.Replicas = min(wanted, a.MaxReplicas)
	}
	w.change(has, "")
}

// run plays some time without any resize, and returns the fewest and the most replicas.
func (w *web) run(length time.Duration) (fewest, most int64) {
	fewest = math.MaxInt64
	for end := w.Now.Add(length); w.Now.Before(end); w.Now = w.Now.Add(slot) {
		w.scale()
		n := w.Current.Replicas
		add := func(h *recommender.History, cpu, peak float64, memory, cache int64) {
			h.Usage = append(h.Usage, recommender.Slot{
				Start: w.Now.Unix(), CPUMillis: int64(cpu), CPUTotalMillis: int64(cpu) * n, CPUPeakMillis: int64(peak), CPUReplicas: int32(n),
				MemoryBytes: memory, CacheBytes: cache, MemoryReplicas: int32(n), CacheKnown: true, ThrottlingKnown: true,
			})
		}
		each := w.load(w.Now) / float64(n)
		add(&w.History, w.idle+each, w.idle+w.spike*each, w.memory, w.cache)
		if w.sidecar != nil {
			w.sidecar.Now = w.Now.Add(slot)
			uses := w.sidecarUses + w.sidecarShares(w.Now)/float64(n)
			add(w.sidecar, uses, uses, gib/32, 0)
		}
		fewest, most = min(fewest, n), max(most, n)
	}
	return fewest, most
}

func (w *web) decide() recommender.Decision {
	h := w.History
	h.Usage = h.Since(h.Now.Add(-recommender.Window))
	return recommender.Decide(w.policy, &h)
}

// apply gives the service its target.
func (w *web) apply() recommender.Decision {
	d := w.decide()
	if d.Target != w.Current {
		change := d.Applied()
		change.Time, change.Size, change.Limits, change.TargetsKnown = w.Now, d.Target, w.Limits, true
		w.Current, w.Changes = d.Target, append(w.Changes, change)
	}
	return d
}

// manage plays some days, and applies the target twice in each.
func (w *web) manage(days int) {
	for range 2 * days {
		w.apply()
		w.run(day / 2)
	}
}

func TestResizeUnderAnAutoscalerDoesNoHarm(t *testing.T) {
	random, lowered := rand.New(rand.NewPCG(1, 2)), 0
	for seed := range 150 {
		least := 1 + random.Int64N(6)
		a, request := onCPU(30+10*random.Int64N(6), least, least+1+random.Int64N(30)), 250*(1+random.Int64N(12))
		if seed%4 == 0 {
			a.CPU = recommender.AutoscalerTargets{OwnPercent: a.CPU.Percent}
		}
		peak := float64(request*a.MaxReplicas) * math.Pow(0.01, random.Float64()) * 0.7
		w := newWeb(t, a, request, wave(peak*random.Float64(), peak))
		w.idle = 20 * random.Float64()
		if seed%3 == 0 {
			w.withSidecar(100+random.Int64N(400), 5+100*random.Float64())
		}
		_, before := w.run(8 * day)
		w.manage(2)
		_, after := w.run(day)

		gets := w.Current.CPUMillis
		if before < a.MaxReplicas {
			assert.Less(t, after, a.MaxReplicas, "%d: %+v", seed, a)
			assert.LessOrEqual(t, gets, request, seed)
		}
		if couldServe := 2*peak <= float64(request*a.MaxReplicas); couldServe {
			assert.LessOrEqual(t, 2*peak, float64(gets*a.MaxReplicas), seed)
		}
		w.manage(1)
		assert.LessOrEqual(t, w.Current.CPUMillis, gets, "%d: the same load takes no scale-down back", seed)
		if gets < request {
			lowered++
		}
	}
	assert.Greater(t, lowered, 50)
}

func TestCPUUnderAnAutoscaler(t *testing.T) {
	burst := func(at time.Time) float64 { // Three pods use 0.9 cores, but 5 for twenty minutes a day.
		if at.Unix()%86400 < 1200 {
			return 5000
		}
		return 900
	}
	for name, test := range map[string]struct {
		autoscaler  recommender.Autoscaler
		load        func(time.Time) float64
		setup       func(*web)
		least, most int64 // of the request, which is 2 cores
	}{
		"idle at its minimum":             {onCPU(70, 3, 12), flat(900), nil, 550, 650},
		"one replica that has to return":  {onCPU(70, 1, 12), flat(300), nil, 850, 950},
		"a daily burst":                   {onCPU(70, 3, 20), burst, nil, 600, 1700},
		"a daily burst and a low maximum": {onCPU(70, 3, 4), burst, nil, 2000, 2000},
		"a wave that it scales for":       {onCPU(70, 3, 30), wave(900, 4400), nil, 1000, 1700},
		"it is never at its minimum":      {onCPU(70, 2, 40), wave(9000, 20000), nil, 2000, 2000},
		"spikes within each slot":         {onCPU(70, 3, 30), flat(900), func(w *web) { w.spike = 4 }, 1200, 1400},
		"no room for twice the load":      {onCPU(90, 5, 6), flat(4500), nil, 1650, 1800},
		"a sidecar above the target":      {onCPU(50, 3, 12), flat(600), func(w *web) { w.withSidecar(100, 300) }, 1200, 1450},
		"a sidecar with room to spare":    {onCPU(50, 3, 12), flat(600), func(w *web) { w.withSidecar(4000, 10) }, 500, 700},
		"a sidecar without a request":     {onCPU(50, 3, 12), flat(600), func(w *web) { w.withSidecar(0, 10) }, 2000, 2000},
		"a queue holds the replicas": {onCPU(70, 1, 30), flat(4000), func(w *web) {
			w.otherWants, w.Autoscaler.HasOtherMetrics = 20, true
		}, 500, 700},
		"it has just gone": {onCPU(70, 3, 12), flat(900), func(w *web) { w.Autoscaler.Gone = true }, 550, 650},
		"an averageValue":  {onCPU(70, 3, 12), flat(300), func(w *web) { w.Autoscaler.ByCPU, w.Autoscaler.CPU = false, recommender.AutoscalerTargets{Value: 500} }, 550, 600},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWeb(t, test.autoscaler, 2000, test.load)
			if test.setup != nil {
				test.setup(w)
			}
			w.run(8 * day)
			w.manage(2)
			require.GreaterOrEqual(t, w.Current.CPUMillis, test.least, reasons(w.decide()))
			require.LessOrEqual(t, w.Current.CPUMillis, test.most, reasons(w.decide()))
		})
	}
}

func TestOneLowSlotDoesNotLowerCPUUnderAnAutoscaler(t *testing.T) {
	const slots = int(7 * day / slot)
	for name, index := range map[string]int{"the first": 0, "an earlier one": slots / 2, "the one that has just begun": slots - 1} {
		t.Run(name, func(t *testing.T) {
			w := newWeb(t, onCPU(50, 1, 20), 2000, flat(1))
			w.idle = 200 // Each further replica uses this too, so with a small request none would ever go again.
			w.run(7 * day)
			want := w.decide().Recommended.CPUMillis
			require.Less(t, want, int64(2000))

			low := &w.Usage[index]
			low.CPUMillis, low.CPUTotalMillis, low.CPUPeakMillis = 50, 50, 50

			require.Equal(t, want, w.decide().Recommended.CPUMillis)
		})
	}
}

func TestReplicasThatRanForAPartOfASlotAreNotIdle(t *testing.T) {
	for name, isStarting := range map[string]bool{"they have come": true, "they have gone": false} {
		t.Run(name, func(t *testing.T) {
			w := newWeb(t, onCPU(50, 1, 20), 2000, flat(1))
			w.idle = 200
			w.run(7 * day)
			want := w.decide().Recommended.CPUMillis
			require.Less(t, want, int64(2000))

			for _, index := range []int{500, 501} {
				w.Usage[index].CPUReplicas, w.Usage[index].CPUTotalMillis, w.Usage[index].Starting = 3, 240, isStarting
			}
			if isStarting {
				first, more := w.Changes[0], w.Changes[0]
				more.Time, more.Size.Replicas = time.Unix(w.Usage[500].Start+1, 0), 3
				first.Time = time.Unix(w.Usage[502].Start, 0)
				more.Origin, first.Origin = "", ""
				w.Changes = append(w.Changes, more, first)
			}

			require.Equal(t, want, w.decide().Recommended.CPUMillis)
		})
	}
}

func TestCPUComesBackWhenTheLoadGrows(t *testing.T) {
	w := newWeb(t, onCPU(70, 3, 12), 2000, flat(900))
	w.run(8 * day)
	w.manage(1)
	w.load = flat(5000)
	_, most := w.run(slot)
	require.EqualValues(t, 12, most)

	d := w.apply()
	_, most = w.run(slot)
	require.LessOrEqual(t, most, int64(8))
	require.LessOrEqual(t, w.Current.CPUMillis, int64(2000))
	require.Equal(t, "AUTOSCALED", d.Adjustments[size.CPU].Cause)
}

func TestSidecarIsLoweredOnlyIfTheAutoscalerKeepsItsRoom(t *testing.T) {
	for mainUses, isLowered := range map[float64]bool{100: true, 600: false} {
		w := newWeb(t, onCPU(70, 2, 4), 1000, flat(20))
		w.policy.ForSidecar = true
		w.withSidecar(500, mainUses) // The roles are swapped.
		w.run(8 * day)
		require.Equal(t, isLowered, w.decide().Target.CPUMillis < 1000, mainUses)
	}
}

func TestSidecarKeepsItsCPUWhereMorePodsWouldCostMore(t *testing.T) {
	for memory, isLowered := range map[int64]bool{16 * gib: false, gib / 8: true} {
		w := newWeb(t, onCPU(50, 10, 90), 100, flat(100))
		w.policy.ForSidecar = true
		w.withSidecar(1000, 0)
		w.sidecar.Current.MemoryBytes, w.sidecarShares = memory, wave(500, 9000)
		w.run(8 * day)
		require.Equal(t, isLowered, w.decide().Target.CPUMillis < 100, memory)
	}
}

func TestDecisionSaysHowManyMoreReplicasThereWillBe(t *testing.T) {
	w := newWeb(t, onCPU(30, 6, 30), 2000, wave(1000, 3000))
	w.run(8 * day)
	growth := w.apply().Replay.Growth
	w.run(8 * day)
	require.Greater(t, growth, 0.1)
	require.InDelta(t, w.MeanReplicas()/6-1, growth, 0.08)
	require.InDelta(t, growth, w.decide().Replay.GrowthSoFar, 0.02)
}

func TestStartsThatWouldFeedTheAutoscalerKeepTheRequest(t *testing.T) {
	for extra, least := range map[int64]int64{0: 0, 500: 850, 1500: 2000} {
		w := newWeb(t, onCPU(60, 3, 10), 2000, flat(600))
		w.run(8 * day)
		rollout := &w.Usage[100]
		rollout.Starting, rollout.CPUReplicas, rollout.CPUTotalMillis, rollout.CPUPeakMillis = true, 6, 600, 200+extra
		require.InDelta(t, max(least, 450), w.decide().Target.CPUMillis, 100, extra)
	}
}

func TestRequestRisesWhileItsAutoscalerIsGone(t *testing.T) {
	w := newWeb(t, onCPU(50, 2, 8), 2000, flat(600))
	w.run(8 * day)
	w.manage(1)
	w.load = flat(5000)
	w.run(2 * slot)
	w.Autoscaler.Gone = true
	d := w.decide()
	require.Greater(t, d.Target.CPUMillis, d.Current.CPUMillis)
	require.Contains(t, reasons(d), "that autoscaler has been deleted")
}

func TestSidecarGetsWhatItNeeds(t *testing.T) {
	w := newWeb(t, onCPU(70, 2, 9), 500, flat(40))
	w.policy.ForSidecar = true
	w.withSidecar(2000, 100)
	w.run(8 * day)
	w.manage(1)
	require.Less(t, w.Current.CPUMillis, int64(50))
	w.load = flat(1400)
	w.manage(1)
	require.GreaterOrEqual(t, w.Current.CPUMillis, int64(700), "also beyond its owner's request")
}

func TestCPUFollowsTheLoadUnderAnAverageValue(t *testing.T) {
	a := recommender.Autoscaler{Name: "web", CPU: recommender.AutoscalerTargets{Value: 500}, MinReplicas: 3, MaxReplicas: 30}
	w := newWeb(t, a, 2000, wave(300, 6000))
	w.HasInPlaceAgent, w.spike = true, 1.5
	w.run(8 * day)
	busy := w.apply()
	w.run(day / 2)
	quiet := w.apply()
	require.Greater(t, busy.Target.CPUMillis, int64(750), "it covers the peaks")
	require.Less(t, quiet.Target.CPUMillis, int64(650))
	require.GreaterOrEqual(t, quiet.Target.CPUMillis, int64(550), "it stays above the target")
}

func TestMemoryKeepsNoReplicaForNothing(t *testing.T) {
	both := onCPU(70, 2, 12)
	both.ByMemory, both.Memory = true, percent(80)
	for name, test := range map[string]struct {
		autoscaler           recommender.Autoscaler
		memory, cache, later int64 // in MiB; later is the memory after the first resize
		least, most          int64 // of the request, which is 4Gi
	}{
		"it stays under the target":     {onMemory(80, 2, 10), 1024, 0, 1024, 1408, 1536},
		"the page cache counts":         {onMemory(80, 2, 10), 1024, 1536, 1024, 3200, 4096},
		"it outgrows the scale-down":    {onMemory(70, 1, 6), 1024, 0, 1400, 4000, 4352},
		"it outgrows the owner's size":  {onMemory(70, 2, 6), 2500, 0, 3500, 7500, 8192},
		"CPU adds replicas by the hour": {both, 1024, 0, 1024, 1920, 2304},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWeb(t, test.autoscaler, 1000, wave(200, 3000))
			w.memory, w.cache = test.memory<<20, test.cache<<20
			w.run(8 * day)
			w.manage(1)
			w.memory = test.later << 20
			w.manage(2)
			fewest, _ := w.run(day)
			require.Equal(t, test.autoscaler.MinReplicas, fewest)
			require.GreaterOrEqual(t, w.Current.MemoryBytes>>20, test.least)
			require.LessOrEqual(t, w.Current.MemoryBytes>>20, test.most)
		})
	}
}

func TestMemoryThatWouldBeFilledIsNotRaisedForTheAutoscaler(t *testing.T) {
	w := newWeb(t, onMemory(70, 2, 6), 1000, flat(500))
	w.Pods.Stateful, w.memory, w.cache = true, gib, 5*gib/2
	w.run(8 * day)
	d := w.decide()
	require.Equal(t, 4*gib, d.Target.MemoryBytes)
	require.Contains(t, reasons(d), "as it uses 87 % of its memory request and the target is 70 %")
}

func TestServiceThatSitsAtItsMaximumSaysWhy(t *testing.T) {
	w := newWeb(t, onCPU(50, 2, 6), 1000, flat(600))
	w.run(8 * day)
	w.load = flat(4800)
	w.run(2 * slot)
	require.NotContains(t, reasons(w.decide()), "AT_MAX_REPLICAS")
	w.run(2 * slot)
	d := w.decide()
	require.Equal(t, recommender.StateLimited, d.State)
	require.Contains(t, reasons(d), "AT_MAX_REPLICAS: its HPA has been at its maximum of 6 replicas")
	require.Contains(t, reasons(d), "as it uses 80 % of its CPU request and the target is 50 %: raise maxReplicas")
	require.Empty(t, d.Advice)

	w.Usage[len(w.Usage)-1].CPUTotalMillis = 600
	require.NotContains(t, reasons(w.decide()), "AT_MAX_REPLICAS", "replicas are about to go")
}

func TestUtilizationIgnoresOneSampleInTheWrongUnit(t *testing.T) {
	w := newWeb(t, onMemory(70, 2, 6), 1000, flat(500))
	w.Pods.Stateful, w.memory, w.cache = true, gib, 5*gib/2
	w.run(8 * day)

	w.Usage[len(w.Usage)-1].MemoryBytes = 1024*gib - w.cache
	require.Contains(t, reasons(w.decide()), "as it uses 87 % of its memory request")

	w.Usage[len(w.Usage)-2].MemoryBytes = 1024*gib - w.cache
	require.Contains(t, reasons(w.decide()), "as it uses 87 % of its memory request", "one glitch may reach into two slots")

	w.Usage[len(w.Usage)-3].MemoryBytes = 1024*gib - w.cache
	require.Contains(t, reasons(w.decide()), "as it uses 25600 % of its memory request", "it is believed once it lasts")
}

func TestAdviceForAnAutoscalerFreesWhatItSays(t *testing.T) {
	needing := func(replicas int64) recommender.Autoscaler {
		a := onCPU(70, 12, 40)
		a.NeededReplicas = replicas
		return a
	}
	type advice = map[recommender.AdviceKind]int64
	for name, test := range map[string]struct {
		autoscaler recommender.Autoscaler
		load       func(time.Time) float64
		spike      float64
		want       advice
	}{
		"a timid target":                   {onCPU(30, 2, 40), wave(2000, 6000), 1, advice{recommender.AdviceTarget: 70}},
		"a timid target that spikes need":  {onCPU(30, 2, 90), wave(2000, 6000), 2.9, advice{}},
		"a usual target":                   {onCPU(70, 2, 40), wave(6000, 16000), 1.1, advice{recommender.AdviceValue: 700}},
		"a high minimum":                   {needing(1), wave(100, 200), 1, advice{recommender.AdviceMinimum: 3}},
		"a budget needs five":              {needing(5), wave(100, 200), 1, advice{recommender.AdviceMinimum: 5}},
		"a budget needs all":               {needing(12), wave(100, 200), 1, advice{}},
		"nobody knows what a budget needs": {needing(0), wave(100, 200), 1, advice{}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWeb(t, test.autoscaler, 1000, test.load)
			w.spike, w.HasInPlaceAgent = test.spike, true
			w.run(2 * day)
			require.Empty(t, w.decide().Advice, "too little is known")
			w.run(6 * day)
			w.manage(1)
			requested := func() (cost float64) {
				for range day / slot {
					w.run(slot)
					cost += float64(w.Current.Replicas) * (float64(w.Current.CPUMillis) + float64(w.Current.MemoryBytes)*1000/float64(7*gib)) / float64(day/slot)
				}
				return cost
			}
			before, got, promised := requested(), advice{}, 0.0
			for _, a := range w.decide().Advice {
				got[a.Kind], promised = a.Advised, promised+float64(a.FreedCPUMillis)+float64(a.FreedMemoryBytes)*1000/float64(7*gib)
				require.Contains(t, a.Sentence, ", but ")
				switch a.Kind {
				case recommender.AdviceTarget:
					w.Autoscaler.CPU = percent(a.Advised)
				case recommender.AdviceValue:
					w.Autoscaler.ByCPU, w.Autoscaler.CPU = false, recommender.AutoscalerTargets{Value: a.Advised}
				default:
					w.Autoscaler.MinReplicas = a.Advised
				}
			}
			require.Equal(t, test.want, got)
			w.manage(2)
			freed := before - requested()
			require.GreaterOrEqual(t, freed+1, 0.8*promised)
			require.LessOrEqual(t, freed-1, 1.6*promised)
		})
	}
}

func TestAutoscalerIsLeftOnlyWhatItCanDo(t *testing.T) {
	for name, test := range map[string]struct {
		least, most  int64 // replicas; it has 2
		demand       int64
		before, want recommender.CPU
	}{
		"idle, unknown bounds":  {0, 0, 800, cpu(8000, 0), cpu(8000, 0)},
		"idle, and it is fixed": {2, 2, 800, cpu(8000, 0), cpu(870, 0)},
		"short at its minimum":  {2, 9, 1500, cpu(1000, 1000), cpu(1000, 1000)},
		"short at its maximum":  {1, 2, 1500, cpu(1000, 1000), cpu(2000, 2000)},
		"short of a limit":      {1, 9, 1500, cpu(1000, 1200), cpu(1000, 2400)},
	} {
		p := newLoadedPod(t, "balanced", test.before.RequestMillis, test.before.LimitMillis)
		p.Current.Replicas = 2
		p.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true, CPU: percent(50), MinReplicas: test.least, MaxReplicas: test.most}
		require.Equal(t, test.want, p.run(time.Minute, test.demand), name)
	}
}

func TestHeldRaiseOfANewServiceNamesTheAutoscalerFirst(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.Usage, p.Current.MemoryBytes, p.Limits.MemoryBytes = nil, 8*gib, 8*gib
	p.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true, CPU: percent(50), MinReplicas: 1, MaxReplicas: 9}
	p.signalCPU(recommender.IncidentThrottled, 1000)
	require.Equal(t, "AUTOSCALED", p.decide().Reasons[0].Code, reasons(p.decide()))
	p.run(20*time.Minute, 3200)
	require.Equal(t, "AUTOSCALED", p.decide().Reasons[0].Code, reasons(p.decide()))
}

func BenchmarkDecideUnderAnAutoscaler(b *testing.B) {
	w := newWeb(b, onCPU(50, 4, 30), 2000, wave(1000, 7000))
	w.spike = 1.2
	w.run(8 * day)
	for name, a := range map[string]recommender.Autoscaler{"with": w.Autoscaler, "without": {}} {
		b.Run(name, func(b *testing.B) {
			for w.Autoscaler = a; b.Loop(); {
				w.decide()
			}
		})
	}
}

func TestStarvingDoesNotWithdrawARaiseBackToTheOwnersRequest(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		p := newLoadedPod(t, "balanced", 500, 0)
		p.Changes = append([]recommender.Change{{Time: noon.Add(-20 * day), Size: p.Current, Limits: p.Limits}}, p.Changes...)
		p.Changes[0].Size.CPUMillis, p.Pods.SlowCPUResize = 900, restarts
		p.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true}
		require.EqualValues(t, 870, p.decide().Target.CPUMillis)

		p.signalCPU(recommender.IncidentStarved, 500)

		require.InDelta(t, 885, p.decide().Target.CPUMillis, 15, "restarts: %t", restarts)
	}
}

func TestLoadInASlotWithARolloutCountsOnce(t *testing.T) {
	decide := func(measuredTimes int32, totalTimes int64) int64 {
		w := newWeb(t, onCPU(50, 4, 12), 2000, flat(1000))
		w.run(7 * day)
		peak := &w.Usage[500]
		peak.CPUMillis, peak.CPUPeakMillis, peak.CPUTotalMillis = 800, 800, totalTimes*800*int64(peak.CPUReplicas)
		peak.CPUReplicas *= measuredTimes
		return w.decide().Recommended.CPUMillis
	}
	want := decide(1, 1)
	require.Equal(t, want, decide(2, 1), "old and new pods have shared the load")
	require.Equal(t, want, decide(2, 2), "the total is the sum of the medians of old and new pods")
}
