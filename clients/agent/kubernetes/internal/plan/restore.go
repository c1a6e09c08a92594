package plan

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	// maxMissing is how long a pod may be missing until it counts as refused.
	maxMissing = 20 * time.Second
	// maxQuotaLag is how long a quota may take to count what a pod has given back.
	maxQuotaLag = 20 * time.Second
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

func (p *planner) newFailure(size Size, why string, retryAfter time.Duration) *kube.Failure {
	return &kube.Failure{Size: size.requirements(), Reason: why, Until: metav1.NewTime(p.now.Add(retryAfter))}
}

// recent returns nil in place of a failure that is over.
func (p *planner) recent(failure *kube.Failure) *kube.Failure {
	if failure == nil || p.now.After(failure.Until.Time) {
		return nil
	}
	return failure
}

// failure returns the size that was taken back recently, or nil.
func (p *planner) failure() *kube.Failure { return p.recent(cmp.Or(p.note, &kube.Note{}).Failure) }

func describeFailure(restored corev1.ResourceRequirements, failure *kube.Failure) string {
	return fmt.Sprintf("restored %s, as %s; %s is not tried again until %s", SizeOf(restored), failure.Reason, SizeOf(failure.Size),
		failure.Until.UTC().Format(time.RFC3339))
}

// checkNotFailed refuses an amount that goes at least as far as one that was taken back. The pod is nil for new pods. One that is
// short of memory may try in place, unless its own node has refused.
func (p *planner) checkNotFailed(pod *replica, r Resource, want Amount) *Action {
	failure := p.failure()
	if failure == nil {
		return nil
	}
	failed := SizeOf(failure.Size)[r].Request
	direction := cmp.Compare(failed, SizeOf(p.note.Size)[r].Request)
	mayTry := pod != nil && r == Memory && direction > 0 && p.isShort(pod) && !failure.IsOn(pod.Spec.NodeName)
	if failed == 0 || direction == 0 || cmp.Compare(want.Request, failed) == -direction || mayTry {
		return nil
	}
	return constrain("earlier failure", "%s", describeFailure(p.note.Size, failure))
}

// fallback returns the last size that ran before the noted one, and whether there is one that new pods can be given.
func (p *planner) fallback() (Size, bool) {
	switch note := p.note; {
	case note == nil:
		return Size{}, false
	case note.Rollback != nil:
		return SizeOf(*cmp.Or(note.Previous, &note.Rollback.Resources)), true
	case note.Previous != nil && SizeOf(*note.Previous) != SizeOf(note.Size):
		return SizeOf(*note.Previous), SizeOf(note.Template) != SizeOf(note.Size)
	default:
		return SizeOf(note.Template), SizeOf(note.Template) != SizeOf(note.Size)
	}
}

// lacksPod reports whether the workload's controller should have created another pod.
func (p *planner) lacksPod() bool {
	if p.Workload.Kind == Deployment {
		return p.Workload.createError != ""
	}
	return p.otherPods == 0 && len(p.pods) < int(p.Workload.replicas) && (!p.Workload.ordered || p.firstUnready() == nil)
}

// observeMissingPod keeps track of how long a pod has been missing. No event says that it still is, or that it is still Pending.
func (p *planner) observeMissingPod() {
	switch {
	case !p.lacksPod():
		p.history.missingSince = time.Time{}
	case p.history.missingSince.IsZero() && p.Agent.watches():
		p.history.missingSince = p.now
	}
	hasExtra := p.findPod(func(pod *replica) bool { return pod.hasExtra }) != nil
	if (p.note != nil || p.Workload.Operated != nil || hasExtra) && (p.lacksPod() || p.findPod((*replica).findsNoRoom) != nil) {
		p.revisitAfter(2 * PollInterval)
	}
}

// isPodOverdue reports whether a pod has been missing for too long, counted from a change of its size at the earliest.
func (p *planner) isPodOverdue(changed time.Time) bool {
	return p.lacksPod() && min(p.since(p.history.missingSince), p.since(changed)) > maxMissing+time.Duration(p.Workload.minReadySeconds)*time.Second
}

// firstUnready returns the pod that an ordered StatefulSet waits for before it creates another, or nil.
func (p *planner) firstUnready() *replica {
	for ordinal := int(p.Workload.firstOrdinal); ; ordinal++ {
		name := p.Workload.Name + "-" + strconv.Itoa(ordinal)
		if pod := p.findPod(func(pod *replica) bool { return pod.Name == name }); pod == nil || !pod.isReady() {
			return pod
		}
	}
}

// findsNoRoom reports whether the scheduler finds no node with enough of a resource for the pod. Only the message says so.
func (r *replica) findsNoRoom() bool {
	return r.unschedulable() != nil && strings.Contains(r.unschedulable().Message, "Insufficient")
}

func (r *replica) describeNoRoom() string {
	return fmt.Sprintf("no node had room for the pod %s (%s)", r.Name, r.unschedulable().Message)
}

