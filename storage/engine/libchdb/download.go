//go:build linux || darwin

package libchdb

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v7"
	"github.com/klauspost/compress/gzip"
	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/storage/engine/npmconfig"
)

// The ClickHouse engine is a large shared library, which is published inside an npm package. This file downloads the package's tarball from
// the user's npm registry, and unpacks the library.

const (
	maxBytes     = 1 << 30 // of an unpacked package
	maxAttempts  = 3
	partialFiles = File + ".*.partial" // the pattern for the names of unfinished downloads
)

// stallTimeout is how long a download may receive no data before the attempt fails.
var stallTimeout = time.Minute

// Download writes the library to path, unless that exists. The file appears only when it is complete and verified. Of several
// processes, one downloads and the others wait. Progress is a bar if standard error is a terminal, and is logged otherwise.
func (p Package) Download(ctx context.Context, path string, logger *slog.Logger) error {
	err := p.download(ctx, path, logger)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("the disk of %s is full: free up space for the ClickHouse engine: %w", filepath.Dir(path), err)
	}
	return fmt.Errorf("cannot download the ClickHouse engine: %w\n"+
		"Set npm_config_registry to an npm mirror, or run \"npm pack %s\" on another machine\n"+
		"and copy package/%s from that archive to %s", err, p, File, path)
}

func (p Package) download(ctx context.Context, path string, logger *slog.Logger) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	directory, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer directory.Close() // releases the lock
	// With the lock, no other process is downloading, so any unfinished file is left from a crash and can be deleted. If locks do not work,
	// as on some network file systems, each process downloads a copy of its own.
	if lock(ctx, directory, logger) == nil {
		abandoned, _ := fs.Glob(os.DirFS(directory.Name()), partialFiles)
		for _, name := range abandoned {
			_ = os.Remove(filepath.Join(directory.Name(), name))
		}
	}
	if _, err := os.Stat(path); err == nil || ctx.Err() != nil {
		return ctx.Err() // nil if the file exists, as when another process has downloaded it meanwhile
	}
	config, err := npmconfig.Load()
	if err != nil {
		return err
	}
	tarball, err := config.Tarball(p.Name, p.Version)
	if err != nil {
		return err
	}
	logger.InfoContext(ctx, "downloading the ClickHouse engine, once", "from", tarball.String(), "to", path)
	_, err = backoff.Retry(ctx, func() (any, error) { return nil, p.attempt(ctx, tarball, path, logger) },
		backoff.WithMaxTries(maxAttempts), backoff.WithMaxElapsedTime(0),
		backoff.WithNotify(func(err error, _ time.Duration) { logger.WarnContext(ctx, "retrying the download", "cause", err) }))
	if err != nil {
		return fmt.Errorf("%s: %w", tarball, backoff.LastError(err))
	}
	logger.InfoContext(ctx, "the ClickHouse engine is downloaded and verified")
	return nil
}

// lock locks a directory until it is closed. It polls, because a blocking Flock could not be cancelled by the context.
func lock(ctx context.Context, directory *os.File, logger *slog.Logger) error {
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if err := syscall.Flock(int(directory.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			return err
		}
		if attempt == 0 {
			logger.InfoContext(ctx, "waiting for another process that downloads the ClickHouse engine", "to", directory.Name())
		}
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

// attempt downloads once. Only a stalled or broken transfer and an overloaded registry are worth a retry. All other errors are marked as
// permanent, so that a user who is offline gets the error at once. After a stall, the cause of the context is the error.
func (p Package) attempt(ctx context.Context, tarball *npmconfig.Tarball, path string, logger *slog.Logger) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("no data for %s", stallTimeout)) })
	defer stall.Stop()
	response, err := tarball.Get(ctx)
	if err != nil {
		return cmp.Or(context.Cause(ctx), backoff.Permanent(err))
	}
	defer response.Body.Close()
	switch code := response.StatusCode; {
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return backoff.Permanent(fmt.Errorf("%s (check this registry's _authToken in ~/.npmrc)", response.Status))
	case code == http.StatusTooManyRequests, code >= 500:
		return errors.New(response.Status)
	case code != http.StatusOK:
		return backoff.Permanent(errors.New(response.Status))
	}
	body := &transfer{response: response, stall: stall, logger: logger, logged: time.Now()}
	if term.IsTerminal(int(os.Stderr.Fd())) {
		body.bar = progressbar.DefaultBytes(response.ContentLength, "ClickHouse engine")
		defer body.endBar()
	}
	err = p.save(body, path)
	// The HTTP client limits the size and the total time of a response. A retry would exceed them again.
	if errors.Is(body.err, httpguard.ErrTooLarge) || errors.Is(body.err, context.DeadlineExceeded) {
		return backoff.Permanent(body.err)
	}
	if err != nil && body.err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("the connection was lost: %w", body.err))
	}
	return backoff.Permanent(err) // nil if err is nil
}

// save unpacks the library while the tarball arrives, and gives it its name if the checksum is right.
func (p Package) save(tarball io.Reader, path string) error {
	file, err := os.CreateTemp(filepath.Dir(path), partialFiles)
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	hash := sha512.New()
	tarball = io.TeeReader(tarball, hash)
	if err := extract(file, tarball); err != nil {
		return fmt.Errorf("unpack %s: %w", File, err)
	}
	if _, err := io.Copy(io.Discard, tarball); err != nil { // The checksum also covers what follows the library.
		return err
	}
	if got := "sha512-" + base64.StdEncoding.EncodeToString(hash.Sum(nil)); got != p.Integrity {
		return fmt.Errorf("wrong checksum: got %s, want %s", got, p.Integrity)
	}
	if err := errors.Join(file.Chmod(0o755), file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}

func extract(library io.Writer, tarball io.Reader) error {
	unzipped, err := gzip.NewReader(tarball)
	if err != nil {
		return fmt.Errorf("the response is not an npm package (a login page?): %w", err)
	}
	files := tar.NewReader(io.LimitReader(unzipped, maxBytes))
	for {
		header, err := files.Next()
		if err != nil {
			return fmt.Errorf("not found in the package: %w", err)
		}
		if header.Name == "package/"+File && header.Size <= maxBytes {
			if _, err := io.Copy(library, files); err != nil {
				return fmt.Errorf("write its %d MiB: %w", header.Size>>20, err)
			}
			return nil
		}
	}
}

// transfer reads a response and shows its progress.
type transfer struct {
	response *http.Response
	stall    *time.Timer              // cancels the attempt; it runs only while a Read waits for data
	bar      *progressbar.ProgressBar // nil without a terminal
	logger   *slog.Logger
	logged   time.Time // when the progress was last logged
	bytes    int64
	err      error // tells a failure of the network from one of the content or the disk
}

func (t *transfer) Read(buffer []byte) (int, error) {
	t.stall.Reset(stallTimeout)
	n, err := t.response.Body.Read(buffer)
	t.stall.Stop()
	if err != nil && !errors.Is(err, io.EOF) {
		t.err = err
	}
	t.bytes += int64(n)
	if t.bar != nil {
		_ = t.bar.Add(n)
	} else if time.Since(t.logged) > 5*time.Second {
		t.logged = time.Now()
		progress := fmt.Sprint(t.bytes / 1e6)
		if total := t.response.ContentLength; total > 0 {
			progress += fmt.Sprint(" of ", total/1e6)
		}
		t.logger.Info("downloading the ClickHouse engine", "progress", progress+" MB")
	}
	return n, err
}

func (t *transfer) endBar() {
	if !t.bar.IsFinished() {
		_ = t.bar.Exit()
	}
}
