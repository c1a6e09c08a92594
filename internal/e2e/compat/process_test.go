package compat

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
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

// The releases that tests name because they lack something, or are the first to have it.
const first, second, third, fourth = "0.1.0", "0.2.0", "0.3.0", "0.4.0"

// build is one version of Tidemark.
type build struct{ version, sources, binary string }

// isAfter reports whether a release is newer than one of those above.
func (b build) isAfter(release string) bool {
	return version.MustParse(b.version).GreaterThan(version.MustParse(release))
}

func (b build) isLast() bool {
	directories := filepath.SplitList(os.Getenv("TIDEMARK_RELEASES"))
	return b.version == filepath.Base(directories[len(directories)-1])
}

// builds returns the releases, oldest first, and the build under test. It makes the test a parallel one of a suite.
func builds(t *testing.T, suite string) (releases []build, current build) {
	t.Helper()
	testenv.Only(t, suite)
	t.Parallel()
	for _, directory := range filepath.SplitList(os.Getenv("TIDEMARK_RELEASES")) {
		sources, err := filepath.EvalSymlinks(directory)
		require.NoError(t, err)
		releases = append(releases, build{filepath.Base(directory), sources, filepath.Join(sources, "tidemark")})
	}
	require.NotEmpty(t, releases, "TIDEMARK_RELEASES")
	return releases, build{"current", doctest.Path("."), doctest.Path("build/tidemark")}
}

// since runs a test against a release and each later one. The gate takes only the last, so that it does not grow with each new one.
func since(t *testing.T, version string, test func(t *testing.T, released, current build)) {
	alwaysSince(t, version, func(t *testing.T, released, current build) {
		if !released.isLast() {
			testenv.Long(t)
		}
		test(t, released, current)
	})
}

// alwaysSince is like since, for a test that the gate runs against all those releases.
func alwaysSince(t *testing.T, version string, test func(t *testing.T, released, current build)) {
	releases, current := builds(t, "compat")
	oldest := slices.IndexFunc(releases, func(b build) bool { return b.version == version })
	require.GreaterOrEqual(t, oldest, 0, "TIDEMARK_RELEASES lacks %s", version)
	for _, released := range releases[oldest:] {
		t.Run(released.version, func(t *testing.T) {
			t.Parallel()
			test(t, released, current)
		})
	}
}

// compare reads something from this build once, and checks it against the same of each release. The gate takes only the last,
// which has passed the same check against the earlier ones.
func compare[T any](t *testing.T, read func(*testing.T, build) T, check func(t *testing.T, released, current T)) {
	releases, current := builds(t, "compat")
	now := read(t, current)
	for _, released := range releases {
		t.Run(released.version, func(t *testing.T) {
			if !released.isLast() {
				testenv.Long(t)
			}
			check(t, read(t, released), now)
		})
	}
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

// addService writes a service with 1 GiB and two hours of usage. The INSERTs have no column lists.
func (s *site) addService(name string) {
	s.t.Helper()
	s.exec("INSERT INTO service_usage SELECT ?, toStartOfTenMinutes(now()) - 600 * number, 1, 500, 500, 0, 1, 5e8, 0, 20 FROM numbers(12)", name)
	s.exec("INSERT INTO service_advice VALUES (?, 1000, 1073741824, 1, 'fine')", name)
	s.exec("INSERT INTO service_allocations VALUES (?, 1000, 1073741824, 1, map('tier', 'gold'), now() - 7200)", name)
}

func (s *site) addSignal(service, metric string) {
	s.t.Helper()
	s.exec("INSERT INTO prometheus_metrics VALUES (?, 'pod-0', ?, now64(3), 1073741824)", service, metric)
}

// missing returns the wanted lines that are not there.
func missing(wanted, got []string) []string {
	there := map[string]bool{}
	for _, line := range got {
		there[line] = true
	}
	var lost []string
	for _, line := range wanted {
		if !there[line] {
			lost = append(lost, line)
		}
	}
	return lost
}
