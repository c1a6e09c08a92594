package planner

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/dryrun"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// The agent may give a pod a size only if the API server would admit a new pod with that size. Most admission policies do not see a resize
// in place, so the agent would otherwise bypass them.
//
// The planner first decides as if every size were admitted. Each size that the action writes then becomes a question, which the agent
// answers with dry runs before it asks the planner again by calling Next. All those calls together are one step. If an answer admits only a
// part of the change, that part limits the next decision like any other constraint.
//
// An answer is unknown if the dry run is refused with the present size too, or if the API server has not answered in time. The check
// functions differ mainly in what they allow then:
//
//   - checkNoteAdmitted is for the size of new pods, which is stored in the note, an annotation on the workload. It usually allows the
//     change.
//   - checkSuccessorsAdmitted is for a pod template or a custom resource. It allows nothing.
//   - checkResizeAdmitted is for a running pod. It allows a decrease, and a raise within bounds.
//   - checkAdmitted is the same for a size that the pod is to keep, and also bounds a decrease of memory.
//
// All four build on checkAnswers, and return nil if the change may be made. checkWritesAdmitted checks all writes of a finished action.

// admissionConstraint is the Obstacle.Constraint of a change that such an answer has cut.
const admissionConstraint = "admission policy"

// AnsweredQuestion is a question of this step with its answer.
type AnsweredQuestion struct {
	dryrun.Question

	Answer dryrun.Answer
}

// appliesTo reports whether the answer holds for a container of a pod. An answer about one pod holds for all pods of the same controller
// and revision whose container has the same size. A nil pod stands for the pods that the workload creates next.
func (a *AnsweredQuestion) appliesTo(pod *corev1.Pod, container string) bool {
	if pod == nil || a.Pod == nil {
		return pod == a.Pod && container == a.Container
	}
	if container != a.Container || pods.SizeOf(pods.FindAnyContainer(&pod.Spec, container).Resources) != a.From {
		return false
	}
	owner, other := metav1.GetControllerOfNoCopy(pod), metav1.GetControllerOfNoCopy(a.Pod)
	return owner.UID == other.UID && kube.ReleaseOf(pod) == kube.ReleaseOf(a.Pod)
}

// forbids reports whether the answer rules out a change of a resource from present to amount. For example, if a raise to 8Gi was asked for
// and 6Gi was admitted, it forbids a raise beyond 6Gi, but says nothing against a decrease.
func (a *AnsweredQuestion) forbids(r pods.Resource, present, amount pods.Amount) bool {
	// isBeyond compares one request or limit. An answer that has admitted all that was wanted forbids nothing.
	isBeyond := func(wanted, admitted, present, amount int64) bool {
		if wanted > admitted {
			return amount > max(admitted, present)
		}
		return wanted < admitted && amount < min(admitted, present)
	}
	wanted, admitted := a.To[r], a.Answer.Size[r]
	return isBeyond(wanted.Request, admitted.Request, present.Request, amount.Request) ||
		isBeyond(wanted.Limit, admitted.Limit, present.Limit, amount.Limit)
}

// HasNoAnswer reports whether a question of this step about a container of a pod has got an unknown answer.
func (s *Snapshot) HasNoAnswer(pod *corev1.Pod, container string) bool {
	return slices.ContainsFunc(s.Answers, func(a AnsweredQuestion) bool { return a.Answer.IsUnknown && a.appliesTo(pod, container) })
}

// SizeRecordOf returns the sizes that a pod has had so far.
func (s *Snapshot) SizeRecordOf(pod *pods.Replica) pods.SizeRecord {
	var declared pods.Size
	if container := pods.FindContainer(&s.Workload.Template.Spec, pod.Container.Name); container != nil {
		declared = pods.SizeOf(container.Resources)
	}
	return pod.SizeRecord(s.SizeRecords[pod.UID], declared)
}

// requireAnswer returns the answer to a question. If the snapshot lacks it, it returns false, and Next has to be called again.
func (fs *facts) requireAnswer(q dryrun.Question) (dryrun.Answer, bool) {
	for _, a := range fs.Answers {
		isSamePod := (a.Pod == nil) == (q.Pod == nil) && (q.Pod == nil || a.Pod.UID == q.Pod.UID)
		isSameChange := a.From == q.From && a.To == q.To && a.MayBeNudged == q.MayBeNudged
		if isSamePod && a.Container == q.Container && isSameChange {
			return a.Answer, true
		}
	}
	fs.requireConstraints()
	fs.found.questions = append(fs.found.questions, q)
	return dryrun.Answer{}, false
}

