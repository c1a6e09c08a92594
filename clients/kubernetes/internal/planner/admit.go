package planner

import (
	"cmp"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has what the webhook asks about a new pod that has got its noted size. The snapshot needs all constraints, with the pods
// of all nodes and the new pod's volumes.

// WithoutPreemption returns as much of a container's size as makes the pod preempt no other: the noted size, the one before, or what it
// had before the webhook. The agent raises the pod in place afterwards, as far as its node has room.
func WithoutPreemption(s *Snapshot, admitted *corev1.Pod, had pods.Size, now time.Time) pods.Size {
	p, pod := newPlanner(loadFacts(s, now)), newReplica(pods.NewReplica(admitted, s.Container))
	previous, hasPrevious := p.note.Previous()
	gets := pod.Size.AtMost(had)
	count := p.countNewPods()
	if p.Workload.Ordered {
		count = 1 // The next pod comes only when this one is ready, and is judged then.
	}
	switch {
	case !p.placement.wouldPreempt(pod, count, gets, pod.Size):
		return pod.Size
	case hasPrevious && !previous.IsBelow(gets) && !p.placement.wouldPreempt(pod, count, gets, pod.Size.AtMost(previous)):
		gets = pod.Size.AtMost(previous)
	}
	if !pod.IsGuaranteed() { // A limit takes no room, and it is what prevents the next OOM kill.
		for _, r := range pods.Resources {
			if kept := (pods.Amount{Request: gets[r].Request, Limit: pod.Size[r].Limit}); p.budgets.checkLimitRanges(pod, r, kept) == nil {
				gets[r] = kept
			}
		}
	}
	return gets
}

// countNewPods returns how many pods the workload's controller is about to create, which all have to find room.
func (p *planner) countNewPods() int64 {
	switch w := p.Workload; {
	case w.Kind == pods.DaemonSet: // Each of its pods has a node of its own.
		return 1
	case w.HasReplicaSets() && p.set.HasOutdatedPods(): // By default, a rollout adds a quarter of the replicas at once.
		return max(1, p.set.CountMissing(), int64(w.Replicas+3)/4)
	default:
		return max(1, p.set.CountMissing())
	}
}

// Boost returns as much of the recommendation's startup boost as the container can have in a pod that is being admitted. It returns
// nil if that is nothing, or if the boost could not be taken back in place. The successor of a pod that has moved for temporary CPU gets
// that CPU in the same way.
func Boost(s *Snapshot, admitted *corev1.Pod, now time.Time) *kube.Boost {
	p, pod, policy := newPlanner(loadFacts(s, now)), newReplica(pods.NewReplica(admitted, s.Container)), s.Recommendation.GetStartupBoost()
	missing, atOnce, isForMove := max(1, p.set.CountMissing()), p.countNewPods(), p.booster.isMovingForCPU()
	p.set, p.pods, p.isBorrowing = p.set.With(pod.Replica), []*replica{pod}, true
	if !p.booster.mayBoost(pod) {
		return nil
	}
	boosted := func(millis int64) int64 {
		return int64(min(math.Round(float64(millis)*max(1, policy.GetFactor()))+float64(policy.GetCpuMillis()), float64(size.MaxCPUMillis)))
	}
	p.target = pods.Size{pods.CPU: pod.CPU.MovedTo(pods.Amount{Request: boosted(pod.CPU.Request), Limit: boosted(pod.CPU.Limit)})}
	if isForMove {
		p.target[pods.CPU] = p.withLentCPU(pod.Size)[pods.CPU]
	}
	fitting, _ := p.fitter.fit(nil, pods.Size{pods.CPU: pod.CPU}, p.target, func(_ pods.Resource, amount pods.Amount) *Action {
		return cmp.Or(p.budgets.checkLimitRanges(pod, pods.CPU, amount), p.budgets.checkQuotas(nil, missing, room.Raise{Resource: pods.CPU, From: pod.CPU, To: amount}),
			p.checkRoomForBoost(pod, atOnce, pod.Size.With(pods.CPU, amount)))
	})
	gets := fitting[pods.CPU]
	if pod.IsGuaranteed() && gets.Request%pods.Core == 0 { // The kubelet might pin whole cores, and would not give them back.
		gets = lessAMillicore(gets)
	}
	if !gets.Exceeds(pod.CPU) {
		return nil
	}
	return &kube.Boost{
		Request: pod.CPU.Request, Limit: pod.CPU.Limit, BoostedRequest: gets.Request, BoostedLimit: gets.Limit,
		Seconds: int64(policy.GetDuration().AsDuration().Seconds()), IsForMove: isForMove,
	}
}

// checkRoomForBoost keeps a boost from making one of a number of new pods Pending. An autoscaler would order a node for such a pod, and
// the scheduler might preempt another, before the agent could end the boost.
func (p *planner) checkRoomForBoost(pod *replica, count int64, boosted pods.Size) *Action {
	noRoom, known := refuse("no node is known to have room"), p.requireConstraints()
	switch {
	case !pod.Size.IsBelow(boosted): // A limit takes no room.
		return nil
	case !known.SeesAllPods && room.MayPreempt(pod.Pod), p.placement.wouldPreempt(pod, count, pod.Size, boosted):
		return noRoom
	case p.booster.isMovingForCPU(): // The gate has decided that this pod may wait for a node.
		return nil
	case !known.SeesAllPods && p.placement.canAddNode(pod, boosted):
		return noRoom
	case !p.placement.requirePlacer(pod).HasRoomForMore(count, pod.TotalSize(pod.Size), pod.TotalSize(boosted)):
		return noRoom
	default:
		return nil
	}
}

func lessAMillicore(cpu pods.Amount) pods.Amount {
	return pods.Amount{Request: cpu.Request - 1, Limit: max(0, cpu.Limit-1)}
}
