package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

const (
	// maxMissing is how long a pod may be missing until it counts as refused.
	maxMissing = 20 * time.Second
	// maxPending is how long a new pod may wait for a node if no cluster autoscaler says that it adds one. The agent waits twice as
	// long if it may not read the Events.
	maxPending = time.Minute
	// maxNodeStart is how long such a node may take. It is the Cluster Autoscaler's --max-node-provision-time.
	maxNodeStart = 15 * time.Minute
	// maxJobBackoff is the longest time until the controller of a Job tries again. Other controllers do so when the note changes.
	maxJobBackoff = time.Minute
	// maxRefusalLength is how many characters of a refusal are quoted.
	maxRefusalLength = 600
)

// reviewFailure ends a failure for want of a node as soon as one has room. The caches cannot tell that.
func (p *planner) reviewFailure() {
	failure := p.note.Failure()
	if failure == nil || failure.NoNodeSince == nil || p.Constraints == nil {
		return
	}
	if p.hasFoundRoom(failure) {
		p.note = p.note.RecordFailureOver()
	}
}

// hasFoundRoom reports whether there is room by now for a size with which a pod found no node.
func (p *planner) hasFoundRoom(failure *kube.Failure) bool {
	failed, since := pods.SizeOf(failure.Size), failure.NoNodeSince.Time
	if p.findPod(func(pod *replica) bool { return pod.Size.Has(failed) && pod.FindsNoRoom() }) != nil {
		return false // The scheduler says that there is none.
	}
	hasGotIt := func(pod *replica) bool { return pod.OwnResize.After(since) && !pod.Granted.IsBelow(failed) }
	if p.findPod(hasGotIt) != nil {
		return true
	}
	pod := p.findPod(func(pod *replica) bool { return pod.Granted.IsBelow(failed) })
	if pod == nil {
		return false
	}
	canTell := p.constraints().SeesAllPods && !failure.SeemedToFit
	return p.findNodeWithRoom(pod, failed, func(node *corev1.Node) bool { return canTell || !node.CreationTimestamp.Time.Before(since) }) != nil
}

// observeMissingPod keeps track of how long a pod has been missing. No event says that it still is, or that it is still Pending.
func (p *planner) observeMissingPod() {
	switch {
	case !p.set.LacksPod():
		p.history.missingSince = time.Time{}
	case p.history.missingSince.IsZero() && p.Agent.watches():
		p.history.missingSince = p.now
	}
	if p.set.LacksPod() {
		p.revisitAfter(min(BlockedInterval, max(2*PollInterval, p.since(p.history.missingSince)/10)))
	}
	mayBeOurFault := p.note.IsStored() || p.Workload.Operated != nil
	if mayBeOurFault && p.findPod((*replica).FindsNoRoom) != nil {
		p.revisitAfter(2 * PollInterval)
	}
}

// isPodOverdue reports whether a pod has been missing for too long, counted from a change of its size at the earliest.
func (p *planner) isPodOverdue(changed time.Time) bool {
	if p.Workload.Kind == pods.CronJob && p.since(changed) < maxMissing+maxJobBackoff {
		return false
	}
	return p.set.LacksPod() && min(p.since(p.history.missingSince), p.since(changed)) > maxMissing+time.Duration(p.Workload.MinReadySeconds)*time.Second
}

// isStranded reports whether a pod has found no room for too long, counted from a time at the earliest, and no node is on its way.
func (p *planner) isStranded(pod *replica, from time.Time) bool {
	if !pod.FindsNoRoom() {
		return false
	}
	waited := min(p.since(pod.Unschedulable().LastTransitionTime.Time), p.since(from))
	if waited < maxPending {
		return false
	}
	scaleUps := p.constraints().ScaleUps
	if scaleUps == nil {
		return waited >= 2*maxPending
	}
	return p.since(scaleUps[pod.UID]) > maxNodeStart
}

