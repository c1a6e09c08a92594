package clickhouse_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func memoryLimit(gib int64) size.Limits { return size.Limits{Known: true, MemoryBytes: gib << 30} }

// read returns the newest size of a/b and its history, which have to agree.
func (t *tables) read(tb testing.TB) (model.Service, *model.History) {
	tb.Helper()
	sizes, err := t.NewestSizes(tb.Context(), []string{"a/b"})
	require.NoError(tb, err)
	histories, err := t.Histories(tb.Context(), []string{"a/b"}, time.Now())
	require.NoError(tb, err)
	s, h := sizes["a/b"], histories["a/b"]
	require.Equal(tb, []any{s.Size, s.Limits, s.Workload, s.Conflict}, []any{h.Current, h.Limits, h.Workload, h.Conflict})
	return s, h
}

func TestLimitsFollowTheirSizes(t *testing.T) {
	db := newTables(t)
	workload := &tidemarkv1.Workload{Cluster: "eu", Namespace: "a", Kind: "StatefulSet", Name: "b", Container: "db", Uid: "1"}
	first := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{
		{Name: "a/b", Size: gib(100, 1, 1), Time: first},
		{Name: "a/b", Size: gib(100, 1, 1), Limits: memoryLimit(2)},
		{Name: "a/b", Size: gib(100, 1, 1), Limits: memoryLimit(0)},
		{Name: "a/b", Size: gib(100, 1, 1), Limits: memoryLimit(3), Workload: workload, Origin: recommender.OriginOwner, Source: "source x", Conflict: "two"},
	}))
	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_allocations VALUES ('a/b', 100, 2147483648, 1, {}, now64(3))"))
	// The writer of these details has not stored their allocation yet.
	require.NoError(t, db.sql.Exec(t.Context(), "INSERT INTO service_allocation_details (service, updated_at) VALUES ('a/b', now64(3) + 1)"))

	s, h := db.read(t)
	require.True(t, proto.Equal(workload, s.Workload))
	require.Equal(t, []string{"source x", "two"}, []string{s.Source, s.Conflict})
	require.Equal(t, first, h.Changes[0].Time, "limits that become known are no change")
	for i := range h.Changes {
		h.Changes[i].Time, h.Changes[i].TargetsKnown = time.Time{}, false
	}
	require.Equal(t, []recommender.Change{
		{Size: gib(100, 1, 1), Limits: memoryLimit(2)},
		{Size: gib(100, 1, 1), Limits: memoryLimit(0)},
		{Size: gib(100, 1, 1), Limits: memoryLimit(3), Origin: recommender.OriginOwner},
		{Size: gib(100, 2, 1), Limits: memoryLimit(6)},
	}, h.Changes)
}

func TestNoReaderSeesARequestWithOtherLimits(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	db := newTables(t)
	save := func(n int64) error {
		return db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(100, n, 1), Limits: memoryLimit(n + 1)}})
	}
	require.NoError(t, save(1))
	writer, writing := errgroup.WithContext(t.Context())
	writer.Go(func() (err error) {
		for n := int64(2); n <= 30 && err == nil; n++ {
			err = save(n)
		}
		return err
	})
	for seen := int64(0); seen < 30 && writing.Err() == nil; {
		services, err := db.Services(t.Context(), time.Time{})
		require.NoError(t, err)
		require.Equal(t, services[0].Size.MemoryBytes+1<<30, services[0].Limits.MemoryBytes)
		histories, err := db.Histories(t.Context(), []string{"a/b"}, time.Now())
		require.NoError(t, err)
		seen = histories["a/b"].Current.MemoryBytes >> 30
		require.Equal(t, memoryLimit(seen+1), histories["a/b"].Limits)
	}
	require.NoError(t, writer.Wait())
}

func TestOddDetailsFitIntoAnswers(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{
		Name: "a/b", Size: gib(100, 1, 1), Limits: size.Limits{Known: true, MemoryBytes: -1},
		Workload: &tidemarkv1.Workload{Name: "caf\xE9"}, Conflict: strings.Repeat("ü", 1e6),
	}}))
	s, _ := db.read(t)
	require.Zero(t, s.Limits, "an impossible limit is unknown, not none")
	encoded, err := proto.Marshal(model.ServiceToAPI(s))
	require.NoError(t, err)
	require.Less(t, len(encoded), 4000)
}

func TestManyLongNamesCanBeReadAndPaged(t *testing.T) {
	db := newTables(t)
	services := []model.Service{{Name: "a/0001\n"}, {Name: "a/0001\xE9"}}
	var names []string
	for i := range 1200 {
		names = append(names, fmt.Sprintf("a/%04d?{x:y}$1'%s", i, strings.Repeat("x", 230)))
		services = append(services, model.Service{Name: names[i], Size: gib(100, 1, 1), Limits: memoryLimit(2), Labels: map[string]string{"name": names[i]}})
	}
	require.NoError(t, db.SaveSizes(t.Context(), services))

	after := ""
	for from := 0; from < len(names); from += 500 {
		page, err := db.ListSizes(t.Context(), after, time.Unix(1, 0), 500)
		require.NoError(t, err)
		require.Len(t, page, min(500, len(names)-from))
		for i, s := range page {
			require.Equal(t, []any{names[from+i], s.Name, memoryLimit(2)}, []any{s.Name, s.Labels["name"], s.Limits})
			after = s.Name
		}
	}
	names[7] = "a/unknown"
	sizes, err := db.NewestSizes(t.Context(), names)
	require.NoError(t, err)
	require.Len(t, sizes, len(names)-1)
	_, err = db.PastRecommendations(t.Context(), names, time.Now())
	require.NoError(t, err)
}

func TestLimitsOfRecommendationsCanBeQueried(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.SaveRecommendations(t.Context(), []model.Change{
		{Recommendation: &tidemarkv1.Recommendation{Service: "a/unknown", Revision: 1}},
		{Recommendation: &tidemarkv1.Recommendation{Service: "a/b", Revision: 2, CurrentLimits: &tidemarkv1.Limits{MemoryBytes: 5}}},
	}))
	var rows string
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT toString(groupArray(tuple(* EXCEPT written_at))) FROM service_recommendation_limits").Scan(&rows))
	require.Equal(t, "[('a/b',2,0,5,NULL,NULL)]", rows)
}

func TestComponentsShowTheirNewestReport(t *testing.T) {
	db := newTables(t)
	for _, report := range []*tidemarkv1.Component{
		{Name: "source b", Problems: []string{"solved"}},
		{Name: "source b", Warnings: []string{"slow"}, Stopped: true},
		{Name: "agent a", Problems: []string{"forbidden"}},
		{Name: "agent gone", ReportTime: timestamppb.New(time.Now().Add(-2 * time.Hour))},
	} {
		require.NoError(t, db.SaveComponent(t.Context(), report))
	}
	components, err := db.Components(t.Context())
	require.NoError(t, err)
	for _, c := range components {
		require.WithinDuration(t, time.Now(), c.GetReportTime().AsTime(), time.Minute)
		c.ReportTime = nil
	}
	require.Equal(t, []*tidemarkv1.Component{
		{Name: "agent a", Problems: []string{"forbidden"}}, {Name: "source b", Warnings: []string{"slow"}, Stopped: true},
	}, components)
}
