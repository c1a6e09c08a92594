package simulation

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/tidemark-project/tidemark/clients/kubernetes"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// agentReplicas runs an agent in each pod of a Deployment like the chart's.
type agentReplicas struct {
	deployment *appsv1.Deployment
	runs       []*agentRun // the oldest first
	listening  sync.Map    // the runs that the others can reach, by address
}

// runAgentInPods starts two replicas with a budget. A pod serves during the five seconds of its preStop hook.
func (w *world) runAgentInPods(start time.Duration) *agentReplicas {
	pods := unsized(sim.NewDeployment("tidemark", "agent", 2, sim.NewPodSpec("agent", sim.Guaranteed(100, 256*mi))))
	pods.Spec.Template.Spec.TerminationGracePeriodSeconds = new(int64(5))
	w.setProgram(pods, sim.Program{Starts: start})
	w.create(pods)
	w.create(sim.NewBudget(pods.Namespace, pods.Name, 1))
	replicas := &agentReplicas{deployment: pods}
	w.agent.kill()
	w.agent.replicas = replicas
	w.await("both replicas of the agent run", func() bool { return len(replicas.runs) == 2 })
	return replicas
}

// supervise starts and stops the agents with their pods. The API server calls a standby if there is one, which is the harder case.
func (r *agentReplicas) supervise(w *world) {
	var addresses []string
	for _, pod := range w.PodsOf(r.deployment) {
		if len(pod.Status.ContainerStatuses) > 0 && pod.Status.ContainerStatuses[0].Ready {
			addresses = append(addresses, pod.Name+":8443")
		}
	}
	r.runs = slices.DeleteFunc(r.runs, func(run *agentRun) bool {
		isGone := !slices.Contains(addresses, run.address)
		if isGone {
			w.Narrate("the agent at %s stops", run.address)
			run.stop()
		}
		return isGone
	})
	for _, address := range addresses {
		if !slices.ContainsFunc(r.runs, func(run *agentRun) bool { return run.address == address }) {
			run := w.agent.start(w, &kubernetes.Lease{Namespace: "tidemark", Name: "agent", Address: address, Dial: r.dial})
			run.address, r.runs = address, append(r.runs, run)
			r.listening.Store(address, run)
		}
	}
	w.agent.webhook = nil
	for _, run := range r.runs {
		if w.agent.webhook == nil || !run.controller.IsActing() {
			w.agent.webhook = run.webhook
		}
	}
}

func (r *agentReplicas) dial(ctx context.Context, _, address string) (net.Conn, error) {
	run, ok := r.listening.Load(address)
	if !ok {
		return nil, errors.New("no route to " + address)
	}
	return run.(*agentRun).listener.DialContext(ctx)
}

// roles waits until one replica acts.
func (r *agentReplicas) roles(w *world) (acting, standby *agentRun) {
	w.await("one replica acts", func() bool { return r.runs[0].controller.IsActing() != r.runs[1].controller.IsActing() })
	if r.runs[0].controller.IsActing() {
		return r.runs[0], r.runs[1]
	}
	return r.runs[1], r.runs[0]
}

// runReplicasApart gives the agent a node on which no workload fits.
func (w *world) runReplicasApart() *agentReplicas {
	w.create(w.NewNode("agents", 300, 768*mi))
	return w.runAgentInPods(time.Second)
}

// These scenarios depend on what the webhook has seen: that it is called, that a size had its try, and that a pod was not created.
func TestActingReplicaLearnsOfTheCallsThatAStandbyGets(t *testing.T) {
	for name, script := range map[string]func(*world) error{
		"eviction": func(w *world) error {
			db := w.installWithLocalVolume()
			w.starve(db, diesAtOnce)
			return w.expectWithin(time.Minute, "the pod is replaced", func() bool { return w.wasEvictedByAgent(db) })
		},
		"size that had its try": scenarios["policy-about-something-else"].script,
		"lost pod":              scenarios["policy-and-an-operator"].script,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, defaultPolicy, func(w *world) {
				_, standby := w.runReplicasApart().roles(w)
				require.NoError(w.t, script(w))
				require.Zero(w.t, standby.writes.Load())
			})
		})
	}
}

