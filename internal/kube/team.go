package kube

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// Tidemark sizes each service, which is one container of a workload, by a set of rules called its policy. A team can change that policy
// with settings, which are annotations such as tidemark.dev/mode. This file passes them to the server in three steps:
//  1. TeamSettingsIn and TeamSettingsOf read the settings of one object: a workload, a pod or a namespace.
//  2. Or merges those of two objects that belong together, such as a workload and the custom resource that owns it.
//  3. teamLabels turns them into labels of the service. The name of a label says on which object the setting was found, its origin. The
//     annotation tidemark.dev/mode of a workload becomes the label tidemark.dev/workload.mode.
//
// Teams may also write a setting as a Kubernetes label. The Kubernetes labels of a workload are copied to its services anyway, under their
// own names. Those of other objects are not, so they are read like annotations.
//
// Two settings get special care. A hold stops all changes until a date, and the opt-out forbids changes altogether. A source is the
// component that reads the objects, from the API server or from Prometheus.

// TeamSettings are what a team has written into the annotations of one object. If IsKnown is false, the source cannot see all annotations
// of the object, and Values may be incomplete.
type TeamSettings struct {
	IsKnown bool
	Values  map[string]string // by their names without the prefix "tidemark.dev/"

	fromLabels []string // the names of the Values that were read from labels instead of annotations
}

// otherAnnotations have labelname.OwnPrefix, but say nothing about the policy. Any other annotation with that prefix that is no setting is
// taken for a misspelled setting.
var otherAnnotations = []string{
	"follow-memory", "delete-volumes", "hand-over", "workload", "service", // People write these.
	"copy", "replicas", "revision", "template-size", // The agent writes these.
}

// memorySetting is the setting in which a team states how much memory its database or runtime is configured to use.
const memorySetting = "memory-setting"

// maxUnknownSettings is how many misspelled settings of an object are passed on. One is enough for the server to stop scale-downs.
const maxUnknownSettings = 4

// TeamSettingsIn returns the settings among the annotations of an object. It does not check their values, as only the server knows
// what the policy allows. An empty annotation counts as absent, which is also how Prometheus shows it.
func TeamSettingsIn(annotations map[string]string) TeamSettings {
	// known has the keys of valid settings, and unknown has those that look like misspelled ones.
	var known, unknown []string
	for key, value := range annotations {
		name, isOwn := strings.CutPrefix(key, labelname.OwnPrefix)
		switch {
		case key == OptOutAnnotation:
			known = append(known, key)
		case value != "" && labelname.HasWrongDomain(key): // such as tidemark.io/mode
			unknown = append(unknown, key)
		case !isOwn, value == "", slices.Contains(otherAnnotations, name): // It is no setting.
		case labelname.IsTeamName(name):
			known = append(known, key)
		default:
			unknown = append(unknown, key)
		}
	}
	settings := TeamSettings{IsKnown: true}
	if len(known)+len(unknown) == 0 {
		return settings
	}
	slices.Sort(unknown)
	settings.Values = map[string]string{}
	for _, key := range slices.Concat(known, unknown[:min(len(unknown), maxUnknownSettings)]) {
		settings.Values[strings.TrimPrefix(key, labelname.OwnPrefix)] = model.ValidText(annotations[key], model.MaxNameLength)
	}
	if OptsOut(annotations) { // An opt-out with an empty value counts too, but an empty label would get lost.
		settings.Values[labelname.OptOut] = "true"
	}
	return settings
}

// TeamSettingsOf is like TeamSettingsIn, and adds the settings among the object's labels. It is for an object such as a pod, whose labels
// are not copied to the service anyway. An annotation wins over a label, except that it cannot cancel an opt-out.
func TeamSettingsOf(annotations, labels map[string]string) TeamSettings {
	settings := TeamSettingsIn(annotations)
	for name, value := range TeamSettingsIn(labels).Values {
		isOptOut := name == labelname.OptOut && value == "true"
		isSetting := labelname.IsTeamName(name) || labelname.HasWrongDomain(name) // There are other labels with our prefix.
		if !isSetting || (settings.Values[name] != "" && !isOptOut) {
			continue
		}
		if settings.Values == nil {
			settings.Values = map[string]string{}
		}
		settings.Values[name] = value
		if !isOptOut {
			settings.fromLabels = append(settings.fromLabels, name)
		}
	}
	slices.Sort(settings.fromLabels)
	return settings
}

// Or adds the settings of another object, such as the custom resource that owns a workload. Where both have one, the first wins, except
// that it neither shortens a hold nor cancels an opt-out.
func (s TeamSettings) Or(other TeamSettings) TeamSettings {
	both := TeamSettings{IsKnown: s.IsKnown || other.IsKnown, Values: map[string]string{}, fromLabels: slices.Clone(s.fromLabels)}
	maps.Copy(both.Values, s.Values)
	for name, value := range other.Values {
		// Compared as strings, a later date is greater than an earlier one, and "true" is greater than "false".
		isStricter := (name == labelname.HoldUntil || name == labelname.OptOut) && value > s.Values[name]
		if s.Values[name] != "" && !isStricter {
			continue
		}
		both.Values[name] = value
		if slices.Contains(other.fromLabels, name) {
			both.fromLabels = append(both.fromLabels, name)
		}
	}
	return both
}

