package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// installation returns the custom resource of the hosts.
func (d *driver) installation() *unstructured.Unstructured {
	return d.Find(clickHouse, "prod", "logs").(*unstructured.Unstructured)
}

// newHosts returns two hosts of ClickHouse with 500m and 1 GiB, whose size one field sets. They are the replicas of one shard. No
// operator acts on the field.
func newHosts(t *testing.T) (first, second *service) {
	d := newDriver(t)
	d.addNode(largeNodeCPU, 65536)
	d.create(parseObject(t, `{
		"apiVersion": "clickhouse.altinity.com/v1", "kind": "ClickHouseInstallation", "metadata": {"namespace": "prod", "name": "logs", "uid": "owner"},
		"spec": {"templates": {"podTemplates": [{"name": "host", "spec": {"containers": [
			{"name": "postgres", "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "1Gi"}}}
		]}}]}},
		"status": {"status": "Completed"}}`))
	first, second = d.addHost("first"), d.addHost("second")
	d.run(2 * tick)
	return first, second
}

func (d *driver) addHost(name string) *service {
	s := d.addWorkload("prod", name, manifest{
		kind: pods.StatefulSet, replicas: 1, resources: resources(500, 0, 1024, 1024), manager: "helm", owner: clickHouse,
		changePod: func(pod *corev1.Pod) { pod.Name = "host" },
	}).follow(container)
	s.serveShard("0")
	return s
}

func (w *workload) serveShard(shard string) {
	w.edit(func(object simcluster.Object) {
		object.SetLabels(map[string]string{"clickhouse.altinity.com/cluster": "logs", "clickhouse.altinity.com/shard": shard})
	})
}

// sharedMemory returns the MiB in the field of the hosts.
func (s *service) sharedMemory() int64 {
	has, err := s.describe().Operated.SizeFields[container].Resources()
	require.NoError(s.t, err)
	return memoryOf(has)
}

// staying recommends the size that a service has.
func staying(s *service) {
	s.recommend(500, 1024, rolling)
	s.confirm()
}

func TestSharedFieldRisesOnlyIfThePodsOfAllItsServicesMayBeReplaced(t *testing.T) {
	for name, test := range map[string]struct {
		other       []func(*service)
		field, pods int64
	}{
		"they may":                        {steps(staying), 2048, 1024},
		"the other has no recommendation": {nil, 1024, 2048},
		"it may not have arrived yet":     {steps(func(s *service) { s.restart() }), 1024, 1024},
		"the other is held":               {steps(staying, (*service).hold), 1024, 2048},
		"it allows no restart":            {steps(staying, allowing(none)), 1024, 2048},
		"it has opted out":                {steps(staying, func(s *service) { s.annotate(kube.OptOutAnnotation, "true") }), 1024, 2048},
		"it serves another shard":         {steps(staying, allowing(restart), func(s *service) { s.serveShard("1") }), 1024, 2048},
		"it is not ready":                 {steps(staying, func(s *service) { s.makeUnready(0) }), 1024, 1024},
		"it need not be":                  {steps(staying, allowing(restart), func(s *service) { s.makeUnready(0) }), 2048, 1024},
		"it asks not to be disrupted": {steps(staying, func(s *service) {
			s.editPod(0, func(pod *corev1.Pod) { pod.Annotations = map[string]string{"karpenter.sh/do-not-disrupt": "true"} })
		}), 1024, 2048},
		"it is held, and a third is not": {steps(staying, (*service).hold, func(s *service) {
			third := s.addHost("third")
			s.run(2 * tick)
			staying(third)
		}), 1024, 2048},
	} {
		t.Run(name, func(t *testing.T) {
			db, other := newHosts(t)
			other.do(test.other...)
			raise(db)
			db.run(15 * time.Second)
			require.Equal(t, test.field, db.sharedMemory(), db.last.Reason)
			require.Equal(t, []int64{test.pods}, db.memory(), db.last.Reason)
		})
	}
}

