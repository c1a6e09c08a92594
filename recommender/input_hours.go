package recommender

import "time"

const day = 24 * time.Hour

// Hours are a weekly schedule in a policy, such as Monday to Friday from 08:00 to 18:00 in Europe/Berlin. They say when scale-downs are
// allowed, or when a higher minimum size applies. Most of the code in this file handles changes to and from daylight saving time.
type Hours struct {
	Days     [7]bool       // the days on which it begins, Sunday first
	From, To time.Duration // since midnight; if To is not after From, it ends on the next day
	Zone     *time.Location
}

// Contain reports whether the time lies within the hours. When the clocks go forward and skip all of the hours, those take place later by
// the length of the skip: 02:00 to 02:45 becomes 03:00 to 03:45.
func (h Hours) Contain(t time.Time) bool {
	t = t.In(h.Zone)
	if start, end, ok := h.shifted(t); ok && !t.Before(start) && t.Before(end) {
		return true
	}
	clock := timeOfDay(t)
	beginsToday, beganYesterday := h.Days[t.Weekday()], h.Days[(t.Weekday()+6)%7]
	if h.From < h.To {
		return beginsToday && h.From <= clock && clock < h.To
	}
	return (beginsToday && h.From <= clock) || (beganYesterday && clock < h.To)
}

// shifted returns when the hours take place if the last change of the clocks before t has skipped all of them. t is in h.Zone.
func (h Hours) shifted(t time.Time) (start, end time.Time, ok bool) {
	change, _ := t.ZoneBounds()
	if change.IsZero() || t.Sub(change) > day {
		return start, end, false
	}
	_, offsetBefore := change.Add(-time.Second).Zone()
	_, offsetAfter := change.Zone()
	skipped := time.Duration(offsetAfter-offsetBefore) * time.Second
	firstSkipped := change.In(time.FixedZone("", offsetBefore)) // such as 02:00, which the clocks never show
	// delay is how long after the first skipped minute the hours would begin. length runs from From to To, and is a day if they are equal.
	delay, length := h.From-timeOfDay(firstSkipped), day-(h.From-h.To+day)%day
	ok = h.Days[firstSkipped.Weekday()] && delay >= 0 && delay+length <= skipped
	return change.Add(delay), change.Add(delay + length), ok
}

// next returns the first time from t on that lies within the hours. t is a full minute.
func (h Hours) next(t time.Time) time.Time {
	t = t.In(h.Zone)
	// Weekly hours recur well within 15 days. The bound ends the loop if no day is set.
	for end := t.Add(15 * day); t.Before(end) && !h.Contain(t); {
		// Jump to the next time at which the clock shows From. Stop earlier where the clocks change, or where shifted hours begin.
		next := t.Add(day - (timeOfDay(t)-h.From+day)%day)
		if _, clockChange := t.ZoneBounds(); clockChange.After(t) && clockChange.Before(next) {
			next = clockChange
		}
		if start, _, ok := h.shifted(t); ok && start.After(t) {
			next = start
		}
		t = next
	}
	return t
}

// end returns the first time after t that lies outside the hours, or the zero time if they cover all of the week. t must lie within them.
func (h Hours) end(t time.Time) time.Time {
	t = t.In(h.Zone).Truncate(time.Minute)
	for limit := t.Add(8 * day); t.Before(limit); {
		// Jump to the next time at which the clock shows To, or else to where the clocks change or shifted hours end.
		next := t.Add(day - (timeOfDay(t)-h.To+day)%day)
		if _, clockChange := t.ZoneBounds(); clockChange.After(t) && clockChange.Before(next) {
			next = clockChange
		}
		if start, end, ok := h.shifted(t); ok && !t.Before(start) && t.Before(end) {
			next = end
		}
		if t = next; !h.Contain(t) {
			return t
		}
	}
	return time.Time{}
}

func timeOfDay(t time.Time) time.Duration {
	return time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
}
