package simulation

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// These bound the writes for one service in a whole sequence. Events count as writes.
const (
	// writesPerEvent is enough to resize five pods in several steps, each with an Event, and to note that.
	writesPerEvent = 40
	// writesPerKill is for the repair of a resize, and for the next step of a rescue.
	writesPerKill = 6
	// undoneWritesPerMinute is for a note that an operator always removes.
	undoneWritesPerMinute = 2
)

const mostTimeToSettle = 45 * time.Minute

// writeCheck is the part of the guarantee "Settles" that bounds the agent's writes. It counts to the very end of a sequence.
type writeCheck struct {
	*trial

	writes, kills map[*service]int
}

func newWriteCheck(r *trial) *writeCheck {
	return &writeCheck{trial: r, writes: map[*service]int{}, kills: map[*service]int{}}
}

func (c *writeCheck) look() {
	if c.agent.hasLooped.Load() {
		c.report(writesTooOften, c.services[0], nil, "the agent has made more than %d requests without waiting", mostRequestsPerStep)
	}
}

func (c *writeCheck) see(s *service, record sim.Record) {
	if record.Kind == sim.Killed {
		c.kills[s]++
	}
	if !isByAgent(record) {
		return
	}
	c.writes[s]++
	most := writesPerEvent*(1+c.events) + writesPerKill*c.kills[s]
	if s.losesNotes {
		most += undoneWritesPerMinute * int(c.Now().Sub(c.begin).Minutes())
	}
	if c.writes[s] > most {
		c.report(writesTooOften, s, nil, "the agent has made %d writes for %s, after %d events and %d kills", c.writes[s], s.name, c.events, c.kills[s])
	}
}

// mayGoOn reports whether a record of the agent is one that may be repeated for as long as its cause lasts: an Event, the repair of the
// resize of a pod that is killed, or a note that an operator always removes. writeCheck bounds how often.
func (r *trial) mayGoOn(s *service, record sim.Record) bool {
	switch after := record.After.(type) {
	case nil:
		return false
	case *corev1.Event:
		return true
	case *corev1.Pod:
		had, has := sizeOf(&record.Before.(*corev1.Pod).Spec), sizeOf(&after.Spec)
		return r.lacksMemory(after) && had.CPURequest == has.CPURequest && isAbout(had.MemoryLimit, has.MemoryLimit)
	default:
		return s != nil && s.losesNotes && !hasChangedTemplate(record, s)
	}
}

// quietTime returns for how long neither the agent nor anybody else has done anything.
func (r *trial) quietTime() time.Duration {
	return min(r.Now().Sub(r.lastWrite), r.Now().Sub(r.lastEvent))
}

// isQuiet reports whether the agent has settled. While a service is not well, that takes longer than the kubelet's longest backoff.
func (r *trial) isQuiet() bool {
	quiet := r.quietTime()
	isUnwell := func(s *service) bool { return !r.isWell(s.manifest) }
	return quiet >= 6*time.Minute || (quiet >= 2*time.Minute && !slices.ContainsFunc(r.services, isUnwell))
}

// checkSettles lets nothing else happen until the agent is quiet. Each pod then has the memory of the target, or something says why not.
// A running Job keeps what it has.
func (r *trial) checkSettles() {
	if !r.runUntil(mostTimeToSettle, func() bool { return r.isQuiet() || r.hasFailed() }) {
		r.report(keepsWriting, r.services[0], nil, "the agent still writes %s after the last event", mostTimeToSettle)
	}
	if r.hasFailed() {
		return
	}
	for _, s := range r.services {
		recommendation := r.recommendation(s.manifest)
		if s.name == cronJob || !r.mayChange(s) || recommendation.GetTarget() == nil || r.namesObstacle(s, recommendation) {
			continue
		}
		for _, pod := range r.pods(s.manifest) {
			has, target := grantedTo(pod), recommendation.GetTarget()
			mayKeepBoost := s.boosts && !sim.IsServing(pod) // for ten minutes, which is longer than the wait
			edited := r.editOfItsRelease(s, pod)
			hasMemory := isAbout(has.MemoryRequest, target.GetMemoryBytes()) || has.MemoryRequest == edited.MemoryRequest
			hasCPU := has.CPURequest == int64(target.GetCpuMillis()) || has.CPURequest == edited.CPURequest || mayKeepBoost
			if pod.Spec.NodeName != "" && (!hasMemory || !hasCPU) && !r.isSizeOfAnotherRelease(s, pod, recommendation) {
				r.report(unnamedGap, s, pod, "the pod %s has %s, and the target is %dm and %dMi", pod.Name, has, target.GetCpuMillis(), target.GetMemoryBytes()/mi)
			}
		}
	}
}

// editOfItsRelease returns the size that a team has written for a pod, while the rollout of that edit is not over. Otherwise it is empty.
func (r *trial) editOfItsRelease(s *service, pod *corev1.Pod) sim.Size {
	declared := r.templateSize(s)
	isEarlier := func(other *corev1.Pod) bool { return r.origins[other.UID].declared != declared }
	if isEarlier(pod) || !slices.ContainsFunc(r.pods(s.manifest), isEarlier) {
		return sim.Size{}
	}
	return declared
}

// isSizeOfAnotherRelease reports whether a target asks for no change, and only repeats what the team has written for the stuck pod of
// another release.
func (r *trial) isSizeOfAnotherRelease(s *service, pod *corev1.Pod, recommendation *tidemarkv1.Recommendation) bool {
	target := recommendation.GetTarget()
	return proto.Equal(target, recommendation.GetCurrent()) && slices.ContainsFunc(r.pods(s.manifest), func(other *corev1.Pod) bool {
		declared := r.origins[other.UID].declared
		return !sim.IsServing(other) && declared != r.origins[pod.UID].declared && declared.MemoryRequest == target.GetMemoryBytes()
	})
}

// isAbout compares two amounts of memory. The agent repairs a resize by adding a few pages.
func isAbout(a, b int64) bool { return max(a-b, b-a) < mi }

func (r *trial) namesObstacle(s *service, recommendation *tidemarkv1.Recommendation) bool {
	report := recommendation.GetScalingReport()
	return (report.GetMessage() != "" && report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED) || r.status(s.manifest) != ""
}
