package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The sizes that the recommender computes are requests. But OOM kills and throttling happen at the capacity: the limit if one is known, and
// otherwise the request. So many floors (the least that a service should have for one cause) ask for a capacity. This file turns a capacity
// into a request and a limit, and decides what happens to a limit when its request changes.
//
// What happens to a limit depends on which of these cases applies. In the examples, the memory request is scaled down from 2Gi to 1Gi.
//   - There is no limit (History.unlimited), and none is added.
//   - The limit is sized apart from its request (keepsLimit). That is the default for a limit above the request: a limit of 4Gi stays. It
//     rises if a floor needs more, as after an OOM kill, or if the request reaches it (keptLimit).
//   - The limit moves with its request (limitFalls). With the policy's setting LimitsRatio, 4Gi becomes 2Gi. In a Guaranteed pod, 2Gi
//     becomes 1Gi. A limit that is unknown is assumed to move too.
//   - The limit equals its request, but the pod is not Guaranteed. The limit rises with the request, but usually stays in a scale-down,
//     here at 2Gi. So limitFalls is false. But memoryLimitMayFall and cpuLimitMayFall are true, for the reason given at keepsLimit.
//
// limitsFor computes the new limits from these cases.
//
// A service is one container of a workload. The type facts holds its policy and its history, and a draft is the decision that is being
// computed from them. Temporary CPU is added for a surge of load and taken back afterwards, and lasting CPU is the rest. A pin is a size
// that a person has chosen. A guardrail is a check that holds a change back, such as a cool-down. History.limitProtects says that the
// memory request follows recent usage, while a higher limit covers the rare peaks.

func (c *Change) capacity(r size.Resource) int64 { return cmp.Or(c.Limits.Get(r), c.Size.Get(r)) }

// cpuLimit returns the CPU limit, which is 0 if there is none. If limits are unknown, the request stands in for it.
func (c *Change) cpuLimit() int64 {
	if c.Limits.Known {
		return c.Limits.CPUMillis
	}
	return c.Size.CPUMillis
}

// keepsLimit reports whether the limit of a resource is sized apart from its request. A floor that the limit satisfies then does not keep
// the request up.
//
// As a rule, it is false for a limit that equals its request, even if the recommendation is going to leave that limit as it is. Some agents
// (the components that apply sizes) know only requests, and would lower such a limit together with its request. So the first scale-down has
// to pass all checks for a lower limit.
func (f *facts) keepsLimit(r size.Resource) bool {
	h := f.history
	if r == size.Memory && h.limitProtects && f.exactPin(r) == nil { // A pin moves a limit that equals its request.
		return !h.unlimited(r)
	}
	return h.hasLimitAboveRequest(r) && f.policy.Limits != LimitsRatio
}

// limitFalls reports whether an ordinary scale-down lowers the limit of a resource too. Usually it does not: a limit reserves nothing on a
// node, so a lower one saves nothing, and may get the next release OOM-killed.
func (f *facts) limitFalls(r size.Resource) bool {
	h := f.history
	switch {
	case h.unlimited(r), f.keepsLimit(r):
		return false
	case !h.Limits.Known, f.policy.Limits == LimitsRatio, h.mayBeGuaranteed():
		return true
	// The limit equals the request, and normally stays. The exceptions are a heap that is sized from the limit, and a page cache that the
	// policy asks to shrink in steps. Both would fill the old limit just the same above a lower request.
	default:
		return r == size.Memory && (f.settingMayFollow() || f.policy.PageCache == PageCacheProbe)
	}
}

// mayBeGuaranteed reports whether the pods have the QoS class Guaranteed, as far as is known. No resize in place may change that.
func (h *History) mayBeGuaranteed() bool {
	isEqual := func(r size.Resource) bool { return h.Limits.Get(r) > 0 && !h.hasLimitAboveRequest(r) }
	return isEqual(size.CPU) && isEqual(size.Memory) && !h.Pods.Burstable
}

// isBurstableAnyway reports whether something other than r keeps the pods from being Guaranteed. The request and the limit of r can then
// change without changing the QoS class. That something may be another container (Pods.Burstable), or the other resource.
//
// Suppose that both resources have a limit above their request. If each relied on the other, both requests could rise to their limits, and
// the pods would become Guaranteed. So memory may rely on the gap of CPU, but CPU may not rely on the gap of memory.
func (h *History) isBurstableAnyway(r size.Resource) bool {
	if r == size.CPU {
		return h.Pods.Burstable || h.unlimited(size.Memory)
	}
	return h.Pods.Burstable || h.unlimited(size.CPU) || h.hasLimitAboveRequest(size.CPU)
}

// sidecarLimits forbids a scale-down that would lower a limit of a sidecar which no policy names. A proxy or a log shipper may need more
// for reasons that lie outside of its pod, and if it fails, the whole pod fails.
func sidecarLimits(f *facts) (floors []Floor) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		// The floor is at the present amount, without temporary CPU, and has no end.
		if name := f.policy.UnnamedSidecar; name != "" && f.ruleSizes(r) && f.limitFalls(r) {
			message := fmt.Sprintf("the sidecar's limit would fall too; it waits until a policy has containers: [%.63s]", name)
			floors = append(floors, f.holdLasting(r, Reason{reason.UpOnly, message}, time.Time{}))
		}
	}
	return floors
}

