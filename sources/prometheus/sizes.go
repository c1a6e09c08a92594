package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

// This file has the reader of sizes. It compares what Prometheus shows of each service (one container of a workload) with what is stored,
// and writes a row for each change. A row is the state of a service from some time on: its size, its replicas and its labels. A row without
// a size deletes the service. A service is asleep while it has no replicas but still exists.
//
// In each round, readSpan reads the new signals (OOM kills and evictions) and the fleet (all workloads with their pods). It queues signals
// (queueSignals), changes (queueSize) and deletions (queueDeletions) in the reader's pending lists. flush then writes the rows, and after
// them the signals.
//
// Three versions of a service are compared:
//   - s.Service is what Prometheus shows in this round.
//   - r.seen has what Prometheus showed in the round before.
//   - catalog.size is the newest row, stored or queued. It may be from an agent, the program that applies recommended sizes. An agent
//     reports a new size before Prometheus shows it.
//
// Another source, such as the one that watches the Kubernetes API, may report the same service (hasOtherSource). This reader then leaves
// the present size to that source, and adds only past sizes during the import, which is its first run. catalog.sizeBefore is the row that
// the next queued row follows: the newest imported row for such a service, and otherwise the same as catalog.size.
//
// Every row passes through some of these functions, each of which calls the next:
//  1. queueWithReplicas first queues the earlier changes of replicas.
//  2. queueRowOf first queues the earlier changes of the running versions of the pod template.
//  3. queueAnyRow diverts the row to pendingPast if another source reports the service.
//  4. queueRow adds the row to pendingSizes, unless it says nothing new.

const (
	// maxScrapeDelay is how long Prometheus may still show the old size after an agent has reported a new one.
	maxScrapeDelay = 2 * time.Minute
	// repeatInterval is how often a server gets all sizes.
	repeatInterval = time.Minute
	// readsBeforeDeletingAsleep is for how many reads a workload without pods has to be missing before its services are deleted. It has no
	// usage that would tell its deletion from an outage of one shard of kube-state-metrics.
	readsBeforeDeletingAsleep = 10
)

// stateReader reads sizes, deletions and signals.
type stateReader struct {
	*Prometheus
	cursor
	signals  *signalReader
	series   *seriesChecker
	backfill <-chan struct{} // closed when sizes need not wait for the history of usage any more
	// importUntil is when the stored sizes begin, while those from before are being imported. Otherwise it is zero.
	importUntil time.Time
	hasRecalled bool // the sizes and kills from before the history of usage have been read
	isAnnounced bool // the imported services have been evaluated since all their usage was read
	// mustRecall says that it is an error if the sizes and kills from before the history cannot be read (see recall.go). A source that
	// keeps running only warns, because new OOM kills wait until that read is over.
	mustRecall bool

	seen           map[string]*seenService // by service
	repeated       time.Time               // when all sizes were last sent to the server
	unnamed        int                     // how many workloads had no service name at the last read
	pendingSizes   []model.Service
	pendingPast    []model.Service // past sizes of services that another source reports, in any order
	unannounced    []model.Service // the oldest imported size of each service, until the server has evaluated it with all its usage
	pendingSignals []model.Sample
	// pendingStarts has, by service, entries of usage that only say that a pod has started after a past scale-down.
	pendingStarts map[string][]recommender.Slot
}

// seenService is a service as Prometheus last showed it. The source deletes only services that it has seen.
type seenService struct {
	model.Service
	pods         []podID
	isHistory    bool
	missingSince time.Time
}

// start sets where reading begins. It also counts this source's stored services that are missing now as seen, so that they are deleted if
// their workloads were deleted while the source was down.
func (r *stateReader) start(present *fleet, begin time.Time) {
	r.advance(begin)
	r.signals.begin = begin
	r.seen = map[string]*seenService{}
	namespaces := map[string]bool{}
	for ref := range present.workloads {
		namespaces[ref.Namespace] = true
	}
	for _, stored := range r.catalog.missingFrom(present) {
		// A source in another cluster may have the same URL, and therefore our name.
		if r.catalog.isOwn(stored) && namespaces[stored.Workload.GetNamespace()] {
			r.seen[stored.Name] = &seenService{Service: stored}
		}
	}
}

