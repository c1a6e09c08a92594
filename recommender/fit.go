package recommender

import (
	"math"

	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file rounds amounts to the sizes that a policy allows. A policy has a minimum and a maximum, and one of three kinds of sizes between
// them: multiples of a step for each resource, steps of CPU that each come with a fixed amount of memory (Policy.MemoryPerCore), or a list
// of pairs (Policy.Catalogue). With the last two, CPU and memory are coupled: they change together.

// sizeRange is a range of sizes, both ends included.
type sizeRange struct{ low, high size.Size }

func allSizes() sizeRange {
	return sizeRange{high: size.Size{CPUMillis: size.MaxCPUMillis, MemoryBytes: size.MaxMemoryBytes, Replicas: size.MaxReplicas}}
}

func (s sizeRange) contains(r size.Resource, amount int64) bool {
	return s.low.Get(r) <= amount && amount <= s.high.Get(r)
}

// includes reports whether the CPU and the memory of a size are within the range.
func (s sizeRange) includes(pair size.Size) bool {
	return s.contains(size.CPU, pair.CPUMillis) && s.contains(size.Memory, pair.MemoryBytes)
}

// bounds returns the sizes that the policy allows.
func (p *Policy) bounds() sizeRange {
	allowed := allSizes()
	allowed.low = p.Min
	for _, r := range size.Resources {
		if most := p.Max.Get(r); most > 0 {
			allowed.high.Set(r, most)
		}
	}
	return allowed
}

// withSoftMaxRaisedTo returns the policy with each soft maximum raised to the current size, and to the largest entry of the catalogue. A
// soft maximum is a default that nobody has chosen, so it must not scale down a service that is already larger.
func (p *Policy) withSoftMaxRaisedTo(current size.Size) *Policy {
	if covers(p.bounds().high, current) && len(p.Catalogue) == 0 {
		return p
	}
	largest := current
	if p.MemoryPerCore > 0 {
		// The current size may not have the policy's ratio. The maximum has to admit the next size that has it and covers the current one.
		largest = larger(current, p.fit(current, size.Size{}, allSizes()))
	}
	for _, entry := range p.Catalogue {
		largest = larger(largest, entry)
	}
	widened := *p
	for _, r := range size.Resources {
		if p.SoftMax[r] && p.Max.Get(r) > 0 {
			widened.Max.Set(r, max(p.Max.Get(r), largest.Get(r)))
		}
	}
	return &widened
}

// fit returns the smallest allowed size within the range that covers the need, or else the one that covers most of it. The current size
// counts as allowed, so a service that has enough is not raised just to reach a step. If the range contains no allowed size, the service
// keeps its current one.
func (p *Policy) fit(need, current size.Size, within sizeRange) size.Size {
	fitted := size.Size{Replicas: fitStep(need.Replicas, current.Replicas, 1, within.low.Replicas, within.high.Replicas)}
	if !p.coupled() {
		fitted.CPUMillis = fitStep(need.CPUMillis, current.CPUMillis, p.Step.CPUMillis, within.low.CPUMillis, within.high.CPUMillis)
		fitted.MemoryBytes = fitStep(need.MemoryBytes, current.MemoryBytes, p.Step.MemoryBytes, within.low.MemoryBytes, within.high.MemoryBytes)
		return fitted
	}
	pair, ok := p.fitCatalogue(need, within)
	if p.MemoryPerCore > 0 && len(p.Catalogue) == 0 {
		pair, ok = p.fitRatio(need, within)
	}
	isNeedlessRaise := covers(current, need) && covers(pair, current)
	// If no pair within the range covers the need, the service does not get one that covers less of it than its own size does.
	isNoBetter := !covers(pair, need) && covers(current, smaller(pair, need))
	staysAsItIs := within.includes(current) && (isNeedlessRaise || isNoBetter)
	if !ok || staysAsItIs {
		pair = current
	}
	fitted.CPUMillis, fitted.MemoryBytes = pair.CPUMillis, pair.MemoryBytes
	return fitted
}

// fitStep rounds one amount up to a multiple of the step between low and high. If no multiple lies between them, it returns the need,
// limited to that range. The current amount is kept where rounding would raise it without need, or lower it although the service needs
// more.
func fitStep(need, current, step, low, high int64) int64 {
	if need == 0 { // 0 means unknown: recommend no value
		return 0
	}
	step = max(step, 1)
	need = min(max(need, low), high)
	roundedUp, highestStep := ceilDiv(need, step)*step, high/step*step
	switch {
	case need <= current && current < roundedUp && current <= high: // The service has enough already.
		return current
	case roundedUp <= high:
		return roundedUp
	case highestStep < low:
		return need
	case highestStep < current && current <= high: // That step would take something from a service that needs more.
		return current
	default:
		return highestStep
	}
}

// fitCatalogue returns the first entry in the range that covers the need. If none does, it returns the one that covers most of the memory,
// and among those most of the CPU. ok is false if no entry is in the range.
func (p *Policy) fitCatalogue(need size.Size, within sizeRange) (best size.Size, ok bool) {
	var bestCPU, bestMemory int64
	for _, entry := range p.Catalogue {
		if !within.includes(entry) {
			continue
		}
		cpu, memory := min(entry.CPUMillis, need.CPUMillis), min(entry.MemoryBytes, need.MemoryBytes)
		if !ok || memory > bestMemory || memory == bestMemory && cpu > bestCPU {
			best, bestCPU, bestMemory, ok = entry, cpu, memory, true
		}
	}
	return best, ok
}

// fitRatio returns the fewest steps of CPU, each with its memory, that cover the need, as far as the range allows. The second result is
// false if no number of steps is in the range.
func (p *Policy) fitRatio(need size.Size, within sizeRange) (size.Size, bool) {
	least := max(p.stepsCovering(size.CPU, within.low.CPUMillis), p.stepsCovering(size.Memory, within.low.MemoryBytes), 1)
	most := min(p.stepsCovering(size.CPU, within.high.CPUMillis+1), p.stepsCovering(size.Memory, within.high.MemoryBytes+1)) - 1
	steps := max(p.stepsCovering(size.CPU, need.CPUMillis), p.stepsCovering(size.Memory, need.MemoryBytes), least)
	steps = min(steps, most)
	return size.Size{CPUMillis: p.amountOfSteps(size.CPU, steps), MemoryBytes: p.amountOfSteps(size.Memory, steps)}, least <= most
}

// stepInThousandths returns a thousand times the step of a resource. The memory that goes with a step of CPU is no whole number of bytes.
// If it were rounded, a core would come with a little less than Policy.MemoryPerCore.
func (p *Policy) stepInThousandths(r size.Resource) int64 {
	if r == size.Memory && p.MemoryPerCore > 0 {
		return max(max(p.Step.CPUMillis, 1)*p.MemoryPerCore, 1000)
	}
	return max(p.Step.Get(r), 1) * 1000
}

// stepsCovering returns the fewest steps of a resource that give at least an amount.
func (p *Policy) stepsCovering(r size.Resource, amount int64) int64 {
	return ceilDiv(amount*1000, p.stepInThousandths(r))
}

func (p *Policy) amountOfSteps(r size.Resource, steps int64) int64 {
	return steps * p.stepInThousandths(r) / 1000
}

// neighbours returns the next smaller and the next larger amount of a resource that the policy's steps or catalogue have. Beyond the ends
// of a catalogue, those are 0 and math.MaxInt64.
func (p *Policy) neighbours(r size.Resource, amount int64) (lower, higher int64) {
	if r != size.Replicas && len(p.Catalogue) > 0 {
		higher = math.MaxInt64
		for _, entry := range p.Catalogue {
			if have := entry.Get(r); have < amount {
				lower = max(lower, have)
			} else if have > amount {
				higher = min(higher, have)
			}
		}
		return lower, higher
	}
	return p.amountOfSteps(r, max(p.stepsCovering(r, amount)-1, 0)), p.amountOfSteps(r, p.stepsCovering(r, amount+1))
}

// roundUp returns the smallest amount of a resource that the policy allows and that covers the given one. It ignores the maximum.
func (p *Policy) roundUp(r size.Resource, amount int64) int64 {
	// neighbours returns a strictly larger amount, so subtract 1 to keep an amount that is allowed already.
	_, higher := p.neighbours(r, max(amount, p.Min.Get(r))-1)
	if higher == math.MaxInt64 { // beyond the catalogue
		return amount
	}
	return higher
}

// roundMemoryDown returns the largest step or catalogue entry up to the given amount, or 0. Like roundUp, it does not change an amount
// above the catalogue. Callers round their caps on raises with it. If a cap were lowered to the largest entry, the decision would blame
// that cap, although it is the catalogue that limits the service.
func (p *Policy) roundMemoryDown(amount int64) int64 {
	lower, _ := p.neighbours(size.Memory, amount+1)
	if _, above := p.neighbours(size.Memory, amount); above == math.MaxInt64 {
		return amount
	}
	return lower
}

// covers reports whether a size has at least the CPU and the memory of another.
func covers(have, need size.Size) bool {
	return have.CPUMillis >= need.CPUMillis && have.MemoryBytes >= need.MemoryBytes
}

// larger returns the larger amount of each resource.
func larger(a, b size.Size) size.Size {
	for _, r := range size.Resources {
		a.Set(r, max(a.Get(r), b.Get(r)))
	}
	return a
}

// smaller returns the smaller amount of each resource.
func smaller(a, b size.Size) size.Size {
	for _, r := range size.Resources {
		a.Set(r, min(a.Get(r), b.Get(r)))
	}
	return a
}

func ceilDiv(amount, by int64) int64 { return (amount + by - 1) / by }
