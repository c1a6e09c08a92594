package bill

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/internal/testenv/karpentertest"
	sim "github.com/tidemark-project/tidemark/internal/testenv/simcluster"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

var (
	seed         = flag.Uint64("seed", 1, "of the workloads")
	only         = flag.String("fleets", "", "a regular expression for the names of the fleets")
	stateMetrics = flag.String("kube-state-metrics", "", "the program")
	logs         = flag.String("logs", "", "the directory for the output of the programs")
	out          = flag.String("out", "", "a file for the result")
)

const (
	mostError = 0.10
	// policy is the default one, except that the databases have no setting that would keep their memory.
	policy = "defaults: {mode: enforce, memory_setting: none}"
	// patience is for each step, also on a busy machine.
	patience = 90 * time.Minute
	// quiet is how long no node may come or go before Karpenter counts as finished. It takes a step in about half a minute.
	quiet = 3 * time.Minute
)

// result has each error as a share of a fleet's cost before.
type result struct {
	Seed               uint64     `json:"seed"`
	Fleets             []*outcome `json:"fleets"`
	WorstError         float64    `json:"worst_error"`
	WorstRequestsError float64    `json:"worst_requests_error"`
}

type outcome struct {
	Name          string  `json:"name"`
	AnyType       bool    `json:"any_type"`
	Pods          int     `json:"pods"`
	Binds         string  `json:"binds"`
	PinnedNodes   int32   `json:"pinned_nodes"`
	Before        nodes   `json:"before"`
	Estimated     nodes   `json:"estimated"`
	Real          nodes   `json:"real"`
	Error         float64 `json:"error"`
	RequestsWorth float64 `json:"requests_worth"`
	RequestsError float64 `json:"requests_error"` // if the bill were expected to fall by RequestsWorth
}

type nodes struct {
	Count int     `json:"nodes"`
	Cost  float64 `json:"cost"`
}

func BenchmarkBill(b *testing.B) {
	cluster := karpentertest.StartIn(b, *logs, cloud)
	fleets := deployFleets(b, cluster)
	prometheus := startPrometheus(b, cluster, fleets)
	r := result{Seed: *seed}
	var resized map[string]bool
	r.Fleets, resized = estimate(b, prometheus.URL.String(), fleets)

	// These settings only make the resizes take minutes instead of hours.
	values := karpentertest.Values{Brake: "off", Period: "1m", AgentArgs: []string{"--max-changes-per-minute=0"}}
	values.Policy, values.Prometheus = policy, prometheus.URL.String()
	for _, f := range fleets {
		values.Namespaces = append(values.Namespaces, f.Name)
	}
	release := cluster.Install(b, "tidemark", values)
	checkSized := func(f *fleet) error { return f.checkSized(b, release, resized) }
	await(b, "the agent has resized all pods", fleets, checkSized)
	prometheus.Stop() // The server has the history, and reads the kubelets itself.
	consolidate(b, fleets)
	await(b, "the new pods have their sizes", fleets, checkSized)

	for i, o := range r.Fleets {
		o.Real = nodes{len(fleets[i].Nodes()), fleets[i].Bill()}
		o.Error = math.Abs(o.Real.Cost-o.Estimated.Cost) / o.Before.Cost
		o.RequestsError = math.Abs(o.Real.Cost-(o.Before.Cost-o.RequestsWorth)) / o.Before.Cost
		r.WorstError, r.WorstRequestsError = max(r.WorstError, o.Error), max(r.WorstRequestsError, o.RequestsError)
		log.Printf("%-10s  %5.0f → %5.0f, estimated %5.0f: error %.3f, and %.3f by requests", o.Name, o.Before.Cost, o.Real.Cost, o.Estimated.Cost, o.Error, o.RequestsError)
	}
	require.NoError(b, testbed.Save(*out, r))
	b.ReportMetric(r.WorstError, "worst_error")
	require.LessOrEqual(b, r.WorstError, mostError)
}

func deployFleets(tb testing.TB, cluster *karpentertest.Cluster) (fleets []*fleet) {
	chosen, err := regexp.Compile(*only)
	require.NoError(tb, err, "-fleets")
	for i, d := range designs {
		if chosen.MatchString(d.name) {
			fleets = append(fleets, d.deploy(tb, cluster, rand.New(rand.NewPCG(*seed, uint64(i)))))
		}
	}
	require.NotEmpty(tb, fleets, "-fleets matches none")
	await(tb, "all pods exist", fleets, (*fleet).checkCreated)
	for _, f := range fleets {
		f.Open(tb, 0)
	}
	awaitSteadyNodes(tb, fleets, 30*time.Second)
	return fleets
}

