// Package reason declares the codes of a recommendation's reasons. Programs depend on them, so a code never changes.
// docs/reference/reasons.md and the console's reasons.json are generated from this file.
package reason

import (
	"slices"
)

// Why a size is recommended.
const (
	NeedsMoreCPU      = "NEEDS_MORE_CPU"      // The rule asks for more CPU.
	NeedsLessCPU      = "NEEDS_LESS_CPU"      // The rule asks for less CPU.
	NeedsMoreMemory   = "NEEDS_MORE_MEMORY"   // The rule asks for more memory.
	NeedsLessMemory   = "NEEDS_LESS_MEMORY"   // The rule asks for less memory.
	NeedsMoreReplicas = "NEEDS_MORE_REPLICAS" // The rule asks for more replicas.
	NeedsLessReplicas = "NEEDS_LESS_REPLICAS" // The rule asks for fewer replicas.
	KilledForMemory   = "KILLED_FOR_MEMORY"   // A replica was OOM-killed.
	RefusedForMemory  = "REFUSED_FOR_MEMORY"  // A replica rejected requests because it was out of memory.
	NearMemoryLimit   = "NEAR_MEMORY_LIMIT"   // Memory usage was rising towards the limit.
	NearLimitCap      = "NEAR_LIMIT_CAP"      // Scale-ups before an OOM kill have reached twice the size.
	MemoryUsed        = "MEMORY_USED"         // Memory stays above the peak usage of the `memory_window`, 8 days by default.
	MemoryFollows     = "MEMORY_FOLLOWS"      // Usage fell with the last scale-down, as that of a cache does, or somebody has undone a scale-down.
	EvictedForMemory  = "EVICTED_FOR_MEMORY"  // A node evicted a replica that used more memory than it requested.
	Thrashing         = "THRASHING"           // The page cache is too small for the data in use.
	PageCache         = "PAGE_CACHE"          // Memory stays above resident memory plus page cache.
	CacheProbe        = "CACHE_PROBE"         // The policy tries whether the service does as well with less page cache.
	EngineSetting     = "ENGINE_SETTING"      // Memory covers what the engine is configured to use.
	ScaleDownReverted = "SCALE_DOWN_REVERTED" // Trouble followed a scale-down that was on probation, so the size before comes back.
	ScaleDownFailed   = "SCALE_DOWN_FAILED"   // The size stays clear of one that has hurt.
	PodLevelResources = "POD_LEVEL_RESOURCES" // The pod has requests or limits as a whole, which are not sized.
	InitReserves      = "INIT_RESERVES"       // A lower request would free nothing, as the pod reserves it for an init container.
	InitFollows       = "INIT_FOLLOWS"        // An init container has the same size and follows a scale-down, so only new pods reserve less.
	PinnedCores       = "PINNED_CORES"        // The container has cores of its own, so its CPU is whole cores.
	CPUReadAtStart    = "CPU_READ_AT_START"   // A variable such as `GOMAXPROCS` keeps a running replica from using a raise of CPU.
	CPUAtLimit        = "CPU_AT_LIMIT"        // CPU was throttled or at its limit.
	NearCPULimit      = "NEAR_CPU_LIMIT"      // CPU usage has passed 90 % of the limit.
	CPUStarved        = "CPU_STARVED"         // A replica mostly waited for CPU above its request, as its node was busy.
	CPUUsed           = "CPU_USED"            // CPU and replicas stay above the recent usage.
	CPUThrottled      = "CPU_THROTTLED"       // A CPU limit that has throttled for 5 % of the last hour is not lowered.
	CPUGivenBack      = "CPU_GIVEN_BACK"      // The service gives temporary CPU back.
	LastingCPU        = "LASTING_CPU"         // Giving temporary CPU back ends at the size before the surge.
	OwnersSize        = "OWNERS_SIZE"         // A person has raised the size, or undone a scale-down.
	Pinned            = "PINNED"              // A person has given the service a size with `tidemark pin` or `tidemark undo`.
	MinHours          = "MIN_HOURS"           // The policy has a minimum for these hours.
	PolicySize        = "POLICY_SIZE"         // The policy's minimum, catalogue or ratio asks for the change.
	PolicyMaximum     = "POLICY_MAXIMUM"      // The service needs more than the policy allows.
	CPUPeak           = "CPU_PEAK"            // The CPU limit stays at half of a recurring one-minute peak.
	FollowsLoad       = "FOLLOWS_LOAD"        // The CPU request follows the load in place, and does not count against the brake.
	LimitAbovePeak    = "LIMIT_ABOVE_PEAK"    // The rule `burstable` keeps the memory limit well above the peak of 8 days.
	NotBurstable      = "NOT_BURSTABLE"       // The rule `burstable` sizes memory as `live` does, as no limit above the request would protect the service.
	Asleep            = "ASLEEP"              // The service has no replicas at the moment, and gets none.
	IsGroup           = "IS_GROUP"            // The service is a group of another one, whose plan sets its size.
	SignalObserved    = "SIGNAL_OBSERVED"     // A kind of signal that the policy only observes would change the size.
	NoData            = "NO_DATA"             // The rule has no data to go by.
)

