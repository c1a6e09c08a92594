package whatif

import (
	"cmp"
	"context"
	"maps"
	"math"
	"reflect"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file compares two policy files: it computes the size that each service would end up with under both, and sums the differences. A
// service is one container of a workload, with all its replicas. Its size is its CPU, memory and number of replicas, and its policy is the
// set of rules by which it is sized. The fleet is all services.

// Diff is what changes in a fleet under other policies.
type Diff struct {
	Baseline string   `json:"baseline"` // what the new file is compared with
	Services int      `json:"services"` // how many the fleet has
	Affected int      `json:"affected"` // how many of them get a policy with other rules
	Smaller  int      `json:"smaller"`  // how many shrink, and grow in no resource
	Larger   int      `json:"larger"`   // how many grow in at least one resource
	Short    int      `json:"short"`    // how many get less than they need, and did not before
	Before   Amounts  `json:"before"`   // the sum over the affected services, with all their replicas
	After    Amounts  `json:"after"`
	Changes  []Change `json:"changes"` // the largest first
}

// Change is what one service gets under two policies.
type Change struct {
	Service string  `json:"service"`
	Policy  string  `json:"policy"` // the new one
	Before  Amounts `json:"before"`
	After   Amounts `json:"after"`
	Short   bool    `json:"short"` // the new policy allows less than the service needs, and the old one did not
}

// Amounts is a size with names for JSON.
type Amounts struct {
	CPUMillis   int64 `json:"cpu_millis"`
	MemoryBytes int64 `json:"memory_bytes"`
	Replicas    int64 `json:"replicas"`
}

// Histories is what a comparison reads. *clickhouse.DB implements it.
type Histories interface {
	evaluation.MemoryPeaks
	Histories(ctx context.Context, services []string, now time.Time) (map[string]*model.History, error)
}

// Comparison is two policy files.
type Comparison struct {
	Before, After *policy.Set
	// AddAgentFacts, if set, adds to a service's history what its agent can do, such as resizing running pods. The agent is the program
	// that applies the sizes, and some recommendations depend on its abilities.
	AddAgentFacts func(service string, h *model.History)
}

// Affects reports whether a service gets other rules under the new file. Every service does if only one file has Hold, which stops all
// changes.
func (c Comparison) Affects(service string, workload *tidemarkv1.Workload, labels map[string]string) bool {
	return c.Before.Hold != c.After.Hold ||
		!sameRules(evaluation.PolicyFor(c.Before, service, workload, labels), evaluation.PolicyFor(c.After, service, workload, labels))
}

// Decide reads the histories of services, and decides for each under both files.
func (c Comparison) Decide(ctx context.Context, tables Histories, services []string) ([]*tidemarkv1.PolicyChange, error) {
	histories, err := tables.Histories(ctx, services, time.Now())
	if err != nil {
		return nil, err
	}
	if err := evaluation.AddOlderUsage(ctx, tables, histories, c.Before, c.After); err != nil { // A policy may look further back.
		return nil, err
	}
	var changes []*tidemarkv1.PolicyChange
	for _, service := range slices.Sorted(maps.Keys(histories)) {
		history := histories[service]
		model.AddFacts(history) // The tables do not store what follows from the labels, such as how the pods can be resized.
		if c.AddAgentFacts != nil {
			c.AddAgentFacts(service, history)
		}
		before, wasShort := lastingSize(c.Before, service, history)
		after, isShort := lastingSize(c.After, service, history)
		changes = append(changes, &tidemarkv1.PolicyChange{
			Service: service, Policy: evaluation.PolicyFor(c.After, service, history.Workload, history.Labels).Name,
			Before: model.SizeToAPI(before), After: model.SizeToAPI(after), Short: isShort && !wasShort,
		})
	}
	return changes, nil
}

// Compare makes the comparison for all services in ClickHouse. It calls progress with the size of each finished batch and the
// number of all affected services.
func Compare(ctx context.Context, db *clickhouse.DB, before, after *policy.Set, progress func(batch, total int)) (*Diff, error) {
	services, err := db.Services(ctx, time.Time{})
	if err != nil {
		return nil, err
	}
	services = slices.DeleteFunc(services, func(s model.Service) bool { return !s.Exists() })
	addAgentFacts, err := readAgentFacts(ctx, db)
	if err != nil {
		return nil, err
	}
	diff, comparison := &Diff{Services: len(services)}, Comparison{before, after, addAgentFacts}
	var affected []string
	for _, service := range services {
		if comparison.Affects(service.Name, service.Workload, service.Labels) {
			affected = append(affected, service.Name)
		}
	}
	for batch := range slices.Chunk(affected, evaluation.MaxBatchSize) {
		changes, err := comparison.Decide(ctx, db, batch)
		if err != nil {
			return nil, err
		}
		diff.add(changes)
		progress(len(batch), len(affected))
	}
	diff.sort()
	return diff, nil
}

// readAgentFacts returns a function for Comparison.AddAgentFacts. Only a running server knows the agents. Without a server, the stored
// recommendations are the only hint: one says that its service's agent resizes in place if its memory request depends on that. All other
// services are taken to have no such agent.
func readAgentFacts(ctx context.Context, db *clickhouse.DB) (func(string, *model.History), error) {
	hasInPlaceAgent := map[string]bool{}
	err := db.Recommendations(ctx, func(record model.Record) {
		var r tidemarkv1.Recommendation
		if proto.Unmarshal(record.Encoded, &r) == nil && r.GetHasInPlaceAgent() {
			hasInPlaceAgent[r.GetService()] = true
		}
	})
	return func(service string, h *model.History) { h.HasInPlaceAgent = hasInPlaceAgent[service] }, err
}

// Ask is like Compare, but a server makes the comparison. Progress counts all its services.
func Ask(ctx context.Context, client tidemarkv1.OverviewServiceClient, request *tidemarkv1.DiffPolicyRequest, progress func(batch, total int)) (*Diff, error) {
	diff := &Diff{}
	for {
		page, err := client.DiffPolicy(ctx, request)
		if err != nil {
			return nil, err
		}
		diff.Services += int(page.GetServices())
		diff.add(page.GetChanges())
		progress(int(page.GetServices()), int(page.GetTotal()))
		if page.GetNextPageToken() == "" {
			diff.sort()
			return diff, nil
		}
		request.PageToken = page.GetNextPageToken()
	}
}

func (d *Diff) sort() {
	slices.SortFunc(d.Changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.weight(), a.weight()), cmp.Compare(a.Service, b.Service))
	})
}

