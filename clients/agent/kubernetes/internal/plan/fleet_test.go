package plan_test

import (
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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/reason"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// fleet is a model of many workloads that share nodes and quotas, with a scheduler, a node autoscaler, kubelets and a server. Only
// the planner is real. Amounts are in millicores and MiB.
type fleet struct {
	t   testingT
	now time.Time

	nodes       []corev1.Node
	addsNodes   bool             // an autoscaler adds a node for a pod that has waited for half a minute
	quotas      map[string]int64 // of CPU requests, by namespace
	avoided     string           // a node that takes no new pods, for a reason that the agent cannot see
	seesAllPods bool
	apps        []*app
	pods        []*corev1.Pod
	uids        int

	shares    *room.Shares
	usage     map[string]room.Usage
	cgroups   *pods.Cgroups // if a test tracks them
	writes    int
	evictions map[*app]int
	kills     map[types.UID]oomKill // the last one of each pod
}

// app is a StatefulSet, and what the server and the agent know of it.
type app struct {
	namespace, name string
	replicas        int
	template        corev1.ResourceRequirements
	disruption      tidemarkv1.Disruption
	priority        int32
	hasBudget       bool              // it allows one pod to be unavailable
	localNodes      map[string]string // by pod, if its volumes are local
	movesWhenShort  bool

	need, demand int64 // the memory without which its pods are killed, and the CPU that they would use

	annotations             map[string]string
	memoryFloor, surgeFloor int64
	shortSince              time.Time
	isApplied               bool
	recommendation          *tidemarkv1.Recommendation
	history                 plan.History
	stake                   room.Stake
	last                    plan.Action
	due                     time.Time // of its next attempt
}

const (
	nodeCPU, nodeMemory = 4000, 8192
	tick                = 5 * time.Second
	foreign             = "foreign" // a namespace that the agent does not follow
)

type oomKill struct {
	time  time.Time
	limit int64
}

func newFleet(t testingT, nodes int) *fleet {
	f := &fleet{
		t: t, now: time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC), seesAllPods: true,
		quotas: map[string]int64{}, evictions: map[*app]int{}, kills: map[types.UID]oomKill{},
	}
	for range nodes {
		f.addNode()
	}
	return f
}

func (f *fleet) addNode() {
	node := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("node-", len(f.nodes)), CreationTimestamp: metav1.NewTime(f.now)}}
	node.Status.Allocatable = resources(nodeCPU, 0, nodeMemory, 0).Requests
	f.nodes = append(f.nodes, node)
}

// addApp adds a workload of Guaranteed pods with 500m and 1 GiB, after some changes to that, and waits until its pods run.
func (f *fleet) addApp(namespace, name string, change func(*app)) *app {
	a := &app{
		namespace: namespace, name: name, replicas: 1, template: resources(500, 500, 1024, 1024), disruption: rolling, demand: 100,
		annotations: map[string]string{},
	}
	if change != nil {
		change(a)
	}
	f.apps = append(f.apps, a)
	f.play()
	return a
}

// addPod adds a pod that no workload of the agent's owns. With an empty node, it is left to the scheduler.
func (f *fleet) addPod(node string, cpu, memory int64, change func(*corev1.Pod)) *corev1.Pod {
	pod := f.newPod(foreign, fmt.Sprint("other-", f.uids), resources(cpu, 0, memory, 0))
	if change != nil {
		change(pod)
	}
	f.pods = append(f.pods, pod)
	if node != "" {
		f.bind(pod, node)
	}
	return pod
}

func asJob(pod *corev1.Pod) {
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: "Job", Controller: new(true)}}
}

// pack fills each node with an idle pod of another namespace, until so much is free.
func (f *fleet) pack(cpu, memory int64) (fillers []*corev1.Pod) {
	for _, node := range f.nodes {
		free := f.free(node.Name, nil)
		fillers = append(fillers, f.addPod(node.Name, max(1, free[pods.CPU].Request-cpu), max(0, free[pods.Memory].Request/mi-memory), nil))
	}
	return fillers
}

func (f *fleet) remove(pod *corev1.Pod) {
	f.pods = slices.DeleteFunc(f.pods, func(other *corev1.Pod) bool { return other == pod })
}

func (f *fleet) newPod(namespace, name string, has corev1.ResourceRequirements) *corev1.Pod {
	f.uids++
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(fmt.Sprint(f.uids)), CreationTimestamp: metav1.NewTime(f.now)},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: container, Resources: *has.DeepCopy()}}},
	}
}

func (a *app) service() string { return a.namespace + "/" + a.name }

