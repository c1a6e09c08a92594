package recommender

import (
	"math"
	"time"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file keeps sizes within Policy.MemoryPerCoreRange, for platforms that accept only certain ratios of memory to CPU. With a range of
// 1Gi to 4Gi for each core, a service that needs 8Gi and 1 core gets 2 cores.

// leastForMemoryPerCore returns the amount that CPU or memory must have to keep their ratio within the range. An amount is 0 if no raise is
// needed. allowed has the policy's minimum and maximum.
//
// The ratio is computed from the size that the service will have. That is d.Recommended, except for the resources that small marks. Their
// recommended change is too small to be worth a resize, so they will keep their present amounts.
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
	// perCore holds the least and the most bytes for each core. The memory calls for some CPU at least, and the CPU for some memory.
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
			// The range has cut the scale-down to less than the smallest change that the policy makes, so keep the present amount.
			fitted = current
		}
		least.Set(r, fitted)
	}
	return least
}

// holdForMemoryPerCore takes the size that is about to be applied, and returns it without a scale-down that would leave the range.
//
// For example, a service should go from 2 cores and 8Gi to 1 core and 4Gi, but memory has to wait for a cool-down. 1 core with 8Gi is
// outside the range above, so the platform would undo the scale-down of CPU. So CPU waits too, and reports the same reason as memory.
// d.heldBy has the reason why each resource waits.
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
