// Package note owns what the Kubernetes agent has to remember of a service through its own restarts. A note is an annotation of the
// workload. It stores the goal of the service (goal.go), the size that the webhook gives to new pods, and the sizes that have failed. It
// alone says whether one of those may be tried again.
//
// A Note is a value. Each method that is named after something that happened returns a changed copy, and nobody else sets a field.
// Each resource is in one of these states:
//
//	State      New pods get        It begins with       It ends when
//	template   the template        no note              a size is recorded
//	noted      the noted size      RecordSize           any other state begins
//	ahead      the noted size      RecordAhead          all pods have the size, or it is withdrawn
//	edited     the template        a new template       no pod is from the earlier template, or a size is recorded
//	rollout    the template        RecordRollout        all pods run with the template, or it is restored
//	failed     the last that ran   RecordCannotStart    its time is over, or a node has room
//
// The note also has the evictions of the last day (moves.go).
//
// The JSON is kube.Note, which the sources read too. It is released, so it only gains fields.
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

// maxEarlierSizes is how many sizes a note remembers after they were replaced. Older pods have been resized in place since.
const maxEarlierSizes = 3

// Note is what is known of one container of a workload, at one time.
type Note struct {
	data       kube.Note
	goal       Goal
	storedGoal Goal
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
		if n.data.MemoryBinds {
			n = n.RecordLeastMemory(n.Size()[pods.Memory])
		}
		n = n.readResizeFailure().readDenial()
	}
	declared := pods.FindContainer(&w.Template.Spec, container)
	if declared == nil {
		return n // A webhook injects the container, so only its pods can show a change.
	}
	if n.stored == nil {
		return n.AssumeTemplate(pods.CPUAndMemory(declared.Resources))
	}
	template := pods.SizeOf(declared.Resources)
	if template == n.Template() {
		return n
	}
	holds := n.stored.HoldsFor(declared.Resources)
	for _, r := range pods.Resources {
		if !holds[r] {
			n = n.forget(r, template[r]).RecordEdit(r)
		}
	}
	n.data.Template = pods.CPUAndMemory(declared.Resources)
	return n
}

