package kubetest_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
)

func TestMain(m *testing.M) { kubetest.Main(m) }

func TestPodsRunAndAreResized(t *testing.T) {
	cluster := kubetest.Start(t)
	namespace := cluster.Namespace(t)
	kubelet := cluster.RunPods(t, namespace)
	labels := map[string]string{"app": "db"}
	_, err := cluster.Client.AppsV1().StatefulSets(namespace).Create(t.Context(), &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "db"},
		Spec: appsv1.StatefulSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec: corev1.PodSpec{Containers: []corev1.Container{{
					Name: "db", Image: "db", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": resource.MustParse("1")}},
				}}},
			},
		},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
	pods := cluster.Client.CoreV1().Pods(namespace)
	becomes := func(holds func(*corev1.Pod) bool) {
		t.Helper()
		require.Eventually(t, func() bool {
			pod, err := pods.Get(t.Context(), "db-0", metav1.GetOptions{})
			return err == nil && holds(pod)
		}, kubetest.Patience, 50*time.Millisecond)
	}
	has := func(cpu string) func(*corev1.Pod) bool {
		return func(pod *corev1.Pod) bool {
			return len(pod.Status.ContainerStatuses) > 0 && pod.Status.ContainerStatuses[0].Resources.Requests.Cpu().String() == cpu
		}
	}
	becomes(has("1"))

	kubelet.RefuseResizes(corev1.PodReasonDeferred)
	patch := `{"spec": {"containers": [{"name": "db", "resources": {"requests": {"cpu": "2"}}}]}}`
	_, err = pods.Patch(t.Context(), "db-0", types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}, "resize")
	require.NoError(t, err)
	becomes(func(pod *corev1.Pod) bool {
		for _, condition := range pod.Status.Conditions {
			if condition.Type == corev1.PodResizePending {
				return has("1")(pod) && condition.Reason == corev1.PodReasonDeferred
			}
		}
		return false
	})
	kubelet.RefuseResizes("")
	becomes(has("2"))
}

func TestRightsAreChecked(t *testing.T) {
	cluster := kubetest.Start(t)
	config := rest.CopyConfig(cluster.Config)
	config.Impersonate.UserName = "nobody"
	client, err := kubernetes.NewForConfig(config)
	require.NoError(t, err)
	_, err = client.CoreV1().Pods(cluster.Namespace(t)).List(t.Context(), metav1.ListOptions{})
	require.True(t, apierrors.IsForbidden(err), "%v", err)
}
