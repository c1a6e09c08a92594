package plan

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/reason"
)

// maxOperatorDelay is how long an operator that shows no rollout has to replace pods, until the agent resizes them in place.
const maxOperatorDelay = 10 * time.Minute

// field is the place in a custom resource that sets the size of a service. When it changes, the operator replaces the pods.
type field struct {
	*operator.Field

	declared corev1.ResourceRequirements
	last     *note.FieldChange // nil if the agent has not changed the field
}

func (p *planner) patchField(field *operator.Field, patch []operator.Operation, change note.FieldChange) Write {
	return PatchField{Field: field, Patch: patch, Annotation: note.FieldAnnotation(field), Record: change.Encode(field, p.now)}
}

// isAsRecorded reports whether the field still has what the agent gave it.
func (f *field) isAsRecorded() bool {
	return f.last != nil && pods.SizeOf(f.last.To) == pods.SizeOf(f.declared)
}

func unreadable(err error) *Action {
	return &Action{Outcome: Refuse, Reason: err.Error(), Cause: err}
}

// findField returns the field that sets the service's size, or why that cannot be read. Both are nil if there is none.
func (p *planner) findField() (*field, *Action) {
	o := p.Workload.Operated
	switch {
	case o != nil && o.Err != nil:
		return nil, unreadable(o.Err)
	case o == nil || o.SizeFields[p.Container] == nil:
		return nil, nil
	}
	declared, err := o.SizeFields[p.Container].Resources()
	if err != nil {
		return nil, refuse("%v", err)
	}
	return &field{Field: o.SizeFields[p.Container], declared: declared, last: note.ReadFieldChange(o, o.SizeFields[p.Container])}, nil
}

// chooseRoute decides whether the target goes into the field, or to the pods in place.
func (p *planner) chooseRoute() {
	f, obstacle := p.findField()
	switch {
	case obstacle != nil:
		p.raiseInPlace(obstacle)
		if !p.isRescue() {
			p.target, p.remainder = pods.Size{}, obstacle
		}
		return
	case f == nil:
		p.whyInPlace = fmt.Sprintf("the %s has no field for the container %s", p.Workload.Resource(), p.Container)
		return
	case p.current.Has(p.target): // Only the replicas change.
		p.target = pods.Size{}
		return
	}
	if obstacle := p.checkFieldRoute(f); obstacle != nil || p.isRescue() || p.followsLoad() {
		p.whyInPlace = cmp.Or(obstacle.reason(), "the change is meant to be made in place")
		if _, err := pods.HandedOver(f.Object); err != nil && !p.isRescue() {
			p.remainder = refuse("%s stays: %v", f, err) // Its owner wants something else, and has to learn why that does not happen.
		}
		return
	}
	has := p.fieldSize(f)
	shared := p.sharedTarget(has)
	gets, kept := has.Resized(shared), p.explainKept(f, shared)
	switch {
	case kept != nil && !p.current.IsBelow(p.target):
		p.raiseInPlace(kept)
	case gets != has && p.checkMembers(f).isRefusal():
		p.raiseInPlace(p.checkMembers(f))
	case p.checkSuccessorNodes(pods.Memory, has, gets) != nil:
		p.whyInPlace = "its new pods would find no node"
	case gets != has && !has.IsAbove(gets) && p.isRecovering():
		p.whyInPlace = "a pod is recovering from an OOM kill" // followRescue changes the field later.
	case gets != has:
		p.field = f
	default:
		p.followField(f, shared)
		p.remainder = cmp.Or(kept, p.remainder)
	}
}

// checkFieldRoute refuses if the operator must not replace the pods, or if a deployer has applied the field or that of a follower.
func (p *planner) checkFieldRoute(f *field) *Action {
	obstacle := p.checkTake(pods.ResourcesIn(f.Field))
	for _, container := range p.followerNames() {
		if other := p.Workload.Operated.SizeFields[container]; other != nil {
			obstacle = cmp.Or(obstacle, p.checkTake(pods.ResourcesIn(other)))
		}
	}
	if obstacle != nil {
		return obstacle
	}
	return p.checkReplaced(p)
}

