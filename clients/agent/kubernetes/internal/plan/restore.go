package plan

import (
	"cmp"
	"fmt"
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
	// maxPending is how long a new pod may wait for a node, which a cluster autoscaler may be adding.
	maxPending = 2 * time.Minute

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
func (p *planner) failure() *kube.Failure {
	if p.note == nil {
		return nil
	}
	return p.recent(p.note.Failure)
}

func describeFailure(restored corev1.ResourceRequirements, failure *kube.Failure) string {
	return fmt.Sprintf("restored %s, as %s; %s is not tried again until %s", SizeOf(restored), failure.Reason, SizeOf(failure.Size),
		failure.Until.UTC().Format(time.RFC3339))
}

// checkNotFailed refuses a size that goes at least as far as one that was taken back.
func (p *planner) checkNotFailed(gets Size) *Action {
	failure := p.failure()
	if failure == nil || SizeOf(failure.Size).requests() == SizeOf(p.note.Size).requests() {
		return nil
	}
	for _, r := range resources {
		failed := SizeOf(failure.Size)[r].Request
		if direction := cmp.Compare(failed, SizeOf(p.note.Size)[r].Request); direction != 0 && cmp.Compare(gets[r].Request, failed) == -direction {
			return nil
		}
	}
	return refuse("%s", describeFailure(p.note.Size, failure))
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

// lacksPod reports whether the workload's controller should have created a pod, with a size that the agent chose.
func (p *planner) lacksPod() bool {
	switch _, ok := p.fallback(); {
	case !ok || p.note.Rollback == nil && p.Agent.Webhook != WebhookRegistered:
		return false
	case p.Workload.IsCustom(): // An operator may take minutes to make a pod.
		return false
	case p.Workload.Kind == Deployment:
		return p.Workload.createError != ""
	default:
		return p.otherPods == 0 && len(p.pods) < int(p.Workload.replicas) && (!p.Workload.ordered || p.firstUnready() == nil)
	}
}

// observeMissingPod keeps track of how long a pod has been missing. No event says that it still is.
func (p *planner) observeMissingPod() {
	switch {
	case !p.lacksPod():
		p.history.missingSince = time.Time{}
	case p.history.missingSince.IsZero() && p.Agent.watches():
		p.history.missingSince = p.now
	}
	if p.lacksPod() || p.findPod(p.lacksRoom) != nil {
		p.revisitAfter(PollInterval)
	}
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

// lacksRoom reports whether a pod finds no node with a size that the agent chose, and a smaller one has run.
func (p *planner) lacksRoom(pod *replica) bool {
	if p.note == nil || !pod.findsNoRoom() {
		return false
	}
	if failure := p.failure(); failure != nil && pod.size.Has(SizeOf(failure.Size)) {
		return SizeOf(p.note.Size).isBelow(pod.size)
	}
	fallback, ok := p.fallback()
	return ok && pod.size.Has(SizeOf(p.note.Size)) && fallback.isBelow(pod.size)
}

// restoreReason says why new pods have to get the last size that ran, or nothing.
func (p *planner) restoreReason() string {
	patience := maxMissing + time.Duration(p.Workload.minReadySeconds)*time.Second
	if p.lacksPod() && min(p.since(p.history.missingSince), p.since(p.note.Time.Time)) > patience {
		return "new pods were refused (" + cmp.Or(p.Workload.createError, "see the events of the StatefulSet") + ")"
	}
	pod := p.findPod(p.lacksRoom)
	if pod == nil {
		return ""
	}
	since := pod.unschedulable().LastTransitionTime.Time
	if p.failure() != nil && pod.size.Has(SizeOf(p.note.Size)) { // The restored size gets its own chance.
		since = p.note.Time.Time
	}
	if p.since(since) < maxPending {
		return ""
	}
	return pod.describeNoRoom()
}

// restoreReplica goes back to the last size that ran if new pods are refused or stay Pending.
func (p *planner) restoreReplica() *Action {
	return cmp.Or(p.unlessRejected(p.restoreField()), p.unlessRejected(p.restoreNote()))
}

// restoreNote gives that size to new and Pending pods. Pods that run keep theirs.
func (p *planner) restoreNote() *Action {
	why := p.restoreReason()
	if why == "" {
		return nil
	}
	var writes []Write
	note := p.note
	if pod := p.findPod(p.lacksRoom); pod == nil || pod.size.Has(SizeOf(note.Size)) {
		size, _ := p.fallback()
		note = &kube.Note{Size: size.requirements(), Template: note.Template, Failure: p.newFailure(SizeOf(note.Size), why, retryNote)}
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

// shrinkPending gives less to a pod that has no node. Requests cannot be removed in place, and such a pod has never run, so it may
// also be evicted.
func (p *planner) shrinkPending(pod *replica, size Size) Write {
	size = pod.size.overlaid(size)
	if resize := pod.resize(size); size != pod.size && !isImpossibleInPlace(p.Rejections[resize.ID()]) {
		return resize
	}
	return EvictPod{Pod: pod.Pod}
}
