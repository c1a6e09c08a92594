// Package simcluster simulates a Kubernetes cluster, so that a test can play hours of it in milliseconds. It knows nothing of Tidemark.
//
// A Cluster holds the objects and plays everybody who acts on them:
//
//   - the API server, with managed fields, LimitRanges, quotas, budgets, webhooks and admission policies (write.go, admission.go);
//   - the controllers of StatefulSets, Deployments, DaemonSets and Jobs, and the operators CloudNativePG and Strimzi;
//   - a scheduler with affinities, topology spread, host ports, volumes and preemption (scheduler.go);
//   - kubelets with their backoff, the pod's cgroup and cAdvisor (kubelet.go, container.go);
//   - a node autoscaler in the manner of Karpenter (autoscaler.go).
//
// A test changes the objects as people do, says what the containers need with SetProgram, and calls Step. Everything that happens goes
// into a journal, which Story prints. A Cluster is deterministic, reads no clock, and is not safe for concurrent use. An APIServer puts
// it behind Kubernetes' HTTP API, for programs that run in a bubble of synctest.
//
// Left out are the schedules of CronJobs, the HorizontalPodAutoscaler's controller, evictions by a node under pressure, RBAC, and the lag of watches.
package simcluster

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// resyncInterval is how often the controllers act although no object has changed.
const resyncInterval = 5 * time.Second

// Cluster is a simulated cluster. A test may change its fields at any time.
type Cluster struct {
	Scheduler Scheduler
	Kubelet   Kubelet   // of all nodes
	NodePool  *NodePool // nil without a node autoscaler
	// Webhooks are called for each new pod, in this order.
	Webhooks          []Webhook
	AdmissionPolicies []AdmissionPolicy
	// PoliciesForClients hold only for the dry runs of clients, like a policy that lets nobody but controllers create pods.
	PoliciesForClients []AdmissionPolicy

	now      time.Time
	stepTime time.Time // of the last Step; an APIServer moves now on between two
	store    store
	journal  []Record
	programs []programRule

	sandboxes  map[types.UID]*sandbox             // by pod
	retries    map[types.UID]*creationRetry       // by the owner of a pod that was refused
	templates  map[string]*corev1.PodTemplateSpec // of StatefulSets, by revision
	drains     []drain
	autoscaler autoscaler

	requests  memo[corev1.ResourceList] // of pods
	revisions memo[string]              // of workloads

	syncedVersion int // of the store, when the controllers last began to act
	syncTime      time.Time
}

// New returns a cluster without nodes, whose clock shows a time.
func New(now time.Time) *Cluster {
	return &Cluster{
		now: now.Truncate(time.Second), store: newStore(),
		sandboxes: map[types.UID]*sandbox{}, retries: map[types.UID]*creationRetry{}, templates: map[string]*corev1.PodTemplateSpec{},
		requests: memo[corev1.ResourceList]{}, revisions: memo[string]{},
	}
}

// Now returns the cluster's time. Like all times of the API, it has whole seconds.
func (c *Cluster) Now() time.Time { return c.now }

// Step moves the clock on, and lets everybody act once. The kubelets come first, so a deferred resize gets the room that a pod has left
// before a new pod does. Steps of a second give the timing of a real cluster. Longer ones are quicker, and slow everybody down.
func (c *Cluster) Step(now time.Time) {
	c.now = now.Truncate(time.Second)
	c.stepTime = c.now
	c.syncKubelets()
	if c.store.version == c.syncedVersion && c.now.Sub(c.syncTime) < resyncInterval {
		return
	}
	c.syncedVersion, c.syncTime = c.store.version, c.now
	c.syncDrains()
	c.syncQuotas()
	c.syncStatefulSets()
	c.syncDeployments()
	c.syncDaemonSets()
	c.syncJobs()
	c.syncOperators()
	c.syncBudgets()
	c.schedule()
	c.syncAutoscaler()
}

// Pods returns the pods of all namespaces by namespace and name, also those that are terminating.
func (c *Cluster) Pods() []*corev1.Pod { return List[*corev1.Pod](c, "") }

// Nodes returns the nodes by name.
func (c *Cluster) Nodes() []*corev1.Node { return List[*corev1.Node](c, "") }
