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

// loader has the methods with which loadFacts fills in the facts.
type loader struct{ *facts }

// loadFacts turns a snapshot, which is what the agent has read about one container of a workload, into the facts on which the planner
// decides. Among them are the current size and the target from the recommendation of Tidemark's server. Beyond copying, it does two things:
//
//   - It separates extra CPU from the lasting size, so that no other code stores the extra CPU or restarts a pod for it. Extra CPU is
//     either temporary CPU, which is lent for a surge of load, or a boost for a pod's start. readTemporaryCPU and hideExtraCPU do this.
//   - It reads the note, the agent's annotation on the workload, which has the size for new pods and the goal (the size that all pods
//     should have). If the note was lost, readNote and recoverGoal reconstruct as much as the pods show.
//
// Each amount of CPU therefore exists twice. Suppose that pods of 1 core have 3 during a surge, and the server now asks for 4:
//
//   - With the extra CPU, pod.CPU and l.temporary.current are 3 cores, and l.temporary.target is 4.
//   - Without it, pod.Size, l.current and l.target have 1 core. So has l.temporary.lasting, the amount to which the pods return.
func loadFacts(s *Snapshot, now time.Time) *facts {
	lasting, r := *s, model.Lasting(s.Recommendation) // r is the recommendation without its temporary CPU.
	lasting.Recommendation = r
	l := &loader{&facts{
		Snapshot: &lasting, now: now, note: note.Read(s.Workload, s.Container, now), found: &findings{revisit: Never}, replicas: s.Workload.Replicas,
		current: pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits()), target: pods.SizeFromAPI(r.GetTarget(), r.GetTargetLimits()),
	}}
	l.set = pods.NewSet(s.Workload, s.Container, s.Pods)
	for _, pod := range l.set.Replicas {
		l.pods = append(l.pods, newReplica(pod))
	}
	l.readTemporaryCPU(s.Recommendation)
	l.findActiveChange(s.Recommendation)
	l.hideExtraCPU(s.Recommendation)
	l.roundCPU()
	l.keepLimitAndRequestEqual()
	l.serverTarget = l.target
	l.note = l.readNote()
	l.note = l.recoverGoal()
	l.missingSince = l.findMissingSince()
	l.loadKeptRoom()
	if l.note.UnfinishedEviction() != nil || len(l.keptRoom) > 0 || len(l.pendingRoom().kept) > 0 {
		l.revisitAfter(BlockedInterval) // An eviction and its kept room also expire, which causes no event.
	}
	if s.Workload.IsCustom() && l.findPod(func(pod *replica) bool { return pod.HasExtraCPU }) != nil {
		// Custom resources are not watched, so no event says that the note was removed. Without the note, lent CPU would never be taken
		// back.
		l.revisitAfter(BlockedInterval)
	}
	return l.facts
}

// findActiveChange decides whether the change that has passed the agent's rate limit is still active, that is, whether the newest
// recommendation has the same target. The change may consist of only the temporary CPU of a recommendation, which is applied before the
// rest.
func (l *loader) findActiveChange(newest *tidemarkv1.Recommendation) {
	// Admitted is the recommendation that has passed the rate limit. IsHeld says that the server holds back all changes.
	if l.Admitted == nil || newest == nil || IsHeld(newest) {
		return
	}
	admitted := model.Lasting(l.Admitted)
	// The CPU is compared including its temporary part, and with its limit if either recommendation changes that. The rest of the target is
	// compared without temporary CPU.
	hasSameCPU := l.Admitted.GetTarget().GetCpuMillis() == newest.GetTarget().GetCpuMillis()
	if model.CPULimitChange(l.Admitted) != 0 || model.CPULimitChange(newest) != 0 {
		hasSameCPU = hasSameCPU && l.Admitted.GetTargetLimits().GetCpuMillis() == newest.GetTargetLimits().GetCpuMillis()
	}
	isTemporary := l.Admitted.GetLastingCpu() != nil || model.CPULimitChange(l.Admitted) != 0
	l.temporary.isOnlyChange = isTemporary && !model.Differs(admitted.GetCurrent(), admitted.GetTarget())
	l.hasActiveChange = hasSameCPU && (l.temporary.isOnlyChange || !model.Differs(admitted.GetTarget(), l.Recommendation.GetTarget()))
}

