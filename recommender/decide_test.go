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
func TestKnownFaults(t *testing.T) {
	steps := size.Size{CPUMillis: 250, MemoryBytes: gib / 2}
	usage := recommender.Policy{Rule: rules["usage"], Step: steps}
	killed := func(h *recommender.History, had int64) {
		for minute := range 5 {
			at := noon.Add(time.Duration(4*minute-20) * time.Minute)
			h.Signals = append(h.Signals, recommender.Signal{Time: at, Kill: true, MemoryBytes: had})
		}
	}
	for _, test := range []struct {
		name    string
		policy  recommender.Policy
		history *recommender.History
		happens func(h *recommender.History)
		want    size.Size
		reason  string
	}{
		{
			name:   "killed, though no scrape saw much memory (kubernetes/autoscaler#4981)",
			policy: usage, history: steady(has(1, 4, 1), 900, gib),
			happens: func(h *recommender.History) { killed(h, gib) }, // the exporter sends what was used
			want:    has(1, 5, 1), reason: "KILLED_FOR_MEMORY",
		},
		{
			name: "killed within the cool-down of a raise of CPU (gardener-attic/hvpa-controller#60)",
			policy: recommender.Policy{
				Rule: rules["usage"], Step: steps, CoolDown: recommender.Directions[time.Duration]{Up: 30 * time.Minute},
				MinChange: recommender.Directions[float64]{Up: 0.5}, MaxChange: recommender.Directions[float64]{Up: 0.01},
			},
			history: steady(has(2, 4, 1), 1700, 2*gib),
			happens: func(h *recommender.History) {
				h.Changes = []recommender.Change{{Time: noon.Add(-9 * day), Size: has(1, 4, 1)}, {Time: noon.Add(-25 * time.Minute), Size: h.Current}}
				killed(h, 4*gib)
			},
			want: has(2, 5, 1), reason: "KILLED_FOR_MEMORY",
		},
		{
			name:   "one of 20 replicas is busy (kubernetes/autoscaler#6420)",
			policy: usage, history: steady(has(4, 4, 20), 300, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-60:] {
					h.Usage[len(h.Usage)-1-i].CPUMillis = 3000
				}
			},
			want: has(3.5, 4, 20), reason: "NEEDS_LESS_CPU",
		},
		{
			name:   "use is capped, so the need cannot be seen (gardener/autoscaler#47)",
			policy: usage, history: steady(has(1, 4, 1), 200, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-3:] {
					h.Usage[len(h.Usage)-1-i].CPUMillis = 990
				}
			},
			want: has(2, 4, 1), reason: "CPU_AT_LIMIT",
		},
		{
			name:   "throttled, but idle on average (kubernetes/autoscaler#4230)",
			policy: usage, history: steady(has(1, 4, 1), 300, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage {
					h.Usage[i].ThrottledSeconds = 200
				}
			},
			want: has(2, 4, 1), reason: "throttled at its CPU limit of 1 core",
		},
		{
			name:   "no limit, so it always uses more than it has",
			policy: usage, history: steady(has(1, 4, 1), 3000, 3584<<20),
			want: has(3.5, 4, 1), reason: "NEEDS_MORE_CPU",
		},
		{
			name:   "nobody has told its CPU",
			policy: usage, history: steady(has(0, 4, 1), 30_000, 3584<<20),
			want: has(0, 4, 1), reason: "NEEDS_MORE_CPU",
		},
		{
			name:   "CPU use is suddenly reported in millicores",
			policy: usage, history: steady(has(4, 4, 1), 3000, 3584<<20),
			happens: func(h *recommender.History) {
				for i := range h.Usage[len(h.Usage)-100:] {
					h.Usage[len(h.Usage)-1-i].CPUMillis *= 1000
				}
			},
			want: has(4, 4, 1), reason: "samples must be in cores",
		},
		{
			name:   "memory use is multiplied by 1,024 once too often",
			policy: usage, history: steady(has(4, 4, 1), 3000, 3<<40),
			want: has(3.5, 4, 1), reason: "UNLIKELY_USE",
		},
		{
			name:   "killed, and nobody has told its memory",
			policy: usage, history: steady(has(1, 0, 1), 900, gib),
			happens: func(h *recommender.History) { killed(h, 4*gib) },
			want:    has(1, 0, 1), reason: "KILLED_FOR_MEMORY",
		},
		{
			name:   "one impossible value (thanos-io/thanos#1788)",
			policy: usage, history: steady(has(1, 4, 1), 900, 3584<<20),
			happens: func(h *recommender.History) { h.Usage[len(h.Usage)-2].CPUMillis = 16_667_000 },
			want:    has(1, 4, 1),
		},
		{
			name:   "memory is not measured (kubernetes/kubernetes#109214)",
			policy: usage, history: steady(has(8, 4, 1), 1000, 0),
			happens: func(h *recommender.History) {
				for i := range h.Usage {
					h.Usage[i].MemoryReplicas = 0
				}
			},
			want: has(1.25, 4, 1), reason: "no memory usage data",
		},
		{
			name:   "the platform counts a replica too many",
			policy: usage, history: steady(has(8, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) {
				for i := range h.Usage {
					h.Usage[i].CPUReplicas, h.Usage[i].MemoryReplicas = 1, 1
				}
			},
			want: has(8, 16, 2), reason: "1 of 2 replicas seen",
		},
		{
			name:   "the clock of who measures is two hours late",
			policy: usage, history: steady(has(8, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) { h.Usage = h.Usage[:len(h.Usage)-12] },
			want:    has(8, 16, 2), reason: "its newest samples are from 3 May 10:00 UTC",
		},
		{
			name:   "the busy replicas fall silent, and the others look idle",
			policy: recommender.Policy{Rule: rules["threshold"]}, history: steady(has(4, 16, 3), 2000, 4*gib),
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
			policy: recommender.Policy{Rule: rules["external"], Step: size.Size{MemoryBytes: 4 * gib}}, history: steady(has(4, 64, 1), 2000, 40*gib),
			happens: func(h *recommender.History) {
				h.Advice = &recommender.Advice{Time: noon, Size: has(4, 1, 1)}
			},
			want: has(4, 44, 1), reason: "MEMORY_USED",
		},
		{
			name: "coupled sizes ignore the largest change",
			policy: recommender.Policy{
				Rule: rules["usage"], MemoryPerCore: 4 * gib, Step: size.Size{CPUMillis: 1000}, MaxChange: recommender.Directions[float64]{Down: 0.5},
			},
			history: steady(has(2, 64, 1), 1000, 12*gib),
			want:    has(8, 32, 1), reason: "LARGEST_CHANGE",
		},
		{
			name:   "replicas come and go all the time, which is no missing data",
			policy: usage, history: steady(has(4, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) {
				for at := noon.Add(-4 * time.Hour); at.Before(noon); at = at.Add(slot) {
					h.Changes = append(h.Changes, recommender.Change{Time: at.Add(9 * time.Minute), Size: has(4, 16, 3)}, recommender.Change{Time: at.Add(slot), Size: h.Current})
				}
			},
			want: has(1.25, 5, 2), reason: "NEEDS_LESS_MEMORY",
		},
		{
			name:   "nothing is known, and the catalogue lacks the present size",
			policy: recommender.Policy{Rule: rules["usage"], Catalogue: []size.Size{pair(2, 8), pair(4, 16)}}, history: &recommender.History{Now: noon, Current: has(3, 12, 1)},
			want: has(3, 12, 1), reason: "NO_DATA",
		},
		{
			name:   "stopped every night, which is no missing data",
			policy: usage, history: steady(has(4, 16, 2), 1000, 4*gib),
			happens: func(h *recommender.History) {
				h.Usage = slices.DeleteFunc(h.Usage, func(s recommender.Slot) bool { return time.Unix(s.Start, 0).UTC().Hour() < 8 })
				for night := range 8 {
					midnight := noon.Add(time.Duration(night-8)*day + 12*time.Hour)
					h.Changes = append(h.Changes, recommender.Change{Time: midnight}, recommender.Change{Time: midnight.Add(8 * time.Hour), Size: h.Current})
				}
			},
			want: has(1.25, 5, 2), reason: "NEEDS_LESS_MEMORY",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.happens != nil {
				test.happens(test.history)
			}
			d := recommender.Decide(&test.policy, test.history)
			require.Equal(t, test.want, d.Target, "%+v", d)
			require.Contains(t, reasons(d), test.reason)
		})
	}
}

