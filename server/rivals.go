package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/leader"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/turn"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Two servers may use the same tables without electing a leader together, for example by mistake. Each has its own brake, the hourly limit
// on scale-downs, so together they would allow twice as many. Package turn therefore lets only one of them scale down. That server has the
// turn, and to the others it is a rival. The servers agree on the turn by writing rows to a table of servers in ClickHouse.
//
// The turn is separate from the Kubernetes Lease. The Lease elects a leader among servers that were set up together, and each leader then
// needs the turn too. followTurn calls takeTurn every few seconds, which has one of four results:
//
//   - The table cannot be used. Scale-downs are blocked (rivalsUnknown).
//   - This server has the turn. It adds the recent scale-downs of other servers to its brake, and may then scale down. It relies on this
//     result for 15 seconds (aloneUntil), so a server that is paused or cut off from ClickHouse stops scaling down by itself.
//   - A rival has shown that it runs. Scale-downs are blocked (rivalRuns), and the status asks a person to stop one of the servers.
//   - Another server has the turn, but has not answered yet. Scale-downs wait (rivalMayRun) until it answers or its turn expires.

const (
	// releaseTimeout is how long a server that stops tries to say so. If it fails, the next one waits as after a crash.
	releaseTimeout = 2 * time.Second
	// maxClockSkew is how far the clock of another server may be behind. That clock has dated the server's scale-downs.
	maxClockSkew = time.Minute
	// othersLookback is how long a scale-down of another server can count against the brake: an hour until it is applied, and one after.
	othersLookback = 2 * time.Hour
)

var (
	rivalRuns = recommender.Reason{
		Code: reason.SecondServer, Message: "scale-down blocked: another server uses the same tables, and only that one scales down; see tidemark status",
	}
	rivalMayRun = recommender.Reason{
		Code: reason.SecondServer, Message: "scale-down deferred for up to half a minute, until it is certain that no other server uses the same tables",
	}
	rivalsUnknown = recommender.Reason{
		Code: reason.SecondServer, Message: "scale-down blocked: it is unknown whether another server uses the same tables; see tidemark status",
	}
)

// rivals is what the server knows about other servers on its tables. Only takeTurn changes it once the state is loaded.
type rivals struct {
	turn    *turn.Turn // nil if the tables cannot tell
	claims  int        // turn.Claims() when the scale-downs of others were last counted
	counted time.Time  // the brake has all scale-downs that others have published before this time

	aloneUntil atomic.Pointer[time.Time]          // no other server scales down before this time
	block      atomic.Pointer[recommender.Reason] // nil while this server has the turn
}

// reason returns why scale-downs are blocked, or the zero Reason.
func (r *rivals) reason() recommender.Reason {
	if why := r.block.Load(); why != nil {
		return *why
	}
	return recommender.Reason{}
}

// isSoleLeader reports whether the server is sure that no other server allows scale-downs. After it has been paused or cut off from
// ClickHouse, it is not sure until it has read the table of servers again.
func (s *Server) isSoleLeader() bool {
	if s.shared == nil {
		return s.leaseHeld()
	}
	until := s.rivals.aloneUntil.Load()
	return s.leaseHeld() && until != nil && time.Now().Before(*until)
}

// prepareTurn gives the server the name by which others know it. s.shared is nil for tables that no other process can use, which need no
// turn.
func (s *Server) prepareTurn(address net.Addr) {
	if s.shared == nil {
		return
	}
	host, _ := os.Hostname() // The address alone will do.
	table, lease := turn.Table(s.shared), ""
	if s.elector != nil {
		// The fence wraps the table of servers, and ends this server's lead when it sees the row of a newer leader.
		table, lease = s.fence, s.config.Lease
	}
	s.rivals.turn = turn.New(table, s.newPoll(clickhouse.SubjectServers), fmt.Sprintf("%s on the host %q", address, host), lease)
}

// announceLead writes a row from which the last leader learns that it has been replaced; see leader.Fence. Call it before the state is
// read.
//
// It ignores errors, because a ClickHouse whose disk is full accepts no row, and the server has to start all the same. The row that the
// server writes when it first claims the turn then has the same effect, and every service is evaluated after that.
func (s *Server) announceLead(ctx context.Context) {
	if s.elector != nil && s.rivals.turn != nil {
		_ = s.rivals.turn.Announce(ctx)
	}
}

