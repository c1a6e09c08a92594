package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file chooses the CPU request of a service whose HorizontalPodAutoscaler scales on CPU utilization. A smaller request means more
// replicas there, so it saves something only as long as the replicas stay well below their maximum, and each can still serve a peak.
//
// The HPA controller divides the usage of all ready pods by the usage that its target allows one pod, and rounds up. With a load of 2
// cores, a request of 1 core and a target of 50 %, that gives 4 replicas. It takes the metric that asks for the most replicas, and changes
// nothing within its tolerance.
//
// A replay does the same with the recorded load of the last 8 days (hpa_loads.go), for requests that the service has never had. Each such
// request is a trial, and the cheapest trial that is safe wins.
//
// replayedCPU returns the winner as a floor: the least request that the service should have. chooseCPU finds it in these steps:
//  1. ownersTrial replays the owner's request, which is the last one that a person chose. That is the largest request to try.
//  2. boundsFor says what is safe. With a maxReplicas of 20, for example, the highest peak may need 14 replicas. A replica may also exceed
//     its request in only 1 % of the ten-minute slots of usage. Whatever the owner's request would have caused is allowed too.
//  3. cheapest goes down from that request in steps of about 8 %. The cost of a trial is the CPU and the memory that all its replicas
//     request, so a smaller request can cost more.
//  4. The present request stays if it is within somewhat looser bounds, and the cheapest one saves less than 5 %.
//
// The load is the CPU usage of all replicas together. Each slot has a usual load, and a peak in one minute. Lasting CPU leaves out what was
// added temporarily for a surge of load.

// threshold returns the usage of one pod above which an autoscaler with these targets wants more replicas, in millicores. Its arguments are
// this container's request, the requests of the other containers that the autoscaler counts, and this container's share of the pod's usage.
// Of several targets, the one that is reached first decides.
func threshold(t AutoscalerTargets, request, others, ownShare float64) float64 {
	lowest := math.Inf(1)
	for _, allowed := range [...]float64{
		float64(t.Percent) / 100 * (request + others), float64(t.Value),
		float64(t.OwnPercent) / 100 * request / ownShare, float64(t.OwnValue) / ownShare,
	} {
		if allowed > 0 { // A target that is not set gives 0.
			lowest = min(lowest, allowed)
		}
	}
	return lowest
}

// trial is the replay of the recorded load with one autoscaler and one CPU request.
type trial struct {
	*replay
	*Autoscaler

	request   float64 // millicores
	threshold float64 // the usage of one pod that the autoscaler aims at with this request
}

func (p *replay) try(a *Autoscaler, request int64) trial {
	return trial{p, a, float64(request), threshold(a.CPU, float64(request), p.othersCPU, p.ownShare)}
}

// clampReplicas rounds replicas up, raises them to those that another metric asks for, and keeps them within minReplicas and maxReplicas.
func (t *trial) clampReplicas(replicas, otherMetricReplicas float64) float64 {
	return float64(min(max(int64(math.Ceil(replicas)), int64(otherMetricReplicas), t.MinReplicas), t.MaxReplicas))
}

// replicasFor returns the replicas that the autoscaler arrives at under a steady load.
func (t *trial) replicasFor(l *load) float64 {
	return t.clampReplicas(l.usual/t.threshold, l.otherMetricReplicas)
}

// mostReplicas returns how many replicas the autoscaler would want for the highest peak or in a rollout, if it had no maximum. It assumes
// that the sidecars have their smallest requests. The result is infinite if the autoscaler would never stop adding replicas.
func (t *trial) mostReplicas() float64 {
	lowestThreshold := threshold(t.CPU, t.request, t.othersLeastCPU, t.ownShare)
	// idle is the lowest usage of a replica, and startExtra is what a starting replica uses on top of its load.
	if lowestThreshold <= max(t.idle, t.startExtra) {
		return math.Inf(1) // Each new replica would add more usage than it takes away.
	}
	// Each replica uses the idle amount whatever its load, so only the rest of its threshold is left for the load.
	withIdle := (t.highest.peak - t.highest.replicas*t.idle) / (lowestThreshold - t.idle)
	// The autoscaler ignores replicas that are not ready, but the usage does not show when they become ready. So this assumes that half of
	// the replicas are warming up at once in a rollout, and that each added replica is warming up too.
	inRollout := (t.rollout.usual - t.rollout.replicas/2*t.startExtra) / (lowestThreshold - t.startExtra)
	return math.Ceil(max(t.highest.peak/lowestThreshold, withIdle, inRollout))
}

