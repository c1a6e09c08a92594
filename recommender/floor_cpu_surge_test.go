package recommender_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const sampleTime = 30 * time.Second

// loadedPod is a pod with a source and an agent. It has used 800m for 8 days. If it can use more than it requests, it needs only
// 870m, so a request of one core is scaled down, and one of 900m stays.
type loadedPod struct {
	container
	detector recommender.CPUDetector

	burst      int64 // it is throttled for a third of the time while its limit is lower, whatever it uses
	isStarved  bool  // it gets little more than its request
	hasNoAgent bool

	due     time.Time // its next evaluation
	applied []recommender.Decision
}

func cpu(request, limit int64) recommender.CPU {
	return recommender.CPU{RequestMillis: request, LimitMillis: limit}
}

func newLoadedPod(t require.TestingT, rule string, request, limit int64) *loadedPod {
	p := &loadedPod{container: container{policy: *shipped(t, rule)}}
	p.History = *steady(size.Size{CPUMillis: request, MemoryBytes: gib, Replicas: 1}, 800, gib*85/100)
	p.Limits = size.Limits{Known: true, CPUMillis: limit, MemoryBytes: gib}
	p.Changes[0].Limits, p.Pods.Known = p.Limits, true
	throttle(&p.History, 0, 0)
	return p
}

func (p *loadedPod) cpu() recommender.CPU { return cpu(p.Current.CPUMillis, p.Limits.CPUMillis) }

// wasGiven says that the owner gave the pod more than it has had for the last ten days.
func (p *loadedPod) wasGiven(millis int64) {
	first := p.Changes[0]
	first.Time, first.Size.CPUMillis, first.Limits.CPUMillis = noon.Add(-20*day), millis, millis
	p.Changes = slices.Insert(p.Changes, 0, first)
}

// run plays a demand for some time, and returns the CPU that the pod has then.
func (p *loadedPod) run(length time.Duration, demand int64) recommender.CPU {
	for end := p.Now.Add(length); p.Now.Before(end); {
		signal, ok := p.detector.Add(p.sample(demand))
		if ok {
			p.Incidents = append(p.Incidents, signal)
		}
		if ok || !p.Now.Before(p.due) {
			p.evaluate()
		}
	}
	return p.cpu()
}

func (p *loadedPod) sample(demand int64) recommender.CPUSample {
	s := recommender.CPUSample{Time: p.Now.Add(sampleTime), Size: p.cpu(), UsageMillis: min(demand, cmp.Or(p.Limits.CPUMillis, demand))}
	switch share := p.Current.CPUMillis * 11 / 10; {
	case p.isStarved && share < s.UsageMillis:
		s.UsageMillis, s.Stalled = share, 0.9
	case s.UsageMillis < demand:
		s.Throttled, s.Stalled = 0.9, 0.85
	case p.Limits.CPUMillis < p.burst:
		s.Throttled = 1.0 / 3
	}
	p.use(gib * 85 / 100)
	newest := &p.Usage[len(p.Usage)-1]
	newest.CPUPeakMillis = max(newest.CPUPeakMillis, s.UsageMillis)
	newest.CPUMillis, newest.ThrottlingKnown = newest.CPUPeakMillis, true
	newest.ThrottledSeconds += int32(s.Throttled * sampleTime.Seconds())
	p.Now = s.Time
	return s
}

func (p *loadedPod) evaluate() {
	d := p.decide()
	p.due = slices.MinFunc([]time.Time{p.Now.Add(slot), cmp.Or(d.Expires, p.Now.Add(slot))}, time.Time.Compare)
	if d.Changes() && !p.hasNoAgent {
		change := d.Applied()
		change.Time = p.Now
		p.Changes, p.Current, p.Limits = append(p.Changes, change), d.Target, d.TargetLimits
		p.applied, p.due = append(p.applied, d), p.Now
	}
}

