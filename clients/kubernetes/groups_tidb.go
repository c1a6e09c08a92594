package kubernetes

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

var tidbClusters = schema.GroupVersionResource{Group: "pingcap.com", Version: "v1alpha1", Resource: "tidbclusters"}

const (
	tikv = "tikv"
	tidb = "tidb"
	// instanceLabel on a TidbCluster replaces its name in the selectors of its pods and volumes.
	instanceLabel = "app.kubernetes.io/instance"
	// maxStatefulSetName leaves room for the hash in the label controller-revision-hash.
	maxStatefulSetName = 52
)

// tidbCopier makes the groups of a TidbCluster's TiKV or TiDB. A group is a set of further replicas with another size. For each, the agent
// creates a TidbCluster that has only that one component, and joins the original cluster, the base.
//
// In a TiDB database, TiDB is the SQL layer, TiKV stores the data, and PD coordinates the cluster. Each TiKV pod is a "store", and a store
// that has been removed from the cluster is a "tombstone".
//
// tidbCopier implements copier, through which groupChange creates and scales the copies. Errors from wait have the agent call again after a
// delay, and errors from refuse say that somebody has to change something first.
type tidbCopier struct {
	base      *unstructured.Unstructured
	component string // tikv or tidb
	client    kubernetes.Interface
}

// findTidbCluster reads the TidbCluster that is the base, and sets the copier for it.
func (c *groupChange) findTidbCluster(ctx context.Context, owner *metav1.OwnerReference) (err error) {
	component := strings.TrimPrefix(c.service.Workload.Name, owner.Name+"-") // The operator names a StatefulSet <cluster>-<component>.
	if component != tikv && component != tidb {
		return refuse("of a TidbCluster, only TiKV and TiDB can have groups: remove them from its policy")
	}
	c.objects = c.Dynamic.Resource(tidbClusters).Namespace(c.service.Workload.Namespace)
	if c.base, err = c.objects.Get(ctx, owner.Name, metav1.GetOptions{}); err != nil {
		return err
	}
	c.copier = &tidbCopier{base: c.base, component: component, client: c.Client}
	if paused, _, _ := unstructured.NestedBool(c.base.Object, "spec", "paused"); paused {
		return wait(planner.BlockedInterval, "its TidbCluster is paused")
	}
	return checkOwnership(c.base)
}

// spec returns the spec of a group's TidbCluster: that of the base, with only the one component, and with the group's size. existing is the
// present copy, or nil.
func (t *tidbCopier) spec(g *tidemarkv1.Group, existing *unstructured.Unstructured) (map[string]any, error) {
	spec, _, err := unstructured.NestedMap(t.base.Object, "spec")
	component, ok := spec[t.component].(map[string]any)
	if err != nil || !ok {
		return nil, refuse("its base has no spec.%s", t.component)
	}
	// The copy joins the base. If the base has no PD and has itself joined another cluster, the copy joins that one.
	if _, isJoined := spec["cluster"]; !isJoined || spec["pd"] != nil {
		joined := map[string]any{"name": t.base.GetName(), "namespace": t.base.GetNamespace()}
		if domain, ok := spec["clusterDomain"]; ok {
			joined["clusterDomain"] = domain
		}
		spec["cluster"] = joined
	}
	for _, other := range []string{"pd", "pdms", tikv, tidb, "tiflash", "ticdc", "tiproxy", "pump"} {
		delete(spec, other)
	}
	spec[t.component] = component
	// Leave out the Service, because a second one would take the base's node ports or another load balancer. Leave out the initialization
	// too, because the cluster has been initialized.
	for _, field := range []string{"replicas", "service", "initializer", "bootstrapSQLConfigMapName"} {
		delete(component, field)
	}
	if err := unstructured.SetNestedField(component, g.GetName(), "labels", labelname.Group); err != nil {
		return nil, err
	}
	if err := t.setResources(component, g); err != nil {
		return nil, err
	}
	if t.component == tikv {
		component["recoverFailover"] = true // Otherwise the replacements of failed stores would keep the group from reaching zero.
	}
	if existing != nil {
		return spec, t.keepVolumes(component, existing)
	}
	return spec, nil
}

// setResources sets the requests and limits, which are fields of the component itself.
func (t *tidbCopier) setResources(component map[string]any, g *tidemarkv1.Group) error {
	// Check the quantities first, because parsing one with an absurd exponent can take minutes.
	if err := kube.CheckQuantities(component, &kube.CheckedResources{}); err != nil {
		return refuse("the resources of its base cannot be read: %w", err)
	}
	var resources corev1.ResourceRequirements
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(component, &resources); err != nil {
		return refuse("the resources of its base cannot be read: %w", err)
	}
	resources = pods.Resized(resources, g.GetTarget())
	if t.component == tikv && g.GetStorageBytes() > 0 {
		if resources.Requests == nil {
			resources.Requests = corev1.ResourceList{}
		}
		resources.Requests[corev1.ResourceStorage] = *resource.NewQuantity(g.GetStorageBytes(), resource.BinarySI)
		delete(resources.Limits, corev1.ResourceStorage) // TiKV would report the base's limit as its capacity.
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&resources)
	for _, name := range []string{"requests", "limits"} {
		if component[name] = fields[name]; fields[name] == nil {
			delete(component, name)
		}
	}
	return err
}

