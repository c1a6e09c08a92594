package worker

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server/internal/summary"
	"github.com/tidemark-project/tidemark/storage"
)

// The server limits how many services (containers of workloads) are scaled down within an hour. That limit is the brake. Nothing limits
// raises, because a service may need one to survive. A faulty source of usage data could therefore raise all services, the whole fleet.
// This file has the alarm for that case: the status shows a problem when too many services are raised within an hour, whatever the cause.

// raiseTime returns the time at which a decision's raise of CPU or memory counts for the alarm, as Unix time in milliseconds. It returns 0
// if the decision has no raise that counts.
//
// A raise is decided again in each evaluation until it is applied. If each of them returned the present time, the raise would count for as
// long as it waits. So the time depends on the case:
//
//   - The raise is new: it exceeds the previous recommendation. It counts from now, unless it comes from the first usage data of the
//     service.
//   - Any other urgent raise counts from when its signal, such as an OOM kill, arrived at the server.
//   - Any other raise for a configured amount of memory, such as a heap size, counts from when the previous recommendation was published.
//   - The remaining raises return 0. If such a raise has counted before, the service's summary still has that time.
func (w *Worker) raiseTime(service string, h *storage.History, p *recommender.Policy, d *recommender.Decision) (since int64) {
	for _, r := range []size.Resource{size.CPU, size.Memory} {
		if d.Target.Get(r) <= d.Current.Get(r) || isRoutine(p, d, r) {
			continue
		}
		latest, _ := w.State.Get(service) // nil if it is new
		isNew := d.Recommended.Get(r) > model.SizeFromAPI(latest.GetRecommended()).Get(r)
		// When a fleet is first sized, its usage often shows that many services are too small. That is no fault of a source.
		wasSized := latest.GetDataTime() != nil && latest.GetState() != tidemarkv1.RecommendationState_RECOMMENDATION_STATE_NO_DATA
		// The cause EngineSetting is a configured amount of memory, such as a heap size. The signals are OOM kills and similar events.
		switch a := d.Adjustment(r); {
		case isNew && (wasSized || a.Cause == reason.EngineSetting):
			return h.Now.UnixMilli()
		case a.Cause == reason.KilledForMemory && len(h.Signals) > 0 && h.Now.Sub(h.Signals[len(h.Signals)-1].Time) > recommender.Window:
			// The kill is over 8 days old, and does not count: a new source reports the kills of months at once.
		// This case and the next use times that are stored, so the alarm outlasts a restart.
		case a.Urgent:
			since = max(since, h.SignalArrival.UnixMilli())
		case a.Cause == reason.EngineSetting:
			since = max(since, time.UnixMicro(latest.GetRevision()).UnixMilli()) // A revision is the time of publication.
		}
	}
	return since
}

// isRoutine reports whether a raise only follows the load, a size that a person has chosen, or a configured minimum. A whole fleet may get
// such raises every morning.
func isRoutine(p *recommender.Policy, d *recommender.Decision, r size.Resource) bool {
	switch {
	case reason.IsOverride(d.Adjustment(r).Cause):
		return true
	case d.Adjustment(r).Temporary:
		// CPU is added for a while. That is routine unless the request without the temporary part (Lasting) rises too.
		return p.Traits().FollowsLoad || d.Lasting.Target.RequestMillis <= d.Current.CPUMillis
	case d.Adjustment(r).Urgent:
		return false
	case r == size.CPU:
		return p.Traits().FollowsLoad
	default:
		// The memory request only tracks recent usage, and the limit stays as it is.
		return p.Traits().RequestWindow > 0 && d.CurrentLimits.Known && d.TargetLimits.MemoryBytes == d.CurrentLimits.MemoryBytes
	}
}

// DescribeMassRescues returns the sentences of the alarm. A rescue here is any raise that raiseTime counts.
//
// It returns one sentence if more than the given share of the fleet was raised within the last hour. Otherwise it returns one for each
// tenant (usually a namespace) where that is so. A faulty source is then more likely than so many services that need more at once. A share
// of 0 turns the check off.
func DescribeMassRescues(share float64, all []*summary.Summary) (sentences []string) {
	if share == 0 {
		return nil
	}
	// Reuse the brake's budgets. A budget is a set of services, such as the fleet or one tenant. Its capacity is the given share of them,
	// but at least 10. b.use counts a service in each budget that it belongs to. The field Rescued has the result of raiseTime.
	b, rescued := newBudgets(share, all, func(*summary.Summary) bool { return true }), map[string]int{}
	hourAgo := time.Now().Add(-time.Hour).UnixMilli()
	for _, service := range all {
		if service.Rescued > hourAgo {
			b.use(rescued, service.Service)
		}
	}
	describe := func(budget, pattern string) string {
		return fmt.Sprintf("%d of the %d services in %q got a target with more memory or CPU within an hour: "+
			"if a source is at fault, stop it and run `tidemark discard`", rescued[budget], b.services[budget], pattern)
	}
	if rescued[fleetBudget] > b.capacity(fleetBudget) {
		return []string{describe(fleetBudget, "*")}
	}
	for _, tenant := range slices.Sorted(maps.Keys(rescued)) {
		if tenant != smallTenantsBudget && rescued[tenant] > b.capacity(tenant) {
			sentences = append(sentences, describe(tenant, tenant+"/*"))
		}
	}
	return sentences
}
