package planner_test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/planner"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	off         = tidemarkv1.Mode_MODE_OFF
	observeOnly = tidemarkv1.Mode_MODE_OBSERVE_ONLY
)

// rescuedFromTheTemplate leaves all pods with 1280 MiB, of which they need 1100, and a recommendation that changes nothing.
func rescuedFromTheTemplate(db *service) {
	db.rescue(everyReplica, 1100, 1280, none)
	db.run(time.Minute)
	db.confirm()
	db.recommendation.KilledMemoryBytes = 1024 * mi
}

func inMode(mode tidemarkv1.Mode) func(*service) {
	return func(db *service) { db.recommendation.Modes = &tidemarkv1.Modes{Cpu: mode, Memory: mode} }
}

func committing(has corev1.ResourceRequirements) func(*service) {
	return func(db *service) { db.setTemplate(has) }
}

func TestPodThatIsKilledBelowItsServicesMemoryGetsThat(t *testing.T) {
	tooSmall := committing(resources(500, 0, 900, 900))
	for _, kind := range []string{pods.StatefulSet, pods.Deployment, pods.DaemonSet, postgres} {
		for name, changes := range map[string][]func(*service){
			"a rollback":                  steps(removeNote, (*service).release),
			"a smaller template":          steps(tooSmall),
			"one that is Guaranteed":      steps(committing(resources(500, 500, 900, 900))),
			"a commit of the CPU":         steps(committing(resources(400, 0, 1024, 1024))),
			"a smaller template, on hold": steps((*service).hold, tooSmall),
			"no webhook":                  steps(withoutWebhook, tooSmall),
			"a new agent":                 steps(tooSmall, func(db *service) { db.restart() }),
		} {
			t.Run(kind+" after "+name, func(t *testing.T) {
				db := newService(t, ofKind(kind), withReplicas(2), onNodes(8192, 8192))
				rescuedFromTheTemplate(db)
				db.do(changes...)
				db.run(2 * time.Minute)
				require.True(t, db.runs())
				require.Equal(t, []int64{1280, 1280}, db.memory())
				require.EqualValues(t, 1280, db.nextMemory())
				require.Equal(t, cpuIn(db.template()), db.nextCPU())
				require.Zero(t, db.evictions())
				db.requireNoWrites(time.Minute)
			})
		}
	}
}

func TestKilledPodGetsItsServicesLimitInItsOwnQoSClass(t *testing.T) {
	guaranteed, burstable := resources(500, 500, 1280, 1280), resources(500, 500, 600, 1280)
	for name, test := range map[string]struct{ before, commit, after corev1.ResourceRequirements }{
		"only the limit has fallen": {burstable, resources(500, 500, 600, 1024), burstable},
		"it has become Guaranteed":  {burstable, resources(500, 500, 1024, 1024), guaranteed},
		"it has become Burstable":   {guaranteed, resources(500, 500, 600, 1024), burstable},
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2), sized(test.before))
			db.need(everyReplica, 1100)
			db.change(500, memoryOf(test.before))
			db.setTemplate(test.commit)
			db.run(time.Minute)
			require.True(t, db.runs())
			require.Equal(t, pods.SizeOf(test.after), pods.SizeOf(granted(db.pod(0))))
		})
	}
}

func TestKilledPodIsNotRaisedWhereThatIsSomebodyElsesBusiness(t *testing.T) {
	for name, change := range map[string]func(*service){
		"it is only observed": inMode(observeOnly),
		"it is off":           inMode(off),
		"a VPA resizes it":    reading(func(known *planner.Constraints) { known.Vertical = &kube.Autoscaler{Name: "vpa"} }),
		"the agent is paused": pausedBy(agent.PausedByToggle),
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2))
			db.need(everyReplica, 1000)
			db.change(500, 1024)
			db.do(change, committing(resources(500, 0, 900, 900)))
			db.run(time.Minute)
			require.False(t, db.runs())
			require.Empty(t, db.writes)
		})
	}
}

