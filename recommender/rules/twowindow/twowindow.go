// Package twowindow is the rule of ClickHouse Cloud: it compares what a service needed in a small window with what it needed
// in a large one. It grows in one step to the longer-term peak, and shrinks as soon as the small window allows it.
//
// Source: ClickHouse, "Smarter Auto-Scaling for ClickHouse: The Two-Window Approach", March 2026.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package twowindow

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The published constants.
const (
	SmallWindow = 3 * time.Hour
	LargeWindow = 30 * time.Hour

	MinCPUUse = 0.375
	MaxCPUUse = 0.75

	StableMemoryHeadroom = 0.25
	SpikyMemoryHeadroom  = 0.1
	KilledMemoryHeadroom = 0.5 // after a replica was killed or refused requests
)

// spikyRatio says when memory usage counts as spiky: if its peak is more than this many times its median. The article gives no number.
const spikyRatio = 1.5

// Rule holds the parameters that a policy can change. Default returns the published values.
type Rule struct {
	SmallWindow, LargeWindow time.Duration
	MinCPUUse, MaxCPUUse     float64 // CPU stays as it is while its highest use is between these shares of it
	StableMemoryHeadroom     float64 // more than the peak, as a share of it, for a service whose use varies little
	SpikyMemoryHeadroom      float64 // the same for one whose use varies much

	// MemoryWindow is how long the recommender keeps memory at or above a past peak, whatever this rule asks for. 0 means 8 days. If it is
	// shorter than the large window or longer than 8 days, the rule also takes the peak of memory from it, and not from the large window.
	MemoryWindow time.Duration
}

// Traits tells the recommender how long used memory is kept.
func (r Rule) Traits() recommender.Traits { return recommender.Traits{MemoryWindow: r.MemoryWindow} }

// Default returns the rule as it was published.
func Default() Rule {
	return Rule{
		SmallWindow: SmallWindow, LargeWindow: LargeWindow,
		MinCPUUse: MinCPUUse, MaxCPUUse: MaxCPUUse,
		StableMemoryHeadroom: StableMemoryHeadroom, SpikyMemoryHeadroom: SpikyMemoryHeadroom,
	}
}

// Need implements recommender.Rule.
func (r Rule) Need(h *recommender.History) recommender.Need {
	var need recommender.Need
	r.needCPU(h, &need)
	r.needMemory(h, &need)
	return need
}

// needCPU estimates CPU from both windows, and follows one of them. Each call of need.Set replaces the amount, and adds a clause to the
// explanation.
func (r Rule) needCPU(h *recommender.History, need *recommender.Need) {
	large, small := r.estimateCPU(h, r.LargeWindow), r.estimateCPU(h, r.SmallWindow)
	if large.peak == 0 {
		need.Set(size.CPU, 0, fmt.Sprintf("its typical CPU usage in the last %.4g hours is not known", r.LargeWindow.Hours()))
		return
	}
	trusted := small
	if r.trustsLarge(h, large, small) {
		trusted = large
	}
	current := h.Current.CPUMillis
	need.Set(size.CPU, trusted.peak, fmt.Sprintf("in the last %s it used at most %s", h.DescribeWindow(trusted.window), recommender.Cores(trusted.peak)),
		recommender.Value{Name: "used_cpu_millis", Value: float64(trusted.peak)})
	keeps := ", so it keeps " + recommender.Amount(size.CPU, current)
	switch {
	case trusted.cpu == current:
		need.Set(size.CPU, current, fmt.Sprintf("CPU stays while that is from %.4g to %.4g %% of it", 100*r.MinCPUUse, 100*r.MaxCPUUse)+keeps)
	case trusted.cpu < current && h.ResizedSince(h.Now.Add(-r.SmallWindow)):
		// It may have grown to a peak that the small window does not show.
		need.Set(size.CPU, current, fmt.Sprintf("CPU is not scaled down within %.4g hours of a change", r.SmallWindow.Hours())+keeps)
	default:
		need.Set(size.CPU, trusted.cpu, fmt.Sprintf("that is %.0f %% of %s", 100*r.targetCPUUse(), recommender.Amount(size.CPU, trusted.cpu)))
	}
}

