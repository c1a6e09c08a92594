package pods_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/operator"
)

var webMeta = metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "web"}

func newDeployment() *appsv1.Deployment {
	return &appsv1.Deployment{ObjectMeta: webMeta, Spec: appsv1.DeploymentSpec{Replicas: new(int32(1))}}
}

func newStatefulSet() *appsv1.StatefulSet {
	return &appsv1.StatefulSet{ObjectMeta: webMeta, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(3))}}
}

// newRollout returns the resource shop/web of Argo Rollouts, with a spec in JSON.
func newRollout(t *testing.T, spec string) *operator.Resource {
	object := &unstructured.Unstructured{}
	text := `{"apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "metadata": {"namespace": "shop", "name": "web", "uid": "web"}, "spec": ` + spec + `}`
	require.NoError(t, object.UnmarshalJSON([]byte(text)))
	return &operator.Resource{Unstructured: object, Kind: operator.BuiltInFor("Rollout")}
}

func describeRollout(t *testing.T, custom *operator.Resource) *pods.Workload {
	w, err := pods.NewCustomWorkload(custom.Unstructured, custom, nil)
	require.NoError(t, err)
	return w
}

func TestWorkloadOwnsOnlyThePodsThatItHasMade(t *testing.T) {
	deployment, set, rollout := pods.NewWorkload(newDeployment()), pods.NewWorkload(newStatefulSet()), describeRollout(t, newRollout(t, `{}`))
	const hash, rolloutHash = "pod-template-hash", "rollouts-pod-template-hash"
	for name, test := range map[string]struct {
		workload                                  *pods.Workload
		namespace, apiVersion, kind, owner, label string
		uid                                       types.UID
		owns                                      bool
	}{
		"by way of a ReplicaSet":           {deployment, "shop", "apps/v1", "ReplicaSet", "web-abc", hash, "set", true},
		"in another namespace":             {deployment, "search", "apps/v1", "ReplicaSet", "web-abc", hash, "set", false},
		"of another Deployment":            {deployment, "shop", "apps/v1", "ReplicaSet", "web-api-abc", hash, "set", false},
		"of a bare ReplicaSet":             {deployment, "shop", "apps/v1", "ReplicaSet", "web", hash, "set", false},
		"of a StatefulSet with the suffix": {deployment, "shop", "apps/v1", "StatefulSet", "web-abc", hash, "set", false},
		"of a StatefulSet of its name":     {deployment, "shop", "apps/v1", "StatefulSet", "web", hash, "web", false},
		"of a Rollout of its name":         {deployment, "shop", "apps/v1", "ReplicaSet", "web-abc", rolloutHash, "set", false},
		"of a Rollout":                     {rollout, "shop", "apps/v1", "ReplicaSet", "web-abc", rolloutHash, "set", true},
		"of the Deployment beside it":      {rollout, "shop", "apps/v1", "ReplicaSet", "web-abc", hash, "set", false},
		"directly":                         {set, "shop", "apps/v1", "StatefulSet", "web", hash, "web", true},
		"of an earlier one":                {set, "shop", "apps/v1", "StatefulSet", "web", hash, "old", false},
		"of a kind of another group":       {set, "shop", "apps.kruise.io/v1", "StatefulSet", "web", hash, "web", false},
	} {
		t.Run(name, func(t *testing.T) {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: test.namespace, Labels: map[string]string{test.label: "abc"}}}
			pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: test.apiVersion, Kind: test.kind, Name: test.owner, UID: test.uid, Controller: new(true)}}
			require.Equal(t, test.owns, test.workload.Owns(pod))
		})
	}
}

func TestPodOfAJobNamesItsJob(t *testing.T) {
	pod := &corev1.Pod{}
	pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "batch/v1", Kind: pods.Job, Name: "import", Controller: new(true)}}
	kind, name := pods.OwnerOf(pod)
	require.Equal(t, "Job import", kind+" "+name)
}

func TestAutoscalerMeansAWorkloadOnlyByItsKindAndNameOrThoseOfItsResource(t *testing.T) {
	w := pods.NewWorkload(newStatefulSet())
	require.True(t, w.IsTarget(pods.StatefulSet, "web"))
	require.False(t, w.IsTarget(pods.StatefulSet, "api"))
	require.False(t, w.IsTarget("Rollout", "web"))

	w.Operated = &pods.Operated{Resource: newRollout(t, `{}`)}
	require.True(t, w.IsTarget("Rollout", "web"))
	require.False(t, w.IsTarget("Rollout", "api"))
	require.False(t, w.IsTarget(pods.Deployment, "web"))
}

func TestWorkloadOptsOutAlsoByItsResourceOrTheDeploymentWithItsTemplate(t *testing.T) {
	optOut := map[string]string{kube.OptOutAnnotation: "true"}
	w, custom := pods.NewWorkload(newStatefulSet()), newRollout(t, `{}`)
	w.Operated, custom.Template = &pods.Operated{Resource: custom}, &unstructured.Unstructured{}
	require.False(t, w.OptedOut())
	custom.Template.SetAnnotations(optOut)
	require.True(t, w.OptedOut())
	custom.Template = nil
	custom.SetAnnotations(optOut)
	require.True(t, w.OptedOut())
}

