package engine_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/compress"
	"github.com/ClickHouse/ch-go/proto"
	"github.com/ClickHouse/clickhouse-go/v2"
	"github.com/ClickHouse/clickhouse-go/v2/lib/driver"
	"github.com/shopspring/decimal"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

// TestTypes inserts a value of each type and reads it again, with clickhouse-go.
func TestTypes(t *testing.T) {
	word, small := "x", uint8(3)
	at := time.Date(2026, 1, 2, 3, 4, 5, 678_000_000, time.UTC)
	server := clickhousetest.Start(t)
	for _, method := range []clickhouse.CompressionMethod{clickhouse.CompressionNone, clickhouse.CompressionLZ4, clickhouse.CompressionZSTD} {
		options := server.Options()
		options.Compression = &clickhouse.Compression{Method: method}
		conn := open(t, options)
		for name, want := range map[string]any{
			"Bool":                             true,
			"UInt8":                            small,
			"Int16":                            int16(-300),
			"Int32":                            int32(-1 << 31),
			"UInt64":                           uint64(1<<64 - 1),
			"Float64":                          -2.25,
			"String":                           "ключ\x00'\"\\\n",
			"FixedString(4)":                   "abcd",
			"Nullable(String)":                 &word,
			"Array(Array(Nullable(String)))":   [][]*string{{&word, nil}, {}},
			"LowCardinality(String)":           "low",
			"LowCardinality(Nullable(String))": &word,
			"Array(LowCardinality(String))":    []string{"a", "b", "a"},
			"Map(String, UInt64)":              map[string]uint64{"a": 1, "b": 2},
			"Map(LowCardinality(String), Array(UInt8))": map[string][]uint8{"a": {1, 2}, "b": {}},
			"Tuple(a String, b Nullable(UInt8))":        map[string]any{"a": "x", "b": &small},
			"DateTime64(3, 'UTC')":                      at,
			"DateTime('UTC')":                           at.Truncate(time.Second),
			"Date32":                                    at.Truncate(24 * time.Hour),
			"Decimal(9, 2)":                             decimal.New(12345, -2),
			"Decimal(38, 10)":                           decimal.New(-50000000000, -10),
			"Enum16('b, )' = -1, 'a' = 1000)":           "b, )",
			"IPv4":                                      net.IPv4(10, 0, 0, 1).To4(),
		} {
			run(t, conn, "CREATE OR REPLACE TABLE t (n UInt8, v "+name+", end String) ENGINE = Memory")
			batch, err := conn.PrepareBatch(t.Context(), "INSERT INTO t")
			require.NoError(t, err, name)
			for n := range uint8(3) {
				require.NoError(t, batch.Append(n, want, "end"), name)
			}
			require.NoError(t, batch.Send(), name)
			rows, err := conn.Query(t.Context(), "SELECT v, end FROM t ORDER BY n")
			require.NoError(t, err, name)
			count := 0
			for ; rows.Next(); count++ {
				got, end := reflect.New(reflect.TypeOf(want)), ""
				require.NoError(t, rows.Scan(got.Interface(), &end), name)
				require.Equal(t, []any{want, "end"}, []any{got.Elem().Interface(), end}, name)
			}
			require.NoError(t, rows.Err())
			require.Equal(t, 3, count)
		}
	}
}

