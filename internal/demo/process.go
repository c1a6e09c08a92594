package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// process is a command of this program that the demo runs in a process of its own, and starts again whenever that ends.
type process struct {
	name  string
	pid   atomic.Int64
	exits atomic.Int64
	stop  context.CancelFunc
	done  chan struct{}
}

// start runs a command until the demo ends.
func (d *demo) start(name string, args ...string) *process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{name: name, stop: cancel, done: make(chan struct{})}
	d.processes = append(d.processes, p)
	go func() {
		defer close(p.done)
		runtime.LockOSThread() // the process is killed when this thread ends, so a demo that is killed leaves none behind
		for ctx.Err() == nil {
			err := d.runOnce(ctx, p, args)
			if ctx.Err() != nil {
				return
			}
			d.say(red, "✗ %s has exited (%v), restarting in 3 s: %s", name, err, d.lastLogLine(name))
			p.exits.Add(1)
			pause(ctx, 3*time.Second)
		}
	}()
	return p
}

func (d *demo) runOnce(ctx context.Context, p *process, args []string) error {
	log, err := os.OpenFile(d.logFile(p.name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.CommandContext(ctx, d.executable, args...)
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	command.WaitDelay = 20 * time.Second // then it is killed
	command.SysProcAttr = diesWithParent()
	command.Stdout, command.Stderr = log, log
	command.Env = d.environment()
	if err := command.Start(); err != nil {
		return err
	}
	p.pid.Store(int64(command.Process.Pid))
	d.say(dim, "● started %s, process %d", p.name, command.Process.Pid)
	return command.Wait()
}

// environment leaves out what the user has set for commands of his own.
func (d *demo) environment() []string {
	kept := slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "TIDEMARK_") })
	// On macOS, only HOME says where the config file is.
	return append(kept, "XDG_CONFIG_HOME="+d.directory, "HOME="+d.directory, "CHDB_LIB_PATH="+d.library)
}

func (d *demo) logFile(name string) string { return filepath.Join(d.directory, name+".log") }

func (d *demo) lastLogLine(name string) string {
	content, _ := os.ReadFile(d.logFile(name))
	lines := bytes.Split(bytes.TrimSpace(content), []byte("\n"))
	return string(lines[len(lines)-1])
}

func (d *demo) pid(name string) int64 {
	i := slices.IndexFunc(d.processes, func(p *process) bool { return p.name == name })
	return d.processes[i].pid.Load()
}

// stopAll stops the processes, the latest first.
func (d *demo) stopAll() {
	for _, p := range slices.Backward(d.processes) {
		p.stop()
		<-p.done
		d.say(dim, "○ stopped %s", p.name)
	}
}

// chooseAddresses takes the default ports where they are free, and otherwise any.
func (d *demo) chooseAddresses() error {
	for port, address := range map[string]*string{"9000": &d.clickhouseAddress, "8433": &d.serverAddress, "8434": &d.httpAddress} {
		if d.FreePorts || d.Once {
			port = "0"
		}
		listener, err := net.Listen("tcp", "localhost:"+port)
		if err != nil {
			listener, err = net.Listen("tcp", "localhost:0")
		}
		if err != nil {
			return fmt.Errorf("find a free port: %w", err)
		}
		*address = listener.Addr().String()
		if err := errors.Join(reserve(listener), listener.Close()); err != nil {
			return fmt.Errorf("reserve %s: %w", *address, err)
		}
	}
	return nil
}

// reserve leaves a connection in TIME_WAIT. For a minute the port is then only given to a process that asks for it by number.
func reserve(listener net.Listener) error {
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		return err
	}
	defer client.Close()
	server, err := listener.Accept()
	if err != nil {
		return err
	}
	return server.Close()
}
