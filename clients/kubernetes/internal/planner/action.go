package planner

import (
	"cmp"
	"fmt"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model/sentence"
)

// These are the delays before the next step.
const (
	NextStepDelay   = 50 * time.Millisecond // a step is done, and another follows
	PollInterval    = 2 * time.Second       // Kubernetes is at work, such as on a resize
	BlockedInterval = 30 * time.Second      // the change waits for a rollout, a node or the server
	RefusedInterval = 10 * time.Minute      // a person has to change the workload or the cluster
	Never           = time.Duration(math.MaxInt64)
)

// Outcome is the kind of an Action.
type Outcome int

// The outcomes of a step.
const (
	Done   Outcome = iota // nothing is left to do
	Change                // the writes are a step, and the next follows after the delay
	Wait                  // the next step has to wait for something that ends by itself
	Refuse                // a person has to act; the writes take back what cannot be finished
)

// Event says what the writes of an Action do. It is the reason of the Kubernetes Event.
type Event string

// The events. Their values are released, so some keep an older word for the rule that has them: GaveWay is from reclaimLentCPU,
// TookBackResize from withdrawResize, and Restored from unblockRefusedPods, unblockPendingPods and revertField.
const (
	ResizedPod       Event = "Resized"
	TookBackResize   Event = "TookBackResize"
	SizedNewPod      Event = "SizedNewPod"
	EndedBoost       Event = "EndedBoost"
	Recorded         Event = "Recorded" // It changes no size or is routine, so it is only logged.
	GaveWay          Event = "GaveWay"
	Moved            Event = "Moved"
	NodeFull         Event = "NodeFull" // of Action.Notice
	Nudged           Event = "Nudged"
	Replaced         Event = "Replaced"
	Restored         Event = "Restored"
	Noted            Event = "Noted"
	ChangedTemplate  Event = "ChangedTemplate"
	ChangedField     Event = "ChangedField"
	Scaled           Event = "Scaled"
	TemplateTooSmall Event = "TemplateTooSmall"
	SettingIgnored   Event = "SettingIgnored"
)

// Action is the answer of a rule: a step, or an obstacle. Checks return a nil *Action if nothing stands in the way, so cmp.Or picks the
// first obstacle. Only a refusal that takes back what cannot be finished has both.
type Action struct {
	Outcome Outcome
	Reason  string // for people
	Delay   time.Duration

	Step
	Obstacle
}

// Step is what an Action changes.
type Step struct {
	Writes   []Write // in order; the first that fails ends the step
	Event    Event
	MovedPod string // the pod that the writes evict for want of room

	mayBeNudged bool              // the writes raise a memory limit that may have to be repaired
	isQuiet     bool              // the writes change nothing that a person would notice
	isRescue    bool              // the writes give memory to a pod that was OOM-killed
	isLeaving   bool              // they give a pod back what its template has, as its sizing is turned off
	changes     []sentence.Change // of the size, if the writes follow the recommendation
	method      string            // how the writes make those, such as "resized the pod db-0 in place"
}

// Obstacle is what an Action waits for, or why it refuses.
type Obstacle struct {
	Constraint string // what has cut the target, such as "LimitRange small"
	Cause      error  // of a refusal because something could not be read
	Delegated  bool   // see agent.Error

	budget    *room.Budget // if the constraint is one
	cut       *cut         // what it has cut
	lacksRoom bool         // it is a node or a quota
	fullNode  string       // it is this node
}

func write(event Event, delay time.Duration, reason string, writes ...Write) *Action {
	return &Action{Outcome: Change, Delay: delay, Reason: reason, Step: Step{Event: event, Writes: writes}}
}

func wait(delay time.Duration, format string, args ...any) *Action {
	return &Action{Outcome: Wait, Delay: delay, Reason: fmt.Sprintf(format, args...)}
}

func refuse(format string, args ...any) *Action {
	return &Action{Outcome: Refuse, Delay: RefusedInterval, Reason: fmt.Sprintf(format, args...)}
}

// delegate refuses a change that another agent of Tidemark applies.
func delegate(format string, args ...any) *Action {
	action := refuse(format, args...)
	action.Delegated = true
	return action
}

// reason returns "" for a nil action.
func (a *Action) reason() string { return cmp.Or(a, &Action{}).Reason }

func (a *Action) isRefusal() bool { return a != nil && a.Outcome == Refuse }

// onlyGoesBack reports whether the writes restore a size or end a loan, which takes no recommendation.
func (a *Action) onlyGoesBack() bool {
	return a.Event == Restored || a.Event == GaveWay || a.Event == EndedBoost
}

func (a *Action) isOnFullNode() bool { return a != nil && a.fullNode != "" }

// EvictedPod returns the pod that the writes evict, or nil.
func (a *Action) EvictedPod() *corev1.Pod {
	for _, write := range a.Writes {
		if eviction, ok := write.(EvictPod); ok {
			return eviction.Pod
		}
	}
	return nil
}

