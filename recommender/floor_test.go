package recommender_test

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func (c *container) capacity() int64 { return cmp.Or(c.Limits.MemoryBytes, c.Current.MemoryBytes) }

// signs are all the ways in which a container shows that it is short of memory.
var signs = map[string]func(*container){
	"kill": func(c *container) { c.killAt(c.capacity()) },
	"refusal": func(c *container) {
		c.Signals = append(c.Signals, recommender.Signal{Time: c.Now, MemoryBytes: c.capacity()})
	},
	"near the limit": func(c *container) {
		c.NearLimit = append(c.NearLimit, recommender.Signal{Time: c.Now, MemoryBytes: c.capacity()})
	},
	"thrashing": func(c *container) { c.addIncident(recommender.IncidentThrashing, "", c.capacity()) },
	"eviction":  func(c *container) { c.addIncident(recommender.IncidentEviction, "", c.Current.MemoryBytes*5/4) },
	"crash":     func(c *container) { c.addIncident(recommender.IncidentCrash, "db-0", 0) },
}

// deciding returns the floor that decides a resource, or the zero value.
func deciding(d recommender.Decision, r size.Resource) recommender.Floor {
	for _, floor := range d.Floors {
		if floor.Resource == r && floor.Decides {
			return floor
		}
	}
	return recommender.Floor{}
}

func TestOrderOfFloorsChangesNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		require.Equal(t, recommender.Decide(p, h), recommender.DecideShuffled(rapid.Uint64().Draw(t, "order"), p, h))
	})
}

// isTradedFor reports whether a decision picks a size of a coupled policy that has more of a resource, and less of the other one.
func isTradedFor(p *recommender.Policy, d recommender.Decision, r size.Resource) bool {
	if !isCoupled(p) || d.Target.Get(r) <= d.Current.Get(r) {
		return false
	}
	return d.Target.CPUMillis < d.Current.CPUMillis || d.Target.MemoryBytes < d.Current.MemoryBytes
}

// waitsForOtherResource reports whether a raise that is not urgent is held back together with the change of the other resource, which a
// coupled policy makes with it.
func waitsForOtherResource(d recommender.Decision, r size.Resource) bool {
	changesBoth := d.Recommended.CPUMillis != d.Current.CPUMillis && d.Recommended.MemoryBytes != d.Current.MemoryBytes
	isHeldRaise := d.Recommended.Get(r) > d.Current.Get(r) && isSamePair(d.Target, d.Current)
	return changesBoth && isHeldRaise && !d.Adjustments[r].Urgent
}

// decideTwice returns the decision for a service, and the one that follows when the service has got its target.
func decideTwice(p *recommender.Policy, h recommender.History) (first, second recommender.Decision) {
	first = recommender.Decide(p, &h)
	h.Changes = slices.Clone(h.Changes)
	applyTarget(&h, first)
	return first, recommender.Decide(p, &h)
}

func TestFurtherSignOfShortageLowersNoTarget(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		isCoupled := p.MemoryPerCore > 0 || len(p.Catalogue) > 0
		if isCoupled { // What holds one resource back then also holds the other, or gives it more than is recommended.
			p.MaxChange, p.Modes, p.CoolDown, p.LowerHours = recommender.Directions[float64]{}, recommender.Modes{}, recommender.Directions[time.Duration]{}, nil
		}
		waitForLastChange(h)
		if !h.Limits.Known { // The first sign of a CPU limit also changes which raises are harmless, so the service has shown one before.
			h.Usage[0].ThrottledSeconds = max(1, h.Usage[0].ThrottledSeconds)
		}
		before, next := decideTwice(p, *h)
		requireNoLess := func(sign string, h *recommender.History, short size.Resource) {
			after := recommender.Decide(p, h)
			for _, r := range size.Resources {
				if mustReturnTemporaryCPU(after, r) { // The sign may be the first to show that there is a limit, and so temporary CPU.
					continue
				}
				if r != short && isCoupled { // A coupled size may trade one resource for the other.
					continue
				}
				if isCoupled && waitsForOtherResource(after, r) {
					require.GreaterOrEqual(t, after.Recommended.Get(r), before.Target.Get(r), "%s: %+v\n%+v", sign, before, after)
					continue
				}
				if isTradedFor(p, before, r) { // A sign that holds the other resource ends the trade, and with it the surplus.
					needed := min(before.Target.Get(r), max(before.Current.Get(r), before.Need.Get(r)))
					if reverts(before) { // The amount of a revert is no need.
						needed = before.Current.Get(r)
					}
					require.GreaterOrEqual(t, after.Target.Get(r), needed, "%s: %+v\n%+v", sign, before, after)
					continue
				}
				if most := largest(p).Get(r); most < before.Target.Get(r) && after.Target.Get(r) >= most {
					continue // It gets the maximum that somebody has chosen, for which it had only been waiting.
				}
				request, limit := before.Target.Get(r), before.TargetLimits.Get(r)
				// A revert is a step of its own, and the scale-down that was due anyway follows at once. A sign that ends the revert leaves
				// only that scale-down.
				if reason.IsRevert(before.Adjustments[r].Cause) && !reason.IsRevert(after.Adjustments[r].Cause) {
					request, limit = min(request, next.Target.Get(r)), min(limit, next.TargetLimits.Get(r))
				}
				// A scale-down waits if an override would soon undo it. The sign may leave a smaller one, which need not wait.
				if slices.Contains(reasonCodes(before), reason.PlanAhead) {
					request, limit = min(request, before.Recommended.Get(r)), min(limit, before.RecommendedLimits.Get(r))
				}
				if reverts(before) { // Only a revert restores a limit that is above the policy's maximum.
					limit = min(limit, largest(p).Get(r))
				}
				require.GreaterOrEqual(t, after.Target.Get(r), request, "%s: %+v\n%+v", sign, before, after)
				require.GreaterOrEqual(t, after.TargetLimits.Get(r), limit, "%s: %+v\n%+v", sign, before, after)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(signs)) {
			c := &container{History: *h}
			signs[name](c)
			requireNoLess(name, &c.History, size.Memory)
		}
		for _, kind := range cpuShortages {
			if c := (&container{History: *h}); c.Pods.Known { // The first signal of any other service turns its raises into temporary ones.
				c.signalCPU(kind, h.Current.CPUMillis)
				requireNoLess("a shortage of CPU", &c.History, size.CPU)
			}
		}
		h.Usage = append(h.Usage, recommender.Slot{Start: noon.Unix(), ThrottlingKnown: true})
		before, next = decideTwice(p, *h)
		h.Usage[len(h.Usage)-1].ThrottledSeconds = 400
		requireNoLess("throttling", h, size.CPU)
	})
}

