package whatif

import (
	"cmp"
	"context"
	"math"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/worker"
)

// Diff is what changes in a fleet under other policies.
type Diff struct {
	Baseline string   `json:"baseline"` // what the new file is compared with
	Services int      `json:"services"` // of the fleet
	Affected int      `json:"affected"` // that get another policy
	Smaller  int      `json:"smaller"`
	Larger   int      `json:"larger"` // in at least one resource
	Short    int      `json:"short"`  // get less than they need, and did not before
	Before   Amounts  `json:"before"` // of all that are affected, with all their replicas
	After    Amounts  `json:"after"`
	Changes  []Change `json:"changes"` // the largest first
}

// Change is what one service gets under two policies.
type Change struct {
	Service string  `json:"service"`
	Policy  string  `json:"policy"` // the new one
	Before  Amounts `json:"before"`
	After   Amounts `json:"after"`
	Short   bool    `json:"short"`
}

// Amounts is a size with names for JSON.
type Amounts struct {
	CPUMillis   int64 `json:"cpu_millis"`
	MemoryBytes int64 `json:"memory_bytes"`
	Replicas    int64 `json:"replicas"`
}

// Compare reads the services whose policy differs and decides under both. It calls progress with the size of each
// finished batch and the number of all those services.
func Compare(ctx context.Context, db *clickhouse.DB, before, after *policy.Set, progress func(batch, total int)) (*Diff, error) {
	services, err := db.Services(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	services = slices.DeleteFunc(services, func(s model.Service) bool { return !s.Exists() })
	diff := &Diff{Services: len(services)}
	var affected []string
	for _, service := range services {
		old := worker.PolicyFor(before, service.Name, service.Workload, service.Labels)
		if before.Hold != after.Hold || !sameRules(old, worker.PolicyFor(after, service.Name, service.Workload, service.Labels)) {
			affected = append(affected, service.Name)
		}
	}

	const batchSize, readers = 200, 4
	now := time.Now()
	var mu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(readers)
	for batch := range slices.Chunk(affected, batchSize) {
		group.Go(func() error {
			histories, err := db.Histories(ctx, batch, now)
			if err != nil {
				return err
			}
			if err := worker.AddOlderUsage(ctx, db, histories, before, after); err != nil {
				return err
			}
			changes := make([]Change, 0, len(histories))
			for service, history := range histories {
				changes = append(changes, compareService(service, history, before, after))
			}
			mu.Lock()
			defer mu.Unlock()
			diff.add(changes)
			progress(len(batch), len(affected))
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	slices.SortFunc(diff.Changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.weight(), a.weight()), cmp.Compare(a.Service, b.Service))
	})
	return diff, nil
}

// sameRules reports whether two policies differ in their name at most.
func sameRules(a, b *recommender.Policy) bool {
	renamed := *a
	renamed.Name = b.Name
	return reflect.DeepEqual(&renamed, b)
}

func compareService(service string, history *model.History, before, after *policy.Set) Change {
	model.AddFacts(history)
	old, wasShort := lastingSize(before, service, history)
	got, isShort := lastingSize(after, service, history)
	return Change{
		Service: service, Policy: worker.PolicyFor(after, service, history.Workload, history.Labels).Name,
		Before: Amounts(old), After: Amounts(got), Short: isShort && !wasShort,
	}
}

// lastingSize returns the size that a service ends up with: the recommended one, as far as the policy allows applying it.
// Cool-downs, hours and the like only say when. It also reports whether the policy allows less than the service needs.
func lastingSize(set *policy.Set, service string, history *model.History) (size.Size, bool) {
	p := worker.PolicyFor(set, service, history.Workload, history.Labels)
	decision := recommender.Decide(p, &history.History)
	lasting := decision.Recommended
	for _, r := range size.Resources {
		current := history.Current.Get(r)
		switch mode := p.Modes.Of(r); {
		case set.Hold || mode == recommender.ModeOff || mode == recommender.ModeObserveOnly:
			lasting.Set(r, current)
		case mode == recommender.ModeUpOnly:
			lasting.Set(r, max(current, lasting.Get(r)))
		}
	}
	return lasting, decision.State == recommender.StateLimited
}

// add counts what some services get, and keeps those that change.
func (d *Diff) add(changes []Change) {
	for _, change := range changes {
		d.Affected++
		d.Before.add(change.Before)
		d.After.add(change.After)
		if change.Short {
			d.Short++
		}
		if change.Before == change.After {
			continue
		}
		if change.After.CPUMillis > change.Before.CPUMillis || change.After.MemoryBytes > change.Before.MemoryBytes ||
			change.After.Replicas > change.Before.Replicas {
			d.Larger++
		} else {
			d.Smaller++
		}
		d.Changes = append(d.Changes, change)
	}
}

// add adds the CPU and memory of all replicas.
func (a *Amounts) add(service Amounts) {
	a.CPUMillis += service.CPUMillis * service.Replicas
	a.MemoryBytes += service.MemoryBytes * service.Replicas
	a.Replicas += service.Replicas
}

// weight says how large a change is for the whole fleet. A core counts as much as 8 GiB, which is about what they cost.
func (c Change) weight() float64 {
	var before, after Amounts
	before.add(c.Before)
	after.add(c.After)
	return math.Abs(float64(after.CPUMillis-before.CPUMillis))/1000 + math.Abs(float64(after.MemoryBytes-before.MemoryBytes))/(8<<30)
}
