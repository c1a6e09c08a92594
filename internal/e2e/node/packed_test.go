//go:build linux

package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podresource "k8s.io/component-helpers/resource"
)

// The scenarios of this file fill the node, so each runs alone.

// pack has an idle pod of another namespace request all that the node has left of a resource, apart from an amount. It returns the
// scenario of that pod.
func (s *scenario) pack(name corev1.ResourceName, leave string) *scenario {
	core := s.cluster.client.CoreV1()
	var pods *corev1.PodList
	await(s.t, "the pods of earlier scenarios are gone", func() bool {
		var err error
		pods, err = core.Pods("").List(s.t.Context(), metav1.ListOptions{})
		require.NoError(s.t, err)
		return !slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil })
	})
	nodes, err := core.Nodes().List(s.t.Context(), metav1.ListOptions{})
	require.NoError(s.t, err)
	free := nodes.Items[0].Status.Allocatable[name]
	free.Sub(resource.MustParse(leave))
	for _, p := range pods.Items {
		free.Sub(podresource.PodRequests(&p, podresource.PodResourcesOptions{})[name])
	}

	filler := newScenario(s.t, s.cluster, s.namespace+"-filler")
	filler.create("StatefulSet", 1, hog("db", 1, fmt.Sprintf("{requests: {%s: %s}}", name, &free)))
	filler.awaitPod("the filler runs", pod.isRunning)
	return filler
}

// leave removes the workload of a scenario, and returns when its room was free.
func (s *scenario) leave() time.Time {
	s.kubectl("delete", "statefulsets", "--all", "--cascade=foreground")
	return time.Now()
}

func burstableIsRescuedOnAFullNode(t *testing.T, s *scenario) {
	s.upKubernetes()
	s.startAgent()
	s.run("StatefulSet", hog("db", 60, memory(128, 128)))
	filler := s.pack(corev1.ResourceMemory, "0")

	begin := time.Now()
	s.need("db", 150)
	since, limit := s.awaitHolds("db", 150)
	measured(t, fmt.Sprintf("need to running with a limit of %dMi", limit), since.Sub(begin), time.Minute)
	requireInPlace(t, s)
	require.Equal(t, 128, s.pods.live()[0].request(), "the request stays")

	left := filler.leave()
	followed := s.awaitPod("the request has followed the limit", func(p pod) bool { return p.request() == p.limit() })
	measured(t, "room to the full request", followed.seen.Sub(left), time.Minute)
}

func replicaThatIsDownRunsOnceThereIsRoom(t *testing.T, s *scenario) {
	requireRescueOnceThereIsRoom(t, s)
	requireInPlace(t, s)
}

// requireRescueOnceThereIsRoom runs a pod that is down for lack of room. It has a directory of the node, so it cannot move.
func requireRescueOnceThereIsRoom(t *testing.T, s *scenario) {
	s.upKubernetes()
	s.startAgent()
	s.run("StatefulSet", hog("db", 60, "{limits: {cpu: 500m, memory: 128Mi}}"))
	filler := s.pack(corev1.ResourceMemory, "100Mi")

	s.need("db", 260)
	s.awaitPod("it is killed with all that was free, but for the room of an old kubelet's repair", func(p pod) bool { return p.limit() >= 227 && s.peak(p) >= 227 })
	var said string
	await(t, "status names who holds the room", func() bool {
		said = s.status().String()
		return strings.Contains(said, filler.namespace+"/db-0")
	})
	t.Log(said)
	require.Contains(t, said, "to make room")
	await(t, "the service's own report says it too", func() bool {
		explanation, _ := s.tidemark("explain", s.service, "--verbose")
		return strings.Contains(explanation, "to make room")
	})
	s.awaitPod("the kubelet backs off", func(p pod) bool { return !p.isRunning() && p.container("db").RestartCount >= 4 })

	left := filler.leave()
	since, limit := s.awaitHolds("db", 260)
	measured(t, fmt.Sprintf("room to running with %dMi", limit), since.Sub(left), 30*time.Second)
	require.NotContains(t, s.eventReasons(), "Moved")
}

// The borrower is a busy loop, which is short of CPU throughout.
func lentCPUReturnsForAPendingPod(t *testing.T, s *scenario) {
	const lentCPU = 4 * smallCPU
	s.upKubernetes("--policy", writeFile(t, s.dir, "policy.yaml", fmt.Sprintf("defaults: {max: {cpu: %dm}}", lentCPU)))
	s.startAgent()
	before := s.run("StatefulSet", fmt.Sprintf(`{name: db, image: "localhost/redis:1", command: [sh, -c, "while :; do :; done"],
        resources: {limits: {cpu: %dm, memory: 64Mi}}}`, smallCPU))
	await(t, "it has borrowed CPU", func() bool { return s.cpuLimit() == lentCPU })
	filler := s.pack(corev1.ResourceCPU, "0")
	require.Equal(t, lentCPU, s.cpuLimit(), "nobody has needed it yet")

	created := time.Now()
	s.createNamed(neighbourName, "StatefulSet", 1, hog("db", 1, memory(64, 64))) // It lacks only a sixth of the loan.
	await(t, "the whole loan has returned", func() bool { return s.cpuLimit() == smallCPU })
	measured(t, "pending pod to returned loan", time.Since(created), time.Minute)
	await(t, "the neighbour runs", func() bool {
		p, err := s.cluster.client.CoreV1().Pods(s.namespace).Get(t.Context(), neighbourName+"-0", metav1.GetOptions{})
		return err == nil && p.Status.Phase == corev1.PodRunning
	})
	measured(t, "pending pod to running", time.Since(created), 2*time.Minute)

	requests := s.cpuRequests()
	filler.leave()
	time.Sleep(45 * time.Second) // for a loan that must not come
	require.Equal(t, requests, s.cpuRequests(), "loans rest on this node, although it has room again")
	require.Equal(t, before.container("db").ContainerID, s.pods.live()[0].container("db").ContainerID, "it has not restarted")
}
