//go:build linux

package node

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// rowsPerMiB counts the table and its index.
	rowsPerMiB = 6667
	// residentMiB is what PostgreSQL uses beside the page cache.
	residentMiB = 30
)

// createPostgres creates a PostgreSQL with 1.5 GiB of data, and waits until it answers.
func (d *database) createPostgres(limit int) {
	d.createPostgresWith(limit, "-c shared_buffers=16MB -c fsync=off -c autovacuum=off")
}

// createDurablePostgres creates one for writes.
func (d *database) createDurablePostgres(limit int) {
	d.createPostgresWith(limit, "-c shared_buffers=32MB -c max_wal_size=256MB")
}

func (d *database) createPostgresWith(limit int, flags string) {
	d.createWithData(limit, "postgres -D /data/pg -h 0.0.0.0 -k /tmp -c max_connections=20 -c jit=off -c max_parallel_workers_per_gather=0 "+
		"-c dynamic_shared_memory_type=posix -c synchronize_seqscans=off "+flags)
	d.awaitPostgres()
	d.awaitPod("the pod's status shows its container", pod.isRunning) // PostgreSQL can answer before the kubelet has reported that.
}

func (d *database) awaitPostgres() {
	await(d.t, "PostgreSQL answers", func() bool { return d.sql("select 1") == nil })
}

func (d *database) sql(statement string) error {
	_, err := output(command(d.dir, inside("psql", "-X", "-h", "127.0.0.1", "-p", d.port, "-U", "postgres", "-c", statement)...))
	return err
}

// warm reads the first so many MiB of the data in order.
func (d *database) warm(amount int) {
	require.NoError(d.t, d.sql(fmt.Sprintf("set enable_seqscan = off; select sum(abalance) from accounts where aid <= %d", amount*rowsPerMiB)))
}

// fillCache reads the last so many MiB of the data, which no load needs.
func (d *database) fillCache(amount int) {
	require.NoError(d.t, d.sql(fmt.Sprintf("set enable_seqscan = off; select sum(abalance) from accounts where aid > %d", (1500-amount)*rowsPerMiB)))
}

func (d *database) scan(amount int) {
	require.NoError(d.t, d.sql(fmt.Sprintf("select sum(abalance) from (select abalance from accounts limit %d) first", amount*(1<<20)/134)))
}

// throughput is the result of some seconds of load.
type throughput struct {
	queriesPerSecond, readsPerQuery float64
	share                           float64 // of the queries that were asked; clients drop those that are late
}

func (p throughput) String() string {
	return fmt.Sprintf("%.2f reads a query, %.0f queries a second", p.readsPerQuery, p.queriesPerSecond)
}

var (
	processed = regexp.MustCompile(`actually processed: (\d+)`)
	skipped   = regexp.MustCompile(`transactions skipped: (\d+)`)
)

// load asks 20 times a second, for ten seconds, for 50 random rows of the first so many MiB.
func (d *database) load(hot int) throughput { return d.loadAt(hot, 20) }

// loadAt is like load, at another rate.
func (d *database) loadAt(hot int, rate float64) throughput {
	return d.pgbench(transaction(50, uniform(hot)), "-c", "3", "-R", fmt.Sprint(rate), "-L", "500")
}

func (d *database) pgbench(script string, flags ...string) throughput {
	pgbench := command(d.dir, inside(slices.Concat([]string{
		"PGOPTIONS=-c plan_cache_mode=force_generic_plan -c enable_bitmapscan=off", "pgbench", "-n", "-f", "-",
		"-h", "127.0.0.1", "-p", d.port, "-U", "postgres", "-M", "prepared", "-T", fmt.Sprint(loadTime.Seconds()),
	}, flags, []string{"postgres"})...)...)
	pgbench.Stdin = strings.NewReader(script)
	before := d.reads()
	report, err := output(pgbench)
	require.NoError(d.t, err)
	queries, err := strconv.ParseFloat(processed.FindStringSubmatch(report)[1], 64)
	require.NoError(d.t, err)
	dropped := 0.0
	if match := skipped.FindStringSubmatch(report); match != nil {
		dropped, _ = strconv.ParseFloat(match[1], 64)
	}
	return throughput{queries / loadTime.Seconds(), float64(d.reads()-before) / max(queries, 1), queries / max(queries+dropped, 1)}
}

var readsOfData = regexp.MustCompile(`(?m)^\d+:(\d+) .* rios=(\d+)`)

// reads returns how often the pod has read from its drive.
func (d *database) reads() (reads int) {
	stat := d.cluster.shell(d.t, "while read line; do echo $line; done <"+d.pods.live()[0].cgroupDir()+"/io.stat")
	for _, match := range readsOfData.FindAllStringSubmatch(stat, -1) {
		if minor, _ := strconv.Atoi(match[1]); minor >= 3*16 { // from /dev/vdd on
			count, _ := strconv.Atoi(match[2])
			reads += count
		}
	}
	return reads
}

// loadUntil keeps up the load until a condition holds, and returns the last result.
func (d *database) loadUntil(hot int, what string, condition func(throughput) bool) throughput {
	d.t.Helper()
	return d.runUntil(func() throughput { return d.load(hot) }, what, condition)
}

