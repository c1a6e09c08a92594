package room

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
)

// A pod without a node could be helped on any node that has lent enough CPU, and one of them is enough. The agent does not know all
// that the scheduler goes by, such as anti-affinities and the zones of volumes. So it tries a node, and goes on to others if the pod
// does not come.

const (
	// minWaiting is how long a pod waits for a node until CPU is reclaimed for it. In a rollout, another pod often leaves by then.
	minWaiting = 5 * time.Second
	// trialTime is how long a node keeps room for such a pod. The kubelet has to apply the resize, and the scheduler backs off for
	// up to ten seconds.
	trialTime = 30 * time.Second
	// retryTrial is how long a node that the pod has not taken is left alone.
	retryTrial = time.Hour
	// maxWaitingPods bounds the work of one call, as a batch system may have thousands of pods that wait.
	maxWaitingPods = 200
)

// trial is the search for a node for one pod.
type trial struct {
	nodes []string // that keep room for it now
	since time.Time
}

// failedTrials has the time at which a trial has ended in vain, by the pod's controller and then by node. The other pods of that
// controller would stay away for the same reason.
type failedTrials map[types.UID]map[string]time.Time

func (f failedTrials) add(controller types.UID, node string, ended time.Time) {
	if f[controller] == nil {
		f[controller] = map[string]time.Time{}
	}
	f[controller][node] = ended
}

// recent returns a copy without the trials that may be repeated by now.
func (f failedTrials) recent(now time.Time) failedTrials {
	kept := failedTrials{}
	for controller, nodes := range f {
		for node, ended := range nodes {
			if now.Sub(ended) <= retryTrial {
				kept.add(controller, node, ended)
			}
		}
	}
	return kept
}

// offer is a node that could make room for a pod.
type offer struct {
	node    string
	usedCPU int64 // that pods would have to give up
}

// findNodesForWaitingPods adds the claim of each pod that waits for CPU to the nodes that should make room for it.
func (s *sharing) findNodesForWaitingPods() {
	var lenders []*corev1.Node
	for i := range s.Nodes {
		if contests := s.onNodes[s.Nodes[i].Name]; contests != nil && len(contests[pods.CPU].holders) > 0 {
			lenders = append(lenders, &s.Nodes[i])
		}
	}
	for _, pod := range s.findWaitingPods(lenders) {
		c := &claim{class: pod.class, id: string(pod.UID), namespace: pod.Namespace, who: "the pod " + pod.Name, rank: RankDown, needs: pod.size}
		t := s.nextTrial(pod, c, lenders)
		s.result.History.trials[pod.UID] = t
		for _, node := range t.nodes {
			if contests := s.onNodes[node]; contests != nil {
				contests[pods.CPU].claims = append(contests[pods.CPU].claims, s.claimOn(contests[pods.CPU], c, pod))
			}
		}
	}
}

// findWaitingPods returns the pods that lent CPU might help: first those for which a node keeps room, and then the most important.
func (s *sharing) findWaitingPods(lenders []*corev1.Node) (replicas []*Neighbour) {
	var most int64
	for _, node := range lenders {
		c := s.onNodes[node.Name][pods.CPU]
		most = max(most, c.free+c.lent())
	}
	for _, pod := range s.Neighbours {
		if !pod.waitsForCPU() || s.now.Sub(pod.waiting.since) < minWaiting {
			continue
		}
		if pod.size[pods.CPU].Request <= most || !s.SeesAllPods {
			replicas = append(replicas, pod)
		}
	}
	last := func(isLast bool) int {
		if isLast {
			return 1
		}
		return 0
	}
	slices.SortFunc(replicas, func(a, b *Neighbour) int {
		return cmp.Or(
			cmp.Compare(last(len(s.History.trials[a.UID].nodes) == 0), last(len(s.History.trials[b.UID].nodes) == 0)),
			cmp.Compare(b.priority, a.priority), cmp.Compare(last(a.isJob), last(b.isJob)),
			b.waiting.since.Compare(a.waiting.since), // Those that have waited long have had their turn.
			cmp.Compare(a.UID, b.UID))
	})
	return replicas[:min(len(replicas), maxWaitingPods)]
}

func (c *contest) lent() int64 { return c.sum(func(h *holder) int64 { return h.unused + h.used }) }

// claimOn returns a waiting pod's claim on one node. Where the free room is unknown, all that is lent may be just enough.
func (s *sharing) claimOn(c *contest, whole *claim, pod *Neighbour) *claim {
	own := *whole
	if !s.SeesAllPods {
		own.needs[pods.CPU].Request = min(pod.size[pods.CPU].Request, c.free+c.lent())
	}
	return &own
}

// nextTrial returns the nodes that keep room for a pod now. The first trial is on the node where that does the least harm. After
// that, all nodes try at once on which unused CPU is enough. Nodes on which a pod would be throttled only ever try one at a time.
func (s *sharing) nextTrial(pod *Neighbour, c *claim, lenders []*corev1.Node) trial {
	last := s.History.trials[pod.UID]
	if len(last.nodes) > 0 && s.now.Sub(last.since) < trialTime {
		return last
	}
	controller := cmp.Or(pod.controller, pod.UID)
	for _, node := range last.nodes {
		s.result.History.failed.add(controller, node, s.now)
	}
	next, failed := trial{since: s.now}, s.result.History.failed[controller]
	var offers []offer
	takesPod := schedulingFilter(pod.waiting.placement)
	for _, node := range lenders {
		if _, hasFailed := failed[node.Name]; hasFailed || !takesPod(node) || pod.countCopiesOn(node, s.ledger.bookedOn(node.Name).pods) == 0 {
			continue
		}
		if o, ok := s.offerOf(node.Name, c, pod); ok {
			offers = append(offers, o)
		}
	}
	slices.SortFunc(offers, func(a, b offer) int { return cmp.Or(cmp.Compare(a.usedCPU, b.usedCPU), cmp.Compare(a.node, b.node)) })
	for i, o := range offers {
		mayJoin := len(failed) > 0 && o.usedCPU == 0
		if i == 0 || mayJoin {
			next.nodes = append(next.nodes, o.node)
		}
	}
	return next
}

// offerOf returns what it would cost a node to make room for a pod, and whether it can.
func (s *sharing) offerOf(node string, whole *claim, pod *Neighbour) (offer, bool) {
	c, request := *s.onNodes[node][pods.CPU], pod.size[pods.CPU].Request
	if pod.size[pods.Memory].Request > s.onNodes[node][pods.Memory].free || request > c.hard {
		return offer{}, false
	}
	own := s.claimOn(&c, whole, pod)
	if c.of(own.needs) > c.free+c.lent() {
		return offer{}, false
	}
	s.askForUsage(&c)
	before := c.divide()
	c.claims = append(slices.Clip(c.claims), own)
	after := c.divide()
	if !slices.Contains(after.lacking, own) {
		return offer{}, false // There is room already, so something else keeps the pod away.
	}
	_, isMet := after.granted[own]
	return offer{node, after.usedCPU - before.usedCPU}, isMet
}
