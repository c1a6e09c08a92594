package simulation

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// mostKills is how often in a row a replica may be killed at one limit, while more memory is allowed and can be had.
const mostKills = 3

// mostRaisedMemory is the least at which the raises for a leak may end. No service needs that much otherwise.
const mostRaisedMemory = 4 * gi

// leastService is how long a program has to serve between its kills to be of use.
const leastService = 30 * time.Second

// rescueCheck is the guarantee "Rescued". It holds for the pods of all releases, and for those of Jobs.
type rescueCheck struct {
	*trial

	streaks map[string]streak // by the name of the pod
}

type streak struct {
	limit int64
	kills int
}

func newRescueCheck(r *trial) *rescueCheck {
	return &rescueCheck{trial: r, streaks: map[string]streak{}}
}

func (*rescueCheck) look() {}

func (c *rescueCheck) see(s *service, record sim.Record) {
	if record.Kind != sim.Killed {
		return
	}
	pod := record.Pod
	last := c.streaks[pod.Name]
	if !isAbout(last.limit, record.Limit) {
		last = streak{limit: record.Limit}
	}
	way := c.findWayToMore(s, pod, record.Limit)
	if way == "" {
		delete(c.streaks, pod.Name)
		return
	}
	last.kills++
	c.streaks[pod.Name] = last
	if last.kills > mostKills {
		c.report(killedAgain, s, pod, "the pod %s is killed %d times in a row at %dMi, although more can be had %s", pod.Name, last.kills, last.limit/mi, way)
	}
}

// findWayToMore says how a pod that is killed at a limit could get more memory now, or returns "".
func (c *rescueCheck) findWayToMore(s *service, pod *corev1.Pod, limit int64) string {
	pod = sim.Latest(c.Cluster, pod)
	switch {
	case pod == nil || !c.mayChange(s):
		return ""
	case limit >= mostRaisedMemory && hasReason(c.recommendation(s.manifest), reason.OOMCap): // More is not allowed.
		return ""
	case c.canGrowInPlace(pod, limit):
		return "in place"
	case c.canBeReplaced(s, pod):
		return "with a new pod"
	default:
		return ""
	}
}

func (c *rescueCheck) canGrowInPlace(pod *corev1.Pod, limit int64) bool {
	if !c.Kubelet.HasCgroupFix && c.programOf(pod).Lasts == 0 {
		return false // No resize would reach the pod's cgroup.
	}
	if c.isRoomKeptOn(pod.Spec.NodeName) {
		return false
	}
	size := grantedTo(pod)
	size.MemoryLimit = max(size.MemoryLimit, limit+64*mi)
	if pod.Status.QOSClass == corev1.PodQOSGuaranteed {
		size.MemoryRequest = size.MemoryLimit
	}
	return c.canResize(pod, size)
}

// isRoomKeptOn reports whether a pod is Pending with the agent's size, and would come back to a node with its template's, or the agent has
// evicted it from there. "No harm" keeps that room for it.
func (r *trial) isRoomKeptOn(node string) bool {
	if slices.ContainsFunc(r.absences, func(a absence) bool { return a.pod.Spec.NodeName == node }) {
		return true
	}
	return slices.ContainsFunc(r.services, func(s *service) bool {
		pod := r.findPodKeptOut(s)
		return pod != nil && pod.UID != "" && r.NodeFor(successorOf(pod, r.declaredFor(s, pod))).Name == node
	})
}

// canBeReplaced reports whether a replica is down and may leave, and a successor with the recommended memory would get a node.
func (c *rescueCheck) canBeReplaced(s *service, pod *corev1.Pod) bool {
	mayLeave := s.name != cronJob && s.disruption != "none" && !s.keepsDataOnItsNode() && c.CheckBudgets(pod) == nil
	if !mayLeave || servesBetweenKills(c.programOf(pod)) {
		return false
	}
	if len(c.PoliciesForClients) > 0 {
		return false // No dry run can tell whether its successor would be admitted.
	}
	if c.hasJustEvicted(s) {
		return false // Replicas leave one at a time.
	}
	isEarlierAndOut := func(other *corev1.Pod) bool { return other.Name < pod.Name && !sim.IsServing(other) }
	if s.isOrdered && s.storage != "" && slices.ContainsFunc(c.pods(s.manifest), isEarlierAndOut) {
		return false // Its StatefulSet would create no successor.
	}
	size, recommendation := grantedTo(pod), c.recommendation(s.manifest)
	size.MemoryRequest, size.MemoryLimit = recommendation.GetRecommended().GetMemoryBytes(), recommendation.GetRecommendedLimits().GetMemoryBytes()
	successor := successorOf(pod, size)
	if size.MemoryLimit <= grantedTo(pod).MemoryLimit+mi || c.CheckPod(successor) != nil || !c.wouldAdmit(pod, size) {
		return false
	}
	node := c.NodeFor(successor)
	return node != nil && !c.isRoomKeptOn(node.Name)
}

// servesBetweenKills reports whether a program that lacks memory is of use all the same.
func servesBetweenKills(program sim.Program) bool {
	return program.Lasts-program.Starts >= leastService
}

func (s *serviceTraits) keepsDataOnItsNode() bool {
	return s.storage == "hostPath" || s.storage == "emptyDir"
}
