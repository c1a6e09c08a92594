package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	// SignalLifetime is how long kills, refusals, thrashing and failed scale-downs count. A History should reach back that far.
	SignalLifetime = 90 * day

	clearance          = 1.2  // of a size that has hurt
	nearLimitBumpRatio = 1.25 // of a limit that usage is about to reach

	rescueLifetime    = day              // for which memory is not scaled down after a kill
	nearLimitLifetime = time.Hour        // after that, the usage shows what is needed
	crashLoopWindow   = 30 * time.Minute // in which kills belong to one loop
	crashLoopKills    = 3                // in that window, until the loop is named
	restartTime       = 10 * time.Minute // twice the kubelet's longest backoff: without a kill for so long, a loop is over
	resizeTime        = 2 * time.Minute  // for an agent to get a new limit into force

	// Within ten minutes. Kubernetes waits longer and longer before it restarts a container, so real kills are fewer.
	maxKills, maxRescues = 7, 4
)

// killed gives a service more memory than a replica had that was killed or refused requests.
func killed(f *facts) []Floor {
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
	floor := clearOf(size.Memory, worst.MemoryBytes, cause, worst.Time.Add(SignalLifetime))
	floor.release = release
	floor.Urgent, floor.cap, floor.isOld = true, uncapped, h.Now.Sub(h.Signals[len(h.Signals)-1].Time) >= rescueLifetime
	if !h.Limits.Known { // It is a guess which size a kill belongs to, and doubling would multiply the error.
		return []Floor{floor}
	}

	budget := f.budget()
	floor.Amount, floor.notable = budget.floor, h.Now.Sub(worst.Time) < rescueLifetime
	if f.asksForMore(&floor) && budget.doubled > floor.Amount {
		floor.Amount, floor.End = budget.doubled, budget.renewed.Add(Window)
		floor.Cause.Message += ", within 30 minutes of the last raise"
	}
	if floor.Amount <= budget.seriesCap() { // A higher amount is from an earlier series, whose cap it has kept.
		floor.cap = budget.seriesCap()
	}
	mayFall := f.policy.roundUp(size.Memory, f.resolve(floor).request) < h.Current.MemoryBytes
	if floor.notable && mayFall {
		return []Floor{floor, f.afterRescue(cause, worst.Time.Add(rescueLifetime))}
	}
	return []Floor{floor}
}

// worstSignal returns the latest kill or refusal at the highest capacity, with the capacity that it counts at.
func (h *History) worstSignal() (worst Signal) {
	for _, signal := range h.Signals {
		if had := h.MemoryAt(signal); had >= worst.MemoryBytes {
			worst = Signal{Time: signal.Time, Kill: signal.Kill, MemoryBytes: had}
		}
	}
	return worst
}

// killedMemory returns the highest capacity at which a replica was killed, or 0.
func (h *History) killedMemory() (highest int64) {
	for _, signal := range h.Signals {
		if signal.Kill {
			highest = max(highest, h.MemoryAt(signal))
		}
	}
	return highest
}

// afterRescue returns a floor at the memory that a service has just got. Its usage does not show yet what would be enough.
func (f *facts) afterRescue(cause Reason, end time.Time) Floor {
	return Floor{Resource: size.Memory, Amount: f.ownMemory(), Cause: cause, End: end, notable: true}
}

// nearLimit raises memory before the kill. It may be a cache that fills whatever it gets, so nothing is restarted for that.
func nearLimit(f *facts) []Floor {
	h := f.history
	signal, capacity := h.lastNearLimit(), h.capacity(size.Memory)
	if signal.MemoryBytes == 0 {
		return nil
	}
	message := fmt.Sprintf("its memory usage was rising towards the limit of %s on %s", Amount(size.Memory, signal.MemoryBytes), Date(signal.Time))
	cause, end := Reason{reason.NearMemoryLimit, message}, signal.Time.Add(nearLimitLifetime)
	if !nearly(signal.MemoryBytes, capacity) {
		return []Floor{f.afterRescue(cause, end)}
	}
	most := f.budget().capWithoutKill()
	if f.reachable(most) <= capacity {
		return []Floor{f.afterRescue(Reason{reason.NearLimitCap, message + "; it may be a cache, so that signal raises it no further"}, end)}
	}
	return []Floor{{
		Resource: size.Memory, Amount: times(nearLimitBumpRatio, capacity), Limit: true, Cause: cause, End: end, Urgent: true, InPlace: true, cap: most,
	}}
}

