package kube

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// NotePrefix and the name of a container form the annotation of a workload that holds the container's Note.
const NotePrefix = "size.tidemark.dev/"

// InitPrefix and the name of an init container form an annotation of a pod that no template describes. It lists the resources in which
// the webhook has made that container follow the main one, as in "cpu,memory".
const InitPrefix = "init.tidemark.dev/"

// Note records the size that the agent has applied to a container, so that new pods get it too.
type Note struct {
	Size corev1.ResourceRequirements `json:"size"`
	// Template is what the pod template had at the time. The note is void once the template has something else.
	Template corev1.ResourceRequirements `json:"template"`
	// Origin is what an operator's field had before the agent raised it to Template. The note also holds while it has that again.
	Origin *corev1.ResourceRequirements `json:"origin,omitempty"`
	Time   metav1.Time                  `json:"time"`
	// Previous is the last size that ran before Size.
	Previous *corev1.ResourceRequirements `json:"previous,omitempty"`
	Rollback *Rollback                    `json:"rollback,omitempty"`
	Failure  *Failure                     `json:"failure,omitempty"`
	// Main says that this is the workload's main container, so the init containers that were declared with its size get Size too.
	Main bool `json:"main,omitempty"`
	// OwnInit has the exceptions, indexed like the result of FollowingInit: init containers with a size of their own, which equals
	// Template only because the agent has written that.
	OwnInit map[string][2]bool `json:"ownInit,omitempty"`
	// Temporary says that running pods may have temporary CPU beyond Size, which new pods do not start with.
	Temporary bool `json:"temporary,omitempty"`
	// TemporaryFailure is a kubelet's refusal to add such CPU, or to take back a Boost.
	TemporaryFailure *Failure `json:"temporaryFailure,omitempty"`
	// FixedCPU has the nodes that have refused to take back a Boost, as a kubelet with the static CPU manager does.
	FixedCPU *Failure `json:"fixedCPU,omitempty"`

	// Ahead says that the node of a running pod has no room for Size. New pods get it all the same, as they may run elsewhere.
	Ahead bool `json:"ahead,omitempty"`
	// LimitAlone says that a pod's memory limit has risen above a request that it equalled, as its node had no room for the request.
	LimitAlone bool `json:"limitAlone,omitempty"`
	// Refusal is a raise in place that some kubelets had no room for. It holds only for their nodes, and only briefly.
	Refusal *Failure `json:"refusal,omitempty"`
}

// IsAhead returns Ahead, or false for nil.
func (n *Note) IsAhead() bool { return n != nil && n.Ahead }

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
	// SeemedToFit says that a node seemed to have room even then, so the scheduler knew better. Only a new node ends such a failure.
	SeemedToFit bool `json:"seemedToFit,omitempty"`
}

// checkedNote has all places of a Note that hold quantities. Anybody who owns a workload can write its annotations.
type checkedNote struct {
	Size, Template, Origin, Previous             CheckedResources
	Rollback                                     struct{ Resources CheckedResources }
	Failure, TemporaryFailure, FixedCPU, Refusal struct{ Size CheckedResources }
}

// IsOn reports whether a node has refused the size.
func (f *Failure) IsOn(node string) bool { return slices.Contains(f.Nodes, node) }

// ReadNote returns the note of a container from its workload's annotations, or nil if there is no well-formed one.
func ReadNote(annotations map[string]string, container string) *Note {
	text, ok := annotations[NotePrefix+container]
	if !ok {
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

// FromTemplate reports whether a pod's container has the resources of the noted template. What the template leaves out does not
// count, as the API server or a LimitRange may have filled it in.
func (n *Note) FromTemplate(has corev1.ResourceRequirements) bool {
	contains := func(all, part corev1.ResourceList) bool {
		for name, amount := range part {
			if !amount.Equal(all[name]) {
				return false
			}
		}
		return true
	}
	return contains(has.Requests, n.Template.Requests) && contains(has.Limits, n.Template.Limits)
}
