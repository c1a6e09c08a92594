// Package note owns what the Kubernetes agent has to remember about a service (one container of a workload) when the agent restarts. It
// stores that in an annotation of the workload, which is called the note.
//
// The agent resizes running pods in place, and usually leaves the pod template alone. If it has raised a container from 1Gi to 2Gi, the
// next pod would therefore start with 1Gi again. The note says 2Gi, and the agent's admission webhook gives that to new pods (admit.go).
// The note also stores the size that all pods should reach (goal.go), the sizes that have failed and when they may be tried again
// (failure.go), and the evictions of the last day (moves.go).
//
// A Note is a value. Each method whose name begins with Record returns a changed copy, and no other package sets a field. CPU and memory
// are each in one of these states:
//
//	State      New pods get             It begins with       It ends when
//	template   the template's size      no note              a size is recorded
//	noted      the noted size           RecordSize           any other state begins
//	ahead      the noted size           RecordAheadOfPods    all pods have the size, or the size is withdrawn
//	edited     the template's size      a new template       no pod is from the earlier template, or a size is recorded
//	rollout    the template's size      RecordRollout        all pods run with the template, or the template is restored
//	failed     the last size that ran   RecordCannotStart    the failure expires, or a node has room
//
// The annotation is the JSON of kube.Note, which the server's sources read too. Clusters have such annotations already, so the format may
// only gain fields.
package note

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
)

// maxEarlierSizes is how many replaced sizes a note remembers. Pods that started with an even older size have been resized in place since.
const maxEarlierSizes = 3

// Note is the note of one container of a workload, as it applies at the time when it was read.
//
// It has several sizes. In this example, the template has 1Gi, and the agent has raised the container to 2Gi and then to 3Gi, which is all
// of a recommended 4Gi that a quota allows:
//
//   - Template is what a pod would get without the note: 1Gi.
//   - Size is what new pods get: 3Gi.
//   - Goal is what all pods should reach: 4Gi.
//   - Previous is what new pods fall back to if they cannot start with Size: 2Gi.
//   - data.Earlier lists the last values of Size, here 2Gi. It serves to recognize the pods that have their size from the note (HasGiven).
//
// Three more sizes exist only in special cases. LeastMemory is a minimum for the pods of an earlier template. AmountBeforeEdit is what the
// template had before a person edited it. data.Origin is what an operator's custom resource had before the agent raised it.
type Note struct {
	data       kube.Note  // the content with all changes since it was read, apart from the goal
	goal       Goal       // the size that all pods should reach
	storedGoal Goal       // the goal as it was read
	stored     *kube.Note // as it was read; nil if the workload has none
	now        time.Time
}

// Read returns the note of a container as it applies to the present template. Without an annotation, the note says that new pods get
// the template.
func Read(w *pods.Workload, container string, now time.Time) Note {
	n := Note{stored: kube.ReadNote(w.Annotations, container), now: now}
	if n.stored != nil {
		n.data, n.goal = *n.stored, readGoal(n.stored)
		n.storedGoal = n.goal
		// Older annotations have this flag to say that the noted memory is also the minimum (see LeastMemory).
		if n.data.MemoryBinds {
			n = n.RecordLeastMemory(n.Size()[pods.Memory])
		}
		n = n.readResizeFailure().readDenial()
	}
	declared := pods.FindContainer(&w.Template.Spec, container)
	if declared == nil {
		return n // A webhook injects the container. The template does not have it, so only its pods can show that its size has changed.
	}
	if n.stored == nil {
		return n.AssumeTemplate(pods.CPUAndMemory(declared.Resources))
	}
	template := pods.SizeOf(declared.Resources)
	if template == n.Template() {
		return n
	}
	// The template has been edited since the note was written. For each resource that the edit has changed, the template wins.
	holds := n.stored.HoldsFor(declared.Resources)
	for _, r := range pods.Resources {
		if !holds[r] {
			n = n.resetResource(r, template[r]).RecordEdit(r)
		}
	}
	n.data.Template = pods.CPUAndMemory(declared.Resources)
	return n
}

