package follow_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// The cases are about CPU in millicores, and their times are minutes. A target's cause only serves as its name.

const day = 24 * 60

func at(minute int) time.Time { return time.Unix(1e9+60*int64(minute), 0) }

// both returns a request with an equal limit.
func both(amount int64) follow.Amount { return follow.Amount{Request: amount, Limit: amount} }

func amount(request, limit int64) follow.Amount { return follow.Amount{Request: request, Limit: limit} }

func newTarget(minute int, cause string, from, to follow.Amount) follow.Target {
	return follow.Target{Time: at(minute), Cause: cause, Current: from, Goal: to}
}

// withdrawal ends the target before it.
func withdrawal(minute int) follow.Target { return follow.Target{Time: at(minute)} }

// withLasting makes all of a target temporary that is beyond an amount.
func withLasting(target follow.Target, lasting int64) follow.Target {
	target.Lasting = both(lasting)
	return target
}

type targets = []follow.Target

// step is a change, and the match that it should get.
type step struct {
	minute  int
	to      follow.Amount
	cause   string
	lasting int64
	byOwner bool
	undone  int // the minute, or 0
	arrived int // likewise
}

// scenario is a series of changes, and the past targets that may explain them: those for agents, and those that were only recommended.
type scenario struct {
	forAgents, recommended targets
	steps                  []step // from a request and a limit of 2000
}

func check(t *testing.T, scenarios map[string]scenario) {
	t.Helper()
	for name, test := range scenarios {
		t.Run(name, func(t *testing.T) {
			matcher, from := follow.Matcher{Resource: size.CPU}, both(2000)
			for _, s := range test.steps {
				next := follow.Step{Time: at(s.minute), From: from, To: s.to, ByOwner: s.byOwner}
				if s.undone != 0 {
					next.Undone = at(s.undone)
				}
				if s.arrived != 0 {
					next.Arrived = at(s.arrived)
				}
				match := matcher.Next(next, follow.Targets{ForAgents: test.forAgents, Recommended: test.recommended})
				require.Equal(t, s.cause, match.Cause, "minute %d", s.minute)
				require.Equal(t, both(s.lasting), match.Lasting, "minute %d", s.minute)
				from = s.to
			}
		})
	}
}

var (
	up    = newTarget(0, "up", both(2000), both(3500))
	down  = newTarget(0, "down", both(2000), both(1000))
	surge = withLasting(newTarget(0, "surge", both(2000), both(4000)), 2000)
)

func TestStepTowardsATargetIsOurs(t *testing.T) {
	higherLimit := newTarget(0, "limit", both(2000), amount(2000, 5000))
	onlyRequest := newTarget(0, "request", amount(2000, 0), amount(3500, 0))
	check(t, map[string]scenario{
		"no target":                {steps: []step{{to: both(3500)}}},
		"in parts":                 {forAgents: targets{up}, steps: []step{{to: both(2500), cause: "up"}, {to: both(3500), cause: "up"}}},
		"rounded to a whole core":  {forAgents: targets{up}, steps: []step{{to: both(4000), cause: "up"}}},
		"beyond that":              {forAgents: targets{up}, steps: []step{{to: both(4100)}}},
		"on from the goal":         {forAgents: targets{up}, steps: []step{{to: both(3500), cause: "up"}, {to: both(3900)}}},
		"from below its start":     {forAgents: targets{up}, steps: []step{{to: both(1000)}, {to: both(1500)}}},
		"down in parts":            {forAgents: targets{down}, steps: []step{{to: both(1500), cause: "down"}, {to: both(1000), cause: "down"}}},
		"below the goal":           {forAgents: targets{down}, steps: []step{{to: both(900)}}},
		"from above its start":     {forAgents: targets{down}, steps: []step{{to: both(3000)}, {to: both(2500)}}},
		"a part of the limit":      {forAgents: targets{higherLimit}, steps: []step{{to: amount(2000, 3000), cause: "limit"}}},
		"with a limit of its own":  {forAgents: targets{up}, steps: []step{{to: amount(3500, 9000)}}},
		"with the limit's ratio":   {forAgents: targets{onlyRequest}, steps: []step{{to: both(3000), cause: "request"}}},
		"limits are unknown":       {forAgents: targets{up}, steps: []step{{to: amount(3500, 0), cause: "up", byOwner: true}}},
		"a target without a limit": {forAgents: targets{onlyRequest}, steps: []step{{to: both(3500), cause: "request", byOwner: true}}},
		"limits become known":      {forAgents: targets{up}, steps: []step{{to: amount(2000, 0)}, {to: amount(3000, 9000), cause: "up"}}},
		"a part by the owner":      {forAgents: targets{up}, steps: []step{{to: both(2500), byOwner: true}}},
		"all of it by the owner":   {forAgents: targets{up}, steps: []step{{to: both(3500), cause: "up", byOwner: true}}},
		"the same size again": {
			forAgents: targets{up, withdrawal(1)}, steps: []step{{to: both(2500), cause: "up"}, {minute: day, to: both(2501), cause: "up"}},
		},
		"the owner's millicore":  {forAgents: targets{up}, steps: []step{{to: both(2500), cause: "up"}, {to: both(2501), byOwner: true}}},
		"no request is no match": {forAgents: targets{higherLimit, newTarget(1, "none", both(2000), amount(0, 7000))}, steps: []step{{minute: 2, to: amount(0, 7000), byOwner: true}}},
	})
}