// TestBothClients sends many blocks in one INSERT with ch-go and reads them with both clients.
func TestBothClients(t *testing.T) {
	testenv.Slow(t)
	server := clickhousetest.Start(t)
	conn := server.Open(t)
	run(t, conn, "CREATE TABLE t (n UInt64, name LowCardinality(String), labels Map(String, String), maybe Nullable(UInt8), at DateTime64(3, 'UTC') DEFAULT 0) ENGINE = MergeTree ORDER BY n")
	const blocks, size = 10, 50_000
	names := []string{"a", "b", "c", "d", "e", "f", "g"}
	for _, compression := range []ch.Compression{ch.CompressionDisabled, ch.CompressionLZ4, ch.CompressionZSTD} {
		run(t, conn, "TRUNCATE TABLE t SYNC")
		native, err := ch.Dial(t.Context(), ch.Options{Address: server.Addr, Database: server.Database, Compression: compression})
		require.NoError(t, err)
		var (
			number proto.ColUInt64
			name   = new(proto.ColStr).LowCardinality()
			labels = proto.NewMap(new(proto.ColStr), new(proto.ColStr))
			maybe  = new(proto.ColUInt8).Nullable()
		)
		input := proto.Input{{Name: "name", Data: name}, {Name: "n", Data: &number}, {Name: "labels", Data: labels}, {Name: "maybe", Data: maybe}}
		sent := 0
		var written uint64
		require.NoError(t, native.Do(t.Context(), ch.Query{
			Body:  input.Into("t"),
			Input: input,
			OnInput: func(context.Context) error {
				input.Reset()
				if sent == blocks*size {
					return io.EOF
				}
				for range size {
					number.Append(uint64(sent))
					name.Append(names[sent%7])
					labels.Append(map[string]string{"shard": names[sent%3]})
					maybe.Append(proto.Nullable[uint8]{Set: sent%2 == 0, Value: 1})
					sent++
				}
				return nil
			},
			OnProgress: func(_ context.Context, p proto.Progress) error { written += p.WroteRows; return nil },
		}))
		require.EqualValues(t, blocks*size, written)
		require.Equal(t, "500000 124999750000 7 250000 3", scan(t, conn,
			"SELECT concat(count(), ' ', sum(n), ' ', uniq(name), ' ', count(maybe), ' ', uniq(labels['shard'])) FROM t"))

		var rows, sum, read uint64
		require.NoError(t, native.Do(t.Context(), ch.Query{
			Body:   "SELECT n, name, labels, maybe FROM t",
			Result: proto.Results{{Name: "n", Data: &number}, {Name: "name", Data: name}, {Name: "labels", Data: labels}, {Name: "maybe", Data: maybe}},
			OnResult: func(_ context.Context, block proto.Block) error {
				for i, n := range number {
					if name.Row(i) != names[n%7] || maybe.Row(i).Set != (n%2 == 0) || labels.Row(i)["shard"] != names[n%3] {
						return fmt.Errorf("row %d: %s %v %v", n, name.Row(i), maybe.Row(i), labels.Row(i))
					}
					sum += n
				}
				rows += uint64(block.Rows)
				return nil
			},
			OnProgress: func(_ context.Context, p proto.Progress) error { read += p.Rows; return nil },
		}))
		require.Equal(t, []uint64{blocks * size, 124999750000}, []uint64{rows, sum})
		require.NotZero(t, read)
		require.NoError(t, native.Close())
	}
}

// TestStatements runs statements of all kinds; a number is the code of an exception.
func TestStatements(t *testing.T) {
	conn := clickhousetest.Start(t).Open(t)
	for _, test := range []struct {
		sql  string
		want any
	}{
		{"CREATE TABLE t (a UInt64, b String DEFAULT concat('b', toString(a)), c UInt64 MATERIALIZED a + 1) ENGINE = MergeTree ORDER BY a", ""},
		{"INSERT INTO t (a) VALUES (1), (1 + 1)", ""},
		{"INSERT INTO t (a, b) FORMAT CSV\n3,three\n", ""},
		{"INSERT INTO t (a) SETTINGS async_insert = 1, wait_for_async_insert = 0 VALUES (4)", ""},
		{"INSERT INTO t (a) SELECT 5", ""},
		{"SELECT b FROM t ORDER BY a FORMAT Pretty;", "b1 b2 three b4 b5"},
		{"SHOW TABLES", "t"},
		{"SHOW TABLES LIKE 'x'", ""},
		{"SELECT b AS \"tab\tand\nline\" FROM t WHERE a > 9", ""},
		{"WITH 'x' AS x SELECT x -- as x", "x"},
		{"(SELECT 'a') UNION ALL SELECT 'a'", "a a"}, // the two come in any order
		{"SELECT b FROM nosuch", 60},
		{"SELEC 1", 62},
		{"SELECT toString(throwIf(number = 300000)) FROM numbers(400000)", 395},
		{"SELECT '{}'::JSON", 48},
		{"INSERT INTO t (nosuch) VALUES", 47},
		{"DROP TABLE t SYNC", ""},
		{"SELECT currentDatabase() = 'default' ? 'yes' : 'no'", "no"},
	} {
		rows, err := conn.Query(t.Context(), test.sql)
		var got []string
		for err == nil && rows.Next() {
			var value string
			require.NoError(t, rows.Scan(&value))
			got = append(got, value)
		}
		if err == nil {
			err = rows.Err()
		}
		if failure, ok := errors.AsType[*clickhouse.Exception](err); ok {
			require.EqualValues(t, test.want, failure.Code, "%s: %s", test.sql, failure.Message)
			continue
		}
		require.NoError(t, err, test.sql)
		require.Equal(t, test.want, strings.Join(got, " "), test.sql)
	}
}

