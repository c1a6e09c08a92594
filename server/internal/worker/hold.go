package worker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage"
)

// A service is one container of a workload. It is named tenant/name, where the tenant is usually a namespace. The recommender decides its
// size from its history and policy alone. That decision has a recommended size, and a target, which an agent applies to the pods.
//
// This file holds decisions back for causes that only the server knows. To hold a change back is to take it out of the target, and to add a
// reason that says why. Decision.Hold and HoldUntil do that for all changes, and HoldScaleDown only for scale-downs. Each evaluation calls
// these functions:
//
//   - hold stops all changes if the policy file or a label says so. It stops scale-downs after BlockScaleDowns, and if the server has
//     refused a size that was reported for the service.
//   - holdUncertain stops all changes but urgent raises if it is uncertain which policy the service has.
//   - holdUnconfirmed stops all changes if ClickHouse may lack the service's newest size.
//   - rescueFirst stops a scale-down that may be in the way of an urgent raise.
//   - holdCollision stops all changes if two services claim one workload, or two workloads are reported as one service.
//
// A new hold must not wait for the next evaluation. So the methods named Enforce apply it to the recommendations that are already
// published.

// HoldUntilLabel is the label that freezes a service until a day, such as "2026-12-24".
const HoldUntilLabel = "tidemark.dev/hold-until"

// subject is what the policy and the holds of a service depend on.
type subject struct {
	name     string
	workload *tidemarkv1.Workload
	labels   map[string]string
}

func (s subject) policy(policies *policy.Set) *recommender.Policy {
	return evaluation.PolicyFor(policies, s.name, s.workload, s.labels)
}

// BlockScaleDowns holds every scale-down back for a reason, until it is called with an empty one. It reports whether that is a change. Call
// EnforceHolds afterwards. The server uses it when it has lost data, or when another server may be scaling down too.
func (w *Worker) BlockScaleDowns(why recommender.Reason) (changed bool) {
	before := w.blocker()
	w.blocked.Store(&why)
	return why != before
}

func (w *Worker) blocker() recommender.Reason {
	if why := w.blocked.Load(); why != nil {
		return *why
	}
	return recommender.Reason{}
}

// EnforceHolds withdraws the published changes that the policy file's hold or BlockScaleDowns forbids. It needs no ClickHouse.
func (w *Worker) EnforceHolds() {
	if policies := w.Policies(); policies.Hold || w.blocker().Code != "" {
		w.amend(w.State.Names(), func(s subject, d *recommender.Decision) { w.hold(s, policies, d) })
	}
}

// EnforceHoldLabels withdraws the published changes of services that have just got a hold label. Their evaluation may be far back in the
// queue.
func (w *Worker) EnforceHoldLabels(services []storage.Service) {
	var held []string
	labels := map[string]map[string]string{}
	for _, service := range services {
		if len(labelHold(service.Labels)) == 0 {
			continue
		}
		if latest, err := w.State.Get(service.Name); err == nil && len(labelHold(latest.GetLabels())) == 0 {
			held, labels[service.Name] = append(held, service.Name), service.Labels
		}
	}
	w.amend(held, func(s subject, d *recommender.Decision) {
		s.labels = labels[s.name]
		w.hold(s, w.Policies(), d)
	})
}

// EnforceRefusal withdraws the published scale-down of a service after the server has refused a size that was reported for it. The service
// may have another size by now. w.Refusal must already return the reason.
func (w *Worker) EnforceRefusal(service string) {
	w.amend([]string{service}, func(s subject, d *recommender.Decision) { w.hold(s, w.Policies(), d) })
}

// EnforceUnconfirmed withdraws the published changes of services whose newest size the tables may lack, as after a restore from a backup.
// w.IsUnconfirmed must already return true for them.
func (w *Worker) EnforceUnconfirmed(services []string) { w.amend(services, holdUnconfirmed) }

func holdUnconfirmed(_ subject, d *recommender.Decision) {
	why := recommender.Reason{
		Code:    reason.SizeUnconfirmed,
		Message: "nothing is changed until a source confirms the present size, as the tables were restored or their replica is behind",
	}
	d.Hold(why)
	// Add the reason even if no change was held back. It keeps agents from repairing earlier resizes, and tells the next server to go on
	// with the hold.
	addReason(d, why)
}

// amend restricts published recommendations in the same way as fresh decisions.
func (w *Worker) amend(services []string, restrict func(subject, *recommender.Decision)) {
	w.State.Amend(services, func(r *tidemarkv1.Recommendation) bool { return restrictAPI(r, restrict) })
}