// findRefusal says why the API server refuses a pod that is overdue, in its own words where those are known. It returns "" if the pod may
// only be late.
func (p *planner) findRefusal() string {
	if words := p.set.FindRefusal(p.constraints().FailedCreates); words != "" {
		return model.ValidText(strings.Join(strings.Fields(words), " "), maxRefusalLength)
	}
	switch obstacle := p.checkNewPod(p.nextSize()); {
	case obstacle != nil:
		return obstacle.Reason
	case p.Workload.Kind == pods.CronJob: // Its Job may be suspended.
		return ""
	case !p.Workload.IsCustom():
		return "see the events of the " + p.Workload.Kind
	case p.HasLostPod:
		return "see the log of its operator"
	default: // An operator may take minutes to make a pod.
		return ""
	}
}

// unblockRefusedPods gives new pods an earlier size while they are refused with the agent's. The words of a refusal are free text, so
// only trying tells whether the size is the cause.
func (p *planner) unblockRefusedPods() *Action {
	fallbacks, changed := p.note.Fallbacks(), p.note.Changed()
	if denial := p.note.Denial(); denial != nil && denial.Time.After(changed) {
		changed = denial.Time.Time
	}
	if len(fallbacks) == 0 || !p.isPodOverdue(changed) {
		return nil
	}
	if !p.note.IsRollingOut() && p.Agent.Webhook != WebhookRegistered {
		return nil // New pods do not start with the noted size.
	}
	why, obstacle := p.findRefusal(), p.checkNewPod(p.nextSize())
	switch {
	case why == "":
		return nil
	case obstacle == nil && p.Shares.KeepsQuotaFor(p.Workload): // Lent CPU has been reclaimed, and the controller has yet to try again.
		return nil
	case obstacle == nil && !p.note.IsRollingOut():
		return p.unlessRejected(p.tryAdmittedSize(why))
	case obstacle != nil && obstacle.budget != nil && !fallbacks[0].IsBelow(p.note.Size()): // A quota admits no larger pod either.
		return nil
	default: // A quota or a LimitRange forbids the size in place too.
		return p.unlessRejected(p.restoreSize(note.CannotStart{Failed: p.note.Size(), Fallback: fallbacks[0], Reason: "new pods were refused (" + why + ")"}))
	}
}

// tryAdmittedSize has new pods start with the next size that may get in. The service keeps its size, so they are resized in place.
func (p *planner) tryAdmittedSize(why string) *Action {
	n := p.note.RecordDenial(why, func(size pods.Size) bool { return p.checkNewPod(size) == nil })
	switch n.SizeAtStart() {
	case p.nextSize():
		return nil
	case n.Size():
		return write(Restored, PollInterval, fmt.Sprintf("new pods get %s again, as they are refused with other sizes too (%s)", n.Size(), why), p.setNote(n))
	default:
		return write(Restored, PollInterval, describeDenial(n), p.setNote(n))
	}
}

func describeDenial(n note.Note) string {
	return fmt.Sprintf("new pods were refused (%s), so they start with %s instead of %s until %s",
		n.Denial().Reason, n.SizeAtStart(), n.Size(), n.Denial().Until.UTC().Format(time.RFC3339))
}

// unblockPendingPods gives less to the next pod that finds no node with a size from the agent: what new pods get by now, then the last
// size that ran, and last that of the template. Before that last step, running pods shrink for it (sibling.go).
func (p *planner) unblockPendingPods() *Action {
	return p.firstAction(func(pod *replica) *Action {
		if p.hasGivenMoreThan(pod, p.nextSize()) && p.isStranded(pod, time.Time{}) {
			why := fmt.Sprintf("gave the pod %s the %s of new pods, as %s", pod.Name, p.nextSize(), pod.DescribeNoRoom())
			return write(Restored, PollInterval, why, p.shrinkPending(pod, p.nextSize()))
		}
		fallbacks := p.note.Fallbacks()
		i := slices.IndexFunc(fallbacks, func(size pods.Size) bool { return p.hasGivenMoreThan(pod, size) })
		if i < 0 || !p.isStranded(pod, pod.OwnResize) { // Each size gets its own chance.
			return nil
		}
		failed := p.note.Size().AtMost(pod.Size)
		return p.restoreSize(note.CannotStart{
			Failed: failed, Fallback: failed.AtMost(fallbacks[i]), Reason: pod.DescribeNoRoom(),
			FoundNoNode: true, SeemedToFit: p.hasRoomElsewhere(pod, failed),
		})
	})
}

