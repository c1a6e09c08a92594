package labelname

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
)

// Releases is the label that lists the releases of a service that have replicas, the oldest first. A release is one revision of the
// workload, such as a ReplicaSet. An example is "5d4f8~134217728,7c9b6=1073741824".
//
// The number after "=" is the highest memory limit at which the release has run out of memory or was about to (ShortBytes). The number
// after "~" is the most memory that it has used while another release was that short (UsedBytes). A last number after "^" is the
// limit to which its replicas were raised beside those of other releases (RaisedBytes), as in "7c9b6=1073741824~0^1342177280".
const Releases = OwnPrefix + "releases"

// maxReleases is how many of the newest releases count.
const maxReleases = 8

var releaseName = regexp.MustCompile(`^[\w.+-]{1,63}$`)

// ParseReleases returns the releases in a value of the label Releases. It returns none if a name is invalid, because a release that
// seemed to be missing would count as rolled back.
func ParseReleases(text string) (releases []recommender.Release) {
	entries := strings.Split(text, ",")
	for _, entry := range entries[max(0, len(entries)-maxReleases):] {
		entry, raised, _ := strings.Cut(strings.TrimSpace(entry), "^")
		entry, used, _ := strings.Cut(entry, "~")
		name, short, _ := strings.Cut(entry, "=")
		if !releaseName.MatchString(name) {
			return nil
		}
		if !slices.ContainsFunc(releases, func(r recommender.Release) bool { return r.Name == name }) {
			releases = append(releases, recommender.Release{Name: name, ShortBytes: Amount(short), UsedBytes: Amount(used), RaisedBytes: Amount(raised)})
		}
	}
	return releases
}

// FormatReleases returns the value of the label Releases.
func FormatReleases(releases []recommender.Release) string {
	var entries []string
	for _, r := range releases[max(0, len(releases)-maxReleases):] {
		entry := r.Name
		if r.ShortBytes > 0 {
			entry += "=" + strconv.FormatInt(r.ShortBytes, 10)
		}
		// A reader that does not know "^" takes it for a part of the number before it, and ignores that number. "~0" protects ShortBytes.
		if r.UsedBytes > 0 || r.RaisedBytes > 0 {
			entry += "~" + strconv.FormatInt(r.UsedBytes, 10)
		}
		if r.RaisedBytes > 0 {
			entry += "^" + strconv.FormatInt(r.RaisedBytes, 10)
		}
		entries = append(entries, entry)
	}
	return strings.Join(entries, ",")
}
