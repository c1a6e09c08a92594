package recommender_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// These tests check that a raise does not cause the next one. Their services use more because they have more, or because they have
// just been given more. The harness, the type service, is at the end of the file.

func TestServiceThatFillsItsMemoryDoesNotGrowWithoutEnd(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		share := rapid.Float64Range(0.5, 1.3).Draw(t, "share of its size that it fills")
		filling := time.Duration(rapid.IntRange(0, 24).Draw(t, "hours until it is full")) * time.Hour
		s := newService(drawUsePolicy(t), size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib, Replicas: 2})

		s.live(16*day, func(had size.Size, age time.Duration) (int64, int64) {
			full := 1.0
			if age < filling {
				full = 0.5 + 0.5*float64(age)/float64(filling)
			}
			return 1000, int64(share * full * float64(had.MemoryBytes))
		})

		require.Less(t, s.largest().MemoryBytes, 20*gib, "%v", s.history.Changes)
	})
}

func TestServiceThatUsesAShareOfItsMemoryDoesNotShrinkWithoutEnd(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		share := rapid.Float64Range(0.2, 0.95).Draw(t, "share of its size that it uses")
		has := size.Size{CPUMillis: 4000, MemoryBytes: 64 * gib, Replicas: 2}
		s := newService(drawUsePolicy(t), has)

		s.live(30*day, func(had size.Size, _ time.Duration) (int64, int64) {
			return 1000, int64(share * float64(had.MemoryBytes))
		})

		require.GreaterOrEqual(t, s.history.Current.MemoryBytes, has.MemoryBytes, "%v", s.history.Changes)
		require.Less(t, len(s.history.Changes), 8, "%v", s.history.Changes)
	})
}

func TestServiceThatIsBusyStartingDoesNotGrowWithoutEnd(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		starting := time.Duration(rapid.IntRange(1, 48).Draw(t, "slots until it has started")) * slot
		s := newService(drawUsePolicy(t), size.Size{CPUMillis: 1000, MemoryBytes: 8 * gib, Replicas: 2})

		s.live(12*day, func(had size.Size, age time.Duration) (int64, int64) {
			if age < starting {
				return had.CPUMillis, 4 * gib
			}
			return 500, 4 * gib
		})

		require.LessOrEqual(t, s.largest().CPUMillis, int64(20_000), "%v", s.history.Changes)
	})
}

func TestServiceWithSteadyLoadSettles(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		cpu, memory := rapid.Int64Range(100, 20_000).Draw(t, "CPU"), rapid.Int64Range(1, 64).Draw(t, "memory")*gib
		s := newService(drawUsePolicy(t), drawSize(t, "size"))
		use := func(had size.Size, _ time.Duration) (int64, int64) {
			return min(cpu, had.CPUMillis), min(memory, had.MemoryBytes)
		}
		s.live(13*day, use)
		stable := s.history.Current

		s.live(9*day, use)

		require.Equal(t, stable, s.history.Current, "%v", s.history.Changes)
		require.GreaterOrEqual(t, stable.CPUMillis, cpu, "%v", s.history.Changes)
	})
}

func TestServiceAtItsLimitGetsEnoughWithinHours(t *testing.T) {
	for name, rule := range rules {
		if name == "threshold" || name == "external" {
			continue
		}
		p := defaultsWith(t, "")
		p.Rule = rule
		s := newService(p, size.Size{CPUMillis: 1000, MemoryBytes: 8 * gib, Replicas: 2})
		s.live(5*time.Hour, func(had size.Size, _ time.Duration) (int64, int64) {
			return min(had.CPUMillis, 7000), 4 * gib
		})
		require.GreaterOrEqual(t, s.history.Current.CPUMillis, int64(7000), "%s: %v", name, s.history.Changes)
	}
}

