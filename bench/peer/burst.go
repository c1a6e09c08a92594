package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	admissionv1 "k8s.io/api/admission/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	vpav1 "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/apis/autoscaling.k8s.io/v1"
	vpaclient "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/client/clientset/versioned/typed/autoscaling.k8s.io/v1"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/internal/kube"
)

const (
	burstNamespace = "tenant-0"
	burstPriority  = 1000
	// burstNodes have room for the Deployment. Each has a pod of the fleet, which has no priority and so could be preempted.
	burstNodes = 30
	// burstCreations is how many pods are created at once, which is the burst of kube-controller-manager's client.
	burstCreations = 30
	// burstCalls is how many calls of a webhook are measured, of which burstCallers are under way at once.
	burstCalls, burstCallers = 3000, 4
)

// burstFigures are those of a contender after the Deployment has grown to a number of pods.
type burstFigures struct {
	Pods    int `json:"pods"`
	Unsized int `json:"pods_without_their_size"`
	// These are from calls that go straight to the webhook, so that the work for a pod that exists does not count.
	MillisPerCall map[string]float64 `json:"cpu_milliseconds_per_call"`
	// Allocations are those of all processes. Unlike CPU time, they hardly depend on what else the machine does.
	Allocations float64 `json:"allocations_per_call"`
	Requests    float64 `json:"requests_during_all_calls"`
	Seconds     float64 `json:"seconds_of_all_calls"`
}

// burst is a Deployment with a PriorityClass, whose memory a contender has raised. It plays the controllers, the scheduler and the
// kubelets for its pods.
type burst struct {
	*cluster

	parts   *parts
	webhook string
	owner   *appsv1.ReplicaSet
	pods    int
	unsized int
}

// measureBursts runs only the contenders' webhooks. The size is in the note and in the autoscaler's status, where a rescue leaves it.
func measureBursts(ctx context.Context, o options) error {
	starts := map[string]func(*burst, context.Context, options) error{wholeTidemark: (*burst).startTidemark, wholeVPA: (*burst).startVPA}
	all := map[string][]burstFigures{}
	for _, name := range []string{wholeTidemark, wholeVPA} {
		if !o.runs(name) {
			continue
		}
		err := withCluster(ctx, o, newFleet(burstNodes/replicas, 1), func(c *cluster) (err error) {
			b := &burst{cluster: c}
			if b.parts, err = newParts(c.kubelets); err != nil {
				return err
			}
			defer func() { b.parts.stop(err) }()
			if err := b.install(ctx); err != nil {
				return err
			}
			if err := starts[name](b, ctx, o); err != nil {
				return err
			}
			all[name], err = b.measure(ctx)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return testbed.Save(o.out, all)
}

func rescuedResources() corev1.ResourceRequirements {
	raised := resourceList(cpuCores, memoryBytes*5/4)
	return corev1.ResourceRequirements{Requests: raised, Limits: raised}
}

func (b *burst) install(ctx context.Context) error {
	for _, pods := range b.fleet.nodes { // The API server has marked them as not ready, and no controller runs that would end that.
		if _, err := b.client.CoreV1().Nodes().Patch(ctx, pods[0].node, types.MergePatchType, []byte(`{"spec": {"taints": null}}`), metav1.PatchOptions{}); err != nil {
			return err
		}
	}
	class := &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "important"}, Value: burstPriority}
	if _, err := b.client.SchedulingV1().PriorityClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
		return err
	}
	labels := map[string]string{"app.kubernetes.io/name": "web", appsv1.DefaultDeploymentUniqueLabelKey: revisionHash}
	selector := &metav1.LabelSelector{MatchLabels: labels}
	template := corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: podSpec("", containerResources())}
	template.Spec.PriorityClassName = class.Name
	note, _ := json.Marshal(kube.Note{
		Size: rescuedResources(), Template: containerResources(), Previous: new(containerResources()), Time: metav1.Now(), Main: true,
	})
	deployment, err := b.client.AppsV1().Deployments(burstNamespace).Create(ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: map[string]string{kube.NotePrefix + containerName: string(note)}},
		Spec:       appsv1.DeploymentSpec{Selector: selector, Template: template},
	}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	b.owner, err = b.client.AppsV1().ReplicaSets(burstNamespace).Create(ctx, &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Name: "web-" + revisionHash, OwnerReferences: controlledBy(deployment, "Deployment")},
		Spec:       appsv1.ReplicaSetSpec{Selector: selector, Template: template},
	}, metav1.CreateOptions{})
	return err
}

