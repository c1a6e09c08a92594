package model

import (
	"slices"

	"google.golang.org/protobuf/proto"

	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// During a surge of load, a service gets extra CPU that is taken back afterwards. That CPU is called temporary, and the rest is lasting.
// Manifests and reports of savings must not count temporary CPU, so this file removes it from a recommendation. A recommendation has three
// sizes: the current one, the recommended one, and the target, which is to be applied now. If any of them includes temporary CPU, the field
// LastingCpu has the CPU of all three without it.

// Lasting returns a recommendation as it would be without temporary CPU. That is a copy if anything differs.
func Lasting(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	lasting := r.GetLastingCpu()
	if lasting == nil {
		return r
	}
	r = proto.CloneOf(r)
	r.LastingCpu = nil
	setCPU(r.GetCurrent(), r.GetCurrentLimits(), lasting.GetCurrent())
	setCPU(r.GetRecommended(), r.GetRecommendedLimits(), lasting.GetRecommended())
	setCPU(r.GetTarget(), r.GetTargetLimits(), lasting.GetTarget())
	// The adjustment says why and how the target changes the CPU. Drop it if no lasting change remains. Otherwise it now describes the
	// lasting change, which does not share the urgency of the surge.
	switch a := Adjustment(r, size.CPU); {
	case proto.Equal(lasting.GetTarget(), lasting.GetCurrent()):
		r.Adjustments = slices.DeleteFunc(r.Adjustments, func(other *tidemarkv1.Adjustment) bool { return other == a })
	case a.GetTemporary():
		a.Temporary, a.Urgent = false, false
	}
	return r
}

func setCPU(requests *tidemarkv1.Size, limits *tidemarkv1.Limits, cpu *tidemarkv1.Cpu) {
	if requests != nil {
		requests.CpuMillis = cpu.GetRequestMillis()
	}
	if limits != nil {
		limits.CpuMillis = cpu.GetLimitMillis()
	}
}

// LastingToAPI converts the lasting CPU of a decision. It returns nil if nothing is temporary.
func LastingToAPI(l recommender.LastingCPU) *tidemarkv1.LastingCpu {
	if l == (recommender.LastingCPU{}) {
		return nil
	}
	convert := func(c recommender.CPU) *tidemarkv1.Cpu {
		return &tidemarkv1.Cpu{RequestMillis: int32(c.RequestMillis), LimitMillis: int32(c.LimitMillis)}
	}
	return &tidemarkv1.LastingCpu{Current: convert(l.Current), Recommended: convert(l.Recommended), Target: convert(l.Target)}
}

// LastingFromAPI is the reverse of LastingToAPI.
func LastingFromAPI(l *tidemarkv1.LastingCpu) recommender.LastingCPU {
	convert := func(c *tidemarkv1.Cpu) recommender.CPU {
		return recommender.CPU{RequestMillis: int64(c.GetRequestMillis()), LimitMillis: int64(c.GetLimitMillis())}
	}
	return recommender.LastingCPU{Current: convert(l.GetCurrent()), Recommended: convert(l.GetRecommended()), Target: convert(l.GetTarget())}
}

// SavingsCPU returns the recommended CPU request that savings count. actual is the present request including temporary CPU. current and
// recommended are the lasting requests.
//
// For example, a service with 1 lasting core has 3 cores during a surge, and is recommended 2 for good. It only keeps a part of what it has
// already, which counts as neither a saving nor a cost. So the result is the current 1 core.
func SavingsCPU(actual, current, recommended int64) int64 {
	if current < recommended && recommended <= actual {
		return current
	}
	return recommended
}

// ForSavings is like Lasting, with the recommended CPU of SavingsCPU.
func ForSavings(r *tidemarkv1.Recommendation) *tidemarkv1.Recommendation {
	cpu, lasting := LastingFromAPI(r.GetLastingCpu()), Lasting(r)
	if asked := cpu.Recommended.RequestMillis; SavingsCPU(int64(r.GetCurrent().GetCpuMillis()), cpu.Current.RequestMillis, asked) != asked {
		setCPU(lasting.GetRecommended(), lasting.GetRecommendedLimits(), r.GetLastingCpu().GetCurrent())
	}
	return lasting
}
