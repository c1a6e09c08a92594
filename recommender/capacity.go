package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A size is a request. OOM kills and throttling happen at the capacity: the limit if one is known, and otherwise the request.
// This file turns the capacity that a service needs into a request and a limit.

func (c *Change) capacity(r size.Resource) int64 { return cmp.Or(c.Limits.Get(r), c.Size.Get(r)) }

func (h *History) capacity(r size.Resource) int64 { return cmp.Or(h.Limits.Get(r), h.Current.Get(r)) }

// bursts reports whether the limit of a resource is above its request.
func (h *History) bursts(r size.Resource) bool { return h.Limits.Get(r) > h.Current.Get(r) }

// unlimited reports whether a resource is known to have no limit.
func (h *History) unlimited(r size.Resource) bool { return h.Limits.Known && h.Limits.Get(r) == 0 }

// keepsLimit reports whether the limit of a resource stays where it is when the request moves.
func (d *draft) keepsLimit(r size.Resource) bool {
	return d.history.bursts(r) && d.policy.Limits != LimitsRatio
}

// memoryLimitMayFall reports whether a smaller memory request leaves a replica less to use.
func (d *draft) memoryLimitMayFall() bool {
	return !d.keepsLimit(size.Memory) && !d.history.unlimited(size.Memory)
}

// cpuLimitMayFall reports whether a smaller CPU request takes the limit down too. Where limits are unknown, measured throttling shows
// that there is one.
func (d *draft) cpuLimitMayFall() bool {
	h := d.history
	if h.Limits.Known {
		return !h.unlimited(size.CPU) && !d.keepsLimit(size.CPU)
	}
	return slices.ContainsFunc(h.Usage, func(slot Slot) bool { return slot.ThrottledSeconds > 0 })
}

// raiseCapacity makes sure that a replica can use at least the amount. If that raises a limit, the request rises by the same
// factor, so an agent that knows only requests and keeps the ratio arrives at that limit too.
func (d *draft) raiseCapacity(r size.Resource, least int64, code, message string) {
	capacity := d.history.capacity(r)
	if least <= capacity && d.keepsLimit(r) {
		return
	}
	if d.keepsLimit(r) {
		least = d.raiseLimit(r, least)
		if least > capacity {
			message += "; the limit rises to " + Amount(r, least)
		}
	}
	request := d.requestFor(r, least)
	if request > d.Need.Get(r) {
		d.raise(r, request, code, message)
	} else if least > capacity && (d.history.Limits.Known || r == size.Memory) {
		d.because(r, code, message)
		d.note(r, message)
	}
}

// raiseLimit notes the limit that is needed, and returns it as the policy allows it.
func (d *draft) raiseLimit(r size.Resource, least int64) int64 {
	most := max(d.policy.bounds().high.Get(r), d.history.capacity(r))
	if least > most {
		d.limited = append(d.limited, Reason{reason.PolicyMaximum, fmt.Sprintf("it needs a limit of %s, and the policy allows at most %s",
			Amount(r, least), Amount(r, d.policy.Max.Get(r)))})
	}
	limit := min(d.policy.roundUp(r, least), most)
	d.neededLimits.Set(r, max(d.neededLimits.Get(r), limit))
	return limit
}

// requestFor returns the request that has today's ratio to a capacity.
func (d *draft) requestFor(r size.Resource, capacity int64) int64 {
	if !d.history.bursts(r) {
		return capacity
	}
	return int64(math.Ceil(float64(d.Current.Get(r)) * (float64(capacity) / float64(d.history.capacity(r)))))
}

// largestRequest returns the highest memory request that takes the limit no higher than a capacity, but at least the current one.
func (d *draft) largestRequest(capacity int64) int64 {
	const r = size.Memory
	request := d.requestFor(r, capacity)
	if d.keepsLimit(r) {
		request = max(capacity, d.history.capacity(r)) - 1
	}
	return max(d.policy.roundMemoryDown(request), d.Current.Get(r))
}

// limitsFor returns the limits that go with new requests. A pod stays in its QoS class.
func (d *draft) limitsFor(requests size.Size) size.Limits {
	limits := d.CurrentLimits.Scaled(d.Current, requests)
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if !d.keepsLimit(r) {
			continue
		}
		limit := max(d.CurrentLimits.Get(r), min(d.neededLimits.Get(r), limits.Get(r)))
		if request := requests.Get(r); limit <= request {
			limit = request + d.policy.limitGap(r)
		}
		limits.Set(r, limit)
	}
	if d.history.bursts(size.Memory) && limits.MemoryBytes != d.CurrentLimits.MemoryBytes {
		limits.Set(size.Memory, ceilDiv(limits.MemoryBytes, 1<<20)<<20) // a ratio gives odd numbers of bytes
	}
	return limits
}

// limitGap returns how far above the request a limit is put when the request has caught up with it.
func (p *Policy) limitGap(r size.Resource) int64 {
	return max(p.Step.Get(r), size.Size{CPUMillis: 1, MemoryBytes: 1 << 20}.Get(r))
}
