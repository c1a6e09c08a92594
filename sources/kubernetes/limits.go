package kubernetes

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// After an OOM kill, Tidemark's server recommends more memory than the limit at which the container was killed. Suppose that a container is
// resized from 1Gi to 2Gi, and is killed a moment later. If the kill happened at 1Gi but is reported at 2Gi, the memory is raised again for
// nothing. This file keeps the recent limits of a pod, to tell which one was in force.
//
// The history has one revision for each resize. A revision counts only once it is confirmed, which means that it is known to have reached
// the pod's cgroup. In the example, record adds a revision with 2Gi. Until that is confirmed, inForceAt answers "1Gi, but not certain".
// Afterwards it answers "2Gi" for the times from revision.since on. A lower limit needs no confirmation to count.
//
// These methods confirm a revision:
//   - confirmReported, when the status of a running container has changed to the new limit.
//   - check, when a scrape of cAdvisor has read the limit of the pod's cgroup. This is direct evidence, so check can also take back a
//     confirmation.
//   - assumeApplied, when a kill has to be reported and there is no evidence either way.
//
// The type replica calls them. It also confirms a revision when the status shows that the kubelet is applying it, and moves revision.since
// later while the status still shows the old limit.

const (
	maxRevisions = 32
	// pageBytes is what the kernel rounds a limit down to.
	pageBytes = 4 << 10
)

// limitHistory tells which memory limit was in force for a container at some time.
//
// Neither the spec nor the status of a pod says that. The status lags the node. And if a container is down during a resize, some kubelets
// report the new limit but leave the pod's cgroup at the old one (kubernetes/kubernetes#138760).
type limitHistory struct {
	revisions []revision // oldest first
	checked   time.Time  // when the pod's cgroup was last read
}

// revision is the memory limits that a pod was given in one resize, or at its creation. They include nudges: single pages that the agent
// adds to a limit so that the kubelet applies it again. So two revisions that differ only by a nudge can be told apart in the cgroup.
type revision struct {
	since             time.Time // the earliest time at which it may have been in force; zero for the limits at creation
	lastSeenUnapplied time.Time // when a status last showed a running container that still had a lower limit
	containerLimits   []int64   // the limit of each container, in the pod's order
	pod               int64     // the limit that the pod's cgroup should have
	confirmed         time.Time // when the source learned that it reached the pod's cgroup; zero if it has not
	wasRead           bool      // a scrape of the cgroup has confirmed it, and not only the pod's status
}

// record adds a revision for a version of the pod, unless its limits are the same as before.
func (h *limitHistory) record(p *pod, now time.Time) {
	next := revision{since: now, pod: p.memoryLimit}
	for _, c := range p.containers {
		next.containerLimits = append(next.containerLimits, c.acceptedMemoryLimit)
	}
	switch {
	// The pod is not scheduled yet, or is seen for the first time and was never resized. Its cgroup is created with these limits.
	case p.node == "" || (len(h.revisions) == 0 && p.resized.IsZero()):
		next.since, next.confirmed = time.Time{}, now
		h.revisions = nil
	// The pod was resized before the source first saw it. The time of that resize is rounded down to whole seconds.
	case len(h.revisions) == 0:
		next.since = p.resized.Add(time.Second)
	case slices.Equal(h.latest().containerLimits, next.containerLimits):
		return
	}
	h.revisions = append(h.revisions, next)
	for len(h.revisions) > maxRevisions {
		h.forgetOldest()
	}
}

// forgetOldest drops the oldest revision. If that one is confirmed and the second is not, it drops the second instead, because the limit of
// the oldest was then still in force.
func (h *limitHistory) forgetOldest() {
	oldest := 0
	if !h.revisions[0].confirmed.IsZero() && h.revisions[1].confirmed.IsZero() {
		oldest = 1
	}
	h.revisions = slices.Delete(h.revisions, oldest, oldest+1)
}

func (h *limitHistory) latest() *revision { return &h.revisions[len(h.revisions)-1] }

// confirmReported confirms the newest revision whose limits are those in the pod's status.
func (h *limitHistory) confirmReported(p *pod, now time.Time) {
	for i, r := range slices.Backward(h.revisions) {
		if slices.EqualFunc(r.containerLimits, p.containers, func(limit int64, c container) bool { return limit == c.reported.MemoryLimit }) {
			h.revisions[i].confirmed = now
			// replica.postponeResize has moved since into the future, expecting the kubelet to need longer.
			if r.since.After(now) {
				h.revisions[i].since = now
			}
			return
		}
	}
}

