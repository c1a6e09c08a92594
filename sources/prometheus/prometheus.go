// Package prometheus copies usage, sizes and OOM kills of Kubernetes workloads from Prometheus.
//
// Three readers run side by side, so that a usage query that is slow or fails does not delay an OOM kill:
//   - usageReader (the variable usage) copies the usage of CPU and memory.
//   - stateReader (state, or the task "sizes") copies sizes and signals.
//   - surgeReader (surges) looks for present shortages of CPU.
//
// The first two each have a position in time, and read forward from there in rounds of queries. resume sets those positions, and follow
// runs the readers. They share a catalog, which maps containers to services and remembers the newest stored size of each service.
//
// A service is one container of a workload, and its size is its requests and replicas. A signal is an event, such as an OOM kill, for which
// Tidemark's server evaluates a service at once. A fleet is a snapshot of all workloads and pods. A source is a program that reports such
// data: this one, or for example the Kubernetes source, which watches the API server.
//
// This package is not part of Tidemark's stable API, and may change in any release.
package prometheus

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"text/template"
	"time"

	promapi "github.com/prometheus/client_golang/api/prometheus/v1"
	metrics "github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/internal/kube"
	"github.com/tidemark-project/tidemark/internal/kube/engines"
	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/report/nodepool"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/sources/ingest"
	"github.com/tidemark-project/tidemark/sources/internal/poll"
)

const (
	// killInterval is how often the source looks for OOM kills. It is also the timeout of the queries that a kill does not depend on.
	killInterval = 5 * time.Second
	// historyAfter is the age from which data are read as history: one value for ten minutes.
	historyAfter = 20 * time.Minute
	// historyAtOnce is how much history one round of queries covers. Sizes that come and go within it are not seen.
	historyAtOnce = 6 * time.Hour
	// longestRound is how much usage of a small cluster one round covers, as each query has a fixed cost.
	longestRound = 24 * time.Hour
	// podTimeAtOnce bounds the product of a round's length and the number of pods. Only a cluster with fewer than 3000 pods gets rounds
	// longer than historyAtOnce.
	podTimeAtOnce = 3000 * historyAtOnce
	// maxHistoryWait is how long the first sizes wait for the history of usage.
	maxHistoryWait = 5 * time.Minute
	// sampledServices is how many services the source samples to find out where the stored usage ends.
	sampledServices = 100
)

// Prometheus stores what the containers of Kubernetes use and have. It queries a Prometheus, or what answers like one, and needs
// the metrics of the kubelets (cAdvisor) and of kube-state-metrics.
//
// It reads forward in time from where the stored data end, so an outage of anything leaves no gap.
type Prometheus struct {
	API          promapi.API        // see NewAPI
	Tables       Tables             // ClickHouse, to write to it directly
	Server       Server             // if set, it is used instead of Tables
	ServiceName  *template.Template // names the service of a workload; see kube.ParseServiceName
	ClusterName  string             // for series without the label cluster
	ClusterLabel string             // the label that tells clusters apart, if it is not cluster
	Namespaces   []string           // default: all
	Engines      engines.Set        // the programs, such as Redis or a JVM, whose memory settings are read
	Interval     time.Duration      // how often to read usage and sizes
	Backfill     time.Duration      // how far back missing history is read
	// Progress, if set, is told how much of the history has been read.
	Progress func(read, all time.Duration)
	Logger   *slog.Logger
	Monitor  *monitor.Monitor // optional; its name tells this source's services from those of others

	// Recall is how far back the first run reads OOM kills and sizes, without usage. It has an effect only if it is longer than Backfill.
	Recall time.Duration
	// Metadata, if given, stands in for the labels and annotations that kube-state-metrics does not export.
	Metadata []Metadata
	// NeedsNoLabels leaves out the warning that workloads have no labels.
	NeedsNoLabels bool
	// PoolLabel is the label of nodes that names their pool. Those of Karpenter, EKS, GKE and AKS are known.
	PoolLabel string
	// FindNodeLabels, if set, returns the node label by which the policy divides each of some DaemonSets into node pools. With a Server,
	// the source asks that instead.
	FindNodeLabels func(context.Context, []*tidemarkv1.Allocation) (map[string]string, error)
	// SaveNodes, if set, gets the nodes of each cluster with their pods every five minutes.
	SaveNodes func(context.Context, *tidemarkv1.WriteNodesRequest) error

	historyStart  atomic.Pointer[time.Time]
	usageCaughtUp atomic.Pointer[time.Time] // when the usage reader first reached the present
	setBack       atomic.Int64              // by how much a test pretends that the clock has been set back

	store   store
	catalog *catalog
	written *metrics.CounterVec

	cadvisor, kubeState *intervalMeter
}

