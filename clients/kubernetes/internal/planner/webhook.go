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

// The agent's admission webhook calls this file while a pod is being created, after it has given the pod the noted size (the size for new
// pods in the agent's annotation on the workload). The functions decide whether the pod must start smaller so that it preempts no other
// pod, and how much extra CPU it gets for its start.
//
// Elsewhere the planner may ask the agent to read more and to call it again. These functions cannot, so the snapshot must have all
// Constraints, including the pods of all nodes and the new pod's volumes.

// WithoutPreemption returns a size for the container with which the new pod preempts no other pod. It tries the noted size, then the
// previous noted size, and last the original size, which the container had before the webhook changed it. The agent raises the pod in place
// afterwards, as far as its node has room.
func WithoutPreemption(s *Snapshot, newPod *corev1.Pod, original pods.Size, now time.Time) pods.Size {
	p, pod := newPlanner(loadFacts(s, now)), newReplica(pods.NewReplica(newPod, s.Container))
	previous, hasPrevious := p.note.Previous()
	allowed := pod.Size.AtMost(original)
	count := p.countNewPods()
	if p.Workload.Ordered {
		count = 1 // The StatefulSet creates the next pod only when this one is ready, and that pod gets its own check.
	}
	switch {
	case !p.placement.wouldPreempt(pod, count, allowed, pod.Size):
		return pod.Size
	// The previous size is worth trying only if it is at least the original one.
	case hasPrevious && !previous.IsBelow(allowed) && !p.placement.wouldPreempt(pod, count, allowed, pod.Size.AtMost(previous)):
		allowed = pod.Size.AtMost(previous)
	}
	if !pod.IsGuaranteed() { // Keep the noted limits: a limit takes no room on a node, and it is what prevents the next OOM kill.
		for _, r := range pods.Resources {
			withNotedLimit := pods.Amount{Request: allowed[r].Request, Limit: pod.Size[r].Limit}
			if p.roomChecker.checkLimitRanges(pod, r, withNotedLimit) == nil {
				allowed[r] = withNotedLimit
			}
		}
	}
	return allowed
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

// Boost returns the startup boost (extra CPU while a pod starts) for the container of a pod that is being admitted. That is as much of the
// recommendation's boost as LimitRanges, quotas and nodes allow. It returns nil if they allow nothing, or if the boost could not be taken
// back in place.
//
// If the pod replaces one that was evicted to get temporary CPU for a surge of load, the boost is that temporary CPU.
func Boost(s *Snapshot, newPod *corev1.Pod, now time.Time) *kube.Boost {
	p, pod := newPlanner(loadFacts(s, now)), newReplica(pods.NewReplica(newPod, s.Container))
	policy := s.Recommendation.GetStartupBoost()
	missing, newPods, isForMove := max(1, p.set.CountMissing()), p.countNewPods(), p.booster.isMovingForCPU()
	// From here on, the planner sees the new pod as the only replica, and knows that the CPU which it fits is only lent (isBorrowing).
	p.set, p.pods, p.isBorrowing = p.set.With(pod.Replica), []*replica{pod}, true
	if !p.booster.mayBoost(pod) {
		return nil
	}
	// The policy multiplies the CPU by a factor, and adds a fixed amount.
	boosted := func(millis int64) int64 {
		return int64(min(math.Round(float64(millis)*max(1, policy.GetFactor()))+float64(policy.GetCpuMillis()), float64(size.MaxCPUMillis)))
	}
	p.target = pods.Size{pods.CPU: pod.CPU.MovedTo(pods.Amount{Request: boosted(pod.CPU.Request), Limit: boosted(pod.CPU.Limit)})}
	if isForMove {
		p.target[pods.CPU] = p.withLentCPU(pod.Size)[pods.CPU]
	}
	// fit cuts the boost to an amount that passes these checks.
	fitting, _ := p.fitter.fit(nil, pods.Size{pods.CPU: pod.CPU}, p.target, func(_ pods.Resource, amount pods.Amount) *Action {
		return cmp.Or(p.roomChecker.checkLimitRanges(pod, pods.CPU, amount),
			p.roomChecker.checkQuotas(nil, missing, room.Raise{Resource: pods.CPU, From: pod.CPU, To: amount}),
			p.checkRoomForBoost(pod, newPods, pod.Size.With(pods.CPU, amount)))
	})
	cpu := fitting[pods.CPU]
	// The kubelet's static CPU manager gives exclusive cores to a Guaranteed pod that requests whole cores, and would not take them back. A
	// fractional request avoids that.
	if pod.IsGuaranteed() && cpu.Request%pods.Core == 0 {
		cpu = minusOneMillicore(cpu)
	}
	if !cpu.Exceeds(pod.CPU) {
		return nil
	}
	return &kube.Boost{
		Request: pod.CPU.Request, Limit: pod.CPU.Limit, BoostedRequest: cpu.Request, BoostedLimit: cpu.Limit,
		Seconds: int64(policy.GetDuration().AsDuration().Seconds()), IsForMove: isForMove,
	}
}

// checkRoomForBoost refuses a boost that might leave one of count new pods Pending. An autoscaler would order a node for such a pod, and
// the scheduler might preempt another pod, before the agent could end the boost.
func (p *planner) checkRoomForBoost(pod *replica, count int64, boosted pods.Size) *Action {
	noRoom, known := refuse("no node is known to have room"), p.requireConstraints()
	switch {
	case !pod.Size.IsBelow(boosted): // The boost raises only the limit, which takes no room on a node.
		return nil
	case !known.SeesAllPods && room.MayPreempt(pod.Pod), p.placement.wouldPreempt(pod, count, pod.Size, boosted):
		return noRoom
	case p.booster.isMovingForCPU(): // Before it evicted the old pod, the agent decided that this one may wait for a node.
		return nil
	// The agent cannot tell what is free, and an autoscaler would order a node if the pod did not fit.
	case !known.SeesAllPods && p.placement.canAddNode(pod, boosted):
		return noRoom
	case !p.placement.requirePlacer(pod).HasRoomForMore(count, pod.TotalSize(pod.Size), pod.TotalSize(boosted)):
		return noRoom
	default:
		return nil
	}
}

// minusOneMillicore lowers the request, and the limit if there is one, by one millicore.
func minusOneMillicore(cpu pods.Amount) pods.Amount {
	return pods.Amount{Request: cpu.Request - 1, Limit: max(0, cpu.Limit-1)}
}
