package server

import (
	"context"
	"time"

	"github.com/tidemark-project/tidemark/server/internal/turn"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Other processes write to the tables too, so the server has to poll them. To read each table all the time would keep ClickHouse busy. So a
// poll has a subject, such as the sizes, and is due when the tables of that subject have changed.

// dueInterval is how often a poll checks whether it is due. All polls share the query that tells which tables have changed.
const dueInterval = time.Second

// sharedTables are tables in ClickHouse, to which other processes may write.
type sharedTables interface {
	turn.Table // the table in which servers record that they run
	NewPoll(clickhouse.Subject) *clickhouse.Poll
}

// newPoll returns a poll for a subject, or nil for tables that cannot tell what has changed. A nil poll can be used, and is always due.
func (s *Server) newPoll(subject clickhouse.Subject) *clickhouse.Poll {
	if s.shared == nil {
		return nil
	}
	return s.shared.NewPoll(subject)
}

// poll calls read when its subject has changed, at most once in an interval, until the context ends. If read returns false, it is
// called again after the interval anyway.
func (s *Server) poll(ctx context.Context, subject clickhouse.Subject, interval time.Duration, read func(context.Context) (isDone bool)) {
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
