package kubernetes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/internal/apiconv"
	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/labelname"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	// replacementGrace is how long a custom resource may be without pods before it counts as deleted.
	replacementGrace = 30 * time.Second
	// agentGrace is how long the agent has to resize a new pod before its size is reported.
	agentGrace = time.Minute
	// firstScrapeGrace is how long after the start the choice of a main container waits for usage.
	firstScrapeGrace = 5 * time.Second
)

// group is a main service with its sidecars, and the workloads that map to its name: one, unless they collide.
type group struct {
	workloads map[kube.Ref]*kube.Workload
	services  map[string]*service
}

type service struct {
	allocation *tidemarkv1.Allocation // replaced, never modified, as it may be on its way to the server
	changed    time.Time              // when the allocation was last replaced by a different one
	wasStored  bool                   // the server had it when the source started
	isReported bool                   // the allocation is from the cluster, not from the server
	template   kube.Resources         // what the template said when the pods last followed it, or when it was first seen
}

func (g *group) previous(name string) *tidemarkv1.Allocation {
	if known := g.services[name]; known != nil {
		return known.allocation
	}
	return nil
}

// staleGroupLocked returns a group, which it creates if needed, and marks it to be computed again.
func (s *source) staleGroupLocked(name string) *group {
	if s.groups[name] == nil {
		s.groups[name] = &group{workloads: map[kube.Ref]*kube.Workload{}, services: map[string]*service{}}
	}
	s.stale[name] = true
	return s.groups[name]
}

// remember takes sizes from the server. They tell the main containers, and what was deleted while the source was down.
func (s *source) remember(stored []*tidemarkv1.Allocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range stored {
		if a.GetWorkload() == nil || len(s.informersOf(a.GetWorkload().GetNamespace())) > 0 {
			main, _ := apiconv.MainService(a.GetService(), a.GetWorkload())
			s.staleGroupLocked(main).services[a.GetService()] = &service{allocation: a, changed: a.GetChangeTime().AsTime(), wasStored: true}
		}
	}
}

// refreshLocked brings the services up to date with the cluster, and queues the sizes that have changed.
func (s *source) refreshLocked() {
	// Informers go on syncing meanwhile, but a group must not be judged before all its workloads are in it.
	synced := map[string]bool{}
	for scope := range s.informers {
		if s.hasSynced(scope) {
			synced[scope] = true
		}
	}
	if len(synced) == 0 {
		return
	}
	isSynced := func(namespace string) bool { return len(synced) == len(s.informers) || synced[namespace] }
	for ref, changed := range s.cluster.changed {
		if isSynced(ref.Namespace) && !s.awaitsReplacementLocked(ref, changed) {
			s.nameLocked(ref)
			delete(s.cluster.changed, ref)
		}
	}
	for name := range s.stale {
		g := s.groups[name]
		if (len(g.workloads) > 0 || isSynced(g.namespace())) && !s.awaitsUsageLocked(name) {
			if isFinal := s.updateGroupLocked(name); isFinal {
				delete(s.stale, name)
			}
		}
	}
}

// namespace returns where the group's services were last seen, if that is known.
func (g *group) namespace() string {
	for _, known := range g.services {
		if w := known.allocation.GetWorkload(); w != nil {
			return w.GetNamespace()
		}
	}
	return ""
}

// awaitsReplacementLocked reports whether a custom resource has just lost its last pod, which is all that shows that it exists.
func (s *source) awaitsReplacementLocked(ref kube.Ref, changed time.Time) bool {
	return s.names[ref].isCustom && time.Since(changed) < replacementGrace && s.cluster.workload(ref) == nil
}

// awaitsUsageLocked reports whether the first scrape may still help to choose a main container.
func (s *source) awaitsUsageLocked(name string) bool {
	g := s.groups[name]
	if time.Since(s.started) > firstScrapeGrace || g.previous(name).GetWorkload() != nil {
		return false
	}
	for ref := range g.workloads {
		for _, r := range s.cluster.liveReplicas(ref) {
			if k := s.cluster.kubelets[r.node]; len(r.containers) > 1 && r.node != "" && (k == nil || k.took == 0) {
				return true
			}
		}
	}
	return false
}

// naming says which group a workload is in.
type naming struct {
	group    string
	isCustom bool
}

// nameLocked moves a workload to the group of its service name, or removes it if it is gone.
func (s *source) nameLocked(ref kube.Ref) {
	if before, ok := s.names[ref]; ok {
		delete(s.staleGroupLocked(before.group).workloads, ref)
		delete(s.names, ref)
	}
	var warning error
	defer func() { s.Monitor.SetWarning(fmt.Sprint(ref), warning) }()
	w := s.cluster.workload(ref)
	if w == nil {
		return
	}
	description := apiconv.DescribeWorkload(w.ToAPI(""))
	name, err := w.ServiceName(s.serviceName)
	if err != nil {
		warning = fmt.Errorf("%s is left out, as --service-name fails for it: %w", description, err)
		return
	}
	s.names[ref] = naming{group: name, isCustom: s.cluster.controllers[ref] == nil}
	s.staleGroupLocked(name).workloads[ref] = w
}

