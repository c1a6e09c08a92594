package simcluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
)

// Writer says who writes, and how.
type Writer struct {
	Manager string // the field manager, who is also the actor in the journal
	DryRun  bool
	Force   bool // an apply takes the fields of other managers

	subresource string
}

// Create adds a copy of an object. A pod passes admission, and is left to the scheduler unless it names its node.
func (c *Cluster) Create(w Writer, object Object) error {
	if pod, ok := object.(*corev1.Pod); ok && w.DryRun { // The caller gets the pod back as it would be.
		return c.admitDryRun(pod)
	}
	object = clone(object)
	kind := kindNamed(kindOf(object))
	if c.Find(kind.Kind, object.GetNamespace(), object.GetName()) != nil {
		return apierrors.NewAlreadyExists(kind.resource, object.GetName())
	}
	c.ensureNamespace(object.GetNamespace())
	switch object := object.(type) {
	case *corev1.Pod:
		return c.createPod(object)
	case *corev1.Event:
		c.addEvent(w.Manager, object)
		return nil
	case *appsv1.StatefulSet, *appsv1.Deployment, *appsv1.DaemonSet, *batchv1.CronJob, *unstructured.Unstructured:
		managed, err := c.trackUpdate(w, kind.newObject(), object)
		if err != nil {
			return err
		}
		c.insert(managed)
	default: // Nobody asks who has written the other kinds.
		c.insert(object)
	}
	return nil
}

