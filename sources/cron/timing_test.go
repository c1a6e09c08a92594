package cron_test

import (
	"archive/zip"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/sources/cron"
)

// clockChanges calls check with every change of clocks from 2020 to 2035, and by how much clocks are set forward. Of zones
// that change together it takes one.
func clockChanges(t *testing.T, check func(zone *time.Location, change time.Time, forward time.Duration)) {
	t.Helper()
	root, err := exec.Command("go", "env", "GOROOT").Output() // A binary that is built with -trimpath does not know it.
	require.NoError(t, err)
	archive, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(root)), "lib", "time", "zoneinfo.zip"))
	require.NoError(t, err)
	defer archive.Close()
	type change struct {
		at            int64
		before, after int
	}
	seen := map[change]bool{}
	for _, file := range archive.File {
		if strings.HasSuffix(file.Name, "/") {
			continue
		}
		zone, err := time.LoadLocation(file.Name)
		require.NoError(t, err)
		at := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
		for {
			_, next := at.In(zone).ZoneBounds()
			if next.IsZero() || next.Year() > 2035 {
				break
			}
			_, before := next.Add(-1).Zone()
			_, after := next.Zone()
			if c := (change{next.Unix(), before, after}); before != after && !seen[c] {
				seen[c] = true
				check(zone, next, time.Duration(after-before)*time.Second)
			}
			at = next
		}
	}
	require.Greater(t, len(seen), 500)
}

// between returns the slots after one time up to another one.
func between(timing cron.Timing, after, until time.Time) []time.Time {
	var slots []time.Time
	for slot := timing.Next(after); !slot.After(until); slot = timing.Next(slot) {
		slots = append(slots, slot)
	}
	return slots
}

func TestDailyRunsHappenOnceADayWhateverClocksDo(t *testing.T) {
	clockChanges(t, func(zone *time.Location, change time.Time, forward time.Duration) {
		change = change.In(zone)
		noon := time.Date(change.Year(), change.Month(), change.Day()-2, 12, 0, 0, 0, zone)
		for expression, clock := range map[string]string{
			"30 2 * * *": "02:30", "@daily": "00:00", "59 1 * * *": "01:59", "15 3 * * *": "03:15", "30 23 * * *": "23:30",
		} {
			daily, err := cron.NewCalendar(expression, zone)
			require.NoError(t, err)
			slots := between(daily, noon, noon.AddDate(0, 0, 5))
			require.Len(t, slots, 5, "%s in %s around %s: %s", expression, zone, change, slots)
			for _, slot := range slots {
				if slot.In(zone).Format("15:04") != clock {
					require.Positive(t, forward, "%s in %s is %s", expression, zone, slot)
					require.Less(t, slot.Sub(change), forward, "only what clocks skip is moved")
				}
			}
		}
	})
}

func TestFrequentRunsFollowTimeNotClocks(t *testing.T) {
	testenv.Slow(t)
	clockChanges(t, func(zone *time.Location, change time.Time, forward time.Duration) {
		for expression, interval := range map[string]time.Duration{
			"*/30 * * * *": 30 * time.Minute, "0 * * * *": time.Hour, "7 0-23 * * *": time.Hour, "30 */2 * * *": 2 * time.Hour,
		} {
			frequent, err := cron.NewCalendar(expression, zone)
			require.NoError(t, err)
			slots := between(frequent, change.Add(-7*time.Hour), change.Add(7*time.Hour))
			longest := interval + max(0, -forward)%interval // clocks that are set back by a part of the interval lengthen one
			for i := range slots[1:] {
				gap := slots[i+1].Sub(slots[i])
				require.Positive(t, gap)
				require.LessOrEqual(t, gap, longest, "%s in %s: %s", expression, zone, slots)
			}
		}
	})
}

func TestSlotsAreTheSameFromEverywhere(t *testing.T) {
	zone, err := time.LoadLocation("Australia/Lord_Howe") // half an hour
	require.NoError(t, err)
	timing, err := cron.NewCalendar("15,40 * * * *", zone)
	require.NoError(t, err)
	for _, change := range []time.Time{time.Date(2026, 4, 4, 15, 0, 0, 0, time.UTC), time.Date(2026, 10, 3, 15, 30, 0, 0, time.UTC)} {
		slots := between(timing, change.Add(-5*time.Hour), change.Add(5*time.Hour))
		for at := change.Add(-5 * time.Hour); at.Before(change.Add(4 * time.Hour)); at = at.Add(time.Minute) {
			for len(slots) > 0 && !slots[0].After(at) {
				slots = slots[1:]
			}
			require.Equal(t, slots[0], timing.Next(at))
		}
	}
}
