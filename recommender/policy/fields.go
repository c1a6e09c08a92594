package policy

import (
	"fmt"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file maps each field of a policy in the file to the variable that it is read into. The same list is used to read a policy, and to
// print it. A conversion such as (*duration)(&p.SurgeWindow) gives a variable the type that parses and prints it (values.go).

// fields returns the fields that a policy and the defaults have in common, which are all but the name and the selectors.
func (e *entry) fields() yamlfile.Fields { return append(policyFields(&e.policy), e.teams.field()) }

// policyFields returns the fields that say how a service is sized, each pointing into p. policy.yaml explains them.
func policyFields(p *recommender.Policy) yamlfile.Fields {
	return yamlfile.Fields{
		{Name: "rule", To: rule{&p.Rule}},
		{Name: "min", To: sizeFields(&p.Min)},
		{Name: "min_hours", To: list[recommender.Minimum]{to: &p.MinHours, empty: recommender.Minimum{Hours: always}, value: minimumFields}},
		{Name: "max", To: sizeFields(&p.Max)},
		{Name: "step", To: shapeFields(&p.Step)},
		{Name: "catalogue", To: list[size.Size]{to: &p.Catalogue, value: func(s *size.Size) any { return shapeFields(s) }}},
		{Name: "memory_per_core", To: memoryPerCore{p}},
		{Name: "min_change", To: directions((*share)(&p.MinChange.Up), (*share)(&p.MinChange.Down))},
		{Name: "max_change", To: directions((*share)(&p.MaxChange.Up), (*share)(&p.MaxChange.Down))},
		{Name: "cool_down", To: directions((*duration)(&p.CoolDown.Up), (*duration)(&p.CoolDown.Down))},
		{Name: "lower_hours", To: list[recommender.Hours]{to: &p.LowerHours, empty: always, value: func(h *recommender.Hours) any { return hourFields(h) }}},
		{Name: "mode", To: modeFields(&p.Modes)},
		{Name: "signals", To: alike{yamlfile.Fields{
			{Name: "kill", To: signalMode(&p.Signals.Kill)},
			{Name: "refusal", To: signalMode(&p.Signals.Refusal)},
			{Name: "near_limit", To: signalMode(&p.Signals.NearLimit)},
			{Name: "pressure", To: signalMode(&p.Signals.Pressure)},
			{Name: "cpu", To: signalMode(&p.Signals.CPU)},
		}}},
		{Name: "surge_window", To: (*duration)(&p.SurgeWindow)},
		{Name: "startup_boost", To: yamlfile.Fields{
			{Name: "factor", To: (*factor)(&p.StartupBoost.Factor)},
			{Name: "cpu", To: (*cpu)(&p.StartupBoost.CPUMillis)},
			{Name: "duration", To: (*duration)(&p.StartupBoost.Duration)},
		}},
		{Name: "disruption", To: disruption(&p.Disruption)},
		{Name: "move_when_short", To: (*yamlfile.Bool)(&p.MoveWhenShort)},
		{Name: "page_cache", To: choice[recommender.PageCacheMode]{&p.PageCache, []recommender.PageCacheMode{
			recommender.PageCacheAuto, recommender.PageCacheKeep, recommender.PageCacheIgnore, recommender.PageCacheProbe,
		}}},
		{Name: "memory_setting", To: &p.MemorySetting},
		{Name: "groups", To: groupFields(&p.Groups)},
		{Name: "limits", To: choice[recommender.LimitsMode]{&p.Limits, []recommender.LimitsMode{recommender.LimitsKeep, recommender.LimitsRatio}}},
		{Name: "set_missing_requests", To: (*yamlfile.Bool)(&p.SetMissingRequests)},
		{Name: "node_label", To: (*nodeLabel)(&p.NodeLabel)},
	}
}

func sizeFields(s *size.Size) yamlfile.Fields {
	return append(shapeFields(s), yamlfile.Field{Name: "replicas", To: (*count)(&s.Replicas)})
}

// shapeFields returns the fields of a size without its replicas.
func shapeFields(s *size.Size) yamlfile.Fields {
	return yamlfile.Fields{{Name: "cpu", To: (*cpu)(&s.CPUMillis)}, {Name: "memory", To: (*memory)(&s.MemoryBytes)}}
}

func directions(up, down any) alike {
	return alike{yamlfile.Fields{{Name: "up", To: up}, {Name: "down", To: down}}}
}

func modeFields(m *recommender.Modes) alike {
	return alike{yamlfile.Fields{{Name: "cpu", To: mode(&m.CPU)}, {Name: "memory", To: mode(&m.Memory)}, {Name: "replicas", To: mode(&m.Replicas)}}}
}

func disruption(d *recommender.Disruption) choice[recommender.Disruption] {
	return choice[recommender.Disruption]{d, disruptionsByBoldness}
}

func mode(m *recommender.Mode) choice[recommender.Mode] {
	return choice[recommender.Mode]{m, []recommender.Mode{
		recommender.ModeEnforce, recommender.ModeObserveOnly, recommender.ModeUpOnly, recommender.ModeOff,
	}}
}

func signalMode(m *recommender.Mode) choice[recommender.Mode] {
	return choice[recommender.Mode]{m, []recommender.Mode{recommender.ModeEnforce, recommender.ModeObserveOnly}}
}

// always is the whole week in UTC. An item of a list of hours starts from it, so the days, times and zone may be left out.
var always = recommender.Hours{Days: [7]bool{true, true, true, true, true, true, true}, Zone: time.UTC}

func minimumFields(m *recommender.Minimum) any {
	return append(hourFields(&m.Hours), sizeFields(&m.Size)...)
}

func hourFields(h *recommender.Hours) yamlfile.Fields {
	return yamlfile.Fields{
		{Name: "days", To: (*days)(&h.Days)},
		{Name: "from", To: (*clock)(&h.From)},
		{Name: "to", To: (*clock)(&h.To)},
		{Name: "zone", To: zone{&h.Zone}},
	}
}

// alike is a group of fields of the same kind, which one value can set together: `mode: off` is short for `mode: {cpu: off, memory: off,
// replicas: off}`.
type alike struct{ yamlfile.Fields }

func (a alike) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	if n.Kind != yaml.ScalarNode {
		a.Fields.ReadYAML(r, n)
		return
	}
	for _, field := range a.Fields {
		r.Read(n, field.To)
		if r.Places[n.Path].Wrong {
			return // The value is wrong for the other fields too, and one message is enough.
		}
	}
}

// list reads a YAML list into a slice. The items replace those that a policy has inherited from the defaults, and are not added to them.
type list[T any] struct {
	to    *[]T
	empty T            // what an item is before its fields are read
	value func(*T) any // returns what parses and prints an item
}

func (l list[T]) ReadYAML(r *yamlfile.Reader, n yamlfile.Node) {
	*l.to = nil
	for i, item := range r.Items(n) {
		*l.to = append(*l.to, l.empty)
		r.Read(item, l.value(&(*l.to)[i]))
	}
}

// target returns the variable behind the field, so that one policy's list can be copied to another.
func (l list[T]) target() any { return l.to }

func (l list[T]) String() string {
	texts := make([]string, len(*l.to))
	for i := range *l.to {
		texts[i] = fmt.Sprint(l.value(&(*l.to)[i]))
	}
	return "[" + strings.Join(texts, ", ") + "]"
}
