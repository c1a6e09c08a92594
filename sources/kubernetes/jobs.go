package kubernetes

import (
	"regexp"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file handles workloads that run Jobs, such as CronJobs. A service is what Tidemark sizes: one container of a workload. All runs of
// such a workload share the same services.
//
// Suppose that a run ends at 3:00. endRun begins a pause, in which the workload is still reported with one replica (jobReplicas). If no
// other run follows, endPauses ends the pause at 3:10. The services are then reported as asleep, which means that they have no replicas but
// still exist.

const (
	jobKind     = "Job"
	cronJobKind = "CronJob"

	// minSleep is the shortest pause between two runs that counts as sleep. Without it, a job that runs every minute would add two entries
	// to the service's history of sizes for each run.
	minSleep = 10 * time.Minute
)

// stripJob reduces a Job to the fields that the source needs, as a *controller. It returns nil for a Job that nothing controls, because
// that runs only once and so cannot be sized.
func (c *Config) stripJob(o *batchv1.Job) any {
	job := &controller{ref: c.ref(o, jobKind, o.Name), owner: c.controllerOf(o)}
	if job.owner.Kind == "" {
		return nil
	}
	if o.Status.StartTime != nil {
		job.started = o.Status.StartTime.Time
	}
	for _, end := range o.Status.Conditions {
		if (end.Type == batchv1.JobComplete || end.Type == batchv1.JobFailed) && end.Status == corev1.ConditionTrue {
			job.finished = end.LastTransitionTime.Time
		}
	}
	return job
}

// endedPod is the UID of a Job's pod that has ended without an OOM kill, a crash or an eviction. The source keeps nothing else of it,
// because clusters keep thousands of such pods.
type endedPod string

// stripJobPod reduces the pod of a Job to what the source needs: a *pod, or only an endedPod.
func (s *source) stripJobPod(o *corev1.Pod, owner ownerRef) any {
	p := s.stripPod(o, owner)
	hasFailed := slices.ContainsFunc(p.containers, func(c container) bool { return len(c.kills)+len(c.crashes) > 0 })
	if !p.live && !hasFailed && p.evicted.IsZero() {
		return endedPod(p.uid)
	}
	return p
}

// addJob links a Job to its workload and to its pods, which their informer may have shown first.
func (c *cluster) addJob(job *controller) {
	c.jobsOf.add(job.owner.Ref, job.ref)
	for r := range c.replicasOf[job.ref] {
		r.job = job
	}
	c.endRun(job.owner.Ref, job.finished)
}

// scheduledName matches the name of a Job that a CronJob has started. Kubernetes appends the minutes from 1970 to the scheduled time.
var scheduledName = regexp.MustCompile(`^(.+)-[23]\d{7}$`)

// cronJobByName returns the CronJob after which a Job is named, or the Job if it has no such name.
func cronJobByName(job kube.Ref) kube.Ref {
	match := scheduledName.FindStringSubmatch(job.Name)
	if match == nil {
		return job
	}
	return kube.Ref{Cluster: job.Cluster, Namespace: job.Namespace, Kind: cronJobKind, Name: match[1]}
}

// endRun notes that a run of a workload has ended, which begins a pause. It ignores the zero time of a Job that has not finished.
func (c *cluster) endRun(ref kube.Ref, at time.Time) {
	if at.After(c.lastRun[ref]) {
		c.lastRun[ref], c.pausing[ref] = at, true
	}
}

// endPauses finds the workloads whose pause has lasted minSleep. It marks them as changed, so that they are reported as asleep.
func (c *cluster) endPauses() {
	for ref := range c.pausing {
		if time.Since(c.lastRun[ref]) >= minSleep {
			c.changed[ref] = c.lastRun[ref]
			delete(c.pausing, ref)
		}
	}
}

// runsJobs reports whether the replicas of a workload are the pods of its Jobs. That is false if the workload also has other pods. For
// example, the operator of a database may start a Job for a backup, whose pod is no replica of the database.
func (c *cluster) runsJobs(ref kube.Ref) bool {
	hasOthers := c.controllers[ref] != nil || len(c.replicaSetsOf[ref]) > 0 || len(c.replicasOf[ref]) > 0
	return ref.Kind == cronJobKind || (len(c.jobsOf[ref]) > 0 && !hasOthers)
}

// jobReplicas returns the number of running or pending pods of a workload that runs Jobs. During a pause it is 1, so that the workload does
// not count as asleep yet, unless it is a suspended CronJob.
func (c *cluster) jobReplicas(top *controller) int32 {
	live := int32(len(c.liveReplicas(top.ref)))
	if live == 0 && c.pausing[top.ref] && !top.suspended {
		return 1
	}
	return live
}

// runSamples returns how many samples of usage fit into the Job of a workload that has finished last, or 0 if none has. A run with too few
// samples may not show its peak of usage, and the recommender has to know that.
func (c *cluster) runSamples(ref kube.Ref) int {
	last := &controller{}
	for name := range c.jobsOf[ref] {
		if job := c.controllers[name]; job != nil && job.finished.After(last.finished) {
			last = job
		}
	}
	if last.started.IsZero() {
		return 0
	}
	return max(1, int(last.finished.Sub(last.started)/usageStep))
}
