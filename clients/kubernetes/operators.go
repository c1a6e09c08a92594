package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

// Operators reads and patches the custom resources of the operators that are enabled. An operator would undo a change to the workloads that
// it manages, so the agent changes their size in the custom resource. An operator.Kind describes where that size is.
//
// A workload, which is the object whose pods are sized, relates to its custom resource in one of three ways:
//
//   - The resource owns a workload of a built-in kind, such as a StatefulSet. addResource follows the owner reference.
//   - The resource owns the pods directly, and so is the workload itself. getWorkload reads it.
//   - The resource owns an object of a second custom kind (Kind.Workload), which owns the pods. getWorkload reads both.
//
// The errors from refuse are those that last until a person changes the workload or the cluster.
type Operators struct {
	client dynamic.Interface
	kinds  []*operator.Kind
	memory annotationMemory // the agent's annotations for resources that must not be annotated, by UID
}

// NewOperators enables kinds of custom resource. Each is the name of a built-in description, such as cloudnative-pg, or the path
// of a file, which has a dot or a slash. docs/guides/resize.md lists the names.
func NewOperators(client dynamic.Interface, kinds ...string) (*Operators, error) {
	o := &Operators{client: client}
	for _, name := range kinds {
		kind, err := operator.Load(name)
		if err != nil {
			return nil, err
		}
		for _, other := range o.kinds {
			if other.Group == kind.Group && other.Kind == kind.Kind {
				return nil, fmt.Errorf("%s and %s both describe %s: keep one of them", other.Name, kind.Name, kind.Type)
			}
		}
		o.kinds = append(o.kinds, kind)
	}
	return o, nil
}

// enabled returns the kinds that the agent may change. The Operators may be nil.
func (o *Operators) enabled() []*operator.Kind {
	if o == nil {
		return nil
	}
	return o.kinds
}

// hasWorkloadKind reports whether a kind of workload, as a recommendation names it, belongs to an enabled operator.
func (o *Operators) hasWorkloadKind(kind string) bool {
	return slices.ContainsFunc(o.enabled(), func(k *operator.Kind) bool { return k.WorkloadType().QualifiedKind() == kind })
}

// remember keeps an annotation in memory, for a resource whose pods would restart if it were annotated. A nil value removes it.
func (o *Operators) remember(resource *operator.Resource, annotation string, value *string) {
	o.memory.set(string(resource.GetUID()), annotation, value, 24*time.Hour)
}

func (o *Operators) remembered(resource *operator.Resource) map[string]string {
	return o.memory.get(string(resource.GetUID()))
}

// ownerOf returns the workload that makes a pod. It is empty unless that is of a built-in or an enabled kind.
func (o *Operators) ownerOf(pod *corev1.Pod) workloadKey {
	if kind, name := pods.OwnerOf(pod, o.enabled()...); kind != "" {
		return workloadKey{pod.Namespace, kind, name}
	}
	return workloadKey{}
}

// addResource reads the custom resource that owns a workload of a built-in kind, if its kind is enabled.
func (o *Operators) addResource(ctx context.Context, w *pods.Workload, object runtime.Object) error {
	kind, owner := w.FindOwner(o.enabled())
	if kind == nil {
		return nil
	}
	resource, err := o.readOwner(ctx, kind, w.Namespace, owner)
	if err == nil {
		return o.setResource(w, object, resource)
	}
	w.Operated = &pods.Operated{Err: err} // This is no failure, as an urgent resize in place works without the resource.
	return nil
}

// setResource links a workload to the custom resource that owns it. object is the workload as the API server has returned it.
func (o *Operators) setResource(w *pods.Workload, object runtime.Object, resource *operator.Resource) error {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	if err == nil {
		w.SetResource(&unstructured.Unstructured{Object: fields}, resource, o.remembered(resource))
	}
	return err
}

// readOwner reads the custom resource that an owner reference names. A resource with that name but another UID was created later, and is
// not the owner.
func (o *Operators) readOwner(ctx context.Context, kind *operator.Kind, namespace string, owner *metav1.OwnerReference) (*operator.Resource, error) {
	object, err := o.get(ctx, kind.Type, namespace, owner.Name)
	if apierrors.IsNotFound(err) || err == nil && owner.UID != "" && object.GetUID() != owner.UID {
		return nil, refuse("its owner, the %s %s, is gone or not served as %s", owner.Kind, owner.Name, strings.Join(kind.Versions, " or "))
	}
	if err != nil {
		return nil, err
	}
	return o.newResource(ctx, kind, object)
}

var deploymentType = operator.Type{Group: "apps", Versions: []string{"v1"}, Kind: pods.Deployment, Plural: "deployments"}

