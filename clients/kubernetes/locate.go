package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file finds the workload and the container that a recommendation is for. A recommendation is for a service, which is one container of
// a workload and has a name of the form "tenant/name". findService takes three steps:
//
//  1. locate finds the namespace and the name of the workload. The recommendation has them if a source, which is a program that reports
//     usage to Tidemark's server, has seen the service in Kubernetes. Otherwise they follow from the service's name, by the pattern in
//     Actuator.Workload. The default pattern maps shop/cart to the workload cart in the namespace shop. Any other pattern also overrules a
//     source.
//  2. findWorkload reads the workload. If its kind is not certain, it tries each one from kindsOf.
//  3. containerFor checks that the agent may change the workload, and chooses the container.
//
// Errors from refuse say that somebody has to change something before the recommendation can be applied.

const (
	defaultWorkload = "{tenant}/{name}"
	// serviceAnnotation on a workload names the service that the workload is. The agent then applies no other service's recommendation to
	// it.
	serviceAnnotation = "tidemark.dev/service"
)

// workloadKey identifies a workload. The kind is empty if no source has reported it.
type workloadKey struct{ namespace, kind, name string }

func keyOf(w *pods.Workload) workloadKey { return workloadKey{w.Namespace, w.Kind, w.Name} }

func (k workloadKey) path() string { return k.namespace + "/" + k.name }