// Why a change waits.
const (
	Hold           = "HOLD"            // A person has run `tidemark hold`, or the policy file has `hold: true`.
	HoldUntil      = "HOLD_UNTIL"      // The service has the label `tidemark.dev/hold-until`.
	Brake          = "BRAKE"           // The hourly budget of scale-downs is used up.
	RescueFirst    = "RESCUE_FIRST"    // An agent could not apply the scale-down, so the rescue comes without it.
	Off            = "OFF"             // The policy's mode is `off`.
	ObserveOnly    = "OBSERVE_ONLY"    // The policy's mode is `observe-only`.
	UpOnly         = "UP_ONLY"         // The policy's mode is `up-only`.
	CoolDown       = "COOL_DOWN"       // The last change is too recent.
	OutsideHours   = "OUTSIDE_HOURS"   // The policy allows no scale-down at this time.
	LargestChange  = "LARGEST_CHANGE"  // The policy allows only a part of the change at once.
	MissingData    = "MISSING_DATA"    // Too much usage data is missing for a scale-down.
	SettingUnknown = "SETTING_UNKNOWN" // The container has data or shows signs of an engine, and its memory setting is unknown.
	TemplateCopied = "TEMPLATE_COPIED" // The workload runs as a canary, and its template is copied to another one.
	NewService     = "NEW_SERVICE"     // The history is too short for a scale-down.
	SizeUnknown    = "SIZE_UNKNOWN"    // No source has reported the current size.
	NoRequest      = "NO_REQUEST"      // The container has no request.
	MemoryNeeded   = "MEMORY_NEEDED"   // The service needs memory that it has above the policy's maximum.
	UnlikelyUse    = "UNLIKELY_USE"    // Usage is so high that it is probably in the wrong unit.
	UnlikelyKills  = "UNLIKELY_KILLS"  // An exporter probably repeats one OOM kill.
	TooManyRaises  = "TOO_MANY_RAISES" // CPU was scaled up three times within a day.
	Autoscaled     = "AUTOSCALED"      // An autoscaler sets the replicas, or scales by the utilization of the request.
	BaseKept       = "BASE_KEPT"       // The policy has groups, so the service itself stays as its owner declared it.
	NeedsRestart   = "NEEDS_RESTART"   // The change would restart replicas, and the policy does not allow that.
	Thrashed       = "THRASHED"        // The service has thrashed. Memory stays for its `memory_window`, and then clear of that limit.
	ReplicasDown   = "REPLICAS_DOWN"   // Replicas keep crashing or cannot start, which holds a scale-down of CPU and replicas.
	TakenBack      = "TAKEN_BACK"      // Something keeps reverting the change.
)

// What the status also reports.
const (
	CrashLoop          = "CRASH_LOOP"           // OOM kills continue, and no scale-up has followed the latest one.
	OOMCap             = "OOM_CAP"              // Scale-ups for OOM kills have reached eight times the size.
	MemoryCap          = "MEMORY_CAP"           // A setting or an eviction asks for more memory, but scale-ups have reached eight times the size.
	CPUShortage        = "CPU_SHORTAGE"         // The service has been short of CPU for ten minutes at the same size. The message names what keeps it from getting more.
	ChangeNotApplied   = "CHANGE_NOT_APPLIED"   // A replica was OOM-killed with less memory than it should have by now.
	Constrained        = "CONSTRAINED"          // An agent has applied only as much as a quota, a LimitRange, a node or an operator allows. It comes from the agent's report.
	Crashing           = "CRASHING"             // A replica keeps crashing, without an OOM kill.
	RepeatedCrashes    = "REPEATED_CRASHES"     // Replicas have crashed repeatedly within the `memory_window`, which holds a scale-down of memory.
	Evicted            = "EVICTED"              // A node has evicted a replica to free memory within the `memory_window`, which holds a scale-down of memory.
	ThrashingCap       = "THRASHING_CAP"        // The service thrashes, and its raises have not helped or have reached eight times the size.
	SettingTooSmall    = "SETTING_TOO_SMALL"    // The engine runs out of memory within a setting that does not follow the limit.
	DirectReads        = "DIRECT_READS"         // The service loses much time to reads that bypass the page cache, as with a small buffer pool under direct I/O.
	InitContainerFails = "INIT_CONTAINER_FAILS" // An init container is OOM-killed or keeps crashing, so a pod does not start.
	NameCollision      = "NAME_COLLISION"       // Several workloads map to the service.
	PodsDiffer         = "PODS_DIFFER"          // The pods of a custom resource have different roles and sizes. It comes with `NAME_COLLISION`.
	WorkloadTaken      = "WORKLOAD_TAKEN"       // Another service already is the service's workload. It comes with `NAME_COLLISION`.
	UnlikelyLimit      = "UNLIKELY_LIMIT"       // A signal of the last day names a memory limit that the service has neither had nor been offered.
	RowsMissing        = "ROWS_MISSING"         // The tables have suddenly lost the service, together with most of the fleet.
	PolicyUncertain    = "POLICY_UNCERTAIN"     // Labels are missing or the name fits no pattern, so the policy may be the wrong one.
	HoldInvalid        = "HOLD_INVALID"         // The label `tidemark.dev/hold-until` is not a date, and holds until it is corrected.
	LabelsDropped      = "LABELS_DROPPED"       // Some labels are ignored, as they are too large or not UTF-8.
	ConfigInvalid      = "CONFIG_INVALID"       // The server cannot read its policy file, tokens or certificate.
	DataLost           = "DATA_LOST"            // ClickHouse has lost sizes or signals, and sources get three minutes to repeat them.
	SizeRefused        = "SIZE_REFUSED"         // The server has refused the latest size from the service's source, so it may have another size or a hold by now.
	OverridesUnknown   = "OVERRIDES_UNKNOWN"    // The table of holds and pins cannot be read.
	LeaseLost          = "LEASE_LOST"           // The server cannot renew its Lease, so there may be a second leader.
	EvaluationFailed   = "EVALUATION_FAILED"    // Evaluations of the service keep failing.
)

