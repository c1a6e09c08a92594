package ingest_test

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
)

const (
	mib      = 1 << 20
	patience = 2 * time.Minute
	tick     = 10 * time.Millisecond
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

type stack struct {
	*stacktest.Stack
	t *testing.T
}

func start(t *testing.T) stack { return stack{stacktest.Start(t, server.Config{}), t} }

// database returns the service prod/db as the source of a cluster reports it.
func database(cluster string, requestMiB, limitMiB int64) *tidemarkv1.Allocation {
	return &tidemarkv1.Allocation{
		Service: "prod/db", Source: "source " + cluster,
		Size:     &tidemarkv1.Size{CpuMillis: 100, MemoryBytes: requestMiB * mib, Replicas: 1},
		Limits:   &tidemarkv1.Limits{MemoryBytes: limitMiB * mib},
		Workload: &tidemarkv1.Workload{Namespace: "prod", Kind: "StatefulSet", Name: "db", Container: "main", Uid: cluster},
	}
}

func deleted(a *tidemarkv1.Allocation) *tidemarkv1.Allocation {
	a.Size.Replicas = 0
	return a
}

func (s stack) write(allocations ...*tidemarkv1.Allocation) {
	s.t.Helper()
	response, err := s.Client.WriteSizes(s.t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: allocations})
	require.NoError(s.t, err)
	require.Empty(s.t, response.GetRejections())
}

func (s stack) kill(limitMiB int64) {
	s.t.Helper()
	_, err := s.Client.WriteSamples(s.t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: "prod/db", Replica: "db-0", Metric: model.MetricMemoryKill, Value: float64(limitMiB * mib)},
	}})
	require.NoError(s.t, err)
}

func (s stack) report(component *tidemarkv1.Component) {
	s.t.Helper()
	_, err := s.Client.ReportComponent(s.t.Context(), &tidemarkv1.ReportComponentRequest{Component: component})
	require.NoError(s.t, err)
}

func (s stack) evaluate(service string) *tidemarkv1.Recommendation {
	s.t.Helper()
	response, err := s.Client.Evaluate(s.t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(s.t, err)
	return response.GetRecommendation()
}

func (s stack) status() *tidemarkv1.GetStatusResponse {
	s.t.Helper()
	status, err := s.Client.GetStatus(s.t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(s.t, err)
	return status
}

func (s stack) problems() string { return strings.Join(s.status().GetProblems(), "\n") }

func TestKillsRaiseMemoryWithoutAPollUntilTheStatusNamesALeak(t *testing.T) {
	testenv.Slow(t)
	s := start(t)
	limit := int64(128)
	for _, want := range []int64{192, 384, 768, 1024} {
		s.write(database("eu", limit, limit))
		s.evaluate("prod/db")
		s.kill(limit)
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			response, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
			require.NoError(c, err)
			require.Equal(c, want*mib, response.GetRecommendation().GetTargetLimits().GetMemoryBytes())
		}, patience, tick)
		limit = want
	}
	s.write(database("eu", limit, limit))
	s.evaluate("prod/db")
	require.NotContains(t, s.problems(), "prod/db")

	s.kill(limit)
	require.Equal(t, tidemarkv1.RecommendationState_RECOMMENDATION_STATE_LIMITED, s.evaluate("prod/db").GetState())
	require.Contains(t, s.problems(), "prod/db: OOM kills despite eight times the memory")

	s.write(deleted(database("eu", limit, limit)))
	require.Eventually(t, func() bool { return s.status().GetServices() == 0 }, patience, tick)
	require.NotContains(t, s.problems(), "prod/db")
}

