package planner

import (
	"time"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/note"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// loader completes the facts when they are made.
type loader struct{ *facts }

func loadFacts(s *Snapshot, now time.Time) *facts {
	lasting, r := *s, model.Lasting(s.Recommendation)
	lasting.Recommendation = r
	p := &loader{&facts{
		Snapshot: &lasting, now: now, note: note.Read(s.Workload, s.Container, now), found: &findings{revisit: Never}, replicas: s.Workload.Replicas,
		current: pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits()), target: pods.SizeFromAPI(r.GetTarget(), r.GetTargetLimits()),
	}}
	p.set = pods.NewSet(s.Workload, s.Container, s.Pods)
	for _, pod := range p.set.Replicas {
		p.pods = append(p.pods, newReplica(pod))
	}
	p.readTemporaryCPU(s.Recommendation)
	p.readAdmission(s.Recommendation)
	p.hideExtraCPU(s.Recommendation)
	p.roundCPU()
	p.keepLimitAndRequestEqual()
	p.offered = p.target
	p.note = p.readNote()
	p.note = p.recoverGoal()
	p.missingSince = p.findMissingSince()
	p.loadKeptRoom()
	if p.note.Leaving() != nil || len(p.kept) > 0 || len(p.pendingRoom().kept) > 0 {
		p.revisitAfter(BlockedInterval) // Those states also end with time.
	}
	if s.Workload.IsCustom() && p.findPod(func(pod *replica) bool { return pod.HasExtraCPU }) != nil {
		p.revisitAfter(BlockedInterval) // Custom resources are not watched, and a loan could not end if its note stayed removed.
	}
	return p.facts
}

// readAdmission compares what has been admitted with the newest recommendation. That may be its surge alone, which goes first.
func (l *loader) readAdmission(newest *tidemarkv1.Recommendation) {
	if l.Admitted == nil || newest == nil || IsHeld(newest) {
		return
	}
	admitted := model.Lasting(l.Admitted)
	hasSameCPU := l.Admitted.GetTarget().GetCpuMillis() == newest.GetTarget().GetCpuMillis()
	if model.CPULimitChange(l.Admitted) != 0 || model.CPULimitChange(newest) != 0 {
		hasSameCPU = hasSameCPU && l.Admitted.GetTargetLimits().GetCpuMillis() == newest.GetTargetLimits().GetCpuMillis()
	}
	isTemporary := l.Admitted.GetLastingCpu() != nil || model.CPULimitChange(l.Admitted) != 0
	l.temporary.isAlone = isTemporary && !model.Differs(admitted.GetCurrent(), admitted.GetTarget())
	l.isOpen = hasSameCPU && (l.temporary.isAlone || !model.Differs(admitted.GetTarget(), l.Recommendation.GetTarget()))
}

// recoverGoal returns the note with the goal that it has lost. A rollback or a person may have removed the note, or the agent may have
// stopped between a rescue and the note. The server's current size is then the goal, if a pod shows that it is from the agent.
func (l *loader) recoverGoal() note.Note {
	n, goal := l.note, l.note.Goal()
	for _, r := range pods.Resources {
		hasGoal := goal.Size[r] != pods.Amount{} && goal.Size[r] != l.note.Template()[r]
		if hasGoal || !l.looksAfterPods() || !l.isSized(r) || l.lowers(r) || l.note.IsRollingOut() {
			continue
		}
		if pod := l.findPod(func(pod *replica) bool { return l.showsLostGoal(pod, r) }); pod != nil {
			goal.Size[r], n = pod.Size[r], n.RecordEditRolledOut(r)
		} else if l.hasLostScaleDown(r) {
			goal.Size[r] = l.note.Template()[r]
		}
	}
	return n.RecordGoal(goal)
}

func (l *loader) showsLostGoal(pod *replica, r pods.Resource) bool {
	has, declared := pod.Size[r], l.note.Template()[r]
	// During a rollout, the amount may be that of the pod's own template, to which the agent has only returned it after a boost or a loan.
	mayBeItsTemplates := l.note.IsEdited(r) || (r == pods.CPU && l.set.HasOutdatedPods())
	isOurs := pod.HasOwnAmount(r) && !mayBeItsTemplates
	switch {
	case has.Request != l.current[r].Request, !pod.IsGranted():
		return false
	case r == pods.Memory && l.wasKilledAt(declared) && has.Capacity() > declared.Capacity():
		// It is a rescue. Without a note, only a resize of the agent tells a rollback from a commit that lowers the template.
		return !l.note.IsEdited(r) || (!l.note.IsStored() && pod.HasOwnAmount(r))
	case has.Request < declared.Request:
		return isOurs && l.wasNoteOnlyInMemory()
	default:
		return isOurs && has.Request > declared.Request
	}
}

