package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv"
	"github.com/tidemark-project/tidemark/internal/testenv/doctest"
	"github.com/tidemark-project/tidemark/storage/engine/libchdb"
)

func TestArchiveIgnoresDirectoryTimeAndUmask(t *testing.T) {
	var archives [2]bytes.Buffer
	for i, mode := range []os.FileMode{0o700, 0o775} {
		path := filepath.Join(t.TempDir(), "tidemark")
		require.NoError(t, os.WriteFile(path, []byte("program"), mode))
		require.NoError(t, os.Chtimes(path, time.Time{}, time.Unix(int64(i), 0)))
		require.NoError(t, run(&archives[i], []string{"archive", path}))
	}
	require.Equal(t, archives[0].Bytes(), archives[1].Bytes())
}

// offline points npm at a port where nothing listens.
const offline = "env npm_config_@chdb:registry=http://127.0.0.1:1 npm_config_noproxy=127.0.0.1 "

// user has an empty home, and only the variables that this machine needs to reach its registries.
type user struct {
	home string
	env  []string
}

func newUser(t *testing.T) *user {
	t.Helper()
	testenv.Only(t, "dist")
	u := &user{home: filepath.Join(t.TempDir(), "a home")}
	require.NoError(t, os.Mkdir(u.home, 0o700))
	kept := regexp.MustCompile(`(?i)^(PATH=|SSL_CERT_|NODE_EXTRA_CA_CERTS=|npm_config_|\w+_proxy=)`)
	u.env = append(slices.DeleteFunc(os.Environ(), func(variable string) bool { return !kept.MatchString(variable) }),
		"HOME="+u.home, "npm_config_userconfig="+cmp.Or(os.Getenv("NPM_CONFIG_USERCONFIG"), os.Getenv("HOME")+"/.npmrc"))
	return u
}

// run runs a shell script, which must succeed.
func (u *user) run(t *testing.T, script string, args ...string) (stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	command := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", script, "sh"}, args...)...)
	command.Dir, command.Env, command.Stdout, command.Stderr = u.home, u.env, &out, &errs
	require.NoError(t, command.Run(), "%s\n%s%s", script, &out, &errs)
	return out.String(), errs.String()
}

// demo runs the demo to its end, and returns its standard error.
func (u *user) demo(t *testing.T, command string) string {
	t.Helper()
	stdout, stderr := u.run(t, command+" --once --json --timeout 10m")
	var result struct{ Reasons []string }
	require.NoError(t, json.Unmarshal([]byte(stdout), &result), stdout)
	require.Contains(t, result.Reasons, "REFUSED_FOR_MEMORY")
	return stderr
}

func TestArchiveRunsOfflineWhereverItIsUnpacked(t *testing.T) {
	u, version := newUser(t), os.Getenv("TIDEMARK_DIST_VERSION")
	name := "tidemark_" + version + "_" + libchdb.Host + ".tar.gz"
	sum := sha256.Sum256([]byte(doctest.Read(t, "dist/"+name)))
	require.Contains(t, doctest.Read(t, "dist/tidemark_"+version+"_checksums.txt"), fmt.Sprintf("%x  %s\n", sum, name))

	files, _ := u.run(t, `mkdir opt bin; tar -xzf "$1" -C opt; ln -s ../opt/tidemark bin; ls opt`, doctest.Path("dist/"+name))
	want := []string{"tidemark", "libchdb.so", "LICENSE", "THIRD_PARTY_LICENSES", "README.md", "CHANGELOG.md", "docs", "deploy"}
	require.ElementsMatch(t, want, strings.Fields(files))
	for _, directory := range []string{"docs", "deploy/helm/tidemark"} {
		u.run(t, `diff -r "$1" "opt/$2"`, doctest.Path(directory), directory)
	}
	for _, component := range []string{"Go: google.golang.org/grpc", "the standard library", "libchdb.so: zstd", "svelte", "uPlot"} {
		u.run(t, `grep -q "$1" opt/THIRD_PARTY_LICENSES`, component)
	}
	printed, _ := u.run(t, "bin/tidemark --version")
	require.Equal(t, "tidemark "+version+"\n", printed)
	u.demo(t, offline+"bin/tidemark demo")

	printed, failure := u.run(t, `echo broken >opt/libchdb.so; ! TMPDIR="$HOME" bin/tidemark demo --once`)
	require.Contains(t, printed, "set CHDB_LIB_PATH to a working libchdb.so")
	require.Contains(t, failure, "it keeps exiting")
}

func TestGoInstallKnowsItsVersionAndDownloadsTheEngineOnce(t *testing.T) {
	u := newUser(t)
	// To save minutes, dependencies come from this machine's module cache and compiled packages from the release build.
	settings, err := exec.Command("go", "env", "GOCACHE", "GOMODCACHE", "GOPROXY").Output()
	require.NoError(t, err)
	u.run(t, `
		git config --global user.name test
		git config --global user.email test@example.com
		git config --global protocol.https.allow never
		git config --global "url.file://$1.insteadOf" https://github.com/tidemark-project/tidemark
		git init -q --bare "$1"
		git -C "$2" --git-dir "$1" --work-tree . add --all
		git -C "$2" --git-dir "$1" --work-tree . commit -qm release
		git --git-dir "$1" tag v0.99.0
		export GOCACHE="$3" GOPROXY="file://$4/cache/download,$5" GOPRIVATE=github.com/tidemark-project GOSUMDB=off CGO_ENABLED=0
		go install -trimpath -modcacherw github.com/tidemark-project/tidemark/cmd/tidemark@latest`,
		append([]string{t.TempDir(), doctest.Path(".")}, strings.Split(string(settings), "\n")...)...)
	printed, _ := u.run(t, "go/bin/tidemark --version")
	require.Equal(t, "tidemark v0.99.0\n", printed)

	for _, command := range []string{"demo", "up", "clickhouse"} {
		printed, failure := u.run(t, "! "+offline+"go/bin/tidemark "+command)
		require.Empty(t, printed)
		require.Regexp(t, `(?s)connection refused.*npm pack.*CHDB_LIB_PATH.*--clickhouse-addr`, failure)
		require.NotContains(t, failure, "retrying")
	}
	_, failure := u.run(t, "unset HOME; ! "+offline+"go/bin/tidemark demo")
	require.Contains(t, failure, "no cache directory")

	require.Contains(t, u.demo(t, "go/bin/tidemark demo --fleet 30"), "downloaded and verified")
	require.NotContains(t, u.demo(t, offline+"go/bin/tidemark demo --fleet 30"), "download")
}
