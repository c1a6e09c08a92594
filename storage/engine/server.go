// Package engine runs ClickHouse inside this process, and serves it to clients as an ordinary ClickHouse server would.
//
// The engine is chDB, a library made of ClickHouse's own sources. The server speaks ClickHouse's native TCP protocol, so
// every client that does can use it. Rows of a SELECT are sent as the engine makes them, rows of an INSERT are given to it as
// they come, and a query ends when its client cancels it or goes away.
//
// SQL is confined to the data directory, by the grants in config.xml and, on Linux, by the kernel.
//
// The server has one user. Values of type DateTime come in UTC, whatever zone their column has. An asynchronous INSERT is done at once.
// Left out are HTTP, external tables and scalars, server logs, and columns of types JSON, Dynamic, Variant and AggregateFunction. For TLS,
// give [Server.Serve] a listener that speaks it.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package engine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ClickHouse/ch-go/proto"
	"golang.org/x/sync/semaphore"
)

// Config says what to open.
type Config struct {
	Directory string                 // where the data are; by default a temporary one, which Close removes
	User      string                 // by default "default"
	Password  func() (string, error) // called for each login; by default the password is empty

	Shards []netip.AddrPort // for tests: defines the cluster "shards", and allows connections to any host
	// Grants, for tests, replace the SQL privileges of the user. A second user, "owner", is then added, with whose privileges materialized
	// views can run.
	Grants []string
	// Deduplicate, for tests, makes tables drop repeated inserts, as replicated ones do.
	Deduplicate bool
	// NoLandlock imitates an older kernel, for tests.
	NoLandlock bool
}

// Server is a ClickHouse server. A process can open only one, once.
type Server struct {
	config       Config
	engine       *engine
	hello        proto.ServerHello
	temporaryDir string // the directory to remove at the end, if Config.Directory was empty

	admin            *session // the server's own session; it cancels queries, and keeps the engine alive without clients
	adminMu          sync.Mutex
	lastConnectionID atomic.Uint64 // the number of the newest connection
	changes          atomic.Uint64 // counts the statements that may have altered a table, so that cached columns are dropped

	connections, buffers *semaphore.Weighted // limit the number of connections, and the bytes of their buffers
	opening              chan struct{}       // a lock that a connection holds while it opens its session

	mu     sync.Mutex
	open   map[io.Closer]bool // listeners and connections; nil once the server is closed
	serves sync.WaitGroup     // counts the goroutines that serve the entries of open
}

// Open opens the engine and its data. Clients are served by [Server.Serve].
func Open(config Config) (*Server, error) {
	library, err := Library()
	if err != nil {
		return nil, err
	}
	config.User = cmp.Or(config.User, "default")
	if config.Password == nil {
		config.Password = func() (string, error) { return "", nil }
	}
	s := &Server{
		config: config, open: map[io.Closer]bool{}, opening: make(chan struct{}, 1),
		connections: semaphore.NewWeighted(maxConnections), buffers: semaphore.NewWeighted(maxBufferBytes),
	}
	if config.Directory == "" {
		if s.temporaryDir, err = os.MkdirTemp("", "tidemark-clickhouse-"); err != nil {
			return nil, err
		}
		s.config.Directory = s.temporaryDir
	}
	if err := s.start(library); err != nil {
		return nil, errors.Join(err, s.stop())
	}
	return s, nil
}

func (s *Server) start(library string) error {
	directory, err := filepath.Abs(s.config.Directory)
	if err != nil {
		return err
	}
	s.config.Directory = directory
	if err := makePrivate(directory); err != nil {
		return err
	}
	if s.engine, err = openEngine(library, s.config); err != nil {
		return err
	}
	if s.admin, err = s.engine.session(); err != nil {
		// The library gives no reason for the failure. Look for the usual ones: files that a full disk has left empty, and the full disk
		// itself.
		return cmp.Or(checkDefinitions(directory), CheckDisk(directory), fmt.Errorf("%s: %w", directory, err))
	}
	// Lift the limit on the size of queries for this session, because checkStatement embeds a client's whole statement in one.
	query := "SET max_query_size = 0; SELECT version()"
	if runtime.GOOS == "linux" {
		// buildId makes the engine read the debug symbols of all loaded libraries now, instead of at its first stack trace. By then a
		// system upgrade may have replaced a library, and the sandbox would not let the engine open the new file.
		query += ", buildId()"
	}
	version, err := s.adminQuery(query)
	if err != nil {
		return fmt.Errorf("ask the engine for its version: %w", err)
	}
	if err := removeDropped(directory); err != nil {
		return err
	}
	s.hello = proto.ServerHello{Name: "ClickHouse", DisplayName: "chDB", Revision: protocolRevision, Timezone: "UTC"}
	_, err = fmt.Sscanf(version, "%d.%d.%d", &s.hello.Major, &s.hello.Minor, &s.hello.Patch)
	return err
}

