package state

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file streams the recommendations of services (containers of workloads) to watchers, such as the agents that resize pods. Each change
// has a rising number, its revision. State keeps a log of changes by revision, and each watcher has a cursor in it. A watcher that resizes
// nothing is an observer, and is also sent the agents' reports of what they did.
//
// A watcher that has caught up gets a resume token, "BEGAN.REVISION". BEGAN is the newest revision at the start of this server, and tells
// servers apart. With that token, a watcher that reconnects gets only what it has missed, in place of a snapshot.

const (
	chunk     = 1000 // how many changes a stream reads at once
	heartbeat = 10 * time.Second

	// unsavedMark and the ID of this process are appended to a resume token while watchers have been sent changes that are not in
	// ClickHouse yet. That happens when a recommendation has to be withdrawn at once. Another server then knows that the watcher has
	// revisions which it could not load.
	unsavedMark = ".unsaved."
)

// Watch sends all recommendations that match the filter, or with a valid token only those that have changed since. Then it sends every
// change. A slow reader gets only the newest recommendation of each service. It returns when sending fails or the context ends.
func (s *State) Watch(
	ctx context.Context, filter *Filter, token string, send func(*tidemarkv1.WatchRecommendationsResponse) error,
) error {
	known, resumed := s.resumePosition(token)
	o := s.addWatcher(filter, resumed) // nil unless the watcher is an observer
	defer s.removeWatcher(o)
	if resumed || filter.onlyChanges {
		return s.follow(ctx, filter, o, known, known, send) // The cursor starts at known, so only later changes are sent.
	}
	err := send(&tidemarkv1.WatchRecommendationsResponse{
		Event: &tidemarkv1.WatchRecommendationsResponse_SnapshotBegin{SnapshotBegin: &tidemarkv1.SnapshotBegin{}},
	})
	if err != nil {
		return err
	}
	return s.follow(ctx, filter, o, known, 0, send) // The cursor starts at 0, so all recommendations are sent: the snapshot.
}

