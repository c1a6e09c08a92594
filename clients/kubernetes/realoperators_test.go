package kubernetes_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file is for `make test-operators`.

// realCRD finds a CRD in the directories realCRDs, or skips the test.
func (l *lab) realCRD(name string) *unstructured.Unstructured {
	for _, directory := range realCRDs {
		files, err := filepath.Glob(filepath.Join(directory, "*.yaml"))
		require.NoError(l.t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(l.t, err)
			for document := range strings.SplitSeq(string(text), "\n---\n") {
				if strings.Contains(document, "\n  name: "+name+"\n") {
					return l.parseObject(document)
				}
			}
		}
	}
	testenv.Unsupported(l.t, "there is no CRD %s: put it into the directory CRDS", name)
	return nil
}

// programOf returns the operator that a variable names, or skips the test.
func programOf(t *testing.T, variable string) string {
	testenv.Only(t, "operators")
	return os.Getenv(variable)
}

// runOperator runs a program until the test ends, and shows the end of its log if that fails. For the program, the hosts are
// names of loopback, and no others exist.
func (d *database) runOperator(hosts, env []string, program string, args ...string) {
	etc := d.t.TempDir()
	require.NoError(d.t, os.WriteFile(etc+"/hosts", []byte("127.0.0.1 localhost "+strings.Join(hosts, " ")+"\n"), 0o600))
	require.NoError(d.t, os.WriteFile(etc+"/resolv.conf", []byte("nameserver 127.0.0.1\n"), 0o600))
	const script = `mount --bind "$0/hosts" /etc/hosts && mount --bind "$0/resolv.conf" /etc/resolv.conf && exec "$@"`
	var log strings.Builder
	ctx, stop := context.WithCancel(context.WithoutCancel(d.t.Context()))
	command := exec.CommandContext(ctx, "unshare", append([]string{"--mount", "sh", "-c", script, etc, program}, args...)...)
	command.Env, command.Stdout, command.Stderr = append(env, "KUBECONFIG="+d.Kubeconfig, "PATH="+os.Getenv("PATH")), &log, &log
	require.NoError(d.t, command.Start())
	d.t.Cleanup(func() {
		stop()
		_ = command.Wait() // it is killed
		if d.t.Failed() {
			d.t.Log(log.String()[max(0, log.Len()-20_000):])
		}
	})
}

// requireReplaced applies a recommendation, and checks that the operator has replaced all pods by ones with its size.
func (d *database) requireReplaced(r *tidemarkv1.Recommendation) {
	d.t.Helper()
	before := d.podUIDs()
	require.Equal(d.t, r.GetTarget().GetMemoryBytes()>>30, d.awaitApplied(r))
	for _, pod := range d.pods() {
		require.NotContains(d.t, before, pod.UID)
		require.EqualValues(d.t, 1, pod.Generation, "it was not resized")
		has := resourcesOf(pod, d.container)
		require.Equal(d.t, r.GetTarget().GetMemoryBytes(), has.Limits.Memory().Value())
	}
}

func TestRealOperatorOfArgoRollouts(t *testing.T) {
	program := programOf(t, "TIDEMARK_ARGO_ROLLOUTS")
	d := newResource(t, products["rollout"])
	for _, plural := range []string{"analysisruns", "analysistemplates", "clusteranalysistemplates", "experiments"} {
		d.installCRD(d.realCRD(plural + ".argoproj.io"))
	}
	d.runOperator(nil, nil, program, "--namespaced", "--namespace", d.namespace, "--leader-elect=false")
	d.startController(nil)
	d.awaitPods(2)

	d.requireReplaced(d.recommend(0, 2, 3))
	d.requireReplaced(d.recommend(0, 3, 1))
	d.awaitApplied(d.recommend(0, 1, 1, withReplicas(3)))
	require.Len(t, d.pods(), 3)
	d.replicas = 3

	// The operator leaves a resize in place alone.
	pods := d.podUIDs()
	require.EqualValues(t, 2, d.awaitApplied(d.recommend(0, 1, 2, allowing(none))))
	require.Equal(t, pods, d.podUIDs())
	d.requireReplaced(d.recommend(0, 2, 3))

	// A release that waits for promotion holds back a raise, but no rescue.
	d.patch(`{"spec": {"strategy": {"canary": {"steps": [{"pause": {}}]}}}}`)
	d.awaitStatus("phase", "Healthy")
	d.patch(`[{"op": "replace", "path": "/spec/template/spec/containers/1/image", "value": "db:2"}]`)
	d.await(d.recommend(0, 3, 4), `status.phase is "Paused"`)
	pods = d.podUIDs()
	require.EqualValues(t, 4, d.awaitApplied(d.recommend(0, 3, 4, afterKill)))
	d.requireDeclared("3Gi")
	require.Equal(t, pods, d.podUIDs())

	d.patch(`{"spec": {"strategy": {"canary": {"steps": null}}}}`)
	d.addTemplateDeployment()
	d.awaitMemory("db", 2048)
	d.awaitStatus("phase", "Healthy")
	d.requireReplaced(d.recommend(0, 2, 5))
}

