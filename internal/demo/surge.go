package demo

import (
	"context"
	"errors"
	"time"

	"github.com/tidemark-project/tidemark/internal/demo/fleet"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the part of the demo in which a service has a surge of load. The service is throttled at its CPU limit, and Tidemark gives
// it temporary CPU, which it takes back when the surge is over. A service is one container of a workload. A signal is a sample that tells
// the server of the throttling, and makes it recommend more CPU at once. The agent is the component that has a recommendation applied.

const (
	surgeFactor = 3 // The demand is this many times the CPU limit, so that doubling the limit once is not enough.
	surgeLength = time.Minute
)

// Surge describes the service that ran out of CPU. The amounts are those of one replica.
type Surge struct {
	Service         string `json:"service"`
	DemandMillis    int64  `json:"demand_millis"`
	FromLimitMillis int64  `json:"from_limit_millis"`
	ToLimitMillis   int64  `json:"to_limit_millis"`
	Signals         int    `json:"signals"`
	// SignalToEnoughMillis is the time from the first signal until the limit covered the demand. The demo signals as soon as it sees
	// throttling, so this leaves out the interval between two scrapes of a real cluster.
	SignalToEnoughMillis int64 `json:"signal_to_enough_ms"`
}

// surge gives a service more load than its CPU limit allows, and waits until it has enough CPU. It returns nil if the fleet lacks
// that service, as a recorded or very small one does.
func (d *demo) surge(ctx context.Context) (*Surge, error) {
	i := d.fleet.Find(fleet.SurgingService)
	if i < 0 || d.Usage != "" {
		return nil, nil
	}
	began, limit := time.Now(), d.fleet.CPU(i).LimitMillis
	s := &Surge{Service: fleet.SurgingService, DemandMillis: surgeFactor * limit, FromLimitMillis: limit}
	d.say(bold, "%s has a surge of load: for a minute it needs %s", s.Service, cores(s.DemandMillis))
	d.fleet.Surge(i, float64(s.DemandMillis)/1000, began.Add(surgeLength))

	// Until the limit covers the demand, the service uses its whole limit and is throttled all the time. The detector decides when that is
	// worth a signal, as it does for real containers.
	var detector recommender.CPUDetector
	err := d.wait(ctx, "the service has enough CPU", func() error {
		cpu := d.fleet.CPU(i)
		s.ToLimitMillis, s.SignalToEnoughMillis = cpu.LimitMillis, time.Since(began).Milliseconds()
		if cpu.LimitMillis >= s.DemandMillis {
			return d.fleet.Scrape(ctx, d.tables, time.Now(), i)
		}
		if signal, ok := detector.Add(recommender.CPUSample{Time: time.Now(), Size: cpu, UsageMillis: cpu.LimitMillis, Throttled: 1}); ok {
			if err := d.signalCPU(ctx, &d.fleet.Services[i], signal); err != nil {
				detector = recommender.CPUDetector{} // so that it repeats the signal
				return err
			}
			s.Signals++
		}
		return errors.New("the agent has not posted a CPU limit that covers the load")
	})
	if err != nil {
		return nil, err
	}
	d.say(green, "%+6d ms  it serves all of its load", s.SignalToEnoughMillis)
	d.say(cyan, "           %s", d.consoleURL("/services/"+s.Service))
	return s, nil
}

// signalCPU writes the two samples that Tidemark would collect from a real replica that is throttled at its limit: its usage, and the
// signal.
func (d *demo) signalCPU(ctx context.Context, service *fleet.Service, signal recommender.Incident) error {
	d.say(red, "⚑ %s is throttled at its CPU limit of %s", service.Name, cores(signal.CPUMillis))
	usage := model.Sample{
		Service: service.Name, Replica: service.Replicas()[0], Metric: model.MetricCPU, Time: signal.Time, Value: float64(signal.CPUMillis) / 1000,
	}
	shortage := usage
	shortage.Metric = model.MetricOf(signal.Kind)
	return d.tables.SaveSamples(ctx, []model.Sample{usage, shortage})
}

// showTemporaryCPU prints a resize that gives the surging service CPU, or takes it back.
func (d *demo) showTemporaryCPU(r *tidemarkv1.Recommendation) {
	if r.GetService() != fleet.SurgingService {
		return
	}
	limit := cores(int64(r.GetTargetLimits().GetCpuMillis()))
	switch change := model.CPULimitChange(r); {
	case change > 0:
		// model.Lasting returns the recommendation without its temporary CPU.
		lasting := cores(int64(model.Lasting(r).GetTargetLimits().GetCpuMillis()))
		d.say(plain, "           the agent raises its CPU to %s in place; it will return to %s", limit, lasting)
	case change < 0:
		d.say(green, "%s gives temporary CPU back, and now has %s", r.GetService(), limit)
	}
}

func cores(millis int64) string { return recommender.Amount(size.CPU, millis) }
