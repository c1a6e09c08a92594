package simulation

import (
	"cmp"
	"slices"
	"time"

	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// jobScenarios are about the runs of a CronJob, which restart their container after a kill.
var jobScenarios = map[string]scenario{
	"job-that-is-killed": {defaultPolicy, func(w *world) error { return w.expectJobToBeRescued(hungry, w.StartJob) }},
	"job-that-is-killed-on-a-fixed-kubelet": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		return w.expectJobToBeRescued(diesAtOnce, w.StartJob)
	}},
	"job-that-needs-two-steps": {defaultPolicy, func(w *world) error { return w.expectJobToBeRescued(needing(hungry, 1500*mi), w.StartJob) }},
	"job-started-by-hand":      {defaultPolicy, func(w *world) error { return w.expectJobToBeRescued(hungry, w.startByHand) }},
	"job-started-by-hand-while-the-agent-is-away": {defaultPolicy, func(w *world) error {
		w.Kubelet.HasCgroupFix = true
		backup := w.installCronJob(16*gi, half)
		w.stopAgent()
		w.starve(backup, working(hungry))
		job := w.startByHand(backup)
		w.run(20 * time.Second)
		w.agent.mayRun = nil
		return w.expectToComplete(backup, job)
	}},
	"job-started-by-hand-that-is-killed-with-less": {defaultPolicy, func(w *world) error {
		backup := w.installRescuedCronJob(16 * gi)
		job := w.NewManualJob(backup, "backup-by-hand")
		sim.SetResources(job, sim.Guaranteed(500, 768*mi).Resources())
		w.create(job)
		return w.expectToComplete(backup, job)
	}},
	"job-that-finds-no-node-with-its-raise": {defaultPolicy, func(w *world) error {
		backup := w.installRescuedCronJob(4 * gi)
		w.fill(w.Nodes()[0], gi)
		w.setProgram(backup, working(content))
		job := w.StartJob(backup)
		return w.expectWithin(5*time.Minute, "the Job is complete", func() bool { return w.endOf(job) == batchv1.JobComplete })
	}},
	"job-on-a-full-node": {defaultPolicy, func(w *world) error {
		backup := w.installCronJob(4*gi, half)
		w.setProgram(backup, content)
		job := w.StartJob(backup)
		w.run(10 * time.Second)
		w.fill(w.Nodes()[0], 0)
		w.addNode(16 * gi)
		w.starve(backup, working(hungry))
		w.await("the Job ends", func() bool { return w.endOf(job) != "" })
		return cmp.Or(expect(!w.wasEvictedByAgent(backup), "its pod is not evicted"), w.expectToComplete(backup, w.StartJob(backup)))
	}},
	"job-on-a-full-node-after-an-edit-of-cpu": {defaultPolicy, func(w *world) error {
		backup := w.installCronJob(4*gi, half)
		w.setProgram(backup, content)
		w.StartJob(backup)
		w.run(10 * time.Second)
		w.fill(w.Nodes()[0], 0)
		sim.SetResources(backup, sim.Guaranteed(600, gi).Resources())
		require.NoError(w.t, w.commit(flux, backup))
		w.starve(backup, working(hungry))
		return w.expectWithin(time.Minute, "its next pods get more", func() bool { return w.sizeOfNewPod(backup) == sim.Guaranteed(600, 1280*mi) })
	}},
	"job-that-runs-when-a-minimum-ends": {boundsPolicy, func(w *world) error {
		backup := w.installCronJob(16*gi, half)
		w.setProgram(backup, content)
		w.annotate(backup, minMemory, "2Gi")
		w.run(time.Minute)
		w.StartJob(backup)
		w.run(time.Minute)
		w.annotate(backup, minMemory, "")
		w.await("its next pods get less", func() bool { return w.sizeOfNewPod(backup) == half })
		w.run(3 * time.Minute)
		return cmp.Or(expect(!w.wasEvictedByAgent(backup), "its pod is not evicted"), expectSize(w.pods(backup)[0], sim.Guaranteed(500, 2*gi)))
	}},
	"job-with-more-memory-of-its-own": {defaultPolicy, func(w *world) error {
		w.tables.setPast(shop+"/backup", 1, content.CPU, content.Memory)
		backup := w.installCronJob(16*gi, large)
		w.await("its next pods get less", func() bool { return goalOf(sim.Latest(w.Cluster, backup)).size.MemoryLimit < large.MemoryLimit })
		return w.expectJobToKeep(backup, sim.Guaranteed(3000, 8*gi))
	}},
	"job-with-less-memory-of-its-own": {defaultPolicy, func(w *world) error {
		return w.expectJobToKeep(w.installRescuedCronJob(16*gi), sim.Guaranteed(500, 768*mi))
	}},
}

