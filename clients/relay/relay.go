// Package relay has the code that the agents for VPA and KEDA share. Such an agent is called a relay, because it changes no pod or workload
// itself. It passes each target (the size that the server wants applied now) on to the other autoscaler, which makes the change.
//
// A relay is responsible for the services that an object of that autoscaler selects. A service is one container of one workload. The relay
// reads their present size from the cluster.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package relay

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

const (
	// progressInterval is how often the agent checks whether the other autoscaler has made a change that was passed on.
	progressInterval = 2 * time.Second
	// refusalInterval is how often a refused change is tried again, unless the autoscaler's object changes.
	refusalInterval = 10 * time.Minute
)

// Config says which cluster a relay works in.
type Config struct {
	Cluster     *rest.Config
	ClusterName string           // keeps the relay from applying recommendations for other clusters; may be empty
	Namespaces  []string         // default: all
	Monitor     *monitor.Monitor // may be nil
	Logger      *slog.Logger
}

// Workload identifies a workload in the cluster. A custom kind that has the name of a well-known kind includes its API group, so that the
// two cannot be confused: StatefulSet.apps.kruise.io.
type Workload struct{ Namespace, Kind, Name string }

func (w Workload) String() string { return w.Kind + " " + w.Namespace + "/" + w.Name }

// key is the same for the workloads that differ only in their API group.
func (w Workload) key() string { return model.KindName(w.Kind) + " " + w.Namespace + "/" + w.Name }

// TargetOf returns the workload that an autoscaler's targetRef or scaleTargetRef, or an owner reference, points to.
func TargetOf(namespace, apiVersion, kind, name string) Workload {
	return Workload{namespace, operator.KindOf(apiVersion, kind), name}
}

// WorkloadOf returns the workload of a recommendation, which may be nil.
func WorkloadOf(r *tidemarkv1.Recommendation) Workload {
	w := r.GetWorkload()
	return Workload{w.GetNamespace(), w.GetKind(), w.GetName()}
}

// Services holds the latest recommendations for a cluster's workloads. A relay embeds it, and so gets the methods Connect, Synced and
// Latest. The package agent, which receives the recommendations from the server and decides when to apply them, calls those.
type Services struct {
	cluster    string
	namespaces []string
	store      cache.ThreadSafeStore
	recheck    func(service string)
	isSynced   atomic.Bool
}

// NewServices returns an empty store. The name of the cluster may be empty. Without namespaces, the relay works in all of them.
func NewServices(cluster string, namespaces ...string) *Services {
	index := func(r any) ([]string, error) {
		return []string{WorkloadOf(r.(*tidemarkv1.Recommendation)).key()}, nil
	}
	return &Services{cluster: cluster, namespaces: namespaces, store: cache.NewThreadSafeStore(cache.Indexers{byWorkload: index}, cache.Indices{})}
}

// Coverage returns the cluster and the namespaces in which the relay applies targets.
func (s *Services) Coverage() *tidemarkv1.Coverage {
	return &tidemarkv1.Coverage{Cluster: s.cluster, Namespaces: s.namespaces, AllNamespaces: len(s.namespaces) == 0}
}

// Connect implements agent.Relay. It is called once, before anything else, with a function that makes the agent process a service's
// recommendation again.
func (s *Services) Connect(recheck func(service string)) { s.recheck = recheck }

// Synced implements agent.Relay. It is called when all current recommendations have arrived.
func (s *Services) Synced() { s.isSynced.Store(true) }

// HasSynced reports whether all recommendations have been read at least once.
func (s *Services) HasSynced() bool { return s.isSynced.Load() }

// Latest implements agent.Relay. It returns the stored recommendation of a service, or nil.
func (s *Services) Latest(service string) *tidemarkv1.Recommendation {
	item, _ := s.store.Get(service)
	r, _ := item.(*tidemarkv1.Recommendation)
	return r
}

