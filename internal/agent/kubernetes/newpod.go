package kubernetes

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file has the parts of the webhook's answer that depend on where a new pod can run.

// readForNewPod returns a snapshot with all that decides which nodes take a new pod. It begins with readPodsAndNodes or readCluster.
// After an error, the snapshot has what the caches know.
func (a *admission) readForNewPod(ctx context.Context, w *pods.Workload, pod *corev1.Pod, container string, read func(*step, context.Context) error) (*plan.Snapshot, error) {
	s := a.stepFor(plan.Service{Workload: w, Container: container, Recommendation: a.recommendationsOf(w)[container]})
	s.isAdmitting = true
	err := read(s, ctx)
	if cached := a.cachesOf(w.Namespace); err != nil && cached != nil {
		s.Pods, _ = cached.listPods(ctx, w) // It fails only for an unknown index.
		_ = s.readNodes(ctx)                // After an error, they are those of the last list.
	}
	var claims []string
	for i := range pod.Spec.Volumes {
		if claim := pod.Spec.Volumes[i].PersistentVolumeClaim; claim != nil {
			claims = append(claims, claim.ClaimName)
		}
	}
	s.readVolumes(ctx, claims)
	s.readAllPods()
	return &s.Snapshot, err
}

// readPodsAndNodes is the part of readCluster that the scheduler goes by.
func (s *step) readPodsAndNodes(ctx context.Context) (err error) {
	s.Constraints = &plan.Constraints{}
	s.Pods, err = s.actuator.listPods(ctx, s.Workload)
	if err != nil {
		return err
	}
	return s.readNodes(ctx)
}

// sizesWithoutPreemption returns a smaller size for each container whose noted size might make a new pod preempt another.
func (a *admission) sizesWithoutPreemption(ctx context.Context, w *pods.Workload, pod *corev1.Pod) map[string]pods.Size {
	if !room.MayPreempt(pod) {
		return nil
	}
	sizes := map[string]pods.Size{}
	for _, container := range kube.LongRunning(&pod.Spec) {
		noted, had := pod.DeepCopy(), pods.SizeOf(container.Resources)
		note.AdmitPod(w, noted, sizes, time.Now())
		gets := pods.SizeOf(pods.FindContainer(&noted.Spec, container.Name).Resources)
		if !had.IsBelow(gets) {
			continue
		}
		snapshot, err := a.readForNewPod(ctx, w, noted, container.Name, (*step).readPodsAndNodes)
		if err != nil {
			a.actuator.Logger.WarnContext(ctx, "only the caches tell whether a new pod would preempt others", "workload", w.String(), "error", err)
		}
		sizes[container.Name] = plan.WithoutPreemption(snapshot, noted, had, time.Now())
	}
	return sizes
}
