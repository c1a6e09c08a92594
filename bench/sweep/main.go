// Command sweep measures a whole evaluation of a fleet: the engine, the server, a source and a watcher run as processes of
// their own on this machine, and every service has 8 days of history. The tables are fully merged and no usage arrives, so a
// fleet in operation is slower. The goal for share_of_read is 0.7.
//
// With --surges it measures how soon so many services are answered that run out of CPU at once, and fails above 10 seconds.
// With --release it compares the CPU time of a sweep with that of a release, and fails above 1.2 times as much.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidemark-project/tidemark/bench/internal/testbed"
	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/size"
	"github.com/tidemark-project/tidemark/storage/clickhouse"
)

const (
	pollInterval = 2 * time.Second // of the source that looks for signals
	signalEvery  = 150 * time.Millisecond
	smallFleet   = 1000
)

// result is what is written as JSON.
type result struct {
	Services        int     `json:"services"`
	ServicesPerS    float64 `json:"services_per_s"`        // the first sweep: everything is new, stored and sent to a watcher
	SteadyPerS      float64 `json:"steady_services_per_s"` // a later one, in which little changes
	CostGrowth      float64 `json:"cost_growth_1k_100k"`   // of one service in a steady sweep
	BytesPerService float64 `json:"bytes_per_service"`     // resident memory of the server after that
	SignalP99       float64 `json:"signal_p99_ms"`         // from the insert of a sample to the watcher, during the first sweep
	PollInterval    float64 `json:"poll_interval_ms"`
	ReadPerS        float64 `json:"read_services_per_s"` // the same histories, read without evaluating them
	ShareOfRead     float64 `json:"share_of_read"`       // the steady sweep's rate over that
}

func main() {
	program := flag.String("tidemark", "tidemark", "the program to measure")
	services := flag.Int("services", 100_000, "how many services the large fleet has")
	out := flag.String("out", "", "file for the result as JSON")
	surges := flag.Int("surges", 0, "measure only how soon so many simultaneous shortages of CPU are answered")
	autoscalers := flag.Bool("hpa", false, "measure only how much more a sweep costs if every service has an HPA")
	release := flag.String("release", "", "measure only the CPU time of a sweep, in turn with this program of a release")
	flag.Parse()
	log.SetFlags(log.Ltime)

	if *surges != 0 {
		if *surges < 2 || *surges > *services {
			log.Fatal("--surges must be from 2 to --services")
		}
		r, err := measureSurge(*program, *services, *surges)
		if err != nil {
			log.Fatal(err)
		}
		report(*out, r)
		if r.LastAnswer > milliseconds(surgeGoal) {
			log.Fatalf("the last answer took more than %s", surgeGoal)
		}
		return
	}
	if *release != "" {
		r, err := compareWithRelease(*program, *release, *services)
		if err != nil {
			log.Fatal(err)
		}
		report(*out, r)
		if r.CPUOverRelease > maxCPUOverRelease {
			log.Fatalf("a sweep costs more than %g times as much as that of the release", maxCPUOverRelease)
		}
		return
	}
	if *autoscalers {
		r, err := measureAutoscalers(*program, *services)
		if err != nil {
			log.Fatal(err)
		}
		report(*out, r)
		return
	}
	small, err := measure(*program, smallFleet)
	if err != nil {
		log.Fatal(err)
	}
	large, err := measure(*program, *services)
	if err != nil {
		log.Fatal(err)
	}
	r := result{
		Services: *services, ServicesPerS: large.firstRate, SteadyPerS: large.steadyRate,
		CostGrowth:      small.steadyRate / large.steadyRate,
		BytesPerService: float64(large.serverBytes) / float64(*services),
		SignalP99:       milliseconds(large.signalP99), PollInterval: milliseconds(pollInterval),
		ReadPerS: large.readRate, ShareOfRead: large.steadyRate / large.readRate,
	}
	report(*out, r)
}

func report(file string, r any) {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(text))
	if err := testbed.Save(file, r); err != nil {
		log.Fatal(err)
	}
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// measurement is what one fleet came to.
type measurement struct {
	firstRate, steadyRate, readRate float64 // services per second
	serverBytes                     int64
	signalP99                       time.Duration
}

