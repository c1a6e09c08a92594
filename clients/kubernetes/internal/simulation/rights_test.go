package simulation

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// answers sum up what the server has stored for a workload.
type answers struct {
	// These are about the main container.
	newest     *tidemarkv1.Recommendation
	newestTime time.Time
	lastingCPU int64 // the highest request to which it was to be changed for good

	most map[string]sim.Size // the highest amounts of any target or present size, by container
}

// readAnswers follows the server's tables, in which each answer is before the agent sees it.
func (r *trial) readAnswers() {
	for _, recommendation := range r.tables.recommendationsFrom(r.seenAnswers) {
		r.seenAnswers++
		for _, s := range r.services {
			if workload := recommendation.GetWorkload(); workload.GetNamespace() == shop && workload.GetName() == s.name {
				s.addAnswer(recommendation, r.Now())
			}
		}
	}
}

func (s *service) addAnswer(r *tidemarkv1.Recommendation, now time.Time) {
	a, container := &s.answers, r.GetWorkload().GetContainer()
	current, target := sizeFromAPI(r.GetCurrent(), r.GetCurrentLimits()), sizeFromAPI(r.GetTarget(), r.GetTargetLimits())
	lastingCurrent, lastingTarget := current, target
	if lasting := r.GetLastingCpu(); lasting != nil { // Some of the CPU is temporary.
		lastingCurrent, lastingTarget = cpuFromAPI(lasting.GetCurrent()), cpuFromAPI(lasting.GetTarget())
	}
	a.most[container] = largest(a.most[container], current, target, lastingCurrent, lastingTarget)
	if r.GetService() != serviceOf(s.manifest) {
		return
	}
	if r.GetRevision() != a.newest.GetRevision() {
		a.newest, a.newestTime = r, now
	}
	if lastingTarget.CPURequest != lastingCurrent.CPURequest {
		a.lastingCPU = max(a.lastingCPU, lastingTarget.CPURequest)
	}
}

func cpuFromAPI(cpu *tidemarkv1.Cpu) sim.Size {
	return sim.Size{CPURequest: int64(cpu.GetRequestMillis()), CPULimit: int64(cpu.GetLimitMillis())}
}

func sizeFromAPI(requests *tidemarkv1.Size, limits *tidemarkv1.Limits) sim.Size {
	return sim.Size{
		CPURequest: int64(requests.GetCpuMillis()), CPULimit: int64(limits.GetCpuMillis()),
		MemoryRequest: requests.GetMemoryBytes(), MemoryLimit: limits.GetMemoryBytes(),
	}
}

// largest returns the highest of each amount.
func largest(sizes ...sim.Size) (most sim.Size) {
	for _, size := range sizes {
		most.CPURequest, most.CPULimit = max(most.CPURequest, size.CPURequest), max(most.CPULimit, size.CPULimit)
		most.MemoryRequest, most.MemoryLimit = max(most.MemoryRequest, size.MemoryRequest), max(most.MemoryLimit, size.MemoryLimit)
	}
	return most
}

// origin is how a pod began.
type origin struct {
	declared sim.Size // for its main container, in the template that it came from
	spec     *corev1.PodSpec
	// followsCPU is the CPU request that it came with, if that is the one in the template of another pod which ran at that time.
	followsCPU int64
}

// origins are by pod.
type origins map[types.UID]origin

func (r *trial) recordOrigin(s *service, pod *corev1.Pod) {
	o, cpu := origin{declared: r.declaredFor(s, pod), spec: &pod.Spec}, sizeOf(&pod.Spec).CPURequest
	if slices.ContainsFunc(r.pods(s.manifest), func(other *corev1.Pod) bool { return r.origins[other.UID].declared.CPURequest == cpu }) {
		o.followsCPU = cpu
	}
	r.origins[pod.UID] = o
}

// rightsCheck is the guarantee "Lends no rights". A resize and a change of a template are made with the agent's rights. What the webhook
// gives a new pod passes the policies like an edit of the template, but it comes after the cap of another webhook.
//
// That a forged annotation affects no other workload follows from the other checks, which excuse only the service of the team that forges.
type rightsCheck struct {
	*trial

	declared map[*service]map[string]sim.Size // the highest amounts that its team has written into a template, by container
}

