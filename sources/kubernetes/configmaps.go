package kubernetes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	apiwatch "k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
)

// A ConfigMap may hold the memory setting of an engine (the program in a container), such as shared_buffers of PostgreSQL.
//
// The source watches only the names and versions of ConfigMaps. It reads the data only of those that a container refers to:
//  1. The informer shows a new version (setConfigMapLocked), or a pod refers to a ConfigMap (needConfigMapsLocked).
//  2. needConfigMapLocked queues the ConfigMap, unless the wanted keys have been read from its newest version. While a ConfigMap is queued,
//     it is in cluster.unread, and the memory of the containers that depend on it is not scaled down.
//  3. A worker fetches and parses it (readConfigMap). The workloads that use it are then reported to the server again.
//
// The workers are separate goroutines, so that parsing a large file delays neither an informer nor the report of an OOM kill.
// cluster.replicasWith has the pods that refer to each ConfigMap.

const (
	configMapKind = "ConfigMap"

	configMapWorkers = 4
	configMapTimeout = 30 * time.Second
	// configMapsPerPage is small, because even the metadata can be large: an annotation may hold a copy of a ConfigMap's data.
	configMapsPerPage = 100
)

// listedConfigMap is what the informer keeps of a ConfigMap.
type listedConfigMap struct {
	ref     kube.Ref
	version string
}

// configMap is a ConfigMap that exists.
type configMap struct {
	version string         // the newest that the informer has shown
	read    *configMapRead // nil until a container refers to it
}

// configMapRead is the result of reading some keys of one version of a ConfigMap.
type configMapRead struct {
	version  string             // the resource version that was read
	askedFor string             // the version that the informer showed when the read began; it may be older than version
	keys     []string           // sorted; nil for all
	content  *engines.ConfigMap // the memory settings that were found in those keys
}

// hasRead reports whether the given keys have been read from the newest version. nil stands for all keys.
func (m *configMap) hasRead(keys []string) bool {
	if m.read == nil {
		return false
	}
	// Resource versions can only be compared for equality, and a read may be ahead of the informer: the informer shows 7, but the read gets
	// 8. That read is up to date while the informer still shows 7 (askedFor), and also once it shows 8 (version).
	isNewest := m.read.version == m.version || m.read.askedFor == m.version
	return isNewest && m.read.covers(keys)
}

// covers reports whether the read included all of the given keys. nil stands for all keys.
func (r *configMapRead) covers(keys []string) bool {
	if r.keys == nil {
		return true
	}
	return keys != nil && !slices.ContainsFunc(keys, func(key string) bool {
		_, ok := slices.BinarySearch(r.keys, key)
		return !ok
	})
}

// configMapReader reads the ConfigMaps that containers refer to.
type configMapReader struct {
	client rest.Interface
	queue  workqueue.TypedRateLimitingInterface[kube.Ref]
}

func newConfigMapReader(config *rest.Config) (*configMapReader, error) {
	// The client can decode both whole ConfigMaps and their metadata alone, as a server may answer with whole objects although it is asked
	// for their metadata.
	types := runtime.NewScheme()
	if err := errors.Join(corev1.AddToScheme(types), metav1.AddMetaToScheme(types)); err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.APIPath, config.GroupVersion = "/api", &corev1.SchemeGroupVersion
	config.NegotiatedSerializer = serializer.NewCodecFactory(types).WithoutConversion()
	client, err := rest.RESTClientFor(config)
	if err != nil {
		return nil, err
	}
	backoff := workqueue.NewTypedItemExponentialFailureRateLimiter[kube.Ref](time.Second, configMapTimeout)
	return &configMapReader{client: client, queue: workqueue.NewTypedRateLimitingQueue(backoff)}, nil
}

func (r *configMapReader) request(namespace string, options metav1.ListOptions) *rest.Request {
	return r.client.Get().Namespace(namespace).Resource(configMapsResource).VersionedParams(&options, metav1.ParameterCodec)
}