func controlledBy(owner metav1.Object, kind string) []metav1.OwnerReference {
	return []metav1.OwnerReference{*metav1.NewControllerRef(owner, appsv1.SchemeGroupVersion.WithKind(kind))}
}

func (b *burst) startTidemark(ctx context.Context, o options) (err error) {
	absent := &tidemarkServer{}
	if err := b.parts.reserve(&absent.grpcAddress); err != nil {
		return err
	}
	b.webhook, err = (&tidemarkWithAgents{tidemarkServer: absent, agents: b.parts, cluster: b.cluster}).startAgents(ctx, o)
	return err
}

func (b *burst) startVPA(ctx context.Context, o options) error {
	if err := installVPADefinitions(ctx, o, b.cluster); err != nil {
		return err
	}
	autoscalers := vpaclient.NewForConfigOrDie(b.config).VerticalPodAutoscalers(burstNamespace)
	autoscaler, err := autoscalers.Create(ctx, &vpav1.VerticalPodAutoscaler{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       vpav1.VerticalPodAutoscalerSpec{TargetRef: &autoscalingv1.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "web"}},
	}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	autoscaler.Status.Recommendation = &vpav1.RecommendedPodResources{
		ContainerRecommendations: []vpav1.RecommendedContainerResources{{ContainerName: containerName, Target: rescuedResources().Requests}},
	}
	if _, err := autoscalers.UpdateStatus(ctx, autoscaler, metav1.UpdateOptions{}); err != nil {
		return err
	}
	b.webhook, err = startVPAWebhook(o, b.cluster, b.parts)
	return err
}