// lastNearLimit returns the latest near-limit signal in force at the present limit, or else at a lower one, with the capacity that
// it counts at.
func (h *History) lastNearLimit() (last Signal) {
	capacity := h.capacity(size.Memory)
	for _, signal := range slices.Backward(h.NearLimit) {
		if h.Now.Sub(signal.Time) > nearLimitLifetime || h.unlimited(size.Memory) {
			break
		}
		signal.MemoryBytes = h.MemoryAt(signal)
		if nearly(signal.MemoryBytes, capacity) {
			return signal
		}
		if signal.MemoryBytes < capacity && last.MemoryBytes == 0 {
			last = signal
		}
	}
	return last
}

// isOutOfMemory reports whether a kill or a refusal still awaits its raise.
func (f *facts) isOutOfMemory() bool {
	h := f.history
	if h.Limits.Known {
		return len(h.Signals) > 0 && f.budget().floor > h.capacity(size.Memory)
	}
	return times(clearance, h.worstSignal().MemoryBytes) > h.capacity(size.Memory)
}

// isNearLimit reports whether a near-limit signal still awaits its raise.
func (f *facts) isNearLimit() bool {
	capacity := f.history.capacity(size.Memory)
	return nearly(f.history.lastNearLimit().MemoryBytes, capacity) && f.budget().capWithoutKill() > capacity
}

// oomCap names a service that is still killed although its raises have reached their cap.
func oomCap(d *draft) {
	h := d.history
	if !h.Limits.Known || len(h.Signals) == 0 {
		return
	}
	budget, capacity := d.budget(), h.capacity(size.Memory)
	if h.runsSeveralReleases() { // The size of the service is that of the earlier one, which does not follow the raises.
		capacity = max(capacity, budget.killedAt)
	}
	if capacity >= d.reachable(budget.seriesCap()) && times(clearance, budget.killedAt) > capacity {
		d.limited = slices.Insert(d.limited, 0, Reason{reason.OOMCap, fmt.Sprintf(
			"it ran out of memory at %s after raises from %s, and gets no more: look for a leak, or set a larger size yourself",
			Amount(size.Memory, budget.killedAt), Amount(size.Memory, budget.base))})
		d.limitedBy[size.Memory] = Finding{Reason: d.limited[0]}
	}
}

// changeNotApplied says that a replica was killed with less memory than the service has. The service gets no more for that, as it has
// enough, so an agent or a person has to raise that replica.
func changeNotApplied(d *draft) {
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
		replica, Amount(size.Memory, h.MemoryAt(signal)), Date(signal.Time), Amount(size.Memory, h.capacity(size.Memory)))})
}

// lastSignalBelowSize returns the latest kill or refusal of a replica that seems to have less memory than the service even now.
func (h *History) lastSignalBelowSize() (_ Signal, ok bool) {
	grace, lifetime := time.Hour, 24*time.Hour
	if h.Limits.Known {
		grace, lifetime = resizeTime, restartTime
	}
	last, capacity := h.lastCapacityChange(), h.capacity(size.Memory)
	for _, signal := range slices.Backward(h.Signals) {
		if h.Now.Sub(signal.Time) > lifetime {
			break
		}
		had := h.MemoryAt(signal)
		switch {
		case had >= capacity, nearly(had, capacity):
		case h.Pods.Undersized != "": // The source sees the pod, so nothing has to be concluded from times.
			return signal, true
		case !signal.Time.After(h.Pods.UndersizedUntil): // The pod has been raised or removed since.
		case signal.Time.Before(last.Add(grace)): // The last raise may have been on its way to the replica.
		case signal.MemoryBytes < leastLimit && signal.Time.Before(last.Add(rolloutTime)): // Its limit is only a guess.
		default:
			return signal, true
		}
	}
	return Signal{}, false
}

// crashLoop names a service that is killed again and again at the size that it still has, whatever keeps it from getting more.
func crashLoop(d *draft) {
	h := d.history
	kills := h.killsSince(h.Now.Add(-crashLoopWindow))
	if len(kills) < crashLoopKills {
		return
	}
	latest, capacity := kills[len(kills)-1], h.capacity(size.Memory)
	isRaised := capacity > 0 && capacity >= times(clearance, h.MemoryAt(latest))
	if h.Now.Sub(latest.Time) < restartTime && !isRaised {
		message := fmt.Sprintf("it was OOM-killed at least %d times in the 30 minutes before %s", len(kills), Date(h.Now))
		if h.Pods.PodLevelResources {
			message += "; " + podLevelResources
		}
		d.Reasons = append(d.Reasons, Reason{reason.CrashLoop, message})
	}
}

