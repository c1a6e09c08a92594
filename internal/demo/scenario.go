package demo

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidemark-project/tidemark/internal/model"
	"github.com/tidemark-project/tidemark/internal/wait/ctxtime"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the part of the demo in which a service runs out of memory, and measures how long it takes until the service gets more:
//  1. runOutOfMemory stores an incident in d.incident, which says what failure of which service it is waiting on.
//  2. It writes a signal into ClickHouse: a sample that reports an OOM kill, or requests rejected for lack of memory.
//  3. The Tidemark server reads the signal and recommends more memory. The agent posts that to the demo's HTTP handler.
//  4. The handler resizes the simulated service and calls incident.notify, which puts the recommendation into incident.scaleUps.
//  5. runOutOfMemory finds the recommendation there, and prints how long each stage took.
//
// A service is one container of a workload, and is named here by its index in d.fleet, the list of all simulated services. The agent is the
// Tidemark component that posts each new recommendation to the demo's HTTP handler, which then resizes the simulated service.

// Result is what --json prints. Except for Surge, it describes the service that rejected requests.
type Result struct {
	Services            int              `json:"services"`
	Service             string           `json:"service"`
	From                *tidemarkv1.Size `json:"from"`
	To                  *tidemarkv1.Size `json:"to"`
	Reasons             []string         `json:"reasons"`
	SignalToAgentMillis int64            `json:"signal_to_agent_ms"`
	Stages              Stages           `json:"stages"`
	PollIntervalMillis  int64            `json:"poll_interval_ms"`
	SeedRows            int64            `json:"seed_rows"`       // rows of past usage that the demo wrote at its start
	SeedMillis          int64            `json:"seed_ms"`         // how long that took
	Surge               *Surge           `json:"surge,omitempty"` // the part of the demo in which a service runs out of CPU
}

// Stages says when something was done, in milliseconds since the signal was sent.
type Stages struct {
	Inserted  int64 `json:"inserted_ms"`  // ClickHouse has stored the signal
	Evaluated int64 `json:"evaluated_ms"` // the server has computed the new size
	Agent     int64 `json:"agent_ms"`     // the agent has posted it
}

const (
	fillTime     = 12 * time.Second // from when a service begins to fill its memory until it is killed
	killInterval = time.Minute
)

// failure is what happens to a service that runs out of memory. It has the text to print, the metric that signals the failure, and the
// reason code that the resulting recommendation will have.
type failure struct{ text, metric, reason string }

var (
	rejection = failure{"rejects requests", model.MetricMemoryRefusal, reason.RefusedForMemory}
	oomKill   = failure{"is OOM-killed", model.MetricMemoryKill, reason.KilledForMemory}
)

// incident is a failure of a service that waits for its scale-up.
type incident struct {
	failure
	service  int
	scaleUps chan scaleUp
}

// scaleUp is a recommendation that the agent has posted.
type scaleUp struct {
	*tidemarkv1.Recommendation
	received time.Time
}

// notify ends the wait in runOutOfMemory if the recommendation gives the failing service more memory because of this failure.
func (in *incident) notify(service int, up scaleUp) {
	hasReason := slices.ContainsFunc(up.GetReasons(), func(r *tidemarkv1.Reason) bool { return r.GetCode() == in.reason })
	if service == in.service && hasReason && up.GetTarget().GetMemoryBytes() > up.GetCurrent().GetMemoryBytes() {
		select {
		case in.scaleUps <- up:
		default:
		}
	}
}

// candidates returns the services that the demo may run out of memory, because they are sure to get more. It leaves out:
//   - sidecars;
//   - services that are never resized, because the simulated platform refuses that (pinned) or their policy only observes;
//   - services that have no memory usage, that already reject requests, or that demonstrate thrashing (HotBytes);
//   - services whose memory limit differs from their request, or is near the maximum.
func (d *demo) candidates(now time.Time) []int {
	return slices.DeleteFunc(d.fleet.All(), func(i int) bool {
		service, limit := &d.fleet.Services[i], d.fleet.MemoryLimit(i)
		p, used := policyFor(d.policies, service), d.fleet.Use(i, 0, now)
		_, isSidecar := model.MainService(service.Name, service.Workload)
		isNeverResized := isPinned(service) || p.Modes.Memory == recommender.ModeObserveOnly
		hasUnsuitableUsage := used.MemoryBytes == 0 || used.Refuses || used.HotBytes > 0
		isNearMaximum := limit > 200<<30 // Scale-ups stop at 256Gi.
		return isSidecar || isNeverResized || hasUnsuitableUsage || limit != d.fleet.Size(i).MemoryBytes || isNearMaximum
	})
}