// Run works until the context ends.
//
// When the clock is set back, the readers' positions lie in the future, and they would read nothing until that time has come. So the usage
// task then calls endRound, which stops all readers, and the loop starts them anew, as after a restart.
func (p *Prometheus) Run(ctx context.Context) {
	usage, state := p.newReaders()
	surges := &surgeReader{Prometheus: p}
	var endRound context.CancelFunc
	tasks := tasks{
		start: poll.Monitored(p.Monitor, "start", func(ctx context.Context) error { return p.resume(ctx, usage, state) }),
		usage: poll.Monitored(p.Monitor, "usage", func(ctx context.Context) error {
			if !model.IsAhead(usage.read.Add(time.Duration(p.setBack.Load()))) {
				return usage.poll(ctx)
			}
			p.Logger.WarnContext(ctx, "the clock has been set back, so reading begins anew", "read_until", usage.read)
			endRound()
			return ctx.Err()
		}),
		sizes:  poll.Monitored(p.Monitor, "sizes", state.poll),
		surges: poll.Monitored(p.Monitor, "CPU signals", surges.poll),
	}
	for ctx.Err() == nil {
		round, cancel := context.WithCancel(ctx)
		endRound = cancel
		p.follow(round, usage, state, tasks)
		cancel()
		p.resetReaders(usage, state)
		*surges = surgeReader{Prometheus: p}
	}
}

// tasks is the work of the readers, with its metrics.
type tasks struct{ start, usage, sizes, surges func(context.Context) error }

// follow finds out where the readers have to begin, and then runs them until the context ends. They must be new or reset.
func (p *Prometheus) follow(ctx context.Context, usage *usageReader, state *stateReader, tasks tasks) {
	poll.Retry(ctx, p.Logger, tasks.start)
	if ctx.Err() != nil {
		return
	}
	// The server evaluates a service as soon as it has a size, so the history of its usage should be stored first. The other readers
	// therefore wait until the usage reader calls endBackfill, at most for maxHistoryWait. They do not wait if sizes are stored already.
	backfill, endBackfill := context.WithTimeout(ctx, maxHistoryWait)
	defer endBackfill()
	usage.endBackfill, state.backfill = endBackfill, backfill.Done()
	if p.catalog.anyStored(func(s model.Service) bool { return s.Exists() }) {
		endBackfill()
	}
	interval := min(killInterval, p.Interval)
	var readers sync.WaitGroup
	readers.Go(func() { poll.Repeat(ctx, interval, p.Logger.With("task", "usage"), tasks.usage) })
	readers.Go(func() { poll.Repeat(ctx, interval, p.Logger.With("task", "sizes"), tasks.sizes) })
	readers.Go(func() {
		<-backfill.Done()
		poll.Repeat(ctx, p.Interval/2, p.Logger.With("task", "CPU signals"), tasks.surges)
	})
	if p.SaveNodes != nil {
		readers.Go(func() {
			<-backfill.Done()
			p.reportNodes(ctx)
		})
	}
	readers.Wait()
}

// reportNodes reports the nodes until the context ends.
func (p *Prometheus) reportNodes(ctx context.Context) {
	reporter := ingest.NodeReporter{
		Source: cmp.Or(p.Monitor.Name(), "source prometheus"), Save: p.SaveNodes, Monitor: p.Monitor, Logger: p.Logger,
		Read: func(ctx context.Context) ([]nodepool.Node, nodepool.Notes, error) {
			f := p.catalog.getPresent()
			if time.Since(f.to) > historyAfter {
				return nil, nil, ingest.ErrNotReady // The nodes of that time would pass for the present ones.
			}
			return p.readNodes(ctx, f)
		},
	}
	reporter.Run(ctx)
}

// ReadOnce is like Run, but it returns when it has reached the present, or with the first error that smaller queries do not avoid.
// It writes no signals of CPU, whose effect is temporary.
func (p *Prometheus) ReadOnce(ctx context.Context) error {
	usage, state := p.newReaders()
	if err := p.resume(ctx, usage, state); err != nil {
		return err
	}
	state.mustRecall = true // Fail if the oldest kills and sizes (see Recall) cannot be read.
	readers, ctx := errgroup.WithContext(ctx)
	backfill, endBackfill := context.WithCancel(ctx)
	defer endBackfill()
	usage.endBackfill, state.backfill = endBackfill, backfill.Done()
	readers.Go(func() error { return usage.finish(ctx, usage.poll) })
	readers.Go(func() error { return state.finish(ctx, state.poll) })
	return readers.Wait()
}

