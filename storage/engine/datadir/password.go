package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
)

// The engine is the embedded ClickHouse, which listens on a TCP port and needs a password. Other commands of the same user, such as
// `tidemark sql`, read that password from the data directory. They must send it only to the real engine. So the process that has claimed
// the directory and runs the engine locks the password's file, as a sign that the engine is still listening.

// maxPasswordBytes is how much of the password's file is read.
const maxPasswordBytes = 1 << 10

// PasswordFile returns the file with the engine's password. It is outside of the engine's directory, so SQL cannot read it, no backup
// has it, and a restore leaves it as it is.
func (d Dir) PasswordFile() string { return d.path("clickhouse-password") }

// Password returns the directory's password for the engine, and generates one if there is none. Only the owner can read its file. It also
// locks the file, so that PasswordFor gives the password to the owner's other processes.
func (c *Claim) Password() (string, error) {
	name := c.dir.PasswordFile()
	if info, err := os.Lstat(name); err == nil && !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file: remove it, or name it with --clickhouse-password-file", name)
	}
	file, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	password, err := ensurePassword(file)
	if err != nil {
		return "", errors.Join(err, file.Close())
	}
	awaitLock(file)
	c.password = file
	return password, nil
}

// ensurePassword returns the password in a file, and writes a new one if the file is empty, as it also is after a full disk.
func ensurePassword(file *os.File) (string, error) {
	if err := file.Chmod(0o600); err != nil { // A copy of the directory may have lost the mode.
		return "", err
	}
	password, err := readPassword(file)
	if err != nil || password != "" {
		return password, err
	}
	password = rand.Text()
	if _, err := file.WriteAt([]byte(password), 0); err != nil {
		return "", errors.Join(err, file.Truncate(0))
	}
	return password, file.Sync()
}

func readPassword(file *os.File) (string, error) {
	content, err := io.ReadAll(io.LimitReader(file, maxPasswordBytes+1))
	if len(content) > maxPasswordBytes {
		return "", fmt.Errorf("%s is larger than %d bytes: delete it to get a new password", file.Name(), maxPasswordBytes)
	}
	return strings.TrimRight(string(content), "\r\n"), err
}

// WithdrawPassword keeps PasswordFor from giving out the password. Call it before the engine stops listening, as anybody may listen at
// its address afterwards.
func (c *Claim) WithdrawPassword() {
	if c.password != nil {
		c.password.Close()
		c.password = nil
	}
}

// PasswordFor returns the directory's password if a connection leads to the engine that runs on this directory, and otherwise "".
//
// The file with the engine's address remains after a crash, and another user may listen at that address by now. So the address is trusted
// only while the password's file is locked. It is compared with the connection's peer, because a name such as localhost stands for several
// addresses.
func (d Dir) PasswordFor(peer net.Addr) string {
	file, err := os.Open(d.PasswordFile())
	if err != nil {
		return ""
	}
	defer file.Close()
	if !isLocked(file) || !reaches(peer.String(), d.Address()) {
		return ""
	}
	password, _ := readPassword(file) // After an error the login fails, with a message that says where the password is.
	return password
}

// reaches reports whether a connection to the address peer ends at the listener with the given address on this machine. A listener on all
// interfaces is accepted only for a loopback peer, because any other address may be another machine.
func reaches(peer, listener string) bool {
	to, peerErr := netip.ParseAddrPort(peer)
	at, listenerErr := netip.ParseAddrPort(listener)
	if peerErr != nil || listenerErr != nil || to.Port() != at.Port() {
		return false
	}
	switch at.Addr() {
	case netip.IPv6Unspecified(): // A listener on [::] accepts IPv4 connections too.
		return to.Addr().IsLoopback()
	case netip.IPv4Unspecified():
		return to.Addr().IsLoopback() && to.Addr().Is4()
	default:
		return to.Addr() == at.Addr()
	}
}
