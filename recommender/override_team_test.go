package recommender_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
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

func TestOnlyAMistakeInTheSettingsForbidsRestarts(t *testing.T) {
	c := newDatabase(8192, 1024, 0)
	c.policy.Disruption = recommender.DisruptionRolling
	c.policy.Remarks = []recommender.Reason{{Code: reason.TeamSettingLimited, Message: "it is cut"}}
	require.Equal(t, recommender.DisruptionRolling, c.decide().Disruption)

	c.policy.Remarks = teamsTypo
	d := c.decide()
	require.False(t, d.Changes())
	require.Equal(t, recommender.DisruptionRolling, d.Disruption, "an earlier change may still need to reach its pods")
	require.Equal(t, 1, strings.Count(reasons(d), "a typo"))
}

// The rule asks for 8 cores, the team allows 2, and the central policy 16.
func TestTeamsMaximumGivesWayOnlyToAPinAboveIt(t *testing.T) {
	for name, test := range map[string]struct {
		pin           recommender.Pin
		memoryPerCore int64
		want          int64
	}{
		"a pin within it":            {pin: recommender.Pin{Size: has(1, 0, 0), AtLeast: true}, want: 2000},
		"a pin above it":             {pin: recommender.Pin{Size: has(4, 0, 0)}, want: 4000},
		"a pin that has ended":       {pin: recommender.Pin{Size: has(4, 0, 0), End: noon.Add(-time.Hour)}, want: 2000},
		"memory that needs more CPU": {pin: recommender.Pin{Size: has(0, 16, 0)}, memoryPerCore: 4 * gib, want: 8000},
		"a pin of the replicas":      {pin: recommender.Pin{Size: has(0, 0, 3)}, memoryPerCore: 4 * gib, want: 2000},
	} {
		central := recommender.Policy{Rule: fixed(has(8, 0, 0)), Max: has(16, 64, 0), MemoryPerCore: test.memoryPerCore}
		p, h := central, steady(has(2, 8, 2), 1000, gib)
		p.Max.CPUMillis, p.Central = 2000, &central
		test.pin.Start = noon.Add(-2 * time.Hour)
		h.Pins = []recommender.Pin{test.pin}
		require.Equal(t, test.want, recommender.Decide(&p, h).Recommended.CPUMillis, name)
	}
}

func TestBoundIsSaidToBeTheTeamsOnlyIfTheTeamHasSetIt(t *testing.T) {
	central := recommender.Policy{Min: has(2, 0, 0), Max: has(8, 0, 0)}
	for says, test := range map[string]struct{ cores, low, high float64 }{
		"its team asks for at least 3": {1, 3, 8},
		"the policy gives at least 2":  {1, 2, 6},
		"its team allows at most 6":    {12, 2, 6},
		"the policy allows at most 8":  {12, 3, 8},
	} {
		p := recommender.Policy{Rule: fixed(has(test.cores, 0, 0)), Min: has(test.low, 0, 0), Max: has(test.high, 0, 0), Central: &central}
		d := recommender.Decide(&p, steady(has(1, 8, 2), 100, gib))
		require.Contains(t, fmt.Sprint(d.Reasons, d.Floors), says)
	}

	builtIn := recommender.Policy{Rule: fixed(has(12, 0, 0)), Max: has(10, 0, 0), SoftMax: [3]bool{size.CPU: true}, Central: &central}
	require.Contains(t, reasons(recommender.Decide(&builtIn, steady(has(1, 8, 2), 100, gib))), "the policy allows at most 10")
}