// memoryLimitMayFall reports whether a smaller memory request may leave a replica less to use.
func (f *facts) memoryLimitMayFall() bool {
	return !f.keepsLimit(size.Memory) && !f.history.unlimited(size.Memory)
}

// cpuLimitMayFall reports whether a smaller CPU request takes the limit down too. Where limits are unknown, measured throttling shows
// that there is one.
func (f *facts) cpuLimitMayFall() bool {
	h := f.history
	if h.Limits.Known {
		return !h.unlimited(size.CPU) && !f.keepsLimit(size.CPU)
	}
	return f.showsCPULimit
}

// NeedsCPUHeadroom reports whether usage should stay well below the CPU request. The answer is valid only while Decide runs.
func (h *History) NeedsCPUHeadroom() bool { return h.needsCPUHeadroom }

// needsCPUHeadroom reports whether a CPU request that only just covers the usage would do harm.
func (f *facts) needsCPUHeadroom() bool {
	h := f.history
	if h.Pods.Stateful && !f.policy.ForSidecar {
		return true // Others wait for a database, and it is hard to move when its node is busy.
	}
	// Where throttling is not measured, usage near the limit is taken for a shortage, and doubles the CPU. A limit that equals the request,
	// or may do so, has to stay clear of the ordinary load.
	isMeasured := len(h.Usage) > 0 && h.Usage[len(h.Usage)-1].ThrottlingKnown
	return !isMeasured && (!h.Limits.Known || h.Limits.CPUMillis == h.Current.CPUMillis)
}

// showsCPULimit reports whether the service was throttled, or has signalled that it is near a limit.
func (h *History) showsCPULimit() bool {
	for i := range h.Usage {
		if h.Usage[i].ThrottledSeconds > 0 {
			return true
		}
	}
	return slices.ContainsFunc(h.Incidents, func(t Incident) bool { return t.Kind.IsCPU() && t.Kind != IncidentStarved })
}

// allowedLimit rounds a needed limit up to the policy's steps. The result is at most the policy's maximum, or the present capacity if that
// is higher.
func (f *facts) allowedLimit(r size.Resource, needed int64) int64 {
	steps := f.policy
	if r == size.Memory {
		steps = f.policyForLimits // without the fine steps of a request that follows the usage
	}
	return min(steps.roundUp(r, needed), max(f.policy.bounds().high.Get(r), f.history.capacity(r)))
}

// limitFloor returns the highest floor that raises a limit which is sized apart from its request, or nil.
func (d *draft) limitFloor(r size.Resource) (highest *Floor) {
	if !d.keepsLimit(r) {
		return nil
	}
	for i := range d.Floors {
		floor := &d.Floors[i]
		isForLimit := floor.Resource == r && floor.Limit
		if !isForLimit || !d.asksForMore(floor) {
			continue
		}
		if highest == nil || floor.Amount > highest.Amount {
			highest = floor
		}
	}
	return highest
}

// raiseLimit notes the limit that the floors ask for, as far as the policy allows it. If the policy allows less, it also records that as a
// reason.
func (d *draft) raiseLimit(r size.Resource) {
	floor := d.limitFloor(r)
	if floor == nil {
		return
	}
	d.neededLimits.Set(r, d.allowedLimit(r, floor.Amount))
	if d.neededLimits.Get(r) < floor.Amount {
		d.limitedBy[r] = d.maximumFinding(r, d.policy.Max.Get(r))
		d.limited = append(d.limited, Reason{reason.PolicyMaximum, fmt.Sprintf("it needs a limit of %s, and %s",
			Amount(r, floor.Amount), d.policy.describeMax(r, d.policy.Max.Get(r)))})
	}
}

// nameRaisedLimits appends each new limit to the message of the reason that has raised it. This happens late, because a limit has to stay
// above its request, and so is known only once the request is.
func (d *draft) nameRaisedLimits() {
	for _, r := range size.Resources {
		floor, limit := d.limitFloor(r), d.RecommendedLimits.Get(r)
		if floor == nil || limit <= d.CurrentLimits.Get(r) {
			continue
		}
		if i := slices.Index(d.Reasons, floor.Cause); i >= 0 {
			d.Reasons[i].Message += "; the limit rises to " + Amount(r, limit)
		}
	}
}

// requestFor returns the request that goes with a capacity, at the present ratio of request to limit. It subtracts a little before it
// rounds up, so that a floating-point error does not cost a whole step.
func (f *facts) requestFor(r size.Resource, capacity int64) int64 {
	if !f.history.hasLimitAboveRequest(r) {
		return capacity
	}
	return int64(math.Ceil(float64(f.history.Current.Get(r))*(float64(capacity)/float64(f.history.capacity(r))) - 1e-3))
}

