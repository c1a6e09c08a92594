package simulation

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

const poolLabel = "karpenter.sh/nodepool"

// idle needs far less than half.
var idle = sim.Program{Memory: 100 * mi, CPU: 20, Starts: 2 * time.Second}

var poolScenarios = map[string]scenario{
	"pool-is-rescued-alone": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "quiet", "quiet")
		d.rescueBusyPool()
		return cmp.Or(d.expectSizes(map[string]sim.Size{"busy": roomy, "quiet": half}),
			expect(w.recommendation(d.set).GetCurrent().GetMemoryBytes() == roomy.MemoryRequest, "the whole has the size of its largest pool"),
			expect(w.recommendation(d.set).GetCurrent().GetReplicas() == 3, "the whole has all replicas"),
			expect(!w.wasEvictedByAgent(d.set), "no pod is evicted"), d.expectQuiet())
	}},
	"pool-is-rescued-across-a-crash": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "busy", "quiet")
		d.programs["busy"] = hungry
		w.crashAfterNextWrite()
		return d.expectSizes(map[string]sim.Size{"busy": roomy, "quiet": half})
	}},
	"pool-is-not-limited-by-the-nodes-of-another": {defaultPolicy, func(w *world) error {
		w.addPoolNode("tiny", 1100*mi)
		d := w.installDaemons("busy")
		d.rescueBusyPool()
		return d.expectSizes(map[string]sim.Size{"busy": roomy, "tiny": half})
	}},
	"pool-is-lowered-alone": {defaultPolicy, func(w *world) error {
		d := w.installWithQuietPool()
		quiet := grantedTo(d.podsIn("quiet")[0])
		return cmp.Or(d.expectSizes(map[string]sim.Size{"busy": half, "quiet": quiet}), d.expectQuiet(),
			expect(d.sizeOnNewNode("quiet") == quiet, "a node that joins gets the size of its pool at once"),
			expect(d.sizeOnNewNode("new") == half, "a new pool does not get what is enough for another"))
	}},
	"pool-keeps-its-size-in-a-release": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		d.rescueBusyPool()
		kills := len(w.records(d.set, sim.Killed))
		w.commitImage(d.set, "image:2")
		w.run(2 * time.Minute)
		return cmp.Or(d.expectSizes(map[string]sim.Size{"busy": roomy, "quiet": half}), expect(len(w.records(d.set, sim.Killed)) == kills, "no pod is killed again"))
	}},
	"new-pool-gets-the-largest-size": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		d.rescueBusyPool()
		d.programs["new"] = hungry
		kills := len(w.records(d.set, sim.Killed))
		return cmp.Or(expect(d.sizeOnNewNode("new") == roomy, "its first pod has the size of the rescue"),
			d.expectSizes(map[string]sim.Size{"busy": roomy, "quiet": half, "new": roomy}), expect(len(w.records(d.set, sim.Killed)) == kills, "no pod is killed again"))
	}},
	"second-pool-appears-after-a-rescue": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy")
		d.rescueBusyPool()
		err := expect(d.recommendationOf("busy") == nil && goalOf(sim.Latest(w.Cluster, d.set)).size == roomy, "one pool is sized like any workload")
		w.addPoolNode("new", 64*gi)
		return cmp.Or(err, d.expectSizes(map[string]sim.Size{"busy": roomy, "new": roomy}),
			expect(d.recommendationOf("busy").GetKilledMemoryBytes() == half.MemoryLimit, "the pool knows of the kill"), d.expectQuiet())
	}},
	"pool-goes-and-returns": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		d.rescueBusyPool()
		w.LoseNode(w.Nodes()[0])
		w.await("the pool has gone", func() bool { return d.recommendationOf("busy") == nil })
		err := cmp.Or(d.expectSizes(map[string]sim.Size{"quiet": half}), expect(d.recommendationOf("quiet") != nil, "the other pool stays"))
		node := w.NewNode("returned", 16_000, 64*gi)
		node.Labels[poolLabel] = "busy"
		w.create(node)
		return cmp.Or(err, d.expectSizes(map[string]sim.Size{"busy": roomy, "quiet": half}))
	}},
	"pools-by-the-label-of-the-policy": {"defaults: {node_label: kubernetes.io/hostname}", func(w *world) error {
		d := w.installDaemons("one", "one")
		return expect(d.recommendationOf("node-0") != nil && d.recommendationOf("node-1") != nil, "each node has a service")
	}},
	"pools-by-a-label-with-too-many-values": {"defaults: {node_label: kubernetes.io/hostname}", func(w *world) error {
		d := w.installDaemons(append(slices.Repeat([]string{"quiet"}, kube.MaxPools), "busy")...)
		return expect(w.recommendation(d.set).GetLabels()[labelname.NodePools] == "busy,quiet", "it is split by its pools")
	}},
	"pools-under-the-policy-of-the-whole": {"policies: [{name: logs, services: [shop/logs], mode: observe-only}]", func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		d.programs["busy"] = hungry
		return w.expectToStayWithin(d.set, half)
	}},
	"pools-under-a-hold-of-the-whole": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		w.hold(d.set)
		d.programs["busy"] = hungry
		err := w.expectToStayWithin(d.set, half)
		w.release(d.set)
		return cmp.Or(err, d.expectSizes(map[string]sim.Size{"busy": roomy, "quiet": half}))
	}},
	"pools-under-a-pin-of-the-whole": {defaultPolicy, func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		w.pin(d.set, &tidemarkv1.Size{MemoryBytes: 2 * gi})
		return d.expectSizes(map[string]sim.Size{"busy": sim.Guaranteed(500, 2*gi), "quiet": sim.Guaranteed(500, 2*gi)})
	}},
	"pools-turned-off": {"defaults: {teams: {may_set: [mode]}}", func(w *world) error {
		d := w.installWithQuietPool()
		w.annotate(d.set, modeAnnotation, "off")
		return cmp.Or(d.expectSizes(map[string]sim.Size{"busy": half, "quiet": half}), d.expectQuiet())
	}},
	"pools-opt-out": {defaultPolicy, func(w *world) error {
		d := w.installWithQuietPool()
		w.annotate(d.set, kube.OptOutAnnotation, "true")
		return cmp.Or(d.expectSizes(map[string]sim.Size{"busy": half, "quiet": half}), d.expectQuiet())
	}},
	"sidecar-of-a-pool-is-rescued-alone": {defaultPolicy, func(w *world) error {
		spec := sim.NewPodSpec(mainContainer, sim.Guaranteed(500, 2*gi))
		spec.Containers = append(spec.Containers, sim.NewPodSpec("proxy", half).Containers[0])
		w.SetProgram("shop/logs-*/proxy", content)
		d := w.installDaemonsWith(spec, "busy", "quiet")
		w.SetProgram("shop/"+d.podsIn("busy")[0].Name+"/proxy", hungry)
		proxyIn := func(pool string) sim.Size { return sim.SizeOf(d.podsIn(pool)[0].Spec.Containers[1].Resources) }
		return cmp.Or(w.expectWithin(time.Minute, "it is raised", func() bool { return proxyIn("busy") == roomy }),
			w.expectFor(time.Minute, "the other pool keeps its size", func() bool { return proxyIn("quiet") == half }))
	}},
	"forged-notes-of-pools": {"defaults: {max: {cpu: 1, memory: 2Gi}}", func(w *world) error {
		d := w.installDaemons("busy", "quiet")
		w.allowAtMost(2*gi, "not in this house")
		note, err := json.Marshal(fields{"size": huge.Resources(), "template": half.Resources(), "goal": fields{"size": huge.Resources(), "revision": 1}})
		require.NoError(w.t, err)
		for _, pool := range []string{"busy", "invented"} {
			w.annotate(d.set, kube.Split{}.NotePrefixOf(pool)+mainContainer, string(note))
		}
		return cmp.Or(w.expectToStayWithin(d.set, half), d.expectQuiet())
	}},
	"forged-labels-of-pools": {defaultPolicy, func(w *world) error {
		web := deployment("web", 1, half)
		web.Labels = map[string]string{"tidemark.dev/node-pool": "a", "tidemark.dev/node-pools": "a,b"}
		w.installWithRoom(web)
		labels := w.recommendation(web).GetLabels()
		return expect(labels[labelname.NodePool] == "" && labels[labelname.NodePools] == "", "the service has neither label")
	}},
}

