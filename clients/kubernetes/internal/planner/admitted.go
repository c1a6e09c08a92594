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

// A size is allowed only if a new pod would be admitted with it. The rules plan as if it were. Before an action is made, each size that it
// writes becomes a question, and Next is called again with the answers. What those have cut then bounds the rules like any other constraint.

// admissionConstraint names that constraint.
const admissionConstraint = "admission policy"

// Answered is a question of this step with its answer.
type Answered struct {
	dryrun.Question

	Answer dryrun.Answer
}

// isAbout reports whether the answer bounds a container of a pod, as it does for all pods of a revision that have one size. The pod is nil
// for the workload's next pods.
func (a *Answered) isAbout(pod *corev1.Pod, container string) bool {
	if pod == nil || a.Pod == nil {
		return pod == a.Pod && container == a.Container
	}
	if container != a.Container || pods.SizeOf(pods.FindAnyContainer(&pod.Spec, container).Resources) != a.From {
		return false
	}
	owner, other := metav1.GetControllerOfNoCopy(pod), metav1.GetControllerOfNoCopy(a.Pod)
	return owner.UID == other.UID && kube.ReleaseOf(pod) == kube.ReleaseOf(a.Pod)
}

// forbids reports whether a change goes further than was admitted, in a direction in which more was refused.
func (a *Answered) forbids(r pods.Resource, has, amount pods.Amount) bool {
	isBeyond := func(wanted, admitted, has, amount int64) bool {
		if wanted > admitted {
			return amount > max(admitted, has)
		}
		return wanted < admitted && amount < min(admitted, has)
	}
	wanted, admitted := a.To[r], a.Answer.Size[r]
	return isBeyond(wanted.Request, admitted.Request, has.Request, amount.Request) || isBeyond(wanted.Limit, admitted.Limit, has.Limit, amount.Limit)
}

