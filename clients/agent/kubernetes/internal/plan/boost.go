package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// booster gives new pods their startup boost, and takes it back.
type booster struct{ *facts }

// Boost returns as much of the recommendation's startup boost as the container can have in a pod that is being admitted. It returns
// nil if that is nothing, or if the boost could not be taken back in place.
func Boost(s *Snapshot, admitted *corev1.Pod, now time.Time) *kube.Boost {
	p, pod, policy := newPlanner(loadFacts(s, now)), newReplica(pods.NewReplica(admitted, s.Container)), s.Recommendation.GetStartupBoost()
	newPods := max(1, p.set.CountMissing())
	p.set, p.pods, p.isBorrowing = p.set.With(pod.Replica), []*replica{pod}, true
	if !p.booster.mayBoost(pod) {
		return nil
	}
	boosted := func(millis int64) int64 {
		return int64(min(math.Round(float64(millis)*max(1, policy.GetFactor()))+float64(policy.GetCpuMillis()), float64(size.MaxCPUMillis)))
	}
	p.target = pods.Size{pods.CPU: pod.CPU.MovedTo(pods.Amount{Request: boosted(pod.CPU.Request), Limit: boosted(pod.CPU.Limit)})}
	fitting, _ := p.fitter.fit(nil, pods.Size{pods.CPU: pod.CPU}, p.target, func(_ pods.Resource, amount pods.Amount) *Action {
		return cmp.Or(p.budgets.checkLimitRanges(pod, pods.CPU, amount), p.budgets.checkQuotas(nil, newPods, room.Raise{Resource: pods.CPU, From: pod.CPU, To: amount}),
			p.placement.checkLargestNode(pods.Size{pods.CPU: amount, pods.Memory: pod.Size[pods.Memory]}, nil))
	})
	gets := fitting[pods.CPU]
	if pod.IsGuaranteed() && gets.Request%pods.Core == 0 { // The kubelet might pin whole cores, and would not give them back.
		gets = pods.Amount{Request: gets.Request - 1, Limit: gets.Limit - 1}
	}
	if !gets.Exceeds(pod.CPU) {
		return nil
	}
	return &kube.Boost{
		Request: pod.CPU.Request, Limit: pod.CPU.Limit, BoostedRequest: gets.Request, BoostedLimit: gets.Limit,
		Seconds: int64(policy.GetDuration().AsDuration().Seconds()),
	}
}

func (b *booster) mayBoost(pod *replica) bool {
	w := b.Workload
	switch {
	case IsHeld(b.Recommendation): // The end of a boost is a resize, and a hold stops those.
		return false
	case pod.CPU.Request == 0, w.Kind == pods.CronJob, w.CheckOwnership() != nil, pod.Spec.Resources != nil, b.requireConstraints().Vertical != nil:
		return false
	case pod.Spec.NodeName != "": // Without the scheduler, a pod that does not fit fails instead of waiting.
		return false
	case pods.RestartsFor(pod.Container, pods.CPU), b.hasWholeCores(), b.note.ExtraCPUFailure() != nil:
		return false
	case pod.IsGuaranteed() && b.mayRunOnFixedCPU(pod): // It would keep the boost for its whole life.
		return false
	case pod.Spec.OS != nil && pod.Spec.OS.Name == corev1.Windows, pod.Spec.NodeSelector[corev1.LabelOSStable] == string(corev1.Windows):
		return false
	case w.Operated != nil && w.Resource() == nil: // Nobody knows what its operator does about a resize.
		return false
	default:
		return !b.Workload.RestartsStuckResizes()
	}
}

// mayRunOnFixedCPU reports whether a pod may get a node whose kubelet has kept the boost of any service.
func (b *booster) mayRunOnFixedCPU(pod *replica) bool {
	own := b.note.FixedCPUNodes()
	if b.requireConstraints().Nodes == nil {
		return len(own) > 0
	}
	return b.ledger().MayRunOnAny(pod.Replica, func(node string) bool { return slices.Contains(own, node) || b.Shares.HasFixedCPU(node) })
}

// longestStart is how long a pod that does not become ready counts as starting. A standby may never be ready, by design.
const longestStart = 10 * time.Minute

