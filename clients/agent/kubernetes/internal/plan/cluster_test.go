package plan_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	none    = tidemarkv1.Disruption_DISRUPTION_NONE
	rolling = tidemarkv1.Disruption_DISRUPTION_ROLLING
	restart = tidemarkv1.Disruption_DISRUPTION_RESTART

	// These are kinds of cluster beside those of Kubernetes.
	postgres = "Cluster"
	kafka    = "KafkaNodePool"
	mongo    = "PerconaServerMongoDB" // It owns a StatefulSet, and is not enabled.

	container = "postgres"
	mi        = 1 << 20
)

type testingT interface {
	require.TestingT
	Logf(format string, args ...any)
}

// cluster is a model of one workload, its controller or operator, admission, the scheduler and kubelets, with a clock. It follows
// Kubernetes' rules by its own arithmetic. Amounts are in MiB, and 0 is no bound.
type cluster struct {
	t   testingT
	now time.Time

	kind           string
	replicas       int
	template       corev1.ResourceRequirements
	annotations    map[string]string
	initMemory     int64                        // of an init container; CloudNativePG's has the size of the template
	init           *corev1.ResourceRequirements // of another one, in the template
	restarts       bool                         // the container restarts when its memory is resized
	deletesVolumes bool
	switchover     bool
	sharedBuffers  int64
	fieldOwner     string

	nodes                    []int64 // their memory
	nodeFeatures             []string
	hidden                   int64 // what pods that the agent cannot see take of each
	freeCPU, cpuQuota        int64 // in millicores: what each kubelet has for these pods, and a quota of requests
	restartsForCPU, onDelete bool
	strategy                 appsv1.StatefulSetUpdateStrategyType
	starting                 bool // new pods do not become ready
	autoscalers              []kube.Autoscaler
	quota                    int64 // of requests; limitQuota is of limits
	limitQuota               int64
	quotaScope               *corev1.ScopeSelector
	least, most              int64                        // of a LimitRange
	kubeletRefuses           func(pod *corev1.Pod) string // the reason for which a resize is not made, or ""
	need                     map[string]int64             // by pod; with less it is OOM-killed
	agent                    plan.Agent
	scaleUps                 map[types.UID]time.Time
	cgroups                  *pods.Cgroups
	recommendation           *tidemarkv1.Recommendation
	isApplying               bool
	pods                     []*corev1.Pod
	generation, uids         int // of the template and of pods
	history                  plan.History
	stake                    room.Stake
	shares                   *room.Shares
	seesAllPods              bool
	volume                   *plan.Volume // that each pod has
	changePod                func(*corev1.Pod)
	changeConstraints        func(*plan.Constraints)

	last        plan.Action  // of the latest step that applied the recommendation
	writes      []plan.Write // that have succeeded
	disruptions int          // restarts and replacements of ready pods by the agent's changes
}

func resources(cpuMillis, cpuLimit, memory, limit int64) corev1.ResourceRequirements {
	return pods.Size{pods.CPU: {Request: cpuMillis, Limit: cpuLimit}, pods.Memory: {Request: memory * mi, Limit: limit * mi}}.ApplyTo(corev1.ResourceRequirements{})
}

func memoryOf(r corev1.ResourceRequirements) int64 { return pods.SizeOf(r)[pods.Memory].Request / mi }

// newCluster returns three ready replicas of 500m and 1 GiB on one large node, after some changes to that.
func newCluster(t testingT, change func(*cluster)) *cluster {
	now := time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)
	c := &cluster{
		t: t, now: now, kind: pods.StatefulSet, replicas: 3, template: resources(500, 0, 1024, 1024), nodes: []int64{65536},
		annotations: map[string]string{}, need: map[string]int64{}, scaleUps: map[types.UID]time.Time{}, cgroups: pods.NewCgroups(),
		agent: plan.Agent{Started: now.Add(-time.Hour), Webhook: plan.WebhookRegistered}, kubeletRefuses: func(*corev1.Pod) string { return "" },
	}
	if change != nil {
		change(c)
	}
	c.run(time.Minute)
	return c
}

