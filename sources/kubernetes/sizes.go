package kubernetes

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file finds the size of each service (one container of a workload, with all its replicas), when that size changed, and who chose it.
// withPodsLocked collects the pods from which the caller computes an Allocation, the report of a service to the server. setAllocationLocked
// queues that report if it has changed, with its time (changeTime) and its origin (originOfSize).
//
// The agent is the part of Tidemark that resizes pods. It often leaves the pod template alone, and writes the size for new pods into an
// annotation of the workload, which is called its note. So a container has up to three sizes: that of the template (declared), that of the
// note (notedAmounts), and that which its pods really have (the Allocation).
//
// The origin follows from comparing them. Suppose that the template says 2 cores, the note says 1, and the pods have 1:
//   - A person resizes the pods to 3 cores, or writes 3 into the template and new pods start with that. The origin is OWNER.
//   - The note is removed, and new pods start with the 2 cores of the unchanged template. Nobody chose that. The origin is TEMPLATE.
//   - The agent changes the pods or the template, or the cause is unknown. The origin is UNSPECIFIED.
//
// Nudges are a few pages that the agent adds to memory to make the kubelet repeat a resize. A service is asleep while it has no replicas
// but still exists.

// agentGrace is how long the agent has to resize a new pod before its size is reported.
const agentGrace = time.Minute

// withPodsLocked returns a workload with its pods, or with those in one node pool. hasAll is false if a new pod was left out because the
// agent is about to resize it.
//
// Sizes are computed from pods, so a workload without any pod gets a made-up one:
//   - Before the first pod, and while the workload is asleep, the made-up pod has the sizes that the next real pod will get.
//   - While a pod is only being replaced, or if the workload is a custom resource (top is nil), it has the sizes that were last reported.
func (s *source) withPodsLocked(w kube.Workload, set *serviceSet, poolPart *part) (_ *kube.Workload, hasAll bool) {
	top, replicas := poolPart.top, poolPart.replicas
	for _, r := range replicas {
		w.Killed, w.Shortages = append(w.Killed, r.killedContainers()...), append(w.Shortages, r.shortages()...)
		if p := r.toPod(); !top.awaitsAgent(p) {
			p.EvictableBy, p.IsUnscheduled = s.cluster.evictorOf(r), r.node == ""
			p.NodeHasData = s.cluster.hasDataOn(r.node)
			if k := s.cluster.kubelets[r.node]; k != nil {
				p.NodeMemory = k.inPool.Allocatable.MemoryBytes
				if k.isOld {
					r.markRestarts(p)
				}
			}
			for i := range p.Containers {
				// The engine is the program in the container, such as a JVM. That its memory setting is the default is certain only while
				// the watches of its ConfigMaps are up to date.
				if spec := s.engineLocked(r, i); spec != nil {
					_, state := s.engineSourceLocked(r, i)
					p.Containers[i].Engine, p.Containers[i].SettingIsDefault = spec.Name(), spec.IsDefault() && state == current
				}
			}
			w.Pods = append(w.Pods, p)
		}
	}
	hasAll = len(w.Pods) == len(replicas)
	if len(w.Pods) > 0 {
		return &w, hasAll
	}
	known := set.servicesOf(&w, poolPart.pool)
	var containers []kube.Container
	if top != nil && (w.Replicas == 0 || len(known) == 0) {
		for _, c := range top.template {
			c.Resources = top.nextResources(c, known[c.Name])
			containers = append(containers, c)
			delete(known, c.Name)
		}
		// The services that are left in known have no container in the template. If s.template is set, the container once was in the
		// template and has been removed, so the service goes. Otherwise a webhook injects the container, and the service stays.
		maps.DeleteFunc(known, func(_ string, s *service) bool { return s.template != kube.Resources{} })
	}
	for _, name := range slices.Sorted(maps.Keys(known)) {
		containers = append(containers, kube.Container{Name: name, Resources: kube.ResourcesOfService(known[name].allocation)})
	}
	w.Pods = []kube.Pod{{Containers: containers}}
	return &w, hasAll
}

