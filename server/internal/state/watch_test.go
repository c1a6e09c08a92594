package state_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/memtables"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// table is what a state saves.
type table struct {
	fails bool // now and then
	*memtables.Tables
}

func (t *table) save(ctx context.Context, changes []model.Change) error {
	time.Sleep(time.Duration(rand.IntN(20)) * time.Millisecond) // ClickHouse takes its time, not always the same
	if t.fails && rand.IntN(10) == 0 {
		return clickhouse.ErrUnavailable
	}
	return t.SaveRecommendations(ctx, changes)
}

// start returns a state with what the table has.
func (t *table) start(tb testing.TB) *state.State {
	tb.Helper()
	s := state.New(t.save)
	require.Empty(tb, s.Load(slices.Collect(maps.Values(t.records(tb)))))
	return s
}

func (t *table) records(tb testing.TB) map[string]model.Record {
	records := map[string]model.Record{}
	require.NoError(tb, t.Recommendations(tb.Context(), func(r model.Record) {
		r.Encoded = slices.Clone(r.Encoded)
		records[r.Service] = r
	}))
	return records
}

func answer(service string, cpu int32, labels map[string]string) state.Answer {
	return state.Answer{Recommendation: &tidemarkv1.Recommendation{
		Service: service, Labels: labels, State: tidemarkv1.RecommendationState_RECOMMENDATION_STATE_OK,
		Current: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1},
		Target:  &tidemarkv1.Size{CpuMillis: cpu, MemoryBytes: 1 << 30, Replicas: 1},
	}}
}

// reader keeps what a client would, over streams that break.
type reader struct {
	filter   *tidemarkv1.Filter
	token    string
	known    map[string]*tidemarkv1.Recommendation
	stale    map[string]bool // not sent since the snapshot began
	wentBack string
}

var errCut = errors.New("the connection was cut")

// read follows a state until the context ends or, by chance, the connection is cut.
func (r *reader) read(ctx context.Context, s *state.State, cuts bool) error {
	filter, err := state.NewFilter(r.filter)
	if err != nil {
		return err
	}
	return s.Watch(ctx, filter, r.token, func(response *tidemarkv1.WatchRecommendationsResponse) error {
		if cuts && rand.IntN(20) == 0 {
			return errCut
		}
		if rand.IntN(10) == 0 {
			time.Sleep(time.Duration(rand.IntN(100)) * time.Millisecond)
		}
		switch event := proto.CloneOf(response).GetEvent().(type) {
		case *tidemarkv1.WatchRecommendationsResponse_SnapshotBegin:
			r.stale = map[string]bool{}
			for service := range r.known {
				r.stale[service] = true
			}
		case *tidemarkv1.WatchRecommendationsResponse_Recommendation:
			new := event.Recommendation
			if old := r.known[new.GetService()]; old.GetRevision() > new.GetRevision() {
				r.wentBack = new.GetService()
			}
			r.known[new.GetService()] = new
			delete(r.stale, new.GetService())
		case *tidemarkv1.WatchRecommendationsResponse_Removed:
			delete(r.known, event.Removed)
		case *tidemarkv1.WatchRecommendationsResponse_Synced:
			for service := range r.stale {
				delete(r.known, service)
			}
			r.stale, r.token = nil, event.Synced.GetResumeToken()
		}
		return nil
	})
}

