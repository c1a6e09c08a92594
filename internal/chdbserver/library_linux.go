package chdbserver

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
)

// Library returns the path of the engine: CHDB_LIB_PATH, the file beside the program, or where "make engine" puts it in the checkout
// that contains the program or that it was built from. The working directory plays no part.
func Library() (string, error) {
	if path := os.Getenv("CHDB_LIB_PATH"); path != "" {
		if _, err := os.Stat(path); err != nil {
			return "", fmt.Errorf("%w: %w", ErrNoLibrary, err)
		}
		return filepath.Abs(path)
	}
	program, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoLibrary, err)
	}
	beside := filepath.Join(filepath.Dir(program), "libchdb.so")
	if _, err := os.Stat(beside); err == nil {
		return checkOwners(beside, program)
	}
	_, source, _, _ := runtime.Caller(0) // relative after go build -trimpath
	for _, checkout := range []string{filepath.Dir(program), filepath.Join(program, "../.."), filepath.Join(source, "../../..")} {
		if _, err := os.Stat(filepath.Join(checkout, "internal/chdbserver")); err != nil || !filepath.IsAbs(checkout) {
			continue
		}
		found, _ := fs.Glob(os.DirFS(checkout), ".tools/chdb/*/node_modules/@chdb/lib-linux-*/libchdb.so")
		if len(found) > 0 {
			return checkOwners(filepath.Join(checkout, found[len(found)-1]), program)
		}
	}
	return "", ErrNoLibrary
}

// checkOwners resolves a path, and refuses it if a part belongs to anyone but root, this user or the program's owner. Another
// user could have recreated a checkout under /tmp.
func checkOwners(path, program string) (string, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrNoLibrary, err)
	}
	trusted := []uint32{0, uint32(os.Geteuid())}
	var stat syscall.Stat_t
	if syscall.Stat(program, &stat) == nil {
		trusted = append(trusted, stat.Uid)
	}
	for part := path; part != "/"; part = filepath.Dir(part) {
		if syscall.Lstat(part, &stat) != nil || !slices.Contains(trusted, stat.Uid) {
			return "", fmt.Errorf("%w: %s belongs to another user", ErrNoLibrary, part)
		}
	}
	return path, nil
}
