package recommender_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
)

// restlessPast is what changes often in the weeks before a history's usage.
type restlessPast struct {
	cpu, limit, replicas, sleep, causes, surges bool
	rare                                        float64 // the share of changes that are a person's, of memory, or before a calm
	interval                                    time.Duration
}

// changes returns the sizes from SignalLifetime before a time until CondenseAfter before it, which vary around one.
func (p restlessPast) changes(random *rand.Rand, around recommender.Change, now time.Time) (changes []recommender.Change) {
	c := recommender.Change{Time: now.Add(-recommender.SignalLifetime), Size: around.Size, Limits: around.Limits}
	for ; now.Sub(c.Time) > recommender.CondenseAfter; c.Time = c.Time.Add(1 + time.Duration(random.Int64N(int64(2*p.interval)))) {
		before := c
		c.Origin, c.CPUCause, c.LastingCPU = "", "", recommender.CPU{}
		if factor := 2 + random.Int64N(12); p.cpu && random.IntN(3) > 0 {
			c.Size.CPUMillis = around.Size.CPUMillis * factor / 8
			if c.Limits.CPUMillis > 0 {
				c.Limits.CPUMillis = max(around.Limits.CPUMillis, 2*around.Size.CPUMillis)
			}
			if c.Limits.CPUMillis > 0 && p.limit {
				c.Limits.CPUMillis = c.Size.CPUMillis
			}
		}
		if p.replicas && random.IntN(2) > 0 {
			c.Size.Replicas = 1 + random.Int64N(6)
		}
		if p.sleep && before.Size.Replicas > 0 && random.IntN(3) > 0 {
			c.Size.Replicas = 0
		} else if c.Size.Replicas == 0 {
			c.Size.Replicas = around.Size.Replicas
		}
		if p.causes && c.Size.CPUMillis != before.Size.CPUMillis && random.Float64() > p.rare {
			c.CPUCause = reason.NeedsMoreCPU
			if p.surges && c.Size.CPUMillis > around.Size.CPUMillis {
				c.CPUCause, c.LastingCPU = reason.CPUAtLimit, cpu(around.Size.CPUMillis, around.Limits.CPUMillis)
			}
		}
		switch draw := random.Float64() / p.rare; {
		case draw < 1:
			c.Origin = recommender.OriginOwner
		case draw < 2:
			c.Size.MemoryBytes = around.Size.MemoryBytes * (1 + random.Int64N(3)) / 2
			c.Limits.MemoryBytes = min(c.Limits.MemoryBytes, 1) * c.Size.MemoryBytes
		case draw < 2.3 && len(changes) > 0:
			changes = append(changes, c)
			c.Time = c.Time.Add(9 * day)
			continue
		}
		if len(changes) == 0 || c.Size != before.Size || c.Limits != before.Limits {
			changes = append(changes, c)
		}
	}
	return changes
}

func TestCondensedChangesLeadToTheSameDecision(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		// The author of a raise without a stored target is guessed from the policy's hours and from shortages of CPU. Condense knows neither.
		p.MinHours = nil
		h.Incidents = slices.DeleteFunc(h.Incidents, func(t recommender.Incident) bool {
			return t.Kind.IsCPU() && h.Now.Sub(t.Time) > recommender.CondenseAfter
		})
		flag := func(name string) bool { return rapid.Bool().Draw(t, name) }
		past := restlessPast{
			cpu: flag("CPU changes"), limit: flag("with its limit"), replicas: flag("replicas change"), sleep: flag("it sleeps"),
			causes: flag("causes are stored"), surges: flag("with surges"),
			rare:     rapid.SampledFrom([]float64{1e-9, 0.002, 0.03}).Draw(t, "rare changes"),
			interval: rapid.SampledFrom([]time.Duration{20 * time.Minute, 2 * time.Hour, 11 * time.Hour}).Draw(t, "interval"),
		}
		old := past.changes(rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)), h.Changes[0], h.Now)
		whole, condensed := *h, *h
		whole.Changes, condensed.Changes = slices.Concat(old, h.Changes), slices.Concat(recommender.Condense(old), h.Changes)
		require.Equal(t, recommender.Decide(p, &whole), recommender.Decide(p, &condensed))
	})
}

func TestFewChangesOfARestlessServiceAreKept(t *testing.T) {
	around := recommender.Change{Size: pair(4, 8)}
	around.Size.Replicas, around.Limits.Known, around.Limits.CPUMillis = 2, true, 4000
	for name, past := range map[string]restlessPast{
		"a request that follows the load": {cpu: true, causes: true},
		"the same, from an old release":   {cpu: true},
		"a Guaranteed pod":                {cpu: true, limit: true},
		"surges":                          {cpu: true, limit: true, causes: true, surges: true},
		"an autoscaler":                   {replicas: true},
		"a job":                           {sleep: true},
		"all at once":                     {cpu: true, limit: true, causes: true, replicas: true, sleep: true, interval: 5 * time.Minute},
	} {
		past.rare, past.interval = 1e-9, cmp.Or(past.interval, 30*time.Minute)
		changes := past.changes(rand.New(rand.NewPCG(1, 2)), around, noon)
		require.Greater(t, len(changes), 300, name)
		require.Less(t, len(recommender.Condense(changes)), 50, name)
	}
}

func TestCondensedSignalsLeadToTheSameSize(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, h := drawService(t)
		random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		old := restlessPast{rare: 0.1, interval: 11 * time.Hour}.changes(random, h.Changes[0], h.Now)
		h.Changes = slices.Concat(old, h.Changes)
		var signals []recommender.Signal
		for at := old[0].Time; h.Now.Sub(at) > recommender.CondenseAfter; at = at.Add(time.Duration(1+random.IntN(40)) * time.Minute) {
			signals = append(signals, recommender.Signal{Time: at, Kill: random.IntN(4) == 0, MemoryBytes: sizeAt(h, at).MemoryBytes})
			if random.IntN(100) == 0 {
				at = at.Add(time.Duration(random.IntN(20*24)) * time.Hour)
			}
		}
		recent := slices.DeleteFunc(h.Signals, func(s recommender.Signal) bool { return h.Now.Sub(s.Time) > recommender.CondenseAfter })
		kept := recommender.CondenseSignals(signals)
		require.Less(t, len(kept), 10+len(signals)/4)
		whole, condensed := *h, *h
		whole.Signals, condensed.Signals = slices.Concat(signals, recent), slices.Concat(kept, recent)
		want, got := recommender.Decide(p, &whole), recommender.Decide(p, &condensed)
		require.Equal(t, []any{want.Recommended, want.Target, want.TargetLimits, want.State}, []any{got.Recommended, got.Target, got.TargetLimits, got.State})
	})
}
