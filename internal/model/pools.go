package model

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A service is one container of a workload, and gets one size for all its pods. The pods of a DaemonSet may need different sizes in
// different node pools, so such a DaemonSet is split: beside its service "shop/logs" it has one such as "shop/logs@batch" for each pool.
//
// The service "shop/logs" is then called the whole. The whole still gets the usage and the signals (events such as OOM kills) of all pods,
// so its size is safe for any of them, and it has the history that a new pool lacks. Sums count only the pools, so that no pod counts
// twice.

// PoolService returns the service of a DaemonSet's main container in a pool. Those of its sidecars add ":container".
func PoolService(whole, pool string) string { return whole + "@" + pool }

// WholeService returns the whole for the service of a pool, such as "shop/logs" for "shop/logs@batch". It returns any other service
// unchanged.
func WholeService(service string, labels map[string]string) string {
	if IsPool(labels) {
		return WithoutPool(service)
	}
	return service
}

// WithoutPool is like WholeService for a name that is known or assumed to have a pool.
func WithoutPool(service string) string {
	workload, pool, _ := strings.CutLast(service, "@")
	if _, container, ok := strings.Cut(pool, ":"); ok {
		return workload + ":" + container
	}
	return workload
}

// IsPool reports whether a service's labels say that it stands for the pods of a DaemonSet in one pool.
func IsPool(labels map[string]string) bool { return labels[labelname.NodePool] != "" }

// IsSplit reports whether a service's labels say that it is the whole of a split DaemonSet.
func IsSplit(labels map[string]string) bool { return labels[labelname.NodePools] != "" }

// explainByPools keeps the changes in the size of a whole from being taken for a person's.
//
// The size of a whole is that of its largest pool, so it changes whenever Tidemark resizes that pool. A change normally gets its cause from
// the recommendation that asked for it, but here that was a recommendation of the pool. So the change of the whole gets the cause
// SizedElsewhere.
//
// Two kinds of change are left alone: those that have a cause already, and those with an Origin. An Origin says that the owner has set the
// size, or that new pods took it from their template.
func (h *History) explainByPools() {
	if !IsSplit(h.Labels) {
		return
	}
	h.Changes = slices.Clone(h.Changes)
	for i := 1; i < len(h.Changes); i++ {
		change, before := &h.Changes[i], &h.Changes[i-1]
		for r, cause := range []*string{size.CPU: &change.CPUCause, size.Memory: &change.MemoryCause} {
			from := follow.AmountOf(size.Resource(r), before.Size, before.Limits)
			to := follow.AmountOf(size.Resource(r), change.Size, change.Limits)
			if change.Origin == "" && to != from {
				*cause = cmp.Or(*cause, reason.SizedElsewhere)
			}
		}
	}
}

// Inherit completes the history of a pool with that of its whole. So a pool begins with a size that is safe for all pods, and an OOM kill
// from before the split still keeps its memory up. h is the pool's history, and must have at least one size in Changes.
//
// The lists of a history are inherited in two ways:
//   - Events, such as OOM kills and starts of replicas, come from all times in which the pool was absent (inheritWhile).
//   - Usage, releases, memory settings and sizes come only from before the pool's own first entry (inheritEarlier, and the loop at the
//     end).
//
// For example, a pool appears on Monday, and has no replicas on Wednesday. It inherits the usage up to Monday, and the OOM kills up to
// Monday and of Wednesday.
func (h *History) Inherit(whole *History) {
	whole.explainByPools()
	own := h.Changes
	first := own[0]
	// The pool did not exist before its first size, nor while it had no replicas.
	wasAbsent := func(t time.Time) bool {
		next, _ := slices.BinarySearchFunc(own, t, func(c recommender.Change, t time.Time) int { return c.Time.Compare(t) })
		return next == 0 || own[next-1].Size.Replicas == 0
	}
	h.Signals = inheritWhile(wasAbsent, h.Signals, whole.Signals, func(s recommender.Signal) time.Time { return s.Time })
	h.NearLimit = inheritWhile(wasAbsent, h.NearLimit, whole.NearLimit, func(s recommender.Signal) time.Time { return s.Time })
	h.Incidents = inheritWhile(wasAbsent, h.Incidents, whole.Incidents, func(t recommender.Incident) time.Time { return t.Time })
	h.Starts = inheritWhile(wasAbsent, h.Starts, whole.Starts, func(t time.Time) time.Time { return t })
	h.TargetLimits = inheritWhile(wasAbsent, h.TargetLimits, whole.TargetLimits, func(o recommender.TargetLimit) time.Time { return o.Time })
	h.TargetLimitsKnown = h.TargetLimitsKnown || whole.TargetLimitsKnown

	slotStart := func(s recommender.Slot) time.Time { return time.Unix(s.Start, 0) }
	h.Usage = inheritEarlier(h.Usage, whole.Usage, slotStart)
	h.OlderUsage = inheritEarlier(h.OlderUsage, whole.OlderUsage, slotStart)
	h.OlderStart = inheritEarlier(h.OlderStart, whole.OlderStart, slotStart)
	h.Releases = inheritEarlier(h.Releases, whole.Releases, func(r recommender.RunningReleases) time.Time { return r.Time })
	h.Settings = inheritEarlier(h.Settings, whole.Settings, func(s recommender.Setting) time.Time { return s.Time })

	// Rebuild the sizes: first those of the whole from before the pool existed, then the pool's own.
	h.Changes = nil
	for _, change := range whole.Changes {
		if change.Time.Before(first.Time) {
			// The pool's own usage may reach back further than its sizes. If the whole had 50 replicas and the pool has 5, the usage of 45
			// replicas would seem to be missing for that time. So the inherited sizes get at most the pool's replicas.
			change.Size.Replicas = min(change.Size.Replicas, max(first.Size.Replicas, 1))
			h.appendChange(change)
		}
	}
	if len(h.Changes) > 0 {
		// Original is the size that the owner had set before the first of the Changes, which now begin with those of the whole.
		h.Original = cmp.Or(h.Original, whole.Original)
	}
	h.appendChange(first)
	h.Changes = append(h.Changes, own[1:]...)
}

// appendChange leaves out a size that repeats the one before.
func (h *History) appendChange(next recommender.Change) {
	if last := len(h.Changes) - 1; last < 0 || h.Changes[last].Size != next.Size || h.Changes[last].Limits != next.Limits {
		h.Changes = append(h.Changes, next)
	}
}

// inheritEarlier returns a pool's items after those of its whole that come before them. Both lists are oldest first.
func inheritEarlier[T any](own, whole []T, timeOf func(T) time.Time) []T {
	earlier := 0
	for earlier < len(whole) && (len(own) == 0 || timeOf(whole[earlier]).Before(timeOf(own[0]))) {
		earlier++
	}
	return slices.Concat(whole[:earlier], own)
}

// inheritWhile returns a pool's items with those of its whole whose time meets a condition, oldest first.
func inheritWhile[T any](inherits func(time.Time) bool, own, whole []T, timeOf func(T) time.Time) []T {
	all := slices.Clone(own)
	for _, item := range whole {
		isOwn := func(other T) bool { return timeOf(other).Equal(timeOf(item)) }
		if inherits(timeOf(item)) && !slices.ContainsFunc(own, isOwn) {
			all = append(all, item)
		}
	}
	slices.SortStableFunc(all, func(a, b T) int { return timeOf(a).Compare(timeOf(b)) })
	return all
}