// metadataClient lists and watches ConfigMaps without their data.
func (r *configMapReader) metadataClient(namespace string) watch.Client {
	// The header asks for only the metadata, as protobuf or else as JSON, and accepts whole objects as the last choice.
	accept := func(kind string) string {
		return fmt.Sprintf("%[1]s;as=%[3]s;g=meta.k8s.io;v=v1,%[2]s;as=%[3]s;g=meta.k8s.io;v=v1,%[2]s", runtime.ContentTypeProtobuf, runtime.ContentTypeJSON, kind)
	}
	return watch.Client{
		Host: r.client.Get().URL().Host,
		List: func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			options.Limit = configMapsPerPage
			return r.request(namespace, options).SetHeader("Accept", accept("PartialObjectMetadataList")).Do(ctx).Get()
		},
		Watch: func(ctx context.Context, options metav1.ListOptions) (apiwatch.Interface, error) {
			options.Watch = true
			return r.request(namespace, options).SetHeader("Accept", accept("PartialObjectMetadata")).MaxRetries(0).Watch(ctx)
		},
	}
}

// get returns a ConfigMap. It lists by name instead of using the verb get, so it needs no permission beyond those of the watch.
func (r *configMapReader) get(ctx context.Context, ref kube.Ref) (*corev1.ConfigMap, error) {
	ctx, cancel := context.WithTimeout(ctx, configMapTimeout)
	defer cancel()
	var list corev1.ConfigMapList
	options := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(metav1.ObjectNameField, ref.Name).String()}
	if err := r.request(ref.Namespace, options).Do(ctx).Into(&list); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list.Items, func(m corev1.ConfigMap) bool { return m.Name == ref.Name })
	if i < 0 {
		return nil, errors.New("it has just been deleted")
	}
	return &list.Items[i], nil
}

// configMap returns a reference to a ConfigMap in the pod's namespace.
func (p *pod) configMap(name string) kube.Ref {
	return kube.Ref{Cluster: p.controller.Cluster, Namespace: p.controller.Namespace, Kind: configMapKind, Name: name}
}

// setConfigMapLocked records a new version of a ConfigMap, and queues it to be read if a container refers to it.
func (s *source) setConfigMapLocked(listed *listedConfigMap) {
	c := s.cluster
	if c.configMaps[listed.ref] == nil {
		c.configMaps[listed.ref] = &configMap{}
	}
	m := c.configMaps[listed.ref]
	m.version = listed.version
	if len(c.replicasWith[listed.ref]) == 0 { // No pod refers to it.
		m.read = nil
		return
	}
	s.needConfigMapLocked(listed.ref, c.keysInUse(listed.ref))
}

func (c *cluster) removeConfigMap(ref kube.Ref) {
	delete(c.configMaps, ref)
	delete(c.unread, ref)
	c.markUsersChanged(ref)
}

// needConfigMapsLocked queues the ConfigMaps of a pod that have yet to be read.
func (s *source) needConfigMapsLocked(p *pod) {
	for _, c := range p.containers {
		for name, keys := range c.configMaps {
			s.needConfigMapLocked(p.configMap(name), keys)
		}
	}
}

// needConfigMapLocked queues a ConfigMap to be read, unless it does not exist, is queued already, or the keys have been read from its
// newest version.
func (s *source) needConfigMapLocked(ref kube.Ref, keys []string) {
	c := s.cluster
	if m := c.configMaps[ref]; m == nil || m.hasRead(keys) {
		return
	}
	if _, isQueued := c.unread[ref]; !isQueued {
		c.unread[ref] = time.Now()
		s.configMapReader.queue.Add(ref)
	}
}

