package kubernetes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// This file turns the workloads of the cluster into services. A service is one container of one workload, with all its replicas. The main
// container has the name that --service-name gives the workload, such as prod/web, and a sidecar adds its own name, as in prod/web:proxy.
// What the source reports of a service is an Allocation: its size, its workload and its labels.
//
// A service set holds the services that share one name, here prod/web and prod/web:proxy. refreshLocked updates them in two steps:
//  1. Each workload that informers have marked in cluster.changed is named (nameLocked). That puts it into the service set of its name, and
//     marks the set in s.stale.
//  2. The services of each stale set are computed again (updateSetLocked). Those that differ or are gone are queued in s.unsent.
//
// A workload or a set that is not ready keeps its mark, and the next call tries again. Both steps wait for the informers to sync. Step 1
// also waits for the next pod of a custom resource (awaitsReplacementLocked). Step 2 also waits for the first usage after the source's
// start (awaitsUsageLocked), and briefly for optional watches that lag (awaitsWatchesLocked).

const (
	// replacementGrace is how long a custom resource may be without pods before it counts as deleted.
	replacementGrace = 30 * time.Second
	// firstScrapeGrace is how long after the start the choice of a main container waits for usage.
	firstScrapeGrace = 5 * time.Second
)

// serviceSet holds the services that come from one name: that of the main container, those of its sidecars, and for a DaemonSet those of
// its node pools. It normally has one workload. It has several if --service-name gives them the same name, which is a conflict.
type serviceSet struct {
	workloads map[kube.Ref]*kube.Workload
	services  map[string]*service

	// These are about a DaemonSet.
	split         kube.Split // the node pools that are sized separately
	nodeLabel     *string    // the node label by which its policy tells pools apart, or ""; nil until the server has said
	nodeLabelRead time.Time

	behindSince time.Time // since when it has waited for a lagging watch, such as that of autoscalers; or zero
}

// service is what the source knows of one service.
type service struct {
	allocation *tidemarkv1.Allocation // replaced, never modified, as it may be on its way to the server
	changed    time.Time              // when the allocation was last replaced by a different one
	wasStored  bool                   // the server had it when the source started
	isReported bool                   // the allocation is from the cluster, not from the server
	// template is what the pod template said when the pods last matched it, separately for CPU and memory. Pods match if they have the
	// template's amounts, or those that Tidemark's agent has noted for new pods in an annotation. It starts as the template of the first
	// report. If a person edits the template from 1 core to 2, declared is 2 at once, but template stays 1 until the pods have 2. That
	// difference shows that the pods' new size comes from an edit.
	template kube.Resources
	declared kube.Resources // what the template said at the last update
	setting  *model.Setting // the memory that its program is configured to use, such as -Xmx, as last queued; or nil
}

// previous returns the allocation that was last reported or stored for a service of the set, or nil.
func (set *serviceSet) previous(name string) *tidemarkv1.Allocation {
	if known := set.services[name]; known != nil {
		return known.allocation
	}
	return nil
}

// setOf returns the name of a service's set.
func setOf(a *tidemarkv1.Allocation) string {
	main, _ := model.MainService(model.WholeService(a.GetService(), a.GetLabels()), a.GetWorkload())
	return main
}

// staleSetLocked returns a service set, which it creates if needed, and marks it to be computed again.
func (s *source) staleSetLocked(name string) *serviceSet {
	if s.sets[name] == nil {
		s.sets[name] = &serviceSet{workloads: map[kube.Ref]*kube.Workload{}, services: map[string]*service{}}
	}
	s.stale[name] = true
	return s.sets[name]
}

// addStoredSizes records the sizes that the server has when the source starts. They tell which container of each workload is the main one,
// and which services were deleted while the source was down.
func (s *source) addStoredSizes(stored []*tidemarkv1.Allocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range stored {
		// Skip the services in namespaces that this source does not watch.
		if a.GetWorkload() == nil || len(s.informersOf(a.GetWorkload().GetNamespace())) > 0 {
			s.staleSetLocked(setOf(a)).services[a.GetService()] = &service{allocation: a, changed: a.GetChangeTime().AsTime(), wasStored: true}
		}
	}
}