func TestOneIdleSlotLowersNoBusyService(t *testing.T) {
	testenv.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		s := newService(drawUsePolicy(t), size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib, Replicas: 2})
		s.policy.Modes.CPU = recommender.ModeObserveOnly // so that it stays busy
		started := time.Duration(rapid.IntRange(1, 11*24).Draw(t, "started after so many hours")) * time.Hour
		busy := time.Duration(rapid.IntRange(2, 11*24).Draw(t, "busy for so many hours")) * time.Hour
		share := rapid.Float64Range(0.95, 1.1).Draw(t, "share of its CPU that it uses then")
		s.live(started, func(size.Size, time.Duration) (int64, int64) { return 1000, 4 * gib })
		s.history.Changes = append(s.history.Changes, recommender.Change{Time: s.history.Now, Size: size.Size{}},
			recommender.Change{Time: s.history.Now, Size: s.history.Current})
		s.live(busy, func(had size.Size, _ time.Duration) (int64, int64) {
			return int64(share * float64(had.CPUMillis)), 4 * gib
		})

		last := &s.history.Usage[len(s.history.Usage)-rapid.IntRange(1, 6).Draw(t, "slots ago")]
		last.CPUMillis, last.CPUTotalMillis = last.CPUMillis/4, last.CPUTotalMillis/4
		d := recommender.Decide(s.policy, s.history)

		require.GreaterOrEqual(t, d.Recommended.CPUMillis, int64(4000), "%+v", d)
	})
}

// Samples may miss all that a service uses before it is killed.
func TestKillsRaiseMemoryUnlessTheyAreUnlikely(t *testing.T) {
	largest := func(every time.Duration, kill bool) int64 {
		h := steady(size.Size{CPUMillis: 1000, MemoryBytes: 4 * gib, Replicas: 1}, 500, gib)
		s := &service{policy: defaultsWith(t, ""), history: h}
		for end := noon.Add(4 * time.Hour); h.Now.Before(end); h.Now = h.Now.Add(every) {
			signal := recommender.Signal{Time: h.Now, Kill: kill, MemoryBytes: h.Current.MemoryBytes}
			if n := len(h.Signals); n > 0 && h.Signals[n-1].Time.Truncate(time.Minute).Equal(h.Now.Truncate(time.Minute)) {
				h.Signals[n-1] = signal // they are read as one
			} else {
				h.Signals = append(h.Signals, signal)
			}
			s.decide()
		}
		return s.largest().MemoryBytes
	}
	require.Greater(t, largest(5*time.Minute, true), 200*gib, "Kubernetes restarts it every five minutes")
	require.Greater(t, largest(time.Minute, false), 200*gib, "requests are refused")
	for _, scrapes := range []time.Duration{5 * time.Second, 15 * time.Second, time.Minute} {
		require.Less(t, largest(scrapes, true), 20*gib, "an exporter repeats an old kill")
	}
}

// Some platforms round sizes, others undo changes.
func TestSizesThatAreTakenBackAreSeldomAskedForAgain(t *testing.T) {
	for rounded, policy := range map[int64]*recommender.Policy{
		4 * gib:     defaultsWith(t, ""),
		9 * gib / 2: defaultsWith(t, "memory_per_core: 4Gi"),
	} {
		s := newService(policy, size.Size{CPUMillis: 1000, MemoryBytes: 4 * gib, Replicas: 1})
		killed := recommender.Signal{Time: s.history.Now, Kill: true, MemoryBytes: 4 * gib}
		s.history.Signals = append(s.history.Signals, killed)
		attempts := 0
		for range 24 * 60 {
			s.history.Now = s.history.Now.Add(time.Minute)
			if s.decide() {
				attempts++
				s.resize(size.Size{CPUMillis: 1000, MemoryBytes: rounded, Replicas: 1})
			}
		}
		require.Greater(t, attempts, 5, "%v", s.history.Changes)
		require.Less(t, attempts, 15, "%v", s.history.Changes)

		killed.Time = s.history.Now
		s.history.Signals = append(s.history.Signals, killed)
		require.True(t, s.decide(), "a kill does not wait")
	}
}

