package search_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/search"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

type fleet struct {
	search.Service
	t require.TestingT
}

func newFleet(t require.TestingT) *fleet {
	return &fleet{search.Service{State: state.New(func(context.Context, []model.Change) error { return nil })}, t}
}

// put stores a recommendation that is written in the text format.
func (f *fleet) put(service, text string, usage *summary.Usage) {
	r := &tidemarkv1.Recommendation{}
	require.NoError(f.t, prototext.Unmarshal([]byte(text), r))
	r.Service = service
	f.State.Add([]model.Service{{Name: service}})
	require.NoError(f.t, f.State.Put(context.Background(), []state.Answer{{Recommendation: r, Usage: usage}}))
}

func (f *fleet) search(format string, args ...any) *tidemarkv1.SearchServicesResponse {
	request := &tidemarkv1.SearchServicesRequest{}
	require.NoError(f.t, prototext.Unmarshal(fmt.Appendf(nil, format, args...), request))
	response, err := f.SearchServices(context.Background(), request)
	require.NoError(f.t, err)
	return response
}

// names marks nested sidecars with a plus.
func names(response *tidemarkv1.SearchServicesResponse) []string {
	names := []string{}
	for _, service := range response.GetServices() {
		names = append(names, service.GetRecommendation().GetService())
		for _, sidecar := range service.GetSidecars() {
			names = append(names, "+"+sidecar.GetRecommendation().GetService())
		}
	}
	return names
}

func sizes(cores, gib, replicas, recommendedCores int) string {
	return fmt.Sprintf("current {cpu_millis: %d memory_bytes: %d replicas: %d} recommended {cpu_millis: %d} ",
		cores*1000, gib<<30, replicas, recommendedCores*1000)
}

func killed(ago time.Duration) *summary.Usage {
	return &summary.Usage{OutOfMemory: time.Now().Add(-ago).UnixMilli()}
}

func smallFleet(t *testing.T) *fleet {
	f := newFleet(t)
	f.put("b/db:log", sizes(1, 1, 2, 1)+`workload {container: "log"} reasons {code: "CRASH_LOOP"}`, killed(3*time.Hour))
	f.put("b/db", sizes(4, 8, 2, 1)+`labels {key: "tier" value: "gold"} labels {key: "a_b"}`, killed(25*time.Hour))
	f.put("a/Öl", sizes(2, 16, 1, 3)+`reasons {code: "BRAKE"} reasons {code: "HOLD_UNTIL"}`, killed(time.Hour))
	f.put("a/web", sizes(3, 2, 3, 2)+`target {cpu_millis: 2000} labels {key: "tier" value: "tin"}`, killed(2*time.Hour))
	f.put("solo", sizes(5, 4, 1, 0)+`state: RECOMMENDATION_STATE_LIMITED`, nil)
	return f
}

func TestSearchFiltersAndSorts(t *testing.T) {
	f := smallFleet(t)
	for request, want := range map[string]string{
		``:                      "a/web a/Öl b/db b/db:log solo",
		`reverse: true skip: 3`: "a/Öl a/web",
		`skip: 2147483647`:      "",
		`query: " LOG  b/"`:     "b/db:log",
		`query: "öL"`:           "a/Öl",
		`query: "B/*"`:          "b/db b/db:log",
		`query: "*/?eb a/"`:     "a/web",
		`tenant: ""`:            "solo",
		`tenant: "b"`:           "b/db b/db:log",
		`reason: "HOLD"`:        "",
		`reason: "HOLD_UNTIL"`:  "a/Öl",

		`direction: DIRECTION_UP`:                      "a/Öl",
		`direction: DIRECTION_DOWN`:                    "a/web b/db",
		`attention: ATTENTION_OUT_OF_MEMORY`:           "a/web a/Öl",
		`filter {label_selector: "tier,tier!=gold"}`:   "a/web",
		`filter {label_selector: "a.b"}`:               "b/db",
		`filter {min_change_percent: 30}`:              "a/web",
		`filter {services: "db" all_containers: true}`: "b/db b/db:log",

		`order: SERVICE_ORDER_ATTENTION`: "b/db:log a/Öl a/web solo b/db",
		`order: SERVICE_ORDER_CPU`:       "solo b/db a/web a/Öl b/db:log",
		`order: SERVICE_ORDER_MEMORY`:    "a/Öl b/db solo a/web b/db:log",
		`order: SERVICE_ORDER_REPLICAS`:  "a/web b/db b/db:log a/Öl solo",
		`order: SERVICE_ORDER_SAVINGS`:   "b/db a/web b/db:log solo a/Öl",
		`order: SERVICE_ORDER_CHANGED`:   "solo a/web a/Öl b/db b/db:log",

		`nest_sidecars: true order: SERVICE_ORDER_ATTENTION`: "b/db +b/db:log a/Öl a/web solo",
		`nest_sidecars: true query: "log"`:                   "b/db:log",
	} {
		require.Equal(t, strings.Fields(want), names(f.search("%s", request)), request)
	}
}

