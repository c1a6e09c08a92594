// Package external fetches advice from an outside recommender.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package external

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/nameglob"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// External asks an outside recommender about the size of each service, which is one container of a workload. It saves the advice to
// ClickHouse, where the server reads it for the services whose policy has the rule `external`. If the advice for a service has changed, the
// server is asked to evaluate that service at once.
type External struct {
	Server tidemarkv1.RecommendationServiceClient
	Tables interface {
		SaveAdvice(ctx context.Context, advice []model.Advice) error
	}
	// Ask asks about one service; the methods of an Endpoint are such functions.
	Ask func(ctx context.Context, service string) (recommender.Advice, error)
	// Services selects the services to ask about. A sidecar, whose name is like prod/web:proxy, is selected only by a pattern with a colon,
	// or by AllContainers.
	Services *tidemarkv1.Filter
	Interval time.Duration
	Logger   *slog.Logger
	Monitor  *monitor.Monitor // optional

	advised map[string]size.Size // the last saved advice for each service
}

// Run works until the context ends.
func (e *External) Run(ctx context.Context) {
	e.advised = map[string]size.Size{}
	poll.Repeat(ctx, e.Interval, e.Logger, poll.Monitored(e.Monitor, "advice", e.askAll))
}

// askAll asks about every service once. Slow or invalid answers do not delay other services. The questions run in parallel, and one
// goroutine saves the answers in batches as they arrive.
func (e *External) askAll(ctx context.Context) error {
	var services []string
	// A group is a set of extra replicas beside a service's own. Advice for a group is useless if the service's policy has none, which is
	// known once the service has been evaluated (its revision is above 0).
	hasNoGroups := map[string]bool{}
	err := poll.List(ctx, e.Server, e.Services, func(r *tidemarkv1.Recommendation) {
		if e.wants(r) {
			services = append(services, r.GetService())
			hasNoGroups[r.GetService()] = r.GetRevision() > 0 && len(r.GetGroups()) == 0
		}
	})
	if err != nil {
		return err
	}
	slices.Sort(services)
	maps.DeleteFunc(e.advised, func(service string, _ size.Size) bool {
		_, found := slices.BinarySearch(services, service)
		return !found
	})
	answers := make(chan model.Advice)
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return e.saveAll(ctx, answers) })

	var failed atomic.Int64
	var useless atomic.Pointer[error]
	var questions errgroup.Group
	questions.SetLimit(32)
	for _, service := range services {
		questions.Go(func() error {
			advice, err := e.Ask(ctx, service)
			if err != nil {
				failed.Add(1)
				return fmt.Errorf("%s: %w", service, err)
			}
			if advice.ForGroup && hasNoGroups[service] {
				useless.Store(new(fmt.Errorf("the advice for %s changes nothing: it is the count of a group, and its policy has no groups", service)))
			}
			select {
			case answers <- model.Advice{Service: service, Advice: advice}:
			case <-ctx.Done():
			}
			return nil
		})
	}
	if err := questions.Wait(); ctx.Err() == nil {
		e.reportFailures(ctx, int(failed.Load()), len(services), err)
		e.Monitor.SetWarning("groups", *cmp.Or(useless.Load(), new(error))) // A nil error clears the warning.
	}
	close(answers)
	return work.Wait()
}

// wants reports whether to ask about a service. It leaves out groups, which are sets of extra replicas of another service. It also leaves
// out sidecars unless the filter asks for them, because an outside recommender might answer with the main container's size.
func (e *External) wants(r *tidemarkv1.Recommendation) bool {
	if model.HasReason(r, reason.IsGroup) {
		return false
	}
	_, isSidecar := model.MainService(r.GetService(), r.GetWorkload())
	return !isSidecar || e.Services.GetAllContainers() || slices.ContainsFunc(e.Services.GetServices(), func(glob string) bool {
		return strings.Contains(glob, ":") && nameglob.Match(glob, r.GetService())
	})
}

// reportFailures reports failed questions in the status: as a problem if all have failed, and as a warning if only some have.
func (e *External) reportFailures(ctx context.Context, failed, asked int, first error) {
	var problem, warning error
	if failed > 0 {
		e.Logger.WarnContext(ctx, "no advice for some services", "first", first)
		warning = fmt.Errorf("no advice for %d of %d services, such as %w", failed, asked, first)
	}
	if failed == asked {
		problem, warning = warning, nil
	}
	e.Monitor.SetProblem("answers", problem)
	e.Monitor.SetWarning("answers", warning)
}

// saveAll saves answers once a second until the channel is closed.
func (e *External) saveAll(ctx context.Context, answers <-chan model.Advice) error {
	second := time.NewTicker(time.Second)
	defer second.Stop()
	var batch []model.Advice
	for {
		select {
		case advice, ok := <-answers:
			if !ok {
				return e.save(ctx, batch)
			}
			batch = append(batch, advice)
		case <-second.C:
			if err := e.save(ctx, batch); err != nil {
				return err
			}
			batch = nil
		}
	}
}

// save stores a batch of advice, and requests an evaluation of each service whose advice has changed.
func (e *External) save(ctx context.Context, batch []model.Advice) error {
	if len(batch) == 0 {
		return nil
	}
	saving, cancel := context.WithTimeout(ctx, poll.CallTimeout)
	defer cancel()
	if err := e.Tables.SaveAdvice(saving, batch); err != nil {
		return err
	}
	var changed []*tidemarkv1.EnqueueRequest
	for _, advice := range batch {
		if before, ok := e.advised[advice.Service]; !ok || advice.Size != before {
			changed = append(changed, &tidemarkv1.EnqueueRequest{
				Service: advice.Service, Trigger: tidemarkv1.Trigger_TRIGGER_SIGNAL,
			})
		}
	}
	if _, err := poll.Enqueue(ctx, e.Server, e.Logger, changed); err != nil {
		return err
	}
	for _, advice := range batch {
		e.advised[advice.Service] = advice.Size
	}
	return nil
}
