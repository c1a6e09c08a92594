package sentence

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file sums up a service in one state and one sentence, such as Waiting and "Would lower memory from 4Gi to 2Gi because it used at
// most 1Gi, but its last change is too recent." resource.go finds the status of each resource, and the most important status usually
// decides.
//
// A service is one container of a workload. A state is one of the constants below, and is about the whole service. A status is about one
// resource, and has one of these kinds, the most important first. The code compares kinds by this order, in which the first is the lowest.
//   - shortAndBlocked: the service is short of the resource now, and an obstacle keeps it from getting more.
//   - underWay: a change is being applied.
//   - raiseHeld, and then scaleDownHeld: an obstacle holds the recommended change back.
//   - scaleDownEstimated: a scale-down is likely, but too little is known to recommend it.
//   - kept: no change is recommended, because something such as a minimum keeps the amount up.
//
// A rescue is an urgent raise, such as after an OOM kill. A pin is a size that a person has chosen. The mode of a resource says whether
// Tidemark may change it. firstReason returns the most important reason of a recommendation whose code meets a condition, or nil.

// The states of a summary. Programs read them, so they never change.
const (
	Sized     = "Sized"     // it has the size that it should have
	Learning  = "Learning"  // too little of its usage is known
	Observing = "Observing" // the mode is observe-only
	Off       = "Off"       // the mode is off, or it has opted out
	UpOnly    = "UpOnly"    // the mode forbids its scale-down
	Resizing  = "Resizing"  // a change is under way
	Waiting   = "Waiting"   // a change will follow without anybody's help
	Held      = "Held"      // a person has stopped all changes
	Limited   = "Limited"   // it needs more than it may get
	Blocked   = "Blocked"   // a change needs a person
	Degraded  = "Degraded"  // replicas are down or missing, and no change will mend that
	Failed    = "Failed"    // it cannot be evaluated
)

// States are the only words for the state of a service that a person sees or types.
var States = []string{Sized, Learning, Observing, Off, UpOnly, Resizing, Waiting, Held, Limited, Blocked, Degraded, Failed}

// StateOf returns the state of a service whose change an obstacle holds back.
func StateOf(obstacle string) string {
	switch obstacle {
	case reason.Off:
		return Off
	case reason.UpOnly:
		return UpOnly
	case reason.ObserveOnly:
		return Observing
	case reason.Hold, reason.HoldUntil, reason.SizeUnconfirmed:
		return Held
	case reason.NewService, reason.MissingData:
		return Learning
	case reason.PolicyMaximum, reason.OOMCap, reason.MemoryCap, reason.ThrashingCap, reason.SettingTooSmall, reason.DirectReads:
		return Limited
	case "", reason.Brake, reason.RescueFirst, reason.CoolDown, reason.OutsideHours, reason.PlanAhead, reason.LargestChange,
		reason.TooManyRaises, reason.Pinned, reason.NextRelease:
		return Waiting
	default:
		return Blocked
	}
}

// Summarize says where a service stands. It depends on nothing but the recommendation, with the agent's report in it.
//
// The first of these cases that applies gives the summary:
//  1. No size was decided (withoutDecision).
//  2. A resource is urgently needed (ofStatuses).
//  3. Replicas are down (ofOutage).
//  4. Something explains the present size, and matters more than any change (ofSteady).
//  5. Otherwise the most important status decides (ofStatuses).
//
// In the last two cases, the state becomes Off or Observing if the modes allow no change and none is under way.
func Summarize(r *tidemarkv1.Recommendation) *tidemarkv1.Summary {
	if summary := withoutDecision(r); summary != nil {
		return summary
	}
	all := statuses(r)
	if len(all) > 0 && all[0].isUrgent { // A rescue, or its obstacle, also explains why replicas are down.
		summary := ofStatuses(r, all)
		// A workload that has opted out of resizing is still observed, so that its sizes can be exported to manifests. To its team, it is
		// off.
		if summary.GetState() == Observing && stateOfModes(r.GetModes()) == Off {
			summary.State = Off
		}
		return summary
	}
	if summary := ofOutage(r); summary != nil {
		return summary
	}
	summary := ofSteady(r, all)
	if summary == nil {
		summary = ofStatuses(r, all)
	}
	if summary.GetState() != Resizing {
		summary.State = cmp.Or(stateOfModes(r.GetModes()), summary.GetState())
	}
	// If a few busy pods decide the size of a whole DaemonSet, say so in a second sentence.
	if few := firstReason(r, isFewBusyPods); few != nil && summary.GetCode() != reason.FewBusyPods {
		summary.Sentence += " " + finish(few.GetMessage())
	}
	return summary
}

