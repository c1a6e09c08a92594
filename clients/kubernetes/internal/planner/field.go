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

// maxOperatorDelay is how long an operator that shows no rollout has to replace pods, until the agent resizes them in place.
const maxOperatorDelay = 10 * time.Minute

// field is the place in a custom resource that sets the size of a service. When it changes, the operator replaces the pods.
type field struct {
	*operator.Field

	declared corev1.ResourceRequirements
	last     *note.FieldChange // nil if the agent has not changed the field
}

// fieldChanger changes the size in a custom resource, whose operator then replaces the pods.
type fieldChanger struct {
	*facts

	guard       *guard
	fitter      *fitter
	scaler      *scaler
	sharedField *sharedField
}

func patchField(now time.Time, field *operator.Field, patch []operator.Operation, change note.FieldChange) PatchField {
	return PatchField{Field: field, Patch: patch, Annotation: note.FieldAnnotation(field), Record: change.Encode(field, now)}
}

// isAsRecorded reports whether the field still has what the agent gave it.
func (f *field) isAsRecorded() bool {
	return f.last != nil && pods.SizeOf(f.last.To) == pods.SizeOf(f.declared)
}

// checkFieldRoute refuses if the operator must not replace the pods, or if a deployer has applied the field or that of a follower.
func (c *fieldChanger) checkFieldRoute(f *field) *Action {
	obstacle := c.guard.checkTake(pods.ResourcesIn(f.Field))
	for _, container := range c.followerNames() {
		if other := c.Workload.Operated.SizeFields[container]; other != nil {
			obstacle = cmp.Or(obstacle, c.guard.checkTake(pods.ResourcesIn(other)))
		}
	}
	if obstacle != nil {
		return obstacle
	}
	return c.sharedField.checkReplaced(newPlanner(c.facts))
}

// changeField gives the field as much of the target as its new pods can have, and then waits for the operator.
func (c *fieldChanger) changeField(f *field) *Action {
	var replicas []*pods.Replica
	for _, m := range c.sharedField.members() {
		replicas = append(replicas, m.set.Replicas...)
	}
	has := c.fieldSize(f)
	gets, constraint := c.fitter.fitSuccessors(replicas, has, has.Resized(c.sharedField.sharedTarget(has)))
	if gets == has {
		c.found.addRemainder(constraint)
		return c.awaitOperator(f, has)
	}
	if obstacle := cmp.Or(c.sharedField.checkMembers(f), c.checkField(f, has, gets), c.guard.checkRescueOver("the operator would replace its pods")); obstacle != nil {
		return obstacle
	}
	if has.IsAbove(gets) && c.replicas > c.Workload.Replicas {
		return c.scaler.scale() // Smaller pods count on them.
	}
	patch := patchField(c.now, f.Field, c.setFields(f, gets), note.FieldChange{From: has.Requirements(), To: gets.Requirements()})
	patch.From, patch.To = has, gets
	writes := append(c.fitter.probes(has, gets), patch)
	if c.note.IsStored() || len(c.findOwnInit(gets.Requirements())) > 0 { // Only a note can say that init containers do not follow.
		writes = append(writes, c.setNote(c.note.RecordField(has, gets)))
	}
	return write(ChangedField, PollInterval, fmt.Sprintf("changed %s, so that the operator replaces the pods", f), writes...).resizing(has, gets)
}

// followRescue gives the field the raise that the pods have got in place, once that is an ordinary change and allowed. It does
// not repeat that after a revert.
func (c *fieldChanger) followRescue() *Action {
	f, _ := c.findField()
	if f == nil || !c.note.IsStored() || c.isOpen {
		return nil
	}
	if !c.allows(rolling) || !c.isSized(pods.Memory) || HasReason(c.Recommendation, reason.Off, reason.ObserveOnly) {
		return nil
	}
	noted, declared := c.note.Size(), pods.SizeOf(f.declared)
	isReverted := c.note.IsOrigin(declared)
	isRaised := noted[pods.Memory].Request > declared[pods.Memory].Request || (noted[pods.CPU].Request > declared[pods.CPU].Request && !c.followsLoad())
	isSettled := noted.Has(c.current) && noted.Has(c.target)
	if !isRaised || isReverted || !isSettled {
		return nil
	}
	if remaining := rescueDelay - c.since(c.note.Changed()); remaining > 0 {
		c.revisitAfter(remaining)
		return nil
	}
	action := cmp.Or(c.checkFieldRoute(f), c.changeField(f))
	if action != nil && action.Outcome != Change {
		c.revisitAfter(max(action.Delay, BlockedInterval))
		return nil
	}
	return c.unlessRejected(action)
}

// awaitOperator waits until all pods run with the size of the field, or at least as close to the target.
func (c *fieldChanger) awaitOperator(f *field, size pods.Size) *Action {
	done, all := 0, max(len(c.pods), int(c.Workload.Replicas))
	for _, pod := range c.pods {
		lacks := func(r pods.Resource) bool {
			has, target := pod.Size[r].Request, c.target[r].Request
			if c.raises(r) {
				return has < min(target, size[r].Request)
			}
			return c.lowers(r) && has > max(target, size[r].Request)
		}
		if !lacks(pods.CPU) && !lacks(pods.Memory) && pod.IsGranted() {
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
func (c *fieldChanger) checkField(f *field, has, gets pods.Size) *Action {
	obstacle := c.guard.checkResourceOwner(f.Field)
	if f.last != nil && !f.isAsRecorded() {
		obstacle = cmp.Or(obstacle, checkFieldNotUndone(c.Workload.Operated, f.Field, f.last))
	}
	if f.last != nil && !f.last.MayTry(gets, c.now) {
		obstacle = cmp.Or(obstacle, refuse("%s: %s", f, f.last.DescribeFailure()))
	}
	return cmp.Or(obstacle, c.sharedField.checkMembersQuiet(f, has, gets))
}

// hasLoweredField reports whether the agent has given the field less than was evaluated.
func (c *fieldChanger) hasLoweredField() bool {
	f, _ := c.findField()
	if f == nil || !f.isAsRecorded() {
		return false
	}
	return pods.SizeOf(f.last.From).IsAbove(pods.SizeOf(f.last.To)) && c.current.IsAbove(pods.SizeOf(f.declared))
}

// setFields returns the patch that gives a size to a field, and to the fields of the init containers that follow it.
func (c *fieldChanger) setFields(f *field, size pods.Size) []operator.Operation {
	patch, following := f.SetResources(size.Requirements()), c.ownFollowers()
	for _, init := range c.Workload.DeclaredInit(c.model().Pod) {
		other, gets := c.Workload.Operated.SizeFields[init.Name], pods.Follow(init.Resources, size.Requirements(), following[init.Name])
		hasOwnField := other != nil && !slices.Equal(other.Path, f.Path)
		if hasOwnField && !pods.SameResources(gets, init.Resources) {
			patch = append(patch, other.SetResources(gets)[1:]...)
		}
	}
	return patch
}
