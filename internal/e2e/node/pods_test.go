//go:build linux

package node

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// pod is one version of a pod, and the time when the API server showed it.
type pod struct {
	*corev1.Pod
	seen time.Time
}

// limit returns the memory limit in the spec of the first container, in whole MiB, which leaves out the agent's nudges.
func (p pod) limit() int { return mebibytes(p.Spec.Containers[0].Resources.Limits) }

func (p pod) request() int { return mebibytes(p.Spec.Containers[0].Resources.Requests) }

func mebibytes(resources corev1.ResourceList) int { return int(resources.Memory().Value() >> 20) }

func (p pod) container(name string) corev1.ContainerStatus {
	for _, status := range p.Status.ContainerStatuses {
		if status.Name == name {
			return status
		}
	}
	return corev1.ContainerStatus{}
}

func (p pod) isRunning() bool {
	return p.DeletionTimestamp == nil && !slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool {
		return p.container(c.Name).State.Running == nil
	})
}

// isResizing reports whether the kubelet has yet to confirm the spec of the container db.
func (p pod) isResizing() bool {
	actual := p.container("db").Resources
	return actual != nil && !actual.Limits.Memory().Equal(*p.Spec.Containers[0].Resources.Limits.Memory())
}

// showsKillOf reports whether the pod says that a run of the container db was killed.
func (p pod) showsKillOf(containerID string) bool {
	status := p.container("db")
	return slices.ContainsFunc([]corev1.ContainerState{status.State, status.LastTerminationState}, func(state corev1.ContainerState) bool {
		return state.Terminated != nil && state.Terminated.ContainerID == containerID && state.Terminated.ExitCode == 137
	})
}

func (p pod) String() string {
	line := fmt.Sprintf("%s %s %.4s", p.seen.Format("15:04:05.000"), p.Name, p.UID)
	for _, container := range p.Spec.Containers {
		status := p.container(container.Name)
		line += fmt.Sprintf(" | %s %s/%s %s last=%s restarts=%d", container.Name, container.Resources.Requests.Memory(),
			container.Resources.Limits.Memory(), describe(status.State), describe(status.LastTerminationState), status.RestartCount)
		if status.Resources != nil {
			line += " confirmed=" + status.Resources.Limits.Memory().String()
		}
	}
	if p.DeletionTimestamp != nil {
		line += " | deleted"
	}
	return line
}

func describe(state corev1.ContainerState) string {
	switch {
	case state.Running != nil:
		return "Running"
	case state.Waiting != nil:
		return state.Waiting.Reason
	case state.Terminated != nil:
		return fmt.Sprintf("%s(%d)@%s", state.Terminated.Reason, state.Terminated.ExitCode, state.Terminated.FinishedAt.Format(time.TimeOnly))
	default:
		return "none"
	}
}

// podHistory holds every version of the pods of a namespace, so that times and orders do not depend on polling.
type podHistory struct {
	mu       sync.Mutex
	versions []pod
}

func watchPods(t *testing.T, client kubernetes.Interface, namespace, logPath string) *podHistory {
	log, err := os.Create(logPath)
	require.NoError(t, err)
	watch, err := client.CoreV1().Pods(namespace).Watch(t.Context(), metav1.ListOptions{
		LabelSelector: "app!=" + neighbourName, ResourceVersion: "0", TimeoutSeconds: new(int64(3600)),
	})
	require.NoError(t, err)
	h := &podHistory{}
	go func() {
		defer log.Close()
		for event := range watch.ResultChan() {
			if object, ok := event.Object.(*corev1.Pod); ok {
				version := pod{object, time.Now()}
				h.mu.Lock()
				h.versions = append(h.versions, version)
				h.mu.Unlock()
				fmt.Fprintln(log, version)
			}
		}
	}()
	return h
}

func (h *podHistory) all() []pod {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.versions)
}

// live returns the newest version of each pod that is not deleted.
func (h *podHistory) live() (pods []pod) {
	for _, version := range h.all() {
		pods = slices.DeleteFunc(pods, func(p pod) bool { return p.UID == version.UID })
		if version.DeletionTimestamp == nil {
			pods = append(pods, version)
		}
	}
	return pods
}

// first waits for the earliest version of any pod that matches.
func (s *scenario) first(what string, matches func(pod) bool) pod {
	s.t.Helper()
	return s.find(s.pods.all, what, matches)
}

// awaitPod waits until the current version of a pod matches.
func (s *scenario) awaitPod(what string, matches func(pod) bool) pod {
	s.t.Helper()
	return s.find(s.pods.live, what, matches)
}

func (s *scenario) find(list func() []pod, what string, matches func(pod) bool) (found pod) {
	s.t.Helper()
	await(s.t, what, func() bool {
		for _, found = range list() {
			if matches(found) {
				return true
			}
		}
		return false
	})
	return found
}
