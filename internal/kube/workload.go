// Package kube has each rule about Kubernetes that more than one source or agent needs: how workloads map to services, which
// containers count, what an OOM kill is, when memory is near its limit, and what an autoscaler scales by. The mapping works on plain
// data, so that sources agree whether they read the API server or Prometheus.
//
// A service is one container of a workload with all its replicas, and is the unit that Tidemark sizes. A source reports services and their
// usage to the server. An agent applies the sizes that the server recommends. An engine is a database or a runtime with a memory setting of
// its own, such as a heap size. A release is one revision of a pod template.
package kube

import (
	"maps"
	"slices"
	"strings"
	"text/template"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// Ref identifies a controller of pods.
type Ref struct {
	Cluster   string
	Namespace string
	Kind      string // such as StatefulSet; with the API group if the name is ambiguous, as in StatefulSet.apps.kruise.io
	Name      string
}

// Workload is the topmost controller that makes a set of pods.
type Workload struct {
	Ref
	UID      string            // empty if unknown
	Labels   map[string]string // the result of the function Labels
	Replicas int32             // desired, or else the number of live pods
	HasJobs  bool              // its pods belong to Jobs; may be false for a CronJob, so ask RunsJobs
	IsOwned  bool              // it has a controller itself; false if that is unknown
	OptedOut bool              // it forbids changes, so another workload with the same service name is preferred
	Pods     []Pod             // neither finished nor being deleted

	Template      []Container // the containers and init containers of its pod template, if the source sees that
	MemorySetting string      // the engine's memory setting, if an annotation of the workload states it
	CopiedTo      string      // the workload to which a tool for canary releases copies its template, or ""

	Recreated  time.Time // when it replaced another of its name, if a source without UIDs has seen that
	RunSamples int       // how often a recent run of its Jobs was measured; 0 if the source knows of none

	Killed []KilledContainer // the OOM-killed containers, also of live pods that are left out of Pods

	Shortages      []Shortage // the releases and containers that have run out of memory, or nearly
	WantedReleases []string   // the releases that should have pods, if the source can tell

	SettingsInRequest []string // the containers for which its operator refuses a memory request below the engine's setting

	Team, NamespaceTeam TeamSettings // Tidemark's settings in its own annotations, and in those of its namespace
	AnnotationsMissing  string       // a metric or a resource that may have such settings, but that the source cannot read
}

// RunsJobs reports whether the workload's pods end by themselves.
func (w *Workload) RunsJobs() bool { return w.HasJobs || w.Kind == "CronJob" }

// Pod is a replica of a workload.
type Pod struct {
	Name           string
	Release        string // a hash of its template or its images; empty if it is unknown
	Created        time.Time
	Containers     []Container // without init containers that run once
	Inits          []Container // the init containers that run once
	ResizedByAgent bool        // false if that is unknown
	PodFacts
}

// PodFacts are what matters about a pod beside its containers. They become labels of its services.
type PodFacts struct {
	Stateful                 bool // it has data: a persistent volume, or a StatefulSet or custom resource as its controller
	HasCustomOwner           bool // its own controller is a custom resource
	PodLevelResources        bool
	IsBurstable              bool         // its QoS class; false if that is unknown
	NodeMemory               int64        // the allocatable bytes of its node; 0 if unknown
	NodeHasData              bool         // a pod on its node has data; false if that is unknown
	Priority                 string       // "negative", "unknown" if the source cannot see the value of its class, or else ""
	MemorySetting            string       // the engine's memory setting, if an annotation of the pod states it
	KilledInit, CrashingInit string       // an init container that keeps it from starting
	Team                     TeamSettings // Tidemark's settings in its annotations and labels
	EvictableBy              string       // the node autoscaler that may evict it, or ""
	IsUnscheduled            bool         // it has no node yet; false if that is unknown
}

// DeploymentConfig is OpenShift's kind of workload that has a ReplicationController for each release.
const DeploymentConfig = "DeploymentConfig"

// Container is a long-running container of a pod.
type Container struct {
	Name string
	Resources
	NativeSidecar bool  // an init container that keeps running
	MemoryUsage   int64 // 0 if unknown

	SlowCPUResize    string // why its CPU cannot change often, such as "restart" if a resize restarts it; or ""
	SlowMemoryResize string // the same for memory
	CPUReadAtStart   string // the environment variable that passes it its CPU at its start, or ""
	Engine           string // the database or runtime that it seems to run; see the package engines
	SettingIsDefault bool   // the engine's memory setting is its default
	MayBeBoosted     bool   // it is starting, and the source cannot tell whether it has extra CPU only for its start
}

// Resources are in millicores and bytes. 0 means that the container has no such request or limit.
type Resources struct {
	CPURequest, MemoryRequest, CPULimit, MemoryLimit int64
}

// HasWholeCores reports whether a kubelet may give a container cores of its own, provided that its pod is Guaranteed.
func (r Resources) HasWholeCores() bool {
	return r.isGuaranteed() && r.CPURequest%1000 == 0
}

// WorkloadOf returns the workload of the pods that have a controller. It returns false if those pods are no service, because nobody would
// replace them, or they run only once.
//
// controllerOf returns the controller of a controller. It is asked only for a ReplicaSet, a ReplicationController and a Job. So a
// StatefulSet or a Deployment is the workload even if an operator owns it.
func WorkloadOf(controller Ref, controllerOf func(Ref) (Ref, bool)) (Ref, bool) {
	if controller.Kind == "ReplicaSet" || controller.Kind == "ReplicationController" || controller.Kind == "Job" {
		if owner, ok := controllerOf(controller); ok {
			controller = owner
		}
	}
	switch model.KindName(controller.Kind) {
	// kube-state-metrics writes "<none>" for a pod without an owner. A Node owns static pods.
	case "", "<none>", "Node", "Job":
		return Ref{}, false
	default:
		return controller, true
	}
}

// Labels returns the labels of a workload's services: "kind", and the workload's own. Each is also there under the name that
// kube-state-metrics gives it, so that a policy or a template for app_kubernetes_io_name works with every source.
func Labels(kind string, own map[string]string) map[string]string {
	labels := map[string]string{"kind": strings.ToLower(model.KindName(kind))}
	for _, name := range slices.Sorted(maps.Keys(own)) {
		labels[labelname.ViaPrometheus(name)] = own[name]
	}
	maps.Copy(labels, own)
	return labels
}

// nameFields are what a template of service names can use.
type nameFields struct {
	Cluster, Namespace, Kind, APIGroup, Name string
	Labels                                   map[string]string
}

// ParseServiceName parses a template of service names. It may use .Cluster, .Namespace, .Kind (in lower case), .APIGroup (see
// model.APIGroup), .Name and .Labels.
func ParseServiceName(text string) (*template.Template, error) {
	name, err := template.New("service").Parse(text)
	if err != nil {
		return nil, err
	}
	// A trial run finds unknown fields. Missing labels become errors only after it, because the trial has no labels.
	if err := name.Execute(&strings.Builder{}, nameFields{}); err != nil {
		return nil, err
	}
	return name.Option("missingkey=error"), nil
}

// ServiceName returns the name of the main container's service. It fails if the template uses a label that the workload lacks.
func (w *Workload) ServiceName(name *template.Template) (string, error) {
	var text strings.Builder
	base, group := w.cutGroup() // A group is a copy that the agent has made of a base workload, with another size.
	fields := nameFields{w.Cluster, w.Namespace, strings.ToLower(model.KindName(w.Kind)), model.APIGroup(w.Kind), base, w.Labels}
	if err := name.Execute(&text, fields); err != nil {
		return "", err
	}
	if group != "" {
		return model.GroupService(text.String(), group), nil
	}
	return text.String(), nil
}
