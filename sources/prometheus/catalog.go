package prometheus

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"text/template"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file decides which service each container in Prometheus belongs to. A service is one container of one workload, with all its
// replicas. A fleet is the workloads that Prometheus shows between two times. It is either the present one, or a past one (isHistory) that
// the import reads to give the services a history.
//
// assign fills in the services of a fleet, in these steps:
//  1. It names each workload by --service-name.
//  2. It gives workloads without pods their stored sizes (addPodsFromStoredSizesLocked).
//  3. It chooses one workload for each name (resolveLocked). If several compete for a name, that is a conflict.
//  4. It adds the services of the chosen workload, and maps the containers of its pods to them (addServicesLocked).
//  5. In a past fleet, it also maps the containers of workloads that had the name earlier (addPredecessors).
//
// Another source, usually the Kubernetes source, may have stored a service of the same name. While that source is responsible for the
// service, the service is foreign (isForeign). If both sources mean the same workload, the service is also shared (isShared): this source
// then leaves the present sizes and OOM kills to the other one. If they mean different workloads, that is a conflict too.
//
// The rest of the catalog remembers the newest size of each service. A size (model.Service) is a stored record of the requests, limits,
// replicas and labels from some time on. A deletion is stored as a size whose Exists method returns false. A component is a process that
// reports its status to the server, such as another source.

const (
	// maxOutage is how long Prometheus may have no series of a cluster before its workloads give up their names to those of other clusters.
	maxOutage = time.Hour
	// deletionDelay is how long Prometheus may still show a service that another source has deleted.
	deletionDelay = 2 * minLookback
)

// service is a container of a workload.
type service struct {
	model.Service
	workload       *workload       // for a node pool, its part of the DaemonSet
	whole          *service        // for a node pool, the service of the whole DaemonSet; otherwise nil
	hasOtherSource bool            // another source reports its sizes and kills
	collides       bool            // another workload has its name, so its usage is not read
	missing        []missingSeries // the series that Prometheus lacks for it, which may stop its scale-downs

	// releaseChanges say which versions of the pod template ran, and from when, within the span that is being read. The first entry was in
	// force at the time up to which sizes have been queued. Most services have none.
	releaseChanges []releaseChange
}

// catalog maps containers to services. It remembers what is stored, and which other sources are alive. It is safe for concurrent
// use, but only one goroutine may call refresh.
type catalog struct {
	source    string             // our own name
	template  *template.Template // from --service-name
	poolLabel string             // the node label that names node pools, if one is configured
	sizesTime time.Time          // of the newest size that was read

	mu          sync.Mutex
	sizes       map[string]model.Service         // the newest of each service, stored or about to be
	unconfirmed map[string]bool                  // services whose newest size has not been read back from storage yet
	imported    map[string]model.Service         // the newest that the import has found of each service; nil without an import
	others      map[string]*tidemarkv1.Component // the other components that are alive, by name
	present     *fleet                           // the newest fleet; past workloads get the service names that it has
	clusterSeen map[string]time.Time             // when Prometheus last had series of each cluster
	exported    map[exportedLabel]bool           // labels that kube-state-metrics has exported since the source started

	nodeLabels     map[string]string // by DaemonSet's service: the label for node pools in its policy, or ""
	nodeLabelsRead time.Time
}

func newCatalog(source string, name *template.Template, poolLabel string) *catalog {
	c := &catalog{source: source, template: name, poolLabel: poolLabel, exported: map[exportedLabel]bool{}}
	c.reset()
	return c
}

// reset forgets everything that has a time, so that reading can start over. No refresh may be under way.
func (c *catalog) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sizesTime, c.sizes, c.unconfirmed, c.imported = time.Time{}, map[string]model.Service{}, map[string]bool{}, nil
	c.present, c.clusterSeen = &fleet{}, map[string]time.Time{}
}