func (f *fleet) podsOf(a *app) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(f.pods), func(pod *corev1.Pod) bool { return f.appOf(pod) != a })
}

func (f *fleet) appOf(pod *corev1.Pod) *app {
	for _, a := range f.apps {
		if len(pod.OwnerReferences) > 0 && string(pod.OwnerReferences[0].UID) == a.service() {
			return a
		}
	}
	return nil
}

func (f *fleet) countReady(a *app) int {
	return len(slices.DeleteFunc(f.podsOf(a), func(pod *corev1.Pod) bool { return !isReady(pod) }))
}

func asked(pod *corev1.Pod) pods.Size { return pods.SizeOf(pod.Spec.Containers[0].Resources) }

func granted(pod *corev1.Pod) pods.Size {
	if len(pod.Status.ContainerStatuses) == 0 {
		return asked(pod)
	}
	return pods.SizeOf(*pod.Status.ContainerStatuses[0].Resources)
}

// free returns what the kubelet of a node has not granted to any pod but one.
func (f *fleet) free(node string, but *corev1.Pod) pods.Size {
	free := pods.Size{pods.CPU: {Request: nodeCPU}, pods.Memory: {Request: nodeMemory * mi}}
	for _, pod := range f.pods {
		if pod != but && pod.Spec.NodeName == node {
			free[pods.CPU].Request -= granted(pod)[pods.CPU].Request
			free[pods.Memory].Request -= granted(pod)[pods.Memory].Request
		}
	}
	return free
}

func (f *fleet) requestedCPU(namespace string) (sum int64) {
	for _, pod := range f.pods {
		if pod.Namespace == namespace {
			sum += max(asked(pod)[pods.CPU].Request, granted(pod)[pods.CPU].Request)
		}
	}
	return sum
}

// run lets time pass. In each tick the cluster acts, then the server, and then the agent.
func (f *fleet) run(length time.Duration) {
	for end := f.now.Add(length); f.now.Before(end); {
		f.now = f.now.Add(tick)
		f.play()
		for _, a := range f.apps {
			f.evaluate(a)
		}
		f.share()
		for _, a := range f.apps {
			f.step(a, plan.Watching)
			// The agent takes the next step of a change at once, so several fit into a tick.
			for steps := 0; steps < 4 && !a.isApplied && !f.now.Before(a.due); steps++ {
				a.last = f.step(a, plan.Applying)
				a.isApplied = a.last.Outcome == plan.Done
				if a.last.Delay > plan.NextStepDelay && !a.isApplied {
					a.due = f.now.Add(a.last.Delay)
				}
			}
		}
	}
}

// within runs until a condition holds, and fails if that takes longer than some time.
func (f *fleet) within(most time.Duration, holds func() bool) {
	for end := f.now.Add(most); !holds(); f.run(tick) {
		require.True(f.t, f.now.Before(end), "it takes longer than %s", most)
	}
}

func (f *fleet) play() {
	for _, pod := range f.pods {
		if pod.Spec.NodeName != "" {
			f.playKubelet(pod)
		}
	}
	for _, a := range f.apps {
		for i := range a.replicas {
			name := fmt.Sprint(a.name, "-", i)
			if !slices.ContainsFunc(f.podsOf(a), func(pod *corev1.Pod) bool { return pod.Name == name }) {
				f.create(a, name)
			}
		}
	}
	for _, pod := range f.pods {
		if pod.Spec.NodeName == "" {
			f.schedule(pod)
		}
	}
}

func (f *fleet) create(a *app, name string) {
	pod := f.newPod(a.namespace, name, a.template)
	pod.Spec.Priority = &a.priority
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: pods.StatefulSet, Name: a.name, UID: types.UID(a.service()), Controller: new(true)}}
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: claim}}
	f.workload(a).AdmitPod(pod)
	if quota := f.quotas[a.namespace]; quota == 0 || f.requestedCPU(a.namespace)+asked(pod)[pods.CPU].Request <= quota {
		f.pods = append(f.pods, pod)
	}
}

// mayRunOn reports whether the scheduler allows a node for a pod.
func (f *fleet) mayRunOn(pod *corev1.Pod, node string) bool {
	if a := f.appOf(pod); a != nil && a.localNodes[pod.Name] != "" {
		return a.localNodes[pod.Name] == node
	}
	return node != f.avoided && len(pod.Spec.NodeSelector) == 0
}