// HasNoAnswer reports whether the API server has not said in this step what it would admit for a container of a pod.
func (s *Snapshot) HasNoAnswer(pod *corev1.Pod, container string) bool {
	return slices.ContainsFunc(s.Answers, func(a Answered) bool { return a.Answer.IsUnknown && a.isAbout(pod, container) })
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

// questionFor returns what has to be asked before a write of an action. It returns false if that gives nobody a new size.
func (fs *facts) questionFor(action *Action, write Write) (dryrun.Question, bool) {
	q := dryrun.Question{Container: fs.Container}
	switch write := write.(type) {
	case ResizePod:
		status := kube.StatusOf(write.Pod, write.Container)
		q = dryrun.Question{Pod: write.Pod, Container: write.Container, To: pods.SizeOf(write.Resources), Since: pods.KillTime(status)}
		q.From, q.MayBeNudged = pods.SizeOf(pods.FindAnyContainer(&write.Pod.Spec, write.Container).Resources), action.mayBeNudged
		if action.Event == Nudged { // Sizes leave nudges out.
			q.To = dryrun.WithNudges(q.From)
		} else if status.Resources != nil && pods.SizeOf(*status.Resources) == q.To {
			return q, false // It takes back a resize that the kubelet has not made.
		}
	case SetNote:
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

// askAbout adds the questions for the writes of an action to the findings.
func (fs *facts) askAbout(action *Action) {
	for _, write := range action.Writes {
		if q, ok := fs.questionFor(action, write); ok {
			fs.requireAnswer(q)
		}
	}
}

// checkWritesAdmitted refuses an action that goes beyond the answers. It lets a note pass, as a rescue may come with that. The pods that get
// its size are new ones, and go through admission themselves.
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

// whyNudgeIsRefused goes only by the answers about the nudges themselves, since those about a raise stop short of them. Without an answer, a
// nudge belongs to the raise that it brings into force.
func (fs *facts) whyNudgeIsRefused(action *Action) string {
	for _, write := range action.Writes {
		q, _ := fs.questionFor(action, write)
		if answer, ok := fs.requireAnswer(q); ok && !answer.IsUnknown && answer.Size != q.To {
			return answer.Refusal
		}
	}
	return ""
}

// checkBounds refuses a change that the answers about a pod forbid. It also returns an answer that is unknown, if there is one.
func (fs *facts) checkBounds(pod *corev1.Pod, container string, r pods.Resource, has, amount pods.Amount) (obstacle *Action, unknown *dryrun.Answer) {
	for i := range fs.Answers {
		switch a := &fs.Answers[i]; {
		case amount == has, !a.isAbout(pod, container):
		case a.Answer.IsBound() && a.forbids(r, has, amount):
			return constrain(admissionConstraint, "no new pod would be admitted with that (%s)", a.Answer.Refusal), nil
		case a.Answer.IsUnknown:
			unknown = &a.Answer
		}
	}
	return nil, unknown
}

// checkNoteAdmitted stops a size with which new pods are known to be refused. Without an answer they get it, and if that keeps one out, they
// fall back to an earlier size (cannotstart.go). No other size is tried while that pod is still missing, or the two would take turns.
func (fs *facts) checkNoteAdmitted(r pods.Resource, has, amount pods.Amount) *Action {
	obstacle, unknown := fs.checkBounds(nil, fs.Container, r, has, amount)
	if unknown != nil && fs.note.StartFailure() != nil && !fs.missingSince.IsZero() {
		return fs.lackAnswer(unknown)
	}
	return obstacle
}

// checkSuccessorsAdmitted stops the change of a template or a field unless its pods are known to be admitted, as it replaces those that run.
func (fs *facts) checkSuccessorsAdmitted(r pods.Resource, has, amount pods.Amount) *Action {
	obstacle, unknown := fs.checkBounds(nil, fs.Container, r, has, amount)
	if unknown != nil {
		return fs.lackAnswer(unknown)
	}
	return obstacle
}

// checkResizeAdmitted stops a resize in place with which a new pod would be refused.
//
// Without an answer, a pod may be lowered, and may return to what it has had. An OOM kill also raises its memory up to the policy's
// maximum, or without one to twice its first limit. A team can bring that state about, so this is all that it can get past a policy.
func (fs *facts) checkResizeAdmitted(pod *corev1.Pod, container string, r pods.Resource, has, amount pods.Amount) *Action {
	obstacle, unknown := fs.checkBounds(pod, container, r, has, amount)
	if unknown == nil || !amount.Exceeds(has) {
		return obstacle
	}
	replica := pods.NewReplica(pod, container)
	record := fs.SizeRecordOf(replica)
	most := record.Largest[r]
	wasKilled := isShort(replica, fs.now) || fs.isRescue() || fs.wasKilledAt(replica.Size[pods.Memory])
	if r == pods.Memory && wasKilled {
		afterKill := cmp.Or(fs.Recommendation.GetMaxMemoryBytes(), 2*record.FirstMemory)
		most = most.AtLeast(pods.Amount{Request: afterKill, Limit: afterKill})
	}
	if amount.Exceeds(most) {
		return fs.lackAnswer(unknown)
	}
	return nil
}

// checkAdmitted is checkResizeAdmitted for a size that the pod is to keep. Without an answer, its memory limit also stays at least its first.
// If the record of its sizes were lost, a pod that is killed could not get back what it needs.
func (fs *facts) checkAdmitted(pod *replica, r pods.Resource, amount pods.Amount) *Action {
	has := pods.SizeOf(pod.Container.Resources)[r]
	if r == pods.Memory && amount.Limit < has.Limit {
		_, unknown := fs.checkBounds(pod.Pod, fs.Container, r, has, amount)
		if unknown != nil && amount.Limit < fs.SizeRecordOf(pod.Replica).FirstMemory {
			return fs.lackAnswer(unknown)
		}
	}
	return fs.checkResizeAdmitted(pod.Pod, fs.Container, r, has, amount)
}

func (fs *facts) lackAnswer(unknown *dryrun.Answer) *Action {
	if unknown.IsLate {
		fs.revisitAfter(2 * PollInterval)
		return wait(2*PollInterval, "it is not known whether a new pod would be admitted with that: %s", unknown.Refusal)
	}
	return constrain(admissionConstraint, "it is not known whether a new pod would be admitted with that, as the agent's dry run is refused with the "+
		"present size too (%s)", unknown.Refusal)
}

// admittedCPU returns as much of a change of a pod's CPU as is admitted.
func (fs *facts) admittedCPU(pod *replica, want pods.Amount) pods.Amount {
	return approach(pod.CPU, want, 1, func(amount pods.Amount) bool { return fs.checkAdmitted(pod, pods.CPU, amount) == nil })
}
