package plan

import (
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file reads the answers of the API server.

// maxRefusalLength is how many characters of a refusal are quoted.
const maxRefusalLength = 600

// isImpossibleInPlace reports whether the API server refuses a resize that a new pod could have.
func isImpossibleInPlace(err error) bool {
	isForTheNode := apierrors.HasStatusCause(err, "NodeCapacity") || apierrors.HasStatusCause(err, "UnsupportedPlatform")
	return apierrors.IsInvalid(err) || isForTheNode
}

// isRefusedResize reports whether validation, a policy or missing rights forbid a resize. A quota does so only while others use it.
func isRefusedResize(err error) bool {
	if apierrors.IsForbidden(err) {
		return !IsOverQuota(err)
	}
	return isImpossibleInPlace(err) || apierrors.IsBadRequest(err)
}

func describeRejection(err error) string {
	return "the API server refuses the resize (" + QuoteRefusal(err.Error()) + ")"
}

// QuoteRefusal puts the words of the API server or of a policy engine on one short line.
func QuoteRefusal(words string) string {
	return model.ValidText(strings.Join(strings.Fields(words), " "), maxRefusalLength)
}

// IsOverQuota reports whether a ResourceQuota has refused a write. Only the message says so.
func IsOverQuota(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "exceeded quota")
}
