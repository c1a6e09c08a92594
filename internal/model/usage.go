package model

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// Sample is one measurement of one replica.
type Sample struct {
	Service string
	Replica string
	Metric  string // such as MetricCPU
	Time    time.Time
	Value   float64
}

// The metrics that usage and signals are made of.
const (
	MetricCPU             = "cpu_usage_cores"
	MetricThrottled       = "cpu_throttled_seconds"     // since the last sample
	MetricStarting        = "replica_starting"          // 1 while the replica is younger than recommender.StartTime
	MetricMemory          = "memory_resident_bytes"     // what cannot be given back
	MetricMemoryQueryPeak = "memory_query_peak_bytes"   // highest since the last sample
	MetricMemoryKill      = "memory_kill_bytes"         // what the replica had when it was killed for lack of memory
	MetricMemoryRefusal   = "memory_refusal_bytes"      // what the replica had when it refused requests for lack of memory
	MetricMemoryNearLimit = "memory_near_limit_bytes"   // the limit that the replica's rising usage is about to reach
	MetricMemoryEviction  = "memory_eviction"           // the usage above its request for which its node evicted the replica, or 1
	MetricPageCache       = "memory_page_cache_bytes"   // what the kernel can take back; a sample holds for up to an hour
	MetricMemoryPressure  = "memory_pressure_bytes"     // the limit at which the replica has been thrashing for about a minute
	MetricDiskReads       = "disk_reads_per_cpu_second" // in that minute; it has the time of the MetricMemoryPressure
	MetricCrash           = "replica_crash"             // 1 when the replica failed, for any reason but an OOM kill
)

// SampleToAPI returns the message for a sample.
func SampleToAPI(s Sample) *tidemarkv1.Sample {
	return &tidemarkv1.Sample{Service: s.Service, Replica: s.Replica, Metric: s.Metric, SampleTime: timestamppb.New(s.Time), Value: s.Value}
}

// SampleFromAPI returns the sample in a message. One without a time is from now.
func SampleFromAPI(s *tidemarkv1.Sample, now time.Time) Sample {
	sample := Sample{Service: s.GetService(), Replica: s.GetReplica(), Metric: s.GetMetric(), Time: now, Value: s.GetValue()}
	if s.GetSampleTime() != nil {
		sample.Time = s.GetSampleTime().AsTime()
	}
	return sample
}

// SlotToAPI returns the message for ten minutes of a service's usage.
func SlotToAPI(service string, s recommender.Slot) *tidemarkv1.UsageSlot {
	message := &tidemarkv1.UsageSlot{
		Service: service, StartTime: timestamppb.New(time.Unix(s.Start, 0)), Starting: s.Starting,
		CpuMillis: int32(s.CPUMillis), CpuTotalMillis: s.CPUTotalMillis, CpuReplicas: s.CPUReplicas, CpuPeakMillis: int32(s.CPUPeakMillis),
		MemoryBytes: s.MemoryBytes, MemoryReplicas: s.MemoryReplicas,
	}
	if s.ThrottlingKnown {
		message.CpuThrottledSeconds = &s.ThrottledSeconds
	}
	if s.CacheKnown {
		message.PageCacheBytes = &s.CacheBytes
	}
	return message
}

// SlotFromAPI returns the usage in a message.
func SlotFromAPI(s *tidemarkv1.UsageSlot) recommender.Slot {
	return recommender.Slot{
		Start: s.GetStartTime().GetSeconds(), Starting: s.GetStarting(),
		CPUMillis: int64(s.GetCpuMillis()), CPUTotalMillis: s.GetCpuTotalMillis(), CPUReplicas: s.GetCpuReplicas(), CPUPeakMillis: int64(s.GetCpuPeakMillis()),
		ThrottledSeconds: s.GetCpuThrottledSeconds(), ThrottlingKnown: s.CpuThrottledSeconds != nil,
		MemoryBytes: s.GetMemoryBytes(), MemoryReplicas: s.GetMemoryReplicas(),
		CacheBytes: s.GetPageCacheBytes(), CacheKnown: s.PageCacheBytes != nil,
	}
}
