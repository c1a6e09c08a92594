package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// ForSidecar returns the policy of a sidecar, which is any container beside a workload's main one. The argument container is the sidecar's
// name. service and labels are those of the main container, whose name is in the label tidemark.dev/main-container.
//
// The result is put together in two steps:
//
//  1. It starts from the first policy that lists the sidecar under containers, which the code calls named. Without one it starts from the
//     built-in values, and no limit of the sidecar is lowered.
//  2. The fields that say what may be changed, and when, come from the main container's policy, unless named sets them (inherited).
//
// The rule (the method of sizing), the minimums and the maximums of the main container are not inherited, because they were written for
// another program. A sidecar never changes the number of replicas.
func (s *Set) ForSidecar(service, container string, labels map[string]string) *recommender.Policy {
	adapted := s.adapt(service, mainContainerIn(labels), labels)
	p := s.forSidecar(&adapted, service, container, labels)
	// Central is the policy without the team's annotations, and is nil if there are none. The sidecar needs that version too.
	if adapted.policy.Central != nil {
		p.Central = s.forSidecar(adapted.withoutSettings(), service, container, labels)
	}
	return p
}

// forSidecar builds the sidecar's policy from adapted, which is the main container's policy with its team's annotations.
func (s *Set) forSidecar(adapted *adaptation, service, container string, labels map[string]string) *recommender.Policy {
	main, named := adapted.policy, s.findSidecar(service, container, labels)
	p := builtIn
	p.Name = main.Name
	if named != nil {
		p = named.policy
	}
	for field, inherit := range inherited {
		if !s.gives(named, field) {
			inherit(&p, main)
		}
	}
	adapted.restrain(&p) // Allow no bolder mode or disruption than the team has chosen for its workload.
	adapted.applyOptOut(&p)
	// If the main container's CPU tracks the load by resizes in place, routine changes of the sidecar must not restart the pod either.
	p.MainFollowsLoad = main.Traits().FollowsLoad
	// The name of the main container may be unknown. Any policy that selects by that name may then be the workload's, so take the most
	// cautious values among them.
	if mainContainerIn(labels) == "" {
		for _, name := range s.MainContainers(service, labels) {
			if name == container {
				continue // This one is the sidecar.
			}
			possible := s.ForMain(service, name, labels)
			p.MainFollowsLoad = p.MainFollowsLoad || possible.Traits().FollowsLoad
			if !s.gives(named, "disruption") {
				p.Disruption = lesser(disruptionsByBoldness, p.Disruption, possible.Disruption)
			}
		}
	}
	// A workload with groups grows by getting further sets of replicas, and its own pods keep their size.
	if len(main.Groups.Templates) > 0 {
		p.Modes.CPU, p.Modes.Memory = recommender.ModeObserveOnly, recommender.ModeObserveOnly
		for _, r := range []size.Resource{size.CPU, size.Memory} {
			p.ModeMessages[r] = fmt.Sprintf("the policy of its workload has groups, so its %s stays until its owner changes it", r)
		}
	}
	if named == nil {
		p.UnnamedSidecar = container
	}
	p.ForSidecar, p.Remarks = true, teamReasons(adapted.sidecarSettings())
	p.Modes.Replicas, p.Min.Replicas, p.Max.Replicas, p.Groups.Templates = recommender.ModeOff, 0, 0, nil
	p.ModeMessages[size.Replicas] = "a sidecar has the replicas of its workload"
	return &p
}

// mainContainerIn returns the name of the main container from the labels of a sidecar, or "" if it is unknown.
func mainContainerIn(labels map[string]string) string { return labels[labelname.MainContainer] }

// inherited are the fields that a sidecar takes from the main container's policy, unless its own gives them.
var inherited = map[string]func(sidecar, main *recommender.Policy){
	"mode.cpu":    func(sidecar, main *recommender.Policy) { sidecar.Modes.CPU = main.Modes.CPU },
	"mode.memory": func(sidecar, main *recommender.Policy) { sidecar.Modes.Memory = main.Modes.Memory },
	"lower_hours": func(sidecar, main *recommender.Policy) { sidecar.LowerHours = main.LowerHours },
	"disruption":  func(sidecar, main *recommender.Policy) { sidecar.Disruption = main.Disruption },

	"signals.kill":       func(sidecar, main *recommender.Policy) { sidecar.Signals.Kill = main.Signals.Kill },
	"signals.refusal":    func(sidecar, main *recommender.Policy) { sidecar.Signals.Refusal = main.Signals.Refusal },
	"signals.near_limit": func(sidecar, main *recommender.Policy) { sidecar.Signals.NearLimit = main.Signals.NearLimit },
	"signals.pressure":   func(sidecar, main *recommender.Policy) { sidecar.Signals.Pressure = main.Signals.Pressure },
	"signals.cpu":        func(sidecar, main *recommender.Policy) { sidecar.Signals.CPU = main.Signals.CPU },
}

// ExplainSidecar is like ExplainMain, for the policy that ForSidecar returns.
func (s *Set) ExplainSidecar(service, container string, labels map[string]string) []Value {
	main, named := s.adapt(service, mainContainerIn(labels), labels), s.findSidecar(service, container, labels)
	return explain(s.ForSidecar(service, container, labels), &teamRules{}, func(field string) string {
		switch {
		case inherited[field] != nil && !s.gives(named, field):
			return "workload: " + main.source(field)
		case named == nil || strings.HasSuffix(field, ".replicas"):
			return "built in"
		default:
			return source(s.places, named.path, field)
		}
	})
}

// findSidecar returns the first policy that names a container, or nil.
func (s *Set) findSidecar(service, container string, labels map[string]string) *entry {
	for _, entry := range s.entries {
		if entry.matchContainer(container) && entry.match(service, labels) {
			return entry
		}
	}
	return nil
}

// gives reports whether a policy in the file sets a field itself, and does not only inherit it from the defaults. It is false for nil.
func (s *Set) gives(e *entry, field string) bool {
	if e == nil {
		return false
	}
	_, ok := findPlace(s.places, e.path, field)
	return ok
}

// containerGlob is a glob for names of containers.
type containerGlob struct{ glob }

func (g *containerGlob) Set(text string) error {
	if text == "" || strings.ContainsAny(text, "/:{, ") {
		return fmt.Errorf(`%.40q matches no container: write a list of names or globs, such as [istio-proxy, "log-*"]`, text)
	}
	return g.glob.Set(text)
}

// coversContainers reports whether the policy is for every container that the other one is for.
func (e *entry) coversContainers(other *entry) bool {
	for _, container := range other.containers {
		if !slices.ContainsFunc(e.containers, func(g containerGlob) bool { return g.covers(container.text) }) {
			return false
		}
	}
	if len(e.containers) == 0 {
		return true // The other policy has passed the loop, so it lists none either. Both are for all main containers.
	}
	// e is only for the containers that it lists, and for main containers among them only with include_main.
	return len(other.containers) > 0 && (e.includesMain || !other.includesMain)
}

// MainContainers is for a service whose main container has an unknown name. It returns the names and globs of main containers with which
// the service would get another policy, because a policy with include_main selects by them.
func (s *Set) MainContainers(service string, labels map[string]string) (names []string) {
	for _, e := range s.entries {
		if !e.includesMain || e.matchMain("") || !e.match(service, labels) {
			continue
		}
		for _, g := range e.containers {
			if s.find(service, g.text, labels) == e {
				names = append(names, g.text)
			}
		}
	}
	return names
}