func TestStandbyAnswersLikeTheActingReplicaThatItCannotReach(t *testing.T) {
	simulate(t, boostPolicy, func(w *world) {
		replicas := w.runReplicasApart()
		replicas.listening.Clear()
		acting, standby := replicas.roles(w)
		web := w.installWeb()
		w.rescue(web)
		answer := func() sim.Size {
			w.agent.webhook = acting.webhook
			want := w.sizeOfNewPod(web)
			w.agent.webhook = standby.webhook
			require.Equal(w.t, want, w.sizeOfNewPod(web))
			return want
		}
		boosted := answer()
		require.Equal(w.t, roomy.MemoryLimit, boosted.MemoryLimit)
		require.Greater(w.t, boosted.CPURequest, roomy.CPURequest)
		w.hold(web)
		w.run(2 * time.Second)
		require.Equal(w.t, roomy, answer())
	})
}

func TestStandbyTakesOverAtOnceWhenTheActingReplicaStops(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		acting, standby := w.runReplicasApart().roles(w)
		web := w.installWeb()
		acting.stop()
		require.True(w.t, w.runUntil(3*time.Second, standby.controller.IsActing))
		w.run(2 * time.Second)
		require.False(w.t, w.agentInStatus().GetStopped())
		w.rescue(web)
	})
}

func TestStandbyThatStopsDoesNotShowInTheStatus(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		_, standby := w.runReplicasApart().roles(w)
		w.run(10 * time.Second)
		standby.stop()
		w.run(5 * time.Second)
		require.NotNil(w.t, w.agentInStatus())
		require.False(w.t, w.agentInStatus().GetStopped())
	})
}

func TestReplicaThatCannotRenewTheLeaseStopsBeforeTheOtherBegins(t *testing.T) {
	simulate(t, defaultPolicy, func(w *world) {
		first, second := w.runReplicasApart().roles(w)
		web := w.installWeb()
		first.lacksLease.Store(true)
		require.True(w.t, w.runUntil(11*time.Second, func() bool { return !first.controller.IsActing() }))
		require.False(w.t, second.controller.IsActing())
		writes := first.writes.Load()
		w.starve(web, hungry)
		require.True(w.t, w.runUntil(10*time.Second, second.controller.IsActing))
		require.NoError(w.t, expectRescued(w, web))
		require.Equal(w.t, writes, first.writes.Load())

		first.lacksLease.Store(false)
		second.stop()
		require.True(w.t, w.runUntil(3*time.Second, first.controller.IsActing), "it has become a standby")
	})
}

func TestReplicaIsReadyOnlyWhenItCanAnswerAndTakeOver(t *testing.T) {
	for _, path := range []string{"/leases/agent", "/api/v1/pods"} {
		simulate(t, defaultPolicy, func(w *world) {
			w.agent.beforeRequest.Store(new(func(request *http.Request) error {
				if strings.HasSuffix(request.URL.Path, path) {
					time.Sleep(15 * time.Second)
				}
				return request.Context().Err()
			}))
			run := w.runReplicasApart().runs[0]
			require.False(w.t, w.runUntil(10*time.Second, run.isReady), path)
			w.agent.beforeRequest.Store(nil)
			require.True(w.t, w.runUntil(15*time.Second, run.isReady), path)
		})
	}
}

// agentInStatus returns nil if no agent has reported.
func (w *world) agentInStatus() *tidemarkv1.Component {
	status, err := call(w, w.client.GetStatus, &tidemarkv1.GetStatusRequest{})
	require.NoError(w.t, err)
	for _, component := range status.GetComponents() {
		if component.GetName() == "agent kubernetes" {
			return component
		}
	}
	return nil
}
