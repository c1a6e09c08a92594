package compat

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// build is one version of Tidemark.
type build struct{ version, sources, binary string }

// releaseIn returns the release that make has built in a folder.
func releaseIn(t *testing.T, directory string) build {
	t.Helper()
	sources, err := filepath.EvalSymlinks(directory)
	require.NoError(t, err)
	return build{filepath.Base(directory), sources, filepath.Join(sources, "tidemark")}
}

func thisBuild() build { return build{"current", doctest.Path("."), doctest.Path("build/tidemark")} }

// builds returns the last release and the build under test. It makes the test a parallel one of the suite compat.
func builds(t *testing.T) (released, current build) {
	t.Helper()
	testenv.Only(t, "compat")
	t.Parallel()
	return releaseIn(t, os.Getenv("TIDEMARK_LAST_RELEASE")), thisBuild()
}

// eachRelease runs a test of stored data against every release, in a suite.
func eachRelease(t *testing.T, suite string, test func(t *testing.T, released, current build)) {
	testenv.Only(t, suite)
	t.Parallel()
	directories := filepath.SplitList(os.Getenv("TIDEMARK_RELEASES"))
	require.NotEmpty(t, directories, "TIDEMARK_RELEASES")
	for _, directory := range directories {
		t.Run(filepath.Base(directory), func(t *testing.T) {
			t.Parallel()
			test(t, releaseIn(t, directory), thisBuild())
		})
	}
}

// isAtLeast reports whether a release is a certain one, or newer.
func (b build) isAtLeast(release string) bool {
	return version.MustParse(b.version).AtLeast(version.MustParse(release))
}

func (b build) isLastRelease() bool {
	return b.version == filepath.Base(os.Getenv("TIDEMARK_LAST_RELEASE"))
}

// site is an installation. Its processes get its addresses from the environment, and nothing else from the developer's.
type site struct {
	t                              *testing.T
	data, server, http, clickhouse string
	sql                            driver.Conn
}

func newSite(t *testing.T) *site {
	s := &site{t: t, data: t.TempDir(), server: porttest.Reserve(t), http: porttest.Reserve(t), clickhouse: porttest.Reserve(t)}
	s.sql = clickhousetest.Address{Addr: s.clickhouse, Database: "tidemark", Username: "default"}.Open(t)
	return s
}

func (s *site) command(ctx context.Context, b build, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, b.binary, args...)
	command.Env = []string{
		"PATH=" + os.Getenv("PATH"), "CHDB_LIB_PATH=" + os.Getenv("CHDB_LIB_PATH"), "HOME=" + s.data, "TIDEMARK_DATA=" + s.data,
		"TIDEMARK_SERVER=" + s.server, "TIDEMARK_LISTEN=" + s.server, "TIDEMARK_HTTP_LISTEN=" + s.http, "TIDEMARK_CLICKHOUSE_LISTEN=" + s.clickhouse,
	}
	if args[0] != "up" && args[0] != "backup" { // which would not embed their own
		command.Env = append(command.Env, "TIDEMARK_CLICKHOUSE_ADDR="+s.clickhouse)
	}
	return command
}

// run runs a command that has to succeed, and returns what it prints.
func (s *site) run(b build, args ...string) string {
	s.t.Helper()
	out, err := s.command(s.t.Context(), b, args...).CombinedOutput()
	require.NoError(s.t, err, "%s: %s", args, out)
	return string(out)
}

// await repeats a command until what it prints matches a pattern.
func (s *site) await(pattern string, b build, args ...string) {
	s.t.Helper()
	s.eventually(func(t *assert.CollectT) {
		out, _ := s.command(s.t.Context(), b, args...).CombinedOutput()
		assert.Regexp(t, pattern, string(out))
	})
}

func (s *site) eventually(check func(*assert.CollectT)) {
	s.t.Helper()
	require.EventuallyWithT(s.t, check, 90*time.Second, 300*time.Millisecond)
}

// start runs a command in the background until the test ends.
func (s *site) start(b build, args ...string) *process.Process {
	s.t.Helper()
	return process.StartInTest(s.t, s.command(context.Background(), b, args...))
}

func (s *site) up(b build, flags ...string) *process.Process {
	s.t.Helper()
	return s.start(b, append([]string{"up"}, flags...)...).Await(s.t, "Tidemark listens on")
}

// startClickHouse serves the data directory of `up` without a server.
func (s *site) startClickHouse(b build) *process.Process {
	s.t.Helper()
	return s.start(b, "clickhouse", "--listen", s.clickhouse, "--data", filepath.Join(s.data, "clickhouse")).Await(s.t, "ClickHouse listens on")
}

func (s *site) exec(sql string, args ...any) {
	s.t.Helper()
	require.NoError(s.t, s.sql.Exec(s.t.Context(), sql, args...))
}

// column returns the rows of a query with one column of strings.
func (s *site) column(sql string) []string {
	s.t.Helper()
	var rows []string
	require.NoError(s.t, s.sql.QueryRow(s.t.Context(), "SELECT groupArray(*) FROM ("+sql+")").Scan(&rows))
	return rows
}

// The beginnings of INSERTs that suit the tables of every release.
const (
	insertUsage = `INSERT INTO service_usage
		(service, slot, cpu_replicas, cpu_millis, cpu_total_millis, cpu_throttled_seconds, memory_replicas, memory_bytes, bad_samples, samples) `
	insertSize = "INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, labels, updated_at) "
)

// addService writes a service with 1 GiB and two hours of usage.
func (s *site) addService(name string) {
	s.t.Helper()
	s.exec(insertUsage+"SELECT ?, toStartOfTenMinutes(now()) - 600 * number, 1, 500, 500, 0, 1, 5e8, 0, 20 FROM numbers(12)", name)
	s.exec("INSERT INTO service_advice (service, cpu_millis, memory_bytes, replicas, message) VALUES (?, 1000, 1073741824, 1, 'fine')", name)
	s.exec(insertSize+"VALUES (?, 1000, 1073741824, 1, map('tier', 'gold'), now() - 7200)", name)
}

func (s *site) addSignal(service, metric string) {
	s.t.Helper()
	s.exec("INSERT INTO prometheus_metrics (service, replica, metric_name, ts, value) VALUES (?, 'pod-0', ?, now64(3), 1073741824)", service, metric)
}