// refresh reads the sizes that any source has stored since the last call, and which components are alive.
func (c *catalog) refresh(ctx context.Context, from store) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	sizes, err := from.Services(ctx, c.sizesTime)
	if err != nil {
		return err
	}
	components, err := from.Components(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range sizes {
		c.sizes[s.Name], c.sizesTime = s, later(c.sizesTime, s.Time)
		delete(c.unconfirmed, s.Name)
	}
	known := c.others
	c.others = map[string]*tidemarkv1.Component{}
	// The list of components could not be read, and an OOM kill must not wait for it. So every other source that is known counts as alive.
	// Otherwise this source would take over or delete their services.
	if err != nil {
		maps.Copy(c.others, known)
		for _, s := range c.sizes {
			isOfAnother := s.Source != "" && s.Source != c.source
			if isOfAnother && c.others[s.Source] == nil {
				c.others[s.Source] = &tidemarkv1.Component{Name: s.Source}
			}
		}
	}
	for _, component := range components {
		if component.GetName() != c.source && model.IsAlive(component) {
			c.others[component.GetName()] = component
		}
	}
	return nil
}

// forgetDeleted frees what is known of deleted services. read is the time up to which Prometheus has been read. At first only the time of
// the deletion is kept, because an OOM kill that is found late comes with a size from before the deletion. Once no such kill can be
// reported any more (maxKillAge), the entry is removed.
func (c *catalog) forgetDeleted(read time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, s := range c.sizes {
		switch age := read.Sub(s.Time); {
		case s.Exists() || c.unconfirmed[name]:
		case age > maxKillAge:
			delete(c.sizes, name)
		case age > deletionDelay:
			c.sizes[name] = model.Service{Name: name, Time: s.Time}
		}
	}
}

// size returns the newest size of a service, or the zero value.
func (c *catalog) size(name string) model.Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sizes[name]
}

// setSize makes a size the newest of its service, and returns it with its time: since, or just after the previous size.
func (c *catalog) setSize(s model.Service, since time.Time) model.Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous := c.sizes[s.Name].Time
	// A time that was read back from storage may be up to a second too early, and the new size has to sort after the real one.
	if !c.unconfirmed[s.Name] {
		previous = previous.Add(time.Second)
	}
	s.Time = later(since, previous.Add(time.Millisecond))
	c.sizes[s.Name], c.unconfirmed[s.Name] = s, true
	if c.imported != nil { // Another source may take the service over during the import, which then continues from this size.
		c.imported[s.Name] = s
	}
	return s
}

// beginImport makes the catalog keep the newest imported size of each service apart from the stored one, until endImport. The import needs
// that for the services of other sources, whose stored sizes are newer than all that it finds.
func (c *catalog) beginImport() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.imported = map[string]model.Service{}
}

func (c *catalog) endImport() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.imported = nil
}

// sizeBefore returns the size that the next queued size of a service will follow. That is the newest stored one, or the newest imported one
// if another source reports the service.
func (c *catalog) sizeBefore(s *service) model.Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.hasOtherSource {
		return c.imported[s.Name]
	}
	return c.sizes[s.Name]
}

// setImportedSize is like setSize, for a past size of a service that another source reports. It may only be called during an import.
func (c *catalog) setImportedSize(s model.Service, since time.Time) model.Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.Time = later(since, c.imported[s.Name].Time.Add(time.Millisecond))
	c.imported[s.Name] = s
	return s
}

// missingFrom returns the stored services that a fleet does not have, and that no other source looks after.
func (c *catalog) missingFrom(f *fleet) []model.Service {
	c.mu.Lock()
	defer c.mu.Unlock()
	var missing []model.Service
	for name, s := range c.sizes {
		owner := c.others[s.Source]
		isUnclaimed := owner == nil || owner.GetStopped()
		isGone := s.Exists() && f.services[name] == nil
		if isGone && isUnclaimed {
			missing = append(missing, s)
		}
	}
	return missing
}

func (c *catalog) isOwn(s model.Service) bool { return s.Workload != nil && s.Source == c.source }

// isForeign reports whether a service belongs to another source. A service that the other source has deleted stays its own for
// deletionDelay, or this source would bring it back from old series.
func (c *catalog) isForeign(s model.Service) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isForeignLocked(s)
}

