package main

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file prints the long form of an explanation, for `tidemark explain --verbose` and `tidemark scan --explain`. It shows how each
// amount of a service (one container of a workload) was computed from the usage, and lists the floors. A floor is the least that a service
// should have for one cause, such as a past OOM kill.

// printExplanation prints the state and its causes, all sizes, the steps of the computation and the floors.
func printExplanation(stdout io.Writer, response *tidemarkv1.EvaluateResponse) error {
	out := bufio.NewWriter(stdout)
	r := response.GetRecommendation()
	var sizes report.Table
	sizes.Add("", "CPU", "MEMORY", "REPLICAS")
	add := func(name string, s *tidemarkv1.Size) {
		if s != nil {
			sizes.Add(append([]string{"  " + name}, formatAmounts(s)...)...)
		}
	}
	add("current", r.GetCurrent())
	add("needed", r.GetNeed())
	add("recommended", r.GetRecommended())
	add("provisional (not to apply yet)", r.GetProvisional())
	add("target (to apply now)", r.GetTarget())
	if r.GetCurrentLimits() != nil {
		sizes.Add("  current limits", report.FormatLimit(size.CPU, r.GetCurrentLimits()), report.FormatLimit(size.Memory, r.GetCurrentLimits()))
		sizes.Add("  recommended limits", report.FormatLimit(size.CPU, r.GetRecommendedLimits()), report.FormatLimit(size.Memory, r.GetRecommendedLimits()))
		sizes.Add("  target limits", report.FormatLimit(size.CPU, r.GetTargetLimits()), report.FormatLimit(size.Memory, r.GetTargetLimits()))
	}

	printSentences(out, r)
	printLine(out, "  policy %s", r.GetPolicy())
	if w := r.GetWorkload(); w != nil {
		printLine(out, "  container %s of %s", w.GetContainer(), model.DescribeWorkload(w))
	}
	printOverrides(out, response.GetOverrides(), 0)
	fmt.Fprint(out, &sizes)
	printTemporaryCPU(out, r)
	printGroups(out, r.GetGroups())
	printTeamSettings(out, teamSettingsOf(response))
	// A step is one part of the computation. A step that is named after a resource and has lines of arithmetic goes into a table. The other
	// steps are printed below the table, as text.
	var steps report.Table
	var others []*tidemarkv1.Step
	for _, step := range response.GetSteps() {
		i := slices.IndexFunc(size.Resources[:], func(r size.Resource) bool { return r.String() == step.GetName() })
		if i < 0 || len(step.GetLines()) == 0 {
			others = append(others, step)
		} else {
			addLines(&steps, size.Resources[i], step.GetLines())
		}
	}
	fmt.Fprint(out, &steps)
	for _, step := range others {
		printLine(out, "  %s: %s", step.GetName(), step.GetText())
	}
	// Print the reasons that no step has quoted.
	for _, reason := range r.GetReasons() {
		if !slices.ContainsFunc(response.GetSteps(), func(s *tidemarkv1.Step) bool { return strings.Contains(s.GetText(), reason.GetMessage()) }) {
			printLine(out, "  %s: %s", reason.GetCode(), reason.GetMessage())
		}
	}
	printFloors(out, response.GetFloors())
	return out.Flush()
}

// printTemporaryCPU prints the CPU of a service without the temporary CPU that it has for a surge of load. It also prints the startup
// boost, which is extra CPU for new pods.
func printTemporaryCPU(out io.Writer, r *tidemarkv1.Recommendation) {
	// Lasting returns r itself if it has no temporary CPU, and otherwise a copy without that CPU.
	if lasting := model.Lasting(r); lasting != r {
		printLine(out, "  without temporary CPU: request %s, limit %s", formatChangeOrHeld(lasting, size.CPU), report.FormatLimit(size.CPU, lasting.GetTargetLimits()))
	}
	boost := r.GetStartupBoost()
	if boost == nil {
		return
	}
	amount, until := fmt.Sprintf("%g times the CPU", boost.GetFactor()), "a new pod is ready"
	if boost.GetCpuMillis() > 0 {
		amount = recommender.Amount(size.CPU, int64(boost.GetCpuMillis())) + " more"
	}
	if d := boost.GetDuration().AsDuration(); d > 0 {
		until = d.String() + " after " + until
	}
	printLine(out, "  startup boost: %s, until %s", amount, until)
}

// printFloors lists the floors in force. A star marks a floor that sets the recommended amount of its resource.
func printFloors(out io.Writer, floors []*tidemarkv1.Floor) {
	if len(floors) == 0 {
		return
	}
	var rows report.Table
	rows.Add("    FLOOR", "AT LEAST", "UNTIL", "CAUSE")
	for _, resource := range size.Resources {
		for _, floor := range floors {
			if floor.GetResource() != model.ResourceKey(resource) {
				continue
			}
			mark, name, until := " ", resource.String(), "its cause ends"
			if floor.GetDecides() {
				mark = "*"
			}
			if floor.GetLimit() {
				name += " limit"
			}
			if floor.GetTemporary() {
				name += " (temporary)"
			}
			if floor.GetEndTime() != nil {
				until = recommender.Date(floor.GetEndTime().AsTime())
			}
			rows.Add("  "+mark+" "+name, recommender.Amount(resource, floor.GetAmount()), until, floor.GetCause().GetCode()+": "+floor.GetCause().GetMessage())
		}
	}
	printLine(out, "  A floor with * decides. Where none has it, the rule asks for more than all of them.")
	fmt.Fprint(out, &rows)
}

// addLines adds a row for each line of a step, with the amounts before and after it.
func addLines(rows *report.Table, resource size.Resource, lines []*tidemarkv1.StepLine) {
	before := ""
	for _, line := range lines {
		after := "-"
		if line.GetAmount() > 0 {
			after = recommender.Amount(resource, line.GetAmount())
		}
		amounts := after
		if before != "" && before != after {
			amounts = before + " → " + after
		}
		rows.Add("  "+resource.String()+":", amounts, line.GetText())
		before = after
	}
}
