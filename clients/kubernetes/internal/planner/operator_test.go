package planner_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// These tests are about operators that the simulated cluster does not play, so each asks for one decision.

func parseObject(t *testing.T, text string) *unstructured.Unstructured {
	object := &unstructured.Unstructured{}
	require.NoError(t, object.UnmarshalJSON([]byte(text)))
	return object
}

// decide returns the first step of a change from three replicas of 500m and 1 GiB.
func decide(w *pods.Workload, memory int64, replicas int32, siblings ...*pods.Workload) planner.Decision {
	r := &tidemarkv1.Recommendation{
		Current: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1024 * mi, Replicas: 3},
		Target:  &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: memory * mi, Replicas: replicas}, Disruption: restart, PolicyDisruption: restart,
	}
	snapshot := &planner.Snapshot{
		Service: planner.Service{Workload: w, Container: container, Recommendation: r}, Admitted: r, Constraints: &planner.Constraints{Siblings: siblings},
	}
	return planner.Next(snapshot, time.Time{})
}

func TestTemplateOfARolloutChangesOnlyIfItsDeploymentHasNoPodsOfItsOwn(t *testing.T) {
	for replicas, reason := range map[int]string{0: "so that the operator replaces the pods", 2: "whose own pods would restart too"} {
		rollout := &operator.Resource{Kind: operator.BuiltInFor("Rollout")}
		rollout.Unstructured = parseObject(t, `{"apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "metadata": {"name": "db", "generation": 1},
			"spec": {"replicas": 3, "workloadRef": {"kind": "Deployment", "name": "db"}}, "status": {"phase": "Healthy", "observedGeneration": "1"}}`)
		rollout.Template = parseObject(t, fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}, "spec": {"replicas": %d,
			"template": {"spec": {"containers": [{"name": "postgres", "resources": {"requests": {"cpu": "500m", "memory": "1Gi"}}}]}}}}`, replicas))
		w, err := pods.NewCustomWorkload(rollout.Unstructured, rollout, nil)
		require.NoError(t, err)
		require.Contains(t, decide(w, 2048, 3).Reason, reason)
	}
}

func TestOperatorOfAStatefulSetRemovesAReplicaOnlyWithoutLoss(t *testing.T) {
	optIn := map[string]string{"tidemark.dev/delete-volumes": "true"}
	for name, test := range map[string]struct {
		deletesVolumes, hasSibling bool
		instances                  string
		onSet, onResource          map[string]string
		reason                     string
	}{
		"its volumes stay":            {instances: "3", reason: "changed spec.numberOfInstances"},
		"they would be deleted":       {instances: "3", deletesVolumes: true, reason: "should have 3"},
		"the StatefulSet allows that": {instances: "3", deletesVolumes: true, onSet: optIn, reason: "changed spec.numberOfInstances"},
		"its resource does":           {instances: "3", deletesVolumes: true, onResource: optIn, reason: "changed spec.numberOfInstances"},
		"a person has asked for more": {instances: "4", reason: "the operator has made 3 so far"},
		"the field has no number":     {instances: `"many"`, reason: "is not a number of replicas"},
		"the field is also another's": {instances: "3", hasSibling: true, reason: "also sets the replicas of the StatefulSet prod/other"},
	} {
		t.Run(name, func(t *testing.T) {
			postgresql := &operator.Resource{Kind: operator.BuiltInFor("postgresql")}
			postgresql.Unstructured = parseObject(t, `{"apiVersion": "acid.zalan.do/v1", "kind": "postgresql", "metadata": {"name": "db"},
				"spec": {"numberOfInstances": `+test.instances+`}, "status": {"PostgresClusterStatus": "Running"}}`)
			postgresql.SetAnnotations(test.onResource)
			describe := func(name string) *pods.Workload {
				m := manifest{replicas: 3, resources: resources(500, 0, 1024, 1024), deletesVolumes: test.deletesVolumes}
				w := pods.NewWorkload(m.build("prod", name))
				w.Annotations = test.onSet
				w.SetResource(&unstructured.Unstructured{}, postgresql, nil)
				return w
			}
			var siblings []*pods.Workload
			if test.hasSibling {
				siblings = append(siblings, describe("other"))
			}
			require.Contains(t, decide(describe("db"), 1024, 2, siblings...).Reason, test.reason)
		})
	}
}
