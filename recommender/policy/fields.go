package policy

import (
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// policyFields are the fields of a policy and of the defaults.
func policyFields(p *recommender.Policy) fields {
	return fields{
		{"rule", rule{&p.Rule}},
		{"min", sizeFields(&p.Min)},
		{"max", sizeFields(&p.Max)},
		{"step", shapeFields(&p.Step)},
		{"catalogue", list[size.Size]{to: &p.Catalogue, value: func(s *size.Size) any { return shapeFields(s) }}},
		{"memory_per_core", (*memory)(&p.MemoryPerCore)},
		{"min_change", directions((*share)(&p.MinChange.Up), (*share)(&p.MinChange.Down))},
		{"max_change", directions((*share)(&p.MaxChange.Up), (*share)(&p.MaxChange.Down))},
		{"cool_down", directions((*duration)(&p.CoolDown.Up), (*duration)(&p.CoolDown.Down))},
		{"lower_hours", list[recommender.Hours]{to: &p.LowerHours, empty: always, value: hourFields}},
		{"mode", alike{fields{
			{"cpu", mode(&p.Modes.CPU)},
			{"memory", mode(&p.Modes.Memory)},
			{"replicas", mode(&p.Modes.Replicas)},
		}}},
		{"disruption", choice[recommender.Disruption]{&p.Disruption, []recommender.Disruption{
			recommender.DisruptionNone, recommender.DisruptionRolling, recommender.DisruptionRestart,
		}}},
		{"limits", choice[recommender.LimitsMode]{&p.Limits, []recommender.LimitsMode{recommender.LimitsKeep, recommender.LimitsRatio}}},
		{"set_missing_requests", (*toggle)(&p.SetMissingRequests)},
	}
}

func sizeFields(s *size.Size) fields {
	return append(shapeFields(s), field{"replicas", (*count)(&s.Replicas)})
}

func shapeFields(s *size.Size) fields {
	return fields{{"cpu", (*cpu)(&s.CPUMillis)}, {"memory", (*memory)(&s.MemoryBytes)}}
}

func directions(up, down any) alike {
	return alike{fields{{"up", up}, {"down", down}}}
}

func mode(m *recommender.Mode) choice[recommender.Mode] {
	return choice[recommender.Mode]{m, []recommender.Mode{
		recommender.ModeEnforce, recommender.ModeObserveOnly, recommender.ModeUpOnly, recommender.ModeOff,
	}}
}

// always are the hours that a list entry without fields means.
var always = recommender.Hours{Days: [7]bool{true, true, true, true, true, true, true}, Zone: time.UTC}

func hourFields(h *recommender.Hours) any {
	return fields{
		{"days", (*days)(&h.Days)},
		{"from", (*clock)(&h.From)},
		{"to", (*clock)(&h.To)},
		{"zone", zone{&h.Zone}},
	}
}
