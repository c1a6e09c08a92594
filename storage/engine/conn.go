package engine

import (
	"cmp"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/ClickHouse/ch-go/compress"
	"github.com/ClickHouse/ch-go/proto"
)

// conn is a client's connection to the embedded ClickHouse. It runs the client's statements in a session of the engine, which is ClickHouse
// as a library in this process. A session has its own settings and current database. Server.serve takes a connection through these steps:
//
//  1. greet checks the login. There is no session yet.
//  2. read starts on a second goroutine, and passes each packet of the client to c.packets. So a cancellation or a disconnect is noticed
//     while a query runs.
//  3. answer handles one packet at a time. The first ping or query opens the session (awaitSession). For a query, it calls run, which
//     applies the query's settings (configure) and takes further packets, such as the rows of an INSERT, from c.packets itself.
//
// An exception from a query is sent to the client, and the connection goes on. Any other error ends the connection.
type conn struct {
	server   *Server
	net      net.Conn
	packets  chan packet       // from the goroutine that reads to the one that answers
	gaveUp   chan struct{}     // has a value once the client has cancelled a query or gone
	database string            // from the login; a new session starts in it
	session  *session          // nil until it is needed
	tag      string            // the session's log_comment, by which Server.cancel finds its query
	settings map[string]string // given with the latest query
	headers  map[string][]byte // caches the names and types of the columns that each INSERT expects
	changes  uint64            // the server's count of possible changes to tables when headers was last cleared

	out        proto.Buffer // small packets that are sent with the next large one
	compressor *compress.Writer
	compressed bool // whether the current query wants its result compressed
}

// serve serves a client until it disconnects or violates the protocol.
func (s *Server) serve(client net.Conn) {
	c := &conn{server: s, net: client, packets: make(chan packet), gaveUp: make(chan struct{}, 1), tag: fmt.Sprint("connection ", s.lastConnectionID.Add(1))}
	if !s.connections.TryAcquire(1) {
		c.sendFinalError(newException(proto.ErrTooManySimultaneousQueries, fmt.Sprintf("The limit of %d connections is reached", maxConnections)))
		return
	}
	defer s.connections.Release(1)
	in := newPacketReader(client, &memory{all: s.buffers}) // Its buffers count against a limit that all connections share.
	defer in.dropBuffers()
	defer func() {
		if c.session != nil {
			c.session.close()
		}
	}()
	err := c.greet(in)
	if err != nil {
		c.sendFinalError(err)
		return
	}
	c.compressor = compress.NewWriter(compress.LevelZero, compress.LZ4)
	go c.read(in)
	for p := range c.packets {
		if err := c.answer(p); err != nil {
			c.sendFinalError(err)
			break
		}
	}
	client.Close()
	for range c.packets { // Drain the channel, so that the reading goroutine does not block and can end.
	}
}

// read passes the client's packets to c.packets until the connection ends.
func (c *conn) read(in *packetReader) {
	defer close(c.packets)
	for {
		next := in.next()
		// Tell awaitSession through c.gaveUp that the client no longer waits, because awaitSession does not read c.packets. The channel has
		// room for one value, and this is its only sender. So if it is empty, the send cannot block.
		if (next.err != nil || next.code == proto.ClientCodeCancel) && len(c.gaveUp) == 0 {
			c.gaveUp <- struct{}{}
		}
		c.packets <- next
		if next.err != nil {
			return
		}
	}
}

// greet does the handshake, and checks the client's version, user and password.
func (c *conn) greet(in *packetReader) error {
	_ = c.net.SetReadDeadline(time.Now().Add(loginTimeout))
	hello, err := in.hello()
	_ = c.net.SetReadDeadline(time.Time{})
	if err != nil {
		return err
	}
	if hello.ProtocolVersion < protocolRevision {
		return newException(proto.ErrNotImplemented, fmt.Sprintf("The client is too old: it has protocol revision %d, and %d is needed. "+
			"Use `tidemark sql`, or at least clickhouse-client 22.9 or Python's clickhouse-driver 0.2.7", hello.ProtocolVersion, protocolRevision))
	}
	password, err := c.server.config.Password()
	if err != nil || hello.User != c.server.config.User || subtle.ConstantTimeCompare([]byte(hello.Password), []byte(password)) == 0 {
		return newException(proto.ErrAuthenticationFailed, hello.User+": Authentication failed: password is incorrect, or there is no user with such name. "+
			"With tokens, `tidemark up` generates a password unless it is given one. It is in the file clickhouse-password of its data directory, "+
			"where the commands of the same user find it with --data DIR.")
	}
	c.database = cmp.Or(hello.Database, "default")
	c.server.hello.EncodeAware(&c.out, protocolRevision)
	if err := c.flush(); err != nil {
		return err
	}
	return in.addendum() // the client's last message of the handshake
}

