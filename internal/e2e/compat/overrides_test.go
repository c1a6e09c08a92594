package compat

import (
	"fmt"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestMain(m *testing.M) { kubetest.Main(m) }

func TestAgentsObeyAPerson(t *testing.T) {
	released, current := builds(t)
	for _, agent := range []build{released, current} {
		t.Run(agent.version, func(t *testing.T) {
			t.Parallel()
			obeyAPerson(t, agent, current)
		})
	}
}

func obeyAPerson(t *testing.T, agent, current build) {
	s, cluster := newSite(t), kubetest.Start(t)
	namespace := cluster.Namespace(t)
	kubelet, service := cluster.RunPods(t, namespace), namespace+"/db"
	require.NoError(t, cluster.Client.AppsV1().RESTClient().Post().Namespace(namespace).Resource("deployments").SetHeader("Content-Type", "application/yaml").
		Body([]byte(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {replicas: 2, selector: {matchLabels: {app: db}},
template: {metadata: {labels: {app: db}}, spec: {containers: [{name: main, image: app, resources: {requests: {cpu: 4, memory: 4Gi}, limits: {memory: 4Gi}}}]}}}}`)).
		Do(t.Context()).Error())
	requireSize := func(t require.TestingT, want string) {
		pods, err := cluster.Client.CoreV1().Pods(namespace).List(s.t.Context(), metav1.ListOptions{})
		require.NoError(t, err)
		require.Len(t, pods.Items, 2)
		for _, pod := range pods.Items {
			resources := pod.Spec.Containers[0].Resources
			request, limit := kube.WithoutNudges(resources.Requests.Memory().Value()), kube.WithoutNudges(resources.Limits.Memory().Value())
			require.Equal(t, want, fmt.Sprint(resources.Requests.Cpu(), " ", size.FormatMemory(request), " ", size.FormatMemory(limit)))
		}
	}
	// awaitSize also waits until the server has seen the size.
	awaitSize := func(want, shown string) {
		t.Helper()
		began := time.Now()
		s.eventually(func(t *assert.CollectT) { requireSize(t, want) })
		t.Logf("%s after %.1f s", want, time.Since(began).Seconds())
		s.await(`(?m)^  current +`+shown, current, "explain", service, "--verbose")
	}
	inCluster := []string{"kubernetes", "--kubeconfig", cluster.Kubeconfig, "--namespace", namespace}

	server := s.up(current)
	s.start(current, append([]string{"source"}, append(inCluster, "--skip-usage")...)...)
	s.await(service, current, "list")
	s.exec(insertUsage+"SELECT ?, toStartOfTenMinutes(now()) - 600 * number, 2, 500, 1000, 0, 2, 5e8, 0, 20 FROM numbers(1000)", service)
	s.await("4Gi→576Mi", current, "evaluate", service)
	require.Contains(t, s.run(current, "hold", service), "withdrawn: CPU from 4 cores to 0.54 cores")
	held := s.recommendation(current, "get", service)
	require.Equal(t, held.GetCurrent().String(), held.GetTarget().String())
	s.start(agent, append([]string{"agent"}, inCluster...)...).Await(t, "following the recommendations")
	time.Sleep(2 * time.Second)
	requireSize(t, "4 4Gi 4Gi")

	s.run(current, "release", service)
	awaitSize("540m 512Mi 4Gi", "540m +512Mi") // The agent says that it resizes in place, so the request follows the day's peak.
	require.NotContains(t, s.run(current, "undo", service, "--reason", "too slow"), "No agent")
	awaitSize("4 4Gi 4Gi", "4 +4Gi")
	require.NoError(t, server.Signal(os.Kill))
	server.Stop()
	s.up(current)
	s.await("PINNED", current, "evaluate", service, "-o", "json")
	time.Sleep(2 * time.Second)
	requireSize(t, "4 4Gi 4Gi")

	pinned := s.run(current, "pin", service, "--cpu", "6", "--at-least", "--for", "1h", "-o", "json")
	id := regexp.MustCompile(`"id": ?"([^"]+)"`).FindStringSubmatch(pinned)
	require.NotNil(t, id, pinned)
	awaitSize("6 4Gi 4Gi", "6 +4Gi")
	s.run(current, "release", service, "--id", id[1])
	awaitSize("4 4Gi 4Gi", "4 +4Gi")

	kubelet.Need("main", 4500<<20, time.Second)
	awaitSize("4 4928Mi 4928Mi", `4 +4\.81Gi`)
	require.Regexp(t, `(?s)held until.*released.*resize +Tidemark.*pinned back to 4 cores and 4 GiB.*too slow.*OOM-killed at 4 GiB`, s.run(current, "history", service))
}
