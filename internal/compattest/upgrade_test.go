package compattest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/clickhouse"
	"github.com/tidemark-project/tidemark/internal/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// raised matches a recommendation in JSON whose target has more memory than the 1 GiB of addService.
const raised = `"target": ?\{[^}]*"memoryBytes": ?"(1[1-9]|[2-9]\d)\d{8}"`

func (s *site) recommendation(b build, command, service string) *tidemarkv1.Recommendation {
	s.t.Helper()
	r := &tidemarkv1.Recommendation{}
	output := s.run(b, command, service, "-o", "json") // on a slow machine, with a note that it is waiting
	require.NoError(s.t, protojson.Unmarshal([]byte(regexp.MustCompile(`(?s)\{.*\}`).FindString(output)), r), output)
	return r
}

// getJSON returns a response of the HTTP API in one line.
func (s *site) getJSON(path string) string {
	s.t.Helper()
	response, err := http.Get("http://" + s.http + path)
	require.NoError(s.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(s.t, err)
	return strings.Join(strings.Fields(string(body)), " ")
}

// runSchedule runs `source cron` until a run has succeeded.
func (s *site) runSchedule(b build) {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), "schedules.yaml")
	require.NoError(s.t, os.WriteFile(file, []byte("schedules: [{name: often, every: 10s}]"), 0o600))
	defer s.start(b, "source", "cron", "--schedules", file).stop()
	s.await(`often.*COMPLETE`, b, "runs", "-o", "json")
}

// dump returns the definition of each table and then its rows.
func (s *site) dump() map[string][]string {
	s.t.Helper()
	tables := map[string][]string{}
	for _, table := range s.column("SELECT name FROM system.tables WHERE database = 'tidemark' AND engine LIKE '%MergeTree'") {
		columns := "*"
		if table == "service_recommendations" { // a server replaces these rows; their history has to stay
			columns = "service"
		}
		// Settings of deduplication and merges change. The rest of a definition has to stay.
		const added = `, (\w*deduplication_window\w* = 0|(min_parts_to_merge_at_once|merge_selector_base|max_bytes_to_merge_at_max_space_in_pool) = \d+)`
		definition := s.column("SELECT create_table_query FROM system.tables WHERE database = 'tidemark' AND name = '" + table + "'")[0]
		tables[table] = append([]string{regexp.MustCompile(added).ReplaceAllString(definition, "")},
			s.column(fmt.Sprintf("SELECT toString(tuple(%s)) FROM %s SETTINGS final = 1", columns, table))...)
	}
	return tables
}

func TestReleasedDataDirectoryOpensWhole(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	flags := []string{"--sample-days=5", "--history-days=200", "--signal=disk_full"}
	up := s.up(released)
	s.run(released, append([]string{"schema", "apply"}, flags...)...)
	s.addService("prod/db")
	s.addSignal("prod/db", "memory_kill_bytes")
	s.await(raised, released, "get", "prod/db", "-o", "json")
	s.runSchedule(released)
	target := s.recommendation(released, "get", "prod/db").GetTarget().String()
	up.stop()
	engine := s.startClickHouse(released)
	before := s.dump()
	engine.stop()

	up = s.up(current)
	s.run(current, "schema", "apply")
	after := s.dump()
	require.Len(t, before, 8)
	for table, rows := range before {
		assert.Greater(t, len(rows), 1, "the release wrote nothing to %s", table)
		assert.Empty(t, missing(rows, after[table]), table)
	}
	s.await("no problems found", current, append([]string{"schema", "check"}, flags...)...)
	require.Equal(t, target, s.recommendation(current, "get", "prod/db").GetTarget().String())
	require.Equal(t, target, s.recommendation(current, "evaluate", "prod/db").GetTarget().String())
	require.Contains(t, s.run(current, "runs"), "often")
	require.Regexp(t, `"usage".*"sizes".*KILLED_FOR_MEMORY.*memory_kill_bytes`, s.getJSON("/v1/history/prod/db"))
	require.Regexp(t, raised, s.getJSON("/v1/changes"))
	s.addService("prod/new")
	s.addSignal("prod/new", "disk_full")
	require.Equal(t, []string{"disk_full"}, s.column("SELECT metric_name FROM recommendation_signals WHERE service = 'prod/new'"))
	up.stop()

	s.up(released) // a rollback
	s.await("no problems found", released, append([]string{"schema", "check"}, flags...)...)
	require.Equal(t, target, s.recommendation(released, "evaluate", "prod/db").GetTarget().String())
}

