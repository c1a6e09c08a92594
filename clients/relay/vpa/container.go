package vpa

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/clients/relay"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file decides what the status of a VerticalPodAutoscaler says about one container. Tidemark's recommendation asks for a change from a
// current size to a target. A step is that change for one request, of CPU or of memory.
//  1. possibleSteps finds the steps that VPA can make, and cuts them to its minAllowed and maxAllowed.
//  2. status turns the steps into the container's entry in the status. VPA's updater changes a pod whose request is outside the bounds of
//     that entry. So a raise from 1Gi to 2Gi is written as a target and a lowerBound of 2Gi, and a decrease as a target and an upperBound.
//     Without a step, the entry repeats what the pods have (kept).
//  3. progress counts the pods that have the new size.
//
// Two things are called policy. c.policy is the container's entry in VPA's resourcePolicy. "The policy" in error messages is Tidemark's own
// configuration for the service.

// dimension is a resource that VPA sets. Amounts of CPU are in millicores, and amounts of memory in bytes.
type dimension corev1.ResourceName

const (
	cpu    = dimension(corev1.ResourceCPU)
	memory = dimension(corev1.ResourceMemory)
)

var dimensions = []dimension{cpu, memory}

// amounts is a Size (requests) or Limits of Tidemark's API.
type amounts interface {
	GetCpuMillis() int32
	GetMemoryBytes() int64
}

func (d dimension) of(a amounts) int64 {
	if d == cpu {
		return int64(a.GetCpuMillis())
	}
	return a.GetMemoryBytes()
}

func (d dimension) request(r kube.Resources) int64 {
	if d == cpu {
		return r.CPURequest
	}
	return r.MemoryRequest
}

// in returns the amount in a list, or 0. An absurdly large quantity is capped, so that it does not overflow.
func (d dimension) in(list corev1.ResourceList) int64 {
	const largest = 1e15
	switch quantity := list[corev1.ResourceName(d)]; {
	case quantity.Sign() <= 0:
		return 0
	case quantity.AsApproximateFloat64() > largest:
		return largest
	case d == cpu:
		return quantity.MilliValue()
	default:
		return quantity.Value()
	}
}

func (d dimension) quantity(amount int64) *resource.Quantity {
	if d == cpu {
		return resource.NewMilliQuantity(amount, resource.DecimalSI)
	}
	return resource.NewQuantity(amount, resource.BinarySI)
}

// set adds an amount to a list, unless it is 0.
func (d dimension) set(list corev1.ResourceList, amount int64) {
	if amount > 0 {
		list[corev1.ResourceName(d)] = *d.quantity(amount)
	}
}

// changes reports whether a recommendation's target has another amount than its current size.
func (d dimension) changes(r *tidemarkv1.Recommendation) bool {
	return d.of(r.GetTarget()) != 0 && d.of(r.GetTarget()) != d.of(r.GetCurrent())
}

// container is one container of an autoscaler's workload.
type container struct {
	autoscaler     *autoscaler
	name           string
	policy         containerPolicy            // its entry in the VerticalPodAutoscaler's resourcePolicy
	recommendation *tidemarkv1.Recommendation // nil if there is none
	replicas       []kube.Resources           // its requests and limits in each pod that has the container
	running        []kube.Resources           // the same for only the running pods
	isAbsent       bool                       // there are pods, and none has it as a regular container
}

func newContainer(a *autoscaler, name string, r *tidemarkv1.Recommendation, pods []*pod) *container {
	c := &container{autoscaler: a, name: name, policy: a.policyOf(name), recommendation: r}
	for _, p := range pods {
		if resources, ok := p.containers[name]; ok {
			c.replicas = append(c.replicas, resources)
			if p.isRunning {
				c.running = append(c.running, resources)
			}
		}
	}
	c.isAbsent = len(pods) > 0 && len(c.replicas) == 0
	return c
}

// step is a change of one request that VPA can make.
type step struct{ from, to int64 }

func (s step) isRaise() bool { return s.to > s.from }

