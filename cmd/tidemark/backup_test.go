package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

const (
	// firstBackup is of a data directory that release 0.1 wrote. Never regenerate it: it stands for the backups that users have.
	firstBackup = "../../storage/engine/datadir/testdata/format1.tar.gz"

	refreshUsage = `SYSTEM REFRESH VIEW service_usage_view; SYSTEM WAIT VIEW service_usage_view;
		SYSTEM REFRESH VIEW service_usage_late_view; SYSTEM WAIT VIEW service_usage_late_view;`
)

func awaitStdout(t *testing.T, text string, args ...string) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, stdout, stderr := command(t, args...)
		assert.Contains(c, stdout, text, stderr)
	}, 3*time.Minute, 100*time.Millisecond)
}

// shellWithTidemark runs commands as processes, which those need that open a stopped data directory.
func shellWithTidemark(t *testing.T) doctest.Shell {
	dir := t.TempDir()
	self, err := os.Executable()
	require.NoError(t, err)
	require.NoError(t, os.Symlink(self, filepath.Join(dir, "tidemark")))
	return doctest.Shell{Dir: dir, Env: []string{"RUN_COMMAND=1", "PATH=" + dir + ":" + os.Getenv("PATH")}}
}

// upOn starts up, and makes it the one that commands use.
func upOn(t *testing.T, data string) *everything {
	t.Helper()
	testenv.Slow(t)
	clickhousetest.Require(t)
	up := startUp(t, data)
	require.Eventually(t, func() bool { return strings.Contains(up.log.String(), "Tidemark listens") }, 3*time.Minute, 20*time.Millisecond)
	t.Setenv("XDG_CONFIG_HOME", data)
	t.Setenv("TIDEMARK_DATA", data)
	t.Setenv("TIDEMARK_SERVER", up.server)
	return up
}

// rowsOf returns the rows of a script's last statement, as CSV.
func rowsOf(t *testing.T, script string) string {
	t.Helper()
	_, rows, _ := strings.Cut(stdoutOf(t, "sql", "-o", "csv", script), "\n")
	return strings.TrimSpace(rows)
}

func TestBackupUnderWritesRestoresEverything(t *testing.T) {
	testenv.Long(t)
	testenv.Concurrent(t)
	shell := shellWithTidemark(t)
	data := filepath.Join(shell.Dir, "tidemark-data")
	up := upOn(t, data)
	rowsOf(t, `
		INSERT INTO service_usage SELECT 'prod/db', toStartOfTenMinutes(now()) - 600 * number, 1, 500, 500, 0, 1, 5e8, 0, 20 FROM numbers(1200);
		INSERT INTO prometheus_metrics VALUES ('prod/db', 'db-0', 'memory_kill_bytes', now(), 1073741824),
			('prod/db', 'db-0', 'cpu_usage_cores', now() - 3 * 86400, 9); -- all that is left of its slot
		INSERT INTO service_allocations VALUES ('prod/db', 1000, 1073741824, 1, {'tier': 'gold'}, now() - 9 * 86400);
		CREATE DATABASE "my db";
		CREATE MATERIALIZED VIEW "my db".states ENGINE = AggregatingMergeTree ORDER BY k POPULATE AS
			SELECT service AS k, uniqState(replicas) AS s FROM service_allocations GROUP BY k;
		CREATE TABLE default.log ENGINE = Log AS SELECT 1 AS n;
		CREATE FUNCTION twice AS x -> 2 * x;
		CREATE TABLE pending ENGINE = MergeTree ORDER BY () AS SELECT 1 AS n;
		SYSTEM STOP MERGES pending;
		ALTER TABLE pending UPDATE n = 42 WHERE 1 SETTINGS mutations_sync = 0`)
	awaitStdout(t, "1Gi→1.25Gi", "get", "prod/db")
	awaitStdout(t, "is pinned", "pin", "prod/db", "--cpu", "present", "--reason", "sale")
	revision := rowsOf(t, "SELECT max(revision) FROM service_recommendation_history")
	dump := `SET asterisk_include_materialized_columns = 1;
		SELECT create_table_query FROM system.tables WHERE database IN ('tidemark', 'my db', 'default') ORDER BY ALL;
		SELECT * FROM schema_migrations ORDER BY ALL;
		SELECT count(), sum(cityHash64(*)) FROM service_usage FINAL WHERE service = 'prod/db';
		SELECT * FROM prometheus_metrics WHERE service = 'prod/db' ORDER BY ALL;
		SELECT * FROM recommendation_signals WHERE service = 'prod/db';
		SELECT * FROM service_allocations;
		SELECT * FROM "my db".states;
		SELECT twice(n) FROM default.log;
		SELECT * EXCEPT written_at FROM service_recommendation_history FINAL WHERE revision = ` + revision
	before := rowsOf(t, dump)

	const kills = "INSERT INTO prometheus_metrics SELECT 'busy', toString(generateUUIDv4(number)), 'memory_kill_bytes', now(), 1 FROM numbers(10)"
	rowsOf(t, kills)
	writing, stopWriting := context.WithCancel(t.Context())
	var writer errgroup.Group
	writer.Go(func() error {
		for ; writing.Err() == nil; ctxtime.Sleep(writing, 20*time.Millisecond) {
			if status, _, stderr := command(t, "sql", kills); status != 0 {
				return fmt.Errorf("a write failed: %s", stderr)
			}
		}
		return nil
	})
	output := shell.Run(t, doctest.Blocks(t, "docs/operate/upgrades.md", "Backup")[0])
	stopWriting()
	require.NoError(t, writer.Wait())
	require.Contains(t, output, "count()\n1\n")
	require.NotContains(t, output, "Warning")
	info, err := os.Stat(filepath.Join(shell.Dir, "backup.tar.gz"))
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode())

	closed, out := io.Pipe()
	closed.Close()
	require.Equal(t, 1, run(t.Context(), []string{"backup", "-"}, out, io.Discard))
	snapshots, _ := filepath.Glob(data + "/clickhouse/shadow/*/*")
	require.Empty(t, snapshots)
	up.stop(t)

	shell.Run(t, doctest.Block{Script: "tidemark backup --data restored - | tidemark restore --data copy -"})
	upOn(t, filepath.Join(shell.Dir, "copy"))
	require.Equal(t, before, rowsOf(t, refreshUsage+dump))
	require.Equal(t, "1,0", rowsOf(t, "SELECT count() > 0, count() % 10 FROM prometheus_metrics WHERE service = 'busy'"), "whole inserts")
	require.Equal(t, "0", rowsOf(t, "SELECT count() - uniqExact(replica) FROM recommendation_signals"), "no signal twice")
	awaitStdout(t, "SIZE_UNCONFIRMED", "evaluate", "prod/db", "-o", "json")
	rowsOf(t, "INSERT INTO service_allocations VALUES ('prod/db', 1000, 1073741824, 1, {'tier': 'gold'}, now())")
	awaitStdout(t, "1Gi→1.25Gi", "evaluate", "prod/db")
	awaitStdout(t, "sale", "overrides")
	awaitStdout(t, "42", "sql", "SELECT n FROM pending")
}

