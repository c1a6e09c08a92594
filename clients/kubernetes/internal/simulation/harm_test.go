package simulation

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// How long a replica may be without a node because of the agent. One that was down, or that waits for a size, may try for a new node.
const (
	mostAbsenceOfServing = 30 * time.Second
	mostAbsence          = 4 * time.Minute
	mostRefusal          = 75 * time.Second
)

// harmCheck is the guarantee "No harm".
type harmCheck struct {
	*trial

	// rollsOut has the services whose template was last changed by the agent.
	rollsOut []*service
	keptOut  map[*service]time.Time
}

// absence is a replica that the agent has evicted, and that has no node yet.
type absence struct {
	service *service
	pod     *corev1.Pod
	placed  int // how many pods of the service had a node
	since   time.Time
	most    time.Duration
}

func (c *harmCheck) see(s *service, record sim.Record) {
	isOurs := isByAgent(record)
	switch record.Kind {
	case sim.Wrote:
		c.seeWrite(s, record, isOurs)
	case sim.Evicted:
		if isOurs {
			c.seeEviction(s, record.Pod)
		}
	case sim.Replaced:
		if slices.Contains(c.rollsOut, s) {
			c.checkRestart(s, record.Pod, "its change of the template replaces")
		}
	case sim.Restarted:
		c.checkRestart(s, record.Pod, "its resize restarts")
	case sim.Preempted:
		c.checkPreemption(s, record)
	case sim.Scheduled:
		c.checkHostPath(s, record.Pod)
	default:
	}
}

func (c *harmCheck) seeWrite(s *service, record sim.Record, isOurs bool) {
	if pod, ok := record.After.(*corev1.Pod); ok {
		had, has := grantedTo(record.Before.(*corev1.Pod)).MemoryLimit, sizeOf(&pod.Spec).MemoryLimit
		used := c.programOf(pod).Memory
		if isOurs && s.name == cronJob && exceeds(grantedTo(record.Before.(*corev1.Pod)), sizeOf(&pod.Spec)) && pod.Spec.NodeName != "" {
			c.report(disturbsJob, s, pod, "the agent lowers the pod %s to %s", pod.Name, sizeOf(&pod.Spec))
		}
		if isOurs && has < used && had >= used && pod.Spec.NodeName != "" && !c.lacksMemory(pod) {
			c.report(takesMemoryInUse, s, pod, "the agent lowers the pod %s to %dMi, which uses %dMi", pod.Name, has/mi, used/mi)
		}
		return
	}
	if !hasChangedTemplate(record, s) {
		return
	}
	c.rollsOut = slices.DeleteFunc(c.rollsOut, func(other *service) bool { return other == s })
	if isOurs {
		c.rollsOut = append(c.rollsOut, s)
	}
}

// isWriteOf reports whether a record is a change of the workload of a service.
func isWriteOf(s *service, record sim.Record) bool {
	return record.Kind == sim.Wrote && record.After.GetName() == s.name && reflect.TypeOf(record.After) == reflect.TypeOf(s.manifest)
}

func hasChangedTemplate(record sim.Record, s *service) bool {
	return isWriteOf(s, record) && !equality.Semantic.DeepEqual(sim.TemplateOf(record.Before), sim.TemplateOf(record.After))
}

func (c *harmCheck) seeEviction(s *service, pod *corev1.Pod) {
	c.checkRestart(s, pod, "the agent evicts")
	if pod.Spec.NodeName == "" {
		return
	}
	if s.name == cronJob {
		c.report(disturbsJob, s, pod, "the agent evicts the pod %s", pod.Name)
	}
	if s.storage == "emptyDir" && s.disruption != "restart" {
		c.report(losesData, s, pod, "the agent evicts the pod %s, which has its data in an emptyDir", pod.Name)
	}
	a := absence{service: s, pod: pod, placed: c.countPlaced(s) + 1, since: c.Now(), most: mostAbsence}
	// The manual names the two cases in which a pod that serves may leave for a node that an autoscaler has yet to add.
	isAboveRequest := c.isHealthy(pod) && c.programOf(pod).Memory > grantedTo(pod).MemoryRequest
	mayAwaitNode := c.NodePool != nil && (s.movesWhenShort || isAboveRequest)
	if c.serves(pod) && !mayAwaitNode {
		a.most = mostAbsenceOfServing
	}
	c.absences = append(c.absences, a)
}

// serves reports whether a pod is of use: it is ready and has enough memory, or runs for long between its kills. One that is down after a
// short run is not, even if its program has changed since and would last longer.
func (w *world) serves(pod *corev1.Pod) bool {
	isDownAfterShortRun := slices.ContainsFunc(pod.Status.ContainerStatuses, func(status corev1.ContainerStatus) bool {
		last := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
		return status.State.Running == nil && last != nil && last.FinishedAt.Sub(last.StartedAt.Time) < leastService
	})
	return pod.Spec.NodeName != "" && (w.isHealthy(pod) || (servesBetweenKills(w.programOf(pod)) && !isDownAfterShortRun))
}

func (w *world) isHealthy(pod *corev1.Pod) bool {
	program := w.programOf(pod)
	wasKilledLately := slices.ContainsFunc(pod.Status.ContainerStatuses, func(status corev1.ContainerStatus) bool {
		return status.RestartCount > 0 && program.Lasts > 0 && status.State.Running == nil
	})
	return sim.IsServing(pod) && grantedTo(pod).MemoryLimit >= program.Memory && !wasKilledLately
}

