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

// facts is what all parts of the planner know in one call of Next. The loader and the router complete them before the first rule runs, and
// they are read-only from then on. What the rules come across goes into the findings, or to the replica that it is about.
type facts struct {
	*Snapshot

	now  time.Time
	note note.Note
	set  *pods.Set
	pods []*replica // those of the set, in its order

	isOpen bool // a change has been admitted, the server still asks for it or has seen it made, and it has no outcome yet

	current, offered pods.Size // of the recommendation: its current size and its target
	target           pods.Size // leaves out of that what must stay
	remainder        *Action   // why the target is less than was recommended
	replicas         int32     // what the workload should have
	field            *field    // nil unless the change goes through a custom resource
	whyInPlace       string    // why it does not

	temporary    temporaryCPU // what the snapshot's recommendation, current and target leave out
	seesExtraCPU bool         // see withExtraCPU
	isBorrowing  bool         // it asks only for temporary CPU or a boost

	kept          []room.KeptRoom // for the pod that the service has evicted
	cachedLedger  *room.Ledger    // see ledger
	cachedAccount *room.Account   // see account

	missingSince time.Time        // see History
	awaited      awaitedSuccessor // likewise

	found *findings
}

// looksAfterPods reports whether the agent does more for the service than apply its recommendation.
func (fs *facts) looksAfterPods() bool {
	return fs.Agent.watches() && !fs.Agent.DryRun && (fs.Recommendation != nil || fs.IsLeaving)
}

// isChanging reports whether this step may begin a lasting change.
func (fs *facts) isChanging() bool { return fs.isOpen && !fs.temporary.isAlone }

// isResizingInPlace reports whether that change goes to the pods, and not through a custom resource.
func (fs *facts) isResizingInPlace() bool { return fs.isChanging() && fs.field == nil }

// isStarting reports whether the agent may not have all recommendations yet.
func (fs *facts) isStarting() bool { return fs.Agent.IsStarting(fs.now) }

// requireConstraints returns what only the API server knows. In a snapshot from the caches it is empty, and Next has to be called again.
func (fs *facts) requireConstraints() *Constraints {
	fs.found.needsConstraints = fs.Constraints == nil
	return cmp.Or(fs.Constraints, &Constraints{})
}

// ledger returns what is free on nodes and under quotas. Like requireConstraints, it has Next called again if the snapshot is from the caches.
func (fs *facts) ledger() *room.Ledger {
	known := fs.requireConstraints()
	if fs.cachedLedger == nil {
		fs.cachedLedger = room.NewLedger(room.Inventory{
			Nodes: known.Nodes, Quotas: known.Quotas, Neighbours: known.Neighbours, SeesAllPods: known.SeesAllPods, Kept: slices.Concat(known.Kept, fs.kept),
			Departed: known.Departed,
		}, fs.set)
	}
	return fs.cachedLedger
}

// account returns the part of the ledger that the service can draw on.
func (fs *facts) account() *room.Account {
	if fs.cachedAccount == nil {
		fs.cachedAccount = fs.ledger().Account(fs.model().Replica)
	}
	return fs.cachedAccount
}

func (fs *facts) since(t time.Time) time.Duration { return fs.now.Sub(t) }

// pollSince returns how long to wait for something that has been going on since a time.
func (fs *facts) pollSince(t time.Time) time.Duration {
	return min(BlockedInterval, max(PollInterval, fs.since(t)/4))
}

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

// firstAction returns the action of the first pod that has one. It passes over those that the API server has rejected, so that one
// pod does not hold up the others.
func (fs *facts) firstAction(decide func(*replica) *Action) *Action {
	for _, pod := range fs.pods {
		if action := fs.unlessRejected(decide(pod)); action != nil {
			return action
		}
	}
	return nil
}

// unlessRejected returns nil in place of an action that the API server has rejected or would not admit, and remembers the reason.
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

// model returns a pod like the next one, with any sidecars that are injected.
func (fs *facts) model() *replica {
	if len(fs.pods) > 0 {
		return fs.successor(fs.pods[0])
	}
	if fs.set.Declared() == nil {
		return newReplica(pods.NewReplica(&corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: fs.Container}}}}, fs.Container))
	}
	return fs.successor(newReplica(pods.NewReplica(&corev1.Pod{Spec: fs.Workload.Template.Spec}, fs.Container)))
}

