package docs_test

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

const (
	quickstart = "docs/start/quickstart.md"
	patience   = 3 * time.Minute
)

func TestMain(m *testing.M) { kubetest.Main(m) }

// reader follows the manual, with free ports in place of the default ones.
type reader struct {
	doctest.Shell

	httpAddr     string
	replacements []string // pairs of what a page says and what the test uses
	isInGit      bool     // the directory is a Git repository
}

// install installs the program as the quickstart says.
func install(t *testing.T) *reader {
	t.Helper()
	testenv.Only(t, "docs")
	bin := t.TempDir()
	for _, block := range doctest.Blocks(t, quickstart, "Install") {
		doctest.Shell{Dir: doctest.Path("."), Env: []string{"GOBIN=" + bin}}.Run(t, block)
	}
	server, httpAddr, clickhouse := porttest.Reserve(t), porttest.Reserve(t), porttest.Reserve(t)
	return &reader{
		Shell: doctest.Shell{Dir: t.TempDir(), Env: []string{
			"PATH=" + bin + ":" + os.Getenv("PATH"), "XDG_CONFIG_HOME=" + t.TempDir(),
			"TIDEMARK_LISTEN=" + server, "TIDEMARK_SERVER=" + server, "TIDEMARK_HTTP_LISTEN=" + httpAddr, "TIDEMARK_CLICKHOUSE_LISTEN=" + clickhouse,
		}},
		httpAddr: httpAddr,
		replacements: []string{
			"localhost:8433", server, "localhost:8434", httpAddr, "--from-clickhouse", "--from-clickhouse --clickhouse-addr " + clickhouse,
		},
	}
}

// withoutNumbers is for outputs whose numbers depend on the time of day, such as those of the demo.
func withoutNumbers(output string) string {
	return regexp.MustCompile(`\d+(\.\d+)?`).ReplaceAllString(output, "…")
}

func (r *reader) run(t *testing.T, block doctest.Block) {
	t.Helper()
	if strings.Contains(block.Script, "backtest") {
		block.Output = withoutNumbers(block.Output)
	}
	if r.isInGit && strings.Contains(block.Script, "--write .") {
		r.Run(t, doctest.Block{Script: "git add ."}) // A page shows files that the reader's repository has already.
	}
	block.Script = strings.NewReplacer(r.replacements...).Replace(block.Script)
	t.Logf("%s\n%s", block.Script, r.Run(t, block))
}

func (r *reader) follow(t *testing.T, page string) {
	t.Helper()
	for _, block := range doctest.Blocks(t, page, "") {
		r.run(t, block)
	}
}

// followSections is like follow, for the sections with the given headings.
func (r *reader) followSections(t *testing.T, page string, headings ...string) {
	t.Helper()
	for _, heading := range headings {
		for _, block := range doctest.Blocks(t, page, heading) {
			r.run(t, block)
		}
	}
}

// inNewRepository returns a reader who works in an empty Git repository.
func (r *reader) inNewRepository(t *testing.T) *reader {
	t.Helper()
	moved := *r
	moved.Dir, moved.isInGit = t.TempDir(), true
	moved.run(t, doctest.Block{Script: "git init -q"})
	return &moved
}

func (r *reader) write(t *testing.T, name, content string) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(r.Dir, name), []byte(content), 0o600))
}

