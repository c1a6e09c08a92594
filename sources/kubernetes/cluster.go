package kubernetes

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/model"
)

// index holds a set of values for each key.
type index[K, V comparable] map[K]map[V]bool

func (x index[K, V]) add(key K, value V) {
	if x[key] == nil {
		x[key] = map[V]bool{}
	}
	x[key][value] = true
}

func (x index[K, V]) remove(key K, value V) {
	delete(x[key], value)
	if len(x[key]) == 0 {
		delete(x, key)
	}
}

// cluster is the source's cache of the cluster: the objects of all informers, with indexes that link them. An event only updates this cache
// and marks the affected workloads as changed. source.refreshLocked later computes again what is reported of those workloads: their
// services, of which there is one for each container.
//
// The cache uses these words:
//   - A controller is a Deployment, ReplicaSet, StatefulSet, DaemonSet, CronJob or Job.
//   - A workload is at the top of a chain of owners. In the chain pod, ReplicaSet, Deployment, it is the Deployment. It may also be a
//     custom resource, which has no entry in controllers (see customController).
//   - A pod is one version of a Pod. A replica is the latest version, together with what was learned from earlier ones.
//   - A node is one version of a Node. A kubelet is the latest version, together with the state of the scrapes of its metrics.
type cluster struct {
	replicas    map[string]*replica // by the pod's UID
	controllers map[kube.Ref]*controller
	autoscalers map[kube.Ref]*autoscaler
	kubelets    map[string]*kubelet // by node
	resources   map[kube.Ref]*customResource
	configMaps  map[kube.Ref]*configMap
	unread      map[kube.Ref]time.Time       // ConfigMaps that containers wait for, and since when
	namespaces  map[string]kube.TeamSettings // what teams have configured for Tidemark on each Namespace

	replicasOf    index[kube.Ref, *replica] // by direct controller
	replicasOn    index[string, *replica]   // by node
	replicasWith  index[kube.Ref, *replica] // by the ConfigMaps and custom resources that may configure their memory, as with -Xmx
	replicaSetsOf index[kube.Ref, kube.Ref] // by owner
	jobsOf        index[kube.Ref, kube.Ref] // by owner
	autoscalersOf index[kube.Ref, kube.Ref] // by the workload that they scale
	templateUsers index[kube.Ref, kube.Ref] // custom resources, by the Deployment that has their pod template

	// A workload that runs Jobs is reported with no replicas only once it has had no pod for some minutes (minSleep).
	lastRun map[kube.Ref]time.Time // when a job of a workload last ended
	pausing map[kube.Ref]bool      // workloads whose last job ended less than minSleep ago

	changed           map[kube.Ref]time.Time // workloads whose services are not up to date, and their last change
	changedNamespaces map[string]bool        // namespaces in which the settings of a team may have changed
}

func newCluster() *cluster {
	return &cluster{
		replicas: map[string]*replica{}, controllers: map[kube.Ref]*controller{}, kubelets: map[string]*kubelet{},
		autoscalers: map[kube.Ref]*autoscaler{}, resources: map[kube.Ref]*customResource{}, replicasWith: index[kube.Ref, *replica]{},
		replicasOf: index[kube.Ref, *replica]{}, replicasOn: index[string, *replica]{}, replicaSetsOf: index[kube.Ref, kube.Ref]{},
		jobsOf: index[kube.Ref, kube.Ref]{}, autoscalersOf: index[kube.Ref, kube.Ref]{}, templateUsers: index[kube.Ref, kube.Ref]{},
		configMaps: map[kube.Ref]*configMap{}, unread: map[kube.Ref]time.Time{},
		lastRun: map[kube.Ref]time.Time{}, pausing: map[kube.Ref]bool{}, changed: map[kube.Ref]time.Time{},
		namespaces: map[string]kube.TeamSettings{}, changedNamespaces: map[string]bool{},
	}
}

