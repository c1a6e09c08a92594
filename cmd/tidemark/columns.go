package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file formats recommendations for the tables of list, get, watch and savings. A recommendation is for one service, which is a
// container of a workload. It has several sizes, in each of which an amount of 0 is not set:
//
//   - Current is what the service has.
//   - Need is what its usage calls for, before bounds and rounding.
//   - Recommended is what it should have.
//   - Target is what to apply now. If it stays at Current although Recommended differs, the change is "held back".
//   - Provisional is an estimate that is never applied, such as for a service that is too new to be scaled down.
//
// For a service with 4 cores, the cell for CPU is one of these:
//
//   - "4": nothing should change.
//   - "4→2": the target is 2.
//   - "4→(2)": 2 is recommended, but held back.
//   - "4→(~2)": 2 is only provisional.

var recommendationColumns = []column[*tidemarkv1.Recommendation]{
	{"SERVICE", (*tidemarkv1.Recommendation).GetService},
	{"CPU", formatCPU},
	{"MEMORY", func(r *tidemarkv1.Recommendation) string { return formatChangeOrHeld(r, size.Memory) }},
	{"REPLICAS", func(r *tidemarkv1.Recommendation) string {
		return formatChangeOrHeld(r, size.Replicas) + formatGroups(r)
	}},
	{"STATE", formatState},
	{"EVALUATED", func(r *tidemarkv1.Recommendation) string { return age(r.GetEvaluateTime()) }},
	{"REASONS", reasonCodes},
}

var wideRecommendationColumns = []column[*tidemarkv1.Recommendation]{
	{"NEED", func(r *tidemarkv1.Recommendation) string { return formatSize(r.GetNeed()) }},
	{"RECOMMENDED", func(r *tidemarkv1.Recommendation) string { return formatSize(r.GetRecommended()) }},
	{"POLICY", func(r *tidemarkv1.Recommendation) string { return orDash(r.GetPolicy()) }},
	{"REVISION", func(r *tidemarkv1.Recommendation) string { return strconv.FormatInt(r.GetRevision(), 10) }},
	{"REPORTED", func(r *tidemarkv1.Recommendation) string {
		return enumName(r.GetScalingReport().GetOutcome(), outcomePrefix)
	}},
	{"LABELS", func(r *tidemarkv1.Recommendation) string {
		labels := make([]string, 0, len(r.GetLabels()))
		for _, name := range slices.Sorted(maps.Keys(r.GetLabels())) {
			labels = append(labels, name+"="+r.GetLabels()[name])
		}
		return orDash(strings.Join(labels, ","))
	}},
	{"LIMITS", func(r *tidemarkv1.Recommendation) string {
		return formatLimitChanges(r.GetCurrentLimits(), r.GetTargetLimits())
	}},
	{"CONTAINER", func(r *tidemarkv1.Recommendation) string { return orDash(r.GetWorkload().GetContainer()) }},
	{"RECOMMENDED-LIMITS", func(r *tidemarkv1.Recommendation) string {
		return formatLimitChanges(r.GetRecommendedLimits(), r.GetRecommendedLimits())
	}},
	{"AGENT-SAYS", formatAgentRefusal},
}

// formatState returns the state of a recommendation. A watch prints a service that was removed as a recommendation without a state, which
// is shown as GONE.
func formatState(r *tidemarkv1.Recommendation) string {
	return cmp.Or(r.GetSummary().GetState(), "GONE")
}

// formatAgentRefusal returns the message of the agent, the program that applies recommendations, if its last report tells of a problem.
// Otherwise it returns a dash. There are two kinds of problem:
//
//   - A replica is missing, or cannot get the size that the service has.
//   - The agent has not applied the target, or only a part of it. That counts only if the report is about the present version (revision) of
//     the recommendation.
func formatAgentRefusal(r *tidemarkv1.Recommendation) string {
	// If the server has overruled the outcome "applied", this restores what the agent has sent.
	report := model.AsReported(r.GetScalingReport())
	if model.LacksReplicas(r) {
		return orDash(report.GetMessage())
	}
	isDeferred := report.GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED
	hasObjected := isDeferred || model.IsRejection(report.GetOutcome()) || model.Refusal(r) != nil
	if !hasObjected || report.GetRevision() != r.GetRevision() {
		return "-"
	}
	return orDash(report.GetMessage())
}

