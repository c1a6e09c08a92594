package planner_test

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file builds the clusters of the tests: one service alone, or a fleet of them that share nodes.

// setup describes a cluster with the one workload prod/db. Amounts are in millicores and MiB, and 0 is no bound.
type setup struct {
	manifest

	nodes        []int64 // their memory; each has 64 cores
	nodeFeatures []string
	hidden       int64 // the memory that a pod of another namespace takes of each node
	freeCPU      int64 // what that pod leaves of each node
	kubelet      simcluster.Kubelet

	quota       simcluster.Size // its memory is in bytes
	least, most int64           // the memory of a container, by a LimitRange
	seesAllPods bool
	// prepare changes the cluster or the agent before the first pod is created. It may be nil.
	prepare func(*service)
}

const largeNodeCPU = 64_000

// newService returns three ready replicas of 500m and 1 GiB on one large node, after some changes to that. A change may be nil.
func newService(t testingT, changes ...func(*setup)) *service {
	c := setup{
		manifest: manifest{kind: pods.StatefulSet, replicas: 3, resources: resources(500, 0, 1024, 1024), manager: "helm"},
		nodes:    []int64{65536}, kubelet: simcluster.Kubelet{HasCgroupFix: true},
	}
	all(changes...)(&c)
	d := newDriver(t)
	d.Kubelet, d.seesAllPods = c.kubelet, c.seesAllPods
	for _, memory := range c.nodes {
		node := d.addNode(largeNodeCPU, memory, c.nodeFeatures...)
		if c.hidden > 0 || c.freeCPU > 0 {
			d.addPod(node, largeNodeCPU-cmp.Or(c.freeCPU, largeNodeCPU), c.hidden, nil)
		}
	}
	d.setQuota("prod", c.quota)
	d.setLimitRange("prod", c.least, c.most)
	w := d.addWorkload("prod", "db", c.manifest)
	s := w.follow(w.mainContainer())
	d.Scheduler.Score = w.preferOwnNode
	if c.prepare != nil {
		c.prepare(s)
	}
	for range c.replicas + 1 {
		d.Step(d.Now())
	}
	d.Step(d.Now().Add(time.Minute))
	return s
}

// preferOwnNode has the scheduler try the node with the number of a replica first, and then those after it.
func (w *workload) preferOwnNode(pod *corev1.Pod, node *corev1.Node) float64 {
	nodes := w.Nodes()
	if !w.includes(pod) {
		return 0
	}
	distance := slices.Index(nodes, node) - w.numberOf(pod)%len(nodes)
	return -float64((distance + len(nodes)) % len(nodes))
}

// The size of each node of a fleet, in millicores and MiB.
const nodeCPU, nodeMemory = 4000, 8192

// newFleet returns some empty nodes, a scheduler that packs, and an agent that sees all pods.
func newFleet(t testingT, nodes int) *driver {
	d := newDriver(t)
	d.seesAllPods, d.Scheduler.Packs = true, true
	d.Webhooks[0].SeeEviction = d.requireMayEvict
	for range nodes {
		d.addNode(nodeCPU, nodeMemory)
	}
	return d
}

// app is a workload of a fleet, and the policy of its service.
type app struct {
	manifest
	server

	hasBudget bool // it allows one pod to be unavailable
}

// addApp adds a StatefulSet of one Guaranteed pod with 500m and 1 GiB, after some changes to that, and lets it start. The workload has
// an owner, so its template stays as it is.
func (d *driver) addApp(namespace, name string, change func(*app)) *service {
	a := app{
		manifest: manifest{
			kind: pods.StatefulSet, replicas: 1, resources: resources(500, 500, 1024, 1024), manager: "helm", owner: "Release", storage: simcluster.NetworkStorage,
		},
		server: server{disruption: rolling, demand: 100},
	}
	if change != nil {
		change(&a)
	}
	s := d.addWorkload(namespace, name, a.manifest).follow(container)
	s.server, a.service = &a.server, s
	if a.hasBudget {
		d.create(simcluster.NewBudget(namespace, name, 1))
	}
	d.Step(d.Now())
	return s
}

// serviceOf returns nil for a pod that the agent does not follow.
func (d *driver) serviceOf(pod *corev1.Pod) *service {
	for _, s := range d.services {
		if s.includes(pod) {
			return s
		}
	}
	return nil
}

