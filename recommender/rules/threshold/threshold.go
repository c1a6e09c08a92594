// Package threshold adds replicas when use has been above a threshold for a while, and removes one when it has been below
// another. It is the rule of the TiDB operator's TidbClusterAutoScaler. It changes the service's own replicas, and the
// policy's cool-downs set the intervals between changes. A policy may instead have groups, which are further sets of replicas beside the
// service. The rule then changes those (groups.go).
//
// Usage comes in slots of ten minutes. A slot has the CPU and memory of the busiest replica, and the total CPU of all replicas.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package threshold

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule says when a service gets more replicas, or one fewer. It looks at the usage in a window, which is the last Duration, as a share of
// the requests. CPU is that of all replicas together, and memory that of the replica which uses most. The cases are, in this order:
//
//  1. If the service was resized within the window, its replicas stay.
//  2. If CPU or memory was above Max in every slot, replicas are added until even the lowest slot would be at Max (missingReplicas).
//  3. If both were below Min in every slot, one replica is removed, unless that would take usage above Max (allowsOneLess).
//
// For example, Max is 80 %, and 4 replicas have used 120 % and 140 % of their CPU in two slots. 120 % is 1.5 times Max, so the service gets
// 6 replicas.
type Rule struct {
	CPU, Memory Thresholds
	Duration    time.Duration // how long use must have been beyond a threshold; at least ten minutes
	Templates   []Template    // without any, replicas are not limited by their size

	// CPUTemplates and MemoryTemplates name the policy's groups to which high CPU or memory usage adds replicas, in order. Empty means all.
	CPUTemplates, MemoryTemplates []string
}

// Thresholds are shares of the service's request. 0 means no threshold.
type Thresholds struct {
	Max float64 // while use is above, as many replicas are added as bring it down to this
	Min float64 // a replica is removed while use is below
}

// Template is a size that replicas are made with, and how many of them there may be. A service belongs to the template
// whose CPU and memory it has. To add replicas of another size, see recommender.Groups.
type Template struct {
	Name        string
	CPUMillis   int64
	MemoryBytes int64
	MaxReplicas int64 // 0 means any number
}

// Traits says that the rule sizes replicas.
func (Rule) Traits() recommender.Traits { return recommender.Traits{SizesReplicas: true} }

// Need implements recommender.Rule.
func (r Rule) Need(h *recommender.History) recommender.Need {
	var need recommender.Need
	replicas, why := r.replicas(h)
	if template := r.template(h.Current); template.MaxReplicas > 0 && replicas > template.MaxReplicas {
		need.MaxReplicas = template.MaxReplicas
		why += fmt.Sprintf("; the template %s has no more than %d replicas", template.Name, template.MaxReplicas)
	}
	need.Set(size.Replicas, replicas, why)
	return need
}

// replicas returns how many replicas there should be, and why. 0 says that it is not known.
func (r Rule) replicas(h *recommender.History) (replicas int64, why string) {
	current := h.Current
	if current.CPUMillis == 0 || current.MemoryBytes == 0 || current.Replicas == 0 {
		return 0, "its current requests or replicas are unknown"
	}
	begin, end := r.window(h)
	if last := len(h.Changes) - 1; last >= 0 && h.Changes[last].Time.After(begin) {
		return current.Replicas, "it was resized on " + recommender.Date(h.Changes[last].Time) + ", and there is too little usage data since then"
	}
	cpu, memory := r.uses(h, begin, end)
	if !cpu.known && !memory.known {
		return 0, fmt.Sprintf("its usage in the last %.0f minutes is not known", end.Sub(begin).Minutes())
	}
	why = fmt.Sprintf("in the last %.0f minutes it used %s", end.Sub(begin).Minutes(), describe(cpu, memory))
	added := max(cpu.missingReplicas(h, float64(current.Replicas)), memory.missingReplicas(h, float64(current.Replicas)))
	needsLess := (r.CPU.Min > 0 || r.Memory.Min > 0) && cpu.allowsOneLess(current.Replicas) && memory.allowsOneLess(current.Replicas)
	switch {
	case added > 0:
		return current.Replicas + added, why + "; it needs " + moreReplicas(added)
	case needsLess:
		return current.Replicas - 1, why + "; one replica fewer is enough"
	default:
		return current.Replicas, why
	}
}

