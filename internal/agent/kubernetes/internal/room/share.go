package room

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
)

const (
	// usageHeadroom is how much CPU a container counts as using, as a factor of its measured usage.
	usageHeadroom = 1.25
	// restAfterReclaim is how long a container whose loan was reclaimed gets no CPU that it would not use. Otherwise it would be in
	// the way of each pod of a rollout again. A surge is over by then, under the default policy.
	restAfterReclaim = time.Hour
)

// unbounded is an amount that no node and no quota has.
const unbounded = 1 << 48

// Cluster is everything that the sharing of room depends on.
type Cluster struct {
	Stakes []Stake
	Nodes  []corev1.Node
	// Neighbours are all pods that the agent sees. Unless SeesAllPods is true, those are only the pods of its namespaces.
	Neighbours  []*Neighbour
	SeesAllPods bool
	Quotas      []corev1.ResourceQuota // of the namespaces of the stakes
	// FailedCreates are the Events by which controllers say that a pod was refused, in the namespaces that have loans.
	FailedCreates []corev1.Event
	Usage         map[string]Usage // by service; one that is missing counts as using all of its CPU
	History       ShareHistory     // from the last Shares
}

// Usage is how much CPU the busiest replica of a service uses now.
type Usage struct {
	Millis    int64
	IsAtLimit bool // it would have used more
}

// ShareHistory is what the agent remembers between calls of Share. Losing it only repeats an attempt.
type ShareHistory struct {
	resting map[loanID]rest
	trials  map[types.UID]trial
	failed  failedTrials
	hidden  map[string]int64     // by node: the CPU that pods take which the agent does not see
	room    [2]map[waitKey]int64 // of the last two calls, the newer first
}

// rest keeps a container from borrowing CPU again that it does not use.
type rest struct {
	Ceiling
	until time.Time
}

// waitKey identifies a service that waits for a budget.
type waitKey struct {
	service string
	budget  budgetID
}

// Shares is the outcome of all contests. The planner of each service keeps to it. It never changes, and nil has no contests.
type Shares struct {
	// Contested are the services whose usage decides a contest. The agent reads that, and calls Share again.
	Contested []string
	// Relieved are the services that wait for room, and for which there is more now.
	Relieved []string
	// Crowded are the places where a rescue lacks room. Scale-downs there should go first.
	Crowded []Place
	History ShareHistory

	ceilings      map[loanID]Ceiling
	idle          map[loanID]bool // the containers that lack temporary CPU, but would not use it
	reserved      map[budgetID][]reservation
	fixedCPUNodes map[string]bool
}

// Place is a resource of a node, or of the quotas of a namespace.
type Place struct {
	Node, Namespace string // one of them is empty
	Resource        pods.Resource
}

// Ceiling is the most CPU that a container may have, because others need the rest.
type Ceiling struct {
	Most pods.Amount
	Name string // of the budget, such as "node a"
	Why  string // for people

	budget budgetID
}

// Node returns the name of the node whose room others need. It is empty if they need that of a quota.
func (c Ceiling) Node() string { return c.budget.node }

// reservation is room that is kept for a claim.
type reservation struct {
	owner  string
	rank   Rank
	amount int64
}

// TakesFrom reports whether CPU is reclaimed from a service.
func (s *Shares) TakesFrom(stake *Stake) bool {
	return slices.ContainsFunc(stake.loans, func(l loan) bool {
		c, ok := s.ceilings[l.id]
		return ok && l.has.Exceeds(c.Most.AtLeast(l.lasting))
	})
}

// IsIdle reports whether a replica lacks temporary CPU, but would not use it.
func (s *Shares) IsIdle(pod *pods.Replica) bool { return s != nil && s.idle[loanIDOf(pod)] }

// CeilingOf returns the most CPU that a replica may have, and whether there is such a bound.
func (s *Shares) CeilingOf(pod *pods.Replica) (Ceiling, bool) {
	if s == nil {
		return Ceiling{}, false
	}
	c, ok := s.ceilings[loanIDOf(pod)]
	return c, ok
}

// reservedBefore returns how much of a budget is kept for claims of a better rank, apart from those of some owners.
func (s *Shares) reservedBefore(id budgetID, own Rank, owners ...string) (amount int64) {
	if s == nil {
		return 0
	}
	for _, r := range s.reserved[id] {
		if r.rank < own && !slices.Contains(owners, r.owner) {
			amount += r.amount
		}
	}
	return amount
}

