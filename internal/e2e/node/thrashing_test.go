//go:build linux

package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (d *database) upWithAgent() {
	d.upWithPolicy("", append(d.sourceFlags(), "--kubernetes")...)
	d.startAgent()
}

// runUntil repeats a load until a condition holds, and returns the last result.
func (d *database) runUntil(load func() throughput, what string, condition func(throughput) bool) (last throughput) {
	d.t.Helper()
	for begin := time.Now(); ; {
		last = load()
		d.t.Logf("%s: limits %v: %s", time.Now().Format(time.TimeOnly), d.limits(), last)
		if condition(last) {
			return last
		}
		require.Less(d.t, time.Since(begin), 2*patience, "gave up waiting until %s", what)
	}
}

// runUnraised repeats a load for long enough that the source has judged it twice, and requires that nothing is raised or named.
func (d *database) runUnraised(what string, load func() throughput) {
	begin := time.Now()
	last := d.runUntil(load, "it has been judged", func(throughput) bool { return time.Since(begin) > 2*time.Minute })
	d.t.Logf("measured: %s: %s", what, last)
	require.Len(d.t, d.limits(), 1, what)
	require.Empty(d.t, d.problem(""), what)
}

func skewedWritesAreRaisedWhileThatHelps(t *testing.T, d *database) {
	d.upWithAgent()
	d.createDurablePostgres(128)
	load, begin := func() throughput { return d.bench(skewedWrites) }, time.Now()
	var worst throughput
	d.runUntil(load, "it is raised", func(now throughput) bool {
		if len(d.limits()) == 1 {
			worst = now
		}
		return len(d.limits()) > 1
	})
	best := d.runUntil(load, "it reads a fifth as much", func(now throughput) bool { return now.readsPerQuery <= worst.readsPerQuery/5 })
	measured(t, fmt.Sprintf("load (%s) to limits %v (%s)", worst, d.limits(), best), time.Since(begin), 2*patience)
}

func healthyDatabaseIsNotRaised(_ *testing.T, d *database) {
	const limit = 256
	d.upWithAgent()
	d.createPostgres(limit)
	d.fillCache(limit)
	d.runUnraised("a hot set that warms up", func() throughput { return d.bench(transaction(50, uniform(100))) })
	d.runUnraised("a hit rate of 99 %", func() throughput { return d.bench(longTail) })
}

func mappedFileIsRaised(t *testing.T, d *database) {
	d.upWithAgent()
	d.createReader(128, "map", 176, 4)
	worst := d.runUntil(d.watchReader, "it is raised", func(throughput) bool { return len(d.limits()) > 1 })
	best := d.runUntil(d.watchReader, "it hardly reads", func(now throughput) bool { return now.readsPerQuery < 0.02 })
	t.Logf("measured: %s to limits %v (%s)", worst, d.limits(), best)
}

func smallPoolUnderDirectIOIsNamed(t *testing.T, d *database) {
	d.upWithAgent()
	d.createMariaDB(512, "--innodb-buffer-pool-size=32M")
	begin := time.Now()
	d.runUntil(d.lookUpRows, "status names it", func(throughput) bool { return d.problem("`innodb_buffer_pool_size` is 32 MiB") != "" })
	measured(t, "load to the pool in status", time.Since(begin), 3*time.Minute)
	t.Log(d.problem("direct I/O"))
	require.Equal(t, []int{512}, d.limits())
}
