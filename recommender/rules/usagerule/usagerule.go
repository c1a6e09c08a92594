// Package usagerule sizes a service by what it used in the last days.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package usagerule

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule gives a service the CPU that was enough most of the time, or throughout the last hour if that is more, with some headroom. It reads
// usage in slots, which are intervals of ten minutes. Noise is how much the usage varies from one slot to the next.
//
// It does not raise a request merely to restore the full headroom. A request stays as long as it covers the usage without CPUHeadroom, and
// with half of the headroom for noise.
type Rule struct {
	CPUPercentile float64       // the share of the time for which CPU has to be enough
	CPUWindow     time.Duration // how far back usage counts; a shorter window follows the load closer and changes sizes more often
	CPUHeadroom   float64       // is added to that percentile, as a share of it

	// NoiseHeadroom, if it is not 0, keeps CPU above the usual load too, by this multiple of how much usage varies from slot to slot.
	// A fixed headroom would be wasted on a steady service, and too little for a noisy one.
	NoiseHeadroom float64

	Memory Memory // how memory is sized
}

// Balanced returns the rule of the default profile. The rule Live, whose CPU request follows the load, falls back to this one where that is
// not possible.
func Balanced(memory Memory) Rule {
	return Rule{CPUPercentile: 0.97, CPUWindow: recommender.Window, NoiseHeadroom: 1.5, Memory: memory}
}

// Traits tells the recommender how long a peak of memory counts, and whether it may let the CPU request follow the load.
func (r Rule) Traits() recommender.Traits {
	traits := r.Memory.traits()
	traits.MayFollowLoad = r.NoiseHeadroom > 0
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

const (
	slotsPerHour = int(time.Hour / recommender.SlotLength)

	usualPercentile = 0.9  // the usual load is this percentile of the usage
	leastHeadroom   = 0.04 // above the usual load of a service without any noise
	mostHeadroom    = 0.5  // the most headroom that noise may lead to

	// roomyHeadroom replaces the headroom for noise where usage has to stay well below the request.
	roomyHeadroom = 0.2
)

// needCPU sets the CPU in need. Each call of need.Set replaces the amount, and adds a clause to the explanation. An amount of 0 means
// unknown. There are four steps:
//
//  1. used is the CPUPercentile of the usage, or the lowest slot of the last hour if that is more.
//  2. The need is used plus CPUHeadroom.
//  3. usual is the 90th percentile of the usage. The need is raised to usual plus the headroom for noise.
//  4. A request below the need stays if it is at least enough. That is used, or usual plus half of its headroom if that is more.
//
// For example, under Balanced, used is 1000m, usual is 900m, and the noise is 10 %. The headroom for noise is 4 % + 1.5 * 10 % = 19 %, so
// the need is 1071m. A request of 1000m stays, and one of 950m is raised to 1071m.
func (r Rule) needCPU(h *recommender.History, need *recommender.Need) {
	use := h.CPU(h.Now.Add(-r.CPUWindow))
	if len(use) == 0 {
		need.Set(size.CPU, 0, "its typical CPU usage is not known yet")
		return
	}
	// The last hour counts with its lowest slot, and not with its mean. A burst would raise the mean, but it is over before a resize could
	// help, and comes back after the next scale-down.
	var lastHourMin int64
	if len(use) >= slotsPerHour {
		lastHourMin = slices.Min(use[len(use)-slotsPerHour:])
	}
	noise := noiseOf(use) // This comes first, because Percentile reorders the values.
	used := recommender.Percentile(use, r.CPUPercentile)
	why := fmt.Sprintf("%.4g %% of the time in the last %s it used at most %s", 100*r.CPUPercentile, h.DescribeWindow(r.CPUWindow), recommender.Cores(used))
	if lastHourMin > used {
		used, why = lastHourMin, "throughout the last hour it used at least "+recommender.Cores(lastHourMin)
	}
	if used == 0 && h.Pods.LowPriority { // Placeholder pods, which only reserve room on nodes, really use none.
		need.Set(size.CPU, 0, "it uses no CPU, which gives nothing to size it by")
		return
	}
	if used == 0 {
		need.Set(size.CPU, 0, "its CPU usage is reported as 0, which no running service has")
		return
	}
	need.Set(size.CPU, used, why, recommender.Value{Name: "used_cpu_millis", Value: float64(used)})
	// Some services, such as databases, must stay well below their request. They get a fixed headroom in place of the one for noise.
	if r.NoiseHeadroom > 0 && h.NeedsCPUHeadroom() {
		r.CPUHeadroom, r.NoiseHeadroom = max(r.CPUHeadroom, roomyHeadroom), 0
	}
	if r.CPUHeadroom > 0 {
		addHeadroom(need, size.CPU, r.CPUHeadroom)
	}
	enough := used // the smallest current request that is not raised
	if r.NoiseHeadroom > 0 {
		usual := max(lastHourMin, recommender.Percentile(use, min(usualPercentile, r.CPUPercentile)))
		headroom := withNoise(leastHeadroom, r.NoiseHeadroom*noise)
		enough = max(enough, recommender.WithHeadroom(usual, headroom/2))
		if amount := recommender.WithHeadroom(usual, headroom); amount > need.Size.CPUMillis {
			need.Set(size.CPU, amount, fmt.Sprintf("its usual load of %s gets %.4g %% headroom for how much it varies, which is %s",
				recommender.Cores(usual), 100*headroom, recommender.Amount(size.CPU, amount)))
		}
	}
	if current := h.Current.CPUMillis; enough <= current && current < need.Size.CPUMillis {
		need.Set(size.CPU, current,
			"CPU grows only when usage comes closer to the request, so it keeps "+recommender.Amount(size.CPU, current))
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
