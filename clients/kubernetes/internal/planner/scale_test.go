package planner_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func scalingTo(replicas int32) func(*service) {
	return func(db *service) { db.recommend(500, 1024, rolling).Target.Replicas = replicas }
}

func TestReplicasChangeOnlyIfTheyAreTheAgentsAndNoDataIsLost(t *testing.T) {
	deletingVolumes := func(c *setup) { c.deletesVolumes = true }
	optIn := func(db *service) { db.annotate("tidemark.dev/delete-volumes", "true") }
	followingAutoscaler := reading(func(known *planner.Constraints) { known.Horizontal = []kube.Autoscaler{{Name: "keda", Follows: true}} })
	unknown := reading(func(known *planner.Constraints) { known.Err = errors.New("timeout") })
	for name, test := range map[string]struct {
		setup    func(*setup)
		changes  []func(*service)
		replicas int
		reason   string
	}{
		"fewer":                              {nil, steps(scalingTo(1)), 1, ""},
		"more":                               {deletingVolumes, steps(scalingTo(5)), 5, ""},
		"no number":                          {nil, steps(scalingTo(0)), 3, ""},
		"volumes would be deleted":           {deletingVolumes, steps(scalingTo(1)), 3, "delete-volumes"},
		"their owner allows that":            {deletingVolumes, steps(optIn, scalingTo(1)), 1, ""},
		"an operator would delete them":      {ofKind(postgres), steps(scalingTo(2)), 3, "delete-volumes"},
		"a standby stays":                    {ofKind(postgres), steps(optIn, scalingTo(1)), 2, "so that one can take over"},
		"more instances":                     {ofKind(postgres), steps(scalingTo(4)), 4, ""},
		"brokers":                            {ofKind(kafka), steps(scalingTo(2)), 3, "one that has partitions cannot be removed"},
		"a DaemonSet":                        {all(ofKind(pods.DaemonSet), onNodes(2048, 2048, 2048)), steps(scalingTo(1)), 3, ""},
		"an owner":                           {owned, steps(scalingTo(1)), 3, "it is managed by the Release db"},
		"an autoscaler":                      {all(autoscaled(1, 9), deletingVolumes), steps(scalingTo(1)), 3, "controls its replicas"},
		"an autoscaler that follows":         {nil, steps(followingAutoscaler, scalingTo(1)), 3, "left to `tidemark agent keda`"},
		"constraints that are unknown":       {nil, steps(unknown, scalingTo(5)), 3, "constraints are unknown"},
		"a rollout":                          {nil, steps(stuckRelease, scalingTo(1)), 3, "another rollout"},
		"an operator that is paused":         {ofKind(postgres), steps(func(db *service) { db.annotate("cnpg.io/hibernation", "on") }, scalingTo(4)), 3, "is paused"},
		"a person has added one since":       {nil, steps(scalingTo(1), scaledByHand(4)), 4, "was evaluated with 3"},
		"a person's number is kept":          {nil, steps(raise, scaledByHand(4)), 4, ""},
		"it has been scaled to zero":         {nil, steps(scalingTo(5), scaledByHand(0)), 0, "scaled to zero since"},
		"a program undoes the change":        {nil, steps(scalingTo(2), undoneTo(3)), 3, "has undone a change of its replicas"},
		"one undoes it for an operator":      {ofKind(postgres), steps(scalingTo(4), undoneTo(3)), 3, "has undone a change of spec.instances"},
		"a person has added one before more": {nil, steps(scalingTo(5), scaledByHand(4)), 5, ""},
		"its resource has an owner":          {ofKind(postgres), steps(ownResource, scalingTo(4)), 3, "is managed by the Stack shop"},
		"it has got an owner since":          {ofKind(postgres), steps(scalingTo(4), scaledBackLater, ownResource), 3, "is managed by the Stack shop"},
		"a pause after a new size":           {underPostgres, steps(raisedByOperator, pauseOperator, func(db *service) { db.recommendation.Target.Replicas = 4 }), 3, "is paused"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.do(test.changes...)
			db.run(30 * time.Second)
			require.Equal(t, test.replicas, db.countReplicas(), db.last.Reason)
			require.Contains(t, db.last.Reason, test.reason)
			require.Equal(t, test.reason == "", db.last.Outcome == planner.Done, db.last.Reason)
		})
	}
}

func scaledByHand(replicas int) func(*service) { return func(db *service) { db.scale(replicas) } }

// undoneTo lets the agent scale, and has somebody set the replicas back before the server has learned of that.
func undoneTo(replicas int) func(*service) {
	return func(db *service) {
		db.run(20 * time.Second)
		db.scale(replicas)
		db.setRecommendation(db.recommendation)
	}
}

// scaledBackLater is like undoneTo, but so late that it counts as a person's change.
func scaledBackLater(db *service) {
	db.run(20 * time.Second)
	db.Step(db.Now().Add(2 * time.Hour))
	db.scale(3)
	db.setRecommendation(db.recommendation)
}

// raisedByOperator has the operator replace all pods for a raise, of which the server has yet to learn.
func raisedByOperator(db *service) {
	raise(db)
	db.within(2*time.Minute, func() bool { return !db.isApplying })
	db.setRecommendation(db.recommendation)
}

func ownResource(db *service) {
	db.edit(func(object simcluster.Object) {
		object.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: "Stack", Name: "shop", UID: "shop", Controller: new(true)}})
	})
}

func TestSidecarDoesNotScaleItsWorkload(t *testing.T) {
	proxy := newService(t, withSidecar).follow(sidecar)
	proxy.recommend(100, 128, rolling).Target.Replicas = 1
	proxy.run(20 * time.Second)
	require.Equal(t, 3, proxy.countReplicas())
}

func TestReplicasAreAddedBeforePodsShrinkOrASingleOneRestarts(t *testing.T) {
	for name, test := range map[string]struct {
		setup       func(*setup)
		memory      int64
		scalesFirst bool
	}{
		"smaller pods":                {nil, 512, true},
		"smaller pods of an operator": {underPostgres, 512, true},
		"a single one that restarts":  {all(withReplicas(1), restartsForMemory), 2048, true},
		"larger pods that restart":    {restartsForMemory, 2048, false},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, test.setup)
			db.recommend(500, test.memory, rolling).Target.Replicas = 4
			db.step(byAdmission)
			require.Equal(t, test.scalesFirst, db.countReplicas() == 4)
			db.run(2 * time.Minute)
			require.Equal(t, slices.Repeat([]int64{test.memory}, 4), db.memory(), db.last.Reason)
		})
	}
}

func TestScaleOutIsNotDoneUntilItsPodsExist(t *testing.T) {
	db := newService(t)
	db.refusePods("no", anyPod)
	db.do(scalingTo(4))
	db.run(20 * time.Second)
	require.Equal(t, planner.Wait, db.last.Outcome)
}

func TestRescueIsNotDoneWhileItsReplicasDiffer(t *testing.T) {
	db := newService(t, ofKind(kafka))
	db.rescue(0, 0, 1280, none)
	db.recommendation.Target.Replicas = 2
	db.run(20 * time.Second)
	require.NotEqual(t, planner.Done, db.last.Outcome)
}
