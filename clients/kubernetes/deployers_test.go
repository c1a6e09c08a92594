package kubernetes_test

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	source "github.com/tidemark-project/tidemark/sources/kubernetes"
)

// This file is for `make test-deployers`. Helm, kubectl, the control plane, the server with its ClickHouse, the source, the agent and
// its webhook are real. The kubelets and CloudNativePG are played.

const (
	enforcing     = "defaults: {}"
	threeReplicas = "defaults: {min: {replicas: 3}, mode: {replicas: enforce}}"
	threeGi       = "defaults: {min: {memory: 3Gi}}"

	// appetite is a little more than the chart's 2Gi, so one rescue is enough. With less, a container is killed after timeToKill.
	appetite   = 2200 << 20
	timeToKill = 2 * time.Second
)

func TestHelmUpgradesAfterARescue(t *testing.T) {
	forEachKind(t, enforcing, func(r *helmRelease) {
		r.upgrade()
		r.rescue("db")
		r.upgrade("image=db:2")
		r.awaitRollout()
		r.run("helm", "rollback", "db")
		r.awaitRollout()
		r.awaitRunning("db:1")
	})
}

func TestHelmKeepsItsReplicas(t *testing.T) {
	forEachKind(t, threeReplicas, func(r *helmRelease) {
		r.upgrade()
		r.awaitReport("helm has applied the replicas")
		r.requireUpgradeAndRollback()
		require.Equal(r.t, "2", r.field(".spec.replicas"))
	})
}

func TestHelmHandsOverReplicas(t *testing.T) {
	r := newHelmRelease(t, "Deployment", threeReplicas)
	r.upgrade("handOver=true")
	r.requireHandedOver(".spec.replicas", "3")
}

func TestHelmKeepsTheResourcesOfACluster(t *testing.T) {
	r := newHelmRelease(t, "Cluster", threeGi)
	r.upgrade()
	r.cluster.reconcile()
	r.awaitMemory("postgres", 3072)
	r.requireUpgradeAndRollback()
	r.cluster.requireDeclared("2Gi")
}

func TestHelmUpgradesAClusterAfterARescue(t *testing.T) {
	r := newHelmRelease(t, "Cluster", enforcing)
	r.upgrade()
	r.cluster.reconcile()
	r.rescue("postgres")
	r.requireUpgradeAndRollback()
	require.Contains(t, r.cluster.get().GetAnnotations(), kube.NotePrefix+"postgres")
}

func TestHelmHandsOverTheResourcesOfACluster(t *testing.T) {
	r := newHelmRelease(t, "Cluster", threeGi)
	r.upgrade("handOver=true")
	r.cluster.reconcile()
	r.requireHandedOver(".spec.resources.limits.memory", "3Gi")
}

func TestClientSideApplyKeepsItsReplicas(t *testing.T) {
	testenv.Only(t, "deployers")
	t.Parallel()
	for manager, install := range map[string]func(*helmRelease){
		"helm": func(r *helmRelease) { r.run("helm", "install", "db", "testdata/chart", "--server-side=false") },
		"kubectl-client-side-apply": func(r *helmRelease) {
			r.run("kubectl", "apply", "-f", r.file(r.run("helm", "template", "testdata/chart")))
		},
	} {
		t.Run(manager, func(t *testing.T) {
			r := newHelmRelease(t, "Deployment", threeReplicas)
			install(r)
			r.awaitReport(manager + " has applied the replicas")
		})
	}
}

func TestPodThatStartsTooSmallRunsSoon(t *testing.T) {
	testenv.Only(t, "deployers")
	t.Parallel()
	// Each of these ends by starting a rollout of the image db:1.
	for name, release := range map[string]func(*helmRelease){
		"less memory": func(r *helmRelease) {
			r.kubelet.Need("db", appetite, timeToKill)
			r.upgrade("image=db:0", "resources.requests.memory=2560Mi", "resources.limits.memory=2560Mi")
			r.awaitRollout()
			r.awaitCurrentMemory(appetite)
			r.upgrade("image=db:1", "resources.requests.memory=2Gi", "resources.limits.memory=2Gi")
		},
		"other CPU": func(r *helmRelease) {
			r.upgrade("image=db:0")
			r.rescue("db")
			r.upgrade("image=db:1", "resources.requests.cpu=1500m")
		},
		"rollout undo": func(r *helmRelease) {
			r.upgrade()
			r.awaitRollout()
			r.upgrade("image=db:2")
			r.awaitRollout()
			r.rescue("db")
			r.run("kubectl", "rollout", "undo", r.kind+"/db")
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachKind(t, enforcing, func(r *helmRelease) {
				release(r)
				killed, running := r.awaitRunning("db:1")
				if killed.IsZero() {
					r.t.Log("measured: the new pod was not killed")
				} else {
					r.t.Logf("measured: the new pod ran %.1f s after its first kill", running.Sub(killed).Seconds())
					require.Less(r.t, running.Sub(killed), 30*time.Second)
				}
				r.awaitRollout()
			})
		})
	}
}