func TestTargetExplainsOnlyStepsOfItsTime(t *testing.T) {
	ended, later := targets{up, withdrawal(10)}, newTarget(5, "later", both(2000), both(3000))
	check(t, map[string]scenario{
		"a part just after its end":      {forAgents: ended, steps: []step{{minute: 60, to: both(2500), cause: "up"}}},
		"a part long after its end":      {forAgents: ended, steps: []step{{minute: 90, to: both(2500)}}},
		"a part after weeks":             {forAgents: targets{up}, steps: []step{{minute: 20 * day, to: both(2500)}}},
		"an export merged after days":    {forAgents: ended, steps: []step{{minute: 7 * day, to: both(3500), cause: "up", byOwner: true}}},
		"an export merged too late":      {forAgents: ended, steps: []step{{minute: 9 * day, to: both(3500), byOwner: true}}},
		"still the target after weeks":   {forAgents: targets{up}, steps: []step{{minute: 20 * day, to: both(3500), cause: "up"}}},
		"an old target for another size": {forAgents: targets{up}, steps: []step{{minute: 1, to: both(500)}, {minute: 20 * day, to: both(3500)}}},
		"an old target, replaced lately": {forAgents: targets{up, withdrawal(19 * day)}, steps: []step{{minute: 20 * day, to: both(3500)}}},
		"a slow clock":                   {forAgents: targets{up}, steps: []step{{minute: -9, to: both(3500), cause: "up"}}},
		"too early for a slow clock":     {forAgents: targets{up}, steps: []step{{minute: -11, to: both(3500)}}},
		"a target that has seen the step": {
			forAgents: targets{newTarget(0, "seen", both(3000), both(3001))}, steps: []step{{minute: -1, to: both(3000)}},
		},
		"an early scale-down":           {forAgents: targets{down}, steps: []step{{minute: -5, to: both(1000), cause: "down"}}},
		"undone after its target":       {forAgents: targets{down}, steps: []step{{minute: -5, to: both(1000), cause: "down", undone: 1}}},
		"undone before its target":      {forAgents: targets{down}, steps: []step{{minute: -5, to: both(1000), undone: -3}}},
		"a raise that is undone before": {forAgents: targets{up}, steps: []step{{minute: -5, to: both(3500), cause: "up", undone: -3}}},
		"the target that fits exactly":  {forAgents: targets{newTarget(-5, "earlier", both(2000), both(3000)), up}, steps: []step{{to: both(3000), cause: "earlier"}}},
		"the newer of two that fit":     {forAgents: targets{up, later}, steps: []step{{minute: 6, to: both(2500), cause: "later"}}},
		"back to an overtaken target": {
			forAgents: targets{up, later}, steps: []step{{minute: 6, to: both(3000), cause: "later"}, {minute: 7, to: both(3500)}},
		},
		"a target without a cause": {
			forAgents: targets{up, newTarget(1, "", both(2000), both(3500))}, steps: []step{{minute: 2, to: both(3500), cause: "up"}},
		},
		"the same, days later": {
			forAgents: targets{up, newTarget(1, "", both(2000), both(3500))}, steps: []step{{minute: day, to: both(3500), cause: "up"}},
		},
	})
}

func TestReachedTargetExplainsOnlyARepeatOfItsChange(t *testing.T) {
	raised, lowered := step{to: both(3500), cause: "up"}, step{to: both(1000), cause: "down"}
	check(t, map[string]scenario{
		"a raise after a fallback":      {forAgents: targets{up}, steps: []step{raised, {to: both(2000)}, raised}},
		"a scale-down after a fallback": {forAgents: targets{down}, steps: []step{lowered, {to: both(2000)}, lowered}},
		"down to the goal of a raise":   {forAgents: targets{up}, steps: []step{raised, {to: both(8000)}, {to: both(3500)}}},
		"up to the goal of a scale-down": {
			forAgents: targets{down}, steps: []step{lowered, {to: both(500)}, {to: both(1000)}},
		},
		"somebody's raise is taken back": {forAgents: targets{down}, steps: []step{lowered, {to: both(8000)}, {to: both(1000)}}},
		"the goal has not been reached": {
			forAgents: targets{up}, steps: []step{{to: both(2500), cause: "up"}, {to: both(8000)}, raised},
		},
		"temporary CPU is never spent": {
			forAgents: targets{surge},
			steps:     []step{{to: both(4000), cause: "surge", lasting: 2000}, {to: both(8000)}, {to: both(4000), cause: "surge", lasting: 2000}},
		},
	})
}

