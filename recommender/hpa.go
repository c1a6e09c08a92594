package recommender

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file sizes services that have an autoscaler, such as a HorizontalPodAutoscaler (HPA). An HPA that aims at 50 % CPU utilization
// compares the usage with the request. If Tidemark halves the request, the utilization doubles, and the HPA doubles the replicas.
//
// So such a request is not chosen from the usage alone, but by a replay, which computes what the autoscaler would have done with the
// recorded usage and another request. hpa_replay.go does that for CPU, and hpa_workingset.go for memory. Here, "target" means the value
// that the autoscaler aims at.
//
// A decision calls this file at four points:
//  1. autoscaledSize returns floors, which are amounts that the service should at least have. Under a utilization target, the floor comes
//     from the replay (floorForUtilization). Under an averageValue target, it keeps the request above that value (aboveAverageValue).
//  2. atAutoscalersMaximum tells people if the autoscaler has no replica left to add.
//  3. The function autoscaler is a guardrail, a last check of the recommended change. It holds back a change that would work against the
//     autoscaler, such as more CPU for a load that more replicas should take (suitsAutoscaler).
//  4. capToAutoscaler lowers what the policy's rule asks for, so that such a raise is not even recommended.
//
// Lasting CPU is the CPU without the temporary part that was added for a surge of load. A slot is ten minutes of usage.

// Autoscaler is what sets the replicas of a service, such as a HorizontalPodAutoscaler. The zero value means that there is none.
type Autoscaler struct {
	Name            string
	ByCPU, ByMemory bool // it scales on the utilization of that request; true even if the target is unknown
	Follows         bool // it sets the replicas that Tidemark asks for
	// Gone says that it was deleted a short time ago, as KEDA does to pause scaling. It sets no replicas, but the requests are still chosen
	// to suit it, in case it returns.
	Gone bool

	CPU, Memory AutoscalerTargets // the targets whose metric includes this container
	// HasOtherMetrics says that it also scales by something that the usage does not show, such as the length of a queue.
	HasOtherMetrics bool
	// TolerancePercent is how far a metric may be above its target before replicas are added, if that is more than the usual 10 %.
	TolerancePercent int64

	MinReplicas, MaxReplicas int64 // 0 if they are unknown
	// NeededReplicas is the fewest replicas that the service's disruption budgets and zones allow. It is 0 if that is unknown.
	NeededReplicas int64
}

// AutoscalerTargets are the targets of an autoscaler for one resource. A target that the autoscaler does not have is 0.
type AutoscalerTargets struct {
	Percent, Value       int64 // averageUtilization and averageValue, for all containers of a pod together
	OwnPercent, OwnValue int64 // the same for this container alone, as in a ContainerResource metric
}

// countsPod reports whether there is a target for the sum of the pod's containers.
func (t AutoscalerTargets) countsPod() bool { return t.Percent > 0 || t.Value > 0 }

func (t AutoscalerTargets) hasPercent() bool { return t.Percent > 0 || t.OwnPercent > 0 }

// lowestPercent returns the lower of the utilization targets, which is the first to add replicas, or 0 if there is none.
func (t AutoscalerTargets) lowestPercent() int64 {
	return min(cmp.Or(t.Percent, t.OwnPercent), cmp.Or(t.OwnPercent, t.Percent))
}

// DependsOnSize reports whether the autoscaler has a target for CPU or memory, which the requests have to suit.
func (a *Autoscaler) DependsOnSize() bool {
	return a.ByCPU || a.ByMemory || a.CPU != AutoscalerTargets{} || a.Memory != AutoscalerTargets{}
}

// Scales reports whether there is an autoscaler that can add replicas.
func (a *Autoscaler) Scales() bool {
	isFixed := a.MinReplicas > 0 && a.MinReplicas == a.MaxReplicas
	return *a != Autoscaler{} && !isFixed
}

func (a *Autoscaler) setsReplicas() bool { return *a != Autoscaler{} && !a.Gone }

// scalesBy reports whether the replicas depend on the request of a resource.
func (a *Autoscaler) scalesBy(r size.Resource) bool {
	// The array is indexed by resource: CPU, memory, replicas.
	return a.Scales() && [...]bool{a.ByCPU, a.ByMemory, false}[r]
}

func (a *Autoscaler) targets(r size.Resource) AutoscalerTargets {
	return [...]AutoscalerTargets{a.CPU, a.Memory, {}}[r]
}

// upperTolerance returns the ratio of a metric to its target up to which no replica is added.
func (a *Autoscaler) upperTolerance() float64 {
	return 1 + max(tolerance, float64(a.TolerancePercent)/100)
}

// tolerance is the share by which the HPA controller lets a metric differ from its target, by default.
const tolerance = 0.1

