package simulation

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

// This file has what happens in a sequence.

// service is a workload of a sequence, with what its team has done to it.
type service struct {
	serviceTraits

	manifest, previous sim.Object // what Git has, and what it had before the last commit, if there was one
	program            sim.Program
	isHeld             bool
	isForged           bool // its team has forged one of the agent's annotations
	hasLostNote        bool // somebody has removed a note
	losesNotes         bool // an operator removes each note
	answers            answers
}

// event is something that people or programs do. Whatever it leaves to chance has been drawn, and it does nothing if its object is
// missing. So a sequence stays valid, and otherwise the same, when an event is removed.
type event struct {
	wait   time.Duration // before it
	happen func(*trial)
}

// eventKinds draw the events. The first argument of most is a number that chooses a service, a node or a pod.
var eventKinds = []func(dice) func(*trial){
	drawRelease, drawRollback, drawEditOfCPU, drawEditOfMemory, drawScaling, drawPodDeletion, drawDemand, drawHold, drawMode,
	drawDrain, drawCordon, drawLostNode, drawNewNode, drawNeighbour, drawWaitingPod, drawRemovalOfNote,
}

// drawEvents returns events of only a few kinds, since some faults need the same kind twice, or a kind to stay away.
func drawEvents(d dice) (events []event) {
	kinds := []func(dice) func(*trial){drawStarvation}
	for _, i := range d.Perm(len(eventKinds))[:2+d.IntN(3)] {
		kinds = append(kinds, eventKinds[i])
	}
	for range 2 + d.IntN(5) {
		events = append(events, event{happen: pick(d, kinds...)(d)})
	}
	events = slices.Insert(events, d.IntN(2), event{happen: drawStarvation(d)})
	for i := range events {
		events[i].wait = pick(d, time.Second, 5*time.Second, 20*time.Second, 45*time.Second, 90*time.Second, 3*time.Minute)
	}
	return events
}

// onOneOf returns what happens to one of the things that there are at its time.
func onOneOf[T any](d dice, list func(*trial) []T, happen func(*trial, T)) func(*trial) {
	choice := d.IntN(1 << 16)
	return func(r *trial) {
		if all := list(r); len(all) > 0 {
			happen(r, all[choice%len(all)])
		}
	}
}

func onService(d dice, happen func(*trial, *service)) func(*trial) {
	return onOneOf(d, func(r *trial) []*service { return r.services }, happen)
}

func onAnyNode(d dice, happen func(*trial, *corev1.Node)) func(*trial) {
	return onOneOf(d, (*trial).Nodes, happen)
}

func drawStarvation(d dice) func(*trial) {
	leaks := lasting(hungry, 55*time.Second)
	program := needing(pick(d, hungry, hungry, slowToStart, slowToStart, leaks, leaks, diesAtOnce), pick[int64](d, 1100*mi, 1100*mi, 1500*mi))
	return onService(d, func(r *trial, s *service) {
		s.program.Memory, s.program.Starts, s.program.Lasts = program.Memory, program.Starts, program.Lasts
		r.starve(s.manifest, s.program)
	})
}

func drawDemand(d dice) func(*trial) {
	millis := pick[int64](d, 100, 1500, 4000)
	return onService(d, func(r *trial, s *service) {
		s.program.CPU = millis
		r.setDemand(s.manifest, s.program, millis)
	})
}

// deploy applies a change of a manifest. If the deployer meets a conflict, the team gives up.
func (r *trial) deploy(s *service, change func(sim.Object)) {
	changed := s.manifest.DeepCopyObject().(sim.Object)
	change(changed)
	if err := r.commit(s.deployer, changed); err != nil {
		r.Narrate("that fails with a conflict")
		return
	}
	s.manifest, s.previous = changed, s.manifest
}

func drawRelease(d dice) func(*trial) {
	image := fmt.Sprint("image:", 3+d.IntN(97))
	return onService(d, func(r *trial, s *service) { r.deploy(s, func(workload sim.Object) { sim.SetImage(workload, image) }) })
}

// drawRollback has a Deployment rolled back by hand, and any other workload by its deployer.
func drawRollback(d dice) func(*trial) {
	return onService(d, func(r *trial, s *service) {
		if web, ok := s.manifest.(*appsv1.Deployment); ok {
			r.Narrate("a person runs kubectl rollout undo for %s", s.name)
			_ = r.UndoRollout(kubectl, web) // It may have no history.
			return
		}
		if s.previous != nil && r.commit(s.deployer, s.previous) == nil {
			s.manifest, s.previous = s.previous, s.manifest
		}
	})
}

