package kubernetes_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubernetesclient "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	none    = tidemarkv1.Disruption_DISRUPTION_NONE
	rolling = tidemarkv1.Disruption_DISRUPTION_ROLLING
	restart = tidemarkv1.Disruption_DISRUPTION_RESTART

	patience = kubetest.Patience
)

func TestMain(m *testing.M) {
	if os.Getenv("TIDEMARK_SUITE") == "deployers" { // Only this suite has a ClickHouse to stop. Its API server ends with the process.
		clickhousetest.Main(m, goleak.IgnoreTopFunction("internal/poll.runtime_pollWait"))
		return
	}
	kubetest.Main(m)
}

// lab is a namespace of a real API server, in which the service "db" is. The agent has the rights of examples/kubernetes.
type lab struct {
	*kubetest.Cluster
	t         *testing.T
	namespace string
	kubelet   *kubetest.Kubelet
	agent     *rest.Config
}

const examples = "../../examples/kubernetes/base/"

func newLab(t *testing.T) *lab {
	t.Helper()
	return newLabWith(t, examples+"rbac.yaml")
}

func newLabWith(t *testing.T, rights string) *lab {
	t.Helper()
	return newLabIn(t, kubetest.Start(t), rights)
}

func newLabIn(t *testing.T, cluster *kubetest.Cluster, rights string) *lab {
	t.Helper()
	l := &lab{Cluster: cluster, t: t, namespace: cluster.Namespace(t), agent: cluster.PatientConfig(t)}
	l.kubelet = cluster.RunPodsAlone(t, l.namespace)
	l.agent.Impersonate.UserName = "system:serviceaccount:tidemark:" + l.namespace
	l.install(rights)
	return l
}

// install creates the RBAC of a manifest, and returns its webhook configuration if it has one. The name of the lab's namespace
// replaces "prod" and "tidemark-agent".
func (l *lab) install(path string) (config *registrationv1.MutatingWebhookConfiguration) {
	l.t.Helper()
	manifest, err := os.ReadFile(path)
	require.NoError(l.t, err)
	manifest = bytes.ReplaceAll(manifest, []byte("tidemark-agent"), []byte(l.namespace))
	rbac := l.Client.RbacV1()
	for document := range bytes.SplitSeq(manifest, []byte("\n---\n")) {
		object, _, err := scheme.Codecs.UniversalDeserializer().Decode(document, nil, nil)
		require.NoError(l.t, err)
		switch object := object.(type) {
		case *rbacv1.ClusterRole:
			_, err = rbac.ClusterRoles().Create(l.t.Context(), object, metav1.CreateOptions{})
		case *rbacv1.ClusterRoleBinding:
			defer l.AwaitRole(l.t, l.agent.Impersonate.UserName, l.namespace, object.RoleRef.Name, true)
			_, err = rbac.ClusterRoleBindings().Create(l.t.Context(), object, metav1.CreateOptions{})
		case *rbacv1.RoleBinding:
			defer l.AwaitRole(l.t, l.agent.Impersonate.UserName, l.namespace, object.RoleRef.Name, true)
			object.Namespace = l.namespace
			_, err = rbac.RoleBindings(l.namespace).Create(l.t.Context(), object, metav1.CreateOptions{})
		case *registrationv1.MutatingWebhookConfiguration:
			config = object
		}
		require.NoError(l.t, err)
	}
	return config
}

// template is of pods with the service and a proxy beside it.
func template() corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{
			Labels: map[string]string{"app": "db"}, Annotations: map[string]string{"kubectl.kubernetes.io/default-container": "db"},
		},
		Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Name: "proxy", Image: "proxy", Resources: resources("100m", "64Mi", "200m", "64Mi")},
			{Name: "db", Image: "db", Resources: resources("1", "2Gi", "2", "2Gi")},
		}},
	}
}

func resources(requestCPU, requestMemory, limitCPU, limitMemory string) corev1.ResourceRequirements {
	return corev1.ResourceRequirements{
		Requests: corev1.ResourceList{"cpu": resource.MustParse(requestCPU), "memory": resource.MustParse(requestMemory)},
		Limits:   corev1.ResourceList{"cpu": resource.MustParse(limitCPU), "memory": resource.MustParse(limitMemory)},
	}
}