// recommend starts a change from the size of the template. The limits keep their ratio.
func (c *cluster) recommend(cpuMillis int32, memory int64, disruption tidemarkv1.Disruption) *tidemarkv1.Recommendation {
	has := pods.SizeOf(c.template)
	r := &tidemarkv1.Recommendation{Service: "prod/db", Disruption: disruption, EvaluateTime: timestamppb.New(c.now), Workload: &tidemarkv1.Workload{Name: "db"}}
	r.Current, r.CurrentLimits = has.ToAPI(c.workload())
	r.Target = &tidemarkv1.Size{CpuMillis: cpuMillis, MemoryBytes: memory * mi, Replicas: int32(c.replicas)}
	_, r.TargetLimits = pods.SizeOf(pods.Resized(c.template, r.Target)).ToAPI(c.workload())
	c.recommendation, c.isApplying = r, true
	return r
}

// rescue has a pod OOM-killed until it has what it needs, and recommends more.
func (c *cluster) rescue(pod string, need, memory int64, disruption tidemarkv1.Disruption) {
	c.need[pod] = need
	c.play()
	r := c.recommend(int32(c.template.Requests.Cpu().MilliValue()), memory, disruption)
	r.Reasons = []*tidemarkv1.Reason{{Code: reason.KilledForMemory}}
}

// confirm does what a source and the server do when the pods have the target.
func (c *cluster) confirm() {
	r := c.recommendation
	if lasting := r.GetLastingCpu(); lasting != nil {
		lasting.Current, r.Adjustments = lasting.GetTarget(), nil
	}
	r.Current, r.CurrentLimits, r.Reasons, c.isApplying = r.GetTarget(), r.GetTargetLimits(), nil, false
}

func (c *cluster) drain(name string) {
	c.pods = slices.DeleteFunc(c.pods, func(pod *corev1.Pod) bool { return pod.Name == name })
}

// run lets time pass in steps of five seconds. In each, the cluster acts and then the agent.
func (c *cluster) run(length time.Duration) {
	for end := c.now.Add(length); c.now.Before(end); {
		c.now = c.now.Add(5 * time.Second)
		c.play()
		if c.recommendation == nil {
			continue
		}
		c.share()
		if !c.isApplying {
			c.step(plan.Watching)
			continue
		}
		c.last = c.step(plan.Applying)
		c.isApplying = c.last.Outcome != plan.Done
	}
}

// share settles the contests of the service, as the agent does between steps.
func (c *cluster) share() {
	known := c.snapshot().Constraints
	shared := &room.Cluster{
		Stakes: []room.Stake{c.stake}, Nodes: known.Nodes, Quotas: known.Quotas, Neighbours: known.Neighbours, SeesAllPods: c.seesAllPods,
	}
	for _, pod := range c.pods {
		shared.Neighbours = append(shared.Neighbours, room.NeighbourOf(pod))
	}
	if c.shares != nil {
		shared.History = c.shares.History
	}
	c.shares = room.Share(shared, c.now)
}

// step is the agent's loop.
func (c *cluster) step(mode plan.Mode) plan.Action {
	rejections := map[string]error{}
	for {
		s := c.snapshot()
		s.Mode, s.Rejections = mode, rejections
		action := plan.Next(s, c.now)
		if action.Rejection(rejections) != nil {
			return action
		}
		rejected := slices.IndexFunc(action.Writes, func(write plan.Write) bool {
			err := c.write(write)
			if err != nil {
				rejections[write.ID()] = err
			} else if _, isProbe := write.(plan.ProbeField); !isProbe {
				c.writes = append(c.writes, write)
			}
			return err != nil
		})
		if rejected < 0 {
			c.history, c.stake = action.History, action.Stake
			if len(action.Writes) > 0 {
				c.t.Logf("%s: %s", c.now.Format(time.TimeOnly), action.Reason)
			}
			return action
		}
	}
}

