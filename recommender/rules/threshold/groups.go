package threshold

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// A group is a set of further replicas beside a service, made from a template in the policy that may have another size. The service's own
// replicas are the "base", and stay as they are. This file applies the thresholds to the base and its groups together, and decides which
// group gets or loses a replica.
//
// Replicas are added when usage has stayed above the upper threshold (Max) for the whole window, the last few slots of ten minutes. One is
// removed when usage has stayed below the lower threshold (Min). The type load has the usage of the base and its groups. Its fields cpu and
// memory each hold the two thresholds, and the lowest and highest usage in the window as a share of the requests.
//
// For example, the base has 3 replicas of 4 cores, which use at least 12 cores in every slot. With a Max of 80 %, that load needs 15 cores.
// If the first template has 2 cores, its group gets 2 replicas. When the load falls below Min, they are removed one at a time.

// NextGroupChange implements recommender.GroupRule. It adds replicas to the first template that is below its maximum, or removes one from
// the last group that has any.
//
// CPU is the usage of base and groups together, as a share of what they request now. The total load does not depend on how many replicas
// share it, so usage from before the last change counts, and the next change need not wait for new usage. Memory is that of the fullest
// replica. A change may alter that, so memory counts only if nothing has changed within the window.
func (r Rule) NextGroupChange(h *recommender.History, groups recommender.Groups) recommender.GroupNeed {
	if h.Current.CPUMillis == 0 || h.Current.MemoryBytes == 0 || h.Current.Replicas == 0 {
		return recommender.GroupNeed{Unknown: true, Why: "its current requests or replicas are unknown"}
	}
	begin, end := r.window(h)
	l := r.loadOf(h, begin, end)
	if !l.cpu.known && !l.memory.known {
		return recommender.GroupNeed{Unknown: true, Why: fmt.Sprintf("its usage in the last %.0f minutes is not known", end.Sub(begin).Minutes())}
	}
	why := fmt.Sprintf("in the last %.0f minutes it used %s, groups included", end.Sub(begin).Minutes(), describe(l.cpu, l.memory))
	switch {
	case l.cpu.above():
		return l.addReplicas(h, firstBelowMaximum(h, groups, r.CPUTemplates), l.cpu, why)
	case l.memory.above() && !l.hasChanged:
		return l.addReplicas(h, firstBelowMaximum(h, groups, r.MemoryTemplates), l.memory, why)
	}
	last := r.lastFilled(h, groups)
	neverScalesIn := r.CPU.Min == 0 && r.Memory.Min == 0
	if last == "" || neverScalesIn || !l.isLowWithout(h.Groups[last].Current) {
		return recommender.GroupNeed{Why: why}
	}
	if l.missing != "" {
		return recommender.GroupNeed{Why: why, Missing: l.missing}
	}
	return recommender.GroupNeed{Group: last, Replicas: h.GroupReplicas(last) - 1, Why: why + "; one replica fewer in the group " + last + " is enough"}
}

// templatesToFill returns the templates to which replicas are added, in order: those that a threshold names, or all if it names none.
func templatesToFill(groups recommender.Groups, names []string) []string {
	if len(names) > 0 {
		return names
	}
	for _, template := range groups.Templates {
		names = append(names, template.Name)
	}
	return names
}

// firstBelowMaximum returns the first template whose group is below its maximum, or else the last one.
func firstBelowMaximum(h *recommender.History, groups recommender.Groups, names []string) (template recommender.Template) {
	for _, name := range templatesToFill(groups, names) {
		template, _ = groups.Template(name)
		if template.MaxReplicas == 0 || h.GroupReplicas(name) < template.MaxReplicas {
			break
		}
	}
	return template
}

// addReplicas asks for as many replicas of a template as the usage needs. What does not fit is left to the next evaluation.
func (l load) addReplicas(h *recommender.History, template recommender.Template, u use, why string) recommender.GroupNeed {
	replica := size.Size{CPUMillis: cmp.Or(template.CPUMillis, h.Current.CPUMillis), MemoryBytes: cmp.Or(template.MemoryBytes, h.Current.MemoryBytes)}
	current := h.GroupReplicas(template.Name)
	// Count what the base and its groups have in replicas of the template: 12 cores are 6 replicas of 2 cores.
	added := u.missingReplicas(h, float64(l.capacity.Get(u.resource))/float64(replica.Get(u.resource)))
	if current < template.MaxReplicas {
		added = min(added, template.MaxReplicas-current)
	}
	why += fmt.Sprintf("; it needs %s in the group %s", moreReplicas(added), template.Name)
	return recommender.GroupNeed{Group: template.Name, Replicas: current + added, Why: why}
}

// lastFilled returns the group that loses the next replica, or "" if no group has any. Groups are emptied in the opposite order to that in
// which they are filled. Groups to which no threshold adds replicas are emptied first.
func (r Rule) lastFilled(h *recommender.History, groups recommender.Groups) string {
	var order []string
	if r.CPU.Max > 0 {
		order = templatesToFill(groups, r.CPUTemplates)
	}
	if r.Memory.Max > 0 {
		order = slices.Concat(order, templatesToFill(groups, r.MemoryTemplates))
	}
	last, place := "", -1
	for _, name := range slices.Sorted(maps.Keys(h.Groups)) {
		i := slices.Index(order, name)
		if i < 0 {
			i = len(order)
		}
		if h.GroupReplicas(name) > 0 && i >= place {
			last, place = name, i
		}
	}
	return last
}

