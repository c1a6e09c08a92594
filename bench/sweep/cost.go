package main

import (
	"context"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// This file measures the CPU time of a sweep, which depends less on the other work of the machine than its duration does.

const maxCPUOverRelease = 1.2

// statusInterval is how often a server is asked whether its sweep has ended. Each answer walks through all services. Frequent questions
// would add about as much CPU time to both programs, above all on a busy machine, and so hide a part of the difference.
const statusInterval = time.Second

// sweepCost is the CPU time of a sweep for each service, in milliseconds.
type sweepCost struct {
	Server float64 `json:"server_cpu_ms"`
	Engine float64 `json:"engine_cpu_ms"`
}

func (c sweepCost) total() float64 { return c.Server + c.Engine }

// releaseResult compares the steady sweeps of two programs.
type releaseResult struct {
	Services       int       `json:"services"`
	Build          sweepCost `json:"build"`
	Release        sweepCost `json:"release"`
	CPUOverRelease float64   `json:"cpu_over_release"`
}

// compareWithRelease gives each program an engine with the same fleet, and lets them sweep in turn.
func compareWithRelease(program, release string, services int) (r releaseResult, err error) {
	ctx := context.Background()
	ofBuild, err := startFleet(ctx, program, services)
	if err != nil {
		return r, err
	}
	defer ofBuild.close()
	ofRelease, err := startFleet(ctx, release, services)
	if err != nil {
		return r, err
	}
	defer ofRelease.close()
	const turns = 5
	for range turns {
		for f, mean := range map[*fleet]*sweepCost{ofBuild: &r.Build, ofRelease: &r.Release} {
			cost, err := f.steadySweep(ctx)
			if err != nil {
				return r, err
			}
			mean.Server, mean.Engine = mean.Server+cost.Server/turns, mean.Engine+cost.Engine/turns
		}
	}
	r.Services, r.CPUOverRelease = services, r.Build.total()/r.Release.total()
	return r, nil
}

// fleet is a server whose services have 8 days of history.
type fleet struct {
	*testbed.Testbed
	services int
	server   *process.Process
	client   *tidemark.Client
}

// startFleet returns when the server has evaluated each service once.
func startFleet(ctx context.Context, program string, services int) (*fleet, error) {
	b, err := testbed.New(ctx, program)
	if err != nil {
		return nil, err
	}
	log.Printf("%d services: writing 8 days of history for %s", services, program)
	if err := b.Fill(ctx, services); err != nil {
		b.Close()
		return nil, err
	}
	client, err := tidemark.NewClient(b.Server, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		b.Close()
		return nil, err
	}
	server := b.Start("server", "--listen", b.Server, "--http-listen", "")
	for status.Code(testbed.Sweep(ctx, client, services)) == codes.Unavailable { // The server is loading its state.
		time.Sleep(100 * time.Millisecond)
	}
	return &fleet{Testbed: b, services: services, server: server, client: client}, nil
}

func (f *fleet) close() {
	f.client.Close()
	f.Close()
}

// steadySweep returns the cost of the second of two sweeps, in which little changes.
func (f *fleet) steadySweep(ctx context.Context) (sweepCost, error) {
	before, err := f.sweep(ctx)
	if err != nil {
		return sweepCost{}, err
	}
	after, err := f.sweep(ctx)
	return sweepCost{Server: after.Server - before.Server, Engine: after.Engine - before.Engine}, err
}

// sweep evaluates each service, and returns the cost since the processes have started.
func (f *fleet) sweep(ctx context.Context) (cost sweepCost, err error) {
	if err := testbed.StartSweep(ctx, f.client, f.services); err != nil {
		return cost, err
	}
	if err := testbed.AwaitEmptyQueue(ctx, f.client, statusInterval); err != nil {
		return cost, err
	}
	for pid, milliseconds := range map[int]*float64{f.server.PID(): &cost.Server, f.Engine.PID(): &cost.Engine} {
		usage, err := testbed.UsageOf(pid)
		if err != nil {
			return cost, err
		}
		*milliseconds = 1000 * usage.CPUSeconds / float64(f.services)
	}
	return cost, nil
}
