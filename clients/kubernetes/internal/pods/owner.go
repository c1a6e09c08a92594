package pods

import (
	"regexp"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// This file finds out whether an operator manages a workload. The agent must not change such a workload behind the operator's back.

// FindOwner returns the kind of the custom resource that the workload belongs to, and a reference to that resource. Both are nil unless the
// resource is of one of the given kinds. An operator.Kind is Tidemark's description of one operator's custom resource. Not every operator
// marks itself as the controller, so any owner reference counts. Some set no owner reference at all, and are found by a label. The returned
// reference then has no UID.
func (w *Workload) FindOwner(kinds []*operator.Kind) (*operator.Kind, *metav1.OwnerReference) {
	for _, kind := range kinds {
		if i := slices.IndexFunc(w.OwnerReferences, kind.Is); i >= 0 {
			return kind, &w.OwnerReferences[i]
		}
		if name := kind.NameIn(w.Labels); name != "" && w.Kind == StatefulSet {
			return kind, &metav1.OwnerReference{Kind: kind.Kind, Name: name}
		}
	}
	return nil, nil
}

// IsCreator reports whether a field manager has created a workload. The creator owns the selector, which nobody can change afterwards.
func IsCreator(entry metav1.ManagedFieldsEntry) bool {
	return entry.Subresource == "" && Manages(entry, "selector")
}

var (
	operatorName = regexp.MustCompile(`(?i)operator`)
	// deployerName matches the tools that apply what a person has written. Some of them call themselves operators.
	deployerName = regexp.MustCompile(`(?i)helm|kubectl|kustomize|argocd|flux|gitops|pulumi|terraform`)
)

// findStrictOperator returns the value of Workload.StrictOperator for a StatefulSet: the name of an operator that tolerates no change to
// it, or "".
//
// An operator that Tidemark has a description of, whether the user has enabled it or not, is strict in two cases: it deletes a StatefulSet
// that has an unexpected annotation, or it sets no owner reference.
//
// Any other operator is recognized by the word "operator" in the workload's managed-by label, or in the name of the field manager that has
// created the workload. It counts as strict only if it sets no owner reference, because nothing else then keeps the agent from changing the
// template.
func (w *Workload) findStrictOperator(enabled []*operator.Kind) string {
	if kind, owner := w.FindOwner(slices.Concat(enabled, operator.BuiltIn())); kind != nil && (kind.RecreatesWorkloads || owner.UID == "") {
		return kind.Kind
	}
	creator := ""
	if i := slices.IndexFunc(w.ManagedFields, IsCreator); i >= 0 {
		creator = w.ManagedFields[i].Manager
	}
	if len(w.OwnerReferences) > 0 || deployerName.MatchString(creator) {
		return ""
	}
	for _, name := range []string{operator.Workload{Labels: w.Labels}.ManagedBy(), creator} {
		if operatorName.MatchString(name) && !deployerName.MatchString(name) {
			return name
		}
	}
	return ""
}
