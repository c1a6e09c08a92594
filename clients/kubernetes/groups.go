package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// A policy can give a service groups: copies of its workload that have another size, such as a Deployment with fewer but larger pods. The
// original workload is called the base. A recommendation lists the groups and their targets, and this file creates, scales and deletes the
// copies to match.
//
// There are two entry points, and each group belongs to one of them:
//
//   - applyGroups handles the groups whose target differs from their current size. The agent calls it to apply a recommendation.
//   - maintainGroups handles all other groups, about once a minute. It carries edits of the base, such as a new image, over to the copies.
//
// Nothing here blocks until pods are ready. A call makes at most one write for each group, and then returns an error from wait even though
// the write has succeeded. That error has the agent call again after a delay. For a new group of a Deployment with 3 replicas, the first
// call creates the copy, the next calls find its pods not ready, and the last one returns nil. An error from refuse says that somebody has
// to change something first.
//
// A service is one container of a workload, and a policy is the configuration by which Tidemark's server sizes it.

const (
	// copyAnnotation on a copy holds a hash of the spec that the agent last gave it. The spec itself cannot be compared, because others may
	// add defaults to it.
	copyAnnotation = "tidemark.dev/copy"
	// groupsInterval is how soon groups follow a change of their base.
	groupsInterval = time.Minute
)

// copier has what differs between the kinds of base: a Deployment or a TidbCluster.
type copier interface {
	// spec returns the spec of a group, apart from its replicas. The existing copy may be nil.
	spec(g *tidemarkv1.Group, existing *unstructured.Unstructured) (map[string]any, error)
	labels() map[string]string
	replicasField() []string
	// firstReplicas returns with how many of the wanted replicas a copy may be created.
	firstReplicas(ctx context.Context, name string, wanted int32) (int32, error)
	// checkReady returns an error unless a copy has exactly that many replicas, all ready and up to date. With 0, it may then be deleted.
	checkReady(ctx context.Context, object *unstructured.Unstructured, replicas int32) error
	// prepareToGrow returns an error while a copy cannot get more replicas. It may edit the object.
	prepareToGrow(object *unstructured.Unstructured) error
}

// groupChange is one attempt to bring the groups of a service in line with its recommendation. The name of a copy follows from the name of
// its group, so an attempt that is repeated after a crash finds what the first one has made.
type groupChange struct {
	*Actuator
	copier

	service planner.Service
	base    *unstructured.Unstructured // owns the copies
	objects dynamic.ResourceInterface  // the client for the kind of the base and its copies
}

// applyGroups takes the next step for each group that has to change. It succeeds when all have their target.
func (k *Controller) applyGroups(ctx context.Context, r *tidemarkv1.Recommendation) error {
	c, err := k.inspectGroups(ctx, r)
	if err != nil {
		return err
	}
	var first error
	for _, g := range r.GetGroups() {
		if model.ChangesGroup(g) {
			first = cmp.Or(first, c.describeGroupError(g, c.applyGroup(ctx, g)))
		}
	}
	return first
}

// inspectGroups reads the base of a recommendation's groups, and chooses the copier for its kind.
func (k *Controller) inspectGroups(ctx context.Context, r *tidemarkv1.Recommendation) (*groupChange, error) {
	service, err := k.actuator.findService(ctx, k.actuator, r)
	if err != nil {
		return nil, err
	}
	c, w := &groupChange{Actuator: k.actuator, service: service}, service.Workload
	owner := metav1.GetControllerOfNoCopy(w)
	switch {
	case owner != nil && owner.APIVersion == tidbClusters.GroupVersion().String() && owner.Kind == "TidbCluster":
		err = c.findTidbCluster(ctx, owner)
	case w.Kind == pods.Deployment:
		err = c.findDeployment(ctx)
	default:
		err = refuse("groups are copies of a Deployment, or of the TiKV or TiDB of a TidbCluster: remove them from its policy")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", w, explainForbidden(err))
	}
	c.objects = pausableGroups{c.objects, k} // This refuses all writes while a person has paused the agent.
	return c, nil
}

