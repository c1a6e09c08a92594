package note

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Goal is the size that all pods of a service (one container of a workload) should reach. It is stored in the note, the agent's annotation
// on the workload. A quota, a full node or a failure may give a pod less, but never changes the goal, so the pod can get the rest later.
type Goal struct {
	// Size is the size without the temporary CPU of LentCPU. A resource is empty as long as the agent has not changed it, so that the pod
	// template decides.
	Size pods.Size
	// LentCPU is the total CPU of a pod while it has temporary CPU for a surge of load. It is empty unless running pods have temporary CPU,
	// or are to get some.
	LentCPU pods.Amount
	// NeedsRestart says that the memory must not be lowered to Size in a running pod. Only new pods may get it.
	NeedsRestart bool
	// Revision is the revision of the last recommendation that has changed the goal.
	Revision int64
}

// Goal returns the goal of the service.
func (n Note) Goal() Goal { return n.goal }

// RecordGoal replaces the goal.
func (n Note) RecordGoal(goal Goal) Note {
	n.goal = goal
	return n
}

// GoalDiffersFromTemplate reports whether the goal has another size than the template. Temporary CPU does not count.
func (n Note) GoalDiffersFromTemplate() bool {
	return n.Template().Overlaid(n.goal.Size) != n.Template()
}

// readGoal returns the goal of a stored note. Older annotations (formats up to 21) have no field for it, so it is derived from their other
// fields.
func readGoal(stored *kube.Note) (goal Goal) {
	if g := stored.Goal; g != nil {
		return Goal{Size: pods.SizeOf(g.Size), LentCPU: pods.SizeOf(g.LentCPU)[pods.CPU], NeedsRestart: g.NeedsRestart, Revision: g.Revision}
	}
	template := pods.SizeOf(stored.Template)
	size := template.Overlaid(pods.SizeOf(stored.Size))
	for _, r := range pods.Resources {
		// A resource has a goal if the agent has changed it: for new pods, in an operator's custom resource (Origin is the size from before
		// that change), or by a scale-down that has not reached all pods (Lowering is the request that it aims at).
		if size[r] != template[r] || stored.Origin != nil || stored.Lowering[r] > 0 {
			goal.Size[r] = size[r].Resized(pods.Amount{Request: stored.Lowering[r]})
		}
	}
	if stored.Temporary {
		goal.LentCPU = size[pods.CPU] // Such a note says only that CPU is lent. The amount comes from the recommendation later.
	}
	return goal
}

func (g Goal) encode() *kube.Goal {
	return &kube.Goal{Size: encodeSize(g.Size), LentCPU: encodeSize(pods.Size{pods.CPU: g.LentCPU}), NeedsRestart: g.NeedsRestart, Revision: g.Revision}
}

// encodeSize returns a value that is left out of the JSON if the size is empty.
func encodeSize(size pods.Size) corev1.ResourceRequirements {
	if size == (pods.Size{}) {
		return corev1.ResourceRequirements{}
	}
	return size.Requirements()
}
