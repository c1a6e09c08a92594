package chart

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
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
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/util/cert"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tokenfile "github.com/tidemark-project/tidemark/server/tokens"
)

// TestDataFlows runs the pods of each topology. They share one node, whose kubelet serves metrics.
func TestDataFlows(t *testing.T) {
	cluster := startCluster(t)
	kubelet := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `container_memory_working_set_bytes{id="/"} 1`)
	}))
	t.Cleanup(kubelet.Close)
	_, err := cluster.Client.CoreV1().Nodes().PatchStatus(t.Context(), "node-1", fmt.Appendf(nil,
		`{"status": {"addresses": [{"type": "InternalIP", "address": "127.0.0.1"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": %d}}}}`,
		kubelet.Listener.Addr().(*net.TCPAddr).Port))
	require.NoError(t, err)
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: kubelet.Certificate().Raw}))

	for name, test := range map[string]func(*testing.T, *release, *workload){
		"one pod": testOnePod, "report only": testReportOnly,
		"several servers": severalServers("tls.enabled=true"), "several servers without TLS": severalServers("tls.enabled=false"),
		"prometheus": testPrometheus, "examples": testExamples, "own secrets": testOwnSecrets,
		"vpa and keda": testVPAAndKEDA, "selector": testSelector, "two agents": testTwoAgents,
		"developer": testDeveloper, "sizings from prometheus": testSizingsFromPrometheus, "argo cd": testArgoCD,
		"upgrade during a rescue": testUpgradeDuringRescue,
	} {
		t.Run(name, func(t *testing.T) {
			r := newRelease(t)
			r.createSecret("kubelet", map[string]string{"ca.crt": ca})
			test(t, r, r.newWorkload())
		})
	}
}

func testOnePod(t *testing.T, r *release, db *workload) {
	r.install()
	server := r.start("tidemark")
	server.await(db.service, "list")
	assert.Contains(t, get(t, nil, "http://"+server.address(intstr.FromString("http"))), "<title>Tidemark")
	forwarded := r.run("tidemark", "list", "--server", server.address(intstr.FromString("grpc")), "--token", string(r.secret("tidemark-tokens")["viewer"]))
	assert.Contains(t, forwarded, db.service, "a port-forward needs no TLS")

	// The agent, a policy and a token need no restart.
	line, err := tokenfile.Grant{Name: "ann", Role: "viewer"}.Line("secret")
	require.NoError(t, err)
	r.install("agent.namespaces={"+db.namespace+"}", webhookValues(), "policy.policies[0].name=reloaded,policy.policies[0].services=*/*",
		"auth.extraTokens={"+line+"}")
	assert.Equal(t, server.PodTemplateSpec, r.deployments()["tidemark"].Spec.Template)
	server.syncVolumes()
	server.await("reloaded", "explain", db.service, "--token-file", r.file("secret"))
	agent := r.start("tidemark-agent")

	// That policy has no mode, and a hold overrules one.
	db.kubelet.Need("db", neededMemory, 0)
	server.await("Observing", "get", db.service)
	r.install("--reuse-values", "hold=true", "policy.defaults.mode=up-only")
	server.syncVolumes()
	server.await("hold file", "get", db.service, "--output=json")
	assert.Less(t, memoryLimit(db.pod(t)), neededMemory)
	r.install("--reuse-values", "hold=false")
	server.syncVolumes()
	db.awaitRescue()

	// The webhook takes a renewed certificate, and needs no server.
	server.stop()
	r.kubectl("delete", "secret", "tidemark-webhook")
	r.install("--reuse-values")
	agent.syncVolumes()
	address := agent.address(intstr.FromString("admission"))
	connection, err := tls.Dial("tcp", address, trusting(r.secret("tidemark-webhook")["ca.crt"], "127.0.0.1"))
	require.NoError(t, err)
	connection.Close()
	db.awaitWebhook()
	agent.stop()

	r.run("helm", "uninstall", r.name)
	r.install("sources.kubernetes.enabled=false", "--values="+r.file("server: {brake: off, workers: 4, prices: {cpu: 1500000, memory: 0.5}}"))
	server = r.start("tidemark")
	assert.Contains(t, server.Spec.Containers[0].Args, "--workers=4")
	assert.Contains(t, server.exec(t, "list"), db.service, "the data outlives the release")

	backup := strings.NewReader(server.exec(t, "backup", "-"))
	server.stop()
	r.install("sources.kubernetes.enabled=false,fullnameOverride=moved") // to an empty volume
	server = r.start("moved")
	const query = "SELECT service FROM service_allocations"
	assert.NotContains(t, server.exec(t, "sql", query), db.service)
	command := server.command(server.Spec.Containers[0], "restore", "--replace", "-")
	command.Stdin = backup
	_, err = output(command)
	require.NoError(t, err)
	server.stop()
	assert.Contains(t, r.start("moved").exec(t, "sql", query), db.service)
}