// largestRequest returns the highest memory request that does not take the limit above a capacity. It is at least the current request.
func (f *facts) largestRequest(capacity int64) int64 {
	const r = size.Memory
	request := f.requestFor(r, capacity)
	if f.keepsLimit(r) {
		request = max(capacity, f.history.capacity(r)) - 1 // The request has to stay below such a limit.
	}
	return max(f.policy.roundMemoryDown(request), f.history.Current.Get(r))
}

// reachableCapacity returns the highest memory capacity up to most that the service can get, but at least the current one. That may be less
// than most, because a limit that keeps its ratio moves in larger steps than its request. If requests have steps of 1Gi and the limit is
// twice the request, a most of 5Gi gives 4Gi.
func (f *facts) reachableCapacity(most int64) int64 {
	h := f.history
	keepsRatio := h.hasLimitAboveRequest(size.Memory) && !f.keepsLimit(size.Memory)
	if keepsRatio && h.Current.MemoryBytes > 0 {
		return int64(float64(f.largestRequest(most)) / float64(h.Current.MemoryBytes) * float64(h.Limits.MemoryBytes))
	}
	return max(most, h.capacity(size.Memory))
}

// limitsFor returns the limits that go with new requests. A pod stays in its QoS class.
//
// It starts from limits that keep their present ratio to the requests. It then replaces those that are sized apart from their request, and
// keeps up those that a scale-down does not lower. Last, a pin may set a limit, and the end of a pin may restore the limit from before it.
func (d *draft) limitsFor(requests size.Size) size.Limits {
	limits := d.CurrentLimits.Scaled(d.Current, requests)
	if requests.CPUMillis == d.lastingCPU.RequestMillis && requests.CPUMillis != d.Current.CPUMillis {
		// The service returns to the request from before its temporary CPU. Restore that limit exactly, as scaling may have a rounding
		// error.
		limits.CPUMillis = d.lastingCPU.LimitMillis
	}
	lasting := size.Limits{CPUMillis: d.lastingCPU.LimitMillis, MemoryBytes: d.CurrentLimits.MemoryBytes}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		// The request is set by a pin, or returns to exactly its amount from before a pin or a minimum.
		isPinned := d.exactPin(r) != nil
		switch {
		case isPinned && !d.history.hasLimitAboveRequest(r): // Request and limit are equal, so a person who pins the request means both.
		case d.keepsLimit(r):
			limits.Set(r, d.keptLimit(r, requests.Get(r), limits.Get(r)))
		// The limit may rise with the request, but does not fall below its present amount without temporary CPU.
		case !d.limitFalls(r):
			limits.Set(r, max(limits.Get(r), lasting.Get(r)))
		}
	}
	if d.history.hasLimitAboveRequest(size.Memory) && limits.MemoryBytes != d.CurrentLimits.MemoryBytes {
		limits.Set(size.Memory, ceilDiv(limits.MemoryBytes, 1<<20)<<20) // a ratio gives odd numbers of bytes
	}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		limit := cmp.Or(d.pinnedLimit(r, requests.Get(r)), limits.Get(r))
		limits.Set(r, max(limit, d.restoredLimit(r, requests.Get(r))))
	}
	return limits
}

// keptLimit returns the limit for a new request, where the limit is sized apart from the request. The limit stays as it is, unless a floor
// needs more, a surge changes it, or the request reaches it.
//
// scaled is the limit that would keep the present ratio to the request. A floor raises the limit no higher than scaled. So if a guardrail
// holds the request back, it holds the limit back too.
func (d *draft) keptLimit(r size.Resource, request, scaled int64) int64 {
	if r == size.Memory && d.history.limitProtects && request > d.Current.MemoryBytes {
		// This request follows the usage, so its ratio to the limit means nothing.
		scaled = uncapped
	}
	limit := max(d.CurrentLimits.Get(r), min(d.neededLimits.Get(r), scaled))
	// During a surge, the CPU limit can change without its request, unless a guardrail holds the limit back.
	getsTemporaryLimit := r == size.CPU && d.temporaryLimit > 0
	if getsTemporaryLimit && !d.isLimitHeld[r] {
		limit = d.temporaryLimit
	}
	if r == size.CPU && request > d.Current.CPUMillis && d.isUrgent(r) {
		limit = max(limit, d.CurrentLimits.CPUMillis) // A service that is short of CPU gives nothing back.
	}
	switch {
	case limit > request:
		return limit
	case !d.history.hasLimitAboveRequest(r):
		return request
	case request < d.CurrentLimits.Get(r): // A temporary limit falls only to just above the request, and does not rise for that gap.
		return min(request+d.policy.limitGap(r), d.CurrentLimits.Get(r))
	case request < d.policy.bounds().high.Get(r): // The limit passes the policy's maximum only if it has to.
		return min(request+d.policy.limitGap(r), d.policy.bounds().high.Get(r))
	default:
		return request + d.policy.limitGap(r)
	}
}

// limitGap returns how far above the request a limit is put when the request has caught up with it.
func (p *Policy) limitGap(r size.Resource) int64 {
	return max(p.Step.Get(r), size.Size{CPUMillis: 1, MemoryBytes: 1 << 20}.Get(r))
}