// resetResource drops all that the note says about one resource, because somebody has written another amount into the template.
func (n Note) resetResource(r pods.Resource, declared pods.Amount) Note {
	replace := func(stored *corev1.ResourceRequirements) *corev1.ResourceRequirements {
		if stored == nil {
			return nil
		}
		return new(pods.SizeOf(*stored).With(r, declared).Requirements())
	}
	// During the rollout of the edit, pods may still be created from the earlier template. If the agent had raised the memory, those pods
	// keep that raise as a minimum.
	if r == pods.Memory && n.Size()[r].Exceeds(n.Template()[r]) {
		n = n.RecordLeastMemory(n.Size()[r])
	} else if r == pods.Memory && !n.IsEdited(r) {
		n = n.RecordLeastMemory(pods.Amount{})
	}
	// Remember the amount from before the edit for AmountBeforeEdit. A second edit during the same rollout does not replace it.
	if !n.IsEdited(r) {
		n.data.Unedited = pods.SizeOf(n.data.Unedited).With(r, n.Template()[r]).Requirements()
	}
	// The template's new amount replaces this resource in the size for new pods, the fallback, the origin and the failures.
	n = n.replaceSize(n.Size().With(r, declared))
	n.goal.Size[r] = pods.Amount{}
	d := &n.data
	d.Previous, d.Origin, d.Rollback = replace(d.Previous), replace(d.Origin), nil
	if r == pods.Memory {
		d.LimitAlone, n.goal.NeedsRestart = false, false
	}
	replaceIn := func(failure *kube.Failure) *kube.Failure {
		if failure == nil {
			return nil
		}
		changed := *failure
		changed.Size = *replace(&failure.Size)
		return &changed
	}
	d.Failure, d.ResizeFailure = replaceIn(d.Failure), replaceIn(d.ResizeFailure)
	return n
}

// AssumeTemplate sets the resources that the container has without a note, such as those of an injected sidecar. It is only for a note that
// is not stored yet.
func (n Note) AssumeTemplate(declared corev1.ResourceRequirements) Note {
	n.data.Template, n.data.Size = declared, declared
	return n
}

// IsStored reports whether the workload had the annotation.
func (n Note) IsStored() bool { return n.stored != nil }

// NeedsWrite reports whether the workload's annotation has to be written, because it lacks something that the note says.
func (n Note) NeedsWrite() bool {
	if n.stored == nil {
		return !n.IsEmpty()
	}
	return n.goal != n.storedGoal || !equality.Semantic.DeepEqual(&n.data, n.stored)
}

// IsEmpty reports whether the note has no effect: new pods get the template's size, no change is in progress, and there is no recent
// failure or eviction to remember.
func (n Note) IsEmpty() bool {
	// The first case lists what affects the size of new pods, the second the changes in progress, and the last the failures and evictions.
	d := n.withoutExpired()
	switch {
	case n.Size() != n.Template(), d.Origin != nil, len(d.OwnInit) > 0, n.LeastMemory() != pods.Amount{}:
		return false
	case n.GoalDiffersFromTemplate(), n.goal.LentCPU != pods.Amount{}, d.Rollback != nil, d.LimitAlone:
		return false
	default:
		return cmp.Or(d.Failure, d.ResizeFailure, d.Refusal, d.TemporaryFailure, d.FixedCPU) == nil && len(d.Moves) == 0
	}
}

// withoutExpired returns the note's data without the failures and evictions that are too old to matter.
func (n Note) withoutExpired() kube.Note {
	d := n.data
	d.Failure, d.ResizeFailure = n.unlessExpired(d.Failure), n.unlessExpired(d.ResizeFailure)
	d.TemporaryFailure, d.FixedCPU = n.unlessExpired(d.TemporaryFailure), n.unlessExpired(d.FixedCPU)
	d.Moves, d.Leaving = n.Moves().within(retryLeftNode), n.UnfinishedEviction()
	// An expired lack of room is kept for a while, because it still applies to a pod whose cgroup has to be repaired (see WhyNoRoom).
	if d.Refusal != nil && n.now.Sub(d.Refusal.Until.Time) > RetrySize {
		d.Refusal = nil
	}
	return d
}

