package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// maxResizeDelay is how long a resize may fail to take effect before the agent reports it.
const maxResizeDelay = 30 * time.Second

// diagnoser describes what is wrong with the pods of a service (one container of a workload), for people to read. It also runs between two
// changes, when no outcome of a change would report, for example, that a kubelet has not applied a resize or that a pod is missing.
type diagnoser struct {
	*facts

	podSizer *podSizer
	starter  *starter
}

// diagnosis is what people should know. It is a problem if a container has less than it needs. Lesser faults, such as a scale-down that
// fails, are warnings.
type diagnosis struct {
	problem, warning string
	isStable         bool // no pod is waiting for another size
}

// diagnose checks all pods, and keeps the last problem and the last warning that it finds. The outage is the result of describeOutage.
//
// For each pod, only the first case that applies counts. The first three cases are resizes that have not taken effect. The next four are
// OOM kills that the agent could not answer with more memory. The last three are pods that run, but with another size than they should
// have.
//
// A pod's Size is that of its spec, Granted is what its kubelet has applied, and Wanted is what the agent is about to give it. The note is
// the agent's annotation on the workload, with the size for new pods and the sizes that have failed.
func (d *diagnoser) diagnose(outage string) diagnosis {
	var problem, warning string
	report := func(actual, wanted pods.Size, text string) {
		if actual.IsBelow(wanted) {
			problem = text
		} else {
			warning = text
		}
	}
	isStable := true
	// isOverdue reports whether a pod has waited too long for a size. It has two side effects: it marks the service as not stable, and it
	// schedules another check. The longer the wait has lasted, the later that check comes.
	isOverdue := func(since time.Time) bool {
		isStable = false
		d.revisitAfter(min(RefusedInterval, max(5*PollInterval, d.since(since)/30)))
		return d.since(since) > maxResizeDelay
	}
	// cause is ": " and what last kept the agent from resizing a pod, or "" if nothing has.
	cause := strings.TrimSuffix(": "+cmp.Or(d.found.obstacle, d.History.obstacle), ": ")
	for _, pod := range d.pods {
		// A stale cgroup may still have the memory limit from before a resize, although the pod's status shows the new one.
		switch cgroup, isStale := d.staleCgroup(pod); {
		case pod.IsDeferred() && !isStale && pod.Granted[pods.Memory].Limit >= pod.Size[pods.Memory].Limit:
			// The resize that waits does not raise the memory limit, so the wait causes no OOM kill.
			if d.since(pod.ResizeObstacle().LastTransitionTime.Time) > maxResizeDelay {
				warning = fmt.Sprintf("the resize of the pod %s waits for room on its node: %s", pod.Name, pod.ResizeObstacle().Message)
			}
			isStable = false
			d.revisitAfter(BlockedInterval)
		case pod.IsResizeBlocked():
			if isOverdue(pod.ResizeObstacle().LastTransitionTime.Time) {
				report(pod.Granted, pod.Size, fmt.Sprintf("the resize of the pod %s did not take: %s%s", pod.Name, pod.ResizeObstacle().Message, cause))
			}
		case isStale && !pod.KillTime().IsZero():
			if isOverdue(cgroup.Since) {
				problem = describeEarlierLimit(pod) + cause
			}
		// An OOM-killed pod should get at least the memory that the service as a whole has run with, and this one is not about to.
		case d.podSizer.minMemoryAfterKill(pod).Capacity() > pod.Wanted[pods.Memory].Capacity() && !pod.IsReady():
			isStable = false
			problem = fmt.Sprintf("the pod %s was OOM-killed with less memory than its service has%s", pod.Name, cause)
		case d.findKilledFollower(pod) != nil && cause != "":
			isStable = false
			problem = fmt.Sprintf("an init container of the pod %s is OOM-killed%s", pod.Name, cause)
		case pod.rejection != nil && d.isShortOfMemory(pod):
			isStable = false
			problem = fmt.Sprintf("the pod %s was OOM-killed, and %s", pod.Name, describeRejection(pod.rejection))
		case d.lacksRaiseDuringRollout(pod) && cause != "":
			isStable = false
			warning = fmt.Sprintf("the pod %s was OOM-killed, and lacks its raise during a rollout%s", pod.Name, cause)
		case pod.IsBoostKept: // The kubelet has refused to take back the extra CPU that the pod got for its start.
			warning = d.podSizer.awaitStart(pod).Reason
		case pod.temporaryConstraint != nil && d.temporary.current == d.temporary.target:
			// The pod has got only a part of the extra CPU for a surge of load. The server sees no change left to make, so no result of a
			// change would report this.
			warning = fmt.Sprintf("the pod %s lacks a part of the temporary CPU that its service has: %s", pod.Name, pod.temporaryConstraint.Reason)
		case d.lagsBehind(pod):
			if isOverdue(pod.CreationTimestamp.Time) {
				warning = fmt.Sprintf("the pod %s does not have the noted size of %s yet%s", pod.Name, d.note.Size(), cause)
			}
		}
	}
	if failure := d.note.Failure(); failure != nil {
		d.revisitAfter(failure.Until.Sub(d.now))
		report(d.note.Size(), pods.SizeOf(failure.Size), d.note.Describe(failure))
	}
	if d.note.IsStored() {
		return diagnosis{cmp.Or(outage, problem), warning, isStable}
	}
	// Without a note, new pods have no size from the agent, so an outage is only a warning.
	return diagnosis{problem, cmp.Or(outage, warning), isStable}
}

