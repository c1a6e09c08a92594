package recommender_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// story is what has happened to a container, as a list of events. Its method tell applies them in order, to build up the history.
type story []func(*container)

func (s story) tell(c *container) *container {
	for _, happens := range s {
		happens(c)
	}
	return c
}

// What is stored with a change, besides its size.
var (
	unrecorded  = recommender.Change{} // as in the oldest stored history
	unexplained = recommender.Change{TargetsKnown: true}
	edited      = recommender.Change{Origin: recommender.OriginOwner}
	fallenBack  = recommender.Change{Origin: recommender.OriginTemplate}
)

func memoryFor(cause string) recommender.Change { return recommender.Change{MemoryCause: cause} }

func cpuFor(cause string) recommender.Change { return recommender.Change{CPUCause: cause} }

// changes returns a change of the size and the limits.
func changes(stored recommender.Change, change func(*size.Size, *size.Limits)) func(*container) {
	return func(c *container) {
		c.wait(2 * time.Second)
		change(&c.Current, &c.Limits)
		stored.Time, stored.Size, stored.Limits = c.Now, c.Current, c.Limits
		c.Changes = append(c.Changes, stored)
		c.wait(2 * time.Second)
	}
}

// getsMemory sets the request and any limit to so many GiB.
func getsMemory(gibibytes float64, stored recommender.Change) func(*container) {
	return changes(stored, func(s *size.Size, limits *size.Limits) {
		s.MemoryBytes = int64(gibibytes * float64(gib))
		if limits.MemoryBytes > 0 {
			limits.MemoryBytes = s.MemoryBytes
		}
	})
}

// getsCPU sets the request and any limit.
func getsCPU(millis int64, stored recommender.Change) func(*container) {
	return changes(stored, func(s *size.Size, limits *size.Limits) {
		s.CPUMillis = millis
		if limits.CPUMillis > 0 {
			limits.CPUMillis = millis
		}
	})
}

func passes(length time.Duration) func(*container) { return func(c *container) { c.idle(length) } }

// peaks has a container use so many GiB for one slot.
func peaks(gibibytes float64) func(*container) {
	return func(c *container) {
		usual := c.Usage[len(c.Usage)-1]
		c.use(int64(gibibytes * float64(gib)))
		c.wait(slot)
		c.use(usual.MemoryBytes)
	}
}

func hasNoLimit(c *container) { c.Limits.MemoryBytes, c.Changes[0].Limits.MemoryBytes = 0, 0 }

func isKilled(c *container) { c.kill() }

func thrashes(c *container) { c.thrash(0) }

// reportsSetting reports a setting of so many GiB, whose floor is a quarter more.
func reportsSetting(gibibytes float64) func(*container) {
	return func(c *container) { c.report(recommender.Setting{Bytes: int64(gibibytes * float64(gib))}) }
}

// wrongReport asks for more memory than a container has, however much that is.
func wrongReport(c *container) {
	if c.Limits.MemoryBytes == 0 {
		wrongEviction(c)
	} else {
		wrongSetting(c)
	}
}

// capFor returns how many GiB a copy of a container gets if a sign of shortage comes again after each raise.
func capFor(c container, sign func(*container)) float64 {
	c.Changes, c.Usage, c.Settings = slices.Clone(c.Changes), slices.Clone(c.Usage), slices.Clone(c.Settings)
	for had := int64(0); c.capacity() > had; {
		had = c.capacity()
		c.idle(time.Hour)
		sign(&c)
		c.applyWithCause()
	}
	return float64(c.capacity()) / float64(gib)
}

// capsCase is about a database that has had 4 GiB, and uses little of that. Amounts are in GiB, and 0 is not checked.
type capsCase struct {
	story            story
	withoutKill, all float64
}

func checkCaps(t *testing.T, cases map[string]capsCase) {
	t.Helper()
	for name, test := range cases {
		t.Run(name, func(t *testing.T) {
			c := test.story.tell(newDatabase(4096, 512, 0))
			if test.withoutKill > 0 {
				assert.InDelta(t, test.withoutKill, capFor(*c, (*container).approachLimit), 0, "the cap without a kill")
			}
			if test.all > 0 {
				assert.InDelta(t, test.all, capFor(*c, wrongReport), 0, "the cap on all raises")
			}
		})
	}
}

