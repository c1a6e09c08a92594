package kubernetes

import (
	"context"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// engineConfig is what a custom resource says about the settings of engines, and those of its team.
type engineConfig struct {
	ref         kube.Ref
	byContainer map[string]*engines.ConfigMap
	team        kube.TeamSettings
}

// setConfig stores a configuration, or removes it if that is nil, and marks the workloads that use it as changed.
func (c *cluster) setConfig(ref kube.Ref, config *engineConfig) {
	delete(c.configs, ref)
	if config != nil {
		c.configs[ref] = config
	}
	c.touchUsersOf(ref)
}

// operatorWatch watches the custom resources of an operator that keeps a setting there. It starts with the first pod of one, as most
// clusters do not have the operator.
type operatorWatch struct {
	kind     *operator.Kind
	resource string
	needed   chan struct{}
	start    func()
}

func (s *source) newOperatorWatches() error {
	client, err := dynamic.NewForConfig(s.Cluster)
	if err != nil {
		return err
	}
	for _, kind := range operator.WithSettings() {
		w := &operatorWatch{kind: kind, resource: kind.String(), needed: make(chan struct{})}
		w.start = sync.OnceFunc(func() { close(w.needed) })
		for _, namespace := range s.scopes() {
			resources := client.Resource(schema.GroupVersionResource{Group: kind.Group, Version: kind.Versions[0], Resource: kind.Plural}).Namespace(namespace)
			list := func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
				return resources.List(ctx, options)
			}
			i := &informer{resource: w.resource, cost: operatorCost, operator: w}
			s.connect(i, namespace, watch.Client{Host: s.Cluster.Host, List: list, Watch: resources.Watch}, &unstructured.Unstructured{},
				func(object runtime.Object) any { return s.stripResource(kind, object) })
			s.informers[namespace] = append(s.informers[namespace], i)
		}
		s.operators = append(s.operators, w)
	}
	return nil
}

func (s *source) stripResource(kind *operator.Kind, object runtime.Object) any {
	o, ok := object.(*unstructured.Unstructured)
	if !ok {
		return nil
	}
	config := &engineConfig{s.ref(o, kind.Kind, o.GetName()), map[string]*engines.ConfigMap{}, kube.TeamSettingsOf(o.GetAnnotations(), o.GetLabels())}
	for container, settings := range kind.Settings(o.Object) {
		config.byContainer[container] = s.engines.ReadConfigMap(settings, nil)
	}
	return config
}

// operatorOf returns the watch that covers the controller of a pod, or nil.
func (s *source) operatorOf(o *corev1.Pod) *operatorWatch {
	for _, w := range s.operators {
		if owner := metav1.GetControllerOfNoCopy(o); owner != nil && w.kind.Is(*owner) {
			return w
		}
	}
	return nil
}

func (w *operatorWatch) isNeeded() bool {
	select {
	case <-w.needed:
		return true
	default:
		return false
	}
}
