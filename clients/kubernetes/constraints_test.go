package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubernetesclient "k8s.io/client-go/kubernetes"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/internal/testenv"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// post creates an object from its manifest.
func (l *lab) post(group, resource, manifest string) {
	l.t.Helper()
	require.NoError(l.t, l.Client.CoreV1().RESTClient().Post().AbsPath(group, "namespaces", l.namespace, resource).
		SetHeader("Content-Type", "application/yaml").Body([]byte(manifest)).Do(l.t.Context()).Error())
}

// setQuota limits the sum of the memory limits, and waits until the quota's controller has counted them.
func (l *lab) setQuota(memory string) {
	l.t.Helper()
	quotas, hard := l.Client.CoreV1().ResourceQuotas(l.namespace), corev1.ResourceList{"limits.memory": resource.MustParse(memory)}
	_ = quotas.Delete(l.t.Context(), "team", metav1.DeleteOptions{}) // There may be none.
	_, err := quotas.Create(l.t.Context(), &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "team"}, Spec: corev1.ResourceQuotaSpec{Hard: hard}}, metav1.CreateOptions{})
	require.NoError(l.t, err)
	l.awaitRefusal("exceeded quota", nil)
}

func TestKilledPodGetsWhatTheQuotaHasAndADrainedOneComesBack(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(3, nil)
	s.setQuota("6848Mi") // 512Mi are free
	s.kubelet.Need("db-1/db", 2400<<20, 0)
	s.awaitPods(2)
	s.kubelet.Need("db-1/db", 2400<<20, time.Hour)
	r := s.memoryAdvice("db", 2048, 3072)
	afterKill(r)
	report := s.awaitReport(r)
	require.Equal(t, "ResourceQuota team", report.GetConstraint())
	require.Contains(t, report.GetMessage(), "its pods get 2Gi to 2559Mi of memory instead of 3Gi")
	require.Equal(t, []int64{2048, 2559, 2048}, s.memory("db"))

	s.kubelet.Need("db-1/db", 2400<<20, 0) // The limit is in force, as the raise has left the quota's last MiB for a nudge.
	s.requireSuccessor("2Gi")
	s.awaitIdle()
	s.awaitPods(3)
}

func TestTargetIsCutToALimitRangeForEachResource(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.post("/api/v1", "limitranges", "{metadata: {name: range}, spec: {limits: [{type: Pod, min: {cpu: 600m}, max: {memory: 3136Mi}}]}}")
	l.awaitRefusal("maximum memory", nil)
	err := l.apply(l.advice(none, 200, 4, 2, 2), nil)
	require.ErrorContains(t, err, "it gets 3Gi of memory instead of 4Gi: the LimitRange range has a maximum of 3136Mi for each Pod")
	details, _ := errors.AsType[*agent.Error](err)
	require.Equal(t, "LimitRange range", details.Constraint)
	l.requireSize(2, resources("500m", "3Gi", "1", "3Gi"))
}

func TestTargetBeyondEveryNodeGetsWhatItsNodeHas(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	before := l.podUIDs()
	require.ErrorContains(t, l.apply(l.advice(restart, 96_000, 8, 2, 2), force), "the node "+l.namespace+" has 64 of allocatable cpu")
	l.requireSize(2, resources("31900m", "8Gi", "63800m", "8Gi"))
	require.Equal(t, before, l.podUIDs())
}

const podSpec = `{
  nodeSelector: {kubernetes.io/os: linux}, tolerations: [{operator: Exists}], restartPolicy: %s,
  containers: [{name: db, image: db, resources: {requests: {cpu: 1, memory: 2Gi}, limits: {cpu: 2, memory: 2Gi}}}]}`

func TestDaemonSetIsResizedInPlace(t *testing.T) {
	testenv.Only(t, "kubedev") // which runs the controller of DaemonSets
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	onOwnNode := strings.Replace(podSpec, "kubernetes.io/os: linux", "kubernetes.io/hostname: "+s.namespace, 1)
	s.post("/apis/apps/v1", "daemonsets", fmt.Sprintf(`
metadata: {name: db, labels: {kubedev: run}}
spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: `+onOwnNode+`}}`, "Always"))
	s.awaitPods(1)
	before := s.podUIDs()
	r := s.memoryAdvice("db", 2048, 3072)
	r.Current.Replicas, r.Target.Replicas = 1, 4
	s.resize(r)
	require.EqualValues(t, 1, s.awaitApplied().GetSize().GetReplicas())
	require.Equal(t, before, s.podUIDs())
	s.requireSuccessor("3Gi")

	events, err := s.Client.CoreV1().Events(s.namespace).List(t.Context(), metav1.ListOptions{FieldSelector: "reason=Resized,involvedObject.kind=DaemonSet"})
	require.NoError(t, err)
	require.Len(t, events.Items, 1)
	require.Regexp(t, `^Raised memory from 2Gi to 3Gi.* resized the pod \S+ in place\.$`, events.Items[0].Message)
}

