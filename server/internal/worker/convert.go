package worker

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// This file converts the recommender's decisions into the messages of the API. A decision is about one service, which is a container of a
// workload. It has a recommended size, and a target, which an agent is to apply to the pods now. The two differ while a change is held
// back. The fields are documented in the proto files.

var (
	states = map[recommender.State]tidemarkv1.RecommendationState{
		recommender.StateOK:      tidemarkv1.RecommendationState_RECOMMENDATION_STATE_OK,
		recommender.StateHeld:    tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD,
		recommender.StateNoData:  tidemarkv1.RecommendationState_RECOMMENDATION_STATE_NO_DATA,
		recommender.StateLimited: tidemarkv1.RecommendationState_RECOMMENDATION_STATE_LIMITED,
	}
	disruptions = map[recommender.Disruption]tidemarkv1.Disruption{
		"":                            tidemarkv1.Disruption_DISRUPTION_ROLLING,
		recommender.DisruptionNone:    tidemarkv1.Disruption_DISRUPTION_NONE,
		recommender.DisruptionRolling: tidemarkv1.Disruption_DISRUPTION_ROLLING,
		recommender.DisruptionRestart: tidemarkv1.Disruption_DISRUPTION_RESTART,
	}
	modes = map[recommender.Mode]tidemarkv1.Mode{
		"":                          tidemarkv1.Mode_MODE_ENFORCE,
		recommender.ModeEnforce:     tidemarkv1.Mode_MODE_ENFORCE,
		recommender.ModeUpOnly:      tidemarkv1.Mode_MODE_UP_ONLY,
		recommender.ModeObserveOnly: tidemarkv1.Mode_MODE_OBSERVE_ONLY,
		recommender.ModeOff:         tidemarkv1.Mode_MODE_OFF,
	}
	apiTriggers = map[queue.Trigger]tidemarkv1.Trigger{
		queue.Periodic: tidemarkv1.Trigger_TRIGGER_PERIODIC,
		queue.Manual:   tidemarkv1.Trigger_TRIGGER_MANUAL,
		queue.Signal:   tidemarkv1.Trigger_TRIGGER_SIGNAL,
		queue.Surge:    tidemarkv1.Trigger_TRIGGER_SIGNAL,
	}
)