// hold applies the holds of the policy file, of labels, of BlockScaleDowns and of Refusal.
func (w *Worker) hold(s subject, policies *policy.Set, d *recommender.Decision) {
	reasons := labelHold(s.labels)
	day, _ := findHoldDay(s.labels)
	end, _ := time.Parse(time.DateOnly, day) // It is zero unless the label is a date.
	if policies.Hold || len(reasons) > 1 {   // Two reasons mean an invalid label. Neither hold has a known end.
		end = time.Time{}
	}
	if policies.Hold {
		reasons = []recommender.Reason{{Code: reason.Hold, Message: "all changes are on hold while " + policies.HoldCause}}
	}
	for _, why := range reasons {
		d.HoldUntil(why, end)
		// Add the reason even if no change was held back. Otherwise the Kubernetes agent would still repair pods that lack the current
		// size.
		addReason(d, why)
	}
	if why := w.blocker(); why.Code != "" {
		d.HoldScaleDown(s.policy(policies), why)
	}
	if w.Refusal == nil {
		return
	}
	if why := w.Refusal(s.name); why.Code != "" {
		d.HoldScaleDown(s.policy(policies), why)
		addReason(d, why) // After a restart, the refusal is restored from this stored reason.
	}
}

// labelHold returns why labels hold a service, if they do. A valid label gives one reason. A label that is misspelled or has no date gives
// two, and holds the service until it is corrected.
func labelHold(labels map[string]string) []recommender.Reason {
	invalid := func(format string, args ...any) []recommender.Reason {
		return []recommender.Reason{
			{Code: reason.HoldUntil, Message: "changes are on hold until " + HoldUntilLabel + " is corrected"},
			{Code: reason.HoldInvalid, Message: fmt.Sprintf(format, args...)},
		}
	}
	for name := range labels {
		// Catch misspellings such as tidemark.dev/hold. Restore undoes Prometheus' rewriting of label names to tidemark_dev_hold.
		if name != HoldUntilLabel && strings.HasPrefix(labelname.Restore(strings.ToLower(name)), "tidemark.dev/hold") {
			return invalid("the label %.80q is unknown: write %s", name, HoldUntilLabel)
		}
	}
	day, place := findHoldDay(labels)
	if place == "" {
		return nil
	}
	until, err := time.Parse(time.DateOnly, day)
	if err != nil {
		return invalid("%s is %.80q: write a date such as 2026-12-24", place, day)
	}
	if !time.Now().Before(until) {
		return nil
	}
	return []recommender.Reason{{Code: reason.HoldUntil, Message: "changes are on hold until " + day + " by " + place}}
}

// findHoldDay returns the value of the longest hold among the places where a team can set one, such as the workload and its namespace, and
// a description of that place. A value that is not a date holds longest.
func findHoldDay(labels map[string]string) (day, place string) {
	for _, origin := range labelname.Origins {
		value, ok := labels[string(origin)+labelname.HoldUntil]
		if !ok {
			continue
		}
		if _, err := time.Parse(time.DateOnly, value); err != nil {
			return value, origin.Describe(HoldUntilLabel)
		}
		if value > day {
			day, place = value, origin.Describe(HoldUntilLabel)
		}
	}
	return day, place
}

// checkPolicy fails if the service's policy is uncertain, as when a policy selects by a label that could not be read.
func (s subject) checkPolicy(policies *policy.Set) error {
	return evaluation.CheckPolicy(policies, s.name, s.workload, s.labels)
}

// policyForPins returns a policy under which a pin passes although the annotations of the workload cannot be read. A pin is a size that a
// person has chosen. The result is nil unless a pin is in force, and those annotations are the only reason why the policy is uncertain.
//
// The annotations have the settings of the workload's team, and without them the policy is uncertain. That normally holds all changes. But
// a team's settings never limit a pin, so they must not hold it back either. The returned policy treats those settings as invalid, which
// lets the pin pass and holds all other scale-downs.
func (s subject) policyForPins(policies *policy.Set, h *recommender.History) *recommender.Policy {
	isInForce := func(pin recommender.Pin) bool {
		return !pin.Start.After(h.Now) && (pin.End.IsZero() || pin.End.After(h.Now))
	}
	if !slices.ContainsFunc(h.Pins, isInForce) {
		return nil
	}
	// Check twice: as it is, and without the label that marks the annotations as unreadable. Only the first check may fail.
	unread := s.checkPolicy(policies)
	s.labels = maps.Clone(s.labels)
	delete(s.labels, labelname.AnnotationsMissing)
	if unread == nil || s.checkPolicy(policies) != nil {
		return nil
	}
	known := s.policy(policies)
	p := *known
	p.Central = cmp.Or(known.Central, known) // Central is the policy without the team's settings, which bounds the pin.
	p.Remarks = append(slices.Clip(p.Remarks), recommender.Reason{Code: reason.PolicyUncertain, Message: policy.PublicMessage(unread)})
	return &p
}

