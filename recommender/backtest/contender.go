package backtest

import (
	"math"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Contender is one of the ways to size services that a backtest compares, such as a policy or a simple baseline. A backtest replays the
// recorded usage of a service, which is one container of a workload, and asks the contender for its size as time passes.
type Contender struct {
	Name   string
	Params map[string]any                // only shown in the results
	New    func(service *Service) Sizing // returns the function that is asked for the size of this service

	// MemoryLimitRatio, if it is not 0, gives a service whose limits are unknown a memory limit of so many times its first request.
	MemoryLimitRatio float64
	// Guaranteed gives such a service limits that equal its requests. Its CPU limit then throttles it, and a policy may add CPU for the
	// duration of a surge.
	Guaranteed bool

	policies Policies // set by ByPolicy and ByRule, so that the policy decides the limits too; nil for the baselines
}

// Play replays a service. With [ByPolicy] and [ByRule], limits change as the server decides. With other contenders, they keep
// their ratio to the requests.
func (c Contender) Play(service *Service) Track {
	if (c.MemoryLimitRatio > 0 || c.Guaranteed) && !service.Limits.Known {
		limited := *service
		// The first size is the one that was provisioned, or else the peak of the first day (warmupSeconds).
		first := service.firstSize(service.Samples[0].Time - service.Samples[0].Seconds + warmupSeconds)
		limited.Limits = size.Limits{Known: true, MemoryBytes: int64(math.Ceil(c.MemoryLimitRatio * float64(first.MemoryBytes)))}
		if c.Guaranteed {
			limited.Limits, limited.Pods.Known = size.Limits{Known: true, CPUMillis: first.CPUMillis, MemoryBytes: first.MemoryBytes}, true
		}
		service = &limited
	}
	if c.policies == nil || !service.Limits.Known {
		return Play(service, c.New(service))
	}
	policy := c.policies(service)
	return play(service, func(h *recommender.History) target { return decide(policy, h) })
}

// Policies says by which policy a service is sized.
type Policies func(service *Service) *recommender.Policy

// ByPolicy sizes services as the server does.
func ByPolicy(name string, params map[string]any, policies Policies) Contender {
	return Contender{Name: name, Params: params, policies: policies, New: func(service *Service) Sizing {
		policy := policies(service)
		return func(h *recommender.History) size.Size { return recommender.DecideTarget(policy, h).Target }
	}}
}

// ByRule sizes services as the server would if their policies had another rule.
func ByRule(name string, params map[string]any, rule recommender.Rule, policies Policies) Contender {
	return ByPolicy(name, params, func(service *Service) *recommender.Policy {
		policy := *policies(service)
		policy.Rule = rule
		return &policy
	})
}

// Window is the baseline that most people write first: it gives a service its highest usage in the past length of time, and 15 % more.
func Window(name string, length time.Duration, policies Policies) Contender {
	const margin = 1.15
	return Contender{Name: name, Params: map[string]any{"window_seconds": length.Seconds(), "margin": margin}, New: func(service *Service) Sizing {
		least := policies(service).Min
		return func(h *recommender.History) size.Size {
			var cpu, memory int64
			for _, slot := range h.Since(h.Now.Add(-length)) {
				cpu, memory = max(cpu, slot.CPUMillis), max(memory, slot.MemoryBytes)
			}
			return atLeast(least, margin*float64(cpu), margin*float64(memory))
		}
	}}
}

// Static is a baseline that gives a service twice its mean usage over the whole recording, and never changes that. It has an advantage over
// a real owner, who cannot know that mean beforehand.
func Static(name string, policies Policies) Contender {
	const multiple = 2
	return Contender{Name: name, Params: map[string]any{"multiple_of_mean": multiple}, New: func(service *Service) Sizing {
		var means [2]float64
		for r := range means {
			known := 0
			for i := range service.Samples {
				if use, ok := service.Samples[i].use(size.Resource(r)); ok {
					known++
					means[r] += (use - means[r]) / float64(known)
				}
			}
		}
		fixed := atLeast(policies(service).Min, multiple*means[size.CPU], multiple*means[size.Memory])
		return func(*recommender.History) size.Size { return fixed }
	}}
}

// atLeast returns a size with the given amounts, raised to the policy's minimum. An amount of 0 is unknown and stays 0, which tells the
// replay to leave that resource as it is.
func atLeast(least size.Size, cpu, memory float64) size.Size {
	var s size.Size
	if cpu > 0 {
		s.CPUMillis = max(least.CPUMillis, int64(math.Ceil(cpu)))
	}
	if memory > 0 {
		s.MemoryBytes = max(least.MemoryBytes, int64(math.Ceil(memory)))
	}
	return s
}
