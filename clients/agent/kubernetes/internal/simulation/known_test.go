package simulation

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// knownFailure is a scenario that fails today.
type knownFailure struct {
	scenario string
	// A sequence may break these rules if the condition holds, because that is the same fault. Both are absent if no sequence meets it.
	breaks rules
	when   func(evidence) bool
}

type rules []rule

// knownFailures can only shrink: TestScenarios fails if one of them passes. Removing a line also makes TestGuarantees stricter. The
// first line that explains a violation gives it its name, so narrow conditions stand before wide ones.
var knownFailures = []knownFailure{
	// A pod that starts too small is not raised.
	{"rollout-undo", rules{killedAgain, reportsApplied, reportsWell}, func(e evidence) bool { return e.lagsBehind() && e.comesFromARollback() }},
	{"crash-before-the-note", rules{killedAgain, dependsOnState, reportsApplied, reportsWell}, func(e evidence) bool {
		return e.hasTold("crashed") && (!e.hasNote() || e.lagsBehind() || slices.ContainsFunc(e.pods(e.service.manifest), e.hasStaleCgroup))
	}},
	{"commit-too-small-for-a-deployment", rules{killedAgain, reportsApplied, reportsWell}, func(e evidence) bool {
		return e.service.name == webDeployment && e.lagsBehind() && !e.comesFromARollback()
	}},
	{"commit-too-small-for-a-statefulset", rules{killedAgain, reportsApplied, reportsWell}, func(e evidence) bool {
		return e.service.name != webDeployment && e.lagsBehind()
	}},
	{scenario: "commit-of-cpu-after-a-rescue"},
	{scenario: "stripped-limit"},
	{"drain-of-the-agents-node", rules{dependsOnState}, func(e evidence) bool { return e.hasTold("the webhook does not answer") }},

	// A replica that cannot grow in place stays down.
	{"swap-node", rules{killedAgain, keepsWriting}, func(e evidence) bool { return e.hasToldLately("with swap is not supported") }},
	{"limit-alone-under-a-quota", rules{killedAgain}, func(e evidence) bool { return e.fleet.quota > 0 && e.pod.Status.QOSClass == corev1.PodQOSBurstable }},
	{"quota-kept-for-a-replica-on-a-full-node", rules{killedAgain}, func(e evidence) bool { return e.fleet.quota > 0 && len(e.pods(e.service.manifest)) > 1 }},
	{scenario: "database-outgrows-its-node"},
	{scenario: "consolidated-without-disruption"},
	{scenario: "throttled-beside-a-node-with-room"},
	{scenario: "throttled-under-an-autoscaler"},

	// The repair of a resize that did not take.
	{"repair-of-a-raise-that-fills-the-node", rules{killedAgain}, func(e evidence) bool { return e.hasStaleCgroup(e.pod) && e.hasTold("cannot decrease memory limits") }},
	{"repair-after-many-in-vain", rules{killedAgain}, func(e evidence) bool { return e.hasStaleCgroup(e.pod) && e.hasTold("runs for 0s") }},
	{scenario: "raise-too-small-on-a-fixed-kubelet"},
	{scenario: "status-of-a-raise-that-took"},

	// A size of ours keeps a new pod out.
	{"policy-and-an-operator", rules{keepsPodOut}, func(e evidence) bool { return e.service.name == postgres && e.pod.UID == "" }},
	{"policy-wording", rules{keepsPodOut}, func(e evidence) bool { return e.pod.UID == "" && e.hasToldLately("allows 1200Mi at most") }},
	{"policy-and-a-request-that-is-cut", rules{keepsPodOut, keepsWriting}, func(e evidence) bool { return e.hasToldLately("as new pods were refused") }},
	{"hold-and-a-size-that-never-ran", rules{keepsPodOut}, func(e evidence) bool { return e.service.isHeld }},
	{"hold-and-restart-during-a-move", rules{losesNode}, func(e evidence) bool { return e.service.isHeld && e.hasTold("restarts") }},
	{"commit-during-a-move", rules{keepsPodOut, losesNode, reportsWell}, func(e evidence) bool {
		return e.hasToldLately("removed the note of its size") && !e.hasNodes(e.service.manifest)
	}},
	{"boost-on-a-full-node", rules{keepsPodOut}, func(e evidence) bool { return e.service.boosts }},
	{"scale-out-beyond-the-burst-of-events", rules{takesMemoryInUse}, func(e evidence) bool { return e.hasToldLately("took back") || e.hasToldLately("restored") }},

	// An eviction costs a replica.
	{"barred-preempts", rules{preempts}, func(e evidence) bool { return e.service.isApart && e.hasJustEvicted(e.service) }},
	{"successor-of-a-deleted-pod-preempts", rules{preempts}, always},
	{"move-into-a-refusal", rules{losesNode, dependsOnState}, func(e evidence) bool { return e.findRefusedPod(e.service) != nil }},
	{"tainted-room", rules{losesNode}, func(e evidence) bool {
		return servesBetweenKills(e.service.program) && e.hasToldLately("untolerated taint")
	}},
	{"serves-between-kills", rules{losesNode}, func(e evidence) bool { return servesBetweenKills(e.service.program) }},
	{"barred-and-cordoned", rules{losesNode}, func(e evidence) bool { return e.service.isApart && e.isNodeCordoned() }},
	{"repair-on-a-cordoned-node", rules{losesNode}, evidence.isNodeCordoned},
	{"room-goes-to-a-neighbour", rules{losesNode}, evidence.wasRoomGivenAway},
	{"repair-while-another-pod-waits", rules{losesNode}, evidence.wasRoomTaken},
	{scenario: "sidecar-of-a-container-without-disruption"},

	// An eviction costs data.
	{"repair-with-data-in-a-host-path", rules{losesData}, func(e evidence) bool { return e.service.storage == "hostPath" }},
	{scenario: "data-in-a-host-path-below-usr"},
	{scenario: "data-in-an-empty-dir-below-var-run"},
	{scenario: "last-copy-in-an-empty-dir"},

	// A workload is not given back, or its deployer is in the way.
	{"turned-off", rules{keepsOurSize}, func(e evidence) bool { return e.stored(e.service).GetAnnotations()[kube.OptOutAnnotation] == "" }},

	// The status.
	{"status-after-a-restart", rules{reportsWell}, func(e evidence) bool { return e.hasTold("restarts") }},

	// CPU that is only lent.
	{scenario: "surge-beside-a-pod-that-needs-a-gpu"},
}