func awaitReady(t *testing.T, addr string) {
	t.Helper()
	require.Eventually(t, func() bool {
		response, err := http.Get("http://" + addr + "/readyz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}, patience, 100*time.Millisecond)
}

func TestQuickstart(t *testing.T) {
	r := install(t)
	for _, block := range doctest.Blocks(t, quickstart, "Rescue a service") {
		r.run(t, block)
		awaitReady(t, r.httpAddr)
	}
}

// CI runs the README's make targets, and TestGuides its report.
func TestREADMECallsTheDemo(t *testing.T) {
	r := install(t)
	blocks := doctest.Blocks(t, "README.md", "")
	for _, target := range matches(`(?m)^(make \S+)`, blocks[0].Script) {
		require.Contains(t, doctest.Read(t, ".ci/run"), target)
	}
	log := r.Run(t, doctest.Block{Script: "tidemark demo --free-ports --fleet 20 # keeps running", Output: "running until Ctrl-C … --server … the console"})
	r.replacements = []string{"localhost:8433", matches(`--server (\S+)`, log)[0]}

	calls := strings.Split(strings.ReplaceAll(blocks[2].Script, "\\\n", ""), "\n")
	require.Len(t, calls, 3)
	r.run(t, doctest.Block{Script: calls[0], Output: "ENQUEUE_OUTCOME_"})
	r.run(t, doctest.Block{Script: calls[1], Output: withoutNumbers(blocks[2].Output)})
	r.run(t, doctest.Block{Script: calls[2], Output: "resumeToken … synced"})
}

// shop returns the cluster that the manual's examples are about.
func shop() *prometheustest.Cluster {
	const gib = 1 << 30
	// Usage is rounded up to millicores, so the least error in a rate of exactly one core would show as 1001m.
	const oneCore = 0.9995
	workload := func(kind, name string, memoryGiB, usedGiB float64) prometheustest.Workload {
		return prometheustest.Workload{
			Namespace: "shop", Kind: kind, Name: name, Replicas: 2, Started: time.Now().AddDate(0, 0, -30), NoCache: kind == "Deployment",
			CPU: 4, Memory: memoryGiB * gib, MemoryLimit: memoryGiB * gib, UsedCPU: oneCore, UsedMemory: usedGiB * gib,
		}
	}
	search := workload("Deployment", "search", 8, 6)
	search.Killed, search.Restarts = time.Now().Add(-time.Hour), 1
	postgres := workload("StatefulSet", "orders-postgres", 16, 4)
	postgres.Series = map[string]float64{`kube_pod_annotations{annotation_tidemark_dev_memory_setting="2Gi"}`: 1}
	cart := workload("Deployment", "cart", 8, 1)
	postgres.Nodes, search.Nodes, cart.Nodes = []string{"a", "b"}, []string{"a", "c"}, []string{"b", "d"}
	cluster := prometheustest.NewCluster(cart, postgres, search)
	for _, name := range []string{"a", "b", "c", "d"} {
		cluster.AddNode(prometheustest.Node{Name: name, Pool: "general", CPU: 8, Memory: 32 * gib})
	}
	return cluster
}

// The guide to Kubernetes needs a node, so make test-install follows it.
func TestGuides(t *testing.T) {
	r := install(t)
	prometheus := prometheustest.Start(t, shop(), prometheustest.Config{History: 9 * 24 * time.Hour}).URL.String()
	r.replacements = append(r.replacements, "http://localhost:9090", prometheus)
	r.write(t, "server.yaml", "policies: [{name: careful, services: shop/cart, mode: up-only}]")
	r.run(t, doctest.Block{Script: "tidemark up --policy server.yaml --prometheus-url " + prometheus + " # keeps running"})
	awaitReady(t, r.httpAddr)

	// The first page waits for all recommendations, and the last one adds a service.
	for _, page := range []string{
		"guides/collect", "start/first-report", "concepts/sizing", "guides/policies", "guides/databases", "guides/cpu", "guides/vpa",
		"guides/teams", "guides/replicas", "guides/schedules", "guides/console", "operate/troubleshooting", "api/grpc", "api/own-data",
	} {
		t.Run(page, func(t *testing.T) { r.follow(t, "docs/"+page+".md") })
	}
	t.Run("guides/gitops", func(t *testing.T) {
		for _, recipe := range []string{"Flux", "Argo CD", "Several environments", "Your own charts", "A weekly pull request", "Print patches"} {
			r.inNewRepository(t).followSections(t, "docs/guides/gitops.md", recipe)
		}
	})
	t.Run("guides/on-call", func(t *testing.T) {
		const page = "docs/guides/on-call.md"
		r.followSections(t, page, "Stop all changes")
		// No agent runs, so the test reports the resize that the guide undoes.
		r.run(t, doctest.Block{Script: "tidemark get shop/orders-postgres", Output: "4→1200m 16Gi→8.06Gi"})
		r.run(t, doctest.Block{Script: "tidemark report shop/orders-postgres --outcome APPLIED"})
		r.followSections(t, page, "See what has changed", "Undo a change", "Take back one bad hour", "Pin a size")
	})
	t.Run("README", func(t *testing.T) {
		blocks := doctest.Blocks(t, "README.md", "")
		require.Len(t, blocks, 3)
		require.Contains(t, blocks[1].Script, doctest.Blocks(t, quickstart, "Install")[0].Script)
		_, blocks[1].Script, _ = strings.Cut(blocks[1].Script, "\n")
		r.run(t, blocks[1])
	})
}

func TestGuideToOwnTable(t *testing.T) {
	r := install(t)
	r.run(t, doctest.Block{Script: "tidemark up # keeps running"})
	awaitReady(t, r.httpAddr)
	r.run(t, doctest.Block{Script: `tidemark sql "CREATE DATABASE metrics"
tidemark sql "CREATE TABLE metrics.usage (service String, host String, ts DateTime, cores Float64, rss UInt64, cache UInt64) ENGINE = MergeTree ORDER BY ts"
tidemark sql "INSERT INTO metrics.usage SELECT 'prod/billing', toString(number % 2), now() - 300 * intDiv(number, 2), 0.8, exp2(31), exp2(28) FROM numbers(8000)"`})
	r.follow(t, "docs/api/own-table.md")
	r.run(t, doctest.Block{Script: `tidemark sql "INSERT INTO metrics.usage VALUES ('prod/new', 'a', now(), 1, 1e9, 0)"`})
	r.run(t, doctest.Block{Script: `curl -sS localhost:8434/v1/queue -d '{"service": "prod/new"}'`, Output: "has samples, but no size"})
}

func TestGuideToResizing(t *testing.T) {
	r := install(t)
	cluster := kubetest.Start(t)
	namespace := cluster.Namespace(t)
	r.Env = append(r.Env, "KUBECONFIG="+cluster.Kubeconfig)
	r.replacements = append(r.replacements, " prod ", " "+namespace+" ")
	cluster.RunPods(t, namespace).Need("db", 1100<<20, time.Second)
	r.write(t, "db.yaml", `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: postgres, resources: {limits: {cpu: 1, memory: 1Gi}}}]`)
	r.run(t, doctest.Block{Script: "kubectl -n prod apply -f db.yaml"})
	defer r.run(t, doctest.Block{Script: "kubectl -n prod delete -f db.yaml"}) // Other tests share the API server.
	r.run(t, doctest.Block{Script: "tidemark up --kubernetes # keeps running"})
	awaitReady(t, r.httpAddr)
	r.follow(t, "docs/guides/resize.md")
}
