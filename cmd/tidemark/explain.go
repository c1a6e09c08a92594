package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/report"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// explainCmd is `tidemark explain`, which says why services have their recommendations. This file prints the short form, and
// explain_verbose.go the form for --verbose. A service is one container of a workload. Its recommended size is what it should have, and its
// target is the part of that change to apply now.
type explainCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	Output   string   `short:"o" default:"text" enum:"text,json,yaml" help:"Output format: ${enum}."`
	Verbose  bool     `env:"-" config:"-" help:"Also show all sizes, the arithmetic and the floors."`
	namespaceFlag
	clientFlags
}

// Run evaluates the services without publishing the results, and prints their causes.
func (c *explainCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	return c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := evaluate(ctx, client, notes, &tidemarkv1.EvaluateRequest{Service: service, Preview: true})
		if err != nil {
			return err
		}
		if c.Output != "text" {
			return printEncoded(stdout, c.Output, response)
		}
		if c.Verbose {
			return printExplanation(stdout, response)
		}
		return printSummary(stdout, response)
	})
}

// printSentences begins an explanation with the state, the cause for each resource, and the advice, which is what only the service's owner
// can change, such as a smaller heap.
func printSentences(out io.Writer, r *tidemarkv1.Recommendation) {
	summary := r.GetSummary()
	printLine(out, "%s (%s): %s", r.GetService(), summary.GetState(), summary.GetSentence())
	for _, remark := range sentence.Remarks(r) {
		printLine(out, "  %s", remark)
	}
	for _, advice := range r.GetAdvice() {
		printLine(out, "  Advice: %s", advice.GetSentence())
	}
}

// printSummary prints the short explanation: the state and its causes, the sizes that should change, and what the agents that apply them
// have reported. It ends with what people have set: overrides, which stop all changes or fix a size, and the team's annotations.
func printSummary(stdout io.Writer, response *tidemarkv1.EvaluateResponse) error {
	out := bufio.NewWriter(stdout)
	r := response.GetRecommendation()
	printSentences(out, r)
	printDifferences(out, r)
	printGroups(out, r.GetGroups())
	// A DaemonSet can be sized separately for each node pool. Each pool is then a service of its own, named SERVICE@POOL.
	if pools := kube.SplitOf(r.GetLabels()).Pools; len(pools) > 0 {
		main, _ := model.MainService(r.GetService(), r.GetWorkload())
		printLine(out, "  This is the size for all pods. To see that of a node pool, explain %s with one of %s.", model.PoolService(main, "POOL"), strings.Join(pools, ", "))
	}
	if last := r.GetLastChange(); last != nil && last.GetSentence() != r.GetSummary().GetSentence() {
		printLine(out, "  Last change, on %s: %s", recommender.Date(last.GetChangeTime().AsTime()), last.GetSentence())
	}
	for _, step := range response.GetSteps() {
		// The steps say how the recommendation came about. These two tell what the agent has reported, and what keeps it from applying the
		// target, such as a quota. The summary at the top quotes them only in part, or not at all.
		if step.GetName() == "agent" || step.GetName() == "constraint" {
			printLine(out, "  %s: %s", step.GetName(), step.GetText())
		}
	}
	printOverrides(out, response.GetOverrides(), 0)
	printTeamSettings(out, teamSettingsOf(response))
	printLine(out, "  Its policy is %s. --verbose shows the arithmetic and the floors.", r.GetPolicy())
	return out.Flush()
}

// printDifferences prints a row for each request or limit that should change.
func printDifferences(out io.Writer, r *tidemarkv1.Recommendation) {
	var rows report.Table
	add := func(name, current, recommended, target string) {
		if recommended == current && target == current {
			return
		}
		if rows.Len() == 0 {
			rows.Add("", "CURRENT", "RECOMMENDED", "TO APPLY NOW")
		}
		rows.Add("  "+name, current, recommended, target)
	}
	for _, resource := range size.Resources {
		// An amount of 0 is not set, and the current one stays.
		request := func(s *tidemarkv1.Size) string {
			return sentence.FormatAmount(resource, cmp.Or(model.SizeFromAPI(s).Get(resource), model.SizeFromAPI(r.GetCurrent()).Get(resource)))
		}
		limit := func(l *tidemarkv1.Limits) string {
			return sentence.FormatAmount(resource, model.LimitsFromAPI(l).Get(resource))
		}
		current, recommended := request(r.GetCurrent()), request(r.GetRecommended())
		// A provisional size is an estimate that is not applied, such as for a service that is too new to be scaled down.
		if recommended == current && request(r.GetProvisional()) != current {
			recommended = "about " + request(r.GetProvisional())
		}
		if resource == size.Replicas {
			add("replicas", current, recommended, request(r.GetTarget()))
			continue
		}
		add(resource.String()+" request", current, recommended, request(r.GetTarget()))
		add(resource.String()+" limit", limit(r.GetCurrentLimits()), limit(r.GetRecommendedLimits()), limit(r.GetTargetLimits()))
	}
	fmt.Fprint(out, &rows)
}

func teamSettingsOf(response *tidemarkv1.EvaluateResponse) (settings []policy.TeamSetting) {
	for _, s := range response.GetTeamSettings() {
		outcome := policy.TeamOutcome(strings.ToLower(enumName(s.GetOutcome(), "TEAM_SETTING_OUTCOME_")))
		settings = append(settings, policy.TeamSetting{Name: s.GetName(), Origin: s.GetOrigin(), Value: s.GetValue(), Outcome: outcome, Message: s.GetMessage()})
	}
	return settings
}

// printTeamSettings lists what a team has set, and why any of it does not apply as it was written.
func printTeamSettings(out io.Writer, settings []policy.TeamSetting) {
	if len(settings) == 0 {
		return
	}
	var rows report.Table
	rows.Add("  SET BY ITS TEAM", "ON", "VALUE", "OUTCOME")
	for _, s := range settings {
		outcome := string(s.Outcome)
		if s.Message != "" {
			outcome += ": " + s.Message
		}
		rows.Add("  "+s.Name, s.Origin, fmt.Sprintf("%.40s", s.Value), outcome)
	}
	fmt.Fprint(out, &rows)
}

// printGroups prints a row for each group, which is a set of additional replicas with a size of its own.
func printGroups(out io.Writer, groups []*tidemarkv1.Group) {
	var rows report.Table
	for i, g := range groups {
		if i == 0 {
			rows.Add("  GROUP", "CURRENT", "RECOMMENDED", "TARGET", "STORAGE", "CHANGED")
		}
		cells := []string{"  " + g.GetName()}
		for _, s := range []*tidemarkv1.Size{g.GetCurrent(), g.GetRecommended(), g.GetTarget()} {
			if s.GetReplicas() == 0 {
				cells = append(cells, "none")
			} else {
				cells = append(cells, formatSize(s))
			}
		}
		rows.Add(append(cells, report.FormatAmount(size.Memory, g.GetStorageBytes()), age(g.GetChangeTime()))...)
	}
	fmt.Fprint(out, &rows)
}
