// Package turn makes sure that only one of the servers on the same tables scales workloads down. That server has the turn. Each server has
// its own hourly limit on scale-downs, so two servers together would allow twice as many.
//
// The servers agree through the ClickHouse table servers, without comparing clocks. Each row has a revision, which is one above the
// highest that its writer has seen:
//
//   - A server that finds no active row of another writes its own as active, and reads the table again. If there is still no other, it has
//     the turn. Of two that do this at the same moment, at least one sees the other. That also holds on replicated tables, where each read
//     waits for the rows of the other replicas.
//   - A server that finds the active row of another, its rival, writes its own row as inactive, again and again. Each such row is a
//     question: it asks the rival whether it still runs.
//   - The server that has the turn answers each new row by repeating its own. So a server that is alone writes nothing after its start.
//   - A server that stops writes its row as inactive. For one that has crashed, the next server does that when it gets no answer.
package turn

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	// Interval is the least pause between two calls of Take. Add jitter: two servers that claim the turn at the same moment both back off,
	// and with equal pauses they would collide again.
	Interval = 2 * time.Second
	// maxQuestions is how many questions a rival may leave unanswered before it counts as gone.
	maxQuestions = 10
	// Validity is how long a server that has the turn may rely on it, from the start of a call of Take. No other server can take the turn
	// within that time. It is shorter than maxQuestions questions take, because the server may notice a question a few seconds late.
	Validity = 15 * time.Second
)

// Table stores the rows. *clickhouse.DB implements it.
type Table interface {
	// Servers returns the newest row of each server, those with the highest revision first.
	Servers(ctx context.Context) ([]clickhouse.Server, error)
	SaveServers(ctx context.Context, servers []clickhouse.Server) error
}

// Turn is one server's part in the agreement. It is not safe for concurrent use.
type Turn struct {
	table Table
	poll  *clickhouse.Poll  // tells whether the table may have changed
	self  clickhouse.Server // this server's row, as inactive

	revision   uint64 // the highest that has been read or written
	hasWritten bool   // a claim or a question of this server has been stored
	isHeld     bool
	claims     int

	rival       clickhouse.Server // the newest active row of another server, while this one waits
	questions   int               // that have been written since that row
	hasAnswered bool              // a newer active row has appeared while this server was asking
}

// New returns the turn of a server that has just started. name is the address at which it listens. lease names the Kubernetes Lease of its
// leader election, and is empty without one. The poll tells when the table has changed.
func New(table Table, poll *clickhouse.Poll, name, lease string) *Turn {
	return &Turn{table: table, poll: poll, self: clickhouse.Server{ID: rand.Text(), Name: name, Lease: lease}}
}

// IsHeld reports whether the server had the turn when it last read the table.
func (t *Turn) IsHeld() bool { return t.isHeld }

// Claims returns how often the server has claimed the turn. Before each claim, another may have had it.
func (t *Turn) Claims() int { return t.claims }

// Rival returns the name of the server that has the turn instead, once that has shown that it still runs.
func (t *Turn) Rival() (name string, ok bool) { return t.rival.Name, t.hasAnswered }

// Announce writes an inactive row, which shows others that this server runs. It claims nothing, and asks nobody for an answer.
func (t *Turn) Announce(ctx context.Context) error {
	if _, _, err := t.read(ctx); err != nil {
		return err
	}
	row := t.self
	row.Revision = t.revision // A higher one would be a question.
	return t.table.SaveServers(ctx, []clickhouse.Server{row})
}

// Take takes or keeps the turn, or else asks the server that has it whether it still runs.
func (t *Turn) Take(ctx context.Context) error {
	if t.isHeld && !t.poll.IsDue(ctx) {
		return nil
	}
	err := t.negotiate(ctx)
	if err != nil {
		t.poll.Retry()
		t.questions = 0 // The rival may be unable to reach ClickHouse too, so its silence proves nothing.
	}
	return err
}

// negotiate reads the table and takes one step: it keeps the turn and answers any question, asks a rival, or claims the turn.
func (t *Turn) negotiate(ctx context.Context) error {
	own, rivals, err := t.read(ctx)
	if err != nil {
		return err
	}
	if own.Active && len(rivals) == 0 {
		t.isHeld = true
		if own.Revision == t.revision {
			return nil // Nobody has asked.
		}
		return t.write(ctx, t.activeRow())
	}
	t.isHeld = false
	if slices.ContainsFunc(rivals, t.mayBeRunning) {
		return t.ask(ctx, rivals[0])
	}
	return t.claim(ctx, rivals)
}

// mayBeRunning reports whether this server has to wait for the server of an active row.
//
// A server that starts at the address of another, or has won its Lease, has replaced that server, and does not wait. That can be wrong,
// because host names and Leases may repeat in other networks. The other server then finds its row inactive within seconds, and is the one
// that waits.
func (t *Turn) mayBeRunning(other clickhouse.Server) bool {
	isPredecessor := other.Name == t.self.Name || (other.Lease != "" && other.Lease == t.self.Lease)
	if isPredecessor && !t.hasWritten {
		return false
	}
	// Wait if the rival has written a new row, or has not been asked often enough yet.
	return other.Revision > t.rival.Revision || t.questions < maxQuestions
}

// claim ends the claims of servers that are gone, and makes this server's.
func (t *Turn) claim(ctx context.Context, gone []clickhouse.Server) error {
	t.rival, t.questions, t.hasAnswered = clickhouse.Server{}, 0, false
	t.claims++
	for i := range gone {
		gone[i].Active = false
	}
	if err := t.write(ctx, append(gone, t.activeRow())...); err != nil {
		return err
	}
	_, rivals, err := t.read(ctx)
	if err != nil {
		return err
	}
	if len(rivals) > 0 {
		return t.ask(ctx, rivals[0])
	}
	t.isHeld = true
	return nil
}

// ask writes the server's row as inactive, which the rival has to answer.
func (t *Turn) ask(ctx context.Context, rival clickhouse.Server) error {
	if rival != t.rival {
		t.hasAnswered = t.rival.ID != ""
		t.rival, t.questions = rival, 0
	}
	t.questions++
	return t.write(ctx, t.self)
}

// Release lets the next server take the turn without a wait.
func (t *Turn) Release(ctx context.Context) error {
	if t.claims == 0 {
		return nil
	}
	t.isHeld = false
	return t.write(ctx, t.self)
}

func (t *Turn) activeRow() clickhouse.Server {
	row := t.self
	row.Active = true
	return row
}

// read returns the server's own row, if it has one, and the active rows of the others, newest first.
func (t *Turn) read(ctx context.Context) (own clickhouse.Server, rivals []clickhouse.Server, err error) {
	servers, err := t.table.Servers(ctx)
	for _, server := range servers {
		t.revision = max(t.revision, server.Revision)
		if server.ID == t.self.ID {
			own = server
		} else if server.Active {
			rivals = append(rivals, server)
		}
	}
	return own, rivals, err
}

// write stores rows with the next revision.
func (t *Turn) write(ctx context.Context, rows ...clickhouse.Server) error {
	t.revision++ // also if the insert fails, as it may have been stored
	for i := range rows {
		rows[i].Revision = t.revision
	}
	if err := t.table.SaveServers(ctx, rows); err != nil {
		return err
	}
	t.hasWritten = true
	return nil
}
