package sentence_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model/sentence"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/recommender/size/sizing"
)

const gi = int64(1 << 30)

func sized(millis int32, memory int64) *tidemarkv1.Size {
	return &tidemarkv1.Size{CpuMillis: millis, MemoryBytes: memory, Replicas: 1}
}

func because(code, message string) *tidemarkv1.Reason {
	return &tidemarkv1.Reason{Code: code, Message: message}
}

// rescue returns the revision 7 of a service with a core and 1Gi, which was OOM-killed.
func rescue() *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Revision: 7, Current: sized(1000, gi), Recommended: sized(1000, 2*gi), Target: sized(1000, 2*gi),
		Causes: []*tidemarkv1.Cause{{Resource: "memory", Reason: because(reason.KilledForMemory, "it was OOM-killed at 1Gi"), Urgent: true}},
	}
}

func TestStoredChangeHasItsOwnCauseOrNone(t *testing.T) {
	stored := func(resource, cause string) []*tidemarkv1.ResourceChange {
		return []*tidemarkv1.ResourceChange{{Resource: resource, Cause: cause}}
	}
	killed := stored("memory", reason.KilledForMemory)
	for _, test := range []struct {
		after    *tidemarkv1.SizePoint
		followed *tidemarkv1.Recommendation
		want     string
	}{
		{&tidemarkv1.SizePoint{Size: sized(1000, 2*gi), Changes: killed}, rescue(), "Raised memory from 1Gi to 2Gi, because it was OOM-killed at 1Gi."},
		{&tidemarkv1.SizePoint{Size: sized(1000, 2*gi), Changes: killed}, nil, "Raised memory from 1Gi to 2Gi, because it was OOM-killed."},
		{
			&tidemarkv1.SizePoint{Size: sized(1000, 2*gi), Changes: stored("memory", reason.Withdrawn)}, rescue(),
			"Raised memory from 1Gi to 2Gi, because its scale-down was withdrawn halfway.",
		},
		{&tidemarkv1.SizePoint{Size: sized(1000, gi/2), Changes: killed}, rescue(), "Lowered memory from 1Gi to 512Mi."},
		{&tidemarkv1.SizePoint{Size: sized(1000, 2*gi), Changes: stored("memory", "OF_A_LATER_RELEASE")}, nil, "Raised memory from 1Gi to 2Gi."},
		{
			&tidemarkv1.SizePoint{Size: sized(500, 2*gi), Changes: killed}, rescue(),
			"Raised memory from 1Gi to 2Gi, because it was OOM-killed at 1Gi; lowered CPU from 1 core to 500m.",
		},
		{
			&tidemarkv1.SizePoint{Size: sized(2000, 2*gi), Origin: tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER}, nil,
			"Raised memory from 1Gi to 2Gi and CPU from 1 core to 2 cores, because its manifest changed.",
		},
		{
			&tidemarkv1.SizePoint{Size: sized(500, gi), Changes: stored("cpu", reason.CPUGivenBack)}, nil,
			"Lowered CPU from 1 core to 500m, because that CPU was only lent.",
		},
		{&tidemarkv1.SizePoint{Size: &tidemarkv1.Size{}}, nil, "Lowered replicas from 1 to 0."},
		{&tidemarkv1.SizePoint{Size: sized(1000, gi)}, nil, ""},
	} {
		assert.Equal(t, test.want, sentence.OfResize(&tidemarkv1.SizePoint{Size: sized(1000, gi)}, test.after, test.followed))
	}
}

func TestKillIsAboutTheLimitAndUsageAboutTheRequest(t *testing.T) {
	change := sentence.Change{Resource: size.Memory, From: sizing.Amount{Request: gi, Limit: 2 * gi}, To: sizing.Amount{Request: 2 * gi, Limit: 4 * gi}}
	change.Cause = because(reason.KilledForMemory, "of a kill")
	assert.Equal(t, "Raised the memory limit from 2Gi to 4Gi, because of a kill.", sentence.Made(change))
	change.Cause = because(reason.NeedsMoreMemory, "of its usage")
	assert.Equal(t, "Raised the memory request from 1Gi to 2Gi, because of its usage.", sentence.Made(change))
}

