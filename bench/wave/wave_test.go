package wave

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
)

var (
	seed         = flag.Uint64("seed", 1, "of the workloads")
	shortestStep = flag.Duration("step", 2500*time.Millisecond, "the least time for a slot; with more, Karpenter lags less")
	logs         = flag.String("logs", "", "the directory for the output of the programs")
	out          = flag.String("out", "", "a file for the result")
)

const (
	policies = "policies: [{name: live, services: live/*, rule: live}]"
	// longestStep is enough for one move. The agent looks for room again after 30 seconds, which then costs a whole slot.
	longestStep = 10 * time.Second
	// patience is for the start.
	patience = 5 * time.Minute
)

const webhook = `
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: tidemark-agent}
webhooks:
  - name: size.tidemark.dev
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    clientConfig: {url: "https://%s"}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, pods/eviction]}]
`

type result struct {
	Seed     uint64  `json:"seed"`
	Balanced outcome `json:"balanced"`
	Live     outcome `json:"live"`
	Saved    float64 `json:"saved"` // by live, as a share of the bill of balanced
}

func BenchmarkWave(b *testing.B) {
	cluster := karpentertest.Start(b, *logs)
	t := &tables{Tables: servertest.NewTables(), usage: map[string][]recommender.Slot{}}
	balanced, live := deployFleet(b, cluster, "balanced", t), deployFleet(b, cluster, "live", t)
	fleets := []*fleet{balanced, live}
	for _, f := range fleets {
		require.Eventually(b, func() bool { return len(f.Pods()) == workloads*replicas }, patience, time.Second, "all pods exist")
		f.Open(b, 0)
	}
	require.Eventually(b, func() bool { return balanced.isWhole() && live.isWhole() }, patience, time.Second, "all pods serve")
	client := startTidemark(b, cluster, t)
	areSettled := func() bool { return balanced.isSettled(b, client) && live.isSettled(b, client) }
	require.Eventually(b, areSettled, patience, time.Second, "the server knows all services")

	begin := time.Now()
	for slot := range slotsPerDay {
		started := time.Now()
		t.beginStep()
		for _, f := range fleets {
			f.play(slot, t)
			f.evaluate(b, client)
			if slot%3 == 0 {
				f.wakeKarpenter(b, slot)
			}
		}
		time.Sleep(*shortestStep - time.Since(started))
		for !areSettled() && time.Since(started) < longestStep {
			time.Sleep(200 * time.Millisecond)
		}
		log.Printf("slot %3d took %4.1f s: bills of %4.0f and %4.0f, and so far %.1f and %.1f starved minutes",
			slot, time.Since(started).Seconds(), balanced.Bill(), live.Bill(), balanced.outcome.StarvedMinutes, live.outcome.StarvedMinutes)
	}

	for _, f := range fleets {
		f.countEvictions(begin)
		log.Printf("%+v", f.outcome)
	}
	r := result{Seed: *seed, Balanced: balanced.outcome, Live: live.outcome, Saved: 1 - live.outcome.Bill/balanced.outcome.Bill}
	require.NoError(b, testbed.Save(*out, r))
	b.ReportMetric(r.Saved, "saved")
}

// startTidemark runs a server on the tables, and the built program as the source and the agent.
func startTidemark(tb testing.TB, cluster *karpentertest.Cluster, t *tables) *tidemark.Client {
	address, admission, policyFile := porttest.Reserve(tb), porttest.Reserve(tb), filepath.Join(*logs, "policy.yaml")
	require.NoError(tb, os.WriteFile(policyFile, []byte(policies), 0o600))
	made, err := server.New(server.Config{Listen: address, Policy: policyFile}, t, slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn})))
	require.NoError(tb, err)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(tb, made.Run(tb.Context())) })
	tb.Cleanup(running.Wait)

	cluster.Apply(tb, fmt.Sprintf(webhook, admission))
	for _, args := range [][]string{
		{"source", "kubernetes", "--skip-usage", "--kubelet-insecure-tls"},
		{"agent", "kubernetes", "--admission-listen", admission, "--max-changes-per-minute=0"},
	} {
		command := cluster.Command(context.WithoutCancel(tb.Context()), "tidemark", append(args, "--server", address)...)
		program, err := process.Start(command, filepath.Join(*logs, args[0]+".log"))
		require.NoError(tb, err)
		tb.Cleanup(program.Stop)
	}
	client, err := tidemark.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = client.Close() })
	return client
}

// evaluate is the sweep, which comes once in each slot.
func (f *fleet) evaluate(tb testing.TB, client *tidemark.Client) {
	request := &tidemarkv1.BatchEnqueueRequest{}
	for _, w := range f.workloads {
		request.Requests = append(request.Requests, &tidemarkv1.EnqueueRequest{Service: f.serviceOf(w), Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC})
	}
	_, err := client.BatchEnqueue(tb.Context(), request)
	require.NoError(tb, err)
}

// wakeKarpenter changes a field of the NodePool that decides nothing here. After a resize, Karpenter looks for a consolidation only
// every five minutes, which would be most of the day.
func (f *fleet) wakeKarpenter(tb testing.TB, slot int) {
	f.Run(tb, "", "kubectl", "patch", "nodepool", f.Name, "--type=merge", "--patch", fmt.Sprintf(`{"spec": {"weight": %d}}`, 1+slot%2))
}

// isSettled reports whether all replicas serve, and none is about to be raised or moved.
func (f *fleet) isSettled(tb testing.TB, client *tidemark.Client) bool {
	for _, w := range f.workloads {
		response, err := client.GetRecommendation(tb.Context(), &tidemarkv1.GetRecommendationRequest{Service: f.serviceOf(w)})
		r := response.GetRecommendation()
		if err != nil || r.GetRevision() == 0 {
			return false
		}
		least := r.GetFollowedUsage().GetSustained().GetCpuMillis()
		if target := r.GetTarget().GetCpuMillis(); target > r.GetCurrent().GetCpuMillis() && !model.IsOnFullNode(r.GetScalingReport()) {
			least = target
		}
		if slices.ContainsFunc(f.servingPods(w), func(pod *corev1.Pod) bool { return grantedCPU(pod) < int64(least) }) {
			return false
		}
	}
	return f.isWhole()
}
