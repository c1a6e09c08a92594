package agent

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

// limiter limits how many changes an agent begins within a minute. Each change needs a token. An attempt that fails returns its token, and
// costs only a short pause. So failing services do not use up the limit, and a webhook that is down is not flooded either.
type limiter struct {
	interval time.Duration // between two tokens; 0 without a limit
	burst    int
	pause    time.Duration // after a failure

	mu          sync.Mutex
	tokens      []time.Time // the times at which the tokens of the last minute were taken, oldest first
	pausedUntil time.Time
}

// newLimiter allows perMinute changes within any minute, or any number if perMinute is not positive. Up to burst changes may begin at once.
// They count against perMinute too, so a larger burst means a longer interval between the other changes.
func newLimiter(perMinute, burst int) *limiter {
	if perMinute <= 0 {
		return &limiter{}
	}
	// The burst begins at once, and the other perMinute-burst changes follow at intervals. rounding lengthens each interval a little, so
	// that one further change falls just outside the minute. A failure costs a tenth of the time of one change, and at most maxPause.
	const rounding, maxPause = time.Microsecond, 500 * time.Millisecond
	return &limiter{
		interval: time.Minute/time.Duration(perMinute-burst+1) + rounding, burst: burst,
		pause: min(maxPause, time.Minute/time.Duration(perMinute)/10),
	}
}

// await waits until a token has been available for freeFor. Callers of lower priority pass a longer freeFor, so that the others get the
// token first.
//
// It does not take the token: a worker that held one while waiting for a service could use it much later, and so exceed the burst.
func (l *limiter) await(ctx context.Context, freeFor time.Duration) {
	for ctx.Err() == nil {
		l.mu.Lock()
		delay := l.delayLocked(freeFor)
		l.mu.Unlock()
		if delay <= 0 {
			return
		}
		ctxtime.Sleep(ctx, min(delay, max(l.pause, time.Millisecond))) // a token may be given back meanwhile
	}
}

// take takes a token if one has been available for freeFor. The token is the time at which it was taken.
func (l *limiter) take(freeFor time.Duration) (token time.Time, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.delayLocked(freeFor) > 0 {
		return time.Time{}, false
	}
	now := time.Now()
	if l.interval > 0 {
		l.tokens = slices.DeleteFunc(l.tokens, func(token time.Time) bool { return now.Sub(token) > time.Minute })
		l.tokens = append(l.tokens, now)
	}
	return now, true
}

// delayLocked returns how long it takes until a token has been available for freeFor. l.mu must be held.
//
// From any earlier token on, burst tokens may be taken at once, and one more for each interval that has passed. So if n tokens have been
// taken since a time t, including the one at t, the next is available at t + (n-burst+1) intervals. The latest of these times counts.
func (l *limiter) delayLocked(freeFor time.Duration) time.Duration {
	free := l.pausedUntil
	for i, token := range l.tokens {
		if next := token.Add(time.Duration(len(l.tokens)-i-l.burst+1) * l.interval); next.After(free) {
			free = next
		}
	}
	return time.Until(free.Add(freeFor))
}

// returnToken frees a token that was not used.
func (l *limiter) returnToken(token time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.tokens, token); i >= 0 {
		l.tokens = slices.Delete(l.tokens, i, i+1)
	}
}

// fail frees the token of an attempt that failed or was refused, and pauses the limiter briefly. The pauses of several failures add up.
func (l *limiter) fail(token time.Time) {
	l.mu.Lock()
	l.pausedUntil = time.Now().Add(max(0, time.Until(l.pausedUntil)) + l.pause)
	l.mu.Unlock()
	l.returnToken(token)
}
