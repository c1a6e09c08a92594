package fleet

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file generates a fleet of database services from a seed. A service is one container of a workload, and a tenant is a namespace. Each
// workload has a size that fits its peak usage, and requests that are some multiple of that size. Its usage over time follows one of the
// patterns at the end of the file, such as a daily wave.

// database is a kind of service, with its own way of using what it has.
type database struct {
	name    string
	load    func(seed uint64, at time.Time) load
	sidecar string // the name of its sidecar container, for the workloads that get one
}

var (
	postgres  = database{"postgres", daily, "pgbouncer"}
	mysql     = database{"mysql", daily, "exporter"}
	analytics = database{"clickhouse", bursts, "backup"}
	databases = []database{
		postgres, postgres, mysql, analytics, {"redis", growing, "sentinel"}, {"kafka", steady, "exporter"}, {"opensearch", restarts, "exporter"},
	}
	// tenants that come earlier get more services, because randomWorkload takes the lower of two random indexes.
	tenants = []string{
		"shop", "analytics", "payments", "logistics", "media", "staging", "identity", "games", "ads", "travel", "support", "research", "trial",
	}
	purposes = []string{
		"orders", "users", "events", "search", "billing", "sessions", "catalog", "audit", "reports", "stock", "prices", "ledger", "reviews",
		"metrics", "invoices", "profiles", "messages", "jobs", "accounts", "exports",
	}
	regions = []string{"eu", "us", "ap"}
)

// PinnedLabel marks a service that its platform refuses to resize.
const PinnedLabel = "pinned"

// SurgingService is the made-up service whose limits equal its requests, and which the demo gives a surge of load.
const SurgingService = "shop/checkout-postgres"

// load is the usage at one moment, as a share from 0 to 1 of the service's usual peak.
type load struct{ cpu, memory float64 }

// cpuShare and memoryShare are the shares of its requests that a service of the right size uses at its peak.
const cpuShare, memoryShare = 0.84, 0.82

// workload describes a made-up workload.
type workload struct {
	tenant, name            string
	database                database
	cores, gib, replicas    int64         // the size that fits
	cpuFactor, memoryFactor float64       // its requests, as multiples of cores and gib
	slack                   load          // the share of cores and gib that it never uses
	burstable               bool          // the memory limit is above the request
	guaranteed              bool          // the CPU limit equals the request
	growth                  float64       // by what share its memory usage has grown each day
	spikeAgo                time.Duration // when its memory usage was a third higher for half an hour; 0 is never
	data                    float64       // the size of its data on disk, as a multiple of gib; 0 picks one by the seed
	hotAgo                  time.Duration // how long ago it began to thrash, by reading more than its cache holds; 0 is never
	sidecar, pinned         bool          // it has a sidecar; it gets PinnedLabel
}

// examples are the first workloads of every fleet, so that a small one has them too.
var examples = []workload{
	{tenant: "shop", name: "reports-clickhouse", database: analytics, cores: 8, gib: 32, replicas: 2, cpuFactor: 1, memoryFactor: 1},
	{
		tenant: "shop", name: "orders-postgres", database: postgres, cores: 4, gib: 16, replicas: 3, cpuFactor: 1.5, memoryFactor: 0.8125,
		growth: 0.02, sidecar: true,
	},
	{tenant: "travel", name: "bookings-mysql", database: mysql, cores: 4, gib: 16, replicas: 2, cpuFactor: 2, memoryFactor: 2, pinned: true},
	{tenant: "trial", name: "events-postgres", database: postgres, cores: 2, gib: 4, replicas: 1, cpuFactor: 0.75, memoryFactor: 1},
	{
		tenant: "shop", name: "catalog-postgres", database: postgres, cores: 4, gib: 16, replicas: 2, cpuFactor: 1, memoryFactor: 1,
		slack: load{memory: 0.65}, data: 10, hotAgo: 20 * time.Hour,
	},
	{
		tenant: "shop", name: "checkout-postgres", database: postgres, cores: 2, gib: 8, replicas: 2, cpuFactor: 1, memoryFactor: 1,
		guaranteed: true,
	},
}

