package plan

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// maxRepair is how long a resize may fail to take effect until it is a problem.
const maxRepair = 30 * time.Second

// diagnose returns what people should know. Too little for a container is a problem; a scale-down that fails is a warning.
func (p *planner) diagnose(outage string) (problem, warning string) {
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
		p.revisitAfter(5 * PollInterval)
		return p.since(since) > maxRepair
	}
	cause := strings.TrimSuffix(": "+p.history.obstacle, ": ")
	for _, pod := range p.pods {
		switch cgroup, isStale := p.staleCgroup(pod); {
		case pod.IsDeferred() && pod.Granted[pods.Memory].Limit >= pod.Size[pods.Memory].Limit: // It suffers no OOM kill for that.
			if p.since(pod.Obstacle().LastTransitionTime.Time) > maxRepair {
				warning = fmt.Sprintf("the resize of the pod %s waits for room on its node: %s", pod.Name, pod.Obstacle().Message)
			}
			isSettled = false
			p.revisitAfter(BlockedInterval)
		case pod.IsBlocked():
			if isOverdue(pod.Obstacle().LastTransitionTime.Time) {
				report(pod.Granted, pod.Size, fmt.Sprintf("the resize of the pod %s did not take: %s%s", pod.Name, pod.Obstacle().Message, cause))
			}
		case isStale && !pod.KillTime().IsZero():
			if isOverdue(cgroup.Since) {
				problem = fmt.Sprintf("the resize of the pod %s did not take, so it still has its earlier memory limit%s", pod.Name, cause)
			}
		case p.owedMemory(pod).Capacity() > pod.Wanted[pods.Memory].Capacity() && !pod.IsReady():
			isSettled = false
			problem = fmt.Sprintf("the pod %s was OOM-killed with less memory than its service has%s", pod.Name, cause)
		case p.notedSize(pod) != pod.Size && pod.HasStarted():
			if isOverdue(pod.CreationTimestamp.Time) {
				warning = fmt.Sprintf("the pod %s does not have the noted size of %s yet%s", pod.Name, p.note.Size(), cause)
			}
		}
	}
	if isSettled {
		p.history.obstacle = ""
	}
	if failure := p.note.Failure(); failure != nil {
		p.revisitAfter(failure.Until.Sub(p.now))
		report(p.note.Size(), pods.SizeOf(failure.Size), p.note.DescribeFailure())
	}
	if p.nextSize() != p.note.Size() {
		p.revisitAfter(p.note.Denial().Until.Sub(p.now))
		warning = describeDenial(p.note)
	}
	if p.note.IsStored() {
		return cmp.Or(outage, problem), cmp.Or(warning, p.describeLastHolders())
	}
	return problem, cmp.Or(outage, warning, p.describeLastHolders()) // New pods have no size from the agent.
}

// describeOutage quotes the API server for a pod that is refused, or the scheduler for one that finds no node with the agent's size.
// Otherwise it returns "".
func (p *planner) describeOutage() string {
	if p.isPodOverdue(time.Time{}) {
		if why := p.findRefusal(); why != "" {
			return "it lacks a pod, which the API server refuses: " + why
		}
	}
	for _, pod := range p.pods {
		if p.hasGivenMoreThan(pod, p.note.Template()) && p.since(pod.CreationTimestamp.Time) > maxMissing {
			return "it lacks a pod, as " + pod.DescribeNoRoom()
		}
	}
	return ""
}

// describeLastHolders returns who held the room on a full node at the last attempt, for as long as a pod still lacks that room.
func (p *planner) describeLastHolders() string {
	isLacking := func(pod *replica) bool {
		_, hasClaim := p.claimOf(pod)
		wants, hasLoan := p.loanOf(pod)
		return hasClaim || (hasLoan && wants != pod.CPU)
	}
	if p.history.holders == "" || p.findPod(isLacking) == nil {
		return ""
	}
	return p.history.holders
}
