package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http/httptest"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model/evaluation"
	"github.com/tidemark-project/tidemark/internal/testenv/process"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// run is one fleet in operation.
type run struct {
	bed       *testbed.Testbed
	feeder    *feeder
	kills     killDelays
	processes map[string]*process.Process
	undone    error
}

// patience is how long a server may take to catch up. If it takes longer, the machine is too slow for the fleet.
const patience = 20 * time.Minute

var errLate = errors.New("the server takes too long")

// measure sets a fleet up, waits for the sweep with which a server begins, and measures what follows.
func measure(ctx context.Context, s setup) (m measurement, err error) {
	bed, err := testbed.New(ctx, s.program)
	if err != nil {
		return m, err
	}
	defer func() {
		if err != nil {
			log.Print(bed.LastLines())
		}
		bed.Close()
	}()
	client, err := tidemark.NewClient(bed.Server, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		return m, err
	}
	defer client.Close()
	r := &run{bed: bed, feeder: &feeder{fleet: newFleet(s), client: client, lag: &usageLag{}}}
	r.kills.waiting = map[string]kill{}

	log.Print("writing 8 days of history")
	nextScrape, err := writeHistory(ctx, bed, r.feeder.fleet)
	if err != nil {
		return m, fmt.Errorf("write the history: %w", err)
	}
	webhook := httptest.NewServer(r.feeder)
	defer webhook.Close()
	if err := r.start(ctx, webhook.URL); err != nil {
		return m, err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.feeder.sendSamples(ctx, nextScrape) })
	group.Go(func() error { return r.feeder.repeatSizes(ctx) })
	group.Go(func() error { return r.feeder.report(ctx) })
	group.Go(func() error { return r.feeder.sendCrashes(ctx) })
	group.Go(func() error { return r.feeder.sendSurges(ctx) })
	group.Go(func() error { return r.feeder.lag.poll(ctx, bed) })
	group.Go(func() error { return r.kills.watch(ctx, client) })
	group.Go(func() error {
		if err := r.awaitStatus(ctx, r.isSteady(nextScrape)); errors.Is(err, errLate) {
			r.undone = fmt.Errorf("it had not caught up %s after its start", patience)
		} else if err != nil {
			return err
		}
		log.Printf("measuring for %s", s.duration)
		if m, err = r.measure(ctx, s.duration); err == nil {
			stop()
		}
		return err
	})
	err = group.Wait()
	return m, err
}

// start runs every component with its default settings.
func (r *run) start(ctx context.Context, webhook string) error {
	if err := r.bed.RestartEngine(ctx); err != nil {
		return err
	}
	log.Print("the first sweep")
	r.processes = map[string]*process.Process{"clickhouse": r.bed.Engine, "server": r.bed.Start("server", "--listen", r.bed.Server, "--http-listen", r.bed.HTTP)}
	if err := r.awaitStatus(ctx, func(s *tidemarkv1.GetStatusResponse) bool { return s.GetEvaluationsPerSecond() > 0 }); err != nil {
		return err
	}
	r.processes["source cron"] = r.bed.Start("source", "cron")
	r.processes["source clickhouse"] = r.bed.Start("source", "clickhouse")
	r.processes["agent"] = r.bed.Start("agent", "webhook", webhook, "--temporary-cpu")
	return nil
}

func (r *run) awaitStatus(ctx context.Context, isAwaited func(*tidemarkv1.GetStatusResponse) bool) error {
	asking, cancel := context.WithTimeout(ctx, patience+time.Minute)
	defer cancel()
	for began := time.Now(); time.Since(began) < patience; time.Sleep(3 * time.Second) {
		status, err := r.feeder.client.GetStatus(asking, &tidemarkv1.GetStatusRequest{})
		if err != nil || isAwaited(status) {
			return err
		}
	}
	return errLate
}

// isSteady returns whether the first sweep is over, and the feeder has made up for the time that the start took.
func (r *run) isSteady(firstScrape time.Time) func(*tidemarkv1.GetStatusResponse) bool {
	return func(status *tidemarkv1.GetStatusResponse) bool {
		unfinished := status.GetRoutine().GetWaiting() + status.GetRunning()
		return unfinished < evaluation.MaxBatchSize && r.feeder.samples.Load() >= r.samplesIn(time.Since(firstScrape)-sendInterval)
	}
}

