package simulation

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file draws the cluster with which a sequence begins.

// dice is the only source of chance in a sequence.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }

// pick returns one of some values. A value that stands twice is twice as likely.
func pick[T any](d dice, values ...T) T { return values[d.IntN(len(values))] }

// fleet is a cluster as a sequence finds it.
type fleet struct {
	kubelet        sim.Kubelet
	packs          bool // the scheduler prefers full nodes
	pool           *sim.NodePool
	nodes          []nodeTraits
	services       []serviceTraits
	quota          int64 // the memory that the services may add to their manifests, or 0
	cpuQuota       int64 // likewise, in millicores
	policyAllows   int64 // the memory that an admission policy allows new pods, or 0
	policyMessage  string
	addPolicy      func(*world) // adds a further one; it may be nil
	stripsLimits   bool         // another webhook removes CPU limits
	forceConflicts bool
}

type nodeTraits struct {
	memory    int64
	zone      string
	isTainted bool
	isFilled  bool  // a neighbour takes what the services leave,
	left      int64 // except for this much
}

// serviceTraits describe a workload and its policy.
type serviceTraits struct {
	name      string
	replicas  int32
	size      sim.Size
	deployer  sim.Writer
	storage   string // a storage class, hostPath, emptyDir, or none
	priority  int32
	budget    *int32 // maxUnavailable
	partition int32  // of a StatefulSet

	isApart     bool // by an anti-affinity
	isOrdered   bool
	hasSidecar  bool
	isOversized bool // it has a week of usage, so it is scaled down
	handsOver   bool // the agent may write the resources that its deployer has applied

	disruption     string
	boosts         bool
	movesWhenShort bool
}

// The name of a service says what kind of workload it is.
const (
	statefulSet, otherStatefulSet = "db", "queue"
	webDeployment                 = "web"
	postgres                      = "pg"
	cronJob                       = "backup"
)

func drawFleet(d dice) fleet {
	f := fleet{
		kubelet: sim.Kubelet{HasCgroupFix: !d.oneIn(5), HasSwap: d.oneIn(12), PinsCPUs: d.oneIn(12)},
		packs:   d.oneIn(3), stripsLimits: d.oneIn(10), forceConflicts: d.oneIn(8),
	}
	if d.oneIn(5) {
		f.pool = &sim.NodePool{Types: []sim.NodeType{{CPU: 4000, Memory: 4 * gi}, largeNode}, StartTime: 100 * time.Second, Consolidates: d.oneIn(2)}
	}
	if d.oneIn(6) {
		f.quota = pick[int64](d, 100*mi, 600*mi, 3*gi)
	}
	if d.oneIn(4) {
		f.policyAllows, f.policyMessage = 1200*mi, "the house rule allows 1200Mi "+pick(d, "", "", "of memory ")+"at most"
	}
	isPacked := d.oneIn(5)
	for i := range pick(d, 1, 2, 2, 3) {
		f.nodes = append(f.nodes, nodeTraits{
			memory: pick[int64](d, 6*gi, 8*gi), zone: pick(d, "a", "a", "b"), isTainted: i > 0 && d.oneIn(6),
			isFilled: d.oneIn(2) || isPacked, left: pick[int64](d, 0, 0, 100*mi, 300*mi),
		})
	}
	f.services = []serviceTraits{drawService(d, pick(d, statefulSet, statefulSet, statefulSet, webDeployment, webDeployment, postgres), len(f.nodes))}
	if d.oneIn(3) {
		f.services = append(f.services, drawService(d, otherStatefulSet, len(f.nodes)))
	}
	return f
}

func drawService(d dice, name string, nodes int) serviceTraits {
	s := serviceTraits{
		name: name, replicas: pick[int32](d, 1, 1, 2, 2, 3), size: pick(d, half, half, burstable), deployer: pick(d, helm, flux),
		disruption: pick(d, "none", "rolling", "rolling", "rolling", "restart"), isOversized: d.oneIn(6), boosts: d.oneIn(8), movesWhenShort: d.oneIn(8),
	}
	if name == postgres {
		return s
	}
	s.priority, s.hasSidecar, s.isOrdered = pick[int32](d, 0, 1000), d.oneIn(6), d.oneIn(2)
	s.isApart = d.oneIn(2)
	if s.isApart {
		s.replicas = int32(max(1, nodes-pick(d, 0, 0, 0, 1)))
	}
	if d.oneIn(4) {
		s.budget = new(pick[int32](d, 0, 1, 1))
	}
	if name != webDeployment {
		s.storage = pick(d, sim.NetworkStorage, sim.NetworkStorage, sim.NetworkStorage, sim.ZonalStorage, sim.LocalStorage, "hostPath", "emptyDir")
	}
	return s
}

