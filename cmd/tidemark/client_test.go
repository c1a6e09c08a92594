package main

import (
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/testenv"
)

// A client connects only at its first call, so this test reaches none of its addresses.
func TestTokenBeyondLoopbackNeedsTLSOrAWaiver(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(file, []byte("secret"), 0o600))
	isAccepted := func(flags clientFlags) bool {
		client, err := flags.newClient()
		if err != nil {
			require.ErrorContains(t, err, "--insecure-token")
			return false
		}
		require.NoError(t, client.Close())
		return true
	}
	for _, server := range []string{
		"tidemark.example:8433", "tidemark.example", "http://tidemark.example:8433", "dns:///tidemark.example:8433", "192.0.2.1:8433",
		"[2001:db8::1]:8433", "localhost.example:8433", "127.0.0.1.example:8433", "http://localhost@tidemark.example", "dns://192.0.2.1/localhost:8433",
	} {
		assert.False(t, isAccepted(clientFlags{Server: server, Token: "secret"}), server)
		assert.False(t, isAccepted(clientFlags{Server: server, TokenFile: file}), server)
		assert.True(t, isAccepted(clientFlags{Server: server}), server)
		assert.True(t, isAccepted(clientFlags{Server: server, Token: "secret", TLS: true}), server)
		assert.True(t, isAccepted(clientFlags{Server: server, Token: "secret", InsecureToken: true}), server)
	}
	for _, server := range []string{
		"localhost:8433", "localhost", ":8433", "127.0.0.2:8433", "[::1]:8433", "http://localhost:8433", "dns:///localhost:8433", "unix:///run/tidemark.sock",
		"https://tidemark.example",
	} {
		assert.True(t, isAccepted(clientFlags{Server: server, Token: "secret"}), server)
	}
}

func TestCommandsSourcesAndAgentsEndBeforeTheySendATokenInClearText(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("TIDEMARK_TOKEN", "secret")
	t.Setenv("TIDEMARK_SERVER", "dns:///") // It is not loopback, and no connection to it can be made.
	for _, line := range []string{"status", "watch", "export", "hold prod/db", "source cron", "agent exec -- true"} {
		status, _, stderr := command(t, strings.Fields(line)...)
		assert.Equal(t, 1, status, line)
		assert.Contains(t, stderr, "in clear text: add --tls or --tls-ca, or --insecure-token", line)
	}
}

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
