package planner

import (
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// stepWithoutReplicas chooses the agent's next action for a CronJob, or for a workload that is scaled to zero. Such a workload has no
// replicas to resize, so normally only the size of its next pods changes.
//
// The pods of a CronJob's Jobs are left alone, unless they find no node or are OOM-killed. With the restart policy OnFailure, a Job
// restarts the container in the same pod and creates no new one, so an OOM-killed pod gets more memory in place. A Job's pod that has a
// node is never lowered or evicted.
func (p *planner) stepWithoutReplicas() *Action {
	if len(p.set.FailingJobPods) == 0 || !p.maintainsPods() {
		return p.sizeNextPods()
	}
	p.requireConstraints() // The caches cannot tell to which CronJob a Job belongs if a person has started it.
	// A second planner treats the Job pods that need help as if they were the workload's replicas. It gets a copy of the facts, which are
	// all that is known about the workload, without the cached free capacity that was computed for the other set of pods.
	jobFacts := *p.facts
	jobFacts.set, jobFacts.pods, jobFacts.cachedLedger, jobFacts.cachedAccount = p.set.OfFailingJobPods(), nil, nil, nil
	for _, pod := range jobFacts.set.Replicas {
		jobFacts.pods = append(jobFacts.pods, newReplica(pod))
	}
	jobs := newPlanner(&jobFacts)
	for _, pod := range jobs.pods {
		// Only the memory changes, and it only rises.
		want := pod.Size.GrownTo(pod.Size.With(pods.Memory, jobs.podSizer.podSize(pod)[pods.Memory]))
		if want != pod.Size {
			// Wanted is the part of the raise that is possible now, and constraint is what has cut it. allowed is what would be possible if
			// nodes and quotas had room.
			pod.Wanted, pod.constraint = jobs.fitter.fitPod(pod, want)
			pod.allowed = jobs.fitter.fitAllowed(pod, want)
			p.revisitAfter(DownInterval)
		}
	}
	jobs.starter.watchMissingPods()
	// In this order: shrink pods that find no node, take back resizes that a kubelet refuses, raise OOM-killed pods, make a raised limit
	// reach the pod's cgroup, and update the size for the next pods.
	action := firstOf(jobs.starter.unblockPendingPods, jobs.withdrawer.withdrawBlockedResizes, jobs.resizer.grow,
		jobs.repairer.repairCgroup, p.sizeNextPods)
	if action != nil || !p.hasActiveChange {
		return action
	}
	// A recommendation is being applied. It is not finished until the new limits are in force, or a constraint is named that prevents them.
	return firstOf(jobs.repairer.awaitCgroups, jobs.explainer.explainUnapplied)
}
