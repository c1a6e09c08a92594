package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/tidemark-project/tidemark/internal/testenv/process"
)

// inheritedEnv returns the few variables that programs get from the caller. Others, such as GOGC, would change their cost.
func inheritedEnv(more ...string) []string {
	names := append([]string{"PATH", "HOME", "TMPDIR", "XDG_RUNTIME_DIR"}, more...)
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains(names, name)
	})
}

// startProcess runs a program that logs into a directory of its own.
func startProcess(directory string, env []string, args ...string) (*process.Process, error) {
	command, output := exec.Command(args[0], args[1:]...), filepath.Join(directory, "output.log")
	command.Env, command.SysProcAttr = env, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p, err := process.Start(command, output)
	if err != nil {
		return nil, err
	}
	log.Printf("%s has the PID %d, and logs to %s", args[0], p.PID(), output)
	return p, nil
}

// stopProcess kills a process. After a failure, it prints the end of the log.
func stopProcess(p *process.Process, failure error) {
	p.Kill()
	if failure != nil {
		output := p.Output()
		log.Printf("the log of %s ends with:\n%s", p, output[max(0, len(output)-3000):])
	}
}

func get(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %s", url, response.Status)
	}
	return io.ReadAll(response.Body)
}

// metricsText is what a process serves at /metrics.
type metricsText string

func readMetrics(ctx context.Context, address string) (metricsText, error) {
	text, err := get(ctx, "http://"+address+"/metrics")
	return metricsText(text), err
}

// sum adds up the series of a metric whose labels contain all of some texts.
func (m metricsText) sum(metric string, labels ...string) (total float64) {
	for line := range strings.Lines(string(m)) {
		end := strings.IndexAny(line, "{ ")
		if end < 0 || line[:end] != metric {
			continue
		}
		if !slices.ContainsFunc(labels, func(label string) bool { return !strings.Contains(line, label) }) {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndex(line, " "):]), 64)
			total += value
		}
	}
	return total
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// await repeats a check until it succeeds, and returns its last error if that takes too long.
func await(ctx context.Context, patience time.Duration, check func() error) error {
	deadline := time.Now().Add(patience)
	for {
		err := check()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %s: %w", patience, err)
		}
		if err := sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
}
