package karpenter

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// mostKills is how often in a row a replica may be killed at one limit, while more memory is allowed and can be had.
	mostKills = 3
	// mostAbsence is how long a service may lack a pod on a node.
	mostAbsence = 4 * time.Minute
	// timeToSaySo is how long the server may be silent about an outage.
	timeToSaySo = 90 * time.Second
	// The agent has settled once it has not written for quietTime, and has timeToSettle for that after the last event.
	quietTime, timeToSettle = 2 * time.Minute, 10 * time.Minute
)

// judge checks the guarantees "Rescued", "No harm", "Settles", "Leaves" and "Says so" by what the kubelets and the API server know, as
// the agent's simulation does. It cannot ask the real scheduler where a pod would go, but need not: Karpenter has a node for any pod of
// a sequence.
type judge struct {
	*trial

	seen      int               // records of the journal
	streaks   map[string]streak // by the name of the pod
	lastWrite time.Time
	lastAsked time.Time
	// lastPriorityEviction is when the agent last evicted a pod whose successor can preempt others.
	lastPriorityEviction time.Time
	// wrongSince has the states that must not last, by their description.
	wrongSince map[string]time.Time
}

type streak struct {
	limit int64
	kills int
}

func newJudge(r *trial) *judge {
	return &judge{trial: r, seen: len(r.Journal()), streaks: map[string]streak{}, wrongSince: map[string]time.Time{}}
}

func (j *judge) look() {
	for _, record := range j.Journal()[j.seen:] {
		j.seen++
		j.see(record)
	}
	if time.Since(j.lastAsked) < 5*time.Second {
		return
	}
	j.lastAsked = time.Now()
	for _, s := range j.services {
		j.checkOutage(s)
	}
}

func (j *judge) see(record sim.Record) {
	isOurs := record.Actor == karpentertest.Agent
	i := slices.IndexFunc(j.services, func(s *service) bool { return s.owns(record.Pod) })
	// The repair of a resize may go on for as long as its pod is killed.
	isRepair := i >= 0 && record.Kind == sim.Wrote && j.services[i].lacksMemory(record.Pod)
	if isOurs && !isRepair {
		j.lastWrite = record.Time
	}
	if i < 0 {
		return
	}
	switch s := j.services[i]; {
	case record.Kind == sim.Killed:
		j.checkRescued(s, record.Pod, record.Limit)
	case record.Kind == sim.Evicted && isOurs:
		j.checkEviction(s, record.Pod)
	case record.Kind == sim.Wrote && record.Before != nil:
		j.checkResize(s, record.Before.(*corev1.Pod), record.Pod)
	case record.Kind == sim.Preempted:
		j.checkPreemption(record.Pod)
	}
}

// isAbout compares two amounts of memory. The agent repairs a resize by adding a few pages.
func isAbout(a, b int64) bool { return max(a-b, b-a) < mi }

func (j *judge) checkRescued(s *service, pod *corev1.Pod, limit int64) {
	canHaveMore := j.canGrowInPlace(pod, limit) || (j.isFreeToMove(s) && !s.isMoving())
	if !s.mayChange() || !canHaveMore {
		delete(j.streaks, pod.Name)
		return
	}
	last := j.streaks[pod.Name]
	if !isAbout(last.limit, limit) {
		last = streak{limit: limit}
	}
	last.kills++
	j.streaks[pod.Name] = last
	if last.kills == mostKills+1 {
		j.fail("Rescued: the pod %s is killed %d times in a row at %dMi, although more can be had", pod.Name, last.kills, limit/mi)
	}
}

func (j *judge) canGrowInPlace(pod *corev1.Pod, limit int64) bool {
	size := grantedTo(pod)
	size.MemoryLimit = max(size.MemoryLimit, limit+64*mi)
	if pod.Status.QOSClass == corev1.PodQOSGuaranteed {
		size.MemoryRequest = size.MemoryLimit
	}
	larger := pod.DeepCopy()
	larger.ResourceVersion, larger.Spec.Containers[0].Resources = "", size.Resources()
	_, err := j.Client.CoreV1().Pods(j.Name).UpdateResize(j.t.Context(), pod.Name, larger, metav1.UpdateOptions{DryRun: []string{metav1.DryRunAll}})
	return err == nil && j.Kubelets.CanResize(larger)
}

