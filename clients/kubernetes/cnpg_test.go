package kubernetes_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/cert"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// This file is for `make test-cnpg`. The operator and its webhooks are real. No PostgreSQL runs: the test binds the claims, completes
// the Jobs, and answers for each instance manager.

var postgres = product{kind: "cloudnative-pg", workload: "Cluster", names: []string{"db"}, replicas: 3, container: "postgres", field: "/spec/resources"}

const switchover = `{"spec": {"primaryUpdateMethod": "switchover"}}`

// instances are the Clusters and the names of their pods, by address.
var instances sync.Map

type instance struct {
	cluster *database
	name    string
}

func TestCloudNativePG(t *testing.T) {
	testenv.Only(t, "cnpg")
	startCloudNativePG(t)
	for name, test := range map[string]func(*testing.T){
		"a rescue deletes no pod":           rescueDeletesNoInstance,
		"a move costs no healthy instance":  moveCostsNoHealthyInstance,
		"a surge deletes no pod":            surgeDeletesNoInstance,
		"a boost deletes no pod":            boostDeletesNoInstance,
		"a rescued size survives a revert":  rescuedSizeSurvivesARevert,
		"a quota that fits one raise":       quotaCostsNoInstance,
		"a quota that shrinks in a rollout": refusedInstanceGetsTheEarlierSize,
		"nothing below shared_buffers":      memoryStaysAboveSharedBuffers,
		"shared_buffers keeps its share":    sharedBuffersFollow,
		"no volume is deleted":              instancesKeepTheirVolumes,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func rescueDeletesNoInstance(t *testing.T) {
	d := newCluster(t)
	pods := d.podUIDs()
	d.rescue("db-2")
	require.Equal(t, []int64{3072, 3072, 3072}, d.memory("postgres"))
	d.awaitHealthy()
	d.requireDeclared("2Gi")
	require.Equal(t, pods, d.podUIDs())

	// The operator would delete the primary without a switchover, so under `disruption: rolling` an ordinary raise is in place too.
	require.EqualValues(t, 4, d.awaitApplied(d.recommend(0, 3, 4)))
	d.awaitHealthy()
	require.Equal(t, pods, d.podUIDs())
	require.Equal(t, "1 4Gi 2 4Gi", describe(resourcesOf(d.replaceInstance("db-3"), "postgres")))

	d.patch(`{"metadata": {"annotations": {"cnpg.io/hibernation": "on"}}}`)
	d.await(d.recommend(0, 4, 5, allowing(restart)), "is paused")
}

func moveCostsNoHealthyInstance(t *testing.T) {
	d := newCluster(t, switchover)
	before, primary := d.podUIDs(), d.statusOf("currentPrimary")
	d.bindToNetworkDisk("db-2")
	d.killOnFullNode("db-2/postgres", 3<<30)
	d.countHealthyReplicas(1)
	r := d.recommend(0, 2, 3, afterKill)
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		_, err := d.controller.Apply(d.t.Context(), r)
		require.Equal(t, 3, d.readyPods(), "%v", err)
	}, patience, 100*time.Millisecond)
	d.awaitHealthy()

	after := d.podUIDs()
	require.NotEqual(t, before[1], after[1])
	require.Equal(t, []types.UID{before[0], before[2]}, []types.UID{after[0], after[2]})
	require.Equal(t, "1 3Gi 2 3Gi", describe(resourcesOf(d.pods()[1], "postgres")))
	require.Equal(t, primary, d.statusOf("currentPrimary"))
	d.requireDeclared("2Gi")
}

// countHealthyReplicas gives the operator's budget for the replicas its status. The test cluster has no controller for that.
func (d *database) countHealthyReplicas(healthy int32) {
	budgets := d.Client.PolicyV1().PodDisruptionBudgets(d.namespace)
	budget, err := budgets.Get(d.t.Context(), "db", metav1.GetOptions{})
	require.NoError(d.t, err)
	desired := budget.Spec.MinAvailable.IntVal
	budget.Status.ObservedGeneration, budget.Status.ExpectedPods = budget.Generation, 2
	budget.Status.CurrentHealthy, budget.Status.DesiredHealthy, budget.Status.DisruptionsAllowed = healthy, desired, max(0, healthy-desired)
	_, err = budgets.UpdateStatus(d.t.Context(), budget, metav1.UpdateOptions{})
	require.NoError(d.t, err)
}