// KeepsQuotaFor reports whether room under a quota is kept for the missing pods of a workload, and a loan was reclaimed there.
func (s *Shares) KeepsQuotaFor(w *pods.Workload) bool {
	if s == nil {
		return false
	}
	for _, c := range s.ceilings {
		if slices.ContainsFunc(s.reserved[c.budget], func(r reservation) bool { return r.owner == workloadOwner(w) }) {
			return true
		}
	}
	return false
}

// IsCrowded reports whether a rescue lacks room on a node.
func (s *Shares) IsCrowded(node string) bool {
	return s != nil && slices.ContainsFunc(s.Crowded, func(place Place) bool { return place.Node == node })
}

// HasFixedCPU reports whether the kubelet of a node has kept the boost of any service.
func (s *Shares) HasFixedCPU(node string) bool { return s != nil && s.fixedCPUNodes[node] }

// sharing is one call of Share.
type sharing struct {
	*Cluster

	now      time.Time
	ledger   *Ledger
	contests []*contest
	onNodes  map[string]*[2]*contest // by node and resource
	result   *Shares
}

// Share settles all contests for nodes and quotas. Its outcome follows from what pods have and lack now, so it may
// be called at any time, and the agent does so every few seconds.
func Share(cluster *Cluster, now time.Time) *Shares {
	s := &sharing{Cluster: cluster, now: now, onNodes: map[string]*[2]*contest{}, result: &Shares{
		ceilings: map[loanID]Ceiling{}, idle: map[loanID]bool{}, reserved: map[budgetID][]reservation{}, fixedCPUNodes: map[string]bool{},
		History: ShareHistory{
			resting: map[loanID]rest{}, trials: map[types.UID]trial{}, hidden: map[string]int64{},
			room: [2]map[waitKey]int64{{}, cluster.History.room[0]}, failed: cluster.History.failed.recent(now),
		},
	}}
	s.findContests()
	s.dropHopelessClaims()
	s.findNodesForWaitingPods()
	for id, resting := range cluster.History.resting {
		if now.Before(resting.until) {
			s.result.History.resting[id] = resting
		}
	}
	for _, c := range s.contests {
		s.settle(c)
	}
	s.applyRests()
	for _, stake := range cluster.Stakes {
		for _, node := range stake.FixedCPUNodes {
			s.result.fixedCPUNodes[node] = true
		}
	}
	s.findRelieved()
	s.result.Contested = slices.Compact(slices.Sorted(slices.Values(s.result.Contested)))
	return s.result
}

// dropHopelessClaims removes each indivisible claim that one of its budgets cannot meet. A pod that also lacks memory does not start,
// whoever gives up CPU for it.
func (s *sharing) dropHopelessClaims() {
	hopeless := map[*claim]bool{}
	for _, c := range s.contests {
		d := c.divide()
		if len(d.lacking) > 0 {
			s.askForUsage(c) // With that known, the claim may not be hopeless.
		}
		for _, claim := range d.lacking {
			if _, isMet := d.granted[claim]; !isMet {
				hopeless[claim] = true
			}
		}
	}
	for _, c := range s.contests {
		c.claims = slices.DeleteFunc(c.claims, func(claim *claim) bool { return hopeless[claim] })
	}
}

func (s *sharing) askForUsage(c *contest) {
	for _, h := range c.holders {
		if h.service != "" && !h.isBoost {
			s.result.Contested = append(s.result.Contested, h.service)
		}
	}
}

// settle turns the outcome of a contest into reservations and ceilings.
func (s *sharing) settle(c *contest) {
	d := c.divide()
	for claim, amount := range d.granted {
		s.result.reserved[c.id] = append(s.result.reserved[c.id], reservation{claim.owner, claim.rank, amount})
	}
	if slices.ContainsFunc(d.lacking, func(claim *claim) bool { return claim.rank <= RankRescue }) {
		s.result.Crowded = append(s.result.Crowded, Place{Node: c.id.node, Namespace: c.id.namespace, Resource: c.Resource})
	}
	for _, claim := range c.claims {
		if claim.service != "" {
			s.result.History.room[0][waitKey{claim.service, c.id}] = s.ledger.freeOnceCounted(c.Budget) - s.result.reservedBefore(c.id, claim.rank, claim.owner)
		}
	}
	for _, h := range c.holders {
		s.limit(c, &d, h)
	}
}

