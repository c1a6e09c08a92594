package fleet_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	"github.com/tidemark-project/tidemark/recommender/size"
)

var now = time.Date(2026, time.March, 4, 15, 7, 0, 0, time.UTC)

func TestMadeUpNamesAreUnique(t *testing.T) {
	for _, count := range []int{1, 2, 3, 5000} {
		f := fleet.New(fleet.MakeUp(count, 7, now))
		require.Len(t, f.Services, count)
		for i, service := range f.Services {
			require.Equal(t, i, f.Find(service.Name))
		}
	}
}

func TestMemoryRunsOutUntilThereIsMore(t *testing.T) {
	f := fleet.New(fleet.MakeUp(1, 1, now))
	require.False(t, f.Use(0, 0, now).Refuses)
	limit := f.MemoryLimit(0)
	f.FillMemory(0, 1.1*float64(limit))
	require.True(t, f.Use(0, 0, now).Refuses)

	f.Resize(0, f.Size(0), size.Limits{Known: true, MemoryBytes: limit * 12 / 10})
	require.False(t, f.Use(0, 0, now).Refuses)
}

func TestRecordedServices(t *testing.T) {
	usage, services := filepath.Join(t.TempDir(), "usage.csv"), filepath.Join(t.TempDir(), "services.csv")
	var rows strings.Builder
	rows.WriteString("service,ts_unix,cpu_cores,mem_bytes\n")
	for _, recorded := range []struct {
		name  string
		hours int
	}{{"long", 30}, {"short", 5}} {
		for hour := range recorded.hours {
			for minute := 0; minute < 60; minute += 5 {
				fmt.Fprintf(&rows, "%s,%d,%d,%d\n", recorded.name, 1_300_000_000+60*(60*hour+minute), hour+1, 1<<30)
			}
		}
	}
	require.NoError(t, os.WriteFile(usage, []byte(rows.String()), 0o600))

	loaded, err := fleet.Load(usage, "", 10, now)
	require.NoError(t, err)
	require.Len(t, loaded, 1, "five hours are too short")
	require.Equal(t, "recorded/long", loaded[0].Name)
	require.Greater(t, loaded[0].Size.CPUMillis, int64(30_000))
	for ago, cores := range map[time.Duration]float64{0: 30, 3 * time.Hour: 27, 40 * time.Hour: 0, -21 * time.Hour: 27, -23 * time.Hour: 29} {
		require.InDelta(t, cores, loaded[0].Demand(0, now.Add(-ago)).CPUCores, 0, ago)
	}

	_, err = fleet.Load(usage, services, 10, now)
	require.ErrorContains(t, err, "services.csv")
}
