package worker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/override"
	"github.com/tidemark-project/tidemark/server/internal/state"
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

func TestLongestHoldOfAnyPlaceCounts(t *testing.T) {
	for want, labels := range map[string]map[string]string{
		"until 2999-01-01 by the workload's annotation": {"tidemark.dev/workload.hold-until": "2999-01-01"},
		"until 2999-01-01 by the namespace's":           {HoldUntilLabel: "2001-01-01", "tidemark.dev/namespace.hold-until": "2999-01-01"},
		`the pod's tidemark.dev/hold-until is "March"`:  {HoldUntilLabel: "2001-01-01", "tidemark.dev/pod.hold-until": "March"},
	} {
		require.Contains(t, fmt.Sprint(labelHold(labels)), want)
	}
}

func TestUnreadSettingsOfATeamHoldScaleDownsButNoPin(t *testing.T) {
	policies, err := policy.Parse("policy.yaml", []byte(`
defaults: {max: {cpu: 2}, teams: {may_set: [min]}}
policies: [{name: gold, labels: {tier: gold}}]`), "")
	require.NoError(t, err)
	w := &Worker{State: state.New(nil), Policies: func() *policy.Set { return policies }}
	h := &model.History{Labels: map[string]string{"tidemark.dev/annotations-missing": "namespaces"}}
	h.Now, h.Current = time.Now(), size.Size{CPUMillis: 4000, MemoryBytes: 1 << 30, Replicas: 1}
	pin := override.NewSet([]*model.Override{{Kind: model.KindPin, Service: "a/b", Size: size.Size{MemoryBytes: 8 << 30}}})
	r, err := w.PreviewWith("a/b", h, pin)
	require.NoError(t, err)
	require.Equal(t, size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 1}, model.SizeFromAPI(r.GetTarget()))

	h.Labels[model.LabelsMissing] = "not-exported"
	r, err = w.PreviewWith("a/b", h, pin)
	require.NoError(t, err)
	require.False(t, model.HasChange(r), "the central policy is unknown too")
}

func TestHoldShowsInTheSentenceBeforeTheNextEvaluation(t *testing.T) {
	policies := policy.Default()
	w := &Worker{State: state.New(func(context.Context, []model.Change) error { return nil }), Policies: func() *policy.Set { return policies }}
	raised := size.Size{MemoryBytes: 2 << 30}
	d := recommender.Decision{Current: size.Size{MemoryBytes: 1 << 30}, Recommended: raised, Target: raised}
	d.Verdicts[size.Memory] = recommender.Verdict{Cause: recommender.Finding{Reason: recommender.Reason{Code: reason.KilledForMemory}}, Urgent: true}
	w.State.Add([]model.Service{{Name: "a/b"}})
	require.NoError(t, w.State.Put(t.Context(), []state.Answer{{Recommendation: toAPI("a/b", &model.History{}, &recommender.Policy{}, &d)}}))

	policies.Hold = true
	w.EnforceHolds()

	r, err := w.State.Get("a/b")
	require.NoError(t, err)
	require.Contains(t, r.GetSummary().GetSentence(), "because it was OOM-killed, but all changes are put on hold")
	require.True(t, r.GetSummary().GetRescueBlocked())
}
