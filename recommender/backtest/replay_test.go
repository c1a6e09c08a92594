package backtest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const (
	begin = 1_767_225_600 // the first of January 2026
	hour  = 3600
	day   = 24 * hour
	gib   = 1 << 30
)

// recorded returns a service with a sample every 5 minutes.
func recorded(days int, provisioned size.Size, use func(at int64) (cpuMillis, memoryBytes float64)) *backtest.Service {
	s := &backtest.Service{Name: "prod/orders", Provisioned: provisioned}
	for at := int64(300); at <= int64(days)*day; at += 300 {
		cpu, memory := use(at)
		s.Samples = append(s.Samples, backtest.Sample{
			Time: begin + at, Seconds: 300, CPUMillis: cpu, MemoryBytes: memory, CPUKnown: true, MemoryKnown: true,
		})
	}
	return s
}

// judge replays one service.
func judge(t *testing.T, service *backtest.Service, sizing backtest.Sizing) backtest.Result {
	t.Helper()
	source := func(yield func(*backtest.Service, error) bool) { yield(service, nil) }
	contender := backtest.Contender{Name: "test", New: func(*backtest.Service) backtest.Sizing { return sizing }}
	results, err := backtest.Run(context.Background(), "test", source, []backtest.Contender{contender}, nil)
	require.NoError(t, err)
	return results[0]
}

func TestJudgesIdleAndMissingAmounts(t *testing.T) {
	has := size.Size{CPUMillis: 2000, MemoryBytes: 8 * gib}
	service := recorded(3, has, func(at int64) (float64, float64) {
		if at > day && (at-1)%day < 2*hour { // two hours on each of the two days that are judged
			return 3000, 10 * gib
		}
		return 1000, 4 * gib
	})

	r := judge(t, service, func(*recommender.History) size.Size { return has })

	require.Equal(t, 1, r.Services)
	require.InDelta(t, 2, r.ServiceDays, 1e-9)
	require.InDelta(t, 0.5*22/24, *r.CPUSlack, 0.01)
	require.InDelta(t, 0.5*22/24, *r.MemorySlack, 0.01)
	require.InDelta(t, 120, *r.CPUShortMinutes, 1e-9)
	require.InDelta(t, 120, *r.MemoryShortMinutes, 1e-9)
	require.InDelta(t, 1000, *r.Kills, 1e-9, "samples in a row count once")
	require.Zero(t, r.Resizes)
	require.InDelta(t, 2*48, r.CoreHours, 1e-9)
}

func TestChangeTakesEffectAfterFiveMinutesAndCountsAfterTheFirstDay(t *testing.T) {
	service := recorded(3, size.Size{CPUMillis: 1000, MemoryBytes: gib}, func(int64) (float64, float64) { return 500, gib / 2 })
	resizeAt := int64(begin + 2*day)

	track := backtest.Play(service, func(h *recommender.History) size.Size {
		if h.Now.Unix() >= resizeAt {
			return size.Size{CPUMillis: 2000}
		}
		return h.Current
	})

	require.Len(t, track.Changes, 2)
	require.Equal(t, size.Size{CPUMillis: 2000, MemoryBytes: gib, Replicas: 1}, track.Changes[1].Size)
	asked := track.Changes[1].Time.Unix() - 300
	require.GreaterOrEqual(t, asked, resizeAt)
	require.Less(t, asked, resizeAt+600, "it is asked every ten minutes")
	for _, point := range track.Points {
		require.Equal(t, point.Sample.Time > asked+300, point.Size.CPUMillis == 2000, "a sample speaks of the time before it")
	}
}

func TestKilledServiceIsLookedAtAtOnce(t *testing.T) {
	service := recorded(2, size.Size{CPUMillis: 1000, MemoryBytes: 4 * gib}, func(at int64) (float64, float64) {
		if at >= day+900 {
			return 100, 5 * gib
		}
		return 100, gib
	})
	var seen []recommender.Signal
	var asked int64

	backtest.Play(service, func(h *recommender.History) size.Size {
		if len(h.Signals) > 0 && seen == nil {
			seen, asked = slices.Clone(h.Signals), h.Now.Unix()
		}
		return h.Current
	})

	require.Len(t, seen, 1)
	require.True(t, seen[0].Kill)
	require.EqualValues(t, 4*gib, seen[0].MemoryBytes)
	require.EqualValues(t, begin+day+900, asked)
}

func TestHistoryIsWhatTheServerReads(t *testing.T) {
	service := recorded(12, size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib}, func(at int64) (float64, float64) { return float64(at % 1000), float64(at) })

	backtest.Play(service, func(h *recommender.History) size.Size {
		require.LessOrEqual(t, len(h.Usage), 8*144+1)
		newest := h.Usage[len(h.Usage)-1]
		require.Zero(t, newest.Start%600)
		require.Less(t, newest.Start, h.Now.Unix())
		require.GreaterOrEqual(t, newest.Start, h.Now.Unix()-600)
		require.Equal(t, h.Now.Unix()-begin, newest.MemoryBytes, "memory counts at once")
		return h.Current
	})
}

// In these the use depends on the size. They are replayed with each rule that sizes by use.