// Rejection returns the error of the first of the action's writes that has been rejected, or nil. The action may be nil.
func (a *Action) Rejection(rejections map[string]error) error {
	if a == nil {
		return nil
	}
	for _, write := range a.Writes {
		if err := rejections[write.ID()]; err != nil {
			return err
		}
	}
	return nil
}

// Write is a change of one object. Writes with the same ID would get the same answer.
type Write interface{ ID() string }

// ResizePod resizes a container in place.
type ResizePod struct {
	Pod       *corev1.Pod
	Container string
	Resources corev1.ResourceRequirements
}

// EvictPod removes a pod, unless it has changed since it was read or a PodDisruptionBudget forbids it. Only the gate makes one.
type EvictPod struct {
	Pod *corev1.Pod

	recorded *note.Note // the note that has the eviction; nil for a pod without a node
}

// ProbeEviction is a dry run of an eviction, and of the creation of a successor whose container has a size.
type ProbeEviction struct {
	Pod          *corev1.Pod
	Container    string
	Size         pods.Size
	NeedsWebhook bool // the API server must be known to call the webhook, or the successor would have the wrong size
	Serves       bool // the pod is of use, so it stays unless its successor is known to be admitted
}

// AnnotatePod sets an annotation of a pod. A nil value removes it.
type AnnotatePod struct {
	Pod   *corev1.Pod
	Name  string
	Value *string
}

// SetNote replaces the note of the container. A nil note removes it.
type SetNote struct{ Note *kube.Note }

// SetTemplate applies the agent's part of the pod template, and its annotations of the workload.
type SetTemplate struct {
	Template    map[string]any
	Annotations map[string]string
	From, To    pods.Size // of the container; both are empty if the write restores the template
}

// SetReplicas scales the workload and annotates it, unless it has changed since it was read.
type SetReplicas struct {
	Replicas    int32
	Annotations map[string]string
}

// PatchField changes a custom resource, and records that in an annotation.
type PatchField struct {
	Field              *operator.Field
	Patch              []operator.Operation
	Annotation, Record string
	From, To           pods.Size // both are empty if the write sets no new size
}

// ProbeField is a dry run of a patch that lowers one resource in a custom resource.
type ProbeField struct {
	Field    *operator.Field
	Patch    []operator.Operation
	Resource pods.Resource
}

// ID implements Write.
func (w ProbeField) ID() string { return "probe " + w.Resource.String() }

// ID implements Write.
func (w ResizePod) ID() string {
	return fmt.Sprint("resize ", w.Pod.Name, " ", w.Container, kube.ResourcesOf(&w.Resources))
}

// ID implements Write.
func (w EvictPod) ID() string { return "evict " + w.Pod.Name }

// ID implements Write.
func (w ProbeEviction) ID() string { return "evict " + w.Pod.Name }

// ID implements Write.
func (w AnnotatePod) ID() string { return "annotate " + w.Name }

// ID implements Write.
func (SetNote) ID() string { return "note" }

// ID implements Write.
func (SetTemplate) ID() string { return "template" }

// ID implements Write.
func (SetReplicas) ID() string { return "replicas" }

// ID implements Write.
func (w PatchField) ID() string { return "patch " + w.Annotation }

// constrain refuses because of something that status and list name, such as "LimitRange small".
func constrain(name, format string, args ...any) *Action {
	action := refuse(format, args...)
	action.Constraint = name
	return action
}

func unreadable(err error) *Action {
	return &Action{Outcome: Refuse, Reason: err.Error(), Obstacle: Obstacle{Cause: err}}
}

// lackRoom returns the constraint that the node of a pod is full.
func lackRoom(pod *replica, format string, args ...any) *Action {
	action := constrain("node "+pod.Spec.NodeName, format, args...)
	action.lacksRoom, action.fullNode = true, pod.Spec.NodeName
	return action
}

// refuseForBudget returns the constraint that a node or a quota is full, or nil if the budget is nil.
func refuseForBudget(b *room.Budget) *Action {
	if b == nil {
		return nil
	}
	action := constrain(b.Name, "the %s has %s, which is not enough for all of its pods", b.Name, b.Capacity())
	action.budget, action.lacksRoom, action.fullNode = b, true, b.Node()
	return action
}

// cut says how much of a resource a constraint has kept from a pod.
type cut struct {
	resource pods.Resource
	wanted   pods.Amount
	cause    string
}

// adding returns a constraint whose cause has a further remark.
func (a *Action) adding(remark string) *Action {
	extended := *a
	extended.cut = &cut{a.cut.resource, a.cut.wanted, a.cut.cause + "; " + remark}
	return &extended
}

// cutTo returns the constraint of a change that an obstacle has cut.
func cutTo(obstacle *Action, r pods.Resource, gets, wanted pods.Amount) *Action {
	constraint := *obstacle
	constraint.cut = &cut{r, wanted, obstacle.Reason}
	constraint.Reason = fmt.Sprintf("it gets %s of %s instead of %s: %s", r.Describe(gets), r, r.Describe(wanted), obstacle.Reason)
	return &constraint
}