func TestCapsOnMemoryFollowTheAuthorAndTheCause(t *testing.T) {
	forKill, forUsage := memoryFor(reason.KilledForMemory), memoryFor(reason.NeedsMoreMemory)
	forSetting, lowered, pinned := memoryFor(reason.EngineSetting), memoryFor(reason.NeedsLessMemory), memoryFor(reason.Pinned)
	rescued := story{isKilled, getsMemory(5, forKill), isKilled, getsMemory(10, forKill), passes(time.Hour)}
	shrunk := slices.Concat(rescued, story{passes(9 * day), getsMemory(4, lowered), passes(time.Hour)})
	then := func(first story, more ...func(*container)) story { return slices.Concat(first, more) }
	had8 := func(c *container) { c.Original = recommender.Change{Size: memoryOf(8192)} }
	firstIsEdited := func(c *container) { c.Changes[0].Origin = recommender.OriginOwner }
	reachesCapWithGap := func(c *container) {
		c.policy.Step.MemoryBytes = gib
		changes(forUsage, func(s *size.Size, limits *size.Limits) { s.MemoryBytes, limits.MemoryBytes = 32*gib, 33*gib })(c)
	}
	isAdvised := func(c *container) {
		c.policy.Rule, c.Advice = external.Rule{MaxAge: day}, &recommender.Advice{Time: c.Now, Size: c.Current}
	}
	checkCaps(t, map[string]capsCase{
		"no change":                     {nil, 8, 32},
		"an older size of the owner's":  {story{had8}, 16, 64},
		"which the owner has replaced":  {story{had8, firstIsEdited}, 8, 32},
		"a person lowers it":            {story{getsMemory(2, edited)}, 4, 16},
		"Tidemark lowers it":            {story{getsMemory(2, lowered)}, 8, 32},
		"somebody lowers it":            {story{getsMemory(2, unexplained)}, 8, 32},
		"a pin":                         {story{getsMemory(12, pinned)}, 24, 96},
		"a pin that has ended":          {story{getsMemory(12, pinned), getsMemory(4, memoryFor(reason.PlanEnded))}, 8, 32},
		"a setting":                     {story{getsMemory(6, forSetting)}, 8, 32},
		"a pin lowers that":             {story{getsMemory(7, forSetting), getsMemory(6, pinned)}, 8, 32},
		"Tidemark lowers that":          {story{getsMemory(7, forSetting), getsMemory(6, lowered)}, 8, 32},
		"somebody lowers that":          {story{getsMemory(7, forSetting), getsMemory(6, unexplained)}, 8, 32},
		"a setting, after a kill":       {story{isKilled, getsMemory(6, forSetting)}, 12, 32},
		"kills":                         {rescued, 20, 32},
		"a scale-down after kills":      {then(rescued, getsMemory(7, lowered)), 14, 32},
		"ours goes below a kill":        {then(rescued, getsMemory(4.5, lowered)), 0, 32},
		"somebody goes below a kill":    {then(rescued, getsMemory(4.5, unexplained)), 0, 90}, // from the 11.25 that undo this
		"usage":                         {story{getsMemory(6, forUsage)}, 8, 32},
		"usage that grows slowly":       {story{getsMemory(10, forUsage)}, 20, 32},
		"a limit just above the cap":    {story{reachesCapWithGap}, 0, 33},
		"usage without a limit":         {story{hasNoLimit, getsMemory(6, forUsage)}, 0, 48},
		"an outside recommender":        {story{isAdvised, getsMemory(6, forUsage)}, 0, 48},
		"usage after a scale-down":      {then(shrunk, getsMemory(7, forUsage)), 14, 56},
		"usage after two of them":       {then(shrunk, getsMemory(3, lowered), getsMemory(7, forUsage)), 14, 56},
		"usage long after a scale-down": {then(shrunk, passes(9*day), getsMemory(7, forUsage)), 8, 32},
		"a kill reverts a scale-down":   {then(shrunk, isKilled, getsMemory(10, memoryFor(reason.ScaleDownReverted))), 20, 80},
		"a revert within an older series": {
			then(rescued, getsMemory(7, lowered), getsMemory(10, memoryFor(reason.ScaleDownReverted))), 20, 32,
		},
		"a late kill at an earlier limit": {story{getsMemory(8, edited), getsMemory(12, pinned), func(c *container) { c.killAt(4 * gib) }}, 0, 96},
	})
}

