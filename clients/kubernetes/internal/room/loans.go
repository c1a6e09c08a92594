package room

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// The agent lends CPU to pods for a while: temporary CPU during a surge of load, or a boost while a pod starts. Such a loan must not keep
// another pod from CPU that it needs for good. That need is called a claim. A claim is a raise of a pod's ordinary (lasting) size that does
// not fit, a pod that a quota has refused, or a pod that finds no node.
//
// There is one rule: when a node or a quota has no room for a claim, lending is paused there, and all loans there are returned.
//
// This file only computes where lending is paused (LoanPauses.Renewed). The planner returns the loans. A pause begins in one of two ways:
//   - The claim has a known place, because a raise does not fit on its node or a quota has refused a pod. That place is paused for
//     pauseDuration.
//   - A Pending pod has no node, so the place has to be guessed (makeRoomForWaitingPods). For example, the pod needs 2 cores, and a node
//     has 1 free and 2 lent. That node is paused for trialTime, which is called a trial. If the pod is scheduled there, the pause is
//     extended to pauseDuration. Otherwise it ends, and the next node is tried.

const (
	// pauseDuration is how long lending stays paused in a place after its last claim. Without a pause, a new loan would be in the way of
	// each pod of a rollout.
	pauseDuration = 10 * time.Minute
	// minWaiting is how long a pod has to wait for a node until that counts as a claim. In a rollout, another pod often leaves by then.
	minWaiting = 5 * time.Second
	// trialTime is how long lending is paused on a node to see whether a waiting pod is scheduled there. The kubelet has to apply the
	// resizes, and the scheduler backs off for up to ten seconds.
	trialTime = 30 * time.Second
	// retryTrial is how long a node is not tried again for a pod that was not scheduled there.
	retryTrial = time.Hour
	// refusalLifetime is how long the Event about a refused pod counts as a claim. After 25 Events for one object, a controller writes only
	// one in five minutes, however often it tries.
	refusalLifetime = 6 * time.Minute
)

// Place is where CPU is lent: a node, or the quotas of a namespace for requests or for limits.
type Place struct {
	Node, Namespace string // one of them is empty
	IsOfLimits      bool
}

// Name returns the name of the place in the output of the commands status and list, such as "node a".
func (p Place) Name() string {
	if p.Node != "" {
		return "node " + p.Node
	}
	return "ResourceQuota"
}

// Loan is the CPU that a container has beyond its lasting size, as temporary CPU or as a boost.
type Loan struct {
	Pod             types.UID
	Node, Namespace string
	Amount          pods.Amount
}

// LoanOf returns the loan that a replica has if its container's CPU is total: the part of that beyond its lasting CPU.
func LoanOf(pod *pods.Replica, total pods.Amount) Loan {
	return Loan{Pod: pod.UID, Node: pod.Spec.NodeName, Namespace: pod.Namespace, Amount: total.Beyond(pod.LastingCPU())}
}

// places returns where the loan takes room. A limit takes none on a node.
func (l Loan) places() (places []Place) {
	if l.Amount.Limit > 0 {
		places = append(places, Place{Namespace: l.Namespace, IsOfLimits: true})
	}
	if l.Amount.Request > 0 {
		places = append(places, Place{Namespace: l.Namespace}, Place{Node: l.Node})
	}
	return places
}

// Cluster is everything that decides where lending is paused.
type Cluster struct {
	Inventory

	Commitments []Commitments // the loans and claims of each container that the agent sizes
	// FailedCreates are the Events by which controllers say that a pod was refused, in the namespaces that have loans.
	FailedCreates []corev1.Event
}

// LoanPauses lists the places where lending is paused, so that no pod may have a loan there. It is immutable, and nil means that nothing is
// paused. It is kept only in memory: after a restart of the agent, some loans are at worst made and returned once more.
type LoanPauses struct {
	until  map[Place]time.Time // when each pause ends
	trials map[trial]time.Time // when each began
}

// trial is an attempt to get a controller's waiting pod onto a node by pausing lending there. It is per controller, because whatever keeps
// one of its pods off the node keeps the others off too.
type trial struct {
	controller types.UID
	node       string
}

// FindPausedPlace returns a place in which the loan takes room although lending is paused there, and whether there is one.
func (r *LoanPauses) FindPausedPlace(loan Loan) (Place, bool) {
	for _, place := range loan.places() {
		if r.IsPaused(place) {
			return place, true
		}
	}
	return Place{}, false
}

// IsPaused reports whether lending is paused in a place.
func (r *LoanPauses) IsPaused(place Place) bool { return r != nil && !r.until[place].IsZero() }

// IsEmpty reports whether lending is paused nowhere.
func (r *LoanPauses) IsEmpty() bool { return r == nil || len(r.until) == 0 }

