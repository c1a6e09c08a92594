package recommender

import (
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
)

func nameOf(function any) string {
	name := runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name()
	return name[strings.LastIndex(name, ".")+1:]
}

func (g guardrail) name() string {
	if g.delays != nil {
		return nameOf(g.delays)
	}
	return nameOf(g.holds)
}

// Guards returns the names of all caps, floors, remarks and guardrails.
func Guards() (names []string) {
	for _, stage := range slices.Concat(allStages.caps, allStages.remarks) {
		names = append(names, nameOf(stage))
	}
	for _, find := range allStages.floors {
		names = append(names, nameOf(find))
	}
	for _, g := range allStages.guardrails {
		names = append(names, g.name())
	}
	return names
}

func without[F any](name string, functions []F) []F {
	return slices.DeleteFunc(slices.Clone(functions), func(f F) bool { return nameOf(f) == name })
}

// DecideWithout is Decide without one of the Guards.
func DecideWithout(name string, p *Policy, h *History) Decision {
	s := &stages{
		caps: without(name, allStages.caps), floors: without(name, allStages.floors), remarks: without(name, allStages.remarks),
		guardrails: slices.DeleteFunc(slices.Clone(guardrails), func(g guardrail) bool { return g.name() == name }),
	}
	return s.decideAndReport(p, h, (*stages).addReports)
}

// DecideShuffled is Decide with the floors found in another order.
func DecideShuffled(seed uint64, p *Policy, h *History) Decision {
	s := allStages
	s.floors = slices.Clone(s.floors)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(s.floors), reflect.Swapper(s.floors))
	return s.decideAndReport(p, h, (*stages).addReports)
}

// FloorsByFunction returns the floors that each function finds, before the caps.
func FloorsByFunction(p *Policy, h *History) map[string][]Floor {
	floors := map[string][]Floor{}
	for _, find := range floorFuncs {
		floors[nameOf(find)] = newFacts(p, readHistory(p, h)).findFloors([]floorFunc{find})
	}
	return floors
}