// boostEnd returns when the boost of a pod ends, and why. The time is zero while the pod has not begun to start.
func (r *replica) boostEnd() (end time.Time, why string) {
	duration := time.Duration(r.Boost.Seconds) * time.Second
	if ready := kube.Condition(r.Pod, corev1.PodReady); ready != nil {
		return ready.LastTransitionTime.Add(duration), "it has started"
	}
	if r.Status.StartTime == nil {
		return time.Time{}, ""
	}
	return r.Status.StartTime.Add(longestStart + duration), "it has not become ready in ten minutes"
}

// endBoost takes back the boost of the next pod that has started, takes too long for that, or finds no node with it. The pod's
// annotation has all that it takes, so this needs no recommendation.
func (b *booster) endBoost() *Action {
	return b.firstAction(func(pod *replica) *Action {
		if pod.Boost == nil {
			return nil
		}
		if pod.IsBoostKept {
			until, _ := kube.BoostKeptUntil(pod.Annotations)
			b.revisitAfter(until.Sub(b.now))
			return nil
		}
		end, why := pod.boostEnd()
		switch {
		case pod.FindsNoRoom():
			why = pod.DescribeNoRoom()
		case end.IsZero():
			return nil
		case end.After(b.now):
			b.revisitAfter(end.Sub(b.now))
			return nil
		}
		b.revisitAfter(BlockedInterval) // in case the API server rejects it
		change := pods.Size{pods.CPU: pod.CPU}.DescribeChange(pods.Size{pods.CPU: pod.Size[pods.CPU]})
		reason := fmt.Sprintf("ended the startup boost of the pod %s, as %s: %s", pod.Name, why, change)
		return write(EndedBoost, NextStepDelay, reason, pod.resizeCPU(pod.Size[pods.CPU]))
	})
}

// recordBoosts writes on the next pod what its kubelet has made of a resize of its boost. It has to come before the rule that withdraws
// a refused resize, after which nothing else would tell the boost from a size. A rejection is no obstacle to any size.
func (b *booster) recordBoosts() *Action {
	for _, pod := range b.pods {
		if action := pod.recordBoost(b.now); action != nil && action.Rejection(b.Rejections) == nil {
			return action
		}
	}
	return nil
}

func (r *replica) recordBoost(now time.Time) *Action {
	boost := kube.ReadBoost(r.Annotations, r.Container.Name)
	if boost == nil || r.ContainerStatus.Resources == nil {
		return nil
	}
	boosted := pods.Amount{Request: boost.BoostedRequest, Limit: boost.BoostedLimit}
	switch {
	case r.CPU == boosted: // Nobody asks for other CPU.
		return nil
	case r.GrantedCPU() != boosted:
		removal := AnnotatePod{Pod: r.Pod, Name: kube.BoostPrefix + r.Container.Name}
		return write(Recorded, NextStepDelay, "recorded that the startup boost of the pod "+r.Name+" is over", removal)
	case r.Obstacle() == nil: // The kubelet has not answered yet.
		return nil
	}
	delay := r.boostRetryDelay()
	if until, isRecorded := kube.BoostKeptUntil(r.Annotations); isRecorded && (delay == 0 || until.After(now)) {
		return nil
	}
	mark := AnnotatePod{Pod: r.Pod, Name: kube.BoostKeptAnnotation, Value: new(now.Add(delay).UTC().Format(time.RFC3339))}
	return write(Recorded, NextStepDelay, "recorded that the pod "+r.Name+" still has its startup boost", mark)
}

// boostRetryDelay returns how long to leave the CPU of a boosted pod alone after its kubelet has not made a resize.
func (r *replica) boostRetryDelay() time.Duration {
	switch {
	case !r.IsBlocked(), !r.IsSeen(), r.Obstacle().Reason != corev1.PodReasonInfeasible: // Nothing says that the boost cannot end.
		return 0
	case r.CPU.Exceeds(r.GrantedCPU()), r.Size[pods.Memory] != r.Granted[pods.Memory]: // The refusal may be about those.
		return retryFullNode
	default:
		return note.RetryFixedCPU
	}
}

// endBoosts needs no recommendation, and no hold stops it.
func (b *booster) endBoosts() *Action {
	if b.Agent.DryRun {
		return nil
	}
	if !b.Agent.MayPatchPods {
		return b.endBoost()
	}
	return first(b.recordBoosts, b.endBoost)
}
