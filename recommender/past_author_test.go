package recommender_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// resizeByHand is a change that a source without origins reports, and that no target explains.
func (c *container) resizeByHand(to size.Size, limits size.Limits) {
	c.resize(to, limits, "")
	c.Changes[len(c.Changes)-1].TargetsKnown = true
}

func (c *container) lastAuthor(r size.Resource) recommender.Author {
	authors := recommender.Authors(&c.policy, &c.History)
	return authors[len(authors)-1][r]
}

// authorCase is about the last change of a pod that has had one core and 1 GiB.
type authorCase struct {
	story story
	want  recommender.Author
}

func checkAuthors(t *testing.T, r size.Resource, cases map[string]authorCase) {
	t.Helper()
	for name, test := range cases {
		c := test.story.tell(&newLoadedPod(t, "balanced", 1000, 1000).container)
		assert.Equal(t, test.want, c.lastAuthor(r), name)
	}
}

func pins(pin recommender.Pin, length time.Duration) func(*container) {
	return func(c *container) { c.pin(pin, length) }
}

func TestAuthorFollowsFromWhatIsStoredWithAChange(t *testing.T) {
	gets := func(request, limit int64, stored recommender.Change) func(*container) {
		return changes(stored, func(s *size.Size, limits *size.Limits) { s.MemoryBytes, limits.MemoryBytes = request*mib, limit*mib })
	}
	limitsBecomeUnknown := func(request int64) func(*container) {
		return changes(unexplained, func(s *size.Size, limits *size.Limits) { s.MemoryBytes, *limits = request*mib, size.Limits{} })
	}
	limitsBecomeKnown := changes(unexplained, func(_ *size.Size, limits *size.Limits) { *limits = size.Limits{Known: true, MemoryBytes: gib} })
	ours := memoryFor(reason.NeedsMoreMemory)
	checkAuthors(t, size.Memory, map[string]authorCase{
		"a target explains it":       {story{getsMemory(2, ours)}, recommender.AuthorTidemark},
		"a pin explains it":          {story{getsMemory(2, memoryFor(reason.Pinned))}, recommender.AuthorOverride},
		"a template":                 {story{getsMemory(2, fallenBack)}, recommender.AuthorTemplate},
		"an edit that lowers it":     {story{getsMemory(0.5, edited)}, recommender.AuthorPerson},
		"an unexplained raise":       {story{getsMemory(2, unexplained)}, recommender.AuthorPerson},
		"an unexplained scale-down":  {story{getsMemory(0.5, unexplained)}, recommender.AuthorUnknown},
		"a raise without a record":   {story{getsMemory(2, unrecorded)}, recommender.AuthorUnknown},
		"after a change with causes": {story{getsMemory(2, ours), getsMemory(3, unrecorded)}, recommender.AuthorPerson},
		"only a higher limit":        {story{gets(1024, 2048, unexplained)}, recommender.AuthorPerson},
		"the limit is removed":       {story{gets(1024, 0, unexplained)}, recommender.AuthorPerson},
		"a limit is added":           {story{gets(1024, 0, edited), gets(1024, 2048, unexplained)}, recommender.AuthorUnknown},
		"less, without a limit":      {story{gets(1024, 0, edited), gets(512, 0, unexplained)}, recommender.AuthorUnknown},
		"less, with unknown limits":  {story{limitsBecomeUnknown(512)}, recommender.AuthorUnknown},
		"the limits become unknown":  {story{limitsBecomeUnknown(1024)}, recommender.AuthorNone},
		"the limits become known":    {story{limitsBecomeUnknown(1024), limitsBecomeKnown}, recommender.AuthorNone},
		"the limit falls back":       {story{isKilled, gets(1024, 2048, unrecorded), gets(1024, 1024, unrecorded)}, recommender.AuthorTemplate},
		"a size that nobody chose":   {story{isKilled, getsMemory(0.5, fallenBack), getsMemory(2, ours), getsMemory(0.5, unexplained)}, recommender.AuthorUnknown},
		"stopped and started":        {story{gets(0, 0, unexplained), gets(1024, 1024, unexplained)}, recommender.AuthorNone},
	})

	scales := func(stored recommender.Change) story {
		return story{changes(stored, func(s *size.Size, _ *size.Limits) { s.Replicas++ })}
	}
	checkAuthors(t, size.Replicas, map[string]authorCase{
		"an autoscaler":            {scales(unexplained), recommender.AuthorUnknown},
		"beside a template's size": {scales(fallenBack), recommender.AuthorUnknown},
	})
}

