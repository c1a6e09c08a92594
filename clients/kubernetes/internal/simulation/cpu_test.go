package simulation

import (
	"fmt"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

const boostPolicy = "defaults: {startup_boost: {factor: 4, duration: 10s}}"

// cpuScenarios are about CPU that is only lent.
var cpuScenarios = map[string]scenario{
	"surge-while-the-only-replica-is-missing": {defaultPolicy, func(w *world) error {
		db := w.installOnFixedKubelet(database(1, half))
		w.setDemand(db, content, 4000)
		w.await("it has some CPU", func() bool { return grantedTo(w.pods(db)[0]).CPULimit > half.CPULimit })
		w.addPolicy("no new pods", func(*corev1.Pod) bool { return false })
		w.await("more is recommended", func() bool { return w.recommendation(db).GetTarget().GetCpuMillis() > 1000 })
		w.Delete(kubectl.Manager, w.pods(db)[0])
		w.restartAgent()
		return w.expectFor(time.Minute, "it is not reported as applied", func() bool { return !w.isReportedApplied(db) })
	}},
	"boost-that-a-kubelet-keeps": {boostPolicy, func(w *world) error { return w.expectBoostToStayOutOfTheSize(sim.Kubelet{PinsCPUs: true}) }},
	"boost-that-ends":            {boostPolicy, func(w *world) error { return w.expectBoostToStayOutOfTheSize(sim.Kubelet{}) }},

	"surge-to-the-template-that-a-kubelet-refuses": {defaultPolicy, func(w *world) error {
		w.addNode(16 * gi)
		web := deployment("web", 1, half)
		w.installOversized(web)
		w.Kubelet.PinsCPUs = true
		w.setDemand(web, content, 4000)
		writes := w.agent.writes.Load()
		return w.expectFor(2*time.Minute, "the agent does not keep asking", func() bool { return w.agent.writes.Load() < writes+20 })
	}},
	"turned-off-during-a-surge": {teamPolicy, func(w *world) error {
		w.addNode(16 * gi)
		db := database(2, half)
		w.install(kubectl, db)
		w.setDemand(db, content, 700)
		w.await("it has temporary CPU", func() bool { return w.recommendation(db).GetCurrent().GetCpuMillis() > 500 })
		w.annotate(db, modeAnnotation, "off")
		w.run(30 * time.Second)
		w.replacePod(db)
		w.run(time.Minute)
		least := min(sizeOf(&w.pods(db)[0].Spec).CPURequest, sizeOf(&w.pods(db)[1].Spec).CPURequest)
		return expect(least == half.CPURequest, "the new pod has the CPU of its manifest")
	}},
	"surge-beside-a-pod-that-needs-a-gpu": {defaultPolicy, func(w *world) error {
		return w.expectSurgeToKeepItsCPU(corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("1")})
	}},
	"surge-beside-many-pods-that-the-scheduler-keeps-away": {defaultPolicy, func(w *world) error {
		hasAll := w.surgeToTheWholeNode()
		w.Scheduler.Filter = func(*corev1.Pod, *corev1.Node) string { return "Insufficient cpu" }
		w.create(sim.NewDeployment(elsewhere, "training", 10, sim.NewPodSpec(mainContainer, sim.Size{CPURequest: 1000})))
		w.run(90 * time.Second)
		return w.expectFor(2*time.Minute, "the surge has its CPU again after one trial", hasAll)
	}},
	"surge-beside-a-pod-that-lacks-memory": {defaultPolicy, func(w *world) error {
		return w.expectSurgeToKeepItsCPU(corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Gi")})
	}},
}

func (w *world) setDemand(workload sim.Object, program sim.Program, millis int64) {
	w.Narrate("%s comes to want %dm", workload.GetName(), millis)
	program.CPU = millis
	w.setProgram(workload, program)
}

func (w *world) expectBoostToStayOutOfTheSize(kubelet sim.Kubelet) error {
	w.addNode(16 * gi)
	db := database(1, half)
	w.install(kubectl, db)
	w.Kubelet = kubelet
	require.Greater(w.t, sizeOf(&w.replacePod(db).Spec).CPURequest, half.CPURequest, "the new pod is boosted")
	w.run(2 * time.Minute)
	w.rescue(db)
	if cpu := w.recommendation(db).GetRecommended().GetCpuMillis(); int64(cpu) != half.CPURequest {
		return fmt.Errorf("expected the service to keep %dm, but %dm are recommended", half.CPURequest, cpu)
	}
	w.replacePod(db)
	return w.expectWithin(time.Minute, "the next pod ends up with the CPU of the service", func() bool {
		return w.isWell(db) && grantedTo(w.pods(db)[0]).CPURequest == half.CPURequest
	})
}

// expectSurgeToKeepItsCPU lets a pod wait for a core of the node, and also for something that no node has.
func (w *world) expectSurgeToKeepItsCPU(lacking corev1.ResourceList) error {
	hasAll := w.surgeToTheWholeNode()

	spec := sim.NewPodSpec(mainContainer, sim.Size{CPURequest: 1000})
	for name, amount := range lacking {
		spec.Containers[0].Resources.Requests[name] = amount
	}
	w.create(sim.NewDeployment(elsewhere, "training", 1, spec))
	return w.expectFor(2*time.Minute, "the surge keeps its CPU", hasAll)
}

func (w *world) surgeToTheWholeNode() func() bool {
	w.create(w.NewNode("small", 2000, 8*gi))
	web := deployment("web", 1, half)
	w.install(kubectl, web)
	w.setDemand(web, content, 4000)
	hasAll := func() bool { return grantedTo(w.pods(web)[0]).CPULimit == 2000 }
	w.await("the surge has the whole node", hasAll)
	return hasAll
}
