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

func TestFullDiskShowsInStatusBeforeWritesFail(t *testing.T) {
	testenv.Slow(t)
	clickhousetest.Require(t)
	data := t.TempDir()
	if err := syscall.Mount("tmpfs", data, "tmpfs", 0, "size=32m"); err != nil {
		testenv.Unsupported(t, "cannot mount a small file system: %v", err)
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(data, syscall.MNT_DETACH)) })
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
	require.NoError(t, os.WriteFile(filler, make([]byte, 24<<20), 0o600))
	require.Eventually(t, full, time.Minute, 100*time.Millisecond)
	require.NoError(t, insert())

	require.ErrorIs(t, os.WriteFile(filler, make([]byte, 32<<20), 0o600), syscall.ENOSPC)
	require.Error(t, insert())

	require.NoError(t, os.Remove(filler))
	require.Eventually(t, func() bool { return !full() }, time.Minute, 100*time.Millisecond)
	require.NoError(t, insert())
}
