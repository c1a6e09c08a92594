package usagerule

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Live lets the CPU request follow the load, which is cheap where pods are resized in place. It sizes memory as Rule does, and
// restarts nothing.
type Live struct {
	CPUWindow   time.Duration // how far back the CPU peak is looked for
	CPUHeadroom float64       // more than that peak, as a share of it; CPU stays while from half of it to 1.5 times as much is left

	MemoryHeadroom, SpikyMemoryHeadroom float64
	MemoryWindow                        time.Duration
}

// Traits exempts CPU from the guardrails that are there because of restarts.
func (r Live) Traits() recommender.Traits {
	return recommender.Traits{MemoryWindow: r.MemoryWindow, FollowsLoad: true}
}

// Need implements recommender.Rule.
func (r Live) Need(h *recommender.History) recommender.Need {
	var need recommender.Need
	r.needCPU(h, &need)
	Rule{MemoryHeadroom: r.MemoryHeadroom, SpikyMemoryHeadroom: r.SpikyMemoryHeadroom, MemoryWindow: r.MemoryWindow}.needMemory(h, &need)
	return need
}

// needCPU counts every slot, also that of a start and the one that is not over: a raise for either is cheap, and soon taken back.
func (r Live) needCPU(h *recommender.History, need *recommender.Need) {
	var peak int64
	for _, slot := range h.Since(h.Now.Add(-r.CPUWindow).Truncate(recommender.SlotLength)) {
		peak = max(peak, slot.CPUMillis)
	}
	follow(h, need, size.CPU, peak, r.CPUWindow, r.CPUHeadroom)
}

// follow sets the need for a resource to a recent peak with headroom, unless the service has about that much.
func follow(h *recommender.History, need *recommender.Need, r size.Resource, peak int64, length time.Duration, headroom float64) {
	window := h.DescribeWindow(length)
	if peak == 0 {
		need.Set(r, 0, fmt.Sprintf("no %s usage data in the last %s", r, window))
		return
	}
	described, used := recommender.Cores(peak), "used_cpu_millis"
	if r == size.Memory {
		described, used = h.DescribeMemoryPeak(h.Now.Add(-length)), "used_memory_bytes"
	}
	need.Set(r, peak, fmt.Sprintf("in the last %s it used at most %s", window, described), recommender.Value{Name: used, Value: float64(peak)})
	amount := addHeadroom(need, r, headroom)
	least, most := recommender.WithHeadroom(peak, 0.5*headroom), recommender.WithHeadroom(peak, 1.5*headroom)
	if has := h.Current.Get(r); has != amount && least <= has && has <= most {
		need.Set(r, has, fmt.Sprintf("the request stays while its headroom is from %.4g to %.4g %%, so it keeps %s", 50*headroom, 150*headroom, recommender.Amount(r, has)))
	}
}
