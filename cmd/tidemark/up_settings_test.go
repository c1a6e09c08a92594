package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/clickhousetest"
)

func TestUpUsesOrRefusesEveryFlagOfServer(t *testing.T) {
	testenv.Slow(t)
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	parse := func(args ...string) (*cli, *kong.Context) {
		var flags cli
		parser, err := newParser(&flags)
		require.NoError(t, err)
		parsed, err := parser.Parse(args)
		require.NoError(t, err, args)
		return &flags, parsed
	}
	_, parsed := parse("server")
	values := map[reflect.Kind]string{
		reflect.Bool: "true", reflect.Int: "7", reflect.Int64: "7s", reflect.Float64: "7", reflect.String: "127.0.0.1:7", reflect.Slice: "127.0.0.1:7",
	}
	special := map[string]string{"brake": "7%", "currency": "EUR", "default-mode": "enforce", "external-url": "https://example.com/tidemark"}
	for _, flag := range parsed.Selected().Flags {
		setting := "--" + flag.Name + "=" + cmp.Or(special[flag.Name], values[flag.Target.Kind()])
		server, _ := parse("server", "--clickhouse-addr=127.0.0.1:1", setting)
		up, _ := parse("up", "--clickhouse-addr=127.0.0.1:1", setting)
		if err := up.Up.check(); err != nil {
			require.ErrorContains(t, err, "--"+flag.Name)
			continue
		}
		require.Equal(t, server.Server.Config, up.Up.Server, setting)
		require.Equal(t, server.Server.ClickHouse, up.Up.Config, setting)
	}
}

func TestBadSettingsAreRefusedBeforeAnythingIsOpened(t *testing.T) {
	testenv.Slow(t)
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("TIDEMARK_DATA", "data")
	t.Setenv("CHDB_LIB_PATH", "missing.so") // so nothing listens if a check fails to refuse
	for name, content := range map[string]string{"empty": "\n", "junk": "{ junk", "elect.yaml": "leader-elect: true"} {
		require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
	}
	for args, want := range map[string]string{
		"up --listen :0":                      "--tokens",
		"up --http-listen 8434":               "--http-listen",
		"up --clickhouse-listen 0.0.0.0:0":    "set --clickhouse-password-file, or --insecure",
		"up --clickhouse-listen=":             "set --clickhouse-password-file, or --insecure",
		"clickhouse --listen [::]:0":          "set --clickhouse-password-file, or --insecure",
		"up --clickhouse-password-file empty": "empty is empty",
		"up --clickhouse-tls":                 "has no TLS",
		"up --config elect.yaml":              "single server",
		"up --workers 0":                      "--workers: \"0\" is not a count",
		"up --batch-size 501":                 "from 1 to 500",
		"up --min-backoff 10m":                "longer than --max-backoff 5m",
		"up --tokens junk":                    "junk",
		"up --policy junk":                    "junk",
		"up --schedules junk":                 "junk",
		"up --tls-cert junk --tls-key junk":   "--tls-cert",
		"up --kubernetes --kubeconfig junk":   "junk",
		"up --prometheus-url http://127.0.0.1:1 --prometheus-http-config junk": "junk",
		"status --token-file empty --server 127.0.0.1:1":                       "--token-file: ",
		"up":                                "CHDB_LIB_PATH",
		"demo":                              "CHDB_LIB_PATH",
		"clickhouse --listen :0 --insecure": "CHDB_LIB_PATH",
		"clickhouse --listen :0 --clickhouse-password x": "CHDB_LIB_PATH",
	} {
		t.Run(args, func(t *testing.T) {
			process := exec.CommandContext(t.Context(), os.Args[0], strings.Fields(args)...)
			process.Env = append(os.Environ(), "RUN_COMMAND=1")
			printed, err := process.CombinedOutput()
			require.EqualError(t, err, "exit status 1")
			require.Contains(t, string(printed), want)
			require.NoDirExists(t, "data")
		})
	}
}

// greeting waits until up is ready, and returns the address of its ClickHouse and the flags that it suggests.
func (e *everything) greeting(t *testing.T) (clickhouse string, flags []string) {
	t.Helper()
	pattern := regexp.MustCompile(`ClickHouse on (\S+)\.\n(?s:.*) savings (.*)\n`)
	require.Eventually(t, func() bool { return pattern.MatchString(e.log.String()) }, 2*time.Minute, 20*time.Millisecond)
	match := pattern.FindStringSubmatch(e.log.String())
	return match[1], strings.Fields(match[2])
}

