package policy

import (
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
)

// Value is a value of a policy, as the file spells it, and who gives it: the policy, the defaults, or nothing in the file.
type Value struct {
	Field  string `json:"field"`
	Value  string `json:"value"`
	Source string `json:"source"`
}

// Explain returns every value of the policy of a service that has an effect.
func (s *Set) Explain(service string, labels map[string]string) []Value {
	entry := s.find(service, labels)
	return explain(&entry.policy, func(field string) string { return source(s.places, entry.path, field) })
}

func explain(policy *recommender.Policy, sourceOf func(field string) string) []Value {
	var values []Value
	unused := unused(policy)
	for field, value := range policyFields(policy).leaves {
		if unused[field] == "" {
			values = append(values, Value{field, fmt.Sprint(value), sourceOf(field)})
		}
	}
	return values
}

// leaves yields the path of each field that has no fields itself, and what it holds.
func (f fields) leaves(yield func(path string, value any) bool) {
	for _, field := range f {
		inner, ok := field.to.(interface{ parts() fields })
		if !ok {
			if !yield(field.name, field.to) {
				return
			}
			continue
		}
		for path, value := range inner.parts().leaves {
			if !yield(field.name+"."+path, value) {
				return
			}
		}
	}
}

// source says who gives a field of a part of the file, such as policies[0].
func source(places map[string]place, part, field string) string {
	if where, ok := findPlace(places, part, field); ok && part != "defaults" {
		return fmt.Sprintf("policy, line %d", where.line)
	}
	if where, ok := findPlace(places, "defaults", field); ok {
		return fmt.Sprintf("defaults, line %d", where.line)
	}
	return "built in"
}

// findPlace returns where a part of the file gives a field, alone or together with others.
func findPlace(places map[string]place, part, field string) (place, bool) {
	for end := len(field); end > 0; end = strings.LastIndexAny(field[:end], ".[") {
		if where, ok := places[part+"."+field[:end]]; ok {
			return where, true
		}
	}
	return place{}, false
}
