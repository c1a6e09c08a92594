package kubernetes_test

import (
	"bytes"
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources/kubernetes"
)

const (
	mib     = 1 << 20
	timeout = kubetest.Patience
	tick    = 50 * time.Millisecond
)

// The API server ends with this process. Until then, goroutines wait for its output and on idle connections.
func TestMain(m *testing.M) {
	clickhousetest.Main(m, goleak.IgnoreTopFunction("internal/poll.runtime_pollWait"))
}

// lab is a namespace and a node on the real API server, and a real server. The test plays the kubelet.
type lab struct {
	*kubetest.Cluster
	tidemarkv1.IngestServiceClient

	t         *testing.T
	stack     *stacktest.Stack
	namespace string // also the name of the node
	config    kubernetes.Config
	stop      func()
	metrics   atomic.Value // what the kubelet serves
	scrapes   atomic.Int64

	mu      sync.Mutex
	samples []*tidemarkv1.Sample // that the server has taken
	sizes   []*tidemarkv1.Allocation
}

func newLab(t *testing.T) *lab {
	t.Helper()
	l := &lab{t: t, Cluster: kubetest.Start(t), stack: stacktest.Start(t, server.Config{})}
	l.namespace, l.IngestServiceClient = l.Namespace(t), l.stack.Client
	l.metrics.Store("container_memory_working_set_bytes{id=\"/\"} 1\n")
	ca := l.addNode(l.namespace, func(w http.ResponseWriter, _ *http.Request) {
		l.scrapes.Add(1)
		fmt.Fprint(w, l.metrics.Load())
	})
	l.config = kubernetes.Config{
		Cluster: rest.CopyConfig(l.Config), Namespaces: []string{l.namespace}, ServiceName: "prod/{{.Name}}", KubeletCAFile: ca,
		ScrapeInterval: 100 * time.Millisecond, Server: l, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	l.config.Cluster.Impersonate.UserName = "system:serviceaccount:tidemark:tidemark-source"
	l.grantRights()
	return l
}

// grantRights applies the example's roles, that for workloads only in the lab's namespace.
func (l *lab) grantRights() {
	manifest, err := os.ReadFile("../../examples/kubernetes/base/source-rbac.yaml")
	require.NoError(l.t, err)
	ctx, rbac := l.t.Context(), l.Client.RbacV1()
	for document := range bytes.SplitSeq(manifest, []byte("\n---\n")) {
		object, _, err := scheme.Codecs.UniversalDeserializer().Decode(document, nil, nil)
		switch o := object.(type) {
		case *rbacv1.ClusterRole:
			_, err = rbac.ClusterRoles().Create(ctx, o, metav1.CreateOptions{})
		case *rbacv1.ClusterRoleBinding:
			defer l.AwaitRole(l.t, l.config.Cluster.Impersonate.UserName, l.namespace, o.RoleRef.Name, true)
			if o.Name == "tidemark-source" {
				binding := &rbacv1.RoleBinding{ObjectMeta: o.ObjectMeta, Subjects: o.Subjects, RoleRef: o.RoleRef}
				_, err = rbac.RoleBindings(l.namespace).Create(ctx, binding, metav1.CreateOptions{})
			} else {
				_, err = rbac.ClusterRoleBindings().Create(ctx, o, metav1.CreateOptions{})
			}
		}
		if !apierrors.IsAlreadyExists(err) {
			require.NoError(l.t, err)
		}
	}
}

// addNode adds a node with a kubelet on loopback, and returns the file of its CA.
func (l *lab) addNode(name string, metrics http.HandlerFunc) string {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics/cadvisor", metrics)
	kubelet := httptest.NewUnstartedServer(mux)
	kubelet.Config.ErrorLog = log.New(io.Discard, "", 0)
	kubelet.StartTLS()
	l.t.Cleanup(kubelet.Close)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelOSStable: "linux"}}}
	node.Status.Allocatable = corev1.ResourceList{"cpu": resource.MustParse("64"), "memory": resource.MustParse("256Gi")}
	node.Status.Capacity = node.Status.Allocatable
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)
	_, err := l.Client.CoreV1().Nodes().Create(l.t.Context(), node, metav1.CreateOptions{})
	require.NoError(l.t, err)
	ca := filepath.Join(l.t.TempDir(), "ca.crt")
	require.NoError(l.t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: kubelet.Certificate().Raw}), 0o600))
	return ca
}

func (l *lab) start() {
	l.config.Monitor = monitor.New("source")
	ctx, cancel := context.WithCancel(l.t.Context())
	done := make(chan error)
	go func() { done <- kubernetes.Run(ctx, l.config) }()
	l.stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(l.t, <-done)
	})
	l.t.Cleanup(l.stop)
}

