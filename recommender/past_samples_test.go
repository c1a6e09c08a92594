package recommender_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

// A counter that steps back gives a rate of hundreds of cores, in one slot or two. With a wide window for rates, it is the median too.
func TestImpossibleCPUChangesNothing(t *testing.T) {
	limitedTo := func(request, limit int64) func(*container) {
		return func(c *container) {
			c.Current.CPUMillis, c.Limits.CPUMillis, c.Limits.MemoryBytes = request, limit, c.Current.MemoryBytes
			c.Changes[0].Size, c.Changes[0].Limits = c.Current, c.Limits
		}
	}
	isAutoscaled := func(c *container) { c.Autoscaler = onCPU(50, 3, 30) }
	services := map[string]story{
		"Guaranteed":                 {limitedTo(2000, 2000)},
		"Guaranteed, with a restart": {limitedTo(2000, 2000), func(c *container) { c.Pods.SlowCPUResize = true }},
		"a higher limit":             {limitedTo(1000, 2000)},
		"no limit":                   nil,
		"under an HPA":               {isAutoscaled},
		"under an HPA, with a limit": {limitedTo(1000, 2000), isAutoscaled},
		"live":                       {hasPolicy(t, "rule: live")},
		"stable":                     {hasPolicy(t, "rule: stable")},
	}
	inPeak := func(s *recommender.Slot) { s.CPUPeakMillis, s.CPUTotalMillis = 900_000, 90_000 }
	inMedian := func(s *recommender.Slot) { s.CPUMillis, s.CPUPeakMillis, s.CPUTotalMillis = 900_000, 900_000, 900_000 }
	glitches := map[string]story{
		"four peaks a day":   {inEvery(36, 1, inPeak)},
		"the last two peaks": {inLast(2, inPeak)},
		"four medians a day": {inEvery(36, 1, inMedian)},
		"the last median":    {inLast(1, inMedian)},
	}
	for service, story := range services {
		want := story.tell(newQuietService()).decide()
		require.Less(t, want.Target.CPUMillis, want.Current.CPUMillis, service)
		for name, glitch := range glitches {
			c := glitch.tell(story.tell(newQuietService()))
			reported := slices.Clone(c.Usage)

			d := c.decide()

			require.Equal(t, []any{want.Target, want.TargetLimits}, []any{d.Target, d.TargetLimits}, "%s, %s: %s", service, name, reasons(d))
			require.Equal(t, reported, c.Usage, "the caller's history stays as it is")
		}
	}
}

func TestImpossiblePeakOfASidecarDoesNotMisleadTheReplay(t *testing.T) {
	c, sidecar := newQuietService(), newQuietService()
	c.Autoscaler, sidecar.Autoscaler = onCPU(50, 3, 30), onCPU(50, 3, 30)
	c.Containers = []*recommender.History{&sidecar.History}
	want := c.decide().Target
	require.Less(t, want.CPUMillis, c.Current.CPUMillis)

	inEvery(36, 1, func(s *recommender.Slot) { s.CPUPeakMillis, s.CPUTotalMillis = 900_000, 90_000 })(sidecar)

	require.Equal(t, want, c.decide().Target)
}

func TestPeaksAboveALimitAreNeverBelieved(t *testing.T) {
	c := newQuietService()
	c.Limits.CPUMillis, c.Changes[0].Limits.CPUMillis = 5000, 5000
	inEvery(1, 1, peaksAt(12_000))(c)
	require.EqualValues(t, 330, c.decide().Target.CPUMillis)
}

func TestUnlikelyUsageThatLastsOrRecursIsNamed(t *testing.T) {
	uses := func(s *recommender.Slot) { s.CPUMillis = 300_000 }
	for name, happens := range map[string]func(*container){"half an hour": inLast(3, uses), "every hour": inEvery(6, 1, peaksAt(300_000))} {
		d := story{happens}.tell(newQuietService()).decide()
		require.Contains(t, reasonCodes(d), "UNLIKELY_USE", name)
		require.Equal(t, d.Current.CPUMillis, d.Target.CPUMillis, name)
	}
}

func TestImpossibleMemoryChangesNothing(t *testing.T) {
	c := newQuietService()
	want := c.decide()
	inEvery(36, 1, func(s *recommender.Slot) { s.MemoryBytes = 1024 * gib })(c)

	d := c.decide()

	require.Equal(t, []any{want.Target, want.TargetLimits}, []any{d.Target, d.TargetLimits})
	require.Contains(t, d.Steps[1].Text, "apart from one peak of 1024 GiB")
}