func explainForbidden(err error) error {
	if apierrors.IsForbidden(err) {
		return refuse("%w: see the permissions for groups in docs/guides/replicas.md, or the chart's value agent.groups", err)
	}
	return err
}

func (c *groupChange) nameOf(g *tidemarkv1.Group) string {
	return kube.GroupName(c.service.Workload.Name, g.GetName())
}

func (c *groupChange) describeGroupError(g *tidemarkv1.Group, err error) error {
	switch {
	case err == nil:
		return nil
	case apierrors.IsConflict(err), apierrors.IsAlreadyExists(err):
		err = wait(planner.PollInterval, "it has just been changed")
	case apierrors.IsInvalid(err):
		err = refuse("%w", err)
	}
	return fmt.Errorf("%s %s/%s: %w", c.base.GetKind(), c.base.GetNamespace(), c.nameOf(g), explainForbidden(err))
}

// errForeign says that another object has the name of a group's copy. That name is made of the base's name and the name of the group's
// template in the policy.
var errForeign = errors.New("it exists, and is not a group of this service: rename it or the template")

// findCopy returns the object of a group, or nil if there is none.
func (c *groupChange) findCopy(ctx context.Context, g *tidemarkv1.Group) (*unstructured.Unstructured, error) {
	object, err := c.objects.Get(ctx, c.nameOf(g), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, err
	case !metav1.IsControlledBy(object, c.base) || object.GetLabels()[labelname.Group] != g.GetName():
		return nil, refuse("%w", errForeign)
	case object.GetDeletionTimestamp() != nil:
		return nil, wait(planner.BlockedInterval, "it is being deleted")
	}
	return object, checkOwnership(object)
}

// checkOwnership returns an error if an object is not the agent's to change, for example because an annotation opts it out. It wraps the
// object in a Workload only to use the check for workloads.
func checkOwnership(object metav1.Object) error {
	w := pods.Workload{ObjectMeta: metav1.ObjectMeta{Annotations: object.GetAnnotations(), DeletionTimestamp: object.GetDeletionTimestamp()}}
	if err := w.CheckOwnership(); err != nil {
		return refuse("%w", err)
	}
	return nil
}

// recordChange logs a write and creates its Event. Except in a dry run, it returns an error that has the agent call again after the delay.
func (c *groupChange) recordChange(ctx context.Context, delay time.Duration, format string, args ...any) error {
	c.record(ctx, c.service.Workload, planner.Scaled, fmt.Sprintf(format, args...))
	if c.DryRun {
		return nil
	}
	return wait(delay, format, args...)
}

func (c *groupChange) replicasOf(object *unstructured.Unstructured) int32 {
	return int32(intAt(object, c.replicasField()...))
}

func intAt(object *unstructured.Unstructured, path ...string) int64 {
	value, _, _ := unstructured.NestedInt64(object.Object, path...)
	return value
}

// applyGroup takes the next step towards the target of a group: it creates, scales, updates or removes the copy. It returns nil once the
// copy has its target and is ready.
func (c *groupChange) applyGroup(ctx context.Context, g *tidemarkv1.Group) error {
	object, err := c.findCopy(ctx, g)
	wanted := g.GetTarget().GetReplicas()
	switch {
	case err != nil, object == nil && wanted == 0:
		return err
	case object == nil:
		return c.create(ctx, g)
	case c.replicasOf(object) > max(wanted, g.GetCurrent().GetReplicas()):
		// The copy has grown since the server computed the target, so the target may be too small for the present load.
		return wait(planner.BlockedInterval, "it has %d replicas, but was evaluated with %d: none is removed until it has been evaluated again",
			c.replicasOf(object), g.GetCurrent().GetReplicas())
	case wanted == 0:
		return c.remove(ctx, object)
	case wanted > c.replicasOf(object):
		if err := c.prepareToGrow(object); err != nil {
			return err
		}
	}
	if updated, err := c.update(ctx, g, object, wanted); updated || err != nil {
		return err
	}
	return c.checkReady(ctx, object, wanted)
}

