package model

import "time"

// MaxClockError is how far the clocks of two machines may differ before one of them counts as wrong.
const MaxClockError = time.Minute

// IsAhead reports whether the timestamp of a past event is so far in the future that the clock which wrote it was wrong. Such a timestamp
// does not tell how recent the event is. Callers must not wait for it, as for the end of a cool-down, and must not take the event for newer
// than those recorded after the clock was corrected.
//
// Round(0) drops a monotonic reading, so that the wall clock is compared.
func IsAhead(t time.Time) bool { return time.Until(t.Round(0)) > MaxClockError }