// isStranded reports whether a pod has found no room for too long, counted from a time at the earliest, and no node is on its way.
func (p *planner) isStranded(pod *replica, from time.Time) bool {
	if !pod.findsNoRoom() {
		return false
	}
	waited := min(p.since(pod.unschedulable().LastTransitionTime.Time), p.since(from))
	if waited < maxPending {
		return false
	}
	scaleUps := p.constraints().ScaleUps
	return (scaleUps != nil || waited >= 2*maxPending) && p.since(scaleUps[pod.UID]) > maxNodeStart
}

// restoreReplica helps a replica that cannot start. Extra CPU goes first, and then new pods get the last size that ran. If that is
// not enough, running pods give back what the agent has added to that size, and only then do new pods fall back to the template.
func (p *planner) restoreReplica() *Action {
	return cmp.Or(p.yieldExtraCPU(), p.unlessRejected(p.restoreField()), p.giveBack(), p.unlessRejected(p.restoreNote()))
}

var namesSize = regexp.MustCompile(`(?i)cpu|memory|resources`)

// restoreReason says why new pods have to get the last size that ran, or nothing. The pod is one that finds no room, or nil.
func (p *planner) restoreReason() (string, *replica) {
	fallback, ok := p.fallback()
	if ok && p.isPodOverdue(p.note.Time.Time) && (p.note.Rollback != nil || p.Agent.Webhook == WebhookRegistered) {
		obstacle := p.checkNewPod(p.nextSize())
		why := cmp.Or(p.Workload.createError, obstacle.reason(), "see the events of the "+p.Workload.Kind)
		switch {
		case obstacle == nil && p.Workload.IsCustom(): // An operator may take minutes to make a pod.
		case obstacle == nil && p.Workload.createError != "" && !namesSize.MatchString(why): // such as Pod Security
		case strings.Contains(strings.ToLower(why), "quota") && !fallback.isBelow(p.nextSize()): // A larger pod would not get in either.
		default:
			return "new pods were refused (" + why + ")", nil
		}
	}
	failure := p.failure()
	pod := p.findPod(func(pod *replica) bool {
		switch {
		case failure != nil && pod.size.Has(SizeOf(failure.Size)) && SizeOf(p.note.Size).isBelow(pod.size):
			return p.isStranded(pod, time.Time{})
		case !ok || !pod.size.Has(SizeOf(p.note.Size)) || !fallback.isBelow(pod.size):
			return false
		case failure != nil: // The restored size gets its own chance.
			return p.isStranded(pod, p.note.Time.Time)
		default:
			return p.isStranded(pod, time.Time{})
		}
	})
	if pod == nil {
		return "", nil
	}
	return pod.describeNoRoom(), pod
}

// restoreNote gives that size to new and Pending pods.
func (p *planner) restoreNote() *Action {
	why, stranded := p.restoreReason()
	if why == "" {
		return nil
	}
	var writes []Write
	note := p.note
	if stranded == nil || stranded.size.Has(SizeOf(note.Size)) {
		size, _ := p.fallback()
		note = &kube.Note{Size: size.requirements(), Template: note.Template, Failure: p.newFailure(SizeOf(note.Size), why, retryNote)}
		if p.note.Previous != nil && SizeOf(*p.note.Previous) == size { // Running pods give back no more than down to that.
			note.Previous = p.note.Previous
		}
		if rollback := p.note.Rollback; rollback != nil {
			note.Template, note.Failure = cpuAndMemory(rollback.Resources), p.newFailure(SizeOf(p.note.Size), why, retryRollout)
			writes = append(writes, p.setTemplate(rollback.Resources, rollback.Revision))
		}
		writes = append(writes, p.setNote(note))
	}
	for _, pod := range p.pods {
		if pod.findsNoRoom() && pod.size.Has(SizeOf(note.Failure.Size)) && SizeOf(note.Size).isBelow(pod.size) {
			writes = append(writes, p.shrinkPending(pod, SizeOf(note.Size)))
		}
	}
	return write(Restored, PollInterval, describeFailure(note.Size, note.Failure), append(writes, p.revertResizes(note)...)...)
}

// shrinkPending gives less to a pod that has no node. Requests cannot be removed in place, nor those of init containers changed.
// Such a pod has never run, so it may also be evicted.
func (p *planner) shrinkPending(pod *replica, size Size) Write {
	size = pod.size.overlaid(size)
	keepsMore := func(r Resource) bool {
		return pod.total(r, size[r]).Request > p.successor(pod).total(r, size[r]).Request
	}
	if resize := pod.resize(size); size != pod.size && !slices.ContainsFunc(resources, keepsMore) && !isImpossibleInPlace(p.Rejections[resize.ID()]) {
		return resize
	}
	return EvictPod{Pod: pod.Pod}
}

