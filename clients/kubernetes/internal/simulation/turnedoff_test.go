package simulation

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func (w *world) annotateNamespace(key, value string) {
	w.Narrate("its team annotates the namespace with %s: %s", key, value)
	namespace := &corev1.Namespace{}
	namespace.Name, namespace.Annotations = shop, map[string]string{key: value}
	require.NoError(w.t, w.Apply(flux, namespace))
}

var waysToTurnOff = map[string]func(*world, sim.Object){
	"mode of the workload":     func(w *world, workload sim.Object) { w.annotate(workload, modeAnnotation, "off") },
	"mode of the namespace":    func(w *world, _ sim.Object) { w.annotateNamespace(modeAnnotation, "off") },
	"opt-out of the namespace": func(w *world, _ sim.Object) { w.annotateNamespace(kube.OptOutAnnotation, "true") },
}

func TestRestartRightAfterOffGetsTheManifest(t *testing.T) {
	declared := sim.Guaranteed(2000, 4*gi)
	for name, turnOff := range waysToTurnOff {
		for server, seesIt := range map[string]bool{"seen": true, "never seen": false} {
			t.Run(name+"/"+server, func(t *testing.T) {
				simulate(t, teamPolicy, func(w *world) {
					w.addNode(16 * gi)
					web := deployment("web", 1, declared)
					w.installOversized(web)
					lowered := sizeOf(&w.pods(web)[0].Spec)
					if !seesIt {
						w.stopSource()
						w.step()
					}
					turnOff(w, web)
					require.Equal(w.t, declared, w.sizeOfNewPod(web))
					require.NoError(w.t, expectSize(w.replacePod(web), declared))
					w.run(3 * time.Minute)
					require.NoError(w.t, expectSize(w.pods(web)[0], declared))

					w.restartAgent() // That does not begin the wait again.
					w.run(3 * time.Minute)
					want := declared
					if !seesIt {
						want = lowered
					}
					require.NoError(w.t, errors.Join(expectSize(w.pods(web)[0], want), expectSize(w.replacePod(web), want)))
				})
			})
		}
	}
}

func TestOffOfANamespaceYieldsToTheWorkloadsMode(t *testing.T) {
	simulate(t, teamPolicy, func(w *world) {
		web := w.installWeb()
		w.annotate(web, modeAnnotation, "enforce")
		w.rescue(web)
		w.annotateNamespace(modeAnnotation, "off")
		require.Equal(w.t, roomy, w.sizeOfNewPod(web))
	})
}

func TestOffOfANamespaceEndsWhenThePolicyOverrulesIt(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		web := w.installWeb()
		w.rescue(web)
		w.annotateNamespace(modeAnnotation, "off")
		w.run(time.Minute)
		require.Equal(w.t, roomy, w.sizeOfNewPod(web))
	})
}

func TestPinReachesThePodsWhateverModeTheirTeamHasSet(t *testing.T) {
	for _, mode := range []string{"off", "observe-only", "up-only"} {
		t.Run(mode, func(t *testing.T) {
			simulate(t, teamPolicy, func(w *world) {
				w.addNode(16 * gi)
				declared, pinned := sim.Guaranteed(500, gi), sim.Guaranteed(500, 2*gi)
				web := deployment("web", 2, declared)
				w.install(flux, web)
				w.annotateNamespace(modeAnnotation, mode)
				w.run(time.Minute)

				w.pin(web, &tidemarkv1.Size{MemoryBytes: 2 * gi})
				w.requireSizeSoon(web, pinned)
				w.release(web)
				w.requireSizeSoon(web, declared)
			})
		})
	}
}

func TestRestartRightAfterOffKeepsAPin(t *testing.T) {
	simulate(t, teamPolicy, func(w *world) {
		web := w.installWeb()
		w.pin(web, &tidemarkv1.Size{MemoryBytes: 2 * gi})
		w.run(time.Minute)
		w.annotate(web, modeAnnotation, "off")
		require.EqualValues(w.t, 2*gi, w.sizeOfNewPod(web).MemoryRequest)
		w.annotateNamespace(kube.OptOutAnnotation, "true")
		require.Equal(w.t, half, w.sizeOfNewPod(web))
	})
}

func TestPodsGiveBackAMinimumThatTheirTeamRemoves(t *testing.T) {
	simulate(t, "defaults: {mode: up-only, teams: {may_set: [min]}}", func(w *world) {
		w.addNode(16 * gi)
		web := deployment("web", 2, sim.Guaranteed(500, gi))
		w.install(flux, web)
		w.annotateNamespace("tidemark.dev/min-memory", "4Gi")
		w.requireSizeSoon(web, sim.Guaranteed(500, 4*gi))
		w.replacePod(web)
		w.annotateNamespace("tidemark.dev/min-memory", "")
		w.requireSizeSoon(web, sim.Guaranteed(500, gi))
	})
}

// requireSizeSoon checks that the running pods of a workload and its new ones have a size after a few minutes.
func (w *world) requireSizeSoon(workload sim.Object, want sim.Size) {
	w.run(5 * time.Minute)
	for _, pod := range w.pods(workload) {
		require.NoError(w.t, expectSize(pod, want))
	}
	require.Equal(w.t, want, w.sizeOfNewPod(workload))
}

func TestPinThatIsNotAppliedLeavesOffInForce(t *testing.T) {
	simulate(t, "defaults: {mode: observe-only, teams: {may_set: [mode]}}", func(w *world) {
		w.addNode(16 * gi)
		declared := sim.Guaranteed(2000, 4*gi)
		web := deployment("web", 1, declared)
		w.annotateNamespace(modeAnnotation, "enforce")
		w.installOversized(web)
		w.annotateNamespace(modeAnnotation, "observe-only")
		w.run(time.Minute)
		w.pin(web, &tidemarkv1.Size{MemoryBytes: 6 * gi})
		w.annotateNamespace(modeAnnotation, "off")
		w.run(5 * time.Minute)
		require.Equal(w.t, declared, w.sizeOfNewPod(web))
		require.NoError(w.t, w.expectEvent("Raised memory from 704Mi to 4Gi and CPU from 130m to 2 cores, because its sizing is turned off."))
	})
}
