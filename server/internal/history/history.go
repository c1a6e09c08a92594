// Package history implements HistoryService and ResizeService: the past of a service, the fleet's latest changes, and simulations.
package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/whatif"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file implements GetHistory, which returns what the chart of one service shows for a period. It makes three reads in parallel:
//
//   - The usage (readUsage).
//   - The sizes that the service really had, and its signals, which are events such as an OOM kill (addSizesAndSignals).
//   - The records, which are the stored recommendations. The revision of a record is its time in Unix microseconds. A record also carries
//     the latest report of the agent that applies it. So the records give two lists (addRecommendationsAndReports).
//
// A list may have more items than a chart can show. It is then thinned, which means that items are dropped, and the response says so.

const (
	defaultPoints, minPoints, maxPoints = 600, 12, 2000

	// maxReaders is how many calls of GetHistory read at once. The other connections to ClickHouse are left to evaluations.
	maxReaders = 2
	// callTimeout limits a call, including its wait for other calls to finish.
	callTimeout = 30 * time.Second
	// maxClockSkew is how far ahead of this server's clock an event may be dated, and still show as happening now.
	maxClockSkew = time.Hour
)

// Tables is what the service reads. *clickhouse.DB implements it.
type Tables interface {
	whatif.Tables
	Sizes(ctx context.Context, service string, now time.Time) (*model.History, error)
	Series(ctx context.Context, service string, start, end time.Time, step int64) ([]clickhouse.Series, error)
	Revisions(ctx context.Context, service string, start, end time.Time) ([]*tidemarkv1.Recommendation, bool, error)
	RevisionsAfter(ctx context.Context, after int64, yield func(clickhouse.Revision)) error
	SizeHistories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error)
	ResizedSince(ctx context.Context, since time.Time) ([]string, error)
	RecordsOf(ctx context.Context, ids []clickhouse.RevisionID) (map[clickhouse.RevisionID]*tidemarkv1.Recommendation, error)
}

// Service implements HistoryService and ResizeService.
type Service struct {
	tidemarkv1.UnsafeHistoryServiceServer
	tidemarkv1.UnsafeResizeServiceServer

	// ListOverrides, if set, adds to a history the holds, which stop changes, and the pins, which fix a size.
	ListOverrides api.ListOverrides
	// Overrides, if set, has the pins, which explain changes that have no stored cause.
	Overrides *override.Store
	// AddAgentFacts, if set, adds to a history what the service's agent can do.
	AddAgentFacts func(service string, h *model.History)

	tables              Tables
	state               *state.State
	policies            func() *policy.Set
	reading, simulating *semaphore.Weighted
	feed                feed
}

// New returns the service.
func New(tables Tables, state *state.State, policies func() *policy.Set) *Service {
	return &Service{
		tables: tables, state: state, policies: policies, reading: semaphore.NewWeighted(maxReaders), simulating: semaphore.NewWeighted(1),
		feed: feed{lock: semaphore.NewWeighted(1), services: map[string]*announced{}},
	}
}

// query is a GetHistoryRequest with its defaults.
type query struct {
	service    string
	start, end time.Time
	horizon    time.Time // events up to this time are included; if end is now, it is later by maxClockSkew
	points     int
}

