package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model/sentence"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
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

func TestServiceIsNewUntilEnoughOfItsRunningWasSeen(t *testing.T) {
	const minute, hour = time.Minute, time.Hour
	measuredFor := func(h *recommender.History, last time.Duration) *recommender.History {
		h.Usage, h.OlderUsage = h.Since(noon.Add(-last)), nil
		return h
	}
	for name, test := range map[string]struct {
		history *recommender.History
		seen    string // empty if that is enough
	}{
		"40 seconds every night":        {job(day, 40*time.Second, 8*hour, 4), "only 3 minutes in 4 runs"},
		"a minute every hour":           {job(hour, minute, 30*minute, 150), "150 minutes in 150 runs, but too little"},
		"ten minutes every week":        {job(7*day, 10*minute, 2*day, 5), "only 10 minutes in 1 run"},
		"the beginning of a weekly run": {measuredFor(job(7*day, 10*hour, 4*hour, 3), 4*hour), "240 minutes in 1 run, but too little of that is from whole runs"},
		"the end of a weekly run":       {measuredFor(job(7*day, 10*hour, 4*day, 3), 4*day-8*hour), "120 minutes in 1 run, but too little"},
		"the run that it was found in":  {job(7*day, 2*hour, 4*day, 1), "120 minutes in 1 run, but too little"},
		"five minutes every night":      {job(day, 5*minute, 8*hour, 8), ""},
		"ten hours every week":          {job(7*day, 10*hour, 4*hour, 3), ""},
		"two days, and asleep since":    {job(7*day, 2*day, 4*day, 1), ""},
	} {
		d := recommender.Decide(shipped(t, "balanced"), test.history)
		if test.seen == "" {
			require.Less(t, d.Target.MemoryBytes, 2*gib, "%s: %v", name, d.Reasons)
			require.Less(t, d.Target.CPUMillis, int64(600), "%s: %v", name, d.Reasons)
			continue
		}
		require.Equal(t, test.history.Current, d.Target, name)
		require.Zero(t, d.Provisional, name)
		require.Contains(t, sentence.Clause(size.Memory, d.Verdicts[size.Memory].Obstacle).GetMessage(), test.seen, name)
	}
}

func TestOneCrashHoldsMemoryOnlyIfItMayHaveBeenAKill(t *testing.T) {
	for _, mayBeKill := range []bool{false, true} {
		h := steady(has(2, 4, 1), 400, gib)
		h.Incidents = []recommender.Incident{{Kind: recommender.IncidentCrash, Time: noon.Add(-2 * day), MayBeKill: mayBeKill}}
		require.Equal(t, mayBeKill, recommender.Decide(shipped(t, "balanced"), h).Target.MemoryBytes == 4*gib)
	}
}

func TestRecreatedWorkloadIsNewUntilItsUsageAgreesWithTheHistory(t *testing.T) {
	for name, test := range map[string]struct {
		age         time.Duration
		cpu, memory int64
		isLowered   bool
	}{
		"just created":       {20 * time.Minute, 400, gib, false},
		"the same usage":     {2 * time.Hour, 430, gib * 9 / 10, true},
		"less memory":        {2 * day, 400, gib / 4, false},
		"more CPU":           {5 * time.Hour, 900, gib, false},
		"its own three days": {3*day + time.Hour, 400, gib / 4, true},
	} {
		for _, sawDeletion := range []bool{false, true} {
			h, created := steady(has(2, 4, 1), 400, gib), noon.Add(-test.age)
			if sawDeletion {
				h.Changes = append(h.Changes, recommender.Change{Time: created.Add(-time.Minute)}, recommender.Change{Time: created, Size: h.Current})
			} else {
				h.Pods.Recreated = created
			}
			for i, own := 0, h.Since(created); i < len(own); i++ {
				own[i].CPUMillis, own[i].MemoryBytes = test.cpu, test.memory
			}
			d := recommender.Decide(shipped(t, "balanced"), h)
			require.Equal(t, test.isLowered, d.Recommended.MemoryBytes < 4*gib, "%s: %v", name, d.Reasons)

			h.Signals = []recommender.Signal{{Time: created.Add(-time.Hour), Kill: true, MemoryBytes: 4 * gib}}
			require.Greater(t, recommender.Decide(shipped(t, "balanced"), h).Recommended.MemoryBytes, 4*gib, "%s: its kills still count", name)
		}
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
