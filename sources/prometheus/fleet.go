package prometheus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file builds a fleet: a snapshot of all workloads, pods and containers in a span of time, from the series of kube-state-metrics.
// Begin with readFleet, which runs the queries below and puts their answers together. There are two kinds of fleet:
//   - A present fleet covers the last moments. Only this kind has the OOM-killed containers, and the facts about the nodes of pods that
//     addFacts takes from evictablePods, nodeMemory and besideData.
//   - A fleet of history (isHistory) begins at least 20 minutes ago, and may cover hours. It also has the workloads that were deleted
//     within the span, and the earlier pods whose names have been used again.
//
// The queries read a series in one of three ways. current gives its value at the end of the span, so a deleted object has none. inWindow
// gives its last value, also of an object that has been deleted within the span. latest uses current for the pods that still exist, and
// inWindow for the others.
//
// A service is one container of a workload, and is what Tidemark recommends a size for. catalog.assign adds the services to a finished
// fleet. In the queries, $container, $pod and $workload stand for the labels that identify such an object, $real selects containers as
// opposed to a pod's cgroup and sandbox, and $window is how far back a value looks. withInit extends a query to init containers.

// The names of the queries in fleet.queries and readFleet. Their answers have the same names, and errors show them.
const (
	clusters         = "clusters"
	podOwners        = "owners of pods"
	setOwners        = "owners of replica sets"
	jobOwners        = "owners of jobs"
	presentOwners    = "present owners"
	livePods         = "live pods"
	podStarts        = "starts of pods"
	phases           = "phases of pods"
	containers       = "containers"
	earlierPods      = "containers of earlier pods"
	inits            = "init containers"
	requests         = "requests"
	limits           = "limits"
	declarations     = "workloads"
	recreations      = "workloads that were created again"
	labels           = "labels"
	autoscalers      = "autoscalers"
	duplicates       = "duplicates of workloads"
	claims           = "volumes"
	hiddenClaims     = "namespaces with volumes of unknown pods"
	failingInits     = "failures of init containers"
	killedContainers = "OOM-killed containers"
	evictablePods    = "pods that a node autoscaler may evict"
	burstablePods    = "Burstable pods"
	besideData       = "pods on nodes with data"
	nodeMemory       = "memory of the nodes of pods"
	startingPods     = "starting pods"
	keptBoosts       = "pods that keep a boost"
	sizedByVPA       = "pods that VPA has sized"
	annotatedObjects = "annotations"
	priorityClasses  = "pods with a priority class"
	pinningNodes     = "pods on nodes that pin cores"
	deploymentOwners = "owners of Deployments"
	anyRequests      = "clusters with requests"
	anyLimits        = "clusters with limits"
)

