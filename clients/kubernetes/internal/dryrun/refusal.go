package dryrun

import (
	"regexp"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/internal/model"
)

// This file interprets and shortens the messages with which the API server refuses a pod.

// maxRefusalLength is how many characters of a refusal are quoted.
const maxRefusalLength = 600

var (
	// overQuota matches the refusal by a ResourceQuota. It matches only at the beginning of a message, because a policy's refusal may quote
	// text that a team has written into its pod.
	overQuota = regexp.MustCompile(`^pods "[^"]*" is forbidden: exceeded quota: `)
	// namedPod matches the part of a refusal that names the pod. The generated name differs in each dry run.
	namedPod = regexp.MustCompile(`^(pods|Pod) "[^"]*" is (forbidden|invalid): `)
	// changingWords matches the names of pods and the numbers in a refusal, which may differ between attempts.
	changingWords = regexp.MustCompile(`\S*[-\d]\S*`)
)

// IsOverQuota reports whether a ResourceQuota has refused a pod or its resize. Only the message says so.
func IsOverQuota(err error) bool {
	return apierrors.IsForbidden(err) && overQuota.MatchString(err.Error())
}

// Quote shortens a message of the API server or of a policy engine to one line.
func Quote(words string) string {
	return model.ValidText(strings.Join(strings.Fields(words), " "), maxRefusalLength)
}

// IsQuotedIn reports whether a real pod and a dry run were refused for the same cause. message is what a controller has reported about a
// pod that it could not create, and refusal is the API server's answer to the dry run. Names and numbers are ignored.
func IsQuotedIn(message, refusal string) bool {
	// Both texts have been cut to maxRefusalLength. The controller's own words come first in its message, so the end of the refusal may be
	// missing there, and only the first half is compared.
	const compared = maxRefusalLength / 2
	refusal = changingWords.ReplaceAllString(refusal[:min(len(refusal), compared)], "")
	return strings.Contains(changingWords.ReplaceAllString(message, ""), refusal)
}
