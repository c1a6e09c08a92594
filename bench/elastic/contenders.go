package main

import (
	"math"

	"github.com/tidemark-project/tidemark/bench/internal/vpa"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// contender is one way to size a pod.
type contender struct {
	name, description string
	newSizer          func(*pod) sizer
}

var contenders = []contender{
	{"balanced", "Tidemark's default policy", byProfile("balanced")},
	{"live", "Tidemark's default policy with the rule live", byProfile("live")},
	{"vpa", "VPA's own estimators with their defaults, and our model of its updater, in place", byVPA},
	{"neon-model", "our model of Neon's rule, not its code: the load of a minute divided by 0.9, in quarter cores", likeNeon(0.9)},
	{"neon-model-0.6", "our model of that rule with more headroom: the load divided by 0.6", likeNeon(0.6)},
}

// byVPA takes a sample and decides once a minute, as the Vertical Pod Autoscaler does.
func byVPA(p *pod) sizer {
	autoscaler := vpa.NewInPlace()
	return func() resize {
		if !p.isDue(minute) {
			return resize{}
		}
		now := timeOf(p.now)
		autoscaler.Observe(backtest.Sample{Time: now.Unix(), Seconds: minute, CPUMillis: mean(p.scraped(p.used, scrapeInterval)), CPUKnown: true})
		return resize{limit: autoscaler.Size(&recommender.History{Now: now, Current: size.Size{CPUMillis: p.limit}}).CPUMillis}
	}
}

// likeNeon divides the load average by a target utilization at every tick. Demand stands in for the run queue, which no limit hides.
func likeNeon(utilization float64) func(*pod) sizer {
	const (
		step   = 250
		weight = 0.08 // of 5 seconds in the kernel's load average of one minute
	)
	return func(p *pod) sizer {
		load := p.demand[0]
		return func() resize {
			load += weight * (p.demand[max(0, p.now/tick-1)] - load)
			return resize{limit: step * int64(max(1, math.Round(load/utilization/step)))}
		}
	}
}
