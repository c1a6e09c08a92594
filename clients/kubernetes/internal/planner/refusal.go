package planner

import (
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
)

// This file classifies the errors with which the API server rejects a resize in place. The kind of error decides whether the agent replaces
// the pod, asks for less, or tries again later.

// isImpossibleInPlace reports whether the API server has refused a resize for a cause that may not apply to a new pod. Examples are a node
// that is too small or cannot resize pods, and a change that is invalid only for an existing pod, such as one of its QoS class. Before any
// pod is replaced, a dry run checks that a new pod would be admitted.
func isImpossibleInPlace(err error) bool {
	isForTheNode := apierrors.HasStatusCause(err, "NodeCapacity") || apierrors.HasStatusCause(err, "UnsupportedPlatform")
	return apierrors.IsInvalid(err) || isForTheNode
}

// isRefusedResize reports whether validation, an admission policy or missing permissions forbid a resize. An exceeded quota does not count,
// because that ends when other pods free their share.
func isRefusedResize(err error) bool {
	if apierrors.IsForbidden(err) {
		return !dryrun.IsOverQuota(err)
	}
	return isImpossibleInPlace(err) || apierrors.IsBadRequest(err)
}

func describeRejection(err error) string {
	return "the API server refuses the resize (" + dryrun.Quote(err.Error()) + ")"
}