// bindToNetworkDisk gives a claim a volume that every node can reach.
func (d *database) bindToNetworkDisk(claim string) {
	volume := `{apiVersion: v1, kind: PersistentVolume, metadata: {name: ` + d.namespace + `},
  spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: disk.example.com, volumeHandle: disk}}}`
	require.NoError(d.t, d.Client.CoreV1().RESTClient().Post().AbsPath("/api/v1/persistentvolumes").SetHeader("Content-Type", "application/yaml").
		Body([]byte(volume)).Do(d.t.Context()).Error())
	_, err := d.Client.CoreV1().PersistentVolumeClaims(d.namespace).Patch(d.t.Context(), claim, types.MergePatchType,
		[]byte(`{"spec": {"volumeName": "`+d.namespace+`"}}`), metav1.PatchOptions{})
	require.NoError(d.t, err)
}

func rescuedSizeSurvivesARevert(t *testing.T) {
	d := newCluster(t, switchover)
	d.rescue("db-2")
	d.requireDeclared("2Gi")

	// Ten minutes later the field follows, and the operator switches over.
	pods := d.podUIDs()
	d.ageNote()
	d.recommend(0, 3, 3)
	d.awaitReplaced(pods)
	d.requireDeclared("3Gi")
	require.NotEqual(t, "db-1", d.statusOf("currentPrimary"))

	pods = d.podUIDs()
	d.patch(`{"spec": {"resources": {"requests": {"memory": "2Gi"}, "limits": {"memory": "2Gi"}}}}`)
	d.awaitReplaced(pods)
	for _, pod := range d.pods() {
		require.Equal(t, "1 3Gi 2 3Gi", describe(resourcesOf(pod, "postgres")))
		require.EqualValues(t, 1, pod.Generation, "it has started with that")
	}
}

// ageNote makes the note old enough for the field to follow it.
func (d *database) ageNote() {
	note := map[string]any{}
	require.NoError(d.t, json.Unmarshal([]byte(d.get().GetAnnotations()["size.tidemark.dev/postgres"]), &note))
	note["time"] = metav1.NewTime(time.Now().Add(-11 * time.Minute))
	text, err := json.Marshal(note)
	require.NoError(d.t, err)
	d.patch(fmt.Sprintf(`{"metadata": {"annotations": {"size.tidemark.dev/postgres": %q}}}`, text))
}

// requireSurgeInPlace sends a surge to the agent of a site, lets it last, and ends it.
func (d *database) requireSurgeInPlace(s *site) {
	pods, generation := d.podUIDs(), d.get().GetGeneration()
	s.events <- d.recommend(0, 2, 2, temporarily(1000, 2000, 2000, 4000))
	s.awaitApplied()
	d.ageNote()
	s.events <- d.recommend(0, 2, 2, temporarily(2000, 4000, 2000, 4000), allowing(rolling))
	s.awaitEvents()
	d.awaitHealthy()
	d.awaitResources("postgres", "2 2Gi 4 2Gi")

	s.events <- d.recommend(0, 2, 2, temporarily(2000, 4000, 1000, 2000))
	s.awaitApplied()
	d.awaitResources("postgres", "1 2Gi 2 2Gi")
	d.awaitHealthy()
	require.Equal(d.t, generation, d.get().GetGeneration())
	require.Equal(d.t, pods, d.podUIDs())
	for _, pod := range d.pods() {
		require.Zero(d.t, pod.Status.ContainerStatuses[0].RestartCount)
	}
}

func surgeDeletesNoInstance(t *testing.T) {
	d, s := newClusterAndSite(t, switchover)
	d.requireSurgeInPlace(s)
}

func boostDeletesNoInstance(t *testing.T) {
	d := newCluster(t, switchover)
	d.recommend(0, 2, 2, func(r *tidemarkv1.Recommendation) { r.StartupBoost = &tidemarkv1.StartupBoost{Factor: 2} })
	require.Contains(t, d.deletePod().Annotations, "boost.tidemark.dev/postgres")
	pods := d.podUIDs()
	d.awaitHealthy()
	d.awaitResources("postgres", "1 2Gi 2 2Gi")
	require.Equal(t, pods, d.podUIDs())
}

