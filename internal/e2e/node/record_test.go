//go:build linux

package node

import (
	"encoding/csv"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

var recording = flag.String("recording", "", "file that TestRecordLoads writes")

// recordedLoad is a load that runs under one memory limit after another.
type recordedLoad struct {
	name, drive string
	limits      []int
	samples     int // under each limit
	create      func(d *database, limit int)
	run         func(d *database) throughput
}

func recordedLoads() []recordedLoad {
	postgres := (*database).createPostgres
	full := func(hot int) func(*database, int) {
		return func(d *database, limit int) {
			d.createPostgres(limit)
			d.fillCache(limit)
			d.warm(hot)
		}
	}
	bench := func(script string) func(*database) throughput {
		return func(d *database) throughput { return d.bench(script) }
	}
	besideScan := func(script string) func(*database) throughput {
		return func(d *database) throughput {
			var scan sync.WaitGroup
			defer scan.Wait()
			scan.Go(func() { d.scanOnly(192) })
			return d.bench(script)
		}
	}
	scan := func(d *database) throughput { return d.scanOnly(256) }
	reader := func(how string, amount, block int) func(*database, int) {
		return func(d *database, limit int) { d.createReader(limit, how, amount, block) }
	}
	onBusyNode := func(d *database, limit int) { // It gets a third of the core.
		d.createPostgres(limit)
		neighbour := newScenario(d.t, d.cluster, d.namespace+"-neighbour")
		neighbour.volumes = d.volumes
		neighbour.create("Deployment", 1, strings.Replace(d.container(32, "while :; do :; done"), "cpu: 50m", "cpu: 100m", 1))
		neighbour.awaitPod("the neighbour runs", pod.isRunning)
	}
	watch := (*database).watchReader
	mariaDB := func(flags string) func(*database, int) {
		return func(d *database, limit int) { d.createMariaDB(limit, flags) }
	}
	return []recordedLoad{
		{"skewed-writes", cloudDrive, []int{128, 192, 288, 432}, 5, (*database).createDurablePostgres, bench(skewedWrites)},
		{"long-tail", remoteDrive, []int{256}, 4, full(40), bench(longTail)},
		{"warm-up", remoteDrive, []int{256}, 7, full(0), bench(transaction(50, uniform(100)))},
		{"scan-fast", fastDrive, []int{128}, 2, postgres, scan},
		{"scan-narrow", narrowDrive, []int{128}, 2, postgres, scan},
		{"scan-busy", limitedDrive, []int{128}, 3, onBusyNode, func(d *database) throughput { return d.scanOnly(128) }},
		{"blocks-64k", limitedDrive, []int{128, 192}, 3, reader("random", 176, 64), watch},
		{"blocks-1m", narrowDrive, []int{128}, 4, reader("random", 176, 1024), watch},
		{"mapped", cloudDrive, []int{128, 192}, 3, reader("map", 176, 4), watch},
		{"mapped-large", cloudDrive, []int{128}, 4, reader("map", 640, 4), watch},
		{"backup", narrowDrive, []int{128}, 3, reader("scan", 1024, 64), watch},
		{"direct", cloudDrive, []int{128}, 2, reader("direct", 1024, 16), watch},
		{"small-pool-direct", cloudDrive, []int{512}, 3, mariaDB("--innodb-buffer-pool-size=32M"), (*database).lookUpRows},
		{"small-pool-buffered", cloudDrive, []int{192}, 4, mariaDB("--innodb-buffer-pool-size=32M --innodb-flush-method=fsync"), (*database).lookUpRows},
		{"uniform-fast", fastDrive, []int{128}, 4, full(0), bench(transaction(50, uniform(192)))},
		{"uniform-slow", slowDrive, []int{128}, 4, full(0), bench(transaction(50, uniform(192)))},
		{"huge", limitedDrive, []int{64, 96, 144}, 4, postgres, bench(transaction(50, uniform(1490)))},
		{"bulk-writes", narrowDrive, []int{128}, 4, (*database).createDurablePostgres, bench(bulkWrites)},
		{"hot-beside-scan", narrowDrive, []int{128}, 3, full(24), besideScan(transaction(50, uniform(24)))},
		{"uniform-beside-scan", narrowDrive, []int{128}, 2, full(0), besideScan(transaction(50, uniform(192)))},
	}
}

// TestRecordLoads records what the kernel counts under many loads, without Tidemark. The tests of internal/kube replay that.
func TestRecordLoads(t *testing.T) {
	testenv.Only(t, "record-loads")
	file, err := os.OpenFile(*recording, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	require.NoError(t, err)
	defer file.Close()
	rows := csv.NewWriter(file)
	header := []string{"load", "lru", "queries_per_second"}
	for _, c := range counters {
		header = append(header, c.name)
	}
	require.NoError(t, rows.Write(header))
	for _, lru := range lrus {
		t.Run(lru.name, func(t *testing.T) {
			var drives []string
			for _, load := range recordedLoads() {
				drives = append(drives, load.drive)
			}
			site := startSite(t, drives...)
			site.useLRU(t, lru.enabled)
			for _, load := range recordedLoads() {
				site.run(t, load.name, load.drive, func(t *testing.T, d *database) {
					d.record(load, func(row []string) {
						require.NoError(t, rows.WriteAll([][]string{append([]string{load.name, lru.name}, row...)}))
					})
				})
			}
		})
	}
}

func (d *database) record(load recordedLoad, write func(row []string)) {
	load.create(d, load.limits[0])
	for _, limit := range load.limits {
		d.resize(limit)
		for range load.samples {
			before := d.counters()
			row := []string{fmt.Sprintf("%.1f", load.run(d).queriesPerSecond)}
			for i, value := range d.counters() {
				if counters[i].isCounter {
					value -= before[i]
				}
				row = append(row, strconv.FormatFloat(value/counters[i].unit, 'f', counters[i].digits, 64))
			}
			write(row)
		}
	}
}

// counters are the columns of a recording. All but refaults are also in the kubelet's metrics.
var counters = []struct {
	name, pattern string
	unit          float64
	digits        int
	isCounter     bool
}{
	{"seconds", `uptime:(\S+)`, 1, 2, true},
	{"limit_mib", `memory.max:(\d+)`, 1 << 20, 0, false},
	{"usage_mib", `memory.current:(\d+)`, 1 << 20, 0, false},
	{"active_file_mib", `stat:active_file (\d+)`, 1 << 20, 0, false},
	{"inactive_file_mib", `stat:inactive_file (\d+)`, 1 << 20, 0, false},
	{"cpu_seconds", `usage_usec (\d+)`, 1e6, 2, true},
	{"system_seconds", `system_usec (\d+)`, 1e6, 2, true},
	{"memory_wait_seconds", `memory.pressure:some.*total=(\d+)`, 1e6, 3, true},
	{"memory_stall_seconds", `memory.pressure:full.*total=(\d+)`, 1e6, 3, true},
	{"io_wait_seconds", `io.pressure:some.*total=(\d+)`, 1e6, 3, true},
	{"io_stall_seconds", `io.pressure:full.*total=(\d+)`, 1e6, 3, true},
	{"cpu_stall_seconds", `cpu.pressure:full.*total=(\d+)`, 1e6, 3, true},
	{"reads", `rios=(\d+)`, 1, 0, true},
	{"read_kib", `rbytes=(\d+)`, 1 << 10, 0, true},
	{"writes", `wios=(\d+)`, 1, 0, true},
	{"written_kib", `wbytes=(\d+)`, 1 << 10, 0, true},
	{"major_faults", `stat:pgmajfault (\d+)`, 1, 0, true},
	{"refaults", `workingset_refault_file (\d+)`, 1, 0, true},
}

func (d *database) counters() (values []float64) {
	p := d.pods.live()[0]
	text := d.cluster.shell(d.t, fmt.Sprintf("cd %s/%s && grep . /proc/uptime memory.max memory.current memory.stat cpu.stat *.pressure io.stat",
		p.cgroupDir(), strings.TrimPrefix(p.container("db").ContainerID, "containerd://")))
	for _, c := range counters {
		var sum float64
		for _, match := range regexp.MustCompile(c.pattern).FindAllStringSubmatch(text, -1) {
			value, err := strconv.ParseFloat(match[1], 64)
			require.NoError(d.t, err)
			sum += value
		}
		values = append(values, sum)
	}
	return values
}
