package pods_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
)

// orderedSet returns what an ordered StatefulSet of three replicas has of some pods.
func orderedSet(candidates ...corev1.Pod) *pods.Set {
	w := pods.NewWorkload(&appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db", UID: "db"}, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(3))}})
	return pods.NewSet(w, "db", candidates)
}

// pod returns a ready pod of that StatefulSet, after some changes.
func pod(name string, changes ...func(*corev1.Pod)) corev1.Pod {
	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: pods.StatefulSet, Name: "db", UID: "db", Controller: new(true)}
	p := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{owner}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "db"}}},
		Status:     corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
	}
	for _, change := range changes {
		change(&p)
	}
	return p
}

func unready(pod *corev1.Pod) { pod.Status.Conditions = nil }

func TestSetLacksAPodOnlyIfItsControllerShouldHaveMadeOne(t *testing.T) {
	for name, test := range map[string]struct {
		third    func(*corev1.Pod)
		second   func(*corev1.Pod)
		missing  int64
		lacksPod bool
	}{
		"all are there":            {third: func(*corev1.Pod) {}},
		"one has finished":         {third: func(p *corev1.Pod) { p.Status.Phase = corev1.PodFailed }, missing: 1, lacksPod: true},
		"one is of an earlier set": {third: func(p *corev1.Pod) { p.OwnerReferences[0].UID = "old" }, missing: 1, lacksPod: true},
		"one is terminating":       {third: func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{} }, missing: 1},
		"one lacks the container":  {third: func(p *corev1.Pod) { p.Spec.Containers = nil }, missing: 1},
		"an earlier one is down":   {third: func(p *corev1.Pod) { p.OwnerReferences = nil }, second: unready, missing: 1},
	} {
		t.Run(name, func(t *testing.T) {
			second := pod("db-1")
			if test.second != nil {
				test.second(&second)
			}
			set := orderedSet(pod("db-0"), second, pod("db-2", test.third))
			require.Equal(t, test.missing, set.CountMissing())
			require.Equal(t, test.lacksPod, set.LacksPod())
		})
	}
}

func TestOrderedSetReplacesOnlyItsFirstPodThatIsDown(t *testing.T) {
	set := orderedSet(pod("db-0"), pod("db-1", unready), pod("db-2", unready))
	var waits []bool
	for _, replica := range set.Replicas {
		waits = append(waits, set.WaitsForEarlierPod(replica))
	}
	require.Equal(t, []bool{true, false, true}, waits)
}

func TestKilledPodIsFirstAndTheLeaderLast(t *testing.T) {
	leader := func(p *corev1.Pod) { p.Labels = map[string]string{"cnpg.io/instanceRole": "primary"} }
	killed := func(p *corev1.Pod) {
		end := &corev1.ContainerStateTerminated{Reason: "OOMKilled", FinishedAt: metav1.Unix(1e9, 0)}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "db", State: corev1.ContainerState{Terminated: end}}}
	}
	var names []string
	for _, replica := range orderedSet(pod("db-0", leader), pod("db-1"), pod("db-2", killed)).Replicas {
		names = append(names, replica.Name)
	}
	require.Equal(t, []string{"db-2", "db-1", "db-0"}, names)
}

func TestDeploymentLacksAPodOnlyIfItSaysSo(t *testing.T) {
	w := pods.NewWorkload(newDeployment())
	require.False(t, pods.NewSet(w, "db", nil).LacksPod())
	w.CreateError = "exceeded quota"
	require.True(t, pods.NewSet(w, "db", nil).LacksPod())
}

func TestOrderedSetReplacesAReadyPodOnlyIfAllAreReady(t *testing.T) {
	set := orderedSet(pod("db-0"), pod("db-1"), pod("db-2"))
	require.False(t, set.WaitsForEarlierPod(set.Replicas[1]))
	set = orderedSet(pod("db-0", unready), pod("db-1"), pod("db-2"))
	require.True(t, set.WaitsForEarlierPod(set.Replicas[1]))
}

func TestOrderedSetCountsFromItsFirstOrdinal(t *testing.T) {
	w := pods.NewWorkload(&appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "db", UID: "db"},
		Spec:       appsv1.StatefulSetSpec{Replicas: new(int32(2)), Ordinals: &appsv1.StatefulSetOrdinals{Start: 5}},
	})
	set := pods.NewSet(w, "db", []corev1.Pod{pod("db-5", unready), pod("db-6", unready)})
	for _, replica := range set.Replicas {
		require.Equal(t, replica.Name == "db-6", set.WaitsForEarlierPod(replica), replica.Name)
	}
}
