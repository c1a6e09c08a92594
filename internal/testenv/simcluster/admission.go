package simcluster

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// ResizesInitContainers is the feature by which a node declares that it resizes init containers in place.
const ResizesInitContainers = "InPlacePodVerticalScalingInitContainers"

// Webhook is a mutating admission webhook for pods. It cannot refuse one.
type Webhook struct {
	Mutate func(*corev1.Pod)
	// MutateDryRun is called in its place for the dry run of a client, unless it is nil. Neither may call the API server then.
	MutateDryRun func(*corev1.Pod)
	// SeeEviction is called for each eviction, also for a dry run. It may be nil.
	SeeEviction func(*corev1.Pod)
	// IsReinvoked has Mutate called once more if a later webhook has changed the pod, as reinvocationPolicy IfNeeded does.
	IsReinvoked bool
}

// AdmissionPolicy is a ValidatingAdmissionPolicy, or a rule of Kyverno or Gatekeeper.
type AdmissionPolicy struct {
	Name, Message string
	Allows        func(*corev1.Pod) bool
	// ChecksResizes extends the policy to the subresource resize, which few do.
	ChecksResizes bool
}

// creatorFields stands for the fields of whoever has created a pod. The API server tracks only objects that have a manager already.
var creatorFields = []metav1.ManagedFieldsEntry{{
	Manager: "kube-controller-manager", Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "v1", Time: new(metav1.Unix(1, 0)),
	FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(`{"f:metadata":{"f:ownerReferences":{}}}`),
}}

// createPod admits a pod and stores it.
func (c *Cluster) createPod(pod *corev1.Pod) error {
	if err := c.AdmitPod(pod); err != nil {
		return err
	}
	pod.ManagedFields = creatorFields
	pod.Status = corev1.PodStatus{Phase: corev1.PodPending, QOSClass: qosClassOf(pod)}
	c.insert(pod)
	c.chargeQuotas(nil, pod)
	c.record(Record{Kind: Created, Pod: pod, Text: fmt.Sprintf("the pod %s is created with %s", pod.Name, DescribeSize(pod))})
	return nil
}

// AdmitPod changes a new pod as the API server would, and returns its reason if it would refuse the pod. It stores nothing.
func (c *Cluster) AdmitPod(pod *corev1.Pod) error { return c.admitPod(pod, c.Webhooks) }

// admitDryRun is AdmitPod for the dry run of a client.
func (c *Cluster) admitDryRun(pod *corev1.Pod) error {
	webhooks := slices.Clone(c.Webhooks)
	for i, webhook := range webhooks {
		if webhook.MutateDryRun != nil {
			webhooks[i].Mutate = webhook.MutateDryRun
		}
	}
	if err := c.checkPolicies(pod, c.PoliciesForClients); err != nil {
		return err
	}
	return c.admitPod(pod, webhooks)
}

func (c *Cluster) admitPod(pod *corev1.Pod, webhooks []Webhook) error {
	c.setDefaults(pod)
	callWebhooks(pod, webhooks)
	if pod.Name == "" {
		pod.Name = pod.GenerateName + c.store.next()
	}
	return c.CheckPod(pod)
}

// CheckPod returns why the API server would refuse one more pod that is exactly like this one, or nil.
func (c *Cluster) CheckPod(pod *corev1.Pod) error {
	return cmp.Or(checkRequests(pod), c.checkLimitRanges(pod), c.checkPolicies(pod, c.AdmissionPolicies), c.checkQuotas(nil, pod))
}

// CheckResize returns why the API server would refuse to resize a stored pod to the spec of another, or nil.
func (c *Cluster) CheckResize(resized *corev1.Pod) error {
	return c.admitResize(Latest(c, resized), resized)
}

func (c *Cluster) setDefaults(pod *corev1.Pod) {
	for _, container := range containersOf(pod) {
		has := &container.Resources
		has.Requests = withDefaults(has.Requests, has.Limits)
		for _, limitRange := range List[*corev1.LimitRange](c, pod.Namespace) {
			for _, item := range limitRange.Spec.Limits {
				has.Requests, has.Limits = withDefaults(has.Requests, item.DefaultRequest), withDefaults(has.Limits, item.Default)
			}
		}
	}
}

func withDefaults(list, defaults corev1.ResourceList) corev1.ResourceList {
	for name, amount := range defaults {
		if _, ok := list[name]; ok {
			continue
		}
		if list == nil {
			list = corev1.ResourceList{}
		}
		list[name] = amount
	}
	return list
}