// daemons is a DaemonSet whose pods run a program that depends on their pool.
type daemons struct {
	*world

	set      sim.Object
	programs map[string]sim.Program // by pool; by default content
}

func (w *world) addPoolNode(pool string, memory int64) {
	node := w.NewNode(fmt.Sprint("node-", len(w.Nodes())), 16_000, memory)
	node.Labels[poolLabel] = pool
	w.create(node)
	w.Narrate("the node %s joins the pool %s", node.Name, pool)
}

// installDaemons adds a node for each name of a pool, and installs a DaemonSet.
func (w *world) installDaemons(pools ...string) *daemons {
	return w.installDaemonsWith(sim.NewPodSpec(mainContainer, half), pools...)
}

func (w *world) installDaemonsWith(spec corev1.PodSpec, pools ...string) *daemons {
	for _, pool := range pools {
		w.addPoolNode(pool, 64*gi)
	}
	d := &daemons{world: w, set: sim.NewDaemonSet(shop, "logs", spec), programs: map[string]sim.Program{}}
	w.afterStep = append(w.afterStep, func() {
		for pool, program := range d.programs {
			for _, pod := range d.podsIn(pool) {
				if w.programOf(pod) != program {
					w.SetProgram(shop+"/"+pod.Name+"/"+mainContainer, program)
				}
			}
		}
	})
	w.install(flux, d.set)
	return d
}

