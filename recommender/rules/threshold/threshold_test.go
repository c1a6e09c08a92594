package threshold_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/rules/threshold"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const gib = int64(1 << 30)

var noon = time.Date(2026, 5, 3, 12, 0, 0, 0, time.UTC)

func defaultsWith(rule threshold.Rule) *recommender.Policy {
	p := *policy.Default().ForMain("", "", nil)
	p.Rule = rule
	return &p
}

// history returns two days in which each replica used shares of its CPU and memory.
func history(replicas int64, cpu, memory float64) *recommender.History {
	has := size.Size{CPUMillis: 4000, MemoryBytes: 16 * gib, Replicas: replicas}
	h := &recommender.History{Now: noon, Current: has, Changes: []recommender.Change{{Time: noon.Add(-48 * time.Hour), Size: has}}}
	for at := noon.Add(-48 * time.Hour); at.Before(noon); at = at.Add(recommender.SlotLength) {
		use := int64(cpu * float64(has.CPUMillis))
		h.Usage = append(h.Usage, recommender.Slot{
			Start: at.Unix(), CPUMillis: use, CPUTotalMillis: replicas * use, CPUReplicas: int32(replicas),
			MemoryBytes: int64(memory * float64(has.MemoryBytes)), MemoryReplicas: int32(replicas),
		})
	}
	return h
}

func TestReplicas(t *testing.T) {
	newest := func(change func(*recommender.Slot)) func(*recommender.History) {
		return func(h *recommender.History) { change(&h.Usage[len(h.Usage)-1]) }
	}
	rule := threshold.Rule{CPU: threshold.Thresholds{Max: 0.8, Min: 0.2}, Memory: threshold.Thresholds{Max: 0.9}, Duration: 20 * time.Minute}
	for name, test := range map[string]struct {
		history *recommender.History
		happens func(*recommender.History)
		want    int64
	}{
		"CPU above":                       {history(3, 0.9, 0.5), nil, 4},
		"CPU far above":                   {history(3, 2, 0.5), nil, 8},
		"exactly twice the threshold":     {history(3, 1.6, 0.5), nil, 6},
		"memory asks for more than CPU":   {history(20, 0.82, 1), nil, 23},
		"only what has lasted counts":     {history(3, 0.9, 0.5), newest(func(s *recommender.Slot) { s.CPUMillis, s.CPUTotalMillis = 9000, 27000 }), 4},
		"a limit hides the demand":        {history(3, 1, 0.5), throttled, 6},
		"throttled below the limit":       {history(3, 0.85, 0.5), throttled, 4},
		"a busy loop fills any number":    {history(24, 1.6, 0.5), grewFromThree, 25},
		"so does a cache":                 {history(24, 0.5, 0.99), grewFromThree, 25},
		"earlier replicas have helped":    {history(24, 1.6, 0.5), func(h *recommender.History) { grewFromThree(h); h.Usage[len(h.Usage)-3].CPUMillis = 2000 }, 48},
		"still idle":                      {history(3, 0.1, 0.5), lately(3, 0.1, 0.5), 2},
		"busy again":                      {history(3, 0.1, 0.5), lately(3, 0.9, 0.5), 3},
		"the first to report is busy":     {history(3, 0.1, 0.5), lately(1, 0.5, 0.5), 3},
		"memory has just filled":          {history(3, 0.1, 0.5), lately(3, 0.1, 0.8), 3},
		"CPU in between":                  {history(3, 0.5, 0.5), nil, 3},
		"CPU below":                       {history(3, 0.1, 0.5), nil, 2},
		"memory above":                    {history(3, 0.1, 0.95), nil, 4},
		"memory does not fit into fewer":  {history(3, 0.1, 0.7), nil, 3},
		"the last replica stays":          {history(1, 0.1, 0.1), nil, 1},
		"above for 10 minutes only":       {history(3, 0.5, 0.5), newest(func(s *recommender.Slot) { s.CPUMillis, s.CPUTotalMillis = 4000, 12000 }), 3},
		"below for 10 minutes only":       {history(3, 0.5, 0.5), newest(func(s *recommender.Slot) { s.CPUMillis, s.CPUTotalMillis = 10, 30 }), 3},
		"one busy replica is not all":     {history(3, 0.5, 0.5), func(h *recommender.History) { oneBusy(h) }, 3},
		"a roll-out shows more replicas":  {history(3, 0.5, 0.5), func(h *recommender.History) { rollOut(h) }, 3},
		"a replica is silent":             {history(3, 0.1, 0.5), newest(func(s *recommender.Slot) { s.CPUReplicas = 2 }), 3},
		"the newest slot is missing":      {history(3, 0.1, 0.5), func(h *recommender.History) { h.Usage = h.Usage[:len(h.Usage)-1] }, 3},
		"it has just got another replica": {history(3, 0.9, 0.5), func(h *recommender.History) { h.Changes[0].Time = noon.Add(-time.Minute) }, 3},
		"nobody has told how many":        {history(3, 0.9, 0.5), func(h *recommender.History) { h.Current.Replicas = 0 }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			if test.happens != nil {
				test.happens(test.history)
			}
			d := recommender.Decide(defaultsWith(rule), test.history)
			want := test.history.Current
			want.Replicas = test.want
			require.Equal(t, want, d.Target, "%+v", d)
		})
	}
}

// lately adds a slot that is not over, with the usage of so many replicas.
func lately(replicas int64, cpu, memory float64) func(*recommender.History) {
	return func(h *recommender.History) {
		slot := history(replicas, cpu, memory).Usage[0]
		slot.Start = noon.Unix()
		h.Now, h.Usage = noon.Add(3*time.Minute), append(h.Usage, slot)
	}
}

func grewFromThree(h *recommender.History) {
	h.Changes[0].Size.Replicas = 3
	h.Changes = append(h.Changes, recommender.Change{Time: noon.Add(-time.Hour), Size: h.Current})
}

func throttled(h *recommender.History) {
	for i := range h.Usage {
		h.Usage[i].ThrottledSeconds = 500
	}
}

func oneBusy(h *recommender.History) {
	for i := range h.Usage {
		h.Usage[i].CPUMillis, h.Usage[i].CPUTotalMillis = 4000, 6000
	}
}

func rollOut(h *recommender.History) {
	for i := range h.Usage {
		h.Usage[i].CPUTotalMillis, h.Usage[i].CPUReplicas = 12_000, 6
	}
}

func TestTemplateLimitsReplicas(t *testing.T) {
	rule := threshold.Rule{
		CPU: threshold.Thresholds{Max: 0.8},
		Templates: []threshold.Template{
			{Name: "small", CPUMillis: 4000, MemoryBytes: 16 * gib, MaxReplicas: 3},
			{Name: "large", CPUMillis: 8000, MemoryBytes: 32 * gib, MaxReplicas: 9},
		},
	}
	h := history(3, 0.9, 0.5)
	d := recommender.Decide(defaultsWith(rule), h)
	require.Equal(t, h.Current, d.Target)
	require.Equal(t, recommender.StateLimited, d.State)
	require.Equal(t, "it needs 4 replicas, and the policy allows at most 3 replicas", d.Reasons[0].Message)
	require.Contains(t, d.Steps[0].Text, "template small")

	p := defaultsWith(rule)
	p.Min.Replicas = 5
	d = recommender.Decide(p, h)
	require.Equal(t, int64(5), d.Target.Replicas, "the minimum of the policy is more important")

	h.Current.CPUMillis++ // a size that no template has stands for itself
	require.Equal(t, int64(4), recommender.Decide(defaultsWith(rule), h).Target.Replicas)
}
