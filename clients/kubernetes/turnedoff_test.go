package kubernetes_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// This needs the API server's own managed fields, and a RoleBinding that lets the agent read its Namespace.
func TestOffOnTheNamespaceCountsForTheNextPod(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, nil)
	s := l.newSite().withWebhook().start()
	s.grow()
	s.awaitSettled()
	s.requireSuccessor("3Gi")

	patch := []byte(`{"metadata": {"annotations": {"tidemark.dev/mode": "off"}}}`)
	_, err := l.Client.CoreV1().Namespaces().Patch(t.Context(), l.namespace, types.MergePatchType, patch, metav1.PatchOptions{})
	require.NoError(t, err)
	s.awaitDryRun(s.nextPod(), "1 2Gi 2 2Gi")
}
