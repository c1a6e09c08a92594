// Package prometheustest gives tests a real Prometheus that watches a made-up Kubernetes cluster.
package prometheustest

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// Workload is a Deployment, a StatefulSet, a DaemonSet or a CronJob of the cluster.
type Workload struct {
	Namespace, Kind, Name string
	Replicas              int
	CPU, Memory           float64 // what each replica asks for: cores and bytes
	UsedCPU, UsedMemory   float64 // what each replica uses, besides some page cache
	Killed                time.Time
	Revision              int       // a new one has new pods
	Rollouts              int       // tells the pods of a revision that has come back from its earlier ones
	Started               time.Time // when the pods of the revision started
	SideCar               bool      // the pods have other containers, which use more, and series of the pod as a whole
	MemoryLimit           float64   // 0 for none
	Cluster               string    // the label cluster, if any
	Deleted               time.Time // from then on it has no series
	Down                  bool      // the container waits for its restart, and has no cAdvisor series
	Restarts, ChildKills  int
	NoCache               bool    // there is no page cache
	InactiveCache         float64 // bytes of each container, beside its working set
	PodLimit, PodPeak     float64 // memory of the pod's cgroup; 0 if the series is dropped
	Evicted               bool
	Labels                map[string]string // as exported; tier=gold if nil
	NoLabels              bool              // its kind is not in the allowlist
	Undescribed           bool              // its shard of kube-state-metrics is down
	// At changes a copy of the workload to what it is at a time, also in the history.
	At         func(w *Workload, t time.Time)
	OldKubelet bool // nothing is told of the kinds of memory, and there is no page cache

	CPULimit                  float64 // 0 for none
	Periods, ThrottledPeriods float64 // in a second; by default it is active in 10
	Stalled                   float64 // the share of the time; 0 if the series is missing
	ExtraCPUSeconds           float64 // used since the start, on top of UsedCPU
	// CounterLag is how old the values of cAdvisor's counters are, as when they come from another Prometheus than the sample before.
	CounterLag  time.Duration
	ContainerID string // the label name of cAdvisor's series, which a restart changes; none if it is empty
	// PodStarted replaces Started in the counters of some replicas, by their index.
	PodStarted map[int]time.Time
	// Finished is why the containers have ended for good, such as Completed or OOMKilled. The pods stay. Those of a CronJob belong
	// to the run that began at Started.
	Finished   string
	Operator   string // the custom resource of the kind Cluster that owns the pods or Jobs in place of the workload
	Autoscaler *Autoscaler
	Without    []string // series that Prometheus does not get
	// How often the history has a scrape of the kubelet and of kube-state-metrics, if not as WriteHistory says.
	MeasureEvery, DescribeEvery time.Duration

	ExitReason string // of the end at Killed, if it is not OOMKilled
	ExitCode   int
	// Reads is how often each replica reads ReadBytes from disk in a second. It then waits for memory and I/O half of the time.
	Reads, ReadBytes float64
	NoPSI            bool               // the series of pressure stay at 0
	Series           map[string]float64 // further ones of each pod, by their name and labels, such as up{container="exporter"}
	Container, UID   string             // the name of its main container, if it is not db, and the label uid of its pods, if any
	ClusterLabel     string             // the name of the label for Cluster, if it is not cluster

	Nodes     []string           // on which its replicas run, in turn
	UsedCPUOn map[string]float64 // in place of UsedCPU, by node
}

// Node is a node of a node group of EKS. All its capacity is allocatable.
type Node struct {
	Name, Pool  string
	Role        string  // its label example.com/role, if any
	CPU, Memory float64 // cores and bytes
	HourlyCost  float64 // 0 without OpenCost
}

func (n Node) describe(f output) {
	node := fmt.Sprintf("node=%q", n.Name)
	n.describeLabels(f, "")
	for resource, amount := range map[string]float64{"cpu": n.CPU, "memory": n.Memory, "pods": 110} {
		f.add("kube_node_status_capacity", fmt.Sprintf("%s,resource=%q", node, resource), amount, "")
		f.add("kube_node_status_allocatable", fmt.Sprintf("%s,resource=%q", node, resource), amount, "")
	}
	if n.HourlyCost > 0 {
		f.add("node_total_hourly_cost", node, n.HourlyCost, "")
	}
}