// refreshLocked brings the services up to date with the cluster, and queues the sizes that have changed.
func (s *source) refreshLocked() {
	s.checkWatchesLocked()
	s.markChangedNamespacesLocked()
	// The informers go on syncing while this function runs, so their state is read once, here. A service set must not be computed before
	// all its workloads are in it.
	synced, syncedJobs := map[string]bool{}, map[string]bool{}
	for scope := range s.informers {
		if s.hasSynced(scope) {
			synced[scope] = true
		}
		if s.hasSyncedJobs(scope) {
			syncedJobs[scope] = true
		}
	}
	if len(synced) == 0 {
		return
	}
	isSynced := func(namespace string, needsJobs bool) bool {
		// A scope is a watched namespace, or all namespaces. The namespace is covered if its own scope has synced, or all scopes have.
		covers := func(scopes map[string]bool) bool { return len(scopes) == len(s.informers) || scopes[namespace] }
		return covers(synced) && (!needsJobs || covers(syncedJobs))
	}
	s.cluster.endPauses()
	for ref, changed := range s.cluster.changed {
		if isSynced(ref.Namespace, s.cluster.runsJobs(ref)) && !s.awaitsReplacementLocked(ref, changed) {
			s.nameLocked(ref)
			delete(s.cluster.changed, ref)
		}
	}
	hasSignal := s.setsWithSignalsLocked()
	for name := range s.stale {
		set := s.sets[name]
		last := set.lastSeen()
		// The set has no workload, so its services would be deleted. But the informers may just not have shown the workload yet.
		if len(set.workloads) == 0 && !isSynced(last.GetWorkload().GetNamespace(), s.mayRunJobs(last)) {
			continue
		}
		if s.awaitsUsageLocked(name) {
			continue
		}
		if s.awaitsWatchesLocked(set) && !hasSignal[name] { // A signal, such as an OOM kill, must not wait for a lagging watch.
			continue
		}
		if isFinal := s.updateSetLocked(name); isFinal {
			delete(s.stale, name)
		}
	}
}

// lastSeen returns an allocation of the service set that names its workload, or nil.
func (set *serviceSet) lastSeen() *tidemarkv1.Allocation {
	for _, known := range set.services {
		if known.allocation.GetWorkload() != nil {
			return known.allocation
		}
	}
	return nil
}

// mayRunJobs reports whether a stored service may belong to a workload that runs Jobs. Such a service must not be taken for deleted until
// Jobs and CronJobs have been read, because nothing else may show that it exists.
func (s *source) mayRunJobs(a *tidemarkv1.Allocation) bool {
	switch a.GetWorkload().GetKind() {
	case "", "Deployment", "ReplicaSet", "StatefulSet", daemonSetKind:
		return false
	case cronJobKind:
		return true
	default:
		// This is a custom resource. Between two Jobs it would be stored as asleep (without replicas). If another source has stored it,
		// nothing is certain.
		return a.GetAsleep() || a.GetSource() != s.name
	}
}

// awaitsReplacementLocked reports whether a custom resource has only just lost its last pod or Job. Those are all that shows that the
// resource exists, so the source waits for new ones before it takes the resource for deleted.
func (s *source) awaitsReplacementLocked(ref kube.Ref, changed time.Time) bool {
	isRecent := time.Since(changed) < replacementGrace || s.cluster.pausing[ref]
	return s.names[ref].isCustom && isRecent && s.cluster.workload(ref) == nil
}

// awaitsUsageLocked reports whether a new service set should wait for the first scrape of a kubelet. If a pod has several containers, their
// usage helps to choose the main one. It waits only just after the source's start.
func (s *source) awaitsUsageLocked(name string) bool {
	set := s.sets[name]
	if time.Since(s.started) > firstScrapeGrace || set.previous(name).GetWorkload() != nil {
		return false
	}
	for ref := range set.workloads {
		for _, r := range s.cluster.liveReplicas(ref) {
			if k := s.cluster.kubelets[r.node]; len(r.containers) > 1 && r.node != "" && (k == nil || k.took == 0) {
				return true // The pod's node has not been scraped yet.
			}
		}
	}
	return false
}

// naming says which service set a workload is in.
type naming struct {
	set      string
	isCustom bool // the workload is a custom resource
}