// limit gives a holder its ceiling in one contest, if it needs one.
func (s *sharing) limit(c *contest, d *division, h *holder) {
	has, isWatchful := c.in(h.has), c.hidesClaims && c.isNearlyFull(d.free)
	hasLentMuch := c.hidesClaims && d.free < c.lent() // It is nearly full if that turns out to be unused.
	needsUsage := isWatchful || hasLentMuch
	resting, isResting := s.result.History.resting[h.id]
	isResting = isResting && resting.budget == c.id
	if needsUsage || isResting {
		s.askForUsage(c)
	}
	if isResting && h.isShort {
		delete(s.result.History.resting, h.id)
	}
	switch rival, forOthers := d.rivalOf(h); {
	case isWatchful && h.isMostlyUnused():
		s.reclaim(c, h, has-max(h.unused, d.given[h]), fmt.Sprintf("the %s is nearly full", c.Name))
	case d.given[h] > 0:
		s.reclaim(c, h, has-d.given[h], c.describeNeed(d.givenTo[h], h))
	case rival != nil:
		s.setCeiling(c, h, has+max(0, c.free-forOthers), c.describeNeed(rival, h))
	}
}

// isMostlyUnused reports whether it is worth a resize to reclaim the unused part although nobody has asked for it. A boost ends soon
// by itself.
func (h *holder) isMostlyUnused() bool { return !h.isBoost && h.unused > h.used }

// rivalOf returns a claim that a holder has to leave room for, or nil, and the room for all such claims. Those that are short of
// temporary CPU do not go before each other.
func (d *division) rivalOf(h *holder) (rival *claim, free int64) {
	for _, claim := range slices.SortedFunc(maps.Keys(d.granted), compareClaims) {
		if claim.rank == RankLent && h.isShort {
			continue
		}
		if d.granted[claim] > 0 {
			rival, free = cmp.Or(rival, claim), free+d.granted[claim]
		}
	}
	return rival, free
}

// describeNeed says who needs a budget. The text reaches those who may read the holder's service, so it names no pod of another namespace.
func (c *contest) describeNeed(claim *claim, h *holder) string {
	who := claim.who
	if claim.namespace != h.namespace {
		who = "a pod of another namespace"
	}
	return fmt.Sprintf("%s needs the room of the %s", who, c.Name)
}

// reclaim sets a ceiling below what a holder has. One that did not use the CPU then rests.
func (s *sharing) reclaim(c *contest, h *holder, most int64, why string) {
	s.setCeiling(c, h, most, why)
	if !h.isShort {
		resting := Ceiling{Most: s.result.ceilings[h.id].Most, budget: c.id, Name: c.Name, Why: why}
		s.result.History.resting[h.id] = rest{resting, s.now.Add(restAfterReclaim)}
	}
}

// applyRests keeps each container whose loan was reclaimed at what it kept then. It may have no loan left, and so be in no contest.
func (s *sharing) applyRests() {
	for id, resting := range s.result.History.resting {
		lowest := resting.Ceiling
		if other, ok := s.result.ceilings[id]; ok {
			lowest.Most = lowest.Most.AtMost(other.Most)
		}
		s.result.ceilings[id] = lowest
	}
}

// setCeiling lowers the ceiling of a holder in the amount that a contest counts.
func (s *sharing) setCeiling(c *contest, h *holder, most int64, why string) {
	old, ok := s.result.ceilings[h.id]
	if !ok {
		old.Most = pods.Amount{Request: unbounded, Limit: unbounded}
	}
	if most >= c.in(old.Most) {
		return
	}
	lowered := Ceiling{Most: old.Most, budget: c.id, Name: c.Name, Why: why}
	if c.id.countsLimits() {
		lowered.Most.Limit = most
	} else {
		lowered.Most.Request = most
	}
	s.result.ceilings[h.id] = lowered
}

// findRelieved names the services for which there is more room than before. It does so in two calls, because the usage in the status
// of a quota, which the planner goes by, follows the pods with a delay.
func (s *sharing) findRelieved() {
	relieved := map[string]bool{}
	for key, free := range s.result.History.room[0] {
		if free > max(0, s.History.room[1][key]) {
			relieved[key.service] = true
		}
	}
	s.result.Relieved = slices.Sorted(maps.Keys(relieved))
}
