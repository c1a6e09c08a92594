package recommender

import (
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the second stage of Decide, which applies the policy to the history that the first stage has read (past.go). newFacts adapts
// the policy to the service, and finds the overrides in force. It also asks the policy's rule, which computes a need from the usage. Later
// stages raise that need to the floors. Each floor is the least that a service should have for one cause, such as an OOM kill.
//
// A request "follows the load" if it is resized often and in place, to track the recent usage. Three methods sound alike:
//   - changesInPlace is about the whole pod. It says that ordinary changes must not restart a replica.
//   - followsLoad is about the request of one resource. It says that this request follows the load.
//   - requestFollowsLoad is about CPU only. It says that the request follows the load, and also that the limit does not fall with it.
//
// An override is a size that a person has set for a time: a pin (a chosen size) or a minimum. A signal is an event that shows a shortage.
// The agent is the program that applies sizes in the cluster. Arrays of three are indexed by size.Resource.

// facts is all that a floor may depend on: the policy, the history, and what follows from those two alone. It holds no other floor
// and no part of the decision, so the order in which floors are found cannot matter.
type facts struct {
	policy   *Policy
	history  *History
	ruleNeed Need // what the policy's rule asks for

	// policyForLimits rounds memory limits. A request that follows the load is rounded to smaller steps than usual (Policy.FineStep), but
	// its limit is not, so this is the policy from before that adjustment.
	policyForLimits *Policy

	pins            [3]*Pin            // the pin that decides each resource, or nil
	overridePeriods [3]*overridePeriod // the changes that overrides have made, if the present amount still comes from them, or nil

	// revertsUnsized is true for a resource that the rule does not size, and whose need is the amount from before an override.
	revertsUnsized [3]bool

	// A setting is the memory that the program in the container is configured to use, such as for its heap. A refusal is a request that
	// this program rejected for lack of memory.
	settings        []Setting // the settings that count, oldest first
	setting         Setting   // the one in force; the zero value if there is none
	uselessRefusals []Signal  // refusals that more memory would not have prevented; they are not among the history's signals
	whyNotBurstable string    // why the memory request may not fall below rare peaks, although the rule asks for that

	showsCPULimit      bool // the limits are unknown, but throttling or a signal shows that there is one for CPU
	mayGetTemporaryCPU bool // CPU can be added for a surge of load, and taken back afterwards
	lastingCPU         CPU  // the current CPU without its temporary part
	lastingRuleNeed    Need // what the rule would ask for if the service had only lastingCPU

	// These are computed on first use, by the methods memoryBudget, ownersCPU, replay and knowsCache.
	cachedBudget     *memoryBudget
	cachedOwnersCPU  CPU
	cachedReplay     *replay
	cachedKnowsCache *bool
}

// newFacts asks the rule what the service needs. The history must come from readHistory, and is not changed. The order of the calls
// matters, because each may read what those above it have set.
func newFacts(p *Policy, read *History) *facts {
	h := *read
	// Widen the policy's bounds, so that a team's settings do not obstruct a pin, and a default maximum does not shrink a larger service.
	f := &facts{policy: p.forPins(&h).withSoftMaxRaisedTo(h.Current), history: &h}

	// Decide whether the CPU request follows the load. The rule's settings (traits) may ask for that. It may also be allowed because the
	// HPA has an averageValue target, and so ignores the request. In two cases the request has to stay steady anyway (needsCalmCPU): the
	// node capacity that it frees may be gone for good, or an HPA scales on CPU utilization.
	f.policyForLimits = f.policy
	h.needsCalmCPU = f.mayLoseNodeCapacity() || h.Autoscaler.scalesBy(size.CPU)
	h.traits.FollowsLoad = (h.traits.FollowsLoad || f.followsUnderAverageValue()) && !h.needsCalmCPU

	f.findOverridePeriods()
	f.showsCPULimit = !h.Limits.Known && h.showsCPULimit()
	h.movesCPULimit = f.cpuLimitMayFall()
	h.ownersCPUMillis, h.needsCPUHeadroom = f.ownersCPU().RequestMillis, f.needsCPUHeadroom()

	// These calls take signals out of the history: those before a pin that a person has forced, and refusals that a fixed setting has
	// caused. The remaining signals decide whether the memory limit protects the service against rare peaks, so that its request may follow
	// the recent usage.
	f.findPins()
	f.readSettings()
	f.decideLimitProtection()

	// Ask the rule, and then choose the steps to which sizes are rounded. A tiny request that has to grow gets finer steps, and so does its
	// limit. A request that follows the load gets finer steps too, but its limit does not, so policyForLimits is saved before that.
	f.ruleNeed = p.Rule.Need(&h)
	f.useFineSteps(f.growsBelowFirstStep)
	f.policyForLimits = f.policy
	f.useFineSteps(f.followsLoad)
	f.useWholeCores()

	// These two may replace what the rule has asked for: for a service that has temporary CPU, and for a resource that only an override has
	// changed.
	f.findLastingCPU()
	f.revertUnsizedResources()
	return f
}

// ruleSizes reports whether the rule sizes a resource, also if it lacks the data at the moment.
func (f *facts) ruleSizes(r size.Resource) bool {
	return f.ruleNeed.Size.Get(r) > 0 || findStep(f.ruleNeed.Steps, r) != nil
}

// sizesReplicas reports whether the rule, the policy's bounds or an override decide the number of replicas. It ignores whether the rule has
// asked for replicas this time. Otherwise, during a gap in the data, the number of replicas would count as the owner's to set.
func (f *facts) sizesReplicas() bool {
	p, h := f.policy, f.history
	switch {
	case f.modesInForce().Replicas == ModeOff, h.Autoscaler.setsReplicas(), h.Current.Replicas == 0:
		return false
	case h.traits.SizesReplicas, p.Min.Replicas > 0, p.Max.Replicas > 0:
		return true
	default:
		return f.overridesReplicas()
	}
}

// changesInPlace reports whether ordinary changes must not restart a replica, because the rule of the service or of its pod's main
// container makes many changes a day. Only an urgent raise or a move to another node may then cause a restart.
func (f *facts) changesInPlace() bool {
	return f.history.traits.FollowsLoad || f.policy.MainFollowsLoad
}

// resizesCPUInPlace reports whether a change of CPU is expected to restart nothing.
func (f *facts) resizesCPUInPlace() bool {
	if f.policy.relatesResources() {
		return false // Memory changes with CPU, and may need a restart.
	}
	return f.history.HasInPlaceAgent && !f.history.Pods.SlowCPUResize
}

// followsLoad reports whether the request of a resource is resized often and in place, to track the recent usage. This never applies to a
// memory limit, nor to CPU that the policy couples with memory.
func (f *facts) followsLoad(r size.Resource) bool {
	if r == size.CPU {
		return f.history.traits.FollowsLoad && !f.policy.relatesResources()
	}
	return r == size.Memory && f.history.limitProtects // The limit stays above rare peaks, so the request need not cover them.
}

// requestFollowsLoad reports whether the CPU request follows the load without taking a limit with it. A lower request then costs
// the service nothing, so every change of it is temporary.
func (f *facts) requestFollowsLoad() bool { return f.followsLoad(size.CPU) && !f.cpuLimitMayFall() }

// startupBoost returns the extra CPU that the policy gives to starting pods. It returns none if the policy's mode forbids raising CPU, or
// if pods could not give the extra back in place.
func (f *facts) startupBoost() StartupBoost {
	boost, mode := f.policy.StartupBoost, f.policy.Modes.CPU
	switch {
	case boost.Factor <= 1 && boost.CPUMillis == 0:
		return StartupBoost{}
	case mode == ModeOff, mode == ModeObserveOnly, f.history.Pods.SlowCPUResize:
		return StartupBoost{}
	default:
		return boost
	}
}

// mayHavePinnedCores reports whether the pods may be Guaranteed with whole cores, so that the kubelet may give them exclusive cores. The
// agent gives such a pod no startup boost, because the kubelet would not take those cores back.
func (f *facts) mayHavePinnedCores() bool {
	cpu := f.lastingCPU
	isGuaranteed := cpu.RequestMillis == cpu.LimitMillis && f.history.Current.MemoryBytes == f.history.Limits.MemoryBytes
	return isGuaranteed && cpu.RequestMillis%core == 0
}

// useFineSteps replaces the policy by a copy that rounds to Policy.FineStep, for each resource that meets a condition.
func (f *facts) useFineSteps(meets func(size.Resource) bool) {
	for _, r := range size.Resources {
		if step := f.policy.FineStep.Get(r); step > 0 && meets(r) {
			fine := *f.policy
			fine.Step.Set(r, step)
			f.policy = &fine
		}
	}
}

// growsBelowFirstStep reports whether a request has to grow, but to less than one step of the policy. With steps of 64Mi, a request of 8Mi
// that needs 12Mi would otherwise grow eightfold.
func (f *facts) growsBelowFirstStep(r size.Resource) bool {
	if f.policy.relatesResources() {
		return false // The steps of CPU and memory belong together.
	}
	current, need := f.history.Current.Get(r), max(f.ruleNeed.Size.Get(r), f.policy.Min.Get(r))
	hasToGrow := current > 0 && current < need
	return hasToGrow && need < f.policy.Step.Get(r)
}
