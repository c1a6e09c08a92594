package recommender_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestEachFloorKeepsWhatItsEndWouldFree(t *testing.T) {
	withoutCache, c := newDatabase(4096, 900, 0).decide(), newDatabase(4096, 900, 1000)
	require.Empty(t, withoutCache.Surplus(size.Memory))
	withCache := c.decide()

	c.Pods.StatedSetting = ""
	unknown := c.decide()
	parts := unknown.Surplus(size.Memory)
	require.Len(t, parts, 2)
	require.Equal(t, []string{reason.SettingUnknown, reason.PageCache}, []string{parts[0].Code, parts[1].Code})
	const step = float64(64 * mib)
	require.InDelta(t, 4096*mib-withCache.Recommended.MemoryBytes, parts[0].Amount, step)
	require.InDelta(t, withCache.Recommended.MemoryBytes-withoutCache.Recommended.MemoryBytes, parts[1].Amount, step)

	c = newDatabase(4096, 900, 0)
	c.policy.Modes.Memory = recommender.ModeUpOnly
	withheld := c.decide()
	require.Empty(t, withheld.Surplus(size.Memory), "a mode is no part of the recommended size")
}

func TestUsedFreedAndNotFreedAddUpToTheRequests(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		breakdown := savings.NewBreakdown(savings.Prices{Core: 20, GiB: 3}, "USD")
		var requested savings.Amount
		for i := range 3 {
			p, h := drawService(t)
			d := recommender.Decide(p, h)
			r := published(d)
			for _, resource := range size.Resources {
				if d.Withheld[resource] {
					r.Withheld = append(r.Withheld, model.ResourceKey(resource))
				}
			}
			totals, share := savings.TotalsOf(r), rapid.Float64Range(0, 2).Draw(t, "used")
			used := savings.Amount{CPUMillis: share * totals.Current.CPUMillis, MemoryBytes: share * totals.Current.MemoryBytes}
			breakdown.Add(&savings.Account{Group: []string{"a", "b"}[i%2], Totals: totals, Used: used, HasUsage: true, Kept: savings.KeptBy(p, &d, totals)})
			requested = requested.Plus(totals.Current)
		}
		b := breakdown.ToAPI()
		for _, amount := range []func(*tidemarkv1.PricedResources) float64{
			(*tidemarkv1.PricedResources).GetCpuCores, (*tidemarkv1.PricedResources).GetMemoryGib, (*tidemarkv1.PricedResources).GetMonthlyWorth,
		} {
			var ofGroups, ofCauses float64
			for _, group := range b.GetGroups() {
				ofGroups += amount(group.GetUsed()) + amount(group.GetFreed()) + amount(group.GetNotFreed())
			}
			for _, cause := range b.GetCauses() {
				require.GreaterOrEqual(t, amount(cause.GetIdle()), 0.0)
				require.NotEmpty(t, cause.GetTitle())
				ofCauses += amount(cause.GetIdle())
			}
			total := b.GetTotal()
			require.InDelta(t, amount(total.GetRequested()), amount(total.GetUsed())+amount(total.GetFreed())+ofCauses, 0.001)
			require.InDelta(t, amount(total.GetRequested()), ofGroups, 0.001)
			require.InDelta(t, amount(total.GetNotFreed()), ofCauses, 0.001)
		}
		require.InDelta(t, requested.Cores(), b.GetTotal().GetRequested().GetCpuCores(), 0.001)
	})
}