func (c *cluster) snapshot() *plan.Snapshot {
	known := &plan.Constraints{ScaleUps: c.scaleUps, Horizontal: c.autoscalers, HasAllNodes: true, SeesAllPods: c.seesAllPods}
	if c.volume != nil {
		known.Volumes = map[string]plan.Volume{"data": *c.volume}
	}
	if c.cpuQuota > 0 {
		quota := corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: "cores"}}
		quota.Spec.Hard, quota.Status.Used = resources(c.cpuQuota, 0, 0, 0).Requests, resources(c.requestedCPU(), 0, 0, 0).Requests
		known.Quotas = append(known.Quotas, quota)
	}
	s := &plan.Snapshot{
		Service: plan.Service{Workload: c.workload(), Container: c.container(), Recommendation: c.recommendation},
		Agent:   c.agent, History: c.history, Main: c.container(), IsReported: true, Constraints: known, Shares: c.shares,
	}
	for _, pod := range c.pods {
		s.Pods = append(s.Pods, *pod.DeepCopy())
	}
	s.Cgroups = c.cgroups.Stale(s.Pods, c.now)
	quantity := func(mebibytes int64) resource.Quantity { return *resource.NewQuantity(mebibytes*mi, resource.BinarySI) }
	for i, memory := range c.nodes {
		node := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(i)}}
		node.Status.Allocatable = corev1.ResourceList{"cpu": resource.MustParse("64"), "memory": quantity(memory)}
		node.Status.DeclaredFeatures = c.nodeFeatures
		known.Nodes = append(known.Nodes, node)
		if c.seesAllPods && c.hidden > 0 {
			known.Neighbours = append(known.Neighbours, neighbour("other", node.Name, c.hidden))
		}
	}
	requests, limits := c.used(func(*corev1.Pod) bool { return true })
	for key, amounts := range map[corev1.ResourceName][2]int64{"requests.memory": {c.quota, requests}, "limits.memory": {c.limitQuota, limits}} {
		if amounts[0] > 0 {
			quota := corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: "team"}}
			quota.Spec.Hard, quota.Spec.ScopeSelector = corev1.ResourceList{key: quantity(amounts[0])}, c.quotaScope
			quota.Status.Used = corev1.ResourceList{key: *resource.NewQuantity(amounts[1], resource.BinarySI)}
			known.Quotas = append(known.Quotas, quota)
		}
	}
	known.LimitRanges = []corev1.LimitRange{{ObjectMeta: metav1.ObjectMeta{Name: "range"}, Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{
		{Type: corev1.LimitTypeContainer, Min: corev1.ResourceList{"memory": quantity(c.least)}, Max: corev1.ResourceList{"memory": quantity(c.most)}},
	}}}}
	if c.changeConstraints != nil {
		c.changeConstraints(known)
	}
	return s
}

// neighbour returns a pod on a node that requests some memory.
func neighbour(namespace, node string, memory int64) *room.Neighbour {
	return room.NeighbourOf(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "idle-" + node},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Resources: resources(0, 0, memory, 0)}}},
	})
}

func (c *cluster) container() string {
	if c.kind == kafka {
		return "kafka"
	}
	return container
}

func (c *cluster) isOperated() bool { return c.kind == postgres || c.kind == kafka }

func (c *cluster) podSpec() corev1.PodSpec {
	spec := corev1.PodSpec{Containers: []corev1.Container{{Name: c.container(), Resources: *c.template.DeepCopy()}}}
	if c.restarts {
		spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: "memory", RestartPolicy: corev1.RestartContainer}}
	}
	if c.restartsForCPU {
		spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: "cpu", RestartPolicy: corev1.RestartContainer}}
	}
	if c.kind == postgres {
		spec.InitContainers = []corev1.Container{{Name: "init", Resources: *c.template.DeepCopy()}}
	} else if c.initMemory > 0 {
		spec.InitContainers = []corev1.Container{{Name: "init", Resources: resources(0, 0, c.initMemory, c.initMemory)}}
	}
	if c.init != nil {
		spec.InitContainers = append(spec.InitContainers, corev1.Container{Name: "prepare", Resources: *c.init.DeepCopy()})
	}
	return spec
}

