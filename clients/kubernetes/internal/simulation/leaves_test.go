package simulation

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file has the guarantee "Leaves".

const (
	// mostTimeToLeave allows for a move that has begun, and for restarts of the agent meanwhile.
	mostTimeToLeave = 10 * time.Minute
	// quietAfterLeaving is how long the agent has to be quiet until it counts as gone.
	quietAfterLeaving = time.Minute
)

// leftover is something that the agent has not undone.
type leftover struct {
	rule    rule
	service *service
	pod     *corev1.Pod
	text    string
}

// checkLeaves has all teams turn sizing off by an annotation. Once the agent has had its time, they restart their pods.
func (r *trial) checkLeaves(annotation, value string) {
	if r.hasFailed() {
		return
	}
	r.countEvent()
	for _, s := range r.services {
		r.annotate(s.manifest, annotation, value)
	}
	hasLeft := func() bool { return r.quietTime() >= quietAfterLeaving && len(r.findLeftovers()) == 0 }
	if !r.runUntil(mostTimeToLeave, func() bool { return r.hasFailed() || hasLeft() }) {
		r.reportLeftovers()
	}
	if !r.hasFailed() {
		r.checkNewPods()
	}
}

// wayToLeave returns the annotation with which the teams of a sequence turn sizing off.
func (s sequence) wayToLeave() (annotation, value string) {
	if s.optsOut {
		return optOutAnnotation, "true"
	}
	return modeAnnotation, "off"
}

// reportLeftovers waits once more, so that it does not blame the agent for room that has only just become free.
func (r *trial) reportLeftovers() {
	if r.Now().Sub(r.lastWrite) < quietAfterLeaving && r.Now().Sub(r.lastEvent) >= mostTimeToLeave {
		r.report(keepsWriting, r.services[0], nil, "the agent still writes %s after sizing was turned off", mostTimeToLeave)
	}
	earlier := r.findLeftovers()
	r.run(time.Minute)
	for _, l := range r.findLeftovers() {
		if slices.ContainsFunc(earlier, func(other leftover) bool { return other.rule == l.rule && other.pod.UID == l.pod.UID }) {
			r.report(l.rule, l.service, l.pod, "%s after sizing was turned off, the pod %s %s", mostTimeToLeave, l.pod.Name, l.text)
		}
	}
}

func (r *trial) findLeftovers() (found []leftover) {
	for _, s := range r.services {
		if s.isForged {
			continue
		}
		for _, pod := range r.pods(s.manifest) {
			has, declared := sizeOf(&pod.Spec), r.origins[pod.UID].declared
			text := fmt.Sprintf("has %s, and its template %s", has, declared)
			switch {
			case pod.Spec.NodeName == "":
				// Only requests keep a pod from a node.
				if most := largest(declared, r.templateSize(s)); has.CPURequest > most.CPURequest || has.MemoryRequest >= most.MemoryRequest+mi {
					found = append(found, leftover{staysPending, s, pod, "is Pending and " + text})
				}
			case s.name == cronJob: // A running Job keeps what it has.
			case r.canGetBack(s, pod):
				found = append(found, leftover{keepsLess, s, pod, text})
			case r.isTraceable(s, pod, corev1.ResourceCPU) && r.canReturnCPU(s, pod):
				found = append(found, leftover{keepsLoan, s, pod, text})
			}
		}
	}
	return found
}

// isTraceable reports whether the agent can know that a pod's amount of a resource is its own. Without the note, nothing tells an amount
// that the pod has got from the agent's webhook from that of any other.
func (w *world) isTraceable(s *service, pod *corev1.Pod, resource corev1.ResourceName) bool {
	return !s.hasLostNote || slices.ContainsFunc(w.Journal(), func(record sim.Record) bool {
		return isByAgent(record) && isResizeOf(pod, resource, record)
	})
}

// isResizeOf reports whether a record is a change of the request or the limit of a resource, in any container of a pod.
func isResizeOf(pod *corev1.Pod, resource corev1.ResourceName, record sim.Record) bool {
	after, ok := record.After.(*corev1.Pod)
	if !ok || after.UID != pod.UID {
		return false
	}
	before := record.Before.(*corev1.Pod)
	had := slices.Concat(before.Spec.InitContainers, before.Spec.Containers)
	has := slices.Concat(after.Spec.InitContainers, after.Spec.Containers)
	return !slices.EqualFunc(had, has, func(a, b corev1.Container) bool {
		hasSameRequest := a.Resources.Requests[resource].Equal(b.Resources.Requests[resource])
		return hasSameRequest && a.Resources.Limits[resource].Equal(b.Resources.Limits[resource])
	})
}