func TestParameters(t *testing.T) {
	conn := clickhousetest.Start(t).Open(t)
	for _, word := range []string{"plain", "it's", `back\slash`, "line\nbreak\ttab", "", "ключ", "$1 {x:String}"} {
		require.Equal(t, word, scan(t, conn, "SELECT {word:String} WHERE {n:UInt64} = 7", clickhouse.Named("word", word), clickhouse.Named("n", 7)))
	}
	require.Equal(t, "b", scan(t, conn, "SELECT {list:Array(String)}[2]", clickhouse.Named("list", []string{"a", "b"})))
}

// TestSettings checks that settings are those of one query, on a single connection.
func TestSettings(t *testing.T) {
	options := clickhousetest.Start(t).Options()
	options.MaxOpenConns = 1
	conn := open(t, options)
	const sql = "SELECT toString(getSetting('max_rows_to_read'))"
	with := func(settings clickhouse.Settings) (value string, err error) {
		err = conn.QueryRow(clickhouse.Context(t.Context(), clickhouse.WithSettings(settings)), sql).Scan(&value)
		return value, err
	}
	for range 2 {
		value, err := with(clickhouse.Settings{"max_rows_to_read": 12345})
		require.NoError(t, err)
		require.Equal(t, "12345", value)
		require.Equal(t, "0", scan(t, conn, sql))
		_, err = with(clickhouse.Settings{"max_rows_to_read": 1, "no_such_setting": 1})
		require.ErrorContains(t, err, "no_such_setting")
		require.Equal(t, "0", scan(t, conn, sql))
	}
}

// TestInsertIsWhole checks that nothing remains of an INSERT that is given up or fails, and that the table can be used at once.
func TestInsertIsWhole(t *testing.T) {
	conn := clickhousetest.Start(t).Open(t)
	run(t, conn, "CREATE TABLE t (a UInt64, CONSTRAINT c CHECK a != 7) ENGINE = MergeTree ORDER BY a")
	send := func(end func(driver.Batch) error) error {
		batch, err := conn.PrepareBatch(t.Context(), "INSERT INTO t")
		require.NoError(t, err)
		require.NoError(t, batch.Append(uint64(1)))
		require.NoError(t, batch.Flush())
		require.NoError(t, batch.Append(uint64(7)))
		return end(batch)
	}
	require.NoError(t, send(driver.Batch.Abort)) // This hangs up.
	require.ErrorContains(t, send(driver.Batch.Send), "Constraint `c`")
	wait(t, conn, "0 0", "SELECT concat(count(), ' ', (SELECT count() FROM system.processes WHERE query LIKE 'INSERT%')) FROM t")
	require.NoError(t, send(driver.Batch.Close)) // This ends the INSERT after what was flushed.
	require.Equal(t, "1", scan(t, conn, "SELECT toString(count()) FROM t"))
}

const endless = "SELECT toString(count()) FROM system.numbers WHERE sipHash64(number) = 1"

