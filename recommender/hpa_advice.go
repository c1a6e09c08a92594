package recommender

import (
	"cmp"
	"fmt"
	"math"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Much of what an autoscaled service wastes comes from the autoscaler's own settings, such as a CPU target of 30 % or a minimum of 20
// replicas. Only the service's owner may change those, so this file turns them into advice.
//
// autoscalerAdvice considers three edits, in this order:
//  1. adviseTarget tries a higher utilization target: 70 %, then 60 %, then 50 %.
//  2. adviseValue tries an averageValue in place of the percentage, but only if no higher target was advised.
//  3. adviseMinimum tries a lower minReplicas.
//
// Each edit is judged by trials. A trial replays the recorded load, in slots of ten minutes, under the edited autoscaler and one CPU
// request (hpa_replay.go). bestTrial picks the cheapest request that is safe, and addIfWorthwhile gives the advice if it frees enough. The
// next edit is tried on top of that advice, so the amounts that they free can be added up.
//
// A request is safe if it stays far enough from the point at which the autoscaler can no longer serve the load. Margins say how far, and
// bounds are those margins as numbers for one service.

const (
	// adviceAfter is how much usage history advice needs. Tidemark takes a resize back when the first peak comes, but it cannot take back
	// an owner's edit.
	adviceAfter = 3 * day

	fewestAdvised = 3 // replicas, so that the loss of one leaves two

	// Advice has to be worth an edit. It must free at least this share of the cost of the pods' requests, and at least the cost of so many
	// millicores.
	leastFreedOfPods = 0.08
	leastFreedMillis = 100

	// valueHeadroom is the factor by which a request stays above an averageValue. It covers the autoscaler's tolerance, and peaks.
	valueHeadroom = 1.2
)

// adviceMargins allow more slots with a CPU shortage than the margins for a resize do, because the advice warns the owner of them.
var adviceMargins = margins{shareOfMaximum: wideMargins.shareOfMaximum, growth: wideMargins.growth, shortShare: 0.04}

// advisedPercents are the targets that may be advised, the highest first.
var advisedPercents = []int64{70, 60, 50}

// adviser finds the advice for one autoscaler.
type adviser struct {
	*facts
	*replay

	bounds  requestBounds // what the request under an edited autoscaler has to keep to
	present trial         // the autoscaler and the request after the advice so far
	advice  []OwnerAdvice
}

// autoscalerAdvice returns what the owner could change about an autoscaler that scales on CPU.
func (f *facts) autoscalerAdvice(d *Decision) []OwnerAdvice {
	a := &f.history.Autoscaler
	if !f.mayAdviseAutoscaler(d) {
		return nil
	}
	recorded := f.replay()
	if recorded == nil || len(recorded.slotPeaks) < int(adviceAfter/SlotLength) {
		return nil
	}
	// The replay assumes that the recommended memory has been applied. Otherwise the memory that the recommendation frees would count as
	// freed by the advice too. Provisional, if it is set, estimates the recommendation after the waits for more data are over.
	sized := *recorded
	sized.podMemory += float64(cmp.Or(d.Provisional.MemoryBytes, d.Recommended.MemoryBytes) - f.expectedMemory())
	// The bounds allow whatever the request that the owner chose would already have caused.
	ownersTrial := f.ownersTrial(&sized)
	bounds := ownersTrial.boundsFor(adviceMargins, ownersTrial.shortSlots(len(recorded.slotPeaks)))
	ad := adviser{facts: f, replay: &sized, bounds: bounds, present: sized.try(a, d.expectedCPU())}
	if !ad.adviseTarget() {
		ad.adviseValue()
	}
	ad.adviseMinimum()
	return ad.advice
}

func (f *facts) mayAdviseAutoscaler(d *Decision) bool {
	h, a := f.history, &f.history.Autoscaler
	switch {
	case !a.Scales(), a.Gone, a.Follows, a.MinReplicas == 0, a.MaxReplicas < a.MinReplicas:
		return false // No autoscaler with known bounds decides the replicas.
	case d.Modes.CPU == ModeOff, f.policy.ForSidecar, !f.ruleSizes(size.CPU), h.Current.CPUMillis == 0:
		return false // Tidemark does not size the CPU request that the advice would be about.
	case h.Pods.Stateful, h.isAtMaximum():
		return false // The replicas may hold data, or the service needs more replicas and not fewer.
	case a.ByCPU:
		return h.whyNoReplay(size.CPU) == ""
	default:
		return a.CPU != AutoscalerTargets{}
	}
}

// bestTrial returns the trial with the request that Tidemark would choose under a changed autoscaler, and whether any request is within the
// bounds. If the best request is too close to the present one for the policy to resize, the trial keeps the present one.
func (ad *adviser) bestTrial(changed *Autoscaler) (trial, bool) {
	// Try no request below what the usage calls for, unless the present one is lower already. A request that is resized in place to follow
	// the load is not sized by the peaks of days, and has no smallest change.
	least := min(ad.lastingRuleNeed.Size.CPUMillis, int64(ad.present.request))
	wouldFollowLoad := !changed.CPU.hasPercent() && ad.followsUnderAverageValue()
	if wouldFollowLoad {
		least = 0
	}
	if !changed.CPU.hasPercent() {
		// Under an averageValue target, the request must stay above this container's share of that value. Requests do not affect such a
		// threshold, hence the zeros.
		value := threshold(changed.CPU, 0, 0, ad.ownShare) * ad.ownShare
		least = max(least, int64(valueHeadroom*value))
	}
	best, found := ad.cheapest(changed, &ad.bounds, least, int64(ad.bounds.owners.request), ad.policy)
	isTooSmallAStep := best.request < ad.present.request && best.request > (1-ad.minChange(size.CPU).Down)*ad.present.request
	if found && isTooSmallAStep && !wouldFollowLoad {
		best = ad.try(changed, int64(ad.present.request))
	}
	return best, found
}

// addIfWorthwhile adds a piece of advice if the changed autoscaler frees enough, and reports whether it has. The sentence of the advice
// begins with change, which describes the edit, and ends with the drawback that describeDrawback returns.
func (ad *adviser) addIfWorthwhile(changed *Autoscaler, advice OwnerAdvice, change string, describeDrawback func(*trial) string) bool {
	edited, found := ad.bestTrial(changed)
	if !found {
		return false
	}
	before, after := ad.present.meanRequests(), edited.meanRequests()
	if before.cost()-after.cost() < max(leastFreedMillis, leastFreedOfPods*before.cost()) {
		return false
	}
	advice.FreedCPUMillis, advice.FreedMemoryBytes = int64(before.cpu-after.cpu), int64(before.memory-after.memory)
	change += " in its HPA"
	if edited.request != ad.present.request {
		change += ", and then a request of " + Amount(size.CPU, int64(edited.request)) + ","
	}
	advice.Sentence = fmt.Sprintf("%s would free %s on average, but %s.", change, describeFreed(&advice), describeDrawback(&edited))
	ad.present, ad.advice = edited, append(ad.advice, advice)
	return true
}

// describePeaks says how much of the margin for a sudden rise of the load the owner would give up with an edit.
func (ad *adviser) describePeaks(edited *trial) string {
	return fmt.Sprintf("it leaves less room for a sudden rise: the busiest replica would have used %.0f %% of its request instead of %.0f %%",
		100*edited.worstPeak(), 100*ad.present.worstPeak())
}

func describeFreed(a *OwnerAdvice) string {
	cpu, memory := Cores(a.FreedCPUMillis), GiB(a.FreedMemoryBytes)
	switch {
	case a.FreedMemoryBytes <= 0:
		return cpu
	case a.FreedCPUMillis <= 0:
		return memory
	default:
		return cpu + " and " + memory
	}
}

// onlyCPUTarget returns a copy of the autoscaler, and a pointer to the CPU target in that copy. The pointer is nil unless there is exactly
// one CPU target, because editing one of several may have no effect.
func (ad *adviser) onlyCPUTarget() (*Autoscaler, *int64) {
	changed := new(*ad.present.Autoscaler)
	var only *int64
	for _, target := range []*int64{&changed.CPU.Percent, &changed.CPU.Value, &changed.CPU.OwnPercent, &changed.CPU.OwnValue} {
		if *target > 0 && only != nil {
			return changed, nil
		}
		if *target > 0 {
			only = target
		}
	}
	return changed, only
}

// adviseTarget advises a higher utilization target if that is worthwhile, and reports whether it has.
func (ad *adviser) adviseTarget() bool {
	for _, percent := range advisedPercents {
		changed, target := ad.onlyCPUTarget()
		if target == nil || !changed.CPU.hasPercent() || *target >= percent {
			return false
		}
		advice := OwnerAdvice{Kind: AdviceTarget, Setting: "averageUtilization", Present: *target, Advised: percent}
		change := fmt.Sprintf("A CPU target of %d %% instead of %d %%", percent, *target)
		*target = percent
		if ad.addIfWorthwhile(changed, advice, change, ad.describePeaks) {
			return true
		}
	}
	return false
}

// adviseValue advises replacing the utilization target by an averageValue that adds replicas at the same usage. The replicas then no longer
// depend on the request, so the request can be lowered to fit the peaks of one replica.
func (ad *adviser) adviseValue() {
	changed, target := ad.onlyCPUTarget()
	if target == nil || !changed.CPU.hasPercent() {
		return
	}
	percent, value := *target, roundValue(ad.present.threshold)
	advice := OwnerAdvice{Kind: AdviceValue, Setting: "averageValue", Present: percent, Advised: value}
	changed.ByCPU, changed.CPU = false, AutoscalerTargets{Value: value}
	if ad.present.CPU.OwnPercent > 0 {
		changed.CPU = AutoscalerTargets{OwnValue: value}
	}
	change := fmt.Sprintf("An averageValue of %s instead of %d %% of the CPU request", size.FormatCPU(value), percent)
	ad.addIfWorthwhile(changed, advice, change, ad.describePeaks)
}

// roundValue rounds millicores up to two significant digits, so that the advice does not drift with a sidecar's request.
func roundValue(millis float64) int64 {
	step := math.Max(10, math.Pow(10, math.Floor(math.Log10(millis))-1))
	return int64(math.Ceil(millis/step) * step)
}

// adviseMinimum advises fewer replicas for the quiet hours.
func (ad *adviser) adviseMinimum() {
	changed := new(*ad.present.Autoscaler)
	present, advised := changed.MinReplicas, max(fewestAdvised, changed.NeededReplicas)
	// NeededReplicas is the fewest that the disruption budgets and zones allow. If that is unknown, no lower minimum is safe to advise.
	if changed.NeededReplicas == 0 || advised >= present {
		return
	}
	changed.MinReplicas = advised
	ad.addIfWorthwhile(changed, OwnerAdvice{Kind: AdviceMinimum, Setting: "minReplicas", Present: present, Advised: advised},
		fmt.Sprintf("A minimum of %d replicas instead of %d", advised, present),
		func(*trial) string {
			return fmt.Sprintf("in quiet hours the loss of one would take %.0f %% of its capacity instead of %.0f %%", 100/float64(advised), 100/float64(present))
		})
}
