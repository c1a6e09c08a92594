package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

// smallDisk returns the directory of a file system of 32 MiB.
func smallDisk(t *testing.T) string {
	t.Helper()
	testenv.Slow(t)
	clickhousetest.Require(t)
	data := t.TempDir()
	if err := syscall.Mount("tmpfs", data, "tmpfs", 0, "size=32m"); err != nil {
		testenv.Unsupported(t, "cannot mount a small file system: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(data, syscall.MNT_DETACH)) })
	return data
}

func fillDisk(t *testing.T, data string) (free func()) {
	t.Helper()
	filler := filepath.Join(data, "filler")
	require.ErrorIs(t, os.WriteFile(filler, make([]byte, 33<<20), 0o600), syscall.ENOSPC)
	return func() { require.NoError(t, os.Remove(filler)) }
}

func TestFullDiskLeavesNoEmptyFiles(t *testing.T) {
	data := smallDisk(t)
	free := fillDisk(t, data)
	up := startUp(t, data)
	require.Error(t, up.process.Wait())
	require.Contains(t, up.log.String(), "its disk is full")
	free()

	up = upOn(t, data)
	rowsOf(t, "INSERT INTO service_allocations (service, replicas) VALUES ('prod/db', 1)")
	backup := filepath.Join(t.TempDir(), "backup.tar.gz")
	free = fillDisk(t, data)
	for _, args := range [][]string{
		{"backup", backup},
		{"sql", "ALTER TABLE service_allocations MODIFY COMMENT 'changed'"},
		{"sql", "DELETE FROM service_allocations WHERE 1"},
		{"sql", "CREATE DATABASE other"},
	} {
		status, _, stderr := command(t, args...)
		require.Equal(t, 1, status, args)
		require.Contains(t, stderr, "no space left on device", args)
	}
	up.stop(t)

	upOn(t, data)
	free()
	awaitStdout(t, "prod/db", "sql", "SELECT service FROM service_allocations")
	stdoutOf(t, "backup", backup)
	// A data directory may have the counter like this.
	require.NoError(t, os.Truncate(filepath.Join(data, "clickhouse/shadow/increment.txt"), 0))
	stdoutOf(t, "backup", backup)
}

func TestFullDiskShowsInStatusBeforeWritesFail(t *testing.T) {
	data := smallDisk(t)
	up := startUp(t, data)
	address, _ := up.greeting(t)
	full := func() bool {
		status, _, stderr := command(t, "status", "--server", up.server)
		return status == 1 && strings.Contains(stderr, "the disk of "+data+" is full")
	}
	conn := clickhousetest.Address{Addr: address}.Open(t)
	require.NoError(t, conn.Exec(t.Context(), "CREATE TABLE t (a UInt8) ENGINE = MergeTree ORDER BY a"))
	insert := func() error { return conn.Exec(t.Context(), "INSERT INTO t VALUES (1)") }
	require.False(t, full())

	filler := filepath.Join(data, "filler")
	require.NoError(t, os.WriteFile(filler, make([]byte, 19<<20), 0o600))
	require.Eventually(t, func() bool {
		_, stdout, stderr := command(t, "status", "--server", up.server)
		return strings.Contains(stdout+stderr, "is filling up")
	}, time.Minute, 100*time.Millisecond)
	require.False(t, full())

	require.NoError(t, os.WriteFile(filler, make([]byte, 24<<20), 0o600))
	require.Eventually(t, full, time.Minute, 100*time.Millisecond)
	require.NoError(t, insert())

	require.ErrorIs(t, os.WriteFile(filler, make([]byte, 32<<20), 0o600), syscall.ENOSPC)
	require.Error(t, insert())

	require.NoError(t, os.Remove(filler))
	require.Eventually(t, func() bool { return !full() }, time.Minute, 100*time.Millisecond)
	require.NoError(t, insert())
}
