package kubernetes_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/connrotation"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func TestEachLongRunningContainerIsAService(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	web := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Labels: map[string]string{"app.kubernetes.io/name": "shop"}}}
	web.Spec.Selector, web.Spec.Template = l.template("web", container("cache", 64*mib), container("app", 256*mib))
	web.Spec.Template.Spec.InitContainers = []corev1.Container{container("migrate", 1024*mib), container("log", 512*mib)}
	web.Spec.Template.Spec.InitContainers[1].RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	_, err := l.Client.AppsV1().Deployments(l.namespace).Create(t.Context(), web, metav1.CreateOptions{})
	require.NoError(t, err)
	hpa := &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: metav1.ObjectMeta{Name: "by-cpu"}}
	hpa.Spec.MaxReplicas, hpa.Spec.ScaleTargetRef = 3, autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "web"}
	_, err = l.Client.AutoscalingV2().HorizontalPodAutoscalers(l.namespace).Create(t.Context(), hpa, metav1.CreateOptions{})
	require.NoError(t, err)
	l.addOperatedPod("Job", "backup", nil)
	l.addOperatedPod("Cluster", "pg", nil)
	l.start()

	l.wantListed("prod/pg", "prod/web", "prod/web:cache", "prod/web:log")
	app := l.wantMemory("prod/web", 256*mib)
	assert.EqualValues(t, 8050, app.GetSize().GetCpuMillis())
	assert.EqualValues(t, 256*mib, app.GetLimits().GetMemoryBytes())
	var sets *appsv1.ReplicaSetList
	require.Eventually(t, func() bool {
		sets, err = l.Client.AppsV1().ReplicaSets(l.namespace).List(t.Context(), metav1.ListOptions{})
		return err == nil && len(sets.Items) > 0
	}, timeout, tick)
	l.wantLabels("prod/web", map[string]string{
		labelname.InitFollows: "migrate", labelname.InitReservesMemory: fmt.Sprint("migrate=", (1024-512-64)*mib), // It has the CPU of the main container.
		labelname.BesideDataUntil: time.Now().AddDate(0, 0, 8).UTC().Format(time.DateOnly), // The Cluster's pod is on its node.
		"kind":                    "deployment", "app.kubernetes.io/name": "shop", "app_kubernetes_io_name": "shop", "tidemark.dev/autoscaler": "by-cpu",
		"tidemark.dev/autoscaled-by": "cpu", "tidemark.dev/autoscaler-targets": "cpu-percent=80", "tidemark.dev/autoscaler-min": "1", "tidemark.dev/autoscaler-max": "3",
		labelname.Releases: sets.Items[0].Labels[appsv1.DefaultDeploymentUniqueLabelKey],
	})
	assert.Empty(t, l.config.Monitor.State().GetProblems())

	l.addStatefulSet("web")
	require.Eventually(t, func() bool { return l.lastSize("prod/web").GetConflict() != "" }, timeout, tick)
	require.NoError(t, l.Client.AppsV1().Deployments(l.namespace).Delete(t.Context(), "web", metav1.DeleteOptions{}))
	assert.Empty(t, l.wantMemory("prod/web", 128*mib).GetConflict())
	l.wantListed("prod/pg", "prod/web")
}

func TestOnlyWorkloadsThatAreKnownToBeGoneAreDeleted(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.addStatefulSet("old", container("log", 64*mib))
	_, err := l.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
		Service: "prod/elsewhere", Size: &tidemarkv1.Size{MemoryBytes: mib, Replicas: 1}, Source: "source kubernetes 12345678",
		Workload: &tidemarkv1.Workload{Namespace: l.namespace, Kind: "StatefulSet", Name: "elsewhere", Container: "db", Uid: "1"},
	}}})
	require.NoError(t, err)
	l.start()
	l.wantListed("prod/db", "prod/elsewhere", "prod/old", "prod/old:log")
	l.stop()

	require.NoError(t, l.Client.RbacV1().RoleBindings(l.namespace).Delete(t.Context(), "tidemark-source", metav1.DeleteOptions{}))
	require.NoError(t, l.Client.AppsV1().StatefulSets(l.namespace).Delete(t.Context(), "old", metav1.DeleteOptions{}))
	l.AwaitRole(t, l.config.Cluster.Impersonate.UserName, l.namespace, "tidemark-source", false)
	l.start()
	l.wantProblem("may not list and watch statefulsets")

	l.grantRights()
	l.wantListed("prod/db", "prod/elsewhere")
	l.mu.Lock()
	defer l.mu.Unlock()
	isDeletion := func(a *tidemarkv1.Allocation) bool {
		return a.GetService() == "prod/db" && a.GetSize().GetReplicas() == 0
	}
	assert.False(t, slices.ContainsFunc(l.sizes, isDeletion), "it was not deleted meanwhile either")
}

func TestMainContainerSurvivesARestart(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db", container("log", 64*mib))
	l.start()
	l.wantMemory("prod/db", 128*mib)
	l.stop()
	l.resize("tidemark-agent", 32*mib)
	l.start()
	assert.Equal(t, "db", l.wantMemory("prod/db", 32*mib).GetWorkload().GetContainer())
}

