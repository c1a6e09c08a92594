package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxMissing is how long a pod may be missing until it counts as refused.
	maxMissing = 20 * time.Second
	// maxFallbackTime is how long it takes to try all earlier sizes for a pod that is refused.
	maxFallbackTime = 3 * maxMissing
	// maxPending is how long a new pod may wait for a node if no cluster autoscaler says that it adds one. The agent waits twice as
	// long if it may not read the Events.
	maxPending = time.Minute
	// maxAnnouncement is how long Karpenter may take to announce a node in an Event. It drops Events beyond a burst, and repeats them after
	// two minutes.
	maxAnnouncement = 150 * time.Second
	// maxNodeStart is how long an announced node may take to start. It is the Cluster Autoscaler's --max-node-provision-time.
	maxNodeStart = 15 * time.Minute
)

// starter helps new pods that cannot start with a size from the agent. For example, the agent has raised the memory of new pods to 8Gi, and
// a quota that was lowered afterwards refuses them. The starter then goes back to an earlier size, and records the failure in the note (the
// agent's annotation on the workload, whose size the webhook gives to new pods).
//
// pending.go deals with pods that find no node. This file deals mainly with pods that the API server refuses. Such a pod never exists, so
// the agent has to infer the refusal:
//
//  1. findMissingSince and isPodOverdue notice that a pod has been missing for too long.
//  2. findRefusal looks for the cause, first in what the controller has reported, and then in the quotas and LimitRanges.
//  3. unblockRefusedPods chooses an earlier size, called the fallback. chooseFallback checks it by dry runs.
//  4. restoreSize writes the fallback.
//
// If the agent has set the size in an operator's custom resource, revertField takes the place of the last two stages.
type starter struct {
	*facts

	placement       *placement
	roomChecker     *roomChecker
	evictionChecker *evictionChecker
	withdrawer      *withdrawer
	fieldChanger    *fieldChanger
	templateChanger *templateChanger
}

// clearResolvedFailure returns the note without a failure whose cause is gone, so that the failed size can be tried again. There are two
// such cases:
//
//   - The agent has refused a rollout, and a person has allowed it since by removing sizeAnnotation. That annotation has the size that the
//     agent last wrote into the template. Such a refusal is recognized by the annotation's name in its message.
//   - A pod has found no node, and a node has room by now. A snapshot from the agent's caches has no nodes, so it never clears this
//     failure.
func (s *starter) clearResolvedFailure() note.Note {
	refusal, failure := s.note.ResizeFailure(), s.note.StartFailure()
	if refusal != nil && strings.Contains(refusal.Reason, sizeAnnotation) && s.Workload.Annotations[sizeAnnotation] == "" {
		return s.note.RecordRolloutAllowed()
	}
	if failure == nil || failure.NoNodeSince == nil || s.Constraints == nil || !s.hasFoundRoom(failure) {
		return s.note
	}
	return s.note.RecordRoomFound()
}

// hasFoundRoom reports whether there is room by now for a size with which a pod found no node.
func (s *starter) hasFoundRoom(failure *kube.Failure) bool {
	failed, since := pods.SizeOf(failure.Size), failure.NoNodeSince.Time
	if s.findPod(func(pod *replica) bool { return pod.Size.HasRequestsOf(failed) && pod.FindsNoRoom() }) != nil {
		return false // The scheduler still finds no node for a pod of that size.
	}
	wasResizedToIt := func(pod *replica) bool {
		return pod.AgentResizeTime.After(since) && pod.IsGranted() && !pod.Granted.IsBelow(failed)
	}
	if s.findPod(wasResizedToIt) != nil {
		return true
	}
	// Take a pod that still lacks the size and may get it, and look for a node that would take its replacement.
	pod := s.findPod(func(pod *replica) bool {
		return pod.Granted.IsBelow(failed) && s.checkEarlierRelease(pod, pods.Memory, failed[pods.Memory]) == nil
	})
	if pod == nil {
		return false
	}
	// A node that is newer than the failure always counts. Room on an older node may be an illusion: the agent may not see all pods, the
	// scheduler may have rejected a node that seemed to fit, or the room may belong to a replica that is missing, terminating or Pending.
	isAnyAway := s.set.LacksPod() || s.set.Others > 0 || s.set.CountPlaced() < len(s.pods)
	trustsOldNodes := s.requireConstraints().SeesAllPods && !failure.SeemedToFit && !isAnyAway
	counts := func(node *corev1.Node) bool { return trustsOldNodes || !node.CreationTimestamp.Time.Before(since) }
	return s.placement.findNodeWithRoom(pod, failed, counts) != nil
}

