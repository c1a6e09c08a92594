package kubernetes_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

func (l *lab) jobSpec() batchv1.JobSpec {
	_, template := l.template("export", container("export", 128*mib))
	template.Spec.RestartPolicy = corev1.RestartPolicyNever
	return batchv1.JobSpec{Template: template}
}

func (l *lab) addCronJob() *metav1.OwnerReference {
	cronJob, err := l.Client.BatchV1().CronJobs(l.namespace).Create(l.t.Context(), &batchv1.CronJob{
		ObjectMeta: metav1.ObjectMeta{Name: "export"},
		Spec:       batchv1.CronJobSpec{Schedule: "@hourly", JobTemplate: batchv1.JobTemplateSpec{Spec: l.jobSpec()}},
	}, metav1.CreateOptions{})
	require.NoError(l.t, err)
	return metav1.NewControllerRef(cronJob, batchv1.SchemeGroupVersion.WithKind("CronJob"))
}

// addRun adds a Job and its pod, which have the same name. The API server of the tests has no controllers for them.
func (l *lab) addRun(name string, owner *metav1.OwnerReference) {
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: l.jobSpec()}
	if owner != nil {
		job.OwnerReferences = []metav1.OwnerReference{*owner}
	}
	job, err := l.Client.BatchV1().Jobs(l.namespace).Create(l.t.Context(), job, metav1.CreateOptions{})
	require.NoError(l.t, err)
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: job.Spec.Template.Spec}
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(job, batchv1.SchemeGroupVersion.WithKind("Job"))}
	_, err = l.Client.CoreV1().Pods(l.namespace).Create(l.t.Context(), pod, metav1.CreateOptions{})
	require.NoError(l.t, err)
}

func (l *lab) setRun(name string, phase corev1.PodPhase, status corev1.ContainerStatus) {
	pod := l.pod(name)
	status.Name = "export"
	pod.Status.Phase, pod.Status.ContainerStatuses = phase, []corev1.ContainerStatus{status}
	_, err := l.Client.CoreV1().Pods(l.namespace).UpdateStatus(l.t.Context(), pod, metav1.UpdateOptions{})
	require.NoError(l.t, err)
}

func customOwner(kind, name string) *metav1.OwnerReference {
	return &metav1.OwnerReference{APIVersion: "example.com/v1", Kind: kind, Name: name, UID: "1", Controller: new(true)}
}

func TestAllRunsOfACronJobAreOneService(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	owner := l.addCronJob()
	l.start()
	l.wantStored("prod/export", 0, 128*mib)

	started := time.Now().Add(-5 * time.Second).Truncate(time.Second)
	l.addRun("first", owner)
	l.setRun("first", corev1.PodRunning, running("a", started))
	l.wantStored("prod/export", 1, 128*mib)
	l.awaitPodEvents()
	l.measure(started.Add(4*time.Second), map[string]float64{"memory_working_set_bytes": 50 * mib, "cpu_usage_seconds_total": 6})
	l.wantSamples("prod/export", model.MetricMemory, 50*mib)
	l.wantSamples("prod/export", model.MetricCPU, 1.5)

	l.addRun("second", owner)
	l.wantStored("prod/export", 2, 128*mib)
	l.setRun("first", corev1.PodSucceeded, corev1.ContainerStatus{})
	require.NoError(t, l.Client.BatchV1().Jobs(l.namespace).Delete(t.Context(), "second", metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)}))
	l.setRun("second", corev1.PodFailed, killed("b", in(-2), in(0)))
	l.wantSamples("prod/export", kills, 128*mib)
	l.awaitPodEvents()
	l.wantStored("prod/export", 1, 128*mib) // a short pause is no sleep

	cronJobs := l.Client.BatchV1().CronJobs(l.namespace)
	_, err := cronJobs.Patch(t.Context(), "export", types.MergePatchType, []byte(`{"spec": {"suspend": true}}`), metav1.PatchOptions{})
	require.NoError(t, err)
	l.wantStored("prod/export", 0, 128*mib)
	require.NoError(t, cronJobs.Delete(t.Context(), "export", metav1.DeleteOptions{}))
	assert.False(t, l.wantMemory("prod/export", 0).GetAsleep())
}

// oldSizes is a server whose sizes were stored an hour ago.
type oldSizes struct{ *lab }

func (s oldSizes) ListSizes(ctx context.Context, r *tidemarkv1.ListSizesRequest, _ ...grpc.CallOption) (*tidemarkv1.ListSizesResponse, error) {
	page, err := s.lab.ListSizes(ctx, r)
	for _, a := range page.GetAllocations() {
		a.ChangeTime = timestamppb.New(hourAgo)
	}
	return page, err
}