// markRestarts marks the containers that an old kubelet can resize only by a restart. An old kubelet that has the feature gate for resizes
// in place reports resources in the status of a running container, so those containers are not marked.
func (r *replica) markRestarts(p kube.Pod) {
	for i, c := range r.containers {
		if c.running.id != "" && !c.isReported {
			p.Containers[i].SlowCPUResize, p.Containers[i].SlowMemoryResize = labelname.ResizeByRestart, labelname.ResizeByRestart
		}
	}
}

// servicesOf returns the existing services of a workload, by container. A service that another kind of source has stored lacks the
// workload's UID, so it is matched by name.
func (set *serviceSet) servicesOf(w *kube.Workload, pool string) map[string]*service {
	services := map[string]*service{}
	for _, known := range set.services {
		stored := known.allocation.GetWorkload()
		lacksUID := stored.GetUid() == "" && stored.GetContainer() != ""
		isSame := stored.GetUid() == w.UID || (lacksUID && model.SameWorkload(stored, w.ToAPI("")))
		if isSame && kube.Exists(known.allocation) && poolOfService(known.allocation) == pool {
			services[stored.GetContainer()] = known
		}
	}
	return services
}

// nextResources returns the resources that a container of the template will have in the next pod. A LimitRange may fill in what the
// template leaves out, so those amounts are taken from the service's last size, unless the template has changed. known may be nil.
func (c *controller) nextResources(declared kube.Container, known *service) kube.Resources {
	next := c.withNote(declared)
	if known != nil && (!known.isReported || known.template == declared.Resources) {
		return filled(next, kube.ResourcesOfService(known.allocation))
	}
	return next
}

// withNote returns the resources of a container of the template, after the agent has applied its note.
func (c *controller) withNote(declared kube.Container) kube.Resources {
	next := declared.Resources
	for _, r := range containerResources {
		if noted, ok := c.notedAmounts(declared, r); ok {
			next = withAmounts(next, r, noted)
		}
	}
	return next
}

// notedAmounts returns the request and the limit that the agent gives to a container of new pods, if its note holds for the resource.
func (c *controller) notedAmounts(declared kube.Container, r size.Resource) (_ kube.Resources, ok bool) {
	n, ok := c.noteOf(declared.Name)
	if !ok || c.optedOut {
		return kube.Resources{}, false
	}
	return amountsOf(n.size, r), n.holds[r]
}

// noteOf returns the note of a container. A node pool without a note of its own uses the note for the whole DaemonSet.
func (c *controller) noteOf(container string) (note, bool) {
	if n, ok := c.notes[c.poolNotePrefix+container]; ok {
		return n, true
	}
	n, ok := c.notes[kube.NotePrefix+container]
	return n, ok
}

var containerResources = []size.Resource{size.CPU, size.Memory}

// amountsOf returns only the request and the limit of one resource.
func amountsOf(all kube.Resources, r size.Resource) kube.Resources {
	return withAmounts(kube.Resources{}, r, all)
}

// withAmounts returns all, with the request and the limit of the resource r replaced by those in from.
func withAmounts(all kube.Resources, r size.Resource, from kube.Resources) kube.Resources {
	if r == size.CPU {
		all.CPURequest, all.CPULimit = from.CPURequest, from.CPULimit
	} else {
		all.MemoryRequest, all.MemoryLimit = from.MemoryRequest, from.MemoryLimit
	}
	return all
}