func (c *Cluster) ensureNamespace(name string) {
	if name != "" && Get[*corev1.Namespace](c, "", name) == nil {
		c.insert(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
}

// Edit changes the stored version of an object, as `kubectl edit` or a client-side apply does.
func Edit[T Object](c *Cluster, w Writer, object T, change func(T)) error {
	before, err := c.findExisting(kindOf(object), object.GetNamespace(), object.GetName())
	if err != nil {
		return err
	}
	after := clone(before.(T))
	change(after)
	_, err = c.update(w, before, after)
	return err
}

// Apply is a server-side apply of a whole manifest, as by Helm 4 or Flux. It creates the object if there is none.
func (c *Cluster) Apply(w Writer, manifest Object) error {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(manifest)
	if err != nil {
		return err
	}
	applied := &unstructured.Unstructured{Object: maps.Clone(fields)}
	delete(applied.Object, "status")
	applied.SetGroupVersionKind(kindNamed(kindOf(manifest)).GroupVersionKind)
	_, err = c.apply(w, applied)
	return err
}

func (c *Cluster) apply(w Writer, applied *unstructured.Unstructured) (Object, error) {
	kind := kindNamed(applied.GetKind())
	manager, err := kind.fieldManager("")
	if err != nil {
		return nil, err
	}
	before, live := c.Find(kind.Kind, applied.GetNamespace(), applied.GetName()), kind.newObject()
	if before != nil {
		live = withKind(before)
	}
	merged, err := manager.Apply(live, applied, w.Manager, w.Force)
	if err != nil {
		return nil, err
	}
	after := merged.(Object)
	c.dateManagedFields(live, after)
	if before != nil {
		return c.commit(w, before, after)
	}
	c.ensureNamespace(after.GetNamespace())
	c.insert(after)
	return after, nil
}

// Resize gives a container of a pod other resources, through the subresource resize.
func (c *Cluster) Resize(w Writer, pod *corev1.Pod, container string, resources corev1.ResourceRequirements) error {
	w.subresource = "resize"
	return Edit(c, w, pod, func(pod *corev1.Pod) {
		for _, other := range containersOf(pod) {
			if other.Name == container {
				other.Resources = *resources.DeepCopy()
			}
		}
	})
}

// Patch changes the stored version of an object by a patch of any type, and returns the result.
func (c *Cluster) Patch(w Writer, object Object, patchType types.PatchType, patch []byte) (Object, error) {
	kind := kindNamed(kindOf(object))
	before, err := c.findExisting(kind.Kind, object.GetNamespace(), object.GetName())
	if err != nil {
		return nil, err
	}
	if patchType == types.ApplyPatchType {
		applied := &unstructured.Unstructured{}
		if err := applied.UnmarshalJSON(patch); err != nil {
			return nil, apierrors.NewBadRequest(err.Error())
		}
		return c.apply(w, applied)
	}
	text, err := patchJSON(before, patchType, patch)
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	after := kind.newObject()
	if err := json.Unmarshal(text, after); err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	return c.update(w, before, after)
}

func patchJSON(object Object, patchType types.PatchType, patch []byte) ([]byte, error) {
	original, err := json.Marshal(object)
	if err != nil {
		return nil, err
	}
	switch patchType {
	case types.MergePatchType:
		return jsonpatch.MergePatch(original, patch)
	case types.StrategicMergePatchType:
		return strategicpatch.StrategicMergePatch(original, patch, object)
	case types.JSONPatchType:
		operations, err := jsonpatch.DecodePatch(patch)
		if err != nil {
			return nil, err
		}
		return operations.Apply(original)
	default:
		return nil, fmt.Errorf("%s is no type of patch", patchType)
	}
}

func (c *Cluster) findExisting(kind, namespace, name string) (Object, error) {
	object := c.Find(kind, namespace, name)
	if object == nil {
		return nil, apierrors.NewNotFound(kindNamed(kind).resource, name)
	}
	return object, nil
}

func (c *Cluster) update(w Writer, before, after Object) (Object, error) {
	after, err := c.trackUpdate(w, before, after)
	if err != nil {
		return nil, err
	}
	return c.commit(w, before, after)
}

// trackUpdate returns the new version of an object with its managed fields.
func (c *Cluster) trackUpdate(w Writer, before, after Object) (Object, error) {
	manager, err := kindNamed(kindOf(after)).fieldManager(w.subresource)
	if err != nil {
		return nil, err
	}
	managed, err := manager.Update(withKind(before), withKind(after), w.Manager)
	if err != nil {
		return nil, err
	}
	c.dateManagedFields(before, managed.(Object))
	return managed.(Object), nil
}

func withKind(object Object) Object {
	object = clone(object)
	object.GetObjectKind().SetGroupVersionKind(kindNamed(kindOf(object)).GroupVersionKind)
	return object
}

// dateManagedFields gives the entries that a write has renewed the cluster's time. The library reads the machine's clock.
func (c *Cluster) dateManagedFields(before, after Object) {
	earlier, entries := before.GetManagedFields(), after.GetManagedFields()
	for i, entry := range entries {
		hasItsTime := func(other metav1.ManagedFieldsEntry) bool {
			return other.Manager == entry.Manager && other.Time.Equal(entry.Time)
		}
		if !slices.ContainsFunc(earlier, hasItsTime) {
			entries[i].Time = new(metav1.NewTime(c.now))
		}
	}
	after.SetManagedFields(entries)
}

// commit validates the new version of an object, and stores it.
func (c *Cluster) commit(w Writer, before, after Object) (Object, error) {
	kind := kindNamed(kindOf(before))
	if after.GetUID() != before.GetUID() || after.GetResourceVersion() != before.GetResourceVersion() {
		return nil, apierrors.NewConflict(kind.resource, before.GetName(), errors.New("the object has been modified"))
	}
	if err := c.admitUpdate(w, before, after); err != nil {
		return nil, err
	}
	hasOtherSpec := !equality.Semantic.DeepEqual(specOf(before), specOf(after))
	hasOtherAnnotations := !maps.Equal(before.GetAnnotations(), after.GetAnnotations())
	if hasOtherSpec || (hasOtherAnnotations && kind.Kind == "Deployment") { // Its controller copies them to the ReplicaSet.
		after.SetGeneration(before.GetGeneration() + 1)
	}
	if w.DryRun || equality.Semantic.DeepEqual(withKind(before), withKind(after)) {
		return after, nil
	}
	c.store.put(after)
	c.record(Record{Kind: Wrote, Actor: w.Manager, Before: before, After: after})
	if pod, ok := after.(*corev1.Pod); ok {
		c.chargeQuotas(before.(*corev1.Pod), pod)
	}
	return after, nil
}

func (c *Cluster) admitUpdate(w Writer, before, after Object) error {
	switch after := after.(type) {
	case *corev1.Pod:
		if w.subresource == "resize" {
			return c.admitResize(before.(*corev1.Pod), after)
		}
	case *unstructured.Unstructured:
		return validateCustomResource(after)
	}
	return nil
}

// specOf returns nil for a kind that has no spec.
func specOf(object Object) any {
	if custom, ok := object.(*unstructured.Unstructured); ok {
		return custom.Object["spec"]
	}
	if spec := reflect.ValueOf(object).Elem().FieldByName("Spec"); spec.IsValid() {
		return spec.Interface()
	}
	return nil
}

// Delete removes an object, and what it controls. A pod that has a node terminates first.
func (c *Cluster) Delete(actor string, object Object) {
	stored := c.Find(kindOf(object), object.GetNamespace(), object.GetName())
	if stored == nil {
		return
	}
	if pod, ok := stored.(*corev1.Pod); ok {
		c.terminate(pod, Record{Kind: Deleted, Actor: actor, Text: actor + " deletes the pod " + pod.Name})
		return
	}
	c.store.remove(stored)
	for _, kind := range []string{"ReplicaSet", "Job", PodSetKind, "Pod"} {
		for _, dependent := range listKind[Object](c, kind, stored.GetNamespace()) {
			if metav1.IsControlledBy(dependent, stored) {
				c.Delete(actor, dependent)
			}
		}
	}
}