func (n Node) describeLabels(f output, timestamp string) {
	f.add("kube_node_labels", fmt.Sprintf("node=%q,label_eks_amazonaws_com_nodegroup=%q,label_example_com_role=%q", n.Name, n.Pool, n.Role), 1, timestamp)
}

// Autoscaler is the HorizontalPodAutoscaler of a workload.
type Autoscaler struct {
	Name    string
	Metrics map[string]string // the type of each one's target, such as cpu: utilization

	Container      string // the label of its metrics
	DesiredHealthy int    // of a PodDisruptionBudget beside it; 0 for none
}

// Cluster plays the kubelets and the kube-state-metrics of a cluster.
type Cluster struct {
	mu        sync.Mutex
	workloads []Workload
	nodes     []Node
}

// NewCluster returns a cluster of workloads.
func NewCluster(workloads ...Workload) *Cluster { return &Cluster{workloads: workloads} }

// AddNode adds a node. Only its labels have a history.
func (c *Cluster) AddNode(node Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, node)
}

// Change changes a workload.
func (c *Cluster) Change(i int, change func(*Workload)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.workloads[i])
}

// ServeHTTP answers scrapes.
func (c *Cluster) ServeHTTP(response http.ResponseWriter, _ *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	families := families{}
	for i := range c.workloads {
		w := c.workloads[i].at(time.Now())
		// Kubelets give the time, so Prometheus goes on for some minutes with containers that are gone.
		w.measure(output{families, w.Without}, time.Now(), fmt.Sprintf(" %d", time.Now().UnixMilli()))
		w.describe(output{families, w.Without}, "")
	}
	for _, node := range c.nodes {
		node.describe(output{families: families})
	}
	families.write(response)
}

// WriteHistory writes what would have been scraped between two times, as OpenMetrics. To keep it small, only workloads with At
// are scraped every 30 seconds.
func (c *Cluster) WriteHistory(out io.Writer, from, to time.Time) error {
	families := families{}
	for i := range c.workloads {
		measureEvery, describeEvery := 5*time.Minute, 3*time.Hour
		if c.workloads[i].At != nil {
			measureEvery, describeEvery = 30*time.Second, 30*time.Second
		}
		for at := from; at.Before(to); at = at.Add(cmp.Or(c.workloads[i].MeasureEvery, measureEvery)) {
			w := c.workloads[i].at(at)
			w.measure(output{families, w.Without}, at, fmt.Sprintf(" %d", at.Unix()))
		}
		for at := from; at.Before(to); at = at.Add(cmp.Or(c.workloads[i].DescribeEvery, describeEvery)) {
			w := c.workloads[i].at(at)
			w.describe(output{families, w.Without}, fmt.Sprintf(" %d", at.Unix()))
		}
	}
	for _, node := range c.nodes {
		for at := from; at.Before(to); at = at.Add(3 * time.Hour) {
			node.describeLabels(output{families: families}, fmt.Sprintf(" %d", at.Unix()))
		}
	}
	families.write(out)
	_, err := io.WriteString(out, "# EOF\n")
	return err
}

// families holds the lines of each metric, which have to stand together.
type families map[string]*strings.Builder

// output takes the series of one workload.
type output struct {
	families
	without []string
}

func (o output) add(metric, labels string, value float64, timestamp string) {
	if slices.Contains(o.without, metric) {
		return
	}
	if o.families[metric] == nil {
		o.families[metric] = &strings.Builder{}
	}
	fmt.Fprintf(o.families[metric], "%s{%s} %v%s\n", metric, labels, value, timestamp)
}

func (f families) write(out io.Writer) {
	for metric, lines := range f {
		kind := "gauge"
		if family, isCounter := strings.CutSuffix(metric, "_total"); isCounter {
			kind = "counter"
			if _, isHTTP := out.(http.ResponseWriter); !isHTTP { // OpenMetrics names the family without it
				metric = family
			}
		}
		fmt.Fprintf(out, "# TYPE %s %s\n%s", metric, kind, lines)
	}
}

func (w *Workload) at(t time.Time) *Workload {
	then := *w
	if w.At != nil {
		w.At(&then, t)
	}
	if !then.Deleted.IsZero() && t.After(then.Deleted) {
		then.Replicas, then.Undescribed = 0, true
	}
	return &then
}

