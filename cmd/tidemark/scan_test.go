package main

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// scanning runs a command that scans as a process, since one can open the engine only once. It must leave no file behind.
func scanning(t *testing.T, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	return scanningWith(t, func(*os.Process) {}, args...)
}

// scanningWith is like scanning, and calls a function once the process has started.
func scanningWith(t *testing.T, started func(*os.Process), args ...string) (status int, stdout, stderr string) {
	t.Helper()
	testenv.Slow(t)
	clickhousetest.Require(t)
	var out, errOut bytes.Buffer
	directory := t.TempDir()
	process := exec.CommandContext(t.Context(), os.Args[0], args...)
	process.Dir, process.Stdout, process.Stderr = directory, &out, &errOut
	process.Env = append(os.Environ(), "RUN_COMMAND=1", "XDG_CONFIG_HOME="+directory, "KUBECONFIG="+directory+"/none", "TMPDIR="+directory)
	require.NoError(t, process.Start())
	started(process.Process)
	if err := process.Wait(); !errors.As(err, new(*exec.ExitError)) {
		require.NoError(t, err)
	}
	left, err := os.ReadDir(directory)
	require.NoError(t, err)
	require.Empty(t, left)
	return process.ProcessState.ExitCode(), out.String(), errOut.String()
}

func TestScanGivesTheSizesOfAServer(t *testing.T) {
	testenv.Concurrent(t)
	const gib = 1 << 30
	started := time.Now().AddDate(0, 0, -30)
	workload := func(namespace, name string, usedGiB float64) prometheustest.Workload {
		return prometheustest.Workload{
			Namespace: namespace, Name: name, Kind: "Deployment", Replicas: 2, Started: started,
			CPU: 4, Memory: 8 * gib, MemoryLimit: 8 * gib, UsedCPU: 1, UsedMemory: usedGiB * gib,
		}
	}
	killed := workload("shop", "orders", 7)
	killed.Killed, killed.Restarts = time.Now().Add(-time.Hour), 1
	cluster := prometheustest.NewCluster(workload("shop", "cart", 1), killed, workload("lab", "idle", 2))
	address := prometheustest.Start(t, cluster, prometheustest.Config{History: 4 * 24 * time.Hour}).URL.String()
	up := startUp(t, t.TempDir(), "--prometheus-url", address)

	status, table, stderr := scanning(t, "scan", "--prometheus-url", address, "-n", "shop", "--cpu-price", "20")
	require.Zero(t, status, stderr)
	require.Regexp(t, `^The requests are worth 320 USD a month, and would be worth 86.40 .*\n\nSERVICE +CPU.*\nshop/orders +4→1080m .* 8Gi→9.63Gi +=request .* OOM kills\nshop/cart +4→1080m .*\n\nServices: 2 in all, 1 at risk`, table)
	require.Regexp(t, `(?s)\nused on average +4.00 .*\nfreed by the sizes +11.68 +\S+ +234\n.*\nAn estimate of the bill needs`, table)

	status, lines, stderr := scanning(t, "scan", "--prometheus-url", address, "-o", "json")
	require.Zero(t, status, stderr)
	sizes := func(r *tidemarkv1.Recommendation) string {
		return formatSize(r.GetRecommended()) + formatLimitChanges(r.GetRecommendedLimits(), nil)
	}
	scanned := map[string]string{}
	for line := range strings.Lines(lines) {
		var service tidemarkv1.ServiceSummary
		require.NoError(t, protojson.Unmarshal([]byte(line), &service))
		scanned[service.GetRecommendation().GetService()] = sizes(service.GetRecommendation())
	}
	require.Len(t, scanned, 3)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		served := map[string]string{}
		for service, r := range up.recommendations(t) {
			served[service] = sizes(r)
		}
		assert.Equal(c, scanned, served)
	}, 3*time.Minute, time.Second)

	status, patches, stderr := scanning(t, "export", "--prometheus-url", address, "-n", "lab", "--check")
	require.Equal(t, 1, status, stderr)
	require.Contains(t, patches, "kind: Deployment\nmetadata:\n  name: idle\n  namespace: lab\n")
}

func TestScanCleansUpWhenItsTerminalCloses(t *testing.T) {
	testenv.Concurrent(t)
	if signal.Ignored(syscall.SIGHUP) {
		testenv.Unsupported(t, "the tests run under nohup")
	}
	scanner := make(chan *os.Process, 1)
	prometheus := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		assert.NoError(t, r.ParseForm()) // A server notices the end of a connection only after the body.
		process := <-scanner
		scanner <- process
		_ = process.Signal(syscall.SIGHUP) // It may have ended after an earlier request.
		<-r.Context().Done()
	}))
	defer prometheus.Close()
	status, _, stderr := scanningWith(t, func(p *os.Process) { scanner <- p }, "scan", "--prometheus-url", prometheus.URL)
	require.Equal(t, 1, status, stderr)
}

func TestScanNamesWhatIsWrongWithPrometheus(t *testing.T) {
	testenv.Long(t)
	for want, answer := range map[string]http.HandlerFunc{
		"such as a login page":      func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>Sign in</html>") },
		"there is no /api/v1/query": http.NotFound,
		"billing is disabled": func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, `{"error": {"code": 400, "message": "billing is disabled"}}`, http.StatusBadRequest)
		},
		"kube-state-metrics": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"status": "success", "data": {"resultType": "matrix", "result": [null, {}]}}`)
		},
		"no org id": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "no org id", http.StatusUnauthorized) },
		"let it scrape kube-state-metrics": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprint(w, `{"status": "success", "data": {"resultType": "vector", "result": []}}`)
		},
	} {
		other := httptest.NewServer(answer)
		t.Cleanup(other.Close)
		status, stdout, stderr := scanning(t, "scan", "--prometheus-url", other.URL)
		require.Equal(t, []any{1, ""}, []any{status, stdout})
		require.Contains(t, stderr, want)
	}
}

func TestScanKeepsTheTokenOfTheKubeconfigAtTheAPIServer(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	defer other.Close()
	// The list of Services is redirected, or the probe, or the queries after it.
	for _, redirected := range []string{"GET /api/v1/services", "GET /api/v1/namespaces/", "POST /api/v1/namespaces/"} {
		api := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.Method+" "+r.URL.Path, redirected) {
				http.Redirect(w, r, other.URL, http.StatusFound)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, `{"data": {"result": [{}]}, "items": [
				{"metadata": {"namespace": "team", "name": "prom", "labels": {"app": "team-prometheus"}}, "spec": {"ports": [{"port": 80}]}}]}`)
		}))
		t.Cleanup(api.Close)
		kubeconfig := filepath.Join(t.TempDir(), "config")
		require.NoError(t, os.WriteFile(kubeconfig, fmt.Appendf(nil, `{current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
  users: [{name: u, user: {token: s3cret}}], clusters: [{name: c, cluster: {server: %q, insecure-skip-tls-verify: true}}]}`, api.URL), 0o600))

		status, _, stderr := scanning(t, "scan", "--kubeconfig", kubeconfig)
		require.Equal(t, 1, status, stderr)
		require.Contains(t, stderr, other.URL)
		require.NotContains(t, stderr, "s3cret")
	}
}
