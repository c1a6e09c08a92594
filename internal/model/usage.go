package model

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
)

// Sample is one measurement of one replica of a service, which is one container of a workload.
type Sample struct {
	Service string
	Replica string
	Metric  string // such as MetricCPU
	Time    time.Time
	Value   float64
}

// SampleToAPI returns the message for a sample.
func SampleToAPI(s Sample) *tidemarkv1.Sample {
	return &tidemarkv1.Sample{Service: s.Service, Replica: s.Replica, Metric: s.Metric, SampleTime: timestamppb.New(s.Time), Value: s.Value}
}

// SampleFromAPI returns the sample in a message. One without a time is from now.
func SampleFromAPI(s *tidemarkv1.Sample, now time.Time) Sample {
	return Sample{Service: s.GetService(), Replica: s.GetReplica(), Metric: s.GetMetric(), Time: TimeFromAPI(s.GetSampleTime(), now), Value: s.GetValue()}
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
