package kube

import (
	"cmp"
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// The note is an annotation in which the agent records, as JSON, the size that it has given to a container, and what went wrong on the way.
// The pod template usually stays as its owner wrote it, so the agent's webhook gives new pods the size in the note.
//
// A "format" in the comments below is the version of Tidemark's stored data. Workloads may still have notes of an earlier format.

// NotePrefix and the name of a container form the annotation of a workload that holds the container's Note.
const NotePrefix = "size.tidemark.dev/"

// InitPrefix and the name of an init container form an annotation of a pod that no template describes. It lists the resources in which
// the webhook has made that container follow the main one, as in "cpu,memory".
const InitPrefix = "init.tidemark.dev/"

// Note records the size that the agent has applied to a container, so that new pods get it too. This is only its format: the agent's
// package note makes all changes. Arrays of two have CPU first, and then memory.
type Note struct {
	// Goal is what all pods should have. Notes of formats up to 21 have Lowering and Temporary instead.
	Goal *Goal `json:"goal,omitempty"`
	// Size is what new pods get. It follows the goal as far as they can have that.
	Size corev1.ResourceRequirements `json:"size"`
	// Template is what the pod template had at the time. See HoldsFor.
	Template corev1.ResourceRequirements `json:"template"`
	// Origin is what the field of an operator's custom resource had before the agent raised it to Template. The note stays valid if the
	// field goes back to Origin.
	Origin *corev1.ResourceRequirements `json:"origin,omitempty"`
	Time   metav1.Time                  `json:"time"`
	// Previous is the last size that ran before Size.
	Previous *corev1.ResourceRequirements `json:"previous,omitempty"`
	Rollback *Rollback                    `json:"rollback,omitempty"`
	// Failure is a size with which a new pod could not start. In notes of formats up to 24, one with Nodes is a ResizeFailure.
	Failure *Failure `json:"failure,omitempty"`
	// ResizeFailure is a resize in place that some kubelets have refused for another reason than a lack of room at the moment.
	ResizeFailure *Failure `json:"resizeFailure,omitempty"`
	// Main says that this is the workload's main container, so the init containers that were declared with its size get Size too.
	Main bool `json:"main,omitempty"`
	// OwnInit lists the exceptions to Main, by name and by resource. These init containers have a size of their own, which equals Template
	// only because the agent has written that size into the template.
	OwnInit map[string][2]bool `json:"ownInit,omitempty"`
	// Temporary says that running pods may have temporary CPU beyond Size, which new pods do not start with.
	Temporary bool `json:"temporary,omitempty"`
	// TemporaryFailure is a kubelet's refusal to add such CPU, or to take back a Boost.
	TemporaryFailure *Failure `json:"temporaryFailure,omitempty"`
	// FixedCPU has the nodes that have refused to take back a Boost, as a kubelet with the static CPU manager does.
	FixedCPU *Failure `json:"fixedCPU,omitempty"`

	// Ahead says that a running pod cannot get Size in place. New pods get it all the same, as they may run elsewhere.
	Ahead bool `json:"ahead,omitempty"`
	// LimitAlone says that a pod's memory limit has risen above a request that it equalled, as its node had no room for the request.
	LimitAlone bool `json:"limitAlone,omitempty"`
	// Refusal is a raise in place that some kubelets had no room for. It holds only for their nodes, and only briefly.
	Refusal *Failure `json:"refusal,omitempty"`

	// Edited says which resources were changed in the template, for as long as pods from before that edit may still exist.
	Edited [2]bool `json:"edited,omitzero"`
	// Unedited has the amounts of those resources from before the edit.
	Unedited corev1.ResourceRequirements `json:"unedited,omitzero"`
	// Lowering has the requests of a scale-down that has not reached all pods, in millicores and bytes.
	Lowering [2]int64 `json:"lowering,omitzero"`
	// Earlier has the last few sizes that new pods were given, the latest first.
	Earlier []corev1.ResourceRequirements `json:"earlier,omitempty"`
	// Denial is only in notes of formats up to 24. Later ones have a Failure instead.
	Denial  *Denial  `json:"denial,omitempty"`
	Moves   []Move   `json:"moves,omitempty"`
	Leaving *Leaving `json:"leaving,omitempty"`
	// Least has the minimum of memory for a new pod whose memory differs from the template's. Such a pod comes from an earlier revision of
	// the template, or another webhook has lowered it.
	Least corev1.ResourceRequirements `json:"least,omitzero"`
	// MemoryBinds stands for a Least with the memory of Size, in notes of formats up to 21.
	MemoryBinds bool `json:"memoryBinds,omitempty"`
}

// Goal is the size that the agent is giving to all pods, or has given them.
type Goal struct {
	// Size has only the resources that the agent decides.
	Size corev1.ResourceRequirements `json:"size,omitzero"`
	// LentCPU is the CPU of running pods including the temporary part, which they get only during a surge of load. It is empty if they have
	// no temporary CPU.
	LentCPU corev1.ResourceRequirements `json:"lentCPU,omitzero"`
	// NeedsRestart says that only new pods may be lowered to that memory.
	NeedsRestart bool `json:"needsRestart,omitempty"`
	// Revision is that of the recommendation which has set the goal.
	Revision int64 `json:"revision,omitempty"`
}

// Denial says that the API server has refused new pods with a size, for a cause that the agent cannot see.
type Denial struct {
	Size corev1.ResourceRequirements `json:"size"`
	// Instead is what new pods start with. It is nil if no other size has helped, so that Size was not the cause.
	Instead *corev1.ResourceRequirements `json:"instead,omitempty"`
	Reason  string                       `json:"reason"`
	Until   metav1.Time                  `json:"until"`
}

// Move is an eviction by the agent. It names the node if that had no room for the pod.
type Move struct {
	Time metav1.Time `json:"time"`
	Node string      `json:"node,omitempty"`
}

// Leaving describes the last Move for as long as the pod that replaces the evicted one, its successor, has no node.
type Leaving struct {
	Pod types.UID `json:"pod"`
	// Name is that pod's. The successor in a StatefulSet has it too.
	Name string `json:"name,omitempty"`
	// From is the pod's node. To is another node whose room the agent has counted on, if any.
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// Placed is how many pods of the workload had a node before the eviction.
	Placed int `json:"placed"`
	// TakesLentCPU says that the pod has left for temporary CPU, so its successor asks for that from its start.
	TakesLentCPU bool `json:"takesLentCPU,omitempty"`
}

// Rollback is what the pod template had before a rollout of the agent that has not finished.
type Rollback struct {
	Resources corev1.ResourceRequirements `json:"resources"`
	Revision  string                      `json:"revision,omitempty"`
}

// Failure is a size that the agent had to take back, and does not try again for a while.
type Failure struct {
	Size   corev1.ResourceRequirements `json:"size"`
	Reason string                      `json:"reason"`
	Until  metav1.Time                 `json:"until"`
	// Nodes are those that have refused the size in place. There are none if new pods could not start with it.
	Nodes []string `json:"nodes,omitempty"`
	// NoNodeSince is when a new pod with the size found no node, if that was the failure. It ends as soon as a node has room.
	NoNodeSince *metav1.Time `json:"noNodeSince,omitempty"`
	// SeemedToFit says that the agent saw a node with room even then, so the scheduler had a reason that the agent cannot see. Only a new
	// node ends such a failure.
	SeemedToFit bool `json:"seemedToFit,omitempty"`
}

// checkedNote mirrors all fields of a Note that hold quantities. ParseNote decodes into it first, because anybody who owns a workload can
// write its annotations, and a quantity such as 1e-999999999 takes minutes to parse.
type checkedNote struct {
	Size, Template, Origin, Previous, Unedited, Least CheckedResources
	Earlier                                           []CheckedResources
	Goal                                              struct{ Size, LentCPU CheckedResources }
	Denial                                            struct{ Size, Instead CheckedResources }
	Rollback                                          struct{ Resources CheckedResources }
	Failure, ResizeFailure, TemporaryFailure          struct{ Size CheckedResources }
	FixedCPU, Refusal                                 struct{ Size CheckedResources }
}

// IsOn reports whether a node has refused the size.
func (f *Failure) IsOn(node string) bool { return slices.Contains(f.Nodes, node) }

// ReadNote returns the note of a container from its workload's annotations, or nil if there is no well-formed one.
func ReadNote(annotations map[string]string, container string) *Note {
	return ParseNote(annotations[NotePrefix+container])
}

// ParseNote is like ReadNote for the value of an annotation.
func ParseNote(text string) *Note {
	if text == "" {
		return nil
	}
	if err := json.Unmarshal([]byte(text), &checkedNote{}); err != nil {
		return nil
	}
	var note Note
	if err := json.Unmarshal([]byte(text), &note); err != nil {
		return nil
	}
	return &note
}

// HoldsFor reports, for CPU and for memory, whether the note still applies to a container that is declared with the given resources. Once a
// person has changed a resource in the template, the note no longer applies to that resource. A template that only goes back to Origin, as
// by a sync from Git, does not count as such a change.
func (n *Note) HoldsFor(declared corev1.ResourceRequirements) (holds [2]bool) {
	has := ResourcesOf(&declared)
	for _, template := range []*corev1.ResourceRequirements{&n.Template, cmp.Or(n.Origin, &n.Template)} {
		had := ResourcesOf(template)
		if had.CPURequest == has.CPURequest && had.CPULimit == has.CPULimit {
			holds[size.CPU] = true
		}
		if had.MemoryRequest == WithoutNudges(has.MemoryRequest) && had.MemoryLimit == WithoutNudges(has.MemoryLimit) {
			holds[size.Memory] = true
		}
	}
	return holds
}