func TestInsertSeesColumnsThatAnotherConnectionHasChanged(t *testing.T) {
	database := clickhousetest.Start(t)
	writer, other := database.Open(t), database.Open(t)
	run(t, other, "CREATE TABLE changing (n UInt8) ENGINE = Memory")
	for _, value := range []any{uint8(1), "text"} {
		batch, err := writer.PrepareBatch(t.Context(), "INSERT INTO changing (n)")
		require.NoError(t, err)
		require.NoError(t, batch.Append(value))
		require.NoError(t, batch.Send())
		require.Equal(t, fmt.Sprint(value), scan(t, other, "SELECT toString(n) FROM changing"))
		run(t, other, "CREATE OR REPLACE TABLE changing (n String) ENGINE = Memory")
	}
}

func waitForEndless(t *testing.T, conn driver.Conn, count string) {
	t.Helper()
	wait(t, conn, count, "SELECT toString(count()) FROM system.processes WHERE query LIKE '%sipHash64%' AND query NOT LIKE '%processes%'")
}

// TestCancel checks that a query ends in the engine when its client cancels it, or just goes away.
func TestCancel(t *testing.T) {
	server := clickhousetest.Start(t)
	conn := server.Open(t)
	run(t, conn, "CREATE TABLE nowhere (a String) ENGINE = Null")
	for _, sql := range []string{endless, "SELECT number FROM system.numbers WHERE sipHash64(number) != 1", "INSERT INTO nowhere " + endless} {
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- conn.Exec(ctx, sql) }()
		waitForEndless(t, conn, "1")
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
		waitForEndless(t, conn, "0")

		clients := make(chan net.Conn, 1)
		options := server.Options()
		options.DialContext = func(ctx context.Context, address string) (net.Conn, error) {
			client, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			clients <- client
			return client, err
		}
		other := open(t, options)
		go func() { ended <- other.Exec(t.Context(), sql) }()
		waitForEndless(t, conn, "1")
		require.NoError(t, (<-clients).Close())
		require.Error(t, <-ended)
		waitForEndless(t, conn, "0")
	}
}

// TestSlowReader leaves a large result unread: the server must neither gather it nor keep others waiting.
func TestSlowReader(t *testing.T) {
	server := clickhousetest.Start(t)
	conn := server.Open(t)
	rows, err := conn.Query(t.Context(), "SELECT number, 'slow' FROM numbers(3000000)")
	require.NoError(t, err)
	require.True(t, rows.Next())
	time.Sleep(time.Second)
	require.Equal(t, "1", scan(t, conn, "SELECT toString(countIf(read_rows < 2000000)) FROM system.processes WHERE query LIKE '%slow%' AND query NOT LIKE '%processes%'"))
	count := 1
	for rows.Next() {
		count++
	}
	require.NoError(t, rows.Err())
	require.Equal(t, 3_000_000, count)
}

func TestManyConnections(t *testing.T) {
	testenv.Slow(t)
	options := clickhousetest.Start(t).Options()
	options.MaxOpenConns = 20
	conn := open(t, options)
	run(t, conn, "CREATE TABLE t (worker UInt8, a UInt64) ENGINE = MergeTree ORDER BY worker SETTINGS non_replicated_deduplication_window = 0")
	group, ctx := errgroup.WithContext(t.Context())
	for worker := range uint8(20) {
		group.Go(func() error {
			for range 5 {
				batch, err := conn.PrepareBatch(ctx, "INSERT INTO t")
				if err != nil {
					return err
				}
				for a := range uint64(1000) {
					if err := batch.Append(worker, a); err != nil {
						return err
					}
				}
				if err := batch.Send(); err != nil {
					return err
				}
				var count uint64
				if err := conn.QueryRow(ctx, "SELECT count() FROM t WHERE worker = ?", worker).Scan(&count); err != nil || count%1000 != 0 {
					return fmt.Errorf("%d rows, %w", count, err)
				}
			}
			return nil
		})
	}
	require.NoError(t, group.Wait())
	require.Equal(t, "100000", scan(t, conn, "SELECT toString(count()) FROM t"))
}