func quotaCostsNoInstance(t *testing.T) {
	d := newCluster(t, switchover)
	d.setQuota("7Gi")
	d.kill("db-2")
	d.awaitRefused(d.recommend(0, 2, 3, afterKill), "the ResourceQuota team has 7Gi of limits.memory")
	require.Equal(t, []int64{2048, 3071, 2048}, d.memory("postgres"), "the last MiB is left for the repair")
	d.awaitHealthy()
	d.awaitRefused(d.recommend(0, 2, 3), "ResourceQuota team")
	d.requireDeclared("2Gi")
	d.replaceInstance("db-3")
}

func refusedInstanceGetsTheEarlierSize(t *testing.T) {
	d := newCluster(t, switchover)
	r := d.recommend(0, 2, 3)
	d.awaitPatch(r)
	d.setQuota("6Gi")
	require.Eventually(t, func() bool { return describe(d.declared()) == "1 2Gi 2 2Gi" }, patience, 100*time.Millisecond)
	d.setQuota("8Gi") // An instance may have got 3Gi before the quota counted.
	d.awaitHealthy()
}

func memoryStaysAboveSharedBuffers(t *testing.T) {
	d := newCluster(t, `{"spec": {"postgresql": {"parameters": {"shared_buffers": "1536MB"}}}}`)
	pods := d.podUIDs()
	d.awaitRefused(d.recommend(0, 2, 1), "shared_buffers")
	d.awaitRefused(d.recommend(0, 2, 1, allowing(restart)), "shared_buffers")
	require.Equal(t, pods, d.podUIDs())
	require.Equal(t, []int64{2048, 2048, 2048}, d.memory("postgres"))
	d.requireDeclared("2Gi")
}

func sharedBuffersFollow(t *testing.T) {
	d := newCluster(t, switchover, `{"metadata": {"annotations": {"tidemark.dev/follow-memory": "true"}}}`)
	d.requireReplaced(d.recommend(0, 2, 3))
	require.Equal(t, "1536MB", valueAt(d.get().Object, "/spec/postgresql/parameters/shared_buffers"))
	d.awaitHealthy()
	d.requireReplaced(d.recommend(0, 3, 1))
	require.Equal(t, "512MB", valueAt(d.get().Object, "/spec/postgresql/parameters/shared_buffers"))
}

func instancesKeepTheirVolumes(t *testing.T) {
	d := newCluster(t)
	r := d.recommend(0, 2, 2, withReplicas(1))
	d.awaitRefused(r, "the volumes of the others would be deleted")
	require.EqualValues(t, 3, valueAt(d.get().Object, "/spec/instances"))
	d.patch(`{"metadata": {"annotations": {"tidemark.dev/delete-volumes": "true"}}}`)
	d.awaitRefused(r, "it keeps 2 replicas instead of 1")
	require.EqualValues(t, 2, valueAt(d.get().Object, "/spec/instances"))
}

// kill has an instance OOM-killed, which then needs 3 GiB.
func (d *database) kill(pod string) {
	d.kubelet.Need(pod+"/postgres", 3<<30, 0)
	d.awaitPods(2)
	d.kubelet.Need(pod+"/postgres", 3<<30, time.Hour)
}

func (d *database) rescue(pod string) {
	d.kill(pod)
	require.EqualValues(d.t, 3, d.awaitApplied(d.recommend(0, 2, 3, afterKill)))
}

func (d *database) statusOf(field string) string {
	value, _, _ := unstructured.NestedString(d.get().Object, "status", field)
	return value
}

// awaitHealthy waits until the operator has had nothing to do for longer than it takes between two steps.
func (d *database) awaitHealthy() {
	d.t.Helper()
	since := time.Now()
	require.Eventually(d.t, func() bool {
		if d.statusOf("phase") != "Cluster in healthy state" || d.readyPods() != d.replicas {
			since = time.Now()
		}
		return time.Since(since) > 6*time.Second
	}, 2*patience, 200*time.Millisecond)
}

func (d *database) awaitReplaced(pods []types.UID) {
	d.t.Helper()
	isOld := func(uid types.UID) bool { return slices.Contains(pods, uid) }
	require.Eventually(d.t, func() bool { return !slices.ContainsFunc(d.podUIDs(), isOld) }, 2*patience, 200*time.Millisecond)
	d.awaitHealthy()
}

