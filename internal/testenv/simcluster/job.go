package simcluster

import (
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This file has the controllers of CronJobs and Jobs. A Job has one pod with the restart policy OnFailure, which is removed when the Job ends.

// instantiateAnnotation marks a Job that kubectl has made from a CronJob.
const instantiateAnnotation = "cronjob.kubernetes.io/instantiate"

// NewCronJob returns one whose Jobs fail after six restarts. Its schedule is not played: see StartJob.
func NewCronJob(namespace, name string, spec corev1.PodSpec) *batchv1.CronJob {
	spec.RestartPolicy = corev1.RestartPolicyOnFailure
	job := batchv1.JobSpec{BackoffLimit: new(int32(6)), Template: newTemplate(name, spec)}
	return &batchv1.CronJob{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec:       batchv1.CronJobSpec{Schedule: "@daily", JobTemplate: batchv1.JobTemplateSpec{Spec: job}},
	}
}

// StartJob has a CronJob start the Job that is scheduled for this minute, unless that exists, and returns it.
func (c *Cluster) StartJob(cronJob *batchv1.CronJob) *batchv1.Job {
	job := c.newJob(cronJob, fmt.Sprint(cronJob.Name, "-", c.now.Unix()/60))
	if Latest(c, job) == nil {
		c.Narrate("the CronJob %s starts the Job %s", cronJob.Name, job.Name)
		c.insert(job)
	}
	return Latest(c, job)
}

// NewManualJob returns the manifest of `kubectl create job --from`. The CronJob owns such a Job, but does not list it as active.
func (c *Cluster) NewManualJob(cronJob *batchv1.CronJob, name string) *batchv1.Job {
	job := c.newJob(cronJob, name)
	job.Annotations = map[string]string{instantiateAnnotation: "manual"}
	return job
}

func (c *Cluster) newJob(cronJob *batchv1.CronJob, name string) *batchv1.Job {
	cronJob = Latest(c, cronJob)
	return &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Namespace: cronJob.Namespace, Name: name, OwnerReferences: controlledBy(cronJob)},
		Spec:       *cronJob.Spec.JobTemplate.Spec.DeepCopy(),
	}
}

// EndOf returns JobComplete or JobFailed, or "" for a Job that goes on.
func EndOf(job *batchv1.Job) batchv1.JobConditionType {
	if len(job.Status.Conditions) == 0 {
		return ""
	}
	return job.Status.Conditions[0].Type
}

// runningJobsOf returns the Jobs of a CronJob that have not ended.
func (c *Cluster) runningJobsOf(cronJob *batchv1.CronJob) []*batchv1.Job {
	return slices.DeleteFunc(List[*batchv1.Job](c, cronJob.Namespace), func(job *batchv1.Job) bool {
		return !metav1.IsControlledBy(job, cronJob) || EndOf(job) != ""
	})
}

func (c *Cluster) syncJobs() {
	for _, job := range List[*batchv1.Job](c, "") {
		if EndOf(job) == "" {
			c.syncJob(job)
		}
	}
	for _, cronJob := range List[*batchv1.CronJob](c, "") {
		var status batchv1.CronJobStatus
		for _, job := range c.runningJobsOf(cronJob) {
			if job.Annotations[instantiateAnnotation] == "" {
				status.Active = append(status.Active, corev1.ObjectReference{Kind: "Job", Namespace: job.Namespace, Name: job.Name, UID: job.UID})
			}
		}
		setStatus(c, cronJob, status, func(cronJob *batchv1.CronJob) *batchv1.CronJobStatus { return &cronJob.Status })
	}
}

func (c *Cluster) syncJob(job *batchv1.Job) {
	pods := slices.DeleteFunc(c.podsControlledBy(job), func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil })
	if len(pods) == 0 {
		_ = c.createPodOf(job, newPod(job, &job.Spec.Template, batchv1.JobNameLabel, job.Name)) // It has an Event of a refusal.
		return
	}
	s := c.sandboxes[pods[0].UID]
	if s == nil {
		return
	}
	var restarts int32
	for _, container := range s.containers {
		restarts += container.restarts
	}
	main := s.containers[len(s.pod.Spec.InitContainers)]
	switch {
	case restarts >= max(1, *job.Spec.BackoffLimit):
		c.endJob(job, pods[0], batchv1.JobFailed, batchv1.JobReasonBackoffLimitExceeded)
	case main.run != nil && main.program.Works > 0 && c.now.Sub(main.run.started) >= main.program.Works:
		c.endJob(job, pods[0], batchv1.JobComplete, batchv1.JobReasonCompletionsReached)
	}
}

func (c *Cluster) endJob(job *batchv1.Job, pod *corev1.Pod, end batchv1.JobConditionType, reason string) {
	modify(c, job, func(job *batchv1.Job) {
		job.Status.Conditions = []batchv1.JobCondition{{Type: end, Status: corev1.ConditionTrue, Reason: reason, LastTransitionTime: metav1.NewTime(c.now)}}
	})
	c.terminate(pod, Record{Kind: Deleted, Text: "the Job " + job.Name + " ends with " + reason})
}
