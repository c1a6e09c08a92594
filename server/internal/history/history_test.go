package history_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

const (
	orders = "shop/o'rders"
	day    = 24 * time.Hour
	gib    = int64(1 << 30)
)

func sized(cpu, memory int64) size.Size {
	return size.Size{CPUMillis: cpu, MemoryBytes: memory, Replicas: 1}
}

// stack is a server that knows the service orders. Its samples never become slots.
type stack struct {
	*stacktest.Stack
	tidemarkv1.HistoryServiceClient
	t    testing.TB
	hour time.Time // the start of the current one
}

func start(tb testing.TB, config server.Config) *stack {
	s := &stack{Stack: stacktest.Start(tb, config), t: tb, hour: time.Now().UTC().Truncate(time.Hour)}
	s.HistoryServiceClient = tidemarkv1.NewHistoryServiceClient(s.Dial(tb))
	s.exec("DROP VIEW service_usage_view")
	s.exec("DROP VIEW service_usage_late_view")
	s.saveSizes(allocation(s.hour.Add(-20*day), sized(4000, 4*gib)))
	return s
}

func allocation(at time.Time, to size.Size) model.Service {
	return model.Service{Name: orders, Time: at, Size: to, Limits: size.Limits{Known: true, MemoryBytes: to.MemoryBytes}}
}

func (s *stack) saveSizes(sizes ...model.Service) {
	require.NoError(s.t, s.DB.SaveSizes(s.t.Context(), sizes))
}

func (s *stack) exec(sql string, args ...any) {
	require.NoError(s.t, s.ClickHouse.Open(s.t).Exec(s.t.Context(), sql, args...))
}

func (s *stack) saveUsage(service string, slots []recommender.Slot) {
	require.NoError(s.t, s.DB.SaveUsage(s.t.Context(), map[string][]recommender.Slot{service: slots}))
}

func (s *stack) saveSamples(samples ...model.Sample) {
	require.NoError(s.t, s.DB.SaveSamples(s.t.Context(), samples))
}

func sample(replica, metric string, at time.Time, value float64) model.Sample {
	return model.Sample{Service: orders, Replica: replica, Metric: metric, Time: at, Value: value}
}

// steady returns slots with one core and 1 GiB.
func steady(from, to time.Time) []recommender.Slot {
	var slots []recommender.Slot
	for at := from; at.Before(to); at = at.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{Start: at.Unix(), CPUMillis: 1000, CPUTotalMillis: 1000, MemoryBytes: gib, CPUReplicas: 1, MemoryReplicas: 1})
	}
	return slots
}

func revision(service string, at time.Time, current, recommended, target size.Size) *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Service: service, Revision: at.UnixMicro(), Reasons: []*tidemarkv1.Reason{{Code: "COOL_DOWN", Message: "wait"}},
		Current: model.SizeToAPI(current), Recommended: model.SizeToAPI(recommended), Target: model.SizeToAPI(target),
	}
}

func (s *stack) saveRevisions(revisions ...*tidemarkv1.Recommendation) {
	var changes []model.Change
	for _, r := range revisions {
		encoded, err := proto.Marshal(r)
		require.NoError(s.t, err)
		changes = append(changes, model.Change{Recommendation: r, Encoded: encoded})
	}
	require.NoError(s.t, s.DB.SaveRecommendations(s.t.Context(), changes))
}

// history returns the history of orders. A zero end means now.
func (s *stack) history(end time.Time, period time.Duration, points int32) *tidemarkv1.GetHistoryResponse {
	request := &tidemarkv1.GetHistoryRequest{Service: orders, Period: durationpb.New(period), MaxPoints: points}
	if !end.IsZero() {
		request.EndTime = timestamppb.New(end)
	}
	response, err := s.GetHistory(s.t.Context(), request)
	require.NoError(s.t, err)
	return response
}

func (s *stack) evaluate(service string) *tidemarkv1.Recommendation {
	response, err := s.Client.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(s.t, err)
	return response.GetRecommendation()
}

