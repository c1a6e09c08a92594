package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/recommender/labelname"
)

// autoscalersResult has the CPU time of a steady sweep for each service, of the server and the engine together.
type autoscalersResult struct {
	Services int     `json:"services"`
	Without  float64 `json:"cpu_ms_without_hpa"`
	With     float64 `json:"cpu_ms_with_hpa"`
	Ratio    float64 `json:"ratio"`
}

// measureAutoscalers sweeps one fleet, in turn without and with an HPA on the CPU of every service.
func measureAutoscalers(program string, services int) (r autoscalersResult, err error) {
	ctx := context.Background()
	b, err := testbed.New(ctx, program)
	if err != nil {
		return r, err
	}
	defer b.Close()
	log.Printf("%d services: writing 8 days of history", services)
	if err := b.Fill(ctx, services); err != nil {
		return r, err
	}
	for _, sql := range []string{
		"INSERT INTO service_cpu_peaks SELECT service, slot, toUInt32(cpu_millis * (1 + rand() % 30 / 100)), false FROM service_usage",
		"OPTIMIZE TABLE service_cpu_peaks FINAL",
	} {
		if err := b.SQL.Exec(ctx, sql); err != nil {
			return r, err
		}
	}
	client, err := tidemark.NewClient(b.Server, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		return r, err
	}
	defer client.Close()
	server := b.Start("server", "--listen", b.Server, "--http-listen", "")
	for status.Code(testbed.Sweep(ctx, client, services)) == codes.Unavailable { // The server is loading its state.
		time.Sleep(100 * time.Millisecond)
	}
	withHPA := fmt.Sprintf("map('%s', 'web', '%s', 'cpu', '%s', 'cpu-percent=50', '%s', '2', '%s', '20', '%s', '1')", labelname.Autoscaler,
		labelname.AutoscaledBy, labelname.AutoscalerTargets, labelname.AutoscalerMin, labelname.AutoscalerMax, labelname.AutoscalerNeeds)
	const turns = 3
	for range turns {
		for labels, total := range map[string]*float64{"map()": &r.Without, withHPA: &r.With} {
			err := b.SQL.Exec(ctx, `INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, labels, updated_at)
				SELECT service, any(cpu_millis), any(memory_bytes), 2, `+labels+`, now64(3) FROM service_allocations GROUP BY service`)
			if err != nil {
				return r, err
			}
			seconds, err := steadySweepCPU(ctx, client, services, server.PID(), b.Engine.PID())
			if err != nil {
				return r, err
			}
			*total += 1000 * seconds / float64(turns*services)
		}
	}
	r.Services, r.Ratio = services, r.With/r.Without
	return r, nil
}

// steadySweepCPU returns the CPU seconds that some processes take for the second of two sweeps.
func steadySweepCPU(ctx context.Context, client *tidemark.Client, services int, processes ...int) (float64, error) {
	var after [2]float64
	for i := range after {
		if err := testbed.Sweep(ctx, client, services); err != nil {
			return 0, err
		}
		for _, pid := range processes {
			usage, err := testbed.UsageOf(pid)
			if err != nil {
				return 0, err
			}
			after[i] += usage.CPUSeconds
		}
	}
	return after[1] - after[0], nil
}