// setAllocationLocked records a service's allocation, and queues it if it has changed. Only the queued copy has the origin of the change.
// If the recorded one had it too, each periodic repeat would look like another change by a person.
func (s *source) setAllocationLocked(set *serviceSet, a *tidemarkv1.Allocation, ref kube.Ref, poolPart *part) {
	known := set.services[a.GetService()]
	if known == nil {
		known = &service{}
		set.services[a.GetService()] = known
	}
	top, replicas := poolPart.top, poolPart.replicas
	if !known.isReported || !proto.Equal(known.allocation, a) {
		// If an earlier report is still queued, this one replaces it. It inherits the origin and the time, unless the size has changed
		// again.
		report, waiting := proto.CloneOf(a), s.unsent[a.GetService()]
		report.Origin, report.ChangeTime = waiting.GetOrigin(), waiting.GetChangeTime()
		if known.allocation != nil && !kube.ResourcesOfService(a).Matches(known.allocation) {
			report.Origin, report.ChangeTime = top.originOfSize(known, a, replicas), known.changeTime(replicas)
		}
		// A workload that runs jobs counts as asleep only minSleep after its last run. The change is dated back to the end of that run, or
		// else the minutes in between would look like missing data.
		if ended := s.cluster.lastRun[ref]; a.GetAsleep() && known.allocation.GetSize().GetReplicas() > 0 && ended.After(known.changed) {
			report.ChangeTime = timestamppb.New(ended)
		}
		s.unsent[a.GetService()] = report
		if known.isReported || !kube.ResourcesOfService(a).Matches(known.allocation) || !proto.Equal(known.allocation.GetSize(), a.GetSize()) {
			known.changed = time.Now() // The first report after a start is no change if it only repeats what the server had.
		}
	}
	// Remember the template while the pods have its amounts or the note's. If the template differs later, somebody has edited it.
	for _, r := range containerResources {
		if template, isFollowed := top.templateOf(a, r); isFollowed || top.hasNoted(a, r) || !known.isReported {
			known.template = withAmounts(known.template, r, template)
		}
	}
	declared, _ := top.declared(a.GetWorkload().GetContainer())
	known.allocation, known.isReported, known.declared = a, true, declared.Resources
}

// changeTime returns when the last pod got the new size. The present time would not do. A pod's status may show a resize only together with
// the next OOM kill, so the new limit would be dated after that kill. The server would then not count the kill at the new limit.
func (known *service) changeTime(replicas []*replica) *timestamppb.Timestamp {
	var latest time.Time
	for _, r := range replicas {
		latest = slices.MaxFunc([]time.Time{latest, r.created, r.resized}, time.Time.Compare)
	}
	earliest := known.changed.Add(time.Second) // It must not come before the previous report.
	switch {
	case !latest.Before(earliest):
		return timestamppb.New(latest)
	// The resize and the previous report are only seconds apart (slowResize). That happens if an OOM kill has changed a label, and the
	// agent has resized the pod at once. The new size is dated just after that report.
	case known.changed.Sub(latest) < slowResize && earliest.Before(time.Now()):
		return timestamppb.New(earliest)
	default:
		return timestamppb.Now()
	}
}

// originOfSize tells who gave a service its new size. If a pod was resized in place to that size, the field manager of the resize decides,
// and the agent wins over others. A resize that only ended a startup boost (extra CPU for the start) does not count. Otherwise the size
// came with new pods, and CPU and memory are each compared with the template.
func (c *controller) originOfSize(known *service, a *tidemarkv1.Allocation, replicas []*replica) tidemarkv1.SizeOrigin {
	hasSize := func(candidate kube.Container) bool {
		return candidate.Name == a.GetWorkload().GetContainer() && candidate.Matches(a)
	}
	resizer := ""
	for _, r := range replicas {
		if resizer != kube.AgentFieldManager && r.resizer != "" && !r.onlyBoosted && slices.ContainsFunc(r.toPod().Containers, hasSize) {
			resizer = r.resizer
		}
	}
	if resizer != "" && resizer != kube.AgentFieldManager {
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	}
	if resizer != "" || !known.isReported {
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	}
	cpu, memory := c.originOf(known, a, size.CPU), c.originOf(known, a, size.Memory)
	isUnchanged := func(r size.Resource) bool {
		return amountsOf(kube.ResourcesOfService(a), r) == amountsOf(kube.ResourcesOfService(known.allocation), r)
	}
	switch {
	case isUnchanged(size.Memory):
		return cpu
	case isUnchanged(size.CPU), cpu == memory, memory == tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER:
		return memory
	default:
		// Both resources have changed, for different reasons, but a size has only one origin. With the origin of the CPU, a person would
		// seem to have chosen memory that has only fallen back to the template. So the origin is left open, and the server judges each
		// resource by its history.
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	}
}

