package prometheus

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	prommodel "github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/text/phrase"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Many monitoring stacks drop some series of cAdvisor and kube-state-metrics. What the source cannot see must not be taken for low usage,
// or for the absence of OOM kills. So this file finds the series that each service lacks. Where a scale-down would be unsafe, it sets a
// hold: a label on the service, for which the recommender does not scale that resource down. The steps are:
//  1. findMissing notes the series that whole workloads lack. It needs only the answers from which the fleet was built.
//  2. seriesChecker.check runs further queries (seriesChecks), which find the containers that lack a series.
//  3. seriesChecker.hold turns both kinds of findings into labels, and decides which stored holds end.
//  4. seriesChecker.warn lists the missing series in the status.
//
// For example, a container has restarted, but Prometheus has no reason for its last termination. That may have been an OOM kill, so the
// service's memory gets a hold. The hold ends when the series appears, or eight days (recommender.Window) after it was last found missing.
//
// A service is one container of a workload, and a fleet is a snapshot of all workloads and pods. In the queries, $container and $pod stand
// for the labels that identify one, $real leaves out a pod's own cgroup and sandbox, $window is how far back a value looks, and $age is
// that in seconds.

// missingSeries is a series that Prometheus should have for a service, and what follows from its absence.
type missingSeries struct {
	name, cost            string // cost is the consequence, as the warning words it
	holdsCPU, holdsMemory bool   // the resource is not scaled down
	label                 string // a label for the service, if the recommender has to decide what follows
}

// What the answers to fleet.queries may lack.
var (
	missingSetOwner = missingSeries{
		name: "kube_replicaset_owner",
		cost: "a ReplicaSet is matched to a Deployment by its name, and is otherwise a service of its own",
	}
	missingControllerOwner = missingSeries{name: "kube_replicationcontroller_owner", cost: "each release of a DeploymentConfig is a service of its own"}
	missingJobOwner        = missingSeries{name: "kube_job_owner", cost: "a Job is matched to a CronJob by its name, and is otherwise left out"}
	missingCreation        = missingSeries{name: "kube_pod_created", cost: "changes of size are dated less exactly, and a rollout may show the old size"}
	missingInitInfo        = missingSeries{name: "kube_pod_init_container_info", cost: "native sidecars are left out"}
	missingRequests        = missingSeries{name: "kube_pod_container_resource_requests", cost: "sizes are unknown", holdsCPU: true, holdsMemory: true}
	missingPhase           = missingSeries{
		name: "kube_pod_status_phase",
		cost: "finished pods count as replicas, and their OOM kills go unnoticed", holdsMemory: true,
	}

	missingClaims = missingSeries{
		name: "kube_pod_spec_volumes_persistentvolumeclaims_info",
		cost: "any pod of a namespace with a volume may be a database", holdsMemory: true,
	}

	missingAutoscalerInfo = missingSeries{name: "kube_horizontalpodautoscaler_info", cost: "an autoscaler is matched to a workload by its name"}

	missingAutoscalerMetrics = missingSeries{
		name: "kube_horizontalpodautoscaler_spec_target_metric",
		cost: "the autoscaler is taken to scale by both CPU and memory",
	}
)

// missingAutoscalerTarget is for a HorizontalPodAutoscaler whose workload is unknown. It holds the resources by which that scales.
func missingAutoscalerTarget(a *autoscaler) missingSeries {
	return missingSeries{
		name: missingAutoscalerInfo.name, cost: "an autoscaler may belong to any workload of its namespace",
		holdsCPU: a.ScalesBy("cpu", ""), holdsMemory: a.ScalesBy("memory", ""),
	}
}

func missingDeclaration(series string) missingSeries {
	return missingSeries{name: series, cost: "replicas are counted from pods, and a workload without pods may be taken for deleted"}
}

var missingLabels = missingSeries{
	name: "labels in series such as kube_statefulset_labels",
	cost: "selectors, policies by label and " + labelname.OwnPrefix + "hold-until have no effect until kube-state-metrics has --metric-labels-allowlist",
}

// lacks notes a series that all services of the workload lack.
func (w *workload) lacks(series missingSeries) {
	if !slices.Contains(w.missing, series) {
		w.missing = append(w.missing, series)
	}
}

