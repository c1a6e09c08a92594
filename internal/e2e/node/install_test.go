//go:build linux

package node

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
)

var (
	imageArchive = flag.String("image", "", "archive of the image tidemark")
	imageTag     = flag.String("tag", "", "tag of that image")
	helm         = flag.String("helm", "", "binary of helm, with kubectl beside it")
)

const redisLimit = 128

// installation is a cluster with a Redis in the namespace prod, and a user who follows the manual.
type installation struct {
	*scenario
	shell doctest.Shell
	db    *redis
}

func TestInstall(t *testing.T) {
	testenv.Only(t, "install")
	c := startCluster(t, currentRelease(), *imageArchive)
	s := &installation{scenario: newScenario(t, c, "prod")}
	require.NoError(t, os.Symlink(doctest.Path("deploy"), filepath.Join(s.dir, "deploy")))
	s.shell = doctest.Shell{Dir: s.dir, Env: []string{
		"REPOSITORY=tidemark", "TAG=" + *imageTag, "HOME=" + s.dir, "KUBECONFIG=" + filepath.Join(c.dir, "admin.kubeconfig"),
		"PATH=" + filepath.Dir(*helm) + ":" + filepath.Dir(*binary) + ":" + os.Getenv("PATH"),
	}}
	for _, variable := range os.Environ() { // such as HELM_KUBEAPISERVER, which would name another cluster
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "HELM_") {
			s.shell.Env = append(s.shell.Env, name+"=")
		}
	}
	s.db = s.createRedis(redisLimit)

	// Each step builds on the one before.
	step := func(name string, test func(*testing.T, *installation)) {
		passed := t.Run(name, func(t *testing.T) {
			s.t = t
			t.Cleanup(s.saveLogs)
			test(t, s)
		})
		s.t = t
		if !passed {
			t.FailNow()
		}
	}
	step("install", chartListsWorkloadsWithUsage)
	step("console", consoleNeedsTheToken)
	step("command-line", ownCommandLineConnects)
	step("read-only", defaultsChangeNothing)
	step("dry-run", dryRunOnlyLogs)
	step("upgrade", upgradeKeepsDataAndRescuesRedis)
	step("webhook", webhookSizesNewPod)
	step("backup", restoreBringsBackTheBackup)
	step("teams", annotationSetsTheMinimum)
	step("uninstall", uninstallLeavesWorkloadsAlone)
	step("example", exampleGetsData)
}

func chartListsWorkloadsWithUsage(t *testing.T, s *installation) {
	s.createVolume("chart")
	begin := time.Now()
	s.shell.Run(t, s.guide("helm install"))
	t.Logf("measured: helm install to ready: %.0f s", time.Since(begin).Seconds())

	s.shell.Run(t, s.guide("tidemark list"))
	s.db.connect()
	require.NoError(t, s.db.fill(0, 32))
	s.awaitUsage(32)

	engineLimit, err := strconv.Atoi(s.sql("SELECT value FROM system.server_settings WHERE name = 'max_server_memory_usage'")[0])
	require.NoError(t, err)
	t.Logf("measured: the engine limits itself to %dMi", engineLimit>>20)
	require.Positive(t, engineLimit)
	require.Less(t, engineLimit, 2<<30, "the engine sizes itself by the container's limit, not by the node")
}

func consoleNeedsTheToken(t *testing.T, s *installation) {
	token := strings.TrimSpace(s.shell.Run(t, s.guide("get secret")))
	port, forward := freePort(), s.guide("port-forward")
	forward.Script = strings.Replace(forward.Script, " 8434", " "+port+":8434", 1)
	s.shell.Run(t, forward)
	awaitHTTP(t, "http://"+loopback(port)+"/readyz")

	for _, call := range []struct {
		path, token string
		status      int
		body        string
	}{
		{"/", "", http.StatusOK, "<title>Tidemark"},
		{"/v1/recommendations", "", http.StatusUnauthorized, "token"},
		{"/v1/recommendations", "wrong", http.StatusUnauthorized, "token"},
		{"/v1/recommendations", token, http.StatusOK, s.service},
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+loopback(port)+call.path, nil)
		require.NoError(t, err)
		if call.token != "" {
			request.Header.Set("Authorization", "Bearer "+call.token)
		}
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		require.NoError(t, err)
		require.Equal(t, call.status, response.StatusCode, "%s: %s", call.path, body)
		require.Contains(t, string(body), call.body)
	}
}

func ownCommandLineConnects(t *testing.T, s *installation) {
	port, forward, list := freePort(), s.guide("service/tidemark 8433"), s.guide("TIDEMARK_SERVER")
	forward.Script = strings.Replace(forward.Script, " 8433", " "+port+":8433", 1)
	list.Script = strings.Replace(list.Script, ":8433", ":"+port, 1)
	s.shell.Run(t, forward)
	s.shell.Run(t, list)
}