func TestNextPodsOfACronJobGetItsSize(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	spec := fmt.Sprintf(podSpec, "Never")
	s.post("/apis/batch/v1", "cronjobs", `{metadata: {name: db}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: `+spec+`}}}}}`)
	r := s.sleepingAdvice(2, 3)
	r.Workload.Kind, r.Current.Replicas, r.Target.Replicas = "CronJob", 1, 1 // during a run
	report := s.awaitReport(r)
	require.Equal(t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, report.GetOutcome(), report.GetMessage())
	s.awaitIdle()

	const ownedBy = `ownerReferences: [{apiVersion: batch/v1, kind: %s, name: %s, uid: "1", controller: true}]`
	for job, test := range map[string]struct{ owner, want string }{
		"by-hand": {fmt.Sprintf(ownedBy, "CronJob", "db"), "1 3Gi 2 3Gi"}, "db-123": {"", "1 2Gi 2 2Gi"},
	} {
		s.post("/apis/batch/v1", "jobs", fmt.Sprintf(`{metadata: {name: %s, %s}, spec: {template: {spec: %s}}}`, job, test.owner, spec))
		s.post("/api/v1", "pods", fmt.Sprintf(`{metadata: {name: %s, %s}, spec: %s}`, job, fmt.Sprintf(ownedBy, "Job", job), spec))
		pod, err := s.Client.CoreV1().Pods(s.namespace).Get(t.Context(), job, metav1.GetOptions{})
		require.NoError(t, err)
		assert.Equal(t, test.want, describe(resourcesOf(*pod, "db")), job)
	}
}

// withFollower gives the service an init container of its size, between two others.
func withFollower(set *appsv1.StatefulSet) {
	spec := &set.Spec.Template.Spec
	spec.InitContainers = []corev1.Container{
		{Name: "wait", Image: "wait", Resources: spec.Containers[0].Resources},
		{Name: "prepare", Image: "db", Resources: spec.Containers[1].Resources},
		{Name: "check", Image: "check", Resources: spec.Containers[0].Resources},
	}
}

func describeInit(spec corev1.PodSpec) (all []string) {
	for _, init := range spec.InitContainers {
		all = append(all, init.Name+" "+describe(init.Resources))
	}
	return all
}

func TestInitContainerOfTheNextPodFollowsOnlyTheMainContainer(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	s.addStatefulSet(1, withFollower)
	s.resize(s.memoryAdvice("db", 2048, 1024))
	s.awaitApplied()
	s.resize(s.memoryAdvice("proxy", 64, 32)) // The running pod still reserves 2Gi.
	s.awaitApplied()
	pod := s.deletePod()
	require.Equal(t, []string{"wait 100m 64Mi 200m 64Mi", "prepare 1 1Gi 2 1Gi", "check 100m 64Mi 200m 64Mi"}, describeInit(pod.Spec))
	require.Equal(t, "100m 32Mi 200m 32Mi", describe(resourcesOf(pod, "proxy")))
}

func TestInitContainerOfTheTemplateFollowsWithinALimitRange(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, func(set *appsv1.StatefulSet) {
		withFollower(set)
		set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
	})
	l.post("/api/v1", "limitranges", "{metadata: {name: range}, spec: {limits: [{type: Pod, min: {memory: 1600Mi}, max: {memory: 8Gi}}]}}")
	l.awaitRefusal("maximum memory", nil)
	require.ErrorContains(t, l.apply(l.advice(none, 1000, 1, 1, 1), force), "has a minimum of 1600Mi for each Pod")
	require.Equal(t, []string{"wait 100m 64Mi 200m 64Mi", "prepare 1 1536Mi 2 1536Mi", "check 100m 64Mi 200m 64Mi"}, describeInit(l.deletePod().Spec))
}

func TestFirstStepOfAChangeNamesWhatWillBeLeft(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(2, nil)
	l.post("/api/v1", "limitranges", "{metadata: {name: floor}, spec: {limits: [{type: Pod, min: {cpu: 1100m}, max: {memory: 8Gi}}]}}")
	l.awaitRefusal("maximum memory", nil)
	step, _ := errors.AsType[*agent.Error](l.step(l.advice(none, 200, 1, 2, 2), nil))
	require.ErrorContains(t, step, "in place: memory from 2Gi to 1Gi")
	require.Equal(t, "LimitRange floor", step.Remainder.Constraint)
	require.ErrorContains(t, step.Remainder, "of cpu instead of 200m")
}

func TestOnlyARescueGoesOnWithoutConstraints(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(1, nil)
	l.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			switch path.Base(r.URL.Path) {
			case "horizontalpodautoscalers", "verticalpodautoscalers":
				return nil, io.ErrUnexpectedEOF
			case "resourcequotas", "limitranges", "poddisruptionbudgets", "nodes", "events":
				<-r.Context().Done()
				return nil, r.Context().Err()
			default:
				return next.RoundTrip(r)
			}
		})
	})
	r := l.advice(none, 500, 3, 1, 2)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	actuator := &kubernetes.Actuator{Client: kubernetesclient.NewForConfigOrDie(l.agent), Logger: slog.New(slog.DiscardHandler)}
	_, err := kubernetes.Stepper{Actuator: actuator}.Apply(ctx, r)
	require.Error(t, err)
	require.Equal(t, []int64{2048}, l.memory("db"))

	afterKill(r)
	require.Eventually(t, func() bool {
		err := l.step(r, nil)
		return err != nil && strings.Contains(err.Error(), "while its constraints are unknown")
	}, patience, 50*time.Millisecond)
	l.awaitMemory("db", 3072)
	require.Len(t, l.pods(), 1)
	require.Equal(t, "1", l.pods()[0].Spec.Containers[1].Resources.Requests.Cpu().String())
}
