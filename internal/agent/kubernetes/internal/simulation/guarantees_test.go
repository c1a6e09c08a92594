package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The six guarantees are judged by what the simulated cluster knows, and never by what the agent believes. Three have files of
// their own: rescued_test.go, harm_test.go and reports_test.go.

// rule is one way in which a guarantee can be broken.
type rule string

const (
	killedAgain rule = "Rescued"

	restartsServingPod rule = "No harm (a restart that the policy forbids)"
	losesNode          rule = "No harm (an evicted replica does not come back)"
	preempts           rule = "No harm (a preemption)"
	keepsPodOut        rule = "No harm (a size that keeps a pod out)"
	takesMemoryInUse   rule = "No harm (memory that is in use)"
	losesData          rule = "No harm (data)"

	keepsWriting   rule = "Settles (the agent keeps writing)"
	unnamedGap     rule = "Settles (a pod lacks its size, and no obstacle is named)"
	dependsOnState rule = "Forgets nothing"
	keepsOurSize   rule = "Leaves"
	reportsApplied rule = "Says so (applied)"
	reportsWell    rule = "Says so (well)"
)

// violation is a broken guarantee.
type violation struct {
	rule    rule
	service *service
	pod     *corev1.Pod // that has suffered, if there is one
	text    string
	story   string // up to then
}

func (v violation) String() string { return fmt.Sprintf("%s: %s.", v.rule, v.text) }

// check watches one guarantee. It sees each record of the journal, and then the cluster after the step.
type check interface {
	see(*service, sim.Record)
	look()
}

func newChecks(r *trial) []check {
	return []check{newRescueCheck(r), &harmCheck{trial: r, keptOut: map[*service]time.Time{}}, &reportCheck{trial: r, outages: map[*service]*outage{}}}
}

func (r *trial) check() {
	journal := r.Journal()
	for _, record := range journal[r.seen:] {
		if isByAgent(record) && !r.answersAKill(record) {
			r.lastWrite = record.Time
		}
		if record.Kind == sim.Evicted && !isByAgent(record) {
			r.lastEvent = record.Time
		}
		if s := r.serviceIn(record); s != nil {
			for _, c := range r.checks {
				c.see(s, record)
			}
		}
	}
	r.seen = len(journal)
	for _, c := range r.checks {
		c.look()
	}
}

func isByAgent(record sim.Record) bool { return strings.HasPrefix(record.Actor, theAgent) }

// answersAKill reports whether a record is one that may go on for as long as a pod is killed: an Event, or the repair of its resize.
func (r *trial) answersAKill(record sim.Record) bool {
	switch after := record.After.(type) {
	case nil:
		return record.Kind == sim.Narrated
	case *corev1.Event:
		return true
	case *corev1.Pod:
		had, has := sizeOf(&record.Before.(*corev1.Pod).Spec), sizeOf(&after.Spec)
		return r.lacksMemory(after) && had.CPURequest == has.CPURequest && isAbout(had.MemoryLimit, has.MemoryLimit)
	default:
		return false
	}
}

// serviceIn returns the service that a record is about, or nil. For a preemption, that is the one which gets the room.
func (r *trial) serviceIn(record sim.Record) *service {
	var object sim.Object
	switch {
	case record.For != nil:
		object = record.For
	case record.Pod != nil:
		object = record.Pod
	case record.After != nil:
		object = record.After
	default:
		return nil
	}
	for _, s := range r.services {
		if object.GetNamespace() == shop && strings.HasPrefix(object.GetName()+"-", s.name+"-") {
			return s
		}
	}
	return nil
}

// report adds a violation, unless the service has broken that rule before.
func (r *trial) report(broken rule, s *service, pod *corev1.Pod, format string, args ...any) {
	if slices.ContainsFunc(r.violations, func(v violation) bool { return v.rule == broken && v.service == s }) {
		return
	}
	v := violation{rule: broken, service: s, pod: pod, text: fmt.Sprintf(format, args...), story: r.Story(r.begin)}
	r.violations = append(r.violations, v)
}

// stored returns the workload as the cluster has it.
func (r *trial) stored(s *service) sim.Object { return sim.Latest(r.Cluster, s.manifest) }

func (r *trial) templateSize(s *service) sim.Size { return sizeOf(&sim.TemplateOf(r.stored(s)).Spec) }

// mayChange reports whether the agent may begin a raise.
func (r *trial) mayChange(s *service) bool {
	annotations := r.stored(s).GetAnnotations()
	mode := annotations[modeAnnotation]
	return !s.isHeld && mode != "off" && mode != "observe-only" && annotations[kube.OptOutAnnotation] == ""
}

// resized returns a copy of a pod whose main container has another size.
func resized(pod *corev1.Pod, size sim.Size) *corev1.Pod {
	pod = pod.DeepCopy()
	pod.Spec.Containers[0].Resources = size.Resources()
	return pod
}

// successorOf returns the pod that would replace one, if its main container got a size.
func successorOf(pod *corev1.Pod, size sim.Size) *corev1.Pod {
	pod = resized(pod, size)
	pod.Spec.NodeName, pod.Status = "", corev1.PodStatus{}
	for i := range pod.Spec.InitContainers {
		pod.Spec.InitContainers[i].Resources = size.Resources()
	}
	return pod
}

const mostTimeToSettle = 45 * time.Minute