// restoreField takes back a recent raise of the field with which a new pod is refused or finds no node.
func (p *planner) restoreField() *Action {
	f, _ := p.findField()
	if f == nil || !f.isAsRecorded() || p.since(f.last.Time.Time) > retryRollout {
		return nil
	}
	good, bad, failure := SizeOf(f.last.From), SizeOf(f.last.To), p.recent(f.last.Failure)
	if failure != nil {
		good, bad = bad, SizeOf(failure.Size)
	}
	var why string
	var writes []Write
	switch pod := p.findPod(func(pod *replica) bool { return pod.size.Has(bad) && p.isStranded(pod, time.Time{}) }); {
	case !bad.isAbove(good):
		return nil
	case pod != nil: // Operators wait for a Pending pod rather than replace it.
		why, writes = pod.describeNoRoom(), []Write{p.shrinkPending(pod, good)}
	case failure == nil && p.isPodOverdue(f.last.Time.Time) && p.checkNewPod(bad) != nil:
		why = "new pods were refused (" + p.checkNewPod(bad).Reason + ")"
	default:
		return nil
	}
	if failure == nil {
		failure = p.newFailure(bad, why, retryRollout)
		restored := record{From: bad.requirements(), To: good.requirements(), Failure: failure}
		writes = append([]Write{p.patchField(f.Field, p.setFields(f, good), restored)}, writes...)
	}
	return write(Restored, PollInterval, fmt.Sprintf("%s: %s", f, describeFailure(good.requirements(), failure)), writes...)
}

// findShortage returns the budget that keeps a replica from running although it has the last size that ran, and says which replica.
// For one that finds no node, the budget stands for all nodes.
func (p *planner) findShortage(previous Size) (*budget, string) {
	if p.countMissing() > 0 && p.isPodOverdue(time.Time{}) && (!previous.isBelow(p.nextSize()) || p.Agent.Webhook != WebhookRegistered) {
		if obstacle := p.checkNewPod(previous); obstacle != nil && obstacle.budget != nil {
			return obstacle.budget, "the " + obstacle.Constraint + " has no room for a missing replica"
		}
	}
	for _, pod := range p.pods {
		if !previous.isBelow(pod.size) && p.isStranded(pod, time.Time{}) {
			r := CPU
			if strings.Contains(pod.unschedulable().Message, "Insufficient memory") {
				r = Memory
			}
			return &budget{resource: r}, pod.describeNoRoom()
		}
		isKilledAgain := !pod.isReady() && p.isShort(pod) && pod.killTime().After(pod.ownResize) && pod.wanted[Memory] == pod.size[Memory]
		if c := pod.constraint; isKilledAgain && c != nil && c.budget != nil && c.budget.resource == Memory {
			return c.budget, "the " + c.Constraint + " has no room for the pod " + pod.Name + ", which is out of memory"
		}
	}
	return nil, ""
}

// isCounting reports whether a quota's usage may be wrong because a pod has just returned to its previous size. The shortage would then
// seem to go on, and cost one healthy pod after another its memory.
func (p *planner) isCounting(b *budget, previous Size) bool {
	if b.counted.IsZero() {
		return false
	}
	for _, pod := range p.pods {
		if pod.size[b.resource].exceeds(previous[b.resource]) || p.since(pod.ownResize) >= maxQuotaLag {
			continue
		}
		if pod.ownResize.After(b.counted) {
			return true // A controller updates the usage some time after a resize.
		}
		if p.since(b.counted) < 2*PollInterval {
			return true // The missing replica counts from its admission on, which is before it can be listed.
		}
	}
	return false
}

// giveBack returns the next healthy pod to the last size that ran, in the resource that a replica lacks. A pod that has ever been
// OOM-killed keeps what it has, and the kubelet lowers no limit below what is in use.
func (p *planner) giveBack() *Action {
	var previous Size
	switch f, _ := p.findField(); {
	case p.findPod(func(pod *replica) bool { return pod.awaitsOwnResize() && !pod.isBlocked() }) != nil:
		return nil
	case p.note != nil && p.note.Previous != nil && p.note.Rollback == nil:
		previous = SizeOf(*p.note.Previous)
	case f != nil && f.isAsRecorded() && p.recent(f.last.Failure) != nil:
		previous = SizeOf(f.declared)
	default:
		return nil
	}
	b, why := p.findShortage(previous)
	if b == nil {
		return nil
	}
	if p.isCounting(b, previous) {
		return wait(PollInterval, "the %s has yet to count what a pod has given back", b.name)
	}
	return p.firstAction(func(pod *replica) *Action {
		r, size := b.resource, pod.size
		size[r] = pod.size.overlaid(previous)[r]
		helps := b.covers(pod) && b.usage(pod, size[r]) < b.usage(pod, pod.size[r])
		if !helps || !pod.isReady() || !pod.killTime().IsZero() || !pod.otherResize.IsZero() ||
			pod.restartReason(size) != "" || p.checkInPlace(pod, r, pod.size[r], size[r]) != nil {
			return nil
		}
		writes := []Write{pod.resize(size)}
		if noted := p.nextSize(); p.note != nil && noted[r].exceeds(size[r]) {
			note := *p.note
			noted[r] = size[r]
			note.Size = noted.requirements()
			writes = append(writes, p.setNote(&note))
		}
		return write(Restored, PollInterval, fmt.Sprintf("took back %s of the pod %s, as %s", pod.size.describeChange(size), pod.Name, why), writes...)
	})
}