// returnsToMinimum reports whether the autoscaler would remove the added replicas after a peak, even if each of them keeps using as much as
// an idle replica does now.
func (t *trial) returnsToMinimum() bool { return t.idle <= holdingRatio(t.MinReplicas+1)*t.threshold }

// worstPeak returns the highest usage that a replica would have had, as a multiple of its request.
func (t *trial) worstPeak() (worst float64) {
	replicasPerMilli := 1 / (t.upperTolerance() * t.threshold)
	for _, slot := range t.slotPeaks {
		// A fast path: skip a slot that would not be the worst even with the fewest replicas.
		if float64(slot.ownPeak) > worst*t.request*float64(t.MinReplicas) {
			worst = max(worst, float64(slot.ownPeak)/t.request/t.clampReplicas(float64(slot.baseLoad)*replicasPerMilli, float64(slot.otherMetricReplicas)))
		}
	}
	return worst
}

// isShortIn reports whether a peak would take a replica above its request in more than so many slots.
func (t *trial) isShortIn(slots int) bool { return t.shortSlots(slots+1) > slots }

// shortSlots counts the slots in which a peak would take a replica above its request, because the autoscaler has not added enough replicas
// yet. It stops counting at limit.
//
// A peak is over before the autoscaler reacts, so the replicas for the load just before it (baseLoad) have to serve this container's peak
// (ownPeak). replicasPerMilli is how many replicas the autoscaler runs for each millicore of load, at the edge of its tolerance.
func (t *trial) shortSlots(limit int) (count int) {
	replicasPerMilli := 1 / (t.upperTolerance() * t.threshold)
	// The first condition in the loop is a fast path. It rules most slots out without rounding the replicas: their peak fits into the
	// requests of the fewest replicas, or into those of the replicas that their base load needs.
	atMinimum, atMaximum := float32(float64(t.MinReplicas)*t.request), float32(float64(t.MaxReplicas)*t.request)
	requestPerMilli := float32(replicasPerMilli * t.request)
	for _, slot := range t.slotPeaks {
		if slot.ownPeak <= atMinimum || (slot.ownPeak <= requestPerMilli*slot.baseLoad && slot.ownPeak <= atMaximum) {
			continue
		}
		if float64(slot.ownPeak) <= t.request*t.clampReplicas(float64(slot.baseLoad)*replicasPerMilli, float64(slot.otherMetricReplicas)) {
			continue
		}
		if count++; count == limit {
			break
		}
	}
	return count
}

// requests are what all replicas would request together, on average, in millicores and bytes.
type requests struct{ cpu, memory float64 }

// millisPerByte is the CPU that costs as much as a byte of memory. The large clouds charge about as much for a core as for 7 GiB.
const millisPerByte = core / float64(7<<30)

// cost returns the price of the requests, in millicores.
func (r requests) cost() float64 { return r.cpu + millisPerByte*r.memory }

func (t *trial) meanReplicas() float64 {
	var sum float64
	for i := range t.samples {
		sum += t.replicasFor(&t.samples[i])
	}
	return sum / float64(len(t.samples))
}

func (t *trial) meanRequests() requests {
	mean := t.meanReplicas()
	return requests{mean * (t.request + t.othersCPU), mean * t.podMemory}
}

// margins say how far a request has to stay from the point at which the autoscaler can no longer serve the load.
type margins struct {
	shareOfMaximum float64 // the highest peak may need at most this share of maxReplicas
	growth         float64 // the requests of maxReplicas replicas must cover this multiple of the highest usual load
	shortShare     float64 // a peak may take a replica above its request in at most this share of the slots
}

// The wide margins are the stricter ones. A new request has to keep them, and then stays until it breaks even the narrow ones. With only
// one set of margins, the request would change with each new peak.
var (
	wideMargins   = margins{shareOfMaximum: 0.7, growth: 2.2, shortShare: 0.01}
	narrowMargins = margins{shareOfMaximum: 0.85, growth: 2, shortShare: 0.025}
)