func TestRepeatedSizesAreStoredOnceAndListed(t *testing.T) {
	s := start(t)
	var fleet []*tidemarkv1.Allocation
	for i := range 600 {
		a := database("eu", 128, 256)
		a.Service = fmt.Sprint("prod/db-", i)
		fleet = append(fleet, a)
	}
	fleet[0].Labels = map[string]string{"tier": "gold", "too-long": strings.Repeat("x", 3000)}
	fleet[1].Limits, fleet[1].Workload, fleet[1].Source = nil, nil, ""
	fleet[2].Conflict = strings.Repeat("x", 1500)
	s.write(fleet...)
	s.write(fleet...)

	var rows uint64
	require.NoError(t, s.ClickHouse.Open(t).QueryRow(t.Context(), "SELECT count() FROM service_allocations").Scan(&rows))
	require.EqualValues(t, 600, rows)
	first, err := s.Client.ListSizes(t.Context(), &tidemarkv1.ListSizesRequest{})
	require.NoError(t, err)
	second, err := s.Client.ListSizes(t.Context(), &tidemarkv1.ListSizesRequest{PageToken: first.GetNextPageToken()})
	require.NoError(t, err)
	require.Len(t, append(first.GetAllocations(), second.GetAllocations()...), 600)
	require.Empty(t, second.GetNextPageToken())
}

func TestRepeatedSizeCorrectsWhatOthersHaveWritten(t *testing.T) {
	s := start(t)
	memory := func() int64 { return s.evaluate("prod/db").GetCurrent().GetMemoryBytes() / mib }
	for _, sizes := range [][]int64{{128}, {128}, {256}, {128}, {256, 128}, {128, 256}, {256, 256, 128}} {
		var allocations []*tidemarkv1.Allocation
		for _, size := range sizes {
			allocations = append(allocations, database("eu", size, 512))
		}
		s.write(allocations...)
		require.Equal(t, sizes[len(sizes)-1], memory(), sizes)
		time.Sleep(10 * time.Millisecond) // rows of one call are dated a millisecond apart
	}

	_, err := s.Client.DeleteService(t.Context(), &tidemarkv1.DeleteServiceRequest{Service: "prod/db"})
	require.NoError(t, err)
	s.write(database("eu", 128, 512))
	require.EqualValues(t, 128, memory())

	require.NoError(t, s.ClickHouse.Open(t).Exec(t.Context(),
		"INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas) SELECT 'prod/db', 100, 1073741824, 1"))
	require.EqualValues(t, 1024, memory())
	for deadline := time.Now().Add(patience); memory() != 128; time.Sleep(tick) {
		require.Less(t, time.Now(), deadline)
		s.write(database("eu", 128, 512))
	}
}

func TestBadItemsAreRejectedAndTheOthersStored(t *testing.T) {
	s := start(t)
	sizes, err := s.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{
		database("eu", 128, 128),
		database("eu", 256, 128),
		{Service: "prod/a", Size: &tidemarkv1.Size{Replicas: -1}},
		{Service: "prod/b", Size: &tidemarkv1.Size{MemoryBytes: 512, Replicas: 1}},
		{Service: "prod/\x1b[2J"},
	}})
	require.NoError(t, err)
	samples, err := s.Client.WriteSamples(t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: "prod/db", Metric: model.MetricCPU, Value: math.NaN()},
		{Service: "prod/db", Metric: model.MetricMemoryKill, Value: 128 * mib},
		{Service: "prod/db", Metric: model.MetricCPU, SampleTime: &timestamppb.Timestamp{Seconds: time.Now().UnixMilli()}},
	}})
	require.NoError(t, err)
	usage, err := s.Client.WriteUsage(t.Context(), &tidemarkv1.WriteUsageRequest{Slots: []*tidemarkv1.UsageSlot{
		{Service: "prod/db"},
		{Service: "prod/db", StartTime: timestamppb.New(time.Now().Truncate(time.Hour)), MemoryBytes: 100 * mib, MemoryReplicas: 1},
	}})
	require.NoError(t, err)

	var rejected []string
	for _, rejection := range append(append(sizes.GetRejections(), samples.GetRejections()...), usage.GetRejections()...) {
		rejected = append(rejected, fmt.Sprint(rejection.GetIndex(), " ", strings.Fields(rejection.GetMessage())[0]))
	}
	require.Equal(t, []string{
		"1 limits.memory_bytes", "2 size.replicas", "3 size.memory_bytes", "4 service", "0 value", "2 sample_time", "0 start_time",
	}, rejected)
	r := s.evaluate("prod/db")
	require.EqualValues(t, 192*mib, r.GetTarget().GetMemoryBytes())
	require.NotNil(t, r.GetDataTime())
}

