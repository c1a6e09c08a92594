package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file is the work of the leader, which is the one server that evaluates services. To evaluate a service is to compute its
// recommendation. The leader keeps the latest recommendation of each service in memory, in s.state. The function lead does three things:
//
//  1. It calls load, which fills s.state from ClickHouse and puts every service into the queue.
//  2. It starts the workers, which take services from the queue and evaluate them.
//  3. It starts the background loops. Most of them notice a change, and then enqueue services or update the status. A loop with `every`
//     runs at each interval. A loop with s.poll runs only if its tables have changed.
//
// The main loop is followServices, which reads the table of sizes. A row of that table (model.Service) has the requests, replicas and
// labels of a service, or says that the service is gone. readServices compares each row with s.state, and enqueues the service if they
// differ.

const (
	servicesInterval = 3 * time.Second  // how soon a new size or a new service is noticed
	reconcileAfter   = time.Hour        // how soon a service that was dropped for lack of usage is found again
	rereadInterval   = 30 * time.Second // how soon a size is noticed that became visible after newer ones, as on a ClickHouse replica
	lateRows         = 5 * time.Minute  // how late such a size may be; a later one waits for reconcileAfter
	importsInterval  = 10 * time.Second // how soon a service is evaluated whose past sizes were written to the tables
	healthInterval   = 15 * time.Second // how often ClickHouse is asked how fresh its usage is
	brakeInterval    = 5 * time.Second  // how soon a waiting scale-down starts when the brake has room
	agentsInterval   = 2 * time.Second  // how soon recommendations show that an agent has come
	groupsInterval   = time.Minute      // how often services that are scaled by groups of replicas are evaluated

	componentsInterval = 5 * time.Second  // how soon the status shows what a source has reported to ClickHouse
	totalsInterval     = 5 * time.Minute  // how soon the overview's chart shows the present hour
	alertsInterval     = time.Minute      // how soon the status shows that a crash loop is over
	feedInterval       = 10 * time.Second // how far the feed of changes falls behind while no console is open
	inputInterval      = 30 * time.Second // how soon the status shows input that is skipped
)

// lead loads the state, evaluates every service once, and then those that the queue gives out, until the context ends.
func (s *Server) lead(ctx context.Context) error {
	defer s.releaseTurn(ctx)
	newest, err := s.load(ctx)
	if ctx.Err() != nil {
		return nil
	} else if err != nil {
		return err
	}
	s.ready.Store(true)
	s.health.SetServingStatus("", healthpb.HealthCheckResponse_SERVING)

	var group sync.WaitGroup
	evaluating, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	for range cmp.Or(s.config.Workers, defaultWorkers) {
		group.Go(func() { s.worker.Run(evaluating) })
	}
	group.Go(func() { s.worker.RunUrgent(evaluating) })
	group.Go(func() {
		<-ctx.Done()
		s.queue.ShutDown()
		time.AfterFunc(stopGrace/2, cancel) // Running evaluations get this long to finish.
	})
	group.Go(func() { s.followServices(ctx, newest) })
	group.Go(func() { s.followHealth(ctx) })
	group.Go(func() { s.poll(ctx, clickhouse.SubjectDamage, damageInterval, s.recheckDamage) })
	group.Go(func() { every(ctx, alertsInterval, s.recheckAlerts) })
	group.Go(func() { every(ctx, groupsInterval, s.enqueueServicesWithGroups) })
	group.Go(func() { every(ctx, time.Second, s.burst.freeIfOver) })
	group.Go(func() { s.followInput(ctx) })
	group.Go(func() { wait.Until(s.worker.ReviewBrake, brakeInterval, ctx.Done()) })
	if s.rivals.turn != nil {
		group.Go(func() { s.followTurn(ctx) })
	}
	if s.fence != nil {
		group.Go(func() { every(ctx, successorInterval, s.checkSuccessor) })
	}
	if s.agents != nil {
		group.Go(func() { every(ctx, agentsInterval, s.reviewAgents) })
	}
	if s.ingest != nil {
		group.Go(func() { s.poll(ctx, clickhouse.SubjectComponents, componentsInterval, s.readComponents) })
		group.Go(func() { wait.Until(s.ingest.Expire, componentsInterval, ctx.Done()) })
	}
	if s.overrides != nil {
		group.Go(func() { wait.Until(s.overrides.Enforce, enforceInterval, ctx.Done()) })
		group.Go(func() { s.poll(ctx, clickhouse.SubjectOverrides, overridesInterval, s.recheckOverrides) })
	}
	if s.database != nil {
		group.Go(func() { s.poll(ctx, clickhouse.SubjectRevisions, feedInterval, s.history.Prefetch) })
		group.Go(func() { s.followImports(ctx, newest) })
		group.Go(func() { every(ctx, totalsInterval, s.saveTotals) })
	}
	group.Wait()
	return nil
}

