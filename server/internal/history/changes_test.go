package history_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/internal/history"
	"github.com/tidemark-project/tidemark/server/internal/scope"
)

func TestChangesAreNewsAndSurviveABusyTenantAndARestart(t *testing.T) {
	s := start(t, server.Config{})
	s.Stop() // the test writes the revisions
	s.exec("TRUNCATE TABLE service_recommendation_history")
	feed := history.New(s.DB, nil, nil)
	list := func(tenant string) (revisions []int64) {
		visible, err := scope.New([]string{tenant}, nil)
		require.NoError(t, err)
		response, err := feed.ListChanges(scope.NewContext(t.Context(), visible), &tidemarkv1.ListChangesRequest{PageSize: 1000})
		require.NoError(t, err)
		for _, change := range slices.Backward(response.GetChanges()) {
			revisions = append(revisions, change.GetRevision())
		}
		return revisions
	}
	small, large := sized(1000, gib), sized(2000, gib)
	s.saveRevisions(revision("shop/old", s.hour.Add(-25*time.Hour), small, large, large),
		revision("shop/future", s.hour.Add(day), small, large, large), revision("shop/\n", s.hour.Add(-20*time.Hour), small, large, large))

	var news []int64
	for _, c := range []struct {
		name                                   string
		minute                                 int
		current, recommended, target, replicas int64
		isNews                                 bool
	}{
		{"steady", 0, 4000, 4000, 4000, 1, false},
		{"held", 1, 4000, 2000, 4000, 1, true},
		{"drifts while an autoscaler acts", 2, 4000, 2050, 4000, 3, false},
		{"withdrawn", 3, 4000, 4000, 4000, 3, false},
		{"back at once", 4, 4000, 2000, 4000, 3, false},
		{"much lower", 5, 4000, 1000, 4000, 3, true},
		{"released", 6, 4000, 1000, 1000, 3, true},
		{"applied", 7, 1000, 1000, 1000, 3, false},
		{"reverted", 8, 4000, 1000, 1000, 3, true},
		{"withdrawn again", 9, 4000, 4000, 4000, 3, false},
		{"back after hours", 200, 4000, 1000, 1000, 3, true},
	} {
		with := func(cpu int64) size.Size { return size.Size{CPUMillis: cpu, MemoryBytes: gib, Replicas: c.replicas} }
		r := revision(orders, s.hour.Add(-10*time.Hour+time.Duration(c.minute)*time.Minute), with(c.current), with(c.recommended), with(c.target))
		s.saveRevisions(r)
		if c.isNews {
			news = append(news, r.GetRevision())
		}
		require.Equal(t, news, list("shop"), c.name)
	}

	var flood []*tidemarkv1.Recommendation
	for i := range 3000 {
		flood = append(flood, revision(fmt.Sprint("shopping/", i), s.hour.Add(time.Duration(i)*time.Microsecond), small, large, large))
	}
	s.saveRevisions(flood...)
	for range 2 {
		require.Equal(t, news, list("shop"))
		require.Len(t, list("shopping"), 200)
		require.Equal(t, flood[2999].GetRevision(), list("shopping")[199])
		feed = history.New(s.DB, nil, nil)
	}
}

func TestAppliedChangeHasTheTimeOfItsResize(t *testing.T) {
	s := start(t, server.Config{})
	s.Stop() // the test writes the revisions
	small, large, now := sized(1000, gib), sized(2000, gib), time.Now().Truncate(time.Second)
	for i, ago := range []time.Duration{10 * time.Minute, 2 * time.Hour, 2 * day} { // The older a resize, the later it is noticed.
		service := fmt.Sprint("shop/", i)
		noticed := revision(service, now.Add(time.Duration(i-5)*time.Second), large, large, large)
		noticed.LastChange = &tidemarkv1.LastChange{ChangeTime: timestamppb.New(now.Add(-ago))}
		s.saveRevisions(revision(service, now.Add(time.Duration(i-10)*time.Second), small, large, large), noticed)
	}
	response, err := history.New(s.DB, nil, nil).ListChanges(t.Context(), nil)
	require.NoError(t, err)
	var ages []time.Duration
	for _, change := range response.GetApplied() {
		ages = append(ages, now.Sub(change.GetChangeTime().AsTime()))
	}
	require.Equal(t, []time.Duration{10 * time.Minute, 2 * time.Hour}, ages)
}