func (s step) isDone(request int64) bool {
	if s.isRaise() {
		return request >= s.to
	}
	return request <= s.to
}

// possibleSteps returns the parts of the recommended change that VPA can make, by resource. If VPA cannot change a resource, obstacle says
// why. If VPA can change neither, obstacle is about the CPU.
func (c *container) possibleSteps() (steps map[dimension]step, obstacle error) {
	steps = map[dimension]step{}
	for _, d := range dimensions {
		if !d.changes(c.recommendation) {
			continue
		}
		s, err := c.step(d)
		if err == nil {
			steps[d] = s
		}
		obstacle = cmp.Or(obstacle, err)
	}
	return steps, obstacle
}

// step returns as much of the recommended change of one resource as the VerticalPodAutoscaler allows. It returns an error if VPA cannot
// make the change, or would do harm by making it.
func (c *container) step(d dimension) (step, error) {
	r := c.recommendation
	wanted := step{d.of(r.GetCurrent()), d.of(r.GetTarget())}
	s := step{wanted.from, c.allowed(d, wanted.to)}
	if err := relay.CheckOptOut(r); err != nil {
		return s, err
	}
	limit := d.of(r.GetCurrentLimits())
	keepsLimit := c.policy.ControlledValues == "RequestsOnly"
	switch {
	case c.isAbsent:
		return s, fmt.Errorf("the pods have no regular container %q, and VPA resizes no init container", c.name)
	case !c.policy.controls(corev1.ResourceName(d)):
		return s, fmt.Errorf("its resourcePolicy leaves out %s of the container %s", d, c.name)
	case s.to == s.from || s.isRaise() != wanted.isRaise():
		return s, fmt.Errorf("its minAllowed or maxAllowed keeps %s from going to %s", d, d.quantity(wanted.to))
	case keepsLimit && limit > 0 && s.isRaise() && s.from >= limit:
		return s, fmt.Errorf("%s is at its limit, which controlledValues RequestsOnly does not raise", d)
	case keepsLimit && limit > 0:
		s.to = min(s.to, limit)
	case !s.isRaise() && limit > 0 && d.of(r.GetTargetLimits()) >= limit:
		// VPA keeps the ratio of the limit to the request, but Tidemark has only decided to lower the request. A lower limit would cause
		// throttling or OOM kills, after which both would be raised again.
		return s, fmt.Errorf("VPA would lower the %s limit with the request, but the policy keeps it: "+
			"write `limits: ratio` in the policy, or set controlledValues to RequestsOnly", d)
	}
	// If a pod has more than the size from which the recommendation was computed, the scale-down may be out of date.
	if !s.isRaise() && slices.ContainsFunc(c.replicas, func(pod kube.Resources) bool { return d.request(withoutNudges(pod)) > s.from }) {
		return s, fmt.Errorf("a pod has more %s than was evaluated", d)
	}
	return s, c.checkDisruption()
}

// withoutNudges removes the few pages of memory that Tidemark's Kubernetes agent may have added to a pod, to make the kubelet repeat a
// resize. They are not part of the container's size.
func withoutNudges(r kube.Resources) kube.Resources {
	r.MemoryRequest, r.MemoryLimit = kube.WithoutNudges(r.MemoryRequest), kube.WithoutNudges(r.MemoryLimit)
	return r
}

// allowed returns the nearest amount within minAllowed and maxAllowed.
func (c *container) allowed(d dimension, amount int64) int64 {
	amount = max(amount, d.in(c.policy.MinAllowed))
	if most := d.in(c.policy.MaxAllowed); most > 0 {
		return min(amount, most)
	}
	return amount
}

