package usagerule

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// These shape the CPU request of Live. Usage comes in slots of ten minutes.
const (
	levelSlots  = 3       // the mean of so many of the newest slots is the present load
	pullToMean  = 1.0 / 3 // a low load is raised by this share of its gap to the day's mean, as load tends to come back
	noiseWeight = 1.5     // usage that differs by 10 % from one slot to the next adds 15 % to the headroom

	// The request is not changed while it is between these shares of the computed amount.
	stayFrom, stayTo = 0.93, 1.1
)

// LiveHeadroom is the CPUHeadroom that a policy gets with `rule: live`.
const LiveHeadroom = 0.09

// Live is a sizing rule under which the CPU request follows the load, which is cheap where pods are resized in place. It restarts nothing.
type Live struct {
	CPUWindow   time.Duration // how far back the CPU peak is looked for
	CPUHeadroom float64       // above a steady load, as a share of it; noisy usage gets more
	Memory      Memory

	// Burstable says that the owner has opted in to a memory request that follows the usage, wherever a limit protects the pods.
	Burstable bool
}

// Traits tells the recommender that CPU follows the load. That exempts CPU from the waits that exist only because a resize may restart
// pods.
func (r Live) Traits() recommender.Traits {
	traits := r.Memory.traits()
	traits.FollowsLoad, traits.Burstable = true, r.Burstable
	return traits
}

// Need implements recommender.Rule.
func (r Live) Need(h *recommender.History) recommender.Need {
	// Some services need a steady CPU request under any rule. They are sized like `rule: balanced`, from the usage of 8 days.
	if h.NeedsCalmCPU() {
		return Balanced(r.Memory).Need(h)
	}
	var need recommender.Need
	r.needCPU(h, &need)
	r.Memory.need(h, &need)
	return need
}

// needCPU computes the CPU request. Each call of need.Set replaces the amount, and adds a clause to the explanation. The steps are:
//
//  1. The expected load is halfway between the mean of the three newest slots and the peak of CPUWindow. 400m and 600m give 500m.
//  2. A load below the mean of the last day is raised by a third of the gap. With a mean of 800m, 500m becomes 600m.
//  3. CPUHeadroom is added, and more for noise, which is how much the usage varies from slot to slot. 9 % without noise gives 654m.
//  4. A current request between 93 % and 110 % of that amount stays.
//
// Every slot counts, even one in which a replica started, and the one that is not over yet. A needless raise for either is cheap, and is
// soon taken back.
func (r Live) needCPU(h *recommender.History, need *recommender.Need) {
	window := h.DescribeWindow(r.CPUWindow)
	recent := cpuSince(h, r.CPUWindow)
	if len(recent) == 0 || slices.Max(recent) == 0 {
		need.Set(size.CPU, 0, "no CPU usage data in the last "+window)
		return
	}
	peak := slices.Max(recent)
	today := cpuSince(h, 24*time.Hour-recommender.SlotLength)
	load := (mean(recent[max(0, len(recent)-levelSlots):]) + float64(peak)) / 2
	load += pullToMean * max(0, mean(today)-load)
	expected := int64(math.Ceil(load))
	need.Set(size.CPU, expected, fmt.Sprintf("in the last %s it used at most %s, and it is expected to use %s",
		window, recommender.Cores(peak), recommender.Cores(expected)),
		recommender.Value{Name: "used_cpu_millis", Value: float64(min(peak, expected))})
	target := float64(addHeadroom(need, size.CPU, withNoise(r.CPUHeadroom, noiseWeight*noiseOf(today))))
	if current := float64(h.Current.CPUMillis); current != target && stayFrom*target <= current && current <= stayTo*target {
		need.Set(size.CPU, h.Current.CPUMillis, "the request is close enough to that, so it keeps "+recommender.Amount(size.CPU, h.Current.CPUMillis))
	}
}

// cpuSince returns the CPU usage of the slots that overlap the given length of time before now, oldest first.
func cpuSince(h *recommender.History, length time.Duration) []int64 {
	slots := h.Since(h.Now.Add(-length).Truncate(recommender.SlotLength))
	use := make([]int64, 0, len(slots))
	for i := range slots {
		switch slot := &slots[i]; {
		case slot.CPUReplicas == 0: // No replica has reported CPU.
		case h.Autoscaler.DependsOnSize(): // Under an HPA, the request has to cover the peaks in the minutes until a replica is added.
			use = append(use, max(slot.CPUMillis, slot.CPUPeakMillis))
		default:
			use = append(use, slot.CPUMillis)
		}
	}
	return use
}

// mean returns 0 without any values.
func mean(use []int64) float64 {
	var sum int64
	for _, used := range use {
		sum += used
	}
	return float64(sum) / float64(max(len(use), 1))
}