// forget drops all that the note says about a resource which has another amount in the template now.
func (n Note) forget(r pods.Resource, declared pods.Amount) Note {
	replace := func(has *corev1.ResourceRequirements) *corev1.ResourceRequirements {
		if has == nil {
			return nil
		}
		return new(pods.SizeOf(*has).With(r, declared).Requirements())
	}
	if r == pods.Memory && n.Size()[r].Exceeds(n.Template()[r]) { // The pods of that template keep their raise.
		n = n.RecordLeastMemory(n.Size()[r])
	} else if r == pods.Memory && !n.IsEdited(r) {
		n = n.RecordLeastMemory(pods.Amount{})
	}
	if !n.IsEdited(r) {
		n.data.Unedited = pods.SizeOf(n.data.Unedited).With(r, n.Template()[r]).Requirements()
	}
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

// AssumeTemplate says what the container gets without a note. It is for a note that is not stored yet.
func (n Note) AssumeTemplate(declared corev1.ResourceRequirements) Note {
	n.data.Template, n.data.Size = declared, declared
	return n
}

// IsStored reports whether the workload had the annotation.
func (n Note) IsStored() bool { return n.stored != nil }

// NeedsWrite reports whether the note says more than the workload's annotation does.
func (n Note) NeedsWrite() bool {
	if n.stored == nil {
		return !n.IsEmpty()
	}
	return n.goal != n.storedGoal || !equality.Semantic.DeepEqual(&n.data, n.stored)
}

// IsEmpty reports whether the note gives new pods nothing, and has nothing that is under way or has failed.
func (n Note) IsEmpty() bool {
	d := n.withoutExpired()
	switch {
	case n.Size() != n.Template(), d.Origin != nil, len(d.OwnInit) > 0, n.LeastMemory() != pods.Amount{}:
		return false
	case n.HasOwnSize(), n.goal.LentCPU != pods.Amount{}, d.Rollback != nil, d.LimitAlone:
		return false
	default:
		return cmp.Or(d.Failure, d.ResizeFailure, d.Refusal, d.TemporaryFailure, d.FixedCPU) == nil && len(d.Moves) == 0
	}
}

func (n Note) withoutExpired() kube.Note {
	d := n.data
	d.Failure, d.ResizeFailure = n.recent(d.Failure), n.recent(d.ResizeFailure)
	d.TemporaryFailure, d.FixedCPU = n.recent(d.TemporaryFailure), n.recent(d.FixedCPU)
	d.Moves, d.Leaving = n.Moves().within(retryLeftNode), n.Leaving()
	if d.Refusal != nil && n.now.Sub(d.Refusal.Until.Time) > RetrySize { // Until then it may hold for a pod that awaits a repair.
		d.Refusal = nil
	}
	return d
}

// Followers says which init containers get the size too.
type Followers struct {
	IsMain bool               // only the main container has followers
	Own    map[string][2]bool // see kube.Note.OwnInit
}

// ToStore returns the content of the annotation.
func (n Note) ToStore(followers Followers) *kube.Note {
	d := n.withoutExpired()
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

// Changed returns when the size last changed, or was found to be ahead. It is zero for a note that is not stored, and for a time from
// a clock that was ahead, because no fallback may wait for that.
func (n Note) Changed() time.Time {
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

// HasGiven reports whether a pod with an amount may have got that from the note, now or earlier.
func (n Note) HasGiven(r pods.Resource, amount pods.Amount) bool {
	if amount.Request == n.Template()[r].Request && !n.IsRollingOut() {
		return false
	}
	return amount.Request > 0 && slices.Contains(n.givenRequests(r), amount.Request)
}

// HasGivenMoreThan reports whether a request lies between that of the template and a higher one from the note, now or earlier.
func (n Note) HasGivenMoreThan(r pods.Resource, amount pods.Amount) bool {
	return n.Template()[r].Request < amount.Request && amount.Request < slices.Max(n.givenRequests(r))
}

func (n Note) givenRequests(r pods.Resource) (requests []int64) {
	given := append([]corev1.ResourceRequirements{n.data.Size}, n.data.Earlier...)
	if failure := cmp.Or(n.data.Failure, n.data.ResizeFailure); failure != nil { // Some stored notes have one, but no earlier sizes.
		given = append(given, failure.Size)
	}
	for _, size := range given {
		requests = append(requests, pods.SizeOf(size)[r].Request)
	}
	return requests
}

// replaceSize sets the size, and remembers what new pods have got from the one before.
func (n Note) replaceSize(size pods.Size) Note {
	var given pods.Size
	for r, amount := range n.Size() {
		isOurs := amount != n.Template()[r] || n.IsRollingOut()
		if isOurs && amount != size[r] {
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

// RecordSize gives the service another size. The replicas show whether the one before has run.
func (n Note) RecordSize(size pods.Size, replicas []*pods.Replica) Note {
	before := n.Size()
	if size == before {
		return n
	}
	hasRun := len(replicas) == 0 || slices.ContainsFunc(replicas, func(pod *pods.Replica) bool {
		// A pod that has had more memory all along does not show that the size is enough.
		hadMore := pod.Granted[pods.Memory].Request > before[pods.Memory].Request && pod.OwnResize.Before(n.Changed())
		return pod.HasStarted() && !pod.Granted.IsBelow(before) && !hadMore
	})
	previous, hasPrevious := n.Previous()
	switch {
	case n.IsRollingOut(): // The way back is that of the rollout.
	case n.IsAhead() && hasPrevious, !hasRun && hasPrevious:
		n.data.Previous = new(previous.AtMost(size).Requirements())
	default:
		n.data.Previous = new(before.Requirements())
	}
	for _, r := range pods.Resources {
		n.data.Edited[r] = n.data.Edited[r] && size[r] == before[r]
	}
	if size[pods.Memory] != before[pods.Memory] { // It holds for the pods of all templates.
		n = n.RecordLeastMemory(pods.Amount{})
	}
	n.data.Time = metav1.NewTime(n.now)
	return n.replaceSize(size)
}

// IsEdited reports whether a resource has been changed in the template, and pods from before that may be left. What those have
// must not be noted.
func (n Note) IsEdited(r pods.Resource) bool { return n.data.Edited[r] }

// RecordEdit says that the template has changed in a resource.
func (n Note) RecordEdit(r pods.Resource) Note {
	n.data.Edited[r] = true
	return n
}

// RecordEditRolledOut ends the state that RecordEdit begins.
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

// Unedited returns what the template had before such a change. It is empty if the workload had no note then.
func (n Note) Unedited(r pods.Resource) pods.Amount { return pods.SizeOf(n.data.Unedited)[r] }

// LeastMemory returns the least memory for a new pod that does not have the template's, such as one of an earlier revision. It may be empty.
func (n Note) LeastMemory() pods.Amount { return pods.SizeOf(n.data.Least)[pods.Memory] }

// RecordLeastMemory replaces that.
func (n Note) RecordLeastMemory(least pods.Amount) Note {
	n.data.Least, n.data.MemoryBinds = encodeSize(pods.Size{pods.Memory: least}), false
	return n
}

// IsAhead reports whether a running pod cannot get the size in place. New pods get it all the same, as they may run elsewhere.
func (n Note) IsAhead() bool { return n.data.Ahead }

// RecordAhead begins that state.
func (n Note) RecordAhead() Note {
	n.data.Ahead, n.data.Time = true, metav1.NewTime(n.now)
	return n
}

// RecordCaughtUp ends it.
func (n Note) RecordCaughtUp() Note {
	n.data.Ahead = false
	return n
}

// HasLimitAlone reports whether a pod's memory limit has risen above a request that it equalled, as there was no room for the request.
func (n Note) HasLimitAlone() bool { return n.data.LimitAlone }

// RecordResize says that a pod asks for another size in place.
func (n Note) RecordResize(has, gets pods.Size) Note {
	if has[pods.Memory].IsGuaranteed() && !gets[pods.Memory].IsGuaranteed() && gets[pods.Memory].Limit > has[pods.Memory].Limit {
		n.data.LimitAlone = true
	}
	return n
}

// RecordRequestsFollowed says that all pods request as much memory as their limits again.
func (n Note) RecordRequestsFollowed() Note {
	size := n.Size()
	size[pods.Memory].Request = size[pods.Memory].Capacity()
	n.data.LimitAlone = false
	return n.replaceSize(size)
}

// RecordCPUReturned says that no pod has temporary CPU any more.
func (n Note) RecordCPUReturned() Note {
	n.goal.LentCPU = pods.Amount{}
	return n
}

// IsRollingOut reports whether the agent has given the size to the template, and not all pods run with it yet.
func (n Note) IsRollingOut() bool { return n.data.Rollback != nil }

// Rollback returns what the template had before that rollout, or nil.
func (n Note) Rollback() *kube.Rollback { return n.data.Rollback }

// RecordRollout says that the agent gives the template a size. The pods have run with another.
func (n Note) RecordRollout(gets, ran pods.Size, had kube.Rollback) Note {
	previous, rollback := new(ran.Requirements()), &had
	if n.IsRollingOut() { // The last rollout has not finished, so its size has not run.
		previous, rollback = n.data.Previous, n.data.Rollback
	}
	n = n.startOver(gets, gets)
	n.data.Previous, n.data.Rollback = previous, rollback
	return n
}

// RecordRolledOut ends that state.
func (n Note) RecordRolledOut() Note {
	n.data.Rollback = nil
	return n
}

// RecordField says that the agent changes the size in a custom resource. Memory that was added in place stays in the note, because new
// pods would have the size that was killed if the field were reverted.
func (n Note) RecordField(has, gets pods.Size) Note {
	origin, size := *cmp.Or(n.data.Origin, &n.data.Template), n.Size()
	if !n.IsStored() || !gets[pods.Memory].Exceeds(pods.SizeOf(origin)[pods.Memory]) {
		return n.startOver(gets, gets)
	}
	for _, r := range pods.Resources {
		if gets[r] != has[r] {
			size[r] = gets[r]
		}
	}
	n = n.startOver(size, gets)
	n.data.Origin = &origin
	return n
}

// IsOrigin reports whether a size is what a custom resource had before the agent raised it.
func (n Note) IsOrigin(size pods.Size) bool {
	return n.data.Origin != nil && pods.SizeOf(*n.data.Origin) == size
}

// startOver returns a note for a template that the agent has written. It keeps only what does not depend on the size.
func (n Note) startOver(size, template pods.Size) Note {
	d := n.replaceSize(size).data
	n.data = kube.Note{
		Size: d.Size, Template: template.Requirements(), Time: metav1.NewTime(n.now), Earlier: d.Earlier,
		TemporaryFailure: d.TemporaryFailure, FixedCPU: d.FixedCPU, Moves: d.Moves, Leaving: d.Leaving,
	}
	for _, r := range pods.Resources {
		n.data.Edited[r] = size[r] == template[r]
	}
	n.goal.Size, n.goal.NeedsRestart = size, false
	return n
}