func (c *cluster) isOutdated(pod *corev1.Pod) bool {
	return pod.Labels["generation"] != fmt.Sprint(c.generation)
}

func (c *cluster) workload() *pods.Workload {
	meta := metav1.ObjectMeta{Namespace: "prod", Name: "db", UID: "db", Annotations: maps.Clone(c.annotations)}
	updated := int32(len(slices.DeleteFunc(slices.Clone(c.pods), c.isOutdated)))
	isRolling, template := slices.ContainsFunc(c.pods, c.isOutdated), corev1.PodTemplateSpec{Spec: c.podSpec()}
	if c.kind == pods.DaemonSet {
		return pods.NewWorkload(&appsv1.DaemonSet{
			ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{Template: template},
			Status: appsv1.DaemonSetStatus{DesiredNumberScheduled: int32(c.replicas), UpdatedNumberScheduled: updated},
		})
	}
	if c.isOperated() {
		return c.customWorkload(meta, isRolling)
	}
	set := &appsv1.StatefulSet{ObjectMeta: meta, Status: appsv1.StatefulSetStatus{UpdatedReplicas: updated, UpdateRevision: fmt.Sprint(isRolling), CurrentRevision: "false"}}
	set.Spec = appsv1.StatefulSetSpec{Replicas: new(int32(c.replicas)), Template: template, PodManagementPolicy: appsv1.ParallelPodManagement}
	set.Spec.UpdateStrategy.Type = c.strategy
	if c.onDelete {
		set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
	}
	if c.deletesVolumes {
		set.Spec.VolumeClaimTemplates = make([]corev1.PersistentVolumeClaim, 1)
		set.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{WhenScaled: "Delete"}
	}
	if c.kind == mongo {
		set.OwnerReferences = []metav1.OwnerReference{{Kind: mongo, Controller: new(true)}}
	}
	return pods.NewWorkload(set)
}

func (c *cluster) customWorkload(meta metav1.ObjectMeta, isRolling bool) *pods.Workload {
	field, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&c.template)
	require.NoError(c.t, err)
	kind, count := operator.BuiltInFor(c.kind), int64(c.replicas)
	object := &unstructured.Unstructured{Object: map[string]any{
		"kind": kind.WorkloadType().Kind,
		"spec": map[string]any{
			"instances": count, "replicas": count, "resources": field, "primaryUpdateStrategy": "unsupervised",
			"primaryUpdateMethod": map[bool]string{true: "switchover", false: "restart"}[c.switchover],
		},
		"status": map[string]any{
			"phase":              map[bool]string{true: "Upgrading cluster", false: "Cluster in healthy state"}[isRolling || c.countReady() < c.replicas],
			"observedGeneration": int64(0), "currentPods": count,
		},
	}}
	object.SetNamespace(meta.Namespace)
	object.SetName(meta.Name)
	object.SetUID(meta.UID)
	object.SetAnnotations(meta.Annotations)
	object.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: c.fieldOwner, FieldsV1: metav1.NewFieldsV1(`{"f:spec": {"f:resources": {}}}`)}})
	w, err := pods.NewCustomWorkload(object, &operator.Resource{Unstructured: object, Kind: kind}, nil)
	require.NoError(c.t, err)
	return w
}

// used returns the bytes that some pods request, and the sum of their limits.
func (c *cluster) used(counts func(*corev1.Pod) bool) (requests, limits int64) {
	for _, pod := range c.pods {
		if counts(pod) {
			r, l := podresource.PodRequests(pod, podresource.PodResourcesOptions{}), podresource.PodLimits(pod, podresource.PodResourcesOptions{})
			requests, limits = requests+r.Memory().Value(), limits+l.Memory().Value()
		}
	}
	return requests, limits
}

