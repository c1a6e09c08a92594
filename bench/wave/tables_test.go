package wave

import (
	"context"
	"errors"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/servertest"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// tables stand in for ClickHouse, and make all that is stored a slot older with each step.
type tables struct {
	*servertest.Tables

	mu    sync.Mutex
	usage map[string][]recommender.Slot // by service, oldest first and without their times
	steps []time.Time                   // when each began
}

func (t *tables) addUsage(service string, slots ...recommender.Slot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usage[service] = append(t.usage[service], slots...)
}

func (t *tables) beginStep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.steps = append(t.steps, time.Now())
}

func (t *tables) Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error) {
	histories, err := t.Tables.Histories(ctx, services, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	for service, h := range histories {
		h.Usage = endingAt(now, t.usage[service])
		for i := range h.Changes {
			change := &h.Changes[i]
			stepsSince := len(t.steps) - sort.Search(len(t.steps), func(step int) bool { return t.steps[step].After(change.Time) })
			change.Time = change.Time.Add(-time.Duration(stepsSince) * recommender.SlotLength)
		}
		h.Changes[0].Time, h.Releases = now.Add(-2*recommender.Window), nil
	}
	return histories, err
}

// endingAt returns the last week of some slots, dated so that the last is under way at a time.
func endingAt(now time.Time, slots []recommender.Slot) []recommender.Slot {
	slots = slices.Clone(slots[len(slots)-pastSlots:])
	for i := range slots {
		slots[i].Start = now.Truncate(recommender.SlotLength).Add(time.Duration(i+1-len(slots)) * recommender.SlotLength).Unix()
	}
	return slots
}

func (*tables) Health(context.Context) (model.Health, error) {
	return model.Health{UsageTime: time.Now()}, nil
}

// The rest is what a server needs to take the sizes from a source.

func (t *tables) NewestSizes(ctx context.Context, names []string) (map[string]model.Service, error) {
	all, err := t.Services(ctx, time.Time{})
	newest := map[string]model.Service{}
	for _, service := range all {
		if slices.Contains(names, service.Name) {
			newest[service.Name] = service
		}
	}
	return newest, err
}

func (t *tables) SizesSince(ctx context.Context, names []string, _ time.Time) (map[string][]recommender.Change, error) {
	histories, err := t.Tables.Histories(ctx, names, time.Now())
	changes := map[string][]recommender.Change{}
	for service, h := range histories {
		changes[service] = h.Changes
	}
	return changes, err
}

func (*tables) ListSizes(context.Context, string, time.Time, int) ([]model.Service, error) {
	return nil, nil // The source starts once, before there are any.
}

func (*tables) CheckVersion(context.Context) error { return nil }

func (*tables) SignalKinds(context.Context) ([]string, error) { return nil, nil }

func (*tables) SaveComponent(context.Context, *tidemarkv1.Component) error { return nil }

func (*tables) Components(context.Context) ([]*tidemarkv1.Component, error) { return nil, nil }

func (*tables) SaveSamples(context.Context, []model.Sample) error { return errors.ErrUnsupported }

func (*tables) SaveSettings(context.Context, []model.Setting) error { return errors.ErrUnsupported }

func (*tables) SaveUsage(context.Context, map[string][]recommender.Slot) error {
	return errors.ErrUnsupported
}

func (*tables) SaveDiscard(context.Context, []string, clickhouse.Discard) error {
	return errors.ErrUnsupported
}

func (*tables) Discardable(context.Context, *clickhouse.Discard, func(string) bool) ([]string, *tidemarkv1.DiscardSignalsResponse, error) {
	return nil, nil, errors.ErrUnsupported
}
