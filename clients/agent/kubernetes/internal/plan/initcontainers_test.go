package plan_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// change recommends a size to pods that may have been resized before, and confirms what they get.
func (s *service) change(cpuMillis int32, memory int64) {
	r := s.recommend(cpuMillis, memory, none)
	r.Current, r.CurrentLimits = pods.SizeOf(asked(s.pod(0))).ToAPI(s.describe())
	s.run(time.Minute)
	r.Target, r.TargetLimits = pods.SizeOf(asked(s.pod(0))).ToAPI(s.describe())
	s.confirm()
}

// nextInit replaces the first replica, and returns the size of its last init container. The agent does not act meanwhile.
func (w *workload) nextInit() pods.Size {
	w.drain(0)
	w.Step(w.Now().Add(tick))
	return lastInit(&w.pod(0).Spec)
}

func lastInit(spec *corev1.PodSpec) pods.Size {
	return pods.SizeOf(spec.InitContainers[len(spec.InitContainers)-1].Resources)
}

func TestInitContainerFollowsInTheResourcesThatWereDeclaredAlike(t *testing.T) {
	declared := func(init corev1.ResourceRequirements) func(*setup) { return func(c *setup) { c.init = &init } }
	for name, test := range map[string]struct {
		setup  func(*setup)
		memory int64
		gets   corev1.ResourceRequirements
	}{
		"less":              {withFollower, 512, resources(300, 0, 512, 512)},
		"more":              {withFollower, 2048, resources(300, 0, 2048, 2048)},
		"only memory":       {declared(resources(100, 0, 1024, 1024)), 512, resources(100, 0, 512, 512)},
		"only CPU":          {declared(resources(500, 0, 64, 64)), 512, resources(300, 0, 64, 64)},
		"another limit":     {declared(resources(100, 0, 1024, 4096)), 2048, resources(100, 0, 1024, 4096)},
		"an operator's pod": {underPostgres, 512, resources(300, 0, 512, 512)},
		"a DaemonSet":       {all(ofKind(pods.DaemonSet), onNodes(2048, 2048, 2048), withFollower), 512, resources(300, 0, 512, 512)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.change(300, test.memory)
			require.Equal(t, plan.Done, db.last.Outcome, db.last.Reason)
			require.Equal(t, []int64{test.memory, test.memory, test.memory}, db.memory())
			require.Equal(t, pods.SizeOf(test.gets), db.nextInit())
			require.Zero(t, db.disruptions())
		})
	}
}

func TestInitContainerKeepsFollowingAfterFurtherResizes(t *testing.T) {
	for _, change := range []func(*setup){withFollower, underPostgres} {
		db := newService(t, change)
		db.change(500, 900)
		db.nextInit()
		for _, memory := range []int64{800, 700, 600} {
			db.change(500, memory)
			require.Equal(t, []int64{memory, memory, memory}, db.memory(), db.last.Reason)
		}
		require.Equal(t, pods.SizeOf(resources(500, 0, 600, 600)), db.nextInit())
	}
}

func TestInitContainerWithItsOwnSizeDoesNotFollowOnceTheServiceHasThatSize(t *testing.T) {
	for template, strategy := range map[int64]func(*setup){1024: nil, 800: onDelete} { // Under OnDelete, the template gets that size too.
		db := newService(t, func(c *setup) { c.init = new(resources(0, 0, 800, 800)) }, strategy)
		db.change(500, 800)
		require.Equal(t, template, memoryOf(db.template()))
		db.nextInit()
		db.change(500, 512)
		require.Equal(t, []int64{800, 800, 800}, db.memory())
		require.Contains(t, db.last.Reason, "reserve 800Mi for the init container prepare")
		require.Equal(t, pods.SizeOf(resources(0, 0, 800, 800)), db.nextInit())
	}
}

func TestInitContainerFollowsNeitherASidecarNorTheNoteOfAReleasedAgent(t *testing.T) {
	db := newService(t, withFollower)
	r := db.recommend(500, 2048, none)
	r.Service, r.Workload.Container = r.GetService()+":"+container, container
	db.run(time.Minute)
	require.EqualValues(t, 2048, db.nextMemory())
	require.Equal(t, pods.SizeOf(db.template()), db.nextInit())

	db = newService(t, withFollower)
	db.change(500, 2048)
	db.annotate(kube.NotePrefix+container, strings.Replace(db.object().GetAnnotations()[kube.NotePrefix+container], `,"main":true`, "", 1))
	require.EqualValues(t, 2048, db.nextMemory())
	require.Equal(t, pods.SizeOf(db.template()), db.nextInit())
}

func TestInitContainerFollowsTheTemplateAndItsRollback(t *testing.T) {
	db := newService(t, withFollower)
	db.recommend(500, 512, rolling).NeedsRestart = true
	db.run(5 * time.Second)
	require.Equal(t, pods.SizeOf(resources(500, 0, 512, 512)), lastInit(&simcluster.TemplateOf(db.object()).Spec))
	db.setLimitRange(db.namespace, 700, 0) // New pods are refused.
	db.run(2 * time.Minute)
	require.Equal(t, pods.SizeOf(resources(500, 0, 1024, 1024)), lastInit(&simcluster.TemplateOf(db.object()).Spec))
	require.Equal(t, []int64{1024, 1024, 1024}, db.memory())
}

func TestPodWhoseFollowerIsKilledIsReplacedAfterTheRaise(t *testing.T) {
	db := newService(t, withFollower)
	db.change(500, 512)
	db.SetProgram("prod/db-0/prepare", simcluster.Program{Memory: 800 * mi})
	db.nextInit()
	stuck := db.pod(0)
	db.run(time.Minute)
	require.Zero(t, db.evictions(), "its successor would be killed too")

	r := db.recommend(500, 1024, none)
	r.Current, r.CurrentLimits = pods.SizeOf(asked(stuck)).ToAPI(db.describe())
	r.Reasons = reasons(reason.ScaleDownReverted)
	for range 6 {
		db.step(plan.Applying)
	}
	require.Nil(t, db.pod(0))
	db.run(time.Minute)
	require.EqualValues(t, 1024, memoryOf(db.pod(0).Spec.InitContainers[0].Resources))
	require.Zero(t, db.disruptions())
}

func TestInitContainerGetsNoBoost(t *testing.T) {
	db := serviceWith(t, half, withFollower)
	db.change(300, 512)
	db.recommendation.StartupBoost = threefold
	db.holdStart()
	require.Equal(t, pods.SizeOf(resources(300, 300, 512, 512)), db.nextInit())
	require.Equal(t, cpu{900, 900}, cpuOf(db.pod(0)))
}

func TestPodThatFindsNoNodeWithARaisedInitContainerIsReplaced(t *testing.T) {
	db := newService(t, withFollower)
	db.change(500, 2048)
	db.setNodeMemory(0, 5500)
	db.drain(0)
	db.run(2 * time.Minute)
	require.Equal(t, []int64{1024, 2048, 2048}, db.memory())
}