// admit checks a pod that is among c.pods already. A quota objects only to more than before.
func (c *cluster) admit(pod *corev1.Pod, requestsBefore, limitsBefore int64) error {
	has := pod.Spec.Containers[0].Resources
	requests, limits := c.used(func(*corev1.Pod) bool { return true })
	switch {
	case has.Requests.Memory().Value() < c.least*mi, c.most > 0 && has.Limits.Memory().Value() > c.most*mi:
		return errors.New("forbidden by the LimitRange")
	case c.quotaScope != nil:
		return nil
	case c.quota > 0 && requests > max(c.quota*mi, requestsBefore), c.limitQuota > 0 && limits > max(c.limitQuota*mi, limitsBefore):
		return errors.New("exceeded quota")
	default:
		return nil
	}
}

func (c *cluster) pod(name string) *corev1.Pod {
	if i := slices.IndexFunc(c.pods, func(pod *corev1.Pod) bool { return pod.Name == name }); i >= 0 {
		return c.pods[i]
	}
	return nil
}

func (c *cluster) write(write plan.Write) error {
	switch write := write.(type) {
	case plan.ResizePod:
		pod := c.pod(write.Pod.Name)
		requests, limits := c.used(func(*corev1.Pod) bool { return true })
		before := pod.DeepCopy()
		if i := slices.IndexFunc(pod.Spec.InitContainers, func(init corev1.Container) bool { return init.Name == write.Container }); i >= 0 {
			pod.Spec.InitContainers[i].Resources = write.Resources
			return nil
		}
		pod.Spec.Containers[0].Resources = write.Resources
		if isGuaranteed(pod) != isGuaranteed(before) {
			require.Fail(c.t, "the QoS class may not change", "%v", write.Resources)
		}
		if err := c.admit(pod, requests, limits); err != nil {
			*pod = *before
			return err
		}
		owned := `"f:memory": {}`
		if cpuOf(before) != cpuOf(pod) || len(pod.ManagedFields) > 0 && bytes.Contains(pod.ManagedFields[0].FieldsV1.GetRawBytes(), []byte("f:cpu")) {
			owned += `, "f:cpu": {}`
		}
		pod.ManagedFields = []metav1.ManagedFieldsEntry{{
			Manager: kube.AgentFieldManager, Subresource: "resize", Time: new(metav1.NewTime(c.now)),
			FieldsV1: metav1.NewFieldsV1(`{"k:{\"name\":\"` + c.container() + `\"}": {` + owned + `}}`),
		}}
	case plan.EvictPod:
		c.replace(c.pod(write.Pod.Name))
	case plan.SetNote:
		delete(c.annotations, kube.NotePrefix+c.container())
		if write.Note != nil {
			c.annotations[kube.NotePrefix+c.container()] = string(c.convert(write.Note, new(any)))
		}
	case plan.SetTemplate:
		var template corev1.PodTemplateSpec
		c.convert(write.Template, &template)
		c.setTemplate(template.Spec.Containers[0].Resources)
		for _, init := range template.Spec.InitContainers {
			require.Equal(c.t, "prepare", init.Name)
			c.init = &init.Resources
		}
		maps.Copy(c.annotations, write.Annotations)
	case plan.SetReplicas:
		c.replicas = int(write.Replicas)
	case plan.PatchField:
		var record struct{ To corev1.ResourceRequirements }
		c.convert(json.RawMessage(write.Record), &record)
		if count, ok := write.Patch[1].Value.(int32); ok {
			c.replicas = int(count)
		} else {
			require.GreaterOrEqual(c.t, memoryOf(record.To), c.sharedBuffers, "a probe comes first")
			c.setTemplate(record.To)
		}
		c.annotations[write.Annotation] = write.Record
	case plan.ProbeField:
		for _, operation := range write.Patch {
			if operation.Path == "/spec/resources/requests/memory" && new(resource.MustParse(operation.Value.(string))).Value() < c.sharedBuffers*mi {
				return errors.New("memory is lower than shared_buffers")
			}
		}
	}
	return nil
}