func TestSharedFieldFallsOnlyAsFarAsAllItsServicesAllow(t *testing.T) {
	lowerTo := func(memory int64) func(*service) {
		return func(s *service) {
			s.recommend(500, memory, rolling)
			s.isApplying = false
		}
	}
	braked := func(s *service) {
		s.recommendation.Reasons, s.recommendation.Recommended = reasons(reason.Brake), &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 512 * mi}
	}
	for name, test := range map[string]struct {
		other   []func(*service)
		field   int64
		outcome planner.Outcome
		reason  string
	}{
		"both need less":               {steps(lowerTo(400)), 512, planner.Wait, "the operator has to replace"},
		"the other needs a part":       {steps(lowerTo(800)), 800, planner.Wait, "the operator has to replace"},
		"it needs all":                 {steps(staying), 1024, planner.Refuse, "the busiest of them decides"},
		"it waits for the brake":       {steps(staying, braked), 1024, planner.Wait, "waits for the brake"},
		"it does, and may not restart": {steps(staying, braked, allowing(none)), 1024, planner.Refuse, "allows no restart"},
		"nothing is known of it":       {nil, 1024, planner.Refuse, "has no recommendation"},
		"it is not ready":              {steps(lowerTo(400), allowing(restart), func(s *service) { s.makeUnready(0) }), 1024, planner.Wait, "the StatefulSet prod/second shares"},
		"a person has resized it":      {steps(lowerTo(400), func(s *service) { s.resizeByHand(resources(500, 0, 2048, 2048), 0) }), 1024, planner.Wait, "that were evaluated"},
		"it was rescued in place": {steps(func(s *service) {
			s.rescue(0, 0, 1280, rolling)
			s.run(15 * time.Second)
			s.confirm()
		}), 1024, planner.Refuse, "the busiest of them decides"},
	} {
		t.Run(name, func(t *testing.T) {
			db, other := newHosts(t)
			other.do(test.other...)
			lower(db)
			db.run(15 * time.Second)
			require.Equal(t, test.field, db.sharedMemory(), db.last.Reason)
			require.Equal(t, []int64{1024}, db.memory(), db.last.Reason)
			require.Equal(t, test.outcome, db.last.Outcome, db.last.Reason)
			require.Contains(t, db.last.Reason, test.reason)
		})
	}
}

func TestSharedFieldThatWasRaisedForOneServiceIsNotLoweredByAnOlderTargetOfAnother(t *testing.T) {
	db, other := newHosts(t)
	staying(other)
	raise(db)
	db.run(tick)
	db.recommend(500, 512, rolling)
	other.recommend(500, 512, rolling)
	db.run(15 * time.Second)
	require.EqualValues(t, 2048, db.sharedMemory())
	require.Contains(t, db.last.Reason, "has more memory than was evaluated")
}

func TestSharedFieldKeepsWhatAnotherServiceNeedsWhenOneRaisesOnlyItsCPU(t *testing.T) {
	db, other := newHosts(t)
	other.recommend(0, 512, rolling)
	other.isApplying = false
	db.recommend(900, 1024, rolling)
	db.run(tick)
	has, err := db.describe().Operated.SizeFields[container].Resources()
	require.NoError(t, err)
	require.Equal(t, pods.SizeOf(resources(900, 0, 1024, 1024)), pods.SizeOf(has))
}

func TestSharedFieldKeepsAResourceForWhichAnotherServiceHasNoTarget(t *testing.T) {
	db, other := newHosts(t)
	other.recommend(500, 0, rolling)
	other.isApplying = false
	lower(db)
	db.run(tick)
	require.EqualValues(t, 1024, db.sharedMemory())
}

func TestHostsWithoutAShardDoNotStandInForEachOther(t *testing.T) {
	db, other := newHosts(t)
	db.serveShard("")
	other.serveShard("")
	db.run(tick)
	staying(other)
	raise(db)
	db.run(tick)
	require.EqualValues(t, 1024, db.sharedMemory())
}

func TestSharedFieldRisesToWhatAnotherServiceHasGotInPlace(t *testing.T) {
	for name, change := range map[string]func(*service){
		"only its note has that": func(s *service) { s.drain(0) },
		"only its pod has that":  removeNote,
	} {
		t.Run(name, func(t *testing.T) {
			db, other := newHosts(t)
			other.change(500, 1280)
			other.do(allowing(rolling), change)
			db.run(3 * tick)
			db.recommend(500, 1100, rolling)
			db.run(tick)
			require.EqualValues(t, 1280, db.sharedMemory(), db.last.Reason)
		})
	}
}

func TestPodThatGetsItsRaiseInPlaceKeepsWhatTheSharedFieldKeeps(t *testing.T) {
	db, other := newHosts(t)
	staying(other)
	db.recommend(900, 512, rolling)
	db.runLong(15 * time.Minute)
	require.Equal(t, pods.SizeOf(resources(900, 0, 1024, 1024)), pods.SizeOf(asked(db.pod(0))))
}

func TestOperatorsTemplateUnderOnDeleteStaysAlsoIfConflictsAreForced(t *testing.T) {
	db, _ := newHosts(t)
	db.do(forcingConflicts, editStatefulSet(func(set *appsv1.StatefulSetSpec) {
		set.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}
	}))
	db.change(500, 2048)
	require.Equal(t, []int64{2048}, db.memory())
	require.Zero(t, db.templateChanges())
}

func TestFieldThatHasNoQuantityIsNotOverwritten(t *testing.T) {
	db, other := newHosts(t)
	broken := parseObject(t, `{"kind": "ClickHouseInstallation", "spec": {"templates": {"podTemplates": [{"name": "host", "spec": {"containers": [
			{"name": "postgres", "resources": {"requests": {"cpu": "500m", "memory": "much"}}}
		]}}]}}}`)
	require.NoError(t, simcluster.Edit(db.Cluster, byPerson, db.installation(), func(object *unstructured.Unstructured) { object.Object["spec"] = broken.Object["spec"] }))
	staying(other)
	raise(db)
	db.run(tick)
	require.Empty(t, db.writes)
	require.Contains(t, db.last.Reason, "is not a quantity")
}
