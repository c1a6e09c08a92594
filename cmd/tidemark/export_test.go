package main

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage"
)

// startObserving runs a fleet that is only observed.
func startObserving(t *testing.T) {
	t.Helper()
	startFleet(t, `
defaults: {mode: observe-only}
policies:
- {name: fixed-cpu, services: prod/cache, mode: {cpu: "off"}}
- {name: careful, services: prod/careful, max_change: {down: 25%}, min: {replicas: 1}}`)
}

// startFleet runs a server with a policy file. Each service has 4 cores and 8Gi, and uses 1 core, 2Gi and no page cache.
func startFleet(t *testing.T, policies string) {
	t.Helper()
	startFleetWithLabels(t, policies, nil)
}

func startFleetWithLabels(t *testing.T, policies string, labels map[string]map[string]string) {
	t.Helper()
	stack := stacktest.Start(t, server.Config{Policy: writePolicy(t, policies)})
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("TIDEMARK_SERVER", stack.Addr)
	now := time.Now().Truncate(recommender.SlotLength)
	usage := map[string][]recommender.Slot{}
	var services []storage.Service
	for name, s := range map[string]struct {
		kind, container string
		age             time.Duration
		labels          map[string]string
	}{
		"prod/cache": {kind: "Deployment", container: "main", age: recommender.Window},
		"prod/kv-tikv": {"StatefulSet", "tikv", recommender.Window, map[string]string{
			"app_kubernetes_io_managed_by": "tidb-operator", "app_kubernetes_io_instance": "kv", "app_kubernetes_io_component": "tikv",
			"tidemark.dev/memory-setting": "none",
		}},
		"prod/web":     {kind: "Rollout", container: "main", age: recommender.Window},
		"prod/careful": {kind: "Deployment", container: "main", age: recommender.Window},
		"lab/young":    {kind: "Deployment", container: "main", age: 12 * time.Hour},
	} {
		if labels[name] != nil {
			s.labels = labels[name]
		}
		var slots []recommender.Slot
		for at := now.Add(-s.age); !at.After(now); at = at.Add(recommender.SlotLength) {
			slots = append(slots, recommender.Slot{
				Start: at.Unix(), CPUMillis: 1000, CPUTotalMillis: 1000, CPUReplicas: 1, MemoryBytes: 2 << 30, MemoryReplicas: 1, CacheKnown: true,
			})
		}
		usage[name] = slots
		namespace, workload, _ := strings.Cut(name, "/")
		services = append(services, storage.Service{
			Name: name, Time: now.Add(-s.age), Labels: s.labels, Size: size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 1},
			Limits:   size.Limits{Known: true, MemoryBytes: 8 << 30},
			Workload: &tidemarkv1.Workload{Namespace: namespace, Kind: s.kind, Name: workload, Container: s.container},
		})
	}
	require.NoError(t, stack.DB.SaveUsage(t.Context(), usage))
	require.NoError(t, stack.DB.SaveSizes(t.Context(), services))
	for name := range usage {
		_, err := stack.Client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: name})
		require.NoError(t, err)
	}
}

func TestObservingTeamGetsItsSizes(t *testing.T) {
	testenv.Slow(t)
	startObserving(t)
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	t.Setenv("TIDEMARK_PROMETHEUS_URL", web.URL) // for a source
	stricter := writePolicy(t, "defaults: {min: {cpu: 8}}")
	checkOutputs(t, []outputTest{
		{command: "list --min-change 20", prints: []string{"4→(1080m)", "8Gi→(2.31Gi)", "4→(~1080m)", "held back", "provisional"}},
		{command: "list -n lab -o wide", prints: []string{"lab/young", "1/2Gi"}, not: []string{"prod/"}},
		{command: "list --reason off", prints: []string{"prod/cache"}, not: []string{"prod/web"}},
		{command: "savings --min-change 20 -o wide", prints: []string{"-2.92 cores, -5.69Gi", "4→~1080m", "~-2.92 cores", "do not count as freed", "none/8Gi"}},
		{command: "get prod/web -o json", prints: []string{`"recommendedLimits":{"memoryBytes":"8589934592"}`}},
		{command: "explain prod/web --verbose", prints: []string{"2 GiB → 2.3 GiB", "2.3 GiB → 2.31 GiB", "recommended limits"}},
		{command: "get web", status: 1, prints: []string{"did you mean prod/web?"}},
		{command: "get prod/cachee", status: 1, prints: []string{"did you mean prod/cache?"}},
		{command: "enqueue prod/web", prints: []string{"prod/web: queued"}},
		{command: "__complete -- get pr", prints: []string{"prod/web\n"}},
		{command: "list --server " + web.URL, status: 1, prints: []string{"this is an HTTP port"}},
		{command: "policy diff " + stricter, prints: []string{"5 of 5 services differs"}},

		// The policy of the cache does not size its CPU.
		{command: "export prod/cache", prints: []string{"# prod/cache: memory from 8Gi to 2368Mi\n", `cpu: "4"`, "memory: 2368Mi"}, not: []string{"only observes"}},
		{command: "export prod/kv-tikv", prints: []string{"kind: TidbCluster\nmetadata:\n  name: kv\n  namespace: prod\nspec:\n  tikv:\n    limits:\n      memory: 8Gi\n"}},
		{command: "export prod/web", prints: []string{"no patch reaches spec.template.spec.containers[name=main].resources of its Rollout"}, not: []string{"kind:"}},
		{command: "export prod/web --format values", prints: []string{"\nresources:\n  limits:\n    memory: 8Gi\n  requests:\n    cpu: 1080m\n    memory: 2368Mi\n"}},
		{command: "export --check", status: 1, prints: []string{"a change is due for 4 of"}, not: []string{"young"}},
		{command: "export --check --min-change 90", prints: []string{"No change is due"}, not: []string{"kind:"}},
		{command: "export -n lab --all --no-namespace", prints: []string{"lab/young: the size that it has in the cluster", "memory: 8Gi"}, not: []string{"namespace", "replicas:"}},
		{command: "export --all --no-namespace", status: 1, prints: []string{`they are in ["lab" "prod"]`}, not: []string{"kind:"}},
		{command: "export prod/careful --all", prints: []string{"\n  replicas: 1\n"}},
		{
			command: "export prod/careful --min-change 50", not: []string{"replicas:"},
			prints: []string{"memory from 8Gi to 6Gi (as far as max_change allows towards 2368Mi)", "limits:\n            memory: 8Gi\n", "memory: 6Gi\n", `cpu: "3"`},
		},
		{command: "export --policy " + stricter, status: 1, prints: []string{"--policy is only for a scan"}},
		{command: "export --prometheus-url " + web.URL + " --server " + web.URL, status: 1, prints: []string{"--server cannot be combined"}},
		{command: "export -n lap --check", status: 1, prints: []string{"no services match"}},
	})
}

