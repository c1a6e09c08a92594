package demo

import "syscall"

// diesWithParent returns attributes with which a child process is killed when the thread that has started it ends. The child also gets a
// process group of its own, so that Ctrl-C reaches only the demo.
func diesWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