// Renewed returns the pauses that apply now. It drops those that have expired, and starts or extends one for each claim in a place that has
// loans or is paused already.
func (r *LoanPauses) Renewed(cluster *Cluster, now time.Time) *LoanPauses {
	next := &LoanPauses{until: map[Place]time.Time{}, trials: map[trial]time.Time{}}
	if r != nil {
		maps.Copy(next.until, r.until)
		maps.Copy(next.trials, r.trials)
	}
	maps.DeleteFunc(next.until, func(_ Place, until time.Time) bool { return now.After(until) })
	maps.DeleteFunc(next.trials, func(_ trial, began time.Time) bool { return now.Sub(began) > retryTrial })

	var loans []Loan
	claims := findRefusals(cluster.FailedCreates, now)
	for _, commitments := range cluster.Commitments {
		loans, claims = append(loans, commitments.Loans...), append(claims, commitments.Claims...)
	}
	// lent has the millicores of requests that are lent in each place. A place where only limits are lent has an entry too.
	lent, borrowers := map[Place]int64{}, map[types.UID]bool{}
	for _, loan := range loans {
		borrowers[loan.Pod] = true
		for _, place := range loan.places() {
			lent[place] += loan.Amount.Request
		}
	}
	for _, pod := range cluster.Neighbours {
		// A deferred raise of CPU is a claim too, unless the pod has a loan itself.
		if pod.awaitsCPUInPlace && !borrowers[pod.UID] {
			claims = append(claims, Place{Node: pod.Node})
		}
	}
	for _, place := range claims {
		if _, hasLoans := lent[place]; hasLoans || next.IsPaused(place) {
			next.until[place] = now.Add(pauseDuration)
		}
	}
	next.makeRoomForWaitingPods(cluster, lent, now)
	return next
}

// requestedEntries matches what the API server says of a pod that exceeds a quota. It lists only the entries that are exceeded.
var requestedEntries = regexp.MustCompile(`exceeded quota: [^,]+, requested: (\S+), used:`)

// findRefusals returns the places whose quota has just refused a pod, and only because of CPU. It reads Events, because nothing else shows
// the refused pods of a Job, or of any other workload that the agent does not follow.
func findRefusals(events []corev1.Event, now time.Time) (places []Place) {
	isOfOtherResource := func(entry string) bool { return !strings.Contains(entry, "cpu=") }
	for i := range events {
		event := &events[i]
		match := requestedEntries.FindStringSubmatch(event.Message)
		if match == nil || now.Sub(event.LastTimestamp.Time) > refusalLifetime {
			continue
		}
		entries := strings.Split(match[1], ",")
		if slices.ContainsFunc(entries, isOfOtherResource) {
			continue // Returning lent CPU would not get that pod admitted.
		}
		for _, entry := range entries {
			places = append(places, Place{Namespace: event.Namespace, IsOfLimits: strings.HasPrefix(entry, "limits.")})
		}
	}
	return places
}

// makeRoomForWaitingPods pauses lending on one node for each controller whose pod waits for CPU, and would fit there without the loans. The
// agent does not know all of the scheduler's rules. So it tries one node, and lends there again if the pod is not scheduled there.
//
// It first goes through the running trials, and turns each that has succeeded into a full pause. It then starts a trial for each controller
// that has none running.
func (r *LoanPauses) makeRoomForWaitingPods(cluster *Cluster, lent map[Place]int64, now time.Time) {
	ledger, isTrying := newLedger(cluster.Inventory, nil), map[types.UID]bool{}
	for t, began := range r.trials {
		if now.Sub(began) > trialTime {
			continue
		}
		isTrying[t.controller] = true
		if slices.ContainsFunc(ledger.onNode[t.node], func(pod *Neighbour) bool { return cmp.Or(pod.controller, pod.UID) == t.controller }) {
			r.until[Place{Node: t.node}] = now.Add(pauseDuration) // The pod was scheduled on the node.
		}
	}
	nodesWithLoans := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(node corev1.Node) bool { return lent[Place{Node: node.Name}] == 0 })
	for _, pod := range ledger.onNode[""] { // These pods have no node.
		controller := cmp.Or(pod.controller, pod.UID)
		if !pod.claimsLentCPU(now) || isTrying[controller] {
			continue
		}
		// Skip the controller's other pods. They would get the same answer, and a batch system may have thousands.
		isTrying[controller] = true
		takesPod := schedulingFilter(pod.waiting.placement)
		for i := range nodesWithLoans {
			node := &nodesWithLoans[i]
			place, t := Place{Node: node.Name}, trial{controller, node.Name}
			if r.IsPaused(place) || !r.trials[t].IsZero() || !takesPod(node) {
				continue
			}
			if ledger.lacksOnlyLentCPU(pod, node, lent[place]) {
				r.until[place], r.trials[t] = now.Add(trialTime), now
				break
			}
		}
	}
}

// claimsLentCPU reports whether a pod has waited for a node with enough CPU for so long that loans should be returned. A pod with a
// negative priority claims nothing, because it is meant to yield to other pods.
func (n *Neighbour) claimsLentCPU(now time.Time) bool {
	if n.waiting == nil || !n.waiting.lacksCPU {
		return false
	}
	return n.priority >= 0 && now.Sub(n.waiting.since) >= minWaiting
}

// lacksOnlyLentCPU reports whether the millicores that are lent on a node may be the only reason why a pod does not fit there.
func (l *Ledger) lacksOnlyLentCPU(pod *Neighbour, node *corev1.Node, lent int64) bool {
	others := l.onNode[node.Name]
	free := freeBeside(node, others)
	if l.inventory.SeesAllPods && !free.IsBelow(pod.size) {
		return false // There is room already, so something else keeps the pod away.
	}
	free[pods.CPU].Request += lent
	// countCopiesOn checks the node's other limits, such as its number of pods and its GPUs.
	return !free.IsBelow(pod.size) && pod.countCopiesOn(node, others) > 0
}
