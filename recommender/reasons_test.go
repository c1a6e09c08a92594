package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestScaleDownGivesTheUsageBeforeItsFloor(t *testing.T) {
	d := newBurstableDatabase(4096, 900, 500).decide()
	require.Equal(t, []string{reason.NeedsLessMemory, reason.PageCache}, reasonCodes(d), reasons(d))
	assert.Contains(t, d.Reasons[0].Message, "it used at most 900 MiB")
}

func TestKillDecidesAfterItsRescue(t *testing.T) {
	c := newDatabase(8192, 7000, 1600)
	c.kill()
	require.Greater(t, c.apply(), int64(8192))
	c.wait(time.Minute)
	assert.Equal(t, reason.KilledForMemory, deciding(c.decide(), size.Memory).Cause.Code)
}

func TestWhatHoldsARescueIsTheFirstReason(t *testing.T) {
	c := newBurstableDatabase(8192, 7000, 0)
	c.Current.CPUMillis, c.Changes[0].Size.CPUMillis = 4000, 4000
	c.policy.Modes = recommender.Modes{CPU: recommender.ModeOff, Memory: recommender.ModeObserveOnly}
	c.kill()
	d := c.decide()
	require.Contains(t, reasons(d), "mode is off for CPU")
	assert.Contains(t, d.Reasons[0].Message, "mode is observe-only for memory")
}

func TestTinyServiceIsRaisedNoFurtherThanItNeeds(t *testing.T) {
	for _, test := range []struct{ uses, want size.Size }{
		{size.Size{CPUMillis: 1, MemoryBytes: 3 * mib}, size.Size{CPUMillis: 10, MemoryBytes: 32 * mib, Replicas: 1}}, // the policy's minimum
		{size.Size{CPUMillis: 12, MemoryBytes: 30 * mib}, size.Size{CPUMillis: 20, MemoryBytes: 48 * mib, Replicas: 1}},
		{size.Size{CPUMillis: 60, MemoryBytes: 70 * mib}, size.Size{CPUMillis: 80, MemoryBytes: 128 * mib, Replicas: 1}},
	} {
		c := newContainer(16, 0)
		c.History = *steady(size.Size{CPUMillis: 5, MemoryBytes: 16 * mib, Replicas: 1}, test.uses.CPUMillis, test.uses.MemoryBytes)
		assert.Equal(t, test.want, c.decide().Recommended)
	}
}

func TestUnknownSettingKeepsARequestThatAnOperatorComparesWithIt(t *testing.T) {
	c := newBurstableDatabase(4096, 600, 0)
	c.Limits.MemoryBytes, c.Changes[0].Limits.MemoryBytes, c.Pods.StatedSetting = 8*gib, 8*gib, ""
	require.Less(t, c.decide().Recommended.MemoryBytes, gib, "the limit protects the engine")

	c.Pods.SettingInRequest = true
	d := c.decide()
	assert.Equal(t, 4*gib, d.Recommended.MemoryBytes)
	assert.Contains(t, reasonCodes(d), reason.SettingUnknown)
}
