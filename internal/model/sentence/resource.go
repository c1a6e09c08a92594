package sentence

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file finds the status of each resource of a service, and puts it into a clause such as "would lower memory from 4Gi to 2Gi because
// it used at most 1Gi, but it is pinned". summary.go makes the service's summary from the most important one.
//
// A service is one container of a workload. Its recommendation has up to three sizes beside the current one:
//   - The recommended size is what the service should have.
//   - The target is the part of that change which an agent, the component that resizes the pods, is asked to apply now.
//   - The provisional size is an estimate for a service of which too little is known to recommend a scale-down.
//
// An obstacle is what keeps the service from the recommended size, such as a pin (a size that a person has chosen). StateOf sorts obstacles
// into states: Waiting if one ends by itself, Blocked if it needs a person, Limited for a maximum, and a few more.

// status says what is happening to one resource of a service, or to one of its groups of replicas.
type status struct {
	kind     statusKind
	change   Change // that is under way or held back
	clause   string
	obstacle string // the code of the obstacle; empty while the change is under way
	isUrgent bool
}

// statusKind orders statuses, the most important first.
type statusKind int

const (
	shortAndBlocked statusKind = iota // the service is short of the resource, and gets no more
	underWay                          // the target changes it
	raiseHeld
	scaleDownHeld
	scaleDownEstimated // too little is known to recommend it
	kept               // no change is recommended, because a pin, a minimum or a past OOM kill keeps the amount
)

// statusOf returns the status of a resource. It returns false if the resource simply fits its usage.
//
// The first of these cases that applies gives the clause:
//   - The target changes the resource: "lowering memory ...". If no agent applies the target: "would lower memory ..., but ...".
//   - Nothing is in the way, so there is no status.
//   - The resource is at a maximum: "needs more memory ..., but ...".
//   - More CPU is recommended, but an HPA adds replicas instead: "keeps 500m of CPU, because ...".
//   - An obstacle holds the recommended change back: "would lower memory ..., but ...".
//   - Only the provisional size is lower: "would lower memory from 4Gi to about 2Gi ..., but ...".
//   - No change is recommended, because the obstacle keeps the amount up: "keeps 4Gi of memory, because ...".
func statusOf(r *tidemarkv1.Recommendation, resource size.Resource) (_ status, ok bool) {
	cause := CauseOf(r, resource)
	// These are the changes from the current size to each of the three others. The direction of a change is 0 if the amount stays.
	target := changeTo(r, resource, r.GetTarget(), r.GetTargetLimits())
	recommended := changeTo(r, resource, r.GetRecommended(), r.GetRecommendedLimits())
	estimate := changeTo(model.Lasting(r), resource, r.GetProvisional(), nil)
	estimate.isEstimate = true
	isUrgent := cause.GetUrgent() && !isBriefSurge(r, resource)

	switch obstacle := cause.GetObstacle(); {
	// The scale-down would need a restart, so only new pods get it.
	case resource == size.Memory && model.AwaitsRelease(r):
		return heldBack(target, clauseOf(reason.NextRelease, "")), true
	case target.direction() != 0:
		if refusal := whyNotApplied(r, target.direction()); refusal != nil {
			return heldBack(target, refusal).withUrgency(isUrgent), true
		}
		return status{kind: underWay, change: target, clause: describeAll(progressive, []Change{target}), isUrgent: cause.GetUrgent()}, true
	case obstacle == nil:
		return status{}, false
	case StateOf(obstacle.GetCode()) == Limited:
		return limited(target, obstacle).withUrgency(isUrgent), true
	case recommended.direction() == up && resource == size.CPU && obstacle.GetCode() == reason.Autoscaled: // Nobody has to act.
		clause := fmt.Sprintf("keeps %s, because its HPA adds replicas for more load", describeAmount(resource, target.From.Request))
		return status{kind: kept, change: target, clause: clause, obstacle: obstacle.GetCode()}, true
	case recommended.direction() != 0:
		// An agent has applied only a part of the last change, because of a constraint such as a quota. The rest waits for the cool-down
		// after that change, but would then meet the same constraint. So the constraint is the real obstacle.
		if obstacle.GetCode() == reason.CoolDown && model.Constraint(r) != "" && !sparesEarlierReleases(r) {
			obstacle = agentSays(r, reason.Constrained)
		}
		return heldBack(recommended, withInvalidSetting(r, obstacle)).withUrgency(isUrgent), true
	case estimate.direction() == down && cause.GetReason() != nil:
		s := heldBack(estimate, obstacle)
		s.kind = scaleDownEstimated
		return s, true
	default:
		clause := fmt.Sprintf("keeps %s, because %s", describeAmount(resource, target.From.Request), obstacle.GetMessage())
		return status{kind: kept, change: target, clause: clause, obstacle: obstacle.GetCode()}, true
	}
}

