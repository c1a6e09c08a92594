package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// everything is a running `tidemark up`.
type everything struct {
	process *exec.Cmd
	server  string
	log     output
}

func startUp(t *testing.T, data string, flags ...string) *everything {
	t.Helper()
	server := porttest.Reserve(t)
	up := &everything{server: server}
	up.process = exec.Command(os.Args[0], append([]string{"up", "--data", data, "--listen", server, "--http-listen=", "--clickhouse-listen=localhost:0"}, flags...)...)
	up.process.Env = append(os.Environ(), "RUN_COMMAND=1", "XDG_CONFIG_HOME="+data)
	up.process.Stdout, up.process.Stderr = &up.log, &up.log
	require.NoError(t, up.process.Start())
	t.Cleanup(func() {
		_ = up.process.Process.Kill()
		_ = up.process.Wait()
		if t.Failed() {
			t.Log(up.log.String())
		}
	})
	return up
}

// stop does what Ctrl-C does.
func (e *everything) stop(t *testing.T) {
	t.Helper()
	require.NoError(t, e.process.Process.Signal(os.Interrupt))
	require.NoError(t, e.process.Wait(), e.log.String())
}

// recommendations returns those of all services that have been evaluated.
func (e *everything) recommendations(t *testing.T) map[string]*tidemarkv1.Recommendation {
	t.Helper()
	_, stdout, _ := command(t, "list", "--server", e.server, "-o", "json")
	all := map[string]*tidemarkv1.Recommendation{}
	for line := range bytes.Lines([]byte(stdout)) {
		r := &tidemarkv1.Recommendation{}
		require.NoError(t, protojson.Unmarshal(line, r))
		if r.GetState() != tidemarkv1.RecommendationState_RECOMMENDATION_STATE_PENDING {
			all[r.GetService()] = r
		}
	}
	return all
}

// grownCluster has the history of a smaller cluster.
type grownCluster struct {
	http.Handler
	past *prometheustest.Cluster
}

func (c grownCluster) WriteHistory(out io.Writer, from, to time.Time) error {
	return c.past.WriteHistory(out, from, to)
}

// TestUp goes from a Prometheus to recommendations, and on through a kill, an outage and a restart.
func TestUp(t *testing.T) {
	testenv.Concurrent(t)
	const count, old, gib = 300, 14, 1 << 30 // workloads repeat after 14, and their history takes most of the time
	workloads := make([]prometheustest.Workload, count)
	for i := range workloads {
		workloads[i] = prometheustest.Workload{
			Namespace: fmt.Sprintf("team-%d", i%7), Name: fmt.Sprintf("db-%d", i), Kind: []string{"Deployment", "StatefulSet"}[i%2],
			Replicas: 1, CPU: 4, Memory: 8 * gib, UsedCPU: 1, UsedMemory: float64(1+i%7) * gib,
			Started: time.Now().AddDate(0, 0, -30), OldKubelet: true,
		}
		if i >= old {
			workloads[i].Started, workloads[i].UsedMemory = time.Now(), gib
		}
	}
	cluster := prometheustest.NewCluster(workloads...)
	began := time.Now()
	exporter := grownCluster{cluster, prometheustest.NewCluster(workloads[:old]...)}
	prometheus := prometheustest.Start(t, exporter, prometheustest.Config{History: 4 * 24 * time.Hour, Rules: true})
	testenv.Slow(t)
	clickhousetest.Require(t)

	t.Log("Prometheus is ready after", time.Since(began))
	data := t.TempDir()
	web := porttest.Reserve(t)
	flags := []string{"--prometheus-url", prometheus.URL.String(), "--http-listen", web, "--brake", "off"}
	began = time.Now()
	up := startUp(t, data, flags...)
	var first map[string]*tidemarkv1.Recommendation
	require.Eventually(t, func() bool {
		first = up.recommendations(t)
		return len(first) == count
	}, 5*time.Minute, time.Second)
	t.Log("recommendations after", time.Since(began))
	for name, r := range first {
		require.EqualValues(t, 4000, r.GetCurrent().GetCpuMillis(), name)
	}
	for _, w := range workloads[:old] {
		r := first[w.Namespace+"/"+w.Name]
		require.InDelta(t, 1250, r.GetTarget().GetCpuMillis(), 250, "%s: %s", w.Name, r.GetReasons())
	}
	require.Less(t, first["team-0/db-0"].GetTarget().GetMemoryBytes(), int64(2*gib))
	require.EqualValues(t, 8*gib, first["team-1/db-1"].GetTarget().GetMemoryBytes(), "the working set alone does not show a database's page cache")

	began = time.Now()
	cluster.Change(0, func(w *prometheustest.Workload) { w.Killed = began })
	require.Eventually(t, func() bool {
		return up.recommendations(t)["team-0/db-0"].GetTarget().GetMemoryBytes() > 8*gib
	}, 3*time.Minute, 200*time.Millisecond)
	t.Log("more memory after", time.Since(began))

	response, err := http.Get("http://" + web + "/metrics")
	require.NoError(t, err)
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Contains(t, string(metrics), `tidemark_component_problems{component="source cron"} 0`)
	require.Contains(t, string(metrics), fmt.Sprintf(`tidemark_source_services{component="source prometheus %s"} %d`, prometheus.URL.Host, count))

	before := up.recommendations(t)
	prometheus.Stop()
	evaluate := []string{"evaluate", "--server", up.server}
	for _, w := range workloads[:20] {
		evaluate = append(evaluate, w.Namespace+"/"+w.Name)
	}
	status, _, stderr := command(t, evaluate...)
	require.Zero(t, status, stderr)
	unchanged := func() {
		for name, r := range up.recommendations(t) {
			require.Equal(t, before[name].GetTarget().String(), r.GetTarget().String(), name)
		}
	}
	unchanged()

	up.stop(t)
	up = startUp(t, data, flags...)
	require.Eventually(t, func() bool { return len(up.recommendations(t)) == count }, time.Minute, 200*time.Millisecond)
	unchanged()
	require.Eventually(t, func() bool { return strings.Contains(up.log.String(), "interrupted, trying again") }, time.Minute, 200*time.Millisecond)
	prometheus.Run()
	require.Eventually(t, func() bool { return strings.Contains(up.log.String(), "working again") }, time.Minute, 200*time.Millisecond)
	up.stop(t)
}