func measure(program string, services int) (m measurement, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	b, err := testbed.New(ctx, program)
	if err != nil {
		return m, err
	}
	defer b.Close()
	log.Printf("%d services: writing 8 days of history", services)
	if err := b.Fill(ctx, services); err != nil {
		return m, err
	}

	client, err := tidemark.NewClient(b.Server, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return m, err
	}
	defer client.Close()
	w := watch(ctx, client)
	log.Printf("%d services: the first sweep", services)
	server := b.Start("server", "--listen", b.Server, "--http-listen", "")
	b.Start("source", "clickhouse")
	sending, stopSignals := context.WithCancel(ctx)
	var signals sync.WaitGroup
	signals.Go(func() { err = cmp.Or(err, w.signal(sending, b.Tables, services)) })
	first, last := w.await(services)
	stopSignals()
	signals.Wait()
	if err != nil {
		return m, err
	}
	m.firstRate = float64(services) / last.Sub(first).Seconds()
	time.Sleep(2 * pollInterval)
	m.signalP99 = w.p99()

	log.Printf("%d services: a steady sweep", services)
	rounds := max(1, 20_000/services)
	begin := time.Now()
	for range rounds {
		if err := testbed.Sweep(ctx, client, services); err != nil {
			return m, err
		}
	}
	m.steadyRate = float64(rounds*services) / time.Since(begin).Seconds()
	usage, err := testbed.UsageOf(server.PID())
	if err != nil {
		return m, err
	}
	m.serverBytes = usage.ResidentBytes

	log.Printf("%d services: the bare read", services)
	begin = time.Now()
	for range rounds {
		if err := b.ReadAll(ctx, services); err != nil {
			return m, err
		}
	}
	m.readRate = float64(rounds*services) / time.Since(begin).Seconds()
	return m, nil
}

// watcher notes when it hears of services.
type watcher struct {
	mu       sync.Mutex
	seen     map[string]bool
	first    time.Time
	last     time.Time
	sent     map[string]time.Time // signals that are not answered yet
	answered []time.Duration
	raised   map[string]int64 // the CPU that services were offered for a surge
}

func watch(ctx context.Context, client *tidemark.Client) *watcher {
	w := &watcher{seen: map[string]bool{}, sent: map[string]time.Time{}, raised: map[string]int64{}}
	go func() {
		for event, err := range client.Watch(ctx, nil) {
			if err != nil {
				return
			}
			if event.Recommendation != nil {
				w.hear(event.Recommendation)
			}
		}
	}()
	return w
}

func (w *watcher) hear(r *tidemarkv1.Recommendation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if w.first.IsZero() {
		w.first = now
	}
	w.last = now
	w.seen[r.GetService()] = true
	if model.IsUrgent(r, size.CPU) { // For the busiest services, the raise is lasting.
		w.raised[r.GetService()] = int64(r.GetTarget().GetCpuMillis())
	}
	sent, waits := w.sent[r.GetService()]
	killed := slices.ContainsFunc(r.GetReasons(), func(reason *tidemarkv1.Reason) bool { return reason.GetCode() == "KILLED_FOR_MEMORY" })
	if waits && killed {
		w.answered = append(w.answered, now.Sub(sent))
		delete(w.sent, r.GetService())
	}
}

// await returns when the watcher heard of the first and of the last service.
func (w *watcher) await(services int) (first, last time.Time) {
	for {
		w.mu.Lock()
		seen, first, last := len(w.seen), w.first, w.last
		w.mu.Unlock()
		if seen >= services {
			return first, last
		}
		time.Sleep(time.Millisecond)
	}
}

// signal kills a replica of one service after the other until the context ends.
func (w *watcher) signal(ctx context.Context, tables *clickhouse.DB, services int) error {
	for _, i := range rand.Perm(services) {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(signalEvery):
		}
		name := testbed.ServiceName(i)
		w.mu.Lock()
		w.sent[name] = time.Now()
		w.mu.Unlock()
		err := tables.SaveSamples(context.WithoutCancel(ctx), []model.Sample{{
			Service: name, Replica: "0", Metric: model.MetricMemoryKill, Time: time.Now(), Value: testbed.MemoryBytes,
		}})
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *watcher) p99() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	for service := range w.sent {
		log.Printf("the signal of %s was never answered", service)
		w.answered = append(w.answered, time.Hour)
	}
	if len(w.answered) == 0 {
		return 0
	}
	slices.Sort(w.answered)
	log.Printf("%d signals; median %s", len(w.answered), w.answered[len(w.answered)/2])
	return w.answered[len(w.answered)*99/100]
}