// kindsOf returns the kinds that the workload of a recommendation may have. The first is the most likely.
func (a *Actuator) kindsOf(r *tidemarkv1.Recommendation) []string {
	w := a.reportedWorkload(r)
	if w.GetKind() == "" {
		return []string{pods.StatefulSet, pods.Deployment}
	}
	kinds := []string{w.GetKind()}
	// A source may report a kind without its API group. An operator's kind of the same name, such as another StatefulSet, may then be
	// meant.
	for _, described := range a.Operators.enabled() {
		if kind := described.WorkloadType().QualifiedKind(); kind != w.GetKind() && model.MayHaveKind(w, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// locateByName returns the workload that the name of a service maps to, and whether the recommendation names the same.
func (a *Actuator) locateByName(r *tidemarkv1.Recommendation) (key workloadKey, agrees bool) {
	// Remove the suffixes for a node pool and a sidecar, as in shop/logs@batch and shop/cart:proxy. They are no part of the workload's
	// name.
	service, _ := model.MainService(model.WholeService(r.GetService(), r.GetLabels()), r.GetWorkload())
	tenant, rest, _ := strings.Cut(service, "/")
	path := strings.NewReplacer("{tenant}", tenant, "{name}", rest).Replace(cmp.Or(a.Workload, defaultWorkload))
	key.namespace, key.name, _ = strings.Cut(path, "/")
	return key, key.namespace == r.GetWorkload().GetNamespace() && key.name == r.GetWorkload().GetName()
}

// reportedWorkload returns the workload that a recommendation names. It returns nil if it names none, or if the user has set a pattern in
// Actuator.Workload that maps the service to another workload.
func (a *Actuator) reportedWorkload(r *tidemarkv1.Recommendation) *tidemarkv1.Workload {
	_, agrees := a.locateByName(r)
	hasOwnPattern := cmp.Or(a.Workload, defaultWorkload) != defaultWorkload
	if r.GetWorkload().GetName() == "" || (hasOwnPattern && !agrees) {
		return nil
	}
	return r.GetWorkload()
}

// locate returns the workload that a recommendation is for.
func (a *Actuator) locate(r *tidemarkv1.Recommendation) workloadKey {
	if w := a.reportedWorkload(r); w != nil {
		return workloadKey{w.GetNamespace(), w.GetKind(), w.GetName()}
	}
	key, _ := a.locateByName(r)
	return key
}

// tenantOf returns the tenant whose services Actuator.Workload maps to a namespace. With the pattern "team-{tenant}/{name}", that is shop
// for the namespace team-shop. If the pattern's namespace has no tenant, it returns the name of the namespace.
func (a *Actuator) tenantOf(namespace string) string {
	pattern, _, _ := strings.Cut(a.Workload, "/")
	prefix, suffix, ok := strings.Cut(pattern, "{tenant}")
	if !ok {
		return namespace
	}
	return strings.TrimSuffix(strings.TrimPrefix(namespace, prefix), suffix)
}

// checkCluster is for an agent that does not know its cluster's name. It returns an error if nothing shows that the recommendation's
// workload is in this cluster: the recommendation names a cluster, has no UID, and the service's name does not map to that workload.
func (a *Actuator) checkCluster(r *tidemarkv1.Recommendation) error {
	w := a.reportedWorkload(r)
	if _, agrees := a.locateByName(r); w.GetCluster() != "" && w.GetUid() == "" && !agrees {
		return refuse("it is the %s, which may be another cluster: start the agent with --cluster-name", model.DescribeWorkload(w))
	}
	return nil
}

// findService returns the workload and the container of a recommendation, or an error if the agent must not change them.
func (a *Actuator) findService(ctx context.Context, from reader, r *tidemarkv1.Recommendation) (planner.Service, error) {
	w, err := a.findWorkload(ctx, from, r)
	if err != nil {
		return planner.Service{}, err
	}
	container, err := a.containerFor(w, r)
	if err != nil {
		return planner.Service{}, refuse("%s: %w", w, err)
	}
	w.Pool.Name = r.GetLabels()[labelname.NodePool]
	return planner.Service{Workload: w, Container: container, Recommendation: r}, nil
}

// supports reports whether the agent resizes a kind of workload.
func (a *Actuator) supports(kind string) bool {
	_, ok := builtInKinds[kind]
	return ok || a.Operators.hasWorkloadKind(kind)
}

// findWorkload returns the workload of a recommendation, of whichever kind it may have. If workloads of two kinds have its name, one of
// them has to be opted out by an annotation.
func (a *Actuator) findWorkload(ctx context.Context, from reader, r *tidemarkv1.Recommendation) (*pods.Workload, error) {
	var found []*pods.Workload
	key, kinds := a.locate(r), a.kindsOf(r)
	for _, kind := range kinds {
		w, err := from.getWorkload(ctx, workloadKey{key.namespace, kind, key.name})
		if err == nil {
			found = append(found, w)
		} else if !apierrors.IsNotFound(err) {
			return nil, err
		}
	}
	switch {
	case len(found) == 0 && !a.supports(kinds[0]):
		return nil, refuse("%s is a %s, which the agent does not resize unless you %s", key.path(), key.kind, planner.HowToEnable(key.kind))
	// The source has reported neither the labels nor the UID of the workload, and so no API group. The workload may be an operator's own
	// kind that is only named like a built-in one, such as another StatefulSet.
	case len(found) == 0 && r.GetLabels()[model.LabelsMissing] != "" && r.GetWorkload().GetUid() == "":
		return nil, refuse("there is no %s %s; if it is of another API group, %s", strings.Join(kinds, " or "), key.path(), planner.HowToEnable(""))
	case len(found) == 0:
		return nil, refuse("there is no %s %s", strings.Join(kinds, " or "), key.path())
	case len(found) == 1 || found[1].OptedOut():
		return found[0], nil
	case found[0].OptedOut():
		return found[1], nil
	default:
		return nil, refuse("both a %s and a %s are called %s: annotate the one that is not the service with %s",
			found[0].Kind, found[1].Kind, key.path(), kube.OptOutAnnotation)
	}
}

// containerFor returns the container that a recommendation is for, or an error if the workload must not be changed for it.
func (a *Actuator) containerFor(w *pods.Workload, r *tidemarkv1.Recommendation) (string, error) {
	reported, containers := a.reportedWorkload(r), w.Template.Spec.Containers
	service, isSidecar := model.MainService(model.WholeService(r.GetService(), r.GetLabels()), r.GetWorkload())
	// chosen is the container to size if there are several and the recommendation names none. An annotation overrules --container.
	annotatedService, chosen := w.Annotations[serviceAnnotation], cmp.Or(w.Template.Annotations[pods.ContainerAnnotation], a.Container)
	// A team may have put settings for Tidemark on a custom resource. If no source has reported them, the recommendation may violate them.
	unread := checkUnreadSettings(w, r)
	switch uid := reported.GetUid(); {
	case uid != "" && uid != string(w.UID):
		return "", fmt.Errorf("its UID is %s, not %s: the recommendation is for another cluster, or for a deleted workload", w.UID, uid)
	case w.CheckOwnership() != nil:
		return "", w.CheckOwnership()
	case unread != nil:
		return "", unread
	case annotatedService != "" && annotatedService != service:
		return "", fmt.Errorf("its annotation %s says that it is the service %s, not %s", serviceAnnotation, annotatedService, service)
	case isSidecar || reported.GetContainer() != "":
		return r.GetWorkload().GetContainer(), nil
	case len(containers) == 1:
		return containers[0].Name, nil
	case chosen == "":
		return "", fmt.Errorf("it has %d containers, and nothing says which is the service: annotate its pod template with %s, or start the agent with --container",
			len(containers), pods.ContainerAnnotation)
	case !slices.ContainsFunc(containers, func(c corev1.Container) bool { return c.Name == chosen }):
		return "", fmt.Errorf("it has no container %q", chosen)
	default:
		return chosen, nil
	}
}
