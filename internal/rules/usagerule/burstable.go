package usagerule

import (
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Burstable lets both requests follow usage in place, and keeps the memory limit above the peak of 8 days. A service whose limit
// cannot protect it, such as that of a Guaranteed pod, is sized by Live.
type Burstable struct {
	Live

	RequestWindow   time.Duration // how far back the peak for the memory request is looked for
	RequestHeadroom float64       // more than that peak, as a share of it; the request stays while from half of it to 1.5 times as much is left
	LimitHeadroom   float64       // more than the peak of Live.MemoryWindow; the limit rises when less than half of it is left
}

// Traits adds the memory request to what Live resizes often.
func (r Burstable) Traits() recommender.Traits {
	traits := r.Live.Traits()
	traits.RequestWindow, traits.LimitHeadroom = r.RequestWindow, r.LimitHeadroom
	return traits
}

// Need implements recommender.Rule.
func (r Burstable) Need(h *recommender.History) recommender.Need {
	if !h.LimitProtects() {
		return r.Live.Need(h)
	}
	var need recommender.Need
	r.needCPU(h, &need)
	follow(h, &need, size.Memory, h.MemoryPeak(h.Now.Add(-r.RequestWindow)), r.RequestWindow, r.RequestHeadroom)
	return need
}
