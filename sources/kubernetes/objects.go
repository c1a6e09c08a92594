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

const deploymentConfigAnnotation = "openshift.io/deployment-config.name"

// pod is what the source needs of one version of a Pod.
type pod struct {
	uid, name, node string
	release         string
	controller      ownerRef
	labels          map[string]string // only Tidemark's
	created         time.Time
	containers      []container
	inits           []kube.Container // those that run once
	isGuaranteed    bool
	link            *resourceLink
	memoryLimit     int64 // what the pod's cgroup should have
	facts           kube.PodFacts
	safeFrom        []string   // the node autoscalers that may not evict it
	placement       *placement // nil unless it is live on a node, and the source reports nodes

	live     bool      // neither finished nor being deleted
	evicted  time.Time // when it was evicted for lack of memory on its node
	resizing bool      // the kubelet may not have applied the spec
	resized  time.Time // the last resize in place, in whole seconds
	resizer  string    // the field manager of that resize
}

// container is a long-running container of a pod.
type container struct {
	kube.Container // from the spec
	engineSigns

	reported     kube.Resources // from the status, or the spec if that has none
	memoryLimit  int64          // from the spec, unless the kubelet has deferred or refused it
	isReported   bool           // the status has resources
	boost        *kube.Boost    // extra CPU for its start, from the annotations; it may have ended
	hasStarted   bool
	hidesEnd     bool           // its last state is kube.RestartingAll, which hides why the run ended
	isActuating  bool           // the kubelet has allocated the memory in the spec, and applies it in this very sync
	running      containerRun   // zero while it is down
	kills        []containerRun // oldest first
	crashes      []crash        // oldest first
	evictedUsage int64          // its memory at the pod's eviction, if that was above the request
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
	owner           ownerRef // only of a ReplicaSet or a Job
	release         string   // only of a ReplicaSet
	revision        int64    // only of a Deployment's ReplicaSet
	link            *resourceLink
	uid             string
	labels          map[string]string
	replicas        int32
	optedOut        bool
	deleted         bool      // it only waits for finalizers
	suspended       bool      // only a CronJob
	started         time.Time // only a Job
	finished        time.Time // only a Job
	isOwned         bool      // it has a controller
	memorySetting   string
	team            kube.TeamSettings
	template        []kube.Container
	templateInits   []kube.Container
	templateByAgent bool
	notes           map[string]note // by annotation
	poolNotePrefix  string          // only in the copy for a node pool
}

// note is what the source needs of the agent's note: the annotation on a workload that has the size which new pods are given.
type note struct {
	size         kube.Resources
	holds        [2]bool // by resource: it applies to the present template
	needsRestart bool    // running pods do not get a lower memory
}

// ownerRef refers to the controller of a pod, a ReplicaSet or a Job.
type ownerRef struct {
	kube.Ref

	uid     string
	watched bool // false for a custom resource
}

type node struct {
	name    string
	address string // of the kubelet; empty if the node has none of the wanted types
	isOld   bool   // its kubelet is from before Kubernetes resized in place by default
	evictor string // the node autoscaler that may drain it

	labels map[string]string
	inPool nodepool.Node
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
		if _, ok := kube.WorkloadOf(owner.Ref, func(kube.Ref) (kube.Ref, bool) { return kube.Ref{}, false }); ok {
			return s.stripPod(o, owner)
		}
		return c.placementOf(o, owner)
	case *appsv1.ReplicaSet:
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

// lastChangeOfResources returns the manager of requests or limits that has last written to a subresource, and when.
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
		c := container{Container: spec, reported: spec.Resources, memoryLimit: spec.MemoryLimit, engineSigns: signs[i]}
		if status := kube.StatusOf(o, spec.Name); status.Name != "" {
			c.setStatus(&status, s.engines)
		}
		// An init container that was declared with the same memory as this container is raised only together with it. So its OOM kills
		// count for this container.
		for _, init := range initKills {
			if kube.FollowingInit(init.resources, spec.Resources)[size.Memory] {
				c.kills = append(c.kills, init.run)
			}
		}
		if kube.IsSizedByVPA(o.Annotations) {
			c.SlowCPUResize = labelname.ResizeByVPA
		}
		c.boost = kube.ReadBoost(o.Annotations, spec.Name)
		// The spec has the CPU of the boost. The boost may still have ended, if the agent has since given the same CPU for a surge.
		if c.boost.IsIn(spec.Resources) {
			c.boost = kube.ActiveBoost(o, specs[i])
		}
		c.evictedUsage = kube.UsageAtEviction(o, spec.Name)
		c.crashes = slices.DeleteFunc(c.crashes, func(crash crash) bool { return wasStopped(o, specs[i], crash.containerRun, p.resized) })
		if isPending {
			c.memoryLimit = c.reported.MemoryLimit
			p.memoryLimit += c.memoryLimit - c.MemoryLimit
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
	const stopTime = 5 * time.Minute
	restartsForResize := slices.ContainsFunc(spec.ResizePolicy, func(p corev1.ContainerResizePolicy) bool { return p.RestartPolicy == corev1.RestartContainer })
	isResize := restartsForResize && run.started.Before(resized) && !run.finished.Before(resized) && run.finished.Sub(resized) < stopTime
	return isResize || o.DeletionTimestamp != nil || o.Status.Reason != "" || kube.Condition(o, corev1.DisruptionTarget) != nil
}

func (c *container) setStatus(status *corev1.ContainerStatus, described engines.Set) {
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
			c.crashes = append(c.crashes, crash{run, described.RanOutOfMemory(c.signs, end)})
		}
	}
}
