package clickhouse_test

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

// These tests run the real server on the tables.

func startServer(t *testing.T) (*stacktest.Stack, *tables) {
	stack := stacktest.Start(t, server.Config{})
	return stack, &tables{DB: stack.DB, sql: stack.ClickHouse.Open(t), address: stack.ClickHouse}
}

func evaluate(t *testing.T, stack *stacktest.Stack, service string) *tidemarkv1.Recommendation {
	t.Helper()
	response, err := stack.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
	require.NoError(t, err)
	return response.GetRecommendation()
}

// burst returns a week at 300m, with 40 minutes at 980m. Throttling is measured from the given slot on.
func burst(now time.Time, measuredFrom int, throttledSeconds int32) []recommender.Slot {
	slots := make([]recommender.Slot, 7*144)
	for i := range slots {
		slots[i] = recommender.Slot{
			Start: now.Truncate(recommender.SlotLength).Unix() - 600*int64(len(slots)-1-i), CPUMillis: 300, CPUTotalMillis: 300,
			MemoryBytes: 1 << 29, CPUReplicas: 1, MemoryReplicas: 1, ThrottlingKnown: i >= measuredFrom,
		}
		if i >= 500 && i < 504 {
			slots[i].CPUMillis, slots[i].CPUTotalMillis, slots[i].ThrottledSeconds = 980, 980, throttledSeconds
		}
	}
	return slots
}

func asSamples(service string, slots []recommender.Slot) *tidemarkv1.WriteSamplesRequest {
	request := &tidemarkv1.WriteSamplesRequest{}
	for _, slot := range slots {
		values := map[string]float64{model.MetricCPU: float64(slot.CPUMillis) / 1000, model.MetricMemory: float64(slot.MemoryBytes)}
		if slot.ThrottlingKnown {
			values[model.MetricThrottled] = float64(slot.ThrottledSeconds)
		}
		for metric, value := range values {
			request.Samples = append(request.Samples, &tidemarkv1.Sample{
				Service: service, Metric: metric, Value: value, SampleTime: &timestamppb.Timestamp{Seconds: slot.Start},
			})
		}
	}
	return request
}

func asUsage(service string, slots []recommender.Slot) *tidemarkv1.WriteUsageRequest {
	request := &tidemarkv1.WriteUsageRequest{}
	for _, slot := range slots {
		message := &tidemarkv1.UsageSlot{
			Service: service, StartTime: &timestamppb.Timestamp{Seconds: slot.Start}, CpuMillis: int32(slot.CPUMillis), CpuTotalMillis: slot.CPUTotalMillis,
			CpuReplicas: slot.CPUReplicas, MemoryBytes: slot.MemoryBytes, MemoryReplicas: slot.MemoryReplicas,
		}
		if slot.ThrottlingKnown {
			message.CpuThrottledSeconds = &slot.ThrottledSeconds
		}
		request.Slots = append(request.Slots, message)
	}
	return request
}

func TestStorageDoesNotChangeTheDecision(t *testing.T) {
	testenv.Slow(t)
	stack, db := startServer(t)
	now := time.Now()
	created := recommender.Change{Time: now.AddDate(0, 0, -20), Size: gib(1000, 1, 1)}
	for name, test := range map[string]struct {
		usage     []recommender.Slot
		cpuMillis int64
	}{
		"never-throttled":       {burst(now, 0, 0), 330},
		"throttled":             {burst(now, 0, 300), 2000},
		"not-measured":          {burst(now, 9999, 0), 2000},
		"measured-before-burst": {burst(now, 500, 0), 330},
		"measured-after-burst":  {burst(now, 504, 0), 2000},
	} {
		_, err := stack.Client.WriteSamples(t.Context(), asSamples("samples/"+name, test.usage))
		require.NoError(t, err)
		_, err = stack.Client.WriteUsage(t.Context(), asUsage("usage/"+name, test.usage))
		require.NoError(t, err)
		db.refresh(t)

		for _, service := range []string{"samples/" + name, "usage/" + name} {
			require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: service, Size: created.Size, Time: created.Time}}))
			stored := db.usage(t, service, now)
			for i := range stored {
				stored[i].CPUPeakMillis = 0 // only samples have one
			}
			require.Equal(t, test.usage, stored, service)
			direct := recommender.Decide(policy.Default().ForMain(service, "", nil), &recommender.History{
				Now: now, Current: created.Size, Changes: []recommender.Change{created}, Usage: test.usage,
			})
			require.Equal(t, test.cpuMillis, direct.Target.CPUMillis, service)
			require.Equal(t, direct.Target, model.SizeFromAPI(evaluate(t, stack, service).GetTarget()), service)
		}
	}
}