func isKnownToFail(scenario string) bool {
	return slices.ContainsFunc(knownFailures, func(known knownFailure) bool { return known.scenario == scenario })
}

// explain returns the known failure that a violation is a case of, or follows from. It returns "" if there is none.
func explain(r *trial, v violation) string {
	for _, known := range knownFailures {
		if slices.Contains(known.breaks, v.rule) && known.when(evidence{r, v}) {
			return known.scenario
		}
	}
	switch v.rule {
	case unnamedGap, reportsApplied, reportsWell:
		return r.findEarlierFault(v.service)
	case keepsWriting:
		return r.findEarlierFault(r.services...)
	case dependsOnState: // The services share their nodes, so a fault of one changes the end of another.
		return cmp.Or(r.findEarlierFault(r.services...), r.plain.findEarlierFault(r.plain.services...))
	default:
		return ""
	}
}

// findEarlierFault returns the first known failure that has left a pod of some services down or missing, or "". What the agent then
// writes and reports proves nothing more.
func (r *trial) findEarlierFault(services ...*service) string {
	for _, v := range r.violations {
		if v.explanation != "" && v.rule != keepsOurSize && slices.Contains(services, v.service) {
			return v.explanation
		}
	}
	return ""
}

// evidence is a violation, and the cluster in that second.
type evidence struct {
	*trial
	violation
}

func always(evidence) bool { return true }

func (e evidence) hasTold(text string) bool { return strings.Contains(e.violation.story, text) }

// hasToldLately reports whether a line of the last ten minutes has a text.
func (e evidence) hasToldLately(text string) bool {
	return strings.Contains(e.Story(e.Now().Add(-10*time.Minute)), text)
}

// lagsBehind reports whether the pod was killed with less memory in its spec than another pod of the service had been given.
func (e evidence) lagsBehind() bool {
	if e.pod == nil {
		return false
	}
	var most int64
	for _, record := range e.Journal() {
		if e.serviceIn(record) != e.service {
			continue
		}
		if record.Kind == sim.Killed && record.Pod.UID == e.pod.UID && most > sizeOf(&record.Pod.Spec).MemoryLimit+mi {
			return true
		}
		if pod, ok := cmp.Or(record.After, sim.Object(record.Pod)).(*corev1.Pod); ok && pod.UID != e.pod.UID {
			most = max(most, sizeOf(&pod.Spec).MemoryLimit)
		}
	}
	return false
}

func (e evidence) hasNote() bool {
	return e.stored(e.service).GetAnnotations()[kube.NotePrefix+sim.TemplateOf(e.service.manifest).Spec.Containers[0].Name] != ""
}

// comesFromARollback reports whether the service was rolled back, and the pod still has the size with which it was created.
func (e evidence) comesFromARollback() bool { return e.service.wasRolledBack && e.pod.Generation <= 1 }

// hasStaleCgroup reports whether a pod was killed below the limit in its spec.
func (e evidence) hasStaleCgroup(pod *corev1.Pod) bool {
	return slices.ContainsFunc(e.records(e.service.manifest, sim.Killed), func(kill sim.Record) bool {
		return kill.Pod.UID == pod.UID && kill.Limit < sizeOf(&kill.Pod.Spec).MemoryLimit
	})
}

func (e evidence) isNodeCordoned() bool {
	node := sim.Get[*corev1.Node](e.Cluster, "", e.pod.Spec.NodeName)
	return node != nil && node.Spec.Unschedulable
}

// sinceEviction returns the records after the eviction of the pod.
func (e evidence) sinceEviction() []sim.Record {
	return e.Journal()[slices.IndexFunc(e.Journal(), func(r sim.Record) bool { return r.Kind == sim.Evicted && r.Pod.UID == e.pod.UID })+1:]
}

// wasRoomGivenAway reports whether the agent has raised a pod on the node that the evicted one has left.
func (e evidence) wasRoomGivenAway() bool {
	return slices.ContainsFunc(e.sinceEviction(), func(r sim.Record) bool {
		pod, ok := r.After.(*corev1.Pod)
		return ok && pod.Spec.NodeName == e.pod.Spec.NodeName && sizeOf(&pod.Spec).MemoryRequest > sizeOf(&r.Before.(*corev1.Pod).Spec).MemoryRequest
	})
}

// wasRoomTaken reports whether the scheduler has put another pod there.
func (e evidence) wasRoomTaken() bool {
	return slices.ContainsFunc(e.sinceEviction(), func(r sim.Record) bool { return r.Kind == sim.Scheduled && r.Pod.Spec.NodeName == e.pod.Spec.NodeName })
}
