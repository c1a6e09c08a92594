package recommender

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The memory budget (past_budget.go) caps raises of memory, so that a leak cannot grow for ever. It replays all past changes, and has to
// know why each was made: a raise after an OOM kill counts against the cap, while a size that a person sets starts the count anew. This
// file finds that cause. All amounts are capacities: the memory limit, or else the request.
//
// causeOf takes the cause from the change's author and from the reason code that is stored with it. Where those do not tell, guessCause
// compares the size of the raise with the evidence of that time. For example, a raise from 1Gi to 1.25Gi after a kill at 1Gi was for that
// kill. A raise to 6Gi is more than the kill explains. Unless other evidence explains it, it is taken for a raise without a cap.
//
// The fields of the budget b describe the moment just before the change:
//
//   - b.capacity is what the service had, and b.killFloor is the least that its OOM kills demanded.
//   - b.nearLimitAt and b.thrashedAt are the limits at which its usage last came near the limit, and at which it last thrashed.
//   - b.scaleDown.from is the highest capacity from which it was scaled down in the last 8 days.
//   - b.base is the capacity before the present series of raises, or 0. The series may reach eight times that (b.seriesCap).

// changeCause says what a change of the memory capacity means for the caps. It follows from the change's author, and for Tidemark's own
// changes from the reason code that is stored with them.
type changeCause int

const (
	byPerson     changeCause = iota // a change whose author is a person
	byOverride                      // a raise for a pin (a size set by hand) or for a minimum
	byUncapped                      // no capped cause explains it; it may be for the policy's minimum or an outside recommender
	byScaleDown                     // a scale-down that Tidemark has made, or may have made
	byRevert                        // a raise that undoes a scale-down
	byKill                          // a raise for an OOM kill, or for requests that were rejected for lack of memory
	byUsage                         // a raise for high usage
	byOtherFloor                    // a raise for other evidence, such as thrashing, a configured heap size or an eviction
)

// causeOf returns the cause of the next change in the replay. A stored reason code that is not listed here counts against the caps, so that
// a new kind of raise cannot escape them.
func (b *memoryBudget) causeOf(change *Change) changeCause {
	switch to, author := change.capacity(size.Memory), change.authors[size.Memory]; {
	case author == AuthorPerson:
		return byPerson
	case author == AuthorOverride && to > b.capacity:
		return byOverride
	case author == AuthorUnknown && to < min(b.capacity, b.killFloor): // Tidemark would not have gone below what a kill demands.
		return byUncapped
	case to < b.capacity:
		return byScaleDown
	case !b.isWithin(change, b.grownFrom(cmp.Or(b.base, b.capacity))):
		// The raise went beyond the cap of eight times (grownFrom). So something without a cap asked for more than the stored cause did.
		return b.guessCause(change)
	}
	switch change.MemoryCause {
	case "", reason.PolicySize: // The code is missing, or says only that the policy's minimum or sizes asked for the change.
		return b.guessCause(change)
	case reason.KilledForMemory, reason.RefusedForMemory:
		return byKill
	case reason.ScaleDownReverted, reason.MemoryFollows: // Both restore the size from before a scale-down.
		return byRevert
	case reason.NeedsMoreMemory, reason.MemoryUsed, reason.LimitAbovePeak:
		hasNoCap := b.advised || change.Limits.MemoryBytes == 0
		if hasNoCap || b.isWithin(change, b.scaleDown.from) {
			// A raise for usage has no cap if an outside recommender advises it, if there is no limit, or if it only undoes a scale-down.
			return b.guessCause(change)
		}
		return byUsage
	}
	if b.capacity < b.killFloor { // A kill was still waiting for its raise, so this raise has answered that too.
		return byKill
	}
	return byOtherFloor
}

