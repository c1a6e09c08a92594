package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func pausedBy(pause agent.Pause) func(*service) { return func(db *service) { db.agent.Pause = pause } }

func TestHoldsAndPausesStopWhatTheAgentDoesOnItsOwn(t *testing.T) {
	stops := map[string]func(*service){
		"nothing":   nil,
		"hold":      (*service).hold,
		"toggle":    pausedBy(agent.PausedByToggle),
		"stop file": pausedBy(agent.PausedByStopFile),
		"outage":    pausedBy(agent.PausedByOutage),
		"reconnect": pausedBy(agent.PausedByReconnect),
	}
	for name, test := range map[string]struct {
		setup  func(*setup)
		begin  func(*service)
		length time.Duration
		goesOn []string
	}{
		"a new pod gets the noted size": {nil, func(db *service) {
			raised(db)
			withoutWebhook(db)
			db.drain(0)
		}, 15 * time.Second, []string{"nothing"}},
		"a pod without a node gets the last size": {nil, strand, 80 * time.Second, []string{"nothing", "hold", "outage", "reconnect"}},
		"a cgroup is repaired": {all(withKubeletBug, withSidecar), func(db *service) {
			rescue(db)
			db.run(tick)
			db.confirm()
		}, 15 * time.Second, []string{"nothing", "hold", "reconnect"}},
		"a boost ends": {nil, func(db *service) {
			db.startBoosted(threefold)
			db.finishStart()
		}, 15 * time.Second, []string{"nothing", "hold", "outage", "reconnect"}},
		"lent CPU is reclaimed": {all(withSight, withReplicas(1), func(c *setup) { c.freeCPU = 2000 }), func(db *service) {
			db.surge(cpu{500}, cpu{2000})
			db.run(15 * time.Second)
			db.confirm()
			db.addPod("", 1000, 0, nil)
		}, 20 * time.Second, []string{"nothing", "hold", "outage", "reconnect"}},
	} {
		for stop, change := range stops {
			t.Run(name+" under "+stop, func(t *testing.T) {
				db := newService(t, test.setup)
				test.begin(db)
				db.do(change)
				writes := len(db.writes)
				db.run(test.length)
				require.Equal(t, slices.Contains(test.goesOn, stop), len(db.writes) > writes)
			})
		}
	}
}

func TestNewAgentWaitsToHearOfHoldsBeforeItRestoresASize(t *testing.T) {
	for name, hasHeard := range map[string]bool{"with a recommendation": true, "without one": false} {
		t.Run(name, func(t *testing.T) {
			db := newService(t)
			strand(db)
			db.Step(db.Now().Add(2 * time.Minute))
			db.restart()
			if !hasHeard {
				db.recommendation = nil
			}
			db.run(20 * time.Second)
			require.Equal(t, hasHeard, db.runs())
			db.run(30 * time.Second)
			require.True(t, db.runs())
		})
	}
}

func TestPodsOfAServiceThatTheAgentKnowsNothingOfKeepTheirSize(t *testing.T) {
	db := newService(t)
	raised(db)
	db.recommendation = nil // It may be held.
	withoutWebhook(db)
	db.drain(0)
	db.run(time.Minute)
	require.Equal(t, []int64{1024, 2048, 2048}, db.memory())
}

func TestStoppedAgentKeepsNoRoomForItsServices(t *testing.T) {
	_, web := lendingFleet(t)
	require.NotEmpty(t, web.lastWatch.Commitments.Loans)
	web.agent.Pause = agent.PausedByToggle
	web.run(tick)
	require.True(t, web.lastWatch.Commitments.IsEmpty())
}

func TestDryRunDoesNotLookAfterPods(t *testing.T) {
	for name, begin := range map[string]func(*service){
		"a boost": func(db *service) {
			db.startBoosted(threefold)
			db.finishStart()
		},
		"a note that is void": func(db *service) {
			raised(db)
			db.setTemplate(resources(500, 0, 2048, 2048))
			db.Step(db.Now().Add(tick))
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, onDelete, owned)
			begin(db)
			db.Step(db.Now().Add(tick))
			db.agent.DryRun = true
			require.Empty(t, db.step(byAdmission).Writes)
			db.agent.DryRun = false
			require.NotEmpty(t, db.step(byAdmission).Writes)
		})
	}
}

func TestWorkloadThatIsNotTheAgentsIsLeftAlone(t *testing.T) {
	deleted := func(db *service) {
		db.edit(func(object simcluster.Object) { object.SetDeletionTimestamp(new(metav1.NewTime(db.Now()))) })
	}
	optedOut := func(db *service) { db.annotate(kube.OptOutAnnotation, "true") }
	vertical := func(follows bool) func(*service) {
		return reading(func(known *planner.Constraints) { known.Vertical = &kube.Autoscaler{Name: "vpa", Follows: follows} })
	}
	for name, test := range map[string]struct {
		setup  func(*setup)
		change func(*service)
		reason string
	}{
		"it has opted out":           {nil, optedOut, "forbids changes"},
		"its resource has opted out": {ofKind(kafka), optedOut, "forbids changes"},
		"it is being deleted":        {nil, deleted, "being deleted"},
		"its resource is":            {ofKind(kafka), deleted, "being deleted"},
		"its pod has a size":         {withPod(func(pod *corev1.Pod) { pod.Spec.Resources = new(resources(0, 0, 4096, 4096)) }), nil, "resources for the whole pod"},
		"a VPA resizes it":           {nil, vertical(false), "set its updateMode to Off"},
		"a VPA follows Tidemark":     {nil, vertical(true), "left to `tidemark agent vpa`"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.do(test.change, raise)
			db.run(10 * time.Second)
			require.Empty(t, db.writes)
			require.Contains(t, db.last.Reason, test.reason)
		})
	}
}