// scope returns the labels that all series of the workload have.
func (w *Workload) scope() string {
	if w.Cluster == "" {
		return fmt.Sprintf("namespace=%q", w.Namespace)
	}
	return fmt.Sprintf("%s=%q,namespace=%q", cmp.Or(w.ClusterLabel, "cluster"), w.Cluster, w.Namespace)
}

func (w *Workload) pods() []string {
	pods := make([]string, w.Replicas)
	for i := range pods {
		switch w.Kind {
		case "StatefulSet":
			pods[i] = fmt.Sprintf("%s-%d", w.Name, i)
		case "CronJob":
			pods[i] = fmt.Sprintf("%s-pod%d", w.job(), i)
		default:
			pods[i] = fmt.Sprintf("%s-rev%d-pod%d", w.Name, w.Revision, w.Rollouts*w.Replicas+i)
		}
	}
	return pods
}

func (w *Workload) job() string { return fmt.Sprintf("%s-%d", w.Name, w.Started.Unix()/60) }

// measure adds what a kubelet tells of the containers.
func (w *Workload) measure(f output, now time.Time, timestamp string) {
	if w.Finished != "" {
		return
	}
	cache := float64(3 << 30)
	if w.NoCache {
		cache = 0
	}
	for i, pod := range w.pods() {
		started := cmp.Or(w.PodStarted[i], w.Started)
		if started.IsZero() || started.After(now) {
			started = time.Unix(1_700_000_000, 0)
		}
		seconds := (now.Sub(started) - w.CounterLag).Seconds()
		usedCPU := w.UsedCPU
		if len(w.Nodes) > 0 {
			usedCPU = cmp.Or(w.UsedCPUOn[w.Nodes[i%len(w.Nodes)]], usedCPU)
		}
		for metric, value := range map[string]float64{"container_spec_memory_limit_bytes": w.PodLimit, "container_memory_max_usage_bytes": w.PodPeak} {
			if value > 0 {
				f.add(metric, fmt.Sprintf("%s,pod=%q", w.scope(), pod), value, timestamp)
			}
		}
		for _, container := range []struct {
			name                string
			isOther             bool
			cpu, memory, inFile float64
		}{
			{cmp.Or(w.Container, "db"), false, usedCPU, w.UsedMemory, cache},
			{"istio-proxy", true, 0.05, 10 << 30, 0},
			{"migrate", true, 0.05, 20 << 30, 0},
			{"POD", true, 0, 1 << 20, 0},
			{"", true, w.UsedCPU + 0.1, w.UsedMemory + 30<<30, cache},
		} {
			if container.isOther && !w.SideCar {
				continue
			}
			if !container.isOther && w.Down {
				continue
			}
			labels := fmt.Sprintf(`%s,pod=%q,container=%q`, w.scope(), pod, container.name)
			if w.ContainerID != "" {
				labels += fmt.Sprintf(",name=%q", w.ContainerID)
			}
			f.add("container_cpu_usage_seconds_total", labels, container.cpu*seconds+w.ExtraCPUSeconds, timestamp)
			if w.CPULimit > 0 && !container.isOther {
				f.add("container_cpu_cfs_periods_total", labels, cmp.Or(w.Periods, 10)*seconds, timestamp)
				f.add("container_cpu_cfs_throttled_periods_total", labels, w.ThrottledPeriods*seconds, timestamp)
			}
			if w.Stalled > 0 {
				f.add("container_pressure_cpu_stalled_seconds_total", labels, w.Stalled*seconds, timestamp)
			}
			if w.OldKubelet {
				f.add("container_memory_working_set_bytes", labels, container.memory, timestamp)
				continue
			}
			if !container.isOther {
				f.add("container_oom_events_total", labels, float64(w.ChildKills), timestamp)
			}
			f.add("container_memory_rss", labels, container.memory/2, timestamp) // the rest is shared
			f.add("container_memory_working_set_bytes", labels, container.memory+container.inFile, timestamp)
			f.add("container_memory_total_active_file_bytes", labels, container.inFile, timestamp)
			f.add("container_memory_usage_bytes", labels, container.memory+container.inFile+w.InactiveCache, timestamp)
			f.add("container_pressure_memory_waiting_seconds_total", labels, min(w.Reads, 0.5)*seconds, timestamp)
			waited := 1 + min(w.Reads, 0.5)*seconds
			if w.NoPSI {
				waited = 0
			}
			f.add("container_pressure_io_waiting_seconds_total", labels, waited, timestamp)
			f.add("container_fs_reads_total", labels+`,device="/dev/vdb"`, w.Reads*seconds, timestamp)
			f.add("container_fs_reads_bytes_total", labels+`,device="/dev/vdb"`, w.Reads*w.ReadBytes*seconds, timestamp)
		}
	}
}

