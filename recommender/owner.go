package recommender

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The owner's size is the last one that a person chose. The caps count from it, so the way back to it has none. The budget finds
// the owner's memory.

// ownersCPU returns the CPU of the owner's size. A scale-down changes it only if a person is known to have made it of their own
// accord.
func (f *facts) ownersCPU() CPU {
	if f.cachedOwnersCPU != (CPU{}) {
		return f.cachedOwnersCPU
	}
	h := f.history
	changes, owners := h.lastingChanges(), f.lastingCPU
	if len(changes) > 0 {
		owners = changes[0].cpu()
	}
	if len(changes) > 0 && changes[0].Origin != OriginOwner {
		owners = owners.atLeast(h.Original.cpu())
	}
	for i := 1; i < len(changes); i++ {
		change, before := &changes[i], changes[i-1].cpu()
		switch cpu := change.cpu(); {
		case cpu == before || cpu.RequestMillis == 0:
		case owners.RequestMillis == 0, change.Origin == OriginOwner && change.CPUCause == "":
			owners = cpu
		case change.CPUCause == "" && cpu.exceeds(before) && !h.hasCPUSignalBefore(change.Time):
			owners = cpu.atLeast(owners)
		}
	}
	f.cachedOwnersCPU = owners
	return owners
}

// hasCPUSignalBefore reports whether a raise at a time may have answered a signal, although its cause is not stored.
func (h *History) hasCPUSignalBefore(raise time.Time) bool {
	return slices.ContainsFunc(h.Trouble, func(t Trouble) bool {
		return t.Kind.IsCPU() && t.Time.Before(raise.Add(resizeTime)) && raise.Sub(t.Time) < CPUSignalInterval
	})
}

// raisedByOwner keeps what a person has added for 8 days. They may know of load that the usage does not show yet.
func raisedByOwner(f *facts) (floors []Floor) {
	h := f.history
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		raise := h.lastOwnersRaise(r)
		if end := raise.time.Add(Window); f.ruleSizes(r) && h.Now.Before(end) {
			message := fmt.Sprintf("somebody raised its %s from %s to %s on %s", r, Amount(r, raise.from), Amount(r, raise.to), Date(raise.time))
			floors = append(floors, Floor{Resource: r, Amount: min(raise.to, f.lastingSize().Get(r)), Cause: Reason{reason.OwnersSize, message}, End: end})
		}
	}
	return floors
}

// lastOwnersRaise returns the latest raise of a request that a person has made, or the zero value. Not every source knows who made
// a change. But once causes are stored for a service, a raise without one is not ours.
func (h *History) lastOwnersRaise(r size.Resource) (last resize) {
	changes, areCausesStored := h.lastingChanges(), false
	for i := 1; i < len(changes); i++ {
		before, change := &changes[i-1], &changes[i]
		cause, wouldHaveCause := change.CPUCause, areCausesStored
		if r == size.Memory {
			cause, wouldHaveCause = change.MemoryCause, areCausesStored && change.capacity(r) > before.capacity(r)
		}
		from, to := before.Size.Get(r), change.Size.Get(r)
		if from > 0 && to > from && cause == "" && (change.Origin == OriginOwner || change.Origin == "" && wouldHaveCause && !h.isPlanned(r, change.Time)) {
			last = resize{change.Time, from, to}
		}
		areCausesStored = areCausesStored || change.CPUCause != "" || change.MemoryCause != ""
	}
	return last
}