// requireMayEvict holds for every eviction in a fleet.
func (d *driver) requireMayEvict(pod *corev1.Pod) {
	s := d.serviceOf(pod)
	if pod.Spec.NodeName == "" {
		return // It has never run.
	}
	require.NotEqual(d.t, none, s.recommendation.GetDisruption(), "its policy allows no eviction")
	mayBeRepair := d.hasUnprovenLimit(pod) // That needs no other node.
	require.True(d.t, mayBeRepair || s.storage != simcluster.LocalStorage, "its successor cannot run elsewhere")
	// A pod that has just been killed at its present limit is ready if its need has fallen since, which no agent can know.
	limit := pods.SizeOf(granted(pod))[pods.Memory].Limit
	isBetweenKills := s.countRecords(func(r simcluster.Record) bool {
		return r.Kind == simcluster.Killed && r.Pod.UID == pod.UID && r.Limit/mi == limit/mi && d.Now().Sub(r.Time) <= 30*time.Second
	}) > 0
	require.True(d.t, s.recommendation.GetMovesWhenShort() || !simcluster.IsServing(pod) || isBetweenKills, "a healthy pod is evicted")
}

func (d *driver) create(object simcluster.Object) {
	require.NoError(d.t, d.Create(byPerson, object))
}

// addNode adds a node with millicores and MiB, and returns its name.
func (d *driver) addNode(cpuMillis, memory int64, features ...string) string {
	node := d.NewNode(fmt.Sprint("node-", len(d.Nodes())), cpuMillis, memory*mi)
	node.Status.DeclaredFeatures = features
	d.create(node)
	d.Narrate("the node %s has %dm and %dMi", node.Name, cpuMillis, memory)
	return node.Name
}

func (d *driver) editNode(number int, change func(*corev1.Node)) {
	require.NoError(d.t, simcluster.Edit(d.Cluster, byPerson, d.Nodes()[number], change))
}

// setNodeMemory changes the allocatable MiB of a node. Its pods stay, also if they no longer fit.
func (d *driver) setNodeMemory(number int, memory int64) {
	d.Narrate("the node number %d gets %dMi", number, memory)
	d.editNode(number, func(node *corev1.Node) {
		node.Status.Allocatable[corev1.ResourceMemory] = resources(0, 0, memory, 0).Requests[corev1.ResourceMemory]
	})
}

// addPod adds a pod of another namespace that requests millicores and MiB. With an empty node, it is left to the scheduler.
func (d *driver) addPod(node string, cpuMillis, memory int64, change func(*corev1.Pod)) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: foreign, Name: fmt.Sprint("other-", len(d.Journal()))},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "other", Resources: resources(cpuMillis, 0, memory, 0)}}},
	}
	if change != nil {
		change(pod)
	}
	d.create(pod)
	return pod
}

func asJob(pod *corev1.Pod) {
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: pods.Job, Name: pod.Name, Controller: new(true)}}
}

// nodeOf returns the node that a pod has by now, or "".
func (d *driver) nodeOf(pod *corev1.Pod) string {
	return simcluster.Get[*corev1.Pod](d.Cluster, pod.Namespace, pod.Name).Spec.NodeName
}

// pack fills each node with an idle pod of another namespace, until so many millicores and MiB are free.
func (d *driver) pack(cpuMillis, memory int64) (fillers []*corev1.Pod) {
	for _, node := range d.Nodes() {
		freeCPU, freeMemory := d.Free(node)
		fillers = append(fillers, d.addPod(node.Name, max(1, freeCPU-cpuMillis), max(0, freeMemory/mi-memory), nil))
	}
	return fillers
}

// avoid has the scheduler keep new pods off a node, for a reason that the agent cannot see.
func (d *driver) avoid(name string) {
	d.Scheduler.Filter = func(_ *corev1.Pod, node *corev1.Node) string {
		if node.Name == name {
			return "node(s) were avoided"
		}
		return ""
	}
}

// setQuota replaces the ResourceQuota "team" of a namespace. An empty size removes it.
func (d *driver) setQuota(namespace string, most simcluster.Size) {
	quota := simcluster.NewQuota(namespace, "team", most)
	d.Delete(byPerson.Manager, quota)
	if most != (simcluster.Size{}) {
		d.Narrate("the quota of %s is %s", namespace, most)
		d.create(quota)
		d.Step(d.Now())
	}
}