// estimate is what one of the windows says of CPU.
type estimate struct {
	window    time.Duration
	peak, cpu int64 // the highest use, and how much a service with that should have
}

func (r Rule) estimateCPU(h *recommender.History, window time.Duration) estimate {
	use := h.CPU(h.Now.Add(-window))
	if len(use) == 0 { // the service was stopped, or nothing is known
		return estimate{window, 0, h.Current.CPUMillis}
	}
	peak, current := slices.Max(use), float64(h.Current.CPUMillis)
	if float64(peak) >= r.MinCPUUse*current && float64(peak) <= r.MaxCPUUse*current {
		return estimate{window, peak, h.Current.CPUMillis}
	}
	return estimate{window, peak, max(1, int64(math.Ceil(float64(peak)/r.targetCPUUse())))}
}

// targetCPUUse is the utilization that a resize aims at. It is the geometric mean of MinCPUUse and MaxCPUUse, so usage has to rise or fall
// by the same factor before CPU changes again.
func (r Rule) targetCPUUse() float64 { return math.Sqrt(r.MinCPUUse * r.MaxCPUUse) }

// trustsLarge reports whether to follow the large window, and not the small one. It is the decision table of the article.
func (r Rule) trustsLarge(h *recommender.History, large, small estimate) bool {
	current := h.Current.CPUMillis
	switch {
	case small.cpu > current: // If both ask for more, grow in one step to the longer-term peak.
		return large.cpu > current
	case small.cpu == current: // Shrink only if the large window asks for less, and otherwise keep the size.
		return large.cpu < current
	case large.cpu < current: // Both ask for less, so shrink as far as the small window allows.
		return false
	default: // Only the small window asks for less. Follow it, unless its estimate has risen in the last ten minutes.
		before := *h
		before.Now = h.Now.Add(-recommender.SlotLength)
		return small.cpu > r.estimateCPU(&before, r.SmallWindow).cpu
	}
}

// needMemory asks for the peak of memory with headroom. A small window would have no effect here, because the recommender never lowers
// memory below the peak of the memory window.
func (r Rule) needMemory(h *recommender.History, need *recommender.Need) {
	window := r.LargeWindow
	if (r.MemoryWindow > 0 && r.MemoryWindow < window) || r.MemoryWindow > recommender.Window {
		window = r.MemoryWindow
	}
	since := h.Now.Add(-window)
	peak := h.MemoryPeak(since)
	if peak == 0 {
		need.Set(size.Memory, 0, "no memory usage data in the last "+h.DescribeWindow(window))
		return
	}
	why, headroom := "usage is steady", r.StableMemoryHeadroom
	if float64(peak) > spikyRatio*float64(median(h.Since(since))) {
		why, headroom = "usage is spiky", r.SpikyMemoryHeadroom
	}
	used, amount := peak, recommender.WithHeadroom(peak, headroom)
	// A signal is an OOM kill, or a request that the service rejected for lack of memory. After a recent one, ask for half as much again as
	// was too little: the limit at the kill, or else the peak.
	for _, signal := range h.Signals {
		tooLittle := peak
		if signal.Kill {
			tooLittle = signal.MemoryBytes
		}
		if raised := recommender.WithHeadroom(tooLittle, KilledMemoryHeadroom); h.Now.Sub(signal.Time) < r.LargeWindow && raised > amount {
			why, headroom, used, amount = "that was too little", KilledMemoryHeadroom, tooLittle, raised
		}
	}
	described := recommender.GiB(used)
	if used == peak {
		described = h.DescribeMemoryPeak(since)
	}
	need.Set(size.Memory, used, fmt.Sprintf("in the last %s it used at most %s", h.DescribeWindow(window), described),
		recommender.Value{Name: "used_memory_bytes", Value: float64(used)})
	need.Set(size.Memory, amount, fmt.Sprintf("as %s, with %.4g %% headroom, that is %s", why, 100*headroom, recommender.Amount(size.Memory, amount)))
}

func median(slots []recommender.Slot) int64 {
	use := make([]int64, 0, len(slots))
	for _, slot := range slots {
		if slot.MemoryReplicas > 0 {
			use = append(use, slot.MemoryBytes)
		}
	}
	return recommender.Percentile(use, 0.5)
}
