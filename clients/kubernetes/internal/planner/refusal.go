package planner

import (
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
)

// This file reads the answers of the API server.

// isImpossibleInPlace reports whether the API server refuses a resize for a cause that need not hold for a new pod. A dry run
// says whether it does, before any pod is replaced.
func isImpossibleInPlace(err error) bool {
	isForTheNode := apierrors.HasStatusCause(err, "NodeCapacity") || apierrors.HasStatusCause(err, "UnsupportedPlatform")
	return apierrors.IsInvalid(err) || isForTheNode
}

// isRefusedResize reports whether validation, a policy or missing rights forbid a resize. A quota does so only while others use it.
func isRefusedResize(err error) bool {
	if apierrors.IsForbidden(err) {
		return !dryrun.IsOverQuota(err)
	}
	return isImpossibleInPlace(err) || apierrors.IsBadRequest(err)
}

func describeRejection(err error) string {
	return "the API server refuses the resize (" + dryrun.Quote(err.Error()) + ")"
}
