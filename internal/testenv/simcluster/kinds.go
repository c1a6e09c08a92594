package simcluster

import (
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/client-go/applyconfigurations"
	"k8s.io/client-go/kubernetes/scheme"
)

// apiKind is a kind of object that the cluster serves.
type apiKind struct {
	schema.GroupVersionKind

	resource schema.GroupResource
	isCustom bool
}

var apiKinds = slices.Concat(
	kindsIn("", "v1", "Pod", "Node", "Namespace", "Event", "ResourceQuota", "LimitRange", "PersistentVolume", "PersistentVolumeClaim"),
	kindsIn("apps", "v1", "StatefulSet", "Deployment", "ReplicaSet", "DaemonSet", "ControllerRevision"),
	kindsIn("batch", "v1", "CronJob", "Job"),
	kindsIn("autoscaling", "v2", "HorizontalPodAutoscaler"),
	kindsIn("coordination.k8s.io", "v1", "Lease"),
	kindsIn("policy", "v1", "PodDisruptionBudget"),
	kindsIn("postgresql.cnpg.io", "v1", PostgresKind),
	kindsIn("kafka.strimzi.io", "v1", KafkaKind),
	kindsIn("core.strimzi.io", "v1", PodSetKind),
	kindsIn("clickhouse.altinity.com", "v1", ClickHouseKind),
)

func kindsIn(group, version string, names ...string) (kinds []apiKind) {
	for _, name := range names {
		gvk := schema.GroupVersionKind{Group: group, Version: version, Kind: name}
		plural, _ := meta.UnsafeGuessKindToResource(gvk)
		kinds = append(kinds, apiKind{gvk, plural.GroupResource(), !scheme.Scheme.Recognizes(gvk)})
	}
	return kinds
}

// kindNamed panics for a kind that the cluster does not serve, which is a mistake of the test.
func kindNamed(name string) apiKind {
	i := slices.IndexFunc(apiKinds, func(kind apiKind) bool { return kind.Kind == name })
	if i < 0 {
		panic("the simulated cluster does not serve the kind " + name)
	}
	return apiKinds[i]
}

func (k apiKind) newObject() Object {
	var object Object = &unstructured.Unstructured{}
	if !k.isCustom {
		typed, _ := scheme.Scheme.New(k.GroupVersionKind) // The scheme recognizes the kind.
		object = typed.(Object)
	}
	object.GetObjectKind().SetGroupVersionKind(k.GroupVersionKind)
	return object
}

var builtInSchemas = sync.OnceValue(func() managedfields.TypeConverter { return applyconfigurations.NewTypeConverter(scheme.Scheme) })

// fieldManager returns the API server's own code for managed fields and server-side apply.
func (k apiKind) fieldManager(subresource string) (*managedfields.FieldManager, error) {
	if k.isCustom {
		return managedfields.NewDefaultCRDFieldManager(managedfields.NewDeducedTypeConverter(), singleVersion{}, singleVersion{}, singleVersion{},
			k.GroupVersionKind, k.GroupVersion(), subresource, nil)
	}
	return managedfields.NewDefaultFieldManager(builtInSchemas(), scheme.Scheme, scheme.Scheme, scheme.Scheme,
		k.GroupVersionKind, k.GroupVersion(), subresource, nil)
}

// singleVersion stands in for the scheme of a custom resource that has one version and no defaults.
type singleVersion struct{ runtime.ObjectConvertor }

func (singleVersion) ConvertToVersion(in runtime.Object, _ runtime.GroupVersioner) (runtime.Object, error) {
	return in, nil
}

func (singleVersion) Default(runtime.Object) {}

func (singleVersion) New(kind schema.GroupVersionKind) (runtime.Object, error) {
	return kindNamed(kind.Kind).newObject(), nil
}
