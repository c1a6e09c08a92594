// Package sniff tells TLS from plain text, for ports that accept both.
package sniff

import (
	"bufio"
	"crypto/tls"
	"errors"
	"net"
)

// tlsHandshake is the first byte of every TLS connection, and of no HTTP request.
const tlsHandshake = 0x16

// TLS waits for the first byte of a connection, and reports whether it begins a TLS handshake. The returned connection still has that byte.
func TLS(raw net.Conn) (conn net.Conn, isTLS bool, err error) {
	reader := bufio.NewReaderSize(raw, 16)
	first, err := reader.Peek(1)
	if err != nil {
		return nil, false, err
	}
	return &peekedConn{raw, reader}, first[0] == tlsHandshake, nil
}

// AllowsPlainText reports whether a port with TLS also serves a connection without it. It does if the connection crosses no network, as
// that of kubectl port-forward into a pod.
func AllowsPlainText(config *tls.Config, local, remote net.Addr) bool {
	if config.ClientAuth != tls.NoClientCert {
		return false // The client's certificate is its login, which local users need too.
	}
	// Both ends count, because the proxy of a service mesh passes on the calls of other pods from a loopback address to the pod's own.
	return isLoopback(local) && isLoopback(remote)
}

func isLoopback(address net.Addr) bool {
	tcp, ok := address.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

type peekedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c *peekedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// CloseWrite lets http.Server deliver an error to a client that is still sending.
func (c *peekedConn) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return errors.ErrUnsupported
}
