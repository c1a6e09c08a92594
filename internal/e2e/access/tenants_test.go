package access

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/cron"
)

// Every RPC is called by the tenant shop: for its own service, for one of the tenant shopping, and for one that does not exist.
func TestEveryCallStaysWithinItsTenants(t *testing.T) {
	const denied, rejected = "PermissionDenied", "thetokenisnotscopedtoit"
	slot := time.Now().Truncate(10 * time.Minute).Format(time.RFC3339)
	tests := []struct{ method, request, own, foreign string }{
		{"CallerService/GetCaller", `{}`, `"role":"operator"`, ""},
		{"IngestService/WriteSizes", `{"allocations": [{"service": "NAME", "size": {"cpu_millis": 500, "replicas": 1}}]}`, "{}", rejected},
		{"IngestService/WriteSamples", `{"samples": [{"service": "NAME", "metric": "memory_kill_bytes", "value": 1}]}`, "{}", rejected},
		{"IngestService/WriteUsage", `{"slots": [{"service": "NAME", "start_time": "` + slot + `"}]}`, "{}", rejected},
		{"IngestService/ListSizes", `{}`, "shop/db", ""},
		{"IngestService/FindNodeLabels", `{"allocations": [{"service": "NAME"}]}`, "{}", "{}"},
		{"IngestService/ReportComponent", `{"component": {"name": "source cron", "problems": ["ours"]}}`, "{}", ""},
		{"RecommendationService/Enqueue", `{"service": "NAME"}`, "outcome", denied},
		{"RecommendationService/BatchEnqueue", `{"requests": [{"service": "NAME"}]}`, "outcome", rejected},
		{"RecommendationService/Evaluate", `{"service": "NAME"}`, "target", denied},
		{"RecommendationService/Evaluate", `{"service": "NAME", "preview": true}`, "target", denied},
		{"RecommendationService/GetRecommendation", `{"service": "NAME"}`, "target", denied},
		{"RecommendationService/ListRecommendations", `{}`, "shop/db", ""},
		{"RecommendationService/ListRecommendations", `{"filter": {"services": ["NAME"], "all_containers": true}}`, "shop/db", "{}"},
		{"RecommendationService/WatchRecommendations", `{"filter": {"services": ["db", "*/*"]}}`, "shop/db", ""},
		{"RecommendationService/GetSavings", `{}`, `"total":{"services":1,"current":{"cpuCores":0.5`, ""},
		{"RecommendationService/ReportScaling", `{"service": "NAME", "revision": 1, "outcome": 2}`, "{}", denied},
		{"FleetService/SearchServices", `{}`, `"total":1}`, ""},
		{"FleetService/SearchServices", `{"query": "db", "period": "86400s"}`, `"total":1,`, ""},
		{"FleetService/SearchServices", `{"filter": {"services": ["NAME"]}, "nest_sidecars": true}`, "shop/db", "{}"},
		{"FleetService/SearchServices", `{"tenant": "shopping"}`, "{}<nil>", ""},
		{"FleetService/ListTenants", `{"skip": 1}`, `{"total":1,"fleet":{"services":1,"requested":{"cpuCores":0.5`, ""},
		{"QueueService/GetStatus", `{}`, `"services":1,`, ""},
		{"QueueService/GetStatus", `{}`, `"components":[{"name":"sourcecron","problems":["ours"]`, ""},
		{"QueueService/ListQueueItems", `{}`, "{", ""}, // with items: TestOutageIsReportedAtOnceAndWithinTenants
		{
			"RunService/ReportRun",
			`{"run": {"schedule": "nightly", "source": "ours", "state": 1, "slots": 1, "slot_time": "` + slot + `", "last_slot_time": "` + slot + `"}}`,
			`"source":"ours"`, "",
		},
		{"RunService/ListRuns", `{}`, `"schedule":"nightly",`, ""},
		{"RunService/ListRuns", `{"schedules": ["nightly", "nightly (tenants shopping)"]}`, `"schedule":"nightly",`, ""},
		{"HistoryService/GetHistory", `{"service": "NAME"}`, "memory_kill_bytes", denied},
		{"HistoryService/ListChanges", `{}`, "shop/db", ""},
		{"ResizeService/ListResizes", `{}`, "startTime", ""},
		{"HistoryService/Simulate", `{"service": "NAME"}`, "too little history", denied},
		{"PolicyService/GetServicePolicy", `{"service": "NAME"}`, "balanced", denied},
		{"PolicyService/GetPolicy", `{}`, denied, ""},
		{"OverviewService/ListTotals", `{}`, "{", ""},
		{"OverviewService/ListPolicies", `{}`, `"services":1}`, ""},
		{"OverviewService/DiffPolicy", `{}`, denied, ""},
		{"PoolService/WriteNodes", `{"source": "a"}`, denied, ""},
		{"PoolService/ListPools", `{}`, denied, ""},
		{"PoolService/ListPoolHours", `{}`, denied, ""},
		{"AlertService/ListAlerts", `{}`, "shop/db", ""},
		{"OverrideService/Hold", `{"terms": {"services": "NAME"}}`, `"totalServices":1`, denied},
		{"OverrideService/Pin", `{"terms": {"services": "NAME"}, "force": true}`, `"totalServices":1`, denied},
		{"OverrideService/Undo", `{"terms": {"services": "NAME"}}`, "no lasting change", denied},
		{"OverrideService/ListOverrides", `{"services": "NAME"}`, `"total":2`, denied},
		{"OverrideService/Release", `{"services": "NAME", "all": true}`, `"totalOverrides":2`, denied},
		{"SignalService/DiscardSignals", `{"services": ["NAME"], "start_time": "2020-01-01T00:00:00Z"}`, `"services":1,`, denied},
		{"RecommendationService/DeleteService", `{"service": "NAME"}`, "{}", denied},
	}
	l := start(t, "shop operator tenants=shop", "shopping operator tenants=shopping", "both operator tenants=shop,shopping")
	l.add("shop/db", "shopping/db", "shop", "a/shop/shopping")
	for _, caller := range []string{"admin", "shopping", "both"} {
		client := l.as(caller)
		_, err := client.ReportComponent(t.Context(), &tidemarkv1.ReportComponentRequest{
			Component: &tidemarkv1.Component{Name: "source cron", Problems: []string{"shopping is down"}},
		})
		require.NoError(t, err)
		_, err = client.ReportRun(t.Context(), &tidemarkv1.ReportRunRequest{Run: newRun("nightly", "shopping", time.Now())})
		require.NoError(t, err)
	}
	colliding := allocation("shopping/web")
	colliding.Source, colliding.Conflict = "script", "two workloads"
	l.write(l.admin, colliding)
	_, err := l.admin.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
		Service: "shopping/web", Revision: l.evaluate("shopping/web").GetRevision(), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED,
	})
	require.NoError(t, err)
	l.Server.SetProblem("test", fmt.Errorf("shopping/db is unreadable"))

	conn, untested := l.Dial(t, tidemark.WithToken("shop")), allMethods()
	for _, test := range tests {
		path := "/tidemark.v1." + test.method
		delete(untested, path)
		ask := func(service string) string {
			response, err := call(t, conn, path, strings.ReplaceAll(test.request, "NAME", service))
			return fmt.Sprint(response, err)
		}
		own := strings.ReplaceAll(ask("shop/db"), `"token":"shop"`, "")
		require.Contains(t, own, test.own, path)
		require.NotRegexp(t, `shopping|"shop"|NAME_COLLISION`, strings.TrimPrefix(own, `{"name":"shop","role":"operator","scopes":["shop"]}`), path)
		if test.foreign != "" {
			existing := ask("shopping/db")
			require.Contains(t, existing, test.foreign, path)
			require.Equal(t, existing, strings.ReplaceAll(ask("shopping/none"), "/none", "/db"), "%s reveals what exists", path)
			require.Contains(t, ask("shop"), test.foreign, "%s: a name without a slash has no tenant", path)
		}
	}
	require.Empty(t, slices.Sorted(maps.Keys(untested)), "add these calls to the test")

	require.Equal(t, allocation("").GetSize().String(), l.evaluate("shopping/db").GetTarget().String(), "no write has reached it")
	for caller, want := range map[string]int{"shopping": 1, "both": 3, "admin": 4} {
		status, err := l.as(caller).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Len(t, status.GetComponents(), want, caller)
		require.Contains(t, fmt.Sprint(status.GetProblems()), "shopping/web: name collision", caller)
		runs, err := l.as(caller).ListRuns(t.Context(), &tidemarkv1.ListRunsRequest{})
		require.NoError(t, err)
		require.Len(t, runs.GetRuns(), want, caller)
	}
}

