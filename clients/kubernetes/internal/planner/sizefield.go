package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// An operator takes the size of its pods from a field of its custom resource, such as spec.resources, and replaces the pods when that field
// changes. For an operator that the agent is set up to work with, a size reaches the field in one of two ways:
//   - An ordinary change goes into the field directly. changeField writes it, and awaitOperator then waits for the new pods.
//   - An urgent raise, as after an OOM kill, is first made in place by other code. copyRaiseToField writes it into the field once the pod
//     has recovered.
//
// The agent records its last change of the field in an annotation of the resource (sizeField.last). That tells it later whether somebody
// has undone the change, or whether the size has failed.
//
// The server asks for a change from c.current to c.target. One field may set the size of containers in several workloads, which are called
// its members. It then gets the largest size that any of them needs (sharedTarget).

// maxOperatorDelay is how long the agent waits for an operator that shows no rollout to replace the pods. After that time, the agent
// resizes them in place.
const maxOperatorDelay = 10 * time.Minute

// sizeField is the place in a custom resource that sets the size of a container. When it changes, the operator replaces the pods.
type sizeField struct {
	*operator.Field

	declared corev1.ResourceRequirements // what the field says now
	last     *note.FieldChange           // nil if the agent has not changed the field
}

// fieldChanger changes the size in a custom resource, whose operator then replaces the pods.
type fieldChanger struct {
	*facts

	guard       *guard
	fitter      *fitter
	scaler      *scaler
	sharedField *sharedField
}

// patchField returns the write that applies a patch to a field, and records the change in an annotation.
func patchField(now time.Time, field *operator.Field, patch []operator.Operation, change note.FieldChange) PatchField {
	return PatchField{Field: field, Patch: patch, Annotation: note.FieldAnnotation(field), Record: change.Encode(field, now)}
}

// isAsRecorded reports whether the field still has the size that the agent last wrote into it.
func (f *sizeField) isAsRecorded() bool {
	return f.last != nil && pods.SizeOf(f.last.To) == pods.SizeOf(f.declared)
}

// checkMayUseField refuses a change through the field if the operator must not replace the pods. It also refuses if a deployer, such as
// Helm, owns the field, or the field of an init container that was declared with this container's size, and therefore changes with it.
func (c *fieldChanger) checkMayUseField(f *sizeField) *Action {
	obstacle := c.guard.checkFieldOwnership(pods.ResourcesIn(f.Field))
	for _, container := range c.followerNames() {
		if other := c.Workload.Operated.SizeFields[container]; other != nil {
			obstacle = cmp.Or(obstacle, c.guard.checkFieldOwnership(pods.ResourcesIn(other)))
		}
	}
	if obstacle != nil {
		return obstacle
	}
	return c.sharedField.checkMayReplacePods(newPlanner(c.facts))
}

// changeField writes as much of the target into the field as new pods can get. Once the field has that size, it waits for the operator.
func (c *fieldChanger) changeField(f *sizeField) *Action {
	var replicas []*pods.Replica
	for _, m := range c.sharedField.members() {
		replicas = append(replicas, m.set.Replicas...)
	}
	present := c.fieldSize(f)
	// fitted is the size that the members need, cut to what quotas and nodes allow for the new pods. constraint says why it was cut.
	fitted, constraint := c.fitter.fitSuccessors(replicas, present, present.Resized(c.sharedField.sharedTarget(present)))
	if fitted == present {
		c.found.addUnapplied(constraint)
		return c.awaitOperator(f, present)
	}
	const why = "the operator would replace its pods"
	if obstacle := cmp.Or(c.sharedField.checkMembers(f), c.checkField(f, present, fitted), c.guard.checkRescueOver(why)); obstacle != nil {
		return obstacle
	}
	if present.IsAbove(fitted) && c.replicas > c.Workload.Replicas {
		return c.scaler.scale() // The smaller size assumes more replicas, so those are added first.
	}
	patch := patchField(c.now, f.Field, c.setFields(f, fitted), note.FieldChange{From: present.Requirements(), To: fitted.Requirements()})
	patch.From, patch.To = present, fitted
	writes := append(c.fitter.operatorDryRuns(present, fitted), patch)
	if c.note.IsStored() || len(c.findIndependentInit(fitted.Requirements())) > 0 {
		// The note (the agent's annotation on the workload) is needed if the new size equals that of an init container by chance. Only the
		// note can say that this init container does not follow the main container.
		writes = append(writes, c.setNote(c.note.RecordField(present, fitted)))
	}
	method := fmt.Sprintf("changed %s, so that the operator replaces the pods", f)
	return write(ChangedField, PollInterval, method, writes...).withResize(present, fitted)
}

