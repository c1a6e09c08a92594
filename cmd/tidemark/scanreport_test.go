package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

type scannedWorkload = prometheustest.Workload

// oversized returns a Deployment with 4 cores and 2Gi that uses 1 core and 600Mi.
func oversized(name string, change func(*scannedWorkload)) scannedWorkload {
	w := scannedWorkload{
		Namespace: "shop", Name: name, Kind: "Deployment", Replicas: 1, Started: time.Now().AddDate(0, 0, -40), NoCache: true, NoLabels: true,
		CPU: 4, Memory: 2 << 30, MemoryLimit: 2 << 30, UsedCPU: 1, UsedMemory: 600 << 20, MeasureEvery: 4 * time.Minute, DescribeEvery: 4 * time.Minute,
	}
	change(&w)
	return w
}

func requireFitsTerminal(t *testing.T, text string) {
	t.Helper()
	for line := range strings.Lines(text) {
		require.LessOrEqual(t, utf8.RuneCountInString(strings.TrimSuffix(line, "\n")), 120, line)
	}
}

func TestExportKeepsWhatAServerWouldRemember(t *testing.T) {
	testenv.Long(t)
	then := time.Now().AddDate(0, 0, -11)
	resize := func(w *scannedWorkload, mebibytes float64, since time.Time) {
		w.Memory, w.MemoryLimit, w.Revision, w.Started = mebibytes*(1<<20), mebibytes*(1<<20), int(since.Unix()), since
	}
	cluster := prometheustest.NewCluster(
		oversized("calm", func(*scannedWorkload) {}),
		oversized("rescued", func(w *scannedWorkload) {
			w.At = func(w *scannedWorkload, t time.Time) {
				if t.After(then.Add(time.Hour)) {
					resize(w, 2496, then.Add(time.Hour))
				} else if t.After(then) {
					w.Killed, w.Restarts = then, 1
				}
			}
		}),
		oversized("in-place", func(w *scannedWorkload) { // Its pod still shows the kill, which must not count at the present limit.
			w.At = func(w *scannedWorkload, t time.Time) {
				if t.After(then) {
					w.Killed, w.Restarts = then, 1
				}
				if t.After(then.Add(time.Minute)) {
					w.Memory, w.MemoryLimit = 2496<<20, 2496<<20
				}
			}
		}),
		oversized("child", func(w *scannedWorkload) {
			w.At = func(w *scannedWorkload, t time.Time) {
				if t.After(then.Add(time.Hour)) {
					resize(w, 2496, then.Add(time.Hour))
				} else if t.After(then) {
					w.ChildKills = 1
				}
			}
		}),
		oversized("lowered", func(w *scannedWorkload) { // That has worked for a week, so a kill now does not bring the 8Gi back.
			killed := time.Now().Add(-48 * time.Hour)
			w.At = func(w *scannedWorkload, t time.Time) {
				resize(w, 8192, w.Started)
				if t.After(then) {
					resize(w, 2048, then)
				}
				if t.After(killed) {
					w.Killed, w.Restarts = killed, 1
				}
			}
		}),
		oversized("job", func(w *scannedWorkload) { // It runs for an hour each day, and one run was killed.
			w.Kind, w.At = "CronJob", func(w *scannedWorkload, t time.Time) {
				run := then.Add(t.Sub(then.AddDate(0, 0, -10)).Truncate(24*time.Hour)).AddDate(0, 0, -10)
				if w.Started = run; run.After(then.Add(2 * time.Hour)) {
					resize(w, 2496, run)
				}
				if t.Sub(run) > time.Hour && run.Sub(then).Abs() < 2*time.Hour {
					w.Finished = "OOMKilled"
				} else if t.Sub(run) > time.Hour {
					w.Finished = "Completed"
				}
			}
		}),
		oversized("undone", func(w *scannedWorkload) {
			w.At = func(w *scannedWorkload, t time.Time) {
				if t.After(then.Add(25 * time.Hour)) {
					resize(w, 2048, then.Add(25*time.Hour))
				} else if t.After(then) {
					resize(w, 768, then)
				}
			}
		}),
	)
	const history = 13 * 24 * time.Hour
	requests := map[string]string{"calm": "704Mi", "rescued": "2496Mi", "in-place": "2496Mi", "child": "2496Mi", "lowered": "2496Mi", "job": "2496Mi", "undone": "2Gi"}
	assertRequests := func(t assert.TestingT, values string) {
		for service, request := range requests {
			assert.Regexp(t, `# shop/`+service+`: .*\n(#.*\n)*resources:\n  limits:\n.*\n  requests:\n    cpu: .*\n    memory: `+request+`\n`, values)
		}
	}
	exportFrom := func(t *testing.T, address string) {
		status, values, stderr := scanning(t, "export", "--prometheus-url", address, "--format", "values")
		require.Zero(t, status, stderr)
		assertRequests(t, values)
		require.Regexp(t, "warning: Prometheus has 1[23] days of history: an OOM kill before that is unknown", stderr)
	}
	address := prometheustest.Start(t, cluster, prometheustest.Config{History: history}).URL.String()

	t.Run("Prometheus", func(t *testing.T) { exportFrom(t, address) })
	t.Run("VictoriaMetrics", func(t *testing.T) { exportFrom(t, prometheustest.StartVictoriaMetrics(t, cluster, history).String()) })
	t.Run("a source that writes through a server", func(t *testing.T) {
		up := startUp(t, t.TempDir())
		source := exec.CommandContext(t.Context(), os.Args[0], "source", "prometheus", "--ingest", "--server", up.server, "--prometheus-url", address)
		source.Env, source.Stderr = up.process.Env, t.Output()
		require.NoError(t, source.Start())
		t.Cleanup(func() { _ = source.Wait() }) // The end of the test has killed it.
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			_, values, _ := command(t, "export", "--server", up.server, "--format", "values")
			assertRequests(c, values)
		}, 3*time.Minute, time.Second)
	})
}

