package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

func TestHoursThatTheClocksSkipAreShifted(t *testing.T) {
	const hour, minute = time.Hour, time.Minute
	for name, test := range map[string]struct {
		zone, day string
		from, to  time.Duration
		first     string
		minutes   int
	}{
		"New York":          {"America/New_York", "2026-03-08", 2 * hour, 2*hour + 45*minute, "03:00", 45},
		"Berlin":            {"Europe/Berlin", "2026-03-29", 2*hour + 15*minute, 3 * hour, "03:15", 45},
		"half an hour":      {"Australia/Lord_Howe", "2026-10-04", 2 * hour, 2*hour + 20*minute, "02:30", 20},
		"at midnight":       {"America/Santiago", "2026-09-06", 0, hour, "01:00", 60},
		"only partly":       {"America/New_York", "2026-03-08", hour, 3 * hour, "01:00", 60},
		"the repeated hour": {"America/New_York", "2026-11-01", hour, hour + 30*minute, "01:00", 60},
	} {
		t.Run(name, func(t *testing.T) {
			zone, err := time.LoadLocation(test.zone)
			require.NoError(t, err)
			sunday, err := time.Parse(time.DateOnly, test.day)
			require.NoError(t, err)
			hours := recommender.Hours{Days: [7]bool{true}, From: test.from, To: test.to, Zone: zone}
			var within []time.Time
			for at := sunday.Add(-2 * day); at.Before(sunday.Add(3 * day)); at = at.Add(minute) {
				if hours.Contain(at) {
					within = append(within, at)
				}
			}
			require.Len(t, within, test.minutes)
			require.Equal(t, test.first, within[0].In(zone).Format("15:04"))

			c := newDatabase(4096, 512, 0)
			c.policy.LowerHours = []recommender.Hours{hours}
			c.Now, c.Changes[0].Time = sunday.Add(-2*day), sunday.Add(-20*day)
			for i := range c.Usage {
				c.Usage[i].Start += c.Now.Unix() - noon.Unix()
			}
			require.Contains(t, reasons(c.decide()), "next on "+recommender.Date(within[0]))
		})
	}
}
