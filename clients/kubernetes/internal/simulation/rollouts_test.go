package simulation

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// requests are millicores and bytes, as a quota counts them.
type requests struct{ cpu, memory int64 }

func requestsOf(size sim.Size) requests { return requests{size.CPURequest, size.MemoryRequest} }

func requestsOfPod(spec *corev1.PodSpec) (sum requests) {
	for _, container := range spec.Containers {
		sum = sum.plus(requestsOf(sim.SizeOf(container.Resources)))
	}
	return sum
}

func (r requests) plus(other requests) requests {
	return requests{r.cpu + other.cpu, r.memory + other.memory}
}

// minus returns no amount below 0.
func (r requests) minus(other requests) requests {
	return requests{max(0, r.cpu-other.cpu), max(0, r.memory-other.memory)}
}

// fitsQuota reports whether the quotas of the services have room for some more.
func (w *world) fitsQuota(more requests) bool {
	cpu, memory := w.FreeQuota(shop)
	return more.cpu <= cpu && more.memory <= memory
}

// leavesQuotaForOwnPods reports whether a service could still create its missing replicas after a raise, and the additional pod of its
// next rollout.
func (r *trial) leavesQuotaForOwnPods(s *service, raise requests) bool {
	pods := max(0, int(sim.ReplicasOf(r.stored(s)))-len(r.pods(s.manifest)))
	if _, ok := s.manifest.(*appsv1.Deployment); ok && !s.isApart {
		pods++
	}
	for range pods {
		raise = raise.plus(requestsOfPod(&sim.TemplateOf(r.stored(s)).Spec))
	}
	return r.fitsQuota(raise)
}

// rolloutCheck is the part of the guarantee "No harm" that is about a quota: what the agent gives to healthy pods must not keep their
// workload from creating the pods of a rollout, or its missing replicas.
type rolloutCheck struct {
	*trial

	// taken has the memory that healthy pods have got although the quota had none to spare.
	taken map[types.UID]int64
	// refused has the last pod of a service if that was refused, and stuck since when that has been the agent's fault.
	refused map[*service]*corev1.Pod
	stuck   map[*service]time.Time
}

func newRolloutCheck(r *trial) *rolloutCheck {
	return &rolloutCheck{trial: r, taken: map[types.UID]int64{}, refused: map[*service]*corev1.Pod{}, stuck: map[*service]time.Time{}}
}

func (c *rolloutCheck) see(s *service, record sim.Record) {
	pod, isPod := record.After.(*corev1.Pod)
	switch {
	case record.Kind == sim.Refused:
		c.refused[s] = record.Pod
	case record.Kind == sim.Created:
		delete(c.refused, s)
		c.seeChange(s, record.Pod, c.origins[record.Pod.UID].declared)
	case isPod && isByAgent(record):
		c.seeChange(s, pod, sizeOf(&record.Before.(*corev1.Pod).Spec))
	case isWriteOf(s, record) && !isByAgent(record):
		c.seeEdit(s, record)
	}
}

func (c *rolloutCheck) seeChange(s *service, pod *corev1.Pod, had sim.Size) {
	more := sizeOf(&pod.Spec).MemoryRequest - had.MemoryRequest
	wasHealthy := had.MemoryLimit >= c.programOf(pod).Memory
	if more > 0 && !wasHealthy {
		delete(c.taken, pod.UID) // It has turned out to need all that it had.
	}
	if more < 0 || (wasHealthy && !c.leavesQuotaForOwnPods(s, requests{})) {
		c.taken[pod.UID] = max(0, c.taken[pod.UID]+more)
	}
}

// seeEdit forgives the raises so far if a team asks for more or larger pods, which no agent could have foreseen.
func (c *rolloutCheck) seeEdit(s *service, record sim.Record) {
	hasOtherReplicas := sim.ReplicasOf(record.After) != sim.ReplicasOf(record.Before)
	if hasOtherReplicas || hasChangedTemplate(record, s) {
		delete(c.refused, s)
	}
	if hasOtherReplicas || exceeds(sizeOf(&sim.TemplateOf(record.After).Spec), sizeOf(&sim.TemplateOf(record.Before).Spec)) {
		clear(c.taken)
	}
}

func (c *rolloutCheck) look() {
	for _, s := range c.services {
		if !c.isKeptFromQuota(s) {
			delete(c.stuck, s)
			continue
		}
		if c.stuck[s].IsZero() {
			c.stuck[s] = c.Now()
		}
		if c.Now().Sub(c.stuck[s]) >= mostAbsence {
			c.report(blocksRollout, s, c.refused[s], "for %s, the quota refuses a pod of %s, for which it would have room without the agent", mostAbsence, s.name)
		}
	}
}

// isKeptFromQuota reports whether a service waits for a pod that its quota refuses, and would admit if that pod had its template's size,
// the healthy ones had not been raised, and no CPU were lent.
func (c *rolloutCheck) isKeptFromQuota(s *service) bool {
	pod := c.refused[s]
	if pod == nil || !c.LacksPods(pod) || c.fitsQuota(requestsOfPod(&pod.Spec)) {
		return false
	}
	declared := c.declaredFor(s, pod)
	if declared.MemoryLimit < c.programOf(pod).Memory {
		return false // With that size the pod would be killed, so the rollout would not finish either.
	}
	var ours requests
	for _, other := range c.pods(s.manifest) {
		ours = ours.plus(requests{cpu: max(0, sizeOf(&other.Spec).CPURequest-c.lastingCPU(s, other)), memory: c.taken[other.UID]})
	}
	return c.fitsQuota(requestsOfPod(&successorOf(pod, declared).Spec).minus(ours))
}
