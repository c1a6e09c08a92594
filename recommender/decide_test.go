package recommender_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// steady is the history of a service that has used the same for 8 days.
func steady(has size.Size, cpu, memory int64) *recommender.History {
	h := &recommender.History{Now: noon, Current: has, Changes: []recommender.Change{{Time: noon.Add(-10 * day), Size: has}}}
	for at := noon.Add(-8 * day); at.Before(noon); at = at.Add(slot) {
		h.Usage = append(h.Usage, recommender.Slot{
			Start: at.Unix(), CPUMillis: cpu, CPUTotalMillis: cpu * has.Replicas, MemoryBytes: memory,
			CPUReplicas: int32(has.Replicas), MemoryReplicas: int32(has.Replicas),
		})
	}
	return h
}

func has(cores float64, memory, replicas int64) size.Size {
	return size.Size{CPUMillis: int64(1000 * cores), MemoryBytes: memory * gib, Replicas: replicas}
}

// These went wrong elsewhere or in the first design; the names say where that was reported.
//
// No source reports limits here, so the defaults ask for the CPU usage plus 20 %, and for the memory usage plus 15 %. An OOM kill at 4Gi
// asks for 1.2 times that, which is rounded up to 4928Mi.
func TestKnownFaults(t *testing.T) {
	killed := func(h *recommender.History, had int64) {
		for minute := range 5 {
			at := noon.Add(time.Duration(4*minute-20) * time.Minute)
			h.Signals = append(h.Signals, recommender.Signal{Time: at, Kill: true, MemoryBytes: had})
		}
	}
	for _, test := range []struct {
		name    string
		policy  string // the fields that differ from the defaults
		history *recommender.History
		happens func(h *recommender.History)
		want    size.Size
		reason  string
	}{
		{
			name:    "killed, though no scrape saw much memory (kubernetes/autoscaler#4981)",
			history: steady(has(1, 4, 1), 800, gib),
			happens: func(h *recommender.History) { killed(h, gib) }, // the exporter sends what was used
			want:    size.Size{CPUMillis: 1000, MemoryBytes: 4928 * mib, Replicas: 1}, reason: "KILLED_FOR_MEMORY",
		},
		{
			name:    "killed within the cool-down of a raise of CPU (gardener-attic/hvpa-controller#60)",
			policy:  "cool_down: {up: 30m}, min_change: {up: 50%}, max_change: {up: 1%}",
			history: steady(has(2, 4, 1), 1700, 2*gib),
			happens: func(h *recommender.History) {
				h.Changes = []recommender.Change{{Time: noon.Add(-9 * day), Size: has(1, 4, 1)}, {Time: noon.Add(-25 * time.Minute), Size: h.Current}}
				killed(h, 4*gib)
			},
			want: size.Size{CPUMillis: 2000, MemoryBytes: 4928 * mib, Replicas: 1}, reason: "KILLED_FOR_MEMORY",
		},
		{
			name:    "one of 20 replicas is busy (kubernetes/autoscaler#6420)",
			history: steady(has(8, 4, 20), 300, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-60:] {
					h.Usage[len(h.Usage)-1-i].CPUMillis = 3000
				}
			},
			want: has(3.6, 4, 20), reason: "NEEDS_LESS_CPU",
		},
		{
			name:    "use is capped, so the need cannot be seen (gardener/autoscaler#47)",
			history: steady(has(1, 4, 1), 200, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-3:] {
					h.Usage[len(h.Usage)-1-i].CPUMillis = 990
				}
			},
			want: has(2, 4, 1), reason: "CPU_AT_LIMIT",
		},
		{
			name:    "throttled, but idle on average (kubernetes/autoscaler#4230)",
			history: steady(has(1, 4, 1), 300, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage {
					h.Usage[i].ThrottledSeconds = 200
				}
			},
			want: has(2, 4, 1), reason: "throttled at its CPU limit of 1 core",
		},
		{
			name:    "no limit, so it always uses more than it has",
			history: steady(has(1, 4, 1), 3000, 3584<<20),
			want:    has(3.6, 4, 1), reason: "NEEDS_MORE_CPU",
		},
		{
			name:    "nobody has told its CPU",
			history: steady(has(0, 4, 1), 30_000, 3584<<20),
			want:    has(0, 4, 1), reason: "NEEDS_MORE_CPU",
		},
		{
			name:    "CPU use is suddenly reported in millicores",
			history: steady(has(4, 4, 1), 3000, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-100:] {
					h.Usage[len(h.Usage)-1-i].CPUMillis *= 1000
				}
			},
			want: has(4, 4, 1), reason: "samples must be in cores",
		},
		{
			name:    "memory use is multiplied by 1,024 once too often",
			history: steady(has(8, 4, 1), 3000, 3<<40),
			want:    has(3.6, 4, 1), reason: "UNLIKELY_USE",
		},
		{
			name:    "killed, and nobody has told its memory",
			history: steady(has(1, 0, 1), 800, gib),
			happens: func(h *recommender.History) { killed(h, 4*gib) },
			want:    has(1, 0, 1), reason: "KILLED_FOR_MEMORY",
		},
		{
			name:    "one impossible value (thanos-io/thanos#1788)",
			history: steady(has(1, 4, 1), 800, 3584<<20),
			happens: func(h *recommender.History) { h.Usage[len(h.Usage)-2].CPUMillis = 16_667_000 },
			want:    has(1, 4, 1),
		},
		{
			name:    "memory is not measured (kubernetes/kubernetes#109214)",
			history: steady(has(8, 4, 1), 1000, 0),
			happens: func(h *recommender.History) {
				for i := range h.Usage {
					h.Usage[i].MemoryReplicas = 0
				}
			},
			want: has(1.2, 4, 1), reason: "no memory usage data",
		},
		{
			name:    "the platform counts a replica too many",
			history: steady(has(8, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) {
				for i := range h.Usage {
					h.Usage[i].CPUReplicas, h.Usage[i].MemoryReplicas = 1, 1
				}
			},
			want: has(8, 16, 2), reason: "1 of 2 replicas seen",
		},
		{
			name:    "the clock of who measures is two hours late",
			history: steady(has(8, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) { h.Usage = h.Usage[:len(h.Usage)-12] },
			want:    has(8, 16, 2), reason: "its newest samples are from 3 May 10:00 UTC",
		},
		{
			name:   "the busy replicas fall silent, and the others look idle",
			policy: "rule: threshold", history: steady(has(4, 16, 3), 2000, 4*gib),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-3:] {
					silent := &h.Usage[len(h.Usage)-1-i]
					silent.CPUMillis, silent.CPUTotalMillis, silent.CPUReplicas = 100, 100, 1
				}
			},
			want: has(4, 16, 3),
		},
		{
			name:   "advice below what is used",
			policy: "rule: external", history: steady(has(4, 64, 1), 2000, 40*gib),
			happens: func(h *recommender.History) {
				h.Advice = &recommender.Advice{Time: noon, Size: has(4, 1, 1)}
			},
			want: size.Size{CPUMillis: 4000, MemoryBytes: 43136 * mib, Replicas: 1}, reason: "MEMORY_USED", // 40Gi are 95 % of that
		},
		{
			name:    "coupled sizes ignore the largest change",
			policy:  "memory_per_core: 4Gi, step: {cpu: 1}, max_change: {down: 50%}",
			history: steady(has(2, 64, 1), 1000, 12*gib),
			want:    has(8, 32, 1), reason: "LARGEST_CHANGE",
		},
		{
			name:    "replicas come and go all the time, which is no missing data",
			history: steady(has(4, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) {
				for at := noon.Add(-4 * time.Hour); at.Before(noon); at = at.Add(slot) {
					h.Changes = append(h.Changes, recommender.Change{Time: at.Add(9 * time.Minute), Size: has(4, 16, 3)}, recommender.Change{Time: at.Add(slot), Size: h.Current})
				}
			},
			want: size.Size{CPUMillis: 1200, MemoryBytes: 4736 * mib, Replicas: 2}, reason: "NEEDS_LESS_MEMORY",
		},
		{
			name:   "nothing is known, and the catalogue lacks the present size",
			policy: "catalogue: [{cpu: 2, memory: 8Gi}, {cpu: 4, memory: 16Gi}]", history: &recommender.History{Now: noon, Current: has(3, 12, 1)},
			want: has(3, 12, 1), reason: "NO_DATA",
		},
		{
			name:    "stopped every night, which is no missing data",
			history: steady(has(4, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) {
				h.Usage = slices.DeleteFunc(h.Usage, func(s recommender.Slot) bool { return time.Unix(s.Start, 0).UTC().Hour() < 8 })
				for night := range 8 {
					midnight := noon.Add(time.Duration(night-8)*day + 12*time.Hour)
					h.Changes = append(h.Changes, recommender.Change{Time: midnight}, recommender.Change{Time: midnight.Add(8 * time.Hour), Size: h.Current})
				}
			},
			want: size.Size{CPUMillis: 1200, MemoryBytes: 4736 * mib, Replicas: 2}, reason: "NEEDS_LESS_MEMORY",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.happens != nil {
				test.happens(test.history)
			}
			d := recommender.Decide(defaultsWith(t, test.policy), test.history)
			require.Equal(t, test.want, d.Target, "%+v", d)
			require.Contains(t, reasons(d), test.reason)
		})
	}
}

