package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A pod has had one core. A busy loop then gets it eight times the owner's size.
func TestCapOnCPUCountsFromWhatAPersonMayHaveChosen(t *testing.T) {
	lowered := cpuFor(reason.NeedsLessCPU)
	had3 := func(c *container) {
		c.Original = recommender.Change{Size: size.Size{CPUMillis: 3000}, Limits: size.Limits{CPUMillis: 3000}}
	}
	firstIsEdited := func(c *container) { c.Changes[0].Origin = recommender.OriginOwner }
	firstHasNoCPU := func(c *container) { c.Changes[0].Size.CPUMillis, c.Changes[0].Limits.CPUMillis = 0, 0 }
	losesRequest := changes(edited, func(s *size.Size, limits *size.Limits) { s.CPUMillis, limits.CPUMillis = 0, 2000 })
	for name, test := range map[string]struct {
		story  story
		owners int64
	}{
		"no change":                    {nil, 1000},
		"no change is stored":          {story{func(c *container) { c.Changes = nil }}, 1000},
		"a person raises it":           {story{getsCPU(2000, edited)}, 2000},
		"a person lowers it":           {story{getsCPU(500, edited)}, 500},
		"Tidemark raises it":           {story{getsCPU(2000, cpuFor(reason.NeedsMoreCPU))}, 1000},
		"Tidemark lowers it":           {story{getsCPU(500, lowered)}, 1000},
		"an unknown author raises it":  {story{getsCPU(2000, unrecorded)}, 2000},
		"an unknown author lowers it":  {story{getsCPU(500, unrecorded)}, 1000},
		"and raises it a little":       {story{getsCPU(500, unrecorded), getsCPU(750, unrecorded)}, 1000},
		"or lowers a raise of ours":    {story{getsCPU(4000, cpuFor(reason.NeedsMoreCPU)), getsCPU(2000, unexplained)}, 1000},
		"an older size of the owner's": {story{had3}, 3000},
		"which the owner has replaced": {story{had3, firstIsEdited}, 1000},
		"its first size had no CPU":    {story{firstHasNoCPU, getsCPU(1000, unrecorded)}, 1000},
		"a request is missing briefly": {story{losesRequest, getsCPU(500, lowered)}, 1000},
	} {
		t.Run(name, func(t *testing.T) {
			c := test.story.tell(&newLoadedPod(t, "balanced", 1000, 1000).container)
			for had := int64(0); c.Limits.CPUMillis > had; {
				had = c.Limits.CPUMillis
				c.wait(5 * time.Minute)
				c.signalCPU(recommender.IncidentThrottled, had)
				c.follow()
			}
			require.Equal(t, 8*test.owners, c.Limits.CPUMillis)
		})
	}
}

// A database has had 4 GiB, and uses little of that.
func TestOnlyWhatAPersonHasAddedToARequestIsKept(t *testing.T) {
	raisesLimit := changes(edited, func(_ *size.Size, limits *size.Limits) { limits.MemoryBytes = 8 * gib })
	hadNoRequest := func(c *container) { c.Changes[0].Size.MemoryBytes = 0 }
	hasNoRuleForMemory := func(c *container) { c.policy.Rule = fixed(size.Size{CPUMillis: 100}) }
	for name, test := range map[string]struct {
		story story
		want  int64
	}{
		"a raise":                     {story{getsMemory(8, edited)}, 8 * gib},
		"what is left of it":          {story{getsMemory(8, edited), getsMemory(6, unexplained)}, 6 * gib},
		"without ours on top":         {story{getsMemory(6, edited), getsMemory(8, memoryFor(reason.PolicySize))}, 6 * gib},
		"a scale-down":                {story{getsMemory(3, edited)}, 0},
		"only a higher limit":         {story{raisesLimit}, 0},
		"a first request":             {story{hadNoRequest, getsMemory(4, edited)}, 0},
		"a raise of unknown origin":   {story{getsMemory(8, unrecorded)}, 0},
		"nothing would take it again": {story{hasNoRuleForMemory, getsMemory(8, edited)}, 0},
	} {
		var kept int64
		for _, floor := range test.story.tell(newDatabase(4096, 512, 0)).decide().Floors {
			if floor.Cause.Code == reason.OwnersSize {
				kept = floor.Amount
			}
		}
		require.Equal(t, test.want, kept, name)
	}
}
