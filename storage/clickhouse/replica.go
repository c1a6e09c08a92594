package clickhouse

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ClickHouse/ch-go/proto"
)

const (
	// balancerAttempts is how many connections a load balancer may hand to other servers before ours counts as gone.
	balancerAttempts = 16
	// hangTime is how long a query must have waited in vain before another address is tried.
	hangTime = 10 * time.Second
)

// errNewReplica ends an attempt before its query is sent, because the server has to catch up first.
var errNewReplica = fmt.Errorf("%w: another server has taken over", ErrAway)

// replica is the server that all connections go to. Replicas get rows at different times, so with connections to several a
// read could miss what has just been written.
type replica struct {
	address int    // an index
	name    string // tells the servers behind one address apart
	layout  atomic.Pointer[layout]
	lag     lag

	ctx   context.Context // ends when another server is to be used, and closes the connections
	leave context.CancelFunc
}

// loginFunc does the handshake on a new connection.
type loginFunc func(ctx context.Context, conn net.Conn, password string) error

// connect connects to the current replica. If there is none or it does not answer, the next server that does becomes it.
func (db *DB) connect(ctx context.Context, login loginFunc) error {
	current, first, count := db.replica.Load(), 0, len(db.config.Addr)
	var failures error
	if current != nil {
		first = current.address + 1
	}
	if current != nil && current.ctx.Err() == nil {
		found, err := db.reconnect(ctx, current, login)
		if found || ctx.Err() != nil {
			return err
		}
		if failures = err; err != nil {
			count--
			current.noteAbsence(err)
		}
	}
	for i := range count {
		address := (first + i) % len(db.config.Addr)
		conn, err := db.connectTo(ctx, db.config.Addr[address], login)
		if err == nil {
			return db.choose(current, address, conn)
		}
		if failures != nil {
			err = fmt.Errorf("%w; %w", failures, err)
		}
		failures = err
	}
	return failures
}

// noteAbsence is called when no connection could be made. A server with replicated tables may miss rows while it is away, so it has to
// catch up again like any other, even if it is the only one with an address.
func (r *replica) noteAbsence(err error) {
	if _, hasAnswered := asException(err); !hasAnswered && r.lag.isReplicated.Load() {
		r.leave()
	}
}

// reconnect dials the replica's address until the same server answers.
func (db *DB) reconnect(ctx context.Context, r *replica, login loginFunc) (found bool, err error) {
	for range balancerAttempts {
		conn, err := db.connectTo(ctx, db.config.Addr[r.address], login)
		if err != nil {
			return false, err
		}
		if conn.serverName() == r.name {
			conn.closeWith(r.ctx)
			return true, nil
		}
		_ = conn.Close()
	}
	return false, nil
}

// choose makes the server of a connection the replica, unless another connection has chosen one meanwhile.
func (db *DB) choose(previous *replica, address int, conn *serverConn) error {
	next := &replica{address: address, name: conn.serverName()}
	next.ctx, next.leave = context.WithCancel(context.Background())
	if !db.replica.CompareAndSwap(previous, next) {
		next.leave()
	}
	if previous != nil {
		previous.leave()
	}
	if chosen := db.replica.Load(); previous == nil && chosen.address == address && chosen.name == next.name {
		conn.closeWith(chosen.ctx)
		return nil
	}
	_ = conn.Close()
	return errNewReplica
}

// isUnfit reports whether an error shows a server that connects but does not work, such as a replica that has lost Keeper.
func (db *DB) isUnfit(err error, took time.Duration) bool {
	if exception, ok := asException(err); ok {
		return slices.Contains([]proto.Error{proto.ErrTableIsReadOnly, proto.ErrKeeperException, proto.ErrNoZookeeper}, exception.Code)
	}
	return errors.Is(err, context.DeadlineExceeded) && took >= hangTime && len(db.config.Addr) > 1
}

func (db *DB) connectTo(ctx context.Context, address string, login loginFunc) (*serverConn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	password, err := db.password()
	if err != nil {
		return nil, err
	}
	conn := &serverConn{}
	switch {
	case db.config.Dial != nil:
		conn.Conn, err = db.config.Dial(ctx)
	case db.tls != nil:
		conn.Conn, err = (&tls.Dialer{Config: db.tlsConfig()}).DialContext(ctx, "tcp", address)
	default:
		conn.Conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	if err != nil {
		return nil, err
	}
	if password == "" && db.config.FindPassword != nil {
		password = db.config.FindPassword(conn.RemoteAddr())
	}
	if err := login(ctx, conn, password); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("%s: %w", address, loginError{err})
	}
	return conn, nil
}

// serverConn keeps the beginning of what a server says, as clickhouse-go does not show who has answered a new connection.
type serverConn struct {
	net.Conn

	hello []byte
	stop  atomic.Pointer[func() bool]
	left  <-chan struct{} // closed before the connection is
}

func (c *serverConn) Read(p []byte) (int, error) {
	const longestHello = 512
	n, err := c.Conn.Read(p)
	if room := longestHello - len(c.hello); room > 0 {
		c.hello = append(c.hello, p[:min(n, room)]...)
	}
	return n, err
}

// serverName returns the display name from the handshake, which is the server's host name unless it is configured.
func (c *serverConn) serverName() string {
	var hello proto.ServerHello
	_ = hello.DecodeAware(proto.NewReader(bytes.NewReader(c.hello[min(1, len(c.hello)):])), int(proto.FeatureDisplayName))
	return hello.DisplayName
}

func (c *serverConn) closeWith(ctx context.Context) {
	c.left = ctx.Done()
	c.stop.Store(new(context.AfterFunc(ctx, func() { _ = c.Conn.Close() })))
}

func (c *serverConn) Close() error {
	if stop := c.stop.Load(); stop != nil {
		(*stop)()
	}
	return c.Conn.Close()
}

// SyscallConn lets clickhouse-go see whether an idle connection has been closed.
func (c *serverConn) SyscallConn() (syscall.RawConn, error) {
	select {
	case <-c.left:
		return nil, net.ErrClosed
	default:
	}
	conn := c.Conn
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	if socket, ok := conn.(syscall.Conn); ok {
		return socket.SyscallConn()
	}
	return noSocket{}, nil
}

// noSocket stands for the socket of a connection in memory, on which the driver finds nothing wrong.
type noSocket struct{ syscall.RawConn }

// Read implements syscall.RawConn.
func (noSocket) Read(func(uintptr) bool) error { return nil }