func TestReturnToAnEarlierSizeIsAFallbackOnlyIfNobodyCanHaveWantedIt(t *testing.T) {
	gets := func(gibibytes float64) func(*container) { return getsMemory(gibibytes, unrecorded) }
	raisesRequest := changes(unexplained, func(s *size.Size, _ *size.Limits) { s.MemoryBytes += 256 * mib })
	lowersRequest := changes(edited, func(s *size.Size, _ *size.Limits) { s.MemoryBytes -= 512 * mib })
	for name, test := range map[string]struct {
		story story // its second change is the one in question
		want  recommender.Author
	}{
		"it was killed there":         {story{isKilled, gets(2), gets(1)}, recommender.AuthorTemplate},
		"it is killed only later":     {story{gets(2), gets(1), isKilled}, recommender.AuthorUnknown},
		"it is soon undone":           {story{gets(2), gets(1), passes(time.Minute), gets(2)}, recommender.AuthorTemplate},
		"the same without a limit":    {story{hasNoLimit, gets(2), gets(1), gets(2)}, recommender.AuthorTemplate},
		"it is undone much later":     {story{gets(2), gets(1), passes(2 * time.Hour), gets(2)}, recommender.AuthorUnknown},
		"another size follows":        {story{gets(2), gets(1), gets(3)}, recommender.AuthorUnknown},
		"it never had that size":      {story{isKilled, gets(2), gets(0.5)}, recommender.AuthorUnknown},
		"it was killed at less":       {story{gets(2), func(c *container) { c.killAt(512 * mib) }, gets(1)}, recommender.AuthorUnknown},
		"it is a raise":               {story{isKilled, gets(0.5), getsMemory(1, unexplained)}, recommender.AuthorPerson},
		"a raise that is soon undone": {story{gets(0.5), getsMemory(1, unexplained), gets(0.5)}, recommender.AuthorTemplate},
		"its source saw an edit":      {story{isKilled, gets(2), getsMemory(1, edited)}, recommender.AuthorPerson},
		"an undo has asked for it":    {story{isKilled, gets(2), getsMemory(1, memoryFor(reason.OwnersSize))}, recommender.AuthorPerson},
		"only the request changes":    {story{lowersRequest, raisesRequest}, recommender.AuthorPerson},
	} {
		c := test.story.tell(newDatabase(1024, 256, 0))
		assert.Equal(t, test.want, recommender.Authors(&c.policy, &c.History)[2][size.Memory], name)
	}
}

func TestRaiseOfCPUWithoutARecordIsOursOnlyAsAnAnswerToASignal(t *testing.T) {
	gets := func(millis int64) func(*container) { return getsCPU(millis, unrecorded) }
	isThrottled := func(c *container) { c.signalCPU(recommender.IncidentThrottled, c.Limits.CPUMillis) }
	checkAuthors(t, size.CPU, map[string]authorCase{
		"after a signal":           {story{isThrottled, gets(2000)}, recommender.AuthorTidemark},
		"beyond any answer":        {story{isThrottled, gets(9000)}, recommender.AuthorPerson},
		"from a raise of ours":     {story{isThrottled, gets(2000), isThrottled, gets(9000)}, recommender.AuthorTidemark},
		"back to the owner's size": {story{gets(9000), gets(1000), isThrottled, gets(9000)}, recommender.AuthorTidemark},
		"without a signal":         {story{gets(2000)}, recommender.AuthorUnknown},
		"long after a signal":      {story{isThrottled, passes(day), gets(2000)}, recommender.AuthorUnknown},
		"before a signal":          {story{gets(2000), passes(time.Hour), isThrottled}, recommender.AuthorUnknown},
		"after a signal of memory": {story{thrashes, gets(2000)}, recommender.AuthorUnknown},
		"a scale-down after one":   {story{isThrottled, gets(500)}, recommender.AuthorUnknown},
	})
	checkAuthors(t, size.Memory, map[string]authorCase{
		"memory after a signal of CPU": {story{isThrottled, getsMemory(2, unrecorded)}, recommender.AuthorUnknown},
	})
}