func TestRescuedServiceComesAfterThoseThatNeedAttention(t *testing.T) {
	f, rescued := smallFleet(t), killed(time.Minute)
	rescued.HasOutgrown = true
	f.put("c/rescued", sizes(1, 1, 1, 1), rescued)
	require.Equal(t, strings.Fields("b/db:log a/Öl a/web solo c/rescued b/db"), names(f.search("order: SERVICE_ORDER_ATTENTION")))
}

func TestAttentionFollowsTheLatestRevision(t *testing.T) {
	f := newFleet(t)
	row := func() *tidemarkv1.ServiceSummary { return f.search("").GetServices()[0] }
	f.put("a/db", `reasons {code: "HOLD_INVALID"}`, &summary.Usage{HasUsage: true, PeakCPUMillis: 7})
	require.Equal(t, tidemarkv1.Attention_ATTENTION_MISCONFIGURED, row().GetAttention())
	require.NoError(t, f.State.Report(t.Context(), "a/db", &tidemarkv1.ScalingReport{
		Revision: row().GetRecommendation().GetRevision(), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED,
	}))
	require.Equal(t, tidemarkv1.Attention_ATTENTION_NOT_APPLIED, row().GetAttention())
	f.put("a/db", `state: RECOMMENDATION_STATE_FAILED`, nil)
	require.Equal(t, tidemarkv1.Attention_ATTENTION_FAILED, row().GetAttention())
	require.EqualValues(t, 7, row().GetPeak().GetCpuMillis())
	f.put("a/db", ``, killed(9*24*time.Hour))
	require.Zero(t, row().GetAttention())
	require.Nil(t, row().GetOutOfMemoryTime())
}

func TestTenantsAreSummedAndPriced(t *testing.T) {
	f := smallFleet(t)
	f.Prices = savings.Prices{Core: 10, GiB: 1}
	response, err := f.ListTenants(t.Context(), &tidemarkv1.ListTenantsRequest{Skip: 1, PageSize: 1})
	require.NoError(t, err)
	want := &tidemarkv1.ListTenantsResponse{}
	require.NoError(t, prototext.Unmarshal([]byte(`total: 3
		tenants {
			tenant: "b" services: 2 usage_unknown: 2 used {} saved {} scale_downs: 1 attention {attention: 1 services: 1}
			requested {cpu_cores: 10 memory_gib: 18} requested_monthly_cost: 118 recommended {cpu_cores: 4 memory_gib: 18} recommended_monthly_cost: 58
		}
		fleet {
			services: 5 usage_unknown: 5 used {} saved {} scale_ups: 1 scale_downs: 2
			attention: [{attention: 1 services: 1}, {attention: 2 services: 2}, {attention: 5 services: 1}]
			requested {cpu_cores: 26 memory_gib: 44} requested_monthly_cost: 304 recommended {cpu_cores: 18 memory_gib: 44} recommended_monthly_cost: 224
		}`), want))
	require.Equal(t, want.String(), response.String())
	require.InDelta(t, -10, f.search(`query: "Öl"`).GetServices()[0].GetMonthlySavings(), 1e-9)
}

func TestPagesHaveEachServiceOnceWhileOthersComeAndGo(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		f, small := newFleet(t), rapid.IntRange(1, 3)
		known, touched := map[string]bool{}, map[string]bool{}
		change := func() string {
			name := fmt.Sprint("a/db ", rapid.IntRange(0, 60).Draw(t, "service"))
			known[name] = true
			switch rapid.IntRange(0, 4).Draw(t, "action") {
			case 3:
				f.State.Add([]model.Service{{Name: name}})
			case 4:
				require.NoError(t, f.State.Delete(t.Context(), name))
				delete(known, name)
			default:
				f.put(name, sizes(small.Draw(t, "cores"), 1, small.Draw(t, "replicas"), 2), killed(time.Hour))
			}
			return name
		}
		for range 50 {
			change()
		}
		order := fmt.Sprintf("order: %d reverse: %t", rapid.IntRange(0, 7).Draw(t, "order"), rapid.Bool().Draw(t, "reverse"))
		want, got, token := names(f.search("%s", order)), []string{}, ""
		for {
			page := f.search("%s page_size: %d page_token: %q", order, small.Draw(t, "size"), token)
			require.Len(t, known, int(page.GetTotal()))
			got, token = append(got, names(page)...), page.GetNextPageToken()
			if token == "" {
				break
			}
			touched[change()] = true
		}
		isTouched := func(name string) bool { return touched[name] }
		require.Equal(t, slices.DeleteFunc(want, isTouched), slices.DeleteFunc(got, isTouched))
		for _, name := range f.State.Names() {
			require.True(t, known[name], name)
		}
	})
}

