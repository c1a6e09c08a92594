package access

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const holdUntil = "tidemark.dev/hold-until"

func TestReportKeepsWhatWasStoredSinceItsRecommendation(t *testing.T) {
	l := start(t)
	l.add("shop/db")
	revision := l.evaluate("shop/db").GetRevision()
	report := func(size *tidemarkv1.Size) error {
		_, err := l.admin.ReportScaling(t.Context(), &tidemarkv1.ReportScalingRequest{
			Service: "shop/db", Revision: revision, Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, Size: size,
		})
		return err
	}
	requireError(t, report(&tidemarkv1.Size{Replicas: -1}), codes.InvalidArgument, "size.replicas")
	requireError(t, report(&tidemarkv1.Size{MemoryBytes: 512}), codes.InvalidArgument, "in bytes")

	held := allocation("shop/db")
	held.Size.Replicas, held.Labels = 5, map[string]string{holdUntil: "2099-01-01"}
	require.NoError(t, l.DB.SaveSizes(t.Context(), []model.Service{model.ServiceFromAPI(held)}))
	require.NoError(t, report(&tidemarkv1.Size{CpuMillis: 2000}))
	after := l.evaluate("shop/db")
	require.Equal(t, held.GetLabels(), after.GetLabels())
	require.Equal(t, (&tidemarkv1.Size{CpuMillis: 2000, MemoryBytes: 1 << 30, Replicas: 5}).String(), after.GetCurrent().String())

	for i := range int32(8) {
		var reporting errgroup.Group
		reporting.Go(func() error { return report(&tidemarkv1.Size{CpuMillis: 3000 + i}) })
		held.Labels[holdUntil] = fmt.Sprintf("209%d-01-01", i)
		l.write(l.admin, held)
		require.NoError(t, reporting.Wait())
		require.Equal(t, held.GetLabels(), l.sizes(l.admin)[0].GetLabels(), "a concurrent report")
	}
}

func TestBadItemOfABatchFailsAlone(t *testing.T) {
	l := start(t, "ann source tenants=shop")
	l.add("shop/db")
	requests := []*tidemarkv1.EnqueueRequest{
		{Service: strings.Repeat("x", 300_000)}, {}, {Service: "shop/db", Trigger: 99}, {Service: "bank/db"}, {Service: "shop/db"},
	}
	want := []codes.Code{codes.InvalidArgument, codes.InvalidArgument, codes.InvalidArgument, codes.PermissionDenied, codes.OK}
	for len(requests) < 10_000 {
		requests = append(requests, &tidemarkv1.EnqueueRequest{Service: fmt.Sprint("shop/", strings.Repeat("é", 240), len(requests))})
		want = append(want, codes.NotFound)
	}
	response, err := l.as("ann").BatchEnqueue(t.Context(), &tidemarkv1.BatchEnqueueRequest{Requests: requests})
	require.NoError(t, err)
	for i, code := range want {
		require.EqualValues(t, code, response.GetResults()[i].GetError().GetCode(), i)
	}
	require.Contains(t, response.GetResults()[0].GetError().GetMessage(), "253")
}

// The clients of this test accept 4 MiB, which is gRPC's default.
func TestResponsesFitWhateverIsStored(t *testing.T) {
	l := start(t)
	long := strings.Repeat("𝄞", 1024)
	var allocations []*tidemarkv1.Allocation
	var runs []*tidemarkv1.Run
	var schedules []string
	for i := range 1000 {
		a := allocation(fmt.Sprintf("shop/%0248d", i))
		a.Labels = map[string]string{"note": long}
		run := newRun(fmt.Sprint(long[:1000], i), "ours", time.Now())
		run.Message = long
		allocations, runs, schedules = append(allocations, a), append(runs, run), append(schedules, run.GetSchedule())
	}
	for _, a := range allocations[:50] {
		a.Labels["more"] = strings.Repeat(long, 14)
	}
	require.Empty(t, l.write(l.admin, allocations...))
	require.Equal(t, names(allocations), names(l.sizes(l.admin)))
	var listed []string
	for r, err := range l.admin.Recommendations(t.Context(), nil) {
		require.NoError(t, err)
		listed = append(listed, r.GetService())
	}
	require.Equal(t, names(allocations), listed)
	savings, err := l.admin.GetSavings(t.Context(), &tidemarkv1.GetSavingsRequest{})
	require.NoError(t, err, "the names exceed ClickHouse's max_query_size")
	require.Len(t, savings.GetServices(), 1000)

	require.NoError(t, l.DB.SaveRuns(t.Context(), runs))
	found, err := l.admin.ListRuns(t.Context(), &tidemarkv1.ListRunsRequest{Schedules: schedules})
	require.NoError(t, err)
	require.Greater(t, len(found.GetRuns()), 500)

	texts := slices.Repeat([]string{long}, 20)
	for i := range 15 {
		_, err := l.admin.ReportComponent(t.Context(), &tidemarkv1.ReportComponentRequest{
			Component: &tidemarkv1.Component{Name: fmt.Sprint("agent ", i), Problems: texts, Warnings: texts},
		})
		require.NoError(t, err)
	}
	status, err := l.admin.GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
	require.NoError(t, err)
	require.Len(t, status.GetComponents(), 15)
	require.Regexp(t, `^and \d+ more$`, status.GetProblems()[len(status.GetProblems())-1])
}

