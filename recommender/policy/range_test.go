package policy_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestRangeOfMemoryPerCoreRaisesWhatIsTooSmall(t *testing.T) {
	const mebibyte = 1 << 20
	policies, err := policy.Parse("autopilot.yaml", []byte("defaults: {memory_per_core: 1Gi-6.5Gi}"), "")
	require.NoError(t, err)
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct{ usedCPU, usedMemory, wantCPU, wantMemory int64 }{
		{500, 1700, 600, 1984},
		{2500, 100, 3000, 3072},
		{10, 5700, 1000, 6592},
	} {
		h := &recommender.History{Now: now, Current: size.Size{CPUMillis: 8000, MemoryBytes: 16384 * mebibyte, Replicas: 1}}
		h.Changes = []recommender.Change{{Time: now.AddDate(0, 0, -30), Size: h.Current}}
		for at := now.Add(-recommender.Window); at.Before(now); at = at.Add(recommender.SlotLength) {
			h.Usage = append(h.Usage, recommender.Slot{
				Start: at.Unix(), CPUReplicas: 1, MemoryReplicas: 1, CPUMillis: c.usedCPU, CPUTotalMillis: c.usedCPU, MemoryBytes: c.usedMemory * mebibyte,
			})
		}
		d := recommender.Decide(policies.ForMain("shop/cart", "", nil), h)
		require.Equal(t, size.Size{CPUMillis: c.wantCPU, MemoryBytes: c.wantMemory * mebibyte, Replicas: 1}, d.Target)

		held := *policies.ForMain("shop/cart", "", nil)
		held.Modes.CPU = recommender.ModeUpOnly
		target := recommender.Decide(&held, h).Target
		require.GreaterOrEqual(t, target.MemoryBytes, target.CPUMillis/1000<<30, "memory does not fall out of the range alone")

		h.Current, h.Changes[0].Size = d.Target, d.Target
		require.Equal(t, d.Target, recommender.Decide(policies.ForMain("shop/cart", "", nil), h).Recommended, "it stays")
	}
	for text, want := range map[string]string{
		"6Gi-1Gi": "is no range", "1Gi-1.5Gi": "is no range", "1-6.5Gi": "did you mean 1Mi or 1Gi?", "1Gi-6.5Gi, rule: live": "moves CPU alone",
	} {
		_, err := policy.Parse("policy.yaml", []byte("defaults: {memory_per_core: "+text+"}"), "")
		require.ErrorContains(t, err, want)
	}
}
