// Package porttest reserves ports for servers that a test starts in another process, or stops and starts again.
package porttest

import (
	"fmt"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// Reserve returns a loopback address that refuses connections until somebody listens on it. Until the test ends, Linux gives its
// port to nobody who asks for any free one, as the tests of other packages do all the time.
func Reserve(tb testing.TB) string {
	tb.Helper()
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	require.NoError(tb, err)
	syscall.CloseOnExec(socket)
	release := func() { _ = syscall.Close(socket) }
	if runtime.GOOS == "linux" {
		tb.Cleanup(release)
	} else {
		defer release() // other systems do not let a listener share the port
	}
	require.NoError(tb, syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	require.NoError(tb, syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	bound, err := syscall.Getsockname(socket)
	require.NoError(tb, err)
	return fmt.Sprint("127.0.0.1:", bound.(*syscall.SockaddrInet4).Port)
}
