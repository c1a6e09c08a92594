package main

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file has `tidemark evaluate` and `tidemark enqueue`. Both make the server evaluate services (containers of workloads), which
// computes new recommendations for them. evaluate waits for the results, and enqueue does not.

// evaluateCmd evaluates services now.
type evaluateCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	namespaceFlag
	outputFlags
	clientFlags
}

// Run prints the new recommendations.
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

// enqueueCmd asks for evaluations.
type enqueueCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	namespaceFlag
	clientFlags
}

// Run prints what has become of each request.
func (c *enqueueCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := client.Enqueue(ctx, &tidemarkv1.EnqueueRequest{Service: service})
		if err != nil {
			return err
		}
		outcome := "queued"
		if response.GetOutcome() == tidemarkv1.EnqueueOutcome_ENQUEUE_OUTCOME_MERGED {
			outcome = "already queued"
		}
		printLine(stdout, "%s: %s", service, outcome)
		return nil
	})
}

// evaluate calls the server's Evaluate, which blocks for as long as ClickHouse is down. If the call takes more than two seconds, evaluate
// prints the server's problems, and repeats that at growing intervals.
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
			status, _ := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{}) // If the server is unreachable, Evaluate fails too.
			for _, problem := range status.GetProblems() {
				notes.printf("  %s", problem)
			}
		}
	})
	return client.Evaluate(ctx, request)
}
