package fleet

import (
	"fmt"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/backtest"
	"github.com/tidemark-project/tidemark/recommender/size"
)

const day = 24 * time.Hour

// Load returns up to limit services that replay the usage recorded in a CSV file. Each recording is shifted so that it ends at now, and
// after that its last day repeats. A service that was recorded for less than a day is left out.
//
// The optional file of services has their requests. A request that it lacks is derived from the peak usage.
func Load(usageFile, servicesFile string, limit int, now time.Time) ([]Service, error) {
	var known map[string]backtest.Service
	if servicesFile != "" {
		var err error
		if known, err = backtest.Services(servicesFile); err != nil {
			return nil, err
		}
	}
	var services []Service
	for recorded, err := range backtest.Recording(usageFile, known) {
		if err != nil {
			return nil, err
		}
		samples := recorded.Samples
		if len(samples) == 0 || time.Duration(samples[len(samples)-1].Time-samples[0].Time)*time.Second < day {
			continue
		}
		services = append(services, newRecording(samples, now).service(recorded))
		if len(services) == limit {
			break
		}
	}
	if len(services) == 0 {
		return nil, fmt.Errorf("%s: no service was recorded for a day", usageFile)
	}
	return services, nil
}

// recording is the last 8 days of a service's recorded usage.
type recording struct {
	samples []backtest.Sample
	shift   time.Duration // from the time of the recording to now
}

func newRecording(samples []backtest.Sample, now time.Time) *recording {
	end := samples[len(samples)-1].Time
	first := sort.Search(len(samples), func(i int) bool { return samples[i].Time > end-int64(recommender.Window/time.Second) })
	return &recording{samples: slices.Clone(samples[first:]), shift: now.Sub(time.Unix(end, 0))}
}

func (r *recording) service(recorded *backtest.Service) Service {
	var most Use
	for _, sample := range r.samples {
		most.CPUCores = max(most.CPUCores, sample.CPUMillis/1000)
		most.MemoryBytes = max(most.MemoryBytes, sample.MemoryBytes)
	}
	has := size.Size{CPUMillis: recorded.Provisioned.CPUMillis, MemoryBytes: recorded.Provisioned.MemoryBytes, Replicas: 1}
	if has.CPUMillis == 0 {
		has.CPUMillis = 250 * int64(math.Ceil(4*most.CPUCores/cpuShare))
	}
	if has.MemoryBytes == 0 && most.MemoryBytes == 0 {
		has.MemoryBytes = has.CPUMillis << 22 // 4 GiB for each core or so
	} else if has.MemoryBytes == 0 {
		has.MemoryBytes = int64(math.Ceil(most.MemoryBytes/memoryShare/(1<<28))) << 28
	}
	return Service{
		Name: "recorded/" + strings.ReplaceAll(recorded.Name, "/", "-"), Size: has, Demand: r.demand, Labels: recorded.Labels,
	}
}

// demand returns the recorded usage at a time. A sample stands for the time before it, for half an hour at most.
func (r *recording) demand(_ int, at time.Time) Use {
	at = at.Add(-r.shift)
	end := time.Unix(r.samples[len(r.samples)-1].Time, 0)
	if beyond := at.Sub(end); beyond > 0 {
		at = end.Add(beyond%day - day)
	}
	next := sort.Search(len(r.samples), func(i int) bool { return r.samples[i].Time >= at.Unix() })
	if next == len(r.samples) || r.samples[next].Time-at.Unix() > 30*60 {
		return Use{}
	}
	return Use{CPUCores: r.samples[next].CPUMillis / 1000, MemoryBytes: r.samples[next].MemoryBytes}
}
