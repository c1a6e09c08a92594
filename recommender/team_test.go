package recommender_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

var teamsTypo = []recommender.Reason{{Code: reason.TeamSettingInvalid, Message: "a typo"}}

func TestWrongSettingHoldsScaleDownsButNoRescue(t *testing.T) {
	c := newDatabase(8192, 1024, 0)
	c.policy.Disruption = recommender.DisruptionRolling
	c.policy.Remarks = []recommender.Reason{{Code: reason.TeamSettingLimited, Message: "it is cut"}}
	require.Less(t, c.decide().Target.MemoryBytes, c.Current.MemoryBytes, "a value that is only cut holds nothing")
	require.Contains(t, reasons(c.decide()), "it is cut")

	c.policy.Remarks = teamsTypo
	d := c.decide()
	require.False(t, d.Current.Exceeds(d.Target))
	require.True(t, d.Withheld[size.Memory], "an export leaves it out too")

	c.policy.Min.CPUMillis = 2000
	d = c.decide()
	require.EqualValues(t, 2000, d.Target.CPUMillis)
	require.Equal(t, recommender.DisruptionNone, d.Disruption, "the typo may be in `disruption: none`")

	c.kill()
	d = c.decide()
	require.Greater(t, d.Target.MemoryBytes, c.Current.MemoryBytes)
	require.Equal(t, recommender.DisruptionRolling, d.Disruption, "the replica may move off a full node")
}

func TestOnlyTheCentralMaximumBoundsAPin(t *testing.T) {
	c := newDatabase(8192, 1024, 0)
	c.policy.Max.CPUMillis, c.policy.SoftMax[size.CPU] = 50, false
	c.policy.Central = &recommender.Policy{Max: size.Size{CPUMillis: 4000}}
	require.Contains(t, reasons(c.decide()), "its team allows at most")

	for pinned, want := range map[int64]int64{2000: 2000, 8000: 4000} {
		c.Pins = []recommender.Pin{{Size: size.Size{CPUMillis: pinned}, Start: c.Now}}
		require.Equal(t, want, c.decide().Target.CPUMillis)
	}
}