// unlikelyKills ends the loop of a service that is said to be killed all the time, whatever it gets, although it uses little.
// Some exporters repeat an old kill in every sample. Sources that report limits do not, and the budget bounds their services.
func unlikelyKills(d *draft, r size.Resource) Reason {
	peak := d.history.memoryPeakInWindow
	if r != size.Memory || !d.raises(r) || !d.isUrgent(r) || d.history.Limits.Known || peak == 0 || 4*peak > d.Current.MemoryBytes {
		return Reason{}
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

const (
	leastLimit  = 1 << 20          // a signal with less does not tell the limit
	rolloutTime = 15 * time.Minute // in which some replicas may still have the size before
)

// MemoryAt returns the memory that the replica could use when it sent the signal: its limit if that is known, and otherwise its
// request. That is what the signal says, if the service has had that, or could plausibly have had it. Some exporters send
// something else, such as what was used. Then it is the smallest size of the last 15 minutes, as not all replicas get a new size
// at once. A signal never counts at a limit that the service only got later.
func (h *History) MemoryAt(signal Signal) int64 {
	smallest, inForce := int64(math.MaxInt64), int64(0)
	for i, change := range h.Changes {
		had := change.capacity(size.Memory)
		if nearly(signal.MemoryBytes, had) {
			if change.Limits.Known && inForce > 0 && change.Time.Unix() > signal.Time.Unix() { // kills are dated in seconds
				return min(signal.MemoryBytes, inForce)
			}
			return signal.MemoryBytes
		}
		later := i > 0 && change.Time.After(signal.Time)
		replaced := i+1 < len(h.Changes) && h.Changes[i+1].Time.Before(signal.Time.Add(-rolloutTime))
		if had > 0 && !later && !replaced {
			smallest = min(smallest, had)
		}
		if !later {
			inForce = change.Limits.MemoryBytes
		}
	}
	if smallest == math.MaxInt64 { // its size then is not known
		smallest = h.capacity(size.Memory)
	}
	isPlausible := smallest == 0 || signal.MemoryBytes > smallest && signal.MemoryBytes <= 2*smallest
	if h.Limits.Known { // a size is recorded when all replicas have it, and one may be several raises ahead
		most := maxGrowth * smallest
		if len(h.Releases) > 1 { // A canary gets all raises alone, and a limit above its request may end a little beyond the cap.
			most = max(most, 2*maxGrowth*inForce)
		}
		isPlausible = signal.MemoryBytes >= leastLimit && (smallest == 0 || signal.MemoryBytes <= most && h.mayHaveHad(signal))
	}
	if isPlausible {
		return signal.MemoryBytes
	}
	return smallest
}

// mayHaveHad reports whether the service has had or was offered as much memory as a signal says, by the time of the signal.
func (h *History) mayHaveHad(signal Signal) bool {
	covers := func(since time.Time, bytes int64) bool {
		return since.Before(signal.Time.Add(resizeTime)) && (signal.MemoryBytes <= bytes || nearly(signal.MemoryBytes, bytes))
	}
	return !h.OffersKnown || slices.ContainsFunc(h.Offers, func(o Offer) bool { return covers(o.Time, o.MemoryBytes) }) ||
		slices.ContainsFunc(h.Changes, func(c Change) bool { return covers(c.Time, c.capacity(size.Memory)) })
}

// unlikelyLimit names a recent signal that counts for less than it says. Its source is at fault, or a rollout to a size that the
// owner has set does not get beyond its first replica.
func unlikelyLimit(d *draft) {
	h := d.history
	for _, signal := range slices.Backward(h.Signals) {
		if !h.Limits.Known || h.Now.Sub(signal.Time) > 24*time.Hour {
			return
		}
		if counted := h.MemoryAt(signal); counted > 0 && signal.MemoryBytes > h.capacity(size.Memory) && !h.mayHaveHad(signal) && counted < signal.MemoryBytes {
			d.remarks = append(d.remarks, Reason{reason.UnlikelyLimit, fmt.Sprintf(
				"a signal of %s names a limit of %s, which the service has never had, and counts at %s: check its source, and for a rollout that is stuck",
				Date(signal.Time), Amount(size.Memory, signal.MemoryBytes), Amount(size.Memory, counted))})
			return
		}
	}
}

// nearly reports whether an amount is within 1 % of another.
func nearly(amount, other int64) bool { return math.Abs(float64(amount-other)) < 0.01*float64(other) }

func times(factor float64, amount int64) int64 { return int64(math.Ceil(factor * float64(amount))) }
