package recommender

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The owner's size is the last one that a person chose. The caps count from it, so the way back to it has none. A raise whose author is
// unknown may have been a person's, so it lifts the owner's size too. The budget does the same for memory.

// ownersCPU returns the CPU of the owner's size.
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
	for _, change := range changes {
		if owners.RequestMillis == 0 { // Its first sizes had no CPU.
			owners = change.cpu()
		}
	}
	for step := range stepsOf(changes, size.CPU) {
		owners = nextOwnersCPU(owners, step)
	}
	f.cachedOwnersCPU = owners
	return owners
}

// nextOwnersCPU returns the owner's CPU after a step.
func nextOwnersCPU(owners CPU, s step) CPU {
	switch {
	case s.to.Request == 0:
		return owners
	case s.author() == AuthorPerson:
		return cpuFrom(s.to)
	case s.author() == AuthorUnknown && s.raises():
		return cpuFrom(s.to).atLeast(owners)
	default:
		return owners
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

// findAdoptions makes a person the author of a planned size that they have copied into the manifest. No pod changes for that, so it is
// not among the changes, and the end of the plan would take the service below its manifest.
func (f *facts) findAdoptions() {
	for r, at := range f.history.Pods.Adopted {
		var last step
		for step := range stepsOf(f.history.lastingChanges(), size.Resource(r)) {
			if step.change.Time.After(at) {
				break
			}
			last = step
		}
		if last.change != nil && last.author() == AuthorPlan {
			last.change.authors[r], f.history.Changes[last.index].authors[r] = AuthorPerson, AuthorPerson
			f.adopted[r] = last.to.Request
		}
	}
}

// raisedByOwner keeps what a person has added for 8 days. They may know of load that the usage does not show yet.
func raisedByOwner(f *facts) (floors []Floor) {
	h := f.history
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		raise := h.lastOwnersRaise(r)
		isAdopted := f.adopted[r] > 0 && !raise.time.After(h.Pods.Adopted[r])
		if isAdopted {
			raise = resize{time: h.Pods.Adopted[r], to: f.adopted[r]}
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
	for step := range stepsOf(h.lastingChanges(), r) {
		raisesRequest := step.from.Request > 0 && step.to.Request > step.from.Request
		if raisesRequest && step.author() == AuthorPerson {
			last = step.resize()
		}
	}
	return last
}
