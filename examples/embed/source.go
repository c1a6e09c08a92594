package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"time"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// selfSource reports this process as a service. It needs only the API, so it could also run on another machine.
type selfSource struct {
	server tidemarkv1.IngestServiceClient
}

// report sends what the service has, and what it uses.
func (s selfSource) report(ctx context.Context) error {
	const service = "example/self"
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	sizes, err := s.server.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{
		{Service: service, Size: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1 << 30, Replicas: 1}},
	}})
	if err != nil {
		return err
	}

	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	samples, err := s.server.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
		{Service: service, Replica: "self-0", Metric: "memory_resident_bytes", Value: float64(memory.Sys - memory.HeapReleased)},
	}})
	if err != nil {
		return err
	}

	// A call succeeds even if some of its items are invalid.
	if rejected := slices.Concat(sizes.GetRejections(), samples.GetRejections()); len(rejected) > 0 {
		return fmt.Errorf("rejected: %s", rejected[0].GetMessage())
	}
	return nil
}
