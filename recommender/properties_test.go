package recommender_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// These are the seven things that always hold, whatever the rule, the policy and the data. The third is in loop_test.go.

func TestServicesAreDrawnWithEveryKindOfFloor(t *testing.T) {
	missing := map[string]bool{}
	for name := range recommender.FloorsByFunction(&recommender.Policy{Rule: fixed{}}, &recommender.History{}) {
		missing[name] = true
	}
	floors := rapid.Custom(func(t *rapid.T) map[string][]recommender.Floor { return recommender.FloorsByFunction(drawService(t)) })
	for seed := 0; seed < 3000 && len(missing) > 0; seed++ {
		for name, found := range floors.Example(seed) {
			if len(found) > 0 {
				delete(missing, name)
			}
		}
	}
	require.Empty(t, missing)
}

// capacityIn returns the memory limit, or else the request.
func capacityIn(s size.Size, limits size.Limits) int64 { return max(s.MemoryBytes, limits.MemoryBytes) }

// followsOverride reports whether the recommended change of a resource is for a pin or a minimum, or takes back what one of those or a
// rolled-back release has added. Such an amount is a person's or an earlier one, so it is neither checked against the data nor rounded.
func followsOverride(d recommender.Decision, r size.Resource) bool {
	return reason.IsOverride(d.Adjustments[r].Cause)
}

// reverts reports whether a decision takes any resource back to its amount from before an override or a rolled-back release.
func reverts(d recommender.Decision) bool {
	return slices.ContainsFunc(d.Adjustments[:], func(a recommender.Adjustment) bool { return reason.IsRevert(a.Cause) })
}

func isSamePair(a, b size.Size) bool {
	return a.CPUMillis == b.CPUMillis && a.MemoryBytes == b.MemoryBytes
}

// mustReturnTemporaryCPU reports whether a service has temporary CPU although its mode allows no change of CPU any more. Its CPU may then
// only fall to the lasting amount.
func mustReturnTemporaryCPU(d recommender.Decision, r size.Resource) bool {
	isForbidden := d.Modes.CPU == recommender.ModeOff || d.Modes.CPU == recommender.ModeObserveOnly
	hasTemporary := d.Lasting != recommender.LastingCPU{} && d.Lasting.Current != cpu(d.Current.CPUMillis, d.CurrentLimits.CPUMillis)
	return r == size.CPU && isForbidden && hasTemporary
}

// requireNotLowered checks that a target takes nothing away, apart from what an override asks for and from forbidden temporary CPU.
func requireNotLowered(t *rapid.T, d recommender.Decision, r size.Resource) {
	keeps := d.Current.Get(r)
	if mustReturnTemporaryCPU(d, r) {
		keeps = d.Lasting.Current.RequestMillis
	}
	if !followsOverride(d, r) {
		require.GreaterOrEqual(t, d.Target.Get(r), keeps, "%s: %+v", r, d)
	}
}

// waitForLastChange lets time pass until a new signal is about the present size. Clocks differ, so a signal in the two minutes after a
// raise is taken for its cause.
func waitForLastChange(h *recommender.History) {
	if earliest := h.Changes[len(h.Changes)-1].Time.Add(2*time.Minute + time.Second); h.Now.Before(earliest) {
		h.Now = earliest
	}
}

func TestKilledServiceGetsMoreMemoryAtOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		waitForLastChange(h)
		p.Modes = recommender.Modes{} // who only looks on rescues nobody
		had := capacityIn(h.Current, h.Limits)
		isKill := rapid.Bool().Draw(t, "killed") || len(h.Settings) > 0 // More memory does not end the refusals of a fixed setting.
		h.Signals = append(h.Signals, recommender.Signal{Time: h.Now, Kill: isKill, MemoryBytes: had})
		if len(h.Releases) > 0 { // The signal is from the release that runs.
			h.Releases[len(h.Releases)-1].Releases[0].ShortBytes = had
		}

		d := recommender.Decide(p, h)

		most := max(had, largest(p).MemoryBytes)
		if slices.Contains(reasonCodes(d), "OOM_CAP") { // Earlier raises have reached the cap for leaks.
			most = had
		}
		require.GreaterOrEqual(t, capacityIn(d.Target, d.TargetLimits), min(had+had/5, most), "%+v", d)
	})
}

