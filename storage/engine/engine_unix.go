//go:build linux || darwin

package engine

import (
	_ "embed"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"text/template"
	"unsafe"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/ebitengine/purego"
)

// This file calls the C functions of libchdb without cgo, through purego. Calls that can run SQL go through sandbox.do, which runs them on
// dedicated threads. On Linux, the kernel confines those threads to the data directory.

//go:embed config.xml
var configTemplate string

// started is set by the first session, and never reset. The engine's threads outlive the engine and stay confined to its directory, so the
// process cannot open another.
var started atomic.Bool

// engine is ClickHouse's engine in this process: libchdb, a shared library. It lives as long as one of its sessions is open,
// and a process can have only one.
type engine struct {
	library
	sandbox   *sandbox   // for every call that may run SQL or start a thread
	config    *os.File   // ClickHouse's XML configuration
	arguments []string   // the command line with which each session is opened
	stop      func()     // ends the goroutine that lowers the priority of background merges
	mu        sync.Mutex // held while a session is opened or closed
}

// library holds the functions of libchdb that are used. Its handles are opaque pointers.
type library struct {
	connect           func(argc int32, argv []*byte) unsafe.Pointer
	closeConnection   func(connection unsafe.Pointer)
	query             func(connection unsafe.Pointer, sql string, sqlLength uintptr, format string, formatLength uintptr) unsafe.Pointer
	stream            func(connection unsafe.Pointer, sql string, sqlLength uintptr, format string, formatLength uintptr) unsafe.Pointer
	fetch             func(connection, stream unsafe.Pointer) unsafe.Pointer
	destroy           func(result unsafe.Pointer)
	buffer            func(result unsafe.Pointer) unsafe.Pointer
	length            func(result unsafe.Pointer) uintptr
	rows              func(result unsafe.Pointer) uint64
	readRows          func(result unsafe.Pointer) uint64
	readBytes         func(result unsafe.Pointer) uint64
	failure           func(result unsafe.Pointer) string
	setSignalHandlers func(enabled int32)                                   // nil if the library does not export it, as some builds for macOS
	sigaction         func(signal int32, handler, old *signalHandler) int32 // of the C library
}

// openEngine loads libchdb, which opens the directory with its first session.
func openEngine(path string, config Config) (*engine, error) {
	if started.Load() {
		return nil, errors.New("a process can open the embedded ClickHouse only once")
	}
	if err := limitThreadCaches(); err != nil {
		return nil, err
	}
	handle, err := purego.Dlopen(path, purego.RTLD_NOW|purego.RTLD_LOCAL)
	if err != nil {
		return nil, fmt.Errorf("%w: %w: set CHDB_LIB_PATH to a working libchdb.so, or %s", ErrNoLibrary, err, useOwnServer)
	}
	e := &engine{}
	for name, function := range map[string]any{
		"chdb_connect":                   &e.connect,
		"chdb_close_conn":                &e.closeConnection,
		"chdb_query_n":                   &e.query,
		"chdb_stream_query_n":            &e.stream,
		"chdb_stream_fetch_result":       &e.fetch,
		"chdb_destroy_query_result":      &e.destroy,
		"chdb_result_buffer":             &e.buffer,
		"chdb_result_length":             &e.length,
		"chdb_result_rows_read":          &e.rows,
		"chdb_result_storage_rows_read":  &e.readRows,
		"chdb_result_storage_bytes_read": &e.readBytes,
		"chdb_result_error":              &e.failure,
	} {
		address, err := purego.Dlsym(handle, name)
		if err != nil {
			return nil, fmt.Errorf("%w: %s is too old: %w", ErrNoLibrary, path, err)
		}
		purego.RegisterFunc(function, address)
	}
	if address, err := purego.Dlsym(handle, "chdb_set_signal_handlers_enabled"); err == nil {
		purego.RegisterFunc(&e.setSignalHandlers, address)
	}
	purego.RegisterLibFunc(&e.sigaction, purego.RTLD_DEFAULT, "sigaction")
	if e.config, err = createConfig(config); err != nil {
		return nil, fmt.Errorf("configure the engine: %w", err)
	}
	if e.sandbox, err = newSandbox(config); err != nil {
		return nil, errors.Join(err, e.config.Close())
	}
	e.arguments = []string{"clickhouse", "--path=" + config.Directory, "--config-file=" + e.config.Name()}
	e.stop = preferQueries()
	return e, nil
}

// limitThreadCaches configures jemalloc, the engine's memory allocator, which reads its options when the library is loaded. By default,
// each of the engine's dozens of threads keeps the blocks of up to 32 KiB that it has freed, also while it is idle. That doubles the memory
// of an engine that has been busy, and saves no CPU time that can be measured. Options that the user has set come later, and so win.
//
// Under a small memory limit, such as that of Tidemark's Helm chart, the caches are left as they are. There, the engine returns every free
// page to the kernel at once, and only the caches keep it from faulting those pages in again. Small caches would cause six times as many
// page faults, and cost a quarter more CPU time.
func limitThreadCaches() error {
	const name, smallLimit = "JE_MALLOC_CONF", 4 << 30
	if limit, err := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)(); err == nil && limit <= smallLimit {
		return nil
	}
	return os.Setenv(name, strings.TrimSuffix("tcache_max:1024,"+os.Getenv(name), ","))
}

