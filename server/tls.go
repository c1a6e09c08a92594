package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
)

// transportCredentials returns how clients connect to this server, and how this server connects to the leader.
// Without TLS, serving is nil.
func (c *Config) transportCredentials() (serving *tls.Config, forwarding credentials.TransportCredentials, err error) {
	if c.TLSCert == "" {
		return nil, insecure.NewCredentials(), nil
	}
	files := &tlsFiles{config: c}
	if files.current, err = c.readCertificate(); err != nil {
		return nil, nil, err
	}
	files.previous = files.current
	config := &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		current, _ := files.certificates()
		return current, nil
	}}
	if c.TLSClientCA != "" {
		if files.clientCAs, err = c.readClientCAs(); err != nil {
			return nil, nil, err
		}
		config.ClientAuth, config.VerifyConnection = tls.RequireAnyClientCert, files.verifyClient
	}
	return config, peerCredentials{credentials.NewTLS(nil), files}, nil
}

// tlsFiles reads the files for each connection, so that they can be renewed. While one is invalid, its last valid content stays
// in force and checkCertificate reports it.
type tlsFiles struct {
	config *Config

	mu                sync.Mutex
	current, previous *tls.Certificate
	clientCAs         *x509.CertPool
}

// certificates returns the server's certificate and the one that it replaced, which other servers may still have.
func (f *tlsFiles) certificates() (current, previous *tls.Certificate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if read, err := f.config.readCertificate(); err == nil {
		if !read.Leaf.Equal(f.current.Leaf) {
			f.previous = f.current
		}
		f.current = read
	}
	return f.current, f.previous
}

func (f *tlsFiles) clientRoots() *x509.CertPool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if read, err := f.config.readClientCAs(); err == nil {
		f.clientCAs = read
	}
	return f.clientCAs
}

// verifyClient accepts certificates from --tls-client-ca, and the server's own, with which other servers forward calls.
func (f *tlsFiles) verifyClient(state tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		return errors.New("no client certificate")
	}
	leaf := state.PeerCertificates[0]
	if f.config.LeaderElect && time.Now().Before(leaf.NotAfter) {
		if current, previous := f.certificates(); leaf.Equal(current.Leaf) || leaf.Equal(previous.Leaf) {
			return nil
		}
	}
	options := x509.VerifyOptions{Roots: f.clientRoots(), Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, intermediate := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	_, err := leaf.Verify(options)
	return err
}

// peerCredentials connect to the leader. All servers share one certificate, so the leader's must have the same name, and be
// known to the system or to the certificate's own file.
type peerCredentials struct {
	credentials.TransportCredentials
	files *tlsFiles
}

// ClientHandshake implements credentials.TransportCredentials.
func (p peerCredentials) ClientHandshake(ctx context.Context, name string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	current, previous := p.files.certificates()
	for _, encoded := range slices.Concat(current.Certificate, previous.Certificate) {
		if certificate, err := x509.ParseCertificate(encoded); err == nil {
			roots.AddCert(certificate)
		}
	}
	if names := current.Leaf.DNSNames; len(names) > 0 {
		name = names[0]
	}
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, RootCAs: roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return current, nil },
	}
	return credentials.NewTLS(config).ClientHandshake(ctx, name, conn)
}

// Clone implements credentials.TransportCredentials.
func (p peerCredentials) Clone() credentials.TransportCredentials { return p }

func (c *Config) readCertificate() (*tls.Certificate, error) {
	certificate, err := secretfile.KeyPair(c.TLSCert, c.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("--tls-cert and --tls-key: %w", err)
	}
	return certificate, nil
}

func (c *Config) readClientCAs() (*x509.CertPool, error) {
	pool, err := secretfile.CertPool(c.TLSClientCA)
	if err != nil {
		return nil, fmt.Errorf("--tls-client-ca: %w", err)
	}
	return pool, nil
}

// checkCertificate returns an error if one of the TLS files is invalid, or the certificate expires soon.
func (c *Config) checkCertificate() error {
	if c.TLSCert == "" {
		return nil
	}
	certificate, err := c.readCertificate()
	if err == nil && c.TLSClientCA != "" {
		_, err = c.readClientCAs()
	}
	if err != nil {
		return fmt.Errorf("%w; the last valid version stays in force", err)
	}
	leaf := certificate.Leaf
	soon := min(leaf.NotAfter.Sub(leaf.NotBefore)/10, 14*24*time.Hour) // some live for a day only
	if time.Until(leaf.NotAfter) < soon {
		return fmt.Errorf("renew the certificate %s: clients refuse it after %s", c.TLSCert, leaf.NotAfter.UTC().Format("2 Jan 15:04 UTC"))
	}
	return nil
}
