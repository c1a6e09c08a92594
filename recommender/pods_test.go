package recommender_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

// withCores returns a Guaranteed database that uses some of its cores.
func withCores(has, uses int64) *container {
	c := newDatabase(1216, 1024, 0)
	c.Current.CPUMillis, c.Limits.CPUMillis = has, has
	c.Changes[0].Size, c.Changes[0].Limits = c.Current, c.Limits
	for i := range c.Usage {
		c.Usage[i].CPUMillis, c.Usage[i].CPUTotalMillis, c.Usage[i].ThrottlingKnown = uses, 3*uses, true
	}
	return c
}

func TestPinnedCoresStayWhole(t *testing.T) {
	for _, test := range []struct{ has, uses, most, want int64 }{{4000, 300, 0, 1000}, {8000, 2000, 0, 3000}, {1000, 100, 0, 1000}, {8000, 3000, 2500, 2000}} {
		c := withCores(test.has, test.uses)
		c.Pods.PinnedCores, c.Pods.SlowCPUResize, c.policy.Max.CPUMillis, c.policy.SoftMax = true, true, test.most, [3]bool{}
		d := c.decide()
		require.Equal(t, test.want, d.Target.CPUMillis, "%+v", d)
		require.Equal(t, test.want, d.TargetLimits.CPUMillis)
	}
	require.EqualValues(t, 400, withCores(4000, 300).decide().Target.CPUMillis, "cores that are not pinned")
}

func TestSideEffectsOfAChangeAreNamed(t *testing.T) {
	c := withCores(2000, 300)
	c.Pods.FollowingInit, c.Pods.CPUReadAtStart = "prepare", "GOMAXPROCS"
	require.Contains(t, reasons(c.decide()), `the init container "prepare" has the same size`)
	require.NotContains(t, reasons(c.decide()), "GOMAXPROCS")

	c.signalCPU(recommender.TroubleThrottled, 2000)
	require.Contains(t, reasons(c.decide()), `"GOMAXPROCS" keeps its value until a restart`)
	require.NotContains(t, reasons(c.decide()), "prepare")
}
