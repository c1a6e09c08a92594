package kube

import (
	"cmp"
	"math"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
)

// A container thrashes if its memory limit leaves too little page cache, so that it reads the same data from disk again and again. It is
// never OOM-killed, but it becomes slow. This file detects that from the counters of the container's cgroup: its reads, and its pressure
// stall information (PSI), which is the time that it has waited for memory, disks or CPU.
//
// Two other kinds of reads must not be mistaken for thrashing, because more memory would not prevent them. A scan reads a lot of data once,
// in large blocks. Direct reads bypass the page cache.
//
// ThrashingDetector.Add gets a load (DiskLoad) for each scrape, which is the growth of the counters since the scrape before. It decides in
// these steps:
//  1. It adds up the loads for thrashingTime, because pressure varies too much from one scrape to the next. The sum starts again if the
//     container stops reading, or its situation changes (isEndedBy).
//  2. It estimates the time that was lost to the reads (lostSeconds), without the part that belongs to scans (scanShare).
//  3. It reports nothing if that loss is small (isCostly), or if the reads are dying down.
//  4. If the container has waited for memory, and its memory is full, it thrashes.
//  5. If it has not waited for memory, and the data does not stay in memory, the reads are direct.
//
// For example, a container with full memory reads small pages for 45 seconds. All its tasks wait for the disk for 8 seconds, and it waits
// for memory for 1 second, which counts twice. It has lost 10 seconds, or 22 %. That is above minLostTime, so it thrashes.

// PressureRemedy says what a cluster needs to have metrics of pressure. Without PSI, some kubelets export the metrics anyway, and they stay
// at 0.
const PressureRemedy = "it takes Kubernetes 1.34, cgroup v2 and a kernel with PSI turned on (psi=1)"

// Every full cache has misses, so thrashing is judged by what they cost. The thresholds separate the loads in testdata/loads.csv.
const (
	thrashingTime = 45 * time.Second // how long reads are watched before each decision
	fullLimit     = 0.9              // from this share of its limit on, a container's memory counts as full
	minReadRate   = 10               // with fewer reads per second, a container is not watched

	// A container that loses this share of its time is short of memory.
	minLostTime = 0.15
	// A container with little to do loses little time, however slow its requests are. It is short of memory if it loses minLostWork of its
	// working time, and at least minLostTimeOfIdle of all its time.
	minLostWork, minLostTimeOfIdle = 0.4, 0.03
	// If the container waits for memory for less than this share of the time, the kernel has evicted nothing for the reads.
	minMemoryPressure = 0.001
	// If the reads fall to this share within thrashingTime, they will end by themselves, as those of a cache that is warming up do.
	fallingReads = 0.7
	// Reads that jump by this factor belong to a new load, such as one after a scan. It is watched for a thrashingTime of its own.
	risingReads = 2

	// Databases read pages of up to 16 KiB, and the kernel reads ahead of a scan in blocks of 128 KiB or more.
	pageBytes, scanBytes = 16 << 10, 128 << 10
	// In a scan, reclaiming memory takes about a quarter of the time that the container spends in the kernel. If it takes more than this
	// share, the container is waiting for pages that were evicted, so the reads are no scan.
	mostReclaim = 0.4
	// A scan is taken to spend at least this share of its CPU time in the kernel. The measured share may be far too low: the kernel only
	// samples it at timer ticks, and a disk with a limit on its read rate can make the scan run between those ticks.
	leastKernelShare = 0.5

	// directReadsInterval is the least time between two reports of direct reads.
	directReadsInterval = 10 * time.Minute
)

// DiskLoad is what a container has read and waited for in some time. A counter that a source lacks is 0.
type DiskLoad struct {
	Seconds                float64
	UsageBytes, LimitBytes int64 // at its end; the usage includes the page cache

	MemoryWaitSeconds, IOWaitSeconds   float64 // in which some of its tasks waited
	MemoryStallSeconds, IOStallSeconds float64 // in which all of them did
	CPUSeconds, SystemSeconds          float64 // the latter is the kernel's part
	CPUStallSeconds                    float64 // in which all of its tasks waited for a CPU
	Reads, ReadBytes, Writes           float64
	MajorFaults                        float64
}