// awaitSession opens the session, unless it is open or the client gives up before its turn.
//
// The engine opens one session at a time, which takes seconds on a starved CPU. Clients allow less time than that for a login, and then try
// again. So the session is opened at the first ping or query and not at the login, and a client that gives up leaves the queue. Otherwise
// the queue would never drain.
func (c *conn) awaitSession() error {
	if c.session != nil {
		return nil
	}
	select {
	case <-c.gaveUp:
		return net.ErrClosed
	case c.server.opening <- struct{}{}: // The channel has room for one value, and serves as a lock.
		defer func() { <-c.server.opening }()
	}
	err := c.openSession()
	if err != nil && c.session != nil { // The session is open, but its setup has failed, so it may be in the wrong database.
		c.session.close()
		c.session = nil
	}
	return err
}

func (c *conn) openSession() (err error) {
	if c.session, err = c.server.engine.session(); err != nil {
		return err
	}
	// Pretty type names have line breaks, which must not get into the types of columns that are sent to the client.
	if err := c.execute("SET print_pretty_type_names = 0, log_comment = " + quote(c.tag)); err != nil {
		return err
	}
	return c.execute("USE " + quoteName(c.database))
}

func (c *conn) execute(sql string) error {
	_, err := c.session.query(sql, "Null")
	return err
}

// answer answers a packet. It returns an error when the connection is to end.
func (c *conn) answer(p packet) error {
	if p.err != nil {
		return p.err
	}
	switch p.code {
	case proto.ClientCodePing:
		if err := c.awaitSession(); err != nil {
			return err
		}
		proto.ServerCodePong.Encode(&c.out)
	case proto.ClientTablesStatusRequest:
		c.out.PutRaw(p.block) // The packet reader has already encoded the answer.
	case proto.ClientCodeQuery:
		c.compressed = p.query.compressed
		err := c.run(p.query)
		// An exception is an error of the query. The client is told, and the connection stays open.
		if failure, ok := errors.AsType[*exception](err); ok {
			c.encodeException(failure)
		} else if err != nil {
			return err
		}
	default: // Ignore rows or a cancellation that arrive after their query has ended.
	}
	return c.flush()
}

// sendFinalError tells the client why the connection ends, if the error is an exception or a malformed packet.
func (c *conn) sendFinalError(err error) {
	failure, ok := errors.AsType[*exception](err)
	if errors.Is(err, errMalformed) {
		failure, ok = newException(proto.ErrUnexpectedPacketFromClient, err.Error()), true
	}
	if ok {
		c.encodeException(failure)
		_ = c.flush()
	}
}

func (c *conn) encodeException(e *exception) {
	proto.ServerCodeException.Encode(&c.out)
	(*proto.Exception)(e).EncodeAware(&c.out, protocolRevision)
}

func (c *conn) flush() error {
	_, err := c.net.Write(c.out.Buf)
	c.out.Reset()
	return err
}

// configure gives the session the settings of a query. A client sends all its settings with each query, but a session keeps what was set
// before. So only the difference is applied: after {a: 1, b: 2}, the settings {b: 2, c: 3} lead to "SET a = DEFAULT, c = 3".
//
// The values are SQL literals. Names that begin with "param_" are query parameters, which are not reset.
func (c *conn) configure(settings map[string]string) error {
	delete(settings, "log_comment") // It holds c.tag, which the client must not change.
	var changes []string
	for name := range c.settings {
		if _, ok := settings[name]; !ok && !strings.HasPrefix(name, "param_") {
			changes = append(changes, quoteName(name)+" = DEFAULT")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if settings[name] != c.settings[name] {
			changes = append(changes, quoteName(name)+" = "+settings[name])
		}
	}
	sql := "SET " + strings.Join(changes, ", ")
	// The client quotes the values of parameters itself, so they may contain SQL. Check them for forbidden clauses, like any statement.
	if err := c.server.checkStatement(sql); err != nil {
		return err
	}
	c.settings = settings
	if len(changes) == 0 {
		return nil
	}
	err := c.execute(sql)
	if err != nil { // Some of the settings may have been applied, so start again with a new session.
		c.session.close()
		c.settings = nil
		if err := c.openSession(); err != nil {
			return err
		}
	}
	return err
}

func quote(text string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(text) + "'"
}

func quoteName(name string) string {
	return "`" + strings.NewReplacer(`\`, `\\`, "`", "\\`").Replace(name) + "`"
}
