package kubernetes

import (
	"context"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file finds the containers that are short of CPU right now. For each it sends a signal, which is a sample that makes the server
// evaluate the container's size at once.
//
// A startup boost is extra CPU that Tidemark's webhook gives a container for its start. It is no part of the recommended size, so a
// container sends no such signal while it has a boost.

// minWaitRise is the rise in the share of time that a container is throttled or stalled which suggests that a shortage of CPU has begun.
// The sample in which a shortage begins shows only a part of it, so the node is then scraped more often to get the next sample soon.
const minWaitRise = 0.1

// cpuState follows the CPU of a container.
type cpuState struct {
	watch    kube.CPUWatch // decides from successive samples whether CPU is short
	patched  time.Time     // when the CPU in the pod's spec last changed
	boost    *kube.Boost   // nil without a startup boost, and once that has ended
	boostEnd time.Time
	waited   float64 // the share of the last sample in which it was throttled or stalled
}

// wasBoosted reports whether the container has had its startup boost at or after a time.
func (c *cpuState) wasBoosted(since time.Time) bool {
	return c.boost != nil || since.Before(c.boostEnd)
}

// setResources records the resources that the kubelet has applied to a container. The parameter boost is what the pod's annotations say,
// and s.cpu.boost is set for as long as the boost lasts. While the container has the boosted CPU, the amounts for after the boost
// (boost.Request and boost.Limit) are recorded instead. Any other CPU means that the boost has ended.
func (s *containerState) setResources(applied kube.Resources, boost *kube.Boost, now time.Time) {
	// The new size must be dated after the last measurement. That measurement has the time of the node's clock, which may be ahead.
	if !now.After(s.meter.last.time) {
		now = s.meter.last.time.Add(time.Millisecond)
	}
	switch {
	case s.cpu.boost == nil: // Only a new pod gets a boost, so none can begin later.
	case boost.IsIn(applied):
		applied.CPURequest, applied.CPULimit = boost.Request, boost.Limit
	default:
		s.cpu.boost, s.cpu.boostEnd = nil, now
	}
	s.resources = applied
	s.cpu.watch.SetSize(applied.CPU(), s.cpu.patched, now)
}

// checkCPULocked queues a signal if a container was short of CPU between two measurements. k is the kubelet of its node, r its pod, and
// container its index in that pod.
func (s *source) checkCPULocked(k *kubelet, r *replica, container int, before, now *measurement) {
	state := &r.states[container].cpu
	load, ok := now.cpuSince(&before.cpuCounters)
	// The load is unknown if the counters were reset, if the earlier measurement has no CPU usage, or if it is too long ago.
	if !ok || !before.has.includes(cpuSeries) || now.time.Sub(before.time) > maxGap {
		return
	}
	if !r.live || r.controller.Kind == jobKind || state.wasBoosted(before.time) {
		return
	}
	waited := max(load.Throttled, load.Stalled)
	if waited > state.waited+minWaitRise {
		k.scrapeFastForCPU(tokensKeptForRaises) // Fast scrapes are rationed. Leave some for containers whose CPU was just raised.
	}
	state.waited = waited
	if shortage, ok := state.watch.Add(load); ok {
		signal := sample{r, container, model.MetricOf(shortage.Kind), shortage.Time.UnixMilli(), float64(shortage.CPUMillis) / 1000}
		s.cpuSignals = s.keepNewest(append(s.cpuSignals, signal), maxSignals)
	}
}

// sendCPUSignals writes the queued signals about CPU to the server. It drops those that are too old to tell of a present shortage.
func (s *source) sendCPUSignals(ctx context.Context) error {
	s.mu.Lock()
	oldest := time.Now().Add(-kube.MaxCPUSignalAge).UnixMilli()
	s.cpuSignals = slices.DeleteFunc(s.cpuSignals, func(signal sample) bool { return signal.unixMilli < oldest })
	isEmpty := len(s.cpuSignals) == 0
	s.mu.Unlock()
	if isEmpty {
		return nil
	}
	sent, err := s.sendBuffer(ctx, &s.cpuSignals)
	if len(sent) > 0 {
		s.Logger.InfoContext(ctx, "sent signals of CPU", "count", len(sent), "first", sent[0].Service, "metric", sent[0].Metric, "value", sent[0].Value)
	}
	return err
}