// schedule takes the fullest node that has room, as a scheduler that packs does. It counts deferred resizes as made.
func (f *fleet) schedule(pod *corev1.Pod) {
	var best, message string
	for _, node := range f.nodes {
		free := f.free(node.Name, nil)
		for _, other := range f.pods {
			for r := range free {
				if other.Spec.NodeName == node.Name {
					free[r].Request -= max(0, asked(other)[r].Request-granted(other)[r].Request)
				}
			}
		}
		switch {
		case free[pods.CPU].Request < asked(pod)[pods.CPU].Request:
			message += "Insufficient cpu, "
		case free[pods.Memory].Request < asked(pod)[pods.Memory].Request:
			message += "Insufficient memory, "
		case !f.mayRunOn(pod, node.Name):
		case best == "" || free[pods.Memory].Request < f.free(best, nil)[pods.Memory].Request:
			best = node.Name
		}
	}
	if best != "" {
		f.bind(pod, best)
		return
	}
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: message, LastTransitionTime: pod.CreationTimestamp}}
	if f.addsNodes && f.now.Sub(pod.CreationTimestamp.Time) == 30*time.Second && f.mayRunOn(pod, "a new one") {
		f.addNode()
	}
}

func (f *fleet) bind(pod *corev1.Pod, node string) {
	pod.Spec.NodeName, pod.Status.Conditions = node, nil
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: container, Resources: pod.Spec.Containers[0].Resources.DeepCopy()}}
	if a := f.appOf(pod); a != nil && a.localNodes != nil {
		a.localNodes[pod.Name] = node
	}
	f.playKubelet(pod)
}

// playKubelet resizes a pod if its node has room. A container that lacks memory runs for one tick, and is down for the next.
func (f *fleet) playKubelet(pod *corev1.Pod) {
	status, before := &pod.Status.ContainerStatuses[0], pod.Status.Conditions
	pod.Status.Conditions = nil
	setCondition := func(kind corev1.PodConditionType, why, message string) {
		condition := corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, Reason: why, Message: message, LastTransitionTime: metav1.NewTime(f.now)}
		if i := slices.IndexFunc(before, func(c corev1.PodCondition) bool { return c.Type == kind }); i >= 0 {
			condition.LastTransitionTime = before[i].LastTransitionTime
		}
		pod.Status.Conditions = append(pod.Status.Conditions, condition)
	}
	free := f.free(pod.Spec.NodeName, pod)
	for r, capacity := range []int64{pods.CPU: nodeCPU, pods.Memory: nodeMemory * mi} {
		if request := asked(pod)[r].Request; request > max(free[r].Request, granted(pod)[r].Request) && len(pod.Status.Conditions) == 0 {
			setCondition(corev1.PodResizePending, corev1.PodReasonDeferred,
				fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", pods.Resource(r), request, capacity-free[r].Request, capacity))
		}
	}
	if len(pod.Status.Conditions) == 0 {
		status.Resources = pod.Spec.Containers[0].Resources.DeepCopy()
	}
	a := f.appOf(pod)
	lacksMemory := a != nil && granted(pod)[pods.Memory].Limit < a.need*mi
	switch running := status.State.Running; {
	case running != nil && lacksMemory:
		killed := &corev1.ContainerStateTerminated{Reason: kube.OOMKilled, StartedAt: running.StartedAt, FinishedAt: metav1.NewTime(f.now)}
		status.State = corev1.ContainerState{Terminated: killed}
		f.kills[pod.UID] = oomKill{f.now, granted(pod)[pods.Memory].Limit}
		a.memoryFloor = max(a.memoryFloor, granted(pod)[pods.Memory].Limit/mi*5/4)
	case running == nil:
		if status.State.Terminated != nil {
			status.LastTerminationState = status.State
			status.RestartCount++
		}
		status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(f.now)}}
	}
	if !lacksMemory {
		setCondition(corev1.PodReady, "", "")
	}
}

