// Package usagerule sizes a service by what it used in the last days.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package usagerule

import (
	"fmt"
	"math"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule gives a service the CPU that has covered its peaks most of the time, with some headroom. It reads usage in slots, which are
// intervals of ten minutes. The peak of a slot is the usage in its busiest minute, so bursts count if they recur.
//
// It does not raise a request merely to restore the full headroom. A request stays as long as it has half of that.
type Rule struct {
	CPUPercentile float64       // the share of the slots whose peak the CPU has to cover
	CPUWindow     time.Duration // how far back usage counts; a shorter window follows the load closer and changes sizes more often
	CPUHeadroom   float64       // is added to that percentile, as a share of it

	// CautiousHeadroom, if it is higher, takes the place of CPUHeadroom where usage has to stay well below the request, as for a database.
	CautiousHeadroom float64
	// NoiseHeadroom adds more headroom for a noisy service: this multiple of how much its peaks vary from one slot to the next.
	NoiseHeadroom float64

	Memory Memory // how memory is sized
}

// balancedHeadroom is the CPUHeadroom of the default profile.
const balancedHeadroom = 0.08

// Balanced returns the rule of the default profile. The rule Live, whose CPU request follows the load, falls back to this one where that is
// not possible.
func Balanced(memory Memory) Rule {
	return Rule{CPUPercentile: 0.9, CPUWindow: recommender.Window, CPUHeadroom: balancedHeadroom, CautiousHeadroom: 0.2, Memory: memory}
}

// Traits tells the recommender how long a peak of memory counts, and whether it may let the CPU request follow the load. It may not for
// somebody who has asked for more headroom than the default has.
func (r Rule) Traits() recommender.Traits {
	traits := r.Memory.traits()
	traits.MayFollowLoad = r.CPUHeadroom <= balancedHeadroom
	return traits
}

// Need implements recommender.Rule. The recommender decides for each service whether its CPU request follows the load. If so, only the last
// hour of CPU usage counts.
func (r Rule) Need(h *recommender.History) recommender.Need {
	if h.FollowsLoad() {
		return Live{CPUWindow: time.Hour, CPUHeadroom: LiveHeadroom, Memory: r.Memory}.Need(h)
	}
	var need recommender.Need
	r.needCPU(h, &need)
	r.Memory.need(h, &need)
	return need
}

// mostHeadroom is the most headroom that noise may lead to.
const mostHeadroom = 0.5

// needCPU sets the CPU in need. Each call of need.Set replaces the amount, and adds a clause to the explanation. An amount of 0 means
// unknown. There are three steps:
//
//  1. The usual load is the CPUPercentile of the peaks, or the lower peak of the last two slots if that is more.
//  2. The need is the usual load with headroom.
//  3. A request below the need stays if it has half of that headroom.
//
// For example, under Balanced, a usual load of 1000m needs 1080m. A request of 1040m stays, and one of 1030m is raised to 1080m.
func (r Rule) needCPU(h *recommender.History, need *recommender.Need) {
	headroom := r.CPUHeadroom
	if h.NeedsCPUHeadroom() {
		headroom = max(headroom, r.CautiousHeadroom)
	}
	peaks := h.CPUPeaks(h.Now.Add(-r.CPUWindow), headroom)
	if len(peaks.Millis) == 0 {
		need.Set(size.CPU, 0, "its typical CPU usage is not known yet")
		return
	}
	if r.NoiseHeadroom > 0 {
		headroom = withNoise(headroom, r.NoiseHeadroom*noiseOf(peaks.Millis))
	}
	usual := peaks.Percentile(r.CPUPercentile)
	why := fmt.Sprintf("in the last %s, %.4g %% of its peaks were at most %s", h.DescribeWindow(r.CPUWindow), 100*r.CPUPercentile, recommender.Cores(usual))
	// A percentile of days takes hours to notice that the load has grown. One high slot may be a burst that is over before a resize could
	// help, so it takes two.
	if present := h.PresentCPUPeak(headroom); present > usual {
		usual, why = present, "in the last 20 minutes it has twice used at least "+recommender.Cores(present)
	}
	if usual == 0 && h.Pods.LowPriority { // Placeholder pods, which only reserve room on nodes, really use none.
		need.Set(size.CPU, 0, "it uses no CPU, which gives nothing to size it by")
		return
	}
	if usual == 0 {
		need.Set(size.CPU, 0, "its CPU usage is reported as 0, which no running service has")
		return
	}
	need.Set(size.CPU, usual, why, recommender.Value{Name: "used_cpu_millis", Value: float64(usual)})
	if headroom == 0 {
		return
	}
	amount, enough := addHeadroom(need, size.CPU, headroom), recommender.WithHeadroom(usual, headroom/2)
	if current := h.Current.CPUMillis; enough <= current && current < amount {
		need.Set(size.CPU, current, "CPU grows only when usage comes closer to the request, so it keeps "+recommender.Amount(size.CPU, current))
	}
}

// noiseOf returns the mean difference between one value and the next, as a share of the mean value.
func noiseOf(use []int64) float64 {
	var sum, steps int64
	for i, used := range use {
		sum += used
		if i > 0 {
			steps += max(used-use[i-1], use[i-1]-used)
		}
	}
	return float64(steps) / float64(max(sum, 1))
}

// withNoise adds to a headroom what noise calls for, in whole percent.
func withNoise(headroom, forNoise float64) float64 {
	return max(headroom, min(mostHeadroom, math.Round(100*(headroom+forNoise))/100))
}

// addHeadroom raises the need for a resource by a share of it, and returns the result.
func addHeadroom(need *recommender.Need, r size.Resource, headroom float64) int64 {
	amount := recommender.WithHeadroom(need.Size.Get(r), headroom)
	need.Set(r, amount, fmt.Sprintf("with %.4g %% headroom, that is %s", 100*headroom, recommender.Amount(r, amount)))
	return amount
}
