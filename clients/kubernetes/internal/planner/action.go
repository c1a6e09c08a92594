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

// This file defines what the planner returns to the agent: an Action, and the kinds of Write that an action can ask the agent to make. The
// planner only decides. In each step the agent asks it for one action, executes that action, and asks again after the action's delay.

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
	Change                // the agent makes the writes, and asks again after the delay
	Wait                  // the next step has to wait for something that ends by itself
	Refuse                // a person has to act; any writes undo a change that cannot be finished
)

// Event says what the writes of an Action do. It is the reason of the Kubernetes Event.
type Event string

// The events. Users see these values, so some differ from the name of the function that causes them: GaveWay comes from reclaimLentCPU,
// TookBackResize from withdrawResize, and Restored from unblockRefusedPods, unblockPendingPods and revertField.
const (
	ResizedPod       Event = "Resized"
	TookBackResize   Event = "TookBackResize"
	SizedNewPod      Event = "SizedNewPod"
	EndedBoost       Event = "EndedBoost"
	Recorded         Event = "Recorded" // The writes change no size or are routine, so they are only logged.
	GaveWay          Event = "GaveWay"
	Moved            Event = "Moved"
	NodeFull         Event = "NodeFull" // Nothing is written. It tells people that a full node holds up a change.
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

// Action is what a part of the planner has decided: either a Step with writes, or an Obstacle that makes the agent wait or refuse. Only a
// refusal that undoes an unfinished change has both.
//
// The check functions of this package return a nil *Action if nothing stands in the way, so cmp.Or picks the first obstacle.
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

	mayBeNudged bool              // a raised memory limit may need a nudge (a few more KiB) to reach the cgroup
	isQuiet     bool              // the writes change nothing that a person would notice
	isRescue    bool              // the writes give memory to a pod that was OOM-killed
	isSizingOff bool              // the writes give a pod its template's size again, as its sizing is turned off
	changes     []sentence.Change // how the size changes, if the writes follow the recommendation
	method      string            // how the writes make those changes, such as "resized the pod db-0 in place"
}

// Obstacle is what an Action waits for, or why it refuses.
type Obstacle struct {
	Constraint string // the name of what limits the change, such as "LimitRange small"
	Cause      error  // the error, if the action refuses because something could not be read
	Delegated  bool   // another agent applies the change, so the refusal is not reported to the server

	budget    *room.Budget // the node's capacity or the quota that is exhausted, or nil
	cut       *cut         // which resource the constraint has cut, or nil
	lacksRoom bool         // the constraint is a full node or a full quota
	fullNode  string       // the name of the node, if the constraint is a full node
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

// delegate refuses a change because another agent of Tidemark applies it.
func delegate(format string, args ...any) *Action {
	action := refuse(format, args...)
	action.Delegated = true
	return action
}

// reason returns the action's Reason, or "" for a nil action.
func (a *Action) reason() string { return cmp.Or(a, &Action{}).Reason }

func (a *Action) isRefusal() bool { return a != nil && a.Outcome == Refuse }

// onlyReverts reports whether the writes restore an earlier size, or take back CPU that a pod was given only for its start or for a surge
// of load. Neither needs a recommendation.
func (a *Action) onlyReverts() bool {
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

// Rejection returns the error of the first of the action's writes that the API server has rejected, or nil. The rejections are keyed by
// Write.ID. The action may be nil.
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

// Write is a change of one object. The API server is expected to answer writes with the same ID alike, so a rejection of one counts for
// all.
type Write interface{ ID() string }

// ResizePod resizes a container in place.
type ResizePod struct {
	Pod       *corev1.Pod
	Container string
	Resources corev1.ResourceRequirements
}

// EvictPod removes a pod, unless the pod has changed since it was read or a PodDisruptionBudget forbids it. Only the evictionChecker may
// create an EvictPod.
type EvictPod struct {
	Pod *corev1.Pod

	recorded *note.Note // the agent's annotation with this eviction recorded in it; nil for a pod without a node
}

// ProbeEviction consists of two dry runs: the eviction of Pod, and the creation of its successor (the pod that replaces it), in which
// Container has Size.
type ProbeEviction struct {
	Pod          *corev1.Pod
	Container    string
	Size         pods.Size
	NeedsWebhook bool // the API server must be known to call the webhook, or the successor would have the wrong size
	Serves       bool // the pod does useful work, so it stays unless its successor is known to be admitted
}

// AnnotatePod sets an annotation of a pod. A nil value removes it.
type AnnotatePod struct {
	Pod   *corev1.Pod
	Name  string
	Value *string
}

// SetNote replaces the container's note, which is the agent's annotation on the workload. A nil note removes the annotation.
type SetNote struct{ Note *kube.Note }

// SetTemplate applies the agent's part of the pod template, and its annotations of the workload.
type SetTemplate struct {
	Template    map[string]any
	Annotations map[string]string
	From, To    pods.Size // of the container; both are empty if the write restores the template
}

// SetReplicas scales the workload and annotates it, unless the workload has changed since it was read.
type SetReplicas struct {
	Replicas    int32
	Annotations map[string]string
}

// PatchField changes a field of a custom resource, and stores Record, which describes the change, in the annotation that is named
// Annotation.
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

// refuseForConstraint returns a refusal with the name of a constraint, such as "LimitRange small". Tidemark's commands "status" and "list"
// show that name.
func refuseForConstraint(name, format string, args ...any) *Action {
	action := refuse(format, args...)
	action.Constraint = name
	return action
}

// refuseUnreadable returns the refusal for an object that could not be read.
func refuseUnreadable(err error) *Action {
	return &Action{Outcome: Refuse, Reason: err.Error(), Obstacle: Obstacle{Cause: err}}
}

// refuseForFullNode returns a refusal whose constraint is that the pod's node is full.
func refuseForFullNode(pod *replica, format string, args ...any) *Action {
	action := refuseForConstraint("node "+pod.Spec.NodeName, format, args...)
	action.lacksRoom, action.fullNode = true, pod.Spec.NodeName
	return action
}

// refuseForBudget returns a refusal whose constraint is a full node or quota, or nil if the budget is nil.
func refuseForBudget(b *room.Budget) *Action {
	if b == nil {
		return nil
	}
	action := refuseForConstraint(b.Name, "the %s has %s, which is not enough for all of its pods", b.Name, b.Capacity())
	action.budget, action.lacksRoom, action.fullNode = b, true, b.Node()
	return action
}

// cut describes a resource of which a pod gets another amount than it should, because of a constraint.
type cut struct {
	resource pods.Resource
	wanted   pods.Amount
	cause    string
}

// withRemark returns a copy of a refusal from refuseWithCut, with a remark appended to the cause of its cut.
func (a *Action) withRemark(remark string) *Action {
	extended := *a
	extended.cut = &cut{a.cut.resource, a.cut.wanted, a.cut.cause + "; " + remark}
	return &extended
}

// refuseWithCut returns a copy of an obstacle that also says how much of a resource the pod gets instead of the wanted amount.
func refuseWithCut(obstacle *Action, r pods.Resource, allowed, wanted pods.Amount) *Action {
	constraint := *obstacle
	constraint.cut = &cut{r, wanted, obstacle.Reason}
	constraint.Reason = fmt.Sprintf("it gets %s of %s instead of %s: %s", r.Describe(allowed), r, r.Describe(wanted), obstacle.Reason)
	return &constraint
}
