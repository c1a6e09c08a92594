package simulation

import (
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// theme bends a sequence towards a situation that needs several things at once, and that chance alone would hardly ever bring about. The
// rest of the sequence stays as it was drawn.
type theme func(dice, *sequence)

// themes has nil for the sequences that have none.
var themes = []theme{
	nil, nil, nil, nil, nil, nil, nil, nil,
	themeOfField, themeOfTemplate, themeOfLoans, themeOfLoans, themeOfQuota, themeOfDeferral, themeOfForgery, themeOfForgery, themeOfForgery,
}

// releaseThemes come on top of those, for each seed that is a multiple of seedsPerReleaseTheme. They have dice of their own.
var releaseThemes = []theme{themeOfBadRelease, themeOfBadRelease, themeOfStuckRelease, themeOfJobs}

const seedsPerReleaseTheme = 5

// weave adds events at a random place, one after the other.
func (s *sequence) weave(d dice, events ...event) {
	s.events = slices.Insert(s.events, d.IntN(len(s.events)+1), events...)
}

// themeOfField has a team hand the resources of a custom resource over. A rescue reaches those after ten minutes.
func themeOfField(d dice, s *sequence) {
	pg := drawService(d, postgres, len(s.fleet.nodes))
	pg.replicas, pg.disruption, pg.handsOver = pick[int32](d, 2, 3), pick(d, "rolling", "restart"), true
	s.fleet.services[0] = pg
	s.events = append(s.events, event{wait: 11 * time.Minute, happen: pick(d, drawRelease, drawPodDeletion, drawMode)(d)})
}

// themeOfTemplate has a minimum raise healthy pods on nodes that resize no memory, which leaves only a rollout through the template.
func themeOfTemplate(d dice, s *sequence) {
	db := drawService(d, pick(d, statefulSet, webDeployment), len(s.fleet.nodes))
	db.size, db.disruption, db.handsOver, db.isOversized = equalMemory, pick(d, "rolling", "restart"), true, false
	s.fleet.services[0], s.fleet.kubelet.HasSwap = db, true
	s.fleet.nodes[0].isFilled = false
	s.events[0].wait = pick(d, 5*time.Second, time.Minute, 3*time.Minute)
	s.events = slices.Insert(s.events, 0, event{wait: time.Second, happen: setMinimum(1280 * mi)})
}

// themeOfLoans has a surge, and then a lasting claim on its CPU. A surge shows by throttling, so the service needs a CPU limit.
func themeOfLoans(d dice, s *sequence) {
	s.fleet.services[0].size, s.fleet.services[0].priority, s.fleet.stripsLimits = half, 0, false
	claim := claimLentCPU
	if d.oneIn(3) {
		s.fleet.cpuQuota, claim = pick[int64](d, 700, 2000), drawRelease(d)
	}
	surge := func(r *trial) {
		first := r.services[0]
		first.program.CPU = 4000
		r.setDemand(first.manifest, first.program, first.program.CPU)
	}
	// They come early, because a service that is down or turned off borrows nothing.
	s.events = slices.Insert(s.events, pick(d, 0, 0, 1, 2),
		event{wait: 5 * time.Second, happen: surge}, event{wait: pick(d, 45*time.Second, 90*time.Second), happen: claim})
	s.events = append(s.events, event{wait: 30 * time.Second, happen: drawDemand(d)})
}

// claimLentCPU adds a pod of another team, which fits on the node of the first service only if that returns a part of its loan.
func claimLentCPU(r *trial) {
	for _, pod := range r.pods(r.services[0].manifest) {
		lent := sizeOf(&pod.Spec).CPURequest - r.lastingCPU(r.services[0], pod)
		if node := sim.Get[*corev1.Node](r.Cluster, "", pod.Spec.NodeName); node != nil && lent > 0 {
			free, _ := r.Free(node)
			r.addClaim(node, free+lent/2)
			return
		}
	}
}

// addClaim adds a workload of another team that asks for CPU on a node.
func (w *world) addClaim(node *corev1.Node, millis int64) sim.Object {
	claim := unsized(sim.NewDeployment(elsewhere, "claim", 1, sim.NewPodSpec(mainContainer, sim.Size{CPURequest: millis})))
	claim.Spec.Template.Spec.NodeSelector = onNode(node)
	w.create(claim)
	return claim
}

// themeOfQuota has a minimum raise the healthy pods of a Deployment, whose quota has little more than the room for its next rollout.
func themeOfQuota(d dice, s *sequence) {
	web := drawService(d, webDeployment, len(s.fleet.nodes))
	web.isApart, web.isOversized = false, false
	s.fleet.services[0], s.fleet.quota = web, pick[int64](d, 1200*mi, 1500*mi)
	s.fleet.nodes[0].isFilled = false
	s.events[0].wait = pick(d, 20*time.Second, 5*time.Minute)
	s.events = slices.Insert(s.events, 0,
		event{wait: time.Second, happen: setMinimum(1536 * mi)}, event{wait: pick(d, 5*time.Second, time.Minute), happen: drawRelease(d)})
}

// themeOfDeferral has the kubelets defer all resizes for a while, as they do for pods that the agent does not see.
func themeOfDeferral(d dice, s *sequence) {
	begin := func(r *trial) {
		r.Narrate("the kubelets begin to defer resizes")
		r.Kubelet.Refuse = func(*corev1.Pod) string { return corev1.PodReasonDeferred }
	}
	end := func(r *trial) {
		r.Narrate("the kubelets no longer defer resizes")
		r.Kubelet.Refuse = nil
	}
	s.weave(d, event{wait: time.Second, happen: begin}, event{wait: time.Second, happen: setMinimum(1280 * mi)}, event{wait: 90 * time.Second, happen: end})
}

// themeOfForgery has the team of the first service forge annotations, at times while that has no pods. There is always a second service.
func themeOfForgery(d dice, s *sequence) {
	if len(s.fleet.services) == 1 {
		s.fleet.services = append(s.fleet.services, drawService(d, otherStatefulSet, len(s.fleet.nodes)))
	}
	for range 1 + d.IntN(2) {
		s.weave(d, event{wait: pick(d, time.Second, 20*time.Second), happen: drawForgery(d)})
	}
	if first := s.fleet.services[0]; first.name != postgres && d.oneIn(3) {
		s.weave(d,
			event{wait: 5 * time.Second, happen: scaleTo(0)}, event{wait: 20 * time.Second, happen: drawForgery(d)},
			event{wait: pick(d, 5*time.Second, 90*time.Second), happen: scaleTo(first.replicas)})
	}
}

// themeOfBadRelease has a release of the first service leak, or need more. It may be rolled back or fixed.
func themeOfBadRelease(d dice, s *sequence) {
	program := pick(d, leaksAtStart, leaksAtStart, leaksLater, needing(slowToStart, 2*gi))
	release := func(r *trial) {
		r.Narrate("%s needs %dMi, and runs for %s with less", leakyImage, program.Memory/mi, program.Lasts)
		r.SetProgramOfImage(leakyImage, program)
		r.deploy(r.services[0], func(workload sim.Object) { sim.SetImage(workload, leakyImage) })
	}
	s.weaveRelease(d, release, pick(d, drawPodDeletion, drawStarvation, drawNeighbour)(d))
}

// seedsPerRollbackTheme is how often themeOfRollback takes the place of the release themes.
const seedsPerRollbackTheme = 50

// themeOfRollback begins a sequence with a release that leaks, and rolls that back. The service has been raised by then, and the agent has
// to lower it again. By chance, that happens in only one of some hundred sequences.
func themeOfRollback(d dice, s *sequence) {
	s.fleet.services[0] = serviceTraits{name: webDeployment, replicas: 3, size: half, deployer: pick(d, helm, flux), disruption: "rolling"}
	s.fleet.nodes[0].memory, s.fleet.nodes[0].isFilled = 32*gi, false // The raises need room.
	s.fleet.quota, s.fleet.policyAllows, s.fleet.kubelet.HasSwap = 0, 0, false
	release := func(r *trial) {
		r.SetProgramOfImage(leakyImage, leaksLater)
		r.deploy(r.services[0], func(workload sim.Object) { sim.SetImage(workload, leakyImage) })
	}
	s.events[0].wait = 3 * time.Minute
	s.events = slices.Insert(s.events, 0, event{wait: time.Minute, happen: release}, event{wait: 90 * time.Second, happen: rollBackFirstService})
}

func rollBackFirstService(r *trial) {
	if first := r.services[0]; first.previous != nil && r.commit(first.deployer, first.previous) == nil {
		first.manifest, first.previous = first.previous, first.manifest
	}
}

// themeOfStuckRelease has a release never become ready, mostly with an edit of the memory. Meanwhile the old one comes to need more.
func themeOfStuckRelease(d dice, s *sequence) {
	more := pick[int64](d, 0, -128*mi, 128*mi, gi)
	release := func(r *trial) {
		r.SetProgramOfImage(stuckImage, neverReady)
		r.deploy(r.services[0], func(workload sim.Object) {
			size := sizeOf(&sim.TemplateOf(workload).Spec)
			size.MemoryRequest, size.MemoryLimit = size.MemoryRequest+more, size.MemoryLimit+more
			sim.SetResources(workload, size.Resources())
			sim.SetImage(workload, stuckImage)
		})
	}
	s.weaveRelease(d, release, drawStarvation(d), drawPodDeletion(d))
}

// weaveRelease adds a release of the first service, what happens during it, and mostly its end. That of a StatefulSet may be a canary.
func (s *sequence) weaveRelease(d dice, release func(*trial), meanwhile ...func(*trial)) {
	if first := &s.fleet.services[0]; first.name == statefulSet && d.oneIn(2) {
		first.partition = first.replicas - 1
	}
	fix := func(r *trial) {
		r.deploy(r.services[0], func(workload sim.Object) { sim.SetImage(workload, fixedImage) })
	}
	events := []event{{wait: 20 * time.Second, happen: release}}
	for _, happen := range append(meanwhile, pick(d, rollBackFirstService, rollBackFirstService, fix, func(*trial) {})) {
		events = append(events, event{wait: pick(d, 20*time.Second, 90*time.Second, 3*time.Minute), happen: happen})
	}
	s.weave(d, events...)
}

// themeOfJobs adds a CronJob as the last service. One of its Jobs comes to need more memory, and another one follows.
func themeOfJobs(d dice, s *sequence) {
	s.fleet.services = append(s.fleet.services, serviceTraits{
		name: cronJob, replicas: 1, size: pick(d, half, half, burstable), deployer: flux, disruption: pick(d, "none", "rolling", "restart"),
	})
	s.fleet.nodes[0].left += pick[int64](d, gi, 2*gi)
	program := needing(pick(d, hungry, hungry, lasting(hungry, 55*time.Second), diesAtOnce), pick[int64](d, 1100*mi, 1500*mi))
	starve := onCronJob(func(r *trial, backup *service) {
		backup.program.Memory, backup.program.Lasts = program.Memory, program.Lasts
		r.starve(backup.manifest, backup.program)
	})
	s.weave(d, event{wait: 5 * time.Second, happen: drawJob(d)}, event{wait: pick(d, time.Second, 45*time.Second), happen: starve})
	s.events = append(s.events, event{wait: pick(d, 20*time.Second, 3*time.Minute), happen: drawJob(d)})
}

// drawJob has a Job started by the schedule, or by hand and then at times with a size of its own.
func drawJob(d dice) func(*trial) {
	name, isScheduled, hasOwnSize := fmt.Sprint(cronJob, "-by-hand-", d.IntN(1000), "x"), d.oneIn(2), d.oneIn(2)
	return onCronJob(func(r *trial, backup *service) {
		manifest := backup.manifest.(*batchv1.CronJob)
		if isScheduled {
			r.StartJob(manifest)
			return
		}
		job := r.NewManualJob(manifest, name)
		if hasOwnSize {
			sim.SetResources(job, sim.Guaranteed(500, 896*mi).Resources())
		}
		r.Narrate("a person starts the Job %s", name)
		_ = r.Create(kubectl, job) // Its name may be taken.
	})
}

func onCronJob(happen func(*trial, *service)) func(*trial) {
	return func(r *trial) {
		if last := r.services[len(r.services)-1]; last.name == cronJob {
			happen(r, last)
		}
	}
}

// setMinimum is for the first service.
func setMinimum(memory int64) func(*trial) {
	return func(r *trial) { r.annotate(r.services[0].manifest, minMemory, fmt.Sprint(memory/mi, "Mi")) }
}

// scaleTo is for the first service.
func scaleTo(replicas int32) func(*trial) {
	return func(r *trial) {
		r.deploy(r.services[0], func(workload sim.Object) { sim.SetReplicas(workload, replicas) })
	}
}
