package main

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// The classes of containers.
const (
	databases       = "databases"
	autoscaled      = "services under an HPA"
	countedSidecars = "sidecars whose requests an HPA counts"
	otherSidecars   = "sidecars whose requests no HPA counts"
	plain           = "plain Deployments"
	guaranteed      = "Guaranteed pods"
	jvms            = "JVMs without an HPA"
	consumers       = "KEDA consumers"
	cronJobs        = "CronJobs"
	byPool          = "DaemonSets whose usage differs by pool"
	busyNodes       = "DaemonSets with a few busy nodes in one pool"
)

var classes = []string{databases, autoscaled, countedSidecars, otherSidecars, plain, guaranteed, jvms, consumers, cronJobs, byPool, busyNodes}

// The commands of JVMs.
const (
	fixedHeap = "java -Xmx$SETTINGm"
	heapShare = "java -XX:MaxRAMPercentage=70"
)

// template is a workload before a seed varies it.
type template struct {
	name, class, kind string // the kind is Deployment unless it is given
	main              container
	sidecar           *container
	replicas          int
	hpa               *hpa
	runs              schedule

	trough       float64 // of the drawn load
	burst        float64 // the load for a part of one hour each day; 0 is none
	hasPrimary   bool    // the other replicas have a fifth of its load
	isGuaranteed bool    // the main container has a CPU limit, which is its request
}

// app returns a container with its requests and its usual peaks. Its memory limit is its request.
func app(cpuRequest, memoryRequest int64, cpu, memory float64) container {
	resources := kube.Resources{CPURequest: cpuRequest, MemoryRequest: memoryRequest, MemoryLimit: memoryRequest}
	return container{name: "app", image: "example/app", Resources: resources, cpu: cpu, memory: memory}
}

// running gives a container an engine, whose setting is a share of the memory in the manifest.
func (c container) running(image, command string, settingShare float64) container {
	c.image, c.command, c.settingShare = image, command, settingShare
	return c
}

func (c container) withJVM(command string) container {
	c.isJVM = true
	return c.running("eclipse-temurin", command, 0.7)
}

func (c container) withCache(bytes float64) container {
	c.cache = bytes
	return c
}

// The cpu of these sidecars is a share of the main container's.
var (
	proxy = &container{
		name: "istio-proxy", image: "istio/proxyv2", idleCPU: 10, cpu: 0.015, memory: 60 * mi,
		Resources: kube.Resources{CPURequest: 100, MemoryRequest: 128 * mi, MemoryLimit: gi},
	}
	logShipper = &container{
		name: "logs", image: "example/logs", idleCPU: 5, cpu: 0.03, memory: 40 * mi,
		Resources: kube.Resources{CPURequest: 100, MemoryRequest: 128 * mi, CPULimit: 500, MemoryLimit: 256 * mi},
	}
)

func onCPU(percent int32, least, most int) *hpa {
	return &hpa{least, most, []metric{{resource: corev1.ResourceCPU, percent: percent}}}
}