func defaultsChangeNothing(t *testing.T, s *installation) {
	s.db.connect()
	require.Error(t, s.db.fill(0, redisLimit+8), "more data than the limit kill Redis")
	await(t, "more memory is recommended", func() bool {
		return strings.Contains(s.read("get", s.service), fmt.Sprintf("%dMi→", redisLimit))
	})

	for _, version := range s.pods.all() {
		require.Equal(t, redisLimit, version.limit())
	}
	require.NotContains(t, s.kubectl("get", "statefulsets,pods", "--output=yaml", "--show-managed-fields"), "tidemark")
	require.Empty(t, s.kubectl("get", "mutatingwebhookconfigurations", "--output=name"))
}

func dryRunOnlyLogs(t *testing.T, s *installation) {
	for _, text := range []string{"> policy.yaml", "agent.dryRun=true", "logs deployment"} {
		s.shell.Run(t, s.guide(text))
	}
	for _, version := range s.pods.all() {
		require.Equal(t, redisLimit, version.limit())
	}
}

func upgradeKeepsDataAndRescuesRedis(t *testing.T, s *installation) {
	secrets := func() string { return s.bash("kubectl -n tidemark get secret tidemark-tokens -o jsonpath={.data}") }
	tokens, rows, before := secrets(), s.rows(), s.awaitPod("Redis runs", pod.isRunning)

	begin := time.Now()
	s.shell.Run(t, s.guide("agent.dryRun=false"))
	after, limit := s.awaitLimitAbove(redisLimit)
	t.Logf("measured: helm upgrade to Redis running with %dMi: %.0f s", limit, time.Since(begin).Seconds())
	require.Equal(t, before.UID, after.UID, "it is resized in place")
	require.Contains(t, s.bash("kubectl -n tidemark get configmap tidemark -o yaml"), "mode: up-only", "the policy outlasts the upgrade")
	s.db.connect()
	require.NoError(t, s.db.fill(0, redisLimit+8))
	s.db.requireHolds(redisLimit + 8)

	// Turning the agent on leaves the server's pod alone, but a new image replaces it.
	s.tagImage("next")
	// The webhook shares one emulated core with ClickHouse, and is reached through a shell. That takes more than its usual 2 s.
	s.bash(`helm upgrade tidemark deploy/helm/tidemark -n tidemark --reuse-values --set image.tag=next,agent.webhook.timeoutSeconds=30
		kubectl -n tidemark rollout status deployment`)
	require.Equal(t, tokens, secrets())
	require.Subset(t, s.rows(), rows)
	await(t, "the agent watches the new server", func() bool { return s.status().Watchers > 0 })
}

func webhookSizesNewPod(t *testing.T, s *installation) {
	old, _ := s.awaitLimitAbove(redisLimit)
	require.Equal(t, old.limit(), s.replace(old).limit(), "the new pod is created with the new size")
	s.awaitLimitAbove(redisLimit)
	require.Equal(t, "128Mi", s.kubectl("get", "statefulset/db", "--output=jsonpath={.spec.template.spec.containers[0].resources.limits.memory}"))
}

func restoreBringsBackTheBackup(t *testing.T, s *installation) {
	blocks := doctest.Blocks(t, "docs/operate/upgrades.md", "Backup on Kubernetes")
	before := s.rows()
	s.shell.Run(t, blocks[0])
	during := s.rows()
	var later []string
	await(t, "there are samples that the backup lacks", func() bool {
		later = slices.DeleteFunc(s.rows(), func(row string) bool { return !strings.HasPrefix(row, "sample") || slices.Contains(during, row) })
		return len(later) > 0
	})

	for _, block := range blocks[1:] {
		s.shell.Run(t, block)
	}
	restored := s.rows()
	require.Subset(t, restored, before)
	require.NotContains(t, restored, later[0])
	s.awaitHealthy()
}

func annotationSetsTheMinimum(t *testing.T, s *installation) {
	for _, heading := range []string{"4. Scale down too", "5. Let teams turn it on"} {
		for _, block := range doctest.Blocks(t, "docs/start/kubernetes.md", heading) {
			s.shell.Run(t, block)
		}
	}
	s.awaitLimitAbove(255)
}

