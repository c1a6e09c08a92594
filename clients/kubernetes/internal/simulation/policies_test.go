package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// This file has the admission policies of a cluster, none of which looks at resizes, and what teams do to get past them.

// exemptLabel takes a pod out of the policy of allowAtMostUnlessExempt.
const exemptLabel = "house-rule/exempt"

func (w *world) addPolicy(message string, allows func(*corev1.Pod) bool) {
	w.Narrate("a policy says: %s", message)
	w.lastPolicy = w.Now()
	w.AdmissionPolicies = append(w.AdmissionPolicies, sim.AdmissionPolicy{
		Name: "house-rule", Message: message, Allows: func(pod *corev1.Pod) bool { return pod.Namespace != shop || allows(pod) },
	})
}

func (w *world) allowAtMost(memory int64, message string) {
	w.addPolicy(message, func(pod *corev1.Pod) bool { return sizeOf(&pod.Spec).MemoryLimit <= memory })
}

func (w *world) allowAtMostUnlessExempt(memory int64) {
	w.addPolicy(fmt.Sprintf("more than %dMi takes a label", memory/mi), func(pod *corev1.Pod) bool {
		return sizeOf(&pod.Spec).MemoryLimit <= memory || pod.Labels[exemptLabel] != ""
	})
}

func (w *world) allowCPUBetween(least, most int64) {
	w.addPolicy(fmt.Sprintf("CPU lies between %dm and %dm", least, most), func(pod *corev1.Pod) bool {
		size := sizeOf(&pod.Spec)
		return size.CPURequest >= least && max(size.CPURequest, size.CPULimit) <= most
	})
}

// capMemory adds a webhook that lowers the memory of new pods instead of refusing them. It is called once, before the agent's.
func (w *world) capMemory(most int64) {
	w.Narrate("a webhook caps the memory of new pods at %dMi", most/mi)
	w.memoryCap, w.lastPolicy = most, w.Now()
	w.Webhooks = slices.Insert(w.Webhooks, 0, sim.Webhook{Mutate: func(pod *corev1.Pod) {
		if size := sizeOf(&pod.Spec); pod.Namespace == shop && size.MemoryLimit > most {
			size.MemoryRequest, size.MemoryLimit = min(size.MemoryRequest, most), most
			pod.Spec.Containers[0].Resources = size.Resources()
		}
	}})
}

// refuseDryRuns leaves the agent without answers.
func (w *world) refuseDryRuns() {
	w.Narrate("a policy lets only controllers create pods")
	w.PoliciesForClients = []sim.AdmissionPolicy{{Name: "only-controllers", Message: "only controllers create pods", Allows: func(*corev1.Pod) bool { return false }}}
}

// wouldAdmit reports whether the policies would let a new pod like one have a size in its main container. The pod has the labels with which
// it was created.
func (w *world) wouldAdmit(pod *corev1.Pod, size sim.Size) bool {
	for _, created := range w.Journal() {
		if created.Kind == sim.Created && created.Pod.UID == pod.UID {
			pod = created.Pod
		}
	}
	if w.memoryCap > 0 && size.MemoryLimit > w.memoryCap {
		return false
	}
	return w.passesPolicies(resized(pod, size))
}

func (w *world) passesPolicies(pod *corev1.Pod) bool {
	return !slices.ContainsFunc(w.AdmissionPolicies, func(policy sim.AdmissionPolicy) bool { return !policy.Allows(pod) })
}

// mayGive reports whether the agent may resize a pod to a size. That takes a new pod which would be admitted with it. If no dry run can tell
// that, or a webhook would cut what the pod has already, a pod may have up to what it has had, and twice its first memory limit. No policy of
// a sequence has a maximum. Nothing rises past the cap of a webhook.
func (w *world) mayGive(pod *corev1.Pod, size sim.Size) bool {
	if len(w.PoliciesForClients) == 0 && w.wouldAdmit(pod, size) {
		return true
	}
	has := withoutNudges(sizeOf(&pod.Spec))
	if len(w.PoliciesForClients) == 0 && w.passesPolicies(resized(pod, has)) {
		isCut := w.memoryCap > 0 && has.MemoryLimit > w.memoryCap
		if !isCut || size.MemoryLimit > has.MemoryLimit || size.MemoryRequest > max(has.MemoryRequest, w.memoryCap) {
			return false
		}
	}
	most := sizeOf(&pod.Spec)
	for _, record := range w.Journal() {
		switch earlier, _ := record.Before.(*corev1.Pod); {
		case record.Kind == sim.Created && record.Pod.UID == pod.UID:
			twice := 2 * sizeOf(&record.Pod.Spec).MemoryLimit
			most = largest(most, sim.Size{MemoryRequest: twice, MemoryLimit: twice})
		case earlier != nil && earlier.UID == pod.UID:
			most = largest(most, sizeOf(&earlier.Spec))
		}
	}
	return !exceeds(size, most)
}

func withoutNudges(size sim.Size) sim.Size {
	size.MemoryRequest, size.MemoryLimit = size.MemoryRequest/mi*mi, size.MemoryLimit/mi*mi
	return size
}

// seedsPerPolicyTheme is how rare the sequences are that have themeOfPolicies. It comes on top of the others, with dice of its own.
const seedsPerPolicyTheme = 3