// A new field of History fails this test until it is set here, and then until it is stored.
func TestEveryFieldOfAHistoryIsStored(t *testing.T) {
	testenv.Concurrent(t)
	db := newTables(t)
	now := time.Now().Add(-time.Hour).Truncate(recommender.SlotLength)
	change := recommender.Change{
		Time: now.Add(-time.Hour), Size: gib(1000, 2, 3), Origin: recommender.OriginOwner, MemoryCause: "THRASHING",
		Limits:   size.Limits{Known: true, CPUMillis: 4000, MemoryBytes: 5 << 30},
		CPUCause: "CPU_AT_LIMIT", LastingCPU: recommender.CPU{RequestMillis: 500, LimitMillis: 2000},
		ReplicasCause: "MIN_HOURS", TargetsKnown: true, Revision: now.Add(-time.Hour).UnixMicro(),
	}
	original := recommender.Change{Time: now.Add(-200 * 24 * time.Hour), Size: gib(8000, 1, 3)}
	first := recommender.Change{Time: now.Add(-100 * 24 * time.Hour), Size: gib(500, 1, 2)}
	asleep := recommender.Change{Time: now, Size: gib(1000, 2, 0), Limits: size.Limits{Known: true, CPUMillis: 4000, MemoryBytes: 4 << 30}, TargetsKnown: true}
	labels := map[string]string{
		labelname.Autoscaler: "hpa", labelname.AutoscaledBy: "cpu,memory", labelname.CPUDataMissing: "a", labelname.MemoryDataMissing: "b",
		labelname.Group:             "small",
		labelname.Releases:          "a~1,b=2",
		labelname.AutoscalerFollows: "true",
		labelname.Stateful:          "true", labelname.SharedDataMissing: "c", labelname.PressureDataMissing: "d", labelname.SettingFollows: "true",
		labelname.PodLevelResources: "true", labelname.InitKilled: "restore", labelname.SlowCPUResize: labelname.PinnedCores,
		labelname.SettingInRequest: "true", labelname.Engine: "jvm", labelname.SettingIsDefault: "true", labelname.MemorySetting: "50%", labelname.CPUReadAtStart: "GOMAXPROCS",
		labelname.InitFollows: "setup", labelname.InitReservesCPU: "restore=200", labelname.InitReservesMemory: "restore=300", labelname.CopiedTo: "primary",
		labelname.CPUAdopted: now.UTC().Format(time.RFC3339), labelname.MemoryAdopted: now.UTC().Format(time.RFC3339),
		labelname.UndersizedPod: "b-1", labelname.UndersizedUntil: now.UTC().Format(time.RFC3339),
		labelname.BesideDataUntil: "2099-01-01", labelname.Burstable: "true", labelname.SlowMemoryResize: "restart", labelname.LargeOnNodeUntil: "2099-01-01",
		labelname.EvictableBy: labelname.Karpenter, labelname.BriefRuns: "true", labelname.Recreated: now.UTC().Format(time.RFC3339),
		labelname.Priority:          labelname.UnknownPriority,
		labelname.AutoscalerTargets: "cpu-percent=70,own-memory=80,tolerance=20,other", labelname.AutoscalerNeeds: "2",
		labelname.AutoscalerGoneUntil: "2099-01-01", labelname.AutoscalerMin: "2", labelname.AutoscalerMax: "9",
	}
	want := recommender.History{
		Now: now, Current: asleep.Size, Limits: asleep.Limits, Changes: []recommender.Change{first, change, asleep}, Asleep: true,
		Autoscaler: recommender.Autoscaler{
			Name: "hpa", ByCPU: true, ByMemory: true, Follows: true, Gone: true, MinReplicas: 2, MaxReplicas: 9, NeededReplicas: 2,
			CPU: recommender.AutoscalerTargets{Percent: 70}, Memory: recommender.AutoscalerTargets{OwnValue: 80}, TolerancePercent: 20, HasOtherMetrics: true,
		},
		Original: original, MissingSeries: [2]string{"a", "b"},
		OlderUsage: []recommender.Slot{{Start: now.Add(-2 * recommender.Window).Unix(), MemoryBytes: 1, MemoryReplicas: 2}},
		OlderStart: []recommender.Slot{{Start: now.Add(-2 * recommender.Window).Unix(), CPUPeakMillis: 9, Starting: true}},
		Usage: []recommender.Slot{{
			Start: now.Unix(), CPUMillis: 1, CPUTotalMillis: 2, MemoryBytes: 3, CPUReplicas: 4, MemoryReplicas: 5, ThrottledSeconds: 6, ThrottlingKnown: true,
			CPUPeakMillis: 7, Starting: true, CacheBytes: 8, CacheKnown: true,
		}},
		Signals:      []recommender.Signal{{Time: now.Add(-time.Minute), Kill: true, MemoryBytes: 6 << 30}},
		TargetLimits: []recommender.TargetLimit{{MemoryBytes: 6 << 30}}, TargetLimitsKnown: true,
		NearLimit: []recommender.Signal{{Time: now.Add(-time.Second), MemoryBytes: 4 << 30}},
		Incidents: []recommender.Incident{
			{Kind: recommender.IncidentCrash, Time: now.Add(-3 * time.Second), Replica: "0"},
			{Kind: recommender.IncidentEviction, Time: now.Add(-2 * time.Second), MemoryBytes: 3 << 30},
			{Kind: recommender.IncidentThrashing, Time: now.Add(-time.Second), MemoryBytes: 5 << 30, ReadsPerCPUSecond: 900},
		},
		Settings: []recommender.Setting{{
			Time: now.Add(-time.Minute).UTC(), LastSeen: now, Engine: "it's", Name: "max", Bytes: 1 << 30, FloorBytes: 2 << 30, LimitBytes: 5 << 30,
			BesideBytes: 3 << 20, Heap: true, BaseBytes: 4 << 20,
			Mode: recommender.SettingFollows, ReadAtStart: true, FromEngine: true,
		}},
		Pods: recommender.Pods{
			Known: true, Stateful: true, CacheMayBeShared: true, PressureUnknown: true, SettingFollows: true, PodLevelResources: true,
			FailingInit: "restore", InitKilled: true, SlowCPUResize: true, PinnedCores: true, CPUReadAtStart: "GOMAXPROCS",
			Engine: "jvm", SettingIsDefault: true, SettingInRequest: true, StatedSetting: "50%", FollowingInit: "setup", CopiedTo: "primary",
			OnePerNode: true, Evictable: true, BesideData: true, BoundToNodes: true, Burstable: true, SlowMemoryResize: true, LargeOnNode: true, BriefRuns: true, Recreated: now.UTC(),
			LowPriority: true, UnknownPriority: true, Undersized: "b-1", UndersizedUntil: now.UTC(), Adopted: [2]time.Time{now.UTC(), now.UTC()},
			Reserved: [2]recommender.Reservation{{InitContainer: "restore", Amount: 200}, {InitContainer: "restore", Amount: 300}},
		},
		Releases: []recommender.RunningReleases{{Time: now, Releases: []recommender.Release{{Name: "a", UsedBytes: 1}, {Name: "b", ShortBytes: 2}}}},
		Starts:   []time.Time{now.Add(-2 * recommender.Window), now},
		Advice:   &recommender.Advice{Time: now, Size: gib(7, 8, 9), Message: "because"},
		Group:    "small", Groups: map[string]*recommender.History{}, // those are stored as services of their own
	}
	addedByServer := []string{"MissingTables", "Pins", "Containers", "PendingRescueBytes", "CanAwaitRelease", "HasInPlaceAgent"}
	forGroup := recommender.Advice{Time: now, Size: size.Size{Replicas: 2}, Message: "busy", ForGroup: true}
	for _, part := range []any{want, change, change.Size, change.Limits, want.Usage[0], want.Signals[0], forGroup, want.Autoscaler, want.Settings[0], want.Pods} {
		for field, value := range reflect.ValueOf(part).Fields() {
			isStored := field.IsExported() && !slices.Contains(addedByServer, field.Name)
			require.False(t, isStored && value.IsZero(), "%T.%s is not set", part, field.Name)
		}
	}
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{
		{Name: "a/b", Time: original.Time, Size: original.Size},
		{Name: "a/b", Time: first.Time, Size: first.Size},
		{Name: "a/b", Time: change.Time, Size: change.Size, Limits: change.Limits, Origin: change.Origin},
		{Name: "a/b", Time: asleep.Time, Size: asleep.Size, Limits: asleep.Limits, Asleep: true, Labels: labels, Workload: &tidemarkv1.Workload{Kind: "DaemonSet", Name: "b"}},
	}))
	olderSlot := want.OlderUsage[0]
	olderSlot.CPUPeakMillis, olderSlot.Starting = want.OlderStart[0].CPUPeakMillis, true
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{"a/b": {olderSlot, want.Usage[0]}}))
	require.NoError(t, db.SaveAdvice(t.Context(), []model.Advice{{Service: "a/b", Advice: *want.Advice}, {Service: "a/c", Advice: forGroup}}))
	require.NoError(t, db.SaveSamples(t.Context(), []model.Sample{
		{Service: "a/b", Metric: model.MetricMemoryKill, Time: want.Signals[0].Time, Value: 6 << 30},
		{Service: "a/b", Metric: model.MetricMemoryNearLimit, Time: want.NearLimit[0].Time, Value: 4 << 30},
		{Service: "a/b", Metric: model.MetricCrash, Replica: "0", Time: want.Incidents[0].Time, Value: 1},
		{Service: "a/b", Metric: model.MetricMemoryEviction, Time: want.Incidents[1].Time, Value: 3 << 30},
		{Service: "a/b", Metric: model.MetricMemoryPressure, Time: want.Incidents[2].Time, Value: 5 << 30},
		{Service: "a/b", Metric: model.MetricDiskReads, Time: want.Incidents[2].Time, Value: 900},
	}))
	require.NoError(t, db.SaveRecommendations(t.Context(), []model.Change{{Recommendation: &tidemarkv1.Recommendation{
		Service: "a/b", Revision: 1, CurrentLimits: &tidemarkv1.Limits{MemoryBytes: 5 << 30}, TargetLimits: &tidemarkv1.Limits{MemoryBytes: 6 << 30},
	}}, {Recommendation: &tidemarkv1.Recommendation{
		Service: "a/b", Revision: change.Time.UnixMicro(), Current: model.SizeToAPI(first.Size), Target: model.SizeToAPI(change.Size),
		Adjustments: []*tidemarkv1.Adjustment{{Resource: "memory", Cause: change.MemoryCause}, {Resource: "cpu", Cause: change.CPUCause}, {Resource: "replicas", Cause: change.ReplicasCause}},
		LastingCpu:  model.LastingToAPI(recommender.LastingCPU{Target: change.LastingCPU}),
	}}}))
	for range 2 { // a repeat adds nothing
		require.NoError(t, db.SaveSettings(t.Context(), []model.Setting{{Service: "a/b", Setting: want.Settings[0]}}))
	}
	histories, err := db.Histories(t.Context(), []string{"a/b", "a/c"}, now)
	require.NoError(t, err)
	require.WithinDuration(t, time.Now(), histories["a/b"].Settings[0].LastSeen, time.Minute)
	histories["a/b"].Settings[0].LastSeen = now
	require.Len(t, histories["a/b"].TargetLimits, 1)
	require.WithinDuration(t, time.Now(), histories["a/b"].TargetLimits[0].Time, time.Minute)
	histories["a/b"].TargetLimits[0].Time = time.Time{}
	require.Equal(t, &forGroup, histories["a/c"].Advice)
	older, err := db.MemoryPeaks(t.Context(), []string{"a/b"}, now.Add(-recommender.MaxMemoryWindow), now.Add(-recommender.Window))
	require.NoError(t, err)
	got := histories["a/b"]
	got.OlderUsage, got.Groups = older["a/b"], want.Groups
	model.AddFacts(histories["a/b"])
	require.Equal(t, want, got.History)
}