func usageAt(h *tidemarkv1.GetHistoryResponse, at time.Time) *tidemarkv1.UsagePoint {
	for _, point := range h.GetUsage() {
		if offset := at.Unix() - point.GetStartTime().GetSeconds(); offset >= 0 && offset < int64(point.GetSeconds()) {
			return point
		}
	}
	return nil
}

func TestThinnedUsageKeepsPeaksAndGapsAndDoesNotJitter(t *testing.T) {
	s := start(t, server.Config{})
	slots := slices.Concat(steady(s.hour.Add(-9*day), s.hour.Add(-3*day)), steady(s.hour.Add(-2*day), s.hour))
	slots[300].MemoryBytes, slots[400].CPUMillis = 3*gib, 3500
	slots[500].MemoryBytes, slots[500].CPUMillis = -1, math.MaxUint32
	s.saveUsage(orders, slots)

	for _, points := range []int32{12, 100, 2000} {
		h := s.history(s.hour, 8*day, points)
		require.LessOrEqual(t, len(h.GetUsage()), int(points))
		require.Equal(t, 3*gib, usageAt(h, time.Unix(slots[300].Start, 0)).GetMemoryBytes())
		require.EqualValues(t, 3500, usageAt(h, time.Unix(slots[400].Start, 0)).GetCpuMillis())
		require.Nil(t, usageAt(h, s.hour.Add(-3*day)))
		require.Nil(t, usageAt(h, s.hour.Add(-2*day-time.Second)))
		before := s.history(s.hour.Add(-7*time.Minute), 8*day, points)
		for _, point := range h.GetUsage()[:len(h.GetUsage())-1] {
			require.Contains(t, []int32{1000, 3500}, point.GetCpuMillis())
			require.True(t, proto.Equal(point, usageAt(before, point.GetStartTime().AsTime())), point)
		}
	}
}

func TestEightDaysStillShowASurgeOfAMinute(t *testing.T) {
	s := start(t, server.Config{})
	now := time.Now()
	old, recent := s.hour.Add(-3*day+5*time.Minute), now.Add(-15*time.Second)
	s.saveUsage(orders, steady(s.hour.Add(-8*day), s.hour))
	samples := []model.Sample{sample("a", model.MetricCPU, old, 5), sample("a", model.MetricCPU, recent, 4)}
	for minute := 1; minute < 20; minute++ {
		samples = append(samples, sample("a", model.MetricCPU, recent.Add(-time.Duration(minute)*time.Minute), 1))
	}
	s.saveSamples(samples...)

	h := s.history(time.Time{}, 8*day, 0)
	highest := func(at time.Time) int32 { return max(usageAt(h, at).GetCpuMillis(), usageAt(h, at).GetCpuPeakMillis()) }
	require.EqualValues(t, 5000, highest(old))
	require.EqualValues(t, 4000, highest(recent))
	require.Nil(t, usageAt(h, old.Add(day)).CpuPeakMillis)
}

func TestImpossibleSampleOfCPUIsInNoChart(t *testing.T) {
	s := start(t, server.Config{})
	s.saveUsage(orders, steady(s.hour.Add(-day), s.hour))
	var samples []model.Sample
	for minute, cores := range []float64{1, 1, 900, 3, 1} {
		for _, first := range []time.Time{s.hour.Add(-time.Hour), s.hour.Add(-10 * time.Minute)} {
			samples = append(samples, sample("a", model.MetricCPU, first.Add(time.Duration(minute)*time.Minute), cores))
		}
	}
	s.saveSamples(samples...)

	for _, period := range []time.Duration{2 * time.Hour, 8 * day} {
		var highest int32
		for _, point := range s.history(s.hour, period, 0).GetUsage() {
			highest = max(highest, point.GetCpuMillis(), point.GetCpuPeakMillis())
		}
		require.EqualValues(t, 3000, highest, period)
	}
}

