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
//
// A service is one container of a workload, and its size is its requests and replicas. A source reports sizes and usage, and an agent
// applies recommendations. A signal is an event such as an OOM kill. Temporary CPU is added for a surge of load, and taken back afterwards.

// History is what is known of a service.
type History struct {
	recommender.History
	Labels        map[string]string    // of its newest size
	SizeArrival   time.Time            // when its newest size was stored, or the time of later usage that is discarded
	SignalArrival time.Time            // when its newest signal other than a shortage of CPU was stored; zero without any
	SurgeArrival  time.Time            // when its newest shortage of CPU was stored, if that was within a day
	Workload      *tidemarkv1.Workload // nil if no source has reported it
	Conflict      string               // names the workloads if several map to this service
	// CausesUnknown says that the tables cannot record why each size was changed. The service then gets no temporary CPU, because that
	// would later be mistaken for a raise by a person.
	CausesUnknown bool
	// InPlaceRefused is when the service's agent could not change its memory in place. It is zero unless that was recently. The server sets
	// it after reading the tables.
	InPlaceRefused time.Time
}

// LastArrival returns when the newest signal of any kind arrived.
func (h *History) LastArrival() time.Time {
	if h.SurgeArrival.After(h.SignalArrival) {
		return h.SurgeArrival
	}
	return h.SignalArrival
}

// AddFacts fills in the fields of the history that follow from the service's labels and workload, such as how its pods can be resized. The
// recommender needs them, and the tables do not store them.
func AddFacts(h *History) {
	h.Pods = PodsOf(h.Workload)
	h.Pods.SlowCPUResize = h.Pods.SlowCPUResize || h.CausesUnknown // This rules out temporary CPU.
	labelname.AddFacts(&h.History, h.Labels)
	h.Pods.BoundToNodes = KindName(h.Workload.GetKind()) == "DaemonSet"
	// A DaemonSet is split if its pods are already sized separately for each node pool. Its own size then changes with that of its largest
	// pool, and explainByPools marks such changes, so that they are not taken for a person's.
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

// Exists reports whether the service has replicas, or is scaled to zero without being deleted.
func (h *History) Exists() bool { return h.Current.Replicas > 0 || h.Asleep }

// AddChange appends the next size to the history. If that repeats the last size, it only adds what was unknown about the last one: the
// limits, or who has set the size (Origin).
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

// AddReleases records which releases (versions of the pod template) have replicas from a time on. label is the value of the service's label
// labelname.Releases, which lists them. A label that is missing, invalid or unchanged adds nothing.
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
	ViewError string    // why the last refresh of the database's view of usage has failed
}

// Change is a new version (revision) of a recommendation to store, or its deletion.
type Change struct {
	Recommendation *tidemarkv1.Recommendation
	Encoded        []byte // the same, encoded
	Deleted        bool
	OnlyReport     bool // the revision is stored already, and only the agent's report on it is new
	// EndsTargets says, by size.Resource, that this revision has to be stored as a target even if it asks for no change.
	//
	// A target is a row with what a revision asks for, so that a later change of size can be traced to that revision. Normally only a
	// revision that asks for a change gets such a row. But the previous revision may have asked for a change that was never made, or have
	// had temporary CPU. The new row then records that the earlier target no longer applies.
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
	Recommended size.Size // has no replicas if the service is gone
}