// keysInUse returns the sorted keys of a ConfigMap that containers refer to, or nil if one refers to all.
func (c *cluster) keysInUse(ref kube.Ref) []string {
	used := map[string]bool{}
	for r := range c.replicasWith[ref] {
		for i := range r.containers {
			keys, ok := r.containers[i].configMaps[ref.Name]
			if ok && keys == nil {
				return nil
			}
			for _, key := range keys {
				used[key] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(used))
}

// readConfigMaps works off the queue until the context ends.
func (s *source) readConfigMaps(ctx context.Context) {
	queue := s.configMapReader.queue
	context.AfterFunc(ctx, queue.ShutDown)
	var workers sync.WaitGroup
	for range configMapWorkers {
		workers.Go(func() {
			for {
				ref, isShutDown := queue.Get()
				if isShutDown {
					return
				}
				if err := s.readConfigMap(ctx, ref); err != nil && ctx.Err() == nil {
					s.Logger.WarnContext(ctx, "cannot read a ConfigMap, retrying", "namespace", ref.Namespace, "name", ref.Name, "error", err)
					queue.AddRateLimited(ref)
				} else {
					queue.Forget(ref)
				}
				queue.Done(ref)
			}
		})
	}
	workers.Wait()
}

// readConfigMap reads and parses the keys of a ConfigMap that containers refer to, and marks the workloads of those containers as changed.
// It does not hold s.mu during the call to the API server and the parsing.
func (s *source) readConfigMap(ctx context.Context, ref kube.Ref) error {
	c := s.cluster
	s.mu.Lock()
	m := c.configMaps[ref]
	if m == nil || len(c.replicasWith[ref]) == 0 {
		delete(c.unread, ref)
		s.mu.Unlock()
		return nil
	}
	earlier, read := m.read, &configMapRead{askedFor: m.version, keys: c.keysInUse(ref)}
	s.mu.Unlock()

	object, err := s.configMapReader.get(ctx, ref)
	if err != nil {
		return err
	}
	read.version = object.ResourceVersion
	// Parsing is skipped if these keys of this version have been parsed before.
	if earlier != nil && earlier.version == read.version && earlier.covers(read.keys) {
		read.keys, read.content = earlier.keys, earlier.content
	} else {
		read.content = s.parseConfigMap(object, read.keys)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	m.read = read
	delete(c.unread, ref)
	c.markUsersChanged(ref)
	if len(c.replicasWith[ref]) > 0 { // It may have changed meanwhile, or a new pod may refer to other keys.
		s.needConfigMapLocked(ref, c.keysInUse(ref))
	}
	return nil
}

// parseConfigMap returns the settings of engines in the given keys of a ConfigMap. The keys are sorted, and nil stands for all keys.
func (s *source) parseConfigMap(o *corev1.ConfigMap, keys []string) *engines.ConfigMap {
	if keys != nil {
		isUnused := func(key string) bool {
			_, ok := slices.BinarySearch(keys, key)
			return !ok
		}
		maps.DeleteFunc(o.Data, func(key, _ string) bool { return isUnused(key) })
		maps.DeleteFunc(o.BinaryData, func(key string, _ []byte) bool { return isUnused(key) })
	}
	m := s.engines.ReadConfigMap(o.Data, o.BinaryData)
	// A ConfigMap has no time of its last change, but its managed fields tell when its data was last written. The time matters because a
	// container that started earlier may still run with the earlier setting.
	for _, entry := range o.ManagedFields {
		if entry.Time == nil || entry.FieldsV1 == nil {
			continue
		}
		if entry.Time.After(m.Changed) && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:data"`)) {
			m.Changed = entry.Time.Time
		}
	}
	return m
}

// reportUnreadLocked warns while a ConfigMap has waited too long to be read.
func (s *source) reportUnreadLocked() {
	var (
		oldest  kube.Ref
		longest time.Duration
	)
	now := time.Now()
	for ref, since := range s.cluster.unread {
		if waited := now.Sub(since); waited > longest {
			oldest, longest = ref, waited
		}
	}
	var warning error
	if longest > maxLag {
		warning = fmt.Errorf("the reading of configmaps is behind, and %s/%s has waited longest; meanwhile, %s",
			oldest.Namespace, oldest.Name, settingsBehind)
	}
	s.Monitor.SetWarning("unread configmaps", warning)
}
