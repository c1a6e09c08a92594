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

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
)

// This file finds the contests of a cluster, and who takes part in each.

// failedCreateLifetime is how long the Event of a refused pod counts as a claim. The controller of Jobs tries again within a minute.
const failedCreateLifetime = 2 * time.Minute

// findContests makes a contest of each node and quota in which a service has a stake.
func (s *sharing) findContests() {
	var loans []*Loan
	claims := map[string]*Claim{}
	nodes, namespaces := map[string]bool{}, map[string]bool{}
	for i := range s.Stakes {
		stake := &s.Stakes[i]
		for j := range stake.Loans {
			loans = append(loans, &stake.Loans[j])
			nodes[stake.Loans[j].Node], namespaces[stake.Namespace] = true, true
		}
		for _, c := range stake.Claims {
			addClaim(claims, c)
			nodes[c.Node], namespaces[stake.Namespace] = true, true
		}
	}
	inNamespace := s.addQuotas(namespaces)
	s.addNodes(nodes)
	contestsOf := func(namespace, node string, c Class) (found []*contest) {
		if onNode := s.onNodes[node]; onNode != nil {
			found = append(found, onNode[:]...)
		}
		for _, quota := range inNamespace[namespace] {
			if IsInScope(quota.scope, c) {
				found = append(found, quota)
			}
		}
		return found
	}

	borrowers := map[types.UID]*Loan{}
	for _, l := range loans {
		borrowers[l.ID.pod] = l
	}
	for _, pod := range s.Neighbours {
		contests := contestsOf(pod.Namespace, pod.Node, pod.Class)
		if len(contests) == 0 {
			continue
		}
		deferred := pod.deferred
		has := pods.Size{pods.CPU: pod.Size[pods.CPU].Beyond(deferred[pods.CPU]), pods.Memory: pod.Size[pods.Memory].Beyond(deferred[pods.Memory])}
		if l := borrowers[pod.UID]; l != nil { // Its loan counts from the spec. The kubelet follows that within seconds.
			has[pods.CPU], deferred[pods.CPU] = l.Total, pods.Amount{}
		}
		for _, c := range contests {
			c.Free -= c.of(has)
			s.raw[c.ID] -= c.of(pod.Size)
		}
		if deferred != (pods.Size{}) {
			addClaim(claims, Claim{
				Class: pod.Class, ID: string(pod.UID), Namespace: pod.Namespace, Node: pod.Node, Who: "the pod " + pod.Name, Rank: RankRaise, Needs: deferred,
			})
		}
	}
	s.addRefusedPods(claims)

	for _, id := range slices.Sorted(maps.Keys(claims)) {
		claim := claims[id]
		for _, c := range contestsOf(claim.Namespace, claim.Node, claim.Class) {
			if c.of(claim.Needs) > 0 {
				c.claims = append(c.claims, claim)
			}
		}
	}
	for _, l := range loans {
		for _, c := range contestsOf(l.Namespace, l.Node, l.Class) {
			if c.Resource == pods.CPU {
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
func addClaim(claims map[string]*Claim, c Claim) {
	known := claims[c.ID]
	if known == nil {
		claims[c.ID] = &c
		return
	}
	known.Rank = min(known.Rank, c.Rank)
	for _, r := range pods.Resources {
		known.Needs[r] = known.Needs[r].AtLeast(c.Needs[r])
	}
}

func (s *sharing) addContest(b *Budget) *contest {
	c := &contest{Budget: *b}
	c.Free, s.raw[c.ID] = c.Hard, c.Hard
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
		for _, r := range pods.Resources {
			for _, b := range BudgetsOfQuota(quota, r) {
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
		s.onNodes[node.Name] = &[2]*contest{pods.CPU: s.addContest(BudgetOfNode(node, pods.CPU)), pods.Memory: s.addContest(BudgetOfNode(node, pods.Memory))}
		s.onNodes[node.Name][pods.CPU].hidesClaims = !s.SeesAllPods
	}
}

// addLoan adds a holder to a contest, and also its claim if it is short of CPU and may have more.
func (s *sharing) addLoan(c *contest, l *Loan) {
	lent := max(0, c.in(l.Has)-c.in(l.Lasting))
	h := &holder{Loan: l}
	switch usage, isKnown := s.Usage[l.Service]; {
	case l.IsBoost && !l.IsStarting:
		h.unused = lent
	case l.IsBoost:
		h.used = lent
	case !isKnown || usage.IsAtLimit:
		h.used, h.isShort = lent, true
	default:
		needed := int64(usageHeadroom * float64(usage.Millis))
		h.used = min(lent, max(0, needed-c.in(l.Lasting)))
		h.unused, h.isShort = lent-h.used, usage.Millis >= c.in(l.Has) // A request does not cap the usage.
	}
	c.holders = append(c.holders, h)
	more := l.Wants.Beyond(l.Has)
	if c.in(more) == 0 {
		return
	}
	if !h.isShort {
		s.result.idle[l.ID] = true
		s.result.Contested = append(s.result.Contested, l.Service) // Its load may come back.
		return
	}
	c.claims = append(c.claims, &Claim{
		Class: l.Class, ID: fmt.Sprint(l.ID), Service: l.Service, Namespace: l.Namespace, Node: l.Node, Who: "the pod " + l.PodName,
		Rank: RankLent, Needs: pods.Size{pods.CPU: more}, IsDivisible: true,
	})
}

// allowForHiddenPods takes a node for full if a kubelet or the scheduler says that it is, although the pods that the agent sees would
// leave room. The first estimate stays for as long as they say so. A new one would hide the room that loans have made meanwhile.
func (s *sharing) allowForHiddenPods(borrowers map[types.UID]*Loan) {
	isFull := map[string]bool{}
	refused := map[string]int64{} // by node: CPU that counts as lent, although the kubelet has had no room for it
	isAnyWaiting := false
	for _, pod := range s.Neighbours {
		isAnyWaiting = isAnyWaiting || pod.waitsForCPU()
		if pod.deferred[pods.CPU].Request > 0 {
			isFull[pod.Node] = true
		}
		if borrowers[pod.UID] != nil {
			refused[pod.Node] += pod.deferred[pods.CPU].Request
		}
	}
	for name, contests := range s.onNodes {
		c := contests[pods.CPU]
		wasRefused := slices.ContainsFunc(c.holders, func(h *holder) bool { return h.WasRefused })
		switch {
		case isFull[name], wasRefused: // by its kubelet
		case isAnyWaiting: // The scheduler has found no node with enough.
		default:
			continue
		}
		hidden, ok := s.History.hidden[name]
		if !ok {
			hidden = max(0, c.Free+refused[name])
		}
		s.result.History.hidden[name] = hidden
		c.Free = max(0, c.Free-hidden)
	}
}

// quotaRefusal matches what the API server says of a pod that exceeds a quota. Only an Event tells of the pods of a Job, or of any
// other workload that the agent does not follow.
var quotaRefusal = regexp.MustCompile(`exceeded quota: [^,]+, requested: (\S+), used:`)

// addRefusedPods adds a claim for each controller whose last pod was refused by a quota.
func (s *sharing) addRefusedPods(claims map[string]*Claim) {
	if len(s.FailedCreates) == 0 {
		return
	}
	newest := map[types.UID]*Neighbour{} // by controller
	for _, pod := range s.Neighbours {
		if other := newest[pod.Controller]; other == nil || pod.created.After(other.created) {
			newest[pod.Controller] = pod
		}
	}
	for i := range s.FailedCreates {
		event := &s.FailedCreates[i]
		match, object, last := quotaRefusal.FindStringSubmatch(event.Message), event.InvolvedObject, event.LastTimestamp.Time
		if match == nil || s.now.Sub(last) > failedCreateLifetime {
			continue
		}
		c := Claim{Namespace: event.Namespace, Who: "a new pod of the " + object.Kind + " " + object.Name, Rank: RankDown, Needs: parseRequested(match[1])}
		if sibling := newest[object.UID]; sibling != nil {
			if !sibling.created.Before(last) {
				continue // The pod has been created since.
			}
			c.Class = sibling.Class
		}
		c.isJob = c.isJob || object.Kind == pods.Job
		workload := object.Name
		if i := strings.LastIndex(workload, "-"); object.Kind == "ReplicaSet" && i > 0 {
			workload = workload[:i] // Its Deployment may have made the same claim.
		}
		c.ID, c.Owner = MissingPodID(event.Namespace, workload, 0), event.Namespace+"/"+workload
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