// checkDisruption returns an error if VPA might do more to the pods than the recommendation allows.
func (c *container) checkDisruption() error {
	a, r := c.autoscaler, c.recommendation
	evictsOnlyPod := len(c.replicas) == 1 && r.GetCurrent().GetReplicas() == 1 && a.spec.UpdatePolicy.MinReplicas == 1
	switch {
	case !a.mayEvict() || r.GetCurrent().GetReplicas() == 0: // No pod can be evicted.
		return nil
	case r.GetDisruption() < tidemarkv1.Disruption_DISRUPTION_ROLLING:
		return fmt.Errorf("this change must not restart pods, which the updateMode %s may do: use InPlace or Initial", a.mode())
	// A rolling restart needs another replica that serves meanwhile. An urgent raise of memory, as after an OOM kill, goes ahead anyway.
	case r.GetDisruption() == tidemarkv1.Disruption_DISRUPTION_ROLLING && evictsOnlyPod && !model.IsUrgent(r, size.Memory):
		return errors.New("with minReplicas 1 VPA may evict the only pod: write `disruption: restart` in the policy to allow that")
	default:
		return nil
	}
}

// isUnderWay reports whether the VerticalPodAutoscaler's status already asks for a step. The status is the only record of a change in
// progress, so the agent loses nothing when it restarts.
func (c *container) isUnderWay(d dimension, s step) bool {
	published := c.autoscaler.published(c.name)
	if s.isRaise() {
		return d.in(published.LowerBound) == s.to
	}
	return d.in(published.UpperBound) == s.to
}

// kept returns the request to publish while no change is asked for. That is the largest request of any pod, so that no pod loses anything.
// The recommendation's current size would not do: it is out of date for a while after a change by hand, and stays the old size until the
// last pod has been resized.
func (c *container) kept(d dimension) int64 {
	// For a workload without pods, the current size is only that of the template. So prefer the target that was published last.
	if len(c.replicas) == 0 {
		return cmp.Or(d.in(c.autoscaler.published(c.name).Target), d.of(c.recommendation.GetCurrent()))
	}
	var largest int64
	for _, resources := range c.replicas {
		largest = max(largest, d.request(resources))
	}
	return largest
}

// status returns the container's entry for the VerticalPodAutoscaler's status, given the steps that VPA should make now.
//
// Only a resource with a step gets a lower or an upper bound, which makes VPA's updater act in its next loop. Without a bound, the updater
// changes only a pod that is 12 hours old and 10 % off the target, or that was OOM-killed soon after its start. Under updateMode Off
// nothing acts on the status, so it shows Tidemark's target. The target is empty if VPA has nothing to set.
func (c *container) status(steps map[dimension]step) containerStatus {
	s := containerStatus{
		Name: c.name, Target: corev1.ResourceList{}, LowerBound: corev1.ResourceList{}, UpperBound: corev1.ResourceList{}, UncappedTarget: corev1.ResourceList{},
	}
	for _, d := range dimensions {
		if c.isAbsent || !c.policy.controls(corev1.ResourceName(d)) {
			continue
		}
		target := c.kept(d)
		switch step, ok := steps[d]; {
		case c.autoscaler.isOff():
			target = cmp.Or(d.of(c.recommendation.GetTarget()), target)
		case ok && step.isRaise():
			target = max(target, step.to)
			d.set(s.LowerBound, step.to)
		case ok:
			target = step.to
			d.set(s.UpperBound, step.to)
		}
		if target > 0 {
			d.set(s.Target, c.allowed(d, target))
		}
		d.set(s.UncappedTarget, d.of(c.recommendation.GetRecommended()))
	}
	return s
}

// progress returns how many running pods have made all steps. hasBegun reports whether the change may already have reduced something: a pod
// is missing, or requests less than the recommendation's current size.
func (c *container) progress(steps map[dimension]step) (done int, hasBegun bool) {
	for _, resources := range c.running {
		isDone := true
		for d, s := range steps {
			isDone = isDone && s.isDone(d.request(resources))
		}
		if isDone {
			done++
		}
	}
	current := model.SizeFromAPI(c.recommendation.GetCurrent())
	hasLess := func(resources kube.Resources) bool {
		return resources.CPURequest < current.CPUMillis || resources.MemoryRequest < current.MemoryBytes
	}
	return done, len(c.replicas) < max(1, int(current.Replicas)) || slices.ContainsFunc(c.replicas, hasLess)
}
