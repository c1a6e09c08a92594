package recommender

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// guardrail says why a resource must stay as it is for now, or nothing. It is asked about resources that would change.
type guardrail struct {
	holds         func(d *draft, r size.Resource) Reason
	passesRescues bool // it does not hold back what saves a service from being killed again
}

var guardrails = []guardrail{
	{holds: unknownSize},
	{holds: neededMemory},
	{holds: unknownUsage, passesRescues: true},
	{holds: mode},
	{holds: unlikelyUse, passesRescues: true},
	{holds: unlikelyKills},
	{holds: tooManyRaises, passesRescues: true},
	{holds: revertBackoff},
	{holds: coolDown, passesRescues: true},
	{holds: hours, passesRescues: true},
}

const (
	maxRaisesPerDay = 3
	maxTakenBack    = 3 // times in a day, until attempts become rare

	// Within ten minutes. Kubernetes waits longer and longer before it restarts a container, so real kills are fewer.
	maxKills, maxRescues = 7, 4
)

func unknownSize(d *draft, r size.Resource) Reason {
	switch {
	case d.Current.Get(r) > 0:
		return Reason{}
	case r == size.Replicas:
		return Reason{reason.SizeUnknown, "current number of replicas is unknown"}
	case !d.history.Limits.Known:
		return Reason{reason.SizeUnknown, fmt.Sprintf("current %s request is unknown", r)}
	case d.policy.SetMissingRequests:
		return Reason{}
	default:
		return Reason{reason.NoRequest, fmt.Sprintf("its container has no %s request: add one, or write set_missing_requests: true in its policy", r)}
	}
}

// neededMemory lets no maximum take away what a service needs.
func neededMemory(d *draft, r size.Resource) Reason {
	if r != size.Memory || d.raises(r) || d.Recommended.MemoryBytes >= d.Need.MemoryBytes {
		return Reason{}
	}
	return Reason{reason.MemoryNeeded, fmt.Sprintf("it has more memory than the policy allows, and needs %s", Amount(size.Memory, d.Need.MemoryBytes))}
}

// unknownUsage lets no maximum scale a service down while nobody can tell what that would do.
func unknownUsage(d *draft, r size.Resource) Reason {
	if r == size.Memory || d.raises(r) || d.Recommended.Get(r) >= d.Need.Get(r) {
		return Reason{}
	}
	if missing := d.history.missingFor(r); missing != "" {
		return Reason{reason.MissingData, fmt.Sprintf("no scale-down of %s to the policy's maximum: %s", r, missing)}
	}
	if until := time.Unix(d.history.Usage[0].Start, 0).Add(newServiceCPU); r == size.CPU && d.history.Now.Before(until) {
		return Reason{reason.NewService, "no scale-down of CPU to the policy's maximum: the service has too little history until " + Date(until)}
	}
	return Reason{}
}

func mode(d *draft, r size.Resource) Reason {
	switch mode := d.policy.Modes.Of(r); {
	case mode == ModeOff:
		return Reason{reason.Off, fmt.Sprintf("the policy does not size %s", r)}
	case mode == ModeObserveOnly:
		return Reason{reason.ObserveOnly, fmt.Sprintf("the policy only observes %s", r)}
	case mode == ModeUpOnly && !d.raises(r):
		return Reason{reason.UpOnly, fmt.Sprintf("the policy never scales %s down", r)}
	default:
		return Reason{}
	}
}

// unlikelyUse keeps a fleet from growing to its maximum when its use is suddenly reported in another unit, such as millicores.
func unlikelyUse(d *draft, r size.Resource) Reason {
	has, need := d.history.capacity(r), d.Need.Get(r)
	cpu := r == size.CPU && need >= max(16_000, 10*has)
	memory := r == size.Memory && need >= max(64<<30, 100*has)
	if !cpu && !memory || has == 0 || d.advised {
		return Reason{}
	}
	return Reason{reason.UnlikelyUse, fmt.Sprintf("it has %s and seems to need %s; samples must be in cores and bytes", Amount(r, has), Amount(r, need))}
}

