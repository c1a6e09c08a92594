package httpconfig_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/input/httpconfig"
)

func TestRequestsCarryTheCredentialsOfTheFile(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "from-env")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "made-up")
	t.Setenv("AWS_PROFILE", "")
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	echo := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		body, _ := io.ReadAll(request.Body)
		response.Header().Set("Echo", string(body)+" "+request.Header.Get("Authorization"))
	}))
	defer echo.Close()
	for name, test := range map[string]struct{ file, want, wantError string }{
		"token":              {file: "bearer_token: secret", want: "Bearer secret"},
		"sigv4":              {file: "sigv4: {region: eu-west-1, access_key: me, secret_key: made-up}", want: `AWS4-HMAC-SHA256 Credential=me/\d+/eu-west-1/aps/`},
		"sigv4 without keys": {file: "sigv4: {region: eu-west-1}", want: "AWS4-HMAC-SHA256 Credential=from-env/"},
		"half of a key":      {file: "sigv4: {region: eu-west-1, access_key: me}", wantError: "Secret Key"},
		"two logins":         {file: "sigv4: {region: eu-west-1}\nbearer_token: secret", wantError: "at most one of"},
		"misspelled":         {file: "sigv4: {regoin: eu-west-1}", wantError: "regoin"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "http.yaml")
			require.NoError(t, os.WriteFile(path, []byte(test.file), 0o600))
			client, err := httpconfig.NewClient(path)
			if test.wantError != "" {
				require.ErrorContains(t, err, test.wantError)
				return
			}
			require.NoError(t, err)
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, echo.URL, strings.NewReader("query=up"))
			require.NoError(t, err)
			response, err := client.Do(request)
			require.NoError(t, err)
			defer response.Body.Close()
			require.Regexp(t, "^query=up "+test.want, response.Header.Get("Echo"))
		})
	}
}