func reasonCodes(r *tidemarkv1.Recommendation) string {
	var codes []string
	for _, why := range model.Reasons(r) {
		code := why.GetCode()
		// Name what keeps the agent from applying the target, such as a ResourceQuota.
		if code == reason.Constrained {
			code += "(" + model.Constraint(r) + ")"
		}
		if !slices.Contains(codes, code) { // CPU and memory often have the same reason.
			codes = append(codes, code)
		}
	}
	return orDash(strings.Join(codes, ","))
}

// formatChange formats the current amount of a resource, and the target if that differs: "2→4".
func formatChange(r *tidemarkv1.Recommendation, resource size.Resource) string {
	current, target := model.SizeFromAPI(r.GetCurrent()).Get(resource), model.SizeFromAPI(r.GetTarget()).Get(resource)
	isScaledToZero := r.GetCurrent() != nil && r.GetCurrent().GetReplicas() == 0
	if resource == size.Replicas && isScaledToZero {
		return "0"
	}
	if target == 0 || target == current {
		return report.FormatAmount(resource, current)
	}
	return report.FormatAmount(resource, current) + "→" + report.FormatAmount(resource, target)
}

// formatChangeOrHeld is like formatChange. If the target leaves the resource as it is, it shows in parentheses the amount that is held
// back, "4→(2)", or provisional, "4→(~2)".
func formatChangeOrHeld(r *tidemarkv1.Recommendation, resource size.Resource) string {
	text := formatChange(r, resource)
	if held, _ := heldAmount(r, resource); held != "" {
		text += "→(" + held + ")"
	}
	return text
}

// formatCPU is like formatChangeOrHeld, but also shows temporary CPU, which a service gets only for a surge of load. That CPU may be in the
// request, in the limit, or in both. The cell has no spaces:
//
//   - "1→2,temporary": a part of the target's request is temporary.
//   - "500m,limit:1→2,temporary": the request stays at 500m, and the limit rises for the surge.
//   - "500m,limit:2→1": the limit falls back after the surge.
func formatCPU(r *tidemarkv1.Recommendation) string {
	text, lasting := formatChangeOrHeld(r, size.CPU), model.Lasting(r) // lasting is r without the temporary CPU.
	request, limit := r.GetTarget().GetCpuMillis(), r.GetTargetLimits().GetCpuMillis()
	extraRequest, extraLimit := request > lasting.GetTarget().GetCpuMillis(), limit > lasting.GetTargetLimits().GetCpuMillis()
	movesOnlyLimit := model.CPULimitChange(r) != 0 && request == r.GetCurrent().GetCpuMillis()
	onlyLimitIsTemporary := extraLimit && !extraRequest
	if movesOnlyLimit || onlyLimitIsTemporary {
		text += ",limit:" + formatLimitChange(size.CPU, r.GetCurrentLimits(), r.GetTargetLimits())
	}
	if extraRequest || extraLimit {
		text += ",temporary"
	}
	return text
}

// heldAmount formats the amount that a table shows in parentheses. That is the recommended amount if it differs from the current one, or
// else the provisional amount. It returns "" if neither differs, or if the target changes the resource.
func heldAmount(r *tidemarkv1.Recommendation, resource size.Resource) (text string, isProvisional bool) {
	current := model.SizeFromAPI(r.GetCurrent()).Get(resource)
	differs := func(s *tidemarkv1.Size) bool { return cmp.Or(model.SizeFromAPI(s).Get(resource), current) != current }
	switch {
	case differs(r.GetTarget()):
		return "", false
	case differs(r.GetRecommended()):
		return report.FormatAmount(resource, model.SizeFromAPI(r.GetRecommended()).Get(resource)), false
	case differs(r.GetProvisional()):
		return "~" + report.FormatAmount(resource, model.SizeFromAPI(r.GetProvisional()).Get(resource)), true
	default:
		return "", false
	}
}

