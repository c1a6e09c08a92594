package labelname

import (
	"slices"
	"strings"
)

// An Origin is a place where a team can write its settings. Its value begins the names of the labels in which they travel.
//
// An annotation does not become the label of its own name. A policy that selects by that label would take the annotation for it, and
// so let teams choose what the platform has not offered. The name also tells which object has a wrong value.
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

const (
	// HasTeamSettings is "true" for a service from Kubernetes that has any, so that a watch can select those.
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

// CutTeamSetting returns the origin and the name of the setting in a label, if it has one. The name may be misspelled.
func CutTeamSetting(label string) (origin Origin, name string, ok bool) {
	own, ok := strings.CutPrefix(label, OwnPrefix)
	if !ok {
		return "", "", false
	}
	for _, origin := range []Origin{OnWorkload, OnPods, OnNamespace} {
		if name, ok := strings.CutPrefix(label, string(origin)); ok {
			return origin, name, true
		}
	}
	// Sources and people have other labels with our prefix, so only those count that begin or end like a setting.
	lower := strings.ToLower(own)
	resembles := func(kind string) bool { return strings.HasPrefix(lower, kind) || strings.HasSuffix(lower, "-"+kind) }
	return InLabel, own, slices.ContainsFunc(TeamSettingKinds, resembles) && !slices.Contains(derived, label)
}

// IsDerived reports whether sources compute a label anew for each container, so that it is none of the workload's own.
func IsDerived(label string) bool {
	if origin, _, ok := CutTeamSetting(label); ok {
		return origin != InLabel
	}
	return slices.Contains(derived, label)
}