// countInsertsAndMerges reads the names of a table's parts, which needs no connection.
func countInsertsAndMerges(directory string) (inserts, merges int) {
	parts, _ := os.ReadDir(directory)
	for _, part := range parts {
		var first, last, level int
		_, _ = fmt.Sscan(strings.ReplaceAll(strings.TrimPrefix(part.Name(), "all_"), "_", " "), &first, &last, &level)
		inserts, merges = max(inserts, last), max(merges, level)
	}
	return inserts, merges
}

// TestProcess leaves a server alone for a while, kills it and starts it again: the engine goes on with what it does by itself,
// and all that it writes is in its directory.
func TestProcess(t *testing.T) {
	data, elsewhere := t.TempDir(), t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(elsewhere, "config.xml"), []byte("not for us"), 0o600))
	conn, kill := startProcess(t, data, elsewhere)
	run(t, conn,
		"CREATE TABLE t (a UInt64, at DateTime) ENGINE = MergeTree ORDER BY a TTL at + INTERVAL 1 SECOND SETTINGS merge_with_ttl_timeout = 0",
		"CREATE TABLE refreshes (at DateTime) ENGINE = MergeTree ORDER BY at",
		"CREATE MATERIALIZED VIEW v REFRESH EVERY 1 SECOND APPEND TO refreshes AS SELECT now() AS at",
		"CREATE TABLE dropped (a String) ENGINE = MergeTree ORDER BY a",
		"INSERT INTO dropped SELECT randomString(1000) FROM numbers(10000)",
		"INSERT INTO t VALUES (1, '2100-01-01 00:00:00'), (2, now())",
		"SELECT count() FROM (SELECT DISTINCT number FROM numbers(1000000) ORDER BY number DESC) SETTINGS max_bytes_before_external_sort = 1000")
	directory := func(table string) string {
		return scan(t, conn, "SELECT data_paths[1] FROM system.tables WHERE name = ?", table)
	}
	expiring, refreshes, dropped := directory("t"), directory("refreshes"), directory("dropped")
	require.DirExists(t, dropped)
	run(t, conn, "DROP TABLE dropped")
	require.NoError(t, conn.Close())
	before, _ := countInsertsAndMerges(refreshes)
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		inserts, _ := countInsertsAndMerges(refreshes)
		assert.GreaterOrEqual(t, inserts, before+3)
		_, merges := countInsertsAndMerges(expiring)
		assert.Positive(t, merges)
	}, 2*time.Minute, 50*time.Millisecond)
	kill()

	conn, kill = startProcess(t, data, elsewhere)
	require.Equal(t, "1", scan(t, conn, "SELECT toString(groupArray(a)[1]) FROM t HAVING count() = 1"))
	require.Equal(t, "yes", scan(t, conn, "SELECT if(count() >= 3, 'yes', toString(count())) FROM refreshes"))
	wait(t, conn, "yes", fmt.Sprintf("SELECT if(max(at) > %d, 'yes', 'no') FROM refreshes", time.Now().Unix()))
	require.EventuallyWithT(t, func(t *assert.CollectT) { assert.NoDirExists(t, dropped) }, time.Minute, 50*time.Millisecond)
	kill() // or files vanish while they are counted
	var size int64
	require.NoError(t, filepath.Walk(data, func(_ string, file os.FileInfo, _ error) error { size += file.Size(); return nil }))
	require.Less(t, size, int64(5_000_000), "the data of the dropped table")
	files, err := os.ReadDir(elsewhere)
	require.NoError(t, err)
	require.Len(t, files, 1)
}

func TestPassword(t *testing.T) {
	server := clickhousetest.Start(t)
	for _, change := range []func(*clickhouse.Auth){
		func(a *clickhouse.Auth) { a.Password = "wrong" },
		func(a *clickhouse.Auth) { a.Username = "nobody" },
	} {
		options := server.Options()
		change(&options.Auth)
		require.ErrorContains(t, open(t, options).Ping(t.Context()), "Authentication failed")
	}
	options := server.Options()
	options.Auth.Database = "nowhere"
	conn := open(t, options)
	require.ErrorContains(t, conn.Ping(t.Context()), "Database nowhere does not exist")
	for range 2 {
		require.ErrorContains(t, conn.Exec(t.Context(), "SELECT 1"), "Database nowhere does not exist")
	}
}

