package kubernetes

import (
	"bytes"
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Whole Kubernetes objects would take too much memory in a large cluster. So the informers keep only the small types of this file, and
// source.strip converts each object when it arrives.
//
// The agent is the part of Tidemark that resizes pods. An engine is the program in a container, such as PostgreSQL or a JVM.

const deploymentConfigAnnotation = "openshift.io/deployment-config.name"

// pod is what the source needs of one version of a Pod.
type pod struct {
	uid, name, node string
	release         string // identifies the version of the pod template
	controller      ownerRef
	labels          map[string]string // only Tidemark's
	created         time.Time
	containers      []container
	inits           []kube.Container // those that run once
	isGuaranteed    bool
	link            *resourceLink // the operator's custom resource that it belongs to, or nil
	memoryLimit     int64         // what the pod's cgroup should have
	facts           kube.PodFacts // what else matters for its size, such as whether it has persistent data
	safeFrom        []string      // the node autoscalers that may not evict it
	placement       *placement    // for the estimate of saved nodes; nil unless it is live on a node and nodes are reported

	live     bool      // neither finished nor being deleted
	evicted  time.Time // when it was evicted for lack of memory on its node
	resizing bool      // the kubelet may not have applied the spec
	resized  time.Time // the last resize in place, in whole seconds
	resizer  string    // the field manager of that resize
}

// container is a long-running container of a pod.
type container struct {
	kube.Container // from the spec
	engineSigns    // what the spec says about its engine

	// A resize passes through three values. If a limit is raised from 1Gi to 2Gi, Container.MemoryLimit is 2Gi at once. acceptedMemoryLimit
	// is 2Gi too, but is 1Gi while the kubelet defers or refuses the resize. reported.MemoryLimit is 1Gi until the status shows the result.
	reported            kube.Resources // from the status, or the spec if that has none
	acceptedMemoryLimit int64          // from the spec, unless the kubelet has deferred or refused it
	isReported          bool           // the status has resources
	boost               *kube.Boost    // extra CPU for its start, from the annotations; it may have ended
	hasStarted          bool
	hidesEnd            bool           // it was restarted along with all containers of the pod, which hides why its run ended
	isActuating         bool           // the kubelet has allocated the memory in the spec, and is applying it right now
	running             containerRun   // zero while it is down
	kills               []containerRun // oldest first
	crashes             []crash        // oldest first
	evictedUsage        int64          // its memory at the pod's eviction, if that was above the request
}

// crash is a run that has failed for another reason than an OOM kill.
type crash struct {
	containerRun

	outOfMemory bool // the program has exited by itself because it ran out of memory
}

// containerRun is one start of a container. Its times are whole seconds of the node's clock.
type containerRun struct {
	id                string
	started, finished time.Time
	exitCode          int32
}

func (r containerRun) end() time.Time { return r.finished }

// controller is a Deployment, ReplicaSet, StatefulSet, DaemonSet, CronJob or Job.
type controller struct {
	ref             kube.Ref
	owner           ownerRef      // only of a ReplicaSet or a Job
	release         string        // only of a ReplicaSet
	revision        int64         // only of a Deployment's ReplicaSet
	link            *resourceLink // the operator's custom resource that it belongs to, or nil
	uid             string
	labels          map[string]string
	replicas        int32
	optedOut        bool              // an annotation or a label tells Tidemark to leave it alone
	deleted         bool              // it only waits for finalizers
	suspended       bool              // only a CronJob
	started         time.Time         // only a Job
	finished        time.Time         // only a Job
	isOwned         bool              // it has a controller
	memorySetting   string            // the annotation in which a person states how much memory the engine is configured to use
	team            kube.TeamSettings // what its team has configured for Tidemark in annotations
	template        []kube.Container
	templateInits   []kube.Container
	templateByAgent bool            // the agent was the last to change the resources in the template
	notes           map[string]note // by annotation
	poolNotePrefix  string          // begins the annotations of one node pool's notes; set only in a DaemonSet's copy for that pool
}

// note is what the source needs of the agent's note. Instead of changing the pod template, the agent often writes a container's size into
// an annotation of the workload, and gives that size to new pods. That annotation is the note.
type note struct {
	size         kube.Resources
	holds        [2]bool // for CPU and for memory: the note still applies to the present template
	needsRestart bool    // lowering the memory needs a restart, so running pods keep theirs
}

// ownerRef refers to the controller of a pod, a ReplicaSet or a Job.
type ownerRef struct {
	kube.Ref

	uid     string
	watched bool // the source has an informer for its kind; false for a custom resource
}

type node struct {
	name    string
	address string // of the kubelet; empty if the node has none of the wanted types
	isOld   bool   // its kubelet is from before Kubernetes resized in place by default
	evictor string // the node autoscaler that may drain it

	labels map[string]string
	inPool nodepool.Node      // as it is described to the server for the estimate of saved nodes
	other  map[string]float64 // what is allocatable besides CPU and memory
}

// strip returns a *pod, endedPod, *placement, *controller, *autoscaler, *namespace or *node, or nil if the object does not matter.
func (s *source) strip(object any) any {
	c := &s.Config
	switch o := object.(type) {
	case *corev1.Pod:
		owner := c.controllerOf(o)
		if owner.Kind == jobKind {
			return s.stripJobPod(o, owner)
		}
		if name := o.Annotations[deploymentConfigAnnotation]; name != "" && owner.Kind == "ReplicationController" {
			// The source does not read ReplicationControllers. It needs an ID that outlasts them, and the pod has only a name.
			owner = ownerRef{Ref: c.ref(o, kube.DeploymentConfig, name), uid: kube.DeploymentConfig + "/" + o.Namespace + "/" + name}
		}
		// Does the pod belong to any workload? The callback would look up the owner's own controller, which does not matter for that
		// question.
		if _, ok := kube.WorkloadOf(owner.Ref, func(kube.Ref) (kube.Ref, bool) { return kube.Ref{}, false }); ok {
			return s.stripPod(o, owner)
		}
		// The pod belongs to no workload and is not sized. Only the room that it takes on its node matters.
		return c.placementOf(o, owner)
	case *appsv1.ReplicaSet:
		// A ReplicaSet with an owner only links pods to their workload. One without an owner is a workload itself.
		if owner := c.controllerOf(o); owner.Kind != "" {
			return &controller{
				ref: c.ref(o, "ReplicaSet", o.Name), owner: owner, link: s.linkOf(o), replicas: *o.Spec.Replicas, release: kube.TemplateHash(o.Labels),
				revision: labelname.Amount(o.Annotations["deployment.kubernetes.io/revision"]),
			}
		}
		return s.stripController(o, "ReplicaSet", *o.Spec.Replicas, &o.Spec.Template)
	case *appsv1.Deployment:
		return s.stripController(o, "Deployment", *o.Spec.Replicas, &o.Spec.Template)
	case *appsv1.StatefulSet:
		return s.stripController(o, "StatefulSet", *o.Spec.Replicas, &o.Spec.Template)
	case *appsv1.DaemonSet:
		return s.stripController(o, daemonSetKind, o.Status.DesiredNumberScheduled, &o.Spec.Template)
	case *batchv1.CronJob:
		cronJob := s.stripController(o, cronJobKind, 0, &o.Spec.JobTemplate.Spec.Template)
		cronJob.suspended = o.Spec.Suspend != nil && *o.Spec.Suspend
		return cronJob
	case *batchv1.Job:
		return c.stripJob(o)
	case *autoscalingv2.HorizontalPodAutoscaler:
		return c.stripAutoscaler(o)
	case *corev1.Namespace:
		return &namespace{name: o.Name, team: kube.TeamSettingsOf(o.Annotations, o.Labels)}
	case *corev1.Node:
		release, err := version.ParseGeneric(o.Status.NodeInfo.KubeletVersion)
		isOld := err == nil && release.LessThan(version.MajorMinor(1, 33))
		return &node{
			name: o.Name, address: c.kubeletAddress(o), isOld: isOld, evictor: kube.EvictorOf(o),
			inPool: c.poolNodeOf(o), labels: o.Labels, other: addOtherResources(nil, o.Status.Allocatable),
		}
	}
	return nil
}

// ref refers to an object in the same namespace as another.
func (c *Config) ref(from metav1.Object, kind, name string) kube.Ref {
	return kube.Ref{Cluster: c.ClusterName, Namespace: from.GetNamespace(), Kind: kind, Name: name}
}

func (c *Config) controllerOf(object metav1.Object) ownerRef {
	owner := metav1.GetControllerOfNoCopy(object)
	if owner == nil {
		return ownerRef{}
	}
	group, _, _ := strings.Cut(owner.APIVersion, "/")
	kind := operator.KindOf(owner.APIVersion, owner.Kind)
	return ownerRef{Ref: c.ref(object, kind, owner.Name), uid: string(owner.UID), watched: group == "apps" || group == "batch"}
}

func (s *source) stripController(object metav1.Object, kind string, replicas int32, template *corev1.PodTemplateSpec) *controller {
	manager, _ := lastChangeOfResources(object, "")
	stripped := &controller{
		ref: s.ref(object, kind, object.GetName()), uid: string(object.GetUID()), labels: object.GetLabels(), replicas: replicas,
		template: kube.ContainersOf(&template.Spec), templateByAgent: manager == kube.AgentFieldManager,
		notes: map[string]note{}, deleted: object.GetDeletionTimestamp() != nil, isOwned: metav1.GetControllerOfNoCopy(object) != nil,
		memorySetting: object.GetAnnotations()[labelname.MemorySetting], templateInits: kube.InitsOf(&template.Spec),
		optedOut: kube.OptsOut(object.GetAnnotations(), object.GetLabels(), template.Annotations, template.Labels),
		team:     kube.TeamSettingsIn(object.GetAnnotations()), link: s.linkOf(object),
	}
	for annotation, text := range object.GetAnnotations() {
		// The annotation of a note ends in the name of its container.
		name, isNote := kube.CutNote(annotation)
		for _, container := range kube.LongRunning(&template.Spec) {
			if !isNote || container.Name != name {
				continue
			}
			if n := kube.ParseNote(text); n != nil {
				stripped.notes[annotation] = note{
					size: kube.ResourcesOf(&n.Size), holds: n.HoldsFor(container.Resources), needsRestart: n.Goal != nil && n.Goal.NeedsRestart,
				}
			}
		}
	}
	return stripped
}

// lastChangeOfResources returns the field manager that has last written requests or limits, and when. It looks only at writes to one
// subresource, such as "resize", or to the object itself for "". The times are whole seconds, and the agent wins a tie.
func lastChangeOfResources(object metav1.Object, subresource string) (manager string, at time.Time) {
	for _, entry := range object.GetManagedFields() {
		if entry.Subresource != subresource || entry.Time == nil || entry.FieldsV1 == nil {
			continue
		}
		isLater := entry.Time.After(at) || entry.Time.Time.Equal(at) && entry.Manager == kube.AgentFieldManager
		if isLater && bytes.Contains(entry.FieldsV1.GetRawBytes(), []byte(`"f:resources"`)) {
			manager, at = entry.Manager, entry.Time.Time
		}
	}
	return manager, at
}

func (c *Config) kubeletAddress(n *corev1.Node) string {
	for _, wanted := range c.KubeletAddressTypes {
		for _, address := range n.Status.Addresses {
			if address.Type == wanted {
				return net.JoinHostPort(address.Address, strconv.Itoa(int(n.Status.DaemonEndpoints.KubeletEndpoint.Port)))
			}
		}
	}
	return ""
}

// stripPod reduces a pod to its sizes, the state of its resizes, and the OOM kills and crashes that its status shows.
func (s *source) stripPod(o *corev1.Pod, owner ownerRef) *pod {
	kube.DropHugeQuantities(&o.Spec)
	limits := resourcehelper.PodLimits(o, resourcehelper.PodResourcesOptions{})
	isPending := kube.Condition(o, corev1.PodResizePending) != nil
	p := &pod{
		uid: string(o.UID), name: o.Name, node: o.Spec.NodeName, controller: owner, created: o.CreationTimestamp.Time,
		labels: map[string]string{}, memoryLimit: limits.Memory().Value(), evicted: kube.MemoryEviction(o),
		live: kube.IsLive(o), facts: kube.FactsOf(o, owner.Kind), inits: kube.InitsOf(&o.Spec), link: s.linkOf(o),
		isGuaranteed: o.Status.QOSClass == corev1.PodQOSGuaranteed, safeFrom: kube.ForbiddenEvictors(o.Annotations),
		resizing: isPending || kube.Condition(o, corev1.PodResizeInProgress) != nil || o.Status.ObservedGeneration < o.Generation,
	}
	p.placement, p.release = s.placementOf(o, owner), kube.ReleaseOf(o)
	p.resizer, p.resized = lastChangeOfResources(o, "resize")
	for name, value := range o.Labels {
		if strings.HasPrefix(name, labelname.OwnPrefix) {
			p.labels[name] = value
		}
	}
	specs := kube.LongRunning(&o.Spec)
	signs, initKills := s.readEngineSigns(o, specs), killsOf(o, p.inits)
	for i, spec := range kube.ContainersOf(&o.Spec) {
		c := container{Container: spec, reported: spec.Resources, acceptedMemoryLimit: spec.MemoryLimit, engineSigns: signs[i]}
		if status := kube.StatusOf(o, spec.Name); status.Name != "" {
			c.setStatus(&status, s.engines)
		}
		// If an init container was declared with the same memory as this container, Tidemark raises the two only together. So the OOM kills
		// of the init container count for this container.
		for _, init := range initKills {
			if kube.FollowingInit(init.resources, spec.Resources)[size.Memory] {
				c.kills = append(c.kills, init.run)
			}
		}
		if kube.IsSizedByVPA(o.Annotations) { // A VerticalPodAutoscaler applies its sizes, so it cannot get extra CPU at short notice.
			c.SlowCPUResize = labelname.ResizeByVPA
		}
		c.boost = kube.ReadBoost(o.Annotations, spec.Name)
		// A startup boost is extra CPU for the container's start. That the spec has the boosted amount does not prove that the boost still
		// lasts: the agent may since have given the same amount because the container was short of CPU. ActiveBoost tells the two apart.
		if c.boost.IsIn(spec.Resources) {
			c.boost = kube.ActiveBoost(o, specs[i])
		}
		c.evictedUsage = kube.UsageAtEviction(o, spec.Name)
		c.crashes = slices.DeleteFunc(c.crashes, func(crash crash) bool { return wasStopped(o, specs[i], crash.containerRun, p.resized) })
		if isPending { // The kubelet has deferred or refused the resize, so the limit in the status stays in force.
			c.acceptedMemoryLimit = c.reported.MemoryLimit
			p.memoryLimit += c.acceptedMemoryLimit - c.MemoryLimit
		}
		p.containers = append(p.containers, c)
	}
	return p
}

// initKill is an OOM kill of an init container.
type initKill struct {
	resources kube.Resources
	run       containerRun
}

// killsOf returns the OOM kills that a pod's status shows for its init containers.
func killsOf(o *corev1.Pod, inits []kube.Container) (kills []initKill) {
	for _, init := range inits {
		status := kube.StatusOf(o, init.Name)
		end := cmp.Or(status.State.Terminated, status.LastTerminationState.Terminated)
		if started, killed, ok := kube.OOMKill(end); ok {
			kills = append(kills, initKill{init.Resources, containerRun{end.ContainerID, started, killed, end.ExitCode}})
		}
	}
	return kills
}

// wasStopped reports whether the kubelet has ended a run on purpose, because the pod ends or a resize needs a restart. Most programs then
// exit with an error, which must not count as a crash.
func wasStopped(o *corev1.Pod, spec *corev1.Container, run containerRun, resized time.Time) bool {
	const stopTime = 5 * time.Minute // A run that ends this soon after a resize is taken to have been stopped for it.
	restartsForResize := slices.ContainsFunc(spec.ResizePolicy, func(p corev1.ContainerResizePolicy) bool { return p.RestartPolicy == corev1.RestartContainer })
	isResize := restartsForResize && run.started.Before(resized) && !run.finished.Before(resized) && run.finished.Sub(resized) < stopTime
	return isResize || o.DeletionTimestamp != nil || o.Status.Reason != "" || kube.Condition(o, corev1.DisruptionTarget) != nil
}

// setStatus fills in the fields that come from the container's status. The descriptions of engines tell which exits mean that a program has
// run out of memory.
func (c *container) setStatus(status *corev1.ContainerStatus, knownEngines engines.Set) {
	if status.Resources != nil && len(status.Resources.Requests) > 0 {
		c.reported = kube.ResourcesOf(status.Resources)
	}
	c.isReported = status.Resources != nil
	c.hasStarted = status.ContainerID != ""
	c.isActuating = status.AllocatedResources.Memory().Value() == c.MemoryRequest && c.reported.MemoryRequest != c.MemoryRequest
	if running := status.State.Running; running != nil {
		c.running = containerRun{id: status.ContainerID, started: running.StartedAt.Time}
	}
	if last := status.LastTerminationState.Terminated; last != nil {
		c.hidesEnd = last.Reason == kube.RestartingAll
	}
	// Both states are read. State shows a kill seconds before LastTerminationState does, and the latter is at times empty after a restart.
	for _, end := range []*corev1.ContainerStateTerminated{status.LastTerminationState.Terminated, status.State.Terminated} {
		if started, killed, ok := kube.OOMKill(end); ok {
			c.kills = append(c.kills, containerRun{end.ContainerID, started, killed, end.ExitCode})
		}
		if kube.IsCrash(end) {
			run := containerRun{end.ContainerID, end.StartedAt.Time, end.FinishedAt.Time, end.ExitCode}
			c.crashes = append(c.crashes, crash{run, knownEngines.RanOutOfMemory(c.signs, end)})
		}
	}
}
