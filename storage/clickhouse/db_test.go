package clickhouse_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/ClickHouse/ch-go"
	"github.com/ClickHouse/ch-go/proto"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

// Drivers like to set max_execution_time and other things that such users may not change.
func TestReadRightsAreEnoughToRead(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.SaveSizes(t.Context(), []model.Service{{Name: "a/b", Size: gib(1, 1, 1)}}))
	for _, readonly := range []string{"1", "2"} {
		reader := db.address.Connect(t)
		require.NoError(t, reader.ExecOnEveryConnection(t.Context(), "SET readonly = "+readonly))
		histories, err := reader.Histories(t.Context(), []string{"a/b"}, time.Now())
		require.NoError(t, err)
		require.Len(t, histories, 1)
		services, err := reader.Services(t.Context(), time.Time{})
		require.NoError(t, err)
		require.Len(t, services, 1)
		_, err = reader.Signals(t.Context(), time.Minute)
		require.NoError(t, err)
		require.NoError(t, reader.Recommendations(t.Context(), func(model.Record) {}))
		_, err = reader.Health(t.Context())
		require.NoError(t, err)

		err = reader.SaveSizes(t.Context(), []model.Service{{Name: "a/b"}})
		require.ErrorIs(t, err, clickhouse.ErrSetup)
		require.ErrorContains(t, err, "the user default may only read")
		require.True(t, clickhouse.IsOutage(err))
	}
}

func TestErrorsSayWhatToDo(t *testing.T) {
	db := newTables(t)
	require.NoError(t, db.sql.Exec(t.Context(), "DROP TABLE service_usage"))
	_, err := db.Histories(t.Context(), []string{"a/b"}, time.Now())
	require.ErrorIs(t, err, clickhouse.ErrSetup)
	require.ErrorContains(t, err, "service_usage': run `tidemark schema apply`")

	require.NoError(t, db.sql.Exec(t.Context(), "SYSTEM REFRESH VIEW service_usage_view"))
	require.Error(t, db.sql.Exec(t.Context(), "SYSTEM WAIT VIEW service_usage_view"))
	require.NoError(t, db.sql.Exec(t.Context(), "CREATE TABLE service_usage (slot DateTime) ORDER BY slot"))
	health, err := db.Health(t.Context())
	require.NoError(t, err)
	require.Regexp(t, "^[^\n]{10,200}$", health.ViewError, "without the query and a stack trace")

	address := db.address
	address.Password = "wrong"
	_, err = address.Connect(t).Services(t.Context(), time.Time{})
	require.ErrorIs(t, err, clickhouse.ErrSetup)
	require.ErrorContains(t, err, "see --clickhouse-user and --clickhouse-password-file")

	denied := &ch.Exception{Code: proto.ErrAccessDenied, Message: "DB::Exception: reader: Not enough privileges. " +
		"To execute this query, it's necessary to have the grant INSERT(service) ON tidemark.service_allocations."}
	require.ErrorContains(t, db.Explain(denied), "service_allocations: run `GRANT INSERT ON "+address.Database+".* TO default`")
	denied.Message = "reader: Not enough privileges. To execute this query, it's necessary to have the grant SELECT(database, view) ON system.view_refreshes"
	require.ErrorContains(t, db.Explain(denied), "run `GRANT SELECT ON system.view_refreshes TO default`")
	require.False(t, clickhouse.IsOutage(db.Explain(&ch.Exception{Code: proto.ErrChecksumDoesntMatch})), "only some services are hit")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = db.Services(ctx, time.Time{})
	require.ErrorIs(t, err, context.Canceled)
	require.False(t, clickhouse.IsOutage(err))
}

func TestOnlyTransientErrorsAreOutages(t *testing.T) {
	db := clickhousetest.Start(t).Connect(t)
	throw := func(code proto.Error, message string) string {
		return fmt.Sprintf("SELECT throwIf(1, '%s', toInt32(%d)) SETTINGS allow_custom_error_code_in_throwif = 1", message, code)
	}
	for _, test := range []struct {
		sql    string
		outage bool
		text   string
	}{
		{throw(proto.ErrTooManyParts, "Too many parts"), true, "Too many parts"},
		{throw(proto.ErrKeeperException, "Session expired"), true, "Session expired"},
		{throw(proto.ErrMemoryLimitExceeded, "(total) memory limit exceeded"), true, "memory limit"},
		{throw(proto.ErrNotEnoughSpace, "Cannot reserve 1.00 MiB"), true, "disk is full"},
		{throw(proto.ErrStdException, "in create_directories: No space left on device"), true, "disk is full"},
		{"SELECT length(groupArray(number)) FROM numbers(1e7) SETTINGS max_memory_usage = 1000000", false, "code 241"},
		{throw(proto.ErrBadArguments, `caf\xE9`), false, "caf\uFFFD"},
	} {
		err := db.Exec(t.Context(), test.sql)
		require.ErrorContains(t, err, test.text)
		require.Equal(t, test.outage, clickhouse.IsOutage(err), err)
	}
}

