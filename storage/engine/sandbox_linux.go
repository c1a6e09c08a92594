//go:build !portable

package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file confines the engine, which is ClickHouse as a library in this process, so that a client's SQL cannot reach other files,
// programs or hosts. It uses two features of Linux that apply to single threads: Landlock restricts access to files, and seccomp forbids
// system calls. There are three stages:
//
//  1. newSandbox prepares the rules, and confines nothing yet. createRuleset lists the allowed files for Landlock, and denyCalls builds the
//     filter for seccomp. If the kernel lacks a feature, the engine runs without it, and sandbox.missing says so.
//  2. do runs each call of the engine on an idle confined thread. If there is none, it starts one.
//  3. confineThread applies the rules to that new thread. This cannot be undone, so the thread stays locked to its goroutine, and waits for
//     further calls.

// systemFiles are what the engine may read outside its directory: its CPU and memory limits, the time zone and random numbers.
var systemFiles = []string{
	"/sys/fs/cgroup", "/sys/devices/system/cpu", "/proc/cpuinfo", "/proc/meminfo", "/proc/self/cgroup", "/proc/self/statm",
	"/etc/localtime", "/usr/share/zoneinfo", "/dev/urandom", "/proc/sys/kernel/random/uuid",
}

// threadFiles are the files from which the engine reads a thread's statistics, several times for each query. If it cannot open them, the
// resulting exceptions make small queries a tenth slower. They are allowed thread by thread, because one rule for all threads would expose
// the environment and the memory of the process.
var threadFiles = []string{"/proc/thread-self/schedstat", "/proc/thread-self/stat", "/proc/thread-self/io"}

// sandbox runs functions on threads that the kernel confines: Landlock to one directory, seccomp to no sockets and no programs.
// Threads that the engine starts inherit both. The rest of the process is not affected, because Go never clones a locked thread.
//
// ClickHouse's own access control (grants) is not enough. The embedded engine ignores user_files_path and remote_url_allow_hosts, needs no
// grant for file(), hasColumnInTable() or disk(), and evaluates SQL in computed strings, which no check of a statement can see.
//
// Under Landlock, SQL can still tell whether a path exists, and open pipes that the process holds, such as a piped standard input.
type sandbox struct {
	ruleset int               // Landlock's; -1 if the kernel lacks it
	filter  []unix.SockFilter // seccomp's; nil if the kernel lacks it
	missing error             // what the kernel lacks
	idle    chan func()       // unbuffered; each confined thread without a task waits on it

	mu    sync.Mutex
	files []int // the files with a rule; they stay open, because a rule for a file in /proc ends when the kernel forgets the file
}

func newSandbox(config Config) (*sandbox, error) {
	s := &sandbox{ruleset: -1, idle: make(chan func())}
	// io_uring is denied because it could open sockets without seccomp seeing it. Sockets are allowed only for the shards of a test, which
	// have to connect to each other.
	denied := []uint32{unix.SYS_EXECVE, unix.SYS_EXECVEAT, unix.SYS_IO_URING_SETUP}
	if len(config.Shards) == 0 {
		denied = append(denied, unix.SYS_SOCKET)
	}
	// Test for seccomp without installing a filter: a kernel that supports filters rejects the nil pointer with EFAULT.
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, 0, 0, 0); errors.Is(err, unix.EFAULT) {
		s.filter = denyCalls(denied)
	} else {
		s.missing = errors.New("seccomp is not available, so SQL can connect to other hosts")
	}
	// Version 1 of Landlock forbids all renames between directories, which the engine needs.
	version, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 || version < 2 || config.NoLandlock {
		s.missing = errors.Join(s.missing, errors.New("this kernel lacks Landlock (Linux 5.19 or newer), so SQL can read and write this user's files"))
	} else if err := s.createRuleset(config.Directory, version); err != nil {
		s.close()
		return nil, fmt.Errorf("confine the engine to %s: %w", config.Directory, err)
	}
	return s, nil
}

// denyCalls returns a seccomp program that fails the given system calls.
func denyCalls(calls []uint32) []unix.SockFilter {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // load the call's number
	for _, call := range calls {
		// If the number is this call, return EACCES. Otherwise jump over that instruction (Jf: 1), to the next comparison.
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EACCES)})
	}
	return append(filter, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
}

