package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// The server relies on sources to ask for two kinds of evaluations. `tidemark source cron` asks for the sweep, which is the regular
// evaluation of all services. `tidemark source clickhouse` asks when a signal, such as an OOM kill, is written directly to the tables. This
// file tells a person when one of them is missing. A source is a program that feeds the server with data or requests.

const (
	// sweepWait is how long it may be until a source asks for the next regular evaluation.
	sweepWait = time.Hour
	// signalWait is how long it may be until a source asks for the evaluation of a signal in the tables.
	signalWait = 10 * time.Second
)

// checkSources shows in the status which sources are missing. `tidemark up` runs them all, but a server alone evaluates a service only
// when it is asked to, or when the service's size changes.
func (s *Server) checkSources(ctx context.Context) {
	s.SetProblem("sources", s.checkSweeps(ctx))
	s.SetWarning("sources", s.checkFirstSweep())
	s.SetProblem("signals", s.checkSignals(ctx))
}

// checkSweeps returns an error if nobody asks for regular evaluations any more, and no schedule is due later.
func (s *Server) checkSweeps(ctx context.Context) error {
	// Before the first sweep, count from when this server began to lead.
	latest := *cmp.Or(s.calls.LastSweep.Load(), &s.ledSince) // Both have a monotonic reading, so no change of the clock affects them.
	if time.Since(latest) < sweepWait || s.state.Len() == 0 {
		return nil
	}
	runs, err := s.tables.Runs(ctx, nil, 1000)
	if err != nil {
		return err
	}
	// A schedule may be rarer than sweepWait. Each recorded run says when its schedule is due next (its next slot). All is well if that
	// time is still to come, or has passed less than sweepWait ago.
	for _, run := range runs {
		if model.IsAhead(run.GetReportTime().AsTime()) {
			continue // The clock that dated this run was wrong.
		}
		if next := run.GetNextSlotTime(); next != nil && time.Since(next.AsTime()) < sweepWait {
			return nil
		}
	}
	return fmt.Errorf("no source has asked for regular evaluations since %s: is `tidemark source cron` running, with a token of the role source?",
		latest.UTC().Format("2 Jan 15:04 UTC"))
}

// checkFirstSweep returns an error if there is no sign of a source of regular evaluations, which checkSweeps would say only after an hour.
func (s *Server) checkFirstSweep() error {
	if s.ingest == nil || s.state.Len() == 0 {
		// Without IngestService, sources cannot report that they run, so one that waits for its first sweep would count as missing.
		// Without services, there is nothing to evaluate.
		return nil
	}
	if s.calls.LastSweep.Load() != nil || s.hasSource("source cron") {
		return nil
	}
	return errors.New("no source has asked for regular evaluations yet, so new usage changes no recommendation: run `tidemark source cron`")
}

// checkSignals returns an error if a signal was written to the tables, and nobody has asked for its evaluation.
func (s *Server) checkSignals(ctx context.Context) error {
	if s.hasSource("source clickhouse") || s.queue.Stats().Urgent.Waiting > 0 {
		return nil // The status has that source's own problems, and how long signals wait in the queue.
	}
	signals, _ := s.tables.Signals(ctx, time.Hour) // checkHealth reports outages
	for _, signal := range signals {
		isUnanswered := s.state.Has(signal.Service) && !s.state.HasSeen(signal.Service, signal.Time)
		if isUnanswered && time.Since(signal.Time) > signalWait {
			return fmt.Errorf("a signal of %s, such as an OOM kill, has been unanswered since %s: is `tidemark source clickhouse` running?",
				signal.Service, recommender.Date(signal.Time))
		}
	}
	return nil
}

// hasSource reports whether a source whose name has a prefix has reported recently.
func (s *Server) hasSource(prefix string) bool {
	return slices.ContainsFunc(s.components.List(), func(c *tidemarkv1.Component) bool {
		return strings.HasPrefix(c.GetName(), prefix) && model.IsAlive(c) && !c.GetStopped()
	})
}
