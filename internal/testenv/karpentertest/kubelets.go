package karpentertest

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// Kubelets connects the simulated kubelets to the real API server. They act once in each second.
type Kubelets struct {
	cluster *Cluster
	servers map[string]*httptest.Server // of cAdvisor's metrics, by node; only step uses them

	mu        sync.Mutex
	simulated *sim.Cluster
	copied    int // how many of its records have been looked at for the cluster's journal
}

func startKubelets(tb testing.TB, c *Cluster) *Kubelets {
	k := &Kubelets{cluster: c, servers: map[string]*httptest.Server{}, simulated: sim.New(time.Now())}
	var longest time.Duration
	tb.Cleanup(func() {
		tb.Logf("the longest step of the kubelets took %.1f s; more than a few mean that the machine was too busy for deadlines", longest.Seconds())
		for _, server := range k.servers {
			server.Close()
		}
	})
	Repeat(tb, time.Second, func(ctx context.Context) error {
		begin := time.Now()
		err := k.step(ctx)
		longest = max(longest, time.Since(begin))
		return err
	})
	return k
}

// SetProgram says what runs in the containers that match a pattern, such as "shop/db-*/postgres". The last match counts.
func (k *Kubelets) SetProgram(pattern string, program sim.Program) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.simulated.SetProgram(pattern, program)
}

// CgroupOf returns the limits that are in force for a whole pod. They are 0 for a pod that has not started.
func (k *Kubelets) CgroupOf(pod *corev1.Pod) (cpuLimit, memoryLimit int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.simulated.CgroupOf(pod)
}

// CanResize reports whether the node of a pod has room for the resources in its spec.
func (k *Kubelets) CanResize(resized *corev1.Pod) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.simulated.CanResize(resized)
}

func (k *Kubelets) step(ctx context.Context) error {
	var writes errgroup.Group
	api := k.cluster.Client.CoreV1()
	nodes, exists := k.cluster.nodesWith(nil), map[string]bool{}
	for _, node := range nodes {
		exists[node.Name] = true
		if node.Status.Phase != corev1.NodeRunning {
			started := k.start(node)
			writes.Go(func() error {
				_, err := api.Nodes().UpdateStatus(ctx, started, metav1.UpdateOptions{})
				return ignoreOutdated(err)
			})
		}
	}

	var running []*corev1.Pod
	for _, pod := range k.cluster.podsIn("") {
		node := pod.Spec.NodeName
		hasLostNode := k.servers[node] != nil && !exists[node]
		hasTerminated := pod.DeletionTimestamp != nil && time.Now().After(pod.DeletionTimestamp.Time)
		if hasLostNode || hasTerminated {
			writes.Go(func() error { return k.remove(ctx, pod) })
		} else if exists[node] {
			running = append(running, pod)
		}
	}
	for _, pod := range k.simulate(nodes, running) {
		writes.Go(func() error {
			_, err := api.Pods(pod.Namespace).UpdateStatus(ctx, pod, metav1.UpdateOptions{})
			return ignoreOutdated(err)
		})
	}
	return writes.Wait()
}

// simulate returns the pods that have a new status.
func (k *Kubelets) simulate(nodes []*corev1.Node, pods []*corev1.Pod) []*corev1.Pod {
	k.mu.Lock()
	defer k.mu.Unlock()
	changed := k.simulated.StepKubelets(time.Now(), nodes, pods)
	for _, record := range k.simulated.Journal()[k.copied:] {
		k.copied++
		if record.Pod != nil {
			k.cluster.journal.add(record.Pod.Namespace, record)
		}
	}
	return changed
}

// start serves the metrics of a new node, and returns the node with the status that its kubelet reports.
func (k *Kubelets) start(node *corev1.Node) *corev1.Node {
	if k.servers[node.Name] == nil {
		k.servers[node.Name] = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write(k.metrics(node.Name))
		}))
	}
	address := k.servers[node.Name].Listener.Addr().(*net.TCPAddr)
	started := node.DeepCopy()
	status := &started.Status
	status.Phase, status.Capacity = corev1.NodeRunning, capacityOf(node)
	status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
	status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address.IP.String()}}
	status.DaemonEndpoints.KubeletEndpoint.Port = int32(address.Port)
	status.NodeInfo = k.simulated.NewNode(node.Name, 0, 0).Status.NodeInfo
	return started
}

// capacityOf reads the labels of a node, because the provider gives it the requests of its first pods as its capacity.
func capacityOf(node *corev1.Node) corev1.ResourceList {
	capacity := node.Status.Allocatable.DeepCopy()
	capacity[corev1.ResourceCPU] = resource.MustParse(node.Labels["karpenter.kwok.sh/instance-cpu"])
	capacity[corev1.ResourceMemory] = resource.MustParse(node.Labels["karpenter.kwok.sh/instance-memory"])
	return capacity
}

func (k *Kubelets) metrics(node string) []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.simulated.Metrics(node)
}

// remove deletes a pod whose containers have ended.
func (k *Kubelets) remove(ctx context.Context, pod *corev1.Pod) error {
	options := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &pod.UID}}
	return ignoreOutdated(k.cluster.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, options))
}

// ignoreOutdated drops the error of a write that came after another change. The next step sees that change.
func ignoreOutdated(err error) error {
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
