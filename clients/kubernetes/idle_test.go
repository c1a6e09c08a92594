package kubernetes_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/clients/kubernetes"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// These services only mark a position: one on the watch, and one in the agent's queue of steps.
const barrier, deferredOnce = "barrier", "deferred-once"

// observed is a controller that tells when the agent has received a barrier, and so all recommendations before it.
type observed struct {
	*kubernetes.Controller
	probe    *kubernetes.Probe
	barriers chan struct{}
	attempts atomic.Int32 // of deferredOnce
}

func observe(controller *kubernetes.Controller) *observed {
	return &observed{Controller: controller, probe: kubernetes.NewProbe(controller), barriers: make(chan struct{}, 1)}
}

func (o *observed) Observe(service string, r *tidemarkv1.Recommendation) bool {
	if service == barrier {
		o.barriers <- struct{}{}
		return false
	}
	return service == deferredOnce || o.Controller.Observe(service, r)
}

func (o *observed) ApplyWithLimits(ctx context.Context, r *tidemarkv1.Recommendation) (*tidemarkv1.Size, *tidemarkv1.Limits, error) {
	if r.GetService() != deferredOnce {
		return o.Controller.ApplyWithLimits(ctx, r)
	}
	if o.attempts.Add(1) == 1 {
		return nil, nil, &agent.Error{Err: errors.New("later"), Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_DEFERRED, RetryAfter: 5 * time.Second}
	}
	return nil, nil, nil
}

// awaitReceived waits until the agent has all recommendations that were sent.
func (s *site) awaitReceived() {
	s.t.Helper()
	s.events <- &tidemarkv1.Recommendation{Service: barrier, Revision: time.Now().UnixMicro()}
	select {
	case <-s.controller.barriers:
	case <-time.After(patience):
		require.Fail(s.t, "the agent receives no recommendations")
	}
}

// awaitIdle waits until the agent has all recommendations, has reconciled the workload as it is now, and has changed nothing. The
// kubelet has nothing to do either. What has not happened by then will not happen without a new event or a timeout.
func (s *site) awaitIdle() {
	s.t.Helper()
	s.awaitReceived()
	probe := s.controller.probe
	for deadline := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		require.True(s.t, time.Now().Before(deadline), "the agent or the cluster does not come to rest")
		before := s.versions()
		if !slices.Equal(before, probe.Versions(s.namespace)) {
			continue
		}
		s.awaitReconciled()
		s.kubelet.Sync()
		if slices.Equal(before, s.versions()) {
			return
		}
	}
}

// awaitReconciled waits until the steps that are under way for the workload have ended, and another has followed. It stands in for
// awaitIdle beside a pod in a crash loop, which never comes to rest.
func (s *site) awaitReconciled() {
	s.t.Helper()
	s.controller.probe.Enqueue(s.namespace, "db")
	require.Eventually(s.t, s.controller.probe.IsIdle, patience, 10*time.Millisecond)
}

// awaitAttempts waits until a retry of the last deferred change would have been made. It queues a change that is deferred for
// longer: the agent repeats attempts in the order in which they are due.
func (s *site) awaitAttempts() {
	s.t.Helper()
	r := s.advice(none, 2000, 2, 1, 1)
	r.Service = deferredOnce
	s.events <- r
	require.Eventually(s.t, func() bool { return s.controller.attempts.Load() >= 2 }, patience, 20*time.Millisecond)
	s.awaitIdle()
}

// versions returns the sorted resource versions of all pods and workloads.
func (l *lab) versions() (versions []string) {
	ctx, all := l.t.Context(), metav1.ListOptions{}
	pods, err := l.Client.CoreV1().Pods(l.namespace).List(ctx, all)
	require.NoError(l.t, err)
	sets, err := l.Client.AppsV1().StatefulSets(l.namespace).List(ctx, all)
	require.NoError(l.t, err)
	deployments, err := l.Client.AppsV1().Deployments(l.namespace).List(ctx, all)
	require.NoError(l.t, err)
	cronJobs, err := l.Client.BatchV1().CronJobs(l.namespace).List(ctx, all)
	require.NoError(l.t, err)
	for _, list := range []runtime.Object{pods, sets, deployments, cronJobs} {
		require.NoError(l.t, meta.EachListItem(list, func(object runtime.Object) error {
			versions = append(versions, object.(metav1.Object).GetResourceVersion())
			return nil
		}))
	}
	slices.Sort(versions)
	return versions
}
