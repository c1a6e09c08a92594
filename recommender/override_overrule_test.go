package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func inMode(mode recommender.Mode) func(*recommender.Policy) {
	return func(p *recommender.Policy) { p.Modes = recommender.Modes{CPU: mode, Memory: mode, Replicas: mode} }
}

func TestNoSettingOfATeamLimitsAPin(t *testing.T) {
	for name, set := range map[string]func(*recommender.Policy){
		"off":          inMode(recommender.ModeOff),
		"observe-only": inMode(recommender.ModeObserveOnly),
		"up-only":      inMode(recommender.ModeUpOnly),
		"minimums":     func(p *recommender.Policy) { p.Min = has(8, 32, 9) },
		"maximums":     func(p *recommender.Policy) { p.Max, p.SoftMax = has(0.1, 4, 3), [3]bool{} },
		"hours": func(p *recommender.Policy) {
			p.MinHours = []recommender.Minimum{{Hours: daily(0, 0), Size: has(8, 32, 9)}}
		},
		"fixed sizes": func(p *recommender.Policy) { p.Catalogue = []size.Size{has(8, 32, 0)} },
		"no restarts": func(p *recommender.Policy) { p.Disruption = recommender.DisruptionNone },
		"a typo":      func(p *recommender.Policy) { p.Remarks = teamsTypo },
	} {
		for _, amounts := range []size.Size{has(1, 8, 5), has(1, 2, 2)} {
			c := newRedis()
			inMode(recommender.ModeEnforce)(&c.policy)
			c.pin(recommender.Pin{Size: amounts, Forced: c.Now}, time.Hour)
			want := c.decide()
			set(c.setByTeam())
			d := c.decide()
			require.Equal(t, amounts, d.Target, name)
			require.Equal(t, []any{want.Modes, want.Disruption, true}, []any{d.Modes, d.Disruption, d.SizesReplicas}, name)
		}
	}
}

func TestPinOverrulesATeamsModeOnlyForItselfAndItsRevert(t *testing.T) {
	c := newDatabase(4096, 100, 0)
	c.setCPU(4000)
	before := c.Current
	inMode(recommender.ModeOff)(c.setByTeam())
	c.pin(recommender.Pin{Size: memoryOf(2048), AtLeast: true}, time.Hour)
	require.False(t, c.isDue(), "the floor is met")

	c.pin(recommender.Pin{Size: memoryOf(8192), AtLeast: true}, time.Hour)
	d := c.follow()
	require.Equal(t, has(4, 8, 3), d.Target)
	require.Equal(t, recommender.ModeOff, d.Modes.CPU)

	c.idle(2 * time.Hour)
	require.Equal(t, before, c.follow().Target)
	require.False(t, c.isDue())
	require.Equal(t, c.policy.Modes, c.decide().Modes)
}

func TestPodsThatHaveReturnedToTheirManifestUnderOffStayThere(t *testing.T) {
	c := newRedis()
	inMode(recommender.ModeOff)(c.setByTeam())
	c.pin(recommender.Pin{Size: memoryOf(16384)}, time.Hour)
	c.follow()
	c.idle(2 * time.Hour)
	c.resize(has(0.1, 8, 3), size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 8 * gib}, recommender.OriginTemplate)
	require.False(t, c.isDue())
}

func TestPinAppliesWhereOnlyTheTeamHasTurnedSizingOn(t *testing.T) {
	for mode, want := range map[recommender.Mode]int64{recommender.ModeEnforce: 8 * gib, recommender.ModeOff: 4 * gib} {
		c := newRedis()
		inMode(recommender.ModeObserveOnly)(&c.policy)
		inMode(mode)(c.setByTeam())
		c.pin(recommender.Pin{Size: memoryOf(8192)}, time.Hour)
		require.Equal(t, want, c.decide().Target.MemoryBytes, mode)
		require.Equal(t, mode, c.decide().Modes.Memory, "a pin that is not applied leaves the team's mode in force")
	}
}

func TestPinOverrulesTheTeamOfAServiceWithGroups(t *testing.T) {
	c := newRedis()
	c.policy.Groups.Templates = []recommender.Template{{Name: "extra"}}
	inMode(recommender.ModeOff)(c.setByTeam())
	c.policy.Max.Replicas = 3
	c.pin(recommender.Pin{Size: has(0, 0, 5)}, time.Hour)
	require.EqualValues(t, 2, c.decide().Groups[0].Target.Replicas)
}

func TestModeIsNamedOnceWithItsAuthor(t *testing.T) {
	for want, modes := range map[string][2]recommender.Mode{
		"the policy's mode is observe-only":            {recommender.ModeObserveOnly, recommender.ModeObserveOnly},
		"its team has set the mode to off":             {recommender.ModeEnforce, recommender.ModeOff},
		"its team's settings give it the mode up-only": {recommender.ModeObserveOnly, recommender.ModeUpOnly},
	} {
		c := newDatabase(4096, 100, 0)
		c.setCPU(4000)
		inMode(modes[0])(&c.policy)
		inMode(modes[1])(c.setByTeam())
		d := c.decide()
		require.Equal(t, want, d.Reasons[0].Message)
		require.NotContains(t, d.Reasons[1:], d.Reasons[0])
	}
}
