// Package helmchart renders charts with Helm's own template engine, from files in memory.
//
// A template is a program, and Go can neither stop one nor bound its memory. So templates run in a second process of this executable,
// which ends itself at a limit. They have no function that reads a file, the environment, a cluster or the network.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package helmchart

import (
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// Request is a release of a chart.
type Request struct {
	Name, Namespace string
	Files           []File   // with those of its subcharts below charts/
	Layers          []Layer  // the values, of which the later ones win
	KubeVersion     string   // empty if it is unknown
	APIVersions     []string // beyond those of Kubernetes
	// HiddenPrefix marks keys that the caller has added to the values, to trace where values come from. Keys with this prefix are in
	// Result.Values, but neither templates nor schemas see them.
	HiddenPrefix string
}

// File is a file of a chart, or the output of a template.
type File struct {
	Name    string
	Content []byte
}

// Layer has values in one of the forms that Helm's flags --values, --set and --set-string take.
type Layer struct{ YAML, Set, SetString string }

// Result is what a release deploys.
type Result struct {
	Manifests []File // sorted
	Values    []byte // in JSON, with all defaults
	// Missing lists the subcharts that are enabled, but are not among the files. Each is given by its path in the values, such as [backend
	// redis] for the subchart redis of the subchart backend.
	Missing [][]string
	// Violations are the values that a values.schema.json refuses.
	Violations []string

	// Failure says why the chart cannot be rendered, and IsPastLimit that the cause is its time or memory.
	Failure     string
	IsPastLimit bool
}

// maxCachedBytes bounds the results that a Renderer remembers.
const maxCachedBytes = 32 << 20

// Renderer renders one release at a time. Its zero value is ready for use, and starts its process when that is first needed.
type Renderer struct {
	process  *exec.Cmd
	requests *gob.Encoder
	results  *gob.Decoder

	cache       map[[sha256.Size]byte]*Result
	cachedBytes int
}

// Render renders a release. The result is cached, so the caller must not change it. A fault of the chart is no error, but is described in
// Result.Failure.
func (r *Renderer) Render(ctx context.Context, q *Request) (*Result, error) {
	hash := sha256.New()
	if err := gob.NewEncoder(hash).Encode(q); err != nil {
		return nil, err
	}
	key := [sha256.Size]byte(hash.Sum(nil))
	if result, ok := r.cache[key]; ok {
		return result, nil
	}
	result, err := r.exchange(ctx, q)
	if err != nil {
		return nil, err
	}
	if r.cache == nil || r.cachedBytes > maxCachedBytes {
		r.cache, r.cachedBytes = map[[sha256.Size]byte]*Result{}, 0
	}
	r.cache[key] = result
	r.cachedBytes += result.size()
	return result, nil
}

func (r *Result) size() int {
	size := len(r.Values)
	for _, manifest := range r.Manifests {
		size += len(manifest.Content)
	}
	return size
}

// exchange sends a request to the second process, and waits for the result.
func (r *Renderer) exchange(ctx context.Context, q *Request) (*Result, error) {
	if r.process == nil {
		if err := r.start(); err != nil {
			return nil, fmt.Errorf("start the process that renders charts: %w", err)
		}
	}
	process := r.process
	stop := context.AfterFunc(ctx, func() { _ = process.Process.Kill() })
	defer stop()
	result := &Result{}
	if r.requests.Encode(q) == nil && r.results.Decode(result) == nil {
		return result, nil
	}
	// The process has ended: it has reached a limit, its stack has overflowed, or ctx has ended. The next request starts a new one.
	r.Close()
	failure := fmt.Sprintf("its templates recurse without end, or take more than %d MiB of memory", maxMemory>>20)
	if process.ProcessState.ExitCode() == exitOutOfTime {
		failure = fmt.Sprintf("its templates run for more than %.0f seconds", maxCPUTime.Seconds())
	}
	return &Result{Failure: failure, IsPastLimit: true}, ctx.Err()
}

func (r *Renderer) start() error {
	executable, err := os.Executable()
	if err != nil {
		return err
	}
	process := exec.Command(executable)
	process.Env = []string{workerVariable + "=true", "GOMAXPROCS=2"} // One thread renders, and the other watches it.
	in, inErr := process.StdinPipe()
	out, outErr := process.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return err
	}
	if err := process.Start(); err != nil {
		return err
	}
	r.process, r.requests, r.results = process, gob.NewEncoder(in), gob.NewDecoder(out)
	return nil
}

// Close ends the process, if there is one.
func (r *Renderer) Close() {
	if r.process == nil {
		return
	}
	_ = r.process.Process.Kill() // It may have ended itself.
	_ = r.process.Wait()
	r.process = nil
}