func TestUsedMemoryIsNotTakenAway(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)

		d := recommender.Decide(p, h)

		var peak int64
		above := []int64{0, 0}
		_, rolledBack := h.Believed() // What such a release has used is not needed any more.
		window := 8 * day
		if followsUsage := d.ManifestMemoryBytes > 0; followsUsage && d.TargetLimits.MemoryBytes == 0 {
			window = p.Traits().RequestWindow // No limit keeps it from an older peak.
		}
		if reason.IsRevert(d.Adjustments[size.Memory].Cause) { // It had the earlier size in spite of what it had used until then.
			for _, change := range h.Changes {
				if change.Size.MemoryBytes <= d.Target.MemoryBytes {
					window = min(window, h.Now.Sub(change.Time))
				}
			}
		}
		for _, slot := range h.Since(h.Now.Add(-window)) {
			start := time.Unix(slot.Start, 0)
			overlaps := func(p recommender.RolledBackPeriod) bool {
				return start.Before(p.To) && start.Add(recommender.SlotLength).After(p.From)
			}
			if slices.ContainsFunc(rolledBack, overlaps) {
				continue
			}
			if slot.MemoryBytes > sizeAt(h, start).MemoryBytes {
				above = append(above, slot.MemoryBytes)
			} else {
				peak = max(peak, slot.MemoryBytes)
			}
		}
		slices.Sort(above)
		peak = max(peak, above[len(above)-2]) // usage above the size counts from the second row on
		keeps := d.Target.MemoryBytes
		if p.Traits().RequestWindow > 0 { // Its request follows the last day, under a limit that stays.
			keeps = capacityIn(d.Target, d.TargetLimits)
		}
		require.GreaterOrEqual(t, keeps, min(peak, h.Current.MemoryBytes), "%+v", d)
	})
}

func TestMissingDataLowersNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		if len(h.Usage) < 18 {
			return // in one slot a replica may just have come
		}
		cpu, memory := rapid.Bool().Draw(t, "CPU missing"), rapid.Bool().Draw(t, "memory missing")
		recent := rapid.Bool().Draw(t, "for the last 3 hours, or else until then") || len(h.Usage) < 200
		for i := range h.Usage {
			slot := &h.Usage[i]
			if recent != (i >= len(h.Usage)-18) {
				continue
			}
			if cpu { // the busiest replica is silent, the others are idle
				slot.CPUReplicas--
				slot.CPUMillis, slot.CPUTotalMillis = slot.CPUMillis/10, slot.CPUTotalMillis/10
			}
			if memory {
				slot.MemoryReplicas--
				slot.MemoryBytes /= 10
			}
		}

		d := recommender.Decide(p, h)

		isTraded := d.IsRescue() && (p.MemoryPerCore > 0 || len(p.Catalogue) > 0) // the only sizes with enough memory may have less CPU
		if cpu && !isTraded {
			requireNotLowered(t, d, size.CPU)
		}
		if memory {
			requireNotLowered(t, d, size.Memory)
		}
		if cpu || memory {
			requireNotLowered(t, d, size.Replicas)
		}
	})
}

func TestMemoryInAnotherUnitLowersNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, has := drawPolicy(t), drawSize(t, "size")
		p.Max = size.Size{}
		unit := rapid.SampledFrom([]float64{1000, 1 << 10, 1e6, 1 << 20, 1 << 30}).Draw(t, "unit")
		used := rapid.Float64Range(0, 0.99).Draw(t, "used") * float64(has.MemoryBytes)

		d := recommender.Decide(p, steady(has, 1, int64(used/unit)))

		require.GreaterOrEqual(t, d.Target.MemoryBytes, has.MemoryBytes, "%+v", d)
		require.GreaterOrEqual(t, d.Target.Replicas, has.Replicas, "%+v", d)
	})
}

func TestNewServiceIsNotLowered(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		p.Max = size.Size{}
		if len(h.Usage) > 400 {
			h.Usage = h.Usage[len(h.Usage)-400:]
		}

		d := recommender.Decide(p, h)

		if followsUsage := d.ManifestMemoryBytes > 0; !followsUsage || len(h.Usage) < 144 {
			requireNotLowered(t, d, size.Memory)
		} else if !followsOverride(d, size.Memory) { // Such a request may fall after a day, because its limit stays.
			require.GreaterOrEqual(t, d.TargetLimits.MemoryBytes, h.Limits.MemoryBytes, "%+v", d)
		}
		if len(h.Usage) < 144 && !d.Adjustment(size.CPU).Temporary {
			requireNotLowered(t, d, size.CPU)
		}
	})
}

func TestOneOddRowChangesNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		for i := range h.Usage { // Further rows above the size would confirm the odd one.
			slot := &h.Usage[i]
			had := sizeAt(h, time.Unix(slot.Start, 0))
			slot.CPUMillis, slot.MemoryBytes = min(slot.CPUMillis, had.CPUMillis), min(slot.MemoryBytes, had.MemoryBytes)
			slot.CPUPeakMillis, slot.CPUTotalMillis = min(slot.CPUPeakMillis, had.CPUMillis), slot.CPUMillis*had.Replicas
		}
		without := *h
		without.Usage = slices.Clone(h.Usage)
		i := len(h.Usage) - rapid.IntRange(1, len(h.Usage)).Draw(t, "slots ago")
		odd, missing := &h.Usage[i], &without.Usage[i]
		odd.CPUPeakMillis, missing.CPUPeakMillis = size.MaxCPUMillis, 0
		// A raise without a stored cause may have been made for the memory of its own slot, before that was known to be odd. It then counts
		// against the cap on raises.
		mayHaveRaised := slices.ContainsFunc(h.Changes, func(c recommender.Change) bool {
			age := c.Time.Sub(time.Unix(odd.Start, 0))
			return 0 <= age && age < slot+2*time.Minute
		})
		if rapid.Bool().Draw(t, "the whole row") && !mayHaveRaised {
			odd.CPUMillis, odd.CPUTotalMillis, odd.MemoryBytes = size.MaxCPUMillis, size.MaxCPUMillis, size.MaxMemoryBytes
			missing.CPUMillis, missing.CPUTotalMillis, missing.MemoryBytes, missing.CPUReplicas, missing.MemoryReplicas = 0, 0, 0, 0, 0
		}

		d, want := recommender.Decide(p, h), recommender.Decide(p, &without)

		require.Equal(t, []any{want.Need, want.Target, want.TargetLimits}, []any{d.Need, d.Target, d.TargetLimits}, "%+v\n%+v", want, d)
	})
}

func isCoupled(p *recommender.Policy) bool { return p.MemoryPerCore > 0 || len(p.Catalogue) > 0 }

// Whatever anybody may write into the tables, the answer is a size that there can be.
func TestNonsenseHasAnAnswer(t *testing.T) {
	amount := rapid.SampledFrom([]int64{0, 0, 1, 250, 4000, 16_000, gib, 8 * gib, size.MaxCPUMillis, size.MaxMemoryBytes})
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		draw := func(name string) size.Size {
			return size.Size{
				CPUMillis: min(amount.Draw(t, name+" CPU"), size.MaxCPUMillis), MemoryBytes: amount.Draw(t, name+" memory"),
				Replicas: min(amount.Draw(t, name+" replicas"), size.MaxReplicas),
			}
		}
		for i := range h.Changes {
			h.Changes[i].Size = draw("size")
		}
		h.Current = h.Changes[len(h.Changes)-1].Size
		for range 20 {
			s, odd := &h.Usage[rapid.IntRange(0, len(h.Usage)-1).Draw(t, "slot")], draw("use")
			s.CPUMillis, s.CPUTotalMillis, s.MemoryBytes, s.CPUReplicas = odd.CPUMillis, odd.CPUMillis, odd.MemoryBytes, int32(odd.Replicas)
		}
		h.Signals = append(h.Signals, recommender.Signal{Time: h.Now, Kill: true, MemoryBytes: amount.Draw(t, "signal")})
		if h.Advice != nil {
			h.Advice.Size = draw("advice")
		}

		d := recommender.Decide(p, h)

		for _, s := range []size.Size{d.Need, d.Recommended, d.Target} {
			require.True(t, s.CPUMillis >= 0 && s.CPUMillis <= size.MaxCPUMillis, "%+v", d)
			require.True(t, s.MemoryBytes >= 0 && s.MemoryBytes <= size.MaxMemoryBytes, "%+v", d)
			require.True(t, s.Replicas >= 0 && s.Replicas <= size.MaxReplicas, "%+v", d)
		}
		for _, r := range size.Resources {
			require.True(t, h.Current.Get(r) > 0 || d.Target.Get(r) == 0, "nobody has told %s: %+v", r, d)
		}
	})
}

