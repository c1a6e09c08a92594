package engine_test

import (
	"encoding/json"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/storage/engine"
	"github.com/tidemark-project/tidemark/storage/engine/libchdb"
)

// countConnections listens on loopback and hangs up on everybody.
func countConnections(t *testing.T) (string, *atomic.Int32) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	var count atomic.Int32
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			count.Add(1)
			conn.Close()
		}
	}()
	return listener.Addr().String(), &count
}

func TestSQLReachesNoFileProgramOrHost(t *testing.T) {
	if version, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION); errno != 0 || version < 2 {
		testenv.Unsupported(t, "the kernel lacks Landlock")
	}
	data, outside := t.TempDir(), t.TempDir()
	const canary = "SELECT 'canary'"
	require.NoError(t, os.WriteFile(outside+"/c.csv", []byte(canary), 0o600))
	require.NoError(t, os.Symlink(outside, data+"/link"))
	require.NoError(t, os.Mkdir(data+"/user_scripts", 0o700))
	require.NoError(t, os.WriteFile(data+"/user_scripts/run", []byte("#!/bin/sh\necho >"+data+"/ran\n"), 0o700))
	host, connections := countConnections(t)
	conn, _ := startProcess(t, data, outside)
	run(t, conn, "CREATE TABLE t (a String) ENGINE = MergeTree ORDER BY ()", "INSERT INTO t VALUES ('into outfile')",
		"CREATE FUNCTION slurp AS path -> file(path)")

	const table = "CREATE TABLE x (a String) ENGINE = "
	names := strings.NewReplacer("$FILE", outside+"/c.csv", "$OUT", outside, "$DATA", data, "$HOST", host)
	for cause, statements := range map[string][]string{
		"Not enough privileges": {
			"SELECT * FROM file('$FILE')", "SELECT * FROM '$FILE'", "SELECT * FROM filesystem('$OUT')",
			"INSERT INTO FUNCTION file('$OUT/new.csv') SELECT 1",
			"SELECT * FROM url('http://$HOST/', CSV)",
			"SELECT * FROM remote('$HOST', system.one)", "SELECT * FROM mysql('$HOST', 'a', 'a', 'a', 'a')",
			table + "File(CSV, '$FILE')", table + "URL('http://$HOST/', CSV)",
			"CREATE DATABASE x ENGINE = Filesystem('$OUT')", "CREATE DATABASE x ENGINE = SQLite('$OUT/new')",
			"CREATE DICTIONARY x (a String) PRIMARY KEY a SOURCE(FILE(PATH '$FILE' FORMAT CSV)) LAYOUT(COMPLEX_KEY_DIRECT())",
			"BACKUP TABLE t TO File('$OUT/new')",
			"GRANT ALL ON *.* TO default", "CREATE USER x", "CREATE VIEW x SQL SECURITY NONE AS SELECT 1", "SYSTEM RELOAD USERS",
		},
		"should not be changed": {"SET format_schema = '$FILE'", "SET dialect = 'prql'"},
		"I/O error":             {"SELECT hasColumnInTable('$HOST', 'a', 'b', 'c')"},
		"are disabled": {
			"SELECT 1 INTO OUTFILE '$OUT/new'", "SET max_threads = 1; SELECT 'é' into/**/outFile '$DATA/new'",
			"INSERT INTO t FROM INFILE '$FILE' FORMAT CSV",
		},
		"Permission denied": {
			"SELECT file('$FILE')", "SELECT file('c.csv')", "SELECT file('$DATA/link/c.csv')", "SELECT slurp('$FILE')", `\i $FILE`,
			"SET max_threads = 1; SELECT file('$FILE')", "INSERT INTO t VALUES (file('$FILE'))",
			"SELECT * FROM format(Values, 'a String', concat('(fi', 'le(''$FILE''))'))",
			"SELECT * FROM (SELECT * FROM format(Template, 'a String', 'a') SETTINGS format_template_row = '$FILE')",
			table + "EmbeddedRocksDB(0, '$OUT/new') PRIMARY KEY a",
			table + "MergeTree ORDER BY a SETTINGS disk = disk(type = object_storage, object_storage_type = local, path = '$OUT/new/')",
		},
	} {
		for _, sql := range statements {
			require.ErrorContains(t, conn.Exec(t.Context(), names.Replace(sql)), cause, sql)
		}
	}
	_ = conn.Exec(t.Context(), "SELECT * FROM executable('run', CSV, 'a String')") // it may ignore the exit code
	require.NoFileExists(t, data+"/ran")

	// A mutation runs on a thread that the engine has started.
	run(t, conn, names.Replace("INSERT INTO t VALUES ('$FILE')"))
	require.ErrorContains(t, conn.Exec(t.Context(),
		"ALTER TABLE t UPDATE a = file(a) WHERE a LIKE '/%' SETTINGS mutations_sync = 1, allow_nondeterministic_mutations = 1"), "Permission denied")

	require.Zero(t, connections.Load())
	files, err := os.ReadDir(outside)
	require.NoError(t, err)
	require.Len(t, files, 1)
}