// holdUncertain holds changes back if the service may be meant to have another policy. An urgent raise (a rescue), as after an OOM kill,
// still passes. Nothing more is held if policyForPins has handled the case, and added the reason POLICY_UNCERTAIN.
func holdUncertain(s subject, policies *policy.Set, d *recommender.Decision) {
	isHandled := slices.ContainsFunc(d.Reasons, func(why recommender.Reason) bool { return why.Code == reason.PolicyUncertain })
	if err := s.checkPolicy(policies); err != nil && !isHandled {
		why := recommender.Reason{Code: reason.PolicyUncertain, Message: policy.PublicMessage(err)}
		if d.IsRescue() {
			d.HoldScaleDown(s.policy(policies), why)
		} else {
			d.Hold(why)
		}
		addReason(d, why)
	}
	if cause := s.labels[model.LabelsMissing]; cause == model.LabelsTooLarge || cause == model.LabelsNotUTF8 {
		addReason(d, recommender.Reason{Code: reason.LabelsDropped, Message: "some labels are ignored (" + cause +
			"): labels must be valid UTF-8, and at most 64 KiB together"})
	}
}

// rescueFirst holds back the scale-down of one resource while another needs an urgent raise, once an agent has failed to apply a change or
// refused it. The scale-down may be what the agent cannot do, and it must not block the raise.
func (w *Worker) rescueFirst(service string, p *recommender.Policy, d *recommender.Decision) {
	if !d.IsUrgent() || !d.Current.Exceeds(d.Target) {
		return
	}
	latest, _ := w.State.Get(service)                         // nil if it is new
	isSeparate := model.HasReason(latest, reason.RescueFirst) // It is held back already, and stays so until the raise is made.
	if isSeparate || model.IsObjection(latest.GetScalingReport()) {
		d.HoldScaleDown(p, recommender.Reason{
			Code:    reason.RescueFirst,
			Message: "scale-down deferred until the service has its urgent raise, as the agent's last change did not succeed",
		})
	}
}

// holdCollision keeps a service as it is while several workloads map to it, or its workload belongs to another service.
func (w *Worker) holdCollision(service string, h *storage.History, d *recommender.Decision) {
	var owner string
	// A service whose reporter has no right to the workload is hidden from agents anyway, and competes with nobody.
	if h.Labels[model.LabelOutOfScope] == "" {
		owner = w.State.Owner(service, h.Workload, h.Labels)
	}
	switch {
	case owner != "":
		other := "a service of another tenant"
		if model.Tenant(owner) == model.Tenant(service) {
			other = "the service " + owner
		}
		d.Reasons = []recommender.Reason{
			{Code: reason.NameCollision, Message: "its workload already is " + other +
				": delete the service that is outdated, or give each cluster a --cluster-name"},
			{Code: reason.WorkloadTaken, Message: "agents ignore it"},
		}
	// Conflict describes the workloads or pods that were reported under the same service name.
	case h.Conflict != "" && h.Labels[labelname.PodsDiffer] != "":
		d.Reasons = []recommender.Reason{
			{Code: reason.NameCollision, Message: h.Conflict + ", so no size fits them all: size them yourself, or give them the same memory"},
			{Code: reason.PodsDiffer, Message: "nothing is changed meanwhile, not even after an OOM kill"},
		}
	case h.Conflict != "":
		d.Reasons = []recommender.Reason{{Code: reason.NameCollision, Message: h.Conflict +
			"; tell them apart by {{.Kind}}, {{.APIGroup}} or {{.Cluster}} in the source's --service-name, and give each cluster a --cluster-name"}}
	default:
		return
	}
	// The data may be another workload's, so drop the recommended size and all that derives from it, and not only the target.
	d.Recommended, d.RecommendedLimits = d.Current, d.CurrentLimits
	d.Target, d.TargetLimits = d.Current, d.CurrentLimits
	d.Lasting.Recommended, d.Lasting.Target, d.StartupBoost = d.Lasting.Current, d.Lasting.Current, recommender.StartupBoost{}
	d.State, d.Groups, d.Floors, d.Partial = recommender.StateHeld, nil, nil, size.Size{}
	memory := d.Verdicts[size.Memory]
	d.Overrides, d.ManifestMemoryBytes, d.Verdicts = recommender.OverrideSizes{}, 0, [3]recommender.Verdict{}
	// Keep the cause, so that the service's team sees that an OOM kill goes unanswered.
	if memory.Urgent {
		d.Verdicts[size.Memory] = recommender.Verdict{Cause: memory.Cause, Urgent: true}
	}
}

// noteMissingAgent adds the reason NO_AGENT if no agent would apply a change. It holds nothing back.
func (w *Worker) noteMissingAgent(s subject, d *recommender.Decision) {
	isPending := d.Changes() || slices.ContainsFunc(d.Groups, func(g recommender.Group) bool { return g.Target.Replicas != g.Current.Replicas })
	if w.WhyUnserved == nil || !isPending {
		return
	}
	if why := w.WhyUnserved(&tidemarkv1.Recommendation{Service: s.name, Workload: s.workload, Labels: s.labels}); why != "" {
		addReason(d, recommender.Reason{Code: reason.NoAgent, Message: why})
	}
}

func addReason(d *recommender.Decision, why recommender.Reason) {
	if !slices.ContainsFunc(d.Reasons, func(r recommender.Reason) bool { return r.Code == why.Code }) {
		d.Reasons = append(d.Reasons, why)
	}
}
