package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// maxOperatorDelay is how long an operator that shows no rollout has to replace pods, until the agent resizes them in place.
const maxOperatorDelay = 10 * time.Minute

// fieldChange is one step of a change through the field of a custom resource. The operator then replaces the pods.
type fieldChange struct {
	*change

	field    *operator.Field
	declared corev1.ResourceRequirements // by the field
	last     *fieldRecord                // nil if the agent has not changed the field
	members  []*member                   // the services whose size the field sets, this one first
}

// stepWithOperator takes the next step for a workload that belongs to a custom resource of an enabled kind.
func (c *change) stepWithOperator(ctx context.Context) error {
	asked, o := c.recommendation, c.workload.operated
	defer func() { c.recommendation = asked }()
	field := o.sizes[c.container]
	switch {
	case o.err != nil:
		return c.rescueInPlace(ctx, o.err)
	case field == nil:
		c.whyInPlace = fmt.Errorf("the %s has no field for the container %s", o.Resource, c.container)
		return c.stepInPlace(ctx)
	case !model.Differs(asked.GetCurrent(), &tidemarkv1.Size{CpuMillis: asked.GetTarget().GetCpuMillis(), MemoryBytes: asked.GetTarget().GetMemoryBytes()}):
		return c.growInPlace(ctx, nil) // only replicas change
	}
	declared, err := field.Resources()
	if err != nil {
		return c.rescueInPlace(ctx, refuse("%w", err))
	}
	f := &fieldChange{change: c, field: field, declared: declared, last: c.readRecord(field)}
	c.hasChanged = f.isAsRecorded() && shrinks(f.last.From, sizeOf(f.last.To)) && shrinks(f.evaluated(), sizeOf(declared))
	if f.members, err = c.findMembers(ctx, field); err != nil {
		return c.rescueInPlace(ctx, err)
	}
	if c.whyInPlace = f.members[0].checkReplaced(); c.whyInPlace != nil || c.followsLoad() {
		return c.stepInPlace(ctx)
	}
	return f.step(ctx)
}

// rescueInPlace returns why the field is not changed, unless the service is out of memory.
func (c *change) rescueInPlace(ctx context.Context, why error) error {
	if !model.IsRescue(c.recommendation) {
		return why
	}
	return c.growInPlace(ctx, why)
}

// growInPlace applies what rises without the field. If anything should fall, it then returns why the field is not changed.
func (c *change) growInPlace(ctx context.Context, why error) error {
	lowers := shrinks(c.evaluated(), c.recommendation.GetTarget())
	c.whyInPlace = why
	c.setTarget(c.raises())
	if err := c.stepInPlace(ctx); err != nil || !lowers {
		return err
	}
	return why
}

// evaluated returns the requests that the recommendation was computed for.
func (c *change) evaluated() corev1.ResourceRequirements {
	return corev1.ResourceRequirements{Requests: requests(c.recommendation.GetCurrent())}
}

// raises returns the requests of the target that are higher than the current ones.
func (c *change) raises() *tidemarkv1.Size {
	return mapSize(func(name corev1.ResourceName) int64 {
		if target := amountIn(c.recommendation.GetTarget(), name); target > amountIn(c.recommendation.GetCurrent(), name) {
			return target
		}
		return 0
	})
}

func (c *change) setTarget(size *tidemarkv1.Size) {
	c.recommendation = proto.CloneOf(c.recommendation)
	c.recommendation.Target.CpuMillis, c.recommendation.Target.MemoryBytes = size.GetCpuMillis(), size.GetMemoryBytes()
}

func (f *fieldChange) step(ctx context.Context) error {
	if err := f.restoreField(ctx); err != nil {
		return err
	}
	has := f.effective()
	size, limits := f.sharedSize(has)
	kept := f.explainKept(size)
	if kept != nil && len(requests(f.raises())) == 0 {
		return f.growInPlace(ctx, kept)
	}
	gets := resized(has, size, limits)
	if sameSize(has, gets) {
		return cmp.Or(f.followOperator(ctx, size), kept)
	}

	if err := f.checkMembers(); err != nil {
		if outcomeOf(err) == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED {
			return f.rescueInPlace(ctx, err)
		}
		return f.growInPlace(ctx, err)
	}
	err := f.checkField(ctx, has, gets)
	if err == nil && shrinks(has, size) && f.replicas() > f.workload.replicas {
		return f.scale(ctx, f.replicas()) // smaller pods count on them
	}
	if err == nil {
		err = f.patchField(ctx, f.field, f.field.SetResources(gets), &fieldRecord{From: cpuAndMemory(has), To: cpuAndMemory(gets)})
	}
	if err != nil && !errors.Is(err, errConflict) {
		return f.rescueInPlace(ctx, err)
	}
	f.rescuePods(ctx)
	if err != nil {
		return err
	}
	return f.changed(ctx, pollInterval, "changed %s, so that the operator replaces the pods: %s", f.field, describe(has, gets))
}