func TestChangeWithoutARecordBelongsToAnOverrideOnlyIfItFitsOne(t *testing.T) {
	gets := func(millis int64) func(*container) { return getsCPU(millis, unrecorded) }
	pinsCPU := func(millis int64) func(*container) {
		return pins(recommender.Pin{Size: size.Size{CPUMillis: millis}}, time.Hour)
	}
	pinsAtLeast := pins(recommender.Pin{Size: size.Size{CPUMillis: 500}, AtLeast: true}, time.Hour)
	pinsMemory := pins(recommender.Pin{Size: memoryOf(1024)}, day)
	hasMinimum := func(from, to int) func(*container) {
		return func(c *container) {
			c.policy.MinHours = []recommender.Minimum{{Hours: daily(from, to), Size: size.Size{CPUMillis: 4000}}}
		}
	}
	hasMaximum := func(c *container) { c.policy.Max.CPUMillis, c.policy.SoftMax[size.CPU] = 3000, false }
	const override, unknown = recommender.AuthorOverride, recommender.AuthorUnknown
	checkAuthors(t, size.CPU, map[string]authorCase{
		"up to a pin":                 {story{pinsCPU(4000), gets(4000)}, override},
		"a part of the way":           {story{pinsCPU(4000), gets(2000)}, override},
		"beyond a pin":                {story{pinsCPU(4000), gets(6000)}, unknown},
		"away from a pin":             {story{pinsCPU(4000), gets(500)}, unknown},
		"down to a pin":               {story{pinsCPU(500), gets(500)}, override},
		"below a pin":                 {story{pinsCPU(500), gets(250)}, unknown},
		"down to a pin of at least":   {story{pinsAtLeast, gets(500)}, unknown},
		"a pin of another resource":   {story{pinsMemory, gets(500)}, unknown},
		"its targets are known":       {story{pinsCPU(500), getsCPU(500, unexplained)}, unknown},
		"seconds before a pin":        {story{gets(2000), pinsCPU(4000)}, override},
		"minutes before a pin":        {story{gets(4000), passes(5 * time.Minute), pinsCPU(4000)}, unknown},
		"soon after a pin":            {story{pinsCPU(4000), passes(90 * time.Minute), gets(4000)}, override},
		"a part, soon after a pin":    {story{pinsCPU(4000), passes(90 * time.Minute), gets(2000)}, unknown},
		"long after a pin":            {story{pinsCPU(4000), passes(3 * time.Hour), gets(4000)}, unknown},
		"back after a pin":            {story{pinsMemory, pinsCPU(4000), gets(2000), gets(4000), passes(3 * time.Hour), gets(1000)}, override},
		"back from a template's size": {story{pinsCPU(4000), gets(4000), getsCPU(2000, fallenBack), passes(3 * time.Hour), gets(1000)}, override},
		"back during a pin":           {story{pinsCPU(4000), gets(4000), gets(1000)}, unknown},
		"back after another's change": {story{pinsCPU(4000), gets(4000), passes(3 * time.Hour), gets(6000), gets(1000)}, unknown},
		"up to a minimum":             {story{hasMinimum(8, 18), gets(4000)}, override},
		"as far as the maximum lets":  {story{hasMinimum(8, 18), hasMaximum, gets(3000)}, override},
		"less than a minimum":         {story{hasMinimum(8, 18), gets(2000)}, unknown},
		"more than a minimum":         {story{hasMinimum(8, 18), gets(6000)}, unknown},
		"outside its hours":           {story{hasMinimum(18, 22), gets(4000)}, unknown},
	})
}