// questionFor returns the question that has to be answered before a write of an action is made. It returns false if the write gives no pod
// a new size.
func (fs *facts) questionFor(action *Action, write Write) (dryrun.Question, bool) {
	q := dryrun.Question{Container: fs.Container}
	switch write := write.(type) {
	case ResizePod:
		status := kube.StatusOf(write.Pod, write.Container)
		q = dryrun.Question{Pod: write.Pod, Container: write.Container, To: pods.SizeOf(write.Resources), Since: pods.KillTime(status)}
		q.From, q.MayBeNudged = pods.SizeOf(pods.FindAnyContainer(&write.Pod.Spec, write.Container).Resources), action.mayBeNudged
		if action.Event == Nudged { // A nudge adds a few KiB to the memory limit (repair.go), which a pods.Size does not show.
			q.To = dryrun.WithNudges(q.From)
		} else if status.Resources != nil && pods.SizeOf(*status.Resources) == q.To {
			return q, false // The write only withdraws a resize that the kubelet has not applied.
		}
	case SetNote:
		// The note is the agent's annotation with the size for new pods. Removing it, or going back to an earlier size, needs no dry run.
		if write.Note == nil || action.Event == Restored {
			return q, false
		}
		template := pods.SizeOf(write.Note.Template)
		q.From, q.To = fs.note.Size(), template.Overlaid(pods.SizeOf(write.Note.Size))
		for _, r := range pods.Resources {
			if q.To[r] == template[r] { // Going back to the template is always allowed.
				q.From[r] = q.To[r]
			}
		}
	case SetTemplate:
		q.From, q.To = write.From, write.To
	case PatchField:
		q.From, q.To = write.From, write.To
	}
	return q, q.From != q.To
}

// addQuestionsFor records the unanswered questions about the writes of an action, so that the Decision asks the agent for their dry runs.
func (fs *facts) addQuestionsFor(action *Action) {
	for _, write := range action.Writes {
		if q, ok := fs.questionFor(action, write); ok {
			fs.requireAnswer(q)
		}
	}
}

// checkWritesAdmitted returns an obstacle if an action writes a size that the answers do not allow.
//
// A write of the note (the annotation with the size for new pods) always passes, because the same action may also give memory to a pod that
// was OOM-killed. Only new pods get the note's size, and they go through admission themselves.
func (fs *facts) checkWritesAdmitted(action *Action) (obstacle *Action) {
	if action == nil || action.Event == Nudged || len(fs.Answers) == 0 {
		return nil
	}
	for _, write := range action.Writes {
		q, ok := fs.questionFor(action, write)
		if _, isNote := write.(SetNote); !ok || isNote {
			continue
		}
		for _, r := range pods.Resources {
			if q.Pod == nil {
				obstacle = cmp.Or(obstacle, fs.checkSuccessorsAdmitted(r, q.From[r], q.To[r]))
			} else {
				obstacle = cmp.Or(obstacle, fs.checkResizeAdmitted(q.Pod, q.Container, r, q.From[r], q.To[r]))
			}
		}
	}
	return obstacle
}

// whyNudgeIsRefused returns the API server's words if it would refuse a pod with the few extra KiB of a nudge, and otherwise "".
//
// A nudge follows a raise of memory, to make the kubelet write the new limit to the pod's cgroup. Only the answers about the nudges
// themselves count. The answer about the raise admits no more than the raised amount, and so would seem to forbid every nudge. If the
// answer is unknown, the nudge is allowed as a part of the raise that it brings into force.
func (fs *facts) whyNudgeIsRefused(action *Action) string {
	for _, write := range action.Writes {
		q, _ := fs.questionFor(action, write)
		if answer, ok := fs.requireAnswer(q); ok && !answer.IsUnknown && answer.Size != q.To {
			return answer.Refusal
		}
	}
	return ""
}

// checkAnswers refuses a change of a resource from present to amount if an answer about the pod forbids it. Otherwise it returns an unknown
// answer about the pod, if there is one, and the caller decides what that allows.
func (fs *facts) checkAnswers(pod *corev1.Pod, container string, r pods.Resource, present, amount pods.Amount) (obstacle *Action, unknown *dryrun.Answer) {
	for i := range fs.Answers {
		switch a := &fs.Answers[i]; {
		case amount == present, !a.appliesTo(pod, container):
		case a.Answer.IsBinding() && a.forbids(r, present, amount):
			if a.Answer.IsLate { // The search for the policy's bound has not finished, so the amount may yet turn out to be admitted.
				return fs.obstacleForUnknownAnswer(&a.Answer), nil
			}
			return refuseForConstraint(admissionConstraint, "no new pod would be admitted with that (%s)", a.Answer.Refusal), nil
		case a.Answer.IsUnknown:
			unknown = &a.Answer
		}
	}
	return nil, unknown
}

