package main

import (
	"context"
	"fmt"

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
	f, err := startFleet(ctx, program, services)
	if err != nil {
		return r, err
	}
	defer f.close()
	withHPA := fmt.Sprintf("map('%s', 'web', '%s', 'cpu', '%s', 'cpu-percent=50', '%s', '2', '%s', '20', '%s', '1')", labelname.Autoscaler,
		labelname.AutoscaledBy, labelname.AutoscalerTargets, labelname.AutoscalerMin, labelname.AutoscalerMax, labelname.AutoscalerNeeds)
	const turns = 3
	for range turns {
		for labels, total := range map[string]*float64{"map()": &r.Without, withHPA: &r.With} {
			err := f.SQL.Exec(ctx, `INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, labels, updated_at)
				SELECT service, any(cpu_millis), any(memory_bytes), 2, `+labels+`, now64(3) FROM service_allocations GROUP BY service`)
			if err != nil {
				return r, err
			}
			cost, err := f.steadySweep(ctx)
			if err != nil {
				return r, err
			}
			*total += cost.total() / turns
		}
	}
	r.Services, r.Ratio = services, r.With/r.Without
	return r, nil
}