// updateGroupLocked computes the services of a group. The result is not final while it leaves out a new pod.
func (s *source) updateGroupLocked(name string) (isFinal bool) {
	isFinal = true
	g := s.groups[name]
	current := map[string]bool{}
	w, conflict := kube.Resolve(slices.Collect(maps.Values(g.workloads)), g.previous(name))
	if w != nil {
		w, isFinal = s.withPodsLocked(*w, g)
		w.Labels = s.labelsLocked(w, g.previous(name))
		for _, a := range w.Allocations(name, g.previous) {
			a.Conflict, a.Source = conflict, s.name
			current[a.GetService()] = true
			s.setAllocationLocked(g, a, w.Ref)
		}
	}
	for service, known := range g.services {
		if a := known.allocation; !current[service] && a.GetSize().GetReplicas() > 0 && s.owns(g, a) {
			known.allocation = &tidemarkv1.Allocation{Service: service, Size: &tidemarkv1.Size{}, Workload: a.GetWorkload(), Source: s.name}
			known.isReported = false
			s.unsent[service] = known.allocation
		}
	}
	if len(g.workloads) == 0 {
		delete(s.groups, name)
	}
	return isFinal
}

// labelsLocked returns the labels of a workload's services. A custom resource keeps those that the source cannot see: its pods
// show only Tidemark's own, and it may have no pods.
func (s *source) labelsLocked(w *kube.Workload, previous *tidemarkv1.Allocation) map[string]string {
	isSame := previous.GetWorkload() == nil || apiconv.SameWorkload(previous.GetWorkload(), w.ToAPI(""))
	if !s.names[w.Ref].isCustom || !isSame {
		return clickhouse.UsableLabels(w.Labels)
	}
	labels := map[string]string{}
	hasPods := len(s.cluster.liveReplicas(w.Ref)) > 0
	for name, value := range previous.GetLabels() {
		if !hasPods || !strings.HasPrefix(name, labelname.OwnPrefix) {
			labels[name] = value
		}
	}
	maps.Copy(labels, w.Labels)
	return clickhouse.UsableLabels(labels)
}

// owns reports whether a service is known to be in this cluster. Others are not the source's to delete.
func (s *source) owns(g *group, a *tidemarkv1.Allocation) bool {
	for _, w := range g.workloads {
		if apiconv.SameWorkload(w.ToAPI(""), a.GetWorkload()) {
			return true
		}
	}
	ours, _, _ := strings.Cut(s.name, namespacesSeparator)
	theirs, _, _ := strings.Cut(a.GetSource(), namespacesSeparator)
	return ours == theirs || s.ClusterName != "" && a.GetWorkload().GetCluster() == s.ClusterName
}

// withPodsLocked adds its pods to a workload. Between a pod and its successor the sizes stay as they were, and before the first
// pod they are the template's.
func (s *source) withPodsLocked(w kube.Workload, g *group) (_ *kube.Workload, hasAll bool) {
	top, replicas := s.cluster.controllers[w.Ref], s.cluster.liveReplicas(w.Ref)
	for _, r := range replicas {
		if p := r.toPod(); !top.awaitsAgent(p) {
			w.Pods = append(w.Pods, p)
		}
	}
	hasAll = len(w.Pods) == len(replicas)
	if len(w.Pods) > 0 {
		return &w, hasAll
	}
	var containers []kube.Container
	for _, known := range g.services {
		if a := known.allocation; a.GetSize().GetReplicas() > 0 && a.GetWorkload().GetUid() == w.UID {
			containers = append(containers, kube.Container{Name: a.GetWorkload().GetContainer(), Resources: resourcesOf(a)})
		}
	}
	if top != nil && len(containers) == 0 {
		containers = top.template
	}
	w.Pods = []kube.Pod{{Containers: containers}}
	return &w, hasAll
}

func resourcesOf(a *tidemarkv1.Allocation) kube.Resources {
	return kube.Resources{
		CPURequest: int64(a.GetSize().GetCpuMillis()), MemoryRequest: a.GetSize().GetMemoryBytes(),
		CPULimit: int64(a.GetLimits().GetCpuMillis()), MemoryLimit: a.GetLimits().GetMemoryBytes(),
	}
}