func (r *stateReader) poll(ctx context.Context) error {
	if err := r.catchUp(ctx, r.readHistory); err != nil {
		return err
	}
	select {
	case <-r.backfill:
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := r.readSpan(ctx, r.read, time.Now()); err != nil {
		return err
	}
	if err := r.recallOnce(ctx); err != nil {
		return err
	}
	if err := r.endImport(ctx); err != nil {
		return err
	}
	if err := r.flush(ctx); err != nil {
		return err
	}
	if err := r.announceImport(ctx); err != nil {
		return err
	}
	if len(r.catalog.getPresent().clusters) == 0 {
		return errNoPods
	}
	return nil
}

// readHistory is like readSpan, but first asks whether Prometheus has any pod in the span. So a span from before its data begin costs only
// one query.
func (r *stateReader) readHistory(ctx context.Context, from, to time.Time) error {
	pods, err := r.askOne(ctx, "pods", anyPodsQuery, to, to.Sub(from)+2*minSleep)
	if err != nil {
		return err
	}
	if len(pods) == 0 {
		r.advance(to)
		return nil
	}
	r.noteHistory(to)
	return r.readSpan(ctx, from, to)
}

// readSpan queues the sizes and signals between two times. Sizes are read once per interval, and whenever there is a signal.
func (r *stateReader) readSpan(ctx context.Context, from, to time.Time) error {
	signals, commit, err := r.signals.read(ctx, from, to)
	if err != nil {
		return err
	}
	// Nothing has happened, and the sizes were read less than an interval ago.
	if len(signals) == 0 && len(r.pendingSizes) == 0 && len(r.seen) > 0 && to.Sub(from) < r.Interval {
		commit()
		return nil
	}
	f, err := r.readFleet(ctx, from, to)
	if err != nil {
		return err
	}
	if err := r.catalog.refresh(ctx, r.store); err != nil {
		return err
	}
	if err := r.readDesiredReplicas(ctx, f); err != nil {
		return err
	}
	if f.isHistory || len(signals) == 0 { // A new OOM kill must not wait for this check.
		r.Monitor.SetWarning("missing series", r.series.check(ctx, f))
	}
	f.markOwnersLimits(signals)
	f.addShortages(signals)
	r.catalog.assign(f) // sets f.services
	if err := r.readReleaseChanges(ctx, f); err != nil {
		return err
	}
	resized, err := r.readResizeTimes(ctx, f)
	if err != nil { // The query may be too large for Prometheus, and sizes and kills must not depend on it.
		r.Logger.WarnContext(ctx, "cannot read the times of resizes in place, so they may be dated too early", "error", err)
	}
	r.series.hold(f) // labels the services that must not be scaled down because a series is missing
	r.labelAutoscalers(f)
	kills := r.queueSignals(f, signals)
	for name, s := range f.services {
		if s.workload.exists {
			r.queueSize(f, s, kills[name], resized[name])
		}
		if s.workload.exists || r.seen[name] == nil {
			r.seen[name] = &seenService{Service: s.Service, pods: s.workload.pods, isHistory: f.isHistory}
		}
	}
	r.queueDeletions(f)
	if !f.isHistory {
		r.queueRenames(f)
		r.catalog.setPresent(f)
		r.catalog.forgetDeleted(from)
		r.reportUnnamed(ctx, f)
		r.series.warn(f)
		if len(signals) == 0 { // A new OOM kill must not wait for this call.
			r.Monitor.SetWarning("node labels", r.readNodeLabels(ctx, f))
		}
	}
	commit()
	r.advance(to)
	return nil
}

// kill is an OOM kill, and the memory that the container had.
type kill struct {
	time   time.Time
	memory sizing.Amount
}

// queueSignals queues the signals of services, and returns the kills whose limit is known, by service and oldest first. The
// result leaves out those of releases that have been rolled back.
func (r *stateReader) queueSignals(f *fleet, signals []signal) map[string][]kill {
	kills := map[string][]kill{}
	for _, signal := range signals {
		for _, s := range f.servicesOf(f.countedContainer(signal.container)) {
			// If another source reports the service, the new signals are left to it. Old kills are still written, because that source may
			// not have been running then. The storage drops those that it has already.
			isOld := signal.kind == datedKills && time.Since(signal.time) >= historyAfter
			isImported := signal.kind != evictions && signal.time.Before(r.importUntil)
			if s.hasOtherSource && !isOld && !isImported {
				continue
			}
			// The value is the memory limit at a kill, or the usage of an evicted container that was above its request. 1 means unknown.
			sample := model.Sample{Service: s.Name, Replica: signal.container.pod.name, Metric: model.MetricMemoryKill, Time: signal.time, Value: 1}
			if signal.kind == evictions {
				sample.Metric = model.MetricMemoryEviction
				if used := signal.usage[containerID{signal.container.pod, s.Workload.GetContainer()}]; used > s.Size.MemoryBytes {
					sample.Value = float64(used)
				}
			} else if atKill := signal.timeline.memoryAt(signal.earliest, r.sizeAtKill(s)); atKill.Limit > 0 {
				sample.Value = float64(atKill.Limit)
				// The size at a kill is stored as a size of the service. After a rollback, it would look like a raise that a person has made.
				if p := f.pods[signal.container.pod]; p == nil || !s.isRolledBack(p.release()) {
					kills[s.Name] = append(kills[s.Name], kill{signal.time, atKill})
				}
				r.noteRaisedPod(f, s, signal)
			}
			r.pendingSignals = append(r.pendingSignals, sample)
		}
	}
	return kills
}

// sizeAtKill returns the newest size that is known of a service when its kills are read.
func (r *stateReader) sizeAtKill(s *service) model.Service {
	if r.isImporting() {
		return r.catalog.sizeBefore(s)
	}
	return r.catalog.size(s.Name)
}

// noteRaisedPod handles a pod that was OOM-killed with less memory than its service has, and that has been raised since. For example, the
// service has 2Gi, and one pod still had 1Gi at its kill. An agent is usually faster than a scrape, so the source may never see that pod as
// undersized. The server would then report the service as having an undersized pod until the kill is ten minutes old. So noteRaisedPod sets
// the label UndersizedUntil, which says that the pod has been raised by now.
func (r *stateReader) noteRaisedPod(f *fleet, s *service, killed signal) {
	if f.isHistory || s.Labels[labelname.UndersizedPod] != "" {
		return
	}
	if r.catalog.size(s.Name).Limits.MemoryBytes != s.Limits.MemoryBytes {
		return // The whole service has been resized.
	}
	if killed.timeline.wasRaisedAfter(killed.earliest, s.Limits.MemoryBytes) {
		s.Labels = maps.Clone(s.Labels) // Services share them.
		s.Labels[labelname.UndersizedUntil] = f.to.UTC().Format(time.RFC3339)
	}
}

// queueSize queues the rows for the changes of a service within a fleet's span: of its size, its replicas and its labels. resized is the
// time of its last resize in place, or zero if that is unknown.
//
// It first handles the cases in which few rows or none are needed. Otherwise it queues, in the order of time, the size at each OOM kill and
// then the present size, with the changes of replicas in between. since is the time from which the next row applies.
//
// For example, in a span of history a pod is created with 1Gi at 10:00, killed at 11:00, and resized in place to 2Gi at 11:01. Prometheus
// shows only 2Gi at the end of the span. The rows are 1Gi from 10:00, and 2Gi from 11:01.
func (r *stateReader) queueSize(f *fleet, s *service, kills []kill, resized time.Time) {
	if s.hasOtherSource {
		if reported := r.catalog.size(s.Name); !f.isHistory && !r.serverSeesConflict(reported, s) {
			r.queueConflict(reported, s.Service)
		}
		if !r.isImporting() || s.Conflict != "" {
			return
		}
	}
	stored, seen := r.catalog.sizeBefore(s), r.seen[s.Name]
	// Prometheus shows another size than at the last read.
	hasChanged := seen != nil && !sameSize(seen.Service, s.Service)
	if stored.Asleep && s.Asleep && !hasChanged && !f.isHistory && len(kills) == 0 {
		row := s.Service
		// The service is still asleep, and Prometheus shows only its last pod. Keep the stored size, as an agent may have sized its next
		// pods.
		row.Size, row.Limits = stored.Size, stored.Limits
		r.queueRowOf(s, row, f.to)
		return
	}
	mayBeStale := !hasChanged && stored.Exists() && !sameSize(stored, s.Service) && f.to.Sub(stored.Time) < max(maxScrapeDelay, f.scrape.lastScrape())
	// Nothing is queued if Prometheus may still show the size from before an agent's report, or if a newer size is stored. Nor is history
	// queued for a cluster that has no series at present: the cluster may be gone, and nothing would ever delete its services.
	if mayBeStale || (f.isHistory && (f.to.Before(stored.Time) || !r.catalog.getPresent().clusters[s.workload.Cluster])) {
		return
	}
	// A new size is taken to begin with the newest pod, and the first size of a service with its oldest pod.
	since := later(f.from, slices.MaxFunc(s.workload.Pods, byCreation).Created)
	if !stored.Exists() {
		since = later(f.from, s.workload.oldestPod)
	}
	replicas := &replicaHistory{service: s, changes: s.workload.changes, current: s.Size.Replicas}
	if len(replicas.changes) > 0 {
		replicas.current = int64(replicas.changes[0].replicas)
	}
	// The server counts a kill only at a limit that the service had by then. In history, a size may come and go between two reads. So the
	// size at each kill is queued too, dated no later than the kill.
	for _, kill := range kills {
		then := s.Service
		then.Size.MemoryBytes, then.Limits.MemoryBytes = kill.memory.Request, kill.memory.Limit
		switch {
		case kill.memory.Limit == s.Limits.MemoryBytes: // The kill was at the present size.
			r.queueWithReplicas(replicas, s.Service, earlier(later(since, resized), kill.time))
		case (f.isHistory || !stored.Exists()) && kill.memory.Request > 0 && kill.time.After(stored.Time):
			r.queueWithReplicas(replicas, then, earlier(since, kill.time))
		}
		since = later(since, kill.time.Add(time.Second))
	}
	r.queueWithReplicas(replicas, s.Service, later(since, resized))
	r.queueWithReplicas(replicas, s.Service, f.to) // for the changes of replicas after the last change of size
	r.queueRowOf(s, s.Service, f.to)
}

// replicaHistory is a position in the changes of a workload's replicas.
type replicaHistory struct {
	service *service
	current int64
	changes []replicaChange // that are still to come
}

// queueWithReplicas queues the changes of replicas up to a time, and then a row with the replicas of that time.
func (r *stateReader) queueWithReplicas(replicas *replicaHistory, row model.Service, since time.Time) {
	withReplicas := func(s model.Service) model.Service {
		// Origin says who has set a size, which is unknown for these rows.
		s.Size.Replicas, s.Asleep, s.Origin = replicas.current, replicas.current == 0, ""
		return s
	}
	for len(replicas.changes) > 0 {
		change, before := replicas.changes[0], r.catalog.sizeBefore(replicas.service)
		if change.time.After(later(since, before.Time)) {
			break
		}
		replicas.current, replicas.changes = int64(change.replicas), replicas.changes[1:]
		// The next change is not newer than the last row either, and so replaces this one.
		isOutdated := len(replicas.changes) > 0 && !replicas.changes[0].time.After(before.Time)
		if before.Exists() && !isOutdated && change.time.Before(since) {
			r.queueRowOf(replicas.service, withReplicas(before), change.time)
		}
	}
	r.queueRowOf(replicas.service, withReplicas(row), since)
}

// sameSize ignores limits that are unknown.
func sameSize(a, b model.Service) bool {
	return a.Size == b.Size && (a.Limits == b.Limits || !a.Limits.Known || !b.Limits.Known)
}

// queueRow makes a row the newest of its service, unless it says nothing new.
func (r *stateReader) queueRow(row model.Service, since time.Time) {
	if !row.Equal(r.catalog.size(row.Name)) {
		r.pendingSizes = append(r.pendingSizes, r.catalog.setSize(row, since))
	}
}

// queueRowOf queues a row of a service, after the changes of its releases that have come before. A release is a version of the workload's
// pod template, and a label lists those that run.
func (r *stateReader) queueRowOf(s *service, row model.Service, since time.Time) {
	r.queueAnyRow(s, r.queueReleaseChanges(s, row, since), since)
}

// queueAnyRow is like queueRow. But if another source reports the service, the row is queued as a past size, and does not become the
// newest.
func (r *stateReader) queueAnyRow(s *service, row model.Service, since time.Time) {
	if !s.hasOtherSource {
		r.queueRow(row, since)
	} else if !row.Equal(r.catalog.sizeBefore(s)) {
		r.pendingPast = append(r.pendingPast, r.catalog.setImportedSize(row, since))
	}
}

// serverSeesConflict reports whether another source has stored a different workload under the service's name, and this source writes
// through Tidemark's server. It is then enough to send the service's size, because the server finds the conflict itself.
func (r *stateReader) serverSeesConflict(stored model.Service, s *service) bool {
	return r.Server != nil && s.hasOtherSource && s.workload.exists && stored.Workload != nil && !model.SameWorkload(stored.Workload, s.Workload)
}

// queueConflict updates the conflict of a service that another source reports. A conflict means that several workloads have the service's
// name. The service gets the conflict that this source sees, which may be none. A conflict that somebody else has found stays.
func (r *stateReader) queueConflict(stored, seen model.Service) {
	isOwn := func(s model.Service) bool { return s.Conflict != "" && s.Reporter() == r.catalog.source }
	if stored.Exists() && (isOwn(stored) || stored.Conflict == "" && isOwn(seen)) {
		stored.Conflict, stored.ConflictReporter = seen.Conflict, seen.ConflictReporter
		r.queueRow(stored, time.Now())
	}
}

// queueDeletions deletes the services that are gone.
func (r *stateReader) queueDeletions(f *fleet) {
	for name, seen := range r.seen {
		if s := f.services[name]; s != nil && s.workload.exists {
			continue
		}
		if seen.missingSince.IsZero() {
			seen.missingSince = f.to
		}
		stored := r.catalog.size(name)
		if !r.isGone(f, seen) || f.isHistory && f.to.Before(stored.Time) {
			if f.to.Sub(seen.missingSince) > recommender.Window { // the server has dropped it by now
				delete(r.seen, name)
			}
			continue
		}
		delete(r.seen, name)
		switch {
		case r.catalog.isForeign(stored):
			r.queueConflict(stored, model.Service{})
		case stored.Exists() && (stored.Workload == nil || model.SameWorkload(stored.Workload, seen.Workload)):
			r.queueRow(model.Service{Name: name, Labels: stored.Labels, Workload: seen.Workload, Source: r.catalog.source}, f.from)
		}
	}
}

// queueRenames deletes the old services of workloads that have another name now. That is how people end a conflict.
func (r *stateReader) queueRenames(f *fleet) {
	for _, stored := range r.catalog.missingFrom(f) {
		main, _ := model.MainService(model.WholeService(stored.Name, stored.Labels), stored.Workload)
		if w := f.find(stored.Workload); w != nil && w.name != "" && w.name != main && (r.catalog.isOwn(stored) || stored.Conflict != "") {
			r.queueRow(model.Service{Name: stored.Name, Labels: stored.Labels, Workload: stored.Workload, Source: stored.Source}, f.to)
		}
	}
}

// isGone reports whether a service that the fleet lacks was really deleted. It may also be missing because kube-state-metrics, or one of
// its shards, is down.
func (r *stateReader) isGone(f *fleet, seen *seenService) bool {
	id := seen.Workload
	w := f.find(id)
	switch {
	case w != nil && w.declared && !w.exists: // It is scaled to zero, and has left its service's name to another workload.
		return true
	case model.IsPool(seen.Labels) && w != nil && f.services[w.name] != nil && w.exists:
		// The service is for one node pool of a DaemonSet. Its pods may run on in another pool, so only the list of pools tells.
		return f.isHistory || !slices.Contains(kube.SplitOf(f.services[w.name].Labels).Pools, seen.Labels[labelname.NodePool])
	case w != nil && w.exists && !slices.ContainsFunc(w.Pods, func(p kube.Pod) bool { return len(p.Containers) > 0 }):
		return false // it waits for pods
	case !f.clusters[id.GetCluster()]:
		return false // The cluster's kube-state-metrics does not answer.
	case seen.Asleep && !seen.isHistory && f.to.Sub(seen.missingSince) < readsBeforeDeletingAsleep*r.Interval && (w == nil || !w.exists):
		return false
	case f.measured == nil && f.to.Sub(seen.missingSince) < minLookback: // The query to cAdvisor has failed.
		return false
	case slices.ContainsFunc(seen.pods, func(pod podID) bool { return f.measured[containerID{pod, id.GetContainer()}] }):
		return false // cAdvisor still measures one of its containers.
	default:
		// A kube-state-metrics that has just started gives an incomplete answer, so the service has to be missing from the catalog's
		// present fleet too, which is from an earlier read.
		return r.catalog.getPresent().lacks(seen.Name, id.GetCluster())
	}
}

// flush writes the sizes, and then the signals that depend on them.
func (r *stateReader) flush(ctx context.Context) error {
	rows := slices.Clone(r.pendingSizes)
	// Once in each repeatInterval, a server also gets the sizes that have not changed.
	if r.Server != nil && r.read.Sub(r.repeated) >= repeatInterval {
		r.repeated = r.read
		for name, s := range r.catalog.getPresent().services {
			if stored := r.catalog.size(name); stored.Equal(s.Service) || r.serverSeesConflict(stored, s) {
				rows = append(rows, s.Service)
			}
		}
	}
	// Sorting keeps the rows of a service together. A service that existed only in the past is then written in the same batch as its
	// deletion, and is never listed.
	slices.SortStableFunc(rows, func(a, b model.Service) int { return cmp.Compare(a.Name, b.Name) })
	saving, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if len(r.pendingStarts) > 0 {
		if err := r.store.SaveUsage(saving, r.pendingStarts); err != nil {
			return err
		}
		r.pendingStarts = nil
	}
	saveSizes := r.store.SaveSizes
	if len(r.pendingSignals) > 0 {
		saveSizes = r.store.saveUrgentSizes
	}
	if err := saveSizes(saving, rows); err != nil {
		return err
	}
	r.pendingSizes = nil
	if err := r.storeSamples(ctx, r.pendingSignals); err != nil {
		return err
	}
	r.pendingSignals = nil
	return nil
}

func (r *stateReader) reportUnnamed(ctx context.Context, f *fleet) {
	var err error
	if len(f.unnamed) > 0 {
		err = fmt.Errorf("--service-name uses a label that %d workloads lack, such as %s: they are left out", len(f.unnamed), slices.Min(f.unnamed))
		if len(f.unnamed) > r.unnamed {
			r.Logger.WarnContext(ctx, "workloads have no service name", "error", err)
		}
	}
	r.unnamed = len(f.unnamed)
	r.Monitor.SetWarning("names", err)
}