// queries returns the queries that read kube-state-metrics.
func (f *fleet) queries() map[string]string {
	current := f.scrape.current
	inWindow := func(series string) string { return "last_over_time(" + series + "[$window])" }
	// latest returns the current values of pods that exist, and the last values of those that have ended in the window. A
	// StatefulSet's pod must not inherit anything from its predecessor of the same name.
	latest := func(by, series string) string {
		return fmt.Sprintf("(max by (%[1]s) (%[2]s) or (max by (%[1]s) (%[3]s) unless on ($pod) %[4]s))",
			by, current(series), inWindow(series), current("kube_pod_owner"))
	}
	declared := current
	if f.isHistory { // a workload that was deleted within the span has a history too
		declared = inWindow
	}
	var workloadLabels, recreated []string
	for _, kind := range slices.Sorted(maps.Keys(declaringSeries)) {
		series := "kube_" + strings.ToLower(kind) + "_labels"
		workloadLabels = append(workloadLabels, "("+current(series)+" or on ($workload) "+inWindow(series)+")")
		recreated = append(recreated, fmt.Sprintf(
			"max by ($workload) (max_over_time(kube_%[1]s_created[$window])) > min by ($workload) (min_over_time(kube_%[1]s_created[$window]))",
			strings.ToLower(kind)))
	}
	return map[string]string{
		// A cluster counts if it has pods with usable labels, or if it has nodes and no pods at all.
		clusters: fmt.Sprintf("count by (cluster) (%s) or (count by (cluster) (%s) unless count by (cluster) (%s))",
			current(`kube_pod_owner{pod!="", exported_pod=""}`), current("kube_node_info"), current("kube_pod_owner")),
		podOwners: podOwnersQuery,
		setOwners: setOwnersQuery,
		jobOwners: jobOwnersQuery,
		presentOwners: fmt.Sprintf("max by (cluster, namespace, owner_kind, owner_name) (%s or %s or %s)",
			current("kube_replicaset_owner"), current("kube_replicationcontroller_owner"), current("kube_job_owner")),
		livePods:   livePodsQuery(f.scrape),
		podStarts:  podStartsQuery,
		phases:     `count by (cluster) (last_over_time(kube_pod_status_phase{phase=~"Running|Failed|Succeeded"}[$window]))`,
		containers: latest("$container, image_spec, image", "kube_pod_container_info"),
		// If kube_pod_init_container_info is missing, an init container is found by its requests, and has the value 0.
		inits: latest("$container, restart_policy", "kube_pod_init_container_info") +
			" or on ($container) 0 * max by ($container) (last_over_time(kube_pod_init_container_resource_requests[$window]))",
		requests:         withInit(latest("$container, resource", `kube_pod_container_resource_requests{resource=~"cpu|memory"}`)),
		limits:           withInit(latest("$container, resource", `kube_pod_container_resource_limits{resource=~"cpu|memory"}`)),
		declarations:     desiredReplicas(declared) + " or max by ($workload) (" + declared(declaringSeries["CronJob"]) + ")",
		labels:           strings.Join(workloadLabels, " or "),
		recreations:      strings.Join(recreated, " or "),
		duplicates:       duplicatesQuery(f.scrape),
		startingPods:     startingPodsQuery(f.scrape),
		sizedByVPA:       "max by ($pod) (" + current(`kube_pod_annotations{annotation_vpa_updates=~".*memory request.*"}`) + ")",
		keptBoosts:       keptBoostsQuery(f.scrape),
		annotatedObjects: annotationsQuery(f.scrape),
		pinningNodes: fmt.Sprintf("max by ($pod) (%s and on (cluster, node) %s > 0)",
			withOwnNode(current("kube_pod_info")), inWindow("kubelet_cpu_manager_pinning_requests_total")),
		priorityClasses:  latest("$pod", `kube_pod_info{priority_class!="", priority_class!~"system-.*"}`),
		deploymentOwners: "max by (cluster, namespace, deployment, owner_name) (" + declared("kube_deployment_owner") + ")",
		burstablePods:    latest("$pod", `kube_pod_status_qos_class{qos_class="Burstable"}`) + " == 1",
		claims:           `max by ($pod) (last_over_time(kube_pod_spec_volumes_persistentvolumeclaims_info[$window]))`,
		// The namespaces that have volumes, in clusters that lack the series which says which pod mounts them.
		hiddenClaims: fmt.Sprintf("count by (cluster, namespace) (%s or %s) unless on (cluster) %s", inWindow("kube_persistentvolumeclaim_info"),
			inWindow("kubelet_volume_stats_capacity_bytes"), inWindow(missingClaims.name)),
		// Init containers that have not completed, and were OOM-killed or have crashed repeatedly.
		failingInits: fmt.Sprintf(`max by ($container, reason) ((%s == 1 or %s == 1 or (%s == 1 and on ($container) %s >= %d)) unless on ($container) %s == 1)`,
			current(`kube_pod_init_container_status_terminated_reason{reason="OOMKilled"}`),
			current(`kube_pod_init_container_status_last_terminated_reason{reason="OOMKilled"}`),
			current("kube_pod_init_container_status_last_terminated_reason{"+crashReasons+"}"),
			current("kube_pod_init_container_status_restarts_total"), kube.InitCrashes,
			current(`kube_pod_init_container_status_terminated_reason{reason="Completed"}`)),
	}
}

