package soak_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

const (
	mib = 1 << 20
	// alive is how many workloads each cluster has at a time. Each second one comes and one goes.
	alive = 90
	// Each killEvery-th workload is OOM-killed.
	killEvery = 5
)

// apiCluster is a real API server with its controllers. Its kubelet is played.
type apiCluster struct {
	*kubetest.Cluster
	t         *testing.T
	namespace string
}

func newAPICluster(t *testing.T) *apiCluster {
	c := &apiCluster{Cluster: kubetest.Start(t), t: t}
	c.namespace = c.Namespace(t)
	kubelet := c.RunPods(t, c.namespace)
	kubelet.ReportContainerIDs()
	kubelet.Need("hungry", 280*mib, 20*time.Second)

	cadvisor := httptest.NewTLSServer(http.HandlerFunc(c.serveUsage))
	t.Cleanup(cadvisor.Close)
	nodes, err := c.Client.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
	require.NoError(t, err)
	node := &nodes.Items[0]
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(cadvisor.Listener.Addr().(*net.TCPAddr).Port)
	_, err = c.Client.CoreV1().Nodes().UpdateStatus(t.Context(), node, metav1.UpdateOptions{})
	require.NoError(t, err)
	return c
}

func (c *apiCluster) serveUsage(w http.ResponseWriter, r *http.Request) {
	pods, err := c.Client.CoreV1().Pods(c.namespace).List(r.Context(), metav1.ListOptions{})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	for _, pod := range pods.Items {
		age := time.Since(pod.CreationTimestamp.Time).Seconds()
		for i, container := range pod.Status.ContainerStatuses {
			used := float64(128*mib) / float64(4*i+1)
			for name, value := range map[string]float64{
				"memory_rss": used, "memory_working_set_bytes": used, "memory_total_active_file_bytes": 0, "oom_events_total": 0,
				"spec_memory_limit_bytes": container.Resources.Limits.Memory().AsApproximateFloat64(),
				"cpu_usage_seconds_total": age / 20, "cpu_cfs_periods_total": age * 10, "cpu_cfs_throttled_periods_total": 0,
			} {
				fmt.Fprintf(w, "container_%s{id=\"/kubepods/pod%s/%s\"} %f\n", name, pod.UID, strings.TrimPrefix(container.ContainerID, "containerd://"), value)
			}
		}
	}
}

// create adds a StatefulSet or a Deployment of two pods with a sidecar.
func (c *apiCluster) create(n int) {
	container := func(name, memory string) corev1.Container {
		resources := corev1.ResourceList{"cpu": resource.MustParse("100m"), "memory": resource.MustParse(memory)}
		return corev1.Container{Name: name, Image: "example.com/app", Resources: corev1.ResourceRequirements{Requests: resources, Limits: resources}}
	}
	main := container("app", "256Mi")
	if n%killEvery == 0 {
		main.Name = "hungry"
	}
	meta := metav1.ObjectMeta{Name: fmt.Sprint("app-", n), Labels: map[string]string{"app": fmt.Sprint("app-", n)}}
	selector := &metav1.LabelSelector{MatchLabels: meta.Labels}
	template := corev1.PodTemplateSpec{ObjectMeta: meta, Spec: corev1.PodSpec{Containers: []corev1.Container{main, container("proxy", "64Mi")}}}
	var err error
	if n%2 == 0 {
		_, err = c.Client.AppsV1().StatefulSets(c.namespace).Create(c.t.Context(), &appsv1.StatefulSet{
			ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(2)), Selector: selector, Template: template},
		}, metav1.CreateOptions{})
	} else {
		_, err = c.Client.AppsV1().Deployments(c.namespace).Create(c.t.Context(), &appsv1.Deployment{
			ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Replicas: new(int32(2)), Selector: selector, Template: template},
		}, metav1.CreateOptions{})
	}
	require.NoError(c.t, err)
}

// remove deletes a workload and what it owns, as no garbage collector runs.
func (c *apiCluster) remove(n int) {
	apps := c.Client.AppsV1()
	for _, deleteAll := range []func(context.Context, metav1.DeleteOptions, metav1.ListOptions) error{
		apps.StatefulSets(c.namespace).DeleteCollection, apps.Deployments(c.namespace).DeleteCollection, apps.ReplicaSets(c.namespace).DeleteCollection,
		apps.ControllerRevisions(c.namespace).DeleteCollection, c.Client.CoreV1().Pods(c.namespace).DeleteCollection,
	} {
		require.NoError(c.t, deleteAll(c.t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: fmt.Sprint("app=app-", n)}))
	}
}

// scrapedCluster is a second cluster, of which there are only the series that Prometheus scrapes.
type scrapedCluster struct {
	mu        sync.Mutex
	workloads []prometheustest.Workload
}

func scrapedWorkload(namespace string, n int, started time.Time) prometheustest.Workload {
	return prometheustest.Workload{
		Cluster: "scraped", Namespace: namespace, Kind: "Deployment", Name: fmt.Sprint("app-", n), Replicas: 2, Started: started,
		CPU: 0.1, Memory: 256 * mib, MemoryLimit: 256 * mib, UsedCPU: 0.05, UsedMemory: 128 * mib,
	}
}

// replaceOldest adds a workload, and removes one if there are enough.
func (c *scrapedCluster) replaceOldest(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.workloads = append(c.workloads[max(0, len(c.workloads)+1-alive):], scrapedWorkload("scraped", n, time.Now()))
	if n%killEvery == 0 {
		killed := &c.workloads[len(c.workloads)/2]
		killed.Killed, killed.Restarts = time.Now(), killed.Restarts+1
	}
}

func (c *scrapedCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	prometheustest.NewCluster(c.workloads...).ServeHTTP(w, r)
}

// WriteHistory has workloads come and go at the same rate before the test. The source looks at the pods of the last 20 minutes, so
// with an empty Prometheus it would grow for that long.
func (c *scrapedCluster) WriteHistory(out io.Writer, from, to time.Time) error {
	var workloads []prometheustest.Workload
	for started := from; started.Before(to); started = started.Add(time.Second) {
		w := scrapedWorkload("earlier", len(workloads), started)
		w.At = func(w *prometheustest.Workload, t time.Time) {
			if age := t.Sub(w.Started); age < 0 || age > alive*time.Second {
				w.Replicas, w.Undescribed = 0, true
			}
		}
		workloads = append(workloads, w)
	}
	return prometheustest.NewCluster(workloads...).WriteHistory(out, from, to)
}