func (f *fleet) policyFile() string {
	file := boundsPolicy + "\npolicies:\n"
	for _, s := range f.services {
		file += fmt.Sprintf("- {name: %s, services: shop/%[1]s, disruption: %s, move_when_short: %t", s.name, s.disruption, s.movesWhenShort)
		if s.boosts {
			file += ", startup_boost: {factor: 4, duration: 10s}"
		}
		file += "}\n"
	}
	return file
}

func (s *serviceTraits) newManifest() sim.Object {
	var workload sim.Object
	switch s.name {
	case postgres:
		return sim.NewPostgres(shop, s.name, int64(s.replicas), s.size)
	case cronJob:
		workload = sim.NewCronJob(shop, s.name, sim.NewPodSpec(mainContainer, s.size))
	case webDeployment:
		workload = s.newDeployment()
	default:
		workload = s.newStatefulSet()
	}
	spec := &sim.TemplateOf(workload).Spec
	spec.Priority = &s.priority
	if s.isApart {
		spec.Affinity = sim.OnePerNode(s.name)
	}
	if s.hasSidecar {
		spec.Containers = append(spec.Containers, sim.NewPodSpec("exporter", sim.Guaranteed(100, 128*mi)).Containers...)
	}
	return workload
}

func (s *serviceTraits) newDeployment() *appsv1.Deployment {
	web := deployment(s.name, s.replicas, s.size)
	if s.isApart { // An additional pod might find no node.
		web.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(0)), MaxUnavailable: new(intstr.FromInt32(1))}
	}
	return web
}

func (s *serviceTraits) newStatefulSet() *appsv1.StatefulSet {
	set := sim.NewStatefulSet(shop, s.name, s.replicas, sim.NewPodSpec(mainContainer, s.size))
	if !s.isOrdered {
		set.Spec.PodManagementPolicy = appsv1.ParallelPodManagement
	}
	if s.partition > 0 {
		set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: &s.partition}
	}
	switch s.storage {
	case "hostPath":
		return keepingDataIn(set, hostPath("/mnt/db"), "/data")
	case "emptyDir":
		return keepingDataIn(set, emptyDir, "/data")
	default:
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{sim.NewClaim(s.storage)}
		return set
	}
}

// String returns the line of a story that introduces a service.
func (s *serviceTraits) String() string {
	var budget string
	if s.budget != nil {
		budget = fmt.Sprintf("a budget of %d", *s.budget)
	}
	return describe(fmt.Sprintf("%s has %d of %s, and disruption: %s", s.name, s.replicas, s.size, s.disruption),
		trait{s.storage != "", s.storage + " storage"}, trait{s.priority > 0, "a high priority"}, trait{s.isApart, "one replica for each node"},
		trait{s.budget != nil, budget}, trait{s.isOrdered && s.storage != "", "ordered pods"}, trait{s.isOversized, "a week of usage"},
		trait{s.partition > 0, fmt.Sprint("a partition of ", s.partition)},
		trait{s.handsOver, "resources that are handed over"}, trait{s.boosts, "startup_boost"}, trait{s.movesWhenShort, "move_when_short"})
}

// trait is a remark that a story has only if it is true.
type trait struct {
	isTrue bool
	text   string
}

func describe(subject string, traits ...trait) string {
	parts := []string{subject}
	for _, t := range traits {
		if t.isTrue {
			parts = append(parts, t.text)
		}
	}
	return strings.Join(parts, "; ")
}

// build sets the cluster up, and returns its services. Not all of their pods may have found a node.
func (f *fleet) build(w *world) (services []*service) {
	w.Kubelet, w.Scheduler.Packs, w.agent.forceConflicts = f.kubelet, f.packs, f.forceConflicts
	for i, traits := range f.nodes {
		w.create(f.newNode(w, fmt.Sprint("node-", i), traits))
	}
	if f.policyAllows > 0 {
		w.allowAtMost(f.policyAllows, f.policyMessage)
	}
	if f.addPolicy != nil {
		f.addPolicy(w)
	}
	if f.stripsLimits {
		w.stripCPULimits()
	}
	for _, traits := range f.services {
		services = append(services, installService(w, traits))
	}
	w.run(25 * time.Second)
	if f.quota > 0 {
		w.addMemoryQuota(f.quota)
	}
	if f.cpuQuota > 0 {
		w.addCPUQuota(f.cpuQuota)
	}
	for i, traits := range f.nodes {
		if traits.isFilled {
			w.addNeighbour(w.Nodes()[i], traits.left)
		}
	}
	w.NodePool = f.pool
	w.run(15 * time.Second)
	return services
}

