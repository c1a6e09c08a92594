package kubernetes

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// neighbours holds every pod that the agent can see, of any workload. The agent adds up their requests to find the free capacity on a node
// or under a quota. The pods come from the caches of the agent's namespaces, unless the agent has a separate watch on the pods of the whole
// cluster.
type neighbours struct {
	store       cache.ThreadSafeStore          // by namespace and name
	hasOwnWatch atomic.Bool                    // watchAllPods fills the store, so changes in the namespaces' caches are ignored
	allPods     atomic.Pointer[watch.Informer] // nil unless the agent may watch the pods of all namespaces

	mu       sync.Mutex                 // also orders the writes to the store
	departed map[string]*room.Neighbour // the deleted pods that are still in the store; see update
}

func newNeighbours() *neighbours {
	byNodeName := func(object any) ([]string, error) { return []string{object.(*room.Neighbour).Node}, nil }
	return &neighbours{store: cache.NewThreadSafeStore(cache.Indexers{byNode: byNodeName}, cache.Indices{}), departed: map[string]*room.Neighbour{}}
}

// seesAll reports whether the pods of all namespaces are known.
func (n *neighbours) seesAll() bool {
	informer := n.allPods.Load()
	return informer != nil && informer.HasSynced()
}

// watchAllPods runs a watch on the pods of the whole cluster until ctx ends. It must be called before the caches of any namespace start, or
// those would write their pods to the store too.
func (k *Controller) watchAllPods(ctx context.Context, running *sync.WaitGroup) {
	const subject = "the pods of all namespaces"
	n := k.sharer.neighbours
	informer := watch.New(watch.Config{
		Client:  watch.RESTClient(podKind.client(k.actuator.Client), podKind.resource, metav1.NamespaceAll, "status.phase!=Succeeded,status.phase!=Failed"),
		Strip:   watch.KeepValue(func(pod runtime.Object) *room.Neighbour { return room.NeighbourOf(pod.(*corev1.Pod)) }),
		Example: podKind.example, Handler: watch.OnChange(n.update), Subject: subject, Remedy: howToSeeAllPods,
		Report: func(err error) { k.options.Monitor.SetWarning(subject, err) }, Logger: k.actuator.Logger,
	})
	n.hasOwnWatch.Store(true)
	n.allPods.Store(informer)
	running.Go(func() { informer.Run(ctx) })
}

const howToSeeAllPods = "set the chart's agent.watchAllPods, or apply examples/kubernetes/base/rbac.yaml"

// observe records a change of a pod in the caches. old is nil for a new pod, and pod is nil for a deleted one.
func (n *neighbours) observe(old, pod *corev1.Pod) {
	if n.hasOwnWatch.Load() {
		return
	}
	var before, after *room.Neighbour
	if old != nil {
		// Of the earlier state, update needs only the pod's identity.
		before = &room.Neighbour{UID: old.UID, Namespace: old.Namespace, Name: old.Name}
	}
	if pod != nil {
		after = room.NeighbourOf(pod)
	}
	n.update(before, after)
}

// successorDelay is how long a controller and the scheduler may take to put a new pod in the place of one that is gone.
const successorDelay = 5 * time.Second

// update records a change of a neighbour. before is nil for a new pod, and after is nil for a deleted one.
//
// A deleted pod that its controller may replace stays in the store for successorDelay. Suppose that the agent waits for free capacity to
// scale up another pod. Without the delay, that resize would take the capacity of a neighbour that is only being replaced, and leave the
// replacement without a node or a share of the quota.
func (n *neighbours) update(before, after *room.Neighbour) {
	n.mu.Lock()
	defer n.mu.Unlock()
	changed := cmp.Or(after, before)
	if changed == nil {
		return
	}
	key := changed.Namespace + "/" + changed.Name
	if after != nil {
		n.store.Add(key, after)
		delete(n.departed, key)
		return
	}
	gone, ok := n.store.Get(key)
	if !ok || !gone.(*room.Neighbour).MayGetSuccessor() {
		n.store.Delete(key)
		return
	}
	n.departed[key] = gone.(*room.Neighbour)
	time.AfterFunc(successorDelay, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		// A new pod of the same name, as in a StatefulSet, may have taken the entry meanwhile, and has to stay.
		if latest, _ := n.store.Get(key); latest == gone {
			n.store.Delete(key)
			delete(n.departed, key)
		}
	})
}

// departedFrom returns the deleted pods of a namespace whose capacity is still reserved.
func (n *neighbours) departedFrom(namespace string) (found []*room.Neighbour) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, pod := range n.departed {
		if pod.Namespace == namespace {
			found = append(found, pod)
		}
	}
	return found
}

func (n *neighbours) all() []*room.Neighbour { return asNeighbours(n.store.List()) }

func (n *neighbours) on(node string) []*room.Neighbour {
	objects, _ := n.store.ByIndex(byNode, node) // It fails only for an unknown index.
	return asNeighbours(objects)
}

func asNeighbours(objects []any) []*room.Neighbour {
	found := make([]*room.Neighbour, len(objects))
	for i, object := range objects {
		found[i] = object.(*room.Neighbour)
	}
	return found
}