// sizePolicy refuses new pods above 2300Mi in the namespace of its name, which is enough for the container but less than its rescue.
// Its message does not say that the size is the cause.
const sizePolicy = `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: %[1]s}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[1]s}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
    - expression: object.spec.containers.all(c, !quantity(c.resources.limits.memory).isGreaterThan(quantity("2300Mi")))
      message: it breaks rule 7
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: %[1]s}
spec: {policyName: %[1]s, validationActions: [Deny]}
`

func TestPodThatAPolicyRefusesGetsThePartThatIsAdmitted(t *testing.T) {
	forEachKind(t, enforcing, func(r *helmRelease) {
		r.createSizePolicy()
		r.upgrade("replicas=1")
		r.rescue("db")
		assert.LessOrEqual(r.t, r.pods()[0].Spec.Containers[0].Resources.Limits.Memory().Value(), int64(2300<<20))
		r.replacePod()
	})
}

func TestPodThatAPolicyRefusesAfterItsRescueComesBack(t *testing.T) {
	forEachKind(t, enforcing, func(r *helmRelease) {
		r.upgrade("replicas=1")
		r.rescue("db")
		require.Greater(r.t, r.pods()[0].Spec.Containers[0].Resources.Limits.Memory().Value(), int64(2300<<20))
		r.createSizePolicy()
		r.replacePod()
	})
}

func (r *helmRelease) createSizePolicy() {
	r.t.Helper()
	r.run("kubectl", "create", "-f", r.file(fmt.Sprintf(sizePolicy, r.namespace)))
	r.awaitRefusal("rule 7", nil)
}

// replacePod deletes the only pod, and waits until its successor runs with enough memory.
func (r *helmRelease) replacePod() {
	r.t.Helper()
	deleted := time.Now()
	require.NoError(r.t, r.Client.CoreV1().Pods(r.namespace).Delete(r.t.Context(), r.pods()[0].Name, metav1.DeleteOptions{}))
	_, running := r.awaitRunning("db:1")
	r.t.Logf("measured: a successor ran %.1f s after the pod was deleted", running.Sub(deleted).Seconds())
}

// helmRelease is testdata/chart in a namespace that has a Tidemark of its own.
type helmRelease struct {
	*lab

	kind    string
	stack   *stacktest.Stack
	cluster *database // nil unless the kind is Cluster
	home    string    // of Helm and kubectl
}

func forEachKind(t *testing.T, policy string, test func(*helmRelease)) {
	testenv.Only(t, "deployers")
	t.Parallel()
	for _, kind := range []string{"Deployment", "StatefulSet"} {
		t.Run(kind, func(t *testing.T) { test(newHelmRelease(t, kind, policy)) })
	}
}

// newHelmRelease starts Tidemark under a policy. The first upgrade installs the chart.
func newHelmRelease(t *testing.T, kind, policy string) *helmRelease {
	testenv.Only(t, "deployers")
	t.Parallel()
	r := &helmRelease{lab: newLab(t), kind: kind, home: t.TempDir()}
	r.kubelet.RestartKilled()
	r.kubelet.ReportContainerIDs()
	r.stack = stacktest.Start(t, server.Config{Policy: r.file(policy)})

	s := &site{lab: r.lab, address: r.stack.Addr, options: kubernetes.Options{Namespaces: []string{r.namespace}}}
	if kind == "Cluster" {
		d := &database{lab: r.lab, product: postgres, description: operator.BuiltInFor(kind), status: map[string]any{"phase": "Cluster in healthy state"}}
		d.replicas, d.labels = 2, map[string]string{"cnpg.io/cluster": "db"}
		d.resources = d.installKind(d.description.Type, "get", "patch")
		operators, err := kubernetes.NewOperators(dynamic.NewForConfigOrDie(r.agent), postgres.kind)
		require.NoError(t, err)
		r.cluster, s.actuator.Operators = d, operators
	}
	s.withWebhook().start()

	config := source.Config{Cluster: r.Config, Namespaces: []string{r.namespace}, Server: r.stack.Client, Logger: slog.New(slog.DiscardHandler)}
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, source.Run(t.Context(), config)) })
	t.Cleanup(running.Wait)
	return r
}