// raiseInPlace applies what rises without the field. If anything should fall, the change ends with the obstacle.
func (p *planner) raiseInPlace(obstacle *Action) {
	p.whyInPlace = obstacle.Reason
	if p.lowers(pods.CPU) || p.lowers(pods.Memory) {
		p.remainder = obstacle
	}
	p.keepOnlyRaises()
}

func (p *planner) keepOnlyRaises() {
	for _, r := range pods.Resources {
		if !p.raises(r) {
			p.target[r] = pods.Amount{}
		}
	}
}

// followField narrows the target to what a field that needs no change gives. The pods are resized in place if the operator has no
// reason to replace them, as after earlier resizes in place.
func (p *planner) followField(f *field, shared pods.Size) {
	for _, r := range pods.Resources {
		switch {
		case p.lowers(r) && shared[r].Request < p.current[r].Request:
			p.target[r].Request = shared[r].Request
		case !p.raises(r):
			p.target[r] = pods.Amount{}
		}
	}
	p.whyInPlace = f.String() + " needs no change"
	isRolling := checkOperatorIdle(p.Workload) != nil || p.Workload.RollingOut
	if f.isAsRecorded() && (isRolling || p.since(f.last.Time.Time) < maxOperatorDelay) {
		p.field = f
	}
}

// fieldSize returns the size in a field. What it leaves out comes from the pods, which got it from a default.
func (p *planner) fieldSize(f *field) pods.Size {
	var defaults pods.Size
	if len(p.pods) > 0 {
		defaults = p.pods[0].Size.Resized(p.current)
	}
	return defaults.Overlaid(pods.SizeOf(f.declared))
}

// changeField gives the field as much of the target as its new pods can have, and then waits for the operator.
func (p *planner) changeField(f *field) *Action {
	var replicas []*pods.Replica
	for _, m := range p.members() {
		replicas = append(replicas, m.set.Replicas...)
	}
	has := p.fieldSize(f)
	gets, constraint := p.fitSuccessors(replicas, has, has.Resized(p.sharedTarget(has)))
	if gets == has {
		p.remainder = cmp.Or(constraint, p.remainder)
		return p.awaitOperator(f, has)
	}
	if obstacle := cmp.Or(p.checkMembers(f), p.checkField(f, has, gets), p.checkRescueOver("the operator would replace its pods")); obstacle != nil {
		return obstacle
	}
	if has.IsAbove(gets) && p.replicas > p.Workload.Replicas {
		return p.scale() // Smaller pods count on them.
	}
	patch := p.patchField(f.Field, p.setFields(f, gets), note.FieldChange{From: has.Requirements(), To: gets.Requirements()})
	writes := append(p.probes(has, gets), patch)
	if p.note.IsStored() || len(p.findOwnInit(gets.Requirements())) > 0 { // Only a note can say that init containers do not follow.
		writes = append(writes, p.setNote(p.note.RecordField(has, gets)))
	}
	return write(ChangedField, PollInterval, fmt.Sprintf("changed %s, so that the operator replaces the pods: %s", f, has.DescribeChange(gets)), writes...)
}

// followRescue gives the field the raise that the pods have got in place, once that is an ordinary change and allowed. It does
// not repeat that after a revert.
func (p *planner) followRescue() *Action {
	f, _ := p.findField()
	if f == nil || !p.note.IsStored() || p.Mode != Watching {
		return nil
	}
	if !p.allows(rolling) || !p.isSized(pods.Memory) || HasReason(p.Recommendation, reason.Off, reason.ObserveOnly) {
		return nil
	}
	noted, declared := p.note.Size(), pods.SizeOf(f.declared)
	isReverted := p.note.IsOrigin(declared)
	isRaised := noted[pods.Memory].Request > declared[pods.Memory].Request || noted[pods.CPU].Request > declared[pods.CPU].Request && !p.followsLoad()
	if !isRaised || isReverted || !noted.Has(p.current) || !noted.Has(p.target) {
		return nil
	}
	if remaining := rescueDelay - p.since(p.note.Changed()); remaining > 0 {
		p.revisitAfter(remaining)
		return nil
	}
	action := cmp.Or(p.checkFieldRoute(f), p.changeField(f))
	if action != nil && action.Outcome != Change {
		p.revisitAfter(max(action.Delay, BlockedInterval))
		return nil
	}
	return p.unlessRejected(action)
}

