package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/sources/ingest"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

// This file has the loops that write to the server. All data is about a service, which is one container of a workload. Each kind of data
// has its own queue and its own loop, and stays queued until the server has taken it:
//   - Sizes (Allocations) wait in s.unsent, for sendSizes. That queue keeps only the newest size of each service.
//   - Usage waits in s.usage, for sendUsage.
//   - Memory settings, such as -Xmx, wait in s.unsentSettings, for sendSettings.
//   - Signals about a shortage of CPU wait in s.cpuSignals, for sendCPUSignals.
//   - All other signals, which are events such as OOM kills, wait in s.signals, for sendSignals.
//
// The server evaluates a signal at once, and needs the size and the setting of its service for that. So sendSignals does not wait for the
// other loops. It writes the queued setting and size itself, and then the signal. Two loops may therefore be writing sizes of one service
// at the same time, which acknowledgeLocked allows for.

const (
	sizesInterval  = 250 * time.Millisecond // how often most loops look at their queue
	repeatInterval = time.Minute            // how often all sizes are sent again, even if they have not changed
	usageInterval  = 10 * time.Second

	sizesPerCall = 200

	// These bound the queues while the server is unavailable. The oldest entries are dropped first.
	maxSignals = 20_000
	maxUsage   = 400_000 // also bounds what a large cluster can gather in one usageInterval

	// cgroupTimeout is how long an OOM kill during a resize waits for a scrape of the pod's cgroup, which tells whether the new limit was
	// in force. Sending it sooner would gain nothing. The kill would be reported at the old limit, which has been raised already, and the
	// server keeps the first report of a kill, so that could not be corrected.
	cgroupTimeout = 20 * time.Second
	// ownerTimeout is how long a signal waits for its pod's owners to appear in their informers.
	ownerTimeout = time.Minute
)

// sample is usage or a signal of CPU that waits to be sent.
type sample struct {
	replica   *replica
	container int
	metric    string
	unixMilli int64
	value     float64
}

// send writes to the server until the context ends.
func (s *source) send(ctx context.Context) {
	poll.Retry(ctx, s.Logger, poll.Monitored(s.Monitor, "start", s.loadSizes))
	if ctx.Err() != nil {
		return
	}
	var loops sync.WaitGroup
	defer loops.Wait()
	loops.Go(func() { poll.Repeat(ctx, sizesInterval, s.Logger, poll.Monitored(s.Monitor, "sizes", s.sendSizes)) })
	loops.Go(func() {
		poll.Repeat(ctx, min(usageInterval, s.ScrapeInterval), s.Logger, poll.Monitored(s.Monitor, "usage", s.sendUsage))
	})
	loops.Go(func() {
		poll.Repeat(ctx, sizesInterval, s.Logger, poll.Monitored(s.Monitor, "settings", s.sendSettings))
	})
	loops.Go(func() {
		poll.Repeat(ctx, sizesInterval, s.Logger, poll.Monitored(s.Monitor, "CPU signals", s.sendCPUSignals))
	})
	loops.Go(func() {
		poll.Repeat(ctx, sizesInterval, s.Logger, poll.Monitored(s.Monitor, "node labels", s.readNodeLabels))
	})
	sendSignals := poll.Monitored(s.Monitor, "signals", s.sendSignals)
	for {
		poll.Retry(ctx, s.Logger, sendSignals)
		select {
		case <-s.signaled:
		case <-time.After(sizesInterval):
		case <-ctx.Done():
			return
		}
	}
}

// loadSizes reads the sizes that the server has stored, so that the source can tell what has changed while it was down.
func (s *source) loadSizes(ctx context.Context) error {
	return s.client.ListSizes(ctx, time.Time{}, s.addStoredSizes)
}

