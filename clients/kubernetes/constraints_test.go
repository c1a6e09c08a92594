package kubernetes_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/agent"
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

// cronJobAdvice recommends 3 GiB to a CronJob during a run.
func (l *lab) cronJobAdvice() *tidemarkv1.Recommendation {
	r := l.advice(restart, 1000, 3, 1, 1)
	r.Workload = &tidemarkv1.Workload{Namespace: l.namespace, Kind: "CronJob", Name: "db", Container: "db"}
	return r
}

func TestNextPodsOfACronJobGetItsSize(t *testing.T) {
	t.Parallel()
	s := newLab(t).newSite().withWebhook().start()
	spec := fmt.Sprintf(podSpec, "Never")
	s.post("/apis/batch/v1", "cronjobs", `{metadata: {name: db}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: `+spec+`}}}}}`)
	report := s.awaitReport(s.cronJobAdvice())
	require.Equal(t, tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED, report.GetOutcome(), report.GetMessage())
	s.awaitIdle()

	const ownedBy = `ownerReferences: [{apiVersion: batch/v1, kind: CronJob, name: db, uid: "1", controller: true}]`
	for job, test := range map[string]struct{ owner, want string }{
		"by-hand": {ownedBy, "1 3Gi 2 3Gi"}, "db-123": {"", "1 2Gi 2 2Gi"},
	} {
		s.post("/apis/batch/v1", "jobs", fmt.Sprintf(`{metadata: {name: %s, %s}, spec: {template: {spec: %s}}}`, job, test.owner, spec))
		pod := &corev1.Pod{Spec: template().Spec}
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: "Job", Name: job, UID: "1", Controller: new(true)}}
		s.awaitDryRun(pod, test.want)
	}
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
	var hangs atomic.Bool
	l.agent.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			switch path.Base(r.URL.Path) {
			case "horizontalpodautoscalers", "verticalpodautoscalers":
				return nil, io.ErrUnexpectedEOF
			case "resourcequotas", "limitranges", "poddisruptionbudgets", "nodes", "events":
				if hangs.Load() {
					<-r.Context().Done()
				}
			}
			return next.RoundTrip(r)
		})
	})
	r := l.advice(none, 500, 3, 1, 2)
	require.ErrorIs(t, l.step(r, nil), io.ErrUnexpectedEOF)
	require.Equal(t, []int64{2048}, l.memory("db"))

	hangs.Store(true)
	afterKill(r)
	l.awaitError(r, "while its constraints are unknown")
	l.awaitMemory("db", 3072)
	require.Len(t, l.pods(), 1)
	require.Equal(t, "1", l.pods()[0].Spec.Containers[1].Resources.Requests.Cpu().String())
}
