package prometheus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The answers to fleetQueries.
const (
	clusters   = "clusters"
	podOwners  = "owners of pods"
	setOwners  = "owners of replica sets"
	livePods   = "live pods"
	podStarts  = "starts of pods"
	containers = "containers"
	inits      = "init containers"
	requests   = "requests"
	limits     = "limits"
	replicas   = "replicas"
	labels     = "labels"
)

// fleetQueries read kube-state-metrics.
var fleetQueries = map[string]string{
	clusters: `count by (cluster) (kube_pod_owner{pod!="", exported_pod=""})
		or (count by (cluster) (kube_node_info) unless count by (cluster) (kube_pod_owner))`,
	// A pod is called exported_pod if Prometheus has put that of kube-state-metrics in its place.
	podOwners: `max by ($pod, owner_kind, owner_name) (
		last_over_time(kube_pod_owner{pod!="", exported_pod="", owner_is_controller!="false"}[$window]))`,
	setOwners: `max by (cluster, namespace, replicaset, owner_kind, owner_name) (last_over_time(kube_replicaset_owner{owner_name!~"|<none>"}[$window]))`,
	livePods: `max by ($pod) (kube_pod_owner
		unless on ($pod, uid) (kube_pod_status_phase{phase=~"Failed|Succeeded"} == 1 or kube_pod_deletion_timestamp))`,
	podStarts:  `max by ($pod) (last_over_time(kube_pod_created[$window]))`,
	containers: latest("$container", `kube_pod_container_info`),
	inits:      latest("$container, restart_policy", `kube_pod_init_container_info`),
	requests:   latest("$container, resource", `{__name__=~"kube_pod_(init_)?container_resource_requests", resource=~"cpu|memory"}`),
	limits:     latest("$container, resource", `{__name__=~"kube_pod_(init_)?container_resource_limits", resource=~"cpu|memory"}`),
	replicas:   `max by ($workload) (kube_deployment_spec_replicas or kube_statefulset_replicas or kube_daemonset_status_desired_number_scheduled)`,
	labels: `{__name__=~"kube_(deployment|statefulset|daemonset)_labels"}
		or on ($workload) last_over_time({__name__=~"kube_(deployment|statefulset|daemonset)_labels"}[$window])`,
}

// pastReplicasQuery returns the fewest replicas in the window: more than there were all the time would look like missing data.
const pastReplicasQuery = `max by ($workload) (min_over_time(kube_deployment_spec_replicas[$window])
	or min_over_time(kube_statefulset_replicas[$window]) or min_over_time(kube_daemonset_status_desired_number_scheduled[$window]))`

// measuredQuery returns the memory of the containers that cAdvisor still measures. Its series may outlive them by five minutes.
const measuredQuery = `max by ($container) ((container_memory_rss{$real} or container_memory_working_set_bytes{$real})
	and count_over_time(container_memory_working_set_bytes{$real}[$window]))`

// latest returns a query for the current values of pods that exist, and the last values of those that have ended in the window.
// A StatefulSet's pod must not inherit anything from its predecessor of the same name.
func latest(by, series string) string {
	return fmt.Sprintf(`max by (%[1]s) (%[2]s) or (max by (%[1]s) (last_over_time(%[2]s[$window])) unless on ($pod) kube_pod_owner)`, by, series)
}

var errNoPods = errors.New("Prometheus has no kube_pod_owner with the label pod: let it scrape kube-state-metrics, with honor_labels: true")

// podID and containerID hold labels as Prometheus has them.
type (
	podID       struct{ cluster, namespace, name string }
	containerID struct {
		pod  podID
		name string
	}
)

func podOf(m model.Metric) podID {
	return podID{string(m["cluster"]), string(m["namespace"]), string(m["pod"])}
}

func containerOf(m model.Metric) containerID { return containerID{podOf(m), string(m["container"])} }

// fleet is the workloads that existed between two times, as they were at the end. It does not change after catalog.assign.
type fleet struct {
	from, to    time.Time
	isHistory   bool
	clusterName string
	clusters    map[string]bool // whose kube-state-metrics answers
	limitsKnown map[string]bool // clusters that have the series of both requests and limits
	hasLabels   map[string]bool // clusters in which any workload has a label
	exported    map[exportedLabel]bool
	workloads   map[kube.Ref]*workload
	pods        map[podID]*pod
	measured    map[containerID]bool // by cAdvisor

	// Set by catalog.assign.
	services    map[string]*service
	byContainer map[containerID]*service // without services that have a conflict
	unnamed     []string                 // workloads for which the template fails
}

