package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/sources"
	source "github.com/tidemark-project/tidemark/sources/kubernetes"
)

// dawn is when each simulation begins.
var dawn = time.Date(2026, 1, 5, 12, 0, 0, 0, time.UTC)

var silent = slog.New(slog.DiscardHandler)

// world is a simulated cluster with Tidemark's server, sources and agent, as the chart runs them.
type world struct {
	*sim.Cluster

	t      *testing.T
	api    *sim.APIServer
	tables *tables
	client *tidemark.Client
	agent  agentProcess
	// stopSource ends the Kubernetes source for good.
	stopSource context.CancelFunc
	// memoryCap is that of a webhook, or 0. lastPolicy is when that or a policy was last added.
	memoryCap  int64
	lastPolicy time.Time
	// afterStep is called once in each second, when the cluster has acted and Tidemark has yet to see that.
	afterStep []func()

	ctx     context.Context
	running sync.WaitGroup
}

// simulate runs a script in a bubble of its own, under a policy file. Tidemark starts with the first step.
func simulate(t *testing.T, policy string, script func(*world)) {
	simulateFrom(t, policy, func(w *world) { w.Cluster = sim.New(dawn) }, script)
}

// simulateFrom is simulate with a function that gives the world its cluster, and may fill its tables.
func simulateFrom(t *testing.T, policy string, begin, script func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(dawn))
		ctx, cancel := context.WithCancel(t.Context())
		w := &world{t: t, tables: newTables(), ctx: ctx}
		begin(w)
		w.api = sim.NewAPIServer(w.Cluster)
		defer func() {
			if t.Failed() {
				t.Log("the story so far:\n" + w.Story(dawn))
			}
			cancel()
			w.api.Serve(w.running.Wait)
			time.Sleep(time.Minute) // A bubble must not end before the goroutines of its closed connections.
		}()
		w.startServer(policy)
		w.startSources()
		w.agent.install(w)
		script(w)
	})
}