// recoverGoal returns the note with its goal restored, if the goal was lost. A rollback or a person may have removed the note, or the agent
// may have stopped after an urgent resize and before it wrote the note. The server's current size becomes the goal, if a pod shows that
// this size came from the agent.
func (l *loader) recoverGoal() note.Note {
	n, goal := l.note, l.note.Goal()
	for _, r := range pods.Resources {
		hasGoal := goal.Size[r] != pods.Amount{} && goal.Size[r] != l.note.Template()[r]
		// Nothing is recovered if the agent does not look after the pods or does not size this resource, or while a scale-down or the
		// agent's own rollout is about to set the size.
		if hasGoal || !l.maintainsPods() || !l.isSized(r) || l.lowers(r) || l.note.IsRollingOut() {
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

// showsLostGoal reports whether a pod runs with the server's current amount of a resource, and has got that amount from the agent.
func (l *loader) showsLostGoal(pod *replica, r pods.Resource) bool {
	amount, declared := pod.Size[r], l.note.Template()[r]
	// During a rollout, the amount may come from the pod's own, earlier template. The agent then looks like its author only because it has
	// taken back extra CPU.
	mayBeFromOwnTemplate := l.note.IsEdited(r) || (r == pods.CPU && l.set.HasOutdatedPods())
	isFromAgent := pod.IsAmountFromAgent(r) && !mayBeFromOwnTemplate
	switch {
	case amount.Request != l.current[r].Request, !pod.IsGranted():
		return false
	case r == pods.Memory && l.wasKilledAt(declared) && amount.Capacity() > declared.Capacity():
		// The pod has more memory than the template, whose amount was OOM-killed. If the template has changed, that may be a rollback, or a
		// commit that lowers the memory on purpose. Without a note, only a resize by the agent shows that it is a rollback.
		return !l.note.IsEdited(r) || (!l.note.IsStored() && pod.IsAmountFromAgent(r))
	// A scale-down is restored only if nobody has removed the note on purpose.
	case amount.Request < declared.Request:
		return isFromAgent && l.wasNoteOnlyInMemory()
	default:
		return isFromAgent && amount.Request > declared.Request
	}
}

// hasLostScaleDown reports whether the agent has lowered some pods, the note of that scale-down is gone, and a new pod has started with the
// template's amount. The replicas would differ for good, because the server sees only one size. So all pods return to the template's
// amount, and the server then lowers them together again.
func (l *loader) hasLostScaleDown(r pods.Resource) bool {
	declared := l.note.Template()[r]
	if l.set.Declared() == nil || l.set.HasOutdatedPods() || l.note.Size()[r] != declared {
		return false
	}
	isLowered := func(pod *replica) bool { return pod.IsAmountFromAgent(r) && pod.Size[r].Request < declared.Request }
	hasTemplate := func(pod *replica) bool { return pod.Size[r].Request == declared.Request }
	return l.findPod(isLowered) != nil && l.findPod(hasTemplate) != nil
}

// wasNoteOnlyInMemory reports whether the note is missing because the agent has restarted. That happens under an operator that tolerates no
// annotation on its workload, for which the agent keeps the note in memory. In any other case, somebody has removed the note and wants the
// template's size.
func (l *loader) wasNoteOnlyInMemory() bool {
	return !l.note.IsStored() && l.Workload.StrictOperator != "" && l.Workload.Resource() == nil
}

// readNote returns the note of the service, completed by what only its pods show.
func (l *loader) readNote() note.Note {
	n := l.note
	if n.IsStored() {
		return n.RecordReplicas(l.set)
	}
	if l.set.Declared() == nil && len(l.pods) > 0 { // A webhook injects the container, so only a pod shows its size without the agent.
		if pod := l.findPod(func(pod *replica) bool { return l.isShortOfMemory(pod) && !pod.WasResized() }); pod != nil {
			// This pod was never resized, so it shows what the injector gives, which may be less than the service has.
			return n.AssumeTemplate(pod.Size.Requirements())
		}
		return n.AssumeTemplate(l.pods[0].Size.Resized(l.current).Requirements())
	}
	for _, r := range pods.Resources {
		if l.mayHaveEarlierPods(r) {
			n = n.RecordEdit(r)
		}
	}
	if pod := l.findPod(l.isPendingWithRaise); pod != nil {
		// The note was removed after an eviction. The Pending pod can fall back to a smaller size only if the note shows that its memory
		// came from the agent.
		n = n.RecordSize(n.Size().With(pods.Memory, pod.Size[pods.Memory]), l.set.Replicas).RecordAheadOfPods()
		n = n.RecordGoal(note.Goal{Size: pods.Size{pods.Memory: pod.Size[pods.Memory]}})
	}
	return n
}

// isPendingWithRaise reports whether a pod waits for a node with the recommended memory, after an OOM kill at the memory of its template.
func (l *loader) isPendingWithRaise(pod *replica) bool {
	memory, declared := pod.Size[pods.Memory], l.note.Template()[pods.Memory]
	if !l.maintainsPods() || pod.Unschedulable() == nil || memory.Request <= declared.Request {
		return false
	}
	return l.wasKilledAt(declared) && (memory.Request == l.current[pods.Memory].Request || memory.Request == l.target[pods.Memory].Request)
}

// roundCPU corrects the recommendation for sources of metrics that read requests as floating-point numbers, and turn 8050m into 8051m.
func (l *loader) roundCPU() {
	reported, target := l.current[pods.CPU].Request, &l.target[pods.CPU].Request
	// The reported request is taken to be one millicore too high if a pod requests exactly one less, unless the target asks for that.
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

// keepLimitAndRequestEqual closes a gap between memory request and limit that the agent itself has caused. On a full node, the agent may
// have raised only the limit of a pod whose request and limit were equal. The server takes that gap as intended, and would keep it for
// good. So the next raise of memory gets a request that equals its limit.
func (l *loader) keepLimitAndRequestEqual() {
	if !l.note.HasLimitAboveRequest() {
		return
	}
	if target := &l.target[pods.Memory]; l.raises(pods.Memory) {
		target.Request = target.Capacity()
	}
}

// hideExtraCPU takes temporary CPU and startup boosts out of the sizes of the pods. The recommendation must still include its temporary
// CPU.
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

// lastingCPUOf returns the CPU to which a pod returns when its temporary CPU ends. Once sizing is turned off, that is at least the CPU of
// the template from which the pod was made, because the rollout of a newer template may be stuck.
func (l *loader) lastingCPUOf(pod *replica) pods.Amount {
	if l.temporary.isActive && l.isOff(pods.CPU) && l.set.HasOutdatedPods() {
		return l.temporary.lasting.AtLeast(l.requireConstraints().Declared[pod.UID][pods.CPU])
	}
	return l.temporary.lasting
}

// readTemporaryCPU fills in facts.temporary from a recommendation that still includes its temporary CPU.
func (l *loader) readTemporaryCPU(r *tidemarkv1.Recommendation) {
	t := &l.temporary
	t.current, t.target = pods.SizeFromAPI(r.GetCurrent(), r.GetCurrentLimits())[pods.CPU], pods.SizeFromAPI(r.GetTarget(), r.GetTargetLimits())[pods.CPU]
	// The server lends CPU in two ways: by a target above the lasting CPU that it states, or by moving only the limit.
	movesOnlyLimit := model.CPULimitChange(r) != 0 && t.target.Request == t.current.Request
	raisesOnlyLimit := movesOnlyLimit && t.target.Exceeds(t.current)
	isStated, isNoted := r.GetLastingCpu() != nil || movesOnlyLimit, l.note.Goal().LentCPU != pods.Amount{}
	t.isActive = isStated || isNoted || l.mayHaveLostLoan()
	t.isWanted = l.isSized(pods.CPU) && (t.target != l.target[pods.CPU] || raisesOnlyLimit)
	followsLoad := model.IsTemporary(r, size.CPU) && HasReason(r, reason.FollowsLoad)
	// A lasting change of CPU that comes with such temporary CPU must not replace pods now.
	t.keepInPlace = model.IsSurge(r) || followsLoad
}

// mayHaveLostLoan reports whether sizing is turned off, the note is gone, and the agent has given a pod more CPU than the template has.
// Only the note could tell temporary CPU from a lasting raise. So the agent takes back all CPU that it has added, because temporary CPU
// would otherwise stay for the life of the pod.
func (l *loader) mayHaveLostLoan() bool {
	if !l.isOff(pods.CPU) || l.note.IsStored() {
		return false
	}
	if l.set.Declared() == nil || l.set.HasOutdatedPods() { // It is not known with how much CPU the pods have started.
		return false
	}
	return l.findPod(func(pod *replica) bool { return pod.IsAmountFromAgent(pods.CPU) && pod.CPU.Exceeds(l.declaredCPU()) }) != nil
}

// declaredCPU returns the CPU in the template. It is empty for a container that is injected.
func (l *loader) declaredCPU() pods.Amount {
	if container := l.set.Declared(); container != nil {
		return pods.SizeOf(container.Resources)[pods.CPU]
	}
	return pods.Amount{}
}

// findLastingCPU returns the CPU to which the pods return when their temporary CPU ends. While they have temporary CPU, the server's source
// of metrics cannot see a change of the lasting CPU beneath it, so the note may be more accurate than the recommendation.
func (l *loader) findLastingCPU(r *tidemarkv1.Recommendation) pods.Amount {
	t, noted, current, target := &l.temporary, l.note.Size()[pods.CPU], l.current[pods.CPU], l.target[pods.CPU]
	if l.isOff(pods.CPU) {
		return l.note.Template()[pods.CPU]
	}
	if r == nil || !l.isSized(pods.CPU) {
		return noted
	}
	// current and target are without temporary CPU, and t.current and t.target are with it. noted is what new pods get.
	isFromTemplate := l.note.IsStored() && noted == l.declaredCPU()
	isWithinSurge := current.Request < noted.Request && noted.Request < t.current.AtLeast(t.target).Request
	if isFromTemplate && isWithinSurge {
		return noted // The template was raised during the surge.
	}
	isLowering := l.lowers(pods.CPU) && !l.set.HasOutdatedPods()
	isOnTheWay := target.Request <= noted.Request && noted.Request < current.Request
	if isLowering && isOnTheWay {
		return noted // A lasting scale-down has been made.
	}
	// The request stays as it is, so the target differs from the current amount at most in its limit.
	if target.Request == current.Request && r.GetTargetLimits() != nil {
		return target
	}
	return current
}

// hasTemporaryCPU reports whether the CPU that a pod has beyond the lasting amount is temporary CPU for a surge.
func (l *loader) hasTemporaryCPU(pod *replica, lasting pods.Amount) bool {
	switch {
	case !l.temporary.isActive, !pod.CPU.Exceeds(lasting):
		return false
	case pod.CPU == l.target[pods.CPU] && l.isSized(pods.CPU): // The pod has got a lasting raise.
		return false
	case l.Recommendation != nil && l.isSized(pods.CPU) && pod.CPU == pod.CPU.MovedTo(l.temporary.current):
		// The pod has the amount that the server reports as current, including the temporary part.
		return true
	case pod.CPU == l.declaredCPU():
		// The pod has started with the template's CPU, unless the agent has raised it to the same amount for a surge.
		return pod.IsAmountFromAgent(pods.CPU) && pod.CPU == pod.CPU.MovedTo(l.temporary.target)
	default:
		// CPU that a person has added by a resize is not the agent's to take back.
		return pod.IsLastResizeByAgent()
	}
}
