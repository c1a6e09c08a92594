package keda_test

import (
	"encoding/json"
	"math"
	"net"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/relay/keda"
	"github.com/tidemark-project/tidemark/clients/relay/keda/externalscaler"
	"github.com/tidemark-project/tidemark/internal/testenv/relaytest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const metric = "tidemark-replicas"

func TestMain(m *testing.M) { relaytest.Main(m) }

// lab has a scaler for the ScaledObject "orders". The test plays KEDA and its autoscaler.
type lab struct {
	*relaytest.Lab
	externalscaler.ExternalScalerClient

	ref     *externalscaler.ScaledObjectRef
	monitor *monitor.Monitor
	stop    func() // the agent
}

func newLab(t *testing.T, kind string) *lab {
	t.Helper()
	t.Parallel()
	l := &lab{Lab: relaytest.New(t, kind)}
	l.ref = &externalscaler.ScaledObjectRef{Namespace: l.Namespace, Name: "orders"}
	l.start()
	return l
}

func (l *lab) start() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(l.T, err)
	config := keda.Config{Config: l.RelayConfig(), Listener: listener, Credentials: insecure.NewCredentials()}
	scaler, err := keda.New(config)
	require.NoError(l.T, err)
	l.monitor, l.stop = config.Monitor, l.RunAgent("keda", scaler)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(l.T, err)
	l.T.Cleanup(func() { _ = conn.Close() })
	l.ExternalScalerClient = externalscaler.NewExternalScalerClient(conn)
}

func (l *lab) await(replicas int64) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) {
		response, err := l.GetMetrics(l.T.Context(), &externalscaler.GetMetricsRequest{ScaledObjectRef: l.ref, MetricName: metric})
		require.NoError(t, err)
		require.Len(t, response.GetMetricValues(), 1)
		assert.Equal(t, replicas, response.GetMetricValues()[0].GetMetricValue())
		assert.InDelta(t, replicas, math.Ceil(response.GetMetricValues()[0].GetMetricValueFloat()), 0)
		active, err := l.IsActive(l.T.Context(), l.ref)
		require.NoError(t, err)
		assert.Equal(t, replicas > 0, active.GetResult())
	})
}

func (l *lab) awaitError(code codes.Code, text string) {
	l.T.Helper()
	l.Eventually(func(t *assert.CollectT) {
		_, err := l.GetMetrics(l.T.Context(), &externalscaler.GetMetricsRequest{ScaledObjectRef: l.ref})
		assert.Equal(t, code, status.Code(err))
		assert.ErrorContains(t, err, text)
	})
}

func TestReplicasReachTheAutoscalerAndAreReported(t *testing.T) {
	l := newLab(t, "Deployment")
	l.Advise(relaytest.Service, size.Size{Replicas: 6})
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 5)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, "keda-hpa-orders", r.GetLabels()["tidemark.dev/autoscaler"])
		assert.EqualValues(t, 6, r.GetTarget().GetReplicas(), "this autoscaler holds nothing back")
	})
	l.await(5)
	l.Scale("Deployment", 4)
	l.AwaitReport("DEFERRED", "is told 5 replicas, and the workload has 4")

	l.stop()
	l.start()
	l.await(5)
	l.Scale("Deployment", 5)
	l.AwaitReport("REFUSED", "allows 1 to 5 replicas, not 6")
	l.await(5)

	l.Advise(relaytest.Service, size.Size{Replicas: 3})
	l.await(3)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.True(t, r.GetScalingReport().GetNotStarted())
	})
	l.Scale("Deployment", 3)
	l.AwaitReport("APPLIED", "")
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.EqualValues(t, 3, r.GetCurrent().GetReplicas())
		assert.NotNil(t, r.GetBrakeEndTime())
	})
}

