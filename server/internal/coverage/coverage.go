// Package coverage knows which services have an agent that applies their recommendations, and what that agent can do.
//
// The server sees an agent only as a call of WatchRecommendations. Every watch counts as the agent of all services that it is sent, unless
// its request says otherwise. Programs that poll are unknown here, so the lack of an agent is never a reason to withhold a target.
//
// Add records each watch. The evaluation of a service then asks whether it has an agent at all (WhyUnserved), and what that agent can do
// (SizesNewPods, ResizesInPlace, SizesPools). Review finds the services to evaluate again when those answers change.
//
// A short absence of an agent must not change recommendations, so there are two kinds of delay:
//
//   - A watch still counts for two minutes after its end (restartTime). For ResizesInPlace, it counts for an hour (outageTime).
//   - A new leader has no watches at first. For a minute (reconnectTime), isComplete is false, and the answers follow what the stored
//     recommendation says. ResizesInPlace follows it for an hour.
package coverage

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/scope"
	"github.com/tidemark-project/tidemark/server/internal/state"
	"github.com/tidemark-project/tidemark/server/internal/summary"
)

const (
	// restartTime is how long a watch counts after its end, as its agent may be restarting.
	restartTime = 2 * time.Minute
	// reconnectTime is how long agents may take to find a server that has just begun to lead.
	reconnectTime = time.Minute
	// outageTime is how long a service is still sized for an agent that resizes in place after that agent has gone. With such an agent, a
	// memory request follows the recent usage. Without one, it covers the peak of the whole window of 8 days. So without this delay, each
	// outage of the agent would raise all those requests, and its end would lower them again.
	outageTime = time.Hour
	// maxRemembered bounds the memory for watches. While there are more different watches than this, one that ends is forgotten at once.
	maxRemembered = 1000
)

// Agents holds the watches that may apply targets. It is safe for concurrent use.
type Agents struct {
	state *state.State

	mu         sync.Mutex
	watches    map[[sha256.Size]byte]*watch // by their scope, filter and coverage
	departed   []*watch                     // those that resized in place, and have ended within outageTime
	began      time.Time                    // when Review was first called, which is when this server began to lead
	isComplete bool                         // all agents have had the time to connect
	reviewed   int64                        // the newest revision that Review has checked; 0 after the watches have changed
}

// watch stands for all streams that have the same tenants, filter, coverage and abilities.
type watch struct {
	filter     *state.Filter
	tenants    *scope.Scope         // whose services the agent's token may see
	coverage   *tidemarkv1.Coverage // the cluster and the namespaces in which the agent applies targets
	namespaces []string             // sorted
	streams    int                  // that are open
	ended      time.Time            // when a stream last ended

	// What the agent can do: give a size to new pods alone, change the memory of running pods, and give the pods of a DaemonSet a
	// different size in each node pool.
	sizesNewPods, resizesInPlace, sizesPools bool
}

// New returns a set without agents for the services of a state.
func New(s *state.State) *Agents { return &Agents{state: s, watches: map[[sha256.Size]byte]*watch{}} }

// Add counts a watch until end is called. The tenants are those of its caller.
func (a *Agents) Add(ctx context.Context, request *tidemarkv1.WatchRecommendationsRequest) (end func(), err error) {
	asked, tenants := request.GetFilter(), scope.FromContext(ctx)
	if request.GetOnlyObserves() {
		return func() {}, nil
	}
	// A client that leaves out some states or small changes is still the agent of those services.
	selection := &tidemarkv1.Filter{Services: asked.GetServices(), LabelSelector: asked.GetLabelSelector(), AllContainers: asked.GetAllContainers()}
	selection.NodePools = asked.GetNodePools()
	filter, err := state.NewFilter(selection)
	if err != nil {
		return nil, err
	}
	coverage := cmp.Or(request.GetCoverage(), &tidemarkv1.Coverage{AllNamespaces: true})
	// A client that heeds needs_restart may simply restart the replicas. By the API's contract, only one that also applies temporary CPU,
	// and so resizes in place, gives a size to new pods alone.
	sizesNewPods := request.GetHeedsNeedsRestart() && request.GetAppliesTemporaryCpu()
	key := sha256.Sum256(fmt.Appendf(nil, "%s\n%s\n%s\n%t %t", tenants.ID(), selection, coverage, sizesNewPods, request.GetResizesInPlace()))

	a.mu.Lock()
	defer a.mu.Unlock()
	w := a.watches[key]
	if w == nil {
		w = &watch{filter: filter, tenants: tenants, coverage: coverage, namespaces: slices.Sorted(slices.Values(coverage.GetNamespaces()))}
		w.sizesNewPods, w.resizesInPlace, w.sizesPools = sizesNewPods, request.GetResizesInPlace(), asked.GetNodePools()
		a.watches[key], a.reviewed = w, 0
	}
	w.streams++
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		w.streams, w.ended = w.streams-1, time.Now()
		if w.streams == 0 && len(a.watches) > maxRemembered {
			delete(a.watches, key)
			a.reviewed = 0
		}
	}, nil
}