// testOwnSecrets has one certificate for the server and the webhook.
func testOwnSecrets(t *testing.T, r *release, db *workload) {
	r.createTokens()
	r.createSecret("clickhouse", map[string]string{"login": "secret\n"})
	chain, key, err := cert.GenerateSelfSignedCertKey("tidemark."+r.namespace+".svc", []net.IP{{127, 0, 0, 1}}, nil)
	require.NoError(t, err)
	r.createSecret("tls", map[string]string{"tls.crt": string(chain), "tls.key": string(key)})
	r.install("auth.existingSecret=tokens,clickhouse.existingSecret=clickhouse,clickhouse.passwordKey=login",
		"tls.existingSecret=tls,tls.caKey=tls.crt,ingress.enabled=true,ingress.host=ops.example,ingress.path=/sizes",
		"agent.webhook.existingSecret=tls", "--set-file=agent.webhook.caBundle="+r.file(string(chain)), db.sourceValues, db.agentValues)

	server := r.start("tidemark")
	r.start("tidemark-agent")
	server.await("agent kubernetes", "status")
	assert.Contains(t, get(t, trusting(chain, ""), "https://"+server.address(intstr.FromString("http"))+"/sizes/openapi.json"), "swagger")
	db.awaitRescue()
	db.awaitWebhook()
}

func severalServers(tls string) func(*testing.T, *release, *workload) {
	return func(t *testing.T, r *release, db *workload) { testSeveralServers(t, r, db, tls) }
}

func testSeveralServers(t *testing.T, r *release, db *workload, tls string) {
	r.createSecret("clickhouse", map[string]string{"password": "secret"})
	r.defineMonitoringKinds()
	values := []string{
		"clickhouse.addresses={" + r.startClickHouse("secret") + "},clickhouse.existingSecret=clickhouse,clickhouse.database=sizes",
		"server.replicas=2,serviceMonitor.enabled=true,prometheusRule.enabled=true",
		"schedules[0].name=first,schedules[0].every=10s", tls, db.sourceValues, db.agentValues,
	}
	installed := make(chan error, 1)
	go func() { installed <- r.tryInstall(values...) }()
	r.runJob("tidemark-migrations")
	require.NoError(t, <-installed)

	leader := r.start("tidemark")
	leader.await("", "list") // succeeds once it leads
	follower := r.start("tidemark")
	cron := r.start("tidemark-source-cron")
	for _, name := range []string{"source-kubernetes", "source-clickhouse", "agent"} {
		r.start("tidemark-" + name)
	}
	follower.await(db.service, "list")
	follower.await("agent kubernetes", "status")
	r.eventually(func(t *assert.CollectT) { assert.NotContains(t, follower.exec(t, "status"), "warnings") })
	assert.Contains(t, follower.exec(t, "sql", "SELECT service FROM service_allocations"), db.service)
	r.checkMonitoring(8)

	r.install(append(values, "--no-hooks", "schedules[0].name=second")...)
	assert.Equal(t, cron.PodTemplateSpec, r.deployments()["tidemark-source-cron"].Spec.Template)
	cron.syncVolumes()
	leader.stop()
	db.awaitRescue()
	follower.await("second", "runs")
}

func testReportOnly(t *testing.T, r *release, db *workload) {
	tokens := map[string]string{"source": "source-secret", "agent": "agent-secret"}
	source, err := tokenfile.Grant{Name: "eu-source", Role: "source", Tenants: []string{"eu"}, Namespaces: []string{"*"}}.Line(tokens["source"])
	require.NoError(t, err)
	agent, err := tokenfile.Grant{Name: "eu-agent", Role: "agent", Tenants: []string{"eu"}}.Line(tokens["agent"])
	require.NoError(t, err)
	central := r.inNewNamespace("restricted")
	central.install("policy.defaults.mode=enforce,sources.kubernetes.enabled=false", "auth.extraTokens={"+source+","+agent+"}")
	server := central.start("tidemark")

	r.createSecret("central", tokens)
	r.createSecret("central-ca", map[string]string{"ca.crt": string(central.secret("tidemark-tls")["ca.crt"])})
	r.install(reportOnly, "server.address=tidemark."+central.namespace+".svc:8433,tls.existingSecret=central-ca",
		db.sourceValues, "agent.namespaces={"+db.namespace+"}", webhookValues())
	r.start("tidemark-source-kubernetes")
	r.start("tidemark-agent")
	server.await("eu/"+db.service, "list")
	server.await("agent kubernetes eu", "status")
	db.awaitSizing("{.status.containers[0].service}", "eu/"+db.service)
	db.awaitRescue()
}

// workload is a StatefulSet with 1 GiB of memory, in a namespace of its own.
type workload struct {
	*release

	kubelet                   *kubetest.Kubelet
	service                   string
	sourceValues, agentValues string // for that namespace; the agent enforces
}

