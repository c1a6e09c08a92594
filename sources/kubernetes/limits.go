package kubernetes

import (
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	maxRevisions = 32
	// pageBytes is what the kernel rounds a limit down to.
	pageBytes = 4 << 10
)

// limitHistory tells which memory limit was in force for a container at some time.
//
// Neither the spec nor the status of a pod says that. The status lags the node, and if a container is down during a resize,
// some kubelets report the new limit but leave the pod's cgroup at the old one (kubernetes/kubernetes#138760). So a higher limit
// counts only once something confirms it.
type limitHistory struct {
	revisions []revision // oldest first
	checked   time.Time  // when the pod's cgroup was last read
}

// revision is the memory limits that a pod was given at once. They include nudges, which tell revisions apart in the cgroup.
type revision struct {
	since      time.Time // it was not in force before
	pending    time.Time // when a status last showed a running container without it
	containers []int64
	pod        int64
	confirmed  time.Time // when the source learned that it reached the pod's cgroup; zero if it has not
	wasRead    bool      // the cgroup itself has shown it
}

// record notes the limits of a version of the pod.
func (h *limitHistory) record(p *pod, now time.Time) {
	next := revision{since: now, pod: p.memoryLimit}
	for _, c := range p.containers {
		next.containers = append(next.containers, c.memoryLimit)
	}
	switch {
	case p.node == "" || len(h.revisions) == 0 && p.resized.IsZero(): // the cgroup is created with these
		next.since, next.confirmed = time.Time{}, now
		h.revisions = nil
	case len(h.revisions) == 0:
		next.since = p.resized.Add(time.Second)
	case slices.Equal(h.latest().containers, next.containers):
		return
	}
	h.revisions = append(h.revisions, next)
	for len(h.revisions) > maxRevisions {
		h.forgetOldest()
	}
}

// forgetOldest drops a revision. A confirmed one stays while the next is not, because its limit was still in force then.
func (h *limitHistory) forgetOldest() {
	oldest := 0
	if !h.revisions[0].confirmed.IsZero() && h.revisions[1].confirmed.IsZero() {
		oldest = 1
	}
	h.revisions = slices.Delete(h.revisions, oldest, oldest+1)
}

func (h *limitHistory) latest() *revision { return &h.revisions[len(h.revisions)-1] }

// confirmReported confirms the newest revision with the limits in a pod's status.
func (h *limitHistory) confirmReported(p *pod, now time.Time) {
	for i, r := range slices.Backward(h.revisions) {
		if slices.EqualFunc(r.containers, p.containers, func(limit int64, c container) bool { return limit == c.reported.MemoryLimit }) {
			h.revisions[i].confirmed = now
			if r.since.After(now) {
				h.revisions[i].since = now
			}
			return
		}
	}
}

// check takes the limit of the pod's cgroup, from a scrape that began at some time. It overrules what was concluded before that.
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
				return // Nudges start over, so an older revision may have the same limit and never have been in force.
			}
		case r.confirmed.Before(began):
			h.revisions[i].confirmed = time.Time{}
		}
	}
}

// checkUnexpected takes a limit of the pod's cgroup that no revision has.
func (h *limitHistory) checkUnexpected(limit int64, began time.Time) {
	switch first := h.revisions[0]; {
	case limit > h.latest().pod:
		h.latest().confirmed = began
	case limit < first.pod && first.confirmed.IsZero(): // a resize before the start of the source did not take
		earlier := revision{since: first.since, pod: limit, confirmed: began}
		for _, own := range first.containers {
			earlier.containers = append(earlier.containers, max(0, own-(first.pod-limit)))
		}
		h.revisions = slices.Insert(h.revisions, 0, earlier)
	}
}

// assume confirms the last resize during a run, if the kubelet had some time for it and the cgroup has not shown otherwise.
func (h *limitHistory) assume(during containerRun) {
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

// at returns the limit of a container at a time, or 0 if it had none or nobody knows. It is not certain while a higher limit
// from before that time is unconfirmed.
func (h *limitHistory) at(container int, t time.Time) (limit int64, certain bool) {
	var requested, confirmed int64
	for _, r := range h.revisions {
		if r.since.After(t) {
			break
		}
		requested = kube.WithoutNudges(r.containers[container])
		if !r.confirmed.IsZero() {
			confirmed = requested
		}
	}
	return min(requested, confirmed), requested <= confirmed
}

// hasReadResize reports whether the pod's cgroup has shown that a resize of a container to a limit took effect.
func (h *limitHistory) hasReadResize(container int, limit int64) bool {
	return slices.ContainsFunc(h.revisions, func(r revision) bool {
		isResize := !r.since.IsZero()
		return isResize && r.wasRead && kube.WithoutNudges(r.containers[container]) == limit
	})
}

// requestedAt returns the limit that the spec gave a container which started at a time, or 0 if it had none or nobody knows. The
// container's own cgroup has that limit, whatever became of the pod's.
func (h *limitHistory) requestedAt(container int, started time.Time) (limit int64) {
	for _, r := range h.revisions {
		if r.since.Before(started) {
			limit = kube.WithoutNudges(r.containers[container])
		}
	}
	return limit
}