func TestResourceThatAPersonCommitsIsTheirsUntilAPodIsKilled(t *testing.T) {
	db := newService(t, withReplicas(2))
	db.change(900, 1280)
	db.recommendation.KilledMemoryBytes = 1024 * mi
	db.setTemplate(resources(500, 0, 1000, 1000))
	db.run(time.Minute)
	require.Equal(t, []int64{1000, 1000}, db.memory())
	db.requireCPU(cpu{900})
}

func TestRescueInARolloutLeavesTheCommittedCPUAlone(t *testing.T) {
	db := newService(t, withReplicas(2), onDelete, owned)
	r := db.recommend(500, 1280, none)
	db.isApplying = false
	db.setTemplate(resources(300, 0, 1024, 1024))
	db.drain(1)
	db.run(10 * time.Second)
	db.setRecommendation(r)
	db.run(30 * time.Second)
	require.Equal(t, []int64{1280, 1280}, db.memory())
	require.Equal(t, cpu{300}, cpuOf(db.pod(1)))
	require.Equal(t, cpu{300}, db.nextCPU())
}

func TestRemovedNoteCostsNoRescueAlsoIfAllPodsAreNew(t *testing.T) {
	db := newService(t, withReplicas(1))
	rescuedFromTheTemplate(db)
	db.drain(0)
	db.run(15 * time.Second)
	removeNote(db)
	db.run(tick)
	require.EqualValues(t, 1280, db.nextMemory())
}

func TestOffGivesAllPodsTheTemplateAndRestartsNothing(t *testing.T) {
	db := newService(t, withReplicas(1))
	db.change(300, 512)
	db.recommendation.Modes = &tidemarkv1.Modes{Memory: off}
	db.run(15 * time.Second)
	require.EqualValues(t, 1024, db.nextMemory())
	require.Equal(t, cpu{300}, db.nextCPU(), "each resource has its own mode")

	inMode(off)(db)
	db.run(15 * time.Second)
	require.Zero(t, db.disruptions())
	require.Equal(t, pods.SizeOf(db.template()), pods.SizeOf(granted(db.pod(0))))
	require.Empty(t, note.Containers(db.describe()))
	require.False(t, db.hasSaid("OOM-killed"))
}

func TestPodThatIsKilledWithOurScaleDownGetsItsTemplateBackInEveryMode(t *testing.T) {
	for _, mode := range []tidemarkv1.Mode{off, observeOnly} {
		for name, change := range map[string]func(*service){"resized": nil, "admitted": func(db *service) { db.drain(0) }} {
			t.Run(mode.String()+" "+name, func(t *testing.T) {
				db := newService(t, withReplicas(2))
				db.change(500, 512)
				db.do(change)
				db.run(15 * time.Second)
				inMode(mode)(db)
				db.run(15 * time.Second)
				db.restart()
				db.need(0, 800)
				db.run(30 * time.Second)
				require.EqualValues(t, 1024, db.memory()[0])
				require.EqualValues(t, 1024, db.nextMemory())
			})
		}
	}
}

func TestHoldWithdrawsASizeThatNoPodHasHad(t *testing.T) {
	db := onFullNode(t, withoutRoom, withoutSight)
	db.recommend(500, 2048, none)
	db.run(15 * time.Second)
	require.EqualValues(t, 2048, db.nextMemory())
	db.hold()
	db.run(15 * time.Second)
	require.EqualValues(t, 1024, db.nextMemory())
	require.EqualValues(t, 1024, memoryOf(asked(db.pod(0))))
	db.requireNoWrites(time.Minute)
}

