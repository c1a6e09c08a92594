package cron

import (
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"time"

	"github.com/netresearch/go-cron"
)

// Timing says when a schedule is due.
type Timing interface {
	// Next returns the first slot after a time. A slot is a time at which the schedule is due.
	Next(after time.Time) time.Time
	String() string
}

// every is due once per period. The slots are multiples of the period, so all processes agree on them, whenever they were started.
type every time.Duration

func (e every) Next(after time.Time) time.Time {
	return after.Truncate(time.Duration(e)).Add(time.Duration(e))
}

func (e every) String() string { return "every " + time.Duration(e).String() }

// calendar is due when the clocks of its time zone match a cron expression. When daylight saving time begins or ends, the usual
// libraries leave out runs or repeat them. So the library here sees only wall times, written as if they were UTC, where clocks never
// change. Each wall time that matches is then converted to a real time:
//   - A time that clocks skip is due that much later: if they jump from 2:00 to 3:00, 2:30 is due at 3:30.
//   - A time that comes twice is due the first time only, unless the expression is for every hour or every few hours.
type calendar struct {
	text      string
	zone      *time.Location
	matching  cron.Schedule // finds the wall times that match
	everyHour bool          // the expression is for every hour, or for every few hours, as with */2
}

// NewCalendar reads a cron expression of five fields, or one such as @daily.
func NewCalendar(text string, zone *time.Location) (Timing, error) {
	const syntax = `write minute, hour, day, month and weekday, such as "0 3 * * *" for 3:00 each day`
	parser := cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor | cron.DowOrDom)
	parsed, err := parser.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%.40q is not a cron expression (%w): %s", text, err, syntax)
	}
	// The library also accepts "@every 1h" and a prefix "TZ=". The file has fields of its own for those.
	matching, ok := parsed.(*cron.SpecSchedule)
	if !ok || strings.Contains(text, "TZ=") {
		return nil, fmt.Errorf("%.40q is not a cron expression: %s; every and time_zone are fields of their own", text, syntax)
	}
	matching.Location = time.UTC
	if matching.Next(time.Now().UTC()).IsZero() {
		return nil, errors.New("is never due: there is no such day")
	}
	const hours = 1<<24 - 1 // matching.Hour has one bit for each hour, and flags above those.
	fields := strings.Fields(text)
	return &calendar{
		text: text, zone: zone, matching: matching,
		everyHour: bits.OnesCount64(matching.Hour&hours) == 24 || len(fields) > 1 && strings.HasPrefix(fields[1], "*/"),
	}, nil
}

func (c *calendar) String() string { return c.text + " " + c.zone.String() }

// maxShift is more than clocks ever change by.
const maxShift = 3 * time.Hour

// Next returns the first slot after a time. Near a change of the clocks, the order of the matches is not that of their slots: when clocks
// are set back, the first 2:30 comes before the second 2:00. So Next then looks at all matches from maxShift earlier on, and takes the
// earliest slot.
func (c *calendar) Next(after time.Time) time.Time {
	wall := c.wall(after)
	if !c.changesNear(after) {
		match := c.matching.Next(wall)
		if slot := c.slots(match)[0]; !c.changesNear(slot) {
			return slot
		}
	}
	var next time.Time
	for match := c.matching.Next(wall.Add(-maxShift)); ; match = c.matching.Next(match) {
		if !next.IsZero() && match.After(c.wall(next).Add(maxShift)) {
			return next
		}
		for _, slot := range c.slots(match) {
			if slot.After(after) && (next.IsZero() || slot.Before(next)) {
				next = slot
			}
		}
	}
}

// wall returns the wall time at t: what the clocks of the zone show, written as if it were UTC.
func (c *calendar) wall(t time.Time) time.Time {
	_, offset := t.In(c.zone).Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

// changesNear reports whether clocks change within a day of the time.
func (c *calendar) changesNear(t time.Time) bool {
	early, late := c.offsets(t)
	return early != late
}

// slots returns the slots for a time that the clocks show. Around a change of the clocks, they may show that time with the offset from
// before the change, with the offset from after it, with both, or never.
func (c *calendar) slots(wall time.Time) []time.Time {
	var slots []time.Time
	early, late := c.offsets(wall)
	for _, slot := range []time.Time{wall.Add(-early), wall.Add(-late)} {
		if c.wall(slot).Equal(wall) && (len(slots) == 0 || c.everyHour && !slot.Equal(slots[0])) {
			slots = append(slots, slot)
		}
	}
	if len(slots) == 0 { // clocks skip it
		return []time.Time{wall.Add(-early)}
	}
	return slots
}

// offsets returns how far the zone's clocks are ahead of UTC a day before a time, and a day after it.
func (c *calendar) offsets(wall time.Time) (early, late time.Duration) {
	_, before := wall.Add(-24 * time.Hour).In(c.zone).Zone()
	_, after := wall.Add(24 * time.Hour).In(c.zone).Zone()
	return time.Duration(before) * time.Second, time.Duration(after) * time.Second
}