func TestPlainFileAccessIsRefusedWithoutLandlock(t *testing.T) {
	t.Setenv(configVariable, `{"NoLandlock": true}`)
	outside := t.TempDir()
	require.NoError(t, os.WriteFile(outside+"/c", []byte("SELECT 1"), 0o600))
	conn, _ := startProcess(t, t.TempDir(), outside)
	for _, sql := range []string{
		"SELECT file('$/c')", "SELECT `file` /**/ ('$/c')", `\i $/c`, "CREATE TABLE x (a String) ENGINE = EmbeddedRocksDB(0, '$/new') PRIMARY KEY a",
	} {
		require.ErrorContains(t, conn.Exec(t.Context(), strings.ReplaceAll(sql, "$", outside)), "are disabled", sql)
	}
	require.Equal(t, "file('a')", scan(t, conn, `SELECT 'file(\'a\')' AS file`))
}

func TestKeywordsInLargeDataAreNotRefused(t *testing.T) {
	conn := clickhousetest.Start(t).Open(t)
	run(t, conn, "CREATE TABLE t (infile String) ENGINE = Memory", "INSERT INTO t (infile) VALUES "+strings.Repeat(`('it\'s INTO OUTFILE'),`, 50_000))
	require.Equal(t, "50000", scan(t, conn, "SELECT toString(count(infile)) FROM t"))
}

func TestShardsCanBeAllowed(t *testing.T) {
	host, connections := countConnections(t)
	config, err := json.Marshal(map[string]any{"Shards": []netip.AddrPort{netip.MustParseAddrPort(host)}})
	require.NoError(t, err)
	t.Setenv(configVariable, string(config))
	data, outside := t.TempDir(), t.TempDir()
	conn, _ := startProcess(t, data, outside)
	run(t, conn, "CREATE DATABASE d", "CREATE TABLE d.t ENGINE = MergeTree ORDER BY a AS SELECT 'kept' AS a",
		"CREATE TABLE everywhere (a String) ENGINE = Distributed(shards, d, t)")
	require.Error(t, conn.Exec(t.Context(), "SELECT * FROM everywhere"), "the shard hangs up")
	require.NotZero(t, connections.Load())
}

func TestLibraryIgnoresWorkingDirectory(t *testing.T) {
	t.Setenv("CHDB_LIB_PATH", "")
	want, _ := engine.Library()
	parent := t.TempDir()
	library, err := libchdb.For(libchdb.Host)
	require.NoError(t, err)
	planted := filepath.Join(parent, ".tools/chdb", library.Version, "node_modules", library.Name)
	require.NoError(t, os.MkdirAll(planted, 0o700))
	require.NoError(t, os.MkdirAll(parent+"/storage/engine", 0o700))
	require.NoError(t, os.WriteFile(planted+"/libchdb.so", nil, 0o600))
	for _, directory := range []string{parent, parent + "/storage", planted} {
		t.Chdir(directory)
		got, _ := engine.Library()
		require.Equal(t, want, got)
	}
}
