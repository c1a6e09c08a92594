package kubernetes_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubernetesclient "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

// startServer runs a server that has seen the lab's service killed, under a policy.
func (l *lab) startServer(policy string) (*servertest.Server, *tidemarkv1.Recommendation) {
	l.t.Helper()
	file := filepath.Join(l.t.TempDir(), "policy.yaml")
	require.NoError(l.t, os.WriteFile(file, []byte(policy), 0o600))
	s := servertest.StartOn(l.t, servertest.NewTables(), server.Config{Policy: file})
	service := l.namespace + "/db"
	s.SetSize(service, size.Size{CPUMillis: 1000, MemoryBytes: 2 << 30, Replicas: 3}, nil)
	s.SetUsage(service, 500, 2<<30)
	s.Kill(service)
	return s, s.Evaluate(l.t, service)
}

// runAgent runs an agent until the returned function is called.
func (l *lab) runAgent(s *servertest.Server, config *rest.Config) (stop func()) {
	l.t.Helper()
	client, err := kubernetesclient.NewForConfig(config)
	require.NoError(l.t, err)
	log := slog.New(slog.NewTextHandler(l.t.Output(), nil))
	running := agent.New(agent.Config{
		MaxChangesPerMinute: agent.NoLimit,
		Client:              tidemark.FromConn(s.Conn), Actuator: kubernetes.Stepper{Actuator: &kubernetes.Actuator{Client: client, Logger: log}}, Name: "test", Logger: log,
	})
	ctx, cancel := context.WithCancel(l.t.Context())
	done := make(chan error)
	go func() { done <- running.Run(ctx) }()
	return func() {
		cancel()
		require.ErrorIs(l.t, <-done, context.Canceled)
	}
}

// Agents are killed in the middle, and the API server is away for a while: the service gets its size all the same.
func TestKilledServiceGetsMoreMemory(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(3, nil)
	s, advice := l.startServer("defaults: {}\n")
	require.Greater(t, advice.GetTarget().GetMemoryBytes(), advice.GetCurrent().GetMemoryBytes())

	var isAway atomic.Bool
	config := rest.CopyConfig(l.agent)
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		if isAway.Load() {
			return nil, errors.New("the API server is away")
		}
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
	isAway.Store(true)
	stop := l.runAgent(s, config)
	time.Sleep(2 * time.Second)
	stop()
	isAway.Store(false)
	for range 5 {
		stop := l.runAgent(s, config)
		time.Sleep(rand.N(500 * time.Millisecond))
		stop()
	}
	haveMemory := func() bool {
		return !slices.ContainsFunc(l.pods(), func(pod corev1.Pod) bool {
			return pod.Spec.Containers[1].Resources.Requests.Memory().Value() != advice.GetTarget().GetMemoryBytes()
		})
	}
	stop = l.runAgent(s, config)
	require.Eventually(t, func() bool {
		response, err := tidemark.FromConn(s.Conn).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: advice.GetService()})
		require.NoError(t, err)
		return response.GetRecommendation().GetCurrent().GetMemoryBytes() == advice.GetTarget().GetMemoryBytes()
	}, patience, 50*time.Millisecond, "the server hears of it")
	require.True(t, haveMemory())
	stop()

	// A pod that is made anew has the size of the template, which is too small.
	require.NoError(t, l.Client.CoreV1().Pods(l.namespace).Delete(t.Context(), "db-1", metav1.DeleteOptions{}))
	require.Eventually(t, func() bool { return !haveMemory() }, patience, 10*time.Millisecond)
	l.awaitPods(3)
	stop = l.runAgent(s, config)
	require.Eventually(t, haveMemory, patience, 50*time.Millisecond)
	stop()
}

func TestObservedServiceIsLeftAlone(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.addStatefulSet(3, nil)
	s, advice := l.startServer(`policies: [{name: watched, services: "*/db", mode: observe-only}]`)
	require.Greater(t, advice.GetRecommended().GetMemoryBytes(), advice.GetCurrent().GetMemoryBytes())
	before := l.pods()
	stop := l.runAgent(s, l.agent)
	// The agent hears of this service after the observed one. It has no workload, so the agent reports a refusal.
	later := l.namespace + "/later"
	s.SetSize(later, size.Size{CPUMillis: 1000, MemoryBytes: 2 << 30, Replicas: 1}, nil)
	s.Kill(later)
	s.Evaluate(t, later)
	require.Eventually(t, func() bool {
		response, err := tidemark.FromConn(s.Conn).GetRecommendation(t.Context(), &tidemarkv1.GetRecommendationRequest{Service: later})
		return err == nil && response.GetRecommendation().GetScalingReport() != nil
	}, patience, 50*time.Millisecond)
	stop()
	require.Equal(t, before, l.pods())
}
