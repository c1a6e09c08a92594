package leader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tidemark-project/tidemark/server/internal/turn"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Election is what a Fence needs of an Elector.
type Election interface {
	HeldUntil() time.Time // until then, the Lease keeps other servers from leading
	IsDeposed() bool      // this server is known to have been replaced
	Depose()              // ends this server's lead for good
}

// Fence keeps a leader that has been replaced from acknowledging calls and from publishing recommendations.
//
// A leader whose Lease has run out cannot tell from that alone whether it was replaced. It may have been paused or cut off. But the
// Kubernetes API may also be frozen for everybody, and then the leader has to go on. So the table of servers in ClickHouse decides:
//
//   - A new leader first writes its row to that table. Only then does it load the state and evaluate every service.
//   - The old leader first stores its work. Only then does it call Confirm, which looks for such a row.
//
// If Confirm finds none, the next leader has not begun to load yet, and is certain to see that work.
//
// A successor is recognized as a server with the same Lease whose ID is not in known. known has the IDs that this server has written, those
// of its first read, and those that it has read while it held the Lease. To collect them, a Fence wraps the table (a turn.Table), and its
// server must use the table only through the Fence. A Fence is safe for concurrent use.
type Fence struct {
	election Election
	table    turn.Table
	lease    string

	reading   *semaphore.Weighted       // held while Confirm reads the table
	confirmed atomic.Pointer[time.Time] // the start of the latest such read that found no successor

	mu      sync.Mutex
	known   map[string]bool // the IDs of this server, and of those that are not its successors
	hasRead bool            // the table has been read once; all servers in that first read are predecessors
}

// NewFence returns the fence of a server that competes for a Lease. The table is nil if the storage has no table of servers. Only the Lease
// can then show that another server has taken over.
func NewFence(election Election, table turn.Table, lease string) *Fence {
	f := &Fence{election: election, table: table, lease: lease, reading: semaphore.NewWeighted(1), known: map[string]bool{}}
	f.confirmed.Store(new(time.Time))
	return f
}

// Confirm returns nil if no other server had begun to lead when it was called, and ErrDeposed if one has. It costs nothing while the Lease
// is held. Otherwise it reads the table, and fails with clickhouse.ErrUnavailable if that is unavailable too.
func (f *Fence) Confirm(ctx context.Context) error {
	called := time.Now()
	if f.election.IsDeposed() {
		return ErrDeposed
	}
	if called.Before(f.election.HeldUntil()) {
		return nil
	}
	if err := f.reading.Acquire(ctx, 1); err != nil {
		return err
	}
	defer f.reading.Release(1)
	if f.confirmed.Load().After(called) {
		return nil // Calls that have waited together share one read.
	}
	began := time.Now()
	if err := f.checkTable(ctx); err != nil {
		return err
	}
	f.confirmed.Store(&began)
	return nil
}

func (f *Fence) checkTable(ctx context.Context) error {
	if f.table == nil {
		return nil
	}
	_, err := f.Servers(ctx)
	switch {
	case errors.Is(err, clickhouse.ErrSetup):
		return nil // The table or a grant is missing, as the status says. An error would stop even the raises after OOM kills.
	case err == nil, errors.Is(err, ErrDeposed), errors.Is(err, clickhouse.ErrUnavailable):
		return err
	default:
		return fmt.Errorf("%w: it is unknown whether another server leads: %w", clickhouse.ErrUnavailable, err)
	}
}

// LeadsUntil returns the latest time at which this server is sure to be the only leader. It may be in the past or in the future.
func (f *Fence) LeadsUntil() time.Time {
	held, confirmed := f.election.HeldUntil(), *f.confirmed.Load()
	if confirmed.After(held) {
		return confirmed
	}
	return held
}

// Servers implements turn.Table. If a server with the same Lease has appeared since this one last held it, Servers ends this one's
// lead and returns ErrDeposed.
func (f *Fence) Servers(ctx context.Context) ([]clickhouse.Server, error) {
	servers, err := f.table.Servers(ctx)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	mayBeReplaced := f.hasRead && !time.Now().Before(f.election.HeldUntil())
	for _, server := range servers {
		if mayBeReplaced && server.Lease == f.lease && !f.known[server.ID] {
			f.election.Depose()
			return nil, ErrDeposed
		}
		f.known[server.ID] = true
	}
	f.hasRead = true
	return servers, nil
}

// SaveServers implements turn.Table.
func (f *Fence) SaveServers(ctx context.Context, servers []clickhouse.Server) error {
	f.mu.Lock()
	for _, server := range servers {
		f.known[server.ID] = true
	}
	f.mu.Unlock()
	return f.table.SaveServers(ctx, servers)
}