func TestOutagesPass(t *testing.T) {
	testenv.Concurrent(t)
	tables := newTables(t)
	router := &router{to: tables.address.Addr}
	router.start(t, porttest.Reserve(t))
	nobody := porttest.Reserve(t)
	db, err := clickhouse.Open(clickhouse.Config{
		Addr: []string{nobody, router.listener.Addr().String()}, Database: tables.address.Database, User: "default",
	})
	require.NoError(t, err)
	defer db.Close()
	ask := func() error {
		_, err := db.Services(t.Context(), time.Time{})
		return err
	}
	require.NoError(t, ask(), "one of the servers answers")

	address := router.stop()
	err = ask()
	require.ErrorIs(t, err, clickhouse.ErrUnavailable)
	require.ErrorContains(t, err, "connection refused")
	require.True(t, clickhouse.IsOutage(err))
	router.start(t, address)
	require.NoError(t, ask())

	require.NoError(t, db.Close())
	require.Error(t, ask())
	require.NoError(t, db.Close(), "a second time")
}

func TestConnectionsAreEncrypted(t *testing.T) {
	tables := newTables(t)
	certified := httptest.NewTLSServer(nil) // for its certificate
	defer certified.Close()
	router := &router{to: tables.address.Addr, tls: certified.TLS}
	router.start(t, "127.0.0.1:0")
	config := clickhouse.Config{Addr: []string{router.listener.Addr().String()}, Database: tables.address.Database, User: "default", TLS: true}
	ask := func() error {
		db, err := clickhouse.Open(config)
		require.NoError(t, err)
		defer db.Close()
		_, err = db.Services(t.Context(), time.Time{})
		return err
	}
	require.ErrorContains(t, ask(), "certificate signed by unknown authority")
	config.CA = filepath.Join(t.TempDir(), "ca.pem")
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw})
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	other, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(config.CA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: other}), 0o600))
	db, err := clickhouse.Open(config)
	require.NoError(t, err)
	defer db.Close()
	require.ErrorContains(t, db.CheckVersion(t.Context()), "certificate signed by unknown authority")

	require.NoError(t, os.WriteFile(config.CA, authority, 0o600))
	require.NoError(t, db.CheckVersion(t.Context()), "a rotated CA needs no restart")
	trusted := x509.NewCertPool()
	trusted.AddCert(certified.Certificate())
	require.True(t, trusted.Equal(db.RootCAs()), "no system CA is trusted")
}

func TestAQueryEndsWithItsContext(t *testing.T) {
	testenv.Concurrent(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()
	db, err := clickhouse.Open(clickhouse.Config{Addr: []string{silent.Addr().String()}, Database: "x", User: "default"})
	require.NoError(t, err)
	defer db.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err = db.Services(ctx, time.Time{})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.True(t, clickhouse.IsOutage(err))
}

func TestQueriesMayEndAtAnyMoment(t *testing.T) {
	testenv.Slow(t)
	testenv.Concurrent(t)
	db := newTables(t)
	for i := range 300 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*10*time.Microsecond)
		_, _ = db.Health(ctx) // with -race this sees who touches a connection that was given back
		cancel()
		ctx, cancel = context.WithTimeout(t.Context(), time.Duration(i)*50*time.Microsecond)
		_ = db.SaveComponent(ctx, &tidemarkv1.Component{Name: "a"})
		_, _ = db.Components(ctx)
		cancel()
	}
	_, err := db.Health(t.Context())
	require.NoError(t, err)
}