func TestCapsOnMemoryFollowTheSignalsIfNoCauseIsStored(t *testing.T) {
	gets := func(gibibytes float64) func(*container) { return getsMemory(gibibytes, unrecorded) }
	later := passes(time.Hour)
	requestsHalf := func(c *container) { c.Current.MemoryBytes, c.Changes[0].Size.MemoryBytes = 2*gib, 2*gib }
	keepsRatio := func(c *container) { c.policy.Limits = recommender.LimitsRatio }
	growsByHalf := changes(unrecorded, func(s *size.Size, limits *size.Limits) { s.MemoryBytes, limits.MemoryBytes = 3*gib, 6*gib })
	had16 := func(c *container) { c.Original = recommender.Change{Size: memoryOf(16384)} }
	checkCaps(t, map[string]capsCase{
		"nothing explains it":           {story{gets(5)}, 10, 40},
		"below the owner's size":        {story{had16, gets(5)}, 32, 128},
		"its usage is forgotten":        {story{gets(5), passes(8 * day)}, 8, 32},
		"high usage":                    {story{peaks(3), gets(5)}, 8, 32},
		"more than usage asks for":      {story{peaks(3), gets(7)}, 14, 56},
		"usage above the limit":         {story{peaks(5), gets(7)}, 8, 32},
		"more than that asks for":       {story{peaks(5), gets(12)}, 24, 96},
		"a kill":                        {story{isKilled, later, gets(6)}, 12, 32},
		"less than a kill asks for":     {story{isKilled, later, gets(4.5)}, 0, 32},
		"more than a kill asks for":     {story{isKilled, later, gets(12)}, 24, 96},
		"a kill that was answered":      {story{isKilled, later, gets(5), later, gets(8)}, 16, 64},
		"a crash loop":                  {story{isKilled, gets(12)}, 24, 32},
		"high usage in a crash loop":    {story{isKilled, gets(5), peaks(4), gets(7)}, 10, 32},
		"thrashing":                     {story{thrashes, gets(6)}, 8, 32},
		"more than thrashing asks for":  {story{thrashes, gets(12)}, 24, 96},
		"thrashing and a kill":          {story{thrashes, isKilled, gets(6)}, 12, 32},
		"a setting":                     {story{reportsSetting(8), gets(10)}, 0, 32},
		"a setting without a floor":     {story{reportsSetting(8), func(c *container) { c.Settings[0].FloorBytes = 0 }, gets(8)}, 0, 32},
		"less than a setting needs":     {story{reportsSetting(8), gets(6)}, 0, 48},
		"more than a setting needs":     {story{reportsSetting(8), gets(12)}, 0, 96},
		"a setting that had expired":    {story{reportsSetting(8), passes(2 * day), gets(10)}, 0, 80},
		"a setting that came later":     {story{gets(10), later, reportsSettingAt(8, 4*gib)}, 0, 80},
		"a setting that fits now":       {story{reportsSettingAt(4, 2*gib), gets(5)}, 0, 40},
		"a setting of a larger replica": {story{reportsSettingAt(8, 16*gib), gets(10)}, 0, 80},
		"high usage without a limit":    {story{hasNoLimit, peaks(5), gets(7)}, 0, 56},
		"a limit that keeps its ratio":  {story{requestsHalf, keepsRatio, peaks(2.2), growsByHalf}, 0, 32},
		"a limit that does not":         {story{requestsHalf, peaks(2.2), growsByHalf}, 0, 48},
		"a setting that fits":           {story{reportsSetting(4), gets(5)}, 0, 40},
		"a return to an earlier size":   {story{isKilled, gets(12), passes(9 * day), gets(6), later, gets(10), passes(day), gets(6)}, 12, 48},
	})
}

// reportsSettingAt is like reportsSetting, for a replica that has another limit than the service.
func reportsSettingAt(gibibytes float64, limit int64) func(*container) {
	return func(c *container) {
		reportsSetting(gibibytes)(c)
		c.Settings[0].LimitBytes = limit
	}
}

// A database gets 16 GiB, and is later scaled down to 4 GiB again.
func TestOnlyARaiseThatMayBeAPersonsLiftsTheCapsForGood(t *testing.T) {
	exported := recommender.Change{MemoryCause: reason.PolicySize, Origin: recommender.OriginOwner}
	for name, test := range map[string]struct {
		raise      recommender.Change
		wantAuthor recommender.Author
		wantCap    float64
	}{
		"an edit":                 {edited, recommender.AuthorPerson, 128},
		"no target explains it":   {unexplained, recommender.AuthorPerson, 128},
		"stored by release 0.3.0": {unrecorded, recommender.AuthorUnknown, 128},
		"the policy's minimum":    {memoryFor(reason.PolicySize), recommender.AuthorTidemark, 32},
		"an export of that":       {exported, recommender.AuthorTidemark, 32},
	} {
		t.Run(name, func(t *testing.T) {
			c := story{getsMemory(16, test.raise)}.tell(newDatabase(4096, 512, 0))
			require.Equal(t, test.wantAuthor, c.lastAuthor(size.Memory))
			assert.InDelta(t, 128, capFor(*c, wrongReport), 0, "the caps count from the raise while it lasts")

			story{passes(9 * day), getsMemory(4, memoryFor(reason.NeedsLessMemory)), passes(9 * day)}.tell(c)
			assert.InDelta(t, test.wantCap, capFor(*c, wrongReport), 0)
		})
	}
}
