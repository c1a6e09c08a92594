package main

import (
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Times are in minutes since the start of the play.
const (
	hour = 60
	day  = 24 * hour

	installed = 8 * day           // A contender has watched until then, and acts from then on. Harm counts at once.
	settled   = installed + 2*day // Requests count from then on.
	end       = settled + 7*day
)

func timeOf(minute int) time.Time {
	return time.Date(2024, time.January, 1, 0, minute, 0, 0, time.UTC)
}

// price returns what CPU and memory cost in a month.
func price(cpu, memory float64) float64 { return 20*cpu/1000 + 3*memory/gi }

func priceOf(r kube.Resources) float64 { return price(float64(r.CPURequest), float64(r.MemoryRequest)) }

// sizer is a contender at work on one workload.
type sizer interface {
	// resize may change the sizes at the beginning of a minute.
	resize(p *play)
	// observe is called at its end.
	observe(p *play)
}

// play is a workload under way. Its nodes have room, and all its pods have the same size.
type play struct {
	*workload

	minute    int
	replicas  int
	ready     int               // the first so many pods serve
	isRenewed bool              // all pods are new, after a release or for a run of a CronJob
	sizes     []kube.Resources  // by container
	played    []playedContainer // by container
}

// playedContainer is what happens to a container in the present minute.
type playedContainer struct {
	tally *tally

	used      []usage // by ready pod, within the limits
	throttled bool    // a pod has asked for more CPU than its limit
	killed    bool    // the same for memory
}

// tally is how a container has fared. The pools of a DaemonSet add to the same one.
type tally struct {
	pods, requests, used float64 // means of the last week; the last two are prices

	// By minute since the installation, how many pods were ready, and how many of them asked for more than a request:
	ready, short, aboveMemoryRequest [end - installed]int
	killed                           [end - installed]bool // any of them

	reasons [2]map[string]int // for CPU and memory: how often each of Tidemark's reasons has kept the request up in the last week
}

// minutesOfOnePod turns a count of pods for each minute into the minutes a day of an average pod. If one of ten pods is short for an hour
// each day, that makes six minutes. The time between the runs of a CronJob does not lower its number of pods.
func (t *tally) minutesOfOnePod(pods []int) float64 {
	var affected, ready, running float64
	for minute := range pods {
		affected, ready = affected+float64(pods[minute]), ready+float64(t.ready[minute])
		if t.ready[minute] > 0 {
			running++
		}
	}
	const days = (end - installed) / day
	return affected / (ready / running) / days
}

// playWith plays the workload, and adds to the tally of each container. The sizer may be nil.
func (w *workload) playWith(s sizer, tallies []tally) {
	p := &play{workload: w, sizes: w.declared(), played: make([]playedContainer, len(w.containers))}
	for i := range tallies {
		p.played[i].tally = &tallies[i]
	}
	var scaler *controller
	if w.hpa != nil {
		scaler = newController(w)
	}
	totals := make([]usage, len(w.containers))
	for p.minute = range end {
		p.countPods(scaler)
		if s != nil {
			s.resize(p)
		}
		for i := range totals {
			totals[i] = p.serve(i)
		}
		if s != nil {
			s.observe(p)
		}
		if scaler != nil {
			scaler.scale(p.sizes, totals)
		}
	}
}

func (p *play) countPods(scaler *controller) {
	p.replicas, p.ready, p.isRenewed = len(p.pods), len(p.pods), p.releases.begins(p.minute)
	if scaler != nil {
		p.replicas, p.ready = scaler.replicas, scaler.ready
	}
	if p.kind == cronJob {
		p.isRenewed = p.runs.begins(p.minute)
		if !p.runs.covers(p.minute) {
			p.replicas, p.ready = 0, 0
		}
	}
}

// serve plays a minute of one container, and returns its usage in all pods together. Demand above a limit is lost.
func (p *play) serve(container int) (total usage) {
	c, has := &p.played[container], p.sizes[container]
	var highest usage
	var short, aboveMemoryRequest int
	c.used = c.used[:0]
	for _, pod := range p.pods[:p.ready] {
		u := p.demand(&p.containers[container], pod, p.minute, p.ready)
		highest.cpu, highest.memory = max(highest.cpu, u.cpu), max(highest.memory, u.memory)
		if u.cpu > float64(has.CPURequest) {
			short++
		}
		if u.memory > float64(has.MemoryRequest) {
			aboveMemoryRequest++
		}
		if has.CPULimit > 0 {
			u.cpu = min(u.cpu, float64(has.CPULimit))
		}
		u.memory = min(u.memory, float64(has.MemoryLimit))
		u.cache = min(u.cache, float64(has.MemoryLimit)-u.memory)
		c.used = append(c.used, u)
		total = usage{total.cpu + u.cpu, total.memory + u.memory, total.cache + u.cache}
	}
	c.throttled, c.killed = has.CPULimit > 0 && highest.cpu > float64(has.CPULimit), highest.memory > float64(has.MemoryLimit)
	if at := p.minute - installed; at >= 0 {
		c.tally.ready[at] += p.ready
		c.tally.short[at] += short
		c.tally.aboveMemoryRequest[at] += aboveMemoryRequest
		c.tally.killed[at] = c.tally.killed[at] || c.killed
	}
	if p.minute >= settled {
		c.tally.pods += float64(p.replicas) / (end - settled)
		c.tally.requests += float64(p.replicas) * priceOf(has) / (end - settled)
		c.tally.used += price(total.cpu, total.workingSet()) / (end - settled)
	}
	return total
}

// busiest returns the highest usage of any pod in the present minute.
func (c *playedContainer) busiest() (highest usage) {
	for _, u := range c.used {
		highest = usage{max(highest.cpu, u.cpu), max(highest.memory, u.memory), max(highest.cache, u.cache)}
	}
	return highest
}