func moreReplicas(count int64) string {
	if count == 1 {
		return "one more replica"
	}
	return fmt.Sprintf("%d more replicas", count)
}

// window returns the time whose usage counts. It ends with the last slot that is over.
func (r Rule) window(h *recommender.History) (begin, end time.Time) {
	end = h.Now.Truncate(recommender.SlotLength)
	return end.Add(-max(r.Duration.Truncate(recommender.SlotLength), recommender.SlotLength)), end
}

func slotsIn(h *recommender.History, begin, end time.Time) []recommender.Slot {
	slots := h.Since(begin)
	for len(slots) > 0 && slots[len(slots)-1].Start >= end.Unix() {
		slots = slots[:len(slots)-1]
	}
	return slots
}

// template returns the template that the service belongs to, or an empty one.
func (r Rule) template(current size.Size) Template {
	for _, template := range r.Templates {
		if template.CPUMillis == current.CPUMillis && template.MemoryBytes == current.MemoryBytes {
			return template
		}
	}
	return Template{}
}

// use is how much of a resource was used in some slots, as shares of what the service has.
type use struct {
	Thresholds

	resource    size.Resource
	least, most float64 // the lowest and the highest share in any slot; least starts at 1e9, so that the first slot replaces it
	newest      float64 // the latest usage, even of the slot that is not over; it can only prevent a scale-in
	saturated   bool    // a limit has hidden how much more was needed
	known       bool    // the usage is known in every slot
	complete    bool    // the usage of every replica is known in every slot
}

func (r Rule) uses(h *recommender.History, begin, end time.Time) (cpu, memory use) {
	current := h.Current
	slots := slotsIn(h, begin, end)
	known := len(slots) == int(end.Sub(begin)/recommender.SlotLength)
	cpu = use{Thresholds: r.CPU, resource: size.CPU, least: 1e9, known: known, complete: known}
	memory = use{Thresholds: r.Memory, resource: size.Memory, least: 1e9, known: known, complete: known}
	for _, slot := range slots {
		// In a rollout, old and new pods both report, which inflates the total.
		total := min(slot.CPUTotalMillis, current.Replicas*slot.CPUMillis)
		cpu.add(float64(total)/float64(current.Replicas*current.CPUMillis), int64(slot.CPUReplicas), current.Replicas)
		memory.add(float64(slot.MemoryBytes)/float64(current.MemoryBytes), int64(slot.MemoryReplicas), current.Replicas)
	}
	newestCPU, newestMemory := newestUsage(h, begin)
	cpu.newest, memory.newest = newestCPU/float64(current.Replicas*current.CPUMillis), newestMemory
	cpu.saturated = isSaturated(h, slots)
	return cpu, memory
}

// newestUsage returns the last known CPU usage of all replicas in millicores, and the share of its memory that the fullest one used.
// Early in a slot only some replicas have reported, so the others are taken to use as much as those.
func newestUsage(h *recommender.History, since time.Time) (cpuMillis, memoryShare float64) {
	current := h.Current
	for _, slot := range h.Since(since) {
		if slot.CPUReplicas > 0 {
			each := float64(slot.CPUTotalMillis) / float64(max(1, min(int64(slot.CPUReplicas), current.Replicas)))
			cpuMillis = float64(current.Replicas) * min(each, float64(slot.CPUMillis))
		}
		if slot.MemoryReplicas > 0 && current.Replicas > 0 && current.MemoryBytes > 0 {
			memoryShare = float64(slot.MemoryBytes) / float64(current.MemoryBytes)
		}
	}
	return cpuMillis, memoryShare
}

