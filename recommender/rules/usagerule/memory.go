package usagerule

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// steadyShare is for explanations only. If the mean usage is at least this share of the peak, they do not call the usage spiky.
	steadyShare = 0.98
	// spikyFrom says when SpikyHeadroom applies in full: if the mean usage is 10 % or more below the peak. Up to there, the headroom rises
	// linearly from Headroom to SpikyHeadroom.
	spikyFrom = 0.1
	// largePodHeadroom is the least headroom of a request that follows the usage, for a pod that takes a large part of its node. A small
	// pod needs less: its many neighbours rarely have their peaks at once, so the node has memory free for its peak.
	largePodHeadroom = 0.15
)

// Memory sizes the memory request of a service. Normally the request covers the highest peak within Window, with some headroom. But a
// service may have a limit that covers that peak, and a request that is cheap to change (History.LimitProtects). The request then covers
// only the recent peak within RequestWindow.
type Memory struct {
	Window        time.Duration // how far back the peak is looked for; 0 means 8 days
	Headroom      float64       // is added to the peak, as a share of it
	SpikyHeadroom float64       // if it is higher, it takes the place of Headroom as the mean falls below the peak

	RequestWindow   time.Duration // how far back the recent peak is looked for; 0 means that the request always covers the Window
	RequestHeadroom float64       // is added to the recent peak; the request stays while it has 0.5 to 1.5 times this headroom
	LimitHeadroom   float64       // is added to the peak of the Window; the limit rises when less than half of this is left
}

func (m Memory) traits() recommender.Traits {
	return recommender.Traits{MemoryWindow: m.Window, RequestWindow: m.RequestWindow, LimitHeadroom: m.LimitHeadroom}
}

// need writes the memory that the service needs into need. Each call of need.Set replaces the amount, and adds a clause to the explanation.
func (m Memory) need(h *recommender.History, need *recommender.Need) {
	if !h.LimitProtects() {
		m.coverWindow(h, need)
		return
	}
	// Also tell the recommender what a request for the whole window would be.
	var whole recommender.Need
	m.coverWindow(h, &whole)
	need.WindowMemoryBytes = whole.Size.MemoryBytes
	m.followUsage(h, need)
}

// followUsage asks for the recent peak with headroom, unless the service has about that much.
func (m Memory) followUsage(h *recommender.History, need *recommender.Need) {
	peak := setPeak(h, need, min(m.RequestWindow, cmp.Or(m.Window, recommender.Window)))
	if peak == 0 {
		return
	}
	headroom := m.RequestHeadroom
	if h.Pods.LargeOnNode && headroom < largePodHeadroom {
		headroom = largePodHeadroom
		need.Set(size.Memory, peak, "its pods request over a fifth of their node, so they get more headroom")
	}
	amount := addHeadroom(need, size.Memory, headroom)
	least, most := recommender.WithHeadroom(peak, 0.5*headroom), recommender.WithHeadroom(peak, 1.5*headroom)
	if current := h.Current.MemoryBytes; current != amount && least <= current && current <= most {
		need.Set(size.Memory, current, fmt.Sprintf("the request stays while its headroom is from %.4g to %.4g %%, so it keeps %s",
			50*headroom, 150*headroom, recommender.Amount(size.Memory, current)))
	}
}

// setPeak sets the need to the peak of a window, and returns that.
func setPeak(h *recommender.History, need *recommender.Need, window time.Duration) int64 {
	since := h.Now.Add(-window)
	peak := h.MemoryPeak(since)
	if peak == 0 {
		need.Set(size.Memory, 0, "no memory usage data in the last "+h.DescribeWindow(window))
		return 0
	}
	need.Set(size.Memory, peak, fmt.Sprintf("in the last %s it used at most %s", h.DescribeWindow(window), h.DescribeMemoryPeak(since)),
		recommender.Value{Name: "used_memory_bytes", Value: float64(peak)})
	return peak
}

// coverWindow asks for the peak of the whole window with headroom.
func (m Memory) coverWindow(h *recommender.History, need *recommender.Need) {
	window := cmp.Or(m.Window, recommender.Window)
	peak := setPeak(h, need, window)
	if peak == 0 {
		return
	}
	headroom := m.Headroom
	if m.SpikyHeadroom > headroom { // usage that has varied is more likely to exceed its peak
		mean := meanMemory(h.Since(h.Now.Add(-window)), peak)
		spikiness := min(1, (1-mean/float64(peak))/spikyFrom)
		more := math.Round(100*spikiness*(m.SpikyHeadroom-headroom)) / 100
		headroom += more
		if more > 0 && mean < steadyShare*float64(peak) {
			need.Set(size.Memory, peak, fmt.Sprintf("its average is %.1f %% below that, and spiky usage gets up to %.4g %% headroom instead of %.4g %%",
				100*(1-mean/float64(peak)), 100*m.SpikyHeadroom, 100*m.Headroom))
		}
	}
	addHeadroom(need, size.Memory, headroom)
}

// meanMemory returns the mean usage of the slots, or the peak if none is known. A slot is ten minutes of usage.
func meanMemory(slots []recommender.Slot, peak int64) float64 {
	var sum, count float64
	for i := range slots {
		if use := slots[i].MemoryBytes; slots[i].MemoryReplicas > 0 && use > 0 {
			sum += float64(use)
			count++
		}
	}
	if count == 0 {
		return float64(peak)
	}
	return sum / count
}