// handle applies an event of an informer to the cluster. before is nil for a new object, and after is nil for a deleted one. The first
// switch takes the old version out of the cache, and the second one puts the new version in.
func (s *source) handle(before, after any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.cluster
	switch o := before.(type) {
	case *pod:
		if next, ok := after.(*pod); !ok || next.uid != o.uid {
			c.removePod(o.uid)
		}
	// An endedPod is only the UID of a Job's pod that has finished. Such a pod has normally left the cache already. But a deletion carries
	// the pod's last state, which may be the first to show that the pod has finished.
	case endedPod:
		c.removePod(string(o))
	case *controller:
		c.markChanged(o.ref)
		delete(c.controllers, o.ref)
		c.replicaSetsOf.remove(o.owner.Ref, o.ref)
		c.jobsOf.remove(o.owner.Ref, o.ref)
	case *autoscaler:
		c.markChanged(o.target)
		delete(c.autoscalers, o.ref)
		c.autoscalersOf.remove(o.target, o.ref)
	case *customResource:
		if after == nil {
			c.setResource(o.ref, nil)
		}
	case *listedConfigMap:
		if after == nil {
			c.removeConfigMap(o.ref)
		}
	case *namespace:
		delete(c.namespaces, o.name)
	case *node:
		if after == nil {
			delete(c.kubelets, o.name)
		}
	}
	switch o := after.(type) {
	case *pod:
		s.addSignalsLocked(c.setPod(o))
		s.needConfigMapsLocked(o)
	case *controller:
		c.controllers[o.ref] = o
		o.link.startWatch() // If it belongs to an operator's custom resource, that kind has to be watched from now on.
		if o.ref.Kind == jobKind {
			c.addJob(o)
		} else if o.owner.Kind != "" {
			c.replicaSetsOf.add(o.owner.Ref, o.ref)
		}
		c.markChanged(o.ref)
	case *autoscaler:
		c.autoscalers[o.ref] = o
		c.autoscalersOf.add(o.target, o.ref)
		c.markChanged(o.target)
	case *customResource:
		c.setResource(o.ref, o)
	case *listedConfigMap:
		s.setConfigMapLocked(o)
	case *namespace:
		c.namespaces[o.name], c.changedNamespaces[o.name] = o.team, true
	case *node:
		c.setNode(o)
	}
	s.metrics.pods.Set(float64(len(c.replicas)))
}

// setNode stores a version of a node. The services on the node depend on which node autoscaler may drain it (evictor), on its allocatable
// resources and on its labels. So their workloads are marked if one of these has changed.
func (c *cluster) setNode(n *node) {
	previous := &node{}
	if k := c.kubelets[n.name]; k != nil {
		previous = k.node
	} else {
		c.kubelets[n.name] = newKubelet()
	}
	c.kubelets[n.name].node = n
	if n.evictor != previous.evictor || n.inPool.Allocatable != previous.inPool.Allocatable || !maps.Equal(n.labels, previous.labels) {
		for r := range c.replicasOn[n.name] {
			c.markChanged(r.controller.Ref)
		}
	}
}

// evictorOf returns the node autoscaler that may evict a pod, or "".
func (c *cluster) evictorOf(r *replica) string {
	if k := c.kubelets[r.node]; k != nil && !slices.Contains(r.safeFrom, k.evictor) {
		return k.evictor
	}
	return ""
}

// hasDataOn reports whether a stateful pod runs on a node: one of a StatefulSet or an operator, or one with a persistent volume.
func (c *cluster) hasDataOn(node string) bool {
	if node == "" {
		return false
	}
	for r := range c.replicasOn[node] {
		if r.facts.Stateful && r.live {
			return true
		}
	}
	return false
}

