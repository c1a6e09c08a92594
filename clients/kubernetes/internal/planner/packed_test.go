package planner_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

func TestRoomIsSharedInAPackedCluster(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		f := drawFleet(t)
		drawRestarts(t, f, 4*time.Minute)
		for range rapid.IntRange(2, 6).Draw(t, "events") {
			drawEvent(t, f)
			f.run(rapid.SampledFrom([]time.Duration{tick, 30 * time.Second, 90 * time.Second}).Draw(t, "pause"))
		}
		f.settle(6 * time.Minute)

		for _, pod := range f.Pods() {
			switch {
			case pod.Spec.NodeName == "" && f.seesAllPods:
				f.requireNoLentCPUFor(pod)
			case pod.Spec.NodeName != "" && !simcluster.IsServing(pod):
				f.serviceOf(pod).requireNoRoomFor(pod)
			}
		}
		for _, s := range f.services {
			if len(s.pods()) < s.countReplicas() {
				s.requireNoLentQuota()
			}
		}

		evictions := f.countEvictions()
		if f.seesAllPods {
			f.requireNoWrites(2 * time.Minute)
		} else { // Such an agent asks the kubelets again from time to time.
			f.runInSteps(2*time.Minute, 2*tick)
		}
		require.Equal(t, evictions, f.countEvictions(), "pods keep moving")
	})
}

func (d *driver) countEvictions() (count int) {
	for _, s := range d.services {
		count += s.evictions()
	}
	return count
}

// lentCPU returns the CPU that some pods request beyond their templates.
func (d *driver) lentCPU(counts func(*corev1.Pod) bool) (lent int64) {
	for _, pod := range d.Pods() {
		if s := d.serviceOf(pod); s != nil && counts(pod) {
			lent += max(0, cpuIn(granted(pod))[0]-cpuIn(s.template())[0])
		}
	}
	return lent
}

// requireNoRoomFor fails if a pod that is down could have the memory that is recommended for it.
func (s *service) requireNoRoomFor(pod *corev1.Pod) {
	larger := withSize(pod, resources(500, 500, s.server.memoryFloor, s.server.memoryFloor))
	require.False(s.t, s.CanResize(larger), "%s is down although its node has room: %s", pod.Name, s.last.Reason)

	isWhole := !slices.Contains(s.memory(), 0)
	isAllowed := s.server.disruption != none && s.CheckBudgets(pod) == nil
	if !isWhole || !isAllowed || !s.seesAllPods {
		return
	}
	larger.Spec.NodeName, larger.Status = "", corev1.PodStatus{}
	if node := s.NodeFor(larger); node != nil {
		require.Failf(s.t, "a pod stays down", "%s is down although %s has room: %s", pod.Name, node.Name, s.last.Reason)
	}
}

// requireNoLentCPUFor fails if a pod that waits would get a node once that has taken back the lent CPU.
func (d *driver) requireNoLentCPUFor(pod *corev1.Pod) {
	for _, node := range d.Nodes() {
		isOnNode := func(other *corev1.Pod) bool { return other.Spec.NodeName == node.Name }
		isResizing := func(other *corev1.Pod) bool {
			return isOnNode(other) && !pods.SameResources(asked(other), granted(other))
		}
		if slices.ContainsFunc(d.Pods(), isResizing) {
			continue
		}
		reduced := simcluster.SizeOf(asked(pod))
		reduced.CPURequest = max(1, reduced.CPURequest-d.lentCPU(isOnNode))
		smaller := withSize(pod, reduced.Resources())
		smaller.Spec.NodeSelector = map[string]string{corev1.LabelHostname: node.Name}
		require.Nil(d.t, d.NodeFor(smaller), "%s waits although %s has lent CPU", pod.Name, node.Name)
	}
}

// requireNoLentQuota fails if the quota would admit another pod once it has got back the lent CPU.
func (s *service) requireNoLentQuota() {
	lent := s.lentCPU(func(pod *corev1.Pod) bool { return pod.Namespace == s.namespace })
	pod := &corev1.Pod{Spec: simcluster.NewPodSpec(container, simcluster.Size{CPURequest: max(0, cpuIn(s.template())[0]-lent)})}
	pod.Namespace = s.namespace
	require.Error(s.t, s.CheckPod(pod), "%s lacks a replica although the quota has lent CPU", s.name)
}