func (f *fleet) newNode(w *world, name string, traits nodeTraits) *corev1.Node {
	node := w.NewNode(name, 8000, traits.memory)
	if f.pool != nil {
		node = w.NewPoolNode(name, sim.NodeType{CPU: 8000, Memory: traits.memory})
	}
	node.Labels[corev1.LabelTopologyZone] = traits.zone
	if traits.isTainted {
		node.Spec.Taints = []corev1.Taint{{Key: "dedicated", Effect: corev1.TaintEffectNoSchedule}}
	}
	return node
}

// installService installs a workload. A Deployment has had a release before, as any that is not new.
func installService(w *world, traits serviceTraits) *service {
	s := &service{serviceTraits: traits, manifest: traits.newManifest(), program: content, answers: answers{most: map[string]sim.Size{}}}
	if s.handsOver {
		handingOver(s.manifest, "resources")
	}
	if s.isOversized {
		w.tables.setPast(serviceOf(s.manifest), s.replicas, content.CPU, content.Memory)
	}
	if s.name == cronJob {
		s.program.Works = 4 * time.Minute
	}
	w.setProgram(s.manifest, s.program)
	require.NoError(w.t, w.Apply(s.deployer, s.manifest))
	if s.name == webDeployment {
		w.step()
		s.previous = s.manifest.DeepCopyObject().(sim.Object)
		sim.SetImage(s.manifest, "image:2")
		require.NoError(w.t, w.Apply(s.deployer, s.manifest))
	}
	if s.budget != nil {
		w.create(sim.NewBudget(shop, s.name, *s.budget))
	}
	return s
}

// addMemoryQuota adds a quota that has some bytes left.
func (w *world) addMemoryQuota(left int64) {
	w.create(sim.NewQuota(shop, "memory", sim.Size{MemoryRequest: w.requested().memory + left}))
}

// addCPUQuota adds a quota that has some millicores left.
func (w *world) addCPUQuota(left int64) {
	w.create(sim.NewQuota(shop, "cpu", sim.Size{CPURequest: w.requested().cpu + left}))
}

func (w *world) requested() (total requests) {
	for _, pod := range sim.List[*corev1.Pod](w.Cluster, shop) {
		total = total.plus(requestsOfPod(&pod.Spec))
	}
	return total
}

// describeCluster returns the beginning of a story: the cluster, its policies, and where the pods are.
func (f *fleet) describeCluster(w *world) string {
	lines := []string{describe("the kubelets are "+w.NewNode("", 0, 0).Status.NodeInfo.KubeletVersion,
		trait{f.kubelet.HasSwap, "they have swap"}, trait{f.kubelet.PinsCPUs, "they pin CPUs"}, trait{f.packs, "the scheduler packs"},
		trait{f.pool != nil, "an autoscaler adds nodes"}, trait{f.pool != nil && f.pool.Consolidates, "it consolidates"},
		trait{f.quota > 0, fmt.Sprintf("a quota has %dMi left", f.quota/mi)}, trait{f.cpuQuota > 0, fmt.Sprintf("a quota has %dm left", f.cpuQuota)},
		trait{w.memoryCap > 0, fmt.Sprintf("a webhook caps memory at %dMi", w.memoryCap/mi)}, trait{w.PoliciesForClients != nil, "dry runs are refused"},
		trait{f.stripsLimits, "a webhook removes CPU limits"}, trait{f.forceConflicts, "the agent has --force-conflicts"})}
	for _, policy := range w.AdmissionPolicies {
		lines = append(lines, "an admission policy says: "+policy.Message)
	}
	for i := range f.services {
		lines = append(lines, f.services[i].String())
	}
	for _, node := range w.Nodes() {
		_, free := w.Free(node)
		traits := []trait{{len(node.Spec.Taints) > 0, "a taint"}}
		for _, pod := range w.Pods() {
			traits = append(traits, trait{pod.Spec.NodeName == node.Name, fmt.Sprintf("%s with %s", pod.Name, sim.DescribeSize(pod))})
		}
		lines = append(lines, describe(fmt.Sprintf("%s in the zone %s has %dMi free", node.Name, node.Labels[corev1.LabelTopologyZone], free/mi), traits...))
	}
	return "        " + strings.Join(lines, "\n        ") + "\n"
}
