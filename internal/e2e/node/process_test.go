//go:build linux

package node

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// patience bounds every wait that is not a promise of the product. An emulated node on a busy host is slow.
const patience = 5 * time.Minute

// start runs a server in dir, with its output in NAME.log, until stop is called or the test ends.
func start(t *testing.T, dir, name string, args ...string) (stop func()) {
	t.Helper()
	log := filepath.Join(dir, name+".log")
	server, err := process.Start(command(dir, args...), log)
	require.NoError(t, err)

	var stopped atomic.Bool
	var watching sync.WaitGroup
	watching.Go(func() {
		if err := server.Wait(); !stopped.Load() {
			t.Errorf("%s exited (%v); see %s", name, err, log)
		}
	})
	stop = func() {
		stopped.Store(true)
		server.Kill()
		watching.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// command returns a command that ignores the developer's own settings, and dies with the tests even if they are killed.
func command(dir string, args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "TMPDIR=" + dir, "CHDB_LIB_PATH=" + os.Getenv("CHDB_LIB_PATH")}
	// Linux shares the CPU by session, so a session of its own keeps a compiler next door from starving the process.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// output runs a command and returns its standard output. An error includes its standard error.
func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	return string(stdout), err
}

// debian returns the command line for a program of the guest's Debian release, whose libraries are newer than the host's.
func debian(program string, args ...string) []string {
	libraries := *toolsDir + "/debian/usr/lib/x86_64-linux-gnu"
	return slices.Concat([]string{libraries + "/ld-linux-x86-64.so.2", "--library-path", libraries, *toolsDir + "/debian/usr/bin/" + program}, args)
}

// inside returns the command line for a program that testdata/databases.sh has unpacked. Variables of the environment may come first.
func inside(args ...string) []string {
	return slices.Concat([]string{
		"/usr/bin/unshare", "--map-user=999", "--map-group=999", "--root=" + *databasesDir + "/root", "/usr/bin/env", "PATH=/usr/bin:/usr/sbin", "TMPDIR=/tmp",
	}, args)
}

var (
	firstPort = 23000 + rand.IntN(8000) // below the ports that outgoing connections could take meanwhile
	usedPorts atomic.Int32
)

func freePort() string {
	for {
		port := strconv.Itoa(firstPort + int(usedPorts.Add(1)))
		if listener, err := net.Listen("tcp", loopback(port)); err == nil {
			listener.Close()
			return port
		}
	}
}

func loopback(port string) string { return "127.0.0.1:" + port }

func writeFile(t *testing.T, dir, name, content string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(content)
}

// await polls until the condition holds. It gives up early if the test has failed, as it does when a server exits.
func await(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for begin := time.Now(); !condition(); time.Sleep(time.Second) {
		if t.Failed() || time.Since(begin) > patience {
			t.Fatalf("gave up after %s waiting until %s", time.Since(begin).Round(time.Second), what)
		}
	}
}

// measured logs a time, and fails the test if it is above the limit.
func measured(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	t.Logf("measured: %s: %.2f s", what, took.Seconds())
	require.LessOrEqual(t, took, limit, what)
}
