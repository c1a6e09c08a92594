package soak_test

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
)

var (
	program  = flag.String("tidemark", "", "the program to run")
	duration = flag.Duration("duration", 30*time.Minute, "how long workloads come and go")
)

// bytesPerDeletion is what a component may keep of a deleted service, which it does for a day: the server its last recommendation,
// so that watchers can resume, and the Prometheus source its name and time, for OOM kills that come late.
var bytesPerDeletion = map[string]float64{"server: heap kB": 2000, "source prometheus: heap kB": 500}

func TestMain(m *testing.M) { kubetest.Main(m) }

// The first third of the run is the warm-up. Of the other two, the tenth percentiles are compared: a leak raises them as much as
// any other, and queries that are under way do not.
func TestNothingGrowsWhileWorkloadsComeAndGo(t *testing.T) {
	testenv.Only(t, "soak")
	api, scraped := newAPICluster(t), &scrapedCluster{}
	s := startSite(t, api, prometheustest.Start(t, scraped, prometheustest.Config{History: 20 * time.Minute}))

	thirds := [3]map[string][]float64{{}, {}, {}}
	created, start := 0, time.Now()
	for range time.Tick(time.Second) {
		third := 3 * time.Since(start) / *duration
		if third > 2 {
			break
		}
		api.create(created)
		if created >= alive {
			api.remove(created - alive)
		}
		scraped.replaceOldest(created)
		if created++; created%10 == 0 {
			for name, value := range s.measure() {
				thirds[third][name] = append(thirds[third][name], value)
			}
		}
	}
	s.checkWork(created)

	low := func(third int, name string) float64 {
		return slices.Sorted(slices.Values(thirds[third][name]))[len(thirds[third][name])/10]
	}
	deletions := low(2, "deleted services") - low(1, "deleted services")
	table := tabwriter.NewWriter(t.Output(), 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "\tFIRST THIRD\tSECOND\tLAST\tALLOWED")
	for _, name := range slices.Sorted(maps.Keys(thirds[1])) {
		before, after := low(1, name), low(2, name)
		var allowed float64
		switch {
		case name == "deleted services":
			allowed = after
		case strings.HasSuffix(name, "heap kB"):
			allowed = before*1.05 + deletions*bytesPerDeletion[name]/1000
		case strings.HasSuffix(name, "resident kB"), name == "clickhouse: parts":
			allowed = before * 1.2
		default:
			allowed = before + 5
		}
		fmt.Fprintf(table, "%s\t%.0f\t%.0f\t%.0f\t%.0f\n", name, low(0, name), before, after, allowed)
		assert.LessOrEqual(t, after, allowed, name)
	}
}

// site is all components, each a process.
type site struct {
	*testbed.Testbed
	t       *testing.T
	metrics map[string]string // the address of each component
}

func startSite(t *testing.T, api *apiCluster, prometheus *prometheustest.Server) *site {
	bed, err := testbed.New(t.Context(), *program)
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(bed.LastLines())
		}
		bed.Close()
	})
	s := &site{Testbed: bed, t: t, metrics: map[string]string{"server": bed.HTTP}}
	bed.Start("server", "--listen", bed.Server, "--http-listen", bed.HTTP)
	for _, args := range [][]string{
		{"source", "cron", "--period", "1m"},
		{"source", "clickhouse"},
		{"source", "kubernetes", "--kubeconfig", api.Kubeconfig, "--kubelet-insecure-tls"},
		{"source", "prometheus", "--prometheus-url", prometheus.URL.String(), "--ingest"},
		{"agent", "kubernetes", "--kubeconfig", api.Kubeconfig},
	} {
		address := porttest.Reserve(t)
		s.metrics[args[0]+" "+args[1]] = address
		bed.Start(args[0], append(args[1:], "--metrics-listen", address)...)
	}
	return s
}

func (s *site) measure() map[string]float64 {
	engine, err := testbed.UsageOf(s.Engine.PID())
	require.NoError(s.t, err)
	values := map[string]float64{
		"clickhouse: resident kB": float64(engine.ResidentBytes) / 1000,
		"clickhouse: parts":       s.count("system.parts WHERE active AND database = 'tidemark'"),
		"deleted services":        s.count("service_recommendations FINAL WHERE state = 'DELETED'"),
	}
	for name, address := range s.metrics {
		metrics, err := testbed.Metrics(s.t.Context(), address)
		require.NoError(s.t, err, name)
		values[name+": heap kB"] = metrics["go_memstats_next_gc_bytes"] / 2000 // what the last garbage collection left
		values[name+": resident kB"] = metrics["process_resident_memory_bytes"] / 1000
		values[name+": goroutines"], values[name+": open files"] = metrics["go_goroutines"], metrics["process_open_fds"]
	}
	return values
}

func (s *site) count(rows string) float64 {
	var count uint64
	require.NoError(s.t, s.SQL.QueryRow(s.t.Context(), "SELECT count() FROM "+rows).Scan(&count))
	return float64(count)
}

// checkWork fails if a component stayed flat because it did nothing. The newest workloads may still be on their way.
func (s *site) checkWork(created int) {
	const ofAPI, ofPrometheus = "startsWith(service, 'test-') AND service NOT LIKE '%:%'", "startsWith(service, 'scraped/')"
	for _, check := range []struct {
		what, rows string
		due        int
	}{
		{"with usage from kubelets", "service_usage WHERE cpu_replicas > 0 AND " + ofAPI, created},
		{"with usage from Prometheus", "service_usage WHERE memory_replicas > 0 AND " + ofPrometheus, created},
		{"resized after a kill", fmt.Sprintf("service_allocations WHERE memory_bytes > %d AND %s", 256*mib, ofAPI), created / killEvery},
		{"killed in Prometheus", "recommendation_signals WHERE " + ofPrometheus, created / killEvery},
		{"deleted by the Kubernetes source", "service_recommendations WHERE state = 'DELETED' AND " + ofAPI, created - alive},
		{"deleted by the Prometheus source", "service_recommendations WHERE state = 'DELETED' AND " + ofPrometheus, created / 2},
	} {
		found := s.count("(SELECT DISTINCT service FROM " + check.rows + ")")
		s.t.Logf("services %s: %.0f", check.what, found)
		assert.GreaterOrEqual(s.t, found, 0.85*float64(check.due), check.what)
	}
}