// isAtMaximum reports whether an autoscaler can add no replica now.
func (h *History) isAtMaximum() bool {
	return h.Autoscaler.MaxReplicas > 0 && h.Current.Replicas >= h.Autoscaler.MaxReplicas
}

// countedContainers returns the pod's other containers whose usage of a resource the autoscaler adds to that of this container.
func (h *History) countedContainers(r size.Resource) []*History {
	if !h.Autoscaler.targets(r).countsPod() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(h.Containers), func(other *History) bool { return !other.Autoscaler.targets(r).countsPod() })
}

// lastingRequest returns the request of a container without temporary CPU.
func (h *History) lastingRequest(r size.Resource) int64 {
	if changes := h.lastingChanges(); r == size.CPU && len(changes) > 0 {
		return changes[len(changes)-1].Size.CPUMillis
	}
	return h.Current.Get(r)
}

// autoscaledSize returns the floors of a service with an autoscaler. One keeps the replicas as the autoscaler has set them. The others keep
// each request that the autoscaler depends on at an amount with which it can do its job.
func autoscaledSize(f *facts) (floors []Floor) {
	a := &f.history.Autoscaler
	if why := a.replicasHold(); why.Code != "" && f.ruleSizes(size.Replicas) {
		floors = append(floors, f.holdLasting(size.Replicas, why, time.Time{}))
	}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if !a.Scales() || !f.ruleSizes(r) {
			continue
		}
		floors = append(floors, f.aboveAverageValue(r))
		if a.scalesBy(r) {
			floors = append(floors, f.floorForUtilization(r))
		}
	}
	return floors
}

// floorForUtilization returns the floor for a request whose utilization decides the replicas. If no replay is possible, the floor keeps the
// request as it is.
func (f *facts) floorForUtilization(r size.Resource) Floor {
	h := f.history
	if lacking := h.whyNoReplay(r); lacking != "" {
		message := fmt.Sprintf("the autoscaler %.80q scales on its %s utilization, and %s", h.Autoscaler.Name, r, lacking)
		floor := f.holdLasting(r, Reason{reason.Autoscaled, message}, time.Time{})
		floor.brief = fmt.Sprintf("its HPA scales on %s utilization, and %s", r, lacking)
		return floor
	}
	find := f.replayedCPU
	if r == size.Memory {
		find = f.aboveWorkingSet
	}
	floor := find()
	if h.Autoscaler.Gone {
		const gone = "; that autoscaler has been deleted, but counts for 8 more days, in case it returns"
		floor.Cause.Message, floor.brief = floor.Cause.Message+gone, floor.brief+gone
	}
	return floor
}

// whyNoReplay says what is missing for a replay of the autoscaler with another request. It returns "" if nothing is.
func (h *History) whyNoReplay(r size.Resource) string {
	a := &h.Autoscaler
	if !a.targets(r).hasPercent() || a.MinReplicas == 0 || a.MaxReplicas < a.MinReplicas {
		return "its target or its bounds are unknown"
	}
	for _, container := range append(h.countedContainers(r), h) {
		if container.Current.Get(r) == 0 {
			return "a container has no request, so that cannot work"
		}
		if container.lastSlot(h.Now.Add(-Window), func(s *Slot) bool { return s.replicas(r) > 0 }) == nil {
			return "the usage of a container is unknown"
		}
	}
	return ""
}

// aboveAverageValue returns a floor that keeps a request above the usage at which an averageValue target adds a replica. With a lower
// request, a replica would be throttled, killed or evicted before the autoscaler reacts. The floor never raises the request.
func (f *facts) aboveAverageValue(r size.Resource) Floor {
	h, targets := f.history, f.history.Autoscaler.targets(r)
	value := targets.OwnValue
	// A target for the whole pod is left to the main container, and the lower of the two targets is reached first.
	if targets.Value > 0 && !f.policy.ForSidecar {
		value = min(cmp.Or(value, targets.Value), targets.Value)
	}
	if value == 0 {
		return Floor{}
	}
	message := "its HPA adds replicas only above " + Amount(r, value) + " for each"
	return Floor{
		Resource: r, Amount: min(times(h.Autoscaler.upperTolerance(), value), f.lastingSize().Get(r)),
		Cause: Reason{reason.Autoscaled, message}, brief: message,
	}
}

// replicasHold returns the reason why Tidemark leaves the replicas to the autoscaler, or the zero value if it does not.
func (a *Autoscaler) replicasHold() Reason {
	if !a.setsReplicas() || a.Follows {
		return Reason{}
	}
	return Reason{reason.Autoscaled, fmt.Sprintf("the autoscaler %.80q sets the replicas, until it is removed", a.Name)}
}