// awaitOperator waits until all pods run with the size of the field, or at least as close to the target.
func (p *planner) awaitOperator(f *field, size pods.Size) *Action {
	done, all := 0, max(len(p.pods), int(p.Workload.Replicas))
	for _, pod := range p.pods {
		lacks := func(r pods.Resource) bool {
			has, target := pod.Size[r].Request, p.target[r].Request
			return p.raises(r) && has < min(target, size[r].Request) || p.lowers(r) && has > max(target, size[r].Request)
		}
		if !lacks(pods.CPU) && !lacks(pods.Memory) && pod.IsGranted() {
			done++
		}
	}
	if done == all || f.last == nil {
		return nil
	}
	state := cmp.Or(p.Workload.Resource().Paused(), p.Workload.Resource().Rolling(), "its status is ready")
	return wait(p.pollSince(f.last.Time.Time), "%d of %d pods have the size in %s, and the operator has to replace the others (%s)", done, all, f, state)
}

// checkField returns what keeps the field from getting another size now.
func (p *planner) checkField(f *field, has, gets pods.Size) *Action {
	obstacle := p.checkResourceOwner(f.Field)
	if f.last != nil && !f.isAsRecorded() {
		obstacle = cmp.Or(obstacle, checkFieldNotUndone(p.Workload.Operated, f.Field, f.last))
	}
	if f.last != nil && !f.last.MayTry(gets, p.now) {
		obstacle = cmp.Or(obstacle, refuse("%s: %s", f, f.last.DescribeFailure()))
	}
	return cmp.Or(obstacle, p.checkMembersQuiet(f, has, gets))
}

// checkResourceOwner refuses if the object with a field is not the agent's to change.
func (p *planner) checkResourceOwner(field *operator.Field) *Action {
	object := field.Object
	if owner := metav1.GetControllerOfNoCopy(object); owner != nil && !p.Agent.ForceConflicts {
		return refuse("the %s %s is managed by the %s %s, which would undo the change: set the size there, or start the agent with --force-conflicts",
			object.GetKind(), object.GetName(), owner.Kind, owner.Name)
	}
	if replicas, _, _ := unstructured.NestedInt64(object.Object, "spec", "replicas"); object == p.Workload.Resource().Template && replicas > 0 {
		return refuse("its template is that of the Deployment %s, whose own pods would restart too: scale that to zero", object.GetName())
	}
	return nil
}

// checkFieldNotUndone is like checkNotUndone, for a field that no longer has what was recorded.
func checkFieldNotUndone(o *pods.Operated, field *operator.Field, last *note.FieldChange) *Action {
	other := ""
	for _, entry := range field.Object.GetManagedFields() {
		if entry.Manager == kube.AgentFieldManager || entry.Time == nil {
			continue
		}
		since := entry.Time.Sub(last.Time.Time)
		// Without a status subresource, the operator shows up here each time it writes the status.
		if pods.Manages(entry, "spec") && since >= 0 && since <= soonestRelease && (other == "" || !pods.Manages(entry, "status")) {
			other = entry.Manager
		}
	}
	if other == "" {
		return nil
	}
	remedy := "restart the agent, or wait a day"
	if o.Kind.Annotate {
		remedy = "remove the annotation " + note.FieldAnnotation(field)
	}
	return refuse("%s has undone a change of %s: configure it to ignore that field, and then %s", other, field, remedy)
}

// hasLoweredField reports whether the agent has given the field less than was evaluated.
func (p *planner) hasLoweredField() bool {
	f, _ := p.findField()
	return f != nil && f.isAsRecorded() && pods.SizeOf(f.last.From).IsAbove(pods.SizeOf(f.last.To)) && p.current.IsAbove(pods.SizeOf(f.declared))
}