// reviewAgents enqueues the services whose recommendation is wrong about whether an agent is there to apply it.
func (s *Server) reviewAgents(context.Context) {
	s.worker.Enqueue(queue.Periodic, s.agents.Review()...)
}

func (s *Server) saveTotals(ctx context.Context) {
	if err := s.overview.SaveTotals(ctx); err != nil && ctx.Err() == nil {
		s.log.Warn("the totals for the overview's chart could not be stored", "error", err)
	}
}

// load prepares the server to lead, and returns the time of the newest size that it has read. Its steps are:
//
//  1. Read the recommendations, the sizes, and the last hour's signals and scale-downs. A signal is an event that needs a quick answer,
//     such as an OOM kill. If a read fails, start over until ClickHouse answers.
//  2. Fill s.state.
//  3. Withdraw the stored changes that are no longer allowed, before any agent can see them.
//  4. Enqueue the services that have a signal, and then all services.
func (s *Server) load(ctx context.Context) (newest time.Time, err error) {
	var saved []model.Record
	var services []model.Service
	var signals []model.Arrival
	var lowered map[string]time.Time // the scale-downs of the last hour, by service
	var restored time.Time           // when the tables were restored from a backup, or zero
	read := func() error {
		s.rivals.counted = time.Now() // lowered will include what other servers have scaled down until now.
		if s.ingest != nil {
			if err := s.ingest.Load(ctx); err != nil {
				return err
			}
		}
		s.announceLead(ctx)
		saved = nil
		err := s.tables.Recommendations(ctx, func(r model.Record) {
			r.Encoded = slices.Clone(r.Encoded) // The bytes are kept beyond this callback.
			saved = append(saved, r)
		})
		if err == nil {
			services, err = s.tables.Services(ctx, time.Time{})
		}
		if err == nil {
			signals, err = s.tables.Signals(ctx, time.Hour)
		}
		if err == nil {
			lowered, err = s.tables.LoweredSince(ctx, time.Now().Add(-time.Hour))
		}
		if err == nil {
			restored, err = s.noticeRestore(ctx, saved)
		}
		if err == nil {
			err = s.checkDamage(ctx)
		}
		return err
	}
	err = s.worker.RetryOutages(ctx, func() error {
		err := read()
		if err != nil && !clickhouse.IsOutage(err) {
			// A restart would not help. ErrSetup makes RetryOutages go on trying, while the status says what is wrong.
			return fmt.Errorf("%w: %w", clickhouse.ErrSetup, err)
		}
		return err
	})
	if err != nil {
		return newest, err
	}
	if damaged := s.state.Load(saved); len(damaged) > 0 {
		s.log.Error("saved recommendations are damaged; the services are evaluated anew", "services", damaged)
	}
	if err := s.worker.RetryOutages(ctx, func() error { return s.completeRescues(ctx) }); err != nil && ctx.Err() == nil {
		s.log.Warn("it is unknown whether the causes of the latest rescues are stored", "error", err)
	}
	// The brake limits how many services may scale down within an hour, so it starts with the scale-downs of the last hour.
	s.worker.Brake = worker.NewBrake(s.config.brakeShare(), lowered)
	if s.ingest != nil {
		s.ingest.RememberSizes(services)
	}
	newest = s.noteServices(ctx, s.state.Epoch(), services)
	s.worker.EnforceHolds()                      // Withdraw changes while all of them, or all scale-downs, are stopped.
	s.markSizesUnconfirmed(services, restored)   // After a restore, a service is not changed until its size is confirmed.
	if err := s.loadOverrides(ctx); err != nil { // Apply the sizes that people have frozen or set.
		return newest, err
	}
	// Of several servers on the same tables, only one may scale down. That right is called the turn.
	if s.takeTurn(ctx) != nil {
		// This server could not record that it is the one that scales down, as when ClickHouse's disk is full. It can still serve the
		// stored recommendations, so block only the scale-downs. followTurn tries again.
		s.holdForRival(rivalsUnknown, nil)
	}
	s.worker.RestoreBrake() // Withdraw the stored scale-downs that exceed the hourly limit.
	for _, signal := range signals {
		if signal.Surge { // a shortage of CPU, which waits behind other signals
			s.worker.Enqueue(queue.Surge, signal.Service)
		} else {
			s.worker.Enqueue(queue.Signal, signal.Service)
		}
	}
	s.worker.Enqueue(queue.Periodic, s.state.Names()...)
	s.ledSince = time.Now()
	s.log.Info("leading", "services", len(s.state.Names()))
	return newest, nil
}

