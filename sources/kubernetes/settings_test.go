package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// create creates an object, as soon as the API server knows its resource.
func (l *lab) create(resource schema.GroupVersionResource, namespace, manifest string) {
	l.t.Helper()
	var object unstructured.Unstructured
	require.NoError(l.t, yaml.Unmarshal([]byte(manifest), &object))
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		_, err := dynamic.NewForConfigOrDie(l.Config).Resource(resource).Namespace(namespace).Create(l.t.Context(), &object, metav1.CreateOptions{})
		assert.NoError(t, err)
	}, timeout, tick)
}

func (l *lab) setConfig(text string) {
	l.t.Helper()
	config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "config"}, Data: map[string]string{"my.cnf": text}}
	maps := l.Client.CoreV1().ConfigMaps(l.namespace)
	if _, err := maps.Update(l.t.Context(), config, metav1.UpdateOptions{}); err != nil {
		_, err = maps.Create(l.t.Context(), config, metav1.CreateOptions{})
		require.NoError(l.t, err)
	}
}

// addMySQL adds a MySQL that has been running with a buffer pool in a ConfigMap.
func (l *lab) addMySQL(pool string) {
	l.t.Helper()
	l.setConfig("[mysqld]\ninnodb_buffer_pool_size=" + pool)
	l.addStatefulSetWith(func(spec *corev1.PodSpec) {
		spec.Containers[0].Image, spec.Containers[0].VolumeMounts = "mysql:8.4", []corev1.VolumeMount{{Name: "config", MountPath: "/etc/mysql"}}
		source := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "config"}}
		spec.Volumes = []corev1.Volume{{Name: "config", VolumeSource: corev1.VolumeSource{ConfigMap: source}}}
	})
}

// wantSetting waits until the newest setting of a service has so many MiB. 0 is unknown.
func (l *lab) wantSetting(service string, mebibytes int64) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		h, err := l.stack.DB.Sizes(l.t.Context(), service, time.Now())
		require.NoError(t, err)
		require.NotEmpty(t, h.Settings)
		assert.Equal(t, mebibytes, h.Settings[len(h.Settings)-1].Bytes/mib)
	}, timeout, tick)
}

func TestSettingInAConfigMapIsWhatTheRunningEngineMayHave(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addMySQL("64M")
	l.start()
	l.wantSetting("prod/db", 64)
	l.wantLabel("prod/db", labelname.Engine, "MySQL")

	time.Sleep(time.Second) // The API server dates changes in seconds.
	l.setConfig("innodb_buffer_pool_size=96M")
	l.wantSetting("prod/db", 96)
	l.setConfig("innodb_buffer_pool_size=16M")
	l.resize("kubectl", 160*mib)
	l.setStates(running("a", hourAgo))
	l.wantMemory("prod/db", 160*mib)
	l.wantSetting("prod/db", 96)

	l.stop()
	l.start()
	l.wantSetting("prod/db", 0) // This source has not seen what the engine started with.
	l.setStates(running("b", in(1)))
	l.wantSetting("prod/db", 16)
}

func TestLargeSpecsHaveTheirOwnSettings(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.start()
	script := strings.Repeat("<!-- #\n", 20_000)
	for _, mebibytes := range []int64{32, 64} {
		db := container("db", 128*mib)
		db.Args = []string{script, fmt.Sprintf("redis-server --maxmemory %dmb", mebibytes)}
		name := fmt.Sprint("redis", mebibytes)
		set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: name}}
		set.Spec.Selector, set.Spec.Template = l.template(name, db)
		_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(t.Context(), set, metav1.CreateOptions{})
		require.NoError(t, err)
		l.pod(name + "-0")
		l.wantSetting("prod/"+name, mebibytes)
	}
}

func TestWithoutConfigMapsTheSettingIsUnknown(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addMySQL("64M")
	l.config.SkipConfigMaps = true
	l.start()
	l.wantSetting("prod/db", 0)

	l.patchStatefulSet("db", `{"metadata": {"annotations": {"tidemark.dev/memory-setting": "200Mi"}}}`)
	r := l.wantReason("ENGINE_SETTING", "`innodb_buffer_pool_size` is 200 MiB")
	require.EqualValues(t, 256*mib, r.GetTarget().GetMemoryBytes())
}

func TestSettingIsReadFromTheOperatorsResource(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.create(schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}, "", `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: clusters.postgresql.cnpg.io}
spec:
  group: postgresql.cnpg.io
  names: {kind: Cluster, plural: clusters}
  scope: Namespaced
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]`)
	l.start()
	for name, parameters := range map[string]string{"tuned": "{shared_buffers: 48MB}", "plain": "{}"} {
		l.create(schema.GroupVersionResource{Group: "postgresql.cnpg.io", Version: "v1", Resource: "clusters"}, l.namespace,
			"{apiVersion: postgresql.cnpg.io/v1, kind: Cluster, metadata: {name: "+name+", annotations: {tidemark.dev/policy: "+name+"}}, "+
				"spec: {postgresql: {parameters: "+parameters+"}}}")
		_, template := l.template(name, container("postgres", 256*mib))
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name + "-1"}, Spec: template.Spec}
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "postgresql.cnpg.io/v1", Kind: "Cluster", Name: name, UID: "1", Controller: new(true)}}
		_, err := l.Client.CoreV1().Pods(l.namespace).Create(t.Context(), pod, metav1.CreateOptions{})
		require.NoError(t, err)
	}
	l.wantSetting("prod/tuned", 48)
	l.wantSetting("prod/plain", 128)
	l.wantLabel("prod/tuned", "tidemark.dev/workload.policy", "tuned")
	assert.Equal(t, "true", l.wantMemory("prod/plain", 256*mib).GetLabels()[labelname.SettingInRequest])
}

func TestPrivateMemoryIsReportedBesideSharedBuffers(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, func(spec *corev1.PodSpec) {
		spec.Containers[0].Args = []string{"postgres", "-c", "shared_buffers=32MB"}
	})
	l.wantSetting("prod/db", 32)
	for i, step := range []struct{ private, touched, want float64 }{{20, 0, 20}, {60, 32, 60}, {10, 32, 60}} {
		used := (step.private + step.touched) * mib
		l.measure(in(10*i-30), allSeries(map[string]float64{"memory_rss": step.private * mib, "memory_working_set_bytes": used, "memory_usage_bytes": used}))
		l.awaitScrapes()
		require.EventuallyWithT(t, func(collect *assert.CollectT) {
			h, err := l.stack.DB.Sizes(t.Context(), "prod/db", time.Now())
			require.NoError(collect, err)
			require.Len(collect, h.Settings, 1, "usage adds no rows")
			assert.Equal(collect, int64(step.want*mib), h.Settings[0].BesideBytes)
		}, timeout, tick)
	}
}