func TestSurgeIsAnsweredInAMinuteAndGivenBack(t *testing.T) {
	for name, test := range map[string]struct {
		rule           string
		before, during recommender.CPU
		happens        func(*loadedPod)
	}{
		"Guaranteed":        {"balanced", cpu(1000, 1000), cpu(4000, 4000), nil},
		"live":              {"{live: {cpu_headroom: 0%}}", cpu(1000, 1000), cpu(4000, 4000), nil},
		"a tight size":      {"balanced", cpu(900, 900), cpu(3600, 3600), nil},
		"an odd size":       {"balanced", cpu(1013, 1013), cpu(4060, 4060), nil},
		"a higher limit":    {"balanced", cpu(900, 1500), cpu(900, 6000), nil},
		"a ratio":           {"balanced", cpu(900, 1333), cpu(3600, 5332), func(p *loadedPod) { p.policy.Limits = recommender.LimitsRatio }},
		"a busy neighbour":  {"balanced", cpu(900, 0), cpu(3600, 0), func(p *loadedPod) { p.isStarved = true }},
		"no pods":           {"balanced", cpu(1000, 1000), cpu(4000, 4000), func(p *loadedPod) { p.Pods.Known = false }},
		"a sidecar":         {"balanced", cpu(1000, 1000), cpu(4000, 4000), func(p *loadedPod) { p.policy = *policy.Default().ForSidecar("a/b", "proxy", nil) }},
		"a new service":     {"lean", cpu(1000, 1000), cpu(4000, 4000), func(p *loadedPod) { p.Usage = p.Since(noon.Add(-12 * time.Hour)) }},
		"a rescue just now": {"balanced", cpu(1000, 1000), cpu(4000, 4000), func(p *loadedPod) { p.kill(); p.evaluate(); p.applied = nil }},
		"a cautious policy": {"balanced", cpu(1000, 1000), cpu(4000, 4000), func(p *loadedPod) {
			p.policy.CoolDown.Up, p.policy.MaxChange = 30*day, recommender.Directions[float64]{Up: 0.1, Down: 0.1}
			p.policy.LowerHours = []recommender.Hours{{Days: [7]bool{3: true}, To: time.Hour, Zone: time.UTC}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newLoadedPod(t, test.rule, test.before.RequestMillis, test.before.LimitMillis)
			if test.happens != nil {
				test.happens(p)
			}
			for range 4 { // more often than a day has lasting raises, or than the backoff allows
				require.Equal(t, test.during, p.run(time.Minute, 3200))
				require.Equal(t, test.during, p.run(9*time.Minute, 3200))
				require.Equal(t, test.during, p.run(45*time.Minute, 800))
				require.NotContains(t, reasonCodes(p.decide()), "NEEDS_LESS_CPU")
				require.Equal(t, test.before, p.run(35*time.Minute, 800), "%+v", p.decide())
			}
			for _, d := range p.applied {
				require.True(t, d.Adjustment(size.CPU).Temporary && !d.NeedsBrake() && !d.IsRescue(), "%+v", d)
				require.Equal(t, recommender.DisruptionNone, d.Disruption)
				require.Equal(t, []recommender.CPU{test.before, test.before}, []recommender.CPU{d.Lasting.Current, d.Lasting.Target})
				if name != "live" {
					require.Equal(t, recommender.DisruptionRolling, d.PolicyDisruption)
					require.Equal(t, test.before, d.Lasting.Recommended, "%+v", d)
				}
			}
			require.Zero(t, p.decide().Lasting)
		})
	}
}

func TestLimitAboveARequestThatFollowsTheLoadReturns(t *testing.T) {
	p := newLoadedPod(t, "live", 1000, 1500)
	require.Equal(t, cpu(3585, 6000), p.run(30*time.Minute, 3200))
	require.Equal(t, cpu(940, 1500), p.run(2*time.Hour, 800))
}

func TestSaturationBringsTheOwnersSizeForTenMinutes(t *testing.T) {
	for name, forget := range map[string]func(*loadedPod){
		"a week ago": func(*loadedPod) {},
		"months ago": func(p *loadedPod) { p.Original, p.Changes = p.Changes[0], p.Changes[1:] },
		"through Git": func(p *loadedPod) {
			p.Changes[1].Origin, p.Changes[1].CPUCause = recommender.OriginOwner, "NEEDS_LESS_CPU"
		},
	} {
		p := newLoadedPod(t, "balanced", 1000, 1000)
		p.wasGiven(16_000)
		forget(p)
		require.Equal(t, cpu(16_000, 16_000), p.run(sampleTime, 4000), name)
		require.Equal(t, cpu(5000, 5000), p.run(11*time.Minute, 4000), name)
	}
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.wasGiven(16_000)
	p.Changes[1].Origin = recommender.OriginOwner
	require.Equal(t, cpu(2000, 2000), p.run(sampleTime, 4000), "the owner has chosen the smaller size")
}

func TestThrottlingAtLowUsageDoublesTheLimitForADay(t *testing.T) {
	p := newLoadedPod(t, "balanced", 900, 1500)
	p.burst = 2500
	require.Equal(t, cpu(900, 3000), p.run(20*time.Minute, 800))
	p.burst = 0
	require.Equal(t, cpu(900, 3000), p.run(23*time.Hour, 800))
	require.Equal(t, cpu(900, 1500), p.run(time.Hour, 800))
	require.Empty(t, p.Incidents)
}

func TestWhatTheRuleHasAskedForAllDayIsLasting(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.run(23*time.Hour, 3200)
	require.Equal(t, cpu(1000, 1000), p.decide().Lasting.Target)

	require.Equal(t, cpu(3840, 3840), p.run(day, 3200))
	require.Zero(t, p.decide().Lasting, "none of it is temporary, so new pods are scheduled by it")
	require.Equal(t, cpu(3840, 3840), p.run(8*day, 3200))
}

func TestSurgeOfSomeHoursLeavesNoLastingCPU(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.run(40*time.Minute, 3200)
	require.Equal(t, cpu(1000, 1000), p.run(2*day, 800))
}

func TestSurgeThatIsNotGrantedOutlastsAShortWindow(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.policy.SurgeWindow, p.hasNoAgent = 2*time.Minute, true
	p.run(time.Minute, 3200)
	for range 60 {
		p.run(sampleTime, 3200)
		require.Greater(t, p.decide().Target.CPUMillis, int64(1000), "it is still throttled at %s", p.Now)
	}
	p.run(25*time.Minute, 800)
	require.EqualValues(t, 1000, p.decide().Target.CPUMillis)
}

func TestGrowthBeyondTheCapOfSignalsGoesOnSlowly(t *testing.T) {
	for _, rule := range []string{"balanced", "lean"} {
		p := newLoadedPod(t, rule, 1000, 1000)
		require.Equal(t, cpu(8000, 8000), p.run(time.Hour, 14_000), rule)
		d := p.decide()
		require.Contains(t, reasonCodes(d), "CPU_SHORTAGE", rule)
		require.Contains(t, reasons(d), "eight times", rule)

		require.Equal(t, cpu(10_000, 10_000), p.run(time.Hour, 14_000), rule)
		require.Equal(t, cpu(15_630, 15_630), p.run(5*time.Hour, 14_000), rule)
		require.Equal(t, cpu(1000, 1000), p.decide().Lasting.Target, rule)
	}
}

func TestOtherPodsAlsoOutgrowTheCapOfSignals(t *testing.T) {
	for name, limit := range map[string]int64{"a higher limit": 1500, "no limit, on a busy node": 0} {
		p := newLoadedPod(t, "balanced", 1000, limit)
		p.isStarved = limit == 0
		p.run(8*time.Hour, 14_000)
		require.EqualValues(t, 14_000, p.sample(14_000).UsageMillis, name)
	}
}

func TestServiceThatStaysShortIsNamedWithTheCause(t *testing.T) {
	for cause, test := range map[string]struct {
		happens func(*loadedPod)
		gets    int64
	}{
		"allows at most 3 cores":  {func(p *loadedPod) { p.policy.Max.CPUMillis, p.policy.SoftMax = 3000, [3]bool{} }, 3000},
		"observe-only for CPU":    {func(p *loadedPod) { p.policy.Modes.CPU = recommender.ModeObserveOnly }, 1000},
		"has not been applied":    {func(p *loadedPod) { p.hasNoAgent = true }, 1000},
		"the autoscaler \"web\" ": {func(p *loadedPod) { p.Autoscaler = recommender.Autoscaler{Name: "web", ByCPU: true} }, 1000},
	} {
		p := newLoadedPod(t, "balanced", 1000, 1000)
		test.happens(p)
		p.run(5*time.Minute, 50_000)
		require.NotContains(t, reasonCodes(p.decide()), "CPU_SHORTAGE", cause)
		for _, length := range []time.Duration{10 * time.Minute, 5 * time.Hour} {
			require.Equal(t, cpu(test.gets, test.gets), p.run(length, 50_000), cause)
			d := p.decide()
			require.Contains(t, reasonCodes(d), "CPU_SHORTAGE", cause)
			require.Contains(t, d.Reasons[slices.Index(reasonCodes(d), "CPU_SHORTAGE")].Message, cause)
		}
	}
}

func TestWithoutResizesInPlaceNothingIsTemporary(t *testing.T) {
	for name, happens := range map[string]func(*loadedPod){
		"a resize restarts": func(p *loadedPod) { p.Pods.SlowCPUResize = true },
		"observed signals":  func(p *loadedPod) { p.policy.Signals.CPU = recommender.ModeObserveOnly },
		"coupled":           func(p *loadedPod) { p.policy.MemoryPerCore = gib },
	} {
		p := newLoadedPod(t, "balanced", 1000, 1000)
		p.wasGiven(9000)
		happens(p)
		require.Equal(t, cpu(1000, 1000), p.run(2*time.Minute, 3200), name)
		require.Equal(t, cpu(5000, 5000), p.run(10*time.Minute, 3200), name)
		p.run(20*time.Hour, 800)
		require.EqualValues(t, 5000, p.decide().Recommended.CPUMillis, name)
		require.Len(t, p.applied, 1, name)
		require.Zero(t, p.applied[0].Lasting, name)
		require.Equal(t, recommender.Adjustment{Cause: "CPU_AT_LIMIT"}, p.applied[0].Adjustment(size.CPU), name)
	}
}

func TestShortageThatNobodyAnswersReachesManifests(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.hasNoAgent = true
	p.run(30*time.Minute, 3200)
	require.Equal(t, cpu(1000, 1000), p.decide().Lasting.Recommended)
	p.run(3*day, 800)
	d := p.decide()
	require.Equal(t, []any{int64(2000), recommender.LastingCPU{}}, []any{d.Recommended.CPUMillis, d.Lasting})

	p.run(time.Minute, 3200)
	d = p.decide()
	require.Equal(t, cpu(2000, 2000), d.Lasting.Target)
	require.True(t, d.IsUrgent() && !d.IsRescue(), "a new surge waits behind OOM kills")
}

func TestHoldsKeepTemporaryCPU(t *testing.T) {
	for name, holds := range map[string]func(*loadedPod){
		"missing data": func(p *loadedPod) { p.MissingSeries[size.CPU] = "container_cpu_cfs_periods_total" },
	} {
		for _, limit := range []int64{1000, 1500} {
			p := newLoadedPod(t, "balanced", 1000, limit)
			holds(p)
			during := p.run(10*time.Minute, 3200)
			require.Equal(t, 4*limit, during.LimitMillis, name)
			require.Equal(t, during, p.run(3*time.Hour, 800), name)
		}
	}
}

func TestTemporaryCPUReturnsUnderEveryMode(t *testing.T) {
	for _, profile := range []string{"balanced", "live"} {
		for _, limit := range []int64{1000, 1500} {
			t.Run(fmt.Sprint(profile, " ", limit), func(t *testing.T) {
				p := newLoadedPod(t, profile, 1000, limit)
				p.policy.Modes.CPU = recommender.ModeUpOnly
				require.Greater(t, p.run(10*time.Minute, 3200).LimitMillis, limit)
				after := p.run(5*time.Hour, 100)
				require.Equal(t, limit, after.LimitMillis)
				require.GreaterOrEqual(t, after.RequestMillis, int64(1000), "it is not scaled down")

				for _, mode := range []recommender.Mode{recommender.ModeObserveOnly, recommender.ModeOff} {
					p = newLoadedPod(t, profile, 1000, limit)
					require.Greater(t, p.run(10*time.Minute, 3200).LimitMillis, limit)
					p.policy.Modes.CPU = mode
					require.Equal(t, limit, p.run(2*time.Minute, 3200).LimitMillis, "%s, during the surge", mode)
					require.False(t, new(p.decide()).Changes(), mode)
				}
			})
		}
	}
}

func TestBoostedStartNeedsNoFloor(t *testing.T) {
	p := newLoadedPod(t, "balanced", 7500, 7500)
	for _, start := range []int{100, 500} {
		p.Usage[start].Starting, p.Usage[start].CPUPeakMillis = true, 6000
	}
	require.EqualValues(t, 3000, p.decide().Target.CPUMillis)
	p.policy.StartupBoost.Factor = 6
	require.EqualValues(t, 1000, p.decide().Target.CPUMillis)
	require.Equal(t, p.policy.StartupBoost, p.decide().StartupBoost)
	p.policy.Modes.CPU = recommender.ModeObserveOnly
	require.EqualValues(t, 3000, p.decide().Recommended.CPUMillis)
	require.Zero(t, p.decide().StartupBoost)
	p.policy.Modes.CPU, p.Current.CPUMillis, p.Limits.CPUMillis = recommender.ModeEnforce, 8000, 8000
	require.EqualValues(t, 3000, p.decide().Target.CPUMillis, "whole cores get no boost")
}

func TestAnyLoadLeavesTheLastingSizeAndStaysUnderTheCap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		before := rapid.SampledFrom([]recommender.CPU{cpu(1000, 1000), cpu(900, 1500)}).Draw(t, "CPU")
		p := newLoadedPod(t, "balanced", before.RequestMillis, before.LimitMillis)
		for range 6 {
			p.isStarved = before.LimitMillis > 1000 && rapid.Bool().Draw(t, "starved")
			has := p.run(time.Duration(rapid.IntRange(1, 16).Draw(t, "samples"))*sampleTime, rapid.Int64Range(1, 20_000).Draw(t, "demand"))
			require.LessOrEqual(t, has.LimitMillis, 8*before.LimitMillis)
			require.Equal(t, before.LimitMillis == 1000, has.RequestMillis == has.LimitMillis, "it stays in its QoS class")
		}
		after := p.run(90*time.Minute, 800)
		require.Equal(t, before.LimitMillis, after.LimitMillis, "%+v", p.decide())
		require.Zero(t, p.decide().Lasting)
		if after == before {
			return
		}
		// A load in two slots has raised a request below the limit. It falls after its cool-down, if that is worth a resize.
		d, want := p.decide(), cpu(870, before.LimitMillis)
		require.EqualValues(t, 864, d.Need.CPUMillis, "the load is forgotten")
		if saved := after.RequestMillis - want.RequestMillis; float64(saved) < p.policy.MinChange.Down*float64(after.RequestMillis) {
			want = after
		}
		require.Equal(t, want, cpu(d.Recommended.CPUMillis, d.RecommendedLimits.CPUMillis))
	})
}

