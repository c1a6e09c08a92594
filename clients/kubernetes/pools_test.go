package kubernetes_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	source "github.com/tidemark-project/tidemark/sources/kubernetes"
)

func TestDaemonSetHasASizeForEachNodePool(t *testing.T) {
	testenv.Only(t, "deployers")
	t.Parallel()
	const declared = 2 << 30
	l := newLabIn(t, kubetest.StartWhole(t), examples+"rbac.yaml") // Its node is in no pool.
	l.kubelet.RestartKilled()
	l.kubelet.ReportContainerIDs()
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	require.NoError(t, os.WriteFile(policy, []byte(enforcing), 0o600))
	stack := stacktest.Start(t, server.Config{Policy: policy})
	s := &site{lab: l, address: stack.Addr, options: kubernetes.Options{Namespaces: []string{l.namespace}}}
	s.filter = &tidemarkv1.Filter{AllContainers: true, NodePools: true}
	s.withWebhook().start()
	config := source.Config{Cluster: l.Config, Namespaces: []string{l.namespace}, Server: stack.Client, Logger: slog.New(slog.DiscardHandler)}
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, source.Run(t.Context(), config)) })
	t.Cleanup(running.Wait)

	podOn := func(node string) (found corev1.Pod) {
		require.Eventually(t, func() bool {
			for _, pod := range l.pods() {
				if pod.Spec.NodeName == node {
					found = pod
				}
			}
			return found.Status.Phase == corev1.PodRunning
		}, patience, 100*time.Millisecond)
		return found
	}
	memoryOn := func(node string) int64 { return podOn(node).Spec.Containers[1].Resources.Limits.Memory().Value() }
	awaitMemory := func(service string, least int64) {
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			response, err := stack.Client.GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: l.namespace + "/" + service})
			require.NoError(c, err)
			assert.GreaterOrEqual(c, response.GetRecommendation().GetCurrentLimits().GetMemoryBytes(), least)
		}, patience, 200*time.Millisecond)
	}
	join := func(node, pool string) { l.AddNode(t, node, map[string]string{"karpenter.sh/nodepool": pool}) }

	join("busy-1", "busy")
	join("busy-2", "busy")
	join("quiet-1", "quiet")
	_, err := l.Client.AppsV1().DaemonSets(l.namespace).Create(t.Context(), &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "db"},
		Spec:       appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}, Template: template()},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
	awaitMemory("db@busy", declared)
	awaitMemory("db@quiet:proxy", 1)

	killed, sibling := podOn("busy-1"), podOn("busy-2")
	l.kubelet.Need(killed.Name+"/db", appetite, timeToKill)
	awaitMemory("db@busy", appetite)
	awaitMemory("db", appetite)
	require.Eventually(t, func() bool { return memoryOn("busy-1") >= appetite && memoryOn("busy-2") >= appetite }, patience, 200*time.Millisecond)
	require.Equal(t, sibling.UID, podOn("busy-2").UID, "it is resized in place")
	require.EqualValues(t, declared, memoryOn("quiet-1"))
	require.EqualValues(t, declared, memoryOn(l.namespace))

	for node, pool := range map[string]string{"busy-3": "busy", "quiet-2": "quiet", "new-1": "new"} {
		join(node, pool)
		require.Equal(t, pool != "quiet", memoryOn(node) >= appetite, node)
		require.EqualValues(t, 1, podOn(node).Generation, "the webhook has given it that size")
	}
}