// lacksRaiseDuringRollout reports whether an OOM-killed pod has less memory than the target while the workload is rolling out or paused.
// The change itself only reports that it waits for somebody else's rollout.
func (d *diagnoser) lacksRaiseDuringRollout(pod *replica) bool {
	if !d.Workload.RollingOut && !d.Workload.Paused {
		return false
	}
	return d.isShortOfMemory(pod) && pod.Size[pods.Memory].Capacity() < d.target[pods.Memory].Capacity()
}

// describeOutage says why the workload lacks a running pod, or returns "". It quotes the API server if a pod is refused. It quotes the
// scheduler if a pod finds no node with a size from the agent, or after the agent has evicted its predecessor.
func (d *diagnoser) describeOutage() string {
	if d.starter.isPodOverdue(time.Time{}) {
		if why := d.starter.findRefusal(); why != "" {
			return "it lacks a pod, which the API server refuses: " + why
		}
	}
	for _, pod := range d.pods {
		switch {
		case d.since(pod.CreationTimestamp.Time) <= maxMissing: // The pod is too new to count as an outage.
		case d.starter.isPendingWithRaiseAbove(pod, d.note.Template()):
			return "it lacks a pod, as " + pod.DescribeNoRoom()
		case pod.Unschedulable() != nil && d.note.Moves().MayHaveLedTo(pod.Replica, pod.CreationTimestamp.Add(-maxNodeStart)):
			return fmt.Sprintf("it lacks a pod since an eviction, as no node takes the pod %s (%s)", pod.Name, pod.Unschedulable().Message)
		}
	}
	return ""
}

// describeStaleCgroup names a pod that keeps being OOM-killed because its cgroup still has the memory limit from before a resize, or
// returns "". The pod's spec and status show the new limit, so the server may not be able to tell.
func (d *diagnoser) describeStaleCgroup() string {
	for _, pod := range d.pods {
		cgroup, isStale := d.staleCgroup(pod)
		if isStale && d.isDown(pod) && d.since(cgroup.Since) > maxResizeDelay {
			return describeEarlierLimit(pod)
		}
	}
	return ""
}

func describeEarlierLimit(pod *replica) string {
	return "the resize of the pod " + pod.Name + " did not take, so it still has its earlier memory limit"
}

// lagsBehind reports whether a started pod lacks the size that all pods should have (the goal), although the server no longer asks for a
// change to that size.
func (d *diagnoser) lagsBehind(pod *replica) bool {
	goal := d.podSizer.goalOf(pod)
	return pod.HasStarted() && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return goal[r] != pod.Size[r] && !d.podSizer.isUnderWay(r)
	})
}
