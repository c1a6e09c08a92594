package plan_test

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan"
	oldplan "github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/plan/testdata/oldplan"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/agent/kubernetes/internal/room"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// comparisons counts what has been compared.
type comparisons struct{ clusters, restarts, steps, writes, shares, boosts, admissions int }

// oldAgent asks the planner of release 0.5.0 whatever a driver asks the present one, and fails the test if the answers differ. It sees
// the same cluster and writes nothing. It shares no state with the driver, so a difference in what either remembers shows later.
type oldAgent struct {
	*driver

	counts     *comparisons
	neighbours map[types.UID]*oldplan.Neighbour
	memory     oldMemory
	step       *oldStep // the last one, until its result is in the memory
}

// oldMemory is what the old agent loses in a restart.
type oldMemory struct {
	driverCgroups *pods.Cgroups // the driver has others after a restart

	cgroups   *oldplan.Cgroups
	histories map[*service]oldplan.History
	stakes    map[*service]oldplan.Stake

	contests     *room.Cluster // the driver calls Share once or twice with each
	shares       *oldplan.Shares
	shareHistory oldplan.ShareHistory // from before those calls
}

// oldStep is the calls of Next with one snapshot. The driver adds to that what the planner asks for, and the rejections of writes.
type oldStep struct {
	service  *service
	snapshot *plan.Snapshot
	cgroups  map[types.UID]oldplan.Cgroup
	action   oldplan.Action // the last one
	time     time.Time
	written  int // how many writes of the service have been looked at
}

// compareWithOldAgent has the old planner follow a driver from now on. The driver's agent must not have done anything yet.
func compareWithOldAgent(d *driver, counts *comparisons) {
	o := &oldAgent{driver: d, counts: counts, neighbours: map[types.UID]*oldplan.Neighbour{}}
	counts.clusters++
	o.forget()
	for _, pod := range d.Pods() {
		o.neighbours[pod.UID] = oldplan.NeighbourOf(pod)
	}
	d.Watch(o.observe)
	d.next, d.share, d.boost = o.compareNext, o.compareShare, o.compareBoost
	d.Webhooks[len(d.Webhooks)-1].Mutate = func(pod *corev1.Pod) { // The webhooks of operators come first.
		o.compareAdmission(pod)
		d.admit(pod)
	}
}

func (o *oldAgent) forget() {
	o.step = nil
	o.memory = oldMemory{
		driverCgroups: o.cgroups, cgroups: oldplan.NewCgroups(), histories: map[*service]oldplan.History{}, stakes: map[*service]oldplan.Stake{},
	}
	for _, pod := range o.Pods() {
		o.memory.cgroups.Observe(nil, pod, o.Now())
	}
}

func (o *oldAgent) observe(before, after simcluster.Object) {
	o.countNudges()
	old, _ := before.(*corev1.Pod)
	pod, _ := after.(*corev1.Pod)
	o.memory.cgroups.Observe(old, pod, o.Now())
	if pod != nil {
		o.neighbours[pod.UID] = oldplan.NeighbourOf(pod)
	}
}

// countNudges tells the cgroups of the nudges that the driver has made since the last call.
func (o *oldAgent) countNudges() {
	step := o.step
	if step == nil {
		return
	}
	for _, write := range step.service.writes[step.written:] {
		if resize, ok := write.(plan.ResizePod); ok && step.action.Event == oldplan.Nudged {
			o.memory.cgroups.CountNudge(resize.Pod, step.time)
		}
	}
	step.written = len(step.service.writes)
}

// catchUp is called between steps. It remembers the result of the last one unless that was rejected, and follows a restart.
func (o *oldAgent) catchUp() {
	o.countNudges()
	if step := o.step; step != nil && step.action.Rejection(step.snapshot.Rejections) == nil {
		o.memory.histories[step.service], o.memory.stakes[step.service] = step.action.History, step.action.Stake
	}
	o.step = nil
	if o.memory.driverCgroups != o.cgroups {
		o.counts.restarts++
		o.forget()
	}
}

func (o *oldAgent) compareNext(snapshot *plan.Snapshot, now time.Time) plan.Action {
	o.countNudges()
	if o.step == nil || o.step.snapshot != snapshot {
		o.catchUp()
		s := o.serviceIn(snapshot)
		o.step = &oldStep{service: s, snapshot: snapshot, cgroups: o.memory.cgroups.Stale(snapshot.Pods, now), time: now, written: len(s.writes)}
	}
	oldSnapshot := o.convertSnapshot(o.step.service, snapshot)
	oldSnapshot.Cgroups = o.step.cgroups
	old, action := oldplan.Next(oldSnapshot, now), plan.Next(snapshot, now)
	o.step.action = old
	o.requireEqual(o.oldDecision(&old), o.decision(&action), "the step for "+o.step.service.id())
	if action.Constraint != "" {
		o.requireEqual(oldplan.SmallestSize(oldSnapshot).String(), plan.SmallestSize(snapshot).String(), "the smallest size")
	}
	o.counts.steps++
	o.counts.writes += len(action.Writes)
	return action
}

