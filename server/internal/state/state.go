// Package state holds the latest recommendation of every known service, and tells watchers of changes. A service is one container of a
// workload. Watchers are API clients, such as the agents that resize pods.
//
// A service goes through these steps:
//
//  1. Add makes it known. Its record is pending, and watchers are not told of it.
//  2. Put stores the result of each evaluation, called an answer, if it differs from the previous one.
//  3. Delete marks the record as deleted. It is kept for a day, for watchers that have missed the deletion.
//
// Put and Delete go through write, which first saves a change in ClickHouse, and only then publishes (shows) it to watchers. So a new
// server can load all that was shown. The one exception is an amendment (Amend). It withdraws a change at once, even while ClickHouse is
// down, and is saved later.
//
// There are two counters, with different purposes:
//
//   - The revision is for watchers. It numbers each published change, and a watcher resumes from the last one that it has seen. It is the
//     Unix time in microseconds, raised where needed to keep it increasing.
//   - The epoch detects stale results within this process. A caller takes it (Epoch) before it reads from ClickHouse, and passes it in with
//     the result. For example, a read that began at epoch 7 finds a service gone, but a read at epoch 8 has found it again. The deletion is
//     then refused. Likewise, an answer from epoch 7 is refused if the service was amended at epoch 8.
package state

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/wait/gather"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/summary"
	"github.com/tidemark-project/tidemark/storage"
)

// deletionMemory is how long a deletion is remembered. A watcher that has missed a deletion which is forgotten cannot resume, and gets a
// new snapshot.
const deletionMemory = 24 * time.Hour

// ErrNotFound says that no table knows the service.
var ErrNotFound = errors.New("no such service")

// Fence tells a State whether another server has taken over.
type Fence interface {
	// Confirm returns an error unless a later leader will load all that has been saved before the call.
	Confirm(ctx context.Context) error
	// LeadsUntil returns the latest time at which this server is sure to be the only leader.
	LeadsUntil() time.Time
}

// State is safe for concurrent use.
type State struct {
	// Fence is nil if the server runs without leader election. Set it before the first call.
	Fence Fence

	save     func(context.Context, []storage.Change) error
	writing  chan struct{}                  // a lock, held from choosing a revision until it is shown; see write
	id       string                         // tells this process from others in resume tokens
	reissued sync.Once                      // the loaded recommendations get new revisions at most once
	applied  *gather.Writer[*pendingReport] // batches the agents' reports of applied changes

	mu        sync.Mutex // guards all below
	records   map[string]*record
	summaries []*summary.Summary  // of the records that are not deleted
	claims    map[string][]*claim // which services claim a workload, by its namespace/name, oldest first
	names     []string            // of the records, sorted; nil when they have changed
	log       []change            // by revision; only the newest change of a service counts
	revision  int64               // of the newest change
	began     int64               // the newest revision when the server began; tells servers apart in resume tokens
	forgotten int64               // revision of the newest deletion that is no longer remembered
	compacted time.Time           // when the log was last compacted
	changed   chan struct{}       // closed and replaced at each change, to wake the watchers
	watchers  int                 // counts those that are not observers
	issued    int64               // the newest revision, shown or not
	epoch     int64               // the logical clock
	amended   int64               // the epoch of the latest amendment
	reports   []*pendingReport    // the agents' reports that wait to be saved
	unsaved   map[string]bool     // services whose amendment is not in ClickHouse yet
	observers []*observer         // watchers that resize nothing, and are also sent the agents' reports
}

// record is what is known of one service.
type record struct {
	encoded    []byte     // a tidemarkv1.Recommendation
	revision   int64      // of the latest answer or deletion; 0 before the first one
	relabelled int64      // revision at which its labels changed
	amended    int64      // epoch of its latest amendment; answers from an earlier epoch are outdated
	observed   int64      // epoch of the newest read that found the service, or found it gone
	scaleDown  *ScaleDown // its latest scale-down, for the hourly limit; nil if there is no recent one
	changing   bool       // the target, which an agent is to apply, is not the current size
	// mustSave says that the recommendation was loaded in an old format, and the causes of its changes (adjustments) exist only in memory.
	// Unless they are saved, the resize that follows would be taken for a person's.
	mustSave  bool
	hasReport bool
	deleted   bool
	pending   bool      // known, and not evaluated yet: watchers are not told
	signal    time.Time // arrival of the newest signal, such as an OOM kill, that an evaluation has seen
	summary   *summary.Summary
	claim     *claim // the workload that it is for; nil if it is deleted
	index     int    // in State.summaries, unless it is deleted
}

type change struct {
	revision int64
	service  string
}

