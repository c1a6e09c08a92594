package whatif

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/rules/external"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file simulates a policy for one service. A fork is a point in the service's history: the past up to that point is taken as it was,
// and from then on the policy decides the sizes. The result is scored against the usage that really followed.
//
// A service is one container of a workload. A slot is its usage during ten minutes, and a signal is an event that shows a shortage, such as
// an OOM kill.

const (
	// minWarmUp is how much usage has to come before the fork, so that the policy has data to decide by. minScored is how much has to come
	// after it.
	minWarmUp, minScored = 24 * time.Hour, time.Hour
	// signalWindow is how long an evaluation remembers a signal.
	signalWindow = 90 * 24 * time.Hour
	// maxWork bounds the comparisons in a single decision of the recommender. A decision compares each past size with all signals and all
	// other sizes, and cannot be interrupted.
	maxWork = 25_000_000
)

// ErrCannotSimulate says that the history or the policy of a service allows no simulation. The text says why.
var ErrCannotSimulate = errors.New("cannot simulate")

// Profiles returns the names of the built-in policies that size CPU and memory from usage alone, so that any service can be simulated with
// them.
func Profiles() []string { return []string{"balanced", "lean", "live", "burstable", "stable"} }

// Tables is what a simulation reads. *clickhouse.DB implements it.
type Tables interface {
	Slots(ctx context.Context, service string, start, end time.Time) ([]recommender.Slot, error)
	SignalsOf(ctx context.Context, service string, start, end time.Time) ([]clickhouse.Signal, bool, error)
}

// ReadFork completes a history that has the service's past sizes with its usage and signals, and returns the fork from which to simulate.
// The fork is one period before h.Now, but no earlier than a day after the first usage. window is how far the policies look back.
func ReadFork(ctx context.Context, tables Tables, service string, h recommender.History, period, window time.Duration) (fork backtest.Fork, err error) {
	// The signals in h were thinned out for a decision. A score has to count each one, so they are read again.
	h.Signals, h.NearLimit = nil, nil
	periodStart := h.Now.Add(-period).Truncate(recommender.SlotLength)
	if h.Usage, err = tables.Slots(ctx, service, periodStart.Add(-window), h.Now); err != nil {
		return fork, err
	}
	h.Usage = model.CPUBoundOf(&h).WithoutSpikes(h.Usage)
	if len(h.Since(periodStart)) == 0 {
		return fork, fmt.Errorf("%w: the service has no usage in this period", ErrCannotSimulate)
	}
	first := time.Unix(h.Usage[0].Start, 0)
	scored := h.Since(slices.MaxFunc([]time.Time{periodStart, first.Add(minWarmUp)}, time.Time.Compare))
	if len(scored) < int(minScored/recommender.SlotLength) {
		return fork, fmt.Errorf("%w: too little history: usage begins on %s, and a simulation needs a day to warm up and then an hour of usage",
			ErrCannotSimulate, recommender.Date(first))
	}
	oldest := h.Now.Add(-signalWindow)
	signals, _, err := tables.SignalsOf(ctx, service, oldest, h.Now)
	if err != nil {
		return fork, err
	}
	for _, signal := range signals {
		addSignal(&h, signal)
	}
	for len(h.Changes) > 1 && h.Changes[1].Time.Before(oldest) { // Drop the sizes that were replaced before that time.
		h.Changes = h.Changes[1:]
	}
	if sizes, signals := len(h.Changes), len(h.Signals)+len(h.NearLimit); sizes*(sizes+signals) > maxWork {
		return fork, fmt.Errorf("%w: %d sizes and %d signals are too many: use `tidemark backtest --from-clickhouse`", ErrCannotSimulate, sizes, signals)
	}
	return backtest.Fork{Past: &h, At: time.Unix(scored[0].Start, 0)}, nil
}

// addSignal adds a signal to a history. It keeps every OOM kill. Other signals repeat while a shortage lasts, so it drops one that follows
// within ten minutes at the same memory limit. It also drops signals without an amount of memory.
func addSignal(h *recommender.History, signal clickhouse.Signal) {
	list := &h.Signals
	if signal.Metric == model.MetricMemoryNearLimit {
		list = &h.NearLimit
	}
	if n := len(*list); n > 0 && !signal.Kill {
		if last := (*list)[n-1]; last.MemoryBytes == signal.MemoryBytes && signal.Time.Sub(last.Time) < recommender.SlotLength {
			return
		}
	}
	if signal.MemoryBytes > 0 {
		*list = append(*list, signal.Signal)
	}
}

// Simulate replays a fork as if all recommendations of a policy were applied, even if the policy only observes. If the policy does not size
// the number of replicas, as for a sidecar, that number stays as it was.
func Simulate(ctx context.Context, fork backtest.Fork, p recommender.Policy) (backtest.ServiceResult, error) {
	if _, ok := p.Rule.(external.Rule); ok {
		return backtest.ServiceResult{}, fmt.Errorf("%w: an external recommender cannot be asked about the past: choose a profile", ErrCannotSimulate)
	}
	p.Modes.CPU, p.Modes.Memory = recommender.ModeEnforce, recommender.ModeEnforce
	if p.Modes.Replicas != recommender.ModeOff {
		p.Modes.Replicas = recommender.ModeEnforce
	}
	return fork.Play(ctx, &p)
}