// templates returns the fleet of a small company. The seed decides how two of its JVMs get their heap.
func templates(random *rand.Rand) []template {
	anyHeap := func() string { return pick(random, fixedHeap, heapShare) }
	onMemory := metric{resource: corev1.ResourceMemory, percent: 80}
	return []template{
		{
			name: "postgres", class: databases, kind: statefulSet, replicas: 3, trough: 0.4, hasPrimary: true, isGuaranteed: true,
			main: app(8000, 32*gi, 2500, 9*gi).running("postgres", "postgres -c shared_buffers=$SETTINGMB", 0.25).withCache(22 * gi),
		},
		{
			name: "kafka", class: databases, kind: statefulSet, replicas: 3, trough: 0.45,
			main: app(4000, 16*gi, 900, 4.6*gi).running("apache/kafka", fixedHeap, 0.25).withCache(11 * gi),
		},
		{
			name: "redis", class: databases, kind: statefulSet, replicas: 3, trough: 0.9,
			main: app(2000, 8*gi, 150, 1.5*gi).running("redis", "redis-server --maxmemory $SETTINGmb", 0.25),
		},

		{name: "storefront", class: autoscaled, main: app(1000, gi, 11000, 250*mi), sidecar: proxy, hpa: onCPU(70, 3, 40), trough: 0.27},
		{name: "search", class: autoscaled, main: app(1000, 2*gi, 4500, 500*mi), sidecar: proxy, hpa: onCPU(30, 2, 30), trough: 0.22},
		{name: "checkout", class: autoscaled, main: app(2000, 4*gi, 7000, 2.2*gi).withJVM(anyHeap()), sidecar: proxy, hpa: onCPU(50, 4, 20), trough: 0.14},
		{
			name: "api", class: autoscaled, main: app(2000, 2*gi, 2400, 400*mi), sidecar: proxy, trough: 0.25,
			hpa: &hpa{6, 30, []metric{{resource: corev1.ResourceCPU, container: "app", percent: 60}}},
		},
		{name: "profile", class: autoscaled, main: app(2000, 2*gi, 900, 350*mi), sidecar: proxy, hpa: onCPU(70, 3, 12), trough: 0.33, burst: 5.5},
		{
			name: "feed", class: autoscaled, main: app(1000, 2*gi, 1500, 600*mi), sidecar: proxy, trough: 0.27,
			hpa: &hpa{4, 12, []metric{{resource: corev1.ResourceCPU, percent: 70}, onMemory}},
		},
		{name: "gateway", class: autoscaled, main: app(500, 512*mi, 2000, 120*mi), hpa: onCPU(70, 12, 40), trough: 0.25},
		{
			name: "payments", class: autoscaled, kind: rollout, sidecar: proxy, hpa: onCPU(60, 4, 12), trough: 0.25,
			main: app(1000, 2*gi, 1200, 1100*mi).withJVM(anyHeap()),
		},
		{name: "images", class: autoscaled, main: app(500, 2*gi, 400, 300*mi).withCache(500 * mi), hpa: &hpa{2, 6, []metric{onMemory}}, trough: 0.3},
		{name: "consumer", class: consumers, main: app(1000, 2*gi, 2000, 400*mi), sidecar: proxy, hpa: &hpa{1, 20, []metric{{workPerPod: 250}}}, trough: 0.25},

		{name: "billing", class: jvms, main: app(2000, 6*gi, 300, 2*gi).withJVM(fixedHeap), sidecar: proxy, replicas: 3, trough: 0.33},
		{name: "ledger", class: jvms, main: app(1000, 4*gi, 200, 1.2*gi).withJVM(heapShare), replicas: 2, trough: 0.33},
		{name: "admin", class: plain, main: app(1000, 2*gi, 30, 150*mi), sidecar: proxy, replicas: 2, trough: 0.8},
		{name: "mailer", class: plain, main: app(100, 128*mi, 4, 20*mi), replicas: 2, trough: 0.8},
		{name: "reports", class: plain, main: app(1000, 2*gi, 500, 900*mi), sidecar: logShipper, replicas: 3, trough: 0.33},
		// The proxy keeps this pod from being Guaranteed.
		{name: "accounts", class: plain, main: app(500, gi, 150, 300*mi), sidecar: proxy, replicas: 2, trough: 0.3, isGuaranteed: true},
		{name: "auth", class: guaranteed, main: app(1000, gi, 300, 300*mi), replicas: 3, trough: 0.3, isGuaranteed: true},
		{name: "scheduler", class: guaranteed, main: app(500, gi, 60, 400*mi), replicas: 1, trough: 0.7, isGuaranteed: true},

		{name: "nightly", class: cronJobs, kind: cronJob, main: app(4000, 8*gi, 1000, 2*gi), replicas: 1, runs: schedule{period: day, length: 40}, trough: 1},
		{name: "sync", class: cronJobs, kind: cronJob, main: app(1000, 2*gi, 100, 200*mi), replicas: 1, runs: schedule{period: hour, length: 8}, trough: 1},

		{name: "log-agent", class: busyNodes, kind: daemonSet, main: app(500, 512*mi, 350, 400*mi), trough: 0.7},
		{name: "trace-agent", class: byPool, kind: daemonSet, main: app(500, 512*mi, 350, 400*mi), trough: 0.4},
		{name: "node-monitor", class: byPool, kind: daemonSet, main: app(200, 512*mi, 120, 350*mi), trough: 0.8},
	}
}

// drawing is a fleet while it is drawn.
type drawing struct {
	random   *rand.Rand
	recorded *recordings // nil if demand is drawn
	nodes    []string    // the pool of each
}