// stop undoes start, however far that got.
func (s *Server) stop() error {
	if s.admin != nil {
		s.admin.close()
	}
	if s.engine != nil {
		s.engine.close()
	}
	return os.RemoveAll(s.temporaryDir)
}

// makePrivate creates a directory that only its owner can enter, or restricts an existing one.
func makePrivate(directory string) error {
	if err := os.MkdirAll(directory, 0o700); err != nil {
		return err
	}
	info, err := os.Stat(directory)
	if err != nil {
		return err
	}
	if info.Mode()&os.ModeSticky != 0 {
		return fmt.Errorf("%s is shared by all users: use a directory inside it", directory)
	}
	// A mounted volume may belong to another user, so that its mode cannot be changed. Accept it as it is.
	if err := os.Chmod(directory, 0o700); !errors.Is(err, os.ErrPermission) {
		return err
	}
	return nil
}

// Unconfined returns an error that says what SQL can reach because the kernel lacks a feature, or nil.
func (s *Server) Unconfined() error { return s.engine.unconfined() }

// Serve serves the clients that connect to a listener, and returns nil when the server is closed.
func (s *Server) Serve(listener net.Listener) error {
	if !s.track(listener) {
		return nil
	}
	defer s.untrack(listener)
	for {
		client, err := listener.Accept()
		if err != nil && s.closed() {
			return nil
		}
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) {
			time.Sleep(100 * time.Millisecond) // until a file is closed
			continue
		}
		if err != nil {
			return err
		}
		if s.track(client) {
			go func() {
				defer s.untrack(client)
				s.serve(client)
			}()
		}
	}
}

// Close ends all connections with their queries, waits for them, and closes the engine.
func (s *Server) Close() error {
	s.mu.Lock()
	open := s.open
	s.open = nil
	s.mu.Unlock()
	if open == nil {
		return errors.New("the server is closed already")
	}
	for c := range open {
		c.Close()
	}
	s.serves.Wait()
	return s.stop()
}

// track registers a listener or connection for Server.Close to close. If the server is closed already, track closes c and returns false.
func (s *Server) track(c io.Closer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		c.Close()
		return false
	}
	s.open[c] = true
	s.serves.Add(1)
	return true
}

func (s *Server) untrack(c io.Closer) {
	c.Close()
	s.mu.Lock()
	delete(s.open, c)
	s.mu.Unlock()
	s.serves.Done()
}

func (s *Server) closed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open == nil
}

// cancel ends the query that is running in a connection's session, if there is one. Each session has a unique tag as its setting
// log_comment. It does not wait for its end.
func (s *Server) cancel(tag string) {
	_, _ = s.adminQuery("KILL QUERY WHERE Settings['log_comment'] = '" + tag + "' ASYNC")
}

func (s *Server) adminQuery(sql string) (string, error) {
	s.adminMu.Lock()
	defer s.adminMu.Unlock()
	return s.admin.query(sql, "TSV")
}

// removeDropped removes the data of dropped tables, which the embedded engine leaves behind. Each such table has a file
// DATABASE.TABLE.UUID.sql in metadata_dropped. Its data is in store/, under the first three characters of the UUID.
func removeDropped(directory string) error {
	files, err := filepath.Glob(filepath.Join(directory, "metadata_dropped", "*.????????-????-????-????-????????????.sql"))
	for _, file := range files {
		id := strings.TrimPrefix(filepath.Ext(strings.TrimSuffix(file, ".sql")), ".")
		err = errors.Join(err, os.RemoveAll(filepath.Join(directory, "store", id[:3], id)), os.Remove(file))
	}
	return err
}
