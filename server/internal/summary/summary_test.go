package summary_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

func TestUsageSkipsMissingAndImpossibleValues(t *testing.T) {
	usage := summary.UsageOf(&recommender.History{Usage: []recommender.Slot{
		{CPUReplicas: 2, CPUMillis: 300, CPUTotalMillis: 500, MemoryReplicas: 2, MemoryBytes: 40},
		{CPUReplicas: 1, CPUMillis: 100, MemoryReplicas: 1, MemoryBytes: -1},
		{MemoryReplicas: 1, MemoryBytes: 60},
		{CPUReplicas: 1, CPUMillis: math.MaxUint32, MemoryReplicas: 1, MemoryBytes: math.MaxInt64},
	}}, nil, 0)
	want := &summary.Usage{
		HasUsage: true, PeakCPUMillis: 300, PeakMemoryBytes: 60,
		Mean: savings.Amount{CPUMillis: 300, MemoryBytes: 70}, LastHour: savings.Amount{CPUMillis: 125, MemoryBytes: 35},
	}
	require.Equal(t, want, usage)
}

func TestSpikeOfCPURaisesNeitherThePeakNorTheMean(t *testing.T) {
	calm := recommender.Slot{CPUReplicas: 1, CPUMillis: 400, CPUTotalMillis: 400}
	spike := recommender.Slot{CPUReplicas: 1, CPUMillis: 90_000, CPUTotalMillis: 90_000, CPUPeakMillis: 900_000}
	slots := []recommender.Slot{calm, spike, calm}
	for i := range slots {
		slots[i].Start = int64(i) * 600
	}
	usage := summary.UsageOf(&recommender.History{Usage: slots}, nil, 0)
	require.EqualValues(t, 400, usage.PeakCPUMillis)
	require.InDelta(t, 400, usage.Mean.CPUMillis, 0)
}

func TestTimeWithoutReplicasCountsAsNoUsage(t *testing.T) {
	awake, asleep := size.Size{CPUMillis: 500, MemoryBytes: 100, Replicas: 1}, size.Size{CPUMillis: 500, MemoryBytes: 100}
	usage := summary.UsageOf(&recommender.History{
		Now:     time.Unix(2400, 0),
		Changes: []recommender.Change{{Time: time.Unix(0, 0), Size: awake}, {Time: time.Unix(590, 0), Size: asleep}},
		Usage:   []recommender.Slot{{CPUReplicas: 1, CPUMillis: 400, MemoryReplicas: 1, MemoryBytes: 80}},
	}, nil, 0)
	require.Equal(t, savings.Amount{CPUMillis: 100, MemoryBytes: 20}, usage.Mean)
}

func FuzzLabel(f *testing.F) {
	f.Add("tier", "gold", "tier")
	f.Add("tier", "gold", "gold")
	f.Add("tier", "", "")
	f.Add("", "", "")
	f.Fuzz(func(t *testing.T, name, value, asked string) {
		r := &tidemarkv1.Recommendation{
			Service: asked, Labels: map[string]string{"app": asked, name: value}, Workload: &tidemarkv1.Workload{Cluster: asked},
		}
		encoded, err := proto.Marshal(r)
		if err != nil {
			t.Skip("not UTF-8")
		}
		want, exists := r.GetLabels()[asked]
		got, ok := summary.New(r, encoded, summary.Evaluation{}).Label(asked)
		require.Equal(t, []any{want, exists}, []any{got, ok})
	})
}

func TestOtherProblemShowsOnceAServiceHasItsMemory(t *testing.T) {
	now := time.Now()
	for recommended, want := range map[int64]tidemarkv1.Attention{
		1 << 30: tidemarkv1.Attention_ATTENTION_LIMITED, 2 << 30: tidemarkv1.Attention_ATTENTION_OUT_OF_MEMORY,
	} {
		limited := summary.New(&tidemarkv1.Recommendation{
			State:   tidemarkv1.RecommendationState_RECOMMENDATION_STATE_LIMITED,
			Current: &tidemarkv1.Size{MemoryBytes: 1 << 30}, Recommended: &tidemarkv1.Size{MemoryBytes: recommended},
		}, nil, summary.Evaluation{Usage: summary.Usage{HasOutgrown: true, OutOfMemory: now.UnixMilli()}})
		require.Equal(t, want, limited.Attention(now))
		require.False(t, limited.IsRescued(now))
	}
}

