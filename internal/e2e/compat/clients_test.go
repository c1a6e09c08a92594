package compat

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/prometheustest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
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

// runSchedule runs `source cron` until a run has succeeded.
func (s *site) runSchedule(b build) {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), "schedules.yaml")
	require.NoError(s.t, os.WriteFile(file, []byte("schedules: [{name: often, every: 10s}]"), 0o600))
	defer s.start(b, "source", "cron", "--schedules", file).Stop()
	s.await(`often.*COMPLETE`, b, "runs", "-o", "json")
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
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{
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
		source.Await(t, "msg=signals")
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
		s.start(released, "watch").Await(t, "prod/exec")
		s.run(released, "report", "prod/exec", "--outcome=refused")
		s.run(released, "delete", "prod/webhook")
		require.NotContains(t, s.run(released, "list"), "prod/webhook")
	})
	t.Run("source cron", func(t *testing.T) {
		s := with(t)
		s.runSchedule(released)
		s.start(current, "source", "cron", "--schedules", filepath.Join(released.sources, "examples/schedules/schedules.yaml")).Await(t, "schedule=nightly")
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
		s.start(released, "source", "prometheus", "--prometheus-url", startPrometheus(t), "--backfill=1h")
		s.await(`"current": ?\{"cpuMillis": ?3000`, released, "evaluate", "prod/scraped", "-o", "json")
	})
}

// The chart has the Prometheus source write through the server, which may be upgraded before or after it.
func TestPrometheusSourceWritesThroughAServerOfAnotherVersion(t *testing.T) {
	released, current := builds(t)
	for _, pair := range []struct{ server, source build }{{current, released}, {released, current}} {
		s := newSite(t)
		up := s.up(pair.server)
		source := s.start(pair.source, "source", "prometheus", "--ingest", "--prometheus-url", startPrometheus(t), "--backfill=1h")
		s.await(`"current": ?\{"cpuMillis": ?3000`, pair.source, "evaluate", "prod/scraped", "-o", "json")
		s.await(`source prometheus`, pair.source, "status", "-o", "json")
		source.Stop()
		up.Stop()
	}
}

// startPrometheus returns the URL of a Prometheus that knows the StatefulSet prod/scraped with 3 cores.
func startPrometheus(t *testing.T) string {
	return prometheustest.Start(t, prometheustest.NewCluster(prometheustest.Workload{
		Namespace: "prod", Name: "scraped", Kind: "StatefulSet", Replicas: 1, CPU: 3, Memory: 1 << 30, UsedCPU: 1, UsedMemory: 1 << 29,
		Started: time.Now().AddDate(0, 0, -1),
	}), prometheustest.Config{History: time.Hour}).URL.String()
}
