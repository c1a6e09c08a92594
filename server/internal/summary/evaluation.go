package summary

import (
	"cmp"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// An evaluation computes the recommended size of a service, which is one container of a workload, from its history. This file summarizes
// the usage in that history. The usage comes in slots of ten minutes, each with the CPU and memory of a replica, and the number of replicas
// that have reported them.

const slotsPerDay = int64(24 * time.Hour / recommender.SlotLength)

// Evaluation holds what the latest evaluation of a service saw, such as its mean and peak usage. An evaluation that changes nothing stores
// no new recommendation, so these values can be newer than the recommendation. They are kept only in memory, and are zero until this server
// has evaluated the service.
type Evaluation struct {
	evaluateTime, dataTime int64 // of the evaluation and of its newest data, as Unix time in nanoseconds
	// replicaGrowth is the share of replicas that an autoscaler would add at the recommended size.
	meanReplicas, replicaGrowth float64
	followedMemory              int64 // the latest usage in bytes if the memory request tracks recent usage, or else 0
	Usage
}

// Usage summarizes the history of a service.
type Usage struct {
	HasUsage        bool // there is usage of CPU or memory
	IsSizable       bool // there is a day of usage, so that the service could be scaled down
	IsAboveRequest  bool // a replica has used more memory than it requests
	PeakCPUMillis   int32
	PeakMemoryBytes int64
	Mean            savings.Amount // of all replicas together
	LastHour        savings.Amount // the same for the last hour
	Saved           savings.Amount // by today's replicas, compared with the oldest size in the history
	StillReserved   savings.Amount // for init containers, and so no part of Saved
	Kept            []savings.Kept // why unused resources cannot be freed, such as for a past OOM kill
	HasOutgrown     bool           // it has more memory now than when it last ran out
	OutOfMemory     int64          // Unix milliseconds of the latest OOM kill, or refusal of work for lack of memory; or 0
	Rescued         int64          // Unix milliseconds of the latest scale-up that counts for the alarm on mass scale-ups; or 0
	// RolledBack says when releases ran that have been rolled back. The fields above leave out what only those have used or suffered.
	RolledBack []recommender.RolledBackPeriod
}

// Evaluated returns a copy of the summary with the results of an evaluation. If the evaluation has failed, usage is nil, and the earlier
// usage is kept.
func (s *Summary) Evaluated(r *tidemarkv1.Recommendation, usage *Usage) *Summary {
	next := *s
	next.evaluateTime, next.dataTime = r.GetEvaluateTime().AsTime().UnixNano(), r.GetDataTime().AsTime().UnixNano()
	if usage != nil {
		next.Usage, next.meanReplicas, next.replicaGrowth = *usage, r.GetMeanReplicas(), r.GetReplicaGrowth()
		next.followedMemory = r.GetFollowedUsage().GetLatest().GetMemoryBytes()
		next.Rescued = max(usage.Rescued, s.Rescued)
	}
	return &next
}

// IsOutgrownBy reports whether a sample of memory calls for a new evaluation. That is so if the memory request follows the usage, and the
// sample is above both that request and the usage that the latest evaluation saw.
func (s *Summary) IsOutgrownBy(memoryBytes int64) bool {
	return s.followedMemory > 0 && memoryBytes > max(s.Current.MemoryBytes, s.followedMemory)
}

// EvaluateTime returns when this server last evaluated the service, or 1970.
func (e *Evaluation) EvaluateTime() time.Time { return time.Unix(0, e.evaluateTime) }

// IsEvaluated reports whether this server has evaluated the service.
func (e *Evaluation) IsEvaluated() bool { return e.evaluateTime != 0 }

// UsageOf summarizes a history. The peaks are those of one replica, and the means are those of all replicas together. Slots in which the
// service was scaled to zero count as zero usage, and so lower the means. Impossible values are skipped, because they would spoil the sums
// over all services.
func UsageOf(h *recommender.History, labels map[string]string, replicaGrowth float64) *Usage {
	h, rolledBack := h.Believed()
	var sum savings.Amount
	var cpuSlots, memorySlots, peakCPU, peakMemory int64
	isPool := model.IsPool(labels)
	for i := range h.Usage {
		slot, share := &h.Usage[i], 1.0
		// A DaemonSet may have a service for each node pool. Its oldest slots are copied from the whole DaemonSet, and so count the
		// replicas of all pools. Count only this pool's share.
		if replicas := int64(max(slot.CPUReplicas, slot.MemoryReplicas)); isPool && replicas > h.Current.Replicas {
			share = float64(h.Current.Replicas) / float64(replicas)
		}
		if total := max(slot.CPUTotalMillis, slot.CPUMillis); slot.CPUReplicas > 0 && total <= size.MaxCPUMillis {
			cpuSlots++
			sum.CPUMillis += share * float64(total)
			peakCPU = max(peakCPU, slot.CPUMillis)
		}
		if slot.MemoryReplicas > 0 && slot.MemoryBytes >= 0 && slot.MemoryBytes <= size.MaxMemoryBytes {
			memorySlots++
			sum.MemoryBytes += share * float64(slot.MemoryBytes) * float64(slot.MemoryReplicas)
			peakMemory = max(peakMemory, slot.MemoryBytes)
		}
	}
	asleep := sleepingSlots(h)
	usage := &Usage{
		HasUsage: cpuSlots+memorySlots > 0, IsSizable: max(cpuSlots, memorySlots)+asleep >= slotsPerDay,
		PeakCPUMillis: int32(peakCPU), PeakMemoryBytes: peakMemory, RolledBack: rolledBack,
		Mean: savings.Amount{CPUMillis: sum.CPUMillis / float64(max(cpuSlots+asleep, 1)), MemoryBytes: sum.MemoryBytes / float64(max(memorySlots+asleep, 1))},
	}
	usage.LastHour, usage.IsAboveRequest = lastHour(h), isAboveRequest(h, peakMemory)
	usage.Saved, usage.StillReserved = freedSinceFirst(h, labels, replicaGrowth)
	// This service stands for a whole DaemonSet that also has a service for each node pool. Its pods are counted there.
	if model.IsSplit(labels) {
		usage.Mean, usage.Saved, usage.StillReserved = savings.Amount{}, savings.Amount{}, savings.Amount{}
	}
	// The signals are the times at which the service ran out of memory, oldest first.
	if len(h.Signals) > 0 {
		latest := h.Signals[len(h.Signals)-1]
		usage.OutOfMemory, usage.HasOutgrown = latest.Time.UnixMilli(), cmp.Or(h.Limits.MemoryBytes, h.Current.MemoryBytes) > latest.MemoryBytes
	}
	return usage
}

// isAboveRequest reports whether a replica has used more memory than it requests, so that a node might evict it. peak is the highest usage
// in the history. The request of a stateless service may be meant to cover only the last day, so there only the peak of that day counts.
func isAboveRequest(h *recommender.History, peak int64) bool {
	if request := h.Current.MemoryBytes; request == 0 || peak <= request {
		return false
	}
	// The service has data, runs a known database or runtime, or has a memory setting such as a heap size. Its request has to cover the
	// peak of the whole history.
	if h.Pods.Stateful || h.Pods.Engine != "" || len(h.Settings) > 0 {
		return true
	}
	if h.Pods.SlowMemoryResize {
		return true // The same goes for pods whose memory cannot be resized in place, such as those of a job.
	}
	return h.MemoryPeak(h.Now.Add(-24*time.Hour)) > h.Current.MemoryBytes
}

// lastHour returns the mean usage of all replicas in the slots of the last hour.
func lastHour(h *recommender.History) (mean savings.Amount) {
	slots := h.Since(h.Now.Add(-time.Hour))
	for i := range slots {
		slot := &slots[i]
		if total := max(slot.CPUTotalMillis, slot.CPUMillis); total <= size.MaxCPUMillis && slot.MemoryBytes >= 0 && slot.MemoryBytes <= size.MaxMemoryBytes {
			mean.CPUMillis += float64(total) / float64(len(slots))
			mean.MemoryBytes += float64(slot.MemoryBytes) * float64(slot.MemoryReplicas) / float64(len(slots))
		}
	}
	return mean
}

// freedSinceFirst returns what scale-downs have saved: how much less the replicas reserve now than with the oldest size in the history.
//
// A pod reserves at least the requests of its init containers, so a part of a scale-down may free nothing. That part is stillReserved. For
// example, a request went from 4 GiB to 1 GiB, and an init container requests 2 GiB. For each replica, 2 GiB are then freed, and 1 GiB is
// still reserved.
//
// A request that was unknown or missing in the oldest size is left out. replicaGrowth is the share of replicas that an autoscaler has added
// because of the smaller size.
func freedSinceFirst(h *recommender.History, labels map[string]string, replicaGrowth float64) (freed, stillReserved savings.Amount) {
	if len(h.Changes) == 0 {
		return freed, stillReserved
	}
	// first becomes the oldest requests, and reserved what a pod reserves now. h.Changes has the sizes, oldest first.
	first, reserved := h.Current, h.Current
	for i, label := range [...]string{size.CPU: labelname.StillReservedCPU, size.Memory: labelname.StillReservedMemory} {
		r := size.Resource(i)
		first.Set(r, cmp.Or(h.Changes[0].Size.Get(r), h.Current.Get(r)))
		forInit := max(labelname.Amount(labels[label]), h.Pods.Reserved[r].Amount)
		reserved.Set(r, max(h.Current.Get(r), min(forInit, first.Get(r))))
	}
	replicas := h.MeanReplicas()
	totals := savings.NewTotals(first, reserved, replicas)
	// With the oldest size, there would be fewer replicas.
	totals.Current.CPUMillis /= 1 + replicaGrowth
	totals.Current.MemoryBytes /= 1 + replicaGrowth
	return totals.Saved(), savings.NewTotals(reserved, h.Current, replicas).Saved()
}

// sleepingSlots returns in how many whole slots a service was scaled to zero, from its first usage on.
func sleepingSlots(h *recommender.History) (slots int64) {
	const length = int64(recommender.SlotLength / time.Second)
	for i, change := range h.Changes {
		if change.Size.Replicas > 0 || len(h.Usage) == 0 {
			continue
		}
		end := h.Now
		if i+1 < len(h.Changes) {
			end = h.Changes[i+1].Time
		}
		begin := max(change.Time.Unix(), h.Usage[0].Start)
		slots += max(0, end.Unix()/length-(begin+length-1)/length) // Round the end down and the beginning up.
	}
	return slots
}
