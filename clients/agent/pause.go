package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file decides whether an agent may change anything at the moment. It pauses when a person tells it to, while a stop file exists, and
// while the server is unreachable. Rescues, which are urgent raises, continue during the first minute of an outage.

// Pause is why an agent changes nothing.
type Pause string

// The reasons for a pause.
const (
	NotPaused        Pause = ""
	PausedByToggle   Pause = "told to pause"
	PausedByStopFile Pause = "there is a stop file"
	PausedByOutage   Pause = "the server is unreachable"
	// PausedByReconnect is the first minute of an outage, in which rescues continue.
	PausedByReconnect Pause = "reconnecting to the server"
)

func (p Pause) stopsRescues() bool { return p != NotPaused && p != PausedByReconnect }

// TogglePause pauses the agent, or resumes it. Attempts in progress are not cancelled, but a Controller may end them early. When the
// agent resumes, it applies the newest recommendations.
func (a *Agent) TogglePause() {
	paused := !a.paused.Load()
	a.paused.Store(paused)
	if paused {
		a.Logger.Info("told to pause")
	} else {
		a.Logger.Info("told to resume")
	}
	a.isPaused(context.Background()) // logs whether anything is changed now
}

// waitWhilePaused returns when the agent may change something, or the error of ctx.
func (a *Agent) waitWhilePaused(ctx context.Context) error {
	return wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) { return a.mayChange(ctx), ctx.Err() })
}

func (a *Agent) mayChange(ctx context.Context) bool { return !a.isPaused(ctx) && a.isActing() }

// isActing is false while the agent runs in several processes, and this one only stands by.
func (a *Agent) isActing() bool { return a.replica == nil || a.replica.IsActing() }

// IsUpToDate reports whether the agent may act on a recommendation, which the server may have withdrawn meanwhile.
//
// Recommendations arrive over a watch. While that is interrupted, only a rescue is worth the risk. The watch may also be behind without
// knowing it, as after the process was suspended or when packets are dropped. So before each step of a scale-down, IsUpToDate asks the
// server whether it still recommends the same target size.
func (a *Agent) IsUpToDate(ctx context.Context, r *tidemarkv1.Recommendation) bool {
	isSynced := a.unreachableSince.Load() == nil
	lowersLimit := model.CPULimitChange(r) < 0
	if !model.ScalesDown(r) && !lowersLimit {
		return isSynced || r == nil || model.IsRescue(r) // nil means that there is nothing left to apply.
	}
	if !isSynced {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	response, err := a.Client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: r.GetService()})
	switch status.Code(err) {
	case codes.OK, codes.NotFound:
		a.Monitor.SetWarning("scale-downs", nil)
	default:
		a.Monitor.SetWarning("scale-downs", fmt.Errorf("scale-downs wait until the server confirms them: %w", err))
	}
	// r has no temporary CPU if the actuator cannot apply that. viewOf treats the server's answer alike, so that the two can be compared.
	latest := a.viewOf(response.GetRecommendation())
	if lowersLimit && latest.GetTargetLimits().GetCpuMillis() > r.GetTargetLimits().GetCpuMillis() {
		return false
	}
	return err == nil && !model.Differs(latest.GetTarget(), r.GetTarget()) && model.SameGroupTargets(latest, r)
}

// isPaused reports whether nothing may be changed, and logs when that changes.
func (a *Agent) isPaused(ctx context.Context) bool {
	reason := a.pauseReason()
	isPaused := reason.stopsRescues()
	if a.wasPaused.Swap(isPaused) != isPaused {
		if isPaused {
			a.Logger.WarnContext(ctx, "paused: nothing is changed", "reason", reason)
			a.Monitor.SetWarning("pause", fmt.Errorf("it is paused, so it changes nothing: %s", reason))
		} else {
			a.Monitor.SetWarning("pause", nil)
			a.Logger.InfoContext(ctx, "resumed")
		}
	}
	return isPaused
}

// pauseReason returns why nothing may be changed, or NotPaused. A stop file that cannot be checked counts as present.
func (a *Agent) pauseReason() Pause {
	if a.paused.Load() {
		return PausedByToggle
	}
	if _, err := os.Stat(a.StopFile); a.StopFile != "" && !errors.Is(err, fs.ErrNotExist) {
		return PausedByStopFile
	}
	switch since := a.unreachableSince.Load(); {
	case since == nil:
		return NotPaused
	case time.Since(*since) > maxOutageForRescues:
		return PausedByOutage
	default:
		return PausedByReconnect
	}
}
