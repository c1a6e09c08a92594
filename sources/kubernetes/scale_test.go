package kubernetes_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

const (
	scalePods, scaleNodes, scaleReplicas = 10_000, 100, 5
	scaleContainers                      = 2
)

func TestTenThousandPodsNeedAtMost300MB(t *testing.T) {
	testenv.Only(t, "source-scale")
	binary := doctest.Path("build/tidemark")

	l := newLab(t)
	for node := range scaleNodes {
		l.addNode(fmt.Sprint("large-", node), func(w http.ResponseWriter, _ *http.Request) { serveLargeNode(w, node) })
	}
	var creating errgroup.Group
	creating.SetLimit(8)
	for workload := range scalePods / scaleReplicas {
		creating.Go(func() error { return l.addLargeWorkload(workload) })
	}
	require.NoError(t, creating.Wait())

	// API servers that cannot stream lists send pages.
	for _, streaming := range []string{"true", "false"} {
		t.Run("streaming "+streaming, func(t *testing.T) {
			source := exec.CommandContext(t.Context(), binary, "source", "kubernetes", "--kubeconfig", l.Kubeconfig, "--namespace", l.namespace,
				"--server", l.stack.Addr, "--kubelet-ca", l.config.KubeletCAFile)
			source.Env, source.Stderr = append(os.Environ(), "KUBE_FEATURE_WatchListClient="+streaming), t.Output()
			began := time.Now()
			require.NoError(t, source.Start())
			t.Cleanup(func() { _ = source.Wait() })

			conn := l.stack.ClickHouse.Open(t)
			require.EventuallyWithT(t, func(c *assert.CollectT) {
				var containers uint64
				const query = "SELECT uniqExact(service, replica) FROM prometheus_metrics WHERE metric_name = 'cpu_usage_cores' AND ts > ?"
				require.NoError(c, conn.QueryRow(t.Context(), query, began).Scan(&containers))
				assert.EqualValues(c, scalePods*scaleContainers, containers)
				services, err := l.stack.DB.Services(t.Context(), time.Time{})
				require.NoError(c, err)
				assert.Len(c, services, scalePods/scaleReplicas*scaleContainers)
			}, 5*time.Minute, 5*time.Second)

			kibibytes := peakKibibytes(t, source)
			t.Logf("peak RSS: %d MB; CPU usage of all containers after %s", kibibytes*1024/1e6, time.Since(began).Round(time.Second))
			assert.LessOrEqual(t, kibibytes*1024, 300_000_000)
		})
	}
	t.Run("idle agent", func(t *testing.T) { l.checkIdleAgent(t, binary) })
}

// checkIdleAgent runs an agent behind a proxy that counts its requests.
func (l *lab) checkIdleAgent(t *testing.T, binary string) {
	target, err := url.Parse(l.Config.Host)
	require.NoError(t, err)
	forward := httputil.NewSingleHostReverseProxy(target)
	forward.Transport, err = rest.TransportFor(l.Config)
	require.NoError(t, err)
	var watches, calls atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("watch") {
			watches.Add(1)
		} else {
			calls.Add(1)
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	const text = "current-context: c\ncontexts: [{name: c, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: %q}}]"
	require.NoError(t, os.WriteFile(kubeconfig, fmt.Appendf(nil, text, proxy.URL), 0o600))

	agent := exec.CommandContext(t.Context(), binary, "agent", "kubernetes", "--kubeconfig", kubeconfig, "--server", l.stack.Addr)
	agent.Stderr = t.Output()
	require.NoError(t, agent.Start())
	t.Cleanup(func() { _ = agent.Wait() })
	require.Eventually(t, func() bool { return watches.Load() >= 3 }, time.Minute, time.Second)
	var atStart int64
	require.Eventually(t, func() bool { // An API server that cannot stream lists is still sending pages.
		latest := calls.Swap(0)
		atStart += latest
		return latest == 0
	}, 2*time.Minute, 10*time.Second)
	time.Sleep(time.Minute)
	t.Logf("peak RSS: %d MB; %d calls at the start, %d watches", peakKibibytes(t, agent)*1024/1e6, atStart, watches.Load())
	assert.Zero(t, calls.Load())
	assert.LessOrEqual(t, peakKibibytes(t, agent)*1024, 300_000_000)
}

func peakKibibytes(t *testing.T, program *exec.Cmd) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", program.Process.Pid))
	require.NoError(t, err)
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kibibytes int
	_, err = fmt.Sscan(peak, &kibibytes)
	require.NoError(t, err)
	return kibibytes
}