func TestPinLeavesARescuedServiceRescued(t *testing.T) {
	now, small, large := time.Now(), &tidemarkv1.Size{MemoryBytes: 1 << 30}, &tidemarkv1.Size{MemoryBytes: 2 << 30}
	for name, r := range map[string]*tidemarkv1.Recommendation{
		"it is pending": {Current: small, Recommended: large, Causes: []*tidemarkv1.Cause{{Resource: "memory", Reason: &tidemarkv1.Reason{Code: "PINNED"}}}},
		"it will end":   {Current: large, Recommended: large, Planned: &tidemarkv1.PlannedSizes{MeanCurrent: small, MeanRecommended: large}},
	} {
		rescued := summary.New(r, nil, summary.Evaluation{Usage: summary.Usage{HasOutgrown: true, OutOfMemory: now.UnixMilli()}})
		require.True(t, rescued.IsRescued(now), name)
	}
}

func TestRoomThatAnInitContainerReservesIsNotFreed(t *testing.T) {
	for name, test := range map[string]struct {
		follower        string
		other           int64
		freed, reserved float64
	}{
		"no init container":        {"", 0, 6000, 0},
		"one that has to follow":   {"4000", 0, 0, 6000},
		"one with its own size":    {"", 3000, 2000, 4000},
		"one that was ever larger": {"", 9000, 0, 6000},
		"a small one":              {"", 100, 6000, 0},
	} {
		h := &recommender.History{Current: size.Size{CPUMillis: 1000, Replicas: 2}, Changes: []recommender.Change{{Size: size.Size{CPUMillis: 4000, Replicas: 2}}}}
		h.Pods.Reserved[size.CPU].Amount = test.other
		usage := summary.UsageOf(h, map[string]string{labelname.StillReservedCPU: test.follower}, 0)
		require.InDelta(t, test.freed, usage.Saved.CPUMillis, 0, name)
		require.InDelta(t, test.reserved, usage.StillReserved.CPUMillis, 0, name)
	}
}

func TestRequestThatCoversTheLastDayIsNoRiskWithoutData(t *testing.T) {
	now := time.Now()
	for name, test := range map[string]struct {
		peakAge time.Duration
		pods    recommender.Pods
		want    bool
	}{
		"an older peak": {72 * time.Hour, recommender.Pods{}, false},
		"today's peak":  {time.Hour, recommender.Pods{}, true},
		"a database":    {72 * time.Hour, recommender.Pods{Stateful: true}, true},
		"a job":         {72 * time.Hour, recommender.Pods{SlowMemoryResize: true}, true},
	} {
		h := &recommender.History{Now: now, Current: size.Size{MemoryBytes: 1 << 30, Replicas: 1}, Pods: test.pods, Usage: []recommender.Slot{
			{Start: now.Add(-test.peakAge - 10*time.Minute).Unix(), MemoryBytes: 2 << 30, MemoryReplicas: 1},
			{Start: now.Add(-test.peakAge).Unix(), MemoryBytes: 2 << 30, MemoryReplicas: 1},
			{Start: now.Add(-10 * time.Minute).Unix(), MemoryBytes: 900 << 20, MemoryReplicas: 1},
		}}
		require.Equal(t, test.want, summary.UsageOf(h, nil, 0).IsAboveRequest, name)
	}
}

func TestReplicasThatAnAutoscalerHasAddedAreNoSaving(t *testing.T) {
	before, after := size.Size{CPUMillis: 2000, Replicas: 4}, size.Size{CPUMillis: 1000, Replicas: 6}
	h := &recommender.History{Current: after, Changes: []recommender.Change{{Size: before}, {Size: after}}}
	require.InDelta(t, 4*2-6, summary.UsageOf(h, nil, 0.5).Saved.Cores(), 1e-9)
}