// awaitStatus waits until the operator has seen the resource, if it tells that, and a field of the status has a value.
func (d *database) awaitStatus(field, value string) {
	d.t.Helper()
	require.Eventually(d.t, func() bool {
		object := d.get()
		status, _ := object.Object["status"].(map[string]any)
		return status[field] == value && slices.Contains([]any{nil, fmt.Sprint(object.GetGeneration())}, status["observedGeneration"])
	}, patience, 50*time.Millisecond)
}

func TestRealOperatorOfClickHouse(t *testing.T) {
	program := programOf(t, "TIDEMARK_CLICKHOUSE_OPERATOR")
	d := newResource(t, products["clickhouse"])
	for _, name := range []string{
		"clickhouseinstallationtemplates.clickhouse.altinity.com", "clickhouseoperatorconfigurations.clickhouse.altinity.com",
		"clickhousekeeperinstallations.clickhouse-keeper.altinity.com",
	} {
		d.installCRD(d.realCRD(name))
	}
	config := filepath.Join(t.TempDir(), "config.yaml")
	require.NoError(t, os.WriteFile(config, []byte("reconcile: {statefulSet: {update: {timeout: 60, pollInterval: 1}}, host: {wait: {exclude: false}}}"), 0o600))
	serveClickHouse(t)
	var hosts []string
	for _, name := range []string{"chi-db-main-0-0", "chi-db-main-0-1", "chi-db-side-0-0"} {
		hosts = append(hosts, name+"."+d.namespace+".svc.cluster.local")
	}
	env := []string{
		"WATCH_NAMESPACES=" + d.namespace, "OPERATOR_POD_NAMESPACE=" + d.namespace,
		"OPERATOR_K8S_CLIENT_QPS_LIMIT=200", "OPERATOR_K8S_CLIENT_BURST_LIMIT=400",
	}
	d.runOperator(hosts, env, program, "--config", config, "-logtostderr", "-v=1")
	d.startController(nil)
	d.awaitStatus("status", "Completed")
	d.awaitPods(3)
	before := d.podUIDs()

	idle, busy := d.recommend(0, 2, 1), d.recommend(1, 2, 4)
	d.awaitRefused(idle, "which keeps its memory")
	require.EqualValues(t, 4, d.awaitApplied(busy))
	d.awaitStatus("status", "Completed")
	require.Equal(t, []int64{4096, 4096, 2048}, d.memory("clickhouse"))
	after := d.podUIDs()
	require.NotSubset(t, before, after[:1])
	require.NotSubset(t, before, after[1:2])

	idle, busy = d.recommend(0, 4, 1), d.recommend(1, 4, 3)
	require.EqualValues(t, 3, d.awaitApplied(idle))
	require.EqualValues(t, 3, d.awaitApplied(busy))
	d.awaitStatus("status", "Completed")
	require.Equal(t, []int64{3072, 3072, 2048}, d.memory("clickhouse"))
	require.Equal(t, before[2], d.podUIDs()[2], "the host with another pod template is not restarted")
}

// serveClickHouse answers the operator as an idle server without tables would.
func serveClickHouse(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch query := strings.ToLower(r.FormValue("query") + string(body)); {
		case strings.TrimSpace(query) == "select 1":
			fmt.Fprint(w, "1\n")
		case strings.Contains(query, "version()"):
			fmt.Fprint(w, "value\nString\n25.8.1.1\n")
		case strings.Contains(query, "is_local"): // the host is in its cluster
			fmt.Fprint(w, "value\nString\n1\n")
		case strings.Contains(query, "create"):
			fmt.Fprint(w, "name\tquery\nString\tString\n")
		default:
			fmt.Fprint(w, "value\nString\n0\n")
		}
	}))
	require.NoError(t, server.Listener.Close())
	var err error
	server.Listener, err = net.Listen("tcp", "127.0.0.1:8123")
	require.NoError(t, err)
	server.Start()
	t.Cleanup(server.Close)
}
