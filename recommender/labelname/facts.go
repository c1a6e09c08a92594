package labelname

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A source, which is what reports services to the server, sees facts that the usage does not show, such as an HPA or a failing init
// container. It passes them to the recommender in these labels of the service. A service is one container of a workload, and these
// labels are stored by Tidemark, not on Kubernetes objects.
const (
	// Autoscaler names the HorizontalPodAutoscaler that sets the service's replicas.
	Autoscaler = OwnPrefix + "autoscaler"
	// AutoscaledBy lists the requests by whose utilization that autoscaler scales: "cpu", "memory" or "cpu,memory".
	AutoscaledBy = OwnPrefix + "autoscaled-by"
	// AutoscalerFollows is "true" if that autoscaler takes the number of replicas from Tidemark.
	AutoscalerFollows = OwnPrefix + "autoscaler-follows"
	// AutoscalerTargets are the targets of that autoscaler, such as "cpu-percent=70", as [FormatTargets] writes them.
	AutoscalerTargets = OwnPrefix + "autoscaler-targets"
	// AutoscalerNeeds is the fewest replicas that the workload's disruption budgets and zones allow, up to the present minimum.
	AutoscalerNeeds = OwnPrefix + "autoscaler-needs"
	// AutoscalerGoneUntil says that the autoscaler has been deleted. It is the date on which the source will remove its labels.
	AutoscalerGoneUntil = OwnPrefix + "autoscaler-gone-until"
	// AutoscalerCPUIndex is the index of CPU among the autoscaler's metrics, or among the triggers of its ScaledObject. It is absent if CPU
	// is the first, or the index is unknown.
	AutoscalerCPUIndex = OwnPrefix + "autoscaler-cpu-index"
	// AutoscalerOwner names the ScaledObject from which KEDA has made the autoscaler.
	AutoscalerOwner = OwnPrefix + "autoscaler-owner"
	// AutoscalerMin and AutoscalerMax are the bounds of its replicas.
	AutoscalerMin = OwnPrefix + "autoscaler-min"
	AutoscalerMax = OwnPrefix + "autoscaler-max"

	// SlowCPUResize says why CPU cannot be added for a surge of load and quickly taken back: "restart" if a resize restarts the container,
	// "vpa" if a VerticalPodAutoscaler applies its sizes, or "pinned-cores" if it has cores of its own.
	SlowCPUResize = OwnPrefix + "slow-cpu-resize"
	// SlowMemoryResize says why the memory request cannot change often: "restart" if a resize restarts the container, or "operator" if the
	// workload is owned by another object, which a resize may have to edit.
	SlowMemoryResize = OwnPrefix + "slow-memory-resize"
	// Burstable is "true" if the container's limits equal its requests, but another container keeps its pods from being Guaranteed.
	Burstable = OwnPrefix + "burstable"
	// LargeOnNodeUntil is there for some days after a pod has requested more than a fifth of its node's memory. It is the date on which
	// the source will remove it.
	LargeOnNodeUntil = OwnPrefix + "large-on-node-until"
	// BesideDataUntil is there for some days after a stateless pod has shared its node with a stateful one. It is the date on which the
	// source will remove it.
	BesideDataUntil = OwnPrefix + "beside-data-until"
	// CPUReadAtStart names an environment variable, such as GOMAXPROCS, that is set from the CPU limit when the container starts. A running
	// program then cannot use a higher limit.
	CPUReadAtStart = OwnPrefix + "cpu-read-at-start"

	// CPUDataMissing and MemoryDataMissing name a series or a watched resource without which a scale-down is not safe.
	CPUDataMissing    = OwnPrefix + "cpu-data-missing"
	MemoryDataMissing = OwnPrefix + "memory-data-missing"

	// SharedDataMissing names a series without which shared memory cannot be told from the page cache.
	SharedDataMissing = OwnPrefix + "shared-memory-data-missing"
	// PressureDataMissing names a series without which thrashing goes unseen.
	PressureDataMissing = OwnPrefix + "pressure-data-missing"

	// Stateful is "true" if the pods of a workload keep data, although the workload is no StatefulSet.
	Stateful = OwnPrefix + "stateful"
	// Priority is "negative" if a pod has a negative priority, or "unknown" if a pod has a PriorityClass whose value the source cannot see.
	Priority = OwnPrefix + "pod-priority"
	// EvictableBy names a node autoscaler that may evict a pod of the workload.
	EvictableBy = OwnPrefix + "evictable-by"
	// InitContainer is "true" for a sidecar that is listed among the init containers of its pods.
	InitContainer = OwnPrefix + "init-container"
	// MainContainer names the main container beside which a sidecar runs.
	MainContainer = OwnPrefix + "main-container"
	// PodLevelResources is "true" if the pods have requests or limits as a whole.
	PodLevelResources = OwnPrefix + "pod-level-resources"
	// InitKilled and InitCrashing name an init container that keeps a pod from starting, because it is OOM-killed or crashes.
	InitKilled   = OwnPrefix + "init-killed"
	InitCrashing = OwnPrefix + "init-crashing"

	// UndersizedPod names a pod that was OOM-killed, and has less memory than the service.
	UndersizedPod = OwnPrefix + "undersized-pod"
	// UndersizedUntil is when the last such pod was raised or removed, in the format of RFC 3339.
	UndersizedUntil = OwnPrefix + "undersized-until"
	// ConfirmedKill is the highest memory limit, in bytes, at which a pod was last OOM-killed. Only a limit counts that the pod's cgroup
	// has confirmed.
	ConfirmedKill = OwnPrefix + "confirmed-kill"

	// CPUAdopted and MemoryAdopted are when a person last copied a request that had been applied in place into the pod template, in the
	// format of RFC 3339.
	CPUAdopted    = OwnPrefix + "cpu-adopted"
	MemoryAdopted = OwnPrefix + "memory-adopted"

	// InitFollows lists the init containers that were declared with the same size as the container, and so follow its scale-downs.
	InitFollows = OwnPrefix + "init-follows"
	// InitReservesCPU and InitReservesMemory have the form NAME=AMOUNT, in millicores or bytes. The pod reserves room for the init
	// container NAME anyway, so lowering the container's request below AMOUNT frees nothing.
	InitReservesCPU    = OwnPrefix + "init-reserves-cpu"
	InitReservesMemory = OwnPrefix + "init-reserves-memory"
	// StillReservedCPU and StillReservedMemory are the millicores or bytes that a pod still reserves after the container was scaled down in
	// place. An init container that follows the scale-down gets its lower request only in a new pod.
	StillReservedCPU    = OwnPrefix + "still-reserved-cpu"
	StillReservedMemory = OwnPrefix + "still-reserved-memory"

	// BriefRuns is "true" if the last run of a job had too few samples to show its peak.
	BriefRuns = OwnPrefix + "brief-runs"

	// Recreated is when the workload was last seen to replace another of its name, in the format of RFC 3339.
	Recreated = OwnPrefix + "recreated"

	// CopiedTo names the workload that gets this one's template after a canary.
	CopiedTo = OwnPrefix + "copied-to"
	// PodsDiffer is "true" if a service is reported with conflicting sizes because the pods of its workload differ from each other.
	PodsDiffer = OwnPrefix + "pods-differ"

	// Engine names the database or runtime that the container seems to run. The labels below are about the engine's setting, which is the
	// memory that it is configured to use, such as its heap size.
	Engine = OwnPrefix + "engine"
	// SettingIsDefault is "true" if the setting that the source reports is that engine's default.
	SettingIsDefault = OwnPrefix + "setting-is-default"
	// SettingInRequest is "true" if the operator refuses a memory request that is below the setting.
	SettingInRequest = OwnPrefix + "setting-in-request"
	// MemorySetting is the setting as the owner states it, such as "2Gi" or "50%". Sources copy it from the annotation of the same name.
	MemorySetting = OwnPrefix + "memory-setting"
	// SettingFollows is "true" if the engine's setting follows the memory limit. The workload's owner sets it, not a source.
	SettingFollows = OwnPrefix + "setting-follows-limit"

	// Group is set on a service that is a further set of replicas beside another service, and is the name of that set. The workload and the
	// pods of the set have the label too.
	Group = OwnPrefix + "group"
)