// Followers says which init containers get the noted size too. An init container follows the main container if the template declares both
// with the same size.
type Followers struct {
	IsMain bool               // only the main container has followers
	Own    map[string][2]bool // by name and resource, the init containers that have that size only by coincidence
}

// ToStore returns the content of the annotation.
func (n Note) ToStore(followers Followers) *kube.Note {
	d := n.withoutExpired()
	// Lowering and Temporary are the fields in which older annotations have the goal, so they are cleared.
	d.Goal, d.Lowering, d.Temporary = n.goal.encode(), [2]int64{}, false
	d.Main, d.OwnInit, d.Time.Time = followers.IsMain, followers.Own, cmp.Or(d.Time.Time, n.now)
	return &d
}

// IsMain reports whether the container was its workload's main one.
func (n Note) IsMain() bool { return n.data.Main }

// Template returns what the container gets without the note.
func (n Note) Template() pods.Size { return pods.SizeOf(n.data.Template) }

// Size returns the size of the service, with which new pods start.
func (n Note) Size() pods.Size { return n.Template().Overlaid(pods.SizeOf(n.data.Size)) }

// ChangeTime returns when the size last changed, or when it was found to be ahead of the pods (see IsAheadOfPods). It is zero for a note
// that is not stored. It is also zero if the stored time is in the future, because a wrong clock must not delay the fallback to an earlier
// size.
func (n Note) ChangeTime() time.Time {
	if n.data.Time.Sub(n.now) > model.MaxClockError {
		return time.Time{}
	}
	return n.data.Time.Time
}

// Previous returns the last size that ran before the present one, and whether there is one.
func (n Note) Previous() (pods.Size, bool) {
	if n.data.Previous == nil {
		return pods.Size{}, false
	}
	return pods.SizeOf(*n.data.Previous), true
}

// HasGiven reports whether a pod's amount of a resource may come from the note, either from its present size or from an earlier one.
func (n Note) HasGiven(r pods.Resource, amount pods.Amount) bool {
	if amount.Request == n.Template()[r].Request && !n.IsRollingOut() {
		return false
	}
	return amount.Request > 0 && slices.Contains(n.givenRequests(r), amount.Request)
}

// HasGivenMoreThan reports whether a request is above the template's, but below a request that the note gives or has given to new pods.
func (n Note) HasGivenMoreThan(r pods.Resource, amount pods.Amount) bool {
	return n.Template()[r].Request < amount.Request && amount.Request < slices.Max(n.givenRequests(r))
}

// givenRequests returns the requests of a resource in the present size and in the earlier sizes that the note remembers.
func (n Note) givenRequests(r pods.Resource) (requests []int64) {
	given := append([]corev1.ResourceRequirements{n.data.Size}, n.data.Earlier...)
	// Some stored notes have a failure, but no list of earlier sizes.
	if failure := cmp.Or(n.data.Failure, n.data.ResizeFailure); failure != nil {
		given = append(given, failure.Size)
	}
	for _, size := range given {
		requests = append(requests, pods.SizeOf(size)[r].Request)
	}
	return requests
}

// replaceSize sets the size. It adds the replaced amounts to the list of earlier sizes, so that HasGiven still recognizes their pods.
func (n Note) replaceSize(size pods.Size) Note {
	var given pods.Size
	for r, amount := range n.Size() {
		isFromAgent := amount != n.Template()[r] || n.IsRollingOut()
		if isFromAgent && amount != size[r] {
			given[r] = amount
		}
	}
	if given != (pods.Size{}) {
		earlier := n.data.Earlier[:min(len(n.data.Earlier), maxEarlierSizes-1)]
		n.data.Earlier = append([]corev1.ResourceRequirements{given.Requirements()}, earlier...)
	}
	n.data.Size = size.Requirements()
	return n
}

