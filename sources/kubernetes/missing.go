package kubernetes

import (
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// A kubelet may lack some series of cAdvisor, depending on its version, its runtime and its kernel. What the source cannot see must not be
// taken for low usage. So this file finds the missing series of each container, and warns in the source's status. It also puts labels that
// stop a scale-down on the container's service, which stands for that container in all replicas of the workload.
//
// From the same series it tells whether a container has pinned cores, which are cores that the kubelet's CPU manager reserves for it alone.
// The recommender has to know, because the CPU of such a container cannot be changed at short notice.

// A container counts as unmeasured if it has run this long, and is absent from this many scrapes in a row. A short absence is normal:
// cAdvisor takes a while to find a new container, and drops a dead container before the pod's status shows its end.
const (
	unmeasuredAfter   = time.Minute
	unmeasuredScrapes = 3
)

// neededSeries lists the series that the source needs, and what follows if one is missing. The label, if there is one, is put on the
// service to tell the recommender.
var neededSeries = []struct {
	series      series
	label, cost string
}{
	{workingSetSeries, labelname.MemoryDataMissing, "memory is not scaled down"},
	{oomEventsSeries, labelname.MemoryDataMissing, "OOM kills of child processes go unseen, so memory is not scaled down"},
	{cpuSeries, labelname.CPUDataMissing, "CPU usage is unknown, so CPU is not scaled down"},
	{periodsSeries, labelname.CPUDataMissing, "throttling goes unseen, so CPU under a limit is not scaled down"},
	{throttledSeries, labelname.CPUDataMissing, "throttling goes unseen, so CPU under a limit is not scaled down"},
	{activeFileSeries, labelname.SharedDataMissing, "shared memory cannot be told from the page cache, so that is kept for every service"},
	{usageSeries, "", "the page cache is unknown, so the memory of services with data is not scaled down"},
	{memoryWaitSeries, labelname.PressureDataMissing, "thrashing goes unseen; " + kube.PressureRemedy},
	{ioWaitSeries, labelname.PressureDataMissing, "thrashing goes unseen; " + kube.PressureRemedy},
	{rssSeries, "", "the working set stands in for it, so a rise towards the limit may go unseen"},
	{memoryLimitSeries, "", "a resize of a container that is down cannot be confirmed, so its OOM kills count at the earlier limit"},
}

// coverage is which series cAdvisor lacks for a container, and what follows from that.
type coverage struct {
	missing  series
	isPinned bool  // it may have cores of its own
	isKnown  bool  // false until the container has been measured, or counts as unmeasured
	absences uint8 // scrapes in a row without the container
}

// checkSeriesLocked records and returns the series that a scrape lacks for a running container. m is nil if the scrape has no series of
// that container at all.
func (s *source) checkSeriesLocked(r *replica, container int, m *measurement) series {
	c, state := &r.containers[container], &r.states[container].coverage
	missing, isPinned := workingSetSeries|cpuSeries, state.isPinned // These apply if the container is unmeasured.
	if m != nil {
		mayBePinned := r.isGuaranteed && c.HasWholeCores()
		isPinned = mayBePinned && s.cluster.kubelets[r.node].mayPin(m, c.CPULimit)
		missing, state.absences = ^m.has, 0
		if !m.canBeThrottled(c.CPULimit) { // Without a CPU quota, there is no throttling to miss.
			missing &^= periodsSeries | throttledSeries
		}
		if m.total() > 0 { // The total could be computed from other series.
			missing &^= usageSeries
		}
	} else {
		state.absences = min(state.absences+1, unmeasuredScrapes)
		if state.absences < unmeasuredScrapes || time.Since(c.running.started) < unmeasuredAfter {
			return state.missing
		}
	}
	if s.SkipUsage { // Another source writes the usage. Only the series that reveal a shortage of memory matter here.
		missing &= oomEventsSeries | rssSeries | memoryLimitSeries | activeFileSeries | memoryWaitSeries | ioWaitSeries
	}
	hasChanged := state.missing != missing || state.isPinned != isPinned
	if !state.isKnown || hasChanged {
		state.missing, state.isPinned, state.isKnown = missing, isPinned, true
		s.cluster.markChanged(r.controller.Ref)
	}
	return missing
}

// mayPin reports whether a kubelet may have given cores of its own to a Guaranteed container with whole cores. The kubelet may be nil.
func (k *kubelet) mayPin(m *measurement, cpuLimit int64) bool {
	if k == nil {
		return false
	}
	// From Kubernetes 1.33 on, the kubelet sets no CPU quota for pinned cores, which gives them away. With an older kubelet, nothing shows
	// them, so they have to be assumed.
	if k.isOld {
		return true
	}
	// A missing quota means something only if the kubelet sets quotas for other containers.
	return k.hasQuotas && !m.canBeThrottled(cpuLimit)
}

// measuredLabels returns the labels that follow from the series of a container's replicas: those that stop a scale-down because a series is
// missing, and the one for pinned cores. While no replica is measured, such as while the workload has no pods, the previous labels stay.
func measuredLabels(replicas []*replica, container string, previous map[string]string) map[string]string {
	var all coverage
	for _, r := range replicas {
		for i, state := range r.states {
			if r.containers[i].Name == container && state.coverage.isKnown {
				all.missing, all.isPinned, all.isKnown = all.missing|state.coverage.missing, all.isPinned || state.coverage.isPinned, true
			}
		}
	}
	labels := map[string]string{}
	staysPinned := !all.isKnown && previous[labelname.SlowCPUResize] == labelname.PinnedCores
	if all.isPinned || staysPinned {
		labels[labelname.SlowCPUResize] = labelname.PinnedCores
	}
	for _, needed := range neededSeries {
		switch {
		case needed.label == "" || labels[needed.label] != "": // The series has no label, or an earlier series has set it.
		case !all.isKnown:
			labels[needed.label] = previous[needed.label]
		case all.missing&needed.series != 0:
			labels[needed.label] = needed.series.String()
		}
	}
	return labels
}

// reportMissingSeriesLocked warns of each series that a kubelet lacks.
func (s *source) reportMissingSeriesLocked() {
	for _, needed := range neededSeries {
		count, example := 0, ""
		for _, k := range s.cluster.kubelets {
			if k.missing&needed.series != 0 && len(s.cluster.replicasOn[k.name]) > 0 {
				count++
				if example == "" || k.name < example {
					example = k.name
				}
			}
		}
		var warning error
		if count > 0 {
			warning = fmt.Errorf("%s is missing for containers on %d of %d nodes, such as %s: %s",
				needed.series, count, len(s.cluster.kubelets), example, needed.cost)
		}
		s.Monitor.SetWarning(needed.series.String(), warning)
	}
}
