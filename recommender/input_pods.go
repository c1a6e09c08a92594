package recommender

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has what Kubernetes says about the pods of a service, which is one container of a workload. A source, the program that watches
// the cluster, reports these facts. Below the type are the floors (the least that a service should have for one cause) and the remarks that
// follow from these facts alone.

// core is one CPU core in millicores.
const core = 1000

// Pods is what a source knows about the pods of a service. The zero value describes a service that has no workload.
type Pods struct {
	Known    bool // the service is a container of a workload
	Stateful bool // they have data: the workload is a StatefulSet or an operator's, or they have a persistent volume

	OnePerNode bool // they belong to a DaemonSet, whose nodes a label can divide

	// The engine is the program in the container, such as PostgreSQL or a JVM. Its setting is the memory that it is configured to use.
	CacheMayBeShared bool   // the source cannot tell shared memory from the page cache, and reports both as cache
	PressureUnknown  bool   // the source cannot see thrashing: repeated disk reads because the page cache is too small
	SettingFollows   bool   // the owner says that the engine's setting follows the memory limit
	Engine           string // the engine that the container seems to run, or ""
	SettingIsDefault bool   // nothing in the container's spec configures the setting, so it is the engine's default
	SettingInRequest bool   // the workload's operator refuses a memory request that is below the setting
	StatedSetting    string // the setting as the workload's annotation states it, such as "2Gi", "50%" or "none"

	SlowCPUResize  bool   // a change of CPU takes a restart or a new pod, or is applied by something that sets no limits
	PinnedCores    bool   // the kubelet has given the container exclusive cores, which it would lose with a fractional request
	CPUReadAtStart string // an environment variable that tells the program its cores, and keeps its value until a restart

	// Burstable says that another container keeps the pods from being Guaranteed. It matters only if this one's limits equal its requests.
	Burstable        bool
	SlowMemoryResize bool // a change of the memory request takes a restart, a new pod or a rollout
	Evictable        bool // a node autoscaler may evict them to remove their nodes
	LargeOnNode      bool // a pod requests more than a fifth of its node's memory
	BesideData       bool // a pod has recently shared its node with a stateful pod
	BoundToNodes     bool // each pod belongs to its node, as in a DaemonSet, so none can move

	Undersized      string    // the name of a pod that was OOM-killed, and has less memory than the service
	UndersizedUntil time.Time // when the last such pod was raised or removed; zero if that is unknown

	// Adopted is, for CPU and for memory, when a person last changed the pod template to the request that the running pods already had.
	// That happens when somebody copies a size that was applied in place into the manifest.
	Adopted [2]time.Time

	PodLevelResources bool   // the pod has requests or limits as a whole
	FailingInit       string // the name of an init container that keeps a pod from starting
	InitKilled        bool   // that container was OOM-killed
	FollowingInit     string // the init containers that were declared with the container's size and are resized with it; comma-separated
	// Reserved is, for CPU and for memory, the request below which a scale-down frees nothing, because an init container makes the pod
	// reserve that much anyway.
	Reserved [2]Reservation

	LowPriority     bool // their priority is negative, or may be
	UnknownPriority bool // they have a PriorityClass whose value the source cannot see

	BriefRuns bool      // they belong to jobs, whose last run had too few samples to show its peak
	Recreated time.Time // when their workload replaced another of its name; zero if that is unknown

	CopiedTo string // the name of a workload that gets this one's template, and so its size
}

// Reservation is what a pod reserves for an init container with a size of its own, beyond the requests of its other containers.
type Reservation struct {
	InitContainer string
	Amount        int64
}

// reservedByInit stops a scale-down where a smaller request would free nothing. A pod reserves at least the request of its largest init
// container, however little its other containers request.
func reservedByInit(f *facts) (floors []Floor) {
	for i, reserved := range f.history.Pods.Reserved {
		if r := size.Resource(i); reserved.Amount > 0 && f.ruleSizes(r) {
			message := fmt.Sprintf("its pods reserve %s for the init container %.63q, so less would free nothing until that requests less, "+
				"or has the same resources as this container", Amount(r, reserved.Amount), reserved.InitContainer)
			floors = append(floors, Floor{Resource: r, Amount: min(reserved.Amount, f.lastingSize().Get(r)), Cause: Reason{reason.InitReserves, message}})
		}
	}
	return floors
}

// copiedTemplate forbids a scale-down of a workload that only tries out a release, such as a canary, and whose template is then copied to
// the real workload. Its usage says nothing about the pods that would get its size.
func copiedTemplate(f *facts) (floors []Floor) {
	copied := f.history.Pods.CopiedTo
	for _, r := range size.Resources {
		if copied != "" && f.ruleSizes(r) {
			message := fmt.Sprintf("its template is copied to the workload %.253q, as after a canary, so it waits for you to give it the size "+
				"that is recommended for that one", copied)
			floors = append(floors, f.holdLasting(r, Reason{reason.TemplateCopied, message}, time.Time{}))
		}
	}
	return floors
}

// A pause container or a sleeping shell uses no more than this. A program that does any work hardly stays below both.
const (
	idleMemoryBytes = 8 << 20
	idleCPUMillis   = 5
)