// checkNoteAdmitted keeps a size out of the note if new pods are known to be refused with it.
//
// If the answer is unknown, new pods get the size. Should one of them be refused, they fall back to an earlier size (cannotstart.go). No
// other size is tried while that pod is still missing, or the note would alternate between the two sizes.
func (fs *facts) checkNoteAdmitted(r pods.Resource, present, amount pods.Amount) *Action {
	obstacle, unknown := fs.checkAnswers(nil, fs.Container, r, present, amount)
	if unknown != nil && fs.note.StartFailure() != nil && !fs.missingSince.IsZero() {
		return fs.obstacleForUnknownAnswer(unknown)
	}
	return obstacle
}

// checkSuccessorsAdmitted stops a change of the pod template or of a custom resource unless pods with the new size are known to be
// admitted. An unknown answer is not enough, because such a change replaces the running pods.
func (fs *facts) checkSuccessorsAdmitted(r pods.Resource, present, amount pods.Amount) *Action {
	obstacle, unknown := fs.checkAnswers(nil, fs.Container, r, present, amount)
	if unknown != nil {
		return fs.obstacleForUnknownAnswer(unknown)
	}
	return obstacle
}

// checkResizeAdmitted stops a resize in place to a size with which a new pod would be refused.
//
// If the answer is unknown, a pod may be lowered, and may return to the largest size that it has had. After an OOM kill, its memory may
// also rise up to the maximum that is configured in Tidemark. Without a maximum, it may rise to twice the pod's first limit.
//
// These bounds exist because the team that owns the workload can cause an unknown answer on purpose, to bypass an admission policy.
func (fs *facts) checkResizeAdmitted(pod *corev1.Pod, container string, r pods.Resource, present, amount pods.Amount) *Action {
	obstacle, unknown := fs.checkAnswers(pod, container, r, present, amount)
	if unknown == nil || !amount.Exceeds(present) {
		return obstacle
	}
	replica := pods.NewReplica(pod, container)
	record := fs.SizeRecordOf(replica)
	most := record.Largest[r]
	// The pod has had a recent OOM kill, the server recommends an urgent raise, or the service was killed with this much memory.
	wasKilled := isShortOfMemory(replica, fs.now) || fs.isRescue() || fs.wasKilledAt(replica.Size[pods.Memory])
	if r == pods.Memory && wasKilled {
		afterKill := cmp.Or(fs.Recommendation.GetMaxMemoryBytes(), 2*record.FirstMemory)
		most = most.AtLeast(pods.Amount{Request: afterKill, Limit: afterKill})
	}
	if amount.Exceeds(most) {
		return fs.obstacleForUnknownAnswer(unknown)
	}
	return nil
}

// checkAdmitted is checkResizeAdmitted for a size that the pod is to keep. If the answer is unknown, it also keeps the memory limit from
// falling below the pod's first limit. If the record of the pod's sizes were lost after such a decrease, an OOM-killed pod could not get
// back the memory that it needs.
func (fs *facts) checkAdmitted(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	present := pods.SizeOf(pod.Container.Resources)[r]
	if r == pods.Memory && amount.Limit < present.Limit {
		_, unknown := fs.checkAnswers(pod.Pod, fs.Container, r, present, amount)
		if unknown != nil && amount.Limit < fs.SizeRecordOf(pod.Replica).FirstMemory {
			return fs.obstacleForUnknownAnswer(unknown)
		}
	}
	return fs.checkResizeAdmitted(pod.Pod, fs.Container, r, present, amount)
}

// obstacleForUnknownAnswer waits if the answer is only late, and otherwise refuses.
func (fs *facts) obstacleForUnknownAnswer(unknown *dryrun.Answer) *Action {
	if unknown.IsLate {
		fs.revisitAfter(2 * PollInterval)
		return wait(2*PollInterval, "it is not known whether a new pod would be admitted with that: %s", unknown.Refusal)
	}
	return refuseForConstraint(admissionConstraint, "it is not known whether a new pod would be admitted with that, as the agent's dry run is refused with the "+
		"present size too (%s)", unknown.Refusal)
}

// admittedCPU returns as much of a change of a pod's CPU as is admitted.
func (fs *facts) admittedCPU(pod *replica, want pods.Amount) pods.Amount {
	return furthestFitting(pod.CPU, want, 1, func(amount pods.Amount) bool { return fs.checkAdmitted(pod, pods.CPU, amount) == nil })
}