func (l *DiskLoad) add(next DiskLoad) {
	l.Seconds += next.Seconds
	l.UsageBytes, l.LimitBytes = next.UsageBytes, next.LimitBytes
	l.MemoryWaitSeconds += next.MemoryWaitSeconds
	l.IOWaitSeconds += next.IOWaitSeconds
	l.MemoryStallSeconds += next.MemoryStallSeconds
	l.IOStallSeconds += next.IOStallSeconds
	l.CPUSeconds += next.CPUSeconds
	l.SystemSeconds += next.SystemSeconds
	l.CPUStallSeconds += next.CPUStallSeconds
	l.Reads += next.Reads
	l.ReadBytes += next.ReadBytes
	l.Writes += next.Writes
	l.MajorFaults += next.MajorFaults
}

func (l *DiskLoad) isFull() bool {
	usage, limit := float64(l.UsageBytes), float64(l.LimitBytes)
	return limit > 0 && usage >= fullLimit*limit && usage <= 1.01*limit // Usage above the limit means that the limit is out of date.
}

// lostSeconds estimates the time that the container has lost to reads, without the reads of scans.
//
// While all its tasks wait for the disk, it loses the whole time. While only some wait, it is taken to lose a quarter. That time is divided
// between reads and writes by their numbers. Memory pressure counts twice, because the kernel works about as long to fill a page as to
// reclaim one.
func (l *DiskLoad) lostSeconds() float64 {
	waited := l.IOStallSeconds + (l.IOWaitSeconds-l.IOStallSeconds)/4
	return (waited*l.Reads/(l.Reads+l.Writes) + 2*l.MemoryWaitSeconds*l.runningShare()) * (1 - l.scanShare())
}

// readsPerWork returns the reads for each second of CPU, or for each second if the CPU time is unknown. Reads per second are the worse
// measure, because they also fall when another container takes the CPU.
func (l *DiskLoad) readsPerWork() float64 { return l.Reads / cmp.Or(l.CPUSeconds, l.Seconds) }

// runningShare returns the share of its runnable time in which the container ran. On a busy node, a task often loses its CPU while it
// reclaims memory, and the kernel counts that wait as memory pressure.
func (l *DiskLoad) runningShare() float64 {
	if l.CPUSeconds <= 0 || l.CPUStallSeconds <= 0 {
		return 1
	}
	return l.CPUSeconds / (l.CPUSeconds + l.CPUStallSeconds)
}

// scanShare returns the share of the reads that may belong to a scan, which no cache would save. No counter tells such reads apart, so the
// share is estimated from the mean size of a read. There are two exceptions, however large the reads are:
//   - Reads that major page faults cause are no scan. In a scan of a mapped file, the kernel reads ahead before a fault happens.
//   - No read is a scan if the container spends much of its kernel time stalled on memory. It is then waiting for evicted pages.
func (l *DiskLoad) scanShare() float64 {
	// The share goes from 0 at a mean read of pageBytes to 1 at scanBytes, and cannot include the reads that major page faults caused.
	share := max(0, min(1-l.MajorFaults/l.Reads, (l.ReadBytes/l.Reads-pageBytes)/(scanBytes-pageBytes)))
	// Estimate the time in the kernel: the time not stalled on the disk, multiplied by the kernel's share of the CPU time if that is known.
	inKernel := l.Seconds - l.IOStallSeconds
	if l.SystemSeconds > 0 && l.CPUSeconds > l.SystemSeconds {
		inKernel *= max(l.SystemSeconds/l.CPUSeconds, leastKernelShare*share)
	}
	if l.MemoryStallSeconds*l.runningShare() > mostReclaim*inKernel {
		return 0
	}
	return share
}

// isCostly reports whether the reads have cost enough time to count as a shortage. It leaves out the time in which the container waited for
// a CPU, or thrashing would go unnoticed on a busy node.
func (l *DiskLoad) isCostly() bool {
	lost := l.lostSeconds()
	losesMuchTime := lost >= minLostTime*max(l.Seconds-l.CPUStallSeconds, l.Seconds/10)
	losesMuchWork := lost >= minLostTimeOfIdle*l.Seconds && l.CPUSeconds > 0 && lost >= minLostWork*(lost+l.CPUSeconds)
	return losesMuchTime || losesMuchWork
}

