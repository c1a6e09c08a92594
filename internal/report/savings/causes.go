package savings

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/labelname"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Even with the recommended size, a service requests more than it uses on average. This file finds the causes that keep those idle
// requests, such as a configured heap or a past OOM kill, and has the next step that a report suggests for each cause. A service is one
// container of a workload, and the rule of its policy is the formula that turns its usage into a size.

// headroom is the code for what a rule leaves above the mean usage.
const headroom = "HEADROOM"

const ignoreCache = "If the service does not need its cache, write `page_cache: ignore`."

// Kept is what one cause keeps of the requests of all replicas of a service, at most.
type Kept struct {
	Code     string // the code of a reason, or the kind of a piece of advice
	Amount   Amount
	NextStep string // replaces the cause's general next step for this service, unless it is empty
}

// KeptBy returns the causes that keep the requests of a service above its usage, in the order in which they would have to be removed to
// free anything. The totals are those of its recommendation.
//
// The causes come in these groups:
//  1. The obstacles that forbid a recommended scale-down, each with the amount that it withholds.
//  2. The advice on what the owner could change, such as a smaller heap, with the amount that it would free.
//  3. The floors, which are lower bounds such as for a past OOM kill, the highest first. If usage calls for 1 GiB, a heap keeps 3 GiB and
//     an OOM kill 4 GiB, the kill accounts for 1 GiB and the heap for 2 GiB.
//  4. After the floors of each resource, a cause that takes all the rest, if there is one (inPlaceOfHeadroom).
//  5. Entries without an amount, which only replace the next step of a cause (stepsFor).
//
// The amounts may add up to more than is idle, and the caller cuts them off there.
func KeptBy(p *recommender.Policy, d *recommender.Decision, totals Totals) (kept []Kept) {
	resources := []size.Resource{size.CPU, size.Memory}
	for _, r := range resources {
		if amount := totals.Withheld.get(r); amount > 0 {
			kept = append(kept, Kept{Code: cmp.Or(d.Verdicts[r].Obstacle.Code, d.Verdicts[size.Replicas].Obstacle.Code), Amount: amountOf(r, amount)})
		}
	}
	var advised Amount
	for _, advice := range d.Advice {
		freed := Amount{float64(max(advice.FreedCPUMillis, 0)), float64(max(advice.FreedMemoryBytes, 0))}
		kept, advised = append(kept, Kept{string(advice.Kind), freed, advice.Sentence}), advised.Plus(freed)
	}
	for _, r := range resources {
		all, counted := totals.Recommended.get(r), advised.get(r)
		// Each surplus is the part of one replica's request that one floor keeps, and is scaled here to all replicas. What advice would
		// free is listed already, and must not count twice. counted is the part of it that has yet to be subtracted from a floor.
		for _, surplus := range d.Surplus(r) {
			amount := all * float64(surplus.Amount) / float64(d.Recommended.Get(r))
			if amount > counted {
				kept = append(kept, Kept{Code: surplus.Code, Amount: amountOf(r, amount-counted)})
			}
			counted = max(0, counted-amount)
		}
		if code := inPlaceOfHeadroom(d, r); code != "" {
			kept = append(kept, Kept{Code: code, Amount: amountOf(r, all)})
		}
	}
	return append(kept, stepsFor(p)...)
}

// stepsFor returns the next steps that replace the usual ones, because the policy has already chosen a rule or a probe of the page cache.
// The entries have no amount.
func stepsFor(p *recommender.Policy) (steps []Kept) {
	// The usual step suggests the rule lean. That is sure to help only in place of balanced or stable, as other rules may leave less
	// headroom than lean does.
	if profile := policy.ProfileOf(p.Rule); profile != "balanced" && profile != "stable" {
		steps = append(steps, Kept{Code: headroom, NextStep: "Most of this is needed. The `rule` that the policy has chosen sets the headroom."})
	}
	if p.PageCache == recommender.PageCacheProbe {
		const probed = "The policy already asks to probe it, and the service's explanation says how that goes. "
		steps = append(steps, Kept{Code: reason.PageCache, NextStep: probed + ignoreCache})
	}
	return steps
}

