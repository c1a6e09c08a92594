package note

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// Goal is what all pods of a service should have. Quotas, nodes and failures cut what a pod gets, and never change the goal.
type Goal struct {
	// Size is the lasting size. A resource is empty while it is its owner's.
	Size pods.Size
	// LentCPU is the CPU with its temporary part. It is empty unless running pods have such CPU, or are to get some.
	LentCPU pods.Amount
	// NeedsRestart says that no running pod may be lowered to that memory.
	NeedsRestart bool
	// Revision is that of the last recommendation whose target has changed the goal.
	Revision int64
}

// Goal returns the goal of the service.
func (n Note) Goal() Goal { return n.goal }

// RecordGoal replaces it.
func (n Note) RecordGoal(goal Goal) Note {
	n.goal = goal
	return n
}

// HasOwnSize reports whether the lasting goal differs from the template.
func (n Note) HasOwnSize() bool { return n.Template().Overlaid(n.goal.Size) != n.Template() }

// readGoal returns the goal of a stored note. Notes of formats up to 21 have none, so it follows from their other fields.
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
		goal.LentCPU = size[pods.CPU] // The recommendation has the amount.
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