// ReadShortage is a time in which a container has lost much of its time to reads from disk.
type ReadShortage struct {
	// IsDirect says that the reads bypass the page cache, so that a higher limit alone would not help. Otherwise it thrashes.
	IsDirect          bool
	LostShare         float64 // of the time
	ReadsPerCPUSecond float64 // while it thrashes; 0 if that is unknown
}

// Signal returns the metric and the value of the sample that reports the shortage to Tidemark's server. The value is the lost time in
// percent for direct reads, and the container's memory limit for thrashing.
func (s ReadShortage) Signal(limit int64) (metric string, value int64) {
	if s.IsDirect {
		return model.MetricDirectReads, int64(math.Ceil(100 * s.LostShare))
	}
	return model.MetricMemoryPressure, limit
}

// ThrashingDetector decides when one container has too little memory for the data in use.
type ThrashingDetector struct {
	// reading is nil while the container reads little, as most do. It is replaced and never modified, so a detector can be copied.
	reading     *reading
	directPause float64 // seconds until direct reads are reported again
}

// reading is the load since a container began to read, or since the last decision.
type reading struct {
	first, sum DiskLoad // the first load in that time, and the sum of all
	mostReads  float64  // the highest readsPerWork in that time
}

// with returns a copy of the reading with another load added. If the receiver is nil or the load ends it, the result has only that load.
func (r *reading) with(load DiskLoad) *reading {
	next := reading{first: load}
	if r != nil && !r.isEndedBy(load) {
		next = *r
	}
	next.sum.add(load)
	next.mostReads = max(next.mostReads, load.readsPerWork())
	return &next
}

// isEndedBy reports whether the situation has changed, so that the earlier loads no longer count: the memory has filled up, the limit has
// changed, or the reads have jumped.
func (r *reading) isEndedBy(load DiskLoad) bool {
	hasFilledUp := load.isFull() && !r.first.isFull()
	return hasFilledUp || load.LimitBytes != r.sum.LimitBytes || load.readsPerWork() > risingReads*r.sum.readsPerWork()
}

// Add takes the load since the last call. It reports a shortage about once a minute while the container thrashes, and every ten minutes
// while its direct reads are costly.
func (d *ThrashingDetector) Add(load DiskLoad) (ReadShortage, bool) {
	d.directPause -= load.Seconds
	isReading := load.Reads >= minReadRate*load.Seconds && load.Seconds > 0
	if !isReading {
		d.reading = nil
		return ReadShortage{}, false
	}
	d.reading = d.reading.with(load)
	first, sum, mostReads := d.reading.first, d.reading.sum, d.reading.mostReads
	if sum.Seconds < thrashingTime.Seconds() {
		return ReadShortage{}, false
	}
	d.reading = nil
	// The reads are dying down if the latest load has clearly fewer than the first one, or than the highest one.
	if !sum.isCostly() || load.readsPerWork() < max(fallingReads*first.readsPerWork(), mostReads/risingReads) {
		return ReadShortage{}, false
	}
	shortage := ReadShortage{LostShare: min(1, sum.lostSeconds()/sum.Seconds)}
	if sum.MemoryWaitSeconds > minMemoryPressure*sum.Seconds {
		if sum.CPUSeconds > 0 {
			shortage.ReadsPerCPUSecond = sum.Reads / sum.CPUSeconds
		}
		return shortage, sum.isFull() && first.isFull()
	}
	// If the usage grows with the reads, a cache or a buffer pool is still filling.
	staysInMemory := float64(sum.UsageBytes-first.UsageBytes) > (sum.ReadBytes-first.ReadBytes)/4
	if staysInMemory || sum.UsageBytes == 0 || sum.LimitBytes == 0 || d.directPause > 0 {
		return ReadShortage{}, false
	}
	shortage.IsDirect, d.directPause = true, directReadsInterval.Seconds()
	return shortage, true
}