func TestShortPeriodShowsSamplesAndFallsBackToSlots(t *testing.T) {
	s := start(t, server.Config{})
	begin := s.hour.Add(-30 * time.Minute)
	s.saveUsage(orders, steady(s.hour.Add(-time.Hour), s.hour))
	samples := []model.Sample{sample("a", model.MetricMemory, begin, math.NaN()), sample("a", model.MetricCPU, begin, math.Inf(1))}
	ramp := func(minute int) int64 { return gib + int64(minute)<<25 }
	for minute := range 30 {
		if at := begin.Add(time.Duration(minute) * time.Minute); minute < 22 || minute > 25 {
			samples = append(samples, sample("a", model.MetricMemory, at, float64(ramp(minute))),
				sample("b", model.MetricMemory, at.Add(30*time.Second), 1<<20), sample("a", model.MetricCPU, at, 2))
		}
	}
	s.saveSamples(samples...)

	h := s.history(s.hour, time.Hour, 0)
	require.EqualValues(t, 1000, usageAt(h, begin.Add(-time.Second)).GetCpuMillis())
	for offset := time.Duration(0); offset < 22*time.Minute; offset += 10 * time.Second {
		require.Equal(t, ramp(int(offset.Minutes())), usageAt(h, begin.Add(offset)).GetMemoryBytes(), offset)
		require.EqualValues(t, 2000, usageAt(h, begin.Add(offset)).GetCpuMillis())
	}
	require.Nil(t, usageAt(h, begin.Add(24*time.Minute)))

	s.saveSamples(sample("a", model.MetricMemory, time.Now().Add(time.Minute), float64(3*gib)))
	for _, period := range []time.Duration{time.Hour, 8 * day, 90 * day} {
		isNew := func(point *tidemarkv1.UsagePoint) bool { return point.GetMemoryBytes() == 3*gib }
		require.True(t, slices.ContainsFunc(s.history(time.Time{}, period, 0).GetUsage(), isNew), "the newest sample shows at once")
	}
}

func TestKillShowsOnceWithItsReasonAndReports(t *testing.T) {
	s := start(t, server.Config{})
	labelled := allocation(s.hour.Add(-day), sized(4000, 4*gib))
	labelled.Labels = map[string]string{"large": strings.Repeat("x", 60_000)}
	s.saveSizes(labelled)
	for range 2 { // by reporters that do not know the limit
		s.exec("INSERT INTO prometheus_metrics VALUES (?, 'a', 'memory_kill_bytes', toDateTime(?), 1)", orders, s.hour.Unix()-60)
	}
	rescue := s.evaluate(orders)
	for _, outcome := range []tidemarkv1.ScalingOutcome{tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED} {
		_, err := s.Client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
			Service: orders, Revision: rescue.GetRevision(), Outcome: outcome, Message: outcome.String(), Size: rescue.GetTarget(),
		})
		require.NoError(t, err)
	}
	require.Greater(t, s.evaluate(orders).GetRevision(), rescue.GetRevision())

	h := s.history(time.Time{}, 8*day, 0)
	require.False(t, h.GetThinned())
	require.Len(t, h.GetSizes(), 2)
	require.Len(t, h.GetSignals(), 1)
	require.Equal(t, 4*gib, h.GetSignals()[0].GetMemoryBytes())
	past := slices.DeleteFunc(h.GetRecommendations(), func(r *tidemarkv1.PastRecommendation) bool { return r.GetRevision() != rescue.GetRevision() })
	require.Len(t, past, 1)
	require.Contains(t, past[0].GetReasons()[0].GetMessage(), "OOM-killed at a limit of 4 GiB")
	require.Len(t, h.GetReports(), 2)
	require.Equal(t, "SCALING_OUTCOME_FAILED", h.GetReports()[0].GetMessage())

	s.exec("INSERT INTO recommendation_signals (service, ts, replica, metric_name, memory_bytes) SELECT ?, now() + 1800, unhex('ff'), 'memory_kill_bytes', 1", orders)
	h = s.history(time.Time{}, time.Minute, 0)
	require.Len(t, h.GetSignals(), 1, "a kill by a clock that is ahead")
	require.Equal(t, h.GetEndTime().AsTime(), h.GetSignals()[0].GetSignalTime().AsTime())
}