// hasLostScaleDown reports whether some pods have a scale-down whose note is gone, and a new one has started with the template. The replicas
// would differ for good, as the server sees only one size. So all return to the template, and the server lowers them together again.
func (l *loader) hasLostScaleDown(r pods.Resource) bool {
	declared := l.note.Template()[r]
	if l.set.Declared() == nil || l.set.HasOutdatedPods() || l.note.Size()[r] != declared {
		return false
	}
	isLowered := func(pod *replica) bool { return pod.HasOwnAmount(r) && pod.Size[r].Request < declared.Request }
	hasTemplate := func(pod *replica) bool { return pod.Size[r].Request == declared.Request }
	return l.findPod(isLowered) != nil && l.findPod(hasTemplate) != nil
}

// wasNoteOnlyInMemory reports whether a scale-down lacks its note because the last agent has stopped. Otherwise somebody has removed the
// note, and wants the template.
func (l *loader) wasNoteOnlyInMemory() bool {
	return !l.note.IsStored() && l.Workload.StrictOperator != "" && l.Workload.Resource() == nil
}

// readNote returns the note of the service, completed by what only its pods tell.
func (l *loader) readNote() note.Note {
	n := l.note
	if n.IsStored() {
		return n.RecordReplicas(l.set)
	}
	if l.set.Declared() == nil && len(l.pods) > 0 {
		if pod := l.findPod(func(pod *replica) bool { return l.isShort(pod) && !pod.WasResized() }); pod != nil {
			return n.AssumeTemplate(pod.Size.Requirements()) // It shows what the injector gives, which may be less than the service has.
		}
		return n.AssumeTemplate(l.pods[0].Size.Resized(l.current).Requirements())
	}
	for _, r := range pods.Resources {
		if l.mayHaveEarlierPods(r) {
			n = n.RecordEdit(r)
		}
	}
	if pod := l.findPod(l.waitsWithARescue); pod != nil { // The note was removed during a move, and the pod still needs its way back.
		n = n.RecordSize(n.Size().With(pods.Memory, pod.Size[pods.Memory]), l.set.Replicas).RecordAhead()
		n = n.RecordGoal(note.Goal{Size: pods.Size{pods.Memory: pod.Size[pods.Memory]}})
	}
	return n
}

// waitsWithARescue reports whether a pod waits for a node with the recommended memory, after a kill at the memory of its template.
func (l *loader) waitsWithARescue(pod *replica) bool {
	has, declared := pod.Size[pods.Memory], l.note.Template()[pods.Memory]
	if !l.looksAfterPods() || pod.Unschedulable() == nil || has.Request <= declared.Request {
		return false
	}
	return l.wasKilledAt(declared) && (has.Request == l.current[pods.Memory].Request || has.Request == l.target[pods.Memory].Request)
}

// roundCPU allows for sources that read requests as floating-point numbers, and turn 8050m into 8051m.
func (l *loader) roundCPU() {
	reported, target := l.current[pods.CPU].Request, &l.target[pods.CPU].Request
	if reported <= 1 || *target == reported-1 {
		return
	}
	if l.findPod(func(pod *replica) bool { return pod.Size[pods.CPU].Request == reported-1 }) == nil {
		return
	}
	l.current[pods.CPU].Request--
	if *target == reported {
		*target--
	}
}

// keepLimitAndRequestEqual gives a raise of memory a request that equals its limit, while the two are apart only because of a full
// node. The server sees a limit above the request, and would keep it so for good.
func (l *loader) keepLimitAndRequestEqual() {
	if !l.note.HasLimitAlone() {
		return
	}
	if target := &l.target[pods.Memory]; l.raises(pods.Memory) {
		target.Request = target.Capacity()
	}
}

// hideExtraCPU takes the extra CPU out of the sizes of the pods. The recommendation is the whole one.
func (l *loader) hideExtraCPU(r *tidemarkv1.Recommendation) {
	t := &l.temporary
	t.lasting = l.findLastingCPU(r)
	for _, pod := range l.pods {
		if pod.Boost != nil {
			pod.SetLastingCPU(pods.Amount{Request: pod.Boost.Request, Limit: pod.Boost.Limit})
			pod.IsBoostKept = kube.IsBoostKept(pod.Pod, l.now)
			continue
		}
		if lasting := pod.CPU.MovedTo(l.lastingCPUOf(pod)); l.hasTemporaryCPU(pod, lasting) {
			pod.SetLastingCPU(pod.CPU.AtMost(lasting))
		}
	}
}

