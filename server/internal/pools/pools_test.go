package pools_test

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/internal/report/nodepool/poolapi"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func TestMain(m *testing.M) { clickhousetest.Main(m) }

// start returns a server at whose prices a node of pool costs 100.
func start(tb testing.TB) *stacktest.Stack {
	return stacktest.Start(tb, server.Config{CPUPrice: 8.5, MemoryPrice: 1})
}

func cores(count int64) nodepool.Resources {
	return nodepool.Resources{CPUMillis: 1000 * count, MemoryBytes: 4 * count << 30}
}

// pool returns nodes of 8 cores, each with a replica of shop/web.
func pool(name string, count int, requestedCores int64) (nodes []nodepool.Node) {
	pod := nodepool.Pod{Namespace: "shop", Workload: "Deployment/web", Containers: []nodepool.Container{{Service: "shop/web", Requests: cores(requestedCores)}}}
	for i := range count {
		nodes = append(nodes, nodepool.Node{Name: fmt.Sprint(name, i), Pool: name, Capacity: cores(8), Allocatable: cores(8), Pods: []nodepool.Pod{pod}})
	}
	return nodes
}

func report(cluster, source string, nodes []nodepool.Node) *tidemarkv1.WriteNodesRequest {
	request := poolapi.EncodeNodes(nodes)
	request.Cluster, request.Source, request.FromApiServer = cluster, source, strings.HasPrefix(source, "kubernetes")
	return request
}

func list(tb testing.TB, s *stacktest.Stack) *tidemarkv1.ListPoolsResponse {
	response, err := s.Client.ListPools(tb.Context(), &tidemarkv1.ListPoolsRequest{})
	require.NoError(tb, err)
	return response
}

func TestEstimateFollowsTheRecommendationsAndOutlastsARestart(t *testing.T) {
	s, ctx, now := start(t), t.Context(), time.Now()
	require.Contains(t, list(t, s).GetNotes()[0], "No source has reported nodes")
	_, err := s.Client.WriteNodes(ctx, report("", "kubernetes", pool("web", 4, 6)))
	require.NoError(t, err)
	require.EqualValues(t, 4, list(t, s).GetPools()[0].GetSameTypes().GetNodes())

	var usage []recommender.Slot
	for at := now.Add(-recommender.Window).Truncate(recommender.SlotLength); at.Before(now); at = at.Add(recommender.SlotLength) {
		usage = append(usage, recommender.Slot{Start: at.Unix(), CPUMillis: 1000, CPUTotalMillis: 4000, CPUReplicas: 4, MemoryBytes: 1 << 30, MemoryReplicas: 4})
	}
	require.NoError(t, s.DB.SaveUsage(ctx, map[string][]recommender.Slot{"shop/web": usage}))
	for _, name := range []string{"shop/web", "far/away"} {
		has := size.Size{CPUMillis: 6000, MemoryBytes: 24 << 30, Replicas: 4}
		require.NoError(t, s.DB.SaveSizes(ctx, []model.Service{{Name: name, Time: now.AddDate(0, 0, -20), Size: has}}))
		_, err = s.Client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: name})
		require.NoError(t, err)
	}
	before := list(t, s)
	assert.Contains(t, before.GetSummary()[0], "sizes would save 300")
	assert.Contains(t, before.GetNotes()[0], "covers 1 of 2 services")
	s.Restart(t)
	assert.Equal(t, before.String(), list(t, s).String())

	require.NoError(t, s.ClickHouse.Open(t).Exec(ctx, "DROP TABLE "+s.ClickHouse.Database+".node_reports"))
	savings, err := s.Client.GetSavings(ctx, &tidemarkv1.GetSavingsRequest{WithPools: true})
	require.NoError(t, err)
	assert.Len(t, savings.GetServices(), 2)
	assert.Contains(t, savings.GetPools().GetNotes()[0], "node_reports")
}