// inPlaceOfHeadroom returns the cause for the rest of a resource's idle requests, or "" if that is ordinary headroom. For the causes here,
// the usual suggestion of a leaner profile would not help.
func inPlaceOfHeadroom(d *recommender.Decision, r size.Resource) string {
	isAutoscaled := func(f recommender.Floor) bool { return f.Resource == r && f.Cause.Code == reason.Autoscaled }
	switch {
	case slices.ContainsFunc(d.Floors, isAutoscaled):
		return reason.Autoscaled
	case r == size.CPU && slices.ContainsFunc(d.Reasons, func(why recommender.Reason) bool { return why.Code == reason.FewBusyPods }):
		return reason.FewBusyPods
	default:
		return ""
	}
}

// cause has the title and the next step for some codes of reasons that have the same remedy. The first code stands for all.
type cause struct {
	codes           []string
	title, nextStep string
}

var causes = []cause{
	{
		[]string{headroom, reason.LastingCPU},
		"peaks and headroom",
		"Most of this is needed. For less CPU, at the price of some throttling, write `rule: lean` in the policy.",
	},
	{
		[]string{reason.PageCache, reason.CacheProbe},
		"page cache",
		"To try less in small steps, write `page_cache: probe` in the policy, which needs the kubelets' pressure metrics. " + ignoreCache,
	},
	{[]string{reason.EngineSetting}, "a configured cache or heap", "Lower that setting if the service needs less. The request follows."},
	{
		[]string{reason.SettingUnknown},
		"an unknown memory setting",
		"Annotate the workload with its cache or heap, as in `" + labelname.MemorySetting + ": 2Gi`, or with the value none.",
	},
	{
		[]string{reason.Autoscaled},
		"room that an HPA keeps",
		"Raise the HPA's target, or lower its minReplicas. Where that is safe and frees enough, advice names the value.",
	},
	{
		[]string{reason.FewBusyPods},
		"a few busy pods of a DaemonSet",
		"Run `kubectl label node NAME load=high` for the busy nodes, and write `node_label: load` in the DaemonSet's policy.",
	},
	{[]string{reason.NewService}, "too little history", "Wait, or keep more history in Prometheus: CPU needs a day, and memory three."},
	{[]string{reason.MissingData, reason.NoData}, "missing usage", "Check that the usage of all pods is collected without gaps."},
	{
		[]string{reason.InitReserves, reason.InitFollows},
		"init containers",
		"Lower the requests of the init container. One that has the size of the service follows it in new pods.",
	},
	{[]string{reason.UpOnly, reason.Off}, "a mode without scale-downs", "Write `mode: enforce` in the policy, or in the team's annotation."},
	{[]string{reason.NeedsRestart}, "a restart that is not allowed", "Write `disruption: rolling` in the policy, or `disruption: restart` for one replica."},
	{[]string{reason.Hold, reason.Pinned}, "holds and pins", "`tidemark overrides` lists them, and `tidemark release SERVICE` ends them."},
	{
		[]string{reason.PolicySize, reason.MinHours, reason.TeamMinimum},
		"minimums",
		"Lower the minimum in the policy, or in the team's annotation. For less than 64Mi, also write `step: {memory: 16Mi}`.",
	},
	{[]string{reason.OwnersSize}, "a size that somebody chose", "Ask the owner to lower it in the manifest."},
	{
		[]string{
			reason.KilledForMemory, reason.RefusedForMemory, reason.NearMemoryLimit, reason.EvictedForMemory, reason.Evicted, reason.Thrashing,
			reason.Thrashed, reason.CPUAtLimit, reason.CPUThrottled, reason.CPUStarved, reason.RepeatedCrashes, reason.ScaleDownFailed,
		},
		"an earlier shortage", "Nothing needs doing: this keeps the shortage from coming back, and ends by itself.",
	},
	{[]string{reason.CPUPeak}, "short peaks under a CPU limit", "Remove the CPU limit, or set it above the request."},

	// The next step of advice is its sentence.
	{[]string{string(recommender.AdviceHeap)}, "a heap far above the usage", ""},
	{[]string{string(recommender.AdviceTarget)}, "an HPA's low target", ""},
	{[]string{string(recommender.AdviceMinimum)}, "an HPA's high minReplicas", ""},
	{[]string{string(recommender.AdviceValue)}, "an HPA's target in percent", ""},
}

var causesByCode = func() map[string]cause {
	byCode := map[string]cause{}
	for _, c := range causes {
		for _, code := range c.codes {
			byCode[code] = c
		}
	}
	return byCode
}()

func causeOf(code string) cause {
	if c, ok := causesByCode[code]; ok {
		return c
	}
	return cause{[]string{code}, strings.ReplaceAll(strings.ToLower(code), "_", " "), "The explanation of the service says what to change."}
}
