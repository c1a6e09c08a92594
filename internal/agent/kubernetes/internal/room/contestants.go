package room

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
)

// This file finds the contests of a cluster, and who takes part in each.

// failedCreateLifetime is how long the Event of a refused pod counts as a claim. After 25 Events for one object, a controller
// writes only one in five minutes, however often it tries.
const failedCreateLifetime = 6 * time.Minute

// findContests makes a contest of each node and quota in which a service has a stake.
func (s *sharing) findContests() {
	var loans []*loan
	claims := map[string]*claim{}
	nodes, namespaces := map[string]bool{}, map[string]bool{}
	for i := range s.Stakes {
		stake := &s.Stakes[i]
		for j := range stake.loans {
			loans = append(loans, &stake.loans[j])
			nodes[stake.loans[j].node], namespaces[stake.Namespace] = true, true
		}
		for _, c := range stake.claims {
			addClaim(claims, c)
			nodes[c.node], namespaces[stake.Namespace] = true, true
		}
	}
	borrowers := map[types.UID]*loan{}
	for _, l := range loans {
		borrowers[l.id.pod] = l
	}
	s.ledger = newLedger(Inventory{Nodes: s.Nodes, Quotas: s.Quotas, Neighbours: s.Neighbours, SeesAllPods: s.SeesAllPods}, &pods.Set{}, borrowers)
	inNamespace := s.addQuotas(namespaces)
	s.addNodes(nodes)
	contestsOf := func(namespace, node string, c class) (found []*contest) {
		if onNode := s.onNodes[node]; onNode != nil {
			found = append(found, onNode[:]...)
		}
		for _, quota := range inNamespace[namespace] {
			if isInScope(quota.scope, c) {
				found = append(found, quota)
			}
		}
		return found
	}

	s.addDeferredResizes(claims, borrowers)
	s.addRefusedPods(claims)

	for _, id := range slices.Sorted(maps.Keys(claims)) {
		claim := claims[id]
		for _, c := range contestsOf(claim.namespace, claim.node, claim.class) {
			if c.of(claim.needs) > 0 {
				c.claims = append(c.claims, claim)
			}
		}
	}
	for _, l := range loans {
		for _, c := range contestsOf(l.namespace, l.node, l.class) {
			if c.Resource == pods.CPU {
				s.addLoan(c, l)
			}
		}
	}
	if !s.SeesAllPods {
		s.allowForHiddenPods()
	}
}

// addDeferredResizes adds a claim for each pod whose resize waits in its kubelet, whoever has asked for it.
func (s *sharing) addDeferredResizes(claims map[string]*claim, borrowers map[types.UID]*loan) {
	for _, pod := range s.Neighbours {
		needs := pod.deferred
		if borrowers[pod.UID] != nil {
			needs[pods.CPU] = pods.Amount{} // The ledger counts its loan as held.
		}
		if needs != (pods.Size{}) {
			addClaim(claims, claim{
				class: pod.class, id: string(pod.UID), namespace: pod.Namespace, node: pod.Node, who: "the pod " + pod.Name, rank: RankRaise, needs: needs,
			})
		}
	}
}

// addClaim adds a claim, or merges it with another one for the same pod. Each container of a pod is a service, and Events and the
// kubelet may tell of the same need.
func addClaim(claims map[string]*claim, c claim) {
	known := claims[c.id]
	if known == nil {
		claims[c.id] = &c
		return
	}
	known.rank = min(known.rank, c.rank)
	for _, r := range pods.Resources {
		known.needs[r] = known.needs[r].AtLeast(c.needs[r])
	}
}

func (s *sharing) addContest(b *Budget) *contest {
	c := &contest{Budget: b, free: s.ledger.freeForClaims(b)}
	s.contests = append(s.contests, c)
	return c
}

// addQuotas adds the contests for the quotas of some namespaces, and returns them by namespace.
func (s *sharing) addQuotas(namespaces map[string]bool) map[string][]*contest {
	added := map[string][]*contest{}
	for i := range s.Quotas {
		quota := &s.Quotas[i]
		if !namespaces[quota.Namespace] {
			continue
		}
		for _, r := range pods.Resources {
			for _, b := range budgetsOfQuota(quota, r) {
				c := s.addContest(b)
				c.hidesClaims = true // A refused pod leaves no trace, unless its controller says so.
				added[quota.Namespace] = append(added[quota.Namespace], c)
			}
		}
	}
	return added
}

func (s *sharing) addNodes(names map[string]bool) {
	for i := range s.Nodes {
		node := &s.Nodes[i]
		if !names[node.Name] || len(node.Status.Allocatable) == 0 {
			continue
		}
		s.onNodes[node.Name] = &[2]*contest{pods.CPU: s.addContest(budgetOfNode(node, pods.CPU)), pods.Memory: s.addContest(budgetOfNode(node, pods.Memory))}
		s.onNodes[node.Name][pods.CPU].hidesClaims = !s.SeesAllPods
	}
}

