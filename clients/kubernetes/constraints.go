package kubernetes

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/cache"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/kube/watch"
	"github.com/tidemark-project/tidemark/internal/model"
)

// This file reads the objects of a namespace that constrain its workloads: ResourceQuotas, LimitRanges, PodDisruptionBudgets and
// autoscalers. They are read for a step, which is one decision for a service (one container of a workload) and its execution. The read
// methods add them to s.Constraints, from which the decision learns what is allowed.
//
// A step normally lists these objects from the API server. But hundreds of pods may be OOM-killed at once, and their "rescues" (urgent
// scale-ups) have no time for that. So a rescue (see mayUseWatches) reads them as follows:
//
//   - LimitRanges, PodDisruptionBudgets and HorizontalPodAutoscalers come from an informer (watchedOrListed).
//   - ResourceQuotas come from an informer only if it shows none, or if the step reads everything else from informers too (readQuotas).
//   - VerticalPodAutoscalers come from a list that is up to a minute old (listVerticalAutoscalers).
//
// If an informer is missing, not synced or failing, a rescue lists its objects too.

var (
	quotaKind      = builtInKind{"", "resourcequotas", &corev1.ResourceQuota{}}
	limitRangeKind = builtInKind{"", "limitranges", &corev1.LimitRange{}}
	budgetKind     = builtInKind{"policy", "poddisruptionbudgets", &policyv1.PodDisruptionBudget{}}
	horizontalKind = builtInKind{"autoscaling", "horizontalpodautoscalers", &autoscalingv2.HorizontalPodAutoscaler{}}

	constraintKinds = []builtInKind{quotaKind, limitRangeKind, budgetKind, horizontalKind}
)

// verticalLifetime is how long rescues reuse a list of the VerticalPodAutoscalers in a namespace, or the answer that the cluster has no
// such kind.
const verticalLifetime = time.Minute

// watchConstraints starts an informer for each of constraintKinds, unless a permission for it is among the missing ones. The informers run
// until ctx ends. A failing informer is not reported. Steps then list its objects instead, and report an error if that fails too.
func (c *caches) watchConstraints(ctx context.Context, running *sync.WaitGroup, namespace string, missing []permission) {
	c.constraints = map[builtInKind]*watch.Informer{}
	actuator := c.controller.actuator
	for _, kind := range constraintKinds {
		if kind.isForbidden(missing) {
			continue
		}
		informer := watch.New(watch.Config{
			Client: watch.RESTClient(kind.client(actuator.Client), kind.resource, namespace, ""), Example: kind.example, Strip: stripConstraint,
			Handler: cache.ResourceEventHandlerFuncs{}, Indexers: cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc},
			Subject: watch.Subject(kind.resource, namespace), Remedy: "apply examples/kubernetes/base/rbac.yaml", Report: func(error) {}, Logger: actuator.Logger,
		})
		c.constraints[kind] = informer
		running.Go(func() { informer.Run(ctx) })
	}
}

// mayUseWatches reports whether the step is for a rescue, and the API server has rejected none of its writes. A rejection suggests that the
// watches are out of date. The rescue may be the latest recommendation, or the one that is still being applied (Admitted).
func (s *step) mayUseWatches() bool {
	return len(s.Rejections) == 0 && (model.IsRescue(s.Recommendation) || model.IsRescue(s.Admitted))
}

// watchedObjects returns the objects of a kind in the step's namespace from an informer. It returns false if they have to be listed.
func watchedObjects[T any](s *step, kind builtInKind) ([]T, bool) {
	c := s.controller.cachesOf(s.Workload.Namespace)
	if c == nil || !s.mayUseWatches() {
		return nil, false
	}
	informer := c.constraints[kind]
	if informer == nil || !informer.HasSynced() || informer.Err() != nil {
		return nil, false
	}
	keys, _ := informer.IndexKeys(cache.NamespaceIndex, s.Workload.Namespace) // It fails only for an unknown index.
	var items []T
	for _, key := range slices.Sorted(slices.Values(keys)) {
		if object, exists, _ := informer.GetByKey(key); exists { // An informer's store never fails.
			items = append(items, *object.(*T))
		}
	}
	return items, true
}

// watchedOrListed returns the objects of a kind in the step's namespace.
func watchedOrListed[T any](ctx context.Context, s *step, kind builtInKind) ([]T, error) {
	if items, ok := watchedObjects[T](s, kind); ok {
		return items, nil
	}
	return listObjects[T](ctx, s, kind)
}

func listObjects[T any](ctx context.Context, s *step, kind builtInKind) (items []T, _ error) {
	list, err := kind.client(s.actuator.Client).Get().Namespace(s.Workload.Namespace).Resource(kind.resource).Do(ctx).Get()
	if err != nil {
		return nil, err
	}
	err = meta.EachListItem(list, func(item runtime.Object) error {
		items = append(items, *any(item).(*T))
		return nil
	})
	return items, err
}