func TestReportHasEveryServiceAndWhatStandsAgainstIt(t *testing.T) {
	testenv.Long(t)
	const longName = "a-workload-whose-name-is-as-long-as-kubernetes-allows-it-to-be"
	gap := time.Now().Add(-2 * time.Hour)
	cluster := prometheustest.NewCluster(
		oversized("gap", func(w *scannedWorkload) {
			w.At = func(w *scannedWorkload, t time.Time) { w.Down = t.After(gap) && t.Before(gap.Add(45*time.Minute)) }
		}),
		oversized("bare", func(w *scannedWorkload) { w.Namespace, w.CPU, w.Memory, w.MemoryLimit = "lab", 0, 0, 0 }),
		oversized("greedy", func(w *scannedWorkload) { w.Memory, w.MemoryLimit, w.UsedMemory = 400<<20, 8<<30, 3<<30 }),
		oversized("right", func(w *scannedWorkload) { w.CPU, w.Memory, w.MemoryLimit = 1.1, 704<<20, 704<<20 }),
		oversized(longName, func(w *scannedWorkload) { w.SideCar = true }),
		oversized("scaled", func(w *scannedWorkload) {
			w.Autoscaler = &prometheustest.Autoscaler{Name: "scaled", Metrics: map[string]string{"memory": "utilization"}}
			w.At = func(w *scannedWorkload, t time.Time) { w.Replicas = 2 + 2*(t.UTC().Hour()/12) }
		}),
	)
	prometheus := prometheustest.Start(t, cluster, prometheustest.Config{History: 4 * 24 * time.Hour})
	address := prometheus.URL.String()

	status, table, stderr := scanning(t, "scan", "--prometheus-url", address, "--cpu-price", "20")
	require.Zero(t, status, stderr)
	requireFitsTerminal(t, table)
	for _, want := range []string{
		`shop/gap +4→~1080m .* 2Gi→~704Mi .* missing data`, `gap\s+of\s+about\s+[345]0\s+minutes`,
		`lab/bare +none→\(1080m\) .* no request`, `shop/greedy .* above its request`, `shop/right +1100m +none +1 +704Mi`,
		"shop/" + longName + `\n +4→1200m`, `shop/scaled +4→1080m .* ø3.0 +175 +autoscaled`, `\nmissing usage .* shop/gap`,
		`\nlab +1 +0.00 +(19.9\d|20.00) +-21.60 +1.0\d`, // The mean includes the slots at both ends, which the history covers only in part.
	} {
		assert.Regexp(t, want, table)
	}
	require.NotContains(t, stderr, "allowlist", "no policy selects by labels")
	require.NotContains(t, stderr, "teams")

	status, _, stderr = scanning(t, "export", "--prometheus-url", address, "-n", "lab", "--check")
	require.Equal(t, 1, status, stderr)
	require.Contains(t, stderr, "The missing requests of lab/bare are left out")
	require.NotContains(t, stderr, "No change is due")

	t.Run("through the API server", func(t *testing.T) {
		const prefix = "/api/v1/namespaces/monitoring/services/stack:9090/proxy"
		api := http.NewServeMux()
		api.Handle("GET "+prefix+"/", http.StripPrefix(prefix, httputil.NewSingleHostReverseProxy(prometheus.URL)))
		api.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
		for path, body := range map[string]string{
			"/api/v1/services": `{"items": [{"metadata": {"namespace": "monitoring", "name": "stack", "labels": {"app": "kube-prometheus-stack-prometheus"}},
				"spec": {"ports": [{"name": "reloader-web", "port": 8080}, {"name": "http-web", "port": 9090}]}}]}`,
			"/apis/apps/v1/namespaces/shop/deployments": `{"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1", "items": [
				{"metadata": {"namespace": "shop", "name": "gap", "annotations": {"tidemark.dev/min-memory": "1Gi"}}},
				{"metadata": {"namespace": "shop", "name": "right", "labels": {"app.kubernetes.io/part-of": "checkout"}}}]}`,
			"/api/v1/namespaces/lab": `{"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
				"metadata": {"name": "lab", "annotations": {"tidemark.dev/min-cpu": "2"}}}`,
		} {
			api.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				fmt.Fprint(w, body)
			})
		}
		server := httptest.NewServer(api)
		defer server.Close()
		kubeconfig := filepath.Join(t.TempDir(), "config")
		require.NoError(t, os.WriteFile(kubeconfig, fmt.Appendf(nil,
			`{current-context: c, contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}`, server.URL), 0o600))

		status, text, stderr := scanning(t, "scan", "shop/*", "--kubeconfig", kubeconfig, "-l", "app.kubernetes.io/part-of=checkout", "--explain")
		require.Zero(t, status, stderr)
		require.Contains(t, stderr, "Reading the Service monitoring/stack:9090")
		require.Regexp(t, `^shop/right \(Sized\): Its size fits its usage(.*\n)+.*with 8 % headroom`, text)
		require.NotContains(t, text, "shop/greedy")
		require.Contains(t, stderr, "ignores what teams have set for shop/gap: pass")
		require.NotContains(t, stderr, "forbidden", "the built-in policy needs no annotations")

		_, _, stderr = scanning(t, "export", "-n", "lab", "--kubeconfig", kubeconfig, "--prometheus-service", "monitoring/stack:9090")
		require.Contains(t, stderr, "ignores what teams have set for lab/bare: pass")

		status, _, stderr = scanning(t, "scan", "shop/*", "--kubeconfig", kubeconfig, "--policy", writePolicy(t, "defaults: {teams: {may_set: [min]}}"))
		require.Zero(t, status, stderr)
		require.Regexp(t, `may be missing.*clusters.postgresql.cnpg.io \(forbidden\).*namespaces \(forbidden\)`, stderr)
		require.NotContains(t, stderr, "deployments.apps")
		require.NotContains(t, stderr, "ignores")
	})
}

