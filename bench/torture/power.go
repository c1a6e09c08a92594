package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	driver "github.com/ClickHouse/clickhouse-go/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const (
	upAddress       = "127.0.0.1:19483"
	upEngineAddress = "127.0.0.1:19484"
	usageRows       = 1000
	writesPerRound  = 400 // of each fact; more than fit into a round
)

// moments are what `up` is doing when it loses power. Each begins with a stopped `up`, on the disk that the one before has left.
var moments = []struct {
	name string
	run  func(*machine, context.Context) error
}{
	{"during the first start", (*machine).startBriefly},
	{"during the next start", (*machine).startBriefly},
	{"under writes", (*machine).write},
	{"under writes", (*machine).write},
	{"after merges", (*machine).merge},
	{"under writes", (*machine).write},
	{"after a restore", (*machine).restore},
	{"under writes", (*machine).write},
}

// facts are what must be on disk once it is acknowledged. Each write has a number of its own, which the query returns.
var facts = []struct {
	name    string
	write   func(ctx context.Context, client *tidemark.Client, number int64) error
	queries []string
}{
	{"sizes", writeSize, []string{
		"SELECT labels['number'] FROM service_allocations",
		"SELECT toString(cpu_limit_millis - 1000) FROM service_allocation_details",
	}},
	{"OOM kills", writeSignal(model.MetricMemoryKill), []string{"SELECT replica FROM recommendation_signals WHERE metric_name = 'memory_kill_bytes'"}},
	{"refusals", writeSignal(model.MetricMemoryRefusal), []string{"SELECT replica FROM recommendation_signals WHERE metric_name = 'memory_refusal_bytes'"}},
	{"crashes", writeSignal(model.MetricCrash), []string{"SELECT replica FROM service_trouble"}},
	{"settings", writeSetting, []string{"SELECT setting_name FROM service_settings"}},
	{"holds", writeHold, []string{"SELECT reason FROM service_overrides"}},
	{"reports", writeReport, []string{
		`SELECT extract(record, 'report (\\d+);') FROM service_recommendations`,
		`SELECT extract(record, 'report (\\d+);') FROM service_recommendation_records`,
	}},
}

// machine runs `tidemark up` on a disk that can lose power.
type machine struct {
	program, directory, data string
	up                       *process.Process
	client                   *tidemark.Client
	sql                      driver.Conn

	written      int64     // the highest number so far
	acknowledged [][]int64 // for each of the facts
	hasUsage     bool      // usageRows have been on the disk
}

// losePower cuts the power at each of the moments, and checks after each start that nothing acknowledged is missing.
// `tidemark up` runs on a loop-mounted ext4 image. After the kill it continues on a copy of the image, which lacks what was only in
// the page cache. Without Linux, root, mkfs.ext4 or a loop device, losePower returns errNoDisk.
func losePower(program string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM) // to unmount the disk
	defer stop()
	directory, err := os.MkdirTemp("", "tidemark-power-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(directory)
	disk, err := newDisk(directory)
	if err != nil {
		return err
	}
	m := &machine{program: program, directory: directory, data: filepath.Join(disk.mountPoint, "data"), acknowledged: make([][]int64, len(facts))}
	defer func() {
		m.kill()
		err = errors.Join(err, disk.unmount())
	}()
	for _, moment := range moments {
		if err := moment.run(m, ctx); err != nil {
			return err
		}
		log.Print("cutting the power ", moment.name)
		m.kill()
		if err := disk.dropCache(); err != nil {
			return err
		}
	}
	if err := m.startAndCheck(ctx); err != nil {
		return err
	}
	for i, fact := range facts {
		log.Printf("acknowledged: %d %s", len(m.acknowledged[i]), fact.name)
		if len(m.acknowledged[i]) == 0 {
			return fmt.Errorf("no %s were acknowledged", fact.name)
		}
	}
	return nil
}

func (m *machine) start() (err error) {
	if m.client, err = tidemark.NewClient(upAddress, grpc.WithTransportCredentials(insecure.NewCredentials())); err != nil {
		return err
	}
	if m.sql, err = driver.Open(&driver.Options{Addr: []string{upEngineAddress}, Auth: driver.Auth{Database: "tidemark"}}); err != nil {
		return err
	}
	output := filepath.Join(m.directory, "up.log")
	if err := os.RemoveAll(output); err != nil { // An error shows the log of only this start.
		return err
	}
	up := exec.Command(m.program, "up", "--data", m.data, "--listen", upAddress, "--http-listen=", "--clickhouse-listen", upEngineAddress)
	m.up, err = process.Start(up, output)
	return err
}

