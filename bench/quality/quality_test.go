package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func at(minute int) time.Time { return time.Unix(int64(60*minute), 0).UTC() }

// steadyPod returns how the Vertical Pod Autoscaler sizes a pod that has used one core and 4 GB for so many days.
func steadyPod(days int) (backtest.Sizing, time.Time) {
	service := &backtest.Service{}
	for minute := 5; minute <= days*1440; minute += 5 {
		service.Samples = append(service.Samples, backtest.Sample{
			Time: at(minute).Unix(), Seconds: 300, CPUMillis: 1000, MemoryBytes: 4e9, CPUKnown: true, MemoryKnown: true,
		})
	}
	return vpa(vpaPercentile, vpaMargin).New(service), at(days * 1440)
}

// The ends of the buckets with the use (they grow by 5 %), and the margin.
var wanted = size.Size{CPUMillis: 1167, MemoryBytes: 4_765_000_000}

func requireTarget(t *testing.T, got size.Size) {
	t.Helper()
	require.InEpsilon(t, wanted.CPUMillis, got.CPUMillis, 0.05)
	require.InEpsilon(t, wanted.MemoryBytes, got.MemoryBytes, 0.05)
}

func TestVPAOutsideOfItsBounds(t *testing.T) {
	for _, cpu := range []int64{400, 4000} {
		sizing, now := steadyPod(8)
		requireTarget(t, sizing(&recommender.History{Now: now, Current: size.Size{CPUMillis: cpu, MemoryBytes: 16e9}}))
	}
}

// After a day the upper bound is twice the estimate.
func TestVPAIsCarefulWithLittleHistory(t *testing.T) {
	sizing, now := steadyPod(1)
	has := size.Size{CPUMillis: wanted.CPUMillis * 18 / 10, MemoryBytes: wanted.MemoryBytes}
	require.Equal(t, has, sizing(&recommender.History{Now: now, Current: has}))
	has.CPUMillis = wanted.CPUMillis * 22 / 10
	requireTarget(t, sizing(&recommender.History{Now: now, Current: has}))
}

func TestVPAKillAddsAFifth(t *testing.T) {
	sizing, now := steadyPod(2)
	h := &recommender.History{Now: now, Current: size.Size{CPUMillis: wanted.CPUMillis, MemoryBytes: 8e9}}
	h.Signals = []recommender.Signal{{Time: now.Add(-time.Second), Kill: true, MemoryBytes: 8e9}}
	got := float64(sizing(h).MemoryBytes)
	require.Greater(t, got, 8e9*1.2*vpaMargin)
	require.Less(t, got, 8e9*1.2*vpaMargin*1.06)
}

func TestPodIsChangedWhenItIsOldAndTheChangesAddUp(t *testing.T) {
	lower, upper := size.Size{}, size.Size{CPUMillis: 9000, MemoryBytes: 9000}
	target := size.Size{CPUMillis: 1050, MemoryBytes: 950}
	has := size.Size{CPUMillis: 1000, MemoryBytes: 1000}
	changes := func(p *pod, minute int) bool {
		return p.changes(&recommender.History{Now: at(minute), Current: has}, target, lower, upper)
	}

	var old pod
	require.False(t, changes(&old, 10))
	require.False(t, changes(&old, 10+719))
	require.True(t, changes(&old, 10+720))

	// A kill soon after the start counts for ten minutes.
	var killed pod
	require.False(t, changes(&killed, 10))
	killed.kill(at(25))
	require.False(t, changes(&killed, 26))
	killed.kill(at(30))
	require.True(t, changes(&killed, 31))
	require.False(t, changes(&killed, 40))
}

func TestPodStaysOldWhenItIsResizedInPlace(t *testing.T) {
	upper := size.Size{CPUMillis: 9000}
	for inPlace, p := range map[bool]*pod{true: {inPlace: true}, false: {}} {
		p.changes(&recommender.History{Now: at(10), Current: size.Size{CPUMillis: 1000}}, upper, size.Size{}, upper)
		require.Equal(t, inPlace, p.changes(&recommender.History{Now: at(800), Current: size.Size{CPUMillis: 2000}}, upper, size.Size{}, upper))
	}
}

