package npmconfig

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// load returns the settings of a machine with these files and only these variables.
func load(t *testing.T, user, global string, variables ...string) Config {
	t.Helper()
	home := t.TempDir()
	for name, content := range map[string]string{".npmrc": user, "node/etc/npmrc": global, "node/bin/node": "", "etc/npmrc": "registry=http://other"} {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(home, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(home, name), []byte(content), 0o700))
	}
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		t.Setenv(name, "")
	}
	for _, variable := range append([]string{"HOME=" + home, "PATH=" + home + "/node/bin"}, variables...) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	config, err := Load()
	require.NoError(t, err)
	return config
}

func TestRegistryIsTheOneThatNpmUses(t *testing.T) {
	for name, c := range map[string]struct{ user, global, env, want string }{
		"default":           {want: strings.TrimSuffix(defaultRegistry, "/")},
		"global":            {global: "registry=http://g", want: "http://g"},
		"user over global":  {user: "registry = http://u/npm/ ; ours", global: "registry=http://g", want: "http://u/npm"},
		"lower case":        {user: "registry=http://u", env: "npm_config_registry=http://e", want: "http://e"},
		"upper case":        {env: "NPM_CONFIG_REGISTRY=http://e", want: "http://e"},
		"scope over all":    {global: "@s:registry=http://s\n@t:registry=http://t", env: "npm_config_registry=http://e", want: "http://s"},
		"userconfig":        {user: "registry=http://u", env: "NPM_CONFIG_USERCONFIG=~/etc/npmrc", want: "http://other"},
		"prefix":            {user: "prefix=${HOME}", global: "registry=http://g", want: "http://other"},
		"variables":         {user: "registry=http://${MIRROR}/${NOT_SET?}", env: "MIRROR=m", want: "http://m"},
		"saved on Windows":  {user: "\uFEFFregistry=\"http://u\"\r\n", want: "http://u"},
		"last before other": {user: "registry=http://a\nregistry='http://b'\n#registry=http://c\n[x]\nregistry=http://d", want: "http://b"},
		"hidden password":   {user: "registry=http://me:secret@u", want: "http://u"},
	} {
		t.Run(name, func(t *testing.T) {
			tarball, err := load(t, c.user, c.global, strings.Fields(c.env)...).Tarball("@s/p", "1")
			require.NoError(t, err)
			require.Equal(t, c.want+"/@s/p/-/p-1.tgz", tarball.String())
		})
	}
}

func TestWrongSettingsAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"registry=me:secret@host":                   `"registry" must be a URL`,
		"@s:registry=${NOT_SET}":                    `"@s:registry" uses ${NOT_SET}`,
		"registry=http://h\n//h/:_password=secret!": "base64",
		"ca=junk": "PEM",
		"offline": `"offline" is on`,
	} {
		_, err := parse(text).Tarball("@s/p", "1")
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "secret")
	}
}

func TestRequestsFollowTheSettings(t *testing.T) {
	echo := func(name string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, "%s(%s)", name, r.Header.Get("Authorization"))
		}
	}
	plain, proxy, secure := httptest.NewServer(echo("plain")), httptest.NewServer(echo("proxy")), httptest.NewTLSServer(echo("secure"))
	moved := httptest.NewServer(http.RedirectHandler(plain.URL, http.StatusFound))
	for _, server := range []*httptest.Server{plain, proxy, secure, moved} {
		t.Cleanup(server.Close)
	}
	ca, caFile := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), t.TempDir()+"/ca"
	require.NoError(t, os.WriteFile(caFile, ca, 0o600))
	names := strings.NewReplacer("$PLAIN", plain.Listener.Addr().String(), "$MOVED", moved.Listener.Addr().String(),
		"$PROXY", proxy.URL, "$SECURE", secure.URL, "$FILE", caFile, "$PEM", fmt.Sprintf("%q", ca))
	for name, c := range map[string]struct{ user, env, want string }{
		"longest prefix": {user: "//$PLAIN/:_authToken=a\n//$PLAIN/npm:_authToken=${TOKEN}", env: "TOKEN=b=", want: "plain(Bearer b=)"},
		"token variable": {env: "npm_config_//$PLAIN/:_authToken=a", want: "plain(Bearer a)"},
		"others' tokens": {user: "//$PLAIN/np:_authToken=a\n//$MOVED/:_authToken=b\n_authToken=c", want: "plain()"},
		"password":       {user: "//$PLAIN/:username=a\n//$PLAIN/:_password=Yg==", want: "plain(Basic YTpi)"},
		"basic":          {user: "//$PLAIN/:_auth=YTpi", want: "plain(Basic YTpi)"},
		"redirect":       {user: "registry=http://$MOVED\n//$MOVED/:_authToken=a", want: "plain()"},
		"proxy":          {user: "https-proxy=null\nproxy=$PROXY", want: "proxy()"},
		"proxy variable": {env: "HTTPS_PROXY=$PROXY", want: "proxy()"},
		"no proxy":       {user: "noproxy=a, 127.0.0.1", env: "npm_config_https_proxy=$PROXY", want: "plain()"},
		"unknown CA":     {user: "registry=$SECURE", want: "certificate"},
		"cafile":         {user: "registry=$SECURE\ncafile=$FILE", want: "secure()"},
		"ca":             {user: "registry=$SECURE\nca[]=$PEM\nca[]=", want: "secure()"},
		"Node's CAs":     {user: "registry=$SECURE", env: "NODE_EXTRA_CA_CERTS=$FILE", want: "secure()"},
		"strict-ssl":     {user: "registry=$SECURE", env: "npm_config_strict_ssl=false", want: "secure()"},
	} {
		t.Run(name, func(t *testing.T) {
			config := load(t, names.Replace("registry=http://$PLAIN/npm\n"+c.user), "", strings.Fields(names.Replace(c.env))...)
			tarball, err := config.Tarball("@s/p", "1")
			require.NoError(t, err)
			response, err := tarball.Get(t.Context())
			if err != nil {
				require.ErrorContains(t, err, c.want)
				return
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			require.NoError(t, err)
			require.Equal(t, c.want, string(body))
		})
	}
}

func FuzzParse(f *testing.F) {
	f.Add("registry = 'http://a:80/b' ; c\r\n//a/:_password=\"Yg==\"\nca[]=\\\\${A?}\\;\n[s]")
	f.Add("@s:registry=https://a/b//c?d#e")
	f.Fuzz(func(t *testing.T, text string) {
		if strings.Contains(text, "file") {
			t.Skip("it may name any file")
		}
		if tarball, err := parse(text).Tarball("@s/p", "1"); err == nil {
			require.True(t, strings.HasSuffix(tarball.String(), "/@s/p/-/p-1.tgz"), tarball)
		}
		if quoted, _ := json.Marshal(text); utf8.ValidString(text) && !strings.Contains(text, "${") {
			require.Equal(t, Config{"key": text}, parse("key="+string(quoted)))
		}
	})
}
