package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func steady(millis float64, seconds int) []float64 {
	return slices.Repeat([]float64{millis}, seconds/tick)
}

func TestDemandAboveTheLimitIsLostUntilTheResize(t *testing.T) {
	p := &pod{demand: slices.Concat(steady(9000, day), steady(2000, day)), limit: 1000}
	p.run(func(p *pod) sizer {
		return func() resize {
			if p.now < day+12*hour-tick {
				return resize{}
			}
			return resize{limit: 5000}
		}
	})
	require.Equal(t, score{Series: 1, Unserved: 0.25, Idle: 0.5, Cores: 3, Resizes: 1, ShortMinutes: 720}, p.scoreFrom(day))
}

func TestJitterThrottlesWithoutLosingDemand(t *testing.T) {
	p := &pod{limit: 2000, jitter: 1}
	p.serve(1000)
	require.InDelta(t, 0.159, p.throttled[0], 0.001, "the limit is one standard deviation above the mean")
	require.Equal(t, []float64{1000}, p.used)
}

// writeRecording writes series that each use a constant number of cores.
func writeRecording(t *testing.T, path string, seconds int, cores ...float64) {
	t.Helper()
	var content bytes.Buffer
	zipped := gzip.NewWriter(&content)
	fmt.Fprintln(zipped, "service,ts_unix,cpu_cores,mem_bytes")
	for i, usage := range cores {
		for at := 0; at < seconds; at += hour {
			fmt.Fprintf(zipped, "s%d,%d,%g,\n", i, 1_600_000_000+at, usage)
		}
	}
	require.NoError(t, zipped.Close())
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path+extension, content.Bytes(), 0o644))
}

func TestEachSourceAndContenderHasARow(t *testing.T) {
	dir := t.TempDir()
	writeRecording(t, dir+"/slow", hour, 1)
	writeRecording(t, dir+"/fast/a", 50*hour, 0.9, 1.8)
	writeRecording(t, dir+"/fast/b", 50*hour, 5.4)
	writeRecording(t, dir+"/fast/c", 50*hour, 9)
	c := config{traces: dir, apart: "c", out: dir + "/out/elastic.json"}
	var stdout bytes.Buffer
	require.NoError(t, c.run(&stdout))
	require.Regexp(t, `\na\+b +neon-model +3 +0.000 % +10.0 % +3.00 +0.0 `, stdout.String())

	content, err := os.ReadFile(c.out)
	require.NoError(t, err)
	var rows []map[string]any
	require.NoError(t, json.Unmarshal(content, &rows))
	require.Len(t, rows, 3*len(contenders))
	require.Subset(t, rows[3], map[string]any{"source": "a", "name": "neon-model", "series": 2.0, "unserved": 0.0, "cores": 1.5, "resizes_per_day": 0.0})
	require.Equal(t, "vpa", rows[2]["name"])
	require.InDelta(t, 0.16, rows[2]["idle"], 0.04, "a margin of 15 %, and the width of a bucket")
}

func TestWrongInputIsNamed(t *testing.T) {
	dir := t.TempDir()
	writeRecording(t, dir+"/short", day, 1)
	for want, c := range map[string]config{
		"has no recordings":           {traces: t.TempDir()},
		"s0 needs more than two days": {traces: dir},
		"choose from short":           {traces: dir, sources: "long"},
		"choose from balanced,live":   {traces: dir, contenders: "lean"},
	} {
		require.ErrorContains(t, c.run(io.Discard), want)
	}
}

func TestFourfoldLoadIsServedAndGivenBack(t *testing.T) {
	for _, profile := range []string{"balanced", "live"} {
		for _, offset := range []int{0, 125, 490} {
			t.Run(fmt.Sprint(profile, offset), func(t *testing.T) {
				begin := 8*day + offset
				end := begin + 30*minute
				p := &pod{demand: slices.Concat(steady(1000, begin), steady(4000, end-begin), steady(1000, 2*hour)), limit: 1200, phase: 65}
				p.run(byProfile(profile))
				require.Less(t, p.limits[(begin+counterAge+tick)/tick], 2000.0, "no source has seen the load yet")
				require.GreaterOrEqual(t, slices.Min(p.limits[(begin+90)/tick:end/tick]), 4000.0, "%v", p.resizes)
				require.LessOrEqual(t, slices.Max(p.limits[(end+90*minute)/tick:]), 1500.0, "%v", p.resizes)
			})
		}
	}
}