func TestBrokenPartsAreNamedAndHoldScaleDowns(t *testing.T) {
	const parts = 120 // more than ClickHouse starts with by default
	data := t.TempDir()
	up := upOn(t, data)
	rowsOf(t, `
		INSERT INTO service_usage SELECT 'prod/db', toStartOfTenMinutes(now()) - 600 * number, 1, 500, 500, 0, 1, 1e9, 0, 20 FROM numbers(1300);
		INSERT INTO service_allocations VALUES ('prod/db', 4000, 4294967296, 1, {}, now() - 9 * 86400)`)
	awaitStdout(t, "4Gi→", "get", "prod/db")
	rowsOf(t, fmt.Sprintf(`SYSTEM STOP MERGES service_allocations;
		INSERT INTO service_allocations (service, replicas) SELECT 'lost', 1 FROM numbers(%d)
		SETTINGS max_block_size = 1, min_insert_block_size_rows = 1, min_insert_block_size_bytes = 1`, parts))
	paths := strings.Fields(rowsOf(t, "SELECT path FROM system.parts WHERE table = 'service_allocations' ORDER BY min_block_number OFFSET 1"))
	require.Len(t, paths, parts)
	up.stop(t)
	for _, path := range paths {
		require.NoError(t, os.Chmod(path+"data.bin", 0o600))
		require.NoError(t, os.Truncate(path+"data.bin", 0))
	}
	// An earlier power loss has broken a part of the same name, so the engine has to rename this one.
	require.NoError(t, os.Mkdir(filepath.Join(paths[0], "../detached", "broken-on-start_"+filepath.Base(paths[0])), 0o700))

	up = upOn(t, data)
	r := up.recommendations(t)["prod/db"]
	require.EqualValues(t, 4<<30, r.GetTarget().GetMemoryBytes())
	require.Contains(t, fmt.Sprint(r.GetReasons()), "DATA_LOST")
	const problem = "service_allocations has 121 broken parts"
	address, _ := up.greeting(t)
	status, stdout, stderr := command(t, "schema", "check", "--clickhouse-addr", address)
	require.Equal(t, 1, status)
	require.Contains(t, stdout+stderr, problem)
	status, _, stderr = command(t, "status")
	require.Equal(t, 1, status)
	require.Contains(t, stderr, problem)

	remedy := regexp.MustCompile(`tidemark sql "(.*)"`).FindStringSubmatch(stderr)
	require.NotNil(t, remedy, stderr)
	rowsOf(t, remedy[1])
	_, stdout, stderr = command(t, "schema", "check", "--clickhouse-addr", address)
	require.NotContains(t, stdout+stderr, "broken")
}