// findMissing notes the series about pods that workloads lack.
func (f *fleet) findMissing(answers map[string]prommodel.Matrix) {
	hasPhases, hasRequests := map[string]bool{}, map[string]bool{}
	for _, series := range answers[phases] {
		hasPhases[f.clusterOf(series.Metric)] = true
	}
	type amount struct {
		container containerID
		resource  prommodel.LabelValue
	}
	requested, lacksRequest, lacksInitInfo := map[amount]bool{}, map[podID]bool{}, map[podID]bool{}
	for _, series := range slices.Concat(answers[requests], answers[anyRequests]) {
		hasRequests[f.clusterOf(series.Metric)] = true
		requested[amount{containerOf(series.Metric), series.Metric["resource"]}] = true
	}
	// Kubernetes gives a request to whatever has a limit, so a limit without a request shows that the series of the request is missing.
	for _, series := range answers[limits] {
		if !requested[amount{containerOf(series.Metric), series.Metric["resource"]}] {
			lacksRequest[podOf(series.Metric)] = true
		}
	}
	for _, series := range answers[inits] {
		// The query gives 0 to an init container that has requests but no kube_pod_init_container_info.
		if last(series) == 0 {
			lacksInitInfo[podOf(series.Metric)] = true
		}
	}
	hidesClaims := map[kube.Ref]bool{}
	for _, series := range answers[hiddenClaims] {
		hidesClaims[f.ref(series.Metric, "", "")] = true
	}
	for _, w := range f.workloads {
		// Unknown volumes matter only for a workload that is not already known to have data.
		isStateful := w.Kind == "StatefulSet" || w.allPods(func(id podID) bool { return f.pods[id].facts.Stateful })
		if !isStateful && hidesClaims[kube.Ref{Cluster: w.Cluster, Namespace: w.Namespace}] {
			w.lacks(missingClaims)
		}
		if (!hasRequests[w.Cluster] && len(w.pods) > 0) || w.allPods(func(id podID) bool { return lacksRequest[id] }) {
			w.lacks(missingRequests)
		}
		if w.allPods(func(id podID) bool { return lacksInitInfo[id] }) {
			w.lacks(missingInitInfo)
		}
		if w.allPods(func(id podID) bool { return f.pods[id].created.IsZero() }) {
			w.lacks(missingCreation)
		}
		if w.HasJobs && !hasPhases[w.Cluster] {
			w.lacks(missingPhase)
		}
	}
}

// allPods reports whether the workload has pods, and all meet a condition.
func (w *workload) allPods(condition func(podID) bool) bool {
	return len(w.pods) > 0 && !slices.ContainsFunc(w.pods, func(id podID) bool { return !condition(id) })
}

const unknownThrottling = "throttling is unknown"

// seriesCheck finds the containers that lack a series although another series shows that they should have it. So what is absent
// in a healthy cluster, such as the limit of a container that has none, is not missing.
type seriesCheck struct {
	missingSeries
	lacking string // a query for the containers or pods that lack the series
	// having is a query for the containers that have the series. It is set only if the absence may have hidden an OOM kill. The hold then
	// stays after the pod is gone, until the service has the series, or the kill would be older than recommender.Window.
	having     string
	hidesLimit bool // without the series, the limits of the service are unknown
}