// kill has a service fill its memory until it is OOM-killed, and waits for its new size.
func (d *demo) kill(ctx context.Context, i int) error {
	d.say(bold, "%s begins to fill its memory", d.fleet.Services[i].Name)
	const steps = 4
	from := d.fleet.Use(i, 0, time.Now()).MemoryBytes
	for step := 0.0; step < steps && !d.JSON && ctx.Err() == nil; step++ { // with --json nobody is watching
		limit := d.fleet.MemoryLimit(i)
		used := from + (float64(limit)-from)*step/steps
		d.fleet.FillMemory(i, used)
		d.say(dim, "  it uses %s of %s", memory(int64(used)), memory(limit))
		_ = d.fleet.Scrape(ctx, d.tables, time.Now(), i) // The demo's regular scrapes already print an outage.
		ctxtime.Sleep(ctx, fillTime/steps)
	}
	_, err := d.runOutOfMemory(ctx, i, oomKill)
	return err
}

// keepKilling kills one service after the other. None is killed twice, which would be a crash loop.
func (d *demo) keepKilling(ctx context.Context, services []int) {
	for _, i := range services {
		ctxtime.Sleep(ctx, killInterval-fillTime)
		if ctx.Err() != nil {
			return
		}
		if err := d.kill(ctx, i); err != nil && ctx.Err() == nil {
			d.say(red, "%s: %v", d.fleet.Services[i].Name, err)
		}
	}
}

// runOutOfMemory has a service fail at its memory limit, and waits for its new size.
func (d *demo) runOutOfMemory(ctx context.Context, i int, how failure) (Result, error) {
	pending := &incident{failure: how, service: i, scaleUps: make(chan scaleUp, 1)}
	d.incident.Store(pending)
	defer d.incident.Store(nil)

	var failedLimit int64 // the memory limit for which the signal was last sent, or 0
	var sent, inserted time.Time
	// d.wait calls the function again and again, until it returns nil or the time is up.
	err := d.wait(ctx, "the service is scaled up", func() error {
		// The HTTP handler holds this lock while it raises the limit and calls notify, so both are seen together.
		d.resizing.Lock()
		limit, answered := d.fleet.MemoryLimit(i), len(pending.scaleUps) > 0
		d.resizing.Unlock()
		if answered && failedLimit > 0 {
			return nil
		}
		// The signal is sent once for each limit. It is sent again if the service was resized for another reason in the meantime.
		if limit != failedLimit {
			sent = time.Now()
			if err := d.signal(ctx, pending, limit, sent); err != nil {
				return err
			}
			failedLimit, inserted = limit, time.Now()
		}
		return errors.New("the agent has not posted a larger size")
	})
	if err != nil {
		return Result{}, err
	}
	d.fleet.FillMemory(i, 1.02*float64(failedLimit)) // From now on it uses a little more than its old limit.
	return d.showScaleUp(<-pending.scaleUps, sent, inserted), nil
}

// signal writes what an exporter would when the first replica runs out of memory.
func (d *demo) signal(ctx context.Context, in *incident, limit int64, at time.Time) error {
	service := &d.fleet.Services[in.service]
	samples := []model.Sample{sampleOf(service, model.MetricMemory, at, limit), sampleOf(service, in.metric, at, limit)}
	if err := d.tables.SaveSamples(ctx, samples); err != nil {
		return err
	}
	d.say(red, "⚑ %s %s at its memory limit of %s", service.Name, in.text, memory(limit))
	return nil
}

// showScaleUp prints the new size, its reasons, and how long each stage took.
func (d *demo) showScaleUp(up scaleUp, sent, inserted time.Time) Result {
	since := func(t time.Time) int64 { return t.Sub(sent).Milliseconds() }
	result := Result{
		Service: up.GetService(), From: up.GetCurrent(), To: up.GetTarget(), SignalToAgentMillis: since(up.received),
		Stages:   Stages{Inserted: since(inserted), Evaluated: since(up.GetEvaluateTime().AsTime()), Agent: since(up.received)},
		Services: len(d.fleet.Services), PollIntervalMillis: d.PollInterval.Milliseconds(), SeedRows: d.seedRows, SeedMillis: d.seedTime.Milliseconds(),
	}
	d.say(plain, "%+6d ms  ClickHouse has the signal; the source polls every %s", result.Stages.Inserted, d.PollInterval)
	d.say(plain, "%+6d ms  the server evaluates the service", result.Stages.Evaluated)
	for _, why := range up.GetReasons() {
		result.Reasons = append(result.Reasons, why.GetCode())
		d.say(plain, "           %s: %s", why.GetCode(), why.GetMessage())
	}
	d.say(green, "%+6d ms  the agent resizes it from %s to %s", result.Stages.Agent,
		memory(result.From.GetMemoryBytes()), memory(result.To.GetMemoryBytes()))
	d.say(cyan, "           %s", d.consoleURL("/services/"+result.Service))
	return result
}

func memory(bytes int64) string { return recommender.Amount(size.Memory, bytes) }
