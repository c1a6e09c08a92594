//go:build linux

package node

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/kube"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// All amounts of CPU in these tests are in millicores.
const (
	smallCPU  = 100
	cpuMemory = 256 // of the databases in this file
	cpuHotSet = 4   // which they hold in memory
)

// cpuLimit returns what the kernel allows the container db: the lower of its own limit and that of its pod.
func (s *scenario) cpuLimit() int {
	p := s.pods.live()[0]
	answer := s.cluster.shell(s.t, fmt.Sprintf("cd %s && read pod _ <cpu.max && read own period <%s/cpu.max && echo $pod $own $period",
		p.cgroupDir(), strings.TrimPrefix(p.container("db").ContainerID, "containerd://")))
	var pod, own, period int
	_, err := fmt.Sscan(answer, &pod, &own, &period)
	require.NoError(s.t, err, answer)
	return 1000 * min(pod, own) / period
}

func (p pod) cpuRequest() int { return int(p.Spec.Containers[0].Resources.Requests.Cpu().MilliValue()) }

// cpuRequests returns the requests that the pods have had, in order.
func (s *scenario) cpuRequests() (requests []int) {
	for _, p := range s.pods.all() {
		requests = append(requests, p.cpuRequest())
	}
	return slices.Compact(requests)
}

// createQuietPostgres creates a PostgreSQL whose size has suited it for a week.
func (d *database) createQuietPostgres() {
	d.createPostgres(cpuMemory)
	d.warm(cpuHotSet)
	d.seedQuietWeek()
}

func (d *database) seedQuietWeek() {
	seedHistory(d.t, d.scenario, &tidemarkv1.Size{CpuMillis: int32(cmp.Or(d.guaranteedCPU, 50)), MemoryBytes: cpuMemory << 20, Replicas: 1},
		residentMiB, cpuMemory-residentMiB)
}

// serveUntil asks for so many queries a second until nine in ten are served and a condition holds. It returns how long that took,
// without the seconds that proved it.
func (d *database) serveUntil(rate float64, condition func() bool) time.Duration {
	for begin := time.Now(); ; {
		elapsed, served := time.Since(begin), d.loadAt(cpuHotSet, rate)
		d.t.Logf("from %.0f s on: requests %v: %.0f %% of %.0f queries a second", elapsed.Seconds(), d.cpuRequests(), 100*served.share, rate)
		if served.share >= 0.9 && condition() {
			return elapsed
		}
		require.Less(d.t, elapsed, 2*patience, "gave up waiting until the queries are served")
	}
}

// mostQueries returns how many queries a second the database can serve. That is the median of three runs, because an emulator that is
// slow for a moment would make the later load too light to need more CPU.
func (d *database) mostQueries() float64 {
	d.loadAt(cpuHotSet, 1000) // The emulator translates the code.
	rates := make([]float64, 3)
	for i := range rates {
		rates[i] = d.loadAt(cpuHotSet, 1000).queriesPerSecond
	}
	d.t.Logf("it can serve %.1f queries a second", rates)
	slices.Sort(rates)
	return rates[1]
}

// surge asks for four times the queries that the database could serve, and checks that it gets the CPU for them in place.
func (d *database) surge(most float64, within time.Duration) {
	before, begin := d.pods.live()[0], time.Now()
	served := d.serveUntil(4*most, func() bool { return d.cpuLimit() >= 4*smallCPU })
	raised := d.first("it has four times the CPU", func(p pod) bool { return p.cpuRequest() >= 4*smallCPU })
	measured(d.t, fmt.Sprintf("load to four times the CPU, by %v", d.cpuRequests()), raised.seen.Sub(begin), within)
	measured(d.t, "load to nine in ten queries served", served, within)
	require.Equal(d.t, before.container("db").ContainerID, d.pods.live()[0].container("db").ContainerID, "it has not restarted")
}

func surgeAfterARescueIsAnswered(t *testing.T, d *database) {
	d.guaranteedCPU = smallCPU
	d.up("--policy", writeFile(t, d.dir, "policy.yaml", "defaults: {surge_window: 2m}"))
	d.createQuietPostgres()
	most := d.mostQueries()
	time.Sleep(40 * time.Second) // until the kubelet's samples no longer show that load
	d.startSource()
	d.startAgent()

	client, err := tidemark.NewClient(d.server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer client.Close()
	_, err = client.WriteSamples(t.Context(), &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: d.service, Replica: "db-0", Metric: "memory_kill_bytes", Value: cpuMemory << 20},
	}})
	require.NoError(t, err)
	d.awaitLimitAbove(cpuMemory)
	require.Equal(t, []int{smallCPU}, d.cpuRequests())

	d.surge(most, 90*time.Second)
}

// awaitGivenBack waits until the database has its small CPU again. Peaks are kept by slots of ten minutes, so the surge window
// counts from the end of the present one.
func (d *database) awaitGivenBack() {
	t, quiet := d.t, time.Now()
	for d.cpuLimit() != smallCPU {
		require.Less(t, time.Since(quiet), 15*time.Minute, "it has not given the CPU back: %v", d.evaluate())
		time.Sleep(5 * time.Second)
	}
	t.Logf("measured: given back after %s, by %v", time.Since(quiet).Round(time.Second), d.cpuRequests())
	require.Zero(t, d.pods.live()[0].container("db").RestartCount)
}

