package recommender

import (
	"cmp"
	"fmt"
	"math"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// Much of what an autoscaled service wastes is in the autoscaler's own settings, which only its owner may change. Each piece of advice is
// replayed on top of those before it, so their worths add up.

const (
	// adviceAfter is how much usage is needed. An owner's edit is not taken back when the first peak comes, as a resize is.
	adviceAfter = 3 * day

	fewestAdvised = 3 // replicas, so that the loss of one leaves two

	// Advice has to be worth an edit: it frees this share of the pods' requests, and as much as this CPU costs.
	leastFreedOfPods = 0.08
	leastFreedMillis = 100

	// valueHeadroom is how far a request ends up above an averageValue, as a factor: the autoscaler's tolerance, and room for peaks.
	valueHeadroom = 1.2
)

// adviceMargins allow more shortages than a resize may cause, as the owner is told about them.
var adviceMargins = margins{shareOfMaximum: wideMargins.shareOfMaximum, growth: wideMargins.growth, shortShare: 0.04}

// advisedPercents are the targets that may be advised, the boldest first.
var advisedPercents = []int64{70, 60, 50}

// adviser finds the advice for one autoscaler.
type adviser struct {
	*facts
	*replay

	room    room
	present trial // with the advice so far
	advice  []OwnerAdvice
}

// autoscalerAdvice returns what the owner could change about an autoscaler that scales on CPU.
func (f *facts) autoscalerAdvice(d *Decision) []OwnerAdvice {
	a := &f.history.Autoscaler
	if !f.mayAdviseAutoscaler(d) {
		return nil
	}
	p := f.replay()
	if p == nil || len(p.rises) < int(adviceAfter/SlotLength) {
		return nil
	}
	// The memory that the recommendation frees must not count twice.
	sized := *p
	sized.podMemory += float64(cmp.Or(d.Provisional.MemoryBytes, d.Recommended.MemoryBytes) - f.expectedMemory())
	owners := f.ownersTrial(&sized)
	ad := adviser{facts: f, replay: &sized, room: owners.roomFor(adviceMargins, owners.shortSlots(len(p.rises))), present: sized.try(a, d.expectedCPU())}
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
		return false
	case d.Modes.CPU == ModeOff, f.policy.ForSidecar, !f.ruleSizes(size.CPU), h.Current.CPUMillis == 0:
		return false
	case h.Pods.Stateful, h.isAtMaximum():
		return false // Its replicas may hold data, or it needs more and not less.
	case a.ByCPU:
		return h.whyNoReplay(size.CPU) == ""
	default:
		return a.CPU != AutoscalerTargets{}
	}
}

// best returns the trial that Tidemark would choose under a changed autoscaler.
func (ad *adviser) best(changed *Autoscaler) (trial, bool) {
	least := min(ad.lastingRule.Size.CPUMillis, int64(ad.present.request))
	if !changed.CPU.hasPercent() {
		value := threshold(changed.CPU, 0, 0, ad.ownShare) * ad.ownShare
		least = max(least, int64(valueHeadroom*value))
	}
	best, found := ad.cheapest(changed, &ad.room, least, int64(ad.room.before.request), ad.policy)
	wouldFollowLoad := !changed.CPU.hasPercent() && ad.followsUnderAverageValue()
	isTooSmallAStep := best.request < ad.present.request && best.request > (1-ad.policy.MinChange.Down)*ad.present.request
	if found && isTooSmallAStep && !wouldFollowLoad {
		best = ad.try(changed, int64(ad.present.request))
	}
	return best, found
}

// offer adds a piece of advice if the changed autoscaler frees enough, and reports whether it does.
func (ad *adviser) offer(changed *Autoscaler, advice OwnerAdvice, change string, price func(then *trial) string) bool {
	then, found := ad.best(changed)
	if !found {
		return false
	}
	before, after := ad.present.meanRequests(), then.meanRequests()
	if before.cost()-after.cost() < max(leastFreedMillis, leastFreedOfPods*before.cost()) {
		return false
	}
	advice.FreedCPUMillis, advice.FreedMemoryBytes = int64(before.cpu-after.cpu), int64(before.memory-after.memory)
	change += " in its HPA"
	if then.request != ad.present.request {
		change += ", and then a request of " + Amount(size.CPU, int64(then.request)) + ","
	}
	advice.Sentence = fmt.Sprintf("%s would free %s on average, but %s.", change, describeFreed(&advice), price(&then))
	ad.present, ad.advice = then, append(ad.advice, advice)
	return true
}

// describePeaks says how much room for a sudden rise of the load the owner gives up.
func (ad *adviser) describePeaks(then *trial) string {
	return fmt.Sprintf("it leaves less room for a sudden rise: the busiest replica would have used %.0f %% of its request instead of %.0f %%",
		100*then.worstPeak(), 100*ad.present.worstPeak())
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

// onlyCPUTarget returns a copy of the autoscaler and its target for CPU. That is nil if it has several, as an edit of one may do nothing.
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

// adviseTarget advises a higher utilization, and reports whether it has.
func (ad *adviser) adviseTarget() bool {
	for _, percent := range advisedPercents {
		changed, target := ad.onlyCPUTarget()
		if target == nil || !changed.CPU.hasPercent() || *target >= percent {
			return false
		}
		advice := OwnerAdvice{Kind: AdviceTarget, Setting: "averageUtilization", Present: *target, Advised: percent}
		change := fmt.Sprintf("A CPU target of %d %% instead of %d %%", percent, *target)
		*target = percent
		if ad.offer(changed, advice, change, ad.describePeaks) {
			return true
		}
	}
	return false
}

// adviseValue advises an averageValue at which the autoscaler adds replicas just as it does now. The request is then free to fit the
// peaks of one replica.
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
	ad.offer(changed, advice, change, ad.describePeaks)
}

// roundValue rounds millicores up to two digits, so that the advice does not drift with a sidecar's request.
func roundValue(millis float64) int64 {
	step := math.Max(10, math.Pow(10, math.Floor(math.Log10(millis))-1))
	return int64(math.Ceil(millis/step) * step)
}

// adviseMinimum advises fewer replicas for the quiet hours.
func (ad *adviser) adviseMinimum() {
	changed := new(*ad.present.Autoscaler)
	present, advised := changed.MinReplicas, max(fewestAdvised, changed.NeededReplicas)
	if changed.NeededReplicas == 0 || advised >= present {
		return
	}
	changed.MinReplicas = advised
	ad.offer(changed, OwnerAdvice{Kind: AdviceMinimum, Setting: "minReplicas", Present: present, Advised: advised},
		fmt.Sprintf("A minimum of %d replicas instead of %d", advised, present),
		func(*trial) string {
			return fmt.Sprintf("in quiet hours the loss of one would take %.0f %% of its capacity instead of %.0f %%", 100/float64(advised), 100/float64(present))
		})
}
