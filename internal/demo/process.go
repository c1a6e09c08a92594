package demo

import (
	"bytes"
	"context"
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

	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
)

// process is a command of this program that the demo runs in a process of its own, and starts again whenever that ends.
type process struct {
	name  string
	pid   atomic.Int64
	exits atomic.Int64 // how often it has ended without being stopped
	stop  context.CancelFunc
	done  chan struct{}
}

// start runs this program with some arguments in the background, and restarts it whenever it exits, until stopAll is called.
func (d *demo) start(name string, args ...string) *process {
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{name: name, stop: cancel, done: make(chan struct{})}
	d.processes = append(d.processes, p)
	go func() {
		defer close(p.done)
		// On Linux, diesWithParent has the kernel kill the child when the thread that started it ends, so a demo that is killed leaves no
		// process behind. Locking the thread keeps Go from ending it earlier.
		runtime.LockOSThread()
		for ctx.Err() == nil {
			err := d.runOnce(ctx, p, args)
			if ctx.Err() != nil {
				return
			}
			d.say(red, "✗ %s has exited (%v), restarting in 3 s: %s", name, err, d.lastLogLine(name))
			p.exits.Add(1)
			ctxtime.Sleep(ctx, 3*time.Second)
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

// environment returns the environment of the child processes. It hides the user's TIDEMARK_ variables and config file, which are meant for
// the user's own server.
func (d *demo) environment() []string {
	kept := slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "TIDEMARK_") })
	// The config file is looked for under XDG_CONFIG_HOME, or on macOS under HOME, so both point to the demo's directory. The new HOME also
	// hides the cache with the library of the embedded ClickHouse, so CHDB_LIB_PATH names that library.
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

// chooseAddresses decides where the server, the console and ClickHouse will listen. An address that the user has given in a flag is used as
// it is. Otherwise the default port is used if it is free, or else any free port.
func (d *demo) chooseAddresses() error {
	type endpoint struct {
		flag, asked, defaultPort string
		address                  *string
	}
	endpoints := []endpoint{
		{"--listen", d.Listen, "8433", &d.serverAddress},
		{"--http-listen", d.HTTPListen, "8434", &d.httpAddress},
		{"--clickhouse-listen", d.ClickHouseListen, "9000", &d.clickhouseAddress},
	}
	// Endpoints with a flag go first, because a flag may name the default port of another endpoint. The descending order puts empty strings
	// last.
	slices.SortStableFunc(endpoints, func(a, b endpoint) int { return strings.Compare(b.asked, a.asked) })
	for _, e := range endpoints {
		listener, err := d.listen(e.asked, e.defaultPort)
		if err != nil {
			return fmt.Errorf("%s: %w", e.flag, err)
		}
		defer listener.Close() // It stays open until all are chosen, so that no two get the same port.
		*e.address = listener.Addr().String()
		if err := reserve(listener); err != nil {
			return fmt.Errorf("reserve %s: %w", *e.address, err)
		}
	}
	return nil
}

// listen listens on the address that the user has asked for. If that is empty, it tries the default port, and then takes any free one.
func (d *demo) listen(asked, defaultPort string) (net.Listener, error) {
	if asked != "" {
		host, _, _ := net.SplitHostPort(asked)
		if host != "localhost" && !net.ParseIP(host).IsLoopback() {
			return nil, fmt.Errorf("%.80q is not a loopback address with a port: write one such as localhost:%s", asked, defaultPort)
		}
		return net.Listen("tcp", asked)
	}
	if !d.FreePorts && !d.Once {
		if listener, err := net.Listen("tcp", "localhost:"+defaultPort); err == nil {
			return listener, nil
		}
	}
	return net.Listen("tcp", "localhost:0")
}

// reserve keeps a port free between the closing of the listener and the start of the child process. It leaves a connection in TIME_WAIT, so
// that for a minute the kernel gives the port only to a process that asks for it by number.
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