// isSaturated reports whether, in each slot, the replicas together used more than 90 % of their CPU limits and were mostly throttled.
func isSaturated(h *recommender.History, slots []recommender.Slot) bool {
	limits := float64(h.Current.Replicas * cmp.Or(h.Limits.CPUMillis, h.Current.CPUMillis))
	return len(slots) > 0 && !slices.ContainsFunc(slots, func(slot recommender.Slot) bool {
		return float64(slot.CPUTotalMillis) <= 0.9*limits || float64(slot.ThrottledSeconds) <= recommender.SlotLength.Seconds()/2
	})
}

// add records one slot, in which seen of the service's replicas have reported their usage.
func (u *use) add(share float64, seen, replicas int64) {
	u.least, u.most = min(u.least, share), max(u.most, share)
	u.known = u.known && seen > 0
	u.complete = u.complete && seen >= replicas
}

// above reports whether usage was above the upper threshold in every slot.
func (u use) above() bool { return u.known && u.Max > 0 && u.least > u.Max }

// missingReplicas returns how many more replicas bring the lowest usage of the window down to the upper threshold. The argument capacity is
// what the service has, counted in replicas of the size that is added. If a CPU limit hides the demand, the result at least doubles that
// capacity.
func (u use) missingReplicas(h *recommender.History, capacity float64) int64 {
	if !u.above() {
		return 0
	}
	if u.growsInVain(h) {
		return 1
	}
	growth := u.least/u.Max - 1
	if u.saturated {
		growth = max(growth, 1)
	}
	const roundingError = 1e-9
	return int64(max(1, min(math.Ceil(growth*capacity-roundingError), float64(size.MaxReplicas))))
}

// growsInVain reports whether more replicas do not seem to help. That is so if their number has grown eightfold since usage was last within
// the upper threshold. A busy loop or a cache fills any number of replicas, and a policy need not have a maximum. Growing in proportion to
// the usage would then multiply the replicas without end, so the caller adds only one at a time.
func (u use) growsInVain(h *recommender.History) bool {
	const maxGrowth = 8
	var since time.Time
	for _, slot := range slices.Backward(h.Usage) {
		since = time.Unix(slot.Start, 0)
		used := size.Size{CPUMillis: slot.CPUMillis, MemoryBytes: slot.MemoryBytes}.Get(u.resource)
		if used > 0 && float64(used) <= u.Max*float64(h.Current.Get(u.resource)) {
			break
		}
	}
	before, now := replicasAt(h, since), h.Current.Replicas
	if before == 0 && len(h.Changes) > 0 { // Usage may be older than the first known size.
		before = h.Changes[0].Size.Replicas
	}
	for _, group := range h.Groups {
		before, now = before+replicasAt(group, since), now+group.Current.Replicas
	}
	return before > 0 && now >= maxGrowth*before
}

func replicasAt(h *recommender.History, at time.Time) int64 {
	for _, change := range slices.Backward(h.Changes) {
		if !change.Time.After(at) {
			return change.Size.Replicas
		}
	}
	return 0
}

func (u use) allowsOneLess(replicas int64) bool {
	return u.complete && u.isLow(float64(replicas), float64(replicas-1))
}

// isLow reports whether the service can shrink from capacity to left, such as from 4 replicas to 3. Usage has to be below the lower
// threshold now, and must not be above the upper one afterwards. Without an upper threshold, it has to stay within 100 %.
func (u use) isLow(capacity, left float64) bool {
	most := max(u.most, u.newest)
	return (u.Min == 0 || most < u.Min) && most*capacity <= cmp.Or(u.Max, 1)*left
}

// describe says what was used: "45 to 60 % of its CPU and 30 % of its memory".
func describe(uses ...use) string {
	var parts []string
	for _, use := range uses {
		least, most := fmt.Sprintf("%.0f", 100*use.least), fmt.Sprintf("%.0f", 100*use.most)
		if least != most {
			most = least + " to " + most
		}
		part := fmt.Sprintf("%s %% of its %s", most, use.resource)
		switch {
		case !use.known:
			continue
		case use.saturated:
			part += " (throttled at its limit)"
		case use.most < use.Min && use.newest >= use.Min:
			part += fmt.Sprintf(" (now %.0f %%)", 100*use.newest)
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, " and ")
}
