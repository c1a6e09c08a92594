package watch

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"
)

// An informer normally caches whole objects. With the functions in this file it caches a small value for each object instead, which saves
// memory in a large cluster.

// entry is what the informer caches in place of an object: its namespace, name and resource version, and a small value. The value never
// changes, so a shallow copy of an entry is as good as a deep one.
type entry[T any] struct {
	metav1.TypeMeta
	metav1.ObjectMeta

	value T
}

func (e *entry[T]) DeepCopyObject() runtime.Object { return new(*e) }

// KeepValue returns a function for Config.Strip, which the informer applies to each object before caching it. The function replaces the
// object with the result of convert, such as a small struct.
func KeepValue[T any](convert func(runtime.Object) T) func(runtime.Object) runtime.Object {
	return func(object runtime.Object) runtime.Object {
		if _, isStripped := object.(*entry[T]); isStripped {
			return object
		}
		o := object.(metav1.Object)
		identity := metav1.ObjectMeta{Namespace: o.GetNamespace(), Name: o.GetName(), ResourceVersion: o.GetResourceVersion()}
		return &entry[T]{ObjectMeta: identity, value: convert(object)}
	}
}

// ValueOf returns the value that KeepValue has kept of an object of an informer, or the zero value for nil.
func ValueOf[T any](object any) (value T) {
	if missed, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = missed.Obj
	}
	if e, ok := object.(*entry[T]); ok {
		return e.value
	}
	return value
}

// OnChange returns an event handler for an informer that uses KeepValue. It calls changed with the old and the new value of an object.
// before is the zero value for an object that was added, and after for one that was deleted.
func OnChange[T any](changed func(before, after T)) cache.ResourceEventHandler {
	notify := func(before, after any) { changed(ValueOf[T](before), ValueOf[T](after)) }
	return cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { notify(nil, object) },
		UpdateFunc: notify,
		DeleteFunc: func(object any) { notify(object, nil) },
	}
}