// writeConfig fills in config.xml. The file also defines the users, for which it needs its own path (Self). A query gets half of the cores,
// so that an urgent one does not wait behind a large one.
func writeConfig(file *os.File, config Config) error {
	return template.Must(template.New("").Parse(configTemplate)).Execute(file, struct {
		Config
		Self       string
		MaxThreads int
	}{config, file.Name(), max(1, runtime.GOMAXPROCS(0)/2)})
}

// close releases the engine's resources. All sessions must have been closed.
func (e *engine) close() {
	e.stop()
	e.sandbox.close()
	e.config.Close()
}

// unconfined returns an error that says what SQL can reach because the system lacks a feature of the sandbox, or nil if it lacks none.
func (e *engine) unconfined() error { return e.sandbox.missing }

// session has a current database, settings and temporary tables of its own. It runs one statement at a time.
type session struct {
	engine     *engine
	connection unsafe.Pointer // points to the handle: closing takes this pointer, and queries take the handle itself
}

func (e *engine) session() (*session, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	argv := make([]*byte, len(e.arguments))
	for i, argument := range e.arguments {
		argv[i] = unsafe.StringData(argument + "\x00")
	}
	// When it connects, libchdb installs handlers for signals such as SIGSEGV, which Go needs for its panics. Ask it not to. Some builds
	// cannot be asked, so also put Go's handlers back afterwards.
	restoreHandlers := e.saveSignalHandlers()
	if e.setSignalHandlers != nil {
		e.setSignalHandlers(0)
	}
	started.Store(true)
	var connection unsafe.Pointer
	err := e.sandbox.do(func() error {
		connection = e.connect(int32(len(argv)), argv)
		return nil
	})
	restoreHandlers()
	runtime.KeepAlive(argv)
	if err != nil {
		return nil, err
	}
	if connection == nil {
		return nil, errors.New("the engine cannot open its data directory (does another process use it?)")
	}
	return &session{engine: e, connection: connection}, nil
}

func (s *session) close() {
	s.engine.mu.Lock()
	defer s.engine.mu.Unlock()
	_ = s.engine.sandbox.do(func() error {
		s.engine.closeConnection(s.connection)
		return nil
	})
}

// query runs a statement to its end and returns the result as text in the given format.
func (s *session) query(sql, format string) (text string, err error) {
	err = s.engine.sandbox.do(func() error {
		result := s.engine.query(*(*unsafe.Pointer)(s.connection), sql, uintptr(len(sql)), format, uintptr(len(format)))
		defer s.engine.destroy(result)
		if err := s.engine.err(result); err != nil {
			return err
		}
		text = string(s.engine.part(result).data)
		return nil
	})
	return text, err
}

// run runs a statement and passes its result to yield. The result of a SELECT comes in parts, as the engine produces it. The receiver has
// to free each part.
func (s *session) run(sql string, yield func(part)) error {
	return s.engine.sandbox.do(func() error { return s.runConfined(sql, yield) })
}

// runConfined is the part of run that has to be on a thread of the sandbox. A part without rows ends a stream.
func (s *session) runConfined(sql string, yield func(part)) error {
	const format = "Native"
	connection := *(*unsafe.Pointer)(s.connection)
	if !selectStatement.MatchString(sql) {
		result := s.engine.query(connection, sql, uintptr(len(sql)), format, uintptr(len(format)))
		if err := s.engine.err(result); err != nil || s.engine.length(result) == 0 {
			s.engine.destroy(result)
			return err
		}
		yield(s.engine.part(result))
		return nil
	}
	stream := s.engine.stream(connection, sql, uintptr(len(sql)), format, uintptr(len(format)))
	defer s.engine.destroy(stream)
	if err := s.engine.err(stream); err != nil {
		return err
	}
	for {
		result := s.engine.fetch(connection, stream)
		if err := s.engine.err(result); err != nil || s.engine.rows(result) == 0 {
			s.engine.destroy(result)
			return err
		}
		yield(s.engine.part(result))
	}
}

func (e *engine) err(result unsafe.Pointer) error {
	if message := e.failure(result); message != "" {
		return parseException(message)
	}
	return nil
}

func (e *engine) part(result unsafe.Pointer) part {
	return part{
		data:      unsafe.Slice((*byte)(e.buffer(result)), e.length(result)),
		rows:      e.rows(result),
		readRows:  e.readRows(result),
		readBytes: e.readBytes(result),
		free:      func() { e.destroy(result) },
	}
}

// work runs the tasks that sandbox.do sends to idle threads, on the current thread. It never returns, because the process crashes when a Go
// thread ends after it has called the library.
func (s *sandbox) work() {
	for task := range s.idle {
		task()
	}
}

// signalHandler has room for the struct sigaction of any system.
type signalHandler [32]uint64

// saveSignalHandlers saves the handlers that libchdb replaces. sigaction cannot fail for signals that exist.
func (e *engine) saveSignalHandlers() (restore func()) {
	saved := map[syscall.Signal]*signalHandler{}
	for _, signal := range []syscall.Signal{
		syscall.SIGABRT, syscall.SIGSEGV, syscall.SIGILL, syscall.SIGBUS, syscall.SIGSYS, syscall.SIGFPE, syscall.SIGTSTP, syscall.SIGTRAP,
	} {
		saved[signal] = new(signalHandler)
		e.sigaction(int32(signal), nil, saved[signal])
	}
	return func() {
		for signal, handler := range saved {
			e.sigaction(int32(signal), handler, nil)
		}
	}
}