func TestCaveatsOfTheEstimateAreAmongTheNotes(t *testing.T) {
	s := start(t)
	_, err := s.Client.WriteNodes(t.Context(), report("", "a", pool("web", 4, 0)))
	require.NoError(t, err)
	assert.Regexp(t, "request no CPU .*4, such as Deployment/web in the namespace shop", list(t, s).GetNotes())
}

func TestEachClusterCountsOnce(t *testing.T) {
	type reports = []*tidemarkv1.WriteNodesRequest
	s, three, four, other, priced := start(t), pool("a", 3, 6), pool("a", 4, 6), pool("b", 2, 6), pool("a", 3, 6)
	for i := range priced {
		priced[i].HourlyCost = 1
	}
	for name, test := range map[string]struct {
		present, stopped reports
		want             string
		isNoted          bool
	}{
		"equal pools and nodes":  {present: reports{report("eu", "a", four), report("us", "a", three)}, want: "eu/a=400 us/a=300"},
		"two sources":            {present: reports{report("eu", "kubernetes", four), report("eu", "a", other)}, want: "eu/a=400"},
		"only one has a name":    {present: reports{report("", "kubernetes", four), report("eu", "a", three)}, want: "eu/a=400"},
		"only one has prices":    {present: reports{report("", "kubernetes", four), report("", "a", priced)}, want: "/a=2920"},
		"clusters without names": {present: reports{report("", "one", four), report("", "two", other)}, want: "one/a=400 two/b=200"},
		"a source is replaced":   {present: reports{report("", "a", other)}, stopped: reports{report("", "kubernetes", priced)}, want: "/b=200"},
		"a source has stopped":   {present: reports{report("eu", "a", four)}, stopped: reports{report("us", "a", three)}, want: "eu/a=400", isNoted: true},
	} {
		require.NoError(t, s.ClickHouse.Open(t).Exec(t.Context(), "TRUNCATE TABLE "+s.ClickHouse.Database+".node_reports"))
		for age, some := range map[time.Duration]reports{0: test.present, time.Hour: test.stopped} {
			for _, r := range some {
				require.NoError(t, s.DB.SaveNodes(t.Context(), r, time.Now().Add(-age)))
			}
		}
		response, costs := list(t, s), []string{}
		for _, p := range response.GetPools() {
			costs = append(costs, fmt.Sprintf("%s/%s=%.0f", p.GetCluster(), p.GetName(), p.GetMonthlyCost()))
		}
		assert.Equal(t, test.want, strings.Join(costs, " "), name)
		assert.Equal(t, test.isNoted, strings.Contains(fmt.Sprint(response.GetNotes()), "last reported"), name)
	}
}

func TestHistoryTellsAPoolThatIsGoneFromAGap(t *testing.T) {
	s, hour := start(t), time.Now().Truncate(time.Hour)
	for minutesAgo, nodes := range map[int][]nodepool.Node{
		300: append(pool("kept", 2, 6), pool("old", 4, 6)...),
		50:  append(pool("kept", 2, 3), pool("old", 4, 3)...),
		40:  append(pool("kept", 2, 3), pool("new", 2, 6)...),
	} {
		require.NoError(t, s.DB.SaveNodes(t.Context(), report("", "a", nodes), hour.Add(-time.Duration(minutesAgo)*time.Minute)))
	}
	for name, want := range map[string][]float64{"": {600, 450, 400, 225}, "old": {400, 300, 0, 0}} {
		response, err := s.Client.ListPoolHours(t.Context(), &tidemarkv1.ListPoolHoursRequest{Pool: name, Period: durationpb.New(24 * time.Hour)})
		require.NoError(t, err)
		var amounts []float64
		for _, h := range response.GetHours() {
			amounts = append(amounts, h.GetMonthlyCost(), h.GetRequestsMonthlyWorth())
		}
		assert.Equal(t, want, amounts, name)
	}
	trends := list(t, s).GetTrends()
	require.Len(t, trends, 2)
	assert.Contains(t, trends[0], "requests fell by 50 %, and the nodes went from 6 to 4. Their cost went from 600 to 400 USD")
	assert.Contains(t, trends[1], "In the pool kept, requests fell by 50 % and the nodes did not")
}

