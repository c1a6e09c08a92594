package dryrun

import (
	"regexp"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/internal/model"
)

// maxRefusalLength is how many characters of a refusal are quoted.
const maxRefusalLength = 600

var (
	// overQuota matches only the beginning of a message, because a policy may quote what a team has written into its pod.
	overQuota = regexp.MustCompile(`^pods "[^"]*" is forbidden: exceeded quota: `)
	// namedPod matches the name of a probe, which is another one in each dry run.
	namedPod = regexp.MustCompile(`^(pods|Pod) "[^"]*" is (forbidden|invalid): `)
	// changingWords matches the names of pods and the numbers in a refusal, which may be others with each attempt.
	changingWords = regexp.MustCompile(`\S*[-\d]\S*`)
)

// IsOverQuota reports whether a ResourceQuota has refused a pod or its resize. Only the message says so.
func IsOverQuota(err error) bool {
	return apierrors.IsForbidden(err) && overQuota.MatchString(err.Error())
}

// Quote puts the words of the API server or of a policy engine on one short line.
func Quote(words string) string {
	return model.ValidText(strings.Join(strings.Fields(words), " "), maxRefusalLength)
}

// IsQuotedIn reports whether the message of a controller has the refusal of a probe, apart from names and numbers.
func IsQuotedIn(message, refusal string) bool {
	const compared = maxRefusalLength / 2 // The controller's own words come first, so less of the refusal may be left in its message.
	refusal = changingWords.ReplaceAllString(refusal[:min(len(refusal), compared)], "")
	return strings.Contains(changingWords.ReplaceAllString(message, ""), refusal)
}
