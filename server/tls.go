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
	"github.com/tidemark-project/tidemark/server/internal/sniff"
)

// tlsFiles are the server's certificate and the CAs of its clients. They are read for each connection, so that they can be renewed.
type tlsFiles struct {
	config      *Config
	certificate *secretfile.Renewable[*tls.Certificate]
	clientCAs   *secretfile.Renewable[*x509.CertPool] // nil without --tls-client-ca

	mu                sync.Mutex
	current, previous *tls.Certificate // the latest certificate, and the one that it replaced
}

// loadTLSFiles returns nil if the server has no certificate.
func loadTLSFiles(c *Config) (f *tlsFiles, err error) {
	if c.TLSCert == "" {
		return nil, nil
	}
	f = &tlsFiles{config: c}
	if f.certificate, err = secretfile.NewRenewable(c.readCertificate); err != nil {
		return nil, err
	}
	f.current, _ = f.certificate.Get()
	f.previous = f.current
	if c.TLSClientCA != "" {
		f.clientCAs, err = secretfile.NewRenewable(c.readClientCAs)
	}
	return f, err
}

// transportCredentials returns how clients connect to this server, and how this server connects to the leader.
// Without TLS, serving is nil.
func (f *tlsFiles) transportCredentials() (serving *tls.Config, forwarding credentials.TransportCredentials) {
	if f == nil {
		return nil, insecure.NewCredentials()
	}
	serving = &tls.Config{MinVersion: tls.VersionTLS12, GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		current, _ := f.certificates()
		return current, nil
	}}
	if f.clientCAs != nil {
		serving.ClientAuth, serving.VerifyConnection = tls.RequireAnyClientCert, f.verifyClient
	}
	return serving, peerCredentials{credentials.NewTLS(nil), f}
}

// certificates returns the server's certificate and the one that it replaced, which other servers may still have.
func (f *tlsFiles) certificates() (current, previous *tls.Certificate) {
	f.mu.Lock()
	defer f.mu.Unlock()
	read, _ := f.certificate.Get() // check reports a problem.
	if !read.Leaf.Equal(f.current.Leaf) {
		f.previous = f.current
	}
	f.current = read
	return f.current, f.previous
}

// check reports whether the files are valid, and returns a problem for the status. A certificate that expires soon is valid, but is a
// problem.
func (f *tlsFiles) check() (areValid bool, problem error) {
	if f == nil {
		return true, nil
	}
	certificate, err := f.certificate.Get()
	if err == nil && f.clientCAs != nil {
		_, err = f.clientCAs.Get()
	}
	if err != nil {
		return false, fmt.Errorf("%w; the last valid version stays in force", err)
	}
	leaf := certificate.Leaf
	soon := min(leaf.NotAfter.Sub(leaf.NotBefore)/10, 14*24*time.Hour) // Some certificates are valid for only a day.
	if time.Until(leaf.NotAfter) < soon {
		return true, fmt.Errorf("renew the certificate %s: clients refuse it after %s", f.config.TLSCert, leaf.NotAfter.UTC().Format("2 Jan 15:04 UTC"))
	}
	return true, nil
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
	roots, _ := f.clientCAs.Get() // check reports a problem.
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, intermediate := range state.PeerCertificates[1:] {
		options.Intermediates.AddCert(intermediate)
	}
	_, err := leaf.Verify(options)
	return err
}

// servingCredentials accept TLS. They may also accept plain text on a connection that crosses no network, as from kubectl port-forward.
type servingCredentials struct {
	credentials.TransportCredentials
	config *tls.Config
}

// ServerHandshake implements credentials.TransportCredentials.
func (s servingCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, isTLS, err := sniff.TLS(raw)
	if err != nil {
		return nil, nil, err
	}
	if !isTLS && sniff.AllowsPlainText(s.config, raw.LocalAddr(), raw.RemoteAddr()) {
		return insecure.NewCredentials().ServerHandshake(conn)
	}
	return s.TransportCredentials.ServerHandshake(conn)
}

// Clone implements credentials.TransportCredentials.
func (s servingCredentials) Clone() credentials.TransportCredentials { return s }

// peerCredentials are those with which a server connects to the leader. All servers share one certificate. So the leader's certificate must
// have the same name as this server's, and be trusted by the system's CAs or by a certificate in this server's own file.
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
	// The leader is dialed by its own address, such as a pod's IP, which the shared certificate need not name.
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
