package reason

// This file is the table of all reason codes, which reason.go names. Each entry has the meaning that the manual and the console show, and
// the traits by which programs treat the code:
//
//   - stopsAll forbids every change, onlyDelays says only when or by whom a change is made, and objects is against the change itself.
//   - override marks a change for a minimum or a pin, which is a size set by hand. choice marks an amount that is wanted, and not needed.
//   - outOfMemory, shortage and crashes say how the service suffers, and risk says that in a word or two for people.
//   - endsUnnoticed means that no event reports the end, and misconfigured that a name or a label is wrong.
//
// A code that needs a person has a title in problem or in warning, under which `tidemark status` lists it.

// Groups describes every code once. The order matters for the codes that need a person: if a service has several, the earliest one is taken
// for the cause of the others.
var Groups = []Group{
	{Title: "Why a size is recommended", Codes: []Code{
		{Name: NeedsMoreCPU, resource: cpu, Meaning: "The rule asks for more CPU."},
		{Name: NeedsLessCPU, resource: cpu, Meaning: "The rule asks for less CPU."},
		{Name: NeedsMoreMemory, resource: memory, Meaning: "The rule asks for more memory."},
		{Name: NeedsLessMemory, resource: memory, Meaning: "The rule asks for less memory."},
		{Name: NeedsMoreReplicas, resource: replicas, Meaning: "The rule asks for more replicas."},
		{Name: NeedsLessReplicas, resource: replicas, Meaning: "The rule asks for fewer replicas."},
		{Name: KilledForMemory, resource: memory, traits: outOfMemory | shortage, risk: "OOM kills", Meaning: "A replica was OOM-killed."},
		{
			Name: RefusedForMemory, resource: memory, traits: outOfMemory | shortage, risk: "out of memory",
			Meaning: "A replica rejected requests because it was out of memory.",
		},
		{Name: NearMemoryLimit, resource: memory, traits: outOfMemory, risk: "near its limit", Meaning: "Memory usage was rising towards the limit."},
		{Name: NearLimitCap, resource: memory, risk: "near its limit", Meaning: "Scale-ups before an OOM kill have reached twice the size."},
		{Name: MemoryUsed, resource: memory, Meaning: "Memory stays above the peak usage of the `memory_window`, 8 days by default."},
		{
			Name: MemoryFollows, resource: memory,
			Meaning: "Usage fell with the last scale-down, as that of a cache does, or somebody has undone a scale-down.",
		},
		{
			Name: EvictedForMemory, resource: memory, traits: outOfMemory | shortage, risk: "evictions",
			Meaning: "A node evicted a replica that used more memory than it requested.",
		},
		{
			Name: Thrashing, resource: memory, traits: outOfMemory | shortage, risk: "thrashing",
			Meaning: "The page cache is too small for the data in use.",
		},
		{Name: PageCache, resource: memory, Meaning: "Memory stays above resident memory plus page cache."},
		{Name: CacheProbe, resource: memory, Meaning: "The policy tries whether the service does as well with less page cache."},
		{Name: EngineSetting, resource: memory, Meaning: "Memory covers what the engine is configured to use."},
		{Name: ScaleDownReverted, traits: outOfMemory, Meaning: "An incident followed a scale-down on probation, so the size before comes back."},
		{Name: ScaleDownFailed, Meaning: "The size stays clear of one that has hurt."},
		{Name: PodLevelResources, Meaning: "The pod has requests or limits as a whole, which are not sized."},
		{Name: InitReserves, traits: choice, Meaning: "A lower request would free nothing, as the pod reserves it for an init container."},
		{Name: InitFollows, Meaning: "An init container has the same size and follows a scale-down, so only new pods reserve less."},
		{Name: PinnedCores, resource: cpu, Meaning: "The container has cores of its own, so its CPU is whole cores."},
		{Name: CPUReadAtStart, resource: cpu, Meaning: "A variable such as `GOMAXPROCS` keeps a running replica from using a raise of CPU."},
		{Name: CPUAtLimit, resource: cpu, traits: shortage, risk: "throttling", Meaning: "CPU was throttled or at its limit."},
		{Name: NearCPULimit, resource: cpu, Meaning: "CPU usage has passed 90 % of the limit."},
		{
			Name: CPUStarved, resource: cpu, traits: shortage, risk: "waiting for CPU",
			Meaning: "A replica mostly waited for CPU above its request, as its node was busy.",
		},
		{Name: CPUUsed, resource: cpu, Meaning: "CPU and replicas stay above the recent usage."},
		{Name: CPUThrottled, resource: cpu, Meaning: "A CPU limit that has throttled for 5 % of the last hour is not lowered."},
		{Name: CPUGivenBack, resource: cpu, Meaning: "The service gives temporary CPU back."},
		{Name: Withdrawn, Meaning: "A scale-down was withdrawn while it was being applied, so the service has its earlier size again."},
		{Name: LastingCPU, resource: cpu, traits: choice, Meaning: "Giving temporary CPU back ends at the size before the surge."},
		{Name: OwnersSize, traits: choice, Meaning: "A person has raised the size, or undone a scale-down."},
		{Name: Pinned, traits: override, Meaning: "A person has given the service a size with `tidemark pin` or `tidemark undo`."},
		{Name: MinHours, traits: override | choice, Meaning: "The policy has a minimum for these hours."},
		{Name: TeamMinimum, traits: override | choice, Meaning: "The service's team has set a minimum, or chosen a policy that has one."},
		{Name: PlanEnded, traits: override, Meaning: "A pin, a minimum for certain hours or a team's minimum has ended, so the size from before comes back."},
		{Name: RolledBack, traits: override, Meaning: "A release has been rolled back, so its OOM kills, its peaks and the raises for it have ended."},
		{Name: ManifestSize, Meaning: "Exports get another size, as they cover the whole memory window and the minimums of all hours, and leave out pins that end."},
		{Name: PolicySize, Meaning: "The policy's minimum, catalogue or ratio asks for the change."},
		{Name: PolicyMaximum, Meaning: "The service needs more than the policy or its team allows."},
		{Name: TeamSettingLimited, Meaning: "The central policy cuts or ignores an annotation or a label of the service's team."},
		{Name: CPUPeak, resource: cpu, Meaning: "The CPU limit stays at half of a recurring one-minute peak."},
		{Name: FollowsLoad, resource: cpu, Meaning: "The CPU request follows the load in place, and does not count against the brake."},
		{Name: FollowsUsage, resource: memory, Meaning: "The memory request follows the peak of the last day in place, and the limit covers rarer peaks."},
		{Name: Routine, Meaning: "The change is a small one of a request that follows the usage. It writes no Event, and the brake does not count it."},
		{Name: NotInPlace, resource: memory, Meaning: "The agent could not change the memory request in place, so that covers the whole window."},
		{Name: LimitAbovePeak, resource: memory, Meaning: "The limit above a request that follows the usage stays well above the peak of 8 days."},
		{
			Name: NotBurstable, resource: memory,
			Meaning: "Under `burstable`, the memory request covers the whole window, as no limit would protect the service.",
		},
		{Name: Asleep, Meaning: "The service has no replicas at the moment, and gets none."},
		{Name: FewBusyPods, resource: cpu, Meaning: "A few pods of a DaemonSet use far more CPU than the others, and all get the size of those."},
		{Name: IsGroup, Meaning: "The service is a group of another one, whose policy sets its size."},
		{Name: SignalObserved, Meaning: "A kind of signal that the policy only observes would change the size."},
		{Name: NoData, Meaning: "The rule has no data to go by."},
	}},
	{Title: "Why a change waits", Codes: []Code{
		{Name: Hold, traits: stopsAll, Meaning: "A person has run `tidemark hold`, set the chart's value `hold`, or written `hold: true` in the policy file."},
		{Name: HoldUntil, traits: stopsAll, Meaning: "The service has the annotation or label `tidemark.dev/hold-until`."},
		{Name: Brake, traits: onlyDelays, Meaning: "The hourly budget of scale-downs is used up."},
		{Name: RescueFirst, traits: onlyDelays, Meaning: "An agent could not apply the scale-down, so the rescue comes without it."},
		{Name: Off, traits: objects, Meaning: "The policy or the service's team has set the mode `off`."},
		{Name: ObserveOnly, traits: onlyDelays, Meaning: "The mode is `observe-only`: by the policy, by the service's team, or by default, as with the chart."},
		{Name: UpOnly, traits: objects, Meaning: "The policy or the service's team has set the mode `up-only`."},
		{Name: CoolDown, traits: onlyDelays, Meaning: "The last change is too recent."},
		{Name: OutsideHours, traits: onlyDelays, Meaning: "The policy allows no scale-down at this time."},
		{Name: PlanAhead, traits: onlyDelays, Meaning: "A pin or a minimum for certain hours would undo the scale-down within an hour."},
		{Name: LargestChange, traits: onlyDelays, Meaning: "The policy allows only a part of the change at once."},
		{Name: MissingData, traits: objects, Meaning: "Too much usage data is missing for a scale-down."},
		{
			Name: SettingUnknown, resource: memory, traits: objects,
			Meaning: "The container has data or shows signs of an engine, and its memory setting is unknown.",
		},
		{Name: Placeholder, traits: objects, Meaning: "The pods seem to keep room free for others, so their usage does not size them."},
		{Name: TemplateCopied, traits: objects, Meaning: "The workload runs as a canary, and its template is copied to another one."},
		{Name: NewService, traits: objects, Meaning: "The history is too short for a scale-down."},
		{Name: SizeUnknown, traits: objects, Meaning: "No source has reported the current size."},
		{Name: NoRequest, traits: objects, Meaning: "The container has no request."},
		{Name: MemoryNeeded, resource: memory, traits: objects, Meaning: "The service needs memory that it has above its maximum."},
		{Name: UnlikelyUse, traits: objects, Meaning: "Usage is so high that it is probably in the wrong unit."},
		{Name: UnlikelyKills, resource: memory, traits: objects, Meaning: "An exporter probably repeats one OOM kill."},
		{Name: TooManyRaises, resource: cpu, traits: objects, Meaning: "CPU was scaled up three times within a day, or doubled three times in place."},
		{Name: Autoscaled, traits: objects | choice, Meaning: "An autoscaler sets the replicas, or its target decides the request."},
		{Name: BaseKept, traits: objects, Meaning: "The policy has groups, so the service itself stays as its owner declared it."},
		{Name: NeedsRestart, resource: memory, traits: objects, Meaning: "The change would restart replicas, and the policy does not allow that."},
		{
			Name: NextRelease, resource: memory, traits: onlyDelays,
			Meaning: "The scale-down needs a restart that the agent may not cause, so new pods get it. It comes from the agent's report.",
		},
		{
			Name: Thrashed, resource: memory, traits: objects, risk: "thrashing",
			Meaning: "The service has thrashed. Memory stays for its `memory_window`, and then clear of that limit.",
		},
		{Name: ReplicasDown, traits: objects, Meaning: "Replicas keep crashing or cannot start, which holds a scale-down of CPU and replicas."},
		{Name: TakenBack, traits: onlyDelays, Meaning: "Something keeps reverting the change."},
		{
			Name: SizedElsewhere, traits: onlyDelays,
			Meaning: "Another service of the DaemonSet sizes these pods: that of their node pool, or that of all pods under an agent without pools.",
		},
		{Name: NoAgent, Meaning: "No agent serves the service. Its target stands, for an export or a program of yours to apply."},
	}},
	{Title: "What the status also reports", Codes: []Code{
		{
			Name: RowsMissing, traits: objects, problem: "missing from the tables",
			Meaning: "The tables have suddenly lost the service, together with most of the fleet.",
		},
		{
			Name: NameCollision, traits: stopsAll | endsUnnoticed | misconfigured, problem: "name collision",
			Meaning: "Several workloads map to the service.",
		},
		{
			Name: OOMCap, resource: memory, traits: crashes, risk: "OOM kills", problem: "OOM kills despite eight times the memory",
			Meaning: "Scale-ups for OOM kills have reached eight times the size.",
		},
		{
			Name: ChangeNotApplied, resource: memory, traits: endsUnnoticed, risk: "OOM kills", problem: "a replica is smaller than its service",
			Meaning: "A replica was OOM-killed with less memory than its service has, because it started too small or a resize did not reach it.",
		},
		{
			Name: CrashLoop, resource: memory, traits: outOfMemory | endsUnnoticed | crashes, risk: "OOM kills", problem: "crash loop",
			Meaning: "OOM kills continue, and no scale-up has followed the latest one.",
		},
		{
			Name: SettingTooSmall, resource: memory, risk: "out of memory", problem: "out of memory within its setting",
			Meaning: "The engine runs out of memory within a setting that does not follow the limit.",
		},
		{
			Name: ThrashingCap, resource: memory, traits: endsUnnoticed, risk: "thrashing", problem: "thrashing",
			Meaning: "The service thrashes, and its raises have not helped or have reached eight times the size.",
		},
		{
			Name: DirectReads, resource: memory, traits: endsUnnoticed, risk: "waiting for disk", problem: "waits for direct reads",
			Meaning: "The service loses much time to reads that bypass the page cache, as with a small buffer pool under direct I/O.",
		},
		{
			Name: AtMaxReplicas, risk: "at maxReplicas", problem: "at its autoscaler's maximum",
			Meaning: "The autoscaler has had no replica left to add for half an hour.",
		},
		{
			Name: MemoryCap, resource: memory, problem: "asks for more than eight times the memory",
			Meaning: "A setting or an eviction asks for more memory, but scale-ups have reached eight times the size.",
		},
		{
			Name: InitContainerFails, traits: crashes, risk: "crashes", problem: "a pod cannot start",
			Meaning: "An init container is OOM-killed or keeps crashing, so a pod does not start.",
		},
		{
			Name: Crashing, traits: endsUnnoticed | crashes, risk: "crashes", problem: "crash loop",
			Meaning: "A replica keeps crashing, without an OOM kill.",
		},
		{
			Name: ReplicasNotAtSize, problem: "not all replicas run at its size",
			Meaning: "The service has its size, but a replica is missing or cannot get that size. It comes from the agent's report.",
		},
		{
			Name: CPUShortage, resource: cpu, traits: shortage | endsUnnoticed, problem: "short of CPU",
			Meaning: "The service has been short of CPU for ten minutes at the same size. The message names what keeps it from getting more.",
		},
		{
			Name: HoldInvalid, traits: objects | misconfigured, warning: "held by an invalid label",
			Meaning: "The value of `tidemark.dev/hold-until` is not a date, and holds until it is corrected.",
		},
		{
			Name: TeamSettingInvalid, traits: objects | misconfigured, warning: "held by a wrong setting of its team",
			Meaning: "An annotation or a label of the service's team is wrong. That holds scale-downs, and only a rescue or a pin may restart a replica.",
		},
		{
			Name: PolicyUncertain, traits: objects | misconfigured, warning: "held, as its policy is uncertain",
			Meaning: "Labels or annotations are missing, or the name fits no pattern, so the policy may be the wrong one.",
		},
		{Name: LabelsDropped, traits: misconfigured, warning: "labels dropped", Meaning: "Some labels are ignored, as they are too large or not UTF-8."},
		{
			Name: UnlikelyLimit, resource: memory, warning: "unlikely signal",
			Meaning: "A signal of the last day names a memory limit that the service has never had, not even as a target.",
		},
		{
			Name: RepeatedCrashes, resource: memory, traits: objects, risk: "crashes", warning: "repeated crashes",
			Meaning: "Replicas have crashed repeatedly within the `memory_window`, which holds a scale-down of memory.",
		},
		{
			Name: Evicted, resource: memory, traits: objects, risk: "evictions", warning: "evicted",
			Meaning: "A node has evicted a replica to free memory within the `memory_window`, which holds a scale-down of memory.",
		},
		{
			Name: Constrained, warning: "constrained",
			Meaning: "An agent has applied only as much as a quota, a LimitRange, a node or an operator allows. It comes from the agent's report.",
		},
		{Name: ChangeRefused, warning: "refused by its agent", Meaning: "An agent has refused the target. It comes from the agent's report."},
		{Name: PodsDiffer, Meaning: "The pods of a custom resource have different roles and sizes. It comes with `NAME_COLLISION`."},
		{Name: WorkloadTaken, Meaning: "Another service already is the service's workload. It comes with `NAME_COLLISION`."},
		{Name: ConfigInvalid, traits: objects, Meaning: "The server cannot read its policy file, tokens or certificate."},
		{Name: DataLost, traits: objects, Meaning: "ClickHouse has lost sizes or signals, and sources get three minutes to repeat them."},
		{
			Name: SizeRefused, traits: objects,
			Meaning: "The server has refused the latest size from the service's source, so it may have another size or a hold by now.",
		},
		{
			Name: SizeUnconfirmed, traits: stopsAll,
			Meaning: "The tables were restored or their replica is behind, and no source has confirmed the service's size since.",
		},
		{Name: OverridesUnknown, traits: objects, Meaning: "The table of holds and pins cannot be read."},
		{Name: LeaseLost, traits: onlyDelays, Meaning: "The server cannot renew its Lease, so there may be a second leader."},
		{Name: SecondServer, traits: onlyDelays, Meaning: "Another server uses the same tables, or may do so, and only one may scale down."},
		{Name: EvaluationFailed, Meaning: "Evaluations of the service keep failing."},
	}},
}