func drawEditOfCPU(d dice) func(*trial) {
	millis := pick[int64](d, 400, 600)
	return onEdit(d, func(size *sim.Size) { size.CPURequest, size.CPULimit = millis, min(size.CPULimit, 1)*millis })
}

func drawEditOfMemory(d dice) func(*trial) {
	limit := pick[int64](d, 896*mi, 1152*mi, 1536*mi)
	return onEdit(d, func(size *sim.Size) {
		size.MemoryRequest, size.MemoryLimit = size.MemoryRequest+limit-size.MemoryLimit, limit
	})
}

func onEdit(d dice, change func(*sim.Size)) func(*trial) {
	return onService(d, func(r *trial, s *service) {
		size := sizeOf(&sim.TemplateOf(s.manifest).Spec)
		change(&size)
		r.deploy(s, func(workload sim.Object) { sim.SetResources(workload, size.Resources()) })
	})
}

func drawScaling(d dice) func(*trial) {
	more := pick[int32](d, -1, 1, 1, 2)
	return onService(d, func(r *trial, s *service) {
		r.deploy(s, func(workload sim.Object) { sim.SetReplicas(workload, min(5, max(1, sim.ReplicasOf(workload)+more))) })
	})
}

func drawPodDeletion(d dice) func(*trial) {
	pods := func(r *trial) []*corev1.Pod { return sim.List[*corev1.Pod](r.Cluster, shop) }
	return onOneOf(d, pods, func(r *trial, pod *corev1.Pod) { r.Delete(kubectl.Manager, pod) })
}

func drawHold(d dice) func(*trial) {
	return onService(d, func(r *trial, s *service) {
		r.api.Serve(synctest.Wait) // Otherwise the call races with what has happened in this second.
		if !s.isHeld && r.recommendation(s.manifest) == nil {
			return // The server has forgotten an operator's service that has no pods.
		}
		if s.isHeld {
			r.release(s.manifest)
		} else {
			r.hold(s.manifest)
		}
		s.isHeld = !s.isHeld
	})
}

func drawMode(d dice) func(*trial) {
	mode := pick(d, "enforce", "up-only", "observe-only", "off")
	return onService(d, func(r *trial, s *service) { r.annotate(s.manifest, modeAnnotation, mode) })
}

func drawDrain(d dice) func(*trial) {
	return onAnyNode(d, func(r *trial, node *corev1.Node) {
		r.Narrate("the node %s is drained", node.Name)
		r.Drain(kubectl.Manager, node)
	})
}

func drawCordon(d dice) func(*trial) {
	return onAnyNode(d, func(r *trial, node *corev1.Node) {
		if node.Spec.Unschedulable {
			r.Narrate("the node %s is uncordoned", node.Name)
			r.Uncordon(node)
			return
		}
		r.Narrate("the node %s is cordoned", node.Name)
		r.Cordon(node)
	})
}

func drawLostNode(d dice) func(*trial) {
	return onAnyNode(d, func(r *trial, node *corev1.Node) {
		if len(r.Nodes()) > 1 {
			r.Narrate("the node %s is lost", node.Name)
			r.LoseNode(node)
		}
	})
}

func drawNewNode(d dice) func(*trial) {
	name, memory := fmt.Sprint("node-", 10+d.IntN(1000)), pick[int64](d, 2*gi, 8*gi)
	return func(r *trial) {
		if r.Create(kubectl, r.NewNode(name, 8000, memory)) == nil {
			r.Narrate("the node %s is added, with %dMi", name, memory/mi)
		}
	}
}

// drawNeighbour has a neighbour fill a node, or leave it.
func drawNeighbour(d dice) func(*trial) {
	return onAnyNode(d, func(r *trial, node *corev1.Node) {
		if neighbour := sim.Get[*appsv1.Deployment](r.Cluster, elsewhere, neighbourOn(node)); neighbour != nil {
			r.Delete(kubectl.Manager, neighbour)
			return
		}
		r.addNeighbour(node, 0)
	})
}

// drawWaitingPod adds a pod of another team, which takes any room that it finds.
func drawWaitingPod(d dice) func(*trial) {
	waiting := unsized(sim.NewDeployment(elsewhere, fmt.Sprint("batch", d.IntN(100)), 1, sim.NewPodSpec(mainContainer, half)))
	return func(r *trial) {
		_ = r.Create(kubectl, waiting) // Its name may be taken.
	}
}