func (s *sandbox) createRuleset(directory string, version uintptr) error {
	// Landlock denies the rights that a ruleset handles, except where a rule allows them. REFER is the highest bit of version 2, so this
	// mask has all its rights.
	all := unix.LandlockRulesetAttr{Handled_access_fs: unix.LANDLOCK_ACCESS_FS_REFER<<1 - 1}
	if version >= 3 {
		all.Handled_access_fs |= unix.LANDLOCK_ACCESS_FS_TRUNCATE
	}
	ruleset, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&all)), unsafe.Sizeof(all), 0)
	if errno != 0 {
		return errno
	}
	s.ruleset, s.files = int(ruleset), []int{int(ruleset)}
	code, err := loadedCode()
	if err != nil {
		return err
	}
	for _, path := range append(code, systemFiles...) {
		_ = s.allow(path, unix.LANDLOCK_ACCESS_FS_READ_FILE) // not every system has all of them
	}
	_ = s.allow("/usr/share/zoneinfo", unix.LANDLOCK_ACCESS_FS_READ_DIR) // searched if /etc/localtime is a copy
	return s.allow(directory, all.Handled_access_fs&^unix.LANDLOCK_ACCESS_FS_EXECUTE)
}

// loadedCode returns this program, its libraries and their debug symbols. The engine reads them for its stack traces, and aborts
// if one exists but cannot be opened.
func loadedCode() ([]string, error) {
	maps, err := os.ReadFile("/proc/self/maps")
	paths := []string{"/usr/lib/debug"}
	// Capture the path of each file that is mapped as executable.
	for _, match := range regexp.MustCompile(`(?m)^\S+ r.x[^/\n]*(/.*)`).FindAllStringSubmatch(string(maps), -1) {
		path := match[1]
		paths = append(paths, path, path+".debug", strings.TrimSuffix(path, filepath.Ext(path))+".debug")
	}
	return paths, err
}

// allow adds a Landlock rule that permits the access to a file, or to everything below a directory.
func (s *sandbox) allow(path string, access uint64) error {
	file, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.files = append(s.files, file)
	s.mu.Unlock()
	rule := unix.LandlockPathBeneathAttr{Allowed_access: access, Parent_fd: int32(file)}
	_, _, errno := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, uintptr(s.ruleset), unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0)
	if errno != 0 {
		return errno
	}
	return nil
}

// do calls a function on a confined thread, which it starts if none is idle.
func (s *sandbox) do(call func() error) error {
	done := make(chan error, 1)
	task := func() { done <- call() }
	select {
	case s.idle <- task:
	default:
		go func() {
			runtime.LockOSThread() // no other goroutine may ever run on a confined thread
			if unix.Gettid() == unix.Getpid() {
				// This goroutine has landed on the main thread. There the engine would need /proc/self/maps to find its stack, which the
				// sandbox forbids. Try again while holding this thread, so that the next goroutine gets another one.
				done <- s.do(call)
				runtime.UnlockOSThread()
				return
			}
			if err := s.confineThread(); err != nil {
				done <- fmt.Errorf("confine the engine: %w", err)
				return
			}
			task()
			s.work() // Keep the thread for later tasks. This never returns.
		}()
	}
	return <-done
}

func (s *sandbox) confineThread() error {
	// The kernel requires this before an unprivileged thread may use Landlock or seccomp.
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	if s.ruleset >= 0 {
		for _, path := range threadFiles {
			_ = s.allow(path, unix.LANDLOCK_ACCESS_FS_READ_FILE) // not every system has all of them
		}
		if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, uintptr(s.ruleset), 0, 0); errno != 0 {
			return errno
		}
	}
	if s.filter != nil {
		program := unix.SockFprog{Len: uint16(len(s.filter)), Filter: &s.filter[0]}
		if _, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program))); errno != 0 {
			return errno
		}
	}
	return nil
}

// close closes the ruleset and the files of its rules. No call of do may follow.
func (s *sandbox) close() {
	for _, file := range s.files {
		_ = unix.Close(file)
	}
}