func (w *world) startServer(policy string) {
	file, listener := filepath.Join(w.t.TempDir(), "policy.yaml"), bufconn.Listen(64<<10)
	require.NoError(w.t, os.WriteFile(file, []byte(policy), 0o600))
	made, err := server.New(server.Config{Listen: "localhost:0", Listener: listener, Policy: file}, w.tables, silent)
	require.NoError(w.t, err)
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	w.client, err = tidemark.NewClient("passthrough:///tidemark", grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(w.t, err)
	w.running.Go(func() {
		assert.NoError(w.t, made.Run(w.ctx))
		assert.NoError(w.t, w.client.Close())
	})
	synctest.Wait()
}

func (w *world) startSources() {
	config := source.Config{Cluster: w.api.Config("tidemark-source"), Server: w.client, SkipConfigMaps: true, Logger: silent}
	identity, err := config.Identity()
	require.NoError(w.t, err)
	config.Monitor = monitor.For(identity)
	w.running.Go(func() { config.Monitor.Run(w.ctx, monitor.ToServer(w.client), silent) })
	ctx, stop := context.WithCancel(w.ctx)
	w.stopSource = stop
	w.running.Go(func() { assert.NoError(w.t, source.Run(ctx, config)) })
	w.running.Go(func() { (&sources.Cron{Server: w.client, Period: 10 * time.Minute, Logger: silent}).Run(w.ctx) })
}

// step lets Tidemark work until the next second, and then the cluster. So the two never race.
func (w *world) step() {
	w.agent.supervise(w)
	w.api.Serve(func() {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
		synctest.Wait()
	})
	w.Step(time.Now())
	for _, observe := range w.afterStep {
		observe()
	}
}

func (w *world) run(length time.Duration) {
	for end := w.Now().Add(length); w.Now().Before(end); {
		w.step()
	}
}

// runUntil reports whether a condition comes to hold within some time.
func (w *world) runUntil(most time.Duration, holds func() bool) bool {
	for end := w.Now().Add(most); !holds(); w.step() {
		if !w.Now().Before(end) {
			return false
		}
	}
	return true
}

// await is for the set-up of a scenario, which has to work whatever is wrong with its end.
func (w *world) await(what string, holds func() bool) {
	w.t.Helper()
	require.True(w.t, w.runUntil(25*time.Minute, holds), "the set-up waits in vain until %s", what)
}

// expectWithin returns an error unless something comes true in time.
func (w *world) expectWithin(most time.Duration, what string, holds func() bool) error {
	if !w.runUntil(most, holds) {
		return fmt.Errorf("expected within %s: %s", most, what)
	}
	return nil
}

// expect returns an error unless something is true.
func expect(isTrue bool, what string) error {
	if !isTrue {
		return errors.New("expected: " + what)
	}
	return nil
}

// expectFor returns an error unless something stays true for some time.
func (w *world) expectFor(length time.Duration, what string, holds func() bool) error {
	if w.runUntil(length, func() bool { return !holds() }) {
		return fmt.Errorf("expected for %s: %s", length, what)
	}
	return nil
}

// call makes a call to the server, during which Tidemark may use the cluster.
func call[Request, Response any](w *world, method func(context.Context, Request, ...grpc.CallOption) (Response, error), request Request) (response Response, err error) {
	w.api.Serve(func() { response, err = method(w.ctx, request) })
	return response, err
}

// recommendation returns nil if the server does not know the service.
func (w *world) recommendation(workload sim.Object) *tidemarkv1.Recommendation {
	response, _ := call(w, w.client.GetRecommendation, &tidemarkv1.GetRecommendationRequest{Service: serviceOf(workload)})
	return response.GetRecommendation()
}

// asksForChange reports whether a target differs from the current size. An amount of 0 in a target is unknown. The CPU limit counts only
// in a temporary change, which may move it without the request.
func asksForChange(r *tidemarkv1.Recommendation) bool {
	current, target := r.GetCurrent(), r.GetTarget()
	differs := func(has, gets int64) bool { return gets != 0 && gets != has }
	if differs(int64(current.GetCpuMillis()), int64(target.GetCpuMillis())) || differs(current.GetMemoryBytes(), target.GetMemoryBytes()) {
		return true
	}
	if differs(int64(current.GetReplicas()), int64(target.GetReplicas())) {
		return true
	}
	isTemporaryCPU := func(a *tidemarkv1.Adjustment) bool { return a.GetResource() == "cpu" && a.GetTemporary() }
	return slices.ContainsFunc(r.GetAdjustments(), isTemporaryCPU) && r.GetTargetLimits().GetCpuMillis() != r.GetCurrentLimits().GetCpuMillis()
}

func hasReason(r *tidemarkv1.Recommendation, code string) bool {
	return slices.ContainsFunc(r.GetReasons(), func(why *tidemarkv1.Reason) bool { return why.GetCode() == code })
}

// isReportedApplied reports whether the agent's last word on the latest recommendation, or on the change that led to it, is APPLIED.
func (w *world) isReportedApplied(workload sim.Object) bool {
	r := w.recommendation(workload)
	isCurrent := r.GetScalingReport().GetRevision() == r.GetRevision() || !asksForChange(r)
	return isCurrent && r.GetScalingReport().GetOutcome() == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED
}

// status returns the problems and warnings of `tidemark status` that name a workload.
func (w *world) status(workload sim.Object) string {
	status, err := call(w, w.client.GetStatus, &tidemarkv1.GetStatusRequest{})
	require.NoError(w.t, err)
	lines := slices.DeleteFunc(slices.Concat(status.GetProblems(), status.GetWarnings()), func(line string) bool {
		return !strings.Contains(line, serviceOf(workload))
	})
	return strings.Join(lines, "\n")
}

func (w *world) hold(workload sim.Object) {
	w.Narrate("a person holds %s", workload.GetName())
	terms := &tidemarkv1.OverrideTerms{Services: serviceOf(workload), End: &tidemarkv1.OverrideTerms_Duration{Duration: durationpb.New(24 * time.Hour)}}
	_, err := call(w, w.client.Hold, &tidemarkv1.HoldRequest{Terms: terms})
	require.NoError(w.t, err)
}

func (w *world) release(workload sim.Object) {
	w.Narrate("a person ends the hold of %s", workload.GetName())
	_, err := call(w, w.client.Release, &tidemarkv1.ReleaseRequest{Services: serviceOf(workload), All: true})
	require.NoError(w.t, err)
}
