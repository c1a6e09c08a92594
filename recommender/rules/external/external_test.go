package external_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestAdvice(t *testing.T) {
	now := time.Date(2026, 5, 3, 12, 0, 0, 0, time.UTC)
	current := size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 3}
	advice := func(age time.Duration, s size.Size) *recommender.Advice {
		return &recommender.Advice{Time: now.Add(-age), Size: s, Message: "sale tomorrow"}
	}
	for name, test := range map[string]struct {
		advice *recommender.Advice
		want   size.Size
		state  recommender.State
		reason string
	}{
		"all of it":       {advice(time.Minute, size.Size{CPUMillis: 6000, MemoryBytes: 16 << 30, Replicas: 5}), size.Size{CPUMillis: 6000, MemoryBytes: 16 << 30, Replicas: 5}, recommender.StateOK, "sale tomorrow"},
		"only replicas":   {advice(time.Minute, size.Size{Replicas: 5}), size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 5}, recommender.StateOK, "sale tomorrow"},
		"nothing":         {advice(time.Minute, size.Size{}), current, recommender.StateNoData, "no size"},
		"too old":         {advice(2*time.Hour, size.Size{CPUMillis: 6000}), current, recommender.StateNoData, "3 May 10:00 UTC, which is longer ago than max_age"},
		"nobody advised":  {nil, current, recommender.StateNoData, "no outside recommender"},
		"without any use": {advice(time.Minute, size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}), current, recommender.StateHeld, "no scale-down"},
	} {
		t.Run(name, func(t *testing.T) {
			p := *policy.Default().ForMain("", "", nil)
			p.Rule = external.Rule{MaxAge: external.DefaultMaxAge}
			d := recommender.Decide(&p, &recommender.History{Now: now, Current: current, Advice: test.advice})
			require.Equal(t, test.want, d.Target)
			require.Equal(t, test.state, d.State, "%+v", d)
			require.Contains(t, d.Reasons[0].Message, test.reason)
		})
	}
}
