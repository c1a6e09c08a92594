package kubernetes

import (
	"compress/gzip"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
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
		"larger than the limit": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			packed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
			defer packed.Close()
			for range 2100 {
				fmt.Fprintln(packed, strings.Repeat("#", 32<<10))
			}
		},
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

// kubeletFunc plays all kubelets without a network.
type kubeletFunc func(*http.Request)

func (f kubeletFunc) RoundTrip(request *http.Request) (*http.Response, error) {
	f(request)
	answer := httptest.NewRecorder()
	fmt.Fprintln(answer, `container_memory_rss{id="/a"} 1`)
	return answer.Result(), nil
}

// scrapeNodes scrapes nodes with one pod each until the test ends. Their names and addresses are numbers.
func scrapeNodes(t *testing.T, count int, scraped kubeletFunc) *source {
	s, err := newSource(Config{Cluster: &rest.Config{}, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	for i := range count {
		name := fmt.Sprint(i)
		s.handle(nil, &node{name: name, address: name})
		s.cluster.replicasOn.add(name, &replica{pod: &pod{node: name}})
	}
	go s.scrapeKubelets(t.Context(), &http.Client{Transport: scraped})
	return s
}

func TestScrapesAreSpreadOverTheirInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var scrapes atomic.Int64
		scrapeNodes(t, 300, func(*http.Request) { scrapes.Add(1) })
		time.Sleep(time.Minute + time.Millisecond)
		before := scrapes.Load()
		for range 30 {
			second := scrapes.Load()
			time.Sleep(time.Second)
			require.InDelta(t, 20, scrapes.Load()-second, 8)
		}
		require.EqualValues(t, 600, scrapes.Load()-before)
	})
}

func TestKillDoesNotWaitForTheScrapesOfOtherNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hanging sync.Map
		s := scrapeNodes(t, maxScrapes+1, func(request *http.Request) {
			hanging.Store(request.Host, true)
			<-request.Context().Done()
		})
		time.Sleep(time.Second + time.Millisecond)
		var left string
		s.mu.Lock()
		for name, k := range s.cluster.kubelets {
			if !k.busy {
				left = name
			}
		}
		s.addSignalsLocked([]*signal{{replica: &replica{pod: &pod{node: left}}, undecidedRun: &containerRun{}}})
		s.mu.Unlock()
		synctest.Wait()
		_, isScraped := hanging.Load(left)
		require.True(t, isScraped)
	})
}