// replaceInstance deletes a pod as a drain does, and returns its successor as it was created.
func (d *database) replaceInstance(name string) corev1.Pod {
	d.t.Helper()
	pods := d.Client.CoreV1().Pods(d.namespace)
	require.NoError(d.t, pods.Delete(d.t.Context(), name, metav1.DeleteOptions{}))
	d.awaitHealthy()
	pod, err := pods.Get(d.t.Context(), name, metav1.GetOptions{})
	require.NoError(d.t, err)
	require.EqualValues(d.t, 1, pod.Generation, "it was not resized")
	return *pod
}

// newCluster returns a healthy Cluster of three instances, after merge patches. Its agent has the webhook.
func newCluster(t *testing.T, patches ...string) *database {
	d, _ := newClusterAndSite(t, patches...)
	return d
}

func newClusterAndSite(t *testing.T, patches ...string) (*database, *site) {
	d := newResource(t, postgres)
	for _, patch := range patches {
		d.patch(patch)
	}
	d.background(func(ctx context.Context) {
		for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
			d.playInstances(ctx)
		}
	})
	s := d.newSite().withWebhook()
	var err error
	s.actuator.Operators, err = kubernetes.NewOperators(dynamic.NewForConfigOrDie(d.agent), d.kind)
	require.NoError(t, err)
	s.options.Namespaces = []string{d.namespace}
	d.controller = s.start().controller.Controller
	d.awaitHealthy()
	return d, s
}

// playInstances does what volumes, Jobs and instance managers would. What fails is done in the next round.
func (d *database) playInstances(ctx context.Context) {
	all, options := metav1.ListOptions{}, metav1.PatchOptions{}
	claims, jobs := d.Client.CoreV1().PersistentVolumeClaims(d.namespace), d.Client.BatchV1().Jobs(d.namespace)
	claimList, _ := claims.List(ctx, all)
	for _, claim := range claimList.Items {
		if claim.Status.Phase != corev1.ClaimBound {
			_, _ = claims.Patch(ctx, claim.Name, types.MergePatchType, []byte(`{"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}}`), options, "status")
		}
	}
	jobList, _ := jobs.List(ctx, all)
	for _, job := range jobList.Items {
		if job.Status.Succeeded == 0 {
			_, _ = jobs.Patch(ctx, job.Name, types.MergePatchType, []byte(`{"status": {"succeeded": 1}}`), options, "status")
		}
	}
	pods, _ := d.Client.CoreV1().Pods(d.namespace).List(ctx, all)
	for _, pod := range pods.Items {
		instances.Store(pod.Status.PodIP, instance{d, pod.Name})
	}
	if cluster, err := d.resources.Get(ctx, "db", metav1.GetOptions{}); err == nil {
		status, _ := cluster.Object["status"].(map[string]any)
		if target := status["targetPrimary"]; target != status["currentPrimary"] && target != "pending" {
			patch := fmt.Appendf(nil, `{"status": {"currentPrimary": %q, "currentPrimaryTimestamp": %q}}`, target, time.Now().Format(metav1.RFC3339Micro))
			_, _ = d.resources.Patch(ctx, "db", types.MergePatchType, patch, options, "status")
		}
	}
}