func TestScaleDownEndsTheSameAfterARestartOfTheAgent(t *testing.T) {
	for name, memory := range map[string]int64{"it is confirmed": 512, "it is withdrawn": 1024} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(2))
			lower(db)
			db.within(time.Minute, func() bool { return memoryOf(asked(db.pod(0))) == 512 && memoryOf(asked(db.pod(1))) == memory })
			db.restart()
			db.recommend(500, memory, none)
			db.confirm()
			db.run(30 * time.Second)
			require.Equal(t, []int64{memory, memory}, db.memory())
			require.Equal(t, memory, db.nextMemory())
		})
	}
}

func TestMovesStayCountedAfterARestartOfTheAgent(t *testing.T) {
	db := onFullNode(t, onNodes(1024, 1280, 1600, 2000, 2500, 3125))
	db.server = &server{service: db, disruption: rolling}
	db.need(0, 3000)
	db.run(3 * time.Minute)
	db.restart()
	db.run(3 * time.Minute)
	require.Equal(t, 3, db.evictions())
}

func TestPodThatALaterPolicyRefusesStartsWithAsMuchAsIsAdmitted(t *testing.T) {
	for _, kind := range []string{pods.StatefulSet, pods.Deployment, pods.DaemonSet, postgres} {
		for name, test := range map[string]struct{ earlier, size, least, most, start, fallback int64 }{
			"a raise":                           {1100, 2048, 0, 1536, 1536, 1100},
			"two raises that are both too much": {1800, 2048, 0, 1536, 1536, 1024},
			"a scale-down":                      {1024, 512, 768, 9000, 768, 1024},
		} {
			t.Run(kind+" after "+name, func(t *testing.T) {
				db := newService(t, ofKind(kind), withReplicas(1))
				db.change(500, test.earlier)
				db.drain(0)
				db.run(15 * time.Second)
				db.change(500, test.size)
				db.run(15 * time.Second)
				db.refusePods("rule 7", func(pod *corev1.Pod) bool {
					return memoryOf(asked(pod)) < test.least || memoryOf(asked(pod)) > test.most
				})
				db.drain(0)
				db.run(45 * time.Second)
				if kind == postgres { // Without a pod, the agent has nothing to ask with, and tries one earlier size after the other.
					test.start = test.fallback
					db.run(30 * time.Second)
				}
				require.Equal(t, []int64{test.start}, db.memory())
				require.Equal(t, test.start, db.nextMemory())
				require.Contains(t, db.lastWatch.Problem+db.lastWatch.Warning, "rule 7")
				db.requireNoWrites(time.Minute)
			})
		}
	}
}

func TestSizeStaysIfItIsNotWhyPodsAreRefused(t *testing.T) {
	db := newService(t, withReplicas(2))
	raised(db)
	db.refusePods("no root", anyPod)
	db.drain(0)
	db.requireNoWrites(70 * time.Second)
	require.EqualValues(t, 2048, db.nextMemory())
	require.Contains(t, db.lastWatch.Problem, "no root")

	db.AdmissionPolicies = nil
	db.refusePods("too large", func(pod *corev1.Pod) bool { return memoryOf(asked(pod)) > 1200 })
	db.within(2*time.Minute, db.runs) // The first cause has hidden this one.
}

func TestWorkloadWithoutANoteIsNamedIfItLacksAPod(t *testing.T) {
	db := newService(t)
	db.change(500, 1024)
	db.refusePods("no root", anyPod)
	db.drain(0)
	db.run(40 * time.Second)
	require.Contains(t, db.lastWatch.Warning, "no root")
	require.Empty(t, db.writes)
}

func TestHealthyPodDoesNotShrinkForASiblingToASizeThatWasKilled(t *testing.T) {
	db := newService(t, withReplicas(2))
	rescuedFromTheTemplate(db)
	db.drain(1)
	db.run(15 * time.Second)
	db.setNodeMemory(0, 2100)
	db.drain(0)
	db.run(3 * time.Minute)
	require.False(t, db.hasSaid("took back"))
}