func TestFirstBackupRestoresBesideARunningServer(t *testing.T) {
	testenv.Concurrent(t)
	data := t.TempDir()
	up := upOn(t, data)
	rowsOf(t, "CREATE TABLE old ENGINE = Log AS SELECT 'kept' AS s")
	_, _, stderr := command(t, "restore", firstBackup)
	require.Contains(t, stderr, "add --replace")

	backup, err := os.ReadFile(firstBackup)
	require.NoError(t, err)
	killed := exec.CommandContext(t.Context(), os.Args[0], "restore", "--replace", "-")
	killed.Env = append(os.Environ(), "RUN_COMMAND=1")
	stdin, err := killed.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, killed.Start())
	_, err = stdin.Write(backup[:len(backup)-1])
	require.NoError(t, err)
	require.EventuallyWithT(t, func(t *assert.CollectT) { assert.DirExists(t, data+"/restore/partial/new/store") }, 3*time.Minute, 20*time.Millisecond)
	require.NoError(t, killed.Process.Kill())
	require.Error(t, killed.Wait())
	up.stop(t)
	up = upOn(t, data)

	require.Contains(t, stdoutOf(t, "restore", "--replace", firstBackup), "is staged")
	require.Equal(t, "kept", rowsOf(t, "SELECT s FROM old"))
	up.stop(t)
	upOn(t, data)
	require.Equal(t, "12,6000", rowsOf(t, refreshUsage+"SELECT count(), sum(cpu_millis) FROM service_usage FINAL"))
	require.Equal(t, "prod/db,gold,2026-12-25", rowsOf(t, "SELECT service, labels['tier'], toDate(arrived_at) FROM service_allocations WHERE replicas > 0"))
	require.Equal(t, "1342177280", rowsOf(t, "SELECT argMin(target_memory_bytes, revision) FROM service_recommendation_history"))
	require.Contains(t, rowsOf(t, "SHOW CREATE service_recommendation_records"), "toIntervalDay(20000)", "migrated with the backup's retention")
	require.Equal(t, "disk_full\nmemory_kill_bytes", rowsOf(t, `INSERT INTO prometheus_metrics VALUES ('prod/db', 'db-0', 'disk_full', now(), 1);
		SELECT metric_name FROM recommendation_signals ORDER BY ALL`))

	replaced, _ := filepath.Glob(data + "/replaced-*")
	require.Len(t, replaced, 1)
	require.Contains(t, shellWithTidemark(t).Run(t, doctest.Block{Script: "tidemark sql 'SELECT s FROM old' --data " + replaced[0]}), "kept")
	stdoutOf(t, "restore", "--prune")
	require.NoDirExists(t, replaced[0])
}