func callWebhooks(pod *corev1.Pod, webhooks []Webhook) {
	var again []Webhook
	var left *corev1.PodSpec // as the first of them has left it
	for _, webhook := range webhooks {
		webhook.Mutate(pod)
		if webhook.IsReinvoked {
			again, left = append(again, webhook), cmp.Or(left, pod.Spec.DeepCopy())
		}
	}
	if left == nil || equality.Semantic.DeepEqual(left, &pod.Spec) {
		return
	}
	for _, webhook := range again {
		webhook.Mutate(pod)
	}
}

func (c *Cluster) admitResize(before, after *corev1.Pod) error {
	if qosClassOf(after) != qosClassOf(before) {
		return invalid(after, "Pod QOS Class may not change as a result of resizing")
	}
	had := containersOf(before)
	for i, container := range containersOf(after) {
		if equality.Semantic.DeepEqual(container.Resources, had[i].Resources) {
			continue
		}
		if len(container.Resources.Requests) < len(had[i].Resources.Requests) || len(container.Resources.Limits) < len(had[i].Resources.Limits) {
			return invalid(after, "resource requests and limits cannot be removed")
		}
		if runsOnce(after, container) && !c.resizesInitContainers(after) {
			return invalid(after, "resources for non-sidecar init containers are immutable")
		}
	}
	policies := slices.DeleteFunc(slices.Clone(c.AdmissionPolicies), func(policy AdmissionPolicy) bool { return !policy.ChecksResizes })
	return cmp.Or(checkRequests(after), c.checkLimitRanges(after), c.checkPolicies(after, policies), c.checkQuotas(before, after))
}

func (c *Cluster) resizesInitContainers(pod *corev1.Pod) bool {
	node := Get[*corev1.Node](c, "", pod.Spec.NodeName)
	return node != nil && slices.Contains(node.Status.DeclaredFeatures, ResizesInitContainers)
}

func checkRequests(pod *corev1.Pod) error {
	for _, container := range containersOf(pod) {
		for _, name := range sizedResources {
			if limit, ok := container.Resources.Limits[name]; ok && limit.Cmp(container.Resources.Requests[name]) < 0 {
				return invalid(pod, fmt.Sprintf("the request must be less than or equal to %s limit of %s", name, &limit))
			}
		}
	}
	return nil
}

// checkLimitRanges knows the minimum and the maximum for a container.
func (c *Cluster) checkLimitRanges(pod *corev1.Pod) error {
	for _, limitRange := range List[*corev1.LimitRange](c, pod.Namespace) {
		for _, item := range limitRange.Spec.Limits {
			for _, container := range containersOf(pod) {
				if err := checkRange(&item, &container.Resources); err != nil {
					return forbidden(pod, err)
				}
			}
		}
	}
	return nil
}

func checkRange(item *corev1.LimitRangeItem, has *corev1.ResourceRequirements) error {
	for _, name := range sizedResources {
		request, limit := has.Requests[name], has.Limits[name]
		if least, ok := item.Min[name]; ok && request.Cmp(least) < 0 {
			return fmt.Errorf("minimum %s usage per Container is %s, but request is %s", name, &least, &request)
		}
		if most, ok := item.Max[name]; ok && limit.Cmp(most) > 0 {
			return fmt.Errorf("maximum %s usage per Container is %s, but limit is %s", name, &most, &limit)
		}
	}
	return nil
}

func (c *Cluster) checkPolicies(pod *corev1.Pod, policies []AdmissionPolicy) error {
	for _, policy := range policies {
		if policy.Allows(pod) {
			continue
		}
		err := forbidden(pod, fmt.Errorf("ValidatingAdmissionPolicy '%s' with binding '%[1]s' denied request: %s", policy.Name, policy.Message))
		err.ErrStatus.Code, err.ErrStatus.Reason = http.StatusUnprocessableEntity, metav1.StatusReasonInvalid
		return err
	}
	return nil
}

func forbidden(pod *corev1.Pod, why error) *apierrors.StatusError {
	return apierrors.NewForbidden(corev1.Resource("pods"), pod.Name, why)
}

func invalid(object Object, why string) error {
	kind := kindNamed(kindOf(object)).GroupKind()
	return apierrors.NewInvalid(kind, object.GetName(), field.ErrorList{field.Forbidden(field.NewPath("spec"), why)})
}

var errChanged = errors.New("the precondition is not met, as the object has changed")