func TestNightIsNoSaving(t *testing.T) {
	s, now := start(t), time.Now()
	var rows []clickhouse.PoolHour
	for ago := range 72 {
		rows = append(rows, clickhouse.MeasurePools(pool("a", 2+ago%24/12*4, 6), now.Add(-time.Duration(ago)*time.Hour))...)
	}
	require.NoError(t, s.DB.SavePoolHours(t.Context(), "", "a", rows))
	require.NoError(t, s.DB.SaveNodes(t.Context(), report("", "a", pool("a", 2, 6)), now))
	assert.Contains(t, list(t, s).GetTrends()[0], "requests stayed the same, and the nodes stayed at 4")
}

func TestBadReportIsRefusedWholeWithItsPlace(t *testing.T) {
	type request = tidemarkv1.WriteNodesRequest
	s := start(t)
	for want, spoil := range map[string]func(*request){
		"source is missing":               func(r *request) { r.Source = "" },
		"nodes[1] needs a name":           func(r *request) { r.Nodes[1].Name = "a0" },
		"nodes[0]: hourly_cost NaN":       func(r *request) { r.Nodes[0].HourlyCost = math.NaN() },
		"nodes[1]: pool is missing":       func(r *request) { r.Nodes[1].Pool = "" },
		"longer than 253":                 func(r *request) { r.Nodes[0].Pool = strings.Repeat("x", 254) },
		"pod_groups[0]: 2 is no position": func(r *request) { r.PodGroups[0].Nodes[0] = 2 },
		"1 names for 2 pods":              func(r *request) { r.PodGroups[0].Names = []string{"a"} },
		"containers[0]: -1 millicores":    func(r *request) { r.PodGroups[0].Containers[0].CpuMillis = -1 },
		"more than 1000000 containers":    func(r *request) { r.PodGroups[0].Nodes = make([]int32, 1_000_001) },
	} {
		r := report("", "a", pool("a", 2, 6))
		spoil(r)
		_, err := s.Client.WriteNodes(t.Context(), r)
		require.ErrorContains(t, err, want)
		assert.Equal(t, codes.InvalidArgument, status.Code(err))
	}
	_, err := s.Client.WriteNodes(t.Context(), &request{PodGroups: []*tidemarkv1.PodGroup{{Names: make([]string, 1_600_000)}}})
	require.ErrorContains(t, err, "too many items")
	assert.Empty(t, list(t, s).GetClusters())

	_, err = s.Client.WriteNodes(t.Context(), report("", "a", pool("a", 2, 1e9)))
	require.NoError(t, err, "a source cuts the requests of an absurd pod")
}

// The cluster has 5,000 nodes, and 150,000 pods of 50,000 workloads with a sidecar.
func BenchmarkLargestCluster(b *testing.B) {
	s, nodes := start(b), pool("ip-10-100-100-100.eu-central-1.compute.internal", 5000, 0)
	for i := range 150_000 {
		name, requests := fmt.Sprint("orders-backend-", i/3), nodepool.Resources{CPUMillis: int64(10 + i/3%100), MemoryBytes: int64(64+i/3%500) << 20}
		nodes[i%5000].Pods = append(nodes[i%5000].Pods, nodepool.Pod{Namespace: "team-payments", Workload: "Deployment/" + name, Containers: []nodepool.Container{
			{Service: "team-payments/" + name, Requests: requests}, {Service: "team-payments/" + name + ":istio-proxy", Requests: requests},
		}})
	}
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			_, err := s.Client.WriteNodes(b.Context(), report("", "a", nodes))
			require.NoError(b, err)
		}
		b.ReportMetric(float64(proto.Size(report("", "a", nodes)))/1e6, "MB")
	})
	b.Run("restart and estimate", func(sub *testing.B) {
		for sub.Loop() {
			s.Restart(b)
			require.Len(sub, list(sub, s).GetPools(), 1)
		}
	})
}