func (o *oldAgent) compareShare(cluster *room.Cluster, now time.Time) *room.Shares {
	o.catchUp()
	memory := &o.memory
	if memory.contests != cluster && memory.shares != nil {
		memory.shareHistory = memory.shares.History
	}
	memory.contests = cluster
	oldCluster := &oldplan.Cluster{
		Nodes: cluster.Nodes, Neighbours: o.convertNeighbours(cluster.Neighbours), SeesAllPods: cluster.SeesAllPods, Quotas: cluster.Quotas,
		FailedCreates: cluster.FailedCreates, Usage: map[string]oldplan.Usage{}, History: memory.shareHistory,
	}
	for service, usage := range cluster.Usage {
		oldCluster.Usage[service] = oldplan.Usage(usage)
	}
	for _, s := range o.services {
		if stake := memory.stakes[s]; !stake.IsEmpty() {
			oldCluster.Stakes = append(oldCluster.Stakes, stake)
		}
	}
	old, shares := oldplan.Share(oldCluster, now), room.Share(cluster, now)
	memory.shares = old
	o.requireEqual(old.Contested, shares.Contested, "the contested services")
	o.requireEqual(old.Relieved, shares.Relieved, "the relieved services")
	o.requireEqual(fmt.Sprint(old.Crowded), fmt.Sprint(shares.Crowded), "the crowded places")
	for _, s := range o.services {
		o.requireEqual(old.TakesFrom(new(memory.stakes[s])), shares.TakesFrom(&s.remembers.stake), "whether CPU is reclaimed from "+s.id())
	}
	if len(cluster.Stakes) > 0 {
		o.counts.shares++
	}
	return shares
}

func (o *oldAgent) compareBoost(snapshot *plan.Snapshot, pod *corev1.Pod, now time.Time) *kube.Boost {
	o.catchUp()
	boost := plan.Boost(snapshot, pod, now)
	o.requireEqual(oldplan.Boost(o.convertSnapshot(o.serviceIn(snapshot), snapshot), pod, now), boost, "the boost of "+pod.Name)
	o.counts.boosts++
	return boost
}

func (o *oldAgent) compareAdmission(pod *corev1.Pod) {
	s := o.serviceOf(pod)
	if s == nil {
		return
	}
	old, admitted := pod.DeepCopy(), pod.DeepCopy()
	o.describe(s.workload).AdmitPod(old)
	s.describe().AdmitPod(admitted)
	o.requireEqual(string(o.marshal(old)), string(o.marshal(admitted)), "the admission of "+pod.Name)
	o.counts.admissions++
}

func (o *oldAgent) requireEqual(old, present any, what string) {
	if !reflect.DeepEqual(old, present) { // That is much quicker than require.Equal.
		require.Equal(o.t, old, present, "%s at %s; the old planner's answer is the expected one", what, o.Now().Format(time.TimeOnly))
	}
}

func (o *oldAgent) serviceIn(snapshot *plan.Snapshot) *service {
	return o.services[slices.IndexFunc(o.services, func(s *service) bool {
		return s.namespace == snapshot.Workload.Namespace && s.podPrefix() == snapshot.Workload.Name && s.container == snapshot.Container
	})]
}

// describe is workload.describe for the old planner.
func (o *oldAgent) describe(w *workload) *oldplan.Workload {
	object, ok := w.object().(*unstructured.Unstructured)
	if !ok {
		return oldplan.NewWorkload(w.object())
	}
	resource := &operator.Resource{Unstructured: object, Kind: operator.BuiltInFor(w.kind)}
	if w.kind == kafka {
		object = w.Find(simcluster.PodSetKind, w.namespace, w.podPrefix()).(*unstructured.Unstructured)
	}
	described, err := oldplan.NewCustomWorkload(object, resource, nil)
	require.NoError(o.t, err)
	return described
}

// convertSnapshot returns what the driver has read, with the old agent's own history and shares. It leaves out the cgroups.
func (o *oldAgent) convertSnapshot(s *service, from *plan.Snapshot) *oldplan.Snapshot {
	largest := from.Agent.LargestNode
	return &oldplan.Snapshot{
		Service: oldplan.Service{Workload: o.describe(s.workload), Container: from.Container, Pods: from.Pods, Recommendation: from.Recommendation},
		Mode:    oldplan.Mode(from.Mode), Main: from.Main, IsReported: from.IsReported, Rejections: from.Rejections,
		Agent: oldplan.Agent{
			Started: from.Agent.Started, Pause: from.Agent.Pause, Webhook: oldplan.Webhook(from.Agent.Webhook), ForceConflicts: from.Agent.ForceConflicts,
			DryRun: from.Agent.DryRun, LargestNode: oldplan.Size{oldplan.Amount(largest[pods.CPU]), oldplan.Amount(largest[pods.Memory])},
		},
		History: o.memory.histories[s], Shares: o.memory.shares, Constraints: o.convertConstraints(from.Constraints),
	}
}