func TestNameInTwoClustersIsHeldUntilOneGivesItUp(t *testing.T) {
	s := start(t)
	s.write(database("eu", 128, 128))
	s.write(database("us", 512, 512))
	s.kill(128)
	for range 2 {
		s.write(database("eu", 128, 128))
		require.EqualValues(t, 128*mib, s.evaluate("prod/db").GetTarget().GetMemoryBytes())
		require.Regexp(t, `prod/db: name collision: .*source eu.*source us`, s.problems())
		s.Restart(t)
	}

	s.write(database("us", 512, 512))
	s.write(deleted(database("us", 512, 512)))
	require.EqualValues(t, 192*mib, s.evaluate("prod/db").GetTarget().GetMemoryBytes())
	require.NotContains(t, s.problems(), "collision")
}

func TestSourceThatWatchesThePodsOwnsTheSize(t *testing.T) {
	s := start(t)
	scraped := database("prometheus", 128, 128)
	scraped.Workload.Uid = ""
	s.report(&tidemarkv1.Component{Name: "source eu"})
	s.write(scraped)
	first := s.evaluate("prod/db")
	s.write(database("eu", 384, 384))

	s.write(scraped)
	_, err := s.Client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
		Service: "prod/db", Revision: first.GetRevision(), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED,
		Size: &tidemarkv1.Size{MemoryBytes: 192 * mib},
	})
	require.NoError(t, err)

	require.EqualValues(t, 384*mib, s.evaluate("prod/db").GetCurrent().GetMemoryBytes())
	require.NotContains(t, s.problems(), "collision")
}

func TestSleepingServiceKeepsItsRecommendationAndIsNotWoken(t *testing.T) {
	s := start(t)
	asleep := deleted(database("eu", 128, 128))
	asleep.Asleep = true
	s.write(database("eu", 128, 128), asleep)
	s.kill(128)
	r := s.evaluate("prod/db")
	require.Greater(t, r.GetTarget().GetMemoryBytes(), int64(128*mib))
	require.Zero(t, r.GetTarget().GetReplicas())

	_, err := s.Client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
		Service: "prod/db", Revision: r.GetRevision(), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED,
	})
	require.NoError(t, err)
	s.Restart(t)
	require.Equal(t, r.GetTarget().String(), s.evaluate("prod/db").GetCurrent().String())

	s.write(deleted(database("eu", 128, 128)))
	require.Eventually(t, func() bool {
		_, err := s.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "prod/db"})
		return err != nil
	}, patience, tick)
}

func TestReportWithoutLimitsKeepsTheirRatio(t *testing.T) {
	s := start(t)
	for want, limits := range map[int64]*tidemarkv1.Limits{1024: nil, 640: {MemoryBytes: 640 * mib}} {
		s.write(database("eu", 64, 512))
		_, err := s.Client.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
			Service: "prod/db", Revision: s.evaluate("prod/db").GetRevision(), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED,
			Size: &tidemarkv1.Size{MemoryBytes: 128 * mib}, Limits: limits,
		})
		require.NoError(t, err)
		r := s.evaluate("prod/db")
		require.Equal(t, want*mib, r.GetCurrentLimits().GetMemoryBytes())
		require.Equal(t, "main", r.GetWorkload().GetContainer())
	}
}