// originOf tells who gave new pods their amounts of one resource.
func (c *controller) originOf(known *service, a *tidemarkv1.Allocation, r size.Resource) tidemarkv1.SizeOrigin {
	// known.template is what the template said when the pods last had its amounts or the note's. If template differs, it has been edited.
	template, isFollowed := c.templateOf(a, r)
	switch {
	case !isFollowed, a.GetAsleep() && c.hasNoted(a, r): // The amounts are not from the template.
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	case template != amountsOf(known.template, r) && c.templateByAgent: // The agent has edited the template.
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	case template != amountsOf(known.template, r): // Somebody else has edited it.
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	case c.hasNoted(a, r): // The note has these amounts too, so the agent may have chosen them.
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	default:
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE
	}
}

// declared returns a container of the template. The controller is nil for a custom resource.
func (c *controller) declared(name string) (_ kube.Container, ok bool) {
	if c == nil {
		return kube.Container{}, false
	}
	i := slices.IndexFunc(c.template, func(c kube.Container) bool { return c.Name == name })
	if i < 0 {
		return kube.Container{}, false
	}
	return c.template[i], true
}

// templateOf returns the template's request and limit of one resource for a service's container, and whether the service has those amounts.
func (c *controller) templateOf(a *tidemarkv1.Allocation, r size.Resource) (template kube.Resources, isFollowed bool) {
	declared, ok := c.declared(a.GetWorkload().GetContainer())
	template = amountsOf(declared.Resources, r)
	return template, ok && follows(kube.ResourcesOfService(a), template)
}

// hasNoted reports whether a service's request and limit of a resource are those in the agent's note.
func (c *controller) hasNoted(a *tidemarkv1.Allocation, r size.Resource) bool {
	declared, ok := c.declared(a.GetWorkload().GetContainer())
	if !ok {
		return false
	}
	noted, ok := c.notedAmounts(declared, r)
	noted.MemoryRequest, noted.MemoryLimit = kube.WithoutNudges(noted.MemoryRequest), kube.WithoutNudges(noted.MemoryLimit)
	return ok && noted == amountsOf(kube.ResourcesOfService(a), r)
}

// follows reports whether a container has the resources of a template. A LimitRange may fill in what that leaves out.
func follows(actual, template kube.Resources) bool { return actual == filled(template, actual) }

// filled returns a template's resources, with defaults for what it leaves out.
func filled(template, defaults kube.Resources) kube.Resources {
	return kube.Resources{
		CPURequest: cmp.Or(template.CPURequest, defaults.CPURequest), MemoryRequest: cmp.Or(template.MemoryRequest, defaults.MemoryRequest),
		CPULimit: cmp.Or(template.CPULimit, defaults.CPULimit), MemoryLimit: cmp.Or(template.MemoryLimit, defaults.MemoryLimit),
	}
}

// awaitsAgent reports whether a pod has just started with the template's size, and the agent is about to give it the size in the note.
func (c *controller) awaitsAgent(p kube.Pod) bool {
	return c != nil && time.Since(p.Created) < agentGrace && slices.ContainsFunc(p.Containers, func(container kube.Container) bool {
		declared, ok := c.declared(container.Name)
		if !ok {
			return false
		}
		next := c.withNote(declared)
		// The lower memory needs a restart, so the agent does not give it to this pod, but only to the one that replaces it.
		if n, _ := c.noteOf(container.Name); n.needsRestart && next.MemoryRequest < declared.MemoryRequest {
			next.MemoryRequest, next.MemoryLimit = declared.MemoryRequest, declared.MemoryLimit
		}
		return follows(container.Resources, declared.Resources) && !follows(container.Resources, next)
	})
}