// describe adds what kube-state-metrics tells.
func (w *Workload) describe(f output, timestamp string) {
	if w.Undescribed {
		return
	}
	kind := strings.ToLower(w.Kind)
	owner := fmt.Sprintf("owner_kind=%q,owner_name=%q", w.Kind, w.Name)
	if w.Operator != "" {
		owner = fmt.Sprintf(`owner_kind="Cluster",owner_name=%q`, w.Operator)
	}
	spec := "kube_statefulset_replicas"
	if w.Kind == "DaemonSet" {
		spec = "kube_daemonset_status_desired_number_scheduled"
	}
	if w.Kind == "Deployment" {
		spec = "kube_deployment_spec_replicas"
		set := fmt.Sprintf("%s-rev%d", w.Name, w.Revision)
		f.add("kube_replicaset_owner", fmt.Sprintf("%s,replicaset=%q,%s", w.scope(), set, owner), 1, timestamp)
		owner = fmt.Sprintf(`owner_kind="ReplicaSet",owner_name=%q`, set)
	}
	if w.Kind == "DeploymentConfig" {
		release := fmt.Sprintf("%s-%d", w.Name, w.Revision)
		f.add("kube_replicationcontroller_owner", fmt.Sprintf("%s,replicationcontroller=%q,%s", w.scope(), release, owner), 1, timestamp)
		spec, owner = "openshift_deploymentconfig_spec_replicas", fmt.Sprintf(`owner_kind="ReplicationController",owner_name=%q`, release)
	}
	value := float64(w.Replicas)
	if w.Kind == "CronJob" {
		spec, value = "kube_cronjob_info", 1
		f.add("kube_job_owner", fmt.Sprintf("%s,job_name=%q,%s", w.scope(), w.job(), owner), 1, timestamp)
		owner = fmt.Sprintf(`owner_kind="Job",owner_name=%q`, w.job())
	}
	isCustom := w.Kind == "Cluster" // It owns its pods, and kube-state-metrics has no series of it.
	if !isCustom {
		f.add(spec, fmt.Sprintf("%s,%s=%q", w.scope(), kind, w.Name), value, timestamp)
	}
	w.describeAutoscaler(f, timestamp)
	if !w.NoLabels && !isCustom {
		labels := fmt.Sprintf("%s,%s=%q", w.scope(), kind, w.Name)
		if w.Labels == nil {
			labels += `,label_tier="gold"`
		}
		for name, value := range w.Labels {
			labels += fmt.Sprintf(",label_%s=%q", name, value)
		}
		f.add("kube_"+kind+"_labels", labels, 1, timestamp)
	}
	for i, pod := range w.pods() {
		labels := fmt.Sprintf("%s,pod=%q", w.scope(), pod)
		if w.UID != "" {
			labels += fmt.Sprintf(",uid=%q", w.UID)
		}
		f.add("kube_pod_owner", labels+","+owner, 1, timestamp)
		if len(w.Nodes) > 0 {
			f.add("kube_pod_info", fmt.Sprintf("%s,node=%q", labels, w.Nodes[i%len(w.Nodes)]), 1, timestamp)
		}
		f.add("kube_pod_created", labels, float64(w.Started.Unix()), timestamp)
		if w.SideCar {
			f.add("kube_pod_init_container_info", labels+`,container="migrate"`, 1, timestamp)
			f.add("kube_pod_init_container_info", labels+`,container="shipper",restart_policy="Always"`, 1, timestamp)
			f.add("kube_pod_init_container_resource_requests", labels+`,container="shipper",resource="memory"`, 16<<30, timestamp)
		}
		for _, container := range []struct {
			name        string
			cpu, memory float64
		}{{cmp.Or(w.Container, "db"), w.CPU, w.Memory}, {"istio-proxy", 0.1, 128 << 20}} {
			if container.name == "istio-proxy" && !w.SideCar {
				continue
			}
			labels := fmt.Sprintf("%s,container=%q", labels, container.name)
			if container.cpu == 0 && container.memory == 0 { // it has no requests
				f.add("kube_pod_container_info", labels, 1, timestamp)
				continue
			}
			f.add("kube_pod_container_resource_requests", labels+`,resource="cpu",unit="core"`, container.cpu, timestamp)
			f.add("kube_pod_container_resource_requests", labels+`,resource="memory",unit="byte"`, container.memory, timestamp)
		}
		if w.MemoryLimit > 0 {
			f.add("kube_pod_container_resource_limits", labels+`,container="db",resource="memory",unit="byte"`, w.MemoryLimit, timestamp)
		}
		if w.CPULimit > 0 {
			f.add("kube_pod_container_resource_limits", labels+`,container="db",resource="cpu",unit="core"`, w.CPULimit, timestamp)
		}
		for series, value := range w.Series {
			name, own, _ := strings.Cut(strings.TrimSuffix(series, "}"), "{")
			f.add(name, labels+","+own, value, timestamp)
		}
		w.describePhase(f, labels, timestamp)
		if w.Evicted {
			f.add("kube_pod_status_reason", labels+`,reason="Evicted"`, 1, timestamp)
		}
		running := 1.0
		if w.Down || w.Finished != "" {
			running = 0
		}
		f.add("kube_pod_container_status_running", labels+`,container="db"`, running, timestamp)
		f.add("kube_pod_container_status_restarts_total", labels+`,container="db"`, float64(w.Restarts), timestamp)
		if !w.Killed.IsZero() {
			f.add("kube_pod_container_status_last_terminated_reason", fmt.Sprintf(`%s,container="db",reason=%q`, labels, cmp.Or(w.ExitReason, "OOMKilled")), 1, timestamp)
			f.add("kube_pod_container_status_last_terminated_exitcode", labels+`,container="db"`, float64(cmp.Or(w.ExitCode, 137)), timestamp)
			f.add("kube_pod_container_status_last_terminated_timestamp", labels+`,container="db"`, float64(w.Killed.Unix()), timestamp)
		}
	}
}