func TestNoOldNumberIsEnforced(t *testing.T) {
	l := newLab(t, "StatefulSet")
	l.AddScaledObjectAutoscaler("orders", "StatefulSet", metric, 100)
	l.await(2)
	l.Advise(relaytest.Service, size.Size{Replicas: 1})
	l.await(1)

	require.NoError(t, os.WriteFile(l.StopFile, nil, 0o600))
	l.await(2)
	require.NoError(t, os.Remove(l.StopFile))
	l.await(1)
	l.SetPolicy("hold: true", "")
	l.await(2)
	l.SetPolicy("", "")
	l.await(1)

	l.StopSource() // so the server does not learn of changes by hand
	l.Scale("StatefulSet", 7)
	l.await(7)
	l.AwaitReport("DEFERRED", "has 7 replicas, but was evaluated with 2")
	l.Scale("StatefulSet", 2)
	l.await(1)

	l.Stack.Stop()
	l.await(2)
	l.Scale("StatefulSet", 4)
	l.await(4)
	l.stop()
	l.start()
	l.awaitError(codes.Unavailable, "has not reached the Tidemark server")
}

func TestStreamSendsOnlyChangesAndWakesNothing(t *testing.T) {
	l := newLab(t, "Deployment")
	stream, err := l.StreamIsActive(t.Context(), l.ref) // before there is an answer
	require.NoError(t, err)
	next := func() bool {
		response, err := stream.Recv()
		require.NoError(t, err)
		return response.GetResult()
	}
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 100)
	require.True(t, next())
	l.Advise(relaytest.Service, size.Size{Replicas: 4})
	l.await(4)
	l.Scale("Deployment", 0)
	require.False(t, next())
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) { assert.Contains(t, r.String(), "ASLEEP") })
	l.await(0)
	l.Scale("Deployment", 1)
	require.True(t, next())
}

func TestTriggerCanStandBackForOthers(t *testing.T) {
	l := newLab(t, "Deployment")
	l.ref.ScalerMetadata = map[string]string{"observe": "zero"}
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 100)
	l.await(2) // alone, 0 would remove replicas
	require.NoError(t, l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.Namespace).Delete(t.Context(), "keda-hpa-orders", metav1.DeleteOptions{}))
	l.awaitError(codes.Unavailable, "no HorizontalPodAutoscaler")
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 100, autoscalingv2.MetricSpec{Type: "Resource", Resource: &autoscalingv2.ResourceMetricSource{
		Name: "cpu", Target: autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: new(int32(70))},
	}})
	l.await(0)
	l.Advise(relaytest.Service, size.Size{CPUMillis: 2000, Replicas: 3})
	l.await(3)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.EqualValues(t, 1000, r.GetTarget().GetCpuMillis(), "the other trigger scales by this request")
	})
}

func TestWithoutAnAnswerOnlyTheSpecSucceeds(t *testing.T) {
	l := newLab(t, "Deployment")
	spec, err := l.GetMetricSpec(t.Context(), &externalscaler.ScaledObjectRef{})
	require.NoError(t, err)
	require.Equal(t, metric, spec.GetMetricSpecs()[0].GetMetricName())
	l.AddScaledObjectAutoscaler("rollout", "Rollout", metric, 100)
	l.AddScaledObjectAutoscaler("value", "StatefulSet", metric, 100)
	l.Patch("/apis/autoscaling/v2/namespaces/"+l.Namespace+"/horizontalpodautoscalers/keda-hpa-value", `{"spec": {"metrics": [{"type": "External", "external": {
		"metric": {"name": "s0-tidemark-replicas", "selector": {"matchLabels": {"scaledobject.keda.sh/name": "value"}}},
		"target": {"type": "Value", "value": "1"}}}]}}`)
	l.AddScaledObjectAutoscaler("foreign", "Deployment", "queue-length", 100)
	for _, test := range []struct {
		ref  *externalscaler.ScaledObjectRef
		code codes.Code
		want string
	}{
		{nil, codes.InvalidArgument, "the name of a ScaledObject"},
		{&externalscaler.ScaledObjectRef{Namespace: "a", Name: "b", ScalerMetadata: map[string]string{"observe": "0"}}, codes.InvalidArgument, `write "zero"`},
		{&externalscaler.ScaledObjectRef{Namespace: "other", Name: "orders"}, codes.Unavailable, "not among the agent's --namespace"},
		{&externalscaler.ScaledObjectRef{Namespace: l.Namespace, Name: "foreign"}, codes.Unavailable, "no HorizontalPodAutoscaler"},
		{&externalscaler.ScaledObjectRef{Namespace: l.Namespace, Name: "rollout"}, codes.Unavailable, "only of Deployments and StatefulSets"},
		{&externalscaler.ScaledObjectRef{Namespace: l.Namespace, Name: "value"}, codes.Unavailable, "set it to AverageValue"},
	} {
		l.ref = test.ref
		l.awaitError(test.code, test.want)
	}
	require.Len(t, l.monitor.State().GetWarnings(), 2)

	l.Advise(relaytest.Service, size.Size{Replicas: 4})
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Contains(t, r.String(), "AUTOSCALED", "another autoscaler still holds the replicas")
	})
}

