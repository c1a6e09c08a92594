package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// The feeder calls as the Kubernetes sources of several clusters do.
const (
	clusterSize    = 20_000 // services
	sendInterval   = 10 * time.Second
	sizesPerCall   = 200
	repeatInterval = time.Minute

	cacheInterval   = 10 * time.Minute // a page cache is sent when it has changed by 5 %
	settingInterval = 6 * time.Hour
	surgeInterval   = 24 * time.Hour
)

// feeder is the fleet's source, and what its agent posts to.
type feeder struct {
	fleet  *fleet
	client *tidemark.Client
	lag    *usageLag

	samples, resizes atomic.Int64
}

// pace spreads the batches evenly over each interval from a time on. It is never early, and skips none when it is late.
func pace[T any](ctx context.Context, start time.Time, interval time.Duration, batches []T, send func(due time.Time, batch T) error) error {
	for i := 0; ; i++ {
		due := start.Add(interval / time.Duration(len(batches)) * time.Duration(i))
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Until(due)):
		}
		if err := send(due, batches[i%len(batches)]); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

// sendSamples sends three samples of each replica for each scrape from a time on.
func (f *feeder) sendSamples(ctx context.Context, start time.Time) error {
	callsPerScrape := f.fleet.sources * int(scrapeInterval/sendInterval)
	batches := slices.Collect(slices.Chunk(f.fleet.replicas, (len(f.fleet.replicas)+callsPerScrape-1)/callsPerScrape))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(f.fleet.sources)
	_ = pace(ctx, start, scrapeInterval, batches, func(due time.Time, batch []replica) error {
		at := timestamppb.New(due)
		samples := make([]*tidemarkv1.Sample, 0, 3*len(batch))
		for _, r := range batch {
			service, name := f.fleet.names[r.service], r.name()
			cores, memory, throttled := r.usage(due)
			samples = append(samples,
				&tidemarkv1.Sample{Service: service, Replica: name, Metric: model.MetricCPU, SampleTime: at, Value: cores},
				&tidemarkv1.Sample{Service: service, Replica: name, Metric: model.MetricThrottled, SampleTime: at, Value: throttled},
				&tidemarkv1.Sample{Service: service, Replica: name, Metric: model.MetricMemory, SampleTime: at, Value: f.lag.mark(r, due, memory)},
			)
		}
		request := &tidemarkv1.WriteSamplesRequest{Samples: samples}
		f.addFacts(request, due, batch)
		f.addOccasional(request, due, batch)
		calls.Go(func() error {
			defer f.samples.Add(int64(len(samples)))
			if err := f.write(ctx, request); ctx.Err() == nil {
				return err
			}
			return nil
		})
		return nil
	})
	return calls.Wait()
}

// addFacts adds the page caches and the settings that are due in a scrape.
func (f *feeder) addFacts(request *tidemarkv1.WriteSamplesRequest, due time.Time, batch []replica) {
	for _, r := range batch {
		if !isDatabase(r.service) {
			continue
		}
		scrape := due.Unix()/int64(scrapeInterval.Seconds()) + int64(r.service/3)
		if scrape%int64(cacheInterval/scrapeInterval) == 0 {
			request.Samples = append(request.Samples, &tidemarkv1.Sample{
				Service: f.fleet.names[r.service], Replica: r.name(), Metric: model.MetricPageCache, SampleTime: timestamppb.New(due), Value: cacheBytes,
			})
		}
		if r.ordinal == 0 && scrape%int64(settingInterval/scrapeInterval) == 0 {
			request.Settings = append(request.Settings, f.fleet.setting(r.service))
		}
	}
}

// addOccasional adds what sources send of some replicas with each scrape: that one is young, as after a daily release, and that it
// waits for CPU on a busy node.
func (f *feeder) addOccasional(request *tidemarkv1.WriteSamplesRequest, due time.Time, batch []replica) {
	at := timestamppb.New(due)
	for _, r := range batch {
		add := func(metric string, value float64) {
			request.Samples = append(request.Samples, &tidemarkv1.Sample{Service: f.fleet.names[r.service], Replica: r.name(), Metric: metric, SampleTime: at, Value: value})
		}
		if r.service%48 == 1 {
			add(model.MetricStarting, 1)
		}
		if (r.service+r.ordinal)%20 == 2 {
			add(model.MetricCPUPressure, 0.3)
		}
	}
}

// sendSurges has each service run into its CPU limit once a day.
func (f *feeder) sendSurges(ctx context.Context) error {
	names := slices.Clone(f.fleet.names)
	shuffle(names)
	slices.Reverse(names) // The OOM kills begin at the other end.
	return pace(ctx, time.Now(), surgeInterval, names, func(_ time.Time, name string) error {
		limit := f.fleet.sizesOf(name)[0].GetLimits().GetCpuMillis()
		return f.writeSamples(ctx, &tidemarkv1.Sample{Service: name, Replica: "surging", Metric: model.MetricCPUThrottled, Value: float64(limit) / 1000})
	})
}