// setPod stores a version of a pod. It returns the signals that this version shows for the first time. A signal is an event that the server
// has to evaluate at once, such as an OOM kill.
func (c *cluster) setPod(p *pod) []*signal {
	r := c.replicas[p.uid]
	if r == nil {
		r = newReplica(p)
	}
	c.removePod(p.uid) // its node or controller may have changed
	c.replicas[p.uid] = r
	if job := c.controllers[p.controller.Ref]; job != nil && job.ref.Kind == jobKind {
		r.job = job
	}
	c.replicasOf.add(p.controller.Ref, r)
	c.replicasOn.add(p.node, r)
	for _, ref := range p.configsOf() {
		c.replicasWith.add(ref, r)
	}
	p.link.startWatch() // If it belongs to an operator's custom resource, that kind has to be watched from now on.
	c.markChanged(p.controller.Ref)
	for i, container := range p.containers {
		if k := c.kubelets[p.node]; k != nil && container.reported.HasMoreCPU(r.containers[i].reported.CPU()) {
			// The container's CPU has been raised. Scrape its node more often for a while, to find out soon whether that is enough. Such
			// scrapes are rationed, and the 0 lets this case use up the node's whole ration.
			k.scrapeFastForCPU(0)
		}
	}
	signals := r.update(p, time.Now())
	c.scrapeFastForPod(r)
	return signals
}

func (c *cluster) removePod(uid string) {
	if r := c.replicas[uid]; r != nil {
		delete(c.replicas, uid)
		c.replicasOf.remove(r.controller.Ref, r)
		c.replicasOn.remove(r.node, r)
		for _, ref := range r.configsOf() {
			c.replicasWith.remove(ref, r)
		}
		c.markChanged(r.controller.Ref)
		// The pod of a Job was running until now, so record now as the end of the workload's last run. If setPod is only replacing the pod
		// with a newer version, that does no harm: a later call moves the time on.
		if r.job != nil && r.live {
			c.endRun(r.job.owner.Ref, time.Now())
		}
	}
}

// markChanged marks the workload of a controller as changed. It also marks the workloads that depend on the controller. If a tool for
// canary releases has copied the Deployment web to web-primary, a change of the copy marks web. A change of a Deployment also marks the
// custom resources that take their pod template from it.
func (c *cluster) markChanged(controller kube.Ref) {
	if ref, ok := c.workloadOf(controller); ok {
		c.changed[ref] = time.Now()
	}
	if original, ok := controller.Original(); ok {
		c.changed[original] = time.Now()
	}
	for user := range c.templateUsers[controller] {
		c.changed[user] = time.Now()
	}
}

// workloadOf returns the workload to which the pods of a controller belong, such as the Deployment of a ReplicaSet, and false if they
// belong to none.
func (c *cluster) workloadOf(controller kube.Ref) (kube.Ref, bool) {
	return kube.WorkloadOf(controller, func(ref kube.Ref) (kube.Ref, bool) {
		if set := c.controllers[ref]; set != nil && set.owner.Kind != "" {
			return set.owner.Ref, true
		}
		return kube.Ref{}, false
	})
}

// workloadOfReplica is like workloadOf, but also works after a Job has been deleted.
func (c *cluster) workloadOfReplica(r *replica) kube.Ref {
	if r.job != nil {
		return r.job.owner.Ref
	}
	ref, _ := c.workloadOf(r.controller.Ref)
	return ref
}

// liveReplicas returns the pods of a workload that have neither finished nor are being deleted, oldest first.
func (c *cluster) liveReplicas(ref kube.Ref) []*replica {
	replicas := slices.Collect(maps.Keys(c.replicasOf[ref]))
	children := c.replicaSetsOf[ref]
	if c.runsJobs(ref) {
		children = c.jobsOf[ref]
	}
	for child := range children {
		replicas = slices.AppendSeq(replicas, maps.Keys(c.replicasOf[child]))
	}
	replicas = slices.DeleteFunc(replicas, func(r *replica) bool { return !r.live })
	slices.SortFunc(replicas, func(a, b *replica) int { return cmp.Or(a.created.Compare(b.created), cmp.Compare(a.name, b.name)) })
	return replicas
}

