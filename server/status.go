package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/api"
	"github.com/tidemark-project/tidemark/server/internal/ingest"
	"github.com/tidemark-project/tidemark/server/internal/queue"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/worker"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file collects what `tidemark status` shows. A problem is a reason not to trust the recommendations, such as usage that has stopped
// arriving. A warning needs a person soon. They reach the status in two ways:
//
//   - Background checks, such as followHealth and followInput, store their findings in s.problems. SetProblem and SetWarning keep one text
//     for each subject, such as "policy", so that each check replaces or clears its own.
//   - statusOf works out the rest at each call, from the recommendations, the queue and the components. Components are the running sources,
//     which report usage and sizes, and the agents, which apply recommendations.
//
// The method status combines both for a caller who may see everything. scopedStatus does so for a token that is limited to some tenants. A
// tenant is the first part of a service's name, as in "shop/web".

const (
	// longWait is how long a signal, such as an OOM kill, may wait for its evaluation before that is a problem.
	longWait = 30 * time.Second
	// firstUsageWait is how long a source may take until its first samples have become usage.
	firstUsageWait = 5 * time.Minute
)

// problems holds the server's own problems and warnings, by subject.
type problems struct {
	mu       sync.Mutex
	texts    map[string]string // the problems
	warnings map[string]string // only for subjects that have no problem
	usage    time.Time         // the time of the newest row of usage
	input    []string          // warnings about input that is skipped or matches nothing
}

// SetProblem shows a problem in the status, in place of the previous one with the same subject. A nil error clears it.
// Every tenant sees the subject.
func (s *Server) SetProblem(subject string, err error) {
	p := &s.problems
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		delete(p.texts, subject)
		return
	}
	if text := err.Error(); p.texts[subject] != text {
		p.texts[subject] = text
		s.log.Warn("the status has a new problem", "problem", text)
	}
}

func (s *Server) hasProblem(subject string) bool {
	s.problems.mu.Lock()
	defer s.problems.mu.Unlock()
	return s.problems.texts[subject] != ""
}

// SetWarning is like SetProblem, for what needs a person soon. Tokens with tenants do not see it.
func (s *Server) SetWarning(subject string, err error) {
	p := &s.problems
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil || p.texts[subject] != "" {
		delete(p.warnings, subject)
		return
	}
	if text := err.Error(); p.warnings[subject] != text {
		p.warnings[subject] = text
		s.log.Warn("the status has a new warning", "warning", text)
	}
}

// followHealth checks the health until the context ends. It queries ClickHouse only if the usage has changed, but judges the last result at
// every interval, because usage also goes stale while no table changes.
func (s *Server) followHealth(ctx context.Context) {
	poll := s.newPoll(clickhouse.SubjectUsage)
	var latest model.Health
	read := func(ctx context.Context) (model.Health, error) {
		if !poll.IsDue(ctx) {
			return latest, nil
		}
		health, err := s.tables.Health(ctx)
		if err != nil || health.ViewError != "" {
			poll.Retry()
		}
		latest = health
		return health, err
	}
	every(ctx, healthInterval, func(ctx context.Context) { s.checkHealth(ctx, read) })
}

// checkHealth asks ClickHouse how fresh its usage is. It notices an outage also while no service is evaluated.
func (s *Server) checkHealth(ctx context.Context, read func(context.Context) (model.Health, error)) {
	var health model.Health
	var queryErr error // a failure that is no outage, and so must not make the evaluations wait
	// RetryOutages repeats the read until ClickHouse answers, and meanwhile records the outage, which the status shows.
	err := s.worker.RetryOutages(ctx, func() (err error) {
		health, err = read(ctx)
		if !errors.Is(err, clickhouse.ErrUnavailable) && ctx.Err() == nil {
			queryErr, err = err, nil
		}
		return err
	})
	if err != nil {
		return
	}
	if queryErr != nil {
		s.SetProblem("usage", fmt.Errorf("it is unknown how fresh usage is: %w", queryErr))
		return
	}
	s.problems.mu.Lock()
	s.problems.usage = health.UsageTime
	s.problems.mu.Unlock()
	s.SetProblem("usage", s.usageProblem(health))
	s.checkSources(ctx)
}

func (s *Server) usageProblem(health model.Health) error {
	switch {
	case health.ViewError != "":
		return fmt.Errorf("ClickHouse cannot compute usage: %s", health.ViewError)
	case health.UsageTime.IsZero() && s.awaitsFirstUsage():
		return nil
	case health.UsageTime.IsZero():
		return errors.New("there is no usage yet: it comes from `tidemark source kubernetes`, `tidemark source prometheus`, or samples of your own")
	case time.Since(health.UsageTime) > clickhouse.StaleAfter && s.state.Len() > 0: // An import writes old usage before its services.
		return fmt.Errorf("no usage has arrived since %s: `tidemark schema check` says why", health.UsageTime.UTC().Format("2 Jan 15:04 UTC"))
	default:
		return nil
	}
}

// awaitsFirstUsage reports whether a source of usage has just been started with the server.
func (s *Server) awaitsFirstUsage() bool {
	return time.Since(s.start) < firstUsageWait && (s.hasSource("source kubernetes") || s.hasSource("source prometheus"))
}

func (s *Server) readComponents(ctx context.Context) bool {
	err := s.ingest.Refresh(ctx)
	if err != nil {
		s.log.Debug("the reports of sources could not be read", "error", err) // checkHealth reports outages
	}
	return err == nil
}

// recheckAlerts enqueues the services whose alert can end without any signal, so that the alert does not stay for long. Those
// are services that are being killed, crash, thrash or lack CPU, and those that wait for another service to be deleted.
func (s *Server) recheckAlerts(context.Context) {
	for _, alert := range s.state.Alerts() {
		if reason.EndsUnnoticed(alert.Code) {
			s.worker.Enqueue(queue.Periodic, alert.Service)
		}
	}
}