// sendCrashes has each database crash as often as it is OOM-killed.
func (f *feeder) sendCrashes(ctx context.Context) error {
	var databases []replica
	for _, r := range f.fleet.replicas {
		if isDatabase(r.service) && r.ordinal == 0 {
			databases = append(databases, r)
		}
	}
	return pace(ctx, time.Now(), killInterval, databases, func(_ time.Time, r replica) error {
		return f.writeSamples(ctx, &tidemarkv1.Sample{Service: f.fleet.names[r.service], Replica: r.name(), Metric: model.MetricCrash, Value: 1})
	})
}

func (f *feeder) writeSamples(ctx context.Context, samples ...*tidemarkv1.Sample) error {
	return f.write(ctx, &tidemarkv1.WriteSamplesRequest{Samples: samples})
}

func (f *feeder) write(ctx context.Context, request *tidemarkv1.WriteSamplesRequest) error {
	response, err := f.client.WriteSamples(ctx, request)
	if rejections := append(response.GetRejections(), response.GetSettingRejections()...); len(rejections) > 0 {
		return fmt.Errorf("a sample is rejected: %s", rejections[0].GetMessage())
	}
	return err
}

// repeatSizes sends all sizes every minute, as the API asks of a source, in no helpful order.
func (f *feeder) repeatSizes(ctx context.Context) error {
	names := slices.Clone(f.fleet.names)
	shuffle(names)
	batches := slices.Collect(slices.Chunk(names, min(sizesPerCall, len(names)/f.fleet.sources)))
	return pace(ctx, time.Now(), repeatInterval, batches, func(_ time.Time, batch []string) error {
		return f.writeSizes(ctx, batch...)
	})
}

func (f *feeder) writeSizes(ctx context.Context, names ...string) error {
	response, err := f.client.WriteSizes(ctx, &tidemarkv1.WriteSizesRequest{Allocations: f.fleet.sizesOf(names...)})
	if rejections := response.GetRejections(); len(rejections) > 0 {
		return fmt.Errorf("a size is rejected: %s", rejections[0].GetMessage())
	}
	return err
}

// report tells the server that the sources are alive.
func (f *feeder) report(ctx context.Context) error {
	names := make([]string, f.fleet.sources)
	for n := range names {
		names[n] = f.fleet.sourceOf(n)
	}
	calls, ctx := errgroup.WithContext(ctx)
	_ = pace(ctx, time.Now(), scrapeInterval, names, func(_ time.Time, name string) error {
		calls.Go(func() error { // no source waits for another
			if _, err := f.client.ReportComponent(ctx, &tidemarkv1.ReportComponentRequest{Component: &tidemarkv1.Component{Name: name}}); ctx.Err() == nil {
				return err
			}
			return nil
		})
		return nil
	})
	return calls.Wait()
}

// sendKills reports OOM kills for some time, each of another service.
//
// Each kill comes at a random time within its interval. All other calls are periodic, so evenly spaced kills would either all meet a
// large insert or all miss it, depending on when the run began.
func (f *feeder) sendKills(ctx context.Context, duration time.Duration, kills *killDelays) error {
	services := len(f.fleet.names)
	order := make([]int, services)
	for n := range order {
		order[n] = n
	}
	shuffle(order)
	pacing, stop := context.WithTimeout(ctx, duration) // a call that is under way then goes on
	defer stop()
	random, gap := rand.New(rand.NewPCG(1, 1)), min(duration, killInterval/time.Duration(services))
	return pace(pacing, time.Now(), killInterval, order, func(due time.Time, n int) error {
		select {
		case <-time.After(time.Until(due) + time.Duration(random.Int64N(int64(gap)))):
		case <-pacing.Done():
			return nil
		}
		size := f.fleet.sizesOf(f.fleet.names[n])[0]
		limit := size.GetLimits().GetMemoryBytes()
		kills.send(size.GetService(), limit)
		return f.writeSamples(ctx, &tidemarkv1.Sample{
			Service: size.GetService(), Replica: replica{n, 0}.name(), Metric: model.MetricMemoryKill, Value: float64(limit),
		})
	})
}

// ServeHTTP applies a recommendation, and reports the new size.
func (f *feeder) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	var r tidemarkv1.Recommendation
	body, err := io.ReadAll(request.Body)
	if err == nil {
		err = protojson.Unmarshal(body, &r)
	}
	if err == nil {
		f.fleet.resize(&r)
		f.resizes.Add(1)
		err = f.writeSizes(request.Context(), r.GetService())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}
