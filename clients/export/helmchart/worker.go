package helmchart

import (
	"encoding/gob"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"syscall"
	"time"
)

// This file is the worker: the second process of this executable, in which the templates of charts run. A Renderer sends it requests over a
// pipe. The worker exits if a chart takes too much time or memory, because Go cannot stop a running template in any other way.

// workerVariable is set in the environment of the process that renders.
const workerVariable = "TIDEMARK_INTERNAL_CHART_WORKER"

// These limit the rendering of one release. The limit on time counts CPU time, so that a busy machine gives the same result.
const (
	maxCPUTime     = 5 * time.Second
	maxMemory      = 256 << 20
	maxStack       = 64 << 20
	maxOutputBytes = 16 << 20
)

// These exit codes tell the Renderer which limit was reached.
const (
	exitOutOfTime   = 10
	exitOutOfMemory = 11
)

// init turns the process into the worker before main runs, so that every executable with this package can be one. If main had to call the
// worker, a test binary that forgot the call would run its tests instead, and so start itself again without end.
func init() {
	if os.Getenv(workerVariable) != "" {
		serve()
		os.Exit(0)
	}
}

// serve answers requests until the other process closes a pipe.
func serve() {
	debug.SetMaxStack(maxStack)
	// Collect garbage less often than by default, for speed. The soft limit below still bounds the heap.
	debug.SetGCPercent(400)
	debug.SetMemoryLimit(maxMemory * 3 / 4) // Garbage alone must not reach the limit.
	requests, results := gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)
	for {
		var q Request
		if err := requests.Decode(&q); err != nil {
			return
		}
		if err := results.Encode(renderWithinLimits(&q)); err != nil {
			return
		}
	}
}

// renderWithinLimits renders a release, and ends the process if that takes too much memory or CPU time.
func renderWithinLimits(q *Request) *Result {
	deadline := cpuTime() + maxCPUTime
	done := make(chan *Result)
	go func() { done <- render(q) }()
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	for {
		select {
		case result := <-done:
			return result
		case <-ticker.C:
		}
		metrics.Read(heap)
		if heap[0].Value.Uint64() > maxMemory {
			os.Exit(exitOutOfMemory)
		}
		if cpuTime() > deadline {
			os.Exit(exitOutOfTime)
		}
	}
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // It fails only for wrong arguments.
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