// nameLocked computes the service name of a workload, and moves the workload to the service set of that name. It removes the workload from
// its set if it no longer exists.
func (s *source) nameLocked(ref kube.Ref) {
	if before, ok := s.names[ref]; ok {
		delete(s.staleSetLocked(before.set).workloads, ref)
		delete(s.names, ref)
	}
	var warning error
	defer func() { s.Monitor.SetWarning(fmt.Sprint(ref), warning) }()
	w := s.cluster.workload(ref)
	if w == nil {
		delete(s.cluster.lastRun, ref)
		delete(s.cluster.pausing, ref)
		return
	}
	description := model.DescribeWorkload(w.ToAPI(""))
	name, err := w.ServiceName(s.serviceName)
	if err != nil {
		warning = fmt.Errorf("%s is left out, as --service-name fails for it: %w", description, err)
		return
	}
	s.names[ref] = naming{set: name, isCustom: s.cluster.controllers[ref] == nil}
	s.staleSetLocked(name).workloads[ref] = w
}

// updateSetLocked computes the services of a service set, and queues the deletion of those that no longer exist. isFinal is false if the
// set has to be computed again soon, because a new pod was left out or has yet to show its usage.
func (s *source) updateSetLocked(name string) (isFinal bool) {
	isFinal = true
	set := s.sets[name]
	var exists map[string]bool
	// If several workloads have this name, one of them is chosen, and conflict describes the others.
	w, conflict := kube.Resolve(slices.Collect(maps.Values(set.workloads)), set.previous(name))
	if w != nil {
		exists, isFinal = s.updateServicesLocked(name, w, conflict)
		if w.Kind == daemonSetKind {
			s.daemonSets[name] = true
		}
	}
	for service, known := range set.services {
		if a := known.allocation; !exists[service] && kube.Exists(a) && s.owns(set, a) {
			// An empty size tells the server that the service is deleted.
			known.allocation = &tidemarkv1.Allocation{Service: service, Size: &tidemarkv1.Size{}, Workload: a.GetWorkload(), Source: s.name}
			known.isReported = false
			s.unsent[service] = known.allocation
		}
	}
	if len(set.workloads) == 0 {
		delete(s.sets, name)
	}
	return isFinal
}

// updateServicesLocked computes the services of a workload, including those of its node pools, and returns their names. w comes without its
// pods, which are added here. isFinal is false if a new pod was left out or has yet to show its usage.
func (s *source) updateServicesLocked(name string, w *kube.Workload, conflict string) (exists map[string]bool, isFinal bool) {
	set, placement := s.sets[name], s.cluster.placementOf(w)
	set.split = set.nextSplit(name, w, placement, s.PoolLabel)
	// These are the pods and the number of replicas by node pool. The key "" stands for the whole workload.
	parts, replicas := s.cluster.partsOf(w.Ref, set.split), placement.Replicas(set.split, name, set.previous)
	replicas[""], exists, isFinal = w.Replicas, map[string]bool{}, true
	// inPool returns a copy of the workload that has the pods, labels and team settings of one pool.
	inPool := func(pool string) *kube.Workload {
		declared := *w
		declared.Replicas = replicas[pool]
		withPods, hasAll := s.withPodsLocked(declared, set, parts[pool])
		withPods.Labels = s.labelsLocked(withPods, set.previous(name))
		s.addTeamSettingsLocked(withPods)
		isFinal = isFinal && hasAll
		return withPods
	}
	whole := inPool("")
	// There is one allocation for each container. If a DaemonSet is split, each container also has one for each pool.
	for _, a := range whole.AllocationsByPool(name, set.previous, set.split, inPool) {
		poolPart := parts[poolOfService(a)]
		a.Conflict, a.Source = cmp.Or(conflict, a.GetConflict()), s.name
		s.addFactsLocked(a, w.Ref, set, poolPart.replicas)
		exists[a.GetService()], isFinal = true, isFinal && !whole.AwaitsFirstUsage(a.GetLabels())
		s.setAllocationLocked(set, a, w.Ref, poolPart)
		s.noteSettingLocked(set.services[a.GetService()], poolPart.replicas)
	}
	return exists, isFinal
}

