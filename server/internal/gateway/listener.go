package gateway

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/tidemark-project/tidemark/server/internal/sniff"
)

// dualListener accepts TLS and plain connections on one port. It returns a connection only after its first byte, so the unused
// connections that browsers open in advance do not delay a shutdown.
type dualListener struct {
	net.Listener
	config *tls.Config // nil without TLS
	conns  chan net.Conn
	errs   chan error
	ctx    context.Context
	cancel context.CancelFunc
}

func newDualListener(inner net.Listener, config *tls.Config) *dualListener {
	l := &dualListener{Listener: inner, config: config.Clone(), conns: make(chan net.Conn), errs: make(chan error)}
	if l.config != nil {
		l.config.NextProtos = []string{"h2", "http/1.1"}
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	go l.acceptAll()
	return l
}

func (l *dualListener) acceptAll() {
	for {
		conn, err := l.Listener.Accept()
		if err == nil {
			go l.detectTLS(conn)
			continue
		}
		select {
		case l.errs <- err: // http.Server retries or closes the listener
		case <-l.ctx.Done():
			return
		}
	}
}

// detectTLS waits for the first byte of a connection, which shows whether it is TLS, and then hands the connection to Accept. Closing the
// listener ends the wait.
func (l *dualListener) detectTLS(raw net.Conn) {
	stop := context.AfterFunc(l.ctx, func() { _ = raw.Close() })
	_ = raw.SetReadDeadline(time.Now().Add(headerTimeout))
	conn, isTLS, err := sniff.TLS(raw)
	stop()
	if err != nil {
		_ = raw.Close()
		return
	}
	if l.config != nil && isTLS {
		conn = tls.Server(conn, l.config)
	}
	select {
	case l.conns <- conn:
	case <-l.ctx.Done():
		_ = raw.Close()
	}
}

// Accept implements net.Listener.
func (l *dualListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case err := <-l.errs:
		return nil, err
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *dualListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}