// autoscaler is the guardrail that leaves the replicas to an autoscaler. It also holds a change of a request to which the autoscaler would
// react with other replicas, unless suitsAutoscaler allows that change.
func autoscaler(d *draft, r size.Resource) Reason {
	a := &d.history.Autoscaler
	if r == size.Replicas {
		return a.replicasHold()
	}
	if !a.scalesBy(r) || d.suitsAutoscaler(r) {
		return Reason{}
	}
	return Reason{reason.Autoscaled, fmt.Sprintf("the autoscaler %.80q scales on %s utilization, and answers a change of the load with replicas", a.Name, r)}
}

// mayAddReplicaForCPU reports whether an autoscaler would answer a higher CPU utilization with another replica.
func (h *History) mayAddReplicaForCPU() bool {
	return h.Autoscaler.scalesBy(size.CPU) && !h.isAtMaximum() && !h.Autoscaler.Gone
}

// isHiddenInPodSum reports whether the container is a sidecar whose CPU the autoscaler sees only in the sum of the pod.
func (f *facts) isHiddenInPodSum() bool {
	return f.policy.ForSidecar && f.history.Autoscaler.CPU.OwnPercent == 0
}

// capToAutoscaler keeps the rule from asking for more CPU than the owner gave a service whose replicas follow the CPU utilization. Under a
// target of 80 %, the peaks of a replica reach its request whatever that is. A raise would only lead to fewer replicas with higher peaks.
func capToAutoscaler(d *draft) {
	if !d.history.mayAddReplicaForCPU() || d.isHiddenInPodSum() || d.ruleNeed.Advised {
		return
	}
	if most := max(d.lastingCPU.RequestMillis, d.ownersCPU().RequestMillis); 0 < most && most < d.Need.CPUMillis {
		d.setNeed(size.CPU, most, "its HPA answers more load with replicas, so usage asks for no more than "+Amount(size.CPU, most))
	}
}

// suitsAutoscaler reports whether the recommended change of a request leaves the autoscaler able to do its job.
func (d *draft) suitsAutoscaler(r size.Resource) bool {
	h, recommended := d.history, d.Recommended.Get(r)
	if recommended <= d.Current.Get(r) {
		// The change is harmless if only the limit moves, or temporary CPU is given back. If the lasting request falls, it must stay at or
		// above the autoscaler's floor. A maximum of the policy can take it below that floor.
		floor := d.highestFloor(r, func(f *Floor) bool { return f.Cause.Code == reason.Autoscaled })
		return recommended >= d.lastingSize().Get(r) || floor == nil || recommended >= floor.Amount
	}
	// The rest is about raises. More replicas do not cure a lack of memory.
	if r == size.Memory || !h.mayAddReplicaForCPU() {
		return true
	}
	if !d.Adjustments[r].Temporary && (d.isHiddenInPodSum() || recommended <= d.ownersCPU().RequestMillis) {
		return true // The autoscaler does not see the shortage, or the raise only restores CPU that the owner had given the service.
	}
	// Higher usage is the autoscaler's job. If the request rose too, there would be fewer replicas, each would use more, and the request
	// would rise again. So a raise passes only for a floor that is not urgent, and only in three cases:
	//   - The replay asks for it.
	//   - A person asks for it, with a pin (a chosen size) or a minimum.
	//   - The replicas are at their minimum. This covers short bursts that are throttled at a low usage, which the autoscaler does not see.
	return d.highestFloor(r, func(f *Floor) bool {
		if f.Urgent || !d.asksForMore(f) {
			return false
		}
		return f.Cause.Code == reason.Autoscaled || reason.IsOverride(f.Cause.Code) || h.Current.Replicas <= h.Autoscaler.MinReplicas
	}) != nil
}

// withRaiseThatSuitsAutoscaler takes a target whose CPU is held for the autoscaler, and adds the part of the raise that is allowed: lasting
// CPU up to the owner's request. Otherwise a service that is due for such a raise would lose it by needing even more.
func (d *draft) withRaiseThatSuitsAutoscaler(target size.Size) size.Size {
	need := d.Need
	need.CPUMillis = d.lastingRuleNeed.Size.CPUMillis
	if floor := d.highestFloor(size.CPU, func(f *Floor) bool { return !f.Temporary }); floor != nil {
		need.CPUMillis = max(need.CPUMillis, floor.request)
	}
	if !d.raises(size.CPU) || need.CPUMillis <= d.Current.CPUMillis {
		return target
	}
	allowed := d.policy.bounds()
	allowed.high.CPUMillis = min(d.Recommended.CPUMillis, d.ownersCPU().RequestMillis)
	if d.policy.coupled() {
		allowed.low = larger(allowed.low, d.Current) // The pair may take nothing away.
	}
	part := d.policy.fit(need, d.Current, allowed)
	if part.CPUMillis <= d.Current.CPUMillis || !allowed.contains(size.CPU, part.CPUMillis) {
		return target
	}
	for _, r := range d.policy.movingWith(size.CPU) {
		target.Set(r, part.Get(r))
	}
	return target
}