// livePodsQuery returns 1 for each pod that is neither finished nor being deleted.
func livePodsQuery(scrape scrapeInterval) string {
	return fmt.Sprintf("max by ($pod) (%s unless on ($pod, uid) (%s == 1 or %s))", scrape.current(`kube_pod_owner{pod!=""}`),
		scrape.current(`kube_pod_status_phase{phase=~"Failed|Succeeded"}`), scrape.current("kube_pod_deletion_timestamp"))
}

// killedContainersQuery returns the containers whose last run has ended in an OOM kill.
func killedContainersQuery(scrape scrapeInterval) string {
	return "max by ($container) (" + withInit(scrape.current(`kube_pod_container_status_last_terminated_reason{reason="OOMKilled"}`)) + ") == 1"
}

// evictablePodsQuery returns the pods that a node autoscaler may evict, with the autoscaler's name in the label evictor. Those are the pods
// on a node of Karpenter, or on a node that the Cluster Autoscaler has marked as unneeded, unless an annotation protects them.
// kube.EvictorOf and kube.ForbiddenEvictors apply the same rules to objects from the API server.
func evictablePodsQuery(scrape scrapeInterval) string {
	const doNotDisrupt = `{annotation_karpenter_sh_do_not_disrupt="true"}`
	podsOn := func(evictor, nodes, protection string) string {
		return fmt.Sprintf(`label_replace(max by ($pod) ((%s and on (cluster, node) (%s)) unless on ($pod) %s), "evictor", %q, "", "")`,
			withOwnNode(scrape.current("kube_pod_info")), nodes, scrape.current("kube_pod_annotations"+protection), evictor)
	}
	pooled := withOwnNode(scrape.current(`kube_node_labels{label_karpenter_sh_nodepool!=""}`)) +
		" unless on (cluster, node) " + withOwnNode(scrape.current("kube_node_annotations"+doNotDisrupt))
	unneeded := withOwnNode(scrape.current(`kube_node_spec_taint{key="` + kube.ScaleDownCandidateTaint + `"}`))
	return podsOn(labelname.Karpenter, pooled, doNotDisrupt) + " or on ($pod) " +
		podsOn(labelname.ClusterAutoscaler, unneeded, `{annotation_cluster_autoscaler_kubernetes_io_safe_to_evict="false"}`)
}

// nodeMemoryQuery returns the allocatable memory of each pod's node.
func nodeMemoryQuery(scrape scrapeInterval) string {
	return fmt.Sprintf("max by ($pod) (max by ($pod, node) (%s) * on (cluster, node) group_left max by (cluster, node) (%s))",
		withOwnNode(scrape.current("kube_pod_info")), withOwnNode(scrape.current(`kube_node_status_allocatable{resource="memory"}`)))
}

// besideDataQuery returns the pods on whose node a pod belongs to a StatefulSet or has a persistent volume.
func besideDataQuery(scrape scrapeInterval) string {
	placed := withOwnNode(scrape.current(`kube_pod_info{node!=""}`))
	withData := scrape.current(`kube_pod_owner{owner_kind="StatefulSet"}`) + " or " + scrape.current("kube_pod_spec_volumes_persistentvolumeclaims_info")
	return fmt.Sprintf("max by ($pod) (%s and on (cluster, node) (%[1]s and on ($pod) (%s)))", placed, withData)
}

// earlierPodsQuery returns the memory request of each container of the pods whose name another pod has taken since, as in a
// StatefulSet. Such a pod may have had other containers than its successor.
func earlierPodsQuery(scrape scrapeInterval) string {
	const containers = `max by ($container, uid) (last_over_time(kube_pod_container_resource_requests{resource="memory"}[$window]))
		or 0 * max by ($container, uid) (last_over_time(kube_pod_container_info[$window]))`
	return fmt.Sprintf("((%s) unless on ($pod, uid) %[2]s) and on ($pod) %[2]s", containers, scrape.current("kube_pod_owner"))
}

const (
	podStartsQuery = `max by ($pod) (last_over_time(kube_pod_created[$window]))`
	anyPodsQuery   = `count(last_over_time(kube_pod_owner[$window]))`
)