// fill gives an object the labels and the spec of a group. existing is the present copy, or nil for a new one.
func (c *groupChange) fill(object, existing *unstructured.Unstructured, g *tidemarkv1.Group, replicas int32) error {
	spec, err := c.spec(g, existing)
	if err != nil {
		return err
	}
	encoded, err := json.Marshal([]any{spec, c.labels()})
	if err != nil {
		return err
	}
	object.Object["spec"] = spec
	object.SetLabels(merged(c.labels(), map[string]string{labelname.Group: g.GetName()}))
	object.SetAnnotations(merged(object.GetAnnotations(), map[string]string{copyAnnotation: fmt.Sprintf("%.8x", sha256.Sum256(encoded))}))
	return unstructured.SetNestedField(object.Object, int64(replicas), c.replicasField()...)
}

func merged(all ...map[string]string) map[string]string {
	result := map[string]string{}
	for _, one := range all {
		maps.Copy(result, one)
	}
	return result
}

func (c *groupChange) create(ctx context.Context, g *tidemarkv1.Group) error {
	replicas, err := c.firstReplicas(ctx, c.nameOf(g), g.GetTarget().GetReplicas())
	if err != nil {
		return err
	}
	object := &unstructured.Unstructured{}
	object.SetGroupVersionKind(c.base.GroupVersionKind())
	object.SetName(c.nameOf(g))
	object.SetOwnerReferences([]metav1.OwnerReference{{
		APIVersion: c.base.GetAPIVersion(), Kind: c.base.GetKind(), Name: c.base.GetName(), UID: c.base.GetUID(), Controller: new(true),
	}})
	if err := c.fill(object, nil, g, replicas); err != nil {
		return err
	}
	if _, err := c.objects.Create(ctx, object, metav1.CreateOptions{FieldManager: fieldManager, DryRun: c.dryRun()}); err != nil {
		return err
	}
	return c.recordChange(ctx, planner.PollInterval, "created the group %s with %d replicas", g.GetName(), replicas)
}

// update brings the spec and the replicas of a copy up to date, and reports whether it had to change anything.
func (c *groupChange) update(ctx context.Context, g *tidemarkv1.Group, object *unstructured.Unstructured, replicas int32) (bool, error) {
	next := object.DeepCopy()
	if err := c.fill(next, object, g, replicas); err != nil {
		return false, err
	}
	switch {
	case next.GetAnnotations()[copyAnnotation] != object.GetAnnotations()[copyAnnotation]:
		if _, err := c.objects.Update(ctx, next, metav1.UpdateOptions{FieldManager: fieldManager, DryRun: c.dryRun()}); err != nil {
			return false, err
		}
		return true, c.recordChange(ctx, planner.PollInterval, "updated the group %s, with %d replicas", g.GetName(), replicas)
	case replicas != c.replicasOf(object):
		return true, c.scaleCopy(ctx, object, replicas)
	default:
		return false, nil
	}
}

func (c *groupChange) scaleCopy(ctx context.Context, object *unstructured.Unstructured, replicas int32) error {
	next := object.DeepCopy()
	if err := unstructured.SetNestedField(next.Object, int64(replicas), c.replicasField()...); err != nil {
		return err
	}
	if _, err := c.objects.Update(ctx, next, metav1.UpdateOptions{FieldManager: fieldManager, DryRun: c.dryRun()}); err != nil {
		return err
	}
	return c.recordChange(ctx, planner.PollInterval, "scaled the group %s from %d to %d replicas", object.GetLabels()[labelname.Group], c.replicasOf(object), replicas)
}