// seriesChecks returns all checks. state is the scrape interval of kube-state-metrics.
func seriesChecks(state scrapeInterval) []seriesCheck {
	measured := func(name string) string { return lastInWindow(name + "{$real}") }
	pressure := func(of string) string {
		return "last_over_time(container_pressure_" + of + "_waiting_seconds_total{$real}[$window])"
	}
	var (
		cpu, memory = measured("container_cpu_usage_seconds_total"), measured("container_memory_working_set_bytes")
		periods     = measured("container_cpu_cfs_periods_total")
		cpuLimit    = lastInWindow(`kube_pod_container_resource_limits{resource="cpu"}`)
		memoryLimit = lastInWindow(`kube_pod_container_resource_limits{resource="memory"}`)
		restarts    = lastInWindow("kube_pod_container_status_restarts_total")
		reason      = lastInWindow("kube_pod_container_status_last_terminated_reason")
		timestamp   = lastInWindow("kube_pod_container_status_last_terminated_timestamp")
		finalReason = lastInWindow("kube_pod_container_status_terminated_reason")
		described   = " and on ($pod) last_over_time(kube_pod_owner[$window])"
		old         = " and on ($pod) (time() - last_over_time(kube_pod_created[$window]) > $age)"
		// cAdvisor gives a container a new id when it restarts.
		newID = `count by ($container) (count by ($container, id) (last_over_time(container_memory_working_set_bytes{$real}[$window]))) > 1`
		// restarted finds the containers that should have a reason for their last termination. Its four alternatives are:
		//   - The container has restarted at any time, and the whole cluster lacks the series of the reason. If only this container lacks
		//     it, the kubelet may just have forgotten the termination.
		//   - It has restarted within the window.
		//   - It has a time of termination.
		//   - It has no restart counter, but has got a new id in a pod that is older than the window.
		restarted = fmt.Sprintf("((%s > 0) unless on (cluster) %s) or (max by ($container) (%s) > 0) or %s or ((%s)%s unless %s)",
			restarts, reason, restartsWithin("$window"), timestamp, newID, old, restarts)
		running = fmt.Sprintf("max by ($pod) (%s == 1%s unless on ($pod) %s == 0)",
			state.current(`kube_pod_status_phase{phase="Running"}`), old, lastInWindow("kube_pod_container_status_running"))
		guaranteed = `max by ($pod) (last_over_time(kube_pod_status_qos_class{qos_class="Guaranteed"}[$window]) == 1)`
	)
	return []seriesCheck{
		{
			missingSeries: missingSeries{name: "container_cpu_usage_seconds_total", cost: "CPU usage is unknown", holdsCPU: true},
			lacking:       memory + " unless " + cpu,
		},
		{
			missingSeries: missingSeries{name: "container_memory_working_set_bytes", cost: "memory usage is unknown", holdsMemory: true},
			lacking:       cpu + " unless " + memory,
		},
		{
			missingSeries: missingSeries{name: "container_* series", cost: "usage is unknown, which holds scale-downs; see whether every kubelet is scraped"},
			lacking:       running + " unless on ($pod) " + memory + " unless on ($pod) " + cpu,
		},
		{
			missingSeries: missingSeries{name: "container_memory_rss", cost: "a part of the active page cache may count as memory usage"},
			lacking:       memory + " unless " + measured("container_memory_rss"),
		},
		{
			missingSeries: missingSeries{
				name: "container_memory_total_active_file_bytes", label: labelname.SharedDataMissing,
				cost: "shared memory cannot be told from the page cache, so that is kept for every service",
			},
			lacking: memory + " unless " + measured("container_memory_total_active_file_bytes"),
		},
		{
			missingSeries: missingSeries{name: "container_memory_swap", cost: "its node has swap, and what is swapped out is unknown", holdsMemory: true},
			// The kubelet lets no Guaranteed pod swap.
			lacking: onNodesWithSwap() + " unless " + measured("container_memory_swap") + " unless on ($pod) " + guaranteed,
		},
		{
			missingSeries: missingSeries{name: "container_memory_usage_bytes", cost: "the page cache is unknown, so the memory of services with data is not scaled down"},
			lacking:       memory + " unless " + measured("container_memory_usage_bytes") + " unless " + measured("container_memory_cache"),
		},
		{
			missingSeries: missingSeries{
				name: "container_pressure_{memory,io}_waiting_seconds_total", label: labelname.PressureDataMissing,
				cost: "thrashing goes unseen; " + kube.PressureRemedy,
			},
			// The series count as missing too if all pressure counters of a node are 0, since the node then does not measure pressure.
			lacking: fmt.Sprintf("%s unless (%s and max by ($container) (%s and on (cluster, instance) (%s > 0 or %s > 0 or %[3]s > 0)))", memory,
				measured("container_pressure_memory_waiting_seconds_total"), pressure("io"), pressure("cpu"), pressure("memory")),
		},
		{
			missingSeries: missingSeries{name: "container_fs_reads_total and container_fs_reads_bytes_total", cost: "thrashing goes unseen", label: labelname.PressureDataMissing},
			// A container that has read nothing has none, so only a cluster can lack them.
			lacking: fmt.Sprintf("%s unless on (cluster) (%s and %s)", measured("container_pressure_io_waiting_seconds_total"),
				measured("container_fs_reads_total"), measured("container_fs_reads_bytes_total")),
		},
		{
			missingSeries: missingSeries{name: "container_oom_events_total", cost: "an OOM kill is seen only if it ends the container"},
			lacking:       memory + " unless " + measured("container_oom_events_total"),
		},
		{
			missingSeries: missingSeries{name: "container_cpu_cfs_throttled_periods_total", cost: unknownThrottling, holdsCPU: true},
			lacking:       cpu + " and " + cpuLimit + " unless " + measured("container_cpu_cfs_throttled_periods_total"),
		},
		{
			missingSeries: missingSeries{name: "container_cpu_cfs_periods_total", cost: unknownThrottling, holdsCPU: true},
			lacking:       cpu + " and " + cpuLimit + " unless " + periods,
		},
		{
			missingSeries: missingSeries{name: "kube_pod_container_resource_limits", cost: "a CPU limit is unknown", holdsCPU: true},
			lacking:       fmt.Sprintf("(%s%s unless %s) or (%s unless on ($pod) %[3]s)", periods, described, cpuLimit, guaranteed),
			hidesLimit:    true,
		},
		{
			missingSeries: missingSeries{
				name: "kube_pod_container_resource_limits", cost: "a memory limit is unknown, or is a pod-level one (spec.resources)", holdsMemory: true,
			},
			lacking: fmt.Sprintf("(%s > 0%s unless %s) or (%s unless on ($pod) %[3]s)",
				measured("container_spec_memory_limit_bytes"), described, memoryLimit, guaranteed),
			hidesLimit: true,
		},
		{
			missingSeries: missingSeries{name: "kube_pod_container_status_last_terminated_reason", cost: "a restart may have been an OOM kill", holdsMemory: true},
			lacking:       "(" + restarted + ") unless " + reason,
			having:        reason,
		},
		{
			missingSeries: missingSeries{name: "kube_pod_container_status_last_terminated_timestamp", cost: "an OOM kill is seen only when the container restarts"},
			lacking:       reason + " unless " + timestamp,
		},
		{
			missingSeries: missingSeries{name: "kube_pod_container_status_restarts_total", cost: "repeated OOM kills go unnoticed", holdsMemory: true},
			lacking:       reason + " unless " + timestamp + " unless " + restarts,
			having:        timestamp + " or " + restarts,
		},
		{
			missingSeries: missingSeries{name: "kube_pod_container_status_terminated_reason", cost: "a failed job may have been OOM-killed", holdsMemory: true},
			lacking: `max by ($pod) (last_over_time(kube_pod_status_phase{phase="Failed"}[$window]) == 1)
				and on ($pod) last_over_time(kube_pod_owner{owner_kind="Job"}[$window]) unless on (cluster) ` + finalReason,
			having: finalReason,
		},
	}
}

