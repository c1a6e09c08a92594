package kube

import (
	"cmp"
	"time"
)

// CacheFilter picks the measurements of one container's page cache that are worth a row: the first of each hour, and those that differ
// from the last row by more than 5 %. The hourly one tells a cache that stays the same from one that nobody measures.
type CacheFilter struct {
	hour, bytes int64
}

// IsNews reports whether a measurement has to be written, and remembers it if so.
func (f *CacheFilter) IsNews(at time.Time, bytes int64) bool {
	hour := at.Unix() / 3600
	if hour == f.hour && max(bytes-f.bytes, f.bytes-bytes) <= max(f.bytes/20, 1<<20) {
		return false
	}
	f.hour, f.bytes = hour, bytes
	return true
}

// A container thrashes if all of this holds for about a minute. No single figure would do: a scan fills the limit and has memory
// pressure too, but reads 100 KiB at a time, and a cold start reads pages one by one, but has memory to spare.
const (
	thrashingTime     = 45 * time.Second
	fullLimit         = 0.9
	minMemoryPressure = 0.001 // of the time; it falls as things get worse, because the container then mostly waits for the disk
	minIOPressure     = 0.05  // of the time, or of its CPU time if that is less: one that is short of CPU too gets to read less
	minReadRate       = 20    // per second
	maxReadBytes      = 32 << 10
)

// DiskLoad is what a container has read and waited for in some time.
type DiskLoad struct {
	Seconds                float64
	UsageBytes, LimitBytes int64 // at its end; the usage includes the page cache

	MemoryWaitSeconds, IOWaitSeconds float64 // in which some of its tasks waited
	CPUSeconds, Reads, ReadBytes     float64
}

// missesCache reports whether the container is full and keeps reading single pages.
func (l *DiskLoad) missesCache() bool {
	usage, limit := float64(l.UsageBytes), float64(l.LimitBytes)
	isFull := limit > 0 && usage >= fullLimit*limit && usage <= 1.01*limit // above it, the limit is out of date
	return isFull && l.Reads >= minReadRate*l.Seconds && l.ReadBytes < maxReadBytes*l.Reads
}

// ThrashingDetector decides when the page cache of one container is too small for the data in use.
type ThrashingDetector struct {
	sum DiskLoad // since it began to miss its cache, or since the last decision
}

// Add takes the load since the last call, and reports about once a minute while the container thrashes. That is the signal
// model.MetricMemoryPressure. Pressure varies too much from one scrape to the next, so its average counts.
func (d *ThrashingDetector) Add(load DiskLoad) (readsPerCPUSecond float64, thrashes bool) {
	sum := &d.sum
	if !load.missesCache() || load.LimitBytes != sum.LimitBytes {
		*sum = DiskLoad{LimitBytes: load.LimitBytes}
	}
	if !load.missesCache() {
		return 0, false
	}
	sum.Seconds += load.Seconds
	sum.MemoryWaitSeconds += load.MemoryWaitSeconds
	sum.IOWaitSeconds += load.IOWaitSeconds
	sum.CPUSeconds += load.CPUSeconds
	sum.Reads += load.Reads
	if sum.Seconds < thrashingTime.Seconds() {
		return 0, false
	}
	workSeconds := min(sum.Seconds, cmp.Or(sum.CPUSeconds, sum.Seconds))
	thrashes = sum.MemoryWaitSeconds > minMemoryPressure*sum.Seconds && sum.IOWaitSeconds >= minIOPressure*workSeconds
	if thrashes && sum.CPUSeconds > 0 {
		readsPerCPUSecond = sum.Reads / sum.CPUSeconds
	}
	*sum = DiskLoad{LimitBytes: load.LimitBytes}
	return readsPerCPUSecond, thrashes
}
