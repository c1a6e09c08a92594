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

// This file chooses the ClickHouse server to connect to, and switches to another if it fails. Here a replica is such a server, and not a
// pod. All connections go to one of them, the current replica (db.replica). There may be several addresses, and a load balancer at one
// address may lead to several servers, which are told apart by the name in their handshake.
//
// connect opens each new connection:
//
//  1. reconnect dials the current replica's address until that same server answers. Normally the first attempt succeeds, and that is all.
//  2. Otherwise, or if the replica has been left, the addresses are tried in turn. With the addresses A, B and C, a failure of B leads to C
//     and then A.
//  3. adoptReplica makes the first server that answers the current replica. Unless there was none before, it returns errNewReplica, so that
//     the query starts again for the new server.
//
// To leave a replica is to cancel its context. That closes all its connections, and makes the next connect skip step 1. A replica is left
// when another is adopted, and in the cases of leaveIfUnreachable and isBrokenServer.

const (
	// balancerAttempts is how many connections in a row a load balancer may hand to other servers before the current one counts as gone.
	balancerAttempts = 16
	// hangTime is how long a query must have waited in vain before another address is tried.
	hangTime = 10 * time.Second
)

// errNewReplica says that another server has become the current one. The query has not been sent, because that server first has to catch
// up: to fetch the rows that only the other replicas have. DB.call then tries again.
var errNewReplica = fmt.Errorf("%w: another server has taken over", ErrUnavailable)

// replica is the ClickHouse server that all connections go to. Replicas receive rows at different times, so with connections to several of
// them a read could miss what has just been written.
type replica struct {
	address int                    // an index into Config.Addr
	name    string                 // tells the servers behind one address apart
	layout  atomic.Pointer[layout] // the settings that queries need on this server; nil until its tables have been inspected
	lag     lag                    // what is known about rows that the other replicas have and this one lacks

	ctx   context.Context    // ends when another server is to be used, and closes the connections
	leave context.CancelFunc // ends ctx
}

// loginFunc does the handshake on a new connection.
type loginFunc func(ctx context.Context, conn net.Conn, password string) error

// connect connects to the current replica. If there is none or it does not answer, connect tries the other addresses, and the first server
// that answers becomes the current replica.
func (db *DB) connect(ctx context.Context, login loginFunc) error {
	// If the current replica fails, count addresses are tried in turn, from the index first on: the one after the current replica's.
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
		// Without an error, the address works but leads only to other servers, so it is tried again at the end.
		failures = err
		if err != nil {
			count-- // Skip the address that has just failed, which would come last.
			current.leaveIfUnreachable(err)
		}
	}
	for i := range count {
		address := (first + i) % len(db.config.Addr)
		conn, err := db.connectTo(ctx, db.config.Addr[address], login)
		if err == nil {
			return db.adoptReplica(current, address, conn)
		}
		if failures != nil {
			err = fmt.Errorf("%w; %w", failures, err)
		}
		failures = err
	}
	return failures
}

// leaveIfUnreachable is called when no connection to the replica could be made. A server with replicated tables may miss rows while it is
// down. Leaving it makes the next connection treat it as a new server, which has to catch up first. That is needed even if there is no
// other address.
func (r *replica) leaveIfUnreachable(err error) {
	// An exception is an answer from ClickHouse, such as a refused login, so the server is not down.
	if _, hasAnswered := asException(err); !hasAnswered && r.lag.isReplicated.Load() {
		r.leave()
	}
}

// reconnect dials the replica's address until the same server answers. It returns false without an error if only other servers have
// answered.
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

// adoptReplica makes the server at the other end of conn the current replica, unless another goroutine has chosen one meanwhile. It keeps
// the connection only if there was no replica before, and the connection leads to the chosen server. Otherwise it returns errNewReplica,
// because the waiting query was prepared for another server.
func (db *DB) adoptReplica(previous *replica, address int, conn *serverConn) error {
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

// isBrokenServer reports whether an error shows a server that accepts connections but does not work. Either it has lost its connection to
// ClickHouse Keeper, which coordinates the replicas, or a query has hung while there is another address to try.
func (db *DB) isBrokenServer(err error, took time.Duration) bool {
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

// serverConn is a connection that keeps the first bytes from the server. They contain the server's name, which clickhouse-go does not
// expose for a new connection.
type serverConn struct {
	net.Conn

	hello []byte
	stop  atomic.Pointer[func() bool] // cancels the closing that closeWith has arranged
	left  <-chan struct{}             // closed when the replica is left, just before the connection is closed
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
	// Skip the first byte, which is the type of the packet. After an error, the name is empty.
	_ = hello.DecodeAware(proto.NewReader(bytes.NewReader(c.hello[min(1, len(c.hello)):])), int(proto.FeatureDisplayName))
	return hello.DisplayName
}

// closeWith closes the connection when the context ends.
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

// noSocket replaces the socket of an in-memory connection, so that clickhouse-go's check finds the connection open.
type noSocket struct{ syscall.RawConn }

// Read implements syscall.RawConn.
func (noSocket) Read(func(uintptr) bool) error { return nil }
