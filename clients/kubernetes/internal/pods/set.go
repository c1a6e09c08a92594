package pods

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// Set is the pods of a workload, together with the one container that the agent is sizing in them.
type Set struct {
	Workload  *Workload
	Container string
	// Replicas are the pods that have the container, and have neither finished nor are terminating. The most recently OOM-killed pod is
	// first. Among the pods without a kill, the leader (such as the primary of a database) is last, so that restarting the pods in this
	// order causes only one failover.
	Replicas []*Replica
	// Others counts the pods that are terminating or lack the container.
	Others int
	// All has the pods of the workload in any state, also those that have finished.
	All []*corev1.Pod
	// FailingJobPods are the pods of a CronJob's Jobs that restart after an OOM kill of the container, or are unschedulable. The pods of
	// Jobs are never in Replicas.
	FailingJobPods []*Replica
	// jobsWithoutPod are the names of a CronJob's active Jobs that have no pod.
	jobsWithoutPod []string
}

// NewSet returns the set of those candidates that belong to a workload.
func NewSet(w *Workload, container string, candidates []corev1.Pod) *Set {
	s := &Set{Workload: w, Container: container, jobsWithoutPod: slices.Clone(w.ActiveJobs)}
	for i := range candidates {
		pod := &candidates[i]
		if kind, name := OwnerOf(pod); kind == Job && pod.Status.Phase != corev1.PodFailed {
			s.jobsWithoutPod = slices.DeleteFunc(s.jobsWithoutPod, func(job string) bool { return job == name })
		}
		if w.Kind == CronJob && IsFailingJobPod(pod) && FindContainer(&pod.Spec, container) != nil {
			s.FailingJobPods = append(s.FailingJobPods, NewReplica(pod, container))
		}
		if !w.Owns(pod) {
			continue
		}
		s.All = append(s.All, pod)
		switch {
		case kube.HasFinished(pod):
		case pod.DeletionTimestamp != nil || FindContainer(&pod.Spec, container) == nil:
			s.Others++
		default:
			s.Replicas = append(s.Replicas, NewReplica(pod, container))
		}
	}
	s.FailingJobPods = slices.DeleteFunc(s.FailingJobPods, func(pod *Replica) bool {
		return pod.KillTime().IsZero() && pod.Unschedulable() == nil // Another container was killed.
	})
	slices.SortStableFunc(s.Replicas, func(a, b *Replica) int { return cmp.Or(b.KillTime().Compare(a.KillTime()), LeaderLast(a, b)) })
	return s
}

// With returns a copy of the set that has other replicas.
func (s *Set) With(replicas ...*Replica) *Set {
	other := *s
	other.Replicas = replicas
	return &other
}

// OfFailingJobPods returns a set whose replicas are the FailingJobPods of this one.
func (s *Set) OfFailingJobPods() *Set {
	runs := &Set{Workload: s.Workload, Container: s.Container, Replicas: s.FailingJobPods}
	for _, pod := range s.FailingJobPods {
		runs.All = append(runs.All, pod.Pod)
	}
	return runs
}

// IsFailingJobPod reports whether a pod belongs to a Job, and either is unschedulable or has a container that restarts after an OOM kill.
func IsFailingJobPod(pod *corev1.Pod) bool {
	if kind, _ := OwnerOf(pod); kind != Job || !kube.IsLive(pod) {
		return false
	}
	return Unschedulable(pod) != nil || slices.ContainsFunc(kube.LongRunning(&pod.Spec), func(c *corev1.Container) bool {
		// A sidecar, or another container with a restart policy of its own, may restart even in a pod with the policy Never.
		restarts := pod.Spec.RestartPolicy != corev1.RestartPolicyNever || c.RestartPolicy != nil
		return restarts && !KillTime(kube.StatusOf(pod, c.Name)).IsZero()
	})
}

