package keda_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/relay/keda"
)

// newCertificate writes a self-signed certificate for 127.0.0.1, with its key, to a file.
func newCertificate(t *testing.T, file string) tls.Certificate {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{{127, 0, 0, 1}}}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	require.NoError(t, os.WriteFile(file, text, 0o600))
	pair, err := tls.X509KeyPair(text, text)
	require.NoError(t, err)
	return pair
}

func TestListenerRequiresAClientCertificateAndTakesRenewedFiles(t *testing.T) {
	own, clients := filepath.Join(t.TempDir(), "own.pem"), filepath.Join(t.TempDir(), "clients.pem")
	files, m := keda.TLSFiles{Cert: own, Key: own, ClientCA: clients}, monitor.New("agent")
	server := newCertificate(t, own)
	_, err := files.Credentials(m)
	require.ErrorContains(t, err, "--scaler-client-ca")

	first := newCertificate(t, clients)
	serving, err := files.Credentials(m)
	require.NoError(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	grpcServer := grpc.NewServer(grpc.Creds(serving))
	healthpb.RegisterHealthServer(grpcServer, health.NewServer())
	go func() { _ = grpcServer.Serve(listener) }()
	defer grpcServer.Stop()
	call := func(certificates ...tls.Certificate) error {
		config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: certificates}
		config.RootCAs.AddCert(server.Leaf)
		conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(config)))
		require.NoError(t, err)
		defer conn.Close()
		_, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{})
		return err
	}
	require.NoError(t, call(first))
	require.Error(t, call())

	server = newCertificate(t, own)
	second := newCertificate(t, clients)
	require.NoError(t, call(second))
	require.Error(t, call(first))

	require.NoError(t, os.WriteFile(clients, nil, 0o600))
	require.NoError(t, call(second))
	require.Error(t, call())
	require.Len(t, m.State().GetProblems(), 1)
}
