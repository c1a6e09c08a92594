package compat

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The last release's agent may run beside this server during an upgrade, and must not leave a scope then either.
func TestTokensLeadNoAgentOutOfTheirScope(t *testing.T) {
	released, current := builds(t)
	for _, agent := range []build{released, current} {
		t.Run(agent.version, func(t *testing.T) {
			t.Parallel()
			reportOutOfScope(t, agent, current)
		})
	}
}

func reportOutOfScope(t *testing.T, agent, current build) {
	s, cluster := newSite(t), kubetest.Start(t)
	shop, dir := cluster.Namespace(t), t.TempDir()
	cluster.RunPods(t, shop)
	for _, name := range []string{"vm0", "pay", "own"} {
		require.NoError(t, cluster.Client.AppsV1().RESTClient().Post().Namespace(shop).Resource("deployments").SetHeader("Content-Type", "application/yaml").
			Body(fmt.Appendf(nil, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {app: %[1]s}},
template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: main, image: app, resources: {requests: {memory: 4Gi}, limits: {memory: 4Gi}}}]}}}}`, name)).
			Do(t.Context()).Error())
	}
	var tokens strings.Builder
	for name, rights := range map[string]string{
		"admin": "operator", "central": "agent", "team-agent": "agent tenants=team",
		"vms": "source tenants=" + shop + " namespaces=shop-prod,shop-test", "team": "source tenants=team namespaces=*", "pods": "source",
	} {
		role, scope, _ := strings.Cut(rights, " ")
		fmt.Fprintf(&tokens, "%s %s %x %s\n", name, role, sha256.Sum256([]byte(name)), scope)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "tokens"), []byte(tokens.String()), 0o600))
	s.up(current, "--tokens", filepath.Join(dir, "tokens"))
	conn, err := grpc.NewClient(s.server, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	require.NoError(t, err)
	defer conn.Close()

	rescue := func(token, service string, workload *tidemarkv1.Workload) {
		ctx, client := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token), tidemarkv1.NewIngestServiceClient(conn)
		response, err := client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
			Service: service, Workload: workload, Size: &tidemarkv1.Size{MemoryBytes: 4 << 30, Replicas: 1}, Limits: &tidemarkv1.Limits{MemoryBytes: 4 << 30},
		}}})
		require.NoError(t, err)
		require.Empty(t, response.GetRejections())
		_, err = client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{{Service: service, Metric: model.MetricMemoryKill, Value: 4 << 30}}})
		require.NoError(t, err)
		s.await("4Gi→4.81Gi", current, "get", service, "--token-file", filepath.Join(dir, "admin"))
	}
	awaitRaised := func(want ...string) {
		s.eventually(func(t *assert.CollectT) {
			pods, err := cluster.Client.CoreV1().Pods(shop).List(s.t.Context(), metav1.ListOptions{})
			require.NoError(t, err)
			var raised []string
			for _, pod := range pods.Items {
				if pod.Spec.Containers[0].Resources.Limits.Memory().Value() > 4<<30 {
					raised = append(raised, pod.Labels["app"])
				}
			}
			require.ElementsMatch(t, want, raised)
		})
	}
	startAgent := func(token string) *process.Process {
		return s.start(agent, "agent", "kubernetes", "--kubeconfig", cluster.Kubeconfig, "--namespace", shop, "--cluster-name", "main",
			"--token-file", filepath.Join(dir, token)).Await(t, "following the recommendations")
	}

	central := startAgent("central")
	rescue("vms", shop+"/vm0", nil)
	rescue("team", "team/pay", &tidemarkv1.Workload{Cluster: "main", Namespace: shop, Kind: "Deployment", Name: "pay"})
	rescue("pods", shop+"/own", &tidemarkv1.Workload{Cluster: "main", Namespace: shop, Kind: "Deployment", Name: "own"})
	awaitRaised("own") // By then the agent has seen the other two.
	s.await(`team/pay: the token "team" does not name the cluster "main"`, current, "status", "--token-file", filepath.Join(dir, "admin"))
	central.Stop()
	awaitRaised("own")

	// An agent whose own token is limited to the tenant may follow that tenant's source.
	startAgent("team-agent")
	awaitRaised("own", "pay")
}