func TestPagesFitWithManyLargeSidecars(t *testing.T) {
	f := newFleet(t)
	f.put("a/db", "", nil)
	for i := range 80 {
		f.put(fmt.Sprint("a/db:", i), fmt.Sprintf(`workload {container: "%d"} labels {key: "note" value: "%065000d"}`, i, 0), nil)
	}
	first := f.search("nest_sidecars: true page_size: 1000")
	require.Less(t, proto.Size(first), 4<<20)
	require.EqualValues(t, 81-15, first.GetTotal())
	second := f.search("nest_sidecars: true page_token: %q", first.GetNextPageToken())
	require.Len(t, append(names(first), names(second)...), 81)
}

func TestTokenOfAnotherOrderIsRefused(t *testing.T) {
	f := smallFleet(t)
	_, err := f.SearchServices(t.Context(), &tidemarkv1.SearchServicesRequest{Reverse: true, PageToken: f.search("page_size: 1").GetNextPageToken()})
	require.ErrorContains(t, err, "page_token")
}

func FuzzPageToken(f *testing.F) {
	f.Add("MSBmYWxzZSAwIGEvd2Vi")
	f.Add("a/web")
	f.Fuzz(func(t *testing.T, token string) {
		response, err := smallFleet(t).SearchServices(t.Context(), &tidemarkv1.SearchServicesRequest{PageToken: token})
		require.Contains(t, []codes.Code{codes.OK, codes.InvalidArgument}, status.Code(err))
		require.True(t, slices.IsSorted(names(response)))
	})
}

// BenchmarkConsoleCalls measures what open consoles repeat, with 100,000 services that are all queued. A quarter are sidecars.
func BenchmarkConsoleCalls(b *testing.B) {
	f, waiting := newFleet(b), queue.New(queue.DefaultRetries)
	defer waiting.ShutDown()
	var labels strings.Builder
	for i := range 10 {
		fmt.Fprintf(&labels, `labels {key: "example.com/label-%d" value: "value"}`, i)
	}
	for i := range 100_000 {
		n := i * 7919 % 75_000
		name := fmt.Sprintf("tenant-%d/service-%d%s", n%100, n, strings.Repeat(":log", i/75_000))
		f.put(name, sizes(n%64, 8, 2, 2)+`state: 3 reasons {code: "BRAKE"} workload {container: "log"}`+labels.String(), nil)
		_, _, err := waiting.Enqueue(name, queue.Periodic)
		require.NoError(b, err)
	}
	run := func(name string, call func()) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				call()
			}
		})
	}
	for _, request := range []string{
		`page_size:50`, `query:"service-1"`, `order:SERVICE_ORDER_SAVINGS`, `nest_sidecars:true`, `skip:50000`, `skip:99950`,
		`filter{label_selector:"example.com/none!=x"}`,
	} {
		run(request, func() { f.search("%s", request) })
	}
	statusOf := func(_ context.Context, s *state.State, _ queue.Stats) api.Status {
		s.FailedChanges()
		s.Alerts()
		return api.Status{}
	}
	calls := &api.Queue{Queue: waiting, State: f.State, ScopedStatus: statusOf}
	calls.Status = func() api.Status { return statusOf(b.Context(), f.State, waiting.Stats()) }
	tenant, err := scope.New([]string{"tenant-1"}, nil)
	require.NoError(b, err)
	must := func(_ any, err error) { require.NoError(b, err) }
	run("snapshot", func() { f.State.Summaries() })
	run("tenants", func() { must(f.ListTenants(b.Context(), nil)) })
	run("status", func() { must(calls.GetStatus(b.Context(), nil)) })
	run("scoped status", func() { must(calls.GetStatus(scope.NewContext(b.Context(), tenant), nil)) })
	run("queue", func() { must(calls.ListQueueItems(b.Context(), nil)) })
}

func TestBreakdownCoversAllPagesByLabelOrNamespace(t *testing.T) {
	f := smallFleet(t)
	f.put("east/c/web", sizes(1, 1, 1, 1)+`workload {namespace: "c"} labels {key: "cost_center" value: "7"}`, nil)
	f.put("c/logs", sizes(9, 9, 9, 1)+`labels {key: "tidemark.dev/node-pools" value: "2"}`, nil)
	for request, want := range map[string]map[string]float64{
		`query: "/"`:                         {"a": 11, "b": 10, "c": 1},
		`group_by: "tier"`:                   {"gold": 8, "tin": 9, "": 10},
		`group_by: "costCenter" query: "c/"`: {"7": 1},
	} {
		cores := map[string]float64{}
		for _, group := range f.search("with_breakdown: true page_size: 1 %s", request).GetBreakdown().GetGroups() {
			cores[group.GetName()] = group.GetRequested().GetCpuCores()
		}
		require.Equal(t, want, cores, request)
	}
}
