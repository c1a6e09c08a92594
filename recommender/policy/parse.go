package policy

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/recommender"
)

// Parse reads the content of a policy file. The name stands in front of each problem.
func Parse(name string, data []byte) (*Set, error) {
	r := &reader{places: map[string]place{}}
	set := &Set{places: r.places}
	if top, ok := r.document(data); ok {
		r.set(top, set)
	}
	if err := r.err(name); err != nil {
		return nil, err
	}
	for _, e := range set.entries {
		for _, label := range e.labels {
			set.labelNames = append(set.labelNames, label.name)
		}
	}
	slices.Sort(set.labelNames)
	set.labelNames = slices.Compact(set.labelNames)
	return set, nil
}

// document returns the top of the only YAML document in the data.
func (r *reader) document(data []byte) (node, bool) {
	const most = 1 << 20
	top := node{Node: &yaml.Node{Line: 1, Column: 1}}
	if len(data) > most {
		r.fail(top, "the file has %d bytes: write at most %d", len(data), most)
		return top, false
	}
	var first, second yaml.Node
	loader, err := yaml.NewLoader(bytes.NewReader(data))
	if err == nil {
		err = loader.Load(&first)
	}
	if errors.Is(err, io.EOF) {
		r.fail(top, "the file is empty: write defaults, policies or both")
		return top, false
	}
	if err == nil {
		err = loader.Load(&second)
	}
	switch {
	case err == nil:
		r.fail(node{Node: &second}, "a second document begins: write everything into one, without another ---")
		return top, false
	case !errors.Is(err, io.EOF):
		r.syntax(data, err)
		return top, false
	}
	top.Node = first.Content[0]
	return top, true
}

// syntax notes that the data is not YAML.
func (r *reader) syntax(data []byte, err error) {
	loadErr, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		loadErr = &yaml.LoadError{Message: err.Error()}
	}
	remedy := "correct the line"
	for _, known := range remedies {
		if strings.Contains(loadErr.Message, known.message) {
			remedy = known.remedy
			break
		}
	}
	where := &yaml.Node{Line: loadErr.Mark.Line, Column: loadErr.Mark.Column}
	if strings.HasPrefix(remedy, "close") { // what was opened there
		where.Line, where.Column = loadErr.ContextMark.Line, loadErr.ContextMark.Column
	}
	if where.Line == 0 { // not every error knows its line
		before := data[:min(loadErr.Mark.Index, len(data))]
		where.Line = 1 + bytes.Count(before, []byte("\n"))
		where.Column = len(before) - bytes.LastIndexByte(before, '\n')
	}
	r.fail(node{Node: where}, "not YAML: %s: %s", loadErr.Message, remedy)
}

// remedies say what to do about a message of the YAML parser.
var remedies = []struct{ message, remedy string }{
	{"mapping values are not allowed", "put the text into quotes if it has a colon, or begin a new line"},
	{"did not find expected key", "indent it like the fields beside it, and close the quotes and brackets above"},
	{"did not find expected '-' indicator", "indent it like the items beside it"},
	{"did not find expected ',' or ']'", "close the list with ]"},
	{"did not find expected ',' or '}'", "close the map with }"},
	{"found unexpected end of stream", "close the quotes"},
	{"could not find expected ':'", `write a field as "name: value"`},
	{"unknown anchor", `put a glob that begins with * into quotes, such as "*/orders"`},
	{"found character that cannot start any token", "put the text into quotes; indent with spaces, not with tabs"},
	{"UTF-8", "save the file as UTF-8"},
	{"control characters", "remove the character"},
}

func (r *reader) set(top node, set *Set) {
	defaults := &entry{path: "defaults", policy: builtIn}
	var policies unread
	r.read(top, fields{
		{"hold", (*toggle)(&set.Hold)},
		{"defaults", policyFields(&defaults.policy)},
		{"policies", &policies},
	})
	r.check(defaults.path, &defaults.policy)
	if policies.Node != nil {
		for _, item := range r.items(policies.node) {
			before := len(r.problems)
			entry := r.entry(item, defaults.policy)
			r.checkMatch(item, entry, set.entries)
			if len(r.problems) == before {
				set.entries = append(set.entries, entry)
			}
		}
	}
	set.entries = append(set.entries, defaults)
}

// unread keeps a node for later.
type unread struct{ node }

func (u *unread) read(_ *reader, n node) { u.node = n }

// entry reads a policy. What it does not give comes from the defaults.
func (r *reader) entry(n node, defaults recommender.Policy) *entry {
	e := &entry{path: n.path, policy: defaults}
	e.policy.Name = ""
	r.read(n, append(fields{
		{"name", (*name)(&e.policy.Name)},
		{"services", list[serviceGlob]{to: &e.services, value: func(g *serviceGlob) any { return g }}},
		{"labels", &e.labels},
		{"containers", list[containerGlob]{to: &e.containers, value: func(g *containerGlob) any { return g }}},
	}, policyFields(&e.policy)...))
	r.check(e.path, &e.policy)
	return e
}
