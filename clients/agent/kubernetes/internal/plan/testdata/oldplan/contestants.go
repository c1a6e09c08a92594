package plan

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"
)

// This file finds the contests of a cluster, and who takes part in each.

// failedCreateLifetime is how long the Event of a refused pod counts as a claim. The controller of Jobs tries again within a minute.
const failedCreateLifetime = 2 * time.Minute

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

	borrowers := map[types.UID]*loan{}
	for _, l := range loans {
		borrowers[l.id.pod] = l
	}
	for _, pod := range s.Neighbours {
		contests := contestsOf(pod.Namespace, pod.Node, pod.class)
		if len(contests) == 0 {
			continue
		}
		deferred := pod.deferred
		has := Size{CPU: pod.size[CPU].beyond(deferred[CPU]), Memory: pod.size[Memory].beyond(deferred[Memory])}
		if l := borrowers[pod.UID]; l != nil { // Its loan counts from the spec. The kubelet follows that within seconds.
			has[CPU], deferred[CPU] = l.total, Amount{}
		}
		for _, c := range contests {
			c.free -= c.of(has)
			s.raw[c.id] -= c.of(pod.size)
		}
		if deferred != (Size{}) {
			addClaim(claims, claim{
				class: pod.class, id: string(pod.UID), namespace: pod.Namespace, node: pod.Node, who: "the pod " + pod.Name, rank: rankRaise, needs: deferred,
			})
		}
	}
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
			if c.resource == CPU {
				s.addLoan(c, l)
			}
		}
	}
	if !s.SeesAllPods {
		s.allowForHiddenPods(borrowers)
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
	for _, r := range resources {
		known.needs[r] = known.needs[r].atLeast(c.needs[r])
	}
}

func (s *sharing) addContest(b *budget) *contest {
	c := &contest{budget: *b}
	c.free, s.raw[c.id] = c.hard, c.hard
	s.contests = append(s.contests, c)
	return c
}

// addQuotas adds the contests for the quotas of some namespaces, and returns them by namespace. Their usage is counted from the pods,
// because the status of a quota still includes what a pod has just given back.
func (s *sharing) addQuotas(namespaces map[string]bool) map[string][]*contest {
	added := map[string][]*contest{}
	for i := range s.Quotas {
		quota := &s.Quotas[i]
		if !namespaces[quota.Namespace] {
			continue
		}
		for _, r := range resources {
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
		s.onNodes[node.Name] = &[2]*contest{CPU: s.addContest(budgetOfNode(node, CPU)), Memory: s.addContest(budgetOfNode(node, Memory))}
		s.onNodes[node.Name][CPU].hidesClaims = !s.SeesAllPods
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
	case !isKnown || usage.IsAtLimit:
		h.used, h.isShort = lent, true
	default:
		needed := int64(usageHeadroom * float64(usage.Millis))
		h.used = min(lent, max(0, needed-c.in(l.lasting)))
		h.unused, h.isShort = lent-h.used, usage.Millis >= c.in(l.has) // A request does not cap the usage.
	}
	c.holders = append(c.holders, h)
	more := l.wants.beyond(l.has)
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
		rank: rankLent, needs: Size{CPU: more}, isDivisible: true,
	})
}

// allowForHiddenPods takes a node for full if a kubelet or the scheduler says that it is, although the pods that the agent sees would
// leave room. The first estimate stays for as long as they say so. A new one would hide the room that loans have made meanwhile.
func (s *sharing) allowForHiddenPods(borrowers map[types.UID]*loan) {
	isFull := map[string]bool{}
	refused := map[string]int64{} // by node: CPU that counts as lent, although the kubelet has had no room for it
	isAnyWaiting := false
	for _, pod := range s.Neighbours {
		isAnyWaiting = isAnyWaiting || pod.waitsForCPU()
		if pod.deferred[CPU].Request > 0 {
			isFull[pod.Node] = true
		}
		if borrowers[pod.UID] != nil {
			refused[pod.Node] += pod.deferred[CPU].Request
		}
	}
	for name, contests := range s.onNodes {
		c := contests[CPU]
		wasRefused := slices.ContainsFunc(c.holders, func(h *holder) bool { return h.wasRefused })
		switch {
		case isFull[name], wasRefused: // by its kubelet
		case isAnyWaiting: // The scheduler has found no node with enough.
		default:
			continue
		}
		hidden, ok := s.History.hidden[name]
		if !ok {
			hidden = max(0, c.free+refused[name])
		}
		s.result.History.hidden[name] = hidden
		c.free = max(0, c.free-hidden)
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
		c := claim{namespace: event.Namespace, who: "a new pod of the " + object.Kind + " " + object.Name, rank: rankDown, needs: parseRequested(match[1])}
		if sibling := newest[object.UID]; sibling != nil {
			if !sibling.created.Before(last) {
				continue // The pod has been created since.
			}
			c.class = sibling.class
		}
		c.isJob = c.isJob || object.Kind == Job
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
func parseRequested(list string) (needs Size) {
	for entry := range strings.SplitSeq(list, ",") {
		match := requestedEntry.FindStringSubmatch(entry)
		if match == nil {
			continue
		}
		r := CPU
		if match[2] == Memory.String() {
			r = Memory
		}
		amount := min(huge, max(0, r.amountOf(resource.MustParse(match[3]))))
		if match[1] == "limits." {
			needs[r].Limit = amount
		} else {
			needs[r].Request = amount
		}
	}
	return needs
}