// workload returns a workload without its pods, or nil if it does not exist.
func (c *cluster) workload(ref kube.Ref) *kube.Workload {
	top := c.controllers[ref]
	if top == nil {
		top = c.customController(ref)
	}
	if top == nil || top.deleted || top.owner.Kind != "" {
		return nil
	}
	w := &kube.Workload{Ref: ref, UID: top.uid, Labels: kube.Labels(ref.Kind, top.labels), Replicas: top.replicas, OptedOut: top.optedOut}
	w.MemorySetting, w.Team, w.Template = top.memorySetting, top.team, slices.Concat(top.template, top.templateInits)
	w.SettingsInRequest, w.IsOwned = operator.BuiltInFor(ref.Kind).SettingsInRequest(), top.isOwned
	// A tool for canary releases copies the template of a person's Deployment web to web-primary, and is the controller of that copy.
	// ref.Copy() appends "-primary" to the name. Original() removes it again, and fails for the kinds that such tools do not copy.
	_, kindCanBeCopied := ref.Copy().Original()
	copied := c.controllers[ref.Copy()]
	if kindCanBeCopied && copied != nil && copied.isOwned && !top.isOwned {
		w.CopiedTo = ref.Copy().Name
	}
	w.WantedReleases = c.wantedReleases(ref)
	if c.runsJobs(ref) {
		w.HasJobs, w.Replicas, w.RunSamples = true, c.jobReplicas(top), c.runSamples(ref)
	}
	return w
}

// wantedReleases returns the releases (versions of the pod template) whose ReplicaSets have replicas, and the newest release of a
// Deployment. The newest ReplicaSet has no replicas for a moment when it replaces a stuck release. Leaving it out then would look like a
// rollback.
func (c *cluster) wantedReleases(ref kube.Ref) (names []string) {
	newest := &controller{}
	for name := range c.replicaSetsOf[ref] {
		set := c.controllers[name]
		if set.replicas > 0 {
			names = append(names, set.release)
		}
		if set.revision > newest.revision {
			newest = set
		}
	}
	slices.Sort(names)
	if len(names) > 0 && newest.revision > 0 && newest.replicas == 0 {
		names = append(names, newest.release)
	}
	return names
}

// customController describes a custom resource by the ReplicaSets, Jobs or pods that it owns, so the source needs no permission to read the
// resource itself. It returns nil if the resource owns none of those.
//
// It counts only the objects whose owner is a custom resource, for which owner.watched is false. If watched is true, the owner is of a
// built-in kind, such as a Deployment. That owner is missing from c.controllers, and the objects that it has left behind do not count.
//
// If a resource was deleted and created again, its objects may name two UIDs for a while. The highest is taken, only so that the result
// does not depend on the order of a map.
func (c *cluster) customController(ref kube.Ref) *controller {
	// The label LabelsMissing tells the server that the resource's own labels are unknown.
	top := &controller{ref: ref, labels: map[string]string{model.LabelsMissing: model.LabelsOfCustomResource}}
	for name := range c.replicaSetsOf[ref] {
		if set := c.controllers[name]; !set.owner.watched {
			top.uid = max(top.uid, set.owner.uid)
			top.replicas += set.replicas
		}
	}
	for name := range c.jobsOf[ref] {
		if job := c.controllers[name]; !job.owner.watched && c.runsJobs(ref) {
			top.uid = max(top.uid, job.owner.uid)
		}
	}
	for _, r := range c.liveReplicas(ref) {
		maps.Copy(top.labels, r.labels)
		top.optedOut = r.facts.Team.OptsOut() // The newest pod counts.
		if !r.controller.watched {
			top.uid = r.controller.uid
			top.replicas++
		}
	}
	if top.uid == "" {
		return nil
	}
	if resource := c.resources[ref]; resource != nil && (resource.metadata.team.OptsOut() || kube.OptsOut(resource.metadata.labels)) {
		top.optedOut = true
	}
	return top
}
