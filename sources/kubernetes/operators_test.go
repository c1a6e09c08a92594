package kubernetes_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// addResource creates a custom resource "db" and its CRD. It returns a function that gives the resource a merge patch.
func (l *lab) addResource(apiVersion, kind, metadata string) (patch func(string)) {
	group, version, _ := strings.Cut(apiVersion, "/")
	resource := schema.GroupVersionResource{Group: group, Version: version, Resource: strings.ToLower(kind) + "s"}
	definitions := schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}
	client := dynamic.NewForConfigOrDie(l.Config)
	if _, err := client.Resource(definitions).Get(l.t.Context(), resource.GroupResource().String(), metav1.GetOptions{}); err != nil {
		l.create(definitions, "", fmt.Sprintf(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %s}
spec:
  group: %s
  names: {kind: %s, plural: %s}
  scope: Namespaced
  versions: [{name: %s, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]`,
			resource.GroupResource(), group, kind, resource.Resource, version))
	}
	l.create(resource, l.namespace, fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: db, %s}}", apiVersion, kind, metadata))
	return func(patch string) {
		_, err := client.Resource(resource).Namespace(l.namespace).Patch(l.t.Context(), "db", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		require.NoError(l.t, err)
	}
}

func ownedBy(apiVersion, kind string) []metav1.OwnerReference {
	return []metav1.OwnerReference{{APIVersion: apiVersion, Kind: kind, Name: "db", UID: types.UID(apiVersion + kind), Controller: new(true)}}
}

func (l *lab) addPodOf(owners []metav1.OwnerReference, labels map[string]string) {
	_, template := l.template("db", container("db", 256*mib))
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: "db-", Labels: labels, OwnerReferences: owners}, Spec: template.Spec}
	_, err := l.Client.CoreV1().Pods(l.namespace).Create(l.t.Context(), pod, metav1.CreateOptions{})
	require.NoError(l.t, err)
}

func TestSettingsOnARolloutCountLikeThoseOnADeployment(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	patch := l.addResource("argoproj.io/v1alpha1", "Rollout",
		`annotations: {tidemark.dev/mode: "off"}, labels: {tier: gold, tidemark.dev/hold-until: "2099-01-01"}`)
	set := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Name: "db-1", OwnerReferences: ownedBy("argoproj.io/v1alpha1", "Rollout")}}
	set.Spec.Selector, set.Spec.Template = l.template("db", container("db", 128*mib))
	_, err := l.Client.AppsV1().ReplicaSets(l.namespace).Create(t.Context(), set, metav1.CreateOptions{})
	require.NoError(t, err)
	p := l.addProxy()
	l.start()
	l.wantLabel("prod/db", "tidemark.dev/workload.mode", "off")
	l.wantLabel("prod/db", "tier", "gold")
	l.wantLabel("prod/db", model.LabelsMissing, "")
	l.wantReason("HOLD_UNTIL", "2099-01-01")

	patch(`{"metadata": {"labels": null}, "spec": {"workloadRef": {"kind": "Deployment", "name": "template"}}}`)
	l.wantLabel("prod/db", "tier", "")
	template := &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: new(int32)}}
	template.Name, template.Annotations = "template", map[string]string{"tidemark.dev/min-memory": "2Gi", "tidemark.dev/mode": "enforce"}
	template.Spec.Selector, template.Spec.Template = l.template("template", container("db", 128*mib))
	_, err = l.Client.AppsV1().Deployments(l.namespace).Create(t.Context(), template, metav1.CreateOptions{})
	require.NoError(t, err)
	l.wantLabel("prod/db", "tidemark.dev/workload.min-memory", "2Gi")
	l.wantLabel("prod/db", "tidemark.dev/workload.mode", "off")
	l.stop()

	p.breakRequests(http.StatusForbidden, "rollouts")
	l.start()
	l.wantWarning("it may not list and watch rollouts.argoproj.io")
	l.wantLabel("prod/db", labelname.AnnotationsMissing, "rollouts.argoproj.io")
	l.wantLabel("prod/db", "tidemark.dev/workload.mode", "off")
}

func TestSettingsOnAnOperatorsResourceCountForItsWorkloads(t *testing.T) {
	const settings = `annotations: {tidemark.dev/min-memory: 2Gi}, labels: {tidemark.dev/hold-until: "2099-01-01"}`
	for kind, test := range map[string]struct {
		apiVersion  string
		addWorkload func(*lab)
	}{
		"TidbCluster": {"pingcap.com/v1alpha1", func(l *lab) {
			l.addStatefulSet("db")
			l.patchStatefulSet("db", `{"metadata": {"annotations": {"tidemark.dev/hold-until": "2020-01-01"},
				"ownerReferences": [{"apiVersion": "pingcap.com/v1alpha1", "kind": "TidbCluster", "name": "db", "uid": "1"}]}}`)
		}},
		"postgresql": {"acid.zalan.do/v1", func(l *lab) {
			l.addStatefulSet("db")
			l.patchStatefulSet("db", `{"metadata": {"labels": {"application": "spilo", "cluster-name": "db"}}}`)
		}},
		"KafkaNodePool": {"kafka.strimzi.io/v1beta2", func(l *lab) { // It is not the first version of its description.
			l.addPodOf(ownedBy("core.strimzi.io/v1beta2", "StrimziPodSet"), map[string]string{"strimzi.io/pool-name": "db"})
		}},
		"Cache": {"example.com/v1", func(l *lab) {
			l.config.Cluster.Impersonate.UserName, l.config.OperatorFiles = "", []string{filepath.Join(l.t.TempDir(), "cache.yaml")}
			const description = "{group: example.com, versions: [v1], kind: Cache, plural: caches, parts: [{container: db, resources: spec.resources}]}"
			require.NoError(l.t, os.WriteFile(l.config.OperatorFiles[0], []byte(description), 0o600))
			l.addPodOf(ownedBy("example.com/v1", "Cache"), nil)
		}},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			patch := l.addResource(test.apiVersion, kind, settings)
			test.addWorkload(l)
			l.start()
			l.wantLabel("prod/db", "tidemark.dev/workload.min-memory", "2Gi")
			l.wantReason("HOLD_UNTIL", "2099-01-01")
			patch(`{"metadata": {"annotations": null}}`)
			l.wantLabel("prod/db", "tidemark.dev/workload.min-memory", "")
		})
	}
}

func TestKindOfAnotherGroupIsAWorkloadOfItsOwn(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.config.ServiceName = "prod/{{.Kind}}{{with .APIGroup}}.{{.}}{{end}}"
	l.addStatefulSet("db")
	for _, kind := range []string{"StatefulSet", "DaemonSet", "CloneSet", "Deployment", "CronJob", "Job", "Cluster"} {
		l.addPodOf(ownedBy("apps.kruise.io/v1", kind), nil)
	}
	l.start()
	l.wantListed("prod/cloneset", "prod/cluster.apps.kruise.io", "prod/cronjob.apps.kruise.io", "prod/daemonset.apps.kruise.io",
		"prod/deployment.apps.kruise.io", "prod/statefulset", "prod/statefulset.apps.kruise.io")
	assert.Equal(t, "StatefulSet", l.wantMemory("prod/statefulset", 128*mib).GetWorkload().GetKind())
	foreign := l.wantMemory("prod/statefulset.apps.kruise.io", 256*mib)
	assert.Equal(t, "StatefulSet.apps.kruise.io", foreign.GetWorkload().GetKind())
	assert.Equal(t, "statefulset", foreign.GetLabels()["kind"])
	assert.False(t, labelname.IsStateful(l.lastSize("prod/daemonset.apps.kruise.io").GetLabels()))
}

func TestWorkloadsThatDifferOnlyInTheirGroupCollide(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.addPodOf(ownedBy("apps.kruise.io/v1", "StatefulSet"), nil)
	l.start()
	l.wantReason("NAME_COLLISION", "StatefulSet.apps.kruise.io")
	l.patchStatefulSet("db", `{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`)
	assert.Empty(t, l.wantMemory("prod/db", 256*mib).GetConflict())
}