func TestSourceCannotPointAtOtherNamespacesOrPoseAsAnotherSource(t *testing.T) {
	l := start(t, "shop source tenants=shop", "mapped source tenants=shop namespaces=shop-prod", "cluster source tenants=shop namespaces=*")
	in := func(namespace string) *tidemarkv1.Allocation {
		a := allocation("shop/db")
		a.Workload = &tidemarkv1.Workload{Cluster: "shop", Namespace: namespace, Kind: "StatefulSet", Name: "db"}
		return a
	}
	for caller, want := range map[string][]int32{"shop": {1, 2, 3}, "mapped": {0, 2, 3}, "cluster": nil} {
		var rejected []int32
		for _, rejection := range l.write(l.as(caller), in("shop"), in("shop-prod"), in("bank"), in("")) {
			require.Contains(t, rejection.GetMessage(), "--workload-namespace")
			rejected = append(rejected, rejection.GetIndex())
		}
		require.Equal(t, want, rejected, caller)
	}

	shop, a := l.as("shop"), in("shop")
	a.Service, a.Source = "shop/web", "source kubernetes in bank,shop"
	require.Empty(t, l.write(l.admin, a))
	require.Empty(t, l.sizes(shop)[1].GetSource())
	a.Workload.Name = "other"
	require.Empty(t, l.write(shop, a))
	require.Equal(t, "db", l.sizes(shop)[1].GetWorkload().GetName(), "the service stays with its source")
	require.NotContains(t, l.evaluate("shop/web").String(), "bank")
	a.Service = "shop/zoo"
	require.Empty(t, l.write(shop, a))
	require.Equal(t, a.GetSource(), l.sizes(shop)[2].GetSource(), "a source recognizes its own services")
}