// Answer is the result of an evaluation: a recommendation, and the arrival time of the newest signal that it takes into account.
type Answer struct {
	*tidemarkv1.Recommendation
	Signal time.Time
	Epoch  int64          // from State.Epoch
	Usage  *summary.Usage // nil keeps the usage from the previous evaluation
}

// New returns an empty state that saves changes with save.
func New(save func(context.Context, []storage.Change) error) *State {
	s := &State{
		save: save, writing: make(chan struct{}, 1), id: rand.Text()[:8],
		records: map[string]*record{}, claims: map[string][]*claim{}, changed: make(chan struct{}), unsaved: map[string]bool{},
	}
	s.applied = s.newReportWriter()
	return s
}

// Load restores what was saved before. It is called once, before anything else. It fills in the fields that recommendations in an older
// format lack. It leaves out damaged records, and returns their services.
func (s *State) Load(saved []storage.Record) (damaged []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.SortFunc(saved, func(a, b storage.Record) int { return cmp.Compare(a.Revision, b.Revision) })
	for _, old := range saved {
		r, err := decode(old.Encoded)
		if err != nil || r.GetService() != old.Service {
			damaged = append(damaged, old.Service)
			continue
		}
		storedAdjustments := len(r.GetAdjustments())
		if Complete(r) {
			if old.Encoded, err = proto.Marshal(r); err != nil {
				damaged = append(damaged, old.Service)
				continue
			}
		}
		s.show(storage.Change{Recommendation: r, Encoded: old.Encoded, Deleted: old.Deleted})
		s.records[old.Service].mustSave = len(r.GetAdjustments()) > storedAdjustments
	}
	s.issued, s.began = s.revision, s.revision
	s.forgotten = min(s.revision, time.Now().Add(-deletionMemory).UnixMicro()) // Older deletions were not loaded.
	return damaged
}

// Add makes services known. They have no recommendation until they are evaluated.
func (s *State) Add(services []storage.Service) { s.AddAsOf(s.Epoch(), services) }

// AddAsOf is Add for services that were read after Epoch returned epoch. It ignores those that a later read has found gone.
func (s *State) AddAsOf(epoch int64, services []storage.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, service := range services {
		old := s.records[service.Name]
		if old != nil && epoch < old.observed {
			continue
		}
		if old != nil && !old.deleted {
			old.observed = epoch
			continue
		}
		s.addLocked(epoch, service)
	}
}

// addLocked adds a service that is unknown or deleted. s.mu must be held.
func (s *State) addLocked(epoch int64, service storage.Service) {
	size, limits := model.SizeToAPI(service.Size), model.LimitsToAPI(service.Limits)
	pending := &tidemarkv1.Recommendation{
		Service: service.Name, Labels: service.Labels, Current: size, Target: size,
		Workload: service.Workload, CurrentLimits: limits, TargetLimits: limits,
		State: tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING,
	}
	pending.Summary = sentence.Summarize(pending)
	encoded, err := proto.Marshal(pending)
	// Only a name that is not valid UTF-8 fails here, and the queries ask ClickHouse to replace such bytes.
	if err != nil {
		return
	}
	added := &record{encoded: encoded, pending: true, amended: s.amended, observed: epoch, summary: summary.New(pending, encoded, summary.Evaluation{})}
	if old := s.records[service.Name]; old != nil { // some watchers may not have heard of its deletion yet
		added.revision, added.relabelled, added.scaleDown = old.revision, old.relabelled, old.scaleDown
	}
	s.records[service.Name] = added
	s.addSummary(added)
	s.setClaim(added, claimOf(service.Name, service.Workload, service.Labels))
}