func TestCustomResourceThatCannotBeReadIsNoWorkload(t *testing.T) {
	for spec, message := range map[string]string{
		`{"replicas": "many"}`: "is not a number of replicas",
		`{"template": {"spec": {"containers": [{"name": "app", "resources": {"limits": {"cpu": "much"}}}]}}}`: "is not a quantity",
	} {
		custom := newRollout(t, spec)
		_, err := pods.NewCustomWorkload(custom.Unstructured, custom, nil)
		require.ErrorContains(t, err, message)
	}
}

func TestRolloutSelectsItsPodsOnlyByLabelsThatItStates(t *testing.T) {
	require.Nil(t, describeRollout(t, newRollout(t, `{}`)).Selector)
	require.Equal(t, "app=web", metav1.FormatLabelSelector(describeRollout(t, newRollout(t, `{"selector": {"matchLabels": {"app": "web"}}}`)).Selector))
}

func TestWorkloadRollsOutOnlyWhileItsControllerStillReplacesPods(t *testing.T) {
	set := func(current string, updated, partition int32) runtime.Object {
		set := newStatefulSet()
		set.Status = appsv1.StatefulSetStatus{CurrentRevision: current, UpdateRevision: "new", UpdatedReplicas: updated}
		set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: &partition}
		return set
	}
	daemons := func(strategy appsv1.DaemonSetUpdateStrategyType) runtime.Object {
		return &appsv1.DaemonSet{
			Spec:   appsv1.DaemonSetSpec{UpdateStrategy: appsv1.DaemonSetUpdateStrategy{Type: strategy}},
			Status: appsv1.DaemonSetStatus{CurrentNumberScheduled: 3, UpdatedNumberScheduled: 1},
		}
	}
	for name, test := range map[string]struct {
		object   runtime.Object
		rollsOut bool
	}{
		"some pods are old":          {set("old", 1, 0), true},
		"it has reached a partition": {set("old", 1, 2), false},
		"a pod is only missing":      {set("new", 2, 0), false},
		"a DaemonSet":                {daemons(appsv1.RollingUpdateDaemonSetStrategyType), true},
		"one with OnDelete":          {daemons(appsv1.OnDeleteDaemonSetStrategyType), false},
	} {
		require.Equal(t, test.rollsOut, pods.NewWorkload(test.object).RollingOut, name)
	}
}

func TestOnlyAFailureToCreatePodsCountsAsSuch(t *testing.T) {
	d := newDeployment()
	d.Status.Conditions = []appsv1.DeploymentCondition{
		{Type: appsv1.DeploymentReplicaFailure, Reason: "FailedDelete", Message: "cannot delete"},
		{Type: appsv1.DeploymentProgressing, Reason: "FailedCreate", Message: "no ReplicaSet"},
	}
	require.Empty(t, pods.CreateError(d))
}

func TestLastChangeOfAFieldIsThatOfTheLatestOtherManager(t *testing.T) {
	at := func(minute int64) *metav1.Time { return new(metav1.Unix(60*minute, 0)) }
	owning := func(field string) *metav1.FieldsV1 { return metav1.NewFieldsV1(`{"f:` + field + `": {}}`) }
	w := pods.NewWorkload(newStatefulSet())
	w.Annotations = map[string]string{"record": "without a time, as release 0.5.0 wrote it"}
	w.ManagedFields = []metav1.ManagedFieldsEntry{
		{Manager: kube.AgentFieldManager, Time: at(1), FieldsV1: owning("record")},
		{Manager: "argocd", Time: at(3), FieldsV1: owning("replicas")},
		{Manager: "helm", Time: at(2), FieldsV1: owning("replicas")},
		{Manager: kube.AgentFieldManager, Time: at(4), FieldsV1: owning("replicas")},
		{Manager: "controller", Time: at(5), FieldsV1: owning("replicas"), Subresource: "status"},
		{Manager: "backup", Time: at(6), FieldsV1: owning("record")},
		{Manager: "timeless", FieldsV1: owning("replicas")},
		{Manager: "empty", Time: at(7)},
	}
	own, other, others := w.LastChanges("replicas", "record")
	require.Equal(t, at(1).Time, own)
	require.Equal(t, "argocd", other)
	require.Equal(t, at(3).Time, others)
}

func TestSettingIsDerivedFromTheMemoryAlsoUnderAnOperatorThatIsEnabled(t *testing.T) {
	w := pods.NewWorkload(newStatefulSet())
	mongo := &operator.Resource{Kind: operator.BuiltInFor("PerconaServerMongoDB")}
	w.Operated = &pods.Operated{Resource: mongo, SizeFields: map[string]*operator.Field{"mongod": {}}}
	w.OwnerReferences = []metav1.OwnerReference{{Kind: mongo.Kind.Kind, Controller: new(true)}}
	require.Equal(t, "wiredTigerCacheSizeGB", w.DerivedSetting("mongod"))
	require.Empty(t, w.DerivedSetting("backup-agent"))
}

func TestWorkloadOptsOutByALabelOrItsPodTemplate(t *testing.T) {
	w := &pods.Workload{}
	for _, place := range []*map[string]string{&w.Labels, &w.Template.Annotations, &w.Template.Labels} {
		*place = map[string]string{kube.OptOutAnnotation: "true"}
		require.True(t, w.OptedOut())
		*place = map[string]string{kube.OptOutAnnotation: "false"}
		require.False(t, w.OptedOut())
	}
}

func TestDeploymentDoesNotSelectThePodsOfItsNamesake(t *testing.T) {
	deployment := newDeployment()
	deployment.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	for app, want := range map[string]bool{"web": true, "other": false} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": app}}}
		require.Equal(t, want, pods.NewWorkload(deployment).Selects(pod))
	}
}
