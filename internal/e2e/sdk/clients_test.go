package sdk

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/util/cert"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	"github.com/tidemark-project/tidemark/internal/testenv/stacktest"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/server"
	"github.com/tidemark-project/tidemark/storage"
)

func TestClients(t *testing.T) {
	testenv.Only(t, "sdk")
	for _, language := range []string{"Go", "TypeScript", "Python"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			p, blocks := project(t.TempDir()), doctest.Blocks(t, "docs/api/clients.md", language)
			build, command, optional := blocks[0].Script, blocks[1].Script, blocks[2:]
			p.run(t, build)
			t.Run("watch", func(t *testing.T) { testWatch(t, p, command) })
			t.Run("credentials", func(t *testing.T) { testCredentials(t, p, command) })
			for _, block := range optional {
				p.run(t, block.Script)
			}
		})
	}
}

func testWatch(t *testing.T, p project, command string) {
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	write(t, policy, "hold: false")
	stack := stacktest.Start(t, server.Config{Policy: policy})
	addServices(t, stack, "prod/orders", "prod/idle")

	unknown := p.start(t, command, "TIDEMARK_SERVER="+stack.Addr, "SERVICE=prod/unknown")
	require.Equal(t, 1, unknown.ExitCode(t))
	require.Contains(t, unknown.Output(), "SERVICE_NOT_FOUND: ")

	client := p.start(t, command, "TIDEMARK_SERVER="+stack.Addr, "SERVICE=prod/orders")
	for _, step := range []string{"evaluated", "stored", "changed"} {
		client.AwaitNext(t, step+" prod/orders: keep 2 x 500m, 4096Mi")
	}
	client.AwaitNext(t, "synced")

	stack.Stop()
	client.AwaitNext(t, "interrupted")
	require.NoError(t, stack.DB.SaveSamples(t.Context(), oomKill("prod/orders", 4<<30)))
	stack.Restart(t)
	client.AwaitNext(t, "changed prod/orders: resize to 2 x 500m, 4928Mi")

	_, err := stack.Client.DeleteService(t.Context(), &tidemarkv1.DeleteServiceRequest{Service: "prod/idle"})
	require.NoError(t, err)
	output := client.AwaitNext(t, "removed prod/idle")
	require.Equal(t, 1, strings.Count(output, "changed prod/idle"), "a resumed watch repeats nothing")

	write(t, policy, "hold: true")
	client.AwaitNext(t, "changed prod/orders: keep 2 x 500m, 4096Mi")
	client.AwaitNext(t, "HOLD")
}

func testCredentials(t *testing.T, p project, command string) {
	dir := t.TempDir()
	config := server.Config{Tokens: filepath.Join(dir, "tokens"), TLSCert: filepath.Join(dir, "cert"), TLSKey: filepath.Join(dir, "key")}
	chain, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
	require.NoError(t, err)
	write(t, config.TLSCert, string(chain))
	write(t, config.TLSKey, string(key))
	grant := func(token, tenants string) {
		write(t, config.Tokens, fmt.Sprintf("ann viewer %x tenants=%s", sha256.Sum256([]byte(token)), tenants))
	}
	grant("secret", "prod,test")
	stack := stacktest.Start(t, config)
	addServices(t, stack, "prod/orders", "test/orders")
	start := func(tls string) *process.Process {
		return p.start(t, command, "TIDEMARK_SERVER="+stack.Addr, "SERVICE=prod/orders", "TIDEMARK_TOKEN=secret", tls)
	}

	// The clients take only the usual spellings for loopback, so this one stands for another machine.
	inClearText := p.start(t, command, "TIDEMARK_SERVER="+strings.Replace(stack.Addr, "127.0.0.1", "[::ffff:127.0.0.1]", 1), "SERVICE=prod/orders", "TIDEMARK_TOKEN=secret")
	require.Equal(t, 1, inClearText.ExitCode(t))
	require.Contains(t, inClearText.Output(), "the token would travel in clear text")

	withoutCA := start("TIDEMARK_TLS=true")
	require.Equal(t, 1, withoutCA.ExitCode(t))
	require.Regexp(t, "(?i)certificate|ssl handshake", withoutCA.Output())

	client := start("TIDEMARK_TLS_CA=" + config.TLSCert)
	client.AwaitNext(t, "changed test/orders")
	client.AwaitNext(t, "synced")

	// With other tenants the watch cannot resume, and the client has to notice what the snapshot leaves out.
	stack.Stop()
	grant("secret", "prod")
	stack.Restart(t)
	client.AwaitNext(t, "removed test/orders")
	client.AwaitNext(t, "synced")
	require.NotContains(t, client.Output(), "removed prod/orders")

	stack.Stop()
	grant("rotated", "prod")
	stack.Restart(t)
	require.Equal(t, 1, client.ExitCode(t))
	require.Contains(t, client.Output(), "UNAUTHENTICATED: ")
}

// addServices creates and evaluates services. Their memory does not fit into 32 bits.
func addServices(t *testing.T, stack *stacktest.Stack, services ...string) {
	t.Helper()
	conn, err := stack.Server.DialLocal()
	require.NoError(t, err)
	defer conn.Close()
	client := tidemark.FromConn(conn)
	for _, service := range services {
		_, err := client.WriteSizes(t.Context(), &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{
			{Service: service, Size: &tidemarkv1.Size{CpuMillis: 500, MemoryBytes: 4 << 30, Replicas: 2}},
		}})
		require.NoError(t, err)
		_, err = client.Evaluate(t.Context(), &tidemarkv1.EvaluateRequest{Service: service})
		require.NoError(t, err)
	}
}

func oomKill(service string, limit float64) []storage.Sample {
	return []storage.Sample{{Service: service, Replica: "a", Metric: "memory_kill_bytes", Time: time.Now(), Value: limit}}
}

// write replaces a file in one step, as the server may be reading it.
func write(t *testing.T, path, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path+".new", []byte(text+"\n"), 0o600))
	require.NoError(t, os.Rename(path+".new", path))
}
