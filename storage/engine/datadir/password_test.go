package datadir_test

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/tidemark-project/tidemark/storage/engine/datadir"
)

func claim(t *testing.T, dir datadir.Dir) *datadir.Claim {
	t.Helper()
	claimed, err := dir.Claim()
	require.NoError(t, err)
	t.Cleanup(claimed.Release)
	return claimed
}

func passwordFor(dir datadir.Dir, peer string) string {
	return dir.PasswordFor(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(peer)))
}

func TestPasswordGoesOnlyToTheAnnouncedAddress(t *testing.T) {
	dir := datadir.Dir(t.TempDir())
	running := claim(t, dir)
	password, err := running.Password()
	require.NoError(t, err)
	require.Empty(t, passwordFor(dir, "127.0.0.1:9000"), "nothing is announced yet")
	for _, test := range []struct{ announced, peer, want string }{
		{"127.0.0.1:9000", "127.0.0.1:9000", password},
		{"127.0.0.1:9000", "127.0.0.1:9001", ""},
		{"127.0.0.1:9000", "[::1]:9000", ""},
		{"127.0.0.1:9000", "192.0.2.1:9000", ""},
		{"[::]:9000", "127.0.0.1:9000", password},
		{"[::]:9000", "[::1]:9000", password},
		{"[::]:9000", "192.0.2.1:9000", ""},
		{"0.0.0.0:9000", "127.0.0.1:9000", password},
		{"0.0.0.0:9000", "[::1]:9000", ""},
	} {
		running.Announce(test.announced)
		require.Equal(t, test.want, passwordFor(dir, test.peer), "%+v", test)
	}

	running.WithdrawPassword() // A crash also leaves the address, and ends the lock.
	require.Empty(t, passwordFor(dir, "127.0.0.1:9000"))
}

func TestPasswordIsKeptAndOnlyItsOwnerCanReadIt(t *testing.T) {
	for content, want := range map[string]string{"": `^\w{26}$`, "\n": `^\w{26}$`, "mine\n": "^mine$"} {
		dir := datadir.Dir(t.TempDir())
		require.NoError(t, os.WriteFile(dir.PasswordFile(), []byte(content), 0o600))
		require.NoError(t, os.Chmod(dir.PasswordFile(), 0o644))
		first := claim(t, dir)
		password, err := first.Password()
		require.NoError(t, err)
		require.Regexp(t, want, password)
		info, err := os.Stat(dir.PasswordFile())
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode().Perm())
		first.Release()

		again, err := claim(t, dir).Password()
		require.NoError(t, err)
		require.Equal(t, password, again)
	}
}

func TestUnfitPasswordFileIsRefused(t *testing.T) {
	dir := datadir.Dir(t.TempDir())
	running := claim(t, dir)
	require.NoError(t, os.WriteFile(dir.PasswordFile(), []byte(strings.Repeat("x", 2000)), 0o600))
	_, err := running.Password()
	require.ErrorContains(t, err, "larger than")

	require.NoError(t, os.Remove(dir.PasswordFile()))
	require.NoError(t, os.Symlink(filepath.Join(t.TempDir(), "elsewhere"), dir.PasswordFile()))
	_, err = running.Password()
	require.ErrorContains(t, err, "not a regular file")
}
