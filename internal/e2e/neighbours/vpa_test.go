package neighbours

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/admission-controller/logic"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/admission-controller/resource/pod"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/admission-controller/resource/pod/patch"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/admission-controller/resource/pod/recommendation"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/admission-controller/resource/vpa"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/client/clientset/versioned"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/target"
	controllerfetcher "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/target/controller_fetcher"
	"k8s.io/autoscaler/vertical-pod-autoscaler/pkg/utils/limitrange"
	vpautil "k8s.io/autoscaler/vertical-pod-autoscaler/pkg/utils/vpa"
	"k8s.io/client-go/informers"

	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	gib             = 1 << 30
	neededMemory    = 1100 << 20 // by a container that is OOM-killed at the lab's limit
	updaterInterval = 500 * time.Millisecond
)

// startVPA returns a lab with VPA's CRD, updater and admission controller, the agent, and an object that the manual's patch has adopted.
func startVPA(t *testing.T, kind, mode string) *relaytest.Lab {
	t.Parallel()
	l := relaytest.New(t, kind)
	defineKinds(l, "k8s.io/autoscaler/vertical-pod-autoscaler", "deploy/vpa-v1-crd-gen.yaml")
	path := "/apis/autoscaling.k8s.io/v1/namespaces/" + l.Namespace + "/verticalpodautoscalers"
	l.Create(path, fmt.Sprintf(`
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: db}
spec:
  targetRef: {apiVersion: apps/v1, kind: %s, name: db}
  updatePolicy: {updateMode: %s}
`, kind, mode))
	serveAdmission(l)
	// Every pod counts as old, so the updater also acts on a target that has no bounds.
	run(l, "vpa-updater", "--kubeconfig", l.Kubeconfig, "--vpa-object-namespace", l.Namespace, "--address=127.0.0.1:0", "--v=2",
		"--updater-interval="+updaterInterval.String(), "--use-admission-controller-status=false",
		"--in-recommendation-bounds-eviction-lifetime-threshold=1s")
	runAgent(l, "vpa")
	l.Patch(path+"/db", fromManual(t, "guides/vpa.md", `kubectl .*patch vpa .* -p '(.*)'`)[0])
	return l
}

// serveAdmission serves the handler of VPA's admission controller. Its program cannot be told to listen on loopback only.
func serveAdmission(l *relaytest.Lab) {
	t, stop := l.T, make(chan struct{})
	t.Cleanup(func() { close(stop) })
	_, objects := vpautil.NewVpasListerWithIndexer(versioned.NewForConfigOrDie(l.Config), stop, l.Namespace)
	factory := informers.NewSharedInformerFactoryWithOptions(l.Client, 0, informers.WithNamespace(l.Namespace))
	matcher := vpa.NewMatcher(objects, target.NewVpaTargetSelectorFetcher(l.Config, l.Client, factory, stop),
		controllerfetcher.NewControllerFetcher(l.Config, l.Client, factory, time.Minute, time.Hour, 1, stop))
	factory.Start(stop)
	factory.WaitForCacheSync(stop)
	limits := limitrange.NewNoopLimitsCalculator()
	provider := recommendation.NewProvider(limits, vpautil.NewCappingRecommendationProcessor(limits))
	admission := logic.NewAdmissionServer(pod.NewDefaultPreProcessor(), vpa.NewDefaultPreProcessor(), limits, matcher,
		[]patch.Calculator{patch.NewResourceUpdatesCalculator(provider, resource.QuantityValue{}), patch.NewObservedContainersCalculator()})
	server := httptest.NewTLSServer(http.HandlerFunc(admission.Serve))
	t.Cleanup(server.Close)

	_, err := l.Client.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(t.Context(), &admissionv1.MutatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: l.Namespace},
		Webhooks: []admissionv1.MutatingWebhook{{
			Name: "vpa.example.com", AdmissionReviewVersions: []string{"v1"}, SideEffects: new(admissionv1.SideEffectClassNone),
			ClientConfig: admissionv1.WebhookClientConfig{
				URL: &server.URL, CABundle: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
			},
			NamespaceSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"kubernetes.io/metadata.name": l.Namespace}},
			Rules: []admissionv1.RuleWithOperations{{
				Operations: []admissionv1.OperationType{admissionv1.Create},
				Rule:       admissionv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}},
			}},
		}},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
}

func podUIDs(l *relaytest.Lab) (uids []types.UID) {
	for _, pod := range l.Pods(l.T) {
		uids = append(uids, pod.UID)
	}
	return uids
}

