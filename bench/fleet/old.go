package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

const (
	youngDays = 8
	// chartLimit is the memory limit of the chart's server, which includes the embedded ClickHouse.
	chartLimit = 2 << 30
	// mostBytes is the memory at which a run is given up, so that it does not take the machine down.
	mostBytes = 8 << 30
)

// agedSetup is one run: a program and a fleet of some age.
type agedSetup struct {
	program        string
	isRelease      bool
	services, days int
	timeout        time.Duration // of the start and both sweeps
}

// agedMeasurement is what the engine and the server together take for a fleet of some age.
type agedMeasurement struct {
	Services     int     `json:"services"`
	Days         int     `json:"days"`
	SizeRows     uint64  `json:"size_rows"`
	DiskBytes    uint64  `json:"disk_bytes"` // without samples
	StartSeconds float64 `json:"start_s"`    // of the server, until it is ready
	// The CPU time for each service, in the sweep with which a server begins and in the next one.
	FirstSweepMillis float64 `json:"first_sweep_ms"`
	SweepMillis      float64 `json:"sweep_ms"`
	PeakBytes        int64   `json:"peak_bytes"` // anonymous, which is what a container is killed for
	Undone           string  `json:"undone,omitempty"`
}

func mustMeasureAged(s agedSetup) agedMeasurement {
	log.Printf("%s with %d services that are %d days old", s.program, s.services, s.days)
	m, err := measureAged(context.Background(), s)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("\n%d services, %d days, %d sizes, %d MB on disk: ready in %.1f s, %.2f ms a service in the first sweep and %.2f ms in the next, %d MiB. %s\n\n",
		m.Services, m.Days, m.SizeRows, m.DiskBytes/1e6, m.StartSeconds, m.FirstSweepMillis, m.SweepMillis, m.PeakBytes>>20, m.Undone)
	return m
}

// measureAged writes the past of a fleet, starts a server on it, and lets that make two sweeps.
func measureAged(ctx context.Context, s agedSetup) (m agedMeasurement, err error) {
	bed, err := testbed.New(ctx, s.program)
	if err != nil {
		return m, err
	}
	defer bed.Close()
	m = agedMeasurement{Services: s.services, Days: s.days}
	if err := writePast(ctx, bed, s); err != nil {
		return m, fmt.Errorf("write the past: %w", err)
	}
	const sql = "SELECT sumIf(rows, table = 'service_allocations'), sum(bytes_on_disk) FROM system.parts WHERE active AND database = 'tidemark'"
	if err := errors.Join(bed.SQL.QueryRow(ctx, sql).Scan(&m.SizeRows, &m.DiskBytes), bed.RestartEngine(ctx)); err != nil {
		return m, err
	}
	policy := bed.Path("policy.yaml")
	if err := os.WriteFile(policy, []byte("defaults: {rule: burstable}\n"), 0o600); err != nil {
		return m, err
	}

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	defer time.AfterFunc(s.timeout, func() { stop(fmt.Errorf("it did not finish within %s", s.timeout)) }).Stop()
	processes := []*process.Process{bed.Engine, bed.Start("server", "--listen", bed.Server, "--http-listen", bed.HTTP, "--policy", policy)}
	var peak atomic.Int64
	go func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			if peak.Store(max(peak.Load(), usageOfAll(processes).AnonymousBytes)); peak.Load() > mostBytes {
				stop(fmt.Errorf("it took more than %d GiB", mostBytes>>30))
			}
		}
	}()
	err = m.sweep(ctx, bed, processes)
	m.PeakBytes = peak.Load()
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil && s.isRelease {
		m.Undone, err = err.Error(), nil
	} else if err != nil {
		log.Print(bed.LastLines())
	}
	return m, err
}

// sweep measures the start of the server and two sweeps.
func (m *agedMeasurement) sweep(ctx context.Context, bed *testbed.Testbed, processes []*process.Process) error {
	began := time.Now()
	for !isReady(ctx, bed.HTTP) && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	m.StartSeconds = time.Since(began).Seconds()
	client, err := tidemark.NewClient(bed.Server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer client.Close()
	for _, sweep := range []struct {
		millis *float64
		run    func(context.Context, *tidemark.Client, int) error
	}{{&m.FirstSweepMillis, testbed.AwaitSweep}, {&m.SweepMillis, testbed.Sweep}} {
		before := usageOfAll(processes)
		if err := sweep.run(ctx, client, m.Services); err != nil {
			return err
		}
		*sweep.millis = 1000 * (usageOfAll(processes).CPUSeconds - before.CPUSeconds) / float64(m.Services)
	}
	evaluated := 0
	for r, err := range client.Recommendations(ctx, nil) {
		if err != nil {
			return err
		}
		if r.GetDataTime() != nil && r.GetNeed().GetCpuMillis() > 0 {
			evaluated++
		}
	}
	if evaluated < m.Services {
		return fmt.Errorf("only %d of %d services were evaluated", evaluated, m.Services)
	}
	return nil
}

func isReady(ctx context.Context, address string) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/readyz", nil)
	if err != nil {
		return false
	}
	response, err := http.DefaultClient.Do(request)
	return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
}

// usageOfAll leaves out processes that have ended. The sweep then fails.
func usageOfAll(processes []*process.Process) (sum testbed.Usage) {
	for _, p := range processes {
		usage, _ := testbed.UsageOf(p.PID())
		sum.CPUSeconds, sum.AnonymousBytes = sum.CPUSeconds+usage.CPUSeconds, sum.AnonymousBytes+usage.AnonymousBytes
	}
	return sum
}