// withInvalidSetting adds a remark if the obstacle is the mode off or observe-only, and one of the settings that the workload's team has
// made in annotations is invalid. That setting may be the one that was meant to turn sizing on.
func withInvalidSetting(r *tidemarkv1.Recommendation, obstacle *tidemarkv1.Reason) *tidemarkv1.Reason {
	isMode := obstacle.GetCode() == reason.Off || obstacle.GetCode() == reason.ObserveOnly
	if !isMode || !model.HasReason(r, reason.TeamSettingInvalid) {
		return obstacle
	}
	return &tidemarkv1.Reason{Code: obstacle.GetCode(), Message: obstacle.GetMessage() + ", and a setting is wrong: see the Event InvalidSetting"}
}

// isBriefSurge reports whether a service only needs extra CPU for a surge of load, and has not been short of CPU for long. LastingCpu is
// set only while a recommendation has such CPU. Where Tidemark only observes and never resizes, most services have such moments, which are
// worth no warning.
func isBriefSurge(r *tidemarkv1.Recommendation, resource size.Resource) bool {
	return resource == size.CPU && r.GetLastingCpu() != nil && !model.HasReason(r, reason.CPUShortage)
}

// waitRank sorts the scale-downs that need a person before those that only wait. It returns 1 if a scale-down waits for something that ends
// without anybody's help, and otherwise 0.
func (s status) waitRank() int {
	if s.kind == scaleDownHeld && StateOf(s.obstacle) == Waiting {
		return 1
	}
	return 0
}

// needsPerson reports whether a scale-down, which is only estimated, waits for somebody to supply what is unknown.
func (s status) needsPerson() bool {
	return s.kind == scaleDownEstimated && StateOf(s.obstacle) == Blocked
}

// withUrgency makes a change that is held back the most important status if the service is short of the resource now.
func (s status) withUrgency(isUrgent bool) status {
	if isUrgent {
		s.kind, s.isUrgent = shortAndBlocked, true
	}
	return s
}

func heldBack(c Change, obstacle *tidemarkv1.Reason) status {
	s := status{kind: scaleDownHeld, change: c, obstacle: obstacle.GetCode(), clause: withObstacle(c.what(conditional), c.why(), obstacle)}
	if c.direction() == up {
		s.kind = raiseHeld
	}
	return s
}

// limited returns the status of a resource that is at the policy's maximum, or at a cap on raises.
func limited(c Change, obstacle *tidemarkv1.Reason) status {
	s := status{kind: raiseHeld, change: c, obstacle: obstacle.GetCode(), clause: obstacle.GetMessage()}
	if c.Cause != nil {
		s.clause = withObstacle("needs more "+c.Resource.String(), c.Cause.GetMessage(), obstacle)
	}
	return s
}

func withObstacle(what, why string, obstacle *tidemarkv1.Reason) string {
	if why != "" {
		what += " because " + why
	}
	return what + ", but " + obstacle.GetMessage()
}

func describeAmount(r size.Resource, amount int64) string {
	if r == size.Replicas {
		return model.DescribeAmounts(size.Size{Replicas: amount})
	}
	return FormatAmount(r, amount) + " of " + r.String()
}

// whyNotApplied returns what keeps agents from applying the part of a target that goes in one direction, or nil.
func whyNotApplied(r *tidemarkv1.Recommendation, direction int) *tidemarkv1.Reason {
	report := r.GetScalingReport()
	switch {
	// The agent's latest report is no obstacle in three cases: it is about another version of the recommendation, it is about no change at
	// all (a follow-up), or it only leaves a scale-down to new pods.
	case report.GetRevision() != r.GetRevision(), report.GetFollowUp(), model.AwaitsRelease(r):
	case sparesEarlierReleases(r): // All pods that need the raise get it.
	case report.GetConstraint() != "":
		return agentSays(r, reason.Constrained)
	case model.IsRejection(report.GetOutcome()):
		return agentSays(r, reason.ChangeRefused)
	case report.GetNotStarted() && direction == down: // A raise in the same target may be made already.
		return agentSays(r, "")
	}
	// The report names no obstacle, but there may be no agent at all.
	return firstReason(r, func(code string) bool { return code == reason.NoAgent })
}