func isFewBusyPods(code string) bool { return code == reason.FewBusyPods }

// Remarks returns a sentence for each resource and group that the summary of a recommendation leaves out.
func Remarks(r *tidemarkv1.Recommendation) (sentences []string) {
	summary := r.GetSummary()
	if withoutDecision(r) != nil {
		return nil
	}
	for _, s := range statuses(r) {
		// The first three cases skip a status.
		switch {
		case s.kind == underWay && s.change.direction() != 0 && !summary.GetRescueBlocked(): // All resources of a target share one sentence.
		case s.kind == underWay && summary.GetState() == Blocked: // An agent objects to the target, which a preview does not show.
		case s.kind == kept && s.obstacle == summary.GetCode(): // The summary names that obstacle already.
		case !strings.Contains(summary.GetSentence(), finish(s.clause)):
			sentences = append(sentences, finish(s.clause))
		}
	}
	return sentences
}

func newSummary(state, code, clause string) *tidemarkv1.Summary {
	return &tidemarkv1.Summary{State: state, Code: code, Sentence: finish(clause)}
}

// withoutDecision returns the summary of a service for which no size has been decided, or nil.
func withoutDecision(r *tidemarkv1.Recommendation) *tidemarkv1.Summary {
	switch {
	case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING:
		return newSummary(Learning, "", "waits for its first evaluation")
	case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED && model.HasReason(r, reason.RowsMissing):
		return keepsSize(Failed, clauseOf(reason.RowsMissing, ""))
	case r.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED:
		return keepsSize(Failed, clauseOf(reason.EvaluationFailed, ""))
	case model.HasReason(r, reason.NameCollision):
		return ofCollision(r)
	case model.HasReason(r, reason.SizedElsewhere): // Other services size its pods, as for a DaemonSet with one for each node pool.
		elsewhere := firstReason(r, func(code string) bool { return code == reason.SizedElsewhere })
		return newSummary(cmp.Or(stateOfModes(r.GetModes()), Sized), elsewhere.GetCode(), elsewhere.GetMessage())
	default:
		return nil
	}
}

// ofCollision returns the summary for a service that shares its name with another workload, shares its workload with another service, or
// has pods that differ too much. It does not quote the reason, which may name the workload of another team.
func ofCollision(r *tidemarkv1.Recommendation) *tidemarkv1.Summary {
	obstacle := &tidemarkv1.Reason{Code: reason.NameCollision}
	switch {
	case model.HasReason(r, reason.WorkloadTaken):
		obstacle.Message = "another service sizes its workload"
		return keepsSize(Blocked, obstacle)
	case model.HasReason(r, reason.PodsDiffer):
		obstacle.Message = "its pods differ so much that no size fits them all"
	default:
		obstacle.Message = "another workload has the same name: rename one, or give one the annotation tidemark.dev/opt-out"
	}
	cause := CauseOf(r, size.Memory)
	if !cause.GetUrgent() {
		return keepsSize(Blocked, obstacle)
	}
	summary := newSummary(Blocked, obstacle.GetCode(), withObstacle("needs more memory", cause.GetReason().GetMessage(), obstacle))
	summary.RescueBlocked = true
	return summary
}

func keepsSize(state string, why *tidemarkv1.Reason) *tidemarkv1.Summary {
	return newSummary(state, why.GetCode(), "keeps its size, because "+why.GetMessage())
}

// statuses returns the status of each resource and group of a service, the most important first.
func statuses(r *tidemarkv1.Recommendation) (all []status) {
	for _, resource := range size.Resources {
		if s, ok := statusOf(r, resource); ok {
			all = append(all, s)
		}
	}
	for _, g := range r.GetGroups() {
		if s, ok := statusOfGroup(r, g); ok {
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(a, b status) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.waitRank(), b.waitRank()), byImportance(a.change, b.change))
	})
	return all
}