func TestOnlyAChangeForAnOverrideStartsNoCoolDown(t *testing.T) {
	pinned, ours := getsCPU(4000, cpuFor(reason.Pinned)), getsCPU(4000, cpuFor(reason.NeedsMoreCPU))
	for name, test := range map[string]struct {
		story story
		waits bool
	}{
		"an override":            {story{pinned}, false},
		"Tidemark":               {story{ours}, true},
		"ours after an override": {story{getsCPU(2000, cpuFor(reason.Pinned)), ours}, true},
	} {
		c := test.story.tell(&newLoadedPod(t, "balanced", 1000, 1000).container)
		c.policy.Rule = fixed(size.Size{CPUMillis: 2000})
		d := c.decide()
		waits := slices.ContainsFunc(d.Reasons, func(r recommender.Reason) bool { return r.Code == reason.CoolDown })
		assert.Equal(t, test.waits, waits, "%s: %s", name, reasons(d))
	}
}

// A database has had 4 GiB. Each case ends with what an undo would restore, if anything.
func TestUndoTakesBackOnlyOurOwnChanges(t *testing.T) {
	ours, later := memoryFor(reason.NeedsLessMemory), passes(time.Hour)
	isBurstable := func(c *container) {
		c.policy.Rule, c.Current.MemoryBytes, c.Changes[0].Size.MemoryBytes = rules["burstable"], 2*gib, 2*gib
	}
	lowersRequest := changes(ours, func(s *size.Size, _ *size.Limits) { s.MemoryBytes = gib })
	for name, test := range map[string]struct {
		story story
		all   bool // since before the first change
		want  int64
	}{
		"the last of ours":             {story{getsMemory(3, ours), later, getsMemory(2, ours)}, false, 3 * gib},
		"all of ours":                  {story{getsMemory(3, ours), later, getsMemory(2, ours)}, true, 4 * gib},
		"none before a person's":       {story{getsMemory(3, ours), getsMemory(6, edited), getsMemory(2, ours)}, true, 6 * gib},
		"a template is in between":     {story{getsMemory(2, ours), getsMemory(3, fallenBack)}, false, 4 * gib},
		"CPU has changed later":        {story{getsMemory(2, ours), later, getsCPU(200, cpuFor(reason.NeedsMoreCPU))}, false, 0},
		"all, although CPU came later": {story{getsMemory(2, ours), later, getsCPU(200, cpuFor(reason.NeedsMoreCPU))}, true, 4 * gib},
		"a request that follows usage": {story{isBurstable, lowersRequest}, false, 2 * gib},
	} {
		c := test.story.tell(newDatabase(4096, 512, 0))
		var since time.Time
		if test.all {
			since = noon
		}
		pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, since)
		assert.Equal(t, test.want, pin.Size.MemoryBytes, name)
	}

	for rule, want := range map[string]int64{"balanced": 1000, "live": 0} {
		c := story{getsCPU(2000, cpuFor(reason.NeedsMoreCPU))}.tell(&newLoadedPod(t, rule, 1000, 1000).container)
		pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, time.Time{})
		assert.Equal(t, want, pin.Size.CPUMillis, "CPU under the rule %s", rule)
	}
}

func TestPastTargetsExplainOnlyChangesWithoutARecord(t *testing.T) {
	for name, test := range map[string]struct {
		stored recommender.Change
		want   int64
	}{
		"without a record":      {unrecorded, 4 * gib},
		"its targets are known": {unexplained, 0},
		"an undo has made it":   {memoryFor(reason.OwnersSize), 0},
	} {
		c := newDatabase(4096, 512, 0)
		past := []recommender.PastTarget{{Time: c.Now, Current: c.Current, Target: has(0.1, 2, 3)}}
		getsMemory(2, test.stored)(c)
		pin, _, _ := recommender.Undo(&c.policy, &c.History, past, time.Time{})
		assert.Equal(t, test.want, pin.Size.MemoryBytes, name)
	}
}

func TestRaiseByHandDuringASurgeHasOneAuthor(t *testing.T) {
	for name, isKnown := range map[string]bool{"with the targets": true, "without": false} {
		p := newLoadedPod(t, "balanced", 1000, 1000)
		p.signalCPU(recommender.IncidentThrottled, 1000)
		require.EqualValues(t, 2000, p.decide().Target.CPUMillis)
		p.wait(5 * time.Minute)
		p.resize(has(10, 1, 1), size.Limits{Known: true, CPUMillis: 10_000, MemoryBytes: gib}, "")
		p.Changes[1].TargetsKnown = isKnown
		require.Equal(t, recommender.AuthorPerson, p.lastAuthor(size.CPU), name)

		p.signalCPU(recommender.IncidentThrottled, 10_000)
		require.EqualValues(t, 20_000, p.decide().Target.CPUMillis, "%s: the cap counts from the person's size", name)
	}
}

