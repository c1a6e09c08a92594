package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/kube"
)

// The figures are those of PostgreSQL on a real node, for 15 seconds.
func TestOnlyThrashingIsReported(t *testing.T) {
	for name, test := range map[string]struct {
		change  func(step int, load *kube.DiskLoad)
		reports int
	}{
		"thrashing":              {func(int, *kube.DiskLoad) {}, 4},
		"little memory pressure": {func(_ int, l *kube.DiskLoad) { l.MemoryWaitSeconds = 0.1 }, 4},
		"a scan":                 {func(_ int, l *kube.DiskLoad) { l.ReadBytes = l.Reads * (110 << 10) }, 0},
		"a cold start":           {func(_ int, l *kube.DiskLoad) { l.UsageBytes /= 2 }, 0},
		"direct I/O":             {func(_ int, l *kube.DiskLoad) { l.MemoryWaitSeconds = 0 }, 0},
		"a disk that keeps up":   {func(_ int, l *kube.DiskLoad) { l.IOWaitSeconds = 0.1 }, 0},
		"writes":                 {func(_ int, l *kube.DiskLoad) { l.Reads, l.ReadBytes = 10, 8<<10 }, 0},
		"bursts":                 {func(step int, l *kube.DiskLoad) { l.Reads *= float64(step % 3) }, 0},
		"pressure that varies":   {func(step int, l *kube.DiskLoad) { l.IOWaitSeconds *= float64(step % 3) }, 4},
		"short of CPU too":       {func(_ int, l *kube.DiskLoad) { l.IOWaitSeconds = 0.55 }, 4}, // 3.7 % of the time, as on a busy node
		"no limit":               {func(_ int, l *kube.DiskLoad) { l.LimitBytes = 0 }, 0},
		"a limit that is over":   {func(_ int, l *kube.DiskLoad) { l.UsageBytes *= 2 }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var detector kube.ThrashingDetector
			reports := 0
			for step := range 12 {
				load := kube.DiskLoad{
					Seconds: 15, UsageBytes: 63 << 20, LimitBytes: 64 << 20, MemoryWaitSeconds: 1.6, IOWaitSeconds: 10, CPUSeconds: 7.5, Reads: 7500, ReadBytes: 7500 * 9000,
				}
				test.change(step, &load)
				if reads, thrashes := detector.Add(load); thrashes {
					require.InDelta(t, 1000, reads, 1)
					reports++
				}
			}
			require.Equal(t, test.reports, reports)
		})
	}
}

func TestCacheThatStaysTheSameCostsOneRowAnHour(t *testing.T) {
	var filter kube.CacheFilter
	var rows []int64
	for minute := range int64(180) {
		bytes := (1000 + minute%7) << 20
		if minute >= 150 {
			bytes = 0
		}
		if filter.IsNews(time.Unix(3600*500_000+60*minute, 0), bytes) {
			rows = append(rows, minute)
		}
	}
	require.Equal(t, []int64{0, 60, 120, 150}, rows)
}
