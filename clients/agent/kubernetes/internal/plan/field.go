package plan

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// maxOperatorDelay is how long an operator that shows no rollout has to replace pods, until the agent resizes them in place.
const maxOperatorDelay = 10 * time.Minute

// field is the place in a custom resource that sets the size of a service. When it changes, the operator replaces the pods.
type field struct {
	*operator.Field

	declared corev1.ResourceRequirements
	last     *record // nil if the agent has not changed the field
}

// record is the agent's last change of a field. It is an annotation beside the field.
type record struct {
	Field    string                      `json:"field"`
	From     corev1.ResourceRequirements `json:"from,omitzero"`
	To       corev1.ResourceRequirements `json:"to,omitzero"`
	Replicas string                      `json:"replicas,omitempty"`
	Time     metav1.Time                 `json:"time"`
	Failure  *kube.Failure               `json:"failure,omitempty"`
}

// recordAnnotation returns the annotation of a field's record. A path is too long for a name.
func recordAnnotation(field *operator.Field) string {
	hash := sha256.Sum256([]byte(field.Path.String()))
	return fmt.Sprintf("field.tidemark.dev/%x", hash[:4])
}

// recordOf returns nil if there is no well-formed record.
func (o *Operated) recordOf(field *operator.Field) *record {
	var last record
	annotation := recordAnnotation(field)
	if err := json.Unmarshal([]byte(cmp.Or(o.Remembered[annotation], field.Object.GetAnnotations()[annotation])), &last); err != nil {
		return nil
	}
	return &last
}

func (p *planner) patchField(field *operator.Field, patch []operator.Operation, change record) Write {
	change.Field, change.Time = field.Path.String(), metav1.NewTime(p.now)
	text, _ := json.Marshal(change) // It has only strings, times and quantities.
	return PatchField{Field: field, Patch: patch, Annotation: recordAnnotation(field), Record: string(text)}
}

// isAsRecorded reports whether the field still has what the agent gave it.
func (f *field) isAsRecorded() bool { return f.last != nil && SizeOf(f.last.To) == SizeOf(f.declared) }

func unreadable(err error) *Action {
	return &Action{Outcome: Refuse, Reason: err.Error(), Cause: err}
}

// findField returns the field that sets the service's size, or why that cannot be read. Both are nil if there is none.
func (p *planner) findField() (*field, *Action) {
	o := p.Workload.Operated
	switch {
	case o != nil && o.Err != nil:
		return nil, unreadable(o.Err)
	case o == nil || o.sizes[p.Container] == nil:
		return nil, nil
	}
	declared, err := o.sizes[p.Container].Resources()
	if err != nil {
		return nil, refuse("%v", err)
	}
	return &field{Field: o.sizes[p.Container], declared: declared, last: o.recordOf(o.sizes[p.Container])}, nil
}

// chooseRoute decides whether the target goes into the field, or to the pods in place.
func (p *planner) chooseRoute() {
	f, obstacle := p.findField()
	switch {
	case obstacle != nil:
		p.raiseInPlace(obstacle)
		if !p.isRescue() {
			p.target, p.remainder = Size{}, obstacle
		}
		return
	case f == nil:
		p.whyInPlace = fmt.Sprintf("the %s has no field for the container %s", p.Workload.Resource(), p.Container)
		return
	case p.current.Has(p.target): // Only the replicas change.
		p.target = Size{}
		return
	}
	if obstacle := p.checkReplaced(p); obstacle != nil || p.followsLoad() {
		p.whyInPlace = cmp.Or(obstacle, refuse("the change is meant to be made in place")).Reason
		return
	}
	has := p.fieldSize(f)
	shared := p.sharedTarget(has)
	gets, kept := has.resized(shared), p.explainKept(f, shared)
	switch {
	case kept != nil && !p.current.isBelow(p.target):
		p.raiseInPlace(kept)
	case gets != has && p.checkMembers(f).isRefusal():
		p.raiseInPlace(p.checkMembers(f))
	case gets != has && p.isRescue() && p.checkRescue(f, has, gets) != nil:
		p.raiseInPlace(p.checkRescue(f, has, gets))
	case gets != has:
		p.field = f
	default:
		p.followField(f, shared)
		p.remainder = cmp.Or(kept, p.remainder)
	}
}