func newQuery(request *tidemarkv1.GetHistoryRequest, now time.Time) (query, error) {
	q := query{service: request.GetService(), end: now, horizon: now.Add(maxClockSkew)}
	q.points = min(max(cmp.Or(int(request.GetMaxPoints()), defaultPoints), minPoints), maxPoints)
	if end := request.GetEndTime(); end != nil {
		if !end.IsValid() || end.AsTime().Year() < 2000 {
			return q, api.FieldError("end_time", "must be a time in the year 2000 or later")
		}
		if end.AsTime().Before(now) {
			q.end, q.horizon = end.AsTime(), end.AsTime()
		}
	}
	q.start = q.end.Add(-cmp.Or(request.GetPeriod().AsDuration(), recommender.Window))
	return q, nil
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// GetHistory returns the past of a service, which may have been deleted.
func (s *Service) GetHistory(ctx context.Context, request *tidemarkv1.GetHistoryRequest) (*tidemarkv1.GetHistoryResponse, error) {
	if err := scope.FromContext(ctx).Check(request.GetService()); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := s.reading.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.reading.Release(1)
	now := time.Now()
	q, err := newQuery(request, now)
	if err != nil {
		return nil, err
	}

	response := &tidemarkv1.GetHistoryResponse{StartTime: timestamppb.New(q.start), EndTime: timestamppb.New(q.end)}
	response.Overrides = s.readOverrides(ctx, q)
	h, err := s.readSizes(ctx, q.service, now)
	if err != nil {
		return nil, err
	}
	bound := model.CPUBoundOf(&h.History)
	var thinnedSignals, cutRecords bool
	var records []*tidemarkv1.Recommendation
	reads, ctx := errgroup.WithContext(ctx)
	reads.Go(func() (err error) {
		response.Usage, err = s.readUsage(ctx, q, bound)
		return err
	})
	reads.Go(func() (err error) {
		thinnedSignals, err = s.addSizesAndSignals(ctx, q, h, response)
		return err
	})
	reads.Go(func() (err error) {
		records, cutRecords, err = s.tables.Revisions(ctx, q.service, q.start, q.horizon)
		return err
	})
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	for _, record := range records {
		state.Complete(record) // Records in older data formats lack some fields.
	}
	sizes := response.GetSizes()
	// A sentence describes the change from the previous size, so add them before thinning drops any sizes.
	addSentences(sizes, records)
	response.Sizes = thinSizes(q, sizes)
	thinnedRecords := s.addRecommendationsAndReports(q, records, response) || cutRecords
	response.Thinned = thinnedSignals || thinnedRecords || len(response.GetSizes()) < len(sizes)
	return response, nil
}

// addSentences gives each size but the first a sentence that says why the service got it.
func addSentences(sizes []*tidemarkv1.SizePoint, records []*tidemarkv1.Recommendation) {
	byRevision := make(map[int64]*tidemarkv1.Recommendation, len(records))
	for _, record := range records {
		byRevision[record.GetRevision()] = record
	}
	for i := 1; i < len(sizes); i++ {
		sizes[i].Sentence = sentence.OfResize(sizes[i-1], sizes[i], byRevision[sizes[i].GetRevision()])
	}
}

// readOverrides returns the holds and pins that were made or in force within the time of a query, oldest first.
func (s *Service) readOverrides(ctx context.Context, q query) []*tidemarkv1.Override {
	if s.ListOverrides == nil {
		return nil
	}
	listed, _ := s.ListOverrides(ctx, &tidemarkv1.ListOverridesRequest{Services: q.service, Ended: true}) // The other reads report an outage.
	overrides := slices.DeleteFunc(listed.GetOverrides(), func(o *tidemarkv1.Override) bool {
		// An override ends when a person releases it, or else at its end time. SignTime is when the person acted.
		end := cmp.Or(o.GetReleased().GetSignTime(), o.GetEndTime())
		if end != nil && end.AsTime().Before(q.start) {
			return true
		}
		return o.GetCreated().GetSignTime().AsTime().After(q.horizon)
	})
	slices.Reverse(overrides)
	return overrides
}

func (s *Service) readSizes(ctx context.Context, service string, now time.Time) (*model.History, error) {
	h, err := s.tables.Sizes(ctx, service, now)
	if err == nil && len(h.Changes) == 0 {
		return nil, fmt.Errorf("%w: %q", state.ErrNotFound, service)
	}
	return h, err
}

func (s *Service) addSizesAndSignals(ctx context.Context, q query, h *model.History, response *tidemarkv1.GetHistoryResponse) (thinned bool, err error) {
	// Authors works out who made each change of size. For that it needs the policy, and what AddFacts derives from the labels.
	model.AddFacts(h)
	p := evaluation.PolicyFor(s.policies(), q.service, h.Workload, h.Labels)
	response.Sizes = sizePoints(q, h.Changes, recommender.Authors(p, &h.History))
	response.Settings = settingPoints(q, h.EffectiveSettings())
	raises := releaseRaises(q, q.service, &h.History)
	response.ReleaseRaises = raises[max(0, len(raises)-q.points):]

	stored, cut, err := s.tables.SignalsOf(ctx, q.service, q.start, q.horizon)
	if err != nil {
		return false, err
	}
	signals := make([]*tidemarkv1.Signal, len(stored))
	for i, signal := range stored {
		signals[i] = &tidemarkv1.Signal{
			SignalTime: timestamppb.New(earlier(signal.Time, q.end)), Metric: signal.Metric, Replica: signal.Replica, MemoryBytes: signal.MemoryBytes,
			CpuMillis: int32(signal.CPUMillis),
		}
	}
	response.Signals = thinSignals(q, signals)
	for _, signal := range response.GetSignals() {
		if signal.GetMemoryBytes() > 0 { // Some sources send a wrong amount. Correct it as the recommender does.
			signal.MemoryBytes = h.MemoryAt(recommender.Signal{Time: signal.GetSignalTime().AsTime(), MemoryBytes: signal.GetMemoryBytes()})
		}
		// A stored value of 1 says that the limit is unknown: the source has not named it, and the sizes do not show it either.
		if signal.GetMemoryBytes() == 1 {
			signal.MemoryBytes = 0
		}
	}
	return cut || len(response.GetSignals()) < len(signals) || len(raises) > q.points, nil
}

// sizePoints returns the size in force at the start of a query, and the changes until its end. authors says who made each of the changes,
// by resource, and may be nil.
func sizePoints(q query, changes []recommender.Change, authors [][3]recommender.Author) []*tidemarkv1.SizePoint {
	var points []*tidemarkv1.SizePoint
	// A size may include temporary CPU, which is added during a surge of load. Each point also tells the CPU without that part (lasting),
	// or nil if there is no such part. A change that leaves the CPU alone keeps the lasting CPU of the change before it. So the loop also
	// follows the changes from before the period.
	var cpu recommender.CPU
	var lasting *tidemarkv1.Cpu
	for i, change := range changes {
		if next := model.CPUOf(change.Size, change.Limits); next != cpu {
			cpu, lasting = next, nil
			if change.LastingCPU != cpu {
				lasting = model.LastingToAPI(recommender.LastingCPU{Current: change.LastingCPU}).GetCurrent()
			}
		}
		isReplacedBeforeStart := i+1 < len(changes) && !changes[i+1].Time.After(q.start)
		if change.Time.After(q.end) || isReplacedBeforeStart {
			continue
		}
		point := &tidemarkv1.SizePoint{
			ChangeTime: timestamppb.New(change.Time), Size: model.SizeToAPI(change.Size), Limits: model.LimitsToAPI(change.Limits), LastingCpu: lasting,
			Origin: model.OriginToAPI(change.Origin), Revision: change.Revision,
		}
		if authors != nil {
			point.Changes = model.ResourceChanges(change, authors[i])
		}
		points = append(points, point)
	}
	return points
}

// settingPoints returns the setting in force at the start of a query, and the newest changes of its value until its end. A setting is the
// memory that a program is configured to use, such as Redis' maxmemory.
func settingPoints(q query, settings []recommender.Setting) []*tidemarkv1.SettingPoint {
	settings = slices.CompactFunc(settings, func(a, b recommender.Setting) bool { return a.Bytes == b.Bytes && a.Name == b.Name })
	var points []*tidemarkv1.SettingPoint
	for i, s := range settings {
		lastsIntoPeriod := i+1 == len(settings) || settings[i+1].Time.After(q.start)
		if lastsIntoPeriod && !s.Time.After(q.end) {
			points = append(points, &tidemarkv1.SettingPoint{ChangeTime: timestamppb.New(s.Time), Name: s.Name, Bytes: s.Bytes})
		}
	}
	return points[max(0, len(points)-q.points):]
}

// addRecommendationsAndReports adds the recommendations of the period to the response, and the agents' reports on applying them. It leaves
// out the reports on routine changes, in which a request only follows the usage, unless the agent refused, failed or moved a replica.
func (s *Service) addRecommendationsAndReports(q query, records []*tidemarkv1.Recommendation, response *tidemarkv1.GetHistoryResponse) (thinned bool) {
	// The latest one may be older than the retention, or not saved yet.
	if latest, _ := s.state.Get(q.service); latest.GetRevision() > 0 && latest.GetRevision() <= q.horizon.UnixMicro() {
		records = append(records, latest)
	}
	slices.SortStableFunc(records, func(a, b *tidemarkv1.Recommendation) int { return cmp.Compare(a.GetRevision(), b.GetRevision()) })
	var all []*tidemarkv1.PastRecommendation
	var reports []*tidemarkv1.ScalingReport
	isRoutine := map[int64]bool{} // by revision
	for i, record := range records {
		// Keep only the last record of each revision, and of those before the period only the one that was in force at its start.
		if i+1 == len(records) || records[i+1].GetRevision() > max(record.GetRevision(), q.start.UnixMicro()) {
			all = append(all, toPast(record, q.end))
		}
		isRoutine[record.GetRevision()] = model.HasReason(record, reason.Routine)
		// The server may have overruled a report of success. Show the outcome that the agent has sent.
		report := model.AsReported(record.GetScalingReport())
		if report.GetFollowUp() {
			continue // It says only whether all replicas have the size that the service already had.
		}
		if isRoutine[report.GetRevision()] && !model.IsRejection(report.GetOutcome()) && report.GetMovedReplica() == "" {
			continue
		}
		if at := report.GetReportTime().AsTime(); !at.Before(q.start) && !at.After(q.horizon) {
			reports = append(reports, report)
		}
	}
	slices.SortFunc(reports, func(a, b *tidemarkv1.ScalingReport) int {
		return a.GetReportTime().AsTime().Compare(b.GetReportTime().AsTime())
	})
	reports = slices.CompactFunc(reports, func(a, b *tidemarkv1.ScalingReport) bool { return proto.Equal(a, b) }) // later revisions repeat a report
	response.Recommendations, response.Reports = thinRecommendations(q, all), thinReports(q, reports)
	return len(response.GetRecommendations()) < len(all) || len(response.GetReports()) < len(reports)
}

func toPast(r *tidemarkv1.Recommendation, now time.Time) *tidemarkv1.PastRecommendation {
	return &tidemarkv1.PastRecommendation{
		Service: r.GetService(), Revision: r.GetRevision(), ChangeTime: timestamppb.New(earlier(time.UnixMicro(r.GetRevision()), now)),
		Current: r.GetCurrent(), Recommended: r.GetRecommended(), Target: r.GetTarget(), Reasons: r.GetReasons(),
		RecommendedLimits: r.GetRecommendedLimits(), LastingCpu: r.GetLastingCpu(), Summary: r.GetSummary(),
	}
}
