package planner

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

// facts is what all parts of the planner know about one service (a container of a workload) during one call of Next, the planner's entry
// point. Next first completes the facts. It then runs the phases, which are the parts of the decision, such as growing pods or updating the
// note. The phases only read the facts. What a phase finds out goes into the field found, or into the replica that it is about.
//
// The planner makes no requests itself. If a method such as requireConstraints lacks something, it records the need in found, and returns
// an empty value. The agent then discards the decision, reads what was missing, and calls Next again.
//
// The facts have several sizes. Suppose that the pods have 1Gi, and Tidemark's server asks for 2Gi:
//
//   - current is the size that the server has observed, 1Gi.
//   - serverTarget is what the server asks for, 2Gi.
//   - target is the part of that which the agent works towards. It is usually the same.
//   - nextSize is what a new pod gets at this moment. It stays 1Gi until the agent has written the raise into the note.
//
// None of these includes extra CPU, which a pod has only for a surge of load (temporary CPU) or for its start (a boost).
type facts struct {
	*Snapshot // what the agent has read from the cluster, and the recommendation of Tidemark's server

	now  time.Time
	note note.Note  // the agent's annotation on the workload, with the size for new pods
	set  *pods.Set  // the workload with its pods
	pods []*replica // the replicas of the set, in the same order

	// hasActiveChange says that the agent is applying a recommendation's target. The change has passed the agent's rate limit, the server
	// still asks for it or has seen it made, and the agent has neither finished nor refused it yet.
	hasActiveChange bool

	current, serverTarget pods.Size  // the recommendation's current size and its target
	target                pods.Size  // the server's target without the resources that must stay as they are
	unapplied             *Action    // why the target is less than was recommended
	replicas              int32      // how many replicas the workload should have
	field                 *sizeField // the field of a custom resource through which the change is made, or nil
	whyInPlace            string     // why the change is not made through such a field

	temporary    temporaryCPU // the CPU for a surge of load, which Recommendation, current and target leave out
	seesExtraCPU bool         // the sizes of the pods include temporary CPU and boosts; see withExtraCPU
	isBorrowing  bool         // the CPU that is being fitted is only temporary CPU or a startup boost

	keptRoom      []room.KeptRoom // the room on nodes for the pod that replaces an evicted one
	cachedLedger  *room.Ledger    // the result of ledger, once it has been called
	cachedAccount *room.Account   // the result of account, once it has been called

	missingSince time.Time        // since when the workload has had fewer pods than it should, or zero
	awaited      awaitedSuccessor // the last eviction, while the evicted pod's replacement has no node

	found *findings // what the phases have noticed; conclude copies it into the Decision
}

// maintainsPods reports whether the agent also acts on the service's pods between changes, for example to replace a pod that keeps being
// OOM-killed. An agent that is only called to apply recommendations does not, and neither does a dry run. The service must have a
// recommendation, or have just opted out (IsLeaving), so that the agent undoes its changes.
func (fs *facts) maintainsPods() bool {
	return fs.Agent.watches() && !fs.Agent.DryRun && (fs.Recommendation != nil || fs.IsLeaving)
}

// isChanging reports whether this step may begin a lasting change: an active change that is more than extra CPU for a surge of load.
func (fs *facts) isChanging() bool { return fs.hasActiveChange && !fs.temporary.isOnlyChange }

// isResizingInPlace reports whether a lasting change is applied to the pods directly, and not through a custom resource.
func (fs *facts) isResizingInPlace() bool { return fs.isChanging() && fs.field == nil }

// isStarting reports whether the agent has only just started, and so may not have all recommendations yet.
func (fs *facts) isStarting() bool { return fs.Agent.IsStarting(fs.now) }

// requireConstraints returns the quotas, nodes and other objects that the agent reads only on demand. If the snapshot is from the caches
// and lacks them, it returns empty constraints, and makes the agent read them and call Next again.
func (fs *facts) requireConstraints() *Constraints {
	fs.found.needsConstraints = fs.Constraints == nil
	return cmp.Or(fs.Constraints, &Constraints{})
}