// checkRescue returns why a rescue cannot change the field.
func (p *planner) checkRescue(f *field, has, gets Size) *Action {
	if err := p.Rejections[p.setField(f, has, gets).ID()]; err != nil {
		return unreadable(err)
	}
	return cmp.Or(p.checkMembers(f), p.checkField(f, has, gets))
}

// raiseInPlace applies what rises without the field. If anything should fall, the change ends with the obstacle.
func (p *planner) raiseInPlace(obstacle *Action) {
	p.whyInPlace = obstacle.Reason
	for _, r := range resources {
		if p.lowers(r) {
			p.remainder = obstacle
		}
		if !p.raises(r) {
			p.target[r] = Amount{}
		}
	}
}

// followField narrows the target to what a field that needs no change gives. The pods are resized in place if the operator has no
// reason to replace them, as after earlier resizes in place.
func (p *planner) followField(f *field, shared Size) {
	for _, r := range resources {
		switch {
		case p.lowers(r) && shared[r].Request < p.current[r].Request && !p.isRescue():
			p.target[r].Request = shared[r].Request
		case !p.raises(r):
			p.target[r] = Amount{}
		}
	}
	p.whyInPlace = f.String() + " needs no change"
	isRolling := p.Workload.checkOperatorIdle() != nil || p.Workload.rollingOut
	if f.isAsRecorded() && (isRolling || p.since(f.last.Time.Time) < maxOperatorDelay) {
		p.field = f
	}
}

// fieldSize returns the size in a field. What it leaves out comes from the pods, which got it from a default.
func (p *planner) fieldSize(f *field) Size {
	var defaults Size
	if len(p.pods) > 0 {
		defaults = p.pods[0].size.resized(p.current)
	}
	return defaults.overlaid(SizeOf(f.declared))
}

// changeField gives the field the target, and then waits for the operator.
func (p *planner) changeField() *Action {
	f := p.field
	has := p.fieldSize(f)
	gets := has.resized(p.sharedTarget(has))
	if gets == has {
		return cmp.Or(p.unlessRejected(p.rescuePods()), p.awaitOperator(f))
	}
	if obstacle := cmp.Or(p.checkMembers(f), p.checkField(f, has, gets)); obstacle != nil {
		return obstacle
	}
	if has.isAbove(gets) && p.replicas() > p.Workload.replicas {
		return p.scale() // Smaller pods count on them.
	}
	action := write(ChangedField, PollInterval, fmt.Sprintf("changed %s, so that the operator replaces the pods: %s", f, has.describeChange(gets)), p.setField(f, has, gets))
	if rescue := p.unlessRejected(p.rescuePods()); rescue != nil {
		action.Writes = append(action.Writes, rescue.Writes...)
	}
	return action
}

func (p *planner) setField(f *field, has, gets Size) Write {
	return p.patchField(f.Field, f.SetResources(gets.requirements()), record{From: has.requirements(), To: gets.requirements()})
}

// rescuePods gives a service that is out of memory more in place, as the operator may take long, or wait for these very pods. The
// field has the size, so it needs no note.
func (p *planner) rescuePods() *Action {
	var writes []Write
	for _, pod := range p.pods {
		size := pod.size.grownTo(Size{Memory: pod.wanted[Memory]})
		size[CPU] = pod.size[CPU]
		if p.isRescue() && size != pod.size && pod.Spec.NodeName != "" && (!pod.isReady() || pod.restartReason(size) == "") {
			writes = append(writes, pod.resize(size))
		}
	}
	if writes == nil {
		return nil
	}
	return write(ResizedPod, NextStepDelay, "gave its pods more memory in place", writes...)
}

