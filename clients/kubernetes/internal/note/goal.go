package note

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Goal is the size that all pods of a service should reach. A quota, a full node or a failure may give a pod less, but never changes the
// goal, so the pod can get the rest later.
type Goal struct {
	// Size is the size without temporary CPU. A resource is empty as long as the agent leaves it to the workload's owner.
	Size pods.Size
	// LentCPU is the total CPU of a pod while it has temporary CPU for a surge of load. It is empty unless running pods have temporary CPU,
	// or are to get some.
	LentCPU pods.Amount
	// NeedsRestart says that the memory must not be lowered to Size in a running pod. Only new pods may get it.
	NeedsRestart bool
	// Revision is that of the last recommendation whose target has changed the goal.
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

// readGoal returns the goal of a stored note. Notes of formats up to 21 have no field for it, so it is derived from their other fields.
func readGoal(stored *kube.Note) (goal Goal) {
	if g := stored.Goal; g != nil {
		return Goal{Size: pods.SizeOf(g.Size), LentCPU: pods.SizeOf(g.LentCPU)[pods.CPU], NeedsRestart: g.NeedsRestart, Revision: g.Revision}
	}
	template := pods.SizeOf(stored.Template)
	size := template.Overlaid(pods.SizeOf(stored.Size))
	for _, r := range pods.Resources {
		if size[r] != template[r] || stored.Origin != nil || stored.Lowering[r] > 0 {
			goal.Size[r] = size[r].Resized(pods.Amount{Request: stored.Lowering[r]})
		}
	}
	if stored.Temporary {
		goal.LentCPU = size[pods.CPU] // Such a note lacks the amount. The planner takes it from the recommendation.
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