func TestOriginOfASize(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.start()
	l.wantMemory("prod/db", 128*mib)
	replacePod := func() {
		require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{}))
	}

	l.resize("tidemark-agent", 192*mib)
	l.wantOrigin(192*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED)
	replacePod()
	l.wantOrigin(128*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE)
	l.resize("kubectl-patch", 256*mib)
	l.wantOrigin(256*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER)

	patch := `{"metadata": {"labels": {"patched": "yes"}}, "spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null},
		"template": {"spec": {"containers": [{"name": "db", "resources": {"requests": {"memory": "96Mi"}}}]}}}}`
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(t.Context(), "db", types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(t.Context(), "db", metav1.GetOptions{})
		return err == nil && set.Status.ObservedGeneration == set.Generation && l.lastSize("prod/db").GetLabels()["patched"] != ""
	}, timeout, tick, "both the controller and the source know the template")
	replacePod()
	l.wantOrigin(96*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER)
}

// laterServer is a server whose clock is a minute ahead of the cluster's.
type laterServer struct{ *lab }

func (s laterServer) WriteSizes(ctx context.Context, r *tidemarkv1.WriteSizesRequest, _ ...grpc.CallOption) (*tidemarkv1.WriteSizesResponse, error) {
	r = proto.CloneOf(r)
	for _, a := range r.GetAllocations() {
		if a.GetChangeTime() != nil {
			a.ChangeTime.Seconds -= 60
		}
	}
	return s.lab.WriteSizes(ctx, r)
}

// A busy server has the same effect, as it dates a new label only when it stores it.
func TestSizeThatIsDatedBeforeTheLastReportKeepsItsOrigin(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.config.Server = laterServer{l}
	l.addStatefulSet("db")
	l.start()
	l.wantMemory("prod/db", 128*mib)

	l.resize("kubectl-patch", 256*mib)
	l.wantOrigin(256*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_OWNER)
	require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{}))
	l.wantOrigin(128*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_TEMPLATE)
	l.resize("tidemark-agent", 192*mib)
	l.wantOrigin(192*mib, tidemarkv1.SizeOrigin_SIZE_ORIGIN_UNSPECIFIED)
}

func TestNewPodThatAwaitsTheAgentIsNoScaleDown(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet("db")
	l.resize("tidemark-agent", 192*mib)
	patch := `{"metadata": {"annotations": {"size.tidemark.dev/db":
		"{\"size\": {\"limits\": {\"memory\": \"192Mi\"}}, \"template\": {\"limits\": {\"memory\": \"128Mi\"}}}"}}}`
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Patch(t.Context(), "db", types.MergePatchType, []byte(patch), metav1.PatchOptions{})
	require.NoError(t, err)
	l.start()
	l.wantMemory("prod/db", 192*mib)
	require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-0", metav1.DeleteOptions{}))
	l.pod("db-0")
	l.awaitPodEvents()
	l.wantMemory("prod/db", 192*mib)
}

func TestUnreachableAPIServerIsAProblemUntilItIsBack(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	var isDown atomic.Bool
	dialer := connrotation.NewDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		if isDown.Load() {
			return nil, os.ErrDeadlineExceeded
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	})
	l.config.Cluster.Dial = dialer.DialContext
	l.addStatefulSet("db")
	l.start()
	l.wantListed("prod/db")

	isDown.Store(true)
	dialer.CloseAll()
	l.wantProblem("cannot reach the Kubernetes API server")
	l.setStates(killed("a", hourAgo, in(0)))
	isDown.Store(false)
	l.wantSamples("prod/db", kills, 128*mib)
	require.Eventually(t, func() bool { return len(l.config.Monitor.State().GetProblems()) == 0 }, timeout, tick)
}

func TestCustomResourceKeepsTheLabelsThatCannotBeRead(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	_, err := l.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
		Service: "prod/pg", Size: &tidemarkv1.Size{MemoryBytes: mib, Replicas: 1}, Labels: map[string]string{"tier": "gold"},
	}}})
	require.NoError(t, err)
	l.addOperatedPod("Cluster", "pg", map[string]string{"tidemark.dev/hold-until": "2999-01-01"})
	l.addOperatedPod("Cluster", "pg", nil)
	l.start()
	l.wantMemory("prod/pg", 128*mib)
	l.wantLabels("prod/pg", map[string]string{
		"kind": "cluster", "tier": "gold", "tidemark.dev/hold-until": "2999-01-01", model.LabelsMissing: "custom-resource",
		labelname.Stateful: "true", labelname.Releases: "bd309ff2", // the checksum of its image
	})
}

func TestManyLabelsAllArrive(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	labels := map[string]string{}
	for i := range 800 {
		labels[fmt.Sprint("label", i)] = strings.Repeat("x", 63)
	}
	var containers []corev1.Container
	for i := range 80 { // their services take more than one call
		containers = append(containers, container(fmt.Sprint("c", i), 64*mib))
	}
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db", Labels: labels}}
	set.Spec.Selector, set.Spec.Template = l.template("db", containers...)
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(t.Context(), set, metav1.CreateOptions{})
	require.NoError(t, err)
	l.start()
	assert.Subset(t, l.wantMemory("prod/db", 64*mib).GetLabels(), labels)
}