// Put replaces the recommendation of a service, and reports whether it is for a workload of this cluster. Nil removes the service.
func (s *Services) Put(service string, r *tidemarkv1.Recommendation) bool {
	w := r.GetWorkload()
	// If the workload's cluster has a name and ours has none, they are different clusters.
	isInOtherCluster := w.GetCluster() != "" && s.cluster == ""
	if w.GetName() == "" || isInOtherCluster || !model.MayApply(r, s.cluster, w.GetNamespace()) {
		s.store.Delete(service)
		return false
	}
	s.store.Add(service, r)
	return true
}

// Of returns the recommendations for the containers of a workload, the main one first. The error says why there are none.
func (s *Services) Of(w Workload) ([]*tidemarkv1.Recommendation, error) {
	found := s.all(w)
	if len(found) == 0 {
		return nil, fmt.Errorf("Tidemark has no recommendation for the %s: check that a source reports it, "+
			"and the agent's --cluster-name, --service, --selector and token", w)
	}
	// A source (a program that sends usage to the server) in any cluster can report a workload without the cluster's name. Such a service
	// must not take the workload away from a service that names this cluster.
	isUnnamed := func(r *tidemarkv1.Recommendation) bool { return r.GetWorkload().GetCluster() == "" }
	if named := slices.DeleteFunc(slices.Clone(found), isUnnamed); len(named) > 0 {
		found = named
	}
	// All recommendations must be for the same main container and its sidecars. Otherwise two services claim to be this workload.
	main, _ := model.MainService(found[0].GetService(), found[0].GetWorkload())
	for _, r := range found {
		if other, _ := model.MainService(r.GetService(), r.GetWorkload()); other != main {
			return nil, fmt.Errorf("both %s and %s are the %s: give each cluster a --cluster-name, or delete the outdated service", main, other, w)
		}
	}
	return found, nil
}

// Recheck makes the agent observe and apply the recommendations of a workload again.
func (s *Services) Recheck(w Workload) {
	for _, r := range s.all(w) {
		s.recheck(r.GetService())
	}
}

// all returns the recommendations that may be for a workload, sorted by service. Some do not know the workload's API group.
func (s *Services) all(w Workload) []*tidemarkv1.Recommendation {
	items, _ := s.store.ByIndex(byWorkload, w.key()) // fails only for an unknown index
	var found []*tidemarkv1.Recommendation
	for _, item := range items {
		if r := item.(*tidemarkv1.Recommendation); model.MayHaveKind(r.GetWorkload(), w.Kind) {
			found = append(found, r)
		}
	}
	slices.SortFunc(found, func(a, b *tidemarkv1.Recommendation) int { return strings.Compare(a.GetService(), b.GetService()) })
	return found
}

// CheckOptOut returns an error if the workload of a recommendation has opted out of changes. The server gives no target to such a workload,
// but a recommendation from before the opt-out may still have one until the service is evaluated again.
func CheckOptOut(r *tidemarkv1.Recommendation) error {
	if _, ok := labelname.FindOptOut(r.GetLabels()); ok {
		return fmt.Errorf("the workload's %s forbids changes", labelname.OwnPrefix+labelname.OptOut)
	}
	return nil
}

// Wait returns an error that says what a change is waiting for.
func Wait(format string, args ...any) error {
	return &agent.Error{Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, RetryAfter: progressInterval}
}

// WaitToStart is like Wait, for a change that has not reduced any resource yet. The server limits how many services are scaled down within
// an hour. If it learns that this scale-down has not started, it may scale down another service instead.
func WaitToStart(r *tidemarkv1.Recommendation, format string, args ...any) error {
	return &agent.Error{
		Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, RetryAfter: progressInterval,
		NotStarted: model.ScalesDown(r),
	}
}

// Refuse returns an error that says why a change cannot be passed on. It is for causes that a person has to remove, such as a bound in the
// autoscaler's object.
func Refuse(format string, args ...any) error {
	return &agent.Error{Err: fmt.Errorf(format, args...), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, RetryAfter: refusalInterval}
}
