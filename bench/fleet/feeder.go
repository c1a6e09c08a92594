package main

import (
	"context"
	"fmt"
	"io"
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
	clusters := (len(f.fleet.names) + clusterSize - 1) / clusterSize
	callsPerScrape := clusters * int(scrapeInterval/sendInterval)
	batches := slices.Collect(slices.Chunk(f.fleet.replicas, (len(f.fleet.replicas)+callsPerScrape-1)/callsPerScrape))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(clusters)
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
		calls.Go(func() error {
			defer f.samples.Add(int64(len(samples)))
			if err := f.writeSamples(ctx, samples...); ctx.Err() == nil {
				return err
			}
			return nil
		})
		return nil
	})
	return calls.Wait()
}

func (f *feeder) writeSamples(ctx context.Context, samples ...*tidemarkv1.Sample) error {
	response, err := f.client.WriteSamples(ctx, &tidemarkv1.WriteSamplesRequest{Samples: samples})
	if rejections := response.GetRejections(); len(rejections) > 0 {
		return fmt.Errorf("a sample is rejected: %s", rejections[0].GetMessage())
	}
	return err
}

// repeatSizes sends all sizes every minute, as the API asks of a source, in no helpful order.
func (f *feeder) repeatSizes(ctx context.Context) error {
	names := slices.Clone(f.fleet.names)
	shuffle(names)
	return pace(ctx, time.Now(), repeatInterval, slices.Collect(slices.Chunk(names, sizesPerCall)), func(_ time.Time, batch []string) error {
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

// report tells the server that the source is alive.
func (f *feeder) report(ctx context.Context) error {
	return pace(ctx, time.Now(), scrapeInterval, []string{sourceName}, func(_ time.Time, name string) error {
		_, err := f.client.ReportComponent(ctx, &tidemarkv1.ReportComponentRequest{Component: &tidemarkv1.Component{Name: name}})
		return err
	})
}

// sendKills reports OOM kills for some time, each of another service.
func (f *feeder) sendKills(ctx context.Context, duration time.Duration, kills *killDelays) error {
	services := len(f.fleet.names)
	order := make([]int, services)
	for n := range order {
		order[n] = n
	}
	shuffle(order)
	pacing, stop := context.WithTimeout(ctx, duration) // a call that is under way then goes on
	defer stop()
	return pace(pacing, time.Now(), killInterval, order, func(_ time.Time, n int) error {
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