// nextUnderMinimum is planner.Next for a policy that refuses new pods with less than some memory.
func nextUnderMinimum(snapshot *planner.Snapshot, now time.Time, least int64) planner.Decision {
	for {
		action := planner.Next(snapshot, now)
		if len(action.Questions) == 0 {
			return action
		}
		for _, q := range action.Questions {
			answer := dryrun.Answer{Size: q.To}
			if q.To[pods.Memory].Request < least {
				answer = dryrun.Answer{Size: q.From, Refusal: "rule 7", IsUnknown: q.From[pods.Memory].Request < least}
			}
			snapshot.Answers = append(snapshot.Answers, planner.AnsweredQuestion{Question: q, Answer: answer})
		}
	}
}

func TestNextPodsOfACronJobFollowTheSameRules(t *testing.T) {
	now := time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)
	refusal := corev1.Event{InvolvedObject: corev1.ObjectReference{Kind: pods.Job, Name: "report-1", UID: "job"}, Message: "rule 7"}
	for name, test := range map[string]struct {
		mode   tidemarkv1.Mode
		killed int64
		events []corev1.Event
		next   int64
	}{
		"its Job is suspended":          {next: 512},
		"its pod is refused":            {events: []corev1.Event{refusal}, next: 1024},
		"it is off":                     {mode: off, next: 1024},
		"it is observed":                {mode: observeOnly, next: 512},
		"it is observed, and is killed": {mode: observeOnly, killed: 512 * mi, next: 1024},
	} {
		job := &batchv1.CronJob{Status: batchv1.CronJobStatus{Active: []corev1.ObjectReference{{Name: "report-1"}}}}
		spec := &job.Spec.JobTemplate.Spec.Template.Spec
		*spec = simcluster.NewPodSpec(container, simcluster.Guaranteed(500, 1024*mi))
		store := func(stored *kube.Note) {
			text, err := json.Marshal(stored)
			require.NoError(t, err)
			job.Annotations = map[string]string{kube.NotePrefix + container: string(text)}
		}
		store(&kube.Note{Size: resources(500, 500, 512, 512), Template: spec.Containers[0].Resources})
		r := &tidemarkv1.Recommendation{Modes: &tidemarkv1.Modes{Memory: test.mode}, KilledMemoryBytes: test.killed}
		snapshot := &planner.Snapshot{
			Service: planner.Service{Workload: pods.NewWorkload(job), Container: container, Recommendation: r},
			Agent:   planner.Agent{Started: now, Webhook: planner.WebhookRegistered}, Constraints: &planner.Constraints{FailedCreates: test.events},
		}
		snapshot.History = planner.Next(snapshot, now).History
		for _, later := range []time.Duration{time.Minute, 2 * time.Minute} { // Its Job does not try again meanwhile.
			for _, write := range nextUnderMinimum(snapshot, now.Add(later), 1024*mi).Writes {
				store(write.(planner.SetNote).Note)
			}
			snapshot.Workload = pods.NewWorkload(job)
		}
		require.Equal(t, test.next, memoryOf(note.Admit(pods.NewWorkload(job), &spec.Containers[0], now)), name)
	}
}

func TestNoteAppliesWhateverAnotherWebhookHasMadeOfThePod(t *testing.T) {
	db := newService(t, withReplicas(1), sized(resources(500, 500, 1024, 1024)))
	db.change(300, 512)
	for name, test := range map[string]struct{ has, gets corev1.ResourceRequirements }{
		"no CPU limit":     {resources(500, 0, 1024, 1024), resources(300, 0, 512, 512)},
		"no CPU at all":    {resources(0, 0, 1024, 1024), resources(0, 0, 512, 512)},
		"a larger request": {resources(600, 600, 1100, 1100), resources(300, 300, 512, 512)},
	} {
		gets := note.Admit(db.describe(), &corev1.Container{Name: container, Resources: test.has}, db.Now())
		require.Equal(t, pods.SizeOf(test.gets), pods.SizeOf(gets), name)
	}
	pod := withSize(db.pod(0), db.template())
	pod.Annotations = map[string]string{"vpaUpdates": "container 0: memory request"}
	note.AdmitPod(db.describe(), pod, nil, db.Now())
	require.EqualValues(t, 1024, memoryOf(asked(pod)), "a VPA would evict it")
}

