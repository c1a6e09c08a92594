package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

func TestBacktestOfAFile(t *testing.T) {
	var usage strings.Builder
	usage.WriteString("service,ts_unix,cpu_cores,mem_bytes\n")
	for i := range 3 * 288 {
		fmt.Fprintf(&usage, "prod/orders,%d,2.5,%d\n", 1_772_452_800+300*i, 3<<30)
	}
	file := filepath.Join(t.TempDir(), "usage.csv")
	require.NoError(t, os.WriteFile(file, []byte(usage.String()), 0o600))
	report := filepath.Join(t.TempDir(), "report.html")

	status, out, stderr := command(t, "backtest", "--usage", file, "--html", report, "-o", "wide", "--rule", "balanced,stable")
	require.Equal(t, 0, status, stderr)
	require.Contains(t, out, "usage: 1 services, 2 service-days; they used 120 core-hours and 144 GiB-hours")
	require.Regexp(t, `(?m)^balanced .*0\.00 .*0\.00`, out)
	require.Contains(t, out, "Sized worst by stable:")
	require.FileExists(t, report)

	for services, want := range map[string]bool{"test/*": true, "prod/*": false} {
		status, out, stderr = command(t, "backtest", "--usage", file, "--policy", writePolicy(t, `policies: [{name: a, services: "`+services+`"}]`))
		require.Equal(t, 0, status, stderr)
		require.Equal(t, want, strings.Contains(out, "has no policy for these services"), out)
	}

	status, _, stderr = command(t, "backtest", "--usage", file, "--rule", "best")
	require.Equal(t, 1, status)
	require.Contains(t, stderr, `unknown rule "best": use policy, balanced`)

	require.NoError(t, os.WriteFile(file, []byte("service,ts_unix,cpu_cores,mem_bytes\nprod/orders,1772452800,much,\n"), 0o600))
	status, _, stderr = command(t, "backtest", "--usage", file)
	require.Equal(t, 1, status)
	require.Contains(t, stderr, "usage.csv:2")
}

func TestBacktestOfClickHouse(t *testing.T) {
	testenv.Slow(t)
	address := clickhousetest.Migrated(t)
	db := address.Connect(t)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{
		{Name: "prod/orders", Size: size.Size{CPUMillis: 4000, MemoryBytes: 8 << 30, Replicas: 2}, Limits: size.Limits{Known: true, MemoryBytes: 32 << 30}},
	}))
	var slots []recommender.Slot
	for at := time.Now().Truncate(recommender.SlotLength).Add(-12 * 24 * time.Hour); at.Before(time.Now()); at = at.Add(recommender.SlotLength) {
		slots = append(slots, recommender.Slot{Start: at.Unix(), CPUMillis: 1000, CPUReplicas: 2, MemoryBytes: 4 << 30, MemoryReplicas: 2})
	}
	slots[len(slots)/2].MemoryBytes = 16 << 30
	require.NoError(t, db.SaveUsage(t.Context(), map[string][]recommender.Slot{"prod/orders": slots}))

	status, out, stderr := command(t, "backtest", "--from-clickhouse", "--rule", "balanced", "-o", "json",
		"--clickhouse-addr", address.Addr, "--clickhouse-database", address.Database, "--clickhouse-user", address.Username,
		"--clickhouse-password", address.Password)
	require.Equal(t, 0, status, stderr)
	var results []backtest.Result
	require.NoError(t, json.Unmarshal([]byte(out), &results))
	require.InDelta(t, 11, results[0].ServiceDays, 0.1, "longer than rules look back")
	require.InDelta(t, 11*24*2, results[0].UsedCoreHours, 5, "of both replicas")
	require.Positive(t, *results[0].MemoryShortMinutes)
	require.Zero(t, *results[0].Kills, "the peak is above the request, but below the limit")
}

func TestBacktestScalesSidecarsDownOnlyIfAPolicyNamesThem(t *testing.T) {
	testenv.Concurrent(t)
	rows := []byte("service,ts_unix,cpu_cores,mem_bytes\n")
	for i := range 5 * 144 {
		rows = fmt.Appendf(rows, "prod/orders:proxy,%d,0.5,\n", 1_772_452_800+600*i)
	}
	usage, services := filepath.Join(t.TempDir(), "usage.csv"), filepath.Join(t.TempDir(), "services.csv")
	require.NoError(t, os.WriteFile(usage, rows, 0o600))
	require.NoError(t, os.WriteFile(services, []byte("service,container,prov_cpu_cores\nprod/orders:proxy,proxy,4\n"), 0o600))
	for container, shrinks := range map[string]bool{"proxy": true, "other": false} {
		status, out, stderr := command(t, "backtest", "--usage", usage, "--services", services, "-o", "json",
			"--policy", writePolicy(t, "policies: [{name: a, services: prod/orders, containers: ["+container+"]}]"))
		require.Zero(t, status, stderr)
		var results []backtest.Result
		require.NoError(t, json.Unmarshal([]byte(out), &results))
		require.Equal(t, shrinks, results[0].CoreHours < 4*4*24-1, container)
	}
}

func writeCSV(t *testing.T, content string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "usage.csv")
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
	return file
}

// hourly repeats a row for 36 hours, with the time in place of %d.
func hourly(row string) string {
	var rows strings.Builder
	for hour := range 36 {
		fmt.Fprintf(&rows, row+"\n", 1_767_225_600+3600*hour)
	}
	return rows.String()
}

func writeUsage(t *testing.T, row string) string {
	t.Helper()
	return writeCSV(t, "service,ts_unix,cpu_cores,mem_bytes\n"+hourly(row))
}

func TestBacktestWarnsOfDoubtfulInput(t *testing.T) {
	const usage, header = "db,%d,1,1Gi", "service,prov_cpu_cores,prov_mem_bytes,Tier\n"
	const services = header + "db,2,2Gi,gold"
	policy := writePolicy(t, "policies: [{name: gold, labels: {tier: gold}}]")
	for _, test := range []struct{ usage, services, want string }{
		{usage, services, "^$"},
		{usage, header + "db,2,2Gi,Gold", `no policy matches.*db \(tier="Gold"\)`},
		{usage, header + "prod/db,2,2Gi,gold", "(?s)without usage: prod/db.*not in --services.*: db"},
		{usage, "service,cpu,memory\ndb,2,2Gi", "(?s)no prov_cpu_cores.*read as labels.*: cpu, memory"},
		{usage, header + "db,2,2097152,gold", "over 10 times prov_mem_bytes"},
		{"db,%d,1000,1Gi", services, "CPU is in cores"},
		{"db,%d,1,2097152", services, "memory is in bytes"},
		{"db,%d,%[1]du,1Gi", services, "as a counter does"},
		{usage + "\nnew,600,1,1Gi", services, "left out.*: new"},
	} {
		status, _, stderr := command(t, "backtest", "--usage", writeUsage(t, test.usage), "--services", writeCSV(t, test.services), "--policy", policy)
		require.Zero(t, status, stderr)
		require.Regexp(t, test.want, stderr)
	}
}

func TestBacktestOfExports(t *testing.T) {
	_, want, _ := command(t, "backtest", "--usage", writeUsage(t, "db,%d,1.5,1e9"))
	status, got, stderr := command(t, "backtest",
		"--cpu-usage", writeCSV(t, "Time,db\n"+hourly("%d000,1.5")), "--memory-usage", writeCSV(t, "Time,db\n"+hourly("%d000,1e9")))
	require.Zero(t, status, stderr)
	require.Equal(t, want, got)
}