func TestUpWithTokensTLSAndPassword(t *testing.T) {
	testenv.Concurrent(t)
	testenv.Long(t)
	clickhousetest.Require(t)
	t.Chdir(t.TempDir())
	write := func(name, content string) { require.NoError(t, os.WriteFile(name, []byte(content), 0o600)) }
	cert, key := selfSignedPair(t)
	write("CLIENT_CERT", cert) // the names are those in the greeting
	write("CLIENT_KEY", key)
	write("TOKEN_FILE", "\ufeffsecret\r\n")
	write("tokens", fmt.Sprintf("ann operator %x\n", sha256.Sum256([]byte("secret"))))
	write("password", "first\n")
	write("schedules.yaml", "schedules:\n- name: often\n  every: 10s\n")
	write("config.yaml", "tokens: tokens\ntls-cert: CLIENT_CERT\ntls-key: CLIENT_KEY\nclickhouse-user: ann\n")
	t.Setenv("TIDEMARK_TLS_CLIENT_CA", "CLIENT_CERT")
	data := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(data, "clickhouse"), 0o750))
	up := startUp(t, data, "--config", "config.yaml", "--clickhouse-password-file", "password", "--schedules", "schedules.yaml")
	address, flags := up.greeting(t)

	require.Eventually(t, func() bool {
		_, stdout, _ := command(t, append([]string{"runs"}, flags...)...)
		return strings.Contains(stdout, "often")
	}, 2*time.Minute, 100*time.Millisecond, "the sources need no token")
	_, _, stderr := command(t, append([]string{"delete", "a/b"}, flags[:len(flags)-2]...)...)
	require.Contains(t, stderr, "requires authentication")
	_, _, stderr = command(t, "list", "--server", flags[1], "--tls-ca", "CLIENT_CERT", "--token", "secret")
	require.Contains(t, stderr, "may have refused the client certificate")

	login := func(user, password string) error {
		return clickhousetest.Address{Addr: address, Username: user, Password: password}.Open(t).Ping(t.Context())
	}
	require.NoError(t, login("ann", "first"))
	require.ErrorContains(t, login("default", "first"), "Authentication failed")
	write("password", "")
	require.ErrorContains(t, login("ann", ""), "Authentication failed")
	write("password", "second")
	require.NoError(t, login("ann", "second"))
	info, err := os.Stat(filepath.Join(data, "clickhouse"))
	require.NoError(t, err)
	require.EqualValues(t, 0o700, info.Mode().Perm())
	require.NoFileExists(t, filepath.Join(data, "clickhouse-password"))
	up.stop(t)

	write("config.yaml", "tls-cert: CLIENT_CERT\ntls-key: CLIENT_KEY\n")
	address, _ = startUp(t, data, "--config", "config.yaml").greeting(t)
	require.ErrorContains(t, login("default", ""), "Authentication failed", "client certificates lock ClickHouse too")
}

func TestUpWithTokensGivesClickHouseAPasswordThatItsOwnerFinds(t *testing.T) {
	testenv.Slow(t)
	clickhousetest.Require(t)
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	require.NoError(t, os.WriteFile("tokens", fmt.Appendf(nil, "ann operator %x\n", sha256.Sum256([]byte("secret"))), 0o600))
	data, err := filepath.Abs(defaultData)
	require.NoError(t, err)
	up := startUp(t, data, "--tokens", "tokens")
	address, _ := up.greeting(t)
	password, err := os.ReadFile(filepath.Join(data, "clickhouse-password"))
	require.NoError(t, err)
	login := func(password string) error {
		return clickhousetest.Address{Addr: address, Username: "default", Password: password}.Open(t).Ping(t.Context())
	}
	require.ErrorContains(t, login(""), "in the file clickhouse-password")

	stdoutOf(t, "sql", "--clickhouse-listen", address, "INSERT INTO service_usage (service, slot, samples) VALUES ('a/b', now(), 1)")
	stdoutOf(t, "schema", "apply", "--clickhouse-addr", address)
	t.Chdir(t.TempDir())
	_, _, stderr := command(t, "schema", "apply", "--clickhouse-addr", address)
	require.Contains(t, stderr, "--data DIR")
	stdoutOf(t, "schema", "apply", "--data", data)
	stdoutOf(t, "backup", "--data", data, "backup.tar.gz")
	file, err := os.Open("backup.tar.gz")
	require.NoError(t, err)
	defer file.Close()
	archive, err := gzip.NewReader(file)
	require.NoError(t, err)
	backup, err := io.ReadAll(archive)
	require.NoError(t, err)
	require.False(t, bytes.Contains(backup, password))
	stdoutOf(t, "restore", "--data", data, "--replace", "backup.tar.gz")
	up.stop(t)
	require.NotContains(t, up.log.String(), string(password))

	address, _ = startUp(t, data, "--tokens", filepath.Join(data, "..", "tokens")).greeting(t)
	require.NoError(t, login(string(password)), "after a restart and a restore")
}

// selfSignedPair returns a certificate for localhost, as a server and as a client, and its key.
func selfSignedPair(t *testing.T) (cert, key string) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(nil)
	require.NoError(t, err)
	template := &x509.Certificate{DNSNames: []string{"localhost"}, NotAfter: time.Now().AddDate(1, 0, 0)}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
}