// IsHold reports whether a code forbids every change, including the repair of an earlier resize.
func IsHold(code string) bool { return code == Hold || code == HoldUntil || code == NameCollision }

// IsWait reports whether a code says that a change waits.
func IsWait(code string) bool {
	return OnlyDelays(code) || IsHold(code) || slices.Contains([]string{
		Off, UpOnly, MissingData, SettingUnknown, TemplateCopied, NewService, SizeUnknown, NoRequest, MemoryNeeded, UnlikelyUse, UnlikelyKills,
		TooManyRaises, Autoscaled, BaseKept, NeedsRestart, Thrashed, ReplicasDown, PolicyUncertain, ConfigInvalid, DataLost, OverridesUnknown,
		SizeRefused,
	}, code)
}

// IsPlanned reports whether a code says that a person has asked for a size at a time.
func IsPlanned(code string) bool { return code == Pinned || code == MinHours }

// OnlyDelays reports whether a code only says when or by whom a change may be made. Other holds object to the change itself.
func OnlyDelays(code string) bool {
	return slices.Contains([]string{ObserveOnly, CoolDown, OutsideHours, LargestChange, Brake, RescueFirst, TakenBack, LeaseLost}, code)
}

// Resource returns "cpu", "memory" or "replicas" if a reason with the code is about that resource, and "" if it may be about any.
func Resource(code string) string {
	switch code {
	case NeedsMoreCPU, NeedsLessCPU, PinnedCores, CPUReadAtStart, CPUAtLimit, NearCPULimit, CPUStarved, CPUThrottled, CPUGivenBack, LastingCPU, CPUPeak,
		CPUUsed, FollowsLoad, TooManyRaises, CPUShortage:
		return "cpu"
	case NeedsMoreMemory, NeedsLessMemory, KilledForMemory, RefusedForMemory, NearMemoryLimit, NearLimitCap, MemoryUsed, MemoryFollows, EvictedForMemory,
		Thrashing, PageCache, CacheProbe, EngineSetting, LimitAbovePeak, NotBurstable, SettingUnknown, MemoryNeeded, UnlikelyKills, NeedsRestart, Thrashed,
		CrashLoop, OOMCap, MemoryCap, ChangeNotApplied, RepeatedCrashes, Evicted, ThrashingCap, SettingTooSmall, DirectReads, UnlikelyLimit:
		return "memory"
	case NeedsMoreReplicas, NeedsLessReplicas:
		return "replicas"
	default:
		return ""
	}
}

// Risk returns how a service suffers if it has a reason with the code, in a word or two, or else "".
func Risk(code string) string {
	switch code {
	case KilledForMemory, CrashLoop, OOMCap, ChangeNotApplied:
		return "OOM kills"
	case RefusedForMemory, SettingTooSmall:
		return "out of memory"
	case NearMemoryLimit, NearLimitCap:
		return "near its limit"
	case Thrashing, ThrashingCap, Thrashed:
		return "thrashing"
	case DirectReads:
		return "waiting for disk"
	case CPUAtLimit:
		return "throttling"
	case CPUStarved:
		return "waiting for CPU"
	case EvictedForMemory, Evicted:
		return "evictions"
	case Crashing, RepeatedCrashes, InitContainerFails:
		return "crashes"
	default:
		return ""
	}
}

// IsOutOfMemory reports whether a code says that a service has run out of memory, or is about to. Releases up to 0.3.0 have no
// other way to say or to see that a raise of memory is urgent.
func IsOutOfMemory(code string) bool {
	return slices.Contains([]string{KilledForMemory, RefusedForMemory, NearMemoryLimit, CrashLoop, Thrashing, EvictedForMemory, ScaleDownReverted}, code)
}