// fixedServer lists the same recommendations whatever the filter.
type fixedServer struct {
	tidemarkv1.UnimplementedRecommendationServiceServer
	recommendations []*tidemarkv1.Recommendation
}

func (s *fixedServer) ListRecommendations(context.Context, *tidemarkv1.ListRecommendationsRequest) (*tidemarkv1.ListRecommendationsResponse, error) {
	return &tidemarkv1.ListRecommendationsResponse{Recommendations: s.recommendations}, nil
}

// serveFixed runs a fixedServer with recommendations in the text format, and returns the flag for it.
func serveFixed(t *testing.T, recommendations ...string) string {
	t.Helper()
	fixed := &fixedServer{}
	for _, text := range recommendations {
		r := &tidemarkv1.Recommendation{}
		require.NoError(t, prototext.Unmarshal([]byte(text), r))
		fixed.recommendations = append(fixed.recommendations, r)
	}
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	served := grpc.NewServer()
	tidemarkv1.RegisterRecommendationServiceServer(served, fixed)
	go func() { _ = served.Serve(listener) }()
	t.Cleanup(served.Stop)
	return " --server " + listener.Addr().String()
}

func TestDryRunPrintsADiffThatGitApplies(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Chdir(t.TempDir())
	manifest := func(cpu string) string {
		return "kind: Deployment\r\nmetadata: {name: web}\r\nspec:\r\n  template:\r\n    spec:\r\n" +
			"      containers: [{name: main, resources: {requests: {cpu: " + cpu + "}}}]\r\n"
	}
	require.NoError(t, os.WriteFile("web.yaml", []byte(manifest("2")), 0o600))
	server := serveFixed(t, `service: "shop/web" workload {namespace: "shop" kind: "Deployment" name: "web" container: "main"}
		current {cpu_millis: 2000 replicas: 1} recommended {cpu_millis: 500 replicas: 1}`)
	checkOutputs(t, []outputTest{
		{command: "export --write . --check" + server, status: 1, prints: []string{"the files of 1 of the services would change"}},
		{command: "export --write . --format values", status: 1, prints: []string{"--format cannot be combined"}},
		{command: "export --dry-run", status: 1, prints: []string{"add --write DIR"}},
		{command: "export --write missing", status: 1, prints: []string{"--write: stat missing"}},
	})
	status, stdout, stderr := command(t, strings.Fields("export --write . --dry-run"+server)...)
	require.Zero(t, status, stderr)
	require.Contains(t, stdout, "\n\nThe export would change 1 service in 1 file, and left out 0.\n")

	apply := exec.CommandContext(t.Context(), "git", "apply") // It would refuse if the export had changed the file.
	apply.Stdin = strings.NewReader(stdout)
	output, err := apply.CombinedOutput()
	require.NoError(t, err, "%s", output)
	got, err := os.ReadFile("web.yaml")
	require.NoError(t, err)
	require.Equal(t, manifest("500m"), string(got))
}

type outputTest struct {
	command     string
	status      int
	prints, not []string
}

func checkOutputs(t *testing.T, tests []outputTest) {
	t.Helper()
	for _, test := range tests {
		status, stdout, stderr := command(t, strings.Fields(test.command)...)
		output := stdout + stderr
		assert.Equal(t, test.status, status, "%s: %s", test.command, output)
		for _, text := range test.prints {
			assert.Contains(t, output, text, test.command)
		}
		for _, text := range test.not {
			assert.NotContains(t, output, text, test.command)
		}
	}
}
