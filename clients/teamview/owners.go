package teamview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file finds the Kubernetes object of a workload that a recommendation names. A Sizing (the custom resource that shows the
// recommendation to a team) needs that object as its owner, and an Event needs it as its involved object.

var errNoWorkload = errors.New("this cluster has no such workload")

var builtInKinds = map[string]schema.GroupVersionResource{
	"Deployment":  {Group: "apps", Version: "v1", Resource: "deployments"},
	"StatefulSet": {Group: "apps", Version: "v1", Resource: "statefulsets"},
	"DaemonSet":   {Group: "apps", Version: "v1", Resource: "daemonsets"},
	"ReplicaSet":  {Group: "apps", Version: "v1", Resource: "replicasets"},
	"CronJob":     {Group: "batch", Version: "v1", Resource: "cronjobs"},
}

// dependentsOf returns the resources whose objects a workload of a custom kind may control. OpenShift's DeploymentConfig controls
// ReplicationControllers.
func dependentsOf(kind string) []schema.GroupVersionResource {
	if kind == kube.DeploymentConfig {
		return []schema.GroupVersionResource{{Version: "v1", Resource: "replicationcontrollers"}}
	}
	return []schema.GroupVersionResource{
		{Version: "v1", Resource: "pods"}, builtInKinds["ReplicaSet"], {Group: "batch", Version: "v1", Resource: "jobs"},
	}
}

// ownerFinder looks workloads up in the cluster. The recommendation alone is not enough: it has no API version, and no UID either if the
// data came from Prometheus. The workload may also have been deleted, or be in another cluster, if several clusters report to the server
// without a cluster name.
//
// The finder reads only metadata. It needs no permission beyond those of the Kubernetes source, the process that collects Tidemark's data.
type ownerFinder struct {
	client      metadata.Interface
	controllers *cache.Expiring // recent results of listControllers
}

type kindAndName struct{ kind, name string }

func newOwnerFinder(cluster *rest.Config) (*ownerFinder, error) {
	client, err := metadata.NewForConfig(cluster)
	return &ownerFinder{client: client, controllers: cache.NewExpiring()}, err
}

// find returns a reference to the object that now has the workload's kind and name, whatever its UID is, or errNoWorkload. An object of a
// built-in kind is read directly. A custom resource is found in the owner references of the objects that it controls.
func (f *ownerFinder) find(ctx context.Context, w *tidemarkv1.Workload) (metav1.OwnerReference, error) {
	if resource, ok := builtInKinds[w.GetKind()]; ok {
		byName := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", w.GetName()).String()}
		list, err := f.client.Resource(resource).Namespace(w.GetNamespace()).List(ctx, byName)
		if err != nil {
			return metav1.OwnerReference{}, err
		}
		if len(list.Items) > 0 && list.Items[0].DeletionTimestamp == nil {
			return metav1.OwnerReference{APIVersion: resource.GroupVersion().String(), Kind: w.GetKind(), Name: w.GetName(), UID: list.Items[0].UID}, nil
		}
		// The workload may still be a custom resource. Prometheus reports kinds without their API group, so OpenKruise's StatefulSet looks
		// like the built-in one.
	}
	var failure error
	for _, resource := range dependentsOf(w.GetKind()) {
		controllers, err := f.listControllers(ctx, resource, w.GetNamespace())
		if owner, ok := controllers[kindAndName{w.GetKind(), w.GetName()}]; ok {
			return owner, nil
		}
		failure = cmp.Or(failure, err)
	}
	return metav1.OwnerReference{}, cmp.Or(failure, errNoWorkload)
}

// listControllers lists the objects of a resource in a namespace, such as its pods, and returns the custom resources that control them. The
// owner references have the API version and the UID, so nobody has to grant permission to read each operator's resources.
func (f *ownerFinder) listControllers(
	ctx context.Context, resource schema.GroupVersionResource, namespace string,
) (map[kindAndName]metav1.OwnerReference, error) {
	const pageSize, maxAge = 200, 5 * time.Second
	key := fmt.Sprint(resource, " ", namespace)
	if recent, ok := f.controllers.Get(key); ok {
		return recent.(map[kindAndName]metav1.OwnerReference), nil
	}
	controllers := map[kindAndName]metav1.OwnerReference{}
	options := metav1.ListOptions{Limit: pageSize}
	for {
		page, err := f.client.Resource(resource).Namespace(namespace).List(ctx, options)
		if err != nil {
			return nil, err
		}
		for i := range page.Items {
			owner := metav1.GetControllerOf(&page.Items[i])
			if owner == nil || page.Items[i].DeletionTimestamp != nil {
				continue
			}
			isCustom := owner.APIVersion != builtInKinds[owner.Kind].GroupVersion().String()
			if isCustom {
				// The reference is reused for a Sizing, which the workload does not control, and which must not delay its deletion.
				owner.Controller, owner.BlockOwnerDeletion = nil, nil
				// The owner is stored under both names of its kind: Tidemark's own, such as StatefulSet.apps.kruise.io, and the plain one.
				controllers[kindAndName{operator.KindOf(owner.APIVersion, owner.Kind), owner.Name}] = *owner
				plain := kindAndName{owner.Kind, owner.Name} // as Prometheus reports it
				controllers[plain] = cmp.Or(controllers[plain], *owner)
			}
		}
		if page.Continue == "" {
			f.controllers.Set(key, controllers, maxAge)
			return controllers, nil
		}
		options.Continue = page.Continue
	}
}

// isWorkload reports whether an owner reference may point to the workload that a source has reported.
func isWorkload(owner metav1.OwnerReference, w *tidemarkv1.Workload) bool {
	// The UID that the Kubernetes source reports for a DeploymentConfig is made up, so it cannot be compared.
	hasUID := w.GetUid() != "" && w.GetKind() != kube.DeploymentConfig
	if hasUID && w.GetUid() != string(owner.UID) {
		return false
	}
	return owner.Kind == model.KindName(w.GetKind()) && owner.Name == w.GetName()
}
