package kubernetes

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// Some workloads belong to the custom resource of an operator, such as a database cluster. That resource may have the labels and
// annotations that a team has set for Tidemark, and the memory settings of the database. This file watches such resources, for the
// operators that have a description: a built-in one, or a file given with --operator. A description says how to recognize the objects of an
// operator, and where its resource has those settings. An engine is the program in a container, such as PostgreSQL.

// customResource is what the source needs of a custom resource that has a description.
type customResource struct {
	ref      kube.Ref
	settings map[string]*engines.ConfigMap // the memory settings of engines, by container, parsed like those in a ConfigMap
	metadata resourceMetadata
}

// resourceMetadata is what matters for all workloads of a custom resource.
type resourceMetadata struct {
	labels   map[string]string
	team     kube.TeamSettings // from its annotations
	template kube.Ref          // the Deployment that has its pod template, if any
}

// setResource stores a custom resource, or removes it if that is nil, and marks the workloads that depend on it as changed.
func (c *cluster) setResource(ref kube.Ref, resource *customResource) {
	var before, after resourceMetadata
	if old := c.resources[ref]; old != nil {
		before = old.metadata
		delete(c.resources, ref)
		c.templateUsers.remove(before.template, ref)
	}
	if resource != nil {
		c.resources[ref], after = resource, resource.metadata
	}
	if after.template.Name != "" {
		c.templateUsers.add(after.template, ref)
	}
	c.markUsersChanged(ref)                // Its pods may have other memory settings now.
	if !reflect.DeepEqual(before, after) { // Most updates change only the status, which does not matter here.
		c.markChanged(ref)
		c.changedNamespaces[ref.Namespace] = true
	}
}

// resourceLink leads from an object to the custom resource that it belongs to.
type resourceLink struct {
	ref   kube.Ref
	watch *operatorWatch
}

// linkOf returns the link of a controller or a pod, or nil if it belongs to no custom resource with a description.
func (s *source) linkOf(object metav1.Object) *resourceLink {
	for _, w := range s.operators {
		if name := w.kind.ResourceOf(object); name != "" {
			return &resourceLink{s.ref(object, w.kind.QualifiedKind(), name), w}
		}
	}
	return nil
}

// linkOfWorkload returns the link to the custom resource that a workload is or belongs to, or nil.
func (c *cluster) linkOfWorkload(ref kube.Ref) *resourceLink {
	if top := c.controllers[ref]; top != nil {
		return top.link
	}
	for set := range c.replicaSetsOf[ref] {
		if link := c.controllers[set].link; link != nil {
			return link
		}
	}
	for r := range c.replicasOf[ref] {
		if r.link != nil {
			return r.link
		}
	}
	return nil
}

// startWatch starts to watch the linked kind of custom resource, unless that has begun already. The link may be nil.
func (l *resourceLink) startWatch() {
	if l != nil {
		l.watch.start()
	}
}

// operatorWatch watches the custom resources of an operator. It starts with the first object that belongs to one, as most clusters do
// not have the operator.
type operatorWatch struct {
	kind     *operator.Kind // the operator's description
	resource string         // the name of the resource, as in messages
	needed   chan struct{}  // closed once an object has been seen to belong to such a resource
	start    func()         // closes needed; may be called many times
}

// newOperatorWatches returns a watch for each kind of custom resource that is described in one of the files or built in. If both describe a
// kind, the file is used.
func newOperatorWatches(files []string) (watches []*operatorWatch, err error) {
	var kinds []*operator.Kind
	for _, file := range files {
		kind, err := operator.Load(file)
		if err != nil {
			return nil, fmt.Errorf("--operator: %w", err)
		}
		kinds = append(kinds, kind)
	}
	for _, kind := range append(kinds, operator.BuiltIn()...) {
		if slices.ContainsFunc(watches, func(w *operatorWatch) bool { return w.resource == kind.String() }) {
			continue
		}
		w := &operatorWatch{kind: kind, resource: kind.String(), needed: make(chan struct{})}
		w.start = sync.OnceFunc(func() { close(w.needed) })
		watches = append(watches, w)
	}
	return watches, nil
}

// newOperatorInformers adds an informer for each described kind and each watched namespace. It stays idle until its kind is needed.
func (s *source) newOperatorInformers() error {
	client, err := dynamic.NewForConfig(s.Cluster)
	if err != nil {
		return err
	}
	for _, w := range s.operators {
		for _, namespace := range s.scopes() {
			var versions []dynamic.ResourceInterface
			for _, version := range w.kind.Versions {
				resource := schema.GroupVersionResource{Group: w.kind.Group, Version: version, Resource: w.kind.Plural}
				versions = append(versions, client.Resource(resource).Namespace(namespace))
			}
			i := &informer{resource: w.resource, cost: operatorCost, operator: w}
			s.connect(i, namespace, firstServed(s.Cluster.Host, versions), &unstructured.Unstructured{},
				func(object runtime.Object) any { return s.stripResource(w.kind, object) })
			s.informers[namespace] = append(s.informers[namespace], i)
		}
	}
	return nil
}

// firstServed returns a client for the first of some versions of a resource that the API server serves.
func firstServed(host string, versions []dynamic.ResourceInterface) watch.Client {
	return watch.Client{
		Host: host,
		List: func(ctx context.Context, options metav1.ListOptions) (list runtime.Object, err error) {
			for _, version := range versions {
				list, err = version.List(ctx, options)
				if !apierrors.IsNotFound(err) {
					break
				}
			}
			return list, err
		},
		Watch: func(ctx context.Context, options metav1.ListOptions) (events apiwatch.Interface, err error) {
			for _, version := range versions {
				events, err = version.Watch(ctx, options)
				if !apierrors.IsNotFound(err) {
					break
				}
			}
			return events, err
		},
	}
}

// stripResource reduces a custom resource to a *customResource, so that its informer takes little memory.
func (s *source) stripResource(kind *operator.Kind, object runtime.Object) any {
	o, ok := object.(*unstructured.Unstructured)
	if !ok {
		return nil
	}
	resource := &customResource{
		ref: s.ref(o, kind.QualifiedKind(), o.GetName()), settings: map[string]*engines.ConfigMap{},
		metadata: resourceMetadata{labels: o.GetLabels(), team: kube.TeamSettingsIn(o.GetAnnotations())},
	}
	if templateKind, name := kind.TemplateRef(o.Object); name != "" {
		resource.metadata.template = s.ref(o, templateKind, name)
	}
	for container, settings := range kind.Settings(o.Object) {
		resource.settings[container] = s.engines.ReadConfigMap(settings, nil)
	}
	return resource
}

// operator returns the watch of the custom resource that directly controls a pod, or nil if there is none. That resource may hold the
// memory setting of the pod's engine.
func (p *pod) operator() *operatorWatch {
	if p.link == nil || p.link.ref != p.controller.Ref {
		return nil
	}
	return p.link.watch
}

func (w *operatorWatch) isNeeded() bool {
	select {
	case <-w.needed:
		return true
	default:
		return false
	}
}