// ledger returns what is free on nodes and under quotas. Like requireConstraints, it makes the agent call Next again if the snapshot is
// from the caches.
func (fs *facts) ledger() *room.Ledger {
	known := fs.requireConstraints()
	if fs.cachedLedger == nil {
		fs.cachedLedger = room.NewLedger(room.Inventory{
			Nodes: known.Nodes, Quotas: known.Quotas, Neighbours: known.Neighbours, SeesAllPods: known.SeesAllPods, Kept: slices.Concat(known.Kept, fs.keptRoom),
			Departed: known.Departed,
		}, fs.set)
	}
	return fs.cachedLedger
}

// account returns the part of the ledger that the service can use: the quotas of its pods, and the nodes on which they run.
func (fs *facts) account() *room.Account {
	if fs.cachedAccount == nil {
		fs.cachedAccount = fs.ledger().Account(fs.sampleNewPod().Replica)
	}
	return fs.cachedAccount
}

func (fs *facts) since(t time.Time) time.Duration { return fs.now.Sub(t) }

// pollSince returns how long to wait before the next look at something that began at t. The delay grows with the time since then.
func (fs *facts) pollSince(t time.Time) time.Duration {
	return min(BlockedInterval, max(PollInterval, fs.since(t)/4))
}

// revisitAfter makes the agent call Next again after a delay at the latest, even if no event arrives.
func (fs *facts) revisitAfter(delay time.Duration) { fs.found.revisit = min(fs.found.revisit, delay) }

// findPod returns the first pod that matches, or nil.
func (fs *facts) findPod(matches func(*replica) bool) *replica {
	if i := slices.IndexFunc(fs.pods, matches); i >= 0 {
		return fs.pods[i]
	}
	return nil
}

func (fs *facts) allPods(matches func(*replica) bool) bool {
	return fs.findPod(func(pod *replica) bool { return !matches(pod) }) == nil
}

// firstAction returns the first action that decide returns for a pod. It skips actions that the API server has rejected, so that one pod
// does not hold up the others.
func (fs *facts) firstAction(decide func(*replica) *Action) *Action {
	for _, pod := range fs.pods {
		if action := fs.unlessRejected(decide(pod)); action != nil {
			return action
		}
	}
	return nil
}

// unlessRejected returns the action, or nil if the API server has rejected it or would not admit it. The reason goes into the findings.
func (fs *facts) unlessRejected(action *Action) *Action {
	if err := action.Rejection(fs.Rejections); err != nil {
		fs.found.addObstacle(err.Error())
		return nil
	}
	if obstacle := fs.checkWritesAdmitted(action); obstacle != nil {
		fs.found.addObstacle(obstacle.Reason)
		if obstacle.Outcome == Wait {
			fs.found.lateAnswer = obstacle
		}
		return nil
	}
	return action
}

// sampleNewPod returns a pod like the next one that the workload creates. It is based on an existing pod if there is one, because the
// template does not show injected sidecars.
func (fs *facts) sampleNewPod() *replica {
	if len(fs.pods) > 0 {
		return fs.successor(fs.pods[0])
	}
	// The workload has no pods, and a webhook injects the container, so only its name is known.
	if fs.set.Declared() == nil {
		return newReplica(pods.NewReplica(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: fs.Container}}}}, fs.Container))
	}
	return fs.successor(newReplica(pods.NewReplica(&corev1.Pod{Spec: fs.Workload.Template.Spec}, fs.Container)))
}

// findField returns the field of a custom resource that sets the service's size, or a refusal if that field cannot be read. Both results
// are nil if there is no such field.
func (fs *facts) findField() (*sizeField, *Action) {
	o := fs.Workload.Operated
	switch {
	case o != nil && o.Err != nil:
		return nil, refuseUnreadable(o.Err)
	case o == nil || o.SizeFields[fs.Container] == nil:
		return nil, nil
	}
	declared, err := o.SizeFields[fs.Container].Resources()
	if err != nil {
		return nil, refuse("%v", err)
	}
	return &sizeField{Field: o.SizeFields[fs.Container], declared: declared, last: note.ReadFieldChange(o, o.SizeFields[fs.Container])}, nil
}