// findField returns the field that sets the service's size, or why that cannot be read. Both are nil if there is none.
func (fs *facts) findField() (*field, *Action) {
	o := fs.Workload.Operated
	switch {
	case o != nil && o.Err != nil:
		return nil, unreadable(o.Err)
	case o == nil || o.SizeFields[fs.Container] == nil:
		return nil, nil
	}
	declared, err := o.SizeFields[fs.Container].Resources()
	if err != nil {
		return nil, refuse("%v", err)
	}
	return &field{Field: o.SizeFields[fs.Container], declared: declared, last: note.ReadFieldChange(o, o.SizeFields[fs.Container])}, nil
}

// hasWholeCores reports whether the kubelet's static CPU manager may have given the container cores of its own, which it would lose
// with a fraction. The server knows whether it has, and rounds its targets. The agent does not, so the amounts that it chooses itself,
// by a cut or a boost, keep the cores whole.
func (fs *facts) hasWholeCores() bool {
	return fs.model().Size[pods.CPU].Request%pods.Core == 0 && fs.model().IsGuaranteed()
}

// unit returns the step of an amount that is cut.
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

// fieldSize returns the size in a field. What it leaves out comes from the pods, which got it from a default.
func (fs *facts) fieldSize(f *field) pods.Size {
	var defaults pods.Size
	if len(fs.pods) > 0 {
		defaults = fs.pods[0].Size.Resized(fs.current)
	}
	return defaults.Overlaid(pods.SizeOf(f.declared))
}

// isOwnRollout reports whether the last change of the template was the agent's, for this container.
func (fs *facts) isOwnRollout() bool {
	own, _, others := fs.Workload.LastChanges("template", sizeAnnotation)
	declared := fs.set.Declared()
	if own.Before(others) || declared == nil {
		return false
	}
	return sizeText(pods.SizeOf(declared.Resources)) == fs.Workload.Annotations[sizeAnnotation]
}

// mayHaveEarlierPods reports whether a pod may have a resource from an earlier template. Not every operator says which are outdated.
func (fs *facts) mayHaveEarlierPods(r pods.Resource) bool {
	if !fs.set.HasOutdatedPods() && !fs.Workload.IsCustom() {
		return false
	}
	declared := fs.note.Template()[r]
	return fs.findPod(func(pod *replica) bool { return pod.Size[r].MovedTo(declared) != pod.Size[r] }) != nil
}

// nextSize returns what the container gets in a new pod at the moment.
func (fs *facts) nextSize() pods.Size { return fs.note.Size() }

// withLentCPU returns a size with the temporary CPU that is recommended.
func (fs *facts) withLentCPU(size pods.Size) pods.Size {
	has := size[pods.CPU]
	return size.With(pods.CPU, has.AtLeast(has.MovedTo(fs.temporary.target)))
}

// setNote returns the write that stores a note.
func (fs *facts) setNote(n note.Note) Write {
	return SetNote{n.ToStore(note.Followers{IsMain: fs.isMain(), Own: fs.findOwnInit(n.Template().Requirements())})}
}

// setNoteIfChanged returns no write for a note that is stored already, or that the API server does not take. The pods do without it then.
func (fs *facts) setNoteIfChanged(n note.Note) []Write {
	if !n.NeedsWrite() || fs.Rejections[SetNote{}.ID()] != nil {
		return nil
	}
	return []Write{fs.setNote(n)}
}

// withExtraCPU returns facts that show the pods as they are, to check what fits.
func (fs *facts) withExtraCPU() *facts {
	fs.requireConstraints()
	actual := &facts{Snapshot: fs.Snapshot, now: fs.now, note: fs.note, kept: fs.kept, found: fs.found, target: pods.Size{pods.CPU: fs.temporary.target}, seesExtraCPU: true, isBorrowing: true}
	var replicas []*pods.Replica
	for _, pod := range fs.pods {
		whole := pods.NewReplica(pod.Pod, fs.Container)
		replicas = append(replicas, whole)
		actual.pods = append(actual.pods, newReplica(whole))
	}
	actual.set = fs.set.With(replicas...)
	return actual
}
