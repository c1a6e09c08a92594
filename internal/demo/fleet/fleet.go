// Package fleet simulates a fleet of database services, made up or recorded. It writes into ClickHouse what their exporters and
// their platform would, for the demo, for tests and for benchmarks.
package fleet

import (
	"fmt"
	"strings"
	"sync"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Service is one container of a workload, with all its replicas.
type Service struct {
	Name     string // "namespace/workload", or "namespace/workload:container" for a sidecar
	Labels   map[string]string
	Size     size.Size            // the initial requests and replicas
	Limits   size.Limits          // the initial ones; if they are unknown, the size is the limit
	Workload *tidemarkv1.Workload // nil for a recorded service
	Setting  recommender.Setting  // its database's memory setting, such as shared_buffers; zero if it has none
	// Demand returns what a replica would use if it had all it wants. Amounts that are not known are 0.
	Demand func(replica int, at time.Time) Use
}

// Use is what one replica uses at one moment.
type Use struct {
	CPUCores    float64
	MemoryBytes float64
	Refuses     bool // it refuses requests for lack of memory

	CacheBytes float64 // its data in the page cache, which can only use the memory that is left below the limit
	HotBytes   float64 // the data that it reads all the time; it thrashes if the cache is smaller
}

// Replicas returns the names of the service's replicas.
func (s *Service) Replicas() []string {
	_, name, _ := strings.Cut(s.Name, "/")
	name, _, _ = strings.Cut(name, ":") // a sidecar runs in the pods of its workload
	names := make([]string, s.Size.Replicas)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", name, i)
	}
	return names
}

// Fleet is a set of simulated services whose sizes can change. Its methods name a service by its index in Services. It is safe for
// concurrent use.
type Fleet struct {
	Services []Service
	index    map[string]int

	mu     sync.Mutex
	states []state
}

// state is what changes about a service.
type state struct {
	size       size.Size
	limits     size.Limits
	minMemory  float64 // the least demand in bytes, as set by FillMemory
	surgeCores float64 // the least demand until surgeEnd, as set by Surge
	surgeEnd   time.Time
}

// New returns a fleet of services that have their initial sizes.
func New(services []Service) *Fleet {
	f := &Fleet{Services: services, index: map[string]int{}, states: make([]state, len(services))}
	for i, service := range services {
		f.index[service.Name] = i
		f.states[i] = state{size: service.Size, limits: service.Limits}
	}
	return f
}

// Find returns the index of a service, or -1.
func (f *Fleet) Find(name string) int {
	if i, ok := f.index[name]; ok {
		return i
	}
	return -1
}

func (f *Fleet) state(i int) state {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.states[i]
}

// Size returns the requests that a service has now.
func (f *Fleet) Size(i int) size.Size { return f.state(i).size }

// MemoryLimit returns how much memory a replica can use now.
func (f *Fleet) MemoryLimit(i int) int64 { return f.state(i).limit(size.Memory) }

// CPU returns the CPU request and limit that a replica has now.
func (f *Fleet) CPU(i int) recommender.CPU {
	state := f.state(i)
	return recommender.CPU{RequestMillis: state.size.CPUMillis, LimitMillis: state.limit(size.CPU)}
}

// Resize gives a service other requests and limits. It keeps its replicas.
func (f *Fleet) Resize(i int, to size.Size, limits size.Limits) {
	f.mu.Lock()
	defer f.mu.Unlock()
	to.Replicas = f.states[i].size.Replicas
	f.states[i].size, f.states[i].limits = to, limits
}

// FillMemory makes each replica of a service want at least so much memory from now on.
func (f *Fleet) FillMemory(i int, bytes float64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.states[i].minMemory = bytes
}

// Surge makes each replica of a service want at least so many cores until a time.
func (f *Fleet) Surge(i int, cores float64, end time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.states[i].surgeCores, f.states[i].surgeEnd = cores, end
}

// Use returns what a replica uses at a time: its demand, capped by its limits.
func (f *Fleet) Use(i, replica int, at time.Time) Use {
	use, state := f.Services[i].Demand(replica, at), f.state(i)
	if at.Before(state.surgeEnd) {
		use.CPUCores = max(use.CPUCores, state.surgeCores)
	}
	use.CPUCores = min(use.CPUCores, float64(state.limit(size.CPU))/1000)
	use.MemoryBytes = max(use.MemoryBytes, state.minMemory)
	if limit := float64(state.limit(size.Memory)); use.MemoryBytes >= limit {
		use.MemoryBytes, use.Refuses = limit, true
	}
	use.CacheBytes = min(use.CacheBytes, float64(state.limit(size.Memory))-use.MemoryBytes)
	return use
}

// limit returns the limit of a resource, or the request if no limit is known.
func (s state) limit(r size.Resource) int64 { return max(s.size.Get(r), s.limits.Get(r)) }