func TestRaiseThatNoTargetExplainsStaysFor8Days(t *testing.T) {
	c := newBurstableDatabase(4096, 2600, 0)
	c.resizeByHand(has(0.1, 6, 3), size.Limits{Known: true, MemoryBytes: 6 * gib})
	require.Equal(t, recommender.AuthorPerson, c.lastAuthor(size.Memory))
	require.Equal(t, recommender.AuthorNone, c.lastAuthor(size.CPU))
	c.idle(7 * day)
	require.Equal(t, 6*gib, c.decide().Recommended.MemoryBytes)
	c.idle(day)
	require.Less(t, c.decide().Target.MemoryBytes, 4*gib)
}

func TestUndoLeavesWhatAPersonHasChangedSince(t *testing.T) {
	for name, happens := range map[string]func(*container){
		"a higher limit": func(c *container) {
			c.resizeByHand(c.Current, size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 32 * gib})
		},
		"no limit": func(c *container) { c.resizeByHand(c.Current, size.Limits{Known: true, CPUMillis: 100}) },
		"a new service": func(c *container) {
			c.resizeByHand(size.Size{}, size.Limits{})
			c.resizeByHand(has(0.1, 32, 3), size.Limits{Known: true, CPUMillis: 100, MemoryBytes: 32 * gib})
		},
		"a pin": func(c *container) {
			c.pin(recommender.Pin{Size: memoryOf(16384), AtLeast: true}, day)
			c.follow()
		},
	} {
		c := newDatabase(8192, 2048, 0)
		c.follow()
		pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, time.Time{})
		require.Equal(t, 8*gib, pin.Size.MemoryBytes, name)
		c.idle(time.Hour)
		happens(c)
		pin, _, _ = recommender.Undo(&c.policy, &c.History, nil, time.Time{})
		require.Zero(t, pin.Size, name)
	}
}

func TestUndoSinceTakesBackAllChangesOfThatTime(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	c.follow()
	c.idle(10 * day)
	since := c.Now
	undo := func() int64 {
		pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, since)
		return pin.Size.MemoryBytes
	}
	require.Zero(t, undo())
	for range 2 {
		c.idle(10 * time.Minute)
		c.kill()
		c.follow()
	}
	require.Equal(t, 2368*mib, undo())
}

func TestWhatAnUndoHasRestoredOutlastsItsRelease(t *testing.T) {
	c := newDatabase(8192, 2048, 0)
	c.follow()
	pin, _, _ := recommender.Undo(&c.policy, &c.History, nil, time.Time{})
	pin.Restores = true
	c.pin(pin, 0)
	c.follow()
	require.Equal(t, recommender.AuthorPerson, c.lastAuthor(size.Memory))
	again, _, _ := recommender.Undo(&c.policy, &c.History, nil, time.Time{})
	require.Equal(t, pin.Size, again.Size, "a second undo")

	c.Pins[0].End = c.Now
	c.idle(30 * day)
	require.Equal(t, 8*gib, c.decide().Target.MemoryBytes)
}

func TestDecisionAndUndoGoByTheSameAuthors(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		authors := recommender.Authors(p, h)
		pin, _, _ := recommender.Undo(p, h, nil, time.Time{})
		floors := recommender.FloorsByFunction(p, h)["raisedByOwner"]
		for _, r := range size.Resources {
			last, hasPerson := recommender.AuthorNone, false
			for _, all := range authors {
				hasPerson = hasPerson || all[r] == recommender.AuthorPerson
				if all[r] == recommender.AuthorPerson || all[r] == recommender.AuthorTidemark || all[r] == recommender.AuthorUnknown {
					last = all[r]
				}
			}
			if pin.Size.Get(r) > 0 && h.Changes[len(h.Changes)-1].LastingCPU == (recommender.CPU{}) {
				require.Equal(t, recommender.AuthorTidemark, last, "undo takes back %s", r)
			}
			for _, floor := range floors {
				require.True(t, floor.Resource != r || hasPerson, floor.Cause.Message)
			}
		}
	})
}