func TestRecommendedSizeIsOneThatThereIs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)

		d := recommender.Decide(p, h)

		unrounded := h.Current
		for _, r := range size.Resources {
			isLasting := r == size.CPU && d.Recommended.CPUMillis == d.Lasting.Current.RequestMillis
			if isLasting || (followsOverride(d, r) && !isCoupled(p)) {
				unrounded.Set(r, d.Recommended.Get(r))
			}
		}
		hasRevert := slices.ContainsFunc(d.Floors, func(f recommender.Floor) bool { return reason.IsRevert(f.Cause.Code) })
		had := func(r size.Resource) bool {
			return slices.ContainsFunc(h.Changes, func(c recommender.Change) bool { return c.Size.Get(r) == d.Recommended.Get(r) })
		}
		if hasRevert && had(size.CPU) && had(size.Memory) {
			unrounded.CPUMillis, unrounded.MemoryBytes = d.Recommended.CPUMillis, d.Recommended.MemoryBytes
		}
		requireExists(t, p, h.Current, unrounded, d.Recommended)
		requireExists(t, p, h.Current, unrounded, d.Target)
		for _, r := range size.Resources {
			amount := d.Recommended.Get(r)
			require.True(t, amount >= p.Min.Get(r) && (p.Max.Get(r) == 0 || amount <= p.Max.Get(r)), "%s: %+v", r, d)
		}
	})
}

func TestNothingIsRoundedUpToItself(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		for _, step := range recommender.Decide(drawPolicy(t), drawHistory(t)).Steps {
			before, after, _ := strings.Cut(step.Text, "; rounded up to ")
			require.False(t, after != "" && strings.HasSuffix(before, " "+after), step.Text)
		}
	})
}

func TestLargestChangeHoldsAndGetsThere(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := drawShape(t)
		needed := drawSize(t, "needed")
		needed.CPUMillis, needed.MemoryBytes = min(needed.CPUMillis, 8000), min(needed.MemoryBytes, 32*gib) // what bounds allow
		p.Rule = fixed(needed)
		share := rapid.SampledFrom([]float64{0.05, 0.3, 0.5})
		p.MaxChange = recommender.Directions[float64]{Up: share.Draw(t, "up"), Down: share.Draw(t, "down")}
		current := drawSize(t, "current")
		steps := 0
		for {
			d := recommender.Decide(p, idle(current))
			if d.Target == current {
				require.Equal(t, d.Recommended, current)
				return
			}
			requireNear(t, p, current, d.Target)
			current = d.Target
			steps++
			require.Less(t, steps, 150, "%+v", d)
		}
	})
}

// requireNear checks that no amount has changed by more than the largest share, unless there is no size in between.
func requireNear(t *rapid.T, p *recommender.Policy, from, to size.Size) {
	isBetween := func(r size.Resource, amount int64) bool {
		return min(from.Get(r), to.Get(r)) < amount && amount < max(from.Get(r), to.Get(r))
	}
	for _, r := range size.Resources {
		change := float64(to.Get(r)-from.Get(r)) / float64(from.Get(r))
		if change <= p.MaxChange.Up && change >= -p.MaxChange.Down {
			continue
		}
		if r == size.Replicas || len(p.Catalogue) == 0 && p.MemoryPerCore == 0 {
			step := max(p.Step.Get(r), 1)
			require.False(t, isBetween(r, (from.Get(r)/step+1)*step) || isBetween(r, (from.Get(r)-1)/step*step), "%s: %s to %s", r, from, to)
			continue
		}
		sizes := pairs(p)
		if !slices.Contains(sizes, size.Size{CPUMillis: from.CPUMillis, MemoryBytes: from.MemoryBytes}) {
			continue // it has to come to the sizes of the policy first
		}
		for _, other := range sizes {
			require.False(t, isBetween(size.CPU, other.CPUMillis) && isBetween(size.Memory, other.MemoryBytes), "%s: %s to %s, not %s", r, from, to, other)
		}
	}
}

// pairs returns the sizes of a policy that couples CPU and memory.
func pairs(p *recommender.Policy) []size.Size {
	if len(p.Catalogue) > 0 {
		return p.Catalogue
	}
	var sizes []size.Size
	for cpu := p.Step.CPUMillis; cpu <= 150_000; cpu += p.Step.CPUMillis {
		sizes = append(sizes, size.Size{CPUMillis: cpu, MemoryBytes: cpu * p.MemoryPerCore / 1000})
	}
	return sizes
}

// idle is the history of a service that has used next to nothing for 8 days.
func idle(has size.Size) *recommender.History {
	h := &recommender.History{Now: noon, Current: has, Changes: []recommender.Change{{Time: noon.Add(-10 * day), Size: has}}}
	for at := noon.Add(-8 * day); at.Before(noon); at = at.Add(slot) {
		h.Usage = append(h.Usage, recommender.Slot{Start: at.Unix(), CPUMillis: 1, CPUTotalMillis: 1, MemoryBytes: has.MemoryBytes / 500, CPUReplicas: int32(has.Replicas), MemoryReplicas: int32(has.Replicas)})
	}
	return h
}