// findMissingSince returns since when the workload has lacked a pod, or zero.
func (fs *facts) findMissingSince() time.Time {
	since := fs.History.missingSince
	switch {
	// An agent that does not watch the cluster cannot tell for how long a pod has been missing.
	case !fs.Agent.watches():
		return time.Time{}
	case fs.set.LacksPod():
		return cmp.Or(since, fs.now)
	case fs.Workload.Ordered && fs.set.CountMissing() > 0 && !fs.hasPodSince(since):
		// An ordered StatefulSet tries to create a pod only while its earlier pods are ready, which may be for seconds at a time. The time
		// in between counts too, or the pod would never be overdue.
		return since
	default:
		return time.Time{}
	}
}

// hasPodSince reports whether a pod was created at a time or later.
func (fs *facts) hasPodSince(t time.Time) bool {
	return fs.findPod(func(pod *replica) bool { return !pod.CreationTimestamp.Time.Before(t.Truncate(time.Second)) }) != nil
}

// watchMissingPods schedules another step while a pod is missing or Pending. No event tells the agent that this state has lasted too long.
func (s *starter) watchMissingPods() {
	// The delays grow with the time that has passed, from a few seconds up to BlockedInterval.
	if s.set.LacksPod() {
		s.revisitAfter(min(BlockedInterval, max(2*PollInterval, s.since(s.missingSince)/10)))
	}
	// A Pending pod can have its size from the agent only through a note, or through an operator's custom resource.
	mayBeOurFault := s.note.IsStored() || s.Workload.Operated != nil
	for _, pod := range s.pods {
		if mayBeOurFault && pod.FindsNoRoom() {
			s.revisitAfter(min(BlockedInterval, max(2*PollInterval, s.since(pod.CreationTimestamp.Time)/30)))
		}
	}
}

// isPodOverdue reports whether a pod has been missing for too long. The time counts from changed, the last change of the size of new pods,
// if that is later.
func (s *starter) isPodOverdue(changed time.Time) bool {
	return s.set.LacksPod() && min(s.since(s.missingSince), s.since(changed)) > maxMissing+time.Duration(s.Workload.MinReadySeconds)*time.Second
}

// findRefusal says why the API server refuses an overdue pod, in the API server's own words where those are known. It returns "" if the pod
// may only be late.
func (s *starter) findRefusal() string {
	if words := s.set.FindRefusal(s.requireConstraints().FailedCreates); words != "" {
		return dryrun.Quote(words)
	}
	switch obstacle := s.roomChecker.checkNewPod(s.nextSize()); {
	case obstacle != nil:
		return obstacle.Reason
	case s.Workload.Kind == pods.CronJob: // Its Job may be suspended.
		return ""
	case !s.Workload.IsCustom():
		return "see the events of the " + s.Workload.Kind
	// The webhook has seen a new pod that the API server then did not create.
	case s.HasLostPod:
		return "see the log of its operator"
	default: // An operator may take minutes to make a pod.
		return ""
	}
}