// labelsLocked returns the labels of a workload's services. There are three cases:
//   - A built-in workload has its own labels.
//   - A custom resource that the source can read has its own labels, added to those that were found on its pods.
//   - Of any other custom resource, the source sees only Tidemark's labels on the pods. So the service keeps its other labels from the
//     previous allocation, if that was for the same workload. It keeps Tidemark's labels too while there are no pods, or while the watch of
//     the resource is behind. Labels that the source derives itself are never kept.
func (s *source) labelsLocked(w *kube.Workload, previous *tidemarkv1.Allocation) map[string]string {
	if !s.names[w.Ref].isCustom {
		return model.UsableLabels(w.Labels)
	}
	isSameWorkload := previous.GetWorkload() == nil || model.SameWorkload(previous.GetWorkload(), w.ToAPI(""))
	keepsTidemarkLabels := len(s.cluster.liveReplicas(w.Ref)) == 0
	if link := s.cluster.linkOfWorkload(w.Ref); link != nil && link.ref == w.Ref {
		resource, state := s.resourceLocked(link)
		if resource != nil {
			labels := maps.Clone(w.Labels)
			delete(labels, model.LabelsMissing)
			maps.Copy(labels, kube.Labels(w.Kind, resource.metadata.labels))
			return model.UsableLabels(labels)
		}
		keepsTidemarkLabels = keepsTidemarkLabels || state == behind
	}
	if !isSameWorkload {
		return model.UsableLabels(w.Labels)
	}
	labels := map[string]string{}
	for name, value := range previous.GetLabels() {
		if (keepsTidemarkLabels || !strings.HasPrefix(name, labelname.OwnPrefix)) && !labelname.IsDerived(name) {
			labels[name] = value
		}
	}
	maps.Copy(labels, w.Labels)
	return model.UsableLabels(labels)
}

// addFactsLocked adds the labels that the source derives for a service: which series of cAdvisor are missing, whether the container has
// exclusive cores, what the watches of autoscalers and ConfigMaps show, and when a person last copied the pods' requests into the template.
func (s *source) addFactsLocked(a *tidemarkv1.Allocation, ref kube.Ref, set *serviceSet, replicas []*replica) {
	container, previous := a.GetWorkload().GetContainer(), set.previous(a.GetService())
	facts := measuredLabels(replicas, container, previous.GetLabels())
	s.addWatchedFactsLocked(facts, ref, replicas, container, previous.GetLabels())
	s.cluster.controllers[ref].addAdoptions(facts, set.services[a.GetService()])
	maps.DeleteFunc(facts, func(_, value string) bool { return value == "" })
	if len(facts) > 0 {
		labels := maps.Clone(a.GetLabels()) // the containers share them
		maps.Copy(labels, facts)
		a.Labels = model.UsableLabels(labels)
	}
}

// owns reports whether a service is known to be in this cluster: it belongs to a workload of the set, a source of this cluster has stored
// it, or it has this cluster's name. The server also has the services of other clusters, which this source must not delete.
func (s *source) owns(set *serviceSet, a *tidemarkv1.Allocation) bool {
	for _, w := range set.workloads {
		if model.SameWorkload(w.ToAPI(""), a.GetWorkload()) {
			return true
		}
	}
	return model.HasPublicName(a.GetSource(), s.publicName) || s.ClusterName != "" && a.GetWorkload().GetCluster() == s.ClusterName
}

// serviceOfLocked returns the service of a pod's container, which is given by its index. It returns nil if the container has none, or if
// another workload has won the name. In a DaemonSet that is sized by node pool, it is the service of the pod's pool.
func (s *source) serviceOfLocked(r *replica, container int) *service {
	ref := s.cluster.workloadOfReplica(r)
	if r.controller.Kind == jobKind && r.job == nil { // The watch of Jobs has not shown this one yet, and a kill does not wait for that.
		ref = cronJobByName(r.controller.Ref)
	}
	name, ok := s.names[ref]
	if !ok {
		return nil
	}
	set := s.sets[name.set]
	if r.job != nil && !set.workloads[ref].RunsJobs() { // For example, the pod of a backup Job is no replica of its database.
		return nil
	}
	pool := s.cluster.poolOf(r, set.split)
	if pool == "" && len(set.split.Pools) > 0 {
		return nil // Its node is not known yet.
	}
	for _, known := range set.services {
		w := known.allocation.GetWorkload()
		isSame := w.GetContainer() == r.containers[container].Name && w.GetUid() == set.workloads[ref].UID
		if known.isReported && isSame && poolOfService(known.allocation) == pool {
			return known
		}
	}
	return nil
}

// repeatSizesLocked queues all sizes again, except those that may be out of date.
func (s *source) repeatSizesLocked() {
	for _, set := range s.sets {
		for name, known := range set.services {
			if known.isReported && s.unsent[name] == nil && !s.isOutdated(known.allocation.GetWorkload().GetNamespace()) {
				s.unsent[name] = known.allocation
				if known.setting != nil {
					s.queueSettingLocked(known, *known.setting)
				}
			}
		}
	}
}
