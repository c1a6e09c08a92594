package clickhouse

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidemark-project/tidemark/internal/model"
)

const (
	maxLabelBytes = 64 << 10 // names and values of all labels of a service

	ownLabelPrefix = "tidemark.dev/"
	holdLabel      = ownLabelPrefix + "hold-until"
)

// The values that storage gives to the label model.LabelsMissing.
const (
	LabelsTooLarge = "over-64KiB"
	LabelsNotUTF8  = "invalid-utf-8"
)

// UsableLabels returns the labels as a read returns them. If they are valid UTF-8 and fit into 64 KiB, that is the given map.
// Otherwise it keeps Tidemark's own and the shortest valid ones, and adds model.LabelsMissing. Invalid labels are dropped rather
// than repaired, because a repaired one would silently fail to match its policy.
func UsableLabels(labels map[string]string) map[string]string {
	cause := checkLabels(labels)
	if cause == "" {
		return labels
	}
	kept := map[string]string{}
	for name, value := range labels {
		if strings.HasPrefix(name, ownLabelPrefix) { // a hold with an unreadable date is still a hold
			value = validText(value, maxNameLength)
		}
		if utf8.ValidString(name) && utf8.ValidString(value) {
			kept[name] = value
		}
	}
	kept[model.LabelsMissing] = cause

	length := func(name string) int { return len(name) + len(kept[name]) }
	names := slices.SortedFunc(maps.Keys(kept), func(a, b string) int {
		return cmp.Or(cmp.Compare(labelRank(a), labelRank(b)), cmp.Compare(length(a), length(b)), cmp.Compare(a, b))
	})
	room := maxLabelBytes
	for _, name := range names {
		if length(name) > room {
			delete(kept, name)
		} else {
			room -= length(name)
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
	if total > maxLabelBytes {
		return LabelsTooLarge
	}
	return cause
}

// labelRank is lowest for the labels that are dropped last.
func labelRank(name string) int {
	switch {
	case name == holdLabel, name == model.LabelsMissing:
		return 0
	case strings.HasPrefix(name, ownLabelPrefix):
		return 1
	default:
		return 2
	}
}