// working returns a program that completes its Job after a minute.
func working(p sim.Program) sim.Program {
	p.Works = time.Minute
	return p
}

// installCronJob installs a CronJob on a new node, and lets it run once.
func (w *world) installCronJob(nodeMemory int64, size sim.Size) *batchv1.CronJob {
	w.addNode(nodeMemory)
	backup := sim.NewCronJob(shop, "backup", sim.NewPodSpec(mainContainer, size))
	w.setProgram(backup, working(content))
	require.NoError(w.t, w.Apply(flux, backup))
	w.run(10 * time.Second)
	job := w.StartJob(backup)
	w.await("its first Job is complete", func() bool { return w.endOf(job) == batchv1.JobComplete })
	w.run(time.Minute)
	return backup
}

// installRescuedCronJob returns a CronJob of half that is hungry, and has been rescued once.
func (w *world) installRescuedCronJob(nodeMemory int64) *batchv1.CronJob {
	backup := w.installCronJob(nodeMemory, half)
	w.starve(backup, working(hungry))
	require.NoError(w.t, w.expectToComplete(backup, w.StartJob(backup)))
	w.run(3 * time.Minute)
	return backup
}

// startByHand starts a Job whose name does not tell its CronJob.
func (w *world) startByHand(cronJob *batchv1.CronJob) *batchv1.Job {
	job := w.NewManualJob(cronJob, cronJob.Name+"-by-hand")
	w.Narrate("a person starts the Job %s", job.Name)
	w.create(job)
	return job
}

func (w *world) endOf(job *batchv1.Job) batchv1.JobConditionType {
	return sim.EndOf(sim.Latest(w.Cluster, job))
}

func (w *world) expectToComplete(cronJob *batchv1.CronJob, job *batchv1.Job) error {
	pods := len(w.records(cronJob, sim.Created)) - len(w.pods(cronJob))
	w.runUntil(15*time.Minute, func() bool { return w.endOf(job) != "" })
	return cmp.Or(expect(w.endOf(job) == batchv1.JobComplete, "the Job is complete"),
		expect(len(w.records(cronJob, sim.Created)) <= pods+1, "it has had one pod"), w.expectNoPodToShrink())
}

func (w *world) expectJobToBeRescued(program sim.Program, start func(*batchv1.CronJob) *batchv1.Job) error {
	backup := w.installCronJob(16*gi, half)
	w.starve(backup, working(program))
	if err := w.expectToComplete(backup, start(backup)); err != nil {
		return err
	}
	w.run(time.Minute)
	kills := len(w.records(backup, sim.Killed))
	err := w.expectToComplete(backup, w.StartJob(backup))
	return cmp.Or(err, expect(len(w.records(backup, sim.Killed)) == kills, "the next Job is not killed"))
}

// expectJobToKeep has a person start a Job with another size than that of its CronJob.
func (w *world) expectJobToKeep(cronJob *batchv1.CronJob, size sim.Size) error {
	w.run(time.Minute)
	w.setProgram(cronJob, content)
	job := w.NewManualJob(cronJob, cronJob.Name+"-by-hand")
	sim.SetResources(job, size.Resources())
	w.create(job)
	w.step()
	return w.expectFor(3*time.Minute, "the Job has its own size", func() bool {
		return slices.ContainsFunc(w.pods(cronJob), func(pod *corev1.Pod) bool { return sizeOf(&pod.Spec) == size })
	})
}