// The values of SlowCPUResize and SlowMemoryResize.
const (
	ResizeByRestart  = "restart"
	ResizeByVPA      = "vpa"
	ResizeByOperator = "operator"
	PinnedCores      = "pinned-cores" // the container has cores of its own
)

// The values of EvictableBy.
const (
	Karpenter         = "karpenter"
	ClusterAutoscaler = "cluster-autoscaler"
)

// The values of Priority.
const (
	NegativePriority = "negative"
	UnknownPriority  = "unknown"
)

// derived lists the labels that sources compute themselves, as opposed to those that they copy from the workload.
var derived = []string{
	Autoscaler, AutoscaledBy, AutoscalerFollows, CPUDataMissing, MemoryDataMissing, SharedDataMissing, PressureDataMissing,
	Stateful, PodLevelResources, InitKilled, InitCrashing, InitContainer, UndersizedPod, UndersizedUntil, ConfirmedKill,
	AutoscalerTargets, AutoscalerNeeds, AutoscalerGoneUntil, AutoscalerOwner, AutoscalerCPUIndex,
	AutoscalerMin, AutoscalerMax, SlowCPUResize,
	CPUReadAtStart, InitFollows, InitReservesCPU, InitReservesMemory, CopiedTo, PodsDiffer, Engine, SettingIsDefault, MemorySetting,
	SettingInRequest, HasTeamSettings, AnnotationsMissing, Priority, MainContainer, EvictableBy, CPUAdopted, MemoryAdopted,
	StillReservedCPU, StillReservedMemory, BriefRuns, Recreated, Releases, SlowMemoryResize, Burstable, LargeOnNodeUntil,
	BesideDataUntil,
	NodePool, NodePools, NodeLabel, OnePoolSince,
}