func TestWatchGetsSidecarsOnlyIfItAsks(t *testing.T) {
	s := start(t)
	sidecar := database("eu", 64, 64)
	sidecar.Service, sidecar.Workload.Container = "prod/db:proxy", "proxy"
	for _, a := range []*tidemarkv1.Allocation{database("eu", 128, 128), sidecar, {Service: "prod/db:5432", Size: sidecar.GetSize()}} {
		s.write(a)
		s.evaluate(a.GetService())
	}
	for filter, want := range map[*tidemarkv1.Filter][]string{
		{}:                                    {"prod/db", "prod/db:5432"},
		{Services: []string{"prod/*"}}:        {"prod/db", "prod/db:5432"},
		{Services: []string{"prod/*:proxy"}}:  {"prod/db:proxy"},
		{Services: []string{"prod/db:proxy"}}: {"prod/db:proxy"},
		{AllContainers: true}:                 {"prod/db", "prod/db:5432", "prod/db:proxy"},
		{AllContainers: true, Services: []string{"prod/db"}}: {"prod/db", "prod/db:proxy"},
	} {
		var got []string
		for event, err := range s.Client.Watch(t.Context(), filter) {
			require.NoError(t, err)
			if event.Synced {
				break
			}
			got = append(got, event.Recommendation.GetService())
		}
		require.ElementsMatch(t, want, got, "%v", filter)
	}
}

func TestStatusShowsWhatComponentsReport(t *testing.T) {
	s := start(t)
	s.report(&tidemarkv1.Component{Name: "source eu", Problems: []string{"pods are forbidden"}, Warnings: []string{"a node is slow"}})
	s.Restart(t)
	require.Contains(t, s.status().GetProblems(), "source eu: pods are forbidden")
	require.Equal(t, []string{"source eu: a node is slow"}, s.status().GetWarnings())

	s.report(&tidemarkv1.Component{Name: "source eu"})
	require.NotContains(t, s.problems(), "source eu")
}

func TestHoldKeepsLimitsAndShowsWithoutAChange(t *testing.T) {
	s := start(t)
	held := database("eu", 64, 512)
	held.Labels = map[string]string{"tidemark.dev/hold-until": "2999-01-01"}
	s.write(held)
	require.Contains(t, s.evaluate("prod/db").String(), "HOLD_UNTIL")
	s.kill(512)
	require.EqualValues(t, 512*mib, s.evaluate("prod/db").GetTargetLimits().GetMemoryBytes())
}

func TestKindsPublicNamesAndReportersSurviveARestart(t *testing.T) {
	s := start(t)
	const kind = tidemarkv1.ComponentKind_COMPONENT_KIND_SOURCE
	eu, us := database("eu", 128, 128), database("us", 128, 128)
	eu.Source, us.Source = "made in eu/secret", "source us in secret" // the second reports no kind and no public name
	s.report(&tidemarkv1.Component{Name: eu.GetSource(), Kind: kind, PublicName: "made in eu"})
	s.report(&tidemarkv1.Component{Name: us.GetSource()})
	own := database("eu", 128, 128)
	own.Service, own.Source, own.Conflict, own.ConflictReporter = "prod/other", eu.GetSource(), "two sources report it: in the words of the server", "scanner"
	s.write(own)

	s.Restart(t)
	s.write(eu, us)
	s.Restart(t)
	first := s.status().GetComponents()[0]
	assert.Equal(t, []any{kind, "made in eu"}, []any{first.GetKind(), first.GetPublicName()})
	sizes, err := s.Client.ListSizes(t.Context(), &tidemarkv1.ListSizesRequest{})
	require.NoError(t, err)
	between, reported := sizes.GetAllocations()[0], sizes.GetAllocations()[1]
	assert.Equal(t, "two sources report it: StatefulSet prod/db (made in eu) and StatefulSet prod/db (source us)", between.GetConflict())
	assert.Equal(t, "server", between.GetConflictReporter())
	assert.Equal(t, []string{own.GetConflict(), "scanner"}, []string{reported.GetConflict(), reported.GetConflictReporter()})
}