func TestThrashingGetsItsRaiseWhateverElseHappens(t *testing.T) {
	for name, sign := range signs {
		for _, request := range []int64{8 * gib, 4 * gib} {
			c := newDatabase(8192, 1024, 7168)
			c.Current.MemoryBytes, c.Changes[0].Size.MemoryBytes = request, request
			c.thrash(0)
			sign(c)

			d := c.decide()

			require.Equal(t, 12*gib, d.TargetLimits.MemoryBytes, name)
			require.Equal(t, "THRASHING", deciding(d, size.Memory).Cause.Code, name)
			mayRestart := name == "kill" || name == "refusal" || name == "eviction" && request < 8*gib
			require.Equal(t, mayRestart, d.Disruption == recommender.DisruptionRolling, name)
		}
	}
}

func TestFailedProbeEndsAtTheSizeBeforeWithAllItsReasons(t *testing.T) {
	c := newDatabase(1024, 100, 924)
	c.set(896, 896, "")
	c.thrash(0)
	require.EqualValues(t, 1024, c.apply())
	require.Subset(t, reasonCodes(c.decide()), []string{"SCALE_DOWN_FAILED", "THRASHED", "PAGE_CACHE"})
}

// setsLimitAlone reports whether a floor leaves the request to another one, which may be lower. A temporary floor does, and so does one
// that is not urgent, for the limit above a memory request that follows the usage.
func setsLimitAlone(d recommender.Decision, floor, other recommender.Floor) bool {
	if floor.Resource == size.Memory && floor.Limit && d.ManifestMemoryBytes > 0 {
		return other.Urgent && !floor.Urgent
	}
	return floor.Temporary && !other.Temporary
}

func TestListedFloorsAreTrueOfTheAnswer(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		p.Max, p.Catalogue, p.MinChange = size.Size{}, nil, recommender.Directions[float64]{}

		d := recommender.Decide(p, h)

		var decide [3]int
		for _, floor := range d.Floors {
			r := floor.Resource
			gets := max(d.Recommended.Get(r), d.Target.Get(r))
			if floor.Limit {
				gets = d.RecommendedLimits.Get(r)
			}
			require.GreaterOrEqual(t, gets, floor.Amount, "%+v of %+v", floor, d)
			require.True(t, floor.End.IsZero() || !floor.End.Before(h.Now), "%+v", floor)
			if floor.Decides {
				decide[r]++
				isRecentLoad := !floor.Temporary && (floor.Cause.Code == "CPU_USED" || floor.Cause.Code == "CPU_THROTTLED")
				require.True(t, floor.End.IsZero() || isRecentLoad || !d.Expires.IsZero() && !d.Expires.After(floor.End), "%+v", d)
			}
			if first := deciding(d, r); first.Decides && first.Limit == floor.Limit && !setsLimitAlone(d, floor, first) {
				most := first.Amount
				if r == size.Memory && reason.Risk(first.Cause.Code) != "" { // Harm is named as the cause of the size that it was rounded up to.
					most = max(most, h.Current.MemoryBytes)
				}
				require.LessOrEqual(t, floor.Amount, most, "%+v", d)
			}
		}
		for _, r := range size.Resources {
			require.LessOrEqual(t, decide[r], 1, "%+v", d)
			if d.Target.Get(r) > d.Recommended.Get(r) {
				require.Equal(t, d.Target.Get(r), deciding(d, r).Amount, "a scale-down waits, and no floor says why: %+v", d)
			}
		}
		limits := []string{recommender.Amount(size.CPU, d.RecommendedLimits.CPUMillis), recommender.Amount(size.Memory, d.RecommendedLimits.MemoryBytes)}
		for _, why := range d.Reasons {
			if _, limit, ok := strings.Cut(why.Message, "the limit rises to "); ok {
				require.Contains(t, limits, limit)
			}
		}
	})
}