func (b *burst) measure(ctx context.Context) (all []burstFigures, err error) {
	err = await(ctx, patience, func() error {
		pod, err := b.client.CoreV1().Pods(burstNamespace).Create(ctx, b.newPod(), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil && !isRescued(pod) {
			return errors.New("the webhook sizes no pod")
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := sleep(ctx, settleTime); err != nil {
		return nil, err
	}
	for _, pods := range []int{50, 500} {
		if err := b.growTo(ctx, pods); err != nil {
			return nil, err
		}
		if err := sleep(ctx, 2*settleTime); err != nil {
			return nil, err
		}
		f, err := b.measureCalls(ctx)
		if err != nil {
			return nil, err
		}
		log.Printf("%+v", f)
		all = append(all, f)
	}
	return all, nil
}

func (b *burst) newPod() *corev1.Pod {
	template := b.owner.Spec.Template.DeepCopy()
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: b.owner.Name + "-", Labels: template.Labels, OwnerReferences: controlledBy(b.owner, "ReplicaSet")},
		Spec:       template.Spec,
	}
}

func isRescued(pod *corev1.Pod) bool {
	return pod.Spec.Containers[0].Resources.Limits.Memory().Equal(rescuedResources().Limits[corev1.ResourceMemory])
}

func (b *burst) growTo(ctx context.Context, pods int) error {
	deployments := b.client.AppsV1().Deployments(burstNamespace)
	deployment, err := deployments.Patch(ctx, "web", types.MergePatchType, fmt.Appendf(nil, `{"spec": {"replicas": %d}}`, pods), metav1.PatchOptions{})
	if err != nil {
		return err
	}
	began := time.Now()
	created := make([]*corev1.Pod, pods-b.pods)
	err = inParallel(len(created), burstCreations, func(i int) (err error) {
		created[i], err = b.client.CoreV1().Pods(burstNamespace).Create(ctx, b.newPod(), metav1.CreateOptions{})
		return err
	})
	if err != nil {
		return err
	}
	b.pods = pods
	b.unsized += len(slices.DeleteFunc(slices.Clone(created), isRescued))
	log.Printf("the Deployment has grown to %d pods in %.1f s, of which %d lack their size", pods, time.Since(began).Seconds(), b.unsized)
	// The scheduler comes only now, which is the harder case: the webhook has had to leave room for all pods that wait.
	err = inParallel(len(created), burstCreations, func(i int) error { return b.startPod(ctx, created[i], fmt.Sprint("node-", i%burstNodes)) })
	if err != nil {
		return err
	}
	status := fmt.Appendf(nil, `{"status": {"observedGeneration": %d, "replicas": %d, "updatedReplicas": %[2]d}}`, deployment.Generation, pods)
	_, err = deployments.Patch(ctx, "web", types.MergePatchType, status, metav1.PatchOptions{}, "status")
	return err
}

func inParallel(count, atOnce int, do func(i int) error) error {
	var group errgroup.Group
	group.SetLimit(atOnce)
	for i := range count {
		group.Go(func() error { return do(i) })
	}
	return group.Wait()
}

func (b *burst) startPod(ctx context.Context, created *corev1.Pod, node string) error {
	pods := b.client.CoreV1().Pods(burstNamespace)
	binding := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: created.Name}, Target: corev1.ObjectReference{Name: node}}
	if err := pods.Bind(ctx, binding, metav1.CreateOptions{}); err != nil {
		return err
	}
	status, resources := podStatus(b.fleet.pods[0]), created.Spec.Containers[0].Resources
	status.ContainerStatuses[0].Resources, status.ContainerStatuses[0].AllocatedResources = &resources, resources.Requests
	patch, err := json.Marshal(map[string]any{"status": status})
	if err != nil {
		return err
	}
	_, err = pods.Patch(ctx, created.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	return err
}

func (b *burst) measureCalls(ctx context.Context) (burstFigures, error) {
	pod := b.newPod()
	pod.Spec.Priority = new(int32(burstPriority))
	kind, resource := metav1.GroupVersionKind{Version: "v1", Kind: "Pod"}, metav1.GroupVersionResource{Version: "v1", Resource: "pods"}
	review, err := json.Marshal(admissionv1.AdmissionReview{Request: &admissionv1.AdmissionRequest{
		Kind: kind, RequestKind: &kind, Resource: resource, RequestResource: &resource,
		Operation: admissionv1.Create, Namespace: burstNamespace, Object: runtime.RawExtension{Object: pod},
	}})
	if err != nil {
		return burstFigures{}, err
	}
	pids := map[string]int{}
	for name, running := range b.parts.processes {
		pids[name] = running.PID()
	}
	before, err := b.countRequests(ctx)
	if err != nil {
		return burstFigures{}, err
	}
	allocated, err := b.countAllocations(ctx)
	if err != nil {
		return burstFigures{}, err
	}
	began := time.Now()
	costs, err := measureCosts(ctx, pids, func(ctx context.Context) error {
		return inParallel(burstCalls, burstCallers, func(int) error { return b.call(ctx, review) })
	})
	if err != nil {
		return burstFigures{}, err
	}
	f := burstFigures{Pods: b.pods, Unsized: b.unsized, MillisPerCall: map[string]float64{}, Seconds: time.Since(began).Seconds()}
	for name, used := range costs {
		f.MillisPerCall[name] = 1000 * used.Cores * f.Seconds / burstCalls
	}
	allocatedAfter, err := b.countAllocations(ctx)
	if err != nil {
		return burstFigures{}, err
	}
	after, err := b.countRequests(ctx)
	f.Allocations, f.Requests = (allocatedAfter-allocated)/burstCalls, after-before
	return f, err
}

func (b *burst) countAllocations(ctx context.Context) (count float64, err error) {
	for _, address := range b.parts.metrics {
		metrics, err := readMetrics(ctx, address)
		if err != nil {
			return 0, err
		}
		count += metrics.sum("go_memstats_mallocs_total")
	}
	return count, nil
}

func (b *burst) call(ctx context.Context, review []byte) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+b.webhook+"/?timeout=2s", bytes.NewReader(review))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := b.kubelets.servers[0].Client().Do(request) // The webhooks have the kubelets' certificate.
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err == nil && !bytes.Contains(answer, []byte(`"patch":`)) {
		return fmt.Errorf("the webhook has not sized a pod: %s", answer)
	}
	return err
}