func (c *cluster) convert(from, to any) []byte {
	text, err := json.Marshal(from)
	require.NoError(c.t, err)
	require.NoError(c.t, json.Unmarshal(text, to))
	return text
}

func (c *cluster) setTemplate(has corev1.ResourceRequirements) {
	c.template = has
	c.generation++
}

func (c *cluster) replace(pod *corev1.Pod) {
	if isReady(pod) {
		c.disruptions++
	}
	c.drain(pod.Name)
}

func isGuaranteed(pod *corev1.Pod) bool {
	return !slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(container corev1.Container) bool {
		size := pods.SizeOf(container.Resources)
		return slices.ContainsFunc(size[:], func(a pods.Amount) bool { return a.Limit == 0 || a.Limit != a.Request })
	})
}

func isReady(pod *corev1.Pod) bool { return kube.Condition(pod, corev1.PodReady) != nil }

func (c *cluster) countReady() int {
	return len(slices.DeleteFunc(slices.Clone(c.pods), func(pod *corev1.Pod) bool { return !isReady(pod) }))
}

// memory returns the request of each replica, or 0 for one that is missing or has no node.
func (c *cluster) memory() []int64 {
	all := make([]int64, c.replicas)
	for i := range all {
		if pod := c.pod(fmt.Sprint("db-", i)); pod != nil && pod.Spec.NodeName != "" {
			all[i] = memoryOf(*pod.Status.ContainerStatuses[0].Resources)
		}
	}
	return all
}

// nextMemory returns what a new pod would request.
func (c *cluster) nextMemory() int64 {
	gets := c.workload().Admit(&c.podSpec().Containers[0])
	return memoryOf(gets)
}

// play has the kubelets act, then the controller, and then the scheduler. So a deferred resize is first to take what a drain frees.
func (c *cluster) play() {
	for _, pod := range c.pods {
		c.playKubelet(pod)
	}
	if i := slices.IndexFunc(c.pods, c.isOutdated); i >= 0 && !c.onDelete && c.countReady() >= c.replicas {
		c.replace(c.pods[i])
	}
	c.drain(fmt.Sprint("db-", c.replicas))
	for i := range c.replicas {
		if c.pod(fmt.Sprint("db-", i)) == nil {
			c.create(fmt.Sprint("db-", i))
		}
		if pod := c.pod(fmt.Sprint("db-", i)); pod != nil && pod.Spec.NodeName == "" {
			c.schedule(pod, i)
		}
	}
}

func (c *cluster) create(name string) {
	c.uids++
	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: c.workload().Kind, Name: "db", UID: "db", Controller: new(true)}
	if c.isOperated() {
		owner.APIVersion = operator.BuiltInFor(c.kind).WorkloadType().Group + "/v1"
	}
	pod := &corev1.Pod{Spec: c.podSpec(), ObjectMeta: metav1.ObjectMeta{
		Namespace: "prod", Name: name, UID: types.UID(fmt.Sprint(c.uids)), CreationTimestamp: metav1.NewTime(c.now), OwnerReferences: []metav1.OwnerReference{owner},
		Labels: map[string]string{"generation": fmt.Sprint(c.generation)},
	}}
	if c.volume != nil {
		claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: claim}}
	}
	if c.changePod != nil {
		c.changePod(pod)
	}
	if c.agent.Webhook == plan.WebhookRegistered {
		c.workload().AdmitPod(pod)
		c.boost(pod)
	}
	c.pods = append(c.pods, pod)
	if c.admit(pod, 0, 0) != nil || c.cpuQuota > 0 && c.requestedCPU() > c.cpuQuota {
		c.drain(name)
	}
}

