package agent

import (
	"context"
	"time"

	"golang.org/x/time/rate"
)

// newLimiter allows perMinute changes within any minute, or any number if that is 0. The burst comes out of the same allowance,
// so a larger one lowers the sustained rate.
func newLimiter(perMinute, burst int) *rate.Limiter {
	if perMinute <= 0 {
		return rate.NewLimiter(rate.Inf, 0)
	}
	const rounding = time.Microsecond
	return rate.NewLimiter(rate.Every(time.Minute/time.Duration(perMinute-burst+1)+rounding), burst)
}

// awaitToken waits until the limiter has a token, without taking it: a token that was taken in advance would add to the burst.
func awaitToken(ctx context.Context, limiter *rate.Limiter) {
	now := time.Now()
	next := limiter.ReserveN(now, 1)
	next.CancelAt(now)
	sleep(ctx, next.DelayFrom(now))
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