// keepVolumes keeps the volume settings with which a copy was created. If they changed, the operator would resize or replace the volumes.
func (t *tidbCopier) keepVolumes(component map[string]any, existing *unstructured.Unstructured) error {
	for _, path := range [][]string{{"requests", "storage"}, {"limits", "storage"}, {"storageClassName"}, {"volumeAttributesClassName"}, {"storageVolumes"}} {
		value, found, _ := unstructured.NestedFieldNoCopy(existing.Object, append([]string{"spec", t.component}, path...)...)
		if !found {
			unstructured.RemoveNestedField(component, path...)
		} else if err := unstructured.SetNestedField(component, value, path...); err != nil {
			return err
		}
	}
	return nil
}

// labels returns the labels for a copy. With the base's instanceLabel, the copy would select the base's pods and volumes.
func (t *tidbCopier) labels() map[string]string {
	labels := t.base.GetLabels()
	delete(labels, instanceLabel)
	return labels
}

func (t *tidbCopier) replicasField() []string { return []string{"spec", t.component, "replicas"} }

// firstReplicas returns with how many replicas a copy may be created. That is 0 if an earlier group of this name has left volumes. Their
// stores are tombstones, with which TiKV does not start. The operator replaces such a volume when it scales out, but not when it creates a
// StatefulSet. So the copy is created empty, and scaled out afterwards.
func (t *tidbCopier) firstReplicas(ctx context.Context, name string, wanted int32) (int32, error) {
	if set := name + "-" + t.component; len(set) > maxStatefulSetName {
		return 0, refuse("the name of its StatefulSet would have %d characters, and may have %d: shorten the template's name", len(set), maxStatefulSetName)
	}
	if t.component != tikv {
		return wanted, nil
	}
	claims, err := t.client.CoreV1().PersistentVolumeClaims(t.base.GetNamespace()).List(ctx, metav1.ListOptions{LabelSelector: instanceLabel + "=" + name})
	if err != nil || len(claims.Items) > 0 {
		return 0, err
	}
	return wanted, nil
}

// prepareToGrow clears the phase in the status of a copy without replicas. The operator (1.6) mistakes a new, empty StatefulSet for one
// that is being upgraded, and then fails forever to finish the upgrade of its first pod.
func (t *tidbCopier) prepareToGrow(object *unstructured.Unstructured) error {
	if intAt(object, t.replicasField()...) > 0 {
		return nil
	}
	if intAt(object, "status", t.component, "statefulSet", "observedGeneration") == 0 {
		return wait(planner.PollInterval, "the operator has not created its StatefulSet")
	}
	unstructured.RemoveNestedField(object.Object, "status", t.component, "phase")
	return nil
}

// checkReady returns an error unless a copy has exactly that many replicas, all ready. It reads the copy's StatefulSet, because the status
// of a TidbCluster does not say which spec it is about.
func (t *tidbCopier) checkReady(ctx context.Context, object *unstructured.Unstructured, replicas int32) error {
	set, err := t.client.AppsV1().StatefulSets(object.GetNamespace()).Get(ctx, object.GetName()+"-"+t.component, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err) && replicas == 0:
	case apierrors.IsNotFound(err):
		return wait(planner.PollInterval, "the operator has not created its StatefulSet")
	case err != nil:
		return err
	case *set.Spec.Replicas != replicas || set.Status.Replicas != replicas || set.Status.ReadyReplicas != replicas || set.Status.ObservedGeneration < set.Generation:
		return wait(planner.PollInterval, "it has %d pods, of which %d are ready, and should have %d", set.Status.Replicas, set.Status.ReadyReplicas, replicas)
	}
	// A copy without replicas is deleted next. For TiKV, that is safe only once no store is left that may still have data.
	if t.component != tikv || replicas > 0 {
		return nil
	}
	synced, _, _ := unstructured.NestedBool(object.Object, "status", tikv, "synced")
	stores, _, err := unstructured.NestedMap(object.Object, "status", tikv, "stores")
	if err != nil || !synced {
		return wait(planner.PollInterval, "it is not deleted, as its status does not say whether it has stores")
	}
	if len(stores) > 0 {
		return wait(planner.PollInterval, "it is not deleted while its status shows %d stores", len(stores))
	}
	return nil
}
