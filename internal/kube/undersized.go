package kube

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// A service is Tidemark's record of one container of a workload, across all its pods. It has one size, but its pods may differ from that,
// as during a rollout or after a resize that has not reached a cgroup. This file handles the OOM kills of such pods, and describes them in
// labels of the service.
//
// The agent is the component that resizes pods. If a resize has not reached the cgroup, the agent repairs that by adding a few pages of
// memory, which makes the kubelet resize again. WithoutNudges removes those pages from an amount.

// KilledContainer is a container of a live pod that has run out of memory.
type KilledContainer struct {
	Pod, Container string
	MemoryLimit    int64 // in force now, which may be more than at the kill; 0 if there is none

	AtOwnersLimit  bool  // its last kill was at MemoryLimit, and that limit is from its manifest, not from the agent
	ConfirmedLimit int64 // the limit of its last kill, if the cgroup has shown that a resize to that limit took effect; else 0
	HasStaleLimit  bool  // the pod's cgroup has a lower limit than its spec
}

// wasKilledAbove reports whether a container with these resources was killed at a limit from its manifest that is above the memory last
// reported for its service. That happens when a rollout to a larger size is OOM-killed too.
func (w *Workload) wasKilledAbove(c Container, service *tidemarkv1.Allocation) bool {
	capacity := cmp.Or(service.GetLimits().GetMemoryBytes(), service.GetSize().GetMemoryBytes())
	if !Exists(service) || c.MemoryLimit <= capacity {
		return false
	}
	return slices.ContainsFunc(w.Killed, func(killed KilledContainer) bool {
		return killed.Container == c.Name && killed.AtOwnersLimit && WithoutNudges(killed.MemoryLimit) == c.MemoryLimit
	})
}

// confirmedKillLabels returns the label with the highest limit at which a pod was killed while its cgroup really had that limit. It tells
// the agent that its raise has taken effect and was too small, so that the agent does not try to repair the resize.
func (w *Workload) confirmedKillLabels(container string) map[string]string {
	var highest int64
	for _, killed := range w.Killed {
		if killed.Container != container {
			continue
		}
		if killed.HasStaleLimit {
			return nil // The label is about the whole service, and would end the repair of this pod too.
		}
		highest = max(highest, killed.ConfirmedLimit)
	}
	if highest == 0 {
		return nil
	}
	return map[string]string{labelname.ConfirmedKill: strconv.FormatInt(highest, 10)}
}

// undersizedLabels returns a label that names a pod that was OOM-killed and still has less memory than its service. previous has the labels
// that were last reported. A service keeps its size while any pod has it, so the size alone does not show that a rollout or a rollback has
// started another pod too small.
//
// When the last such pod is raised or gone, the labels record the time. The server then knows that the kills up to it are over.
func (w *Workload) undersizedLabels(container string, service Resources, previous map[string]string) map[string]string {
	var undersized []string
	for _, killed := range w.Killed {
		limit := WithoutNudges(killed.MemoryLimit)
		isSmaller := limit > 0 && limit < cmp.Or(service.MemoryLimit, service.MemoryRequest)
		if killed.Container == container && isSmaller {
			undersized = append(undersized, killed.Pod)
		}
	}
	if len(undersized) > 0 {
		return map[string]string{labelname.UndersizedPod: slices.Min(undersized)}
	}
	named := previous[labelname.UndersizedPod]
	if named == "" {
		return map[string]string{labelname.UndersizedUntil: previous[labelname.UndersizedUntil]}
	}
	if w.RunsJobs() && !slices.ContainsFunc(w.Pods, func(p Pod) bool { return p.Name == named }) {
		return nil // The kill has ended a run, and nothing says that the next one gets more.
	}
	return map[string]string{labelname.UndersizedUntil: time.Now().UTC().Format(time.RFC3339)}
}
