package kube

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/labelname"
)

// KilledContainer is a container of a live pod that has run out of memory.
type KilledContainer struct {
	Pod, Container string
	MemoryLimit    int64 // in force now, which may be more than at the kill; 0 if there is none
}

// undersizedLabels names a pod that was OOM-killed and still has less memory than its service. A service keeps its size while any pod
// has it, so the size alone does not show that a release or a rollback has started another pod too small.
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
