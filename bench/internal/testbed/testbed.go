// Package testbed runs the program and the engine as processes, on a fleet with 8 days of history.
package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	driver "github.com/ClickHouse/clickhouse-go/v2"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	cpuMillis = 4000
	// MemoryBytes is the request of every service.
	MemoryBytes = 8 << 30
	// NameSQL is ServiceName(n).
	NameSQL = "concat('tenant-', toString(n % 100), '/service-', toString(n))"
)

// Testbed is where a fleet is measured: an engine with its tables, and the processes that use it.
type Testbed struct {
	program   string
	directory string // has the engine's data and a log of each process
	engine    string // address
	Server    string // address for gRPC
	HTTP      string // address for HTTP
	Tables    *clickhouse.DB
	SQL       driver.Conn
	Engine    *process.Process
	processes []*process.Process
}

// New starts the engine and creates the tables.
func New(ctx context.Context, program string) (*Testbed, error) {
	directory, err := os.MkdirTemp("", "tidemark-bench-")
	if err != nil {
		return nil, err
	}
	b := &Testbed{program: program, directory: directory}
	if err := findFreePorts(&b.engine, &b.Server, &b.HTTP); err != nil {
		return nil, err
	}
	if b.Tables, err = clickhouse.Open(clickhouse.Config{Addr: []string{b.engine}, Database: "tidemark", User: "default"}); err != nil {
		return nil, err
	}
	b.SQL, err = driver.Open(&driver.Options{Addr: []string{b.engine}, Auth: driver.Auth{Database: "tidemark"}, ReadTimeout: 30 * time.Minute})
	if err != nil {
		return nil, err
	}
	if err := b.startEngine(ctx); err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// findFreePorts takes them from below the range of outgoing connections, so they stay free until their processes start.
func findFreePorts(addresses ...*string) error {
	for port := 20_000 + os.Getpid()%1000*10; len(addresses) > 0; port++ {
		listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		} else if err != nil {
			return err
		}
		*addresses[0], addresses = listener.Addr().String(), addresses[1:]
		_ = listener.Close()
	}
	return nil
}

func (b *Testbed) startEngine(ctx context.Context) error {
	b.Engine = b.Start("clickhouse", "--listen", b.engine, "--data", filepath.Join(b.directory, "data"))
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		// The program makes its own tables, as it may be an earlier release.
		output, err := exec.CommandContext(ctx, b.program, "schema", "apply", "--clickhouse-addr", b.engine).CombinedOutput()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the engine does not start: %w: %s", err, output)
		}
	}
}

// RestartEngine gives the engine a new process, which has none of the memory that writing the history took.
func (b *Testbed) RestartEngine(ctx context.Context) error {
	if err := b.Engine.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	if err := b.Engine.Wait(); err != nil {
		return fmt.Errorf("the engine does not stop: %w", err)
	}
	return b.startEngine(ctx)
}

// Start runs a command of the program until the testbed is closed. What it prints goes into a file.
func (b *Testbed) Start(command string, args ...string) *process.Process {
	cmd := exec.Command(b.program, append([]string{command}, args...)...)
	cmd.Env = append(os.Environ(), "TIDEMARK_CLICKHOUSE_ADDR="+b.engine, "TIDEMARK_SERVER="+b.Server)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p, err := process.Start(cmd, b.Path(fmt.Sprintf("%s-%d.log", command, len(b.processes))))
	if err != nil {
		panic(err)
	}
	b.processes = append(b.processes, p)
	return p
}

// Path returns the path of a file that is deleted with the testbed.
func (b *Testbed) Path(name string) string { return filepath.Join(b.directory, name) }

// LastLines returns the end of what each process has printed.
func (b *Testbed) LastLines() string {
	var text strings.Builder
	logs, _ := filepath.Glob(filepath.Join(b.directory, "*.log"))
	for _, log := range logs {
		content, _ := os.ReadFile(log)
		lines := slices.Collect(strings.Lines(string(content)))
		fmt.Fprintf(&text, "%s:\n%s", filepath.Base(log), strings.Join(lines[max(0, len(lines)-10):], ""))
	}
	return text.String()
}

// Close ends the processes and deletes their data.
func (b *Testbed) Close() {
	b.Tables.Close()
	b.SQL.Close()
	for i := len(b.processes) - 1; i >= 0; i-- {
		b.processes[i].Kill()
	}
	_ = os.RemoveAll(b.directory)
}

// ServiceName returns the name of the service with a number.
func ServiceName(i int) string { return fmt.Sprintf("tenant-%d/service-%d", i%100, i) }

func serviceNames(services int) []string {
	names := make([]string, services)
	for i := range names {
		names[i] = ServiceName(i)
	}
	slices.Sort(names) // as the source cron sends them
	return names
}