// HistoryStart returns the time of the oldest usage or size that has been read as history, or the zero time.
func (p *Prometheus) HistoryStart() time.Time {
	if start := p.historyStart.Load(); start != nil {
		return *start
	}
	return time.Time{}
}

// noteHistory moves historyStart back to at, if that is earlier. Several readers may call it at once.
func (p *Prometheus) noteHistory(at time.Time) {
	for start := p.historyStart.Load(); start == nil || at.Before(*start); start = p.historyStart.Load() {
		p.historyStart.CompareAndSwap(start, &at)
	}
}

func (p *Prometheus) newReaders() (*usageReader, *stateReader) {
	p.store = directStore{p.Tables}
	if p.Server != nil {
		p.store = &ingestStore{server: p.Server, client: ingest.Client{Server: p.Server}, monitor: p.Monitor, logger: p.Logger}
		p.FindNodeLabels = ingest.Client{Server: p.Server}.FindNodeLabels
	}
	p.catalog = newCatalog(p.Monitor.Name(), p.ServiceName, p.PoolLabel)
	p.Monitor.Metrics().NewGaugeFunc(metrics.GaugeOpts{Name: "tidemark_source_services", Help: "Services that the source sees."},
		func() float64 { return float64(len(p.catalog.getPresent().services)) })
	p.written = p.Monitor.Metrics().NewCounterVec(metrics.CounterOpts{
		Name: "tidemark_source_written_samples_total", Help: "Samples of usage and signals that were written.",
	}, []string{"metric"})

	usage, state := &usageReader{cursor: p.newCursor("usage")}, &stateReader{cursor: p.newCursor("sizes")}
	p.resetReaders(usage, state)
	return usage, state
}

// resetReaders makes readers forget what they have read. None may be running, and resume then sets their cursors.
func (p *Prometheus) resetReaders(usage *usageReader, state *stateReader) {
	p.catalog.reset()
	p.cadvisor = &intervalMeter{measure: p.measureCadvisor, retryAfter: p.Interval}
	p.kubeState = &intervalMeter{measure: p.measureState, retryAfter: p.Interval}
	*usage = usageReader{Prometheus: p, cursor: usage.cursor, engines: p.newEngineReader(), gapsSent: map[gap]time.Time{}}
	*state = stateReader{
		Prometheus: p, cursor: state.cursor, signals: &signalReader{Prometheus: p, handled: map[candidate]time.Time{}},
		series: &seriesChecker{Prometheus: p, checks: seriesChecks(0), lastSeen: map[hold]time.Time{}, known: map[kube.Ref]bool{}},
	}
}

// resume finds out which services exist, and where the readers have to begin.
//
// It reads the present fleet and the stored sizes, and then sets the two positions. Usage is stored in slots of ten minutes. The usage
// reader begins at the first slot within Backfill that is not stored. Where the reader of sizes begins depends on who has stored sizes
// before; see the switch at the end.
//
// For example, Backfill is eight days, and the source has been down since 12:05 today. The newest stored slot is that of 12:00, which may
// be incomplete. So the usage reader begins at 12:00, and the reader of sizes one slot earlier, at 11:50.
func (p *Prometheus) resume(ctx context.Context, usage *usageReader, state *stateReader) error {
	measuring, cancel := context.WithTimeout(ctx, killInterval)
	defer cancel()
	_, _ = p.cadvisor.present(measuring) // the usage reader tries again, and reports failures
	now := time.Now()
	f, err := p.readFleet(ctx, now, now)
	if err != nil {
		return err
	}
	if len(f.clusters) == 0 && len(p.Namespaces) > 0 {
		return fmt.Errorf("there is no pod in the namespaces %q, or %w", p.Namespaces, errNoPods)
	}
	if len(f.clusters) == 0 {
		return errNoPods
	}
	if err := p.store.check(ctx); err != nil {
		return err
	}
	if err := p.catalog.refresh(ctx, p.store); err != nil {
		return err
	}
	p.catalog.assign(f)
	p.Monitor.SetWarning("node labels", p.readNodeLabels(ctx, f))
	// Now that the node labels are known, assign again, so that the history of DaemonSets is split into node pools from its beginning. The
	// lock is not needed, as no reader runs yet.
	if len(p.catalog.nodeLabels) > 0 {
		p.catalog.assign(f)
	}
	p.catalog.setPresent(f)

	begin := now.Add(-p.Backfill).Truncate(recommender.SlotLength)
	// Choose how much history one round of queries covers: the more pods, the less.
	usage.longest = min(longestRound, max(historyAtOnce, podTimeAtOnce/time.Duration(max(1, len(f.pods))))).Truncate(time.Hour)
	usage.atOnce = usage.longest
	usage.stored, err = p.storedSlots(ctx, f, begin)
	if err != nil {
		return err
	}
	maps.DeleteFunc(usage.stored, func(start int64, _ bool) bool { return start > now.Unix() }) // A clock was ahead.
	// newest is the start of the newest stored slot, or begin if none is stored.
	newest := begin
	if len(usage.stored) > 0 {
		newest = time.Unix(slices.Max(slices.Collect(maps.Keys(usage.stored))), 0)
		delete(usage.stored, newest.Unix()) // it may be incomplete
	}
	usage.advance(earlier(begin, newest))
	usage.skipStored()
	usage.begin = usage.read

	if err := state.beginImportIfNeeded(ctx, begin); err != nil {
		return err
	}
	switch {
	case state.isImporting(): // The first run also reads the past sizes.
		begin = earlier(begin, newest)
	case p.catalog.anyStored(p.catalog.isOwn): // This source has run before, and goes on shortly before its usage ends.
		begin = newest.Add(-recommender.SlotLength)
	case p.catalog.anyStored(isFromKubernetesSource):
		begin = usage.begin // The Kubernetes source reports the present sizes.
	default:
		begin = earlier(begin, newest)
	}
	state.start(f, begin)
	p.warnOfCollisions(ctx, f)
	return nil
}