// sparesEarlierReleases reports whether an agent gives a raise only to the pods of the release that needs it, as in a canary.
func sparesEarlierReleases(r *tidemarkv1.Recommendation) bool {
	return model.Constraint(r) == model.EarlierRelease
}

// agentSays quotes the agent's latest report. The Kubernetes agent begins its message with the name of the workload. That is cut off,
// because the reader of the sentence knows it.
func agentSays(r *tidemarkv1.Recommendation, code string) *tidemarkv1.Reason {
	w, message := r.GetWorkload(), model.AsReported(r.GetScalingReport()).GetMessage()
	message, isFromKubernetes := strings.CutPrefix(message, fmt.Sprintf("%s %s/%s: ", w.GetKind(), w.GetNamespace(), w.GetName()))
	if code == reason.Constrained { // Details and remedies follow the constraint, and run to several lines on a full node.
		message, _, _ = strings.Cut(message, "; ")
	}
	if code == reason.Constrained && isFromKubernetes { // That agent writes a constraint as a clause, which needs no introduction.
		return &tidemarkv1.Reason{Code: code, Message: quote(message)}
	}
	return &tidemarkv1.Reason{Code: code, Message: "its agent says: " + cmp.Or(quote(message), "that cannot be applied")}
}

// firstReason returns the clause of the most important reason whose code meets a condition, or nil.
func firstReason(r *tidemarkv1.Recommendation, meets func(code string) bool) *tidemarkv1.Reason {
	for _, why := range r.GetReasons() {
		if meets(why.GetCode()) {
			return clauseOf(why.GetCode(), why.GetMessage())
		}
	}
	return nil
}

// statusOfGroup returns the status of a group: a further set of replicas beside the service's own, with its own size. It returns false if
// the group has the recommended size, or if no reason says why it does not.
func statusOfGroup(r *tidemarkv1.Recommendation, g *tidemarkv1.Group) (_ status, ok bool) {
	current, next := model.SizeFromAPI(g.GetCurrent()), model.SizeFromAPI(g.GetTarget())
	obstacle := whyNotApplied(r, cmp.Compare(next.Replicas, current.Replicas))
	if next == current {
		// No change is under way, but one may be held back. BaseKept is only about the service's own replicas.
		next = model.SizeFromAPI(g.GetRecommended())
		obstacle = firstReason(r, func(code string) bool { return reason.IsWait(code) && code != reason.BaseKept })
		if next == current || obstacle == nil {
			return status{}, false
		}
	}
	what := fmt.Sprintf("the group %s from %d to %s", quote(g.GetName()), current.Replicas, describeAmount(size.Replicas, next.Replicas))
	code := reason.NeedsMoreReplicas
	switch {
	case next.Replicas == current.Replicas:
		what, code = "the replicas of the group "+quote(g.GetName()), reason.PolicySize
	case next.Replicas == 0:
		what, code = fmt.Sprintf("the group %s from %d to 0 replicas", quote(g.GetName()), current.Replicas), reason.NeedsLessReplicas
	case next.Replicas < current.Replicas:
		code = reason.NeedsLessReplicas
	}
	// The cause is the reason for this direction, or else a pin or a minimum, or else the policy itself.
	cause := cmp.Or(firstReason(r, func(other string) bool { return other == code }), firstReason(r, reason.IsOverride), clauseOf(reason.PolicySize, ""))
	change := Change{Resource: size.Replicas, Cause: cause}
	if obstacle != nil {
		return status{kind: scaleDownHeld, change: change, obstacle: obstacle.GetCode(), clause: withObstacle("would scale "+what, cause.GetMessage(), obstacle)}, true
	}
	return status{kind: underWay, change: change, clause: "scaling " + what + ", because " + cause.GetMessage()}, true
}