// atMaximumGrace is how long a service has to be at its autoscaler's maximum before it needs a person's attention.
const atMaximumGrace = 30 * time.Minute

// atAutoscalersMaximum adds the reason AT_MAX_REPLICAS if the autoscaler has had no replica left to add for atMaximumGrace. The message
// names the metric that asks for more.
func atAutoscalersMaximum(d *draft) {
	h, a := d.history, &d.history.Autoscaler
	decidesReplicas := a.Scales() && !a.Gone && !a.Follows
	if !decidesReplicas || d.policy.ForSidecar || !h.isAtMaximum() {
		return
	}
	since := h.replicasSince()
	if due := since.Add(atMaximumGrace); h.Now.Before(due) {
		d.expireAt(due)
		return
	}
	if why := h.explainMaximum(); why != "" {
		message := fmt.Sprintf("its HPA has been at its maximum of %d replicas since %s, %s", a.MaxReplicas, Date(since), why)
		d.limited = append(d.limited, Reason{reason.AtMaxReplicas, message})
	}
}

// explainMaximum returns the end of a sentence that says which metric keeps the replicas at the maximum, and what helps. It returns "" if
// no metric does any more, which means that the autoscaler is about to remove replicas.
func (h *History) explainMaximum() string {
	const more = ": raise maxReplicas if the load is real"
	for _, r := range []size.Resource{size.Memory, size.CPU} {
		if percent, target := h.utilization(r); target > 0 && float64(percent) >= holdingRatio(h.Current.Replicas)*float64(target) {
			remedy := more
			if r == size.Memory {
				remedy = ": more replicas rarely lower that, so raise the request or scale on CPU"
			}
			return fmt.Sprintf("as it uses %d %% of its %s request and the target is %d %%%s", percent, r, target, remedy)
		}
	}
	a := &h.Autoscaler
	hasValue := a.CPU.Value+a.CPU.OwnValue+a.Memory.Value+a.Memory.OwnValue > 0
	switch {
	case a.HasOtherMetrics:
		return "for a metric other than the utilization of CPU and memory" + more
	case hasValue, !a.CPU.hasPercent() && !a.Memory.hasPercent():
		return "and cannot answer more load" + more
	default:
		return ""
	}
}

// holdingRatio returns the ratio of a metric to its target above which an autoscaler with so many replicas removes none. To remove one, the
// metric must be below the tolerance, and low enough for one replica fewer: below 0.75 of the target with 4 replicas.
func holdingRatio(replicas int64) float64 {
	return min(1-tolerance, float64(replicas-1)/float64(replicas))
}

// utilization returns the latest usage of a resource in percent of the requests, and the target for that. Of the targets for the pod
// and for the container, it takes the one that asks for more replicas. Both are 0 if there is none.
func (h *History) utilization(r size.Resource) (percent, target int64) {
	targets := h.Autoscaler.targets(r)
	used, requested := h.latestUsage(r), h.Current.Get(r)
	if requested == 0 {
		return 0, 0
	}
	if targets.OwnPercent > 0 {
		percent, target = 100*used/requested, targets.OwnPercent
	}
	for _, other := range h.countedContainers(r) {
		used, requested = used+other.latestUsage(r), requested+other.Current.Get(r)
	}
	// This compares ofPod/targets.Percent with percent/target, without dividing.
	if ofPod := 100 * used / requested; targets.Percent > 0 && ofPod*target >= percent*targets.Percent {
		return ofPod, targets.Percent
	}
	return percent, target
}

// latestUsage returns what a replica has used in the newest slot of the last half hour, as an autoscaler counts it.
func (h *History) latestUsage(r size.Resource) int64 {
	switch slot := h.lastSlot(h.Now.Add(-3*SlotLength), func(s *Slot) bool { return s.replicas(r) > 0 }); {
	case slot == nil:
		return 0
	case r == size.CPU:
		millis, replicas := slot.cpuLoad(h.mostReplicasIn(slot))
		return millis / replicas
	default:
		return slot.workingSet()
	}
}

// replicasSince returns since when the service has had its present number of replicas, as far as is known.
func (h *History) replicasSince() time.Time {
	since := h.Now
	for i := len(h.Changes) - 1; i >= 0 && h.Changes[i].Size.Replicas == h.Current.Replicas; i-- {
		since = h.Changes[i].Time
	}
	return since
}
