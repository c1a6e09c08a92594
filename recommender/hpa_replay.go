package recommender

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The controller of Kubernetes divides the usage of all ready pods by the usage that its target allows one pod, and rounds up. It takes
// the metric that asks for the most replicas, and leaves them as they are within its tolerance. A replay does the same with the usage of
// the Window, for requests that the service has never had.

// threshold returns the counted usage of one pod that some targets allow, given this container's request, those of the others, and
// this container's share of that usage.
func threshold(t AutoscalerTargets, request, others, ownShare float64) float64 {
	lowest := math.Inf(1)
	for _, allowed := range [...]float64{
		float64(t.Percent) / 100 * (request + others), float64(t.Value),
		float64(t.OwnPercent) / 100 * request / ownShare, float64(t.OwnValue) / ownShare,
	} {
		if allowed > 0 {
			lowest = min(lowest, allowed)
		}
	}
	return lowest
}

// trial is an autoscaler with one request.
type trial struct {
	*replay
	*Autoscaler

	request   float64
	threshold float64
}

func (p *replay) try(a *Autoscaler, request int64) trial {
	return trial{p, a, float64(request), threshold(a.CPU, float64(request), p.othersCPU, p.ownShare)}
}

// bounded rounds replicas up, and keeps them within the autoscaler's bounds and above those that another metric asks for.
func (t *trial) bounded(replicas, least float64) float64 {
	return float64(min(max(int64(math.Ceil(replicas)), int64(least), t.MinReplicas), t.MaxReplicas))
}

// replicasFor returns the replicas that the autoscaler settles at under a load.
func (t *trial) replicasFor(l *load) float64 { return t.bounded(l.usual/t.threshold, l.least) }

// mostReplicas returns how many replicas the highest peak or a rollout would ask for without any maximum, with the sidecars at their smallest.
func (t *trial) mostReplicas() float64 {
	lowest := threshold(t.CPU, t.request, t.othersPlanned, t.ownShare)
	if lowest <= max(t.idle, t.startExtra) {
		return math.Inf(1) // Each new replica would add more usage than it takes away.
	}
	withIdle := (t.highest.peak - t.highest.replicas*t.idle) / (lowest - t.idle)
	// The autoscaler ignores replicas that are not ready, but usage does not show when they are. So in a rollout, half of the replicas are
	// taken to be warming up at once, and so is each one that is added.
	inRollout := (t.rollout.usual - t.rollout.replicas/2*t.startExtra) / (lowest - t.startExtra)
	return math.Ceil(max(t.highest.peak/lowest, withIdle, inRollout))
}

// returnsToMinimum reports whether the extra replicas go after a peak, even if each of them uses as much as an idle one does now.
func (t *trial) returnsToMinimum() bool { return t.idle <= holdingRatio(t.MinReplicas+1)*t.threshold }

// worstPeak returns the highest usage of a replica, as a multiple of its request.
func (t *trial) worstPeak() (worst float64) {
	perReplica := 1 / (t.upperTolerance() * t.threshold)
	for _, r := range t.rises {
		if float64(r.ownPeak) > worst*t.request*float64(t.MinReplicas) {
			worst = max(worst, float64(r.ownPeak)/t.request/t.bounded(float64(r.from)*perReplica, float64(r.least)))
		}
	}
	return worst
}

// isShortIn reports whether a peak would take a replica above its request in more than so many slots.
func (t *trial) isShortIn(slots int) bool { return t.shortSlots(slots+1) > slots }

// shortSlots counts the slots in which a peak would come before the replicas that it needs. It stops at a limit.
func (t *trial) shortSlots(limit int) (count int) {
	perReplica := 1 / (t.upperTolerance() * t.threshold)
	// Without rounding, most slots are ruled out by two comparisons.
	atMinimum, atMaximum := float32(float64(t.MinReplicas)*t.request), float32(float64(t.MaxReplicas)*t.request)
	room := float32(perReplica * t.request)
	for _, r := range t.rises {
		if r.ownPeak <= atMinimum || (r.ownPeak <= room*r.from && r.ownPeak <= atMaximum) {
			continue
		}
		if float64(r.ownPeak) <= t.request*t.bounded(float64(r.from)*perReplica, float64(r.least)) {
			continue
		}
		if count++; count == limit {
			break
		}
	}
	return count
}

// requests are the means of what all replicas would request.
type requests struct{ cpu, memory float64 }

// millisPerByte is the CPU that costs as much as a byte of memory. The large clouds charge about as much for a core as for 7 GiB.
const millisPerByte = core / float64(7<<30)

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

// margins say how much room a request has to leave.
type margins struct {
	shareOfMaximum float64 // that the replicas of the highest peak may reach
	growth         float64 // of the highest usual load, for which the requests of all allowed replicas are enough
	shortShare     float64 // of the slots, in which a peak may take a replica above its request
}

