//go:build linux || darwin

package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"github.com/ebitengine/purego"

	"github.com/tidemark-project/tidemark/storage/engine/libchdb"
)

// The engine is ClickHouse as a shared library, libchdb.so, which its makers publish as an npm package. This file finds it on disk.

var errNotDownloaded = fmt.Errorf(`%w: run "make engine" in the checkout, or set CHDB_LIB_PATH to the path of libchdb.so`, ErrNoLibrary)

// Install downloads the engine into the user's cache, unless [Library] finds it.
func Install(ctx context.Context, logger *slog.Logger) error {
	if _, err := Library(); !errors.Is(err, errNotDownloaded) {
		return err
	}
	engine, err := hostPackage()
	if err != nil {
		return err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return fmt.Errorf("there is no cache directory to download the ClickHouse engine to (%w): set HOME\n%s", err, alternatives)
	}
	if err := engine.Download(ctx, cachePath(cache, engine), logger); err != nil {
		return fmt.Errorf("%w\n%s", err, alternatives)
	}
	return nil
}

// alternatives ends the errors about a failed download.
const alternatives = "Or set CHDB_LIB_PATH to a copy of libchdb.so, or " + useOwnServer + "."

// Library returns the path of the engine. That is the first of CHDB_LIB_PATH, the file beside the program, the one that "make engine" has
// put in the program's checkout, and the one in the user's cache. The working directory is not searched, because loading a library runs its
// code.
func Library() (string, error) {
	if path := os.Getenv("CHDB_LIB_PATH"); path != "" {
		if _, err := os.Stat(path); err != nil {
			return "", fmt.Errorf("%w: %w: set CHDB_LIB_PATH to the path of libchdb.so, or unset it", ErrNoLibrary, err)
		}
		return filepath.Abs(path)
	}
	engine, err := hostPackage()
	if err != nil {
		return "", err
	}
	program, err := os.Executable()
	if err == nil {
		program, err = filepath.EvalSymlinks(program) // macOS does not resolve links
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoLibrary, err)
	}
	directory := filepath.Dir(program)
	if path := filepath.Join(directory, libchdb.File); exists(path) {
		return checkOwners(path, directory, program)
	}
	// Look for a checkout of Tidemark's repository. The program may be at its top, or one level below, as in bin/. With "go run" or
	// "go test" it is elsewhere, and the path of this source file leads to the checkout. After go build -trimpath, that path is relative
	// and is skipped.
	_, source, _, _ := runtime.Caller(0)
	for _, checkout := range []string{directory, filepath.Dir(directory), filepath.Join(source, "../../..")} {
		if !filepath.IsAbs(checkout) || !exists(filepath.Join(checkout, "storage/engine")) {
			continue
		}
		if path, err := filepath.EvalSymlinks(filepath.Join(checkout, ".tools/chdb", engine.Version, "node_modules", engine.Name, libchdb.File)); err == nil {
			return checkOwners(path, "/", program)
		}
	}
	if cache, err := os.UserCacheDir(); err == nil && exists(cachePath(cache, engine)) {
		return checkOwners(cachePath(cache, engine), filepath.Dir(cache), program)
	}
	return "", errNotDownloaded
}

// hostPackage returns the engine's package, or the reason why none runs on this system.
func hostPackage() (libchdb.Package, error) {
	engine, err := libchdb.For(libchdb.Host)
	// Only glibc has this symbol.
	if _, missing := purego.Dlsym(purego.RTLD_DEFAULT, "gnu_get_libc_version"); missing != nil && runtime.GOOS == "linux" {
		err = errors.New("it needs glibc, but this system has another C library, such as Alpine's musl")
	}
	if err != nil {
		return engine, fmt.Errorf("%w: %w: %s", ErrNoLibrary, err, useOwnServer)
	}
	return engine, nil
}

func cachePath(cache string, engine libchdb.Package) string {
	return filepath.Join(cache, "tidemark", "chdb-"+engine.Version+"-"+libchdb.Host, libchdb.File)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// checkOwners returns the absolute path of a library. It fails if the file, or one of its parent directories below the directory top,
// belongs to anyone but root, this user or the program's owner. Another user could have put a library in a shared directory such as /tmp.
func checkOwners(path, top, program string) (string, error) {
	trusted := []uint32{0, uint32(os.Geteuid())}
	var stat syscall.Stat_t
	if syscall.Stat(program, &stat) == nil {
		trusted = append(trusted, stat.Uid)
	}
	for part := path; len(part) > len(top); part = filepath.Dir(part) {
		if syscall.Lstat(part, &stat) != nil || !slices.Contains(trusted, stat.Uid) {
			return "", fmt.Errorf("%w: %s belongs to another user: if you trust them, set CHDB_LIB_PATH=%s", ErrNoLibrary, part, path)
		}
	}
	return filepath.Abs(path)
}
