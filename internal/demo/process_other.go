//go:build !linux

package demo

import "syscall"

// diesWithParent returns no attributes. On Linux, it has the kernel kill a child process when the demo ends.
func diesWithParent() *syscall.SysProcAttr { return nil }
