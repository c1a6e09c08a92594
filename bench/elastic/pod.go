package main

import (
	"math"
	"slices"
)

// Times are in seconds since the start of a series, and CPU is in millicores.
const (
	tick   = 5 // the step of the simulation, and the time from a decision to a resized pod
	minute = 60
	hour   = 60 * minute
	day    = 24 * hour

	scrapeInterval = 15
	counterAge     = 10 // of the counters in a scrape
	nodeCPU        = 64000
)

// pod is a Guaranteed pod on a node with room for it. Demand above its limit is lost.
type pod struct {
	demand []float64 // by tick
	limit  int64
	phase  int     // shifts its scrapes and sweeps against the demand; a multiple of tick
	jitter float64 // the standard deviation of demand between CFS periods, as a share of it; it only shows as throttling

	now                     int
	limits, used, throttled []float64 // by tick; throttling is a share of wall time
	resizes                 []resize
	signals                 []int // their times
}

// resize is a new limit. The zero value is none.
type resize struct {
	limit int64
	cause string
	time  int // when it took effect
}

// sizer is called at every tick, and returns the resize that it asks for.
type sizer func() resize

// run plays the demand in a closed loop.
func (p *pod) run(newSizer func(*pod) sizer) {
	decide := newSizer(p)
	var next resize
	for i, demand := range p.demand {
		p.now = i * tick
		next.limit, next.time = min(next.limit, nodeCPU), p.now
		if next.limit > 0 && next.limit != p.limit {
			p.limit, p.resizes = next.limit, append(p.resizes, next)
		}
		next = decide()
		p.serve(demand)
	}
}

func (p *pod) serve(demand float64) {
	limit, throttled := float64(p.limit), 0.0
	switch {
	case demand > limit:
		throttled = 1
	case p.jitter > 0: // the share of a normal distribution that is above the limit
		throttled = math.Erfc((limit/demand-1)/p.jitter/math.Sqrt2) / 2
	}
	p.limits, p.used, p.throttled = append(p.limits, limit), append(p.used, min(demand, limit)), append(p.throttled, throttled)
}

// isDue reports whether a timer with the interval fires now. None does before there is anything to scrape.
func (p *pod) isDue(interval int) bool { return p.now > counterAge && (p.now+p.phase)%interval == 0 }

// scraped returns the latest seconds of a series that a scrape shows.
func (p *pod) scraped(series []float64, seconds int) []float64 {
	end := (p.now - counterAge) / tick
	return series[max(0, end-seconds/tick):end]
}

func mean(values []float64) float64 {
	var sum float64
	for _, value := range values {
		sum += value
	}
	return sum / float64(len(values))
}

// score is how well a pod was sized, or the mean of that over several pods.
type score struct {
	Series       int     `json:"series"`
	Unserved     float64 `json:"unserved"` // share of the demand
	Idle         float64 `json:"idle"`     // share of the limit
	Cores        float64 `json:"cores"`    // the mean limit
	Resizes      float64 `json:"resizes_per_day"`
	Signals      float64 `json:"signals_per_day"`
	ShortMinutes float64 `json:"short_minutes_per_day"`
}

// scoreFrom scores the run from a time on.
func (p *pod) scoreFrom(from int) score {
	first, shortTicks := from/tick, 0
	for i := first; i < len(p.demand); i++ {
		if p.demand[i] > p.limits[i] {
			shortTicks++
		}
	}
	demand, used, limit := mean(p.demand[first:]), mean(p.used[first:]), mean(p.limits[first:])
	days := float64(len(p.demand)*tick-from) / day
	earlyResizes, _ := slices.BinarySearchFunc(p.resizes, from, func(r resize, at int) int { return r.time - at })
	earlySignals, _ := slices.BinarySearch(p.signals, from)
	s := score{
		Series: 1, Idle: 1 - used/limit, Cores: limit / 1000, ShortMinutes: float64(shortTicks) * tick / minute / days,
		Resizes: float64(len(p.resizes)-earlyResizes) / days, Signals: float64(len(p.signals)-earlySignals) / days,
	}
	if demand > 0 {
		s.Unserved = 1 - used/demand
	}
	return s
}

// add includes other series in the mean. All series have the same weight.
func (s *score) add(other score) {
	s.Series += other.Series
	weight := float64(other.Series) / float64(s.Series)
	s.Unserved += weight * (other.Unserved - s.Unserved)
	s.Idle += weight * (other.Idle - s.Idle)
	s.Cores += weight * (other.Cores - s.Cores)
	s.Resizes += weight * (other.Resizes - s.Resizes)
	s.Signals += weight * (other.Signals - s.Signals)
	s.ShortMinutes += weight * (other.ShortMinutes - s.ShortMinutes)
}