func TestScanAdvisesAHeapAndKeepsRoomForSharedBuffers(t *testing.T) {
	testenv.Long(t)
	engine := func(name string, used float64, series map[string]float64) scannedWorkload {
		return oversized(name, func(w *scannedWorkload) {
			w.Memory, w.MemoryLimit, w.UsedMemory, w.Series = 6<<30, 6<<30, used*(1<<20), series
			w.CPULimit, w.Replicas = w.CPU, 2
		})
	}
	cluster := prometheustest.NewCluster(
		engine("billing", 2048, map[string]float64{`jvm_memory_bytes_max{container="db",area="heap"}`: 4 << 30}),
		engine("postgres", 3000, map[string]float64{`pg_settings_shared_buffers_bytes{container="exporter"}`: 3 << 30}), // Half is private.
	)
	address := prometheustest.Start(t, cluster, prometheustest.Config{History: 8 * 24 * time.Hour}).URL.String()
	scan := func(args ...string) string {
		status, stdout, stderr := scanning(t, append([]string{"scan", "--prometheus-url", address, "--memory-price", "4"}, args...)...)
		require.Zero(t, status, stderr)
		return stdout
	}

	table := scan()
	requireFitsTerminal(t, table)
	require.Contains(t, table, "Advice for shop/billing, worth 22.00 USD a month: Lowering `-Xmx` from 4Gi to 2560Mi would free 2816Mi")
	require.Regexp(t, "a heap far above the usage +0.00 +5.50 +22.00 +1 +shop/billing\n  Lowering `-Xmx`", table)
	require.Regexp(t, `shop/postgres .* 6Gi→4.5Gi`, table)
	require.Equal(t, 1, strings.Count(table, "Advice for"))
	require.Regexp(t, `"advised": ?"2684354560".*"monthlySavings": ?22\b`, scan("-o", "json"))
	require.Contains(t, scan("--explain", "shop/billing"), "Advice: Lowering `-Xmx`")
}

