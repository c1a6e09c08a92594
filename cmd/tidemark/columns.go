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
// container of a workload, and has several sizes. The current size is what the service has, and the recommended size is what it should
// have. The target is the part of that change to apply now, so a recommended size that is not the target is held back. A provisional size
// is an estimate that is never applied, such as for a service that is too new to be scaled down. An amount of 0 means that it is not set.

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

// formatAgentRefusal returns the message with which an agent, the program that applies recommendations, has refused or deferred the present
// target or a part of it. It also returns a message that says that a replica is missing or cannot get its size. Otherwise it returns a
// dash.
func formatAgentRefusal(r *tidemarkv1.Recommendation) string {
	report := model.AsReported(r.GetScalingReport()) // with the agent's own outcome, which the server may have overruled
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

// formatCPU is like formatChangeOrHeld. It marks temporary CPU, which a service gets only for a surge of load, and adds the limit if that
// changes without the request. The cell has no spaces: "1→2,temporary", "500m,limit:1→2,temporary".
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

// heldAmount formats a recommended or provisional amount that is held back. It returns "" if there is none, or if the target changes the
// resource.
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

// formatEstimate formats the current amount of a resource, and the recommended or provisional one if that differs: "4→2", "4→~2".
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
