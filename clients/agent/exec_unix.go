//go:build unix

package agent

import (
	"os/exec"
	"syscall"
)

// ownGroup makes a program run in a process group of its own, and sends SIGTERM to that whole group when the command is cancelled. The
// returned function kills the processes that the program has left behind, so that none of them goes on changing a service during the next
// attempt.
func ownGroup(command *exec.Cmd) (end func()) {
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGTERM) }
	return func() {
		if command.Process != nil {
			_ = syscall.Kill(-command.Process.Pid, syscall.SIGKILL)
		}
	}
}
