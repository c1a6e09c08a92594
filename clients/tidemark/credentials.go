package tidemark

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
)

// WithToken sends a bearer token with every call. NewClient uses TLS unless its caller passes other transport
// credentials. Without TLS, everybody on the network path can read the token.
func WithToken(token string) grpc.DialOption {
	return grpc.WithPerRPCCredentials(bearer(func() (string, error) { return token, nil }))
}

// WithTokenFile is like WithToken, but reads the token from a file for every call, so it may be replaced at any time.
func WithTokenFile(path string) grpc.DialOption {
	var mu sync.Mutex
	var last string
	return grpc.WithPerRPCCredentials(bearer(func() (string, error) {
		mu.Lock()
		defer mu.Unlock()
		token, err := secretfile.Token(path)
		// The file is empty. It is being rewritten, or it is a pipe that has been read already, so the last token is used.
		if errors.Is(err, secretfile.ErrNoToken) && last != "" {
			return last, nil
		}
		last = token
		return token, err
	}))
}

// bearer implements credentials.PerRPCCredentials with a function that returns the token to send.
type bearer func() (string, error)

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token, err := b()
	if err != nil {
		return nil, fmt.Errorf("read the token: %w", err)
	}
	return map[string]string{"authorization": "Bearer " + token}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials. It allows a token without TLS, because a caller who turns TLS off may
// connect to the same machine, or through a proxy that encrypts the traffic.
func (bearer) RequireTransportSecurity() bool { return false }

// WithTLSFiles uses TLS with files in PEM format. The server's certificate is verified with the authorities in caFile, or with
// those of the system if it is empty. The client certificate in certFile and its key are optional. All files are read for each
// connection, so they may be renewed.
func WithTLSFiles(caFile, certFile, keyFile string) (grpc.DialOption, error) {
	files, err := secretfile.NewRenewable(func() (*tls.Config, error) { return readTLSFiles(caFile, certFile, keyFile) })
	if err != nil {
		return nil, err
	}
	return grpc.WithTransportCredentials(tlsCredentials{credentials.NewTLS(nil), files}), nil
}

func readTLSFiles(caFile, certFile, keyFile string) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if caFile != "" {
		authorities, err := secretfile.CertPool(caFile)
		if err != nil {
			return nil, fmt.Errorf("read the CA: %w", err)
		}
		config.RootCAs = authorities
	}
	if certFile != "" || keyFile != "" {
		certificate, err := secretfile.KeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("read the client's certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{*certificate}
	}
	return config, nil
}

// tlsCredentials are TLS credentials that read their files for each connection, and whose errors say when the server may have refused the
// client certificate. In TLS 1.3 the client finishes its handshake before the server checks the certificate, so the first write often fails
// with nothing but "broken pipe", before the server's alert is read.
type tlsCredentials struct {
	credentials.TransportCredentials
	files *secretfile.Renewable[*tls.Config]
}

// Clone implements credentials.TransportCredentials.
func (c tlsCredentials) Clone() credentials.TransportCredentials { return c }

// ClientHandshake implements credentials.TransportCredentials.
func (c tlsCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// While a file is invalid, Get returns the last valid configuration. If that is out of date, the handshake reports it.
	valid, _ := c.files.Get()
	conn, config := new(tlsConn), valid.Clone()
	// This callback is the only way to learn that the server has asked for a client certificate.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		conn.mayBeRefused.Store(true)
		if len(config.Certificates) == 0 {
			return new(tls.Certificate), nil // sends none
		}
		return &config.Certificates[0], nil
	}
	secured, info, err := credentials.NewTLS(config).ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, conn.explain(err)
	}
	conn.Conn = secured
	return conn, info, nil
}

// tlsConn is a connection whose errors mention the client certificate, for as long as the server may have refused it.
type tlsConn struct {
	net.Conn
	mayBeRefused atomic.Bool // the server has asked for a certificate, and has sent no data since
}

func (c *tlsConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.mayBeRefused.Store(false)
	}
	return n, c.explain(err)
}

func (c *tlsConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	return n, c.explain(err)
}

func (c *tlsConn) explain(err error) error {
	if err == nil || !c.mayBeRefused.Load() {
		return err
	}
	return fmt.Errorf("the server may have refused the client certificate, which must be present, valid and from a CA that it trusts (%w)", err)
}