// resize advises a size, and waits until the pods have it and the server knows.
func resize(l *relaytest.Lab, to size.Size, want string) {
	l.T.Helper()
	began := time.Now()
	l.Advise(relaytest.Service, to)
	l.AwaitPods(want, want)
	l.T.Logf("both pods have %s after %s", want, time.Since(began))
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, to.MemoryBytes, r.GetCurrent().GetMemoryBytes())
		assert.Equal(t, to.MemoryBytes, r.GetCurrentLimits().GetMemoryBytes())
		assert.Equal(t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, r.GetScalingReport().GetOutcome())
	})
}

func TestUpdaterResizesInPlace(t *testing.T) {
	l := startVPA(t, "StatefulSet", "InPlaceOrRecreate")
	before := podUIDs(l)
	resize(l, size.Size{CPUMillis: 1500, MemoryBytes: 2 * gib}, "1500m 2Gi")
	l.SetPolicy("", "limits: ratio")
	resize(l, size.Size{CPUMillis: 500, MemoryBytes: gib / 2}, "500m 512Mi")
	require.Equal(t, before, podUIDs(l))
}

func TestUpdaterEvictsOnlyForAChange(t *testing.T) {
	l := startVPA(t, "Deployment", "Recreate")
	before := podUIDs(l)
	resize(l, size.Size{MemoryBytes: 2 * gib}, "1 2Gi")
	after := podUIDs(l)
	require.NotContains(t, after, before[0])
	require.NotContains(t, after, before[1])

	l.SetPolicy("hold: true", "")
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) { assert.Contains(t, r.String(), `"HOLD"`) })
	l.Advise(relaytest.Service, size.Size{MemoryBytes: 4 * gib})
	time.Sleep(10 * updaterInterval)
	require.Equal(t, after, podUIDs(l))

	l.Stack.Stop()
	require.NoError(t, l.Client.CoreV1().Pods(l.Namespace).Delete(t.Context(), l.Pods(t)[0].Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64)}))
	l.AwaitPods("1 2Gi", "1 2Gi") // the successor has the size, not the template's
}

func TestUpdaterRescuesKilledPods(t *testing.T) {
	l := startVPA(t, "Deployment", "Recreate")
	l.Kubelet.Need("db", neededMemory, 0)
	awaitRescue(l)
}

// The updater evicts either pod first. If it takes db-1, the StatefulSet waits for db-0 to be ready, and the updater waits for db-1 to
// return. The guide has the user delete db-0 then.
func TestGuideRescuesAnOrderedStatefulSet(t *testing.T) {
	l := startVPA(t, "StatefulSet", "Recreate")
	before := podUIDs(l)
	l.Kubelet.Need("db", neededMemory, 0)
	var after []types.UID
	l.Eventually(func(t *assert.CollectT) {
		after = nil
		for _, pod := range l.Pods(t) {
			after = append(after, pod.UID)
		}
		assert.NotSubset(t, after, before, "the updater has evicted no pod")
	})
	if slices.Contains(after, before[0]) {
		t.Log("the updater has evicted db-1 first")
		require.NoError(t, l.Client.CoreV1().Pods(l.Namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{}))
	}
	awaitRescue(l)
}

// awaitRescue waits until both pods run with more than neededMemory, and the server knows.
func awaitRescue(l *relaytest.Lab) {
	l.T.Helper()
	l.AwaitReport("APPLIED", "")
	l.Eventually(func(t *assert.CollectT) {
		pods := l.Pods(t)
		require.Len(t, pods, 2)
		for _, pod := range pods {
			require.Len(t, pod.Status.ContainerStatuses, 2)
			assert.NotNil(t, pod.Status.ContainerStatuses[1].State.Running)
			assert.Greater(t, pod.Spec.Containers[1].Resources.Limits.Memory().Value(), int64(neededMemory))
		}
	})
}

// It takes a minute.
func TestOutageOfTheServerWithdrawsAChange(t *testing.T) {
	l := startVPA(t, "StatefulSet", "Initial")
	objects := versioned.NewForConfigOrDie(l.Config).AutoscalingV1().VerticalPodAutoscalers(l.Namespace)
	await := func(memory string) {
		l.Eventually(func(c *assert.CollectT) {
			object, err := objects.Get(t.Context(), "db", metav1.GetOptions{})
			require.NoError(c, err)
			container := vpautil.GetRecommendationForContainer("db", object.Status.Recommendation)
			require.NotNil(c, container)
			assert.Equal(c, memory, container.Target.Memory().String())
		})
	}
	l.SetPolicy("", "limits: ratio")
	l.Advise(relaytest.Service, size.Size{MemoryBytes: gib / 2})
	await("512Mi")
	l.Stack.Stop()
	await("1Gi")
}
