package demo

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/internal/report/savings"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// This file gives the demo a past, so that the console has charts and changes to show from the start. For a generated fleet, it replays the
// last 8 days through the real recommender, and stores the usage, the recommendations and the resizes. A service is one container of a
// workload, and the fleet is all simulated services. Usage is kept in slots, each of which sums up ten minutes of one service.

const (
	slotsPerDay = int(24 * time.Hour / recommender.SlotLength)
	// slotsPerEvaluation makes past evaluations six hours apart, so that the demo starts quickly.
	slotsPerEvaluation = slotsPerDay / 4
)

// past is what the tables would hold about services if Tidemark had been running for a week.
type past struct {
	sizes           []model.Service
	signals         []model.Sample                             // OOM kills and thrashing
	settings        []model.Setting                            // the memory settings of databases, such as shared_buffers
	totals          map[time.Time]map[string]clickhouse.Totals // by hour and by tenant, which is the namespace here
	recommendations []*tidemarkv1.Recommendation
}

func newPast() *past { return &past{totals: map[time.Time]map[string]clickhouse.Totals{}} }

// saveHistory writes the last 8 days. Services that were loaded from a recording (--usage) keep the sizes that they really had. Generated
// services are resized as the recommender would have resized them.
func (d *demo) saveHistory(ctx context.Context) (err error) {
	now := time.Now()
	if d.Usage != "" {
		d.seedRows, err = d.fleet.SaveHistory(ctx, d.tables, now)
	} else {
		err = d.saveReplay(ctx, now)
	}
	// The console draws the ten minutes that are not over yet from raw samples. Without these, its charts would have a gap before the start
	// of the demo.
	for at := now.Truncate(recommender.SlotLength); err == nil && at.Before(now); at = at.Add(time.Minute) {
		err = d.fleet.Scrape(ctx, d.tables, at, d.fleet.All()...)
	}
	if err != nil {
		return err
	}
	d.seedTime = time.Since(now)
	d.say(plain, "%d services have up to 8 days of history: %d rows in %.1f s", len(d.fleet.Services), d.seedRows, d.seedTime.Seconds())
	return nil
}

func (d *demo) saveReplay(ctx context.Context, now time.Time) error {
	// Usage is saved batch by batch, and everything else together at the end. The running server reads new recommendations in the order of
	// their revisions, which are timestamps. After it has read those of one batch, it would miss the older ones of the next.
	p := newPast()
	for batch := range slices.Chunk(d.fleet.All(), 250) {
		usage := map[string][]recommender.Slot{}
		for _, i := range batch {
			slots := p.replay(d.fleet, i, d.policies, now)
			usage[d.fleet.Services[i].Name] = slots
			d.seedRows += int64(len(slots))
		}
		if err := d.tables.SaveUsage(ctx, usage); err != nil {
			return err
		}
	}
	// Simulate the nodes on which pods of those sizes would have run, and store their history too.
	d.cluster = &cluster{fleet: d.fleet, kept: map[string]int{}}
	if err := d.cluster.saveHistory(ctx, d.tables, p.sizes, now); err != nil {
		return err
	}
	return p.save(ctx, d.tables)
}

// replay takes the service with index i through the last 8 days, and returns its usage. It builds up h, the recommender's input, whose
// clock advances one slot at a time. For each slot it does this:
//  1. It adds the slot's usage to h, and once an hour to p.totals.
//  2. It goes on to the next slot, unless an evaluation is due.
//  3. It asks the recommender for a decision, and keeps that in p.recommendations if a size in it differs from the last decision.
//  4. It resizes the simulated service if the decision asks for that, and records the new size in p.sizes.
//
// A decision has three sizes. Current is what the service has, Recommended is what it should have in the end, and Target is what to apply
// now.
//
// Every 40th service is never evaluated here, so that the server's first evaluation of the fleet has something to change.
func (p *past) replay(f *fleet.Fleet, i int, policies *policy.Set, now time.Time) []recommender.Slot {
	service, isNeverEvaluated := &f.Services[i], i%40 == 39
	rules := policyFor(policies, service)
	h := recommender.History{Now: now.Add(-recommender.Window).Truncate(recommender.SlotLength)}
	h.Pods = model.PodsOf(service.Workload)
	// This prevents temporary CPU, which is extra CPU for a surge of load. The past evaluations are too far apart to take it back in time.
	h.Pods.SlowCPUResize = true
	if setting := service.Setting; setting.Bytes > 0 {
		setting.Time, setting.LastSeen = h.Now, now
		h.Settings, p.settings = []recommender.Setting{setting}, append(p.settings, model.Setting{Service: service.Name, Setting: setting})
	}
	recordSize := func() {
		row := f.Allocation(i, h.Now)
		p.sizes = append(p.sizes, row)
		h.Current, h.Limits = row.Size, row.Limits
		h.Changes = append(h.Changes, recommender.Change{Time: h.Now, Size: row.Size, Limits: row.Limits})
	}
	recordSize()
	var (
		last      recommender.Decision       // of the previous evaluation
		published *tidemarkv1.Recommendation // the latest recommendation that will be stored
	)
	for start := h.Now; start.Before(now); start = start.Add(recommender.SlotLength) {
		slot := f.Slot(i, start)
		h.Usage = append(h.Usage, slot)
		h.Now = start.Add(recommender.SlotLength - time.Minute)
		if start.Equal(start.Truncate(time.Hour)) {
			p.addTotals(service.Name, slot, h.Current, cmp.Or(last.Recommended, h.Current))
		}
		if isNeverEvaluated || now.Sub(h.Now) < time.Minute {
			continue
		}
		// An OOM kill or thrashing leads to an evaluation at once. Otherwise the service is evaluated every six hours after its first day,
		// and adding i spreads the services over that time.
		switch limit := h.Limits.MemoryBytes; {
		case slot.MemoryBytes >= limit:
			p.signals = append(p.signals, sampleOf(service, model.MetricMemoryKill, h.Now, slot.MemoryBytes))
			h.Signals = append(h.Signals, recommender.Signal{Time: h.Now, Kill: true, MemoryBytes: slot.MemoryBytes})
		case service.Demand(0, h.Now).HotBytes > float64(slot.CacheBytes): // Its page cache is too small, so it thrashes.
			p.signals = append(p.signals, sampleOf(service, model.MetricMemoryPressure, h.Now, limit))
			h.Incidents = append(h.Incidents, recommender.Incident{Kind: recommender.IncidentThrashing, Time: h.Now, MemoryBytes: limit})
		case len(h.Usage) <= slotsPerDay || (len(h.Usage)+i)%slotsPerEvaluation != 0:
			continue
		}
		h.Now = h.Now.Add(time.Second)
		decision := recommender.Decide(rules, &h)
		if decision.Current != last.Current || decision.Recommended != last.Recommended || decision.Target != last.Target {
			next := toAPI(service, rules, &decision, h.Now)
			// LastChange describes the service's most recent resize for the console.
			next.LastChange = sentence.LastChange(&h, func() *tidemarkv1.Recommendation { return published })
			published, p.recommendations = next, append(p.recommendations, next)
		}
		last = decision
		if decision.Changes() && !isPinned(service) { // The simulated platform refuses to resize a pinned service.
			h.Now = h.Now.Add(time.Second)
			f.Resize(i, decision.Target, decision.TargetLimits)
			recordSize()
			change := &h.Changes[len(h.Changes)-1]
			change.Revision = published.GetRevision()
			change.CPUCause, change.MemoryCause = decision.Adjustment(size.CPU).Cause, decision.Adjustment(size.Memory).Cause
		}
	}
	return h.Usage
}

