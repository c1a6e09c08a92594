package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// changeCause says who or what has changed the memory capacity, as far as the caps care.
type changeCause int

const (
	byPerson     changeCause = iota // or by their policy or their outside recommender
	byScaleDown                     // of ours, or one that may be
	byRevert                        // of a scale-down
	byKill                          // or a refusal
	byUsage                         // the rule, or a floor that follows usage
	byOtherFloor                    // such as thrashing, a setting or an eviction
)

// causeOf returns the cause of the next change. A stored cause that it does not know counts against the caps, so a new kind of floor
// cannot pass for a person.
func (b *budget) causeOf(change *Change) changeCause {
	switch to := change.capacity(size.Memory); {
	case to < b.capacity && change.MemoryCause != "": // Whoever has applied it, it follows our recommendation.
		return byScaleDown
	case change.Origin == OriginOwner, to < b.capacity && to < b.floor:
		return byPerson
	case to < b.capacity:
		return byScaleDown
	case b.history.isPlanned(size.Memory, change.Time), reason.IsPlanned(change.MemoryCause):
		return byPerson
	case !b.isWithin(change, b.grownFrom(cmp.Or(b.base, b.capacity))): // Something without a cap asked for more than the stored cause.
		return b.guessCause(change)
	}
	switch change.MemoryCause {
	case "", reason.PolicySize:
		return b.guessCause(change)
	case reason.KilledForMemory, reason.RefusedForMemory:
		return byKill
	case reason.ScaleDownReverted, reason.MemoryFollows:
		return byRevert
	case reason.NeedsMoreMemory, reason.MemoryUsed, reason.LimitAbovePeak:
		if b.advised || change.Limits.MemoryBytes == 0 || b.isWithin(change, b.lowered.from) { // No cap applies to these.
			return b.guessCause(change)
		}
		return byUsage
	}
	if b.capacity < b.floor { // The raise has answered a kill too.
		return byKill
	}
	return byOtherFloor
}

// guessCause returns the cause of a raise for which none is stored. It was a person if Decide would not have asked for it.
func (b *budget) guessCause(change *Change) changeCause {
	from, peak := b.capacity, b.history.highestUsageUntil(change.Time)
	isUpTo := func(need int64) bool { return b.isWithin(change, b.roundUp(change, need)) }
	// answers reports whether the raise is what a need of at least one amount and at most another would have led to.
	answers := func(least, most int64) bool {
		reaches := b.roundUp(change, change.capacity(size.Memory)+1) > min(least, b.cap())
		return most > 0 && reaches && isUpTo(most) && b.isWithin(change, b.cap())
	}
	isForgotten := b.history.Now.Sub(change.Time) > week // The usage of that time is no longer known.
	isForUsage := isUpTo(times(mostHeadroom, from)) && (peak > times(busyMemory, from) || nearly(b.nearAt, from) || isForgotten)
	// In a crash loop, kills and sizes may be reported out of order, so the kill behind a raise need not have come yet.
	isForKill := change.Time.Before(b.loopUntil) && !isForUsage || from < b.floor && isUpTo(2*b.floor)
	switch used := times(b.limitRatio(change), peak); {
	case from >= b.floor && nearly(b.thrashAt, from) && isUpTo(times(thrashingBumpRatio, from)):
		return byOtherFloor
	case !b.isWithin(change, b.seriesCap()):
		return byPerson
	case isForKill:
		return byKill
	case slices.ContainsFunc(b.reportedNeeds(change), func(need int64) bool { return answers(need, need) }):
		return byOtherFloor
	case isForUsage:
		return byUsage
	case b.isWithin(change, b.lowered.from):
		return byRevert
	case change.Limits.MemoryBytes > 0 && used > times(fullMemory, from) && answers(from, times(mostHeadroom, used)):
		return byUsage
	default:
		return byPerson
	}
}

// limitRatio returns by how much the limit of a change is above any request, if the policy keeps that ratio, and else 1.
func (b *budget) limitRatio(change *Change) float64 {
	if b.policy.Limits != LimitsRatio || change.Size.MemoryBytes == 0 {
		return 1
	}
	return float64(change.capacity(size.Memory)) / float64(change.Size.MemoryBytes)
}

// roundUp returns the capacity that a need leads to. If the limit keeps its ratio, it is the request that is rounded.
func (b *budget) roundUp(change *Change, need int64) int64 {
	ratio := b.limitRatio(change)
	return times(ratio, b.policy.roundUp(size.Memory, times(1/ratio, need)))
}

// isWithin reports whether a change goes no further than a capacity, apart from the gap that keeps a limit above its request.
func (b *budget) isWithin(change *Change, most int64) bool {
	capacity, request := change.capacity(size.Memory), change.Size.MemoryBytes
	return capacity <= most || capacity == request+b.policy.limitGap(size.Memory) && request <= most
}

// highestUsageUntil returns the highest memory usage that was reported up to a time, however unlikely it is.
func (h *History) highestUsageUntil(end time.Time) (highest int64) {
	for i := 0; i < len(h.Usage) && h.Usage[i].Start <= end.Unix(); i++ {
		highest = max(highest, h.Usage[i].MemoryBytes)
	}
	return highest
}

// reportedNeeds returns the capacities that settings and evictions may have asked for at the time of a change.
func (b *budget) reportedNeeds(change *Change) (needs []int64) {
	h, latest := b.history, change.Time.Add(resizeTime)
	for i := range h.Settings {
		s := &h.Settings[i]
		if s.Bytes > max(b.capacity, s.LimitBytes) && s.Time.Before(latest) && change.Time.Sub(s.LastSeen) < SettingLifetime {
			needs = append(needs, max(s.Bytes, s.FloorBytes))
		}
	}
	for _, eviction := range h.troubleOf(TroubleEviction, change.Time.Add(-h.traits.MemoryWindow), latest) {
		needs = append(needs, times(b.limitRatio(change), h.evictedAt(eviction)))
	}
	return needs
}