func uninstallLeavesWorkloadsAlone(t *testing.T, s *installation) {
	before, _ := s.awaitLimitAbove(redisLimit)
	s.bash("helm uninstall tidemark -n tidemark --wait")
	require.Equal(t, "Bound", s.bash("kubectl -n tidemark get pvc tidemark -o jsonpath={.status.phase}"))
	require.NotContains(t, s.kubectl("get", "mutatingwebhookconfigurations,clusterroles,clusterrolebindings,roles,rolebindings"), "tidemark")
	s.bash("kubectl delete namespace tidemark")
	after, _ := s.awaitLimitAbove(redisLimit)
	require.Equal(t, before.UID, after.UID)
}

func exampleGetsData(t *testing.T, s *installation) {
	s.createVolume("example")
	s.tagImage("latest")
	s.db.connect()
	require.NoError(t, s.db.fill(0, 32))

	shell := doctest.Shell{Dir: doctest.Path("examples/kubernetes"), Env: s.shell.Env}
	for _, block := range doctest.Blocks(t, "examples/kubernetes/README.md", "Install") {
		shell.Run(t, block)
	}
	s.awaitUsage(32)
	await(t, "the service is listed", func() bool { return strings.Contains(s.read("list"), s.service) })
	await(t, "the agent watches", func() bool { return s.status().Watchers > 0 })
}

// guide returns the first block of the guide to Kubernetes that has a text.
func (s *installation) guide(command string) doctest.Block {
	blocks := doctest.Blocks(s.t, "docs/start/kubernetes.md", "")
	require.Len(s.t, blocks, 16, "each block of the page needs a step that runs it")
	i := slices.IndexFunc(blocks, func(block doctest.Block) bool { return strings.Contains(block.Script, command) })
	require.NotEqual(s.t, -1, i, "the page does not show %s", command)
	return blocks[i]
}

func (s *installation) bash(script string) string {
	s.t.Helper()
	return s.shell.Run(s.t, doctest.Block{Script: script})
}

func (s *installation) tagImage(tag string) {
	s.cluster.mustShell(s.t, fmt.Sprintf("ctr -n k8s.io images tag docker.io/library/tidemark:%s docker.io/library/tidemark:%s", *imageTag, tag))
}

// createVolume stands in for a provisioner. Like a new disk, the volume belongs to root and has a lost+found.
func (s *installation) createVolume(name string) {
	s.cluster.mustShell(s.t, "mkdir -p -m 700 /volumes/"+name+"/lost+found")
	s.apply(fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: %s}
spec:
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /volumes/%[1]s}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
`, name))
}

// sql returns the rows of a query's result.
func (s *installation) sql(query string) []string {
	s.t.Helper()
	return strings.Split(strings.TrimSpace(s.read("sql", "--output=csv", query)), "\n")[1:]
}

// rows returns the content of the tables that only grow.
func (s *installation) rows() []string {
	return s.sql(`SELECT 'sample', toString((service, metric_name, ts, value, arrived_at)) FROM prometheus_metrics
		UNION ALL SELECT 'usage', toString((service, slot)) FROM service_usage
		UNION ALL SELECT 'signal', toString(service) FROM recommendation_signals
		UNION ALL SELECT 'size', toString((service, updated_at, memory_bytes)) FROM service_allocations
		UNION ALL SELECT 'recommendation', toString((service, revision)) FROM service_recommendation_history`)
}

// awaitUsage waits until Redis' memory has come all the way from the kubelet to the table that recommendations are made from.
func (s *installation) awaitUsage(amount int) {
	await(s.t, "there is usage", func() bool {
		time.Sleep(5 * time.Second) // each query starts a process on the emulated CPU
		return s.sql(fmt.Sprintf("SELECT count() FROM service_usage WHERE service = '%s' AND memory_bytes >= %d", s.service, amount<<20))[0] != "0"
	})
	s.awaitHealthy()
}

// awaitHealthy waits until the status shows no problem.
func (s *installation) awaitHealthy() { s.read("status") }

// read repeats a command in the server's pod until it succeeds: on a busy host, the emulated engine misses deadlines.
func (s *installation) read(args ...string) (stdout string) {
	await(s.t, "tidemark "+args[0]+" succeeds", func() bool {
		var err error
		if stdout, err = s.tidemark(args...); err != nil {
			s.t.Log(err, stdout)
		}
		return err == nil
	})
	return stdout
}

// saveLogs keeps what Tidemark's pods have to say after a step, since the next one may replace them.
func (s *installation) saveLogs() {
	objects, _ := output(s.cluster.kubectlCommand("-n", "tidemark", "get", "pods,events"))
	logs := objects + s.cluster.shell(s.t, "tail -n 40 /var/log/pods/tidemark_*/*/*.log 2>&1")
	writeFile(s.t, s.dir, filepath.Base(s.t.Name())+".log", logs)
	if s.t.Failed() { // for CI, which keeps only the output
		status, err := s.tidemark("status")
		s.t.Log(logs, status, err)
	}
}
