package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// Operators are the kinds of custom resource through which an Actuator resizes the pods of operators.
type Operators struct {
	client dynamic.Interface
	kinds  []*operator.Kind

	mu      sync.Mutex
	records map[recordKey]*fieldRecord // of objects that must not be annotated
}

// NewOperators enables kinds of custom resource. Each is the name of a built-in description, such as cloudnative-pg, or the path
// of a file, which has a dot or a slash. docs/operators.md lists the names and describes the files.
func NewOperators(client dynamic.Interface, kinds ...string) (*Operators, error) {
	o := &Operators{client: client, records: map[recordKey]*fieldRecord{}}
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

// enabled may be called on nil.
func (o *Operators) enabled() []*operator.Kind {
	if o == nil {
		return nil
	}
	return o.kinds
}

// hasWorkloadKind reports whether a kind that sources report belongs to an enabled operator.
func (o *Operators) hasWorkloadKind(kind string) bool {
	return slices.ContainsFunc(o.enabled(), func(k *operator.Kind) bool { return k.WorkloadType().Kind == kind })
}

// howToEnable tells how the agent can resize the pods of a kind of custom resource.
func howToEnable(kind string) string {
	if name := operator.NameFor(kind); name != "" {
		return "start the agent with --operator " + name
	}
	return "describe the kind for --operator (docs/operators.md)"
}

// operated is the custom resource that a workload is or belongs to.
type operated struct {
	*operator.Resource // nil if it cannot be read

	err      error // why it cannot
	isCustom bool  // the workload is no StatefulSet or Deployment, so its notes are on the resource
	workload *unstructured.Unstructured
	sizes    map[string]*operator.Field // by container
}

func (w *workload) isCustom() bool { return w.operated != nil && w.operated.isCustom }

// resource returns nil unless the workload has a custom resource of an enabled kind, and that could be read.
func (w *workload) resource() *operator.Resource {
	if w.operated == nil {
		return nil
	}
	return w.operated.Resource
}

// isTarget reports whether an autoscaler's reference means the workload or its custom resource.
func (w *workload) isTarget(kind, name string) bool {
	r := w.resource()
	return kind == w.kind && name == w.Name || r != nil && kind == r.GetKind() && name == r.GetName()
}

// checkOperatorIdle returns an error while the workload's operator is paused or changes pods.
func (w *workload) checkOperatorIdle() error {
	r := w.resource()
	switch {
	case r == nil:
		return nil
	case r.Paused() != "":
		return wait(blockedInterval, "the %s is paused: %s", r, r.Paused())
	case r.Rolling() != "":
		return wait(5*pollInterval, "the %s is rolling or not ready: %s", r, r.Rolling())
	default:
		return nil
	}
}

// ownerOf is like the function, but also knows the custom workloads of enabled operators.
func (o *Operators) ownerOf(pod *corev1.Pod) (workloadKey, bool) {
	if key, ok := ownerOf(pod); ok {
		return key, true
	}
	for _, kind := range o.enabled() {
		if name, ok := customOwnerOf(pod, kind); ok {
			return workloadKey{pod.Namespace, kind.WorkloadType().Kind, name}, true
		}
	}
	return workloadKey{}, false
}

// customOwnerOf returns the name of a pod's workload, if that is of a kind.
func customOwnerOf(pod *corev1.Pod, kind *operator.Kind) (string, bool) {
	owner := metav1.GetControllerOfNoCopy(pod)
	switch {
	case owner == nil:
		return "", false
	case kind.HashLabel != "" && owner.Kind == "ReplicaSet":
		return strings.CutSuffix(owner.Name, "-"+pod.Labels[kind.HashLabel])
	default:
		return owner.Name, refersTo(*owner, kind.WorkloadType())
	}
}

func refersTo(owner metav1.OwnerReference, t operator.Type) bool {
	return owner.Kind == t.Kind && strings.HasPrefix(owner.APIVersion, t.Group+"/")
}

// findOwner returns an owner of a type, or nil. Not every operator marks itself as the controller.
func findOwner(owners []metav1.OwnerReference, t operator.Type) *metav1.OwnerReference {
	if i := slices.IndexFunc(owners, func(owner metav1.OwnerReference) bool { return refersTo(owner, t) }); i >= 0 {
		return &owners[i]
	}
	return nil
}

// addResource reads the custom resource that owns a StatefulSet or a Deployment, if its kind is enabled.
func (o *Operators) addResource(ctx context.Context, w *workload, object runtime.Object) error {
	for _, kind := range o.enabled() {
		owner := findOwner(w.OwnerReferences, kind.Type)
		if owner == nil {
			continue
		}
		resource, err := o.readOwner(ctx, kind, w.Namespace, owner)
		if err != nil {
			w.operated = &operated{err: err}
			break
		}
		return w.setResource(resource, object)
	}
	return nil
}

func (w *workload) setResource(resource *operator.Resource, object runtime.Object) error {
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
	if err != nil {
		return err
	}
	w.operated = &operated{Resource: resource, workload: &unstructured.Unstructured{Object: fields}}
	w.operated.sizes = resource.Sizes(w.operated.workload)
	return nil
}

func (o *Operators) readOwner(ctx context.Context, kind *operator.Kind, namespace string, owner *metav1.OwnerReference) (*operator.Resource, error) {
	object, err := o.get(ctx, kind.Type, namespace, owner.Name)
	if apierrors.IsNotFound(err) || err == nil && object.GetUID() != owner.UID {
		return nil, refuse("its owner, the %s %s, is gone or not served as %s", owner.Kind, owner.Name, strings.Join(kind.Versions, " or "))
	}
	if err != nil {
		return nil, err
	}
	return o.newResource(ctx, kind, object)
}

var deploymentType = operator.Type{Group: "apps", Versions: []string{"v1"}, Kind: deploymentKind, Plural: "deployments"}

func (o *Operators) newResource(ctx context.Context, kind *operator.Kind, object *unstructured.Unstructured) (*operator.Resource, error) {
	resource := &operator.Resource{Unstructured: object, Kind: kind}
	templateKind, name := resource.TemplateRef()
	if name == "" {
		return resource, nil
	}
	if templateKind != deploymentKind {
		return nil, refuse("the %s takes its template from the %s %s: only a Deployment is supported there", resource, templateKind, name)
	}
	var err error
	resource.Template, err = o.get(ctx, deploymentType, object.GetNamespace(), name)
	if apierrors.IsNotFound(err) {
		return nil, refuse("the %s takes its template from the Deployment %s, which does not exist", resource, name)
	}
	return resource, err
}

// getWorkload reads a workload of a custom kind. Kinds of several groups may have its name.
func (o *Operators) getWorkload(ctx context.Context, key workloadKey) (*workload, error) {
	var err error = apierrors.NewNotFound(schema.GroupResource{Resource: key.kind}, key.name)
	for _, kind := range o.enabled() {
		if kind.WorkloadType().Kind != key.kind {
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

// newWorkload describes a custom workload. Its template has the containers for which the resource has a field.
func (o *Operators) newWorkload(ctx context.Context, kind *operator.Kind, object *unstructured.Unstructured) (*workload, error) {
	resource, err := o.resourceOf(ctx, kind, object)
	if err != nil {
		return nil, err
	}
	w := &workload{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: object.GetNamespace(), Name: object.GetName(), UID: object.GetUID(), DeletionTimestamp: object.GetDeletionTimestamp(),
			Annotations: resource.GetAnnotations(),
		},
		kind: object.GetKind(), seen: true,
		operated: &operated{Resource: resource, isCustom: true, workload: object, sizes: resource.Sizes(object)},
	}
	if kind.PodLabel != "" {
		w.selector = &metav1.LabelSelector{MatchLabels: map[string]string{kind.PodLabel: w.Name}}
	} else if labels, _, _ := unstructured.NestedStringMap(object.Object, "spec", "selector", "matchLabels"); kind.HashLabel != "" && len(labels) > 0 {
		w.selector = &metav1.LabelSelector{MatchLabels: labels}
	}
	replicas, _ := resource.Replicas(object)
	if replicas == nil {
		return nil, refuse("%s: the description %s has no path to its replicas: add `replicas`", w, kind.Name)
	}
	if w.replicas, err = replicas.Count(); err != nil {
		return nil, refuse("%w", err)
	}
	w.updated = resource.Updated(object, w.replicas)
	w.rollingOut = w.updated < w.replicas || resource.Rolling() != ""
	for _, container := range slices.Sorted(maps.Keys(w.operated.sizes)) {
		declared, err := w.operated.sizes[container].Resources()
		if err != nil {
			return nil, refuse("%w", err)
		}
		w.template.Spec.Containers = append(w.template.Spec.Containers, corev1.Container{Name: container, Resources: declared})
	}
	return w, nil
}

// resourceOf returns the resource that a custom workload is or belongs to.
func (o *Operators) resourceOf(ctx context.Context, kind *operator.Kind, object *unstructured.Unstructured) (*operator.Resource, error) {
	if kind.Workload == nil {
		return o.newResource(ctx, kind, object)
	}
	owner := findOwner(object.GetOwnerReferences(), kind.Type)
	if owner == nil {
		return nil, refuse("the %s %s belongs to no %s, so the agent does not know where its size is set", object.GetKind(), object.GetName(), kind.Kind)
	}
	return o.readOwner(ctx, kind, object.GetNamespace(), owner)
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

// patch changes a resource, or the Deployment that has its template.
func (o *Operators) patch(
	ctx context.Context, r *operator.Resource, object *unstructured.Unstructured, kind types.PatchType, patch []byte, options metav1.PatchOptions,
) error {
	resource := object.GroupVersionKind().GroupVersion().WithResource(r.Kind.Plural)
	if object == r.Template {
		resource.Resource = deploymentType.Plural
	}
	options.FieldValidation = metav1.FieldValidationStrict // or else a field that the schema lacks is dropped silently
	_, err := o.client.Resource(resource).Namespace(object.GetNamespace()).Patch(ctx, object.GetName(), kind, patch, options)
	return err
}

// checkOperators warns about enabled kinds that are not installed or that the agent lacks permissions for, until ctx ends or all
// is well.
func (n *namespace) checkOperators(ctx context.Context) {
	k, subject := n.controller, "operators in "+n.name
	context.AfterFunc(ctx, func() { k.options.Monitor.SetWarning(subject, nil) })
	for ctx.Err() == nil {
		var warnings []string
		delay := rightsInterval
		for _, kind := range k.actuator.Operators.enabled() {
			warning, err := n.checkOperator(ctx, kind)
			if err != nil { // namespace.run reports an outage
				delay = blockedInterval
			} else if warning != "" {
				warnings = append(warnings, "--operator "+kind.Name+": "+warning)
			}
		}
		var warning error
		if len(warnings) > 0 {
			warning = errors.New(strings.Join(warnings, "; "))
			k.actuator.Logger.WarnContext(ctx, "some custom resources cannot be changed", "error", warning)
		}
		k.options.Monitor.SetWarning(subject, warning)
		if warning == nil && delay == rightsInterval {
			return
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
}

func (n *namespace) checkOperator(ctx context.Context, kind *operator.Kind) (warning string, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if isServed, err := n.isServed(ctx, kind.Type); err != nil || !isServed {
		return fmt.Sprintf("the cluster does not serve %s as %s with the kind %s: install the operator",
			kind.Type, strings.Join(kind.Versions, " or "), kind.Kind), err
	}
	rights := []authorizationv1.ResourceAttributes{
		{Verb: "get", Group: kind.Group, Resource: kind.Plural}, {Verb: "patch", Group: kind.Group, Resource: kind.Plural},
	}
	if kind.Workload != nil {
		rights = append(rights, authorizationv1.ResourceAttributes{Verb: "get", Group: kind.Workload.Group, Resource: kind.Workload.Plural})
	}
	var missing []string
	for _, right := range rights {
		isAllowed, err := n.isAllowed(ctx, right)
		if err != nil {
			return "", err
		}
		if !isAllowed {
			missing = append(missing, right.Verb+" "+right.Resource+"."+right.Group)
		}
	}
	if len(missing) == 0 {
		return "", nil
	}
	return fmt.Sprintf("in the namespace %s the agent may not %s: grant that", n.name, strings.Join(missing, ", ")), nil
}

func (n *namespace) isServed(ctx context.Context, t operator.Type) (bool, error) {
	for _, version := range t.Versions {
		var list metav1.APIResourceList
		err := n.controller.actuator.Client.Discovery().RESTClient().Get().AbsPath("/apis", t.Group, version).Do(ctx).Into(&list)
		if err != nil && !apierrors.IsNotFound(err) {
			return false, err
		}
		if slices.ContainsFunc(list.APIResources, func(r metav1.APIResource) bool { return r.Name == t.Plural && r.Kind == t.Kind }) {
			return true, nil
		}
	}
	return false, nil
}
