package room_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

func TestQuotaCountsOnlyThePodsInItsScope(t *testing.T) {
	inClass := func(pod *corev1.Pod) { pod.Spec.PriorityClassName = "batch" }
	withAffinity := func(pod *corev1.Pod) { pod.Spec.Affinity = &corev1.Affinity{} }
	plain := func(*corev1.Pod) {}
	const byClass = corev1.ResourceQuotaScopePriorityClass
	for name, test := range map[string]struct {
		scope    corev1.ResourceQuotaScope
		operator corev1.ScopeSelectorOperator
		values   []string
		pod      func(*corev1.Pod)
		counts   bool
	}{
		"in its class":               {byClass, "In", []string{"batch"}, inClass, true},
		"in no class":                {byClass, "In", []string{"batch"}, plain, false},
		"outside a class":            {byClass, "NotIn", []string{"batch"}, inClass, false},
		"in any class":               {byClass, "Exists", nil, inClass, true},
		"in none where any counts":   {byClass, "Exists", nil, plain, false},
		"in none where that counts":  {byClass, "DoesNotExist", nil, plain, true},
		"with an affinity":           {corev1.ResourceQuotaScopeCrossNamespacePodAffinity, "Exists", nil, withAffinity, true},
		"without one":                {corev1.ResourceQuotaScopeCrossNamespacePodAffinity, "Exists", nil, plain, false},
		"in a scope that is unknown": {"Future", "Exists", nil, plain, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite()
			test.pod(s.db.Replicas[0].Pod)
			requirement := corev1.ScopedResourceSelectorRequirement{ScopeName: test.scope, Operator: test.operator, Values: test.values}
			s.addQuota(500, 1000).Spec.ScopeSelector = &corev1.ScopeSelector{MatchExpressions: []corev1.ScopedResourceSelectorRequirement{requirement}}
			require.Equal(t, test.counts, s.findFull(2000, room.AbsentReplicas{}) != nil)
			require.Equal(t, test.counts, room.NewLedger(s.Inventory, s.db).FindExceededQuota(s.db.Replicas[0]) != "")
		})
	}
}

func TestQuotaIsExceededOnlyBeyondAnEntryThatItHas(t *testing.T) {
	s := newSite()
	s.addQuota(1000, 1000).Status.Used[corev1.ResourcePods] = resource.MustParse("1")
	require.Empty(t, room.NewLedger(s.Inventory, s.db).FindExceededQuota(s.db.Replicas[0]))
}

func TestPodThatHasFinishedTakesNoRoom(t *testing.T) {
	require.Nil(t, room.NeighbourOf(&corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodSucceeded}}))
}

func TestPodThatItsWorkloadHasJustLostTakesNoRoomFromItsSiblings(t *testing.T) {
	s := newSite()
	s.addPod("shop", 3000, func(pod *corev1.Pod) { pod.OwnerReferences = s.db.Replicas[0].OwnerReferences }) // The watch still has it.
	require.Nil(t, s.findFull(4000, room.AbsentReplicas{}))
}

func TestOccupantsAreThePodsThatRequestAResourceOfTheSameNode(t *testing.T) {
	s := newSite()
	beside := s.addPod("shop", 700)
	s.addPod("shop", 0)
	s.addPod("search", 900, func(pod *corev1.Pod) { pod.Spec.NodeName = "b" })
	occupants, foreign := room.NewLedger(s.Inventory, s.db).OccupantsBeside(s.db.Replicas[0], pods.CPU)
	require.Equal(t, []room.Occupant{{Namespace: "shop", Name: beside.Name, Request: 700}}, occupants)
	require.Zero(t, foreign)
}