// load is what base and groups used together.
type load struct {
	cpu, memory use
	capacity    size.Size // of all replicas together
	hasChanged  bool      // replicas came or went since the window began
	missing     string    // says that the base or a group lacks the usage of some replica, which forbids a scale-in
}

// loadOf adds up the usage of the base and its groups, slot by slot. For CPU it takes the sum, and for memory the fullest replica.
//
// It checks for gaps in the data at two levels. Any change needs the usage to be known, which means that some replica of the base has
// reported it in every slot. Removing a replica needs more: every replica of the base and of the groups must have reported in every slot.
// Otherwise l.missing says where data is lacking.
func (r Rule) loadOf(h *recommender.History, begin, end time.Time) load {
	slotCount := int(end.Sub(begin) / recommender.SlotLength)
	// The lowest share (least) starts at 1e9, so that the first slot replaces it.
	l := load{
		cpu:    use{Thresholds: r.CPU, resource: size.CPU, least: 1e9, known: true},
		memory: use{Thresholds: r.Memory, resource: size.Memory, least: 1e9, known: true},
	}
	cpu, memory := make([]int64, slotCount), make([]float64, slotCount)
	var newestCPU float64
	// add adds the base or one group, and returns in how many slots it has reported CPU and memory.
	add := func(name string, member *recommender.History) (cpuSlots, memorySlots int) {
		current, complete := member.Current, 0
		l.capacity.CPUMillis += current.Replicas * current.CPUMillis
		l.capacity.MemoryBytes += current.Replicas * current.MemoryBytes
		l.hasChanged = l.hasChanged || member.LastScaling().After(begin) || member.ResizedSince(begin)
		cpuMillis, memoryShare := newestUsage(member, begin)
		newestCPU, l.memory.newest = newestCPU+cpuMillis, max(l.memory.newest, memoryShare)
		most := mostReplicas(member, begin)
		for _, slot := range slotsIn(member, begin, end) {
			i := int(time.Unix(slot.Start, 0).Sub(begin) / recommender.SlotLength)
			cpu[i] += min(slot.CPUTotalMillis, most*slot.CPUMillis) // In a rollout, old and new pods both report, which inflates the total.
			if current.Replicas > 0 && current.MemoryBytes > 0 {
				memory[i] = max(memory[i], float64(slot.MemoryBytes)/float64(current.MemoryBytes))
			}
			cpuSlots += int(min(slot.CPUReplicas, 1))
			memorySlots += int(min(slot.MemoryReplicas, 1))
			if int64(min(slot.CPUReplicas, slot.MemoryReplicas)) >= current.Replicas {
				complete++
			}
		}
		if current.Replicas > 0 && complete < slotCount && l.missing == "" {
			l.missing = fmt.Sprintf("not every replica of %s has reported its usage throughout the last %.0f minutes", name, end.Sub(begin).Minutes())
		}
		return cpuSlots, memorySlots
	}
	cpuSlots, memorySlots := add("the base", h)
	for _, name := range slices.Sorted(maps.Keys(h.Groups)) {
		add("the group "+name, h.Groups[name])
	}
	for i := range slotCount {
		// use.add also checks how many replicas have reported. That is done separately here, so "1 of 0 replicas" turns its check off.
		l.cpu.add(float64(cpu[i])/float64(l.capacity.CPUMillis), 1, 0)
		l.memory.add(memory[i], 1, 0)
	}
	l.cpu.known, l.memory.known = cpuSlots == slotCount, memorySlots == slotCount
	l.cpu.newest = newestCPU / float64(l.capacity.CPUMillis)
	l.cpu.saturated = !l.hasChanged && isSaturated(h, slotsIn(h, begin, end))
	return l
}

// mostReplicas returns the highest number of replicas since a time.
func mostReplicas(h *recommender.History, since time.Time) int64 {
	most := h.Current.Replicas
	for _, change := range slices.Backward(h.Changes) {
		most = max(most, change.Size.Replicas)
		if !change.Time.After(since) {
			break
		}
	}
	return most
}

// isLowWithout reports whether usage is below the lower thresholds, and would not be above the upper ones without one replica of that size.
// Memory counts only if the rule has thresholds for it, as many databases fill a fixed share of theirs.
func (l load) isLowWithout(replica size.Size) bool {
	for _, u := range []use{l.cpu, l.memory} {
		if u.resource == size.Memory && u.Thresholds == (Thresholds{}) {
			continue
		}
		capacity := float64(l.capacity.Get(u.resource))
		isOutdated := u.resource == size.Memory && l.hasChanged // Memory usage from before a change says nothing about the time after.
		if isOutdated || !u.isLow(capacity, capacity-float64(replica.Get(u.resource))) {
			return false
		}
	}
	return true
}
