package keda_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/relay/keda/externalscaler"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// runAutoscaler has Kubernetes' own controller scale the Deployment, with the default tolerance. It relays the metric as KEDA does, and
// returns a function that waits until the controller has asked several more times.
func (l *lab) runAutoscaler() (awaitRounds func()) {
	var calls atomic.Int64
	relay := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer calls.Add(1)
		response, err := l.GetMetrics(r.Context(), &externalscaler.GetMetricsRequest{ScaledObjectRef: l.ref, MetricName: metric})
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, response.GetMetricValues()[0].GetMetricValueFloat())
	}))
	l.T.Cleanup(relay.Close)
	l.Create("/apis/autoscaling/v2/namespaces/"+l.Namespace+"/horizontalpodautoscalers", fmt.Sprintf(`
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: keda-hpa-orders, labels: {kubedev: run}}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: db}
  maxReplicas: 100
  behavior: {scaleUp: {stabilizationWindowSeconds: 0}, scaleDown: {stabilizationWindowSeconds: 0}}
  metrics:
    - type: External
      external:
        metric: {name: s0-%s, selector: {matchLabels: {scaledobject.keda.sh/name: orders, port: "%d"}}}
        target: {type: AverageValue, averageValue: 1}
`, metric, relay.Listener.Addr().(*net.TCPAddr).Port))
	return func() {
		before := calls.Load()
		l.Eventually(func(t *assert.CollectT) { assert.Greater(t, calls.Load(), before+5) })
	}
}

func (l *lab) deployment(t require.TestingT) *appsv1.Deployment {
	deployment, err := l.Client.AppsV1().Deployments(l.Namespace).Get(l.T.Context(), "db", metav1.GetOptions{})
	require.NoError(t, err)
	return deployment
}

func (l *lab) awaitRolledOut() (replicas int32) {
	const patience = 8 * time.Minute // A rollout goes pod by pod, and the autoscaler keeps interrupting it.
	require.EventuallyWithT(l.T, func(t *assert.CollectT) {
		d := l.deployment(t)
		replicas = *d.Spec.Replicas
		assert.Equal(t, d.Generation, d.Status.ObservedGeneration)
		assert.Equal(t, []int32{replicas, replicas, replicas}, []int32{d.Status.Replicas, d.Status.UpdatedReplicas, d.Status.ReadyReplicas})
	}, patience, 50*time.Millisecond)
	return replicas
}

func TestRolloutUnderTheRealAutoscalerKeepsItsReplicas(t *testing.T) {
	testenv.Only(t, "kubedev") // which runs the controller of autoscalers
	// Beyond 18 replicas no value of the metric is outside the tolerance around one more pod, so those stay.
	for _, c := range []struct{ replicas, surge, most int32 }{{10, 1, 10}, {18, 1, 18}, {25, 1, 26}, {12, 0, 12}, {25, 0, 26}} {
		replicas := c.replicas
		t.Run(fmt.Sprintf("%d with a surge of %d", replicas, c.surge), func(t *testing.T) {
			l := newLab(t, "Deployment")
			l.Scale("Deployment", int64(replicas))
			l.awaitRolledOut()
			awaitRounds := l.runAutoscaler()
			l.await(int64(replicas))

			// Each new pod takes a second to count as available, in which the autoscaler sees the surge.
			l.Patch("/apis/apps/v1/namespaces/"+l.Namespace+"/deployments/db", fmt.Sprintf(`{"spec": {"minReadySeconds": 1,
				"strategy": {"rollingUpdate": {"maxSurge": %d, "maxUnavailable": %d}}, "template": {"metadata": {"annotations": {"version": "2"}}}}}`,
				c.surge, 1-c.surge))
			l.awaitRolledOut()
			l.Eventually(func(t *assert.CollectT) {
				awaitRounds()
				after := l.awaitRolledOut()
				assert.GreaterOrEqual(t, after, replicas)
				assert.LessOrEqual(t, after, c.most)
			})
			l.await(int64(replicas))
			assert.Contains(t, fmt.Sprint(l.monitor.State().GetWarnings()), "the tolerance of its autoscaler is not 0")
		})
	}
}

func TestRealAutoscalerFollowsTidemarkAndKeepsAPersonsNumber(t *testing.T) {
	testenv.Only(t, "kubedev") // which runs the controller of autoscalers
	l := newLab(t, "Deployment")
	awaitRounds := l.runAutoscaler()
	l.Advise(relaytest.Service, size.Size{Replicas: 4})
	l.AwaitReport("APPLIED", "")
	awaitRounds()
	require.EqualValues(t, 4, l.awaitRolledOut())

	l.StopSource()
	require.Eventually(t, func() bool { // The controller may be halfway through a round with the earlier number.
		l.Scale("Deployment", 7)
		awaitRounds()
		return *l.deployment(t).Spec.Replicas == 7
	}, time.Minute, time.Millisecond)
}

func TestRealAutoscalerRemovesNoReplicaWhileAPodCannotBeCreated(t *testing.T) {
	testenv.Only(t, "kubedev") // which runs the controller of autoscalers
	l := newLab(t, "Deployment")
	l.Scale("Deployment", 24)
	l.awaitRolledOut()
	quota := "/api/v1/namespaces/" + l.Namespace + "/resourcequotas"
	l.Create(quota, `{apiVersion: v1, kind: ResourceQuota, metadata: {name: pods}, spec: {hard: {pods: "24"}}}`)
	l.Eventually(func(t *assert.CollectT) {
		q, err := l.Client.CoreV1().ResourceQuotas(l.Namespace).Get(l.T.Context(), "pods", metav1.GetOptions{})
		require.NoError(t, err)
		assert.EqualValues(t, 24, q.Status.Used.Pods().Value())
	})
	l.Scale("Deployment", 25)
	awaitRounds := l.runAutoscaler()
	awaitRounds()
	assert.EqualValues(t, 27, *l.deployment(t).Spec.Replicas, "25 would be within the tolerance around 24 pods")

	l.Patch(quota+"/pods", `{"spec": {"hard": {"pods": "30"}}}`)
	l.Eventually(func(t *assert.CollectT) { assert.EqualValues(t, 25, l.awaitRolledOut()) })
}