// Unread returns those of the settings that are missing from the labels of a service. The agent, which resizes pods, calls it with the
// settings of a custom resource, to find those that the source has not seen and the server therefore ignores. The opt-out is never
// returned, because the agent obeys it without the server.
func (s TeamSettings) Unread(labels map[string]string) TeamSettings {
	s.Values = maps.Clone(s.Values)
	maps.DeleteFunc(s.Values, func(name, _ string) bool {
		// The memory setting is only about the main container. A service with the label MainContainer is a sidecar.
		isOfOtherContainer := name == memorySetting && labels[labelname.MainContainer] != ""
		isRead := labels[string(labelname.OnWorkload)+name]+labels[string(labelname.OnPods)+name]+labels[string(labelname.InLabel)+name] != ""
		return isRead || isOfOtherContainer || name == labelname.OptOut || labels[name] != ""
	})
	return s
}

// MayLackSettings reports whether the source of a service does not read all objects that may have settings for it.
func MayLackSettings(r *tidemarkv1.Recommendation) bool {
	// Only a source that reads the API server knows UIDs.
	isFromAPIServer := r.GetWorkload().GetUid() != ""
	return !isFromAPIServer || r.GetLabels()[model.LabelsMissing] != "" || r.GetLabels()[labelname.AnnotationsMissing] != ""
}

// IsOff reports whether the mode is off.
func (s TeamSettings) IsOff() bool { return s.Values["mode"] == "off" }

// Holds reports whether there is a hold that has not ended. One whose value is no date never ends.
func (s TeamSettings) Holds(now time.Time) bool {
	day, ok := s.Values[labelname.HoldUntil]
	until, err := time.Parse(time.DateOnly, day)
	return ok && (err != nil || now.Before(until))
}

// OptsOut reports whether the object has opted out.
func (s TeamSettings) OptsOut() bool { return s.Values[labelname.OptOut] == "true" }

// AddTo adds the settings to the labels of a service.
func (s TeamSettings) AddTo(labels map[string]string, origin labelname.Origin) {
	for name, value := range s.Values {
		labels[string(origin)+name] = value
	}
}

// teamLabels returns the labels with the settings of the workload's team. Those that the source cannot see stay as they were in the
// previous allocation, which may be nil.
func (w *Workload) teamLabels(previous *tidemarkv1.Allocation) map[string]string {
	if !model.SameWorkload(previous.GetWorkload(), w.ToAPI("")) {
		previous = nil
	}
	labels := map[string]string{}
	// add adds the settings of one origin. If they are not fully known, the previous labels of that origin are kept too.
	add := func(origin labelname.Origin, settings TeamSettings) {
		for name, value := range previous.GetLabels() {
			if !settings.IsKnown && strings.HasPrefix(name, string(origin)) {
				labels[name] = value
			}
		}
		settings.AddTo(labels, origin)
	}
	add(labelname.OnWorkload, w.withoutCopiedLabels(w.Team))
	add(labelname.OnPods, w.PodsTeam())
	add(labelname.OnNamespace, w.NamespaceTeam)
	// podLabels reports the memory setting, as labelname.MemorySetting.
	delete(labels, string(labelname.OnWorkload)+memorySetting)
	delete(labels, string(labelname.OnPods)+memorySetting)
	if hasTeamLabel(labels) || hasTeamLabel(w.Labels) {
		labels[labelname.HasTeamSettings] = "true"
	}
	labels[labelname.AnnotationsMissing] = w.AnnotationsMissing
	return labels
}

// PodsTeam returns the settings of the newest pod whose annotations are known. During a rollout, that has the latest template.
func (w *Workload) PodsTeam() TeamSettings {
	newest := &Pod{}
	for i := range w.Pods {
		if p := &w.Pods[i]; p.Team.IsKnown && !p.Created.Before(newest.Created) {
			newest = p
		}
	}
	return w.withoutCopiedLabels(newest.Team)
}

// withoutCopiedLabels drops each setting that was read from a label which the workload has too, as the workload's services have that label
// anyway. Charts and operators copy labels between a workload and its pods. Such a copy may be outdated, or may only be a label by which a
// policy selects services.
func (w *Workload) withoutCopiedLabels(settings TeamSettings) TeamSettings {
	for _, name := range settings.fromLabels {
		if _, isCopy := w.Labels[labelname.OwnPrefix+name]; isCopy {
			settings.Values = maps.Clone(settings.Values)
			delete(settings.Values, name)
		}
	}
	return settings
}

func hasTeamLabel(labels map[string]string) bool {
	for name := range labels {
		if _, _, ok := labelname.CutTeamSetting(name); ok {
			return true
		}
	}
	return false
}