// CountReady returns how many replicas are ready.
func (s *Set) CountReady() (ready int32) {
	for _, pod := range s.Replicas {
		if pod.IsReady() {
			ready++
		}
	}
	return ready
}

// CountMissing returns how many pods the workload's controller has yet to create. For a workload that is scaled to zero, it counts the one
// pod that the workload needs to start again.
func (s *Set) CountMissing() int64 {
	return int64(max(0, max(1, int(s.Workload.Replicas))-len(s.Replicas)))
}

// LacksPod reports whether the workload's controller should have created another pod, which suggests that the API server refuses it.
func (s *Set) LacksPod() bool {
	if s.Workload.Kind == Deployment {
		return s.Workload.CreateError != ""
	}
	if s.Workload.Kind == CronJob {
		return len(s.jobsWithoutPod) > 0
	}
	// The controller may be waiting for a terminating pod to go. An ordered StatefulSet also waits for each pod to be ready.
	if s.Others > 0 || len(s.Replicas) >= int(s.Workload.Replicas) {
		return false
	}
	return !s.Workload.Ordered || s.firstUnready() == nil
}

// FindRefusal returns the message with which the API server has last refused to create a pod of the workload, or "". The events must be
// those with the reason FailedCreate.
func (s *Set) FindRefusal(events []corev1.Event) string {
	if s.Workload.CreateError != "" {
		return s.Workload.CreateError
	}
	var refusal string
	var latest time.Time
	for i := range events {
		event := &events[i]
		isOfJob := event.InvolvedObject.Kind == Job && slices.Contains(s.jobsWithoutPod, event.InvolvedObject.Name)
		isOwn := isOfJob || event.InvolvedObject.UID == s.Workload.UID
		if isOwn && !event.LastTimestamp.Time.Before(latest) {
			refusal, latest = event.Message, event.LastTimestamp.Time
		}
	}
	return refusal
}

// WaitsForEarlierPod reports whether an ordered StatefulSet would not replace a pod, as one before it is missing or not ready.
func (s *Set) WaitsForEarlierPod(pod *Replica) bool {
	if !s.Workload.Ordered {
		return false
	}
	if pod.IsReady() {
		// For a ready pod, any other replica that is missing or not ready counts, whatever its ordinal.
		return s.CountReady() < s.Workload.Replicas
	}
	return s.firstUnready() != pod
}

// firstUnready returns the pod that an ordered StatefulSet waits for before it creates another, or nil.
func (s *Set) firstUnready() *Replica {
	for ordinal := int(s.Workload.FirstOrdinal); ; ordinal++ {
		name := s.Workload.Name + "-" + strconv.Itoa(ordinal)
		i := slices.IndexFunc(s.Replicas, func(pod *Replica) bool { return pod.Name == name })
		if i < 0 {
			return nil
		}
		if !s.Replicas[i].IsReady() {
			return s.Replicas[i]
		}
	}
}

// HasOutdatedPods reports whether some pods may be from an earlier template.
func (s *Set) HasOutdatedPods() bool {
	if !s.Workload.Seen || s.Workload.RollingOut { // Until the controller has seen the latest spec, its status is out of date.
		return true
	}
	return int(s.Workload.Updated) < len(s.Replicas)
}

// Nodes returns the names of the nodes that have a replica.
func (s *Set) Nodes() map[string]bool {
	nodes := map[string]bool{}
	for _, pod := range s.Replicas {
		if pod.Spec.NodeName != "" {
			nodes[pod.Spec.NodeName] = true
		}
	}
	return nodes
}

// Declared returns the container in the template, or nil for one that a webhook injects.
func (s *Set) Declared() *corev1.Container {
	return FindContainer(&s.Workload.Template.Spec, s.Container)
}

// CountPlaced returns how many replicas have a node.
func (s *Set) CountPlaced() (placed int) {
	for _, pod := range s.Replicas {
		if pod.Spec.NodeName != "" {
			placed++
		}
	}
	return placed
}