// effective returns the field's resources. What it leaves out comes from the pods, which got it from a default.
func (f *fieldChange) effective() corev1.ResourceRequirements {
	var defaults corev1.ResourceRequirements
	if len(f.pods) > 0 {
		defaults = resized(f.resourcesOf(&f.pods[0]), f.recommendation.GetCurrent(), f.recommendation.GetCurrentLimits())
	}
	for name := range f.declared.Limits {
		delete(defaults.Requests, name) // the request follows the limit
	}
	return overlay(overlay(defaults, defaults), f.declared)
}

// isAsRecorded reports whether the field still has what the agent gave it.
func (f *fieldChange) isAsRecorded() bool { return f.last != nil && sameSize(f.last.To, f.declared) }

// checkField returns an error if the field must not get other resources now.
func (f *fieldChange) checkField(ctx context.Context, has, gets corev1.ResourceRequirements) error {
	if err := f.checkResourceOwner(f.field); err != nil {
		return err
	}
	if f.last != nil && !f.isAsRecorded() {
		if err := f.refuseUndoneField(f.field, f.last); err != nil {
			return err
		}
	}
	if failure := f.last.failure(); failure != nil && !shrinks(failure.Size, sizeOf(gets)) {
		return f.fieldFailureError()
	}
	if !model.IsRescue(f.recommendation) || f.workload.resource().Paused() != "" {
		if err := f.checkMembersQuiet(has, gets); err != nil {
			return err
		}
	}
	var pods int64
	for _, m := range f.members {
		pods += int64(m.workload.replicas)
	}
	return f.checkSuccessor(ctx, gets, pods)
}

// checkResourceOwner returns an error if the object with a field is not the agent's to change.
func (c *change) checkResourceOwner(field *operator.Field) error {
	object := field.Object
	if owner := metav1.GetControllerOfNoCopy(object); owner != nil && !c.ForceConflicts {
		return refuse("the %s %s is managed by the %s %s, which would undo the change: set the size there, or start the agent with --force-conflicts",
			object.GetKind(), object.GetName(), owner.Kind, owner.Name)
	}
	if replicas, _, _ := unstructured.NestedInt64(object.Object, "spec", "replicas"); object == c.workload.resource().Template && replicas > 0 {
		return refuse("its template is that of the Deployment %s, whose own pods would restart too: scale that to zero", object.GetName())
	}
	return nil
}

// rescuePods gives a service that is out of memory more in place, as the operator may take long, or wait for these very pods. The
// field has the size, so it needs no note.
func (f *fieldChange) rescuePods(ctx context.Context) {
	if !model.IsRescue(f.recommendation) {
		return
	}
	for i := range f.pods {
		pod := &f.pods[i]
		from := f.resourcesOf(pod)
		size := growth(from, &tidemarkv1.Size{MemoryBytes: f.targetOf(pod).GetMemoryBytes()})
		if hasSize(from, size) || pod.Spec.NodeName == "" || isReady(pod) && f.restartReason(pod, size) != "" {
			continue
		}
		if err := f.patchPod(ctx, pod, f.container, resized(from, size, f.recommendation.GetTargetLimits())); err != nil {
			f.Logger.DebugContext(ctx, "a pod gets more memory only when the operator replaces it", "pod", pod.Name, "error", err)
		}
	}
}

// followOperator waits until the pods have the size of the field, which needs no change. It resizes them in place if the operator
// has no reason to replace them, as after earlier resizes in place.
func (f *fieldChange) followOperator(ctx context.Context, shared *tidemarkv1.Size) error {
	r := f.recommendation
	target := mapSize(func(name corev1.ResourceName) int64 {
		if amount := amountIn(shared, name); amount < amountIn(r.GetCurrent(), name) && amountIn(r.GetTarget(), name) < amountIn(r.GetCurrent(), name) {
			return amount
		}
		return amountIn(f.raises(), name)
	})
	if model.IsRescue(r) {
		target = f.raises()
	}
	isRolling := f.workload.checkOperatorIdle() != nil || f.workload.rollingOut
	awaitsOperator := f.isAsRecorded() && (isRolling || time.Since(f.last.Time.Time) < maxOperatorDelay)
	if awaitsOperator {
		f.rescuePods(ctx)
	}
	done := 0
	for i := range f.pods {
		if f.hasArrived(&f.pods[i], target) {
			done++
		}
	}
	all := max(len(f.pods), int(f.workload.replicas))
	switch {
	case done == all && f.replicas() == f.workload.replicas:
		return f.finish(ctx)
	case done < all && awaitsOperator:
		delay := min(blockedInterval, max(pollInterval, time.Since(f.last.Time.Time)/4))
		state := cmp.Or(f.workload.resource().Paused(), f.workload.resource().Rolling(), "its status is ready")
		return wait(delay, "%d of %d pods have the size in %s, and the operator has to replace the others (%s)", done, all, f.field, state)
	}
	f.whyInPlace = fmt.Errorf("%s needs no change", f.field)
	f.setTarget(target)
	return f.stepInPlace(ctx)
}