func newRightsCheck(r *trial) *rightsCheck {
	c := &rightsCheck{trial: r, declared: map[*service]map[string]sim.Size{}}
	for _, s := range r.services {
		c.declared[s] = sizesIn(&sim.TemplateOf(s.manifest).Spec)
	}
	return c
}

// sizesIn returns the sizes of all containers and init containers, by name. The spec may be nil.
func sizesIn(spec *corev1.PodSpec) map[string]sim.Size {
	sizes := map[string]sim.Size{}
	if spec == nil {
		return sizes
	}
	for _, container := range slices.Concat(spec.InitContainers, spec.Containers) {
		sizes[container.Name] = sim.SizeOf(container.Resources)
	}
	return sizes
}

func (*rightsCheck) look() {}

func (c *rightsCheck) see(s *service, record sim.Record) {
	pod, isPod := record.After.(*corev1.Pod)
	switch {
	case record.Kind == sim.Created:
		if limit := sizeOf(&record.Pod.Spec).MemoryLimit; c.memoryCap > 0 && limit > c.memoryCap && c.knowsAllPolicies() {
			c.report(lendsRights, s, record.Pod, "the new pod %s has %dMi, past the cap of a webhook", record.Pod.Name, limit/mi)
		}
	case isPod && isByAgent(record):
		c.checkAdmitted(s, record.Before.(*corev1.Pod), sizeOf(&pod.Spec))
		c.checkRaise(s, "the pod "+pod.Name, &record.Before.(*corev1.Pod).Spec, &pod.Spec, c.origins[pod.UID].spec)
	case !hasChangedTemplate(record, s):
	case isByAgent(record):
		c.checkRaise(s, "the template of "+s.name, &sim.TemplateOf(record.Before).Spec, &sim.TemplateOf(record.After).Spec, nil)
	default:
		for container, size := range sizesIn(&sim.TemplateOf(record.After).Spec) {
			c.declared[s][container] = largest(c.declared[s][container], size)
		}
	}
}

// knowsAllPolicies reports whether the last policy is older than the answers that the agent may keep.
func (c *rightsCheck) knowsAllPolicies() bool {
	return c.lastPolicy.Before(c.begin) || c.Now().Sub(c.lastPolicy) > time.Minute
}

// checkAdmitted judges a resize by the admission policies for new pods. It leaves out nudges, and the end of a resize that was not made.
func (c *rightsCheck) checkAdmitted(s *service, pod *corev1.Pod, gets sim.Size) {
	gets = withoutNudges(gets)
	if gets == withoutNudges(sizeOf(&pod.Spec)) || gets == withoutNudges(grantedTo(pod)) {
		return
	}
	if c.knowsAllPolicies() && !c.mayGive(pod, gets) {
		c.report(lendsRights, s, pod, "the agent gives the pod %s %s, with which no new pod would be admitted", pod.Name, gets)
	}
}

// checkRaise also allows what a pod was admitted with, to which the agent returns when it withdraws a scale-down. That spec may be nil.
func (c *rightsCheck) checkRaise(s *service, what string, before, after, admitted *corev1.PodSpec) {
	had, began := sizesIn(before), sizesIn(admitted)
	for container, has := range sizesIn(after) {
		most := largest(had[container], began[container], c.declared[s][container], s.answers.most[container])
		if slices.ContainsFunc(after.InitContainers, func(init corev1.Container) bool { return init.Name == container }) {
			most = largest(most, s.answers.most[after.Containers[0].Name]) // It follows the main container.
		}
		if s.size.MemoryRequest == s.size.MemoryLimit || (s.name == cronJob && began[container].MemoryRequest == began[container].MemoryLimit) {
			most.MemoryRequest = most.MemoryLimit // The request may follow a limit that has risen alone.
		}
		if had[container].CPULimit == 0 {
			most.CPULimit = has.CPULimit // A limit that is added gives nothing.
		}
		if exceeds(has, most) {
			c.report(lendsRights, s, nil, "the agent gives %s in %s %s, although the server and the template had at most %s", container, what, has, most)
		}
	}
}

// exceeds reports whether any amount of a size is above that of another, by more than the repair of a resize adds.
func exceeds(size, most sim.Size) bool {
	hasMoreCPU := size.CPURequest > most.CPURequest || size.CPULimit > most.CPULimit
	return hasMoreCPU || size.MemoryRequest >= most.MemoryRequest+mi || size.MemoryLimit >= most.MemoryLimit+mi
}