// setLimitRange replaces the LimitRange "range" of a namespace, which bounds the MiB of each container. Without a bound it is removed.
func (d *driver) setLimitRange(namespace string, least, most int64) {
	bounds := resources(0, 0, least, most)
	limitRange := &corev1.LimitRange{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "range"},
		Spec:       corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, Min: bounds.Requests, Max: bounds.Limits}}},
	}
	d.Delete(byPerson.Manager, limitRange)
	if least > 0 || most > 0 {
		d.Narrate("the LimitRange of %s has a minimum of %dMi and a maximum of %dMi", namespace, least, most)
		d.create(limitRange)
	}
}

// These are changes to a setup that many tests need.

func withQuota(memory int64) func(*setup) {
	return func(c *setup) { c.quota.MemoryRequest = memory * mi }
}

func withCPUQuota(cpuMillis int64) func(*setup) {
	return func(c *setup) { c.quota.CPURequest = cpuMillis }
}

func onNodes(memory ...int64) func(*setup) { return func(c *setup) { c.nodes = memory } }

func ofKind(kind string) func(*setup) { return func(c *setup) { c.kind = kind } }

func withReplicas(replicas int) func(*setup) { return func(c *setup) { c.replicas = replicas } }

// withPod changes the template, after the changes that the setup has already.
func withPod(change func(*corev1.Pod)) func(*setup) {
	return func(c *setup) {
		earlier := c.changePod
		c.changePod = func(pod *corev1.Pod) {
			if earlier != nil {
				earlier(pod)
			}
			change(pod)
		}
	}
}

// sidecar is the name of the container that withSidecar adds.
const sidecar = "proxy"

// withSidecar adds a Guaranteed container of 100m and 128 MiB.
func withSidecar(c *setup) { withPod(addSidecar)(c) }

func addSidecar(pod *corev1.Pod) {
	pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: sidecar, Resources: resources(100, 100, 128, 128)})
}

func stoppingFor(seconds int64) func(*setup) {
	return withPod(func(pod *corev1.Pod) { pod.Spec.TerminationGracePeriodSeconds = &seconds })
}

func preparing(prepare func(*service)) func(*setup) { return func(c *setup) { c.prepare = prepare } }

func ordered(c *setup) { c.isOrdered = true }

func withoutSight(c *setup) { c.seesAllPods = false }

func withSight(c *setup) { c.seesAllPods = true }

func withoutWebhook(db *service) { db.agent.Webhook = planner.NoWebhook }

// owned gives the workload a controller, so that the agent leaves its template and its replicas alone.
func owned(c *setup) { c.owner = "Release" }

func createdBy(manager string) func(*setup) { return func(c *setup) { c.manager = manager } }

func appliedBy(manager string) func(*setup) {
	return func(c *setup) { c.manager, c.isApplied = manager, true }
}

func sized(has corev1.ResourceRequirements) func(*setup) { return func(c *setup) { c.resources = has } }

// do makes some changes to a service. A change may be nil.
func (s *service) do(changes ...func(*service)) {
	for _, change := range changes {
		if change != nil {
			change(s)
		}
	}
}

// refusing has the kubelets refuse every resize for a reason.
func refusing(reason string) func(*setup) {
	return func(c *setup) { c.kubelet.Refuse = func(*corev1.Pod) string { return reason } }
}

// underPostgres has CloudNativePG make the pods, and replace them without an outage.
func asRollout(c *setup) { c.kind, c.isRollout = pods.Deployment, true }

func underPostgres(c *setup) { c.kind, c.switchover = postgres, true }

func onDelete(c *setup) { c.strategy = appsv1.OnDeleteStatefulSetStrategyType }

func restartsForMemory(c *setup) { c.restartsFor = corev1.ResourceMemory }

func restartsForCPU(c *setup) { c.restartsFor = corev1.ResourceCPU }

// withFollower adds an init container with the size of the main one.
func withFollower(c *setup) { c.init = new(c.resources) }

// all joins some changes.
func all(changes ...func(*setup)) func(*setup) {
	return func(c *setup) {
		for _, change := range changes {
			if change != nil {
				change(c)
			}
		}
	}
}