func TestOtherTenantsDoNotCrowdOutSizesAndRuns(t *testing.T) {
	l := start(t, "ann source tenants=b,b-2,d,none")
	var want []string
	var runs []*tidemarkv1.Run
	for _, tenant := range []string{"a", "b-2", "b-3", "b", "c", "d", "z"} {
		var allocations []*tidemarkv1.Allocation
		for i := range 510 {
			allocations = append(allocations, allocation(fmt.Sprintf("%s/%03d", tenant, i)))
			runs = append(runs, newRun(tenant, "theirs", time.Now().Add(-time.Duration(i)*time.Second)))
		}
		l.write(l.admin, allocations...)
		if slices.Contains([]string{"b", "b-2", "d"}, tenant) {
			want = append(want, names(allocations)...)
		}
	}
	ann := l.as("ann")
	require.Equal(t, want, names(l.sizes(ann)))

	require.NoError(t, l.DB.SaveRuns(t.Context(), runs))
	_, err := ann.ReportRun(t.Context(), &tidemarkv1.ReportRunRequest{Run: newRun("a", "ours", time.Now().Add(-time.Hour))})
	require.NoError(t, err)
	listed, err := ann.ListRuns(t.Context(), &tidemarkv1.ListRunsRequest{})
	require.NoError(t, err)
	require.Len(t, listed.GetRuns(), 1)

	latest := &tidemarkv1.ListRunsRequest{LatestOnly: true}
	listed, err = ann.ListRuns(t.Context(), latest)
	require.NoError(t, err)
	require.Len(t, listed.GetRuns(), 1)
	listed, err = l.admin.ListRuns(t.Context(), latest)
	require.NoError(t, err)
	require.Len(t, listed.GetRuns(), 8, "one of each schedule, also of the one behind 3,570 newer runs")
}

func TestResumedWatchHidesTheDeletionsOfOtherTenants(t *testing.T) {
	l := start(t, "ann viewer tenants=shop")
	l.add("shop/db", "bank/db")
	conn := l.Dial(t, tidemark.WithToken("ann"))
	const watch = tidemarkv1.RecommendationService_WatchRecommendations_FullMethodName
	events, err := call(t, conn, watch, "{}")
	require.NoError(t, err)
	_, synced, _ := strings.Cut(events, `{"synced":`)
	for _, service := range []string{"bank/db", "shop/db"} {
		_, err := l.admin.DeleteService(t.Context(), &tidemarkv1.DeleteServiceRequest{Service: service})
		require.NoError(t, err)
	}
	events, err = call(t, conn, watch, strings.TrimSuffix(synced, "}"))
	require.NoError(t, err)
	require.Regexp(t, `^{"removed":"shop/db"}{"synced"`, events)
}

