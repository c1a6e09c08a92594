package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

const (
	// maxHolders is how many of the pods that fill a node are named in a message.
	maxHolders = 3
	// noticeInterval is the least time between two Events about a full node.
	noticeInterval = time.Minute
)

// explainer writes the messages for a change that could be applied only in part. They say what the pods got instead of the target, which
// constraint cut the change short, and what would help. For example, a raise to 4Gi ends at 3Gi because a node is full. The message then
// names the pods that fill the node, and says whether the agent will move the pod elsewhere.
//
// The note is the agent's annotation on the workload, with the size for new pods. It is "ahead of the pods" if the running pods cannot get
// that size in place. The successor of a pod is the pod that its controller creates when it is deleted.
type explainer struct {
	*facts

	placement       *placement
	evictionChecker *evictionChecker
	mover           *mover
}

// explainUnapplied returns the action that ends a change once the pods have all that they can get. It names the constraint that prevents
// the rest. The result is nil if the whole change was applied.
func (e *explainer) explainUnapplied() *Action {
	// The reason may have been found before the change began or during this step. The constraint of a single pod takes precedence.
	unapplied := cmp.Or(e.unapplied, e.found.unapplied)
	if pod := e.findConstrained(func(pod *replica) *Action { return pod.constraint }); pod != nil {
		unapplied = e.explain(pod, pod.constraint)
	}
	if unapplied == nil || unapplied.Constraint == "" {
		return unapplied
	}
	// A constraint may go away, so try again sooner if the raise is urgent or a pod is down. Change a copy, as the action is shared.
	unapplied = new(*unapplied)
	if e.isRescue() { // Another pod may be the next to be killed.
		unapplied.Delay = BlockedInterval
	}
	if e.findPod(e.isDown) != nil {
		unapplied.Delay = DownInterval
	}
	return unapplied
}

// findConstrained returns the pod whose constraint the message should name, or nil. It prefers a pod that is short of memory, and then the
// first by name. The pods are ordered by their last OOM kill, so simply taking the first would alternate between the replicas of a crash
// loop, and each new text causes another report to the server.
func (e *explainer) findConstrained(constraintOf func(*replica) *Action) (found *replica) {
	for _, pod := range e.pods {
		switch {
		case constraintOf(pod) == nil:
		case found == nil:
			found = pod
		case e.isShortOfMemory(pod) == e.isShortOfMemory(found) && pod.Name < found.Name:
			found = pod
		}
	}
	return found
}

// explain returns a copy of a pod's constraint with a full message. It says how much all pods get and, if the pod's node is full, who fills
// the node and what would help.
func (e *explainer) explain(pod *replica, constraint *Action) *Action {
	// The cut says which resource was reduced from which amount, and why. A constraint without one has its whole message already.
	explained, cut := *constraint, constraint.cut
	if cut == nil {
		return &explained
	}
	explained.Reason = fmt.Sprintf("%s of %s instead of %s: %s", e.describeAmounts(cut.resource), cut.resource, cut.resource.Describe(cut.wanted), cut.cause)
	if constraint.fullNode != pod.Spec.NodeName || constraint.fullNode == "" {
		// The obstacle is not a full node. If only a new pod can get more memory after an OOM kill, say whether the pod will be evicted.
		if e.needsNewPod(pod) && e.mover.lacksNotedMemory(pod) {
			explained.Reason += "; " + e.describeRescueMove(pod)
		}
		return &explained
	}
	parts := []string{explained.Reason, e.describeHolders(pod, cut.resource), e.describeMove(pod, cut.resource), e.describeRemedy(pod, cut.resource)}
	explained.Reason = strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
	return &explained
}

// describeAmounts says how much of a resource the pods have once they have got what is allowed, temporary CPU included.
func (e *explainer) describeAmounts(r pods.Resource) string {
	var amounts []pods.Amount
	for _, pod := range e.pods {
		amount := pod.Wanted[r]
		if r == pods.CPU && pod.HasExtraCPU {
			amount = amount.AtLeast(pod.ReportedSize()[pods.CPU])
		}
		if pod.IsDeferred() {
			amount = pods.Size{pods.CPU: pod.GrantedCPU(), pods.Memory: pod.Granted[pods.Memory]}[r]
		}
		amounts = append(amounts, amount)
	}
	compare := func(a, b pods.Amount) int {
		return cmp.Or(cmp.Compare(a.Request, b.Request), cmp.Compare(a.Limit, b.Limit))
	}
	least, most := slices.MinFunc(amounts, compare), slices.MaxFunc(amounts, compare)
	if least == most {
		return "it gets " + r.Describe(least)
	}
	return fmt.Sprintf("its pods get %s to %s", r.Describe(least), r.Describe(most))
}

// describeHolders says which pods take the room on a pod's node. Everybody who may read the service sees the text, so it names only pods of
// the service's namespace.
func (e *explainer) describeHolders(pod *replica, r pods.Resource) string {
	if !e.requireConstraints().SeesAllPods {
		return "the agent may not see the pods of other namespaces there"
	}
	var named []string
	holders, foreign := e.ledger().OccupantsBeside(pod.Replica, r)
	for _, holder := range holders {
		if holder.Namespace == pod.Namespace && len(named) < maxHolders {
			named = append(named, fmt.Sprintf("the pod %s (%s)", holder.Name, r.Quantity(holder.Request)))
		}
	}
	if foreign > 0 {
		named = append(named, fmt.Sprintf("pods of other namespaces (%s)", r.Quantity(foreign)))
	}
	if len(named) == 0 {
		return ""
	}
	return "the room is held by " + strings.Join(named, ", ")
}