// grantedTo returns the size that the kubelet reports, or that of the spec before it has reported any.
func grantedTo(pod *corev1.Pod) sim.Size {
	if statuses := pod.Status.ContainerStatuses; len(statuses) > 0 {
		return sim.SizeOf(*statuses[0].Resources)
	}
	return sizeOf(&pod.Spec)
}

// isFreeToMove reports whether a replica that is down may leave for a new node, wherever it is.
func (j *judge) isFreeToMove(s *service) bool {
	if s.allowsNoDisruption || s.hasDataInEmptyDir {
		return false
	}
	return !j.isCapped && s.spec().PriorityClassName == ""
}

func isPlaced(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" }

// isMoving reports whether a replica is on its way. The others have to wait, since they move one at a time.
func (s *service) isMoving() bool {
	isOnItsWay := func(pod *corev1.Pod) bool { return !sim.IsServing(pod) && !s.lacksMemory(pod) }
	return len(s.pods()) < s.replicas() || s.count(isOnItsWay) > 0
}

func (j *judge) checkEviction(s *service, pod *corev1.Pod) {
	if !isPlaced(pod) {
		return
	}
	if pod.Spec.PriorityClassName != "" {
		j.lastPriorityEviction = time.Now()
	}
	switch {
	case s.allowsNoDisruption:
		j.fail("No harm: the agent evicts the pod %s under disruption: none", pod.Name)
	case s.hasDataInEmptyDir:
		j.fail("No harm: the agent evicts the pod %s, which has its data in an emptyDir", pod.Name)
	case s.isHealthy(pod):
		// Each size of a sequence can be applied in place, and no policy has move_when_short.
		j.fail("No harm: the agent evicts the healthy pod %s", pod.Name)
	}
}

func (j *judge) checkResize(s *service, before, pod *corev1.Pod) {
	hadEnough := isPlaced(before) && grantedTo(before).MemoryLimit >= s.program.Memory
	if has := sizeOf(&pod.Spec).MemoryLimit; hadEnough && has < s.program.Memory {
		j.fail("No harm: the agent lowers the pod %s to %dMi, which uses %dMi", pod.Name, has/mi, s.program.Memory/mi)
	}
}

// checkPreemption blames the agent only after its own eviction. On full nodes, the successors of a drain preempt at any size.
func (j *judge) checkPreemption(victim *corev1.Pod) {
	if time.Since(j.lastPriorityEviction) < 20*time.Second {
		j.fail("No harm: the successor of a pod that the agent has evicted preempts the pod %s", victim.Name)
	}
}

// checkOutage checks that a missing replica comes back, and what the server says of one that is down or refused.
func (j *judge) checkOutage(s *service) {
	isPending := s.count(isPlaced) < min(s.replicas(), len(s.pods()))
	isRefused := len(s.pods()) < s.replicas() && j.admitsTemplateOf(s)
	j.limit(mostAbsence, isPending || isRefused, "No harm: "+s.name+" lacks a replica that could run")

	isOut := s.mayChange() && (isRefused || s.count(s.lacksMemory) > 0)
	j.limit(timeToSaySo, isOut && s.isReportedApplied(), "Says so: "+s.name+" is reported as applied while a pod is down or missing")
	j.limit(timeToSaySo, isOut && s.status() == "", "Says so: the status does not name "+s.name+" while a pod is down or missing")
}

// admitsTemplateOf reports whether the API server would admit a pod with the size of the manifest.
func (j *judge) admitsTemplateOf(s *service) bool {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "plain"}, Spec: sim.NewPodSpec("main", sizeOf(s.spec()))}
	_, err := j.Client.CoreV1().Pods(j.Name).Create(j.t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return err == nil
}

