package simulation

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
)

// mechanisms recognize the agent's ways to act by its writes and Events. The guarantees prove nothing about one that no sequence reaches.
var mechanisms = map[string]func(*trial, *service, sim.Record) bool{
	"resizes":                         byEvent("Resized"),
	"operators' fields":               byEvent("ChangedField"),
	"rollouts through the template":   byEvent("ChangedTemplate"),
	"returns of lent CPU":             byEvent("GaveWay"),
	"boosts":                          byEvent("EndedBoost"),
	"moves":                           byEvent("Moved"),
	"fallbacks":                       byEvent("Restored"),
	"withdrawals":                     byEvent("TookBackResize"),
	"nudges":                          byEvent("Nudged"),
	"lent CPU":                        lendsCPU,
	"rescues of Jobs":                 rescuesJob,
	"ends of raises after a rollback": followsRollback,
	"goals":                           notesGoal,
}

func byEvent(reason string) func(*trial, *service, sim.Record) bool {
	return func(_ *trial, _ *service, record sim.Record) bool {
		event, ok := record.After.(*corev1.Event)
		return ok && event.Reason == reason
	}
}

func lendsCPU(r *trial, s *service, record sim.Record) bool {
	pod, ok := record.After.(*corev1.Pod)
	if !ok {
		return false
	}
	had := sizeOf(&record.Before.(*corev1.Pod).Spec)
	return sizeOf(&pod.Spec).CPURequest > max(had.CPURequest, r.lastingCPU(s, pod))
}

func rescuesJob(_ *trial, s *service, record sim.Record) bool {
	_, isPod := record.After.(*corev1.Pod)
	return isPod && s.name == cronJob
}

func followsRollback(_ *trial, _ *service, record sim.Record) bool {
	event, ok := record.After.(*corev1.Event)
	return ok && strings.Contains(event.Message, "rolled back")
}

func notesGoal(_ *trial, s *service, record sim.Record) bool {
	return isWriteOf(s, record) && goalOf(record.After).isNoted
}

// recordMechanisms takes a record of the agent. What that does for a forged annotation does not count.
func (r *trial) recordMechanisms(s *service, record sim.Record) {
	for name, hasActed := range mechanisms {
		if !s.isForged && !slices.Contains(r.acted, name) && hasActed(r, s, record) {
			r.acted = append(r.acted, name)
		}
	}
}
