package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file raises memory when a service runs out of it. For example, a replica is OOM-killed at a limit of 1 GiB. That gives a floor (the
// least that the service should have) of 1.2 GiB, which lasts for 90 days. The raise is a rescue: it is urgent, and skips cool-downs.
//
// The file has two parts:
//  1. The floors. oomFloors answers an OOM kill or a refusal (the program itself has rejected requests for lack of memory). Both are in
//     History.Signals. nearLimitFloor answers a warning that usage is about to reach the limit, which is in History.NearLimit.
//  2. The checks for when raises do not help. reportOOMCap, reportChangeNotApplied and reportOOMLoop only tell people. unlikelyKills holds
//     back a raise for kills that are probably not real.
//
// The capacity is the memory limit, or the request if no limit is known.
//
// Raises have a cap, so that a leak does not grow without end. Raises that follow each other form a series, which may reach eight times the
// capacity from before its first raise (seriesCap): 8 GiB in the example. The budget (past_budget.go) computes that cap from the past
// signals. In the budget, base is the capacity before the series, and killedAt is the highest capacity at a kill.

const (
	// SignalLifetime is how long kills, refusals, thrashing and failed scale-downs count. A History should reach back that far.
	SignalLifetime = 90 * day

	clearance          = 1.2  // the factor by which a size has to exceed one that was too small
	nearLimitBumpRatio = 1.25 // the factor by which a limit is raised when usage is about to reach it

	rescueLifetime    = day              // how long memory is not scaled down after a kill
	nearLimitLifetime = time.Hour        // how long a near-limit signal counts; after that, the usage shows what is needed
	crashLoopWindow   = 30 * time.Minute // kills within this time belong to one crash loop
	crashLoopKills    = 3                // how many kills within that time are reported as a crash loop
	restartTime       = 10 * time.Minute // twice the kubelet's longest backoff; after so long without a kill, a loop is over
	resizeTime        = 2 * time.Minute  // how long an agent may take to apply a new limit

	// More kills or raises than these within ten minutes are implausible, because Kubernetes waits longer and longer before it restarts a
	// container.
	maxKills, maxRescues = 7, 4
)

// oomFloors asks for more memory than a replica had when it was OOM-killed or refused requests. That is normally 20 % more, and twice as
// much if the replica was killed again soon after a raise.
func oomFloors(f *facts) []Floor {
	h := f.history
	worst := h.worstSignal()
	if worst.MemoryBytes == 0 {
		return nil
	}
	code, what := reason.RefusedForMemory, "rejected requests as out of memory"
	if worst.Kill {
		code, what = reason.KilledForMemory, "was OOM-killed"
	}
	at := Amount(size.Memory, worst.MemoryBytes)
	if h.Limits.MemoryBytes > 0 {
		at = "a limit of " + at
	}
	who, release := "it", f.releaseOf(worst)
	if release != "" {
		who = "its release " + release
	}
	cause := Reason{code, fmt.Sprintf("%s %s at %s on %s", who, what, at, Date(worst.Time))}
	floor := floorAboveLimit(size.Memory, worst.MemoryBytes, cause, worst.Time.Add(SignalLifetime))
	floor.release = release
	floor.Urgent, floor.cap = true, uncapped
	floor.isOld = h.Now.Sub(h.Signals[len(h.Signals)-1].Time) >= rescueLifetime // The service does not seem to suffer any more.
	// Without known limits, the size at which a replica was killed is only a guess. Doubling it would multiply the error.
	if !h.Limits.Known {
		return []Floor{floor}
	}

	// killFloor is the least capacity that all kills so far demand. crashLoopFloor is twice the capacity at a kill that came soon after a
	// raise, and lasts for 8 days from the latest kill.
	budget := f.memoryBudget()
	floor.Amount, floor.isAlwaysReported = budget.killFloor, h.Now.Sub(worst.Time) < rescueLifetime
	if f.asksForMore(&floor) && budget.crashLoopFloor > floor.Amount {
		floor.Amount, floor.End = budget.crashLoopFloor, budget.renewed.Add(Window)
		floor.Cause.Message += ", within 30 minutes of the last raise"
	}
	// The cap of the current series of raises does not apply to an amount from an earlier series, which was within the cap of that series.
	if floor.Amount <= budget.seriesCap() && worst.MemoryBytes <= budget.killedAt {
		floor.cap = budget.seriesCap()
	}
	// The floor may be below the current request. For a day after the kill, a second floor then prevents a scale-down.
	mayFall := f.policy.roundUp(size.Memory, f.resolve(floor).request) < h.Current.MemoryBytes
	if floor.isAlwaysReported && mayFall {
		return []Floor{floor, f.keepAfterRescue(cause, worst.Time.Add(rescueLifetime))}
	}
	return []Floor{floor}
}

// worstSignal returns the kill or refusal that happened at the highest capacity, and the latest one if there are several.
func (h *History) worstSignal() (worst Signal) {
	for _, signal := range h.Signals {
		if signal.MemoryBytes >= worst.MemoryBytes {
			worst = signal
		}
	}
	return worst
}

// killedMemory returns the highest capacity at which a replica was killed, or 0.
func (h *History) killedMemory() (highest int64) {
	for _, signal := range h.Signals {
		if signal.Kill {
			highest = max(highest, signal.MemoryBytes)
		}
	}
	return highest
}

// keepAfterRescue returns a floor at the current memory request, for a service that has just been short of memory. Its usage does not show
// yet how much would be enough. Memory that only a person's pin has added is not kept.
func (f *facts) keepAfterRescue(cause Reason, end time.Time) Floor {
	return Floor{Resource: size.Memory, Amount: f.memoryWithoutPin(), Cause: cause, End: end, isAlwaysReported: true}
}

// nearLimitFloor raises memory when usage is about to reach the limit, to prevent an OOM kill. The cause may be a harmless cache that fills
// whatever it gets, so the raise is made only in place, and has a lower cap than a raise after a kill.
func nearLimitFloor(f *facts) []Floor {
	h := f.history
	signal, capacity := h.lastNearLimit(), h.capacity(size.Memory)
	if signal.MemoryBytes == 0 {
		return nil
	}
	message := fmt.Sprintf("its memory usage was rising towards the limit of %s on %s", Amount(size.Memory, signal.MemoryBytes), Date(signal.Time))
	cause, end := Reason{reason.NearMemoryLimit, message}, signal.Time.Add(nearLimitLifetime)
	// The signal was at a lower limit, so the raise for it has been made already.
	if !nearly(signal.MemoryBytes, capacity) {
		return []Floor{f.keepAfterRescue(cause, end)}
	}
	most := f.memoryBudget().capWithoutKill()
	if f.reachableCapacity(most) <= capacity {
		return []Floor{f.keepAfterRescue(Reason{reason.NearLimitCap, message + "; it may be a cache, so that signal raises it no further"}, end)}
	}
	return []Floor{{
		Resource: size.Memory, Amount: times(nearLimitBumpRatio, capacity), Limit: true, Cause: cause, End: end, Urgent: true, InPlace: true, cap: most,
	}}
}

// lastNearLimit returns the latest near-limit signal of the last hour at the current limit. If there is none, it returns the latest at a
// lower limit, or else the zero Signal.
func (h *History) lastNearLimit() (last Signal) {
	capacity := h.capacity(size.Memory)
	for _, signal := range slices.Backward(h.NearLimit) {
		if h.Now.Sub(signal.Time) > nearLimitLifetime || h.unlimited(size.Memory) {
			break
		}
		if nearly(signal.MemoryBytes, capacity) {
			return signal
		}
		if signal.MemoryBytes < capacity && last.MemoryBytes == 0 {
			last = signal
		}
	}
	return last
}

// isOutOfMemory reports whether a kill or a refusal calls for more memory than the service has.
func (f *facts) isOutOfMemory() bool {
	h := f.history
	if h.Limits.Known {
		return len(h.Signals) > 0 && f.memoryBudget().killFloor > h.capacity(size.Memory)
	}
	return times(clearance, h.worstSignal().MemoryBytes) > h.capacity(size.Memory)
}

// isNearLimit reports whether there is a near-limit signal at the current capacity, and the cap allows a raise for it.
func (f *facts) isNearLimit() bool {
	capacity := f.history.capacity(size.Memory)
	return nearly(f.history.lastNearLimit().MemoryBytes, capacity) && f.memoryBudget().capWithoutKill() > capacity
}

// reportOOMCap adds a reason to the decision if the service has run out of memory, and the cap on its raises allows no further raise, or
// only a part of one.
func reportOOMCap(d *draft) {
	h := d.history
	if !h.Limits.Known || len(h.Signals) == 0 {
		return
	}
	budget, capacity := d.memoryBudget(), h.capacity(size.Memory)
	// While two releases run, as with a canary, the service's size is that of the earlier release, which does not get the raises.
	if h.runsSeveralReleases() {
		capacity = max(capacity, budget.killedAt)
	}
	most := max(capacity, d.reachableCapacity(budget.seriesCap()))
	if most >= times(clearance, budget.killedAt) {
		return
	}
	outcome := "no more"
	if most > capacity {
		outcome += " than " + Amount(size.Memory, most)
	}
	d.limited = slices.Insert(d.limited, 0, Reason{reason.OOMCap, fmt.Sprintf(
		"it ran out of memory at %s after raises from %s, and gets %s: look for a leak, or set a larger size yourself",
		Amount(size.Memory, budget.killedAt), Amount(size.Memory, budget.base), outcome)})
	d.limitedBy[size.Memory] = Finding{Reason: d.limited[0]}
}

// reportChangeNotApplied adds a reason to the decision if a replica ran out of memory with less than the service's size, which means that a
// raise has not reached that replica. The service's size is enough, so it is not raised again. An agent or a person has to resize the
// replica.
func reportChangeNotApplied(d *draft) {
	h := d.history
	signal, ok := h.lastSignalBelowSize()
	if !ok {
		return
	}
	replica := "a replica"
	if h.Pods.Undersized != "" {
		replica = fmt.Sprintf("the pod %.253s", h.Pods.Undersized)
	}
	d.held = slices.Insert(d.held, 0, Reason{reason.ChangeNotApplied, fmt.Sprintf(
		"%s ran out of memory with %s on %s, although the service should have %s",
		replica, Amount(size.Memory, signal.MemoryBytes), Date(signal.Time), Amount(size.Memory, h.capacity(size.Memory)))})
}

// lastSignalBelowSize returns the latest kill or refusal of a replica that seems to still have less memory than the service's size.
func (h *History) lastSignalBelowSize() (_ Signal, ok bool) {
	// grace is how long a raise may take to reach a replica, and lifetime is how long a signal counts. Both are longer if the limits are
	// unknown.
	grace, lifetime := time.Hour, 24*time.Hour
	if h.Limits.Known {
		grace, lifetime = resizeTime, restartTime
	}
	lastChange, capacity := h.lastCapacityChange(), h.capacity(size.Memory)
	for _, signal := range slices.Backward(h.Signals) {
		if h.Now.Sub(signal.Time) > lifetime {
			break
		}
		switch {
		case signal.MemoryBytes >= capacity, nearly(signal.MemoryBytes, capacity):
		case h.Pods.Undersized != "": // The source reports such a pod, so there is no need to infer one from times.
			return signal, true
		case !signal.Time.After(h.Pods.UndersizedUntil): // The pod has been raised or removed since.
		case signal.Time.Before(lastChange.Add(grace)): // The last raise may have been on its way to the replica.
		case signal.reportedBytes < leastLimit && signal.Time.Before(lastChange.Add(rolloutTime)): // The replica's limit is only a guess.
		default:
			return signal, true
		}
	}
	return Signal{}, false
}

// reportOOMLoop adds a reason to the decision if the service is OOM-killed again and again at the size that it still has, whatever keeps it
// from getting more.
func reportOOMLoop(d *draft) {
	h := d.history
	kills := h.killsSince(h.Now.Add(-crashLoopWindow))
	if len(kills) < crashLoopKills {
		return
	}
	latest, capacity := kills[len(kills)-1], h.capacity(size.Memory)
	isRaised := capacity > 0 && capacity >= times(clearance, latest.MemoryBytes)
	if h.Now.Sub(latest.Time) < restartTime && !isRaised {
		message := fmt.Sprintf("it was OOM-killed at least %d times in the 30 minutes before %s", len(kills), Date(h.Now))
		if h.Pods.PodLevelResources {
			message += "; " + podLevelResources
		}
		d.Reasons = append(d.Reasons, Reason{reason.CrashLoop, message})
	}
}

// unlikelyKills is a guardrail that holds back a rescue if OOM kills are reported all the time and at every size, although the service uses
// little memory. Some exporters repeat an old kill in every sample, and each sample would cause another raise.
func unlikelyKills(d *draft, r size.Resource) Reason {
	peak := d.history.memoryPeakInWindow
	if r != size.Memory || !d.raises(r) || !d.isUrgent(r) {
		return Reason{}
	}
	if d.history.Limits.Known {
		return Reason{} // Sources that report limits do not repeat kills, and the budget caps the raises of their services.
	}
	if peak == 0 || 4*peak > d.Current.MemoryBytes {
		return Reason{} // The usage is unknown, or high enough for the kills to be real.
	}
	begin := d.history.Now.Add(-10 * time.Minute)
	sameMinute := func(a, b Signal) bool { return a.Time.Unix()/60 == b.Time.Unix()/60 }
	kills, raises := len(slices.CompactFunc(d.history.killsSince(begin), sameMinute)), 0
	for _, change := range d.history.resizes(r) {
		if change.to > change.from && change.time.After(begin) {
			raises++
		}
	}
	if kills <= maxKills && raises <= maxRescues {
		return Reason{}
	}
	return Reason{reason.UnlikelyKills, fmt.Sprintf("OOM kills are reported at every size, although it used at most %s; each kill must be one sample. "+
		"It waits until the reports stop for up to 10 minutes", GiB(peak))}
}

func (h *History) killsSince(since time.Time) []Signal {
	var kills []Signal
	for _, signal := range h.Signals {
		if signal.Kill && signal.Time.After(since) {
			kills = append(kills, signal)
		}
	}
	return kills
}

// reportUnlikelyLimit adds a remark to the decision if a signal of the last day names a limit that the service has never had, and therefore
// counts at a lower one. Either the signal's source is at fault, or a rollout to a size that the owner has set is stuck at its first
// replica.
func reportUnlikelyLimit(d *draft) {
	h := d.history
	for _, signal := range slices.Backward(h.Signals) {
		if !h.Limits.Known || h.Now.Sub(signal.Time) > 24*time.Hour {
			return
		}
		reported, counted := signal.reportedBytes, signal.MemoryBytes
		countsForLess := counted > 0 && counted < reported
		if countsForLess && reported > h.capacity(size.Memory) && !h.mayHaveHad(reported, signal.Time) {
			d.remarks = append(d.remarks, Reason{reason.UnlikelyLimit, fmt.Sprintf(
				"a signal of %s names a limit of %s, which the service has never had, and counts at %s: check its source, and for a rollout that is stuck",
				Date(signal.Time), Amount(size.Memory, reported), Amount(size.Memory, counted))})
			return
		}
	}
}

// nearly reports whether an amount is within 1 % of another.
func nearly(amount, other int64) bool { return math.Abs(float64(amount-other)) < 0.01*float64(other) }

func times(factor float64, amount int64) int64 { return int64(math.Ceil(factor * float64(amount))) }
