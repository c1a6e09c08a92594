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

// loadOverrides reads the holds and pins, and applies them to the loaded recommendations. It waits while ClickHouse is away.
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

// refreshOverrides fails only if ClickHouse is away. The status shows any other error.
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

// recheckOverrides reports whether the holds and pins could be read.
func (s *Server) recheckOverrides(ctx context.Context) bool {
	return s.refreshOverrides(ctx) == nil && !s.hasProblem("overrides") // checkHealth reports outages
}
