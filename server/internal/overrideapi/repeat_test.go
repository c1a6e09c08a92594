package overrideapi_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
)

// ids returns those of the overrides that have not ended.
func (s overruled) ids(services string) (ids []string) {
	listed, err := s.Client.ListOverrides(s.t.Context(), &tidemarkv1.ListOverridesRequest{Services: services})
	require.NoError(s.t, err)
	for _, o := range listed.GetOverrides() {
		ids = append(ids, o.GetId())
	}
	return ids
}

func (s overruled) hold(terms *tidemarkv1.OverrideTerms) *tidemarkv1.OverrideResult {
	response, err := s.Client.Hold(s.t.Context(), &tidemarkv1.HoldRequest{Terms: terms})
	require.NoError(s.t, err)
	return response.GetResult()
}

func (s overruled) pin(terms *tidemarkv1.OverrideTerms, gib int64) *tidemarkv1.OverrideResult {
	response, err := s.Client.Pin(s.t.Context(), &tidemarkv1.PinRequest{Terms: terms, Size: &tidemarkv1.Size{MemoryBytes: gib << 30}})
	require.NoError(s.t, err)
	return response.GetResult()
}

func lasting(services string, length time.Duration) *tidemarkv1.OverrideTerms {
	return &tidemarkv1.OverrideTerms{Services: services, End: &tidemarkv1.OverrideTerms_Duration{Duration: durationpb.New(length)}}
}

func TestRepeatedRequestChangesNothingMore(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("a/db", "b/db", "b/web", "c/db", "d/db", "e/db")
	s.follow("e/db")
	undo := func() *tidemarkv1.OverrideResult {
		response, err := s.Client.Undo(t.Context(), &tidemarkv1.UndoRequest{Terms: &tidemarkv1.OverrideTerms{Services: "e/db"}})
		require.NoError(t, err)
		s.await("e/db", reason.Pinned, true)
		s.follow("e/db")
		return response.GetResult()
	}
	for services, request := range map[string]func() *tidemarkv1.OverrideResult{
		"a/db": func() *tidemarkv1.OverrideResult { return s.hold(&tidemarkv1.OverrideTerms{Services: "a/db"}) },
		"b/*":  func() *tidemarkv1.OverrideResult { return s.hold(lasting("b/*", time.Hour)) },
		"c/db": func() *tidemarkv1.OverrideResult {
			defer s.await("c/db", reason.Pinned, true)
			return s.pin(lasting("c/db", time.Hour), 16)
		},
		"d/db": func() *tidemarkv1.OverrideResult {
			return s.pin(&tidemarkv1.OverrideTerms{Services: "d/db", StartTime: timestamppb.New(time.Now().Add(time.Hour))}, 16)
		},
		"e/db": undo,
	} {
		first, second := request(), request()
		require.Equal(t, first.GetOverrides()[0].String(), second.GetOverrides()[0].String(), services)
		require.Contains(t, second.GetWarnings()[0], "decided already", services)
		require.Len(t, s.ids(services), 1, services)
	}
}

func TestRequestThatAsksForMoreIsNoRepeat(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("a/db", "b/db", "c/db", "d/db")

	s.hold(lasting("a/db", time.Hour))
	longer := s.hold(lasting("a/db", 2*time.Hour))
	require.Equal(t, []string{longer.GetOverrides()[0].GetId()}, s.ids("a/db"), "it takes the place of the first")
	s.hold(lasting("a/db", time.Hour))
	require.Contains(t, s.ids("a/db"), longer.GetOverrides()[0].GetId(), "a shorter one ends nothing")

	for _, terms := range []*tidemarkv1.OverrideTerms{{Author: "ann"}, {Author: "bob"}, {Author: "ann", Reason: "migration"}} {
		terms.Services = "b/db"
		s.hold(terms)
	}
	require.Len(t, s.ids("b/db"), 3)

	s.hold(&tidemarkv1.OverrideTerms{Services: "c/db"}) // so that no target tells the pins apart
	for _, gib := range []int64{16, 24, 16} {
		time.Sleep(2 * time.Millisecond) // Pins are dated in milliseconds.
		s.pin(&tidemarkv1.OverrideTerms{Services: "c/db"}, gib)
	}
	_, err := s.Client.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: "c/db"})
	require.NoError(t, err)
	s.await("c/db", reason.Hold, false)
	require.EqualValues(t, 16<<30, s.get("c/db").GetTarget().GetMemoryBytes())
	require.Len(t, s.ids("c/db"), 2)

	s.pin(&tidemarkv1.OverrideTerms{Services: "d/db"}, 8)
	s.resize("d/db", size.Size{CPUMillis: 4000, MemoryBytes: 32 << 30, Replicas: 1}, size.Limits{})
	require.EqualValues(t, 32<<30, s.get("d/db").GetTarget().GetMemoryBytes())
	time.Sleep(2 * time.Millisecond)
	s.pin(&tidemarkv1.OverrideTerms{Services: "d/db"}, 8)
	require.Eventually(t, func() bool { return s.get("d/db").GetTarget().GetMemoryBytes() == 8<<30 }, time.Minute, 20*time.Millisecond)
	require.Len(t, s.ids("d/db"), 1)
}

func TestTenantKeepsItsSizesUntilOneRelease(t *testing.T) {
	s := overruled{stacktest.Start(t, server.Config{}), t}
	s.add("shop/db", "shop/db:log", "shop/web", "lab/lab", "lab/db")
	_, err := s.Client.Hold(t.Context(), &tidemarkv1.HoldRequest{Terms: &tidemarkv1.OverrideTerms{Services: "lab"}})
	require.ErrorContains(t, err, "write lab/* or lab/lab")
	other := s.pin(lasting("shop", time.Hour), 16)
	_, err = s.Client.Pin(t.Context(), &tidemarkv1.PinRequest{Terms: &tidemarkv1.OverrideTerms{Services: "shop"}, AtLeast: true})
	require.NoError(t, err)

	listed, err := s.Client.ListOverrides(t.Context(), &tidemarkv1.ListOverridesRequest{Services: "shop", OnePerCall: true})
	require.NoError(t, err)
	require.EqualValues(t, 2, listed.GetTotal())
	newest := listed.GetOverrides()[0]
	require.EqualValues(t, 3, newest.GetCallSize(), "a pin of the present size includes sidecars")
	_, err = s.Client.Release(t.Context(), &tidemarkv1.ReleaseRequest{Services: "shop", Id: newest.GetId(), WholeCall: true})
	require.NoError(t, err)
	require.ElementsMatch(t, []string{other.GetOverrides()[0].GetId(), other.GetOverrides()[1].GetId()}, s.ids("*"))
}