// MakeUp returns made-up services with the sizes that they had 8 days before now. The same seed makes the same fleet. About half
// of the workloads request too much, and a tenth too little CPU.
func MakeUp(count int, seed uint64, now time.Time) []Service {
	random := rand.New(rand.NewPCG(seed, 0))
	taken := map[string]int{}
	var services []Service
	for i := 0; len(services) < count; i++ {
		w := randomWorkload(random)
		if i < len(examples) {
			w = examples[i]
		}
		name := w.tenant + "/" + w.name
		taken[name]++
		if taken[name] > 1 {
			w.name = fmt.Sprintf("%s-%d", w.name, taken[name])
		}
		main := w.mainContainer(random.Uint64(), now)
		services = append(services, main)
		if w.sidecar && len(services) < count {
			services = append(services, w.sidecarOf(main, random.Uint64()))
		}
	}
	return services
}

func pick[T any](random *rand.Rand, from ...T) T { return from[random.IntN(len(from))] }

func randomWorkload(random *rand.Rand) workload {
	w := workload{
		tenant: tenants[min(random.IntN(len(tenants)), random.IntN(len(tenants)))], database: pick(random, databases...),
		cores: pick[int64](random, 1, 1, 2, 2, 2, 4, 4, 8), replicas: 1 + random.Int64N(3),
		cpuFactor: pick(random, 0.5, 1, 1, 1, 1, 1.5, 2, 2, 3, 4), burstable: random.IntN(3) == 0, sidecar: random.IntN(8) == 0,
	}
	w.name = pick(random, purposes...) + "-" + w.database.name + "-" + pick(random, regions...)
	w.gib = w.cores * pick[int64](random, 2, 4, 8)
	if w.cpuFactor > 1 {
		w.memoryFactor = pick(random, 1, 1.25, 1.5, 2)
		w.slack = load{cpu: 0.4 * random.Float64(), memory: 0.4 * random.Float64()}
	} else {
		w.memoryFactor = 1
		w.slack = load{cpu: 0.1 * random.Float64(), memory: 0.08 * random.Float64()}
	}
	if random.IntN(12) == 0 {
		w.spikeAgo = time.Duration(2+random.IntN(188)) * time.Hour // anywhere in the last 8 days, so some come before the first scale-down
	}
	return w
}

// mainContainer returns the service of the workload's database container. The seed decides all that is random about it.
func (w workload) mainContainer(seed uint64, now time.Time) Service {
	cores, bytes := float64(w.cores), float64(w.gib<<30)
	requests := size.Size{CPUMillis: int64(1000 * cores * w.cpuFactor), MemoryBytes: int64(bytes * w.memoryFactor), Replicas: w.replicas}
	limits := size.Limits{Known: true, CPUMillis: requests.CPUMillis * 3 / 2, MemoryBytes: requests.MemoryBytes}
	if w.guaranteed {
		limits.CPUMillis = requests.CPUMillis
	}
	if w.burstable {
		limits.MemoryBytes = requests.MemoryBytes * 3 / 2
	}
	// data is what the page cache would hold if it had room. hot is what a thrashing workload reads all the time, which is more than the
	// memory that fits. The seed is divided by 3 so that the choice is independent of the tier below.
	data, hot := bytes*cmp.Or(w.data, []float64{0.02, 0.05, 0.1, 0.2, 5}[seed/3%5]), 1.1*bytes
	cores, bytes = cores*(1-w.slack.cpu), bytes*(1-w.slack.memory)
	labels := map[string]string{"database": w.database.name, "tier": []string{"gold", "silver", "silver"}[seed%3]}
	if w.pinned {
		labels[PinnedLabel] = "true"
	}
	return Service{
		Name: w.tenant + "/" + w.name, Labels: labels, Size: requests, Limits: limits, Workload: w.container(w.database.name),
		Setting: w.database.settingOf(bytes),
		Demand: func(replica int, at time.Time) Use {
			load, ago := w.database.load(seed, at), max(0, now.Sub(at))
			if w.spikeAgo > 0 && (ago-w.spikeAgo).Abs() < 15*time.Minute {
				load.memory = 1.33
			}
			load.memory *= 1 - w.growth*ago.Hours()/24
			share := 1 - 0.04*float64(replica) // the first replica is the busiest
			jitter := noise(seed+uint64(replica), slot(at, 15*time.Second))
			use := Use{
				CPUCores:    cpuShare * cores * share * load.cpu * (1 - 0.12*jitter),
				MemoryBytes: memoryShare * bytes * share * load.memory * (1 - 0.015*jitter),
				CacheBytes:  data,
			}
			if ago < w.hotAgo {
				use.HotBytes = hot
			}
			return use
		},
	}
}