// newResource wraps a custom resource. Some resources have no pod template of their own, and refer to a Deployment for it. That Deployment
// is then read too.
func (o *Operators) newResource(ctx context.Context, kind *operator.Kind, object *unstructured.Unstructured) (*operator.Resource, error) {
	resource := &operator.Resource{Unstructured: object, Kind: kind}
	templateKind, name := resource.TemplateRef()
	if name == "" {
		return resource, nil
	}
	if templateKind != pods.Deployment {
		return nil, refuse("the %s takes its template from the %s %s: only a Deployment is supported there", resource, templateKind, name)
	}
	var err error
	resource.Template, err = o.get(ctx, deploymentType, object.GetNamespace(), name)
	if apierrors.IsNotFound(err) {
		return nil, refuse("the %s takes its template from the Deployment %s, which does not exist", resource, name)
	}
	return resource, err
}

// getWorkload reads a workload of a custom kind. Several enabled operators may use that kind, so it tries each.
func (o *Operators) getWorkload(ctx context.Context, key workloadKey) (*pods.Workload, error) {
	var err error = apierrors.NewNotFound(schema.GroupResource{Resource: key.kind}, key.name)
	for _, kind := range o.enabled() {
		if kind.WorkloadType().QualifiedKind() != key.kind {
			continue
		}
		object, getErr := o.get(ctx, kind.WorkloadType(), key.namespace, key.name)
		if getErr == nil {
			return o.newWorkload(ctx, kind, object)
		}
		if !apierrors.IsNotFound(getErr) {
			err = getErr
		}
	}
	return nil, err
}

func (o *Operators) newWorkload(ctx context.Context, kind *operator.Kind, object *unstructured.Unstructured) (*pods.Workload, error) {
	resource, err := o.resourceOf(ctx, kind, object)
	if err != nil {
		return nil, err
	}
	w, err := pods.NewCustomWorkload(object, resource, o.remembered(resource))
	if err != nil {
		return nil, refuse("%w", err)
	}
	return w, nil
}

// resourceOf returns the resource that a custom workload is or belongs to.
func (o *Operators) resourceOf(ctx context.Context, kind *operator.Kind, object *unstructured.Unstructured) (*operator.Resource, error) {
	// Without a separate kind of workload, the custom resource owns its pods directly, and is the workload itself.
	if kind.Workload == nil {
		return o.newResource(ctx, kind, object)
	}
	owners := object.GetOwnerReferences()
	i := slices.IndexFunc(owners, kind.Is)
	if i < 0 {
		return nil, refuse("the %s %s belongs to no %s, so the agent does not know where its size is set", object.GetKind(), object.GetName(), kind.Kind)
	}
	return o.readOwner(ctx, kind, object.GetNamespace(), &owners[i])
}

// get reads an object in the first version that the API server serves.
func (o *Operators) get(ctx context.Context, t operator.Type, namespace, name string) (object *unstructured.Unstructured, err error) {
	for _, version := range t.Versions {
		resource := schema.GroupVersionResource{Group: t.Group, Version: version, Resource: t.Plural}
		object, err = o.client.Resource(resource).Namespace(namespace).Get(ctx, name, metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			break
		}
	}
	if apierrors.IsForbidden(err) {
		return nil, refuse("the agent may not read the %s %s: grant it get on %s", t.Kind, name, t)
	}
	return object, err
}

// patch changes object, which is either the custom resource r itself or the Deployment from which r takes its pod template.
func (o *Operators) patch(
	ctx context.Context, r *operator.Resource, object *unstructured.Unstructured, kind types.PatchType, patch any, options metav1.PatchOptions,
) error {
	body, err := json.Marshal(patch)
	if err != nil {
		return err
	}
	resource := object.GroupVersionKind().GroupVersion().WithResource(r.Kind.Plural)
	if object == r.Template {
		resource.Resource = deploymentType.Plural
	}
	options.FieldValidation = metav1.FieldValidationStrict // or else a field that the schema lacks is dropped silently
	_, err = o.client.Resource(resource).Namespace(object.GetNamespace()).Patch(ctx, object.GetName(), kind, body, options)
	return err
}

// awaitInstalled shows a warning until the cluster serves an enabled kind, or ctx ends. It does not warn of an unreachable API server,
// because the check of permissions reports that.
func (k *Controller) awaitInstalled(ctx context.Context, kind *operator.Kind) {
	subject := "--operator " + kind.Name
	defer k.options.Monitor.SetWarning(subject, nil)
	for ctx.Err() == nil {
		isAbsent := true
		for _, version := range kind.Versions {
			var list metav1.APIResourceList
			err := k.actuator.Client.Discovery().RESTClient().Get().AbsPath("/apis", kind.Group, version).Timeout(stepTimeout).Do(ctx).Into(&list)
			if slices.ContainsFunc(list.APIResources, func(r metav1.APIResource) bool { return r.Name == kind.Plural && r.Kind == kind.Kind }) {
				return
			}
			// After any other error, it is unknown whether the kind is installed.
			isAbsent = isAbsent && (err == nil || apierrors.IsNotFound(err))
		}
		if isAbsent {
			k.options.Monitor.SetWarning(subject, fmt.Errorf("%s: the cluster does not serve %s as %s with the kind %s: install the operator",
				subject, kind.Type, strings.Join(kind.Versions, " or "), kind.Kind))
		}
		ctxtime.Sleep(ctx, planner.BlockedInterval)
	}
}