// unblockRefusedPods gives new pods an earlier size while they are refused with the noted size. That size was admitted when it was noted,
// but an admission policy or a quota may have changed since.
//
// The fallbacks are the earlier sizes, the latest first and the template's last. If an admission policy refuses the pod, dry runs choose
// among them. If a quota is full, the first one that is smaller than the noted size is taken.
func (s *starter) unblockRefusedPods() *Action {
	fallbacks := s.note.Fallbacks()
	if len(fallbacks) == 0 || !s.isPodOverdue(s.note.ChangeTime()) {
		return nil
	}
	if !s.note.IsRollingOut() && s.Agent.Webhook != WebhookRegistered {
		return nil // New pods do not start with the noted size.
	}
	for _, r := range pods.Resources {
		if s.isOff(r) {
			// Sizing is turned off for this resource, so an earlier amount would be reset to the template's at once.
			fallbacks[0][r] = s.note.Size()[r]
		}
	}
	// If the latest fallback would change nothing, only the template's size is left.
	if fallbacks[0] == s.note.Size() {
		fallbacks = fallbacks[len(fallbacks)-1:]
	}
	// obstacle is the quota or LimitRange that a new pod would violate by the agent's own calculation. It has a budget if it is a quota.
	why, obstacle, fallback := s.findRefusal(), s.roomChecker.checkNewPod(s.nextSize()), fallbacks[0]
	isByPolicy := obstacle == nil
	if obstacle != nil && obstacle.budget != nil {
		// A quota is full. Admission policies are checked before quotas, so the refusal may still come from a policy.
		isByPolicy = why != obstacle.Reason && !strings.Contains(why, "exceeded quota")
		if i := slices.IndexFunc(fallbacks, func(size pods.Size) bool { return size.IsBelow(s.note.Size()) }); i >= 0 {
			fallback = fallbacks[i]
		}
	}
	switch {
	case why == "":
		return nil
	case obstacle == nil && s.hasReclaimedQuota(why):
		return nil
	case isByPolicy && !s.note.IsRollingOut():
		if fallback = s.chooseFallback(fallbacks, why); fallback == s.note.Size() {
			return nil
		}
	case obstacle != nil && obstacle.budget != nil && !fallback.IsBelow(s.note.Size()):
		// No earlier size is smaller, so the quota would refuse those too.
		return nil
	}
	return s.unlessRejected(s.restoreSize(note.CannotStart{Failed: s.note.Size(), Fallback: fallback, Reason: "new pods were refused (" + why + ")"}))
}

// chooseFallback uses dry runs to find out whether the noted size is the cause of a refusal, and returns a size with which the pod is
// admitted. It returns the noted size if the size is not the cause, or if the dry runs have not been made yet. The argument why is the
// message with which the real pod was refused.
//
// ask(size, size) asks whether a pod with exactly that size is admitted. ask(size, noted) asks how far it may go from there towards the
// noted size. If ok is false, the agent has yet to make that dry run, and decides again afterwards.
func (s *starter) chooseFallback(fallbacks []pods.Size, why string) pods.Size {
	noted := s.note.Size()
	ask := func(from, to pods.Size) (dryrun.Answer, bool) {
		return s.requireAnswer(dryrun.Question{Container: s.Container, From: from, To: to, Since: s.missingSince})
	}
	answer, ok := ask(noted, noted)
	if !ok {
		return noted
	}
	if answer.Refusal == "" {
		s.found.isMissingPodAdmitted = true
		if s.isRefusedDespiteDryRun() {
			return fallbacks[0]
		}
		return noted // The noted size is admitted by now, and the controller has yet to try again.
	}
	meetsSamePolicy := dryrun.IsQuotedIn(why, answer.Refusal)
	for _, size := range fallbacks {
		if answer, ok = ask(size, size); !ok {
			return noted
		}
		if answer.Refusal != "" {
			meetsSamePolicy = meetsSamePolicy || dryrun.IsQuotedIn(why, answer.Refusal)
			continue
		}
		// This earlier size is admitted. Keep as much of the way from there to the noted size as is admitted too.
		if part, ok := ask(size, noted); !ok || part.Size != noted {
			return cmp.Or(part.Size, noted)
		}
		return size // No policy objects to the noted size, so a quota refuses it.
	}
	if meetsSamePolicy {
		return noted // The policy that refuses the real pod refuses the dry runs too, and no earlier size helps.
	}
	// The dry runs are refused for another cause than the real pod, such as the agent's identity, so only trying a size tells.
	return fallbacks[0]
}

// isRefusedDespiteDryRun reports whether the controller has tried and failed to create a pod since the agent's dry run was first admitted.
// That happens if an admission policy exempts the agent, but not the controller.
func (s *starter) isRefusedDespiteDryRun() bool {
	since := s.History.admittedSince
	return !since.IsZero() && s.LastNewPod.After(since) && !s.hasPodSince(since)
}

