package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Warnings returns what is valid in the file but probably not meant, each as "line N: field: what happens: remedy".
func (s *Set) Warnings() []string {
	var warnings []string
	for _, e := range s.entries {
		warn := func(field string, texts ...string) {
			where, given := findPlace(s.places, e.path, field)
			if !given {
				return
			}
			for _, text := range texts {
				warnings = append(warnings, fmt.Sprintf("line %d: %s.%s: %s", where.Line, e.path, field, text))
			}
		}
		if s.lacksMode(e) {
			warn("name", fmt.Sprintf("it has no mode, so its services get the default mode %q: write a mode here or under defaults", s.DefaultMode))
		}
		warn("lower_hours", findShortHours(e.policy.LowerHours)...)
		warn("lower_hours", findMissingMornings(e.policy.LowerHours)...)

		// A minimum is evaluated at the moment when it begins, so it may be as short as it likes.
		var minimums []recommender.Hours
		for _, minimum := range e.policy.MinHours {
			minimums = append(minimums, minimum.Hours)
		}
		warn("min_hours", findMissingMornings(minimums)...)

		if r, bolder := s.findBolderMode(e); bolder != "" {
			warn(fieldOf("mode", r), fmt.Sprintf("a team's annotation can change %q to %q: write `teams: {up_to: {mode: %[1]q}}` in this policy "+
				"to prevent that, or the mode that teams may choose", e.policy.Modes.Of(r), bolder))
		}

		if e.policy.MoveWhenShort && e.policy.Disruption == recommender.DisruptionNone {
			warn("move_when_short", "no replica is moved, as the policy says `disruption: none`: allow `rolling`, or leave this field out")
		}
	}
	return warnings
}

// lacksMode reports whether a policy selects services, but leaves them in a default mode under which nothing is resized.
func (s *Set) lacksMode(e *entry) bool {
	if s.DefaultMode == recommender.ModeEnforce || s.DefaultMode == recommender.ModeUpOnly {
		return false
	}
	if e.selectors() == 0 || e.isForSidecars() {
		return false // These follow the mode of another policy.
	}
	return !slices.ContainsFunc(size.Resources[:], func(r size.Resource) bool {
		return source(s.places, e.path, fieldOf("mode", r)) != "built in"
	})
}

func (e *entry) isForSidecars() bool { return len(e.containers) > 0 && !e.includesMain }

// findBolderMode looks for a policy that sets a cautious mode, such as observe-only, which its teams can replace by one that allows more.
// It returns the resource and that mode, or "". Such a policy looks like a protection, but is none. A policy that sets teams.up_to.mode
// itself gets no warning, because its author has thought of teams.
func (s *Set) findBolderMode(e *entry) (size.Resource, recommender.Mode) {
	if e.selectors() == 0 || e.isForSidecars() {
		return 0, ""
	}
	for _, r := range size.Resources {
		field, own := fieldOf("mode", r), e.policy.Modes.Of(r)
		if !s.gives(e, field) || s.gives(e, "teams.up_to."+field) {
			continue
		}
		for _, wanted := range s.modesOnOffer(e, r) {
			if granted := lesser(modesByBoldness, wanted, e.teams.boldestModes.Of(r)); lesser(modesByBoldness, granted, own) != granted {
				return r, granted
			}
		}
	}
	return 0, ""
}

// modesOnOffer returns the boldest mode that each setting of a team can ask for.
func (s *Set) modesOnOffer(e *entry, r size.Resource) (modes []recommender.Mode) {
	if slices.Contains(e.teams.maySet, "mode") {
		modes = append(modes, recommender.ModeEnforce)
	}
	if !slices.Contains(e.teams.maySet, "policy") {
		return modes
	}
	for _, name := range e.teams.policies {
		if offer := s.byName[name]; s.gives(offer, fieldOf("mode", r)) {
			modes = append(modes, offer.policy.Modes.Of(r))
		}
	}
	return modes
}

// findShortHours finds hours that an evaluation may miss.
func findShortHours(all []recommender.Hours) (warnings []string) {
	for _, h := range all {
		if length := (h.To - h.From + day) % day; length > 0 && length < recommender.SlotLength {
			warnings = append(warnings, fmt.Sprintf("%s to %s may fall between two evaluations, which are 10m apart by default: make it longer",
				(*clock)(&h.From), (*clock)(&h.To)))
		}
	}
	return warnings
}

// findMissingMornings warns of hours that end at midnight by mistake. Suppose that a policy lists nights from Monday to Friday, and the
// whole weekend. A night belongs to the day on which it begins, so Monday morning is left out.
func findMissingMornings(all []recommender.Hours) (warnings []string) {
	covered := func(t time.Time) bool {
		return slices.ContainsFunc(all, func(h recommender.Hours) bool { return h.Contain(t) })
	}
	for _, h := range all {
		if h.To == 0 || h.To > h.From { // it does not go on past midnight
			continue
		}
		for weekday, begins := range h.Days {
			midnight := time.Date(2026, time.January, 4+weekday, 0, 0, 0, 0, h.Zone) // the 4th is a Sunday
			endsAtMidnight := covered(midnight.Add(-2*time.Minute)) && !covered(midnight)
			if begins && endsAtMidnight {
				warnings = append(warnings, fmt.Sprintf(
					"%s morning until %s is left out, as a night belongs to the day on which it begins: add %s to the days of the night",
					midnight.Weekday(), (*clock)(&h.To), dayNames[(weekday+6)%7]))
			}
		}
	}
	return warnings
}
