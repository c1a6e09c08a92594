package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// idleMeasurement is what `tidemark up` and ClickHouse do without any service.
type idleMeasurement struct {
	Cores      float64 `json:"cores"`
	Statements float64 `json:"statements_per_minute"`
}

func mustMeasureIdle(program string, duration time.Duration) idleMeasurement {
	const longestPoll = 5 * time.Minute
	m, err := measureIdle(context.Background(), program, min(duration, longestPoll))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("Without services, %s takes %.3f cores and runs %.0f statements a minute.\n", program, m.Cores, m.Statements)
	return m
}

func measureIdle(ctx context.Context, program string, duration time.Duration) (m idleMeasurement, err error) {
	bed, err := testbed.New(ctx, program)
	if err != nil {
		return m, err
	}
	defer bed.Close()
	up := bed.Start("up", "--listen", bed.Server, "--http-listen", bed.HTTP)
	count := func() (cpuSeconds float64, statements uint64, err error) {
		for _, p := range []*process.Process{bed.Engine, up} {
			usage, err := testbed.UsageOf(p.PID())
			if err != nil {
				return 0, 0, fmt.Errorf("%w\n%s", err, bed.LastLines())
			}
			cpuSeconds += usage.CPUSeconds
		}
		err = bed.SQL.QueryRow(ctx, "SELECT sum(value) FROM system.events WHERE event IN ('SelectQuery', 'InsertQuery')").Scan(&statements)
		return cpuSeconds, statements, err
	}
	time.Sleep(40 * time.Second) // until each poll has run once
	cpuBefore, statementsBefore, err := count()
	if err != nil {
		return m, err
	}
	time.Sleep(duration)
	cpu, statements, err := count()
	const ownStatements = 1
	return idleMeasurement{(cpu - cpuBefore) / duration.Seconds(), float64(statements-statementsBefore-ownStatements) / duration.Minutes()}, err
}
