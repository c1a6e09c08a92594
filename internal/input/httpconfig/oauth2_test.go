package httpconfig_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/input/httpconfig"
)

// oauth2Login is a client that gets tokens from a handler, for a server that echoes them.
type oauth2Login struct {
	client     *http.Client
	address    string
	secretFile string
}

func newOAuth2Login(t *testing.T, settings, secret string, tokens http.HandlerFunc) oauth2Login {
	t.Helper()
	routes := http.NewServeMux()
	routes.HandleFunc("/token", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		tokens(w, r)
	})
	routes.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Echo", r.Header.Get("Authorization")) })
	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)

	directory := t.TempDir()
	path, secretFile := filepath.Join(directory, "http.yaml"), filepath.Join(directory, "secret")
	require.NoError(t, os.WriteFile(secretFile, []byte(secret), 0o600))
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, "oauth2: {client_id: me, token_url: %s/token, %s}", server.URL, settings), 0o600))
	client, err := httpconfig.NewClient(path)
	require.NoError(t, err)
	return oauth2Login{client: client, address: server.URL, secretFile: secretFile}
}

func (l oauth2Login) authorization(ctx context.Context) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, l.address, nil)
	if err != nil {
		return "", err
	}
	response, err := l.client.Do(request)
	if err != nil {
		return "", err
	}
	return response.Header.Get("Echo"), response.Body.Close()
}

func TestTokenIsKeptUntilItExpiresOrTheSecretChanges(t *testing.T) {
	var issued atomic.Int64
	const settings = "client_secret_file: secret, scopes: [read], endpoint_params: {audience: prom}"
	login := newOAuth2Login(t, settings, "old", func(w http.ResponseWriter, r *http.Request) {
		_, secret, _ := r.BasicAuth()
		seconds := map[string]int{"old": 3600, "brief": 1}[secret]
		fmt.Fprintf(w, `{"access_token": "%s-%s-%s-%d", "expires_in": %d}`, secret, r.FormValue("scope"), r.FormValue("audience"), issued.Add(1), seconds)
	})
	for _, step := range []struct{ secret, want string }{
		{"old", "old-read-prom-1"}, {"old", "old-read-prom-1"}, {"brief", "brief-read-prom-2"}, {"brief", "brief-read-prom-3"},
	} {
		require.NoError(t, os.WriteFile(login.secretFile, []byte(step.secret), 0o600))
		got, err := login.authorization(t.Context())
		require.NoError(t, err)
		require.Equal(t, "Bearer "+step.want, got)
	}
}

func TestSignedAssertionGetsAToken(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	require.NoError(t, err)
	secret := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	settings := fmt.Sprintf(`grant_type: "urn:ietf:params:oauth:grant-type:jwt-bearer", signature_algorithm: RS384, client_certificate_key: %q`, secret)
	login := newOAuth2Login(t, settings, "", func(w http.ResponseWriter, r *http.Request) {
		publicKey := func(*jwt.Token) (any, error) { return &key.PublicKey, nil }
		_, err := jwt.Parse(r.FormValue("assertion"), publicKey, jwt.WithIssuer("me"), jwt.WithValidMethods([]string{"RS384"}))
		fmt.Fprintf(w, `{"access_token": "valid-%t"}`, err == nil)
	})
	got, err := login.authorization(t.Context())
	require.NoError(t, err)
	require.Equal(t, "Bearer valid-true", got)
}

func TestSecretStaysWithTheServerOfTokens(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	defer other.Close()
	for want, tokens := range map[string]http.HandlerFunc{
		other.URL: http.RedirectHandler(other.URL, http.StatusTemporaryRedirect).ServeHTTP,
		"502 Bad Gateway": func(w http.ResponseWriter, r *http.Request) {
			http.Error(w, "cannot pass on "+r.FormValue("client_secret"), http.StatusBadGateway)
		},
		"invalid_client": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprint(w, `{"error": "invalid_client"}`)
		},
	} {
		_, err := newOAuth2Login(t, "client_secret_file: secret", "s3cret", tokens).authorization(t.Context())
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "s3cret")
	}
}

func TestRequestEndsWhileTheServerOfTokensIsSilent(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	login := newOAuth2Login(t, "client_secret_file: secret", "s3cret", func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		cancel()
		<-r.Context().Done()
	})
	_, err := login.authorization(ctx)
	require.ErrorIs(t, err, context.Canceled)
}