// awaitOperator waits until all pods run with the target, or with more than a target that is a raise.
func (p *planner) awaitOperator(f *field) *Action {
	done, all := 0, max(len(p.pods), int(p.Workload.replicas))
	for _, pod := range p.pods {
		lacks := func(r Resource) bool {
			return p.raises(r) && pod.size[r].Request < p.target[r].Request || p.lowers(r) && pod.size[r].Request > p.target[r].Request
		}
		if !lacks(CPU) && !lacks(Memory) && pod.isGranted() {
			done++
		}
	}
	if done == all {
		return nil
	}
	state := cmp.Or(p.Workload.Resource().Paused(), p.Workload.Resource().Rolling(), "its status is ready")
	return wait(p.pollSince(f.last.Time.Time), "%d of %d pods have the size in %s, and the operator has to replace the others (%s)", done, all, f, state)
}

// checkField returns what keeps the field from getting another size now.
func (p *planner) checkField(f *field, has, gets Size) *Action {
	obstacle := p.checkResourceOwner(f.Field)
	if f.last != nil && !f.isAsRecorded() {
		obstacle = cmp.Or(obstacle, p.Workload.Operated.checkNotUndone(f.Field, f.last))
	}
	if f.last != nil && p.recent(f.last.Failure) != nil && !SizeOf(f.last.Failure.Size).isAbove(gets) {
		obstacle = cmp.Or(obstacle, refuse("%s: %s", f, describeFailure(f.last.To, f.last.Failure)))
	}
	if !p.isRescue() || p.Workload.Resource().Paused() != "" {
		obstacle = cmp.Or(obstacle, p.checkMembersQuiet(f, has, gets))
	}
	var pods int32
	for _, m := range p.members() {
		pods += m.Workload.replicas
	}
	return cmp.Or(obstacle, p.checkSuccessor(gets, pods))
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

// checkNotUndone is like Workload.checkNotUndone, for a field that no longer has what was recorded.
func (o *Operated) checkNotUndone(field *operator.Field, last *record) *Action {
	other := ""
	for _, entry := range field.Object.GetManagedFields() {
		if entry.Manager == kube.AgentFieldManager || entry.Time == nil {
			continue
		}
		since := entry.Time.Sub(last.Time.Time)
		// Without a status subresource, the operator shows up here each time it writes the status.
		if manages(entry, "spec") && since >= 0 && since <= soonestRelease && (other == "" || !manages(entry, "status")) {
			other = entry.Manager
		}
	}
	if other == "" {
		return nil
	}
	remedy := "restart the agent, or wait a day"
	if o.Kind.Annotate {
		remedy = "remove the annotation " + recordAnnotation(field)
	}
	return refuse("%s has undone a change of %s: configure it to ignore that field, and then %s", other, field, remedy)
}

// hasLoweredField reports whether the agent has given the field less than was evaluated.
func (p *planner) hasLoweredField() bool {
	f, _ := p.findField()
	return f != nil && f.isAsRecorded() && SizeOf(f.last.From).isAbove(SizeOf(f.last.To)) && p.current.isAbove(SizeOf(f.declared))
}

// restoreField takes back a raise of the field for which a new pod finds no node.
func (p *planner) restoreField() *Action {
	f, _ := p.findField()
	if p.Mode != Applying || f == nil || !f.isAsRecorded() {
		return nil
	}
	good, bad, failure := SizeOf(f.last.From), SizeOf(f.last.To), p.recent(f.last.Failure)
	if failure != nil {
		good, bad = bad, SizeOf(failure.Size)
	}
	for _, m := range p.members() {
		pod := m.findPod(func(pod *replica) bool {
			return pod.findsNoRoom() && p.since(pod.unschedulable().LastTransitionTime.Time) > maxPending && pod.size.Has(bad) && bad.isAbove(good)
		})
		if pod == nil || IsHeld(m.Recommendation) {
			continue
		}
		var writes []Write
		if failure == nil {
			failure = p.newFailure(bad, pod.describeNoRoom(), retryRollout)
			restored := record{From: bad.requirements(), To: good.requirements(), Failure: failure}
			writes = append(writes, p.patchField(f.Field, f.SetResources(restored.To), restored))
		}
		writes = append(writes, pod.resize(pod.size.overlaid(good))) // Operators wait for a Pending pod rather than replace it.
		return write(Restored, PollInterval, fmt.Sprintf("%s: %s", f, describeFailure(good.requirements(), failure)), writes...)
	}
	return nil
}
