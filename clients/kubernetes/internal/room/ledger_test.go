package room_test

import (
	"fmt"
	"sort"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/pods"
	"github.com/tidemark-project/tidemark/clients/kubernetes/internal/room"
)

var now = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)

func cpu(millis int64) pods.Size { return pods.Size{pods.CPU: {Request: millis}} }

// site is the node "a" with 4000m, on which the one replica of shop/db has 1000m.
type site struct {
	room.Inventory

	db *pods.Set
}

func newSite() *site {
	s := &site{Inventory: room.Inventory{SeesAllPods: true}}
	node := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	node.Status.Allocatable = cpu(4000).Requirements().Requests
	s.Nodes = []corev1.Node{node}
	s.db = s.addService("db", 1000)
	return s
}

// addPod adds a pod to the node, after some changes.
func (s *site) addPod(namespace string, millis int64, changes ...func(*corev1.Pod)) corev1.Pod {
	name := fmt.Sprint("pod-", len(s.Neighbours))
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name)},
		Spec:       corev1.PodSpec{NodeName: "a", Containers: []corev1.Container{{Name: "main", Resources: cpu(millis).Requirements()}}},
	}
	for _, change := range changes {
		change(&pod)
	}
	s.Neighbours = append(s.Neighbours, room.NeighbourOf(&pod))
	return pod
}

func (s *site) addService(name string, millis int64) *pods.Set {
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)}}
	set.Spec.Replicas = new(int32(1))
	pod := s.addPod("shop", millis, func(pod *corev1.Pod) {
		pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind(pods.StatefulSet))}
	})
	return pods.NewSet(pods.NewWorkload(set), "main", []corev1.Pod{pod})
}

// addQuota adds one for the namespace shop, whose status has counted some millicores.
func (s *site) addQuota(hard, counted int64) *corev1.ResourceQuota {
	quota := corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "team"}}
	quota.Spec.Hard, quota.Status.Used = cpu(hard).Requirements().Requests, cpu(counted).Requirements().Requests
	s.Quotas = append(s.Quotas, quota)
	return &s.Quotas[len(s.Quotas)-1]
}

// findFull returns the budget that keeps db from a request, or nil.
func (s *site) findFull(millis int64, missing room.AbsentReplicas) *room.Budget {
	pod := s.db.Replicas[0]
	raise := room.Raise{Resource: pods.CPU, From: pod.Size[pods.CPU], To: pods.Amount{Request: millis}}
	account := room.NewLedger(s.Inventory, s.db).Account(pod)
	return account.FindFullBudget(room.Resize{Raise: raise, Pod: pod, Successor: pod, Missing: missing})
}

// deferredFrom has the kubelet defer the resize of a pod that has some millicores.
func deferredFrom(millis int64) func(*corev1.Pod) {
	return func(pod *corev1.Pod) {
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Resources: new(cpu(millis).Requirements())}}
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodResizePending, Status: corev1.ConditionTrue, Reason: corev1.PodReasonDeferred}}
	}
}