func (l *lab) WriteSamples(ctx context.Context, r *tidemarkv1.WriteSamplesRequest, _ ...grpc.CallOption) (*tidemarkv1.WriteSamplesResponse, error) {
	response, err := l.stack.Client.WriteSamples(ctx, r)
	assert.Empty(l.t, response.GetWarnings())
	assert.Empty(l.t, response.GetRejections())
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.samples = append(l.samples, r.GetSamples()...)
	}
	return response, err
}

func (l *lab) WriteSizes(ctx context.Context, r *tidemarkv1.WriteSizesRequest, _ ...grpc.CallOption) (*tidemarkv1.WriteSizesResponse, error) {
	response, err := l.stack.Client.WriteSizes(ctx, r)
	assert.Empty(l.t, response.GetRejections())
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.sizes = append(l.sizes, r.GetAllocations()...)
	}
	return response, err
}

// wantSamples waits until the values that were written for a metric are exactly these.
func (l *lab) wantSamples(service, metric string, want ...float64) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		l.mu.Lock()
		defer l.mu.Unlock()
		var values []float64
		for _, sample := range l.samples {
			if sample.GetService() == service && sample.GetMetric() == metric {
				values = append(values, sample.GetValue())
			}
		}
		assert.Equal(t, want, values)
	}, timeout, tick)
}

func (l *lab) lastSize(service string) *tidemarkv1.Allocation {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range slices.Backward(l.sizes) {
		if a.GetService() == service {
			return a
		}
	}
	return nil
}

// wantMemory waits until a service was last written with a memory request, which is 0 if it is deleted.
func (l *lab) wantMemory(service string, bytes int64) *tidemarkv1.Allocation {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		require.NotNil(t, l.lastSize(service))
		assert.Equal(t, bytes, l.lastSize(service).GetSize().GetMemoryBytes())
	}, timeout, tick)
	return l.lastSize(service)
}

// wantOrigin waits until the server has stored a size of prod/db, and checks where that came from.
func (l *lab) wantOrigin(bytes int64, origin tidemarkv1.SizeOrigin) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		assert.Equal(t, bytes, l.lastSize("prod/db").GetSize().GetMemoryBytes())
		assert.Nil(t, l.lastSize("prod/db").GetChangeTime(), "a size with a time is repeated without one")
	}, timeout, tick)
	stored, err := l.ListSizes(l.t.Context(), &tidemarkv1.ListSizesRequest{})
	require.NoError(l.t, err)
	assert.Equal(l.t, bytes, stored.GetAllocations()[0].GetSize().GetMemoryBytes())
	assert.Equal(l.t, origin, stored.GetAllocations()[0].GetOrigin())
}

// wantListed waits until the server has recommendations for exactly these services.
func (l *lab) wantListed(want ...string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		var names []string
		for r, err := range l.stack.Client.Recommendations(l.t.Context(), nil) {
			require.NoError(t, err)
			names = append(names, r.GetService())
		}
		assert.Equal(t, want, names)
	}, timeout, tick)
}

func (l *lab) wantProblem(text string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		assert.Contains(t, strings.Join(l.config.Monitor.State().GetProblems(), "\n"), text)
	}, timeout, tick)
}

func (l *lab) wantWarning(text string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) {
		assert.Contains(t, strings.Join(l.config.Monitor.State().GetWarnings(), "\n"), text)
	}, timeout, tick)
}

// wantLabel waits until a service was last written with a label, or without it if the value is empty.
func (l *lab) wantLabel(service, name, value string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) { assert.Equal(t, value, l.lastSize(service).GetLabels()[name]) }, timeout, tick)
}

// wantLabels waits until a service was last written with exactly these labels. Its first report may lack those of a watch that lags.
func (l *lab) wantLabels(service string, want map[string]string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) { assert.Equal(t, want, l.lastSize(service).GetLabels()) }, timeout, tick)
}

// wantWarningCount waits until the source has so many warnings. A watch that lags adds one for a while.
func (l *lab) wantWarningCount(count int) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) { assert.Len(t, l.config.Monitor.State().GetWarnings(), count) }, timeout, tick)
}

func container(name string, bytes int64) corev1.Container {
	memory := *resource.NewQuantity(bytes, resource.BinarySI)
	return corev1.Container{Name: name, Image: name, Resources: corev1.ResourceRequirements{
		Requests: corev1.ResourceList{"cpu": resource.MustParse("8050m"), "memory": memory}, Limits: corev1.ResourceList{"memory": memory},
	}}
}

func (l *lab) template(app string, containers ...corev1.Container) (*metav1.LabelSelector, corev1.PodTemplateSpec) {
	labels := map[string]string{"app": app}
	return &metav1.LabelSelector{MatchLabels: labels}, corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{NodeName: l.namespace, Containers: containers, TerminationGracePeriodSeconds: new(int64)},
	}
}