// evaluate is the server. It answers a kill with a quarter more memory, and throttling with twice the CPU, which stays.
func (f *fleet) evaluate(a *app) {
	lasting := pods.SizeOf(a.template)
	var current pods.Size
	for _, pod := range f.podsOf(a) {
		for r, has := range granted(pod) {
			if pod.Spec.NodeName != "" && (current[r].Request == 0 || has.Request+has.Limit < current[r].Request+current[r].Limit) {
				current[r] = has
			}
		}
	}
	if current == (pods.Size{}) {
		return
	}
	isThrottled := a.demand > current[pods.CPU].Limit
	if isThrottled {
		a.surgeFloor = max(a.surgeFloor, min(2*current[pods.CPU].Limit, nodeCPU))
	}
	if !isThrottled || a.shortSince.IsZero() {
		a.shortSince = f.now
	}
	r := &tidemarkv1.Recommendation{Service: a.service(), Disruption: a.disruption, Workload: &tidemarkv1.Workload{Name: a.name}, MovesWhenShort: a.movesWhenShort}
	target := current
	if floor := a.memoryFloor * mi; floor > current[pods.Memory].Limit {
		target[pods.Memory] = pods.Amount{Request: floor, Limit: floor}
		r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: "memory", Cause: reason.KilledForMemory, Urgent: true})
	}
	if a.surgeFloor > current[pods.CPU].Limit {
		target[pods.CPU].Limit = a.surgeFloor
		if lasting[pods.CPU].Request == lasting[pods.CPU].Limit {
			target[pods.CPU].Request = a.surgeFloor
		}
		r.Adjustments = append(r.Adjustments, &tidemarkv1.Adjustment{Resource: "cpu", Urgent: true, Temporary: true})
	}
	if a.surgeFloor > 0 {
		before := cpu{lasting[pods.CPU].Request, lasting[pods.CPU].Limit}.toAPI()
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: before, Recommended: before, Target: before}
	}
	if f.now.Sub(a.shortSince) >= 10*time.Minute {
		r.Reasons = []*tidemarkv1.Reason{{Code: reason.CPUShortage}}
	}
	r.Current, r.CurrentLimits = current.ToAPI(f.workload(a))
	r.Target, r.TargetLimits = target.ToAPI(f.workload(a))
	r.Recommended, r.RecommendedLimits, r.EvaluateTime = r.GetTarget(), r.GetTargetLimits(), a.recommendation.GetEvaluateTime()
	if r.String() != a.recommendation.String() {
		r.EvaluateTime = timestamppb.New(f.now)
		a.recommendation, a.isApplied, a.due = r, target == current, f.now
	}
}

func (f *fleet) workload(a *app) *pods.Workload {
	set := &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: a.namespace, Name: a.name, UID: types.UID(a.service()), Annotations: maps.Clone(a.annotations)},
		Spec:       appsv1.StatefulSetSpec{Replicas: new(int32(a.replicas)), PodManagementPolicy: appsv1.ParallelPodManagement},
		Status:     appsv1.StatefulSetStatus{UpdatedReplicas: int32(a.replicas)},
	}
	set.Spec.Template.Spec.Containers = []corev1.Container{{Name: container, Resources: a.template}}
	set.OwnerReferences = []metav1.OwnerReference{{Kind: "Release", Controller: new(true)}} // So its template stays as it is.
	return pods.NewWorkload(set)
}

func (f *fleet) neighbours() (all []*room.Neighbour) {
	for _, pod := range f.pods {
		if f.seesAllPods || pod.Namespace != foreign {
			all = append(all, room.NeighbourOf(pod))
		}
	}
	return all
}

func (f *fleet) quotasIn(namespaces ...string) (quotas []corev1.ResourceQuota) {
	for _, namespace := range namespaces {
		if f.quotas[namespace] > 0 {
			quota := corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "team"}}
			quota.Spec.Hard, quota.Status.Used = resources(f.quotas[namespace], 0, 0, 0).Requests, resources(f.requestedCPU(namespace), 0, 0, 0).Requests
			quotas = append(quotas, quota)
		}
	}
	return quotas
}

// share is the agent's loop between services. Like that, it knows only the usage that Share has asked for.
func (f *fleet) share() {
	cluster := &room.Cluster{
		Nodes: f.nodes, Neighbours: f.neighbours(), SeesAllPods: f.seesAllPods, Quotas: f.quotasIn(slices.Sorted(maps.Keys(f.quotas))...), Usage: f.usage,
	}
	if f.shares != nil {
		cluster.History = f.shares.History
	}
	for _, a := range f.apps {
		cluster.Stakes = append(cluster.Stakes, a.stake)
	}
	contested := room.Share(cluster, f.now).Contested
	f.usage = map[string]room.Usage{}
	for _, a := range f.apps {
		if limit := int64(a.recommendation.GetCurrentLimits().GetCpuMillis()); slices.Contains(contested, a.service()) {
			f.usage[a.service()] = room.Usage{Millis: a.demand, IsAtLimit: a.demand > limit}
		}
	}
	cluster.Usage = f.usage
	f.shares = room.Share(cluster, f.now)
	for _, a := range f.apps {
		if slices.Contains(f.shares.Relieved, a.service()) {
			a.due = f.now
		}
	}
}