// onNodesWithSwap returns a query for the containers on nodes of which cAdvisor or the node exporter shows swap. The series of the latter
// name either the node or the exporter's own pod.
func onNodesWithSwap() string {
	const (
		containers = "last_over_time(container_memory_working_set_bytes{$real}[$window])"
		exported   = "last_over_time(node_memory_SwapTotal_bytes[$window]) > 0"
	)
	pods := withOwnNode(`last_over_time(kube_pod_info{node!=""}[$window])`)
	return fmt.Sprintf(`max by ($container) ((%[1]s and on (cluster, instance) last_over_time(machine_swap_bytes[$window]) > 0)
		or (%[1]s and on ($pod) (%[2]s and on (cluster, node) (%[3]s or (%[2]s and on ($pod) %[3]s)))))`, containers, pods, exported)
}

// seriesChecker holds the services for which Prometheus lacks a series, and warns of each such series.
type seriesChecker struct {
	*Prometheus
	checks   []seriesCheck
	answers  map[string][]containerID // the containers that the last check has found, by the text of the query
	checked  time.Time
	known    map[kube.Ref]bool  // the workloads whose history has been through all checks
	lastSeen map[hold]time.Time // when the series was last found missing, for the holds that outlast a pod
	warned   []string           // the keys of the warnings in the status, to clear those that have ended
}

// hold identifies the reason why a service is not scaled down: the service, and the name of the series that it lacks.
type hold struct{ service, series string }

