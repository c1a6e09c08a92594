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
		return Reason{reason.SizeUnknown, "current number of replicas is unknown, and stays until a source reports it"}
	case !d.history.Limits.Known:
		return Reason{reason.SizeUnknown, fmt.Sprintf("current %s request is unknown, and stays until a source reports it", r)}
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
	return Reason{reason.MemoryNeeded, fmt.Sprintf("it has more memory than the policy allows, and needs %s: it is not scaled down until it needs no more than the maximum",
		Amount(size.Memory, d.Need.MemoryBytes))}
}

// unknownUsage lets no maximum scale a service down while nobody can tell what that would do.
func unknownUsage(d *draft, r size.Resource) Reason {
	if r == size.Memory || d.raises(r) || d.Recommended.Get(r) >= d.Need.Get(r) {
		return Reason{}
	}
	if missing := d.history.missingFor(r); missing != "" {
		return Reason{reason.MissingData, fmt.Sprintf("no scale-down of %s to the policy's maximum: %s", r, missing) + untilMeasured}
	}
	if until := time.Unix(d.history.Usage[0].Start, 0).Add(newServiceCPU); r == size.CPU && d.history.Now.Before(until) {
		return Reason{reason.NewService, "no scale-down of CPU to the policy's maximum: " + d.tooNew(r, until)}
	}
	return Reason{}
}

func mode(d *draft, r size.Resource) Reason {
	switch mode := d.policy.Modes.Of(r); {
	case mode == ModeOff:
		return Reason{reason.Off, fmt.Sprintf("the policy does not size %s, until its mode is set to enforce", r)}
	case mode == ModeObserveOnly:
		return Reason{reason.ObserveOnly, fmt.Sprintf("the policy only observes %s, until its mode is set to enforce", r)}
	case mode == ModeUpOnly && !d.raises(r):
		return Reason{reason.UpOnly, fmt.Sprintf("the policy does not scale %s down until its mode is set to enforce", r)}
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
	return Reason{reason.UnlikelyUse, fmt.Sprintf("it has %s and seems to need %s; samples must be in cores and bytes. "+
		"It waits until they are corrected or 8 days old, or until you set a larger size", Amount(r, has), Amount(r, need))}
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
	return Reason{reason.UnlikelyKills, fmt.Sprintf("OOM kills are reported at every size, although it used at most %s; each kill must be one sample. "+
		"It waits until the reports stop for up to 10 minutes", GiB(peak))}
}

// tooManyRaises ends the loop of a service whose starts look like load. If the policy raises step by step, what counts is how
// often CPU was doubled.
func tooManyRaises(d *draft, r size.Resource) Reason {
	if r != size.CPU || !d.raises(r) {
		return Reason{}
	}
	raises := slices.DeleteFunc(d.history.resizes(size.CPU), func(change resize) bool {
		return change.to < change.from || d.history.Now.Sub(change.time) >= 24*time.Hour
	})
	least := d.Current.CPUMillis
	for i, raise := range slices.Backward(raises) {
		least = min(least, raise.from)
		count := len(raises) - i
		if d.policy.MaxChange.Up > 0 {
			count = int(math.Log2(float64(d.Current.CPUMillis) / float64(least)))
		}
		if count >= maxRaisesPerDay { // until this raise is a day old
			return Reason{reason.TooManyRaises, fmt.Sprintf("CPU was scaled up from %s within a day, and may be scaled up again on %s",
				Amount(r, least), Date(d.earliest(r, raise.time.Add(24*time.Hour))))}
		}
	}
	return Reason{}
}

// revertBackoff waits longer and longer to ask again for what a service got several times today and soon lost again, unless it was
// killed meanwhile. Some platforms round sizes or undo changes, and each attempt may restart the service.
func revertBackoff(d *draft, r size.Resource) Reason {
	if r == size.Replicas { // others may change them all the time
		return Reason{}
	}
	var reverts []time.Time
	current, resizes := d.Current.Get(r), d.history.resizes(r)
	for i := 1; i < len(resizes); i++ {
		given, taken := resizes[i-1], resizes[i]
		isBack := taken.to == current && (given.to > current) == d.raises(r)
		if isBack && taken.time.Sub(given.time) < time.Hour && d.history.Now.Sub(taken.time) < 24*time.Hour {
			reverts = append(reverts, taken.time)
		}
	}
	if len(reverts) < maxTakenBack {
		return Reason{}
	}
	last, until := reverts[len(reverts)-1], time.Time{}
	for times := maxTakenBack; times <= len(reverts); times++ { // each backoff ends early when its first revert is a day old
		ends := []time.Time{last.Add(time.Minute << min(times, 10)), reverts[len(reverts)-times].Add(24 * time.Hour)}
		until = later(until, slices.MinFunc(ends, time.Time.Compare))
	}
	killed := slices.ContainsFunc(d.history.Signals, func(s Signal) bool { return s.Time.After(last) })
	if killed || !d.history.Now.Before(until) {
		return Reason{}
	}
	return Reason{reason.TakenBack, fmt.Sprintf("%s was changed %d times within a day, and reverted to %s each time; the next attempt is on %s",
		r, len(reverts), Amount(r, current), Date(d.earliest(r, until)))}
}

func coolDown(d *draft, r size.Resource) Reason {
	until := d.coolDownEnd(r)
	if !d.history.Now.Before(until) {
		return Reason{}
	}
	return Reason{reason.CoolDown, fmt.Sprintf("%s may change again on %s", r, Date(d.earliest(r, until)))}
}

func (d *draft) coolDownEnd(r size.Resource) time.Time {
	last := d.history.lastResize(r)
	if r != size.Replicas { // a change of CPU or of memory restarts the service
		last = later(d.history.lastResize(size.CPU), d.history.lastResize(size.Memory))
	}
	if last.IsZero() {
		return last
	}
	return last.Add(byDirection(d, r, d.policy.CoolDown))
}

func hours(d *draft, r size.Resource) Reason {
	allowed := slices.ContainsFunc(d.policy.LowerHours, func(h Hours) bool { return h.Contain(d.history.Now) })
	if allowed || len(d.policy.LowerHours) == 0 || d.raises(r) {
		return Reason{}
	}
	return Reason{reason.OutsideHours, fmt.Sprintf("the policy allows a scale-down of %s only at certain hours, next on %s",
		r, Date(d.earliest(r, d.history.Now)))}
}

// earliest returns the first full minute from t on at which the cool-down and the hours allow the change. Messages name that time, so
// that they promise none at which the next guardrail takes over. Until a size is recommended, it assumes a scale-down.
func (d *draft) earliest(r size.Resource, t time.Time) time.Time {
	if !d.rescues(r) {
		t = later(t, d.coolDownEnd(r))
	}
	t = t.Add(time.Minute - 1).Truncate(time.Minute)
	if d.raises(r) || len(d.policy.LowerHours) == 0 {
		return t
	}
	var starts []time.Time
	for _, hours := range d.policy.LowerHours {
		starts = append(starts, hours.next(t))
	}
	return slices.MinFunc(starts, time.Time.Compare)
}

// nextPart returns when a change that is made in parts continues, if the target is applied now.
func (d *draft) nextPart(whole size.Size) time.Time {
	var times []time.Time
	for _, r := range size.Resources {
		if d.Target.Get(r) != whole.Get(r) {
			times = append(times, d.earliest(r, d.history.Now.Add(byDirection(d, r, d.policy.CoolDown))))
		}
	}
	return slices.MinFunc(times, time.Time.Compare)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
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