// room returns what a pod would request of a node, and what the others have been granted there.
func (c *cluster) room(pod *corev1.Pod, node string) (requested, used int64) {
	requested, _ = c.used(func(other *corev1.Pod) bool { return other == pod })
	for _, other := range c.pods {
		if other != pod && other.Spec.NodeName == node {
			granted := other.DeepCopy()
			granted.Spec.Containers[0].Resources = *other.Status.ContainerStatuses[0].Resources
			requests := podresource.PodRequests(granted, podresource.PodResourcesOptions{})
			used += requests.Memory().Value()
		}
	}
	return requested, used + c.hidden*mi
}

// schedule prefers the node with the pod's number, which is the only one for a DaemonSet or with a local volume.
func (c *cluster) schedule(pod *corev1.Pod, ordinal int) {
	message, isBound := "Insufficient memory", c.kind == pods.DaemonSet || c.volume != nil && c.volume.IsLocal
	for i := range c.nodes {
		node := (ordinal + i) % len(c.nodes)
		if c.lackOfCPU(pod, fmt.Sprint(node)) != "" {
			message = "Insufficient cpu"
			continue
		}
		if requested, used := c.room(pod, fmt.Sprint(node)); requested+used <= c.nodes[node]*mi && (i == 0 || !isBound) {
			pod.Spec.NodeName, pod.Status.Conditions = fmt.Sprint(node), nil
			pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: c.container(), Resources: pod.Spec.Containers[0].Resources.DeepCopy()}}
			c.playKubelet(pod)
			return
		}
	}
	pod.Status.Conditions = []corev1.PodCondition{{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: message, LastTransitionTime: pod.CreationTimestamp,
	}}
}

func (c *cluster) playKubelet(pod *corev1.Pod) {
	node := slices.IndexFunc([]string{"0", "1", "2", "3", "4"}, func(name string) bool { return name == pod.Spec.NodeName })
	if node < 0 {
		return
	}
	status, asked, before := &pod.Status.ContainerStatuses[0], pod.Spec.Containers[0].Resources, pod.Status.Conditions
	pod.Status.Conditions = nil
	if !pods.SameResources(asked, *status.Resources) {
		obstacle := corev1.PodCondition{Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: c.kubeletRefuses(pod), LastTransitionTime: metav1.NewTime(c.now)}
		if requested, used := c.room(pod, pod.Spec.NodeName); requested+used > c.nodes[node]*mi {
			obstacle.Reason = map[bool]string{true: corev1.PodReasonInfeasible, false: corev1.PodReasonDeferred}[requested > c.nodes[node]*mi]
			obstacle.Message = fmt.Sprintf("Node didn't have enough resource: memory, requested: %d, used: %d, capacity: %d", requested, used, c.nodes[node]*mi)
		}
		if message := c.lackOfCPU(pod, pod.Spec.NodeName); message != "" {
			obstacle.Reason, obstacle.Message = corev1.PodReasonDeferred, message
		}
		if obstacle.Reason == corev1.PodReasonError {
			obstacle.Type = corev1.PodResizeInProgress
		}
		if len(before) > 0 && before[0].Reason == obstacle.Reason {
			obstacle.LastTransitionTime = before[0].LastTransitionTime
		}
		if obstacle.Reason != "" {
			pod.Status.Conditions = append(pod.Status.Conditions, obstacle)
		} else {
			if c.restarts && status.Ready && memoryOf(asked) != memoryOf(*status.Resources) {
				c.disruptions++
			}
			status.Resources = asked.DeepCopy()
		}
	}
	status.Ready = status.Resources.Limits.Memory().Value() >= c.need[pod.Name]*mi
	if !status.Ready {
		killed := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: kube.OOMKilled, FinishedAt: metav1.NewTime(c.now)}}
		status.State, status.LastTerminationState = killed, killed
		status.RestartCount++
		return
	}
	status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	if i := slices.IndexFunc(before, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady }); i >= 0 {
		pod.Status.Conditions = append(pod.Status.Conditions, before[i])
	} else if !c.starting {
		ready := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(c.now)}
		pod.Status.Conditions = append(pod.Status.Conditions, ready)
	}
}