func TestReturnFromAScaleDownThatWasWithdrawnIsOurs(t *testing.T) {
	interrupted, finished := newTarget(2, "", both(2000), both(2000)), newTarget(2, "", both(1000), both(1000))
	lowered := step{minute: 2, to: both(1000), cause: "down"}
	check(t, map[string]scenario{
		"it was withdrawn":    {forAgents: targets{down, interrupted}, steps: []step{lowered, {minute: 3, to: both(2000), cause: reason.Withdrawn}}},
		"it was finished":     {forAgents: targets{down, finished}, steps: []step{lowered, {minute: 3, to: both(2000)}}},
		"a person returns":    {forAgents: targets{down, interrupted}, steps: []step{lowered, {minute: 3, to: both(2000), byOwner: true}}},
		"it goes further":     {forAgents: targets{down, interrupted}, steps: []step{lowered, {minute: 3, to: both(3000)}}},
		"it returns too late": {forAgents: targets{down, interrupted}, steps: []step{lowered, {minute: 120, to: both(2000)}}},
	})
}

func TestTemporaryCPUKeepsItsLastingPart(t *testing.T) {
	const back = reason.CPUGivenBack
	surged := step{to: both(4000), cause: "surge", lasting: 2000}
	ended := targets{surge, withdrawal(1)}
	mixed := withLasting(newTarget(0, "mixed", both(2000), both(4000)), 3000)
	check(t, map[string]scenario{
		"a part":                  {forAgents: targets{surge}, steps: []step{{to: both(3000), cause: "surge", lasting: 2000}}},
		"only what is lasting":    {forAgents: targets{mixed}, steps: []step{{to: both(3000), cause: "mixed"}}},
		"less than that":          {forAgents: targets{mixed}, steps: []step{{to: both(2500), cause: "mixed"}}},
		"a new pod without it":    {forAgents: targets{mixed}, steps: []step{{to: both(4000), cause: "mixed", lasting: 3000}, {to: both(3000), cause: back}}},
		"the owner's lasting one": {forAgents: targets{mixed}, steps: []step{{to: both(8000)}, {to: both(3000), cause: back, byOwner: true}}},
		"a lasting scale-down":    {forAgents: targets{withLasting(down, 1000)}, steps: []step{{to: both(1000), cause: "down"}}},
		"a part of a scale-down":  {forAgents: targets{withLasting(down, 1000)}, steps: []step{{to: both(1500), cause: "down", lasting: 1000}}},
		"the lasting part of a target that comes a little later": {
			forAgents: targets{mixed}, steps: []step{{minute: -1, to: both(3000), cause: "mixed", byOwner: true}},
		},
		"a lasting raise, rounded": {
			forAgents: targets{withLasting(up, 3500)}, steps: []step{{to: both(4000), cause: "up"}},
		},
		"given back in parts": {
			forAgents: ended, steps: []step{surged, {minute: day, to: both(3000), cause: back, lasting: 2000}, {minute: 9 * day, to: both(2000), cause: back}},
		},
		"more than was temporary":    {forAgents: ended, steps: []step{surged, {minute: day, to: both(1000)}}},
		"lowered by the owner":       {forAgents: ended, steps: []step{surged, {minute: day, to: both(3000), byOwner: true}}},
		"raised further":             {forAgents: ended, steps: []step{surged, {minute: day, to: both(9000)}}},
		"an export of the lasting":   {forAgents: targets{mixed, withdrawal(1)}, steps: []step{{minute: day, to: both(3000), cause: "mixed", byOwner: true}}},
		"the owner's, just too late": {forAgents: ended, steps: []step{{minute: 2, to: both(4000), byOwner: true}}},
		"again after a later target": {
			forAgents: targets{surge, newTarget(1, "later", both(2000), both(2500))},
			steps:     []step{{minute: 2, to: both(2500), cause: "later"}, {minute: 3, to: both(4000), cause: "surge", lasting: 2000}},
		},
	})
}

