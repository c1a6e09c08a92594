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

// Load returns up to limit services (simulated containers) that replay the usage recorded in a CSV file. Each recording is shifted so that
// it ends at now, and after that its last day repeats. A service that was recorded for less than a day is left out.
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

// service returns a service with one replica that replays the recording. Where its requests were not recorded, they are chosen so that the
// peak usage is cpuShare and memoryShare of them, rounded up to 250 millicores and 256 MiB.
func (r *recording) service(recorded *backtest.Service) Service {
	var peak Use
	for _, sample := range r.samples {
		peak.CPUCores = max(peak.CPUCores, sample.CPUMillis/1000)
		peak.MemoryBytes = max(peak.MemoryBytes, sample.MemoryBytes)
	}
	requests := size.Size{CPUMillis: recorded.Provisioned.CPUMillis, MemoryBytes: recorded.Provisioned.MemoryBytes, Replicas: 1}
	if requests.CPUMillis == 0 {
		requests.CPUMillis = 250 * int64(math.Ceil(4*peak.CPUCores/cpuShare))
	}
	if requests.MemoryBytes == 0 && peak.MemoryBytes == 0 {
		requests.MemoryBytes = requests.CPUMillis << 22 // 4 GiB for each core or so
	} else if requests.MemoryBytes == 0 {
		requests.MemoryBytes = int64(math.Ceil(peak.MemoryBytes/memoryShare/(1<<28))) << 28
	}
	return Service{
		Name: "recorded/" + strings.ReplaceAll(recorded.Name, "/", "-"), Size: requests, Demand: r.demand, Labels: recorded.Labels,
	}
}

// demand returns the recorded usage at a time. That is the first sample at or after that time. If the next sample is more than half an hour
// away, the recording has a gap, and the usage is unknown.
func (r *recording) demand(_ int, at time.Time) Use {
	at = at.Add(-r.shift)
	end := time.Unix(r.samples[len(r.samples)-1].Time, 0)
	if beyond := at.Sub(end); beyond > 0 {
		at = end.Add(beyond%day - day) // After the end, the last day repeats.
	}
	next := sort.Search(len(r.samples), func(i int) bool { return r.samples[i].Time >= at.Unix() })
	if next == len(r.samples) || r.samples[next].Time-at.Unix() > 30*60 {
		return Use{}
	}
	return Use{CPUCores: r.samples[next].CPUMillis / 1000, MemoryBytes: r.samples[next].MemoryBytes}
}