func (r *release) newWorkload() *workload {
	w := &workload{release: r.inNewNamespace("baseline")}
	w.kubelet, w.service = r.RunPods(r.t, w.namespace), w.namespace+"/db"
	w.sourceValues = "sources.kubernetes.kubeletCASecret=kubelet,sources.kubernetes.namespaces={" + w.namespace + "}"
	w.agentValues = "policy.defaults.mode=enforce,agent.namespaces={" + w.namespace + "}," + webhookValues()
	w.kubectl("apply", "-f", "testdata/workload.yaml")
	return w
}

// webhookValues let the API server call the webhook, as it cannot reach Services.
func webhookValues() string {
	return fmt.Sprintf("agent.webhook.port=%d,agent.webhook.url=https://127.0.0.1:%[1]d", freePort())
}

func (w *workload) pod(t require.TestingT) *corev1.Pod {
	pod, err := w.Client.CoreV1().Pods(w.namespace).Get(w.t.Context(), "db-0", metav1.GetOptions{})
	require.NoError(t, err)
	return pod
}

const neededMemory int64 = 1100 << 20

func memoryLimit(pod *corev1.Pod) int64 {
	return pod.Spec.Containers[0].Resources.Limits.Memory().Value()
}

// awaitRescue has the pod OOM-killed, and waits until it has enough memory.
func (w *workload) awaitRescue() {
	w.t.Helper()
	w.kubelet.Need("db", neededMemory, 0)
	w.eventually(func(t *assert.CollectT) { assert.Greater(t, memoryLimit(w.pod(t)), neededMemory) })
	w.kubelet.Need("db", 0, 0)
}

// awaitWebhook waits until a new pod would start with the size of the rescue.
func (w *workload) awaitWebhook() {
	w.t.Helper()
	set, err := w.Client.AppsV1().StatefulSets(w.namespace).Get(w.t.Context(), "db", metav1.GetOptions{})
	require.NoError(w.t, err)
	require.Less(w.t, memoryLimit(&corev1.Pod{Spec: set.Spec.Template.Spec}), neededMemory)
	w.eventually(func(t *assert.CollectT) {
		old := w.pod(t)
		pod, err := w.Client.CoreV1().Pods(w.namespace).Create(w.t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "db-1", Labels: old.Labels, OwnerReferences: old.OwnerReferences}, Spec: set.Spec.Template.Spec,
		}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		require.NoError(t, err)
		assert.Greater(t, memoryLimit(pod), neededMemory)
	})
}

// startClickHouse returns the address of an empty ClickHouse.
func (r *release) startClickHouse(password string) string {
	address := loopback(freePort())
	command := exec.Command("tidemark", "clickhouse", "--listen", address, "--clickhouse-password", password, "--data", r.t.TempDir())
	command.Env = []string{"HOME=" + r.dir, "CHDB_LIB_PATH=" + os.Getenv("CHDB_LIB_PATH")}
	process.StartInTest(r.t, command)
	r.eventually(func(t *assert.CollectT) {
		connection, err := net.Dial("tcp", address)
		require.NoError(t, err)
		connection.Close()
	})
	return address
}

// runJob waits for a Job, runs its pod, and marks it as complete.
func (r *release) runJob(name string) {
	jobs := r.Client.BatchV1().Jobs(r.namespace)
	var job *batchv1.Job
	r.eventually(func(t *assert.CollectT) {
		var err error
		job, err = jobs.Get(r.t.Context(), name, metav1.GetOptions{})
		require.NoError(t, err)
	})
	require.NoError(r.t, r.finishJob(job))
}

// finishJob runs the pod of a Job, marks the Job as complete or failed, and returns the pod's error.
func (r *release) finishJob(job *batchv1.Job) error {
	container := job.Spec.Template.Spec.Containers[0]
	_, failure := output(r.newPod(job.Spec.Template).command(container, container.Args...))
	status := `{"status": {"startTime": "NOW", "completionTime": "NOW", "succeeded": 1, "conditions": [
		{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True"}]}}`
	if failure != nil {
		status = `{"status": {"startTime": "NOW", "failed": 1, "conditions": [
			{"type": "FailureTarget", "status": "True"}, {"type": "Failed", "status": "True"}]}}`
	}
	status = strings.ReplaceAll(status, "NOW", time.Now().Format(time.RFC3339))
	_, err := r.Client.BatchV1().Jobs(r.namespace).Patch(r.t.Context(), job.Name, types.MergePatchType, []byte(status), metav1.PatchOptions{}, "status")
	require.NoError(r.t, err)
	return failure
}

func TestKubeletsCAComesFromAConfigMap(t *testing.T) {
	r := newRelease(t)
	require.ErrorContains(t, r.tryInstall("sources.kubernetes.kubeletCAConfigMap=serving-ca,sources.kubernetes.kubeletInsecureTLS=true"), "set only one")
	r.install("sources.kubernetes.kubeletCAConfigMap=serving-ca")
	deployments := r.kubectl("get", "deployments", "--output=yaml")
	for _, want := range []string{"--kubelet-ca=/etc/tidemark/kubelet-ca-bundle/ca-bundle.crt", "mountPath: /etc/tidemark/kubelet-ca-bundle", "name: serving-ca"} {
		require.Contains(t, deployments, want)
	}
}