// RecordSize sets the size of new pods. The replaced size normally becomes the fallback (see Previous). But an existing fallback stays if
// no replica has shown that the replaced size runs.
func (n Note) RecordSize(size pods.Size, replicas []*pods.Replica) Note {
	before := n.Size()
	if size == before {
		return n
	}
	hasRun := len(replicas) == 0 || slices.ContainsFunc(replicas, func(pod *pods.Replica) bool {
		// A pod that has had more memory all along does not show that the size is enough.
		hadMore := pod.Granted[pods.Memory].Request > before[pods.Memory].Request && pod.AgentResizeTime.Before(n.ChangeTime())
		return pod.HasStarted() && !pod.Granted.IsBelow(before) && !hadMore
	})
	previous, hasPrevious := n.Previous()
	switch {
	case n.IsRollingOut(): // The fallback stays the size that ran before the rollout.
	// The replaced size is not known to run, so the earlier fallback stays. It must not be larger than the new size.
	case n.IsAheadOfPods() && hasPrevious, !hasRun && hasPrevious:
		n.data.Previous = new(previous.AtMost(size).Requirements())
	default:
		n.data.Previous = new(before.Requirements())
	}
	for _, r := range pods.Resources {
		// A new amount from the agent supersedes an edit of the template.
		n.data.Edited[r] = n.data.Edited[r] && size[r] == before[r]
	}
	if size[pods.Memory] != before[pods.Memory] { // The new size applies to the pods of all templates, so none needs a separate minimum.
		n = n.RecordLeastMemory(pods.Amount{})
	}
	n.data.Time = metav1.NewTime(n.now)
	return n.replaceSize(size)
}

// IsEdited reports whether a resource has been changed in the template, while pods of the earlier template may still exist. The amounts of
// those pods must not be noted, because that would undo the edit.
func (n Note) IsEdited(r pods.Resource) bool { return n.data.Edited[r] }

// RecordEdit records that a resource has been changed in the template.
func (n Note) RecordEdit(r pods.Resource) Note {
	n.data.Edited[r] = true
	return n
}

// RecordEditRolledOut records that no pod from before the edit of a resource is left.
func (n Note) RecordEditRolledOut(r pods.Resource) Note {
	if r == pods.Memory && n.data.Edited[r] {
		n = n.RecordLeastMemory(pods.Amount{})
	}
	n.data.Edited[r] = false
	if n.data.Edited == [2]bool{} {
		n.data.Unedited = corev1.ResourceRequirements{}
	}
	return n
}

// AmountBeforeEdit returns the template's amount of a resource before it was edited. It is empty if the workload had no note then.
func (n Note) AmountBeforeEdit(r pods.Resource) pods.Amount { return pods.SizeOf(n.data.Unedited)[r] }

// LeastMemory returns the minimum memory for a new pod whose memory differs from the present template's, such as a pod of an earlier
// revision. It is empty if there is no minimum.
func (n Note) LeastMemory() pods.Amount { return pods.SizeOf(n.data.Least)[pods.Memory] }

// RecordLeastMemory sets the amount that LeastMemory returns.
func (n Note) RecordLeastMemory(least pods.Amount) Note {
	n.data.Least, n.data.MemoryBinds = encodeSize(pods.Size{pods.Memory: least}), false
	return n
}

// IsAheadOfPods reports whether the noted size is one that a running pod cannot get in place, for example because its node is full. New
// pods get the size all the same, as they may run on another node.
func (n Note) IsAheadOfPods() bool { return n.data.Ahead }

// RecordAheadOfPods records that a running pod cannot get the noted size in place.
func (n Note) RecordAheadOfPods() Note {
	n.data.Ahead, n.data.Time = true, metav1.NewTime(n.now)
	return n
}

// RecordCaughtUp records that the running pods have reached the noted size.
func (n Note) RecordCaughtUp() Note {
	n.data.Ahead = false
	return n
}

