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
// hold (a person's order to stop changes), so a scale-down could do harm. This file blocks scale-downs until the replica has caught up. It
// also handles tables that were restored from a backup, which lack rows in the same way. In this file, a replica is always a ClickHouse
// server, and never a pod of a service.
//
// s.ingest receives the sizes that are reported from the clusters, and is nil if this server takes no reports. It can mark the stored size
// of a service as unconfirmed, which stops all changes of that service.

// replicaInterval is how soon the server notices that a replica has caught up. The check runs no query.
const replicaInterval = time.Second

var replicaBehind = recommender.Reason{
	Code: reason.MissingData, Message: "scale-down blocked: a ClickHouse replica has not caught up, and may lack sizes, signals or holds; see tidemark status",
}

// replicaBlock blocks scale-downs from the moment that a replica is behind until the rows that it lacked have been read.
type replicaBlock struct {
	mu           sync.Mutex // also held while the worker's block is changed
	timesNoticed int        // how often a lag has been noticed since the block began; 0 without a block
}

// watchReplica makes sure that scale-downs are blocked before anything is read from a replica that is behind. database.Lag returns an error
// that describes the lag, or nil if there is none.
func (s *Server) watchReplica() {
	s.database.OnLag(func() { s.blockForReplica(s.database.Lag()) })
	s.blockForReplica(s.database.Lag())
}

// blockForReplica shows a lag in the status, blocks scale-downs, and withdraws those that are published. It does nothing without a lag.
func (s *Server) blockForReplica(lag error) {
	if lag == nil {
		return
	}
	s.SetProblem("replica", fmt.Errorf("nothing is scaled down, as %w", lag))
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	s.replica.timesNoticed++
	if s.replica.timesNoticed > 1 {
		return // Scale-downs are blocked already.
	}
	s.blockScaleDowns(replicaBehind)
	s.worker.EnforceHolds() // Despite its name, this also withdraws the published changes that the block forbids.
	if s.ingest != nil {
		s.ingest.MarkAllUnconfirmed() // Any stored size may be outdated, so even a raise waits until the size is reported again.
	}
}

// updateBlock blocks scale-downs for the given reason, or lifts the block if the reason is empty. While a replica is behind, it keeps them
// blocked, whatever the given reason is. It reports whether the block has changed.
func (s *Server) updateBlock(why recommender.Reason) (changed bool) {
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	if s.replica.timesNoticed > 0 {
		why = replicaBehind
	}
	return s.blockScaleDowns(why)
}

// checkReplica resets replicaBlock when the replica has caught up and its late rows have been read. followFiles, the loop that updates the
// block every second, then lifts the block and has every service evaluated.
func (s *Server) checkReplica(ctx context.Context) {
	s.replica.mu.Lock()
	noticedBefore := s.replica.timesNoticed
	s.replica.mu.Unlock()
	if lag := s.database.Lag(); lag != nil {
		s.blockForReplica(lag)
		return
	}
	if noticedBefore == 0 {
		return // There is no block to lift.
	}
	// The replica has caught up, so the status no longer shows a problem. But a server that is not ready may still be loading rows that it
	// read during the lag. So the block stays until the server is ready, and has read the rows again.
	if !s.ready.Load() {
		s.SetProblem("replica", nil)
		return
	}
	if err := s.readLateRows(ctx); err != nil {
		s.SetProblem("replica", fmt.Errorf("nothing is scaled down until the rows that a ClickHouse replica lacked have been read: %w", err))
		return
	}
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	if s.replica.timesNoticed == noticedBefore { // Otherwise the replica fell behind again during the read.
		s.replica.timesNoticed = 0
		s.SetProblem("replica", nil)
		if s.ingest != nil {
			s.ingest.EndLag() // The sizes that were marked as unconfirmed for the lag count again.
		}
	}
}

// noticeRestore returns the time at which the tables were restored from a backup, or the zero time if a server has stored a recommendation
// in them since. For new tables it returns the time of their creation, which does no harm, because all their rows are newer.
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

// wasSavedSince reports whether a recommendation was saved at t or later. A revision is the time of saving in Unix microseconds. Revisions
// in the future do not count, because their clock was wrong and they may be older than t.
func wasSavedSince(saved []model.Record, t time.Time) bool {
	return slices.ContainsFunc(saved, func(r model.Record) bool {
		return r.Revision >= t.UnixMicro() && !model.IsAhead(time.UnixMicro(r.Revision))
	})
}

// markSizesUnconfirmed is called when the server begins to lead. After a restore or during a lag, the tables may lack the newest size of a
// service. Such a service is not changed until its size is confirmed, as by a new report.
func (s *Server) markSizesUnconfirmed(services []model.Service, restored time.Time) {
	if s.ingest == nil {
		return
	}
	s.ingest.MarkRestoredUnconfirmed(services, restored)
	s.replica.mu.Lock()
	defer s.replica.mu.Unlock()
	if s.replica.timesNoticed > 0 {
		s.ingest.MarkAllUnconfirmed()
	}
}

// readLateRows reads again, after a replica has caught up, the sizes, the signals (such as OOM kills), and what people have set: holds,
// which stop changes, and pins, which fix a size. Rows that arrive late keep the time of their insert, so the regular reads, which ask only
// for newer rows, may miss them.
func (s *Server) readLateRows(ctx context.Context) error {
	if s.overrides != nil {
		if err := s.refreshOverrides(ctx); err != nil {
			return err
		}
	}
	// An epoch is a counter that orders reads. It is taken before the read, so that noteServices does not overwrite what a later read has
	// found.
	epoch := s.state.Epoch()
	services, err := s.tables.Services(ctx, time.Time{})
	if err != nil {
		return err
	}
	signals, err := s.tables.Signals(ctx, time.Hour) // as far back as a server looks when it begins to lead
	if err != nil {
		return err
	}
	if s.ingest != nil {
		s.ingest.NoticeSizes(services)
	}
	s.noteServices(ctx, epoch, services)
	s.worker.EnforceHolds() // This also restarts the running evaluations, which may have read too early.
	for _, signal := range signals {
		// Enqueue the signals that no evaluation has seen, so that their services are evaluated first. Shortages of CPU (surges) are less
		// urgent, and are left to the evaluation of every service that follows when the block is lifted.
		if !signal.Surge && !s.state.HasSeen(signal.Service, signal.Time) {
			s.worker.Enqueue(queue.Signal, signal.Service)
		}
	}
	return nil
}