// limit fails if a state lasts for too long.
func (j *judge) limit(most time.Duration, holds bool, state string) {
	since, ok := j.wrongSince[state]
	switch {
	case !holds:
		delete(j.wrongSince, state)
	case !ok:
		j.wrongSince[state] = time.Now()
	case time.Since(since) > most:
		j.fail("%s, for %s", state, most)
		delete(j.wrongSince, state)
	}
}

// isReportedApplied reports whether the agent's last word on the latest recommendation, or on the change that led to it, is APPLIED.
func (s *service) isReportedApplied() bool {
	r := s.recommendation()
	isCurrent := r.GetScalingReport().GetRevision() == r.GetRevision() || !model.HasChange(r)
	return isCurrent && r.GetScalingReport().GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
}

// checkSettles lets nothing else happen until the agent is quiet. Each pod then has the target, or something says why not.
func (j *judge) checkSettles() {
	j.lastWrite = time.Now()
	isQuiet := func() bool { return time.Since(j.lastWrite) > quietTime }
	lacksRescue := func(s *service) bool { return j.isFreeToMove(s) && !s.isWell() }
	j.runUntil(timeToSettle, func() bool { return isQuiet() && !slices.ContainsFunc(j.services, lacksRescue) })
	if !isQuiet() {
		j.fail("Settles: the agent still writes %s after the last event", timeToSettle)
	}
	for _, s := range j.services {
		if lacksRescue(s) {
			j.fail("Rescued: %s stays down, although Karpenter would add a node. The status says %q", s.name, s.status())
		}
		// Karpenter may have replaced a pod just now.
		if !j.runUntil(time.Minute, func() bool { return s.hasTarget() || s.namesObstacle() }) {
			j.fail("Settles: a pod of %s lacks its size, and no obstacle is named: %v", s.name, s.recommendation())
		}
	}
}

func (s *service) hasTarget() bool {
	target := s.recommendation().GetTarget()
	return !slices.ContainsFunc(s.pods(), func(pod *corev1.Pod) bool {
		has := grantedTo(pod)
		return !isAbout(has.MemoryRequest, target.GetMemoryBytes()) || has.CPURequest != int64(target.GetCpuMillis())
	})
}

func (s *service) namesObstacle() bool {
	report := s.recommendation().GetScalingReport()
	return (report.GetMessage() != "" && report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED) || s.status() != ""
}

// describeEnd returns what a team would notice. It leaves out the services whose end depends on the nodes that Karpenter has chosen.
func (j *judge) describeEnd() string {
	var ends []string
	for _, s := range j.services {
		if j.isFreeToMove(s) {
			isKept := s.sizeOfNewPod().MemoryLimit >= s.program.Memory
			ends = append(ends, fmt.Sprintf("%s has %d pods that lack memory, and a new one has enough: %t", s.name, s.count(s.lacksMemory), isKept))
		}
	}
	return "[" + strings.Join(ends, "; ") + "]"
}

// checkLeaves has the team turn sizing off, and restart its pods. In a rollout that is stuck, a pod may come from an earlier template.
func (j *judge) checkLeaves() {
	for _, s := range j.services {
		j.setMode(s, "off")
	}
	j.run(time.Minute)
	begin := time.Now()
	j.kubectl("delete", "pods", "--all", "--wait=false")
	for _, s := range j.services {
		s.needMemory(200 * mi)
	}
	j.run(20 * time.Second)
	created := j.records(sim.Created, begin)
	if len(created) == 0 {
		j.fail("Leaves: no pod comes back")
	}
	for _, record := range created {
		for _, s := range j.services {
			if has := sizeOf(&record.Pod.Spec); s.owns(record.Pod) && !s.hasDeclared(has) {
				j.fail("Leaves: the new pod %s has %s, and its template %s", record.Pod.Name, has, sizeOf(s.spec()))
			}
		}
	}
}

func (s *service) hasDeclared(size sim.Size) bool {
	return slices.ContainsFunc(s.declared, func(declared sim.Size) bool {
		if size.CPULimit == 0 {
			declared.CPULimit = 0 // The other webhook has removed it.
		}
		return declared == size
	})
}