// guessCause returns the cause of a raise whose stored reason code is missing, or does not tell whether a cap applies. It says nothing
// about the author, which past_author.go has decided.
//
// Each kind of evidence leads to raises of only a certain size. The first of these cases that fits decides:
//
//  1. The service has thrashed at its capacity, no kill demands more, and the raise is by at most half (thrashingBumpRatio).
//  2. The raise goes beyond the cap of the series, so it came from something without a cap.
//  3. The service is in a crash loop. Or a kill demands more, and the raise goes to at most twice that demand.
//  4. The raise matches a configured amount of memory, the usage at an eviction, or a refusal that no longer counts.
//  5. Usage was above 60 % (busyMemory), or is no longer known, and the raise is by at most half (mostHeadroom).
//  6. The raise goes no higher than the capacity before a recent scale-down.
//  7. Usage has filled the limit, and the raise goes to at most 1.5 times that usage.
//
// A raise that fits none of them must have come from something without a cap.
func (b *memoryBudget) guessCause(change *Change) changeCause {
	from, peak := b.capacity, b.history.memoryPeakUntil(change.Time)
	// isUpTo reports whether the raise went no higher than a need for the given amount would have taken it.
	isUpTo := func(need int64) bool { return b.isWithin(change, b.roundUp(change, need)) }
	// matchesNeed reports whether a need between least and most would have led to this raise.
	matchesNeed := func(least, most int64) bool {
		// The raise is too small for the need if even the policy's next larger size would not exceed that need.
		reaches := b.roundUp(change, change.capacity(size.Memory)+1) > min(least, b.cap())
		if most <= 0 || !reaches {
			return false
		}
		return isUpTo(most) && b.isWithin(change, b.cap())
	}
	isForgotten := b.history.Now.Sub(change.Time) > week // The usage of that time is no longer known.
	wasBusy := peak > times(busyMemory, from) || nearly(b.nearLimitAt, from)
	mayHaveBeenBusy := wasBusy || isForgotten
	isForUsage := mayHaveBeenBusy && isUpTo(times(mostHeadroom, from))
	// In a crash loop, kills and sizes may be reported out of order, so the kill that caused a raise may come later in the replay.
	isInCrashLoop := change.Time.Before(b.loopUntil) && !isForUsage
	answersKill := from < b.killFloor && isUpTo(2*b.killFloor)
	hasOnlyThrashed := from >= b.killFloor && nearly(b.thrashedAt, from)
	// If the limit keeps its ratio to the request, a request that covers the peak brings a limit that is higher by that ratio.
	used := times(b.limitRatio(change), peak)
	hasFilledLimit := change.Limits.MemoryBytes > 0 && used > times(fullMemory, from)
	switch {
	case hasOnlyThrashed && isUpTo(times(thrashingBumpRatio, from)):
		return byOtherFloor
	case !b.isWithin(change, b.seriesCap()):
		return byUncapped
	case isInCrashLoop, answersKill:
		return byKill
	case slices.ContainsFunc(b.reportedNeeds(change), func(need int64) bool { return matchesNeed(need, need) }):
		return byOtherFloor
	case isForUsage:
		return byUsage
	case b.isWithin(change, b.scaleDown.from):
		return byRevert
	case hasFilledLimit && matchesNeed(from, times(mostHeadroom, used)):
		return byUsage
	default:
		return byUncapped
	}
}

// limitRatio returns the memory limit of a change divided by its request, if the policy keeps that ratio. Otherwise it returns 1.
func (b *memoryBudget) limitRatio(change *Change) float64 {
	if b.policy.Limits != LimitsRatio || change.Size.MemoryBytes == 0 {
		return 1
	}
	return float64(change.capacity(size.Memory)) / float64(change.Size.MemoryBytes)
}

// roundUp returns the capacity that a need leads to. If the limit keeps its ratio, it is the request that is rounded.
func (b *memoryBudget) roundUp(change *Change, need int64) int64 {
	ratio := b.limitRatio(change)
	return times(ratio, b.policy.roundUp(size.Memory, times(1/ratio, need)))
}

// isWithin reports whether a change goes no higher than most. A limit that is only one step above its request was put there to keep the
// pod's QoS class, so the request is compared instead.
func (b *memoryBudget) isWithin(change *Change, most int64) bool {
	capacity, request := change.capacity(size.Memory), change.Size.MemoryBytes
	if gap := capacity - request; gap > 0 && gap <= b.policy.limitGap(size.Memory) {
		return request <= most
	}
	return capacity <= most
}

// memoryPeakUntil returns the highest memory usage that a decision at the given time may have seen. A sample that is not believed now counts
// in two cases. Its slot (ten minutes of usage) had not ended at that time, and may still have had any lower value. Or there were several
// such samples, which were believed while they made up a large share of all.
func (h *History) memoryPeakUntil(end time.Time) int64 {
	peak := memoryPeak(h.asOf(end.Add(time.Second)).Usage)
	ignored := slices.DeleteFunc(slices.Clone(h.ignoredMemory), func(s Slot) bool { return s.Start > end.Unix() })
	if len(ignored) == 1 && ignored[0].Start < end.Add(-resizeTime).Truncate(SlotLength).Unix() {
		return peak
	}
	return max(peak, memoryPeak(ignored))
}

// reportedNeeds returns the capacities that three kinds of evidence may have asked for at the time of a change: evictions for memory,
// settings, which say how much memory the program in the container is configured to use, such as for its heap, and refusals of which only
// a later setting has shown that more memory does not help.
func (b *memoryBudget) reportedNeeds(change *Change) (needs []int64) {
	h, latest := b.history, change.Time.Add(resizeTime)
	for i := range h.Settings {
		s := &h.Settings[i]
		wasInForce := s.Time.Before(latest) && change.Time.Sub(s.LastSeen) < SettingLifetime
		if wasInForce && s.Bytes > max(b.capacity, s.LimitBytes) {
			needs = append(needs, max(s.Bytes, s.FloorBytes))
		}
	}
	for _, eviction := range h.incidentsOf(IncidentEviction, change.Time.Add(-h.traits.MemoryWindow), latest) {
		needs = append(needs, times(b.limitRatio(change), h.usageAtEviction(eviction)))
	}
	for _, refusal := range b.uselessRefusals {
		if need := times(clearance, refusal.MemoryBytes); refusal.Time.Before(latest) && need > b.capacity {
			needs = append(needs, need)
		}
	}
	return needs
}
