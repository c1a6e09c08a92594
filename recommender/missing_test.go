package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
)

// job returns the history of a service that runs regularly with 0.4 cores and 1 GiB, and whose last run began so long ago.
func job(every, length, last time.Duration, runs int) *recommender.History {
	h := &recommender.History{Now: noon}
	for run := runs - 1; run >= 0; run-- {
		start := noon.Add(-last - time.Duration(run)*every)
		h.Changes = append(h.Changes, recommender.Change{Time: start, Size: has(2, 4, 1)})
		end := start.Add(length)
		h.Asleep = end.Before(noon)
		if h.Asleep {
			h.Changes = append(h.Changes, recommender.Change{Time: end, Size: has(2, 4, 0)})
		}
		for at := start.Truncate(slot); at.Before(end) && at.Before(noon); at = at.Add(slot) {
			h.Usage = append(h.Usage, recommender.Slot{Start: at.Unix(), CPUMillis: 400, MemoryBytes: gib, CPUReplicas: 1, MemoryReplicas: 1})
		}
	}
	recent := h.Since(noon.Add(-recommender.Window))
	h.OlderUsage, h.Usage, h.Current = h.Usage[:len(h.Usage)-len(recent)], recent, h.Changes[len(h.Changes)-1].Size
	return h
}

func TestTimeWithoutPodsIsNotMissingData(t *testing.T) {
	const minute, hour = time.Minute, time.Hour
	silent := job(day, 10*hour, 11*hour, 5)
	silent.Usage = silent.Usage[:len(silent.Usage)-50]
	for name, test := range map[string]struct {
		history     *recommender.History
		rule        string
		cpu, memory bool // are scaled down
	}{
		"three minutes every hour":     {job(hour, 3*minute, 47*minute, 100), "balanced", true, true},
		"20 minutes every six hours":   {job(6*hour, 20*minute, 125*minute, 14), "balanced", true, true},
		"the same while it runs":       {job(6*hour, 20*minute, 5*minute, 14), "balanced", true, true},
		"office hours, at night":       {job(day, 10*hour, 15*hour, 5), "balanced", true, true},
		"office hours, in the morning": {job(day, 10*hour, 45*minute, 5), "balanced", true, true},
		"weekly":                       {job(7*day, hour, 2*day, 3), "balanced", true, true},
		"monthly":                      {job(30*day, hour, 20*day, 3), "{usage: {memory_window: 35d}}", false, true},
		"its first two runs":           {job(6*hour, 20*minute, hour, 2), "balanced", false, false},
		"back after a month":           {job(30*day, 5*hour, 2*hour, 2), "balanced", false, false},
		"not measured while it ran":    {silent, "balanced", false, false},
	} {
		h := test.history
		d := recommender.Decide(shipped(t, test.rule), h)
		require.Equal(t, []bool{test.cpu, test.memory}, []bool{d.Target.CPUMillis < 600, d.Target.MemoryBytes < 2*gib}, "%s: %+v", name, d)
		require.Equal(t, h.Current.Replicas, d.Target.Replicas, name)
	}
}

func TestSleepingServiceGetsMemoryAfterAKillButNoReplicas(t *testing.T) {
	h, p := job(day, 20*time.Minute, time.Hour, 5), *shipped(t, "balanced")
	p.Min.Replicas = 2
	h.Signals = []recommender.Signal{{Time: noon.Add(-41 * time.Minute), Kill: true, MemoryBytes: 4 * gib}}
	d := recommender.Decide(&p, h)
	require.Greater(t, d.Target.MemoryBytes, 4*gib)
	require.Zero(t, d.Target.Replicas)
	require.Contains(t, reasonCodes(d), "ASLEEP")
}
