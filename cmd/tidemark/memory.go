package main

import (
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// This file tunes Go's garbage collector for Tidemark's own processes.

// These are the shares of a container's memory limit that Go's heap may take before garbage is collected more often. heapShareBesideEngine
// is for a process that also runs the embedded ClickHouse, whose memory is outside Go's heap. ClickHouse reads the container's limit by
// itself, and refuses queries that would exceed it.
const (
	heapShare             = 0.85
	heapShareBesideEngine = 0.45
)

// These are the values of GOGC for collectSooner. The server makes more garbage than an agent, which only applies its recommendations.
const (
	serverGCPercent = 50
	agentGCPercent  = 33
)

// limitHeap ties Go's soft memory limit to that of the container, unless GOMEMLIMIT sets one. Otherwise the heap grows to twice what
// is in use, whatever the container may have.
func limitHeap(share float64) {
	if limit, err := memlimit.FromCgroup(); err == nil && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(share * float64(limit)))
	}
}

// collectSooner lets the heap grow by a percentage of what is in use before garbage is collected, unless GOGC sets one. It is for the
// programs whose heap is mostly a cache of the cluster. They make little garbage, so Go's default of 100 costs memory and saves little CPU.
func collectSooner(percent int) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(percent)
	}
}
