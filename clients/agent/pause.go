package agent

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"
)

// Pause is why an agent changes nothing.
type Pause string

// The reasons for a pause.
const (
	NotPaused        Pause = ""
	PausedByToggle   Pause = "told to pause"
	PausedByStopFile Pause = "there is a stop file"
	PausedByOutage   Pause = "the server is away"
)

// TogglePause pauses the agent, or resumes it. Attempts in progress are finished. When it resumes, it applies the newest
// recommendations.
func (a *Agent) TogglePause() {
	paused := !a.paused.Load()
	a.paused.Store(paused)
	if paused {
		a.Logger.Info("told to pause")
	} else {
		a.Logger.Info("told to go on")
	}
	a.isPaused(context.Background()) // logs whether anything is changed now
}

// waitWhilePaused returns when the agent may change something, or the error of ctx.
func (a *Agent) waitWhilePaused(ctx context.Context) error {
	for ctx.Err() == nil && a.isPaused(ctx) {
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// isPaused reports whether nothing may be changed, and logs when that changes.
func (a *Agent) isPaused(ctx context.Context) bool {
	reason := a.pauseReason()
	isPaused := reason != NotPaused
	if a.wasPaused.Swap(isPaused) != isPaused {
		if isPaused {
			a.Logger.WarnContext(ctx, "paused: nothing is changed", "reason", reason)
		} else {
			a.Logger.InfoContext(ctx, "going on")
		}
	}
	return isPaused
}

// pauseReason returns why nothing may be changed, or nothing. A stop file that cannot be checked pauses.
func (a *Agent) pauseReason() Pause {
	if a.paused.Load() {
		return PausedByToggle
	}
	if _, err := os.Stat(a.StopFile); a.StopFile != "" && !errors.Is(err, fs.ErrNotExist) {
		return PausedByStopFile
	}
	if since := a.awaySince.Load(); since != nil && time.Since(*since) > maxAbsence {
		return PausedByOutage
	}
	return NotPaused
}
