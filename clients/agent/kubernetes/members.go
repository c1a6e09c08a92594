package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// member is one of the services whose size a field sets, such as a host of a ClickHouse cluster. Its recommendation is nil if the
// agent has none that it may apply.
type member struct {
	*change

	peers int32 // the replicas that serve what it serves, its own included
}

// findMembers returns the services whose size a field sets, this one first.
func (c *change) findMembers(ctx context.Context, field *operator.Field) ([]*member, error) {
	siblings, err := c.listSiblings(ctx)
	if err != nil {
		return nil, err
	}
	all := append([]*workload{c.workload}, siblings...)
	members := []*member{{c, countPeers(c.workload, all)}}
	var from reader = c.Actuator
	if c.controller != nil && c.controller.namespace(c.workload.Namespace).isSynced() {
		from = c.controller.namespace(c.workload.Namespace)
	}
	for _, w := range all {
		for container, other := range w.operated.sizes {
			if !slices.Equal(other.Path, field.Path) || w == c.workload && container == c.container {
				continue
			}
			pods, err := from.listPods(ctx, w)
			if err != nil {
				return nil, err
			}
			m := c.newChange(w, container, pods, c.recommendationFor(w, container))
			m.roundCPU()
			members = append(members, &member{m, countPeers(w, all)})
		}
	}
	return members, nil
}

