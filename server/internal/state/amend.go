package state

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The state holds the latest recommendation of each service (a container of a workload), and streams changes to watchers, such as the
// agents that resize pods. Each change has a rising number, its revision.
//
// Usually a recommendation is saved in ClickHouse before watchers see it. But when a person puts changes on hold, the published ones have
// to be withdrawn at once, also while ClickHouse is down. An amendment is such an edit: it is shown first, and saved later.
//
// Amend must keep two kinds of work that are under way from undoing the edit. Both checks use the epoch, a counter that serves as a logical
// clock:
//
//   - An evaluation takes the epoch before it reads anything. Its result is refused if the service's record.amended is higher. For example,
//     an evaluation begins at epoch 7, and a hold amends the service at epoch 8. The result fails with ErrOutdated, and the service is
//     evaluated again, now with the hold.
//   - A write to ClickHouse takes the epoch too. If State.amended is higher when the write returns, it starts over, whichever service was
//     amended.
//
// Amend has two steps. outdate sets both fields for all the services at once. Then amend edits the recommendations, a chunk at a time.

// ErrOutdated says that a service was amended or recreated while it was evaluated. Evaluate it again.
var ErrOutdated = errors.New("the evaluation is outdated")

// Epoch advances the logical clock and returns its value, for Answer.Epoch, AddAsOf and DeleteAsOf. Call it before reading the data that is
// passed to them. Of two reads, the one with the higher epoch began later.
func (s *State) Epoch() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch++
	return s.epoch
}

// overtakeWritesLocked records that an amendment has happened. A write to ClickHouse that is under way sees that when it returns, and
// starts over instead of publishing its changes. s.mu must be held.
func (s *State) overtakeWritesLocked() {
	s.epoch++
	s.amended = s.epoch
}

// Amend edits recommendations and shows them to watchers at once, without waiting for ClickHouse. It is for withdrawing changes,
// which must also work during an outage. The next evaluation of each service saves it.
//
// edit reports whether it has changed anything, and must not call the state. Evaluations of the services that are under way fail
// with ErrOutdated, so that they cannot undo the edit.
func (s *State) Amend(services []string, edit func(*tidemarkv1.Recommendation) bool) {
	if len(services) == 0 {
		return
	}
	// Work in chunks, so that the lock is not held for all services at once.
	for part := range slices.Chunk(s.outdate(services), chunk) {
		s.amend(part, edit)
	}
}

// outdate marks the running evaluations of some services as outdated. It returns the known services, with those first that have a pending
// change, because an agent may be about to apply it.
func (s *State) outdate(services []string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.overtakeWritesLocked()
	var changing, steady []string
	for _, service := range services {
		r := s.records[service]
		if r == nil {
			continue
		}
		r.amended = s.epoch
		if r.changing {
			changing = append(changing, service)
		} else {
			steady = append(steady, service)
		}
	}
	return append(changing, steady...)
}

func (s *State) amend(services []string, edit func(*tidemarkv1.Recommendation) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	head := s.revision
	for _, service := range services {
		old := s.records[service]
		if old == nil || old.deleted || old.pending { // A pending service has no published recommendation yet.
			continue
		}
		r, err := decode(old.encoded)
		if err != nil || !edit(r) {
			continue
		}
		r.Revision = s.nextRevision()
		old.scaleDown.follow(r) // Record how long a withdrawn scale-down still counts against the hourly limit.
		r.Summary = sentence.Summarize(r)
		encoded, err := proto.Marshal(r)
		if err != nil { // impossible: its texts were decoded just now
			continue
		}
		amended := s.replace(model.Change{Recommendation: r, Encoded: encoded})
		// replace has marked the labels as changed, but an edit changes none, so restore that mark. Also outdate the service once more,
		// because an evaluation may have read the old record since the call of outdate. s.epoch+1 is the epoch that overtakeWritesLocked
		// sets below.
		amended.relabelled, amended.amended = old.relabelled, s.epoch+1
		s.unsaved[service] = true
	}
	if s.revision != head {
		// A write that is under way has lower revisions than these amendments, so watchers would skip its changes. Make it start over.
		s.overtakeWritesLocked()
		s.notify()
	}
}

// reissue gives new revisions to all recommendations that this server has loaded at its start and not changed since.
//
// A watcher may come from another server that showed it revisions which this server never loaded, such as unsaved amendments. That watcher
// would ignore this server's recommendations as long as their revisions are lower.
func (s *State) reissue() {
	s.reissued.Do(func() {
		s.Amend(s.Names(), func(r *tidemarkv1.Recommendation) bool {
			// s.began is the newest revision that was loaded. Reporting an edit is enough to get a new revision.
			return r.GetRevision() <= s.began
		})
	})
}
