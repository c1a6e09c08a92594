package labelname

import (
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
)

// An Origin is a place where the team that owns a service can write its settings, such as tidemark.dev/min-memory. A source, which is a
// program that reports services to Tidemark, passes each setting on as a label of the service. The Origin is the prefix of that label's
// name, as in tidemark.dev/workload.min-memory for an annotation of the workload.
//
// The prefix keeps annotations apart from real labels. Suppose that a policy selects services by the label tidemark.dev/policy. Without the
// prefix, any team could get that policy with an annotation. The prefix also tells which object has a wrong value.
type Origin string

// The origins.
const (
	OnWorkload  Origin = OwnPrefix + "workload."
	OnPods      Origin = OwnPrefix + "pod."
	InLabel     Origin = OwnPrefix
	OnNamespace Origin = OwnPrefix + "namespace."
)

// Origins lists all origins. The setting of an earlier one wins.
var Origins = []Origin{OnWorkload, OnPods, InLabel, OnNamespace}

// String returns "workload", "pod", "label" or "namespace".
func (o Origin) String() string {
	if o == InLabel {
		return "label"
	}
	return strings.TrimSuffix(strings.TrimPrefix(string(o), OwnPrefix), ".")
}

// Describe returns words for a setting in this place. On a pod or a namespace, it may be an annotation or a label.
func (o Origin) Describe(fullName string) string {
	switch o {
	case InLabel:
		return "the label " + fullName
	case OnWorkload:
		return "the workload's annotation " + fullName
	default:
		return "the " + o.String() + "'s " + fullName
	}
}

const (
	// HasTeamSettings is "true" for a service from Kubernetes whose team has any settings, so that a watch can select those.
	HasTeamSettings = OwnPrefix + "has-team-settings"
	// AnnotationsMissing names a series or a resource that the source cannot read, and that may have settings of a team.
	AnnotationsMissing = OwnPrefix + "annotations-missing"
)

// TeamSettings are the names of the settings, without OwnPrefix.
var TeamSettings = []string{
	"policy", "profile", "disruption", "mode", "mode-cpu", "mode-memory", "mode-replicas",
	"min-cpu", "min-memory", "min-replicas", "max-cpu", "max-memory", "max-replicas",
}

// TeamSettingKinds are the first words of TeamSettings.
var TeamSettingKinds = []string{"policy", "profile", "mode", "disruption", "min", "max"}

// OptOut is the annotation, without OwnPrefix, by which a team turns resizes off. Sources pass it on like a setting, but no policy has to
// allow it.
const OptOut = "opt-out"

// HoldUntil is the annotation, without OwnPrefix, that stops changes of a service until a given time.
const HoldUntil = "hold-until"

// Statements are the other annotations of a team, without OwnPrefix. They are read from the same places as TeamSettings, but change no
// field of a policy, so no policy has to allow them.
var Statements = []string{OptOut, HoldUntil, "memory-setting", "setting-follows-limit", "stateful"}

// IsTeamName reports whether a name without OwnPrefix is among TeamSettings or Statements.
func IsTeamName(name string) bool {
	return slices.Contains(TeamSettings, name) || slices.Contains(Statements, name)
}

// FindStatement returns the value of a label such as MemorySetting from the first origin that has one.
func FindStatement(labels map[string]string, label string) string {
	for _, origin := range Origins {
		if value := labels[string(origin)+strings.TrimPrefix(label, OwnPrefix)]; value != "" {
			return value
		}
	}
	return ""
}

// IsStateful reports whether a source or a team says that a service has data. A team cannot deny what the source has seen.
func IsStateful(labels map[string]string) bool {
	return labels[Stateful] == "true" || FindStatement(labels, Stateful) == "true"
}

// FindOptOut returns where a service has opted out of resizes, if it has. Any value but "false" counts. A "false" on the workload or its
// pods cancels an opt-out of the namespace, but no other. The agent that resizes pods obeys any opt-out that it sees on a workload, and
// this function has to agree with it.
func FindOptOut(labels map[string]string) (Origin, bool) {
	isCanceled := false
	for _, origin := range Origins {
		switch value, ok := labels[string(origin)+OptOut]; {
		case !ok:
		case value == "false":
			isCanceled = true
		case origin != OnNamespace || !isCanceled:
			return origin, true
		}
	}
	return "", false
}

// HasWrongDomain reports whether the name of an annotation or a label is that of a setting under a misspelling of our domain, such as
// tidemark.io/min-memory.
func HasWrongDomain(key string) bool {
	domain, name, _ := strings.Cut(key, "/")
	if !IsTeamName(name) {
		return false
	}
	if strings.HasPrefix(key, OwnPrefix) {
		return false
	}
	// Only the first word of the domain is compared, so that annotations such as boost.tidemark.dev/CONTAINER, which Tidemark writes
	// itself, do not count. Nearest returns a candidate only if the word is equal or similar to it.
	first, _, _ := strings.Cut(strings.ToLower(domain), ".")
	return yamlfile.Nearest(first, []string{"tidemark", "tidemark-dev"}) != ""
}

// CutTeamSetting returns the origin and the name of the team's setting in a label, and whether the label is one. The name may be
// misspelled. If its domain is misspelled, the name includes that domain.
func CutTeamSetting(label string) (origin Origin, name string, ok bool) {
	own, ok := strings.CutPrefix(label, OwnPrefix)
	if !ok {
		return InLabel, label, HasWrongDomain(label)
	}
	for _, origin := range []Origin{OnWorkload, OnPods, OnNamespace} {
		if name, ok := strings.CutPrefix(label, string(origin)); ok {
			return origin, name, !slices.Contains(Statements, name)
		}
	}
	// Sources and people have other labels with our prefix, so only those count that begin or end like a setting.
	lower := strings.ToLower(own)
	resembles := func(kind string) bool { return strings.HasPrefix(lower, kind) || strings.HasSuffix(lower, "-"+kind) }
	return InLabel, own, slices.ContainsFunc(TeamSettingKinds, resembles) && !slices.Contains(derived, label)
}

// IsDerived reports whether a source has made a label, and has not copied it from the workload's labels. That is true of facts that it
// computes for each container, and of the annotations that it passes on under a prefix.
func IsDerived(label string) bool {
	origin, _, _ := CutTeamSetting(label)
	return origin != InLabel || slices.Contains(derived, label)
}