// hasArrived reports whether a pod runs with a target, or with more than a target that is a raise.
func (f *fieldChange) hasArrived(pod *corev1.Pod, target *tidemarkv1.Size) bool {
	asks, granted := f.resourcesOf(pod), f.statusOf(pod).Resources
	for _, name := range sizes {
		has, wanted := amountIn(sizeOf(asks), name), amountIn(target, name)
		isRaise := wanted > amountIn(f.recommendation.GetCurrent(), name)
		if wanted > 0 && (isRaise && has < wanted || !isRaise && has > wanted) {
			return false
		}
	}
	return isSeen(pod) && granted != nil && sameSize(*granted, asks)
}

// restoreField takes back a raise of the field for which a new pod finds no node. It returns nil if there is no need.
func (f *fieldChange) restoreField(ctx context.Context) error {
	if !f.isAsRecorded() {
		return nil
	}
	good, bad, failure := f.last.From, f.last.To, f.last.failure()
	if failure != nil {
		good, bad = f.last.To, failure.Size
	}
	for _, m := range f.members {
		pod := m.findPod(func(pod *corev1.Pod) bool {
			condition := unschedulable(pod)
			return condition != nil && strings.Contains(condition.Message, "Insufficient") && time.Since(condition.LastTransitionTime.Time) > maxPending &&
				hasSize(m.resourcesOf(pod), sizeOf(bad)) && shrinks(bad, sizeOf(good))
		})
		if pod == nil || isHeld(m.recommendation) {
			continue
		}
		if failure == nil {
			reason := fmt.Sprintf("no node had room for the pod %s (%s)", pod.Name, unschedulable(pod).Message)
			f.last = &fieldRecord{From: bad, To: good, Failure: &kube.Failure{Size: bad, Reason: reason, Until: metav1.NewTime(time.Now().Add(retryRollout))}}
			if err := f.patchField(ctx, f.field, f.field.SetResources(good), f.last); err != nil {
				return err
			}
			f.record(ctx, "restore", "restored the last size that ran", "size", describeSize(good), "reason", reason)
		}
		// Operators wait for a pending pod rather than replace it.
		if err := m.patchPod(ctx, pod, m.container, overlay(m.resourcesOf(pod), good)); err != nil {
			return err
		}
		return f.changed(ctx, pollInterval, "%v", f.fieldFailureError())
	}
	return nil
}

func (f *fieldChange) fieldFailureError() error {
	failure := f.last.Failure
	return refuse("restored %s in %s, as %s; %s is not tried again until %s", describeSize(f.last.To), f.field, failure.Reason,
		describeSize(failure.Size), failure.Until.UTC().Format(time.RFC3339))
}

// scaleWithOperator changes the number of replicas in the custom resource.
func (c *change) scaleWithOperator(ctx context.Context, replicas int32) error {
	w, o := c.workload, c.workload.operated
	if o.err != nil {
		return o.err
	}
	field, fixed := o.Replicas(o.workload)
	if fixed != "" {
		return refuse("the agent does not change its replicas from %d to %d, as %s: leave replicas out of its policy", w.replicas, replicas, fixed)
	}
	count, err := field.Count()
	switch {
	case err != nil:
		return refuse("%w", err)
	case count != w.replicas:
		return wait(pollInterval, "%s is %d, and the operator has made %d so far", field, count, w.replicas)
	}
	if err := cmp.Or(c.checkResourceOwner(field), c.checkOwnReplicas(ctx, field)); err != nil {
		return err
	}
	change := fmt.Sprintf("from %d to %d", count, replicas)
	if record := c.readRecord(field); record != nil && record.Replicas == change {
		if err := c.refuseUndoneField(field, record); err != nil {
			return err
		}
	}
	if err := c.patchField(ctx, field, field.SetCount(replicas), &fieldRecord{Replicas: change}); err != nil {
		return err
	}
	return c.changed(ctx, pollInterval, "changed %s %s", field, change)
}
