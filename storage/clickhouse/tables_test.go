package clickhouse_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

func readProjectFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + path)
	require.NoError(t, err)
	return string(text)
}

func TestMigrationsAndManualAgreeWithTheTables(t *testing.T) {
	manual := readProjectFile(t, "docs/reference/tables.md")
	createTable, retention := regexp.MustCompile(`CREATE TABLE IF NOT EXISTS db\.(\w+)`), regexp.MustCompile(`TTL (\S+) \+ INTERVAL (\d+) DAY`)
	created, described := map[string]string{}, map[string]string{}
	for _, statement := range (clickhouse.Schema{Database: "db"}).Statements() {
		match := createTable.FindStringSubmatch(statement)
		if match == nil || match[1] == "component_identities" { // which is dropped after the migrations
			continue
		}
		name, keptFor := match[1], "ever"
		created[name] = ""
		if ttl := retention.FindStringSubmatch(statement); ttl != nil {
			keptFor = ttl[2] + " days?"
			if ttl[2] == "3" || ttl[2] == "90" { // the defaults of the two flags
				created[name] = ttl[1]
			}
		}
		require.Regexp(t, "(?m)^\\|[^|]*`"+name+"`.*\\| "+keptFor+" \\|$", manual)
	}
	required := regexp.MustCompile(`Rescues need only [^.]+`).FindString(manual)
	for _, table := range clickhouse.Tables {
		require.Equal(t, !table.IsOptional(), strings.Contains(required, "`"+table.Name+"`"), table.Name)
		described[table.Name] = table.ExpiresBy()
	}
	require.Equal(t, created, described)
	require.Equal(t, "schema_migrations", clickhouse.Tables[len(clickhouse.Tables)-1].Name)
}

func TestViewsManualAndConsoleAgreeWithTheMetrics(t *testing.T) {
	db := newTables(t)
	var samples []model.Sample
	for _, name := range model.MetricNames() {
		samples = append(samples, model.Sample{Service: name, Metric: name, Time: time.Now(), Value: 1})
	}
	require.NoError(t, db.SaveSamples(t.Context(), samples))
	histories, err := db.Histories(t.Context(), model.MetricNames(), time.Now())
	require.NoError(t, err)
	manual, console := readProjectFile(t, "docs/api/own-data.md"), readProjectFile(t, "console/src/pages/service/events.ts")
	_, signalsInManual, _ := strings.Cut(manual, "| Signal | Value |")
	for _, metric := range model.Metrics {
		h := histories[metric.Name]
		require.Equal(t, metric.Signal, h != nil && !h.LastArrival().IsZero(), "%s in the views of signals", metric.Name)
		require.Equal(t, metric.IsSurge(), h != nil && !h.SurgeArrival.IsZero(), metric.Name)
		require.Equal(t, metric.Incident != nil, h != nil && len(h.Incidents) > 0, "%s in the view of incidents", metric.Name)
		require.Equal(t, metric.Signal, strings.Contains(console, `["`+metric.Name+`",`), "%s in the console", metric.Name)
		require.Contains(t, manual, "`"+metric.Name+"`")
		isListed := regexp.MustCompile("(?m)^\\|[^|\n]*`" + metric.Name + "`").MatchString(signalsInManual)
		require.Equal(t, metric.Signal, isListed, "%s among the manual's signals", metric.Name)
	}

	sql := strings.Join(clickhouse.Schema{Database: "db"}.Statements(), "\n")
	for _, match := range regexp.MustCompile(`metric_name (?:= |IN \()'(\w+(?:', '\w+)*)'`).FindAllStringSubmatch(sql, -1) {
		require.Subset(t, model.MetricNames(), strings.Split(match[1], "', '"))
	}
}

// The tests of both sources check that they send only model.Metrics.
func TestAllMetricsButSignalsShareInserts(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM STOP MERGES prometheus_metrics"))
	usage := slices.DeleteFunc(slices.Clone(model.Metrics), func(m model.Metric) bool { return m.Signal })
	const writers = 40
	var calls errgroup.Group
	for i := range writers {
		var samples []model.Sample
		for _, metric := range usage {
			samples = append(samples, model.Sample{Service: fmt.Sprint("a/", i), Metric: metric.Name, Time: time.Now(), Value: 1})
		}
		calls.Go(func() error { return db.SaveSamples(t.Context(), samples) })
	}
	require.NoError(t, calls.Wait())
	var inserts uint64
	require.NoError(t, db.sql.QueryRow(t.Context(), "SELECT uniqExact(_part) FROM prometheus_metrics").Scan(&inserts))
	require.Less(t, inserts, uint64(writers/4))
}