// AddFacts copies the facts in a service's labels into its history, which is the input of the recommender. It replaces h.Pods, but keeps
// Known, Stateful, SlowCPUResize and SlowMemoryResize if the caller has set them.
func AddFacts(h *recommender.History, labels map[string]string) {
	h.Autoscaler = ReadAutoscaler(labels)
	h.MissingSeries[size.CPU], h.MissingSeries[size.Memory] = labels[CPUDataMissing], labels[MemoryDataMissing]
	h.Group = cmp.Or(h.Group, labels[Group])
	slowMemoryResize := h.Pods.SlowMemoryResize || labels[SlowMemoryResize] != "" || labels[SlowCPUResize] == ResizeByVPA
	h.Pods = recommender.Pods{
		Known: h.Pods.Known, Stateful: h.Pods.Stateful || IsStateful(labels), SettingFollows: FindStatement(labels, SettingFollows) == "true",
		CacheMayBeShared: labels[SharedDataMissing] != "", PressureUnknown: labels[PressureDataMissing] != "",
		PodLevelResources: labels[PodLevelResources] == "true", SlowCPUResize: h.Pods.SlowCPUResize || labels[SlowCPUResize] != "",
		FailingInit: cmp.Or(labels[InitKilled], labels[InitCrashing]), InitKilled: labels[InitKilled] != "",
		Engine: labels[Engine], SettingIsDefault: labels[SettingIsDefault] == "true", CopiedTo: labels[CopiedTo],
		SettingInRequest: labels[SettingInRequest] == "true", StatedSetting: FindStatement(labels, MemorySetting),
		PinnedCores: labels[SlowCPUResize] == PinnedCores, CPUReadAtStart: labels[CPUReadAtStart], FollowingInit: labels[InitFollows],
		LowPriority: labels[Priority] != "", UnknownPriority: labels[Priority] == UnknownPriority,
		Reserved: [2]recommender.Reservation{reservation(labels[InitReservesCPU]), reservation(labels[InitReservesMemory])},
	}
	h.Pods.SlowMemoryResize = slowMemoryResize || h.Pods.PodLevelResources
	h.Pods.Burstable, h.Pods.LargeOnNode = labels[Burstable] == "true", labels[LargeOnNodeUntil] != ""
	h.Pods.BesideData = labels[BesideDataUntil] != ""
	h.Pods.Evictable = labels[EvictableBy] != ""
	h.Pods.BriefRuns, h.Pods.Recreated = labels[BriefRuns] == "true", timeOf(labels[Recreated])
	h.Pods.Undersized, h.Pods.UndersizedUntil = labels[UndersizedPod], timeOf(labels[UndersizedUntil])
	h.Pods.Adopted = [2]time.Time{size.CPU: timeOf(labels[CPUAdopted]), size.Memory: timeOf(labels[MemoryAdopted])}
}

// timeOf returns the time in a label, or the zero time if it has none.
func timeOf(text string) time.Time {
	if text == "" {
		return time.Time{} // Most services lack the label, and an error would be allocated for each.
	}
	t, _ := time.Parse(time.RFC3339, text)
	return t
}

func reservation(text string) recommender.Reservation {
	name, amount, _ := strings.Cut(text, "=")
	return recommender.Reservation{InitContainer: name, Amount: Amount(amount)}
}

// Amount returns the millicores or bytes in a label, or 0 if it is no number that a container could have.
func Amount(text string) int64 {
	n, err := strconv.ParseUint(text, 10, 50) // 50 bits allow up to 1 PiB.
	if err != nil {
		return 0
	}
	return int64(n)
}

// number returns the value of a label, or 0 for unknown if it is no positive number.
func number(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		return 0
	}
	return max(n, 0)
}