// step is the agent's loop for one service.
func (f *fleet) step(a *app, mode plan.Mode) plan.Action {
	rejections := map[string]error{}
	for {
		s := &plan.Snapshot{
			Service: plan.Service{Workload: f.workload(a), Container: container, Recommendation: a.recommendation},
			Mode:    mode, History: a.history, Main: container, IsReported: true, Shares: f.shares, Rejections: rejections,
			Agent: plan.Agent{Started: f.nodes[0].CreationTimestamp.Add(-time.Hour), Webhook: plan.WebhookRegistered},
		}
		for _, pod := range f.podsOf(a) {
			s.Pods = append(s.Pods, *pod)
		}
		if f.cgroups != nil {
			s.Cgroups = f.cgroups.Stale(s.Pods, f.now)
		}
		action := plan.Next(s, f.now)
		if mode == plan.Applying || action.NeedsConstraints || len(action.Writes) > 0 {
			s.Constraints = &plan.Constraints{
				Nodes: f.nodes, Neighbours: f.neighbours(), HasAllNodes: true, SeesAllPods: f.seesAllPods, Quotas: f.quotasIn(a.namespace),
				ScaleUps: map[types.UID]time.Time{}, Volumes: map[string]plan.Volume{"data": {IsLocal: a.localNodes != nil}},
			}
			action = plan.Next(s, f.now)
		}
		if action.Rejection(rejections) != nil {
			return action
		}
		isRejected := slices.ContainsFunc(action.Writes, func(write plan.Write) bool {
			rejections[write.ID()] = f.write(a, write)
			return rejections[write.ID()] != nil
		})
		if !isRejected {
			a.history, a.stake = action.History, action.Stake
			if len(action.Writes) > 0 {
				f.writes++
				f.t.Logf("%s %s: %s", f.now.Format(time.TimeOnly), a.service(), action.Reason)
			}
			return action
		}
	}
}

func (f *fleet) write(a *app, write plan.Write) error {
	find := func(pod *corev1.Pod) *corev1.Pod {
		return f.pods[slices.IndexFunc(f.pods, func(other *corev1.Pod) bool { return other.UID == pod.UID })]
	}
	switch write := write.(type) {
	case plan.ResizePod:
		pod := find(write.Pod)
		more := pods.SizeOf(write.Resources)[pods.CPU].Request - asked(pod)[pods.CPU].Request
		if quota := f.quotas[a.namespace]; quota > 0 && more > 0 && f.requestedCPU(a.namespace)+more > quota {
			return errors.New("exceeded quota")
		}
		wasGuaranteed := isGuaranteed(pod)
		pod.Spec.Containers = []corev1.Container{{Name: container, Resources: write.Resources}}
		require.Equal(f.t, wasGuaranteed, isGuaranteed(pod), "the QoS class may not change")
		pod.ManagedFields = []metav1.ManagedFieldsEntry{{
			Manager: kube.AgentFieldManager, Subresource: "resize", Time: new(metav1.NewTime(f.now)),
			FieldsV1: metav1.NewFieldsV1(`{"k:{\"name\":\"` + container + `\"}": {}}`),
		}}
	case plan.EvictPod:
		return f.evict(a, find(write.Pod))
	case plan.SetNote:
		text, err := json.Marshal(write.Note)
		require.NoError(f.t, err)
		a.annotations[kube.NotePrefix+container] = string(text)
	default:
		require.Failf(f.t, "an unexpected write", "%T", write)
	}
	return nil
}

func (f *fleet) evict(a *app, pod *corev1.Pod) error {
	require.NotEqual(f.t, none, a.disruption, "its policy allows no eviction")
	require.Nil(f.t, a.localNodes, "its successor cannot run elsewhere")
	// A pod that has just been killed at its present limit is ready if its need has fallen since, which no agent can know.
	kill := f.kills[pod.UID]
	isBetweenKills := kill.limit == granted(pod)[pods.Memory].Limit && f.now.Sub(kill.time) <= 30*time.Second
	require.True(f.t, a.movesWhenShort || !isReady(pod) || isBetweenKills, "a healthy pod is evicted")
	if !f.budgetAllows(a, pod) {
		return errors.New("cannot evict pod as it would violate the pod's disruption budget")
	}
	f.remove(pod)
	f.evictions[a]++
	return nil
}

// budgetAllows is the rule of the eviction API: all other replicas have to be healthy, even if the pod is not.
func (f *fleet) budgetAllows(a *app, pod *corev1.Pod) bool {
	others := f.countReady(a)
	if isReady(pod) {
		others--
	}
	return !a.hasBudget || others >= a.replicas-1
}