type workload struct {
	kube.Workload
	name     string  // of its main service; set by catalog.assign
	pods     []podID // also those that have ended
	labeled  bool    // it has a series of labels
	declared bool    // it has a series of desired replicas
	stopped  bool    // that series says 0
	exists   bool    // it has replicas
}

type pod struct {
	created    time.Time
	live       bool
	listed     bool // kube_pod_container_info names its containers
	containers map[string]*kube.Container
}

// readFleet returns the workloads that existed between two times.
func (p *Prometheus) readFleet(ctx context.Context, from, to time.Time) (*fleet, error) {
	f := &fleet{
		from: from, to: to, isHistory: time.Since(from) >= historyAfter, clusterName: p.ClusterName,
		clusters: map[string]bool{}, limitsKnown: map[string]bool{}, workloads: map[kube.Ref]*workload{}, pods: map[podID]*pod{},
	}
	queries := maps.Clone(fleetQueries)
	if f.isHistory {
		queries[replicas] = pastReplicasQuery
	}
	answers, err := p.ask(ctx, queries, at(to), to.Sub(from)+lookback)
	if err != nil {
		return nil, err
	}
	for _, series := range answers[clusters] {
		f.clusters[f.clusterOf(series.Metric)] = true
	}
	f.addWorkloads(answers)
	f.addContainers(answers)

	// Sizes and kills must not depend on cAdvisor. The usage reader reports its failures.
	if memory, err := p.askCadvisor(ctx, "memory", measuredQuery, to, 3*p.Interval); err == nil {
		f.addUsage(memory)
	}
	f.markInitContainers(answers[inits])
	for _, w := range f.workloads {
		f.addPods(w)
	}
	return f, nil
}

func (f *fleet) clusterOf(m model.Metric) string { return cmp.Or(string(m["cluster"]), f.clusterName) }

func (f *fleet) ref(m model.Metric, kind string, nameLabel model.LabelName) kube.Ref {
	return kube.Ref{Cluster: f.clusterOf(m), Namespace: string(m["namespace"]), Kind: kind, Name: string(m[nameLabel])}
}

func (f *fleet) ownerOf(m model.Metric) kube.Ref {
	return f.ref(m, string(m["owner_kind"]), "owner_name")
}

// subjectOf returns the Deployment, StatefulSet or DaemonSet that a series describes.
func (f *fleet) subjectOf(m model.Metric) kube.Ref {
	switch {
	case m["daemonset"] != "":
		return f.ref(m, "DaemonSet", "daemonset")
	case m["statefulset"] != "":
		return f.ref(m, "StatefulSet", "statefulset")
	default:
		return f.ref(m, "Deployment", "deployment")
	}
}

func (f *fleet) addWorkloads(answers map[string]model.Matrix) {
	add := func(ref kube.Ref) *workload {
		if f.workloads[ref] == nil {
			f.workloads[ref] = &workload{Workload: kube.Workload{Ref: ref, Labels: kube.Labels(ref.Kind, nil)}}
		}
		return f.workloads[ref]
	}
	owners := map[kube.Ref]kube.Ref{}
	for _, series := range answers[setOwners] {
		owners[f.ref(series.Metric, "ReplicaSet", "replicaset")] = f.ownerOf(series.Metric)
	}
	ownerOfSet := func(set kube.Ref) (kube.Ref, bool) {
		owner, ok := owners[set]
		return owner, ok
	}
	for _, series := range answers[podOwners] {
		if ref, ok := kube.WorkloadOf(f.ownerOf(series.Metric), ownerOfSet); ok {
			w, id := add(ref), podOf(series.Metric)
			w.pods = append(w.pods, id)
			f.pods[id] = &pod{containers: map[string]*kube.Container{}}
		}
	}
	for _, series := range answers[replicas] {
		w := add(f.subjectOf(series.Metric))
		w.declared, w.stopped, w.Replicas = true, last(series) == 0, int32(last(series))
	}
	f.addLabels(answers[labels])
	f.eachPod(answers[podStarts], func(p *pod, series *model.SampleStream) { p.created = time.Unix(int64(last(series)), 0) })
	f.eachPod(answers[livePods], func(p *pod, _ *model.SampleStream) { p.live = true })
}