// coversNamespace reports whether the watch works where a service runs.
func (w *watch) coversNamespace(r *tidemarkv1.Recommendation) bool {
	namespace := cmp.Or(r.GetWorkload().GetNamespace(), model.Tenant(r.GetService())) // the "shop" of "shop/web"
	if !w.tenants.Contains(r.GetService()) || !model.MayApply(r, w.coverage.GetCluster(), namespace) {
		return false
	}
	_, isListed := slices.BinarySearch(w.namespaces, namespace)
	return isListed || w.coverage.GetAllNamespaces()
}

// WhyUnserved returns the message of the reason NO_AGENT, or "" if a service has an agent. It reads only the name, the workload and the
// labels. Until agents have had the time to connect to a new leader, no service gets that reason unless the last leader has stored it.
func (a *Agents) WhyUnserved(r *tidemarkv1.Recommendation) string {
	wasUnserved := a.state.HasReason(r.GetService(), reason.NoAgent)
	why := a.whyUnwatched(r, wasUnserved)
	if why != "" && !wasUnserved && a.isRejected(r.GetService()) {
		// An agent that polls has reported on this revision. Adding NO_AGENT would make a new revision, which hides that report.
		return ""
	}
	return why
}

// isRejected reports whether an agent has refused the published target of a service, or has failed to apply it.
func (a *Agents) isRejected(service string) bool {
	published, _ := a.state.Get(service) // It is nil for a new service.
	report := published.GetScalingReport()
	return report.GetRevision() == published.GetRevision() && model.IsRejection(report.GetOutcome())
}

func (a *Agents) whyUnwatched(r *tidemarkv1.Recommendation, wasUnserved bool) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.isComplete && !wasUnserved {
		return ""
	}
	isLeftOut := false // an agent works in the namespace, but its filter excludes the service
	for _, w := range a.watches {
		if !w.coversNamespace(r) {
			continue
		}
		if w.filter.Watches(r) {
			return ""
		}
		isLeftOut = true
	}
	if isLeftOut || r.GetWorkload() == nil {
		return "no agent serves it"
	}
	return "no agent serves its namespace"
}

// SizesNewPods reports whether a service has an agent that can give a size to its new pods alone. It reads only the name, the workload and
// the labels. Until agents have had the time to connect, it is also true for a service whose target waits for the workload's next release,
// so that this target stays.
func (a *Agents) SizesNewPods(r *tidemarkv1.Recommendation) bool {
	isAwaited := a.state.HasReason(r.GetService(), reason.NextRelease)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, w := range a.watches {
		if w.sizesNewPods && w.coversNamespace(r) && w.filter.Watches(r) {
			return true
		}
	}
	return !a.isComplete && isAwaited
}

// ResizesInPlace reports whether a service has an agent that changes the memory of its pods in place. It reads only the name, the workload
// and the labels. If the latest recommendation relies on such an agent, the answer stays true for outageTime after the agent's watch has
// ended, and after this server has begun to lead.
func (a *Agents) ResizesInPlace(r *tidemarkv1.Recommendation) bool {
	countsOnIt := a.state.HasInPlaceAgent(r.GetService())
	resizes := func(w *watch) bool { return w.resizesInPlace && w.coversNamespace(r) && w.filter.Watches(r) }
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, w := range a.watches {
		if resizes(w) {
			return true
		}
	}
	isNewLeader := a.began.IsZero() || time.Since(a.began) < outageTime
	return countsOnIt && (isNewLeader || slices.ContainsFunc(a.departed, resizes))
}