// unlikelyKills ends the loop of a service that is said to be killed all the time, whatever it gets, although it uses little.
// Some exporters repeat an old kill in every sample. Sources that report limits do not, and the budget bounds their services.
func unlikelyKills(d *draft, r size.Resource) Reason {
	peak := d.history.memoryPeakInWindow
	if r != size.Memory || !d.raises(r) || !d.rescue || d.history.Limits.Known || peak == 0 || 4*peak > d.Current.MemoryBytes {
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
	return Reason{reason.UnlikelyKills, fmt.Sprintf("OOM kills are reported at every size, although it used at most %s; each kill must be one sample", GiB(peak))}
}

// tooManyRaises ends the loop of a service whose starts look like load. If the policy raises step by step, what counts is how
// often CPU was doubled.
func tooManyRaises(d *draft, r size.Resource) Reason {
	if r != size.CPU || !d.raises(r) {
		return Reason{}
	}
	raises, least := 0, d.Current.CPUMillis
	for _, change := range d.history.resizes(size.CPU) {
		if change.to > change.from && d.history.Now.Sub(change.time) < 24*time.Hour {
			raises++
			least = min(least, change.from)
		}
	}
	if d.policy.MaxChange.Up > 0 {
		raises = int(math.Log2(float64(d.Current.CPUMillis) / float64(least)))
	}
	if raises < maxRaisesPerDay {
		return Reason{}
	}
	return Reason{reason.TooManyRaises, fmt.Sprintf("CPU was %s a day ago, and is not scaled up further today", Amount(r, least))}
}

// revertBackoff waits longer and longer to ask again for what a service got several times today and soon lost again, unless it was
// killed meanwhile. Some platforms round sizes or undo changes, and each attempt may restart the service.
func revertBackoff(d *draft, r size.Resource) Reason {
	if r == size.Replicas { // others may change them all the time
		return Reason{}
	}
	times, last, current := 0, time.Time{}, d.Current.Get(r)
	resizes := d.history.resizes(r)
	for i := 1; i < len(resizes); i++ {
		given, taken := resizes[i-1], resizes[i]
		isBack := taken.to == current && (given.to > current) == d.raises(r)
		if isBack && taken.time.Sub(given.time) < time.Hour && d.history.Now.Sub(taken.time) < 24*time.Hour {
			times, last = times+1, taken.time
		}
	}
	until := last.Add(time.Minute << min(times, 10))
	killed := slices.ContainsFunc(d.history.Signals, func(s Signal) bool { return s.Time.After(last) })
	if times < maxTakenBack || killed || !d.history.Now.Before(until) {
		return Reason{}
	}
	return Reason{reason.TakenBack, fmt.Sprintf("%s was changed %d times within a day, and reverted to %s each time; the next attempt is on %s",
		r, times, Amount(r, current), Date(until))}
}

func coolDown(d *draft, r size.Resource) Reason {
	last := d.history.lastResize(r)
	if r != size.Replicas { // a change of CPU or of memory restarts the service
		last = slices.MaxFunc([]time.Time{d.history.lastResize(size.CPU), d.history.lastResize(size.Memory)}, time.Time.Compare)
	}
	until := last.Add(byDirection(d, r, d.policy.CoolDown))
	if last.IsZero() || !d.history.Now.Before(until) {
		return Reason{}
	}
	return Reason{reason.CoolDown, fmt.Sprintf("%s may change again on %s", r, Date(until))}
}

func hours(d *draft, r size.Resource) Reason {
	allowed := slices.ContainsFunc(d.policy.LowerHours, func(h Hours) bool { return h.Contain(d.history.Now) })
	if allowed || len(d.policy.LowerHours) == 0 || d.raises(r) {
		return Reason{}
	}
	return Reason{reason.OutsideHours, fmt.Sprintf("the policy allows a scale-down of %s only at certain hours", r)}
}

// byDirection returns the value for the direction in which the resource would change.
func byDirection[T any](d *draft, r size.Resource, values Directions[T]) T {
	if d.raises(r) {
		return values.Up
	}
	return values.Down
}

// largestChange returns as much of the way to the target as the policy allows at once. One step is always allowed, as a
// service could else never change. A rescue is made at once.
func (d *draft) largestChange(target size.Size) size.Size {
	goal, near := target, span{}
	for _, r := range size.Resources {
		current, wanted := d.Current.Get(r), target.Get(r)
		lower, higher := d.policy.neighbours(r, current)
		switch share := byDirection(d, r, d.policy.MaxChange); {
		case share == 0 || current == 0 || d.rescues(r):
		case wanted > current:
			goal.Set(r, min(wanted, max(higher, int64(float64(current)*(1+share)))))
		case wanted < current:
			goal.Set(r, max(wanted, min(lower, int64(math.Ceil(float64(current)*(1-share))))))
		}
		near.low.Set(r, min(current, goal.Get(r)))
		near.high.Set(r, max(current, goal.Get(r)))
	}
	target.Replicas = goal.Replicas
	if goal == target {
		return target
	}
	// Coupled, there may be no size on the way. Then it is the next one that has enough, or the whole change.
	for _, within := range []span{near, d.policy.bounds()} {
		part := d.policy.fit(goal, d.Current, within)
		part.Replicas = goal.Replicas
		if part.CPUMillis != d.Current.CPUMillis || part.MemoryBytes != d.Current.MemoryBytes {
			return part
		}
	}
	return target
}