// isPlaceholder reports whether the pods seem to exist only to be preempted. Users of node autoscalers run such pods to keep spare
// capacity. A negative priority is not enough to tell: batch work often has one too, but uses what it requests.
func (h *History) isPlaceholder() bool {
	if !h.Pods.LowPriority {
		return false
	}
	if h.memoryPeakInWindow == 0 || h.memoryPeakInWindow > idleMemoryBytes {
		return false
	}
	use := h.CPU(h.Now.Add(-Window))
	return len(use) == 0 || Percentile(use, 0.95) <= idleCPUMillis
}

// placeholder forbids a scale-down of pods that exist only to reserve their requests.
func placeholder(f *facts) (floors []Floor) {
	if !f.history.isPlaceholder() {
		return nil
	}
	message := "its pods have a negative priority and use nearly nothing, so they count as placeholders that keep room free for others"
	if f.history.Pods.UnknownPriority {
		message = "its pods use nearly nothing and have a priority that its source cannot see, so they may be placeholders that keep room free for others"
	}
	for _, r := range size.Resources {
		if f.ruleSizes(r) {
			floors = append(floors, f.holdLasting(r, Reason{reason.Placeholder, message + "; it stays until you change it"}, time.Time{}))
		}
	}
	return floors
}

// useWholeCores rounds the policy's step and bounds of CPU to whole cores, if the container has exclusive cores. A policy's list of fixed
// sizes (its catalogue) stays as it is.
func (f *facts) useWholeCores() {
	if f.history.Pods.PinnedCores {
		whole := *f.policy
		whole.Step.CPUMillis, whole.Min.CPUMillis = ceilDiv(max(whole.Step.CPUMillis, 1), core)*core, ceilDiv(whole.Min.CPUMillis, core)*core
		if whole.Max.CPUMillis > 0 {
			whole.Max.CPUMillis = max(whole.Max.CPUMillis/core*core, whole.Min.CPUMillis, core)
		}
		f.policy = &whole
	}
}

// noteSideEffects adds remarks on what the recommended change means for the rest of the pod. It compares with lastingCPU, which is the
// current CPU without what was added temporarily for a surge of load.
func (d *draft) noteSideEffects() {
	pods, limit := &d.history.Pods, d.RecommendedLimits.CPUMillis
	if pods.PinnedCores && d.ruleSizes(size.CPU) && d.Recommended.CPUMillis > d.Need.CPUMillis {
		d.remarks = append(d.remarks, Reason{reason.PinnedCores, "it may have cores of its own, which a fraction would cost it, so it gets whole cores"})
	}
	if pods.CPUReadAtStart != "" && ceilDiv(limit, core) > ceilDiv(d.lastingCPU.LimitMillis, core) {
		d.remarks = append(d.remarks, Reason{reason.CPUReadAtStart, fmt.Sprintf(
			"the variable %.63q keeps its value until a restart, so a running replica cannot use the further cores", pods.CPUReadAtStart)})
	}
	if pods.FollowingInit != "" && (d.Recommended.CPUMillis < d.lastingCPU.RequestMillis || d.Recommended.MemoryBytes < d.Current.MemoryBytes) {
		d.remarks = append(d.remarks, Reason{reason.InitFollows, fmt.Sprintf(
			"the init container %.200q has the same size and has to follow; only new pods reserve less", pods.FollowingInit)})
	}
}

const podLevelResources = "its pods have pod-level resources (spec.resources), which Tidemark does not size: change those, or move them to the containers"

// failingInitFollows reports whether new pods give the failing init container the memory of the service's container.
func (p *Pods) failingInitFollows() bool {
	isFollowing := slices.Contains(strings.Split(p.FollowingInit, ","), p.FailingInit)
	hasOwnMemory := p.Reserved[size.Memory].InitContainer == p.FailingInit
	return isFollowing && !hasOwnMemory
}

// unsizedResources adds a remark about failing init containers and about pod-level resources. Neither is a service of its own, so Tidemark
// makes no recommendation for them.
func unsizedResources(d *draft) {
	switch pods := d.history.Pods; {
	case pods.InitKilled && pods.failingInitFollows():
		d.remarks = append(d.remarks, Reason{reason.InitContainerFails, fmt.Sprintf(
			"the init container %.63q was OOM-killed, so a pod does not start; the next pod gives it the memory of this container", pods.FailingInit)})
	case pods.InitKilled:
		d.remarks = append(d.remarks, Reason{reason.InitContainerFails, fmt.Sprintf(
			"the init container %.63q was OOM-killed, so a pod does not start; Tidemark does not measure init containers: raise its memory limit", pods.FailingInit)})
	case pods.FailingInit != "":
		d.remarks = append(d.remarks, Reason{reason.InitContainerFails, fmt.Sprintf(
			"the init container %.63q keeps crashing, so a pod does not start: see its logs", pods.FailingInit)})
	}
	if d.history.Pods.PodLevelResources {
		d.remarks = append(d.remarks, Reason{reason.PodLevelResources, podLevelResources})
	}
}
