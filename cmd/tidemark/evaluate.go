package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// evaluateCmd evaluates services now.
type evaluateCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	outputFlags
	clientFlags
}

// Run prints the fresh answers.
func (c *evaluateCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	rows := newPrinter(stdout, c.outputFlags, recommendationColumns, wideRecommendationColumns)
	err := c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := evaluate(ctx, client, notes, &tidemarkv1.EvaluateRequest{Service: service})
		if err != nil {
			return err
		}
		return rows.print(response.GetRecommendation())
	})
	return errors.Join(rows.flush(), err)
}

// evaluate calls Evaluate, which waits out an outage of ClickHouse. If that takes a while, it prints the server's problems.
func evaluate(
	ctx context.Context, client *tidemark.Client, notes notes, request *tidemarkv1.EvaluateRequest,
) (*tidemarkv1.EvaluateResponse, error) {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reporter.Go(func() {
		for delay := 2 * time.Second; ; delay = min(2*delay, time.Minute) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(delay):
			}
			notes.printf("waiting for the server to evaluate %s (Ctrl-C stops waiting)", request.GetService())
			status, _ := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{}) // the evaluation reports errors
			for _, problem := range status.GetProblems() {
				notes.printf("  %s", problem)
			}
		}
	})
	return client.Evaluate(ctx, request)
}

// explainCmd shows how recommendations were computed.
type explainCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	Output   string   `short:"o" default:"text" enum:"text,json,yaml" help:"Output format: ${enum}."`
	clientFlags
}

// Run evaluates the services without publishing the answers, and prints the steps.
func (c *explainCmd) Run(ctx context.Context, stdout io.Writer, notes notes) error {
	return c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := evaluate(ctx, client, notes, &tidemarkv1.EvaluateRequest{Service: service, Preview: true})
		if err != nil {
			return err
		}
		if c.Output != "text" {
			return printEncoded(stdout, c.Output, response)
		}
		return printExplanation(stdout, response)
	})
}

func printExplanation(out io.Writer, response *tidemarkv1.EvaluateResponse) error {
	r := response.GetRecommendation()
	sizes := table{}
	sizes.add("", "CPU", "MEMORY", "REPLICAS")
	for _, row := range []struct {
		name string
		size *tidemarkv1.Size
	}{
		{"current", r.GetCurrent()}, {"needed", r.GetNeed()}, {"recommended", r.GetRecommended()}, {"target (to apply now)", r.GetTarget()},
	} {
		cells := []string{"  " + row.name}
		for _, resource := range size.Resources {
			cells = append(cells, formatAmount(resource, sizeOf(row.size).Get(resource)))
		}
		sizes.add(cells...)
	}
	if r.GetCurrentLimits() != nil {
		sizes.add("  current limits", formatLimit(size.CPU, r.GetCurrentLimits()), formatLimit(size.Memory, r.GetCurrentLimits()))
		sizes.add("  target limits", formatLimit(size.CPU, r.GetTargetLimits()), formatLimit(size.Memory, r.GetTargetLimits()))
	}

	printLine(out, "%s  %s, policy %s", r.GetService(), enumName(r.GetState(), statePrefix), r.GetPolicy())
	if w := r.GetWorkload(); w != nil {
		printLine(out, "  container %s of %s", w.GetContainer(), model.DescribeWorkload(w))
	}
	if err := sizes.flush(out); err != nil {
		return err
	}
	if err := printGroups(out, r.GetGroups()); err != nil {
		return err
	}
	var steps strings.Builder
	for _, step := range response.GetSteps() {
		printLine(&steps, "  %s: %s", step.GetName(), step.GetText())
	}
	for _, reason := range r.GetReasons() {
		if !strings.Contains(steps.String(), printable(reason.GetMessage())) { // else a step has said so
			printLine(&steps, "  %s: %s", reason.GetCode(), reason.GetMessage())
		}
	}
	_, err := io.WriteString(out, steps.String())
	return err
}

func printGroups(out io.Writer, groups []*tidemarkv1.Group) error {
	rows := table{}
	for i, g := range groups {
		if i == 0 {
			rows.add("  GROUP", "CURRENT", "RECOMMENDED", "TARGET", "STORAGE", "CHANGED")
		}
		cells := []string{"  " + g.GetName()}
		for _, s := range []*tidemarkv1.Size{g.GetCurrent(), g.GetRecommended(), g.GetTarget()} {
			if s.GetReplicas() == 0 {
				cells = append(cells, "none")
			} else {
				cells = append(cells, formatSize(s))
			}
		}
		rows.add(append(cells, formatAmount(size.Memory, g.GetStorageBytes()), age(g.GetChangeTime()))...)
	}
	return rows.flush(out)
}