// warnOfCollisions logs once which services get no history because several workloads map to their name. If another source reports such a
// service and does not see the collision, the user would not learn of it otherwise.
func (p *Prometheus) warnOfCollisions(ctx context.Context, f *fleet) {
	var skipped []string
	for name, s := range f.services {
		if s.collides {
			skipped = append(skipped, name)
		}
	}
	if len(skipped) == 0 {
		return
	}
	first := slices.Min(skipped)
	p.Logger.WarnContext(ctx, "no history is imported for services whose name several workloads have: tell those apart with --service-name",
		"services", len(skipped), "first", first, "workloads", f.services[first].Conflict)
}

// storedSlots returns the starts of the slots (periods of ten minutes) whose usage is stored, and need not be read again.
//
// Asking about all services would be costly, so it looks at a sample. But some kinds of services may lack usage that others have: sidecars
// may never have been stored, and a renamed workload has nothing under its new name. So it samples up to four groups: main containers and
// sidecars, each with and without a stored size. A slot counts as stored only if every group has usage in it.
func (p *Prometheus) storedSlots(ctx context.Context, f *fleet, since time.Time) (map[int64]bool, error) {
	type group struct{ isSidecar, isUnknown bool }
	groups := map[group][]string{}
	for _, name := range slices.Sorted(maps.Keys(f.services)) {
		s, stored := f.services[name], p.catalog.size(name)
		// A workload whose pods are younger than the newest stored size cannot have stored usage, and would make all slots look missing.
		isNew := stored.Name == "" && s.workload.oldestPod.After(p.catalog.sizesTime)
		// Tidemark's server tells only where usage ends, not where it begins. If another source has written that usage, the history may
		// still be missing.
		isUnreliable := p.Server != nil && stored.Name != "" && !p.catalog.isOwn(stored)
		if s.Conflict != "" || !s.workload.exists || isUnreliable || (isNew && !p.catalog.sizesTime.IsZero()) {
			continue
		}
		_, isSidecar := model.MainService(name, s.Workload)
		if g := (group{isSidecar, stored.Name == ""}); len(groups[g]) < sampledServices {
			groups[g] = append(groups[g], name)
		}
	}
	var common map[int64]bool
	for _, names := range groups {
		slots, err := p.store.usageSlots(ctx, names, since)
		if err != nil {
			return nil, err
		}
		if common != nil {
			maps.DeleteFunc(slots, func(start int64, _ bool) bool { return !common[start] })
		}
		common = slots
	}
	return common, nil
}

// saveSamples stores samples. Those of a DaemonSet's node pool are also stored for the service of the whole DaemonSet.
func (p *Prometheus) saveSamples(ctx context.Context, samples []model.Sample) error {
	return p.storeSamples(ctx, p.catalog.getPresent().withWholes(samples))
}

func (p *Prometheus) storeSamples(ctx context.Context, samples []model.Sample) error {
	if len(samples) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	if err := p.store.SaveSamples(ctx, samples); err != nil {
		return err
	}
	for _, sample := range samples {
		p.written.WithLabelValues(sample.Metric).Inc()
	}
	return nil
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