// followInput checks the input until the context ends.
func (s *Server) followInput(ctx context.Context) {
	poll := s.newPoll(clickhouse.SubjectSizes)
	var skipped []string
	wait.UntilWithContext(ctx, func(ctx context.Context) {
		if s.database != nil && poll.IsDue(ctx) {
			var err error
			if skipped, err = s.database.Skipped(ctx); err != nil {
				poll.Retry()
			}
			if err != nil && !clickhouse.IsOutage(err) {
				skipped = []string{"skipped services cannot be listed: " + err.Error()}
			}
		}
		s.checkInput(ctx, skipped)
	}, inputInterval)
}

// checkInput warns of input that is skipped, of tables that cannot be used, and of policies that select by a label which no service has.
func (s *Server) checkInput(ctx context.Context, skipped []string) {
	warnings := slices.Concat(skipped, s.checkOptionalTables(ctx))
	for _, name := range s.policies.Load().LabelNames() {
		isUsed := s.state.HasLabel(name) || s.state.HasLabel(labelname.ViaPrometheus(name)) // Prometheus spells labels differently.
		if s.state.Len() > 0 && !isUsed {
			warnings = append(warnings, fmt.Sprintf(
				"a policy selects by the label %q, which no service has: check its spelling, and kube-state-metrics' --metric-labels-allowlist", name))
		}
	}
	s.problems.mu.Lock()
	defer s.problems.mu.Unlock()
	s.problems.input = warnings
}

// status returns what `tidemark status` says of this server.
func (s *Server) status() api.Status {
	s.problems.mu.Lock()
	var own []string
	for _, text := range slices.Sorted(maps.Values(s.problems.texts)) {
		own = append(own, strings.Split(text, "\n")...) // a policy file may have several errors
	}
	input := slices.Concat(slices.Sorted(maps.Values(s.problems.warnings)), s.problems.input)
	s.problems.mu.Unlock()
	if outage := s.worker.Outage(); outage != nil {
		own = append(own, "evaluations wait for ClickHouse: "+outage.Error())
	}
	status := s.statusOf(own, s.state, s.withPolicyDetails(s.state.Alerts()), s.queue.Stats(), &s.components)
	if slowness := s.worker.Slowness(); slowness != "" {
		status.Warnings = append([]string{slowness}, status.Warnings...)
	}
	status.Warnings, status.Rate = slices.Concat(input, s.ignoredInput(nil), status.Warnings), s.worker.Metrics.Rate()
	return status
}

// scopedStatus returns the status for a token with tenants. It is built from their own services and components, not by filtering
// the full status. Of the server's own problems it shows only the subjects, as their texts may name any service.
func (s *Server) scopedStatus(ctx context.Context, services *state.State, stats queue.Stats) api.Status {
	s.problems.mu.Lock()
	var own []string
	for _, subject := range slices.Sorted(maps.Keys(s.problems.texts)) {
		own = append(own, fmt.Sprintf("the server has a problem (%s): %s", subject, api.DetailsHidden))
	}
	s.problems.mu.Unlock()
	if s.worker.Outage() != nil {
		own = append(own, "evaluations wait for ClickHouse: "+api.DetailsHidden)
	}
	tenants := scope.FromContext(ctx)
	status := s.statusOf(own, services, services.Alerts(), stats, s.components.Within(tenants))
	status.Warnings = append(s.ignoredInput(tenants), status.Warnings...)
	return status
}

func (s *Server) ignoredInput(tenants *scope.Scope) []string {
	if s.ingest == nil {
		return nil
	}
	return s.ingest.Warnings(tenants)
}

// statusOf adds the problems of some services and components to the server's own.
func (s *Server) statusOf(texts []string, services *state.State, alerts []state.Alert, stats queue.Stats, components *ingest.Components) api.Status {
	if !s.ready.Load() && s.worker.Outage() == nil {
		texts = append(texts, "the server is loading its state from ClickHouse")
	}
	if stats.Failed > 0 {
		texts = append(texts, fmt.Sprintf("%d services cannot be evaluated: tidemark queue --state failed says why", stats.Failed))
	}
	if count, service, failure := services.FailedChanges(); count > 0 {
		texts = append(texts, fmt.Sprintf("agents could not change %d services, such as %s: %s", count, service, failure))
	}
	summaries := services.Summaries()
	// A rescue is an urgent raise, as after an OOM kill. Unusually many of them at once are a problem.
	texts = append(texts, worker.DescribeMassRescues(s.config.brakeShare(), summaries)...)
	if oldest := stats.Urgent.Oldest; !oldest.IsZero() && time.Since(oldest) > longWait {
		texts = append(texts, fmt.Sprintf("a signal has waited for %s", time.Since(oldest).Round(time.Second)))
	}
	s.problems.mu.Lock()
	usage := s.problems.usage
	s.problems.mu.Unlock()
	reported, warnings := components.Status()
	if policies := s.policies.Load(); policies.Hold {
		warnings = append(warnings, policies.HoldCause+", so nothing is resized, even after an OOM kill: remove that to end the hold")
	}
	return api.Status{
		Problems: slices.Concat(texts, describeAlerts(alerts, reason.ProblemTitle), reported),
		Warnings: slices.Concat(describeAlerts(alerts, reason.WarningTitle), describeHeldRaises(alerts), warnings, describeEvictable(summaries)),
		Version:  s.config.Version, Leader: s.leader(), Start: s.start, UsageTime: usage, Components: components.List(),
	}
}
