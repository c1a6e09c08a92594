package worker

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

const fleet = 100_000

// shrinkingFleet returns a worker whose services all have an open scale-down.
func shrinkingFleet(b *testing.B) *Worker {
	w := &Worker{State: state.New(func(context.Context, []model.Change) error { return nil })}
	has, needs := size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 3}, size.Size{CPUMillis: 500, MemoryBytes: 1 << 30, Replicas: 3}
	why := recommender.Reason{Code: "NEEDS_LESS_CPU", Message: "98 % of the time in the last 8 days it used at most 0.4 cores; with 20 % headroom 0.48 cores"}
	d := recommender.Decision{Current: has, Need: needs, Recommended: needs, Target: needs, Reasons: []recommender.Reason{why, why}}
	h := model.History{
		History: recommender.History{Now: time.Now()}, Labels: map[string]string{"app": "db", "team": "orders", "tier": "gold"},
		Workload: &tidemarkv1.Workload{Namespace: "prod", Kind: "StatefulSet", Name: "db", Container: "db"},
	}
	for i := range fleet {
		name := fmt.Sprint("prod/db-", i)
		w.State.Add([]model.Service{{Name: name}})
		require.NoError(b, w.State.Put(b.Context(), []state.Answer{{Recommendation: toAPI(name, &h, &recommender.Policy{}, &d)}}))
	}
	return w
}

// BenchmarkHold measures how long a hold takes to withdraw 100,000 changes.
func BenchmarkHold(b *testing.B) {
	policies := policy.Default()
	policies.Hold = true
	for b.Loop() {
		b.StopTimer()
		w := shrinkingFleet(b)
		w.Policies = func() *policy.Set { return policies }
		b.StartTimer()
		w.EnforceHolds()
		require.EqualValues(b, fleet, w.State.Held()["HOLD"])
	}
}

// BenchmarkBrake measures what the brake adds to a sweep in which 95,000 of 100,000 services wait.
func BenchmarkBrake(b *testing.B) {
	services, brake := shrinkingFleet(b).State.Summaries(), NewBrake(0.05, nil)
	brake.count(nil, newBudgets(0.05, services, func(*summary.Summary) bool { return true }))
	for b.Loop() {
		for _, service := range services {
			brake.admit(service.Service)
		}
	}
	require.Equal(b, 95_000, brake.waiting.Len())
}