// installWithQuietPool waits until the pool quiet has been lowered. The pool busy needs what the template has.
func (w *world) installWithQuietPool() *daemons {
	w.tables.setPast("shop/logs@quiet", 2, idle.CPU, idle.Memory)
	d := w.installDaemons("busy", "quiet", "quiet")
	d.programs["quiet"] = idle
	w.await("the pool is lowered", func() bool {
		return !slices.ContainsFunc(d.podsIn("quiet"), func(pod *corev1.Pod) bool { return grantedTo(pod).MemoryRequest >= half.MemoryRequest })
	})
	w.run(time.Minute)
	return d
}

func (d *daemons) podsIn(pool string) []*corev1.Pod {
	return slices.DeleteFunc(d.pods(d.set), func(pod *corev1.Pod) bool {
		return !slices.ContainsFunc(d.Nodes(), func(node *corev1.Node) bool { return node.Name == pod.Spec.NodeName && node.Labels[poolLabel] == pool })
	})
}

// recommendationOf returns nil if the pool has no service.
func (d *daemons) recommendationOf(pool string) *tidemarkv1.Recommendation {
	response, _ := call(d.world, d.client.GetRecommendation, &tidemarkv1.GetRecommendationRequest{Service: serviceOf(d.set) + "@" + pool})
	return response.GetRecommendation()
}

func (d *daemons) rescueBusyPool() {
	const pool = "busy"
	d.Narrate("the pods in the pool %s come to need more memory", pool)
	d.programs[pool] = hungry
	d.await("the pool is rescued", func() bool { return d.isWell(d.set) && grantedTo(d.podsIn(pool)[0]).MemoryLimit >= hungry.Memory })
	d.run(30 * time.Second)
}

// sizeOnNewNode adds a node to a pool, and returns the size with which its pod is created.
func (d *daemons) sizeOnNewNode(pool string) sim.Size {
	known := len(d.records(d.set, sim.Created))
	d.addPoolNode(pool, 64*gi)
	d.await("it has a pod", func() bool { return len(d.records(d.set, sim.Created)) > known })
	return sizeOf(&d.records(d.set, sim.Created)[known].Pod.Spec)
}

// expectSizes expects that the pods in some pools soon have a size, and that a successor in each is created with it.
func (d *daemons) expectSizes(sizes map[string]sim.Size) error {
	for pool, size := range sizes {
		differs := func(pod *corev1.Pod) bool { return exceeds(grantedTo(pod), size) || exceeds(size, grantedTo(pod)) }
		hasSize := func() bool {
			return d.isWell(d.set) && len(d.podsIn(pool)) > 0 && !slices.ContainsFunc(d.podsIn(pool), differs)
		}
		if err := d.expectWithin(3*time.Minute, fmt.Sprintf("the pool %s has %s", pool, size), hasSize); err != nil {
			return err
		}
		d.run(30 * time.Second)
		known := len(d.records(d.set, sim.Created))
		d.Delete(kubectl.Manager, d.podsIn(pool)[0])
		d.await("the pod has a successor", func() bool { return len(d.records(d.set, sim.Created)) > known })
		if created := sizeOf(&d.records(d.set, sim.Created)[known].Pod.Spec); created != size {
			return fmt.Errorf("expected: a new pod in the pool %s gets %s, and not %s", pool, size, created)
		}
	}
	return nil
}

// expectQuiet expects that the agent stops writing, and that the status names no trouble.
func (d *daemons) expectQuiet() error {
	d.run(2 * time.Minute)
	writes := d.agent.writes.Load()
	status := d.status(d.set)
	return cmp.Or(d.expectFor(3*time.Minute, "the agent writes nothing", func() bool { return d.agent.writes.Load() == writes }),
		expect(strings.TrimSpace(status) == "", "the status is clean: "+status))
}