func (r *helmRelease) file(content string) string {
	path := filepath.Join(r.t.TempDir(), "file.yaml")
	require.NoError(r.t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// try runs Helm or kubectl in the namespace, with none of the user's settings.
func (r *helmRelease) try(tool string, args ...string) (string, error) {
	command := exec.CommandContext(r.t.Context(), tool, append(args, "--namespace", r.namespace)...)
	command.Env = []string{"HOME=" + r.home, "KUBECONFIG=" + r.Kubeconfig}
	output, err := command.CombinedOutput()
	return string(output), err
}

func (r *helmRelease) run(tool string, args ...string) string {
	r.t.Helper()
	output, err := r.try(tool, args...)
	require.NoError(r.t, err, output)
	return output
}

func (r *helmRelease) upgrade(values ...string) {
	r.t.Helper()
	args := []string{"upgrade", "--install", "db", "testdata/chart", "--reuse-values", "--set=kind=" + r.kind}
	for _, value := range values {
		args = append(args, "--set="+value)
	}
	r.run("helm", args...)
}

func (r *helmRelease) field(path string) string {
	return r.run("kubectl", "get", r.kind+"/db", "--output=jsonpath={"+path+"}")
}

func (r *helmRelease) awaitRollout() {
	r.t.Helper()
	r.run("kubectl", "rollout", "status", r.kind+"/db", "--timeout", patience.String())
}

func (r *helmRelease) requireUpgradeAndRollback() {
	r.t.Helper()
	r.upgrade("image=db:2")
	r.run("helm", "rollback", "db")
}

// requireHandedOver waits until the agent has given a field a value, and checks what the manual says of Helm from then on.
func (r *helmRelease) requireHandedOver(path, value string) {
	r.t.Helper()
	r.run("kubectl", "wait", r.kind+"/db", "--for=jsonpath={"+path+"}="+value, "--timeout", patience.String())
	r.upgrade("image=db:3")
	r.requireUpgradeAndRollback()
	require.Equal(r.t, value, r.field(path))

	// The first revision has the value from before the agent's change.
	output, err := r.try("helm", "rollback", "db", "1")
	require.Error(r.t, err)
	require.Contains(r.t, output, `with "tidemark-agent"`)
	r.run("helm", "rollback", "db", "1", "--force-conflicts")
}

// recommendation returns nil until the server has one.
func (r *helmRelease) recommendation() *tidemarkv1.Recommendation {
	response, _ := r.stack.Client.GetRecommendation(r.t.Context(), &tidemarkv1.GetRecommendationRequest{Service: r.namespace + "/db"})
	return response.GetRecommendation()
}

func (r *helmRelease) awaitReport(text string) {
	r.t.Helper()
	require.EventuallyWithT(r.t, func(t *assert.CollectT) {
		assert.Contains(t, r.recommendation().GetScalingReport().GetMessage(), text)
	}, patience, 200*time.Millisecond)
}

func (r *helmRelease) awaitCurrentMemory(least int64) {
	r.t.Helper()
	require.EventuallyWithT(r.t, func(t *assert.CollectT) {
		assert.GreaterOrEqual(t, r.recommendation().GetCurrentLimits().GetMemoryBytes(), least)
	}, patience, 200*time.Millisecond)
}

// rescue has a container run out of memory, and waits until all pods run with more and the server knows that.
func (r *helmRelease) rescue(container string) {
	r.t.Helper()
	if r.cluster == nil {
		r.awaitRollout()
	}
	r.awaitCurrentMemory(1)
	r.kubelet.Need(container, appetite, timeToKill)
	r.awaitCurrentMemory(appetite)
	since := time.Now()
	require.Eventually(r.t, func() bool {
		if slices.ContainsFunc(r.pods(), func(pod corev1.Pod) bool { return !runsWithEnough(&pod) }) {
			since = time.Now()
		}
		return time.Since(since) > 3*timeToKill
	}, patience, 200*time.Millisecond)
}

func runsWithEnough(pod *corev1.Pod) bool {
	return kube.Condition(pod, corev1.PodReady) != nil && pod.Status.ContainerStatuses[0].Resources.Limits.Memory().Value() >= appetite
}

// awaitRunning waits until a pod of an image keeps running. It returns when a pod of that image was first killed, if any was, and
// since when that pod has been running with enough memory.
func (r *helmRelease) awaitRunning(image string) (killed, running time.Time) {
	r.t.Helper()
	since := map[types.UID]time.Time{}
	require.EventuallyWithT(r.t, func(t *assert.CollectT) {
		var states []string
		for _, pod := range r.pods() {
			if pod.Spec.Containers[0].Image != image {
				continue
			}
			status := kube.StatusOf(&pod, "db")
			if killed.IsZero() {
				killed = pods.KillTime(status)
			}
			switch {
			case !runsWithEnough(&pod):
				delete(since, pod.UID)
			case since[pod.UID].IsZero():
				since[pod.UID] = time.Now()
			case time.Since(since[pod.UID]) > 3*timeToKill:
				running = since[pod.UID]
				return
			}
			states = append(states, fmt.Sprintf("%s has %s after %d restarts", pod.Name, describe(resourcesOf(pod, "db")), status.RestartCount))
		}
		t.Errorf("none of %d pods of %s keeps running: %v", len(states), image, states)
	}, patience, 200*time.Millisecond)
	return killed, running
}