func (m *machine) kill() {
	if m.up == nil {
		return
	}
	m.up.Kill()
	m.client.Close()
	m.sql.Close()
	m.up = nil
}

// startBriefly returns while the migrations run.
func (m *machine) startBriefly(ctx context.Context) error {
	if err := m.start(); err != nil {
		return err
	}
	err := eventually(func() error { return m.sql.Exec(ctx, "EXISTS service_usage") })
	time.Sleep(rand.N(300 * time.Millisecond))
	return err
}

func (m *machine) startAndCheck(ctx context.Context) error {
	if err := m.start(); err != nil {
		return err
	}
	err := eventually(func() error {
		_, err := m.client.ListRecommendations(ctx, &tidemarkv1.ListRecommendationsRequest{PageSize: 1})
		if ctx.Err() != nil {
			return nil // the queries below return the interruption
		}
		return err
	})
	if err != nil {
		output, _ := os.ReadFile(filepath.Join(m.directory, "up.log"))
		return fmt.Errorf("up does not start: %w\n%s", err, output)
	}
	var problems []error
	for i, fact := range facts {
		for _, query := range fact.queries {
			var stored []int64
			if err := m.sql.QueryRow(ctx, "SELECT groupArray(toInt64OrZero(*)) FROM ("+query+")").Scan(&stored); err != nil {
				return err
			}
			missing := slices.DeleteFunc(slices.Clone(m.acknowledged[i]), func(number int64) bool { return slices.Contains(stored, number) })
			if len(missing) > 0 {
				problems = append(problems, fmt.Errorf("%d of %d acknowledged %s are missing in: %s", len(missing), len(m.acknowledged[i]), fact.name, query))
			}
		}
	}
	var usage uint64
	if err := m.sql.QueryRow(ctx, "SELECT count() FROM service_usage WHERE service = 'old'").Scan(&usage); err != nil {
		return err
	}
	if m.hasUsage && usage != usageRows {
		problems = append(problems, fmt.Errorf("%d rows of usage were on the disk, and %d are left", usageRows, usage))
	}
	return errors.Join(problems...)
}

// write writes all facts at once, and kills `up` in the middle of that.
func (m *machine) write(ctx context.Context) error {
	if err := m.startAndCheck(ctx); err != nil {
		return err
	}
	first := m.written + 1
	m.written += writesPerRound
	if err := m.addServices(ctx, first); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var writers sync.WaitGroup
	for i, fact := range facts {
		writers.Go(func() {
			var numbers atomic.Int64
			every(ctx, 20*time.Millisecond, func(ctx context.Context) {
				n := next(&numbers)
				if number := first + int64(n); fact.write(ctx, m.client, number) == nil {
					m.acknowledged[i] = append(m.acknowledged[i], number)
				}
			})
		})
	}
	time.Sleep(3*time.Second + rand.N(3*time.Second))
	err := m.up.Signal(os.Kill)
	cancel()
	writers.Wait()
	return err
}

// merge merges all tables, and waits until the old parts are deleted. Then only the merged parts have the rows.
func (m *machine) merge(ctx context.Context) error {
	if err := m.startAndCheck(ctx); err != nil {
		return err
	}
	const usage = "INSERT INTO service_usage (service, slot) SELECT 'old', toStartOfTenMinutes(now()) - 600 * number FROM numbers(%d)"
	if err := errors.Join(m.sql.Exec(ctx, fmt.Sprintf(usage, usageRows)), execute("sync", "-f", m.data)); err != nil {
		return err
	}
	m.hasUsage = true
	var tables []string
	if err := m.sql.QueryRow(ctx, "SELECT groupUniqArray(table) FROM system.parts WHERE database = 'tidemark'").Scan(&tables); err != nil {
		return err
	}
	for _, table := range tables {
		const deleteSoon = " MODIFY SETTING old_parts_lifetime = 0, merge_tree_clear_old_parts_interval_seconds = 0, cleanup_delay_period = 1, " +
			"max_cleanup_delay_period = 1, cleanup_delay_period_random_add = 0"
		if err := m.sql.Exec(ctx, "ALTER TABLE "+table+deleteSoon); err != nil {
			return err
		}
	}
	m.kill() // the engine schedules its cleanup when it starts
	if err := m.startAndCheck(ctx); err != nil {
		return err
	}
	for _, table := range tables {
		if err := m.sql.Exec(ctx, "OPTIMIZE TABLE "+table+" FINAL"); err != nil {
			return err
		}
	}
	err := eventually(func() error {
		return m.sql.Exec(ctx, "SELECT throwIf(count() > 0, 'old parts are not deleted') FROM system.parts WHERE database = 'tidemark' AND NOT active")
	})
	time.Sleep(2 * time.Second) // until the journal has the deletions
	return err
}