// lastingCPUOf returns what a pod returns to. Once sizing is turned off, that is the CPU of its own template, whose rollout may be stuck.
func (l *loader) lastingCPUOf(pod *replica) pods.Amount {
	if l.temporary.isActive && l.isOff(pods.CPU) && l.set.HasOutdatedPods() {
		return l.temporary.lasting.AtLeast(l.requireConstraints().Declared[pod.UID][pods.CPU])
	}
	return l.temporary.lasting
}

func (l *loader) readTemporaryCPU(r *tidemarkv1.Recommendation) {
	t := &l.temporary
	t.current, t.target = pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits())[pods.CPU], pods.SizeFromAPI(r.GetTarget(), r.GetTargetLimits())[pods.CPU]
	movesOnlyLimit := model.CPULimitChange(r) != 0 && t.target.Request == t.current.Request
	raisesOnlyLimit := movesOnlyLimit && t.target.Exceeds(t.current)
	isStated, isNoted := r.GetLastingCpu() != nil || movesOnlyLimit, l.note.Goal().LentCPU != pods.Amount{}
	t.isActive = isStated || isNoted || l.mayHaveLostLoan()
	t.isWanted = l.isSized(pods.CPU) && (t.target != l.target[pods.CPU] || raisesOnlyLimit)
	followsLoad := model.IsTemporary(r, size.CPU) && HasReason(r, reason.FollowsLoad)
	t.keepInPlace = model.IsSurge(r) || followsLoad
}

// mayHaveLostLoan reports whether sizing is turned off, and the note is gone that would tell a loan from a lasting raise. All CPU that the
// agent has added returns then, because a loan would otherwise stay for the life of its pod.
func (l *loader) mayHaveLostLoan() bool {
	if !l.isOff(pods.CPU) || l.note.IsStored() {
		return false
	}
	if l.set.Declared() == nil || l.set.HasOutdatedPods() { // It is not known what the pods began with.
		return false
	}
	return l.findPod(func(pod *replica) bool { return pod.HasOwnAmount(pods.CPU) && pod.CPU.Exceeds(l.declaredCPU()) }) != nil
}

// declaredCPU returns the CPU in the template. It is empty for a container that is injected.
func (l *loader) declaredCPU() pods.Amount {
	if container := l.set.Declared(); container != nil {
		return pods.SizeOf(container.Resources)[pods.CPU]
	}
	return pods.Amount{}
}

// findLastingCPU returns what the pods return to. Temporary CPU hides lasting changes from the source, so the agent may know better
// than the recommendation.
func (l *loader) findLastingCPU(r *tidemarkv1.Recommendation) pods.Amount {
	t, next, current, target := &l.temporary, l.note.Size()[pods.CPU], l.current[pods.CPU], l.target[pods.CPU]
	if l.isOff(pods.CPU) {
		return l.note.Template()[pods.CPU]
	}
	if r == nil || !l.isSized(pods.CPU) {
		return next
	}
	isFromTemplate := l.note.IsStored() && next == l.declaredCPU()
	isWithinSurge := current.Request < next.Request && next.Request < t.current.AtLeast(t.target).Request
	if isFromTemplate && isWithinSurge {
		return next // The template was raised during the surge.
	}
	isLowering := l.lowers(pods.CPU) && !l.set.HasOutdatedPods()
	isOnTheWay := target.Request <= next.Request && next.Request < current.Request
	if isLowering && isOnTheWay {
		return next // A lasting scale-down has been made.
	}
	if target.Request == current.Request && r.GetTargetLimits() != nil {
		return target
	}
	return current
}

// hasTemporaryCPU reports whether what a pod has beyond a lasting amount is from a surge.
func (l *loader) hasTemporaryCPU(pod *replica, lasting pods.Amount) bool {
	switch {
	case !l.temporary.isActive, !pod.CPU.Exceeds(lasting):
		return false
	case pod.CPU == l.target[pods.CPU] && l.isSized(pods.CPU): // It has got a lasting raise.
		return false
	case l.Recommendation != nil && l.isSized(pods.CPU) && pod.CPU == pod.CPU.MovedTo(l.temporary.current): // The server says so.
		return true
	case pod.CPU == l.declaredCPU(): // It has started with that, unless a surge has just reached the template's amount.
		return pod.HasOwnAmount(pods.CPU) && pod.CPU == pod.CPU.MovedTo(l.temporary.target)
	default:
		return pod.IsOwnResize()
	}
}