func TestUrgencyIsByResource(t *testing.T) {
	revertCPU := func(c *container) {
		c.Pods.SlowCPUResize = true
		resized(&c.History, has(16, 8, 3), map[time.Duration]size.Size{5 * time.Hour: has(4, 8, 3)})
		throttle(guaranteed(&c.History), 1, 400)
	}
	type adjustment = recommender.Adjustment
	reverted := adjustment{Cause: "SCALE_DOWN_REVERTED", Urgent: true}
	for name, test := range map[string]struct {
		resident    int64
		happens     func(*container)
		cpu, memory adjustment
	}{
		"a CPU revert":                 {7000, revertCPU, reverted, adjustment{}},
		"beside a routine raise":       {8000, revertCPU, reverted, adjustment{Cause: "NEEDS_MORE_MEMORY"}},
		"a kill":                       {7000, (*container).kill, adjustment{}, adjustment{Cause: "KILLED_FOR_MEMORY", Urgent: true}},
		"a routine raise after a kill": {8000, func(c *container) { c.killAt(4 * gib) }, adjustment{}, adjustment{Cause: "NEEDS_MORE_MEMORY"}},
		"CPU that follows the load": {7000, func(c *container) {
			c.policy.Rule, c.Usage[len(c.Usage)-1].CPUMillis = rules["live"], 190
		}, adjustment{Cause: "NEEDS_MORE_CPU", Temporary: true}, adjustment{}},
	} {
		c := newDatabase(8192, test.resident, 0)
		test.happens(c)

		d := c.decide()

		require.Equal(t, []adjustment{test.cpu, test.memory}, []adjustment{d.Adjustment(size.CPU), d.Adjustment(size.Memory)}, name)
		require.Equal(t, test.cpu.Urgent || test.memory.Urgent, d.IsRescue(), name)
		d.Hold(recommender.Reason{Code: "HOLD"})
		require.False(t, d.IsRescue(), name)
	}
}

func TestSentencesAgreeWithTheNumbers(t *testing.T) {
	oddPeak := func(rule string) func(*container) {
		return func(c *container) { c.policy.Rule, c.Usage[len(c.Usage)-9].MemoryBytes = policy.Profile(rule), 6*gib }
	}
	for says, happens := range map[string]func(*container){
		"the limit rises to 256 MiB": func(c *container) {
			*c = *newContainer(64, 128)
			c.use(120 * mib)
			c.kill()
		},
		"8 days it used at most 1 GiB, apart from one peak of 6 GiB":   oddPeak("balanced"),
		"30 hours it used at most 1 GiB, apart from one peak of 6 GiB": oddPeak("stable"),
		"at most 4 millicores; with 20 % headroom, that is 5 millicores": func(c *container) {
			c.Usage = steady(c.Current, 4, gib).Usage
		},
		"a page cache of 900 GiB was reported on 3 May 11:50 UTC, which is more than its limit of 4 GiB": func(c *container) {
			c.Usage[len(c.Usage)-1].CacheBytes = 900 * gib
		},
		"no scale-down of memory: the sidecar's limit would fall too; it waits until a policy has containers: [envoy]": func(c *container) {
			c.History = *guaranteed(&c.History)
			c.policy = *policy.Default().ForSidecar("shop/db", "envoy", nil)
		},
	} {
		c := newDatabase(4096, 1024, 0)
		happens(c)
		require.Contains(t, reasons(c.decide()), says)
	}
}

func TestPeakDoesNotContradictAKill(t *testing.T) {
	c := newDatabase(4096, 1024, 0)
	c.kill()
	require.Equal(t, "1 GiB, except when it was OOM-killed", c.DescribeMemoryPeak(c.Now.Add(-time.Hour)))
	c.idle(2 * time.Hour)
	require.Equal(t, "1 GiB", c.DescribeMemoryPeak(c.Now.Add(-time.Hour)))
}

func TestLastingCPUIsNeverMoreThanTheTarget(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		d := recommender.Decide(p, h)
		for _, restrict := range []func(){func() {}, func() { d.Brake(p, recommender.Reason{}) }, func() { d.Hold(recommender.Reason{}) }} {
			restrict()
			require.LessOrEqual(t, d.Lasting.Target.RequestMillis, d.Target.CPUMillis, "%+v", d)
			require.LessOrEqual(t, d.Lasting.Target.LimitMillis, d.TargetLimits.CPUMillis, "%+v", d)
			if d.Adjustment(size.CPU) == (recommender.Adjustment{}) {
				require.Equal(t, d.Lasting.Current, d.Lasting.Target, "%+v", d)
			}
		}
	})
}