func TestRaiseGetsWhatIsFree(t *testing.T) {
	const node, quota = "node a", "ResourceQuota team"
	for name, test := range map[string]struct {
		change  func(*site)
		missing room.AbsentReplicas
		most    int64
		full    string
	}{
		"its own pod counts once":          {change: func(*site) {}, most: 4000, full: node},
		"beside another pod":               {change: func(s *site) { s.addPod("search", 1500) }, most: 2500, full: node},
		"a deferred resize counts as made": {change: func(s *site) { s.addPod("search", 1500, deferredFrom(100)) }, most: 2500, full: node},
		"a quota counts by its status":     {change: func(s *site) { s.addQuota(3000, 1800) }, most: 2200, full: quota},
		"a quota that has no status yet": {change: func(s *site) {
			s.addPod("shop", 500)
			s.addQuota(3000, 0).Status = corev1.ResourceQuotaStatus{}
		}, most: 2500, full: quota},
		"a quota whose status has missed a pod": {change: func(s *site) {
			s.addPod("shop", 500)
			s.addQuota(3000, 500)
		}, most: 2500, full: quota},
		"a quota that no longer counts the pod of a lost node": {change: func(s *site) {
			s.addPod("shop", 500, func(pod *corev1.Pod) { pod.DeletionTimestamp = &metav1.Time{Time: now.Add(-time.Hour)} })
			s.addQuota(3000, 1000)
		}, most: 3000, full: quota},
		"a quota of another scope": {change: func(s *site) {
			s.addQuota(3000, 1800).Spec.Scopes = []corev1.ResourceQuotaScope{corev1.ResourceQuotaScopeTerminating}
		}, most: 4000, full: node},
		"after the missing replicas that can start": {
			change: func(s *site) { s.addQuota(3500, 1000) }, missing: room.AbsentReplicas{Count: 5, Size: cpu(1000)}, most: 1500, full: quota,
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite()
			test.change(s)
			tooMuch := int64(sort.Search(10_000, func(millis int) bool { return s.findFull(int64(millis), test.missing) != nil }))
			require.Equal(t, test.most, tooMuch-1)
			require.Equal(t, test.full, s.findFull(tooMuch, test.missing).Name)
		})
	}
}

func anyNode(*corev1.Node) bool { return true }

func (s *site) placer() *room.Placer {
	return room.NewLedger(s.Inventory, s.db).Placer(s.db.Replicas[0].Pod, anyNode)
}

func TestSuccessorGetsTheRoomOfItsPredecessor(t *testing.T) {
	s := newSite()
	s.addPod("search", 2500)
	require.NotNil(t, s.placer().FindNode(cpu(1500), anyNode))
	require.Nil(t, s.placer().FindNode(cpu(1501), anyNode))

	s.Nodes[0].Spec.Unschedulable = true
	require.Nil(t, s.placer().FindNode(cpu(1), anyNode))
	require.NotEmpty(t, s.placer().WhyNotOwnNode(cpu(1)))
}

func TestWaitingPodIsARivalIfItFitsIntoTheRoomThatWouldBeLeft(t *testing.T) {
	waiting := func(pod *corev1.Pod) {
		pod.Spec.NodeName = ""
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "Insufficient cpu"}}
	}
	for millis, isRival := range map[int64]bool{1500: true, 1501: false} {
		s := newSite()
		s.addPod("search", 2500)
		s.addPod("search", millis, waiting)
		require.Equal(t, isRival, s.placer().WhyNotOwnNode(cpu(1)) != "", "%dm", millis)
	}
}

func TestKubeletSaysHowMuchItHas(t *testing.T) {
	pod := newSite().db.Replicas[0]
	deferredFrom(500)(pod.Pod)
	require.False(t, room.ShortageOf(pod).Allows(pods.CPU, pods.Amount{Request: 1}), "it names no amount")

	pod.Status.Conditions[0].Message = "Node didn't have enough resource: cpu, requested: 1000, used: 3200, capacity: 4000"
	shortage := room.ShortageOf(pod)
	require.True(t, shortage.Allows(pods.CPU, pods.Amount{Request: 800}))
	require.False(t, shortage.Allows(pods.CPU, pods.Amount{Request: 801}))
	require.False(t, shortage.IsOf(pods.Memory))
}

func TestSiblingThatWaitsForTheSchedulerTakesOnePlace(t *testing.T) {
	s := newSite()
	s.Nodes = append(s.Nodes, *s.Nodes[0].DeepCopy())
	s.Nodes[1].Name = "b"
	newPod := func(name string) *corev1.Pod {
		pod := s.db.All[0].DeepCopy()
		pod.Name, pod.UID, pod.Spec.NodeName = name, types.UID(name), ""
		return pod
	}
	s.db.All = append(s.db.All, newPod("db-1"), newPod("db-2"), newPod("db-3"))
	placer := room.NewLedger(s.Inventory, s.db).Placer(newPod("db-4"), func(*corev1.Node) bool { return true })
	require.True(t, placer.HasRoomForMore(4, cpu(500), cpu(1000)))
	require.False(t, placer.HasRoomForMore(5, cpu(500), cpu(1000)))
}
