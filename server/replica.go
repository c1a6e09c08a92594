package server

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// With replicated tables, the server may read from a ClickHouse replica that is behind. That replica may lack a new size, an OOM kill or a
// hold, so a scale-down could do harm. This file blocks scale-downs until the replica has caught up. It also handles tables that were
// restored from a backup, which lack rows in the same way.

// replicaInterval is how soon the server notices that a replica has caught up. Asking costs no statement.
const replicaInterval = time.Second

var replicaBehind = recommender.Reason{
	Code: reason.MissingData, Message: "scale-down blocked: a ClickHouse replica has not caught up, and may lack sizes, signals or holds; see tidemark status",
}

// replicaHold blocks scale-downs from the moment that a replica is behind until the rows that it lacked have been read.
type replicaHold struct {
	mu   sync.Mutex // also held while the worker's block is changed
	lags int        // how often a lag has been noticed; 0 without a hold
}

// watchReplica makes sure that scale-downs are blocked before anything is read from a replica that is behind.
func (s *Server) watchReplica() {
	s.database.OnLag(func() { s.holdForReplica(s.database.Lag()) })
	s.holdForReplica(s.database.Lag())
}

// holdForReplica shows a lag in the status, blocks scale-downs, and withdraws those that are published. It does nothing without a lag.
func (s *Server) holdForReplica(lag error) {
	if lag == nil {
		return
	}
	s.SetProblem("replica", fmt.Errorf("nothing is scaled down, as %w", lag))
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	s.replica.lags++
	if s.replica.lags > 1 {
		return
	}
	s.blockScaleDowns(replicaBehind)
	s.worker.EnforceHolds()
	if s.ingest != nil {
		s.ingest.MarkAllUnconfirmed()
	}
}

// updateBlock calls blockScaleDowns, but keeps scale-downs blocked while a replica is behind, whatever the given reason is.
func (s *Server) updateBlock(why recommender.Reason) (changed bool) {
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	if s.replica.lags > 0 {
		why = replicaBehind
	}
	return s.blockScaleDowns(why)
}

// checkReplica ends the hold when the replica has caught up. followFiles then lifts the block, and has every service evaluated.
func (s *Server) checkReplica(ctx context.Context) {
	s.replica.mu.Lock()
	lags := s.replica.lags
	s.replica.mu.Unlock()
	if lag := s.database.Lag(); lag != nil {
		s.holdForReplica(lag)
		return
	}
	if lags == 0 {
		return
	}
	if !s.ready.Load() { // The hold stays, because the state may be loading from what was read before.
		s.SetProblem("replica", nil)
		return
	}
	if err := s.readLateRows(ctx); err != nil {
		s.SetProblem("replica", fmt.Errorf("nothing is scaled down until the rows that a ClickHouse replica lacked have been read: %w", err))
		return
	}
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	if s.replica.lags == lags {
		s.replica.lags = 0
		s.SetProblem("replica", nil)
		if s.ingest != nil {
			s.ingest.EndLag()
		}
	}
}

// noticeRestore returns when the tables were restored, or the zero time if a server has stored a recommendation in them since. For new
// tables it returns their creation, which does no harm, because all their rows are newer.
func (s *Server) noticeRestore(ctx context.Context, saved []model.Record) (time.Time, error) {
	if s.database == nil {
		return time.Time{}, nil
	}
	restored, err := s.database.NoticeRestore(ctx)
	if wasSavedSince(saved, restored) {
		return time.Time{}, err
	}
	return restored, err
}

// wasSavedSince reports whether a revision is from a time or later. One from a clock that was ahead may be older than it says.
func wasSavedSince(saved []model.Record, t time.Time) bool {
	return slices.ContainsFunc(saved, func(r model.Record) bool {
		return r.Revision >= t.UnixMicro() && !model.IsAhead(time.UnixMicro(r.Revision))
	})
}

// markSizesUnconfirmed keeps the services from changing whose newest size the tables may lack when the server begins to lead.
func (s *Server) markSizesUnconfirmed(services []model.Service, restored time.Time) {
	if s.ingest == nil {
		return
	}
	s.ingest.MarkRestoredUnconfirmed(services, restored)
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	if s.replica.lags > 0 {
		s.ingest.MarkAllUnconfirmed()
	}
}

// readLateRows reads the holds, pins, sizes and signals again after a replica has caught up. Rows that arrive late keep the time of their
// insert, so the cursors of the polls may already be past them.
func (s *Server) readLateRows(ctx context.Context) error {
	if s.overrides != nil {
		if err := s.refreshOverrides(ctx); err != nil {
			return err
		}
	}
	epoch := s.state.Epoch()
	services, err := s.tables.Services(ctx, time.Time{})
	if err != nil {
		return err
	}
	signals, err := s.tables.Signals(ctx, time.Hour)
	if err != nil {
		return err
	}
	if s.ingest != nil {
		s.ingest.NoticeSizes(services)
	}
	s.noteServices(ctx, epoch, services)
	s.worker.EnforceHolds() // This also restarts the running evaluations, which may have read too early.
	for _, signal := range signals {
		if !signal.Surge && !s.state.HasSeen(signal.Service, signal.Time) {
			s.worker.Enqueue(queue.Signal, signal.Service)
		}
	}
	return nil
}
