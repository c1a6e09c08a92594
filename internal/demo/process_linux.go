package demo

import "syscall"

// diesWithParent has a process killed with the thread that starts it, and keeps Ctrl-C away from it.
func diesWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