func toAPI(service string, h *model.History, p *recommender.Policy, d *recommender.Decision) *tidemarkv1.Recommendation {
	r := &tidemarkv1.Recommendation{
		Service: service, Labels: h.Labels, Policy: p.Name, Disruption: disruptions[d.Disruption], State: states[d.State],
		Current: model.SizeToAPI(d.Current), Need: model.SizeToAPI(d.Need),
		Recommended: model.SizeToAPI(d.Recommended), Target: model.SizeToAPI(d.Target),
		Workload: h.Workload, CurrentLimits: model.LimitsToAPI(d.CurrentLimits), TargetLimits: model.LimitsToAPI(d.TargetLimits),
		EvaluateTime: timestamppb.New(h.Now), Reasons: reasonsToAPI(d.Reasons), Groups: groupsToAPI(service, d.Groups),
		NeedsRestart: d.NeedsRestart, RecommendedLimits: model.LimitsToAPI(d.RecommendedLimits),
		Withheld: withheldToAPI(d.Withheld), SizesReplicas: new(d.SizesReplicas), Adjustments: model.AdjustmentsToAPI(d),
		LastingCpu: model.LastingToAPI(d.Lasting), MeanReplicas: h.MeanReplicas(), ReplicaGrowth: d.Replay.Growth, MovesWhenShort: p.MoveWhenShort,
		Modes: &tidemarkv1.Modes{Cpu: modes[d.Modes.CPU], Memory: modes[d.Modes.Memory]}, PolicyDisruption: disruptions[d.PolicyDisruption],
		KilledMemoryBytes: d.KilledMemoryBytes, ConfirmedKillMemoryBytes: labelname.Amount(h.Labels[labelname.ConfirmedKill]),
		Causes: sentence.Causes(d), DataTime: model.TimeToAPI(d.DataTime), InPlaceRefuseTime: model.TimeToAPI(h.InPlaceRefused),
		ManifestMemoryBytes: d.ManifestMemoryBytes, HasInPlaceAgent: h.HasInPlaceAgent && d.ManifestMemoryBytes > 0,
	}
	// After an OOM kill, tell the agent the most memory that a raise may have. Central is the policy without the settings of the workload's
	// team, or nil if there are none. A soft maximum is only a default, and is not sent.
	if central := cmp.Or(p.Central, p); d.KilledMemoryBytes > 0 && !central.SoftMax[size.Memory] {
		r.MaxMemoryBytes = central.Max.MemoryBytes
	}
	if used := d.FollowedUsage; used.Latest != (size.Size{}) {
		r.FollowedUsage = &tidemarkv1.FollowedUsage{Sustained: model.SizeToAPI(used.Sustained), Latest: model.SizeToAPI(used.Latest)}
	}
	if boost := d.StartupBoost; boost != (recommender.StartupBoost{}) {
		r.StartupBoost = &tidemarkv1.StartupBoost{Factor: boost.Factor, CpuMillis: int32(boost.CPUMillis), Duration: durationpb.New(boost.Duration)}
	}
	// The team has opted the workload out. With the mode off, agents leave new pods at the size in their manifest. The recommended size
	// stays, for those who export it to manifests.
	if _, isOptedOut := labelname.FindOptOut(h.Labels); isOptedOut {
		r.Modes, r.StartupBoost = &tidemarkv1.Modes{Cpu: tidemarkv1.Mode_MODE_OFF, Memory: tidemarkv1.Mode_MODE_OFF}, nil
	}
	if earlier := d.EarlierReleases; len(earlier.Names) > 0 {
		r.EarlierReleases = &tidemarkv1.EarlierReleases{Names: earlier.Names, MemoryBytes: earlier.MemoryBytes}
	}
	for _, a := range d.Advice {
		r.Advice = append(r.Advice, &tidemarkv1.Advice{
			Kind: string(a.Kind), Setting: a.Setting, Present: a.Present, Advised: a.Advised,
			FreedCpuMillis: a.FreedCPUMillis, FreedMemoryBytes: a.FreedMemoryBytes, Sentence: a.Sentence,
		})
	}
	if d.Provisional != (size.Size{}) {
		r.Provisional = model.SizeToAPI(d.Provisional)
	}
	if d.Partial != (size.Size{}) {
		r.Partial, r.PartialLimits = model.SizeToAPI(d.Partial), model.LimitsToAPI(d.PartialLimits)
	}
	// These sizes are set if the policy has minimums for certain hours, or a person has chosen a size for a limited time.
	if overrides := d.Overrides; overrides != (recommender.OverrideSizes{}) {
		r.Planned = &tidemarkv1.PlannedSizes{
			Manifest: model.SizeToAPI(overrides.Manifest), ManifestLimits: model.LimitsToAPI(overrides.ManifestLimits),
			MeanCurrent: model.SizeToAPI(overrides.MeanCurrent), MeanRecommended: model.SizeToAPI(overrides.MeanRecommended),
		}
	}
	return r
}

// lastChange describes the latest resize of a service, or returns nil.
func (w *Worker) lastChange(service string, h *model.History) *tidemarkv1.LastChange {
	return sentence.LastChange(&h.History, func() *tidemarkv1.Recommendation {
		published, _ := w.State.Get(service) // It is nil for a new service.
		return published
	})
}

// summarizePreview sets the summary of a preview, which is a recommendation that is not published. If the preview has the same target as
// the published recommendation, the summary takes the agent's report on that target into account.
func (w *Worker) summarizePreview(preview *tidemarkv1.Recommendation) {
	reported := proto.CloneOf(preview)
	if published, err := w.State.Get(preview.GetService()); err == nil && proto.Equal(published.GetTarget(), preview.GetTarget()) {
		reported.Revision, reported.ScalingReport = published.GetRevision(), published.GetScalingReport()
	}
	preview.Summary = sentence.Summarize(reported)
}

