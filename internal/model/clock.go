package model

import "time"

// MaxClockError is how far the clocks of two machines may differ before one of them counts as wrong.
const MaxClockError = time.Minute

// IsAhead reports whether a time that should have passed is so far in the future that its clock was wrong. Such a time does not tell
// how recent something is. Nothing may wait for it, and it must not hide what has happened since the clock was corrected.
//
// It compares the readings of the wall clock, even if the time also has a monotonic reading.
func IsAhead(t time.Time) bool { return time.Until(t.Round(0)) > MaxClockError }