func largeContainerID(pod, container int) string { return fmt.Sprintf("%060d%04d", pod, container) }

// serveLargeNode writes 60 series for each container, about as many as a real kubelet.
func serveLargeNode(w http.ResponseWriter, node int) {
	names := []string{
		"memory_rss", "memory_working_set_bytes", "memory_total_active_file_bytes", "spec_memory_limit_bytes", "cpu_usage_seconds_total",
		"cpu_cfs_periods_total", "cpu_cfs_throttled_periods_total", "pressure_cpu_waiting_seconds_total", "oom_events_total",
	}
	for len(names) < 60 {
		names = append(names, fmt.Sprint("other_", len(names)))
	}
	for pod := node; pod < scalePods; pod += scaleNodes {
		for container := range scaleContainers {
			rest := fmt.Sprintf(`{container="app",id="/kubepods/burstable/pod%036d/%s",image="example.com/app:1",name=%[2]q,namespace="prod",pod="app-%[1]d"} 1e7 %[3]d`,
				pod, largeContainerID(pod, container), time.Now().UnixMilli())
			for _, name := range names {
				fmt.Fprint(w, "container_", name, rest, "\n")
			}
		}
	}
}

// addLargeWorkload adds running pods with the labels, variables and volumes of a usual chart. Their owner is a DaemonSet, whose
// controller does not run here.
func (l *lab) addLargeWorkload(number int) error {
	ctx, name := l.t.Context(), fmt.Sprint("app-", number)
	selector, template := l.template(name, container("app", 256*mib), container("proxy", 64*mib))
	template.Annotations = map[string]string{"example.com/config": strings.Repeat("x", 1000)}
	for _, label := range []string{"name", "instance", "version", "component", "part-of", "managed-by"} {
		template.Labels["app.kubernetes.io/"+label] = name
		template.Spec.Volumes = append(template.Spec.Volumes, corev1.Volume{Name: label})
		for i := range template.Spec.Containers {
			c := &template.Spec.Containers[i]
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: label, MountPath: "/var/run/" + label})
			c.Env = append(c.Env, corev1.EnvVar{Name: label + "_URL", Value: strings.Repeat("x", 100)}, corev1.EnvVar{Name: label, Value: name})
		}
	}
	sets, pods := l.Client.AppsV1().DaemonSets(l.namespace), l.Client.CoreV1().Pods(l.namespace)
	set, err := sets.Create(ctx, &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: template.Labels}, Spec: appsv1.DaemonSetSpec{Selector: selector, Template: template},
	}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	template.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("DaemonSet"))}
	for i := number * scaleReplicas; i < (number+1)*scaleReplicas; i++ {
		template.Name, template.Spec.NodeName = fmt.Sprint(name, "-", i), fmt.Sprint("large-", i%scaleNodes)
		pod, err := pods.Create(ctx, &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		pod.Status.Phase = corev1.PodRunning
		for j, c := range pod.Spec.Containers {
			status := running(largeContainerID(i, j), hourAgo)
			status.Name, status.Resources, status.AllocatedResources = c.Name, &c.Resources, c.Resources.Requests
			pod.Status.ContainerStatuses = append(pod.Status.ContainerStatuses, status)
		}
		if _, err := pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{}); err != nil {
			return err
		}
	}
	set.Status.DesiredNumberScheduled = scaleReplicas
	_, err = sets.UpdateStatus(ctx, set, metav1.UpdateOptions{})
	return err
}
