package groups_test

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"
)

// kind is a base with three replicas of one core.
type kind struct {
	resource      schema.GroupVersionResource
	workload      string
	replicasField []string
	rights        []rbacv1.PolicyRule
	create        func(*site)
}

func (k kind) replicas(object *unstructured.Unstructured) int64 {
	replicas, _, _ := unstructured.NestedInt64(object.Object, k.replicasField...)
	return replicas
}

func parse(s *site, manifest string) *unstructured.Unstructured {
	encoded, err := yaml.YAMLToJSON([]byte(manifest))
	require.NoError(s.t, err)
	object := &unstructured.Unstructured{}
	require.NoError(s.t, object.UnmarshalJSON(encoded))
	return object
}

func (s *site) add(manifest string) (object *unstructured.Unstructured) {
	var err error
	require.Eventually(s.t, func() bool { // a new CRD is not served at once
		object, err = s.objects.Create(s.t.Context(), parse(s, manifest), metav1.CreateOptions{FieldValidation: "Strict"})
		return !apierrors.IsNotFound(err) && !apierrors.IsMethodNotSupported(err)
	}, patience, 100*time.Millisecond)
	require.NoError(s.t, err)
	return object
}

const deploymentManifest = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %s, labels: {team: shop}, annotations: {meta.helm.sh/release-name: shop}}
spec:
  replicas: 3
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      containers:
        - {name: web, image: "web:1", resources: {requests: {cpu: 1, memory: 2Gi}, limits: {memory: 4Gi}}}
        - {name: log, image: log, resources: {requests: {cpu: 10m, memory: 32Mi}}}
`

var deployment = kind{
	resource: appsv1.SchemeGroupVersion.WithResource("deployments"), workload: "web", replicasField: []string{"spec", "replicas"},
	rights: []rbacv1.PolicyRule{{APIGroups: []string{"apps"}, Resources: []string{"deployments"}, Verbs: []string{"create", "update", "delete"}}},
	create: func(s *site) { s.base = s.add(fmt.Sprintf(deploymentManifest, "web")) },
}

// Like the project's own CRD, which TIDEMARK_TIDB_CRD may name instead, it has no status subresource.
const tidbDefinition = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: tidbclusters.pingcap.com}
spec:
  group: pingcap.com
  scope: Namespaced
  names: {kind: TidbCluster, plural: tidbclusters}
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`

const tidbManifest = `
apiVersion: pingcap.com/v1alpha1
kind: TidbCluster
metadata: {name: orders, labels: {app.kubernetes.io/instance: orders, team: shop}}
spec:
  version: v8.5.0
  pd: {replicas: 3, baseImage: pd, requests: {storage: 1Gi}}
  tiflash: {replicas: 1, storageClaims: [{resources: {requests: {storage: 1Gi}}}]}
  tikv: {replicas: 3, baseImage: tikv, config: {}, requests: {cpu: 1, memory: 2Gi, storage: 100Gi}, limits: {memory: 4Gi}}
  tidb: {replicas: 3, baseImage: tidb, service: {type: LoadBalancer}, requests: {cpu: 1, memory: 2Gi}, limits: {memory: 4Gi}}
`

func tidbCluster(component string, o *operator) kind {
	return kind{
		resource: schema.GroupVersionResource{Group: "pingcap.com", Version: "v1alpha1", Resource: "tidbclusters"},
		workload: "orders-" + component, replicasField: []string{"spec", component, "replicas"},
		rights: []rbacv1.PolicyRule{
			{APIGroups: []string{"pingcap.com"}, Resources: []string{"tidbclusters"}, Verbs: []string{"get", "create", "update", "delete"}},
			{APIGroups: []string{""}, Resources: []string{"persistentvolumeclaims"}, Verbs: []string{"list"}},
		},
		create: func(s *site) {
			given, err := os.ReadFile(cmp.Or(os.Getenv("TIDEMARK_TIDB_CRD"), os.DevNull))
			require.NoError(s.t, err)
			definitions := schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}
			definition := parse(s, cmp.Or(string(given), tidbDefinition))
			_, err = dynamic.NewForConfigOrDie(s.Config).Resource(definitions).Create(s.t.Context(), definition, metav1.CreateOptions{})
			require.True(s.t, err == nil || apierrors.IsAlreadyExists(err), err)
			s.base = s.add(tidbManifest)
			o.site, o.component = s, component
			s.every(200*time.Millisecond, o.reconcile)
		},
	}
}

