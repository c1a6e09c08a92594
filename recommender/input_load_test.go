package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// newQuietService returns a service without a CPU limit that requests four cores, and has used 300m for 8 days.
func newQuietService() *container {
	c := newPlainService()
	c.Current.CPUMillis, c.Changes[0].Size.CPUMillis = 4000, 4000
	c.Usage = steady(c.Current, 300, gib).Usage
	throttle(&c.History, 0, 0)
	return c
}

// inEvery changes the first slots of each period, which is a number of slots too. The last half hour stays as it is.
func inEvery(period, slots int, change func(*recommender.Slot)) func(*container) {
	return func(c *container) {
		for i := range len(c.Usage) - 3 {
			if i%period < slots {
				change(&c.Usage[i])
			}
		}
	}
}

// inLast changes the newest slots.
func inLast(slots int, change func(*recommender.Slot)) func(*container) {
	return func(c *container) {
		for i := len(c.Usage) - slots; i < len(c.Usage); i++ {
			change(&c.Usage[i])
		}
	}
}

func peaksAt(millis int64) func(*recommender.Slot) {
	return func(s *recommender.Slot) { s.CPUPeakMillis = millis }
}

func startsWith(millis int64) func(*recommender.Slot) {
	return func(s *recommender.Slot) { s.CPUPeakMillis, s.Starting = millis, true }
}

func TestCPUCoversThePeaksThatRecur(t *testing.T) {
	hasData := func(c *container) { c.Pods.Stateful = true }
	hasKEDA := func(c *container) { c.Autoscaler = recommender.Autoscaler{Name: "keda", HasOtherMetrics: true} }
	bursts := inEvery(1, 1, peaksAt(1000))
	scaledOut := func(s *recommender.Slot) { s.CPUMillis, s.CPUTotalMillis, s.CPUReplicas = 1000, 20_000, 20 }
	for name, test := range map[string]struct {
		story story
		want  int64
	}{
		"steady":                               {nil, 330},
		"bursts in every slot":                 {story{bursts}, 1080},
		"bursts every hour":                    {story{inEvery(6, 1, peaksAt(1000))}, 1080},
		"bursts for an hour a day":             {story{inEvery(144, 6, peaksAt(1000))}, 330},
		"many replicas for an hour a day":      {story{inEvery(144, 6, scaledOut)}, 1080},
		"one burst just now":                   {story{inLast(1, peaksAt(1000))}, 330},
		"bursts in the last two slots":         {story{inLast(2, peaksAt(1000))}, 1080},
		"a release just now":                   {story{inLast(2, startsWith(3000))}, 330},
		"a heavy start every hour":             {story{inEvery(6, 1, startsWith(3000))}, 330},
		"bursts, and nearly always a start":    {story{bursts, inEvery(20, 19, startsWith(3000))}, 1080},
		"work in new replicas of KEDA":         {story{hasKEDA, inEvery(6, 1, startsWith(1000))}, 1080},
		"starts under KEDA above the manifest": {story{hasKEDA, inEvery(6, 1, startsWith(9000))}, 4000},
		"data":                                 {story{bursts, hasData}, 1200},
		"data, and a headroom of its own":      {story{bursts, hasData, hasPolicy(t, "rule: {usage: {cpu_headroom: 15%}}")}, 1150},
		"a headroom for noise":                 {story{inEvery(2, 1, peaksAt(400)), hasPolicy(t, "rule: {usage: {noise_headroom: 100%}}")}, 550},
	} {
		require.Equal(t, test.want, test.story.tell(newQuietService()).decide().Recommended.CPUMillis, name)
	}
}

func TestCPUStaysWithinItsBand(t *testing.T) {
	restarts := func(c *container) { c.Pods.SlowCPUResize = true }
	for name, test := range map[string]struct {
		story     story
		has, want int64
	}{
		"under half of the headroom":   {nil, 1030, 1080},
		"half of the headroom":         {nil, 1040, 1040},
		"a saving of 4 %":              {nil, 1130, 1130},
		"a saving of 6 %":              {nil, 1150, 1080},
		"without an agent, 6 %":        {story{func(c *container) { c.HasInPlaceAgent = false }}, 1150, 1150},
		"with a restart, 6 %":          {story{restarts}, 1150, 1150},
		"with a restart, 17 %":         {story{restarts}, 1300, 1080},
		"a smallest change of its own": {story{hasPolicy(t, "min_change: {down: 10%}")}, 1150, 1150},
	} {
		c := test.story.tell(newQuietService())
		c.Current.CPUMillis, c.Changes[0].Size.CPUMillis = test.has, test.has
		inEvery(1, 1, peaksAt(1000))(c)
		require.Equal(t, test.want, c.decide().Target.CPUMillis, name)
	}
}

func TestOrdinaryLoadIsNoShortageWhereThrottlingIsNotMeasured(t *testing.T) {
	c := newContainer(1024, 1024)
	c.History = *steady(has(4, 1, 1), 1000, gib*9/10)
	c.follow()
	c.idle(day)
	inLast(3, func(s *recommender.Slot) { s.CPUMillis = 1030 })(c)
	require.EqualValues(t, 1200, c.decide().Target.CPUMillis)
}

func TestLoadThatKeepsGrowingIsFollowedAllDay(t *testing.T) {
	p := newLoadedPod(t, "balanced", 900, 0)
	p.HasInPlaceAgent = true
	for demand := int64(1500); demand < 13_000; demand = demand * 3 / 2 {
		require.Greater(t, p.run(40*time.Minute, demand).RequestMillis, demand)
	}
}

func TestBusyLoopDoesNotLiftItsLastingLimitByThePeaksOfTheLastMinutes(t *testing.T) {
	p := newLoadedPod(t, "balanced", 900, 1500)
	p.policy.Signals.CPU = recommender.ModeObserveOnly
	inLast(2, peaksAt(1500))(&p.container)
	d := p.decide()
	require.Equal(t, cpu(1430, 1500), cpu(d.Target.CPUMillis, d.TargetLimits.CPUMillis))
}

func TestCPUInPlaceDoesNotKeepMemoryInItsCoolDown(t *testing.T) {
	p := newLoadedPod(t, "balanced", 1000, 1000)
	p.Usage, p.HasInPlaceAgent = steady(p.Current, 800, gib/2).Usage, true
	before := p.Current
	before.CPUMillis = 1200
	resized(&p.History, before, map[time.Duration]size.Size{time.Hour: p.Current})
	guaranteed(&p.History)
	require.Less(t, p.decide().Target.MemoryBytes, gib)

	p.Pods.SlowCPUResize = true
	require.Equal(t, gib, p.decide().Target.MemoryBytes, "each of the two resizes would restart it")
}
