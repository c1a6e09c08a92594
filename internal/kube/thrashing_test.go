package kube_test

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// recordedLoads returns the samples that `make record-loads` has taken on a real node, by load, LRU and limit.
func recordedLoads(t *testing.T) map[[3]string][]kube.DiskLoad {
	file, err := os.Open("testdata/loads.csv")
	require.NoError(t, err)
	defer file.Close()
	rows, err := csv.NewReader(file).ReadAll()
	require.NoError(t, err)
	loads := map[[3]string][]kube.DiskLoad{}
	for _, row := range rows[1:] {
		get := func(column string) float64 {
			value, err := strconv.ParseFloat(cmp.Or(row[slices.Index(rows[0], column)], "0"), 64) // Not all loads have every column.
			require.NoError(t, err)
			return value
		}
		key := [3]string{row[0], row[1], fmt.Sprint(get("limit_mib"))}
		loads[key] = append(loads[key], kube.DiskLoad{
			Seconds: get("seconds"), UsageBytes: int64(max(1, get("usage_mib"))) << 20, LimitBytes: int64(get("limit_mib")) << 20,
			MemoryWaitSeconds: get("memory_wait_seconds"), MemoryStallSeconds: get("memory_stall_seconds"),
			IOWaitSeconds: get("io_wait_seconds"), IOStallSeconds: get("io_stall_seconds"), CPUSeconds: get("cpu_seconds"), SystemSeconds: get("system_seconds"),
			Reads: get("reads"), ReadBytes: get("read_kib") * 1024, Writes: get("writes"), MajorFaults: get("major_faults"),
			CPUStallSeconds: get("cpu_stall_seconds"),
		})
	}
	return loads
}

// verdict feeds the samples to a detector, and then the last two in turns, for some minutes in all.
func verdict(samples []kube.DiskLoad) (verdicts []string, lost float64) {
	var detector kube.ThrashingDetector
	for i := range 20 {
		sample := samples[max(0, len(samples)-1-i%2)]
		if i < len(samples) {
			sample = samples[i]
		}
		if shortage, ok := detector.Add(sample); ok {
			verdicts, lost = append(verdicts, map[bool]string{false: "thrashing", true: "direct"}[shortage.IsDirect]), shortage.LostShare
		}
	}
	return slices.Compact(verdicts), lost
}

func TestRecordedLoadsAreJudgedByTheirCost(t *testing.T) {
	want := map[string]string{
		"skewed-writes 128": "thrashing", "skewed-writes 192": "thrashing", "skewed-writes 288": "thrashing",
		"uniform-fast 128": "thrashing", "uniform-slow 128": "thrashing", "uniform-beside-scan 128": "thrashing",
		"huge 64": "thrashing", "huge 96": "thrashing", "huge 144": "thrashing",
		"blocks-64k 128": "thrashing", "blocks-1m 128": "thrashing", "mapped 128": "thrashing", "mapped-large 128": "thrashing", "small-pool-buffered 192": "thrashing",
		"small-pool-direct 512": "direct", "direct 128": "direct",
	}
	loads := recordedLoads(t)
	require.Len(t, loads, 2*26+1)
	for key, samples := range loads {
		if key[1] == "mglru" && strings.HasPrefix(key[0], "blocks-") && key[2] == "128" {
			continue // MGLRU counts no wait for these pages, so they look like a scan beside a healthy load. See docs/reference/sources.md.
		}
		verdicts, lost := verdict(samples)
		t.Logf("%v: %v, %.0f %% lost", key, verdicts, 100*lost)
		if expected, ok := want[key[0]+" "+key[2]]; ok {
			assert.Equal(t, []string{expected}, verdicts, key)
		} else {
			assert.Empty(t, verdicts, key)
		}
	}
}

