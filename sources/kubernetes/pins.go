package kubernetes

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/pager"

	"github.com/tidemark-project/tidemark/internal/kube/watch"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
)

// A pod pins its node if a node autoscaler cannot remove the node because of it, such as a pod with a local volume. Smaller requests do not
// save such a node, so the estimate of savings has to know. This is unrelated to a size that a person has pinned.

// nodePins are the PodDisruptionBudgets and volumes that keep pods where they are. They are listed anew for each report of the nodes, so
// they need no informer.
type nodePins struct {
	budgets      map[string][]labels.Selector  // those that allow no eviction, by namespace
	system       []labels.Selector             // all budgets of kube-system
	local, zonal map[types.NamespacedName]bool // PersistentVolumeClaims whose volume is tied to one node, or to a zone
	needs        *replicaNeeds                 // the fewest replicas that the budgets allow; nil if they could not be read
	notes        []string                      // sentences for the reader of the estimate, about what could not be read
}

// readPins lists all PodDisruptionBudgets and PersistentVolumes. If a list fails, the result has a note about that.
func (s *source) readPins(ctx context.Context) *nodePins {
	p := &nodePins{budgets: map[string][]labels.Selector{}, local: map[types.NamespacedName]bool{}, zonal: map[types.NamespacedName]bool{}}
	read := func(client rest.Interface, resource string, add func(runtime.Object)) (isRead bool) {
		pages := pager.New(watch.RESTClient(client, resource, corev1.NamespaceAll, "").List)
		pages.PageBufferSize = 0 // Pages are not fetched ahead, which saves memory.
		err := pages.EachListItem(ctx, metav1.ListOptions{}, func(object runtime.Object) error {
			add(object)
			return nil
		})
		var warning error
		if apierrors.IsForbidden(err) {
			err = fmt.Errorf("it may not list %s: %s", resource, grantRemedy)
			warning = fmt.Errorf("%w; meanwhile, the estimated savings may be too high", err)
		}
		s.Monitor.SetWarning(resource, warning)
		if err != nil {
			p.notes = append(p.notes, fmt.Sprintf("The estimated savings may be too high, as the source does not see all that pins a node (%v).", err))
		}
		return err == nil
	}
	needs := &replicaNeeds{budgets: map[string][]budgetNeed{}}
	addBudget := func(o runtime.Object) {
		p.addBudget(o.(*policyv1.PodDisruptionBudget))
		needs.addBudget(o.(*policyv1.PodDisruptionBudget))
	}
	if read(s.api.PolicyV1().RESTClient(), "poddisruptionbudgets", addBudget) {
		p.needs = needs
	}
	read(s.api.CoreV1().RESTClient(), "persistentvolumes", func(o runtime.Object) { p.addVolume(o.(*corev1.PersistentVolume)) })
	return p
}

// addBudget records a budget if it permanently allows no eviction. It also records each budget of kube-system, because the Cluster
// Autoscaler evicts a pod of that namespace only if the pod has a budget.
func (p *nodePins) addBudget(budget *policyv1.PodDisruptionBudget) {
	selector, err := metav1.LabelSelectorAsSelector(budget.Spec.Selector)
	if err != nil {
		return
	}
	if budget.Namespace == metav1.NamespaceSystem {
		p.system = append(p.system, selector)
	}
	if budget.Status.DisruptionsAllowed > 0 {
		return
	}
	if budget.Status.DesiredHealthy < budget.Status.ExpectedPods {
		return // It is used up only until its pods are healthy again, as during a rollout.
	}
	p.budgets[budget.Namespace] = append(p.budgets[budget.Namespace], selector)
}

// addVolume records the claim of a volume that is tied to a node or a zone.
func (p *nodePins) addVolume(volume *corev1.PersistentVolume) {
	if volume.Spec.ClaimRef == nil || volume.Status.Phase == corev1.VolumeReleased {
		return // A released volume still names its claim, but a new claim of that name may be bound to another volume.
	}
	affinity := volume.Spec.NodeAffinity
	if affinity == nil || affinity.Required == nil {
		return
	}
	claim := types.NamespacedName{Namespace: volume.Spec.ClaimRef.Namespace, Name: volume.Spec.ClaimRef.Name}
	if volume.Spec.Local != nil || slices.ContainsFunc(affinity.Required.NodeSelectorTerms, namesNode) {
		p.local[claim] = true
	} else {
		p.zonal[claim] = true
	}
}

// namesNode reports whether a term selects a node by its name. Drivers of local storage have labels of their own for that, such as
// topology.topolvm.io/node and openebs.io/nodename.
func namesNode(term corev1.NodeSelectorTerm) bool {
	return len(term.MatchFields) > 0 || slices.ContainsFunc(term.MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
		_, name, _ := strings.Cut(r.Key, "/")
		return slices.Contains([]string{"hostname", "node", "nodename", "nodeid"}, name)
	})
}

// pinOf returns what keeps a pod on its node, or "".
func (p *nodePins) pinOf(namespace string, placed *placement) nodepool.Pin {
	switch {
	case placed.pin != "": // The pod has an annotation against eviction, or no controller.
		return placed.pin
	case placed.isDaemon:
		return "" // It is not evicted, and its volumes go with its node.
	case countClaims(p.local, namespace, placed) > 0:
		return nodepool.LocalVolume
	case placed.selectsOneNode:
		return nodepool.NodeSelector
	case isCovered(p.budgets[namespace], placed):
		return nodepool.Budget
	default:
		return ""
	}
}

// stopsClusterAutoscaler reports whether the Cluster Autoscaler keeps a pod's node unless its flags say otherwise.
func (p *nodePins) stopsClusterAutoscaler(namespace string, placed *placement) bool {
	if placed.isDaemon || placed.isSafeToEvict {
		return false
	}
	return placed.hasLocalStorage || (namespace == metav1.NamespaceSystem && !isCovered(p.system, placed))
}

func isCovered(budgets []labels.Selector, placed *placement) bool {
	if len(budgets) == 0 {
		return false
	}
	set := placed.labelSet()
	return slices.ContainsFunc(budgets, func(budget labels.Selector) bool { return budget.Matches(set) })
}

// countClaims returns how many of the given PersistentVolumeClaims a pod mounts.
func countClaims(claims map[types.NamespacedName]bool, namespace string, placed *placement) (count int) {
	for _, name := range placed.claims {
		if claims[types.NamespacedName{Namespace: namespace, Name: name}] {
			count++
		}
	}
	return count
}