func (s *source) sendSizes(ctx context.Context) error {
	for {
		batch := s.nextSizes()
		if len(batch) == 0 {
			return nil
		}
		var services []string
		for _, a := range batch {
			services = append(services, a.GetService())
		}
		s.trySettings(ctx, services)
		rejected, err := s.client.WriteSizes(ctx, batch)
		if err != nil {
			return err
		}
		s.acknowledge(batch, rejected)
		if len(batch) < sizesPerCall {
			return nil
		}
	}
}

// nextSizes brings the services up to date with the cluster, and returns a batch of queued sizes. They stay queued until the server has
// answered.
func (s *source) nextSizes() []*tidemarkv1.Allocation {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refreshLocked()
	if len(s.unsent) < sizesPerCall && time.Since(s.repeated) >= repeatInterval {
		s.repeatSizesLocked()
		s.repeated = time.Now()
	}
	var batch []*tidemarkv1.Allocation
	for _, a := range s.unsent {
		batch = append(batch, a)
		if len(batch) == sizesPerCall {
			break
		}
	}
	return batch
}

// acknowledge takes the sizes that the server has answered off the queue, and reports those that it has rejected.
func (s *source) acknowledge(batch []*tidemarkv1.Allocation, rejected ingest.Rejections) {
	rejections := map[int]string{}
	for _, rejection := range rejected {
		rejections[rejection.Index] = rejection.Message
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for i, a := range batch {
		name := a.GetService()
		var problem error
		if message, ok := rejections[i]; ok && kube.Exists(a) { // The rejection of a deletion is no problem.
			problem = fmt.Errorf("the server rejects the service %q: %s", name, message)
		}
		s.Monitor.SetProblem("service "+name, problem)
		s.acknowledgeLocked(a)
	}
}

// acknowledgeLocked takes a size that was sent off the queue, unless a newer one has replaced it there.
//
// In two cases, the size that the server takes for the newest may not be the current one (set.previous). The current size is then queued
// again:
//   - The sent size had a ChangeTime. That time is not from the server's clock, and may sort before a size that is stored already.
//   - The queue has no size of the service any more (queued is nil). So the other loop has sent one meanwhile. The size that is
//     acknowledged here may be the older of the two, and yet have reached the server later.
func (s *source) acknowledgeLocked(sent *tidemarkv1.Allocation) {
	name := sent.GetService()
	queued := s.unsent[name]
	if queued != nil && queued != sent {
		return
	}
	delete(s.unsent, name)
	if set := s.sets[setOf(sent)]; set != nil && set.previous(name) != nil && (queued == nil || sent.GetChangeTime() != nil) {
		repeat := proto.CloneOf(set.previous(name))
		if queued == sent {
			// The origin says who chose the size, such as a person. The repeat keeps it, in case the first report was sorted before a
			// stored size. That cannot count as a second change: if the first report did become the newest size, the server does not store
			// the repeat.
			repeat.Origin = sent.GetOrigin()
		}
		s.unsent[name] = repeat
	}
}

// addSignalsLocked queues signals and wakes the loop that sends them. For an OOM kill whose limit is still uncertain (signal.undecidedRun
// is set), it also has the pod's node scraped at once.
func (s *source) addSignalsLocked(signals []*signal) {
	for _, signal := range signals {
		signal.seen = time.Now()
		signal.recordShortage()
		s.cluster.markChanged(signal.replica.controller.Ref) // The kill of a child process changes nothing in its pod.
		if k := s.cluster.kubelets[signal.replica.node]; k != nil && signal.undecidedRun != nil {
			k.urgent = true
			wake(s.scrapeWanted)
		}
		s.signals = append(s.signals, signal)
		wake(s.signaled)
	}
	if excess := len(s.signals) - maxSignals; excess > 0 {
		s.signals = s.signals[excess:]
		s.metrics.dropped.Add(float64(excess))
	}
}

// wake has a loop run again soon.
func wake(loop chan<- struct{}) {
	select {
	case loop <- struct{}{}:
	default:
	}
}

// sendSignals writes signals, after the sizes that the server needs to evaluate them.
func (s *source) sendSignals(ctx context.Context) error {
	samples, sizes := s.nextSignals()
	if len(samples) == 0 {
		return nil
	}
	var services []string
	for _, sample := range samples {
		services = append(services, sample.Service)
	}
	s.trySettings(ctx, services)
	rejected, err := s.client.WriteUrgentSizes(ctx, sizes)
	if err != nil {
		return err
	}
	s.acknowledge(sizes, rejected)
	var batch []model.Sample
	// The signal of a DaemonSet that is sized by node pool is sent twice: for the pool's service, and for that of the whole DaemonSet.
	for signal, sample := range samples {
		batch = appendWithWhole(batch, sample, signal.pool)
		if signal.reads > 0 { // A signal of thrashing comes with its rate of disk reads.
			sample.Metric, sample.Value = model.MetricDiskReads, signal.reads
			batch = appendWithWhole(batch, sample, signal.pool)
		}
	}
	if err := s.writeSamples(ctx, batch); err != nil {
		return err
	}
	for signal, sent := range samples {
		s.Logger.InfoContext(ctx, "sent a signal", "service", sent.Service, "pod", sent.Replica, "metric", sent.Metric,
			"value", int64(sent.Value), "delay", time.Since(signal.seen).Round(time.Millisecond))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.signals = slices.DeleteFunc(s.signals, func(signal *signal) bool {
		_, isSent := samples[signal]
		return isSent
	})
	return nil
}

// nextSignals returns the newest signals that are ready, each with its sample, and the unsent sizes of their services. A signal is ready
// once its service is known and it no longer waits for a scrape.
func (s *source) nextSignals() (map[*signal]model.Sample, []*tidemarkv1.Allocation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.signals) == 0 {
		return nil, nil
	}
	s.refreshLocked()
	s.signals = slices.DeleteFunc(s.signals, s.isUselessLocked)
	samples, sizes := map[*signal]model.Sample{}, map[string]*tidemarkv1.Allocation{}
	for _, signal := range slices.Backward(s.signals) {
		known := s.serviceOfLocked(signal.replica, signal.container)
		if known == nil || s.awaitsCgroupLocked(signal) {
			continue
		}
		if signal.undecidedRun != nil {
			signal.decideLimit()
			s.cluster.markChanged(signal.replica.controller.Ref)
		}
		name := known.allocation.GetService()
		samples[signal] = model.Sample{
			Service: name, Replica: signal.replica.name, Metric: signal.metric, Time: signal.time,
			Value: float64(max(signal.value, 1)),
		}
		signal.pool = poolOfService(known.allocation)
		for _, name := range []string{name, model.WholeService(name, known.allocation.GetLabels())} {
			if a := s.unsent[name]; a != nil {
				sizes[name] = a
			}
		}
		if len(samples) == sizesPerCall {
			wake(s.signaled)
			break
		}
	}
	return samples, slices.Collect(maps.Values(sizes))
}

// isUselessLocked reports whether a signal should be dropped. That is so if no service has appeared for it within ownerTimeout.
//
// It is also so for an OOM kill, or an exit for lack of memory, whose limit nobody knows. The server would count such a signal at a later
// limit than the one at which it happened. The limit is unknown if all of this is true:
//   - The source has found no limit for the event (signal.value is 0).
//   - The server had no size of the service when the source started (wasStored is false).
//   - The event is older than the first limit that the source knows of the pod. The pod was resized in between.
func (s *source) isUselessLocked(signal *signal) bool {
	r := signal.replica
	known := s.serviceOfLocked(r, signal.container)
	if known == nil {
		if r.controller.Kind == jobKind && s.stateLocked(r.controller.Namespace, "jobs") == behind {
			return false // Only its Job tells which workload the pod belongs to.
		}
		ref := s.cluster.workloadOfReplica(r)
		_, isChanging := s.cluster.changed[ref]
		return !isChanging && time.Since(signal.seen) > ownerTimeout
	}
	isOutOfMemory := signal.metric == model.MetricMemoryKill || signal.metric == model.MetricMemoryRefusal
	return isOutOfMemory && signal.value == 0 && !known.wasStored && signal.time.Before(r.limits.revisions[0].since)
}

// awaitsCgroupLocked reports whether an OOM kill should wait for a scrape of its pod's cgroup, which tells the limit that was in force.
func (s *source) awaitsCgroupLocked(signal *signal) bool {
	// There is no wait if the limit is decided, if a scrape has read the cgroup since the kill was seen, or if the time is up.
	if signal.undecidedRun == nil || signal.replica.limits.checked.After(signal.seen) || time.Since(signal.seen) > cgroupTimeout {
		return false
	}
	if _, certain := signal.replica.limits.inForceAt(signal.container, signal.time); certain {
		return false
	}
	if k := s.cluster.kubelets[signal.replica.node]; k != nil {
		return k.err == nil // A failing kubelet is not worth waiting for.
	}
	return time.Since(s.started) < firstScrapeGrace // Just after the start, the informer may not have shown the node yet.
}

func (s *source) addUsageLocked(r *replica, container int, at time.Time, usage map[string]float64) {
	// With SkipUsage, the usage comes from Prometheus, which often drops the series of swap. So the memory of a container that swaps is
	// sent anyway. The server takes the highest sample of the two sources.
	isSwapping := r.states[container].meter.last.swap > 0
	for metric, value := range usage {
		if !s.SkipUsage || (metric == model.MetricMemory && isSwapping) {
			s.usage = append(s.usage, sample{r, container, metric, at.UnixMilli(), value})
		}
	}
	s.usage = s.keepNewest(s.usage, maxUsage)
}

func (s *source) keepNewest(buffer []sample, maxLength int) []sample {
	excess := max(0, len(buffer)-maxLength)
	s.metrics.dropped.Add(float64(excess))
	return buffer[excess:]
}

func (s *source) sendUsage(ctx context.Context) error {
	_, err := s.sendBuffer(ctx, &s.usage)
	return err
}

// sendBuffer writes all samples of a buffer that s.mu guards, in as many calls as it takes. It returns the samples of the last call. After
// a failure, the samples of that call go back into the buffer.
func (s *source) sendBuffer(ctx context.Context, buffer *[]sample) ([]model.Sample, error) {
	for {
		taken, batch := s.nextSamples(buffer)
		if err := s.writeSamples(ctx, batch); err != nil {
			s.mu.Lock()
			*buffer = slices.Concat(taken, *buffer)
			s.mu.Unlock()
			return nil, err
		}
		if len(taken) < ingest.SamplesPerCall {
			return batch, nil
		}
	}
}

// nextSamples takes the oldest samples out of a buffer, as many as fit into one call. It returns those as taken, and as batch in the form
// for the server. The batch leaves out the samples of containers without a service.
func (s *source) nextSamples(buffer *[]sample) (taken []sample, batch []model.Sample) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refreshLocked()
	n := min(len(*buffer), ingest.SamplesPerCall)
	taken, *buffer = (*buffer)[:n], (*buffer)[n:]
	for _, u := range taken {
		if known := s.serviceOfLocked(u.replica, u.container); known != nil {
			batch = appendWithWhole(batch, model.Sample{
				Service: known.allocation.GetService(), Replica: u.replica.name, Metric: u.metric,
				Time: time.UnixMilli(u.unixMilli), Value: u.value,
			}, poolOfService(known.allocation))
		}
	}
	return taken, batch
}

func (s *source) writeSamples(ctx context.Context, samples []model.Sample) error {
	rejections, err := s.client.WriteSamples(ctx, samples)
	if err != nil || len(samples) == 0 {
		return err
	}
	for _, sent := range samples {
		s.metrics.samples.WithLabelValues(sent.Metric).Inc()
	}
	s.metrics.dropped.Add(float64(len(rejections)))
	s.Monitor.SetWarning("samples", rejections.Warning("samples"))
	return nil
}