func fullCacheIsKept(t *testing.T, d *database) {
	const limit, hot = 256, 100
	d.upWithPolicy("")
	d.createPostgres(limit)
	d.scan(limit)
	d.seed(limit, residentMiB, 0) // so that only what the source measures can keep the memory
	await(t, "the cache is a reason", func() bool { return d.evaluate().GetRecommended().GetMemoryBytes() == limit<<20 })
	t.Log(d.reason("PAGE_CACHE"))
	require.Contains(t, d.reason("PAGE_CACHE"), "page cache is in use")
	d.startAgent()

	successor := d.replace(d.pods.live()[0])
	d.awaitPod("the successor runs", func(p pod) bool { return p.UID == successor.UID && p.isRunning() })
	d.awaitPostgres()
	d.warm(hot)
	begin := time.Now()
	result := d.loadUntil(hot, "the source has seen the new pod", func(throughput) bool { return time.Since(begin) > 30*time.Second })
	t.Logf("measured: in the new pod: %s", result)
	require.Less(t, result.readsPerQuery, 0.1)
	require.EqualValues(t, limit<<20, d.evaluate().GetRecommended().GetMemoryBytes())
	require.Equal(t, []int{limit}, d.limits())
}

func smallDatabaseShrinks(t *testing.T, d *database) {
	const limit, data = 512, 128
	d.upWithPolicy("")
	d.createPostgres(limit)
	d.warm(data)
	d.load(data)
	d.seed(limit, residentMiB, data)
	d.startAgent()
	p := d.awaitPod("it is scaled down", func(p pod) bool { return p.limit() < limit && d.cgroup(p, "db").limit == p.limit() })
	result := d.load(data)
	t.Logf("measured: %dMi to %dMi, then %s", limit, p.limit(), result)
	require.LessOrEqual(t, p.limit(), limit/2)
	require.Less(t, result.readsPerQuery, 0.01)
	require.Zero(t, p.container("db").RestartCount)
}

func growingHotSetIsFollowed(t *testing.T, d *database) {
	const limit, hot = 128, 192
	d.upWithAgent()
	d.createPostgres(limit)
	before := d.pods.live()[0]
	for begin := time.Now(); time.Since(begin) < 80*time.Second; {
		d.scan(5 * limit)
	}
	require.Equal(t, []int{limit}, d.limits(), "a scan raises nothing")

	begin := time.Now()
	d.load(hot) // the scan has left nothing of it in the cache
	worst := d.loadUntil(hot, "it is raised", func(throughput) bool { return len(d.limits()) > 1 })
	raised := d.first("it is raised", func(p pod) bool { return p.limit() > limit })
	measured(t, "load to first raise", raised.seen.Sub(begin), 2*time.Minute)
	best := d.loadUntil(hot, "it reads a tenth as much", func(now throughput) bool { return now.readsPerQuery < worst.readsPerQuery/10 })
	measured(t, fmt.Sprintf("load (%s) to limits %v (%s)", worst, d.limits(), best), time.Since(begin), 5*time.Minute)
	require.Equal(t, before.container("db").ContainerID, d.pods.live()[0].container("db").ContainerID, "it has not restarted")
}

func uselessRaisesStop(t *testing.T, d *database) {
	const limit, data = 64, 1490
	d.upWithAgent()
	d.createPostgres(limit)
	begin := time.Now()
	d.loadUntil(data, "status names it", func(throughput) bool { return d.problem("thrashing") != "" })
	measured(t, fmt.Sprintf("load to LIMITED in status, with the limits %v", d.limits()), time.Since(begin), 2*patience)
	t.Log(d.problem("thrashing"))
	require.Contains(t, d.problem("thrashing"), "did not help")
	require.Contains(t, d.mustTidemark("list", "--state=LIMITED"), d.service)
	require.LessOrEqual(t, d.pods.live()[0].limit(), 3*limit) // the first raise may help, as the index gets room
}

func harmfulProbeIsUndone(t *testing.T, d *database) {
	const limit, hot = 256, 205
	d.upWithPolicy("page_cache: probe, disruption: restart")
	d.createPostgres(limit)
	d.warm(hot)
	before := d.pods.live()[0]
	d.seed(limit, residentMiB, hot)
	d.startAgent("--force-conflicts") // a restart changes the template, which kubectl manages

	probed := d.awaitPod("a new pod has less", func(p pod) bool { return p.limit() < limit && p.isRunning() })
	require.NotEqual(t, before.UID, probed.UID, "the running pod is not lowered")
	d.awaitPostgres()
	d.warm(hot)
	begin := time.Now()
	worst := d.loadUntil(hot, "the step is undone", func(throughput) bool { return d.pods.live()[0].limit() >= limit })
	undone := d.first("the step is undone", func(p pod) bool { return p.UID == probed.UID && p.limit() >= limit })
	measured(t, fmt.Sprintf("load at %dMi (%s) to the revert", probed.limit(), worst), undone.seen.Sub(begin), 2*time.Minute)
	best := d.loadUntil(hot, "it reads a tenth as much", func(now throughput) bool { return now.readsPerQuery < worst.readsPerQuery/10 })
	t.Logf("measured: after the revert: %s; %s", best, d.reason("SCALE_DOWN_FAILED"))
	require.NotEmpty(t, d.reason("SCALE_DOWN_FAILED"))
	require.EqualValues(t, limit<<20, d.evaluate().GetRecommended().GetMemoryBytes())
	require.Equal(t, []int{limit, probed.limit(), limit}, d.limits())
}