// SizesPools reports how agents size the pods of a DaemonSet that is split by node pool. Such a DaemonSet has one service for each pool,
// such as "shop/logs@batch", and one for all its pods, "shop/logs", which is called the whole. r may be any of them.
//
//   - byPool: an agent gives each node pool its own size, so the services of the pools get the targets.
//   - asWhole: there are agents, but they give all pods one size, so the whole gets the target.
//
// Both are false without an agent. A service whose pods are sized through the other kind of service gets no target, and has the reason
// SizedElsewhere. Until agents have had the time to connect, that stays so, unless an agent that sizes pools is already there.
func (a *Agents) SizesPools(r *tidemarkv1.Recommendation) (byPool, asWhole bool) {
	wasElsewhere, isPool := a.state.HasReason(r.GetService(), reason.SizedElsewhere), model.IsPool(r.GetLabels())
	whole := &tidemarkv1.Recommendation{Service: model.WholeService(r.GetService(), r.GetLabels()), Workload: r.GetWorkload(), Labels: maps.Clone(r.GetLabels())}
	delete(whole.Labels, labelname.NodePool)
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, w := range a.watches {
		if w.coversNamespace(whole) && w.filter.Watches(whole) {
			byPool, asWhole = byPool || w.sizesPools, true
		}
	}
	// Answer that the other service sizes the pods: the whole if r is a pool, and the pools if r is the whole.
	if !a.isComplete && wasElsewhere && !byPool {
		return !isPool, isPool
	}
	return byPool, asWhole && !byPool
}

// Review returns the services whose recommendations are wrong about their agent, and need an evaluation. The leader calls it every few
// seconds. A recommendation is wrong if it has the reason NO_AGENT and should not, or the other way round.
//
// Each new recommendation has a higher revision than all before it. So while the watches stay the same, Review checks only the revisions
// that are new since its last call. After the watches have changed, it checks all.
func (a *Agents) Review() (outdated []string) {
	all := a.state.Summaries()
	var newest int64
	for _, one := range all {
		newest = max(newest, one.Revision)
	}
	reviewed := a.beginReview(newest)
	for _, one := range all {
		// After the watches have changed, SizesNewPods and SizesPools may answer differently. That affects the services whose scale-down
		// needs a restart, and the DaemonSets that are split by node pool.
		mayFindAgent := reviewed == 0 && (one.HasReason(reason.NeedsRestart) || one.IsPool || one.IsSplit)
		isUnchecked := one.Revision > reviewed
		if mayFindAgent || (isUnchecked && one.HasReason(reason.NoAgent) != a.lacksAgent(one)) {
			outdated = append(outdated, one.Service)
		}
	}
	slices.Sort(outdated) // ClickHouse reads services with adjacent names faster.
	return outdated
}

// beginReview forgets the agents that are gone. It returns the revision up to which recommendations were already compared with the present
// watches, or 0 if the watches have changed.
func (a *Agents) beginReview(newest int64) (reviewed int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	count, wasComplete := len(a.watches), a.isComplete
	for key, w := range a.watches {
		if w.streams > 0 || time.Since(w.ended) <= restartTime {
			continue
		}
		delete(a.watches, key)
		if w.resizesInPlace && len(a.departed) < maxRemembered {
			a.departed = append(a.departed, w)
		}
	}
	a.departed = slices.DeleteFunc(a.departed, func(w *watch) bool { return time.Since(w.ended) > outageTime })
	a.began = cmp.Or(a.began, time.Now())
	a.isComplete = time.Since(a.began) >= reconnectTime
	if len(a.watches) == count && a.isComplete == wasComplete {
		reviewed = a.reviewed
	}
	a.reviewed = newest
	return reviewed
}

// lacksAgent reports whether a service has a change and nobody to apply it. A scale-down that waits for the brake, the hourly limit on
// scale-downs, counts as a change.
func (a *Agents) lacksAgent(one *summary.Summary) bool {
	if one.Change == 0 && !one.HasReason(reason.Brake) {
		return false
	}
	r, err := one.Recommendation()
	return err == nil && a.WhyUnserved(r) != ""
}
