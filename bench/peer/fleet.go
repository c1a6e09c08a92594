package main

import (
	"crypto/sha256"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/recommender"
)

const (
	replicas      = 3
	containerName = "main"
	image         = "registry.example/shop/service:1.24.3"
	// These are the requests and the limits of every container, until it is resized.
	cpuCores    = 2
	memoryBytes = 2 << 30

	day = 24 * time.Hour

	statefulSet, deployment = "StatefulSet", "Deployment"
)

// fleetStart is when all containers have started.
var fleetStart = time.Now().Add(-recommender.Window - day).Truncate(time.Second)

// fleet is the workloads that the contenders size.
type fleet struct {
	workloads []*workload
	pods      []*pod
	nodes     [][]*pod

	template corev1.ResourceRequirements // All workloads have it.
}

type workload struct {
	number          int
	namespace, name string
	kind            string
	uid, setUID     string // They are empty without an API server. The second is that of a Deployment's ReplicaSet.
	annotations     map[string]string
	size            corev1.ResourceRequirements // Its pods have this until they are resized.
	pods            []*pod
}

type pod struct {
	*workload

	podName, podUID, node string
	sandboxID             string
	containerIDs          [2]string    // The second one runs after the OOM kill.
	phase                 float64      // It lies between 0 and 1, and sets the pod's numbers apart from those of others.
	killed                atomic.Int64 // It is the Unix time of the OOM kill, or 0.
	resizedTo             atomic.Pointer[corev1.ResourceRequirements]
}

func newFleet(workloads, podsPerNode int) *fleet {
	f, random := &fleet{template: containerResources()}, rand.New(rand.NewPCG(1, 1))
	for n := range workloads {
		w := &workload{number: n, namespace: fmt.Sprint("tenant-", n%100), name: fmt.Sprint("service-", n), kind: statefulSet, size: containerResources()}
		for ordinal := range replicas {
			name := fmt.Sprint(w.name, "-", ordinal)
			id := func(of string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(name+of))) }
			uid := id("pod")
			w.pods = append(w.pods, &pod{
				workload: w, podName: name, podUID: fmt.Sprintf("%s-%s-%s-%s-%s", uid[:8], uid[8:12], uid[12:16], uid[16:20], uid[20:32]),
				sandboxID: id("sandbox"), containerIDs: [2]string{id("first"), id("second")}, phase: random.Float64(),
			})
		}
		f.workloads, f.pods = append(f.workloads, w), append(f.pods, w.pods...)
	}
	random.Shuffle(len(f.pods), func(i, j int) { f.pods[i], f.pods[j] = f.pods[j], f.pods[i] })
	f.nodes = slices.Collect(slices.Chunk(f.pods, podsPerNode))
	for i, p := range f.pods {
		p.node = fmt.Sprint("node-", i/podsPerNode)
	}
	return f
}

// victims returns the pods that get an OOM kill. Each is of another workload.
func (f *fleet) victims(count int) []*pod {
	var pods []*pod
	for _, n := range rand.New(rand.NewPCG(2, 2)).Perm(len(f.workloads))[:count] {
		pods = append(pods, f.workloads[n].pods[0])
	}
	return pods
}

func (w *workload) service() string { return testbed.ServiceName(w.number) }

func (p *pod) resources() corev1.ResourceRequirements {
	if resized := p.resizedTo.Load(); resized != nil {
		return *resized
	}
	return p.size
}

func (p *pod) memoryLimit() int64 {
	if resized := p.resizedTo.Load(); resized != nil {
		return resized.Limits.Memory().Value()
	}
	return memoryBytes
}

func (p *pod) restarts() int { return int(min(1, p.killed.Load())) }

func (p *pod) containerID() string { return p.containerIDs[p.restarts()] }

// started returns when the running container has started.
func (p *pod) started() time.Time { return time.Unix(max(fleetStart.Unix(), p.killed.Load()), 0) }

// cpuSeconds returns a counter of CPU time with an arbitrary origin. Each workload uses its own share of its request, which varies
// by 30 % over the day and by 10 % over some minutes.
func (p *pod) cpuSeconds(at time.Time) float64 {
	const daily, quick = 2 * math.Pi / 86400, 2 * math.Pi / 217
	t := float64(at.UnixMilli()) / 1000
	waves := 0.3*math.Cos(daily*t)/daily + 0.1*math.Cos(quick*t+2*math.Pi*p.phase)/quick
	return cpuCores * (0.1 + float64(p.number%7)/15) * (t - waves)
}

// cores returns the usage of CPU in the 15 seconds before a time.
func (p *pod) cores(at time.Time) float64 {
	return (p.cpuSeconds(at) - p.cpuSeconds(at.Add(-15*time.Second))) / 15
}

// memory returns the anonymous memory. It is so far below the limit that only an OOM kill makes a contender recommend more than that.
func (p *pod) memory(at time.Time) float64 {
	const page = 4096
	wave := math.Sin(2 * math.Pi * (float64(at.Unix())/1300 + p.phase))
	return page * math.Floor(p.level(at)/page*(0.975+wave/40))
}

// level returns the most memory that a pod uses around a time. That falls by 30 % from the peak of each day, and the peaks vary by 8 %
// over some days. Each workload has them at its own hour.
func (w *workload) level(at time.Time) float64 {
	t, n := float64(at.Unix()), float64(w.number)
	return memoryBytes * (0.3 + float64(w.number%5)/15) * (0.85 + 0.15*math.Sin(2*math.Pi*t/86400+n)) * (1 + 0.08*math.Sin(2*math.Pi*t/285000+3*n))
}

// dailyPeak returns the highest level of the day before a time.
func (w *workload) dailyPeak(end time.Time) (peak float64) {
	for age := time.Duration(0); age < day; age += recommender.SlotLength {
		peak = max(peak, w.level(end.Add(-age)))
	}
	return peak
}

// These compute the same usage from the workload's number n and the time at. Noise between 0 and 1 replaces the short waves.
var (
	coresSQL  = fmt.Sprintf("(%d * (0.1 + n %% 7 / 15) * (0.9 + 0.3 * sin(2 * pi() * toUnixTimestamp(at) / 86400) + noise / 5))", cpuCores)
	memorySQL = fmt.Sprintf(`(4096 * floor(%d * (0.3 + n %% 5 / 15) * (0.85 + 0.15 * sin(2 * pi() * toUnixTimestamp(at) / 86400 + n))
		* (1 + 0.08 * sin(2 * pi() * toUnixTimestamp(at) / 285000 + 3 * n)) * (0.95 + noise / 20)))`, memoryBytes/4096)
)