func TestHoldSurvivesAnyNumberOfLabels(t *testing.T) {
	stack, db := startServer(t)
	for _, labels := range []int{80, 8000} {
		service := fmt.Sprint("prod/labels-", labels)
		require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{service: burst(time.Now(), 0, 0)}))
		require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations SELECT $1, 4000, 4294967296, 1,
			mapConcat(map('tidemark.dev/hold-until', '2099-12-24'), mapFromArrays(arrayMap(i -> concat('example.com/key', i), range($2)), arrayWithConstant($2, 'some-value'))),
			now() - INTERVAL 20 DAY`, service, labels))
		r := evaluate(t, stack, service)
		require.Equal(t, tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD, r.GetState())
		require.Equal(t, gib(4000, 4, 1), model.SizeFromAPI(r.GetTarget()))
	}
}

func TestStatusNamesSkippedServices(t *testing.T) {
	stack, db := startServer(t)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "prod/two\nlines", Size: gib(1000, 1, 1)}}))
	stack.Restart(t)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		status, err := stack.Client.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(c, err)
		require.Contains(c, fmt.Sprint(slices.Concat(status.GetProblems(), status.GetWarnings())), `"prod/two\nlines" in service_allocations is skipped`)
	}, 2*time.Minute, 50*time.Millisecond)
}

func TestQueryErrorHarmsOnlyItsService(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	for name, statements := range map[string][]string{
		"read": {
			"ALTER TABLE service_advice DROP COLUMN message",
			"INSERT INTO service_advice (service) VALUES ('prod/3')",
			"ALTER TABLE service_advice ADD COLUMN message String ALIAS toString(throwIf(service = 'prod/3', 'poisoned'))",
		},
		"write": {"ALTER TABLE service_recommendations ADD CONSTRAINT poisoned CHECK service != 'prod/3'"},
	} {
		t.Run(name, func(t *testing.T) {
			stack, db := startServer(t)
			stack.Stop() // the next server takes all services in one batch
			require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_allocations SELECT concat('prod/', number), 1000, 1e9, 1, map(), now() FROM numbers(8)"))
			for _, sql := range statements {
				require.NoError(t, db.sql.Exec(t.Context(), sql))
			}
			stack.Restart(t)

			require.EventuallyWithT(t, func(c *assert.CollectT) {
				queue, err := stack.Client.ListQueueItems(t.Context(), &tidemarkv1.ListQueueItemsRequest{})
				require.NoError(c, err)
				require.Len(c, queue.GetItems(), 1)
				require.Equal(c, "prod/3", queue.GetItems()[0].GetService())
				require.Contains(c, queue.GetItems()[0].GetLastError(), "poisoned")
			}, time.Minute, 20*time.Millisecond)
			stored := 0
			require.NoError(t, db.Recommendations(t.Context(), func(r model.Record) {
				if r.Service != "prod/3" {
					stored++
				}
			}))
			require.Equal(t, 7, stored)
		})
	}
}

// A replica fetches a part after newer ones have been read.
func TestSizeThatBecomesVisibleLateIsNoticed(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	stack, db := startServer(t)
	isKnown := func(service string) func() bool {
		return func() bool {
			_, err := stack.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
			return err == nil
		}
	}
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "prod/newer", Size: gib(1000, 1, 1)}}))
	require.Eventually(t, isKnown("prod/newer"), time.Minute, 100*time.Millisecond)
	require.NoError(t, db.sql.Exec(t.Context(), `INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, arrived_at)
		SETTINGS insert_allow_materialized_columns = 1 SELECT 'prod/late', 1000, 1e9, 1, now() - INTERVAL 1 MINUTE`))
	require.Eventually(t, isKnown("prod/late"), 2*time.Minute, 100*time.Millisecond)
}