func TestConfigIsChecked(t *testing.T) {
	notPEM := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(notPEM, []byte("x"), 0o600))
	huge := filepath.Join(t.TempDir(), "huge")
	require.NoError(t, os.WriteFile(huge, nil, 0o600))
	require.NoError(t, os.Truncate(huge, 32<<20))
	for want, config := range map[string]clickhouse.Config{
		"--clickhouse-ca: " + huge + " is larger":            {Addr: []string{"localhost:1"}, CA: huge},
		"--clickhouse-password-file: " + huge + " is larger": {Addr: []string{"localhost:1"}, PasswordFile: huge},
		"--clickhouse-addr: name at least one server":        {},
		"write HOST:PORT":                                         {Addr: []string{"localhost"}},
		"--clickhouse-password-file: open missing":                {Addr: []string{"localhost:1"}, PasswordFile: "missing"},
		"--clickhouse-ca: open missing":                           {Addr: []string{"localhost:1"}, CA: "missing"},
		"--clickhouse-ca: " + notPEM + " contains no certificate": {Addr: []string{"localhost:1"}, CA: notPEM},
	} {
		_, err := clickhouse.Open(config)
		require.ErrorContains(t, err, want)
	}
}

func TestRecommendationsAreRemembered(t *testing.T) {
	db := newTables(t)
	save := func(service string, revision int64, deleted bool) {
		r := &tidemarkv1.Recommendation{
			Service: service, Revision: revision, State: tidemarkv1.RecommendationState_RECOMMENDATION_STATE_HELD, Policy: "lean",
			Target: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 1 << 40, Replicas: 3}, Reasons: []*tidemarkv1.Reason{{Code: "BRAKE"}, {Code: "HOURS"}},
		}
		require.NoError(t, db.SaveRecommendations(t.Context(), []model.Change{{Recommendation: r, Encoded: []byte{byte(revision)}, Deleted: deleted}}))
	}
	save("a/changes", 1, false)
	save("a/changes", 3, false)
	save("a/changes", 2, false) // late
	save("a/same", 4, false)
	save("a/same", 4, false)
	save("a/deleted", 5, false)
	save("a/deleted", 6, true)
	save("a/long-gone", 7, true)
	require.NoError(t, db.sql.Exec(t.Context(), "ALTER TABLE service_recommendations UPDATE written_at = now() - INTERVAL 2 DAY WHERE revision = 7 SETTINGS mutations_sync = 1"))

	found := map[string]model.Record{}
	require.NoError(t, db.Recommendations(t.Context(), func(r model.Record) {
		require.NotContains(t, found, r.Service)
		r.Encoded = append([]byte{}, r.Encoded...)
		found[r.Service] = r
	}))
	require.Equal(t, map[string]model.Record{
		"a/changes": {Service: "a/changes", Revision: 3, Encoded: []byte{3}},
		"a/same":    {Service: "a/same", Revision: 4, Encoded: []byte{4}},
		"a/deleted": {Service: "a/deleted", Revision: 6, Encoded: []byte{6}, Deleted: true},
	}, found)

	var state, policy string
	var reasons []string
	var target size.Size
	var cpu, replicas uint32
	var memory, changes uint64
	require.NoError(t, db.sql.QueryRow(t.Context(), `SELECT any(state), any(policy), any(reasons), any(target_cpu_millis), any(target_memory_bytes),
		any(target_replicas), count() FROM service_recommendation_history FINAL WHERE service = 'a/changes'`,
	).Scan(&state, &policy, &reasons, &cpu, &memory, &replicas, &changes))
	target = size.Size{CPUMillis: int64(cpu), MemoryBytes: int64(memory), Replicas: int64(replicas)}
	require.Equal(t, gib(500, 1024, 3), target)
	require.Equal(t, []any{"HELD", "lean", []string{"BRAKE", "HOURS"}, uint64(3)}, []any{state, policy, reasons, changes})
}

// router passes connections on to a server, and can be stopped and started as a server can.
type router struct {
	to       string
	tls      *tls.Config // nil for none
	listener net.Listener
	mu       sync.Mutex
	open     []net.Conn
	copying  sync.WaitGroup
}

func (r *router) start(t *testing.T, address string) {
	listener, err := net.Listen("tcp", address)
	require.NoError(t, err)
	if r.tls != nil {
		listener = tls.NewListener(listener, r.tls)
	}
	r.listener = listener
	t.Cleanup(func() { r.stop() })
	r.copying.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", r.to)
			if err != nil {
				client.Close()
				continue
			}
			r.mu.Lock()
			r.open = append(r.open, client, server)
			r.mu.Unlock()
			r.copying.Go(func() { _, _ = io.Copy(client, server); client.Close() })
			r.copying.Go(func() { _, _ = io.Copy(server, client); server.Close() })
		}
	})
}

// stop ends all connections and returns the address, on which nobody listens any more.
func (r *router) stop() string {
	r.listener.Close()
	r.mu.Lock()
	for _, conn := range r.open {
		conn.Close()
	}
	r.mu.Unlock()
	r.copying.Wait()
	return r.listener.Addr().String()
}