// addStatefulSet makes the service as helm would, and waits until its status, which the agent reads too, shows its pods ready.
func (l *lab) addStatefulSet(replicas int32, change func(*appsv1.StatefulSet)) {
	l.t.Helper()
	l.addStatefulSetBy("helm", replicas, change)
}

func (l *lab) addStatefulSetBy(manager string, replicas int32, change func(*appsv1.StatefulSet)) {
	l.t.Helper()
	set := &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "db"},
		Spec: appsv1.StatefulSetSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}, Template: template(),
			PodManagementPolicy: appsv1.ParallelPodManagement,
		},
	}
	if change != nil {
		change(set)
	}
	_, err := l.Client.AppsV1().StatefulSets(l.namespace).Create(l.t.Context(), set, metav1.CreateOptions{FieldManager: manager})
	require.NoError(l.t, err)
	require.Eventually(l.t, func() bool {
		set, err := l.Client.AppsV1().StatefulSets(l.namespace).Get(l.t.Context(), "db", metav1.GetOptions{})
		return err == nil && set.Status.ObservedGeneration > 0 && set.Status.ReadyReplicas == *set.Spec.Replicas
	}, patience, 50*time.Millisecond)
}

func (l *lab) addDeployment(replicas int32) {
	l.t.Helper()
	deployment := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "db"},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}, Template: template(),
		},
	}
	_, err := l.Client.AppsV1().Deployments(l.namespace).Create(l.t.Context(), deployment, metav1.CreateOptions{FieldManager: "helm"})
	require.NoError(l.t, err)
	require.Eventually(l.t, func() bool {
		deployment, err := l.Client.AppsV1().Deployments(l.namespace).Get(l.t.Context(), "db", metav1.GetOptions{})
		return err == nil && deployment.Status.ObservedGeneration > 0 && deployment.Status.ReadyReplicas == replicas
	}, patience, 50*time.Millisecond)
}