// listSiblings returns the other workloads of the same kind that the custom resource owns.
func (c *change) listSiblings(ctx context.Context) (siblings []*workload, err error) {
	own, resource := c.workload, c.workload.resource()
	objects := map[*workload]runtime.Object{}
	switch {
	case own.isCustom():
	case own.kind == statefulSetKind:
		list, err := c.Client.AppsV1().StatefulSets(own.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		for i := range list.Items {
			objects[fromStatefulSet(&list.Items[i])] = &list.Items[i]
		}
	default:
		list, err := c.Client.AppsV1().Deployments(own.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		for i := range list.Items {
			objects[fromDeployment(&list.Items[i])] = &list.Items[i]
		}
	}
	for w, object := range objects {
		if owner := findOwner(w.OwnerReferences, resource.Kind.Type); owner == nil || owner.UID != resource.GetUID() || w.UID == own.UID {
			continue
		}
		if err := w.setResource(resource, object); err != nil {
			return nil, err
		}
		siblings = append(siblings, w)
	}
	slices.SortFunc(siblings, func(a, b *workload) int { return strings.Compare(a.Name, b.Name) })
	return siblings, nil
}

func countPeers(w *workload, all []*workload) (replicas int32) {
	labels := w.resource().Kind.ShardLabels
	for _, other := range all {
		differs := func(label string) bool { return w.Labels[label] == "" || w.Labels[label] != other.Labels[label] }
		if other == w || len(labels) > 0 && !slices.ContainsFunc(labels, differs) {
			replicas += other.replicas
		}
	}
	return replicas
}

// recommendationFor returns the latest recommendation for a container of another workload, or nil.
func (c *change) recommendationFor(w *workload, container string) *tidemarkv1.Recommendation {
	if c.controller == nil {
		return nil
	}
	for _, r := range c.controller.recommendationsOf(w.key()) {
		if name, err := c.containerFor(w, r); err == nil && name == container && c.controller.checkCluster(r) == nil && r.GetTarget() != nil {
			return r
		}
	}
	return nil
}

// checkOwnReplicas returns an error if a field sets the replicas of other workloads too, whose recommendations may differ.
func (c *change) checkOwnReplicas(ctx context.Context, field *operator.Field) error {
	siblings, err := c.listSiblings(ctx)
	for _, w := range siblings {
		if other, _ := w.operated.Replicas(w.operated.workload); other != nil && slices.Equal(other.Path, field.Path) {
			return refuse("%s also sets the replicas of the %s: leave replicas out of its policy", field, w)
		}
	}
	return err
}

// checkReplaced returns an error if the operator must not replace the member's pods.
func (m *member) checkReplaced() error {
	return m.checkRestartOf(m.peers, "the operator would replace its pods")
}

// checkMembers returns an error unless all other services of the field allow that the operator replaces their pods.
func (f *fieldChange) checkMembers() error {
	for _, m := range f.members[1:] {
		if err := f.checkMember(m); err != nil {
			return err
		}
	}
	return nil
}

func (f *fieldChange) checkMember(m *member) error {
	shared := fmt.Sprintf("%s also sets the size of the %s", f.field, m.workload)
	if err := m.workload.checkOwnership(); err != nil {
		return refuse("%s, and %v", shared, err)
	}
	switch {
	case m.recommendation == nil && f.controller != nil && time.Since(f.controller.started) < blockedInterval:
		return wait(pollInterval, "%s, whose recommendation has not arrived yet", shared)
	case m.recommendation == nil:
		return refuse("%s, for which the agent has no recommendation: have it follow that service too", shared)
	case isHeld(m.recommendation):
		return refuse("%s, whose changes are on hold", shared)
	}
	if err := m.checkReplaced(); err != nil {
		return refuse("%s: %v", shared, err)
	}
	return nil
}

// checkMembersQuiet returns an error while anything else happens to the pods of the field, or if it would take away what was not
// evaluated.
func (f *fieldChange) checkMembersQuiet(has, gets corev1.ResourceRequirements) error {
	if err := f.workload.checkOperatorIdle(); err != nil {
		return err
	}
	for _, m := range f.members {
		err := m.checkQuiet()
		if lowers := shrinks(has, sizeOf(gets)); err == nil && (lowers || m.disruption() != tidemarkv1.Disruption_DISRUPTION_RESTART) {
			err = m.checkSteady()
		}
		if err == nil {
			err = m.checkEvaluated(has, gets)
		}
		if err != nil && m.change != f.change {
			return fmt.Errorf("the %s shares %s: %w", m.workload, f.field, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkEvaluated returns an error if the field would be lowered, and it or a pod has changed since the member was evaluated.
func (m *member) checkEvaluated(has, gets corev1.ResourceRequirements) error {
	if !shrinks(has, sizeOf(gets)) {
		return nil
	}
	if pod := m.findPod(func(pod *corev1.Pod) bool { return !m.hasEvaluatedSize(pod) }); pod != nil {
		return wait(blockedInterval, "it is not scaled down, as the pod %s (%s) does not have the requests and limits that were evaluated",
			pod.Name, describeSize(m.resourcesOf(pod)))
	}
	for _, name := range sizes {
		declared := amountIn(sizeOf(has), name)
		if amountIn(sizeOf(gets), name) < declared && declared > amountIn(m.recommendation.GetCurrent(), name) && m.inPlace(name) == 0 {
			return wait(blockedInterval, "it is not scaled down, as the custom resource has more %s than was evaluated", name)
		}
	}
	return nil
}

// inPlace returns the most of a resource that the agent has given the member without the field, or 0.
func (m *member) inPlace(name corev1.ResourceName) (amount int64) {
	if m.note != nil {
		amount = amountIn(sizeOf(m.note.Size), name)
	}
	for i := range m.pods {
		if pod := &m.pods[i]; m.isOwnResize(pod) {
			amount = max(amount, amountIn(sizeOf(m.resourcesOf(pod)), name))
		}
	}
	return amount
}

// needs returns how much of a resource the field must have for the member. A target that is no raise may be older than the
// field, so it exceeds that only by what the member has got in place.
func (m *member) needs(name corev1.ResourceName, declared int64) int64 {
	target := amountIn(m.recommendation.GetTarget(), name)
	switch {
	case target == 0:
		return declared
	case target > amountIn(m.recommendation.GetCurrent(), name):
		return target
	default:
		return min(target, max(declared, m.inPlace(name)))
	}
}

// sharedSize returns the largest requests and limits that the members need. A request falls only if this service's target asks for
// that, and never in a rescue, which must not wait.
func (f *fieldChange) sharedSize(has corev1.ResourceRequirements) (*tidemarkv1.Size, *tidemarkv1.Limits) {
	r := f.recommendation
	size := mapSize(func(name corev1.ResourceName) (amount int64) {
		declared, target := amountIn(sizeOf(has), name), amountIn(r.GetTarget(), name)
		if target == 0 {
			return 0
		}
		if target >= amountIn(r.GetCurrent(), name) || model.IsRescue(r) {
			amount = declared
		}
		for _, m := range f.members {
			amount = max(amount, m.needs(name, declared))
		}
		return amount
	})
	limits := &tidemarkv1.Limits{}
	for _, m := range f.members {
		own := m.recommendation.GetTargetLimits()
		limits.CpuMillis, limits.MemoryBytes = max(limits.CpuMillis, own.GetCpuMillis()), max(limits.MemoryBytes, own.GetMemoryBytes())
	}
	return size, limits
}

// explainKept returns why the service loses nothing although its target is lower, or nil.
//
// It refuses, which gives the service's place in the brake to another; the member that is last to fall changes the field for all.
// Only for a member that waits for the brake does it keep the place, as they need theirs at the same time.
func (f *fieldChange) explainKept(shared *tidemarkv1.Size) (kept error) {
	r := f.recommendation
	for _, name := range sizes {
		current, target := amountIn(r.GetCurrent(), name), amountIn(r.GetTarget(), name)
		if target == 0 || target >= current || model.IsRescue(r) {
			continue
		}
		if amountIn(shared, name) < current {
			return nil
		}
		if err := f.explainNeed(name, current); kept == nil || isRefused(kept) {
			kept = err
		}
	}
	return kept
}

// explainNeed names a member that needs an amount of a resource.
func (f *fieldChange) explainNeed(name corev1.ResourceName, amount int64) (err error) {
	for _, m := range f.members[1:] {
		r := m.recommendation
		if target := amountIn(r.GetTarget(), name); target > 0 && target < amount {
			continue
		}
		if err := f.checkMember(m); err != nil {
			return err
		}
		isBraked := slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return why.GetCode() == reason.Brake })
		if !isBraked || amountIn(r.GetRecommended(), name) >= amount {
			return refuse("%s also sets the size of %s, which keeps its %s: the busiest of them decides", f.field, r.GetService(), name)
		}
		err = wait(blockedInterval, "%s also sets the size of %s, which waits for the brake", f.field, r.GetService())
	}
	return err
}

// amountIn returns the CPU of a size in millicores, or its memory in bytes.
func amountIn(size *tidemarkv1.Size, name corev1.ResourceName) int64 {
	if name == corev1.ResourceCPU {
		return int64(size.GetCpuMillis())
	}
	return kube.WithoutNudges(size.GetMemoryBytes())
}

// mapSize returns a size with an amount of each resource.
func mapSize(amount func(corev1.ResourceName) int64) *tidemarkv1.Size {
	return &tidemarkv1.Size{CpuMillis: int32(amount(corev1.ResourceCPU)), MemoryBytes: amount(corev1.ResourceMemory)}
}
