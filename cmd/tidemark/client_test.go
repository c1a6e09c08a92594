package main

import (
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/testenv"
)

func TestRefusedClientCertificateIsNamed(t *testing.T) {
	testenv.Slow(t) // each command retries for three seconds
	write := func(content string) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}
	cert, key := selfSignedPair(t)
	otherCert, otherKey := selfSignedPair(t)
	cert, key, otherCert, otherKey = write(cert), write(key), write(otherCert), write(otherKey)
	pair, err := tls.LoadX509KeyPair(cert, key)
	require.NoError(t, err)
	trusted, err := secretfile.CertPool(cert)
	require.NoError(t, err)

	const refused = `the server may have refused the client certificate.*: set --tls-cert and --tls-key`
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		server := grpc.NewServer(grpc.Creds(credentials.NewTLS(&tls.Config{
			Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: trusted, MaxVersion: version,
		})))
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(server.Stop)
		_, port, _ := net.SplitHostPort(listener.Addr().String())

		for name, test := range map[string]struct {
			flags []string
			want  string
		}{
			"none":             {[]string{"--tls-ca", cert}, refused},
			"of another CA":    {[]string{"--tls-ca", cert, "--tls-cert", otherCert, "--tls-key", otherKey}, refused},
			"trusted":          {[]string{"--tls-ca", cert, "--tls-cert", cert, "--tls-key", key}, "unknown service"},
			"untrusted server": {[]string{"--tls-ca", otherCert, "--tls-cert", cert, "--tls-key", key}, "set --tls-ca"},
		} {
			t.Run(tls.VersionName(version)+"/"+name, func(t *testing.T) {
				t.Parallel()
				_, _, stderr := command(t, append([]string{"list", "--server", "localhost:" + port}, test.flags...)...)
				require.Regexp(t, test.want, stderr)
			})
		}
	}
}