func (w *Workload) describePhase(f output, labels, timestamp string) {
	phases := map[string]float64{"Running": 0, "Succeeded": 0, "Failed": 0}
	switch w.Finished {
	case "":
		phases["Running"] = 1
	case "Completed":
		phases["Succeeded"] = 1
	default:
		phases["Failed"] = 1
	}
	for phase, value := range phases {
		f.add("kube_pod_status_phase", fmt.Sprintf("%s,phase=%q", labels, phase), value, timestamp)
	}
	if w.Finished != "" {
		f.add("kube_pod_container_status_terminated_reason", fmt.Sprintf(`%s,container="db",reason=%q`, labels, w.Finished), 1, timestamp)
	}
}

func (w *Workload) describeAutoscaler(f output, timestamp string) {
	if w.Autoscaler == nil {
		return
	}
	labels := fmt.Sprintf("%s,horizontalpodautoscaler=%q", w.scope(), w.Autoscaler.Name)
	f.add("kube_horizontalpodautoscaler_info", fmt.Sprintf("%s,scaletargetref_kind=%q,scaletargetref_name=%q", labels, w.Kind, w.Name), 1, timestamp)
	f.add("kube_horizontalpodautoscaler_spec_min_replicas", labels, 2, timestamp)
	f.add("kube_horizontalpodautoscaler_spec_max_replicas", labels, 20, timestamp)
	for metric, kind := range w.Autoscaler.Metrics {
		f.add("kube_horizontalpodautoscaler_spec_target_metric", fmt.Sprintf("%s,metric_name=%q,metric_target_type=%q,container=%q",
			labels, metric, kind, w.Autoscaler.Container), 50, timestamp)
	}
	if healthy := w.Autoscaler.DesiredHealthy; healthy > 0 {
		f.add("kube_poddisruptionbudget_status_desired_healthy", fmt.Sprintf(`%s,poddisruptionbudget="%s-pdb"`, w.scope(), w.Name), float64(healthy), timestamp)
	}
}