// completeRescues repairs the rescues, which are urgent raises, that the last leader has published. To answer sooner, a leader stores a
// part of a rescue's rows only afterwards, and it may have stopped before that. The tables find those rescues, and the next evaluation of
// each stores the missing rows.
func (s *Server) completeRescues(ctx context.Context) error {
	if s.database == nil {
		return nil
	}
	var rescues []*tidemarkv1.Recommendation
	for _, service := range s.state.Names() {
		if r, err := s.state.Get(service); err == nil && model.IsRescue(r) {
			rescues = append(rescues, r)
		}
	}
	return s.database.CompleteRescues(ctx, rescues)
}

// followServices notices new services, new sizes and services that are gone. newest is the time of the latest row that it has read. It
// reads at most once in servicesInterval, and chooses the first of these reads that is due:
//
//   - Every reconcileAfter, it reads all services.
//   - Every rereadInterval, if the table has changed, it reads the last five minutes (lateRows) again. A row can become visible after newer
//     ones, and the ordinary read would miss it.
//   - Otherwise, if the table has changed, it makes the ordinary read, of the rows after newest.
func (s *Server) followServices(ctx context.Context, newest time.Time) {
	// IsDue reports whether the table of sizes has changed since IsDue of the same poll last returned true. So the ordinary read (newRows)
	// and the repeated read (oldRows) need a poll each.
	newRows, oldRows := s.newPoll(clickhouse.SubjectSizes), s.newPoll(clickhouse.SubjectSizes)
	lastRead, lastReread, lastFullRead := time.Now(), time.Now(), time.Now()
	every(ctx, dueInterval, func(ctx context.Context) {
		if time.Since(lastRead).Round(dueInterval) < servicesInterval {
			return
		}
		hasChanged := newRows.IsDue(ctx)
		newest = rewind(newest)
		since := newest
		switch {
		case time.Since(lastFullRead) > reconcileAfter:
			since = time.Time{}
		case time.Since(lastReread) > rereadInterval && oldRows.IsDue(ctx):
			lastReread = time.Now()
			if late := lastReread.Add(-lateRows); late.Before(since) {
				since = late
			}
		case !hasChanged:
			return
		}
		lastRead = time.Now()
		latest, err := s.readServices(ctx, since, newest)
		if err != nil {
			newRows.Retry()
			oldRows.Retry()
			return
		}
		if since.IsZero() {
			lastFullRead = time.Now()
		}
		if latest.After(newest) {
			newest = latest
		}
	})
}

// followImports enqueues the services that get sizes which are dated in the past, as from an import of history. followServices does not
// notice them, because it reads only the newest size of each service.
func (s *Server) followImports(ctx context.Context, since time.Time) {
	s.poll(ctx, clickhouse.SubjectSizes, importsInterval, func(ctx context.Context) bool {
		services, next, err := s.database.Backdated(ctx, rewind(since))
		s.worker.Enqueue(queue.Periodic, services...)
		since = next
		return err == nil // readServices reports failures
	})
}

// rewind moves a cursor back if a row from a clock that was ahead has moved it into the future. Otherwise the cursor would skip all rows
// until its time has come.
func rewind(cursor time.Time) time.Time {
	if model.IsAhead(cursor) {
		return time.Now().Add(-lateRows)
	}
	return cursor
}