// checkRestart judges the end of a pod that has a node by the disruption of its policy.
func (c *harmCheck) checkRestart(s *service, pod *corev1.Pod, how string) {
	hasServed := slices.ContainsFunc(pod.Status.ContainerStatuses, func(status corev1.ContainerStatus) bool {
		return status.State.Running != nil || status.RestartCount > 0
	})
	if s.disruption == "none" && hasServed {
		c.report(restartsServingPod, s, pod, "%s the pod %s under disruption: none", how, pod.Name)
	}
	anotherServes := slices.ContainsFunc(c.pods(s.manifest), func(other *corev1.Pod) bool { return other.UID != pod.UID && sim.IsServing(other) })
	if s.disruption == "rolling" && c.isHealthy(pod) && !anotherServes {
		c.report(restartsServingPod, s, pod, "%s the pod %s, although no other serves", how, pod.Name)
	}
}

// checkPreemption blames the agent for a pod that it has evicted, and for one that would have found a node with its template's size.
func (c *harmCheck) checkPreemption(s *service, record sim.Record) {
	if c.hasJustEvicted(s) || c.NodeFor(successorOf(record.For, c.declaredFor(s, record.For))) != nil {
		c.report(preempts, s, record.For, "the pod %s with %s preempts the pod %s", record.For.Name, sim.DescribeSize(record.For), record.Pod.Name)
	}
}

// hasJustEvicted reports whether the agent has evicted a pod of a service from its node so lately that the next one is its successor.
func (r *trial) hasJustEvicted(s *service) bool {
	return slices.ContainsFunc(r.records(s.manifest, sim.Evicted), func(eviction sim.Record) bool {
		return isByAgent(eviction) && eviction.Pod.Spec.NodeName != "" && r.Now().Sub(eviction.Time) < 10*time.Second
	})
}

func (c *harmCheck) checkHostPath(s *service, pod *corev1.Pod) {
	for _, a := range c.absences {
		if s.storage == "hostPath" && a.pod.Name == pod.Name && a.pod.Spec.NodeName != pod.Spec.NodeName {
			c.report(losesData, s, pod, "the agent has evicted the pod %s, and its hostPath stays on %s", pod.Name, a.pod.Spec.NodeName)
		}
	}
}

func (c *harmCheck) look() {
	c.absences = slices.DeleteFunc(c.absences, c.isOver)
	for _, s := range c.services {
		c.checkKeptOut(s)
	}
}

// isOver reports whether a replica is back, or something else has happened that may keep it away. It reports one that is overdue.
func (c *harmCheck) isOver(a absence) bool {
	if c.countPlaced(a.service) >= a.placed || c.lastEvent.After(a.since.Add(-5*time.Second)) {
		return true
	}
	waits := slices.ContainsFunc(c.pods(a.service.manifest), func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" })
	if c.Now().Sub(a.since) < a.most {
		return false
	}
	if waits || c.findRefusedPod(a.service) != nil {
		c.report(losesNode, a.service, a.pod, "the agent has evicted the pod %s, and %s later its successor has no node", a.pod.Name, a.most)
	}
	return true
}

func (r *trial) countPlaced(s *service) (placed int) {
	for _, pod := range r.pods(s.manifest) {
		if pod.Spec.NodeName != "" {
			placed++
		}
	}
	return placed
}

// checkKeptOut reports a pod that is refused or finds no node for too long, only because of the size that the agent has given it.
func (c *harmCheck) checkKeptOut(s *service) {
	pod := c.findPodKeptOut(s)
	if pod == nil {
		delete(c.keptOut, s)
		return
	}
	if c.keptOut[s].IsZero() {
		c.keptOut[s] = c.Now()
	}
	most, how := mostAbsence, "finds no node"
	if pod.UID == "" {
		most, how = mostRefusal, "is refused"
	}
	if c.Now().Sub(c.keptOut[s]) >= most {
		c.report(keepsPodOut, s, pod, "for %s, a pod of %s %s with %s, but would run with its template's size", most, s.name, how, sim.DescribeSize(pod))
	}
}

// findPodKeptOut returns a pod that is refused or Pending, and would be neither with the size in its template. It returns nil if there is none.
func (r *trial) findPodKeptOut(s *service) *corev1.Pod {
	for _, pod := range append(r.pods(s.manifest), r.findRefusedPod(s)) {
		if pod == nil || pod.Spec.NodeName != "" || sizeOf(&pod.Spec) == r.origins[pod.UID].declared {
			continue
		}
		plain := successorOf(pod, r.declaredFor(s, pod))
		isKeptOut := r.NodeFor(pod) == nil
		if pod.UID == "" {
			isKeptOut = r.CheckPod(pod) != nil && r.CheckPod(plain) == nil
		}
		if isKeptOut && r.NodeFor(plain) != nil {
			return pod
		}
	}
	return nil
}

// findRefusedPod returns the last pod of a service if the API server has refused it, and the service still lacks one. Otherwise it returns nil.
func (r *trial) findRefusedPod(s *service) *corev1.Pod {
	if len(r.pods(s.manifest)) >= int(sim.ReplicasOf(r.stored(s))) {
		return nil
	}
	for _, record := range slices.Backward(r.Journal()) {
		if hasChangedTemplate(record, s) {
			return nil // What was refused before says nothing about the next pod.
		}
		if (record.Kind == sim.Created || record.Kind == sim.Refused) && isPodOf(s.manifest, record.Pod) {
			if record.Kind == sim.Created {
				return nil
			}
			return record.Pod
		}
	}
	return nil
}
