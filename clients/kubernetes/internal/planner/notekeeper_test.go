package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

func TestPodThatTheWebhookHasMissedGetsTheNotedSizeWithoutHarm(t *testing.T) {
	tenMinutesLater := func(db *service) { db.Step(db.Now().Add(10 * time.Minute)) }
	for name, test := range map[string]struct {
		setup   func(*setup)
		noted   int64
		changes []func(*service)
		memory  int64
	}{
		"more":                                     {nil, 2048, nil, 2048},
		"more, while another is not ready":         {nil, 2048, steps(secondIsUnready), 2048},
		"less":                                     {nil, 512, nil, 512},
		"less, while another is not ready":         {nil, 512, steps(secondIsUnready), 1024},
		"by a restart":                             {restartsForMemory, 2048, steps(tenMinutesLater), 2048},
		"by a restart, right after a change":       {restartsForMemory, 2048, nil, 1024},
		"by a restart that is not allowed":         {restartsForMemory, 2048, steps(tenMinutesLater, allowing(none)), 1024},
		"by a restart, under a budget":             {restartsForMemory, 2048, steps(tenMinutesLater, withBudget("db", 0)), 1024},
		"by a restart, while another is not ready": {restartsForMemory, 2048, steps(tenMinutesLater, allowing(restart), secondIsUnready), 1024},
		"after a person's resize": {nil, 2048, steps(func(db *service) {
			db.Step(db.Now().Add(tick))
			db.resizeByHand(resources(900, 0, 1024, 1024), 0)
			db.resizeByHand(db.template(), 0)
		}), 1024},
		"after another webhook has sized it": {nil, 2048, steps(func(db *service) {
			db.Webhooks = append(db.Webhooks, simcluster.Webhook{Mutate: func(pod *corev1.Pod) { pod.Spec.Containers[0].Resources = resources(500, 0, 1500, 1500) }})
		}), 2048},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), test.setup)
			db.recommend(500, test.noted, rolling)
			db.run(20 * time.Second)
			db.confirm()
			withoutWebhook(db)
			db.drain(0)
			db.do(test.changes...)
			db.run(45 * time.Second)
			require.Equal(t, test.memory, db.memory()[0])
			if test.memory == 1024 && db.pod(0).Generation == 1 {
				require.Contains(t, db.lastWatch.Warning, "does not have the noted size")
			}
		})
	}
}

func TestNewPodIsNotResizedBeforeItHasStarted(t *testing.T) {
	db := newService(t, func(c *setup) { c.initMemory = 100 })
	raised(db)
	withoutWebhook(db)
	db.SetProgram("prod/db-0/init", simcluster.Program{Memory: 200 * mi})
	db.drain(0)
	db.run(30 * time.Second)
	require.EqualValues(t, 1024, memoryOf(asked(db.pod(0))), "the resize would not reach its cgroup")
}

func TestWorkloadThatIsScaledToZeroGetsOnlyANote(t *testing.T) {
	starting := func(db *service) {
		db.restart()
		db.agent.Webhook = planner.WebhookStarting
	}
	for name, test := range map[string]struct {
		setup   func(*setup)
		changes []func(*service)
		next    int64
		outcome planner.Outcome
		reason  string
	}{
		"more":                         {nil, steps(raise), 2048, planner.Done, ""},
		"less":                         {nil, steps(lower), 512, planner.Done, ""},
		"more than any node has":       {onNodes(1500), steps(raise), 1024, planner.Refuse, "no suitable node"},
		"more than the quota has":      {withQuota(1500), steps(raise), 1500, planner.Refuse, "ResourceQuota team"},
		"no webhook":                   {nil, steps(withoutWebhook, raise), 1024, planner.Refuse, "only the admission webhook"},
		"one that is starting":         {nil, steps(starting, raise), 1024, planner.Wait, "not registered yet"},
		"one that does not start":      {nil, steps(func(db *service) { db.agent.Webhook = planner.WebhookStarting }, raise), 1024, planner.Refuse, "only the admission webhook"},
		"a new agent without one":      {nil, steps(starting, withoutWebhook, raise), 1024, planner.Refuse, "only the admission webhook"},
		"a dry run":                    {nil, steps(withoutWebhook, func(db *service) { db.agent.DryRun = true }, raise), 2048, planner.Done, ""},
		"an operator's":                {ofKind(postgres), steps(raise), 1024, planner.Refuse, "it is resized once it has pods"},
		"a paused operator's":          {ofKind(postgres), steps(func(db *service) { db.annotate("cnpg.io/hibernation", "on") }, raise), 1024, planner.Wait, "is paused"},
		"an autoscaler by utilization": {autoscaled(0, 9), steps(func(db *service) { db.recommend(900, 1024, none) }), 1024, planner.Refuse, "scales by the utilization"},
		"a person has raised it since": {nil, steps(lower, func(db *service) { db.setTemplate(resources(500, 0, 1500, 1500)) }), 1500, planner.Refuse, "that were evaluated"},
		"it was evaluated with pods":   {nil, steps(raise, func(db *service) { db.recommendation.Current.Replicas = 2 }), 1024, planner.Refuse, "since it was evaluated"},
		"less than a setting needs":    {ofKind(mongo), steps(lower), 1024, planner.Refuse, "the operator derives"},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(0), test.setup)
			db.do(test.changes...)
			db.run(10 * time.Second)
			require.Equal(t, test.next, db.nextMemory())
			require.Equal(t, test.outcome, db.last.Outcome, db.last.Reason)
			require.Contains(t, db.last.Reason, test.reason)
			require.Zero(t, db.countReplicas()+db.templateChanges())
		})
	}
}