// A request is chosen with the wide margins, and stays until it misses the narrow ones. Otherwise it would change with each new peak.
var (
	wideMargins   = margins{shareOfMaximum: 0.7, growth: 2.2, shortShare: 0.01}
	narrowMargins = margins{shareOfMaximum: 0.85, growth: 2, shortShare: 0.025}
)

// room is what a request has to leave: the margins, or else as much as the owner's own choice did.
type room struct {
	mostReplicas float64
	leastRequest float64
	shortSlots   int
	before       trial
}

// roomFor takes the slots in which the trial is short, as several rooms share that count.
func (t *trial) roomFor(m margins, shortSlots int) room {
	return room{
		mostReplicas: max(math.Floor(m.shareOfMaximum*float64(t.MaxReplicas)), float64(t.MinReplicas), t.mostReplicas()),
		leastRequest: min(t.request, m.growth*t.ownHighest/float64(t.MaxReplicas)),
		shortSlots:   max(int(m.shortShare*float64(len(t.rises))), shortSlots),
		before:       *t,
	}
}

// bounds reports whether a trial keeps to the room, apart from its shortages, which take longer to count.
func (r *room) bounds(t *trial) bool {
	if t.request < r.leastRequest {
		return false
	}
	if t.threshold >= r.before.threshold {
		return true
	}
	most := t.mostReplicas()
	return most <= r.mostReplicas && !math.IsInf(most, 1) && t.returnsToMinimum()
}

func (r *room) fits(t *trial) bool { return r.bounds(t) && !t.isShortIn(r.shortSlots) }

const (
	requestStep = 0.92 // from one request that is tried to the next
	// worthMoving is how much cheaper another request has to be. A smaller gain is not worth more pods, or a resize of all.
	worthMoving = 0.05
)

// cheapest returns the cheapest trial of an autoscaler that keeps to the room, among the requests from least to most. Of requests that cost
// about the same it takes the largest, which needs the fewest replicas.
func (p *replay) cheapest(a *Autoscaler, r *room, least, most int64, steps *Policy) (best trial, found bool) {
	cheaper, lowestCost := make([]trial, 0, 16), math.Inf(1) // each than all before it
	for request := most; request >= max(least, 1); request = nextRequest(steps, request) {
		t := p.try(a, request)
		if !r.bounds(&t) {
			break
		}
		if cost := t.meanRequests().cost(); cost < (1-worthMoving/2)*lowestCost {
			cheaper, lowestCost = append(cheaper, t), cost
		}
	}
	for _, t := range slices.Backward(cheaper) {
		if !t.isShortIn(r.shortSlots) {
			return t, true
		}
	}
	return trial{}, false
}

// nextRequest returns a smaller request that the policy can give, or 0.
func nextRequest(steps *Policy, request int64) int64 {
	if next := steps.roundUp(size.CPU, times(requestStep, request)); next < request {
		return next
	}
	next, _ := steps.neighbours(size.CPU, request)
	return next
}

// ownersTrial returns the autoscaler with the largest request that a replay may choose. A larger pod than its owner has tried may be
// unable to use its CPU, as with a single thread, and would then never reach the target.
func (f *facts) ownersTrial(p *replay) trial {
	return p.try(&f.history.Autoscaler, max(f.ownersCPU().RequestMillis, f.lastingCPU.RequestMillis))
}

// chooseCPU returns the trial with the request that the service should have.
func (f *facts) chooseCPU(p *replay) trial {
	a, owners := &f.history.Autoscaler, f.ownersTrial(p)
	short := owners.shortSlots(len(p.rises))
	present, wide, narrow := p.try(a, f.lastingCPU.RequestMillis), owners.roomFor(wideMargins, short), owners.roomFor(narrowMargins, short)
	least := min(max(f.lastingRule.Size.CPUMillis, f.policy.Min.CPUMillis), f.lastingCPU.RequestMillis)
	if f.policy.ForSidecar && a.CPU.OwnPercent == 0 {
		// The main container's replay has counted on a small sidecar. But that container may not be resized at all.
		// And a smaller sum means more pods, whose memory may cost more than the sidecar's CPU.
		smallest := p.try(a, least)
		if wide.bounds(&smallest) && smallest.meanRequests().cost() < present.meanRequests().cost() {
			return smallest
		}
		return present
	}
	best, found := p.cheapest(a, &wide, least, int64(owners.request), f.policy)
	if !found {
		best = owners
	}
	if narrow.fits(&present) && best.meanRequests().cost() > (1-worthMoving)*present.meanRequests().cost() {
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

// ReplayedReplicas say by which share an autoscaler adds replicas for a smaller request, on average. What those request is no saving.
type ReplayedReplicas struct {
	Growth      float64 // from the present request to the recommended one, or to the provisional one if there is that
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

// expectedCPU returns the CPU request that reports count on.
func (d *Decision) expectedCPU() int64 {
	return cmp.Or(d.Provisional.CPUMillis, d.Lasting.Recommended.RequestMillis, d.Recommended.CPUMillis)
}