func TestScanReadsTheFilesOfABacktest(t *testing.T) {
	const hostile = "vms/<b>\u202e"
	usage := "service,ts_unix,cpu_cores,mem_bytes\nvms/\x1b[31m,1305154500,1,600Mi\n"
	for i := range 10 * 288 {
		usage += fmt.Sprintf("vms/db,%d,1,600Mi\n", 1_304_290_800+300*i)
		if i >= 8*288 {
			usage += fmt.Sprintf("%s,%d,1,600Mi\n", hostile, 1_304_290_800+300*i)
		}
		if i < 288 {
			usage += fmt.Sprintf("vms/retired,%d,1,600Mi\n", 1_304_290_800+300*i)
		}
	}
	sizes := "service,prov_cpu_cores,prov_mem_bytes,tier\nvms/db,4,2Gi,gold\nvms/retired,4,2Gi,\n" + hostile + ",4,2Gi,\n"
	directory := t.TempDir()
	for name, text := range map[string]string{"usage.csv": usage, "sizes.csv": sizes} {
		require.NoError(t, os.WriteFile(filepath.Join(directory, name), []byte(text), 0o600))
	}
	args := []string{"scan", "--usage", directory + "/usage.csv", "--services", directory + "/sizes.csv"}

	status, table, stderr := scanning(t, args...)
	require.Zero(t, status, stderr)
	require.Regexp(t, `\ntoo little history +0.00 +1.3\d +1 +vms/<b>`, table)
	require.Regexp(t, `vms/db +4→1200m +- +1 +2Gi→704Mi`, table)
	require.Regexp(t, `vms/<b>\S+ +4→1200m +- +1 +2Gi→~704Mi .* new service`, table)
	require.False(t, strings.ContainsAny(table+stderr, "\x1b\u202e"))
	require.Contains(t, stderr, "left out, as a name has at most")
	require.Contains(t, stderr, "the recording ends on May 11, 2011")
	require.Contains(t, stderr, "left out, as their usage ends a week or more before that of the others: vms/retired")

	status, table, stderr = scanning(t, append(args, "-l", "tier=gold", "-o", "wide", "--group-by", "tier")...)
	require.Zero(t, status, stderr)
	require.Regexp(t, `\nTIER .*\ngold +1 +4.00 / 2.00 +1.00 / 0.59 +2.80 / 1.31 +0.20 / 0.10\n`, table)
	require.Regexp(t, `PEAK.*\nvms/db .* 600Mi .*\n\nServices: 1 in all`, table)
}

func TestScanNamesMistakesBeforeItReads(t *testing.T) {
	for want, args := range map[string][]string{
		"there is no cluster to look for Prometheus in": {},
		"--selector:":                   {"-l", "a in"},
		"a scan reads only one":         {"--prometheus-url", "http://localhost:1", "--prometheus-service", "a/b"},
		"--explain cannot be combined":  {"--explain", "-o", "html"},
		"--pools cannot be combined":    {"--pools", "-o", "csv"},
		"is not the name of a label":    {"--group-by", "team=a"},
		"--group-by cannot be combined": {"--group-by", "team", "-o", "csv"},
	} {
		status, _, stderr := scanning(t, append([]string{"scan"}, args...)...)
		require.Equal(t, 1, status, stderr)
		require.Contains(t, stderr, want)
	}
}