func (o *oldAgent) convertConstraints(from *plan.Constraints) *oldplan.Constraints {
	if from == nil {
		return nil
	}
	require.Empty(o.t, from.Siblings, "the comparison cannot convert those")
	require.Empty(o.t, from.Members, "the comparison cannot convert those")
	known := &oldplan.Constraints{
		Horizontal: from.Horizontal, Vertical: from.Vertical, LimitRanges: from.LimitRanges, Quotas: from.Quotas, Nodes: from.Nodes,
		Neighbours: o.convertNeighbours(from.Neighbours), HasAllNodes: from.HasAllNodes, SeesAllPods: from.SeesAllPods,
		Volumes: map[string]oldplan.Volume{}, ScaleUps: from.ScaleUps,
		DisruptionBudgets: from.DisruptionBudgets, DisruptionBudgetsErr: from.DisruptionBudgetsErr, Err: from.Err,
	}
	for claim, volume := range from.Volumes {
		known.Volumes[claim] = oldplan.Volume(volume)
	}
	return known
}

func (o *oldAgent) convertNeighbours(from []*room.Neighbour) (neighbours []*oldplan.Neighbour) {
	for _, pod := range from {
		neighbours = append(neighbours, o.neighbours[pod.UID])
	}
	return neighbours
}

// decision is all that the agent uses of an action, in types that both planners share.
type decision struct {
	Outcome                            int
	Event, Reason                      string
	Delay                              time.Duration
	Writes                             []string
	Constraint, Remainder              string
	Cause                              error
	Delegated, NotStarted              bool
	Size                               [2]pods.Amount
	MovedPod, Problem, Warning, Notice string
	HasLoans, HasClaims                bool
	StakedNodes                        []string
	NeedsConstraints, NeedsAllPods     bool
	NeedsVolumes                       []string
}

func (o *oldAgent) decision(a *plan.Action) decision {
	d := decision{
		Outcome: int(a.Outcome), Event: string(a.Event), Reason: a.Reason, Delay: a.Delay, Constraint: a.Constraint, Cause: a.Cause,
		Delegated: a.Delegated, NotStarted: a.NotStarted, Size: a.Size,
		MovedPod: a.MovedPod, Problem: a.Problem, Warning: a.Warning, Notice: a.Notice,
		HasLoans: a.Stake.HasLoans(), HasClaims: a.Stake.HasClaims(), StakedNodes: a.Stake.Nodes(),
		NeedsConstraints: a.NeedsConstraints, NeedsAllPods: a.NeedsAllPods, NeedsVolumes: a.NeedsVolumes,
	}
	if a.Remainder != nil {
		d.Remainder = a.Remainder.Constraint + ": " + a.Remainder.Reason
	}
	for _, write := range a.Writes {
		d.Writes = append(d.Writes, o.describeWrite(write))
	}
	return d
}

func (o *oldAgent) oldDecision(a *oldplan.Action) decision {
	d := decision{
		Outcome: int(a.Outcome), Event: string(a.Event), Reason: a.Reason, Delay: a.Delay, Constraint: a.Constraint, Cause: a.Cause,
		Delegated: a.Delegated, NotStarted: a.NotStarted, Size: pods.Size{pods.Amount(a.Size[oldplan.CPU]), pods.Amount(a.Size[oldplan.Memory])},
		MovedPod: a.MovedPod, Problem: a.Problem, Warning: a.Warning, Notice: a.Notice,
		HasLoans: a.Stake.HasLoans(), HasClaims: a.Stake.HasClaims(), StakedNodes: a.Stake.Nodes(),
		NeedsConstraints: a.NeedsConstraints, NeedsAllPods: a.NeedsAllPods, NeedsVolumes: a.NeedsVolumes,
	}
	if a.Remainder != nil {
		d.Remainder = a.Remainder.Constraint + ": " + a.Remainder.Reason
	}
	for _, write := range a.Writes {
		d.Writes = append(d.Writes, o.describeWrite(write))
	}
	return d
}

// describeWrite returns the type and all fields of a write of either planner. A pod and a field of a custom resource are only named.
func (o *oldAgent) describeWrite(write plan.Write) string {
	value := reflect.ValueOf(write)
	text := value.Type().Name()
	for i := range value.NumField() {
		field := value.Field(i).Interface()
		switch named := field.(type) {
		case *corev1.Pod:
			field = named.Name + " " + string(named.UID)
		case *operator.Field:
			field = named.String()
		}
		text += fmt.Sprintf(" %s=%s", value.Type().Field(i).Name, o.marshal(field))
	}
	return text
}