// hasWholeCores reports whether the kubelet's static CPU manager may have given the container exclusive cores, which it would lose with a
// fractional request. The server knows whether the container has such cores, and rounds its targets. The agent does not know, so it keeps
// the cores whole wherever it chooses an amount itself: when it cuts a target, and for a boost.
func (fs *facts) hasWholeCores() bool {
	return fs.sampleNewPod().Size[pods.CPU].Request%pods.Core == 0 && fs.sampleNewPod().IsGuaranteed()
}

// unit returns the step to which an amount is rounded when a constraint cuts it.
func (fs *facts) unit(r pods.Resource) int64 {
	switch {
	case r == pods.Memory:
		return 1 << 20
	case fs.hasWholeCores() && !fs.seesExtraCPU: // A kubelet that has pinned the cores grants no extra CPU at all.
		return pods.Core
	default:
		return 1
	}
}

// fieldSize returns the size in a custom resource's field. Amounts that the field leaves out are taken from the pods, which got them from a
// default.
func (fs *facts) fieldSize(f *sizeField) pods.Size {
	var defaults pods.Size
	if len(fs.pods) > 0 {
		defaults = fs.pods[0].Size.Resized(fs.current)
	}
	return defaults.Overlaid(pods.SizeOf(f.declared))
}

// isOwnRollout reports whether the last change of the template was the agent's, for this container.
func (fs *facts) isOwnRollout() bool {
	// own and others are the times of the last change by the agent and by anybody else. sizeAnnotation has the size that the agent last
	// wrote into the template.
	own, _, others := fs.Workload.LastChanges("template", sizeAnnotation)
	declared := fs.set.Declared()
	if own.Before(others) || declared == nil {
		return false
	}
	return sizeText(pods.SizeOf(declared.Resources)) == fs.Workload.Annotations[sizeAnnotation]
}

// mayHaveEarlierPods reports whether a pod may still have its amount of a resource from an earlier template. Not every operator says which
// pods are outdated, so for a custom workload any pod that differs from the template counts.
func (fs *facts) mayHaveEarlierPods(r pods.Resource) bool {
	if !fs.set.HasOutdatedPods() && !fs.Workload.IsCustom() {
		return false
	}
	declared := fs.note.Template()[r]
	return fs.findPod(func(pod *replica) bool { return pod.Size[r].MovedTo(declared) != pod.Size[r] }) != nil
}

// nextSize returns what the container gets in a new pod at the moment.
func (fs *facts) nextSize() pods.Size { return fs.note.Size() }

// withLentCPU returns a size whose CPU is raised to the recommended temporary CPU.
func (fs *facts) withLentCPU(size pods.Size) pods.Size {
	cpu := size[pods.CPU]
	return size.With(pods.CPU, cpu.AtLeast(cpu.MovedTo(fs.temporary.target)))
}

// setNote returns the write that stores a note.
func (fs *facts) setNote(n note.Note) Write {
	return SetNote{n.ToStore(note.Followers{IsMain: fs.isMain(), Own: fs.findIndependentInit(n.Template().Requirements())})}
}

// setNoteIfChanged returns the write that stores a note. It returns no write if the note is stored already, or if the API server has
// rejected a note in this step. The pods are then changed without the note.
func (fs *facts) setNoteIfChanged(n note.Note) []Write {
	if !n.NeedsWrite() || fs.Rejections[SetNote{}.ID()] != nil {
		return nil
	}
	return []Write{fs.setNote(n)}
}

// withExtraCPU returns facts in which the pods have all their CPU, including the temporary CPU and boosts that the usual facts hide. They
// are used to check how much extra CPU fits.
func (fs *facts) withExtraCPU() *facts {
	fs.requireConstraints()
	actual := &facts{
		Snapshot: fs.Snapshot, now: fs.now, note: fs.note, keptRoom: fs.keptRoom, found: fs.found,
		target: pods.Size{pods.CPU: fs.temporary.target}, seesExtraCPU: true, isBorrowing: true,
	}
	var replicas []*pods.Replica
	for _, pod := range fs.pods {
		whole := pods.NewReplica(pod.Pod, fs.Container)
		replicas = append(replicas, whole)
		actual.pods = append(actual.pods, newReplica(whole))
	}
	actual.set = fs.set.With(replicas...)
	return actual
}