func TestOnlyTheOwnerAppliesAScaleDownThatWasNeverATargetForAgents(t *testing.T) {
	advice := targets{down}
	check(t, map[string]scenario{
		"the owner":             {recommended: advice, steps: []step{{minute: day, to: both(1000), cause: "down", byOwner: true}}},
		"only its request":      {recommended: advice, steps: []step{{minute: day, to: amount(1000, 2000), cause: "down", byOwner: true}}},
		"somebody else":         {recommended: advice, steps: []step{{minute: day, to: both(1000)}}},
		"another size":          {recommended: advice, steps: []step{{minute: day, to: both(1200), byOwner: true}}},
		"with a higher limit":   {recommended: advice, steps: []step{{minute: day, to: amount(1000, 3000), byOwner: true}}},
		"before it was advised": {recommended: advice, steps: []step{{minute: -1, to: both(1000), byOwner: true}}},
		"as a raise":            {recommended: advice, steps: []step{{to: amount(500, 2000)}, {minute: day, to: both(1000), byOwner: true}}},
	})
}

func TestEachResourceHasItsOwnTolerance(t *testing.T) {
	const gib = 1 << 30
	for name, test := range map[string]struct {
		resource       size.Resource
		from, goal, to int64
		byOwner, want  bool
	}{
		"memory, nudged by pages": {resource: size.Memory, from: gib, goal: 2 * gib, to: 2*gib + 64<<10, byOwner: true, want: true},
		"memory, a MiB more":      {resource: size.Memory, from: gib, goal: 2 * gib, to: 2*gib + 1<<20, byOwner: true},
		"memory, a quarter more":  {resource: size.Memory, from: gib, goal: 4 * gib, to: 5 * gib, want: true},
		"memory, half more":       {resource: size.Memory, from: gib, goal: 4 * gib, to: 6 * gib},
		"the replicas":            {resource: size.Replicas, from: 2, goal: 4, to: 4, want: true},
		"one replica more":        {resource: size.Replicas, from: 2, goal: 4, to: 5},
	} {
		amountOf := func(value int64) follow.Amount {
			var s size.Size
			s.Set(test.resource, value)
			return follow.AmountOf(test.resource, s, size.Limits{Known: true, CPUMillis: 500, MemoryBytes: value})
		}
		matcher := follow.Matcher{Resource: test.resource}
		match := matcher.Next(follow.Step{Time: at(1), From: amountOf(test.from), To: amountOf(test.to), ByOwner: test.byOwner},
			follow.Targets{ForAgents: targets{newTarget(0, "up", amountOf(test.from), amountOf(test.goal))}})
		require.Equal(t, test.want, match.Cause != "", name)
	}
}

func TestAmountExceedsAnotherByItsRequestOrItsLimit(t *testing.T) {
	require.True(t, amount(1500, 2000).Exceeds(amount(1000, 3000)))
	require.True(t, amount(1000, 3000).Exceeds(amount(1500, 2000)))
	require.False(t, both(2000).Exceeds(both(2000)))
}

func TestSkippedStepEndsTemporaryCPU(t *testing.T) {
	matcher, past := follow.Matcher{Resource: size.CPU}, follow.Targets{ForAgents: targets{surge}}
	match := matcher.Next(follow.Step{Time: at(1), From: both(2000), To: both(4000)}, past)
	require.Equal(t, follow.Match{Cause: "surge", Time: at(0), Goal: both(4000), Lasting: both(2000)}, match)
	matcher.Skip()
	require.Zero(t, matcher.Next(follow.Step{Time: at(2), From: both(4000), To: both(3000)}, past))
}

func TestStepFromASlowClockIsMatchedByItsArrival(t *testing.T) {
	check(t, map[string]scenario{
		"two raises": {forAgents: targets{up, newTarget(5, "again", both(3500), both(6000))}, steps: []step{
			{minute: -300, arrived: 1, to: both(3500), cause: "up"}, {minute: -295, arrived: 6, to: both(6000), cause: "again"},
		}},
		"in parts": {forAgents: targets{up}, steps: []step{
			{minute: -300, arrived: 1, to: both(2500), cause: "up"}, {minute: -299, arrived: 2, to: both(3500), cause: "up"},
		}},
		"a surge":           {forAgents: targets{surge}, steps: []step{{minute: -300, arrived: 1, undone: -295, to: both(4000), cause: "surge", lasting: 2000}}},
		"a person's size":   {forAgents: targets{up}, steps: []step{{minute: -300, arrived: 1, to: both(9000)}}},
		"before its target": {forAgents: targets{up}, steps: []step{{minute: -300, arrived: -1, to: both(3500)}}},
		"an import from another size": {
			forAgents: targets{newTarget(0, "up", both(1000), both(3500))}, steps: []step{{minute: -day, arrived: 1, to: both(3500)}},
		},
	})
}
