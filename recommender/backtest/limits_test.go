package backtest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestKillsHappenAtTheLimitThatThePolicyDecides(t *testing.T) {
	testenv.Concurrent(t)
	for name, test := range map[string]struct {
		limits             size.Limits
		kills, least, most int64 // and the bounds of the last limit
	}{
		"unknown":           {size.Limits{}, 1, 0, 0},
		"none":              {size.Limits{Known: true}, 0, 0, 0},
		"above the peak":    {size.Limits{Known: true, MemoryBytes: 16 * gib}, 0, 16 * gib, 16 * gib},
		"below the peak":    {size.Limits{Known: true, MemoryBytes: 4 * gib}, 1, 5 * gib, 7 * gib},
		"equal the request": {size.Limits{Known: true, MemoryBytes: gib}, 1, 4.5 * gib, 8 * gib},
	} {
		t.Run(name, func(t *testing.T) {
			service := recorded(3, size.Size{CPUMillis: 1000, MemoryBytes: gib}, func(at int64) (float64, float64) {
				if at > 2*day {
					return 500, 4.5 * gib
				}
				return 500, 0.7 * gib
			})
			service.Limits = test.limits
			contender := backtest.ByPolicy("default", nil, func(*backtest.Service) *recommender.Policy { return policy.Default().ForMain("", "", nil) })
			source := func(yield func(*backtest.Service, error) bool) { yield(service, nil) }
			results, err := backtest.Run(t.Context(), "test", source, []backtest.Contender{contender}, nil)
			require.NoError(t, err)
			result := results[0].Worst[0]
			last := result.Track.Points[len(result.Track.Points)-1]
			require.Equal(t, test.kills, result.Kills)
			require.Greater(t, last.Size.MemoryBytes, int64(4*gib), "the request follows usage")
			require.GreaterOrEqual(t, last.Limits.MemoryBytes, test.least)
			require.LessOrEqual(t, last.Limits.MemoryBytes, test.most)
		})
	}
}

func TestLimitsOfBaselinesKeepTheirRatio(t *testing.T) {
	service := recorded(1, size.Size{CPUMillis: 1000, MemoryBytes: gib}, func(int64) (float64, float64) { return 500, gib })
	service.Limits = size.Limits{Known: true, CPUMillis: 2000, MemoryBytes: 3 * gib}
	track := backtest.Play(service, func(*recommender.History) size.Size { return size.Size{MemoryBytes: 2 * gib} })
	require.Len(t, track.Changes, 2)
	require.Equal(t, size.Limits{Known: true, CPUMillis: 2000, MemoryBytes: 6 * gib}, track.Changes[1].Limits)
}

// surging returns a service that uses one core, and four for half an hour at noon of its fourth day.
func surging(limit int64) *backtest.Service {
	service := recorded(4, size.Size{CPUMillis: 1250, MemoryBytes: gib}, func(at int64) (float64, float64) {
		if at > 84*hour && at <= 84*hour+1800 {
			return 4000, 0.8 * gib
		}
		return 1000, 0.8 * gib
	})
	service.Limits = size.Limits{Known: true, CPUMillis: limit, MemoryBytes: gib}
	return service
}

func TestCPULimitHidesDemand(t *testing.T) {
	for limit, want := range map[int64]struct{ peak, throttled, signals int64 }{0: {4000, 0, 0}, 1500: {1500, 1800, 3}, 4200: {4000, 0, 3}} {
		var seen *recommender.History
		backtest.Play(surging(limit), func(h *recommender.History) size.Size {
			seen = h
			return h.Current
		})
		var peak, throttled int64
		for _, slot := range seen.Usage {
			peak, throttled = max(peak, slot.CPUPeakMillis), throttled+int64(slot.ThrottledSeconds)
		}
		require.Equal(t, []int64{want.peak, want.throttled, want.signals}, []int64{peak, throttled, int64(len(seen.Incidents))}, "limit %d", limit)
	}
}

func TestSurgeGetsCPUAndGivesItBack(t *testing.T) {
	testenv.Concurrent(t)
	for name, test := range map[string]struct{ limit, request, usual, shortMinutes int64 }{
		"with its request": {1250, 5000, 1250, 1},
		"the limit alone":  {2500, 1080, 1080, 15}, // The request follows after two high peaks.
	} {
		t.Run(name, func(t *testing.T) {
			contender := backtest.ByPolicy("default", nil, func(*backtest.Service) *recommender.Policy { return policy.Default().ForMain("", "", nil) })
			source := func(yield func(*backtest.Service, error) bool) { yield(surging(test.limit), nil) }
			results, err := backtest.Run(t.Context(), "test", source, []backtest.Contender{contender}, nil)
			require.NoError(t, err)
			result := results[0].Worst[0]
			during, after := result.Track.Points[84*hour/300], result.Track.Points[86*hour/300]
			require.Equal(t, []int64{test.request, 5000}, []int64{during.Size.CPUMillis, during.Limits.CPUMillis}, result.Track.Changes)
			require.Equal(t, []int64{test.usual, test.limit}, []int64{after.Size.CPUMillis, after.Limits.CPUMillis}, result.Track.Changes)
			require.InDelta(t, test.shortMinutes, *result.CPUShortMinutes*result.Days, 0.01)
			require.GreaterOrEqual(t, results[0].CPUResizes*result.Days, 2.0)
		})
	}
}

const limitsHeader = "service,prov_cpu_cores,prov_mem_bytes,limit_cpu_cores,limit_mem_bytes\n"

func TestLimitColumns(t *testing.T) {
	for content, want := range map[string]size.Limits{
		limitsHeader + "a,1,1e9,,":                        {},
		limitsHeader + "a,1,1e9,0,0":                      {Known: true},
		limitsHeader + "a,1,1e9,1.5,2e9":                  {Known: true, CPUMillis: 1500, MemoryBytes: 2e9},
		"\uFEFFService, Limit Mem Bytes\n \na, 2e9\n,\n,": {Known: true, MemoryBytes: 2e9},
	} {
		services, err := backtest.Services(file(t, content))
		require.NoError(t, err)
		got, err := read(file(t, header+"a,600,1,1"), services)
		require.NoError(t, err)
		require.Equal(t, want, got[0].Limits, content)
	}
	for line, want := range map[string]string{
		"a,1,,0.5,": `:2:6: limit_cpu_cores: "0.5" is wrong: write at least prov_cpu_cores`,
		"a,,,,512":  `:2:6: limit_mem_bytes: "512" is wrong: write bytes`,
		"a,,,,512m": `:2:6: limit_mem_bytes: "512m" is wrong: write a number of bytes`,
	} {
		_, err := backtest.Services(file(t, limitsHeader+line))
		require.ErrorContains(t, err, want)
	}
}

func FuzzServices(f *testing.F) {
	f.Add("a,1,1e9,1.5,2e9\nb,,,0,")
	f.Fuzz(func(t *testing.T, lines string) {
		services, err := backtest.Services(file(t, limitsHeader+lines))
		if err != nil {
			require.ErrorContains(t, err, "usage.csv")
		}
		for _, service := range services {
			for _, r := range size.Resources {
				limit := service.Limits.Get(r)
				require.True(t, limit == 0 || limit >= service.Provisioned.Get(r))
			}
		}
	})
}
