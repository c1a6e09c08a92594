package kubernetes

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// deploymentCopier makes the groups of a Deployment. A group is a copy of that Deployment, the base, with another size. Its pods have the
// labels of the base's pods, so the base's Services send requests to them too.
//
// It implements copier, through which groupChange creates and scales the copies. Errors from wait have the agent call again after a delay,
// and errors from refuse say that somebody has to change something first.
type deploymentCopier struct {
	base      appsv1.Deployment
	container string // the container that gets the group's size
}

// findDeployment reads the Deployment that is the base, and sets the copier for it.
func (c *groupChange) findDeployment(ctx context.Context) (err error) {
	c.objects = c.Dynamic.Resource(appsv1.SchemeGroupVersion.WithResource("deployments")).Namespace(c.service.Workload.Namespace)
	if c.base, err = c.objects.Get(ctx, c.service.Workload.Name, metav1.GetOptions{}); err != nil {
		return err
	}
	if paused, _, _ := unstructured.NestedBool(c.base.Object, "spec", "paused"); paused {
		return wait(planner.BlockedInterval, "it is paused")
	}
	copier := &deploymentCopier{container: c.service.Container}
	c.copier = copier
	return runtime.DefaultUnstructuredConverter.FromUnstructured(c.base.Object, &copier.base)
}

// spec returns the base's spec with the group's size and without replicas, which the caller sets. The selector and the pods get a label
// with the group's name, so that the copy selects only its own pods.
func (d *deploymentCopier) spec(g *tidemarkv1.Group, _ *unstructured.Unstructured) (map[string]any, error) {
	spec, own := d.base.Spec.DeepCopy(), map[string]string{labelname.Group: g.GetName()}
	spec.Replicas = nil
	spec.Selector.MatchLabels, spec.Template.Labels = merged(spec.Selector.MatchLabels, own), merged(spec.Template.Labels, own)
	containers := spec.Template.Spec.Containers
	i := slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == d.container })
	if i < 0 {
		return nil, refuse("the template of its base has no container %q", d.container)
	}
	containers[i].Resources = pods.Resized(containers[i].Resources, g.GetTarget())
	return runtime.DefaultUnstructuredConverter.ToUnstructured(spec)
}

func (d *deploymentCopier) labels() map[string]string { return d.base.Labels }

func (*deploymentCopier) replicasField() []string { return []string{"spec", "replicas"} }

// firstReplicas returns wanted, because a Deployment can be created with all its replicas.
func (*deploymentCopier) firstReplicas(_ context.Context, _ string, wanted int32) (int32, error) {
	return wanted, nil
}

func (*deploymentCopier) prepareToGrow(*unstructured.Unstructured) error { return nil }

// checkReady returns an error unless a copy has exactly that many pods, all ready and up to date.
func (*deploymentCopier) checkReady(_ context.Context, object *unstructured.Unstructured, replicas int32) error {
	var d appsv1.Deployment
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(object.Object, &d); err != nil {
		return err
	}
	switch status := d.Status; {
	case status.ObservedGeneration < d.Generation:
		return wait(planner.PollInterval, "its controller has not seen its latest change")
	case pods.CreateError(&d) != "":
		return wait(planner.BlockedInterval, "its pods cannot be created: %s", pods.CreateError(&d))
	case status.Replicas != replicas || status.UpdatedReplicas != replicas || status.ReadyReplicas != replicas:
		return wait(planner.PollInterval, "it has %d pods, of which %d are ready, and should have %d", status.Replicas, status.ReadyReplicas, replicas)
	default:
		return nil
	}
}
