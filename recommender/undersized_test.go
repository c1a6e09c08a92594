package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestPodBelowItsServiceIsNamedAtOnceAndUntilItIsRaised(t *testing.T) {
	c := newContainer(1024, 1024)
	c.use(900 * mib)
	require.Equal(t, []int64{1280}, c.crash(1, time.Minute))

	c.Pods.Undersized = "db-1"
	for range 5 {
		c.killAt(1024 * mib)
		d := c.decide()
		require.Equal(t, d.Current, d.Target, "the kill counts at the pod's own limit")
		require.Equal(t, recommender.StateHeld, d.State)
		require.Contains(t, d.Reasons[0].Message, "the pod db-1 ran out of memory with 1 GiB")
		c.wait(time.Minute)
	}

	c.Pods.Undersized, c.Pods.UndersizedUntil = "", c.Now
	require.NotContains(t, reasonCodes(c.decide()), "CHANGE_NOT_APPLIED")
	c.wait(time.Minute)
	c.killAt(1024 * mib)
	require.Contains(t, reasonCodes(c.decide()), "CHANGE_NOT_APPLIED", "the raise has not reached the pod")
}

func TestOnlyPodThatComesBackAtAKilledSizeIsRescuedAtOnce(t *testing.T) {
	for _, origin := range []recommender.Origin{"", recommender.OriginTemplate, recommender.OriginOwner} {
		c := newContainer(1024, 1024)
		c.use(900 * mib)
		c.crash(1, time.Minute)
		for range 5 {
			c.set(1024, 1024, origin)
			c.kill()
			require.True(t, c.decide().Adjustments[size.Memory].Urgent, origin)
			require.EqualValues(t, 1280, c.apply(), origin)
		}
	}
}

func TestMergedSizeStaysUntilAPodIsKilledWithIt(t *testing.T) {
	c := newContainer(1280, 1280)
	c.use(700 * mib)
	c.set(1024, 1024, recommender.OriginOwner)
	require.EqualValues(t, 1024, c.apply())
	require.Equal(t, []int64{1280}, c.crash(1, time.Second))
}

func TestWhatAnAgentGivesBackWithoutATargetIsNoPersonsChoice(t *testing.T) {
	for name, test := range map[string]struct {
		mode      recommender.Mode
		ours      int64 // MiB, in place of the manifest's 1024
		fallsBack bool
		isKilled  bool
		then      int64
		origin    recommender.Origin
		want      recommender.Author
	}{
		"the manifest after a kill":    {mode: recommender.ModeObserveOnly, ours: 256, isKilled: true, then: 1024, want: recommender.AuthorTemplate},
		"the manifest under off":       {mode: recommender.ModeOff, ours: 256, then: 1024, want: recommender.AuthorTemplate},
		"the manifest without a cause": {mode: recommender.ModeObserveOnly, ours: 256, then: 1024, want: recommender.AuthorPerson},
		"another size":                 {mode: recommender.ModeOff, ours: 256, isKilled: true, then: 2048, want: recommender.AuthorPerson},
		"a resize by hand":             {ours: 256, isKilled: true, then: 1024, origin: recommender.OriginOwner, want: recommender.AuthorPerson},
		"a rescue that was lost":       {ours: 2048, fallsBack: true, isKilled: true, then: 2048, want: recommender.AuthorTidemark},
		"more than that rescue":        {ours: 2048, fallsBack: true, isKilled: true, then: 4096, want: recommender.AuthorPerson},
	} {
		t.Run(name, func(t *testing.T) {
			c := newContainer(1024, 1024)
			c.policy.Modes.Memory = test.mode
			c.set(test.ours, test.ours, "")
			c.Changes[1].MemoryCause = "POLICY_SIZE"
			c.wait(2 * time.Hour)
			if test.fallsBack {
				c.set(1024, 1024, recommender.OriginTemplate)
			}
			if test.isKilled {
				c.kill()
			}
			c.set(test.then, test.then, test.origin)
			authors := recommender.Authors(&c.policy, &c.History)
			require.Equal(t, test.want, authors[len(authors)-1][size.Memory])
		})
	}
}

func TestOnlyAKillWithAllOfTheLastRaiseDoubles(t *testing.T) {
	for name, test := range map[string]struct {
		raises         int
		killedAt, want int64
		origin         recommender.Origin
	}{
		"all of a raise":        {raises: 1, killedAt: 1280, want: 2560},
		"a part of it":          {raises: 1, killedAt: 1152, want: 1408},
		"a part of a doubling":  {raises: 2, killedAt: 1792, want: 2560},
		"the size of a release": {raises: 1, killedAt: 2048, want: 2496, origin: recommender.OriginOwner},
	} {
		c := newContainer(1024, 1024)
		c.crash(test.raises-1, time.Minute)
		c.kill()
		c.set(test.killedAt, test.killedAt, test.origin)
		require.Equal(t, []int64{test.want}, c.crash(1, time.Minute), name)
	}
}

func TestScaleDownIsNotBlamedForTheKillOfAnEarlierOne(t *testing.T) {
	c := newContainer(1280, 1280)
	c.set(256, 256, recommender.OriginOwner)
	require.Equal(t, []int64{1280}, c.crash(1, time.Minute))
	c.set(2048, 2048, recommender.OriginOwner)
	c.wait(time.Minute)
	c.set(256, 256, recommender.OriginOwner)
	require.NotContains(t, reasonCodes(c.decide()), "SCALE_DOWN_REVERTED")
	require.Equal(t, []int64{2048}, c.crash(1, time.Minute))
}