// operator stands in for the TiDB operator: it keeps a StatefulSet for each TidbCluster, and a store in the status for each pod.
type operator struct {
	*site
	component  string
	keepStores atomic.Bool // as if their regions could not be moved
}

// reconcile ignores conflicts, as it is repeated.
func (o *operator) reconcile(ctx context.Context) {
	clusters, err := o.objects.List(ctx, metav1.ListOptions{})
	if err != nil {
		return
	}
	sets := o.Client.AppsV1().StatefulSets(o.namespace)
	exists := map[string]bool{}
	for _, cluster := range clusters.Items {
		wanted := o.statefulSetOf(&cluster)
		exists[wanted.Name] = true
		set, err := sets.Get(ctx, wanted.Name, metav1.GetOptions{})
		switch phase, _, _ := unstructured.NestedString(cluster.Object, "status", o.component, "phase"); {
		case err != nil:
			_, _ = sets.Create(ctx, wanted, metav1.CreateOptions{})
		case phase == "Upgrade": // see setStatus
		case *set.Spec.Replicas != *wanted.Spec.Replicas:
			set.Spec.Replicas = wanted.Spec.Replicas
			_, _ = sets.Update(ctx, set, metav1.UpdateOptions{})
		default:
			o.setStatus(ctx, &cluster, set)
		}
	}
	if all, err := sets.List(ctx, metav1.ListOptions{}); err == nil { // there is no garbage collector
		for _, set := range all.Items {
			if !exists[set.Name] {
				_ = sets.Delete(ctx, set.Name, metav1.DeleteOptions{})
			}
		}
	}
}

func (o *operator) statefulSetOf(cluster *unstructured.Unstructured) *appsv1.StatefulSet {
	var resources corev1.ResourceRequirements
	component, _, _ := unstructured.NestedMap(cluster.Object, "spec", o.component)
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(component, &resources)
	delete(resources.Requests, corev1.ResourceStorage)
	labels := map[string]string{"app.kubernetes.io/instance": cmp.Or(cluster.GetLabels()["app.kubernetes.io/instance"], cluster.GetName())}
	return &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{
			Name: cluster.GetName() + "-" + o.component, Labels: labels, OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(cluster, cluster.GroupVersionKind())},
		},
		Spec: appsv1.StatefulSetSpec{
			Replicas: new(int32(o.kind.replicas(cluster))), Selector: &metav1.LabelSelector{MatchLabels: labels}, PodManagementPolicy: appsv1.ParallelPodManagement,
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: o.component, Image: o.component, Resources: resources}}},
			},
		},
	}
}

func (o *operator) setStatus(ctx context.Context, cluster *unstructured.Unstructured, set *appsv1.StatefulSet) {
	pods := int64(set.Status.Replicas)
	status := map[string]any{"statefulSet": map[string]any{"replicas": pods, "observedGeneration": set.Generation}}
	if set.Generation == 1 && *set.Spec.Replicas == 0 { // the real one never leaves this phase
		status["phase"] = "Upgrade"
	}
	if o.component == "tikv" {
		stores, _, _ := unstructured.NestedMap(cluster.Object, "status", "tikv", "stores")
		if !o.keepStores.Load() || stores == nil {
			stores = map[string]any{}
		}
		for i := range pods {
			id := strconv.FormatInt(i, 10)
			stores[id] = map[string]any{"id": id, "podName": cluster.GetName() + "-tikv-" + id, "ip": "", "leaderCount": int64(0), "state": "Up"}
		}
		status["synced"], status["stores"] = true, stores
	}
	cluster.Object["status"] = map[string]any{o.component: status}
	_, _ = o.objects.Update(ctx, cluster, metav1.UpdateOptions{})
}