// addStatefulSet adds one whose first container has 128 MiB, and waits for its pod.
func (l *lab) addStatefulSet(name string, sidecars ...corev1.Container) {
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: name}}
	set.Spec.Selector, set.Spec.Template = l.template(name, append([]corev1.Container{container(name, 128*mib)}, sidecars...)...)
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(l.t.Context(), set, metav1.CreateOptions{})
	require.NoError(l.t, err)
	l.pod(name + "-0")
}

func (l *lab) pod(name string) (pod *corev1.Pod) {
	require.Eventually(l.t, func() bool {
		var err error
		pod, err = l.Client.CoreV1().Pods(l.namespace).Get(l.t.Context(), name, metav1.GetOptions{})
		return err == nil
	}, timeout, tick)
	return pod
}

func (l *lab) resize(manager string, bytes int64) {
	pod := l.pod("db-0")
	pod.Spec.Containers[0].Resources = container("db", bytes).Resources
	_, err := l.Client.CoreV1().Pods(l.namespace).UpdateResize(l.t.Context(), pod.Name, pod, metav1.UpdateOptions{FieldManager: manager})
	require.NoError(l.t, err)
}

func (l *lab) setStatus(change func(*corev1.Pod)) {
	pod := l.pod("db-0")
	pod.Status.ObservedGeneration = pod.Generation
	change(pod)
	_, err := l.Client.CoreV1().Pods(l.namespace).UpdateStatus(l.t.Context(), pod, metav1.UpdateOptions{})
	require.NoError(l.t, err)
}

// setStates reports the containers of db-0, with the resources in its spec.
func (l *lab) setStates(statuses ...corev1.ContainerStatus) {
	l.setStatus(func(pod *corev1.Pod) {
		for i := range statuses {
			statuses[i].Name, statuses[i].Resources = pod.Spec.Containers[i].Name, &pod.Spec.Containers[i].Resources
		}
		pod.Status.ContainerStatuses = statuses
	})
}

// setResizing reports a container that still has some memory, while the kubelet has allocated that in the spec.
func (l *lab) setResizing(status corev1.ContainerStatus, bytes int64) {
	l.setStatus(func(pod *corev1.Pod) {
		status.Name, status.Resources = "db", new(container("db", bytes).Resources)
		status.AllocatedResources = pod.Spec.Containers[0].Resources.Requests
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{status}
	})
}

func running(id string, since time.Time) corev1.ContainerStatus {
	return corev1.ContainerStatus{
		ContainerID: "containerd://" + id, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(since)}},
	}
}

func killed(id string, started, finished time.Time) corev1.ContainerStatus {
	return corev1.ContainerStatus{ContainerID: "containerd://" + id, State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
		ContainerID: "containerd://" + id, Reason: "OOMKilled", ExitCode: 137, StartedAt: metav1.NewTime(started), FinishedAt: metav1.NewTime(finished),
	}}}
}

// addOperatedPod adds a pod that belongs to a custom resource.
func (l *lab) addOperatedPod(kind, owner string, labels map[string]string) {
	_, template := l.template(owner, container(owner, 128*mib))
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: owner + "-", Labels: labels}, Spec: template.Spec}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "example.com/v1", Kind: kind, Name: owner, UID: "1", Controller: new(true)}}
	_, err := l.Client.CoreV1().Pods(l.namespace).Create(l.t.Context(), pod, metav1.CreateOptions{})
	require.NoError(l.t, err)
}

// awaitPodEvents waits until the source has seen all changes of pods so far. They arrive in order.
func (l *lab) awaitPodEvents() {
	name := fmt.Sprint("marker", time.Now().UnixNano())
	l.addOperatedPod("Marker", name, nil)
	l.wantMemory("prod/"+name, 128*mib)
}

// setPodCgroup shows a limit in the cgroup of db-0, once the source has seen and dated the resize.
func (l *lab) setPodCgroup(limit int64) {
	l.awaitPodEvents()
	l.metrics.Store(fmt.Sprintf("container_spec_memory_limit_bytes{id=\"/kubepods/pod%s\"} %d\n", l.pod("db-0").UID, limit))
}

// measure serves series of the container with the ID "a" until the source has taken them.
func (l *lab) measure(at time.Time, values map[string]float64) {
	var text strings.Builder
	for name, value := range values {
		fmt.Fprintf(&text, "container_%s{id=\"/kubepods/pod1/a\"} %g %d\n", name, value, at.UnixMilli())
	}
	l.metrics.Store(text.String())
	l.awaitScrapes()
}

func (l *lab) awaitScrapes() {
	before := l.scrapes.Load()
	require.Eventually(l.t, func() bool { return l.scrapes.Load() >= before+3 }, timeout, tick)
}
