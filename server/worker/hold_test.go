package worker

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/state"
)

func TestHoldWithholdsAPublishedChangeThatOnlyWaited(t *testing.T) {
	block := func(code string) func(*Worker) {
		return func(w *Worker) { w.BlockScaleDowns(recommender.Reason{Code: code}) }
	}
	for name, test := range map[string]struct {
		hold func(*Worker)
		want []string
	}{
		"policy file": {func(w *Worker) { w.Policies().Hold = true }, []string{"cpu", "memory", "replicas"}},
		"label": {func(w *Worker) {
			w.EnforceHoldLabels([]model.Service{{Name: "a/b", Labels: map[string]string{HoldUntilLabel: "2999-01-01"}}})
		}, []string{"cpu", "memory", "replicas"}},
		"lost data":  {block(reason.DataLost), []string{"memory", "replicas"}},
		"lost Lease": {block(reason.LeaseLost), []string{"replicas"}},
	} {
		policies := policy.Default()
		w := &Worker{State: state.New(func(context.Context, []model.Change) error { return nil }), Policies: func() *policy.Set { return policies }}
		current := size.Size{CPUMillis: 1000, MemoryBytes: 8 << 30, Replicas: 1}
		d := recommender.Decision{
			Current: current, Target: current, Recommended: size.Size{CPUMillis: 2000, MemoryBytes: 1 << 30, Replicas: 2}, Withheld: [3]bool{size.Replicas: true},
		}
		w.State.Add([]model.Service{{Name: "a/b"}})
		require.NoError(t, w.State.Put(t.Context(), []state.Answer{{Recommendation: toAPI("a/b", &model.History{}, &recommender.Policy{}, &d)}}))
		test.hold(w)
		w.EnforceHolds()
		r, err := w.State.Get("a/b")
		require.NoError(t, err)
		require.Equal(t, test.want, r.GetWithheld(), name)
	}
}
