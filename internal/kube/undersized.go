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
// The agent is the component that resizes pods. If a resize has not reached the cgroup, the agent repairs that with a "nudge": it adds a
// few pages of memory, which makes the kubelet resize again. WithoutNudges removes those pages from a limit, so that the limit can be
// compared with a size.
//
// The caller merges the maps of labels that the functions return, and drops empty values. So an empty value and a nil map both mean no
// label.

// KilledContainer is a container of a live pod that has run out of memory.
type KilledContainer struct {
	Pod, Container string
	MemoryLimit    int64 // in force now, which may be more than at the kill; 0 if there is none

	// AtOwnersLimit says that its last kill was at MemoryLimit, and that the workload's owner has set this limit, and not the agent.
	AtOwnersLimit  bool
	ConfirmedLimit int64 // the limit of its last kill, if the cgroup has shown that a resize to that limit took effect; else 0
	HasStaleLimit  bool  // the pod's cgroup has a lower limit than its spec
}

// wasKilledAbove reports whether a container with these resources was killed at a limit from its manifest that is above the memory last
// reported for its service. That happens when a rollout to a larger size is OOM-killed too. The caller then reports the larger size for the
// service at once, although other pods still have the old one. reported is what was last reported.
func (w *Workload) wasKilledAbove(c Container, reported *tidemarkv1.Allocation) bool {
	capacity := cmp.Or(reported.GetLimits().GetMemoryBytes(), reported.GetSize().GetMemoryBytes())
	if !Exists(reported) || c.MemoryLimit <= capacity {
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
			// The raise has not reached this pod's cgroup, so the agent still has to repair it. The label applies to all pods of the
			// service, so setting it for another pod would keep the agent from that.
			return nil
		}
		highest = max(highest, killed.ConfirmedLimit)
	}
	if highest == 0 {
		return nil
	}
	return map[string]string{labelname.ConfirmedKill: strconv.FormatInt(highest, 10)}
}

// undersizedLabels returns a label that names a pod that was OOM-killed and still has less memory than its service. previous has the labels
// that were last reported. The size of a service does not show such a pod: it is reported as 4Gi for as long as any pod has 4Gi, even if a
// rollout or a rollback has started another pod with 1Gi.
//
// When the last such pod is raised or gone, the label UndersizedUntil records the time, and later calls keep it. The server then knows that
// the earlier kills at a smaller limit no longer point to a pod that needs a raise.
func (w *Workload) undersizedLabels(container string, serviceSize Resources, previous map[string]string) map[string]string {
	var undersized []string
	for _, killed := range w.Killed {
		limit := WithoutNudges(killed.MemoryLimit)
		isSmaller := limit > 0 && limit < cmp.Or(serviceSize.MemoryLimit, serviceSize.MemoryRequest)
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
