// Package vpa runs the estimators of the Kubernetes Vertical Pod Autoscaler on recorded usage.
package vpa

import (
	"fmt"
	"math"
	"sync"
	"time"

	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/logic"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/recommender/model"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The defaults of the Vertical Pod Autoscaler's recommender and updater.
const (
	Percentile      = 0.90
	Margin          = 1.15
	MinCPUMillis    = 25
	MinMemoryMiB    = 250
	lowerPercentile = 0.50
	upperPercentile = 0.95
	confidence      = 24 * time.Hour

	podLifetime = 12 * time.Hour   // --in-recommendation-bounds-eviction-lifetime-threshold
	minChange   = 0.10             // --pod-update-threshold
	quickKill   = 10 * time.Minute // --evict-after-oom-threshold
)

// Contender is the Vertical Pod Autoscaler: histograms, estimators and the handling of kills are its own code, with its defaults but
// for the percentile and the margin. The percentile is that of the target of CPU and of memory; the upper bound, which may not
// lie below the target, follows it. When a size takes effect is decided as its updater does, see pod.
func Contender(percentile, margin float64) backtest.Contender {
	return contenderOf(percentile, margin, pod{})
}

// InPlace is like Contender, but with in-place updates. Its memory limit is ratio times its request.
func InPlace(percentile, margin, ratio float64) backtest.Contender {
	c := contenderOf(percentile, margin, pod{inPlace: true})
	c.Name += " in place"
	c.MemoryLimitRatio, c.Params["memory_limit_ratio"] = ratio, ratio
	return c
}

func contenderOf(percentile, margin float64, first pod) backtest.Contender {
	return backtest.Contender{
		Name: fmt.Sprintf("vpa p%.0f x%.2f", 100*percentile, margin), Params: map[string]any{"percentile": percentile, "margin": margin},
		New: func(service *backtest.Service) backtest.Sizing {
			v := newAutoscaler(percentile, margin, first)
			v.samples = service.Samples
			return v.Size
		},
	}
}

// NewInPlace returns an autoscaler with the defaults and in-place updates. It sees only the usage that is passed to Observe.
func NewInPlace() *Autoscaler { return newAutoscaler(Percentile, Margin, pod{inPlace: true}) }

func newAutoscaler(percentile, margin float64, first pod) *Autoscaler {
	estimators, state := newEstimators(percentile, margin), model.NewAggregateContainerState()
	return &Autoscaler{estimators: estimators, state: state, container: model.NewContainerState(nil, state), pod: first}
}

func newEstimators(percentile, margin float64) logic.PodResourceRecommender {
	configure()
	upper := max(upperPercentile, percentile)
	return logic.CreatePodResourceRecommender(logic.RecommendationConfig{
		SafetyMarginFraction: margin - 1,
		PodMinCPUMillicores:  MinCPUMillis, PodMinMemoryMb: MinMemoryMiB,
		TargetCPUPercentile: percentile, LowerBoundCPUPercentile: lowerPercentile, UpperBoundCPUPercentile: upper,
		TargetMemoryPercentile: percentile, LowerBoundMemoryPercentile: lowerPercentile, UpperBoundMemoryPercentile: upper,
		ConfidenceIntervalCPU: confidence, ConfidenceIntervalMemory: confidence,
	})
}

// configure makes the constants that all histograms share, before several goroutines would.
var configure = sync.OnceFunc(func() { model.GetAggregationsConfig() })

// Autoscaler is the Vertical Pod Autoscaler for a service, which is one pod with one container.
type Autoscaler struct {
	estimators logic.PodResourceRecommender
	state      *model.AggregateContainerState
	container  *model.ContainerState
	samples    []backtest.Sample // that it has not seen
	kills      int               // that it has seen
	pod        pod
}

// Size keeps the size unless the updater would give the pod another.
func (v *Autoscaler) Size(h *recommender.History) size.Size {
	for len(v.samples) > 0 && v.samples[0].Time <= h.Now.Unix() {
		v.Observe(v.samples[0])
		for ; v.kills < len(h.Signals) && h.Signals[v.kills].Time.Unix() < v.samples[0].Time; v.kills++ {
			at := time.Unix(v.samples[0].Time, 0).UTC()
			v.pod.kill(at)
			request := h.Signals[v.kills].MemoryBytes
			if h.Limits.Known {
				request = h.Current.MemoryBytes
			}
			// It refuses kills that are older than a day, which these are not.
			_ = v.container.RecordOOM(at, model.MemoryAmountFromBytes(float64(request)))
		}
		v.samples = v.samples[1:]
	}
	if v.state.TotalSamplesCount == 0 {
		return h.Current
	}
	of := v.estimators.GetRecommendedPodResources(model.ContainerNameToAggregateStateMap{"main": v.state})["main"]
	target := amounts(of.Target)
	if !v.pod.changes(h, target, amounts(of.LowerBound), amounts(of.UpperBound)) {
		return h.Current
	}
	return target
}

// Observe adds a sample, which stands for as many of the Vertical Pod Autoscaler's as it has minutes. Its weight is the same
// whether it is added once or for each of them, since all are as long; only their number, which the confidence depends on, has
// to be told.
func (v *Autoscaler) Observe(s backtest.Sample) {
	at := time.Unix(s.Time, 0).UTC()
	if s.CPUKnown {
		v.container.AddSample(&model.ContainerUsageSample{
			MeasureStart: at, Usage: model.CPUAmountFromCores(s.CPUMillis / 1000), Resource: model.ResourceCPU,
		})
		v.state.TotalSamplesCount += int(max(1, s.Seconds/60)) - 1
	}
	if s.MemoryKnown && s.MemoryBytes > 0 { // No running container uses none. At the start of a day, a 0 would hide all peaks of that day.
		v.container.AddSample(&model.ContainerUsageSample{
			MeasureStart: at, Usage: model.MemoryAmountFromBytes(s.MemoryBytes), Resource: model.ResourceMemory,
		})
	}
}

// amounts takes over amounts of the Vertical Pod Autoscaler, which are millicores and bytes too.
func amounts(of model.Resources) size.Size {
	return size.Size{CPUMillis: int64(of[model.ResourceCPU]), MemoryBytes: int64(of[model.ResourceMemory])}
}

// pod tells when the updater gives a pod another size (pkg/updater/priority/update_priority_calculator.go, AddPod): when a
// resource lies outside of its bounds; or when the pod is 12 hours old and the changes of all resources, as shares of what they
// are, add up to 10 %; or when the container was killed for lack of memory within 10 minutes of its start and the size would
// change. It is written anew because the original wants whole pods, which would take most of the time.
type pod struct {
	inPlace bool // a change makes no new pod
	size    size.Size
	started time.Time // when the pod was made
	killed  time.Time // when the container was killed last; it starts again at once
	quick   bool      // that was soon after its start
}

func (p *pod) kill(at time.Time) {
	start := p.started
	if p.killed.After(start) {
		start = p.killed
	}
	p.killed, p.quick = at, at.Sub(start) < quickKill
}

func (p *pod) changes(h *recommender.History, target, lower, upper size.Size) bool {
	if h.Current != p.size && (!p.inPlace || p.started.IsZero()) {
		p.size, p.started = h.Current, h.Now
	}
	return p.isDue(h.Now, recommendation{h.Current, target, lower, upper})
}

// recommendation is the requests of a container, beside what the estimators say.
type recommendation struct{ has, target, lower, upper size.Size }

func (p *pod) isDue(now time.Time, containers ...recommendation) bool {
	change := 0.0
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		var has, target int64
		for _, c := range containers {
			request := c.has.Get(r)
			if request == 0 { // It was not recorded, or is not controlled.
				continue
			}
			if request < c.lower.Get(r) || request > c.upper.Get(r) {
				return true
			}
			has, target = has+request, target+c.target.Get(r)
		}
		change += math.Abs(float64(has-target)) / float64(max(has, 1))
	}
	if p.quick && now.Sub(p.killed) < quickKill {
		return change > 0
	}
	return now.Sub(p.started) >= podLifetime && change >= minChange
}
