package policy

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

const wildcards = `*?[\`

// glob is a pattern of path.Match.
type glob struct {
	text   string
	prefix string // of everything that matches
}

func (g *glob) String() string { return g.text }
func (g *glob) Set(text string) error {
	if _, err := path.Match(text, ""); err != nil {
		return fmt.Errorf(`%.40q is not a glob: close each [ with ], and put \ in front of a character that stands for itself`, text)
	}
	*g = glob{text: text, prefix: text}
	if end := strings.IndexAny(text, wildcards); end >= 0 {
		g.prefix = text[:end]
	}
	return nil
}

func (g *glob) match(text string) bool {
	if len(g.prefix) == len(g.text) || !strings.HasPrefix(text, g.prefix) {
		return text == g.text
	}
	matched, _ := path.Match(g.text, text) // Set has found all errors
	return matched
}

// covers reports whether a glob matches everything that a narrower one matches. Mostly that is so if it matches the text of the
// narrower one, wildcards and all. Rare cases are missed.
func (g *glob) covers(narrow string) bool {
	if !strings.HasPrefix(narrow, g.prefix) {
		return false
	}
	literal := !strings.ContainsAny(narrow, wildcards)
	comparable := !strings.ContainsAny(g.text, `?[\`) && !strings.ContainsAny(narrow, `[\`)
	return g.text == narrow || (literal || comparable) && g.match(narrow)
}

// serviceGlob is a glob for keys of services, which have one slash.
type serviceGlob struct{ glob }

func (g *serviceGlob) Set(text string) error {
	if strings.Count(text, "/") != 1 {
		return fmt.Errorf(`%.40q matches no service: write tenant/name, such as "prod/orders-*"; a * does not match the slash`, text)
	}
	if strings.Contains(text, "{") {
		return fmt.Errorf(`%.40q matches no service, as braces are no wildcards: write a list such as ["prod/orders", "prod/users"]`, text)
	}
	return g.glob.Set(text)
}

// labelGlobs are names of labels with globs for their values.
type labelGlobs []labelGlob

type labelGlob struct {
	name string
	glob
}

// Set replaces slashes, which a * of path.Match does not match.
func (l *labelGlob) Set(text string) error {
	return l.glob.Set(strings.ReplaceAll(text, "/", "|"))
}

func (l *labelGlob) match(value string) bool {
	return l.glob.match(strings.ReplaceAll(value, "/", "|"))
}

func (l *labelGlobs) read(r *reader, n node) {
	for _, pair := range r.pairs(n, "tier") {
		label := labelGlob{name: pair.name.Value}
		r.read(pair.value, &label)
		*l = append(*l, label)
	}
}

func (e *entry) match(service string, labels map[string]string) bool {
	if len(e.services) > 0 && !slices.ContainsFunc(e.services, func(g serviceGlob) bool { return g.match(service) }) {
		return false
	}
	for i := range e.labels {
		if value, ok := labels[e.labels[i].name]; !ok || !e.labels[i].match(value) {
			return false
		}
	}
	return true
}

// covers reports whether the policy matches every service that the other one matches. Rare cases are missed.
func (e *entry) covers(other *entry) bool {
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
		services = []serviceGlob{{glob{text: "*/*"}}}
	}
	for _, service := range services {
		if !slices.ContainsFunc(e.services, func(g serviceGlob) bool { return g.covers(service.text) }) {
			return false
		}
	}
	return true
}