func TestDetectorTellsShortagesFromBursts(t *testing.T) {
	type sample = recommender.CPUSample
	const none = recommender.IncidentCrash
	// Most of these were measured on a real node.
	for name, test := range map[string]struct {
		sample sample
		want   recommender.IncidentKind
	}{
		"idle":                {sample{Size: cpu(150, 150), UsageMillis: 5, Throttled: 0.02, Stalled: 0.04}, none},
		"bursty":              {sample{Size: cpu(100, 100), UsageMillis: 12, Throttled: 0.1, Stalled: 0.09}, none},
		"throttled in bursts": {sample{Size: cpu(100, 1000), UsageMillis: 700, Throttled: 0.6, Stalled: 0.55}, none},
		"near its limit":      {sample{Size: cpu(600, 600), UsageMillis: 560, Throttled: 0.12}, recommender.IncidentNearCPULimit},
		"just keeping up":     {sample{Size: cpu(600, 600), UsageMillis: 500, Throttled: 0.4}, recommender.IncidentThrottled},
		"saturated":           {sample{Size: cpu(300, 300), UsageMillis: 266, Throttled: 0.73, Stalled: 0.73}, recommender.IncidentSaturated},
		"alone":               {sample{Size: cpu(50, 0), UsageMillis: 220, Stalled: 0.06}, none},
		"starved":             {sample{Size: cpu(50, 0), UsageMillis: 73, Stalled: 0.93}, recommender.IncidentStarved},
		"cured":               {sample{Size: cpu(400, 0), UsageMillis: 213, Stalled: 0.31}, none},
	} {
		var detector recommender.CPUDetector
		var kinds []recommender.IncidentKind
		for _, after := range []time.Duration{0, 9 * time.Minute, 10 * time.Minute} {
			test.sample.Time = noon.Add(after)
			signal, _ := detector.Add(test.sample)
			kinds = append(kinds, signal.Kind)
		}
		require.Equal(t, []recommender.IncidentKind{test.want, none, test.want}, kinds, name)
	}
}
