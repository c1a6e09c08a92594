package simulation

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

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
	// A drain takes the only webhook away.
	{"drain-of-the-agents-node", rules{dependsOnState}, func(e evidence) bool { return e.hasTold("the webhook does not answer") }},

	// A replica that cannot grow in place is not replaced.
	{"swap-node", rules{killedAgain, keepsWriting}, func(e evidence) bool { return e.hasToldLately("with swap is not supported") }},
	{scenario: "database-outgrows-its-node"},
	{scenario: "consolidated-without-disruption"},
	{scenario: "throttled-beside-a-node-with-room"},
	{scenario: "throttled-under-an-autoscaler"},

	// A boost has the autoscaler add a node.
	{"boost-on-a-full-node", rules{keepsPodOut}, func(e evidence) bool { return e.service.boosts }},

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
