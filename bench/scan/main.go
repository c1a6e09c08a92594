// Command scan measures what `tidemark scan` costs a real Prometheus, in turn with a release.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
)

// cost is that of one scan.
type cost struct {
	PrometheusCPUSeconds float64 `json:"prometheus_cpu_s"`
	Queries              float64 `json:"queries"`
	Seconds              float64 `json:"seconds"`
	PageBytes            int     `json:"page_bytes"`
}

type result struct {
	Workloads      int     `json:"workloads"`
	Build          cost    `json:"build"`
	Release        cost    `json:"release"`
	CPUOverRelease float64 `json:"prometheus_cpu_over_release"`
}

func main() {
	var (
		build     = flag.String("tidemark", "", "the program")
		release   = flag.String("release", "", "the program of a release")
		workloads = flag.Int("workloads", 300, "the size of the cluster")
		address   = flag.String("listen", "127.0.0.1:19090", "where Prometheus listens")
		out       = flag.String("out", "", "a file for the result")
		page      = flag.String("page", "", "a file for the program's report")
	)
	flag.Parse()
	r := result{Workloads: *workloads}
	err := r.measure(context.Background(), *address, *build, *release, *page)
	if err == nil {
		fmt.Printf("%+v\n", r)
		err = testbed.Save(*out, r)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func (r *result) measure(ctx context.Context, address, build, release, pageFile string) error {
	directory, err := os.MkdirTemp("", "tidemark-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(directory)
	prometheus, err := startPrometheus(ctx, directory, address)
	if err != nil {
		return err
	}
	defer prometheus.Kill()
	// The samples reach into the future, so that the cluster is still there when the second scan ends.
	now := time.Now().Truncate(time.Minute)
	log.Printf("writing 8 days of %d workloads to Prometheus", r.Workloads)
	if err := newCluster(r.Workloads, now.Add(-8*day-time.Hour), now.Add(2*time.Hour)).write(ctx, address); err != nil {
		return err
	}
	if err := awaitIdle(prometheus.PID()); err != nil {
		return err
	}
	var page []byte
	if r.Build, page, err = scan(ctx, build, address, prometheus.PID()); err != nil {
		return err
	}
	if r.Release, _, err = scan(ctx, release, address, prometheus.PID()); err != nil {
		return err
	}
	r.CPUOverRelease = r.Build.PrometheusCPUSeconds / r.Release.PrometheusCPUSeconds
	if pageFile == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(pageFile), 0o755); err != nil {
		return err
	}
	return os.WriteFile(pageFile, page, 0o600)
}

// awaitIdle returns when Prometheus has compacted its blocks, which would otherwise count for the first scan.
func awaitIdle(pid int) error {
	for before := 0.0; ; time.Sleep(3 * time.Second) {
		usage, err := testbed.UsageOf(pid)
		if err != nil || usage.CPUSeconds-before < 0.1 {
			return err
		}
		before = usage.CPUSeconds
	}
}

func scan(ctx context.Context, program, address string, pid int) (c cost, page []byte, err error) {
	subtract := func() error { // After two calls, the cost is the difference.
		usage, err := testbed.UsageOf(pid)
		if err != nil {
			return err
		}
		metrics, err := testbed.Metrics(ctx, address)
		c.PrometheusCPUSeconds, c.Queries = usage.CPUSeconds-c.PrometheusCPUSeconds, metrics["prometheus_http_requests_total"]-c.Queries
		return err
	}
	if err := subtract(); err != nil {
		return c, nil, err
	}
	log.Println("scanning with", program)
	began := time.Now()
	var stdout bytes.Buffer
	command := exec.CommandContext(ctx, program, "scan", "--prometheus-url", "http://"+address, "--cpu-price", "20", "--memory-price", "3", "-o", "html")
	command.Stdout, command.Stderr = &stdout, os.Stderr
	if err := command.Run(); err != nil {
		return c, nil, fmt.Errorf("%s: %w", program, err)
	}
	c.Seconds, c.PageBytes = time.Since(began).Seconds(), stdout.Len()
	err = subtract()
	return c, stdout.Bytes(), err
}