// hasGivenMoreThan reports whether a pod finds no node, and requests more than a size because of the agent.
func (p *planner) hasGivenMoreThan(pod *replica, size pods.Size) bool {
	return pod.FindsNoRoom() && slices.ContainsFunc(pods.Resources, func(r pods.Resource) bool {
		return pod.Size[r].Request > size[r].Request && p.note.HasGiven(r, pod.Size[r])
	})
}

// restoreSize puts an earlier size in force: in the note, in the template if the agent has changed that, and in pods without a node.
func (p *planner) restoreSize(failure note.CannotStart) *Action {
	n := p.note.RecordCannotStart(failure)
	writes := []Write{p.setNote(n)}
	if rollback := p.note.Rollback(); rollback != nil {
		writes = []Write{p.setTemplate(rollback.Resources, rollback.Revision), p.setNote(n)}
	}
	for _, pod := range p.pods {
		if p.hasGivenMoreThan(pod, n.Size()) {
			writes = append(writes, p.shrinkPending(pod, n.Size()))
		}
	}
	return write(Restored, PollInterval, n.DescribeFailure(), append(writes, p.askForGranted()...)...)
}

// shrinkPending gives less to a pod that has no node. Requests cannot be removed in place, nor those of init containers changed.
// Such a pod has never run, so it may also be evicted.
func (p *planner) shrinkPending(pod *replica, size pods.Size) Write {
	size = pod.Size.AtMost(pod.Size.Resized(size))
	keepsMore := func(r pods.Resource) bool {
		return pod.Total(r, size[r]).Request > p.successor(pod).Total(r, size[r]).Request
	}
	if size == pod.Size || slices.ContainsFunc(pods.Resources, keepsMore) {
		return EvictPod{Pod: pod.Pod}
	}
	if resize := pod.resize(size); !isImpossibleInPlace(p.Rejections[resize.ID()]) {
		return resize
	}
	return EvictPod{Pod: pod.Pod}
}

// revertField reverts a recent change of the field with which a new pod is refused or finds no node.
func (p *planner) revertField() *Action {
	f, _ := p.findField()
	if f == nil || !f.isAsRecorded() {
		return nil
	}
	if p.since(f.last.Time.Time) > note.RetryRollout {
		return nil // The size has run for a day, so something else is wrong.
	}
	good, bad, isReverted := pods.SizeOf(f.last.From), pods.SizeOf(f.last.To), f.last.IsRecentRevert(p.now)
	if isReverted {
		good, bad = bad, pods.SizeOf(f.last.Failure.Size)
	}
	var why string
	var writes []Write
	switch pod := p.findPod(func(pod *replica) bool { return pod.Size.Has(bad) && p.isStranded(pod, time.Time{}) }); {
	case pod != nil && bad.IsAbove(good): // Operators wait for a Pending pod rather than replace it.
		why, writes = pod.DescribeNoRoom(), []Write{p.shrinkPending(pod, good)}
	case !isReverted && p.isRefusedFor(f):
		why = "new pods were refused (" + p.findRefusal() + ")"
	default:
		return nil
	}
	revert := *f.last
	if !isReverted {
		revert = f.last.Reverted(why, p.now)
		writes = append([]Write{p.patchField(f.Field, p.setFields(f, good), revert)}, writes...)
	}
	return p.unlessRejected(write(Restored, PollInterval, fmt.Sprintf("%s: %s", f, revert.DescribeFailure()), writes...))
}

// isRefusedFor reports whether the last change of a field may be why a pod is refused. A revert replaces pods, so it is no mere trial.
func (p *planner) isRefusedFor(f *field) bool {
	from, to := pods.SizeOf(f.last.From), pods.SizeOf(f.last.To)
	if !p.isPodOverdue(f.last.Time.Time) {
		return false
	}
	if p.checkNewPod(to) != nil {
		return to.IsAbove(from)
	}
	wasAdmitted := p.findPod(func(pod *replica) bool { return pod.CreationTimestamp.After(f.last.Time.Time) }) != nil
	return !wasAdmitted && p.findRefusal() != ""
}