// HasLimitAboveRequest reports whether the agent has raised only the memory limit of a pod whose request and limit were equal, because
// there was no room for a higher request. The request is raised later, when there is room.
func (n Note) HasLimitAboveRequest() bool { return n.data.LimitAlone }

// RecordResize records that a pod is resized in place. The note only remembers whether that lifts the memory limit above a request that it
// equalled (see HasLimitAboveRequest).
func (n Note) RecordResize(from, to pods.Size) Note {
	if from[pods.Memory].IsGuaranteed() && !to[pods.Memory].IsGuaranteed() && to[pods.Memory].Limit > from[pods.Memory].Limit {
		n.data.LimitAlone = true
	}
	return n
}

// RecordRequestsEqualLimits records that all pods request as much memory as their limits again.
func (n Note) RecordRequestsEqualLimits() Note {
	size := n.Size()
	size[pods.Memory].Request = size[pods.Memory].Capacity()
	n.data.LimitAlone = false
	return n.replaceSize(size)
}

// RecordCPUReturned records that no pod has temporary CPU any more.
func (n Note) RecordCPUReturned() Note {
	n.goal.LentCPU = pods.Amount{}
	return n
}

// IsRollingOut reports whether the agent has written the size into the template, and not all pods run with it yet.
func (n Note) IsRollingOut() bool { return n.data.Rollback != nil }

// Rollback returns the template's resources from before the agent's unfinished rollout, or nil if there is no such rollout.
func (n Note) Rollback() *kube.Rollback { return n.data.Rollback }

// RecordRollout records that the agent writes a size into the template. If new pods cannot start with it, the agent goes back to ran, the
// size of the pods so far, and to oldTemplate.
func (n Note) RecordRollout(size, ran pods.Size, oldTemplate kube.Rollback) Note {
	previous, rollback := new(ran.Requirements()), &oldTemplate
	if n.IsRollingOut() { // The last rollout has not finished, so its size has not run.
		previous, rollback = n.data.Previous, n.data.Rollback
	}
	n = n.resetForTemplate(size, size)
	n.data.Previous, n.data.Rollback = previous, rollback
	return n
}

// RecordRolledOut records that all pods run with the template that the agent has written.
func (n Note) RecordRolledOut() Note {
	n.data.Rollback = nil
	return n
}

// RecordField records that the agent changes the size in a field of an operator's custom resource, from which the operator makes the pod
// template. If that raises the memory, the size stays in the note too. Otherwise a revert of the field, as by a sync from Git, would give
// new pods the size at which they were OOM-killed.
func (n Note) RecordField(from, to pods.Size) Note {
	// The origin is the size that the field had before the agent first raised it.
	origin, size := *cmp.Or(n.data.Origin, &n.data.Template), n.Size()
	if !n.IsStored() || !to[pods.Memory].Exceeds(pods.SizeOf(origin)[pods.Memory]) {
		return n.resetForTemplate(to, to)
	}
	for _, r := range pods.Resources {
		if to[r] != from[r] {
			size[r] = to[r]
		}
	}
	n = n.resetForTemplate(size, to)
	n.data.Origin = &origin
	return n
}

// IsOrigin reports whether a custom resource had exactly this size before the agent raised it.
func (n Note) IsOrigin(size pods.Size) bool {
	return n.data.Origin != nil && pods.SizeOf(*n.data.Origin) == size
}

// resetForTemplate returns the note for a template that the agent has just written. It keeps only the data that do not depend on the size.
func (n Note) resetForTemplate(size, template pods.Size) Note {
	d := n.replaceSize(size).data
	n.data = kube.Note{
		Size: d.Size, Template: template.Requirements(), Time: metav1.NewTime(n.now), Earlier: d.Earlier,
		TemporaryFailure: d.TemporaryFailure, FixedCPU: d.FixedCPU, Moves: d.Moves, Leaving: d.Leaving,
	}
	for _, r := range pods.Resources {
		// The running pods are still from the earlier template, just as after an edit by a person.
		n.data.Edited[r] = size[r] == template[r]
	}
	n.goal.Size, n.goal.NeedsRestart = size, false
	return n
}