func TestServerOnReleasedTablesNamesTheCommand(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	s.startClickHouse(current)
	s.run(released, "schema", "apply")
	s.addService("prod/db")
	s.addSignal("prod/db", "memory_kill_bytes")
	s.start(current, "server").await("tidemark schema apply")
	s.await("tidemark schema apply", current, "status")
	s.run(current, "schema", "apply")
	s.await(raised, current, "evaluate", "prod/db", "-o", "json") // without a restart
}

func TestReleasedClientsWork(t *testing.T) {
	released, current := builds(t)
	s := newSite(t)
	s.startClickHouse(current)
	s.run(current, "schema", "apply")
	s.addService("prod/webhook")
	s.addService("prod/exec")
	db, err := clickhouse.Open(clickhouse.Config{Addr: []string{s.clickhouse}, Database: "tidemark", User: "default"})
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, db.SaveSizes(t.Context(), []clickhouse.Service{{
		Name: "prod/exec", Size: size.Size{CPUMillis: 1000, MemoryBytes: 1 << 30, Replicas: 1}, Limits: size.Limits{Known: true, MemoryBytes: 1 << 30},
	}}))
	s.start(current, "server")
	s.await("prod/exec", released, "list")
	with := func(t *testing.T) *site {
		same := *s
		same.t = t
		return &same
	}

	t.Run("source clickhouse and agents", func(t *testing.T) {
		s, received := with(t), t.TempDir()
		webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			assert.NoError(t, os.WriteFile(filepath.Join(received, "webhook"), body, 0o600))
		}))
		defer webhook.Close()
		source := s.start(released, "source", "clickhouse")
		s.start(released, "agent", "webhook", "--service=prod/webhook", webhook.URL)
		s.start(released, "agent", "exec", "--service=prod/exec", "--", "tee", filepath.Join(received, "exec"))
		for _, agent := range []string{"webhook", "exec"} {
			s.addSignal("prod/"+agent, "memory_kill_bytes")
			s.await("APPLIED", released, "get", "prod/"+agent, "-o", "json")
			body, err := os.ReadFile(filepath.Join(received, agent))
			require.NoError(t, err)
			require.Regexp(t, raised, string(body))
		}
		source.await("msg=signals")
		r := s.recommendation(current, "evaluate", "prod/exec")
		require.Greater(t, r.GetCurrent().GetMemoryBytes(), int64(1<<30))
		require.Equal(t, r.GetCurrent().GetMemoryBytes(), r.GetCurrentLimits().GetMemoryBytes(), "the limit keeps its ratio")
	})
	t.Run("commands", func(t *testing.T) {
		s := with(t)
		for _, command := range []string{"get", "explain", "evaluate"} {
			require.Contains(t, s.run(released, command, "prod/exec"), "prod/exec")
		}
		for _, command := range []string{"status", "savings", "queue", "version"} {
			s.run(released, command)
		}
		s.start(released, "watch").await("prod/exec")
		s.run(released, "report", "prod/exec", "--outcome=refused")
		s.run(released, "delete", "prod/webhook")
		require.NotContains(t, s.run(released, "list"), "prod/webhook")
	})
	t.Run("source cron", func(t *testing.T) {
		s := with(t)
		s.runSchedule(released)
		s.start(current, "source", "cron", "--schedules", filepath.Join(released.sources, "examples/schedules/schedules.yaml")).await("schedule=nightly")
	})
	t.Run("source external", func(t *testing.T) {
		s := with(t)
		recommender := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"cpu": "7"}`) }))
		defer recommender.Close()
		s.start(released, "source", "external", "--url", recommender.URL, "--interval=1s")
		s.eventually(func(t *assert.CollectT) {
			assert.Contains(t, s.column("SELECT service FROM service_advice WHERE cpu_millis = 7000"), "prod/exec")
		})
	})
	t.Run("source prometheus", func(t *testing.T) {
		s := with(t)
		prometheus := prometheustest.Start(t, prometheustest.NewCluster(prometheustest.Workload{
			Namespace: "prod", Name: "scraped", Kind: "StatefulSet", Replicas: 1, CPU: 3, Memory: 1 << 30, UsedCPU: 1, UsedMemory: 1 << 29,
			Started: time.Now().AddDate(0, 0, -1),
		}), prometheustest.Config{History: time.Hour})
		s.start(released, "source", "prometheus", "--prometheus-url", prometheus.URL.String(), "--backfill=1h")
		s.await(`"current": ?\{"cpuMillis": ?3000`, released, "evaluate", "prod/scraped", "-o", "json")
	})
}