// Each row is a reason why a service gets something else than it needs, or gets it later.
func TestReasons(t *testing.T) {
	both := func(mode recommender.Mode) recommender.Modes { return recommender.Modes{CPU: mode, Memory: mode} }
	hours := []recommender.Hours{{Days: [7]bool{time.Monday: true}, From: 22 * time.Hour, To: 4 * time.Hour, Zone: time.UTC}} // it is Sunday
	changed := func(h *recommender.History) {
		h.Changes = append(h.Changes, recommender.Change{Time: noon.Add(-5 * time.Hour), Size: h.Current})
		h.Changes[0].Size = has(1, 1, 2)
	}
	for _, test := range []struct {
		reason  string
		policy  recommender.Policy // of a service that needs 4 cores and 8 GiB
		current size.Size
		happens func(h *recommender.History)
		want    size.Size
		state   recommender.State
	}{
		{"NEEDS_MORE_CPU", recommender.Policy{}, has(2, 8, 2), nil, has(4, 8, 2), recommender.StateOK},
		{"NEEDS_LESS_MEMORY", recommender.Policy{}, has(4, 16, 2), nil, has(4, 8, 2), recommender.StateOK},
		{"OFF", recommender.Policy{Modes: both(recommender.ModeOff)}, has(2, 16, 2), nil, has(2, 16, 2), recommender.StateHeld},
		{"OBSERVE_ONLY", recommender.Policy{Modes: both(recommender.ModeObserveOnly)}, has(2, 16, 2), nil, has(2, 16, 2), recommender.StateHeld},
		{"UP_ONLY", recommender.Policy{Modes: both(recommender.ModeUpOnly)}, has(2, 16, 2), nil, has(4, 16, 2), recommender.StateHeld},
		{"OUTSIDE_HOURS", recommender.Policy{LowerHours: hours}, has(2, 16, 2), nil, has(4, 16, 2), recommender.StateHeld},
		{"COOL_DOWN", recommender.Policy{CoolDown: recommender.Directions[time.Duration]{Up: time.Hour, Down: 6 * time.Hour}}, has(2, 16, 2), changed, has(4, 16, 2), recommender.StateHeld},
		{"LARGEST_CHANGE", recommender.Policy{MaxChange: recommender.Directions[float64]{Up: 0.5, Down: 0.25}}, has(2, 16, 2), nil, has(3, 12, 2), recommender.StateHeld},
		{"POLICY_MAXIMUM", recommender.Policy{Max: has(3, 0, 0)}, has(2, 8, 2), nil, has(3, 8, 2), recommender.StateLimited},
		{"POLICY_SIZE", recommender.Policy{Min: has(6, 0, 0)}, has(4, 8, 2), nil, has(6, 8, 2), recommender.StateOK},
		{"MEMORY_NEEDED", recommender.Policy{Max: has(0, 4, 0)}, has(4, 12, 2), nil, has(4, 12, 2), recommender.StateLimited},
		{"SIZE_UNKNOWN", recommender.Policy{}, has(0, 8, 2), nil, has(0, 8, 2), recommender.StateHeld},
		{"CHANGE_NOT_APPLIED", recommender.Policy{}, has(4, 8, 2), func(h *recommender.History) {
			h.Changes = []recommender.Change{{Time: noon.Add(-9 * day), Size: has(4, 6, 2)}, {Time: noon.Add(-5 * time.Hour), Size: h.Current}}
			h.Signals = []recommender.Signal{{Time: noon.Add(-time.Minute), Kill: true, MemoryBytes: 6 * gib}}
		}, has(4, 8, 2), recommender.StateHeld},
		{"", recommender.Policy{MinChange: recommender.Directions[float64]{Up: 0.2, Down: 0.2}}, has(3.5, 9, 2), nil, has(3.5, 9, 2), recommender.StateOK},
	} {
		t.Run(test.reason, func(t *testing.T) {
			h := steady(test.current, 1000, 4*gib)
			if test.happens != nil {
				test.happens(h)
			}
			test.policy.Rule = fixed(has(4, 8, 0))
			d := recommender.Decide(&test.policy, h)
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
