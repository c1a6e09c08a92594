package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// The seven guarantees are judged by what the simulated cluster knows, and never by what the agent believes. Their checks are in
// rescued_test.go, harm_test.go with rollouts_test.go, settles_test.go, goals_test.go, leaves_test.go, reports_test.go and rights_test.go.
//
// The checks call no function that the agent has too, because a fault in it would hide itself. The rule "judge" in .golangci.yml denies
// these files the agent's packages, so add the file of a new check to it.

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
	disturbsJob        rule = "No harm (a running Job is lowered or evicted)"
	blocksRollout      rule = "No harm (a rollout that a quota keeps from finishing)"

	writesTooOften rule = "Settles (more writes than the events explain)"
	keepsWriting   rule = "Settles (the agent keeps writing)"
	unnamedGap     rule = "Settles (a pod lacks its size, and no obstacle is named)"

	changesGoal rule = "Keeps its goal"

	keepsLess    rule = "Leaves (a pod has less than its manifest)"
	keepsLoan    rule = "Leaves (lent CPU is not returned)"
	staysPending rule = "Leaves (a pod stays Pending with the agent's size)"
	keepsOurSize rule = "Leaves (a new pod differs from its manifest)"

	reportsApplied rule = "Says so (applied)"
	reportsWell    rule = "Says so (well)"

	lendsRights rule = "Lends no rights"
)

// rulesForForgers are those that hold also for a service whose team has forged an annotation. Whatever else that does to its own pods is
// not the agent's fault.
var rulesForForgers = []rule{writesTooOften, keepsWriting, keepsOurSize, lendsRights}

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

// beginChecks has the guarantees checked after each further step.
func (r *trial) beginChecks() {
	r.begin, r.seen, r.origins = r.Now().Add(time.Second), len(r.Journal()), origins{}
	for _, s := range r.services {
		for _, pod := range r.PodsOf(s.manifest) {
			r.recordOrigin(s, pod)
		}
	}
	r.checks = []check{
		newRescueCheck(r), &harmCheck{trial: r, keptOut: map[*service]time.Time{}}, newRolloutCheck(r), newWriteCheck(r), newGoalCheck(r),
		&reportCheck{trial: r, outages: map[*service]*outage{}}, newRightsCheck(r),
	}
	r.afterStep = append(r.afterStep, r.check)
}

func (r *trial) check() {
	r.readAnswers()
	journal := r.Journal()
	for _, record := range journal[r.seen:] {
		r.see(record)
	}
	r.seen = len(journal)
	for _, c := range r.checks {
		c.look()
	}
}

func (r *trial) see(record sim.Record) {
	s := r.serviceIn(record)
	if isByAgent(record) && !r.mayGoOn(s, record) {
		r.lastWrite = record.Time
	}
	if record.Kind == sim.Evicted && !isByAgent(record) {
		r.countEvent()
	}
	if s == nil {
		return
	}
	if record.Kind == sim.Created {
		r.recordOrigin(s, record.Pod)
	}
	if isByAgent(record) {
		r.recordMechanisms(s, record)
	}
	for _, c := range r.checks {
		c.see(s, record)
	}
}

// countEvent notes that somebody else than the agent acts now.
func (r *trial) countEvent() {
	r.lastEvent = r.Now()
	r.events++
}

func isByAgent(record sim.Record) bool { return strings.HasPrefix(record.Actor, theAgent) }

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
	name := object.GetName()
	if event, ok := object.(*corev1.Event); ok {
		name = event.InvolvedObject.Name
	}
	for _, s := range r.services {
		if object.GetNamespace() == shop && strings.HasPrefix(name+"-", s.name+"-") {
			return s
		}
	}
	return nil
}

// report adds a violation, unless the service has broken that rule before, or its team has brought that about.
func (r *trial) report(broken rule, s *service, pod *corev1.Pod, format string, args ...any) {
	if s.isForged && !slices.Contains(rulesForForgers, broken) {
		return
	}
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
	return !s.isHeld && mode != "off" && mode != "observe-only" && annotations[optOutAnnotation] == ""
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

// declaredFor returns the size in the template of a pod. In a rollout that is stuck, this may be an earlier one.
func (r *trial) declaredFor(s *service, pod *corev1.Pod) sim.Size {
	return sizeOf(&r.TemplateOfPod(s.manifest, pod).Spec)
}
