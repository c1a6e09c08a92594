package kubernetes_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// sleepingAdvice recommends memory, in GiB, to a StatefulSet without replicas.
func (l *lab) sleepingAdvice(from, to int64) *tidemarkv1.Recommendation {
	r := l.advice(restart, 1000, to, 0, 0)
	r.Revision, r.Current.MemoryBytes = time.Now().UnixMicro(), from<<30
	r.Workload = &tidemarkv1.Workload{Namespace: l.namespace, Kind: "StatefulSet", Name: "db", Container: "db"}
	return r
}

func (s *site) awaitReport(r *tidemarkv1.Recommendation) (report *tidemarkv1.ReportScalingRequest) {
	s.t.Helper()
	s.events <- r
	require.Eventually(s.t, func() bool {
		for _, report = range s.reported() {
			if report.GetRevision() == r.GetRevision() && report.GetOutcome() != tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED {
				return true
			}
		}
		return false
	}, patience, 20*time.Millisecond)
	return report
}

func TestSleepingWorkloadStaysAsleepAndWakesWithItsTarget(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(0, nil)
	for _, sizes := range [][2]int64{{2, 4}, {4, 1}, {4, 1}} {
		r := s.sleepingAdvice(sizes[0], sizes[1])
		report := s.awaitReport(r)
		require.Equal(t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, report.GetOutcome(), report.GetMessage())
		require.Equal(t, r.GetTarget().GetMemoryBytes(), report.GetSize().GetMemoryBytes())
		require.Zero(t, report.GetSize().GetReplicas())
	}
	set, err := s.Client.AppsV1().StatefulSets(s.namespace).Get(t.Context(), "db", metav1.GetOptions{})
	require.NoError(t, err)
	require.EqualValues(t, 1, set.Generation, "neither its replicas nor its template have changed")

	s.patchStatefulSet(`{"spec": {"replicas": 1}}`)
	s.awaitPods(1)
	s.requireSize(1, resources("1", "1Gi", "2", "1Gi"))
	require.EqualValues(t, 1, s.pods()[0].Generation, "it was not resized")
}

func TestSleepingWorkloadIsRefusedWhereANoteIsNotSound(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(0, nil)
	for refusal, change := range map[string]func(*tidemarkv1.Recommendation){
		"since it was evaluated":       func(r *tidemarkv1.Recommendation) { r.Current.Replicas, r.Target.Replicas = 2, 3 },
		"requests that were evaluated": func(r *tidemarkv1.Recommendation) { r.Current.MemoryBytes, r.Target.MemoryBytes = 3<<29, 1<<30 },
		"no suitable node":             func(r *tidemarkv1.Recommendation) { r.Target.MemoryBytes = 1 << 40 },
		"is not in its template":       func(r *tidemarkv1.Recommendation) { r.Workload.Container = "injected" },
	} {
		r := s.sleepingAdvice(2, 4)
		change(r)
		report := s.awaitReport(r)
		require.Equal(t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED, report.GetOutcome(), refusal)
		require.Contains(t, report.GetMessage(), refusal)
	}
	require.ErrorContains(t, s.apply(s.sleepingAdvice(2, 4), nil), "--admission-listen")
	set, err := s.Client.AppsV1().StatefulSets(s.namespace).Get(t.Context(), "db", metav1.GetOptions{})
	require.NoError(t, err)
	require.Empty(t, set.Annotations)
	require.Zero(t, *set.Spec.Replicas)
}
