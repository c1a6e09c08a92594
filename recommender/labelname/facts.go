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
// container. It passes them to the recommender in these labels of the service.
const (
	// Autoscaler names the HorizontalPodAutoscaler that sets the service's replicas.
	Autoscaler = OwnPrefix + "autoscaler"
	// AutoscaledBy lists the requests by whose utilization that autoscaler scales: "cpu", "memory" or "cpu,memory".
	AutoscaledBy = OwnPrefix + "autoscaled-by"
	// AutoscalerFollows is "true" if that autoscaler takes the number of replicas from Tidemark.
	AutoscalerFollows = OwnPrefix + "autoscaler-follows"
	// AutoscalerTargets are the targets of that autoscaler: see [FormatTargets].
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

	// SlowCPUResize says why the service cannot get temporary CPU: "restart" if a resize restarts the container, "vpa" if a
	// VerticalPodAutoscaler applies its sizes, or PinnedCores.
	SlowCPUResize = OwnPrefix + "slow-cpu-resize"
	// SlowMemoryResize says why the memory request cannot change often: "restart" if a resize restarts the container, or "operator" if
	// the workload belongs to another object, through which a change may go.
	SlowMemoryResize = OwnPrefix + "slow-memory-resize"
	// Burstable is "true" if the container's limits equal its requests, but another container keeps its pods from being Guaranteed.
	Burstable = OwnPrefix + "burstable"
	// LargeOnNodeUntil is there for some days after a pod has requested more than a fifth of its node's memory. It is the date on which
	// the source will remove it.
	LargeOnNodeUntil = OwnPrefix + "large-on-node-until"
	// BesideDataUntil is there for some days after a stateless pod has shared its node with a stateful one. It is such a date too.
	BesideDataUntil = OwnPrefix + "beside-data-until"
	// CPUReadAtStart names a variable that gets the CPU limit when the container starts, and bounds the cores that its program uses.
	CPUReadAtStart = OwnPrefix + "cpu-read-at-start"

	// CPUDataMissing and MemoryDataMissing name a series or a watched resource without which a scale-down is not safe.
	CPUDataMissing    = OwnPrefix + "cpu-data-missing"
	MemoryDataMissing = OwnPrefix + "memory-data-missing"

	// SharedDataMissing names a series without which shared memory cannot be told from the page cache.
	SharedDataMissing = OwnPrefix + "shared-memory-data-missing"
	// PressureDataMissing names a series without which thrashing goes unseen.
	PressureDataMissing = OwnPrefix + "pressure-data-missing"

	// Stateful is "true" if the pods of a workload that is no StatefulSet have data.
	Stateful = OwnPrefix + "stateful"
	// Priority is "negative" if that of a pod is, or "unknown" if one has a PriorityClass whose value the source cannot see.
	Priority = OwnPrefix + "pod-priority"
	// EvictableBy names a node autoscaler that may evict a pod of the workload.
	EvictableBy = OwnPrefix + "evictable-by"
	// InitContainer is "true" for a sidecar that is listed among the init containers of its pods.
	InitContainer = OwnPrefix + "init-container"
	// MainContainer names the main container beside which a sidecar runs.
	MainContainer = OwnPrefix + "main-container"
	// PodLevelResources is "true" if the pods have requests or limits as a whole.
	PodLevelResources = OwnPrefix + "pod-level-resources"
	// InitKilled and InitCrashing name an init container that keeps a pod from starting.
	InitKilled   = OwnPrefix + "init-killed"
	InitCrashing = OwnPrefix + "init-crashing"

	// UndersizedPod names a pod that was OOM-killed, and has less memory than the service.
	UndersizedPod = OwnPrefix + "undersized-pod"
	// UndersizedUntil is when the last such pod was raised or removed, in the format of RFC 3339.
	UndersizedUntil = OwnPrefix + "undersized-until"
	// ConfirmedKill is the highest memory limit, in bytes, at which a pod was last OOM-killed and which its cgroup has shown.
	ConfirmedKill = OwnPrefix + "confirmed-kill"

	// CPUAdopted and MemoryAdopted are when a person last wrote the request that the pods had already into their template, in the format
	// of RFC 3339.
	CPUAdopted    = OwnPrefix + "cpu-adopted"
	MemoryAdopted = OwnPrefix + "memory-adopted"

	// InitFollows lists the init containers that were declared with the container's size.
	InitFollows = OwnPrefix + "init-follows"
	// InitReservesCPU and InitReservesMemory are the name of another init container, "=", and the millicores or bytes below which a
	// lower request of the container frees nothing.
	InitReservesCPU    = OwnPrefix + "init-reserves-cpu"
	InitReservesMemory = OwnPrefix + "init-reserves-memory"
	// StillReservedCPU and StillReservedMemory are the millicores or bytes that a pod reserves in place of the container's lower request,
	// because an init container that follows it gets its size only in a new pod.
	StillReservedCPU    = OwnPrefix + "still-reserved-cpu"
	StillReservedMemory = OwnPrefix + "still-reserved-memory"

	// BriefRuns is "true" if the last run of a job had too few samples to show its peak.
	BriefRuns = OwnPrefix + "brief-runs"

	// Recreated is when the workload was last seen to replace another of its name, in the format of RFC 3339.
	Recreated = OwnPrefix + "recreated"

	// CopiedTo names the workload that gets this one's template after a canary.
	CopiedTo = OwnPrefix + "copied-to"
	// PodsDiffer is "true" if the conflict of a service is between the pods of its workload.
	PodsDiffer = OwnPrefix + "pods-differ"

	// Engine names the engine of which the container shows signs.
	Engine = OwnPrefix + "engine"
	// SettingIsDefault is "true" if the setting that the source reports is that engine's default.
	SettingIsDefault = OwnPrefix + "setting-is-default"
	// SettingInRequest is "true" if the operator refuses a memory request that is below the setting.
	SettingInRequest = OwnPrefix + "setting-in-request"
	// MemorySetting is what the owner says about its setting. Sources copy it from the annotation of the same name.
	MemorySetting = OwnPrefix + "memory-setting"
	// SettingFollows is "true" if the engine's setting follows the memory limit. The workload's owner sets it, not a source.
	SettingFollows = OwnPrefix + "setting-follows-limit"

	// Group is the name of the group that a service is. Workloads and pods of groups have it too.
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

// derived are the labels with fixed names that sources compute themselves: see IsDerived.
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

// AddFacts adds to a history the facts in a service's labels.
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
	n, err := strconv.ParseUint(text, 10, 50)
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