// readServices reads the sizes that were stored after since, and enqueues the services that have changed. newest is the time of the latest
// row that was read before. It returns the time of the latest row that it has processed.
func (s *Server) readServices(ctx context.Context, since, newest time.Time) (latest time.Time, err error) {
	epoch := s.state.Epoch()
	services, err := s.tables.Services(ctx, since)
	if err != nil {
		if !clickhouse.IsOutage(err) && ctx.Err() == nil { // the workers report outages
			s.SetProblem("sizes", fmt.Errorf("new sizes cannot be read: %w", err))
		}
		return latest, err
	}
	s.SetProblem("sizes", nil)
	if s.ingest != nil {
		s.ingest.NoticeSizes(services)
	}
	// Skip the old rows that were only read again, and that the state already reflects.
	if !since.IsZero() {
		services = slices.DeleteFunc(services, func(service model.Service) bool { return !service.Time.After(newest) && s.knows(service) })
	}
	latest = s.noteServices(ctx, epoch, services)
	for _, service := range services {
		if s.isNews(service) {
			known, _ := s.state.Get(service.Name)
			s.worker.Enqueue(ingest.TriggerFor(service, known), service.Name)
		}
		// A group is a further set of a service's replicas, and is stored as a service of its own. Its size matters to the base service.
		if base, _, ok := model.CutGroup(service.Name); ok && s.hasGroups(base) {
			s.worker.Enqueue(queue.Periodic, base)
		}
	}
	return latest, nil
}

func (s *Server) hasGroups(service string) bool {
	latest, _ := s.state.Get(service) // nil if it is unknown
	return len(latest.GetGroups()) > 0
}

// enqueueServicesWithGroups enqueues the services that are scaled by groups of replicas. A policy may allow a change of groups more often
// than the regular evaluation of all services runs.
func (s *Server) enqueueServicesWithGroups(context.Context) {
	for _, service := range s.state.Summaries() {
		if service.HasGroups {
			s.worker.Enqueue(queue.Periodic, service.Service)
		}
	}
}

// isNews reports whether a service has changed since its latest recommendation, or has none yet. A new row alone does not show that,
// because some platforms repeat each size every minute.
func (s *Server) isNews(service model.Service) bool {
	latest, err := s.state.Get(service.Name)
	return err == nil && (!matches(latest, service) || latest.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING)
}

// knows reports whether the state already has what a row says.
func (s *Server) knows(service model.Service) bool {
	latest, err := s.state.Get(service.Name)
	if err != nil {
		return !service.Exists()
	}
	return service.Exists() && matches(latest, service)
}

// matches reports whether a recommendation was computed from what a row says: the same size, limits, labels and workload, and a conflict in
// both or in neither. A conflict means that two workloads are reported under one service name.
func matches(latest *tidemarkv1.Recommendation, service model.Service) bool {
	collides := model.HasReason(latest, reason.NameCollision) && !model.HasReason(latest, reason.WorkloadTaken)
	return model.SizeFromAPI(latest.GetCurrent()) == service.Size && model.LimitsFromAPI(latest.GetCurrentLimits()) == service.Limits &&
		maps.Equal(latest.GetLabels(), service.Labels) && proto.Equal(latest.GetWorkload(), service.Workload) && collides == (service.Conflict != "")
}

// noteServices adds services to the state, and removes those that are gone. It returns the time of the newest size.
//
// Workers read the same tables concurrently, so the state may already know something newer than these rows. epoch tells the state how old
// the rows are, so that they do not overwrite it. Get epoch from State.Epoch, a counter, before reading the rows.
func (s *Server) noteServices(ctx context.Context, epoch int64, services []model.Service) (newest time.Time) {
	s.worker.EnforceHoldLabels(services) // A label that stops all changes (a hold) must not wait for an evaluation.
	var present []model.Service
	var gone []string
	for _, service := range services {
		if service.Time.After(newest) {
			newest = service.Time
		}
		if service.Exists() {
			present = append(present, service)
		} else {
			gone = append(gone, service.Name)
			s.queue.Forget(service.Name)
		}
	}
	deleting, cancel := context.WithTimeout(ctx, time.Second) // a write that hangs must not delay the next hold label
	defer cancel()
	if err := s.state.DeleteAsOf(deleting, epoch, gone...); err != nil {
		s.worker.Enqueue(queue.Periodic, gone...) // the workers read them again, and delete those that are still gone
	}
	s.state.AddAsOf(epoch, present)
	return newest
}

// every calls a function after each interval until the context ends.
func every(ctx context.Context, interval time.Duration, call func(context.Context)) {
	_ = wait.PollUntilContextCancel(ctx, interval, false, func(ctx context.Context) (bool, error) {
		call(ctx)
		return false, nil
	})
}
