package prometheus

import (
	"regexp"
	"slices"
	"time"

	"github.com/prometheus/common/model"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

// This file finds the workloads of a fleet and the pods of each, by following the owners that kube-state-metrics exports: from a pod to its
// ReplicaSet or Job, and from there to a Deployment or CronJob. Where such a series is missing, it goes by the names.
//
// A fleet is a snapshot of all workloads and pods in a span of time. A workload is declared if kube-state-metrics has a series for the
// object itself, as opposed to naming it only as an owner. w.lacks records a missing series for a warning.

// Kubernetes names a ReplicaSet after its Deployment and a hash, and a Job after its CronJob and the minute of its run.
var (
	replicaSetName = regexp.MustCompile(`^(.+)-[a-z0-9]+$`)
	cronJobRunName = regexp.MustCompile(`^(.+)-[0-9]{8,}$`)
)

// The queries for the owners of pods and of their controllers.
const (
	// Without honor_labels, Prometheus overwrites the label pod with the pod of kube-state-metrics, and moves the real one to exported_pod.
	// The query leaves out such series.
	podOwnersQuery = `max by ($pod, owner_kind, owner_name) (
		last_over_time(kube_pod_owner{pod!="", exported_pod="", owner_is_controller!="false"}[$window]))`
	setOwnersQuery = `max by (cluster, namespace, replicaset, replicationcontroller, owner_kind, owner_name) (
		last_over_time(kube_replicaset_owner[$window]) or last_over_time(kube_replicationcontroller_owner[$window]))`
	jobOwnersQuery = `max by (cluster, namespace, job_name, owner_kind, owner_name) (last_over_time(kube_job_owner{owner_is_controller!="false"}[$window]))`
)

// declaringSeries has, for each kind, the series that shows that a workload exists.
var declaringSeries = map[string]string{
	"Deployment":  "kube_deployment_spec_replicas",
	"StatefulSet": "kube_statefulset_replicas",
	"DaemonSet":   "kube_daemonset_status_desired_number_scheduled",
	"CronJob":     "kube_cronjob_info",
}

func (f *fleet) addWorkload(ref kube.Ref) *workload {
	if f.workloads[ref] == nil {
		f.workloads[ref] = &workload{Workload: kube.Workload{Ref: ref, Labels: kube.Labels(ref.Kind, nil)}}
		// Some operators refuse a memory request below the memory that the container's program is configured to use.
		f.workloads[ref].SettingsInRequest = operator.BuiltInFor(ref.Kind).SettingsInRequest()
	}
	return f.workloads[ref]
}

// addWorkloads finds the workloads and their pods.
func (f *fleet) addWorkloads(answers map[string]model.Matrix) {
	type clusterKind struct{ cluster, kind string }
	declaredKinds := map[clusterKind]bool{}
	for _, series := range answers[declarations] {
		w := f.addWorkload(f.subjectOf(series.Metric))
		w.declared, w.Replicas = true, int32(last(series))
		declaredKinds[clusterKind{w.Cluster, w.Kind}] = true
	}
	controllers := map[kube.Ref]kube.Ref{}
	for _, series := range answers[setOwners] {
		controller := f.ref(series.Metric, "ReplicaSet", "replicaset")
		if controller.Name == "" {
			controller = f.ref(series.Metric, "ReplicationController", "replicationcontroller")
		}
		controllers[controller] = f.ownerOf(series.Metric)
	}
	for _, series := range answers[jobOwners] {
		controllers[f.ref(series.Metric, "Job", "job_name")] = f.ownerOf(series.Metric)
	}
	// The pods of Jobs come second. addPod leaves them out if their owner has other pods, which has to be known by then.
	for _, ofJobs := range []bool{false, true} {
		for _, series := range answers[podOwners] {
			if controller := f.ownerOf(series.Metric); (controller.Kind == "Job") == ofJobs {
				f.addPod(podOf(series.Metric), controller, controllers)
			}
		}
	}
	for _, series := range answers[recreations] {
		if w := f.workloads[f.subjectOf(series.Metric)]; w != nil {
			w.Recreated = time.Unix(int64(last(series)), 0)
		}
	}
	for _, series := range answers[presentOwners] {
		if w := f.workloads[f.ownerOf(series.Metric)]; w != nil {
			// A ReplicaSet or Job proves that its owner exists only if that kind has no series of its own. Otherwise an owner without the
			// series has just been deleted.
			w.ownsControllers = !declaredKinds[clusterKind{w.Cluster, w.Kind}]
		}
	}
	for _, w := range f.workloads {
		w.isUndeclared = declaredKinds[clusterKind{w.Cluster, w.Kind}] && !w.declared
		if series, ok := declaringSeries[w.Kind]; ok && !declaredKinds[clusterKind{w.Cluster, w.Kind}] {
			w.lacks(missingDeclaration(series))
		}
	}
}

// isCustomWithBuiltInKind reports whether a workload is a custom resource whose kind has the same name as a built-in one, such as
// OpenKruise's StatefulSet. The owners of pods have no API group in Prometheus. But kube-state-metrics describes only built-in workloads,
// so a workload that has live pods and no series of its own must be a custom one.
func (f *fleet) isCustomWithBuiltInKind(w *workload) bool {
	return w.isUndeclared && slices.ContainsFunc(w.pods, func(id podID) bool { return f.pods[id].live })
}

// hasOwnSeries reports whether kube-state-metrics can export the labels and annotations of a workload.
func (f *fleet) hasOwnSeries(w *workload) bool {
	return declaringSeries[w.Kind] != "" && !f.isCustomWithBuiltInKind(w)
}

// addPod adds a pod to its workload, if it has one. controller is the pod's direct owner, and controllers maps each ReplicaSet and Job to
// its own owner.
func (f *fleet) addPod(id podID, controller kube.Ref, controllers map[kube.Ref]kube.Ref) {
	owner, isExported := controllers[controller]
	if !isExported {
		owner = f.ownerByName(controller)
	}
	ref, ok := kube.WorkloadOf(controller, func(kube.Ref) (kube.Ref, bool) { return owner, owner.Name != "" && owner.Name != "<none>" })
	if !ok {
		if controller.Kind == "Job" && !isExported && cronJobRunName.MatchString(controller.Name) {
			f.unownedJobs = append(f.unownedJobs, controller.Namespace+"/"+controller.Name)
		}
		return
	}
	w := f.addWorkload(ref)
	// An operator's resource may own both replicas and Jobs, such as a database and its backup. The pods of the Jobs are no replicas.
	if controller.Kind == "Job" && len(w.pods) > 0 && !w.HasJobs {
		return
	}
	w.pods, w.HasJobs = append(w.pods, id), controller.Kind == "Job"
	f.pods[id] = &pod{containers: map[string]*kube.Container{}, facts: kube.FactsOfKind(controller.Kind)}
	if controller.Kind == "ReplicaSet" {
		f.pods[id].templateHash = kube.ReleaseInName(controller.Name)
	}
	switch {
	case isExported:
	case controller.Kind == "ReplicaSet":
		w.lacks(missingSetOwner)
	case controller.Kind == "ReplicationController":
		w.lacks(missingControllerOwner)
	case controller.Kind == "Job":
		w.lacks(missingJobOwner)
	}
}

// ownerByName returns the Deployment or CronJob that a ReplicaSet or Job is named after, or the zero value if none exists.
func (f *fleet) ownerByName(controller kube.Ref) kube.Ref {
	var match []string
	owner := controller
	switch controller.Kind {
	case "ReplicaSet":
		owner.Kind, match = "Deployment", replicaSetName.FindStringSubmatch(controller.Name)
	case "Job":
		owner.Kind, match = "CronJob", cronJobRunName.FindStringSubmatch(controller.Name)
	}
	if match == nil {
		return kube.Ref{}
	}
	owner.Name = match[1]
	if w := f.workloads[owner]; w == nil || !w.declared {
		return kube.Ref{}
	}
	return owner
}

// findCopies finds the workloads whose template a tool for canary releases copies to another workload, such as from web to web-primary. The
// copy has an owner and the original has none. Where kube-state-metrics does not export those owners, the names alone decide. owners has
// the series kube_deployment_owner.
func (f *fleet) findCopies(owners model.Matrix) {
	isOwned := map[kube.Ref]bool{}
	for _, series := range owners {
		owner := series.Metric["owner_name"]
		isOwned[f.subjectOf(series.Metric)] = owner != "" && owner != "<none>"
	}
	for ref, candidate := range f.workloads {
		candidate.IsOwned = isOwned[ref]
		original, isCopy := ref.Original()
		copyHasOwner, isKnown := isOwned[ref]
		if w := f.workloads[original]; isCopy && w != nil && (copyHasOwner || !isKnown) && !isOwned[original] {
			w.CopiedTo = ref.Name
		}
	}
}