func TestAskedAgainTheAnswerStays(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		p.MaxChange = recommender.Directions[float64]{} // this changes a service step by step
		d := recommender.Decide(p, h)
		require.Equal(t, d, recommender.Decide(p, h))

		applyTarget(h, d)

		again := recommender.Decide(p, h)
		var taken []furtherStep
		for d.Target != again.Target {
			steps := slices.DeleteFunc(furtherSteps(h, d, again), func(step furtherStep) bool { return slices.Contains(taken, step) })
			require.NotEmpty(t, steps, "%+v\n%+v", d, again)
			t.Logf("%s: %+v", steps[0], d)
			taken = append(taken, steps[0])
			applyTarget(h, again)
			d, again = again, recommender.Decide(p, h)
		}
	})
}

// furtherStep is a reason why one change may be followed by another although nothing has happened. Each allows one more change.
type furtherStep string

// furtherSteps returns why the second decision may change the service again. The history is that after the first decision.
func furtherSteps(h *recommender.History, first, second recommender.Decision) (steps []furtherStep) {
	if reverts(first) || reverts(second) {
		steps = append(steps, "the revert of an override is a step of its own")
	}
	if first.Adjustments[size.CPU].Cause == reason.CPUGivenBack && second.Target.CPUMillis < first.Target.CPUMillis {
		steps = append(steps, "lasting CPU falls only after temporary CPU has gone")
	}
	// Incidents, and usage above the request, are judged by the present size. Back at a size at which it has just thrashed, for example, a
	// service gets more.
	isJudgedAnew := len(h.Incidents)+len(h.NearLimit)+len(h.Settings) > 0 || h.Limits.MemoryBytes > h.Current.MemoryBytes
	getsMore := first.Target.MemoryBytes != first.Current.MemoryBytes && second.Target.MemoryBytes > first.Target.MemoryBytes
	// Some agents set only requests, and scale the limit with them. So a higher limit takes its request up in proportion, and a request that
	// equals its limit first falls only as far as that limit could. The limit then stays without that request.
	isApart := func(r size.Resource) bool {
		before, limit := first.CurrentLimits.Get(r), first.TargetLimits.Get(r)
		return limit > first.Target.Get(r) && (limit > before || before == first.Current.Get(r))
	}
	lowersOnlyRequest := func(r size.Resource) bool {
		return isApart(r) && second.TargetLimits.Get(r) == first.TargetLimits.Get(r) && second.Target.Get(r) < first.Target.Get(r)
	}
	if isJudgedAnew && getsMore {
		steps = append(steps, "memory is judged anew")
	}
	hadMore := slices.ContainsFunc(h.Changes[:len(h.Changes)-1], func(c recommender.Change) bool {
		return capacityIn(c.Size, c.Limits) >= capacityIn(first.Target, first.TargetLimits)
	})
	raisesCapacity := capacityIn(first.Target, first.TargetLimits) > capacityIn(first.Current, first.CurrentLimits)
	if raisesCapacity && hadMore && getsMore {
		steps = append(steps, "a raise that undoes a scale-down moves the caps on raises")
	}
	keepsMoreCPU := first.Target.CPUMillis > first.Current.CPUMillis || isApart(size.CPU)
	if keepsMoreCPU && second.Target.Replicas < first.Target.Replicas {
		steps = append(steps, "replicas are removed only once the others are sure to have the CPU for their load")
	}
	if first.Target.Replicas < first.Current.Replicas && second.Need.CPUMillis > first.Need.CPUMillis {
		steps = append(steps, "the replicas that are left need more CPU")
	}
	lacksData := func(d recommender.Decision) bool { return slices.Contains(reasonCodes(d), reason.MissingData) }
	if first.Target.MemoryBytes < first.Current.MemoryBytes && lacksData(first) && !lacksData(second) {
		steps = append(steps, "usage that was too low to be true fits the smaller size")
	}
	// A size is recorded only when all replicas have it, so a sample just before a raise may be from a replica that had it already.
	wasAboveLimit := slices.ContainsFunc(h.Since(h.Now.Add(-3*slot)), func(s recommender.Slot) bool {
		return first.CurrentLimits.CPUMillis > 0 && s.CPUMillis > 2*first.CurrentLimits.CPUMillis
	})
	if wasAboveLimit && first.TargetLimits.CPUMillis > first.CurrentLimits.CPUMillis && second.Target.CPUMillis > first.Target.CPUMillis {
		steps = append(steps, "a sample that was impossible fits the new limit")
	}
	// An eviction counts only up to the limit, and a limit that keeps its ratio grows with each raise for one.
	wasEvictedAbove := slices.ContainsFunc(h.Incidents, func(t recommender.Incident) bool {
		return t.Kind == recommender.IncidentEviction && t.MemoryBytes > second.Current.MemoryBytes
	})
	if raisesCapacity && wasEvictedAbove && second.Adjustments[size.Memory].Cause == reason.EvictedForMemory {
		steps = append(steps, furtherStep("more of an eviction counts under the limit that goes with "+second.Current.String()))
	}
	if lowersOnlyRequest(size.CPU) || lowersOnlyRequest(size.Memory) {
		steps = append(steps, "the request leaves its limit")
	}
	return steps
}

