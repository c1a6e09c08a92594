package prometheustest

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/porttest"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// StartVictoriaMetrics is like Start with only a history, for VictoriaMetrics. It returns its URL.
func StartVictoriaMetrics(tb testing.TB, cluster Exporter, history time.Duration) *url.URL {
	tb.Helper()
	testenv.Slow(tb)
	if _, err := exec.LookPath("victoria-metrics"); err != nil {
		testenv.Require(tb, fmt.Errorf("%w: install it, such as with apt-get install victoria-metrics", err))
	}
	exporter := httptest.NewServer(cluster)
	tb.Cleanup(exporter.Close)
	directory, address := tb.TempDir(), &url.URL{Scheme: "http", Host: porttest.Reserve(tb)}
	config := fmt.Sprintf("scrape_configs: [{job_name: kubernetes, scrape_interval: 2s, honor_labels: true, static_configs: [{targets: [%q]}]}]",
		exporter.Listener.Addr())
	require.NoError(tb, os.WriteFile(filepath.Join(directory, "scrape.yaml"), []byte(config), 0o600))
	command := exec.CommandContext(tb.Context(), "victoria-metrics", "-httpListenAddr="+address.Host, "-storageDataPath=data",
		"-promscrape.config=scrape.yaml", "-retentionPeriod=12", "-loggerLevel=ERROR")
	command.Dir = directory
	process.StartInTest(tb, command)

	post := func(path string, body io.Reader) error {
		request, err := http.NewRequestWithContext(tb.Context(), http.MethodPost, address.String()+path, body)
		if err != nil {
			return err
		}
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode >= http.StatusMultipleChoices {
			return fmt.Errorf("%s: %s", path, response.Status)
		}
		return nil
	}
	require.Eventually(tb, func() bool { return post("/health", nil) == nil }, patience, 50*time.Millisecond)
	var samples bytes.Buffer
	now := time.Now()
	require.NoError(tb, cluster.WriteHistory(&samples, now.Add(-history).Truncate(time.Minute), now))
	require.NoError(tb, post("/api/v1/import/prometheus", &samples))
	require.NoError(tb, post("/internal/force_flush", nil))
	return address
}