// sameRules reports whether two policies have the same rules. It ignores their names, and Central, which is the policy as it would be
// without the settings of the service's team.
func sameRules(a, b *recommender.Policy) bool {
	renamed := *a
	renamed.Name, renamed.Central = b.Name, b.Central
	return reflect.DeepEqual(&renamed, b)
}

// lastingSize returns the size that a service ends up with: the recommended one, as far as the policy allows applying it. Cool-downs and
// permitted hours are ignored, because they only delay a change. It also reports whether the policy allows less than the service needs.
func lastingSize(set *policy.Set, service string, history *model.History) (size.Size, bool) {
	p := evaluation.PolicyFor(set, service, history.Workload, history.Labels)
	decision := recommender.Decide(p, &history.History)
	present, lasting := history.Current, decision.Recommended
	// A service may have extra CPU for a while, as during a surge of load. Compare the CPU without that temporary part.
	if cpu := decision.Lasting; cpu != (recommender.LastingCPU{}) {
		present.CPUMillis, lasting.CPUMillis = cpu.Current.RequestMillis, cpu.Recommended.RequestMillis
	}
	// While an annotation of the service's team is invalid, the service is not scaled down.
	hasInvalidSetting := slices.ContainsFunc(p.Remarks, func(r recommender.Reason) bool { return r.Code == reason.TeamSettingInvalid })
	for _, r := range size.Resources {
		current := present.Get(r)
		switch mode := decision.Modes.Of(r); {
		case set.Hold || mode == recommender.ModeOff || mode == recommender.ModeObserveOnly:
			lasting.Set(r, current)
		// A change that a person has asked for, such as a pinned size or the end of a minimum, is applied even if it is a scale-down.
		case reason.IsOverride(decision.Adjustment(r).Cause):
		case mode == recommender.ModeUpOnly || hasInvalidSetting:
			lasting.Set(r, max(current, lasting.Get(r)))
		}
	}
	return lasting, decision.State == recommender.StateLimited
}

// add counts what some services get, and keeps those that change.
func (d *Diff) add(changes []*tidemarkv1.PolicyChange) {
	for _, c := range changes {
		change := Change{
			Service: c.GetService(), Policy: c.GetPolicy(), Short: c.GetShort(),
			Before: Amounts(model.SizeFromAPI(c.GetBefore())), After: Amounts(model.SizeFromAPI(c.GetAfter())),
		}
		d.Affected++
		d.Before.add(change.Before)
		d.After.add(change.After)
		if change.Short {
			d.Short++
		}
		if change.Before == change.After {
			continue
		}
		if size.Size(change.After).Exceeds(size.Size(change.Before)) {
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