// check runs the checks for the span of a fleet, unless it has just done so. If they fail, the previous answers stay.
func (c *seriesChecker) check(ctx context.Context, f *fleet) error {
	hasJustChecked := !f.isHistory && c.answers != nil && f.to.Sub(c.checked) < 2*c.Interval
	if len(f.pods) == 0 || hasJustChecked {
		return nil
	}
	c.checked = f.to
	checks, queries := seriesChecks(f.scrape), map[string]string{}
	isOld, hasNewWorkload := time.Since(f.to) > historyAtOnce, false
	for ref, w := range f.workloads {
		hasNewWorkload = hasNewWorkload || f.hasRun(w) && !c.known[ref]
	}
	for _, check := range checks {
		// For old history, most checks are skipped, because the next span would replace their answers. Two kinds still run:
		//   - The checks for a series whose absence may have hidden an OOM kill (having is set), because their holds outlast the span.
		//   - All checks that can set a hold, if a workload is seen for the first time. It may be a job that does not run again.
		holds := check.holdsCPU || check.holdsMemory || check.label != ""
		if isOld && check.having == "" && (!holds || !hasNewWorkload) {
			continue
		}
		queries[check.name+" ("+check.cost+")"] = check.lacking
		if check.having != "" {
			queries[check.name] = check.having
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cadvisorTimeout(f.to))
	defer cancel()
	matrices, err := c.ask(ctx, queries, at(f.to), f.to.Sub(f.from)+max(f.scrape, c.cadvisor.last()).lookback())
	if err != nil {
		return fmt.Errorf("look for missing series: %w", err)
	}
	c.checks, c.answers = checks, map[string][]containerID{}
	for name, matrix := range matrices {
		var found []containerID
		for _, series := range matrix {
			found = append(found, containerOf(series.Metric))
		}
		c.answers[queries[name]] = found
	}
	for ref, w := range f.workloads {
		if isOld && f.hasRun(w) {
			c.known[ref] = true
		}
	}
	return nil
}

// hasRun reports whether a workload has had a live pod within the fleet's span. The finished pods of a job stay for days.
func (f *fleet) hasRun(w *workload) bool {
	return w.hasLivePods || slices.ContainsFunc(w.pods, func(id podID) bool { return f.pods[id].lastLive.After(f.from) })
}

// hold finds the series that each service of a fleet lacks, and gives the service the labels that stop a scale-down. The value of such a
// label is the name of the missing series, so the stored labels tell which check has set a hold before (isHeld). A stored hold stays until
// a check has shown that the series is there.
//
// In the switch, continue means no hold. Every other path, including that on which no case matches, sets the hold.
func (c *seriesChecker) hold(f *fleet) {
	for _, s := range f.services {
		s.missing = slices.Clone(s.workload.missing)
	}
	isMeasured := c.servicesIn(f, slices.Collect(maps.Keys(f.measured)))
	for _, check := range c.checks {
		lacking, having := c.servicesIn(f, c.answers[check.lacking]), c.servicesIn(f, c.answers[check.having])
		_, hasRun := c.answers[check.lacking]
		for name, s := range f.services {
			stored, key := c.catalog.size(name), hold{name, check.name}
			isCPUHeld := check.holdsCPU && stored.Labels[labelname.CPUDataMissing] == check.name
			isMemoryHeld := check.holdsMemory && stored.Labels[labelname.MemoryDataMissing] == check.name
			isHeld := isCPUHeld || isMemoryHeld || stored.Labels[check.label] == check.name
			switch {
			case check.cost == unknownThrottling && s.Labels[labelname.SlowCPUResize] == labelname.PinnedCores: // never throttled
				continue
			case lacking[name] && check.having != "": // The series is missing now, and may hide an OOM kill.
				c.lastSeen[key] = f.to
			case lacking[name]: // The series is missing now.
			case !isHeld || having[name]: // No hold is stored, or the series is back.
				continue
			case check.having != "": // The stored hold stays for as long as a hidden OOM kill would count.
				if c.lastSeen[key].IsZero() { // the source has restarted
					c.lastSeen[key] = stored.Time
				}
				if f.to.Sub(c.lastSeen[key]) > recommender.Window {
					continue
				}
			case hasRun && isMeasured[name]: // The check has run, and had a running container to look at.
				continue
			}
			s.missing = append(s.missing, check.missingSeries)
			if check.hidesLimit {
				s.Limits = size.Limits{}
			}
		}
	}
	maps.DeleteFunc(c.lastSeen, func(_ hold, seen time.Time) bool { return f.to.Sub(seen) > recommender.Window })
	for _, s := range f.services {
		s.Labels = withHolds(s.Labels, s.missing)
	}
}

func (c *seriesChecker) servicesIn(f *fleet, containers []containerID) map[string]bool {
	names := map[string]bool{}
	for _, id := range containers {
		for _, s := range f.servicesOf(id) {
			names[s.Name] = true
		}
	}
	return names
}

// withHolds returns labels that name, for each resource, the first series that holds it.
func withHolds(labels map[string]string, missing []missingSeries) map[string]string {
	labels = maps.Clone(labels)
	for _, series := range slices.Backward(missing) {
		if series.holdsCPU {
			labels[labelname.CPUDataMissing] = series.name
		}
		if series.holdsMemory {
			labels[labelname.MemoryDataMissing] = series.name
		}
		if series.label != "" {
			labels[series.label] = series.name
		}
	}
	return model.UsableLabels(labels)
}

// warn says in the status which series are missing now, and what that costs.
func (c *seriesChecker) warn(f *fleet) {
	affected := map[missingSeries][]string{}
	for name, s := range f.services {
		for _, series := range s.missing {
			// If another source reports a service, such as the one that watches the Kubernetes API, the labels, sizes and kills are that
			// source's. Only the series of cAdvisor that stop no scale-down are worth a warning then.
			if s.workload.exists && (!s.hasOtherSource || strings.HasPrefix(series.name, "container_") && !series.holdsCPU && !series.holdsMemory) {
				affected[series] = append(affected[series], name)
			}
		}
	}
	delete(affected, mergedClusters) // Clusters that cannot be told apart are reported as a problem below.
	if c.NeedsNoLabels {
		delete(affected, missingLabels)
	}
	c.Monitor.SetProblem("clusters", f.merged)
	if len(f.unownedJobs) > 0 {
		affected[missingJobOwner] = append(affected[missingJobOwner], f.unownedJobs...)
	}
	warnings := map[string]error{}
	for series, names := range affected {
		warnings[fmt.Sprint(series)] = series.describe(names)
	}
	const rare = scrapeInterval(90 * time.Second)
	if interval := c.cadvisor.last(); interval > rare {
		warnings["cAdvisor"] = fmt.Errorf("Prometheus scrapes cAdvisor as rarely as every %s: shorter peaks of CPU and memory are not seen",
			promDuration(time.Duration(interval)))
	}
	if f.scrape > rare {
		warnings["kube-state-metrics"] = fmt.Errorf("Prometheus scrapes kube-state-metrics as rarely as every %s: OOM kills and sizes are seen that much later",
			promDuration(time.Duration(f.scrape)))
	}
	for _, subject := range c.warned {
		c.Monitor.SetWarning(subject, warnings[subject])
	}
	for subject, warning := range warnings {
		c.Monitor.SetWarning(subject, warning)
	}
	c.warned = slices.Collect(maps.Keys(warnings))
}

func (m missingSeries) describe(services []string) error {
	which := phrase.List(slices.Sorted(slices.Values(services)), 1)
	cost := m.cost
	switch {
	case m.holdsCPU && m.holdsMemory:
		cost += ", so CPU and memory are not scaled down"
	case m.holdsCPU:
		cost += ", so CPU is not scaled down"
	case m.holdsMemory:
		cost += ", so memory is not scaled down"
	}
	return fmt.Errorf("Prometheus has no %s for %s: %s%s", m.name, which, cost, m.remedy())
}

// remedy says how to get a series, which most monitoring stacks drop by default.
func (m missingSeries) remedy() string {
	const manual = " (docs/reference/sources.md#monitoring-stacks has the lines for each monitoring stack)"
	switch {
	case strings.HasPrefix(m.name, "container_"):
		return ". Keep the series in the scrape of the kubelets' /metrics/cadvisor" + manual
	case strings.HasPrefix(m.name, "kube_"):
		return ". Let kube-state-metrics export the series, and keep it in the scrape" + manual
	default:
		return ""
	}
}
