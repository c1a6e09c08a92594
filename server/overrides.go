package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file keeps the leader's overrides in step with their table. An override is what a person has set for a time: a hold, which stops all
// changes of a service, or a pin, which gives it a chosen size.

const (
	// enforceInterval is how soon a hold or a pin takes effect after its start or end.
	enforceInterval = 500 * time.Millisecond
	// overridesInterval is how soon a row is noticed that this server has not written.
	overridesInterval = 5 * time.Second
)

// loadOverrides reads the holds and pins, and applies them to the loaded recommendations. It waits while ClickHouse is unavailable.
func (s *Server) loadOverrides(ctx context.Context) error {
	if s.overrides == nil {
		return nil
	}
	if err := s.worker.RetryOutages(ctx, func() error { return s.refreshOverrides(ctx) }); err != nil {
		return err
	}
	s.overrides.Enforce()
	return nil
}

// refreshOverrides reads the holds and pins from their table. It fails only if ClickHouse is unavailable or the context has ended. Any
// other error is shown in the status.
func (s *Server) refreshOverrides(ctx context.Context) error {
	err := s.overrides.Refresh(ctx)
	if errors.Is(err, clickhouse.ErrUnavailable) || ctx.Err() != nil {
		return err
	}
	if err != nil {
		err = fmt.Errorf("nothing is scaled down, as the holds and pins cannot be read: %w", err)
	}
	s.SetProblem("overrides", err)
	return nil
}

// recheckOverrides reads the holds and pins again, and reports whether that worked. After false, its caller tries again even if the table
// has not changed.
func (s *Server) recheckOverrides(ctx context.Context) bool {
	return s.refreshOverrides(ctx) == nil && !s.hasProblem("overrides") // checkHealth reports outages
}