// stripConstraint removes what is large and that nobody reads.
func stripConstraint(object runtime.Object) runtime.Object {
	if described, ok := object.(metav1.Object); ok {
		described.SetManagedFields(nil)
		maps.DeleteFunc(described.GetAnnotations(), func(key, _ string) bool { return key == corev1.LastAppliedConfigAnnotation })
	}
	return object
}

// readQuotas adds the ResourceQuotas to the constraints. Their usage changes with each pod and each resize, so a step that may write lists
// them from the API server. It trusts the watch only if that shows no quotas, or if the step reads everything else from the caches too.
func (s *step) readQuotas(ctx context.Context) (err error) {
	quotas, ok := watchedObjects[corev1.ResourceQuota](s, quotaKind)
	if !ok || (len(quotas) > 0 && !s.isFromCaches) {
		quotas, err = listObjects[corev1.ResourceQuota](ctx, s, quotaKind)
	}
	s.Constraints.Quotas = append(s.Constraints.Quotas, quotas...)
	return err
}

// readQuotasAgain adds a second copy of the quotas, after the pods have been listed. Quotas and pods cannot be read at the same moment, and
// a pod may be created or deleted in between. The usage in one of the two copies then lacks a pod that is in the list, so that copy shows
// too much as free. A raise therefore has to fit both copies.
func (s *step) readQuotasAgain(ctx context.Context) error {
	if len(s.Constraints.Quotas) == 0 {
		return nil
	}
	return s.readQuotas(ctx)
}

func (s *step) readLimitRanges(ctx context.Context) (err error) {
	s.Constraints.LimitRanges, err = watchedOrListed[corev1.LimitRange](ctx, s, limitRangeKind)
	return err
}

// readBudgets reads the PodDisruptionBudgets. It stores an error instead of returning it, because only evictions need the budgets, and a
// resize must not fail for them.
func (s *step) readBudgets(ctx context.Context) error {
	s.Constraints.DisruptionBudgets, s.Constraints.DisruptionBudgetsErr = watchedOrListed[policyv1.PodDisruptionBudget](ctx, s, budgetKind)
	return nil
}

func (s *step) readHorizontalAutoscalers(ctx context.Context) error {
	all, err := watchedOrListed[autoscalingv2.HorizontalPodAutoscaler](ctx, s, horizontalKind)
	for i := range all {
		if s.isTarget(all[i].Spec.ScaleTargetRef) {
			s.Constraints.Horizontal = append(s.Constraints.Horizontal, kube.ReadAutoscaler(&all[i]))
		}
	}
	return err
}

func (s *step) isTarget(target autoscalingv2.CrossVersionObjectReference) bool {
	return s.Workload.IsTarget(operator.KindOf(target.APIVersion, target.Kind), target.Name)
}

// verticalAutoscaler is the part of a VerticalPodAutoscaler that the agent reads.
type verticalAutoscaler struct {
	Metadata struct{ Name string }
	Spec     struct {
		TargetRef    autoscalingv2.CrossVersionObjectReference
		UpdatePolicy struct{ UpdateMode string }
		Recommenders []struct{ Name string }
	}
}

// readVerticalAutoscaler looks for a VerticalPodAutoscaler that resizes the running pods of the workload. Follows says that it names
// Tidemark as its recommender.
func (s *step) readVerticalAutoscaler(ctx context.Context) error {
	all, err := s.listVerticalAutoscalers(ctx)
	for _, autoscaler := range all {
		mode, named := autoscaler.Spec.UpdatePolicy.UpdateMode, autoscaler.Spec.Recommenders
		resizesPods := mode != "Off" && mode != "Initial"
		if s.isTarget(autoscaler.Spec.TargetRef) && resizesPods {
			s.Constraints.Vertical = &kube.Autoscaler{Name: autoscaler.Metadata.Name, Follows: len(named) > 0 && named[0].Name == kube.Recommender}
		}
	}
	return err
}

// listVerticalAutoscalers returns the VerticalPodAutoscalers of the step's namespace. It uses a short-lived cache and no watch, because
// most clusters lack the kind.
func (s *step) listVerticalAutoscalers(ctx context.Context) ([]verticalAutoscaler, error) {
	recent, namespace := s.controller.verticalAutoscalers, s.Workload.Namespace
	for _, key := range []string{namespace, metav1.NamespaceAll} {
		if found, ok := recent.Get(key); ok && s.mayUseWatches() {
			return found.([]verticalAutoscaler), nil
		}
	}
	var list struct{ Items []verticalAutoscaler }
	answer, err := s.actuator.Client.AutoscalingV2().RESTClient().Get().AbsPath("/apis/autoscaling.k8s.io/v1/namespaces", namespace, "verticalpodautoscalers").DoRaw(ctx)
	if apierrors.IsNotFound(err) { // The kind is not installed. That holds for all namespaces, so it is cached for all.
		recent.Set(metav1.NamespaceAll, list.Items, verticalLifetime)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(answer, &list); err != nil {
		return nil, err
	}
	recent.Delete(metav1.NamespaceAll)
	recent.Set(namespace, list.Items, verticalLifetime)
	return list.Items, nil
}