// Put saves the answers that differ from the stored recommendations, and shows them to watchers. It returns ErrOutdated if a service was
// amended during its evaluation.
//
// All services are evaluated regularly, so saving every answer would write a row for each of them every time. For the same reason,
// explanations are not stored but computed on request. An answer that is not saved still updates the service's summary in memory.
func (s *State) Put(ctx context.Context, answers []Answer) error {
	return s.write(ctx, func() ([]storage.Change, error) {
		var changes []storage.Change
		for _, answer := range answers {
			old, before, err := s.find(answer.GetService())
			if errors.Is(err, ErrNotFound) {
				continue // deleted while it was evaluated
			} else if err != nil {
				return nil, err
			}
			if answer.Epoch < old.amended {
				return nil, ErrOutdated
			}
			isStored := !old.pending && !old.mustSave && !s.isUnsaved(answer.GetService())
			if isStored && sameAnswer(before, answer.Recommendation) {
				continue
			}
			old.scaleDown.follow(answer.Recommendation) // Set how long the last scale-down counts against the hourly limit.
			// Have a new revision assigned. An earlier attempt may have set one, which watchers may have passed since.
			answer.Revision = 0
			// Keep the agent's latest report, which may have come while the service was evaluated.
			answer.ScalingReport = before.GetScalingReport()
			// ClickHouse keeps past targets, by which Tidemark recognizes its own resizes. Tell it, for each resource, if the previous
			// target has ended without being applied. After an unsaved change, it is unknown which targets ClickHouse has, so end them all.
			ends := endedTargets(before, answer.Recommendation)
			if s.isUnsaved(answer.GetService()) {
				ends = [3]bool{true, true, true}
			}
			changes = append(changes, storage.Change{Recommendation: answer.Recommendation, EndsTargets: ends})
		}
		return changes, nil
	}, func() {
		for _, answer := range answers {
			if r := s.records[answer.GetService()]; r != nil && !r.deleted {
				r.summary, r.signal = r.summary.Evaluated(answer.Recommendation, answer.Usage), answer.Signal
				s.summaries[r.index] = r.summary
				r.observed = max(r.observed, answer.Epoch)
			}
		}
	})
}

// Delete forgets services that are gone. It ignores unknown ones.
func (s *State) Delete(ctx context.Context, services ...string) error {
	if err := s.DeleteAsOf(ctx, s.Epoch(), services...); !errors.Is(err, ErrOutdated) {
		return err
	}
	return nil // a service came back during the call
}

// DeleteAsOf is Delete for services that were found gone after Epoch returned epoch. A service that has been added or evaluated
// since then may have been recreated, so it stays. DeleteAsOf then deletes the others and returns ErrOutdated.
func (s *State) DeleteAsOf(ctx context.Context, epoch int64, services ...string) error {
	if len(services) == 0 {
		return nil // without waiting for other writes
	}
	var outdated error
	var changes []storage.Change
	err := s.write(ctx, func() ([]storage.Change, error) {
		changes = nil
		for _, service := range services {
			old, before, err := s.find(service)
			if errors.Is(err, ErrNotFound) {
				continue
			} else if err != nil {
				return nil, err
			}
			if err := s.beginDeletion(service, epoch); err != nil {
				outdated = err
				continue
			}
			if old.pending { // No watcher was told of it, so there is nothing to save.
				continue
			}
			before.Revision = 0
			// An agent may have made the scale-down already, so it goes on counting against the hourly limit.
			if isScaleDown(before) {
				countFor(before, afterLoss)
			}
			changes = append(changes, storage.Change{Recommendation: before, Deleted: true})
		}
		return changes, nil
	}, func() {
		// A service may come back while its deletion is saved. Watchers hear of the deletion, as ClickHouse has it, and the service
		// is pending until its next evaluation.
		for _, c := range changes {
			r := c.Recommendation
			if old := s.records[r.GetService()]; old.deleted && epoch < old.observed {
				outdated = ErrOutdated
				s.addLocked(old.observed, storage.Service{
					Name: r.GetService(), Labels: r.GetLabels(), Workload: r.GetWorkload(),
					Size: model.SizeFromAPI(r.GetCurrent()), Limits: model.LimitsFromAPI(r.GetCurrentLimits()),
				})
			}
		}
	})
	return cmp.Or(err, outdated)
}

