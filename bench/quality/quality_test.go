package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/bench/internal/vpa"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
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
}

func TestTableMarksWhatIsWorseThanVPAOrTheSame(t *testing.T) {
	with := func(kind string, cpuSlack, memorySlack, resizes float64) *row {
		r := &row{Name: kind, Ours: kind != vpaKind}
		r.Source, r.Recommender, r.CPUSlack, r.MemorySlack, r.Resizes = "jobs", kind, &cpuSlack, &memorySlack, resizes
		r.All = []service{{Days: 1, CPUSlack: &cpuSlack, MemorySlack: &memorySlack, Resizes: resizes}}
		return r
	}
	rows := []*row{with(vpaKind, 0.4, 0.3, 1), with("balanced, guaranteed", 0.5, 0.2, 1)}
	compare(rows)
	var out bytes.Buffer
	printProfiles(&out, rows)
	require.Equal(t, "| `jobs` | VPA | 40.0 % | 30.0 % | | | 1.00 | | |\n| | `balanced`, guaranteed | **50.0 %** | 20.0 % | | | *1.00* | | |\n", out.String())
}

func TestFailsWithoutRecordings(t *testing.T) {
	require.ErrorContains(t, run(t.Context(), io.Discard, options{traces: t.TempDir()}), "docs/reference/evidence.md")
	require.ErrorContains(t, run(t.Context(), io.Discard, options{recordings: []string{"jobs"}}), `no recording "jobs", only bursts-2-in-10, bursts-8-in-60`)
}

func TestQuickRunPlaysOnlyTheDefaults(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), &out, options{recordings: []string{"bursts-2-in-10"}, quick: true}))
	require.Regexp(t, "^.*\n.*\n\\| `bursts-2-in-10` \\| VPA .*\n\\| \\| `balanced` .*\n\n.*÷ VPA.*\n.*\n.*bursts-2-in-10.*\n$", out.String())
}

func TestBurstsFallIntoOneSlotOrTwo(t *testing.T) {
	for _, c := range []struct {
		minutes, period int64
		slots           []int // of each service, how many have a burst in its second hour
	}{{2, 10, []int{6, 6, 6, 6}}, {8, 60, []int{1, 2, 2, 2}}} {
		var slots []int
		for s, err := range bursts(c.minutes, c.period).source {
			require.NoError(t, err)
			var used float64
			for _, sample := range s.Samples[60:120] {
				used += sample.CPUMillis
			}
			require.InDelta(t, 60*300+700*c.minutes*60/c.period, used, 0)
			slots = append(slots, len(slices.DeleteFunc(s.Usage()[6:12], func(slot recommender.Slot) bool { return slot.CPUPeakMillis < 1000 })))
		}
		require.Equal(t, c.slots, slots)
	}
}

func TestVPAAtEqualTimeIsTheMostCarefulThatIsAboveItsRequestForAsLong(t *testing.T) {
	s := &backtest.Service{Name: "a"}
	for i := range int64(8 * 288) { // Memory rises in each day, to a peak that differs from day to day.
		peak := []float64{4e9, 3.6e9, 4.4e9, 3.4e9, 4.8e9, 3.8e9, 5.4e9, 5.2e9}[i/288]
		s.Samples = append(s.Samples, backtest.Sample{
			Time: 300 * (i + 1), Seconds: 300, CPUMillis: 1000, CPUKnown: true, MemoryBytes: peak * (0.5 + float64(i%288)/576), MemoryKnown: true,
		})
	}
	r := recording{"ramps", func(yield func(*backtest.Service, error) bool) { yield(s, nil) }}
	const ratio = 2
	settings := inPlaceSettings(ratio)
	for _, minutes := range []float64{5, 60, 130} {
		equal, err := playEqualTime(t.Context(), r, ratio, minutes)
		require.NoError(t, err)
		require.GreaterOrEqual(t, *equal.MemoryShortMinutes, minutes)
		require.InDelta(t, ratio*vpa.Margin, equal.Params["margin"].(float64)*equal.Params["memory_limit_ratio"].(float64), 1e-9, "the limit stays")

		chosen := slices.IndexFunc(settings, func(c backtest.Contender) bool { return c.Name == equal.Name })
		moreCareful, err := replay(t.Context(), r, contender{Contender: settings[chosen-1]})
		require.NoError(t, err)
		require.Less(t, *moreCareful[0].MemoryShortMinutes, minutes)
	}
	boldest, err := playEqualTime(t.Context(), r, ratio, 2000)
	require.NoError(t, err)
	require.Equal(t, "vpa p50 x1.00 in place", boldest.Name, "no setting is above its request for more than a day in a day")
}

func TestWholeRunShowsOnlyTheMemoryOfVPAAtEqualTime(t *testing.T) {
	var usage strings.Builder
	usage.WriteString("service,ts_unix,cpu_cores,mem_bytes\n")
	for i := range 2 * 288 {
		fmt.Fprintf(&usage, "a,%d,1,1Gi\n", 300*(i+1))
	}
	folder := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(folder, "steady.csv.gz"), []byte(usage.String()), 0o600))
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), &out, options{traces: folder, recordings: []string{"steady"}}))
	require.Regexp(t, `\| VPA at equal time \(.*\) \| \| [\d.]+ % \| \| `, out.String())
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
	folder := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(folder, "small.csv.gz"), []byte(usage.String()), 0o600))
	recordings, err := findRecordings(folder, nil)
	require.NoError(t, err)

	rows, err := playAll(t.Context(), recordings[0])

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