// serveInstances answers the operator on the status port of all pods, with the certificate of each one's Cluster.
func serveInstances(t *testing.T) {
	at := func(address net.Addr) (instance, error) {
		if found, ok := instances.Load(address.(*net.TCPAddr).IP.String()); ok {
			return found.(instance), nil
		}
		return instance{}, fmt.Errorf("no pod is known at %s", address)
	}
	listener, err := tls.Listen("tcp", ":8000", &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		pod, err := at(hello.Conn.LocalAddr())
		if err != nil {
			return nil, err
		}
		secret, err := pod.cluster.Client.CoreV1().Secrets(pod.cluster.namespace).Get(hello.Context(), "db-server", metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(secret.Data["tls.crt"], secret.Data["tls.key"])
		return &pair, err
	}})
	require.NoError(t, err)
	server := &http.Server{ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pod, _ := at(r.Context().Value(http.LocalAddrContextKey).(net.Addr))
		cluster, err := pod.cluster.resources.Get(r.Context(), "db", metav1.GetOptions{})
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		isPrimary := valueAt(cluster.Object, "/status/currentPrimary") == pod.name
		assert.NoError(t, json.NewEncoder(w).Encode(map[string]any{
			"isPrimary": isPrimary, "isWalReceiverActive": !isPrimary && valueAt(cluster.Object, "/status/targetPrimary") != "pending",
			"currentLsn": "0/1000", "receivedLsn": "0/1000", "replayLsn": "0/1000", "systemID": "1", "timeLineID": 1,
			"executableHash": "same", "instanceArch": "amd64", "loadedConfigurationHash": "same",
		}))
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// startCloudNativePG runs the operator for all namespaces, with its webhooks for Clusters.
func startCloudNativePG(t *testing.T) {
	d := &database{lab: newLab(t)}
	files, err := filepath.Glob(realCRDs[0] + "/*.yaml")
	require.NoError(t, err)
	for _, file := range files {
		d.installCRD(d.readObject(file))
	}
	require.Eventually(t, func() bool {
		served, err := d.Client.Discovery().ServerResourcesForGroupVersion("postgresql.cnpg.io/v1")
		return err == nil && len(slices.DeleteFunc(served.APIResources, func(r metav1.APIResource) bool { return strings.Contains(r.Name, "/") })) == len(files)
	}, patience, 100*time.Millisecond)
	serveInstances(t)

	dir := t.TempDir()
	chain, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(dir+"/operator", 0o700))
	for name, content := range map[string][]byte{"apiserver.crt": chain, "apiserver.key": key, "operator/manager_amd64": nil} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	d.runOperator(nil, []string{"WEBHOOK_CERT_DIR=" + dir, "OPERATOR_NAMESPACE=" + d.namespace},
		"env", "--chdir", dir, os.Getenv("TIDEMARK_CNPG"), "controller", "--metrics-bind-address=0")
	require.Eventually(t, func() bool {
		conn, err := net.Dial("tcp", "127.0.0.1:9443")
		return err == nil && conn.Close() == nil
	}, patience, 100*time.Millisecond)

	rules := []registrationv1.RuleWithOperations{{
		Operations: []registrationv1.OperationType{registrationv1.Create, registrationv1.Update},
		Rule:       registrationv1.Rule{APIGroups: []string{"postgresql.cnpg.io"}, APIVersions: []string{"v1"}, Resources: []string{"clusters"}},
	}}
	client := func(verb string) registrationv1.WebhookClientConfig {
		return registrationv1.WebhookClientConfig{URL: new("https://127.0.0.1:9443/" + verb + "-postgresql-cnpg-io-v1-cluster"), CABundle: chain}
	}
	meta, none, versions := metav1.ObjectMeta{Name: "cnpg"}, new(registrationv1.SideEffectClassNone), []string{"v1"}
	_, err = d.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(t.Context(), &registrationv1.MutatingWebhookConfiguration{
		ObjectMeta: meta,
		Webhooks: []registrationv1.MutatingWebhook{
			{Name: "mcluster.cnpg.io", ClientConfig: client("mutate"), Rules: rules, SideEffects: none, AdmissionReviewVersions: versions},
		},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
	_, err = d.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Create(t.Context(), &registrationv1.ValidatingWebhookConfiguration{
		ObjectMeta: meta,
		Webhooks: []registrationv1.ValidatingWebhook{
			{Name: "vcluster.cnpg.io", ClientConfig: client("validate"), Rules: rules, SideEffects: none, AdmissionReviewVersions: versions},
		},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
}

// temporarily moves the CPU request and limit as the server does for a surge. The lasting ones are one core and two.
func temporarily(request, limit, toRequest, toLimit int32) func(*tidemarkv1.Recommendation) {
	return func(r *tidemarkv1.Recommendation) {
		r.Current, r.CurrentLimits = proto.CloneOf(r.GetCurrent()), proto.CloneOf(r.GetCurrentLimits())
		r.Current.CpuMillis, r.CurrentLimits.CpuMillis, r.Target.CpuMillis, r.TargetLimits.CpuMillis = request, limit, toRequest, toLimit
		lasting := &tidemarkv1.Cpu{RequestMillis: 1000, LimitMillis: 2000}
		r.LastingCpu = &tidemarkv1.LastingCpu{Current: lasting, Recommended: lasting, Target: lasting}
		if toLimit != limit {
			r.Disruption, r.Adjustments = none, []*tidemarkv1.Adjustment{{Resource: "cpu", Temporary: true, Urgent: toLimit > limit}}
		}
	}
}
