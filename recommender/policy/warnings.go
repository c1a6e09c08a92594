package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A policy file has policies, which select services, and defaults, from which each policy inherits. Each of those is an entry of the Set. A
// mode says what Tidemark may do to a resource. From the most cautious to the boldest, the modes are off, observe-only, up-only and
// enforce.

// Warnings returns what is valid in the file but probably not meant, each as "line N: field: what happens: remedy".
func (s *Set) Warnings() []string {
	var warnings []string
	for _, e := range s.entries {
		// Warn only where the entry itself sets the field, so that a mistake in the defaults is not repeated for each policy.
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
		// lower_hours are the hours in which scale-downs are allowed, and min_hours those in which a higher minimum applies.
		warn("lower_hours", findShortHours(e.policy.LowerHours)...)
		warn("lower_hours", findMissingMornings(e.policy.LowerHours)...)

		// A service is evaluated at the moment when a minimum begins. So even short hours cannot be missed, and need no warning.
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
	// An entry without selectors is the defaults, or a policy that teams choose by name, which keeps the mode of the policy that selects
	// the service. A policy for sidecars inherits the mode of the main container's policy. None of these needs a mode of its own.
	if e.selectors() == 0 || e.isForSidecars() {
		return false
	}
	// A mode under defaults is enough, so ask where the value comes from, and not only whether this policy sets it.
	hasModeInFile := func(r size.Resource) bool { return source(s.places, e.path, fieldOf("mode", r)) != "built in" }
	return !slices.ContainsFunc(size.Resources[:], hasModeInFile)
}

func (e *entry) isForSidecars() bool { return len(e.containers) > 0 && !e.includesMain }

// findBolderMode looks for a policy that sets a cautious mode, such as observe-only, which its teams can replace by one that allows more.
// It returns the resource and that mode, or "". Such a policy looks like a protection, but is none. A policy that sets teams.up_to.mode
// itself gets no warning, because its author has thought of teams.
func (s *Set) findBolderMode(e *entry) (size.Resource, recommender.Mode) {
	if e.selectors() == 0 || e.isForSidecars() {
		return 0, "" // Only a policy that selects workloads is meant to protect certain ones.
	}
	for _, r := range size.Resources {
		field, own := fieldOf("mode", r), e.policy.Modes.Of(r)
		if !s.gives(e, field) || s.gives(e, "teams.up_to."+field) {
			continue
		}
		for _, wanted := range s.modesOnOffer(e, r) {
			granted := lesser(modesByBoldness, wanted, e.teams.boldestModes.Of(r)) // cut to teams.up_to.mode
			isBolder := slices.Index(modesByBoldness, granted) > slices.Index(modesByBoldness, own)
			if isBolder {
				return r, granted
			}
		}
	}
	return 0, ""
}

// modesOnOffer returns the modes that a team can ask for under a policy. If the team may set the mode with an annotation, it can ask for
// enforce, the boldest. If it may choose another policy by name, it can ask for the mode that this other policy sets.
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

// findShortHours warns of hours that are shorter than ten minutes, and so may pass without an evaluation. A length of 0 means a whole day.
func findShortHours(all []recommender.Hours) (warnings []string) {
	for _, h := range all {
		if length := (h.To - h.From + day) % day; length > 0 && length < recommender.SlotLength {
			warnings = append(warnings, fmt.Sprintf("%s to %s may fall between two evaluations, which are 10m apart by default: make it longer",
				(*clock)(&h.From), (*clock)(&h.To)))
		}
	}
	return warnings
}

// findMissingMornings warns of a morning that a list of hours leaves out by mistake. Suppose that a policy lists 22:00 to 06:00 from Monday
// to Friday, and the whole weekend. A night belongs to the day on which it begins, and there is no night on Sunday. So the hours stop at
// midnight on Sunday, and Monday morning is left out.
func findMissingMornings(all []recommender.Hours) (warnings []string) {
	covered := func(t time.Time) bool {
		return slices.ContainsFunc(all, func(h recommender.Hours) bool { return h.Contain(t) })
	}
	for _, h := range all {
		if h.To == 0 || h.To > h.From { // These hours are no night: they end by midnight on the day on which they begin.
			continue
		}
		for weekday, begins := range h.Days {
			midnight := time.Date(2026, time.January, 4+weekday, 0, 0, 0, 0, h.Zone) // the 4th is a Sunday
			// Look at 23:58, because a day may be written as ending at "23:59", and the end itself is not within the hours.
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
