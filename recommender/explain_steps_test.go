package recommender_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestStepsLeadToTheRecommendation(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h, p := drawHistory(t), drawPolicy(t)
		if rapid.Bool().Draw(t, "has limits") {
			drawLimits(t, h)
		}
		h.Pods.Stateful = rapid.Bool().Draw(t, "stateful")
		for _, profile := range []string{"balanced", "lean", "live", "burstable", "stable", "threshold", "external"} {
			p.Rule = policy.Profile(profile)
			d := recommender.Decide(p, h)
			for _, r := range size.Resources {
				requireChain(t, &d, r)
			}
		}
	})
}

// requireChain checks that every line that changes the amount ends with the new one, and that the last is the recommendation.
func requireChain(t *rapid.T, d *recommender.Decision, r size.Resource) {
	var lines []recommender.Line
	for _, step := range d.Steps {
		if step.Name == r.String() {
			lines = append(lines, step.Lines...)
		}
	}
	recommended := d.Recommended.Get(r)
	if len(lines) == 0 {
		require.Equal(t, d.Current.Get(r), recommended, "%s changes without a step: %+v", r, d.Steps)
		return
	}
	for i, line := range lines[1:] {
		if amount := recommender.Amount(r, line.Amount); amount != recommender.Amount(r, lines[i].Amount) {
			require.True(t, strings.HasSuffix(line.Text, " "+amount), "%+v", lines)
		}
	}
	last := lines[len(lines)-1]
	require.Equal(t, recommended, last.Amount, "%+v", lines)
	require.True(t, recommended == 0 || strings.HasSuffix(last.Text, " "+recommender.Amount(r, recommended)), "%+v", lines)
	if n := len(lines); n > 1 && strings.HasPrefix(last.Text, "so the recommendation is") { // It only repeats the amount.
		require.Equal(t, recommender.Amount(r, lines[n-2].Amount), recommender.Amount(r, recommended), "%+v", lines)
	}
}

func TestNewServiceHasAProvisionalSizeButNoTarget(t *testing.T) {
	now := time.Date(2026, 5, 3, 12, 0, 0, 0, time.UTC)
	current := size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 1}
	h := &recommender.History{Now: now, Current: current, Changes: []recommender.Change{{Time: now.Add(-12 * time.Hour), Size: current}}}
	for at := now.Add(-12 * time.Hour); at.Before(now); at = at.Add(recommender.SlotLength) {
		h.Usage = append(h.Usage, recommender.Slot{Start: at.Unix(), CPUMillis: 500, CPUTotalMillis: 500, CPUReplicas: 1, MemoryBytes: 2 << 30, MemoryReplicas: 1})
	}

	d := recommender.Decide(policy.Default().ForMain("a/b", "", nil), h)

	require.Equal(t, reason.NewService, d.Reasons[0].Code)
	require.Equal(t, []size.Size{current, current}, []size.Size{d.Recommended, d.Target})
	require.Equal(t, size.Size{CPUMillis: 600, MemoryBytes: 2368 << 20, Replicas: 1}, d.Provisional)
}
