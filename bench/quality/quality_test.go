package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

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
		"balanced": 1, "balanced, guaranteed": 1, "balanced, like VPA": 1, "lean": 1, "live": 1, "stable": 1,
		vpaKind: 16, inPlaceKind: 1, "window-3h": 1, "window-30h": 1, "static-2x": 1,
	}, kinds)
	require.Equal(t, "vpa p90 x1.15", rows[0].Name)
}