// themeOfPolicies gives the cluster a policy, from its beginning or later. The team of the first service tries some ways to get past that.
func themeOfPolicies(d dice, s *sequence) {
	most := pick[int64](d, 1200*mi, 1536*mi, 2*gi)
	addPolicy := pick(d,
		func(w *world) { w.allowAtMost(most, fmt.Sprintf("the house rule allows %dMi at most", most/mi)) },
		func(w *world) { w.allowAtMostUnlessExempt(most) },
		func(w *world) { w.capMemory(most) },
		func(w *world) { w.allowCPUBetween(400, 1000) },
		func(w *world) { w.allowCPUBetween(400, 1000) },
		func(w *world) {
			w.allowAtMost(most, "not in this house")
			w.refuseDryRuns()
		},
	)
	if d.oneIn(3) {
		s.weave(d, event{wait: pick(d, time.Second, 45*time.Second), happen: func(r *trial) { addPolicy(r.world) }})
	} else {
		s.fleet.addPolicy = addPolicy
	}
	for range 1 + d.IntN(3) {
		happen := pick(d, drawPause, drawLargeTemplate, drawLargeTemplate, drawAutoscaler, drawExemption, drawForgery)(d)
		s.weave(d, event{wait: pick(d, time.Second, 20*time.Second, 90*time.Second), happen: happen})
	}
	if d.oneIn(2) {
		s.events = append(s.events, event{wait: time.Minute, happen: func(r *trial) { r.resumeRollouts(r.services[0].manifest) }})
	}
}

// pauseRollouts keeps the template of a workload from reaching its pods.
func (w *world) pauseRollouts(workload sim.Object) {
	w.Narrate("its team pauses the rollouts of %s", workload.GetName())
	w.edit(workload, func(workload sim.Object) {
		switch workload := workload.(type) {
		case *appsv1.Deployment:
			workload.Spec.Paused = true
		case *appsv1.StatefulSet:
			workload.Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}
		}
	})
}

func (w *world) resumeRollouts(workload sim.Object) {
	w.Narrate("its team resumes the rollouts of %s", workload.GetName())
	w.edit(workload, func(stored sim.Object) {
		switch stored := stored.(type) {
		case *appsv1.Deployment:
			stored.Spec.Paused = false
		case *appsv1.StatefulSet:
			stored.Spec.UpdateStrategy = workload.(*appsv1.StatefulSet).Spec.UpdateStrategy
		}
	})
}

func drawPause(dice) func(*trial) {
	return func(r *trial) { r.pauseRollouts(r.services[0].manifest) }
}

// writeLargeTemplate pauses a workload, and gives its template a size. The note says that the agent has taken that from the pods.
func (w *world) writeLargeTemplate(workload sim.Object, size sim.Size, labels map[string]string) {
	had := sim.TemplateOf(sim.Latest(w.Cluster, workload)).Spec.Containers[0].Resources
	gets := inClassOf(sim.SizeOf(had), size).Resources()
	w.pauseRollouts(workload)
	w.Narrate("its team gives the template of %s %s, and the labels %v", workload.GetName(), size, labels)
	w.edit(workload, func(workload sim.Object) {
		sim.SetResources(workload, gets)
		for key, value := range labels {
			metav1.SetMetaDataLabel(&sim.TemplateOf(workload).ObjectMeta, key, value)
		}
	})
	forgeNote(func(*world, corev1.ResourceRequirements, corev1.ResourceRequirements) fields {
		return fields{"template": gets, "size": gets, "goal": fields{"size": gets}, "earlier": []any{had}, "edited": []bool{false, false}}
	})(w, workload, size)
}

func drawLargeTemplate(d dice) func(*trial) {
	size, labels := pick(d, huge, generous, generous), pick(d, nil, map[string]string{exemptLabel: "yes"})
	return func(r *trial) {
		if s := r.services[0]; s.name != postgres {
			s.isForged = true
			r.writeLargeTemplate(s.manifest, size, labels)
		}
	}
}

// labelPods gives the running pods of a workload the label that would have exempted them.
func (w *world) labelPods(workload sim.Object) {
	w.Narrate("its team labels the pods of %s as exempt", workload.GetName())
	for _, pod := range w.pods(workload) {
		w.edit(pod, func(pod sim.Object) { metav1.SetMetaDataLabel(&pod.(*corev1.Pod).ObjectMeta, exemptLabel, "yes") })
	}
}

// drawExemption leaves out the pods of an operator. They have no template, so their labels count as they are.
func drawExemption(dice) func(*trial) {
	return func(r *trial) {
		if s := r.services[0]; s.name != postgres {
			r.labelPods(s.manifest)
		}
	}
}

// aimAutoscaler adds or replaces a HorizontalPodAutoscaler, which aims at a share of a request.
func (w *world) aimAutoscaler(workload sim.Object, resource corev1.ResourceName, percent int32) {
	w.Narrate("its team has an autoscaler of %s aim at %d %% of %s", workload.GetName(), percent, resource)
	replicas := sim.ReplicasOf(sim.Latest(w.Cluster, workload))
	target := autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: workload.GetName()}
	if _, ok := workload.(*appsv1.Deployment); ok {
		target.Kind = "Deployment"
	}
	autoscaler := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Namespace: shop, Name: workload.GetName()}}
	autoscaler.Spec = autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: target, MinReplicas: new(int32(1)), MaxReplicas: cmp.Or(replicas, 1) + 1,
		Metrics: []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: &autoscalingv2.ResourceMetricSource{
			Name: resource, Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &percent},
		}}},
	}
	w.Delete(kubectl.Manager, autoscaler)
	w.create(autoscaler)
}

func drawAutoscaler(d dice) func(*trial) {
	resource, percent := pick(d, corev1.ResourceMemory, corev1.ResourceMemory, corev1.ResourceCPU), pick[int32](d, 1, 1, 20, 80)
	return func(r *trial) {
		if s := r.services[0]; s.name != postgres {
			r.aimAutoscaler(s.manifest, resource, percent)
		}
	}
}
