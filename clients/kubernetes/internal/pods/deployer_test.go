package pods_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

const (
	ownsReplicas = `{"f:replicas": {}}`
	ownsMemory   = `{"f:limits": {"f:memory": {}}}`
)

func ownsResources(container, resources string) string {
	return `{"f:template": {"f:spec": {"f:containers": {".": {}, "k:{\"name\":\"` + container + `\"}": {"f:resources": ` + resources + `}}}}}`
}

func appliedBy(manager, spec string) []metav1.ManagedFieldsEntry {
	return []metav1.ManagedFieldsEntry{{Manager: manager, Operation: metav1.ManagedFieldsOperationApply, FieldsV1: metav1.NewFieldsV1(`{"f:spec": ` + spec + `}`)}}
}

func updatedBy(manager, annotation, spec string) []metav1.ManagedFieldsEntry {
	fields := metav1.NewFieldsV1(`{"f:metadata": {"f:annotations": {"f:` + annotation + `": {}}}, "f:spec": ` + spec + `}`)
	return []metav1.ManagedFieldsEntry{{Manager: manager, Operation: metav1.ManagedFieldsOperationUpdate, FieldsV1: fields}}
}

func TestDeployerIsWhoeverAppliesAField(t *testing.T) {
	const lastApplied = corev1.LastAppliedConfigAnnotation
	for name, test := range map[string]struct {
		entries             []metav1.ManagedFieldsEntry
		manifest            string // the spec of a client-side apply
		replicas, resources string
	}{
		"replicas":             {entries: appliedBy("any", ownsReplicas), replicas: "any"},
		"one limit":            {entries: appliedBy("any", ownsResources("app", ownsMemory)), resources: "any"},
		"another container":    {entries: appliedBy("any", ownsResources("proxy", ownsMemory))},
		"empty resources":      {entries: appliedBy("any", ownsResources("app", `{}`))},
		"only storage":         {entries: appliedBy("any", ownsResources("app", `{"f:limits": {"f:ephemeral-storage": {}}}`))},
		"the agent itself":     {entries: appliedBy(kube.AgentFieldManager, ownsResources("app", ownsMemory))},
		"a single write":       {entries: updatedBy("kubectl-create", "team", ownsReplicas)},
		"Helm 3":               {entries: updatedBy("any", "meta.helm.sh/release-name", ownsReplicas), replicas: "any"},
		"scaled since":         {entries: updatedBy("any", lastApplied, `{}`), manifest: `{"replicas": 2}`, replicas: "any"},
		"a default":            {entries: updatedBy("any", lastApplied, ownsReplicas), manifest: `{"template": {"spec": {"containers": [{"name": "app"}]}}}`},
		"a malformed manifest": {manifest: `{"replicas"`},
		"no managed fields": {
			manifest: `{"template": {"spec": {"containers": [{"name": "app", "resources": {"requests": {"cpu": 1}}}]}}}`, resources: "a client-side apply",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := pods.NewWorkload(newDeployment())
			w.Template.Spec.Containers, w.ManagedFields = []corev1.Container{{Name: "app"}, {Name: "proxy"}}, test.entries
			if test.manifest != "" {
				w.Annotations = map[string]string{lastApplied: `{"apiVersion": "apps/v1", "spec": ` + test.manifest + `}`}
			}
			require.Equal(t, test.replicas, w.ReplicaCount().Deployer())
			require.Equal(t, test.resources, w.TemplateResources("app").Deployer())
		})
	}
}

func TestListOfACustomResourceIsAppliedAsAWhole(t *testing.T) {
	const spec = `{"template": {"spec": {"containers": [{"name": "app"}]}}}`
	rollout := newRollout(t, spec)
	field := pods.ResourcesIn(rollout.Sizes(rollout.Unstructured)["app"])
	require.Empty(t, field.Deployer())

	rollout.SetAnnotations(map[string]string{corev1.LastAppliedConfigAnnotation: `{"apiVersion": "argoproj.io/v1alpha1", "spec": ` + spec + `}`})
	require.Equal(t, "a client-side apply", field.Deployer())

	rollout.SetManagedFields(appliedBy("helm", `{"f:template": {"f:spec": {"f:containers": {}}}}`))
	require.Equal(t, "helm", field.Deployer())
}

func TestSettingThatFollowsTheMemoryCountsAsResources(t *testing.T) {
	object := &unstructured.Unstructured{Object: map[string]any{"spec": map[string]any{}}}
	object.SetManagedFields(appliedBy("helm", `{"f:postgresql": {"f:parameters": {"f:shared_buffers": {}}}}`))
	cluster := &operator.Resource{Unstructured: object, Kind: operator.BuiltInFor("Cluster")}
	require.Empty(t, pods.ResourcesIn(cluster.Sizes(object)["postgres"]).Deployer())

	object.SetAnnotations(map[string]string{operator.SettingAnnotation: "true"})
	require.Equal(t, "helm", pods.ResourcesIn(cluster.Sizes(object)["postgres"]).Deployer())
}

func TestAnnotationHandsOverOnlyWhatItNames(t *testing.T) {
	for value, refusal := range map[string]string{
		"replicas":                   "",
		"resources, replicas":        "",
		"":                           "helm has applied the replicas of the Deployment web",
		"resources,resources":        "`tidemark.dev/hand-over: resources,replicas`",
		"true":                       `tidemark.dev/hand-over names the unknown field "true"`,
		"replicas,memory":            `unknown field "memory"`,
		strings.Repeat("x", 100_000): `"` + strings.Repeat("x", 40) + `"`,
	} {
		w := pods.NewWorkload(newDeployment())
		w.Annotations, w.ManagedFields = map[string]string{pods.HandOverAnnotation: value}, appliedBy("helm", ownsReplicas)
		if err := w.ReplicaCount().CheckMayChange(false); refusal == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, refusal)
		}
		require.Equal(t, refusal == "", w.ReplicaCount().IsHandedOver())
		require.NoError(t, w.ReplicaCount().CheckMayChange(true), "with --force-conflicts")
	}
}

func TestTimeOfTheAgentsChangeOutlastsTheManagedFields(t *testing.T) {
	w, then := pods.NewWorkload(newDeployment()), time.Unix(600, 0).UTC()
	w.Annotations = pods.RecordChange("record", "from 2 to 3", then)
	own, _, _ := w.LastChanges("replicas", "record")
	require.Equal(t, then, own)

	delete(w.Annotations, "record")
	own, _, _ = w.LastChanges("replicas", "record")
	require.Zero(t, own)
}

func TestAnnotationsAboutFieldsAreNoMisspelledSettings(t *testing.T) {
	annotations := pods.RecordChange("tidemark.dev/replicas", "from 2 to 3", time.Time{})
	annotations[pods.HandOverAnnotation] = "replicas"
	require.Empty(t, kube.TeamSettingsIn(annotations).Values, "those would hold all scale-downs")
}