func prometheusAloneAnswersSurge(t *testing.T, d *database) {
	d.guaranteedCPU = smallCPU
	d.createPostgres(cpuMemory)
	d.warm(cpuHotSet)
	most := d.mostQueries()
	time.Sleep(20 * time.Second) // until the kubelet's samples no longer show that load
	d.up("--prometheus-url", d.cluster.startPrometheus(t))
	d.seedQuietWeek()
	d.awaitWorkload()
	d.startAgent()
	require.Equal(t, []int{smallCPU}, d.cpuRequests())
	d.surge(most, 4*time.Minute)
}

var throttledFor = regexp.MustCompile(`throttled for (\d+) s`)

func rareQueriesRaiseNothing(t *testing.T, d *database) {
	d.guaranteedCPU = smallCPU
	d.up("--period=1m")
	d.createQuietPostgres()
	time.Sleep(40 * time.Second) // until the kubelet's samples no longer show its start
	d.startSource()
	d.startAgent()
	time.Sleep(2 * time.Minute)
	for range 8 {
		for range 12 {
			require.NoError(t, d.sql("select abalance from accounts where aid = 1"))
			time.Sleep(5 * time.Second)
		}
		// The slots of a pod that is so young raise nothing anyway, so this also checks that none would.
		if match := throttledFor.FindStringSubmatch(d.mustTidemark("explain", d.service, "--verbose")); match != nil {
			seconds, _ := strconv.Atoi(match[1])
			require.Less(t, seconds, 150)
		}
	}
	require.Equal(t, []int{smallCPU}, d.cpuRequests())
	require.Equal(t, smallCPU, d.cpuLimit())
}

func starvedDatabaseRecovers(t *testing.T, d *database) {
	d.up()
	d.createQuietPostgres()
	rate := d.mostQueries() / 4
	d.startSource()
	d.startAgent()
	d.serveUntil(rate, func() bool { return true })

	neighbour := newScenario(t, d.cluster, d.namespace+"-neighbour")
	neighbour.volumes = d.volumes
	neighbour.create("Deployment", 1, strings.Replace(d.container(32, "while :; do :; done"), "cpu: 50m", "cpu: 400m", 1))
	neighbour.awaitPod("the neighbour runs", pod.isRunning)
	begin := time.Now()
	starved := d.loadAt(cpuHotSet, rate)
	require.Less(t, starved.share, 0.8, "the neighbour starves it")
	took := time.Since(begin) + d.serveUntil(rate, func() bool { return true })
	measured(t, fmt.Sprintf("%.0f %% of the queries to nine in ten, by the requests %v", 100*starved.share, d.cpuRequests()), took, 3*time.Minute)
	require.NotEmpty(t, d.reason("CPU_STARVED"))
	require.Zero(t, d.pods.live()[0].container("db").RestartCount)
}

func boostedJVMStartsFaster(t *testing.T, d *database) {
	d.guaranteedCPU = smallCPU
	d.up("--policy", writeFile(t, d.dir, "policy.yaml", "defaults: {startup_boost: {factor: 7}}"))
	// Once the JVM has printed its first line, the container writes how long that took, and opens the port of its probe.
	port := <-d.cluster.podPorts
	container := d.container(cpuMemory, "echo 1 >/need/jvm; read begin _ </proc/uptime; java -XX:+UseSerialGC -cp /usr/share/fill Fill /need/jvm | "+
		"{ read _; read end _ </proc/uptime; echo $begin $end >/need/start; exec busybox httpd -f -h /need -p "+port+"; }")
	d.create("StatefulSet", 1, strings.Replace(container, "{", "{readinessProbe: {tcpSocket: {host: 127.0.0.1, port: "+port+"}, periodSeconds: 2}, ", 1))
	startOf := func(created pod) float64 {
		d.awaitPod("the JVM is ready", func(p pod) bool { return p.UID == created.UID && kube.Condition(p.Pod, corev1.PodReady) != nil })
		var begin, end float64
		_, err := fmt.Sscan(d.cluster.shell(t, "read times </need/"+d.namespace+"/start; echo $times"), &begin, &end)
		require.NoError(t, err)
		return end - begin
	}
	startOf(d.awaitPod("the pod runs", pod.isRunning)) // The very first start also reads and translates the JVM.
	plain := startOf(d.replace(d.pods.live()[0]))
	time.Sleep(40 * time.Second) // until the kubelet's samples no longer show that start
	d.startSource()
	d.startAgent()
	time.Sleep(5 * time.Second) // for the agent to list the namespace

	boosted := startOf(d.replace(d.pods.live()[0]))
	ready := time.Now()
	await(t, "it is back at its size", func() bool { return d.cpuLimit() == smallCPU })
	t.Logf("measured: a start takes %.1f s instead of %.1f s, and the boost ends %s later", boosted, plain, time.Since(ready).Round(time.Second))
	require.GreaterOrEqual(t, plain/boosted, 3.0)
	time.Sleep(45 * time.Second) // for a raise that must not come
	require.Equal(t, []int{smallCPU, 7 * smallCPU, smallCPU}, d.cpuRequests())
	require.Zero(t, d.pods.live()[0].container("db").RestartCount)
}
