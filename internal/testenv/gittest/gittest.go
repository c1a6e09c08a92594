// Package gittest makes Git repositories for tests.
package gittest

import (
	"crypto/sha1"
	"encoding/binary"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
)

// Run runs the real git in a directory, without the user's configuration, and returns what it prints.
func Run(tb testing.TB, directory string, arguments ...string) string {
	tb.Helper()
	_, missing := exec.LookPath("git")
	testenv.Require(tb, missing)
	settings := []string{"-C", directory, "-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "protocol.file.allow=always"}
	command := exec.CommandContext(tb.Context(), "git", append(settings, arguments...)...)
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=true"} // A hook's variables would name another repository.
	output, err := command.CombinedOutput()
	require.NoError(tb, err, "git %v: %s", arguments, output)
	return string(output)
}

// AddAll puts the files and links below a directory into its index, except those that are named. It starts no process, so that quick
// tests can use it, and it stores no objects.
func AddAll(t require.TestingT, top string, except ...string) {
	var names []string
	require.NoError(t, fs.WalkDir(os.DirFS(top), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && entry.Name() == ".git":
			return fs.SkipDir
		case !entry.IsDir() && !slices.Contains(except, name):
			names = append(names, name)
		}
		return nil
	}))
	require.NoError(t, os.MkdirAll(filepath.Join(top, ".git"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(top, ".git", "index"), Index(names...), 0o644))
}

// Index returns an index of version 2 that has some paths.
func Index(names ...string) []byte {
	index := binary.BigEndian.AppendUint32([]byte("DIRC\x00\x00\x00\x02"), uint32(len(names)))
	for _, name := range slices.Sorted(slices.Values(names)) {
		entry := binary.BigEndian.AppendUint16(make([]byte, 60), uint16(min(len(name), 0xfff)))
		binary.BigEndian.PutUint32(entry[24:], 0o100644)
		entry = append(entry, name...)
		index = append(append(index, entry...), make([]byte, 8-len(entry)%8)...)
	}
	sum := sha1.Sum(index)
	return append(index, sum[:]...)
}