// canGetBack reports whether a pod has less of a resource than both its own template and the newest, and could get that in place.
func (r *trial) canGetBack(s *service, pod *corev1.Pod) bool {
	has, own, newest := sizeOf(&pod.Spec), r.origins[pod.UID].declared, r.templateSize(s)
	withCPU, withMemory := has, has
	withCPU.CPURequest = max(has.CPURequest, min(own.CPURequest, newest.CPURequest))
	if has.CPULimit > 0 {
		withCPU.CPULimit = max(has.CPULimit, min(own.CPULimit, newest.CPULimit))
	}
	withMemory.MemoryRequest = max(has.MemoryRequest, min(own.MemoryRequest, newest.MemoryRequest))
	withMemory.MemoryLimit = max(has.MemoryLimit, min(own.MemoryLimit, newest.MemoryLimit))

	for resource, size := range map[corev1.ResourceName]sim.Size{corev1.ResourceCPU: withCPU, corev1.ResourceMemory: withMemory} {
		if size == has || !r.isTraceable(s, pod, resource) {
			continue
		}
		more := requestsOf(size).minus(requestsOf(has))
		for _, other := range r.pods(s.manifest) {
			if other.Spec.NodeName == "" { // It is raised once it has a node, so a share of the quota is its own.
				more = more.plus(requestsOf(size).minus(requestsOf(sizeOf(&other.Spec))))
			}
		}
		if r.canResize(pod, size) && r.leavesQuotaForOwnPods(s, more) && !r.isRoomKeptOn(pod.Spec.NodeName) {
			return true
		}
	}
	return false
}

// canReturnCPU reports whether a pod has CPU that is neither from a template nor from a lasting change, and could give that up in place.
// One that is not ready may still need its boost.
func (r *trial) canReturnCPU(s *service, pod *corev1.Pod) bool {
	size, lasting := sizeOf(&pod.Spec), r.lastingCPU(s, pod)
	if size.CPURequest <= lasting || !sim.IsServing(pod) {
		return false
	}
	size.CPURequest, size.CPULimit = lasting, min(size.CPULimit, lasting)
	return r.canResize(pod, size)
}

// lastingCPU returns the highest request that a pod may have without a loan. At a rollback it may come with that of the abandoned release.
func (r *trial) lastingCPU(s *service, pod *corev1.Pod) int64 {
	return max(r.origins[pod.UID].declared.CPURequest, r.templateSize(s).CPURequest, s.answers.lastingCPU, r.origins[pod.UID].followsCPU)
}

// canResize reports whether the agent may give the main container of a pod a size, and the API server and the kubelet would do that at once.
func (w *world) canResize(pod *corev1.Pod, size sim.Size) bool {
	changed := resized(pod, size)
	return w.CheckResize(changed) == nil && w.CanResize(changed) && w.mayGive(pod, size)
}

// checkNewPods deletes all pods, and compares their successors with their templates.
func (r *trial) checkNewPods() {
	r.checks = slices.DeleteFunc(r.checks, func(c check) bool {
		_, isHarm := c.(*harmCheck) // It would take the pods that preempt each other now for the agent's.
		return isHarm
	})
	r.countEvent()
	for _, pod := range sim.List[*corev1.Pod](r.Cluster, shop) {
		r.Delete(kubectl.Manager, pod)
	}
	since := len(r.Journal())
	r.run(20 * time.Second)
	for _, record := range r.Journal()[since:] {
		s := r.serviceIn(record)
		if s == nil || (record.Kind != sim.Created && record.Kind != sim.Refused) {
			continue
		}
		declared, has := r.declaredFor(s, record.Pod), sizeOf(&record.Pod.Spec)
		if r.fleet.stripsLimits {
			declared.CPULimit = 0
		}
		if r.memoryCap > 0 {
			declared.MemoryRequest, declared.MemoryLimit = min(declared.MemoryRequest, r.memoryCap), min(declared.MemoryLimit, r.memoryCap)
		}
		if has != declared {
			r.report(keepsOurSize, s, record.Pod, "the new pod %s has %s, and its template %s", record.Pod.Name, has, declared)
		}
	}
}

// TestWithoutANoteOnlyWhatTheAgentHasResizedIsALeftover plays the agent itself, since few sequences lose a note after a scale-down.
func TestWithoutANoteOnlyWhatTheAgentHasResizedIsALeftover(t *testing.T) {
	agent := sim.Writer{Manager: theAgent}
	for name, test := range map[string]struct {
		by   sim.Writer
		size sim.Size
		want []rule
	}{
		"less memory":               {agent, sim.Guaranteed(500, 768*mi), []rule{keepsLess}},
		"less CPU":                  {agent, sim.Guaranteed(250, gi), []rule{keepsLess}},
		"more CPU":                  {agent, sim.Guaranteed(1000, gi), []rule{keepsLoan}},
		"less memory from a person": {kubectl, sim.Guaranteed(500, 768*mi), nil},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, defaultPolicy, func(w *world) {
				w.stopAgent()
				w.addNode(16 * gi)
				s := installService(w, serviceTraits{name: statefulSet, replicas: 1, size: half, deployer: flux, storage: sim.NetworkStorage})
				w.await("it serves", func() bool { return w.isWhole(s.manifest) })
				r := &trial{world: w, services: []*service{s}}
				r.beginChecks()
				s.hasLostNote = true

				require.NoError(w.t, w.Resize(test.by, w.pods(s.manifest)[0], mainContainer, test.size.Resources()))
				w.run(10 * time.Second)
				var broken []rule
				for _, l := range r.findLeftovers() {
					broken = append(broken, l.rule)
				}
				require.Equal(w.t, test.want, broken)
			})
		})
	}
}