func TestReportedSizeIsTheSmallestThatIsNotAboutToGrow(t *testing.T) {
	db := newService(t)
	raised(db)
	withoutWebhook(db)
	db.drain(0)
	db.Step(db.Now().Add(tick))
	snapshot := db.snapshot(byEvent)
	require.EqualValues(t, 2048*mi, planner.SmallestSize(snapshot).GetMemoryBytes())
	snapshot.Agent = planner.Agent{} // This one does not look after new pods.
	require.EqualValues(t, 1024*mi, planner.SmallestSize(snapshot).GetMemoryBytes())
	db.scale(0)
	require.Nil(t, planner.SmallestSize(db.snapshot(byEvent)))
}

func TestCronJobGetsOnlyANote(t *testing.T) {
	job := &batchv1.CronJob{}
	job.Spec.JobTemplate.Spec.Template.Spec = simcluster.NewPodSpec(container, simcluster.Guaranteed(500, 1024*mi))
	for name, test := range map[string]struct {
		container string
		webhook   planner.Webhook
		reason    string
	}{
		"with the webhook":      {container, planner.WebhookRegistered, "noted the size of its next pods"},
		"without it":            {container, planner.NoWebhook, "set the size in its jobTemplate"},
		"an injected container": {sidecar, planner.WebhookRegistered, "is not in its template"},
	} {
		r := &tidemarkv1.Recommendation{
			Current: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1024 * mi, Replicas: 1}, Target: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 2048 * mi, Replicas: 1},
		}
		snapshot := &planner.Snapshot{
			Service:  planner.Service{Workload: pods.NewWorkload(job), Container: test.container, Recommendation: r},
			Admitted: r, Agent: planner.Agent{Webhook: test.webhook}, Constraints: &planner.Constraints{},
		}
		require.True(t, snapshot.HasContainer(), name)
		require.Contains(t, planner.Next(snapshot, time.Time{}).Reason, test.reason, name)
	}
}

func TestInjectedContainerGetsItsNotedSizeInNewPods(t *testing.T) {
	db := newService(t, injecting, withReplicas(1))
	proxy := db.follow(sidecar)
	require.True(t, proxy.snapshot(byAdmission).HasContainer())
	require.False(t, db.follow("other").snapshot(byAdmission).HasContainer())
	proxy.recommend(100, 256, none)
	db.run(15 * time.Second)
	db.drain(0)
	db.Step(db.Now().Add(tick))
	require.EqualValues(t, 256, memoryOf(db.pod(0).Spec.Containers[1].Resources))
}

func TestNewPodsGetAScaleDownOnlyOnceAllPodsHaveIt(t *testing.T) {
	db := newService(t, restartsForMemory)
	db.editPod(2, func(pod *corev1.Pod) { pod.Annotations = map[string]string{"karpenter.sh/do-not-disrupt": "true"} })
	lower(db)
	db.run(30 * time.Second)
	require.Equal(t, []int64{512, 512, 1024}, db.memory())
	require.EqualValues(t, 1024, db.nextMemory())
}

func TestNewPodGetsNoRequestAboveALimitThatWasAddedToIt(t *testing.T) {
	db := newService(t, withReplicas(1))
	db.change(900, 1024)
	gets := note.Admit(db.describe(), &corev1.Container{Name: container, Resources: resources(500, 600, 1024, 1024)}, db.Now())
	require.Equal(t, cpu{900, 900}, cpuIn(gets), "the API server would refuse the pod")
}