// follow sends the records after the cursor, and then every change. Removals up to the revision known are left out, because the watcher has
// already heard of them, or has never had those services. Each watcher has a cursor and no buffer, so a slow one costs the others nothing.
func (s *State) follow(
	ctx context.Context, filter *Filter, o *observer, known, cursor int64, send func(*tidemarkv1.WatchRecommendationsResponse) error,
) error {
	ticker := time.NewTicker(heartbeat)
	defer ticker.Stop()
	for {
		records, head, changed := s.after(cursor)
		for _, r := range append(s.takeReported(o, cursor), records...) {
			cursor = max(cursor, r.revision)
			event, err := r.event(filter, known)
			if err != nil {
				return err
			}
			if event == nil {
				continue
			}
			if err := send(event); err != nil {
				return err
			}
		}
		if len(records) == chunk {
			continue
		}
		// Send a resume token only after the watcher has caught up. A watcher that resumed from the middle would miss removals.
		cursor, known = head, head
		if err := send(s.synced(head)); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// observer is a watcher that resizes nothing. It is also sent the reports in which agents say what they did with a recommendation. A report
// makes no new revision and is not in the log, so the observer has its own list of them.
type observer struct {
	reported map[string]bool // the services that it has yet to be sent; guarded by State.mu
}

// addWatcher registers a watcher, and returns its observer if it only observes. Otherwise it returns nil, and counts the watcher. Observers
// are not counted, because people alert on a count of 0 to find out that their agent is gone.
func (s *State) addWatcher(filter *Filter, resumed bool) *observer {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !filter.onlyObserves {
		s.watchers++
		return nil
	}
	o := &observer{reported: map[string]bool{}}
	s.observers = append(s.observers, o)
	if resumed { // It is sent all reports, since its token does not say which of them it has seen.
		for service, r := range s.records {
			if r.hasReport {
				o.reported[service] = true
			}
		}
	}
	return o
}

// removeWatcher undoes addWatcher, given its result.
func (s *State) removeWatcher(o *observer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o == nil {
		s.watchers--
		return
	}
	s.observers = slices.DeleteFunc(s.observers, func(other *observer) bool { return other == o })
}

// takeReported returns the records up to the cursor whose reports an observer has yet to be sent.
func (s *State) takeReported(o *observer, cursor int64) (records []namedRecord) {
	if o == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for service := range o.reported {
		r := s.records[service]
		if r != nil && r.revision > cursor {
			// The caller has yet to send this revision, and may have copied it from the log before the report arrived. If the report were
			// sent now, that older copy would follow and replace it. So keep the report for the next call.
			continue
		}
		if r.exists() {
			records = append(records, namedRecord{record: *r, service: service, isReport: true})
		}
		delete(o.reported, service)
	}
	return records
}

// namedRecord is a record and its service.
type namedRecord struct {
	record
	service  string
	isReport bool // only its report is new
}

// event returns what to send to a watcher for a record: the recommendation if it matches the filter, a removal if the watcher may still
// have an earlier one that matched, and otherwise nil. The watcher is up to date until the revision known.
func (r *namedRecord) event(filter *Filter, known int64) (*tidemarkv1.WatchRecommendationsResponse, error) {
	if !filter.MatchesName(r.service) {
		return nil, nil
	}
	recommendation, err := decode(r.encoded)
	if err != nil {
		return nil, fmt.Errorf("recommendation of %s: %w", r.service, err)
	}
	// Sidecars and node pools are sent only to watchers that ask for them.
	if filter.hidesFromWatch(recommendation) {
		return nil, nil
	}
	// A pending record is a service that has no evaluation yet. It has a revision only if it was deleted before and has come back, and for
	// watchers it stays deleted until it is evaluated.
	gone := r.deleted || r.pending
	if !gone && filter.matches(recommendation) {
		return &tidemarkv1.WatchRecommendationsResponse{
			Event: &tidemarkv1.WatchRecommendationsResponse_Recommendation{Recommendation: recommendation},
		}, nil
	}
	// The server does not remember what it has sent to whom. An earlier version may have matched if the filter looks at the content of
	// recommendations (byValue), such as the size of the change. It may also have matched if the service's labels have changed since known.
	// r.relabelled is the revision of their last change.
	mayHaveMatched := gone || filter.byValue() || r.relabelled > known
	// A filter can select by the status that people see for a service (shownStates). An agent's report can change that status without a new
	// revision.
	mayHaveChangedStatus := r.isReport && len(filter.shownStates) > 0
	isNew := r.revision > known || mayHaveChangedStatus
	if !isNew || !mayHaveMatched {
		return nil, nil
	}
	return &tidemarkv1.WatchRecommendationsResponse{
		Event: &tidemarkv1.WatchRecommendationsResponse_Removed{Removed: r.service},
	}, nil
}

// after returns the newest record of up to chunk services that have changed after the cursor, the oldest change first. head is the newest
// revision, and changed is closed at the next change.
func (s *State) after(cursor int64) (records []namedRecord, head int64, changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first, _ := slices.BinarySearchFunc(s.log, cursor+1, func(c change, revision int64) int {
		return cmp.Compare(c.revision, revision)
	})
	for _, c := range s.log[first:] {
		if len(records) == chunk {
			break
		}
		if r := s.records[c.service]; r != nil && r.revision == c.revision {
			records = append(records, namedRecord{record: *r, service: c.service})
		}
	}
	return records, s.revision, s.changed
}

// resumePosition returns the revision from which a new watcher goes on. resumed is false if the watcher needs a snapshot, because its token
// is invalid or too old, or comes from a server that went on after another one had taken over.
func (s *State) resumePosition(token string) (known int64, resumed bool) {
	if s.hasSeenUnknownRevisions(token) {
		s.reissue() // Give the loaded recommendations new revisions, or the watcher would ignore them as older than its own.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var began, revision int64
	if _, err := fmt.Sscanf(token, "%d.%d", &began, &revision); err != nil {
		return s.revision, false
	}
	// A token of another server is valid up to the revision at which this server began. Later revisions of that server are unknown here.
	hasForeignRevision := began != s.began && revision > s.began
	// Before s.forgotten, the watcher may have missed a deletion that is no longer in the log.
	if hasForeignRevision || revision < s.forgotten || revision > s.revision {
		return s.revision, false
	}
	return revision, true
}

// hasSeenUnknownRevisions reports whether the holder of a token may have revisions that this server has not loaded. That is so if the token
// comes from another server that could not save all that it showed, or that went on after this one took over.
func (s *State) hasSeenUnknownRevisions(token string) bool {
	if _, id, ok := strings.Cut(token, unsavedMark); ok {
		return id != s.id
	}
	var began, revision int64
	_, err := fmt.Sscanf(token, "%d.%d", &began, &revision)
	return err == nil && began != s.began && revision > s.began
}

// Watchers returns how many watchers there are, without the observers.
func (s *State) Watchers() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.watchers
}

func (s *State) synced(head int64) *tidemarkv1.WatchRecommendationsResponse {
	s.mu.Lock()
	defer s.mu.Unlock()
	token := fmt.Sprintf("%d.%d", s.began, head)
	if len(s.unsaved) > 0 {
		token += unsavedMark + s.id
	}
	return &tidemarkv1.WatchRecommendationsResponse{
		Event: &tidemarkv1.WatchRecommendationsResponse_Synced{Synced: &tidemarkv1.Synced{ResumeToken: token}},
	}
}
