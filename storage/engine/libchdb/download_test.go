//go:build linux || darwin

package libchdb

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha512"
	"encoding/base64"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
)

func pack(t *testing.T, name, content string) []byte {
	t.Helper()
	var buffer bytes.Buffer
	zipped := gzip.NewWriter(&buffer)
	files := tar.NewWriter(zipped)
	require.NoError(t, files.AddFS(fstest.MapFS{"package/index.js": {}, "package/" + name: {Data: []byte(content)}, "package/package.json": {}}))
	require.NoError(t, files.Close())
	require.NoError(t, zipped.Close())
	return buffer.Bytes()
}

// registry gives its responses in turn, and then the right package.
type registry struct {
	pkg       Package
	directory string
	requests  atomic.Int32
}

func newRegistry(t *testing.T, responses ...http.HandlerFunc) *registry {
	t.Helper()
	tarball := pack(t, File, "engine")
	sum := sha512.Sum512(tarball)
	r := &registry{pkg: Package{"@s/p", "1", "sha512-" + base64.StdEncoding.EncodeToString(sum[:])}, directory: t.TempDir()}
	responses = append(responses, send(tarball))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		responses[min(int(r.requests.Add(1)), len(responses))-1](w, request)
	}))
	t.Cleanup(server.Close)
	t.Setenv("npm_config_@s:registry", server.URL)
	t.Setenv("npm_config_noproxy", "*")
	t.Setenv("npm_config_offline", "false")
	return r
}

func (r *registry) download(ctx context.Context) error {
	return r.pkg.Download(ctx, filepath.Join(r.directory, File), slog.New(slog.DiscardHandler))
}

func (r *registry) files(t *testing.T) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(r.directory)
	require.NoError(t, err)
	files := map[string]string{}
	for _, entry := range entries {
		content, err := os.ReadFile(filepath.Join(r.directory, entry.Name()))
		require.NoError(t, err)
		files[entry.Name()] = string(content)
	}
	return files
}

func send(body []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(body) }
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

func breakOff(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Length", "100")
	_, _ = w.Write([]byte{0x1f, 0x8b})
	w.(http.Flusher).Flush()
}

func stall(w http.ResponseWriter, r *http.Request) {
	breakOff(w, r)
	<-r.Context().Done()
}

func TestEveryPlatformIsPinned(t *testing.T) {
	for _, platform := range []string{"linux_amd64", "linux_arm64", "darwin_amd64", "darwin_arm64"} {
		engine, err := For(platform)
		require.NoError(t, err)
		require.Regexp(t, `^sha512-[A-Za-z0-9+/]{86}==$`, engine.Integrity)
	}
	_, err := For("linux_riscv64")
	require.ErrorContains(t, err, "not available for linux_riscv64, only for linux_amd64, ")
}

func TestConcurrentStartsShareOneDownloadThatSurvivesFailures(t *testing.T) {
	r := newRegistry(t, status(http.StatusBadGateway), breakOff)
	require.NoError(t, os.WriteFile(r.directory+"/libchdb.so.1.partial", []byte("of a killed process"), 0o600))
	var starts errgroup.Group
	for range 4 {
		starts.Go(func() error { return r.download(t.Context()) })
	}
	require.NoError(t, starts.Wait())
	require.Equal(t, map[string]string{File: "engine"}, r.files(t))
	require.EqualValues(t, 3, r.requests.Load())
}

func TestFailureLeavesNothingAndNamesTheWayOut(t *testing.T) {
	for want, response := range map[string]http.HandlerFunc{
		"wrong checksum":           send(pack(t, File, "another engine")),
		"not found in the package": send(pack(t, "other.so", "engine")),
		"not an npm package":       send([]byte("<html>Please log in</html>")),
		"limit of 1024 MiB":        func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "2000000000") },
		"404 Not Found":            http.NotFound,
		"_authToken":               status(http.StatusUnauthorized),
	} {
		r := newRegistry(t, response)
		err := r.download(t.Context())
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, `"npm pack @s/p@1"`)
		require.Empty(t, r.files(t))
	}
}

func TestStalledDownloadEnds(t *testing.T) {
	defer func(timeout time.Duration) { stallTimeout = timeout }(stallTimeout)
	stallTimeout = 50 * time.Millisecond
	r := newRegistry(t, stall, stall, stall)
	require.ErrorContains(t, r.download(t.Context()), "no data for 50ms")
	require.Empty(t, r.files(t))
}

func TestInterruptLeavesNothing(t *testing.T) {
	r := newRegistry(t, stall)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- r.download(ctx) }()
	require.Eventually(t, func() bool { return len(r.files(t)) == 1 }, time.Minute, time.Millisecond)

	waiting, stopWaiting := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer stopWaiting()
	require.ErrorIs(t, r.download(waiting), context.DeadlineExceeded)
	require.Len(t, r.files(t), 1, "a waiting process leaves the other's file alone")

	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
	require.Empty(t, r.files(t))
}
