package secretfile_test

import (
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/input/secretfile"
)

func token(t *testing.T, content string) (string, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return secretfile.Token(path)
}

func TestTokenIsReadOrTheCauseIsNamed(t *testing.T) {
	for _, content := range []string{"a#b", " a#b\r\n\r\n", "\ufeffa#b\n", "\xff\xfea\x00#\x00b\x00", "# CI\r\n  # old\r\na#b # new\r\n"} {
		got, err := token(t, content)
		require.NoError(t, err, content)
		require.Equal(t, "a#b", got)
	}
	for cause, content := range map[string]string{
		"no token": "\n", "several lines": "s3cret\nother", "UTF-16": "a\x00b\x00", "Bearer": "Bearer s3cret",
		"--tokens": "ci agent " + strings.Repeat("0f", 32), "16 KiB": strings.Repeat("s3cret", 3000),
	} {
		_, err := token(t, content)
		require.ErrorContains(t, err, cause)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestOnlyTheAuthoritiesInTheFileAreTrusted(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	path, want := filepath.Join(t.TempDir(), "ca.pem"), x509.NewCertPool()
	want.AddCert(server.Certificate())
	encoded := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	require.NoError(t, os.WriteFile(path, append([]byte("\ufeff"), encoded...), 0o600))
	pool, err := secretfile.CertPool(path)
	require.NoError(t, err)
	require.True(t, want.Equal(pool))
}

func FuzzTokenFitsAHeader(f *testing.F) {
	f.Add("\ufeff# CI\r\nsecret # new\n")
	f.Fuzz(func(t *testing.T, content string) {
		if got, err := token(t, content); err == nil {
			require.Regexp(t, `^[ -~]+$`, got)
		}
	})
}
