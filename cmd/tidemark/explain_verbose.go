package main

import (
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

// printExplanation prints the sentences, all sizes, the arithmetic and the floors.
func printExplanation(out io.Writer, response *tidemarkv1.EvaluateResponse) error {
	r := response.GetRecommendation()
	sizes := table{}
	sizes.add("", "CPU", "MEMORY", "REPLICAS")
	for _, row := range []struct {
		name string
		size *tidemarkv1.Size
	}{
		{"current", r.GetCurrent()},
		{"needed", r.GetNeed()},
		{"recommended", r.GetRecommended()},
		{"provisional (not to apply yet)", r.GetProvisional()},
		{"target (to apply now)", r.GetTarget()},
	} {
		if row.size == nil {
			continue
		}
		cells := []string{"  " + row.name}
		for _, resource := range size.Resources {
			cells = append(cells, report.FormatAmount(resource, sizeOf(row.size).Get(resource)))
		}
		sizes.add(cells...)
	}
	if r.GetCurrentLimits() != nil {
		sizes.add("  current limits", report.FormatLimit(size.CPU, r.GetCurrentLimits()), report.FormatLimit(size.Memory, r.GetCurrentLimits()))
		sizes.add("  recommended limits", report.FormatLimit(size.CPU, r.GetRecommendedLimits()), report.FormatLimit(size.Memory, r.GetRecommendedLimits()))
		sizes.add("  target limits", report.FormatLimit(size.CPU, r.GetTargetLimits()), report.FormatLimit(size.Memory, r.GetTargetLimits()))
	}

	printSentences(out, r)
	printLine(out, "  policy %s", r.GetPolicy())
	if w := r.GetWorkload(); w != nil {
		printLine(out, "  container %s of %s", w.GetContainer(), model.DescribeWorkload(w))
	}
	printOverrides(out, response.GetOverrides(), 0)
	if err := sizes.flush(out); err != nil {
		return err
	}
	printTemporaryCPU(out, r)
	if err := printGroups(out, r.GetGroups()); err != nil {
		return err
	}
	if err := printTeamSettings(out, teamSettingsOf(response)); err != nil {
		return err
	}
	var steps table
	var others []*tidemarkv1.Step
	for _, step := range response.GetSteps() {
		i := slices.IndexFunc(size.Resources[:], func(r size.Resource) bool { return r.String() == step.GetName() })
		if i < 0 || len(step.GetLines()) == 0 {
			others = append(others, step)
		} else {
			addLines(&steps, size.Resources[i], step.GetLines())
		}
	}
	if err := steps.flush(out); err != nil {
		return err
	}
	for _, step := range others {
		printLine(out, "  %s: %s", step.GetName(), step.GetText())
	}
	for _, reason := range r.GetReasons() {
		if !slices.ContainsFunc(response.GetSteps(), func(s *tidemarkv1.Step) bool { return strings.Contains(s.GetText(), reason.GetMessage()) }) {
			printLine(out, "  %s: %s", reason.GetCode(), reason.GetMessage())
		}
	}
	return printFloors(out, response.GetFloors())
}

// printTemporaryCPU says what a service has without a surge, and what it gets for a start.
func printTemporaryCPU(out io.Writer, r *tidemarkv1.Recommendation) {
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

// printFloors lists the floors in force, and marks the one that decides each resource.
func printFloors(out io.Writer, floors []*tidemarkv1.Floor) error {
	if len(floors) == 0 {
		return nil
	}
	var rows table
	rows.add("    FLOOR", "AT LEAST", "UNTIL", "CAUSE")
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
			rows.add("  "+mark+" "+name, recommender.Amount(resource, floor.GetAmount()), until, floor.GetCause().GetCode()+": "+floor.GetCause().GetMessage())
		}
	}
	printLine(out, "  A floor with * decides. Where none has it, the rule asks for more than all of them.")
	return rows.flush(out)
}

// addLines adds a row for each line of a step, with the amounts before and after it.
func addLines(rows *table, resource size.Resource, lines []*tidemarkv1.StepLine) {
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
		rows.add("  "+resource.String()+":", amounts, line.GetText())
		before = after
	}
}
