package plan

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxMissing is how long a pod may be missing until it counts as refused.
	maxMissing = 20 * time.Second
	// maxPending is how long a new pod may wait for a node if no cluster autoscaler says that it adds one. The agent waits twice as
	// long if it may not read the Events.
	maxPending = time.Minute
	// maxNodeStart is how long such a node may take. It is the Cluster Autoscaler's --max-node-provision-time.
	maxNodeStart = 15 * time.Minute

	// How long a size that was taken back is not tried again.
	retryNote    = time.Hour
	retryRollout = 24 * time.Hour // each attempt restarts pods
	retryLimit   = 24 * time.Hour
)

func (p *planner) newFailure(size pods.Size, why string, retryAfter time.Duration) *kube.Failure {
	return &kube.Failure{Size: size.Requirements(), Reason: why, Until: metav1.NewTime(p.now.Add(retryAfter))}
}

// recent returns nil in place of a failure that is over.
func (p *planner) recent(failure *kube.Failure) *kube.Failure {
	if failure == nil || p.now.After(failure.Until.Time) {
		return nil
	}
	return failure
}

// failure returns the size that was taken back recently, or nil. A failure for want of a node is over as soon as one has room. The
// caches cannot tell that, so a snapshot from them still has it.
func (p *planner) failure() *kube.Failure {
	failure := p.recent(cmp.Or(p.note, &kube.Note{}).Failure)
	if failure == nil || failure.NoNodeSince == nil {
		return failure
	}
	if p.failureIsOver == nil {
		p.failureIsOver = new(p.Constraints != nil && p.hasFoundRoom(failure))
	}
	if *p.failureIsOver {
		return nil
	}
	return failure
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

func describeFailure(restored corev1.ResourceRequirements, failure *kube.Failure) string {
	until := failure.Until.UTC().Format(time.RFC3339)
	if failure.NoNodeSince != nil {
		until = "a node has room, or " + until
	}
	return fmt.Sprintf("restored %s, as %s; %s is not tried again until %s", pods.SizeOf(restored), failure.Reason, pods.SizeOf(failure.Size), until)
}

// checkNotFailed refuses an amount that goes at least as far as one that was taken back. The pod is nil for new pods.
func (p *planner) checkNotFailed(pod *replica, r pods.Resource, want pods.Amount) *Action {
	failure := p.failure()
	if failure == nil {
		return nil
	}
	failed := pods.SizeOf(failure.Size)[r].Request
	direction := cmp.Compare(failed, pods.SizeOf(p.note.Size)[r].Request)
	if failed == 0 || direction == 0 {
		return nil
	}
	if cmp.Compare(want.Request, failed) == -direction {
		return nil // It stops short of what has failed.
	}
	raisesMemory := r == pods.Memory && direction > 0
	if raisesMemory && p.mayTryInPlace(pod, failure) {
		return nil
	}
	return constrain("earlier failure", "%s", describeFailure(p.note.Size, failure))
}

// mayTryInPlace reports whether a pod is so short of memory that it tries a raise which has failed elsewhere. The pod may be nil.
func (p *planner) mayTryInPlace(pod *replica, failure *kube.Failure) bool {
	if pod == nil {
		return false
	}
	return p.isShort(pod) && !failure.IsOn(pod.Spec.NodeName)
}

// lastSize returns the last size that ran before the noted one, and whether there is one that new pods can be given.
func (p *planner) lastSize() (pods.Size, bool) {
	switch note := p.note; {
	case note == nil:
		return pods.Size{}, false
	case note.Rollback != nil:
		return pods.SizeOf(*cmp.Or(note.Previous, &note.Rollback.Resources)), true
	case note.Previous != nil && pods.SizeOf(*note.Previous) != pods.SizeOf(note.Size):
		return pods.SizeOf(*note.Previous), pods.SizeOf(note.Template) != pods.SizeOf(note.Size)
	default:
		return pods.SizeOf(note.Template), pods.SizeOf(note.Template) != pods.SizeOf(note.Size)
	}
}

// observeMissingPod keeps track of how long a pod has been missing. No event says that it still is, or that it is still Pending.
func (p *planner) observeMissingPod() {
	switch {
	case !p.set.LacksPod():
		p.history.missingSince = time.Time{}
	case p.history.missingSince.IsZero() && p.Agent.watches():
		p.history.missingSince = p.now
	}
	mayBeOurFault := p.note != nil || p.Workload.Operated != nil
	cannotStart := p.set.LacksPod() || p.findPod((*replica).FindsNoRoom) != nil
	if mayBeOurFault && cannotStart {
		p.revisitAfter(2 * PollInterval)
	}
}

// isPodOverdue reports whether a pod has been missing for too long, counted from a change of its size at the earliest.
func (p *planner) isPodOverdue(changed time.Time) bool {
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

// helpReplicaStart helps a replica that cannot start. Lent CPU has been reclaimed before (reclaim.go). New pods get the last size that
// ran. If that is not enough, running pods shrink to that size (sibling.go), and only then do new pods get the size of the template.
func (p *planner) helpReplicaStart() *Action {
	return cmp.Or(p.unlessRejected(p.revertFieldRaise()), p.shrinkForSibling(), p.unlessRejected(p.unblockNewPods()))
}

var namesSize = regexp.MustCompile(`(?i)cpu|memory|resources`)

// whyNewPodsCannotStart says why new pods have to get the last size that ran, or nothing. The pod is one that finds no room, or nil.
func (p *planner) whyNewPodsCannotStart() (string, *replica) {
	if why := p.whyNewPodsAreRefused(); why != "" {
		return "new pods were refused (" + why + ")", nil
	}
	if pod := p.findPod(p.isStrandedByNote); pod != nil {
		return pod.DescribeNoRoom(), pod
	}
	return "", nil
}

// whyNewPodsAreRefused says why the API server refuses pods, if the noted size may be the cause.
func (p *planner) whyNewPodsAreRefused() string {
	fallback, ok := p.lastSize()
	if !ok || !p.isPodOverdue(p.note.Time.Time) {
		return ""
	}
	if p.note.Rollback == nil && p.Agent.Webhook != WebhookRegistered {
		return "" // New pods do not start with the noted size.
	}
	obstacle := p.checkNewPod(p.nextSize())
	why := cmp.Or(p.Workload.CreateError, obstacle.reason(), "see the events of the "+p.Workload.Kind)
	hasOtherCause := p.Workload.CreateError != "" && !namesSize.MatchString(why) // such as Pod Security
	switch {
	case obstacle == nil && p.Workload.IsCustom(): // An operator may take minutes to make a pod.
		return ""
	case obstacle == nil && hasOtherCause:
		return ""
	case strings.Contains(strings.ToLower(why), "quota") && !fallback.IsBelow(p.nextSize()): // A larger pod would not get in either.
		return ""
	case obstacle == nil && p.Shares.KeepsQuotaFor(p.Workload): // Lent CPU has been reclaimed, and the controller has yet to try again.
		return ""
	default:
		return why
	}
}

// isStrandedByNote reports whether a pod finds no node with a size from the agent, and there is a smaller one that has run.
func (p *planner) isStrandedByNote(pod *replica) bool {
	if p.note == nil || !pod.FindsNoRoom() {
		return false
	}
	failure, noted := p.failure(), pods.SizeOf(p.note.Size)
	hasFailedSize := failure != nil && pod.Size.Has(pods.SizeOf(failure.Size))
	if hasFailedSize && noted.IsBelow(pod.Size) {
		return p.isStranded(pod, time.Time{})
	}
	if fallback, ok := p.lastSize(); !ok || !fallback.IsBelow(pod.Size) {
		return false
	}
	if !pod.Size.Has(noted) {
		return p.hasEarlierFullSize(pod) && p.isStranded(pod, time.Time{})
	}
	if failure != nil { // The restored size gets its own chance.
		return p.isStranded(pod, p.note.Time.Time)
	}
	return p.isStranded(pod, time.Time{})
}

// hasEarlierFullSize reports whether a pod was created with a noted size that no node had room for, and that has changed since.
func (p *planner) hasEarlierFullSize(pod *replica) bool {
	return p.note.Ahead && pods.SizeOf(p.note.Template).IsBelow(pod.Size)
}

// unblockNewPods gives the last size that ran to new and Pending pods, if they cannot start with the noted one.
func (p *planner) unblockNewPods() *Action {
	why, stranded := p.whyNewPodsCannotStart()
	if why == "" {
		return nil
	}
	var writes []Write
	note := p.note
	if failure := p.failure(); failure == nil || !stranded.hasFailedSize(failure) {
		note, writes = p.restoreLastSize(why, stranded)
	}
	for _, pod := range p.pods {
		if !pod.FindsNoRoom() || !pod.hasFailedSize(note.Failure) {
			continue
		}
		if pods.SizeOf(note.Size).IsBelow(pod.Size) {
			writes = append(writes, p.shrinkPending(pod, pods.SizeOf(note.Size)))
		}
	}
	return write(Restored, PollInterval, describeFailure(note.Size, note.Failure), append(writes, p.withdrawAllResizes(note)...)...)
}

// hasFailedSize reports whether the pod, which may be nil, has the size of a failure.
func (r *replica) hasFailedSize(failure *kube.Failure) bool {
	return r != nil && r.Size.Has(pods.SizeOf(failure.Size))
}

// restoreLastSize returns a note with the last size that ran, and the writes that put it in force. The pod is one that finds no node,
// or nil.
func (p *planner) restoreLastSize(why string, stranded *replica) (note *kube.Note, writes []Write) {
	size, _ := p.lastSize()
	failed := pods.SizeOf(p.note.Size)
	if stranded != nil && !stranded.Size.Has(failed) {
		failed = stranded.Size
	}
	note = &kube.Note{Size: size.Requirements(), Template: p.note.Template, Failure: p.newFailure(failed, why, retryNote), LimitAlone: p.note.LimitAlone}
	if p.note.Previous != nil && pods.SizeOf(*p.note.Previous) == size { // Running pods shrink no further for a sibling.
		note.Previous = p.note.Previous
	}
	if rollback := p.note.Rollback; rollback != nil {
		note.Template, note.Failure = pods.CPUAndMemory(rollback.Resources), p.newFailure(failed, why, retryRollout)
		writes = append(writes, p.setTemplate(rollback.Resources, rollback.Revision))
	} else if stranded != nil {
		note.Failure.NoNodeSince, note.Failure.SeemedToFit = new(metav1.NewTime(p.now)), p.hasRoomElsewhere(stranded, failed)
	}
	return note, append(writes, p.setNote(note))
}

// shrinkPending gives less to a pod that has no node. Requests cannot be removed in place, nor those of init containers changed.
// Such a pod has never run, so it may also be evicted.
func (p *planner) shrinkPending(pod *replica, size pods.Size) Write {
	size = pod.Size.Overlaid(size)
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

// revertFieldRaise reverts a recent raise of the field with which a new pod is refused or finds no node.
func (p *planner) revertFieldRaise() *Action {
	f, _ := p.findField()
	if f == nil || !f.isAsRecorded() {
		return nil
	}
	if p.since(f.last.Time.Time) > retryRollout {
		return nil // The size has run for a day, so something else is wrong.
	}
	good, bad, failure := pods.SizeOf(f.last.From), pods.SizeOf(f.last.To), p.recent(f.last.Failure)
	if failure != nil {
		good, bad = bad, pods.SizeOf(failure.Size)
	}
	var why string
	var writes []Write
	isOverdue := failure == nil && p.isPodOverdue(f.last.Time.Time)
	switch pod := p.findPod(func(pod *replica) bool { return pod.Size.Has(bad) && p.isStranded(pod, time.Time{}) }); {
	case !bad.IsAbove(good):
		return nil
	case pod != nil: // Operators wait for a Pending pod rather than replace it.
		why, writes = pod.DescribeNoRoom(), []Write{p.shrinkPending(pod, good)}
	case isOverdue && p.checkNewPod(bad) != nil:
		why = "new pods were refused (" + p.checkNewPod(bad).Reason + ")"
	default:
		return nil
	}
	if failure == nil {
		failure = p.newFailure(bad, why, retryRollout)
		restored := record{From: bad.Requirements(), To: good.Requirements(), Failure: failure}
		writes = append([]Write{p.patchField(f.Field, p.setFields(f, good), restored)}, writes...)
	}
	return write(Restored, PollInterval, fmt.Sprintf("%s: %s", f, describeFailure(good.Requirements(), failure)), writes...)
}