func TestScaleDownStopsAtThePodThatItKills(t *testing.T) {
	db := newService(t, withReplicas(5))
	lower(db)
	db.within(time.Minute, func() bool { return memoryOf(granted(db.pod(0))) == 512 })
	db.need(0, 800)
	db.run(2 * time.Minute)
	require.Equal(t, []int64{1024, 512, 1024, 1024, 1024}, db.memory(), "only the second was under way")
}

func TestRequestOfZeroIsNoEdit(t *testing.T) {
	db := newService(t, sized(resources(500, 1000, 1024, 1024)), withReplicas(1), owned)
	db.edit(func(object simcluster.Object) {
		simcluster.TemplateOf(object).Spec.Containers[0].Resources.Requests[corev1.ResourceMemory] = *pods.Memory.Quantity(0)
	})
	db.run(time.Minute)
	rescuedFromTheTemplate(db)
	db.requireNoWrites(time.Minute)
	require.EqualValues(t, 1280, db.nextMemory())
}

func TestRefusedPodGetsTheTemplateAlsoIfOneResourceIsOff(t *testing.T) {
	for name, refuse := range map[string]func(*service){
		"a policy": func(db *service) {
			db.refusePods("rule 7", func(pod *corev1.Pod) bool { return cpuIn(asked(pod))[0] > 600 })
		},
		"a quota": func(db *service) { db.setQuota("prod", simcluster.Size{CPURequest: 600}) },
	} {
		t.Run(name, func(t *testing.T) {
			db := newService(t, withReplicas(1))
			db.change(900, 512)
			db.drain(0)
			db.run(15 * time.Second)
			db.recommendation.Modes = &tidemarkv1.Modes{Memory: off}
			db.run(15 * time.Second)
			refuse(db)
			db.drain(0)
			db.run(time.Minute)
			require.True(t, db.runs())
		})
	}
}

func TestPodThatCannotCatchUpCostsNewPodsNothing(t *testing.T) {
	db := newService(t, owned)
	raised(db)
	withoutWebhook(db)
	db.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonInfeasible }
	db.drain(0)
	db.run(time.Minute)
	require.EqualValues(t, 2048, db.nextMemory())
	db.requireNoWrites(time.Minute)
}

func TestSuccessorOfAPodThatWasKilledBelowItsTemplateStartsWithThatMemory(t *testing.T) {
	db := newService(t)
	db.Webhooks = slices.Insert(db.Webhooks, 0, unseenByDryRuns(resources(500, 0, 512, 512)))
	db.recommend(500, 1024, none)
	db.run(tick)
	db.need(everyReplica, 800)
	db.drain(0)
	db.run(30 * time.Second)
	db.drain(0)
	db.Step(db.Now().Add(tick))
	require.EqualValues(t, 1024, memoryOf(asked(db.pod(0))))

	db.do(inMode(tidemarkv1.Mode_MODE_OFF))
	db.run(tick)
	db.drain(0)
	db.Step(db.Now().Add(tick))
	require.EqualValues(t, 512, memoryOf(asked(db.pod(0))))
}

func TestKilledPodIsLeftAloneIfThePolicyOnlyObserves(t *testing.T) {
	db := newService(t)
	db.recommend(500, 1024, none)
	db.run(tick)
	db.recommendation.Modes = &tidemarkv1.Modes{Cpu: tidemarkv1.Mode_MODE_OBSERVE_ONLY, Memory: tidemarkv1.Mode_MODE_OBSERVE_ONLY}
	db.need(everyReplica, 800)
	db.setTemplate(resources(500, 0, 512, 512))
	db.run(time.Minute)
	require.Empty(t, db.resized())
}