// eachPod visits the series of the pods that belong to a workload.
func (f *fleet) eachPod(matrix model.Matrix, visit func(*pod, *model.SampleStream)) {
	for _, series := range matrix {
		if p := f.pods[podOf(series.Metric)]; p != nil {
			visit(p, series)
		}
	}
}

// container returns the container that a series describes, and adds it if it is new.
func (p *pod) container(series *model.SampleStream) *kube.Container {
	name := string(series.Metric["container"])
	if name == "" { // the label was dropped
		return &kube.Container{}
	}
	if p.containers[name] == nil {
		p.containers[name] = &kube.Container{Name: name}
	}
	return p.containers[name]
}

func (f *fleet) addContainers(answers map[string]model.Matrix) {
	f.eachPod(answers[containers], func(p *pod, series *model.SampleStream) {
		p.listed = true
		p.container(series)
	})
	requestsKnown := map[string]bool{}
	f.eachPod(answers[requests], func(p *pod, series *model.SampleStream) {
		c := p.container(series)
		setAmount(series, &c.CPURequest, &c.MemoryRequest)
		requestsKnown[f.clusterOf(series.Metric)] = true
	})
	f.eachPod(answers[limits], func(p *pod, series *model.SampleStream) {
		c := p.container(series)
		setAmount(series, &c.CPULimit, &c.MemoryLimit)
	})
	for _, series := range answers[limits] {
		cluster := f.clusterOf(series.Metric)
		f.limitsKnown[cluster] = requestsKnown[cluster]
	}
}

func setAmount(series *model.SampleStream, millicores, bytes *int64) {
	if series.Metric["resource"] == "cpu" {
		*millicores = int64(math.Round(1000 * last(series)))
	} else {
		*bytes = int64(last(series))
	}
}

func (f *fleet) addUsage(memory model.Matrix) {
	f.measured = make(map[containerID]bool, len(memory))
	for _, series := range memory {
		id := containerOf(series.Metric)
		f.measured[id] = true
		// cAdvisor also measures debug containers, so the pod's own list is better.
		if p := f.pods[id.pod]; p != nil && (!p.listed || p.containers[id.name] != nil) {
			p.container(series).MemoryUsage = int64(last(series))
		}
	}
}

// markInitContainers keeps native sidecars, and removes the init containers that run once.
func (f *fleet) markInitContainers(matrix model.Matrix) {
	f.eachPod(matrix, func(p *pod, series *model.SampleStream) {
		if series.Metric["restart_policy"] == "Always" {
			p.container(series).NativeSidecar = true
		} else {
			delete(p.containers, string(series.Metric["container"]))
		}
	})
}

// addPods gives a workload its live pods. Without any, it gets those that have ended, whose usage and kills still need a service.
func (f *fleet) addPods(w *workload) {
	ids := slices.DeleteFunc(slices.Clone(w.pods), func(id podID) bool { return !f.pods[id].live })
	if !w.declared {
		w.Replicas = int32(len(ids))
	}
	w.exists = w.Replicas > 0
	w.Replicas = max(w.Replicas, 1)
	if len(ids) == 0 {
		ids = w.pods
	}
	for _, id := range ids {
		p := f.pods[id]
		replica := kube.Pod{Created: p.created}
		for _, name := range slices.Sorted(maps.Keys(p.containers)) {
			replica.Containers = append(replica.Containers, *p.containers[name])
		}
		w.Pods = append(w.Pods, replica)
	}
}

// servicesOf returns the service of a container, if it has one. Without a container's name it returns all services of the pod.
func (f *fleet) servicesOf(id containerID) []*service {
	names := []string{id.name}
	if p := f.pods[id.pod]; p != nil && id.name == "" {
		names = slices.Collect(maps.Keys(p.containers))
	}
	var services []*service
	for _, name := range names {
		if s := f.byContainer[containerID{id.pod, name}]; s != nil {
			services = append(services, s)
		}
	}
	return services
}

// find returns a workload, or nil.
func (f *fleet) find(id *tidemarkv1.Workload) *workload {
	return f.workloads[kube.Ref{Cluster: cmp.Or(id.GetCluster(), f.clusterName), Namespace: id.GetNamespace(), Kind: id.GetKind(), Name: id.GetName()}]
}

// lacks reports whether a service is missing although the kube-state-metrics of its cluster answers.
func (f *fleet) lacks(name, cluster string) bool {
	s := f.services[name]
	return f.clusters[cluster] && (s == nil || !s.workload.exists)
}