func TestVPAIsNotBlindedByAZero(t *testing.T) {
	service := &backtest.Service{}
	for minute := 5; minute <= 3*1440; minute += 5 {
		sample := backtest.Sample{Time: at(minute).Unix(), Seconds: 300, CPUMillis: 1000, MemoryBytes: 4e9, CPUKnown: true, MemoryKnown: true}
		if minute%1440 == 5 {
			sample.MemoryBytes = 0
		}
		service.Samples = append(service.Samples, sample)
	}
	requireTarget(t, vpa(vpaPercentile, vpaMargin).New(service)(&recommender.History{Now: at(3 * 1440), Current: size.Size{CPUMillis: 1, MemoryBytes: 1}}))
}

func TestIntervalIncludesZeroUnlessMostServicesAgree(t *testing.T) {
	with := func(kills ...int64) *row {
		r := &row{}
		r.Kills = new(0.0)
		for _, count := range kills {
			r.All = append(r.All, service{Days: 10, Kills: count})
		}
		return r
	}
	none := with(0, 0, 0, 0, 0, 0, 0, 0)
	require.True(t, differences(with(16, 0, 0, 0, 0, 0, 0, 0), none)["oom_per_1000_days"].includesZero())
	require.Equal(t, interval{-200, -200}, differences(none, with(2, 2, 2, 2, 2, 2, 2, 2))["oom_per_1000_days"])
}

func TestDominance(t *testing.T) {
	numbers := func(name string, ours bool, cpuSlack, cpuShort, memorySlack, memoryShort, resizes float64) *row {
		r := &row{Name: name, Ours: ours}
		r.CPUSlack, r.CPUShortMinutes, r.MemorySlack, r.MemoryShortMinutes = &cpuSlack, &cpuShort, &memorySlack, &memoryShort
		r.Resizes = resizes
		return r
	}
	a, b := numbers("a", true, 0.3, 5, 0.2, 1, 2), numbers("b", true, 0.4, 4, 0.3, 1, 0.5)
	other := numbers("other", false, 0.4, 5, 0.3, 1, 1)
	other.Recommender = vpaKind

	compare([]*row{a, b, other})

	require.Equal(t, &dominance{
		CPU: []string{"a", "b"}, Memory: []string{"a"}, CPUCalm: []string{"b"}, MemoryCalm: []string{}, All: []string{"b"},
	}, other.DominatedBy)
	require.Empty(t, a.DominatedBy.CPU)

	loser := numbers("loser", true, 0.5, 5, 0.3, 1, 3)
	compare([]*row{other, loser})
	require.Equal(t, []string{"other"}, loser.DominatedBy.All)
	var out bytes.Buffer
	printProfiles(&out, []*row{other, other, b, loser})
	require.Regexp(t, `(?s)VPA's defaults +40.0%.*\nb .*nothing\nloser .*idle CPU, resizes\n`, out.String())
}

func TestFailsWithoutRecordings(t *testing.T) {
	require.ErrorContains(t, run(t.Context(), io.Discard, t.TempDir(), ""), "docs/reference/evidence.md")
}

// A recording without memory is compared by CPU alone.
func TestSmallRecording(t *testing.T) {
	var usage strings.Builder
	usage.WriteString("service,ts_unix,cpu_cores,mem_bytes\n")
	for i := range 3 * 288 {
		cores := 1.5
		if i%288 > 200 {
			cores = 3
		}
		fmt.Fprintf(&usage, "a,%d,%g,\n", 300*(i+1), cores)
	}
	path := filepath.Join(t.TempDir(), "small.csv.gz")
	require.NoError(t, os.WriteFile(path, []byte(usage.String()), 0o600))

	rows, err := play(t.Context(), path, contenders())

	require.NoError(t, err)
	kinds := map[string]int{}
	for _, r := range rows {
		require.Equal(t, "small", r.Source)
		require.NotNil(t, r.CPUSlack)
		require.Nil(t, r.MemorySlack)
		kinds[r.Recommender]++
	}
	require.Equal(t, map[string]int{
		"balanced": 1, "lean": 1, "live": 1, burstable: 1, "stable": 1, vpaKind: 16, inPlaceKind: 1, "window-3h": 1, "window-30h": 1, "static-2x": 1,
	}, kinds)
	require.Equal(t, "vpa p90 x1.15", rows[0].Name)
}