// restrictAPI holds back changes of a recommendation that is already published, and reports whether that has changed it.
//
// The functions that hold changes back, such as restrict, work on a recommender.Decision, but only the API message is stored. So
// restrictAPI rebuilds as much of the decision as they need, calls restrict, and copies the result back.
func restrictAPI(r *tidemarkv1.Recommendation, restrict func(subject, *recommender.Decision)) bool {
	d := recommender.Decision{
		Current: model.SizeFromAPI(r.GetCurrent()), CurrentLimits: model.LimitsFromAPI(r.GetCurrentLimits()),
		Target: model.SizeFromAPI(r.GetTarget()), TargetLimits: model.LimitsFromAPI(r.GetTargetLimits()),
		Recommended: model.SizeFromAPI(r.GetRecommended()), Reasons: make([]recommender.Reason, 0, len(r.GetReasons())+1),
		RecommendedLimits: model.LimitsFromAPI(r.GetRecommendedLimits()), Lasting: model.LastingFromAPI(r.GetLastingCpu()),
	}
	for _, resource := range size.Resources {
		d.Withheld[resource] = slices.Contains(r.GetWithheld(), model.ResourceKey(resource))
		a := model.Adjustment(r, resource)
		d.Adjustments[resource] = recommender.Adjustment{Cause: a.GetCause(), Urgent: a.GetUrgent(), Temporary: a.GetTemporary()}
		d.Verdicts[resource].Obstacle.Code = sentence.CauseOf(r, resource).GetObstacle().GetCode()
	}
	withheld := d.Withheld
	for _, why := range r.GetReasons() {
		d.Reasons = append(d.Reasons, recommender.Reason{Code: why.GetCode(), Message: why.GetMessage()})
	}
	for _, g := range r.GetGroups() {
		d.Groups = append(d.Groups, recommender.Group{Current: model.SizeFromAPI(g.GetCurrent()), Target: model.SizeFromAPI(g.GetTarget())})
	}
	restrict(subject{r.GetService(), r.GetWorkload(), r.GetLabels()}, &d)
	// Whatever restricts the target also adds a reason. So nothing has changed if there is no new reason, and no newly withheld resource.
	if len(d.Reasons) == len(r.GetReasons()) && d.Withheld == withheld {
		return false
	}
	r.Withheld, r.Adjustments, r.LastingCpu = withheldToAPI(d.Withheld), model.AdjustmentsToAPI(&d), model.LastingToAPI(d.Lasting)
	r.Target, r.TargetLimits, r.Reasons = model.SizeToAPI(d.Target), model.LimitsToAPI(d.TargetLimits), reasonsToAPI(d.Reasons)
	for i, g := range r.GetGroups() {
		g.Target = model.SizeToAPI(d.Groups[i].Target)
	}
	for _, resource := range size.Resources {
		cause, obstacle := sentence.CauseOf(r, resource), d.Verdicts[resource].Obstacle
		if cause != nil && obstacle.Code != cause.GetObstacle().GetCode() {
			cause.Obstacle = sentence.Clause(resource, obstacle)
		}
	}
	// restrict sets this if the only change left is temporary CPU, for which no pod may be restarted.
	if d.Disruption == recommender.DisruptionNone {
		r.Disruption = disruptions[d.Disruption]
	}
	r.State = cmp.Or(states[d.State], r.GetState())
	return true
}

// withheldToAPI names the resources whose recommended change should not be made by hand either.
func withheldToAPI(withheld [3]bool) (keys []string) {
	for _, resource := range size.Resources {
		if withheld[resource] {
			keys = append(keys, model.ResourceKey(resource))
		}
	}
	return keys
}

// floorsToAPI converts the lower bounds of a size, such as the memory that a past OOM kill calls for.
func floorsToAPI(floors []recommender.Floor) []*tidemarkv1.Floor {
	converted := make([]*tidemarkv1.Floor, len(floors))
	for i, floor := range floors {
		converted[i] = &tidemarkv1.Floor{
			Resource: model.ResourceKey(floor.Resource), Amount: floor.Amount, Limit: floor.Limit, Urgent: floor.Urgent, Decides: floor.Decides,
			Cause: &tidemarkv1.Reason{Code: floor.Cause.Code, Message: floor.Cause.Message}, Temporary: floor.Temporary, EndTime: model.TimeToAPI(floor.End),
		}
	}
	return converted
}

func reasonsToAPI(reasons []recommender.Reason) (converted []*tidemarkv1.Reason) {
	for _, why := range reasons {
		converted = append(converted, &tidemarkv1.Reason{Code: why.Code, Message: why.Message})
	}
	return converted
}

func stepsToAPI(steps []recommender.Step) []*tidemarkv1.Step {
	converted := make([]*tidemarkv1.Step, 0, len(steps))
	for _, step := range steps {
		values := make([]*tidemarkv1.Value, 0, len(step.Values))
		for _, value := range step.Values {
			values = append(values, &tidemarkv1.Value{Name: value.Name, Value: value.Value})
		}
		lines := make([]*tidemarkv1.StepLine, 0, len(step.Lines))
		for _, line := range step.Lines {
			lines = append(lines, &tidemarkv1.StepLine{Text: line.Text, Amount: line.Amount})
		}
		converted = append(converted, &tidemarkv1.Step{Name: step.Name, Text: step.Text, Values: values, Lines: lines})
	}
	return converted
}

// TriggersToAPI returns the triggers as the API has them.
func TriggersToAPI(triggers []queue.Trigger) []tidemarkv1.Trigger {
	converted := make([]tidemarkv1.Trigger, 0, len(triggers))
	for _, trigger := range triggers {
		if !slices.Contains(converted, apiTriggers[trigger]) {
			converted = append(converted, apiTriggers[trigger])
		}
	}
	return converted
}