// However services change, and however streams are cut, slow or taken up by another server: in the end every reader knows
// what List says, and none has seen a revision go back.
func TestWatchersEndAtTheTruth(t *testing.T) {
	testenv.Slow(t)
	filters := []*tidemarkv1.Filter{
		nil,
		{Services: []string{"a/*"}},
		{LabelSelector: "tier=gold"},
		{MinChangePercent: 50},
	}
	for range 30 {
		synctest.Test(t, func(t *testing.T) {
			saved := &table{fails: true, Tables: memtables.New()}
			current := saved.start(t)
			var mu sync.Mutex // guards current
			get := func() *state.State {
				mu.Lock()
				defer mu.Unlock()
				return current
			}

			changing, stopChanges := context.WithCancel(t.Context())
			var writers, readers sync.WaitGroup
			for range 3 {
				writers.Go(func() {
					for changing.Err() == nil {
						change(t, changing, get())
					}
				})
			}
			all := make([]*reader, 12)
			reading, stopReading := context.WithCancel(t.Context())
			for i := range all {
				r := &reader{filter: filters[i%len(filters)], known: map[string]*tidemarkv1.Recommendation{}}
				all[i] = r
				readers.Go(func() {
					for reading.Err() == nil {
						_ = r.read(reading, get(), changing.Err() == nil)
					}
				})
			}
			time.Sleep(5 * time.Second)
			if rand.IntN(2) == 0 { // another server takes over, with what was saved
				stopChanges()
				writers.Wait()
				mu.Lock()
				current = saved.start(t)
				mu.Unlock()
				stopReading()
				readers.Wait()
				reading, stopReading = context.WithCancel(t.Context())
				for _, r := range all {
					readers.Go(func() { _ = r.read(reading, get(), false) })
				}
			}
			stopChanges()
			writers.Wait()
			time.Sleep(time.Minute)
			stopReading()
			readers.Wait()

			for _, r := range all {
				filter, err := state.NewFilter(r.filter)
				require.NoError(t, err)
				page, more := get().List(filter, "", 1000)
				require.False(t, more)
				truth := map[string]int64{}
				for _, want := range page {
					if want.GetRevision() > 0 {
						truth[want.GetService()] = want.GetRevision()
					}
				}
				known := map[string]int64{}
				for service, have := range r.known {
					known[service] = have.GetRevision()
				}
				require.Equal(t, truth, known, "filter %v", r.filter)
				require.Empty(t, r.wentBack, "a revision went back")
			}
		})
	}
}

// change does something to some of 40 services.
func change(t *testing.T, ctx context.Context, s *state.State) {
	t.Helper()
	service := fmt.Sprintf("%s/%d", []string{"a", "b"}[rand.IntN(2)], rand.IntN(20))
	if rand.IntN(10) == 0 {
		_ = s.Delete(ctx, service)
		return
	}
	s.Add([]model.Service{{Name: service, Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}}})
	labels := map[string]string{"tier": []string{"gold", "silver"}[rand.IntN(2)]}
	answers := []state.Answer{answer(service, 1000*int32(1+rand.IntN(3)), labels)}
	for errors.Is(s.Put(ctx, answers), clickhouse.ErrUnavailable) { // as the worker does
		time.Sleep(100 * time.Millisecond)
	}
}

func TestDeletionsAreForgottenWhereServicesOnlyComeAndGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newState(t)
		first := func(token string) (response *tidemarkv1.WatchRecommendationsResponse) {
			_ = s.Watch(t.Context(), &state.Filter{}, token, func(r *tidemarkv1.WatchRecommendationsResponse) error { response = r; return errCut })
			return response
		}
		var token string
		for hour := range 27 {
			service := fmt.Sprint("a/", hour)
			s.Add([]model.Service{{Name: service}})
			require.NoError(t, s.Put(t.Context(), []state.Answer{answer(service, 1000, nil)}))
			switch hour {
			case 0:
				filter := &state.Filter{}
				filter.OnlyChanges()
				_ = s.Watch(t.Context(), filter, "", func(r *tidemarkv1.WatchRecommendationsResponse) error {
					token = r.GetSynced().GetResumeToken()
					return errCut
				})
			case 23:
				require.Equal(t, "a/0", first(token).GetRemoved())
			}
			require.NoError(t, s.Delete(t.Context(), service))
			time.Sleep(time.Hour)
		}
		require.NotNil(t, first(token).GetSnapshotBegin())
	})
}

func TestObserverThatResumesGetsTheReportsThatItHasMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, saved := newState(t, "prod/a", "prod/b")
		require.NoError(t, s.Put(t.Context(), []state.Answer{answer("prod/a", 500, nil), answer("prod/b", 500, nil)}))
		filter, token := new(state.Filter), ""
		filter.OnlyObserve()
		catchUp := func(s *state.State) (sent []string) {
			require.ErrorIs(t, s.Watch(t.Context(), filter, token, func(event *tidemarkv1.WatchRecommendationsResponse) error {
				require.Zero(t, s.Watchers())
				if r := event.GetRecommendation(); r != nil {
					sent = append(sent, r.GetService()+" "+r.GetScalingReport().GetMessage())
				}
				if event.GetSynced() == nil {
					return nil
				}
				token = event.GetSynced().GetResumeToken()
				return errCut
			}), errCut)
			return sent
		}
		require.Len(t, catchUp(s), 2)

		require.NoError(t, s.Report(t.Context(), "prod/a", &tidemarkv1.ScalingReport{Message: "no room"}))
		require.Equal(t, []string{"prod/a no room"}, catchUp(s))
		require.Equal(t, []string{"prod/a no room"}, catchUp(saved.start(t)), "after a restart")
	})
}