// requestBounds are the margins as numbers for one service. Where the request that the owner has chosen breaks a margin already, the bound
// is what that request reaches, so a new request only has to be no worse.
type requestBounds struct {
	mostReplicas float64 // the most replicas that a peak or a rollout may ask for
	leastRequest float64
	shortSlots   int   // the most slots in which a replica may be above its request
	owners       trial // the trial with the owner's request
}

// boundsFor returns the bounds for a new request, given the trial with the owner's request. The caller passes that trial's number of slots
// with a shortage, because counting them is slow, and several bounds need the same count.
func (t *trial) boundsFor(m margins, shortSlots int) requestBounds {
	return requestBounds{
		mostReplicas: max(math.Floor(m.shareOfMaximum*float64(t.MaxReplicas)), float64(t.MinReplicas), t.mostReplicas()),
		leastRequest: min(t.request, m.growth*t.ownHighest/float64(t.MaxReplicas)),
		shortSlots:   max(int(m.shortShare*float64(len(t.slotPeaks))), shortSlots),
		owners:       *t,
	}
}

// allowsIgnoringShortages reports whether a trial is within the bounds. It leaves out the slots with a shortage, which are slow to count.
func (b *requestBounds) allowsIgnoringShortages(t *trial) bool {
	if t.request < b.leastRequest {
		return false
	}
	if t.threshold >= b.owners.threshold {
		return true // The autoscaler adds no more replicas than with the owner's request.
	}
	most := t.mostReplicas()
	return most <= b.mostReplicas && !math.IsInf(most, 1) && t.returnsToMinimum()
}

// allows reports whether a trial is within all of the bounds.
func (b *requestBounds) allows(t *trial) bool {
	return b.allowsIgnoringShortages(t) && !t.isShortIn(b.shortSlots)
}

const (
	requestStep = 0.92 // the factor from one request that is tried to the next
	// worthMoving is the share by which another request has to be cheaper. A smaller gain is not worth more pods, or a resize of all pods.
	worthMoving = 0.05
)

// cheapest tries the requests from most down to least, and returns the cheapest trial that is within the bounds. Of requests that cost
// about the same it takes the largest, which needs the fewest replicas.
func (p *replay) cheapest(a *Autoscaler, bounds *requestBounds, least, most int64, policy *Policy) (best trial, found bool) {
	cheaper, lowestCost := make([]trial, 0, 16), math.Inf(1) // Each trial in it is cheaper than all before it.
	least = policy.roundUp(size.CPU, max(least, int64(math.Ceil(bounds.leastRequest)), 1))
	for request := most; request > 0; request = nextRequest(policy, request, least) {
		t := p.try(a, request)
		if !bounds.allowsIgnoringShortages(&t) {
			break
		}
		if cost := t.meanRequests().cost(); cost < (1-worthMoving/2)*lowestCost {
			cheaper, lowestCost = append(cheaper, t), cost
		}
	}
	// Counting shortages is slow, so it is done last, and from the cheapest trial on.
	for _, t := range slices.Backward(cheaper) {
		if !t.isShortIn(bounds.shortSlots) {
			return t, true
		}
	}
	return trial{}, false
}

// nextRequest returns a smaller request that the policy can give, or 0 if the request is down to least. The last one is least itself,
// because the cheapest request is often the smallest that is allowed.
func nextRequest(policy *Policy, request, least int64) int64 {
	if request <= least {
		return 0
	}
	lower, _ := policy.neighbours(size.CPU, request)
	return max(least, min(lower, policy.roundUp(size.CPU, times(requestStep, request))))
}

// ownersTrial returns the trial with the largest request that a replay may choose: the one that the owner has chosen, or the current one if
// that is higher. A larger pod than the owner has tried may be unable to use its CPU, as with a single thread. It would then never reach
// the target, and the autoscaler would never add a replica.
func (f *facts) ownersTrial(p *replay) trial {
	return p.try(&f.history.Autoscaler, max(f.ownersCPU().RequestMillis, f.lastingCPU.RequestMillis))
}