// The figures are those of PostgreSQL on a real node, for 15 seconds.
func TestOnlyThrashingIsReported(t *testing.T) {
	for name, test := range map[string]struct {
		change  func(step int, load *kube.DiskLoad)
		reports int
	}{
		"thrashing":              {func(int, *kube.DiskLoad) {}, 4},
		"little memory pressure": {func(_ int, l *kube.DiskLoad) { l.MemoryWaitSeconds = 0.1 }, 4},
		"a scan":                 {func(_ int, l *kube.DiskLoad) { l.ReadBytes = l.Reads * (110 << 10) }, 0},
		"large reads of evicted pages": {func(_ int, l *kube.DiskLoad) {
			l.ReadBytes, l.MemoryWaitSeconds, l.MemoryStallSeconds = l.Reads*(128<<10), 9, 9
		}, 4},
		"a cold start": {func(step int, l *kube.DiskLoad) {
			l.LimitBytes, l.UsageBytes, l.MemoryWaitSeconds = 1<<30, int64(step+1)<<26, 0
		}, 0},
		"a cache that warms": {func(step int, l *kube.DiskLoad) { l.Reads /= float64(int(1) << step) }, 0},
		"a cache that warms after a scan": {func(step int, l *kube.DiskLoad) {
			if l.Reads /= []float64{8, 1, 1, 4, 100}[min(step, 4)]; step == 0 {
				l.ReadBytes = l.Reads * (128 << 10)
			} else {
				l.ReadBytes = l.Reads * 9000
			}
		}, 0},
		"a neighbour takes its CPU": {func(step int, l *kube.DiskLoad) {
			l.CPUSeconds, l.Reads = l.CPUSeconds/float64(1+step), l.Reads/float64(1+step)
		}, 4},
		"a disk that keeps up": {func(_ int, l *kube.DiskLoad) { l.IOWaitSeconds, l.MemoryWaitSeconds = 0.7, 0.3 }, 0},
		"writes":               {func(_ int, l *kube.DiskLoad) { l.Writes, l.MemoryWaitSeconds = 20*l.Reads, 0.1 }, 0},
		"bursts":               {func(step int, l *kube.DiskLoad) { l.Reads *= float64(step % 3) }, 0},
		"pressure that varies": {func(step int, l *kube.DiskLoad) { l.IOWaitSeconds *= float64(step % 3) }, 4},
		"short of CPU too":     {func(_ int, l *kube.DiskLoad) { l.IOWaitSeconds = 0.55 }, 4}, // 3.7 % of the time, as on a busy node
		"few but slow queries": {func(_ int, l *kube.DiskLoad) {
			l.CPUSeconds, l.Reads, l.ReadBytes, l.IOWaitSeconds, l.IOStallSeconds, l.MemoryWaitSeconds = 0.3, 300, 300*9000, 1, 1, 0.05
		}, 4},
		"no limit":             {func(_ int, l *kube.DiskLoad) { l.LimitBytes = 0 }, 0},
		"a limit that is over": {func(_ int, l *kube.DiskLoad) { l.UsageBytes *= 2 }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var detector kube.ThrashingDetector
			reports := 0
			for step := range 12 {
				load := kube.DiskLoad{
					Seconds: 15, UsageBytes: 63 << 20, LimitBytes: 64 << 20, MemoryWaitSeconds: 1.6, IOWaitSeconds: 10, CPUSeconds: 7.5, Reads: 7500, ReadBytes: 7500 * 9000,
				}
				test.change(step, &load)
				if shortage, ok := detector.Add(load); ok {
					require.InDelta(t, 1000, shortage.ReadsPerCPUSecond, 1)
					reports++
				}
			}
			require.Equal(t, test.reports, reports)
		})
	}
}

// The kernel samples its own part of the CPU time at its ticks, and a drive with a limit on its reads can keep a scan in step with them.
func TestScanIsNotThrashingIfLittleKernelTimeIsCounted(t *testing.T) {
	t.Run("PostgreSQL on a real node, with 500 reads a second", func(t *testing.T) {
		verdicts, _ := verdict([]kube.DiskLoad{{
			Seconds: 12.54, UsageBytes: 127 << 20, LimitBytes: 128 << 20, CPUSeconds: 10.35, SystemSeconds: 0.82, CPUStallSeconds: 0.71,
			MemoryWaitSeconds: 1.12, MemoryStallSeconds: 1.12, IOWaitSeconds: 1.5, IOStallSeconds: 1.5, Reads: 6269, ReadBytes: 800816 << 10,
		}})
		require.Empty(t, verdicts)
	})
	loads := recordedLoads(t)
	for _, name := range []string{"scan-fast", "scan-narrow", "backup", "hot-beside-scan"} {
		for _, lru := range []string{"mglru", "classic"} {
			t.Run(name+" "+lru, func(t *testing.T) {
				samples := loads[[3]string{name, lru, "128"}]
				require.NotEmpty(t, samples)
				for i := range samples {
					samples[i].SystemSeconds /= 4
				}
				verdicts, _ := verdict(samples)
				require.Empty(t, verdicts)
			})
		}
	}
}

// Writes cause memory pressure too, so only the minimum rate of reads tells this load from thrashing. That minimum must not fall
// while the container waits for CPU.
func TestBulkWritesOnABusyNodeAreNotThrashing(t *testing.T) {
	verdicts, _ := verdict([]kube.DiskLoad{{
		Seconds: 15, CPUSeconds: 1.4, CPUStallSeconds: 13.5, UsageBytes: 63 << 20, LimitBytes: 64 << 20,
		Reads: 20, ReadBytes: 20 * (8 << 10), Writes: 1000, IOWaitSeconds: 0.02, IOStallSeconds: 0.02, MemoryWaitSeconds: 1.5,
	}})
	require.Empty(t, verdicts)
}

func TestDirectReadsAreReportedEveryTenMinutes(t *testing.T) {
	var detector kube.ThrashingDetector
	var seconds []int
	for step := 1; step <= 90; step++ {
		load := kube.DiskLoad{Seconds: 15, UsageBytes: 125 << 20, LimitBytes: 512 << 20, IOWaitSeconds: 6, IOStallSeconds: 6, CPUSeconds: 6, Reads: 4500, ReadBytes: 4500 << 14}
		if shortage, ok := detector.Add(load); ok {
			metric, value := shortage.Signal(512 << 20)
			require.Equal(t, "direct_reads_percent 40", fmt.Sprint(metric, " ", value))
			seconds = append(seconds, 15*step)
		}
	}
	require.Equal(t, []int{45, 675, 1305}, seconds)
}
