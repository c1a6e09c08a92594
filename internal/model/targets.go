package model

import (
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/follow"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// When the size of a service (one container of a workload) changes, the component that watches it reports the new size, but does not know
// the cause. This file finds that cause in the targets. A target is an amount that Tidemark has asked for, with its cause. For example, a
// target of 12:00 asks for 2Gi because of an OOM kill. If the memory changes to 2Gi at 12:01, that change gets the OOM kill as its cause.
//
// There are three steps:
//  1. When a new revision (version) of a recommendation is stored, TargetOf returns the targets to store with it.
//  2. When the history of a service is read, Targets.Add collects the stored targets, and AddArrival notes the changes that were stored
//     late.
//  3. Causes.Add goes through the changes, and asks a follow.Matcher which target each of them has followed.
//
// Temporary CPU is added for a surge of load and taken back afterwards, and lasting CPU is the rest. Arrays of three are indexed by
// size.Resource. A Change of this package is a revision to store, while a recommender.Change is a change of size.

// Targets is what was asked of a service, by resource.
type Targets struct {
	ByResource [3]follow.Targets
	// CompleteAfter is the time after which no target is missing, or zero if any may be.
	CompleteAfter time.Time

	lateArrivals map[int64]time.Time // when changes were stored, by their own time in Unix milliseconds
}

// AddArrival records when a change was stored, if that was much later than the change is dated. The clock of its source may be wrong, and
// the time of arrival then tells which targets the change can have followed. A difference of up to follow.EarlyStep, ten minutes, is
// tolerated between clocks anyway.
func (t *Targets) AddArrival(changed, arrived time.Time) {
	if _, isKnown := t.lateArrivals[changed.UnixMilli()]; isKnown || arrived.Sub(changed) <= follow.EarlyStep {
		return
	}
	if t.lateArrivals == nil {
		t.lateArrivals = map[int64]time.Time{}
	}
	t.lateArrivals[changed.UnixMilli()] = arrived
}

// AdjustmentsToAPI returns an entry for each resource that the target of a decision changes.
func AdjustmentsToAPI(d *recommender.Decision) (converted []*tidemarkv1.Adjustment) {
	for _, r := range size.Resources {
		if a := d.Adjustment(r); a.Cause != "" {
			converted = append(converted, &tidemarkv1.Adjustment{Resource: ResourceKey(r), Cause: a.Cause, Urgent: a.Urgent, Temporary: a.Temporary})
		}
	}
	return converted
}

// TargetOf returns what a new revision of a recommendation asks of a resource, and whether that has to be stored as a target. It has to in
// three cases, of which only the first gives the target a cause:
//   - The revision changes the resource, and so has an Adjustment for it.
//   - The previous target no longer applies, and that has to be recorded (EndsTargets).
//   - The revision keeps temporary CPU, and so has a LastingCpu.
func TargetOf(c Change, resource size.Resource) (follow.Target, bool) {
	if c.Deleted || c.OnlyReport {
		return follow.Target{}, false
	}
	r := c.Recommendation
	t := follow.Target{
		Time: time.UnixMicro(r.GetRevision()), Cause: Adjustment(r, resource).GetCause(),
		Current: amountOf(resource, r.GetCurrent(), r.GetCurrentLimits()), Goal: amountOf(resource, r.GetTarget(), r.GetTargetLimits()),
	}
	endsLast := c.EndsTargets[resource]
	if resource == size.CPU {
		lasting := r.GetLastingCpu().GetTarget()
		t.Lasting = follow.Amount{Request: int64(lasting.GetRequestMillis()), Limit: int64(lasting.GetLimitMillis())}
		endsLast = endsLast || r.GetLastingCpu() != nil
	}
	return t, Adjustment(r, resource) != nil || endsLast
}

func amountOf(resource size.Resource, requests *tidemarkv1.Size, limits *tidemarkv1.Limits) follow.Amount {
	return follow.AmountOf(resource, SizeFromAPI(requests), LimitsFromAPI(limits))
}

// Add appends a stored target. It skips a target that only keeps temporary CPU, which has a lasting amount but no cause. The earlier target
// that added the CPU is then still in force.
func (t *Targets) Add(resource size.Resource, target follow.Target) {
	if target.Cause != "" || target.Lasting == (follow.Amount{}) {
		t.ByResource[resource].ForAgents = append(t.ByResource[resource].ForAgents, target)
	}
}

// CPUOf returns the CPU request and limit of a size.
func CPUOf(s size.Size, limits size.Limits) recommender.CPU {
	return recommender.CPU{RequestMillis: s.CPUMillis, LimitMillis: limits.CPUMillis}
}

// Causes finds the causes of a service's changes. It holds all state that later changes depend on, so a caller can keep a copy, and later
// continue from it without the earlier changes. The zero value is ready for use.
type Causes struct {
	matchers [3]follow.Matcher
	had      [3]follow.Amount // the last amounts that were not zero; a service that is deleted and made again changes from those
}

// Add sets the causes in a list of changes, oldest first. The first change only supplies the size to start from, so it must be the last
// change of the previous call. targets must reach back to follow.Lifetime before the second change, because a person may apply a target
// that late.
func (s *Causes) Add(changes []recommender.Change, targets *Targets) {
	for i := range changes {
		c := &changes[i]
		if i > 0 {
			// If no target of that time is missing, a change without a match is known not to have followed one.
			c.TargetsKnown = !targets.CompleteAfter.IsZero() && c.Time.After(targets.CompleteAfter)
		}
		for _, r := range size.Resources {
			amount := follow.AmountOf(r, c.Size, c.Limits)
			if amount == (follow.Amount{}) {
				continue
			}
			if i > 0 && amount != s.had[r] {
				setCause(c, r, s.match(r, changes[i-1:], targets))
			}
			s.had[r] = amount
		}
	}
}

// match returns the target that changes[1] has followed, where changes[0] is the size before it. It looks at the later changes to see
// whether the service returned to its earlier amount within minutes.
func (s *Causes) match(r size.Resource, changes []recommender.Change, targets *Targets) follow.Match {
	before, c, matcher := &changes[0], &changes[1], &s.matchers[r]
	matcher.Resource = r
	step := follow.Step{Time: c.Time, From: s.had[r], To: follow.AmountOf(r, c.Size, c.Limits), ByOwner: c.Origin == recommender.OriginOwner}
	step.Arrived = targets.lateArrivals[c.Time.UnixMilli()]
	const maxLookAhead = 20 // Without a bound, a flood of changes would take quadratic time.
	for _, next := range changes[2:min(len(changes), 2+maxLookAhead)] {
		if next.Time.Sub(c.Time) > follow.EarlyStep {
			break
		}
		if follow.AmountOf(r, next.Size, next.Limits) == step.From {
			step.Undone = next.Time
			break
		}
	}
	addsOrRemovesLimit := (step.From.Limit == 0) != (step.To.Limit == 0)
	limitsAreKnown := before.Limits.Known && c.Limits.Known
	if limitsAreKnown && addsOrRemovesLimit { // Tidemark never asks to add or remove a limit.
		matcher.Skip()
		return follow.Match{}
	}
	return matcher.Next(step, targets.ByResource[r])
}

func setCause(c *recommender.Change, r size.Resource, match follow.Match) {
	switch r {
	case size.CPU:
		c.CPUCause, c.LastingCPU = match.Cause, recommender.CPU{RequestMillis: match.Lasting.Request, LimitMillis: match.Lasting.Limit}
	case size.Memory:
		c.MemoryCause = match.Cause
	default:
		c.ReplicasCause = match.Cause
	}
	if !match.Time.IsZero() {
		c.Revision = max(c.Revision, match.Time.UnixMicro())
	}
}

var authors = map[recommender.Author]tidemarkv1.Author{
	recommender.AuthorPerson:   tidemarkv1.Author_AUTHOR_PERSON,
	recommender.AuthorTidemark: tidemarkv1.Author_AUTHOR_TIDEMARK,
	recommender.AuthorOverride: tidemarkv1.Author_AUTHOR_PLAN,
	recommender.AuthorTemplate: tidemarkv1.Author_AUTHOR_TEMPLATE,
}

// ResourceChanges returns the author and the cause for each resource that a change has changed.
func ResourceChanges(c recommender.Change, byResource [3]recommender.Author) (changes []*tidemarkv1.ResourceChange) {
	causes := [...]string{size.CPU: c.CPUCause, size.Memory: c.MemoryCause, size.Replicas: c.ReplicasCause}
	for _, r := range size.Resources {
		if byResource[r] != recommender.AuthorNone {
			changes = append(changes, &tidemarkv1.ResourceChange{Resource: ResourceKey(r), Author: authors[byResource[r]], Cause: causes[r]})
		}
	}
	return changes
}