func (c *catalog) isForeignLocked(s model.Service) bool {
	owner := c.others[s.Source]
	switch {
	case owner == nil:
		return false
	case !s.Exists():
		return time.Since(s.Time) < deletionDelay
	case !owner.GetStopped():
		return true
	// The other source has stopped. If it is the Kubernetes source, which alone reports the UIDs of workloads, it keeps its services.
	// Otherwise it read Prometheus, and was probably this very source under an earlier URL. So its services are taken over, unless they are
	// in a conflict.
	default:
		return s.Workload.GetUid() != "" || s.Conflict != ""
	}
}

// anyStored reports whether the stored size of any present service meets a condition.
func (c *catalog) anyStored(condition func(model.Service) bool) bool {
	for name := range c.getPresent().services {
		if condition(c.size(name)) {
			return true
		}
	}
	return false
}

func (c *catalog) getPresent() *fleet {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.present
}

func (c *catalog) setPresent(f *fleet) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.present = f
	for cluster := range f.clusters {
		c.clusterSeen[cluster] = f.to
	}
	maps.DeleteFunc(c.clusterSeen, func(_ string, seen time.Time) bool { return f.to.Sub(seen) > maxOutage })
}

// assign finds the services of a fleet. It names each workload, chooses one workload for each name, and fills f.services and f.byContainer.
// Workloads that cannot be named go into f.unnamed.
func (c *catalog) assign(f *fleet) {
	f.services, f.byContainer, f.unnamed = map[string]*service{}, map[containerID]*service{}, nil
	byName := map[string][]*kube.Workload{}
	for _, w := range f.workloads {
		name, err := w.ServiceName(c.template)
		if err == nil {
			w.name = name
			byName[name] = append(byName[name], &w.Workload)
		} else if w.exists {
			f.unnamed = append(f.unnamed, model.DescribeWorkload(w.ToAPI("")))
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.Copy(c.exported, f.exported)
	c.addPodsFromStoredSizesLocked(f)
	for name, candidates := range byName {
		if chosen, conflict := c.resolveLocked(f, name, candidates); chosen != nil {
			c.addServicesLocked(f, name, f.workloads[chosen.Ref], conflict)
			f.addPredecessors(name, candidates)
		}
	}
}

// addPodsFromStoredSizesLocked gives each workload without live pods a made-up pod, which has the stored sizes of its services. Prometheus
// has no series of a pod template, so nothing else tells the size of such a workload. A pod that has ended is used instead if it is newer
// than a stored size, or if a service is not stored as asleep (without replicas) yet.
func (c *catalog) addPodsFromStoredSizesLocked(f *fleet) {
	stored := map[*workload][]model.Service{}
	for _, s := range c.sizes {
		if c.imported != nil && c.isForeignLocked(s) { // Its present size says nothing about its past.
			s = c.imported[s.Name]
		}
		w := f.find(s.Workload)
		if w == nil || !s.Exists() || model.IsPool(s.Labels) {
			continue
		}
		if w.exists && !w.hasLivePods {
			stored[w] = append(stored[w], s)
		}
	}
	for w, services := range stored {
		// The workload has no live pods, so w.Pods[0] has ended. Keep that pod if it tells more than the stored sizes.
		if len(w.Pods) > 0 && slices.ContainsFunc(services, func(s model.Service) bool { return !s.Asleep || w.Pods[0].Created.After(s.Time) }) {
			continue
		}
		var recalled kube.Pod
		for _, s := range services {
			recalled.Containers = append(recalled.Containers, kube.Container{Name: s.Workload.GetContainer(), Resources: kube.Resources{
				CPURequest: s.Size.CPUMillis, MemoryRequest: s.Size.MemoryBytes, CPULimit: s.Limits.CPUMillis, MemoryLimit: s.Limits.MemoryBytes,
			}})
		}
		w.Pods, w.storedService = []kube.Pod{recalled}, &services[0]
	}
}

// resolveLocked returns the workload that gets a name, if any, and a description of the conflict if other candidates have that name too.
// The first of these cases decides:
//   - The fleet is a past one, and the name is in use today. The choice follows the workload that has the name today.
//   - The Kubernetes source reports the service for one of the candidates. That candidate is chosen.
//   - The stored service is in a conflict, and its cluster has lately vanished from Prometheus. No workload is chosen.
//   - Otherwise kube.Resolve chooses. Deleted workloads are candidates only if no other is left.
func (c *catalog) resolveLocked(f *fleet, name string, candidates []*kube.Workload) (chosen *kube.Workload, conflict string) {
	only := func(keep func(*kube.Workload) bool) []*kube.Workload {
		return slices.DeleteFunc(slices.Clone(candidates), func(w *kube.Workload) bool { return !keep(w) })
	}
	same := func(other *tidemarkv1.Workload) []*kube.Workload {
		return only(func(w *kube.Workload) bool { return model.SameWorkload(w.ToAPI(""), other) })
	}
	if present := c.present.services[name]; f.isHistory && present != nil {
		// The history belongs to the name. For example, if each release is a Deployment of its own, such as web-v1 and web-v2, and
		// --service-name calls both web, then the past of web-v1 counts for web-v2. During a conflict, only the very same workload counts.
		presentRef := present.workload.Ref
		if present.Conflict == "" {
			chosen, _ = kube.Resolve(only(func(w *kube.Workload) bool { return isPredecessor(w.Ref, presentRef) }), c.previousLocked(name))
		} else {
			chosen, _ = kube.Resolve(same(present.Workload), nil)
		}
		return chosen, present.Conflict
	}
	if existing := only(func(w *kube.Workload) bool { return f.workloads[w.Ref].exists }); len(existing) > 0 {
		candidates = existing
	}
	stored := c.sizes[name]
	isOfKubernetesSource := c.isForeignLocked(stored) && stored.Workload.GetUid() != ""
	if matching := same(stored.Workload); isOfKubernetesSource && len(matching) == 1 {
		return matching[0], stored.Conflict // the Kubernetes source knows better, as it sees which workloads opt out
	}
	cluster := stored.Workload.GetCluster()
	_, wasSeen := c.clusterSeen[cluster]
	hasOutage := wasSeen && !f.clusters[cluster]
	if hasOutage && stored.Conflict != "" {
		return nil, "" // The other workload's cluster is only missing from Prometheus, so the conflict goes on.
	}
	return kube.Resolve(candidates, c.previousLocked(name))
}

// previousLocked returns the stored allocation of a service. For a service that is in the present fleet and belongs to no other source, the
// workload and container are the present ones, even if those are not stored yet.
func (c *catalog) previousLocked(name string) *tidemarkv1.Allocation {
	stored := c.sizes[name]
	if present := c.present.services[name]; present != nil && !c.isForeignLocked(stored) {
		stored.Workload = present.Workload
	}
	return model.ServiceToAPI(stored)
}

// addServicesLocked adds the services of a workload to a fleet: those of its main container, its sidecars and its node pools.
func (c *catalog) addServicesLocked(f *fleet, name string, w *workload, conflict string) {
	stored := c.sizes[name]
	// Another source may have stored this name. If that is for the same workload (shared), this source only adds usage. If it is for a
	// different workload, the two sources are in conflict, and reporter is the source that has found the conflict. A service that the other
	// source has deleted still takes the name if it was for this same workload.
	isTaken := stored.Exists() || isShared(stored, w)
	hasOtherSource := c.isForeignLocked(stored) && isTaken
	reporter := ""
	if hasOtherSource && !isShared(stored, w) {
		conflict, reporter = model.DescribeConflict(c.source, stored.Workload, stored.Source, w.ToAPI(""), c.source), c.source
		if w.Replicas == 0 && !w.RunsJobs() { // A workload that is scaled to zero gives up the name.
			w.exists = false
		}
	}
	if c.others[stored.Reporter()] != nil { // Only the source that has found a conflict can tell when it is over.
		conflict, reporter = stored.Conflict, stored.Reporter()
	}
	w.Labels = c.labelsLocked(f, w, stored)
	split := c.splitLocked(f, w, hasOtherSource)
	pools := c.poolsLocked(f, w, split)
	inPool := func(pool string) *kube.Workload { return &pools[pool].Workload }
	for _, allocation := range w.AllocationsByPool(name, c.previousLocked, split, inPool) {
		s := &service{Service: model.ServiceFromAPI(allocation), workload: w, hasOtherSource: hasOtherSource, collides: conflict != ""}
		if part := pools[s.Labels[labelname.NodePool]]; part != nil { // The service of the whole DaemonSet has been added before.
			s.workload, s.whole = part, f.services[model.WithoutPool(s.Name)]
		}
		s.Source, s.Conflict, s.ConflictReporter = c.source, cmp.Or(conflict, s.Conflict), reporter
		// If Prometheus has no series of limits, they are unknown, which differs from a container without limits.
		limitsKnown := f.limitsKnown[w.Cluster]
		if w.storedService != nil {
			limitsKnown = w.storedService.Limits.Known
		}
		if !limitsKnown {
			s.Limits = size.Limits{}
		}
		f.services[s.Name] = s
		if s.collides { // whichever workload keeps the name must not inherit the usage of the other
			continue
		}
		for _, id := range s.workload.pods {
			f.byContainer[containerID{id, s.Workload.GetContainer()}] = s
		}
	}
}

// isPredecessor reports whether a workload with the same service name as another one is that one, or an earlier release of it.
func isPredecessor(earlier, now kube.Ref) bool {
	isNeighbour := earlier.Cluster == now.Cluster && earlier.Namespace == now.Namespace
	return isNeighbour && earlier.Kind == now.Kind
}

// addPredecessors gives a service the history of all pods that had its name within the span, although their workload or their main
// container was called otherwise.
func (f *fleet) addPredecessors(name string, candidates []*kube.Workload) {
	main := f.services[name]
	if !f.isHistory || main == nil {
		return
	}
	if main.Conflict != "" {
		return // Nobody can tell whose history it is.
	}
	for _, w := range candidates {
		if !isPredecessor(w.Ref, main.workload.Ref) {
			continue
		}
		for _, id := range f.workloads[w.Ref].pods {
			f.attribute(id, f.pods[id].containerList(), main)
			for _, containers := range f.pods[id].earlier {
				f.attribute(id, containers, main)
			}
		}
	}
}

// attribute assigns the containers of a past pod to a main service and to the services of its sidecars. A container that already belongs to
// the service of a DaemonSet's node pool stays there.
func (f *fleet) attribute(id podID, containers []kube.Container, main *service) {
	if len(containers) == 0 {
		return
	}
	mainContainer := main.Workload.GetContainer()
	if !slices.ContainsFunc(containers, func(c kube.Container) bool { return c.Name == mainContainer }) {
		mainContainer = kube.MainContainer(containers)
	}
	for _, c := range containers {
		isInPool := f.byContainer[containerID{id, c.Name}] != nil && f.byContainer[containerID{id, c.Name}].whole != nil
		if sidecar := f.services[main.Name+":"+c.Name]; sidecar != nil && !isInPool {
			f.byContainer[containerID{id, c.Name}] = sidecar
		}
	}
	if f.byContainer[containerID{id, mainContainer}] == nil {
		f.byContainer[containerID{id, mainContainer}] = main
	}
}

// isShared reports whether a service that another source has stored is for this very workload, so that the two sources do not conflict.
// Both must name the same workload. That is enough if the other source is the Kubernetes source, whose workloads have a UID. If it reads
// Prometheus too, both must also give the cluster the same name. A stored service that names no workload counts as shared.
func isShared(stored model.Service, w *workload) bool {
	sameCluster := w.Cluster != "" && w.Cluster == stored.Workload.GetCluster()
	if stored.Workload == nil {
		return true
	}
	if !model.SameWorkload(stored.Workload, w.ToAPI("")) {
		return false
	}
	return sameCluster || stored.Workload.GetUid() != ""
}