// settingOf returns the configured cache size of a database that uses up to so much memory, or zero if its kind has no such setting.
func (d database) settingOf(bytes float64) recommender.Setting {
	name := map[string]string{"postgres": "shared_buffers", "mysql": "innodb_buffer_pool_size"}[d.name]
	if name == "" {
		return recommender.Setting{}
	}
	// The cache is 60 % of the peak usage, rounded down to 128 MiB. FloorBytes adds a tenth for what the database needs beside it.
	setting := int64(0.6*memoryShare*bytes) >> 27 << 27
	return recommender.Setting{Engine: d.name, Name: name, Bytes: setting, FloorBytes: setting + setting/10, Mode: recommender.SettingFixed}
}

func (w workload) sidecarOf(main Service, seed uint64) Service {
	return Service{
		Name: main.Name + ":" + w.database.sidecar, Labels: main.Labels, Workload: w.container(w.database.sidecar),
		Size:   size.Size{CPUMillis: 200, MemoryBytes: 128 << 20, Replicas: w.replicas},
		Limits: size.Limits{Known: true, CPUMillis: 500, MemoryBytes: 256 << 20},
		Demand: func(_ int, at time.Time) Use {
			load := daily(seed, at)
			return Use{CPUCores: 0.15 * load.cpu, MemoryBytes: (100 << 20) * load.memory}
		},
	}
}

func (w workload) container(name string) *tidemarkv1.Workload {
	return &tidemarkv1.Workload{Namespace: w.tenant, Kind: "StatefulSet", Name: w.name, Container: name}
}

// steady hardly changes.
func steady(seed uint64, at time.Time) load {
	return load{cpu: 0.9 + 0.1*noise(seed, slot(at, 30*time.Minute)), memory: 1}
}

// daily is a wave of 24 hours with its peak at some hour from 8 to 20 UTC.
func daily(seed uint64, at time.Time) load {
	hour := float64(at.Unix()%86400)/3600 - 8 - 12*noise(seed, 0)
	wave := (1 + math.Cos(2*math.Pi*hour/24)) / 2
	busy := 0.85 + 0.15*noise(seed, slot(at, time.Hour))
	return load{cpu: 0.25 + 0.75*wave*busy, memory: 0.8 + 0.2*wave}
}

// growing holds more and more data, until old data is removed every 20 days.
func growing(seed uint64, at time.Time) load {
	const cycle = 20 * 86400
	data := float64((uint64(at.Unix())+mix(seed)%cycle)%cycle) / cycle
	return load{cpu: daily(seed, at).cpu, memory: 0.85 + 0.15*data}
}

// bursts is quiet, with 20 busy minutes in every second hour or so.
func bursts(seed uint64, at time.Time) load {
	hour := slot(at, time.Hour)
	begin := int64(2400 * noise(seed, hour))
	into := at.Unix()%3600 - begin
	if noise(seed+1, hour) < 0.5 || into < 0 || into > 1200 {
		return load{cpu: 0.2, memory: 0.5}
	}
	height := 0.8 + 0.2*noise(seed+2, hour)
	return load{cpu: height, memory: height}
}

// restarts loses its memory every two days and fills it again within an hour.
func restarts(seed uint64, at time.Time) load {
	const period = 2 * 86400
	since := float64((uint64(at.Unix()) + mix(seed)%period) % period)
	return load{cpu: 0.9 + 0.1*noise(seed, slot(at, 30*time.Minute)), memory: min(1, 0.3+0.7*since/3600)}
}

// slot numbers the intervals of some length since 1970, and returns the one that a time is in. Noise for that number is constant during the
// interval.
func slot(at time.Time, length time.Duration) uint64 {
	return uint64(at.Unix()) / uint64(length/time.Second)
}

// noise returns a number from 0 to 1 that looks random and only depends on its arguments, so that any moment can be asked for.
func noise(seed, n uint64) float64 {
	return float64(mix(mix(seed)+n)>>11) / (1 << 53)
}

// mix is the finaliser of SplitMix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