// estimate returns what scan says of each fleet, and the services that it would resize.
func estimate(tb testing.TB, prometheus string, fleets []*fleet) (outcomes []*outcome, resized map[string]bool) {
	worth, resized := map[string]float64{}, map[string]bool{}
	for line := range bytes.Lines(scan(tb, prometheus, "services.json")) {
		var service tidemarkv1.ServiceSummary
		require.NoError(tb, protojson.Unmarshal(line, &service))
		worth[service.GetRecommendation().GetWorkload().GetNamespace()] += service.GetMonthlySavings()
		resized[service.GetRecommendation().GetService()] = service.GetMonthlySavings() != 0
	}
	var report tidemarkv1.ListPoolsResponse
	require.NoError(tb, protojson.Unmarshal(scan(tb, prometheus, "pools.json", "--pools"), &report))
	for _, f := range fleets {
		i := slices.IndexFunc(report.GetPools(), func(pool *tidemarkv1.Pool) bool { return pool.GetName() == f.Name })
		require.GreaterOrEqual(tb, i, 0, "scan has not found the pool %s", f.Name)
		pool := report.GetPools()[i]
		require.InDelta(tb, f.Bill(), pool.GetMonthlyCost(), 0.01, "the cost of %s", f.Name)
		require.Positive(tb, worth[f.Name], "scan would not scale %s down", f.Name)
		estimated := pool.GetSameTypes()
		if f.nodeType == "" {
			estimated = pool.GetAnyType()
		}
		o := &outcome{
			Name: f.Name, AnyType: f.nodeType == "", Pods: len(f.Pods()), Binds: pool.GetBinds(), PinnedNodes: pool.GetPinnedNodes(),
			Before: nodes{len(f.Nodes()), f.Bill()}, Estimated: nodes{int(estimated.GetNodes()), estimated.GetMonthlyCost()}, RequestsWorth: worth[f.Name],
		}
		log.Printf("%-10s  %2d nodes cost %5.0f, and are estimated to cost %5.0f", o.Name, o.Before.Count, o.Before.Cost, o.Estimated.Cost)
		outcomes = append(outcomes, o)
	}
	return outcomes, resized
}

// scan also keeps its output in a file among the logs.
func scan(tb testing.TB, prometheus, file string, args ...string) []byte {
	policyFile := filepath.Join(*logs, "policy.yaml")
	require.NoError(tb, os.WriteFile(policyFile, []byte(policy), 0o600))
	command := exec.CommandContext(tb.Context(), "tidemark", "scan", "--prometheus-url", prometheus, "--policy", policyFile, "-o", "json",
		"--cpu-price", fmt.Sprint(karpentertest.CorePrice), "--memory-price", fmt.Sprint(karpentertest.GiBPrice))
	var warnings bytes.Buffer
	command.Args, command.Stderr = append(command.Args, args...), &warnings
	output, err := command.Output()
	require.NoError(tb, err, warnings.String())
	require.NoError(tb, os.WriteFile(filepath.Join(*logs, "scan.log"), warnings.Bytes(), 0o600))
	require.NoError(tb, os.WriteFile(filepath.Join(*logs, file), output, 0o600))
	return output
}

// checkSized returns an error unless the pods of some services have been resized, to what the server recommends.
func (f *fleet) checkSized(tb testing.TB, release *karpentertest.Release, services map[string]bool) error {
	for _, pod := range f.Pods() {
		w := f.workloadOf(pod)
		service := f.Name + "/" + w.name
		if !services[service] {
			continue
		}
		response, err := release.Operator.GetRecommendation(tb.Context(), &tidemarkv1.GetRecommendationRequest{Service: service})
		if err != nil {
			return err
		}
		has, target := sim.SizeOf(pod.Spec.Containers[0].Resources), response.GetRecommendation().GetTarget()
		hasTarget := has.CPURequest == int64(target.GetCpuMillis()) && has.MemoryRequest/sim.Mi == target.GetMemoryBytes()/sim.Mi
		if has == w.size || !hasTarget {
			return fmt.Errorf("%s/%s has %s, and the target %v", f.Name, pod.Name, has, target)
		}
	}
	return f.checkServing()
}

func consolidate(tb testing.TB, fleets []*fleet) {
	for _, f := range fleets {
		f.IsFrozen = false
		f.Open(tb, 0)
	}
	awaitSteadyNodes(tb, fleets, quiet)
}

// awaitSteadyNodes returns when for some time all pods have served, and no node has come or gone.
func awaitSteadyNodes(tb testing.TB, fleets []*fleet, length time.Duration) {
	known, changed := map[*fleet][]string{}, map[*fleet]time.Time{}
	await(tb, "the nodes are steady", fleets, func(f *fleet) error {
		var names []string
		for _, node := range f.Nodes() {
			names = append(names, node.Name)
		}
		if err := f.checkServing(); err != nil { // Karpenter is in the middle of a step, however long that takes.
			changed[f] = time.Now()
			return err
		}
		if !slices.Equal(names, known[f]) {
			known[f], changed[f] = names, time.Now()
		}
		if time.Since(changed[f]) < length {
			return fmt.Errorf("%s has just come to %d nodes, which cost %.0f", f.Name, len(names), f.Bill())
		}
		return nil
	})
}

// await returns when all fleets pass a check at the same time. Once in a minute, it says what it waits for.
func await(tb testing.TB, what string, fleets []*fleet, check func(*fleet) error) {
	log.Println("waiting until", what)
	begin, logged := time.Now(), time.Now()
	for {
		var err error
		for _, f := range fleets {
			err = errors.Join(err, check(f))
		}
		if err == nil {
			return
		}
		require.Less(tb, time.Since(begin), patience, "expected that %s: %v", what, err)
		if time.Since(logged) > time.Minute {
			log.Println(err)
			logged = time.Now()
		}
		time.Sleep(5 * time.Second)
	}
}