// measuredQuery returns the memory of the containers that cAdvisor still measures. Its series may outlive them by five minutes.
const measuredQuery = `max by ($container) (last_over_time(container_memory_rss{$real}[$window]) > 0)
	or max by ($container) (last_over_time(container_memory_working_set_bytes{$real}[$window]))
	or 0 * max by ($container) (last_over_time(container_cpu_usage_seconds_total{$real}[$window]))`

var errNoPods = errors.New("Prometheus has no kube_pod_owner with the label pod: let it scrape kube-state-metrics, with honor_labels: true")

// podID and containerID hold labels as Prometheus has them.
type (
	podID       struct{ cluster, namespace, name string }
	containerID struct {
		pod  podID
		name string
	}
)

func podOf(m prommodel.Metric) podID {
	return podID{string(m["cluster"]), string(m["namespace"]), string(m["pod"])}
}

func containerOf(m prommodel.Metric) containerID {
	return containerID{podOf(m), string(m["container"])}
}

// fleet is the workloads that existed between two times, as they were at the end. The newest fleet is kept in the catalog, through which
// several goroutines share it. It must not change from then on.
type fleet struct {
	autoscalersErr error // why the autoscalers are unknown

	from, to    time.Time
	isHistory   bool                   // the span begins at least historyAfter ago
	scrape      scrapeInterval         // of kube-state-metrics
	clusterName string                 // for series without the label cluster
	clusters    map[string]bool        // whose kube-state-metrics answers
	limitsKnown map[string]bool        // clusters that have the series of both requests and limits
	hasLabels   map[string]bool        // clusters in which any workload has a label
	exported    map[exportedLabel]bool // the labels of workloads that kube-state-metrics is seen to export
	workloads   map[kube.Ref]*workload
	pods        map[podID]*pod
	measured    map[containerID]bool // by cAdvisor
	unownedJobs []string             // named like the run of a CronJob that is unknown
	merged      error                // set if workloads of several clusters seem to have been taken for one

	// Set by catalog.assign.
	services    map[string]*service
	byContainer map[containerID]*service // without services whose name several workloads have
	unnamed     []string                 // workloads for which the template of --service-name fails
}

type workload struct {
	kube.Workload
	name          string          // of its main service; set by catalog.assign
	pods          []podID         // also those that have ended
	oldestPod     time.Time       // when it was created
	changes       []replicaChange // oldest first; may be empty if the span is short
	autoscalers   []kube.Autoscaler
	missing       []missingSeries // the series that Prometheus lacks for it
	storedService *model.Service  // if its pod is made up from stored sizes, one of those; otherwise nil

	// The first four fields say what Prometheus shows of the object itself. declared and isUndeclared are both false if no workload of its
	// kind has a series in the cluster, as with a custom resource. addPods derives the last two fields.
	labeled         bool // it has a series of labels
	declared        bool // kube-state-metrics has a series for the object, such as kube_deployment_spec_replicas
	isUndeclared    bool // it lacks that series, although others of its kind have it
	ownsControllers bool // it has a ReplicaSet or a Job, which proves that it exists if its kind has no series
	hasLivePods     bool
	exists          bool // it has replicas, or still exists without any
}

type pod struct {
	created             time.Time
	live                bool
	firstLive, lastLive time.Time   // within the window; known only after readLifetimes
	listed              bool        // kube_pod_container_info names its containers
	wasRaised           bool        // its CPU was raised in place; known only while it starts
	node                *daemonNode // known only for the pod of a DaemonSet
	templateHash        string      // known only for the pod of a ReplicaSet
	images              []string
	shortages           []kube.Shortage // its OOM kills, with their memory limits
	containers          map[string]*kube.Container
	boosted             []string         // the containers that keep the extra CPU for their start, as the kubelet refuses to lower it
	inits               []kube.Container // those that run once
	killed              []string         // the containers whose last run has ended in an OOM kill; unknown in history
	facts               kube.PodFacts
	earlier             map[string][]kube.Container // of the pods that had its name before, by their UID; known only in history
}