// describeAllHolders returns a warning if pods of other namespaces fill the node of a pod, or "". This text may name those pods, because it
// is a warning of the agent itself, which only people with access to the data of all teams can read.
func (e *explainer) describeAllHolders() string {
	constraintOf := func(pod *replica) *Action { return cmp.Or(pod.constraint, pod.temporaryConstraint) }
	pod := e.findConstrained(constraintOf)
	if pod == nil || !constraintOf(pod).isOnFullNode() || !e.requireConstraints().SeesAllPods {
		return ""
	}
	r := constraintOf(pod).cut.resource
	holders, foreign := e.ledger().OccupantsBeside(pod.Replica, r)
	if foreign == 0 {
		return ""
	}
	var named []string
	for _, holder := range holders[:min(len(holders), maxHolders)] {
		named = append(named, fmt.Sprintf("%s/%s (%s)", holder.Namespace, holder.Name, r.Quantity(holder.Request)))
	}
	return fmt.Sprintf("the node %s has no %s left for the pod %s; the largest requests there are those of %s; %s",
		pod.Spec.NodeName, r, pod.Name, strings.Join(named, ", "), e.describeRemedy(pod, r))
}

// describeMove says whether the agent will evict a pod from its full node, or else which size new pods get.
func (e *explainer) describeMove(pod *replica, r pods.Resource) string {
	if r == pods.Memory && e.isShortOfMemory(pod) {
		return e.describeRescueMove(pod)
	}
	// The agent also moves a running pod that uses more than a request which follows the usage, and, where that is allowed, a pod that is
	// starved on a full node.
	if e.mover.lacksFollowedRequest(pod) || (e.mover.movesWhenShort() && e.mover.isStarvedOnFullNode(pod)) {
		if why := e.mover.whyStaysShort(pod); why != "" {
			return fmt.Sprintf("the pod %s is not moved, as %s", pod.Name, why)
		}
		return fmt.Sprintf("the pod %s moves if it stays short", pod.Name)
	}
	if e.note.IsAheadOfPods() {
		return "new pods get " + e.nextSize().String()
	}
	return ""
}

// describeRescueMove is describeMove for a pod that was OOM-killed.
func (e *explainer) describeRescueMove(pod *replica) string {
	if pod.Granted[pods.Memory].Limit >= pod.allowed[pods.Memory].Capacity() && !e.needsNewPod(pod) {
		return "its limit has risen alone, and its request follows when there is room"
	}
	candidate := eviction{pod: pod}
	// Name the first reason that keeps the pod from being evicted.
	why := cmp.Or(e.evictionChecker.whyNotAllowed(candidate), e.evictionChecker.whyDataAreLost(candidate))
	switch failure := e.note.StartFailure(); {
	case why != "":
	case failure != nil:
		why = "its last successor could not start with that size; it tries again when a node has room, or else at " + failure.Until.UTC().Format(time.RFC3339)
	case !e.mover.lacksNotedMemory(pod): // A new pod would get no more memory. Say why.
		why = cmp.Or(e.placement.whyCannotLeaveNode(pod), e.placement.checkLargestNode(pod.allowed, nil).reason(), "a new pod could not have more either")
	default:
		why = cmp.Or(e.evictionChecker.whyStays(candidate), e.evictionChecker.lastRefusal())
	}
	if why == "" {
		return fmt.Sprintf("the pod %s is evicted if it is OOM-killed again, as far as its PodDisruptionBudgets allow", pod.Name)
	}
	return fmt.Sprintf("the pod %s is not moved, as %s", pod.Name, why)
}

// describeRemedy says what a person can do about a full node.
func (e *explainer) describeRemedy(pod *replica, r pods.Resource) string {
	if pod.IsOnFargate() {
		return "on Fargate only a new pod gets a larger machine, so delete the pod"
	}
	remedy := fmt.Sprintf("to make room, move another pod off the node or lower its %s request", r)
	successorGetsMore := e.note.IsAheadOfPods() && e.note.Size()[r].Exceeds(pod.Granted[r])
	if successorGetsMore && e.isSafeToDelete(pod) {
		remedy += ", or delete the pod " + pod.Name
	}
	return remedy
}

// isSafeToDelete reports whether a person who deletes a pod would get a larger one, and would lose neither data nor another pod. It ignores
// the other objections of the eviction check, such as a policy that allows no restart, because a person may overrule those.
func (e *explainer) isSafeToDelete(pod *replica) bool {
	candidate := eviction{pod: pod}
	switch {
	case len(pod.EphemeralData()) > 0, e.evictionChecker.whyDataAreLost(candidate) != "":
		return false
	case e.evictionChecker.whyNoSuccessor(candidate) != "", e.evictionChecker.lastRefusal() != "":
		return false
	case e.evictionChecker.findCertainRoom(candidate) != nil: // A node is certain to take the successor.
		return true
	// The pod still does useful work, and its successor might find no node.
	case e.evictionChecker.serves(candidate) && !e.placement.canAddNode(pod, e.evictionChecker.successorSize(candidate)):
		return false
	default:
		// A successor that finds no node must be able to fall back to the old size and node, and must preempt no other pod.
		return e.evictionChecker.whyPendingHarms(candidate) == ""
	}
}

// fullNodeNotice returns the text of an Event if a full node has cut a change short. It returns "" if the last such Event had the same text
// or is too recent.
func (e *explainer) fullNodeNotice(action *Action) string {
	if !action.isRefusal() || action.fullNode == "" {
		return ""
	}
	if !e.Agent.watches() {
		return "" // An agent that does not watch the cluster remembers nothing, and would repeat the Event with each attempt.
	}
	if action.Reason == e.History.notice || e.since(e.History.noticeTime) < noticeInterval {
		return ""
	}
	return action.Reason
}
