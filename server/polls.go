package server

import (
	"context"
	"time"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
)

// dueInterval is how often a poll asks whether it is due. The polls share the statement behind the answer.
const dueInterval = time.Second

// newPoll returns nil for tables that cannot tell what has changed. Such a poll is always due.
func (s *Server) newPoll(subject clickhouse.Subject) *clickhouse.Poll {
	if tables, ok := s.tables.(interface {
		NewPoll(clickhouse.Subject) *clickhouse.Poll
	}); ok {
		return tables.NewPoll(subject)
	}
	return nil
}

// poll calls read when its subject has changed, at most once in an interval, until the context ends. If read returns false, it is
// called again after the interval anyway.
func (s *Server) poll(ctx context.Context, subject clickhouse.Subject, interval time.Duration, read func(context.Context) (isSettled bool)) {
	poll := s.newPoll(subject)
	for pause := interval; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = dueInterval
		if !poll.IsDue(ctx) {
			continue
		}
		pause = interval
		if !read(ctx) {
			poll.Retry()
		}
	}
}