// readFleet returns the workloads that existed between two times. It asks the queries, and then adds the answers in layers: workloads and
// their pods, containers, facts about pods, replicas, and at last the list of series that are missing.
func (p *Prometheus) readFleet(ctx context.Context, from, to time.Time) (*fleet, error) {
	scrape, err := p.kubeState.between(ctx, from, to)
	if err != nil {
		return nil, err
	}
	f := &fleet{
		from: from, to: to, isHistory: time.Since(from) >= historyAfter, scrape: scrape, clusterName: p.ClusterName,
		clusters: map[string]bool{}, limitsKnown: map[string]bool{}, workloads: map[kube.Ref]*workload{}, pods: map[podID]*pod{},
	}
	if f.isHistory {
		f.scrape = scrape.inHistory()
	}
	queries := f.queries()
	if f.isHistory {
		queries[earlierPods] = earlierPodsQuery(f.scrape)
	} else {
		queries[killedContainers] = killedContainersQuery(f.scrape)
		queries[evictablePods] = evictablePodsQuery(f.scrape)
		queries[nodeMemory] = nodeMemoryQuery(f.scrape)
		queries[besideData] = besideDataQuery(f.scrape)
	}
	// The selected namespaces may simply have no requests or limits. Ask the whole cluster whether the series exist.
	if len(p.Namespaces) > 0 {
		queries[anyRequests] = "count by (cluster) (" + f.scrape.current("kube_pod_container_resource_requests") + ")"
		queries[anyLimits] = "count by (cluster) (" + f.scrape.current("kube_pod_container_resource_limits") + ")"
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	awaitAutoscalers := p.askForAutoscalers(ctx, f)
	answers, err := p.ask(ctx, queries, at(to), f.window())
	if err != nil {
		return nil, err
	}
	for _, series := range answers[clusters] {
		f.clusters[f.clusterOf(series.Metric)] = true
	}
	f.addWorkloads(answers)
	f.eachPod(answers[podStarts], func(p *pod, series *prommodel.SampleStream) { p.created = time.Unix(int64(last(series)), 0) })
	f.eachPod(answers[livePods], func(p *pod, _ *prommodel.SampleStream) { p.live = true })
	f.addLabels(answers[labels], p.Metadata)
	scalers, err := awaitAutoscalers()
	if err != nil && f.isHistory {
		return nil, err
	}
	f.autoscalersErr = err
	f.addAutoscalers(scalers)
	f.addContainers(answers, p.Engines)
	// Note which workloads a tool for canary releases copies, such as from web to web-primary.
	f.findCopies(answers[deploymentOwners])

	// Sizes and kills must not depend on cAdvisor. The usage reader reports its failures.
	if memory, err := p.askCadvisor(ctx, "memory", measuredQuery, to, max(3*p.Interval, 2*time.Duration(p.cadvisor.last()))); err == nil {
		f.addUsage(memory)
	}
	f.markInitContainers(answers[inits])
	f.addFacts(answers)
	f.addAnnotations(answers[annotatedObjects], p.Metadata)
	// A boost is extra CPU that a container gets for its start. It must not be taken for the container's size.
	f.markBoosts(answers[startingPods], p.catalog.getPresent())
	f.hideKeptBoosts(answers[keptBoosts])
	f.merged = f.findMergedClusters(answers[duplicates])
	// Count the replicas of jobs and custom resources from their pods, as no series has their desired number.
	if err := p.countPods(ctx, f); err != nil {
		return nil, err
	}
	if err := p.readNodesOfDaemons(ctx, f); err != nil {
		return nil, err
	}
	p.countRunSamples(ctx, f)
	f.findMissing(answers)
	for _, w := range f.workloads {
		f.addPods(w)
		w.checkTargetContainers()
		// The workload's team can opt out of Tidemark on the workload or on its pods.
		w.OptedOut = w.Team.OptsOut() || w.PodsTeam().OptsOut() || kube.OptsOut(w.Labels)
		w.AnnotationsMissing = f.findMissingAnnotations(w)
	}
	return f, nil
}

// window returns how far back from f.to the queries look for pods. That is more than the span. A pause between two runs of a job is
// recorded only once it has lasted for minSleep, so the pod that ran before the pause must still be found then.
func (f *fleet) window() time.Duration {
	return f.to.Sub(f.from) + max(f.scrape.lookback(), 2*minSleep)
}

func (f *fleet) clusterOf(m prommodel.Metric) string {
	return cmp.Or(string(m["cluster"]), f.clusterName)
}

func (f *fleet) ref(m prommodel.Metric, kind string, nameLabel prommodel.LabelName) kube.Ref {
	return kube.Ref{Cluster: f.clusterOf(m), Namespace: string(m["namespace"]), Kind: kind, Name: string(m[nameLabel])}
}

func (f *fleet) ownerOf(m prommodel.Metric) kube.Ref {
	return f.ref(m, string(m["owner_kind"]), "owner_name")
}

// subjectOf returns the workload that a series describes.
func (f *fleet) subjectOf(m prommodel.Metric) kube.Ref {
	switch {
	case m["daemonset"] != "":
		return f.ref(m, "DaemonSet", "daemonset")
	case m["cronjob"] != "":
		return f.ref(m, "CronJob", "cronjob")
	case m["statefulset"] != "":
		return f.ref(m, "StatefulSet", "statefulset")
	default:
		return f.ref(m, "Deployment", "deployment")
	}
}

// eachPod visits the series of the pods that belong to a workload.
func (f *fleet) eachPod(matrix prommodel.Matrix, visit func(*pod, *prommodel.SampleStream)) {
	for _, series := range matrix {
		if p := f.pods[podOf(series.Metric)]; p != nil {
			visit(p, series)
		}
	}
}

// container returns the container that a series describes, and adds it if it is new.
func (p *pod) container(series *prommodel.SampleStream) *kube.Container {
	name := string(series.Metric["container"])
	if name == "" { // the label was dropped
		return &kube.Container{}
	}
	if p.containers[name] == nil {
		p.containers[name] = &kube.Container{Name: name}
	}
	return p.containers[name]
}

func (p *pod) containerList() (containers []kube.Container) {
	for _, name := range slices.Sorted(maps.Keys(p.containers)) {
		containers = append(containers, *p.containers[name])
	}
	return containers
}

// addContainers gives the pods their containers, with requests and limits. described has the programs that Tidemark knows (engines), such
// as Redis, which it recognizes by the image.
func (f *fleet) addContainers(answers map[string]prommodel.Matrix, described engines.Set) {
	f.eachPod(answers[containers], func(p *pod, series *prommodel.SampleStream) {
		p.listed = true
		c, image := p.container(series), string(cmp.Or(series.Metric["image_spec"], series.Metric["image"]))
		p.images = append(p.images, image)
		if named := described.ByImage(image); len(named) > 0 {
			c.Engine = named[0].Name
		}
	})
	f.eachPod(answers[earlierPods], func(p *pod, series *prommodel.SampleStream) {
		if p.earlier == nil {
			p.earlier = map[string][]kube.Container{}
		}
		c, uid := kube.Container{Name: string(series.Metric["container"])}, string(series.Metric["uid"])
		c.MemoryRequest = int64(last(series))
		p.earlier[uid] = append(p.earlier[uid], c)
	})
	requestsKnown := map[string]bool{}
	f.eachPod(answers[requests], func(p *pod, series *prommodel.SampleStream) {
		c := p.container(series)
		setAmount(series, &c.CPURequest, &c.MemoryRequest)
		requestsKnown[f.clusterOf(series.Metric)] = true
	})
	f.eachPod(answers[limits], func(p *pod, series *prommodel.SampleStream) {
		c := p.container(series)
		setAmount(series, &c.CPULimit, &c.MemoryLimit)
	})
	for _, series := range answers[anyRequests] {
		requestsKnown[f.clusterOf(series.Metric)] = true
	}
	for _, series := range slices.Concat(answers[limits], answers[anyLimits]) {
		cluster := f.clusterOf(series.Metric)
		f.limitsKnown[cluster] = requestsKnown[cluster]
	}
}

func setAmount(series *prommodel.SampleStream, millicores, bytes *int64) {
	if series.Metric["resource"] == "cpu" {
		*millicores = int64(math.Round(1000 * last(series)))
	} else {
		*bytes = int64(last(series))
	}
}

// addUsage records which containers cAdvisor measures, and their memory usage.
func (f *fleet) addUsage(memory prommodel.Matrix) {
	f.measured = make(map[containerID]bool, len(memory))
	for _, series := range memory {
		id := containerOf(series.Metric)
		f.measured[id] = true
		p := f.pods[id.pod]
		if p == nil {
			continue
		}
		// cAdvisor also measures debug containers. So a container that only cAdvisor shows is added only if kube-state-metrics does not
		// list the pod's containers.
		if !p.listed || p.containers[id.name] != nil {
			p.container(series).MemoryUsage = int64(last(series))
		}
	}
}

// markInitContainers keeps native sidecars, and sets the init containers that run once aside.
func (f *fleet) markInitContainers(matrix prommodel.Matrix) {
	f.eachPod(matrix, func(p *pod, series *prommodel.SampleStream) {
		if series.Metric["restart_policy"] == "Always" {
			p.container(series).NativeSidecar = true
		} else if c := p.containers[string(series.Metric["container"])]; c != nil {
			p.inits = append(p.inits, *c)
			delete(p.containers, c.Name)
		}
	})
}

// addFacts notes the QoS class and the node of pods, and which have a persistent volume, a node autoscaler, sizes from VPA, pinned cores,
// an OOM kill, or an init container that keeps them from starting.
func (f *fleet) addFacts(answers map[string]prommodel.Matrix) {
	f.eachPod(answers[claims], func(p *pod, _ *prommodel.SampleStream) { p.facts.Stateful = true })
	// kube-state-metrics has only the name of a priority class, so the priority is unknown. The query leaves out the classes system-*,
	// which are known to be high.
	f.eachPod(answers[priorityClasses], func(p *pod, _ *prommodel.SampleStream) { p.facts.Priority = labelname.UnknownPriority })
	f.eachPod(answers[evictablePods], func(p *pod, series *prommodel.SampleStream) {
		p.facts.EvictableBy = string(series.Metric["evictor"])
	})
	f.eachPod(answers[burstablePods], func(p *pod, _ *prommodel.SampleStream) { p.facts.IsBurstable = true })
	f.eachPod(answers[besideData], func(p *pod, _ *prommodel.SampleStream) { p.facts.NodeHasData = true })
	f.eachPod(answers[nodeMemory], func(p *pod, series *prommodel.SampleStream) { p.facts.NodeMemory = int64(last(series)) })
	f.eachPod(answers[sizedByVPA], func(p *pod, _ *prommodel.SampleStream) {
		for _, c := range p.containers {
			c.SlowCPUResize = labelname.ResizeByVPA
		}
	})
	f.eachPod(answers[pinningNodes], func(p *pod, _ *prommodel.SampleStream) {
		for _, c := range p.containers {
			if c.HasWholeCores() {
				c.SlowCPUResize = labelname.PinnedCores
			}
		}
	})
	f.eachPod(answers[killedContainers], func(p *pod, series *prommodel.SampleStream) {
		p.killed = append(p.killed, string(series.Metric["container"]))
	})
	f.eachPod(answers[failingInits], func(p *pod, series *prommodel.SampleStream) {
		switch name := string(series.Metric["container"]); {
		case p.containers[name] != nil || !p.live: // a native sidecar is a service of its own
		case series.Metric["reason"] == kube.OOMKilled:
			p.facts.KilledInit = name
		default:
			p.facts.CrashingInit = name
		}
	})
}

// addPods sets the pods of a workload to its live pods, and decides whether the workload exists. If no pod is live, as between the runs of
// a CronJob, it takes the newest pod that has ended. Services are derived from pods, and that pod's size, usage and OOM kills still need
// one.
func (f *fleet) addPods(w *workload) {
	var live, ended []kube.Pod
	for _, id := range w.pods {
		p := f.pods[id]
		replica := kube.Pod{Name: id.name, Release: p.release(), Created: p.created, Containers: p.containerList(), Inits: p.inits, PodFacts: p.facts}
		slices.SortFunc(p.inits, func(a, b kube.Container) int { return cmp.Compare(a.Name, b.Name) })
		if p.live {
			live = append(live, replica)
			w.Killed = append(w.Killed, f.killedContainersOf(id)...)
		} else if len(replica.Containers) > 0 {
			ended = append(ended, replica)
		}
	}
	if all := slices.Concat(live, ended); len(all) > 0 {
		w.oldestPod = slices.MinFunc(all, byCreation).Created
	}
	w.Pods, w.hasLivePods = live, len(live) > 0
	if len(live) == 0 && len(ended) > 0 {
		w.Pods = []kube.Pod{slices.MaxFunc(ended, byCreation)}
	}
	isDescribed := w.declared || w.ownsControllers
	hasRun := f.isHistory && w.HasJobs
	hasPods := w.hasLivePods || hasRun
	w.exists = isDescribed || hasPods
}

// killedContainersOf returns the OOM-killed containers of a pod, with the limits that they have now.
func (f *fleet) killedContainersOf(id podID) (killed []kube.KilledContainer) {
	p := f.pods[id]
	for _, name := range p.killed {
		if c := p.containers[f.countedContainer(containerID{id, name}).name]; c != nil {
			killed = append(killed, kube.KilledContainer{Pod: id.name, Container: c.Name, MemoryLimit: c.MemoryLimit})
		}
	}
	return killed
}

// markOwnersLimits marks the containers that have just been OOM-killed at the limit that the workload's team has set (AtOwnersLimit).
// Prometheus does not show who has set a limit. But if all recent scrapes show the same one, nothing suggests that Tidemark has resized the
// container. signals has the new OOM kills and evictions, and the timeline of a kill has the scrapes around it.
func (f *fleet) markOwnersLimits(signals []signal) {
	unchanged := map[containerID]bool{}
	for _, signal := range signals {
		if signal.kind != evictions && signal.timeline.hasOneLimit(signal.earliest) {
			unchanged[f.countedContainer(signal.container)] = true
		}
	}
	for _, w := range f.workloads {
		for i, killed := range w.Killed {
			w.Killed[i].AtOwnersLimit = slices.ContainsFunc(w.pods, func(id podID) bool {
				return id.name == killed.Pod && unchanged[containerID{id, killed.Container}]
			})
		}
	}
}

func byCreation(a, b kube.Pod) int { return a.Created.Compare(b.Created) }

// servicesOf returns the service of a container, if it has one. For the pod of a DaemonSet that is split by node pool, the service of the
// whole DaemonSet follows. Without a container's name it returns all services of the pod.
func (f *fleet) servicesOf(id containerID) []*service {
	names := []string{id.name}
	if p := f.pods[id.pod]; p != nil && id.name == "" {
		names = slices.Collect(maps.Keys(p.containers))
	}
	var services []*service
	for _, name := range names {
		if s := f.byContainer[containerID{id.pod, name}]; s != nil {
			services = append(services, s.withWhole()...)
		}
	}
	return services
}

// countedContainer returns the container for which an OOM kill counts. That is normally the killed one. The exception is an init container
// that was declared with the same memory as a long-running container of its pod. Tidemark raises such an init container only together with
// the long-running one, so the kill counts for the latter.
func (f *fleet) countedContainer(id containerID) containerID {
	p := cmp.Or(f.pods[id.pod], &pod{})
	for _, init := range p.inits {
		for _, c := range p.containerList() {
			if init.Name == id.name && kube.FollowingInit(init.Resources, c.Resources)[size.Memory] {
				return containerID{id.pod, c.Name}
			}
		}
	}
	return id
}

// find returns a workload, or nil.
func (f *fleet) find(id *tidemarkv1.Workload) *workload {
	kind := model.KindName(id.GetKind())
	return f.workloads[kube.Ref{Cluster: cmp.Or(id.GetCluster(), f.clusterName), Namespace: id.GetNamespace(), Kind: kind, Name: id.GetName()}]
}

// lacks reports whether a service is missing although the kube-state-metrics of its cluster answers.
func (f *fleet) lacks(name, cluster string) bool {
	s := f.services[name]
	isMissing := s == nil || !s.workload.exists
	return f.clusters[cluster] && isMissing
}