func TestRefusalsNameTheirLimit(t *testing.T) {
	l := start(t, "ann source tenants=shop")
	ann := l.as("ann")
	_, err := ann.ListRuns(t.Context(), &tidemarkv1.ListRunsRequest{Schedules: slices.Repeat([]string{"nightly"}, 50_000)})
	requireError(t, err, codes.InvalidArgument, "1000")
	_, err = ann.ListRuns(t.Context(), &tidemarkv1.ListRunsRequest{Schedules: []string{strings.Repeat("x", 300_000)}})
	requireError(t, err, codes.InvalidArgument, "253")
	_, err = ann.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: slices.Repeat([]*tidemarkv1.Allocation{{}}, 600_000)})
	require.ErrorContains(t, err, "no call takes more than 10000")
	_, err = ann.ReportComponent(t.Context(), &tidemarkv1.ReportComponentRequest{Component: &tidemarkv1.Component{Name: strings.Repeat("x", 250)}})
	requireError(t, err, codes.InvalidArgument, "200")

	watch := func(ctx context.Context, client *tidemark.Client) error {
		stream, err := client.WatchRecommendations(ctx, &tidemarkv1.WatchRecommendationsRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}
	ctx, closeAll := context.WithCancel(t.Context())
	for range 1000 {
		require.NoError(t, watch(ctx, ann))
	}
	requireError(t, watch(ctx, ann), codes.ResourceExhausted, "1000 for tokens with the same tenants")
	require.NoError(t, watch(ctx, l.admin))
	closeAll()
	require.Eventually(t, func() bool { return watch(t.Context(), ann) == nil }, timeout, tick)
}

func TestFiltersMatchNamesAndLabelsOfAnyShape(t *testing.T) {
	l := start(t)
	for service, labels := range map[string]map[string]string{
		"db":         nil,
		"eu/db":      {"app.kubernetes.io/name": "db"},
		"eu/prod/db": {"app_kubernetes_io_name": "db"},
		"us/web":     {"note": strings.Repeat("x", 100_000), holdUntil: "2099-01-01"},
	} {
		a := allocation(service)
		a.Labels = labels
		require.Empty(t, l.write(l.admin, a))
	}
	for _, test := range []struct{ pattern, selector, want string }{
		{"*/*", "", "db eu/db eu/prod/db us/web"},
		{"eu/*", "", "eu/db eu/prod/db"},
		{"eu/prod/*", "", "eu/prod/db"},
		{"db", "", "db eu/db"},
		{"prod/db", "", ""},
		{"*", "app.kubernetes.io/name=db", "eu/db eu/prod/db"},
		{"*", "app.kubernetes.io/name!=db", "db us/web"},
		{"*", holdUntil + "," + model.LabelsMissing, "us/web"},
	} {
		response, err := l.admin.ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{
			Filter: &tidemarkv1.Filter{Services: []string{test.pattern}, LabelSelector: test.selector},
		})
		require.NoError(t, err)
		require.Equal(t, test.want, strings.Join(names(response.GetRecommendations()), " "), test)
	}
}

type panickingTables struct{ *clickhouse.DB }

func (panickingTables) Runs(context.Context, []string, int) ([]*tidemarkv1.Run, error) {
	panic("a bug")
}

func TestPanicIsLoggedWithItsStack(t *testing.T) {
	l := start(t)
	l.Stop()
	var log bytes.Buffer
	s, err := server.New(server.Config{Listen: "127.0.0.1:0"}, panickingTables{l.DB}, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var serving errgroup.Group
	serving.Go(func() error { return s.Run(ctx) })
	client := tidemark.FromConn(must(s.DialLocal()))
	defer client.Close()
	require.Eventually(t, func() bool {
		_, err := client.ListRuns(ctx, &tidemarkv1.ListRunsRequest{})
		return tidemark.Reason(err) == tidemarkv1.ErrorReason_ERROR_REASON_INTERNAL && !strings.Contains(err.Error(), "a bug")
	}, timeout, tick)
	stop()
	require.NoError(t, serving.Wait())
	require.Regexp(t, `a bug.*panickingTables.*requests_test.go`, log.String())
}