func TestWatchFollowsAChangeOfTenants(t *testing.T) {
	t.Parallel()
	l := start(t, "ann viewer tenants=shop,bank")
	l.add("shop/db", "bank/db", "zoo/db")
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	defer cancel()
	ann := l.as("ann")
	next, stop := iter.Pull2(ann.Watch(ctx, nil))
	defer stop()
	untilSynced := func() (changes []string) {
		for {
			event, err, _ := next()
			require.NoError(t, err)
			switch {
			case event.Synced:
				return changes
			case event.Removed != "":
				changes = append(changes, "-"+event.Removed)
			case event.Recommendation != nil:
				changes = append(changes, event.Recommendation.GetService())
			}
		}
	}
	require.ElementsMatch(t, []string{"shop/db", "bank/db"}, untilSynced())

	writeTokens(t, l.tokens, "ann viewer tenants=shop,zoo")
	require.Eventually(t, func() bool {
		_, err := ann.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: "zoo/db"})
		return err == nil
	}, timeout, tick)
	l.add("bank/new")
	require.ElementsMatch(t, []string{"zoo/db", "-bank/db"}, untilSynced())
}

type recorder struct{ applied sync.Map }

func (r *recorder) Apply(_ context.Context, recommendation *tidemarkv1.Recommendation) (*tidemarkv1.Size, error) {
	r.applied.Store(recommendation.GetService(), true)
	return nil, nil
}

func TestScopedSourceAndAgentWork(t *testing.T) {
	t.Parallel()
	tenants := "tenants=shop," + strings.Repeat("long", 60)
	l := start(t, "source source "+tenants, "agent agent "+tenants)
	source := l.as("source")
	for service, client := range map[string]*tidemark.Client{"bank/db": l.admin, "shop/db": source} {
		require.Empty(t, l.write(client, allocation(service)))
		_, err := client.WriteSamples(t.Context(), &tidemarkv1.WriteSamplesRequest{
			Samples: []*tidemarkv1.Sample{{Service: service, Replica: "db-0", Metric: "memory_kill_bytes", Value: 1 << 30}},
		})
		require.NoError(t, err)
	}
	require.Greater(t, l.evaluate("bank/db").GetTarget().GetMemoryBytes(), int64(1<<30))
	file := filepath.Join(t.TempDir(), "schedules.yaml")
	replaceFile(t, file, []byte("schedules:\n- {name: sweep, every: 10s, completions: 2}\n"))

	logger, actuator := slog.New(slog.DiscardHandler), &recorder{}
	scaler := agent.New(agent.Config{Client: l.as("agent"), Actuator: actuator, CheckRole: true, Logger: logger})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { (&cron.Schedules{Server: source, File: file, Logger: logger}).Run(t.Context()) })
	running.Go(func() { _ = scaler.Run(t.Context()) })
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		latest, _ := source.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: "shop/db"})
		assert.Greater(c, latest.GetRecommendation().GetCurrent().GetMemoryBytes(), int64(1<<30))
		runs, _ := source.ListRuns(t.Context(), &tidemarkv1.ListRunsRequest{})
		assert.True(c, slices.ContainsFunc(runs.GetRuns(), func(run *tidemarkv1.Run) bool {
			return run.GetSchedule() == "sweep" && run.GetState() == tidemarkv1.RunState_RUN_STATE_COMPLETE && run.GetSucceeded() == 1
		}), runs)
	}, timeout, 10*tick)
	_, touched := actuator.applied.Load("bank/db")
	require.False(t, touched)
}

func TestOutageIsReportedAtOnceAndWithinTenants(t *testing.T) {
	l := start(t, "ann viewer tenants=shop")
	l.add("shop/db", "bank/db")
	database, ann := l.ClickHouse.Open(t), l.as("ann")
	rename := func(from, to string) {
		require.NoError(t, database.Exec(t.Context(), fmt.Sprintf("RENAME TABLE %s.%s TO %[1]s.%[3]s", l.ClickHouse.Database, from, to)))
	}
	rename("service_usage", "away")
	defer rename("away", "service_usage")

	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(29*time.Second, cancel).Stop() // before the server's own timeout
	_, err := l.admin.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: "bank/db"})
	requireError(t, err, codes.Unavailable, "service_usage")
	_, err = ann.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: "shop/db"})
	requireError(t, err, codes.Unavailable, "a token for all tenants")

	items, err := ann.ListQueueItems(t.Context(), &tidemarkv1.ListQueueItemsRequest{})
	require.NoError(t, err)
	require.Equal(t, []string{"shop/db"}, names(items.GetItems()))
	require.EqualValues(t, 1, items.GetTotal())
	status, err := ann.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(t, err)
	require.EqualValues(t, 1, status.GetRunning()+status.GetUrgent().GetWaiting())
	require.Contains(t, fmt.Sprint(status.GetProblems()), "ClickHouse")
	require.NotContains(t, status.String(), "service_usage")
}