// On a starved CPU, logins that timed out once kept the engine so busy that no further one succeeded.
func TestAbandonedLoginsCostTheEngineNothing(t *testing.T) {
	const queries = "SELECT toString(value) FROM system.events WHERE event = 'Query'"
	server := clickhousetest.Start(t)
	conn := server.Open(t)
	before, err := strconv.Atoi(scan(t, conn, queries))
	require.NoError(t, err)
	for range 50 {
		client, err := ch.Dial(t.Context(), ch.Options{Address: server.Addr, Database: server.Database})
		require.NoError(t, err)
		require.NoError(t, client.Close())
	}
	after, err := strconv.Atoi(scan(t, conn, queries))
	require.NoError(t, err)
	require.Less(t, after-before, 50, "each session begins with two statements")
}

func TestOldClientIsToldWhatToUse(t *testing.T) {
	server := clickhousetest.Start(t)
	for _, revision := range []int{54412, 54459} {
		_, err := ch.Dial(t.Context(), ch.Options{Address: server.Addr, ProtocolVersion: revision})
		require.ErrorContains(t, err, fmt.Sprintf("revision %d, and 54460 is needed. Use `tidemark sql`, or at least clickhouse-client 22.9", revision))
	}
}

// FuzzClient sends anything to the server, which must neither break nor wait for more.
func FuzzClient(f *testing.F) {
	server := clickhousetest.Start(f)
	conversation := func(sql string, compression proto.Compression, rows ...proto.InputColumn) []byte {
		var b proto.Buffer
		proto.ClientHello{ProtocolVersion: proto.Version, User: "default", Database: server.Database}.Encode(&b)
		b.PutString("") // quota key
		proto.Query{
			Body: sql, Compression: compression, Info: proto.ClientInfo{Interface: proto.InterfaceTCP, Query: proto.ClientQueryInitial},
			Settings: []proto.Setting{{Key: "max_threads", Value: "1"}}, Parameters: ch.Parameters(map[string]any{"a": 1}),
		}.EncodeAware(&b, proto.Version)
		for _, input := range [][]proto.InputColumn{nil, rows, nil} {
			var block proto.Buffer
			require.NoError(f, proto.Block{Columns: len(input), Rows: min(len(input), 1)}.EncodeBlock(&block, proto.Version, input))
			if compression == proto.CompressionEnabled {
				w := compress.NewWriter(compress.LevelZero, compress.LZ4)
				require.NoError(f, w.Compress(block.Buf))
				block.Buf = w.Data
			}
			proto.ClientCodeData.Encode(&b)
			b.PutString("") // external table
			b.PutRaw(block.Buf)
		}
		return b.Buf
	}
	names := proto.NewArray(new(proto.ColStr).LowCardinality())
	names.Append([]string{"a", "b"})
	labels := proto.NewMap(new(proto.ColStr), new(proto.ColUInt8).Nullable())
	labels.Append(map[string]proto.Nullable[uint8]{"x": {}})
	rows := proto.Input{{Name: "names", Data: names}, {Name: "labels", Data: labels}}
	run(f, server.Open(f), "CREATE TABLE t (names Array(String), labels Map(String, Nullable(UInt8))) ENGINE = Null")
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add(conversation("SELECT {a:UInt8}", proto.CompressionDisabled))
	f.Add(conversation(rows.Into("t"), proto.CompressionDisabled, rows...))
	f.Add(conversation(rows.Into("t"), proto.CompressionEnabled, rows...))
	f.Fuzz(func(t *testing.T, conversation []byte) {
		client, err := net.Dial("tcp", server.Addr)
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.SetDeadline(time.Now().Add(20*time.Second)))
		_, _ = client.Write(conversation)
		require.NoError(t, client.(*net.TCPConn).CloseWrite())
		_, err = io.Copy(io.Discard, client)
		require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
	})
}