// applyTarget gives a service its target a second after the decision, and lets a minute pass.
func applyTarget(h *recommender.History, d recommender.Decision) {
	if d.Changes() {
		change := d.Applied()
		change.Time, change.TargetsKnown = h.Now.Add(time.Second), true
		h.Changes, h.Current, h.Limits = append(h.Changes, change), d.Target, d.TargetLimits
	}
	h.Now = h.Now.Add(time.Minute)
}

// requireExists checks that a policy has a size, apart from what the service has already, and from amounts that need no rounding.
func requireExists(t *rapid.T, p *recommender.Policy, current, unrounded, s size.Size) {
	switch {
	case isSamePair(s, current), isSamePair(s, unrounded):
	case len(p.Catalogue) > 0:
		require.Contains(t, p.Catalogue, size.Size{CPUMillis: s.CPUMillis, MemoryBytes: s.MemoryBytes})
	case p.MemoryPerCore > 0:
		require.Zero(t, s.CPUMillis%p.Step.CPUMillis)
		require.Equal(t, s.CPUMillis*p.MemoryPerCore/1000, s.MemoryBytes)
	default:
		for _, r := range size.Resources {
			multiple := s.Get(r)%max(p.Step.Get(r), 1) == 0
			require.True(t, multiple || slices.Contains([]int64{current.Get(r), unrounded.Get(r), p.Max.Get(r)}, s.Get(r)), "%s of %s", r, s)
		}
	}
}

// largest returns the largest size that the policy allows.
func largest(p *recommender.Policy) size.Size {
	all := *p
	all.Rule = fixed(size.Size{CPUMillis: size.MaxCPUMillis, MemoryBytes: size.MaxMemoryBytes, Replicas: size.MaxReplicas})
	return recommender.Decide(&all, &recommender.History{}).Recommended
}

// fixed is a rule that always asks for the same size.
type fixed size.Size

func (f fixed) Need(*recommender.History) recommender.Need {
	need := recommender.Need{Advised: true}
	for _, r := range size.Resources {
		if amount := size.Size(f).Get(r); amount > 0 {
			need.Set(r, amount, "somebody said so")
		}
	}
	return need
}

func TestSoftMaximumTakesNothingThatIsNeeded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		p.Max = size.Size{}
		unbounded := recommender.Decide(p, h)
		p.Max, p.SoftMax = pair(2, 8), [3]bool{size.CPU: true, size.Memory: true}

		d := recommender.Decide(p, h)

		for _, r := range size.Resources {
			require.GreaterOrEqual(t, d.Recommended.Get(r), min(h.Current.Get(r), d.Need.Get(r), unbounded.Recommended.Get(r)), "%s: %+v", r, d)
		}
	})
}

func TestHeldScaleDownTakesNothingAndKeepsTheRescue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		free := recommender.Decide(p, h)
		held := free

		held.HoldScaleDown(p, recommender.Reason{Code: "BRAKE"})

		require.False(t, h.Current.Exceeds(held.Target), "%+v", held)
		for _, r := range []size.Resource{size.CPU, size.Memory} {
			if h.Limits.Get(r) > 0 {
				require.GreaterOrEqual(t, held.TargetLimits.Get(r), max(h.Limits.Get(r), held.Target.Get(r)), "%+v", held)
			}
		}
		if free.IsRescue() {
			require.GreaterOrEqual(t, held.Target.MemoryBytes, free.Target.MemoryBytes)
			require.GreaterOrEqual(t, held.TargetLimits.MemoryBytes, free.TargetLimits.MemoryBytes)
		}
	})
}
