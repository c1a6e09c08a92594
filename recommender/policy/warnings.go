package policy

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
)

// Warnings returns what is valid in the file but probably not meant, each as "line N: field: what happens: remedy".
func (s *Set) Warnings() []string {
	var warnings []string
	for _, e := range s.entries {
		where, given := findPlace(s.places, e.path, "lower_hours")
		if !given {
			continue
		}
		for _, text := range checkHours(e.policy.LowerHours) {
			warnings = append(warnings, fmt.Sprintf("line %d: %s.lower_hours: %s", where.Line, e.path, text))
		}
	}
	return warnings
}

// checkHours finds hours that an evaluation may miss, and mornings that are left out between a night and other hours.
func checkHours(all []recommender.Hours) (warnings []string) {
	covered := func(t time.Time) bool {
		return slices.ContainsFunc(all, func(h recommender.Hours) bool { return h.Contain(t) })
	}
	for _, h := range all {
		if length := (h.To - h.From + day) % day; length > 0 && length < recommender.SlotLength {
			warnings = append(warnings, fmt.Sprintf("%s to %s may fall between two evaluations, which are 10m apart by default: make it longer",
				(*clock)(&h.From), (*clock)(&h.To)))
		}
		if h.To == 0 || h.To > h.From { // it does not go on past midnight
			continue
		}
		for weekday, begins := range h.Days {
			midnight := time.Date(2026, time.January, 4+weekday, 0, 0, 0, 0, h.Zone) // the 4th is a Sunday
			if begins && !covered(midnight) && covered(midnight.Add(-2*time.Minute)) {
				warnings = append(warnings, fmt.Sprintf(
					"%s morning until %s is left out, as a night belongs to the day on which it begins: add %s to the days of the night",
					midnight.Weekday(), (*clock)(&h.To), dayNames[(weekday+6)%7]))
			}
		}
	}
	return warnings
}
