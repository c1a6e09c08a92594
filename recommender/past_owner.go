package recommender

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file finds the owner's size, which is the last size that a person chose for a service, and protects what a person has added.
// Tidemark's raises are capped at a multiple of the owner's size, so a raise back to that size is never capped. A raise whose author is
// unknown may have been a person's, so it lifts the owner's size too. past_budget.go does the same for the memory limit.
//
// "Lasting" sizes and changes leave out CPU that was added only for a surge of load. History.Original is the last size that a person chose
// before the history begins.

// ownersCPU returns the CPU of the owner's size.
func (f *facts) ownersCPU() CPU {
	if f.cachedOwnersCPU != (CPU{}) {
		return f.cachedOwnersCPU
	}
	h := f.history
	changes, chosen := h.lastingChanges(), f.lastingCPU
	if len(changes) > 0 {
		chosen = changes[0].cpu()
	}
	// Unless a person is known to have set the oldest size, it may be the result of a scale-down from what the person chose.
	if len(changes) > 0 && changes[0].Origin != OriginOwner {
		chosen = chosen.atLeast(h.Original.cpu())
	}
	for _, change := range changes {
		if chosen.RequestMillis == 0 { // The service's first sizes had no CPU request, so start from the first that has one.
			chosen = change.cpu()
		}
	}
	for rc := range changesOf(changes, size.CPU) {
		chosen = nextOwnersCPU(chosen, rc)
	}
	f.cachedOwnersCPU = chosen
	return chosen
}

// nextOwnersCPU returns the owner's CPU after a change, given the owner's CPU before that change.
func nextOwnersCPU(before CPU, rc resourceChange) CPU {
	switch {
	case rc.to.Request == 0:
		return before
	case rc.author() == AuthorPerson:
		return cpuFrom(rc.to)
	case rc.author() == AuthorUnknown && rc.raises():
		return cpuFrom(rc.to).atLeast(before)
	default:
		return before
	}
}

// ownersMemoryRequest returns the memory request of the owner's size.
func (h *History) ownersMemoryRequest() int64 {
	request := cmp.Or(h.Original.Size.MemoryBytes, h.changeAt(time.Time{}).Size.MemoryBytes)
	for i := range h.Changes {
		if change := &h.Changes[i]; change.authors[size.Memory] == AuthorPerson {
			request = change.Size.MemoryBytes
		}
	}
	return request
}

// findAdoptions handles a person who has copied the size of an override into the manifest, and makes that person the author of the size. An
// override is a minimum, or a pin, which is a size set by hand for some time. Without this, the end of the override would take the service
// below its manifest.
//
// The pods have the size already, so the edit is not among the changes. Its time is in Pods.Adopted, by resource.
func (h *History) findAdoptions() {
	for r, at := range h.Pods.Adopted {
		var last resourceChange
		for rc := range changesOf(h.lastingChanges(), size.Resource(r)) {
			if rc.change.Time.After(at) {
				break
			}
			last = rc
		}
		if last.change != nil && last.author() == AuthorOverride {
			// The lasting changes may be a copy of the history's, so write the author into both.
			last.change.authors[r], h.Changes[last.index].authors[r] = AuthorPerson, AuthorPerson
			h.adoptedRequests[r] = last.to.Request
		}
	}
}

// raisedByOwner returns floors (least amounts) that forbid for 8 days a scale-down below a request that a person has raised. That person
// may know of load that the usage does not show yet. Only a resource that the policy sizes from its usage or from advice needs such a
// floor.
func raisedByOwner(f *facts) (floors []Floor) {
	h := f.history
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		raise := h.lastOwnersRaise(r)
		isAdopted := h.adoptedRequests[r] > 0 && !raise.time.After(h.Pods.Adopted[r])
		if isAdopted {
			raise = resize{time: h.Pods.Adopted[r], to: h.adoptedRequests[r]}
		}
		if end := raise.time.Add(Window); f.ruleSizes(r) && h.Now.Before(end) {
			message := fmt.Sprintf("somebody raised its %s from %s to %s on %s", r, Amount(r, raise.from), Amount(r, raise.to), Date(raise.time))
			if isAdopted {
				message = fmt.Sprintf("somebody wrote %s into its manifest on %s", Amount(r, raise.to), Date(raise.time))
			}
			floors = append(floors, Floor{Resource: r, Amount: min(raise.to, f.lastingSize().Get(r)), Cause: Reason{reason.OwnersSize, message}, End: end})
		}
	}
	return floors
}

// lastOwnersRaise returns the latest raise of a request that a person has made, or the zero value.
func (h *History) lastOwnersRaise(r size.Resource) (last resize) {
	for rc := range changesOf(h.lastingChanges(), r) {
		raisesRequest := rc.from.Request > 0 && rc.to.Request > rc.from.Request
		if raisesRequest && rc.author() == AuthorPerson {
			last = rc.resize()
		}
	}
	return last
}