func TestServicesOfOtherClustersAreIgnored(t *testing.T) {
	l := newLab(t, "Deployment")
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 100)
	twin := func(service, cluster string) {
		_, err := l.Stack.Client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
			Service: service, Size: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 1 << 30, Replicas: 2},
			Workload: &tidemarkv1.Workload{Cluster: cluster, Namespace: l.Namespace, Kind: "Deployment", Name: "db", Container: "db"},
		}}})
		require.NoError(t, err)
		l.Advise(service, size.Size{Replicas: 9})
	}
	twin("eu/db", "eu")
	l.Advise(relaytest.Service, size.Size{Replicas: 3})
	l.await(3)
	twin("unnamed/db", "")
	l.Advise(relaytest.Service, size.Size{Replicas: 4}) // The workload stays with its first service.
	l.await(4)
}

// A refusal would make the server withdraw the change that KEDA is making.
func TestKubernetesAgentLeavesTheReplicasAndIsSilent(t *testing.T) {
	l := newLab(t, "Deployment")
	l.stop()
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 100)
	l.Advise(relaytest.Service, size.Size{Replicas: 1})
	l.RunUntilDelegated(kubernetes.NewController(&kubernetes.Actuator{Client: l.Client, Logger: l.RelayConfig().Logger}, kubernetes.Options{}))
	l.AwaitPods("1 1Gi", "1 1Gi")
}

func TestNoVolumeIsDeletedWithoutAnOptIn(t *testing.T) {
	l := newLab(t, "StatefulSet")
	path := "/apis/apps/v1/namespaces/" + l.Namespace + "/statefulsets"
	set, err := l.Client.AppsV1().StatefulSets(l.Namespace).Get(t.Context(), "db", metav1.GetOptions{})
	require.NoError(t, err)
	require.NoError(t, l.Client.AppsV1().StatefulSets(l.Namespace).Delete(t.Context(), "db", metav1.DeleteOptions{}))
	require.NoError(t, l.Client.CoreV1().Pods(l.Namespace).DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
	template, err := json.Marshal(set.Spec.Template)
	require.NoError(t, err)
	l.Create(path, `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {
		replicas: 2, selector: {matchLabels: {app: db}}, persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, template: `+string(template)+`,
		volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}`)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.NotContains(t, []string{"", string(set.UID)}, r.GetWorkload().GetUid())
	})
	l.AddScaledObjectAutoscaler("orders", "StatefulSet", metric, 100)
	l.await(2)
	l.Advise(relaytest.Service, size.Size{Replicas: 1})
	l.AwaitReport("REFUSED", "the volumes of the others would be deleted")
	l.await(2)
}

func TestOptOutWithdrawsAChange(t *testing.T) {
	l := newLab(t, "Deployment")
	l.Advise(relaytest.Service, size.Size{Replicas: 4})
	l.AddScaledObjectAutoscaler("orders", "Deployment", metric, 5)
	l.await(4)
	l.Patch("/apis/apps/v1/namespaces/"+l.Namespace+"/deployments/db", `{"metadata": {"annotations": {"tidemark.dev/opt-out": "true"}}}`)
	l.Await(func(t *assert.CollectT, r *tidemarkv1.Recommendation) {
		assert.Equal(t, "Off", r.GetSummary().GetState())
	})
	l.await(2)
}