// drawFleet returns the workloads of a seed. The recordings may be nil.
func drawFleet(seed uint64, recorded *recordings) (fleet []*workload) {
	random := rand.New(rand.NewPCG(seed, 0))
	d := drawing{random: random, recorded: recorded, nodes: slices.Concat(
		slices.Repeat([]string{"general"}, 7+random.IntN(6)),
		slices.Repeat([]string{"batch"}, 2+random.IntN(4)),
		slices.Repeat([]string{"ingress"}, 2+random.IntN(2)),
	)}
	for _, t := range templates(random) {
		w := d.drawWorkload(&t)
		w.seed = seed
		fleet = append(fleet, w)
	}
	return fleet
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// between returns a number whose logarithm is evenly distributed.
func (d *drawing) between(low, high float64) float64 {
	return low * math.Pow(high/low, d.random.Float64())
}

func (d *drawing) drawWorkload(t *template) *workload {
	w := &workload{name: t.name, kind: cmp.Or(t.kind, deployment), runs: t.runs}
	w.releases = schedule{period: day + d.random.IntN(3*day), offset: d.random.IntN(4 * day)}
	w.runs.offset = d.random.IntN(day)
	main := d.drawMain(t)
	w.load, main.level = d.drawDemand(t)
	replicas := t.replicas
	if t.hpa != nil {
		w.hpa = d.drawHPA(t, &main)
		replicas = w.hpa.maxReplicas
	}
	w.containers = []container{main}
	if t.sidecar != nil {
		w.containers = append(w.containers, d.drawSidecar(*t.sidecar, w))
	}
	if w.kind == daemonSet {
		w.pods = d.drawDaemons(t.class)
		return w
	}
	for i := range replicas {
		w.pods = append(w.pods, pod{id: d.random.Uint64(), load: 1, memory: 1})
		if t.hasPrimary && i > 0 {
			w.pods[i].load = 0.2
		}
	}
	return w
}

// fullest is the share of its request, its heap or its HPA's target that a container's usual peak reaches at most. Its owner would have
// noticed more.
const fullest = 0.85

// drawMain scales a whole container, and then varies its usage.
func (d *drawing) drawMain(t *template) container {
	c, scale := t.main, pick(d.random, 0.5, 1, 1, 2)
	c.class = t.class
	c.CPURequest, c.MemoryRequest = int64(scale*float64(c.CPURequest)), int64(scale*float64(c.MemoryRequest))
	c.MemoryLimit = c.MemoryRequest
	if t.isGuaranteed {
		c.CPULimit = c.CPURequest
	}
	c.cpu, c.memory, c.cache = scale*c.cpu*d.between(0.6, 1.6), scale*c.memory, scale*c.cache
	if t.hpa == nil {
		c.cpu = min(c.cpu, fullest*float64(c.CPURequest))
	}
	if t.class != databases { // Their setting decides.
		c.memory = min(c.memory*d.between(0.7, 1.4), fullest*cmp.Or(c.settingShare, 1)*float64(c.MemoryRequest))
	}
	return c
}

// drawHPA varies the targets and bounds. The maximum leaves room for at least half as much again as the usual peak.
func (d *drawing) drawHPA(t *template, main *container) *hpa {
	vary := func(replicas int) int { return int(math.Round(float64(replicas) * d.between(0.7, 1.4))) }
	h := &hpa{vary(t.hpa.minReplicas), vary(t.hpa.maxReplicas), slices.Clone(t.hpa.metrics)}
	for i := range h.metrics {
		m := &h.metrics[i]
		if m.resource == "" {
			m.workPerPod *= float64(main.CPURequest) / float64(t.main.CPURequest)
		} else {
			m.percent = min(80, m.percent+pick[int32](d.random, -10, 0, 0, 10))
		}
		if m.resource == corev1.ResourceCPU && t.sidecar != nil {
			// The HPA counts what the sidecar leaves idle. At 80 %, the main container would be above its request for hours, untouched.
			m.percent = min(70, m.percent)
		}
		if m.resource != corev1.ResourceMemory {
			perPod := cmp.Or(m.workPerPod, float64(main.CPURequest)*float64(m.percent)/100)
			h.maxReplicas = max(h.maxReplicas, int(math.Ceil(1.5*main.cpu*max(1, t.burst)/perPod)))
		}
	}
	return h
}

func (d *drawing) drawSidecar(c container, w *workload) container {
	c.class = otherSidecars
	if w.hpa.target(corev1.ResourceCPU, c.name) > 0 || w.hpa.target(corev1.ResourceMemory, c.name) > 0 {
		c.class = countedSidecars
	}
	c.idleCPU, c.cpu = c.idleCPU*d.between(0.5, 2), c.cpu*w.containers[0].cpu*d.between(0.5, 2)
	c.memory, c.level = c.memory*d.between(0.7, 1.4), d.drawLevel(w.load)
	return c
}

// drawDaemons returns a pod for each node. The nodes of one pool differ by up to a quarter, apart from the busy ones.
func (d *drawing) drawDaemons(class string) (pods []pod) {
	const quietLoad, quietMemory = 0.06, 0.2
	loads := map[string]float64{"general": quietLoad * d.between(0.7, 3), "batch": d.between(0.2, 0.5), "ingress": 1}
	busy := 1 + d.random.IntN(3)
	for i, pool := range d.nodes {
		load := loads[pool]
		if class == busyNodes {
			load = quietLoad
		}
		if class == busyNodes && i < busy {
			load = 1
		}
		memory := quietMemory + (1-quietMemory)*(load-quietLoad)/(1-quietLoad)
		pods = append(pods, pod{d.random.Uint64(), pool, load * d.between(0.75, 1), memory * d.between(0.75, 1)})
	}
	return pods
}