// check compares the revisions with the limit that a scrape has read from the pod's cgroup. It confirms the newest revision with that
// limit, or all of them if the cgroup has no limit. Newer revisions lose a confirmation that is from before the scrape began, since the
// cgroup shows that it was wrong.
func (h *limitHistory) check(limit int64, began time.Time) {
	h.checked = began
	matches := func(r revision) bool { return limit == 0 || limit == r.pod-r.pod%pageBytes }
	if !slices.ContainsFunc(h.revisions, matches) {
		h.checkUnexpected(limit, began)
		return
	}
	for i, r := range slices.Backward(h.revisions) {
		switch {
		case matches(r):
			h.revisions[i].confirmed, h.revisions[i].wasRead = began, true
			if limit > 0 {
				// The count of nudges starts again from zero at times. So an older revision may have the same limit without ever having
				// been in force.
				return
			}
		case r.confirmed.Before(began):
			h.revisions[i].confirmed = time.Time{}
		}
	}
}

// checkUnexpected handles a limit of the pod's cgroup that matches no revision.
func (h *limitHistory) checkUnexpected(limit int64, began time.Time) {
	switch first := h.revisions[0]; {
	case limit > h.latest().pod: // The cgroup allows even more than the spec, so no raise is outstanding.
		h.latest().confirmed = began
	case limit < first.pod && first.confirmed.IsZero(): // A resize from before the source started has not reached the cgroup.
		// Add a revision for the limits before that resize. Nobody knows which container was raised, so each is taken to have had less by
		// the whole difference.
		earlier := revision{since: first.since, pod: limit, confirmed: began}
		for _, containerLimit := range first.containerLimits {
			earlier.containerLimits = append(earlier.containerLimits, max(0, containerLimit-(first.pod-limit)))
		}
		h.revisions = slices.Insert(h.revisions, 0, earlier)
	}
}

// assumeApplied confirms a resize without direct evidence. during is the run of a container that was killed, from its start to its end. The
// last revision from before that end is confirmed if all of this is true:
//   - The resize was made while the container was running.
//   - The kubelet had more than a second (fastResize) to apply it before the run ended.
//   - No scrape has read the cgroup after that second. Such a scrape would have confirmed the resize if it had been applied.
func (h *limitHistory) assumeApplied(during containerRun) {
	for i, r := range slices.Backward(h.revisions) {
		if r.since.After(during.finished) {
			continue
		}
		done := r.since.Add(fastResize)
		if r.confirmed.IsZero() && r.since.After(during.started) && done.Before(during.finished) && h.checked.Before(done) {
			h.revisions[i].confirmed = time.Now()
		}
		return
	}
}

// inForceAt returns the limit that was in force for a container, given by its index, at a time. It is 0 if the container had none or nobody
// knows. If a raise from before that time is still unconfirmed, the result is the limit before the raise, and certain is false.
func (h *limitHistory) inForceAt(container int, t time.Time) (limit int64, certain bool) {
	var requested, confirmed int64
	for _, r := range h.revisions {
		if r.since.After(t) {
			break
		}
		requested = kube.WithoutNudges(r.containerLimits[container])
		if !r.confirmed.IsZero() {
			confirmed = requested
		}
	}
	return min(requested, confirmed), requested <= confirmed
}

// hasScrapedResize reports whether the pod's cgroup has shown that a resize of a container to a limit took effect.
func (h *limitHistory) hasScrapedResize(container int, limit int64) bool {
	return slices.ContainsFunc(h.revisions, func(r revision) bool {
		isResize := !r.since.IsZero()
		return isResize && r.wasRead && kube.WithoutNudges(r.containerLimits[container]) == limit
	})
}

// inSpecAt returns the limit that the spec gave a container which started at a time, or 0 if it had none or nobody knows. The
// container's own cgroup has that limit, whatever became of the pod's.
func (h *limitHistory) inSpecAt(container int, started time.Time) (limit int64) {
	for _, r := range h.revisions {
		if r.since.Before(started) {
			limit = kube.WithoutNudges(r.containerLimits[container])
		}
	}
	return limit
}
