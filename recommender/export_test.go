package recommender

import (
	"reflect"
	"runtime"
	"slices"
	"strings"
)

func nameOf(function any) string {
	name := runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
	return name[strings.LastIndex(name, ".")+1:]
}

// Guards returns the names of all corrections and guardrails.
func Guards() (names []string) {
	for _, correct := range corrections {
		names = append(names, nameOf(correct))
	}
	for _, g := range guardrails {
		names = append(names, nameOf(g.holds))
	}
	return names
}

// DecideWithout is Decide without one of the Guards.
func DecideWithout(name string, p *Policy, h *History) Decision {
	return decide(p, h,
		slices.DeleteFunc(slices.Clone(corrections), func(correct func(*draft)) bool { return nameOf(correct) == name }),
		slices.DeleteFunc(slices.Clone(guardrails), func(g guardrail) bool { return nameOf(g.holds) == name }))
}