// ofStatuses returns the summary for the first status. Resources that change together share its sentence.
func ofStatuses(r *tidemarkv1.Recommendation, all []status) *tidemarkv1.Summary {
	first := all[0]
	// waitRank is 1 for a scale-down whose obstacle ends by itself, and otherwise 0.
	if i := slices.IndexFunc(all, status.needsPerson); i >= 0 && first.waitRank() > 0 {
		// The first scale-down only waits, while another needs a person. The state names the obstacle that will last, also if its
		// scale-down is only an estimate.
		first = all[i]
	}
	if first.kind != underWay {
		summary := newSummary(StateOf(first.obstacle), first.obstacle, first.clause)
		summary.RescueBlocked = first.kind == shortAndBlocked
		return summary
	}
	var changes []Change
	for _, s := range all {
		if s.kind == underWay {
			changes = append(changes, s.change)
		}
	}
	clause := cmp.Or(describeAll(progressive, changes), first.clause)
	if r.GetWorkload().GetKind() == "CronJob" {
		clause += "; that applies from its next pod on"
	}
	if sparesEarlierReleases(r) {
		clause += "; the pods of earlier releases do not need that, and keep their memory"
	}
	return newSummary(Resizing, first.change.Cause.GetCode(), clause)
}

// ofOutage returns the summary of a service whose replicas are down or missing, or nil.
func ofOutage(r *tidemarkv1.Recommendation) *tidemarkv1.Summary {
	if model.LacksReplicas(r) {
		return newSummary(Degraded, reason.ReplicasNotAtSize, "not all replicas run at its size, and "+agentSays(r, "").GetMessage())
	}
	why := firstReason(r, func(code string) bool { return code == reason.ChangeNotApplied || reason.IsCrashLoop(code) })
	if why == nil {
		return nil
	}
	if why.GetCode() != reason.ChangeNotApplied {
		return newSummary(Degraded, why.GetCode(), why.GetMessage())
	}
	// ChangeNotApplied says that the memory was raised, but one replica has not got the raise. If a hold on all changes or the mode off
	// keeps the agent from repairing that, the summary names this obstacle.
	const killed = "a replica is OOM-killed with less memory than the others have"
	obstacle := firstReason(r, reason.IsHold)
	if r.GetModes().GetMemory() == tidemarkv1.Mode_MODE_OFF {
		obstacle = &tidemarkv1.Reason{Code: reason.Off, Message: "sizing is turned off: raise the memory in its manifest"}
	}
	if obstacle == nil {
		return newSummary(Degraded, why.GetCode(), why.GetMessage())
	}
	summary := newSummary(StateOf(obstacle.GetCode()), obstacle.GetCode(), withObstacle(killed, "", obstacle))
	summary.RescueBlocked = true
	return summary
}