func (m *machine) restore(context.Context) error {
	backup := filepath.Join(m.directory, "backup.tar.gz")
	if err := execute(m.program, "backup", "--data", m.data, backup); err != nil {
		return err
	}
	return execute(m.program, "restore", "--data", m.data, "--replace", backup)
}

// rejected turns the rejections of an acknowledged call into an error.
func rejected(rejections []*tidemarkv1.Rejection, err error) error {
	if len(rejections) > 0 {
		return errors.New(rejections[0].GetMessage())
	}
	return err
}

func writeSize(ctx context.Context, client *tidemark.Client, number int64) error {
	response, err := client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: []*tidemarkv1.Allocation{{
		Service: resizedService, Size: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: memoryBytes, Replicas: 1},
		Limits: &tidemarkv1.Limits{CpuMillis: int32(1000 + number)}, Labels: map[string]string{"number": fmt.Sprint(number)},
	}}})
	return rejected(response.GetRejections(), err)
}

func writeSignal(metric string) func(context.Context, *tidemark.Client, int64) error {
	return func(ctx context.Context, client *tidemark.Client, number int64) error {
		response, err := client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: []*tidemarkv1.Sample{
			{Service: resizedService, Replica: fmt.Sprint(number), Metric: metric, SampleTime: timestamppb.Now(), Value: memoryBytes},
		}})
		return rejected(response.GetRejections(), err)
	}
}

func writeSetting(ctx context.Context, client *tidemark.Client, number int64) error {
	response, err := client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Settings: []*tidemarkv1.MemorySetting{
		{Service: resizedService, ChangeTime: timestamppb.Now(), Engine: "redis", Name: fmt.Sprint(number), Bytes: 1 << 30},
	}})
	return rejected(response.GetSettingRejections(), err)
}

func writeHold(ctx context.Context, client *tidemark.Client, number int64) error {
	_, err := client.Hold(ctx, &tidemarkv1.HoldRequest{Terms: &tidemarkv1.OverrideTerms{Services: serviceName(int(number)), Reason: fmt.Sprint(number)}})
	return err
}

// addServices adds a service for each report of a round, as a second report would replace the first.
func (m *machine) addServices(ctx context.Context, first int64) error {
	request := &tidemarkv1.WriteSizesRequest{}
	for number := first; number < first+writesPerRound; number++ {
		request.Allocations = append(request.Allocations, &tidemarkv1.Allocation{
			Service: serviceName(int(number)), Size: &tidemarkv1.Size{CpuMillis: 1000, MemoryBytes: memoryBytes, Replicas: 1},
		})
	}
	if _, err := m.client.WriteSizes(ctx, request); err != nil {
		return err
	}
	_, err := m.client.Evaluate(ctx, &tidemarkv1.EvaluateRequest{Service: serviceName(int(first))})
	return err
}

func writeReport(ctx context.Context, client *tidemark.Client, number int64) error {
	service := serviceName(int(number))
	latest, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: service})
	if err != nil {
		return err
	}
	_, err = client.ReportScaling(ctx, &tidemarkv1.ReportScalingRequest{
		Service: service, Revision: latest.GetRecommendation().GetRevision(),
		Outcome: tidemarkv1.ScalingOutcome_SCALING_OUTCOME_FAILED, Message: fmt.Sprintf("report %d;", number),
	})
	return err
}
