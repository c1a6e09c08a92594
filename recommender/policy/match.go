package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file decides which services a policy is for, by its globs for names, labels and containers. It also finds a policy that an earlier
// one hides, and a service that may have got the wrong policy because its labels are missing.
//
// An entry is one policy of the file with its selectors, and a service gets the first entry that matches. A service is one container of a
// workload. Its name has the form tenant/name, such as prod/orders.

// glob is a pattern for a label's value or a container's name.
type glob struct {
	text    string
	prefix  string // the text before the first wildcard, with which every match begins
	matcher func(pattern, text string) bool
}

func (g *glob) String() string { return g.text }
func (g *glob) Set(text string) error {
	if err := nameglob.Check(text); err != nil {
		return err
	}
	*g = glob{text: text, prefix: text, matcher: nameglob.MatchValue}
	if end := strings.IndexAny(text, nameglob.Wildcards); end >= 0 {
		g.prefix = text[:end]
	}
	return nil
}

func (g *glob) match(text string) bool {
	// Avoid the slower matcher if the glob has no wildcard, or if the text lacks the prefix and so cannot match.
	if len(g.prefix) == len(g.text) || !strings.HasPrefix(text, g.prefix) {
		return text == g.text
	}
	return g.matcher(g.text, text)
}

// covers reports whether g matches everything that the glob narrow matches. It tries narrow as plain text: prod-* matches the text
// "prod-eu-*", and so covers that glob. The trick is wrong for some wildcards, as prod-? matches the text "prod-*" too. In those cases the
// result is false unless the globs are equal.
func (g *glob) covers(narrow string) bool {
	if !strings.HasPrefix(narrow, g.prefix) {
		return false
	}
	isLiteral := !strings.ContainsAny(narrow, nameglob.Wildcards)
	canTryAsText := !strings.ContainsAny(g.text, `?[\`) && !strings.ContainsAny(narrow, `[\`)
	return g.text == narrow || ((isLiteral || canTryAsText) && g.match(narrow))
}

// serviceGlob is a glob for names of services.
type serviceGlob struct{ glob }

func (g *serviceGlob) Set(text string) error {
	if err := nameglob.CheckService(text); err != nil {
		return err
	}
	err := g.glob.Set(text)
	g.matcher = nameglob.Match
	return err
}

// labelGlobs are names of labels with globs for their values.
type labelGlobs []labelGlob

type labelGlob struct {
	name  string
	alias string // the name as kube-state-metrics rewrites it, such as app_kubernetes_io_name
	glob
}

func (l *labelGlob) lookUp(labels map[string]string) (value string, ok bool) {
	if value, ok = labels[l.name]; !ok && l.alias != l.name {
		value, ok = labels[l.alias]
	}
	return value, ok
}

func (l *labelGlobs) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	for _, pair := range r.Pairs(n, "tier") { // "tier" is the example of a key in error messages.
		label := labelGlob{name: pair.Key.Value, alias: labelname.ViaPrometheus(pair.Key.Value)}
		r.Read(pair.Value, &label)
		*l = append(*l, label)
	}
}

func (e *entry) matchService(service string) bool {
	return len(e.services) == 0 || slices.ContainsFunc(e.services, func(g serviceGlob) bool { return g.match(service) })
}

func (e *entry) matchContainer(container string) bool {
	return slices.ContainsFunc(e.containers, func(g containerGlob) bool { return g.match(container) })
}

// matchMain reports whether the policy can be for a main container of that name. A policy without selectors is only for teams that choose
// it by name. One that lists containers is only for sidecars, unless it has include_main.
func (e *entry) matchMain(container string) bool {
	if e.isOnlyByName {
		return false
	}
	return len(e.containers) == 0 || e.includesMain && e.matchContainer(container)
}

func (e *entry) match(service string, labels map[string]string) bool {
	if !e.matchService(service) {
		return false
	}
	for i := range e.labels {
		if value, ok := e.labels[i].lookUp(labels); !ok || !e.labels[i].match(value) {
			return false
		}
	}
	return true
}

func (e *entry) selectors() int { return len(e.services) + len(e.labels) + len(e.containers) }

// covers reports whether the policy matches every service that the other one matches. Rare cases are missed.
func (e *entry) covers(other *entry) bool {
	if e.isOnlyByName || other.isOnlyByName {
		return false
	}
	if !e.coversContainers(other) {
		return false
	}
	for _, label := range e.labels {
		if !slices.ContainsFunc(other.labels, func(l labelGlob) bool { return l.name == label.name && label.covers(l.text) }) {
			return false
		}
	}
	if len(e.services) == 0 {
		return true
	}
	services := other.services
	if len(services) == 0 {
		services = []serviceGlob{{glob{text: "*/*"}}} // A policy without globs for names is for all names.
	}
	for _, service := range services {
		if !slices.ContainsFunc(e.services, func(g serviceGlob) bool { return g.covers(service.text) }) {
			return false
		}
	}
	return true
}

// LabelNames returns the sorted names of all labels that a policy selects by. The slice is shared and must not be changed.
func (s *Set) LabelNames() []string { return s.labelNames }

// Uncertain returns an error if a service may have got the wrong policy. Such a service should not be scaled down. There are three cases:
//
//   - labelsMissing says that its labels could not all be read, and an earlier policy selects by a label that is absent.
//   - Its name is not of the form tenant/name, and resembles a pattern of an earlier policy.
//   - Its team may adapt the policy with annotations, and those could not be read.
//
// For a sidecar, container is its name, and service and labels are those of the main container. Otherwise container is empty.
func (s *Set) Uncertain(service, container string, labels map[string]string, labelsMissing bool) error {
	if container != "" {
		if err := s.uncertain(service, labels, labelsMissing, func(e *entry) bool { return e.matchContainer(container) }); err != nil {
			return err
		}
	}
	// A sidecar inherits some fields, such as the mode, from the main container's policy. So that policy has to be certain too.
	main := mainContainerIn(labels)
	if err := s.checkAnnotations(service, main, labels); err != nil {
		return err
	}
	return s.uncertain(service, labels, labelsMissing, func(e *entry) bool { return e.matchMain(main) })
}

// UncertainMain is like Uncertain, but container is the name of the main container, or empty if that is unknown. It also fails if the name
// is unknown and a policy selects by it.
func (s *Set) UncertainMain(service, container string, labels map[string]string, labelsMissing bool) error {
	if container == "" {
		if names := s.MainContainers(service, labels); len(names) > 0 {
			return &selectorError{
				details: fmt.Sprintf("it has another policy if its main container is %s, but that name is unknown: let the source report the "+
					"workload, or pass --container to policy explain", strings.Join(names, " or ")),
				public: "its policy depends on the name of its main container, which is unknown: let the source report the workload",
			}
		}
	}
	if err := s.checkAnnotations(service, container, labels); err != nil {
		return err
	}
	return s.uncertain(service, labels, labelsMissing, func(e *entry) bool { return e.matchMain(container) })
}

// uncertain checks each policy before the one that matches the service, and returns the first doubt.
func (s *Set) uncertain(service string, labels map[string]string, labelsMissing bool, isForContainer func(*entry) bool) error {
	if !labelsMissing && strings.Count(service, "/") == 1 {
		return nil
	}
	for _, e := range s.entries {
		if !isForContainer(e) {
			continue
		}
		if e.match(service, labels) {
			break
		}
		if err := e.uncertain(service, labels, labelsMissing); err != nil {
			return err
		}
	}
	return nil
}

// uncertain takes a policy that does not match a service. It returns an error if the policy may still be meant for it, and otherwise nil.
func (e *entry) uncertain(service string, labels map[string]string, labelsMissing bool) error {
	absent := ""
	for _, label := range e.labels {
		value, ok := label.lookUp(labels)
		if !ok && labelsMissing {
			absent = label.name
		} else if !ok || !label.match(value) {
			return nil
		}
	}
	// The name matches and no label contradicts the policy, so only the absent label has kept it from matching.
	if e.matchService(service) {
		const remedy = "restore the labels, or select the service by name in an earlier policy"
		return &selectorError{
			details: fmt.Sprintf("policy %s selects by the label %q, which could not be read: %s", e.policy.Name, absent, remedy),
			public:  "another policy selects by a label that could not be read: " + remedy,
		}
	}
	for _, g := range e.services {
		if nameglob.Resembles(g.text, service) {
			if !strings.Contains(service, "/") {
				service = "*/" + service
			}
			remedy := fmt.Sprintf("add a pattern such as %q to this or an earlier policy", service)
			return &selectorError{
				details: fmt.Sprintf("policy %s may be meant, but its pattern %q is for names of another form: %s", e.policy.Name, g.text, remedy),
				public:  "another policy may be meant, but its pattern is for names of another form: " + remedy,
			}
		}
	}
	return nil
}

// selectorError says that another policy may be meant for a service. details quotes that policy's name or selectors, which may belong to
// another tenant. public says the same without them.
type selectorError struct{ details, public string }

func (e *selectorError) Error() string { return e.details }

// PublicMessage returns what the tenant of a service may read of an error of Uncertain or UncertainMain. The error's own text is only for
// those who may read the whole policy file.
func PublicMessage(err error) string {
	if selector, ok := errors.AsType[*selectorError](err); ok {
		return selector.public
	}
	return err.Error()
}
