package recommender

import (
	"math"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps sizes within Policy.MemoryPerCoreRange, for platforms that accept only certain ratios of memory to CPU. With a range of
// 1Gi to 4Gi for each core, a service that needs 8Gi and 1 core gets 2 cores.

// leastForMemoryPerCore returns the amount that CPU or memory must have to keep their ratio within the range. An amount is 0 if the
// recommended one is enough. The resources marked in small change too little for a resize, so their present amounts count.
func (d *draft) leastForMemoryPerCore(small [3]bool, allowed sizeRange) (least size.Size) {
	perCore, next := d.policy.MemoryPerCoreRange, d.Recommended
	for _, r := range size.Resources {
		if small[r] || next.Get(r) == 0 {
			next.Set(r, d.Current.Get(r))
		}
	}
	if perCore == [2]int64{} || next.CPUMillis == 0 || next.MemoryBytes == 0 {
		return size.Size{}
	}
	wanted := size.Size{
		CPUMillis:   int64(math.Ceil(1000 * float64(next.MemoryBytes) / float64(perCore[1]))),
		MemoryBytes: int64(min(math.Ceil(float64(next.CPUMillis)/1000*float64(perCore[0])), float64(size.MaxMemoryBytes))),
	}
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		fitted, current := d.policy.fit(wanted, d.Current, allowed).Get(r), d.Current.Get(r)
		if wanted.Get(r) <= next.Get(r) || fitted <= next.Get(r) {
			continue
		}
		if fitted < current && float64(current-fitted) < d.policy.MinChange.Down*float64(current) && allowed.contains(r, current) {
			// What is left of the scale-down is below Policy.MinChange.
			fitted = current
		}
		least.Set(r, fitted)
	}
	return least
}

// holdForMemoryPerCore returns the target without a scale-down that would leave the range. That happens when CPU and memory should both
// change, but a guardrail such as a cool-down holds one of them. The platform would undo the scale-down of the other.
func (d *draft) holdForMemoryPerCore(target size.Size) size.Size {
	perCore := d.policy.MemoryPerCoreRange
	if perCore == [2]int64{} || target.CPUMillis == 0 {
		return target
	}
	ratio := 1000 * float64(target.MemoryBytes) / float64(target.CPUMillis)
	isTooSmall := [2]bool{size.CPU: ratio > float64(perCore[1]), size.Memory: ratio < float64(perCore[0])}
	for r, other := range map[size.Resource]size.Resource{size.CPU: size.Memory, size.Memory: size.CPU} {
		if why := d.heldBy[other]; isTooSmall[r] && why.Code != "" && target.Get(r) < d.Current.Get(r) {
			target.Set(r, d.Current.Get(r))
			d.holdBack(r, why, time.Time{})
		}
	}
	return target
}