// Each row is a reason why a service gets something else than it needs, or gets it later.
func TestReasons(t *testing.T) {
	const hours = `lower_hours: {days: mon, from: "22:00", to: "04:00"}` // it is Sunday
	changed := func(h *recommender.History) {
		h.Changes = append(h.Changes, recommender.Change{Time: noon.Add(-5 * time.Hour), Size: h.Current})
		h.Changes[0].Size = has(1, 1, 2)
	}
	for _, test := range []struct {
		reason  string
		policy  string // of a service that needs 4 cores and 8 GiB
		current size.Size
		happens func(h *recommender.History)
		want    size.Size
		state   recommender.State
	}{
		{"NEEDS_MORE_CPU", "", has(2, 8, 2), nil, has(4, 8, 2), recommender.StateOK},
		{"NEEDS_LESS_MEMORY", "", has(4, 16, 2), nil, has(4, 8, 2), recommender.StateOK},
		{"OFF", "mode: {cpu: off, memory: off}", has(2, 16, 2), nil, has(2, 16, 2), recommender.StateHeld},
		{"OBSERVE_ONLY", "mode: {cpu: observe-only, memory: observe-only}", has(2, 16, 2), nil, has(2, 16, 2), recommender.StateHeld},
		{"UP_ONLY", "mode: {cpu: up-only, memory: up-only}", has(2, 16, 2), nil, has(4, 16, 2), recommender.StateHeld},
		{"OUTSIDE_HOURS", hours, has(2, 16, 2), nil, has(4, 16, 2), recommender.StateHeld},
		{"COOL_DOWN", "cool_down: {up: 1h, down: 6h}", has(2, 16, 2), changed, has(4, 16, 2), recommender.StateHeld},
		{"LARGEST_CHANGE", "max_change: {up: 50%, down: 25%}", has(2, 16, 2), nil, has(3, 12, 2), recommender.StateHeld},
		{"POLICY_MAXIMUM", "max: {cpu: 3}", has(2, 8, 2), nil, has(3, 8, 2), recommender.StateLimited},
		{"POLICY_SIZE", "min: {cpu: 6}", has(4, 8, 2), nil, has(6, 8, 2), recommender.StateOK},
		{"MEMORY_NEEDED", "max: {memory: 4Gi}", has(4, 12, 2), nil, has(4, 12, 2), recommender.StateLimited},
		{"SIZE_UNKNOWN", "", has(0, 8, 2), nil, has(0, 8, 2), recommender.StateHeld},
		{"CHANGE_NOT_APPLIED", "", has(4, 8, 2), func(h *recommender.History) {
			h.Changes = []recommender.Change{{Time: noon.Add(-9 * day), Size: has(4, 6, 2)}, {Time: noon.Add(-5 * time.Hour), Size: h.Current}}
			h.Signals = []recommender.Signal{{Time: noon.Add(-time.Minute), Kill: true, MemoryBytes: 6 * gib}}
		}, has(4, 8, 2), recommender.StateHeld},
		{"", "min_change: 20%", has(3.5, 9, 2), nil, has(3.5, 9, 2), recommender.StateOK},
	} {
		t.Run(test.reason, func(t *testing.T) {
			h := steady(test.current, 1000, 4*gib)
			if test.happens != nil {
				test.happens(h)
			}
			p := defaultsWith(t, test.policy)
			p.Rule = fixed(has(4, 8, 0))
			d := recommender.Decide(p, h)
			require.Equal(t, test.want, d.Target, "%+v", d)
			require.Equal(t, test.state, d.State, "%+v", d)
			require.Contains(t, reasons(d), test.reason)
		})
	}
}

func reasons(d recommender.Decision) string {
	text := ""
	for _, reason := range d.Reasons {
		text += reason.Code + ": " + reason.Message + "\n"
	}
	return text
}

func BenchmarkDecide(b *testing.B) {
	h := steady(size.Size{CPUMillis: 4000, MemoryBytes: 16 * gib, Replicas: 3}, 0, 0)
	for i := range h.Usage {
		h.Usage[i].CPUMillis, h.Usage[i].MemoryBytes = 1000+int64(i*7919%1500), int64(8+i%3)*gib
	}
	for name, rule := range rules {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				recommender.Decide(&recommender.Policy{Rule: rule}, h)
			}
		})
	}
}
