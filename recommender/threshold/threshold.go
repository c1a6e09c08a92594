// Package threshold adds a replica when use has been above a threshold for a while, and removes one when it has been below
// another. It is the rule of the TiDB operator's TidbClusterAutoScaler. Under a policy with groups it changes those (groups.go).
// Otherwise it changes the service's own replicas, and the intervals between changes are the policy's cool-downs.
package threshold

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// Rule says when a service gets one replica more or less. CPU is that of all replicas together, memory that of the replica
// which uses most.
type Rule struct {
	CPU, Memory Thresholds
	Duration    time.Duration // how long use must have been beyond a threshold; at least ten minutes
	Templates   []Template    // without any, replicas are not limited by their size

	// CPUTemplates and MemoryTemplates name the policy's groups that each threshold fills, in order. By default it fills all.
	CPUTemplates, MemoryTemplates []string
}

// Thresholds are shares of what the service has. 0 means none.
type Thresholds struct {
	Max float64 // a replica is added while use is above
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
	needsMore := cpu.above() || memory.above()
	needsLess := (r.CPU.Min > 0 || r.Memory.Min > 0) && cpu.allowsOneLess(current.Replicas) && memory.allowsOneLess(current.Replicas)
	switch {
	case needsMore:
		return current.Replicas + 1, why + "; it needs one more replica"
	case needsLess:
		return current.Replicas - 1, why + "; one replica fewer is enough"
	default:
		return current.Replicas, why
	}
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
	least, most float64
	known       bool // in every slot
	complete    bool // of every replica in every slot
}

func (r Rule) uses(h *recommender.History, begin, end time.Time) (cpu, memory use) {
	had := h.Current
	slots := slotsIn(h, begin, end)
	known := len(slots) == int(end.Sub(begin)/recommender.SlotLength)
	cpu = use{Thresholds: r.CPU, resource: size.CPU, least: 1e9, known: known, complete: known}
	memory = use{Thresholds: r.Memory, resource: size.Memory, least: 1e9, known: known, complete: known}
	for _, slot := range slots {
		total := min(slot.CPUTotalMillis, had.Replicas*slot.CPUMillis) // a roll-out shows more replicas than the service has
		cpu.add(float64(total)/float64(had.Replicas*had.CPUMillis), int64(slot.CPUReplicas), had.Replicas)
		memory.add(float64(slot.MemoryBytes)/float64(had.MemoryBytes), int64(slot.MemoryReplicas), had.Replicas)
	}
	return cpu, memory
}

func (u *use) add(share float64, seen, replicas int64) {
	u.least, u.most = min(u.least, share), max(u.most, share)
	u.known = u.known && seen > 0
	u.complete = u.complete && seen >= replicas
}

func (u use) above() bool { return u.known && u.Max > 0 && u.least > u.Max }

func (u use) allowsOneLess(replicas int64) bool {
	return u.complete && u.isLow(float64(replicas), float64(replicas-1))
}

// isLow reports whether use is below the lower threshold, and would not be above the upper one if less capacity were left.
func (u use) isLow(capacity, left float64) bool {
	return (u.Min == 0 || u.most < u.Min) && u.most*capacity <= cmp.Or(u.Max, 1)*left
}

// describe says what was used: "45 to 60 % of its CPU and 30 % of its memory".
func describe(uses ...use) string {
	var parts []string
	for _, use := range uses {
		least, most := fmt.Sprintf("%.0f", 100*use.least), fmt.Sprintf("%.0f", 100*use.most)
		if least != most {
			most = least + " to " + most
		}
		if use.known {
			parts = append(parts, fmt.Sprintf("%s %% of its %s", most, use.resource))
		}
	}
	return strings.Join(parts, " and ")
}
