package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A size has to come from the usage of all the pods that will get it, and of no others. This file finds two kinds of workloads for which
// that fails: one whose template a tool for canary releases copies to another workload, and a custom resource whose pods have different
// roles.

// copySuffix ends the name of the workload to which a tool for canary releases copies a template.
const copySuffix = "-primary"

// Copy returns the workload to which such a tool would copy this one's template. If the copy exists and has a controller, the copy serves
// the traffic, and this workload runs only to try out a release.
func (r Ref) Copy() Ref {
	r.Name += copySuffix
	return r
}

// Original is the reverse of Copy. It returns false if the name is not that of a copy.
func (r Ref) Original() (original Ref, ok bool) {
	r.Name, ok = strings.CutSuffix(r.Name, copySuffix)
	return r, ok && (r.Kind == "Deployment" || r.Kind == "DaemonSet")
}

// rolloutTime is how long after the creation of a pod a difference in size is put down to a rollout.
const rolloutTime = time.Hour

// differingPods describes two pods of a custom resource that permanently differ in memory, such as a data server and an arbiter, or returns
// "".
//
// It compares the pods with the least and the most memory. They have different roles if their names differ before the last dash, as
// "db-arbiter-0" and "db-data-1" do. previous is what was last reported for the container, or nil.
//
// Pods also differ for a while during a rollout, or while Tidemark's agent resizes them one by one. So a difference counts only in these
// cases:
//   - At the first report: the roles differ, or no pod is new enough for a rollout to explain the difference.
//   - At later reports: the difference was reported before, or the roles differ and the agent has resized neither pod.
func (w *Workload) differingPods(container string, previous *tidemarkv1.Allocation) string {
	memory := func(p Pod) int64 {
		if i := slices.IndexFunc(p.Containers, func(c Container) bool { return c.Name == container }); i >= 0 {
			return WithoutNudges(p.Containers[i].MemoryRequest)
		}
		return 0
	}
	role := func(p Pod) string { return p.Name[:max(0, strings.LastIndexByte(p.Name, '-'))] }
	isNew := func(p Pod) bool { return time.Since(p.Created) < rolloutTime }
	pods := slices.DeleteFunc(slices.Clone(w.Pods), func(p Pod) bool { return !p.HasCustomOwner || memory(p) == 0 })
	slices.SortFunc(pods, func(a, b Pod) int { return cmp.Or(cmp.Compare(memory(a), memory(b)), cmp.Compare(a.Name, b.Name)) })
	if len(pods) == 0 || memory(pods[0]) == memory(pods[len(pods)-1]) {
		return ""
	}
	least, most := pods[0], pods[len(pods)-1]
	differs := role(least) != role(most) || !slices.ContainsFunc(pods, isNew)
	if Exists(previous) {
		wasReported := previous.GetLabels()[labelname.PodsDiffer] != ""
		isResized := least.ResizedByAgent || most.ResizedByAgent
		differs = wasReported || (role(least) != role(most) && !isResized)
	}
	if !differs {
		return ""
	}
	return fmt.Sprintf("the pod %s of the %s %s has %s, and %s has %s", most.Name, w.Kind, w.Name,
		size.FormatMemory(memory(most)), least.Name, size.FormatMemory(memory(least)))
}
