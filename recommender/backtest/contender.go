package backtest

import (
	"math"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Contender is one of the ways to size services that a backtest compares, such as a policy or a simple baseline.
type Contender struct {
	Name   string
	Params map[string]any
	New    func(service *Service) Sizing

	// MemoryLimitRatio, if it is not 0, gives a service whose limits are unknown a memory limit of so many times its first request.
	MemoryLimitRatio float64
	// Guaranteed makes such a service a pod whose limits equal its requests. Its CPU limit throttles it, and it gets temporary CPU.
	Guaranteed bool

	policies Policies // decide the limits, if the contender sizes as the server does
}

// Play replays a service. With [ByPolicy] and [ByRule], limits change as the server decides. With other contenders, they keep
// their ratio to the requests.
func (c Contender) Play(service *Service) Track {
	if (c.MemoryLimitRatio > 0 || c.Guaranteed) && !service.Limits.Known {
		limited := *service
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
		return func(h *recommender.History) size.Size { return recommender.Decide(policy, h).Target }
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

// Window gives a service the highest use of the past hours and 15 % more: what most people write first.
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

// Static gives a service twice its mean use, once and for all. Nobody knows that mean beforehand.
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

// atLeast returns a size with the amounts that are known, but no less than the policy allows.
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