// Fill writes the last 8 days of each service, in the engine itself. Each uses its own share of what it has, more by day than
// by night, with some noise. The peak of a slot is up to 30 % above its median, and in one slot of 20 up to three times that. Each service
// has a release every other day, and its replicas then start for half an hour.
func (b *Testbed) Fill(ctx context.Context, services int) error {
	if err := b.SetSizes(ctx, services, cpuMillis, 30*24*time.Hour); err != nil {
		return err
	}
	const chunk = 5000
	newest := time.Now().Truncate(recommender.SlotLength)
	for first := 0; first < services; first += chunk {
		slots := fmt.Sprintf(`(SELECT intDiv(number, 1152) + %d AS n, number %% 1152 AS s, %s AS service,
				toDateTime(%d) - INTERVAL 10 * (1151 - s) MINUTE AS at,
				toUInt32(%d * (0.1 + n %% 7 / 10) * (1 + 0.3 * sin(s / 144 * 2 * pi())) * (0.9 + cityHash64(number) %% 1000 / 5000)) AS cpu
			FROM numbers(%d))`, first, NameSQL, newest.Unix(), cpuMillis, min(chunk, services-first)*1152)
		usage := fmt.Sprintf(`INSERT INTO service_usage (service, slot, cpu_replicas, cpu_millis, cpu_total_millis, memory_replicas, memory_bytes, samples)
			SELECT service, at, 2, cpu, cpu * 2, 2, toUInt64(%d * (0.3 + n %% 5 / 10) * (0.95 + cityHash64(s, n) %% 1000 / 20000)), 80 FROM %s`,
			MemoryBytes, slots)
		peaks := `INSERT INTO service_cpu_peaks (service, slot, cpu_millis, starting)
			SELECT service, at, toUInt32(cpu * (1 + cityHash64(n, s) % 1000 / 1000 * if(cityHash64(n, s, 1) % 20 = 0, 2, 0.3))), (s + n) % 288 < 3 FROM ` + slots
		if err := errors.Join(b.SQL.Exec(ctx, usage), b.SQL.Exec(ctx, peaks)); err != nil {
			return err
		}
	}
	// Written in one go, a large fleet has more parts than a small one, which is no property of its size. So both get the fewest there
	// can be; a week that is not over has more, and is read more slowly.
	return errors.Join(b.SQL.Exec(ctx, "OPTIMIZE TABLE service_usage FINAL"), b.SQL.Exec(ctx, "OPTIMIZE TABLE service_cpu_peaks FINAL"))
}

// Sweep has every service evaluated once and returns when that is done.
func Sweep(ctx context.Context, client *tidemark.Client, services int) error {
	if err := StartSweep(ctx, client, services); err != nil {
		return err
	}
	return AwaitSweep(ctx, client, services)
}

// StartSweep enqueues every service.
func StartSweep(ctx context.Context, client *tidemark.Client, services int) error {
	for names := range slices.Chunk(serviceNames(services), 10_000) {
		request := &tidemarkv1.BatchEnqueueRequest{}
		for _, name := range names {
			request.Requests = append(request.Requests, &tidemarkv1.EnqueueRequest{
				Service: name, Trigger: tidemarkv1.Trigger_TRIGGER_PERIODIC,
			})
		}
		if _, err := client.BatchEnqueue(ctx, request); err != nil {
			return err
		}
	}
	return nil
}

// AwaitSweep returns soon after the queue is empty. It asks less often in a large fleet, whose status takes longer.
func AwaitSweep(ctx context.Context, client *tidemark.Client, services int) error {
	return AwaitEmptyQueue(ctx, client, max(time.Duration(services)*time.Microsecond, 20*time.Millisecond))
}

// AwaitEmptyQueue asks for the server's status at an interval, until no service is waiting or being evaluated.
func AwaitEmptyQueue(ctx context.Context, client *tidemark.Client, interval time.Duration) error {
	for {
		status, err := client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
		if err != nil || status.GetRoutine().GetWaiting()+status.GetUrgent().GetWaiting()+status.GetRunning() == 0 {
			return err
		}
		time.Sleep(interval)
	}
}

// ReadAll reads the history of every service once, in the batches and with as many readers as the server has by default.
func (b *Testbed) ReadAll(ctx context.Context, services int) error {
	const batchSize, workers = evaluation.MaxBatchSize, 2
	var readers errgroup.Group
	readers.SetLimit(workers)
	for names := range slices.Chunk(serviceNames(services), batchSize) {
		readers.Go(func() error {
			histories, err := b.Tables.Histories(ctx, names, time.Now())
			if err == nil && len(histories) != len(names) {
				err = fmt.Errorf("%d of %d services have a history", len(histories), len(names))
			}
			b.Tables.Recycle(histories) // as the server does
			return err
		})
	}
	return readers.Wait()
}

// SetSizes gives every service a CPU request, as of some time ago.
func (b *Testbed) SetSizes(ctx context.Context, services, cpuMillis int, ago time.Duration) error {
	return b.SQL.Exec(ctx, fmt.Sprintf(`INSERT INTO service_allocations (service, cpu_millis, memory_bytes, replicas, labels, updated_at)
		SELECT %s, %d, %d, 2, map('tier', if(n %% 10 = 0, 'gold', 'silver')), now64(3) - INTERVAL %d SECOND FROM (SELECT number AS n FROM numbers(%d))`,
		NameSQL, cpuMillis, MemoryBytes, int(ago.Seconds()), services))
}

// Save writes a result as JSON, unless the file's name is empty.
func Save(file string, result any) error {
	text, err := json.MarshalIndent(result, "", "  ")
	if err != nil || file == "" {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, append(text, '\n'), 0o644)
}
