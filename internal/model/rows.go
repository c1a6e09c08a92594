package model

import (
	"cmp"
	"slices"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the types that the server reads from its tables and writes to them. An arrival is the time at which a row was stored, which
// may be later than the time that the row is about.

// History is what is known of a service.
type History struct {
	recommender.History
	Labels        map[string]string    // of its newest size
	SizeArrival   time.Time            // of its newest size, or of later usage that is discarded
	SignalArrival time.Time            // of its newest signal of any kind but a shortage of CPU; zero without any
	SurgeArrival  time.Time            // of its newest shortage of CPU, if that was within a day
	Workload      *tidemarkv1.Workload // nil if no source has reported it
	Conflict      string               // names the workloads if several map to this service
	// CausesUnknown says that the causes of changes cannot be stored or read. The service then gets no temporary CPU, because that would
	// later be mistaken for a raise by a person.
	CausesUnknown bool
	// InPlaceRefused is when the service's agent could not change its memory in place, if that still counts. It is not from the tables.
	InPlaceRefused time.Time
}

// LastArrival returns when the newest signal of any kind arrived.
func (h *History) LastArrival() time.Time {
	if h.SurgeArrival.After(h.SignalArrival) {
		return h.SurgeArrival
	}
	return h.SignalArrival
}

// AddFacts completes the input of the recommender with what the labels and the workload say.
func AddFacts(h *History) {
	h.Pods = PodsOf(h.Workload)
	h.Pods.SlowCPUResize = h.Pods.SlowCPUResize || h.CausesUnknown
	labelname.AddFacts(&h.History, h.Labels)
	h.Pods.BoundToNodes = KindName(h.Workload.GetKind()) == "DaemonSet"
	h.Pods.OnePerNode = h.Pods.BoundToNodes && !IsSplit(h.Labels)
	h.explainByPools()
}

// PodsOf returns what the kind of a workload tells about its pods. The workload may be nil.
func PodsOf(w *tidemarkv1.Workload) recommender.Pods {
	kind := KindName(w.GetKind())
	pods := recommender.Pods{Known: w != nil, Stateful: kind == "StatefulSet", SlowCPUResize: kind == "CronJob" || kind == "Job"}
	switch w.GetKind() {
	case "", "Deployment", "StatefulSet", "DaemonSet":
	default: // A running Job is never scaled down, and a custom resource gets its size through a rollout.
		pods.SlowMemoryResize = true
	}
	return pods
}

// Exists reports whether the service has replicas or is asleep.
func (h *History) Exists() bool { return h.Current.Replicas > 0 || h.Asleep }

// AddChange adds the next size. If it only says more about the last one, it completes that instead.
func (h *History) AddChange(next recommender.Change) {
	changesLimits := h.Limits.Known && next.Limits != h.Limits
	isOtherSize := next.Size != h.Current || changesLimits
	if len(h.Changes) == 0 || isOtherSize {
		h.Changes = append(h.Changes, next)
	} else {
		last := &h.Changes[len(h.Changes)-1]
		last.Limits, last.Origin = next.Limits, cmp.Or(last.Origin, next.Origin)
	}
	h.Current, h.Limits = next.Size, next.Limits
}

// AddReleases adds the value that the label labelname.Releases has from a time on. One that is missing or invalid says nothing.
func (h *History) AddReleases(since time.Time, label string) {
	releases, known := labelname.ParseReleases(label), len(h.Releases)
	if len(releases) > 0 && (known == 0 || !slices.Equal(releases, h.Releases[known-1].Releases)) {
		h.Releases = append(h.Releases, recommender.RunningReleases{Time: since, Releases: releases})
	}
}

// Arrival says when the newest signal of a service arrived. Its shortages of CPU have an Arrival of their own.
type Arrival struct {
	Service string
	Time    time.Time
	Surge   bool // the signal is a shortage of CPU
}

// Advice is what an outside recommender says about a service.
type Advice struct {
	Service string
	recommender.Advice
}

// Health says whether usage is up to date.
type Health struct {
	UsageTime time.Time // the newest row of usage; zero without any
	ViewError string    // why it was not refreshed the last time
}

// Change is a recommendation to store.
type Change struct {
	Recommendation *tidemarkv1.Recommendation
	Encoded        []byte // the same, encoded
	Deleted        bool
	OnlyReport     bool // the revision is stored already, and only its scaling report is new
	// EndsTargets says, by resource, that the previous revision may have asked for a change that was not made, or had temporary CPU. A
	// target is then stored even if this revision asks for no change, to mark the end of the earlier one. See TargetOf.
	EndsTargets [3]bool
}

// Record is the latest recommendation of a service, as it was stored.
type Record struct {
	Service  string
	Revision int64
	Deleted  bool
	Encoded  []byte // a tidemarkv1.Recommendation; valid until the function that gets it returns
}

// Past is an earlier recommendation, without temporary CPU. It held until the next one of the same service.
type Past struct {
	Time        time.Time
	Current     size.Size
	Recommended size.Size // without replicas the service is gone
}