func (r *run) samplesIn(d time.Duration) int64 {
	return int64(float64(3*len(r.feeder.fleet.replicas)) * d.Seconds() / scrapeInterval.Seconds())
}

// counters are what only rises.
type counters struct {
	time                          time.Time
	usage                         map[string]testbed.Usage
	samples, resizes, evaluations int64
}

func (r *run) count(ctx context.Context) (counters, error) {
	metrics, err := testbed.Metrics(ctx, r.bed.HTTP)
	c := counters{
		time: time.Now(), usage: map[string]testbed.Usage{},
		samples: r.feeder.samples.Load(), resizes: r.feeder.resizes.Load(), evaluations: int64(metrics["tidemark_evaluations_total"]),
	}
	for name, p := range r.processes {
		usage, failure := testbed.UsageOf(p.PID())
		if failure != nil {
			return c, fmt.Errorf("%s: %w", name, failure)
		}
		c.usage[name] = usage
	}
	return c, err
}

// measure lets OOM kills arrive for a time, and returns what that time has cost.
func (r *run) measure(ctx context.Context, duration time.Duration) (measurement, error) {
	m := measurement{Services: len(r.feeder.fleet.names), Components: map[string]cost{}}
	r.feeder.lag.takeLongest()
	before, err := r.count(ctx)
	if err != nil {
		return m, err
	}
	// The hourly view runs once in each measurement, whatever the time is.
	if err := r.bed.SQL.Exec(ctx, "SYSTEM REFRESH VIEW missed_usage_view"); err != nil {
		return m, err
	}
	if err := r.feeder.sendKills(ctx, duration, &r.kills); err != nil {
		return m, err
	}
	after, err := r.count(ctx)
	if err != nil {
		return m, err
	}
	elapsed := after.time.Sub(before.time)
	for name, usage := range after.usage {
		c := cost{Cores: (usage.CPUSeconds - before.usage[name].CPUSeconds) / elapsed.Seconds(), PeakBytes: usage.PeakBytes}
		m.Components[name], m.Cores, m.PeakBytes = c, m.Cores+c.Cores, m.PeakBytes+c.PeakBytes
		m.WrittenBytes += int64(float64(usage.WrittenBytes-before.usage[name].WrittenBytes) * 24 / elapsed.Hours())
	}
	m.Samples, m.Resizes, m.Evaluations = after.samples-before.samples, after.resizes-before.resizes, after.evaluations-before.evaluations
	m.UsageLag = r.feeder.lag.takeLongest().Seconds()

	time.Sleep(5 * time.Second) // for the last kill
	delays, err := r.kills.sorted()
	if err != nil {
		return m, err
	}
	m.Kills = len(delays)
	m.KillMedian, m.KillP99 = 1000*delays[len(delays)/2].Seconds(), 1000*delays[len(delays)*99/100].Seconds()
	if m.DiskBytes, err = projectDisk(ctx, r.bed); err != nil {
		return m, err
	}
	if undone := errors.Join(r.undone, r.checkWork(ctx, m, elapsed)); undone != nil {
		m.Undone = undone.Error()
	}
	return m, nil
}

// checkWork returns an error if the figures are low because work was left undone.
func (r *run) checkWork(ctx context.Context, m measurement, elapsed time.Duration) error {
	status, err := r.feeder.client.GetStatus(ctx, &tidemarkv1.GetStatusRequest{})
	problems := []error{err}
	for _, problem := range status.GetProblems() {
		problems = append(problems, errors.New(problem))
	}
	if due := r.samplesIn(elapsed); m.Samples < due*98/100 {
		problems = append(problems, fmt.Errorf("%d samples were due, and the server took %d", due, m.Samples))
	}
	if due := int64(float64(m.Services) * elapsed.Seconds() / period.Seconds()); m.Evaluations < due*98/100 {
		problems = append(problems, fmt.Errorf("%d evaluations were due, and %d were made", due, m.Evaluations))
	}
	return errors.Join(problems...)
}
