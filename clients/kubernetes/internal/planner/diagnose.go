package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// maxRepair is how long a resize may fail to take effect until it is a problem.
const maxRepair = 30 * time.Second

// diagnoser says what is wrong with a service between two changes.
type diagnoser struct {
	*facts

	podSizer *podSizer
	starter  *starter
}

// diagnosis is what people should know. Too little for a container is a problem; a scale-down that fails is a warning.
type diagnosis struct {
	problem, warning string
	isSettled        bool // no pod is on its way to a size
}

func (d *diagnoser) diagnose(outage string) diagnosis {
	var problem, warning string
	report := func(has, lacks pods.Size, text string) {
		if has.IsBelow(lacks) {
			problem = text
		} else {
			warning = text
		}
	}
	isSettled := true
	isOverdue := func(since time.Time) bool {
		isSettled = false
		d.revisitAfter(min(RefusedInterval, max(5*PollInterval, d.since(since)/30)))
		return d.since(since) > maxRepair
	}
	cause := strings.TrimSuffix(": "+cmp.Or(d.found.obstacle, d.History.obstacle), ": ")
	for _, pod := range d.pods {
		switch cgroup, isStale := d.staleCgroup(pod); {
		case pod.IsDeferred() && !isStale && pod.Granted[pods.Memory].Limit >= pod.Size[pods.Memory].Limit: // It suffers no OOM kill for that.
			if d.since(pod.Obstacle().LastTransitionTime.Time) > maxRepair {
				warning = fmt.Sprintf("the resize of the pod %s waits for room on its node: %s", pod.Name, pod.Obstacle().Message)
			}
			isSettled = false
			d.revisitAfter(BlockedInterval)
		case pod.IsBlocked():
			if isOverdue(pod.Obstacle().LastTransitionTime.Time) {
				report(pod.Granted, pod.Size, fmt.Sprintf("the resize of the pod %s did not take: %s%s", pod.Name, pod.Obstacle().Message, cause))
			}
		case isStale && !pod.KillTime().IsZero():
			if isOverdue(cgroup.Since) {
				problem = describeEarlierLimit(pod) + cause
			}
		case d.podSizer.owedMemory(pod).Capacity() > pod.Wanted[pods.Memory].Capacity() && !pod.IsReady():
			isSettled = false
			problem = fmt.Sprintf("the pod %s was OOM-killed with less memory than its service has%s", pod.Name, cause)
		case d.findKilledFollower(pod) != nil && cause != "":
			isSettled = false
			problem = fmt.Sprintf("an init container of the pod %s is OOM-killed%s", pod.Name, cause)
		case pod.rejection != nil && d.isShort(pod):
			isSettled = false
			problem = fmt.Sprintf("the pod %s was OOM-killed, and %s", pod.Name, describeRejection(pod.rejection))
		case d.isShortBehindARollout(pod) && cause != "":
			isSettled = false
			warning = fmt.Sprintf("the pod %s was OOM-killed, and lacks its raise during a rollout%s", pod.Name, cause)
		case pod.IsBoostKept:
			warning = d.podSizer.awaitStart(pod).Reason
		case pod.temporaryConstraint != nil && d.temporary.current == d.temporary.target: // No change is left whose report would say so.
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
		return diagnosis{cmp.Or(outage, problem), warning, isSettled}
	}
	return diagnosis{problem, cmp.Or(outage, warning), isSettled} // New pods have no size from the agent.
}

// isShortBehindARollout reports whether a pod lacks its rescue, while the change only says that it waits for somebody else's rollout.
func (d *diagnoser) isShortBehindARollout(pod *replica) bool {
	if !d.Workload.RollingOut && !d.Workload.Paused {
		return false
	}
	return d.isShort(pod) && pod.Size[pods.Memory].Capacity() < d.target[pods.Memory].Capacity()
}

// describeOutage quotes the API server for a pod that is refused, or the scheduler for one that finds no node with the agent's size or
// after its eviction. Otherwise it returns "".
func (d *diagnoser) describeOutage() string {
	if d.starter.isPodOverdue(time.Time{}) {
		if why := d.starter.findRefusal(); why != "" {
			return "it lacks a pod, which the API server refuses: " + why
		}
	}
	for _, pod := range d.pods {
		switch {
		case d.since(pod.CreationTimestamp.Time) <= maxMissing:
		case d.starter.hasGivenMoreThan(pod, d.note.Template()):
			return "it lacks a pod, as " + pod.DescribeNoRoom()
		case pod.Unschedulable() != nil && d.note.Moves().MayHaveLedTo(pod.Replica, pod.CreationTimestamp.Add(-maxNodeStart)):
			return fmt.Sprintf("it lacks a pod since an eviction, as no node takes the pod %s (%s)", pod.Name, pod.Unschedulable().Message)
		}
	}
	return ""
}

// describeStaleCgroup names a pod that keeps being killed because its resize has not taken, or returns "". Its spec and its status show
// the service's size, so the server may not be able to tell.
func (d *diagnoser) describeStaleCgroup() string {
	for _, pod := range d.pods {
		cgroup, isStale := d.staleCgroup(pod)
		if isStale && d.isDown(pod) && d.since(cgroup.Since) > maxRepair {
			return describeEarlierLimit(pod)
		}
	}
	return ""
}

func describeEarlierLimit(pod *replica) string {
	return "the resize of the pod " + pod.Name + " did not take, so it still has its earlier memory limit"
}

// lagsBehind reports whether a pod lacks a goal that is no longer a change of the service.
func (d *diagnoser) lagsBehind(pod *replica) bool {
	goal := d.podSizer.goalOf(pod)
	return pod.HasStarted() && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return goal[r] != pod.Size[r] && !d.podSizer.isUnderWay(r)
	})
}
