package kubernetes

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/cert"

	"github.com/tidemark-project/tidemark/internal/testenv/synctest"
)

func TestRenewedCAOfTheKubeletsIsUsedWithoutARestart(t *testing.T) {
	// The clock of a synctest bubble starts in 2000, so the certificates are made in one.
	var old, renewed, key []byte
	synctest.Test(t, func(t *testing.T) {
		var err error
		old, _, err = cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
		require.NoError(t, err)
		renewed, key, err = cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
		require.NoError(t, err)
	})
	pair, err := tls.X509KeyPair(renewed, key)
	require.NoError(t, err)
	kubelet := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	kubelet.TLS, kubelet.Config.ErrorLog = &tls.Config{Certificates: []tls.Certificate{pair}}, slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	kubelet.Config.SetKeepAlivesEnabled(false)
	kubelet.StartTLS()
	defer kubelet.Close()

	synctest.Test(t, func(t *testing.T) {
		config := Config{Cluster: &rest.Config{}, KubeletCAFile: filepath.Join(t.TempDir(), "ca-bundle.crt")}
		require.NoError(t, os.WriteFile(config.KubeletCAFile, old, 0o600))
		client, err := config.newKubeletClient()
		require.NoError(t, err)
		get := func() error {
			response, err := client.Get(kubelet.URL)
			if err != nil {
				return err
			}
			return response.Body.Close()
		}
		require.ErrorContains(t, get(), "unknown authority")
		require.NoError(t, os.WriteFile(config.KubeletCAFile, renewed, 0o600))
		time.Sleep(6 * time.Minute)
		require.NoError(t, get())
	})
}

func TestKubeletGetsNeitherTheTokenPassedOnNorMuchMemory(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the redirect was followed") }))
	defer other.Close()
	for want, answer := range map[string]http.HandlerFunc{
		other.URL:         http.RedirectHandler(other.URL, http.StatusFound).ServeHTTP,
		"limit of 64 MiB": func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "734003200") },
		"limit of 20000 cgroups": func(w http.ResponseWriter, _ *http.Request) {
			for i := range 30_000 {
				fmt.Fprintf(w, "container_memory_rss{id=\"%d\"} 1\n", i)
			}
		},
	} {
		kubelet := httptest.NewTLSServer(answer)
		t.Cleanup(kubelet.Close)
		config := Config{Cluster: &rest.Config{BearerToken: "s3cret"}, KubeletInsecureTLS: true}
		client, err := config.newKubeletClient()
		require.NoError(t, err)
		_, err = fetchScrape(t.Context(), client, kubelet.Listener.Addr().String())
		require.ErrorContains(t, err, want)
	}
}