// hasReclaimedQuota reports whether a quota has refused a pod, and the agent is already taking back the temporary CPU that it has lent to
// pods in the namespace. That may free enough of the quota, and the controller has yet to try again.
func (s *starter) hasReclaimedQuota(refusal string) bool {
	// This made-up loan serves only to ask whether lending is paused in the namespace.
	loan := room.Loan{Namespace: s.Workload.Namespace, Amount: pods.Amount{Request: 1, Limit: 1}}
	_, isPaused := s.LoanPauses.FindPausedPlace(loan)
	return isPaused && strings.Contains(refusal, "exceeded quota")
}

// restoreSize goes back to the fallback size of a failure: in the note, in the template if the agent has changed that, and in the pods that
// have no node.
func (s *starter) restoreSize(failure note.CannotStart) *Action {
	n := s.note.RecordCannotStart(failure)
	writes := []Write{s.setNote(n)}
	if s.note.IsRollingOut() {
		template, ok := s.templateChanger.restoreTemplate()
		if !ok {
			// Anybody who may edit the workload can write a note, so a template is not restored on the note's word alone.
			return write(Recorded, NextStepDelay, "dropped a rollback from its note that nothing confirms", s.setNote(s.note.RecordRolledOut()))
		}
		writes = []Write{template, s.setNote(n)}
	}
	for _, pod := range s.pods {
		if s.isPendingWithRaiseAbove(pod, n.Size()) {
			writes = append(writes, s.shrinkPending(pod, n.Size())...)
		}
	}
	return write(Restored, PollInterval, n.Describe(n.StartFailure()), append(writes, s.withdrawer.askForGranted()...)...)
}

// revertField reverts the agent's recent change of the size in a custom resource (sizefield.go), if a new pod is refused or finds no node
// with that size. After a revert, it still shrinks the pods that are Pending with the failed size.
func (s *starter) revertField() *Action {
	f, _ := s.findField()
	// f.last records the agent's last change of the field. If the field no longer has that value, somebody else has changed it since.
	if f == nil || !f.isAsRecorded() {
		return nil
	}
	if s.since(f.last.Time.Time) > note.RetryRollout {
		return nil // The size has run for a day, so something else is wrong.
	}
	// good is the size to go back to, and bad is the size under suspicion. If the last change was the revert itself, good is its result.
	good, bad, isReverted := pods.SizeOf(f.last.From), pods.SizeOf(f.last.To), f.last.IsRecentRevert(s.now)
	if isReverted {
		good, bad = bad, pods.SizeOf(f.last.Failure.Size)
	}
	var why string
	var writes []Write
	switch pod := s.findPod(func(pod *replica) bool {
		return pod.Size.HasRequestsOf(bad) && s.placement.isStuckPending(pod, time.Time{})
	}); {
	case pod != nil && isReverted && s.isPendingWithRaiseAbove(pod, good):
		// The note still has the larger memory too. unblockPendingPods lowers both the note and the pod.
		return nil
	case pod != nil && bad.IsAbove(good): // Operators wait for a Pending pod rather than replace it.
		why, writes = pod.DescribeNoRoom(), s.shrinkPending(pod, good)
	case !isReverted && s.mayBeRefusedBecauseOf(f):
		why = "new pods were refused (" + s.findRefusal() + ")"
	default:
		return nil
	}
	revert := *f.last
	if !isReverted {
		revert = f.last.Reverted(why, s.now)
		writes = append([]Write{patchField(s.now, f.Field, s.fieldChanger.setFields(f, good), revert)}, writes...)
	}
	return s.unlessRejected(write(Restored, PollInterval, fmt.Sprintf("%s: %s", f, revert.DescribeFailure()), writes...))
}

// mayBeRefusedBecauseOf reports whether the last change of a custom resource's size may be why a pod is refused. A revert makes the
// operator replace pods, so the agent needs evidence and does not simply try one.
func (s *starter) mayBeRefusedBecauseOf(f *sizeField) bool {
	from, to := pods.SizeOf(f.last.From), pods.SizeOf(f.last.To)
	if !s.isPodOverdue(f.last.Time.Time) {
		return false
	}
	if s.roomChecker.checkNewPod(to) != nil {
		return to.IsAbove(from)
	}
	// A pod that was created after the change shows that the new size is admitted.
	wasAdmitted := s.findPod(func(pod *replica) bool { return pod.CreationTimestamp.After(f.last.Time.Time) }) != nil
	return !wasAdmitted && s.findRefusal() != ""
}