// write saves the changes that choose returns, and then publishes them. Changes without a revision get a new one. If an amendment happens
// during the write, choose is called again. shown, if not nil, is called under s.mu when the changes are published.
//
// Writes run one after the other. Otherwise a watcher that had seen a later revision would miss an earlier one.
func (s *State) write(ctx context.Context, choose func() ([]storage.Change, error), shown func()) error {
	select {
	case s.writing <- struct{}{}:
		defer func() { <-s.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		epoch := s.Epoch()
		changes, err := choose()
		if err != nil {
			return err
		}
		if err := s.encodeAndSave(ctx, changes); err != nil {
			return err
		}
		if s.publish(changes, epoch, shown) {
			return nil
		}
	}
}

func (s *State) encodeAndSave(ctx context.Context, changes []storage.Change) (err error) {
	if len(changes) == 0 {
		return nil
	}
	// Only the leader may write. If another server has taken over and loaded the state, it and its watchers would never see this row.
	if err := s.confirmLead(ctx); err != nil {
		return err
	}
	for i := range changes {
		c := &changes[i]
		if c.Recommendation.GetRevision() == 0 {
			s.mu.Lock()
			c.Recommendation.Revision = s.nextRevision()
			s.mu.Unlock()
		}
		c.Recommendation.ScalingReport = shownReport(c.Recommendation)
		c.Recommendation.Summary = sentence.Summarize(c.Recommendation)
		if c.Encoded, err = proto.Marshal(c.Recommendation); err != nil {
			return fmt.Errorf("encode the recommendation of %s: %w", c.Recommendation.GetService(), err)
		}
	}
	if err := s.save(ctx, changes); err != nil {
		return err
	}
	// The server may have been replaced during the insert. Its watchers would then keep revisions that the leader lacks.
	return s.confirmLead(ctx)
}

func (s *State) confirmLead(ctx context.Context) error {
	if s.Fence == nil {
		return nil
	}
	return s.Fence.Confirm(ctx)
}

// publish shows saved changes to watchers. If there has been an amendment since epoch, it shows nothing and returns false.
func (s *State) publish(changes []storage.Change, epoch int64, shown func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch < s.amended {
		for _, c := range changes {
			s.unsaved[c.Recommendation.GetService()] = true // ClickHouse has something else than is shown
		}
		return false
	}
	for _, c := range changes {
		s.show(c)
	}
	if shown != nil {
		shown()
	}
	if len(changes) > 0 {
		s.notify()
	}
	return true
}

// nextRevision returns a new revision. It is higher than all earlier ones, whatever the clock does. s.mu must be held.
//
// A server that may have lost its leadership still amends recommendations. Its revisions must stay below the next leader's, or its watchers
// would ignore that leader's answers. So the time in a revision is never later than when this server was last sure to lead.
func (s *State) nextRevision() int64 {
	now := time.Now().UnixMicro()
	if s.Fence != nil {
		now = min(now, s.Fence.LeadsUntil().UnixMicro())
	}
	s.issued = max(s.issued+1, now)
	return s.issued
}

// notify wakes the watchers. s.mu must be held.
func (s *State) notify() {
	// Compact when most entries of the log are obsolete, and at least once an hour. If services are only created and deleted, the log grows
	// no faster than the records, so the first condition alone would never drop old deletions.
	if len(s.log) > 2*len(s.records)+1000 || time.Since(s.compacted) > time.Hour {
		s.compact()
	}
	close(s.changed)
	s.changed = make(chan struct{})
}

// show replaces a record by one that has been saved. s.mu must be held.
func (s *State) show(c storage.Change) {
	service := c.Recommendation.GetService()
	old := s.records[service]
	r := s.replace(c)
	delete(s.unsaved, service)
	if !old.exists() || old.pending {
		return
	}
	if before, err := decode(old.encoded); err == nil && maps.Equal(before.GetLabels(), c.Recommendation.GetLabels()) {
		r.relabelled = old.relabelled
	}
}

// replace stores a change as the new record of its service, and returns that record. It marks the labels as changed at this revision, which
// the caller undoes if they are the same. s.mu must be held.
func (s *State) replace(c storage.Change) *record {
	service, revision := c.Recommendation.GetService(), c.Recommendation.GetRevision()
	old := s.records[service]
	if old == nil {
		old = &record{deleted: true, summary: &summary.Summary{}}
	}
	r := &record{
		encoded: c.Encoded, revision: revision, relabelled: revision, deleted: c.Deleted,
		summary: summary.New(c.Recommendation, c.Encoded, old.summary.Evaluation), index: old.index,
		changing: isChanging(c.Recommendation), scaleDown: old.scaleDown.next(c.Recommendation, c.Deleted),
		signal: old.signal, amended: old.amended, observed: old.observed, claim: old.claim,
		hasReport: c.Recommendation.GetScalingReport() != nil, mustSave: old.mustSave && revision == old.revision,
	}
	s.records[service] = r
	if !r.deleted {
		s.setClaim(r, claimOf(service, c.Recommendation.GetWorkload(), c.Recommendation.GetLabels()))
	}
	switch {
	case old.deleted && !r.deleted:
		s.addSummary(r)
	case !old.deleted && r.deleted:
		s.removeSummary(r)
	case !r.deleted:
		s.summaries[r.index] = r.summary
	}
	if revision > s.revision {
		s.log = append(s.log, change{revision, service})
		s.revision = revision
	} else { // The change only adds an agent's report. It is not in the log, so the observers are told directly.
		for _, o := range s.observers {
			o.reported[service] = true
		}
	}
	return r
}

func (s *State) isUnsaved(service string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unsaved[service]
}

// beginDeletion records that a known service was found gone, and forgets it at once if it was never evaluated. It returns ErrOutdated if a
// read that began after epoch has found the service.
func (s *State) beginDeletion(service string, epoch int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	if epoch < r.observed {
		return ErrOutdated
	}
	r.observed = epoch
	if !r.pending {
		return nil
	}
	s.removeSummary(r)
	delete(s.unsaved, service)
	// A pending record with a revision was deleted once before. Keep it as a deletion, for watchers that have not heard of that yet.
	if r.revision > 0 {
		r.deleted, r.pending = true, false
	} else {
		delete(s.records, service)
	}
	return nil
}

// compact drops changes that newer ones have replaced, and old deletions. s.mu must be held.
func (s *State) compact() {
	s.compacted = time.Now()
	oldest := s.compacted.Add(-deletionMemory).UnixMicro()
	s.log = slices.DeleteFunc(s.log, func(c change) bool {
		r := s.records[c.service]
		isLatest := r != nil && r.revision == c.revision
		isDeletion := isLatest && r.deleted
		if isDeletion && r.revision < oldest {
			s.forgotten = max(s.forgotten, r.revision)
			delete(s.records, c.service)
			return true
		}
		return r == nil || r.revision != c.revision
	})
}

// find returns a copy of the record of a service, and its decoded recommendation.
func (s *State) find(service string) (record, *tidemarkv1.Recommendation, error) {
	s.mu.Lock()
	r := s.records[service]
	if r == nil || r.deleted {
		s.mu.Unlock()
		return record{}, nil, fmt.Errorf("%w: %q", ErrNotFound, service)
	}
	found := *r
	s.mu.Unlock()
	recommendation, err := found.summary.Recommendation()
	return found, recommendation, err
}

// Get returns the latest recommendation of a service, or ErrNotFound.
func (s *State) Get(service string) (*tidemarkv1.Recommendation, error) {
	_, recommendation, err := s.find(service)
	return recommendation, err
}

// List returns up to limit services that match, by name, beginning after the given one, and whether there are more.
func (s *State) List(filter *Filter, after string, limit int) (page []*tidemarkv1.Recommendation, more bool) {
	for _, name := range s.namesAfter(after) {
		if !filter.MatchesName(name) {
			continue
		}
		found, r, err := s.find(name)
		if err != nil || !filter.Matches(found.summary) { // an error says that it was deleted just now
			continue
		}
		if len(page) == limit {
			return page, true
		}
		page = append(page, r)
	}
	return page, false
}

// Names returns all known services, sorted. The caller must not change them.
func (s *State) Names() []string {
	return s.namesAfter("")
}

func (s *State) namesAfter(after string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.names == nil {
		s.names = make([]string, len(s.summaries))
		for i, one := range s.summaries {
			s.names[i] = one.Service
		}
		slices.Sort(s.names)
	}
	first, found := slices.BinarySearch(s.names, after)
	if found {
		first++
	}
	return s.names[first:]
}

// Has reports whether the service is known.
func (s *State) Has(service string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[service].exists()
}

// HasReason reports whether the latest recommendation of a service has a reason with the code.
func (s *State) HasReason(service, code string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	return r.exists() && r.summary.HasReason(code)
}

// HasInPlaceAgent reports whether the latest recommendation of a service counts on an agent that resizes it in place.
func (s *State) HasInPlaceAgent(service string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	return r.exists() && r.summary.HasInPlaceAgent
}

// IsOutgrownBy reports whether a sample of memory usage calls for a new evaluation. That is so if the service's memory request is set to
// track its recent usage, and the sample is above both the request and the usage that was last seen.
func (s *State) IsOutgrownBy(service string, memoryBytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	return r.exists() && r.summary.IsOutgrownBy(memoryBytes)
}

func (r *record) exists() bool { return r != nil && !r.deleted }

// HasSeen reports whether the latest evaluation of a service took into account a signal, such as an OOM kill, that arrived at the given
// time.
//
// It usually compares that time with the newest signal that the evaluation has seen. But a wrong clock may have dated that signal in the
// future, and all real signals would then count as seen. In that case it compares with the time of the evaluation instead.
func (s *State) HasSeen(service string, arrival time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[service]
	if r == nil || r.signal.Before(arrival) {
		return false
	}
	if !model.IsAhead(r.signal) || model.IsAhead(arrival) {
		return true
	}
	const insertTime = 5 * time.Second // A row is seen a little later than it says that it arrived.
	evaluated := r.summary.EvaluateTime()
	return !model.IsAhead(evaluated) && evaluated.Sub(arrival) > insertTime
}

func decode(encoded []byte) (*tidemarkv1.Recommendation, error) {
	r := new(tidemarkv1.Recommendation)
	return r, proto.Unmarshal(encoded, r)
}
