package kubernetes

import (
	"bytes"
	"context"
	"fmt"
	"slices"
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

const configMapKind = "ConfigMap"

// engineConfig is what a ConfigMap or a custom resource says about the settings of engines.
type engineConfig struct {
	ref         kube.Ref
	byContainer map[string]*engines.ConfigMap // a ConfigMap is for any container, and has the name ""
}

func (s *source) stripConfigMap(o *corev1.ConfigMap) *engineConfig {
	m := s.engines.ReadConfigMap(o.Data, o.BinaryData)
	for _, entry := range o.ManagedFields {
		if entry.Time != nil && entry.FieldsV1 != nil && entry.Time.After(m.Changed) && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:data"`)) {
			m.Changed = entry.Time.Time
		}
	}
	return &engineConfig{s.ref(o, configMapKind, o.Name), map[string]*engines.ConfigMap{"": m}}
}

// configsOf returns the objects that may have the settings of a pod.
func (p *pod) configsOf() (refs []kube.Ref) {
	for _, c := range p.containers {
		for _, name := range c.engineSigns.ConfigMaps() {
			refs = append(refs, p.configMap(name))
		}
	}
	if p.operator != nil {
		refs = append(refs, p.controller.Ref)
	}
	return refs
}

func (p *pod) configMap(name string) kube.Ref {
	return kube.Ref{Cluster: p.controller.Cluster, Namespace: p.controller.Namespace, Kind: configMapKind, Name: name}
}

// setConfig stores a configuration, or removes it if that is nil, and marks the workloads that use it as changed.
func (c *cluster) setConfig(ref kube.Ref, config *engineConfig) {
	delete(c.configs, ref)
	if config != nil {
		c.configs[ref] = config
	}
	for r := range c.replicasWith[ref] {
		c.touch(r.controller.Ref)
	}
}

// engineLocked returns the engine that a container runs, or nil.
func (s *source) engineLocked(r *replica, container int) *engines.Spec {
	c := &r.containers[container]
	var inResource *engines.ConfigMap
	if config := s.cluster.configs[r.controller.Ref]; config != nil && r.operator != nil {
		inResource = config.byContainer[c.Name]
	}
	return s.engines.Match(c.engineSigns, r.facts.Stateful, func(name string) (*engines.ConfigMap, bool) {
		if config := s.cluster.configs[r.configMap(name)]; config != nil {
			return config.byContainer[""], false
		}
		return nil, slices.ContainsFunc(s.informersOf(r.controller.Namespace), func(i *informer) bool { return i.resource == "configmaps" && i.HasSynced() })
	}, inResource)
}

// operatorWatch watches the custom resources of an operator that keeps a setting there. It starts with the first pod of one, as most
// clusters do not have the operator.
type operatorWatch struct {
	kind      *operator.Kind
	informers []*watch.Informer
	needed    chan struct{}
	start     func()
}

func (s *source) newOperatorWatches() error {
	client, err := dynamic.NewForConfig(s.Cluster)
	if err != nil {
		return err
	}
	for _, kind := range operator.WithSettings() {
		w := &operatorWatch{kind: kind, needed: make(chan struct{})}
		w.start = sync.OnceFunc(func() { close(w.needed) })
		for _, namespace := range s.scopes() {
			resources := client.Resource(schema.GroupVersionResource{Group: kind.Group, Version: kind.Versions[0], Resource: kind.Plural}).Namespace(namespace)
			list := func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
				return resources.List(ctx, options)
			}
			subject := watch.Subject(kind.String(), namespace)
			w.informers = append(w.informers, watch.New(watch.Config{
				Client: watch.Client{Host: s.Cluster.Host, List: list, Watch: resources.Watch}, Example: &unstructured.Unstructured{}, Logger: s.Logger,
				Subject: subject, Remedy: grantRemedy, Handler: watch.OnChange(s.handle),
				Strip: watch.KeepValue(func(object runtime.Object) any { return s.stripResource(kind, object) }),
				Report: func(err error) {
					if err != nil {
						err = fmt.Errorf("%w; meanwhile, the memory settings in them are unknown, which keeps the memory limits of their pods", err)
					}
					s.Monitor.SetWarning(subject, err)
				},
			}))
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
	config := &engineConfig{s.ref(o, kind.Kind, o.GetName()), map[string]*engines.ConfigMap{}}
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

// run watches from the first pod on, until the context ends.
func (w *operatorWatch) run(ctx context.Context) {
	select {
	case <-w.needed:
	case <-ctx.Done():
		return
	}
	var running sync.WaitGroup
	for _, informer := range w.informers {
		running.Go(func() { informer.Run(ctx) })
	}
	running.Wait()
}
