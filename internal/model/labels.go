package model

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// LabelsMissing is the label of a service (one container of a workload) whose other labels are incomplete, because they cannot be read or
// are too large. Its value is a short cause. Policies select services by their labels, so the server does not scale such a service down if
// a missing label could select another policy.
const LabelsMissing = "tidemark.dev/labels-missing"

const (
	// MaxLabelBytes limits the names and values of all labels of a service.
	MaxLabelBytes = 64 << 10

	// holdLabel stops all changes of a service until a date.
	holdLabel = labelname.OwnPrefix + "hold-until"
)

// LabelsOfCustomResource is the value of LabelsMissing if the workload is a custom resource whose labels are not read.
const LabelsOfCustomResource = "custom-resource"

// The values that storage gives to the label LabelsMissing.
const (
	LabelsTooLarge = "over-64KiB"
	LabelsNotUTF8  = "invalid-utf-8"
)

// UsableLabels returns the labels as they are after being stored and read again. If they are valid UTF-8 and fit into 64 KiB, that is the
// given map. Otherwise it keeps Tidemark's own and the shortest valid ones, and adds LabelsMissing. Invalid labels are dropped rather than
// repaired, because a repaired one would silently fail to match its policy.
func UsableLabels(labels map[string]string) map[string]string {
	cause := checkLabels(labels)
	if cause == "" {
		return labels
	}
	kept := map[string]string{}
	for name, value := range labels {
		// Tidemark's own labels are repaired all the same. For example, holdLabel has to stop changes even if its date is unreadable.
		if strings.HasPrefix(name, labelname.OwnPrefix) {
			value = ValidText(value, MaxNameLength)
		}
		if utf8.ValidString(name) && utf8.ValidString(value) {
			kept[name] = value
		}
	}
	kept[LabelsMissing] = cause

	length := func(name string) int { return len(name) + len(kept[name]) }
	names := slices.SortedFunc(maps.Keys(kept), func(a, b string) int {
		return cmp.Or(cmp.Compare(labelRank(a), labelRank(b)), cmp.Compare(length(a), length(b)), cmp.Compare(a, b))
	})
	bytesLeft := MaxLabelBytes
	for _, name := range names {
		if length(name) > bytesLeft {
			delete(kept, name)
		} else {
			bytesLeft -= length(name)
		}
	}
	return kept
}

// checkLabels returns why the labels cannot all be used, or "".
func checkLabels(labels map[string]string) (cause string) {
	total := 0
	for name, value := range labels {
		total += len(name) + len(value)
		if !utf8.ValidString(name) || !utf8.ValidString(value) {
			cause = LabelsNotUTF8
		}
	}
	if total > MaxLabelBytes {
		return LabelsTooLarge
	}
	return cause
}

// labelRank is lowest for the labels that are dropped last. The three of rank 0 each forbid changes, so losing one would allow a resize
// that must not happen.
func labelRank(name string) int {
	switch {
	case name == holdLabel, name == LabelsMissing, name == LabelOutOfScope:
		return 0
	case strings.HasPrefix(name, labelname.OwnPrefix):
		return 1
	default:
		return 2
	}
}