// followTurn keeps the turn, or waits for it, until the context ends.
func (s *Server) followTurn(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait.Jitter(turn.Interval, 0.5)):
		}
		if s.leaseHeld() { // A leader without its Lease must not take the turn from its successor.
			_ = s.takeTurn(ctx) // checkHealth reports outages
		}
	}
}

// takeTurn finds out whether this server is the one that scales down, and blocks scale-downs if not. It fails only if ClickHouse is away,
// or the server no longer leads.
func (s *Server) takeTurn(ctx context.Context) error {
	r, began := &s.rivals, time.Now()
	if r.turn == nil {
		return nil
	}
	err := r.turn.Take(ctx)
	if err == nil && r.turn.IsHeld() {
		err = s.catchUpWithOthers(ctx)
	}
	if errors.Is(err, clickhouse.ErrUnavailable) || errors.Is(err, leader.ErrDeposed) || ctx.Err() != nil {
		return err
	}
	rival, hasRival := r.turn.Rival()
	switch {
	case err != nil:
		s.holdForRival(rivalsUnknown, fmt.Errorf("nothing is scaled down, as it is unknown whether another server uses the same tables: %w", err))
	case r.turn.IsHeld():
		r.counted = began
		r.aloneUntil.Store(new(began.Add(turn.Validity)))
		s.SetProblem("second server", nil)
		if r.block.Swap(nil) != nil { // Within a second, followFiles lifts the block and has every service evaluated.
			s.log.Info("no other server uses the tables, so this one scales down")
		}
	case hasRival:
		r.counted = time.Time{} // The next claim then counts the rival's scale-downs of the whole othersLookback.
		s.holdForRival(rivalRuns, fmt.Errorf("this server scales nothing down, because the server at %s uses the same tables, and both would allow "+
			"the full number of --brake: stop one of them, or run both with --leader-elect and the same Lease", rival))
	default: // The last server has probably crashed. Its turn will expire, so the status shows no problem.
		s.holdForRival(rivalMayRun, nil)
	}
	return nil
}

// catchUpWithOthers counts the scale-downs that other servers have published against this server's brake. It does so once after each claim
// of the turn, because another server may have had the turn before.
//
// With leader election, it also has every service evaluated again. An old leader stops only when it sees its successor's row in the table
// of servers. If this leader has to claim the turn a second time, its row was lost or marked inactive. The latter is done by a server that
// was paused just before it began to lead. That server may then have gone on accepting requests, which this one has not seen.
func (s *Server) catchUpWithOthers(ctx context.Context) error {
	r := &s.rivals
	// Claims counts how often this server has claimed the turn. Without a new claim, no other server has had the turn meanwhile.
	if r.claims == r.turn.Claims() {
		return nil
	}
	lookback := min(time.Since(r.counted), othersLookback) + maxClockSkew
	lowered, err := s.tables.LoweredSince(ctx, time.Now().Add(-lookback))
	if err != nil {
		return err
	}
	s.worker.Brake.CountOthers(lowered)
	if s.elector != nil && s.ready.Load() {
		s.worker.Enqueue(queue.Periodic, s.state.Names()...)
	}
	r.claims = r.turn.Claims()
	return nil
}

// holdForRival blocks scale-downs, withdraws those that are published, and shows the problem if there is one.
func (s *Server) holdForRival(why recommender.Reason, problem error) {
	s.rivals.aloneUntil.Store(nil)
	s.SetProblem("second server", problem)
	if s.rivals.block.Swap(&why) == nil { // followFiles notices a later change of the reason.
		s.log.Info("scale-downs wait until no other server uses the tables")
		s.updateBlock(why)
		s.worker.EnforceHolds()
	}
}

// releaseTurn hands the turn over. No evaluation may be under way.
func (s *Server) releaseTurn(ctx context.Context) {
	if s.rivals.turn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if err := s.rivals.turn.Release(ctx); err != nil {
		s.log.Warn("the stop could not be recorded, so the next server may defer its scale-downs for half a minute", "error", err)
	}
}
