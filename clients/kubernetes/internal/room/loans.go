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

// Lent CPU has one rule. When a lasting claim lacks room, all loans on that node or under that quota return, and rest.

const (
	// restTime is how long nobody borrows in a place after its last claim. Otherwise a loan would be in the way of each pod of a rollout.
	restTime = 10 * time.Minute
	// minWaiting is how long a pod waits for a node until it is a claim. In a rollout, another pod often leaves by then.
	minWaiting = 5 * time.Second
	// trialTime is how long such a pod has to take the room of one node. The kubelet has to apply the resize, and the scheduler backs off
	// for up to ten seconds.
	trialTime = 30 * time.Second
	// retryTrial is how long a node that the pod has not taken is left alone.
	retryTrial = time.Hour
	// refusalLifetime is how long the Event of a refused pod is a claim. After 25 Events for one object, a controller writes only one in
	// five minutes, however often it tries.
	refusalLifetime = 6 * time.Minute
)

// Place is where CPU is lent: a node, or the quotas of a namespace for requests or for limits.
type Place struct {
	Node, Namespace string // one of them is empty
	IsOfLimits      bool
}

// Name returns what status and list call the place, such as "node a".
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

// LoanOf returns the loan of a replica if it had some CPU in all.
func LoanOf(pod *pods.Replica, has pods.Amount) Loan {
	return Loan{Pod: pod.UID, Node: pod.Spec.NodeName, Namespace: pod.Namespace, Amount: has.Beyond(pod.LastingCPU())}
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

// Cluster is everything that the return of loans depends on.
type Cluster struct {
	Inventory

	Stakes []Stake
	// FailedCreates are the Events by which controllers say that a pod was refused, in the namespaces that have loans.
	FailedCreates []corev1.Event
}

// Rests says where nobody may have a loan at the moment. It never changes, and nil has no such place. Losing it only repeats a return.
type Rests struct {
	until  map[Place]time.Time
	trials map[trial]time.Time // when each began
}

// trial is a node that has made room for the pods of a controller. Its other pods would stay away for the same reason as the first.
type trial struct {
	controller types.UID
	node       string
}

// Forbid returns a place that rests and in which a loan takes room, and whether there is one.
func (r *Rests) Forbid(loan Loan) (Place, bool) {
	for _, place := range loan.places() {
		if r.Has(place) {
			return place, true
		}
	}
	return Place{}, false
}

// Has reports whether a place rests.
func (r *Rests) Has(place Place) bool { return r != nil && !r.until[place].IsZero() }

// IsEmpty reports whether no place rests.
func (r *Rests) IsEmpty() bool { return r == nil || len(r.until) == 0 }

// Renewed returns the rests after the claims of the cluster as it is now.
func (r *Rests) Renewed(cluster *Cluster, now time.Time) *Rests {
	next := &Rests{until: map[Place]time.Time{}, trials: map[trial]time.Time{}}
	if r != nil {
		maps.Copy(next.until, r.until)
		maps.Copy(next.trials, r.trials)
	}
	maps.DeleteFunc(next.until, func(_ Place, until time.Time) bool { return now.After(until) })
	maps.DeleteFunc(next.trials, func(_ trial, began time.Time) bool { return now.Sub(began) > retryTrial })

	var loans []Loan
	claims := findRefusals(cluster.FailedCreates, now)
	for _, stake := range cluster.Stakes {
		loans, claims = append(loans, stake.Loans...), append(claims, stake.Claims...)
	}
	lent, borrowers := map[Place]int64{}, map[types.UID]bool{}
	for _, loan := range loans {
		borrowers[loan.Pod] = true
		for _, place := range loan.places() {
			lent[place] += loan.Amount.Request
		}
	}
	for _, pod := range cluster.Neighbours {
		if pod.awaitsCPUInPlace && !borrowers[pod.UID] {
			claims = append(claims, Place{Node: pod.Node})
		}
	}
	for _, place := range claims {
		if _, hasLoans := lent[place]; hasLoans || next.Has(place) {
			next.until[place] = now.Add(restTime)
		}
	}
	next.makeRoomForWaitingPods(cluster, lent, now)
	return next
}

// requestedEntries matches what the API server says of a pod that exceeds a quota. It lists only the entries that are exceeded.
var requestedEntries = regexp.MustCompile(`exceeded quota: [^,]+, requested: (\S+), used:`)

// findRefusals returns the quotas that have just refused a pod for its CPU alone. Only an Event tells of the pods of a Job, or of any
// other workload that the agent does not follow.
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
			continue // No CPU would get that pod admitted.
		}
		for _, entry := range entries {
			places = append(places, Place{Namespace: event.Namespace, IsOfLimits: strings.HasPrefix(entry, "limits.")})
		}
	}
	return places
}

// makeRoomForWaitingPods has one node rest for each pod that waits for CPU, and would fit there without the loans. The agent does not
// know all that the scheduler goes by. So it tries a node, and lends there again if the pod does not come.
func (r *Rests) makeRoomForWaitingPods(cluster *Cluster, lent map[Place]int64, now time.Time) {
	ledger, isTrying := newLedger(cluster.Inventory, nil), map[types.UID]bool{}
	for t, began := range r.trials {
		if now.Sub(began) > trialTime {
			continue
		}
		isTrying[t.controller] = true
		if slices.ContainsFunc(ledger.onNode[t.node], func(pod *Neighbour) bool { return cmp.Or(pod.controller, pod.UID) == t.controller }) {
			r.until[Place{Node: t.node}] = now.Add(restTime) // The pod has come.
		}
	}
	lenders := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(node corev1.Node) bool { return lent[Place{Node: node.Name}] == 0 })
	for _, pod := range ledger.onNode[""] {
		controller := cmp.Or(pod.controller, pod.UID)
		if !pod.claimsLentCPU(now) || isTrying[controller] {
			continue
		}
		isTrying[controller] = true // Its other pods would be looked at in vain, and a batch system may have thousands.
		takesPod := schedulingFilter(pod.waiting.placement)
		for i := range lenders {
			node := &lenders[i]
			place, t := Place{Node: node.Name}, trial{controller, node.Name}
			if r.Has(place) || !r.trials[t].IsZero() || !takesPod(node) {
				continue
			}
			if ledger.lacksOnlyLentCPU(pod, node, lent[place]) {
				r.until[place], r.trials[t] = now.Add(trialTime), now
				break
			}
		}
	}
}

// claimsLentCPU reports whether a pod has waited for CPU long enough. One with a negative priority is there to give way itself.
func (n *Neighbour) claimsLentCPU(now time.Time) bool {
	if n.waiting == nil || !n.waiting.lacksCPU {
		return false
	}
	return n.priority >= 0 && now.Sub(n.waiting.since) >= minWaiting
}

// lacksOnlyLentCPU reports whether some millicores that are lent on a node may be all that keeps a pod from it.
func (l *Ledger) lacksOnlyLentCPU(pod *Neighbour, node *corev1.Node, lent int64) bool {
	others := l.onNode[node.Name]
	free := freeBeside(node, others)
	if l.inventory.SeesAllPods && !free.IsBelow(pod.size) {
		return false // There is room already, so something else keeps the pod away.
	}
	free[pods.CPU].Request += lent
	return !free.IsBelow(pod.size) && pod.countCopiesOn(node, others) > 0
}
