package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// TeamSetting is an annotation or a label by which a team adapts the policy of its service, and what has become of it.
type TeamSetting struct {
	Name    string // such as tidemark.dev/min-memory
	Origin  string // "workload", "pod" or "namespace" for an annotation, or "label"
	Value   string // as the team wrote it
	Outcome TeamOutcome
	Message string // a sentence about the setting, unless it is applied
}

// TeamOutcome says what has become of a team's setting.
type TeamOutcome string

// The outcomes.
const (
	TeamApplied    TeamOutcome = "applied"
	TeamCut        TeamOutcome = "cut"        // it applies only as far as the platform's policy for the service allows
	TeamOverridden TeamOutcome = "overridden" // another setting of the team wins
	TeamIgnored    TeamOutcome = "ignored"    // that policy does not let teams set it
	TeamInvalid    TeamOutcome = "invalid"    // it is wrong, and the service is not scaled down until it is corrected
)

// TeamSettings returns the settings of a service's team, with their outcomes. Annotations arrive among the labels, under names such as
// tidemark.dev/workload.min-memory. container is the name of the main container, or empty if that is unknown.
func (s *Set) TeamSettings(service, container string, labels map[string]string) (all []TeamSetting) {
	for _, setting := range s.adapt(service, container, labels).settings {
		all = append(all, setting.TeamSetting)
	}
	return all
}

// SidecarTeamSettings is like TeamSettings, for the sidecars of a service. It leaves out what is only for the main container.
func (s *Set) SidecarTeamSettings(service string, labels map[string]string) (all []TeamSetting) {
	main := s.adapt(service, mainContainerIn(labels), labels)
	for _, setting := range main.sidecarSettings() {
		all = append(all, setting.TeamSetting)
	}
	return all
}

// setting is a TeamSetting while the policy is being adapted. Its Outcome is empty until it has been applied or set aside.
type setting struct {
	TeamSetting

	origin    labelname.Origin
	shortName string // the name without its prefix, such as min-memory
}

// maxSettings is how many settings of a service are read. All valid names in all origins together are fewer, so only misspelled ones are
// lost.
const maxSettings = 64

// readSettings returns the settings in labels. Where two set the same field, the one that takes precedence comes first.
func (s *Set) readSettings(labels map[string]string) (all []*setting) {
	for label, value := range labels {
		origin, name, ok := labelname.CutTeamSetting(label)
		if !ok || value == "" {
			continue
		}
		if _, isSelector := slices.BinarySearch(s.labelNames, label); isSelector {
			continue // A policy selects services by this label, so it is no setting.
		}
		const maxLength = 80 // No valid name or value is longer.
		name, value = phrase.Shorten(name, maxLength), phrase.Shorten(value, maxLength)
		fullName := labelname.OwnPrefix + name
		if labelname.HasWrongDomain(name) { // A name such as tidemark.io/mode still has its domain.
			fullName = name
		}
		all = append(all, &setting{TeamSetting{Name: fullName, Origin: origin.String(), Value: value}, origin, name})
	}
	slices.SortFunc(all, func(a, b *setting) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(b.Name, a.Name)) // Names descend, so that mode-cpu wins over mode.
	})
	return all[:min(len(all), maxSettings)]
}

// rank orders settings by precedence, lowest first: the workload's annotations, the pods', labels, and the namespace's. Misspelled settings
// come last.
func (s *setting) rank() int {
	rank := slices.Index(labelname.Origins, s.origin)
	if !s.isKnown() {
		return rank + len(labelname.Origins)
	}
	return rank
}

func (s *setting) isKnown() bool { return slices.Contains(labelname.TeamSettings, s.shortName) }

// suggestName returns the remedy for a name that is unknown.
func (s *setting) suggestName() string {
	if labelname.HasWrongDomain(s.Name) {
		_, name, _ := strings.Cut(s.Name, "/")
		return "did you mean " + labelname.OwnPrefix + name + "?"
	}
	if nearest := yamlfile.Nearest(s.shortName, slices.Concat(labelname.TeamSettings, labelname.Statements)); nearest != "" {
		return "did you mean " + nearest + "?"
	}
	return "write " + yamlfile.OneOf(labelname.TeamSettings)
}

// kind returns the word by which the policy's field teams.may_set allows the setting, such as "min" for min-memory.
func (s *setting) kind() string {
	kind, _, _ := strings.Cut(s.shortName, "-")
	return kind
}

// text returns the value without the line break that a block scalar of YAML ends with.
func (s *setting) text() string { return strings.TrimSpace(s.Value) }

// fields returns the fields of a policy that the setting sets, such as min.memory for min-memory.
func (s *setting) fields() []string {
	switch s.shortName {
	case "mode":
		return []string{"mode.cpu", "mode.memory", "mode.replicas"}
	case "profile":
		return []string{"rule"}
	default:
		return []string{strings.ReplaceAll(s.shortName, "-", ".")}
	}
}

func (s *setting) String() string { return s.origin.Describe(s.Name) }

// conclude sets an outcome other than TeamApplied, with the rest of a sentence about the setting.
func (s *setting) conclude(outcome TeamOutcome, format string, args ...any) {
	s.Outcome, s.Message = outcome, s.String()+" "+fmt.Sprintf(format, args...)
}

// noteCut notes what a service gets instead of what the setting asks for. A setting that gives several fields may be cut in each.
func (s *setting) noteCut(granted string) {
	if s.Outcome != TeamCut {
		s.conclude(TeamCut, "asks for %s, which is more than your platform allows: it gets %s", s.text(), granted)
	} else if !strings.Contains(s.Message, granted) {
		s.Message += ", " + granted
	}
}

func (s *setting) reject(err error) { s.conclude(TeamInvalid, "is wrong: %v", err) }

// teamReasons returns up to two reasons to show with the service's recommendations. One lists the invalid settings, and the other those
// that are cut or ignored.
func teamReasons(settings []*setting) (reasons []recommender.Reason) {
	add := func(code, consequence string, outcomes ...TeamOutcome) {
		var messages []string
		for _, s := range settings {
			if slices.Contains(outcomes, s.Outcome) {
				messages = append(messages, s.Message)
			}
		}
		const maxListed = 3
		if len(messages) > maxListed {
			messages = append(messages[:maxListed], fmt.Sprintf("and %d more", len(messages)-maxListed))
		}
		if len(messages) > 0 {
			reasons = append(reasons, recommender.Reason{Code: code, Message: consequence + strings.Join(messages, "; ")})
		}
	}
	add(reason.TeamSettingInvalid, "nothing is scaled down while ", TeamInvalid)
	add(reason.TeamSettingLimited, "", TeamCut, TeamIgnored)
	return reasons
}

// checkAnnotations fails if the team of a service may have settings that are unknown, because the source, which is the program that reports
// the service, cannot read annotations. The source then names what it lacks in a label: a Kubernetes resource, or a series of
// kube-state-metrics, whose names begin with kube_.
func (s *Set) checkAnnotations(service, container string, labels map[string]string) error {
	missing := labels[labelname.AnnotationsMissing]
	if missing == "" || !s.find(service, container, labels).teams.allowAnything() {
		return nil
	}
	remedy := "let the source list and watch them"
	if strings.HasPrefix(missing, "kube_") {
		remedy = "add Tidemark's annotations to kube-state-metrics' --metric-annotations-allowlist"
	}
	return fmt.Errorf("its team may have settings in %.80s, which could not be read: %s", missing, remedy)
}
