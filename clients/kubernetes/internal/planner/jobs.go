package planner

import (
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// stepWithoutReplicas is Next for a CronJob, or a workload that is scaled to zero. The pods of Jobs are left alone unless they find
// no node or are OOM-killed. With the restart policy OnFailure, a Job has no next pod, so a killed one gets its memory in place. One that has
// a node is never lowered or evicted.
func (p *planner) stepWithoutReplicas() *Action {
	if len(p.set.RunsInTrouble) == 0 || !p.looksAfterPods() {
		return p.sizeNextPods()
	}
	p.requireConstraints() // The caches cannot tell whose Job a person has started.
	ofRuns := *p.facts
	ofRuns.set, ofRuns.pods, ofRuns.cachedLedger, ofRuns.cachedAccount = p.set.OfRunsInTrouble(), nil, nil, nil
	for _, pod := range ofRuns.set.Replicas {
		ofRuns.pods = append(ofRuns.pods, newReplica(pod))
	}
	runs := newPlanner(&ofRuns)
	for _, pod := range runs.pods {
		want := pod.Size.GrownTo(pod.Size.With(pods.Memory, runs.podSizer.podSize(pod)[pods.Memory]))
		if want != pod.Size {
			pod.Wanted, pod.constraint = runs.fitter.fitPod(pod, want)
			pod.allowed = runs.fitter.fitAllowed(pod, want)
			p.revisitAfter(DownInterval)
		}
	}
	runs.starter.watchMissingPods()
	action := first(runs.starter.unblockPendingPods, runs.withdrawer.withdrawBlockedResizes, runs.resizer.grow, runs.repairer.repairCgroup, p.sizeNextPods)
	if action != nil || !p.isOpen {
		return action
	}
	return first(runs.repairer.awaitCgroups, runs.explainer.explainRemainder)
}
