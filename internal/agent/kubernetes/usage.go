package kubernetes

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidemark-project/tidemark/clients/agent"
	"github.com/tidemark-project/tidemark/internal/agent/kubernetes/internal/room"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

// Only the server knows whether a service uses the CPU that it has borrowed. That changes too often to be part of a recommendation, so
// the agent asks when a contest depends on it.

const (
	// usageInterval is how often the usage of a contested service is read, and usageLifetime how long it counts.
	usageInterval = 10 * time.Second
	usageLifetime = time.Minute
	// maxUsageReads bounds the calls of one round. The service that was read longest ago goes first.
	maxUsageReads = 8

	// usagePeriod is how far back the agent looks for a sample. With an older one, the usage is unknown.
	usagePeriod = 3 * time.Minute
	// sampleLength is about the time that one sample of CPU covers.
	sampleLength = 30 * time.Second
	// nearLimit is the share of its limit from which on a container may have wanted more.
	nearLimit = 0.9
)

// usageCache holds the CPU usage of services, by name.
type usageCache map[string]readUsage

type readUsage struct {
	room.Usage

	isKnown  bool
	revision int64 // of the service's recommendation at the time; a newer one may be the answer to a surge
	time     time.Time
}

// current returns the usage that still counts, and forgets the rest.
func (c usageCache) current(latest func(string) *tidemarkv1.Recommendation) map[string]room.Usage {
	maps.DeleteFunc(c, func(service string, read readUsage) bool {
		return time.Since(read.time) > usageLifetime || latest(service).GetRevision() != read.revision
	})
	known := map[string]room.Usage{}
	for service, read := range c {
		if read.isKnown {
			known[service] = read.Usage
		}
	}
	return known
}

// refresh reads the usage of those of some services for which that is due, and reports whether there were any.
func (c usageCache) refresh(ctx context.Context, host *agent.Agent, services []string, latest func(string) *tidemarkv1.Recommendation) bool {
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	due := slices.DeleteFunc(slices.Clone(services), func(service string) bool { return time.Since(c[service].time) < usageInterval })
	slices.SortStableFunc(due, func(a, b string) int { return c[a].time.Compare(c[b].time) })
	for _, service := range due[:min(len(due), maxUsageReads)] {
		read := readUsage{revision: latest(service).GetRevision(), time: time.Now()}
		history, err := host.Client.GetHistory(ctx, &tidemarkv1.GetHistoryRequest{Service: service, Period: durationpb.New(usagePeriod)})
		if err == nil {
			read.Usage, read.isKnown = usageIn(history)
		} else {
			host.Logger.DebugContext(ctx, "cannot read the usage of a service, so all of its CPU counts as in use", "service", service, "error", err)
		}
		c[service] = read
	}
	return len(due) > 0
}

// usageIn returns the newest usage of CPU in a history, and whether there is any. A signal of a shortage that is newer than the last
// sample counts too, as sources send signals at once and samples later.
func usageIn(history *tidemarkv1.GetHistoryResponse) (usage room.Usage, isKnown bool) {
	var measured time.Time
	points := history.GetUsage()
	for i, point := range slices.Backward(points) {
		if point.CpuMillis == nil {
			continue
		}
		if isKnown && points[i+1].GetCpuMillis() != point.GetCpuMillis() {
			break // A sample fills all points until the next one.
		}
		usage.Millis, measured, isKnown = int64(point.GetCpuMillis()), point.GetStartTime().AsTime(), true
	}
	measured = slices.MaxFunc([]time.Time{measured, history.GetEndTime().AsTime().Add(-2 * sampleLength)}, time.Time.Compare)
	for _, signal := range history.GetSignals() {
		if signal.GetCpuMillis() > 0 && !signal.GetSignalTime().AsTime().Before(measured) {
			return room.Usage{Millis: max(usage.Millis, int64(signal.GetCpuMillis())), IsAtLimit: true}, true
		}
	}
	limit := lowestCPULimit(history.GetSizes(), measured.Add(-sampleLength))
	usage.IsAtLimit = limit > 0 && float64(usage.Millis) > nearLimit*float64(limit)
	return usage, isKnown
}

// lowestCPULimit returns the lowest limit that a service has had since a time, or 0. A sample says nothing of what a service would
// have used with CPU that it only got later.
func lowestCPULimit(sizes []*tidemarkv1.SizePoint, since time.Time) (lowest int32) {
	for _, size := range slices.Backward(sizes) {
		if limit := size.GetLimits().GetCpuMillis(); limit > 0 {
			lowest = min(cmp.Or(lowest, limit), limit)
		}
		if size.GetChangeTime().AsTime().Before(since) {
			break
		}
	}
	return lowest
}
