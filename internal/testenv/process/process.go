// Package process runs programs in the background, for tests and benchmarks.
package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	// stopTimeout is how long Stop lets a program shut down.
	stopTimeout = 30 * time.Second
	// patience is how long a test waits for the output or the end of a program.
	patience = 2 * time.Minute
)

// Process is a program that has been started. Its methods may be called concurrently and after its end, except for AwaitNext.
type Process struct {
	command *exec.Cmd
	log     string
	exited  chan struct{} // closed when err is set
	err     error
	awaited int // how far AwaitNext has read the log
}

// Start starts a command. Its standard output and error are appended to the file log, unless the command directs them elsewhere.
func Start(command *exec.Cmd, log string) (*Process, error) {
	file, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if command.Stdout == nil {
		command.Stdout = file
	}
	if command.Stderr == nil {
		command.Stderr = file
	}
	if err := command.Start(); err != nil {
		return nil, err
	}
	p := &Process{command: command, log: log, exited: make(chan struct{})}
	go func() {
		p.err = command.Wait()
		close(p.exited)
	}()
	return p, nil
}

// StartInTest starts a command, and stops it when the test ends. If the test has failed, it logs the output.
func StartInTest(tb testing.TB, command *exec.Cmd) *Process {
	tb.Helper()
	p, err := Start(command, filepath.Join(tb.TempDir(), "log"))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		p.Stop()
		if tb.Failed() {
			tb.Logf("%s (%s):\n%s", p, command.ProcessState, p.Output())
		}
	})
	return p
}

// String returns the command line.
func (p *Process) String() string { return p.command.String() }

// PID returns the ID of the process.
func (p *Process) PID() int { return p.command.Process.Pid }

// Output returns what is in the log so far.
func (p *Process) Output() string {
	content, _ := os.ReadFile(p.log) // Start has created it.
	return string(content)
}

// Signal sends a signal, and does not wait for its effect.
func (p *Process) Signal(signal os.Signal) error { return p.command.Process.Signal(signal) }

// Wait waits for the end of the process, and returns the error of exec.Cmd.Wait.
func (p *Process) Wait() error {
	<-p.exited
	return p.err
}

// Stop sends SIGTERM and waits for the end of the process. It kills one that takes longer than 30 seconds.
func (p *Process) Stop() {
	_ = p.Signal(syscall.SIGTERM) // It may have ended already.
	select {
	case <-p.exited:
	case <-time.After(stopTimeout):
		p.Kill()
	}
}

// Kill sends SIGKILL and waits for the end of the process.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL) // It may have ended already.
	<-p.exited
}

// ExitCode waits until the process ends by itself. It fails the test after two minutes.
func (p *Process) ExitCode(tb testing.TB) int {
	tb.Helper()
	select {
	case <-p.exited:
	case <-time.After(patience):
		tb.Fatalf("%s does not exit", p)
	}
	return p.command.ProcessState.ExitCode()
}

// Await waits until the output contains a text, and returns p. It fails the test after two minutes, or if the process ends first.
func (p *Process) Await(tb testing.TB, text string) *Process {
	tb.Helper()
	p.awaitFrom(tb, 0, text)
	return p
}

// AwaitNext is like Await, for a text that follows the one of its previous call. It returns the output up to the end of the text.
func (p *Process) AwaitNext(tb testing.TB, text string) string {
	tb.Helper()
	output := p.awaitFrom(tb, p.awaited, text)
	p.awaited = len(output)
	return output
}

func (p *Process) awaitFrom(tb testing.TB, offset int, text string) string {
	tb.Helper()
	deadline := time.Now().Add(patience)
	for {
		hasEnded := p.hasEnded() // Ask before reading, or its last lines could be missed.
		output := p.Output()
		if i := strings.Index(output[offset:], text); i >= 0 {
			return output[:offset+i+len(text)]
		}
		if hasEnded || time.Now().After(deadline) {
			tb.Fatalf("%s has not printed %q", p, text)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (p *Process) hasEnded() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}