// addVerticalAutoscaler makes a VerticalPodAutoscaler for the service, and the kind itself, which is not one of Kubernetes' own.
func (l *lab) addVerticalAutoscaler() {
	l.t.Helper()
	create := func(path, text string) error {
		return l.Client.AppsV1().RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/yaml").Body([]byte(text)).Do(l.t.Context()).Error()
	}
	err := create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: verticalpodautoscalers.autoscaling.k8s.io
  annotations: {api-approved.kubernetes.io: "https://github.com/kubernetes/kubernetes/pull/63797"}
spec:
  group: autoscaling.k8s.io
  scope: Namespaced
  names: {kind: VerticalPodAutoscaler, listKind: VerticalPodAutoscalerList, plural: verticalpodautoscalers, singular: verticalpodautoscaler}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`)
	if !apierrors.IsAlreadyExists(err) {
		require.NoError(l.t, err)
	}
	require.Eventually(l.t, func() bool {
		return create("/apis/autoscaling.k8s.io/v1/namespaces/"+l.namespace+"/verticalpodautoscalers", `
apiVersion: autoscaling.k8s.io/v1
kind: VerticalPodAutoscaler
metadata: {name: big}
spec: {targetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}}
`) == nil
	}, patience, 50*time.Millisecond)
}

// awaitRefusal waits until the API server refuses a pod with a text. Admission works from caches, which lag behind changes.
func (l *lab) awaitRefusal(text string, labels map[string]string) {
	l.t.Helper()
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "probe", Labels: labels}, Spec: template().Spec}
	pod.Spec.Containers[1].Resources = resources("1", "1Ti", "1", "1Ti")
	require.Eventually(l.t, func() bool {
		_, err := l.Client.CoreV1().Pods(l.namespace).Create(l.t.Context(), pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil && strings.Contains(err.Error(), text)
	}, patience, 50*time.Millisecond)
}

func (l *lab) awaitPods(count int) {
	l.t.Helper()
	require.Eventually(l.t, func() bool { return l.readyPods() == count }, patience, 50*time.Millisecond)
}

func (l *lab) readyPods() (ready int) {
	for _, pod := range l.pods() {
		if kube.Condition(&pod, corev1.PodReady) != nil {
			ready++
		}
	}
	return ready
}

// pods returns the pods that are not about to go.
func (l *lab) pods() (pods []corev1.Pod) {
	l.t.Helper()
	list, err := l.Client.CoreV1().Pods(l.namespace).List(l.t.Context(), metav1.ListOptions{})
	require.NoError(l.t, err)
	for _, pod := range list.Items {
		if pod.DeletionTimestamp == nil {
			pods = append(pods, pod)
		}
	}
	return pods
}

// requireSize checks what every pod asks for, and has.
func (l *lab) requireSize(replicas int, want corev1.ResourceRequirements) {
	l.t.Helper()
	pods := l.pods()
	require.Len(l.t, pods, replicas)
	for _, pod := range pods {
		for _, has := range []*corev1.ResourceRequirements{&pod.Spec.Containers[1].Resources, pod.Status.ContainerStatuses[1].Resources} {
			require.Equal(l.t, describe(want), describe(*has), "the pod %s", pod.Name)
		}
		require.Equal(l.t, describe(resources("100m", "64Mi", "200m", "64Mi")), describe(pod.Spec.Containers[0].Resources))
	}
}

func describe(r corev1.ResourceRequirements) string {
	return strings.Join([]string{r.Requests.Cpu().String(), r.Requests.Memory().String(), r.Limits.Cpu().String(), r.Limits.Memory().String()}, " ")
}

// advice recommends a size to a service that has one core and 2 GiB.
func (l *lab) advice(disruption tidemarkv1.Disruption, cpuMillis int32, gibibytes int64, from, to int32) *tidemarkv1.Recommendation {
	return &tidemarkv1.Recommendation{
		Service: l.namespace + "/db", Revision: 7, Disruption: disruption, PolicyDisruption: disruption,
		Current: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: 2 << 30, Replicas: from},
		Target:  &tidemarkv1.Size{CpuMillis: cpuMillis, MemoryBytes: gibibytes << 30, Replicas: to},
	}
}

// step has a new agent take one step. It repeats one that has run out of time.
func (l *lab) step(r *tidemarkv1.Recommendation, change func(*kubernetes.Actuator)) error {
	client, err := kubernetesclient.NewForConfig(l.agent)
	require.NoError(l.t, err)
	actuator := &kubernetes.Actuator{Client: client, Logger: slog.New(slog.DiscardHandler)}
	if change != nil {
		change(actuator)
	}
	for deadline := time.Now().Add(patience); ; {
		_, err = kubernetes.Stepper{Actuator: actuator}.Apply(l.t.Context(), r)
		if !isLate(err) || time.Now().After(deadline) {
			return err
		}
	}
}

func isLate(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || (err != nil && strings.Contains(err.Error(), "has not answered within a second"))
}

// apply has a new agent take each step, and returns nil when nothing is left to do, or why it was refused.
func (l *lab) apply(r *tidemarkv1.Recommendation, change func(*kubernetes.Actuator)) error {
	deadline := time.Now().Add(patience)
	for {
		err := l.step(r, change)
		if err == nil || outcomeOf(err) == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_REFUSED {
			return err
		}
		require.True(l.t, time.Now().Before(deadline), "it still says: %v", err)
		time.Sleep(20 * time.Millisecond)
	}
}

func outcomeOf(err error) tidemarkv1.ScalingOutcome {
	if e, ok := errors.AsType[*agent.Error](err); ok {
		return e.Outcome
	}
	return tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED
}

func isNotStarted(err error) bool {
	e, ok := errors.AsType[*agent.Error](err)
	return ok && e.NotStarted
}

// awaitError takes steps until one ends with a text.
func (l *lab) awaitError(r *tidemarkv1.Recommendation, text string) {
	l.t.Helper()
	require.EventuallyWithT(l.t, func(t *assert.CollectT) { assert.ErrorContains(t, l.step(r, nil), text) }, patience, 50*time.Millisecond)
}

func (l *lab) eventsFor(reason string) []corev1.Event {
	events, err := l.Client.CoreV1().Events(l.namespace).List(l.t.Context(), metav1.ListOptions{FieldSelector: "reason=" + reason})
	require.NoError(l.t, err)
	return events.Items
}