// addLoan adds a holder to a contest, and also its claim if it is short of CPU and may have more.
func (s *sharing) addLoan(c *contest, l *loan) {
	lent := max(0, c.in(l.has)-c.in(l.lasting))
	h := &holder{loan: l}
	switch usage, isKnown := s.Usage[l.service]; {
	case l.isBoost && !l.isStarting:
		h.unused = lent
	case l.isBoost:
		h.used = lent
	case !isKnown: // Only a measured shortage ends a rest, or the container would race others for the room that it has just given them.
		h.used, h.isShort = lent, !s.now.Before(s.History.resting[l.id].until)
	case usage.IsAtLimit:
		h.used, h.isShort = lent, true
	default:
		needed := int64(usageHeadroom * float64(usage.Millis))
		h.used = min(lent, max(0, needed-c.in(l.lasting)))
		h.unused, h.isShort = lent-h.used, usage.Millis >= c.in(l.has) // A request does not cap the usage.
	}
	c.holders = append(c.holders, h)
	more := l.wants.Beyond(l.has)
	if c.in(more) == 0 {
		return
	}
	if !h.isShort {
		s.result.idle[l.id] = true
		s.result.Contested = append(s.result.Contested, l.service) // Its load may come back.
		return
	}
	c.claims = append(c.claims, &claim{
		class: l.class, id: fmt.Sprint(l.id), service: l.service, namespace: l.namespace, node: l.node, who: "the pod " + l.podName,
		rank: RankLent, needs: pods.Size{pods.CPU: more}, isDivisible: true,
	})
}

// allowForHiddenPods takes a node for full if a kubelet or the scheduler says that it is, although the pods that the agent sees would
// leave room. The first estimate stays for as long as they say so. A new one would hide the room that loans have made meanwhile.
func (s *sharing) allowForHiddenPods() {
	isAnyWaiting := slices.ContainsFunc(s.Neighbours, (*Neighbour).waitsForCPU)
	for name, contests := range s.onNodes {
		c := contests[pods.CPU]
		wasRefused := slices.ContainsFunc(c.holders, func(h *holder) bool { return h.wasRefused })
		switch {
		case s.ledger.hasDeferredCPU(name), wasRefused: // by its kubelet
		case isAnyWaiting: // The scheduler has found no node with enough.
		default:
			continue
		}
		hidden, ok := s.History.hidden[name]
		if !ok {
			hidden = s.ledger.estimateHiddenCPU(c.Budget)
		}
		s.result.History.hidden[name] = hidden
		s.ledger.bookHiddenCPU(name, hidden)
		c.free = s.ledger.freeForClaims(c.Budget)
	}
}

// quotaRefusal matches what the API server says of a pod that exceeds a quota. Only an Event tells of the pods of a Job, or of any
// other workload that the agent does not follow.
var quotaRefusal = regexp.MustCompile(`exceeded quota: [^,]+, requested: (\S+), used:`)

// addRefusedPods adds a claim for each controller whose last pod was refused by a quota.
func (s *sharing) addRefusedPods(claims map[string]*claim) {
	if len(s.FailedCreates) == 0 {
		return
	}
	newest := map[types.UID]*Neighbour{} // by controller
	for _, pod := range s.Neighbours {
		if other := newest[pod.controller]; other == nil || pod.created.After(other.created) {
			newest[pod.controller] = pod
		}
	}
	for i := range s.FailedCreates {
		event := &s.FailedCreates[i]
		match, object, last := quotaRefusal.FindStringSubmatch(event.Message), event.InvolvedObject, event.LastTimestamp.Time
		if match == nil || s.now.Sub(last) > failedCreateLifetime {
			continue
		}
		c := claim{namespace: event.Namespace, who: "a new pod of the " + object.Kind + " " + object.Name, rank: RankDown, needs: parseRequested(match[1])}
		if sibling := newest[object.UID]; sibling != nil {
			if !sibling.created.Before(last) {
				continue // The pod has been created since.
			}
			c.class = sibling.class
		}
		c.isJob = c.isJob || object.Kind == pods.Job
		workload := object.Name
		if i := strings.LastIndex(workload, "-"); object.Kind == "ReplicaSet" && i > 0 {
			workload = workload[:i] // Its Deployment may have made the same claim.
		}
		c.id, c.owner = missingPodID(event.Namespace, workload, 0), event.Namespace+"/"+workload
		addClaim(claims, c)
	}
}

// requestedEntry matches an amount as the API server writes it. Anybody in the namespace can write an Event, and a quantity with a
// large exponent takes minutes to parse.
var requestedEntry = regexp.MustCompile(`^(requests\.|limits\.)?(cpu|memory)=(\d{1,12}(?:m|k|M|G|Ki|Mi|Gi)?)$`)

// parseRequested reads a list such as "limits.cpu=500m,requests.memory=1Gi". It leaves out what it cannot read.
func parseRequested(list string) (needs pods.Size) {
	for entry := range strings.SplitSeq(list, ",") {
		match := requestedEntry.FindStringSubmatch(entry)
		if match == nil {
			continue
		}
		r := pods.CPU
		if match[2] == pods.Memory.String() {
			r = pods.Memory
		}
		amount := min(unbounded, max(0, r.AmountOf(resource.MustParse(match[3]))))
		if match[1] == "limits." {
			needs[r].Limit = amount
		} else {
			needs[r].Request = amount
		}
	}
	return needs
}
