package recommender_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

// withCores returns a Guaranteed database that uses some of its cores.
func withCores(has, uses int64) *container {
	c := newDatabase(1216, 1024, 0)
	c.setCPU(has)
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
	require.EqualValues(t, 380, withCores(4000, 300).decide().Target.CPUMillis, "cores that are not pinned")
}

func TestSideEffectsOfAChangeAreNamed(t *testing.T) {
	c := withCores(2000, 300)
	c.Pods.FollowingInit, c.Pods.CPUReadAtStart = "prepare", "GOMAXPROCS"
	require.Contains(t, reasons(c.decide()), `the init container "prepare" has the same size`)
	require.NotContains(t, reasons(c.decide()), "GOMAXPROCS")

	c.signalCPU(recommender.IncidentThrottled, 2000)
	require.Contains(t, reasons(c.decide()), `"GOMAXPROCS" keeps its value until a restart`)
	require.NotContains(t, reasons(c.decide()), "prepare")
}

// makePlaceholder gives a service a negative priority, and the usage of a pause container.
func makePlaceholder(h *recommender.History) {
	h.Pods.LowPriority = true
	for i := range h.Usage {
		h.Usage[i].CPUMillis, h.Usage[i].CPUTotalMillis, h.Usage[i].MemoryBytes = 0, 0, mib/2
	}
}

func TestPlaceholderKeepsItsSizeAndSaysWhy(t *testing.T) {
	for _, memory := range []int64{400, 4096} {
		for _, isUnknown := range []bool{false, true} {
			c := newDatabase(memory, 1, 0)
			makePlaceholder(&c.History)
			c.Pods.UnknownPriority = isUnknown
			d := c.decide()
			require.Equal(t, d.Current, d.Recommended)
			require.Contains(t, reasons(d), "placeholders")
			require.NotContains(t, reasons(d), "bytes")
			require.NotContains(t, reasons(d), "no running service")
		}
	}
}

func TestOnlyIdlePodsOfLowPriorityArePlaceholders(t *testing.T) {
	for name, change := range map[string]func(*container, *recommender.Slot){
		"it uses memory":          func(_ *container, slot *recommender.Slot) { slot.MemoryBytes = 100 * mib },
		"it uses CPU":             func(_ *container, slot *recommender.Slot) { slot.CPUMillis = 200 },
		"it has no such priority": func(c *container, _ *recommender.Slot) { c.Pods.LowPriority = false },
	} {
		c := newDatabase(400, 1, 0)
		makePlaceholder(&c.History)
		for i := range c.Usage {
			change(c, &c.Usage[i])
		}
		require.Less(t, c.decide().Target.MemoryBytes, c.Current.MemoryBytes, name)
	}
}

func TestKilledPodOfNegativePriorityIsRescuedHoweverIdleItSeems(t *testing.T) {
	c := newDatabase(400, 1, 0)
	makePlaceholder(&c.History)
	c.Signals = []recommender.Signal{{Time: c.Now, Kill: true, MemoryBytes: 400 * mib}}
	require.Greater(t, c.decide().Target.MemoryBytes, c.Current.MemoryBytes)
}