// ofSteady returns a summary that explains the present size of a service. It returns nil if the most important status, all[0], should give
// the summary instead. That is always so for a change under way, and for a raise that is held back. Otherwise the first of these applies:
//  1. All changes are on hold, the team has made an invalid setting, or the replicas are at their maximum.
//  2. Sizing is turned off, and no change is recommended.
//  3. The last change explains the size (explainsSize), or a release was rolled back.
//  4. A scale-down is held back or estimated, or too little usage is known. The result is nil.
//  5. Something keeps the amount of a resource up.
//  6. No resource has a status. The summary is then a general remark, down to "its size fits its usage".
func ofSteady(r *tidemarkv1.Recommendation, all []status) *tidemarkv1.Summary {
	if len(all) > 0 && all[0].kind <= raiseHeld {
		return nil
	}
	if hold := firstReason(r, reason.IsHold); hold != nil {
		return keepsSize(Held, hold)
	}
	if mistake := firstReason(r, func(code string) bool { return code == reason.TeamSettingInvalid }); mistake != nil {
		return newSummary(Blocked, mistake.GetCode(), mistake.GetMessage())
	}
	if full := firstReason(r, func(code string) bool { return code == reason.AtMaxReplicas }); full != nil {
		return newSummary(Limited, full.GetCode(), full.GetMessage())
	}
	recommendsNothing := len(all) == 0 || all[0].kind > scaleDownHeld
	if recommendsNothing && stateOfModes(r.GetModes()) == Off {
		return newSummary(Off, reason.Off, "sizing is turned off, so new pods get the size in its manifest")
	}
	if last := r.GetLastChange(); explainsSize(r, all) {
		if len(all) > 0 && all[0].kind == scaleDownHeld && all[0].waitRank() == 0 { // The state names the obstacle that will last.
			return &tidemarkv1.Summary{State: StateOf(all[0].obstacle), Code: all[0].obstacle, Sentence: last.GetSentence() + " " + finish(all[0].clause)}
		}
		return &tidemarkv1.Summary{State: Sized, Code: last.GetCode(), Sentence: last.GetSentence()}
	}
	if rollback := firstReason(r, func(code string) bool { return code == reason.RolledBack }); rollback != nil && recommendsNothing {
		// Only the pods of the release that was rolled back had more memory, so no stored change of the service tells of it.
		return newSummary(Sized, rollback.GetCode(), rollback.GetMessage())
	}
	if len(all) > 0 && all[0].kind != kept {
		return nil
	}
	if len(all) > 0 {
		if StateOf(all[0].obstacle) == Learning {
			return nil
		}
		return newSummary(Sized, all[0].obstacle, all[0].clause)
	}
	// A further group of replicas may be at its maximum. That has no status, and shows only in the reasons.
	if limit := firstReason(r, func(code string) bool { return code == reason.PolicyMaximum }); limit != nil {
		return newSummary(Limited, limit.GetCode(), limit.GetMessage())
	}
	if group := firstReason(r, func(code string) bool { return code == reason.IsGroup }); group != nil {
		return newSummary(Sized, group.GetCode(), group.GetMessage())
	}
	if unknown := firstReason(r, func(code string) bool { return code == reason.NoData }); unknown != nil {
		return newSummary(Learning, unknown.GetCode(), "keeps its size for now: "+unknown.GetMessage())
	}
	if few := firstReason(r, isFewBusyPods); few != nil {
		return newSummary(Sized, few.GetCode(), few.GetMessage())
	}
	if model.KindName(r.GetWorkload().GetKind()) == "DaemonSet" { // Its other pods may use far less.
		return newSummary(Sized, "", "its size fits the peaks of its busiest pod")
	}
	return newSummary(Sized, "", "its size fits its usage")
}

// explainsSize reports whether the last change is the best answer to why a service has its size. all has no raise and no change under way,
// so each status is either a kept amount or a scale-down that is not made.
func explainsSize(r *tidemarkv1.Recommendation, all []status) bool {
	code := r.GetLastChange().GetCode()
	if code == "" || stateOfModes(r.GetModes()) != "" {
		return false // Tidemark has not chosen the size, or may no longer change it.
	}
	if r.GetLastChange().GetOutdated() {
		return false // Its sentence names an amount that the service no longer has.
	}
	// People look right after a rescue or after they have set a minimum. A scale-down that has to wait is then beside the point.
	isAskedAbout := reason.IsOutOfMemory(code) || reason.IsShortage(code) || reason.IsOverride(code)
	// If a pin or a minimum has made the last change, that explains the size only while it still keeps the size. Assume that it is over,
	// until the loop finds a resource that it keeps. A revert is the change that ends a pin or a minimum, and needs no such check.
	isOverrideOver := reason.IsOverride(code) && !reason.IsRevert(code)
	for _, s := range all {
		switch state := StateOf(s.obstacle); {
		case s.kind == kept && s.obstacle == code:
			isOverrideOver = false
		case s.kind == kept && reason.IsOverride(s.obstacle): // Somebody has set another pin or minimum since.
			return false
		case s.kind == kept:
		case !isAskedAbout: // A scale-down that is held back matters more than an ordinary last change.
			return false
		case s.kind == scaleDownHeld && state == Blocked: // A person has to act, which matters more than any last change.
			return false
		}
	}
	return !isOverrideOver
}

// stateOfModes returns Off or Observing if the modes let Tidemark change neither CPU nor memory, and otherwise "".
func stateOfModes(modes *tidemarkv1.Modes) string {
	state := Off
	for _, mode := range []tidemarkv1.Mode{modes.GetCpu(), modes.GetMemory()} {
		switch mode {
		case tidemarkv1.Mode_MODE_OFF:
		case tidemarkv1.Mode_MODE_OBSERVE_ONLY:
			state = Observing
		default:
			return ""
		}
	}
	return state
}