// isQuiet reports whether the agent has settled. While a service is not well, that takes longer than the kubelet's longest backoff.
func (r *trial) isQuiet() bool {
	quiet := min(r.Now().Sub(r.lastWrite), r.Now().Sub(r.lastEvent))
	isUnwell := func(s *service) bool { return !r.isWell(s.manifest) }
	return quiet >= 6*time.Minute || (quiet >= 2*time.Minute && !slices.ContainsFunc(r.services, isUnwell))
}

// checkSettles lets nothing else happen until the agent is quiet. Each pod then has the memory of the target, or something says why not.
func (r *trial) checkSettles() {
	if !r.runUntil(mostTimeToSettle, func() bool { return r.isQuiet() || r.hasFailed() }) {
		r.report(keepsWriting, r.services[0], nil, "the agent still writes %s after the last event", mostTimeToSettle)
	}
	if r.hasFailed() {
		return
	}
	for _, s := range r.services {
		recommendation := r.recommendation(s.manifest)
		if !r.mayChange(s) || recommendation.GetTarget() == nil || r.namesObstacle(s, recommendation) {
			continue
		}
		for _, pod := range r.pods(s.manifest) {
			has, target := grantedTo(pod), recommendation.GetTarget()
			hasTarget := isAbout(has.MemoryRequest, target.GetMemoryBytes()) && has.CPURequest == int64(target.GetCpuMillis())
			if pod.Spec.NodeName != "" && !hasTarget {
				r.report(unnamedGap, s, pod, "the pod %s has %s, and the target is %dm and %dMi", pod.Name, has, target.GetCpuMillis(), target.GetMemoryBytes()/mi)
			}
		}
	}
}

// isAbout compares two amounts of memory. The agent repairs a resize by adding a few pages.
func isAbout(a, b int64) bool { return max(a-b, b-a) < mi }

func (r *trial) namesObstacle(s *service, recommendation *tidemarkv1.Recommendation) bool {
	report := recommendation.GetScalingReport()
	return (report.GetMessage() != "" && report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED) || r.status(s.manifest) != ""
}

// noteEnd keeps what a team would notice of its service. Exact sizes are left out: a restart takes a second, in which one more kill may come.
func (r *trial) noteEnd() {
	for _, s := range r.services {
		var placed, well int
		for _, pod := range r.pods(s.manifest) {
			if pod.Spec.NodeName != "" {
				placed++
			}
			if pod.Spec.NodeName != "" && !r.lacksMemory(pod) {
				well++
			}
		}
		s.end = fmt.Sprintf("%d pods on nodes, of which %d have enough memory", placed, well)
		if r.isWell(s.manifest) && !r.wouldNewPodRun(s) {
			s.end += ", although a new one would not"
		}
		r.hasRescued = r.hasRescued || (r.isWell(s.manifest) && len(r.records(s.manifest, sim.Killed)) > 0)
	}
	r.endStory = r.Story(r.begin)
}

// wouldNewPodRun reports whether one more pod would get enough memory, and no admission policy would refuse it for that.
func (r *trial) wouldNewPodRun(s *service) bool {
	limit := r.sizeOfNewPod(s.manifest).MemoryLimit
	isRefused := r.fleet.policyAllows > 0 && limit > r.fleet.policyAllows
	return limit >= s.program.Memory && !isRefused
}

// checkForgetsNothing compares a trial with restarts to the one without.
func (r *trial) checkForgetsNothing() {
	if r.plain == nil || r.hasFailed() {
		return
	}
	if !slices.Equal(r.neighbours, r.plain.neighbours) {
		return // The two trials had different events.
	}
	for i, s := range r.services {
		if other := r.plain.services[i]; s.end != other.end {
			r.report(dependsOnState, s, nil, "%s ends with %s, but without restarts with %s", s.name, s.end, other.end)
		}
	}
}

// checkLeaves has all teams turn sizing off, and restart their pods.
func (r *trial) checkLeaves(optOut bool) {
	if r.hasFailed() {
		return
	}
	r.checks = nil
	for _, s := range r.services {
		if optOut {
			r.annotate(s.manifest, kube.OptOutAnnotation, "true")
		} else {
			r.annotate(s.manifest, modeAnnotation, "off")
		}
	}
	r.run(time.Minute)
	for _, pod := range sim.List[*corev1.Pod](r.Cluster, shop) {
		r.Delete(kubectl.Manager, pod)
	}
	since := len(r.Journal())
	r.run(20 * time.Second)
	for _, record := range r.Journal()[since:] {
		s := r.serviceIn(record)
		if s == nil || (record.Kind != sim.Created && record.Kind != sim.Refused) {
			continue
		}
		declared, has := r.declaredFor(s, record.Pod), sizeOf(&record.Pod.Spec)
		if r.fleet.stripsLimits {
			declared.CPULimit = 0
		}
		if has != declared {
			r.report(keepsOurSize, s, record.Pod, "the new pod %s has %s, and its template %s", record.Pod.Name, has, declared)
		}
	}
}

// declaredFor returns the size in the template of a pod. In a rollout that is stuck, this may be an earlier one.
func (r *trial) declaredFor(s *service, pod *corev1.Pod) sim.Size {
	if set, ok := r.Find("ReplicaSet", shop, pod.OwnerReferences[0].Name).(*appsv1.ReplicaSet); ok {
		return sizeOf(&set.Spec.Template.Spec)
	}
	return r.templateSize(s)
}
