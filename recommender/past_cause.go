package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// changeCause says what a change of the memory capacity means for the caps. It follows from the author, and for ours from the cause.
type changeCause int

const (
	byPerson     changeCause = iota // only if the author is one
	byPlan                          // a raise for a pin or a minimum for certain hours
	byUncapped                      // nothing with a cap explains it, so it may be for the policy's minimum or an outside recommender
	byScaleDown                     // of ours, or one that may be
	byRevert                        // of a scale-down
	byKill                          // or a refusal
	byUsage                         // the rule, or a floor that follows usage
	byOtherFloor                    // such as thrashing, a setting or an eviction
)

// causeOf returns the cause of the next change. A stored cause that it does not know counts against the caps, so a new kind of floor
// cannot escape them.
func (b *budget) causeOf(change *Change) changeCause {
	switch to, author := change.capacity(size.Memory), change.authors[size.Memory]; {
	case author == AuthorPerson:
		return byPerson
	case author == AuthorPlan && to > b.capacity:
		return byPlan
	case author == AuthorUnknown && to < min(b.capacity, b.floor): // Tidemark would not have gone below a kill.
		return byUncapped
	case to < b.capacity:
		return byScaleDown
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
		hasNoCap := b.advised || change.Limits.MemoryBytes == 0
		if hasNoCap || b.isWithin(change, b.lowered.from) { // Nor has the way back from a scale-down.
			return b.guessCause(change)
		}
		return byUsage
	}
	if b.capacity < b.floor { // The raise has answered a kill too.
		return byKill
	}
	return byOtherFloor
}

// guessCause returns which of our own causes explains a raise whose stored cause is missing, or does not tell whether it has a cap.
// It says nothing about the author, which past_author.go has decided.
func (b *budget) guessCause(change *Change) changeCause {
	from, peak := b.capacity, b.history.memoryPeakUntil(change.Time)
	isUpTo := func(need int64) bool { return b.isWithin(change, b.roundUp(change, need)) }
	// answers reports whether the raise is what a need of at least one amount and at most another would have led to.
	answers := func(least, most int64) bool {
		reaches := b.roundUp(change, change.capacity(size.Memory)+1) > min(least, b.cap())
		if most <= 0 || !reaches {
			return false
		}
		return isUpTo(most) && b.isWithin(change, b.cap())
	}
	isForgotten := b.history.Now.Sub(change.Time) > week // The usage of that time is no longer known.
	wasBusy := peak > times(busyMemory, from) || nearly(b.nearAt, from)
	mayHaveBeenBusy := wasBusy || isForgotten
	isForUsage := mayHaveBeenBusy && isUpTo(times(mostHeadroom, from))
	// In a crash loop, kills and sizes may be reported out of order, so the kill behind a raise need not have come yet.
	isInCrashLoop := change.Time.Before(b.loopUntil) && !isForUsage
	answersKill := from < b.floor && isUpTo(2*b.floor)
	hasOnlyThrashed := from >= b.floor && nearly(b.thrashAt, from)
	used := times(b.limitRatio(change), peak)
	hasFilledLimit := change.Limits.MemoryBytes > 0 && used > times(fullMemory, from)
	switch {
	case hasOnlyThrashed && isUpTo(times(thrashingBumpRatio, from)):
		return byOtherFloor
	case !b.isWithin(change, b.seriesCap()):
		return byUncapped
	case isInCrashLoop, answersKill:
		return byKill
	case slices.ContainsFunc(b.reportedNeeds(change), func(need int64) bool { return answers(need, need) }):
		return byOtherFloor
	case isForUsage:
		return byUsage
	case b.isWithin(change, b.lowered.from):
		return byRevert
	case hasFilledLimit && answers(from, times(mostHeadroom, used)):
		return byUsage
	default:
		return byUncapped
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
	if gap := capacity - request; gap > 0 && gap <= b.policy.limitGap(size.Memory) {
		return request <= most
	}
	return capacity <= most
}

// memoryPeakUntil returns the highest peak that a decision at some time may have gone by. A lone impossible row has caused no raise,
// unless its slot was still open then, and so may have had any lower value.
func (h *History) memoryPeakUntil(end time.Time) int64 {
	slots := h.until(end.Add(time.Second)).Usage
	peak := h.memoryPeak(slots)
	for _, open := range slotsFrom(slots, end.Add(-resizeTime).Truncate(SlotLength).Unix()) {
		peak = max(peak, open.MemoryBytes)
	}
	return peak
}

// reportedNeeds returns the capacities that settings and evictions may have asked for at the time of a change.
func (b *budget) reportedNeeds(change *Change) (needs []int64) {
	h, latest := b.history, change.Time.Add(resizeTime)
	for i := range h.Settings {
		s := &h.Settings[i]
		wasInForce := s.Time.Before(latest) && change.Time.Sub(s.LastSeen) < SettingLifetime
		if wasInForce && s.Bytes > max(b.capacity, s.LimitBytes) {
			needs = append(needs, max(s.Bytes, s.FloorBytes))
		}
	}
	for _, eviction := range h.troubleOf(TroubleEviction, change.Time.Add(-h.traits.MemoryWindow), latest) {
		needs = append(needs, times(b.limitRatio(change), h.evictedAt(eviction)))
	}
	return needs
}