func TestCacheThatFillsWhatItGetsDoesNotGrowWithoutEnd(t *testing.T) {
	testenv.Slow(t)
	for _, share := range []float64{0.8, 0.88, 0.95, 0.99} {
		for _, filling := range []float64{600, 12 * hour} { // seconds until it is full
			service := recorded(10, size.Size{CPUMillis: 2000, MemoryBytes: 8 * gib}, func(int64) (float64, float64) { return 1000, 1 })
			service.Behave = func(s backtest.Sample, has size.Size, started int64) backtest.Sample {
				full := 0.5 + 0.5*min(1, float64(s.Time-started)/filling)
				s.MemoryBytes = share * full * float64(has.MemoryBytes)
				return s
			}
			playProfiles(t, service, func(track backtest.Track) {
				require.LessOrEqual(t, largest(track).MemoryBytes, int64(16*gib), "%v of its size: %v", share, track.Changes)
			})
		}
	}
}

func TestStartAtFullCPUDoesNotLookLikeLoad(t *testing.T) {
	for _, minutes := range []int64{15, 25, 45} {
		service := recorded(10, size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib}, func(int64) (float64, float64) { return 1000, 4 * gib })
		service.Behave = func(s backtest.Sample, has size.Size, started int64) backtest.Sample {
			if s.Time-started <= 60*minutes {
				s.CPUMillis = float64(has.CPUMillis)
			}
			return s
		}
		playProfiles(t, service, func(track backtest.Track) {
			require.LessOrEqual(t, largest(track).CPUMillis, int64(8000), "%d minutes: %v", minutes, track.Changes)
			require.LessOrEqual(t, len(track.Changes), 8, "%d minutes: %v", minutes, track.Changes)
		})
	}
}

func TestServiceHeldToItsCPUGetsEnoughWithinADay(t *testing.T) {
	for _, needed := range []float64{1100, 3000, 7000} {
		service := recorded(2, size.Size{CPUMillis: 1000, MemoryBytes: 8 * gib}, func(int64) (float64, float64) { return needed, 4 * gib })
		service.Behave = func(s backtest.Sample, has size.Size, _ int64) backtest.Sample {
			s.CPUMillis = min(s.CPUMillis, float64(has.CPUMillis))
			return s
		}
		playProfiles(t, service, func(track backtest.Track) {
			require.GreaterOrEqual(t, float64(track.Points[day/300].Size.CPUMillis), needed, "%v", track.Changes)
			require.LessOrEqual(t, float64(largest(track).CPUMillis), 2.5*needed, "%v", track.Changes)
		})
	}
}

// Replicas that have not got the new size yet go on being killed while it is rolled out.
func TestKillsDuringAChangeRaiseMemoryOnce(t *testing.T) {
	service := &backtest.Service{Name: "prod/orders", Provisioned: size.Size{CPUMillis: 2000, MemoryBytes: 8 * gib}}
	for at := int64(60); at <= day; at += 60 { // a kill every minute
		memory := 6. * gib
		if at > 12*hour {
			memory = 9 * gib
		}
		service.Samples = append(service.Samples, backtest.Sample{
			Time: begin + at, Seconds: 60, CPUMillis: 1000, MemoryBytes: memory, CPUKnown: true, MemoryKnown: true,
		})
	}
	playProfiles(t, service, func(track backtest.Track) {
		final := float64(track.Changes[len(track.Changes)-1].Size.MemoryBytes)
		require.GreaterOrEqual(t, final, 1.2*8*gib)
		require.LessOrEqual(t, final, 1.5*9*gib, "%v", track.Changes)
		require.LessOrEqual(t, len(track.Changes), 3, "%v", track.Changes)
	})
}

// playProfiles replays a service with each rule that sizes by use, and the policy that is built in.
func playProfiles(t *testing.T, service *backtest.Service, check func(backtest.Track)) {
	t.Helper()
	for _, name := range []string{"balanced", "lean"} {
		set, err := policy.Parse(name, []byte("defaults: {rule: "+name+"}"), "")
		require.NoError(t, err)
		contender := backtest.ByPolicy(name, nil, func(*backtest.Service) *recommender.Policy { return set.ForMain("", "", nil) })
		check(backtest.Play(service, contender.New(service)))
	}
}

func largest(track backtest.Track) size.Size {
	var most size.Size
	for _, change := range track.Changes {
		most.CPUMillis = max(most.CPUMillis, change.Size.CPUMillis)
		most.MemoryBytes = max(most.MemoryBytes, change.Size.MemoryBytes)
	}
	return most
}

func TestDescentsAreFollowed(t *testing.T) {
	service := recorded(6, size.Size{CPUMillis: 4000, MemoryBytes: gib}, func(at int64) (float64, float64) {
		if at <= 2*day {
			return 3000, gib / 2
		}
		return 500, gib / 2
	})
	lowerAt := time.Unix(begin+2*day+10*hour, 0)

	r := judge(t, service, func(h *recommender.History) size.Size {
		if h.Now.Before(lowerAt) {
			return h.Current
		}
		return size.Size{CPUMillis: 1000}
	})

	require.Equal(t, backtest.Descents{Number: 1}, r.CPUDescents)
	require.InDelta(t, 10-3, *r.CPUScaleDownHours, 0.5, "from when 3 hours had been low")
}

// BenchmarkPlay replays 8 days of a service under the default policy, which is most of what the command backtest does.
func BenchmarkPlay(b *testing.B) {
	service := recorded(8, size.Size{CPUMillis: 4000, MemoryBytes: 8 * gib, Replicas: 2}, func(at int64) (float64, float64) {
		return float64(1000 + at%day/100 + at*7919%499), float64(4*gib + at*7919%(gib/4))
	})
	defaults := policy.Default().ForMain("", "", nil)
	contender := backtest.ByPolicy("default", nil, func(*backtest.Service) *recommender.Policy { return defaults })
	b.ReportAllocs()
	for b.Loop() {
		contender.Play(service)
	}
}
