package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	replicas       = 3
	scrapeInterval = 30 * time.Second
	cpuMillis      = 4000      // the request and the limit that each service starts with, like testbed.MemoryBytes
	cacheBytes     = 256 << 20 // of each replica of a database
)

// replica is one replica of a service.
type replica struct{ service, ordinal int }

func (r replica) name() string { return fmt.Sprintf("service-%d-%d", r.service, r.ordinal) }

// usage returns what the replica uses at a time: its service's own share of the first size, more by day than by night, with some
// noise. Each 50th service is throttled. cpuSQL, memorySQL and throttledSQL say the same.
func (r replica) usage(at time.Time) (cores, memoryBytes, throttledSeconds float64) {
	noise := rand.New(rand.NewPCG(uint64(r.service*replicas+r.ordinal), uint64(at.Unix())))
	day := 1 + 0.3*math.Sin(2*math.Pi*float64(at.Unix())/86400)
	cores = cpuMillis / 1000 * (0.1 + float64(r.service%7)/10) * day * (0.9 + noise.Float64()/5)
	const page = 4096
	memoryBytes = page * math.Floor(testbed.MemoryBytes/page*(0.3+float64(r.service%5)/10)*(0.95+noise.Float64()/20))
	if r.service%50 == 0 {
		throttledSeconds = noise.Float64() / 5
	}
	return cores, memoryBytes, throttledSeconds
}

// These compute usage from the service's number n, the time at, and noise between 0 and 1.
var (
	cpuSQL       = fmt.Sprintf("(%d * (0.1 + n %% 7 / 10) * (1 + 0.3 * sin(2 * pi() * toUnixTimestamp(at) / 86400)) * (0.9 + noise / 5))", cpuMillis/1000)
	memorySQL    = fmt.Sprintf("(4096 * floor(%d * (0.3 + n %% 5 / 10) * (0.95 + noise / 20)))", testbed.MemoryBytes/4096)
	throttledSQL = "if(n % 50 = 0, noise / 5, 0)"
)

// fleet is the simulated services. The agent changes their sizes.
type fleet struct {
	setup
	names    []string
	replicas []replica // in the order of their nodes, on which those of one service lie apart

	mu    sync.Mutex
	sizes map[string]*tidemarkv1.Allocation // each is replaced, never changed
}

// isDatabase reports whether a service is of the third that has a page cache and a setting. databaseSQL says the same.
func isDatabase(n int) bool { return n%3 == 0 }

const databaseSQL = "n % 3 = 0"

func (f *fleet) sourceOf(n int) string { return fmt.Sprint("source fleet-", n%f.sources) }

// setting returns what a source reports of a database's engine.
func (f *fleet) setting(n int) *tidemarkv1.MemorySetting {
	return &tidemarkv1.MemorySetting{
		Service: f.names[n], ChangeTime: timestamppb.New(started.AddDate(0, 0, -30)), Engine: "PostgreSQL", Name: "shared_buffers",
		Bytes: 1 << 30, FloorBytes: 5 << 28, LimitBytes: testbed.MemoryBytes, Mode: tidemarkv1.SettingMode_SETTING_MODE_FIXED,
	}
}

var started = time.Now()

func newFleet(s setup) *fleet {
	f := &fleet{setup: s, sizes: map[string]*tidemarkv1.Allocation{}}
	for n := range s.services {
		name, tier, kind := testbed.ServiceName(n), "silver", "Deployment"
		if isDatabase(n) {
			kind = "StatefulSet"
		}
		if n%10 == 0 {
			tier = "gold"
		}
		f.names = append(f.names, name)
		f.sizes[name] = &tidemarkv1.Allocation{
			Service: name, Source: f.sourceOf(n), Labels: map[string]string{"tier": tier},
			Size:   &tidemarkv1.Size{CpuMillis: cpuMillis, MemoryBytes: testbed.MemoryBytes, Replicas: replicas},
			Limits: &tidemarkv1.Limits{CpuMillis: cpuMillis, MemoryBytes: testbed.MemoryBytes},
			Workload: &tidemarkv1.Workload{
				Namespace: fmt.Sprint("tenant-", n%100), Kind: kind, Name: fmt.Sprint("service-", n), Container: "main",
				Uid: fmt.Sprintf("00000000-0000-4000-8000-%012d", n),
			},
		}
		for ordinal := range replicas {
			f.replicas = append(f.replicas, replica{n, ordinal})
		}
	}
	shuffle(f.replicas)
	return f
}

// shuffle gives the same order in each run.
func shuffle[T any](items []T) {
	rand.New(rand.NewPCG(1, 1)).Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
}

func (f *fleet) sizesOf(names ...string) []*tidemarkv1.Allocation {
	f.mu.Lock()
	defer f.mu.Unlock()
	sizes := make([]*tidemarkv1.Allocation, len(names))
	for i, name := range names {
		sizes[i] = f.sizes[name]
	}
	return sizes
}

// resize gives a service its target.
func (f *fleet) resize(r *tidemarkv1.Recommendation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	resized := proto.CloneOf(f.sizes[r.GetService()])
	resized.Size, resized.Limits = r.GetTarget(), r.GetTargetLimits()
	f.sizes[r.GetService()] = resized
}
