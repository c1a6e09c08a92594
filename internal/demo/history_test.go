package demo

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/sources/cron"
)

func TestScenarioHasItsServicesAtAnyTimeOfDay(t *testing.T) {
	policies, err := policy.Parse("policy.yaml", policyFile, "")
	require.NoError(t, err)
	for n := range 40 {
		now := time.Date(2026, time.March, 4, 0, 37*n, 7*n, 0, time.UTC)
		d := demo{fleet: fleet.New(fleet.MakeUp(4, 1, now)), policies: policies}
		p := newPast()
		for i := range d.fleet.Services {
			p.replay(d.fleet, i, policies, now)
		}
		require.Equal(t, []int{0, 1}, d.candidates(now), now)
		require.Empty(t, p.signals, now)
		before, after := d.fleet.Services[1].Size, d.fleet.Size(1)
		require.Less(t, after.CPUMillis, before.CPUMillis, now)
		require.Greater(t, after.MemoryBytes, before.MemoryBytes, now)
		for _, r := range p.recommendations {
			require.Less(t, r.GetRevision(), now.UnixMicro(), "the server's first revision must be newer")
		}
	}
}

func TestThrashingDatabaseIsHelped(t *testing.T) {
	policies, err := policy.Parse("policy.yaml", policyFile, "")
	require.NoError(t, err)
	now := time.Date(2026, time.March, 4, 15, 7, 0, 0, time.UTC)
	f := fleet.New(fleet.MakeUp(6, 1, now))
	p := newPast()
	i := f.Find("shop/catalog-postgres")
	p.replay(f, i, policies, now)
	require.Len(t, p.signals, 1)
	require.EqualValues(t, 24<<30, f.MemoryLimit(i))
	require.Greater(t, f.Use(i, 0, now).CacheBytes, f.Use(i, 0, now).HotBytes)
	require.NotContains(t, (&demo{fleet: f, policies: policies}).candidates(now), i, "an OOM kill would hide the example")
}

func TestPastFollowsThePolicies(t *testing.T) {
	policies, err := policy.Parse("policy.yaml", policyFile, "")
	require.NoError(t, err)
	now := time.Date(2026, time.March, 4, 15, 7, 0, 0, time.UTC)
	f := fleet.New(fleet.MakeUp(300, 1, now))
	p := newPast()
	for i, service := range f.Services {
		p.replay(f, i, policies, now)
		require.False(t, f.Use(i, 0, now).Refuses, service.Name)
		if isPinned(&service) || policyFor(policies, &service).Modes.Memory == recommender.ModeObserveOnly {
			require.Equal(t, service.Size, f.Size(i), service.Name)
		}
	}
	require.True(t, slices.ContainsFunc(p.signals, func(s model.Sample) bool { return now.Sub(s.Time) > 5*24*time.Hour }),
		"if all kills followed the first scale-downs of memory, those would seem to have caused them")
	codes := map[string]bool{}
	for _, r := range p.recommendations {
		for _, why := range r.GetReasons() {
			codes[why.GetCode()] = true
		}
	}
	for _, code := range []string{"OBSERVE_ONLY", "COOL_DOWN", "POLICY_MAXIMUM", "KILLED_FOR_MEMORY", "NEEDS_LESS_CPU"} {
		require.Contains(t, codes, code)
	}
}

func TestSchedulesAreValid(t *testing.T) {
	_, err := cron.ReadSchedules("schedules.yaml", schedulesFile)
	require.NoError(t, err)
}