// copyRaiseToField writes into the field a raise that the pods have got in place, such as after an OOM kill. That replaces the pods, so it
// waits until the killed pod has had time to recover (rescueDelay) and the policy allows a rolling restart. It does not write the raise
// again after somebody has reverted the field, as a sync from Git does. The note, the agent's annotation on the workload, has both the
// raised size and the field's size from before the raise.
func (c *fieldChanger) copyRaiseToField() *Action {
	f, _ := c.findField()
	if f == nil || !c.note.IsStored() || c.hasActiveChange {
		return nil
	}
	// The policy has to allow restarts and raises of memory, and must not have turned changes off.
	if !c.allows(rolling) || !c.isSized(pods.Memory) || HasReason(c.Recommendation, reason.Off, reason.ObserveOnly) {
		return nil
	}
	noted, declared := c.note.Size(), pods.SizeOf(f.declared)
	isReverted := c.note.IsOrigin(declared)
	// CPU that follows the load changes too often to replace pods for it.
	isRaised := noted[pods.Memory].Request > declared[pods.Memory].Request ||
		(noted[pods.CPU].Request > declared[pods.CPU].Request && !c.followsLoad())
	isStable := noted.HasRequestsOf(c.current) && noted.HasRequestsOf(c.target) // The server has seen the raise, and asks for nothing else.
	if !isRaised || isReverted || !isStable {
		return nil
	}
	if remaining := rescueDelay - c.since(c.note.ChangeTime()); remaining > 0 {
		c.revisitAfter(remaining)
		return nil
	}
	action := cmp.Or(c.checkMayUseField(f), c.changeField(f))
	// Nobody waits for this change, so a wait or a refusal is not reported. Try again later.
	if action != nil && action.Outcome != Change {
		c.revisitAfter(max(action.Delay, BlockedInterval))
		return nil
	}
	return c.unlessRejected(action)
}

// awaitOperator waits until each pod runs with the size of the field, or with a size that is at least as close to the target.
func (c *fieldChanger) awaitOperator(f *sizeField, size pods.Size) *Action {
	done, all := 0, max(len(c.pods), int(c.Workload.Replicas))
	for _, pod := range c.pods {
		lacksChange := func(r pods.Resource) bool {
			request, target := pod.Size[r].Request, c.target[r].Request
			if c.raises(r) {
				return request < min(target, size[r].Request)
			}
			return c.lowers(r) && request > max(target, size[r].Request)
		}
		if !lacksChange(pods.CPU) && !lacksChange(pods.Memory) && pod.IsGranted() {
			done++
		}
	}
	if done == all || f.last == nil {
		return nil
	}
	state := cmp.Or(c.Workload.Resource().Paused(), c.Workload.Resource().Rolling(), "its status is ready")
	return wait(c.pollSince(f.last.Time.Time), "%d of %d pods have the size in %s, and the operator has to replace the others (%s)", done, all, f, state)
}

// checkField returns what keeps the field from getting another size now.
func (c *fieldChanger) checkField(f *sizeField, from, to pods.Size) *Action {
	obstacle := c.guard.checkResourceOwner(f.Field)
	if f.last != nil && !f.isAsRecorded() {
		obstacle = cmp.Or(obstacle, checkFieldNotUndone(c.Workload.Operated, f.Field, f.last))
	}
	// The record of the last change says that this size has recently failed.
	if f.last != nil && !f.last.MayTry(to, c.now) {
		obstacle = cmp.Or(obstacle, refuse("%s: %s", f, f.last.DescribeFailure()))
	}
	return cmp.Or(obstacle, c.sharedField.checkMembersStable(f, from, to))
}

// hasLoweredField reports whether the agent's last change has lowered the field below the recommendation's current size.
func (c *fieldChanger) hasLoweredField() bool {
	f, _ := c.findField()
	if f == nil || !f.isAsRecorded() {
		return false
	}
	return pods.SizeOf(f.last.From).IsAbove(pods.SizeOf(f.last.To)) && c.current.IsAbove(pods.SizeOf(f.declared))
}

// setFields returns the patch that writes a size into a field, and into the fields of the init containers that follow this container.
func (c *fieldChanger) setFields(f *sizeField, size pods.Size) []operator.Operation {
	patch, following := f.SetResources(size.Requirements()), c.ownFollowers()
	for _, init := range c.Workload.DeclaredInit(c.sampleNewPod().Pod) {
		other, resources := c.Workload.Operated.SizeFields[init.Name], pods.Follow(init.Resources, size.Requirements(), following[init.Name])
		hasOwnField := other != nil && !slices.Equal(other.Path, f.Path)
		if hasOwnField && !pods.SameResources(resources, init.Resources) {
			// The first operation checks that the object is unchanged, and the patch has that one already.
			patch = append(patch, other.SetResources(resources)[1:]...)
		}
	}
	return patch
}
