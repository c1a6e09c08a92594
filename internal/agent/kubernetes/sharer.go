package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/ctxtime"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// shareInterval is the time between two calls of room.Share, and shareTimeout bounds the reads of one.
	shareInterval = 2 * time.Second
	shareTimeout  = 5 * time.Second
	// How long what was read of a namespace counts. Quotas rarely change, and are read sooner only while a pod lacks room.
	quotaLifetime        = 5 * time.Minute
	claimedQuotaLifetime = 30 * time.Second
	failedCreateInterval = 10 * time.Second
)

// sharer settles what the services of a Controller take from each other and from other pods. It collects their stakes, calls room.Share
// every few seconds, and has those services take a step for which the outcome has changed.
type sharer struct {
	controller *Controller
	neighbours *neighbours
	shares     atomic.Pointer[room.Shares]
	host       atomic.Pointer[agent.Agent] // nil unless an agent runs the Controller

	mu        sync.Mutex
	stakes    map[workloadKey]map[string]room.Stake // by container; none is empty
	evictions int                                   // how many the steps have begun

	// These belong to run.
	namespaces map[string]*contestedNamespace
	usage      usageCache
	hurried    map[string]int64 // by service: the revision of the scale-down that was put first
}

// contestedNamespace is what was last read of a namespace in which a service has a stake.
type contestedNamespace struct {
	quotas            []corev1.ResourceQuota
	failedCreates     []corev1.Event
	quotasRead        time.Time
	failedCreatesRead time.Time
}

func newSharer(k *Controller) *sharer {
	return &sharer{
		controller: k, neighbours: newNeighbours(), stakes: map[workloadKey]map[string]room.Stake{},
		namespaces: map[string]*contestedNamespace{}, usage: usageCache{}, hurried: map[string]int64{},
	}
}

// Attach implements agent.Mediator.
func (k *Controller) Attach(a *agent.Agent) { k.sharer.host.Store(a) }

// setStakeLocked replaces the stake of a workload's container. s.mu must be held.
func (s *sharer) setStakeLocked(key workloadKey, container string, stake room.Stake) {
	if stake.IsEmpty() {
		s.dropLocked(key, func(name string) bool { return name == container })
		return
	}
	if s.stakes[key] == nil {
		s.stakes[key] = map[string]room.Stake{}
	}
	s.stakes[key][container] = stake
}

// keepStakes forgets the stakes of a workload, apart from those of some services.
func (s *sharer) keepStakes(key workloadKey, services []plan.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropLocked(key, func(container string) bool {
		return !slices.ContainsFunc(services, func(service plan.Service) bool { return service.Container == container })
	})
}

// dropLocked forgets the stakes of some containers of a workload. s.mu must be held.
func (s *sharer) dropLocked(key workloadKey, isDropped func(container string) bool) {
	maps.DeleteFunc(s.stakes[key], func(container string, _ room.Stake) bool { return isDropped(container) })
	if len(s.stakes[key]) == 0 {
		delete(s.stakes, key)
	}
}

// listStakes returns all stakes in a fixed order, and the workload of each.
func (s *sharer) listStakes() (stakes []room.Stake, workloads []workloadKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	byPath := func(a, b workloadKey) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name), cmp.Compare(a.kind, b.kind))
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.stakes), byPath) {
		for _, container := range slices.Sorted(maps.Keys(s.stakes[key])) {
			stakes, workloads = append(stakes, s.stakes[key][container]), append(workloads, key)
		}
	}
	return stakes, workloads
}

// run shares the room until ctx ends.
func (s *sharer) run(ctx context.Context) error {
	for {
		ctxtime.Sleep(ctx, shareInterval)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		_ = s.controller.confinePanic(ctx, "the sharing of nodes and quotas", func() { s.share(ctx) }) // The status shows it.
	}
}

// share settles all contests once.
func (s *sharer) share(ctx context.Context) {
	stakes, workloads := s.listStakes()
	cluster := &room.Cluster{Stakes: stakes, SeesAllPods: s.neighbours.seesAll()}
	if last := s.shares.Load(); last != nil {
		cluster.History = last.History
	}
	s.readCluster(ctx, cluster)

	cluster.Usage = s.usage.current(s.controller.latest)
	shares := room.Share(cluster, time.Now())
	if host := s.host.Load(); host != nil && s.usage.refresh(ctx, host, shares.Contested, s.controller.latest) {
		cluster.Usage = s.usage.current(s.controller.latest)
		shares = room.Share(cluster, time.Now())
	}
	s.shares.Store(shares)

	for i := range stakes {
		if shares.TakesFrom(&stakes[i]) {
			s.controller.enqueue(workloads[i])
		}
	}
	if host := s.host.Load(); host != nil {
		for _, service := range slices.Concat(shares.Relieved, s.findScaleDowns(shares.Crowded)) {
			host.Hurry(service)
		}
	}
}

