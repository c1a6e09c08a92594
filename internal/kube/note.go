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

// The agent is the Tidemark component that resizes pods, mostly in place. The pod template usually stays as its owner wrote it, so new pods
// would start with the old size. The agent therefore records its size in an annotation of the workload, as JSON, and its webhook gives that
// size to new pods. That annotation is called the note. This file has its format.
//
// For example, the template requests 1 GiB, and the agent raises the pods to 2 GiB. The note then has 1 GiB in Template, and 2 GiB in Goal
// and in Size. If a person later writes 3 GiB into the template, it no longer matches Template, and the note stops applying to memory
// (HoldsFor).
//
// The other fields remember earlier sizes, work that is under way, and what went wrong. Five of them hold a Failure:
//   - Failure: a new pod could not start with the size.
//   - Refusal: a node had no room for a raise in place.
//   - ResizeFailure: a kubelet refused a resize in place for another reason.
//   - TemporaryFailure and FixedCPU: a kubelet refused a change of extra CPU.
//
// There are two kinds of extra CPU. Running pods get temporary CPU, also called lent CPU, during a surge of load. A new pod gets a Boost
// for its start.
//
// A "format" in the comments below is the version of Tidemark's stored data. Workloads may still have notes of an earlier format, so some
// fields exist only for those.

// NotePrefix and the name of a container form the annotation of a workload that holds the container's Note.
const NotePrefix = "size.tidemark.dev/"

// InitPrefix and the name of an init container form an annotation of a pod for which the agent has no pod template to compare sizes in. It
// lists the resources in which the webhook has given that init container the size of the main container, as in "cpu,memory".
const InitPrefix = "init.tidemark.dev/"

// Note records the size that the agent has applied to a container, so that new pods get it too. This is only its format: the agent's
// package note makes all changes. Arrays of two have CPU first, and then memory.
type Note struct {
	// Goal is what all pods should have. Notes of formats up to 21 have Lowering and Temporary instead.
	Goal *Goal `json:"goal,omitempty"`
	// Size is what new pods get. It may differ from Goal, as when new pods could not start with the goal.
	Size corev1.ResourceRequirements `json:"size"`
	// Template is what the pod template had when the note was written. If the template differs later, a person has changed it, and the note
	// no longer applies to that resource.
	Template corev1.ResourceRequirements `json:"template"`
	// Origin is set if the agent has raised the size in an operator's custom resource. Template is then the raised size, and Origin is the
	// size from before. A sync from Git may restore Origin, and the note then stays valid.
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
	// OwnInit lists the exceptions to Main, by the name of the init container and by resource. These init containers were declared with a
	// size of their own. They only look like the main container because the agent has since written that same size into the template for
	// the main container.
	OwnInit map[string][2]bool `json:"ownInit,omitempty"`
	// Temporary says that running pods may have temporary CPU beyond Size, which new pods do not start with.
	Temporary bool `json:"temporary,omitempty"`
	// TemporaryFailure is a kubelet's refusal to add temporary CPU, or to take back a Boost.
	TemporaryFailure *Failure `json:"temporaryFailure,omitempty"`
	// FixedCPU has the nodes that have refused to take back a Boost, as a kubelet with the static CPU manager does.
	FixedCPU *Failure `json:"fixedCPU,omitempty"`

	// Ahead says that a running pod cannot get Size in place. New pods get it all the same, as they may run elsewhere.
	Ahead bool `json:"ahead,omitempty"`
	// LimitAlone says that a pod whose memory request equalled its limit had only the limit raised, because its node had no room for a
	// higher request.
	LimitAlone bool `json:"limitAlone,omitempty"`
	// Refusal is a raise in place that some kubelets had no room for. It holds only for their nodes, and only briefly.
	Refusal *Failure `json:"refusal,omitempty"`

	// Edited says which resources were changed in the template, for as long as pods from before that edit may still exist.
	Edited [2]bool `json:"edited,omitzero"`
	// Unedited has the amounts of those resources from before the edit.
	Unedited corev1.ResourceRequirements `json:"unedited,omitzero"`
	// Lowering has the requests of a scale-down that has not reached all pods, in millicores and bytes.
	Lowering [2]int64 `json:"lowering,omitzero"`
	// Earlier has the last few values of Size, the latest first.
	Earlier []corev1.ResourceRequirements `json:"earlier,omitempty"`
	// Denial is only in notes of formats up to 24. Later ones have a Failure instead.
	Denial  *Denial  `json:"denial,omitempty"`
	Moves   []Move   `json:"moves,omitempty"`   // the agent's recent evictions, the latest last
	Leaving *Leaving `json:"leaving,omitempty"` // the last eviction, until the replacement has a node
	// Least is for a new pod that arrives with other memory than the template has, because it comes from an earlier revision of the
	// template, or another webhook has lowered it. Such a pod gets at least this memory.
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
	// NeedsRestart says that only new pods may get the lower memory in Size. Running pods keep theirs.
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
	// Name is the name of the evicted pod, and Pod is its UID. In a StatefulSet, the successor has the same name.
	Name string `json:"name,omitempty"`
	// From is the pod's node. To is another node whose room the agent has counted on, if any.
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// Placed is how many pods of the workload had a node before the eviction.
	Placed int `json:"placed"`
	// TakesLentCPU says that the pod was evicted to get temporary CPU, so its successor requests that CPU from its start.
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
	// NoNodeSince is when a new pod with the size found no node, if that was the failure. Such a failure ends as soon as a node has room.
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
// by a sync from Git, does not count as such a change. Neither does a nudge, which is the few pages of memory that the agent adds to make
// the kubelet repeat a resize.
func (n *Note) HoldsFor(declared corev1.ResourceRequirements) (holds [2]bool) {
	current := ResourcesOf(&declared)
	for _, template := range []*corev1.ResourceRequirements{&n.Template, cmp.Or(n.Origin, &n.Template)} {
		noted := ResourcesOf(template)
		if noted.CPURequest == current.CPURequest && noted.CPULimit == current.CPULimit {
			holds[size.CPU] = true
		}
		if noted.MemoryRequest == WithoutNudges(current.MemoryRequest) && noted.MemoryLimit == WithoutNudges(current.MemoryLimit) {
			holds[size.Memory] = true
		}
	}
	return holds
}