// legend remembers which marks a table has, to explain them below it.
type legend struct{ held, provisional bool }

func (l *legend) add(r *tidemarkv1.Recommendation) {
	for _, resource := range size.Resources {
		amount, isProvisional := heldAmount(r, resource)
		l.held, l.provisional = l.held || amount != "", l.provisional || isProvisional
	}
}

func (l *legend) print(notes notes) {
	if l.held {
		notes.printf("Sizes in parentheses are recommended, but held back.")
	}
	if l.provisional {
		notes.printf(report.ProvisionalNote)
	}
}

// formatEstimate is for the table of savings, which has no target. It formats the current amount of a resource, and the recommended or
// provisional one if that differs: "4→2", "4→~2".
func formatEstimate(s savings.Sized, resource size.Resource) string {
	r := &tidemarkv1.Recommendation{Current: s.GetCurrent(), Recommended: s.GetRecommended(), Provisional: s.GetProvisional()}
	if amount, _ := heldAmount(r, resource); amount != "" {
		return formatChange(r, resource) + "→" + amount
	}
	return formatChange(r, resource)
}

// formatTotalChange formats what all replicas of a service together would get more or less: "-1.5 cores, +56Mi". An amount that comes from
// a provisional size has a tilde, because the totals of the report leave it out.
func formatTotalChange(s savings.Sized) string {
	// saved includes provisional sizes, and counted does not. A positive saving is printed as a reduction.
	saved, counted := savings.EstimatedTotals(s).Saved(), savings.TotalsOf(s).Saved()
	sign := func(saved, counted float64) (prefix string) {
		if saved != counted {
			prefix = "~"
		}
		if saved > 0 {
			return prefix + "-"
		}
		return prefix + "+"
	}
	var parts []string
	if saved.CPUMillis != 0 {
		parts = append(parts, sign(saved.CPUMillis, counted.CPUMillis)+recommender.Amount(size.CPU, int64(math.Abs(saved.CPUMillis))))
	}
	if saved.MemoryBytes != 0 {
		parts = append(parts, sign(saved.MemoryBytes, counted.MemoryBytes)+report.FormatAmount(size.Memory, int64(math.Abs(saved.MemoryBytes))))
	}
	return orDash(strings.Join(parts, ", "))
}

// formatGroups formats the groups that have or will get replicas: "+small:3+large:0→1". A group is a set of additional replicas with a size
// of its own. The text follows the number of the service's own replicas.
func formatGroups(r *tidemarkv1.Recommendation) (text string) {
	for _, g := range r.GetGroups() {
		switch current, target := g.GetCurrent().GetReplicas(), g.GetTarget().GetReplicas(); {
		case current != target:
			text += fmt.Sprintf("+%s:%d→%d", g.GetName(), current, target)
		case current > 0:
			text += fmt.Sprintf("+%s:%d", g.GetName(), current)
		}
	}
	return text
}

// formatLimitChanges is like formatChange, for the limits of CPU and memory: "2/4Gi→5Gi".
func formatLimitChanges(from, to *tidemarkv1.Limits) string {
	return formatLimitChange(size.CPU, from, to) + "/" + formatLimitChange(size.Memory, from, to)
}

func formatLimitChange(resource size.Resource, from, to *tidemarkv1.Limits) string {
	text := report.FormatLimit(resource, from)
	if after := report.FormatLimit(resource, to); after != text && to != nil {
		text += "→" + after
	}
	return text
}

// formatSize prints a size in one word: "1500m/6Gi/3".
func formatSize(s *tidemarkv1.Size) string { return strings.Join(formatAmounts(s), "/") }

func formatAmounts(s *tidemarkv1.Size) (amounts []string) {
	for _, resource := range size.Resources {
		amounts = append(amounts, report.FormatAmount(resource, model.SizeFromAPI(s).Get(resource)))
	}
	return amounts
}

func orDash(text string) string { return cmp.Or(text, "-") }