// setAllocationLocked queues a size if it is news. Only that report has an origin, so that a repeat does not look like another
// change by a person.
func (s *source) setAllocationLocked(g *group, a *tidemarkv1.Allocation, ref kube.Ref) {
	known := g.services[a.GetService()]
	if known == nil {
		known = &service{}
		g.services[a.GetService()] = known
	}
	if !known.isReported || !proto.Equal(known.allocation, a) {
		report, waiting := proto.CloneOf(a), s.unsent[a.GetService()]
		report.Origin, report.ChangeTime = waiting.GetOrigin(), waiting.GetChangeTime()
		if known.allocation != nil && !resourcesOf(a).Matches(known.allocation) {
			report.Origin, report.ChangeTime = s.originLocked(known, a, ref), s.changeTimeLocked(known, ref)
		}
		s.unsent[a.GetService()], known.changed = report, time.Now()
	}
	if template, isFollowed := s.cluster.controllers[ref].templateOf(a); isFollowed || !known.isReported {
		known.template = template
	}
	known.allocation, known.isReported = a, true
}

// changeTimeLocked returns when the last pod got a new size. The status may show that only together with the next OOM kill, and
// the server counts no kill at a limit that is dated after it.
func (s *source) changeTimeLocked(known *service, ref kube.Ref) *timestamppb.Timestamp {
	var latest time.Time
	for _, r := range s.cluster.liveReplicas(ref) {
		latest = slices.MaxFunc([]time.Time{latest, r.created, r.resized}, time.Time.Compare)
	}
	if latest.Before(known.changed.Add(time.Second)) { // it must not come before the previous report
		return timestamppb.Now()
	}
	return timestamppb.New(latest)
}

// originLocked tells who gave a service its new size.
func (s *source) originLocked(known *service, a *tidemarkv1.Allocation, ref kube.Ref) tidemarkv1.SizeOrigin {
	hasSize := func(c kube.Container) bool { return c.Name == a.GetWorkload().GetContainer() && c.Matches(a) }
	resizer := ""
	for _, r := range s.cluster.liveReplicas(ref) {
		if resizer != agentFieldManager && r.resizer != "" && slices.ContainsFunc(r.toPod().Containers, hasSize) {
			resizer = r.resizer
		}
	}
	top := s.cluster.controllers[ref]
	template, isFollowed := top.templateOf(a)
	switch {
	case resizer != "" && resizer != agentFieldManager:
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	case resizer != "" || !isFollowed || !known.isReported:
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	case template == known.template:
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE
	case top.templateByAgent:
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED
	default:
		return tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER
	}
}

// templateOf returns a service's resources in the template, and whether it has them. The controller is nil for a custom resource.
func (c *controller) templateOf(a *tidemarkv1.Allocation) (template kube.Resources, isFollowed bool) {
	if c == nil {
		return template, false
	}
	i := slices.IndexFunc(c.template, func(c kube.Container) bool { return c.Name == a.GetWorkload().GetContainer() })
	if i < 0 {
		return template, false
	}
	return c.template[i].Resources, follows(resourcesOf(a), c.template[i].Resources)
}

// follows reports whether a container has the resources of a template. A LimitRange may fill in what that leaves out.
func follows(has, template kube.Resources) bool {
	return has == kube.Resources{
		CPURequest: cmp.Or(template.CPURequest, has.CPURequest), MemoryRequest: cmp.Or(template.MemoryRequest, has.MemoryRequest),
		CPULimit: cmp.Or(template.CPULimit, has.CPULimit), MemoryLimit: cmp.Or(template.MemoryLimit, has.MemoryLimit),
	}
}

// awaitsAgent reports whether a pod has just started with the template's size, and is about to get the noted one.
func (c *controller) awaitsAgent(p kube.Pod) bool {
	return c != nil && time.Since(p.Created) < agentGrace && slices.ContainsFunc(p.Containers, func(container kube.Container) bool {
		n, ok := c.notes[container.Name]
		return ok && follows(container.Resources, n.template) && !follows(container.Resources, n.size)
	})
}

// serviceOfLocked returns the service of a container, or nil if it has none, or has lost its name to another workload.
func (s *source) serviceOfLocked(r *replica, container int) *service {
	ref, _ := s.cluster.workloadOf(r.controller.Ref)
	name, ok := s.names[ref]
	if !ok {
		return nil
	}
	g := s.groups[name.group]
	for _, known := range g.services {
		if w := known.allocation.GetWorkload(); known.isReported && w.GetContainer() == r.containers[container].Name && w.GetUid() == g.workloads[ref].UID {
			return known
		}
	}
	return nil
}

// repeatSizesLocked queues all sizes again, except those that may be out of date.
func (s *source) repeatSizesLocked() {
	for _, g := range s.groups {
		for name, known := range g.services {
			if known.isReported && s.unsent[name] == nil && !s.isOutdated(known.allocation.GetWorkload().GetNamespace()) {
				s.unsent[name] = known.allocation
			}
		}
	}
}
