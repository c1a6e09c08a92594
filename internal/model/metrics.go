package model

import "github.com/tidemark-project/tidemark/recommender"

// This file lists the metrics that sources, the components that collect usage, write for each replica of a service (one container of a
// workload). Most metrics measure usage. The others report that something went wrong, such as an OOM kill. Those are called signals if the
// server computes a new recommendation for the service as soon as one arrives.

// The names of the metrics. Each has a row in Metrics.
const (
	MetricCPU             = "cpu_usage_cores"
	MetricThrottled       = "cpu_throttled_seconds"     // of wall time, since the last sample
	MetricCPUPressure     = "cpu_pressure"              // the share of the time spent waiting for CPU; no size depends on it
	MetricStarting        = "replica_starting"          // 1 while the replica is younger than recommender.StartTime
	MetricMemory          = "memory_resident_bytes"     // the memory that the kernel cannot reclaim
	MetricMemoryQueryPeak = "memory_query_peak_bytes"   // highest since the last sample
	MetricMemoryKill      = "memory_kill_bytes"         // the memory that the replica had when it was OOM-killed
	MetricMemoryRefusal   = "memory_refusal_bytes"      // the memory that the replica had when it refused work for lack of more
	MetricMemoryNearLimit = "memory_near_limit_bytes"   // the limit that the replica's rising usage is about to reach
	MetricMemoryEviction  = "memory_eviction"           // the usage above its request for which its node evicted the replica, or 1
	MetricPageCache       = "memory_page_cache_bytes"   // the memory that the kernel can reclaim; a sample counts for up to an hour
	MetricMemoryPressure  = "memory_pressure_bytes"     // the limit at which the replica has been thrashing for about a minute
	MetricDiskReads       = "disk_reads_per_cpu_second" // in the minute of a MetricMemoryPressure, and with the same timestamp
	MetricDirectReads     = "direct_reads_percent"      // the share of the time lost to reads that bypass the page cache
	MetricCrash           = "replica_crash"             // 1 when the replica failed, for any reason but an OOM kill

	// These four report that a replica is short of CPU. Each comment says when the metric is written, and then what its value is.
	MetricCPUNearLimit = "cpu_near_limit_cores" // it uses over 90 % of its limit; the usage
	MetricCPUThrottled = "cpu_throttled_cores"  // it uses over 80 % of its limit, and is throttled for a quarter of the time; the limit
	MetricCPUSaturated = "cpu_saturated_cores"  // like MetricCPUThrottled, but for more than half of the time; the limit
	MetricCPUStarved   = "cpu_starved_cores"    // it uses more than its request, and mostly waits for CPU without throttling; the request

	// A source that writes only the usage of a service cannot set labels to say which data is missing. It writes these metrics with the
	// value 1 instead, several times a day.
	MetricSharedUnknown     = "shared_memory_unknown"  // the page cache includes shared memory
	MetricThrottlingUnknown = "cpu_throttling_unknown" // the replica has a CPU limit, and its throttling is not measured
)

// UnknownCause is the value of a MetricCrash that may have been an OOM kill. 137 is the exit code after an OOM kill, but also after any
// other SIGKILL.
const UnknownCause = 137

// Metric describes a kind of sample.
type Metric struct {
	Name string
	// Signal says that a sample above 0 has its service evaluated at once. Other samples may wait to be stored in a batch.
	Signal bool
	// Incident is the kind of incident, such as a crash or throttling, that a sample stands for in the recommender. It is nil for the other
	// metrics.
	Incident *recommender.IncidentKind
}

// Metrics lists all built-in metrics. Users can add further signals with `schema apply --signal`. Tests check that the database's views,
// the manual and the web console agree with this list.
var Metrics = []Metric{
	{Name: MetricCPU},
	{Name: MetricThrottled},
	{Name: MetricCPUPressure},
	{Name: MetricStarting},
	{Name: MetricMemory},
	{Name: MetricMemoryQueryPeak},
	{Name: MetricPageCache},
	{Name: MetricDiskReads},
	{Name: MetricSharedUnknown, Incident: new(recommender.IncidentSharedUnknown)},
	{Name: MetricThrottlingUnknown, Incident: new(recommender.IncidentThrottlingUnknown)},
	{Name: MetricDirectReads, Signal: true, Incident: new(recommender.IncidentDirectReads)},
	{Name: MetricMemoryKill, Signal: true},
	{Name: MetricMemoryRefusal, Signal: true},
	{Name: MetricMemoryNearLimit, Signal: true},
	{Name: MetricMemoryEviction, Signal: true, Incident: new(recommender.IncidentEviction)},
	{Name: MetricMemoryPressure, Signal: true, Incident: new(recommender.IncidentThrashing)},
	{Name: MetricCrash, Signal: true, Incident: new(recommender.IncidentCrash)},
	{Name: MetricCPUNearLimit, Signal: true, Incident: new(recommender.IncidentNearCPULimit)},
	{Name: MetricCPUThrottled, Signal: true, Incident: new(recommender.IncidentThrottled)},
	{Name: MetricCPUSaturated, Signal: true, Incident: new(recommender.IncidentSaturated)},
	{Name: MetricCPUStarved, Signal: true, Incident: new(recommender.IncidentStarved)},
}

// IsSurge reports whether the metric is a shortage of CPU, with a value in cores. A surge of load hits many services at once, so the server
// handles such signals after the others, such as OOM kills.
func (m Metric) IsSurge() bool { return m.Incident != nil && m.Incident.IsCPU() }

// MetricOf returns the name of the metric that reports a kind of incident.
func MetricOf(kind recommender.IncidentKind) string {
	for _, metric := range Metrics {
		if metric.Incident != nil && *metric.Incident == kind {
			return metric.Name
		}
	}
	return ""
}

// FindMetric returns the description of a metric, or the zero Metric and false if it is unknown.
func FindMetric(name string) (Metric, bool) {
	for _, metric := range Metrics {
		if metric.Name == name {
			return metric, true
		}
	}
	return Metric{}, false
}

// MetricNames returns the names of all Metrics.
func MetricNames() (names []string) {
	for _, metric := range Metrics {
		names = append(names, metric.Name)
	}
	return names
}