// chooseCPU returns the trial with the request that the service should have. The present request stays unless it breaks the narrow margins,
// or another one is clearly cheaper.
func (f *facts) chooseCPU(p *replay) trial {
	a, ownersTrial := &f.history.Autoscaler, f.ownersTrial(p)
	ownersShortSlots := ownersTrial.shortSlots(len(p.slotPeaks))
	present := p.try(a, f.lastingCPU.RequestMillis)
	wide, narrow := ownersTrial.boundsFor(wideMargins, ownersShortSlots), ownersTrial.boundsFor(narrowMargins, ownersShortSlots)
	least := min(max(f.lastingRuleNeed.Size.CPUMillis, f.policy.Min.CPUMillis), f.lastingCPU.RequestMillis)
	if f.isHiddenInPodSum() {
		// The main container's replay already assumes that this sidecar gets its smallest request. Two checks are still needed. The main
		// container may not be resized at all, so the bounds have to hold with its present request. And a smaller sum of requests means
		// more pods, whose memory may cost more than the sidecar's CPU saves.
		smallest := p.try(a, least)
		if wide.allowsIgnoringShortages(&smallest) && smallest.meanRequests().cost() < present.meanRequests().cost() {
			return smallest
		}
		return present
	}
	best, found := p.cheapest(a, &wide, least, int64(ownersTrial.request), f.policy)
	if !found {
		best = ownersTrial
	}
	if narrow.allows(&present) && best.meanRequests().cost() > (1-worthMoving)*present.meanRequests().cost() {
		return present
	}
	return best
}

// replayedCPU returns the floor for a CPU request whose utilization decides the replicas.
func (f *facts) replayedCPU() Floor {
	a, p := &f.history.Autoscaler, f.replay()
	if p == nil {
		return Floor{Resource: size.CPU, Amount: f.lastingCPU.RequestMillis, Cause: Reason{reason.Autoscaled, "its HPA scales on CPU utilization"}}
	}
	chosen := f.chooseCPU(p)
	fewest, most := int64(chosen.replicasFor(&p.quietest)), int64(chosen.replicasFor(&p.busiest))
	replicas := fmt.Sprintf("%d to %d", fewest, most)
	if fewest == most {
		replicas = fmt.Sprint(most)
	}
	brief := fmt.Sprintf("its HPA aims at %d %% of the CPU request", a.CPU.lowestPercent())
	if chosen.request > float64(f.lastingCPU.RequestMillis) {
		brief = "its HPA would otherwise need too many replicas, or add them too late"
	}
	message := fmt.Sprintf("the autoscaler %.80q aims at %d %%, and with %s it would have run %s of at most %d replicas",
		a.Name, a.CPU.lowestPercent(), Amount(size.CPU, int64(chosen.request)), replicas, a.MaxReplicas)
	return Floor{Resource: size.CPU, Amount: int64(chosen.request), Cause: Reason{reason.Autoscaled, message}, brief: brief}
}

// ReplayedReplicas say by which share an autoscaler adds replicas for a smaller request, on average: 0.2 means 20 % more replicas. Reports
// subtract the requests of those replicas from the savings.
type ReplayedReplicas struct {
	Growth      float64 // from the present request to the one that expectedCPU returns
	GrowthSoFar float64 // from the owner's request to the present one
}

func (f *facts) replayedReplicas(d *Decision) ReplayedReplicas {
	a := &f.history.Autoscaler
	if !a.scalesBy(size.CPU) || a.Gone || f.history.whyNoReplay(size.CPU) != "" {
		return ReplayedReplicas{}
	}
	p := f.replay()
	if p == nil {
		return ReplayedReplicas{}
	}
	owners, present, next := f.ownersTrial(p), p.try(a, f.lastingCPU.RequestMillis), p.try(a, d.expectedCPU())
	now := present.meanReplicas()
	return ReplayedReplicas{Growth: next.meanReplicas()/now - 1, GrowthSoFar: now/owners.meanReplicas() - 1}
}

// expectedCPU returns the CPU request that reports count on. That is the estimate for when the waits for more data are over (Provisional),
// if there is one, or else the recommended request without temporary CPU.
func (d *Decision) expectedCPU() int64 {
	return cmp.Or(d.Provisional.CPUMillis, d.Lasting.Recommended.RequestMillis, d.Recommended.CPUMillis)
}
