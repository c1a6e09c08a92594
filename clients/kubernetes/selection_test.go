package kubernetes_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

func (l *lab) labelNamespace(value string) {
	patch := `{"metadata": {"labels": {"agent": "` + value + `"}}}`
	_, err := l.Client.CoreV1().Namespaces().Patch(l.t.Context(), l.namespace, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	require.NoError(l.t, err)
}

// awaitCovered waits until the agent has told the server that it serves a namespace, and returns all that it serves.
func (s *site) awaitCovered(namespace string) (covered []string) {
	require.Eventually(s.t, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		covered = s.covered
		return slices.Contains(covered, namespace)
	}, patience, 50*time.Millisecond)
	return covered
}

func TestAgentWorksOnlyWhileTheNamespaceMatches(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook() // The API server calls the webhook whatever the labels are.
	s.agent, s.options.NamespaceSelector = s.PatientConfig(t), labels.SelectorFromSet(labels.Set{"agent": s.namespace})
	s.start().addStatefulSet(1, nil)
	// The agent takes labels and recommendations in order. Once it has answered in a new namespace, it knows all earlier ones.
	awaitAgent := func() {
		marker := &lab{Cluster: s.Cluster, t: t, namespace: s.Namespace(t)}
		marker.labelNamespace(s.namespace)
		require.NotContains(t, s.awaitCovered(marker.namespace), s.namespace)
		r, before := marker.advice(none, 2000, 2, 1, 1), len(s.reported())
		s.events <- r
		require.Eventually(t, func() bool { return len(s.reported()) > before }, patience, 50*time.Millisecond)
		require.Equal(t, r.GetService(), s.reported()[before].GetService(), "nothing is reported for a namespace that does not match")
	}

	s.events <- s.memoryAdvice("db", 2048, 1024) // The pods of the other tests may fill the node.
	awaitAgent()
	require.Equal(t, []int64{2048}, s.memory("db"))

	s.labelNamespace(s.namespace)
	s.awaitCovered(s.namespace)
	s.awaitApplied()
	s.awaitSettled()
	s.requireSuccessor("1Gi")

	s.labelNamespace("another")
	awaitAgent()
	s.requireSuccessor("2Gi")
	s.awaitPods(1)
	s.events <- s.memoryAdvice("db", 2048, 1536)
	awaitAgent()
	require.Equal(t, []int64{2048}, s.memory("db"), "the pod gets neither the noted size nor the recommended one")

	s.labelNamespace(s.namespace)
	s.awaitMemory("db", 1536)
}

func TestAgentThatMayNotReadNamespacesSaysSoAndChangesNothing(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite()
	s.options.NamespaceSelector = labels.SelectorFromSet(labels.Set{corev1.LabelMetadataName: s.namespace})
	s.start().awaitProblem("may not list and watch namespaces")
	r := s.advice(none, 2000, 2, 1, 1)
	require.False(t, s.controller.Observe(r.GetService(), r))
}
