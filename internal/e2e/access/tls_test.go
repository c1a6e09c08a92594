package access

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv/kubetest"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/server/servertest"
	tokenfile "github.com/tidemark-project/tidemark/server/tokens"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// issue returns a certificate for localhost. Without usages it is a CA, and without a parent self-signed.
func issue(parent *tls.Certificate, usages ...x509.ExtKeyUsage) *tls.Certificate {
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, DNSNames: []string{"localhost"}, ExtKeyUsage: usages,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), IsCA: len(usages) == 0, BasicConstraintsValid: true,
	}
	parent = cmp.Or(parent, &tls.Certificate{Leaf: template, PrivateKey: private})
	signed := must(x509.CreateCertificate(rand.Reader, template, parent.Leaf, public, parent.PrivateKey))
	return &tls.Certificate{Certificate: append([][]byte{signed}, parent.Certificate...), PrivateKey: private, Leaf: must(x509.ParseCertificate(signed))}
}

// writePEM writes a certificate and its key, without its CA, to one file. An empty path means a new one.
func writePEM(t *testing.T, path string, certificate *tls.Certificate) string {
	t.Helper()
	path = cmp.Or(path, filepath.Join(t.TempDir(), "tls.pem"))
	replaceFile(t, path, append(
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Leaf.Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(certificate.PrivateKey))})...))
	return path
}

func withTLS(ca, client *tls.Certificate) grpc.DialOption {
	return grpc.WithTransportCredentials(credentials.NewTLS(clientTLS(ca, client)))
}

func clientTLS(ca, client *tls.Certificate) *tls.Config {
	roots := x509.NewCertPool()
	roots.AddCert(ca.Leaf)
	return &tls.Config{
		RootCAs: roots, ServerName: "localhost",
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return client, nil },
	}
}

func TestOnlyTheClientCAIsTrusted(t *testing.T) {
	const clientAuth = x509.ExtKeyUsageClientAuth
	ca, nextCA := issue(nil), issue(nil)
	file, caFile := writePEM(t, "", issue(publicCA, x509.ExtKeyUsageServerAuth)), writePEM(t, "", ca)
	s := stacktest.Start(t, server.Config{TLSCert: file, TLSKey: file, TLSClientCA: caFile})
	connect := func(client *tls.Certificate) error {
		_, err := tidemark.FromConn(s.Dial(t, withTLS(publicCA, client))).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		return err
	}
	trustsOnly := func(trusted, other *tls.Certificate) {
		t.Helper()
		require.NoError(t, connect(issue(trusted, clientAuth)))
		require.NoError(t, connect(issue(issue(trusted), clientAuth)), "through an intermediate CA")
		require.Error(t, connect(issue(trusted, x509.ExtKeyUsageServerAuth)))
		require.Error(t, connect(issue(other, clientAuth)))
		require.Error(t, connect(issue(publicCA, clientAuth)))
		require.Error(t, connect(&tls.Certificate{}))
	}
	_, err := issue(publicCA).Leaf.Verify(x509.VerifyOptions{})
	require.NoError(t, err, "the system trusts the public CA")

	trustsOnly(ca, nextCA)
	replaceFile(t, caFile, nil)
	trustsOnly(ca, nextCA)
	writePEM(t, caFile, nextCA)
	trustsOnly(nextCA, ca)
}

func TestForwardingKeepsTenantsAndSurvivesARenewal(t *testing.T) {
	t.Parallel()
	cluster := kubetest.Start(t)
	namespace := cluster.Namespace(t)
	serverCA, clientCA := issue(nil), issue(nil)
	certificate := issue(serverCA, x509.ExtKeyUsageServerAuth)
	serve := func(lease string, callers ...string) (*stacktest.Stack, string) {
		file, tokens := writePEM(t, "", certificate), filepath.Join(t.TempDir(), "tokens")
		writeTokens(t, tokens, callers...)
		return stacktest.Start(t, server.Config{
			Tokens: tokens, TLSCert: file, TLSKey: file, TLSClientCA: writePEM(t, "", clientCA),
			LeaderElect: true, Lease: namespace + "/" + lease, Kubeconfig: cluster.Kubeconfig,
		}), file
	}
	// Each has its own Lease, so that they never swap roles.
	leader, leaderFile := serve("leader", "ann viewer tenants=shop", "bob viewer")
	_, err := cluster.Client.CoordinationV1().Leases(namespace).Create(t.Context(), &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Name: "follower"},
		Spec:       coordinationv1.LeaseSpec{HolderIdentity: &leader.Addr, LeaseDurationSeconds: new(int32(3600))},
	}, metav1.CreateOptions{})
	require.NoError(t, err)
	follower, followerFile := serve("follower", "ann viewer tenants=shop", "bob viewer tenants=shop")
	as := func(caller string) *grpc.ClientConn {
		return follower.Dial(t, withTLS(serverCA, issue(clientCA, x509.ExtKeyUsageClientAuth)), tidemark.WithToken(caller))
	}
	l := &lab{t: t, admin: tidemark.FromConn(as("admin"))}

	renewed := issue(serverCA, x509.ExtKeyUsageServerAuth)
	writePEM(t, leaderFile, renewed)
	writePEM(t, followerFile, renewed)
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, err := l.admin.ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{})
		assert.NoError(c, err)
	}, timeout, tick)

	l.add("shop/db", "bank/db")
	for _, method := range []string{"ListRecommendations", "WatchRecommendations"} {
		path := "/tidemark.v1.RecommendationService/" + method
		response, err := call(t, as("ann"), path, "{}")
		require.NoError(t, err)
		require.Contains(t, response, "shop/db")
		require.NotContains(t, response, "bank")
		_, err = call(t, as("bob"), path, "{}")
		requireError(t, err, codes.Unavailable, "differ between the servers")
	}
	ann := newHTTPS(t, follower.HTTPAddr, "ann", serverCA, issue(clientCA, x509.ExtKeyUsageClientAuth))
	for _, path := range []string{"recommendations:watch", "services", "services.csv", "tenants", "caller"} {
		response := ann.expect(200, "GET /v1/"+path, "", "Grpc-Metadata-Tidemark-Forwarded-By: client")
		require.Contains(t, response, "shop", path)
		require.NotContains(t, response, "bank", path)
	}
	ann.expect(200, "GET /v1/history/shop/db", "")
	ann.expect(200, "POST /v1/evaluations", `{"service": "shop/db"}`)
	ann.expect(403, "GET /v1/policies/bank/db", "")
}

