package simcluster

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// Object is any object of the API. One that is stored never changes: each write stores a new copy. So callers may keep what they have
// read, and must not modify it.
type Object interface {
	metav1.Object
	runtime.Object
}

// store is the cluster's etcd.
type store struct {
	objects  map[string][]Object // by kind, and sorted by namespace and name
	version  int
	serial   int
	watchers []func(before, after Object)
}

func newStore() store { return store{objects: map[string][]Object{}} }

func kindOf(object Object) string {
	if custom, ok := object.(*unstructured.Unstructured); ok {
		return custom.GetKind()
	}
	return reflect.TypeOf(object).Elem().Name()
}

// next returns a number that has not been used, for names and IDs.
func (s *store) next() string {
	s.serial++
	return strconv.Itoa(s.serial)
}

func (s *store) search(kind, namespace, name string) (index int, found bool) {
	return slices.BinarySearchFunc(s.objects[kind], name, func(object Object, name string) int {
		return cmp.Or(cmp.Compare(object.GetNamespace(), namespace), cmp.Compare(object.GetName(), name))
	})
}

// put adds an object or replaces its last version.
func (s *store) put(object Object) {
	s.version++
	object.SetResourceVersion(strconv.Itoa(s.version))
	kind := kindOf(object)
	var before Object
	if i, found := s.search(kind, object.GetNamespace(), object.GetName()); found {
		before, s.objects[kind][i] = s.objects[kind][i], object
	} else {
		s.objects[kind] = slices.Insert(s.objects[kind], i, object)
	}
	s.notify(before, object)
}

func (s *store) remove(object Object) {
	kind := kindOf(object)
	i, found := s.search(kind, object.GetNamespace(), object.GetName())
	if !found {
		return
	}
	s.version++
	last := clone(s.objects[kind][i])
	last.SetResourceVersion(strconv.Itoa(s.version))
	s.objects[kind] = slices.Delete(s.objects[kind], i, i+1)
	s.notify(last, nil)
}

func (s *store) notify(before, after Object) {
	for _, watcher := range s.watchers {
		watcher(before, after)
	}
}

func clone[T Object](object T) T { return object.DeepCopyObject().(T) }

// insert stores a new object without any check. It gives the object what the API server does, and a name if it has none.
func (c *Cluster) insert(object Object) {
	c.identify(object)
	c.store.put(object)
}

func (c *Cluster) identify(object Object) {
	if object.GetName() == "" {
		object.SetName(object.GetGenerateName() + c.store.next())
	}
	if object.GetUID() == "" {
		object.SetUID(types.UID("uid-" + c.store.next()))
	}
	object.SetGeneration(1)
	object.SetCreationTimestamp(metav1.NewTime(c.now))
}

// Watch has a function called after each change of an object. Its first argument is nil for a new object, and its second for one that
// is gone.
func (c *Cluster) Watch(changed func(before, after Object)) {
	c.store.watchers = append(c.store.watchers, changed)
}

// Find returns an object of any kind, or nil.
func (c *Cluster) Find(kind, namespace, name string) Object {
	if i, found := c.store.search(kind, namespace, name); found {
		return c.store.objects[kind][i]
	}
	return nil
}

// Get returns an object of a built-in kind, or nil.
func Get[T Object](c *Cluster, namespace, name string) T {
	var none T
	object, _ := c.Find(kindOf(none), namespace, name).(T)
	return object
}

// List returns the objects of a built-in kind in a namespace, or in all if that is empty.
func List[T Object](c *Cluster, namespace string) []T {
	var none T
	return listKind[T](c, kindOf(none), namespace)
}

func listKind[T Object](c *Cluster, kind, namespace string) []T {
	found := make([]T, 0, len(c.store.objects[kind]))
	for _, object := range c.store.objects[kind] {
		if namespace == "" || object.GetNamespace() == namespace {
			found = append(found, object.(T))
		}
	}
	return found
}

// Latest returns the stored version of an object, or nil if it is gone.
func Latest[T Object](c *Cluster, object T) T {
	stored, _ := c.Find(kindOf(object), object.GetNamespace(), object.GetName()).(T)
	return stored
}

// modify changes the stored version of an object without any check, as controllers and kubelets write a status.
func modify[T Object](c *Cluster, object T, change func(T)) T {
	changed := clone(Latest(c, object))
	change(changed)
	c.store.put(changed)
	return changed
}

// memo keeps what has been computed from stored objects. That stays true, because such an object never changes.
type memo[V any] map[Object]V

// get returns the value for an object. It computes that each time for a copy, which its owner may still modify.
func (m memo[V]) get(c *Cluster, object Object, compute func() V) V {
	if value, ok := m[object]; ok {
		return value
	}
	value := compute()
	if Latest(c, object) == object {
		m[object] = value
	}
	return value
}
