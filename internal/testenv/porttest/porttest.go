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
	address, release, err := Bind()
	require.NoError(tb, err)
	tb.Cleanup(release)
	return address
}

// Bind is Reserve for a program that is no test. The port is reserved until release is called.
func Bind() (address string, release func(), err error) {
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return "", nil, err
	}
	syscall.CloseOnExec(socket)
	release = func() { _ = syscall.Close(socket) }
	address, err = bindFreePort(socket)
	if err != nil {
		release()
		return "", nil, err
	}
	if runtime.GOOS != "linux" {
		release() // Other systems do not let a listener share the port.
		return address, func() {}, nil
	}
	return address, release, nil
}

func bindFreePort(socket int) (address string, err error) {
	if err := syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return "", err
	}
	if err := syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return "", err
	}
	bound, err := syscall.Getsockname(socket)
	if err != nil {
		return "", err
	}
	return fmt.Sprint("127.0.0.1:", bound.(*syscall.SockaddrInet4).Port), nil
}