// readCluster adds the nodes, pods and quotas that the stakes are about. Where a read fails, the result of the last one stays.
func (s *sharer) readCluster(ctx context.Context, cluster *room.Cluster) {
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	hasLoans, hasClaims := map[string]bool{}, map[string]bool{}
	var nodeNames []string
	for i := range cluster.Stakes {
		stake := &cluster.Stakes[i]
		hasLoans[stake.Namespace] = hasLoans[stake.Namespace] || stake.HasLoans()
		hasClaims[stake.Namespace] = hasClaims[stake.Namespace] || stake.HasClaims()
		nodeNames = append(nodeNames, stake.Nodes()...)
	}
	maps.DeleteFunc(s.namespaces, func(name string, _ *contestedNamespace) bool { return !hasLoans[name] && !hasClaims[name] })
	if len(cluster.Stakes) == 0 {
		return
	}
	nodes, err := s.controller.nodes.get(ctx, s.controller.actuator.Client, nodeListLifetime, nodeNames)
	s.logFailure(ctx, "nodes", err)
	cluster.Nodes, cluster.Neighbours = nodes, s.neighbours.all()
	for name := range hasLoans {
		if !hasLoans[name] && !hasClaims[name] {
			continue
		}
		n := cmp.Or(s.namespaces[name], &contestedNamespace{})
		s.namespaces[name] = n
		s.readQuotas(ctx, name, n, hasClaims[name])
		cluster.Quotas = append(cluster.Quotas, n.quotas...)
		if hasLoans[name] && slices.ContainsFunc(n.quotas, room.LimitsCPU) {
			s.readFailedCreates(ctx, name, n)
			cluster.FailedCreates = append(cluster.FailedCreates, n.failedCreates...)
		}
	}
}

func (s *sharer) readQuotas(ctx context.Context, namespace string, n *contestedNamespace, hasClaims bool) {
	lifetime := quotaLifetime
	if hasClaims || len(n.failedCreates) > 0 {
		lifetime = claimedQuotaLifetime
	}
	if time.Since(n.quotasRead) < lifetime {
		return
	}
	list, err := s.controller.actuator.Client.CoreV1().ResourceQuotas(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		s.logFailure(ctx, "quotas", err)
		return
	}
	n.quotas, n.quotasRead = list.Items, time.Now()
}

func (s *sharer) readFailedCreates(ctx context.Context, namespace string, n *contestedNamespace) {
	if time.Since(n.failedCreatesRead) < failedCreateInterval {
		return
	}
	list, err := s.controller.actuator.Client.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=FailedCreate"})
	if err != nil {
		s.logFailure(ctx, "Events", err)
		return
	}
	n.failedCreates, n.failedCreatesRead = list.Items, time.Now()
}

// logFailure is quiet, as the steps of the services report an API server that is away.
func (s *sharer) logFailure(ctx context.Context, what string, err error) {
	s.controller.actuator.Logger.DebugContext(ctx, "room is shared without a fresh list", "of", what, "error", err)
}

// findScaleDowns returns the services whose target would free a resource in one of some places, each once for a recommendation.
func (s *sharer) findScaleDowns(places []room.Place) (services []string) {
	k, hurried := s.controller, map[string]int64{}
	for _, place := range places {
		index, values := cache.NamespaceIndex, []string{place.Namespace}
		if place.Node != "" {
			index, values = byWorkload, s.workloadsOn(place.Node)
		}
		for _, value := range values {
			items, _ := k.recommendations.ByIndex(index, value) // It fails only for an unknown index.
			for _, item := range items {
				if recommendation := item.(*tidemarkv1.Recommendation); frees(recommendation, place.Resource) {
					hurried[recommendation.GetService()] = recommendation.GetRevision()
				}
			}
		}
	}
	for service, revision := range hurried {
		if s.hurried[service] != revision {
			services = append(services, service)
		}
	}
	s.hurried = hurried
	return services
}

// frees reports whether the lasting target of a recommendation requests less of a resource than the service has.
func frees(r *tidemarkv1.Recommendation, resource pods.Resource) bool {
	r = model.Lasting(r)
	target := pods.SizeFromAPI(r.GetTarget(), nil)[resource].Request
	return target > 0 && target < pods.SizeFromAPI(r.GetCurrent(), nil)[resource].Request
}

// workloadsOn returns the paths of the workloads that the agent follows and that have a pod on a node.
func (s *sharer) workloadsOn(node string) (paths []string) {
	for _, neighbour := range s.neighbours.on(node) {
		if c := s.controller.cachesOf(neighbour.Namespace); c != nil {
			if pod, ok, _ := c.informers[podKind].GetByKey(neighbour.Namespace + "/" + neighbour.Name); ok {
				paths = append(paths, c.keyOf(pod).path())
			}
		}
	}
	return paths
}
