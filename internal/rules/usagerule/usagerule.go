// Package usagerule sizes a service by what it used in the last days.
package usagerule

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule gives a service the CPU that was enough most of the time, or throughout the last hour if that is more, and the memory of
// its highest peak; each with some headroom. A size that still covers the use without the headroom is not raised.
type Rule struct {
	CPUPercentile  float64       // the share of the time for which CPU has to be enough
	CPUWindow      time.Duration // of that time; a shorter one follows the load closer and changes sizes more often
	CPUHeadroom    float64       // more than that, as a share of it
	MemoryHeadroom float64       // more than the peak, as a share of it
	MemoryWindow   time.Duration // how far back that peak is looked for; 0 means 8 days

	// SpikyMemoryHeadroom, if it is higher, takes the place of MemoryHeadroom as the mean falls below the peak.
	SpikyMemoryHeadroom float64
}

// Traits tells the recommender how long used memory is kept.
func (r Rule) Traits() recommender.Traits { return recommender.Traits{MemoryWindow: r.MemoryWindow} }

// Need implements recommender.Rule.
func (r Rule) Need(h *recommender.History) recommender.Need {
	var need recommender.Need
	r.needCPU(h, &need)
	r.needMemory(h, &need)
	return need
}

const slotsPerHour = int(time.Hour / recommender.SlotLength)

func (r Rule) needCPU(h *recommender.History, need *recommender.Need) {
	use := h.CPU(h.Now.Add(-r.CPUWindow))
	if len(use) == 0 {
		need.Set(size.CPU, 0, "its typical CPU usage is not known yet")
		return
	}
	// The least of an hour, and not its mean: a burst is over before a change would help, and comes back after it.
	var lasting int64
	if len(use) >= slotsPerHour {
		lasting = slices.Min(use[len(use)-slotsPerHour:])
	}
	used := recommender.Percentile(use, r.CPUPercentile)
	why := fmt.Sprintf("%.4g %% of the time in the last %s it used at most %s", 100*r.CPUPercentile, h.DescribeWindow(r.CPUWindow), recommender.Cores(used))
	if lasting > used {
		used, why = lasting, "throughout the last hour it used at least "+recommender.Cores(lasting)
	}
	if used == 0 && h.Pods.LowPriority { // A placeholder really uses none.
		need.Set(size.CPU, 0, "it uses no CPU, which gives nothing to size it by")
		return
	}
	if used == 0 {
		need.Set(size.CPU, 0, "its CPU usage is reported as 0, which no running service has")
		return
	}
	need.Set(size.CPU, used, why, recommender.Value{Name: "used_cpu_millis", Value: float64(used)})
	amount := addHeadroom(need, size.CPU, r.CPUHeadroom)
	if has := h.Current.CPUMillis; used <= has && has < amount {
		need.Set(size.CPU, has, "CPU grows only when that usage passes the request, so it keeps "+recommender.Amount(size.CPU, has))
	}
}

// addHeadroom raises the need for a resource by a share of it, and returns the result.
func addHeadroom(need *recommender.Need, r size.Resource, headroom float64) int64 {
	amount := recommender.WithHeadroom(need.Size.Get(r), headroom)
	need.Set(r, amount, fmt.Sprintf("with %.4g %% headroom, that is %s", 100*headroom, recommender.Amount(r, amount)))
	return amount
}