// relabelled listens on loopback, but gives its connections other addresses.
type relabelled struct {
	net.Listener
	local, remote net.IP
}

func (l relabelled) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return relabelledConn{conn, l}, err
}

type relabelledConn struct {
	net.Conn
	listener relabelled
}

func (c relabelledConn) LocalAddr() net.Addr  { return &net.TCPAddr{IP: c.listener.local, Port: 1} }
func (c relabelledConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.listener.remote, Port: 2} }

func TestOnlyLoopbackNeedsNoTLS(t *testing.T) {
	ca := issue(nil)
	file, tokens := writePEM(t, "", issue(ca, x509.ExtKeyUsageServerAuth)), filepath.Join(t.TempDir(), "tokens")
	replaceFile(t, tokens, []byte(must(tokenfile.Grant{Name: "ann", Role: tokenfile.Viewer}.Line("secret"))))
	for name, test := range map[string]struct {
		local, remote, clientCA string
		isServed                bool
	}{
		"port-forward":           {"127.0.0.1", "127.0.0.1", "", true},
		"port-forward over IPv6": {"::1", "::1", "", true},
		"another pod":            {"192.0.2.1", "192.0.2.2", "", false},
		"proxy of a mesh":        {"192.0.2.1", "127.0.0.6", "", false},
		"routed to loopback":     {"127.0.0.1", "192.0.2.2", "", false},
		"client certificates":    {"127.0.0.1", "127.0.0.1", writePEM(t, "", ca), false},
	} {
		t.Run(name, func(t *testing.T) {
			listen := func() net.Listener {
				return relabelled{must(net.Listen("tcp", "127.0.0.1:0")), net.ParseIP(test.local), net.ParseIP(test.remote)}
			}
			config := server.Config{
				Listen: "127.0.0.1:0", Listener: listen(), HTTPListener: listen(), Tokens: tokens, TLSCert: file, TLSKey: file, TLSClientCA: test.clientCA,
			}
			s := must(server.New(config, servertest.NewTables(), slog.New(slog.DiscardHandler)))
			var running sync.WaitGroup
			t.Cleanup(running.Wait)
			running.Go(func() { assert.NoError(t, s.Run(t.Context())) })
			call := func(options ...grpc.DialOption) error {
				conn := must(grpc.NewClient(config.Listener.Addr().String(), options...))
				defer conn.Close()
				_, err := tidemarkv1.NewRecommendationServiceClient(conn).ListRecommendations(t.Context(), &tidemarkv1.ListRecommendationsRequest{})
				return err
			}
			plain, web := grpc.WithTransportCredentials(insecure.NewCredentials()), "http://"+config.HTTPListener.Addr().String()
			require.EventuallyWithT(t, func(t *assert.CollectT) {
				assert.NoError(t, call(withTLS(ca, issue(ca, x509.ExtKeyUsageClientAuth)), tidemark.WithToken("secret")))
			}, time.Minute, 10*time.Millisecond)
			if !test.isServed {
				require.Equal(t, codes.Unavailable, status.Code(call(plain, tidemark.WithToken("secret"))))
				newWeb(t, web, "secret").expect(403, "GET /", "")
				return
			}
			require.NoError(t, call(plain, tidemark.WithToken("secret")))
			require.Equal(t, codes.Unauthenticated, status.Code(call(plain)))
			newWeb(t, web, "").expect(200, "GET /", "")
			newWeb(t, web, "").expect(401, "GET /v1/recommendations", "")
			newWeb(t, web, "secret").expect(200, "GET /v1/recommendations", "")
		})
	}
}

func TestClientTrustsARenewedCAWithoutARestart(t *testing.T) {
	ca, nextCA := issue(nil), issue(nil)
	file, caFile := writePEM(t, "", issue(ca, x509.ExtKeyUsageServerAuth)), writePEM(t, "", ca)
	s := stacktest.Start(t, server.Config{TLSCert: file, TLSKey: file})
	option := must(tidemark.WithTLSFiles(caFile, "", ""))
	connect := func() error {
		_, err := tidemarkv1.NewQueueServiceClient(s.Dial(t, option, grpc.WithAuthority("localhost"))).GetStatus(t.Context(), &tidemarkv1.GetStatusRequest{})
		return err
	}
	replaceFile(t, caFile, nil)
	require.NoError(t, connect(), "the last valid CA stays in force")
	writePEM(t, file, issue(nextCA, x509.ExtKeyUsageServerAuth))
	require.ErrorContains(t, connect(), "unknown authority")
	writePEM(t, caFile, nextCA)
	require.NoError(t, connect())
}