func TestExportDoesNotExplainAScaleDownByASurge(t *testing.T) {
	r := &tidemarkv1.Recommendation{
		Current: sized(1000, gi), Recommended: sized(2000, gi),
		Causes: []*tidemarkv1.Cause{{Resource: "cpu", Reason: because(reason.CPUAtLimit, "it was throttled")}},
	}
	lasting := sentence.Change{Resource: size.CPU, From: sizing.Amount{Request: 1000}, To: sizing.Amount{Request: 500}}
	require.Equal(t, "Lowers CPU from 1 core to 500m, because it needed less.", sentence.Exported(r, lasting))
}

func TestLastChangeOutlastsAnAutoscalerAndNamesNoLaterKill(t *testing.T) {
	at := time.Unix(1e9, 0)
	h := &recommender.History{Changes: []recommender.Change{
		{Time: at, Size: size.Size{CPUMillis: 1000, MemoryBytes: gi, Replicas: 1}},
		{Time: at.Add(time.Hour), Size: size.Size{CPUMillis: 1000, MemoryBytes: 2 * gi, Replicas: 2}, MemoryCause: reason.KilledForMemory, Revision: 7},
		{Time: at.Add(2 * time.Hour), Size: size.Size{CPUMillis: 1000, MemoryBytes: 2 * gi, Replicas: 5}},
	}}
	after := func(published *tidemarkv1.Recommendation) *tidemarkv1.LastChange {
		return sentence.LastChange(h, func() *tidemarkv1.Recommendation { return published })
	}
	first := after(rescue())
	require.Equal(t, "Raised memory from 1Gi to 2Gi, because it was OOM-killed at 1Gi.", first.GetSentence())
	require.Equal(t, first.GetSentence(), after(&tidemarkv1.Recommendation{Revision: 9, LastChange: first}).GetSentence())

	later := rescue()
	later.Revision, later.Recommended, later.Causes[0].Reason.Message = 8, sized(1000, 4*gi), "it was OOM-killed at 2Gi"
	require.Equal(t, "Raised memory from 1Gi to 2Gi, because it was OOM-killed.", after(later).GetSentence())
}

