package kubetest

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresource "k8s.io/component-helpers/resource"
)

type need struct {
	bytes    int64
	lifetime time.Duration
}

// Need has the containers of a name, or the one at POD/CONTAINER, OOM-killed, some time after their start, while they get less memory. With a lifetime of 0 they
// are never seen running. A killed container stays down until it is resized. As in Kubernetes 1.34, the pod's cgroup follows only
// resizes of running containers.
func (k *Kubelet) Need(container string, bytes int64, lifetime time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.needs[container] = need{bytes, lifetime}
}

// backOff is how long a killed container stays down after RestartKilled.
const backOff = 2 * time.Second

// RestartKilled has killed containers started again after a moment, so that those without enough memory are in a crash loop.
func (k *Kubelet) RestartKilled() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.restartsKilled = true
}

// restartIfDueLocked starts a killed container again, with the resources that it had. k.mu must be held.
func (k *Kubelet) restartIfDueLocked(status *corev1.ContainerStatus) {
	end := status.State.Terminated
	if !k.restartsKilled || end == nil {
		return
	}
	if time.Since(end.FinishedAt.Time) > backOff {
		status.LastTerminationState, status.State = status.State, justStarted()
		status.RestartCount++
	}
}

func podLimit(pod *corev1.Pod) int64 {
	limits := podresource.PodLimits(pod, podresource.PodResourcesOptions{})
	return limits.Memory().Value()
}

// killIfShortLocked ends a container that has too little memory. The others in its pod use all of theirs. k.mu must be held.
func (k *Kubelet) killIfShortLocked(pod *corev1.Pod, status *corev1.ContainerStatus) {
	need := cmp.Or(k.needs[pod.Name+"/"+status.Name], k.needs[status.Name])
	running := status.State.Running
	available := status.Resources.Limits.Memory().Value() - max(0, podLimit(pod)-k.cgroups[pod.UID])
	if need.bytes == 0 || need.bytes <= available {
		return
	}
	if running == nil || time.Since(running.StartedAt.Time) < need.lifetime {
		return
	}
	status.State = corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
		Reason: "OOMKilled", ExitCode: 137, StartedAt: running.StartedAt, FinishedAt: metav1.Now(), ContainerID: status.ContainerID,
	}}
}