func TestRevisionWithoutUsableRecordShowsItsCodes(t *testing.T) {
	s := start(t, server.Config{})
	for _, age := range []time.Duration{15 * day, 12 * day, day} {
		at := s.hour.Add(-age)
		s.exec("INSERT INTO service_recommendation_history (service, revision, reasons, written_at) SELECT ?, ?, ['BRAKE'], ?", orders, at.UnixMicro(), at.Unix())
	}
	s.exec("INSERT INTO service_recommendation_records SELECT ?, ?, now(), unhex('0a01ffff')", orders, s.hour.Add(-day).UnixMicro())

	past := s.history(s.hour.Add(-time.Hour), 8*day, 0).GetRecommendations()
	require.Len(t, past, 2)
	require.Equal(t, s.hour.Add(-12*day), past[0].GetChangeTime().AsTime(), "in force at the start")
	require.Equal(t, "BRAKE", past[1].GetReasons()[0].GetCode())

	old := revision(orders, s.hour.Add(-11*day), sized(1, gib), sized(1, gib), sized(1, gib))
	encoded, err := proto.Marshal(old)
	require.NoError(t, err)
	s.exec("INSERT INTO service_recommendation_records SELECT ?, ?, ?, unhex(?)", orders, old.GetRevision(), old.GetRevision()/1e6, fmt.Sprintf("%x", encoded))
	past = s.history(s.hour.Add(-2*day), day, 0).GetRecommendations()
	require.Len(t, past, 1)
	require.Equal(t, "wait", past[0].GetReasons()[0].GetMessage(), "a record from long before the start")
}

func TestFloodOfEventsIsThinnedAroundTheLargestAndNewest(t *testing.T) {
	testenv.Slow(t)
	s := start(t, server.Config{})
	var sizes []model.Service
	var revisions []*tidemarkv1.Recommendation
	var samples []model.Sample
	for i := range int64(1000) {
		at, to := s.hour.Add(-2*day+time.Duration(i)*time.Minute), sized(1000+i, gib)
		if i == 333 {
			to.MemoryBytes = 9 * gib
			samples = append(samples, sample("a", model.MetricMemoryKill, at, 1))
		}
		r := revision(orders, at, to, to, to)
		r.ScalingReport = &tidemarkv1.ScalingReport{ReportTime: timestamppb.New(at), Message: fmt.Sprint(i, strings.Repeat("x", 5000))}
		sizes, revisions = append(sizes, allocation(at, to)), append(revisions, r)
		samples = append(samples, sample("a", model.MetricMemoryRefusal, at, float64(gib)))
	}
	s.saveSizes(sizes...)
	s.saveRevisions(revisions...)
	s.saveSamples(samples...)

	for _, points := range []int32{12, 100, 2000} { // the last is thinned for its bytes
		h := s.history(s.hour.Add(-time.Hour), 8*day, points)
		require.True(t, h.GetThinned())
		require.LessOrEqual(t, max(len(h.GetSizes()), len(h.GetRecommendations()), len(h.GetSignals()), len(h.GetReports())), int(points))
		require.EqualValues(t, 4000, h.GetSizes()[0].GetSize().GetCpuMillis())
		require.EqualValues(t, 1999, h.GetSizes()[len(h.GetSizes())-1].GetSize().GetCpuMillis())
		require.Contains(t, fmt.Sprint(h.GetSizes()), fmt.Sprint(9*gib))
		require.Contains(t, fmt.Sprint(h.GetRecommendations()), fmt.Sprint(9*gib))
		require.Contains(t, fmt.Sprint(h.GetSignals()), model.MetricMemoryKill)
	}

	_, err := s.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: "shop/none"})
	require.Equal(t, codes.NotFound, status.Code(err))
	_, err = s.GetHistory(t.Context(), &tidemarkv1.GetHistoryRequest{Service: orders, EndTime: &timestamppb.Timestamp{Seconds: -1}})
	require.Equal(t, codes.InvalidArgument, status.Code(err))
}