// Replicas get a new size one after the other. Those that still have the old one go on being killed.
func TestKillsDuringRollOutDoNotRaiseMemoryWithoutEnd(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const needed = 5 * gib
		replicas := make([]int64, rapid.IntRange(1, 20).Draw(t, "replicas"))
		perMinute := rapid.IntRange(2, 5).Draw(t, "replicas that get the new size in a minute")
		known := rapid.Bool().Draw(t, "signals say what the replica had")
		s := newService(defaultsWith(t, ""), size.Size{CPUMillis: 4000, MemoryBytes: 4 * gib, Replicas: int64(len(replicas))})
		h, next := s.history, 0
		for i := range replicas {
			replicas[i] = h.Current.MemoryBytes
		}
		for range 3 * 60 {
			h.Now = h.Now.Add(time.Minute)
			for range min(perMinute, len(replicas)-next) {
				replicas[next] = h.Current.MemoryBytes
				next++
			}
			for _, had := range replicas {
				if had < needed {
					signal := recommender.Signal{Time: h.Now, Kill: true, MemoryBytes: 1}
					if known {
						signal.MemoryBytes = had
					}
					h.Signals = append(h.Signals, signal)
				}
			}
			if s.decide() { // the roll-out begins anew
				next = 0
			}
		}
		require.GreaterOrEqual(t, h.Current.MemoryBytes, needed)
		require.Less(t, h.Current.MemoryBytes, 6*gib, "%v", h.Changes)
	})
}

func drawUsePolicy(t *rapid.T) *recommender.Policy {
	return &recommender.Policy{
		Rule:      rules[rapid.SampledFrom([]string{"usage", "balanced", "two_window"}).Draw(t, "rule")],
		Step:      size.Size{CPUMillis: 250, MemoryBytes: gib / 4},
		MinChange: recommender.Directions[float64]{Down: 0.1},
		MaxChange: recommender.Directions[float64]{Up: rapid.SampledFrom([]float64{0, 0.3}).Draw(t, "largest rise")},
	}
}

// service is a simulated service in a closed loop: it gets the recommended size, and its later usage may depend on that size.
type service struct {
	policy  *recommender.Policy
	history *recommender.History
	started time.Time
}

func newService(p *recommender.Policy, s size.Size) *service {
	h := &recommender.History{Now: noon, Current: s, Changes: []recommender.Change{{Time: noon, Size: s}}}
	return &service{p, h, noon}
}

// live lets time pass. Use depends on what the service has and on how long ago it started.
func (s *service) live(length time.Duration, use func(had size.Size, age time.Duration) (cpu, memory int64)) {
	h := s.history
	for end := h.Now.Add(length); h.Now.Before(end); {
		cpu, memory := use(h.Current, h.Now.Sub(s.started))
		replicas := h.Current.Replicas
		h.Usage = append(h.Since(h.Now.Add(-recommender.Window)), recommender.Slot{
			Start: h.Now.Unix(), CPUMillis: cpu, CPUTotalMillis: cpu * replicas, MemoryBytes: memory,
			CPUReplicas: int32(replicas), MemoryReplicas: int32(replicas),
		})
		h.Now = h.Now.Add(slot)
		if h.Now.Minute() > 0 { // every hour is enough
			continue
		}
		if s.decide() {
			s.started = h.Now
		}
	}
}

// decide gives the service what is recommended, and reports whether that is a change.
func (s *service) decide() bool {
	target := recommender.Decide(s.policy, s.history).Target
	if target == s.history.Current {
		return false
	}
	s.resize(target)
	return true
}

func (s *service) resize(to size.Size) {
	s.history.Current = to
	s.history.Changes = append(s.history.Changes, recommender.Change{Time: s.history.Now, Size: to, Limits: s.history.Limits})
}

// largest returns the most that the service ever had of each resource.
func (s *service) largest() size.Size {
	var largest size.Size
	for _, change := range s.history.Changes {
		for _, r := range size.Resources {
			largest.Set(r, max(largest.Get(r), change.Size.Get(r)))
		}
	}
	return largest
}
