package labelname

import (
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
)

// An Origin is a place where the team that owns a service can write its settings, such as tidemark.dev/min-memory. Sources pass each
// setting on as a label of the service, whose name begins with the Origin: tidemark.dev/workload.min-memory for an annotation of the
// workload.
//
// An annotation does not become the label of its own name. A policy that selects services by that label would take the annotation for it,
// and so let teams choose what the platform has not offered. The name also tells which object has a wrong value.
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

// OptOut is the name of the opt-out, without OwnPrefix. Sources pass it on like a setting, but no policy has to allow it.
const OptOut = "opt-out"

// HoldUntil is the name of a hold, without OwnPrefix.
const HoldUntil = "hold-until"

// Statements are the names, without OwnPrefix, of what is read from the same places as TeamSettings but is no part of a policy. No
// policy has to allow them.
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

// FindOptOut returns where a service has opted out, if it has. Any value but "false" counts. That value cancels only the opt-out of the
// namespace, as the Kubernetes agent heeds each one that it sees on a workload.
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
	// The agent's own annotations, such as boost.tidemark.dev/CONTAINER, begin with another word.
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

// IsDerived reports whether sources compute a label anew for each container, so that it is none of the workload's own.
func IsDerived(label string) bool {
	origin, _, _ := CutTeamSetting(label)
	return origin != InLabel || slices.Contains(derived, label)
}
