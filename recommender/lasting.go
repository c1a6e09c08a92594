package recommender

import (
	"cmp"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// CPU is the request and the limit of a replica. A limit of 0 is none, or unknown.
type CPU struct{ RequestMillis, LimitMillis int64 }

func cpuOf(s size.Size, limits size.Limits) CPU { return CPU{s.CPUMillis, limits.CPUMillis} }

func (c CPU) capacity() int64 { return cmp.Or(c.LimitMillis, c.RequestMillis) }

// LastingCPU is the CPU of a decision without its temporary part. It is what belongs in templates and reports.
type LastingCPU struct{ Current, Recommended, Target CPU }

// Changes reports whether the target differs from the current size. A CPU limit may change without its request.
func (d *Decision) Changes() bool {
	return d.Target != d.Current || d.TargetLimits.CPUMillis != d.CurrentLimits.CPUMillis
}

// Applied returns the entry of History.Changes for a service that has got the target, without its time.
func (d *Decision) Applied() Change {
	c := Change{Size: d.Target, Limits: d.TargetLimits, CPUCause: d.Adjustment(size.CPU).Cause, LastingCPU: d.Lasting.Target}
	if d.Target.MemoryBytes > d.Current.MemoryBytes {
		c.MemoryCause = d.Adjustment(size.Memory).Cause
	}
	return c
}