func TestLongPauseIsSleepFromTheEndOfTheLastRun(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addRun("first", l.addCronJob())
	l.start()
	l.wantStored("prod/export", 1, 128*mib)
	l.stop()

	ended := time.Now().Add(5*time.Second - 10*time.Minute).Truncate(time.Second)
	l.setRun("first", corev1.PodSucceeded, corev1.ContainerStatus{})
	status := fmt.Sprintf(`{"status": {"startTime": %q, "completionTime": %[1]q, "conditions": [
		{"type": "SuccessCriteriaMet", "status": "True"}, {"type": "Complete", "status": "True", "lastTransitionTime": %[1]q}]}}`, ended.Format(time.RFC3339))
	_, err := l.Client.BatchV1().Jobs(l.namespace).Patch(t.Context(), "first", types.MergePatchType, []byte(status), metav1.PatchOptions{}, "status")
	require.NoError(t, err)
	l.config.Server = oldSizes{l}
	l.start()
	l.wantStored("prod/export", 0, 128*mib)
	assert.GreaterOrEqual(t, time.Since(ended), 10*time.Minute)
	l.mu.Lock()
	defer l.mu.Unlock()
	asleep := l.sizes[slices.IndexFunc(l.sizes, (*tidemarkv1.Allocation).GetAsleep)]
	assert.WithinDuration(t, ended, asleep.GetChangeTime().AsTime(), 0)
}

func TestJobsOfCustomResourcesCountUnlessTheyHaveOtherPods(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addRun("bare", nil)
	l.addRun("queue-1", customOwner("ScaledJob", "queue"))
	l.addRun("queue-2", customOwner("ScaledJob", "queue"))
	l.addOperatedPod("Cluster", "pg", nil)
	l.addRun("pg-backup", customOwner("Cluster", "pg"))
	l.start()
	l.wantListed("prod/pg", "prod/queue")
	l.wantStored("prod/queue", 2, 128*mib)
	l.wantStored("prod/pg", 1, 128*mib)
}

func TestWithoutTheRightsForJobsNoCronJobIsDeleted(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addRun("first", l.addCronJob())
	l.start()
	l.wantListed("prod/export")
	l.stop()

	rbac, user := l.Client.RbacV1(), l.namespace+"-without-jobs"
	for _, name := range []string{"tidemark-source", "tidemark-source-kubelets"} {
		role, err := rbac.ClusterRoles().Get(t.Context(), name, metav1.GetOptions{})
		require.NoError(t, err)
		role.ObjectMeta = metav1.ObjectMeta{Name: user + name}
		role.Rules = slices.DeleteFunc(role.Rules, func(rule rbacv1.PolicyRule) bool { return rule.APIGroups[0] == "batch" })
		_, err = rbac.ClusterRoles().Create(t.Context(), role, metav1.CreateOptions{})
		require.NoError(t, err)
		_, err = rbac.ClusterRoleBindings().Create(t.Context(), &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: role.Name},
			Subjects:   []rbacv1.Subject{{Kind: "User", Name: user}}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name},
		}, metav1.CreateOptions{})
		require.NoError(t, err)
		l.AwaitRole(t, user, l.namespace, role.Name, true)
	}
	l.config.Cluster.Impersonate.UserName = user
	l.addStatefulSet("db")
	l.start()
	l.wantListed("prod/db", "prod/export")
	l.wantWarning("may not list and watch cronjobs")
	l.awaitPodEvents()
	l.wantStored("prod/export", 1, 128*mib)
	assert.Empty(t, l.config.Monitor.State().GetProblems())
}

func TestJobIsLabeledWhileItsLastRunWasTooBriefToBeMeasured(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	owner := l.addCronJob()
	l.start()
	finish := func(name string, started, finished time.Time) {
		l.addRun(name, owner)
		status := fmt.Sprintf(`{"status": {"startTime": %q, "completionTime": %[2]q, "conditions": [
			{"type": "SuccessCriteriaMet", "status": "True", "lastTransitionTime": %[2]q}, {"type": "Complete", "status": "True", "lastTransitionTime": %[2]q}]}}`,
			started.Format(time.RFC3339), finished.Format(time.RFC3339))
		_, err := l.Client.BatchV1().Jobs(l.namespace).Patch(t.Context(), name, types.MergePatchType, []byte(status), metav1.PatchOptions{}, "status")
		require.NoError(t, err)
	}
	finish("brief", in(-440), in(-400))
	l.wantLabel("prod/export", labelname.BriefRuns, "true")
	finish("long", in(-300), in(0))
	l.wantLabel("prod/export", labelname.BriefRuns, "")
}