func TestSummary(t *testing.T) {
	const refused = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
	const would = "Would raise memory from 1Gi to 2Gi because it was OOM-killed at 1Gi, but "
	off := &tidemarkv1.Modes{Cpu: tidemarkv1.Mode_MODE_OFF, Memory: tidemarkv1.Mode_MODE_OFF}
	reachTarget := func(r *tidemarkv1.Recommendation, lastCause string) {
		r.Current, r.Causes, r.LastChange = r.GetTarget(), nil, &tidemarkv1.LastChange{Code: lastCause, Sentence: "The last change."}
	}
	coolDown := func(r *tidemarkv1.Recommendation) {
		r.Recommended = sized(500, 2*gi)
		r.Causes = []*tidemarkv1.Cause{{Resource: "cpu", Reason: because(reason.NeedsLessCPU, "it idles"), Obstacle: because(reason.CoolDown, "it waits")}}
	}
	for name, test := range map[string]struct {
		edit func(*tidemarkv1.Recommendation)
		want string
	}{
		"a refusal of an earlier revision": {func(r *tidemarkv1.Recommendation) {
			r.ScalingReport = &tidemarkv1.ScalingReport{Revision: 6, Outcome: refused, Message: "no"}
		}, "Resizing: Raising memory from 1Gi to 2Gi, because it was OOM-killed at 1Gi."},
		"an agent's text stays one line": {func(r *tidemarkv1.Recommendation) {
			r.ScalingReport = &tidemarkv1.ScalingReport{Revision: 7, Outcome: refused, Message: "no\n\x1b[2Jway\u202e."}
		}, "Blocked: " + would + "its agent says: no [2Jway."},
		"and has a limit": {func(r *tidemarkv1.Recommendation) {
			r.ScalingReport = &tidemarkv1.ScalingReport{Revision: 7, Outcome: refused, Message: strings.Repeat("ü", 5000)}
		}, "Blocked: " + would + "its agent says: " + strings.Repeat("ü", 300) + "…"},
		"an HPA answers a surge": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			r.Recommended = sized(4000, 2*gi)
			r.Causes = []*tidemarkv1.Cause{{Resource: "cpu", Reason: because(reason.CPUAtLimit, "it was throttled"), Obstacle: because(reason.Autoscaled, "")}}
		}, "Sized: Keeps 1 core of CPU, because its HPA adds replicas for more load."},
		"an HPA at its maximum": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.NeedsLessMemory)
			r.Reasons = []*tidemarkv1.Reason{because(reason.AtMaxReplicas, "its HPA is full")}
		}, "Limited: Its HPA is full."},
		"no agent": {func(r *tidemarkv1.Recommendation) {
			r.Reasons = []*tidemarkv1.Reason{because(reason.NoAgent, "no agent serves its namespace")}
		}, "Blocked: " + would + "no agent serves its namespace."},
		"a collision names no other namespace": {func(r *tidemarkv1.Recommendation) {
			r.Reasons = []*tidemarkv1.Reason{because(reason.NameCollision, "it is also bank/vault")}
		}, "Blocked: Needs more memory because it was OOM-killed at 1Gi, but another workload has the same name: " +
			"rename one, or give one the annotation tidemark.dev/opt-out."},
		"a scale-down that waits blocks no rescue": {func(r *tidemarkv1.Recommendation) {
			r.ScalingReport = &tidemarkv1.ScalingReport{Revision: r.GetRevision(), NotStarted: true, Message: "a pod is being resized"}
		}, "Resizing: Raising memory from 1Gi to 2Gi, because it was OOM-killed at 1Gi."},
		"nor does a failure": {func(r *tidemarkv1.Recommendation) {
			r.State, r.Reasons = tidemarkv1.RecommendationState_RECOMMENDATION_STATE_FAILED, []*tidemarkv1.Reason{because(reason.EvaluationFailed, "bank/vault")}
		}, "Failed: Keeps its size, because its evaluations keep failing."},
		"a rescue matters more than a cool-down": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.KilledForMemory)
			coolDown(r)
		}, "Sized: The last change."},
		"an ordinary change does not": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.NeedsMoreMemory)
			coolDown(r)
		}, "Waiting: Would lower CPU from 1 core to 500m because it idles, but it waits."},
		"a mode lasts, also after a rescue": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.KilledForMemory)
			coolDown(r)
			r.Causes[0].Obstacle = because(reason.UpOnly, "it is only raised")
		}, "UpOnly: The last change. Would lower CPU from 1 core to 500m because it idles, but it is only raised."},
		"what lasts matters more than what passes": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			coolDown(r)
			r.Recommended, r.Causes = sized(500, gi), append(r.Causes, &tidemarkv1.Cause{Resource: "memory", Obstacle: r.Causes[0].GetObstacle()})
			r.Causes[0].Obstacle = because(reason.PolicyUncertain, "its policy is uncertain")
		}, "Blocked: Would lower CPU from 1 core to 500m because it idles, but its policy is uncertain."},
		"also if its scale-down is only an estimate": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			coolDown(r)
			r.Provisional = sized(500, gi)
			r.Causes = append(r.Causes, &tidemarkv1.Cause{
				Resource: "memory", Reason: because(reason.NeedsLessMemory, "it idles"), Obstacle: because(reason.SettingUnknown, "its setting is unknown"),
			})
		}, "Blocked: Would lower memory from 2Gi to about 1Gi because it idles, but its setting is unknown."},
		"a few busy pods": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			r.Reasons = []*tidemarkv1.Reason{because(reason.FewBusyPods, "2 of 14 pods decide this size")}
		}, "Sized: 2 of 14 pods decide this size."},
		"a DaemonSet": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			r.Workload = &tidemarkv1.Workload{Kind: "DaemonSet"}
		}, "Sized: Its size fits the peaks of its busiest pod."},
		"a pin that is over explains nothing": {func(r *tidemarkv1.Recommendation) { reachTarget(r, reason.Pinned) }, "Sized: Its size fits its usage."},
		"a missing replica matters more than the last change": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.KilledForMemory)
			r.ScalingReport = &tidemarkv1.ScalingReport{Outcome: refused, FollowUp: true, Message: "it lacks a pod"}
		}, "Degraded: Not all replicas run at its size, and its agent says: it lacks a pod."},
		"a wrong setting": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			r.Reasons = []*tidemarkv1.Reason{because(reason.TeamSettingInvalid, "nothing is scaled down while it is wrong: did you mean 500m?")}
		}, "Blocked: Nothing is scaled down while it is wrong: did you mean 500m?"},
		"the reason for a hold stays with the platform": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			r.Reasons = []*tidemarkv1.Reason{because(reason.Hold, "all changes are put on hold by ann (a breach in bank/vault)")}
		}, "Held: Keeps its size, because all changes are put on hold."},
		"off": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.KilledForMemory)
			r.Modes = off
		}, "Off: Sizing is turned off, so new pods get the size in its manifest."},
		"a new pod is killed under off": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, reason.KilledForMemory)
			r.Modes, r.Reasons = off, []*tidemarkv1.Reason{because(reason.ChangeNotApplied, "")}
		}, "Off: A replica is OOM-killed with less memory than the others have, but sizing is turned off: raise the memory in its manifest."},
		"a CronJob": {func(r *tidemarkv1.Recommendation) {
			r.Workload = &tidemarkv1.Workload{Kind: "CronJob"}
		}, "Resizing: Raising memory from 1Gi to 2Gi, because it was OOM-killed at 1Gi; that applies from its next pod on."},
		"a group": {func(r *tidemarkv1.Recommendation) {
			reachTarget(r, "")
			r.Groups, r.Reasons = []*tidemarkv1.Group{{Name: "large", Target: sized(1000, gi)}}, []*tidemarkv1.Reason{because(reason.NeedsMoreReplicas, "it is busy")}
		}, "Resizing: Scaling the group large from 0 to 1 replica, because it is busy."},
	} {
		r := rescue()
		test.edit(r)
		summary := sentence.Summarize(r)
		assert.Equal(t, test.want, summary.GetState()+": "+summary.GetSentence(), name)
	}
}

func TestServiceWhoseReplicasAreDownIsNotSized(t *testing.T) {
	const refused = tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED
	for name, test := range map[string]struct {
		code   string
		target int64
		report *tidemarkv1.ScalingReport
		want   string
	}{
		"rescued":          {reason.KilledForMemory, 2, nil, sentence.Sized},
		"a refused rescue": {reason.KilledForMemory, 3, &tidemarkv1.ScalingReport{Outcome: refused}, sentence.Blocked},
		"a crash loop":     {reason.CrashLoop, 2, nil, sentence.Degraded},
		"a missing pod":    {"", 2, &tidemarkv1.ScalingReport{Outcome: refused, FollowUp: true}, sentence.Degraded},
	} {
		summary := sentence.Summarize(&tidemarkv1.Recommendation{
			Reasons: []*tidemarkv1.Reason{{Code: test.code}}, ScalingReport: test.report,
			Current: &tidemarkv1.Size{MemoryBytes: 2 << 30}, Target: &tidemarkv1.Size{MemoryBytes: test.target << 30},
		})
		require.Equal(t, test.want, summary.GetState(), name)
	}
}