// addTotals adds a service to the totals of the hour in which a slot begins.
func (p *past) addTotals(service string, slot recommender.Slot, current, recommended size.Size) {
	hour, tenant := time.Unix(slot.Start, 0), savings.Tenant(service)
	if p.totals[hour] == nil {
		p.totals[hour] = map[string]clickhouse.Totals{}
	}
	used := savings.Amount{CPUMillis: float64(slot.CPUTotalMillis), MemoryBytes: float64(slot.MemoryBytes) * float64(slot.MemoryReplicas)}
	p.totals[hour][tenant] = p.totals[hour][tenant].Plus(clickhouse.Totals{Requested: savings.Total(current), Used: used, Recommended: savings.Total(recommended)})
}

func (p *past) save(ctx context.Context, tables *clickhouse.DB) error {
	changes := make([]model.Change, len(p.recommendations))
	for i, r := range p.recommendations {
		encoded, err := proto.Marshal(r)
		if err != nil {
			return err
		}
		changes[i] = model.Change{Recommendation: r, Encoded: encoded}
	}
	if err := tables.SaveRecommendations(ctx, changes); err != nil {
		return err
	}
	if err := tables.SaveTotals(ctx, p.totals); err != nil {
		return err
	}
	if err := tables.SaveSettings(ctx, p.settings); err != nil {
		return err
	}
	if err := tables.SaveSamples(ctx, p.signals); err != nil {
		return err
	}
	return tables.SaveSizes(ctx, p.sizes) // last, as the server evaluates a service once it has a size
}

func policyFor(policies *policy.Set, service *fleet.Service) *recommender.Policy {
	return evaluation.PolicyFor(policies, service.Name, service.Workload, service.Labels)
}

// sampleOf returns a sample of the first replica.
func sampleOf(service *fleet.Service, metric string, at time.Time, bytes int64) model.Sample {
	return model.Sample{Service: service.Name, Replica: service.Replicas()[0], Metric: metric, Time: at, Value: float64(bytes)}
}

// toAPI converts a decision of the recommender into the recommendation that the server would have stored at that time.
func toAPI(service *fleet.Service, p *recommender.Policy, d *recommender.Decision, at time.Time) *tidemarkv1.Recommendation {
	r := &tidemarkv1.Recommendation{
		Service: service.Name, Labels: service.Labels, Workload: service.Workload, Policy: p.Name,
		Revision: at.UnixMicro(), EvaluateTime: timestamppb.New(at),
		State:   tidemarkv1.RecommendationState(tidemarkv1.RecommendationState_value["RECOMMENDATION_STATE_"+string(d.State)]),
		Current: model.SizeToAPI(d.Current), Need: model.SizeToAPI(d.Need),
		Recommended: model.SizeToAPI(d.Recommended), Target: model.SizeToAPI(d.Target),
		CurrentLimits: model.LimitsToAPI(d.CurrentLimits), TargetLimits: model.LimitsToAPI(d.TargetLimits),
		RecommendedLimits: model.LimitsToAPI(d.RecommendedLimits), Adjustments: model.AdjustmentsToAPI(d), Causes: sentence.Causes(d),
	}
	for _, why := range d.Reasons {
		r.Reasons = append(r.Reasons, &tidemarkv1.Reason{Code: why.Code, Message: why.Message})
	}
	r.Summary = sentence.Summarize(r)
	return r
}