// remove scales a copy to zero, and deletes it once it is empty. Its volumes stay.
func (c *groupChange) remove(ctx context.Context, object *unstructured.Unstructured) error {
	if c.replicasOf(object) > 0 {
		return c.scaleCopy(ctx, object, 0)
	}
	if err := c.checkReady(ctx, object, 0); err != nil {
		return err
	}
	checked := &metav1.Preconditions{UID: new(object.GetUID()), ResourceVersion: new(object.GetResourceVersion())}
	err := c.objects.Delete(ctx, object.GetName(), metav1.DeleteOptions{Preconditions: checked, DryRun: c.dryRun()})
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	return c.recordChange(ctx, planner.NextStepDelay, "deleted the group %s", object.GetLabels()[labelname.Group])
}

// maintainGroups regularly checks the groups whose target does not change, until ctx ends. The agent does not call Apply for those, but
// their copies still have to follow edits of the base.
func (k *Controller) maintainGroups(ctx context.Context) error {
	context.AfterFunc(ctx, k.groupQueue.ShutDown)
	for {
		service, _ := k.groupQueue.Get()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		var warning error
		if r := k.latest(service); len(r.GetGroups()) > 0 {
			err := k.withWorkload(ctx, k.actuator.locate(r), func(ctx context.Context, _ *workloadState) error { return k.maintainGroupsOf(ctx, r) })
			again := groupsInterval
			if next, ok := errors.AsType[*agent.Error](err); ok && next.Outcome == deferred { // It is from wait, and no failure.
				err, again = nil, next.RetryAfter
			}
			// Warn only if a group has ever had replicas. Otherwise there is no copy that could be out of date.
			if err != nil && slices.ContainsFunc(r.GetGroups(), func(g *tidemarkv1.Group) bool { return g.GetChangeTime() != nil }) {
				warning = fmt.Errorf("the groups of %s are not kept up to date: %w", service, err)
			}
			k.groupQueue.AddAfter(service, again)
		}
		k.options.Monitor.SetWarning("groups of "+service, warning)
		k.groupQueue.Done(service)
	}
}

func (k *Controller) maintainGroupsOf(ctx context.Context, r *tidemarkv1.Recommendation) error {
	if _, pause := k.status(); k.latest(r.GetService()) != r || pause != agent.NotPaused {
		return wait(planner.PollInterval, "it has a newer recommendation, or the agent is paused")
	}
	// Leave the copies alone if the recommendation may be for another cluster, if the server holds back all changes of the service, or if
	// the policy has turned sizing off or only observes.
	if err := k.checkCluster(r); err != nil || planner.IsHeld(r) || planner.HasReason(r, reason.Off, reason.ObserveOnly) || k.actuator.DryRun {
		return err
	}
	c, err := k.inspectGroups(ctx, r)
	if err != nil {
		return err
	}
	var first error
	for _, g := range r.GetGroups() {
		if !model.ChangesGroup(g) {
			first = cmp.Or(first, c.describeGroupError(g, c.maintainGroup(ctx, g)))
		}
	}
	return first
}

// maintainGroup looks after the copy of a group whose target does not change:
//
//   - If the group should have replicas, the copy gets the base's latest spec, and keeps its number of replicas.
//   - If it should have none and the copy has none, the copy is deleted. The server already counts such a group as gone.
//   - If it should have none but the copy has some, the server does not know of those. The copy is removed only if the recommendation has
//     the state OK, which means that it is based on usage data. Without data, the server cannot know whether those replicas are needed.
func (c *groupChange) maintainGroup(ctx context.Context, g *tidemarkv1.Group) error {
	object, err := c.findCopy(ctx, g)
	switch {
	case errors.Is(err, errForeign):
		return nil
	case object == nil || err != nil:
		return err
	case g.GetTarget().GetReplicas() > 0:
		_, err := c.update(ctx, g, object, c.replicasOf(object))
		return err
	case c.replicasOf(object) == 0, c.service.Recommendation.GetState() == tidemarkv1.RecommendationState_RECOMMENDATION_STATE_OK:
		return c.remove(ctx, object)
	default:
		return nil
	}
}