// readAbout returns all that a caller is told about a service.
func (l *lab) readAbout(caller, service string) string {
	var all strings.Builder
	conn := l.Dial(l.t, tidemark.WithToken(caller))
	for _, read := range []struct{ method, request string }{
		{"RecommendationService/Evaluate", `{"service": "NAME"}`},
		{"RecommendationService/Evaluate", `{"service": "NAME", "preview": true}`},
		{"RecommendationService/ListRecommendations", `{}`},
		{"HistoryService/GetHistory", `{"service": "NAME"}`},
		{"HistoryService/ListChanges", `{}`},
		{"PolicyService/GetServicePolicy", `{"service": "NAME"}`},
		{"OverviewService/ListPolicies", `{}`},
		{"FleetService/SearchServices", `{}`},
		{"AlertService/ListAlerts", `{}`},
		{"QueueService/ListQueueItems", `{}`},
		{"QueueService/GetStatus", `{}`},
	} {
		response, err := call(l.t, conn, "/tidemark.v1."+read.method, strings.ReplaceAll(read.request, "NAME", service))
		fmt.Fprintln(&all, read.method, response, err)
	}
	return all.String()
}

func TestUncertainPolicyIsNamedOnlyToATokenForAllTenants(t *testing.T) {
	for name, test := range map[string]struct {
		selectors, service string
		labels             map[string]string
		details            string
	}{
		"a name with a second slash": {`services: "*ank/*"`, "shop/tank/db", nil, `policy secret may be meant, but its pattern "*ank/*"`},
		"labels that are missing":    {"labels: {secret-team: a}", "shop/db", map[string]string{model.LabelsMissing: "true"}, `policy secret selects by the label "secret-team"`},
		"an unknown main container":  {"containers: secret-vault, include_main: true", "shop/db", nil, "if its main container is secret-vault"},
	} {
		t.Run(name, func(t *testing.T) {
			l := &lab{t: t, tokens: filepath.Join(t.TempDir(), "tokens")}
			writeTokens(t, l.tokens, "shop operator tenants=shop")
			policy := filepath.Join(t.TempDir(), "policy.yaml")
			replaceFile(t, policy, []byte("policies: [{name: secret, mode: up-only, "+test.selectors+"}]"))
			l.Stack = stacktest.Start(t, server.Config{Tokens: l.tokens, Policy: policy})
			l.admin = l.as("admin")
			reported := allocation(test.service)
			reported.Labels = test.labels
			require.Empty(t, l.write(l.as("shop"), reported))

			told := l.readAbout("shop", test.service)
			require.Contains(t, told, "POLICY_UNCERTAIN")
			require.NotRegexp(t, `secret|\*ank`, told)
			status := must(l.admin.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{}))
			require.Contains(t, strings.Join(slices.Concat(status.GetProblems(), status.GetWarnings()), "\n"), test.details)
		})
	}
}

func TestFailedEvaluationQuotesClickHouseOnlyToATokenForAllTenants(t *testing.T) {
	l := &lab{t: t, tokens: filepath.Join(t.TempDir(), "tokens")}
	writeTokens(t, l.tokens, "shop operator tenants=shop")
	l.Stack = stacktest.Start(t, server.Config{Tokens: l.tokens, MaxAttempts: 1})
	l.admin = l.as("admin")
	l.add("shop/db")
	database := l.ClickHouse.Open(t)
	for _, sql := range []string{
		"ALTER TABLE service_advice DROP COLUMN message",
		"INSERT INTO service_advice (service) VALUES ('shop/db')",
		"ALTER TABLE service_advice ADD COLUMN message String ALIAS toString(throwIf(service = 'shop/db', 'bank/vault'))",
	} {
		require.NoError(t, database.Exec(t.Context(), sql))
	}
	require.Eventually(t, func() bool { return strings.Contains(l.readAbout("shop", "shop/db"), `"code":"EVALUATION_FAILED"`) }, timeout, tick)
	require.NotContains(t, l.readAbout("shop", "shop/db"), "bank")
	require.Contains(t, l.readAbout("admin", "shop/db"), "bank/vault")
}

func TestSavingsHavePoolsOnlyForAllTenants(t *testing.T) {
	l := start(t, "shop operator tenants=shop")
	request := &tidemarkv1.GetSavingsRequest{WithPools: true}
	require.NotNil(t, must(l.admin.GetSavings(t.Context(), request)).GetPools())
	require.Nil(t, must(l.as("shop").GetSavings(t.Context(), request)).GetPools())
}
